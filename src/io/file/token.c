#include "io/file/token.h"
#include <errno.h>
#include <stdio.h>
#include <string.h>
#include "base/span.h"

/* Returns the length of the text without its byte order mark. Windows PowerShell writes UTF-16. */
static size_t to_ascii(uint8_t *text, size_t len)
{
    bool wide = span_starts(span_of(text, len), SPAN("\xff\xfe")) ||
                span_starts(span_of(text, len), SPAN("\xfe\xff"));
    size_t n = 0;
    for (size_t i = wide                                                    ? 2
                    : span_starts(span_of(text, len), SPAN("\xef\xbb\xbf")) ? 3
                                                                            : 0;
         i < len; i++)
        if (text[i] || !wide)
            text[n++] = text[i];
    return n;
}

static const char *take_token(struct span text, char *out)
{
    while (text.len && text.data[0] <= ' ')
        text = span_from(text, 1);
    while (text.len && text.data[text.len - 1] <= ' ')
        text.len--;
    if (!text.len)
        return "it is empty";
    for (size_t i = 0; i < text.len; i++)
        if (text.data[i] <= ' ' || text.data[i] > '~')
            return "it must hold one token, on one line";
    memcpy(out, text.data, text.len);
    out[text.len] = 0;
    return NULL;
}

const char *token_file_read(const char *path, char out[TOKEN_FILE_MAX])
{
    uint8_t text[TOKEN_FILE_MAX];
    FILE *f = fopen(path, "re");
    if (!f)
        return strerrordesc_np(errno);
    setbuf(f, NULL); /* so that no buffer keeps a copy */
    size_t len = fread(text, 1, sizeof(text), f);
    const char *why = ferror(f)             ? strerrordesc_np(errno)
                      : len == sizeof(text) ? "it is too long for a token"
                                            : take_token(span_of(text, to_ascii(text, len)), out);
    fclose(f);
    explicit_bzero(text, len);
    return why;
}
