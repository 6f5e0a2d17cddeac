/* A UDP server socket that receives and sends in batches, with recvmmsg, sendmmsg and segmentation
 * offload. */
#include "io/udp/udp.h"
#include <errno.h>
#include <netdb.h>
#include <netinet/in.h>
#include <netinet/udp.h>
#include <stdio.h>
#include <string.h>
#include <sys/socket.h>
#include <unistd.h>
#include "base/check.h"

enum {
    SOCKET_BUFFER_BYTES = 4 << 20, /* requested socket buffer size; the kernel may grant less */
    JOINED_BYTES = 1200,           /* responses up to this size fit any MTU, and may be coalesced */
};

/* Control message that makes the kernel split a buffer into datagrams of a given size (udp(7),
 * UDP_SEGMENT). */
union segment_cmsg {
    struct cmsghdr head;
    char buffer[CMSG_SPACE(sizeof(uint16_t))];
};

/* Control message that holds the local address to which a datagram was sent, so that the response
 * can use it as its source address. Only a socket bound to the wildcard address needs this, because
 * there the kernel would choose the source address itself. */
union pktinfo_cmsg {
    struct cmsghdr head;
    char buffer[CMSG_SPACE(sizeof(struct in6_pktinfo))];
};

struct udp {
    struct alloc *alloc;
    int fd;
    bool every; /* bound to the wildcard address */
    /* True if several responses to one client can be sent as one message, which the kernel splits
     * into datagrams. */
    bool joins;
    size_t n; /* number of datagrams in the last batch */
    struct udp_datagram datagrams[UDP_BATCH];
    struct mmsghdr in[UDP_BATCH], out[UDP_BATCH];
    struct iovec in_buffers[UDP_BATCH], gathered[UDP_BATCH];
    size_t n_gathered;
    struct sockaddr_storage from[UDP_BATCH];
    union pktinfo_cmsg places[UDP_BATCH];
    union segment_cmsg cuts[UDP_BATCH];
    uint8_t in_bytes[UDP_BATCH][UDP_IN_BYTES];
    uint8_t answers[UDP_BATCH][UDP_OUT_BYTES];
};

static enum err bind_error(const struct tcp_address *a, const char *reason, char *why)
{
    snprintf(why, TCP_WHY_MAX, "%.200s:%s over UDP: %.100s", a->host, a->port, reason);
    return ERR_IO;
}

static bool is_any(const struct sockaddr *s)
{
    if (s->sa_family == AF_INET)
        return ((const struct sockaddr_in *)(const void *)s)->sin_addr.s_addr == INADDR_ANY;
    return IN6_IS_ADDR_UNSPECIFIED(&((const struct sockaddr_in6 *)(const void *)s)->sin6_addr);
}

static bool set(int fd, int level, int option, int value)
{
    return setsockopt(fd, level, option, &value, sizeof(value)) == 0;
}

static int try_bind(const struct addrinfo *i, bool both, bool *every)
{
    int fd = socket(i->ai_family, SOCK_DGRAM | SOCK_CLOEXEC | SOCK_NONBLOCK, 0);
    if (fd < 0)
        return -1;
    *every = is_any(i->ai_addr);
    bool good = i->ai_family != AF_INET6 || set(fd, IPPROTO_IPV6, IPV6_V6ONLY, !both);
    if (*every && i->ai_family == AF_INET6)
        good = good && set(fd, IPPROTO_IPV6, IPV6_RECVPKTINFO, 1);
    else if (*every)
        good = good && set(fd, IPPROTO_IP, IP_PKTINFO, 1);
    (void)set(fd, SOL_SOCKET, SO_RCVBUF, SOCKET_BUFFER_BYTES);
    (void)set(fd, SOL_SOCKET, SO_SNDBUF, SOCKET_BUFFER_BYTES);
    if (good && bind(fd, i->ai_addr, i->ai_addrlen) == 0)
        return fd;
    int saved = errno;
    close(fd);
    errno = saved;
    return -1;
}

static int bind_first(const struct tcp_address *a, const struct addrinfo *list, bool *every)
{
    const struct addrinfo *first = list;
    CHECK(list != NULL);
    while (first && first->ai_family != AF_INET)
        first = first->ai_next;
    return try_bind(first ? first : list, !a->host[0], every);
}

static void lay_out(struct udp *u)
{
    for (size_t i = 0; i < UDP_BATCH; i++) {
        u->in_buffers[i] = (struct iovec){ u->in_bytes[i], UDP_IN_BYTES };
        u->in[i].msg_hdr = (struct msghdr){ .msg_iov = &u->in_buffers[i], .msg_iovlen = 1 };
    }
}

enum err udp_open(struct alloc *alloc, const struct tcp_address *a, struct udp **out, char *why)
{
    static const struct tcp_address every_ipv4 = { "0.0.0.0", "" };
    struct addrinfo hints = { 0 }, *list;
    bool every = false;
    if (!a->port[0])
        return bind_error(a, "UDP cannot use a unix socket", why);
    hints.ai_socktype = SOCK_DGRAM;
    hints.ai_flags = AI_PASSIVE;
    hints.ai_family = a->host[0] ? AF_UNSPEC : AF_INET6; /* "::" accepts both IPv4 and IPv6 */
    int failed = getaddrinfo(a->host[0] ? a->host : NULL, a->port, &hints, &list);
    if (failed)
        return bind_error(a, gai_strerror(failed), why);
    int fd = bind_first(a, list, &every), error = errno;
    freeaddrinfo(list);
    if (fd < 0 && !a->host[0] && error == EAFNOSUPPORT) { /* a machine without IPv6 */
        struct tcp_address again = every_ipv4;
        memcpy(again.port, a->port, sizeof(again.port));
        return udp_open(alloc, &again, out, why);
    }
    if (fd < 0)
        return bind_error(a, strerror(error), why);
    struct udp *u = mem_alloc(alloc, sizeof(*u));
    memset(u, 0, offsetof(struct udp, in_bytes));
    u->alloc = alloc;
    u->fd = fd;
    u->every = every;
    u->joins = !every;
    lay_out(u);
    *out = u;
    return ERR_OK;
}

void udp_close(struct udp *u)
{
    close(u->fd);
    mem_free(u->alloc, u, sizeof(*u));
}

int udp_fd(const struct udp *u)
{
    return u->fd;
}

uint16_t udp_port(const struct udp *u)
{
    return tcp_port(u->fd);
}

static void read_from(const struct sockaddr_storage *s, uint8_t out[16])
{
    if (s->ss_family == AF_INET6) {
        memcpy(out, &((const struct sockaddr_in6 *)s)->sin6_addr, 16);
        return;
    }
    memcpy(out, "\0\0\0\0\0\0\0\0\0\0\xff\xff", 12);
    memcpy(out + 12, &((const struct sockaddr_in *)s)->sin_addr, 4);
}

size_t udp_receive(struct udp *u, struct udp_datagram **out)
{
    for (size_t i = 0; i < UDP_BATCH; i++) {
        struct msghdr *m = &u->in[i].msg_hdr;
        m->msg_name = &u->from[i];
        m->msg_namelen = sizeof(u->from[i]);
        m->msg_control = u->every ? &u->places[i] : NULL;
        m->msg_controllen = u->every ? sizeof(u->places[i]) : 0;
    }
    int n = recvmmsg(u->fd, u->in, UDP_BATCH, MSG_DONTWAIT, NULL);
    u->n = n > 0 ? (size_t)n : 0;
    for (size_t i = 0; i < u->n; i++) {
        struct udp_datagram *d = &u->datagrams[i];
        bool cut = u->in[i].msg_hdr.msg_flags & MSG_TRUNC;
        d->in = span_of(u->in_bytes[i], cut ? 0 : u->in[i].msg_len);
        read_from(&u->from[i], d->from);
        d->out = u->answers[i];
        d->out_len = 0;
    }
    *out = u->datagrams;
    return u->n;
}

/* A response reuses the PKTINFO control message of its request, so that it is sent from the address
 * that the client used. This function clears the interface index in it, so that the kernel is free
 * to choose the route. */
static void clear_interface(struct msghdr *m)
{
    struct cmsghdr *c = CMSG_FIRSTHDR(m);
    if (c && c->cmsg_level == IPPROTO_IP && c->cmsg_type == IP_PKTINFO)
        ((struct in_pktinfo *)(void *)CMSG_DATA(c))->ipi_ifindex = 0;
    else if (c && c->cmsg_level == IPPROTO_IPV6 && c->cmsg_type == IPV6_PKTINFO)
        ((struct in6_pktinfo *)(void *)CMSG_DATA(c))->ipi6_ifindex = 0;
}

/* Finds the responses that can be sent in one message with the one at index `first`: those with the
 * same client and length. Appends them to u->gathered, and returns their number. */
static size_t gather(struct udp *u, size_t first, bool *taken)
{
    const struct msghdr *to = &u->in[first].msg_hdr;
    size_t len = u->datagrams[first].out_len, n = 0;
    for (size_t i = first; i < u->n; i++) {
        const struct msghdr *m = &u->in[i].msg_hdr;
        if (taken[i] || u->datagrams[i].out_len != len || m->msg_namelen != to->msg_namelen ||
            memcmp(m->msg_name, to->msg_name, to->msg_namelen) != 0)
            continue;
        taken[i] = true;
        u->gathered[u->n_gathered + n++] = (struct iovec){ u->datagrams[i].out, len };
        if (!u->joins || len > JOINED_BYTES)
            break;
    }
    return n;
}

static void set_segment_size(struct msghdr *m, union segment_cmsg *c, size_t len)
{
    uint16_t bytes = (uint16_t)len;
    m->msg_control = c;
    m->msg_controllen = sizeof(*c);
    c->head = (struct cmsghdr){ .cmsg_len = CMSG_LEN(sizeof(bytes)),
                                .cmsg_level = IPPROTO_UDP,
                                .cmsg_type = UDP_SEGMENT };
    memcpy(CMSG_DATA(&c->head), &bytes, sizeof(bytes));
}

/* Handles a failed send of the message `m`, and returns the number of responses dropped. One
 * message can carry several responses, which the kernel splits into datagrams (UDP_SEGMENT). If
 * that may be why the send failed, this sends the responses one by one, and stops combining
 * responses from now on. */
static size_t send_separately(struct udp *u, const struct msghdr *m)
{
    size_t dropped = 0;
    struct msghdr one = *m;
    if (m->msg_iovlen == 1 || errno == EAGAIN || errno == ENOBUFS)
        return m->msg_iovlen;
    u->joins = false;
    one.msg_control = NULL;
    one.msg_controllen = 0;
    one.msg_iovlen = 1;
    for (size_t i = 0; i < m->msg_iovlen; i++) {
        one.msg_iov = &m->msg_iov[i];
        dropped += sendmsg(u->fd, &one, MSG_DONTWAIT) < 0;
    }
    return dropped;
}

static unsigned make_messages(struct udp *u)
{
    bool taken[UDP_BATCH] = { false };
    unsigned n = 0;
    u->n_gathered = 0;
    for (size_t i = 0; i < u->n; i++) {
        CHECK(u->datagrams[i].out_len <= UDP_OUT_BYTES);
        if (taken[i] || !u->datagrams[i].out_len)
            continue;
        struct msghdr *m = &u->out[n].msg_hdr;
        size_t many = gather(u, i, taken);
        *m = u->in[i].msg_hdr;
        m->msg_iov = &u->gathered[u->n_gathered];
        m->msg_iovlen = many;
        u->n_gathered += many;
        if (u->every)
            clear_interface(m);
        else if (many > 1)
            set_segment_size(m, &u->cuts[n], u->datagrams[i].out_len);
        n++;
    }
    return n;
}

size_t udp_send_responses(struct udp *u)
{
    unsigned n = make_messages(u), sent = 0;
    size_t dropped = 0;
    while (sent < n) {
        int done = sendmmsg(u->fd, u->out + sent, n - sent, MSG_DONTWAIT);
        if (done <= 0) /* sendmmsg fails only if its first message could not be sent */
            dropped += send_separately(u, &u->out[sent].msg_hdr);
        sent += done > 0 ? (unsigned)done : 1;
    }
    u->n = 0;
    return dropped;
}

void udp_get_sender(const struct udp *u, size_t i, struct udp_sender *out)
{
    const struct msghdr *m = &u->in[i].msg_hdr;
    CHECK(i < u->n && m->msg_namelen <= sizeof(out->address) &&
          m->msg_controllen <= sizeof(out->control));
    *out = (struct udp_sender){ .address_len = m->msg_namelen, .control_len = m->msg_controllen };
    memcpy(out->address, &u->from[i], out->address_len);
    memcpy(out->control, &u->places[i], out->control_len);
}

bool udp_send_to(struct udp *u, const struct udp_sender *to, struct span data)
{
    union pktinfo_cmsg place;
    struct sockaddr_storage address;
    struct iovec bytes = { (void *)(uintptr_t)data.data, data.len };
    struct msghdr m = { .msg_name = &address,
                        .msg_namelen = (socklen_t)to->address_len,
                        .msg_iov = &bytes,
                        .msg_iovlen = 1,
                        .msg_control = to->control_len ? &place : NULL,
                        .msg_controllen = to->control_len };
    memcpy(&address, to->address, sizeof(address));
    memcpy(&place, to->control, sizeof(place));
    clear_interface(&m);
    return sendmsg(u->fd, &m, MSG_DONTWAIT) >= 0;
}

/* Opens a UDP socket that is connected to `a`. It does not call bind, so Linux picks a random
 * source port. */
int udp_connect(const struct tcp_address *a)
{
    struct addrinfo hints = { 0 }, *list;
    hints.ai_socktype = SOCK_DGRAM;
    hints.ai_flags = AI_NUMERICHOST | AI_NUMERICSERV;
    if (getaddrinfo(a->host, a->port, &hints, &list) != 0)
        return -1;
    int fd = socket(list->ai_family, SOCK_DGRAM | SOCK_CLOEXEC | SOCK_NONBLOCK, 0);
    if (fd >= 0 && connect(fd, list->ai_addr, list->ai_addrlen) != 0) {
        close(fd);
        fd = -1;
    }
    freeaddrinfo(list);
    return fd;
}
