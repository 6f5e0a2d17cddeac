/* The streams of /v1/subscribe and their subscriptions: their lifecycle and the messages that
 * clients send. */
#include "base/check.h"
#include "api/rest/push/push.h"
#include "core/region/state.h"
#include "node/call/call.h"
#include "node/call/rest/project_key.h"
#include "node/streams/flag_topic.h"
#include "node/streams/resolved.h"
#include "node/streams/secret_rotation.h"
#include "node/streams/subscription_large.h"
#include "wire/websocket/websocket.h"

void subscription_open(struct node *n)
{
    struct subscriptions *p = mem_zero(&n->alloc, sizeof(*p));
    n->state.streams->subscriptions = p;
    p->hub = watch_open(&n->alloc);
    subscriptions_init_catch_up_callbacks(p);
    resolved_views_open(n);
    flag_topic_open(n);
    p->table =
        delivery_open(&n->alloc, (size_t)n->params.deliveries_max, n->params.deliveries_keep_ms);
    p->pollers = delivery_open(&n->alloc, DELIVERY_POLLERS_MAX, n->params.deliveries_keep_ms);
    p->rest.route = ROUTE_SUBSCRIBE;
    map_open(&p->by_number, &n->alloc);
    map_open(&p->forwarded, &n->alloc);
    buf_open(&p->text, &n->alloc);
    buf_open(&p->tail, &n->alloc);
}

void subscription_on_settings_changed(struct node *n, const struct params *before)
{
    struct subscriptions *p = n->state.streams->subscriptions;
    (void)before;
    delivery_set_limits(p->table, (size_t)n->params.deliveries_max, n->params.deliveries_keep_ms);
    delivery_set_limits(p->pollers, DELIVERY_POLLERS_MAX, n->params.deliveries_keep_ms);
}

void subscription_close(struct node *n)
{
    struct subscriptions *p = n->state.streams->subscriptions;
    CHECK(!p->streams && !p->n_subscriptions && !p->summaries);
    resolved_views_close(n);
    flag_topic_close(n);
    map_close(&p->by_number);
    map_close(&p->forwarded);
    delivery_close(p->table);
    delivery_close(p->pollers);
    watch_close(p->hub);
    buf_close(&p->text);
    buf_close(&p->tail);
    mem_free(&n->alloc, p, sizeof(*p));
    n->state.streams->subscriptions = NULL;
}

struct delivery_table *subscription_get_delivery_table(const struct node *n)
{
    return n->state.streams->subscriptions->table;
}

struct delivery_table *subscription_get_poller_table(const struct node *n)
{
    return n->state.streams->subscriptions->pollers;
}

void subscription_collect_gauges(const struct node *n, struct gauges *g)
{
    const struct subscriptions *p = n->state.streams->subscriptions;
    struct delivery_stats delivered;
    struct watch_stats stats;
    delivery_stats(p->table, &delivered);
    watch_stats(p->hub, &stats);
    g->push_streams = (double)p->n_streams;
    g->push_subscriptions = (double)p->n_subscriptions;
    g->push_views = (double)p->n_views;
    g->push_summaries = (double)p->n_summaries;
    resolved_views_collect_gauges(n, g);
    flag_topic_collect_gauges(n, g);
    g->push_behind = (double)stats.behind;
    g->deliveries = (double)delivered.clients;
    g->deliveries_connected = (double)delivered.connected;
    g->deliveries_refused = (double)delivered.refused;
    delivery_stats(p->pollers, &delivered);
    g->rollout_pollers = (double)delivered.clients;
    g->deliveries_old_secrets = 0;
    for (const struct push_stream *s = p->streams; s; s = s->next)
        for (const struct subscription *u = s->first; u; u = u->sibling)
            g->deliveries_old_secrets += u->known && delivery_runs_old_secret(u->known);
}

void subscription_tick(struct node *n)
{
    subscriptions_resync_ahead(n);
    subscriptions_note_uncounted(n);
    delivery_sweep(n->state.streams->subscriptions->table, loop_wall_ms(n->loop));
    delivery_sweep(n->state.streams->subscriptions->pollers, loop_wall_ms(n->loop));
    push_refresh_delivery_stats(n);
    resolved_views_tick(n);
    flag_topic_tick(n);
    sse_ping_streams(n);
}

/* ---- pacing ---- */

/* Allows a burst of one second's worth of streams, then a steady rate. Each refused client gets a
 * later retry time, so the clients form a queue without any state here. */
enum err subscription_check_stream_rate(struct call *call)
{
    struct node *n = call->node;
    struct subscriptions *p = n->state.streams->subscriptions;
    int64_t now = loop_now_ms(n->loop) * 1000, each = 1000000 / n->params.subscribe_rate;
    if (p->next_us < now)
        p->next_us = now;
    if (p->next_us - now <= PUSH_BURST_MS * 1000) {
        p->next_us += each;
        return ERR_OK;
    }
    p->queue_us = (p->queue_us < now ? now : p->queue_us) + each;
    if (p->queue_us - now > PUSH_RETRY_MAX_MS * 1000)
        p->queue_us = now;
    call->retry_ms =
        (p->queue_us - now) / 1000 + (int64_t)prng_below(&n->state.streams->prng, 1000) + 1;
    n->metrics.push_refused++;
    return ERR_SUBSCRIBE_RATE;
}

/* Lists the other reachable members, starting at a random one, and picks a random reconnect delay
 * so that clients do not all return at once. */
static struct push_reconnect reconnect_hint(struct node *n, struct arena *arena)
{
    struct span *urls = ARENA_ARRAY(arena, struct span, PUSH_ENDPOINTS_MAX);
    struct push_reconnect place = { .endpoints = urls };
    size_t from = replica_members(n)->n
                      ? (size_t)prng_below(&n->state.streams->prng, replica_members(n)->n)
                      : 0;
    int64_t others = 0;
    for (size_t i = 0; i < replica_members(n)->n; i++) {
        const struct member *m = &replica_members(n)->members[(from + i) % replica_members(n)->n];
        struct span rest = m->info.client_url;
        if (m->id == n->header.member_id || !peers_connected(n, m->id))
            continue;
        others += rest.len > 0;
        while (rest.len && place.n < PUSH_ENDPOINTS_MAX) {
            const uint8_t *comma = memchr(rest.data, ',', rest.len);
            size_t len = comma ? (size_t)(comma - rest.data) : rest.len;
            urls[place.n++] = span_of(rest.data, len);
            rest = span_from(rest, comma ? len + 1 : len);
        }
    }
    /* The other members share this one's clients, and each admits them at the full rate. */
    int64_t rate = n->params.subscribe_rate * (others ? others : 1);
    int64_t spread = n->state.streams->subscriptions->n_streams * 1000 / rate;
    spread = spread < PUSH_RECONNECT_MIN_MS ? PUSH_RECONNECT_MIN_MS : spread;
    place.reconnect_ms = 1 + (int64_t)prng_below(&n->state.streams->prng, (uint64_t)spread);
    return place;
}

/* ---- sending ---- */

/* A stream that has lost its credential has no space, so it gets no updates before it is ended. */
bool push_has_queue_space(const struct push_stream *s)
{
    return admit_stream_has_space(s->call) && !login_stream_credential_ended(s->call, s->user);
}

void push_send_message(struct push_stream *s, enum push_server_type what, int64_t moves_on,
                       struct span head, struct span tail)
{
    if (call_is_websocket(s->call)) {
        call_send_websocket_text(s->call, head, tail);
        return;
    }
    struct buf b;
    buf_open(&b, &s->call->node->alloc);
    if (moves_on)
        buf_format(&b, "id: %lld\n", (long long)moves_on);
    buf_format(&b, "event: %s\ndata: ", push_message_type_name(what));
    buf_span(&b, head);
    buf_span(&b, tail);
    buf_text(&b, "\n\n");
    call_send_text(s->call, buf_all(&b));
    buf_close(&b);
}

struct buf *push_get_message_buffer(struct push_stream *s)
{
    struct buf *b = &s->call->node->state.streams->subscriptions->text;
    buf_shrink(b, KEEP_BYTES);
    return b;
}

/* Returns the revision to use as the SSE event ID. A reconnecting SSE client resumes only the
 * subscription from its query string, which has ID 0. */
static int64_t resume_revision(const int64_t *id, int64_t revision)
{
    return id && *id ? 0 : revision;
}

void push_send_notice(struct push_stream *s, enum push_server_type what, const int64_t *id,
                      int64_t revision)
{
    struct buf *b = push_get_message_buffer(s);
    push_encode_message(what, id, revision ? &revision : NULL, b);
    push_send_message(s, what, resume_revision(id, revision), buf_all(b), SPAN_NONE);
}

void push_send_error(struct push_stream *s, enum push_server_type what, const int64_t *id,
                     enum err e, const char *detail)
{
    struct said *said = s->call->node->state.streams->subscriptions->said;
    struct buf *b = push_get_message_buffer(s);
    s->call->node->metrics.push_errors++;
    if (e == ERR_USER_EMPTY && s->user.len) /* The stream's credential is no longer valid. */
        e = login_get_error_for_invalid_credential(s->call);
    if (e == ERR_UNHEALTHY && what == PUSH_DENIED) /* Clients treat a denial as final. */
        what = PUSH_ERROR;
    if (said && said->stream == s) {
        *said = (struct said){ .stream = s, .err = e, .detail = detail };
        return;
    }
    push_encode_error(what, id, e, detail, b);
    push_send_message(s, what, 0, buf_all(b), SPAN_NONE);
}

/* ---- views ---- */

static void add_view_watcher(struct node *n, struct view *v, struct push_range r)
{
    struct watch_spec spec = { .key = r.key, .range_end = r.end, .id = OF_VIEW, .owner = v };
    v->watchers[v->n_watchers++] =
        watch_add(n->state.streams->subscriptions->hub, &spec, kv_revision(n->machine.kv));
}

/* Adds the view's watchers consecutively, so that their batches for one revision are adjacent. */
void subscription_add_view_watchers(struct node *n, struct view *v)
{
    struct push_range ranges[PUSH_RANGES_MAX];
    struct arena scratch;
    arena_open(&scratch, &n->alloc);
    size_t count = push_list_key_ranges(v->scope, &scratch, ranges);
    for (size_t i = 0; i < count; i++)
        add_view_watcher(n, v, ranges[i]);
    if (!v->scope->own)
        add_view_watcher(n, v, push_get_environments_range());
    struct push_range record = push_own_environment_range(v->scope, &scratch);
    if (!v->scope->own && record.key.len)
        add_view_watcher(n, v, record);
    arena_close(&scratch);
    subscription_note_uncounted_view(n, v);
}

void subscription_remove_view_watchers(struct node *n, struct view *v)
{
    large_messages_cancel(n, v);
    while (v->n_watchers)
        watch_remove(n->state.streams->subscriptions->hub, v->watchers[--v->n_watchers]);
}

static void resolve_inheritance(struct node *n, struct delivery_scope *s)
{
    struct span levels[DELIVERY_LEVELS_MAX];
    struct arena scratch;
    arena_open(&scratch, &n->alloc);
    size_t count = push_list_environments(n->machine.kv, s, 0, &scratch, levels);
    delivery_scope_levels(n->state.streams->subscriptions->table, s, levels, count);
    arena_close(&scratch);
}

/* Returns the scope's view, creating it if needed. Takes over the caller's reference to the
 * scope. */
static struct view *view_of(struct node *n, struct delivery_scope *scope)
{
    if (scope->owner) {
        /* The view already holds a reference. */
        delivery_scope_drop(n->state.streams->subscriptions->table, scope);
        return scope->owner;
    }
    struct view *v = mem_zero(&n->alloc, sizeof(*v));
    v->scope = scope;
    scope->owner = v;
    n->state.streams->subscriptions->n_views++;
    subscription_add_view_watchers(n, v);
    return v;
}

static void view_close(struct node *n, struct view *v)
{
    CHECK(!v->first);
    subscription_remove_view_watchers(n, v);
    v->scope->owner = NULL;
    delivery_scope_drop(n->state.streams->subscriptions->table, v->scope);
    n->state.streams->subscriptions->n_views--;
    mem_free(&n->alloc, v, sizeof(*v));
}

/* ---- subscriptions ---- */

void subscription_stop_history_replay(struct subscription *u)
{
    large_message_leave(u);
    if (u->behind)
        watch_remove(u->stream->call->node->state.streams->subscriptions->hub, u->behind);
    u->behind = NULL;
}

void subscription_drop(struct subscription *u)
{
    struct push_stream *s = u->stream;
    struct node *n = s->call->node;
    struct subscription **at = &s->first;
    while (*at != u)
        at = &(*at)->sibling;
    *at = u->sibling;
    s->n--;
    if (u->prev)
        u->prev->next = u->next;
    else
        u->view->first = u->next;
    if (u->next)
        u->next->prev = u->prev;
    subscription_stop_history_replay(u);
    if (u->resolved)
        resolved_views_unsubscribe(u);
    if (u->known)
        delivery_unsubscribe(n->state.streams->subscriptions->table, s->client, u->known);
    if (!u->view->first)
        view_close(n, u->view);
    n->state.streams->subscriptions->n_subscriptions--;
    mem_free(&n->alloc, u, sizeof(*u) + u->reads.len + u->named_secrets.len);
}

static struct subscription *find(struct push_stream *s, int64_t id)
{
    struct subscription *u = s->first;
    while (u && u->id != id)
        u = u->sibling;
    return u;
}

enum err push_check_read_permission(struct push_stream *s, const struct push_range *ranges,
                                    size_t count)
{
    struct span user = stream_get_user(s->call, &s->user);
    enum err e = ERR_OK;
    for (size_t i = 0; i < count && e == ERR_OK; i++)
        e = authorize_user_for_resource(
            s->call->node, user, (struct call_resource){ CALL_READ, ranges[i].key, ranges[i].end });
    return e;
}

enum err subscription_check_permission(struct push_stream *s, const struct delivery_scope *scope)
{
    struct push_range ranges[PUSH_RANGES_MAX];
    struct arena scratch;
    arena_open(&scratch, &s->call->node->alloc);
    enum err e =
        push_check_read_permission(s, ranges, push_list_key_ranges(scope, &scratch, ranges));
    arena_close(&scratch);
    return e;
}

const char *push_explain_denial(struct push_stream *s, const struct push_range *ranges,
                                size_t count)
{
    struct node *n = s->call->node;
    struct call_resource *needs = ARENA_ARRAY(&n->turn, struct call_resource, count);
    for (size_t i = 0; i < count; i++)
        needs[i] = (struct call_resource){ CALL_READ, ranges[i].key, ranges[i].end };
    return n->subsystems.hooks->explain_denial(n, stream_get_user(s->call, &s->user), needs, count);
}

void subscription_send_denial(struct push_stream *s, int64_t id, enum err e,
                              const struct delivery_scope *scope)
{
    struct push_range ranges[PUSH_RANGES_MAX];
    size_t count = push_list_key_ranges(scope, &s->call->node->turn, ranges);
    push_send_error(s, PUSH_DENIED, &id, e,
                    e == ERR_PERMISSION_DENIED ? push_explain_denial(s, ranges, count) : NULL);
}

/* True if a subscription with this ID may start. Sends an error otherwise. */
static bool admit_subscription(struct push_stream *s, int64_t id)
{
    bool full = s->n == PUSH_SUBSCRIPTIONS_MAX;
    const struct push_topic_ops *services = s->call->node->state.streams->subscriptions->services;
    if (!full && !find(s, id) && !push_has_delivery_stats_subscription(s, id) &&
        !services->has(s, id) && !flag_topic_has(s, id))
        return true;
    push_send_error(s, PUSH_ERROR, &id, full ? ERR_OVERLOADED : ERR_CONFLICT,
                    full ? "a connection has at most 256 subscriptions" : "/id: is in use");
    return false;
}

static void hello(struct push_stream *s, const struct push_message *m);

/* A client that sent X-Confman-Client does not need to send a hello message. */
static void hello_by_labels(struct push_stream *s)
{
    struct push_message m = { .client = rollout_get_label(s->labels, SPAN("client")),
                              .instance = rollout_get_label(s->labels, SPAN("instance")) };
    if (!m.instance.len)
        m.instance = rollout_get_label(s->labels, SPAN("host"));
    if (s->labels.len && !s->named)
        hello(s, &m);
}

static struct subscription *allocate_subscription(struct node *n, const struct push_message *m)
{
    struct subscription *u = mem_zero(&n->alloc, sizeof(*u) + m->reads.len + m->named_secrets.len);
    uint8_t *texts = (uint8_t *)(u + 1);
    u->wants_secrets = m->secrets;
    u->reads = span_of(texts, m->reads.len);
    u->named_secrets = span_of(texts + m->reads.len, m->named_secrets.len);
    if (m->reads.len)
        memcpy(texts, m->reads.data, m->reads.len);
    if (m->named_secrets.len)
        memcpy(texts + m->reads.len, m->named_secrets.data, m->named_secrets.len);
    return u;
}

/* Starts a subscription that gets the changes after the client's revision, as they were written. */
static void start_changes(struct subscription *u, const struct push_message *m)
{
    struct push_stream *s = u->stream;
    struct node *n = s->call->node;
    struct subscriptions *p = n->state.streams->subscriptions;
    if (u->known && m->has_reads)
        delivery_reads(p->table, u->known, m->reads);
    if (call_resume_token_is_foreign(
            s->call, m->region)) { /* another region's revisions are meaningless here */
        int64_t now = kv_revision(n->machine.kv);
        struct buf *b = push_get_message_buffer(s);
        /* Send no event ID yet: a client that resumed from it would miss `compacted`. */
        push_encode_message(PUSH_SUBSCRIBED, &u->id, &now, b);
        push_send_message(s, PUSH_SUBSCRIBED, 0, buf_all(b), SPAN_NONE);
        push_send_notice(s, PUSH_COMPACTED, &u->id, now);
        secret_rotation_send_missed(u, 0, 0);
        return;
    }
    int64_t runs = m->has_runs ? m->runs : m->has_revision ? m->revision : 0;
    if (u->known && m->has_runs)
        delivery_expect_acks(u->known);
    if (u->known && runs)
        delivery_acknowledge(p->table, u->known, runs, SPAN_NONE, loop_wall_ms(n->loop));
    push_send_notice(s, PUSH_SUBSCRIBED, &u->id,
                     m->has_revision ? m->revision : kv_revision(n->machine.kv));
    secret_rotation_send_missed(u, m->revision, runs);
    if (m->has_revision)
        subscription_resume_at(u, m);
}

static void subscribe_to_keys(struct push_stream *s, const struct push_message *m)
{
    struct node *n = s->call->node;
    struct subscriptions *p = n->state.streams->subscriptions;
    hello_by_labels(s);
    struct delivery_scope *scope =
        delivery_scope(p->table, (enum delivery_kind)m->kind, m->own, m->environment, m->text);
    if (!scope->owner)
        resolve_inheritance(n, scope);
    enum err e = subscription_check_permission(s, scope);
    if (e != ERR_OK) {
        n->metrics.watch_denied++;
        subscription_send_denial(s, m->id, e, scope);
        delivery_scope_drop(p->table, scope);
        return;
    }
    struct subscription *u = allocate_subscription(n, m);
    u->stream = s;
    u->id = m->id;
    u->view = view_of(n, scope);
    u->next = u->view->first;
    if (u->next)
        u->next->prev = u;
    u->view->first = u;
    u->sibling = s->first;
    s->first = u;
    s->n++;
    p->n_subscriptions++;
    if (s->client && m->topic == PUSH_OF_CONFIGS)
        u->known = delivery_subscribe(p->table, s->client, u->view->scope);
    if (u->known)
        delivery_uses_secrets(p->table, u->known, u->named_secrets, s->acks_applied);
    if (m->resolve)
        resolved_views_subscribe(u, m);
    else
        start_changes(u, m);
}

/* Returns the key whose prefix limits a subscription counts against: the start of its range in its
 * own environment, as for a watch. Returns an empty span if no such limit applies. The user must be
 * allowed to read the range, or anyone could use up another team's rate. */
static struct span rate_limit_key(struct node *n, struct span user, const struct push_message *m)
{
    struct push_range ranges[PUSH_RANGES_MAX];
    if (!n->params.rate_limit_streams || m->ask != PUSH_SUBSCRIBE || m->topic == PUSH_OF_SERVICES)
        return SPAN_NONE;
    if (m->topic == PUSH_OF_DELIVERIES) {
        struct delivery_query query;
        push_build_deliveries_query(m, &query);
        ranges[0] = deliveries_get_key_range(&query, &n->turn);
    } else {
        const struct delivery_scope scope = {
            .kind = m->kind, .text = m->text, .levels = { m->environment }, .n_levels = 1
        };
        push_list_key_ranges(&scope, &n->turn, ranges);
    }
    struct call_resource read = { CALL_READ, ranges[0].key, ranges[0].end };
    return authorize_user_for_resource(n, user, read) == ERR_OK ? read.key : SPAN_NONE;
}

/* Applies only the prefix limits, because opening the stream has counted against the user's. */
static enum err rate_limit_first_subscription(struct call *call, struct span user,
                                              const struct push_message *m)
{
    struct span key = rate_limit_key(call->node, user, m);
    return key.len ? call_rate_limit_keys(call, NULL, &key, 1) : ERR_OK;
}

/* With --rate-limit-streams, counts a subscribe message against the limits of its user and its
 * prefix. Sends an error if it exceeds one. */
static bool is_within_rate_limit(struct push_stream *s, const struct push_message *m)
{
    struct request r = { .author = stream_get_user(s->call, &s->user) };
    enum err e;
    if (s->subscribed) {
        r.watch.key = rate_limit_key(s->call->node, r.author, m);
        r.type = r.watch.key.len ? REQUEST_WATCH_ADD : REQUEST_STATUS;
        e = call_admit_stream(s->call, &r);
    } else {
        e = rate_limit_first_subscription(s->call, r.author, m);
    }
    if (e != ERR_OK)
        push_send_error(s, PUSH_ERROR, &m->id, e, NULL);
    return e == ERR_OK;
}

static void subscribe(struct push_stream *s, const struct push_message *m)
{
    struct node *n = s->call->node;
    s->subscribed = true;
    enum err unavailable = region_check_configs_complete(n->machine.region);
    if (unavailable == ERR_OK && (m->resolve || m->topic == PUSH_OF_FLAGS))
        unavailable = call_check_corrupt_alarm(s->call);
    if (m->topic == PUSH_OF_DELIVERIES)
        push_subscribe_to_delivery_stats(s, m);
    else if (m->topic == PUSH_OF_SERVICES)
        n->state.streams->subscriptions->services->subscribe(s, m);
    else if (unavailable != ERR_OK)
        push_send_error(s, PUSH_ERROR, &m->id, unavailable, NULL);
    else if (m->topic == PUSH_OF_FLAGS)
        flag_topic_subscribe(s, m);
    else
        subscribe_to_keys(s, m);
}

/* ---- client messages ---- */

static void subscribe_by_message(struct push_stream *s, struct push_message m)
{
    struct project_role key;
    m.environment = call_expand_environment(s->call, m.environment, &s->call->node->turn);
    if (call_selected_project(s->call, &key))
        rest_key_complete_subscription(&key, &m, &s->call->node->turn);
    if (admit_subscription(s, m.id) && is_within_rate_limit(s, &m))
        subscribe(s, &m);
}

/* Another connection of the same user has claimed this client's identity, and the newer connection
 * wins. */
static void revoke_identity(struct push_stream *s)
{
    s->client = NULL;
    for (struct subscription *u = s->first; u; u = u->sibling)
        u->known = NULL;
    push_send_error(
        s, PUSH_ERROR, NULL, ERR_CONFLICT,
        "another connection has this client and instance now: its acknowledgements count");
}

static void hello(struct push_stream *s, const struct push_message *m)
{
    struct node *n = s->call->node;
    void *before;
    if (s->client || s->first || s->left) {
        push_send_error(s, PUSH_ERROR, NULL, ERR_CONFLICT,
                        "hello is said once, before the first subscription");
        return;
    }
    struct delivery_table *table = n->state.streams->subscriptions->table;
    if (m->waves && !s->labels.len)
        s->labels = arena_copy(&s->call->arena, rollout_build_client_labels(m->client, m->instance,
                                                                            m->labels, &n->turn));
    struct span shown =
        m->labels.len || !s->labels.len ? m->labels : rollout_labels_to_json(s->labels, &n->turn);
    s->named = true;
    stream_get_user(s->call, &s->user);
    s->process = rollout_compute_client_process_id(s->user, m->client, m->instance, s->labels);
    delivery_forget(subscription_get_poller_table(n), m->client, m->instance, s->user);
    s->client = delivery_hello(table, m->client, m->instance, s->user,
                               shown.len <= DELIVERY_LABELS_MAX ? shown : SPAN_NONE, s,
                               loop_wall_ms(n->loop), &before);
    if (s->client && s->labels.len)
        delivery_waves(table, s->client, s->labels);
    if (before)
        revoke_identity(before);
    if (!s->client)
        push_send_error(
            s, PUSH_ERROR, NULL, ERR_OVERLOADED,
            "this node keeps no more clients (deliveries-max): changes are told all the "
            "same, acknowledgements do not count");
}

static void acknowledge(struct push_stream *s, const struct push_message *m)
{
    struct node *n = s->call->node;
    struct subscription *u = m->has_id ? find(s, m->id) : s->first;
    if (s->left)
        return;
    if (!s->client || !u || (m->has_id && !u->known)) {
        push_send_error(s, PUSH_ERROR, m->has_id ? &m->id : NULL, ERR_NOT_FOUND,
                        s->client ? "there is no such subscription to acknowledge"
                                  : "say who you are before you acknowledge: hello, or client=");
        return;
    }
    n->metrics.push_acks++;
    struct delivery_table *table = n->state.streams->subscriptions->table;
    for (; u; u = m->has_id ? NULL : u->sibling) {
        if (u->known && m->restart.len)
            delivery_needs_restart(table, u->known, m->revision, m->restart);
        else if (u->known)
            delivery_acknowledge(table, u->known, m->revision, m->error, loop_wall_ms(n->loop));
    }
}

/* The record is closed at once, so that it keeps its subscriptions while the client ends them. */
static void leave(struct push_stream *s, bool done)
{
    struct node *n = s->call->node;
    if (s->client)
        delivery_leave(n->state.streams->subscriptions->table, s->client, done,
                       loop_wall_ms(n->loop));
    s->client = NULL;
    s->left = true;
    for (struct subscription *u = s->first; u; u = u->sibling)
        u->known = NULL;
}

static void unsubscribe(struct push_stream *s, const struct push_message *m)
{
    struct subscription *u = find(s, m->id);
    bool ended = push_unsubscribe_delivery_stats(s, m->id) || flag_topic_unsubscribe(s, m->id) ||
                 s->call->node->state.streams->subscriptions->services->unsubscribe(s, m->id);
    if (!u && !ended) {
        push_send_error(s, PUSH_ERROR, &m->id, ERR_NOT_FOUND, "there is no such subscription");
        return;
    }
    if (u)
        subscription_drop(u);
    push_send_notice(s, PUSH_UNSUBSCRIBED, &m->id, 0);
}

void push_handle_message(struct push_stream *s, const struct push_message *m)
{
    struct node *n = s->call->node;
    switch (m->ask) {
    case PUSH_HELLO:
        hello(s, m);
        return;
    case PUSH_SUBSCRIBE:
        subscribe_by_message(s, *m);
        return;
    case PUSH_UNSUBSCRIBE:
        unsubscribe(s, m);
        return;
    case PUSH_ACK:
        acknowledge(s, m);
        return;
    case PUSH_LEAVE:
        leave(s, m->done);
        return;
    case PUSH_PING:
        push_send_notice(s, PUSH_PONG, m->has_id ? &m->id : NULL, kv_revision(n->machine.kv));
        return;
    case PUSH_ASKS:
        break;
    }
    UNREACHABLE("an ask");
}

/* The notification stays due while a subscription of the stream reads history. */
static void send_due_progress(void *context)
{
    struct push_stream *s = context;
    int64_t revision = kv_revision(s->call->node->machine.kv);
    for (const struct subscription *u = s->first; u; u = u->sibling)
        if (u->behind || u->seen > revision || subscription_awaits_resolved(u))
            return;
    if (flag_topic_is_pending(s))
        return;
    s->progress_due = false;
    push_send_notice(s, PUSH_PROGRESS, NULL, revision);
}

static void on_call_ended(struct call *call);
static const struct work_ops subscription_work = { .gone = on_call_ended, .endless = true };

/* Returns NULL if the stream has not started or has ended. */
static struct push_stream *stream_of(struct call *call)
{
    bool is = call->work->ops == &subscription_work;
    return is ? (struct push_stream *)call->work : NULL;
}

static void on_websocket_message(struct call *call, struct span text)
{
    struct push_message m;
    const char *detail;
    struct push_stream *s = stream_of(call);
    struct arena scratch;
    if (!s)
        return; /* the stream has ended */
    arena_open(&scratch, &call->node->mem.pool.alloc);
    enum err e = cluster_can_serve_reads(call->node)
                     ? push_parse_message(text, &scratch, &m, &detail)
                     : ERR_UNHEALTHY;
    if (e == ERR_OK)
        push_handle_message(s, &m);
    else
        push_send_error(s, PUSH_ERROR, e == ERR_BAD_REQUEST && m.has_id ? &m.id : NULL, e,
                        e == ERR_UNHEALTHY ? NULL : detail);
    arena_close(&scratch);
}

/* ---- streams ---- */

static bool is_administrator(void *context, struct span user)
{
    return authorize_user_for_resource(context, user,
                                       (struct call_resource){ .verb = CALL_ADMIN }) == ERR_OK;
}

/* Returns the labels that the client's registration offers. Labels decide on its wave, so only its
 * own user or an administrator can supply them. */
static struct span labels_from_registry(struct push_stream *s)
{
    struct node *n = s->call->node;
    struct rollout_registrants trusted = { stream_get_user(s->call, &s->user), is_administrator,
                                           n };
    return rollout_registry_labels(config_get_rollout_index(n), n->machine.kv, s->labels, &trusted,
                                   &n->turn);
}

/* Sends the welcome message, and starts the subscription that the query string requests. */
static void start_stream(struct call *call)
{
    struct node *n = call->node;
    struct subscriptions *p = n->state.streams->subscriptions;
    struct push_stream *s = mem_zero(&n->alloc, sizeof(*s));
    const struct push_message *asked = call->rest->push;
    s->call = call;
    s->labels = call->rest->labels;
    s->acks_applied = asked->acks_applied;
    s->progress =
        (struct delayed_progress){ .call = call, .send = send_due_progress, .context = s };
    call_push_work_item(call, &s->work, &subscription_work);
    s->next = p->streams;
    if (s->next)
        s->next->prev = s;
    p->streams = s;
    p->n_streams++;
    struct push_reconnect place = reconnect_hint(n, &n->turn);
    struct buf *b = push_get_message_buffer(s);
    char name[PUSH_STREAM_NAME];
    if (!call_is_websocket(call)) { /* SSE: also sends EventSource's reconnect delay */
        sse_stream_register(s, name, sizeof(name));
        buf_format(b, "retry: %lld\n", (long long)place.reconnect_ms);
        call_send_text(call, buf_all(b));
        b = push_get_message_buffer(s);
    }
    struct span missing = s->labels.len ? labels_from_registry(s) : SPAN_NONE;
    struct project_role key;
    struct span project = call_selected_project(call, &key) ? key.project : SPAN_NONE;
    push_encode_welcome(kv_revision(n->machine.kv), n->header.member_id, s->number ? name : NULL,
                        n->params.websocket_ping_interval_ms, missing, project, &place, b);
    push_send_message(s, PUSH_WELCOME, 0, buf_all(b), SPAN_NONE);
    /* In a subscription to the deliveries topic, `client` is a filter and not the caller's name. */
    if (asked->client.len && asked->topic != PUSH_OF_DELIVERIES)
        hello(s, asked);
    if (asked->ask == PUSH_SUBSCRIBE)
        subscribe(s, asked);
}

/* Subscriptions are mostly idle, so a WebSocket keeps little more than the caller's credentials. */
static void free_request_memory(struct call *call)
{
    struct arena small;
    call_free_upgrade_request(call);
    arena_open_small(&small, call->arena.alloc);
    if (call->caller.said.len)
        call->caller.said = arena_copy(&small, call->caller.said);
    struct push_stream *s = (struct push_stream *)call->work;
    if (s->user.len)
        s->user = arena_copy(&small, s->user);
    if (s->labels.len)
        s->labels = arena_copy(&small, s->labels);
    call->request_id = arena_copy(&small, call_request_id(call));
    arena_close(&call->arena);
    call->arena = small;
    call->regional = NULL;
    call->audit = NULL;
    call->cors = NULL; /* the response headers are already sent */
    call->rest = &call->node->state.streams->subscriptions->rest;
}

void subscription_handle_rest(struct call *call)
{
    const struct rest_call *rest = call->rest;
    if (!call_authorize_rest(call))
        return;
    bool empty = rest->push->ask != PUSH_SUBSCRIBE && !rest->push->client.len && !rest->labels.len;
    enum err e = rate_limit_first_subscription(call, rest->request.author, rest->push);
    if (e == ERR_OK && rest->push->resolve)
        e = call_check_corrupt_alarm(call);
    if (e != ERR_OK) {
        call_refuse_http(call, e, NULL);
    } else if (empty && !call->method && !ws_wanted(&call->http)) {
        call_refuse_http(call, ERR_BAD_REQUEST,
                         "give key, prefix, flags or topic, or client, or come as a WebSocket");
    } else if (call_begin_events(call, on_websocket_message)) {
        start_stream(call);
        if (call_is_websocket(call))
            free_request_memory(call);
    }
}

static void on_call_ended(struct call *call)
{
    struct push_stream *s = (struct push_stream *)call->work;
    struct node *n = call->node;
    struct subscriptions *p = n->state.streams->subscriptions;
    if (s->client) /* The record of the disconnected client keeps listing its subscriptions. */
        delivery_gone(p->table, s->client, loop_wall_ms(n->loop));
    for (struct subscription *u = s->first; u; u = u->sibling)
        u->known = NULL;
    while (s->first)
        subscription_drop(s->first);
    push_unsubscribe_all_delivery_stats(s);
    p->services->drop_all(s);
    flag_topic_unsubscribe_all(s);
    sse_stream_unregister(s);
    stream_cancel_progress_notification(&s->progress);
    if (s->prev)
        s->prev->next = s->next;
    else
        p->streams = s->next;
    if (s->next)
        s->next->prev = s->prev;
    p->n_streams--;
    mem_free(&n->alloc, s, sizeof(*s));
}

void subscription_end_absent(struct node *n)
{
    if (region_check_configs_complete(n->machine.region) != ERR_REGION_ABSENT)
        return;
    for (struct push_stream *s = n->state.streams->subscriptions->streams, *next; s; s = next) {
        next = s->next;
        if (!s->first && !s->flags)
            continue;
        push_send_error(s, PUSH_ERROR, NULL, ERR_REGION_ABSENT, NULL);
        call_end(s->call, ERR_REGION_ABSENT);
    }
}

void subscription_stop_all(struct node *n, enum err e)
{
    for (struct push_stream *s = n->state.streams->subscriptions->streams, *next; s; s = next) {
        next = s->next;
        struct push_reconnect place = reconnect_hint(n, &n->turn);
        struct buf *b = push_get_message_buffer(s);
        push_encode_goodbye(&place, b);
        push_send_message(s, PUSH_GOODBYE, 0, buf_all(b), SPAN_NONE);
        call_end(s->call, e);
    }
}

/* Sends a progress message to each stream with a subscription that was idle for the last interval.
 * Otherwise the client's resume revision would eventually be compacted. */
void subscription_notify_progress(struct node *n)
{
    struct subscriptions *p = n->state.streams->subscriptions;
    int64_t revision = kv_revision(n->machine.kv);
    for (struct push_stream *s = p->streams; s; s = s->next) {
        bool quiet = s->n > 0 && !s->first && !s->spoke;
        for (const struct subscription *u = s->first; u; u = u->sibling)
            quiet = quiet || u->seen <= p->progress;
        s->spoke = false;
        s->progress_due |= quiet;
        if (s->progress_due)
            stream_send_progress(&s->progress);
    }
    p->progress = revision;
}

void subscription_on_state_replaced(struct node *n)
{
    watch_on_store_replaced(n->state.streams->subscriptions->hub);
    resolved_views_on_state_replaced(n);
}

void subscription_reauthorize(struct node *n)
{
    resolved_views_on_permissions_changed(n);
    for (struct push_stream *s = n->state.streams->subscriptions->streams, *after; s; s = after) {
        after = s->next;
        if (!auth_enabled(n->machine.auth)) {
            stream_end_if_auth_is_required(s->call);
            continue;
        }
        bool has_user = stream_get_user(s->call, &s->user).len > 0;
        if (s->call->caller.maybe_renewed) { /* Clients treat a denial as final. */
            call_end(s->call, ERR_UNHEALTHY);
            continue;
        }
        push_reauthorize_delivery_stats(s);
        n->state.streams->subscriptions->services->reauthorize(s);
        for (struct subscription *u = s->first, *next; u; u = next) {
            next = u->sibling;
            enum err e = subscription_check_permission(s, u->view->scope);
            if (e == ERR_OK)
                continue;
            n->metrics.watch_denied++;
            subscription_send_denial(s, u->id, e, u->view->scope);
            /* A program with a revoked key runs on with its values, so it stays listed as gone. */
            u->known = has_user ? u->known : NULL;
            subscription_drop(u);
        }
        /* The credential was revoked, or the stream is older than authentication. */
        if (!has_user)
            call_end(s->call, ERR_AUTH_TOKEN);
    }
}
