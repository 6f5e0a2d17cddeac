/* Handles client messages for SSE streams. Each message arrives as a separate request that names
 * the stream. */
#include <stdio.h>
#include "base/check.h"
#include "core/rollout/rollout.h"
#include "node/streams/subscription_int.h"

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
        if (push_has_queue_space(s))
            call_send_text(s->call, SPAN(": ping\n\n"));
    }
}

static bool parse_hex64(struct span digits, uint64_t *out)
{
    static const char all[] = "0123456789abcdef";
    *out = 0;
    for (size_t i = 0; i < digits.len; i++) {
        const char *at = digits.data[i] ? strchr(all, digits.data[i]) : NULL;
        if (!at)
            return false;
        *out = *out << 4 | (uint64_t)(at - all);
    }
    return digits.len == 16;
}

/* A stream lives on one member, so the error names the member to send the message to. */
static enum err wrong_member_error(struct node *n, uint64_t member, struct arena *arena,
                                   const char **detail)
{
    for (size_t i = 0; i < replica_cluster(n)->n; i++) {
        const struct member *m = &replica_cluster(n)->members[i];
        struct buf b;
        if (m->id != member)
            continue;
        buf_open(&b, arena->alloc);
        buf_text(&b, "say it to member ");
        buf_span(&b, m->info.name);
        buf_text(&b, m->info.client_url.len ? ": " : "");
        buf_span(&b, m->info.client_url);
        *detail = arena_text(arena, buf_all(&b));
        buf_close(&b);
        return ERR_STREAM_ELSEWHERE;
    }
    return ERR_STREAM_NOT_FOUND;
}

/* Finds the named stream. Only the stream's own user may send messages to it. */
static enum err find_stream(struct call *call, struct push_stream **out, const char **detail)
{
    struct node *n = call->node;
    struct span name = call->rest->key;
    uint64_t member, number;
    bool named = name.len == 2 * 16 && parse_hex64(span_of(name.data, 16), &member) &&
                 parse_hex64(span_from(name, 16), &number);
    if (!named)
        return ERR_STREAM_NOT_FOUND;
    if (member != n->header.member_id)
        return wrong_member_error(n, member, &call->arena, detail);
    *out = map_get(&n->state.streams->subscriptions->by_number, number);
    if (!*out)
        return ERR_STREAM_NOT_FOUND;
    /* Without authentication a stream has no user, though a client certificate names an author. */
    if (!auth_enabled(n->machine.auth))
        return ERR_OK;
    struct span owner = stream_get_user((*out)->call, &(*out)->user);
    return span_equal(owner, call->rest->request.author) ? ERR_OK : ERR_PERMISSION_DENIED;
}

void subscription_handle_sse_post(struct call *call)
{
    struct node *n = call->node;
    struct push_stream *s = NULL;
    struct http_answer done = { .status = 204 };
    struct said said = { .err = ERR_OK };
    if (!call_authorize_rest(call))
        return;
    said.err = find_stream(call, &s, &said.detail);
    if (said.err == ERR_OK && !n->subsystems.hooks->regions->may_subscribe(call)) {
        /* libconfman does not repeat a message that fails with a temporary error. This makes it
         * read and subscribe again. */
        push_send_notice(s, PUSH_COMPACTED, &call->rest->push->id, kv_revision(n->machine.kv));
        return;
    }
    if (said.err == ERR_OK) {
        said.stream = s;
        n->state.streams->subscriptions->said = &said;
        push_handle_message(s, call->rest->push);
        n->state.streams->subscriptions->said = NULL;
        if (said.err == ERR_REGION_ABSENT || said.err == ERR_REGION_JOINING) /* as above */
            push_send_notice(s, PUSH_COMPACTED, &call->rest->push->id, kv_revision(n->machine.kv));
    }
    /* Until the leader has stored a shutdown, only this member knows of it. */
    if (said.err == ERR_OK && call->rest->push->ask == PUSH_LEAVE &&
        rollout_set_expects_process(rollout_active_set(config_get_rollout_index(n)), s->process))
        done.status = 202;
    if (said.err == ERR_OK)
        call_answer_http(call, &done);
    else
        call_refuse_http(call, said.err, said.detail);
}
