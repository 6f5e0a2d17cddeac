/* Turns input bytes into events. The first bytes select the protocol, whose parser gets the
 * rest. */
#include "api/http/dry_run.h"
#include "api/http/http.h"
#include "api/http/request_id.h"
#include "base/check.h"
#include "node/net/net_int.h"

static const struct span preface = { (const uint8_t *)"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n", 24 };

/* Restarts the keepalive timeout, unless we have sent a WebSocket close frame. From then on, input
 * must not extend the timeout. */
void transport_restart_keepalive_timeout(struct transport *t)
{
    if (t->ws && ws_ending(t->ws))
        return;
    t->since_ms = loop_now_ms(t->on->loop);
    t->pinged = false;
}

/* ---- HTTP/1.1 ---- */

static http_error_encoder *error_encoder(const struct transport *t, enum err e)
{
    const struct net_options *o = t->on->options;
    if (t->encode_error)
        return t->encode_error;
    /* The error format depends on the API, which is found from the request's path. The path is
     * reliably known only for ERR_BODY_TOO_LARGE, so other errors use the default format. */
    if (e != ERR_BODY_TOO_LARGE)
        return http_build_error;
    return o->find_error_encoder(o->context, http1_refused_head(t->http1)->path);
}

void transport_refuse_http1(struct transport *t, enum err e)
{
    struct net_loop *l = t->on;
    struct net_date_header date = { 0 };
    struct http_answer a;
    struct arena arena;
    arena_open(&arena, l->alloc);
    const char *detail = e == ERR_BODY_TOO_LARGE ? net_state_body_limit(l->options, &arena) : NULL;
    error_encoder(t, e)(e, detail, &arena, &a);
    a.headers[a.header_count++] = net_date_header(&date, loop_wall_ms(l->loop));
    uint8_t id[REQUEST_ID_DIGITS];
    struct span request_id = SPAN_NONE;
    if (e == ERR_BODY_TOO_LARGE)
        request_id = request_id_from_headers(http1_refused_head(t->http1));
    if (!request_id.len)
        request_id = request_id_format(loop_random(), loop_random(), id);
    http_answer_add_header(&a, REQUEST_ID_HEADER, request_id);
    if (e == ERR_BODY_TOO_LARGE)
        l->events->oversized(t->conn, http1_refused_head(t->http1), request_id);
    http1_respond(t->http1, a.status, a.headers, a.header_count, a.body, false,
                  transport_get_output_buffer(t));
    arena_close(&arena);
    net_counter_add(l, NET_PROTOCOL_ERRORS, 1);
    t->closing = true;
}

static void feed_http1(struct transport *t, struct span *in)
{
    struct http_request request;
    size_t used;
    while (in->len && !t->busy && !t->closing && transport_unsent_bytes(t) < OUTPUT_BYTES) {
        http1_set_body_limit(t->http1, t->on->options->body_bytes_max);
        enum err e = http1_feed(t->http1, *in, &used);
        *in = span_from(*in, used);
        if (e != ERR_OK) {
            transport_refuse_http1(t, e);
            return;
        }
        if (http1_wants_continue(t->http1))
            buf_text(transport_get_output_buffer(t), "HTTP/1.1 100 Continue\r\n\r\n");
        if (!http1_request(t->http1, &request))
            continue;
        t->busy = true;
        t->conn->keep_alive = http1_keep_alive(t->http1);
        t->conn->can_stream = http1_can_stream(t->http1);
        t->on->events->request(t->conn, &request, NULL);
    }
}

/* ---- WebSocket ---- */

static void on_text(void *context, struct span text)
{
    struct transport *t = context;
    t->on->events->text(t->conn, text);
}

void transport_begin_websocket(struct transport *t, const struct ws_limits *limits)
{
    t->ws = ws_open(t->on->alloc, limits, on_text, t);
    t->protocol = PROTOCOL_WEBSOCKET;
    t->since_ms = loop_now_ms(t->on->loop);
    /* Close the WebSocket if the client had already shut down its sending side while the upgrade
     * request was being handled. */
    t->closing = t->closing || t->peer_half_closed;
}

static void feed_ws(struct transport *t, struct span *in)
{
    transport_restart_keepalive_timeout(t);
    enum err e = ws_feed(t->ws, *in, transport_get_output_buffer(t));
    *in = SPAN_NONE;
    if (e != ERR_OK || ws_done(t->ws))
        t->closing = true;
}

/* ---- HTTP/2 ---- */

static void on_request(void *context, struct h2_stream *h2, const struct http_request *http)
{
    struct transport *t = context;
    struct net_head head = { .http = http, .grpc = grpc_is(http) };
    struct net_stream *s = t->on->events->stream(t->conn);
    struct span path = http->path;
    bool dry_run = http_strip_dry_run_prefix(&path);
    head.method = head.grpc ? grpc_method_find(path) : NULL;
    if (dry_run && head.method &&
        (head.method->api != GRPC_ETCD || head.method->kind != GRPC_UNARY))
        head.method = NULL;
    s->conn = t->conn;
    s->h2 = h2;
    s->has_messages = head.method != NULL;
    grpc_reader_open(&s->reader, t->on->pool);
    h2_stream_set_user(h2, s);
    t->on->events->head(s, &head);
}

static void on_data(void *context, struct h2_stream *h2, struct span data)
{
    const struct net_loop *l = ((struct transport *)context)->on;
    struct net_stream *s = h2_stream_user(h2);
    struct span message;
    bool got = true;
    if (!s->has_messages && !s->finished)
        l->events->data(s, data);
    while (s->has_messages && got && !s->finished) {
        enum err e =
            grpc_reader_next(&s->reader, &data, l->options->message_bytes_max, &message, &got);
        if (e != ERR_OK) {
            s->finished = true;
            l->events->broken(s, e);
        } else if (got) {
            l->events->message(s, message, NULL);
        }
    }
}

static void on_end(void *context, struct h2_stream *h2)
{
    struct transport *t = context;
    t->on->events->end(h2_stream_user(h2));
}

static void on_close(void *context, struct h2_stream *h2, uint32_t code)
{
    struct transport *t = context;
    struct net_stream *s = h2_stream_user(h2);
    (void)code;
    grpc_reader_close(&s->reader);
    t->on->events->closed(s);
}

static const struct h2_events h2_events = {
    .on_request = on_request, .on_data = on_data, .on_end = on_end, .on_close = on_close
};

static void feed_h2(struct transport *t, struct span *in)
{
    transport_restart_keepalive_timeout(t);
    h2_clock(t->h2, t->since_ms);
    struct span payloads[NET_PREVIEW_MAX];
    if (t->on->events->preview)
        t->on->events->preview(t->conn, payloads,
                               h2_peek_data(t->h2, *in, payloads, NET_PREVIEW_MAX));
    enum err e = h2_feed(t->h2, *in);
    *in = SPAN_NONE;
    transport_mark_dirty(t);
    if (e != ERR_OK) {
        net_counter_add(t->on, NET_PROTOCOL_ERRORS, 1);
        t->closing = true;
    }
}

/* ---- all protocols ---- */

/* Detects the protocol from the first bytes: the HTTP/2 preface or a request line (RFC 9113 3.3).
 * Returns false if more bytes are needed. */
static bool detect_protocol(struct transport *t, struct span in)
{
    struct net_loop *l = t->on;
    size_t n = in.len < preface.len ? in.len : preface.len;
    bool h2 = span_equal(span_of(in.data, n), span_of(preface.data, n));
    if (h2 && n < preface.len)
        return false;
    t->protocol = h2 ? PROTOCOL_HTTP2 : PROTOCOL_HTTP1;
    if (h2)
        t->h2 = h2_open(l->pool, H2_SERVER, &l->options->h2, &h2_events, t);
    else
        t->http1 = http1_open(l->alloc, &l->http1);
    return true;
}

static void feed_once(struct transport *t, struct span *in)
{
    switch (t->protocol) {
    case PROTOCOL_NEW:
        CHECK(false);
        return;
    case PROTOCOL_HTTP1:
        feed_http1(t, in);
        return;
    case PROTOCOL_HTTP2:
        feed_h2(t, in);
        return;
    case PROTOCOL_WEBSOCKET:
        feed_ws(t, in);
        return;
    }
}

/* Parses bytes received on the connection. Input that cannot be parsed yet, such as a pipelined
 * HTTP/1.1 request, is buffered. */
void transport_parse_input(struct transport *t, struct span in)
{
    if (t->in.len) {
        buf_span(&t->in, in);
        in = buf_all(&t->in);
    }
    struct span rest = in;
    if (t->protocol != PROTOCOL_NEW || detect_protocol(t, in)) {
        while (rest.len && !t->closing) {
            size_t before = rest.len;
            feed_once(t, &rest);
            if (rest.len == before)
                break;
        }
    }
    if (t->in.len)
        buf_consume(&t->in, t->in.len - rest.len);
    else
        buf_span(&t->in, rest);
    if (!t->in.len)
        buf_close(&t->in);
    else if (t->in.len >= INPUT_BYTES && t->events & LOOP_READ)
        /* The input buffer is full. Schedule a flush, which stops polling the socket for input. */
        transport_mark_dirty(t);
}

void transport_parse_buffered_input(struct transport *t)
{
    size_t waits = t->in.len;
    if (t->closing || t->gone)
        return;
    transport_parse_input(t, SPAN_NONE);
    if (t->in.len != waits)
        t->on->again = true; /* the parsed request may have queued work for the next iteration */
}
