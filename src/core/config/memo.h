/* memo: remembers the results of tests on large values, so that a value is scanned or parsed only
 * once, however many environments inherit it. */
#pragma once
#include "base/arena.h"
#include "base/tree.h"

/* A zeroed memo is empty. Values are identified by their address, so they must outlive the memo
 * and must not change. */
struct value_memo {
    struct tree results;
};

typedef bool value_test(struct span value, struct arena *scratch);

/* Returns the result of `test` for the value. The arena must outlive the memo. */
bool value_memo_test(struct value_memo *memo, value_test *test, struct span value,
                     struct arena *arena);
/* Like value_memo_test, with resolve_has_references as the test. */
bool value_memo_has_references(struct value_memo *memo, struct span value, struct arena *arena);
