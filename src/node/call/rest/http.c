/* Routes HTTP calls other than gRPC: origin and host checks, the REST API and its streams, and the
 * status pages. */
#include "api/http/dry_run.h"
#include "base/copy_mark.h"
#include "api/http/request_id.h"
#include "api/rest/admin/region.h"
#include "api/rest/change/transaction.h"
#include "api/rest/push/watch.h"
#include "api/rest/flag/values.h"
#include "node/call/call_int.h"
#include "node/call/rest/lock_fence.h"
#include "node/call/rest/page.h"
#include "api/rest/short_names.h"
#include "node/call/rest/project_key.h"
#include "base/check.h"

static const struct http_header sse_headers[] = {
    { { (const uint8_t *)"content-type", 12 }, { (const uint8_t *)"text/event-stream", 17 } },
    { { (const uint8_t *)"cache-control", 13 }, { (const uint8_t *)"no-store", 8 } },
};

static const struct http_header upgrade_http11_headers[] = {
    { { (const uint8_t *)"upgrade", 7 }, { (const uint8_t *)"HTTP/1.1", 8 } },
    { { (const uint8_t *)"connection", 10 }, { (const uint8_t *)"upgrade", 7 } },
};
static const struct http_header upgrade_websocket_headers[] = {
    { { (const uint8_t *)"upgrade", 7 }, { (const uint8_t *)"websocket", 9 } },
    { { (const uint8_t *)"connection", 10 }, { (const uint8_t *)"upgrade", 7 } },
    { { (const uint8_t *)"sec-websocket-version", 21 }, { (const uint8_t *)"13", 2 } },
};

/* Responds with 426 and the protocol to upgrade to (RFC 9110 15.5.22, RFC 6455 4.4). */
static void refuse_protocol(struct call *call, const struct http_header *headers, size_t count,
                            const char *detail)
{
    struct http_answer a;
    CHECK(!call->stream);
    http_build_error(ERR_UPGRADE_REQUIRED, detail, &call->node->turn, &a);
    memcpy(a.headers + a.header_count, headers, count * sizeof(headers[0]));
    a.header_count += count;
    CHECK(a.header_count <= sizeof(a.headers) / sizeof(a.headers[0]));
    call_answer_http(call, &a);
}

void call_refuse_http10_stream(struct call *call)
{
    refuse_protocol(call, upgrade_http11_headers, 2, "a stream needs HTTP/1.1");
}

bool call_begin_websocket(struct call *call, const struct http_request *r,
                          const struct ws_limits *limits, const char *protocol,
                          void (*on_text)(struct call *call, struct span text))
{
    struct conn *c = call->conn;
    struct buf accept;
    buf_open(&accept, &call->node->alloc);
    enum err e = call->stream ? ERR_BAD_REQUEST : ws_accept(r, protocol, &accept);
    if (e == ERR_UPGRADE_REQUIRED) {
        refuse_protocol(call, upgrade_websocket_headers, 3, "the version of WebSocket here is 13");
    } else if (e != ERR_OK) {
        call_refuse_http(call, e, "this is not a WebSocket handshake (RFC 6455)");
    } else {
        accept.len -= 2; /* Inserts a header before the empty line that ends the head. */
        struct span id = call_request_id(call);
        buf_format(&accept, REQUEST_ID_HEADER ": %.*s\r\n\r\n", SPAN_ARG(id));
        net_begin_websocket(&c->net, buf_all(&accept), limits);
        c->on_text = on_text;
        call->begun = true;
    }
    buf_close(&accept);
    return e == ERR_OK;
}

void call_begin_text_stream(struct call *call, const struct http_header *own, size_t n)
{
    struct conn *c = call->conn;
    struct http_header headers[1 + CALL_HEADERS_MAX] = { { SPAN(":status"), SPAN("200") } };
    n = call_build_headers(call, own, n, headers + 1);
    if (call->stream)
        net_stream_send_headers(call->stream, headers, 1 + n, false);
    else
        net_begin_chunked_response(&c->net, headers + 1, n);
    call->begun = true;
}

bool call_begin_events(struct call *call, void (*on_text)(struct call *call, struct span text))
{
    const struct http_request *r = &call->http;
    if (call_is_native_grpc(call)) {
        call->rest->form = REST_WEBSOCKET; /* each event is one JSON object */
        net_grpc_send_headers(call->stream);
        call->begun = true;
        return true;
    }
    if (ws_wanted(r))
        return call_begin_websocket(call, r, &call->node->state.serve->ws_limits, NULL, on_text);
    if (!call_can_stream(call)) {
        call_refuse_http10_stream(call);
        return false;
    }
    call_begin_text_stream(call, sse_headers, 2);
    return true;
}

static const struct http_header file_headers[] = {
    { { (const uint8_t *)"content-type", 12 },
      { (const uint8_t *)"application/octet-stream", 24 } },
    { { (const uint8_t *)"cache-control", 13 }, { (const uint8_t *)"no-store", 8 } },
};

static void send_snapshot(struct call *call)
{
    struct node *n = call->node;
    if (!call_authorize_rest(call))
        return;
    if (!call_can_stream(call)) {
        call_refuse_http10_stream(call);
        return;
    }
    if (n->machine.applied_index == 0) {
        call_refuse_http(call, ERR_UNHEALTHY, "there is no state yet to take a snapshot of");
        return;
    }
    if (!download_begin(n, call)) {
        call_refuse_http(call, ERR_OVERLOADED, "too many snapshots are being taken");
        return;
    }
    call_begin_text_stream(call, file_headers, 2);
}

/* Unlike other reads, a backup is linearizable by default. A call that names a level has already
 * waited for what that needs. */
void snapshot_handle_rest(struct call *call)
{
    if (call->rest->consistency != CONSISTENCY_DEFAULT)
        send_snapshot(call);
    else if (call_authorize_rest(call))
        call_await_read_index(call, CALL_STRICT, send_snapshot);
}

static const struct http_api *find_api(const struct node *n, struct span path)
{
    const struct http_api *api = n->subsystems.hooks->apis;
    while (api->has_path && !api->has_path(path))
        api++;
    return api;
}

static const struct work_ops *find_refusal_ops(const struct node *n, struct span path)
{
    static const struct work_ops gateway = { "gateway", .problem = http_build_error };
    static const struct work_ops ofrep = { "rest", .problem = http_build_ofrep_error };
    (void)http_strip_dry_run_prefix(&path);
    if (gateway_takes(path))
        return &gateway;
    return http_is_ofrep_path(path) ? &ofrep : &find_api(n, path)->refusal;
}

http_error_encoder *call_find_error_encoder(const void *node, struct span path)
{
    return find_refusal_ops(node, path)->problem;
}

void call_prepare_early_refusal(struct call *call, const struct http_request *r)
{
    call->http = *r;
    if (!call->conn->own && call->handler.ops == &call_http_ops)
        call->handler.ops = find_refusal_ops(call->node, r->path);
}

/* These refusals are problem documents in every API, because clients match their code. */
static void refuse_host_or_origin(struct call *call, enum err e, const char *detail)
{
    struct http_answer a;
    http_build_error(e, detail, &call->node->turn, &a);
    call_answer_http(call, &a);
}

void call_allow_any_origin(struct call *call)
{
    struct cors *cors = ARENA_NEW(&call->arena, struct cors);
    *cors =
        (struct cors){ 2,
                       { { SPAN("access-control-allow-origin"), SPAN("*") },
                         { SPAN("access-control-expose-headers"), SPAN("etag, retry-after") } } };
    call->cors = cors;
}

/* A public key has its own origins, so --cors does not apply to it. A member that is loading a
 * checkpoint refuses it in the pipeline. */
static bool serve_public_key(struct call *call, const struct http_request *r)
{
    return call->conn->serves & SERVES_HTTP &&
           call->node->subsystems.hooks->public_request(call, r);
}

/* Checks the host and origin. Returns false if the call has been answered, or taken as one of a
 * public key. Like etcd, answers OPTIONS the same way on every other path. */
static bool check_http_access(struct call *call, const struct http_request *r)
{
    static const struct http_answer options = { .status = 200 };
    struct cors cors;
    struct node *n = call->node;
    struct gateway_access access = n->state.serve->access;
    if (call->conn->serves == SERVES_STATUS && n->state.serve->status_is_public && !access.hosts[0])
        access.hosts = "*"; /* the server's public host names are unknown */
    enum err e = gateway_access(&access, r, call->from->tls, cors.headers, &cors.n);
    if (e != ERR_HOST && !call->conn->own && serve_public_key(call, r))
        return false;
    /* The events of a WebSocket have the flags' definitions. */
    if (cors.n && !gateway_same_place(r, call->from->tls))
        call->caller.page =
            http_is_ofrep_path(r->path) && !ws_wanted(r) ? PAGE_EVALUATES : PAGE_OTHER;
    for (size_t i = 0; i < cors.n; i++)
        cors.headers[i].value = arena_copy(&call->arena, cors.headers[i].value);
    if (cors.n)
        call->cors = memcpy(ARENA_NEW(&call->arena, struct cors), &cors, sizeof(cors));
    if (e == ERR_OK && !span_is(r->method, "OPTIONS"))
        return true;
    call_prepare_early_refusal(call, r);
    if (e == ERR_ORIGIN && http_is_ofrep_path(r->path))
        refuse_host_or_origin(call, e,
                              "a page of another origin needs a public key; create one with "
                              "confman project key add --public --origin URL");
    else if (e != ERR_OK)
        refuse_host_or_origin(call, e, NULL);
    else
        call_answer_http(call, &options);
    return false;
}

void call_audit_oversized(struct call *call)
{
    if (!call->node->params.audit_log[0])
        return;
    login_identify_refused_caller(call);
    audit_log_oversized(call, ERR_BODY_TOO_LARGE);
}

void call_reject_oversized(struct call *call, const struct http_request *r)
{
    call_prepare_early_refusal(call, r);
    call_audit_oversized(call);
    call_refuse_http(call, ERR_BODY_TOO_LARGE,
                     net_explain_body_limit(call->node->state.serve->net, &call->arena));
}

/* Serves status pages, the web UI and the JSON gateway. Returns false for any other path. */
static bool serve_non_api_path(struct call *call, const struct http_request *r)
{
    struct node *n = call->node;
    struct http_answer a;
    bool all = call->conn->serves & SERVES_HTTP;
    if (health_page_respond(call, r))
        return true;
    bool is_status = status_page_respond(n, r, &n->turn, &a);
    call->refusal_counted |= is_status;
    if (is_status || (all && web_ui_respond(n, r, &n->turn, &a)))
        call_answer_http(call, &a);
    else if (all && gateway_takes(r->path))
        call_start_json_gateway(call, r);
    else
        return false;
    return true;
}

static void open_api(struct call *call, const struct http_request *r)
{
    struct node *n = call->node;
    struct http_request *stripped = NULL;
    struct span path = r->path;
    call->waiter.dry_run = http_strip_dry_run_prefix(&path);
    if (call->waiter.dry_run) {
        stripped = ARENA_NEW(&call->arena, struct http_request);
        *stripped = *r;
        stripped->path = path;
        r = stripped;
    }
    if (r->body.len > (size_t)n->params.request_bytes_max + SLACK_BYTES &&
        !rest_takes_large_body(r->path)) {
        call_reject_oversized(call, r);
        return;
    }
    const struct http_api *api = find_api(n, r->path);
    /* Of the other APIs, only the changes of AppRoles have a dry run. */
    if (stripped && api->request != call_accept_rest &&
        !span_starts(path, SPAN("/v1/auth/approle/role/")))
        call_refuse_http(call, ERR_BAD_REQUEST, "this API has no dry run");
    else if (api->has_path)
        api->request(call, r);
    else
        call_refuse_http(
            call, ERR_NOT_FOUND,
            "there is no API at this path; the REST API is below /v1/, and the web UI at /ui/");
}

void call_accept_rest(struct call *call, const struct http_request *r)
{
    call->http = *r; /* the request's spans live as long as the call */
    login_authenticate_from_headers(call, r);
    if (!login_is_pending(call))
        call_dispatch_rest(call);
}

void call_route_http_request(struct call *call, const struct http_request *r)
{
    unsigned serves = call->conn->serves;
    const struct subsystem *own = call->conn->own;
    call->head_only = span_is(r->method, "HEAD");
    slow_log_begin_http(call, r);
    call_take_request_id(call, r);
    if (!http_is_host(r->authority) && !call->from->local) {
        call_prepare_early_refusal(call, r);
        refuse_host_or_origin(call, ERR_BAD_REQUEST,
                              "the Host header is not a valid host name or address");
        return;
    }
    if (own) {
        if (check_http_access(call, r) && !call_refuse_if_loading_checkpoint(call, r))
            own->request(call, r);
        return;
    }
    if (!(serves & SERVES_STATUS)) {
        call_refuse_http(call, ERR_NOT_FOUND, "this address serves only gRPC");
        return;
    }
    if (!check_http_access(call, r) || (!rest_handles_path(r->path) && serve_non_api_path(call, r)))
        return;
    if (!(serves & SERVES_HTTP)) {
        call_refuse_http(call, ERR_NOT_FOUND, "this address serves only /metrics and /health");
        return;
    }
    if (!call_refuse_if_loading_checkpoint(call, r))
        open_api(call, r);
}

static void refuse_rest(struct call *call, enum err e, const char *detail)
{
    struct http_answer a;
    if (!call->rest->faults.n && !call->rest->flag) {
        call_refuse_http(call, e, detail);
        return;
    }
    rest_refusal(call->rest, e, detail, &call->node->turn, &a);
    call_answer_http(call, &a);
}

/* ---- the REST API ---- */

static const struct rest_handler *handler_of(const struct call *call)
{
    CHECK(call->rest->route >= 0);
    return call->node->subsystems.hooks->rest[call->rest->route];
}

bool call_authorize_rest(struct call *call)
{
    struct node *n = call->node;
    struct request *r = &call->rest->request;
    enum err e = cluster_can_serve_reads(n) ? call_authorize_kv_request(call, r) : ERR_UNHEALTHY;
    if (e == ERR_OK && rest_is_event_stream(call->rest))
        e = call_admit_stream(call, r);
    if (e == ERR_OK && rest_is_event_stream(call->rest))
        e = replica_is_stalled(n) ? ERR_UNHEALTHY : n->subsystems.hooks->stream_admit(call);
    if (e != ERR_OK && r->type == REQUEST_SNAPSHOT)
        audit_log_request_outcome(call, r, e);
    if (e != ERR_OK)
        refuse_rest(call, e, NULL);
    return e == ERR_OK;
}

void call_send_rest_to_store(struct call *call)
{
    call_dispatch(call, &call->rest->request, SPAN_NONE);
}

void call_free_upgrade_request(struct call *call)
{
    CHECK(call_is_websocket(call));
    net_free_websocket_upgrade_request(&call->conn->net);
    call->http = (struct http_request){ .body = SPAN_NONE };
}

static void read_again(struct call *call)
{
    call_execute_after_read_index(call, ERR_OK);
}

static void send_rest_response(struct call *call, const struct http_answer *a)
{
    if (call->rest->route >= 0 && handler_of(call)->answering)
        handler_of(call)->answering(call, a);
    call_answer_http(call, a);
}

static void on_encoded(struct call *call, void *context, const struct encoded *result)
{
    struct http_answer *a = context;
    a->body = result->body;
    if (result->err != ERR_OK) {
        http_build_error(result->err, result->detail, &call->arena, a);
        /* The message may quote a name from a secret. */
        http_answer_add_header(a, "cache-control", SPAN("no-store"));
    }
    send_rest_response(call, a);
}

/* Encodes the REST response from the reply to a read or write. */
void call_answer_rest(struct call *call, const struct reply *reply)
{
    struct node *n = call->node;
    struct http_answer a = { .encoder = NULL };
    /* A sink would delete what is missing here from its target. This is checked last, because the
     * region may have been removed during the wait for the read index. */
    enum err no_copy = call->rest->route == ROUTE_SINK_FEED && reply->err == ERR_OK
                           ? region_check_configs_complete(n->machine.region)
                           : ERR_OK;
    if (no_copy != ERR_OK) {
        call_end(call, no_copy);
        return;
    }
    /* A separate `confman sink run` would take a copy for the original, whose cluster ID it has. */
    if (call->rest->route == ROUTE_SINK_FEED && reply->err == ERR_OK &&
        n->params.data_dir_is_copied) {
        call_refuse_http(call, ERR_UNHEALTHY, COPIED_DIR ". " COPIED_DIR_ADVICE);
        return;
    }
    if (reply->err == ERR_OK &&
        (bulk_flag_eval_start_if_large_request(call) || export_stream_try_begin(call, reply)))
        return;
    call_count_refusal(call, reply->err);
    audit_log_if_secret_denied(call, reply->err);
    const struct work *before = call->work;
    call->rest->outbound = call_get_arena_for_deferred_encoding(call);
    call->rest->outbound_bytes_max = admit_safe_response_size(call);
    n->state.serve->answering = call;
    n->state.serve->secret_withheld = false;
    if (reply->exceeded)
        http_build_error(reply->err, call->over_quota, &call->arena, &a);
    else
        rest_encode_response(call->rest, n->machine.kv, reply, &call->arena, &a);
    n->state.serve->answering = NULL;
    call->rest->outbound = NULL;
    if (n->state.serve->secret_withheld || call->work != before)
        encoder_close(a.encoder);
    if (n->state.serve->secret_withheld) {
        call_await_read_index(call, CALL_STRICT, read_again);
        return;
    }
    /* A secret reference is being fetched from an external Vault; the request is rerun
     * afterwards. */
    if (call->work != before)
        return;
    audit_log_if_export(call, reply->err);
    if (a.encoder) {
        struct http_answer *head = ARENA_NEW(&call->arena, struct http_answer);
        struct request *r = &call->rest->request;
        *head = a;
        r->author = arena_copy(&call->arena, r->author); /* the user may be deleted meanwhile */
        call_run_response_encoder(call, a.encoder, on_encoded, head);
    } else if (reply->err == ERR_OK) {
        send_rest_response(call, &a);
    } else {
        call_answer_http(call, &a);
    }
}

static void on_reply(struct call *call, const struct reply *reply)
{
    const struct rest_handler *handler = handler_of(call);
    if (!handler->replied) {
        call_answer_rest(call, reply);
        return;
    }
    /* The store request was admitted, and that covers the requests that the handler submits. */
    call->admitted |= reply->err == ERR_OK;
    handler->replied(call, reply);
}

const struct work_ops call_http_ops = { .known = call_dispatch_rest,
                                        .read = call_execute_after_read_index,
                                        .replied = on_reply };

/* A network thread parses a request before its caller is known, so that result is discarded if the
 * caller's key or project changes the request. */
static enum err parse_rest(struct call *call, const char **detail)
{
    struct project_role key;
    enum err e;
    bool completed = call_complete_request(call);
    if (call->preparsed && !call->rest && !call->waiter.dry_run && !completed) {
        call->rest = call->preparsed->rest;
        *detail = call->preparsed->detail;
        e = call->preparsed->err;
    } else {
        call->rest = arena_alloc(&call->arena, sizeof(*call->rest));
        e = rest_parse_request(&call->http, &call->arena, call->rest, detail);
    }
    if (e == ERR_OK && call_selected_project(call, &key))
        rest_key_complete_call(&key, call->rest, &call->arena);
    if (e == ERR_OK)
        short_names_inherit_secret(call->node->machine.kv, call->rest, &call->arena);
    if (e == ERR_OK && (e = call_check_fence_region(call)) != ERR_OK)
        *detail = NULL;
    return e;
}

static void rest_parsed(struct call *call);

void call_dispatch_rest(struct call *call)
{
    const struct http_request *r = &call->http;
    const char *detail = NULL;
    enum err e = login_check_body_size(call, r->body.len);
    if (e != ERR_OK) {
        call_refuse_http(call, e, NULL);
        return;
    }
    e = parse_rest(call, &detail);
    if (call->method && call->bounded) { /* confman's gRPC API has the limit in its metadata */
        call->rest->has_max_staleness = true;
        call->bounded = call->rest->request.serializable || call->rest->service;
    } else {
        call->bounded = call->rest->bounded;
        call->staleness_ms = call->rest->staleness_ms;
    }
    call->handler.ops = &call_http_ops;
    if (call->rest->change && call->rest->change->secrets)
        conn_mark_sensitive(call->conn);
    if (call->rest->secret) {
        conn_mark_sensitive(call->conn);
        slow_log_record_request_key(call, &call->rest->request);
    }
    call->rest->flags = config_get_flag_cache(call->node);
    struct span environment;
    const struct fval *unused;
    if (e == ERR_OK && rest_is_bulk_flag_request(call->rest, &environment, &unused))
        call->rest->ticket = url_ticket_create_for_flag_stream(call, environment);
    call_prepare_rest(call);
    if (e != ERR_OK)
        refuse_rest(call, e, detail);
    else if (!call_answer_unchecked_dry_run(call, NULL) &&
             !call->node->subsystems.hooks->regions->rest(call, rest_parsed))
        rest_parsed(call);
}

void call_dispatch_nested_rest(struct call *call, const struct http_request *r, bool dry_run)
{
    const char *detail = NULL;
    call->http = *r;
    call->waiter.dry_run = dry_run;
    audit_begin_attempt(call);
    enum err e = parse_rest(call, &detail);
    call_prepare_rest(call);
    if (e != ERR_OK)
        refuse_rest(call, e, detail);
    else
        rest_parsed(call);
}

bool call_plan_rest(struct call *call)
{
    const char *detail;
    enum err e = rest_plan_store_request(call->rest, call->node->machine.kv, &call->arena, &detail);
    if (e != ERR_OK)
        refuse_rest(call, e, detail);
    return e == ERR_OK;
}

static void plan_rest(struct call *call)
{
    if (call_plan_rest(call))
        handler_of(call)->start(call);
}

/* Canceling a membership change is not a write to the store, and must work without a quorum. */
static bool is_store_write(const struct call *call)
{
    return handler_of(call)->submits_writes &&
           rest_request_modifies_state(call->rest, &call->http) &&
           call->rest->request.type != REQUEST_MEMBER_CANCEL;
}

/* True if a read asks for the latest state, and must wait for a read index before its handler
 * starts. Reads of the store and of secrets wait later. */
static bool wants_latest_local_view(const struct call *call)
{
    const struct rest_call *rest = call->rest;
    if (!call_consistency_needs_read_index(call) || rest_request_modifies_state(rest, &call->http))
        return false;
    return (handler_of(call)->start != call_send_rest_to_store && !rest->secret) ||
           rest->request.type == REQUEST_STATUS;
}

static void plan_rest_caught_up(struct call *call)
{
    call_prepare_rest(call);
    plan_rest(call);
}

static void start_rest(struct call *call)
{
    if (is_store_write(call))
        call_submit_rest_write(call);
    else if (wants_latest_local_view(call))
        call_await_read_index_unauthenticated(call, plan_rest_caught_up);
    else
        plan_rest(call);
}

static const char *environment_error(struct call *call)
{
    return rest_check_named_environments(call->rest, call->node->machine.kv, &call->arena);
}

static void refuse_environment(struct call *call)
{
    call_prepare_rest(call);
    const char *why = environment_error(call);
    if (why)
        refuse_rest(call, ERR_ENVIRONMENT_MISSING, why);
    else
        start_rest(call);
}

/* A write in a wrong environment is refused before it is authorized, because a denial would hide
 * the mistake. It first waits for a read index, because its project may just have changed. */
static void rest_parsed(struct call *call)
{
    if (environment_error(call))
        call_await_read_index_unauthenticated(call, refuse_environment);
    else if (call->rest->fence)
        call_check_lock_fence(call, start_rest);
    else
        start_rest(call);
}

void call_end_download(struct call *call, enum err e)
{
    if (!call->conn || call->ended)
        return;
    if (e == ERR_OK && !call->method) {
        call_end_text_stream(call);
        return;
    }
    struct span id = call_request_id(call);
    if (e != ERR_OK)
        slog(SLOG_WARN, "a snapshot could not be sent", "error=%s request_id=\"%.*s\"",
             slog_quote(err_text(e)), SPAN_ARG(id));
    if (call->method) {
        call_end(call, e);
        return;
    }
    call_abort_response(call);
}
