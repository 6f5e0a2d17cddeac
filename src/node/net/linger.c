/* Connections that we have ended while the peer may still be sending. Closing the socket at once
 * would answer what it sends with a reset, and a reset takes away what it has not read yet: the
 * answer that says why we stopped listening (RFC 9112 9.6). So our side ends first, and what still
 * comes is dropped until the peer ends its own, or for a while. */
#include "base/check.h"
#include "node/net/net_int.h"

enum {
    QUIET_MS = 5000, /* nothing comes for this long */
    ALL_MS = 30000,  /* or it goes on and on, */
    ALL_BYTES = 32 << 20,
    LAST_READS = 16,
};

struct lingering {
    struct net_loop *on;
    struct lingering *next, *prev;
    int fd;
    int64_t began_ms, heard_ms, bytes;
};

void socket_close(struct net_loop *on, int fd)
{
    net_count(on, NET_CLOSED, 1); /* first: the peer may connect again as soon as it sees the end */
    tcp_close(fd);
}

static void end(struct lingering *l)
{
    struct net_loop *on = l->on;
    *(l->prev ? &l->prev->next : &on->lingering) = l->next;
    if (l->next)
        l->next->prev = l->prev;
    loop_unwatch(on->loop, l->fd);
    socket_close(on, l->fd);
    mem_free(on->alloc, l, sizeof(*l));
}

static void on_ready(void *context, int fd, int events)
{
    struct lingering *l = context;
    CHECK(l->fd == fd && events != 0);
    long got = tcp_read(fd, l->on->read_buffer, READ_BYTES);
    l->heard_ms = loop_now_ms(l->on->loop);
    l->bytes += got > 0 ? got : 0;
    if ((got != TCP_AGAIN && got <= 0) || l->bytes > ALL_BYTES)
        end(l);
}

void linger_take(struct net_loop *on, int fd)
{
    if (!tcp_end(fd)) {
        socket_close(on, fd);
        return;
    }
    struct lingering *l = mem_alloc(on->alloc, sizeof(*l));
    int64_t now = loop_now_ms(on->loop);
    *l = (struct lingering){
        .on = on, .next = on->lingering, .fd = fd, .began_ms = now, .heard_ms = now
    };
    if (l->next)
        l->next->prev = l;
    on->lingering = l;
    loop_watch_patient(on->loop, fd, LOOP_READ, on_ready, l);
}

void linger_sweep(struct net_loop *on)
{
    int64_t now = loop_now_ms(on->loop);
    for (struct lingering *l = on->lingering, *next; l; l = next) {
        next = l->next;
        if (now - l->heard_ms > QUIET_MS || now - l->began_ms > ALL_MS)
            end(l);
    }
}

void linger_close(struct net_loop *on)
{
    while (on->lingering) {
        int fd = on->lingering->fd, reads = 0;
        while (reads < LAST_READS && tcp_read(fd, on->read_buffer, READ_BYTES) > 0)
            reads++; /* what has come must not be answered with a reset */
        end(on->lingering);
    }
}
