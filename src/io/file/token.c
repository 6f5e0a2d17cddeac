#include "io/file/token.h"
#include <errno.h>
#include <stdio.h>
#include <string.h>
#include "wire/text/text.h"

static const char *take_token(struct span text, char *out)
{
    text = text_without_mark(text);
    while (text.len && text.data[0] <= ' ')
        text = span_from(text, 1);
    while (text.len && text.data[text.len - 1] <= ' ')
        text.len--;
    if (!text.len)
        return "it is empty";
    for (size_t i = 0; i < text.len; i++)
        if (text.data[i] <= ' ' || text.data[i] > '~')
            return "it must hold one token, on one line, in UTF-8";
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
                                            : take_token(span_of(text, len), out);
    fclose(f);
    explicit_bzero(text, len);
    return why;
}
