/* The one stream that all live copies hang on: server-sent events of /v1/subscribe, on which each
 * copy has a subscription for its configs and one for its flags. What is to be said on it (to
 * subscribe, to acknowledge) goes beside it, as a request each, over the same connection. */
#include <stdlib.h>
#include "base/backoff.h"
#include "libconfman/confman_int.h"

static int64_t id_of(const struct confman_copy *copy, int kind)
{
    return copy->id * OF_KINDS + kind;
}

/* NULL: nobody has that subscription, any more. */
static struct confman_copy *copy_of(struct confman *c, int64_t id)
{
    struct confman_copy *copy = c->copies;
    while (copy && (!copy->watching || copy->id != id / OF_KINDS))
        copy = copy->next;
    return copy && copy->wants[id % OF_KINDS] ? copy : NULL;
}

/* ---- saying ---- */

/* A stream that has ended is noticed by itself. */
static void said(struct confman *c, struct rpc *call)
{
    struct confman_copy *copy = copy_of(c, call->about);
    enum confman_code code = call->error.code;
    if (code == CONFMAN_LOGIN && c->user.len) {
        buf_reset(&c->token);
        c->auth_off = false;
    }
    bool ended = strcmp(call->error.reason, err_code(ERR_STREAM_NOT_FOUND)) == 0 ||
                 call->http == 421 || code == CONFMAN_UNKNOWN || code == CONFMAN_UNAVAILABLE;
    if (code != CONFMAN_OK && !ended && copy)
        copy_failed(copy, &call->error);
    else if (code != CONFMAN_OK && copy && !copy->subscribed[call->about % OF_KINDS])
        follow_cancel(copy); /* Subscribe again, because the stream may have survived. */
    if (code != CONFMAN_OK && !copy)
        service_on_subscribe_error(c, call->about, &call->error);
    if (code != CONFMAN_OK)
        c->say_not_before_ms = client_now(c) + 2 * BACKOFF_MS;
    rpc_free(call);
}

static bool send_message(struct confman *c, int64_t about, struct span message,
                         void (*on_done)(struct confman *c, struct rpc *call))
{
    struct rpc *call = rpc_new("POST");
    CHECK(call != NULL);
    buf_text(&call->path, "/v1/subscribe/");
    buf_span(&call->path, buf_all(&c->stream));
    buf_span(&call->body, message);
    call->about = about;
    call->on_done = on_done;
    call->deadline_ms = 0; /* once: a copy that is behind with it says it anew */
    if (!c->home || c->home->state != CHANNEL_READY || c->home->broken ||
        !channel_send(c->home, call)) {
        rpc_free(call);
        return false;
    }
    call->next = c->flying;
    c->flying = call;
    return true;
}

bool follow_say(struct confman *c, int64_t about, struct span message)
{
    return send_message(c, about, message, said);
}

/* Appends the fields of a subscription to the changes after the revision that the copy has. */
static void encode_resumption(const struct confman_copy *copy, int kind, struct buf *b)
{
    buf_text(b, kind == OF_FLAGS ? ",\"flags\":" : ",\"prefix\":");
    jdoc_write_text(kind == OF_FLAGS || copy->resolves ? SPAN("") : span_text(copy->prefix), b);
    buf_text(b, ",\"fresh\":true");
    if (kind == OF_CONFIGS && copy->resolves) {
        buf_text(b, ",\"reads\":");
        jdoc_write_text(span_text(copy->prefix), b);
    }
    if (kind == OF_CONFIGS && copy->follows_secrets)
        buf_text(b, ",\"secrets\":true");
    buf_format(b, ",\"revision\":%lld", (long long)copy->seen[kind]);
}

static void on_subscribe_answered(struct confman *c, struct rpc *call)
{
    /* copy_of would miss a copy that the server has already told to reload. */
    for (struct confman_copy *copy = c->copies; copy && call->http == 429; copy = copy->next)
        if (copy->id == call->about / OF_KINDS)
            copy->subscribe_delay_ms =
                backoff_next_delay_ms(copy->subscribe_delay_ms, BACKOFF_MAX_MS / 2, BACKOFF_MAX_MS);
    said(c, call);
}

static bool say_subscribe(struct confman_copy *copy, int kind, int64_t runs)
{
    struct buf b;
    buf_open(&b, &copy->alloc);
    buf_format(&b, "{\"type\":\"subscribe\",\"id\":%lld", (long long)id_of(copy, kind));
    if (copy->names_environment) {
        buf_text(&b, ",\"environment\":");
        jdoc_write_text(span_text(copy->environment), &b);
    }
    if (kind == OF_CONFIGS && copy->by_views)
        resolved_view_append_fields(copy, &b);
    else
        encode_resumption(copy, kind, &b);
    if (kind == OF_CONFIGS && copy->named_secrets) {
        buf_text(&b, ",\"uses_secrets\":");
        buf_text(&b, copy->named_secrets);
    }
    buf_format(&b, ",\"runs\":%lld}",
               (long long)(runs < copy->seen[kind] ? runs : copy->seen[kind]));
    bool sent = send_message(copy->client, id_of(copy, kind), buf_all(&b), on_subscribe_answered);
    buf_close(&b);
    return sent;
}

static void queue_unsubscribe(struct confman_copy *copy, int64_t id)
{
    struct confman *c = copy->client;
    for (int kind = 0; kind < OF_KINDS && c->stream.len; kind++)
        if (copy->wants[kind])
            VEC_PUSH(&c->leaving, &c->alloc, id * OF_KINDS + kind);
}

void follow_cancel_replaced(struct confman_copy *copy)
{
    if (copy->replacing)
        queue_unsubscribe(copy, copy->replaced_id);
    copy->replacing = false;
}

void follow_create(struct confman_copy *copy)
{
    struct confman *c = copy->client;
    if (c->say_not_before_ms > client_now(c) || copy->subscribe_not_before_ms > client_now(c))
        return;
    copy->id = c->next_copy++;
    copy->watching = true;
    /* The subscription carries the running revision. A report that the application makes after
     * this point must stay due, so both fields are handled under one lock. */
    monitor_enter(c->monitor);
    int64_t runs = copy->runs;
    copy->report_due = copy->failed > 0;
    if (copy->goodbye != GOODBYE_NONE)
        copy->goodbye = GOODBYE_DUE; /* this may be another member */
    monitor_leave(c->monitor);
    copy->by_views = resolved_view_is_usable_for_local_copy(copy);
    /* The server reports the secrets that have changed after `runs`, so without one it cannot. */
    copy->secret_announced |= copy->by_views && copy->named_secrets && !runs;
    for (int kind = 0; kind < OF_KINDS; kind++) {
        copy->subscribed[kind] = false;
        if (copy->wants[kind] && copy->watching)
            copy->watching = say_subscribe(copy, kind, runs);
    }
    if (copy->watching)
        follow_cancel_replaced(copy);
}

/* Said in the next turn: we may be in the middle of what is told. */
void follow_cancel(struct confman_copy *copy)
{
    if (copy->watching)
        queue_unsubscribe(copy, copy->id);
    copy->watching = false;
}

void follow_leave(struct confman *c)
{
    bool sent = true;
    while (c->leaving.n && c->stream.len && sent) {
        struct buf b;
        buf_open(&b, &c->alloc);
        buf_format(&b, "{\"type\":\"unsubscribe\",\"id\":%lld}",
                   (long long)c->leaving.items[c->leaving.n - 1]);
        sent = follow_say(c, 0, buf_all(&b));
        c->leaving.n -= sent;
        buf_close(&b);
    }
}

/* Repeats an acknowledgement after a temporary failure, because a rollout may wait for it. */
static void on_ack_answered(struct confman *c, struct rpc *call)
{
    struct confman_copy *copy = copy_of(c, call->about);
    enum confman_code code = call->error.code;
    monitor_enter(c->monitor);
    if (copy && (code == CONFMAN_UNKNOWN || code == CONFMAN_UNAVAILABLE || call->http == 429))
        copy->report_due = true;
    monitor_leave(c->monitor);
    call->about = 0; /* The subscription itself has not failed. */
    said(c, call);
}

static bool say_ran(struct confman_copy *copy, int kind, int64_t revision, const char *field,
                    const char *problem)
{
    struct buf b;
    buf_open(&b, &copy->alloc);
    buf_format(&b, "{\"type\":\"ack\",\"id\":%lld,\"revision\":%lld", (long long)id_of(copy, kind),
               (long long)(revision < copy->shown[kind] ? revision : copy->shown[kind]));
    if (problem) {
        buf_format(&b, ",\"%s\":", field);
        jdoc_write_text(span_text(problem), &b);
    }
    buf_text(&b, "}");
    bool sent = send_message(copy->client, id_of(copy, kind), buf_all(&b), on_ack_answered);
    buf_close(&b);
    return sent;
}

/* With 202 the shutdown is not replicated yet, so it is announced again, to another member if this
 * one fails. */
static void on_goodbye_answered(struct confman *c, struct rpc *call)
{
    struct confman_copy *copy = c->copies;
    bool final = call->http == 204 || call->http == 400;
    while (copy && copy->id != call->about)
        copy = copy->next;
    monitor_enter(c->monitor);
    if (copy)
        copy->goodbye = final ? GOODBYE_ANSWERED : GOODBYE_DUE;
    monitor_wake(c->monitor);
    monitor_leave(c->monitor);
    if (!final)
        c->say_not_before_ms = client_now(c) + 2 * BACKOFF_MS;
    rpc_free(call);
}

static void send_goodbye(struct confman_copy *copy)
{
    struct confman *c = copy->client;
    monitor_enter(c->monitor);
    bool due = copy->goodbye == GOODBYE_DUE;
    struct span message =
        copy->done ? SPAN("{\"type\":\"leave\",\"done\":true}") : SPAN("{\"type\":\"leave\"}");
    monitor_leave(c->monitor);
    if (!due || !send_message(c, copy->id, message, on_goodbye_answered))
        return;
    monitor_enter(c->monitor);
    copy->goodbye = GOODBYE_SENT;
    monitor_leave(c->monitor);
}

void follow_report(struct confman_copy *copy)
{
    struct confman *c = copy->client;
    char problem[PROBLEM_MAX + 1];
    bool sent = true;
    if (!copy->watching || c->say_not_before_ms > client_now(c))
        return;
    monitor_enter(c->monitor);
    bool restart = copy->failed && copy->needs_restart;
    bool due = copy->report_due;
    int64_t failed = copy->failed, revision = failed ? failed : copy->runs;
    memcpy(problem, copy->problem, sizeof(problem));
    copy->report_due = false;
    monitor_leave(c->monitor);
    for (int kind = 0; kind < OF_KINDS && due; kind++)
        if (copy->wants[kind] && sent)
            sent = say_ran(copy, kind, revision, restart ? "restart" : "error",
                           failed ? problem : NULL);
    if (sent) {
        send_goodbye(copy);
        return;
    }
    monitor_enter(c->monitor);
    copy->report_due = true;
    monitor_leave(c->monitor);
}

bool follow_level(const struct confman_copy *copy)
{
    bool level = copy->watching;
    for (int kind = 0; kind < OF_KINDS; kind++)
        if (copy->wants[kind])
            level = level && copy->subscribed[kind] && copy->seen[kind] >= copy->client->stream_at;
    return level;
}

/* ---- what is told ---- */

/* The subscription is ignored from now on, but it ends only after the next one has begun. Without
 * one, the client would vanish from the deliveries, and a rollout would count it as lost. */
void follow_reload(struct confman_copy *copy)
{
    if (copy->watching) {
        copy->replacing = true;
        copy->replaced_id = copy->id;
    }
    copy->watching = false;
    copy_ask_end(copy);
    copy->phase = COPY_LOAD;
}

static void set_stagger(struct confman_copy *copy, int64_t stagger)
{
    monitor_enter(copy->client->monitor);
    if (stagger >= 0 && stagger < STAGGER_RANGE)
        copy->stagger = (int)stagger;
    monitor_leave(copy->client->monitor);
}

void follow_rotation(struct confman_copy *copy)
{
    copy->rotated = true;
    follow_reload(copy);
}

void follow_forget_revisions(struct confman_copy *copy)
{
    monitor_enter(copy->client->monitor);
    copy->runs = copy->failed = copy->changed_at = copy->compared_at = 0;
    monitor_leave(copy->client->monitor);
}

/* Revisions of the former region mean nothing in this one. */
void follow_move(struct confman *c)
{
    c->moved = false;
    for (struct confman_copy *copy = c->copies; copy; copy = copy->next) {
        follow_reload(copy);
        follow_forget_revisions(copy);
        copy->shown[OF_CONFIGS] = 0;
    }
}

/* True if the server says that the copy's other subscription has not had this revision yet. */
static bool other_kind_lags(const struct confman_copy *copy, int kind, const struct told *t)
{
    const struct jdoc *ids = jdoc_get_typed(t->root, "lagging", JDOC_ARRAY);
    int64_t id;
    for (uint32_t i = 0; ids && i < ids->n; i++)
        if (jdoc_to_uint(&ids->items[i], &id) && id / OF_KINDS == copy->id && id % OF_KINDS != kind)
            return true;
    return false;
}

static bool take_changes(struct confman_copy *copy, int kind, const struct told *t,
                         struct arena *arena)
{
    if (t->revision > copy->received_at)
        copy->received_at = t->revision;
    if (other_kind_lags(copy, kind, t))
        copy->held_until = t->revision;
    for (uint32_t i = 0; i < t->changes->n; i++) {
        struct told_change x;
        if (!decode_change(&t->changes->items[i], arena, &x) || x.flag != (kind == OF_FLAGS))
            return false;
        /* What refers to it, and what comes of the rules of all levels, is known to the server
         * alone. */
        if (x.flag ? span_is(x.name, "$evaluators") : copy->resolves) {
            follow_reload(copy);
            return true;
        }
        if (x.flag)
            copy_know(copy, x.name, x.gone ? NULL : &x.json);
        else
            copy_gather(copy, &x.item);
    }
    return true;
}

void follow_on_denied(struct confman *c, const struct told *t, bool was_subscribed,
                      struct confman_error *out)
{
    size_t n = t->detail.len < 200 ? t->detail.len : 200;
    /* The server also denies a running subscription when its token expires. A client with a
     * password can log in again, so only its next attempt shows whether access was lost. */
    if (was_subscribed && c->user.len) {
        c->token_may_have_expired = true;
        error_set(out, CONFMAN_UNAVAILABLE, "the server ended the subscription");
    } else {
        error_set(out, CONFMAN_DENIED, "%.*s", (int)n, (const char *)t->detail.data);
    }
}

static void denied(struct confman_copy *copy, int kind, const struct told *t)
{
    struct confman_error error;
    follow_on_denied(copy->client, t, copy->subscribed[kind], &error);
    copy_failed(copy, &error);
}

static bool awaits_first_view(const struct confman_copy *copy, int kind)
{
    return kind == OF_CONFIGS && copy->by_views && !copy->subscribed[kind];
}

static void see(struct confman_copy *copy, int kind, int64_t revision)
{
    if (revision > copy->seen[kind] && !awaits_first_view(copy, kind))
        copy->seen[kind] = revision;
}

static bool take_of_copy(struct confman_copy *copy, int kind, const struct told *t,
                         struct arena *arena)
{
    bool sane = true;
    switch (t->kind) {
    case TOLD_SUBSCRIBED:
        copy->subscribed[kind] = !awaits_first_view(copy, kind);
        return true;
    case TOLD_VIEW:
        return kind == OF_CONFIGS && copy->by_views &&
               resolved_view_receive_config_changes(copy, t, arena);
    case TOLD_ERROR:
        if (kind == OF_CONFIGS && copy->by_views)
            resolved_view_reload_after_error(copy, t);
        return true;
    case TOLD_CHANGES:
        sane = take_changes(copy, kind, t, arena);
        see(copy, kind, t->revision);
        return sane;
    case TOLD_PROGRESS:
        see(copy, kind, t->revision);
        return true;
    case TOLD_COMPACTED:
    case TOLD_ENVIRONMENT:
        follow_reload(copy);
        return true;
    case TOLD_SECRETS:
        set_stagger(copy, t->stagger);
        if (copy->by_views)
            copy->secret_announced = true;
        else
            follow_rotation(copy);
        return true;
    case TOLD_DENIED:
        denied(copy, kind, t);
        return true;
    case TOLD_WELCOME:
    case TOLD_GOODBYE:
    case TOLD_SERVICES:
    case TOLD_OTHER:
    case TOLD_KINDS:
        return true;
    }
    return false;
}

static void welcomed(struct confman *c, const struct told *t)
{
    buf_reset(&c->stream);
    buf_span(&c->stream, t->stream);
    c->stream_at = t->revision;
    const struct jdoc *labels = jdoc_member(t->root, SPAN("labels"));
    if (!jdoc_is(labels, JDOC_STRING) || !labels_merge_from_server(c, labels->text))
        return;
    c->stream_stale = true; /* with other labels it may be in other waves */
    for (struct confman_copy *copy = c->copies; copy; copy = copy->next)
        follow_reload(copy);
}

/* The stream's progress does not cover a subscription that the server has yet to confirm. */
static void record_stream_progress(struct confman *c, int64_t revision)
{
    for (struct confman_copy *copy = c->copies; copy; copy = copy->next)
        for (int kind = 0; kind < OF_KINDS && copy->watching; kind++)
            if (copy->subscribed[kind] || !copy->wants[kind])
                see(copy, kind, revision);
}

static bool take_line(struct confman *c, struct span line, struct arena *arena)
{
    struct told t;
    if (!span_starts(line, SPAN("data: ")))
        return true; /* its name stands in it, too */
    if (!decode_told(span_from(line, sizeof("data: ") - 1), arena, &t))
        return service_on_oversized_message(c, line) || resolved_view_on_oversized(c, line);
    if (t.kind == TOLD_WELCOME && !jdoc_get_bool(t.root, "digest")) {
        error_set(&c->watch->error, CONFMAN_INVALID,
                  "the server is older than release 0.5; upgrade it");
        return false;
    }
    if (t.kind == TOLD_WELCOME || t.kind == TOLD_GOODBYE)
        c->reconnect_ms = t.reconnect_ms < RECONNECT_MAX_MS ? t.reconnect_ms : RECONNECT_MAX_MS;
    const struct jdoc *session = jdoc_member(t.root, SPAN("session"));
    if (jdoc_is(session, JDOC_STRING))
        session_save_token_pushed_by_server(c, session->text);
    if (t.kind == TOLD_WELCOME)
        welcomed(c, &t);
    if (t.kind == TOLD_GOODBYE && c->home && c->home->endpoint >= 0) /* it will be another one */
        c->endpoints[c->home->endpoint].not_before_ms = client_now(c) + c->reconnect_ms;
    if (t.kind == TOLD_PROGRESS && !t.has_id)
        record_stream_progress(c, t.revision);
    struct confman_copy *copy = t.has_id ? copy_of(c, t.id) : NULL;
    return copy ? take_of_copy(copy, (int)(t.id % OF_KINDS), &t, arena)
                : !t.has_id || service_on_stream_message(c, &t, arena);
}

/* What is too much for one message is read by pages. */
static void skip(struct confman *c)
{
    for (struct confman_copy *copy = c->copies; copy; copy = copy->next)
        if (copy->watching)
            follow_reload(copy);
}

static void on_data(struct confman *c, struct rpc *call)
{
    struct arena arena;
    size_t from = 0;
    bool sane = true;
    if (call->http != 200)
        return; /* why stands in it, whole at the end */
    arena_open(&arena, &c->alloc);
    while (sane) {
        const uint8_t *start = call->in.data + c->looked_at;
        const uint8_t *end = memchr(start, '\n', call->in.len - c->looked_at);
        if (!end)
            break;
        struct span line = span_of(call->in.data + from, (size_t)(end - call->in.data) - from);
        from = c->looked_at = (size_t)(end - call->in.data) + 1;
        arena_reset(&arena);
        if (line.len > JDOC_BYTES_MAX && !service_on_oversized_message(c, line) &&
            !resolved_view_on_oversized(c, line))
            skip(c);
        else
            sane = take_line(c, line, &arena);
    }
    arena_close(&arena);
    buf_consume(&call->in, from);
    c->looked_at = call->in.len;
    if (!sane && call->h2) {
        if (call->error.code == CONFMAN_OK)
            error_set(&call->error, CONFMAN_PROTOCOL, "the stream of changes is malformed");
        h2_reset(call->h2, H2_CANCEL);
    }
}

/* What is no matter of this server alone, or of now, is told to those who wait. */
static bool tells(enum confman_code code)
{
    return code == CONFMAN_LOGIN || code == CONFMAN_DENIED || code == CONFMAN_INVALID ||
           code == CONFMAN_NOT_FOUND || code == CONFMAN_PROTOCOL;
}

static void ended(struct confman *c, struct rpc *call)
{
    int64_t wait_ms = c->reconnect_ms > 2 * BACKOFF_MS ? c->reconnect_ms : 2 * BACKOFF_MS;
    enum confman_code code = call->error.code;
    if ((code == CONFMAN_LOGIN && c->user.len) || c->token_may_have_expired) {
        c->token_may_have_expired = false;
        buf_reset(&c->token);
        c->auth_off = false;
    }
    buf_reset(&c->stream); /* nothing can be said on it any more */
    c->leaving.n = 0;
    for (struct confman_copy *copy = c->copies; copy; copy = copy->next) {
        copy->watching = copy->replacing = false;
        if (tells(code))
            copy_failed(copy, &call->error);
    }
    service_on_stream_lost(c, tells(code) ? &call->error : NULL);
    if (call->retry_after_ms > wait_ms)
        wait_ms = call->retry_after_ms;
    c->watch = NULL;
    c->watch_not_before_ms = client_now(c) + wait_ms;
    rpc_free(call);
}

void follow_end(struct confman *c)
{
    rpc_drop(c->watch);
    c->reconnect_ms = 0;
    ended(c, c->watch);
}

void follow_begin(struct confman *c)
{
    struct rpc *call = rpc_new("GET");
    CHECK(call != NULL);
    buf_text(&call->path, "/v1/subscribe?client=");
    path_escape(&call->path, c->name);
    buf_text(&call->path, "&instance=");
    path_escape(&call->path, c->instance);
    call->stream = true;
    call->on_data = on_data;
    call->on_done = ended;
    c->watch = call;
    c->stream_stale = false;
    c->looked_at = 0;
    c->reconnect_ms = 0;
    if (!channel_send(c->home, call))
        ended(c, call);
}
