/* Escapes control characters in terminal output, and provides the terminal's width and bold
 * headings. */
#include "io/terminal/terminal.h"
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/ioctl.h>
#include <unistd.h>
#include "base/check.h"

enum { CELLS = 16, CELL_MAX = 2048, SUFFIX_BYTES = 8 };

static bool guarded; /* standard output is a terminal */

/* ---- characters ---- */

/* Decodes the first UTF-8 character into *out. Returns its length, 0 if it is invalid, or -1 if it
 * is incomplete. */
static int decode_utf8(struct span s, uint32_t *out)
{
    static const uint32_t least[] = { 0, 0, 0x80, 0x800, 0x10000 };
    uint8_t first = s.data[0];
    int n = first < 0x80 ? 1 : first < 0xc2 ? 0 : first < 0xe0 ? 2 : first < 0xf0 ? 3 : 4;
    if (n == 0 || first > 0xf4)
        return 0;
    uint32_t c = n == 1 ? first : first & (0xffu >> (n + 1));
    for (int i = 1; i < n; i++) {
        if ((size_t)i == s.len)
            return -1;
        if ((s.data[i] & 0xc0) != 0x80)
            return 0;
        c = c << 6 | (s.data[i] & 0x3f);
    }
    *out = c;
    return c >= least[n] && c <= 0x10ffff && (c < 0xd800 || c > 0xdfff) ? n : 0;
}

/* True for C0 and C1 controls (terminals obey both), line separators, and characters that change
 * the direction of the surrounding text (Unicode UAX #9). */
static bool is_control(uint32_t c)
{
    return (c < 0x20 && c != '\n' && c != '\t') || (c >= 0x7f && c < 0xa0) || c == 0x61c ||
           (c >= 0x200e && c <= 0x200f) || (c >= 0x2028 && c <= 0x202e) ||
           (c >= 0x2066 && c <= 0x2069);
}

void terminal_escape_controls(struct span *bytes, struct buf *out)
{
    while (bytes->len) {
        uint32_t c = 0;
        int n = decode_utf8(*bytes, &c);
        if (n < 0)
            return;
        if (n == 0 || (is_control(c) && c < 0x80))
            buf_format(out, "\\x%02x", bytes->data[0]);
        else if (is_control(c))
            buf_format(out, "\\u%04x", c);
        else
            buf_span(out, span_of(bytes->data, (size_t)n));
        *bytes = span_from(*bytes, n ? (size_t)n : 1);
    }
}

/* ---- stdout and stderr ---- */

struct stream {
    int fd;
    uint8_t left[4]; /* an incomplete UTF-8 character from the previous write */
    size_t n_left;
};

static void write_all(int fd, struct span s)
{
    while (s.len) {
        ssize_t n = write(fd, s.data, s.len);
        if (n <= 0)
            return; /* stop on any error, such as a closed terminal */
        s = span_from(s, (size_t)n);
    }
}

static ssize_t write_escaped(void *context, const char *data, size_t len)
{
    struct stream *s = context;
    struct alloc heap;
    struct buf in, out;
    alloc_heap(&heap);
    buf_open(&in, &heap);
    buf_open(&out, &heap);
    buf_put(&in, s->left, s->n_left);
    buf_put(&in, data, len);
    struct span rest = buf_all(&in);
    terminal_escape_controls(&rest, &out);
    CHECK(rest.len < sizeof(s->left));
    s->n_left = rest.len;
    if (rest.len)
        memcpy(s->left, rest.data, rest.len);
    write_all(s->fd, buf_all(&out));
    buf_close(&in);
    buf_close(&out);
    return (ssize_t)len;
}

static FILE *wrap_stream(FILE *plain, struct stream *s, int buffering)
{
    if (!isatty(s->fd))
        return plain;
    FILE *f = fopencookie(s, "w", (cookie_io_functions_t){ .write = write_escaped });
    CHECK(f && setvbuf(f, NULL, buffering, BUFSIZ) == 0);
    return f;
}

void terminal_start_escaping(void)
{
    static struct stream out = { .fd = STDOUT_FILENO }, err = { .fd = STDERR_FILENO };
    guarded = isatty(STDOUT_FILENO);
    stdout = wrap_stream(stdout, &out, _IOLBF);
    stderr = wrap_stream(stderr, &err, _IOLBF);
}

/* ---- columns ---- */

const char *terminal_escape_single_line(const char *text)
{
    static char cells[CELLS][CELL_MAX];
    static unsigned next;
    if (!guarded || !text || !text[strcspn(text, "\n\t")])
        return text;
    char *out = cells[next++ % CELLS];
    size_t n = 0;
    for (; *text && n < CELL_MAX - SUFFIX_BYTES; text++) {
        if (*text == '\n' || *text == '\t')
            out[n++] = '\\';
        out[n++] = *text == '\n' ? 'n' : *text == '\t' ? 't' : *text;
    }
    snprintf(out + n, SUFFIX_BYTES, "%s", *text ? "..." : "");
    return out;
}

/* ---- layout ---- */

bool terminal_stdout_is_tty(void)
{
    return guarded;
}

size_t terminal_width(void)
{
    /* The width is capped, because longer lines are hard to read. */
    enum { USUAL = 80, LEAST = 40, MOST = 110 };
    struct winsize size;
    if (!guarded || ioctl(STDOUT_FILENO, TIOCGWINSZ, &size) != 0 || size.ws_col < LEAST)
        return USUAL;
    return size.ws_col < MOST ? size.ws_col : MOST;
}

static bool has_styles(void)
{
    const char *none = getenv("NO_COLOR"), *kind = getenv("TERM");
    return guarded && !(none && none[0]) && kind && strcmp(kind, "dumb") != 0;
}

void terminal_print_heading(const char *text)
{
    bool bold = has_styles();
    /* Flushes first, because the escape sequences for bold are written directly to the descriptor,
     * bypassing stdout's escaping. */
    fflush(stdout);
    if (bold)
        write_all(STDOUT_FILENO, SPAN("\x1b[1m"));
    fputs(text, stdout);
    fflush(stdout);
    if (bold)
        write_all(STDOUT_FILENO, SPAN("\x1b[0m"));
    putchar('\n');
}

void terminal_print_colored(enum terminal_color color, struct span text)
{
    char sequence[16];
    bool colored = color != TERMINAL_PLAIN && has_styles();
    if (colored) {
        snprintf(sequence, sizeof(sequence), "\x1b[%dm", (int)color);
        fflush(stdout);
        write_all(STDOUT_FILENO, span_text(sequence));
    }
    fwrite(text.data, 1, text.len, stdout);
    if (colored) {
        fflush(stdout);
        write_all(STDOUT_FILENO, SPAN("\x1b[0m"));
    }
}
