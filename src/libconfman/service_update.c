/* Applies the server's messages about a service to its list of instances (struct seat), each with
 * an address, a weight and a zone. */
#include <stdio.h>
#include <stdlib.h>
#include <strings.h>
#include "base/hash.h"
#include "libconfman/service_int.h"

enum {
    RESOLVE_MS = 30000,      /* interval between lookups of a host name */
    RESOLVE_RETRY_MS = 5000, /* retry delay after a failed DNS lookup */
    RESOLVE_RUNNING = -1,    /* the value of resolve_ms while a lookup is running */
};

/* Reads the system clock instead of the event loop's cached time, because this may run on an
 * application thread that is opening a service. */
static int64_t clock_ms(void)
{
    return loop_clock_us() / 1000;
}

/* ---- targets ---- */

static void retire_target(struct confman_service *s, struct seat *seat)
{
    if (seat->target) {
        seat->target->next = s->gone;
        s->gone = seat->target;
    }
    seat->target = NULL;
    s->changed = true;
}

/* Gives an instance a new load-balancing target if its address has changed. Calls in flight keep
 * the old target. */
static void set_target(struct confman_service *s, struct seat *seat, const char *address)
{
    struct target *t = seat->target;
    if (t && t->port == seat->port && t->identity == seat->identity &&
        strcmp(t->address, address) == 0)
        return;
    retire_target(s, seat);
    t = aligned_alloc(BALANCE_CACHE_LINE, (sizeof(*t) + BALANCE_CACHE_LINE - 1) /
                                              BALANCE_CACHE_LINE * BALANCE_CACHE_LINE);
    CHECK(t != NULL);
    *t = (struct target){ .port = seat->port, .identity = seat->identity };
    t->load.name = hash_bytes(seat->id, 0);
    t->load.turn_ms = clock_ms();
    snprintf(t->address, sizeof(t->address), "%s", address);
    seat->target = t;
}

/* ---- resolving host names ---- */

static bool is_address(struct span host)
{
    static const char digits[] = "0123456789.";
    if (memchr(host.data, ':', host.len))
        return host.len < ADDRESS_BYTES;
    for (size_t i = 0; i < host.len; i++)
        if (!strchr(digits, host.data[i]))
            return false;
    return host.len < ADDRESS_BYTES;
}

static void collect_lookups(struct confman_service *s)
{
    for (size_t i = 0; i < SERVICE_LOOKUPS_MAX; i++) {
        struct lookup *l = s->lookups[i].lookup;
        const struct lookup_result *r = l ? dns_lookup_get_result(l) : NULL;
        if (!r)
            continue;
        struct seat *seat = map_get(&s->by_id, s->lookups[i].seat);
        if (seat && seat->resolve_ms == RESOLVE_RUNNING &&
            span_is(seat->host, dns_lookup_get_host(l))) {
            seat->unresolvable = !r->n || strlen(r->addresses[0]) >= ADDRESS_BYTES;
            if (!seat->unresolvable)
                set_target(s, seat, r->addresses[0]);
            seat->resolve_ms = clock_ms() + (seat->unresolvable ? RESOLVE_RETRY_MS : RESOLVE_MS);
        }
        dns_lookup_close(l);
        s->lookups[i].lookup = NULL;
    }
}

/* Starts resolving the instance's host name. Does nothing if all lookup slots are busy; the
 * background thread is woken when a lookup ends. */
static void start_lookup(struct confman_service *s, struct seat *seat)
{
    for (size_t i = 0; i < SERVICE_LOOKUPS_MAX; i++) {
        if (s->lookups[i].lookup)
            continue;
        s->lookups[i].lookup = dns_lookup_start(s->client, (const char *)seat->host.data);
        s->lookups[i].seat = seat->key;
        seat->resolve_ms = RESOLVE_RUNNING;
        return;
    }
}

int64_t service_resolve_hosts(struct confman_service *s, int64_t ms)
{
    collect_lookups(s);
    int64_t now_ms = clock_ms();
    for (size_t i = 0; i < s->seats.n; i++) {
        struct seat *seat = s->seats.items[i];
        if (!seat->resolve_ms || seat->resolve_ms == RESOLVE_RUNNING)
            continue;
        if (seat->resolve_ms <= now_ms)
            start_lookup(s, seat);
        else if (seat->resolve_ms - now_ms < ms)
            ms = seat->resolve_ms - now_ms;
    }
    return ms;
}

bool service_is_waiting_for_dns(const struct confman_service *s)
{
    bool pending = false;
    for (size_t i = 0; i < s->seats.n; i++) {
        if (s->seats.items[i]->target)
            return false;
        pending = pending || !s->seats.items[i]->unresolvable;
    }
    return pending;
}

/* ---- instances ---- */

static void free_seat(struct confman_service *s, struct seat *seat)
{
    struct span texts[] = { seat->id, seat->host, seat->json };
    retire_target(s, seat);
    for (size_t i = 0; i < sizeof(texts) / sizeof(texts[0]); i++)
        mem_free(&s->alloc, (void *)(uintptr_t)texts[i].data, texts[i].len + 1);
    mem_free(&s->alloc, seat, sizeof(*seat));
}

static struct span copy_text(struct confman_service *s, struct span text)
{
    uint8_t *p = mem_alloc(&s->alloc, text.len + 1);
    if (text.len)
        memcpy(p, text.data, text.len);
    p[text.len] = 0;
    return span_of(p, text.len);
}

static void replace_text(struct confman_service *s, struct span *text, struct span to)
{
    if (span_equal(*text, to) && text->data)
        return;
    if (text->data)
        mem_free(&s->alloc, (void *)(uintptr_t)text->data, text->len + 1);
    *text = copy_text(s, to);
}

static void remove_seat(struct confman_service *s, uint64_t key)
{
    struct seat *seat = map_remove(&s->by_id, key);
    for (size_t i = 0; seat && i < s->seats.n; i++)
        if (s->seats.items[i] == seat)
            s->seats.items[i--] = s->seats.items[--s->seats.n];
    if (seat)
        free_seat(s, seat);
}

static bool has_tag(const struct jdoc *tags, struct span tag)
{
    for (uint32_t i = 0; i < tags->n; i++)
        if (tags->items[i].text.len == tag.len &&
            strncasecmp((const char *)tags->items[i].text.data, (const char *)tag.data, tag.len) ==
                0)
            return true;
    return false;
}

static void update_subsets(struct confman_service *s, struct seat *seat, const struct jdoc *tags)
{
    const struct mesh_traffic *t = &s->policy->traffic;
    uint32_t subsets = 0;
    for (size_t i = 0; i < t->n_subsets; i++)
        subsets |= (uint32_t)has_tag(tags, t->subsets[i].value) << i;
    s->changed = s->changed || seat->subsets != subsets;
    seat->subsets = subsets;
}

static void update_instance(struct confman_service *s, const struct told_instance *update)
{
    uint64_t key = hash_bytes(update->id, 0);
    const char *identity = update->mesh_port ? s->identity : NULL;
    int port = identity ? update->mesh_port : update->port;
    if ((s->tag && !has_tag(update->tags, span_text(s->tag))) || (update->mesh_port && !port) ||
        (s->policy->traffic.tls_only && !identity)) {
        remove_seat(s, key);
        return;
    }
    struct seat *seat = map_get(&s->by_id, key);
    if (!seat) {
        seat = mem_zero(&s->alloc, sizeof(*seat));
        seat->key = key;
        seat->id = copy_text(s, update->id);
        map_set(&s->by_id, key, seat);
        VEC_PUSH(&s->seats, &s->alloc, seat);
    }
    bool home = s->zone && span_is(update->zone, s->zone);
    bool moved =
        !span_equal(seat->host, update->host) || seat->port != port || seat->identity != identity;
    s->changed = s->changed || seat->weight != update->weight || seat->home != home || moved;
    seat->weight = update->weight;
    seat->home = home;
    seat->port = port;
    seat->identity = identity;
    update_subsets(s, seat, update->tags);
    seat->seen = true;
    replace_text(s, &seat->host, update->host);
    replace_text(s, &seat->json, update->json);
    if (!moved)
        return;
    char *address = (char *)(uintptr_t)seat->host.data;
    seat->resolve_ms = is_address(seat->host) ? 0 : clock_ms();
    seat->unresolvable = seat->host.len >= sizeof(((struct tcp_address *)NULL)->host);
    if (seat->unresolvable)
        seat->resolve_ms = 0;
    else if (!seat->resolve_ms)
        set_target(s, seat, address);
}

void service_remove_all_instances(struct confman_service *s)
{
    while (s->seats.n) {
        struct seat *seat = s->seats.items[--s->seats.n];
        (void)map_remove(&s->by_id, seat->key);
        free_seat(s, seat);
    }
}

/* ---- messages ---- */

static bool update_instances(struct confman_service *s, const struct jdoc *list,
                             struct arena *arena)
{
    struct told_instance one;
    if (!jdoc_is(list, JDOC_ARRAY) || list->n + s->seats.n > 2 * (size_t)INSTANCES_MAX)
        return false;
    for (uint32_t i = 0; i < list->n; i++) {
        if (!decode_instance(&list->items[i], arena, &one))
            return false;
        update_instance(s, &one);
    }
    return true;
}

static void drop_unseen(struct confman_service *s)
{
    for (size_t i = 0; i < s->seats.n; i++) {
        struct seat *seat = s->seats.items[i];
        if (seat->seen)
            continue;
        s->seats.items[i--] = s->seats.items[--s->seats.n];
        (void)map_remove(&s->by_id, seat->key);
        free_seat(s, seat);
    }
}

/* Reads how many instances in the client's zone are unavailable. */
static void update_unavailable(struct confman_service *s, const struct jdoc *out)
{
    const struct jdoc *home =
        s->zone && jdoc_is(out, JDOC_OBJECT) ? jdoc_member(out, span_text(s->zone)) : NULL;
    int64_t n = 0;
    if (jdoc_is(home, JDOC_NUMBER) && !jdoc_decimal_count(jdoc_decimal(home->text), &n))
        n = 0;
    n = n < INSTANCES_MAX ? n : INSTANCES_MAX;
    s->changed = s->changed || s->home_out != (size_t)n;
    s->home_out = (size_t)n;
}

bool service_apply_instance_list_update(struct confman_service *s, const struct jdoc *message,
                                        struct arena *arena)
{
    const struct jdoc *full = jdoc_member(message, SPAN("full"));
    const struct jdoc *down = jdoc_member(message, SPAN("down"));
    bool all = jdoc_is(full, JDOC_BOOL) && full->truth;
    if (!jdoc_is(down, JDOC_ARRAY))
        return false;
    if (all)
        service_set_mesh_policy(s, jdoc_member(message, SPAN("mesh")));
    for (size_t i = 0; all && i < s->seats.n; i++)
        s->seats.items[i]->seen = false;
    for (uint32_t i = 0; i < down->n; i++)
        if (jdoc_is(&down->items[i], JDOC_STRING))
            remove_seat(s, hash_bytes(down->items[i].text, 0));
    if (!update_instances(s, jdoc_member(message, SPAN("up")), arena) ||
        !update_instances(s, jdoc_member(message, SPAN("changed")), arena))
        return false;
    if (all)
        drop_unseen(s);
    update_unavailable(s, jdoc_member(message, SPAN("out")));
    s->changed = s->changed || !s->known;
    s->known = true;
    return true;
}
