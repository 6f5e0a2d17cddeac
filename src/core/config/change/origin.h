/* origin: finds the draft that wrote a version of a config or flag.
 *
 * Nothing is stored for this. The transaction that publishes a draft also writes the draft's state,
 * so that key has the revision and time of the versions. An origin is therefore known for as long
 * as its draft is kept. */
#pragma once
#include "base/map.h"
#include "core/config/config.h"

struct origin {
    int64_t draft, at_ms; /* the draft, and when it was published */
};

struct origins {
    struct arena arena;
    struct map by_write;
};

/* Opens `o` and loads all drafts. */
void origins_open_drafts(struct origins *o, const struct kv *kv, struct arena *scratch);
void origins_close(struct origins *o);
struct origin *origins_find(const struct origins *o, const struct kv_version *v); /* or NULL */

/* Returns the author of the origin's draft, or an empty span. `origin` may be NULL. */
struct span origin_author(const struct origin *origin, const struct kv *kv, struct arena *arena);
/* Writes the fields "draft", "author" and "approvers", unless `origin` is NULL. */
void origin_write_json(struct jsonw *w, const struct origin *origin, const struct kv *kv,
                       struct arena *arena);
