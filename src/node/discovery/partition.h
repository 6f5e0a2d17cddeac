/* partition: the registry while this member has no quorum. core/catalog/provisional.h decides;
 * partition.c keeps time and copies entries, journal.c stores them, merge.c commits them. */
#pragma once
#include "core/catalog/provisional.h"
#include "node/discovery/discovery_int.h"

enum {
    PARTITION_WAIT_MS = 1000, /* for a quorum, before a write becomes provisional */
    PARTITION_TICK_MS = 200,
    PARTITION_REPLY_MS = 1000, /* ages that took longer to arrive are asked for again */
};

/* ---- journal.c ---- */

struct journal_wait {
    struct journal_wait *next, **back;
    uint64_t number;
    void (*stored)(struct journal_wait *w, enum err e);
};

struct registry_journal {
    struct job job;
    struct node *node;
    struct worker *worker; /* NULL until something is written */
    struct journal_wait *waits;
    uint64_t newest, merges; /* the file, or the running job, reflects these provisional_stats */
    uint64_t size;           /* 0: the next job replaces the file */
    struct buf batch;
    bool busy, failed, ended;
    enum err err;
    char why[256];
};

bool registry_journal_read(struct node *n); /* false: it is logged why not */
void registry_journal_write(struct node *n);
/* stored is called once all entries so far are on disk. */
void registry_journal_wait(struct node *n, struct journal_wait *w);
void registry_journal_leave(struct journal_wait *w);
void registry_journal_end(struct node *n);

/* ---- merge.c ---- */

struct merging {
    struct ticket ticket;
    struct node *node;
    enum { MERGE_IDLE, MERGE_READS, MERGE_ASKS } phase;
    struct buf question;
    int64_t since_ms; /* it asks */
    uint64_t applied; /* the index that the question is about */
    size_t proposals; /* under way */
};

void merge_tick(struct node *n);
bool merge_frame(struct node *n, uint64_t from, const struct peer_frame *f);

/* ---- partition.c ---- */

struct partition_peer {
    uint64_t id;
    uint64_t process, copied; /* its entries up to that number are here */
    int64_t answered_ms;      /* when the question about ages was asked that it answered last */
};

struct partition {
    struct provisional *entries;
    struct registry_journal journal;
    struct merging merging;
    struct partition_peer peers[RAFT_MEMBERS_MAX]; /* in the order of the members */
    struct loop_timer timer;
    struct buf ages;      /* that only this member knows, for the others */
    uint64_t process;     /* random: numbers of entries hold within one process */
    int64_t no_leader_ms; /* when it last had none */
    uint64_t good, bad;   /* recent signs from instances */
    unsigned sweeps;
    bool commit_due;
};

bool partition_possible(const struct node *n); /* there are other members, and all know how */
bool partition_cut_off(const struct node *n);
struct provisional *partition_entries(struct node *n);
/* The same for calls that change the catalog; partition_publish has to follow. */
struct provisional *partition_change(struct node *n);
void partition_publish(struct node *n);
bool partition_is_empty(const struct node *n);
/* NULL: that is this member, or none. */
struct partition_peer *partition_peer(struct node *n, uint64_t id);
void partition_send(struct node *n, uint64_t id, const struct peer_frame *f);
void partition_broadcast(struct node *n, const struct peer_frame *f);
void partition_confirm(struct node *n, enum catalog_op op, const struct catalog_place *at,
                       int64_t accepted_ms, bool repeat);
void partition_alive(struct node *n, const struct catalog_instance *i);
/* A probe's result. True: it is not for the leader, and i may be gone. */
bool partition_found(struct node *n, const struct catalog_instance *i,
                     const struct catalog_found *f);
