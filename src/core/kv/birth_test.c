/* Tests the creation time of keys replicated from other regions, whose version numbers may skip. */
#include "base/test.h"
#include "core/kv/kv.h"

#define KEY SPAN("confman/config/a")

/* Test steps; a positive step is a replicated put with that version number. */
enum { DELETE = -1, PUT = 0 };
enum { STEPS = 5 };
static const char *const AUTHORS[STEPS] = { "ann", "ben", "cat", "dan", "eve" };

static bool apply_step(struct kv *kv, struct arena *arena, int at, int step)
{
    const struct kv_put put = { .key = KEY, .value = SPAN("v") };
    const struct kv_change *changes;
    enum err err = ERR_OK;
    size_t n;
    kv_begin(kv, 1000 + at, span_text(AUTHORS[at]));
    if (step == DELETE)
        err = kv_delete(kv, &(struct kv_delete){ .key = KEY }, arena,
                        &(struct kv_delete_result){ 0 });
    else if (step == PUT)
        err = kv_put(kv, &put, &(struct kv_put_result){ 0 });
    else
        kv_put_copy(kv, &put, step, step, &(struct kv_stamp){ 1, 1 });
    kv_end(kv, &changes, &n);
    return err == ERR_OK && n == 1;
}

/* Applies the steps to one key. Returns true if the key's creation time and creator always come
 * from the first put since its last deletion. */
static bool births_are_right(const int steps[STEPS])
{
    struct alloc heap;
    struct arena arena;
    struct span by;
    int64_t at_ms;
    bool right = true;
    alloc_heap(&heap);
    arena_open(&arena, &heap);
    struct kv *kv = kv_open(&heap);
    kv_enable_history_retention(kv);
    kv_track_creation_info(kv);
    for (int at = 0, born = 0; right && at < STEPS; at++) {
        right = apply_step(kv, &arena, at, steps[at]);
        if (steps[at] == DELETE)
            born = at + 1;
        else
            right = right && kv_get_creation_time_and_author(kv, kv_get(kv, KEY, 0), &at_ms, &by) &&
                    at_ms == 1000 + born && span_is(by, AUTHORS[born]);
    }
    kv_close(kv);
    arena_close(&arena);
    return right && heap.used == 0;
}

TEST(kv_birth_behind_a_copy_whose_version_reaches_into_the_life_before)
{
    EXPECT(births_are_right((const int[STEPS]){ PUT, DELETE, 3, PUT, PUT }));
}

TEST(kv_birth_behind_a_copy_with_more_versions_than_are_here)
{
    EXPECT(births_are_right((const int[STEPS]){ PUT, DELETE, 9, PUT, PUT }));
    EXPECT(births_are_right((const int[STEPS]){ 9, PUT, 20, PUT, PUT }));
}

TEST(kv_birth_behind_a_copy_that_counts_from_one_again)
{
    EXPECT(births_are_right((const int[STEPS]){ PUT, DELETE, PUT, 1, PUT }));
}
