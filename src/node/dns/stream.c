/* DNS over TCP (RFC 7766), which clients use to repeat a query whose UDP response was truncated. */
#include "node/dns/dns_int.h"
#include "base/check.h"

enum { ACCEPT_AT_ONCE = 16 };

static void close_stream(struct dns_stream *s)
{
    struct dns_server *d = s->server;
    if (s->waiter)
        dns_forward_on_tcp_client_closed(s->waiter);
    loop_unwatch(d->node->loop, s->fd);
    tcp_close(s->fd);
    buf_close(&s->out);
    *s->place = s->next;
    if (s->next)
        s->next->place = s->place;
    d->n_streams--;
    mem_free(&d->node->alloc, s, sizeof(*s));
}

/* Writes as much buffered output as the socket accepts. Returns false if the connection is
 * broken. */
static bool flush(struct dns_stream *s)
{
    while (s->sent < s->out.len) {
        long n = tcp_write(s->fd, span_from(buf_all(&s->out), s->sent));
        if (n == TCP_AGAIN)
            return true;
        if (n < 0)
            return false;
        s->sent += (size_t)n;
        s->since_ms = loop_now_ms(s->server->node->loop);
    }
    buf_shrink(&s->out, 0);
    s->sent = 0;
    return true;
}

/* Sends the `len` bytes of response at offset 2 of the server's `buffer`, after writing the
 * length prefix in front of them. Returns false if the connection is broken. */
static bool respond(struct dns_stream *s, size_t len)
{
    uint8_t *buffer = s->server->buffer;
    buffer[0] = (uint8_t)(len >> 8);
    buffer[1] = (uint8_t)len;
    buf_put(&s->out, buffer, len + 2);
    return flush(s);
}

/* Answers buffered queries while the client keeps reading, a few in each loop iteration. Returns
 * false on invalid input or a broken connection. */
static bool answer_queries(struct dns_stream *s)
{
    enum { QUERIES_AT_ONCE = 8 };
    size_t at = 0, count = 0;
    struct dns_client client = { .from = s->from, .stream = s };
    s->paused = false;
    while (!s->out.len && !s->waiter && s->came - at >= 2) {
        size_t len = (size_t)(s->in[at] << 8 | s->in[at + 1]);
        if (len > DNS_STREAM_BYTES)
            return false;
        if (s->came - at - 2 < len)
            break;
        s->paused = count++ == QUERIES_AT_ONCE;
        if (s->paused)
            break;
        size_t n = dns_server_answer_query(s->server, &client, span_of(s->in + at + 2, len),
                                           s->server->buffer + 2, DNS_TCP_BYTES);
        if (!s->waiter && (!n || !respond(s, n)))
            return false;
        at += 2 + len;
    }
    s->came -= at;
    memmove(s->in, s->in + at, s->came);
    return true;
}

static bool receive(struct dns_stream *s)
{
    long n = tcp_read(s->fd, s->in + s->came, sizeof(s->in) - s->came);
    if (n == TCP_AGAIN)
        return true;
    if (n < 0)
        return false;
    s->over = n == 0;
    s->came += (size_t)n;
    s->since_ms = loop_now_ms(s->server->node->loop);
    return true;
}

/* Closes the stream if it has failed or finished. Otherwise waits for its next event. */
static void close_or_wait(struct dns_stream *s, bool good)
{
    int events = s->waiter ? 0 : LOOP_READ;
    bool writes = s->out.len || s->paused;
    if (!good || (s->over && !writes && !s->waiter))
        close_stream(s);
    else
        loop_change(s->server->node->loop, s->fd, writes ? LOOP_WRITE : events);
}

static void on_stream(void *context, int fd, int events)
{
    struct dns_stream *s = context;
    CHECK(fd == s->fd);
    bool good = flush(s);
    if (good && !s->out.len && !s->paused && !s->over && !s->waiter && events & LOOP_READ)
        good = receive(s);
    close_or_wait(s, good && answer_queries(s) && !(events & LOOP_BROKEN));
}

void dns_tcp_send_forwarded_response(struct dns_stream *s, size_t len)
{
    s->waiter = NULL;
    close_or_wait(s, respond(s, len) && answer_queries(s));
}

static void drop_idlest(struct dns_server *d)
{
    struct dns_stream *idlest = d->streams;
    /* Compare with <= so that a tie selects the oldest connection, which is last in the list. */
    for (struct dns_stream *s = d->streams; s; s = s->next)
        if (s->since_ms <= idlest->since_ms)
            idlest = s;
    CHECK(idlest != NULL);
    close_stream(idlest);
}

static bool allowed(struct dns_server *d, int fd, uint8_t address[16])
{
    char from[TCP_ADDRESS_MAX];
    struct tcp_address a;
    tcp_peer(fd, from);
    if (tcp_parse(from, &a, NULL) != ERR_OK || !networks_parse_address(a.host, address))
        return false;
    return dns_server_is_client_allowed(d, address);
}

void dns_tcp_accept(void *context, int listener, int events)
{
    struct dns_server *d = context;
    struct node *n = d->node;
    int fd = -1;
    CHECK(events != 0);
    for (int i = 0; i < ACCEPT_AT_ONCE && (fd = tcp_accept(listener)) >= 0; i++) {
        uint8_t from[16] = { 0 };
        if (!allowed(d, fd, from)) {
            tcp_close(fd);
            continue;
        }
        if (d->n_streams == DNS_STREAMS_MAX)
            drop_idlest(d);
        struct dns_stream *s = mem_zero(&n->alloc, sizeof(*s));
        *s = (struct dns_stream){ .server = d,
                                  .next = d->streams,
                                  .place = &d->streams,
                                  .fd = fd,
                                  .since_ms = loop_now_ms(n->loop) };
        if (s->next)
            s->next->place = &s->next;
        memcpy(s->from, from, sizeof(from));
        d->streams = s;
        d->n_streams++;
        buf_open(&s->out, &n->alloc);
        loop_watch_patient(n->loop, fd, LOOP_READ, on_stream, s);
    }
    if (fd != -2)
        return;
    d->full = true;
    for (size_t i = 0; i < d->n; i++)
        loop_change(n->loop, d->tcp[i], 0);
}

void dns_tcp_tick(struct dns_server *d)
{
    int64_t before_ms = loop_now_ms(d->node->loop) - DNS_STREAM_IDLE_MS;
    for (struct dns_stream *s = d->streams, *next; s; s = next) {
        next = s->next;
        if (s->since_ms < before_ms && !s->waiter)
            close_stream(s);
    }
    for (size_t i = 0; d->full && i < d->n; i++)
        loop_change(d->node->loop, d->tcp[i], LOOP_READ);
    d->full = false;
}

void dns_tcp_close_all(struct dns_server *d)
{
    while (d->streams)
        close_stream(d->streams);
}
