/* terminal: safe output to terminals. User-supplied text may contain escape sequences that change a
 * terminal's title, write to its clipboard, hide lines or reverse them; none of these reach the
 * terminal. Output to a pipe or a file is not changed. */
#pragma once
#include <stdbool.h>
#include "base/buf.h"
#include "base/span.h"

/* Makes stdout and stderr, if they are terminals, print control characters other than newline and
 * tab as \xNN or \uNNNN. Call it once, before any output. */
void terminal_start_escaping(void);
/* Appends *bytes to out, writing control characters other than newline and tab as \xNN or \uNNNN.
 * An incomplete UTF-8 character at the end is left in *bytes for the next call. */
void terminal_escape_controls(struct span *bytes, struct buf *out);

/* Prepares text for a table cell or a single line. If stdout is a terminal, newlines and tabs are
 * escaped too, so that a value cannot forge a row. Returns one of a few rotating static buffers, or
 * the text itself. */
const char *terminal_escape_single_line(const char *text);

bool terminal_stdout_is_tty(void); /* true if stdout is a terminal */
/* Returns the number of columns to wrap text at: based on the terminal's width, or 80 without a
 * terminal. */
size_t terminal_width(void);
/* Prints a line, in bold if the terminal supports it and NO_COLOR is not set
 * (https://no-color.org). */
void terminal_print_heading(const char *text);
/* Text colors. The values are the ANSI color codes (parameters of ECMA-48's SGR sequence). */
enum terminal_color { TERMINAL_PLAIN, TERMINAL_RED = 31, TERMINAL_GREEN, TERMINAL_YELLOW };
/* Prints text, in color if the terminal supports it and NO_COLOR is not set. */
void terminal_print_colored(enum terminal_color color, struct span text);
