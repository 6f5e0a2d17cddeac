/* peers_int: internals of the peer transport: framed sockets (struct link), outgoing connections
 * (struct peer_out) and incoming connections (struct peer_in). */
#pragma once
#include "base/arena.h"
#include "base/buf.h"
#include "base/vec.h"
#include "io/loop/loop.h"
#include "io/tcp/tcp.h"
#include "io/thread/thread.h"
#include "io/tls/tls.h"
#include "node/replica/replica_int.h"
#include "node/replica/peer/peers.h"

enum {
    OUT_FOUND_MAX = 4,       /* resolved addresses tried per host name */
    PEER_LISTENERS_MAX = 8,  /* listening addresses */
    REMOVED_MAX = 64,        /* removed members remembered; the oldest is forgotten */
    OWN_NAME_RETRY_MS = 500, /* between lookups of this member's own host name */
    WIRE_BYTES = 1 << 20,    /* encrypted bytes buffered ahead of the socket */
};

struct peers;

/* A send queue. Bytes before start have been sent and are discarded from time to time. */
struct queue {
    struct buf buf;
    size_t start;
};

/* A socket that carries frames in both directions. It is never closed from its own callback; it is
 * marked broken, and the next tick closes it. */
struct link {
    struct node *n; /* NULL if the link is not open */
    int fd, events;
    bool broken, blocked; /* blocked: the socket buffer is full */
    const char *why;      /* the reason, if broken */
    struct tls *tls;      /* NULL without TLS */
    struct peer_reader reader;
    uint64_t member; /* the remote member, for its metrics; 0 until it is identified */
    size_t frame_max;
    int64_t read_ms;  /* when bytes last arrived */
    int64_t heard_ms; /* when a frame last arrived, or its progress was reported */
    /* Send queues: `plain` holds bytes that TLS has yet to encrypt, `wire` those ready for the
     * socket. */
    struct queue plain, wire;
    void (*on_frame)(void *owner, const struct peer_frame *f);
    void *owner;
};

enum out_state { OUT_WAITING, OUT_RESOLVING, OUT_CONNECTING, OUT_GREETING, OUT_UP };

/* An outgoing connection. It leads to a member, to a non-member that connected to us, to a node of
 * the cluster that we want to join (id 0), or to a member of another region. */
struct peer_out {
    struct peers *p;
    uint64_t id;
    /* Id of the peer's data directory, from the membership or the first handshake; 0 if unknown. */
    uint64_t incarnation;
    bool member;
    bool gone; /* the next tick frees it */
    char url[PEER_URL_MAX + 1];
    struct tcp_address address;
    /* The address in the member's last HELLO, and its previous address in the membership until it
     * has been reached at the current one. The host is empty if there is none. */
    struct tcp_address advertised, former;
    bool fallback; /* the current attempt or connection does not use the address in url */
    enum out_state state;
    /* In OUT_WAITING, when to dial. In OUT_CONNECTING and OUT_GREETING, the deadline. */
    int64_t at_ms;
    int64_t again_ms;                        /* next reconnect delay */
    int64_t up_ms;                           /* when the state became OUT_UP */
    int fd;                                  /* the socket, while the state is OUT_CONNECTING */
    struct tcp_address found[OUT_FOUND_MAX]; /* the addresses that the host name resolved to */
    size_t n_found, next_found;
    bool all_refused; /* every address tried in this round refused the connection */
    struct naming *naming;
    struct link link;         /* open in the states OUT_GREETING and OUT_UP */
    struct region_conn *line; /* the connection to another region; NULL for a peer in our cluster */
    bool logged;              /* the failure to connect has been logged */
    unsigned refused;         /* why the peer refused us; 0 after a successful handshake */
    uint32_t refused_text;    /* checksum of that refusal's text */
};

struct peer_in {
    struct peers *p;
    uint64_t id;   /* the peer's member id; 0 until its HELLO frame arrives */
    int64_t at_ms; /* deadline for the peer's HELLO frame */
    /* The incarnation in its HELLO frame; 0 once a further frame has arrived. */
    uint64_t unpinned;
    /* Used if the peer belongs to another region; line.link is NULL for a peer in our own
     * cluster. */
    struct region_conn line;
    struct link link;
};

struct peers {
    struct node *n;
    struct peers_options o;
    char peer_url[PEER_URL_MAX + 1];
    struct tls_context *server_tls, *client_tls; /* NULL without TLS */
    struct peer_listener {
        struct peers *p;
        int fd;
        bool tls;
        bool paused;                 /* out of file descriptors; resumes at the next peers_tick */
    } listeners[PEER_LISTENERS_MAX]; /* the peer listeners */
    size_t n_listeners;
    /* The listener that waits for its host name to resolve to an address of this machine. */
    struct own_name {
        struct job job; /* must be first, so that a cast recovers this struct */
        struct peers *p;
        struct loop_timer timer;
        struct tcp_address address, found[OUT_FOUND_MAX];
        size_t n_found;
    } own_name;
    struct worker *names; /* looks up host names */
    VEC(struct peer_out *) outs;
    VEC(struct peer_in *) ins;
    uint64_t removed[REMOVED_MAX];
    size_t removed_n;
    bool members_known;
    struct loop_timer timer;
    struct arena arena; /* reset after each frame */
    struct buf clear;   /* decrypted bytes of one read */
    uint8_t read_buffer[PEER_READ_BYTES];
};

/* ---- peers.c ---- */

void peers_schedule_tick(struct peers *p, int64_t at_ms); /* schedules a tick no later than at_ms */
bool peers_was_removed(const struct peers *p, uint64_t id);

/* ---- peer/link.c ---- */

void link_open(struct link *l, struct node *n, int fd, struct tls *tls, void *owner,
               void (*on_frame)(void *owner, const struct peer_frame *f));
void link_close(struct link *l); /* does nothing if the link is not open */
void link_mark_broken(struct link *l, const char *why);
/* Breaks the link and counts a protocol error by the remote side. */
void link_fail_protocol(struct link *l, const char *why);
/* Sets the negotiated protocol version, which permits frames other than the handshake. */
void link_set_version(struct link *l, uint8_t version);
void link_send(struct link *l, const struct peer_frame *f);
void link_flush(struct link *l);
size_t link_queued_bytes(const struct link *l);

/* ---- peer/outgoing.c ---- */

/* Creates an outgoing connection. Returns NULL if url is not a valid address. */
struct peer_out *peer_out_open(struct peers *p, uint64_t id, struct span url);
void peer_out_free(struct peer_out *o);
/* Reconnects if the address has changed. Returns false if url is not valid. */
bool peer_out_change_address(struct peer_out *o, struct span url);
void peer_out_tick(struct peer_out *o, int64_t now_ms);
struct peer_out *peer_out_find(const struct peers *p, uint64_t id); /* NULL if not found */
/* Sets the address for the next connection attempt to another region, and keeps the current
 * connection open. Returns false if url is not valid. */
bool peer_out_set_next_address(struct peer_out *o, struct span url);
/* Records the address in a HELLO frame, unless it does not name one host. */
void peer_out_set_advertised(struct peer_out *o, struct span url);
/* Called when the handshake with a member of another region has succeeded. */
void peer_out_mark_up(struct peer_out *o);

/* ---- peer/incoming.c ---- */

void peer_in_accept(void *context, int listener, int events);
void peer_in_free(struct peer_in *i);
bool peers_same_address(const struct tcp_address *a, struct span url); /* ignores the scheme */

/* ---- auto_join.c ---- */

/* The checksum of --initial-cluster-token. */
uint64_t auto_join_cluster_token_hash(const struct node *n);
/* Returns the JOINED or REFUSE frame that answers the request, and may change the membership. */
struct peer_frame auto_join_handle_request(struct node *n, const struct peer_auto_join *j);

/* ---- lines.c ---- */

void region_conn_on_connected(struct peer_out *o);
void region_conn_on_frame(struct node *n, struct region_conn *l, const struct peer_frame *f);
void region_conn_on_disconnected(struct node *n, struct region_conn *l, const char *why);
