/* Serves /ready and /metrics on the --status address. Envoy's admin interface is not exposed; it
 * stays on its unix socket. */
#include "agent/sidecar/sidecar.h"
#include "base/text.h"
#include "cli/output.h"
#include "io/tcp/tcp.h"

enum { CONNS_MAX = 64, CONN_TIMEOUT_MS = 10000, HEAD_MAX = 8192 };

struct status_conn {
    struct xds_relay *relay;
    int fd;
    struct buf bytes; /* holds the request, and later the response */
    bool answered;
    struct loop_timer deadline;
};

static void metric(struct buf *out, const char *name, const char *help, int64_t value)
{
    buf_format(
        out,
        "# HELP confman_sidecar_%s %s\n# TYPE confman_sidecar_%s %s\nconfman_sidecar_%s %lld\n",
        name, help, name, strstr(name, "_total") ? "counter" : "gauge", name, (long long)value);
}

static const char *write_page(struct xds_relay *r, struct span request, struct buf *out)
{
    const struct sidecar_shared *shared = r->sidecar->shared;
    int64_t now_s = loop_wall_ms(r->loop) / 1000;
    bool get = span_is(span_cut(&request, ' '), "GET"), ready = shared->ready;
    struct span target = span_cut(&request, ' '), path = span_cut(&target, '?');
    if (get && span_is(path, "/ready")) {
        buf_text(out, ready ? "ready\n" : "not ready\n");
        return ready ? "200 OK" : "503 Service Unavailable";
    }
    if (!get || !span_is(path, "/metrics")) {
        buf_text(out, "this address answers GET /ready and GET /metrics\n");
        return "404 Not Found";
    }
    metric(out, "certificate_seconds",
           "Time until the certificate that Envoy has acknowledged expires.",
           shared->until_s ? shared->until_s - now_s : 0);
    metric(out, "configuration_age_seconds", "Time since a member was last connected.",
           now_s - r->current_s);
    metric(out, "rejected_total", "Responses that Envoy has rejected.", r->rejected);
    metric(out, "envoy_restarts_total", "Number of times that Envoy has exited unexpectedly.",
           shared->restarts);
    sidecar_send_http(r->sidecar->admin, "GET", "/stats/prometheus?usedonly", out);
    return "200 OK";
}

static void close_conn(void *context)
{
    struct status_conn *v = context;
    loop_timer_clear(v->relay->loop, &v->deadline);
    loop_unwatch(v->relay->loop, v->fd);
    tcp_close(v->fd);
    buf_close(&v->bytes);
    v->relay->n_visitors--;
    mem_free(&cli_heap, v, sizeof(*v));
}

static void respond(struct status_conn *v)
{
    struct buf body;
    buf_open(&body, &cli_heap);
    const char *status = write_page(v->relay, buf_all(&v->bytes), &body);
    buf_reset(&v->bytes);
    buf_format(&v->bytes,
               "HTTP/1.1 %s\r\ncontent-type: text/plain; version=0.0.4\r\ncontent-length: "
               "%zu\r\nconnection: close\r\n\r\n",
               status, body.len);
    buf_span(&v->bytes, buf_all(&body));
    buf_close(&body);
    v->answered = true;
    loop_change(v->relay->loop, v->fd, LOOP_WRITE);
}

static void on_ready(void *context, int fd, int events)
{
    struct status_conn *v = context;
    struct buf *b = &v->bytes;
    long n =
        v->answered ? tcp_write(fd, buf_all(b)) : tcp_read(fd, buf_room(b, HEAD_MAX), HEAD_MAX);
    (void)events;
    if (n == TCP_AGAIN)
        return;
    if (n <= 0 || (v->answered ? (size_t)n == b->len : b->len > HEAD_MAX)) {
        close_conn(v);
    } else if (v->answered) {
        buf_consume(b, (size_t)n);
    } else {
        b->len += (size_t)n;
        if (memmem(b->data, b->len, "\r\n\r\n", 4))
            respond(v);
    }
}

void xds_relay_accept_status_conn(void *relay, int fd, int events)
{
    struct xds_relay *r = relay;
    int accepted = tcp_accept(fd);
    (void)events;
    if (accepted < 0)
        return;
    struct status_conn *v = mem_zero(&cli_heap, sizeof(*v));
    *v = (struct status_conn){ .relay = r,
                               .fd = accepted,
                               .deadline = { .callback = close_conn, .context = v } };
    buf_open(&v->bytes, &cli_heap);
    loop_watch(r->loop, accepted, LOOP_READ, on_ready, v);
    loop_timer_set(r->loop, &v->deadline, loop_now_ms(r->loop) + CONN_TIMEOUT_MS);
    if (++r->n_visitors > CONNS_MAX)
        close_conn(v);
}
