/* Records why a sink connection failed, as a single line of text. */
#include <stdio.h>
#include "io/sink/sink.h"
#include "base/redact.h"

bool sink_set_error(struct sink_error *f, bool refused, const char *format, ...)
{
    /* Format into a temporary buffer, because one of the arguments may be f->why itself. */
    char text[SINK_WHY_MAX];
    size_t n = 0;
    va_list args;
    va_start(args, format);
    vsnprintf(text, sizeof(text), format, args);
    va_end(args);
    redact_urls(text);
    for (const char *at = text; *at; at++) {
        if ((unsigned char)*at > ' ')
            f->why[n++] = *at;
        else if ((unsigned char)at[1] > ' ')
            f->why[n++] = ' ';
    }
    f->why[n] = 0;
    f->refused = refused;
    return false;
}
