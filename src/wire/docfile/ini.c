/* Reads INI files as Python's configparser does without interpolation, but keeps the case of names
 * and allows names before the first section. INI has no standard, so a line that other common
 * parsers (PHP, git, systemd, Windows) read differently is refused. */
#include "base/text.h"
#include "wire/docfile/docfile_int.h"

struct ini {
    struct docfile_reader *r;
    struct docfile_node *root, *section;
    struct docfile_node *entry; /* the entry whose value may continue on the next line, or NULL */
    struct buf value;
    /* Indentation of the entry's first line, and the number of blank lines since its last line. */
    size_t indent, blank_lines;
};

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

static void finish_entry(struct ini *f)
{
    if (f->entry)
        docfile_set_value(f->r, f->entry, NODE_STRING, buf_all(&f->value));
    f->entry = NULL;
    buf_reset(&f->value);
}

/* Appends s to the current value. Reading the byte before s is safe, because a blank, "=" or ":"
 * always precedes s in the file. */
static bool append_value(struct ini *f, struct span s)
{
    for (const uint8_t *c = s.data; c < s.data + s.len; c++)
        if ((*c == ';' || *c == '#') && is_blank(c[-1]))
            return docfile_fail(f->r, c,
                                "INI parsers disagree on whether this starts a comment; put a "
                                "comment on its own line");
    if (s.len && s.data[s.len - 1] == '\\')
        return docfile_fail(f->r, s.data + s.len - 1,
                            "INI parsers disagree on whether this backslash continues the line");
    buf_span(&f->value, s);
    f->blank_lines = 0;
    return check_edges(f, s);
}

static bool continue_entry(struct ini *f, struct span line)
{
    if (f->value.len && f->value.data[0] != '\n' && memchr(line.data, '=', line.len))
        return docfile_fail(f->r, line.data,
                            "this indented line may be a name or continue the value above; indent "
                            "all names of a section alike");
    for (size_t i = 0; i <= f->blank_lines; i++)
        buf_u8(&f->value, '\n');
    return append_value(f, line);
}

static bool read_section(struct ini *f, struct span line)
{
    if (line.len < 3 || line.data[line.len - 1] != ']')
        return docfile_fail(f->r, line.data, "a section is [NAME], alone on its line");
    f->section = docfile_add_child(f->r, f->root, span_of(line.data + 1, line.len - 2), line.data);
    return f->section != NULL;
}

static bool read_entry(struct ini *f, struct span line)
{
    size_t end = 0;
    while (end < line.len && line.data[end] != '=' && line.data[end] != ':')
        end++;
    if (!end || end == line.len)
        return docfile_fail(f->r, line.data, "this is not NAME = value, a [section] or a comment");
    struct span value = trim(span_from(line, end + 1));
    if (line.data[end] == ':' && value.len && !is_blank(line.data[end + 1]) &&
        memchr(value.data, '=', value.len))
        return docfile_fail(f->r, line.data + end,
                            "INI parsers disagree on whether this colon ends the name");
    if (value.len > 1 && strchr("\"'", value.data[0]) && value.data[value.len - 1] == value.data[0])
        return docfile_fail(
            f->r, value.data,
            "INI parsers disagree on whether quotes belong to a value; remove them");
    struct span name = trim(span_of(line.data, end));
    f->entry = docfile_add_child(f->r, f->section, name, line.data);
    return f->entry && check_edges(f, name) && append_value(f, value);
}

static bool read_line(struct ini *f, struct span whole)
{
    struct span line = trim(whole);
    size_t indent = (size_t)(line.data - whole.data);
    f->blank_lines += !line.len;
    if (!line.len || line.data[0] == ';' || line.data[0] == '#')
        return true;
    if (f->entry && indent > f->indent)
        return continue_entry(f, line);
    finish_entry(f);
    f->indent = indent;
    return line.data[0] == '[' ? read_section(f, line) : read_entry(f, line);
}

bool docfile_read_ini(struct docfile_reader *r, struct docfile_node *root)
{
    struct ini f = { .r = r, .root = root, .section = root };
    bool good = true;
    buf_open(&f.value, r->arena->alloc);
    for (struct span rest = r->text; rest.len && good;) {
        size_t len = 0;
        while (len < rest.len && rest.data[len] != '\n' && rest.data[len] != '\r')
            len++;
        good = read_line(&f, span_of(rest.data, len));
        rest = span_from(rest, len);
        rest = span_from(rest, span_starts(rest, SPAN("\r\n")) ? 2 : rest.len > 0);
    }
    finish_entry(&f);
    buf_close(&f.value);
    return good;
}
