#include "wire/mustache/mustache.h"
#include "base/test.h"

static struct alloc heap;

static const char DATA[] =
    "{\"t\":\"<a&\\\"{{n}}>\",\"n\":1.50,\"zero\":0,\"empty\":\"\",\"no\":false,"
    "\"nil\":null,\"none\":[],\"l\":[1,2,3],\"a.b\":\"dotted\","
    "\"o\":{\"x\":{\"n\":1},\"y\":{}}}";

/* A fault reads as "LINE NAME WHY", of which `expected` is the start. */
static bool gives(const char *text, bool succeeds, const char *expected)
{
    char why[JSONR_WHY_MAX];
    struct arena arena;
    struct buf out;
    struct mustache template;
    struct mustache_fault fault;
    json_t *data;
    alloc_heap(&heap);
    jsonr_use(&heap);
    if (jsonr_read_lossless(SPAN(DATA), &data, why) != ERR_OK)
        return false;
    arena_open(&arena, &heap);
    buf_open(&out, &heap);
    bool good = mustache_parse(span_text(text), &arena, &template, &fault) &&
                mustache_render(&template, data, NULL, NULL, &out, &fault);
    if (!good) {
        buf_reset(&out);
        buf_format(&out, "%zu %.*s %s", fault.line, SPAN_ARG(fault.name), fault.why);
    }
    bool same =
        good ? span_is(buf_all(&out), expected) : span_starts(buf_all(&out), span_text(expected));
    json_decref(data);
    buf_close(&out);
    arena_close(&arena);
    return good == succeeds && same && heap.used == 0;
}

TEST(mustache_values_stay_text)
{
    EXPECT(gives("", true, ""));
    EXPECT(gives("{{t}}|{{{t}}}|{{& t }}", true, "<a&\"{{n}}>|<a&\"{{n}}>|<a&\"{{n}}>"));
    EXPECT(gives("{{n}} {{no}} {{l}} {{l.1}} {{[a.b]}} {{o.x.n}}{{empty}}", true,
                 "1.50 false [1,2,3] 2 dotted 1"));
}

TEST(mustache_sections)
{
    EXPECT(gives("{{#l}}{{@index}}={{.}}{{^@last}},{{/@last}}{{/l}}", true, "0=1,1=2,2=3"));
    EXPECT(gives("{{#l}}{{#@first}}{{.}}{{/@first}}{{/l}}", true, "1"));
    EXPECT(gives("{{#o.*}}{{@key}}:{{n}} {{/o.*}}", true, "x:1 y:1.50 "));
    EXPECT(gives("{{#zero}}a{{/zero}}{{#empty}}b{{/empty}}{{#nil}}c{{/nil}}{{#x.y}}d{{/x.y}}", true,
                 ""));
    EXPECT(gives("{{^none}}a{{/none}}{{^no}}b{{/no}}{{^l}}c{{/l}}", true, "ab"));
    EXPECT(gives("a\n  {{#l}}\n {{.}}\n  {{/l}}\r\n{{! x\ny }}\nb", true, "a\n 1\n 2\n 3\nb"));
    EXPECT(gives("{{=<% %>=}}\n{{n}} <%n%>", true, "{{n}} 1.50"));
}

TEST(mustache_faults_name_their_line)
{
    EXPECT(gives("\n{{o.z}}", false, "2 o.z has no value"));
    EXPECT(gives("{{nil}}", false, "1 nil has no value"));
    EXPECT(gives("{{!\n}}\n{{#l}}\n", false, "3 l is a section that is never closed"));
    EXPECT(gives("{{#l}}\n{{/o}}", false, "2 o is closed here"));
    EXPECT(gives("\n\n{{n}", false, "3 {{ is not closed"));
    EXPECT(gives("{{> other}}", false, "1 other is a partial"));
    EXPECT(gives("{{ key \"a\" }}", false, "1 key \"a\" is not a Mustache name"));
    EXPECT(gives("{{[a}}", false, "1 [a is not") && gives("{{a.}}", false, "1 a. is not"));
    EXPECT(gives("{{o.*}}", false, "1 o.* is not") && gives("{{=a=}}", false, "1 a is not a pair"));
}

static bool nested_loops_give(size_t depth, size_t text_bytes, const char *expected)
{
    struct alloc own;
    struct buf text;
    alloc_heap(&own);
    buf_open(&text, &own);
    for (size_t i = 0; i < depth; i++)
        buf_text(&text, "{{#l}}");
    for (size_t i = 0; i < text_bytes; i++)
        buf_u8(&text, 'x');
    for (size_t i = 0; i < depth; i++)
        buf_text(&text, "{{/l}}");
    buf_u8(&text, 0);
    bool refused = gives((const char *)text.data, false, expected);
    buf_close(&text);
    return refused;
}

TEST(mustache_limits)
{
    EXPECT(nested_loops_give(0, MUSTACHE_BYTES_MAX + 1, "1  the template is larger"));
    EXPECT(nested_loops_give(MUSTACHE_DEPTH_MAX + 1, 0, "1 l is inside 32"));
    EXPECT(nested_loops_give(MUSTACHE_DEPTH_MAX, 0, "1 l is repeated too often"));
    EXPECT(nested_loops_give(10, 1000, "1  the output is larger"));
}
