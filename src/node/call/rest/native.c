/* Calls of confman's native gRPC services, which are translated to REST requests (api/confman). */
#include "api/http/dry_run.h"
#include "api/confman/confman.h"
#include "node/call/call_int.h"
#include "node/call/encode.h"

static bool is_write_with_conditional_header(const struct call *call,
                                             const struct http_request *head)
{
    struct span value;
    const char *name = call->method->name;
    return (strcmp(name, "Set") == 0 || strcmp(name, "Delete") == 0) &&
           (http_header_find(head, "if-match", &value) ||
            http_header_find(head, "if-none-match", &value));
}

/* Saves these parts of the request headers, for use when the gRPC message arrives:
 * - X-Confman-Client, which determines the client's wave in a rollout.
 * - X-Confman-Environment, so that a write which relies on it is refused, as in REST.
 * - X-Confman-Reason, for the audit log.
 * - X-Confman-Fence, which makes a write depend on a lock.
 * - Whether a header asks for a dry run or a conditional write. Such a call will be refused. */
void call_native_grpc_on_headers(struct call *call, const struct http_request *head)
{
    static const char *const names[] = { "x-confman-client", "x-confman-environment",
                                         "x-confman-reason", "x-confman-fence" };
    enum { NAMES = sizeof(names) / sizeof(*names) };
    if (http_wants_dry_run(head, &call->arena))
        call->http.query = SPAN("dry_run=true");
    else if (is_write_with_conditional_header(call, head))
        call->http.query = SPAN("conditional");
    struct http_header *kept = ARENA_ARRAY(&call->arena, struct http_header, 1 + NAMES);
    size_t n = 0;
    struct span value;
    kept[n++] = (struct http_header){ SPAN("content-type"), SPAN("application/json") };
    for (size_t i = 0; i < NAMES; i++)
        if (http_header_find(head, names[i], &value))
            kept[n++] =
                (struct http_header){ span_text(names[i]), arena_copy(&call->arena, value) };
    call->http.headers = kept;
    call->http.header_count = n;
}

void call_native_grpc_on_message(struct call *call, struct span message)
{
    const char *detail;
    struct http_request head = call->http;
    if (head.query.len) {
        call_finish(call, err_grpc(ERR_BAD_REQUEST),
                    span_is(head.query, "conditional")
                        ? "this API has no if-match or if-none-match; use the field if_version, "
                          "if the request has one"
                        : "this API has no dry_run; REST has one");
        return;
    }
    enum err e =
        native_grpc_request_to_rest(call->method, message, &call->arena, &call->http, &detail);
    if (head.header_count) {
        call->http.headers = head.headers;
        call->http.header_count = head.header_count;
    }
    if (e == ERR_OK)
        call_dispatch_rest(call);
    else
        call_finish(call, err_grpc(e), detail ? detail : err_text(e));
}

bool call_is_native_grpc(const struct call *call)
{
    return call->method && call->method->api == GRPC_CONFMAN;
}

static void send_message(struct call *call, struct span message)
{
    buf_span(call_message_begin(call), message);
    call_message_end(call);
}

static void finish_unary_call(struct call *call, enum err e)
{
    if (e == ERR_OK)
        call_finish(call, 0, "");
    else if (e == ERR_BODY_NOT_JSON)
        call_finish(call, 13, "the response could not be encoded");
    else
        call_finish(call, err_grpc(e), err_native_text(e));
}

enum err call_native_grpc_send_json(struct call *call, struct span json)
{
    struct buf b;
    buf_open(&b, &call->node->alloc);
    enum err e = native_grpc_response_from_rest(call->method, json, &b);
    if (e == ERR_OK)
        send_message(call, buf_all(&b));
    if (b.len)
        mem_wipe(b.data, b.len);
    buf_close(&b);
    return e;
}

enum err call_send_event_using_encoding_cache(struct call *call, struct span text,
                                              struct map *cache, struct arena *arena)
{
    if (!call_is_native_grpc(call))
        return call_send_text(call, text);
    struct encoded *message = map_get(cache, (uintptr_t)text.data);
    if (!message) {
        struct buf b;
        buf_open(&b, arena->alloc);
        message = ARENA_NEW(arena, struct encoded);
        message->err = native_grpc_response_from_rest(call->method, text, &b);
        message->body = arena_take(arena, &b);
        map_set(cache, (uintptr_t)text.data, message);
    }
    if (message->err == ERR_OK)
        send_message(call, message->body);
    return message->err;
}

/* ---- large lists of configs, which a worker thread converts ---- */

enum { LARGE_LIST_BYTES = 256 << 10 };

struct list_encoder {
    struct encoder encoder;
    const struct grpc_method *method;
    struct span json;
};

static struct encoded encode_list(const struct encoder *e, size_t budget, struct arena *arena)
{
    const struct list_encoder *x = (const struct list_encoder *)e;
    struct buf b;
    (void)budget;
    buf_open(&b, arena->alloc);
    enum err err = native_grpc_response_from_rest(x->method, x->json, &b);
    return (struct encoded){ .err = err, .body = arena_take(arena, &b) };
}

static void on_list_encoded(struct call *call, void *context, const struct encoded *result)
{
    (void)context;
    if (result->err == ERR_OK)
        send_message(call, result->body);
    if (!call->ended)
        finish_unary_call(call, result->err);
}

/* Hands a large Configs/List response to an encoder that can run on a worker thread. Returns false
 * if the caller must convert and send the response itself.
 *
 * The encoder delays the response, so it is used only if the call's current work item is the
 * protocol handler. Other work items expect the call to end as soon as they respond. */
static bool convert_on_worker(struct call *call, struct span json)
{
    if (json.len <= LARGE_LIST_BYTES || call->work != &call->handler ||
        strcmp(call->method->path, "/confman.v1.Configs/List") != 0)
        return false;
    struct list_encoder *x = ARENA_NEW(&call->arena, struct list_encoder);
    *x = (struct list_encoder){ .encoder = { .encode = encode_list, .input_bytes = json.len },
                                .method = call->method,
                                .json = arena_copy(&call->arena, json) };
    call_run_response_encoder(call, &x->encoder, on_list_encoded, NULL);
    return true;
}

void call_native_grpc_respond(struct call *call, const struct http_answer *a)
{
    const char *text;
    if (a->status >= 300) {
        int code = native_grpc_status_from_rest(a->status, a->body, &call->arena, &text);
        call_finish(call, code, text);
        return;
    }
    if (convert_on_worker(call, a->body))
        return;
    enum err e = call_native_grpc_send_json(call, a->body.len ? a->body : SPAN("{}"));
    if (!call->ended)
        finish_unary_call(call, e);
}
