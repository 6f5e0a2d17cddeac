/* Decides when the subscribers with resolve are due, and sends them their views. */
#include "node/streams/resolved.h"
#include "api/rest/change/rollout.h"
#include "base/check.h"
#include "base/format.h"
#include "base/hash.h"
#include "node/call/call.h"
#include "node/streams/resolved_read.h"
#include "node/streams/secret_rotation.h"

enum {
    SEND_BUDGET_US = 2000, /* per loop iteration, after its first read */
    CACHED_READS = 8,
    RETRY_MS = 50,         /* between two attempts of a subscriber that waits */
    RETRY_MAX_MS = 10000,  /* total wait for external providers or for memory */
    STAY_MS = 30000,       /* how long a subscription lasts that began without a leader */
    SMALL_VIEW = 64 << 10, /* bytes that are sent even if the send queues are full */
};

/* A link of a circular list. It points to itself while it is in no list. */
struct ring {
    struct ring *next, *prev;
    void *owner;
};

/* The names and hashes of a read's configs. Subscribers that have the same configs share one. It
 * holds no values, and lives as long as a subscriber or a cached read refers to it. */
struct snapshot {
    struct ring link; /* in resolved_views.current, until it is outdated */
    struct ring subscribers;
    size_t holders;
    uint64_t digest;
    struct arena arena;
    struct delivery_scope scope; /* a copy of its kind, text and levels */
    struct snapshot_config {
        struct span name;
        uint64_t hash;
    } * configs;
    size_t n;
    struct watcher **watchers; /* of what it depends on; none once it is outdated */
    size_t n_watchers;
    int64_t expires_ms; /* when it is outdated without a write; 0 for never */
    bool unresolved;
};

/* A subscription, or else a parked request, which uses only the two rings and the snapshot. */
struct resolved_subscriber {
    struct subscription *subscription;
    struct call_request *request;
    struct ring queue;         /* in resolved_views.due or .waiting, or in neither */
    struct ring sharing;       /* in snapshot->subscribers */
    struct snapshot *snapshot; /* what the client has; NULL before its first view */
    uint64_t waves;            /* hash of the rollouts whose new values its last view had */
    int64_t runs;              /* from the subscribe message */
    uint64_t barrier;          /* the read barrier that precedes the first view; 0 for none */
    int64_t since_ms;          /* when it subscribed */
    int64_t waits_since_ms;    /* since when its attempts have had to wait; 0 if they have not */
    int64_t retry_ms;          /* when it makes the next attempt */
    bool forced;               /* the next view is sent even if it is empty */
    bool owes_progress;        /* flags were sent on its stream since it was last served */
    bool failed;               /* it was sent an error, and is never due again */
};

/* A read is kept while subscribers are due, for those with the same scope, user and waves. */
struct cached_read {
    struct buf key; /* empty if the slot is free */
    struct resolved_read read;
    struct snapshot *snapshot; /* NULL if the read failed */
};

struct resolved_views {
    struct node *node;
    struct watch_hub *hub;
    struct ring current, due, waiting;
    struct map by_digest; /* the current snapshots */
    struct cached_read cache[CACHED_READS];
    size_t next_slot;
    struct loop_timer retry;
    struct resolved_keys keys;
    uint64_t messages;
    uint64_t permissions; /* identifies the users and roles that the snapshots were read with */
    int64_t n_subscribers, n_requests;
};

static struct resolved_views *views_of(const struct node *n)
{
    return n->state.streams->subscriptions->resolved;
}

static uint64_t permissions_version(const struct node *n)
{
    return auth_enabled(n->machine.auth) ? auth_revision(n->machine.auth) + 1 : 0;
}

static void ring_init(struct ring *r, void *owner)
{
    *r = (struct ring){ r, r, owner };
}

static bool ring_is_alone(const struct ring *r)
{
    return r->next == r;
}

static void ring_remove(struct ring *r)
{
    r->prev->next = r->next;
    r->next->prev = r->prev;
    ring_init(r, r->owner);
}

static void ring_move_to_end(struct ring *list, struct ring *r)
{
    ring_remove(r);
    *r = (struct ring){ list, list->prev, r->owner };
    r->prev->next = list->prev = r;
}

/* ---- snapshots ---- */

static void add_watcher(struct resolved_views *x, struct snapshot *s, struct push_range r)
{
    struct watch_spec spec = { .key = r.key, .range_end = r.end, .owner = s };
    s->watchers[s->n_watchers++] = watch_add(x->hub, &spec, kv_revision(x->node->machine.kv));
}

static struct snapshot *snapshot_open(struct resolved_views *x, const struct resolved_read *r,
                                      const struct delivery_scope *scope, uint64_t digest)
{
    struct push_range ranges[PUSH_RANGES_MAX];
    struct snapshot *s = mem_zero(&x->node->alloc, sizeof(*s));
    ring_init(&s->link, s);
    ring_init(&s->subscribers, NULL);
    arena_open_small(&s->arena, &x->node->alloc);
    s->digest = digest;
    s->unresolved = r->unresolved;
    s->scope.kind = scope->kind;
    s->scope.text = arena_copy(&s->arena, scope->text);
    s->scope.n_levels = scope->n_levels;
    for (size_t i = 0; i < scope->n_levels; i++)
        s->scope.levels[i] = arena_copy(&s->arena, scope->levels[i]);
    s->configs = ARENA_ARRAY(&s->arena, struct snapshot_config, r->configs.n + 1);
    for (const struct read_config *c = r->configs.items; s->n < r->configs.n; c++)
        s->configs[s->n++] = (struct snapshot_config){ arena_copy(&s->arena, c->name), c->hash };
    size_t count = push_list_key_ranges(scope, &x->node->turn, ranges);
    s->watchers = ARENA_ARRAY(&s->arena, struct watcher *, count + r->keys.n + 1);
    for (size_t i = 0; i < count; i++)
        add_watcher(x, s, ranges[i]);
    for (size_t i = 0; i < r->keys.n; i++)
        add_watcher(x, s, (struct push_range){ r->keys.items[i], SPAN_NONE });
    add_watcher(x, s, push_get_environments_range());
    ring_move_to_end(&x->current, &s->link);
    map_set(&x->by_digest, digest, s);
    return s;
}

/* Returns a reference to the current snapshot of a read. */
static struct snapshot *snapshot_of(struct resolved_views *x, const struct resolved_read *r,
                                    const struct delivery_scope *scope)
{
    uint64_t digest = hash_bytes(scope->text, r->digest + scope->kind);
    for (size_t i = 0; i < scope->n_levels; i++)
        digest = hash_bytes(scope->levels[i], digest);
    struct snapshot *s = map_get(&x->by_digest, digest);
    int64_t expires_ms = r->valid_ms ? loop_now_ms(x->node->loop) + r->valid_ms : 0;
    if (!s)
        s = snapshot_open(x, r, scope, digest);
    if (expires_ms && (!s->expires_ms || expires_ms < s->expires_ms))
        s->expires_ms = expires_ms;
    s->holders++;
    return s;
}

static void mark_due(struct resolved_views *x, struct resolved_subscriber *v)
{
    if (ring_is_alone(&v->queue) && !v->failed)
        ring_move_to_end(&x->due, &v->queue);
    node_request_iteration(x->node);
}

static void snapshot_outdate(struct resolved_views *x, struct snapshot *s)
{
    if (!s->n_watchers)
        return;
    while (s->n_watchers)
        watch_remove(x->hub, s->watchers[--s->n_watchers]);
    map_remove(&x->by_digest, s->digest);
    ring_remove(&s->link);
    for (struct ring *r = s->subscribers.next; r != &s->subscribers; r = r->next)
        mark_due(x, r->owner);
}

static void snapshot_release(struct resolved_views *x, struct snapshot *s)
{
    if (!s || --s->holders)
        return;
    CHECK(ring_is_alone(&s->subscribers));
    snapshot_outdate(x, s);
    arena_close(&s->arena);
    mem_free(&x->node->alloc, s, sizeof(*s));
}

/* ---- cached reads ---- */

static void evict(struct resolved_views *x, struct cached_read *c)
{
    if (!c->key.len)
        return;
    buf_reset(&c->key);
    resolved_read_close(&c->read);
    snapshot_release(x, c->snapshot);
    c->snapshot = NULL;
}

static void evict_all(struct resolved_views *x)
{
    for (size_t i = 0; i < CACHED_READS; i++)
        evict(x, &x->cache[i]);
}

/* Returns the cached read for this key, or else a free slot. */
static struct cached_read *find_slot(struct resolved_views *x, struct span key)
{
    struct cached_read *found = NULL;
    for (struct cached_read *c = x->cache; c < x->cache + CACHED_READS; c++) {
        if (c->snapshot && !c->snapshot->n_watchers)
            evict(x, c);
        if (span_equal(buf_all(&c->key), key))
            return c;
        found = c->key.len ? found : c;
    }
    if (!found)
        evict(x, found = &x->cache[x->next_slot++ % CACHED_READS]);
    return found;
}

static struct cached_read *read_configs(struct resolved_views *x, struct resolved_subscriber *v,
                                        struct span user, const struct rollout_view *rollouts)
{
    const struct delivery_scope *scope = v->subscription->view->scope;
    struct buf key;
    buf_open(&key, &x->node->alloc);
    buf_u64(&key, (uintptr_t)scope);
    buf_u64(&key, rollouts->in);
    buf_span(&key, user);
    struct cached_read *c = find_slot(x, buf_all(&key));
    if (!c->key.len) {
        int64_t waited_ms = v->waits_since_ms ? loop_now_ms(x->node->loop) - v->waits_since_ms : 0;
        buf_span(&c->key, buf_all(&key));
        struct resolved_query query = { .call = v->subscription->stream->call,
                                        .scope = scope,
                                        .rollouts = rollouts,
                                        .waited_ms = waited_ms };
        resolved_read_open(&c->read, &query, &x->keys);
        c->snapshot = c->read.err == ERR_OK ? snapshot_of(x, &c->read, scope) : NULL;
    }
    buf_close(&key);
    return c;
}

/* ---- sending ---- */

/* Encodes the configs that differ from the subscriber's, and lists their indexes in `sent`. */
static size_t encode_difference(const struct resolved_subscriber *v, const struct resolved_read *r,
                                struct buf *out, size_t *sent)
{
    size_t n_old = v->snapshot ? v->snapshot->n : 0, n_sent = 0;
    for (size_t i = 0, k = 0; i < r->configs.n || k < n_old;) {
        const struct read_config *now = i < r->configs.n ? &r->configs.items[i] : NULL;
        const struct snapshot_config *old = k < n_old ? &v->snapshot->configs[k] : NULL;
        int order = !now ? 1 : !old ? -1 : span_compare(now->name, old->name);
        bool same = order == 0 && now->hash == old->hash;
        if (!same && out->len)
            buf_u8(out, ',');
        if (order > 0) {
            push_encode_deleted_config(old->name, v->subscription->view->scope->environment, out);
        } else if (!same) {
            buf_span(out, now->json);
            sent[n_sent++] = i;
        }
        i += order <= 0;
        k += order >= 0;
    }
    return n_sent;
}

/* A client that has configs and flags from one stream applies a revision once both subscriptions
 * have reached it. One that reads history gets its progress message when it has caught up. */
static void send_progress_of_flags(struct push_stream *s, int64_t revision)
{
    for (const struct subscription *o = s->first; o; o = o->sibling)
        if (o->view->scope->kind == DELIVERY_FLAGS && !o->behind && o->seen < revision)
            push_send_notice(s, PUSH_PROGRESS, &o->id, revision);
}

static void send_owed_progress(struct resolved_subscriber *v)
{
    struct subscription *u = v->subscription;
    if (v->owes_progress)
        push_send_notice(u->stream, PUSH_PROGRESS, &u->id,
                         kv_revision(u->stream->call->node->machine.kv));
    v->owes_progress = false;
}

/* True if the environment has neither a record nor configs, so that its name may be mistyped. */
static bool is_unknown_environment(struct node *n, struct span name)
{
    struct span found, from = config_key(&n->turn, name, SPAN_NONE);
    return !span_is(name, "default") &&
           !kv_get(n->machine.kv, environment_key(&n->turn, name), 0) &&
           !(environment_iterate_names(n->machine.kv, &from, &n->turn, &found) &&
             span_equal(found, name));
}

static void send_view(struct resolved_subscriber *v, struct buf *configs)
{
    struct subscription *u = v->subscription;
    struct node *n = u->stream->call->node;
    struct buf *b = subscription_begin_message(u, PUSH_VIEW);
    struct span environment = u->view->scope->environment; /* a valid name needs no escaping */
    u->seen = kv_revision(n->machine.kv);
    if (!v->snapshot && !configs->len && is_unknown_environment(n, environment))
        buf_format(b,
                   "\"warning\":\"the environment %.*s has no configs and is not declared; correct "
                   "its name, or run: confman environment set %.*s\",",
                   SPAN_ARG(environment), SPAN_ARG(environment));
    buf_format(b, "\"revision\":%lld,\"full\":%s,\"configs\":[", (long long)u->seen,
               v->snapshot ? "false" : "true");
    buf_text(configs, "]}");
    push_send_message(u->stream, PUSH_VIEW, 0, buf_all(b), buf_all(configs));
    send_progress_of_flags(u->stream, u->seen);
    v->owes_progress = false;
    if (u->known)
        delivery_due(u->known, u->seen);
    n->metrics.push_resolved_views++;
}

/* A revision that this store has not reached is from before a restore, or from another region. If
 * it were recorded, the client's later acknowledgements would be ignored as older. */
static void record_running_revision(struct resolved_subscriber *v)
{
    struct subscription *u = v->subscription;
    struct node *n = u->stream->call->node;
    int64_t runs = v->runs <= kv_revision(n->machine.kv) ? v->runs : 0;
    if (u->known && runs)
        delivery_acknowledge(subscription_get_delivery_table(n), u->known, runs, SPAN_NONE,
                             loop_wall_ms(n->loop));
    secret_rotation_on_subscribe(u, runs, runs);
}

static uint64_t hash_waves(const struct rollout_view *rollouts)
{
    uint64_t hash = 0;
    for (size_t i = 0; i < rollouts->set->n; i++)
        if (rollouts->in >> i & 1)
            hash = hash_bytes(span_of(&rollouts->set->items[i]->id, sizeof(int64_t)), hash);
    return hash;
}

/* True if deliveries or a rollout's gate wait for a newer acknowledgement than the last view's. */
static bool needs_newer_revision(const struct resolved_subscriber *v, uint64_t waves)
{
    const struct subscription *u = v->subscription;
    return u->known && (waves != v->waves || delivery_wanted_revision(u->known) > u->seen);
}

/* Returns false if there is no memory for the message now. */
static bool send_difference(struct resolved_views *x, struct resolved_subscriber *v,
                            struct cached_read *c, uint64_t waves)
{
    struct node *n = x->node;
    struct buf *configs = &n->state.streams->subscriptions->tail;
    size_t size = (c->read.configs.n + 1) * sizeof(size_t), *sent = mem_alloc(&n->alloc, size);
    buf_shrink(configs, KEEP_BYTES);
    size_t n_sent = encode_difference(v, &c->read, configs, sent);
    bool fits = configs->len <= SMALL_VIEW || admit_stream_queue_limit(n) > 1;
    if (fits && !v->snapshot)
        record_running_revision(v);
    if (fits && (configs->len || v->forced || needs_newer_revision(v, waves))) {
        x->messages++;
        for (size_t i = 0; i < n_sent; i++)
            resolved_read_audit(&c->read, sent[i], v->subscription->stream->call, x->messages);
        send_view(v, configs);
        v->waves = waves;
        v->forced = false;
    }
    if (c->read.secrets.n && configs->len)
        mem_wipe(configs->data, configs->len);
    mem_free(&n->alloc, sent, size);
    return fits;
}

static void adopt_snapshot(struct resolved_views *x, struct resolved_subscriber *v,
                           struct snapshot *s)
{
    s->holders++;
    ring_move_to_end(&s->subscribers, &v->sharing);
    snapshot_release(x, v->snapshot);
    v->snapshot = s;
    v->waits_since_ms = v->retry_ms = 0;
    send_owed_progress(v);
}

/* The subscription gets no more views. It stays in the deliveries, so that a rollout waits for the
 * client and does not count it as lost. */
static void fail(struct resolved_views *x, struct resolved_subscriber *v, enum err e,
                 const char *detail)
{
    struct subscription *u = v->subscription;
    if (!v->snapshot)
        record_running_revision(v);
    if (u->known && delivery_wanted_revision(u->known) <= u->seen)
        delivery_due(u->known, kv_revision(x->node->machine.kv));
    push_send_error(u->stream, PUSH_ERROR, &u->id, e, detail);
    ring_remove(&v->sharing);
    snapshot_release(x, v->snapshot);
    v->snapshot = NULL;
    v->failed = true;
}

static void retry_or_fail(struct resolved_views *x, struct resolved_subscriber *v, enum err e,
                          const char *detail)
{
    int64_t now_ms = loop_now_ms(x->node->loop);
    if (!v->waits_since_ms)
        v->waits_since_ms = now_ms;
    v->retry_ms = now_ms + RETRY_MS;
    if (now_ms - v->waits_since_ms > RETRY_MAX_MS)
        fail(x, v, e, detail);
    else
        ring_move_to_end(&x->waiting, &v->queue);
}

/* Authorizes the subscriber as a list request would be now, and returns its user. */
static enum err authorize(struct subscription *u, struct span *user)
{
    struct request r = call_resource_to_request((struct call_resource){ .verb = CALL_ANYONE });
    enum err e = call_authorize_store(u->stream->call, &r);
    *user = r.author;
    return e == ERR_OK ? subscription_check_permission(u->stream, u->view->scope) : e;
}

static bool is_confirmed(const struct node *n, const struct resolved_subscriber *v)
{
    return v->snapshot || !v->barrier || read_barrier_has_passed(n, v->barrier);
}

/* Without a quorum, the first view is this member's own state. That must not be older than what
 * the client runs, and must not reveal secrets to a caller whose permissions may be gone. */
static bool needs_quorum(const struct node *n, const struct resolved_subscriber *v,
                         const struct resolved_read *r)
{
    return !is_confirmed(n, v) && (v->runs > kv_revision(n->machine.kv) ||
                                   (r->secrets.n && auth_enabled(n->machine.auth)));
}

static void serve(struct resolved_views *x, struct resolved_subscriber *v)
{
    struct node *n = x->node;
    struct subscription *u = v->subscription;
    struct span user;
    if (v->snapshot && v->snapshot->n_watchers && !v->forced) { /* Its configs are unchanged. */
        send_owed_progress(v);
        return;
    }
    enum err e = authorize(u, &user);
    if (e != ERR_OK) {
        n->metrics.watch_denied++;
        push_send_error(u->stream, PUSH_DENIED, &u->id, e, NULL);
        subscription_drop(u);
        return;
    }
    struct rollout_view rollouts =
        rollout_view(rollout_active_set(config_get_rollout_index(n)), n->machine.kv,
                     kv_revision(n->machine.kv), u->stream->labels);
    struct cached_read *c = read_configs(x, v, user, &rollouts);
    if (needs_quorum(n, v, &c->read))
        fail(x, v, ERR_NO_LEADER, NULL);
    else if (c->read.pending)
        retry_or_fail(x, v, c->read.err, c->read.detail);
    else if (c->read.err != ERR_OK)
        fail(x, v, c->read.err, c->read.detail);
    else if (send_difference(x, v, c, hash_waves(&rollouts)))
        adopt_snapshot(x, v, c->snapshot);
    else
        retry_or_fail(x, v, ERR_ANSWERS_FULL, NULL);
}

static bool is_ready(const struct node *n, const struct resolved_subscriber *v)
{
    int64_t now_ms = loop_now_ms(n->loop);
    return now_ms >= v->retry_ms &&
           (is_confirmed(n, v) || now_ms - v->since_ms >= CALL_CONFIRM_MS) &&
           push_has_queue_space(v->subscription->stream);
}

static void resume_waiting(struct resolved_views *x)
{
    for (struct ring *r = x->waiting.next, *next; r != &x->waiting; r = next) {
        next = r->next;
        if (is_ready(x->node, r->owner))
            ring_move_to_end(&x->due, r);
    }
}

bool resolved_send_due(struct node *n)
{
    struct resolved_views *x = views_of(n);
    if (!x->n_subscribers && !x->n_requests)
        return false;
    resume_waiting(x);
    /* The budget starts after the first subscriber, so that others can share a long read. */
    for (bool first = true; !ring_is_alone(&x->due) && (first || loop_left(n->loop));
         first = false) {
        struct resolved_subscriber *v = x->due.next->owner;
        ring_remove(&v->queue);
        if (v->request)
            call_resume(v->request);
        else if (is_ready(n, v))
            serve(x, v);
        else
            ring_move_to_end(&x->waiting, &v->queue);
        if (first)
            loop_spend(n->loop, SEND_BUDGET_US);
    }
    bool more = !ring_is_alone(&x->due);
    for (struct cached_read *c = x->cache; c < x->cache + CACHED_READS; c++)
        if (!more || !c->snapshot) /* nothing would outdate a failed read */
            evict(x, c);
    if (!ring_is_alone(&x->waiting))
        loop_timer_set(n->loop, &x->retry, loop_now_ms(n->loop) + RETRY_MS);
    return more;
}

/* ---- events ---- */

/* True if one of the rollouts changes a key that the snapshot depends on. A rollout's gate also
 * counts the clients whose references stop before its keys. */
static bool is_in_rollout(const struct snapshot *s, const struct rollout_set *set)
{
    bool is = set->n && (s->unresolved || rest_subscription_in_rollout(&s->scope, set));
    for (size_t i = 0; i < s->n_watchers && set->n && !is; i++) {
        struct span key, end;
        watch_range(s->watchers[i], &key, &end);
        is = rollout_find_by_changed_key(set, key) != NULL;
    }
    return is;
}

void resolved_on_changes(struct node *n, const struct kv_change *changes, size_t count)
{
    struct resolved_views *x = views_of(n);
    struct watch_batch *batches;
    size_t total;
    if (!x->n_subscribers && !x->n_requests)
        return;
    watch_match(x->hub, changes, count, &n->apply, &batches, &total);
    /* The owners are collected first, because an outdated snapshot frees all its watchers. */
    struct snapshot **changed = ARENA_ARRAY(&n->apply, struct snapshot *, total + 1);
    for (size_t i = 0; i < total; i++)
        changed[i] = batches[i].watcher->owner;
    for (size_t i = 0; i < total; i++)
        snapshot_outdate(x, changed[i]);
    const struct rollout_set *before = rollout_previous_set(config_get_rollout_index(n));
    const struct rollout_set *after = rollout_active_set(config_get_rollout_index(n));
    if (before == after)
        return;
    evict_all(x); /* each remaining snapshot has a subscriber */
    for (struct ring *r = x->current.next, *next; r != &x->current; r = next) {
        next = r->next;
        if (is_in_rollout(r->owner, after) || is_in_rollout(r->owner, before))
            snapshot_outdate(x, r->owner);
    }
}

void resolved_on_permissions_changed(struct node *n)
{
    struct resolved_views *x = views_of(n);
    if (x->permissions == permissions_version(n)) /* only credentials are being checked again */
        return;
    x->permissions = permissions_version(n);
    while (!ring_is_alone(&x->current))
        snapshot_outdate(x, x->current.next->owner);
}

/* A member without a leader may be cut off from a majority that goes on changing configs, so its
 * views end with no_leader. Views that began without a leader end later, because their clients
 * may have found no better member. */
static void fail_leaderless(struct resolved_views *x)
{
    struct node *n = x->node;
    int64_t now_ms = loop_now_ms(n->loop), lost_ms = replica_cluster(n)->leaderless_ms;
    for (struct push_stream *s = n->state.streams->subscriptions->streams; s; s = s->next) {
        for (struct subscription *u = s->first; u; u = u->sibling) {
            struct resolved_subscriber *v = u->resolved;
            if (!v || !v->snapshot || (v->since_ms > lost_ms && now_ms - v->since_ms < STAY_MS))
                continue;
            ring_remove(&v->queue);
            fail(x, v, ERR_NO_LEADER, NULL);
        }
    }
}

void resolved_tick(struct node *n)
{
    struct resolved_views *x = views_of(n);
    if (cluster_is_leaderless(n))
        fail_leaderless(x);
    for (struct ring *r = x->current.next, *next; r != &x->current; r = next) {
        struct snapshot *s = r->owner;
        next = r->next;
        if ((s->expires_ms && s->expires_ms <= loop_now_ms(n->loop)) || replica_is_stalled(n))
            snapshot_outdate(x, s);
    }
}

void resolved_force_view(struct subscription *u)
{
    u->resolved->forced = true;
    mark_due(views_of(u->stream->call->node), u->resolved);
}

void resolved_on_flags_sent(struct push_stream *s)
{
    for (struct subscription *u = s->first; u; u = u->sibling) {
        if (!u->resolved)
            continue;
        u->resolved->owes_progress = true;
        mark_due(views_of(s->call->node), u->resolved);
    }
}

bool resolved_is_due(const struct subscription *u)
{
    return u->resolved && !ring_is_alone(&u->resolved->queue);
}

bool resolved_any_waits(const struct node *n)
{
    return !ring_is_alone(&views_of(n)->waiting);
}

void resolved_collect_gauges(const struct node *n, struct gauges *g)
{
    g->push_resolved = (double)views_of(n)->n_subscribers;
    g->config_polls = (double)views_of(n)->n_requests;
}

/* ---- parked requests ---- */

struct resolved_subscriber *resolved_begin_wait(struct call_request *request,
                                                const struct resolved_read *read,
                                                const struct delivery_scope *scope)
{
    struct resolved_views *x = views_of(request->call->node);
    struct resolved_subscriber *v = mem_zero(&x->node->alloc, sizeof(*v));
    if (!x->n_subscribers && !x->n_requests)
        x->permissions = permissions_version(x->node);
    v->request = request;
    v->snapshot = snapshot_of(x, read, scope);
    ring_init(&v->queue, v);
    ring_init(&v->sharing, v);
    ring_move_to_end(&v->snapshot->subscribers, &v->sharing);
    x->n_requests++;
    return v;
}

static void free_subscriber(struct resolved_views *x, struct resolved_subscriber *v)
{
    ring_remove(&v->queue);
    ring_remove(&v->sharing);
    snapshot_release(x, v->snapshot);
    mem_free(&x->node->alloc, v, sizeof(*v));
}

void resolved_end_wait(struct node *n, struct resolved_subscriber *v)
{
    CHECK(v->request && views_of(n)->n_requests > 0);
    free_subscriber(views_of(n), v);
    views_of(n)->n_requests--;
}

const struct resolved_keys *resolved_get_keys(const struct node *n)
{
    return &views_of(n)->keys;
}

/* ---- lifecycle ---- */

void resolved_subscribe(struct subscription *u, const struct push_message *m)
{
    struct node *n = u->stream->call->node;
    struct resolved_subscriber *v = u->resolved = mem_zero(&n->alloc, sizeof(*v));
    v->subscription = u;
    v->runs = m->runs;
    v->since_ms = loop_now_ms(n->loop);
    v->barrier = replica_cluster(n)->alone ? 0 : read_barrier_request(n);
    ring_init(&v->queue, v);
    ring_init(&v->sharing, v);
    if (!views_of(n)->n_subscribers++)
        views_of(n)->permissions = permissions_version(n);
    if (u->known)
        delivery_resolves(u->known);
    if (u->known && m->has_runs)
        delivery_expect_acks(u->known);
    push_send_notice(u->stream, PUSH_SUBSCRIBED, &u->id, kv_revision(n->machine.kv));
    resolved_force_view(u);
}

void resolved_unsubscribe(struct subscription *u)
{
    struct resolved_views *x = views_of(u->stream->call->node);
    struct resolved_subscriber *v = u->resolved;
    bool others = false;
    free_subscriber(x, v);
    u->resolved = NULL;
    x->n_subscribers--;
    /* The cache names a scope by its address, which may be freed now. */
    for (const struct subscription *o = u->view->first; o && !others; o = o->next)
        others = o->resolved != NULL;
    if (!others)
        evict_all(x);
}

static void on_retry(void *context)
{
    node_request_iteration(context);
}

void resolved_open(struct node *n)
{
    struct resolved_views *x = mem_zero(&n->alloc, sizeof(*x));
    n->state.streams->subscriptions->resolved = x;
    x->node = n;
    x->hub = watch_open(&n->alloc);
    x->keys = (struct resolved_keys){ loop_random(), { loop_random(), loop_random() } };
    x->retry = (struct loop_timer){ .callback = on_retry, .context = n };
    ring_init(&x->current, NULL);
    ring_init(&x->due, NULL);
    ring_init(&x->waiting, NULL);
    map_open(&x->by_digest, &n->alloc);
    for (size_t i = 0; i < CACHED_READS; i++)
        buf_open(&x->cache[i].key, &n->alloc);
}

void resolved_close(struct node *n)
{
    struct resolved_views *x = views_of(n);
    CHECK(!x->n_subscribers && !x->n_requests && ring_is_alone(&x->current));
    for (size_t i = 0; i < CACHED_READS; i++)
        buf_close(&x->cache[i].key);
    loop_timer_clear(n->loop, &x->retry);
    map_close(&x->by_digest);
    watch_close(x->hub);
    mem_free(&n->alloc, x, sizeof(*x));
}
