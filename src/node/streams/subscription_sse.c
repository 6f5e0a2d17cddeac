/* Handles client messages for SSE streams. Each message arrives as a separate request that names
 * the stream. If another member serves that stream, the message is forwarded to it. */
#include <stdio.h>
#include "base/check.h"
#include "base/format.h"
#include "base/text.h"
#include "core/rollout/rollout.h"
#include "node/streams/subscription_int.h"

enum {
    FORWARD_WAIT_MS = 3000, /* shorter than the SDKs' default timeout */
    FORWARDS_MAX = 4096,    /* awaiting a result; that many frames fit into a member's send queue */
};
_Static_assert((int)AUTH_NAME_MAX <= (int)PEER_QUERY_MAX, "a user's name fits");

/* A message that awaits the result from its stream's member. Allocated in the call's arena. */
struct forwarded_post {
    struct work work;
    struct call *call;
    uint64_t id, member;
    struct loop_timer timer;
};

/* A stream's name is the ID of its member followed by its number on that member. */
void sse_stream_register(struct push_stream *s, char *name, size_t size)
{
    struct node *n = s->call->node;
    do
        s->number = loop_random();
    while (!s->number || map_get(&n->state.streams->subscriptions->by_number, s->number));
    s->pinged_ms = loop_now_ms(n->loop);
    map_set(&n->state.streams->subscriptions->by_number, s->number, s);
    snprintf(name, size, "%016llx%016llx", (unsigned long long)n->header.member_id,
             (unsigned long long)s->number);
}

void sse_stream_unregister(struct push_stream *s)
{
    if (s->number)
        map_remove(&s->call->node->state.streams->subscriptions->by_number, s->number);
}

/* A client takes silence for a broken connection, and so do proxies. */
void sse_ping_streams(struct node *n)
{
    int64_t now_ms = loop_now_ms(n->loop), interval_ms = n->params.websocket_ping_interval_ms;
    for (struct push_stream *s = n->state.streams->subscriptions->streams; s; s = s->next) {
        if (!s->number || s->call->method || now_ms + NODE_TICK_MS < s->pinged_ms + interval_ms)
            continue;
        s->pinged_ms = now_ms;
        /* A stream that waits for memory must not look broken. */
        if (push_has_queue_space(s) || !call_queued_bytes(s->call))
            call_send_text(s->call, SPAN(": ping\n\n"));
    }
}

/* ---- on the stream's member ---- */

/* Only the stream's own user may send messages to it. */
static enum err find_stream(struct node *n, uint64_t number, struct span user,
                            struct push_stream **out)
{
    *out = map_get(&n->state.streams->subscriptions->by_number, number);
    if (!*out)
        return ERR_STREAM_NOT_FOUND;
    if (!auth_enabled(n->machine.auth))
        return ERR_OK;
    struct span owner = stream_get_user((*out)->call, &(*out)->user);
    /* The stream's token has expired and its user has logged in again, so it must reconnect. */
    if (!owner.len && user.len && span_equal((*out)->user, user)) {
        call_end((*out)->call, login_get_error_for_invalid_credential((*out)->call));
        *out = NULL;
        return ERR_STREAM_NOT_FOUND;
    }
    return user.len && span_equal(owner, user) ? ERR_OK : ERR_PERMISSION_DENIED;
}

/* libconfman does not repeat a message that fails with a temporary error. This makes it read and
 * subscribe again. */
static void request_resubscription(struct push_stream *s, const struct push_message *m)
{
    push_send_notice(s, PUSH_COMPACTED, &m->id, kv_revision(s->call->node->machine.kv));
}

static struct said handle_message(struct push_stream *s, const struct push_message *m)
{
    struct node *n = s->call->node;
    struct said said = { .stream = s };
    n->state.streams->subscriptions->said = &said;
    push_handle_message(s, m);
    n->state.streams->subscriptions->said = NULL;
    if (said.err == ERR_REGION_ABSENT || said.err == ERR_REGION_JOINING ||
        said.err == ERR_RATE_LIMITED)
        request_resubscription(s, m);
    /* Until the leader has stored a shutdown, only this member knows of it. */
    said.pending = said.err == ERR_OK && m->ask == PUSH_LEAVE &&
                   rollout_tracks_client_process(
                       rollout_get_active_rollouts(config_get_rollout_index(n)), s->process);
    return said;
}

void sse_on_forwarded_post(struct node *n, uint64_t from, const struct peer_stream_post *post)
{
    struct push_stream *s = NULL;
    struct push_message m;
    struct said said = { .err = ERR_UNHEALTHY };
    struct arena scratch;
    arena_open(&scratch, &n->alloc);
    if (cluster_can_serve_reads(n))
        said.err = find_stream(n, post->stream, post->user, &s);
    if (said.err == ERR_OK)
        said.err = push_parse_message(post->message, &scratch, &m, &said.detail);
    if (said.err == ERR_OK)
        said = handle_message(s, &m);
    struct peer_frame f = { .type = PEER_STREAM_RESULT };
    f.stream_result =
        (struct peer_stream_result){ .id = post->id, .error = said.err, .pending = said.pending };
    if (said.detail && strlen(said.detail) <= PEER_TEXT_MAX)
        f.stream_result.detail = span_text(said.detail);
    if (peers_connected(n, from))
        peers_send(n, from, &f);
    arena_close(&scratch);
}

/* ---- on the member that receives the request ---- */

/* Without authentication a stream has no user, though a client certificate names an author. */
static struct span authenticated_user(const struct call *call)
{
    return auth_enabled(call->node->machine.auth) ? call->rest->request.author : SPAN_NONE;
}

static void respond(struct call *call, const struct said *said)
{
    if (said->err == ERR_OK)
        call_answer_http(call, &(struct http_answer){ .status = said->pending ? 202 : 204 });
    else
        call_refuse_http(call, said->err, said->detail);
}

static void forget_forward(struct forwarded_post *post)
{
    struct node *n = post->call->node;
    loop_timer_clear(n->loop, &post->timer);
    map_remove(&n->state.streams->subscriptions->forwarded, post->id);
}

static void on_call_ended(struct call *call)
{
    forget_forward((struct forwarded_post *)call->work);
}

static void finish_forward(struct forwarded_post *post, const struct said *said)
{
    forget_forward(post);
    call_pop_work_item(post->call, &post->work);
    respond(post->call, said);
}

static void on_forward_timeout(void *context)
{
    struct forwarded_post *post = context;
    post->call->node->metrics.push_forward_failures++;
    finish_forward(post, &(struct said){ .err = ERR_TIMEOUT,
                                         .detail = "the stream's member did not answer, and may "
                                                   "have missed the message; subscribe again" });
}

void sse_on_forward_result(struct node *n, uint64_t from, const struct peer_stream_result *result)
{
    struct forwarded_post *post = map_get(&n->state.streams->subscriptions->forwarded, result->id);
    if (!post || post->member != from)
        return;
    const char *detail = result->detail.len ? arena_text(&post->call->arena, result->detail) : NULL;
    finish_forward(
        post, &(struct said){ .err = result->error, .detail = detail, .pending = result->pending });
}

/* Sends the call's message to the member. The call is answered later, unless this fails. */
static enum err begin_forward(struct call *call, uint64_t member, uint64_t number)
{
    static const struct work_ops ops = { .gone = on_call_ended };
    struct node *n = call->node;
    struct map *forwarded = &n->state.streams->subscriptions->forwarded;
    /* A region's member checks a new subscription against its own state: see may_subscribe. */
    bool is_regional = call->regional && call->rest->push->ask == PUSH_SUBSCRIBE;
    if (is_regional)
        return ERR_STREAM_ELSEWHERE;
    if (authenticated_user(call).len > AUTH_NAME_MAX) /* a certificate's name, but no user's */
        return ERR_PERMISSION_DENIED;
    if (forwarded->n >= FORWARDS_MAX)
        return ERR_OVERLOADED;
    struct peer_frame f = { .type = PEER_STREAM_POST };
    f.stream_post = (struct peer_stream_post){ .stream = number,
                                               .user = authenticated_user(call),
                                               .message = call->http.body };
    /* A random ID cannot match a result that was meant for this member's previous process. */
    do
        f.stream_post.id = loop_random();
    while (map_get(forwarded, f.stream_post.id));
    if (!peers_send(n, member, &f))
        return ERR_UNHEALTHY;
    struct forwarded_post *post = ARENA_NEW(&call->arena, struct forwarded_post);
    *post = (struct forwarded_post){ .call = call,
                                     .id = f.stream_post.id,
                                     .member = member,
                                     .timer = { .callback = on_forward_timeout, .context = post } };
    call_push_work_item(call, &post->work, &ops);
    map_set(forwarded, post->id, post);
    loop_timer_set(n->loop, &post->timer, loop_now_ms(n->loop) + FORWARD_WAIT_MS);
    n->metrics.push_forwarded++;
    return ERR_OK;
}

static void forward(struct call *call, const struct member *m, uint64_t number)
{
    enum err e = begin_forward(call, m->id, number);
    if (e == ERR_OK)
        return;
    const char *detail = NULL;
    if (e == ERR_STREAM_ELSEWHERE)
        detail = arena_text(&call->arena,
                            ARENA_JOIN(&call->arena, SPAN("send this message to member "),
                                       m->info.name, span_text(m->info.client_url.len ? ": " : ""),
                                       m->info.client_url));
    else if (e == ERR_UNHEALTHY)
        detail = "the stream's member cannot be reached; subscribe again";
    call->node->metrics.push_forward_failures++;
    call_refuse_http(call, e, detail);
}

static void handle_locally(struct call *call, uint64_t number)
{
    struct node *n = call->node;
    struct push_stream *s;
    struct said said = { .err = find_stream(n, number, authenticated_user(call), &s) };
    if (said.err == ERR_OK && !n->subsystems.hooks->regions->may_subscribe(call)) {
        request_resubscription(s, call->rest->push);
        return;
    }
    if (said.err == ERR_OK)
        said = handle_message(s, call->rest->push);
    respond(call, &said);
}

void subscription_handle_sse_post(struct call *call)
{
    struct node *n = call->node;
    struct span name = call->rest->key;
    uint64_t member, number;
    if (!call_authorize_rest(call))
        return;
    bool named = name.len == 2 * 16 && hex_parse_u64(span_of(name.data, 16), &member) &&
                 hex_parse_u64(span_from(name, 16), &number);
    if (named && member == n->header.member_id) {
        handle_locally(call, number);
        return;
    }
    for (size_t i = 0; named && i < replica_members(n)->n; i++)
        if (replica_members(n)->members[i].id == member) {
            forward(call, &replica_members(n)->members[i], number);
            return;
        }
    call_refuse_http(call, ERR_STREAM_NOT_FOUND, NULL);
}
