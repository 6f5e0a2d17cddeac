/* Tests metrics, the tally and the sentences. tests/sim/outcome measures the error rates. */
#include "base/check.h"
#include "base/format.h"
#include "base/prng.h"
#include "base/test.h"
#include "core/outcome/outcome_int.h"

static struct alloc heap;
static struct arena arena;
static struct outcome_tally *tally;
static struct outcome_metric metric;
static struct outcome_question question;
static struct outcome_judgement judgement;

static void start(void)
{
    if (tally) {
        outcome_tally_close(tally);
        arena_close(&arena);
        CHECK(!heap.used);
    }
    alloc_heap(&heap);
    arena_open(&arena, &heap);
    tally = outcome_tally_open(&heap);
    metric = (struct outcome_metric){ .name = SPAN("failed"), .margin = 0.005 };
}

static struct outcome_cell rate(int64_t count, int64_t bad)
{
    return (struct outcome_cell){ count, (double)bad, (double)bad };
}

/* Spreads the outcomes evenly over so many buckets. */
static void add_users(size_t wave, enum outcome_group g, int buckets, int count, int bad)
{
    for (int b = 0; b < buckets; b++)
        CHECK(outcome_add_users(tally, 0, wave, g, (size_t)b,
                                rate((count + b) / buckets, (bad + b) / buckets)));
}

static void add_groups(size_t wave, int count, int bad_new, int bad_control)
{
    add_users(wave, OUTCOME_NEW, OUTCOME_BUCKETS, count, bad_new);
    add_users(wave, OUTCOME_CONTROL, OUTCOME_BUCKETS, count, bad_control);
}

/* Hosts `from` to `to` - 1 report 10,000 outcomes each. */
static void add_hosts(size_t wave, uint32_t from, uint32_t to, bool has_new, int bad)
{
    for (uint32_t i = from; i < to; i++)
        CHECK(outcome_add_host(tally, 0, wave, (struct outcome_host){ i, 7, 1, has_new },
                               rate(10000, bad)));
}

static bool says(enum outcome_comparison c, size_t wave, enum outcome_verdict v, const char *part)
{
    question = (struct outcome_question){ &metric, 0, wave, c, 1 };
    outcome_judge(tally, &question, &judgement);
    bool as_expected = judgement.verdict == v && strstr(judgement.why, part);
    if (!as_expected)
        printf("verdict %d: %s\n", judgement.verdict, judgement.why);
    return as_expected;
}

static struct span encode(const struct outcome_tally *t)
{
    struct buf out;
    buf_open(&out, &heap);
    outcome_encode(t, &out);
    return arena_take(&arena, &out);
}

static const char *parse(const char *text)
{
    struct jdoc *doc;
    struct jdoc_fault fault;
    char *json = arena_format(&arena, "%s", text);
    for (char *quote = json; (quote = strchr(quote, '\''));)
        *quote = '"';
    CHECK(!jdoc_read(span_text(json), &arena, &doc, &fault));
    return outcome_metric_parse(doc, &arena, &metric);
}

TEST(outcome_metric_errors_name_the_field)
{
    static const char *const cases[][2] = {
        { "[]", "object" },
        { "{'name':'a b','kind':'rate','margin':0.1}", "name has" },
        { "{'name':'a','margin':0.1}", "kind" },
        { "{'name':'a','kind':'rate'}", "margin" },
        { "{'name':'a','kind':'rate','margin':1}", "margin" },
        { "{'name':'a','kind':'mean','margin':1e999}", "margin" },
        { "{'name':'a','kind':'mean','margin':0}", "margin" },
        { "{'name':'a','kind':'share','margin':0.1}", "limit" },
        { "{'name':'a','kind':'rate','margin':0.1,'limit':3}", "limit" },
        { "{'name':'a','kind':'rate','margin':0.1,'better':true}", "better" },
        { "{'name':'a','kind':'rate','margin':0.1,'always':[1]}", "always" },
        { "{'name':'a','kind':'rate','margin':0.1,'unit':'s'}", "unit" },
    };
    start();
    for (size_t i = 0; i < sizeof(cases) / sizeof(*cases); i++) {
        const char *error = parse(cases[i][0]);
        EXPECT(error && error[0] != '/' && strstr(error, cases[i][1]));
    }
    EXPECT(!parse("{'name':'slow','kind':'share','limit':300,'margin':0.01,'always':['prod']}"));
    EXPECT(metric.always && span_is(metric.environments->items[0].text, "prod"));
    struct outcome_cell c;
    EXPECT(!outcome_cell_of_value(&metric, 300, &c) && c.sum == 0);
    EXPECT(!outcome_cell_of_value(&metric, 301, &c) && c.sum == 1);
    EXPECT(outcome_cell_of_value(&metric, NAN, &c) && outcome_cell_of_value(&metric, 2e15, &c));
}

TEST(outcome_impossible_cells_are_refused)
{
    static const struct outcome_cell never[] = {
        { -1, 0, 0 }, { 0, 1, 1 }, { 2, NAN, 1 },     { 2, 1, INFINITY },   { 2, 0, -1 },
        { 2, 4, 7 },  { 1, 2, 5 }, { 1, 2e15, 4e30 }, { 1000000001, 0, 0 }, { 0, 0, 1 },
    };
    start();
    for (size_t i = 0; i < sizeof(never) / sizeof(*never); i++) {
        EXPECT(outcome_check_cell(OUTCOME_MEAN, never[i]));
        EXPECT(outcome_check_cell(OUTCOME_RATE, never[i]));
        EXPECT(!outcome_add_users(tally, 0, 1, OUTCOME_NEW, 0, never[i]));
    }
    EXPECT(outcome_check_cell(OUTCOME_RATE, (struct outcome_cell){ 2, 0.5, 0.5 }));
    EXPECT(!outcome_check_cell(OUTCOME_MEAN, (struct outcome_cell){ 3, 0.1 * 3, 0.01 * 3 }));
    EXPECT(!outcome_check_cell(OUTCOME_MEAN, (struct outcome_cell){ 1, -1e15, 1e30 }));
    EXPECT(!outcome_add_users(tally, 0, 1, OUTCOME_NEW, OUTCOME_BUCKETS, rate(1, 0)));
    EXPECT(!outcome_add_users(tally, OUTCOME_METRICS_MAX, 1, OUTCOME_NEW, 0, rate(1, 0)));
    EXPECT(!outcome_progress(tally));
}

TEST(outcome_harm_to_users_is_told_with_both_figures)
{
    start();
    add_users(1, OUTCOME_NEW, OUTCOME_BUCKETS, 4100, 127);
    add_users(1, OUTCOME_CONTROL, OUTCOME_BUCKETS, 4050, 40);
    EXPECT(says(OUTCOME_USERS, 1, OUTCOME_BREAKS,
                "failed is 3.1% with the new value (4,100 outcomes) and 1.0% in the control group "
                "(4,050): worse by 1.2 to 3.1 points"));
    double alone = judgement.high;
    question.n_metrics = 4;
    outcome_judge(tally, &question, &judgement);
    EXPECT(judgement.high > alone && judgement.confidence == 1 - 0.05 / 4);
    metric.higher_is_better = true;
    EXPECT(says(OUTCOME_USERS, 1, OUTCOME_GOOD, ": no worse"));
    EXPECT(says(OUTCOME_NOTHING, 2, OUTCOME_UNUSED, "has no control group"));
}

TEST(outcome_without_errors_a_wave_needs_what_it_says)
{
    start();
    EXPECT(says(OUTCOME_USERS, 1, OUTCOME_PENDING, "has no outcomes yet"));
    add_groups(1, 200, 0, 0);
    EXPECT(says(OUTCOME_USERS, 1, OUTCOME_PENDING, "too early to tell; it needs about"));
    EXPECT(judgement.high > metric.margin);
    int more = (int)judgement.more / 2;
    add_groups(1, more * 3 / 4, 0, 0);
    EXPECT(says(OUTCOME_USERS, 1, OUTCOME_PENDING, "too early"));
    add_groups(1, more / 4, 0, 0);
    EXPECT(says(OUTCOME_USERS, 1, OUTCOME_GOOD, "within the margin of 0.5"));
    add_groups(1, 1000, 0, 0);
    EXPECT(says(OUTCOME_USERS, 2, OUTCOME_PENDING, "too few of them are from this wave"));
    add_groups(2, 20, 0, 0);
    add_groups(1, 1000, 0, 0); /* a late report */
    EXPECT(says(OUTCOME_USERS, 2, OUTCOME_PENDING, "too few of them are from this wave"));
    add_groups(2, 20, 0, 0);
    EXPECT(says(OUTCOME_USERS, 2, OUTCOME_GOOD, ""));
}

TEST(outcome_few_users_decide_nothing)
{
    for (int bad = 0; bad <= 50000; bad += 50000) {
        start();
        add_users(1, OUTCOME_NEW, 5, 100000, bad);
        add_users(1, OUTCOME_CONTROL, 5, 100000, 0);
        EXPECT(says(OUTCOME_USERS, 1, OUTCOME_PENDING, "too few users; `rollout next` widens it"));
    }
    start(); /* one busy user who always fails */
    add_groups(1, 20000, 200, 200);
    add_users(1, OUTCOME_NEW, 1, 200000, 200000);
    EXPECT(says(OUTCOME_USERS, 1, OUTCOME_PENDING, "too few users"));
}

TEST(outcome_suspicious_reports_hold)
{
    start();
    add_users(1, OUTCOME_CONTROL, OUTCOME_BUCKETS, 500, 5);
    EXPECT(says(OUTCOME_USERS, 1, OUTCOME_HOLDS, "has no outcomes with the new value and is 1.0%"));
    add_users(1, OUTCOME_NEW, 20, 40, 36);
    EXPECT(says(OUTCOME_USERS, 1, OUTCOME_BREAKS, "worse by"));
    start();
    add_groups(1, 1000000, 0, 0);
    add_users(2, OUTCOME_CONTROL, OUTCOME_BUCKETS, 500, 0);
    EXPECT(
        says(OUTCOME_USERS, 2, OUTCOME_HOLDS, "in this wave; check whether the new value crash"));
    start();
    add_groups(1, 5000, 5000, 5000);
    EXPECT(says(OUTCOME_USERS, 1, OUTCOME_HOLDS, "tracks only failures"));
    start();
    EXPECT(outcome_add_users(tally, 0, 1, OUTCOME_NEW, 0, (struct outcome_cell){ 1, 3, 9 }));
    EXPECT(says(OUTCOME_USERS, 1, OUTCOME_HOLDS, "damaged"));
}

TEST(outcome_hosts_are_compared_with_their_past_and_the_others)
{
    start();
    EXPECT(says(OUTCOME_PAST, 0, OUTCOME_PENDING, "has no outcomes yet"));
    outcome_add_host(tally, 0, 0, (struct outcome_host){ 1, 7, 1, false }, rate(1000, 10));
    EXPECT(says(OUTCOME_PAST, 0, OUTCOME_PENDING, "1.0% before the change (1,000 outcomes): meas"));
    add_hosts(0, 0, 1, false, 300);
    add_hosts(0, 1, 10, false, 100);
    EXPECT(says(OUTCOME_PAST, 0, OUTCOME_GOOD, ""));
    add_hosts(1, 1, 10, false, 100);
    EXPECT(says(OUTCOME_HOSTS, 1, OUTCOME_PENDING, "no outcomes from the changed hosts"));
    add_hosts(1, 0, 1, true, 300);
    EXPECT(says(OUTCOME_HOSTS, 1, OUTCOME_GOOD, "within the margin") && !judgement.has_interval);
    for (int i = 0; i < 5; i++) { /* a general rise */
        add_hosts(2, 0, 1, true, 900);
        add_hosts(2, 1, 5, true, 300);
        add_hosts(2, 5, 10, false, 300);
    }
    EXPECT(says(OUTCOME_HOSTS, 2, OUTCOME_GOOD, "and from 1.0% to 3.0% on the others (250,000)"));
    add_hosts(3, 0, 1, true, 900);
    add_hosts(3, 1, 10, true, 300);
    EXPECT(says(OUTCOME_HOSTS, 3, OUTCOME_GOOD, "with no outcomes from unchanged hosts"));
    add_hosts(3, 0, 10, true, 3000);
    EXPECT(says(OUTCOME_HOSTS, 3, OUTCOME_HOLDS, "the cause may be elsewhere"));
    add_hosts(3, 5, 10, true, 9000);
    EXPECT(says(OUTCOME_HOSTS, 3, OUTCOME_BREAKS, "worse by about"));
}

static bool is_from_100(void *context, uint32_t bucket, uint32_t application)
{
    (void)context;
    return application == 7 && bucket >= 100;
}

TEST(outcome_a_new_pod_inherits_its_applications_past)
{
    start();
    add_hosts(0, 0, 10, false, 100);
    outcome_add_host(tally, 0, 0, (struct outcome_host){ 200, 8, 1, false }, rate(10000, 5000));
    add_hosts(1, 0, 1, true, 0);
    add_hosts(1, 100, 101, true, 500);
    outcome_keep_hosts(tally, is_from_100, NULL);
    EXPECT(tally->series[0]->rows.n == 11);
    EXPECT(says(OUTCOME_HOSTS, 1, OUTCOME_BREAKS, "went from 1.0% to 5.0% on the changed hosts"));
    start(); /* somebody skipped the measuring */
    add_hosts(1, 0, 1, true, 100);
    add_hosts(1, 1, 10, false, 100);
    EXPECT(says(OUTCOME_HOSTS, 1, OUTCOME_HOLDS, "reported too little before it"));
    add_hosts(2, 0, 5, true, 100);
    add_hosts(2, 5, 10, false, 100);
    EXPECT(says(OUTCOME_HOSTS, 2, OUTCOME_GOOD, ""));
}

/* Twenty zones of 500 hosts, each zone with its own wave, and a second application of two hosts. */
TEST(outcome_a_large_fleet_keeps_each_waves_first_and_last_hosts)
{
    start();
    for (uint32_t round = 0; round < 3; round++)
        for (uint32_t k = 0; k < 10002; k++) {
            uint32_t i = k * 7919 % 10002;
            struct outcome_host h = { i / 20, i >= 10000, UINT64_C(1) << i % 20, false };
            EXPECT(outcome_add_host(tally, 0, 0, h, rate(1000, 10)));
        }
    const struct outcome_series *s = tally->series[0];
    int found = 0;
    for (size_t i = 0; i < s->rows.n; i++) {
        uint32_t bucket = s->rows.items[i].host.bucket;
        found += (bucket < 5 || bucket >= 499) && s->rows.items[i].past.count == 3000;
    }
    EXPECT(s->rows.n == OUTCOME_HOSTS_MAX && found == 20 * 6 + 2);
    EXPECT(encode(tally).len < 5000);
}

TEST(outcome_regions_add_up_and_records_round_trip)
{
    start();
    add_groups(1, 1000, 10, 10);
    add_hosts(0, 0, 3, false, 100);
    outcome_add_users(tally, 3, 1, OUTCOME_NEW, 9, (struct outcome_cell){ 2, -0.5, 7.25 });
    EXPECT(says(OUTCOME_USERS, 1, OUTCOME_PENDING, ""));
    outcome_add_point(tally, &question, &judgement, 5);
    struct span record = encode(tally);
    for (size_t len = 0; len < record.len; len++)
        EXPECT(!outcome_decode(span_of(record.data, len), &heap));
    struct outcome_tally *other = outcome_decode(record, &heap);
    EXPECT(other && span_equal(encode(other), record));
    add_groups(2, 10, 0, 0);
    outcome_merge(tally, other);
    outcome_tally_close(other);
    EXPECT(says(OUTCOME_USERS, 2, OUTCOME_PENDING, "(2,010 outcomes)"));
    EXPECT(tally->series[0]->users.latest[0][0].count == 0 && tally->series[0]->rows.n == 6);
}

TEST(outcome_slow_growth_is_written_less_often)
{
    start();
    add_groups(1, 5000, 0, 0);
    EXPECT(outcome_is_worth_writing(tally, 0, 1) && !outcome_is_worth_writing(tally, 0, 0));
    EXPECT(!outcome_is_worth_writing(tally, 9900, 2) && outcome_is_worth_writing(tally, 9900, 5));
    EXPECT(!outcome_is_worth_writing(tally, 9999, 14) && outcome_is_worth_writing(tally, 9999, 15));
    EXPECT(!outcome_is_worth_writing(tally, 10000, 1000));
}

TEST(outcome_history_is_thinned_evenly_and_keeps_each_wave)
{
    start();
    for (int64_t i = 0; i < 5000; i++) {
        question = (struct outcome_question){ &metric, 0, i < 3 ? 1 : 2, OUTCOME_USERS, 1 };
        judgement = (struct outcome_judgement){ .has_difference = true, .difference = (double)i };
        outcome_add_point(tally, &question, &judgement, i);
        outcome_add_point(tally, &question, &judgement, i);
    }
    const struct outcome_point *p = tally->series[0]->points;
    EXPECT(tally->series[0]->n_points == OUTCOME_POINTS_MAX && outcome_progress(tally) == 5000);
    EXPECT(p[0].at_ms == 0 && p[1].at_ms == 2 && p[2].at_ms == 3);
    EXPECT(p[OUTCOME_POINTS_MAX - 1].at_ms == 4999);
    for (size_t i = 1; i < OUTCOME_POINTS_MAX; i++)
        EXPECT(p[i].at_ms - p[i - 1].at_ms < 3 * 5000 / OUTCOME_POINTS_MAX);
}

TEST(outcome_json_omits_figures_that_do_not_exist)
{
    struct buf out;
    struct jsonw w;
    start();
    add_users(1, OUTCOME_CONTROL, 1, 4, 1);
    EXPECT(says(OUTCOME_USERS, 1, OUTCOME_PENDING, ""));
    buf_open(&out, &heap);
    jsonw_open(&w, &out);
    outcome_write_json(&w, NULL, &question, &judgement);
    EXPECT(span_is(arena_take(&arena, &out),
                   arena_format(&arena,
                                "{\"metric\":\"failed\",\"kind\":\"rate\",\"better\":\"lower\","
                                "\"margin\":0.005,\"compares\":\"users\",\"verdict\":\"pending\","
                                "\"why\":\"%s\",\"control\":{\"count\":4,\"mean\":0.25},"
                                "\"history\":[]}",
                                judgement.why)));
}

static struct outcome_cell draw_cell(struct prng *p, int64_t most, double size)
{
    int64_t n = 2 + (int64_t)prng_below(p, (uint64_t)most);
    double mean = size * ((double)prng_below(p, 2000) - 1500) / 1700;
    if (metric.kind != OUTCOME_MEAN)
        return rate(n, (int64_t)prng_below(p, (uint64_t)n));
    return (struct outcome_cell){ n, (double)n * mean, (double)n * mean * mean * 1.1 };
}

TEST(outcome_sentences_fit_with_the_longest_name_and_any_figures)
{
    struct prng p = { 1 };
    for (int i = 0; i < 1000; i++) {
        start();
        metric.name = arena_format_span(&arena, "%0*d", OUTCOME_NAME_MAX, 0);
        metric.kind = (enum outcome_kind)prng_below(&p, 3);
        metric.margin = 0.123 * pow(10, -(double)prng_below(&p, 9));
        double size = pow(10, (double)prng_below(&p, 30) - 14);
        int64_t most = (int64_t)pow(10, (double)prng_below(&p, 9));
        for (uint32_t k = 0; k < 2 * OUTCOME_BUCKETS; k++) {
            struct outcome_host h = { k % 4, 7, 1, k % 3 && k % 4 <= (uint32_t)i % 4 };
            outcome_add_users(tally, 0, i % 2 && k > 100 ? 2 : 1, (enum outcome_group)(k / 64),
                              k % 64, draw_cell(&p, most, size));
            outcome_add_host(tally, 0, k % 3, h, draw_cell(&p, most, size));
        }
        for (enum outcome_comparison c = OUTCOME_NOTHING; c <= OUTCOME_PAST; c++) {
            question = (struct outcome_question){ &metric, 0, 2, c, 1 };
            outcome_judge(tally, &question, &judgement);
            EXPECT(strlen(judgement.why) < OUTCOME_WHY_MAX - 1);
            EXPECT(!strstr(judgement.why, "nan") && !strstr(judgement.why, "inf"));
        }
    }
}
