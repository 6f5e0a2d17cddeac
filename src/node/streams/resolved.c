/* Serves subscriptions with the `resolve` option. Detects when a subscriber's resolved configs may
 * have changed, and sends the differences in a message called a view.
 *
 * A member without a leader sends a view of its local state after a second, unless that is older
 * than what the client runs, or has a secret while authentication is on. It sends the error
 * no_leader later, so that the client tries another member. If a stream subscribes to configs and
 * flags, one subscription gets a view or a progress message whenever the other advances, so that a
 * client can apply a transaction to both at once. */
#include "node/streams/resolved.h"
#include "api/rest/change/rollout.h"
#include "base/check.h"
#include "base/format.h"
#include "base/hash.h"
#include "node/call/call.h"
#include "node/streams/resolved_read.h"
#include "node/streams/secret_rotation.h"

enum {
    /* Time budget per loop iteration for sending updates. It starts after the first subscriber is
     * served. */
    SEND_BUDGET_US = 2000,
    CACHED_READS = 8,
    RETRY_MS = 50, /* retry interval for a subscriber whose update has to wait */
    /* How long an update may wait in total, for an external secret provider or for free memory. */
    RETRY_MAX_MS = 10000,
    /* How long a member without a leader keeps a subscription that began during the outage. It then
     * ends the subscription, so that the client tries another member. */
    STAY_MS = 30000,
    /* If a subscription's first message is larger than this, it is sent only when enough memory is
     * free. Later messages are not checked. */
    SMALL_VIEW = 64 << 10,
    DIGEST_BYTES = 17, /* 16 hex digits and a NUL */
};

/* A link in a circular list. An unlinked element points to itself. */
struct ring {
    struct ring *next, *prev;
    void *owner;
};

/* The names and hashes, but not the values, of the configs from one read. Subscribers that have the
 * same configs share a snapshot. It lives as long as a subscriber or a cached read refers to it. */
struct snapshot {
    struct ring link; /* node in the list of up-to-date snapshots (resolved_views.current) */
    struct ring subscribers;
    size_t holders;
    uint64_t digest;
    struct arena arena;
    struct delivery_scope scope; /* A copy of the scope's fields `kind`, `text` and `levels`. */
    struct snapshot_config {
        struct span name;
        uint64_t hash;
    } * configs;
    size_t n;
    /* Watchers on the keys that the snapshot depends on. An outdated snapshot has none. */
    struct watcher **watchers;
    size_t n_watchers;
    int64_t expires_ms; /* when the snapshot becomes outdated even without a write; 0 for never */
    bool unresolved;
};

/* A subscription or a waiting long poll. A long poll uses only the two list links and
 * `snapshot`. */
struct resolved_subscriber {
    struct subscription *subscription;
    struct call_request *request;
    /* Link in the list resolved_views.due or resolved_views.waiting; may be in neither. */
    struct ring queue;
    struct ring sharing;       /* link in the list snapshot->subscribers */
    struct snapshot *snapshot; /* the configs that the client has; NULL before the first message */
    uint64_t waves; /* hash of the set of rollouts whose new values the client was last sent */
    int64_t runs;   /* The revision that the client is using, according to its subscribe message. */
    char digest[DIGEST_BYTES]; /* from the subscribe message; empty if the client has no configs */
    uint64_t barrier;          /* the read barrier to pass before the first message; 0 for none */
    int64_t since_ms;          /* when the client subscribed */
    int64_t waits_since_ms;    /* when the pending update first had to wait; 0 if it has not */
    int64_t retry_ms;          /* time of the next attempt to send the update */
    bool forced;               /* send the next message even if no config has changed */
    /* True if this subscription must send a progress message, even if no config has changed. It is
     * set when flags are sent on the same stream. The client holds those flags back until it knows
     * that its configs are current up to the same revision, and the progress message tells it
     * so. */
    bool owes_progress;
    bool failed; /* the subscriber was sent an error, and gets no more updates */
};

/* A read of resolved configs, cached while subscribers are waiting for updates. Subscribers with
 * the same scope, user and rollout values reuse it. */
struct cached_read {
    struct buf key; /* empty if the slot is free */
    struct resolved_view_reader read;
    struct snapshot *snapshot; /* NULL if the read failed */
};

struct resolved_views {
    struct node *node;
    struct watch_hub *hub;
    struct ring current, due, waiting;
    struct map by_digest; /* the up-to-date snapshots, indexed by their digest */
    struct cached_read cache[CACHED_READS];
    size_t next_slot;
    struct loop_timer retry;
    struct resolved_hash_keys keys;
    uint64_t messages;
    uint64_t permissions; /* the value of permissions_version when the snapshots were read */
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
    CHECK(r->prev->next == r && r->next->prev == r);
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

static struct snapshot *snapshot_open(struct resolved_views *x,
                                      const struct resolved_view_reader *r,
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
    s->watchers = ARENA_ARRAY(&s->arena, struct watcher *, count + r->keys.n + 2);
    for (size_t i = 0; i < count; i++)
        add_watcher(x, s, ranges[i]);
    for (size_t i = 0; i < r->keys.n; i++)
        add_watcher(x, s, (struct push_range){ r->keys.items[i], SPAN_NONE });
    add_watcher(x, s, push_get_environments_range());
    struct push_range record = push_own_environment_range(scope, &x->node->turn);
    if (record.key.len)
        add_watcher(x, s, record);
    ring_move_to_end(&x->current, &s->link);
    map_set(&x->by_digest, digest, s);
    return s;
}

/* Finds or creates the snapshot (config names and hashes) for the read `r`, and increments its
 * reference count. Reads with the same scope and result share a snapshot. */
static struct snapshot *snapshot_of(struct resolved_views *x, const struct resolved_view_reader *r,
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
    node_schedule_immediate_loop_iteration(x->node);
}

static void snapshot_outdate(struct resolved_views *x, struct snapshot *s)
{
    if (!s->n_watchers)
        return;
    CHECK(map_get(&x->by_digest, s->digest) == s);
    while (s->n_watchers)
        watch_remove(x->hub, s->watchers[--s->n_watchers]);
    map_remove(&x->by_digest, s->digest);
    ring_remove(&s->link);
    for (struct ring *r = s->subscribers.next; r != &s->subscribers; r = r->next)
        mark_due(x, r->owner);
}

static void snapshot_release(struct resolved_views *x, struct snapshot *s)
{
    CHECK(!s || s->holders > 0);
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
    resolved_view_reader_close(&c->read);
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
        resolved_view_reader_open(&c->read, &query, &x->keys);
        c->snapshot = c->read.err == ERR_OK ? snapshot_of(x, &c->read, scope) : NULL;
    }
    buf_close(&key);
    return c;
}

/* ---- sending ---- */

/* Encodes the configs that differ from those last sent to the subscriber, and lists their indexes
 * in `sent`. */
static size_t encode_difference(const struct resolved_subscriber *v,
                                const struct resolved_view_reader *r, struct buf *out, size_t *sent)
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

/* Sends a progress message to the stream's flag subscriptions, to say that they have reached
 * `revision`. A client that gets configs and flags on one stream needs this, because it applies a
 * revision only when both subscriptions have reached it. A subscription that is replaying history
 * is skipped, and gets the message when it has caught up. */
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

static void send_view(struct resolved_subscriber *v, struct buf *configs, bool full,
                      const char *digest)
{
    struct subscription *u = v->subscription;
    struct node *n = u->stream->call->node;
    struct buf *b = subscription_begin_message(u, PUSH_VIEW);
    u->seen = kv_revision(n->machine.kv);
    buf_format(b, "\"revision\":%lld,\"full\":%s,\"digest\":\"%s\",\"configs\":[",
               (long long)u->seen, full ? "true" : "false", digest);
    buf_text(configs, "]}");
    push_send_message(u->stream, PUSH_VIEW, 0, buf_all(b), buf_all(configs));
    send_progress_of_flags(u->stream, u->seen);
    v->owes_progress = false;
    if (u->known)
        delivery_due(u->known, u->seen);
    n->metrics.push_resolved_views++;
}

/* Records the revision that the client says it is using. A revision ahead of the store is ignored,
 * because it is from before a restore or from another region. Recording it would make the client's
 * later acknowledgements look outdated. */
static void record_running_revision(struct resolved_subscriber *v)
{
    struct subscription *u = v->subscription;
    struct node *n = u->stream->call->node;
    int64_t runs = v->runs <= kv_revision(n->machine.kv) ? v->runs : 0;
    if (u->known && runs)
        delivery_acknowledge(subscription_get_delivery_table(n), u->known, runs, SPAN_NONE,
                             loop_wall_ms(n->loop));
    secret_rotation_send_missed(u, runs, runs);
}

static uint64_t hash_waves(const struct rollout_view *rollouts)
{
    uint64_t hash = 0;
    for (size_t i = 0; i < rollouts->set->n; i++)
        if (rollouts->in >> i & 1)
            hash = hash_bytes(span_of(&rollouts->set->items[i]->id, sizeof(int64_t)), hash);
    return hash;
}

/* True if the client must be sent a new revision to acknowledge, although its configs are
 * unchanged. There are two reasons:
 * - The client has joined or left a rollout. `waves` is a hash of its current rollouts.
 * - /v1/deliveries waits for the client to acknowledge a revision that it was never sent. */
static bool needs_newer_revision(const struct resolved_subscriber *v, uint64_t waves)
{
    const struct subscription *u = v->subscription;
    return u->known && (waves != v->waves || delivery_wanted_revision(u->known) > u->seen);
}

/* Sends the subscriber the configs that changed since its last message. Returns ERR_ANSWERS_FULL
 * if there is not enough memory for the message now. */
static enum err send_difference(struct resolved_views *x, struct resolved_subscriber *v,
                                struct cached_read *c, uint64_t waves)
{
    struct node *n = x->node;
    struct buf *configs = &n->state.streams->subscriptions->tail;
    size_t size = (c->read.configs.n + 1) * sizeof(size_t), *sent = mem_alloc(&n->alloc, size);
    buf_shrink(configs, KEEP_BYTES);
    const char *digest = arena_format(&n->turn, "%016llx", (unsigned long long)c->read.content);
    bool resumes = !v->snapshot && strcmp(v->digest, digest) == 0;
    size_t n_sent = resumes ? 0 : encode_difference(v, &c->read, configs, sent);
    bool fits = configs->len <= SMALL_VIEW || v->snapshot || admit_has_space_for_new_stream(n);
    enum err e = fits ? ERR_OK : ERR_ANSWERS_FULL;
    x->messages++;
    for (size_t i = 0; i < n_sent && e == ERR_OK; i++)
        e = resolved_view_audit_secrets_of_config(&c->read, sent[i], v->subscription->stream->call,
                                                  x->messages);
    if (e == ERR_OK && !v->snapshot)
        record_running_revision(v);
    if (e == ERR_OK && (configs->len || v->forced || needs_newer_revision(v, waves))) {
        send_view(v, configs, !v->snapshot && !resumes, digest);
        v->waves = waves;
        v->forced = false;
    }
    if (c->read.secrets.n && configs->len)
        mem_wipe(configs->data, configs->len);
    mem_free(&n->alloc, sent, size);
    return e;
}

static void adopt_snapshot(struct resolved_views *x, struct resolved_subscriber *v,
                           struct snapshot *s)
{
    CHECK(s->holders > 0);
    s->holders++;
    ring_move_to_end(&s->subscribers, &v->sharing);
    snapshot_release(x, v->snapshot);
    v->snapshot = s;
    v->waits_since_ms = v->retry_ms = 0;
    send_owed_progress(v);
}

/* Sends an error, after which the subscription gets no more updates. The client stays listed in
 * /v1/deliveries, so that a rollout waits for it instead of counting it as lost. */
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

/* Authorizes the subscriber as if it were listing the subscribed configs, and sets *user to its
 * user name. */
static enum err authorize(struct subscription *u, struct span *user)
{
    struct request r = call_resource_to_request((struct call_resource){ .verb = CALL_ANYONE });
    enum err e = call_authorize_kv_request(u->stream->call, &r);
    *user = r.author;
    return e == ERR_OK ? subscription_check_permission(u->stream, u->view->scope) : e;
}

static bool is_confirmed(const struct node *n, const struct resolved_subscriber *v)
{
    return v->snapshot || !v->barrier || read_barrier_has_passed(n, v->barrier);
}

/* True if the subscriber's first message must wait for a read index. There are two reasons:
 * - The client already uses a newer revision than this member has.
 * - The message contains secrets and authentication is enabled, so this member must not miss a
 *   revocation. */
static bool needs_quorum(const struct node *n, const struct resolved_subscriber *v,
                         const struct resolved_view_reader *r)
{
    return !is_confirmed(n, v) && (v->runs > kv_revision(n->machine.kv) ||
                                   (r->secrets.n && auth_enabled(n->machine.auth)));
}

/* A client that already runs is served, because its environment may have been deleted under it. */
static bool starts_in_unknown_environment(struct node *n, const struct resolved_subscriber *v)
{
    return !v->snapshot && !v->runs &&
           config_refuses_unknown_environment(&n->machine, n->machine.kv,
                                              v->subscription->view->scope->environment, &n->turn);
}

static void serve(struct resolved_views *x, struct resolved_subscriber *v)
{
    struct node *n = x->node;
    struct subscription *u = v->subscription;
    struct span user;
    /* A snapshot loses its watchers when it becomes outdated. This one still has them, so the
     * subscriber's configs are unchanged. */
    if (v->snapshot && v->snapshot->n_watchers && !v->forced) {
        send_owed_progress(v);
        return;
    }
    enum err e = authorize(u, &user);
    if (e != ERR_OK) {
        n->metrics.watch_denied++;
        subscription_send_denial(u->stream, u->id, e, u->view->scope);
        subscription_drop(u);
        return;
    }
    struct rollout_view rollouts =
        rollout_make_client_view(rollout_get_active_rollouts(config_get_rollout_index(n)),
                                 n->machine.kv, kv_revision(n->machine.kv), u->stream->labels);
    struct cached_read *c = read_configs(x, v, user, &rollouts);
    if (c->read.err == ERR_AUDIT_FAILING)
        (void)resolved_view_audit_all_secrets(&c->read, u->stream->call);
    /* Clients do not retry an unknown environment, so a member that may lag must not report one. */
    bool unknown = starts_in_unknown_environment(n, v);
    if (needs_quorum(n, v, &c->read) || (unknown && !is_confirmed(n, v)))
        fail(x, v, ERR_NO_LEADER, NULL);
    else if (unknown)
        fail(x, v, ERR_UNKNOWN_ENVIRONMENT,
             environment_unknown_message(u->view->scope->environment, &n->turn));
    else if (c->read.pending)
        retry_or_fail(x, v, c->read.err, c->read.detail);
    else if (c->read.err != ERR_OK)
        fail(x, v, c->read.err, c->read.detail);
    else if ((e = send_difference(x, v, c, hash_waves(&rollouts))) == ERR_OK)
        adopt_snapshot(x, v, c->snapshot);
    else
        (e == ERR_ANSWERS_FULL ? retry_or_fail : fail)(x, v, e, NULL);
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

bool resolved_views_send_updates_step(struct node *n)
{
    struct resolved_views *x = views_of(n);
    if (!x->n_subscribers && !x->n_requests)
        return false;
    resume_waiting(x);
    /* Start the time budget only after the first subscriber is served. Resolving its configs may be
     * slow, but the result is cached, so the other subscribers are then cheap to serve. If the
     * first one could use up the budget, the others might get no chance to use the cached
     * result. */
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
        /* Always evict a failed read, because it has no watchers that would invalidate it. */
        if (!more || !c->snapshot)
            evict(x, c);
    if (!ring_is_alone(&x->waiting))
        loop_timer_set(n->loop, &x->retry, loop_now_ms(n->loop) + RETRY_MS);
    return more;
}

/* ---- events ---- */

/* True if a rollout in `set` changes a key that the snapshot's configs depend on.
 *
 * If the snapshot has an unresolved reference, we do not know all the keys that it depends on. So
 * we assume that every rollout affects it. Rollouts make the same assumption, and wait for the
 * clients of such a snapshot. */
static bool is_in_rollout(const struct snapshot *s, const struct rollout_set *set)
{
    bool is = set->n && (s->unresolved || rest_subscription_in_rollout(&s->scope, set));
    for (size_t i = 0; i < s->n_watchers && set->n && !is; i++) {
        struct span key, end;
        watch_range(s->watchers[i], &key, &end);
        is = rollout_find_active_by_changed_key(set, key) != NULL;
    }
    return is;
}

static void outdate_all(struct resolved_views *x)
{
    while (!ring_is_alone(&x->current))
        snapshot_outdate(x, x->current.next->owner);
}

void resolved_views_invalidate_on_kv_changes(struct node *n, const struct kv_change *changes,
                                             size_t count)
{
    struct resolved_views *x = views_of(n);
    struct watch_batch *batches;
    size_t total;
    if (!x->n_subscribers && !x->n_requests)
        return;
    for (size_t i = 0; i < count && auth_enabled(n->machine.auth); i++)
        if (secret_key_affects_denies(kv_key(changes[i].now)))
            outdate_all(x);
    watch_match_changes(x->hub, changes, count, &n->apply, &batches, &total);
    /* Collect the affected snapshots first, because marking a snapshot as outdated frees all its
     * watchers. */
    struct snapshot **changed = ARENA_ARRAY(&n->apply, struct snapshot *, total + 1);
    for (size_t i = 0; i < total; i++)
        changed[i] = batches[i].watcher->owner;
    for (size_t i = 0; i < total; i++)
        snapshot_outdate(x, changed[i]);
    const struct rollout_set *before = rollout_index_previous(config_get_rollout_index(n));
    const struct rollout_set *after = rollout_get_active_rollouts(config_get_rollout_index(n));
    if (before == after)
        return;
    /* The active rollouts have changed, so invalidate the snapshots that they affect. No snapshot
     * may be freed while the loop walks the list. So empty the read cache first: every snapshot
     * that remains is held by a subscriber, which keeps it alive. */
    evict_all(x);
    for (struct ring *r = x->current.next, *next; r != &x->current; r = next) {
        next = r->next;
        if (is_in_rollout(r->owner, after) || is_in_rollout(r->owner, before))
            snapshot_outdate(x, r->owner);
    }
}

void resolved_views_on_permissions_changed(struct node *n)
{
    struct resolved_views *x = views_of(n);
    /* This function is also called when only credentials have changed. The snapshots of resolved
     * configs stay valid in that case; only a change of users or roles invalidates them. */
    if (x->permissions == permissions_version(n))
        return;
    x->permissions = permissions_version(n);
    outdate_all(x);
}

/* Called when this member has no leader, and so may be missing config changes that a majority
 * commits. Ends the subscriptions that use `resolve` with the error no_leader, so that their
 * clients try another member. A subscription that began after the leader was lost is kept for
 * STAY_MS, because its client may already have tried the other members. */
static void fail_leaderless(struct resolved_views *x)
{
    struct node *n = x->node;
    int64_t now_ms = loop_now_ms(n->loop), lost_ms = replica_members(n)->leaderless_ms;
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

void resolved_views_tick(struct node *n)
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

void subscription_force_message(struct subscription *subscription)
{
    subscription->resolved->forced = true;
    mark_due(views_of(subscription->stream->call->node), subscription->resolved);
}

void resolved_views_schedule_stream_update(struct push_stream *s)
{
    for (struct subscription *u = s->first; u; u = u->sibling) {
        if (!u->resolved)
            continue;
        u->resolved->owes_progress = true;
        mark_due(views_of(s->call->node), u->resolved);
    }
}

bool subscription_awaits_resolved(const struct subscription *subscription)
{
    return subscription->resolved && !ring_is_alone(&subscription->resolved->queue);
}

bool resolved_views_have_waiters(const struct node *n)
{
    return !ring_is_alone(&views_of(n)->waiting);
}

void resolved_views_collect_gauges(const struct node *n, struct gauges *g)
{
    g->push_resolved = (double)views_of(n)->n_subscribers;
    g->config_polls = (double)views_of(n)->n_requests;
}

/* ---- parked requests ---- */

struct resolved_subscriber *resolved_views_begin_long_poll(struct call_request *request,
                                                           const struct resolved_view_reader *read,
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

void resolved_views_end_long_poll(struct node *n, struct resolved_subscriber *subscriber)
{
    CHECK(subscriber->request && views_of(n)->n_requests > 0);
    free_subscriber(views_of(n), subscriber);
    views_of(n)->n_requests--;
}

const struct resolved_hash_keys *resolved_views_get_hash_seeds(const struct node *n)
{
    return &views_of(n)->keys;
}

/* ---- lifecycle ---- */

void resolved_views_subscribe(struct subscription *subscription, const struct push_message *m)
{
    CHECK(!subscription->resolved);
    struct node *n = subscription->stream->call->node;
    struct resolved_subscriber *v = subscription->resolved = mem_zero(&n->alloc, sizeof(*v));
    v->subscription = subscription;
    v->runs = m->runs;
    if (m->digest.len == DIGEST_BYTES - 1)
        memcpy(v->digest, m->digest.data, m->digest.len);
    v->since_ms = loop_now_ms(n->loop);
    v->barrier = replica_members(n)->alone ? 0 : read_barrier_begin(n);
    ring_init(&v->queue, v);
    ring_init(&v->sharing, v);
    if (!views_of(n)->n_subscribers++)
        views_of(n)->permissions = permissions_version(n);
    if (subscription->known)
        delivery_resolves(subscription->known);
    if (subscription->known && m->has_runs)
        delivery_expect_acks(subscription->known);
    push_send_notice(subscription->stream, PUSH_SUBSCRIBED, &subscription->id,
                     kv_revision(n->machine.kv));
    subscription_force_message(subscription);
}

void resolved_views_unsubscribe(struct subscription *subscription)
{
    struct resolved_views *x = views_of(subscription->stream->call->node);
    struct resolved_subscriber *v = subscription->resolved;
    bool others = false;
    CHECK(v->subscription == subscription && x->n_subscribers > 0);
    free_subscriber(x, v);
    subscription->resolved = NULL;
    x->n_subscribers--;
    /* Empty the cache if this was the scope's last resolved subscription. Cache keys contain the
     * scope's address, and the scope may now be freed. */
    for (const struct subscription *o = subscription->view->first; o && !others; o = o->next)
        others = o->resolved != NULL;
    if (!others)
        evict_all(x);
}

static void on_retry(void *context)
{
    node_schedule_immediate_loop_iteration(context);
}

void resolved_views_open(struct node *n)
{
    struct resolved_views *x = mem_zero(&n->alloc, sizeof(*x));
    n->state.streams->subscriptions->resolved = x;
    x->node = n;
    x->hub = watch_open(&n->alloc);
    x->keys = (struct resolved_hash_keys){ loop_random(), { loop_random(), loop_random() } };
    x->retry = (struct loop_timer){ .callback = on_retry, .context = n };
    ring_init(&x->current, NULL);
    ring_init(&x->due, NULL);
    ring_init(&x->waiting, NULL);
    map_open(&x->by_digest, &n->alloc);
    for (size_t i = 0; i < CACHED_READS; i++)
        buf_open(&x->cache[i].key, &n->alloc);
}

void resolved_views_close(struct node *n)
{
    struct resolved_views *x = views_of(n);
    CHECK(!x->n_subscribers && !x->n_requests && ring_is_alone(&x->current));
    CHECK(ring_is_alone(&x->due) && ring_is_alone(&x->waiting));
    for (size_t i = 0; i < CACHED_READS; i++)
        buf_close(&x->cache[i].key);
    loop_timer_clear(n->loop, &x->retry);
    map_close(&x->by_digest);
    watch_close(x->hub);
    mem_free(&n->alloc, x, sizeof(*x));
}
