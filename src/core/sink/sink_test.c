/* Tests the pages that sinks read, and how sinks hold back compaction. */
#include "core/sink/sink.h"
#include "base/check.h"
#include "base/format.h"
#include "base/test.h"

static struct alloc heap;
static struct arena arena;
static struct kv *kv;

static void open_store(void)
{
    alloc_heap(&heap);
    arena_open(&arena, &heap);
    kv = kv_open(&heap);
}

static void close_store(void)
{
    kv_close(kv);
    arena_close(&arena);
}

/* Writes `count` keys in one revision: `key` itself, and others with `key` as their prefix. */
static void write(int64_t now_ms, const char *key, int count, const char *value)
{
    const struct kv_change *changes;
    struct kv_put_result result;
    size_t n;
    kv_begin(kv, now_ms, SPAN_NONE);
    for (int i = 0; i < count; i++) {
        struct kv_put put = { .key = span_text(i ? arena_format(&arena, "%s%d", key, i) : key),
                              .value = span_text(value) };
        CHECK(kv_put(kv, &put, &result) == ERR_OK);
    }
    kv_end(kv, &changes, &n);
}

static struct feed_page next_page(struct sink_query *q)
{
    struct feed_page page;
    struct buf b;
    buf_open(&b, &heap);
    CHECK(sink_encode_change_feed_page(kv, q, &arena, &b) == ERR_OK);
    CHECK(!feed_decode_page(span_of(b.data, b.len - 1), &arena, &page));
    CHECK(feed_decode_page(arena_copy(&arena, buf_all(&b)), &arena, &page));
    buf_close(&b);
    q->cursor = page.cursor;
    q->from = page.next;
    return page;
}

TEST(sink_pages_keep_transactions_whole)
{
    struct sink_query q = { .cursor.revision = 1 };
    open_store();
    sink_query_add_environment(&q, SPAN_NONE, true, &arena);
    write(1, "confman/config/e/a", SINK_PAGE_CHANGES - 1, "v");
    write(2, "confman/config/e/b", 256, "v");
    write(3, "confman/config/e/c", FEED_CHANGES_MAX + 1, "v");
    EXPECT(next_page(&q).n == SINK_PAGE_CHANGES + 255 && q.cursor.revision == 3 && !q.cursor.part);
    EXPECT(next_page(&q).more && q.cursor.part == FEED_CHANGES_MAX);
    EXPECT(next_page(&q).n == 1 && q.cursor.revision == 4 && q.cursor.stamp == 3);
    write(4, FEED_SINKS "s" FEED_STATUS, 1, "{}");
    EXPECT(!next_page(&q).moved);
    write(5, "confman/secret/s/a", SINK_PAGE_WRITES, "v");
    write(6, "confman/flagset/e", 1, "v");
    struct feed_page page = next_page(&q);
    EXPECT(page.moved && page.more && !page.n && !next_page(&q).n);
    close_store();
}

TEST(sink_snapshot_stays_in_its_scope_and_revision)
{
    struct sink_query q = { .snapshot = true, .prefix = SPAN("app/"), .from = SPAN("confman/") };
    open_store();
    sink_query_add_environment(&q, SPAN("e"), false, &arena);
    write(1, "confman/config/e/aaa", 1, "v");
    write(1, "confman/config/e2/app/", 1, "v");
    write(1, "confman/config/e/app/", 3, arena_format(&arena, "%*s", SINK_PAGE_BYTES / 2, ""));
    EXPECT(next_page(&q).n == 2);
    write(2, "confman/config/e/app/z", 1, "v");
    EXPECT(next_page(&q).n == 1 && !q.from.len && q.cursor.revision == 4);
    q.from = SPAN("confman/config/e2/");
    EXPECT(next_page(&q).n == 0);
    close_store();
}

static void delete_prefix(const char *prefix)
{
    const struct kv_delete all = { .key = span_text(prefix),
                                   .range_end = kv_prefix_end(span_text(prefix), &arena) };
    const struct kv_change *changes;
    struct kv_delete_result result;
    size_t n;
    kv_begin(kv, 1, SPAN_NONE);
    CHECK(kv_delete(kv, &all, &arena, &result) == ERR_OK);
    kv_end(kv, &changes, &n);
}

TEST(sink_deletions_are_listed_after_a_compaction)
{
    struct sink_query q = { .deletions = true };
    open_store();
    kv_enable_history_retention(kv);
    sink_query_add_environment(&q, SPAN_NONE, true, &arena);
    write(1, "confman/config/e/early", 1, "v");
    delete_prefix("confman/config/e/early");
    q.cursor.revision = kv_revision(kv);
    write(1, "confman/config/e/many", SINK_PAGE_CHANGES + 1, "v");
    delete_prefix("confman/config/e/many");
    for (int i = 0; i < 3; i++) {
        delete_prefix("confman/flag/e/f");
        write(1, "confman/flag/e/f", 1, "{}");
    }
    EXPECT(kv_compact(kv, kv_revision(kv)) == ERR_OK);
    EXPECT(next_page(&q).n == SINK_PAGE_CHANGES && next_page(&q).n == 1);
    struct feed_page page = next_page(&q);
    EXPECT(page.n == 1 && page.changes[0].flag && page.changes[0].deleted && !page.more);
    close_store();
}

static bool has_state(const char *state)
{
    struct sink_status all[SINKS_MAX];
    return sink_list_statuses(kv, 0, &arena, all) == 1 && span_is(all[0].state, state);
}

TEST(sink_runs_only_once_its_new_runner_has_reported)
{
    open_store();
    write(0, FEED_SINKS "s" FEED_STATUS, 1, "{\"state\":\"running\",\"revision\":1}");
    EXPECT(has_state("stopped"));
    write(0, FEED_SINKS "s" FEED_RUNNER, 1, "a");
    EXPECT(has_state("starting"));
    write(0, FEED_SINKS "s" FEED_STATUS, 1, "{\"state\":\"running\",\"revision\":1}");
    EXPECT(has_state("running"));
    write(0, FEED_SINKS "s" FEED_STATUS, 1, "{\"state\":\"failing\",\"revision\":1}");
    write(0, FEED_SINKS "s" FEED_RUNNER, 1, "b");
    EXPECT(has_state("failing"));
    close_store();
}

TEST(sink_holds_compaction_within_its_bounds)
{
    const struct sink_lag_limits bounds = { .revisions = 2, .ms = 100 };
    open_store();
    EXPECT(sink_max_compactable_revision(kv, &bounds, 0, &arena) == INT64_MAX);
    write(0, FEED_SINKS "s" FEED_STATUS, 1, "{\"state\":\"running\",\"revision\":1}");
    write(5000, "a", 1, "v");
    EXPECT(sink_max_compactable_revision(kv, &bounds, 5100, &arena) == 1);
    EXPECT(sink_max_compactable_revision(kv, &bounds, 5101, &arena) == INT64_MAX);
    write(5000, "a", 1, "v");
    EXPECT(sink_max_compactable_revision(kv, &bounds, 5000, &arena) == INT64_MAX);
    close_store();
}
