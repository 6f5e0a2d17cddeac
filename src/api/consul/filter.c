/* Reads a filter by recursive descent. What it means for a type of element is checked afterwards,
 * so that errors come in the order in which Consul tells them. */
#define PCRE2_CODE_UNIT_WIDTH 8
#include "api/consul/filter.h"
#include <pcre2.h>
#include <stdio.h>
#include "base/buf.h"
#include "base/check.h"
#include "base/format.h"

enum kind { NODE_AND, NODE_OR, NODE_NOT, NODE_MATCH };

enum match { MATCH_EQUAL, MATCH_IN, MATCH_EMPTY, MATCH_PATTERN, MATCH_COUNT };

struct filter {
    enum kind kind;
    const struct filter *left, *right;
    /* NODE_MATCH */
    enum match match;
    bool negated;
    struct span path[FILTER_PARTS_MAX];
    size_t n_path;
    enum filter_type type; /* of the selected field */
    size_t through_key;    /* How many parts lead up to and include a map's key; 0: no map. */
    size_t through_list;   /* The same for a list of objects that the selector looks into. */
    struct span value;
    int64_t number; /* the value of a NUMBER or BOOL */
    const pcre2_code *pattern;
    size_t item_steps; /* The cost of trying one item of the pattern. */
    size_t item_reach; /* How many bytes one item may compare before it fails. */
};

/* What may stand at a place, in the order in which they are listed. */
enum token {
    TOKEN_NOT_EQUAL = 1,
    TOKEN_OPEN = 2,
    TOKEN_CLOSE = 4,
    TOKEN_EQUAL = 8,
    TOKEN_AND = 16,
    TOKEN_CONTAINS = 32,
    TOKEN_IN = 64,
    TOKEN_IS = 128,
    TOKEN_MATCHES = 256,
    TOKEN_NOT = 512,
    TOKEN_OR = 1024,
    TOKEN_NUMBER = 2048,
    TOKEN_SELECTOR = 4096,
    TOKEN_STRING = 8192,
    TOKEN_END = 16384,
};

struct parser {
    struct span text;
    size_t at;
    struct arena *arena;
    const char *why; /* a fault that ends it */
    size_t far;      /* how far anything was understood, */
    unsigned wanted; /* and what would have gone on from there */
    unsigned depth, matches;
};

/* ---- letters ---- */

static int peek(const struct parser *p)
{
    return p->at < p->text.len ? p->text.data[p->at] : -1;
}

static bool is_letter(int c)
{
    return (c >= 'a' && c <= 'z') || (c >= 'A' && c <= 'Z');
}

static bool is_digit(int c)
{
    return c >= '0' && c <= '9';
}

static bool blanks(struct parser *p)
{
    size_t from = p->at;
    while (peek(p) == ' ' || peek(p) == '\t' || peek(p) == '\r' || peek(p) == '\n')
        p->at++;
    return p->at > from;
}

static bool want(struct parser *p, enum token token)
{
    if (p->at > p->far) {
        p->far = p->at;
        p->wanted = 0;
    }
    if (p->at == p->far)
        p->wanted |= token;
    return false;
}

static bool take(struct parser *p, const char *sign, enum token token)
{
    struct span s = span_text(sign);
    if (!span_starts(span_from(p->text, p->at), s))
        return want(p, token);
    p->at += s.len;
    return true;
}

/* A word with blanks around it; otherwise nothing is taken. */
static bool take_word(struct parser *p, const char *word, enum token token)
{
    size_t from = p->at;
    if (blanks(p) && take(p, word, token) && blanks(p))
        return true;
    p->at = from;
    return false;
}

/* ---- selectors and values ---- */

static struct span identifier(struct parser *p)
{
    size_t from = p->at;
    if (!is_letter(peek(p)))
        return SPAN_NONE;
    while (is_letter(peek(p)) || is_digit(peek(p)) || peek(p) == '_' || peek(p) == '/')
        p->at++;
    return span_of(p->text.data + from, p->at - from);
}

static uint8_t unescaped(uint8_t c)
{
    static const char from[] = "abfnrtv", to[] = "\a\b\f\n\r\t\v";
    const char *at = c ? strchr(from, c) : NULL;
    return at ? (uint8_t)to[at - from] : c;
}

/* "..." as Go has it, or `...`. */
static bool string(struct parser *p, struct span *out)
{
    int quote = peek(p);
    if (quote != '"' && quote != '`')
        return want(p, TOKEN_STRING);
    size_t from = ++p->at, n = 0;
    uint8_t *to = arena_alloc(p->arena, p->text.len - from + 1);
    for (; peek(p) >= 0 && peek(p) != quote; p->at++) {
        bool escape = quote == '"' && peek(p) == '\\' && p->at + 1 < p->text.len;
        p->at += escape;
        to[n++] = escape ? unescaped(p->text.data[p->at]) : p->text.data[p->at];
    }
    if (peek(p) < 0) {
        p->why = "Unterminated string literal";
        return false;
    }
    p->at++;
    *out = span_of(to, n);
    return true;
}

static bool index_of(struct parser *p, struct span *out)
{
    p->at++;
    blanks(p);
    if (!string(p, out)) {
        p->why = p->why ? p->why : "Invalid index";
        return false;
    }
    blanks(p);
    if (peek(p) != ']') {
        p->why = "Unclosed index expression";
        return false;
    }
    p->at++;
    return true;
}

static size_t selector(struct parser *p, struct span path[FILTER_PARTS_MAX])
{
    size_t n = 1;
    path[0] = identifier(p);
    if (!path[0].len) {
        want(p, TOKEN_SELECTOR);
        return 0;
    }
    while (peek(p) == '.' || peek(p) == '[') {
        if (n == FILTER_PARTS_MAX) {
            p->why = "the selector has too many parts";
            return 0;
        }
        if (peek(p) == '[') {
            if (!index_of(p, &path[n]))
                return 0;
        } else {
            p->at++;
            path[n] = identifier(p);
            if (!path[n].len) {
                want(p, TOKEN_SELECTOR);
                return 0;
            }
        }
        n++;
    }
    return n;
}

static struct span joined(struct arena *arena, const struct span *path, size_t n)
{
    size_t len = n - 1;
    for (size_t i = 0; i < n; i++)
        len += path[i].len;
    uint8_t *to = arena_alloc(arena, len + 1), *at = to;
    for (size_t i = 0; i < n; i++) {
        if (i)
            *at++ = '.';
        if (path[i].len)
            memcpy(at, path[i].data, path[i].len);
        at += path[i].len;
    }
    return span_of(to, len);
}

static bool number(struct parser *p, struct span *out)
{
    size_t from = p->at;
    p->at += peek(p) == '-';
    size_t digits = p->at;
    while (is_digit(peek(p)))
        p->at++;
    if (p->at == digits) {
        p->at = from;
        return want(p, TOKEN_NUMBER);
    }
    if (peek(p) == '.' && p->at + 1 < p->text.len && is_digit(p->text.data[p->at + 1]))
        for (p->at++; is_digit(peek(p));)
            p->at++;
    int next = peek(p);
    if (next >= 0 && next != ')' && next != ' ' && next != '\t' && next != '\r' && next != '\n') {
        p->why = "Invalid number literal";
        return false;
    }
    *out = span_of(p->text.data + from, p->at - from);
    return true;
}

static bool value(struct parser *p, struct span *out)
{
    struct span path[FILTER_PARTS_MAX];
    if (peek(p) == '"' || peek(p) == '`')
        return string(p, out);
    if (is_digit(peek(p)) || peek(p) == '-')
        return number(p, out);
    size_t n = selector(p, path);
    if (n)
        *out = joined(p->arena, path, n);
    else if (!p->why)
        want(p, TOKEN_NUMBER | TOKEN_STRING);
    return n > 0;
}

/* ---- matches ---- */

static bool sign(struct parser *p, const char *text, enum token token)
{
    size_t from = p->at;
    blanks(p);
    if (take(p, text, token)) {
        blanks(p);
        return true;
    }
    p->at = from;
    return false;
}

/* " is empty" */
static bool emptiness(struct parser *p, struct filter *f)
{
    size_t from = p->at;
    if (!take_word(p, "is", TOKEN_IS))
        return false;
    p->at--; /* the blank is wanted again */
    f->negated = take_word(p, "not", TOKEN_NOT);
    if (f->negated)
        p->at--;
    blanks(p);
    if (span_starts(span_from(p->text, p->at), SPAN("empty"))) {
        p->at += 5;
        f->match = MATCH_EMPTY;
        return true;
    }
    p->at = from;
    return false;
}

/* " contains ", " matches ", both also with "not" before them. */
static bool word_match(struct parser *p, struct filter *f)
{
    size_t from = p->at;
    f->negated = take_word(p, "not", TOKEN_NOT);
    if (f->negated)
        p->at--;
    f->match = MATCH_IN;
    if (take_word(p, "contains", TOKEN_CONTAINS))
        return true;
    f->match = MATCH_PATTERN;
    if (take_word(p, "matches", TOKEN_MATCHES))
        return true;
    p->at = from;
    return false;
}

static bool value_in(struct parser *p, struct filter *f)
{
    f->match = MATCH_IN;
    if (!value(p, &f->value))
        return false;
    f->negated = take_word(p, "not", TOKEN_NOT);
    if (f->negated)
        p->at--;
    if (!take_word(p, "in", TOKEN_IN))
        return false;
    f->n_path = selector(p, f->path);
    if (!f->n_path && !p->why)
        p->why = "Invalid selector";
    return f->n_path > 0;
}

static const struct filter *match(struct parser *p)
{
    struct filter *f = ARENA_NEW(p->arena, struct filter);
    size_t from = p->at;
    f->kind = NODE_MATCH;
    if (++p->matches > FILTER_MATCHES_MAX) {
        p->why = "the filter has too many conditions";
        return NULL;
    }
    if (is_letter(peek(p)) && (f->n_path = selector(p, f->path)) > 0) {
        if (sign(p, "==", TOKEN_EQUAL))
            return value(p, &f->value) ? f : NULL;
        if (sign(p, "!=", TOKEN_NOT_EQUAL)) {
            f->negated = true;
            return value(p, &f->value) ? f : NULL;
        }
        if (emptiness(p, f))
            return f;
        if (word_match(p, f))
            return value(p, &f->value) ? f : NULL;
    }
    if (p->why)
        return NULL;
    p->at = from;
    return value_in(p, f) ? f : NULL;
}

/* ---- expressions ---- */

static const struct filter *either(struct parser *p);

static const struct filter *join(struct parser *p, enum kind kind, const struct filter *left,
                                 const struct filter *right)
{
    struct filter *f = ARENA_NEW(p->arena, struct filter);
    *f = (struct filter){ .kind = kind, .left = left, .right = right };
    return right ? f : NULL;
}

static const struct filter *group(struct parser *p)
{
    p->at++;
    blanks(p);
    const struct filter *f = either(p);
    if (!f)
        return NULL;
    blanks(p);
    if (peek(p) != ')') {
        want(p, TOKEN_CLOSE);
        return NULL;
    }
    p->at++;
    return f;
}

static const struct filter *term(struct parser *p)
{
    const struct filter *f;
    if (p->depth == FILTER_DEPTH_MAX) {
        p->why = "the filter is nested too deep";
        return NULL;
    }
    p->depth++;
    size_t from = p->at;
    if (take(p, "not", TOKEN_NOT) && blanks(p)) {
        f = join(p, NODE_NOT, NULL, term(p));
    } else {
        p->at = from;
        f = peek(p) == '(' ? group(p) : match(p);
        if (!f)
            want(p, p->at == from ? TOKEN_OPEN : 0);
    }
    p->depth--;
    return f;
}

static const struct filter *both(struct parser *p)
{
    const struct filter *f = term(p);
    while (f && take_word(p, "and", TOKEN_AND))
        f = join(p, NODE_AND, f, term(p));
    return f;
}

static const struct filter *either(struct parser *p)
{
    const struct filter *f = both(p);
    while (f && take_word(p, "or", TOKEN_OR))
        f = join(p, NODE_OR, f, both(p));
    return f;
}

/* ---- what it means for a type ---- */

struct meaning {
    const struct filter_field *fields;
    struct arena *arena;
    const char *why;
    pcre2_general_context *patterns;
    size_t pattern_bytes;
};

static void *take_memory(size_t size, void *context)
{
    struct meaning *m = context;
    if (m->pattern_bytes + size > FILTER_PATTERN_BYTES_MAX)
        return NULL;
    m->pattern_bytes += size;
    return arena_alloc(m->arena, size);
}

static void give_back(void *block, void *context)
{
    (void)block, (void)context; /* the arena goes as a whole */
}

static bool refuse(struct meaning *m, const char *why)
{
    m->why = why;
    return false;
}

static struct span selector_text(const struct meaning *m, const struct filter *f, size_t n)
{
    return joined(m->arena, f->path, n);
}

/* The field that the whole selector leads to; NULL: *type is what a map of texts has. */
static bool find_field(struct meaning *m, struct filter *f, enum filter_type *type)
{
    const struct filter_field *fields = m->fields;
    bool any = false; /* what comes next is the key of a map */
    *type = FILTER_OBJECT;
    for (size_t i = 0; i < f->n_path; i++) {
        if (any)
            f->through_key = i + 1;
        if (*type == FILTER_OBJECTS)
            f->through_list = i;
        if (any && *type == FILTER_TEXT_MAP) {
            *type = FILTER_TEXT;
            fields = NULL;
        } else if (any) {
            *type = FILTER_OBJECT;
        } else {
            while (fields && fields->name && !span_is(f->path[i], fields->name))
                fields++;
            if (!fields || !fields->name)
                return refuse(m, arena_format(m->arena, "Selector \"%.*s\" is not valid",
                                              SPAN_ARG(selector_text(m, f, i + 1))));
            *type = fields->type;
            fields = fields->fields;
        }
        any = !any && (*type == FILTER_TEXT_MAP || *type == FILTER_OBJECT_MAP);
    }
    return true;
}

static bool may_match(enum filter_type type, enum match match)
{
    static const bool may[][MATCH_COUNT] = {
        [FILTER_TEXT] = { [MATCH_EQUAL] = true, [MATCH_IN] = true, [MATCH_PATTERN] = true },
        [FILTER_NUMBER] = { [MATCH_EQUAL] = true },
        [FILTER_BOOL] = { [MATCH_EQUAL] = true },
        [FILTER_TEXTS] = { [MATCH_IN] = true, [MATCH_EMPTY] = true },
        [FILTER_TEXT_MAP] = { [MATCH_IN] = true, [MATCH_EMPTY] = true },
        [FILTER_OBJECT] = { false },
        [FILTER_OBJECTS] = { [MATCH_EMPTY] = true },
        [FILTER_OBJECT_MAP] = { [MATCH_IN] = true, [MATCH_EMPTY] = true },
    };
    return may[type][match];
}

static bool read_number(struct span s, int64_t *out)
{
    bool minus = s.len && s.data[0] == '-';
    int64_t n = 0;
    s = span_from(s, minus);
    if (!s.len || s.len > 18)
        return false;
    for (size_t i = 0; i < s.len; i++) {
        if (!is_digit(s.data[i]))
            return false;
        n = n * 10 + (s.data[i] - '0');
    }
    *out = minus ? -n : n;
    return true;
}

/* strconv.ParseBool */
static bool read_bool(struct span s, int64_t *out)
{
    static const char *const words[] = { "0", "f", "F", "false", "False", "FALSE",
                                         "1", "t", "T", "true",  "True",  "TRUE" };
    for (size_t i = 0; i < 12; i++)
        if (span_is(s, words[i])) {
            *out = i >= 6;
            return true;
        }
    return false;
}

/* Backtracking copies a frame for each item. An item that fails leaves no trace of how far it
 * read, which is far only for a counted repetition or a back reference. */
static void estimate_cost(struct filter *f)
{
    size_t frame_bytes = 0, count = 0;
    uint32_t references = 0;
    bool in_braces = false;
    pcre2_pattern_info(f->pattern, PCRE2_INFO_FRAMESIZE, &frame_bytes);
    pcre2_pattern_info(f->pattern, PCRE2_INFO_BACKREFMAX, &references);
    f->item_steps = 1 + frame_bytes / 128;
    f->item_reach = references ? SIZE_MAX : 0;
    for (size_t i = 0; i < f->value.len; i++) {
        uint8_t c = f->value.data[i];
        in_braces = c == '{' || (in_braces && (is_digit(c) || c == ' '));
        count = in_braces && is_digit(c) ? count * 10 + (size_t)(c - '0') : 0;
        f->item_reach = count > f->item_reach ? count : f->item_reach;
    }
}

static bool compile_pattern(struct meaning *m, struct filter *f)
{
    int code;
    size_t place;
    char reason[120];
    if (!m->patterns)
        m->patterns = pcre2_general_context_create(take_memory, give_back, m);
    pcre2_compile_context *c = m->patterns ? pcre2_compile_context_create(m->patterns) : NULL;
    if (!c)
        return refuse(m, "the patterns of the filter take too much memory");
    pcre2_set_parens_nest_limit(c, FILTER_DEPTH_MAX);
    f->pattern = pcre2_compile(f->value.len ? f->value.data : (const uint8_t *)"", f->value.len,
                               PCRE2_NEVER_BACKSLASH_C | PCRE2_NEVER_UTF | PCRE2_NEVER_UCP |
                                   PCRE2_DOLLAR_ENDONLY | PCRE2_AUTO_CALLOUT,
                               &code, &place, c);
    if (f->pattern) {
        estimate_cost(f);
        return true;
    }
    if (pcre2_get_error_message(code, (uint8_t *)reason, sizeof(reason)) < 0)
        reason[0] = 0;
    return refuse(m, arena_format(m->arena, "Failed to compile regular expression \"%.*s\": %s",
                                  SPAN_ARG(f->value), reason));
}

static bool check_match(struct meaning *m, struct filter *f)
{
    static const char *const names[][2] = { [MATCH_EQUAL] = { "Equal", "Not Equal" },
                                            [MATCH_IN] = { "In", "Not In" },
                                            [MATCH_EMPTY] = { "Is Empty", "Is Not Empty" },
                                            [MATCH_PATTERN] = { "Matches", "Not Matches" } };
    enum filter_type type;
    if (!find_field(m, f, &type))
        return false;
    f->type = type;
    struct span path = selector_text(m, f, f->n_path);
    if (!may_match(type, f->match))
        return refuse(m,
                      arena_format(m->arena, "Invalid match operator \"%s\" for selector \"%.*s\"",
                                   names[f->match][f->negated], SPAN_ARG(path)));
    if (type == FILTER_NUMBER && !read_number(f->value, &f->number))
        return refuse(m, arena_format(m->arena,
                                      "Failed to coerce value \"%.*s\" for selector \"%.*s\": "
                                      "strconv.ParseInt: parsing \"%.*s\": invalid syntax",
                                      SPAN_ARG(f->value), SPAN_ARG(path), SPAN_ARG(f->value)));
    if (type == FILTER_BOOL && !read_bool(f->value, &f->number))
        return refuse(m, arena_format(m->arena,
                                      "Failed to coerce value \"%.*s\" for selector \"%.*s\": "
                                      "strconv.ParseBool: parsing \"%.*s\": invalid syntax",
                                      SPAN_ARG(f->value), SPAN_ARG(path), SPAN_ARG(f->value)));
    return f->match != MATCH_PATTERN || compile_pattern(m, f);
}

/* The tree is ours until it is given out. */
static struct filter *own(const struct filter *f)
{
    return (struct filter *)(uintptr_t)f;
}

static bool check_all(struct meaning *m, const struct filter *f)
{
    if (!f)
        return true;
    if (f->kind == NODE_MATCH)
        return check_match(m, own(f));
    return check_all(m, f->left) && check_all(m, f->right);
}

/* ---- errors ---- */

static const char *wanted(const struct parser *p)
{
    static const char *const names[] = { "\"!=\"",      "\"(\"",        "\")\"",  "\"==\"",
                                         "\"and\"",     "\"contains\"", "\"in\"", "\"is\"",
                                         "\"matches\"", "\"not\"",      "\"or\"", "number",
                                         "selector",    "string",       "EOF" };
    struct buf b;
    unsigned left = p->wanted;
    buf_open(&b, p->arena->alloc);
    for (size_t i = 0; i < sizeof(names) / sizeof(names[0]); i++) {
        if (!(left & 1U << i))
            continue;
        left &= ~(1U << i);
        buf_text(&b, !b.len ? "" : left ? ", " : " or ");
        buf_text(&b, names[i]);
    }
    return arena_take_text(p->arena, &b);
}

/* "1:5 (4): ...": line, column, bytes before it. */
static const char *placed(const struct parser *p)
{
    size_t at = p->why ? p->at : p->far, line = 1, column = 1;
    for (size_t i = 0; i < at; i++) {
        bool end = p->text.data[i] == '\n';
        line += end;
        column = end ? 1 : column + 1;
    }
    if (p->why)
        return arena_format(p->arena, "%zu:%zu (%zu): %s", line, column, at, p->why);
    return arena_format(p->arena, "%zu:%zu (%zu): no match found, expected: %s", line, column, at,
                        wanted(p));
}

const struct filter *filter_compile(struct span text, const struct filter_field *fields,
                                    struct arena *arena, const char **why)
{
    struct parser p = { .text = text, .arena = arena };
    struct meaning m = { .fields = fields, .arena = arena };
    *why = NULL;
    if (text.len > FILTER_BYTES_MAX) {
        *why = "the filter is too long";
        return NULL;
    }
    blanks(&p);
    const struct filter *f = either(&p);
    if (f)
        blanks(&p);
    if (f && p.at < text.len) {
        want(&p, TOKEN_END);
        f = NULL;
    }
    if (!f)
        *why = placed(&p);
    else if (!check_all(&m, f))
        *why = m.why;
    return *why ? NULL : f;
}

/* ---- elements ---- */

enum {
    HEAP_KIB = 16 << 10,     /* for backtracking */
    SCAN_BYTES_PER_STEP = 4, /* of a plain search or comparison */
    MATCH_STEPS = 8,         /* to start a match */
};

/* PCRE2's own limit counts anew at each position of each text. So it calls count_item before each
 * item of a pattern, which charges the run. */
struct filter_matcher {
    pcre2_general_context *memory;
    pcre2_match_context *context;
    pcre2_match_data *data;
    size_t item_steps, position; /* of the current match */
};

bool filter_spend(struct filter_run *run, size_t steps)
{
    run->steps_left -= (int64_t)steps;
    run->exhausted = run->exhausted || run->steps_left < 0;
    return !run->exhausted;
}

static int count_item(pcre2_callout_block *block, void *context)
{
    struct filter_run *run = context;
    struct filter_matcher *m = run->matcher;
    size_t at = block->current_position, read = at > m->position ? at - m->position : 0;
    m->position = at;
    return filter_spend(run, m->item_steps + read / SCAN_BYTES_PER_STEP) ? 0 : PCRE2_ERROR_CALLOUT;
}

static void *matcher_alloc(size_t size, void *alloc)
{
    return mem_sized_alloc(alloc, size);
}

static void matcher_free(void *block, void *alloc)
{
    if (block)
        mem_sized_free(alloc, block);
}

static struct filter_matcher *matcher_of(struct filter_run *run)
{
    if (run->matcher)
        return run->matcher;
    struct filter_matcher *m = run->matcher = mem_zero(run->alloc, sizeof(*m));
    m->memory = pcre2_general_context_create(matcher_alloc, matcher_free, run->alloc);
    m->context = pcre2_match_context_create(m->memory);
    m->data = pcre2_match_data_create(1, m->memory);
    CHECK(m->memory && m->context && m->data);
    pcre2_set_heap_limit(m->context, HEAP_KIB);
    pcre2_set_callout(m->context, count_item, run);
    return m;
}

void filter_run_open(struct filter_run *run, struct alloc *alloc)
{
    *run = (struct filter_run){ .alloc = alloc, .steps_left = FILTER_STEPS };
}

void filter_run_close(struct filter_run *run)
{
    struct filter_matcher *m = run->matcher;
    if (!m)
        return;
    pcre2_match_data_free(m->data);
    pcre2_match_context_free(m->context);
    pcre2_general_context_free(m->memory);
    mem_free(run->alloc, m, sizeof(*m));
}

static bool fits_pattern(const struct filter *f, struct span text, struct filter_run *run)
{
    struct filter_matcher *m = matcher_of(run);
    size_t reach = f->item_reach < text.len ? f->item_reach : text.len;
    m->item_steps = f->item_steps + reach / SCAN_BYTES_PER_STEP;
    m->position = 0;
    if (!filter_spend(run, MATCH_STEPS))
        return false;
    int found = pcre2_match(f->pattern, text.len ? text.data : (const uint8_t *)"", text.len, 0, 0,
                            m->data, m->context);
    if (found < 0 && found != PCRE2_ERROR_NOMATCH)
        run->exhausted = true;
    return found >= 0;
}

static bool holds(struct span text, struct span part)
{
    return !part.len || (text.len && memmem(text.data, text.len, part.data, part.len) != NULL);
}

static bool has(const struct jdoc *v, struct span value)
{
    if (v->type == JDOC_STRING)
        return holds(v->text, value);
    if (v->type == JDOC_OBJECT)
        return jdoc_member(v, value) != NULL;
    for (uint32_t i = 0; v->type == JDOC_ARRAY && i < v->n; i++)
        if (v->items[i].type == JDOC_STRING && span_equal(v->items[i].text, value))
            return true;
    return false;
}

static bool equals(const struct filter *f, const struct jdoc *v)
{
    int64_t n;
    if (v->type == JDOC_NUMBER)
        return read_number(v->text, &n) && n == f->number;
    if (v->type == JDOC_BOOL)
        return v->truth == (f->number != 0);
    return v->type == JDOC_STRING && span_equal(v->text, f->value);
}

static bool fits_value(const struct filter *f, const struct jdoc *v, struct filter_run *run)
{
    bool found = false;
    bool scans = f->match == MATCH_IN || f->match == MATCH_PATTERN;
    size_t size = v->type == JDOC_STRING ? v->text.len : v->n;
    if (!filter_spend(run, 1 + (scans ? size / SCAN_BYTES_PER_STEP : 0)))
        return false;
    switch (f->match) {
    case MATCH_EQUAL:
        found = equals(f, v);
        break;
    case MATCH_IN:
        found = has(v, f->value);
        break;
    case MATCH_EMPTY:
        found = v->type == JDOC_NULL || v->n == 0;
        break;
    case MATCH_PATTERN:
        found = v->type == JDOC_STRING && fits_pattern(f, v->text, run);
        break;
    case MATCH_COUNT:
        break;
    }
    return found != f->negated;
}

/* go-bexpr's rule for a key that is not there. */
static bool without(const struct filter *f)
{
    return f->match == MATCH_EMPTY ? !f->negated : f->negated;
}

/* The element lacks this part of the selector. An omitted field has its type's zero value, so an
 * omitted map has no keys and an omitted list has no items. */
static bool fits_omitted(const struct filter *f, size_t part, struct filter_run *run)
{
    struct jdoc zero = { .type = JDOC_NULL };
    if (part < f->through_list)
        return false;
    if (part < f->through_key)
        return without(f);
    if (f->type == FILTER_TEXT)
        zero = (struct jdoc){ .type = JDOC_STRING, .text = SPAN("") };
    else if (f->type == FILTER_NUMBER)
        zero = (struct jdoc){ .type = JDOC_NUMBER, .text = SPAN("0") };
    else if (f->type == FILTER_BOOL)
        zero = (struct jdoc){ .type = JDOC_BOOL, .truth = false };
    return fits_value(f, &zero, run);
}

static bool fits_from(const struct filter *f, const struct jdoc *v, size_t part,
                      struct filter_run *run)
{
    for (; part < f->n_path; part++) {
        if (v->type == JDOC_ARRAY) {
            for (uint32_t i = 0; i < v->n; i++)
                if (fits_from(f, &v->items[i], part, run))
                    return true;
            return false;
        }
        v = v->type == JDOC_OBJECT ? jdoc_member(v, f->path[part]) : NULL;
        if (!v)
            return fits_omitted(f, part, run);
    }
    return fits_value(f, v, run);
}

bool filter_fits(const struct filter *f, const struct jdoc *element, struct filter_run *run)
{
    switch (f->kind) {
    case NODE_AND:
        return filter_fits(f->left, element, run) && filter_fits(f->right, element, run);
    case NODE_OR:
        return filter_fits(f->left, element, run) || filter_fits(f->right, element, run);
    case NODE_NOT:
        return !filter_fits(f->right, element, run);
    case NODE_MATCH:
        break;
    }
    return fits_from(f, element, 0, run);
}
