/* transfer_int: state shared by the checkpoint sender and receiver. */
#pragma once
#include "node/replica/replica_int.h"
#include "node/replica/replica_int.h"
#include "node/replica/transfer.h"

struct transfer_job {
    struct job job;
    struct node *node;
    enum err err;
};

/* A transfer to one member. */
struct sending {
    struct transfer_job job;
    uint64_t peer; /* 0 if the slot is free */
    enum { SEND_WAITING, SEND_CHECKPOINT, SEND_OPENING, SEND_OFFERED, SEND_OPEN } phase;
    /* `busy`: a thread job is pending. `ended`: close the transfer when that job completes. */
    bool busy, ended;
    struct storage_source source;
    uint64_t asked, sent; /* the acknowledged offset and the sent offset */
    uint64_t begun;       /* offset of the first chunk; begun_ms is when it was requested */
    int64_t begun_ms;
    uint64_t read_len;
    uint8_t *chunk;
    int64_t heard_ms;
};

enum receive_phase {
    RECEIVE_NONE,
    RECEIVE_STAGING,    /* chunks are arriving */
    RECEIVE_DRAINING,   /* complete; waits for the disk and writer threads to go idle */
    RECEIVE_CHECKING,   /* the file is being verified */
    RECEIVE_INSTALLING, /* the file replaces the log and checkpoints on disk */
    RECEIVE_LOADING,    /* the file is being loaded into memory */
};

struct receiving {
    enum receive_phase phase;
    uint64_t from;
    struct storage_offer offer;
    bool did_not_fit; /* the last download filled the disk, and its file was removed */
    size_t chunks;    /* pending chunk writes */
    int64_t heard_ms;
    struct transfer_job job;
    size_t install_step;
    /* The state machine being loaded. It replaces the node's only when it is complete. */
    struct machine machine;
    struct storage_load load;
    struct span piece;
    char why[STORAGE_WHY_MAX];
    /* The last reply to the sender. reply_to is 0 once it has been sent. */
    struct peer_frame reply;
    uint64_t reply_to;
    int64_t reply_due_ms;
};

struct transfer {
    struct sending sending[RAFT_MEMBERS_MAX];
    size_t n_sending; /* used slots of the sending[] array */
    struct receiving receiving;
    struct loop_timer pace;
};

/* ---- transfer.c ---- */
bool transfer_has_send_jobs(const struct node *n); /* true while a sender's thread job is pending */

/* ---- transfer_receive.c ---- */
void transfer_receive_snapshot_offer(struct node *n, uint64_t from, const struct peer_offer *f);
void transfer_receive_snapshot_chunk(struct node *n, uint64_t from, const struct peer_chunk *f);
void transfer_advance_receiver(struct node *n);
void transfer_receiver_on_tick(struct node *n);
void transfer_receiver_on_peer_lost(struct node *n, uint64_t peer);
void transfer_close_receiver(struct node *n);
