/* outbox: the on-disk log of applied replication records that other regions may still need.
 *
 * It holds both local and relayed records. Each stream (the records of one writer in one
 * replication group) has two spools: one for the records, and one for their cumulative hashes,
 * which are kept longer.
 */
#pragma once
#include "core/region/region.h"
#include "node/replication/spool.h"

/* With each replication record, the outbox stores a chain hash, which lets regions detect diverged
 * histories. The hashes are kept this many times longer than the records' maximum age, and at least
 * until all regions have the record. They are dropped sooner only if they exceed their size
 * limit. */
enum { OUTBOX_CHAINS_LONGER = 10 };

struct outbox_stream {
    uint32_t group;
    uint64_t origin;
    struct spool *records;
    struct spool *chains; /* entry n is the cumulative hash of the records before record n */
};

struct outbox {
    /* The directory of the spool files; the code that opens the outbox must fill it in. */
    struct spool_dir dir;
    VEC(struct outbox_stream) streams;
};

/* Loads the outbox from its directory at startup. If the files of a stream end before the last
 * record that `state` has applied, they may belong to a forked history, so that stream is
 * emptied. */
void replication_outbox_load_from_disk(struct outbox *o, const struct region_state *state);
void replication_outbox_close(struct outbox *o); /* syncs, and waits for the worker */

void replication_outbox_append(struct outbox *o, const struct region_applied_record *record,
                               int64_t wall_ms);
/* Drops the records that are newer than the version vectors of `state`. Drops all records if
 * `state` is NULL. */
void replication_outbox_drop_unapplied(struct outbox *o, const struct region_state *state);
void replication_outbox_sync_to_disk(struct outbox *o);

struct outbox_limits {
    int64_t now_ms;  /* the current wall-clock time */
    int64_t keep_ms; /* how long records are retained */
    uint64_t group_bytes;
};
/* Drops the records that all regions have, and the oldest records that exceed the limits. */
void replication_outbox_trim(struct outbox *o, const struct region_state *state,
                             const struct outbox_limits *limits);

/* Reads consecutive records starting at `from`, in the encoding of a BATCH frame. */
enum spool_read replication_outbox_read_records(struct outbox *o, uint32_t group,
                                                struct region_record_id from, struct span *records,
                                                size_t *count);
/*
 * Gets the cumulative hash of a writer's records up to `record`, reading the disk synchronously if
 * needed. Returns false if the hash is no longer stored.
 */
bool replication_outbox_get_chain_hash(struct outbox *o, const struct region_state *state,
                                       uint32_t group, struct region_record_id record,
                                       uint64_t *chain);
/* Returns the number of the first stored record after `after`, or 0. */
uint64_t replication_outbox_next_record_number(const struct outbox *o, uint32_t group,
                                               struct region_record_id after);
uint64_t outbox_bytes(const struct outbox *o);
