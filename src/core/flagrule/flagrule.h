/* flagrule: compiles flags into the rules that the SDKs evaluate in an application's process.
 *
 * For every context, a compiled flag either gives the result of core/flag, or makes the SDK give up
 * and ask the server. It gives up wherever the server's evaluation fails or might reach a limit.
 *
 * A bundle holds the compiled flags that one reader may read in one environment. It is immutable,
 * and shares the flags that did not change with the bundle that it was built from.
 *
 * Source: docs/internals/formats/flag-rules.md. */
#pragma once
#include "core/flagset/part.h"

enum {
    FLAGRULE_BYTES_MAX = 1 << 20,         /* of one rule; a larger one gives up */
    FLAGRULE_BUNDLE_BYTES_MAX = 64 << 20, /* the flags beyond it give up */
    FLAGRULE_CHUNK_BYTES = 256 << 10,     /* A message ends with the flag that reaches this. */
};

struct flagrule_reader {
    struct flagset *set;
    struct flagset_part part; /* the flags that the reader may read */
    bool reads_shared;        /* True if it may read the shared rules. */
    /* True if the reader may know that no flag has this name. */
    bool (*may_miss)(void *context, struct span name);
    void *context;
};

struct flagrule_bundle;

/* Compiles the flags that differ from `previous`, which may be NULL, and adds their number to
 * *compiled. The work of one call is limited, so the result may be incomplete. It is then only good
 * as `previous` of the next call. */
struct flagrule_bundle *flagrule_build(const struct flagrule_reader *reader,
                                       const struct flagrule_bundle *previous, struct alloc *alloc,
                                       uint64_t *compiled);
/* True if the bundle's flags name this flag as a prerequisite, or may use this segment. */
bool flagrule_depends_on(const struct flagrule_bundle *b, struct span name, bool is_segment);
/* Gives the result of flagrule_build, in a time that hardly depends on the number of flags. Since
 * the complete `previous` was built, only the flags in `changed` (sorted) may have changed, and it
 * depends on none of them. reader->part has those of them that the reader may read. Returns NULL if
 * the change can affect other flags. */
struct flagrule_bundle *flagrule_update(const struct flagrule_reader *reader,
                                        const struct flagrule_bundle *previous,
                                        const struct span *changed, size_t n, uint64_t *compiled);
bool flagrule_is_complete(const struct flagrule_bundle *b);
/* Returns how many flags have a part that the format cannot express. */
size_t flagrule_count_remote(const struct flagrule_bundle *b);
size_t flagrule_size(const struct flagrule_bundle *b); /* of all its JSON, in bytes */
/* Returns a hash of all that a client gets from a complete bundle. All members give the same. */
uint64_t flagrule_digest(const struct flagrule_bundle *b);
struct flagrule_bundle *flagrule_retain(struct flagrule_bundle *b);
void flagrule_release(struct flagrule_bundle *b); /* `b` may be NULL. */

/* Appends the compiled form of one flag that has no prerequisites and uses no shared rules. */
void flagrule_write_alone(struct span name, const struct flag *flag, struct arena *arena,
                          struct buf *out);

/* How far the difference between two bundles has been encoded. It starts as zero. */
struct flagrule_cursor {
    size_t from, to;
    bool started, done;
};
/* Appends the fields `full`, `shared`, `flags`, `more` and `digest` of the next message that takes
 * a client from one complete bundle to another. `from` is NULL if the client has nothing. Returns
 * false if the bundles do not differ and the cursor has not started, so that none is needed. */
bool flagrule_encode(const struct flagrule_bundle *from, const struct flagrule_bundle *to,
                     struct flagrule_cursor *cursor, struct buf *out);
