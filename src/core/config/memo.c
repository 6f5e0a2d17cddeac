/* Caches the results of tests on large values, such as "does this value contain references?", so
 * that each value is scanned only once. */
#include "core/config/memo.h"
#include "core/config/config_int.h"

enum { SCAN_BYTES_MAX = 512 }; /* Scanning this much is cheaper than remembering the result. */

struct result {
    struct tree_node node; /* must be first */
    uintptr_t key[3];
    bool passed;
};

static int compare_result(const void *key, const struct tree_node *node)
{
    const struct result *r = (const struct result *)node;
    return memcmp(key, r->key, sizeof(r->key));
}

bool value_memo_test(struct value_memo *memo, value_test *test, struct span value,
                     struct arena *arena)
{
    static const struct tree_type type = { .compare = compare_result };
    struct result wanted = { .key = { (uintptr_t)value.data, value.len, (uintptr_t)test } };
    struct arena scratch;
    memo->results.type = &type;
    struct result *r = (struct result *)tree_find(&memo->results, wanted.key);
    if (r)
        return r->passed;
    r = ARENA_NEW(arena, struct result);
    *r = wanted;
    arena_open(&scratch, arena->alloc);
    r->passed = test(value, &scratch);
    arena_close(&scratch);
    tree_insert(&memo->results, r->key, &r->node);
    return r->passed;
}

static bool has_references(struct span value, struct arena *scratch)
{
    (void)scratch;
    return resolve_has_references(value);
}

bool value_memo_has_references(struct value_memo *memo, struct span value, struct arena *arena)
{
    return value.len <= SCAN_BYTES_MAX ? resolve_has_references(value)
                                       : value_memo_test(memo, has_references, value, arena);
}
