/* Lingering close, for connections that we end while the peer may still be sending. Closing at once
 * would answer further input with a TCP reset, which discards the response that the peer has not
 * read yet (RFC 9112 9.6). So we shut down our side and discard input until the peer closes or a
 * limit is reached. */
#include "base/check.h"
#include "node/net/net_int.h"

enum {
    QUIET_MS = 5000,  /* idle timeout */
    TOTAL_MS = 30000, /* longest wait for the peer to close, even if it keeps sending */
    TOTAL_BYTES = 32 << 20,
    LAST_READS = 16,
};

struct lingering {
    struct net_loop *on;
    struct lingering *next, *prev;
    int fd;
    int64_t began_ms, last_seen_ms, bytes;
};

void socket_close(struct net_loop *on, int fd)
{
    /* Count the socket as closed before closing it. A peer may reconnect immediately, and its old
     * socket must not count against the connection limit then. */
    net_counter_add(on, NET_CLOSED, 1);
    tcp_close(fd);
}

static void finish_linger(struct lingering *l)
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
    l->last_seen_ms = loop_now_ms(l->on->loop);
    l->bytes += got > 0 ? got : 0;
    if ((got != TCP_AGAIN && got <= 0) || l->bytes > TOTAL_BYTES)
        finish_linger(l);
}

void socket_start_lingering_close(struct net_loop *on, int fd)
{
    if (!tcp_end(fd)) {
        socket_close(on, fd);
        return;
    }
    struct lingering *l = mem_alloc(on->alloc, sizeof(*l));
    int64_t now = loop_now_ms(on->loop);
    *l = (struct lingering){
        .on = on, .next = on->lingering, .fd = fd, .began_ms = now, .last_seen_ms = now
    };
    if (l->next)
        l->next->prev = l;
    on->lingering = l;
    loop_watch_patient(on->loop, fd, LOOP_READ, on_ready, l);
}

void lingering_sockets_check_timeouts(struct net_loop *on)
{
    int64_t now = loop_now_ms(on->loop);
    for (struct lingering *l = on->lingering, *next; l; l = next) {
        next = l->next;
        if (now - l->last_seen_ms > QUIET_MS || now - l->began_ms > TOTAL_MS)
            finish_linger(l);
    }
}

void lingering_sockets_close_all(struct net_loop *on)
{
    while (on->lingering) {
        int fd = on->lingering->fd, reads = 0;
        while (reads < LAST_READS && tcp_read(fd, on->read_buffer, READ_BYTES) > 0)
            /* Discard pending input, because closing with unread input causes a TCP reset. */
            reads++;
        finish_linger(on->lingering);
    }
}
