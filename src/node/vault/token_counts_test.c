/* Tests the limit on the Vault tokens of one owner. */
#include "base/format.h"
#include "base/test.h"
#include "node/vault/token_counts.h"

enum { CAPACITY = 64, PAGE = 5 };

struct table {
    struct alloc heap;
    struct arena arena;
    struct kv *kv;
    struct token_counts counts;
    int stored;
};

static void table_open(struct table *t)
{
    alloc_heap(&t->heap);
    arena_open(&t->arena, &t->heap);
    t->kv = kv_open(&t->heap);
    t->stored = 0;
    token_counts_open(&t->counts, &t->heap, 1);
}

static void table_close(struct table *t)
{
    token_counts_close(&t->counts);
    kv_close(t->kv);
    arena_close(&t->arena);
    EXPECT(t->heap.used == 0);
}

/* Stores the token under the key with this number, or deletes that key if token is NULL. */
static void change(struct table *t, int number, const struct bearer_token *token)
{
    struct span key = span_text(arena_format(&t->arena, BEARER_TOKENS "%03d", number));
    const struct kv_change *changes;
    struct kv_put_result put;
    struct kv_delete_result deleted;
    struct buf value;
    size_t count;
    buf_open(&value, &t->heap);
    kv_begin(t->kv, 1, SPAN_NONE);
    if (token) {
        bearer_token_write(token, &value);
        EXPECT(kv_put(t->kv, &(struct kv_put){ .key = key, .value = buf_all(&value) }, &put) ==
               ERR_OK);
    } else {
        EXPECT(kv_delete(t->kv, &(struct kv_delete){ .key = key }, &t->arena, &deleted) == ERR_OK);
    }
    kv_end(t->kv, &changes, &count);
    token_counts_apply_changes(&t->counts, changes, count);
    buf_close(&value);
}

/* Creates tokens until the quota refuses one, and returns how many were created. A scan that counts
 * the tokens runs at the same time. The tokens' keys are created out of order, so that some fall
 * before the scan's position and some after it. */
static int fill(struct table *t, struct bearer_token token)
{
    int before = t->stored;
    token.extended = true;
    while (token_owner_is_under_quota(&t->counts, &token, CAPACITY - t->stored)) {
        change(t, t->stored++ * 37 % CAPACITY, &token);
        token_counts_ensure_per_owner(&t->counts, t->kv, CAPACITY, &t->arena);
        token_counts_rebuild_step(&t->counts, t->kv, PAGE, &t->arena);
    }
    return t->stored - before;
}

TEST(token_counts_give_each_owner_half_of_what_is_left)
{
    struct table t;
    struct bearer_token login = { .chosen = true, .mount = SPAN("m"), .alias = SPAN("a") };
    table_open(&t);
    EXPECT(fill(&t, (struct bearer_token){ .user = SPAN("ann") }) == CAPACITY / 2);
    EXPECT(fill(&t, login) == CAPACITY / 4);
    login.alias = SPAN("b");
    EXPECT(fill(&t, login) == CAPACITY / 8);
    EXPECT(fill(&t, (struct bearer_token){ .user = SPAN("ann") }) == 0);
    table_close(&t);
}

TEST(token_counts_follow_renewals_revocations_and_a_new_store)
{
    struct table t;
    const struct bearer_token ann = { .user = SPAN("ann"), .extended = true };
    table_open(&t);
    int held = fill(&t, ann);
    change(&t, 0, &ann);
    EXPECT(!token_owner_is_under_quota(&t.counts, &ann, held));
    EXPECT(token_owner_is_under_quota(&t.counts, &ann, held + 1));
    change(&t, 0, NULL);
    EXPECT(token_owner_is_under_quota(&t.counts, &ann, held));
    token_counts_reset(&t.counts);
    token_counts_ensure_per_owner(&t.counts, t.kv, CAPACITY, &t.arena);
    while (token_counts_rebuild_step(&t.counts, t.kv, PAGE, &t.arena))
        continue;
    EXPECT(!token_owner_is_under_quota(&t.counts, &ann, held - 1));
    EXPECT(token_owner_is_under_quota(&t.counts, &ann, held));
    table_close(&t);
}
