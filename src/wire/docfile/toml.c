/* Reads TOML 1.0.0 (toml.io/en/v1.0.0). Dates and times become strings with their original text,
 * because JSON has no such types. Infinity and NaN are refused. The parser assumes that the input
 * contains no NUL byte. */
#include "base/text.h"
#include "wire/docfile/docfile_int.h"

/* How a node was created, which decides whether later keys or headers may extend it. */
enum origin {
    BY_VALUE,  /* a value after "="; it cannot be extended */
    BY_PATH,   /* a table implied by a header, like a in [a.b]; it may get its own header later */
    BY_HEADER, /* a table with its own header, or an array of such tables */
    BY_DOTTED_KEY,
};

struct toml {
    struct docfile_reader *r;
    struct span s;   /* the rest of the text */
    struct buf text; /* the key, string or number that was read last */
};

static bool fail(struct toml *t, const char *why)
{
    return docfile_fail(t->r, t->s.data, "%s", why);
}

static uint8_t peek(const struct toml *t)
{
    return t->s.len ? t->s.data[0] : 0;
}

static bool take_word(struct span *s, const char *word)
{
    bool found = span_starts(*s, span_text(word));
    *s = span_from(*s, found ? strlen(word) : 0);
    return found;
}

static bool take(struct toml *t, const char *word)
{
    return take_word(&t->s, word);
}

static bool take_newline(struct toml *t)
{
    return take(t, "\n") || take(t, "\r\n");
}

static bool is_control(uint8_t c)
{
    return (c < ' ' && c != '\t') || c == 0x7f;
}

static bool is_digit(uint8_t c)
{
    return c >= '0' && c <= '9';
}

/* Returns the longest prefix of `s` that consists of letters, digits and the characters in
 * `others`. */
static struct span word_at(struct span s, const char *others)
{
    size_t n = 0;
    while (n < s.len && (is_digit(s.data[n]) || strchr(others, s.data[n]) ||
                         ((s.data[n] | 0x20) >= 'a' && (s.data[n] | 0x20) <= 'z')))
        n++;
    return span_of(s.data, n);
}

static void skip_blanks(struct toml *t)
{
    while (peek(t) == ' ' || peek(t) == '\t')
        t->s = span_from(t->s, 1);
}

static void skip_comment(struct toml *t)
{
    skip_blanks(t);
    if (peek(t) == '#')
        while (!is_control(peek(t)))
            t->s = span_from(t->s, 1);
}

static void skip_lines(struct toml *t)
{
    do
        skip_comment(t);
    while (take_newline(t));
}

/* ---- strings ---- */

/* Reads the escape sequence that follows a backslash in a string. */
static bool read_escape(struct toml *t, bool multiline)
{
    static const char names[] = "btnfr\"\\", values[] = "\b\t\n\f\r\"\\";
    const char *name = peek(t) ? strchr(names, peek(t)) : NULL;
    const uint8_t *at = t->s.data - 1;
    size_t n = take(t, "u") ? 4 : take(t, "U") ? 8 : 0;
    struct span digits;
    uint64_t code;
    if (name) {
        buf_u8(&t->text, (uint8_t)values[name - names]);
        t->s = span_from(t->s, 1);
        return true;
    }
    if (n && span_take(&t->s, n, &digits) && hex_parse_u64(digits, &code) && code <= 0x10ffff &&
        (code < 0xd800 || code > 0xdfff)) {
        uint8_t *to = buf_room(&t->text, UTF8_BYTES_MAX);
        t->text.len += utf8_encode((uint32_t)code, to);
        return true;
    }
    skip_blanks(t);
    if (n || !multiline || !take_newline(t))
        return docfile_fail(t->r, at,
                            "this escape is not valid; in \"\" a backslash is \\\\, in '' it is "
                            "itself");
    do
        skip_blanks(t);
    while (take_newline(t));
    return true;
}

static bool read_string(struct toml *t, bool may_be_multiline)
{
    const uint8_t *start = t->s.data;
    uint8_t quote = peek(t);
    const char *three = quote == '"' ? "\"\"\"" : "'''", *one = three + 2;
    bool multiline = may_be_multiline && take(t, three);
    buf_reset(&t->text);
    if (multiline)
        take_newline(t);
    else
        take(t, one);
    while (!take(t, multiline ? three : one)) {
        uint8_t c = peek(t);
        if (multiline && take_newline(t)) {
            buf_u8(&t->text, '\n');
            continue;
        }
        if (!c || c == '\n')
            return docfile_fail(t->r, start, "this string is not closed");
        if (is_control(c))
            return fail(t, "a control character must be written as an escape");
        t->s = span_from(t->s, 1);
        if (c != '\\' || quote != '"')
            buf_u8(&t->text, c);
        else if (!read_escape(t, multiline))
            return false;
    }
    for (int i = 0; i < 2 && multiline && take(t, one); i++)
        buf_u8(&t->text, quote);
    return true;
}

/* ---- dates, times and numbers ---- */

static bool take_field(struct span *s, size_t digits, int min, int max, int *out)
{
    *out = 0;
    for (size_t i = 0; i < digits; i++) {
        if (i == s->len || !is_digit(s->data[i]))
            return false;
        *out = *out * 10 + s->data[i] - '0';
    }
    *s = span_from(*s, digits);
    return *out >= min && *out <= max;
}

static bool take_date(struct span *s)
{
    static const int days[] = { 31, 28, 31, 30, 31, 30, 31, 31, 30, 31, 30, 31 };
    int year, month, day;
    if (!take_field(s, 4, 0, 9999, &year) || !take_word(s, "-") ||
        !take_field(s, 2, 1, 12, &month) || !take_word(s, "-"))
        return false;
    bool leap = month == 2 && year % 4 == 0 && (year % 100 != 0 || year % 400 == 0);
    return take_field(s, 2, 1, days[month - 1] + leap, &day);
}

static bool take_hour_and_minute(struct span *s)
{
    int n;
    return take_field(s, 2, 0, 23, &n) && take_word(s, ":") && take_field(s, 2, 0, 59, &n);
}

static bool take_time(struct span *s)
{
    int n;
    if (!take_hour_and_minute(s) || !take_word(s, ":") || !take_field(s, 2, 0, 60, &n))
        return false;
    if (!take_word(s, "."))
        return true;
    size_t before = s->len;
    while (s->len && is_digit(s->data[0]))
        *s = span_from(*s, 1);
    return s->len < before;
}

static bool is_date_or_time(struct span word)
{
    struct span s = word;
    if (!take_date(&s))
        return take_time(&word) && !word.len;
    if (!s.len)
        return true;
    if (!(take_word(&s, "T") || take_word(&s, "t") || take_word(&s, " ")) || !take_time(&s))
        return false;
    if (take_word(&s, "+") || take_word(&s, "-"))
        return take_hour_and_minute(&s) && !s.len;
    return !s.len || span_is(s, "Z") || span_is(s, "z");
}

static bool has_digit_at(struct span s, size_t i, int base)
{
    return i < s.len && hex_digit_value(s.data[i]) >= 0 && hex_digit_value(s.data[i]) < base;
}

/* Copies one or more digits, and drops single underscores between them. */
static bool copy_digits(struct span *s, int base, struct buf *out)
{
    if (!has_digit_at(*s, 0, base))
        return false;
    while (has_digit_at(*s, 0, base)) {
        buf_u8(out, s->data[0]);
        *s = span_from(*s, has_digit_at(*s, 2, base) && s->data[1] == '_' ? 2 : 1);
    }
    return true;
}

static bool convert_based(struct span s, int base, struct buf *out)
{
    uint64_t n = 0;
    if (!copy_digits(&s, base, out) || s.len)
        return false;
    for (size_t i = 0; i < out->len; i++) {
        uint64_t digit = (uint64_t)hex_digit_value(out->data[i]);
        if (n > (UINT64_MAX - digit) / (uint64_t)base)
            return false;
        n = n * (uint64_t)base + digit;
    }
    buf_reset(out);
    buf_format(out, "%llu", (unsigned long long)n);
    return true;
}

static bool convert_number(struct span s, struct buf *out)
{
    int base = take_word(&s, "0x") ? 16 : take_word(&s, "0o") ? 8 : take_word(&s, "0b") ? 2 : 10;
    buf_reset(out);
    if (base != 10)
        return convert_based(s, base, out);
    if (!take_word(&s, "+") && take_word(&s, "-"))
        buf_u8(out, '-');
    size_t first = out->len;
    if (!copy_digits(&s, 10, out) || (out->data[first] == '0' && out->len > first + 1))
        return false;
    if (take_word(&s, ".")) {
        buf_u8(out, '.');
        if (!copy_digits(&s, 10, out))
            return false;
    }
    if (!s.len || (s.data[0] | 0x20) != 'e')
        return !s.len;
    size_t mark = s.len > 1 && (s.data[1] == '+' || s.data[1] == '-') ? 2 : 1;
    buf_put(out, s.data, mark);
    s = span_from(s, mark);
    return copy_digits(&s, 10, out) && !s.len;
}

static bool read_bare_value(struct toml *t, struct docfile_node *node)
{
    struct span word = word_at(t->s, "_+-.:"), after = span_from(t->s, word.len);
    if (word.len == 10 && take_word(&after, " ") && has_digit_at(after, 0, 10))
        word.len += 1 + word_at(after, "+-.:").len; /* a space may separate date and time */
    struct span magnitude = span_from(word, peek(t) == '+' || peek(t) == '-');
    if (span_is(word, "true") || span_is(word, "false"))
        docfile_set_value(t->r, node, NODE_JSON, word);
    else if (span_is(magnitude, "inf") || span_is(magnitude, "nan"))
        return fail(t, "JSON has no infinity and no NaN; quote the value to keep it as text");
    else if (is_date_or_time(word))
        docfile_set_value(t->r, node, NODE_STRING, word);
    else if (!convert_number(word, &t->text))
        return fail(t, "this is not a value; text needs quotes, and a number has no leading zero");
    else if (docfile_should_stringify_number(t->r, word.data, word, buf_all(&t->text)))
        docfile_set_value(t->r, node, NODE_STRING, word);
    else
        docfile_set_value(t->r, node, NODE_JSON, buf_all(&t->text));
    t->s = span_from(t->s, word.len);
    return true;
}

/* ---- keys and tables ---- */

static bool read_simple_key(struct toml *t)
{
    struct span word = word_at(t->s, "_-");
    if (peek(t) == '"' || peek(t) == '\'')
        return read_string(t, false);
    buf_reset(&t->text);
    buf_span(&t->text, word);
    t->s = span_from(t->s, word.len);
    return word.len || fail(t, "a key is expected here");
}

/* Returns the child table named t->text, a non-final part of a dotted key. Creates it if it is
 * missing. */
static struct docfile_node *enter(struct toml *t, struct docfile_node *table, enum origin by,
                                  const uint8_t *at)
{
    struct docfile_node *node = docfile_find_child(table, buf_all(&t->text));
    if (!node) {
        node = docfile_add_child(t->r, table, buf_all(&t->text), at);
    } else if (node->origin == BY_VALUE || (by == BY_DOTTED_KEY && node->origin == BY_HEADER)) {
        docfile_fail(t->r, at, "this key is already defined, and cannot be extended here");
        return NULL;
    } else if (by == BY_PATH) {
        return node->kind == NODE_ARRAY ? node->last : node;
    }
    if (node)
        node->origin = (uint8_t)by;
    return node;
}

/* Reads a possibly dotted key. Leaves its last part in t->text, and returns the table that this
 * part belongs to. */
static struct docfile_node *read_key(struct toml *t, struct docfile_node *table, enum origin by)
{
    while (table) {
        skip_blanks(t);
        const uint8_t *at = t->s.data;
        if (!read_simple_key(t))
            return NULL;
        skip_blanks(t);
        if (!take(t, "."))
            break;
        table = enter(t, table, by, at);
    }
    return table;
}

static bool read_value(struct toml *t, struct docfile_node *node);

static bool read_pair(struct toml *t, struct docfile_node *table)
{
    skip_blanks(t);
    const uint8_t *at = t->s.data;
    table = read_key(t, table, BY_DOTTED_KEY);
    if (!table || !take(t, "="))
        return fail(t, "= is expected after a key");
    struct docfile_node *node = docfile_add_child(t->r, table, buf_all(&t->text), at);
    skip_blanks(t);
    return node && read_value(t, node);
}

static bool read_array(struct toml *t, struct docfile_node *array)
{
    array->kind = NODE_ARRAY;
    for (skip_lines(t); !take(t, "]"); skip_lines(t)) {
        struct docfile_node *item = docfile_add_child(t->r, array, SPAN_NONE, t->s.data);
        if (!item || !read_value(t, item))
            return false;
        skip_lines(t);
        if (!take(t, ",") && peek(t) != ']')
            return fail(t, "a comma or ] is expected here");
    }
    return true;
}

static bool read_inline_table(struct toml *t, struct docfile_node *table)
{
    skip_blanks(t);
    if (take(t, "}"))
        return true;
    do {
        if (!read_pair(t, table))
            return false;
        skip_blanks(t);
    } while (take(t, ","));
    return take(t, "}") || fail(t, "a comma or } is expected here; an inline table has one line");
}

static bool read_value(struct toml *t, struct docfile_node *node)
{
    if (take(t, "["))
        return read_array(t, node);
    if (take(t, "{"))
        return read_inline_table(t, node);
    if (peek(t) != '"' && peek(t) != '\'')
        return read_bare_value(t, node);
    if (!read_string(t, true))
        return false;
    docfile_set_value(t->r, node, NODE_STRING, buf_all(&t->text));
    return true;
}

/* Reads what follows "[" at the start of a line. Returns the table that it opens, or NULL. */
static struct docfile_node *read_header(struct toml *t, struct docfile_node *root)
{
    const uint8_t *at = t->s.data - 1;
    bool of_array = take(t, "[");
    struct docfile_node *parent = read_key(t, root, BY_PATH);
    if (!parent || !take(t, of_array ? "]]" : "]")) {
        fail(t, "the header is not closed here");
        return NULL;
    }
    struct docfile_node *node = docfile_find_child(parent, buf_all(&t->text));
    bool extends = node && (of_array ? node->kind == NODE_ARRAY && node->origin == BY_HEADER
                                     : node->origin == BY_PATH);
    if (!extends)
        node = docfile_add_child(t->r, parent, buf_all(&t->text), at);
    if (!node)
        return NULL;
    node->origin = BY_HEADER;
    node->kind = of_array ? NODE_ARRAY : NODE_OBJECT;
    return of_array ? docfile_add_child(t->r, node, SPAN_NONE, at) : node;
}

bool docfile_read_toml(struct docfile_reader *r, struct docfile_node *root)
{
    struct toml t = { .r = r, .s = r->text };
    struct docfile_node *table = root;
    bool good = true;
    buf_open(&t.text, r->arena->alloc);
    for (skip_lines(&t); good && t.s.len; skip_lines(&t)) {
        if (take(&t, "[")) {
            table = read_header(&t, root);
            good = table != NULL;
        } else {
            good = read_pair(&t, table);
        }
        skip_comment(&t);
        if (good && t.s.len && !take_newline(&t))
            good = fail(&t, "the line must end here");
    }
    buf_close(&t.text);
    return good;
}
