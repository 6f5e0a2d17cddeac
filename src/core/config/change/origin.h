/* origin: finds the draft or batch that wrote a version of a config or flag.
 *
 * Nothing is stored for this. The transaction that publishes a draft also writes the draft's state,
 * and each step of a batch writes its "done" key, so those keys have the revision and time of the
 * versions. An origin is therefore known for as long as its draft or batch is kept. */
#pragma once
#include "base/map.h"
#include "core/config/config.h"

/* The steps of older batches are not loaded once this many transactions are known. */
enum { ORIGIN_WRITES_MAX = 200000 };

struct origin {
    int64_t draft, batch;    /* each is 0 if there is none */
    int64_t revision, at_ms; /* of a batch's first step; at_ms also of a draft's publication */
    size_t seen;             /* a counter for the caller */
};

struct origins {
    struct arena arena;
    struct map by_write;
    bool drafts_only; /* set this to skip the batches that publish no draft */
    int64_t
        *batches; /* the IDs that remain to be loaded, newest first; NULL before the first call */
};

void origins_open(struct origins *o, struct alloc *alloc);
void origins_close(struct origins *o);
/* Loads the drafts or one batch. Returns false, and loads nothing, when all are loaded. */
bool origins_load_next(struct origins *o, const struct kv *kv, struct arena *scratch);
/* Opens `o` and loads all drafts at once. */
void origins_open_drafts(struct origins *o, const struct kv *kv, struct arena *scratch);
struct origin *origins_find(const struct origins *o, const struct kv_version *v); /* or NULL */

/* Returns the author of the origin's draft, or an empty span. `origin` may be NULL. */
struct span origin_author(const struct origin *origin, const struct kv *kv, struct arena *arena);
/* Writes the fields "batch", "batch_kind", "draft", "author" and "approvers", as far as they apply.
 * `origin` may be NULL. */
void origin_write_json(struct jsonw *w, const struct origin *origin, const struct kv *kv,
                       struct arena *arena);
