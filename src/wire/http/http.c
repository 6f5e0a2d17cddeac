#include "wire/http/http.h"
#include <string.h>
#include "base/text.h"

bool http_is_word(struct span s, const char *word)
{
    if (s.len != strlen(word))
        return false;
    for (size_t i = 0; i < s.len; i++)
        if (http_lower(s.data[i]) != (uint8_t)word[i])
            return false;
    return true;
}

bool http_find_text(struct span s, const char *text, struct span *rest)
{
    for (size_t len = strlen(text); s.len >= len; s = span_from(s, 1)) {
        if (!http_is_word(span_of(s.data, len), text))
            continue;
        if (rest)
            *rest = span_from(s, len);
        return true;
    }
    return false;
}

static bool is_blank(uint8_t c)
{
    return c == ' ' || c == '\t';
}

struct span http_trim(struct span s)
{
    while (s.len && is_blank(s.data[0]))
        s = span_from(s, 1);
    while (s.len && is_blank(s.data[s.len - 1]))
        s.len--;
    return s;
}

bool http_lists(struct span value, const char *word)
{
    while (value.len) {
        const uint8_t *comma = memchr(value.data, ',', value.len);
        size_t n = comma ? (size_t)(comma - value.data) : value.len;
        if (http_is_word(http_trim(span_of(value.data, n)), word))
            return true;
        value = span_from(value, comma ? n + 1 : n);
    }
    return false;
}

bool http_header_lists(const struct http_request *r, const char *name, const char *word)
{
    for (size_t i = 0; i < r->header_count; i++)
        if (span_is(r->headers[i].name, name) && http_lists(r->headers[i].value, word))
            return true;
    return false;
}

bool http_is_host(struct span s)
{
    for (size_t i = 0; i < s.len; i++) {
        uint8_t c = http_lower(s.data[i]);
        if (!((c >= 'a' && c <= 'z') || (c >= '0' && c <= ':') || c == '.' ||
              (c != 0 && memchr("-_~%[]!$&'()*+;=", c, 16))))
            return false;
    }
    return true;
}

void http_target(struct span target, struct span *path, struct span *query)
{
    const uint8_t *mark = target.len ? memchr(target.data, '?', target.len) : NULL;
    size_t n = mark ? (size_t)(mark - target.data) : target.len;
    *path = span_of(target.data, n);
    *query = mark ? span_from(target, n + 1) : SPAN_NONE;
}

enum err http_decode(struct span s, bool plus_is_space, struct arena *arena, struct span *out)
{
    uint8_t *p = arena_alloc(arena, s.len);
    size_t n = 0;
    for (size_t i = 0; i < s.len; i++) {
        uint8_t c = s.data[i];
        if (c == '%') {
            int byte = percent_decode_escape(span_from(s, i));
            if (byte < 0)
                return ERR_BAD_REQUEST;
            c = (uint8_t)byte;
            i += 2;
        } else if (c == '+' && plus_is_space) {
            c = ' ';
        }
        p[n++] = c;
    }
    *out = span_of(p, n);
    return ERR_OK;
}

enum err http_query_each(struct span query, struct arena *arena,
                         enum err (*each)(void *context, struct span name, struct span value),
                         void *context)
{
    while (query.len) {
        const uint8_t *end = memchr(query.data, '&', query.len);
        size_t len = end ? (size_t)(end - query.data) : query.len;
        struct span pair = span_of(query.data, len), name, value;
        query = span_from(query, end ? len + 1 : len);
        if (!len)
            continue;
        const uint8_t *equals = memchr(pair.data, '=', len);
        size_t n = equals ? (size_t)(equals - pair.data) : len;
        enum err e = http_decode(span_of(pair.data, n), true, arena, &name);
        if (e == ERR_OK)
            e = http_decode(equals ? span_from(pair, n + 1) : SPAN_NONE, true, arena, &value);
        if (e == ERR_OK)
            e = each(context, name, value);
        if (e != ERR_OK)
            return e;
    }
    return ERR_OK;
}

struct wanted {
    struct span name, *out;
    bool found;
};

static enum err take_wanted(void *context, struct span name, struct span value)
{
    struct wanted *w = context;
    if (!w->found && span_equal(name, w->name)) {
        *w->out = value;
        w->found = true;
    }
    return ERR_OK;
}

enum err http_query(struct span query, const char *name, struct arena *arena, struct span *out,
                    bool *found)
{
    struct wanted w = { span_text(name), out, false };
    enum err e = http_query_each(query, arena, take_wanted, &w);
    *found = w.found;
    return e;
}

const char *http_status_text(int status)
{
    static const struct {
        int status;
        const char *text;
    } table[] = {
        { 100, "Continue" },
        { 101, "Switching Protocols" },
        { 200, "OK" },
        { 201, "Created" },
        { 204, "No Content" },
        { 304, "Not Modified" },
        { 308, "Permanent Redirect" },
        { 400, "Bad Request" },
        { 401, "Unauthorized" },
        { 403, "Forbidden" },
        { 404, "Not Found" },
        { 405, "Method Not Allowed" },
        { 408, "Request Timeout" },
        { 409, "Conflict" },
        { 410, "Gone" },
        { 412, "Precondition Failed" },
        { 413, "Content Too Large" },
        { 414, "URI Too Long" },
        { 415, "Unsupported Media Type" },
        { 421, "Misdirected Request" },
        { 422, "Unprocessable Content" },
        { 424, "Failed Dependency" },
        { 426, "Upgrade Required" },
        { 428, "Precondition Required" },
        { 429, "Too Many Requests" },
        { 431, "Request Header Fields Too Large" },
        { 499, "Client Closed Request" },
        { 500, "Internal Server Error" },
        { 501, "Not Implemented" },
        { 502, "Bad Gateway" },
        { 503, "Service Unavailable" },
        { 504, "Gateway Timeout" },
        { 505, "HTTP Version Not Supported" },
        { 507, "Insufficient Storage" },
    };
    for (size_t i = 0; i < sizeof(table) / sizeof(table[0]); i++)
        if (table[i].status == status)
            return table[i].text;
    return "Status";
}

static struct span place(uint8_t **at, struct span s)
{
    if (s.len)
        memcpy(*at, s.data, s.len);
    *at += s.len;
    return span_of(*at - s.len, s.len);
}

const struct http_header *http_headers_copy(const struct http_header *headers, size_t n,
                                            struct arena *arena, size_t *bytes)
{
    size_t size = n * sizeof(*headers);
    for (size_t i = 0; i < n; i++)
        size += headers[i].name.len + headers[i].value.len;
    struct http_header *out = arena_alloc(arena, size);
    uint8_t *at = (uint8_t *)(out + n);
    for (size_t i = 0; i < n; i++) {
        out[i].name = place(&at, headers[i].name);
        out[i].value = place(&at, headers[i].value);
    }
    *bytes += size;
    return out;
}

struct http_request http_request_copy(const struct http_request *r, struct arena *arena,
                                      size_t *bytes)
{
    struct http_request out = { .header_count = r->header_count };
    size_t size = r->method.len + r->path.len + r->query.len + r->authority.len + r->body.len;
    uint8_t *at = arena_alloc(arena, size);
    out.method = place(&at, r->method);
    out.path = place(&at, r->path);
    out.query = place(&at, r->query);
    out.authority = place(&at, r->authority);
    out.body = place(&at, r->body);
    out.headers = http_headers_copy(r->headers, r->header_count, arena, bytes);
    *bytes += size;
    return out;
}
