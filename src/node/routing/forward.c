/* Forwards requests to another region and receives them from there. The sender passes the caller's
 * name instead of credentials. The receiver authorizes and executes the request against its own
 * state. */
#include "base/format.h"
#include "base/number.h"
#include "core/secret/secret.h"
#include "node/audit/audit.h"
#include "node/consul/consul.h"
#include "node/routing/routing_int.h"
#include "node/secrets/secrets.h"
#include "api/http/request_id.h"

enum { HEADERS_MAX = 256 }; /* per request */

/* Response headers with the error code of a refusal, and the delay before a retry. */
#define ERROR_HEADER "x-confman-error"
#define RETRY_HEADER "x-confman-retry-ms"
/* This header carries the ID of a forwarded blocking query. To cancel the query, a request with
 * METHOD_CANCEL sends that ID as its body. */
#define QUERY_HEADER "x-confman-query"
#define METHOD_CANCEL "CANCEL"
/* Identifies the caller's credential, without its secret. */
#define CREDENTIAL_HEADER "x-confman-credential"

static void put_header(struct buf *out, struct span name, struct span value)
{
    buf_sized(out, name);
    buf_sized(out, value);
}

static void put_number(struct buf *out, const char *name, int64_t value)
{
    char text[NUMBER_TEXT_MAX];
    put_header(out, span_text(name), span_of(text, number_text((double)value, text)));
}

static bool read_header(struct span *in, struct http_header *out)
{
    return span_sized(in, REGION_FRAME_PATH_MAX, &out->name) &&
           span_sized(in, REGION_FRAME_PATH_MAX, &out->value);
}

/* ---- sending ---- */

static bool is_stripped_header(struct span name)
{
    static const char *const names[] = {
        "authorization",  "proxy-authorization", "cookie",       "token",     "x-vault-token",
        "x-consul-token", "confirm_deletions",   SESSION_HEADER, HOPS_HEADER, AUTH_HEADER,
        CREDENTIAL_HEADER
    };
    for (size_t i = 0; i < sizeof(names) / sizeof(*names); i++)
        if (span_is(name, names[i]))
            return true;
    return false;
}

static void copy_response(struct routing_call_state *x, const struct region_frame_answer *a)
{
    struct arena *arena = &x->call->arena;
    struct http_answer *out = x->answer = ARENA_NEW(arena, struct http_answer);
    struct http_header h;
    out->status = (int)a->status;
    out->body = arena_copy(arena, a->body);
    for (struct span in = arena_copy(arena, a->headers); read_header(&in, &h);) {
        struct session_tokens fresh = { 0 };
        int64_t retry_ms;
        if (span_is(h.name, REGION_HEADER))
            x->answerer = h.value;
        else if (span_is(h.name, DECLINED_HEADER))
            x->declined = true;
        else if (span_is(h.name, ERROR_HEADER))
            out->problem = err_from_code(arena_text(arena, h.value));
        else if (span_is(h.name, RETRY_HEADER) && number_read(h.value, &retry_ms))
            x->retry_ms = retry_ms;
        else if (span_is(h.name, SESSION_HEADER) &&
                 session_parse_consistency_tokens(h.value, arena, &fresh) == ERR_OK)
            x->session = fresh;
        else if (out->header_count < HTTP_ANSWER_HEADERS_MAX)
            out->headers[out->header_count++] = h;
    }
}

static void untrack(struct routing_call_state *x)
{
    struct federation *f = x->call->node->state.federation;
    f->n_forwarded--;
    if (!x->blocks)
        return;
    struct routing_call_state *last = f->blocking.items[--f->blocking.n];
    f->blocking.items[x->place] = last;
    last->place = x->place;
    x->blocks = false;
}

static void on_answer(void *context, enum err e, const struct region_frame_answer *a)
{
    struct routing_call_state *x = context;
    struct node *n = x->call->node;
    untrack(x);
    call_pop_work_item(x->call, &x->work);
    x->err = e != ERR_TIMEOUT ? e : x->reads ? ERR_REGION_UNREACHABLE : ERR_HOME_SILENT;
    x->answer = NULL;
    x->retry_ms = 0;
    if (a)
        copy_response(x, a);
    node_schedule_immediate_loop_iteration(n);
    x->answered(x);
}

static struct span query_id_of(const struct routing_call_state *x)
{
    return span_of(&x->query_id, sizeof(x->query_id));
}

static void ignore_answer(void *context, enum err e, const struct region_frame_answer *a)
{
    (void)context, (void)e, (void)a;
}

/* Asks the other region to end a blocking query whose client has left. Otherwise the query would
 * occupy a slot there until its wait ends. */
static void send_cancellation(const struct routing_call_state *x)
{
    struct node *n = x->call->node;
    const struct region_frame_request r = {
        .method = SPAN(METHOD_CANCEL),
        .path = SPAN("/v1/cancel"),
        .headers = forward_build_internal_headers(n, &n->turn),
        .body = query_id_of(x),
    };
    region_forward_request(n, x->target, x->groups, &r, FORWARD_MS, ignore_answer, NULL);
}

static void cancel(struct call *call)
{
    if (call->regional->blocks && !call->node->state.stopping)
        send_cancellation(call->regional);
    untrack(call->regional);
    region_cancel_forwarded_request(call->node, call->regional->forwarding);
}

static const struct work_ops forwarded = { .gone = cancel };
static const struct work_ops forwarded_query = { .gone = cancel, .endless = true };

struct span forward_build_internal_headers(struct node *n, struct arena *arena)
{
    struct buf headers;
    buf_open(&headers, &n->alloc);
    put_number(&headers, HOPS_HEADER, 1);
    put_number(&headers, AUTH_HEADER, auth_enabled(n->machine.auth));
    return arena_take(arena, &headers);
}

void forward_http_request_to_target_region(struct routing_call_state *routing,
                                           const struct http_request *r, struct span user,
                                           int64_t timeout_ms)
{
    struct node *n = routing->call->node;
    struct buf headers;
    /* Do not forward a dry run, because the other region would really make the change. */
    if (routing->call->waiter.dry_run) {
        call_answer_dry_run(routing->call,
                            "permissions and state in the region that would make the change", NULL);
        return;
    }
    buf_open(&headers, &n->alloc);
    put_number(&headers, HOPS_HEADER, routing->hops + 1);
    put_number(&headers, AUTH_HEADER, auth_enabled(n->machine.auth));
    put_number(&headers, "confirm_deletions", mass_delete_get_confirmed_key_count(routing->call));
    put_header(&headers, SPAN(SESSION_HEADER),
               session_encode_consistency_tokens(&routing->session, &routing->call->arena));
    /* Put our request ID before the client's headers. The receiver uses the first header of this
     * name, so both regions log the same ID. */
    put_header(&headers, SPAN(REQUEST_ID_HEADER), call_request_id(routing->call));
    /* Send no credential ID on behalf of a Vault client. A Vault client's own request runs in this
     * region, so what we are forwarding is an internal request. It runs as a different user, and
     * the client's credential does not apply to it. */
    if (user.len && !span_is(r->method, METHOD_COMMAND) && !call_vault(routing->call))
        put_header(&headers, SPAN(CREDENTIAL_HEADER), credential_id_for_forwarding(routing->call));
    if (routing->blocks) {
        routing->query_id = loop_random();
        put_header(&headers, SPAN(QUERY_HEADER), query_id_of(routing));
    }
    /* Forward the idempotency key of a GLOBAL_QUORUM request. If the outcome is unknown, the
     * receiving region puts the key in its error message for the client. */
    if (routing->id_key.len && call_requires_global_quorum(routing->call))
        put_header(&headers, SPAN(ID_HEADER), routing->id_key);
    for (size_t i = 0; i < r->header_count; i++)
        if (!is_stripped_header(r->headers[i].name))
            put_header(&headers, r->headers[i].name, r->headers[i].value);
    struct region_frame_request request = {
        .key = span_of(routing->id, routing->has_id ? sizeof(routing->id) : 0),
        .user = user,
        .method = r->method,
        .path = r->path,
        .query = r->query,
        .headers = buf_all(&headers),
        .body = r->body
    };
    routing->declined = false;
    routing->forwarding = region_forward_request(n, routing->target, routing->groups, &request,
                                                 timeout_ms, on_answer, routing);
    n->state.federation->n_forwarded++;
    if (routing->blocks) {
        routing->place = n->state.federation->blocking.n;
        VEC_PUSH(&n->state.federation->blocking, &n->alloc, routing);
    }
    call_push_work_item(routing->call, &routing->work,
                        routing->blocks ? &forwarded_query : &forwarded);
    buf_close(&headers);
}

static bool fits(const struct http_request *r, struct span user)
{
    size_t head = r->path.len + r->query.len;
    for (size_t i = 0; i < r->header_count; i++)
        head += r->headers[i].name.len + r->headers[i].value.len;
    return head <= REGION_FRAME_PATH_MAX / 4 && r->header_count <= HEADERS_MAX / 2 &&
           r->body.len <= REGION_FRAME_BODY_MAX && user.len <= REGION_FRAME_USER_MAX;
}

/* Returns the user name to send with a forwarded request. The other region trusts this name, so it
 * is empty unless the caller is authenticated. */
static struct span proven_user(const struct call *call, const struct request *who)
{
    bool proven = who->auth_revision || call->node->params.client_cert_auth || call->from->relayed;
    return proven ? who->author : SPAN_NONE;
}

static struct span query_with_consistency(struct span query, const char *level, struct arena *arena)
{
    struct span old;
    (void)query_remove_param(&query, "consistency", arena, &old);
    return ARENA_JOIN(arena, SPAN("consistency="), span_text(level),
                      query.len ? SPAN("&") : SPAN_NONE, query);
}

void forward_call_to_region(struct routing_call_state *routing, struct span region,
                            int64_t timeout_ms,
                            void (*answered)(struct routing_call_state *routing))
{
    const char *level = !region.len                                  ? "local"
                        : call_requires_global_quorum(routing->call) ? "global_quorum"
                                                                     : "home";
    const struct http_header at_home = { SPAN("consistency"), span_text(level) };
    struct call *call = routing->call;
    struct node *n = call->node;
    struct request who = { .type = REQUEST_TXN };
    struct http_request r = call->http;
    const char *detail = NULL;
    enum err e = login_set_request_author(call, &who);
    if (!call->rest)
        r = (struct http_request){ .method = SPAN(RELAY_GRPC),
                                   .path = span_text(call->method->path),
                                   .headers = &at_home,
                                   .header_count = 1,
                                   .body = routing->message };
    else if (call->consistency >= CONSISTENCY_HOME) /* from the metadata of a native gRPC call */
        r.query = query_with_consistency(r.query, level, &call->arena);
    if (routing->conflict.len) {
        r.method = SPAN(METHOD_RESTORE);
        r.body = routing->conflict;
    }
    if (e == ERR_OK && !fits(&r, who.author))
        e = ERR_REQUEST_TOO_LARGE;
    if (e == ERR_OK && n->state.federation->n_forwarded >= CALLS_MAX)
        e = ERR_TOO_MANY_REQUESTS;
    if (e == ERR_OK && routing->hops >= FORWARD_HOPS_MAX)
        e = ERR_REGION_MOVING; /* the regions briefly disagree on which is the key's home */
    if (e != ERR_OK) {
        call_end(call, e);
        return;
    }
    if (call->rest && region.len)
        e = rest_translate_revisions(call->rest, &n->machine, &call->arena, &r, &detail);
    if (e != ERR_OK) {
        call_refuse_http(call, e, detail);
        return;
    }
    routing->target = arena_copy(&call->arena, region);
    routing->answered = answered;
    forward_http_request_to_target_region(routing, &r, proven_user(call, &who), timeout_ms);
}

static void send_step(struct call *call, struct span region, const char *method, const char *target,
                      struct span body, int64_t wait_ms,
                      void (*answered)(struct routing_call_state *routing))
{
    struct routing_call_state *x = routing_get_call_state(call);
    struct request who = { .type = REQUEST_TXN };
    struct http_request r = { .method = span_text(method),
                              .query = span_text(target),
                              .body = body };
    uint8_t hash[BEARER_HASH];
    enum err e = login_set_request_author(call, &who);
    if (e != ERR_OK) {
        call_end(call, e);
        return;
    }
    r.path = span_cut(&r.query, '?');
    /* Each step is a request of its own: it shares no idempotency key, session or hop count. */
    x->has_id = x->step_key.len > 0;
    login_hash_secret(x->step_key, hash);
    memcpy(x->id, hash, sizeof(x->id));
    x->step_key = SPAN_NONE;
    x->hops = 0;
    x->session = (struct session_tokens){ 0 };
    x->target =
        span_equal(region, regions_local_name(call->node->machine.regions)) ? SPAN_NONE : region;
    x->answered = answered;
    forward_http_request_to_target_region(x, &r, proven_user(call, &who), wait_ms + FORWARD_MS);
}

void forward_step(struct call *call, struct span region, const char *method, const char *target,
                  struct span body, void (*answered)(struct routing_call_state *routing))
{
    send_step(call, region, method, target, body, call->rest->regions->wait_ms, answered);
}

void forward_get(struct call *call, struct span region, const char *target,
                 void (*answered)(struct routing_call_state *routing))
{
    send_step(call, region, "GET", target, SPAN_NONE, 0, answered);
}

bool forward_step_succeeded(const struct routing_call_state *routing)
{
    return routing->answer && routing->answer->status / 100 == 2;
}

static bool is_never_ready(struct routing_call_state *x)
{
    (void)x;
    return false;
}

static void on_paused(struct routing_call_state *x)
{
    if (x->call->node->state.stopping)
        call_end(x->call, ERR_STOPPED);
    else
        x->answered(x);
}

void forward_pause(struct routing_call_state *routing,
                   void (*then)(struct routing_call_state *routing))
{
    enum { PAUSE_MS = 100 };
    routing->answered = then;
    if (routing->call->node->state.federation->waiting.n >= CALLS_MAX)
        call_end(routing->call, ERR_TOO_MANY_REQUESTS);
    else
        routing_wait_until(routing, is_never_ready, PAUSE_MS, on_paused);
}

/* Checks that the credential of a forwarded blocking query has not expired or been revoked. The
 * region that runs the query cannot check this, because it knows only the caller's name. */
static enum err recheck_caller(struct call *call)
{
    struct request who = { .type = REQUEST_TXN };
    enum err e = login_set_request_author(call, &who);
    return e == ERR_OK && login_credential_is_revoked(call, who.author)
               ? login_get_error_for_invalid_credential(call)
               : e;
}

void forward_reauthorize_blocking_queries(struct node *n)
{
    const struct federation *f = n->state.federation;
    for (size_t i = f->blocking.n; i-- > 0;) {
        /* The list may have shrunk: ending a call can close its connection, which removes other
         * calls too. */
        if (i >= f->blocking.n)
            continue;
        struct call *call = f->blocking.items[i]->call;
        enum err e = call->ended ? ERR_OK : recheck_caller(call);
        if (e != ERR_OK)
            call_end(call, e);
    }
}

void forward_end_blocking_queries(struct node *n)
{
    const struct federation *f = n->state.federation;
    for (size_t i = f->blocking.n; i-- > 0;) {
        if (i >= f->blocking.n || f->blocking.items[i]->call->ended)
            continue;
        /* Cancel the query in the other region explicitly. Ending a call normally sends the
         * cancellation. During shutdown that cannot be relied on, because the connections to other
         * regions may be closed by then. */
        send_cancellation(f->blocking.items[i]);
        call_end(f->blocking.items[i]->call, ERR_STOPPED);
    }
}

/* If the other region refused a forwarded write, records that region's error code in our audit
 * log. */
static void audit_remote_refusal(const struct routing_call_state *x)
{
    if (x->call->writes && x->answer && x->answer->problem != ERR_OK)
        audit_log_rejected_write(x->call, NULL, 0, x->answer->problem);
}

static void on_consul_response(struct routing_call_state *x)
{
    bool valid = x->answer && x->answer->status >= 200 && x->answer->status <= 599;
    enum err e = x->reads ? recheck_caller(x->call) : ERR_OK;
    x->call->retry_ms = x->retry_ms;
    audit_remote_refusal(x);
    if (e != ERR_OK)
        call_end(x->call, e);
    else
        x->consul_done(x->call, x->answer ? ERR_HOME_SILENT : x->err, valid ? x->answer : NULL);
}

static struct span query_without_token(struct span query, struct arena *arena)
{
    struct buf kept;
    buf_open(&kept, arena->alloc);
    while (query.len) {
        const uint8_t *end = memchr(query.data, '&', query.len);
        struct span pair = span_of(query.data, end ? (size_t)(end - query.data) + 1 : query.len);
        if (!span_starts(pair, SPAN("token=")))
            buf_span(&kept, pair);
        query = span_from(query, pair.len);
    }
    return arena_take(arena, &kept);
}

void forward_consul_call(struct call *call, struct span region, int64_t wait_ms,
                         void (*done)(struct call *call, enum err e, const struct http_answer *a))
{
    struct routing_call_state *x = routing_get_call_state(call);
    struct request who = { .type = REQUEST_TXN };
    struct http_request r = { .method =
                                  ARENA_JOIN(&call->arena, SPAN(METHOD_CONSUL), call->http.method),
                              .path = call->http.path,
                              .query = query_without_token(call->http.query, &call->arena),
                              .body = call->http.body };
    struct http_header ns = { .name = SPAN("x-consul-namespace") };
    r.headers = &ns;
    r.header_count = http_header_find(&call->http, "x-consul-namespace", &ns.value);
    enum err e = login_set_request_author(call, &who);
    if (e == ERR_OK && !fits(&r, who.author))
        e = ERR_REQUEST_TOO_LARGE;
    if (e == ERR_OK && call->node->state.federation->n_forwarded >= CONSUL_CALLS_MAX)
        e = ERR_TOO_MANY_REQUESTS;
    if (e == ERR_OK)
        e = call_rate_limit_forwarded_request(call);
    if (e != ERR_OK) {
        call_end(call, e);
        return;
    }
    x->reads = !call->writes;
    x->target = arena_copy(&call->arena, region);
    x->answered = on_consul_response;
    x->consul_done = done;
    x->blocks = x->reads && wait_ms;
    if (wait_ms)
        call_expect_wait(call);
    forward_http_request_to_target_region(x, &r, proven_user(call, &who), wait_ms + FORWARD_MS);
}

static const char executed_text[] =
    "the request was executed, but its response is too large to send";

static void send_grpc_response(struct routing_call_state *x)
{
    struct call *call = x->call;
    enum err e = call_reserve_response_memory(call, x->answer->body.len);
    if (e == ERR_OK) {
        buf_span(call_message_begin(call), x->answer->body);
        if (call_try_finish_large_gateway_response(call))
            return;
        call_message_end(call);
    }
    if (e == ERR_OK || x->reads || call->waiter.dry_run)
        call_end(call, e);
    /* The write has been executed, but its response cannot be sent. Do not return ERR_ANSWERS_FULL,
     * because the client would retry and so execute the write twice. */
    else
        call_finish(call, err_grpc(ERR_ANSWER_TOO_LARGE), executed_text);
}

void forward_send_response_to_client(struct routing_call_state *routing)
{
    enum { GRPC_CODE_MAX = 16 };
    struct call *call = routing->call;
    const struct http_answer *a = routing->answer;
    int code = a ? a->status - RELAY_GRPC_OK : 0;
    call->retry_ms = routing->retry_ms;
    if (!a && routing->err == ERR_HOME_SILENT && call_requires_global_quorum(call)) {
        routing_reject_call(call, ERR_QUORUM_UNKNOWN, "Idempotency-Key: %.*s",
                            TEXT(routing->id_key));
    } else if (!a) {
        if (routing->err != ERR_REGION_UNREACHABLE ||
            !routing_reject_call_if_on_standby(call, routing->err))
            routing_reject_call(call, routing->err, "region %.*s", TEXT(routing->target));
    } else if (call->rest ? a->status < 200 || a->status > 599 : code < 0 || code > GRPC_CODE_MAX) {
        call_end(call, ERR_HOME_SILENT);
    } else if (call->rest) {
        if (call->rest->secret)
            conn_mark_sensitive(call->conn);
        /* The other region has already converted the list to the paged format. */
        call->rest->page = NULL;
        call_answer_http(call, a);
    } else if (code) {
        audit_remote_refusal(routing);
        call_finish(call, code, arena_text(&call->arena, a->body));
    } else {
        send_grpc_response(routing);
    }
}

/* ---- receiving ---- */

struct incoming {
    struct forwarded_call relay;
    struct call *call;
    struct region_caller caller;
    struct incoming *next, **link;
    struct span query_id; /* empty unless the call is a blocking query */
};

/* Builds the error for a response that is too large for one frame. If the request was a successful
 * write, the error says that it was executed, so that the client does not retry it. */
static struct region_frame_answer size_refusal(const struct call *call, int status)
{
    const enum err e = ERR_ANSWER_TOO_LARGE;
    bool executed = call->proposed && (call->method ? status == RELAY_GRPC_OK : status < 400);
    return (struct region_frame_answer){
        .status = (uint64_t)(call->method ? RELAY_GRPC_OK + err_grpc(e) : err_http(e)),
        .body = span_text(executed ? executed_text : err_text(e))
    };
}

/* True if the call has changed nothing so far, so that another member may run it. */
static bool is_repeatable(const struct call *call)
{
    const struct routing_call_state *x = call->regional;
    /* An operator task, such as a drain, writes without setting the call's `proposed` flags. So
     * assume that it has already written something. */
    bool is_task = call->rest && call->rest->regions && !x->restoring && !x->reads;
    return !call->proposed && !x->proposed && !is_task &&
           (!x->forwarding || x->declined || x->reads);
}

static bool is_sealed(struct node *n)
{
    return !seal_is_unsealed(n) && (kv_get(n->machine.kv, SPAN(SECRET_SEAL), 0) ||
                                    kv_get(n->machine.kv, SPAN(SECRET_SEAL_CONFIG), 0));
}

static bool is_cut_off(struct node *n)
{
    return replica_staleness_ms(n) > REGION_AWAY_MS;
}

/* True if another member should be given this forwarded call. That requires two things: the call
 * has failed (with `status`) because this member is unavailable, and it is safe to repeat. */
static bool should_decline(const struct call *call, int status)
{
    struct node *n = call->node;
    bool unavailable = (status >= 500 && status <= 599) ||
                       status == RELAY_GRPC_OK + err_grpc(ERR_NO_LEADER) ||
                       status == RELAY_GRPC_OK + err_grpc(ERR_SEALED);
    return unavailable && is_repeatable(call) &&
           (n->state.stopping || !cluster_can_serve_reads(n) || !replica_leader_id(n) ||
            is_cut_off(n) || is_sealed(n));
}

static void send_response(struct forwarded_call *relay, const struct http_answer *a)
{
    struct incoming *in = (struct incoming *)relay;
    struct node *n = in->call->node;
    struct http_header state[REGIONAL_HEADERS_MAX];
    struct buf headers;
    buf_open(&headers, &n->alloc);
    if (should_decline(in->call, a->status))
        put_number(&headers, DECLINED_HEADER, 1);
    for (size_t i = 0; i < a->header_count; i++)
        put_header(&headers, a->headers[i].name, a->headers[i].value);
    enum err problem = a->problem != ERR_OK ? a->problem : relay->refusal;
    if (problem != ERR_OK)
        put_header(&headers, SPAN(ERROR_HEADER), span_text(err_code(problem)));
    if (in->call->retry_ms)
        put_number(&headers, RETRY_HEADER, in->call->retry_ms);
    for (size_t i = session_build_response_headers(in->call, state); i-- > 0;)
        put_header(&headers, state[i].name, state[i].value);
    struct region_frame_answer answer = { .status = (uint64_t)a->status,
                                          .headers = buf_all(&headers),
                                          .body = a->body };
    if (a->body.len > REGION_FRAME_BODY_MAX)
        answer = size_refusal(in->call, a->status);
    region_respond_to_forwarded_request(n, in->caller, &answer);
    buf_close(&headers);
    *in->link = in->next;
    if (in->next)
        in->next->link = in->link;
    n->state.federation->n_incoming--;
    mem_free(&n->alloc, in, sizeof(*in));
}

static void copy_request(struct call *call, const struct region_frame_request *r)
{
    struct arena *arena = &call->arena;
    struct http_header h;
    size_t n = 0;
    for (struct span in = r->headers; n < HEADERS_MAX && read_header(&in, &h);)
        n++;
    struct http_header *headers = ARENA_ARRAY(arena, struct http_header, n);
    struct span in = arena_copy(arena, r->headers);
    for (size_t i = 0; i < n; i++)
        read_header(&in, &headers[i]);
    call->http = (struct http_request){ .method = arena_copy(arena, r->method),
                                        .path = arena_copy(arena, r->path),
                                        .query = arena_copy(arena, r->query),
                                        .headers = headers,
                                        .header_count = n,
                                        .body = arena_copy(arena, r->body) };
}

static enum err admit(struct routing_call_state *x)
{
    const struct http_request *r = &x->call->http;
    struct node *n = x->call->node;
    struct span value;
    if (n->state.stopping || !cluster_can_serve_reads(n) ||
        !regions_current_table(n->machine.regions))
        return ERR_UNHEALTHY;
    if (!x->from_here && is_cut_off(n))
        return ERR_NO_LEADER;
    if (n->state.federation->n_incoming > CALLS_MAX)
        return ERR_TOO_MANY_REQUESTS;
    if (!http_header_find(r, HOPS_HEADER, &value) || !number_read(value, &x->hops))
        return ERR_BAD_REQUEST;
    bool sender_has_auth = http_header_find(r, AUTH_HEADER, &value) && span_is(value, "1");
    /* If authentication is disabled here but enabled in the sending region, refuse the request. The
     * sender relies on us to check the caller's permissions. */
    if (!auth_enabled(n->machine.auth))
        return sender_has_auth ? ERR_HOME_OPEN : ERR_OK;
    /* Refuse a forwarded log command (METHOD_COMMAND) if the sending region has authentication
     * disabled. We rely on the sender to authorize such commands, and without authentication it
     * would allow anyone. */
    return !sender_has_auth && span_is(r->method, METHOD_COMMAND) ? ERR_REGION_AUTH_OFF : ERR_OK;
}

static void run_consul_call(struct call *call, enum err refusal)
{
    struct http_request r = call->http;
    r.method = span_from(r.method, SPAN(METHOD_CONSUL).len);
    if (refusal == ERR_OK && call->node->state.federation->n_incoming > CONSUL_CALLS_MAX)
        refusal = ERR_TOO_MANY_REQUESTS;
    consul_run_forwarded_request(call, &r, refusal);
}

static void cancel_blocking_query(struct node *n, struct region_caller caller, struct span id)
{
    struct incoming *in = id.len ? n->state.federation->incoming : NULL;
    while (in && !span_equal(in->query_id, id))
        in = in->next;
    if (in)
        call_end(in->call, ERR_REQUEST_CANCELED);
    region_respond_to_forwarded_request(n, caller, &(struct region_frame_answer){ .status = 204 });
}

void forward_handle_incoming_request(struct node *n, struct region_caller caller, struct span from,
                                     const struct region_frame_request *r)
{
    struct federation *f = n->state.federation;
    if (span_is(r->method, METHOD_CANCEL)) {
        cancel_blocking_query(n, caller, r->body);
        return;
    }
    struct incoming *in = mem_alloc(&n->alloc, sizeof(*in));
    struct call *call = call_create_for_forwarded_request(n, &in->relay, r->user);
    struct routing_call_state *x = routing_get_call_state(call);
    *in = (struct incoming){
        { send_response, ERR_OK }, call, caller, f->incoming, &f->incoming, SPAN_NONE
    };
    if (in->next)
        in->next->link = &in->next;
    f->incoming = in;
    f->n_incoming++;
    snprintf(call->from->peer, sizeof(call->from->peer), "region:%.*s", TEXT(from));
    copy_request(call, r);
    call_take_request_id(call, &call->http);
    http_header_find(&call->http, CREDENTIAL_HEADER, &call->from->forwarded_credential);
    if (span_is(r->method, METHOD_CONSUL "GET"))
        http_header_find(&call->http, QUERY_HEADER, &in->query_id);
    if (span_is(r->method, METHOD_RESTORE)) {
        x->conflict = call->http.body;
        call->http.method = SPAN("POST");
        call->http.body = SPAN_NONE;
    }
    x->from_here = span_equal(from, regions_local_name(n->machine.regions));
    x->has_id = r->key.len == sizeof(x->id);
    if (x->has_id)
        memcpy(x->id, r->key.data, sizeof(x->id));
    enum err e = admit(x);
    if (span_is(r->method, METHOD_COMMAND))
        routing_run_delegated(call, e);
    else if (span_starts(r->method, SPAN(METHOD_CONSUL)))
        run_consul_call(call, e);
    else
        call_run_or_refuse_forwarded_request(call, e);
    node_schedule_immediate_loop_iteration(n);
}

void forward_reject_if_partitioned(struct node *n)
{
    struct federation *f = n->state.federation;
    for (struct incoming *in = f->incoming && is_cut_off(n) ? f->incoming : NULL; in;) {
        size_t before = f->n_incoming;
        struct incoming *next = in->next;
        if (!in->call->regional->from_here && is_repeatable(in->call))
            call_end(in->call, ERR_NO_LEADER);
        /* If ending this call has also ended another one, `next` may have been freed, so restart
         * from the head of the list. */
        in = f->n_incoming + 1 < before ? f->incoming : next;
    }
}

void forward_abort_incoming(struct node *n)
{
    while (n->state.federation->incoming)
        call_end(n->state.federation->incoming->call, ERR_STOPPED);
}
