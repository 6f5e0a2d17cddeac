/* Compiles and evaluates filter expressions. A recursive descent parser runs first and type
 * checking afterwards, so that errors are reported in the same order as in Consul. */
#define PCRE2_CODE_UNIT_WIDTH 8
#include "api/consul/filter.h"
#include <pcre2.h>
#include "api/consul/consul_int.h"
#include "base/buf.h"
#include "base/check.h"
#include "base/format.h"
#include "base/number.h"
#include "base/text.h"

enum kind { NODE_AND, NODE_OR, NODE_NOT, NODE_MATCH };

enum match { MATCH_EQUAL, MATCH_IN, MATCH_EMPTY, MATCH_PATTERN, MATCH_COUNT };

struct filter {
    enum kind kind;
    const struct filter *left, *right;
    /* The remaining fields apply to NODE_MATCH. */
    enum match match;
    bool negated;
    struct span path[FILTER_PARTS_MAX];
    size_t n_path;
    enum filter_type type; /* type of the selected field */
    /* The length of the selector's path up to and including a map key, such as 2 for Meta.version.
     * It is 0 if the path goes through no map. */
    size_t through_key;
    /* If the selector's path goes through a list of objects, this is the number of path components
     * up to and including the list. For example, it is 1 for Checks.Status. Otherwise it is 0. */
    size_t through_list;
    struct span value;
    int64_t number; /* the parsed value for a NUMBER field */
    bool boolean;   /* the parsed value for a BOOL field */
    const pcre2_code *pattern;
    /* A multiplier for the estimated CPU cost of a regex match. It grows with the pattern's
     * non-ASCII characters and Unicode properties, because PCRE2 tests those one by one in a
     * character class. */
    size_t class_weight;
    /* CPU budget charged for trying one literal or character class of the regex. */
    size_t item_steps;
    /* The most bytes of input that one item of the regular expression can read before it fails to
     * match, such as 500 for a{500}. Used to estimate the CPU cost of matching. */
    size_t item_reach;
};

/* The tokens that a syntax error can list as expected, in the order of that list. */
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
    const char *why; /* the message of an error that ends parsing, or NULL */
    size_t furthest; /* the furthest position that parsing reached */
    unsigned wanted; /* bit mask of the tokens (enum token) that were expected at `furthest` */
    unsigned depth, matches;
};

/* ---- scanning ---- */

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

static bool skip_whitespace(struct parser *p)
{
    size_t from = p->at;
    while (peek(p) == ' ' || peek(p) == '\t' || peek(p) == '\r' || peek(p) == '\n')
        p->at++;
    return p->at > from;
}

static bool note_expected(struct parser *p, enum token token)
{
    if (p->at > p->furthest) {
        p->furthest = p->at;
        p->wanted = 0;
    }
    if (p->at == p->furthest)
        p->wanted |= token;
    return false;
}

static bool accept_token(struct parser *p, const char *sign, enum token token)
{
    struct span s = span_text(sign);
    if (!span_starts(span_from(p->text, p->at), s))
        return note_expected(p, token);
    p->at += s.len;
    return true;
}

/* Consumes a keyword with whitespace on both sides. Consumes nothing if it does not match. */
static bool accept_keyword(struct parser *p, const char *word, enum token token)
{
    size_t from = p->at;
    if (skip_whitespace(p) && accept_token(p, word, token) && skip_whitespace(p))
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

static bool escape_digits(struct parser *p, int count, int base, uint32_t *out)
{
    for (*out = 0; count > 0; count--, p->at++) {
        int digit = hex_digit_value(peek(p));
        if (digit < 0 || digit >= base)
            return false;
        *out = *out * (uint32_t)base + (uint32_t)digit;
    }
    return true;
}

/* Decodes the escape after a backslash. Returns the number of bytes written, which is less than the
 * length of the escape, or 0 if it is invalid. Unlike in Go, any punctuation may be escaped. */
static size_t unescape(struct parser *p, uint8_t *out)
{
    static const char from[] = "abfnrtv", to[] = "\a\b\f\n\r\t\v";
    int c = peek(p);
    uint32_t code;
    p->at += !is_digit(c);
    if (c == 'u' || c == 'U') {
        bool valid = escape_digits(p, c == 'u' ? 4 : 8, 16, &code) && code <= 0x10ffff &&
                     (code < 0xd800 || code > 0xdfff);
        return valid ? utf8_encode(code, out) : 0;
    }
    if (c == 'x' || is_digit(c)) {
        bool valid = c == 'x' ? escape_digits(p, 2, 16, &code) : escape_digits(p, 3, 8, &code);
        *out = (uint8_t)code;
        return valid && code <= UINT8_MAX;
    }
    const char *at = c ? strchr(from, c) : NULL;
    *out = (uint8_t)(at ? to[at - from] : c);
    return at || !is_letter(c);
}

/* Parses a Go string literal, in double quotes or backquotes. */
static bool string(struct parser *p, struct span *out)
{
    int quote = peek(p);
    if (quote != '"' && quote != '`')
        return note_expected(p, TOKEN_STRING);
    size_t from = ++p->at, n = 0;
    uint8_t *to = arena_alloc(p->arena, p->text.len - from + 1);
    while (peek(p) >= 0 && peek(p) != quote) {
        to[n] = p->text.data[p->at++];
        size_t len = quote == '"' && to[n] == '\\' && peek(p) >= 0 ? unescape(p, to + n) : 1;
        if (!len) {
            p->why = "Invalid escape in a string literal; double the backslash, or use backquotes";
            return false;
        }
        n += len;
    }
    if (peek(p) < 0) {
        p->why = "Unterminated string literal";
        return false;
    }
    p->at++;
    *out = span_of(to, n);
    return true;
}

static bool parse_index(struct parser *p, struct span *out)
{
    p->at++;
    skip_whitespace(p);
    if (!string(p, out)) {
        p->why = p->why ? p->why : "Invalid index";
        return false;
    }
    skip_whitespace(p);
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
        note_expected(p, TOKEN_SELECTOR);
        return 0;
    }
    while (peek(p) == '.' || peek(p) == '[') {
        if (n == FILTER_PARTS_MAX) {
            p->why = "the selector has too many parts";
            return 0;
        }
        if (peek(p) == '[') {
            if (!parse_index(p, &path[n]))
                return 0;
        } else {
            p->at++;
            path[n] = identifier(p);
            if (!path[n].len) {
                note_expected(p, TOKEN_SELECTOR);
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
        return note_expected(p, TOKEN_NUMBER);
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
        note_expected(p, TOKEN_NUMBER | TOKEN_STRING);
    return n > 0;
}

/* ---- match operators ---- */

static bool sign(struct parser *p, const char *text, enum token token)
{
    size_t from = p->at;
    skip_whitespace(p);
    if (accept_token(p, text, token)) {
        skip_whitespace(p);
        return true;
    }
    p->at = from;
    return false;
}

/* Parses " is empty" or " is not empty". */
static bool parse_is_empty(struct parser *p, struct filter *f)
{
    size_t from = p->at;
    if (!accept_keyword(p, "is", TOKEN_IS))
        return false;
    /* Give back the last space that accept_keyword consumed, because matching "not" needs a leading
     * space. */
    p->at--;
    f->negated = accept_keyword(p, "not", TOKEN_NOT);
    if (f->negated)
        p->at--;
    skip_whitespace(p);
    if (span_starts(span_from(p->text, p->at), SPAN("empty"))) {
        p->at += 5;
        f->match = MATCH_EMPTY;
        return true;
    }
    p->at = from;
    return false;
}

/* Parses " contains " or " matches ", optionally preceded by "not". */
static bool parse_keyword_operator(struct parser *p, struct filter *f)
{
    size_t from = p->at;
    f->negated = accept_keyword(p, "not", TOKEN_NOT);
    if (f->negated)
        p->at--;
    f->match = MATCH_IN;
    if (accept_keyword(p, "contains", TOKEN_CONTAINS))
        return true;
    f->match = MATCH_PATTERN;
    if (accept_keyword(p, "matches", TOKEN_MATCHES))
        return true;
    p->at = from;
    return false;
}

static bool parse_value_in(struct parser *p, struct filter *f)
{
    f->match = MATCH_IN;
    if (!value(p, &f->value))
        return false;
    f->negated = accept_keyword(p, "not", TOKEN_NOT);
    if (f->negated)
        p->at--;
    if (!accept_keyword(p, "in", TOKEN_IN))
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
        if (parse_is_empty(p, f))
            return f;
        if (parse_keyword_operator(p, f))
            return value(p, &f->value) ? f : NULL;
    }
    if (p->why)
        return NULL;
    p->at = from;
    return parse_value_in(p, f) ? f : NULL;
}

/* ---- expressions ---- */

static const struct filter *parse_or(struct parser *p);

static const struct filter *join(struct parser *p, enum kind kind, const struct filter *left,
                                 const struct filter *right)
{
    struct filter *f = ARENA_NEW(p->arena, struct filter);
    *f = (struct filter){ .kind = kind, .left = left, .right = right };
    return right ? f : NULL;
}

static const struct filter *parse_group(struct parser *p)
{
    p->at++;
    skip_whitespace(p);
    const struct filter *f = parse_or(p);
    if (!f)
        return NULL;
    skip_whitespace(p);
    if (peek(p) != ')') {
        note_expected(p, TOKEN_CLOSE);
        return NULL;
    }
    p->at++;
    return f;
}

static const struct filter *parse_term(struct parser *p)
{
    const struct filter *f;
    if (p->depth == FILTER_DEPTH_MAX) {
        p->why = "the filter is nested too deep";
        return NULL;
    }
    p->depth++;
    size_t from = p->at;
    if (accept_token(p, "not", TOKEN_NOT) && skip_whitespace(p)) {
        f = join(p, NODE_NOT, NULL, parse_term(p));
    } else {
        p->at = from;
        f = peek(p) == '(' ? parse_group(p) : match(p);
        if (!f)
            note_expected(p, p->at == from ? TOKEN_OPEN : 0);
    }
    p->depth--;
    return f;
}

static const struct filter *parse_and(struct parser *p)
{
    const struct filter *f = parse_term(p);
    while (f && accept_keyword(p, "and", TOKEN_AND))
        f = join(p, NODE_AND, f, parse_term(p));
    return f;
}

static const struct filter *parse_or(struct parser *p)
{
    const struct filter *f = parse_and(p);
    while (f && accept_keyword(p, "or", TOKEN_OR))
        f = join(p, NODE_OR, f, parse_and(p));
    return f;
}

/* ---- type checking ---- */

struct type_checker {
    const struct filter_field *fields;
    struct arena *arena;
    const char *why;
    pcre2_general_context *patterns;
    size_t pattern_bytes, wide_ranges;
};

static void *pattern_alloc(size_t size, void *context)
{
    struct type_checker *m = context;
    if (m->pattern_bytes + size > FILTER_PATTERN_BYTES_MAX)
        return NULL;
    m->pattern_bytes += size;
    return arena_alloc(m->arena, size);
}

static void pattern_free(void *block, void *context)
{
    (void)block, (void)context; /* Nothing to do: the arena is freed as a whole. */
}

static bool set_error(struct type_checker *m, const char *why)
{
    m->why = why;
    return false;
}

static struct span selector_text(const struct type_checker *m, const struct filter *f, size_t n)
{
    return joined(m->arena, f->path, n);
}

/* Resolves the selector against the field tables and sets *type to the selected type. */
static bool find_field(struct type_checker *m, struct filter *f, enum filter_type *type)
{
    const struct filter_field *fields = m->fields;
    bool any = false; /* the next component is a map key */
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
                return set_error(m, arena_format(m->arena, "Selector \"%.*s\" is not valid",
                                                 SPAN_ARG(selector_text(m, f, i + 1))));
            *type = fields->type;
            fields = fields->fields;
        }
        any = !any && (*type == FILTER_TEXT_MAP || *type == FILTER_OBJECT_MAP);
    }
    return true;
}

static bool operator_applies(enum filter_type type, enum match match)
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
    if (!number_read(span_from(s, minus), out))
        return false;
    *out = minus ? -*out : *out;
    return true;
}

/* Estimates the cost of trying one regex item, such as a literal or a character class. Sets:
 * - f->item_steps, the cost of copying PCRE2's backtracking frame, which happens for each item;
 * - f->item_reach, the most bytes that an item can read before it fails.
 *
 * PCRE2 does not report how many bytes an item can read, so item_reach is estimated from the
 * pattern. Only back references and counted repetitions such as a{500} can read many bytes. */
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

/* True if the text may start with a character above U+FFFF, or with an escape for one. */
static bool may_be_supplementary(struct span s)
{
    size_t len = strlen("\\x{ffff}");
    if (span_starts(s, SPAN("\\x{")))
        return s.len > len && !memchr(s.data, '}', len);
    return s.data[0] >= 0xf0 || span_starts(s, SPAN("\\o{")) || span_starts(s, SPAN("\\N{"));
}

/* Estimates the worst-case cost of the non-ASCII ("wide") characters in a regular expression. They
 * slow down matching, and that cost is stored in f->class_weight.
 *
 * They also slow down compiling: for a case-insensitive range, PCRE2 visits every character in it,
 * and a non-ASCII range can be huge. Returns false if compiling the filter's patterns could take
 * too long. */
static bool charge_wide_characters(struct type_checker *m, struct filter *f)
{
    enum { WIDE_RANGES_MAX = 16, WIDE_PER_STEP = 8 };
    size_t wide = 0, sets = 0, dashes = 0, cost = 1;
    bool has_flags = false;
    uint8_t before = 0;
    for (size_t i = 0; i < f->value.len; i++) {
        uint8_t c = f->value.data[i];
        wide += c >= 0xc0 || (before == '\\' && (c == 'x' || c == 'o' || c == 'N'));
        sets += before == '\\' && c && strchr("pPhHvV", c); /* a character class such as \p{L} */
        if (may_be_supplementary(span_from(f->value, i)))
            cost = WIDE_RANGES_MAX / 2;
        dashes += c == '-';
        has_flags = has_flags || (before == '(' && c == '?');
        before = c;
    }
    f->class_weight = 1 + sets + wide / WIDE_PER_STEP;
    if (has_flags)
        m->wide_ranges += cost * (wide < dashes ? wide : dashes);
    return m->wide_ranges <= WIDE_RANGES_MAX;
}

static bool compile_pattern(struct type_checker *m, struct filter *f)
{
    int code;
    size_t place;
    char reason[120];
    if (!charge_wide_characters(m, f))
        return set_error(m, "the patterns of the filter have too many ranges beyond ASCII");
    if (!m->patterns)
        m->patterns = pcre2_general_context_create(pattern_alloc, pattern_free, m);
    pcre2_compile_context *c = m->patterns ? pcre2_compile_context_create(m->patterns) : NULL;
    if (!c)
        return set_error(m, "the patterns of the filter take too much memory");
    pcre2_set_parens_nest_limit(c, FILTER_DEPTH_MAX);
    f->pattern = pcre2_compile(f->value.len ? f->value.data : (const uint8_t *)"", f->value.len,
                               PCRE2_NEVER_BACKSLASH_C | PCRE2_UTF | PCRE2_MATCH_INVALID_UTF |
                                   PCRE2_NEVER_UCP | PCRE2_DOLLAR_ENDONLY | PCRE2_AUTO_CALLOUT,
                               &code, &place, c);
    if (f->pattern) {
        estimate_cost(f);
        return true;
    }
    if (pcre2_get_error_message(code, (uint8_t *)reason, sizeof(reason)) < 0)
        reason[0] = 0;
    return set_error(m, arena_format(m->arena, "Failed to compile regular expression \"%.*s\": %s",
                                     SPAN_ARG(f->value), reason));
}

static bool check_match(struct type_checker *m, struct filter *f)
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
    if (!operator_applies(type, f->match))
        return set_error(m, arena_format(m->arena,
                                         "Invalid match operator \"%s\" for selector \"%.*s\"",
                                         names[f->match][f->negated], SPAN_ARG(path)));
    if (type == FILTER_NUMBER && !read_number(f->value, &f->number))
        return set_error(m, arena_format(m->arena,
                                         "Failed to coerce value \"%.*s\" for selector \"%.*s\": "
                                         "strconv.ParseInt: parsing \"%.*s\": invalid syntax",
                                         SPAN_ARG(f->value), SPAN_ARG(path), SPAN_ARG(f->value)));
    if (type == FILTER_BOOL && !consul_parse_bool(f->value, &f->boolean))
        return set_error(m, arena_format(m->arena,
                                         "Failed to coerce value \"%.*s\" for selector \"%.*s\": "
                                         "strconv.ParseBool: parsing \"%.*s\": invalid syntax",
                                         SPAN_ARG(f->value), SPAN_ARG(path), SPAN_ARG(f->value)));
    return f->match != MATCH_PATTERN || compile_pattern(m, f);
}

/* Casts away const from a node of the filter's syntax tree. This is safe only while
 * consul_filter_compile is still building the tree. */
static struct filter *mutable_node(const struct filter *f)
{
    return (struct filter *)(uintptr_t)f;
}

static bool check_all(struct type_checker *m, const struct filter *f)
{
    if (!f)
        return true;
    if (f->kind == NODE_MATCH)
        return check_match(m, mutable_node(f));
    return check_all(m, f->left) && check_all(m, f->right);
}

/* ---- errors ---- */

/* Formats the list of expected tokens for a syntax error. */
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

/* Formats the syntax error as "1:5 (4): ...", with line, column and byte offset. */
static const char *syntax_error(const struct parser *p)
{
    size_t at = p->why ? p->at : p->furthest, line = 1, column = 1;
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

const struct filter *consul_filter_compile(struct span text, const struct filter_field *fields,
                                           struct arena *arena, const char **why)
{
    struct parser p = { .text = text, .arena = arena };
    struct type_checker m = { .fields = fields, .arena = arena };
    *why = NULL;
    if (text.len > FILTER_BYTES_MAX) {
        *why = "the filter is too long";
        return NULL;
    }
    skip_whitespace(&p);
    const struct filter *f = parse_or(&p);
    if (f)
        skip_whitespace(&p);
    if (f && p.at < text.len) {
        note_expected(&p, TOKEN_END);
        f = NULL;
    }
    if (!f)
        *why = syntax_error(&p);
    else if (!check_all(&m, f))
        *why = m.why;
    return *why ? NULL : f;
}

/* ---- evaluation ---- */

enum {
    HEAP_KIB = 16 << 10,     /* PCRE2's memory limit for backtracking */
    SCAN_BYTES_PER_STEP = 4, /* bytes that a plain search or comparison covers per budget step */
    MATCH_STEPS = 8,         /* budget steps charged for starting a regular expression match */
};

/* State for matching regular expressions. PCRE2's own match limit restarts at each position of each
 * text, so it cannot limit the total cost. Instead, PCRE2 calls count_item before each pattern
 * item, which charges the request's budget. */
struct filter_matcher {
    pcre2_general_context *memory;
    pcre2_match_context *context;
    pcre2_match_data *data;
    /* `item_steps` and `class_weight` estimate the CPU cost of the current pattern (see struct
     * filter). `position` is the last offset that the match reached in the text. */
    size_t item_steps, class_weight, position;
};

bool consul_filter_consume_cpu_budget(struct consul_filter_state *run, size_t steps)
{
    run->steps_left -= (int64_t)steps;
    run->exhausted = run->exhausted || run->steps_left < 0;
    return !run->exhausted;
}

static int count_item(pcre2_callout_block *block, void *context)
{
    struct consul_filter_state *run = context;
    struct filter_matcher *m = run->matcher;
    size_t at = block->current_position, read = at > m->position ? at - m->position : 0;
    m->position = at;
    return consul_filter_consume_cpu_budget(run, (m->item_steps + read / SCAN_BYTES_PER_STEP) *
                                                     m->class_weight)
               ? 0
               : PCRE2_ERROR_CALLOUT;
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

static struct filter_matcher *matcher_of(struct consul_filter_state *run)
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

void consul_filter_state_init(struct consul_filter_state *run, struct alloc *alloc)
{
    *run = (struct consul_filter_state){ .alloc = alloc, .steps_left = FILTER_STEPS };
}

void consul_filter_state_free(struct consul_filter_state *run)
{
    struct filter_matcher *m = run->matcher;
    if (!m)
        return;
    pcre2_match_data_free(m->data);
    pcre2_match_context_free(m->context);
    pcre2_general_context_free(m->memory);
    mem_free(run->alloc, m, sizeof(*m));
}

static bool matches_pattern(const struct filter *f, struct span text,
                            struct consul_filter_state *run)
{
    struct filter_matcher *m = matcher_of(run);
    size_t reach = f->item_reach < text.len ? f->item_reach : text.len;
    m->item_steps = f->item_steps + reach / SCAN_BYTES_PER_STEP;
    m->class_weight = f->class_weight;
    m->position = 0;
    /* Require enough CPU budget for one scan of the whole text. A single pattern item, such as
     * ".*", may scan all of it, and PCRE2 cannot be interrupted within an item. */
    if ((int64_t)(text.len / SCAN_BYTES_PER_STEP * f->class_weight) > run->steps_left)
        run->exhausted = true;
    if (!consul_filter_consume_cpu_budget(run, MATCH_STEPS))
        return false;
    int found = pcre2_match(f->pattern, text.len ? text.data : (const uint8_t *)"", text.len, 0, 0,
                            m->data, m->context);
    if (found < 0 && found != PCRE2_ERROR_NOMATCH)
        run->exhausted = true;
    return found >= 0;
}

static bool contains_value(const struct jdoc *v, struct span value)
{
    if (v->type == JDOC_STRING)
        return span_contains(v->text, value);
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
        return v->truth == f->boolean;
    return v->type == JDOC_STRING && span_equal(v->text, f->value);
}

static bool matches_value(const struct filter *f, const struct jdoc *v,
                          struct consul_filter_state *run)
{
    bool found = false;
    bool scans = f->match == MATCH_IN || f->match == MATCH_PATTERN;
    size_t size = v->type == JDOC_STRING ? v->text.len : v->n;
    if (!consul_filter_consume_cpu_budget(run, 1 + (scans ? size / SCAN_BYTES_PER_STEP : 0)))
        return false;
    switch (f->match) {
    case MATCH_EQUAL:
        found = equals(f, v);
        break;
    case MATCH_IN:
        found = contains_value(v, f->value);
        break;
    case MATCH_EMPTY:
        found = v->type == JDOC_NULL || v->n == 0;
        break;
    case MATCH_PATTERN:
        found = v->type == JDOC_STRING && matches_pattern(f, v->text, run);
        break;
    case MATCH_COUNT:
        break;
    }
    return found != f->negated;
}

/* Returns the result of a condition on a map key that does not exist, as Consul's filter library
 * (go-bexpr) defines it. */
static bool missing_key_result(const struct filter *f)
{
    return f->match == MATCH_EMPTY ? !f->negated : f->negated;
}

/* Evaluates a filter condition on a field that the JSON omits. `part` is the index of the missing
 * component in the selector, such as 0 for Meta in Meta.version. An omitted field has its type's
 * zero value: a map has no keys, and a list has no items. */
static bool matches_omitted(const struct filter *f, size_t part, struct consul_filter_state *run)
{
    struct jdoc zero = { .type = JDOC_NULL };
    if (part < f->through_list)
        return false;
    if (part < f->through_key)
        return missing_key_result(f);
    if (f->type == FILTER_TEXT)
        zero = (struct jdoc){ .type = JDOC_STRING, .text = SPAN("") };
    else if (f->type == FILTER_NUMBER)
        zero = (struct jdoc){ .type = JDOC_NUMBER, .text = SPAN("0") };
    else if (f->type == FILTER_BOOL)
        zero = (struct jdoc){ .type = JDOC_BOOL, .truth = false };
    return matches_value(f, &zero, run);
}

static bool matches_from(const struct filter *f, const struct jdoc *v, size_t part,
                         struct consul_filter_state *run)
{
    for (; part < f->n_path; part++) {
        if (v->type == JDOC_ARRAY) {
            for (uint32_t i = 0; i < v->n; i++)
                if (matches_from(f, &v->items[i], part, run))
                    return true;
            return false;
        }
        v = v->type == JDOC_OBJECT ? jdoc_member(v, f->path[part]) : NULL;
        if (!v)
            return matches_omitted(f, part, run);
    }
    return matches_value(f, v, run);
}

bool consul_filter_matches(const struct filter *f, const struct jdoc *element,
                           struct consul_filter_state *run)
{
    switch (f->kind) {
    case NODE_AND:
        return consul_filter_matches(f->left, element, run) &&
               consul_filter_matches(f->right, element, run);
    case NODE_OR:
        return consul_filter_matches(f->left, element, run) ||
               consul_filter_matches(f->right, element, run);
    case NODE_NOT:
        return !consul_filter_matches(f->right, element, run);
    case NODE_MATCH:
        break;
    }
    return matches_from(f, element, 0, run);
}

bool consul_filter_uses_field(const struct filter *f, const char *name)
{
    if (f->kind == NODE_MATCH)
        return span_is(f->path[0], name);
    return consul_filter_uses_field(f->right, name) ||
           (f->kind != NODE_NOT && consul_filter_uses_field(f->left, name));
}
