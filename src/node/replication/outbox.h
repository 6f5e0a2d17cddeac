/* outbox: the applied records, local and relayed, that other regions may still need, and the chain
 * hashes of a longer history. Each stream has a pair of spools. */
#pragma once
#include "core/region/region.h"
#include "node/replication/spool.h"

enum { OUTBOX_CHAINS_LONGER = 10 }; /* chain hashes are kept this many times longer than records */

struct outbox_stream {
    uint32_t group;
    uint64_t origin;
    struct spool *records;
    struct spool *chains; /* entry n is the chain hash before record n */
};

struct outbox {
    struct spool_dir dir; /* filled in by the owner */
    VEC(struct outbox_stream) streams;
};

/* Recovers the files in the directory. A stream that ends before the state's applied vector may be
 * from a different history, and is dropped. */
void outbox_recover(struct outbox *o, const struct region_state *state);
void outbox_close(struct outbox *o); /* syncs, and waits for the worker */

void outbox_append(struct outbox *o, const struct region_written *w, int64_t wall_ms);
/* Drops the records beyond the state's applied vectors, or all records if state is NULL. */
void outbox_rewind(struct outbox *o, const struct region_state *state);
void outbox_sync(struct outbox *o);

struct outbox_limits {
    int64_t now_ms, keep_ms; /* wall clock */
    uint64_t group_bytes;
};
/* Drops the records that all regions have, and the oldest records that exceed the limits. */
void outbox_trim(struct outbox *o, const struct region_state *state,
                 const struct outbox_limits *limits);

/* Reads consecutive records starting at `from`, in the encoding of a BATCH frame. */
enum spool_read outbox_read_records(struct outbox *o, uint32_t group, struct region_dot from,
                                    struct span *records, size_t *count);
/* Gets the chain hash after a record, reading the disk synchronously if needed. Returns false if
 * the hash is no longer stored. */
bool outbox_get_chain_hash(struct outbox *o, const struct region_state *state, uint32_t group,
                           struct region_dot at, uint64_t *chain);
/* Returns the number of the first stored record after `after`, or 0. */
uint64_t outbox_next_record_number(const struct outbox *o, uint32_t group, struct region_dot after);
uint64_t outbox_bytes(const struct outbox *o);
