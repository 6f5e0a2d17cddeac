/* token_counts: counts the Vault tokens of each owner, so that no owner can fill the token table.
 *
 * A token's owner is its user or, if it has none, its alias in an auth method. All tokens that have
 * neither, such as wrapping tokens, share one owner.
 *
 * Each member keeps its own counts, and starts counting once the token table is large. It first
 * scans the stored tokens page by page, and then updates the counts as the store changes. */
#pragma once
#include "base/map.h"
#include "core/bearer/bearer.h"
#include "core/kv/kv.h"

struct token_counts {
    enum { TOKEN_COUNTS_IDLE, TOKEN_COUNTS_PARTIAL, TOKEN_COUNTS_COMPLETE } state;
    /* Maps the hash of a token owner to its number of tokens. The number is cast to a pointer. */
    struct map by_owner;
    /* While counting is in progress, the first token key that is not counted yet. */
    struct buf next;
    uint64_t seed;
};

void token_counts_open(struct token_counts *c, struct alloc *alloc, uint64_t seed);
void token_counts_close(struct token_counts *c);
void token_counts_reset(struct token_counts *c); /* called before the store is replaced */

/* Starts counting the Vault tokens of each owner once the total number of tokens reaches a quarter
 * of `capacity`. */
void token_counts_ensure_per_owner(struct token_counts *c, const struct kv *kv, int64_t capacity,
                                   struct arena *scratch);
/* Counts the next page of tokens, if any. Returns whether there are more. */
bool token_counts_rebuild_step(struct token_counts *c, const struct kv *kv, size_t page_size,
                               struct arena *scratch);
void token_counts_apply_changes(struct token_counts *c, const struct kv_change *changes,
                                size_t count);

/* True if the token's owner may get another token: the owner must have fewer tokens than the token
 * table has free slots. With a table of 100 slots, for example, the first owner can get 50 tokens.
 * A second owner can then get 25. */
bool token_owner_is_under_quota(const struct token_counts *c, const struct bearer_token *t,
                                int64_t free_slots);
