/* Tests the order, filters and size limit of the timeline. */
#include "core/timeline/timeline.h"
#include "base/test.h"
#include "core/secret/secret.h"

struct line_bench {
    struct alloc heap;
    struct arena arena;
    struct kv *kv;
    struct journal *journal;
};

static void bench_open(struct line_bench *b)
{
    alloc_heap(&b->heap);
    arena_open(&b->arena, &b->heap);
    b->kv = kv_open(&b->heap);
    b->journal = journal_open(&b->heap);
    kv_enable_history_retention(b->kv);
}

static bool bench_close(struct line_bench *b)
{
    journal_close(b->journal);
    kv_close(b->kv);
    arena_close(&b->arena);
    return b->heap.used == 0;
}

/* Writes the key, or deletes it if value is SPAN_NONE. */
static void write(struct line_bench *b, int64_t at_ms, const char *key, struct span value)
{
    const struct kv_change *changes;
    struct kv_delete_result gone;
    struct kv_put_result was;
    size_t n;
    kv_begin(b->kv, at_ms, SPAN("ann"));
    struct kv_put put = { .key = span_text(key), .value = value };
    enum err e = value.data ? kv_put(b->kv, &put, &was)
                            : kv_delete(b->kv, &(struct kv_delete){ .key = span_text(key) },
                                        &b->arena, &gone);
    EXPECT(e == ERR_OK);
    kv_end(b->kv, &changes, &n);
}

static bool may(void *context, struct span key)
{
    const char *hidden = context;
    return !hidden || !span_starts(key, span_text(hidden));
}

/* Runs the query and formats the result as "config changed prod/a v2; ...". */
static struct span run_query(struct line_bench *b, const struct timeline_query *ask,
                             const char *hidden)
{
    struct timeline *t = timeline_open(&b->heap, ask);
    const struct timeline_callbacks sight = { .may = may, .context = (void *)(uintptr_t)hidden };
    struct buf out;
    size_t n;
    bool cut;
    buf_open(&out, &b->heap);
    while (timeline_scan_step(t, b->kv, &sight, &b->arena))
        ;
    timeline_add_journal_entries(t, b->journal);
    const struct timeline_change *c = timeline_get_sorted_changes(t, &n, &cut);
    for (size_t i = 0; i < n; i++)
        buf_format(&out, "%s%s %s %.*s/%.*s v%lld", i ? "; " : "", timeline_kind_name(&c[i]),
                   timeline_action_name(&c[i]), (int)c[i].scope.len, (const char *)c[i].scope.data,
                   (int)c[i].name.len, (const char *)c[i].name.data, (long long)c[i].version);
    struct span text = arena_copy(&b->arena, buf_all(&out));
    buf_close(&out);
    timeline_close(t);
    return text;
}

TEST(timeline_tells_keys_and_lines_newest_first)
{
    struct line_bench b;
    struct timeline_query ask = { .until_ms = INT64_MAX };
    bench_open(&b);
    write(&b, 10, "confman/config/prod/a", SPAN("1"));
    write(&b, 20, "confman/config/prod/a", SPAN("2"));
    write(&b, 30, "confman/config/prod/a", SPAN_NONE);
    write(&b, 40, "confman/flag/prod/new", SPAN("{}"));
    write(&b, 50, "other/key", SPAN("1"));
    struct journal_entry user = { JOURNAL_USER_ADD, 25, 3, SPAN("root"), SPAN("bob"), SPAN_NONE };
    journal_add(b.journal, &user);
    EXPECT(span_is(run_query(&b, &ask, NULL),
                   "flag created prod/new v1; config deleted prod/a v0; user added /bob v0; "
                   "config changed prod/a v2; config created prod/a v1"));
    EXPECT(span_is(run_query(&b, &ask, "confman/config/"),
                   "flag created prod/new v1; user added /bob v0"));
    ask.since_ms = 20;
    ask.until_ms = 30;
    EXPECT(span_is(run_query(&b, &ask, NULL), "user added /bob v0; config changed prod/a v2"));
    ask = (struct timeline_query){ .until_ms = 100, .prefix = SPAN("n") };
    EXPECT(span_is(run_query(&b, &ask, NULL), "flag created prod/new v1"));
    ask.prefix = SPAN_NONE;
    ask.has_scope = true;
    ask.scope = SPAN("dev");
    EXPECT(run_query(&b, &ask, NULL).len == 0);
    ask = (struct timeline_query){ .until_ms = 100, .has_before = true, .before = { 20, 3, 0 } };
    EXPECT(span_is(run_query(&b, &ask, NULL), "config created prod/a v1"));
    EXPECT(bench_close(&b));
}

/* Compaction drops a secret's old writes, but its record still has the time of each version. */
TEST(timeline_tells_versions_of_secrets)
{
    struct line_bench b;
    struct buf record;
    struct secret s = { .created_ms = 10 };
    struct timeline_query ask = { .until_ms = INT64_MAX };
    bench_open(&b);
    buf_open(&record, &b.heap);
    for (s.n = 0; s.n < 3;) {
        s.versions[s.n] = (struct secret_version){ .number = (int64_t)s.n + 1,
                                                   .created_ms = 10 * (int64_t)(s.n + 1),
                                                   .destroyed = true };
        s.current = (int64_t)++s.n;
        s.updated_ms = 10 * (int64_t)s.n;
        buf_reset(&record);
        secret_write(&s, &record);
        write(&b, s.updated_ms, "confman/secret/secret/db", buf_all(&record));
    }
    const char *all = "secret changed secret/db v3; secret changed secret/db v2; "
                      "secret created secret/db v1";
    EXPECT(span_is(run_query(&b, &ask, NULL), all));
    EXPECT(kv_compact(b.kv, kv_revision(b.kv)) == ERR_OK);
    while (kv_compact_step(b.kv, 100))
        ;
    EXPECT(span_is(run_query(&b, &ask, NULL), all));
    EXPECT(run_query(&b, &ask, "confman/secret/").len == 0);
    buf_close(&record);
    EXPECT(bench_close(&b));
}

/* If more changes match than the limit allows, the newest are returned, in order. */
TEST(timeline_keeps_the_newest)
{
    struct line_bench b;
    struct timeline_query ask = { .until_ms = INT64_MAX };
    const struct timeline_callbacks sight = { .may = may };
    char key[60];
    size_t n;
    bool cut;
    bench_open(&b);
    for (int i = 0; i < TIMELINE_CHANGES_MAX + 500; i++) {
        snprintf(key, sizeof(key), "confman/config/default/%d", (i * 7919) % 100003);
        write(&b, 1000 + i, key, SPAN("1"));
    }
    struct timeline *t = timeline_open(&b.heap, &ask);
    while (timeline_scan_step(t, b.kv, &sight, &b.arena))
        ;
    const struct timeline_change *c = timeline_get_sorted_changes(t, &n, &cut);
    EXPECT(n == TIMELINE_CHANGES_MAX && cut);
    for (size_t i = 0; i < n; i++)
        EXPECT(c[i].place.at_ms == 1000 + TIMELINE_CHANGES_MAX + 500 - 1 - (int64_t)i);
    timeline_close(t);
    EXPECT(bench_close(&b));
}
