/* Prints errors and warnings. */
#include "cli/message.h"
#include <stdarg.h>
#include <stdio.h>
#include <stdlib.h>
#include "base/check.h"
#include "base/redact.h"

static bool hushed;

bool cli_hush(bool hush)
{
    bool before = hushed;
    hushed = hush;
    return before;
}

bool cli_is_hushed(void)
{
    return hushed;
}

static const char *subject;

void cli_about(const char *what)
{
    subject = what;
}

bool cli_has_subject(void)
{
    return subject != NULL;
}

int cli_complain(int status, const char *format, ...)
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
    fprintf(stderr, "confman: %s\n", line);
    free(message);
    free(line);
    return status;
}
