/* transfer: sends a checkpoint from the leader to a member whose missing entries have been trimmed.
 * The checkpoint is offered, requested in chunks, staged, verified, and then replaces the log and
 * the state.
 *
 * The sender reads its newest checkpoint file, a few chunks ahead of the acknowledgements. It
 * writes a new checkpoint first if the entries after the newest one are gone too. The receiver
 * resumes after broken connections and restarts. It frees its old state before it loads the new
 * one, so memory never holds both; in between, the node's state machine is empty. */
#pragma once
#include <stdbool.h>
#include <stdint.h>
#include "link/peer/peer.h"

struct node;

enum {
    TRANSFER_AHEAD_BYTES = 2 << 20, /* limit on unacknowledged bytes */
    PACE_MS = 5,                    /* how often a throttled transfer is checked */
    TRANSFER_QUIET_MS = 30000,      /* a transfer that is silent this long is restarted */
};

void transfer_open(struct node *n);
void transfer_close(struct node *n);
void transfer_advance_snapshots(struct node *n);
void transfer_tick(struct node *n);
bool transfer_has_pending_jobs(const struct node *n); /* true while thread jobs are pending */
/* True from the verification of a received checkpoint until it has replaced the state. */
bool transfer_has_received_checkpoint(const struct node *n);

/* ---- sending ---- */
void transfer_start_sending_snapshot(struct node *n,
                                     uint64_t peer); /* Raft wants to send the peer a snapshot */
bool transfer_wants_checkpoint(const struct node *n);
void transfer_on_checkpoint_written(struct node *n, bool ok);

/* ---- both directions ---- */
void transfer_on_frame(struct node *n, uint64_t from, const struct peer_frame *f);
void transfer_on_peer_lost(struct node *n, uint64_t peer);

/* ---- receiving ---- */
/* True while the log and state are about to be replaced. Raft then receives only disk events. */
bool transfer_is_installing_snapshot(const struct node *n);
