#include "base/format.h"
#include "base/buf.h"

char *arena_format(struct arena *a, const char *format, ...)
{
    struct buf b;
    va_list args;
    buf_open(&b, a->alloc);
    va_start(args, format);
    buf_vformat(&b, format, args);
    va_end(args);
    char *text = arena_text(a, buf_all(&b));
    buf_close(&b);
    return text;
}
