#include "base/err.h"
#include <ctype.h>
#include <string.h>
#include "base/buf.h"
#include "base/check.h"

static const struct {
    const char *name, *texts[2];
    int http, grpc;
} table[] = {
#define ERR(name, http, grpc, ...) { #name, { __VA_ARGS__ }, http, grpc },
#include "base/err.def"
#undef ERR
};

const char *err_text(enum err e)
{
    CHECK(e < ERR_COUNT);
    return table[e].texts[0];
}

const char *err_native_text(enum err e)
{
    CHECK(e < ERR_COUNT);
    return table[e].texts[1] ? table[e].texts[1] : table[e].texts[0];
}

/* The length of text if the message is that text, perhaps followed by details; otherwise 0. */
static size_t match(const char *message, const char *text)
{
    size_t n = strlen(text);
    if (strncmp(message, text, n) != 0)
        return 0;
    return !message[n] || message[n] == ':' || strncmp(message + n, " (", 2) == 0 ? n : 0;
}

/* Finds the longest text of the table that the message starts with. */
static enum err find_text(const char *message, size_t *length)
{
    enum err found = ERR_OK;
    *length = 0;
    for (enum err e = ERR_OK + 1; e < ERR_COUNT; e++)
        for (int i = 0; i < 2 && table[e].texts[i]; i++) {
            size_t n = match(message, table[e].texts[i]);
            if (n > *length) {
                *length = n;
                found = e;
            }
        }
    return found;
}

/* etcd writes the reason for canceling a watch as its Go client would print the error. */
static const char *skip_rpc_prefix(const char *message)
{
    const char *text = strstr(message, " desc = ");
    return text && strncmp(message, "rpc error: ", 11) == 0 ? text + 8 : message;
}

enum err err_from_text(const char *message)
{
    size_t length;
    return find_text(skip_rpc_prefix(message), &length);
}

void err_translate(const char *message, struct buf *out)
{
    enum { PARTS_MAX = 8 }; /* A message may quote input, which must not multiply the work. */
    const char *rest = skip_rpc_prefix(message);
    for (int i = 0; i < PARTS_MAX; i++) {
        size_t length;
        enum err e = find_text(rest, &length);
        if (e != ERR_OK) {
            buf_text(out, err_native_text(e));
            rest += length;
            break;
        }
        const char *colon = strstr(rest, ": ");
        if (!colon)
            break;
        struct span part = span_of(rest, (size_t)(colon + 2 - rest));
        if (!span_is(part, "etcdserver: ") && !span_is(part, "mvcc: "))
            buf_span(out, part);
        rest = colon + 2;
    }
    buf_text(out, rest);
}

static char lower[ERR_COUNT][32];

/* Before main, because several threads ask for codes. */
__attribute__((constructor)) static void make_codes(void)
{
    for (int e = 0; e < ERR_COUNT; e++)
        for (int i = 0; table[e].name[i]; i++) {
            CHECK(i < 31);
            lower[e][i] = (char)tolower((unsigned char)table[e].name[i]);
        }
}

const char *err_code(enum err e)
{
    CHECK(e < ERR_COUNT);
    return lower[e];
}

enum err err_from_code(const char *code)
{
    for (enum err e = ERR_OK + 1; e < ERR_COUNT; e++)
        if (strcmp(lower[e], code) == 0)
            return e;
    return ERR_OK;
}

int err_http(enum err e)
{
    CHECK(e < ERR_COUNT);
    return table[e].http;
}

int err_grpc(enum err e)
{
    CHECK(e < ERR_COUNT);
    return table[e].grpc;
}
