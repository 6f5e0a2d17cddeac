/* handshake: TLS handshakes of clients run on threads of their own. One costs about a millisecond,
 * so thousands of clients that reconnect at once would otherwise stall the core thread. */
#pragma once
#include "base/err.h"
#include "base/span.h"

struct conn;
struct node;

enum { HANDSHAKE_THREADS_MAX = 8 };

/* Takes the connection's TLS state until conn_handshaken is called with what these bytes gave. */
void handshake_feed(struct conn *c, struct span in);
void conn_handshaken(struct conn *c, enum err e, struct span clear, struct span wire, bool ended);
void handshake_abandon(struct conn *c); /* the connection goes; its TLS state is freed later */
void handshakes_end(struct node *n);    /* after all connections */
