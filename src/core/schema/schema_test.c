#include "core/schema/schema.h"
#include "base/format.h"
#include "base/test.h"
#include "core/schema/schema_int.h"

/* What the JSON Schema Test Suite (tests/schema) does not ask: errors, bounds, exact numbers. */
static struct alloc heap;
static struct arena arena;
static struct schema_report report;

static void open_arena(void)
{
    alloc_heap(&heap);
    arena_open(&arena, &heap);
}

static bool all_back(void)
{
    arena_close(&arena);
    return heap.used == 0;
}

static enum err ask(const char *schema, const char *text)
{
    struct schema *s;
    struct jdoc *v;
    struct jdoc_fault fault;
    report = (struct schema_report){ .arena = &arena };
    enum err e = schema_compile(span_text(schema), &schema_usual, &heap, &s, &report);
    if (e != ERR_OK)
        return e;
    e = jdoc_read(span_text(text), &arena, &v, &fault);
    if (e == ERR_OK)
        e = schema_validate(s, v, &report);
    schema_free(s);
    return e;
}

static bool error_is(size_t i, const char *pointer, const char *schema_pointer)
{
    return i < report.n && span_is(report.items[i].pointer, pointer) &&
           span_is(report.items[i].schema_pointer, schema_pointer) && report.items[i].message.len;
}

#define PORT                                                                                       \
    "{\"type\":\"object\",\"required\":[\"host\"],\"properties\":{"                                \
    "\"host\":{\"type\":\"string\",\"minLength\":1},"                                              \
    "\"port\":{\"type\":\"integer\",\"minimum\":1,\"maximum\":65535}},"                            \
    "\"additionalProperties\":false}"

TEST(schema_tells_every_error_with_both_pointers)
{
    open_arena();
    EXPECT(ask(PORT, "{\"host\":\"a\",\"port\":80}") == ERR_OK && report.n == 0);
    EXPECT(ask(PORT, "{\"port\":0.5,\"x\":1}") == ERR_SCHEMA_VIOLATED && report.n == 4);
    EXPECT(error_is(0, "", "/required/0"));
    EXPECT(error_is(1, "/port", "/properties/port/type"));
    EXPECT(error_is(2, "/port", "/properties/port/minimum"));
    EXPECT(error_is(3, "/x", "/additionalProperties"));
    EXPECT(ask("{\"$ref\":\"https://json-schema.org/draft/2020-12/schema\"}",
               "{\"minimum\":\"x\"}") == ERR_SCHEMA_VIOLATED);
    EXPECT(error_is(0, "/minimum",
                    "https://json-schema.org/draft/2020-12/meta/validation#/properties/minimum/"
                    "type"));
    EXPECT(all_back());
}

TEST(schema_faults_are_told_with_their_place)
{
    static const struct {
        const char *schema, *pointer;
    } cases[] = {
        { "{\"type\":\"strng\"}", "/type" },
        { "{\"properties\":{\"a\":{\"minimum\":\"1\"}}}", "/properties/a/minimum" },
        { "{\"multipleOf\":0}", "/multipleOf" },
        { "{\"minLength\":-1}", "/minLength" },
        { "{\"pattern\":\"(\"}", "/pattern" },
        { "{\"pattern\":\"(?R)\"}", "/pattern" },
        { "{\"pattern\":\"(*LIMIT_MATCH=1)a\"}", "/pattern" },
        { "{\"pattern\":\"\\\\a\"}", "/pattern" },
        { "{\"patternProperties\":{\"[\":true}}", "/patternProperties/[" },
        { "{\"$ref\":\"#/$defs/none\"}", "/$ref" },
        { "{\"$ref\":\"http://example.com/other\"}", "/$ref" },
        { "{\"$ref\":7}", "/$ref" },
        { "{\"$schema\":\"http://example.com/own\"}", "/$schema" },
        { "{\"allOf\":[]}", "/allOf" },
        { "{\"allOf\":[1]}", "/allOf/0" },
        { "{\"required\":[1]}", "/required/0" },
        { "{\"$id\":\"#a\"}", "/$id" },
        { "{\"dependentRequired\":{\"a\":\"b\"}}", "/dependentRequired/a" },
        { "7", "" },
    };
    open_arena();
    for (size_t i = 0; i < sizeof(cases) / sizeof(cases[0]); i++) {
        EXPECT(ask(cases[i].schema, "1") == ERR_SCHEMA_INVALID);
        EXPECT(report.n >= 1 && span_is(report.items[0].pointer, cases[i].pointer));
    }
    EXPECT(ask("{\"type\":", "1") == ERR_BODY_NOT_JSON && report.n == 1);
    EXPECT(ask("{\"type\":1,\"minimum\":\"a\",\"enum\":2}", "1") == ERR_SCHEMA_INVALID);
    EXPECT(report.n == 3);
    EXPECT(all_back());
}

TEST(schema_numbers_are_exact)
{
    open_arena();
    EXPECT(ask("{\"multipleOf\":0.01}", "19.99") == ERR_OK);
    EXPECT(ask("{\"const\":9007199254740993}", "9007199254740992") == ERR_SCHEMA_VIOLATED);
    EXPECT(ask("{\"maximum\":18446744073709551615}", "18446744073709551616") ==
           ERR_SCHEMA_VIOLATED);
    EXPECT(ask("{\"enum\":[1.0]}", "1") == ERR_OK);
    EXPECT(ask("{\"uniqueItems\":true}", "[1,{\"a\":1,\"b\":2},1.0]") == ERR_SCHEMA_VIOLATED);
    EXPECT(ask("{\"type\":\"integer\"}", "1e2") == ERR_OK);
    EXPECT(all_back());
}

/* At each bound and one beyond it; characters count, not their bytes. */
TEST(schema_bounds_are_inclusive)
{
    static const struct {
        const char *schema, *good, *bad;
    } table[] = {
        { "{\"maxLength\":2}", "\"\u00e4\u00f6\"", "\"\u00e4\u00f6\u00fc\"" },
        { "{\"minLength\":2}", "\"\u00e4\u00f6\"", "\"\u00e4\"" },
        { "{\"maxItems\":2}", "[1,2]", "[1,2,3]" },
        { "{\"minItems\":2}", "[1,2]", "[1]" },
        { "{\"maxProperties\":1}", "{\"a\":1}", "{\"a\":1,\"b\":2}" },
        { "{\"minProperties\":1}", "{\"a\":1}", "{}" },
        { "{\"maximum\":2}", "2", "2.01" },
        { "{\"minimum\":2}", "2", "1.99" },
        { "{\"exclusiveMaximum\":2}", "1.99", "2" },
        { "{\"exclusiveMinimum\":2}", "2.01", "2" },
        { "{\"contains\":{\"const\":1},\"maxContains\":1}", "[1,2]", "[1,1]" },
        { "{\"contains\":{\"const\":1},\"minContains\":2}", "[1,1]", "[1,2]" },
    };
    open_arena();
    for (size_t i = 0; i < sizeof(table) / sizeof(table[0]); i++) {
        EXPECT(ask(table[i].schema, table[i].good) == ERR_OK);
        EXPECT(ask(table[i].schema, table[i].bad) == ERR_SCHEMA_VIOLATED);
    }
    EXPECT(all_back());
}

TEST(schema_drafts_by_their_uri)
{
    open_arena();
    EXPECT(ask("{\"items\":[{\"type\":\"string\"}]}", "[1]") == ERR_SCHEMA_INVALID);
    EXPECT(ask("{\"$schema\":\"http://json-schema.org/draft-07/schema#\","
               "\"items\":[{\"type\":\"string\"}]}",
               "[1]") == ERR_SCHEMA_VIOLATED);
    EXPECT(ask("{\"$schema\":\"http://json-schema.org/draft-04/schema#\",\"minimum\":1,"
               "\"exclusiveMinimum\":true}",
               "1") == ERR_SCHEMA_VIOLATED);
    EXPECT(all_back());
}

TEST(schema_steps_and_depth_are_bounded)
{
    open_arena();
    /* A reference to itself never ends. */
    EXPECT(ask("{\"$ref\":\"#\"}", "1") == ERR_SCHEMA_STEPS);
    /* Twice as many with each of forty levels. */
    struct buf b;
    buf_open(&b, &heap);
    buf_text(&b, "{\"$ref\":\"#/$defs/d0\",\"$defs\":{\"d40\":{}");
    for (int i = 0; i < 40; i++)
        buf_format(&b,
                   ",\"d%d\":{\"allOf\":[{\"$ref\":\"#/$defs/d%d\"},{\"$ref\":\"#/$defs/d%d\"}]}",
                   i, i + 1, i + 1);
    buf_text(&b, "}}");
    buf_u8(&b, 0);
    EXPECT(ask((const char *)b.data, "1") == ERR_SCHEMA_STEPS);
    buf_close(&b);
    /* A pattern that would try for ever. */
    EXPECT(ask("{\"pattern\":\"^(a+)+$\"}", "\"aaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaab\"") ==
           ERR_SCHEMA_STEPS);
    EXPECT(all_back());
}

/* Validates `length` times `character` against a pattern that has `middle` `times` times. */
static enum err match_repeated(const char *start, const char *middle, int times, const char *end,
                               const char *character, int length)
{
    struct buf schema, text;
    buf_open(&schema, &heap);
    buf_open(&text, &heap);
    buf_format(&schema, "{\"pattern\":\"%s", start);
    for (int i = 0; i < times; i++)
        buf_text(&schema, middle);
    buf_format(&schema, "%s\"}", end);
    buf_u8(&schema, 0);
    buf_u8(&text, '"');
    for (int i = 0; i < length; i++)
        buf_text(&text, character);
    buf_u8(&text, '"');
    buf_u8(&text, 0);
    enum err e = ask((const char *)schema.data, (const char *)text.data);
    buf_close(&schema);
    buf_close(&text);
    return e;
}

TEST(schema_steps_count_the_costly_parts_of_a_pattern)
{
    open_arena();
    EXPECT(match_repeated("[", "a", 300, "b]+[0-9]", "b", 2000) == ERR_SCHEMA_VIOLATED);
    EXPECT(match_repeated("[", "\u4e00", 300, "\u4e2d]+[0-9]", "\u4e2d", 2000) == ERR_SCHEMA_STEPS);
    EXPECT(match_repeated("[", "\\\\p{Lu}", 100, "b]+[0-9]", "b", 2000) == ERR_SCHEMA_STEPS);
    /* pcre2 copies all captures for each item, even those of an alternative that never matches. */
    EXPECT(match_repeated("b+(?:[0-9]|x", "()", 1000, ")", "b", 2000) == ERR_SCHEMA_STEPS);
    /* This pattern is too large for callouts, and its lookahead reads the rest of the text. */
    EXPECT(match_repeated("(?=b*)(?:[0-9]|(?:xyz){", "2000", 1, "})", "b", 20000) ==
           ERR_SCHEMA_STEPS);
    /* The first item alone would exceed the budget if it matched, so the match is not started. */
    EXPECT(match_repeated("^[", "\\\\s", 1000, "]+", "\u4e2d", 100000) == ERR_SCHEMA_STEPS);
    /* Long texts pass if the pattern reads them once. */
    EXPECT(match_repeated("^[", "\u4e00", 300, "\u4e2d]+$", "\u4e2d", 100000) == ERR_OK);
    EXPECT(match_repeated("^b*(?:(?:xyz){", "2000", 1, "})?$", "b", 100000) == ERR_OK);
    EXPECT(all_back());
}

TEST(schema_errors_are_bounded)
{
    struct buf b;
    open_arena();
    buf_open(&b, &heap);
    buf_u8(&b, '[');
    for (int i = 0; i < SCHEMA_ERRORS_MAX; i++)
        buf_text(&b, "1,");
    buf_text(&b, "1]");
    buf_u8(&b, 0);
    EXPECT(ask("{\"items\":false}", (const char *)b.data) == ERR_SCHEMA_VIOLATED);
    EXPECT(report.n == SCHEMA_ERRORS_MAX && report.more);
    buf_close(&b);
    EXPECT(all_back());
}

TEST(schema_memory_is_bounded)
{
    struct buf b;
    open_arena();
    buf_open(&b, &heap);
    buf_text(&b, "{\"allOf\":[true");
    for (int i = 0; i < 2000; i++)
        buf_text(&b, ",{\"pattern\":\"(abcdefghij){999}\"}");
    buf_text(&b, "]}");
    buf_u8(&b, 0);
    EXPECT(ask((const char *)b.data, "1") == ERR_BODY_TOO_LARGE);
    buf_reset(&b);
    buf_text(&b, "{\"title\":\"");
    for (int i = 0; i < SCHEMA_BYTES_MAX; i++)
        buf_u8(&b, 'a');
    buf_text(&b, "\"}");
    buf_u8(&b, 0);
    EXPECT(ask((const char *)b.data, "1") == ERR_BODY_TOO_LARGE);
    buf_close(&b);
    EXPECT(all_back());
}

TEST(schema_patterns_are_those_of_ecma_262)
{
    open_arena();
    EXPECT(ask("{\"pattern\":\"^\\\\s$\"}", "\"\\ufeff\"") == ERR_OK);
    EXPECT(ask("{\"pattern\":\"^[\\\\s\\\\S]$\"}", "\"x\"") == ERR_OK);
    EXPECT(ask("{\"pattern\":\"^\\\\d$\"}", "\"\\u0663\"") == ERR_SCHEMA_VIOLATED);
    EXPECT(ask("{\"pattern\":\"^\\\\p{Letter}+$\"}", "\"\\u00e9a\"") == ERR_OK);
    EXPECT(ask("{\"pattern\":\"^\\\\p{Script=Greek}$\"}", "\"\\u03b1\"") == ERR_OK);
    EXPECT(ask("{\"pattern\":\"a$\"}", "\"a\\n\"") == ERR_SCHEMA_VIOLATED);
    EXPECT(ask("{\"pattern\":\"^[[a]$\"}", "\"[\"") == ERR_OK);
    EXPECT(all_back());
}

TEST(schema_formats_when_asked)
{
    static const struct schema_options formats = { .draft = DRAFT_2020_12, .formats = true };
    struct schema *s;
    open_arena();
    report = (struct schema_report){ .arena = &arena };
    EXPECT(ask("{\"format\":\"ipv4\"}", "\"1.2.3\"") == ERR_OK);
    EXPECT(schema_compile(SPAN("{\"format\":\"ipv4\"}"), &formats, &heap, &s, &report) == ERR_OK);
    struct jdoc v = { .type = JDOC_STRING, .text = SPAN("1.2.3") };
    EXPECT(schema_validate(s, &v, &report) == ERR_SCHEMA_VIOLATED);
    v.text = SPAN("1.2.3.4");
    EXPECT(schema_validate(s, &v, &report) == ERR_OK);
    schema_free(s);
    EXPECT(all_back());
}

/* Returns `times` copies of a text, in which each @ is replaced by the number of the copy. */
static const char *repeat(const char *text, int times)
{
    struct buf b;
    buf_open(&b, &heap);
    for (int i = 0; i < times; i++)
        for (const char *c = text; *c; c++)
            if (*c == '@')
                buf_format(&b, "%d", i);
            else
                buf_u8(&b, (uint8_t)*c);
    return arena_take_text(&arena, &b);
}

/* This test would take minutes if each reference parsed or compared its whole base URI. */
TEST(schema_references_with_a_long_base)
{
    static const char *const references[] = { "#", "#a", "/x", "../x", "//h/x", "s://h/x" };
    open_arena();
    for (size_t i = 0; i < sizeof(references) / sizeof(references[0]); i++) {
        const char *item = arena_format(&arena, "{\"$ref\":\"%s\"},", references[i]);
        const char *schema = arena_format(
            &arena,
            "{\"$id\":\"s://h/%s/\",\"allOf\":[%s{\"$id\":\"/x\",\"type\":\"array\"},"
            "{\"$id\":\"99\",\"$anchor\":\"a\",\"type\":\"array\",\"prefixItems\":[%strue]}]}",
            repeat("a", 100000), repeat("{\"$id\":\"@\"},", 30), repeat(item, 7000));
        EXPECT(ask(schema, "[[]]") == ERR_OK);
        EXPECT(ask(schema, "[1]") == ERR_SCHEMA_VIOLATED);
    }
    EXPECT(all_back());
}

TEST(schema_duplicates_among_many_anchors_and_ids)
{
    open_arena();
    const char *anchors = repeat("{\"$anchor\":\"a@\",\"$ref\":\"#z\"},", 7000);
    const char *ids = repeat("{\"$id\":\"a@\",\"$ref\":\"z\"},", 7000);
    EXPECT(ask(arena_format(&arena, "{\"allOf\":[%s{\"$anchor\":\"z\"},{\"$anchor\":\"a7\"}]}",
                            anchors),
               "1") == ERR_SCHEMA_INVALID);
    EXPECT(report.n == 1 && error_is(0, "/allOf/7001", ""));
    EXPECT(ask(arena_format(&arena, "{\"allOf\":[%s{\"$id\":\"z\"},{\"$id\":\"a7\"}]}", ids),
               "1") == ERR_SCHEMA_INVALID);
    EXPECT(report.n == 1 && error_is(0, "/allOf/7001", ""));
    EXPECT(all_back());
}

/* Visiting every pattern for each object would take billions of iterations. */
TEST(schema_skips_patterns_that_cannot_change_the_result)
{
    open_arena();
    const char *rule = arena_format(&arena, "{\"patternProperties\":{%s\"x\":false}}",
                                    repeat("\"@\":false,", 12000));
    EXPECT(ask(arena_format(&arena, "{\"items\":%s}", rule),
               arena_format(&arena, "[%s{}]", repeat("{},", 250000))) == ERR_OK);
    EXPECT(ask(arena_format(&arena, "{\"items\":{\"not\":%s}}", rule),
               arena_format(&arena, "[%s{\"0\":1}]", repeat("{\"0\":1},", 100000))) == ERR_OK);
    EXPECT(all_back());
}

TEST(schema_steps_count_the_text_that_a_format_checks)
{
    static const struct schema_options formats = { .draft = DRAFT_2020_12, .formats = true };
    const struct span schema = SPAN("{\"format\":\"uri-reference\"}");
    struct schema *s;
    open_arena();
    report = (struct schema_report){ .arena = &arena };
    EXPECT(schema_compile(schema, &formats, &heap, &s, &report) == ERR_OK);
    struct jdoc v = { .type = JDOC_STRING, .text = span_text(repeat("a", 16000)) };
    report.steps = 0;
    EXPECT(schema_validate(s, &v, &report) == ERR_OK && report.steps > 1000);
    schema_free(s);
    EXPECT(all_back());
}

TEST(schema_steps_count_skipping_evaluated_children)
{
    open_arena();
    const char *schema = arena_format(
        &arena, "%strue%s",
        repeat("{\"unevaluatedItems\":true,\"unevaluatedProperties\":true,\"if\":", 32),
        repeat("}", 32));
    EXPECT(ask(schema, arena_format(&arena, "[%s1]", repeat("1,", 6400))) == ERR_OK);
    EXPECT(report.steps > 6400 + 32 * 100);
    EXPECT(ask(schema, arena_format(&arena, "{%s\"x\":1}", repeat("\"@\":1,", 6400))) == ERR_OK);
    EXPECT(report.steps > 6400 + 32 * 100);
    EXPECT(all_back());
}

TEST(schema_repeated_groups_are_limited_by_memory)
{
    open_arena();
    EXPECT(match_repeated("^", "(.|\\\\n)*", 1, "$", "a", 29000) == ERR_OK);
    EXPECT(match_repeated("^", "(.|\\\\n)*", 1, "$", "a", 30000) == ERR_SCHEMA_STEPS);
    EXPECT(match_repeated("^", "(?:[A-Za-z0-9+/]{4})*", 1, "$", "abcd", 65000) == ERR_OK);
    EXPECT(match_repeated("^", "(?:[A-Za-z0-9+/]{4})*", 1, "$", "abcd", 66000) == ERR_SCHEMA_STEPS);
    EXPECT(match_repeated("^", "[\\\\s\\\\S]*", 1, "$", "a", 1000000) == ERR_OK);
    EXPECT(all_back());
}

TEST(schema_pattern_escapes_and_classes_follow_ecma_262)
{
    static const struct {
        const char *pattern, *good, *bad;
    } cases[] = {
        { "^\\\\v$", "\\u000b", "\\n" },
        { "^[\\\\t-\\\\v]$", "\\u000b", "\\f" },
        { "^([\\\\S\\\\s]){1,500}$", "a\\u00a0b", "" },
        { "^[\\\\S]$", "\\u00a1", "\\u00a0" },
        { "^[^\\\\S\\\\n]$", "\\u3000", "\\n" },
        { "[.a.][:a:][=a=]", ".:=", "aab" },
        { "^.$", "\\u0085", "\\u2028" },
        { "^.\\\\s[.]$", "a\\u2029.", "\\u2029 ." },
        { "\\\\p{Script=Han}", "\\u4e2d", "\\u3001" },
        { "\\\\p{scx=Han}", "\\u3001", "a" },
        { "\\\\p{Script=Lu}", "A", "a" },
        { "^\\\\u{1F600}+$", "\\ud83d\\ude00\\ud83d\\ude00", "a" },
        { "^\\\\uD83D\\\\uDE00{2}$", "\\ud83d\\ude00\\ud83d\\ude00", "\\ud83d\\ude00" },
        { "^[^\\\\uD800-\\\\uDFFF]$", "\\ud83d\\ude00", "" },
    };
    open_arena();
    for (size_t i = 0; i < sizeof(cases) / sizeof(cases[0]); i++) {
        EXPECT(match_repeated(cases[i].pattern, "", 0, "", cases[i].good, 1) == ERR_OK);
        EXPECT(match_repeated(cases[i].pattern, "", 0, "", cases[i].bad, 1) == ERR_SCHEMA_VIOLATED);
    }
    /* Exact classes must not make a pattern too large or too slow for ordinary text. */
    EXPECT(match_repeated("^", ".", 4000, "$", "a", 4000) == ERR_OK);
    EXPECT(match_repeated("^", ".", 4000, "$", "\\u2028", 1) == ERR_SCHEMA_STEPS);
    EXPECT(match_repeated(".*[0-9]", "", 0, "", "a", 50000) == ERR_SCHEMA_VIOLATED);
    EXPECT(all_back());
}

TEST(schema_formats_check_every_part_of_an_address)
{
    static const struct {
        const char *format, *good, *bad;
    } cases[] = {
        { "uri", "http://[v1f.a:b]/", "http://[v1 <b>\n]/" },
        { "uri", "http://[V1.a]/", "http://[v1.%41]/" },
        { "iri", "http://[v1.a]/\u00e9", "http://[v1.\u00e9]/" },
        { "uri-template", "a{b}", "\x7f{b}" },
        { "idn-email", "a@\u00e9-b.\u00e9", "a@\u00e9 b\r\n<>" },
        { "idn-email", "a@\u00e9.b", "a@\u00e9..b" },
        { "email", "\"a\\\"\"@b", "\"a\\\n\"@b" },
        { "email", "a@db--prod.example.com", "a@\u00e9" },
        { "hostname", "db--prod.example.com", "db--.example.com" },
    };
    for (size_t i = 0; i < sizeof(cases) / sizeof(cases[0]); i++) {
        format_check *check = format_of(span_text(cases[i].format));
        EXPECT(check(span_text(cases[i].good)));
        EXPECT(!check(span_text(cases[i].bad)));
    }
}
