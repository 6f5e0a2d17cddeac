#include "base/format.h"
#include "base/check.h"
#include "base/test.h"
#include "core/flag/flag_int.h"
#include <dirent.h>
#include <stdlib.h>

struct bench {
    struct alloc heap;
    struct arena arena;
    uint8_t *scratch;
    char why[FLAG_WHY_MAX];
};

static void open_all(struct bench *t)
{
    alloc_heap(&t->heap);
    arena_open(&t->arena, &t->heap);
    t->scratch = mem_alloc(&t->heap, FLAG_SCRATCH_BYTES);
}

static bool close_all(struct bench *t)
{
    arena_close(&t->arena);
    mem_free(&t->heap, t->scratch, FLAG_SCRATCH_BYTES);
    return t->heap.used == 0;
}

static struct fval read_json(struct bench *t, struct span text)
{
    struct fval v;
    CHECK(fval_read(text, &t->arena, &v, t->why) == ERR_OK);
    return v;
}

/* ---- rules ---- */

static bool rule_gives(struct bench *t, const struct fval *test)
{
    static const struct fval nothing = { .type = FVAL_NULL };
    const struct fval *rule = fval_find(test, SPAN("rule")), *data = fval_find(test, SPAN("data"));
    const struct fval *result = fval_find(test, SPAN("result"));
    const struct fval *error = fval_find(test, SPAN("error"));
    const struct rule *compiled;
    struct fval got;
    if (!rule || (!result && !error) ||
        rule_compile(rule, NULL, &t->arena, &compiled, t->why) != ERR_OK)
        return false;
    bool ok = rule_run(compiled, data ? data : &nothing, t->scratch, &got);
    return ok == (result != NULL) && fval_same(result ? result : error, &got);
}

static void show(struct bench *t, const struct fval *test)
{
    struct buf b;
    buf_open(&b, &t->heap);
    fval_write(test, &b);
    printf("  fails: %.*s\n", (int)b.len, (const char *)b.data);
    buf_close(&b);
}

static struct span read_file(struct bench *t, const char *path)
{
    FILE *f = fopen(path, "rb");
    CHECK(f);
    char *text = arena_alloc(&t->arena, FLAG_BYTES_MAX);
    size_t n = fread(text, 1, FLAG_BYTES_MAX, f);
    (void)fclose(f);
    return span_of(text, n);
}

/* The cases of one folder of json-logic/compat-tables that hold, and how many there are. */
static void run_folder(struct bench *t, const char *folder, int *held, int *all)
{
    DIR *d = opendir(folder);
    CHECK(d);
    for (struct dirent *e; (e = readdir(d));) {
        char path[1024];
        (void)snprintf(path, sizeof(path), "%s/%s", folder, e->d_name);
        if (e->d_type == DT_DIR && e->d_name[0] != '.')
            run_folder(t, path, held, all);
        if (!strstr(e->d_name, ".json"))
            continue;
        struct fval cases = read_json(t, read_file(t, path));
        for (uint32_t i = 0; i < cases.n; i++) {
            if (cases.items[i].type != FVAL_OBJECT && cases.items[i].type != FVAL_LIST)
                continue;
            bool ok = cases.items[i].type == FVAL_OBJECT && rule_gives(t, &cases.items[i]);
            *held += ok;
            (*all)++;
            if (!ok && getenv("FLAG_SHOW"))
                printf("%s", e->d_name), show(t, &cases.items[i]);
        }
    }
    (void)closedir(d);
}

/* FLAG_SUITE: the folder suites of json-logic/compat-tables. */
TEST(flag_rules_of_the_public_suite)
{
    struct bench t;
    int held = 0, all = 0;
    const char *suite = getenv("FLAG_SUITE");
    if (!suite)
        return;
    open_all(&t);
    run_folder(&t, suite, &held, &all);
    printf("json-logic: %d of %d\n", held, all);
    EXPECT(all > 1000 && held == all);
    EXPECT(close_all(&t));
}

/* ---- bucketing: vectors that their makers published ---- */

TEST(flag_murmur3_at_its_edges)
{
    EXPECT(flag_murmur3(SPAN("ejOoVL"), 0) == 0 && flag_murmur3(SPAN("bY9fO-"), 0) == 1);
    EXPECT(flag_murmur3(SPAN("SI7p-"), 0) == 0x7fffffff);
    EXPECT(flag_murmur3(SPAN("6LvT0"), 0) == 0x80000000);
    EXPECT(flag_murmur3(SPAN("ceQdGm"), 0) == 0xffffffff);
}

TEST(flag_buckets)
{
    static const struct {
        enum flag_bucketing how;
        const char *seed, *salt, *value;
        double total, expected;
    } table[] = {
        { BUCKET_FLAGD2, "", "", "ejOoVL", 100, 0 },
        { BUCKET_FLAGD2, "", "", "ceQdGm", 100, 99 },
        { BUCKET_UNLEASH, "gr1", "", "123", 100, 72 }, /* theirs count from 1 */
        { BUCKET_UNLEASH, "groupX", "", "999", 100, 24 },
        { BUCKET_LAUNCHDARKLY, "hashKey", "saltyA", "userKeyA", 1, 0.42157587 },
        { BUCKET_LAUNCHDARKLY, "hashKey", "saltyA", "userKeyB", 1, 0.6708485 },
        { BUCKET_LAUNCHDARKLY, "hashKey", "saltyA", "userKeyC", 1, 0.10343106 },
        { BUCKET_LAUNCHDARKLY, "61", "", "userKeyA", 1, 0.09801207 },
        { BUCKET_GROWTHBOOK1, "", "", "a", 1, 0.22 },
        { BUCKET_GROWTHBOOK1, "", "", "b", 1, 0.077 },
        { BUCKET_GROWTHBOOK1, "b", "", "a", 1, 0.946 },
        { BUCKET_GROWTHBOOK2, "seed", "", "a", 1, 0.0505 },
        { BUCKET_GROWTHBOOK2, "seed", "", "b", 1, 0.2696 },
    };
    for (size_t i = 0; i < sizeof(table) / sizeof(table[0]); i++) {
        double got = flag_bucket(table[i].how, span_text(table[i].seed), span_text(table[i].salt),
                                 span_text(table[i].value), table[i].total);
        double off = got - table[i].expected;
        EXPECT(off < 1e-6 && off > -1e-6);
    }
}

/* RFC 8949, appendix A, as far as JSON has the value; whole numbers are integers (flagd). */
TEST(flag_cbor_of_values)
{
    static const struct {
        const char *json, *hex;
    } table[] = {
        { "0", "00" },
        { "-0.0", "00" },
        { "23", "17" },
        { "24", "1818" },
        { "100.0", "1864" },
        { "1000", "1903e8" },
        { "1000000", "1a000f4240" },
        { "1000000000000", "1b000000e8d4a51000" },
        { "-1", "20" },
        { "-100", "3863" },
        { "-1000", "3903e7" },
        { "1.1", "fb3ff199999999999a" },
        { "1.5", "f93e00" },
        { "3.4028234663852886e+38", "fa7f7fffff" },
        { "1.0e+300", "fb7e37e43c8800759c" },
        { "5.960464477539063e-8", "f90001" },
        { "0.00006103515625", "f90400" },
        { "-4.1", "fbc010666666666666" },
        { "false", "f4" },
        { "true", "f5" },
        { "null", "f6" },
        { "\"\"", "60" },
        { "\"IETF\"", "6449455446" },
        { "\"\u00fc\"", "62c3bc" },
        { "[1, [2, 3], [4, 5]]", "8301820203820405" },
        { "{\"bb\": [2, 3], \"b\": 0, \"a\": 9, \"a\": 1}", "a3616101616200626262820203" },
    };
    struct bench t;
    open_all(&t);
    for (size_t i = 0; i < sizeof(table) / sizeof(table[0]); i++) {
        uint8_t room[32];
        char hex[65] = "";
        struct fval v = read_json(&t, span_text(table[i].json));
        struct span got = flag_encode_cbor(&v, room, sizeof(room));
        for (size_t k = 0; k < got.len; k++)
            (void)snprintf(hex + 2 * k, 3, "%02x", got.data[k]);
        EXPECT(strcmp(hex, table[i].hex) == 0);
        EXPECT(flag_encode_cbor(&v, NULL, 0).len == got.len);
    }
    EXPECT(close_all(&t));
}

/* ---- flags ---- */

static struct flag_result ask(struct bench *t, const char *definition, const char *context,
                              struct buf *explain)
{
    const struct flag *flag;
    struct flag_result r;
    struct fval values = read_json(t, span_text(context));
    CHECK(flag_compile(SPAN("f"), span_text(definition), NULL, &t->arena, &flag, t->why) == ERR_OK);
    struct flag_context c = { .values = &values, .scratch = t->scratch, .explain = explain };
    flag_evaluate(flag, &c, &r);
    return r;
}

TEST(flag_operations_of_flagd)
{
    static const struct {
        const char *rule, *variant;
    } table[] = {
        { "{\"sem_ver\":[\"1.2.3\",\"^\",\"1.9\"]}", "true" },
        { "{\"sem_ver\":[\"v1.2.3\",\"~\",\"1.3.0\"]}", "false" },
        { "{\"sem_ver\":[\"1.0.0-rc.2\",\"<\",\"1.0.0-rc.10\"]}", "true" },
        { "{\"sem_ver\":[\"1.0.0\",\">\",\"1.0.0-rc.1\"]}", "true" },
        { "{\"sem_ver\":[\"1.0.0+a\",\"=\",\"1.0.0+b\"]}", "true" },
        { "{\"sem_ver\":[\"x\",\"=\",\"x\"]}", "none" },
        { "{\"sem_ver\":[\"V1\",\"=\",\"1.0\"]}", "true" },
        { "{\"sem_ver\":[\"01.0.0\",\">\",\"0.1.0\"]}", "none" },
        { "{\"sem_ver\":[\"1.0-rc\",\"<\",\"1.0.0\"]}", "none" },
        { "{\"sem_ver\":[\"1.0.0-rc..1\",\"<\",\"1.0.0\"]}", "none" },
        { "{\"sem_ver\":[\"1.0.0-01\",\"<\",\"1.0.0\"]}", "none" },
        { "{\"sem_ver\":[\"1.0.0+01\",\"=\",\"1.0.0\"]}", "true" },
        { "{\"sem_ver\":[\"1.0.0+\",\"=\",\"1.0.0\"]}", "none" },
        { "{\"version\":[\"launchdarkly\",\"2-rc\",\"=\",\"2.0.0-rc\"]}", "true" },
        { "{\"version\":[\"launchdarkly\",\"v2.0.0\",\"=\",\"2.0.0\"]}", "false" },
        { "{\"version\":[\"launchdarkly\",2,\"=\",\"2\"]}", "false" },
        { "{\"version\":[\"growthbook\",\"v1.10.0\",\">\",\"1.9.0+b\"]}", "true" },
        { "{\"version\":[\"growthbook\",\"1.0.0-rc.1\",\"<\",\"1.0.0\"]}", "true" },
        { "{\"version\":[\"growthbook\",null,\"=\",\"0\"]}", "true" },
        { "{\"starts_with\":[\"abc\",\"ab\"]}", "true" },
        { "{\"ends_with\":[\"abc\",\"ab\"]}", "false" },
        { "{\"ends_with\":[1,\"ab\"]}", "none" },
        { "{\"starts_with\":[\"ab\"]}", "none" },
        { "{\"starts_with\":[\"a\",\"ab\"]}", "false" },
        { "{\"sem_ver\":[\"1.2.3\",\"=\"]}", "none" },
        { "{\"==\":[{\"var\":\"$flagd.flagKey\"},\"f\"]}", "true" },
        { "{\"==\":[{\"var\":\"not.there\"},\"f\"]}", "false" },
        /* values that cannot be compared differ; errors would hide the rules behind this one */
        { "{\"==\":[{\"var\":\"not.there\"},\"\"]}", "false" },
        { "{\"==\":[\"gold\",10]}", "false" },
        { "{\"!=\":[\"gold\",10]}", "true" },
        { "{\"<\":[\"gold\",10]}", "false" },
        { "{\"some\":[\"gold\",true]}", "false" },
        { "{\"try\":[{\"==\":[\"gold\",10]},\"true\"]}", "true" },
        { "{\"fractional\":[\"ceQdGm\",[\"true\",1],[\"false\",1]]}", "false" },
        { "{\"fractional\":[\"ejOoVL\",[\"true\",1],[\"false\",1]]}", "true" },
        { "{\"fractional\":[[\"true\",1]]}", "none" }, /* nobody to bucket */
    };
    struct bench t;
    open_all(&t);
    for (size_t i = 0; i < sizeof(table) / sizeof(table[0]); i++) {
        struct buf b;
        buf_open(&b, &t.heap);
        buf_format(&b,
                   "{\"variants\":{\"true\":1,\"false\":2,\"none\":3},\"defaultVariant\":\"none\","
                   "\"targeting\":%s}%c",
                   table[i].rule, 0);
        struct flag_result r = ask(&t, (const char *)b.data, "{}", NULL);
        bool as_said = span_is(r.variant, table[i].variant);
        buf_close(&b);
        EXPECT(as_said);
    }
    EXPECT(close_all(&t));
}

/* The short form: {"enabled", "percentage", "target_users"}. */
TEST(flag_enabled)
{
    static const struct {
        const char *definition, *user, *variant;
    } table[] = {
        { "{\"enabled\":true}", "ann", "on" },
        { "{\"enabled\":true}", "", "on" },
        { "{\"enabled\":false}", "ann", "off" },
        { "{\"enabled\":true,\"percentage\":100}", "ann", "on" },
        { "{\"enabled\":false,\"percentage\":100}", "ann", "off" },
        { "{\"enabled\":true,\"percentage\":0}", "ann", "off" },
        { "{\"enabled\":true,\"target_users\":[\"ann\"]}", "ann", "on" },
        { "{\"enabled\":true,\"target_users\":[\"ann\"]}", "bob", "off" },
        { "{\"enabled\":false,\"target_users\":[\"ann\"]}", "ann", "off" },
        { "{\"enabled\":true,\"kill\":true}", "ann", "off" },
        { "{\"enabled\":false,\"kill\":false}", "ann", "off" },
        { "{\"enabled\":true,\"variants\":{\"x\":1,\"y\":2},\"defaultVariant\":\"y\"}", "ann",
          "y" },
        { "{\"enabled\":true,\"variants\":{\"x\":1,\"y\":2},\"defaultVariant\":\"y\","
          "\"targeting\":{\"if\":[true,\"x\"]}}",
          "ann", "x" },
    };
    struct bench t;
    open_all(&t);
    for (size_t i = 0; i < sizeof(table) / sizeof(table[0]); i++) {
        char context[60];
        (void)snprintf(context, sizeof(context), "{\"targetingKey\":\"%s\"}", table[i].user);
        EXPECT(span_is(ask(&t, table[i].definition, context, NULL).variant, table[i].variant));
    }
    EXPECT(close_all(&t));
}

TEST(flag_rules_that_would_run_away)
{
    static const char loops[] =
        "{\"variants\":{\"a\":1},\"targeting\":{\"map\":[{\"var\":\"l\"},{\"map\":[{\"val\":[[2],"
        "\"l\"]},{\"map\":[{\"val\":[[4],\"l\"]},{\"all\":[{\"val\":[[6],\"l\"]},true]}]}]}]}}";
    struct bench t;
    struct buf list;
    open_all(&t);
    buf_open(&list, &t.heap);
    buf_text(&list, "{\"l\":[1");
    for (int i = 0; i < 200; i++)
        buf_text(&list, ",1");
    buf_put(&list, "]}", 3);
    struct flag_result r = ask(&t, loops, (const char *)list.data, NULL);
    EXPECT(r.reason == FLAG_FAILED && r.error == FLAG_GENERAL && !r.value.len);
    buf_close(&list);
    EXPECT(close_all(&t));
}

TEST(flag_steps_of_one_answer)
{
    static const char rule[] =
        "{\"variants\":{\"a\":1},\"targeting\":{\"if\":[{\"==\":[1,2]},\"a\","
        "\"a\"]}}";
    struct bench t;
    const struct flag *flag;
    struct flag_result r;
    int64_t steps = 12;
    int done = 0;
    open_all(&t);
    struct flag_context c = { .scratch = t.scratch, .steps = &steps };
    EXPECT(flag_compile(SPAN("f"), span_text(rule), NULL, &t.arena, &flag, t.why) == ERR_OK);
    for (flag_evaluate(flag, &c, &r); r.reason == FLAG_TARGETED; flag_evaluate(flag, &c, &r))
        done++;
    EXPECT(done == 2 && r.reason == FLAG_FAILED && r.error == FLAG_GENERAL && steps == 0);
    EXPECT(close_all(&t));
}

TEST(flag_steps_count_the_parsing_of_long_text)
{
    enum { TEXT_BYTES = 3200, STEPS = 10000 };
    static const char *const rules[][2] = {
        { "\"substr\":[", ",-1" },
        { "\"in\":[\"010\",", "" },
        { "\"sem_ver\":[", ",\">\",\"1.0.0\"" },
        { "\"version\":[\"launchdarkly\",", ",\">\",\"1.0.0\"" },
    };
    for (size_t i = 0; i < sizeof(rules) / sizeof(rules[0]); i++) {
        struct bench t;
        const struct flag *flag;
        struct flag_result r;
        int64_t steps = STEPS;
        open_all(&t);
        const char *rule = arena_format(&t.arena,
                                        "{\"variants\":{\"a\":1},\"targeting\":{\"if\":["
                                        "{%s\"1.0.0-a%0*d\"%s]},\"a\",\"a\"]}}",
                                        rules[i][0], TEXT_BYTES, 0, rules[i][1]);
        EXPECT(flag_compile(SPAN("f"), span_text(rule), NULL, &t.arena, &flag, t.why) == ERR_OK);
        flag_evaluate(flag, &(struct flag_context){ .scratch = t.scratch, .steps = &steps }, &r);
        EXPECT(r.reason == FLAG_TARGETED && STEPS - steps >= TEXT_BYTES / 16);
        EXPECT(close_all(&t));
    }
}

/* As many flags as one answer may have, each of which searches a long list of UUIDs in vain. */
TEST(flag_steps_suffice_for_lists_of_ids)
{
    enum { IDS = 5000, FLAGS = 10000 };
    struct bench t;
    struct buf b;
    const struct flag *flag;
    struct flag_result r;
    int64_t steps = FLAG_ALL_STEPS_MAX / FLAGS;
    open_all(&t);
    buf_open(&b, &t.heap);
    buf_format(&b, "{\"variants\":{\"true\":1,\"false\":0},\"targeting\":{\"in\":[\"%036d\",[", 0);
    for (int i = 1; i <= IDS; i++)
        buf_format(&b, "\"%036d\"%s", i, i < IDS ? "," : "]]}}");
    EXPECT(flag_compile(SPAN("f"), buf_all(&b), NULL, &t.arena, &flag, t.why) == ERR_OK);
    flag_evaluate(flag, &(struct flag_context){ .scratch = t.scratch, .steps = &steps }, &r);
    EXPECT(r.reason == FLAG_TARGETED);
    buf_close(&b);
    EXPECT(close_all(&t));
}

/* semver.org, 11: each is older than the next. */
TEST(flag_order_of_versions)
{
    static const char *const rising[] = { "1.0.0-1",       "1.0.0-alpha",
                                          "1.0.0-alpha.1", "1.0.0-alpha.beta",
                                          "1.0.0-beta",    "1.0.0-beta.2",
                                          "1.0.0-beta.11", "1.0.0-rc.1",
                                          "1.0.0",         "1.0.1" };
    enum { ALL = sizeof(rising) / sizeof(rising[0]) };
    struct bench t;
    open_all(&t);
    for (int i = 0; i < ALL; i++)
        for (int k = 0; k < ALL; k++) {
            const struct rule *rule;
            struct fval got, json, nothing = { .type = FVAL_NULL };
            char text[100];
            (void)snprintf(text, sizeof(text), "{\"sem_ver\":[\"%s\",\"<\",\"%s\"]}", rising[i],
                           rising[k]);
            json = read_json(&t, arena_copy(&t.arena, span_text(text)));
            EXPECT(rule_compile(&json, NULL, &t.arena, &rule, t.why) == ERR_OK);
            EXPECT(rule_run(rule, &nothing, t.scratch, &got));
            EXPECT(got.type == (i < k ? FVAL_TRUE : FVAL_FALSE));
        }
    EXPECT(close_all(&t));
}

TEST(flag_schedule_with_one_end)
{
    static const char *const rules[] = {
        "{\"variants\":{\"on\":1,\"off\":0},\"defaultVariant\":\"off\",\"targeting\":{\"if\":[true,"
        "\"on\"]},\"schedule\":{\"until\":\"1970-01-01T00:01:00Z\"}}",
        "{\"variants\":{\"on\":1,\"off\":0},\"defaultVariant\":\"off\",\"targeting\":{\"if\":[true,"
        "\"on\"]},\"schedule\":{\"from\":\"1970-01-01T00:01:00Z\"}}"
    };
    struct bench t;
    open_all(&t);
    for (int i = 0; i < 2; i++)
        for (int64_t now_ms = 59000; now_ms <= 61000; now_ms += 1000) {
            const struct flag *flag;
            struct flag_result r;
            struct flag_context c = { .scratch = t.scratch, .now_ms = now_ms };
            EXPECT(flag_compile(SPAN("f"), span_text(rules[i]), NULL, &t.arena, &flag, t.why) ==
                   ERR_OK);
            flag_evaluate(flag, &c, &r);
            EXPECT(span_is(r.variant, (now_ms < 60000) == (i == 0) ? "on" : "off"));
        }
    EXPECT(close_all(&t));
}

TEST(flag_json_that_is_refused)
{
    static const char *const texts[] = { "",      "{",           "[1,",     "{\"a\":}", "01",
                                         "1.",    "\"\\ud800\"", "\"\\q\"", "nul",      "1 2",
                                         "1e999", "\"\n\"",      "{1:2}" };
    struct bench t;
    struct fval v;
    open_all(&t);
    for (size_t i = 0; i < sizeof(texts) / sizeof(texts[0]); i++)
        EXPECT(fval_read(span_text(texts[i]), &t.arena, &v, t.why) == ERR_BODY_NOT_JSON);
    char deep[FLAG_DEPTH_MAX + 2];
    memset(deep, '[', sizeof(deep));
    EXPECT(fval_read(span_of(deep, sizeof(deep)), &t.arena, &v, t.why) == ERR_BODY_NOT_JSON);
    v = read_json(&t, SPAN("\"\\ud83d\\ude00\\n\""));
    EXPECT(span_is(fval_span(&v), "\xf0\x9f\x98\x80\n"));
    EXPECT(close_all(&t));
}

TEST(flag_json_that_jdoc_refuses_still_loads)
{
    struct bench t;
    open_all(&t);
    struct fval v = read_json(&t, SPAN("{\"a\":1, \"a\": 1e-99999999999 }"));
    const struct fval_member *a = fval_find_member(&v, SPAN("a"));
    EXPECT(a->value.number == 0 && span_is(a->raw, "1e-99999999999"));
    EXPECT(close_all(&t));
}

TEST(flag_unknown_nested_member_is_refused_but_still_loads)
{
    static const char *const definitions[] = {
        "{\"enabled\":true,\"schedule\":{\"form\":1,\"until\":\"2031-01-01T00:00:00Z\"}}",
        "{\"enabled\":true,\"prerequisites\":[{\"flag\":\"g\",\"variant\":\"on\",\"not\":true}]}"
    };
    const struct flag *flag;
    struct bench t;
    open_all(&t);
    for (size_t i = 0; i < sizeof(definitions) / sizeof(*definitions); i++) {
        struct span json = span_text(definitions[i]);
        EXPECT(flag_compile(SPAN("f"), json, NULL, &t.arena, &flag, t.why) == ERR_OK);
        EXPECT(flag_validate(SPAN("f"), json, &t.arena, t.why) == ERR_FLAG_INVALID);
        EXPECT(strstr(t.why, "unknown member") != NULL);
    }
    EXPECT(close_all(&t));
}

TEST(flag_impossible_date_is_refused_but_still_loads)
{
    struct span json = SPAN("{\"enabled\":true,\"schedule\":{\"from\":\"2027-02-29T00:00:00Z\"}}");
    const struct flag *flag;
    struct bench t;
    open_all(&t);
    EXPECT(flag_compile(SPAN("f"), json, NULL, &t.arena, &flag, t.why) == ERR_OK);
    EXPECT(flag_validate(SPAN("f"), json, &t.arena, t.why) == ERR_FLAG_INVALID);
    json = SPAN("{\"enabled\":false,\"schedule\":{\"from\":\"2027-02-29T00:00:00Z\"}}");
    EXPECT(flag_validate(SPAN("f"), json, &t.arena, t.why) == ERR_OK);
    EXPECT(close_all(&t));
}

TEST(flag_numbers_are_read_as_by_strtod)
{
    static const char *const texts[] = {
        "0", "-7", "12.5", "12e3", "999999999999999", "9007199254740993"
    };
    struct bench t;
    open_all(&t);
    for (size_t i = 0; i < sizeof(texts) / sizeof(texts[0]); i++)
        EXPECT(read_json(&t, span_text(texts[i])).number == strtod(texts[i], NULL));
    EXPECT(close_all(&t));
}

TEST(flag_objects_of_any_size_find_the_last_member_with_a_name)
{
    static const char letters[] =
        "the quick brown fox jumps over the lazy dog and the quick brown cat";
    struct fval_member members[sizeof(letters) - 1] = { 0 };
    struct bench t;
    open_all(&t);
    for (uint32_t n = 1; n < sizeof(letters); n++) {
        members[n - 1].name = span_of(letters + n - 1, 1);
        struct fval object = fval_make_object(members, n, &t.arena);
        for (char c = 1; c < 127; c++) {
            const struct fval_member *found = fval_find_member(&object, span_of(&c, 1));
            EXPECT((found ? found->name.data : NULL) == memrchr(letters, c, n));
        }
    }
    EXPECT(close_all(&t));
}
