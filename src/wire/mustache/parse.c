/* Parses a template into a flat list of tags. */
#include "base/format.h"
#include "base/vec.h"
#include "wire/mustache/mustache.h"

struct parser {
    struct span text, opener, closer;
    size_t at, line;
    struct arena *arena;
    VEC(struct mustache_tag) tags;
    size_t open[MUSTACHE_DEPTH_MAX], depth; /* the indexes of the unclosed sections */
    struct mustache_fault *fault;
};

static bool fail(struct parser *p, struct span name, const char *why)
{
    *p->fault = (struct mustache_fault){ .line = p->line, .name = name, .why = why };
    return false;
}

static bool is_one_of(uint8_t c, const char *set)
{
    return c && strchr(set, c);
}

static struct span trim(struct span s)
{
    while (s.len && is_one_of(s.data[0], " \t\r\n"))
        s = span_from(s, 1);
    while (s.len && is_one_of(s.data[s.len - 1], " \t\r\n"))
        s.len--;
    return s;
}

/* Returns the length of the longest prefix that has none of these characters. */
static size_t length_before(struct span s, const char *set)
{
    size_t n = 0;
    while (n < s.len && !is_one_of(s.data[n], set))
        n++;
    return n;
}

/* Returns the offset of `part` at or after `from`, or the length of the text. */
static size_t find(struct span text, size_t from, struct span part)
{
    const uint8_t *at =
        from < text.len ? memmem(text.data + from, text.len - from, part.data, part.len) : NULL;
    return at ? (size_t)(at - text.data) : text.len;
}

static void advance(struct parser *p, size_t to)
{
    for (; p->at < to; p->at++)
        p->line += p->text.data[p->at] == '\n';
}

static void push(struct parser *p, struct mustache_tag tag)
{
    tag.line = p->line;
    tag.end = p->tags.n + 1;
    VEC_PUSH(&p->tags, p->arena->alloc, tag);
}

static void add_text(struct parser *p, size_t end)
{
    if (end > p->at)
        push(p, (struct mustache_tag){ .text = span_of(p->text.data + p->at, end - p->at) });
    advance(p, end);
}

static bool split_name(struct mustache_tag *tag, struct arena *arena)
{
    struct span rest = tag->text;
    size_t most = 1;
    if (span_is(rest, "."))
        return true;
    for (size_t i = 0; i < rest.len; i++)
        most += rest.data[i] == '.';
    tag->parts = ARENA_ARRAY(arena, struct span, most);
    while (!span_is(rest, "*")) {
        size_t quoted = span_starts(rest, SPAN("["));
        rest = span_from(rest, quoted);
        size_t n = length_before(rest, quoted ? "]" : ". \t\r\n[]{}*");
        if (!n || n + quoted > rest.len)
            return false;
        tag->parts[tag->n_parts++] = span_of(rest.data, n);
        rest = span_from(rest, n + quoted);
        if (!span_starts(rest, SPAN(".")))
            return !rest.len;
        rest = span_from(rest, 1);
    }
    tag->each_member = true;
    return tag->kind != MUSTACHE_VARIABLE;
}

static bool add_name(struct parser *p, enum mustache_kind kind, struct span name)
{
    struct mustache_tag tag = { .kind = kind, .text = name, .at_root = true };
    if (!split_name(&tag, p->arena))
        return fail(p, name, "is not a Mustache name, such as a.b or a.[b.c]");
    for (size_t i = 0; i < p->depth; i++)
        tag.at_root = tag.at_root && p->tags.items[p->open[i]].kind == MUSTACHE_INVERTED;
    if (kind != MUSTACHE_VARIABLE) {
        if (p->depth == MUSTACHE_DEPTH_MAX)
            return fail(p, name, "is inside 32 other sections, which is the limit");
        p->open[p->depth++] = p->tags.n;
    }
    push(p, tag);
    return true;
}

static bool close_section(struct parser *p, struct span name)
{
    if (!p->depth || !span_equal(p->tags.items[p->open[p->depth - 1]].text, name))
        return fail(p, name, "is closed here, but is not the innermost open section");
    p->tags.items[p->open[--p->depth]].end = p->tags.n;
    return true;
}

static bool set_delimiters(struct parser *p, struct span both)
{
    p->opener = span_of(both.data, length_before(both, " \t\r\n"));
    p->closer = trim(span_from(both, p->opener.len));
    return (p->closer.len && length_before(p->closer, " \t\r\n") == p->closer.len) ||
           fail(p, both, "is not a pair of delimiters, as in {{=<% %>=}}");
}

static bool add_tag(struct parser *p, uint8_t sigil, struct span content)
{
    switch (sigil) {
    case '!':
        return true;
    case '=':
        return set_delimiters(p, content);
    case '#':
        return add_name(p, MUSTACHE_SECTION, content);
    case '^':
        return add_name(p, MUSTACHE_INVERTED, content);
    case '/':
        return close_section(p, content);
    case '>':
    case '<':
    case '$':
        return fail(p, content, "is a partial or a block, which is not supported");
    default:
        return add_name(p, MUSTACHE_VARIABLE, content);
    }
}

/* If the tag from *start to *end is alone on its line, extends the range to the whole line. */
static void take_standalone_line(const struct parser *p, size_t *start, size_t *end)
{
    size_t left = *start, right = *end;
    while (left > p->at && is_one_of(p->text.data[left - 1], " \t"))
        left--;
    while (right < p->text.len && is_one_of(p->text.data[right], " \t\r"))
        right++;
    if ((left && p->text.data[left - 1] != '\n') ||
        (right < p->text.len && p->text.data[right] != '\n'))
        return;
    *start = left;
    *end = right + (right < p->text.len);
}

static bool parse_tag(struct parser *p, size_t start)
{
    size_t from = start + p->opener.len;
    uint8_t sigil =
        from < p->text.len && is_one_of(p->text.data[from], "!=#^/><$&{") ? p->text.data[from] : 0;
    struct span closer = p->closer;
    if (sigil == '{' || sigil == '=')
        closer = span_text(
            arena_format(p->arena, "%c%.*s", sigil == '{' ? '}' : '=', SPAN_ARG(p->closer)));
    from += sigil != 0;
    size_t to = find(p->text, from, closer), end = to + closer.len;
    if (to == p->text.len) {
        advance(p, start);
        return fail(p, p->opener, "is not closed");
    }
    if (is_one_of(sigil, "!=#^/"))
        take_standalone_line(p, &start, &end);
    add_text(p, start);
    bool good = add_tag(p, sigil, trim(span_of(p->text.data + from, to - from)));
    advance(p, end);
    return good;
}

bool mustache_parse(struct span text, struct arena *arena, struct mustache *out,
                    struct mustache_fault *fault)
{
    struct parser p = { text, SPAN("{{"), SPAN("}}"), .line = 1, .arena = arena, .fault = fault };
    bool good =
        text.len <= MUSTACHE_BYTES_MAX || fail(&p, SPAN_NONE, "the template is larger than 1 MiB");
    while (good && p.at < text.len) {
        size_t start = find(text, p.at, p.opener);
        if (start == text.len)
            add_text(&p, start);
        else
            good = parse_tag(&p, start);
    }
    if (good && p.depth) {
        const struct mustache_tag *section = &p.tags.items[p.open[p.depth - 1]];
        p.line = section->line;
        good = fail(&p, section->text, "is a section that is never closed");
    }
    out->n = good ? p.tags.n : 0;
    out->tags = ARENA_ARRAY(arena, struct mustache_tag, out->n + 1);
    for (size_t i = 0; i < out->n; i++)
        out->tags[i] = p.tags.items[i];
    VEC_CLOSE(&p.tags, arena->alloc);
    return good;
}
