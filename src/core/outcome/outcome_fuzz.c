/* Fuzzes the stored tally and a metric's JSON. What is accepted must survive being written and read
 * again, and the judges must give a whole sentence and valid JSON for it. */
#include <math.h>
#include "base/check.h"
#include "core/outcome/outcome.h"

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size);

static void judge(struct outcome_tally *t, const struct outcome_metric *m, struct arena *arena)
{
    for (size_t i = 0; i < 12; i++) {
        struct outcome_question q = { m, 0, i / 4, (enum outcome_comparison)(i % 4), 2 };
        struct outcome_judgement j;
        struct jdoc *doc;
        struct jdoc_fault fault;
        struct jsonw w;
        struct buf out;
        outcome_judge(t, &q, &j);
        CHECK(strlen(j.why) < OUTCOME_WHY_MAX - 1);
        CHECK(isfinite(j.difference) && isfinite(j.low) && isfinite(j.high) && j.more >= 0);
        outcome_add_point(t, &q, &j, (int64_t)i);
        buf_open(&out, arena->alloc);
        jsonw_open(&w, &out);
        outcome_write_json(&w, t, &q, &j);
        CHECK(!jdoc_read(arena_take(arena, &out), arena, &doc, &fault));
    }
}

static void try_tally(struct span record, struct arena *arena)
{
    struct outcome_tally *t = outcome_decode(record, arena->alloc), *again;
    char name[OUTCOME_NAME_MAX];
    struct buf out;
    if (!t)
        return;
    memset(name, 'n', sizeof(name));
    struct outcome_metric m = { .name = span_of(name, sizeof(name)), .margin = 0.005 };
    judge(t, &m, arena);
    m.kind = OUTCOME_MEAN;
    m.higher_is_better = true;
    judge(t, &m, arena);
    again = outcome_decode(record, arena->alloc);
    outcome_merge(t, again);
    outcome_tally_close(again);
    buf_open(&out, arena->alloc);
    outcome_encode(t, &out);
    again = outcome_decode(arena_take(arena, &out), arena->alloc);
    CHECK(again);
    outcome_tally_close(again);
    outcome_tally_close(t);
}

static void try_metric(struct span text, struct arena *arena)
{
    struct outcome_metric m, again;
    struct jdoc *doc;
    struct jdoc_fault fault;
    struct jsonw w;
    struct buf out;
    if (jdoc_read(text, arena, &doc, &fault) || outcome_metric_parse(doc, arena, &m))
        return;
    buf_open(&out, arena->alloc);
    jsonw_open(&w, &out);
    jsonw_object(&w);
    outcome_metric_write_json(&w, &m);
    jsonw_object_end(&w);
    CHECK(!jdoc_read(arena_take(arena, &out), arena, &doc, &fault));
    CHECK(!outcome_metric_parse(doc, arena, &again));
    CHECK(again.margin == m.margin && again.limit == m.limit && again.always == m.always);
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
    struct alloc heap;
    struct arena arena;
    alloc_heap(&heap);
    arena_open(&arena, &heap);
    try_tally(span_of(data, size), &arena);
    try_metric(span_of(data, size), &arena);
    arena_close(&arena);
    CHECK(!heap.used);
    return 0;
}
