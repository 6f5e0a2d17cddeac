#include "base/check.h"
#include "base/format.h"
#include "base/prng.h"
#include "base/test.h"
#include "core/flagrule/flagrule.h"

enum { NAMES = 400, CHANGES_MAX = 3 };

struct world {
    struct alloc heap;
    struct arena arena;
    struct kv *kv;
    struct flagsets *sets;
    struct span names[NAMES];
    struct prng random;
    uint64_t count;
};

static void store(struct world *w, struct span key, struct span value)
{
    const struct kv_change *changes;
    struct kv_put_result put;
    struct kv_delete_result deleted;
    size_t n;
    kv_begin(w->kv, 1, SPAN("a"));
    if (value.len)
        CHECK(kv_put(w->kv, &(struct kv_put){ .key = key, .value = value }, &put) == ERR_OK);
    else
        CHECK(kv_delete(w->kv, &(struct kv_delete){ .key = key }, &w->arena, &deleted) == ERR_OK);
    kv_end(w->kv, &changes, &n);
    flagsets_changed(w->sets, changes, n);
}

/* The copies of the large segment are about as large as all flags, so it is sent apart at times. */
static void change_flag(struct world *w, size_t i)
{
    unsigned kind = (unsigned)prng_below(&w->random, 20), n = (unsigned)prng_below(&w->random, 100);
    const char *text = "";
    if (i % 40 == 0 && kind > 1)
        text =
            arena_format(&w->arena,
                         "{\"variants\":{\"a\":%u,\"b\":0},\"defaultVariant\":\"b\",\"targeting\":"
                         "{\"if\":[{\"$ref\":\"large\"},\"a\",\"b\"]}}",
                         n);
    else if (kind == 2)
        text = arena_format(
            &w->arena,
            "{\"enabled\":true,\"prerequisites\":[{\"flag\":\"f%03u\",\"variant\":\"on\"}]}", n);
    else if (kind == 3)
        text = "no JSON";
    else if (kind > 6)
        text = arena_format(&w->arena, "{\"percentage\":%u,\"description\":\"%*s\"}", n,
                            i % 40 == 1 ? (int)n * 300 : 0, "");
    store(w, flagset_key(&w->arena, SPAN("e"), w->names[i]), span_text(text));
}

static bool may_miss(void *context, struct span name)
{
    (void)context;
    return name.len > 0;
}

static struct flagrule_reader reader_of(struct world *w, const struct span *names, size_t n)
{
    struct span *found = ARENA_ARRAY(&w->arena, struct span, n);
    struct flagrule_reader r = { .set = flagsets_get(w->sets, w->kv, SPAN("e")),
                                 .part = { .names = found },
                                 .reads_shared = true,
                                 .may_miss = may_miss };
    for (size_t i = 0; i < n; i++)
        if (flagset_find(r.set, names[i], NULL))
            found[r.part.n++] = names[i];
    return r;
}

static struct flagrule_bundle *build_all(struct world *w, struct flagrule_bundle *previous)
{
    struct flagrule_reader r = reader_of(w, w->names, NAMES);
    struct flagrule_bundle *b = flagrule_build(&r, previous, &w->heap, &w->count);
    struct flagrule_bundle *done = flagrule_is_complete(b) ? flagrule_retain(b) : build_all(w, b);
    flagrule_release(b);
    return done;
}

static struct span messages(struct world *w, const struct flagrule_bundle *from,
                            const struct flagrule_bundle *to)
{
    struct buf text;
    buf_open(&text, &w->heap);
    for (struct flagrule_cursor c = { 0 }; !c.done;)
        flagrule_encode(from, to, &c, &text);
    return arena_take(&w->arena, &text);
}

/* Returns NULL if the changes need a full build. */
static struct flagrule_bundle *change_some(struct world *w, const struct flagrule_bundle *b)
{
    struct span changed[CHANGES_MAX];
    size_t n = 0;
    bool depends = false;
    for (size_t i = prng_below(&w->random, NAMES); i < NAMES && n < CHANGES_MAX;
         i += 1 + prng_below(&w->random, NAMES)) {
        change_flag(w, i);
        changed[n++] = w->names[i];
        depends |= flagrule_depends_on(b, w->names[i], false);
    }
    struct flagrule_reader r = reader_of(w, changed, n);
    return depends ? NULL : flagrule_update(&r, b, changed, n, &w->count);
}

TEST(flagrule_update_equals_a_full_build)
{
    struct world w = { .random = { 102 } };
    int updates = 0, full_messages = 0;
    alloc_heap(&w.heap);
    arena_open(&w.arena, &w.heap);
    w.kv = kv_open(&w.heap);
    w.sets = flagsets_open(&w.heap, SIZE_MAX,
                           (struct flagset_counts){ &w.count, &w.count, &w.count }, NULL);
    store(&w, flagset_shared_key(&w.arena, SPAN("e")),
          span_text(arena_format(&w.arena,
                                 "{\"$evaluators\":{\"large\":{\"==\":[{\"var\":\"a\"},\"%*s\"]}}}",
                                 36000, "")));
    for (size_t i = 0; i < NAMES; i++) {
        w.names[i] = span_text(arena_format(&w.arena, "f%03zu", i));
        change_flag(&w, i);
    }
    struct flagrule_bundle *b = build_all(&w, NULL);
    for (int round = 0; round < 500; round++) {
        struct flagrule_bundle *updated = change_some(&w, b), *built = build_all(&w, b);
        struct span expected = messages(&w, b, built);
        full_messages += span_starts(expected, SPAN("\"full\":true"));
        if (updated) {
            updates++;
            EXPECT(span_equal(messages(&w, b, updated), expected));
            EXPECT(flagrule_count_remote(updated) == flagrule_count_remote(built));
            flagrule_release(built);
        }
        flagrule_release(b);
        b = updated ? updated : built;
    }
    EXPECT(updates > 300 && full_messages > 1);
    flagrule_release(b);
    flagsets_close(w.sets);
    kv_close(w.kv);
    arena_close(&w.arena);
    EXPECT(w.heap.used == 0);
}
