/* io/udp between hosts. What waits on a socket stands in its `in`, each behind a struct head. */
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include "base/check.h"
#include "io/udp/udp.h"
#include "net_int.h"

enum { LOST_PERCENT = 2, TWICE_PERCENT = 2, WAITING_BYTES_MAX = 64 << 10 };

struct head {
    int from; /* the socket that it comes from */
    size_t len;
};

struct parcel {
    struct parcel *next, **place;
    struct host *to;
    int port; /* of a server; 0: fd */
    int fd;
    struct head head;
    uint8_t data[];
};

struct udp {
    struct alloc *alloc;
    int fd;
    size_t n;
    struct udp_datagram datagrams[UDP_BATCH];
    int from[UDP_BATCH];
    uint8_t in[UDP_BATCH][UDP_IN_BYTES], out[UDP_BATCH][UDP_OUT_BYTES];
};

static struct parcel *flying;

static void drop(struct parcel *p)
{
    *p->place = p->next;
    if (p->next)
        p->next->place = p->place;
    mem_free(&world_heap, p, sizeof(*p) + p->head.len);
}

void datagrams_close(void)
{
    while (flying)
        drop(flying);
}

static struct sock *server_of(const struct host *h, int port)
{
    struct sock *s = NULL;
    while ((s = net_next((struct host *)(uintptr_t)h, s)) != NULL)
        if (s->state == DATAGRAMS && s->port == port)
            return s;
    return NULL;
}

static void arrive(void *context, uint64_t unused)
{
    struct parcel *p = context;
    struct sock *s = p->port ? server_of(p->to, p->port) : sock_of(p->fd);
    CHECK(unused == 0);
    if (s && s->in.len < WAITING_BYTES_MAX) {
        buf_put(&s->in, &p->head, sizeof(p->head));
        buf_put(&s->in, p->data, p->head.len);
        sock_tell(s);
    }
    drop(p);
}

static void send_one(const struct sock *from, struct host *to, int port, int fd, struct span data)
{
    struct parcel *p = mem_alloc(&world_heap, sizeof(*p) + data.len);
    *p = (struct parcel){ .next = flying, .place = &flying, .to = to, .port = port, .fd = fd };
    p->head = (struct head){ from->fd, data.len };
    memcpy(p->data, data.data, data.len);
    if (flying)
        flying->place = &p->next;
    flying = p;
    world_call(world_us + net_way_us(from->host, to, data.len), arrive, p, 0);
}

static void send(const struct sock *from, struct host *to, int port, int fd, struct span data)
{
    counts[COUNT_DATAGRAMS]++;
    if (net_is_blocked(from->host, to) || world_chance(LOST_PERCENT))
        return;
    send_one(from, to, port, fd, data);
    if (world_chance(TWICE_PERCENT))
        send_one(from, to, port, fd, data);
}

/* ---- for clients ---- */

int datagram_open(struct host *from, void (*notify)(void *), void *context)
{
    struct sock *s = sock_open(from, NULL);
    s->state = DATAGRAMS;
    s->notify = notify;
    s->context = context;
    return s->fd;
}

void datagram_send(int fd, const char *host, int port, struct span data)
{
    struct host *to = net_host(host);
    CHECK(to && port);
    send(sock_of(fd), to, port, -1, data);
}

static size_t take(struct sock *s, uint8_t *out, size_t max, int *from)
{
    struct head head;
    if (!s->in.len)
        return 0;
    memcpy(&head, s->in.data, sizeof(head));
    size_t n = head.len < max ? head.len : max;
    memcpy(out, s->in.data + sizeof(head), n);
    buf_consume(&s->in, sizeof(head) + head.len);
    *from = head.from;
    return n;
}

size_t datagram_take(int fd, uint8_t *out, size_t max)
{
    int from;
    return take(sock_of(fd), out, max, &from);
}

void datagram_close(int fd)
{
    tcp_close(fd);
}

/* ---- udp.h ---- */

enum err udp_open(struct alloc *alloc, const struct tcp_address *a, struct udp **out, char *why)
{
    CHECK(host_here && strcmp(a->host, host_here->address) == 0);
    if (server_of(host_here, atoi(a->port))) {
        snprintf(why, TCP_WHY_MAX, "%s: in use", a->port);
        return ERR_IO;
    }
    struct sock *s = sock_open(host_here, NULL);
    s->state = DATAGRAMS;
    s->port = atoi(a->port);
    *out = mem_zero(alloc, sizeof(**out));
    (*out)->alloc = alloc;
    (*out)->fd = s->fd;
    return ERR_OK;
}

void udp_close(struct udp *u)
{
    tcp_close(u->fd);
    mem_free(u->alloc, u, sizeof(*u));
}

int udp_fd(const struct udp *u)
{
    return u->fd;
}

uint16_t udp_port(const struct udp *u)
{
    return (uint16_t)sock_of(u->fd)->port;
}

size_t udp_receive(struct udp *u, struct udp_datagram **out)
{
    struct sock *s = sock_of(u->fd);
    CHECK(s && s->host == host_here);
    for (u->n = 0; u->n < UDP_BATCH && s->in.len; u->n++) {
        struct udp_datagram *d = &u->datagrams[u->n];
        size_t len = take(s, u->in[u->n], UDP_IN_BYTES, &u->from[u->n]);
        *d = (struct udp_datagram){ .in = span_of(u->in[u->n], len), .out = u->out[u->n] };
        memcpy(d->from, "\0\0\0\0\0\0\0\0\0\0\xff\xff\x7f\0\0\1", sizeof(d->from));
    }
    *out = u->datagrams;
    return u->n;
}

size_t udp_send_responses(struct udp *u)
{
    for (size_t i = 0; i < u->n; i++) {
        const struct udp_datagram *d = &u->datagrams[i];
        const struct sock *to = sock_of(u->from[i]);
        if (d->out_len && to)
            send(sock_of(u->fd), to->host, 0, to->fd, span_of(d->out, d->out_len));
    }
    u->n = 0;
    return 0;
}

void udp_get_sender(const struct udp *u, size_t i, struct udp_sender *out)
{
    *out = (struct udp_sender){ .address = { (uint64_t)u->from[i] } };
}

bool udp_send_to(struct udp *u, const struct udp_sender *to, struct span data)
{
    const struct sock *s = sock_of((int)to->address[0]);
    if (s)
        send(sock_of(u->fd), s->host, 0, s->fd, data);
    return true;
}

/* The simulated network has no DNS recursors to connect to. */
int udp_connect(const struct tcp_address *a)
{
    CHECK(a->port[0]);
    return -1;
}
