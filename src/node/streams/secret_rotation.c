/* Finds the subscribers and watches that use a changed secret, and notifies them.
 *
 * A notification is sent when the newest version is written, deleted or undeleted, but not when it
 * expires or its metadata changes. A client that resumes may get one twice. The staggers are spread
 * evenly over the subscribers with the same client name. */
#include "node/streams/secret_rotation.h"
#include <stdlib.h>
#include "base/format.h"
#include "api/rest/push/watch.h"
#include "base/hash.h"
#include "core/config/reference_filter.h"
#include "node/streams/resolved.h"

struct notification {
    struct call *call;
    /* NULL if the notification is for a watch instead of a subscription. */
    const struct subscription *subscription;
    const struct secret_changes *changes;
    int64_t revision;
    uint64_t application; /* hash of the client's name */
};

/* A cached list of changed secrets. Subscribers with the same configs and the same user share
 * it. */
struct cached_changes {
    struct span key;
    struct secret_changes changes;
};

struct secret_rotation {
    struct node *node;
    struct arena arena;
    struct config_callbacks callbacks;
    struct span user; /* the user whose permissions the callbacks check */
    int64_t since;
    bool referenced; /* a config may refer to one of the changed secrets */
    struct map cache;
    struct reference_filter filter;
    VEC(struct notification) notifications;
};

static enum err permits(void *context, struct request *request)
{
    const struct secret_rotation *r = context;
    return authorize_user_for_resource(r->node, r->user,
                                       call_acl_resource_for_key(CALL_READ, request->range.key));
}

static bool has_provider(void *context, struct span name)
{
    const struct secret_rotation *r = context;
    return r->node->subsystems.hooks->provides(r->node, name);
}

static void rotation_open(struct secret_rotation *r, struct node *n)
{
    *r = (struct secret_rotation){ .node = n,
                                   .callbacks = { .provides = has_provider, .context = r } };
    config_fill_validation_context(n, &r->callbacks);
    r->callbacks.permits = permits;
    /* The reference index does not cover the new values of a rollout, and one of them may refer to
     * the secret. So while any rollout is active, assume that the secret is referenced. */
    r->referenced = rollout_get_active_rollouts(config_get_rollout_index(n))->n > 0;
    arena_open(&r->arena, &n->alloc);
    map_open(&r->cache, &n->alloc);
    reference_filter_open(&r->filter, r->callbacks.links, n->machine.kv, &n->alloc);
}

static void rotation_close(struct secret_rotation *r)
{
    VEC_CLOSE(&r->notifications, &r->node->alloc);
    reference_filter_close(&r->filter);
    map_close(&r->cache);
    arena_close(&r->arena);
}

/* ---- searching ---- */

static struct span cache_key(struct secret_rotation *r, const struct subscriber_secret_usage *u,
                             struct buf *b)
{
    buf_u64(b, (uint64_t)u->since);
    buf_u64(b, u->view->in);
    buf_u8(b, u->exact);
    buf_sized(b, r->user);
    buf_sized(b, u->text);
    buf_sized(b, u->named);
    for (size_t i = 0; i < u->n_levels; i++)
        buf_sized(b, u->levels[i]);
    return buf_all(b);
}

/* Returns the filter for the secrets that changed after revision `since`. A filter is valid for
 * only one value of `since`, so it is reset when that value changes. This can happen when a client
 * resumes, because it may need two searches that start at different revisions. */
static struct reference_filter *filter_for_revision(struct secret_rotation *r, int64_t since)
{
    if (r->filter.built && r->filter.secrets_since != since) {
        reference_filter_close(&r->filter);
        reference_filter_open(&r->filter, r->callbacks.links, r->node->machine.kv, &r->node->alloc);
    }
    r->filter.secrets_since = since;
    return &r->filter;
}

/* Returns the changed secrets that the subscriber `u` uses, by name or through references in its
 * configs. `labels` select its values in active rollouts. The caller must have set `r->user` to the
 * subscriber's user. */
static const struct secret_changes *search(struct secret_rotation *r,
                                           struct subscriber_secret_usage u, struct span labels)
{
    static const struct secret_changes none;
    struct node *n = r->node;
    struct buf b;
    u.n_levels = r->referenced ? u.n_levels : 0;
    if (!u.n_levels && !u.named.len)
        return &none;
    struct rollout_view view =
        rollout_make_client_view(rollout_get_active_rollouts(config_get_rollout_index(n)),
                                 n->machine.kv, kv_revision(n->machine.kv), labels);
    u.kv = n->machine.kv;
    u.callbacks = &r->callbacks;
    u.view = &view;
    u.filter = filter_for_revision(r, u.since);
    u.now_ms = loop_wall_ms(n->loop);
    buf_open(&b, &n->alloc);
    struct span key = cache_key(r, &u, &b);
    struct cached_changes *c = map_get(&r->cache, hash_bytes(key, 0));
    if (!c || !span_equal(c->key, key)) {
        c = ARENA_NEW(&r->arena, struct cached_changes);
        c->key = arena_copy(&r->arena, key);
        c->changes = push_find_rotated_secrets(&u, &r->arena);
        map_set(&r->cache, hash_bytes(key, 0), c);
    }
    buf_close(&b);
    return &c->changes;
}

static const struct secret_changes *search_subscription(struct secret_rotation *r,
                                                        const struct subscription *u, int64_t since)
{
    const struct delivery_scope *scope = u->view->scope;
    r->user = stream_get_user(u->stream->call, &u->stream->user);
    return search(r,
                  (struct subscriber_secret_usage){ .levels = scope->levels,
                                                    .n_levels = scope->n_levels,
                                                    .text = u->reads.len ? u->reads : scope->text,
                                                    .exact = scope->kind == DELIVERY_KEY,
                                                    .named = u->named_secrets,
                                                    .since = since },
                  u->stream->labels);
}

static bool may_use_secrets(const struct subscription *u)
{
    enum delivery_kind kind = u->view->scope->kind;
    return (kind == DELIVERY_KEY || kind == DELIVERY_PREFIX) && (u->known || u->wants_secrets);
}

static void queue_for_subscription(struct secret_rotation *r, const struct subscription *u,
                                   const struct secret_changes *c)
{
    struct notification x = { u->stream->call, u, c, c->revision,
                              hash_bytes(rollout_get_label(u->stream->labels, SPAN("client")), 0) };
    VEC_PUSH(&r->notifications, &r->node->alloc, x);
}

void secret_rotation_queue_event(struct secret_rotation *r, const struct secret_watch *w)
{
    const struct watch_request *range = &w->call->rest->request.watch;
    struct subscriber_secret_usage u = { .levels = &w->call->rest->environment,
                                         .n_levels = 1,
                                         .exact = !range->range_end.len,
                                         .since = r->since };
    u.text = span_from(range->key, keys_prefix(KEYS_CONFIG).len + u.levels[0].len + 1);
    r->user = w->user;
    struct notification x = { w->call, NULL, search(r, u, SPAN_NONE), w->revision, 0 };
    if (x.changes->revision)
        VEC_PUSH(&r->notifications, &r->node->alloc, x);
}

/* ---- notifying ---- */

static void send_notification(struct node *n, const struct notification *x, int stagger)
{
    const struct subscription *u = x->subscription;
    bool sse = !u && !call_is_websocket(x->call) && x->call->rest->form == REST_SSE;
    struct buf b;
    buf_open(&b, &n->alloc);
    if (u)
        push_begin_message(PUSH_SECRETS, u->id, &b);
    else
        buf_text(&b, sse ? "event: secrets\ndata: {" : "{\"type\":\"secrets\",");
    push_encode_rotated_secrets(x->changes, x->revision, stagger, &b);
    buf_text(&b, sse ? "\n\n" : "");
    if (u)
        push_send_message(u->stream, PUSH_SECRETS, 0, buf_all(&b), SPAN_NONE);
    else
        call_send_text(x->call, buf_all(&b));
    buf_close(&b);
    n->metrics.secret_notifications++;
}

static int by_application(const void *a, const void *b)
{
    const struct notification *x = a, *y = b;
    return (x->application > y->application) - (x->application < y->application);
}

/* Sends the notifications, each with a stagger value that keeps clients from reacting all at once.
 * An application's instances are spread evenly over PUSH_STAGGER_RANGE. The starting offset varies
 * by member, because each member knows only its own subscribers. */
static void send_staggered(struct secret_rotation *r)
{
    struct node *n = r->node;
    struct notification *all = r->notifications.items;
    size_t count = r->notifications.n, member = 0;
    size_t members = replica_members(n)->n ? replica_members(n)->n : 1;
    if (!count)
        return;
    qsort(all, count, sizeof(*all), by_application);
    for (size_t i = 0; i < replica_members(n)->n; i++)
        member += replica_members(n)->members[i].id < n->header.member_id;
    for (size_t first = 0, end = 0; first < count; first = end) {
        while (end < count && all[end].application == all[first].application)
            end++;
        for (size_t i = first; i < end; i++)
            send_notification(n, &all[i],
                              (int)(((i - first) * members + member % members) *
                                    PUSH_STAGGER_RANGE / ((end - first) * members)));
    }
}

/* Disconnects each notified client whose send queue exceeds twice its limit. The client is notified
 * again when it resumes.
 *
 * A queue can grow past its limit because we add a notification even to a full queue. We must,
 * because a skipped notification could not be replayed from history later. */
static void disconnect_slow_clients(struct secret_rotation *r)
{
    struct map ended;
    map_open(&ended, &r->node->alloc);
    for (size_t i = 0; i < r->notifications.n; i++) {
        struct call *call = r->notifications.items[i].call;
        if (map_get(&ended, (uintptr_t)call) ||
            call_queued_bytes(call) / 2 <= admit_get_stream_queue_limit_bytes(r->node))
            continue;
        map_set(&ended, (uintptr_t)call, r);
        call_end(call, ERR_OVERLOADED);
    }
    map_close(&ended);
}

/* ---- events ---- */

static void visit_subscriptions(struct secret_rotation *r)
{
    for (struct push_stream *s = r->node->state.streams->subscriptions->streams; s; s = s->next)
        for (struct subscription *u = s->first; u; u = u->sibling) {
            if (!may_use_secrets(u))
                continue;
            const struct secret_changes *c = search_subscription(r, u, r->since);
            if (c->revision && u->known)
                delivery_secret_due(u->known, c->revision);
            if (c->revision && u->resolved)
                subscription_force_message(u);
            if (c->revision && u->wants_secrets)
                queue_for_subscription(r, u, c);
        }
}

void secret_rotation_notify_subscribers(struct node *n, const struct kv_change *changes,
                                        size_t count)
{
    struct subscriptions *p = n->state.streams->subscriptions;
    struct secret_rotation r;
    size_t i = 0;
    while (i < count && !store_key_has_secret_prefix(kv_key(changes[i].now)))
        i++;
    if ((changes && i == count) || !p->secrets_revision)
        return;
    rotation_open(&r, n);
    r.since = changes ? changes[i].now->mod_revision - 1 : p->secrets_revision;
    r.referenced = r.referenced || !changes;
    for (; i < count && !r.referenced; i++)
        r.referenced =
            store_key_has_secret_prefix(kv_key(changes[i].now)) &&
            secret_is_referenced_by_any_config(r.callbacks.links, kv_key(changes[i].now), &r.arena);
    p->secrets_revision = kv_revision(n->machine.kv);
    visit_subscriptions(&r);
    watch_stream_list_secret_watches(n, &r);
    send_staggered(&r);
    disconnect_slow_clients(&r);
    rotation_close(&r);
}

/* Starts a search for the secrets that changed after revision `since`, for a resuming client.
 * Returns false if none can have changed. */
static bool open_for_resume(struct secret_rotation *r, struct node *n, int64_t since)
{
    struct subscriptions *p = n->state.streams->subscriptions;
    if (!p->secrets_revision)
        p->secrets_revision = kv_revision(n->machine.kv);
    if (!since || since >= p->secrets_revision)
        return false;
    rotation_open(r, n);
    r->since = since;
    r->referenced = r->referenced || links_count(r->callbacks.links) > 0;
    return true;
}

/* Notifies a resuming client of any changed secrets, and frees `r`. The notification carries a
 * delay (stagger), so that clients do not all react at once. Delays are normally spaced evenly
 * among the notified clients. Here there is only one client, so its delay is random. */
static void close_after_resume(struct secret_rotation *r)
{
    if (r->notifications.n)
        send_notification(r->node, &r->notifications.items[0],
                          (int)prng_below(&r->node->state.streams->prng, PUSH_STAGGER_RANGE));
    rotation_close(r);
}

void secret_rotation_send_missed(struct subscription *subscription, int64_t read_revision,
                                 int64_t running_revision)
{
    struct secret_rotation r;
    if (!may_use_secrets(subscription) ||
        !open_for_resume(&r, subscription->stream->call->node,
                         running_revision && (running_revision < read_revision || !read_revision)
                             ? running_revision
                             : read_revision))
        return;
    const struct secret_changes *unseen =
        read_revision ? search_subscription(&r, subscription, read_revision) : NULL;
    int64_t due = running_revision && subscription->known
                      ? search_subscription(&r, subscription, running_revision)->revision
                      : 0;
    /* `due` is the revision that the client must acknowledge. The client is not notified when only
     * a secret's metadata changes, so it need not acknowledge such a change. If there were no other
     * changes after `read_revision` (unseen->revision is 0), limit `due` to `read_revision`. */
    if (unseen && !unseen->revision && due > read_revision)
        due = read_revision;
    if (due)
        delivery_secret_due(subscription->known, due);
    if (unseen && unseen->revision && subscription->wants_secrets)
        queue_for_subscription(&r, subscription, unseen);
    close_after_resume(&r);
}

void secret_rotation_notify_resumed_watch(const struct secret_watch *w)
{
    struct secret_rotation r;
    if (!open_for_resume(&r, w->call->node, w->revision))
        return;
    secret_rotation_queue_event(&r, w);
    close_after_resume(&r);
}

/* ---- listing the subscribers of one secret ---- */

struct subscriber_search {
    struct secret_rotation r;
    const struct kv_version *secret;
    void (*visit)(void *context, const struct delivery_row *row);
    void *context;
};

static void visit_if_user_of_secret(void *context, const struct delivery_row *row)
{
    struct subscriber_search *x = context;
    const struct delivery_scope *scope = row->scope;
    struct subscriber_secret_usage u = { .levels = scope->levels,
                                         .n_levels = scope->n_levels,
                                         .text = row->reads ? row->reads->text : scope->text,
                                         .exact = scope->kind == DELIVERY_KEY,
                                         .named = row->named_secrets,
                                         .since = x->secret->mod_revision - 1,
                                         .only = kv_key(x->secret) };
    x->r.user = row->user;
    if (scope->kind != DELIVERY_FLAGS && search(&x->r, u, row->waves)->revision)
        x->visit(x->context, row);
}

void secret_visit_subscribers(struct node *n, const struct kv_version *secret,
                              void (*visit)(void *context, const struct delivery_row *row),
                              void *context)
{
    struct subscriber_search x = { .secret = secret, .visit = visit, .context = context };
    struct delivery_cursor cursor = { 0 };
    rotation_open(&x.r, n);
    x.r.referenced = x.r.referenced || secret_is_referenced_by_any_config(
                                           x.r.callbacks.links, kv_key(secret), &x.r.arena);
    delivery_rows(subscription_get_delivery_table(n), &cursor, SIZE_MAX, visit_if_user_of_secret,
                  &x);
    rotation_close(&x.r);
}
