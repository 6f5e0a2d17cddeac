/* Calls that another region has forwarded. Each gets its own connection without a socket, so the
 * API handlers treat it like any other call. */
#include "node/call/call_int.h"

struct call *call_create_for_forwarded_request(struct node *n, struct forwarded_call *r,
                                               struct span user)
{
    struct call *call = call_new(&(struct conn){ .node = n });
    struct conn *c = call->conn = ARENA_NEW(&call->arena, struct conn);
    *c = (struct conn){ .node = n, .relay = r, .call = call };
    c->from = (struct origin){ .fd = -1, .local = true, .relayed = true };
    call->from = &c->from;
    buf_open(&c->relayed, &n->alloc);
    buf_open(&c->from.author, &n->alloc);
    buf_span(&c->from.author, user);
    return call;
}

static void run_method(struct call *call)
{
    const struct grpc_method *m = grpc_method_find(call->http.path);
    if (!m || m->kind != GRPC_UNARY) {
        call_relay_grpc_status(call, 12, "only unary calls are forwarded");
        return;
    }
    call->method = m;
    call->handler.ops = &call_grpc_ops;
    call->http.method = SPAN("POST");
    enum err e = call_begin_grpc_method(call, &call->http);
    if (e == ERR_OK)
        call_handle_grpc_message(call, call->http.body, NULL);
    else
        call_end(call, e);
}

void call_run_or_refuse_forwarded_request(struct call *call, enum err refusal)
{
    bool grpc = span_is(call->http.method, RELAY_GRPC);
    if (refusal && grpc)
        call_relay_grpc_status(call, err_grpc(refusal), err_text(refusal));
    else if (refusal)
        call_end(call, refusal);
    else if (grpc)
        run_method(call);
    else
        call_dispatch_rest(call);
}

void call_relay_http_response(struct call *call, const struct http_answer *a)
{
    struct conn *c = call->conn;
    call->ended = true;
    c->relay->answered(c->relay, a);
    call_on_disconnect(call);
    admit_release_conn(c);
    login_clear_conn_cache(&c->from);
    buf_close(&c->from.author);
    buf_close(&c->relayed);
}

void call_relay_grpc_status(struct call *call, int code, const char *text)
{
    struct span body = code ? span_text(text) : buf_all(&call->conn->relayed);
    call_relay_http_response(call,
                             &(struct http_answer){ .status = RELAY_GRPC_OK + code, .body = body });
}

void call_save_forwarded_error_for_audit(struct call *call, enum err e)
{
    if (call->conn && call->conn->relay && !call->ended && call->conn->relay->refusal == ERR_OK)
        call->conn->relay->refusal = e;
}
