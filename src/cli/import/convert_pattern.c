/* Translates a regular expression from RE2's syntax, which Unleash and LaunchDarkly use, into that
 * of ECMA-262. Source: github.com/google/re2/wiki/Syntax. ECMA-262 has no inline options, so their
 * effect is written out. The server refuses what is left wrong, such as a misplaced "*". */
#include <ctype.h>
#include <stdlib.h>
#include "base/text.h"
#include "cli/import/convert_int.h"

enum { IGNORE_CASE = 1, MULTILINE = 2, DOT_ALL = 4, GROUPS_MAX = 100 };

struct translation {
    const char *at;
    struct buf out;
    unsigned options[GROUPS_MAX]; /* of each open group */
    int depth;
    bool invalid, unsupported;
};

static bool take(struct translation *t, const char *prefix)
{
    bool found = strncmp(t->at, prefix, strlen(prefix)) == 0;
    t->at += found ? strlen(prefix) : 0;
    return found;
}

static bool has_option(const struct translation *t, unsigned option)
{
    return t->options[t->depth] & option;
}

static bool is_letter(uint32_t c)
{
    return c < 0x80 && isalpha((int)c);
}

static void write_character(struct translation *t, uint32_t c, bool in_class)
{
    uint8_t bytes[4];
    t->unsupported |= c >= 0x80 && has_option(t, IGNORE_CASE);
    if (c < 0x20 || c == 0x7f) {
        buf_format(&t->out, "\\x%02x", (unsigned)c);
        return;
    }
    if (c < 0x80 && strchr(in_class ? "\\[]^-" : "\\[]^$.|?*+(){}", (int)c))
        buf_u8(&t->out, '\\');
    buf_span(&t->out, span_of(bytes, utf8_encode(c, bytes)));
}

/* Reads the code point of \x41 or \x{41}, after the x. */
static uint32_t read_hexadecimal(struct translation *t)
{
    char digits[8] = { 0 };
    bool braces = take(t, "{");
    size_t n = 0;
    for (; n < (braces ? 6U : 2U) && isxdigit((unsigned char)*t->at); n++)
        digits[n] = *t->at++;
    uint32_t c = (uint32_t)strtoul(digits, NULL, 16);
    bool good = (braces ? n && take(t, "}") : n == 2) && c <= 0x10ffff && c >> 11 != 0xd800 >> 11;
    t->unsupported |= !good;
    return good ? c : 0;
}

/* Reads a character, or an escape that stands for one. */
static uint32_t read_character(struct translation *t)
{
    static const char letters[] = "afnrtv", controls[] = "\a\f\n\r\t\v";
    bool escaped = take(t, "\\");
    uint32_t c = 0;
    if (escaped && take(t, "x"))
        return read_hexadecimal(t);
    size_t n = *t->at ? utf8_decode(span_of(t->at, strnlen(t->at, 4)), &c) : 0;
    t->at += n;
    t->invalid |= !n;
    if (!n || !escaped || (c < 0x80 && !isalnum((int)c)))
        return c;
    const char *letter = c < 0x80 ? strchr(letters, (int)c) : NULL;
    bool is_backreference = c >= '1' && c <= '9' && !isdigit((unsigned char)*t->at);
    t->invalid |= is_backreference;
    t->unsupported |= !letter && !is_backreference;
    return letter ? (uint32_t)controls[letter - letters] : 0;
}

static void write_range(struct translation *t, uint32_t low, uint32_t high)
{
    write_character(t, low, true);
    if (high == low)
        return;
    buf_u8(&t->out, '-');
    write_character(t, high, true);
}

static void write_both_cases(struct translation *t, uint32_t low, uint32_t high)
{
    write_range(t, low, high);
    for (uint32_t a = 'A'; has_option(t, IGNORE_CASE) && a <= 'a'; a += 'a' - 'A') {
        uint32_t from = low > a ? low : a, to = high < a + 25 ? high : a + 25;
        if (from <= to)
            write_range(t, from ^ 0x20, to ^ 0x20);
    }
}

/* Translates \d or \p{Greek}, which are written alike inside and outside of brackets. */
static bool translate_set(struct translation *t)
{
    if (t->at[0] != '\\' || !t->at[1] || !strchr("dDwWpP", t->at[1]))
        return false;
    buf_span(&t->out, span_of(t->at, 2));
    t->at += 2;
    if ((t->at[-1] | 0x20) != 'p')
        return true;
    bool braces = take(t, "{");
    size_t n = braces ? strcspn(t->at, "}") : is_letter((unsigned char)*t->at);
    buf_format(&t->out, "{%s%.*s}", n > 2 ? "Script=" : "", (int)n, t->at);
    t->at += n;
    t->unsupported |= has_option(t, IGNORE_CASE) || (braces && !take(t, "}"));
    return true;
}

static bool translate_named_class(struct translation *t)
{
    static const struct {
        const char *name, *ranges;
    } classes[] = {
        { "[:alnum:]", "09AZaz" }, { "[:alpha:]", "AZaz" },     { "[:blank:]", "\t\t  " },
        { "[:digit:]", "09" },     { "[:graph:]", "!~" },       { "[:lower:]", "az" },
        { "[:print:]", " ~" },     { "[:punct:]", "!/:@[`{~" }, { "[:space:]", "\t\r  " },
        { "[:upper:]", "AZ" },     { "[:word:]", "09AZaz__" },  { "[:xdigit:]", "09AFaf" },
        { "\\s", "\t\n\f\r  " },
    };
    for (size_t i = 0; i < sizeof(classes) / sizeof(classes[0]); i++)
        if (take(t, classes[i].name)) {
            for (const char *r = classes[i].ranges; *r; r += 2)
                write_both_cases(t, (uint32_t)r[0], (uint32_t)r[1]);
            return true;
        }
    t->unsupported |= strncmp(t->at, "[:", 2) == 0;
    return false;
}

static void translate_class(struct translation *t)
{
    buf_text(&t->out, take(t, "^") ? "[^" : "[");
    do { /* A "]" that comes first stands for itself. */
        if (translate_set(t) || translate_named_class(t))
            continue;
        uint32_t low = read_character(t), high = low;
        if (t->at[0] == '-' && t->at[1] != ']' && take(t, "-"))
            high = read_character(t);
        write_both_cases(t, low, high);
    } while (!t->invalid && !take(t, "]"));
    buf_u8(&t->out, ']');
}

/* Reads the "i-s" of (?i-s) or (?i-s:. The option U changes only where a match ends. */
static unsigned read_options(struct translation *t)
{
    static const char letters[] = "imsU";
    unsigned options = t->options[t->depth];
    for (bool on = true; *t->at && strchr("imsU-", *t->at); t->at++) {
        on = on && *t->at != '-';
        unsigned bit = *t->at == '-' ? 0 : 1U << (strchr(letters, *t->at) - letters);
        options = on ? options | bit : options & ~bit;
    }
    return options;
}

static void translate_group(struct translation *t)
{
    unsigned options = t->options[t->depth];
    if (take(t, "?=") || take(t, "?!") || take(t, "?<=") || take(t, "?<!")) {
        t->invalid = true;
    } else if (take(t, "?P<") || take(t, "?<")) {
        t->at += strcspn(t->at, ">");
        t->invalid |= !take(t, ">");
    } else if (take(t, "?")) {
        options = read_options(t);
        if (take(t, ")")) {
            t->options[t->depth] = options;
            return;
        }
        t->unsupported |= !take(t, ":");
    }
    if (t->depth + 1 == GROUPS_MAX)
        t->unsupported = true;
    else
        t->options[++t->depth] = options;
    buf_text(&t->out, "(?:");
}

/* Returns the length of {2}, {2,} or {2,4}, or 0. Any other brace stands for itself. */
static size_t repetition_length(const char *s)
{
    size_t n = *s == '{' ? strspn(s + 1, "0123456789") : 0;
    if (n && s[n + 1] == ',')
        n += 1 + strspn(s + n + 2, "0123456789");
    return n && s[n + 1] == '}' ? n + 2 : 0;
}

static bool translate_symbol(struct translation *t)
{
    static const struct {
        const char *theirs, *ours;
        unsigned option;
    } symbols[] = {
        { ".", "[\\s\\S]", DOT_ALL },
        { ".", "[^\\n]", 0 },
        { "^", "(?<![^\\n])", MULTILINE },
        { "^", "^", 0 },
        { "$", "(?![^\\n])", MULTILINE },
        { "$", "$", 0 },
        { "\\A", "^", 0 },
        { "\\z", "$", 0 },
        { "\\b", "\\b", 0 },
        { "\\B", "\\B", 0 },
        { "\\s", "[\\t\\n\\f\\r ]", 0 },
        { "\\S", "[^\\t\\n\\f\\r ]", 0 },
    };
    for (size_t i = 0; i < sizeof(symbols) / sizeof(symbols[0]); i++)
        if ((!symbols[i].option || has_option(t, symbols[i].option)) &&
            take(t, symbols[i].theirs)) {
            buf_text(&t->out, symbols[i].ours);
            return true;
        }
    return false;
}

static void translate_item(struct translation *t)
{
    size_t operator_length = strchr("|*+?", *t->at) ? 1 : repetition_length(t->at);
    if (operator_length) {
        buf_span(&t->out, span_of(t->at, operator_length));
        t->at += operator_length;
    } else if (take(t, "(")) {
        translate_group(t);
    } else if (take(t, ")")) {
        t->invalid |= t->depth == 0;
        t->depth -= t->depth > 0;
        buf_u8(&t->out, ')');
    } else if (take(t, "[")) {
        translate_class(t);
    } else if (!translate_symbol(t) && !translate_set(t)) {
        uint32_t c = read_character(t);
        if (is_letter(c) && has_option(t, IGNORE_CASE))
            buf_format(&t->out, "[%c%c]", (int)c, (int)c ^ 0x20);
        else
            write_character(t, c, false);
    }
}

json_t *convert_pattern(struct convert *c, const char *pattern, bool ignore_case)
{
    struct translation t = { .at = pattern, .options = { ignore_case ? IGNORE_CASE : 0 } };
    json_t *out = NULL;
    buf_open(&t.out, &cli_heap);
    while (*t.at && !t.invalid && !t.unsupported)
        translate_item(&t);
    if (t.unsupported)
        convert_refuse(c, "the pattern \"%s\" has syntax that is not supported", pattern);
    else if (!t.invalid && !t.depth)
        out = json_stringn(t.out.len ? (const char *)t.out.data : "", t.out.len);
    buf_close(&t.out);
    return out;
}
