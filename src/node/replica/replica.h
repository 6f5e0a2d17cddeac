/* replica: this node's copy of the cluster's log: what is written goes through it, to the other
 * members and to the disk, and comes back to be applied. */
#pragma once
#include <stdbool.h>
#include <stdint.h>
#include "base/err.h"
#include "core/raft/raft.h"
#include "node/replica/cluster.h"
#include "node/replica/lines.h"
#include "node/replica/peers.h"
#include "node/replica/reconfigure.h"
#include "node/replica/ticket.h"

struct arena;
struct node;
struct note;
struct part;
struct reply;
struct request;
struct txn;

extern const struct part replica_part;

/* ---- writing and reading ---- */

enum {
    REQUEST_TIMEOUT_MS = 7000, /* etcd: 5 s and two election time-outs */
};

/* Puts a write on its way, here or at the leader; t, if there is one, hears later what became of
 * it. Expiry and notes are the leader's own; lease: the one that such a write is about, else 0.
 * ERR_STOPPED, ERR_NOSPACE, ERR_TOO_MANY_REQUESTS: nothing was taken. */
enum err pump_propose(struct node *n, const struct request *r, struct ticket *t,
                      int64_t lease) MUST_CHECK;
/* Writes as the node itself; nobody hears of the outcome. The same errors. */
enum err pump_write(struct node *n, const struct txn *t) MUST_CHECK;
/* What of all that would be answered, if it came now; nothing is taken. Also ERR_QUOTA_EXCEEDED,
 * ERR_CORRUPT_CLUSTER. */
enum err pump_would(struct node *n, const struct request *r) MUST_CHECK;
/* Whether a linearizable read may be served at once: nobody else could lead. */
bool pump_may_read(struct node *n);
/* Answers a read from the state as it is. */
void pump_read(struct node *n, const struct request *r, struct arena *arena, struct reply *reply);
/* What was proposed last, in this turn, tells it what becomes of it. */
void pump_note(struct node *n, struct note *note);
bool transfer_loading(const struct node *n); /* there is no state to read */
bool upkeep_frees(const struct node *n);     /* versions, soon: none may be lent to a thread */

/* How old the state here may be: it is all that was committed so long ago. */
int64_t replica_age_ms(struct node *n);
/* What it applies now was committed moments ago: it neither replays its log nor catches up. */
bool replica_keeps_up(struct node *n);
/* Notes in the log what is applied, so that a start without a leader gets as far. */
void pump_record_commit(struct node *n);

/* ---- asking the leader ---- */

/* Whether there is a leader to ask, other than us. */
bool forward_possible(const struct node *n);
/* The ticket hears when the index that the leader gives is applied: read, or, when there is a lease
 * to be renewed, renewed. */
void forward_gather(struct node *n, struct ticket *t, int64_t lease);
void forward_look(struct node *n, struct ticket *t, int64_t lease);
/* Of a lease by this node, as the leader: one that waits is answered later. */
void leasing_renew(struct node *n, struct ticket *t, int64_t lease);

/* A fence is a read index that many waiters share and poll. It has passed once this member has
 * applied everything that was committed before fence_request was called. It may never pass. */
uint64_t fence_request(struct node *n);
bool fence_passed(const struct node *n, uint64_t fence);
/* This member leads and has applied all that it knows to be committed. If it has been deposed
 * without knowing, nothing that it appends in this term can be committed. */
bool fence_needless(const struct node *n);

/* ---- what is known of the cluster ---- */

bool replica_leads(const struct node *n);
/* Whether configs, drafts, secrets and the like are written here: always, without regions. What a
 * leader does to them by itself, it does only at their home. */
bool replica_is_home(const struct node *n);
bool replica_leads_home(const struct node *n);
uint64_t replica_leader(const struct node *n); /* 0: none is known */
/* It leads and counts the deadlines of leases: all of former terms is applied. */
bool replica_counts(const struct node *n);
const struct cluster *replica_cluster(const struct node *n);
uint64_t replica_committed(const struct node *n);  /* the log's index; so below */
uint64_t replica_last_index(const struct node *n); /* of the newest entry */
/* How far another member is, when this one leads; false: it is not known. */
bool replica_progress(const struct node *n, uint64_t id, struct raft_progress *out);

/* Where clients call this node, or several such with commas: other members hear of it. "": not
 * known yet. */
const char *replica_client_url(const struct node *n);
void replica_tell_client_url(struct node *n, const char *url); /* up to PEER_URL_MAX bytes */

/* ---- the start: what was on disk is applied before anybody is served ---- */

/* Before the start. segment_bytes: of the log. banned: the other members say that this one was
 * removed, or that its data is not what it had; it comes with each call to them. */
void replica_use(struct node *n, uint32_t segment_bytes, void (*banned)(struct node *n));

enum replica_begun {
    REPLICA_BEGUN,   /* the state is there */
    REPLICA_ASKS,    /* it asks members of its cluster which of them it is: see replica_ask_turn */
    REPLICA_REFUSED, /* it is logged why */
};
enum replica_begun replica_begin(struct node *n) MUST_CHECK;
bool replica_ask_turn(struct node *n); /* true: it knows, and replica_begin is to be called again */
bool replica_meet(struct node *n);     /* calls the other members; false: it is logged why not */

bool replica_nearly_full(const struct node *n);     /* 3/4 of what the store may hold */
uint64_t replica_ready_index(const struct node *n); /* applied up to here, all of it is seen */
/* Since the start, the level has once been as high as this member can expect. */
bool replica_level_settled(const struct node *n);
/* Of the newest change of auth in it: before, rights that were taken would hold again. */
uint64_t replica_auth_index(const struct node *n);
bool replica_auth_asked(const struct node *n); /* auth is enabled, as far as the disk tells */

/* The leader calls this for each forwarded command, because the follower that authenticated the
 * author may lag behind. An error refuses the command before it enters the log. */
typedef enum err author_check(struct node *n, const struct request *r);
void replica_check_authors(struct node *n, author_check *check);

/* ---- for node/region: called only while the state has regions ---- */

struct replica_regions {
    /* Whether a command may be proposed. Sets *stamped if it needs the leader's clock. */
    enum err (*admit)(struct node *n, const struct request *r, bool *stamped);
    /* The command that goes before a turn's commands if one of them is stamped. */
    void (*clock)(struct node *n, struct request *out);
    void (*applied)(struct node *n, const struct reply *reply); /* before anybody else hears */
    void (*checkpoint)(struct node *n); /* one begins: the writer does earlier jobs first */
};
void replica_use_regions(struct node *n, const struct replica_regions *hooks); /* NULL: no more */
const char *replica_peer_url(const struct node *n); /* where other members call this one */

/* ---- room ---- */

bool replica_nospace(const struct node *n); /* writes are refused for want of disk or memory */
int64_t replica_store_bytes_max(const struct node *n);
bool replica_awaits(const struct node *n); /* somebody waits for a place in the log */
bool replica_waits_long(struct node *n);   /* something has waited for the log longer than it may */

/* ---- for who sends the state as a file: jobs of the thread that writes checkpoints ---- */

struct storage;
struct worker;
struct storage *replica_storage(const struct node *n);
struct worker *replica_writer(const struct node *n);
