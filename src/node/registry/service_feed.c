/* Subscriptions to services (/v1/subscribe, topic services).
 *
 * All subscribers of a service share a feed, which remembers what was last sent. A catalog change
 * marks the affected feeds as due. At the end of the loop iteration each due feed is compared with
 * the catalog, and the difference is encoded once for all subscribers.
 *
 * A subscriber is `behind` while it waits for the full state of the service: when it is new, after
 * its queue was full, and after the service's mesh settings have changed. The full state is costly,
 * so it is encoded only if the queue has space, and within a time budget for each iteration. */
#include "base/check.h"
#include "api/rest/push/push.h"
#include "api/rest/service/service.h"
#include "base/hash.h"
#include "core/mesh/mesh.h"
#include "node/registry/registry_int.h"
#include "node/streams/subscription_int.h"

enum {
    FEED_BUDGET_US = 4000,
    /* Interval between attempts to send a service's full state to the subscribers that wait for
     * it. */
    FEED_RETRY_MS = 20,
    /* If a service has at least this many instances, its new subscribers wait until the end of the
     * loop iteration. Subscribers that arrive together then share one encoding of the service's
     * state. */
    FEED_LARGE_INSTANCES = 100,
};

struct push_feed {
    struct feed *of;
    struct push_stream *stream;
    /* `next` and `prev` link the subscribers of one service. `sibling` links the subscriptions of
     * one client stream. */
    struct push_feed *next, *prev, *sibling;
    struct push_feed *next_behind, *prev_behind;
    struct push_feed *next_inheriting, **inheriting_from; /* see service_feeds.inheriting */
    int64_t id;
    bool behind;
};

struct feed {
    /* The next feed with the same hash, and the next feed in the `due` list. */
    struct feed *alike, *next_due;
    uint64_t hash;
    struct span ns, service; /* the namespace and service name, escaped as in store keys */
    struct service_topic topic;
    /* `memory` holds the copy of the service that was last sent to subscribers. */
    struct arena names, memory;
    struct service_sent_state sent;
    struct push_feed *first;
    size_t n;
    bool due, retell;
    /* True once the service's full state has been encoded for a subscriber. Only then is `sent`,
     * the state last sent, valid. */
    bool has_sent;
};

static struct service_feeds *feeds_of(struct node *n)
{
    return &n->state.registry->feeds;
}

static const struct service_topic *topic_of(struct node *n, struct feed *f)
{
    f->topic.regions = registry_remote_catalogs(n);
    return &f->topic;
}

/* ---- sending ---- */

static void fall_behind(struct node *n, struct push_feed *u)
{
    struct service_feeds *all = feeds_of(n);
    if (u->behind)
        return;
    u->behind = true;
    u->next_behind = NULL;
    u->prev_behind = all->last_behind;
    *(all->last_behind ? &all->last_behind->next_behind : &all->first_behind) = u;
    all->last_behind = u;
    all->n_behind++;
    if (!all->retry.place)
        loop_timer_set(n->loop, &all->retry, loop_now_ms(n->loop) + FEED_RETRY_MS);
}

static void unmark_behind(struct node *n, struct push_feed *u)
{
    struct service_feeds *all = feeds_of(n);
    if (!u->behind)
        return;
    u->behind = false;
    *(u->prev_behind ? &u->prev_behind->next_behind : &all->first_behind) = u->next_behind;
    *(u->next_behind ? &u->next_behind->prev_behind : &all->last_behind) = u->prev_behind;
    all->n_behind--;
}

static void begin_pass(void *node)
{
    struct service_feeds *all = feeds_of(node);
    all->unexamined = all->n_behind;
}

static void send_update(struct node *n, struct push_feed *u, struct span tail)
{
    if (!push_has_queue_space(u->stream)) {
        fall_behind(n, u);
        return;
    }
    struct buf *b = push_get_message_buffer(u->stream);
    push_begin_message(PUSH_SERVICES, u->id, b);
    push_send_message(u->stream, PUSH_SERVICES, 0, buf_all(b), tail);
}

static void encode_mesh_settings(struct node *n, struct push_feed *u, struct buf *out)
{
    struct mesh_name name = { u->of->ns, u->of->service };
    if (!mesh_is_valid_name(name.ns) || !mesh_is_valid_name(name.service))
        return;
    struct push_range rules = { .key = mesh_format_namespaced_service_name(
                                    MESH_CONFIGS MESH_CALLERS, name, &n->turn) };
    n->subsystems.hooks->mesh_append_service_settings(
        n, &name, push_check_read_permission(u->stream, &rules, 1) == ERR_OK, out);
}

static bool awaits_remote_catalogs(struct node *n, const struct feed *f)
{
    return registry_lookup_awaits_remote(n, f->topic.ns, f->topic.service, NULL, 0);
}

static void forget_full_state(struct service_feeds *all)
{
    all->encoded = NULL;
    buf_shrink(&all->full_state, 0);
}

static void refresh_feed(struct node *n, struct feed *f)
{
    struct service_sent_state now;
    struct arena scratch, memory;
    struct buf b;
    /* Skip the update in two cases:
     * - The service's full state has not been sent yet.
     * - The service needs other regions' catalogs, and this member is loading them. No change is
     *   lost, because all feeds are refreshed after the load.
     *
     * We do not skip it in a joining region that is still waiting to receive those catalogs.
     * Joining can take long, and meanwhile subscribers must learn when local instances are gone. */
    if (!f->has_sent || (!registry_remote_catalogs(n) && awaits_remote_catalogs(n, f)))
        return;
    buf_open(&b, &n->alloc);
    arena_open(&scratch, &n->mem.pool.alloc);
    arena_open_small(&memory, &n->alloc);
    bool changed = push_encode_service_update_json(registry_get_catalog_if_ready(n), topic_of(n, f),
                                                   kv_revision(n->machine.kv), &f->sent, &scratch,
                                                   &memory, &now, &b);
    for (struct push_feed *u = f->first; u && (changed || f->retell); u = u->next) {
        if (changed && !u->behind)
            send_update(n, u, buf_all(&b));
        if (f->retell)
            fall_behind(n, u);
    }
    if (f->retell)
        begin_pass(n);
    f->retell = false;
    arena_close(&f->memory);
    f->memory = memory;
    f->sent = now;
    arena_close(&scratch);
    buf_close(&b);
}

/* Returns the encoded full state of the service. The result is valid until the next call. */
static struct span encode_full_state(struct node *n, struct feed *f)
{
    struct service_feeds *all = feeds_of(n);
    struct service_sent_state now;
    struct arena scratch;
    if (all->encoded == f && all->revision == kv_revision(n->machine.kv))
        return buf_all(&all->full_state);
    /* First send any pending update to the existing subscribers. All subscribers then have the same
     * state, and can share the next update. */
    if (f->due)
        refresh_feed(n, f);
    all->encoded = f;
    all->revision = kv_revision(n->machine.kv);
    buf_reset(&all->full_state);
    arena_open(&scratch, &n->mem.pool.alloc);
    push_encode_service_update_json(registry_get_catalog_if_ready(n), topic_of(n, f), all->revision,
                                    NULL, &scratch, f->has_sent ? &scratch : &f->memory,
                                    f->has_sent ? &now : &f->sent, &all->full_state);
    f->retell = f->retell && f->has_sent;
    f->has_sent = true;
    arena_close(&scratch);
    return buf_all(&all->full_state);
}

/* Sends the service's full state to a subscriber that is waiting for it. If that is not possible
 * yet, moves the subscriber to the end of the waiting list. */
static void try_to_catch_up(struct node *n, struct push_feed *u)
{
    if (!push_has_queue_space(u->stream) || awaits_remote_catalogs(n, u->of)) {
        unmark_behind(n, u);
        fall_behind(n, u);
        return;
    }
    struct span state = encode_full_state(n, u->of);
    struct buf *b = push_get_message_buffer(u->stream);
    unmark_behind(n, u);
    push_begin_message(PUSH_SERVICES, u->id, b);
    encode_mesh_settings(n, u, b);
    push_send_message(u->stream, PUSH_SERVICES, 0, buf_all(b), state);
}

static void refresh_due_feeds(struct node *n)
{
    struct service_feeds *all = feeds_of(n);
    int64_t began_us = loop_clock_us();
    while (all->due && loop_clock_us() - began_us < FEED_BUDGET_US) {
        struct feed *f = all->due;
        CHECK(f->due);
        all->due = f->next_due;
        f->due = false;
        refresh_feed(n, f);
    }
}

/* Sends waiting subscribers the full state of their service, until the time budget is used up.
 *
 * The budget starts only after the first subscriber is served. Serving that subscriber encodes the
 * service's state, which can be slow. Other subscribers can reuse the encoding, but only until the
 * next write, so they should be served now too. */
static void continue_pass(struct node *n)
{
    struct service_feeds *all = feeds_of(n);
    int64_t until_us = 0;
    do {
        all->unexamined--;
        try_to_catch_up(n, all->first_behind);
        until_us = until_us ? until_us : loop_clock_us() + FEED_BUDGET_US;
    } while (all->unexamined && all->first_behind && loop_clock_us() < until_us);
}

static void reroute(struct node *n);

bool service_feeds_send_updates_step(struct node *n)
{
    struct service_feeds *all = feeds_of(n);
    if (all->reroutes)
        reroute(n);
    if ((!all->due && !all->first_behind && !all->encoded) || !registry_get_catalog_if_ready(n))
        return false;
    if (all->due)
        refresh_due_feeds(n);
    if (all->first_behind && all->unexamined)
        continue_pass(n);
    if (!all->first_behind)
        forget_full_state(all);
    else if (!all->retry.place)
        loop_timer_set(n->loop, &all->retry, loop_now_ms(n->loop) + FEED_RETRY_MS);
    return all->due || (all->first_behind && all->unexamined);
}

/* ---- changes ---- */

static void set_due(struct service_feeds *all, struct feed *f)
{
    if (all->encoded == f)
        forget_full_state(all);
    if (f->due)
        return;
    f->due = true;
    f->next_due = all->due;
    all->due = f;
}

static uint64_t hash_of(struct span ns, struct span service)
{
    return hash_bytes(service, hash_bytes(ns, 1));
}

static struct feed *find_feed(struct node *n, struct span ns, struct span service)
{
    struct feed *f = map_get(&feeds_of(n)->by_name, hash_of(ns, service));
    while (f && (!span_equal(f->ns, ns) || !span_equal(f->service, service)))
        f = f->alike;
    return f;
}

void service_feeds_mark_dirty(struct node *n, const struct catalog *c)
{
    const struct catalog_invalidated_query *touched;
    if (!feeds_of(n)->by_name.n || !c)
        return;
    size_t count = catalog_get_blocking_queries_to_wake(c, &touched);
    for (size_t i = 0; i < count; i++) {
        struct feed *f =
            touched[i].service.len ? find_feed(n, touched[i].ns, touched[i].service) : NULL;
        struct feed *all = find_feed(n, touched[i].ns, SPAN_NONE);
        if (f)
            set_due(feeds_of(n), f);
        if (all)
            set_due(feeds_of(n), all);
        /* Only the namespaces of own environments, whose names have a dot, are ever skipped. */
        feeds_of(n)->reroutes |= feeds_of(n)->inheriting && span_contains(touched[i].ns, SPAN("."));
    }
}

void service_feeds_mark_all_dirty(struct node *n)
{
    const struct map *m = &feeds_of(n)->by_name;
    feeds_of(n)->reroutes = feeds_of(n)->inheriting != NULL;
    for (size_t i = 0; i < m->cap; i++)
        for (struct feed *f = m->slots[i].value; f; f = f->alike)
            set_due(feeds_of(n), f);
}

void registry_resend_service_to_subscribers(struct node *n, struct span ns, struct span service)
{
    const struct map *m = &feeds_of(n)->by_name;
    for (size_t i = 0; i < m->cap; i++)
        for (struct feed *f = m->slots[i].value; f; f = f->alike) {
            if (!f->service.len || !mesh_pattern_matches(ns, f->ns) ||
                !mesh_pattern_matches(service, f->service))
                continue;
            f->retell = true;
            set_due(feeds_of(n), f);
        }
}

/* ---- subscriptions ---- */

static struct feed *feed_of(struct node *n, const struct push_message *m)
{
    struct span ns = catalog_escape_name(m->ns, &n->turn);
    struct span service = catalog_escape_name(m->service, &n->turn);
    struct feed *f = find_feed(n, ns, service);
    struct map *all = &feeds_of(n)->by_name;
    if (f)
        return f;
    f = mem_zero(&n->alloc, sizeof(*f));
    arena_open_small(&f->names, &n->alloc);
    arena_open_small(&f->memory, &n->alloc);
    f->hash = hash_of(ns, service);
    f->ns = arena_copy(&f->names, ns);
    f->service = arena_copy(&f->names, service);
    f->topic = (struct service_topic){ arena_copy(&f->names, m->ns),
                                       arena_copy(&f->names, m->service), NULL };
    f->alike = map_get(all, f->hash);
    map_set(all, f->hash, f);
    return f;
}

static void feed_close(struct node *n, struct feed *f)
{
    struct service_feeds *all = feeds_of(n);
    struct feed *first = map_get(&all->by_name, f->hash), **at = &first;
    while (*at != f)
        at = &(*at)->alike;
    *at = f->alike;
    if (first)
        map_set(&all->by_name, f->hash, first);
    else
        map_remove(&all->by_name, f->hash);
    for (at = &all->due; f->due && *at != f;)
        at = &(*at)->next_due;
    if (f->due)
        *at = f->next_due;
    if (all->encoded == f)
        forget_full_state(all);
    arena_close(&f->names);
    arena_close(&f->memory);
    mem_free(&n->alloc, f, sizeof(*f));
}

/* Returns false if it has sent a denial. */
static bool permitted(struct push_stream *s, int64_t id, struct span ns, struct span service)
{
    struct arena *turn = &s->call->node->turn;
    struct push_range r;
    r.key =
        catalog_build_instance_store_key(CATALOG_SERVICES, ns, service, SPAN_NONE, SPAN_NONE, turn);
    /* The key was built with empty components, so it ends in extra slashes. Drop those slashes to
     * get the prefix of the service, or of the namespace if no service is named. */
    r.key.len -= service.len ? 1 : 2;
    r.end = kv_prefix_end(r.key, turn);
    enum err e = push_check_read_permission(s, &r, 1);
    if (e == ERR_OK)
        return true;
    s->call->node->metrics.watch_denied++;
    push_send_error(s, PUSH_DENIED, &id, e,
                    e == ERR_PERMISSION_DENIED ? push_explain_denial(s, &r, 1) : NULL);
    return false;
}

static void join(struct push_feed *u, struct feed *f)
{
    u->of = f;
    u->prev = NULL;
    u->next = f->first;
    if (f->first)
        f->first->prev = u;
    f->first = u;
}

static void leave(struct node *n, struct push_feed *u)
{
    CHECK((u->prev ? u->prev->next : u->of->first) == u);
    *(u->prev ? &u->prev->next : &u->of->first) = u->next;
    if (u->next)
        u->next->prev = u->prev;
    if (!u->of->first)
        feed_close(n, u->of);
}

static void mark_inheriting(struct service_feeds *all, struct push_feed *u)
{
    u->next_inheriting = all->inheriting;
    if (all->inheriting)
        all->inheriting->inheriting_from = &u->next_inheriting;
    u->inheriting_from = &all->inheriting;
    all->inheriting = u;
}

static void subscribe(struct push_stream *s, const struct push_message *message)
{
    struct node *n = s->call->node;
    struct push_message complete = *message, *m = &complete;
    m->ns = m->ns.len ? m->ns : registry_lookup_namespace(s->call, m->service);
    if (!permitted(s, m->id, catalog_escape_name(m->ns, &n->turn),
                   catalog_escape_name(m->service, &n->turn)))
        return;
    if (!registry_get_catalog_if_ready(n)) {
        push_send_error(s, PUSH_ERROR, &m->id, ERR_UNHEALTHY, NULL);
        return;
    }
    struct push_feed *u = mem_zero(&n->alloc, sizeof(*u));
    struct feed *f = feed_of(n, m);
    *u = (struct push_feed){ .stream = s, .sibling = s->feeds, .id = m->id };
    join(u, f);
    if (!message->ns.len && m->service.len && registry_lookups_inherit(s->call))
        mark_inheriting(feeds_of(n), u);
    s->feeds = u;
    s->n++;
    push_send_notice(s, PUSH_SUBSCRIBED, &u->id, kv_revision(n->machine.kv));
    fall_behind(n, u);
    if (f->sent.n >= FEED_LARGE_INSTANCES || call_event_loop_budget_is_spent(n))
        begin_pass(n);
    else
        try_to_catch_up(n, u);
}

static void drop_subscription(struct push_feed *u)
{
    struct push_stream *s = u->stream;
    struct node *n = s->call->node;
    struct push_feed **at = &s->feeds;
    CHECK(s->n > 0);
    while (*at != u)
        at = &(*at)->sibling;
    *at = u->sibling;
    unmark_behind(n, u);
    leave(n, u);
    if (u->inheriting_from)
        *u->inheriting_from = u->next_inheriting;
    if (u->next_inheriting)
        u->next_inheriting->inheriting_from = u->inheriting_from;
    s->n--;
    mem_free(&n->alloc, u, sizeof(*u));
}

/* Moves the subscribers in own environments to the namespace that now has their service. */
static void reroute(struct node *n)
{
    feeds_of(n)->reroutes = false;
    for (struct push_feed *u = feeds_of(n)->inheriting, *next; u; u = next) {
        next = u->next_inheriting;
        struct push_message m = { .service = u->of->topic.service };
        m.ns = registry_lookup_namespace(u->stream->call, m.service);
        if (span_equal(m.ns, u->of->topic.ns))
            continue;
        if (!permitted(u->stream, u->id, catalog_escape_name(m.ns, &n->turn), u->of->service)) {
            drop_subscription(u);
            continue;
        }
        struct feed *f = feed_of(n, &m);
        leave(n, u);
        join(u, f);
        fall_behind(n, u);
        begin_pass(n);
    }
}

static struct push_feed *find(const struct push_stream *s, int64_t id)
{
    struct push_feed *u = s->feeds;
    while (u && u->id != id)
        u = u->sibling;
    return u;
}

static bool has(const struct push_stream *s, int64_t id)
{
    return find(s, id) != NULL;
}

static bool unsubscribe(struct push_stream *s, int64_t id)
{
    struct push_feed *u = find(s, id);
    if (u)
        drop_subscription(u);
    return u != NULL;
}

static void drop_all(struct push_stream *s)
{
    while (s->feeds)
        drop_subscription(s->feeds);
}

static void reauthorize(struct push_stream *s)
{
    for (struct push_feed *u = s->feeds, *next; u; u = next) {
        next = u->sibling;
        if (!permitted(s, u->id, u->of->ns, u->of->service))
            drop_subscription(u);
    }
}

static const struct push_topic_ops topic = { .subscribe = subscribe,
                                             .has = has,
                                             .unsubscribe = unsubscribe,
                                             .drop_all = drop_all,
                                             .reauthorize = reauthorize };

void service_feeds_open(struct node *n)
{
    map_open(&feeds_of(n)->by_name, &n->alloc);
    buf_open(&feeds_of(n)->full_state, &n->alloc);
    feeds_of(n)->retry = (struct loop_timer){ .callback = begin_pass, .context = n };
    n->state.streams->subscriptions->services = &topic;
}

void service_feeds_close(struct node *n)
{
    CHECK(!feeds_of(n)->by_name.n);
    CHECK(!feeds_of(n)->due && !feeds_of(n)->first_behind);
    loop_timer_clear(n->loop, &feeds_of(n)->retry);
    buf_close(&feeds_of(n)->full_state);
    map_close(&feeds_of(n)->by_name);
}
