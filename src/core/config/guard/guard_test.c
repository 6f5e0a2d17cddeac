/* Tests the parsing of guards and how several guards of one config combine. */
#include "base/check.h"
#include "base/format.h"
#include "base/test.h"
#include "core/config/guard/impact.h"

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

/* If several guards apply, the highest number of required approvals wins. The author may approve
 * only if all guards allow it. */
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

struct counting_alloc {
    struct alloc alloc, heap; /* `alloc` must be first */
    size_t total_bytes;
};

static void *count_resize(struct alloc *self, void *ptr, size_t size_old, size_t size_new)
{
    struct counting_alloc *c = (struct counting_alloc *)self;
    c->total_bytes += size_new;
    return c->heap.resize(&c->heap, ptr, size_old, size_new);
}

TEST(guard_approval_is_checked_with_one_impact_analysis)
{
    static const struct config_callbacks world;
    struct counting_alloc counter = { .alloc.resize = count_resize };
    struct change_set c = { .world = &world };
    struct arena arena;
    alloc_heap(&counter.heap);
    arena_open(&arena, &counter.alloc);
    struct kv *kv = kv_open(&counter.alloc);
    put(kv, &arena, "k0000", "{\"approvals\":1}");
    for (int i = 0; i < 2000; i++) {
        struct span key =
            config_build_store_key(&arena, SPAN("e"), arena_format_span(&arena, "k%04d", i));
        *change_set_add_item(&c, &arena) = (struct change){ .key = key, .value = SPAN("1") };
    }
    /* Only the version of the draft's record is read, so any key can stand in for it. */
    struct span record = config_build_schema_or_guard_key(KEYS_GUARD, SPAN("k0000"), &arena);
    struct draft_event approval = { .edit = 1, .dependencies = SPAN("0000000000000000") };
    struct draft d = { .record = kv_get(kv, record, 0), .events = &approval, .n_events = 1 };
    counter.total_bytes = 0;
    EXPECT(impact_compute_for_change_set(&c, kv, &arena)->n == c.n);
    size_t one_analysis = counter.total_bytes;
    counter.total_bytes = 0;
    EXPECT(!draft_mark_outdated_approvals(&c, kv, &d, &arena));
    EXPECT(counter.total_bytes < 3 * one_analysis);
    kv_close(kv);
    arena_close(&arena);
}

static void count_share_reads(void *context, struct span key, struct span range_end)
{
    (void)range_end;
    *(int *)context += span_starts(key, keys_prefix(KEYS_SHARE));
}

TEST(guard_analysis_lists_the_shares_of_a_project_once)
{
    struct change_set c = { .n = 0 };
    struct alloc heap;
    struct arena arena;
    int reads = 0;
    alloc_heap(&heap);
    arena_open(&arena, &heap);
    struct kv *kv = kv_open(&heap);
    for (int i = 0; i < 100; i++) {
        struct span name = arena_format_span(&arena, "%s/k%d", i < 50 ? "mall" : "shop", i);
        *change_set_add_item(&c, &arena) =
            (struct change){ .key = config_build_store_key(&arena, SPAN("e"), name),
                             .value = SPAN("1") };
    }
    kv_observe(kv, count_share_reads, &reads);
    EXPECT(impact_compute_for_change_set(&c, kv, &arena)->n == c.n && reads == 2);
    kv_close(kv);
    arena_close(&arena);
}
