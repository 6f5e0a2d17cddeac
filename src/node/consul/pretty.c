/* Indents Consul's responses for ?pretty. A worker thread indents the large ones. */
#include "node/call/encode.h"
#include "node/consul/consul_int.h"

/* The largest response body that ?pretty indents. It is limited because indentation can make a body
 * five times as large, and the core thread has to copy the result to the connection. */
enum { PRETTY_BYTES_MAX = 32 << 20 };

struct indenter {
    struct encoder encoder;    /* must be first */
    struct http_answer answer; /* a copy in the call's arena */
};

static struct encoded indent(const struct encoder *e, size_t budget, struct arena *arena)
{
    struct buf b;
    (void)budget;
    buf_open(&b, arena->alloc);
    consul_indent_json(((const struct indenter *)e)->answer.body, &b);
    return (struct encoded){ .body = arena_take(arena, &b) };
}

static void on_indented(struct call *call, void *context, const struct encoded *result)
{
    struct http_answer a = ((const struct indenter *)context)->answer;
    if (result->err == ERR_OK)
        a.body = result->body;
    if (result->err == ERR_OK || consul_of(call)->request.writes)
        call_answer_http(call, &a);
    else
        call_end(call, result->err);
}

void consul_respond_with_pretty_json(struct call *call, const struct http_answer *a)
{
    if (a->body.len > PRETTY_BYTES_MAX) {
        struct http_answer refusal;
        consul_build_text_response(413, SPAN("The response is too large to indent: remove ?pretty"),
                                   &refusal);
        /* If the request is a write, it has already been applied and must not get an error. Its
         * response is sent without indentation instead. */
        bool writes = consul_of(call)->request.writes;
        call_answer_http(call, writes ? a : &refusal);
        return;
    }
    struct indenter *x = ARENA_NEW(&call->arena, struct indenter);
    *x = (struct indenter){ .encoder = { .encode = indent, .input_bytes = a->body.len },
                            .answer = *a };
    x->answer.body = arena_copy(&call->arena, a->body);
    for (size_t i = 0; i < a->header_count; i++)
        x->answer.headers[i].value = arena_copy(&call->arena, a->headers[i].value);
    call_run_response_encoder(call, &x->encoder, on_indented, x);
}
