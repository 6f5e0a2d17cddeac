/* part: some of the flags of a set, such as those that one caller may read. A part may also have
 * flags beyond FLAGSET_FLAGS_MAX, so the number of other teams' flags does not limit it. */
#pragma once
#include "core/flagset/flagset.h"

struct flagset_part {
    const struct span *names; /* sorted; each is a flag of the set */
    size_t n;
    /* Parts with the same nonzero ID have the same names as long as no flag changes. */
    uint64_t id;
    /* Tells whether the reader may read a segment's key. If it is NULL, all may be read. */
    bool (*may_read)(const void *reader, struct span key);
    const void *reader;
};

/* Limits the growth of flagset_uncached_compiled_bytes during one response about a part. */
enum { FLAGSET_UNCACHED_BYTES_MAX = 4 << 20 };

/* Like flagset_document, but with only the flags of the part. The result is valid until the next
 * call. */
enum err flagset_part_document(struct flagset *s, const struct flagset_part *part,
                               enum flagset_hash hash, struct span *out) MUST_CHECK;
/* True if a flag of the part has a prerequisite that is not in the part. */
bool flagset_part_needs_others(struct flagset *s, const struct flagset_part *part);
