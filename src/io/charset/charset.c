#include "io/charset/charset.h"
#include <iconv.h>
#include "base/format.h"
#include "wire/text/text.h"

enum { GROWTH_MAX = 3 }; /* one byte of a code page can become three bytes of UTF-8 */

const char *charset_decode(struct span bytes, const char *encoding, struct arena *arena,
                           struct span *out)
{
    const char *marked = text_marked_encoding(bytes);
    encoding = marked ? marked : encoding;
    *out = SPAN_NONE;
    if (!encoding || strcmp(encoding, "UTF-8") == 0)
        return text_normalize(bytes, arena, out);
    iconv_t converter = iconv_open("UTF-8", encoding);
    if (converter == (iconv_t)-1)
        return arena_format(arena, "this system cannot convert %s; save the file as UTF-8",
                            encoding);
    size_t room = GROWTH_MAX * bytes.len + 1;
    char *from = (char *)(uintptr_t)bytes.data; /* iconv only reads it */
    char *start = arena_alloc(arena, room), *to = start;
    bool whole = iconv(converter, &from, &bytes.len, &to, &room) != (size_t)-1;
    iconv_close(converter);
    struct span text = span_of(start, (size_t)(to - start));
    if (whole)
        return text_normalize(text, arena, out);
    return text_error_after(
        text, arena_format(arena, "this is not %s: save the file as UTF-8", encoding), arena);
}
