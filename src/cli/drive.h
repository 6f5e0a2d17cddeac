/* drive: for unit tests: parses a line of words, and captures what is printed. */
#pragma once
#include <stdio.h>
#include <string.h>
#include <unistd.h>
#include "base/check.h"
#include "cli/message.h"
#include "cli/options.h"

static char drive_text[1 << 17]; /* what was printed during the last capture */
static FILE *drive_file;
static int drive_saved;

static inline void drive_capture(FILE *stream)
{
    fflush(stream);
    drive_file = tmpfile();
    drive_saved = dup(fileno(stream));
    CHECK(drive_file && dup2(fileno(drive_file), fileno(stream)) >= 0);
}

static inline void drive_release(FILE *stream)
{
    fflush(stream);
    CHECK(dup2(drive_saved, fileno(stream)) >= 0);
    close(drive_saved);
    rewind(drive_file);
    drive_text[fread(drive_text, 1, sizeof(drive_text) - 1, drive_file)] = 0;
    fclose(drive_file);
}

/* Splits `line` at spaces and parses it as a command line of `c`. *out is valid until the next
 * call. */
static inline int drive_parse(const struct cli_command *c, const char *line, struct options *out)
{
    static char text[512], *argv[64];
    char *rest;
    int argc = 0;
    snprintf(text, sizeof(text), "%s", line);
    argv[0] = strtok_r(text, " ", &rest);
    while (argv[argc])
        argv[++argc] = strtok_r(NULL, " ", &rest);
    drive_capture(stderr);
    int status = options_parse(c, argc, argv, out);
    drive_release(stderr);
    return status;
}
