/* Matches a request's path and method against a route, and classifies its content type. */
#include "api/http/http.h"

struct http_path_pattern http_path_pattern_parse(const char *text)
{
    const char *open = strchr(text, '{'), *close = open ? strchr(open, '}') : NULL;
    if (!close)
        return (struct http_path_pattern){ .before = span_text(text) };
    return (struct http_path_pattern){ span_of(text, (size_t)(open - text)), span_text(close + 1),
                                       true };
}

bool http_path_pattern_match(const struct http_path_pattern *f, struct span path, struct span *part)
{
    size_t fixed = f->before.len + f->behind.len;
    *part = SPAN_NONE;
    if (!f->variable)
        return span_equal(path, f->before);
    /* Compare the last byte of the pattern's fixed prefix first. Most routes begin with the same
     * bytes, such as "/v1/", so the last one is the most likely to differ. */
    size_t last = f->before.len - 1;
    if (path.len < fixed + (f->behind.len > 0) || path.data[last] != f->before.data[last] ||
        !span_starts(path, f->before))
        return false;
    *part = span_of(path.data + f->before.len, path.len - fixed);
    return span_equal(span_from(path, path.len - f->behind.len), f->behind);
}

bool http_method_in_list(const char *methods, struct span method)
{
    /* Every request comes here. For such short words, a loop is much faster than strcspn. */
    for (const char *m = methods; *m;) {
        size_t n = 0;
        while (m[n] && m[n] != ',' && m[n] != ' ')
            n++;
        if (n && span_equal(method, span_of(m, n)))
            return true;
        m += n ? n : 1;
    }
    return false;
}

/* True if a Content-Type has this media type, ignoring its parameters. */
static bool is_type(struct span type, const char *name)
{
    size_t n = 0;
    while (n < type.len && type.data[n] != ';' && type.data[n] != ' ')
        n++;
    return http_is_word(span_of(type.data, n), name);
}

bool http_body_is_json(const struct http_request *r)
{
    struct span type;
    return !http_header_find(r, "content-type", &type) || is_type(type, "application/json") ||
           (span_is(r->method, "PUT") && is_type(type, "application/x-www-form-urlencoded"));
}

bool http_body_needs_no_cors_preflight(const struct http_request *r)
{
    struct span type;
    if (!http_header_find(r, "content-type", &type) || !type.len)
        return r->body.len > 0;
    return is_type(type, "application/x-www-form-urlencoded") ||
           is_type(type, "multipart/form-data") || is_type(type, "text/plain");
}
