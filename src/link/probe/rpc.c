/* Calls grpc.health.v1.Health/Check. Field 1 of the request is the service name. Field 1 of the
 * response is the status, where 1 means SERVING. */
#include "link/probe/probe_int.h"
#include "wire/grpc/grpc.h"

enum { RPC_MESSAGE_MAX = 4096, RPC_OUT_MAX = 65536 };

struct probe_grpc {
    struct alloc *alloc;
    struct h2 *h2;
    struct grpc_reader reader;
    struct buf text; /* the gRPC error message */
    int http, code;  /* HTTP and gRPC status; -1 until received */
    int serving;     /* the serving status in the response; -1 until received */
    bool over;
};

static void read_grpc_status(struct probe_grpc *r, const struct http_header *headers, size_t n)
{
    int code = grpc_status(headers, n, &r->text);
    r->code = code >= 0 ? code : r->code;
}

static void on_response(void *context, struct h2_stream *s, int status,
                        const struct http_header *headers, size_t n)
{
    struct probe_grpc *r = context;
    (void)s;
    r->http = status;
    read_grpc_status(r, headers, n);
}

static void read_response(struct probe_grpc *r, struct span message)
{
    uint64_t key, value = 0;
    r->serving = 0;
    if (message.len && span_varint(&message, &key) && key == 8 && span_varint(&message, &value))
        r->serving = value < 100 ? (int)value : 0;
}

static void on_data(void *context, struct h2_stream *s, struct span data)
{
    struct probe_grpc *r = context;
    struct span message;
    bool got = false;
    (void)s;
    if (grpc_reader_next(&r->reader, &data, RPC_MESSAGE_MAX, &message, &got) != ERR_OK)
        r->over = true;
    else if (got)
        read_response(r, message);
}

static void on_trailers(void *context, struct h2_stream *s, const struct http_header *headers,
                        size_t n)
{
    (void)s;
    read_grpc_status(context, headers, n);
}

static void on_end(void *context, struct h2_stream *s)
{
    (void)s;
    ((struct probe_grpc *)context)->over = true;
}

static void on_close(void *context, struct h2_stream *s, uint32_t code)
{
    (void)code;
    on_end(context, s);
}

static const struct h2_events events = { .on_response = on_response,
                                         .on_data = on_data,
                                         .on_trailers = on_trailers,
                                         .on_end = on_end,
                                         .on_close = on_close };

struct probe_grpc *probe_grpc_open(struct alloc *alloc, const struct probe_target *t,
                                   struct buf *out)
{
    struct probe_grpc *r = mem_zero(alloc, sizeof(*r));
    struct h2_limits limits;
    h2_limits_default(&limits);
    r->alloc = alloc;
    r->http = r->code = r->serving = -1;
    buf_open(&r->text, alloc);
    grpc_reader_open(&r->reader, alloc);
    r->h2 = h2_open(alloc, H2_CLIENT, &limits, &events, r);
    struct h2_stream *s =
        grpc_request(r->h2, t->authority, SPAN("/grpc.health.v1.Health/Check"), t->tls, SPAN_NONE);
    if (s) {
        struct buf *body = h2_write_begin(s);
        size_t start = grpc_message_begin(body);
        if (t->path.len) {
            buf_u8(body, 1 << 3 | 2);
            buf_sized(body, t->path);
        }
        grpc_message_end(body, start);
        h2_write_end(s, true);
    }
    h2_output(r->h2, out, RPC_OUT_MAX);
    return r;
}

void probe_grpc_close(struct probe_grpc *probe)
{
    h2_close(probe->h2);
    grpc_reader_close(&probe->reader);
    buf_close(&probe->text);
    mem_free(probe->alloc, probe, sizeof(*probe));
}

bool probe_grpc_receive(struct probe_grpc *probe, struct span in, struct buf *out)
{
    bool sound = h2_feed(probe->h2, in) == ERR_OK;
    h2_output(probe->h2, out, RPC_OUT_MAX);
    return probe->over || !sound;
}

enum probe_verdict probe_grpc_get_result(const struct probe_grpc *probe, bool status_only,
                                         struct buf *output)
{
    static const char *const states[] = { "UNKNOWN", "SERVING", "NOT_SERVING", "SERVICE_UNKNOWN" };
    if (probe->code == 0 && probe->serving == 1) {
        buf_text(output, "success");
        return PROBE_PASSES;
    }
    if (probe->code > 0) {
        buf_format(output, "status %d: ", probe->code);
        buf_span(output, status_only ? SPAN(PROBE_WITHHELD) : buf_all(&probe->text));
    } else if (probe->code == 0 && probe->serving >= 0) {
        buf_format(output, "it is %s",
                   probe->serving < 4 ? states[probe->serving] : "in an unknown state");
    } else if (probe->http > 0 && probe->http != 200) {
        buf_format(output, "the response is HTTP %d, not gRPC", probe->http);
    } else {
        buf_text(output, "the response is not gRPC");
    }
    return PROBE_FAILS;
}
