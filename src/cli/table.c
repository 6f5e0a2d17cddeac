/* Prints rows at once to a pipe, or collects them to align their columns on a terminal. */
#include "cli/table.h"
#include <ctype.h>
#include <locale.h>
#include <stdarg.h>
#include <stdlib.h>
#include <time.h>
#include <wchar.h>
#include "base/check.h"
#include "base/number.h"
#include "base/text.h"
#include "base/time.h"
#include "cli/output.h"

struct table {
    const struct column *columns;
    /* `next` is the first column that the next table_add_cell call may fill. */
    size_t n_columns, next;
    struct buf row[TABLE_COLUMNS_MAX]; /* the cells of the current row */
    /* The following fields are used only when printing to a terminal. */
    struct buf cells; /* the escaped cells of all finished rows, each ending with NUL */
    size_t widths[TABLE_COLUMNS_MAX];
    bool filled[TABLE_COLUMNS_MAX];
    locale_t utf8; /* for wcwidth; 0 if the system has no such locale */
};

/* ---- a pipe ---- */

static void print_for_pipe(const char *layout, struct span cell)
{
    const char *percent = strchr(layout, '%');
    char *rest;
    CHECK(percent);
    long width = strtol(percent + 1, &rest, 10);
    CHECK(*rest == 's');
    int padding = (size_t)labs(width) > cell.len ? (int)((size_t)labs(width) - cell.len) : 0;
    printf("%.*s%*s", (int)(percent - layout), layout, width > 0 ? padding : 0, "");
    write_bytes(cell);
    printf("%*s%s", width < 0 ? padding : 0, "", rest + 1);
}

static void print_pipe_heading(const struct column *columns, const char *line)
{
    for (const struct column *c = columns; !line[0] && (c->heading || c->pipe); c++)
        if (c->heading && c->pipe && !c->optional)
            print_for_pipe(c->pipe, span_text(c->heading));
    puts(line);
}

/* ---- a terminal ---- */

void table_format_size(int64_t bytes, struct buf *out)
{
    static const char units[] = "KMGTPE";
    double size = (double)bytes / 1024;
    size_t unit = 0;
    for (; size >= 1023.95; unit++)
        size /= 1024;
    if (bytes < 1024)
        buf_format(out, "%lld B", (long long)bytes);
    else
        buf_format(out, "%.1f %ciB", size, units[unit]);
}

static void append_sizes(struct span cell, struct buf *out)
{
    while (cell.len) {
        size_t digits = 0;
        int64_t bytes;
        while (digits < cell.len && isdigit(cell.data[digits]))
            digits++;
        struct span part = span_of(cell.data, digits ? digits : 1);
        if (digits && number_read(part, &bytes))
            table_format_size(bytes, out);
        else
            buf_span(out, part);
        cell = span_from(cell, part.len);
    }
}

static bool append_time(struct span cell, struct buf *out)
{
    char text[64];
    struct tm local;
    int64_t ms;
    if (!rfc3339_parse(cell, &ms) && !number_read(cell, &ms))
        return false;
    time_t seconds = (time_t)(ms / 1000);
    if (!localtime_r(&seconds, &local) ||
        !strftime(text, sizeof(text), "%Y-%m-%d %H:%M:%S %Z", &local))
        return false;
    buf_text(out, text);
    return true;
}

/* Appends a cell's text with control characters escaped. That includes newlines and tabs, so that a
 * value cannot forge a row or a column. */
static void append_escaped(struct span text, struct buf *out)
{
    while (text.len) {
        size_t n = 0;
        while (n < text.len && text.data[n] != '\n' && text.data[n] != '\t')
            n++;
        struct span part = span_of(text.data, n);
        terminal_escape_controls(&part, out);
        /* Any bytes left in `part` are an incomplete UTF-8 character. Print them in hex. */
        for (size_t i = 0; i < part.len; i++)
            buf_format(out, "\\x%02x", part.data[i]);
        if (n < text.len)
            buf_text(out, text.data[n++] == '\n' ? "\\n" : "\\t");
        text = span_from(text, n);
    }
}

/* The number of terminal columns that escaped text occupies. */
static size_t display_width(const struct table *t, struct span text)
{
    locale_t before = uselocale(t->utf8);
    size_t width = 0;
    while (text.len) {
        uint32_t code = 0;
        size_t n = utf8_decode(text, &code);
        int columns = n ? wcwidth((wchar_t)code) : 1;
        width += columns < 0 ? 1 : (size_t)columns;
        text = span_from(text, n ? n : 1);
    }
    uselocale(before);
    return width;
}

static void collect(struct table *t, size_t column, enum column_kind kind, struct span cell)
{
    struct buf readable;
    size_t start = t->cells.len;
    buf_open(&readable, &cli_heap);
    if (!cell.len)
        buf_u8(&readable, '-');
    else if (kind == COLUMN_SIZE)
        append_sizes(cell, &readable);
    else if (kind != COLUMN_TIME || !append_time(cell, &readable))
        buf_span(&readable, cell);
    append_escaped(buf_all(&readable), &t->cells);
    buf_close(&readable);
    size_t width = display_width(t, span_from(buf_all(&t->cells), start));
    if (width > t->widths[column] && width <= TABLE_WIDTH_MAX)
        t->widths[column] = width;
    buf_u8(&t->cells, 0);
}

/* Stores in `order` the indexes of the columns that a terminal shows, from left to right. Returns
 * how many there are. */
static size_t shown_columns(const struct table *t, size_t order[TABLE_COLUMNS_MAX])
{
    size_t n = 0;
    for (int last = 0; last < 2; last++)
        for (size_t i = 0; i < t->n_columns; i++) {
            const struct column *c = &t->columns[i];
            if (c->heading && c->last == (last == 1) && (!c->optional || t->filled[i]))
                order[n++] = i;
        }
    return n;
}

static void print_aligned(const struct table *t)
{
    size_t order[TABLE_COLUMNS_MAX], n = shown_columns(t, order);
    for (size_t at = 0; at < t->cells.len;) {
        struct span row[TABLE_COLUMNS_MAX] = { 0 };
        for (size_t i = 0; i < t->n_columns; i++) {
            row[i] = span_text((const char *)t->cells.data + at);
            at += row[i].len + 1;
        }
        for (size_t k = 0; k < n; k++) {
            size_t width = display_width(t, row[order[k]]), wanted = t->widths[order[k]];
            write_bytes(row[order[k]]);
            if (k + 1 < n)
                printf("%*s", 2 + (int)(wanted > width ? wanted - width : 0), "");
        }
        putchar('\n');
    }
}

/* ---- rows ---- */

struct table *table_open(const struct column *columns, const char *header_if_piped)
{
    struct table *t = mem_zero(&cli_heap, sizeof(*t));
    t->columns = columns;
    for (; columns[t->n_columns].heading || columns[t->n_columns].pipe; t->n_columns++) {
        CHECK(t->n_columns < TABLE_COLUMNS_MAX);
        buf_open(&t->row[t->n_columns], &cli_heap);
    }
    buf_open(&t->cells, &cli_heap);
    if (!terminal_stdout_is_tty()) {
        if (header_if_piped)
            print_pipe_heading(columns, header_if_piped);
        return t;
    }
    t->utf8 = newlocale(LC_CTYPE_MASK, "C.UTF-8", (locale_t)0);
    for (size_t i = 0; i < t->n_columns; i++)
        collect(t, i, COLUMN_TEXT, span_text(columns[i].heading ? columns[i].heading : ""));
    return t;
}

struct buf *table_add_cell_buffer(struct table *t)
{
    while (t->next < t->n_columns && t->columns[t->next].field)
        t->next++;
    CHECK(t->next < t->n_columns);
    return &t->row[t->next++];
}

void table_add_bytes_cell(struct table *t, struct span bytes)
{
    buf_span(table_add_cell_buffer(t), bytes);
}

void table_add_list_cell(struct table *t, const json_t *strings)
{
    struct buf *cell = table_add_cell_buffer(t);
    for (size_t i = 0; i < json_array_size(strings); i++) {
        const char *word = json_string_value(json_array_get(strings, i));
        buf_format(cell, "%s%s", i ? " " : "", word ? word : "");
    }
}

void table_add_cell(struct table *t, const char *format, ...)
{
    va_list args;
    char *text;
    va_start(args, format);
    int n = vasprintf(&text, format, args);
    va_end(args);
    CHECK(n >= 0);
    table_add_bytes_cell(t, span_of(text, (size_t)n));
    free(text);
}

static void append_field(const struct column *c, const json_t *item, struct buf *out)
{
    const json_t *v = json_object_get(item, c->field);
    if (json_string_length(v) && c->kind == COLUMN_ENVIRONMENT)
        buf_span(out, cli_short_environment(jsonr_string_to_span(v)));
    else if (json_string_length(v))
        buf_span(out, jsonr_string_to_span(v));
    else if (v && !json_is_null(v) && !json_is_string(v))
        jsonr_write_lossless(v, out);
    else if (c->otherwise)
        buf_text(out, c->otherwise);
    else if (c->kind == COLUMN_NUMBER)
        buf_u8(out, '0');
}

void table_end_row(struct table *t, const json_t *item)
{
    bool terminal = terminal_stdout_is_tty();
    for (size_t i = 0; i < t->n_columns; i++) {
        const struct column *c = &t->columns[i];
        if (c->field)
            append_field(c, item, &t->row[i]);
        struct span cell = buf_all(&t->row[i]);
        t->filled[i] = t->filled[i] || cell.len;
        if (terminal)
            collect(t, i, c->kind, c->heading ? cell : SPAN_NONE);
        else if (c->pipe && (cell.len || !c->optional))
            print_for_pipe(c->pipe, cell);
        buf_reset(&t->row[i]);
    }
    if (!terminal)
        putchar('\n');
    t->next = 0;
}

void table_close(struct table *t)
{
    if (!t)
        return;
    print_aligned(t);
    if (t->utf8)
        freelocale(t->utf8);
    for (size_t i = 0; i < t->n_columns; i++)
        buf_close(&t->row[i]);
    buf_close(&t->cells);
    mem_free(&cli_heap, t, sizeof(*t));
}

void table_print(const struct column *columns, const char *header_if_piped, const json_t *items,
                 void (*cells)(struct table *t, const json_t *item))
{
    struct table *t = table_open(columns, header_if_piped);
    for (size_t i = 0; i < json_array_size(items); i++) {
        if (cells)
            cells(t, json_array_get(items, i));
        table_end_row(t, json_array_get(items, i));
    }
    table_close(t);
}

void table_print_single_row(const struct column *columns, const json_t *item,
                            void (*cells)(struct table *t, const json_t *item))
{
    struct table *t = table_open(columns, NULL);
    if (cells)
        cells(t, item);
    table_end_row(t, item);
    table_close(t);
}
