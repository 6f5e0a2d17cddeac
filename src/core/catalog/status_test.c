#include "base/test.h"
#include "core/catalog/catalog_int.h"

/* Tests thresholds, confirmation and flap damping. The fixture holds one check, its history and a
 * clock. */
struct fixture {
    struct arena arena;
    struct catalog_check c;
    struct catalog_health h;
    int64_t now_ms;
};

static struct fixture setup(void)
{
    struct fixture o = { .now_ms = 1000000 };
    o.c =
        (struct catalog_check){ .id = SPAN("c"), .target = SPAN("x"), .initial = CATALOG_CRITICAL };
    o.c.status = CATALOG_CRITICAL;
    return o;
}

static enum catalog_status apply_result(struct fixture *o, enum catalog_status status,
                                        uint64_t second)
{
    struct catalog_probe_result r = {
        .status = status, .output = SPAN("so it is"), .second = second, .damps = true
    };
    o->now_ms += 10000;
    catalog_apply_probe_result(&o->c, &o->h, &r, o->now_ms, &o->arena);
    return o->c.status;
}

#define PASS(o) apply_result(o, CATALOG_PASSING, 0)
#define WARN(o) apply_result(o, CATALOG_WARNING, 0)
#define FAIL(o) apply_result(o, CATALOG_CRITICAL, 0)

TEST(catalog_judge_counts_in_a_row)
{
    struct fixture o = setup();
    struct alloc heap;
    alloc_heap(&heap);
    arena_open(&o.arena, &heap);
    o.c.failures = 3;
    o.c.warnings = 2;
    o.c.successes = 2;
    EXPECT(catalog_must_store_next_probe_result(&o.c) && FAIL(&o) == CATALOG_CRITICAL &&
           o.c.since_ms);
    EXPECT(!catalog_must_store_next_probe_result(&o.c) && o.h.n_changes == 0);
    EXPECT(PASS(&o) == CATALOG_CRITICAL && o.c.passed == 1 &&
           catalog_must_store_next_probe_result(&o.c));
    EXPECT(FAIL(&o) == CATALOG_CRITICAL && o.c.passed == 0);
    EXPECT(PASS(&o) == CATALOG_CRITICAL && PASS(&o) == CATALOG_PASSING &&
           !catalog_must_store_next_probe_result(&o.c));
    EXPECT(o.h.n_changes == 1 && o.h.changes[0].status == CATALOG_CRITICAL);
    EXPECT(FAIL(&o) == CATALOG_PASSING && o.c.failed == 1 &&
           catalog_must_store_next_probe_result(&o.c));
    EXPECT(PASS(&o) == CATALOG_PASSING && o.c.failed == 0);
    EXPECT(FAIL(&o) == CATALOG_PASSING && FAIL(&o) == CATALOG_WARNING && o.c.failed == 2);
    EXPECT(FAIL(&o) == CATALOG_CRITICAL && o.c.failed == 0 && span_is(o.c.output, "so it is"));
    /* A result changes the status at once if no threshold is set for it. A check's first result
     * does so even with a threshold. */
    arena_close(&o.arena);
    o = setup();
    arena_open(&o.arena, &heap);
    o.c.successes = 5;
    EXPECT(PASS(&o) == CATALOG_PASSING && FAIL(&o) == CATALOG_CRITICAL);
    o.c.successes = 0;
    EXPECT(WARN(&o) == CATALOG_WARNING && PASS(&o) == CATALOG_PASSING);
    arena_close(&o.arena);
    EXPECT(heap.used == 0);
}

TEST(catalog_judge_holds_until_a_second_look)
{
    struct fixture o = setup();
    struct alloc heap;
    alloc_heap(&heap);
    arena_open(&o.arena, &heap);
    EXPECT(PASS(&o) == CATALOG_PASSING);
    EXPECT(apply_result(&o, CATALOG_CRITICAL, 7) == CATALOG_PASSING);
    EXPECT(o.c.held == CATALOG_UNCONFIRMED && o.c.second == 7 && o.c.held_ms == o.now_ms);
    int64_t since_ms = o.now_ms;
    EXPECT(apply_result(&o, CATALOG_CRITICAL, 8) == CATALOG_PASSING && o.c.held_ms == since_ms);
    EXPECT(PASS(&o) == CATALOG_PASSING && !o.c.held && !catalog_must_store_next_probe_result(&o.c));
    EXPECT(apply_result(&o, CATALOG_CRITICAL, 7) == CATALOG_PASSING &&
           FAIL(&o) == CATALOG_CRITICAL);
    EXPECT(!o.c.held && !o.c.second);
    arena_close(&o.arena);
    EXPECT(heap.used == 0);
}

/* A flapping check recovers only after it has passed for a while. After its third failure in ten
 * minutes that takes 30 s, and after the fourth, 60 s. */
TEST(catalog_judge_damps_the_way_up)
{
    struct fixture o = setup();
    struct alloc heap;
    alloc_heap(&heap);
    arena_open(&o.arena, &heap);
    for (int i = 0; i < 2; i++)
        EXPECT(PASS(&o) == CATALOG_PASSING && FAIL(&o) == CATALOG_CRITICAL);
    EXPECT(PASS(&o) == CATALOG_PASSING && FAIL(&o) == CATALOG_CRITICAL);
    EXPECT(PASS(&o) == CATALOG_CRITICAL && o.c.held == CATALOG_DAMPED);
    EXPECT(PASS(&o) == CATALOG_CRITICAL && PASS(&o) == CATALOG_CRITICAL);
    EXPECT(PASS(&o) == CATALOG_PASSING && !o.c.held);
    EXPECT(FAIL(&o) == CATALOG_CRITICAL && PASS(&o) == CATALOG_CRITICAL);
    EXPECT(FAIL(&o) == CATALOG_CRITICAL && !o.c.held); /* a failure restarts the delay */
    for (int i = 0; i < 6; i++)
        EXPECT(PASS(&o) == CATALOG_CRITICAL);
    EXPECT(PASS(&o) == CATALOG_PASSING);
    EXPECT(o.h.n_changes <= CATALOG_CHANGES_MAX);
    /* After ten minutes without failures, the check again recovers at its first pass, without a
     * delay. */
    o.now_ms += 600000;
    EXPECT(FAIL(&o) == CATALOG_CRITICAL && PASS(&o) == CATALOG_PASSING);
    arena_close(&o.arena);
    EXPECT(heap.used == 0);
}

TEST(catalog_health_keeps_what_is_counted)
{
    struct fixture o = setup();
    struct alloc heap;
    struct buf first, again;
    alloc_heap(&heap);
    arena_open(&o.arena, &heap);
    buf_open(&first, &heap);
    buf_open(&again, &heap);
    o.c.failures = 3;
    for (int i = 0; i < 15; i++) {
        PASS(&o);
        FAIL(&o), FAIL(&o), FAIL(&o);
        o.now_ms += 600000;
    }
    o.now_ms += 600000;
    PASS(&o);
    EXPECT(apply_result(&o, CATALOG_CRITICAL, 0xabc) == CATALOG_PASSING && o.c.failed == 1);
    o.c.held = CATALOG_UNCONFIRMED;
    o.c.second = 0xabc;
    struct catalog_record r = { .checks = &o.c, .n_checks = 1 };
    catalog_encode_health(&r, &o.h, &first);
    struct catalog_check back = { .id = SPAN("c") };
    struct catalog_record r2 = { .checks = &back, .n_checks = 1 };
    struct catalog_health h2;
    catalog_decode_health(buf_all(&first), &o.arena, &r2, &h2);
    EXPECT(back.failed == 1 && back.held == CATALOG_UNCONFIRMED && back.second == 0xabc);
    EXPECT(h2.n_changes == o.h.n_changes && h2.n_changes == CATALOG_CHANGES_MAX);
    catalog_encode_health(&r2, &h2, &again);
    EXPECT(span_equal(buf_all(&first), buf_all(&again)));
    buf_close(&first);
    buf_close(&again);
    arena_close(&o.arena);
    EXPECT(heap.used == 0);
}
