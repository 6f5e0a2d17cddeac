/* Tests the journal's retention limits and its checkpoint encoding. */
#include "core/journal/journal.h"
#include "base/prng.h"
#include "base/test.h"

#define DAY_MS (INT64_C(24) * 3600 * 1000)

static struct journal_entry line(uint8_t what, int64_t at_ms, const char *name)
{
    return (struct journal_entry){ .what = what,
                                   .at_ms = at_ms,
                                   .revision = at_ms / 10,
                                   .who = SPAN("ann"),
                                   .name = span_text(name) };
}

static bool equal(const struct journal *a, const struct journal *b)
{
    int64_t at_a, at_b;
    bool same = journal_count(a) == journal_count(b) &&
                journal_get_cluster_id(a) == journal_get_cluster_id(b) &&
                span_equal(journal_get_membership_change_requester(a, &at_a),
                           journal_get_membership_change_requester(b, &at_b)) &&
                at_a == at_b;
    for (size_t i = 0; same && i < journal_count(a); i++) {
        struct journal_entry x = journal_get_entry(a, i), y = journal_get_entry(b, i);
        same = x.what == y.what && x.at_ms == y.at_ms && x.revision == y.revision &&
               span_equal(x.who, y.who) && span_equal(x.name, y.name) && span_equal(x.more, y.more);
    }
    return same;
}

/* Adds lines while the clock jumps, so that old lines are dropped by count and by age. The journal
 * must then survive saving and loading. */
TEST(journal_keeps_the_newest_and_saves_them)
{
    struct alloc heap;
    struct prng prng = { 7 };
    struct buf saved;
    alloc_heap(&heap);
    buf_open(&saved, &heap);
    struct journal *j = journal_open(&heap);
    int64_t at = 1000 * DAY_MS;
    for (int i = 0; i < 3 * JOURNAL_LINES_MAX; i++) {
        at += (int64_t)(prng_next(&prng) % 1000);
        if (prng_next(&prng) % 5000 == 0)
            at += (int64_t)(prng_next(&prng) % 900) * DAY_MS - 400 * DAY_MS;
        at = at < 0 ? 0 : at;
        struct journal_entry l =
            line((uint8_t)(1 + prng_next(&prng) % (JOURNAL_WHAT_END - 1)), at, "x");
        journal_add(j, &l);
        struct journal_entry last = journal_get_entry(j, journal_count(j) - 1);
        EXPECT(journal_count(j) <= JOURNAL_LINES_MAX && last.what == l.what && last.at_ms == at);
        EXPECT(journal_get_entry(j, 0).at_ms >= at - JOURNAL_DAYS_MAX * DAY_MS);
    }
    journal_set_cluster_id(j, 77);
    journal_save(j, &saved);
    struct journal *again = journal_open(&heap);
    struct span in = buf_all(&saved);
    EXPECT(journal_load(again, &in) == ERR_OK && !in.len && equal(j, again));
    journal_close(again);
    journal_close(j);
    buf_close(&saved);
    EXPECT(heap.used == 0);
}

TEST(journal_refuses_what_it_did_not_save)
{
    struct alloc heap;
    struct buf saved;
    char text[2 * JOURNAL_TEXT_MAX];
    alloc_heap(&heap);
    buf_open(&saved, &heap);
    memset(text, 'n', sizeof(text));
    text[sizeof(text) - 1] = 0;
    struct journal *j = journal_open(&heap);
    struct journal_entry l = line(JOURNAL_USER_ADD, 5, text);
    journal_add(j, &l);
    EXPECT(journal_get_entry(j, 0).name.len == JOURNAL_TEXT_MAX);
    journal_save(j, &saved);
    for (size_t cut = 0; cut < saved.len; cut++) {
        struct journal *k = journal_open(&heap);
        struct span in = span_of(saved.data, cut);
        EXPECT(journal_load(k, &in) == ERR_CORRUPT);
        journal_close(k);
    }
    journal_close(j);
    buf_close(&saved);
    EXPECT(heap.used == 0);
}
