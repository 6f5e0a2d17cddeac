/* table: the output of every command that lists something. A terminal gets headings, aligned
 * columns, and readable times and sizes. A pipe gets each cell unchanged. Scripts depend on the
 * layout of piped output, so each column declares that layout explicitly. */
#pragma once
#include "base/buf.h"
#include "wire/json/json.h"

enum {
    TABLE_COLUMNS_MAX = 16,
    TABLE_WIDTH_MAX = 160, /* a wider cell is printed whole, but does not widen its column */
};

enum column_kind {
    COLUMN_TEXT,
    COLUMN_NUMBER,      /* a missing field counts as 0 */
    COLUMN_TIME,        /* RFC 3339 or Unix milliseconds; a terminal shows local time */
    COLUMN_SIZE,        /* a terminal shows each number in the cell as a size, such as 1.5 MiB */
    COLUMN_ENVIRONMENT, /* a project's own environment gets its short name */
};

struct column {
    const char *heading; /* NULL if the column is printed only to a pipe */
    /* The printf format of a cell when output goes to a pipe. It has exactly one %s, %9s or %-9s,
     * and may have other text around that. NULL if the column is printed only on a terminal. */
    const char *pipe;
    /* The field of the row's JSON object to print. If NULL, table_add_cell supplies the cell. */
    const char *field;
    enum column_kind kind;
    const char *otherwise; /* replaces a missing or empty field */
    /* True to omit empty cells. In output to a pipe, an empty cell is omitted together with the
     * text around it. On a terminal, the whole column is omitted if all its cells are empty. */
    bool optional;
    /* On a terminal, print this column after all others. Use it for cells that can be long. */
    bool last;
};

struct table;

/* Pass this as `header_if_piped` to table_open to start piped output with a row of column
 * headings. */
#define TABLE_HEADINGS ""

/* Starts a table. `columns` ends with an empty entry. Output to a pipe begins with the line
 * header_if_piped, unless that is NULL. */
struct table *table_open(const struct column *columns, const char *header_if_piped);
/* The table_add_* functions fill the columns that have no `field`, one column per call and in
 * order. Cells that are not filled stay empty. */
void table_add_cell(struct table *t, const char *format, ...) __attribute__((format(printf, 2, 3)));
void table_add_bytes_cell(struct table *t, struct span bytes);
void table_add_list_cell(struct table *t, const json_t *strings); /* an array, joined by spaces */
/* Adds a cell, and returns the buffer to which the caller appends the cell's text. */
struct buf *table_add_cell_buffer(struct table *t);
/* Ends a row. Columns that have a `field` take their cells from `item`, which may be NULL. */
void table_end_row(struct table *t, const json_t *item);
/* Prints the rows that were buffered for a terminal, and frees the table. t may be NULL. */
void table_close(struct table *t);
/* Prints a table with a row for each item of a JSON array. The optional callback `cells` is called
 * for each item, to fill the columns whose `field` is NULL. */
void table_print(const struct column *columns, const char *header_if_piped, const json_t *items,
                 void (*cells)(struct table *t, const json_t *item));
/* Like table_print, for a single item. */
void table_print_single_row(const struct column *columns, const json_t *item,
                            void (*cells)(struct table *t, const json_t *item));

/* Appends a size such as "512 B" or "1.5 MiB". */
void table_format_size(int64_t bytes, struct buf *out);
