/* Patterns: ECMA-262 with the flag u, told to pcre2. What the two write alike but mean otherwise is
 * rewritten, what only pcre2 knows is refused; matching is bounded in steps, depth and memory.
 *
 * A pattern that does not start with ^ is tried at every position, so its steps can grow with the
 * square of the text's length. */
#include "core/pattern/pattern.h"
#include "base/buf.h"
#include "base/check.h"
#include "base/text.h"

enum {
    MATCH_STEPS_FIRST = 1000, /* of pcre2's match limit, then four times as many, ... */
    MATCH_STEPS_MAX = 256000,
    MATCH_HEAP_KIB = 8192, /* for backtracking; this also limits the depth */
    PARENTHESES_MAX = 100,
    COMPILE_BYTE_STEPS = 4, /* for each byte of a pattern that is compiled during validation */
    /* Work is counted in bytes of the text that are read. */
    STEP_BYTES = 128,
    ITEM_BYTES = 16,      /* the cost of trying one item of a pattern */
    PROPERTY_ENTRIES = 8, /* a \p{...} costs as much as this many characters of a class */
};

/* pcre2's match limit starts anew at each position of the text, and ignores the bytes that one item
 * reads. So patterns are compiled with a callout before each item, which counts the work. */
struct pattern {
    pcre2_code *code;
    struct span source;
    uint32_t repeats_max;    /* The largest n of an x{n}, which may read n bytes and then fail. */
    uint32_t item_bytes;     /* ITEM_BYTES, plus the cost of copying the captures for each item. */
    size_t byte_weight;      /* The cost of reading one byte with the pattern's slowest class. */
    bool has_callouts;       /* False if the pattern is too large for pcre2 with them. */
    bool has_backreferences; /* These may read the rest of the text and then fail. */
    bool is_anchored;        /* True if a match can start only at the start of the text. */
    uint8_t inexact;         /* The INEXACT_ items that the code contains. */
};

/* White space and line ends of ECMA-262; \s of pcre2 without Unicode properties has the ASCII ones
 * alone. */
#define SPACES "\\t-\\r\\x20\\u00a0\\u1680\\u2000-\\u200a\\u2028\\u2029\\u202f\\u205f\\u3000\\ufeff"
#define NON_SPACES                                                                                 \
    "\\x00-\\x08\\x0e-\\x1f!-\\x9f\\xa1-\\u167f\\u1681-\\u1fff\\u200b-\\u2027\\u202a-\\u202e"      \
    "\\u2030-\\u205e\\u2060-\\u2fff\\u3001-\\ufefe\\uff00-\\u{10ffff}"

/* In pcre2, a dot also matches U+2028 and U+2029, and [\S] also matches non-ASCII spaces. Exact
 * classes are much larger, so a stored schema might not compile with them, and they disable pcre2's
 * optimization of a leading ".*". They are therefore compiled only for a text that needs them. */
enum { INEXACT_DOT = 1, INEXACT_NON_SPACE = 2 };

/* Properties by their long names, which pcre2 10.42 does not know. */
static const struct {
    const char *name, *brief;
} properties[] = {
    { "Letter", "L" },
    { "Cased_Letter", "L&" },
    { "LC", "L&" },
    { "Lowercase_Letter", "Ll" },
    { "Uppercase_Letter", "Lu" },
    { "Titlecase_Letter", "Lt" },
    { "Modifier_Letter", "Lm" },
    { "Other_Letter", "Lo" },
    { "Mark", "M" },
    { "Combining_Mark", "M" },
    { "Nonspacing_Mark", "Mn" },
    { "Spacing_Mark", "Mc" },
    { "Enclosing_Mark", "Me" },
    { "Number", "N" },
    { "Decimal_Number", "Nd" },
    { "digit", "Nd" },
    { "Letter_Number", "Nl" },
    { "Other_Number", "No" },
    { "Punctuation", "P" },
    { "punct", "P" },
    { "Connector_Punctuation", "Pc" },
    { "Dash_Punctuation", "Pd" },
    { "Open_Punctuation", "Ps" },
    { "Close_Punctuation", "Pe" },
    { "Initial_Punctuation", "Pi" },
    { "Final_Punctuation", "Pf" },
    { "Other_Punctuation", "Po" },
    { "Symbol", "S" },
    { "Math_Symbol", "Sm" },
    { "Currency_Symbol", "Sc" },
    { "Modifier_Symbol", "Sk" },
    { "Other_Symbol", "So" },
    { "Separator", "Z" },
    { "Space_Separator", "Zs" },
    { "Line_Separator", "Zl" },
    { "Paragraph_Separator", "Zp" },
    { "Other", "C" },
    { "Control", "Cc" },
    { "cntrl", "Cc" },
    { "Format", "Cf" },
    { "Surrogate", "Cs" },
    { "Private_Use", "Co" },
    { "Unassigned", "Cn" },
};

struct rewriting {
    struct span in;
    size_t at;
    struct buf *out;
    const char *why;
    bool in_class;
    bool class_has_spaces;   /* The current class contains \s. */
    bool bare_scripts;       /* Writes \p{Script=X} as \p{X}. */
    uint8_t expand, inexact; /* The INEXACT_ items to write as exact classes, and those found. */
};

static bool refuse(struct rewriting *r, const char *why)
{
    r->why = why;
    return false;
}

static int peek(const struct rewriting *r, size_t ahead)
{
    return r->at + ahead < r->in.len ? r->in.data[r->at + ahead] : -1;
}

/* \p{...}: r->at is behind the p. */
static bool rewrite_property(struct rewriting *r, uint8_t letter)
{
    size_t end = r->at;
    while (end < r->in.len && r->in.data[end] != '}')
        end++;
    if (peek(r, 0) != '{' || end == r->in.len)
        return refuse(r, "\\p wants a property in braces");
    struct span name = span_of(r->in.data + r->at + 1, end - r->at - 1);
    const uint8_t *equals = name.len ? memchr(name.data, '=', name.len) : NULL;
    bool script = false, primary = false;
    if (equals) {
        struct span kind = span_of(name.data, (size_t)(equals - name.data));
        name = span_from(name, kind.len + 1);
        script = !span_is(kind, "General_Category") && !span_is(kind, "gc");
        primary = span_is(kind, "Script") || span_is(kind, "sc");
        if (script && !primary && !span_is(kind, "Script_Extensions") && !span_is(kind, "scx"))
            return refuse(r, "there is no such property");
    }
    for (size_t i = 0; !script && i < sizeof(properties) / sizeof(properties[0]); i++)
        if (span_is(name, properties[i].name))
            name = span_text(properties[i].brief);
    if (!name.len || name.data[0] == '^')
        return refuse(r, "there is no such property");
    /* pcre2 reads a script's name without a prefix as Script_Extensions. */
    buf_format(r->out, "\\%c{%s", letter, primary && !r->bare_scripts ? "sc:" : "");
    buf_span(r->out, name);
    buf_u8(r->out, '}');
    r->at = end + 1;
    return true;
}

static void rewrite_inexact(struct rewriting *r, uint8_t item, const char *brief, const char *exact)
{
    r->inexact |= item;
    buf_text(r->out, r->expand & item ? exact : brief);
}

/* Rewrites what follows \u. A surrogate pair becomes one code point. Braces are consumed here, so
 * that they are not mistaken for a quantifier. */
static void rewrite_code_point(struct rewriting *r)
{
    const uint8_t *at = r->in.data + r->at;
    uint64_t high, low;
    size_t end = 1;
    while (hex_digit_value(peek(r, end)) >= 0)
        end++;
    buf_text(r->out, "\\u");
    if (peek(r, 0) == '{' && peek(r, end) == '}') {
        buf_span(r->out, span_of(at, end + 1));
        r->at += end + 1;
    } else if (peek(r, 9) >= 0 && at[4] == '\\' && at[5] == 'u' &&
               hex_parse_u64(span_of(at, 4), &high) && (high & 0xfc00) == 0xd800 &&
               hex_parse_u64(span_of(at + 6, 4), &low) && (low & 0xfc00) == 0xdc00) {
        buf_format(r->out, "{%x}", (unsigned)(0x10000 + ((high & 0x3ff) << 10) + (low & 0x3ff)));
        r->at += 10;
    }
}

/* Writes the escape with the character c in pcre2's syntax. */
static void write_escape(struct rewriting *r, int c)
{
    if (c == 's')
        buf_text(r->out, r->in_class ? SPACES : "[" SPACES "]");
    else if (c == 'S' && r->in_class && r->class_has_spaces)
        buf_text(r->out, "\\S"); /* The class covers every character, so this is exact. */
    else if (c == 'S' && r->in_class)
        rewrite_inexact(r, INEXACT_NON_SPACE, "\\S", NON_SPACES);
    else if (c == 'S')
        buf_text(r->out, "[^" SPACES "]");
    else if (c == 'v')
        buf_text(r->out, "\\x0b");
    else if (c == 'u')
        rewrite_code_point(r);
    else
        buf_span(r->out, span_of(r->in.data + r->at - 2, 2));
}

/* True if the class whose items start at r->at contains \s. */
static bool class_has_spaces(const struct rewriting *r)
{
    for (size_t i = 0; peek(r, i) >= 0 && peek(r, i) != ']'; i++)
        if (peek(r, i) == '\\' && peek(r, ++i) == 's')
            return true;
    return false;
}

/* Behind a backslash. */
static bool rewrite_escape(struct rewriting *r)
{
    int c = peek(r, 0);
    if (c < 0)
        return refuse(r, "a backslash at the end");
    r->at++;
    if (c == 'p' || c == 'P')
        return rewrite_property(r, (uint8_t)c);
    bool letter = (c | 0x20) >= 'a' && (c | 0x20) <= 'z';
    if (c == 'A' || c == 'Z' || c == 'z')
        return refuse(r, "ECMA-262 has no \\A, \\Z and \\z: write ^ and $");
    if (letter && !strchr("dDwWsSbBfnrtvcxuk", c))
        return refuse(r, "ECMA-262 has no such escape: write the letter without its backslash, or "
                         "the characters meant in brackets");
    if (c == 'c' && !((peek(r, 0) | 0x20) >= 'a' && (peek(r, 0) | 0x20) <= 'z'))
        return refuse(r, "\\c wants a letter");
    if (c >= 0x80)
        return refuse(r, "ECMA-262 has no such escape: write the character without its backslash");
    write_escape(r, c);
    return true;
}

/* Behind a parenthesis: groups of ECMA-262 alone, so no verbs, conditions, calls, recursion. */
static bool rewrite_group(struct rewriting *r)
{
    int c = peek(r, 1), d = peek(r, 2);
    if (peek(r, 0) == '*')
        return refuse(r, "nothing to repeat");
    if (peek(r, 0) != '?')
        return true;
    bool named = c == '<' && ((d | 0x20) >= 'a' ? (d | 0x20) <= 'z' : d == '_' || d == '$');
    if (c == ':' || c == '=' || c == '!' || (c == '<' && (d == '=' || d == '!')) || named)
        return true;
    return refuse(r, "ECMA-262 has no such group");
}

static bool rewrite(struct rewriting *r)
{
    while (r->at < r->in.len) {
        uint8_t c = r->in.data[r->at++];
        if (c == '\\') {
            if (!rewrite_escape(r))
                return false;
            continue;
        }
        if (r->in_class && memchr("[.:=", c, 4)) { /* no POSIX classes or collating elements */
            buf_format(r->out, "\\%c", c);
            continue;
        }
        if (!r->in_class && c == '.') {
            rewrite_inexact(r, INEXACT_DOT, ".", "[^\\n\\r\\u2028\\u2029]");
            continue;
        }
        if (c == '[') {
            r->in_class = true;
            r->class_has_spaces = class_has_spaces(r);
        } else if (c == ']') {
            r->in_class = false;
        }
        buf_u8(r->out, c);
        if (c == '[' && peek(r, 0) == '^') {
            buf_u8(r->out, '^');
            r->at++;
        }
        if (c == '(' && !r->in_class && !rewrite_group(r))
            return false;
        if (!r->in_class && strchr("*+?}", c) && peek(r, 0) == '+')
            return refuse(r, "nothing to repeat"); /* pcre2's possessive ones */
    }
    return true;
}

/* ---- memory ---- */

static void *take(size_t size, void *context)
{
    struct pattern_memory *m = context;
    return size > m->limit || *m->used + size > m->limit ? NULL : arena_alloc(m->arena, size);
}

static void give_back(void *block, void *context)
{
    (void)block, (void)context; /* the arena goes as a whole */
}

pcre2_general_context *pattern_context(struct pattern_memory *m)
{
    pcre2_general_context *out = pcre2_general_context_create(take, give_back, m);
    CHECK(out);
    return out;
}

/* ---- compiling ---- */

static const char *reason(int code)
{
    static const struct {
        int code;
        const char *why;
    } reasons[] = {
        { PCRE2_ERROR_MISSING_SQUARE_BRACKET, "a ] is missing" },
        { PCRE2_ERROR_MISSING_CLOSING_PARENTHESIS, "a ) is missing" },
        { PCRE2_ERROR_UNMATCHED_CLOSING_PARENTHESIS, "a ( is missing" },
        { PCRE2_ERROR_QUANTIFIER_INVALID, "nothing to repeat" },
        { PCRE2_ERROR_QUANTIFIER_OUT_OF_ORDER, "the numbers in {} are out of order" },
        { PCRE2_ERROR_QUANTIFIER_TOO_BIG, "a number in {} is too large" },
        { PCRE2_ERROR_CLASS_RANGE_ORDER, "a range in [] is out of order" },
        { PCRE2_ERROR_CLASS_INVALID_RANGE, "a range in [] is not valid" },
        { PCRE2_ERROR_LOOKBEHIND_NOT_FIXED_LENGTH, "lookbehind must have a fixed length here" },
        { PCRE2_ERROR_PATTERN_TOO_LARGE, "it is too large" },
        { PCRE2_ERROR_PARENTHESES_NEST_TOO_DEEP, "its groups stand too deep in one another" },
        { PCRE2_ERROR_UNKNOWN_UNICODE_PROPERTY, "there is no such property" },
        { PCRE2_ERROR_MALFORMED_UNICODE_PROPERTY, "there is no such property" },
    };
    for (size_t i = 0; i < sizeof(reasons) / sizeof(reasons[0]); i++)
        if (reasons[i].code == code)
            return reasons[i].why;
    return "it is not a regular expression of ECMA-262";
}

static size_t largest_repeat(struct span pattern)
{
    size_t largest = 0;
    for (size_t i = 0; i < pattern.len; i++) {
        size_t n = 0;
        if (pattern.data[i] == '\\') {
            i += span_starts(span_from(pattern, i), SPAN("\\u{")) ? 2 : 1;
            continue;
        }
        for (size_t k = i + 1; pattern.data[i] == '{' && k < pattern.len && n <= UINT16_MAX &&
                               pattern.data[k] >= '0' && pattern.data[k] <= '9';
             k++)
            n = n * 10 + (pattern.data[k] - '0');
        largest = n > largest ? n : largest;
    }
    return largest;
}

/* pcre2 searches a class linearly for properties and for characters above U+00FF. Returns the
 * length of the longest such search in a rewritten pattern. */
static size_t longest_class_search(struct span pattern)
{
    size_t longest = 0, entries = 0;
    bool in_class = false, escaped = false;
    for (size_t i = 0; i < pattern.len; i++) {
        uint8_t c = pattern.data[i];
        if (escaped && (c == 'p' || c == 'P'))
            entries += PROPERTY_ENTRIES;
        else if (in_class && (escaped ? strchr("uDSW", c) != NULL : c >= 0xc0))
            entries++;
        else if (!escaped && (c == '[' || c == ']'))
            in_class = c == '[';
        longest = entries > longest ? entries : longest;
        entries = in_class ? entries : 0;
        escaped = !escaped && c == '\\';
    }
    return longest;
}

static struct pattern *pattern_new(pcre2_code *code, const struct rewriting *r, struct arena *arena)
{
    struct span text = buf_all(r->out);
    struct pattern *p = ARENA_NEW(arena, struct pattern);
    uint32_t options = 0, backreferences = 0, captures = 0;
    pcre2_pattern_info(code, PCRE2_INFO_ALLOPTIONS, &options);
    pcre2_pattern_info(code, PCRE2_INFO_BACKREFMAX, &backreferences);
    pcre2_pattern_info(code, PCRE2_INFO_CAPTURECOUNT, &captures);
    *p = (struct pattern){ .code = code,
                           .source = r->in,
                           .inexact = r->inexact,
                           .has_callouts = options & PCRE2_AUTO_CALLOUT,
                           .repeats_max = (uint32_t)largest_repeat(text),
                           .has_backreferences = backreferences > 0,
                           .is_anchored = options & PCRE2_ANCHORED,
                           .item_bytes = ITEM_BYTES + captures / 2,
                           .byte_weight = 1 + longest_class_search(text) / 2 };
    return p;
}

/* Returns NULL on failure, and sets either r->why or pcre2's error code. */
static pcre2_code *rewrite_and_compile(struct rewriting *r, pcre2_compile_context *c, int *code)
{
    uint32_t options = PCRE2_UTF | PCRE2_NO_UTF_CHECK | PCRE2_DOLLAR_ENDONLY | PCRE2_ALT_BSUX |
                       PCRE2_MATCH_UNSET_BACKREF | PCRE2_ALLOW_EMPTY_CLASS |
                       PCRE2_NEVER_BACKSLASH_C | PCRE2_NO_AUTO_POSSESS;
    size_t place;
    struct buf *out = r->out;
    buf_reset(out);
    if (!rewrite(r))
        return NULL;
    buf_u8(out, 0);
    pcre2_code *compiled =
        pcre2_compile(out->data, out->len - 1, options | PCRE2_AUTO_CALLOUT, code, &place, c);
    return compiled ? compiled : pcre2_compile(out->data, out->len - 1, options, code, &place, c);
}

static struct pattern *compile(struct span pattern, uint8_t expand, pcre2_general_context *context,
                               struct arena *arena, struct alloc *scratch, const char **why,
                               bool *too_large)
{
    int code = 0;
    struct buf out;
    struct rewriting r = { .in = pattern, .out = &out, .expand = expand };
    *too_large = false;
    *why = "it is longer than 4096 bytes";
    if (pattern.len > PATTERN_BYTES_MAX)
        return NULL;
    pcre2_compile_context *c = pcre2_compile_context_create(context);
    *too_large = !c;
    if (!c)
        return NULL;
    pcre2_set_compile_extra_options(c, PCRE2_EXTRA_ALT_BSUX | PCRE2_EXTRA_ALLOW_SURROGATE_ESCAPES);
    pcre2_set_newline(c, PCRE2_NEWLINE_ANYCRLF);
    pcre2_set_parens_nest_limit(c, PARENTHESES_MAX);
    buf_open(&out, scratch);
    pcre2_code *compiled = rewrite_and_compile(&r, c, &code);
    if (!compiled && code == PCRE2_ERROR_UNKNOWN_UNICODE_PROPERTY) {
        /* A stored schema may name another property as a script, as in \p{Script=Lu}. */
        r = (struct rewriting){
            .in = pattern, .out = &out, .expand = expand, .bare_scripts = true
        };
        compiled = rewrite_and_compile(&r, c, &code);
    }
    *why = r.why ? r.why : reason(code);
    *too_large = !compiled && code == PCRE2_ERROR_HEAP_FAILED;
    struct pattern *p = compiled ? pattern_new(compiled, &r, arena) : NULL;
    buf_close(&out);
    return p;
}

struct pattern *pattern_compile(struct span pattern, pcre2_general_context *context,
                                struct arena *arena, struct alloc *scratch, const char **why,
                                bool *too_large)
{
    return compile(pattern, 0, context, arena, scratch, why, too_large);
}

size_t pattern_bytes(const struct pattern *pattern)
{
    size_t bytes = 0;
    pcre2_pattern_info(pattern->code, PCRE2_INFO_SIZE, &bytes);
    return bytes;
}

struct match_work {
    const struct pattern *pattern;
    size_t position;
    uint64_t bytes, bytes_max;
};

static int count_work(pcre2_callout_block *callout, void *context)
{
    struct match_work *w = context;
    size_t at = callout->current_position, left = callout->subject_length - at;
    const struct pattern *p = w->pattern;
    size_t unseen = p->repeats_max < left ? p->repeats_max : left;
    size_t read = 1 + (at > w->position ? at - w->position : 0) + unseen;
    w->bytes += p->item_bytes + read * p->byte_weight + (p->has_backreferences ? left : 0);
    w->position = at;
    return w->bytes > w->bytes_max ? PCRE2_ERROR_CALLOUT : 0;
}

/* Returns the most steps that a match without callouts can take: at each starting position it tries
 * up to `limit` items, and each item may read the whole text. */
static uint64_t worst_case_steps(const struct pattern *p, struct span text, uint32_t limit)
{
    double positions = p->is_anchored ? 1 : (double)text.len + 1;
    double item = (double)(p->item_bytes + text.len * p->byte_weight);
    double steps = positions * limit * item / STEP_BYTES;
    return steps > PATTERN_STEPS_MAX ? PATTERN_STEPS_MAX + 1 : (uint64_t)steps;
}

/* Runs one match, and charges its work. PCRE2_ERROR_CALLOUT: no steps are left. */
static int match_counted(const struct pattern *pattern, struct span text, uint32_t limit,
                         pcre2_match_data *data, pcre2_match_context *context, uint64_t *steps)
{
    *steps += 1 + text.len / 64;
    if (!pattern->has_callouts)
        *steps += worst_case_steps(pattern, text, limit);
    if (*steps > PATTERN_STEPS_MAX)
        return PCRE2_ERROR_CALLOUT;
    struct match_work work = { .pattern = pattern,
                               .bytes_max = (PATTERN_STEPS_MAX - *steps) * STEP_BYTES };
    /* One item can read the whole text before the next callout has a chance to stop it. */
    if (text.len * pattern->byte_weight > work.bytes_max)
        return PCRE2_ERROR_CALLOUT;
    pcre2_set_match_limit(context, limit);
    pcre2_set_callout(context, count_work, &work);
    int n = pcre2_match(pattern->code, text.len ? text.data : (const uint8_t *)"", text.len, 0,
                        PCRE2_NO_UTF_CHECK, data, context);
    pcre2_set_callout(context, NULL, NULL);
    *steps += work.bytes / STEP_BYTES;
    return n;
}

/* A match does not tell how many steps it took; so it gets few first, and more when those were not
 * enough: what it took is known to a factor of four. */
static bool match(const struct pattern *pattern, struct span text, pcre2_match_data *data,
                  pcre2_match_context *context, uint64_t *steps, bool *stopped)
{
    pcre2_set_heap_limit(context, MATCH_HEAP_KIB);
    for (uint32_t limit = MATCH_STEPS_FIRST;; limit *= 4) {
        int n = match_counted(pattern, text, limit, data, context, steps);
        if (n >= 0 || n == PCRE2_ERROR_NOMATCH)
            return n >= 0;
        *steps += limit / 10;
        if (n != PCRE2_ERROR_MATCHLIMIT || limit * 4 > MATCH_STEPS_MAX ||
            *steps > PATTERN_STEPS_MAX) {
            *stopped = true;
            return false;
        }
    }
}

/* Returns the INEXACT_ items that would wrongly match a character of the text. */
static uint8_t inexact_items_for(struct span text)
{
    uint8_t items = 0;
    for (size_t i = 0; i < text.len; i++) {
        uint32_t c;
        if (text.data[i] < 0xc2 || !utf8_decode(span_from(text, i), &c))
            continue;
        if (c == 0x2028 || c == 0x2029)
            return INEXACT_DOT | INEXACT_NON_SPACE;
        if (c == 0xa0 || c == 0x1680 || (c >= 0x2000 && c <= 0x200a) || c == 0x202f ||
            c == 0x205f || c == 0x3000 || c == 0xfeff)
            items = INEXACT_NON_SPACE;
    }
    return items;
}

bool pattern_match(const struct pattern *pattern, struct span text, pcre2_match_data *data,
                   pcre2_match_context *context, struct alloc *scratch, uint64_t *steps,
                   bool *stopped)
{
    uint8_t expand = pattern->inexact ? pattern->inexact & inexact_items_for(text) : 0;
    if (!expand)
        return match(pattern, text, data, context, steps, stopped);
    struct arena arena;
    const size_t used = 0;
    struct pattern_memory memory = { &arena, &used, PATTERN_MEMORY_MAX };
    const char *why;
    bool too_large, found = false;
    arena_open(&arena, scratch);
    const struct pattern *exact = compile(pattern->source, expand, pattern_context(&memory), &arena,
                                          scratch, &why, &too_large);
    *steps += pattern->source.len * COMPILE_BYTE_STEPS;
    if (exact) {
        *steps += pattern_bytes(exact) / ITEM_BYTES;
        found = match(exact, text, data, context, steps, stopped);
    } else {
        *stopped = true;
    }
    arena_close(&arena);
    return found;
}
