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
#include "base/text.h"
#include "node/call/call.h"
#include "node/streams/resolved_snapshot.h"
#include "node/streams/secret_rotation.h"

enum {
    /* Time budget per loop iteration for sending updates. It starts after the first subscriber is
     * served. */
    SEND_BUDGET_US = 2000,
    /* The oldest cached reads are evicted beyond this size. */
    CACHE_BYTES = 64 << 20,
    READ_BYTES = 8 << 10, /* about what a cached read takes apart from its configs and keys */
    READ_KEY_BYTES = 96,
    RETRY_MS = 50, /* retry interval for a subscriber whose update has to wait */
    /* How long an update may wait in total, for an external secret provider or for free memory. */
    RETRY_MAX_MS = 10000,
    /* How long a member without a leader keeps a subscription that began during the outage. It then
     * ends the subscription, so that the client tries another member. */
    STAY_MS = 30000,
    /* If a subscription's first message is larger than this, it is sent only when enough memory is
     * free. Later messages are not checked. */
    SMALL_VIEW = 64 << 10,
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
    uint64_t time;             /* the snapshot's clock when the client got it */
    uint64_t waves; /* hash of the set of rollouts whose new values the client was last sent */
    int64_t runs;   /* The revision that the client is using, according to its subscribe message. */
    uint64_t digest; /* of the configs that the client had when it subscribed, if has_digest */
    bool has_digest;
    uint64_t barrier;       /* the read barrier to pass before the first message; 0 for none */
    int64_t since_ms;       /* when the client subscribed */
    int64_t waits_since_ms; /* when the pending update first had to wait; 0 if it has not */
    int64_t retry_ms;       /* time of the next attempt to send the update */
    bool forced;            /* send the next message even if no config has changed */
    /* True if this subscription must send a progress message, even if no config has changed. It is
     * set when flags are sent on the same stream. The client holds those flags back until it knows
     * that its configs are current up to the same revision, and the progress message tells it
     * so. */
    bool owes_progress;
    bool failed; /* the subscriber was sent an error, and gets no more updates */
};

/* A read of resolved configs, cached while subscribers are waiting for updates. */
struct cached_read {
    struct ring link;
    struct read_key {
        const struct delivery_scope *scope;
        struct snapshot *from; /* the snapshot that is reread in part; NULL for a full read */
        uint64_t time;         /* selects the configs of `from` */
        uint64_t waves;
    } key;
    uint64_t hash; /* in resolved_views.cache */
    struct span user;
    struct snapshot_selection selection;
    struct resolved_view_reader read;
    struct snapshot *snapshot; /* NULL if the read failed, or if a full read is needed */
    uint64_t clocks;           /* the sum of both snapshots' clocks at the time of the read */
};

struct resolved_views {
    struct node *node;
    struct snapshots snapshots;
    struct ring due, waiting;
    struct ring reads; /* the cached reads, oldest first */
    struct map cache;
    size_t cached_bytes;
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

static void mark_due(struct resolved_views *x, struct resolved_subscriber *v)
{
    if (ring_is_alone(&v->queue) && !v->failed)
        ring_move_to_end(&x->due, &v->queue);
    node_schedule_immediate_loop_iteration(x->node);
}

static void wake_subscribers(struct snapshot *s)
{
    for (struct ring *r = s->subscribers.next; r != &s->subscribers; r = r->next)
        mark_due(views_of(s->all->node), r->owner);
}

/* ---- cached reads ---- */

static size_t size_of_read(const struct cached_read *c)
{
    return READ_BYTES + c->read.sum.bytes + c->read.keys.n * READ_KEY_BYTES +
           (c->read.configs.n + c->selection.names.n) * sizeof(struct read_config);
}

static void evict(struct resolved_views *x, struct cached_read *c)
{
    map_remove(&x->cache, c->hash);
    ring_remove(&c->link);
    x->cached_bytes -= size_of_read(c);
    resolved_view_reader_close(&c->read);
    snapshot_selection_close(&c->selection, &x->node->alloc);
    snapshot_release(c->snapshot);
    snapshot_release(c->key.from);
    mem_free(&x->node->alloc, c, sizeof(*c));
}

static void evict_all(struct resolved_views *x)
{
    while (!ring_is_alone(&x->reads))
        evict(x, x->reads.next->owner);
}

static uint64_t clocks_of(const struct cached_read *c)
{
    return (c->key.from ? c->key.from->clock : 0) + (c->snapshot ? c->snapshot->clock : 0);
}

/* Returns a read that is still valid, by `user` unless that is NULL. */
static struct cached_read *find_read(struct resolved_views *x, uint64_t hash,
                                     const struct read_key *key, const struct span *user)
{
    struct cached_read *c = map_get(&x->cache, hash);
    if (!c || (c->clocks == clocks_of(c) && !memcmp(&c->key, key, sizeof(*key)) &&
               (!user || span_equal(c->user, *user))))
        return c;
    evict(x, c);
    return NULL;
}

/* What a subscriber's configs depend on, apart from its scope. */
struct identity {
    struct span user;
    struct rollout_view rollouts;
    uint64_t waves; /* see hash_waves */
};

/* Reads the configs of `from` that `time` selects, or all configs if `from` is NULL. The first read
 * is offered to all users. A user that it does not suit gets one of its own. */
static struct cached_read *read_configs(struct resolved_views *x, struct resolved_subscriber *v,
                                        const struct identity *who, struct snapshot *from,
                                        uint64_t time)
{
    struct call *call = v->subscription->stream->call;
    struct read_key key = { v->subscription->view->scope, from, time, who->waves };
    uint64_t hash = hash_bytes(span_of(&key, sizeof(key)), x->keys.seed);
    struct cached_read *c = find_read(x, hash, &key, NULL);
    if (c && !span_equal(c->user, who->user) && !resolved_view_reader_suits(&c->read, call))
        c = find_read(x, hash = hash_bytes(who->user, hash), &key, &who->user);
    if (c)
        return c;
    c = mem_alloc(&x->node->alloc, sizeof(*c));
    *c = (struct cached_read){ .key = key, .hash = hash };
    if (snapshot_hold(from))
        snapshot_select(from, time, &c->selection);
    int64_t waited_ms = v->waits_since_ms ? loop_now_ms(x->node->loop) - v->waits_since_ms : 0;
    struct resolved_query query = { .call = call,
                                    .scope = key.scope,
                                    .rollouts = &who->rollouts,
                                    .is_partial = from != NULL,
                                    .names = c->selection.names.items,
                                    .n_names = c->selection.names.n,
                                    .waited_ms = waited_ms };
    resolved_view_reader_open(&c->read, &query, &x->keys);
    c->user = arena_copy(&c->read.arena, who->user);
    if (c->read.err == ERR_OK)
        c->snapshot = from ? snapshot_advance(from, &c->selection, &c->read)
                           : snapshot_of(&x->snapshots, &c->read, key.scope, false);
    c->clocks = clocks_of(c);
    x->cached_bytes += size_of_read(c);
    while (x->cached_bytes > CACHE_BYTES && !ring_is_alone(&x->reads))
        evict(x, x->reads.next->owner);
    ring_init(&c->link, c);
    ring_move_to_end(&x->reads, &c->link);
    map_set(&x->cache, hash, c);
    return c;
}

static uint64_t hash_reader(const struct resolved_views *x, const struct identity *who)
{
    return hash_bytes(who->user, who->waves + x->keys.seed);
}

/* Confirms the digest of a client that has reconnected, by reading as little as possible. Returns
 * NULL if that takes a full read. */
static struct cached_read *read_for_digest(struct resolved_views *x, struct resolved_subscriber *v,
                                           const struct identity *who)
{
    struct snapshot *s = snapshot_find(&x->snapshots, v->subscription->view->scope, v->digest);
    if (!s || !map_get(&s->readers, who->waves))
        return NULL;
    snapshot_follow_context(snapshot_hold(s));
    bool known = map_get(&s->readers, hash_reader(x, who));
    struct cached_read *c = read_configs(x, v, who, s, known ? s->clock : SNAPSHOT_REFERENCES);
    snapshot_release(s);
    return c->snapshot && c->snapshot->sum.digest == v->digest ? c : NULL;
}

static struct cached_read *read_update(struct resolved_views *x, struct resolved_subscriber *v,
                                       const struct identity *who)
{
    struct cached_read *c = NULL;
    if (v->snapshot && snapshot_is_current(v->snapshot)) {
        snapshot_follow_context(v->snapshot);
        ring_remove(&v->queue); /* That may have made it due again. */
        c = read_configs(x, v, who, v->snapshot, v->time);
    } else if (!v->snapshot && v->has_digest) {
        c = read_for_digest(x, v, who);
    }
    return c && (c->snapshot || c->read.err != ERR_OK) ? c : read_configs(x, v, who, NULL, 0);
}

/* ---- sending ---- */

/* Encodes the configs that differ from those last sent to the subscriber, and lists their indexes
 * in `sent`. */
static size_t encode_difference(const struct resolved_subscriber *v, const struct cached_read *c,
                                struct buf *out, size_t *sent)
{
    const struct resolved_view_reader *r = &c->read;
    struct snapshot_selection all = { 0 };
    if (v->snapshot && !c->key.from)
        snapshot_select(v->snapshot, SNAPSHOT_ALL, &all);
    const struct snapshot_selection *had = c->key.from ? &c->selection : &all;
    size_t n_sent = 0;
    for (size_t i = 0, k = 0; i < r->configs.n || k < had->configs.n;) {
        const struct read_config *now = i < r->configs.n ? &r->configs.items[i] : NULL;
        const struct snapshot_config *old = k < had->configs.n ? had->configs.items[k] : NULL;
        int order = !now ? 1 : !old ? -1 : span_compare(now->name, old->name.text);
        bool same = order >= 0 && snapshot_config_had(old, v->time, order ? 0 : now->hash);
        if (!same && out->len)
            buf_u8(out, ',');
        if (!same && order > 0) {
            push_encode_deleted_config(old->name.text, c->key.scope->environment, out);
        } else if (!same) {
            buf_span(out, now->json);
            sent[n_sent++] = i;
        }
        i += order <= 0;
        k += order >= 0;
    }
    snapshot_selection_close(&all, r->arena.alloc);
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
                      uint64_t digest)
{
    struct subscription *u = v->subscription;
    struct node *n = u->stream->call->node;
    struct buf *b = subscription_begin_message(u, PUSH_VIEW);
    u->seen = kv_revision(n->machine.kv);
    buf_format(b, "\"revision\":%lld,\"full\":%s,\"digest\":\"%016llx\",\"configs\":[",
               (long long)u->seen, full ? "true" : "false", (unsigned long long)digest);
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
 * later acknowledgements look outdated. `s` has the client's configs, or is NULL. */
static void record_running_revision(struct resolved_subscriber *v, const struct snapshot *s)
{
    struct subscription *u = v->subscription;
    struct node *n = u->stream->call->node;
    int64_t runs = v->runs <= kv_revision(n->machine.kv) ? v->runs : 0;
    if (u->known && runs)
        delivery_acknowledge(subscription_get_delivery_table(n), u->known, runs, SPAN_NONE,
                             loop_wall_ms(n->loop));
    /* The search for missed secrets would resolve all configs. */
    if (runs && s && !u->named_secrets.len && !snapshot_may_have_newer_secret(s, runs))
        runs = 0;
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
    uint64_t digest = c->snapshot->sum.digest;
    bool resumes = !v->snapshot && v->has_digest && v->digest == digest;
    size_t n_sent = resumes ? 0 : encode_difference(v, c, configs, sent);
    bool fits = configs->len <= SMALL_VIEW || v->snapshot || admit_has_space_for_new_stream(n);
    enum err e = fits ? ERR_OK : ERR_ANSWERS_FULL;
    x->messages++;
    for (size_t i = 0; i < n_sent && e == ERR_OK; i++)
        e = resolved_view_audit_secrets_of_config(&c->read, sent[i], v->subscription->stream->call,
                                                  x->messages);
    if (e == ERR_OK && !v->snapshot)
        record_running_revision(v, c->snapshot);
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
                           const struct identity *who, struct snapshot *s)
{
    CHECK(s->holders > 0 && s->settled == s->clock);
    snapshot_hold(s);
    map_set(&s->readers, who->waves, s);
    map_set(&s->readers, hash_reader(x, who), s);
    v->time = s->clock;
    ring_move_to_end(&s->subscribers, &v->sharing);
    snapshot_release(v->snapshot);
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
        record_running_revision(v, NULL);
    if (u->known && delivery_wanted_revision(u->known) <= u->seen)
        delivery_due(u->known, kv_revision(x->node->machine.kv));
    push_send_error(u->stream, PUSH_ERROR, &u->id, e, detail);
    ring_remove(&v->sharing);
    snapshot_release(v->snapshot);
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
                         const struct cached_read *c)
{
    bool has_secrets = c->read.secrets.n || (c->snapshot && c->snapshot->sum.secrets);
    return !is_confirmed(n, v) &&
           (v->runs > kv_revision(n->machine.kv) || (has_secrets && auth_enabled(n->machine.auth)));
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
    struct identity who;
    if (v->snapshot && v->time == v->snapshot->clock && !v->forced) {
        send_owed_progress(v);
        return;
    }
    enum err e = authorize(u, &who.user);
    if (e != ERR_OK) {
        n->metrics.watch_denied++;
        subscription_send_denial(u->stream, u->id, e, u->view->scope);
        subscription_drop(u);
        return;
    }
    who.rollouts =
        rollout_make_client_view(rollout_get_active_rollouts(config_get_rollout_index(n)),
                                 n->machine.kv, kv_revision(n->machine.kv), u->stream->labels);
    who.waves = hash_waves(&who.rollouts);
    struct cached_read *c = read_update(x, v, &who);
    if (c->read.err == ERR_AUDIT_FAILING)
        (void)resolved_view_audit_all_secrets(&c->read, u->stream->call);
    /* Clients do not retry an unknown environment, so a member that may lag must not report one. */
    bool unknown = starts_in_unknown_environment(n, v);
    if (needs_quorum(n, v, c) || (unknown && !is_confirmed(n, v)))
        fail(x, v, ERR_NO_LEADER, NULL);
    else if (unknown)
        fail(x, v, ERR_UNKNOWN_ENVIRONMENT,
             environment_unknown_message(u->view->scope->environment, &n->turn));
    else if (c->read.pending)
        retry_or_fail(x, v, c->read.err, c->read.detail);
    else if (c->read.err != ERR_OK)
        fail(x, v, c->read.err, c->read.detail);
    else if ((e = send_difference(x, v, c, who.waves)) == ERR_OK)
        adopt_snapshot(x, v, &who, c->snapshot);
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
    for (struct ring *r = x->reads.next, *next; r != &x->reads; r = next) {
        struct cached_read *c = r->owner;
        next = r->next;
        /* Always evict a failed read, because it has no watchers that would invalidate it. */
        if (!more || !c->snapshot)
            evict(x, c);
    }
    if (!ring_is_alone(&x->waiting))
        loop_timer_set(n->loop, &x->retry, loop_now_ms(n->loop) + RETRY_MS);
    return more;
}

/* ---- events ---- */

void resolved_views_invalidate_on_kv_changes(struct node *n, const struct kv_change *changes,
                                             size_t count)
{
    struct resolved_views *x = views_of(n);
    if (!x->n_subscribers && !x->n_requests)
        return;
    bool denies = false;
    for (size_t i = 0; i < count && auth_enabled(n->machine.auth) && !denies; i++)
        denies = secret_key_affects_denies(kv_key(changes[i].now));
    if (denies)
        snapshots_on_permissions_changed(&x->snapshots);
    snapshots_on_changes(&x->snapshots, changes, count);
    const struct rollout_set *before = rollout_index_previous(config_get_rollout_index(n));
    const struct rollout_set *after = rollout_get_active_rollouts(config_get_rollout_index(n));
    if (before == after)
        return;
    snapshots_on_rollouts(&x->snapshots, before);
    snapshots_on_rollouts(&x->snapshots, after);
}

void resolved_views_on_state_replaced(struct node *n)
{
    snapshots_expire(&views_of(n)->snapshots, true);
}

void resolved_views_on_permissions_changed(struct node *n)
{
    struct resolved_views *x = views_of(n);
    /* This function is also called when only credentials have changed. The snapshots of resolved
     * configs stay valid in that case; only a change of users or roles invalidates them. */
    if (x->permissions == permissions_version(n))
        return;
    x->permissions = permissions_version(n);
    snapshots_on_permissions_changed(&x->snapshots);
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
    snapshots_expire(&x->snapshots, replica_is_stalled(n));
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
    v->snapshot = snapshot_of(&x->snapshots, read, scope, true);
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
    snapshot_release(v->snapshot);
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
    v->has_digest = hex_parse_u64(m->digest, &v->digest);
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
    snapshots_open(&x->snapshots, n, wake_subscribers);
    x->keys = (struct resolved_hash_keys){ loop_random(), { loop_random(), loop_random() } };
    x->retry = (struct loop_timer){ .callback = on_retry, .context = n };
    ring_init(&x->reads, NULL);
    ring_init(&x->due, NULL);
    ring_init(&x->waiting, NULL);
    map_open(&x->cache, &n->alloc);
}

void resolved_views_close(struct node *n)
{
    struct resolved_views *x = views_of(n);
    CHECK(!x->n_subscribers && !x->n_requests && ring_is_alone(&x->reads));
    CHECK(ring_is_alone(&x->due) && ring_is_alone(&x->waiting));
    loop_timer_clear(n->loop, &x->retry);
    map_close(&x->cache);
    snapshots_close(&x->snapshots);
    mem_free(&n->alloc, x, sizeof(*x));
}
