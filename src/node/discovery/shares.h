/* shares: answers that many ask for are written, and compressed, once. */
#pragma once
#include <stdbool.h>
#include "base/buf.h"

enum {
    SHARES_MAX = 64, /* answers that are kept for others who ask the same */
    SHARES_BYTES = 32 << 20,
    SHARES_ZIP_BYTES = 1400,         /* from here on answers are compressed, */
    SHARES_ZIP_BYTES_MAX = 16 << 20, /* up to here */
};

struct share {
    struct buf question, body, zipped;
    uint64_t state[2]; /* that it was made of: what that is, its owner says */
    uint64_t used;
};

struct shares {
    struct share items[SHARES_MAX];
    uint64_t used;
    size_t bytes;
};

/* The answer to that question, for shares_end to be called. *old: it was made of another state, or
 * is new: its body is empty, and to be written now. */
struct share *shares_begin(struct shares *all, struct alloc *alloc, struct span question,
                           const uint64_t state[2], bool *old);
/* True: whoever takes gzip gets s->zipped instead of s->body. */
bool shares_end(struct shares *all, struct share *s, bool zips);
/* Instead of shares_end, when the answer could not be written. */
void shares_abandon(struct shares *all, struct share *s);
void shares_drop(struct shares *all);
