/* The TCP connections of the agent's clients, for HTTP, HTTPS and DNS. */
#include "agent/host/host_int.h"

enum {
    READ_BYTES = 16384,
    /* Stop reading from a client once this much of its input is buffered. */
    AHEAD_BYTES_MAX = 256 << 10,
    CLIENT_IDLE_MS = 120000,
    /* How long the connection is kept after the client has shut down its sending side. The client
     * may still be waiting for a response, but it may also have disconnected. The agent cannot tell
     * which, so the time is short. */
    HALF_CLOSED_MS = 5000,
    LINGER_MS = 5000, /* how long input is read and discarded after refusing a request */
    ACCEPT_PAUSE_MS = 100,
};

static void close_client(void *context)
{
    struct agent_client *c = context;
    struct agent *a = c->agent;
    if (c->pending)
        c->cancel(c->pending);
    loop_timer_clear(a->loop, &c->resume);
    loop_timer_clear(a->loop, &c->idle);
    loop_unwatch(a->loop, c->fd);
    tcp_close(c->fd);
    if (c->http)
        http1_close(c->http);
    if (c->tls)
        tls_close(c->tls);
    a->n_guests -= c->tls != NULL;
    buf_close(&c->wire);
    buf_close(&c->in);
    buf_close(&c->out);
    *c->place = c->next;
    if (c->next)
        c->next->place = c->place;
    a->n_clients--;
    mem_free(&cli_heap, c, sizeof(*c));
}

/* Writes as much of the pending output as the socket accepts. Returns false if the connection is
 * broken. */
static bool flush(struct agent_client *c)
{
    struct buf *out = c->tls ? &c->wire : &c->out;
    if (c->tls && c->out.len) {
        if (tls_write(c->tls, buf_all(&c->out), &c->wire) != ERR_OK)
            return false;
        buf_shrink(&c->out, 0);
    }
    while (c->sent < out->len) {
        long n = tcp_write(c->fd, span_from(buf_all(out), c->sent));
        if (n < 0)
            return n == TCP_AGAIN;
        c->sent += (size_t)n;
    }
    buf_shrink(out, 0);
    c->sent = 0;
    return true;
}

static bool has_output(const struct agent_client *c)
{
    return c->out.len || c->wire.len;
}

static void await_events(struct agent_client *c)
{
    bool reads = !c->input_ended && c->in.len < AHEAD_BYTES_MAX &&
                 !(c->tls && has_output(c)); /* TLS answers some input by itself. */
    loop_change(c->agent->loop, c->fd, (reads ? LOOP_READ : 0) | (has_output(c) ? LOOP_WRITE : 0));
    if (c->pending && !c->input_ended)
        loop_timer_clear(c->agent->loop, &c->idle);
    else
        agent_set_timer(c->agent, &c->idle, c->pending ? HALF_CLOSED_MS : CLIENT_IDLE_MS,
                        close_client, c);
}

/* Discards the rest of a refused request. Closing at once would reset the connection, and a client
 * that is still sending would not get the response. */
static void linger(struct agent_client *c)
{
    if (!tcp_end(c->fd)) {
        close_client(c);
        return;
    }
    c->lingers = true;
    buf_shrink(&c->in, 0);
    loop_timer_clear(c->agent->loop, &c->resume);
    loop_change(c->agent->loop, c->fd, LOOP_READ);
    agent_set_timer(c->agent, &c->idle, LINGER_MS, close_client, c);
}

static void advance(void *context)
{
    struct agent_client *c = context;
    bool ok = flush(c), more = true;
    while (ok && more && c->in.len && !c->pending && !has_output(c) && !c->closing) {
        more = c->http ? agent_http_handle_next_request(c) : agent_dns_handle_next_query(c);
        ok = flush(c);
    }
    c->closing = c->closing || (c->input_ended && !c->pending && !has_output(c));
    if (!ok || (c->closing && !has_output(c))) {
        if (ok && c->http && c->in.len && !c->input_ended)
            linger(c);
        else
            close_client(c);
        return;
    }
    if (!c->in.len)
        buf_shrink(&c->in, 0);
    await_events(c);
}

void agent_client_finish_response(struct agent_client *c)
{
    c->pending = NULL;
    agent_set_timer(c->agent, &c->resume, 0, advance, c);
}

/* Appends the plain text of `input` to c->in. After a TLS error, only the alert is still sent. */
static void take_input(struct agent_client *c, struct span input)
{
    bool ended = false;
    if (!c->tls)
        buf_span(&c->in, input);
    else if (!c->closing && tls_feed(c->tls, input, &c->in, &c->wire, &ended) != ERR_OK)
        c->closing = true;
    c->input_ended = c->input_ended || ended;
}

static void on_ready(void *context, int fd, int events)
{
    struct agent_client *c = context;
    uint8_t input[READ_BYTES];
    long n = events & LOOP_READ ? tcp_read(fd, input, sizeof(input)) : TCP_AGAIN;
    if (n == TCP_GONE || (events & LOOP_BROKEN) || (c->lingers && n == 0)) {
        close_client(c);
        return;
    }
    if (c->lingers)
        return;
    c->input_ended = c->input_ended || n == 0;
    if (n > 0)
        take_input(c, span_of(input, (size_t)n));
    advance(c);
}

static void set_accepting(struct agent *a, int events)
{
    loop_change(a->loop, a->http_fd, events);
    if (a->https_fd >= 0)
        loop_change(a->loop, a->https_fd, events);
    if (a->dns_fd >= 0)
        loop_change(a->loop, a->dns_fd, events);
}

static struct tls *open_tls(struct agent *a)
{
    char why[TLS_WHY_MAX];
    bool again;
    if (tls_context_refresh(a->https, &again, why) != ERR_OK)
        AGENT_LOG("--listen-https keeps its earlier certificate: %s", why);
    a->n_guests++;
    return tls_open(a->https, NULL);
}

static void accept_again(void *context)
{
    set_accepting(context, LOOP_READ);
}

static void on_connection(void *context, int listener, int events)
{
    static const struct http1_limits limits = { .head_bytes_max = 64 << 10,
                                                .headers_max = 100,
                                                .body_bytes_max = AGENT_REQUEST_BYTES_MAX };
    struct agent *a = context;
    int fd = a->n_clients < AGENT_CLIENTS_MAX ? tcp_accept(listener) : -2;
    (void)events;
    /* The connection limit is reached or accept has failed, so stop accepting for a while. New
     * clients wait in the listen backlog. */
    if (fd == -2) {
        a->metrics.overloads++;
        set_accepting(a, 0);
        agent_set_timer(a, &a->accept_again, ACCEPT_PAUSE_MS, accept_again, a);
    }
    if (fd < 0)
        return;
    if (listener == a->https_fd && a->n_guests == AGENT_GUESTS_MAX) {
        a->metrics.overloads++;
        tcp_close(fd);
        return;
    }
    struct agent_client *c = mem_zero(&cli_heap, sizeof(*c));
    *c = (struct agent_client){ .agent = a, .next = a->clients, .place = &a->clients, .fd = fd };
    if (c->next)
        c->next->place = &c->next;
    a->clients = c;
    a->n_clients++;
    c->http = listener != a->dns_fd ? http1_open(&cli_heap, &limits) : NULL;
    c->tls = listener == a->https_fd ? open_tls(a) : NULL;
    buf_open(&c->wire, &cli_heap);
    buf_open(&c->in, &cli_heap);
    buf_open(&c->out, &cli_heap);
    loop_watch(a->loop, fd, LOOP_READ, on_ready, c);
    advance(c);
}

void agent_start_serving_clients(struct agent *a)
{
    loop_watch(a->loop, a->http_fd, LOOP_READ, on_connection, a);
    if (a->https_fd >= 0)
        loop_watch(a->loop, a->https_fd, LOOP_READ, on_connection, a);
    if (!a->udp)
        return;
    loop_watch(a->loop, a->dns_fd, LOOP_READ, on_connection, a);
    loop_watch(a->loop, udp_fd(a->udp), LOOP_READ, agent_dns_on_udp_readable, a);
}

static void close_listener(struct agent *a, int *fd)
{
    if (*fd < 0)
        return;
    if (a->serving)
        loop_unwatch(a->loop, *fd);
    tcp_unlisten(*fd);
    *fd = -1;
}

void agent_close_all_clients(struct agent *a)
{
    while (a->clients)
        close_client(a->clients);
    agent_dns_close(a);
    loop_timer_clear(a->loop, &a->accept_again);
    close_listener(a, &a->http_fd);
    close_listener(a, &a->https_fd);
    close_listener(a, &a->dns_fd);
    if (a->udp && a->serving)
        loop_unwatch(a->loop, udp_fd(a->udp));
    if (a->udp)
        udp_close(a->udp);
    a->udp = NULL;
}
