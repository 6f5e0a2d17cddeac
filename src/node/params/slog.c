/* Formats log lines as text or JSON and writes them to the configured outputs. */
#include "node/params/slog.h"
#include <errno.h>
#include <fcntl.h>
#include <stdarg.h>
#include <stdint.h>
#include <stdio.h>
#include <string.h>
#include <time.h>
#include <unistd.h>
#include "base/check.h"
#include "base/redact.h"
#include "base/text.h"
#include "base/time.h"

enum { LINE_MAX_BYTES = 4096, QUOTES = 4, QUOTE_MAX = 512, URL_TAIL_MAX = 128 };

enum { FILE_FLAGS = O_WRONLY | O_CREAT | O_APPEND | O_CLOEXEC };

static _Atomic(enum slog_level) least_level = SLOG_INFO;
static bool json;
static int fds[SLOG_OUTPUTS_MAX] = { STDERR_FILENO };
static char paths[SLOG_OUTPUTS_MAX][LINE_MAX_BYTES] = { "stderr" };
static size_t n_fds = 1;
static const char *const level_names[] = { "debug", "info", "warn", "error" };

int slog_parse_level(const char *word)
{
    for (int i = 0; i < 4; i++)
        if (strcmp(word, level_names[i]) == 0)
            return i;
    return -1;
}

void slog_set_level(enum slog_level least)
{
    least_level = least;
}

const char *slog_quote(const char *text)
{
    static char buffers[QUOTES][QUOTE_MAX];
    static unsigned next;
    char *out = buffers[next++ % QUOTES];
    size_t n = 0;
    out[n++] = '"';
    for (; *text && n < QUOTE_MAX - 4; text++) {
        unsigned char c = (unsigned char)*text;
        if (c == '"' || c == '\\')
            out[n++] = '\\';
        out[n++] = c < 0x20 || c == 0x7f ? '.' : (char)c;
    }
    /* redact_urls cannot tell the start of a password from a port, so drop a truncated URL. */
    const char *url = *text ? memmem(out + n - URL_TAIL_MAX, URL_TAIL_MAX, "://", 3) : NULL;
    if (url)
        n = (size_t)(url - out);
    out[n++] = '"';
    out[n] = 0;
    return out;
}

bool slog_open(const char *format, const char *outputs, char *why)
{
    json = strcmp(format, "json") == 0;
    if (!json && strcmp(format, "text") != 0) {
        snprintf(why, SLOG_WHY_MAX, "log-format must be text or json, not \"%.100s\"", format);
        return false;
    }
    int found[SLOG_OUTPUTS_MAX];
    size_t n = 0;
    for (const char *at = outputs; *at;) {
        if (n == SLOG_OUTPUTS_MAX) {
            snprintf(why, SLOG_WHY_MAX, "log-outputs takes at most %d destinations",
                     SLOG_OUTPUTS_MAX);
            return false;
        }
        char *path = paths[n];
        size_t len = strcspn(at, ",");
        snprintf(path, sizeof(paths[n]), "%.*s", (int)len, at);
        at += len + (at[len] == ',');
        found[n] = strcmp(path, "stderr") == 0   ? STDERR_FILENO
                   : strcmp(path, "stdout") == 0 ? STDOUT_FILENO
                                                 : open(path, FILE_FLAGS, 0640);
        if (found[n++] < 0) {
            snprintf(why, SLOG_WHY_MAX, "log-outputs: %.200s: %s", path, strerror(errno));
            return false;
        }
    }
    if (n) {
        memcpy(fds, found, sizeof(fds));
        n_fds = n;
    }
    return true;
}

/* The descriptor keeps its number, so no line is lost in between. O_NONBLOCK keeps the open of a
 * FIFO without a reader from stopping the server. */
static bool reopen(const char *path, int fd)
{
    int fresh = open(path, FILE_FLAGS | O_NONBLOCK, 0640);
    if (fresh < 0)
        return false;
    bool replaced = fcntl(fresh, F_SETFL, O_APPEND) == 0 && dup3(fresh, fd, O_CLOEXEC) >= 0;
    close(fresh);
    return replaced;
}

void slog_reopen(void)
{
    for (size_t i = 0; i < n_fds; i++) {
        if (strcmp(paths[i], "stderr") == 0 || strcmp(paths[i], "stdout") == 0 ||
            reopen(paths[i], fds[i]))
            continue;
        const char *error = strerror(errno);
        slog(SLOG_ERROR, "cannot reopen a log file; still writing to the old one",
             "file=%s error=%s", slog_quote(paths[i]), slog_quote(error));
    }
}

/* ---- JSON ---- */

/* Writes a JSON string. escaped means that quotes and backslashes are already escaped, as by
 * slog_quote. */
static size_t put_json_string(const char *from, size_t len, bool escaped, char *out)
{
    size_t n = 0;
    out[n++] = '"';
    for (size_t i = 0; i < len;) {
        size_t step = utf8_decode(span_of(from + i, len - i), NULL);
        bool special = from[i] == '"' || from[i] == '\\';
        if (escaped && special)
            step = from[i] == '\\' && i + 1 < len && (from[i + 1] == '"' || from[i + 1] == '\\')
                       ? 2
                       : 0;
        else if (special)
            out[n++] = '\\';
        if (step == 0 || (unsigned char)from[i] < 0x20) {
            out[n++] = '?';
            i++;
        } else {
            memcpy(out + n, from + i, step);
            n += step;
            i += step;
        }
    }
    out[n++] = '"';
    return n;
}

static bool is_json_literal(const char *text, size_t len)
{
    bool number =
        len > 0 && len <= 15 && (text[0] != '0' || len == 1) && strspn(text, "0123456789") >= len;
    return number || (len == 4 && strncmp(text, "true", 4) == 0) ||
           (len == 5 && strncmp(text, "false", 5) == 0);
}

/* Returns the length of a quoted value up to its closing quote. */
static size_t quoted_len(const char *at)
{
    size_t n = 0;
    while (at[n] && at[n] != '"')
        n += at[n] == '\\' && at[n + 1] ? 2 : 1;
    return n;
}

size_t slog_convert_fields_to_json(const char *fields, char *out, size_t room)
{
    size_t n = 0;
    const char *at = fields;
    CHECK(room > 0);
    for (;;) {
        at += strspn(at, " ");
        size_t key = strcspn(at, "= ");
        if (at[key] != '=')
            break;
        const char *value = at + key + 1;
        bool quoted = *value == '"';
        value += quoted;
        size_t len = quoted ? quoted_len(value) : strcspn(value, " ");
        if (n + 2 * (key + len) + 8 > room)
            break;
        out[n++] = ',';
        n += put_json_string(at, key, false, out + n);
        out[n++] = ':';
        if (!quoted && is_json_literal(value, len)) {
            memcpy(out + n, value, len);
            n += len;
        } else {
            n += put_json_string(value, len, quoted, out + n);
        }
        at = value + len + (quoted && value[len] == '"');
    }
    out[n] = 0;
    return n;
}

/* ---- lines ---- */

static void emit(const char *line, size_t n)
{
    /* One write per line keeps the lines of several processes from mixing. A full pipe loses the
     * line. */
    for (size_t i = 0; i < n_fds; i++)
        if (write(fds[i], line, n) < 0)
            continue;
}

static size_t text_line(char line[LINE_MAX_BYTES], const char *when, enum slog_level level,
                        const char *message, const char *fields)
{
    int n = snprintf(line, LINE_MAX_BYTES - 1, "time=%s level=%s message=\"%s\" %s", when,
                     level_names[level], message, fields);
    CHECK(n > 0);
    size_t len = n > LINE_MAX_BYTES - 2 ? LINE_MAX_BYTES - 2 : (size_t)n;
    while (line[len - 1] == ' ')
        len--;
    line[len++] = '\n';
    return len;
}

static size_t json_line(char line[LINE_MAX_BYTES], const char *when, enum slog_level level,
                        const char *message, const char *fields)
{
    int n = snprintf(line, LINE_MAX_BYTES, "{\"level\":\"%s\",\"ts\":\"%s\",\"caller\":\"confman\"",
                     level_names[level], when);
    CHECK(n > 0 && strlen(message) * 2 + 64 < (size_t)(LINE_MAX_BYTES - n));
    size_t len = (size_t)n;
    len += (size_t)snprintf(line + len, LINE_MAX_BYTES - len, ",\"msg\":");
    len += put_json_string(message, strlen(message), false, line + len);
    len += slog_convert_fields_to_json(fields, line + len, LINE_MAX_BYTES - len - 2);
    line[len++] = '}';
    line[len++] = '\n';
    return len;
}

void slog(enum slog_level level, const char *message, const char *format, ...)
{
    if (level < least_level)
        return;
    struct timespec now;
    clock_gettime(CLOCK_REALTIME, &now);
    char line[LINE_MAX_BYTES], fields[LINE_MAX_BYTES], when[RFC3339_BYTES + 1] = "";
    rfc3339_format(now.tv_sec * 1000 + now.tv_nsec / 1000000, when);
    va_list args;
    va_start(args, format);
    CHECK(vsnprintf(fields, sizeof(fields), format, args) >= 0); /* truncates long fields */
    va_end(args);
    redact_urls(fields);
    /* Replaces control characters, so that the line is safe on a terminal. */
    for (char *c = fields; *c; c++) {
        bool c1 = (uint8_t)c[0] == 0xc2 && (uint8_t)c[1] >= 0x80 && (uint8_t)c[1] < 0xa0;
        if ((uint8_t)*c < 0x20 || *c == 0x7f || c1)
            *c = '.';
        if (c1)
            *++c = '.';
    }
    emit(line, (json ? json_line : text_line)(line, when, level, message, fields));
}

bool slog_failure(const char *message, const char *why)
{
    slog(SLOG_ERROR, message, "error=%s", slog_quote(why));
    return false;
}
