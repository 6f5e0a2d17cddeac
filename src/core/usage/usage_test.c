#include "core/usage/usage.h"
#include "base/check.h"
#include "base/format.h"
#include "base/test.h"

static const int64_t hour = 3600000, day = USAGE_PRECISION_MS;

struct bench {
    struct alloc heap;
    struct arena arena;
    struct kv *kv;
    struct usage_table *own, *saved;
};

static void put(struct bench *t, struct span key)
{
    const struct kv_change *changes;
    size_t n;
    struct kv_put_result result;
    kv_begin(t->kv, 1, SPAN_NONE);
    CHECK(kv_put(t->kv, &(struct kv_put){ .key = key }, &result) == ERR_OK);
    kv_end(t->kv, &changes, &n);
}

static void open_all(struct bench *t)
{
    alloc_heap(&t->heap);
    arena_open(&t->arena, &t->heap);
    t->kv = kv_open(&t->heap);
    t->own = usage_open(&t->heap);
    t->saved = usage_open(&t->heap);
    put(t, SPAN("confman/flag/e/a"));
}

static bool close_all(struct bench *t)
{
    usage_close(t->own);
    usage_close(t->saved);
    kv_close(t->kv);
    arena_close(&t->arena);
    return t->heap.used == 0;
}

static void count(struct bench *t, int64_t n, int64_t now_ms)
{
    usage_count(usage_record_of(t->own, SPAN("e"), SPAN("a")), n, now_ms);
}

static struct usage_tally tally(struct bench *t, int64_t started_ms)
{
    return usage_read(t->own, t->saved, started_ms, t->kv, SPAN("e"), SPAN("a"));
}

/* Returns true if there was something to save. */
static bool save(struct bench *t)
{
    struct buf batch;
    buf_open(&batch, &t->heap);
    usage_write_unsaved(t->own, t->saved, &batch);
    bool wrote = batch.len > 0;
    CHECK(usage_batch_is_valid(buf_all(&batch)));
    usage_apply(t->saved, t->kv, buf_all(&batch));
    buf_close(&batch);
    return wrote;
}

TEST(usage_moves_with_the_hours)
{
    struct bench t;
    open_all(&t);
    count(&t, 1, 100 * hour);
    count(&t, 1, 101 * hour - 1);
    count(&t, INT64_MAX, 103 * hour);
    count(&t, 1, hour); /* The clock went back. */
    struct usage_tally u = tally(&t, 0);
    EXPECT(u.last_ms == 103 * hour && usage_tally_hour(&u, 19, 104 * hour) == 2);
    EXPECT(usage_tally_hour(&u, 0, 126 * hour) == UINT32_MAX);
    EXPECT(!usage_tally_hour(&u, 0, 127 * hour));
    usage_tally_add(&u, (struct usage_tally){ .last_ms = 105 * hour, .hours[18] = 5 });
    EXPECT(u.last_ms == 105 * hour && u.hours[18] == 7 && !u.hours[23]);
    EXPECT(close_all(&t));
}

TEST(usage_is_saved_once_a_day_and_a_restart_allows_for_that)
{
    struct bench t;
    open_all(&t);
    count(&t, 1, 10 * day);
    EXPECT(usage_may_have_unsaved(t.own) && save(&t) && !save(&t));
    count(&t, 1, 11 * day - 1);
    EXPECT(!usage_may_have_unsaved(t.own) && !save(&t));
    count(&t, 1, 11 * day);
    EXPECT(usage_may_have_unsaved(t.own) && save(&t));
    usage_close(t.own);
    t.own = usage_open(&t.heap);
    EXPECT(tally(&t, 11 * day + hour).last_ms == 11 * day);
    EXPECT(tally(&t, 11 * day + hour).unknown_until_ms == 11 * day + hour);
    EXPECT(tally(&t, 20 * day).unknown_until_ms == 12 * day);
    EXPECT(close_all(&t));
}

TEST(usage_beyond_the_limit_is_unknown)
{
    struct bench t;
    open_all(&t);
    for (int i = 0; i < USAGE_RECORDS_MAX; i++)
        usage_record_of(t.own, SPAN("other"), arena_format_span(&t.arena, "%d", i));
    count(&t, 1, 10 * day);
    EXPECT(!tally(&t, 0).last_ms && tally(&t, 0).unknown_until_ms > 10 * day);
    EXPECT(save(&t) && !save(&t));
    usage_sweep(t.own, t.kv);
    EXPECT(usage_record_count(t.own) == 1);
    EXPECT(close_all(&t));
}
