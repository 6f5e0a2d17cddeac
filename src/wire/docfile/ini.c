/* Reads INI files. INI has no standard, so each program has a dialect, which a format selects.
 *
 * The format "ini" first tries the strict dialect, in which every line means what it means to
 * Python's configparser, and no other common parser objects. If that fails, it uses the dialect
 * that the file's sections suggest, or else the most common meaning of each line, with warnings.
 * Only the syntax is read: names keep their case, and constants and variables are not evaluated.
 * Sources: PHP's zend_ini_scanner.l, MariaDB's my_default.c, uWSGI's core/ini.c and supervisord's
 * options.py.
 *
 * dialect      quotes   comment after   name without  repeated name         indented line
 *                       a value         a value
 * PHP          removed  ;               skipped       the last counts (1)   a new name
 * MySQL        removed  #               true          the last counts (2)   a new name
 * uWSGI        kept     none            true          a list                a new name
 * supervisord  kept     space, ; or #   refused       the last counts       continues the value
 * Python       kept     none            true          refused               continues the value
 * common       removed  space, ; or #   true          a list                continues the value
 *
 * (1) x[] and "extension" make a list, and x[key] an object.
 * (2) Options that add up, such as replicate-do-db, make a list.
 *
 * Entries may precede the first section, and [DEFAULT] is an ordinary section. A repeated section
 * continues the first, except in Python's dialect. MySQL's !include and !includedir are skipped
 * with a warning. uWSGI's "if-" and "for" blocks are refused. */
#include "base/format.h"
#include "base/text.h"
#include "wire/docfile/docfile_int.h"

#define DIALECTS "ini-php, ini-mysql, ini-uwsgi, ini-supervisord or ini-python"

enum dialect { STRICT, COMMON, PHP, MYSQL, UWSGI, SUPERVISORD, PYTHON, DIALECT_COUNT };

static const struct {
    const char *program;
    enum docfile_format format;
    /* Values continue on indented lines, and ":" also ends a name. */
    bool like_configparser;
    const char *marks[5]; /* lines that start so suggest this dialect */
} dialects[DIALECT_COUNT] = {
    [STRICT] = { NULL, DOCFILE_INI, true, { NULL } },
    [COMMON] = { NULL, DOCFILE_INI, true, { NULL } },
    [PHP] = { "PHP", DOCFILE_INI_PHP, false, { "[PHP]", "php_value[", "php_admin_", "php_flag[" } },
    [MYSQL] = { "MySQL", DOCFILE_INI_MYSQL, false, { "[mysqld", "[mariadb", "!include" } },
    [UWSGI] = { "uWSGI", DOCFILE_INI_UWSGI, false, { "[uwsgi]" } },
    [SUPERVISORD] = { "supervisord",
                      DOCFILE_INI_SUPERVISORD,
                      true,
                      { "[supervisord]", "[program:", "[eventlistener:", "[fcgi-program:" } },
    [PYTHON] = { "Python", DOCFILE_INI_PYTHON, true, { NULL } },
};

struct ini {
    struct docfile_reader *r;
    enum dialect dialect;
    struct span rest; /* the text after the current line */
    struct docfile_node *root, *section;
    struct docfile_node *entry; /* the entry whose value may continue on the next line, or NULL */
    struct buf value;
    /* Indentation of the entry's first line, and the number of blank lines since its last line. */
    size_t indent, blank_lines;
    unsigned guessed; /* a bit for each enum guess that has had its warning */
};

/* ---- text ---- */

static bool is_blank(uint8_t c)
{
    return c == ' ' || (c >= '\t' && c <= '\r');
}

static struct span trim(struct span s)
{
    while (s.len && is_blank(s.data[0]))
        s = span_from(s, 1);
    while (s.len && is_blank(s.data[s.len - 1]))
        s.len--;
    return s;
}

/* Returns the text before the first of these characters. */
static struct span before(struct span s, const char *characters)
{
    size_t len = 0;
    while (len < s.len && !strchr(characters, s.data[len]))
        len++;
    return span_of(s.data, len);
}

static struct span take_line(struct span *rest)
{
    struct span line = before(*rest, "\r\n");
    *rest = span_from(*rest, line.len);
    *rest = span_from(*rest, span_starts(*rest, SPAN("\r\n")) ? 2 : rest->len > 0);
    return line;
}

static bool ends_with(struct span s, uint8_t c)
{
    return s.len && s.data[s.len - 1] == c;
}

static bool is_quote(uint8_t c)
{
    return c == '"' || c == '\'';
}

static bool is_quoted(struct span s)
{
    return s.len > 1 && is_quote(s.data[0]) && ends_with(s, s.data[0]);
}

static bool is_comment_or_empty(struct span s)
{
    s = trim(s);
    return !s.len || s.data[0] == ';' || s.data[0] == '#';
}

static bool starts_with_any(struct span s, const char *const *prefixes)
{
    while (*prefixes && !span_starts(s, span_text(*prefixes)))
        prefixes++;
    return *prefixes != NULL;
}

/* Returns the offset of the first ";" or "#" after a blank, or s.len. Reading the byte before s is
 * safe, because a blank, "=" or ":" always precedes a value in the file. */
static size_t find_comment(struct span s)
{
    const uint8_t *c = s.data;
    while (c < s.data + s.len && !((*c == ';' || *c == '#') && is_blank(c[-1])))
        c++;
    return (size_t)(c - s.data);
}

/* ---- doubts ---- */

enum guess { GUESS_QUOTES, GUESS_COMMENT, GUESS_HASH, GUESS_BARE, GUESS_LIST };

/* Warns of the first line that needs this guess. Returns false in the strict dialect. */
static bool guess(struct ini *f, enum guess which, const uint8_t *at)
{
    static const char *const texts[] = {
        [GUESS_QUOTES] = "quotes around values are removed",
        [GUESS_COMMENT] = "comments after values are removed",
        [GUESS_HASH] = "a # that starts a value is kept",
        [GUESS_BARE] = "names without a value are true",
        [GUESS_LIST] = "repeated names become lists",
    };
    if (f->dialect == COMMON && !(f->guessed & 1U << which))
        docfile_warn(f->r, at, "%s; for one program's rules, use the format " DIALECTS,
                     texts[which]);
    f->guessed |= 1U << which;
    return f->dialect != STRICT || docfile_fail(f->r, at, "this is not strict INI");
}

static bool disagree(struct ini *f, const uint8_t *at, const char *question)
{
    return docfile_fail(f->r, at, "INI parsers disagree on whether %s; use the format " DIALECTS,
                        question);
}

/* Refuses non-ASCII white space at either end of a name or value. Python strips it, but other
 * parsers keep it. */
static bool check_edges(struct ini *f, struct span s)
{
    uint32_t c = 0;
    for (size_t i = 0, n; i < s.len && (n = utf8_decode(span_from(s, i), &c)) > 0; i += n) {
        bool is_space = c == 0x85 || c == 0xa0 || c == 0x1680 || (c >= 0x2000 && c <= 0x200a) ||
                        c == 0x2028 || c == 0x2029 || c == 0x202f || c == 0x205f || c == 0x3000;
        if (is_space && (i == 0 || i + n == s.len))
            return docfile_fail(f->r, s.data + i,
                                "INI parsers disagree on whether U+%04X is a space; remove it", c);
    }
    return true;
}

/* ---- values: each function appends to f->value ---- */

static bool append_text(struct ini *f, struct span s)
{
    buf_span(&f->value, s);
    return check_edges(f, s);
}

static bool append_unquoted(struct ini *f, struct span s)
{
    size_t end = find_comment(s);
    bool is_word = end + 1 < s.len && s.data[end] == '#' && !is_blank(s.data[end + 1]);
    if (is_word && end)
        return disagree(f, s.data + end, "this starts a comment");
    if (is_word) { /* as in "color = #fff" */
        if (!guess(f, GUESS_HASH, s.data))
            return false;
        end = 1 + find_comment(span_from(s, 1));
    }
    if (end < s.len && !guess(f, GUESS_COMMENT, s.data + end))
        return false;
    s = trim(span_of(s.data, end));
    if (ends_with(s, '\\'))
        return disagree(f, s.data + s.len - 1, "this backslash continues the line");
    return append_text(f, s);
}

static bool append_common(struct ini *f, struct span s)
{
    const uint8_t *close =
        s.len && is_quote(s.data[0]) ? memchr(s.data + 1, s.data[0], s.len - 1) : NULL;
    struct span after = close ? span_from(s, (size_t)(close + 1 - s.data)) : SPAN_NONE;
    /* The strict dialect keeps a value such as "a";b as it is. */
    if (!close || !is_comment_or_empty(after) || (f->dialect == STRICT && !is_quoted(s)))
        return is_quoted(trim(span_of(s.data, find_comment(s))))
                   ? disagree(f, s.data, "these quotes belong to the value")
                   : append_unquoted(f, s);
    struct span inner = span_of(s.data + 1, (size_t)(close - s.data) - 1);
    if (span_contains(inner, SPAN("\\\\")) || ends_with(inner, '\\'))
        return disagree(f, s.data, "a backslash in quotes is an escape");
    buf_span(&f->value, inner);
    return guess(f, GUESS_QUOTES, s.data) &&
           (!after.len || guess(f, GUESS_COMMENT, trim(after).data));
}

/* Appends the string whose opening quote starts *s, and removes it from *s. */
static bool take_php_string(struct ini *f, struct span *s)
{
    for (size_t i = 1; i < s->len; i++) {
        uint8_t c = s->data[i];
        if (c == s->data[0]) {
            *s = span_from(*s, i + 1);
            return true;
        }
        bool escapes =
            s->data[0] == '"' && c == '\\' && i + 1 < s->len && strchr("\"\\$", s->data[i + 1]);
        /* PHP keeps the last backslash of a path such as "C:\dir\" at the end of a line. */
        if (escapes && (s->data[i + 1] != '"' ||
                        (i + 2 < s->len && s->data[i + 2] != '\n' && s->data[i + 2] != '\r')))
            c = s->data[++i];
        buf_u8(&f->value, c);
    }
    return docfile_fail(f->r, s->data, "this quote is not closed");
}

/* A string may go over several lines, so this also moves f->rest. */
static bool append_php(struct ini *f, struct span line)
{
    struct span s = span_of(line.data, (size_t)(f->rest.data + f->rest.len - line.data));
    size_t strings = 0;
    const uint8_t *first_end = NULL;
    while (s.len && !strchr(";\r\n", s.data[0])) {
        if (!is_quote(s.data[0]))
            s = span_from(s, 1);
        else if (!take_php_string(f, &s))
            return false;
        else if (!strings++)
            first_end = s.data;
    }
    struct span written = trim(span_of(line.data, (size_t)(s.data - line.data)));
    f->rest = s;
    (void)take_line(&f->rest);
    if (strings == 1 && is_quote(written.data[0]) && first_end == written.data + written.len)
        return true;
    if (strings)
        docfile_warn(f->r, line.data, "PHP joins the parts of this value; it is kept as written");
    else if (find_comment(written) < written.len)
        docfile_warn(f->r, line.data, "PHP reads # as part of the value, not as a comment");
    buf_reset(&f->value);
    return append_text(f, written);
}

static struct span without_mysql_comment(struct span s)
{
    uint8_t quote = 0;
    size_t end = 0;
    for (bool escaped = false; end < s.len && (quote || s.data[end] != '#'); end++) {
        uint8_t c = s.data[end];
        if (is_quote(c) && !escaped)
            quote = !quote ? c : quote == c ? 0 : quote;
        escaped = quote && c == '\\' && !escaped;
    }
    return trim(span_of(s.data, end));
}

static bool append_mysql(struct ini *f, struct span s)
{
    static const char names[] = "ntrbs\"'\\", meanings[] = "\n\t\r\b \"'\\";
    if (is_quoted(s))
        s = span_of(s.data + 1, s.len - 2);
    for (size_t i = 0; i < s.len; i++) {
        const char *name = s.data[i] == '\\' && i + 1 < s.len ? strchr(names, s.data[i + 1]) : NULL;
        buf_u8(&f->value, name ? (uint8_t)meanings[name - names] : s.data[i]);
        i += name != NULL;
    }
    return true;
}

static bool append_value(struct ini *f, struct span s, bool first_line)
{
    size_t comment = find_comment(s);
    f->blank_lines = 0;
    if (f->dialect == PHP)
        return append_php(f, s);
    if (f->dialect == STRICT || f->dialect == COMMON)
        return first_line ? append_common(f, s) : append_unquoted(f, s);
    if (f->dialect == SUPERVISORD)
        return append_text(f, trim(span_of(s.data, comment)));
    if (comment < s.len && f->dialect != PYTHON && !is_quoted(s))
        docfile_warn(f->r, s.data + comment, "%s reads this as part of the value, not as a comment",
                     dialects[f->dialect].program);
    return f->dialect == MYSQL ? append_mysql(f, s) : append_text(f, s);
}

/* ---- names ---- */

static bool keeps_every_value(const struct ini *f, struct span name)
{
    static const char *const mysql[] = { "replicate",
                                         "binlog-do-db",
                                         "binlog_do_db",
                                         "binlog-ignore",
                                         "binlog_ignore",
                                         "plugin-load-add",
                                         "plugin_load_add",
                                         "ignore-db-dir",
                                         "ignore_db_dir",
                                         "ignore-table",
                                         "ignore_table",
                                         "performance-schema-instrument",
                                         "performance_schema_instrument",
                                         NULL };
    if (f->dialect == PHP)
        return span_is(name, "extension") || span_is(name, "zend_extension");
    return f->dialect == MYSQL ? starts_with_any(name, mysql) : f->dialect != SUPERVISORD;
}

/* Returns the node for a value of `name`. In a repetition, the dialect decides which that is. */
static struct docfile_node *add_name(struct ini *f, struct docfile_node *parent, struct span name)
{
    struct docfile_node *node = docfile_find_child(parent, name);
    if (f->dialect == UWSGI && (span_is(name, "endif") || span_is(name, "endfor"))) {
        docfile_fail(f->r, name.data,
                     "uWSGI's conditions and loops depend on the order of lines, which configs "
                     "lack; store the whole file as one config");
        return NULL;
    }
    if (!node || f->dialect == STRICT || f->dialect == PYTHON)
        return docfile_add_child(f->r, parent, name, name.data);
    if (keeps_every_value(f, name))
        return guess(f, GUESS_LIST, name.data) ? docfile_repeat(f->r, node, name.data) : NULL;
    docfile_warn(f->r, name.data, "%.*s is repeated; as in %s, the last value counts",
                 SPAN_ARG(utf8_truncate(name, DOCFILE_QUOTED_BYTES_MAX)),
                 dialects[f->dialect].program);
    return node;
}

/* Adds PHP's name[] to a list, and name[key] to an object. */
static struct docfile_node *add_php_element(struct ini *f, struct span whole)
{
    struct span name = before(whole, "[");
    struct span key = trim(span_of(name.data + name.len + 1, whole.len - name.len - 2));
    enum docfile_kind kind = key.len ? NODE_OBJECT : NODE_ARRAY;
    struct docfile_node *all = docfile_find_child(f->section, trim(name));
    if (!all || all->kind != kind) {
        all = docfile_add_child(f->r, f->section, trim(name), whole.data);
        if (!all)
            return NULL;
        all->kind = (uint8_t)kind;
    }
    if (!key.len)
        return docfile_add_child(f->r, all, SPAN_NONE, whole.data);
    return add_name(f, all, is_quoted(key) ? span_of(key.data + 1, key.len - 2) : key);
}

/* ---- lines ---- */

static void finish_entry(struct ini *f)
{
    if (f->entry)
        docfile_set_value(f->r, f->entry, NODE_STRING, buf_all(&f->value));
    f->entry = NULL;
    buf_reset(&f->value);
}

static bool continue_entry(struct ini *f, struct span line)
{
    if (!dialects[f->dialect].like_configparser ||
        (f->dialect <= COMMON && f->value.len && f->value.data[0] != '\n' &&
         memchr(line.data, '=', line.len)))
        return disagree(f, line.data, "this indented line continues the value above");
    for (size_t i = 0; i <= f->blank_lines; i++)
        buf_u8(&f->value, '\n');
    return append_value(f, line, false);
}

static bool read_section(struct ini *f, struct span line)
{
    bool strict = f->dialect == STRICT;
    size_t end = before(line, "]").len;
    if (!strict && end < line.len && is_comment_or_empty(span_from(line, end + 1)))
        line.len = end + 1;
    if (line.len < 3 || !ends_with(line, ']'))
        return docfile_fail(f->r, line.data, "a section is [NAME], alone on its line");
    struct span name = span_of(line.data + 1, line.len - 2);
    f->section = docfile_find_child(f->root, name);
    if (!f->section || f->section->kind != NODE_OBJECT || strict || f->dialect == PYTHON)
        f->section = docfile_add_child(f->r, f->root, name, line.data);
    return f->section != NULL;
}

static bool read_bare_name(struct ini *f, struct span line)
{
    if (f->dialect == PHP) {
        docfile_warn(f->r, line.data, "this line has no value, and is skipped as in PHP");
        return true;
    }
    /* A line of several words is more likely a mistake than a name. */
    if (f->dialect == SUPERVISORD || before(line, " \t").len < line.len)
        return docfile_fail(f->r, line.data, "this is not NAME = value, a [section] or a comment");
    struct docfile_node *node = add_name(f, f->section, line);
    if (node)
        docfile_set_value(f->r, node, NODE_JSON, SPAN("true"));
    return node && guess(f, GUESS_BARE, line.data) && check_edges(f, line);
}

static bool read_entry(struct ini *f, struct span line)
{
    size_t end = before(line, dialects[f->dialect].like_configparser ? "=:" : "=").len;
    if (!end)
        return docfile_fail(f->r, line.data, "this is not NAME = value, a [section] or a comment");
    /* As in "quiet ; level=1", a comment may hide the separator. */
    size_t name_end = 1 + find_comment(span_of(line.data + 1, end - 1));
    if (f->dialect == STRICT || f->dialect == PYTHON || f->dialect == UWSGI)
        name_end = end;
    struct span name = trim(span_of(line.data, name_end));
    if (end == line.len || name_end < end)
        return read_bare_name(f, name);
    struct span value = trim(span_from(line, end + 1));
    if (f->dialect <= COMMON && line.data[end] == ':' && value.len &&
        !is_blank(line.data[end + 1]) && memchr(value.data, '=', value.len))
        return disagree(f, line.data + end, "this colon ends the name");
    bool is_element = f->dialect == PHP && ends_with(name, ']') && memchr(name.data, '[', name.len);
    f->entry = is_element ? add_php_element(f, name) : add_name(f, f->section, name);
    return f->entry && check_edges(f, name) && append_value(f, value, true);
}

static bool read_line(struct ini *f, struct span whole)
{
    struct span line = trim(whole);
    size_t indent = (size_t)(line.data - whole.data);
    f->blank_lines += !line.len;
    if (is_comment_or_empty(line))
        return true;
    /* In a dialect that was only guessed, an indented line without "=" may be a continuation. */
    bool may_continue = dialects[f->dialect].like_configparser ||
                        (f->r->options.format == DOCFILE_INI && line.data[0] != '[' &&
                         !memchr(line.data, '=', line.len));
    if (f->entry && indent > f->indent && may_continue)
        return continue_entry(f, line);
    finish_entry(f);
    f->indent = indent;
    if (f->dialect == MYSQL && span_starts(line, SPAN("!include"))) {
        docfile_warn(f->r, line.data, "this line is skipped; import the files that it includes");
        return true;
    }
    if (line.data[0] == '[')
        return read_section(f, line);
    return read_entry(f, f->dialect == MYSQL ? without_mysql_comment(line) : line);
}

/* ---- files ---- */

static bool read_as(struct docfile_reader *r, enum dialect dialect, struct docfile_node *root)
{
    struct ini f = { .r = r, .dialect = dialect, .rest = r->text, .root = root, .section = root };
    bool good = true;
    buf_open(&f.value, r->arena->alloc);
    while (f.rest.len && good)
        good = read_line(&f, take_line(&f.rest));
    finish_entry(&f);
    buf_close(&f.value);
    return good;
}

/* Returns the dialect that the file's lines suggest, or COMMON if they suggest none or several. */
static enum dialect recognize(struct span text)
{
    enum dialect found = COMMON;
    while (text.len) {
        struct span line = trim(take_line(&text)), name = trim(before(line, "=;#"));
        for (enum dialect d = PHP; d < DIALECT_COUNT; d++) {
            bool is_list = d == PHP && name.len > 2 && name.len < line.len &&
                           span_is(span_from(name, name.len - 2), "[]");
            if (!is_list && !starts_with_any(line, dialects[d].marks))
                continue;
            if (found != COMMON && found != d)
                return COMMON;
            found = d;
        }
    }
    return found;
}

/* Returns the file's JSON in this dialect, or an empty span. Leaves no error and no warning. */
static struct span try_dialect(const struct docfile_reader *r, enum dialect dialect)
{
    struct docfile out = { 0 };
    struct docfile_reader trial = {
        .options = r->options, .out = &out, .arena = r->arena, .text = r->text
    };
    struct docfile_node root = docfile_new_root();
    struct buf json;
    buf_open(&json, r->arena->alloc);
    arena_open(&trial.scratch, r->arena->alloc);
    if (read_as(&trial, dialect, &root))
        docfile_write_node(&root, &json);
    arena_close(&trial.scratch);
    return arena_take(r->arena, &json);
}

bool docfile_read_ini(struct docfile_reader *r, struct docfile_node *root)
{
    for (enum dialect d = PHP; d < DIALECT_COUNT; d++)
        if (r->options.format == dialects[d].format)
            return read_as(r, d, root);
    enum dialect likely = recognize(r->text);
    const char *program = dialects[likely].program;
    const char *format = docfile_format_name(dialects[likely].format);
    struct span strict = try_dialect(r, STRICT);
    if (!strict.len) {
        if (program)
            docfile_warn(r, NULL, "the file is read as %s reads it, in the format %s", program,
                         format);
        return read_as(r, likely, root);
    }
    if (program && !span_equal(strict, try_dialect(r, likely)))
        docfile_warn(r, NULL, "%s reads this file differently; for its rules, use the format %s",
                     program, format);
    docfile_set_value(r, root, NODE_JSON, strict);
    return true;
}
