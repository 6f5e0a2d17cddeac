/* lines: connections to members of other regions. They use the peer addresses and certificates.
 *
 * A "line" is one such connection and carries link/region frames in both directions. An outgoing
 * line reconnects after a failure until it is closed; an incoming line is freed when it fails. All
 * functions run on the event loop thread. */
#pragma once
#include <stdbool.h>
#include <stddef.h>
#include "base/span.h"

struct link;
struct node;
struct peer_out;

struct region_conn {
    void *owner; /* the caller's context; NULL for a newly accepted connection */
    struct link *link;
    struct peer_out *out; /* NULL for an incoming connection */
};

struct region_conn_callbacks {
    /* Called when an outgoing connection to another region is established. This side must send the
     * first frame. */
    void (*up)(struct node *n, struct region_conn *l);
    void (*frame)(struct node *n, struct region_conn *l, struct span frame);
    /* Called when the connection `l` fails or cannot be established. If the other region opened it,
     * `l` is freed after the call. */
    void (*down)(struct node *n, struct region_conn *l, const char *why);
};

/* Sets the callbacks for connections to other regions. With NULL, events stop and incoming
 * connections are rejected. */
void region_conn_set_callbacks(struct node *n, const struct region_conn_callbacks *events);
/* True if this member listens for peers. */
bool region_conn_has_local_peer_listener(const struct node *n);

/* Opens an outgoing connection to a member of another region. Returns NULL if url is not a valid
 * address. */
struct region_conn *region_conn_open(struct node *n, const char *url, void *owner);
/* Sets the address for the next connection attempt. Returns false if url is not valid. */
bool region_conn_set_address(struct region_conn *conn, const char *url);
void region_conn_close(struct region_conn *conn); /* no more callbacks run for this connection */
/* Completes the handshake: the connection stays open and may carry full-size frames. */
void region_conn_finish_handshake(struct region_conn *conn);
/* Queues a frame. It is sent by region_conn_flush, or at the end of the loop iteration. */
void region_conn_send(struct region_conn *conn, struct span frame);
void region_conn_flush(struct region_conn *conn);
size_t region_conn_queued_bytes(const struct region_conn *conn);
/* True if a long frame is still arriving and delays the frames behind it. */
bool region_conn_has_partial_frame(const struct region_conn *conn);
/* Closes the socket; an outgoing connection then reconnects. The string `why` must outlive the
 * connection. */
void region_conn_disconnect(struct region_conn *conn, const char *why);
int64_t region_conn_round_trip_us(const struct region_conn *conn); /* -1 if unknown */
