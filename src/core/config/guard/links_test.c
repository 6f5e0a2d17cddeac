/* Tests the index of guards and environments, and the checks that rely on it. */
#include "base/check.h"
#include "base/format.h"
#include "base/test.h"
#include "core/config/guard/impact.h"
#include "core/config/guard/links.h"

struct fixture {
    struct alloc heap;
    struct arena arena;
    struct kv *kv;
    struct links *links;
};

static void fixture_open(struct fixture *f)
{
    alloc_heap(&f->heap);
    arena_open(&f->arena, &f->heap);
    f->kv = kv_open(&f->heap);
    f->links = links_open(&f->heap);
}

static void fixture_close(struct fixture *f)
{
    links_close(f->links);
    kv_close(f->kv);
    arena_close(&f->arena);
    CHECK(f->heap.used == 0);
}

/* A NULL value deletes the key. */
static void store(struct fixture *f, enum keys_prefix_id prefix, const char *name,
                  const char *value)
{
    struct span key = config_build_schema_or_guard_key(prefix, span_text(name), &f->arena);
    struct kv_put_result put;
    struct kv_delete_result deleted;
    const struct kv_change *changes;
    size_t n;
    kv_begin(f->kv, 1, SPAN_NONE);
    enum err e =
        value ? kv_put(f->kv, &(struct kv_put){ .key = key, .value = span_text(value) }, &put)
              : kv_delete(f->kv, &(struct kv_delete){ .key = key }, &f->arena, &deleted);
    CHECK(e == ERR_OK);
    kv_end(f->kv, &changes, &n);
    links_apply_changes(f->links, changes, n);
}

static bool append_name(void *context, struct span name)
{
    buf_span(context, name);
    return true;
}

static struct span guarded_names(struct fixture *f)
{
    struct buf b;
    buf_open(&b, &f->heap);
    links_for_each_guarded_environment(f->links, append_name, &b);
    return arena_take(&f->arena, &b);
}

TEST(links_follow_guards_and_parents)
{
    struct fixture f;
    fixture_open(&f);
    store(&f, KEYS_GUARD, "x", "{\"approvals\":1,\"environments\":[\"b\",\"a\",\"b\"]}");
    store(&f, KEYS_GUARD, "", "{\"refuse_r\\u0061w\":true,\"environments\":[\"b\",\"c\"]}");
    store(&f, KEYS_GUARD, "y", "{\"max_value_bytes\":1,\"environments\":[\"d\"]}");
    store(&f, KEYS_ENV, "b", "{\"parent\":\"a\"}");
    store(&f, KEYS_CONFIG, "b/k", "${a:k}");
    for (int pass = 0; pass < 2; pass++) {
        EXPECT(span_is(guarded_names(&f), "abc") && links_guard_may_refuse_raw(f.links));
        EXPECT(links_may_have_children(f.links, SPAN("a"), &f.arena));
        EXPECT(!links_may_have_children(f.links, SPAN("b"), &f.arena));
        EXPECT(links_count(f.links) == 1);
        links_rebuild(f.links, f.kv);
    }
    store(&f, KEYS_GUARD, "", NULL);
    store(&f, KEYS_ENV, "b", "{}");
    EXPECT(span_is(guarded_names(&f), "ab") && links_guard_may_refuse_raw(f.links));
    EXPECT(!links_may_have_children(f.links, SPAN("a"), &f.arena));
    store(&f, KEYS_GUARD, "x", "{\"approvals\":1,\"refuse_raw\":false}");
    EXPECT(!links_guard_may_refuse_raw(f.links));
    fixture_close(&f);
}

static struct impact *impact_of_put(struct fixture *f, const char *environment)
{
    struct config_callbacks *world = ARENA_NEW(&f->arena, struct config_callbacks);
    struct change x = { .key = config_build_store_key(&f->arena, span_text(environment), SPAN("k")),
                        .value = SPAN("2") };
    world->links = f->links;
    return impact_compute_for_change_set(
        &(struct change_set){ .world = world, .items = &x, .n = 1 }, f->kv, &f->arena);
}

TEST(links_let_a_write_skip_unrelated_environments)
{
    struct fixture f;
    fixture_open(&f);
    store(&f, KEYS_ENV, "leaf", "{}");
    size_t work = impact_of_put(&f, "leaf")->work;
    for (int i = 0; i < 10; i++)
        store(&f, KEYS_ENV, arena_format(&f.arena, "e%d", i), "{\"parent\":\"base\"}");
    EXPECT(impact_of_put(&f, "leaf")->work == work);
    EXPECT(impact_of_put(&f, "base")->n == 11);
    store(&f, KEYS_CONFIG, "base/r", "${leaf:k}");
    EXPECT(impact_of_put(&f, "leaf")->n == 12);
    store(&f, KEYS_CONFIG, "base/r", NULL);
    EXPECT(impact_of_put(&f, "leaf")->work == work);
    fixture_close(&f);
}

static enum err count_permission_check(void *context, struct request *r)
{
    (void)r;
    ++*(int *)context;
    return ERR_OK;
}

TEST(links_let_a_new_parent_skip_permissions_of_unrelated_environments)
{
    struct fixture f;
    int checks[2] = { 0, 0 };
    fixture_open(&f);
    for (int i = 0; i < 2; i++) {
        struct config_callbacks world = { .links = f.links,
                                          .permits = count_permission_check,
                                          .context = &checks[i] };
        struct config_errors faults = { 0 };
        struct kv_txn txn;
        const char *why;
        EXPECT(environment_build_put_txn(f.links, f.kv, SPAN("a"),
                                         (struct environment_record){ .parent = SPAN("base") },
                                         &f.arena, &txn, &why) == ERR_OK);
        EXPECT(config_validate_txn(&world, &(struct config_write_options){ 0 }, f.kv, &txn,
                                   &f.arena, NULL, &faults) == ERR_OK);
        store(&f, KEYS_ENV, "sibling", "{\"parent\":\"base\"}");
    }
    EXPECT(checks[0] > 0 && checks[0] == checks[1]);
    fixture_close(&f);
}

/* Builds an inheritance chain of maximum depth, and tries every parent for every environment. The
 * checks must give the same result with and without the index. */
TEST(links_give_environment_checks_the_result_of_a_full_scan)
{
    struct fixture f;
    struct kv_txn txn;
    const char *why;
    int refused = 0;
    fixture_open(&f);
    for (int i = 1; i < ENVIRONMENT_LEVELS_MAX; i++)
        store(&f, KEYS_ENV, arena_format(&f.arena, "e%d", i),
              arena_format(&f.arena, "{\"parent\":\"e%d\"}", i - 1));
    for (int i = 0; i < 100; i++) {
        struct span name = arena_format_span(&f.arena, "e%d", i / 10);
        struct span parent = arena_format_span(&f.arena, "e%d", i % 10);
        enum err e = environment_build_put_txn(NULL, f.kv, name,
                                               (struct environment_record){ .parent = parent },
                                               &f.arena, &txn, &why);
        EXPECT(e == environment_build_put_txn(f.links, f.kv, name,
                                              (struct environment_record){ .parent = parent },
                                              &f.arena, &txn, &why));
        refused += e == ERR_CYCLE;
        struct config_callbacks scanning = { .links = NULL }, indexed = { .links = f.links };
        e = environment_build_delete_txn(&scanning, f.kv, name, false, &f.arena, &txn, &why);
        EXPECT(e ==
               environment_build_delete_txn(&indexed, f.kv, name, false, &f.arena, &txn, &why));
    }
    EXPECT(refused > 0 && refused < 100);
    fixture_close(&f);
}

TEST(links_know_the_parent_in_a_raw_environment_record)
{
    struct fixture f;
    struct span value, chain[ENVIRONMENT_LEVELS_MAX];
    fixture_open(&f);
    store(&f, KEYS_ENV, "a", "{\"parent\":\"c\",\"note\":1}");
    int64_t earlier = kv_revision(f.kv);
    store(&f, KEYS_ENV, "a", "{\"parent\":\"b\",\"note\":1}");
    store(&f, KEYS_ENV, "b", "{\"note\":1}");
    store(&f, KEYS_CONFIG, "b/k", "v");
    struct config_callbacks callbacks = { .links = f.links };
    struct resolve_context r = { .world = &callbacks, .kv = f.kv, .arena = &f.arena };
    EXPECT(resolve(&r, SPAN("confman/config/a/r"), SPAN("a"), SPAN("${k}"), KV_STRING, &value) ==
           ERR_OK);
    EXPECT(span_is(value, "v"));
    EXPECT(environment_ancestry_after_txn_cached(f.links, f.kv, NULL, SPAN("a"), earlier, &f.arena,
                                                 chain) == 2);
    EXPECT(span_is(chain[1], "c"));
    fixture_close(&f);
}

/* Returns the names of the value's guards, each followed by a space. */
static struct span guards_of(struct fixture *f, struct impact *m, const struct impact_value *v)
{
    struct guard_iterator w = { .impact = m, .value = v, .arena = &f->arena };
    struct buf b;
    buf_open(&b, &f->heap);
    while (guard_walk_next(&w))
        buf_format(&b, "%.*s ", SPAN_ARG(w.name));
    return arena_take(&f->arena, &b);
}

TEST(guards_of_a_config_do_not_depend_on_the_config_before_it)
{
    static const char *const guards[] = { "a/", "a/b", "a/c/1", "a/d/1/x", "a/e/", "shop/1", "1" };
    static const char *const names[] = { "1",     "2",     "a/b/1",         "a/b/2",        "a/c/1",
                                         "a/c/2", "a/d/1", "a/d/2",         "a/e/",         "a/e/1",
                                         "z/1",   "z/2",   "application/1", "application/2" };
    struct fixture f;
    struct change_set c = { .n = 0 };
    size_t guarded = 0;
    fixture_open(&f);
    for (size_t i = 0; i < sizeof(guards) / sizeof(*guards); i++)
        store(&f, KEYS_GUARD, guards[i], "{\"approvals\":1}");
    for (size_t i = 0; i < sizeof(names) / sizeof(*names); i++)
        *change_set_add_item(&c, &f.arena) =
            (struct change){ .key =
                                 config_build_store_key(&f.arena, SPAN("e"), span_text(names[i])),
                             .value = SPAN("1") };
    struct impact *m = impact_compute_for_change_set(&c, f.kv, &f.arena);
    for (const struct impact_value *v = m->values; v; v = v->next) {
        m->guard_cache = NULL;
        struct span alone = guards_of(&f, m, v);
        guarded += alone.len > 0;
        for (const struct impact_value *other = m->values; other; other = other->next) {
            (void)guards_of(&f, m, other);
            EXPECT(span_equal(guards_of(&f, m, v), alone));
        }
    }
    EXPECT(guarded == 11);
    fixture_close(&f);
}
