#include "base/name.h"
#include "base/text.h"

/* Pasted text also brings Unicode's spaces, the zero-width space and the byte order mark. */
static bool starts_with_space(struct span text)
{
    uint32_t c;
    return text.len && utf8_decode(text, &c) &&
           (c <= ' ' || c == 0xa0 || (c >= 0x2000 && c <= 0x200b) || c == 0x202f || c == 0x3000 ||
            c == 0xfeff);
}

const char *name_error(struct span name)
{
    size_t last = name.len ? name.len - 1 : 0;
    while (last && (name.data[last] & 0xc0) == 0x80)
        last--;
    return name.len && (starts_with_space(name) || starts_with_space(span_from(name, last)))
               ? "the name begins or ends with a space; remove the space"
               : NULL;
}

const char *name_path_error(struct span path)
{
    const char *why = name_error(path);
    if (!why && path.len &&
        (path.data[0] == '/' || path.data[path.len - 1] == '/' || span_contains(path, SPAN("//"))))
        return "the name has a slash at its start or end, or two in a row; remove that slash";
    while (!why && path.len)
        if (name_error(span_cut(&path, '/')))
            why = "the name has a space next to a slash; remove the space";
    return why;
}
