/* Forwards DNS questions to the servers in --dns-recursors, trying them in order. It uses UDP, and
 * retries over TCP after a truncated reply. Nothing is cached.
 *
 * To resist forged replies, each attempt has a random ID and its own socket, and identical
 * questions share one upstream query (RFC 5452, sections 5 and 9).
 *
 * dns_write_query adds an EDNS option to detect forwarding loops. A loop ends even if a recursor
 * strips that option: the returning question joins the pending query, which then times out. */
#include "node/dns/dns_int.h"
#include <stdio.h>
#include "base/check.h"

enum { READ_BYTES = 4096 };

/* A client's query that waits for a recursor's reply. */
struct dns_waiter {
    struct dns_waiter *next;
    struct dns_stream *stream; /* NULL over UDP, and after the connection was closed */
    struct udp *udp;
    struct udp_sender sender;
    struct dns_zone_forward forward;
    size_t query_len;
    /* The client's query (`query_len` bytes), followed by the partial response that the recursor's
     * reply will complete. */
    uint8_t bytes[];
};

/* One forwarded DNS query, which is sent to the recursors in turn until one answers. */
struct dns_exchange {
    struct dns_server *server;
    struct dns_exchange *next, **place;
    struct dns_waiter *waiters;
    size_t recursor; /* index of the recursor that is being queried */
    int fd;          /* -1 between attempts */
    bool tcp;
    struct loop_timer timer;
    size_t query_len, sent;
    uint8_t framed[2 + DNS_QUERY_BYTES]; /* the query, after its length prefix for TCP */
    struct buf in;
};

static bool parse_recursor(const char *text, struct tcp_address *out)
{
    uint8_t address[16];
    if (networks_parse_address(text, address)) {
        *out = (struct tcp_address){ .port = "53" };
        snprintf(out->host, sizeof(out->host), "%s", text);
        return true;
    }
    return !strchr(text, '/') && tcp_parse(text, out, NULL) == ERR_OK &&
           out->port[strspn(out->port, "0")] && networks_parse_address(out->host, address);
}

bool dns_forward_parse_recursors(struct dns_server *d, const char *text)
{
    char list[PARAM_TEXT_MAX], *rest = list;
    snprintf(list, sizeof(list), "%s", text);
    for (char *one; text[0] && (one = strsep(&rest, ",")) != NULL;)
        if (d->n_recursors == DNS_RECURSORS_MAX ||
            !parse_recursor(one + strspn(one, " "), &d->recursors[d->n_recursors++]))
            return false;
    return true;
}

/* ---- ending an exchange ---- */

static void end_attempt(struct dns_exchange *x)
{
    struct loop *loop = x->server->node->loop;
    if (x->fd < 0)
        return;
    loop_timer_clear(loop, &x->timer);
    loop_unwatch(loop, x->fd);
    tcp_close(x->fd);
    x->fd = -1;
}

static void respond(struct dns_server *d, const struct dns_waiter *w, struct span reply)
{
    struct dns_zone_outcome outcome = { .forward = w->forward };
    uint8_t *buffer = d->buffer + 2;
    memcpy(buffer, w->bytes + w->query_len, w->forward.len);
    struct dns_zone_settings settings = dns_current_settings(d->node);
    size_t len = dns_zone_merge_recursor_reply(&settings, span_of(w->bytes, w->query_len), reply,
                                               w->udp != NULL, buffer,
                                               w->udp ? UDP_OUT_BYTES : DNS_TCP_BYTES, &outcome);
    dns_server_record_response_metrics(d, &outcome);
    d->node->metrics.dns_forward_failures += !reply.len;
    if (w->udp)
        d->node->metrics.dns_unsent += !udp_send_to(w->udp, &w->sender, span_of(buffer, len));
    else if (w->stream)
        dns_tcp_send_forwarded_response(w->stream, len);
}

/* Sends `reply` to all clients that wait for this upstream query, or SERVFAIL if it is empty, and
 * frees `x`. `x` is removed from the pending list first: a TCP client's next query may be the same
 * question, and must not join an exchange that has finished. */
static void finish(struct dns_exchange *x, struct span reply)
{
    struct dns_server *d = x->server;
    end_attempt(x);
    *x->place = x->next;
    if (x->next)
        x->next->place = x->place;
    d->n_exchanges--;
    for (struct dns_waiter *w = x->waiters, *next; w; w = next) {
        next = w->next;
        d->n_waiters--;
        respond(d, w, reply);
        mem_free(&d->node->alloc, w, sizeof(*w) + w->query_len + w->forward.len);
    }
    buf_close(&x->in);
    mem_free(&d->node->alloc, x, sizeof(*x));
}

void dns_forward_on_tcp_client_closed(struct dns_waiter *w)
{
    w->stream = NULL;
}

void dns_forward_cancel_all(struct dns_server *d)
{
    CHECK(!d->streams);
    for (struct dns_exchange *x = d->exchanges, *next; x; x = next) {
        next = x->next;
        finish(x, SPAN_NONE);
    }
}

/* ---- asking ---- */

static void on_socket(void *context, int fd, int events);

static struct span query_of(const struct dns_exchange *x)
{
    return span_of(x->framed + 2, x->query_len);
}

/* Sends the question to the current recursor. Returns false if that fails at once. */
static bool begin_attempt(struct dns_exchange *x, bool tcp)
{
    struct node *n = x->server->node;
    const struct tcp_address *to = &x->server->recursors[x->recursor];
    char why[TCP_WHY_MAX];
    bool refused;
    uint16_t id = (uint16_t)loop_random();
    end_attempt(x);
    memcpy(x->framed + 2, &id, sizeof(id));
    buf_reset(&x->in);
    x->tcp = tcp;
    x->sent = 0;
    int fd = tcp ? -1 : udp_connect(to);
    if (tcp ? tcp_connect_start(to, &fd, &refused, why) != ERR_OK : fd < 0)
        return false;
    if (!tcp && tcp_write(fd, query_of(x)) < 0) {
        tcp_close(fd);
        return false;
    }
    x->fd = fd;
    loop_watch_patient(n->loop, fd, tcp ? LOOP_WRITE : LOOP_READ, on_socket, x);
    loop_timer_set(n->loop, &x->timer, loop_now_ms(n->loop) + n->params.dns_recursor_timeout);
    return true;
}

/* Sends the question to the first usable recursor at or after index `first`. Returns false if there
 * is none. */
static bool query_upstreams_from(struct dns_exchange *x, size_t first)
{
    for (x->recursor = first; x->recursor < x->server->n_recursors; x->recursor++)
        if (begin_attempt(x, false))
            return true;
    return false;
}

static void query_next(void *context)
{
    struct dns_exchange *x = context;
    if (!query_upstreams_from(x, x->recursor + 1))
        finish(x, SPAN_NONE);
}

/* Handles a recursor's reply. A datagram that does not match the query may be forged, so it is
 * ignored and the wait continues. */
static void on_reply(struct dns_exchange *x, struct span reply)
{
    enum dns_reply kind = dns_classify_reply(query_of(x), reply);
    if (kind == DNS_REPLY_GOOD)
        finish(x, reply);
    else if (kind == DNS_REPLY_UNRELATED && !x->tcp)
        buf_reset(&x->in);
    else if (kind != DNS_REPLY_TRUNCATED || x->tcp || !begin_attempt(x, true))
        query_next(x);
}

/* Writes the query to the TCP connection. A failed connect shows up here as a write error. */
static void send_over_tcp(struct dns_exchange *x)
{
    size_t len = 2 + x->query_len;
    long n = tcp_write(x->fd, span_of(x->framed + x->sent, len - x->sent));
    x->sent += n > 0 ? (size_t)n : 0;
    if (n == TCP_GONE)
        query_next(x);
    else if (x->sent == len)
        loop_change(x->server->node->loop, x->fd, LOOP_READ);
}

static void on_socket(void *context, int fd, int events)
{
    struct dns_exchange *x = context;
    CHECK(fd == x->fd && events != 0);
    if (x->tcp && x->sent < 2 + x->query_len) {
        send_over_tcp(x);
        return;
    }
    long n = tcp_read(fd, buf_room(&x->in, READ_BYTES), READ_BYTES);
    if (n == TCP_AGAIN)
        return;
    if (n < 0 || (n == 0 && x->tcp)) {
        query_next(x);
        return;
    }
    x->in.len += (size_t)n;
    struct span in = buf_all(&x->in);
    size_t len = in.len >= 2 ? (size_t)(in.data[0] << 8 | in.data[1]) : 0;
    if (!x->tcp)
        on_reply(x, in);
    else if (in.len >= 2 + len)
        on_reply(x, span_of(in.data + 2, len));
}

/* Returns the pending upstream query (exchange) that equals `query` apart from the DNS message ID,
 * or starts a new one. Returns NULL if it cannot be started. */
static struct dns_exchange *exchange_for(struct dns_server *d, struct span query)
{
    struct dns_exchange *x = d->exchanges;
    for (; x; x = x->next)
        if (span_equal(span_from(query_of(x), 2), span_from(query, 2)))
            return x;
    if (d->n_exchanges == DNS_EXCHANGES_MAX)
        return NULL;
    x = mem_alloc(&d->node->alloc, sizeof(*x));
    *x = (struct dns_exchange){ .server = d,
                                .next = d->exchanges,
                                .place = &d->exchanges,
                                .fd = -1,
                                .timer = { .callback = query_next, .context = x },
                                .query_len = query.len,
                                .framed = { (uint8_t)(query.len >> 8), (uint8_t)query.len } };
    memcpy(x->framed + 2, query.data, query.len);
    buf_open(&x->in, &d->node->alloc);
    if (x->next)
        x->next->place = &x->next;
    d->exchanges = x;
    d->n_exchanges++;
    if (query_upstreams_from(x, 0))
        return x;
    finish(x, SPAN_NONE);
    return NULL;
}

bool dns_forward_to_recursors(struct dns_server *d, const struct dns_client *client,
                              struct span message, const uint8_t *response,
                              const struct dns_zone_forward *forward)
{
    uint8_t query[DNS_QUERY_BYTES];
    struct dns_question q;
    CHECK(dns_parse_query(message, &q));
    size_t len =
        dns_write_query(&q, span_of(response + forward->name_at, forward->name_len), query);
    struct dns_exchange *x =
        d->n_waiters < DNS_WAITERS_MAX ? exchange_for(d, span_of(query, len)) : NULL;
    if (!x)
        return false;
    struct dns_waiter *w = mem_alloc(&d->node->alloc, sizeof(*w) + message.len + forward->len);
    *w = (struct dns_waiter){ .next = x->waiters,
                              .stream = client->stream,
                              .udp = client->udp,
                              .forward = *forward,
                              .query_len = message.len };
    memcpy(w->bytes, message.data, message.len);
    memcpy(w->bytes + message.len, response, forward->len);
    if (client->udp)
        udp_get_sender(client->udp, client->index, &w->sender);
    else
        client->stream->waiter = w;
    x->waiters = w;
    d->n_waiters++;
    return true;
}
