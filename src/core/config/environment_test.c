/* Tests environment names and the inheritance of configs. */
#include "base/check.h"
#include "base/test.h"
#include "core/config/config_int.h"

TEST(environment_names_have_a_bound)
{
    char name[ENVIRONMENT_NAME_MAX + 1];
    memset(name, 'e', sizeof(name));
    EXPECT(environment_name_is_valid(span_of(name, ENVIRONMENT_NAME_MAX)));
    EXPECT(!environment_name_is_valid(span_of(name, ENVIRONMENT_NAME_MAX + 1)));
    EXPECT(!environment_name_is_valid(SPAN_NONE) && !environment_name_is_valid(SPAN("a/b")));
    EXPECT(environment_name_is_valid(SPAN("A-z_0.9")));
}

static void put(struct kv *kv, struct span key, const char *value)
{
    struct kv_put p = { .key = key, .value = span_text(value) };
    struct kv_put_result result;
    const struct kv_change *changes;
    size_t n;
    kv_begin(kv, 1, SPAN_NONE);
    CHECK(kv_put(kv, &p, &result) == ERR_OK);
    kv_end(kv, &changes, &n);
}

/* A config is inherited from the nearest ancestor that has it, unless the environment has its
 * own. */
TEST(environment_inherits_from_the_nearest)
{
    static const char *const chain[] = { "a", "b", "c", "d" };
    struct alloc heap, json;
    struct arena arena;
    alloc_heap(&heap);
    alloc_heap(&json);
    jsonr_use(&json);
    arena_open(&arena, &heap);
    struct kv *kv = kv_open(&heap);
    for (int i = 0; i < 3; i++) {
        char parent[32];
        (void)snprintf(parent, sizeof(parent), "{\"parent\":\"%s\"}", chain[i + 1]);
        put(kv, environment_record_key(&arena, span_text(chain[i])), parent);
    }
    /* Each pass adds the config to a nearer environment. */
    for (int nearest = 3; nearest >= 0; nearest--) {
        put(kv, config_build_store_key(&arena, span_text(chain[nearest]), SPAN("k")), "1");
        for (int from = 0; from < 4; from++)
            EXPECT(environment_inherits_key(kv, SPAN("a"), span_text(chain[from]), SPAN("k"),
                                            &arena) == (from > 0 && from <= nearest));
    }
    EXPECT(!environment_inherits_key(kv, SPAN("a"), SPAN("x"), SPAN("k"), &arena));
    kv_close(kv);
    arena_close(&arena);
    EXPECT(heap.used == 0 && json.used == 0);
}

TEST(environment_record_is_read_in_any_json_form)
{
    static const char *const cases[][2] = {
        { "{}", "" },
        { "", "" },
        { "{\"parent\":\"a\"}", "a" },
        { "{\"parent\": \"a\"}", "a" },
        { "{\"parent\":\"\\u0061\"}", "a" },
        { "{\"parent\":\"a\",\"note\":\"b\"}", "a" },
        { "{\"parent\":\"a/b\"}", "" },
        { "{\"parent\":\"\"}", "" },
        { "{\"parent\":\"}", "" },
        { "{\"parent\":\"abc", "" },
    };
    struct alloc heap, json;
    struct arena arena;
    alloc_heap(&heap);
    alloc_heap(&json);
    jsonr_use(&json);
    arena_open(&arena, &heap);
    for (size_t i = 0; i < sizeof(cases) / sizeof(*cases); i++)
        EXPECT(span_is(environment_parse_parent(span_text(cases[i][0]), &arena), cases[i][1]));
    arena_close(&arena);
    EXPECT(heap.used == 0 && json.used == 0);
}
