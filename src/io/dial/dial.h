/* dial: an outgoing TCP, TLS or UDP connection, driven by an event loop. It needs an IP address
 * rather than a host name, and never blocks. */
#pragma once
#include <stdbool.h>
#include "base/alloc.h"
#include "base/span.h"
#include "io/loop/loop.h"
#include "io/tcp/tcp.h"
#include "io/tls/tls.h"

struct dial;

struct dial_options {
    const struct tcp_address *address; /* IP address and port */
    struct tls_context *tls;           /* NULL for plaintext */
    const char *name;                  /* TLS: the name that the certificate must match */
    bool datagram;                     /* UDP; cannot be combined with TLS */
};

enum dial_state {
    DIAL_OPEN, /* reported once, after connecting and any TLS handshake */
    DIAL_DATA,
    DIAL_ENDED,   /* the peer closed its side; the event may still carry data */
    DIAL_REFUSED, /* nothing listens on that port */
    DIAL_FAILED,
};

struct dial_event {
    enum dial_state state;
    struct span in;  /* received bytes; valid only during the callback */
    const char *why; /* The error message, if state is DIAL_REFUSED or DIAL_FAILED. */
    /* With DIAL_FAILED: true if the connection had been established before it failed. */
    bool reached;
    const struct tls *tls; /* NULL for plaintext; valid until the connection is closed */
};

/* Called for each event. No events follow DIAL_ENDED, DIAL_REFUSED or DIAL_FAILED. The callback may
 * close the connection. */
typedef void dial_callback(void *context, const struct dial_event *event);

/* Starts to connect. On immediate failure, returns NULL, writes the reason to why (TCP_WHY_MAX
 * bytes), and sets *refused if the connection was refused. */
struct dial *dial_open(struct alloc *alloc, struct loop *loop, const struct dial_options *o,
                       dial_callback *callback, void *context, bool *refused, char *why);
/* Sends bytes; allowed only after DIAL_OPEN. Bytes that the kernel does not accept at once are
 * buffered. */
void dial_send(struct dial *d, struct span bytes);
/* Makes dial_close reset the connection, discarding any bytes that have not reached the peer. */
void dial_enable_tcp_reset_on_close(struct dial *d);
void dial_close(struct dial *d);
