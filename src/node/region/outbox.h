/* outbox: the records that this member has applied and other regions may still need, its own and
 * relayed ones, and the chain hashes of a longer past. One pair of spools for each stream. */
#pragma once
#include "core/region/region.h"
#include "node/region/spool.h"

enum { OUTBOX_CHAINS_LONGER = 10 }; /* chain hashes are kept so many times as long as records */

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

/* Takes over the files in the directory. A stream that ends before the state's vector may be of
 * another history, and is dropped. */
void outbox_recover(struct outbox *o, const struct region_state *state);
void outbox_close(struct outbox *o); /* syncs, and waits for the worker */

void outbox_append(struct outbox *o, const struct region_written *w, int64_t wall_ms);
/* Forgets what lies beyond the state's vectors; everything if state is NULL. */
void outbox_rewind(struct outbox *o, const struct region_state *state);
void outbox_sync(struct outbox *o);

struct outbox_bounds {
    int64_t now_ms, keep_ms; /* wall clock */
    uint64_t group_bytes;
};
/* Drops the records that all regions have, and the oldest ones beyond the bounds. */
void outbox_trim(struct outbox *o, const struct region_state *state, const struct outbox_bounds *b);

/* Some records from that one on, as a BATCH has them. */
enum spool_read outbox_records(struct outbox *o, uint32_t group, struct region_dot from,
                               struct span *records, size_t *count);
/* The chain hash after that record; an old one is read from disk at once. False: not kept. */
bool outbox_chain(struct outbox *o, const struct region_state *state, uint32_t group,
                  struct region_dot at, uint64_t *chain);
uint64_t outbox_next(const struct outbox *o, uint32_t group, struct region_dot after); /* 0: none */
uint64_t outbox_bytes(const struct outbox *o);
