/* Tests the order, filters and index of the timeline. */
#include "core/timeline/timeline.h"
#include "base/format.h"
#include "base/hash.h"
#include "base/test.h"
#include "base/text.h"
#include "core/keys/keys.h"
#include "core/secret/secret.h"
#include "core/txn/txn.h"

struct line_bench {
    struct alloc heap;
    struct arena arena;
    struct kv *kv;
    struct journal *journal;
    struct timeline_index *index;
    size_t steps; /* of the last query */
};

static void bench_open(struct line_bench *b)
{
    alloc_heap(&b->heap);
    arena_open(&b->arena, &b->heap);
    b->kv = kv_open(&b->heap);
    b->journal = journal_open(&b->heap);
    b->index = timeline_index_open(&b->heap);
    kv_enable_history_retention(b->kv);
}

static bool bench_close(struct line_bench *b)
{
    timeline_index_close(b->index);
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
    timeline_index_note(b->index, changes, n);
}

static void settle(struct line_bench *b)
{
    while (kv_compact_step(b->kv, 100))
        ;
    timeline_index_tick(b->index);
    while (timeline_index_step(b->index, b->kv))
        ;
}

static bool may(const void *context, struct span key, struct span end)
{
    (void)end;
    const char *hidden = context;
    return !hidden || !span_starts(key, span_text(hidden));
}

static bool is_no_member(const void *context, struct span project)
{
    (void)context, (void)project;
    return false;
}

/* Runs the query and formats the result as "config changed prod/a v2; ...". */
static struct span run_query(struct line_bench *b, struct timeline_query *ask, const char *hidden)
{
    ask->limit = ask->limit ? ask->limit : 50;
    struct timeline *t = timeline_open(&b->heap, ask, kv_revision(b->kv));
    const struct event_reader reader = { may, is_no_member, hidden };
    struct buf out;
    size_t n;
    bool more;
    buf_open(&out, &b->heap);
    settle(b);
    for (b->steps = 1; timeline_step(t, b->index, b->kv, &reader, &b->arena);)
        b->steps++;
    timeline_add_journal_entries(t, b->journal, &reader, &b->arena);
    struct timeline_item *const *items = timeline_page(t, &n, &more);
    for (size_t i = 0; i < n; i++) {
        const struct event *e = items[i]->events[0];
        buf_format(&out, "%s%s %s %.*s/%.*s v%lld", i ? "; " : "", event_rows[e->kind].kind,
                   event_rows[e->kind].action, SPAN_ARG(timeline_scope_of(e)), SPAN_ARG(e->object),
                   (long long)e->number);
    }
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

/* The clocks of members differ, so the times are not in the order of the revisions. */
TEST(timeline_reads_a_page_in_one_step_at_any_place)
{
    enum { WRITES = 3001 };
    struct line_bench b;
    bench_open(&b);
    settle(&b);
    for (int i = 0; i < WRITES; i++) {
        int at = i * 7919 % WRITES;
        write(&b, 1000 + at,
              arena_format(&b.arena, "confman/config/prod/%s/%d", at == 7 ? "rare" : "shop", at),
              SPAN("1"));
    }
    for (int round = 0; round < 3; round++) {
        for (int at = 2; at <= WRITES; at += 100) {
            struct timeline_query ask = { .until_ms = 1000 + at, .limit = 2 };
            EXPECT(
                span_is(run_query(&b, &ask, NULL), arena_format(&b.arena,
                                                                "config created prod/shop/%d v1; "
                                                                "config created prod/shop/%d v1",
                                                                at - 1, at - 2)));
            EXPECT(b.steps == 1);
        }
        struct timeline_query ask = { .until_ms = INT64_MAX, .project = SPAN("rare") };
        EXPECT(span_is(run_query(&b, &ask, NULL), "config created prod/rare/7 v1") && b.steps == 1);
        if (round)
            timeline_index_reset(b.index);
        else
            EXPECT(kv_compact(b.kv, kv_revision(b.kv)) == ERR_OK);
    }
    EXPECT(bench_close(&b));
}

TEST(timeline_index_survives_a_compaction_and_forgets_what_is_gone)
{
    struct line_bench b;
    struct timeline_query ask = { .until_ms = INT64_MAX };
    bench_open(&b);
    for (int i = 0; i < 1000; i++)
        write(&b, 1000 + i, "confman/config/prod/a", SPAN("1"));
    settle(&b);
    EXPECT(timeline_index_count(b.index) == 1000);
    write(&b, 2000, "confman/config/prod/b", SPAN("1")); /* The compaction overtakes the index. */
    write(&b, 2001, "other", SPAN("1"));
    EXPECT(kv_compact_with_retention(b.kv, kv_revision(b.kv), &(struct kv_keep){ 1, 0 }) == ERR_OK);
    EXPECT(span_is(run_query(&b, &ask, NULL),
                   "config created prod/b v1; config changed prod/a v1000"));
    settle(&b);
    EXPECT(timeline_index_count(b.index) == 2);
    EXPECT(bench_close(&b));
}

/* An entry has 32 bytes. The blocks must not stay nearly empty, whatever the revisions' sizes. */
TEST(timeline_index_stays_compact)
{
    for (int size = 1; size < 400; size = size * 3 + 1) {
        struct line_bench b;
        struct alloc own;
        const struct kv_change *changes;
        struct kv_put_result was;
        size_t n;
        bench_open(&b);
        alloc_heap(&own);
        struct timeline_index *index = timeline_index_open(&own);
        for (int i = 0; i < 12000; timeline_index_step(index, b.kv)) {
            kv_begin(b.kv, 1000 + i, SPAN_NONE);
            for (int end = i + size; i < end; i++) {
                struct kv_put put = { .key = arena_format_span(&b.arena, "confman/config/prod/%d",
                                                               i * 7919 % 5003) };
                EXPECT(kv_put(b.kv, &put, &was) == ERR_OK);
            }
            kv_end(b.kv, &changes, &n);
            timeline_index_note(index, changes, n);
        }
        for (int round = 0; round < 2; round++) { /* The second is built by the scan. */
            while (timeline_index_step(index, b.kv))
                ;
            EXPECT(timeline_index_count(index) >= 12000 && own.used < 12400 * 72);
            timeline_index_reset(index);
        }
        timeline_index_close(index);
        EXPECT(bench_close(&b));
    }
}

/* Writes a draft of 200 changes, most of which are of one project and environment. */
static void write_large_draft(struct line_bench *b, int id, uint64_t seed)
{
    static const char *const names[] = { "shop/", "mall/", "mall.", "x" };
    static const char *const kinds[] = { "config", "flag" }, *const places[] = { "dev", "prod" };
    struct buf text;
    buf_open(&text, &b->heap);
    buf_text(&text, "{\"environment\":\"dev\",\"changes\":[");
    for (int i = 0; i < 200; i++) {
        uint64_t odd = hash_bytes(span_of(&i, sizeof(i)), seed), r = odd % 131 ? seed : odd >> 8;
        const char *name = names[r / 4 % 4];
        buf_format(&text,
                   "%s{\"op\":\"delete\",\"kind\":\"%s\",\"environment\":\"%s\","
                   "\"key\":\"%s%d\"}%20s",
                   i ? "," : "", kinds[!strchr(name, '/') && r % 2], places[r / 2 % 2], name, i,
                   "");
    }
    for (int i = 0; i < 200; i++)
        buf_text(&text, i ? ",0" : "],\"base\":[0");
    buf_text(&text, "]}");
    write(b, 1000 + id, arena_format(&b->arena, "confman/draft/%016d", id), buf_all(&text));
    buf_close(&text);
}

/* Returns how many drafts have an event that the reader may see. */
static size_t count_shown_drafts(struct line_bench *b, int n, const char *hidden)
{
    const struct event_reader reader = { may, is_no_member, hidden };
    size_t shown = 0;
    for (int id = 1; id <= n; id++) {
        struct span key = arena_format_span(&b->arena, "confman/draft/%016d", id);
        struct events all = events_of_past_write(b->kv, kv_get(b->kv, key, 0), &b->arena);
        while (all.n && !event_show(&all.items[all.n - 1], &reader, &b->arena))
            all.n--;
        shown += all.n > 0;
    }
    return shown;
}

TEST(timeline_shows_large_drafts_as_their_whole_records_do)
{
    static const char *const hidden[] = { "confman/config/",           "confman/config/dev/",
                                          "confman/config/prod/mall",  "confman/flag/",
                                          "confman/config/dev/shop/0", "confman/config/dev/x7" };
    enum { DRAFTS = 40 };
    struct line_bench b;
    bench_open(&b);
    for (int round = 0; round < 2; round++) { /* The second one replaces each draft. */
        struct timeline_query ask = { .until_ms = INT64_MAX };
        for (int id = 1; id <= DRAFTS; id++)
            write_large_draft(&b, id, (uint64_t)(id + 47 * round));
        EXPECT(kv_compact(b.kv, kv_revision(b.kv)) == ERR_OK);
        for (size_t i = 0; i < sizeof(hidden) / sizeof(*hidden); i++) {
            size_t items = 0;
            for (struct span all = run_query(&b, &ask, hidden[i]); all.len; span_cut(&all, ';'))
                items++;
            EXPECT(items && items == count_shown_drafts(&b, DRAFTS, hidden[i]));
        }
    }
    EXPECT(bench_close(&b));
}

/* A step ends with each large draft that it parses. */
TEST(timeline_parses_a_hidden_draft_at_most_once)
{
    struct line_bench b;
    struct timeline_query ask = { .until_ms = INT64_MAX, .has_by = true, .by = SPAN("bob") };
    bench_open(&b);
    for (int id = 1; id <= 12; id++)
        write_large_draft(&b, id, (uint64_t)id);
    EXPECT(!run_query(&b, &ask, NULL).len && b.steps == 1);
    ask.has_by = false;
    EXPECT(!run_query(&b, &ask, "confman/").len && b.steps > 12);
    EXPECT(!run_query(&b, &ask, "confman/").len && b.steps == 1);
    EXPECT(bench_close(&b));
}

/* Returns how many of the two records were new, or -1 if the write has failed. */
static int record_two(struct line_bench *b, int first)
{
    struct txn t = { .arena = &b->arena };
    struct event e = { .kind = EVENT_PROBLEM_FOUND, .object = SPAN("m1") };
    struct kv_txn_result result;
    const struct kv_change *changes;
    size_t n;
    int added = 0;
    for (int i = first; i < first + 2; i++)
        added += event_record(&t, b->kv, &e, arena_format_span(&b->arena, "%d", i));
    struct request r = txn_to_request(&t, true);
    kv_begin(b->kv, 1000 + first, SPAN_NONE);
    if (kv_txn(b->kv, &r.txn, NULL, NULL, &b->arena, &result) != ERR_OK || !result.succeeded)
        added = -1;
    kv_end(b->kv, &changes, &n);
    timeline_index_note(b->index, changes, n);
    return added;
}

TEST(timeline_has_the_newest_records_once)
{
    struct line_bench b;
    struct timeline_query ask = { .until_ms = INT64_MAX, .limit = 1 };
    bench_open(&b);
    for (int i = 0; i < EVENT_RECORDS_MAX + 10; i += 2)
        EXPECT(record_two(&b, i) == 2 && record_two(&b, i) == 0);
    EXPECT(kv_count(b.kv, keys_prefix(KEYS_TIMELINE), keys_prefix_end(KEYS_TIMELINE)) ==
           EVENT_RECORDS_MAX);
    EXPECT(span_is(run_query(&b, &ask, NULL), "problem found /m1 v0"));
    EXPECT(run_query(&b, &ask, "confman/audit/").len == 0);
    EXPECT(bench_close(&b));
}
