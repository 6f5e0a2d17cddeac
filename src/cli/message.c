/* Prints errors and warnings. */
#include "cli/message.h"
#include <stdarg.h>
#include <stdio.h>
#include <stdlib.h>
#include "base/buf.h"
#include "base/check.h"
#include "base/redact.h"

static bool hushed;

bool cli_mute_errors(bool mute)
{
    bool before = hushed;
    hushed = mute;
    return before;
}

bool cli_errors_are_muted(void)
{
    return hushed;
}

static struct buf *recording;

void cli_copy_errors_to(struct buf *copy)
{
    recording = copy;
}

static void print_line(const char *start, const char *line)
{
    fprintf(stderr, "%s%s\n", start, line);
    if (recording) {
        buf_text(recording, line);
        buf_u8(recording, '\n');
    }
}

void cli_print_error_detail(const char *format, ...)
{
    va_list args;
    char *line;
    va_start(args, format);
    CHECK(vasprintf(&line, format, args) >= 0);
    va_end(args);
    print_line("  ", line);
    free(line);
}

static const char *subject;

void cli_set_error_prefix(const char *prefix)
{
    subject = prefix;
}

bool cli_error_prefix_is_set(void)
{
    return subject != NULL;
}

int cli_error(int status, const char *format, ...)
{
    va_list args;
    char *message, *line;
    if (hushed)
        return status;
    va_start(args, format);
    CHECK(vasprintf(&message, format, args) >= 0);
    va_end(args);
    CHECK(asprintf(&line, "%s%s%s", subject ? subject : "", subject ? ": " : "", message) >= 0);
    redact_urls(line);
    print_line("confman: ", line);
    free(message);
    free(line);
    return status;
}

int cli_report_malformed_response(void)
{
    return cli_error(EXIT_UNREACHABLE, "the server's response cannot be decoded; check that "
                                       "--endpoint names a confman server");
}
