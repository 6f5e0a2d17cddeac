/* Tests the code that finds which subscribers are affected by a changed secret or by a rollout. */
#include "api/rest/push/push.h"
#include "base/check.h"
#include "base/format.h"
#include "base/prng.h"
#include "base/test.h"
#include "core/config/reference_filter.h"
#include "core/config/change/rollout.h"
#include "core/secret/secret.h"

struct fixture {
    struct alloc heap;
    struct arena arena;
    struct kv *kv;
    struct links *links;
    struct rollout_change change;
    struct rollout rollout;
    struct rollout_set rollouts;
    unsigned found; /* Has a bit for each changed secret that the search has reached. */
};

#define TEXT(f, ...) arena_format_span(&(f)->arena, __VA_ARGS__)

static void store(struct fixture *f, struct span key, struct span value)
{
    struct kv_put_result result;
    const struct kv_change *changes;
    size_t n;
    kv_begin(f->kv, 1, SPAN_NONE);
    CHECK(kv_put(f->kv, &(struct kv_put){ .key = key, .value = value }, &result) == ERR_OK);
    kv_end(f->kv, &changes, &n);
    links_apply_changes(f->links, changes, n);
}

/* The environments e1 and e2 inherit from e0, and e3 from e1. The secrets s/0 and s/1 change after
 * revision 1, and so do e1/0 and e2/1 of the project p. */
static void fixture_open(struct fixture *f)
{
    *f =
        (struct fixture){ .rollout = { .id = 1, .plan = { .changes = &f->change, .n_changes = 1 } },
                          .rollouts = { .items = { &f->rollout } } };
    alloc_heap(&f->heap);
    arena_open(&f->arena, &f->heap);
    f->kv = kv_open(&f->heap);
    f->links = links_open(&f->heap);
    for (int i = 1; i < 4; i++)
        store(f, TEXT(f, "confman/env/e%d", i), TEXT(f, "{\"parent\":\"e%d\"}", i / 3));
    for (int i = 0; i < 2; i++)
        store(f, secret_store_key(SPAN("s"), TEXT(f, "%d", i), &f->arena), SPAN("x"));
    store(f, SPAN("confman/project/p"), SPAN("{}"));
    store(f, SPAN("confman/secret/p/e1/0"), SPAN("x"));
    store(f, SPAN("confman/secret/p/e1"), SPAN("x"));
    store(f, SPAN("confman/secret/p/e2/1"), SPAN("x"));
}

static void fixture_close(struct fixture *f)
{
    links_close(f->links);
    kv_close(f->kv);
    arena_close(&f->arena);
    CHECK(f->heap.used == 0);
}

static enum err record_secret(void *context, struct request *request)
{
    struct fixture *f = context;
    struct span key = request->range.key;
    if (store_key_has_secret_prefix(key) && kv_get(f->kv, key, 0))
        f->found |= 1U << (key.data[key.len - 1] - '0');
    return ERR_OK;
}

/* Opens a filter for the configs that depend on the rollout's change or, if `for_rollout` is false,
 * on a changed secret. */
static void filter_open(struct fixture *f, struct reference_filter *filter, bool for_rollout)
{
    reference_filter_open(filter, f->links, f->kv, &f->heap);
    if (for_rollout)
        reference_filter_add_config(filter, f->change.key);
    else
        filter->secrets_since = 1;
}

static unsigned search(struct fixture *f, struct reference_filter *filter, int environment,
                       struct span prefix, bool own)
{
    struct span levels[ENVIRONMENT_LEVELS_MAX];
    size_t n = environment_load_ancestry(f->kv, TEXT(f, "e%d", environment), 0, &f->arena, levels);
    struct config_callbacks callbacks = { .permits = record_secret, .context = f };
    struct rollout_view view = { .set = &f->rollouts, .kv = f->kv, .in = 1 };
    struct rollout_reader reader = { .levels = levels,
                                     .n_levels = own ? 1 : n,
                                     .text = prefix,
                                     .resolves = true,
                                     .filter = filter };
    struct subscriber_secret_usage usage = { .kv = f->kv,
                                             .callbacks = &callbacks,
                                             .view = &view,
                                             .levels = levels,
                                             .n_levels = reader.n_levels,
                                             .text = prefix,
                                             .since = 1,
                                             .filter = filter };
    if (!filter->secrets_since)
        return rollout_affects_client(&f->rollout.plan, &reader, f->kv, &f->arena);
    f->found = 0;
    push_find_rotated_secrets(&usage, &f->arena);
    return f->found;
}

TEST(reference_filter_avoids_resolving_every_config)
{
    struct fixture f;
    fixture_open(&f);
    f.change.key = SPAN("confman/config/e0/db");
    store(&f, f.change.key, SPAN("${secret:s/0}"));
    store(&f, SPAN("confman/config/e1/db"), SPAN("overridden"));
    for (int i = 0; i < 1500; i++) {
        store(&f, TEXT(&f, "confman/config/e0/app/a%d", i), SPAN("${other}"));
        store(&f, TEXT(&f, "confman/config/e0/app/b%d", i), SPAN("${db}"));
    }
    for (int for_rollout = 0; for_rollout < 2; for_rollout++) {
        struct reference_filter filter;
        filter_open(&f, &filter, for_rollout);
        for (int i = 0; i < 4; i++)
            EXPECT(search(&f, &filter, i, SPAN("app/"), false) == (i % 2 == 0));
        EXPECT(filter.references < 1800);
        reference_filter_close(&filter);
    }
    fixture_close(&f);
}

TEST(reference_filter_finds_the_secret_of_each_environment)
{
    struct fixture f;
    struct reference_filter filter;
    fixture_open(&f);
    store(&f, SPAN("confman/config/e0/db"), SPAN("${secret:p/@env/0}${secret:p/@env/1}"));
    filter_open(&f, &filter, false);
    reference_filter_build(&filter);
    for (int i = 0; i < 4; i++)
        EXPECT(search(&f, &filter, i, SPAN("db"), false) == (unsigned)i % 3);
    reference_filter_close(&filter);
    fixture_close(&f);
}

TEST(reference_filter_costs_no_more_than_a_small_search)
{
    struct fixture f;
    struct reference_filter filter;
    struct span reader = SPAN("e2");
    fixture_open(&f);
    for (int i = 0; i < 2200; i++)
        store(&f, TEXT(&f, "confman/config/e1/%d/%d", i % 2, i), SPAN("${secret:s/0}"));
    filter_open(&f, &filter, false);
    EXPECT(search(&f, &filter, 1, SPAN("0/"), false) == 1 && !filter.built);
    reference_filter_build(&filter);
    EXPECT(reference_filter_may_match(&filter, &reader, 1, 10));
    EXPECT(!reference_filter_may_match(&filter, &reader, 1, 2200));
    reference_filter_close(&filter);
    fixture_close(&f);
}

static struct span random_key(struct fixture *f, struct prng *prng)
{
    int n = (int)prng_below(prng, 20);
    return TEXT(f, "confman/config/e%d/k%d", n % 4, n / 4);
}

static struct span random_value(struct fixture *f, struct prng *prng)
{
    int n = (int)prng_below(prng, 60);
    struct span values[] = { SPAN("plain"),
                             TEXT(f, "${k%d}", n % 5),
                             TEXT(f, "${e%d:k%d}", n % 4, n % 5),
                             TEXT(f, "${secret:s/%d}", n % 3),
                             TEXT(f, "${secret:p/@env/%d}", n % 3),
                             TEXT(f, "${k%d}${secret:s/%d}", n % 5, n % 3),
                             TEXT(f, "${k%d}${k%d}", n % 5, n % 4) };
    return values[prng_below(prng, 7)];
}

TEST(reference_filter_does_not_change_results)
{
    struct prng prng = { 1 };
    for (int round = 0; round < 300; round++) {
        struct fixture f;
        struct keys_buffer buffer;
        struct reference_filter built, unbuilt;
        bool for_rollout = round % 3 == 0;
        fixture_open(&f);
        for (int i = 0; i < 14; i++) {
            f.change.key = random_key(&f, &prng);
            store(&f, f.change.key, random_value(&f, &prng));
        }
        /* The filter can check a reader's environments as a whole, but it skips that check if
         * examining the reader's few configs is cheaper. Add many configs without references, so
         * that the test covers that check. */
        for (int i = 0; i < 200; i++)
            store(&f, TEXT(&f, "confman/config/e%d/k%d/%d", i % 4, i % 5, i), SPAN("plain"));
        f.change = (struct rollout_change){ .key = random_key(&f, &prng), .deletes = round % 2 };
        f.rollouts.n = round % 3 == 1;
        if (!f.change.deletes)
            store(&f, rollout_build_staged_value_key(1, false, f.change.key, &buffer),
                  random_value(&f, &prng));
        filter_open(&f, &built, for_rollout);
        filter_open(&f, &unbuilt, for_rollout);
        reference_filter_add_rollouts(&built, &(struct rollout_view){ .set = &f.rollouts });
        reference_filter_build(&built);
        for (int i = 0; i < 48; i++) {
            struct span prefix = i < 40 ? TEXT(&f, "k%d", i / 8) : SPAN("k");
            EXPECT(search(&f, &built, i % 4, prefix, i & 4) ==
                   search(&f, &unbuilt, i % 4, prefix, i & 4));
        }
        EXPECT(!unbuilt.built);
        reference_filter_close(&built);
        reference_filter_close(&unbuilt);
        fixture_close(&f);
    }
}
