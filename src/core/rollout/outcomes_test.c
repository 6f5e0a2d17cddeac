/* Tests that a watch's groups agree with the flag that a rollout serves. */
#include "base/check.h"
#include "base/format.h"
#include "base/test.h"
#include "core/flag/flag.h"
#include "core/rollout/outcomes.h"

enum { USERS = 4000 };
#define KEY SPAN("confman/flag/prod/shop.cart")

static const char *const hashes[] = {
#define BUCKETING(NAME, name, text) name,
#include "core/flag/bucketing.def"
#undef BUCKETING
};

static struct alloc heap;
static struct arena arena;
static struct rollout_plan plan;

static void setup(const char *waves)
{
    alloc_heap(&heap);
    arena_open(&arena, &heap);
    struct span text = arena_format_span(
        &arena,
        "{\"seed\":\"s\",\"changes\":[{\"key\":\"flag/p/a\",\"version\":1}],\"waves\":[%s]}",
        waves);
    CHECK(rollout_plan_decode(text, &arena, &plan));
}

/* Everybody has "off" before, and "on" afterwards. */
static struct span mix(const char *bucketing, size_t n_waves)
{
    struct rollout_state s = { .n_waves = n_waves };
    struct span out;
    CHECK(!rollout_build_percentage_split_flag(
        &plan, &s, arena_format_span(&arena, "{\"percentage\":0,\"bucketing\":%s}", bucketing),
        arena_format_span(&arena, "{\"percentage\":100,\"bucketing\":%s}", bucketing), &arena,
        &out));
    return out;
}

static const struct flag *compile(const char *name, struct span definition)
{
    const struct flag *flag;
    char why[FLAG_WHY_MAX];
    CHECK(flag_compile(span_text(name), definition, NULL, &arena, &flag, why) == ERR_OK);
    return flag;
}

static struct span variant(const struct flag *flag, const char *context)
{
    static _Alignas(16) uint8_t scratch[FLAG_SCRATCH_BYTES];
    struct fval values;
    struct flag_result result;
    char why[FLAG_WHY_MAX];
    CHECK(fval_read(span_text(context), &arena, &values, why) == ERR_OK);
    flag_evaluate(flag, &(struct flag_context){ .values = &values, .scratch = scratch }, &result);
    return result.variant;
}

static void check_groups(const char *bucketing, size_t n_waves, int percent)
{
    struct span mixed = mix(bucketing, n_waves), hash = rollout_flag_hash(KEY, mixed, &arena);
    const struct flag *served = compile("shop.cart", mixed);
    const struct flag *watch =
        compile("x", rollout_build_watch_flag(&plan, n_waves, hash, SPAN("true"), &arena));
    int with_new = 0, control = 0, expected = USERS * 9 / 10 * percent / 100;
    for (int i = 0; i < USERS; i++) {
        bool staff = i % 10 == 0;
        const char *user = arena_format(&arena, "{\"targetingKey\":%s%u%s,\"plan\":\"%s\"}",
                                        i % 3 ? "\"u" : "", (unsigned)i * 2654435761u + 1,
                                        i % 3 ? "\"" : "", staff ? "staff" : "free");
        struct span group = variant(watch, user);
        EXPECT(staff ? span_is(group, "none")
                     : span_is(group, "new") == span_is(variant(served, user), "on"));
        with_new += span_is(group, "new");
        control += span_is(group, "control");
    }
    /* within five standard deviations */
    EXPECT((with_new - expected) * (with_new - expected) < 25 * expected);
    EXPECT((control - expected) * (control - expected) < 25 * expected);
    EXPECT(span_is(variant(watch, "{}"), "none"));
}

TEST(rollout_groups_agree_with_the_served_flag)
{
    for (size_t i = 0; i < BUCKETING_COUNT; i++) {
        setup("{\"flags\":true,\"where\":{\"plan\":\"staff\"},\"percent\":50},"
              "{\"flags\":true,\"percent\":20},{\"flags\":true,\"percent\":5},"
              "{\"flags\":true,\"percent\":50},{\"flags\":true}");
        const char *named = arena_format(&arena, "\"%s\"", hashes[i]);
        check_groups(named, 2, 20);
        check_groups(named, 4, 50);
        check_groups(
            arena_format(&arena, "{\"algorithm\":%s,\"seed\":\"a\",\"salt\":\"b\"}", named), 3, 20);
        arena_close(&arena);
    }
}

TEST(rollout_groups_are_equal_for_a_coarse_hash)
{
    setup("{\"flags\":true,\"percent\":0.15},{\"flags\":true}");
    struct span hash = rollout_flag_hash(KEY, mix("\"flipt\"", 1), &arena);
    /* Of the hash's values 0, 10, ... 9990, each group has two. */
    EXPECT(span_contains(rollout_build_watch_flag(&plan, 1, hash, SPAN("true"), &arena),
                         SPAN("[\"new\",15],[\"none\",9965],[\"control\",20]")));
    arena_close(&arena);
}

TEST(rollout_flags_hash_alike_only_with_one_seed)
{
    setup("{\"flags\":true,\"percent\":10},{\"flags\":true}");
    const char *seeded = "{\"algorithm\":\"unleash\",\"seed\":\"a\"}";
    const char *cases[] = { "\"flagd2\"", seeded, "\"unleash\"" };
    for (size_t i = 0; i < 3; i++) {
        struct span mixed = mix(cases[i], 1);
        EXPECT(span_equal(rollout_flag_hash(KEY, mixed, &arena),
                          rollout_flag_hash(SPAN("confman/flag/prod/shop.b"), mixed, &arena)) ==
               (i < 2));
    }
    arena_close(&arena);
}

TEST(rollout_late_harm_counts_in_a_wave_without_a_control)
{
    setup("{\"flags\":true,\"percent\":10},{\"flags\":true}");
    struct rollout r = { .plan = plan, .state.n_waves = 2 };
    struct outcome_tally *t = outcome_tally_open(&heap);
    struct outcome_judgement j;
    r.plan.gates[r.plan.n_gates++] =
        (struct rollout_gate){ .kind = ROLLOUT_METRIC,
                               .metric = { .name = SPAN("failed"), .margin = 0.005 } };
    for (int failed = 0; failed <= 50; failed += 50) {
        for (size_t b = 0; b < OUTCOME_BUCKETS; b++) {
            outcome_add_users(t, 0, 1, OUTCOME_NEW, b, (struct outcome_cell){ 99, failed, failed });
            outcome_add_users(t, 0, 1, OUTCOME_CONTROL, b, (struct outcome_cell){ 99, 0, 0 });
        }
        EXPECT(rollout_judge_metric(&r, 0, t, &j).wave == (failed ? 1 : 2));
        EXPECT(j.verdict == (failed ? OUTCOME_BREAKS : OUTCOME_UNUSED));
    }
    outcome_tally_close(t);
    arena_close(&arena);
}
