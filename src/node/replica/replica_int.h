/* replica_int: what the files of this room share. */
#pragma once
#include "io/thread/thread.h"
#include "node/disk/disk.h"
#include "base/vec.h"
#include "core/log/log.h"
#include "node/host/host.h"
#include "node/params/slog.h"
#include "node/replica/cluster.h"
#include "node/replica/digest.h"
#include "node/replica/forward.h"
#include "node/replica/replica.h"
#include "node/replica/transfer.h"

enum {
    EXPIRE_PER_TURN = 1000, /* leases revoked in one turn (etcd lease/lessor.go) */
    COMPACT_STEP = 512,     /* history entries looked at in one turn */
    SLOW_APPLY_US = 100000, /* etcd: counted when applying takes longer */
    APPLY_PER_TURN = 20000, /* entries; the rest in the next turn */
    LONG_KEYS = 5000,       /* an entry that deletes as many is applied in steps */
    LONG_STEP = 500,        /* keys of one */
    LONG_US = 4000,         /* of each turn, for such steps */
    LEARNERS_MAX = 8,
    CHECKPOINT_STEP_BYTES = 256 << 10,
    SPACE_CHECK_MS = 500,    /* how often disk and memory are looked at */
    PENDING_RESERVE = 10000, /* beyond pending-max: for expiries, revokes, notes of leases */
};

/* Whether so many wait that no more is taken; urgent: what ends leases, or is the node's own. */
bool replica_overloaded(struct node *n, bool urgent);

/* A renewal whose lease is being revoked, or whose note is being cleared: of a ticket, or of
 * another member's question. */
struct renewal {
    struct ticket *ticket;
    uint64_t peer, id;
    int64_t lease;
};

struct disk_job {
    struct job job;
    struct node *node;
    struct buf records;
    uint64_t last, spare;
    uint64_t number;          /* of the newest update in it */
    bool spare_used, waiting; /* waiting: for room; to be tried again */
    int64_t took_us;
    enum err err;
};

/* What was the newest revision at some time. */
struct past {
    int64_t at_ms, revision;
};

struct compactor {
    int64_t keep_ms, keep_revisions; /* one of them, or none: 0 */
    int64_t next_ms;                 /* when to look again */
    int64_t asked;                   /* the newest revision that we have asked to compact */
    struct past *past;               /* a ring */
    size_t first, n;
};

/* See age.c. */
struct age {
    struct raft_known due;   /* not yet applied; at_ms 0: none */
    int64_t known_ms;        /* all that was committed then is applied; 0: nothing is known */
    int64_t turn_ms, age_ms; /* as it was asked for last */
};

struct fences {
    struct ticket ticket; /* must be first */
    struct node *node;
    uint64_t wanted, asked, passed;
};

void fence_turn(struct node *n); /* asks for a read index if a fence is wanted */

struct replica {
    struct raft *raft;
    struct age age;
    bool counting; /* the deadlines of leases: leads, and all of former terms is applied */
    struct raft_update update; /* the newest: role, term, leader, commit index */
    struct buf commands;       /* of this turn, end to end */
    VEC(size_t) command_ends;
    VEC(struct proposal) submitted; /* beside command_ends */
    struct awaited_queue awaited;   /* places in the log that somebody waits for */
    struct forward forward;
    struct fences fences;
    struct cluster cluster;
    struct digests digests;
    struct transfer *transfer;        /* snapshots, sent and received */
    struct peers *peers;              /* NULL: a cluster of one */
    const struct lines_events *lines; /* who hears of other regions; NULL: nobody */
    const struct replica_regions *regions;
    author_check *check_author;
    bool stamped; /* a command of this turn needs the leader's clock */
    struct storage *storage;
    struct buf records; /* log records waiting for the disk */
    uint64_t records_last, records_number;
    struct worker *disk, *writer; /* log; checkpoints */
    struct disk_job disk_job;
    bool disk_busy;
    struct proposal long_proposal;        /* of the entry that is applied in steps */
    const struct machine_done *long_done; /* what it did; NULL: not all is done */
    size_t long_step;                     /* keys; less in tests */
    bool taking;                          /* in pump_took */
    bool level_news;                      /* a member has come, or changed: all may know more now */
    bool level_settled;                   /* see replica_level_settled */
    int64_t level_awaited_ms;             /* since when it waits for that; 0: it does not */
    bool recalling;                       /* a compaction step waits for lent versions */
    bool nospace;
    int64_t store_bytes_max;
    struct upkeep *upkeep;
    uint64_t spare;      /* number of a segment that is ready; 0: none */
    uint64_t auth_index; /* of the newest change of auth that was on disk at the start: before it is
                          * applied, rights that were taken would hold again */
    bool auth_asked;     /* at the start: auth is enabled, as far as the disk tells */
    uint64_t ready_index;    /* applied up to here, all that was on disk at the start is seen */
    uint64_t log_bytes_read; /* of entries after the checkpoint, at the start */
    struct compactor compactor;
    VEC(struct renewal) renewals;           /* waiting for a revoke, or for a note to be cleared */
    bool renewals_due;                      /* what some of them wait for has come */
    VEC(struct reconfigure *) reconfigures; /* those that change the membership */
    struct loop_timer reconfigure_timer;
    struct prng prng;                  /* lease ids, pauses: before the log, so not replicated */
    char peer_url[PEER_URL_MAX + 1];   /* where other members call us */
    char client_url[PEER_URL_MAX + 1]; /* where clients do; or several, with commas */
    uint64_t incarnation;              /* of our data directory */
    uint32_t segment_bytes;            /* of the log: LOG_SEGMENT_BYTES but in tests */
    void (*banned)(struct node *n);    /* see replica_use */
    struct loop_timer lease_timer, space_timer, raft_timer;
};

static inline const struct replica_regions *region_hooks_of(const struct node *n)
{
    return n->machine.region ? n->state.replica->regions : NULL;
}

/* ---- recovery.c ---- */

/* Reads the data directory into the machine and raft. members: that a new cluster begins with.
 * False: it is logged why not. */
bool recovery_run(struct node *n, struct raft_member *members, size_t count);

/* ---- restored.c ---- */

/* False if the data directory is freshly restored and the flags describe another cluster or another
 * member. The reason is logged. */
bool restored_fits_flags(struct node *n, const struct raft_start *start);

/* ---- pump.c ---- */

/* The same for a command that another member has made; also ERR_NO_LEADER, and what is wrong with
 * the command. */
enum err pump_propose_bytes(struct node *n, struct span command, struct proposal p) MUST_CHECK;
void proposal_failed(struct node *n, const struct proposal *p, enum err e);
/* Raft hears of an event, at the time that it is now: whether this node may still answer for the
 * others is judged by it. pump_raft does what the update says, too. */
enum err pump_step(struct node *n, struct raft_event *event, struct raft_update *u) MUST_CHECK;
enum err pump_raft(struct node *n, struct raft_event *event) MUST_CHECK;
/* Everything that was committed when we last heard a leader is applied here. */
bool replica_is_current(const struct node *n);
void pump_timer(struct node *n); /* sets raft's, as its newest update says */
void pump_took(struct node *n, const struct raft_update *u); /* does what an update says */
void pump_turn(struct node *n);
void pump_give_up(struct node *n);   /* at the end: what is under way has no outcome any more */
void pump_installed(struct node *n); /* the state is another one: some places have passed */
void pump_sweep(struct node *n);
void pump_timeout(void *context);

void age_look(struct node *n); /* something may be known now */

/* ---- applying.c ---- */

void applying_turn(struct node *n);
/* The state makes room for another, or everything ends: an entry that is being applied has no
 * outcome, as with e. */
void applying_drop(struct node *n, enum err e);
void applying_sweep(struct node *n, int64_t before_ms); /* who has waited since then is told so */
void applying_count_txn(struct metrics *m, const struct kv_txn_result *t);

/* ---- leasing.c ---- */

void leasing_took(struct node *n, const struct raft_update *u); /* before it becomes the newest */
void leasing_applies(struct node *n, uint64_t term);            /* an entry of that term is next */
void leasing_timer(struct node *n);                             /* deadlines have changed */
void leasing_on_timer(void *context);
void leasing_sweep(struct node *n);   /* proposes the notes that are due */
void leasing_turn(struct node *n);    /* answers the renewals that wait */
void leasing_give_up(struct node *n); /* at the end: nobody is answered any more */
/* Proposes that the note no longer holds. ERR_STOPPED, ERR_TOO_MANY_REQUESTS: it may be tried
 * again. */
enum err leasing_clear(struct node *n, int64_t lease) MUST_CHECK;
void leasing_renewal(struct node *n, struct renewal r);

/* ---- level.c ---- */

bool level_allows(const struct node *n, const struct request *r);
void level_open(struct node *n); /* the state is another one: who may call us */
void level_applied(struct node *n);
void level_turn(struct node *n); /* the leader raises it, when all can follow */

/* ---- upkeep.c ---- */

void upkeep_open(struct node *n);
void upkeep_close(struct node *n);
/* Bounded work at a turn's end; true when there is more to do at once. */
bool upkeep_turn(struct node *n);
void upkeep_sweep(struct node *n);
bool upkeep_writes(const struct node *n);    /* a checkpoint, a segment, or a trim is on its way */
void upkeep_checkpoint_last(struct node *n); /* at a clean stop; waits for it */

/* ---- compactor.c ---- */

bool compactor_open(struct node *n); /* false: it is logged why not */
void compactor_close(struct node *n);
void compactor_sweep(struct node *n);
/* A compaction as this node would have it in the log, were it the leader: it says how much of kept
 * histories stays. In out, or r itself. */
const struct request *compactor_command(const struct node *n, const struct request *r,
                                        struct request *out);
