/* Timers for TTL checks and probes, the encoding of heartbeats between members, and incremental
 * iteration over all instances. */
#include "core/catalog/browse.h"
#include "core/catalog/catalog_int.h"
#include "base/check.h"
#include "base/hash.h"
#include "base/text.h"

enum {
    TIMERS_PER_CALL = 1000, /* timers examined per call of catalog_find_expired_ttl_timer */
    SPREAD_MS = 2000,
    /* Rate limits on writes that change only a check's output. Each allows a burst of BURST writes,
     * and then one write per PERIOD. The per-check period equals the default of Consul's
     * check_update_interval. */
    OUTPUT_CHECK_BURST = 3,
    OUTPUT_CHECK_PERIOD_MS = 5 * 60 * 1000,
    OUTPUT_CLUSTER_BURST = 100,
    OUTPUT_CLUSTER_PERIOD_MS = 50,
};

/* ---- min-heap of timers ----
 *
 * A heartbeat does not move its timer; the timer is postponed when it comes due. A heartbeat
 * therefore costs only one memory write. */

static void heap_set(struct catalog_heap *h, size_t at, struct catalog_check_timer *t)
{
    h->v.items[at] = t;
    t->place = (uint32_t)at + 1;
}

static void sift_up(struct catalog_heap *h, size_t at, struct catalog_check_timer *t)
{
    for (; at > 0 && h->v.items[(at - 1) / 2]->due_ms > t->due_ms; at = (at - 1) / 2)
        heap_set(h, at, h->v.items[(at - 1) / 2]);
    heap_set(h, at, t);
}

static void sift_down(struct catalog_heap *h, size_t at, struct catalog_check_timer *t)
{
    for (size_t child; (child = 2 * at + 1) < h->v.n; at = child) {
        if (child + 1 < h->v.n && h->v.items[child + 1]->due_ms < h->v.items[child]->due_ms)
            child++;
        if (h->v.items[child]->due_ms >= t->due_ms)
            break;
        heap_set(h, at, h->v.items[child]);
    }
    heap_set(h, at, t);
}

/* Sets the timer's due time, and inserts the timer if it is not scheduled. */
static void schedule(struct catalog *c, struct catalog_check_timer *t, int64_t due_ms)
{
    struct catalog_heap *h = &c->dues[t->active];
    int64_t before = t->place ? t->due_ms : INT64_MAX;
    CHECK(!t->place || (t->place <= h->v.n && h->v.items[t->place - 1] == t));
    t->due_ms = due_ms;
    if (!t->place) {
        VEC_PUSH(&h->v, c->alloc, t);
        t->place = (uint32_t)h->v.n;
    }
    if (due_ms < before)
        sift_up(h, t->place - 1, t);
    else
        sift_down(h, t->place - 1, t);
}

void catalog_timer_cancel(struct catalog *c, struct catalog_check_timer *t)
{
    struct catalog_heap *h = &c->dues[t->active];
    if (!t->place)
        return;
    size_t at = t->place - 1;
    CHECK(at < h->v.n && h->v.items[at] == t);
    struct catalog_check_timer *last = h->v.items[--h->v.n];
    t->place = 0;
    if (last == t)
        return;
    sift_down(h, at, last);
    sift_up(h, last->place - 1, last);
}

void catalog_timer_postpone(struct catalog *c, struct catalog_check_timer *t, int64_t until_ms)
{
    schedule(c, t, until_ms);
}

/* ---- probes: each check is probed at a fixed offset within its interval ---- */

/* Returns a delay below limit_ms that differs from check to check. */
static int64_t jitter_ms(const struct catalog_check_timer *t, uint32_t limit_ms)
{
    return (int64_t)((catalog_stable_hash(kv_key(t->instance->record), t->hash) >> 16) % limit_ms);
}

/* Returns the time since the check's last scheduled probe. The schedule is based on the wall clock,
 * so it stays the same when another member takes over the check. */
static int64_t phase_ago(const struct catalog *c, const struct catalog_check_timer *t)
{
    int64_t ago = (c->now_ms + c->wall_ms - jitter_ms(t, t->ttl_ms)) % t->ttl_ms;
    return ago < 0 ? ago + t->ttl_ms : ago;
}

void catalog_schedule_probe(struct catalog *c, struct catalog_check_timer *t)
{
    CHECK(t->active);
    t->soon = false;
    schedule(c, t, c->now_ms + t->ttl_ms - phase_ago(c, t));
}

/* Schedules another probe soon, with jitter. All checks of an instance store their results in one
 * key, so only one of several simultaneous writes succeeds. The jitter keeps the retries from
 * colliding again. */
void catalog_retry_probe(struct catalog *c, struct catalog_check_timer *t)
{
    CHECK(t->active);
    t->soon = true;
    schedule(c, t,
             c->now_ms +
                 (t->ttl_ms <= SPREAD_MS ? t->ttl_ms : SPREAD_MS - jitter_ms(t, SPREAD_MS / 2)));
}

/* Schedules an early probe, with jitter so that checks that start together do not run at once. */
static void probe_soon(struct catalog *c, struct catalog_check_timer *t)
{
    CHECK(t->active);
    schedule(c, t, c->now_ms + jitter_ms(t, t->ttl_ms < SPREAD_MS ? t->ttl_ms : SPREAD_MS));
}

/* Updates a check's probe timer. The timer may be set for an early retry of the probe. That retry
 * is canceled only if this check's own result has changed. The comparison is needed because a write
 * to any one check of an instance calls this function for all of the instance's checks. */
static void set_probe_timer(struct catalog *c, struct catalog_check_timer *t,
                            const struct catalog_check *check)
{
    uint32_t state = catalog_pack_check_status_and_counters(check) ^ (uint32_t)check->since_ms;
    bool stored = state != t->state;
    t->state = state;
    if (check->second && check->second == c->self)
        schedule(c, t, c->now_ms); /* Probe now, to confirm a timeout that another member saw. */
    else if (!t->place && (check->status != CATALOG_PASSING || check->failed))
        probe_soon(c, t);
    else if (!t->place || (t->soon && stored))
        catalog_schedule_probe(c, t);
}

void catalog_reschedule_probes(struct catalog *c, const struct catalog_instance *i)
{
    for (struct catalog_check_timer *t = i->ttl; t; t = t->next)
        if (t->active && (catalog_get_check_status(i, t->at) == CATALOG_CRITICAL || i->open ||
                          phase_ago(c, t) < CATALOG_HANDOVER_MS))
            probe_soon(c, t);
}

int64_t catalog_next_probe_ms(const struct catalog *c)
{
    const struct catalog_heap *h = &c->dues[true];
    return h->v.n ? h->v.items[0]->due_ms : INT64_MAX;
}

struct catalog_check_timer *catalog_next_due_probe(struct catalog *c)
{
    return catalog_next_probe_ms(c) <= c->now_ms ? c->dues[true].v.items[0] : NULL;
}

/* ---- storing a check's new output when its status is unchanged ---- */

/* A check's output often contains a time or a counter, so storing each change would cost one write
 * per result. Writes that change only the output are therefore rate limited with token buckets.
 * Every member has its own copy of the buckets, and charges them whenever it applies such a write
 * from the log. */

/* Hashes a check's output so that the reported and the stored form get the same hash. As in the
 * stored form, each invalid UTF-8 byte becomes U+FFFD. Only the start of a long output is hashed,
 * because storing it truncates the rest. */
static uint32_t hash_output(struct span output)
{
    uint8_t stored[CATALOG_OUTPUT_MAX];
    size_t len = 0;
    while (output.len && len < CATALOG_OUTPUT_MAX - UTF8_BYTES_MAX) {
        uint32_t code;
        size_t n = utf8_decode(output, &code);
        len += utf8_encode(n ? code : 0xfffd, stored + len);
        output = span_from(output, n ? n : 1);
    }
    return len ? (uint32_t)hash_bytes(span_of(stored, len), 0) : 0;
}

static void charge(int64_t *refilled_ms, int64_t now_ms, int64_t period_ms, int64_t burst)
{
    int64_t next = (*refilled_ms > now_ms ? *refilled_ms : now_ms) + period_ms;
    *refilled_ms = next < now_ms + burst * period_ms ? next : now_ms + burst * period_ms;
}

static void note_output(struct catalog *c, struct catalog_check_timer *t,
                        const struct catalog_check *check, bool is_new)
{
    uint32_t output = hash_output(check->output), since = (uint32_t)check->since_ms;
    if (!is_new && !c->replays && output != t->output && since == t->since) {
        charge(&t->output_ms, c->now_ms, OUTPUT_CHECK_PERIOD_MS, OUTPUT_CHECK_BURST);
        charge(&c->output_ms, c->now_ms, OUTPUT_CLUSTER_PERIOD_MS, OUTPUT_CLUSTER_BURST);
    }
    t->output = output;
    t->since = since;
}

/* Always false for an instance that is hidden for failing its health checks. Such an instance is
 * deregistered a certain time after it was last written. Storing a check's output is a write too,
 * and would postpone the deregistration. */
bool catalog_should_store_check_output(const struct catalog *c, const struct catalog_instance *i,
                                       size_t check_index, struct span output)
{
    const struct catalog_check_timer *t = catalog_find_check_timer(i, check_index);
    return t && !i->hidden &&
           t->output_ms - c->now_ms <= (int64_t)(OUTPUT_CHECK_BURST - 1) * OUTPUT_CHECK_PERIOD_MS &&
           c->output_ms - c->now_ms <=
               (int64_t)(OUTPUT_CLUSTER_BURST - 1) * OUTPUT_CLUSTER_PERIOD_MS &&
           hash_output(output) != t->output;
}

/* ---- creating and freeing an instance's timers ---- */

struct catalog_check_timer *catalog_find_check_timer(const struct catalog_instance *i,
                                                     size_t check_index)
{
    struct catalog_check_timer *t = i ? i->ttl : NULL;
    while (t && t->at != check_index)
        t = t->next;
    return t;
}

static struct catalog_check_timer *unlink_timer(struct catalog_instance *i, uint32_t hash)
{
    struct catalog_check_timer **at = &i->ttl;
    while (*at && (*at)->hash != hash)
        at = &(*at)->next;
    struct catalog_check_timer *t = *at;
    if (t)
        *at = t->next;
    return t;
}

/* Creates or updates the timers of the instance's checks. `just_written` is true if the record was
 * just written, which counts as a heartbeat. */
void catalog_set_check_timers(struct catalog *c, struct catalog_instance *i,
                              const struct catalog_record *r, bool just_written)
{
    struct catalog_check_timer *first = NULL;
    CHECK(r->n_checks <= CATALOG_CHECKS_MAX);
    for (size_t k = r->n_checks; k-- > 0;) {
        const struct catalog_check *check = &r->checks[k];
        bool active = check->target.len && check->interval_ms > 0;
        int64_t every = active ? check->interval_ms : check->ttl_ms;
        if (every <= 0)
            continue;
        if (active && every < CATALOG_PROBE_INTERVAL_MS_MIN)
            every = CATALOG_PROBE_INTERVAL_MS_MIN;
        uint32_t hash = (uint32_t)hash_bytes(check->id, 0);
        struct catalog_check_timer *t = unlink_timer(i, hash);
        bool is_new = !t;
        if (is_new) {
            t = mem_zero(c->alloc, sizeof(*t));
            t->hash = hash;
            t->instance = i;
        }
        note_output(c, t, check, is_new);
        t->next = first;
        first = t;
        /* Ignore the result of a probe in flight if the check may have been redefined. That is
         * possible if the registration was rewritten, or if the check has a new index in the
         * instance's list of checks. */
        t->busy = t->busy && t->at == k && !just_written;
        t->at = (uint8_t)k;
        t->ttl_ms = every < UINT32_MAX ? (uint32_t)every : UINT32_MAX;
        if (t->active != active)
            catalog_timer_cancel(c, t);
        t->active = active;
        if (active) {
            set_probe_timer(c, t, check);
            continue;
        }
        t->last_seen_ms = just_written ? c->now_ms : t->last_seen_ms;
        if (just_written || !t->place)
            schedule(c, t, t->last_seen_ms + t->ttl_ms);
    }
    catalog_free_check_timers(c, i);
    i->ttl = first;
}

void catalog_free_check_timers(struct catalog *c, struct catalog_instance *i)
{
    for (struct catalog_check_timer *t = i->ttl, *next; t; t = next) {
        next = t->next;
        catalog_timer_cancel(c, t);
        mem_free(c->alloc, t, sizeof(*t));
    }
    i->ttl = NULL;
}

/* ---- heartbeats ---- */

void catalog_set_monotonic_clock(struct catalog *c, int64_t now_ms)
{
    CHECK(now_ms >= c->now_ms);
    c->now_ms = now_ms;
}

void catalog_set_wall_clock(struct catalog *c, int64_t wall_ms)
{
    c->wall_ms = wall_ms - c->now_ms;
}

void catalog_set_log_replay_mode(struct catalog *c, bool replays)
{
    c->replays = replays;
}

void catalog_on_heartbeat(struct catalog *c, const struct catalog_instance *i, size_t check_index,
                          int64_t ms_ago, uint8_t via)
{
    struct catalog_check_timer *t = catalog_find_check_timer(i, check_index);
    int64_t at_ms = ms_ago < c->now_ms ? c->now_ms - ms_ago : 0;
    if (!t || t->active || at_ms < t->last_seen_ms)
        return;
    t->last_seen_ms = at_ms;
    t->via = via;
    if (!t->place)
        schedule(c, t, at_ms + t->ttl_ms);
}

void catalog_set_default_last_heartbeat_time(struct catalog *c, int64_t at_ms)
{
    c->floor_ms = at_ms;
    c->expiring_ms = c->now_ms;
}

int64_t catalog_next_ttl_expiry(const struct catalog *c)
{
    const struct catalog_heap *h = &c->dues[false];
    return h->v.n ? h->v.items[0]->due_ms : INT64_MAX;
}

struct catalog_check_timer *catalog_find_expired_ttl_timer(struct catalog *c)
{
    for (int i = 0; i < TIMERS_PER_CALL && catalog_next_ttl_expiry(c) <= c->now_ms; i++) {
        struct catalog_check_timer *t = c->dues[false].v.items[0];
        int64_t last_ms = t->last_seen_ms ? t->last_seen_ms : c->floor_ms;
        if (last_ms + t->ttl_ms <= c->now_ms)
            return t;
        schedule(c, t, last_ms + t->ttl_ms);
    }
    return NULL;
}

/* ---- heartbeat messages between members ---- */

void catalog_encode_heartbeat(const struct catalog_instance *i, size_t check_index, int64_t ms_ago,
                              struct buf *out)
{
    const struct span parts[] = { i->agent->ns->name, i->service ? i->service->key : SPAN_NONE,
                                  i->agent->text, catalog_instance_id(i) };
    buf_varint(out, parts[0].len + parts[1].len + parts[2].len + parts[3].len + 3);
    for (int k = 0; k < 4; k++) {
        buf_span(out, parts[k]);
        if (k < 3)
            buf_u8(out, '/');
    }
    buf_u8(out, (uint8_t)check_index);
    buf_varint(out, (uint64_t)ms_ago);
}

bool catalog_decode_heartbeat(struct span *in, struct catalog_key_parts *key_parts,
                              size_t *check_index, int64_t *ms_ago)
{
    uint64_t len, ago;
    uint8_t check;
    struct span key;
    if (!span_varint(in, &len) || !span_take(in, len, &key) || !span_u8(in, &check) ||
        !span_varint(in, &ago) || ago > INT64_MAX || check >= CATALOG_CHECKS_MAX)
        return false;
    *check_index = check;
    *ms_ago = (int64_t)ago;
    return catalog_parse_key(key, "", key_parts);
}

/* ---- incremental iteration over all instances ---- */

/* Returns the first node whose name is greater than or equal to name. */
static struct tree_node *lower_bound(const struct tree *t, struct span name)
{
    struct tree_node *n = t->root, *found = NULL;
    while (n) {
        int order = t->type->compare(&name, n);
        found = order <= 0 ? n : found;
        n = order == 0 ? NULL : n->child[order > 0];
    }
    return found;
}

static struct tree_node *upper_bound(const struct tree *t, struct span name)
{
    struct tree_node *n = t->root, *found = NULL;
    while (n) {
        int order = t->type->compare(&name, n);
        found = order < 0 ? n : found;
        n = n->child[order >= 0];
    }
    return found;
}

const struct catalog_service *catalog_seek_service(const struct catalog *c, struct span ns,
                                                   struct span escaped_name, bool exclusive,
                                                   struct span *found_ns)
{
    const struct catalog_ns *in = (struct catalog_ns *)lower_bound(&c->namespaces, ns);
    for (; in; in = (struct catalog_ns *)upper_bound(&c->namespaces, in->name)) {
        const struct tree_node *found = !span_equal(in->name, ns) ? tree_first(&in->services)
                                        : exclusive ? upper_bound(&in->services, escaped_name)
                                                    : lower_bound(&in->services, escaped_name);
        *found_ns = in->name;
        if (found)
            return (const struct catalog_service *)found;
    }
    return NULL;
}

struct visit {
    catalog_visit *visit;
    void *context;
    size_t left;
};

static uint32_t index_after(const struct catalog_agent *a, const struct catalog_key_parts *p)
{
    uint32_t low = 0, high = a->instances.n;
    while (low < high) {
        uint32_t middle = (low + high) / 2;
        const struct catalog_instance *i = a->instances.items[middle];
        int order = span_compare(catalog_instance_id(i), p->id);
        order = order ? order : span_compare(i->service->key, p->service);
        if (order <= 0)
            low = middle + 1;
        else
            high = middle;
    }
    return low;
}

/* Visits the agent's instances, resuming after the key `behind`. If `behind` is NULL, visits the
 * agent's own record first and then starts at the first instance. Sets *last to the last instance
 * visited. */
static void visit_agent(struct visit *v, const struct catalog_agent *a,
                        const struct catalog_key_parts *behind,
                        const struct catalog_instance **last)
{
    uint32_t i = behind ? index_after(a, behind) : 0;
    if (!behind && a->itself) {
        v->visit(v->context, a->itself);
        v->left--;
    }
    for (; i < a->instances.n && v->left; i++, v->left--) {
        *last = a->instances.items[i];
        v->visit(v->context, *last);
    }
}

static void save_cursor(struct buf *cursor, const struct catalog_agent *a,
                        const struct catalog_instance *last)
{
    struct buf now;
    buf_open(&now, cursor->alloc);
    buf_span(&now, a->ns->name);
    buf_u8(&now, '/');
    if (last)
        buf_span(&now, last->service->key);
    buf_u8(&now, '/');
    buf_span(&now, a->text);
    buf_u8(&now, '/');
    if (last)
        buf_span(&now, catalog_instance_id(last));
    buf_close(cursor);
    *cursor = now;
}

bool catalog_visit_instances(const struct catalog *c, struct buf *cursor, size_t budget,
                             catalog_visit *visit, void *context)
{
    struct catalog_key_parts p = { .ns = SPAN_NONE };
    struct visit v = { visit, context, budget };
    CHECK(budget > 0);
    bool begun = cursor->len > 0 && catalog_parse_key(buf_all(cursor), "", &p);
    struct catalog_ns *ns = (struct catalog_ns *)lower_bound(&c->namespaces, p.ns);
    bool here = begun && ns && span_equal(ns->name, p.ns);
    for (; ns; ns = (struct catalog_ns *)upper_bound(&c->namespaces, ns->name), here = false) {
        struct catalog_agent *a =
            (struct catalog_agent *)lower_bound(&ns->agents, here ? p.agent : SPAN_NONE);
        for (; a; a = (struct catalog_agent *)upper_bound(&ns->agents, a->text)) {
            const struct catalog_instance *last = NULL;
            bool same = here && span_equal(a->text, p.agent);
            visit_agent(&v, a, same ? &p : NULL, &last);
            if (!v.left) {
                save_cursor(cursor, a, last);
                return true;
            }
        }
    }
    buf_reset(cursor);
    return false;
}
