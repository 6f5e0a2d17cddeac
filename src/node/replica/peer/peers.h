/* peers: connections to the other members, with their handshake, send queues and admission.
 *
 * Every member dials every other member and sends only on the connection that it dialed. Frames
 * from A to B therefore stay in order, and a failed connection loses the frames in flight. See
 * docs/internals/formats/peer.md.
 *
 * A node has one struct peers. A cluster of one may have none, and then these functions do nothing.
 * All of them run on the event loop thread. A callback may call any of them except peers_close. */
#pragma once
#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>
#include "base/err.h"
#include "base/span.h"
#include "core/raft/raft.h"
#include "link/peer/peer.h"

struct gauges;
struct node;

enum {
    PEER_QUEUE_BYTES_MAX = 32 << 20, /* queued per member; more closes the connection */
    PEER_READ_BYTES = 64 << 10,      /* read from one connection per loop iteration */
    PEER_LONG_READS = 64,            /* such reads per loop iteration, within one long frame */
    PEER_CALLERS_MAX = 128,          /* incoming connections; more are closed at once */
    PEER_GUESTS_MAX = 16,            /* connected nodes that are not in our membership */
    PEER_GREETING_MS = 5000,         /* timeout from dialing until the peer's WELCOME frame */
    PEER_SILENCE_MS = 3000,          /* TCP timeout for unacknowledged data */
    PEER_RETRY_FIRST_MS = 50,        /* first reconnect delay; doubles each time */
    PEER_RETRY_MAX_MS = 2000,
    PEERS_WHY_MAX = 600,
};

/* Callbacks of the transport. Any of them may be NULL. */
struct peers_events {
    /* Delivers a frame from a node that has identified itself as a member. Its type is PEER_RAFT or
     * one listed after it in peer.def, never a handshake frame. Spans are valid only during the
     * call. The sender and recipient of a Raft message have been verified. */
    void (*frame)(struct node *n, uint64_t from, const struct peer_frame *f);
    /* Reports that frames sent to the member since it last connected may be lost. `refused` is true
     * if nothing listens at its address, so its process has ended; the callback then repeats for
     * every refused attempt. */
    void (*lost)(struct node *n, uint64_t id, bool refused);
    /* Reports that the dialed member rejected us; it will be dialed again. reason is an enum
     * peer_refusal, or a value unknown to this version. id is 0 for the response to
     * peers_request_join. */
    void (*refused)(struct node *n, uint64_t id, unsigned reason, struct span text);
    /* Reports a completed handshake in either direction. For a caller whose incarnation is not
     * known yet it passes 0, and is called again before that caller's first frame. */
    void (*hello)(struct node *n, uint64_t id, uint64_t incarnation);
    void (*joined)(struct node *n, uint64_t cluster, uint64_t member);
    /* Returns true if our membership is up to date. Until then we do not answer join requests,
     * because the joiner's address may have belonged to a removed member. */
    bool (*current)(const struct node *n);
    /* Called for each join request. Returns a text if the caller is about to be
     * added and should ask again, else NULL. */
    const char *(*admit)(struct node *n, struct span peer_url);
    /* Called once in each heartbeat interval during which a long frame keeps arriving. */
    void (*receiving)(struct node *n, uint64_t from);
};

struct peers_options {
    /* The ids of the cluster and of this node. `member` is 0 while this node does not know its id;
     * it then accepts no member, and can only ask to join. */
    uint64_t cluster, member;
    uint64_t incarnation;
    const char *peer_url; /* the address that other members dial */
    const struct peers_events *events;
    /* With `member` 0: listen, and ask with AUTO_JOIN instead of JOIN (auto_join.c). */
    bool auto_join;
    /* If the host name in params.listen_peers does not lead to this machine yet, keep trying. */
    bool waits_for_name;
    int64_t greeting_ms;  /* 0 means PEER_GREETING_MS */
    int64_t silence_ms;   /* 0 means PEER_SILENCE_MS */
    int64_t again_max_ms; /* 0 means PEER_RETRY_MAX_MS */
    /* Protocol versions. If version_max is 0, the range of this build is used. */
    uint8_t version_min, version_max;
};

/* Listens on params.listen_peers, using the TLS files in params.peer_*_file. On failure, writes the
 * reason to why (PEERS_WHY_MAX bytes). */
enum err peers_open(struct node *n, const struct peers_options *o, char *why) MUST_CHECK;
void peers_close(struct node *n);

/* Sets the current membership, which need not include this node. Dials new members, follows address
 * changes, and drops removed members. A removed member is refused until it is added again or this
 * process ends; after a restart it is treated as a member that we have not learned of yet. `count`
 * is 0 if the membership is not known yet. If `drop_unlisted` is false, the list may be incomplete
 * and no member is dropped. */
void peers_set_members(struct node *n, const struct raft_member *members, size_t count,
                       bool drop_unlisted);
/* Treats a connected node as a removed member, unless it is in the membership. */
void peers_remove_guest(struct node *n, uint64_t id);

/* Asks the member at url for this node's cluster id and member id, and retries until the `joined`
 * callback runs. Returns ERR_BAD_REQUEST if url is not a valid address. */
enum err peers_request_join(struct node *n, const char *url) MUST_CHECK;

/* Queues a frame for peers_flush. Returns false and drops the frame if there is no connection or
 * the queue is full. A full queue also closes the connection. */
bool peers_send(struct node *n, uint64_t to, const struct peer_frame *f);
void peers_tick(struct node *n); /* called every second; reloads changed certificates */
void peers_measure_certificates(const struct node *n, struct gauges *g);
void peers_record_round_trips(struct node *n); /* called every second */
/* Sends the queued frames. Called at the end of a loop iteration, after the proposer. */
void peers_flush(struct node *n);

bool peers_connected(const struct node *n, uint64_t id);
/* True if the member is connected, but not at its address in the membership. */
bool peers_uses_fallback(const struct node *n, uint64_t id);
/* Refuses future peers that only support older protocol versions. The minimum never decreases. */
void peers_raise_min_version(struct node *n, unsigned version);
unsigned peers_protocol_version(const struct node *n, uint64_t id); /* 0 if not connected */
/* Returns how many members refused our last handshake for this reason (enum peer_refusal). */
size_t peers_refusing_count(const struct node *n, unsigned reason);
size_t peers_queued_bytes(const struct node *n, uint64_t id);
size_t peers_connected_count(const struct node *n); /* number of connected members, for a metric */
uint16_t peers_listen_port(const struct node *n);   /* the listening port; 0 if not listening */
