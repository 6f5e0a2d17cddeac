/* Tests the parsing of guards and how several guards of one config combine. */
#include "base/check.h"
#include "base/test.h"
#include "core/config/impact.h"

static void put(struct kv *kv, struct arena *arena, const char *name, const char *value)
{
    struct kv_put p = { .key = config_build_schema_or_guard_key(KEYS_GUARD, span_text(name), arena),
                        .value = span_text(value) };
    struct kv_put_result result;
    const struct kv_change *changes;
    size_t n;
    kv_begin(kv, 1, SPAN_NONE);
    CHECK(kv_put(kv, &p, &result) == ERR_OK);
    kv_end(kv, &changes, &n);
}

static struct guard_requirements demands(const struct kv *kv, struct arena *arena)
{
    struct change x = { .key = config_build_store_key(arena, SPAN("e"), SPAN("a/b")),
                        .value = SPAN("1") };
    return guard_find_demands(&(struct change_set){ .items = &x, .n = 1 }, kv, GUARD_APPROVALS,
                              arena);
}

/* Guards combine: the highest approval count wins, and the author counts only if all guards allow
 * it. */
TEST(guard_strictest_of_all_holds)
{
    struct alloc heap;
    struct arena arena;
    struct guard_requirements g;
    alloc_heap(&heap);
    arena_open(&arena, &heap);
    struct kv *kv = kv_open(&heap);
    put(kv, &arena, "a/", "{\"approvals\":1,\"author_may_approve\":true}");
    g = demands(kv, &arena);
    EXPECT(g.approvals == 1 && g.author_too);
    put(kv, &arena, "a/b", "{\"approvals\":2}");
    g = demands(kv, &arena);
    EXPECT(g.approvals == 2 && !g.author_too);
    put(kv, &arena, "a/b", "{\"approvals\":2,\"author_may_approve\":true}");
    put(kv, &arena, "a/", "{\"approvals\":1}");
    g = demands(kv, &arena);
    EXPECT(g.approvals == 2 && !g.author_too);
    put(kv, &arena, "a/b", "{\"approvals\":9,\"environments\":[\"prod\"]}");
    g = demands(kv, &arena);
    EXPECT(g.approvals == 1);
    kv_close(kv);
    arena_close(&arena);
    EXPECT(heap.used == 0);
}

static void count_error(void *context, struct span pointer, const char *why)
{
    (void)pointer, (void)why;
    ++*(int *)context;
}

/* Each numeric field accepts its maximum and rejects the maximum plus one. */
TEST(guard_numbers_have_bounds)
{
    static const struct {
        const char *name;
        int64_t most;
    } table[] = { { "approvals", GUARD_APPROVALS_MAX },
                  { "max_deleted_percent", 100 },
                  { "max_value_bytes", INT32_MAX } };
    struct alloc heap;
    struct arena arena;
    struct guard g;
    alloc_heap(&heap);
    arena_open(&arena, &heap);
    for (size_t i = 0; i < sizeof(table) / sizeof(table[0]); i++)
        for (int more = 0; more < 2; more++) {
            char text[80];
            int faults = 0;
            (void)snprintf(text, sizeof(text), "{\"%s\":%lld}", table[i].name,
                           (long long)table[i].most + more);
            EXPECT(guard_read(span_text(text), &arena, &g, count_error, &faults) == !more);
            EXPECT(faults == more);
        }
    arena_close(&arena);
    EXPECT(heap.used == 0);
}
