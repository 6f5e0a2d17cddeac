/* Non-blocking outgoing TCP, TLS and UDP connections on an event loop. */
#include "io/dial/dial.h"
#include <arpa/inet.h>
#include <errno.h>
#include <netdb.h>
#include <stdio.h>
#include <string.h>
#include <sys/socket.h>
#include "base/buf.h"
#include "base/check.h"

enum { DIAL_READ = 16384 };

struct dial {
    struct alloc *alloc;
    struct loop *loop;
    struct tls *tls;
    struct buf out; /* bytes that the kernel has not accepted yet */
    dial_callback *callback;
    void *context;
    int fd;
    bool datagram, connected, open, over;
};

/* ---- sockets ---- */

/* Connects a UDP socket, so that it receives only from that peer and gets an error if the port is
 * closed. */
static int connect_datagrams(const struct tcp_address *a, char *why)
{
    struct addrinfo hints = { .ai_socktype = SOCK_DGRAM,
                              .ai_flags = AI_NUMERICHOST | AI_NUMERICSERV },
                    *found = NULL;
    int fd = -1;
    if (getaddrinfo(a->host, a->port, &hints, &found) == 0) {
        fd = socket(found->ai_family, SOCK_DGRAM | SOCK_NONBLOCK | SOCK_CLOEXEC, 0);
        if (fd < 0)
            snprintf(why, TCP_WHY_MAX, "%s", strerror(errno));
        if (fd >= 0 && connect(fd, found->ai_addr, found->ai_addrlen) != 0) {
            snprintf(why, TCP_WHY_MAX, "%s", strerror(errno));
            tcp_close(fd);
            fd = -1;
        }
        freeaddrinfo(found);
    } else {
        snprintf(why, TCP_WHY_MAX, "the address is invalid");
    }
    return fd;
}

/* ---- sending ---- */

static void watch(struct dial *d)
{
    loop_change(d->loop, d->fd, LOOP_READ | (d->out.len || !d->connected ? LOOP_WRITE : 0));
}

/* Writes buffered output. A write error is not reported here; the next read detects it. */
static void flush(struct dial *d)
{
    long sent = d->out.len ? tcp_write(d->fd, buf_all(&d->out)) : 0;
    if (sent > 0)
        buf_consume(&d->out, (size_t)sent);
    else if (sent == TCP_GONE)
        buf_reset(&d->out);
    watch(d);
}

void dial_send(struct dial *d, struct span bytes)
{
    CHECK(d->open);
    if (d->over)
        return;
    if (d->datagram) {
        (void)tcp_write(d->fd, bytes); /* sends a datagram even if `bytes` is empty */
        return;
    }
    if (!d->tls)
        buf_span(&d->out, bytes);
    else if (tls_write(d->tls, bytes, &d->out) != ERR_OK)
        buf_reset(&d->out);
    flush(d);
}

/* ---- receiving ---- */

/* The callback may free the connection. So each function in this section calls the callback at most
 * once, and only as its last action. */

static void notify(struct dial *d, enum dial_state state, struct span in, const char *why)
{
    struct dial_event event = {
        .state = state, .in = in, .why = why, .reached = d->connected, .tls = d->tls
    };
    d->over = state >= DIAL_ENDED;
    if (d->over)
        loop_unwatch(d->loop, d->fd);
    d->callback(d->context, &event);
}

static void feed_tls(struct dial *d, struct span in)
{
    struct buf plain;
    char why[TLS_WHY_MAX];
    bool ended;
    buf_open(&plain, d->alloc);
    enum err e = tls_feed(d->tls, in, &plain, &d->out, &ended);
    bool first = e == ERR_OK && !d->open && tls_ready(d->tls);
    d->open = d->open || first;
    flush(d);
    if (e != ERR_OK) {
        snprintf(why, sizeof(why), "%s", tls_why(d->tls));
        notify(d, DIAL_FAILED, SPAN_NONE, why);
    } else if (ended) {
        notify(d, DIAL_ENDED, buf_all(&plain), NULL);
    } else if (first || plain.len) {
        notify(d, first ? DIAL_OPEN : DIAL_DATA, buf_all(&plain), NULL);
    }
    buf_close(&plain);
}

static void on_readable(struct dial *d)
{
    uint8_t bytes[DIAL_READ];
    long got = tcp_read(d->fd, bytes, sizeof(bytes));
    if (got == TCP_AGAIN)
        return;
    if (got == TCP_GONE)
        notify(d, d->datagram ? DIAL_REFUSED : DIAL_FAILED, SPAN_NONE,
               d->datagram ? "nobody listens there" : "the connection broke");
    else if (got == 0 && !d->datagram)
        notify(d, d->open ? DIAL_ENDED : DIAL_FAILED, SPAN_NONE,
               "the target closed the connection");
    else if (d->tls)
        feed_tls(d, span_of(bytes, (size_t)got));
    else
        notify(d, DIAL_DATA, span_of(bytes, (size_t)got), NULL);
}

static void on_connected(struct dial *d)
{
    char why[TCP_WHY_MAX];
    bool refused = false;
    if (!d->datagram && tcp_connect_done(d->fd, &refused, why) != ERR_OK) {
        notify(d, refused ? DIAL_REFUSED : DIAL_FAILED, SPAN_NONE, why);
        return;
    }
    d->connected = true;
    if (d->tls) {
        if (tls_start(d->tls, &d->out) != ERR_OK)
            buf_reset(&d->out);
        flush(d);
        return;
    }
    d->open = true;
    watch(d);
    notify(d, DIAL_OPEN, SPAN_NONE, NULL);
}

static void on_event(void *context, int fd, int events)
{
    struct dial *d = context;
    CHECK(fd == d->fd);
    if (d->over)
        return;
    if (!d->connected) {
        on_connected(d);
        return;
    }
    if (events & LOOP_WRITE)
        flush(d);
    if (events & LOOP_READ)
        on_readable(d);
}

/* ---- opening and closing ---- */

struct dial *dial_open(struct alloc *alloc, struct loop *loop, const struct dial_options *o,
                       dial_callback *callback, void *context, bool *refused, char *why)
{
    int fd = -1;
    *refused = false;
    CHECK(!o->datagram || !o->tls);
    if (o->datagram)
        fd = connect_datagrams(o->address, why);
    else if (tcp_connect_start(o->address, &fd, refused, why) != ERR_OK)
        fd = -1;
    if (fd < 0)
        return NULL;
    struct dial *d = mem_zero(alloc, sizeof(*d));
    *d = (struct dial){ .alloc = alloc,
                        .loop = loop,
                        .tls = o->tls ? tls_open(o->tls, o->name) : NULL,
                        .callback = callback,
                        .context = context,
                        .fd = fd,
                        .datagram = o->datagram };
    buf_open(&d->out, alloc);
    loop_watch_patient(loop, fd, LOOP_WRITE, on_event, d);
    return d;
}

void dial_enable_tcp_reset_on_close(struct dial *d)
{
    const struct linger none = { .l_onoff = 1, .l_linger = 0 };
    (void)setsockopt(d->fd, SOL_SOCKET, SO_LINGER, &none, sizeof(none));
}

void dial_close(struct dial *d)
{
    if (!d->over)
        loop_unwatch(d->loop, d->fd);
    tcp_close(d->fd);
    if (d->tls)
        tls_close(d->tls);
    buf_close(&d->out);
    mem_free(d->alloc, d, sizeof(*d));
}
