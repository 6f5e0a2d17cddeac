/* net_int: what net.c (connections) and datagram.c share: sockets. */
#pragma once
#include "world.h"

enum { FIRST_FD = 100 };

enum kind { BYTES, END, RESET, ACCEPTED };

struct segment {
    struct segment *next;
    int64_t at_us;
    enum kind kind;
    size_t len;
    uint8_t data[];
};

struct sock {
    int fd;
    struct host *host, *far;
    struct sock *next; /* the next open socket of the host, by fd */
    struct sock *peer; /* NULL: it is closed, or knows nothing of us any more */
    enum { LISTENING, DIALING, OPEN, BROKEN, DATAGRAMS } state;
    int port;
    VEC(int) backlog;             /* accepted by the host, not yet by the process */
    struct segment *first, *last; /* on the way to this one */
    struct buf in;                /* come, not yet read */
    bool ended, delivering;
    size_t flying, window;
    int tries;
    bool refused;
    int64_t newest_us, keep_us;

    /* the loop's, or a client's */
    int events;
    bool patient;
    void (*callback)(void *, int, int);
    void *context;
    void (*notify)(void *);
    bool notified;
};

struct sock *sock_of(int fd); /* NULL: it is closed */
struct sock *sock_open(struct host *h, struct host *far);
void sock_tell(struct sock *s); /* something may have become possible */
int64_t net_way_us(const struct host *from, const struct host *to, size_t len);
bool net_is_blocked(const struct host *from, const struct host *to);
struct host *net_host(const char *address); /* NULL: there is none */
void datagrams_close(void);                 /* those on their way */
