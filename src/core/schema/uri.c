/* References between schemas. */
#include "core/schema/schema_int.h"
#include "base/check.h"
#include "base/text.h"

static struct span until(struct span *s, const char *ends)
{
    size_t n = 0;
    while (n < s->len && !strchr(ends, s->data[n]))
        n++;
    struct span out = span_of(s->data, n);
    *s = span_from(*s, n);
    return out;
}

static bool is_letter(uint8_t c)
{
    return (c | 0x20) >= 'a' && (c | 0x20) <= 'z';
}

/* Without the fragment. NUL ends nothing here: strchr finds it, so it ends every part. */
struct uri_parts uri_split(struct span s)
{
    struct uri_parts p = { .whole = s };
    size_t n = 0;
    while (n < s.len && (is_letter(s.data[n]) ||
                         (n && (s.data[n] == '+' || s.data[n] == '-' || s.data[n] == '.' ||
                                (s.data[n] >= '0' && s.data[n] <= '9')))))
        n++;
    if (n && n < s.len && s.data[n] == ':') {
        p.scheme = span_of(s.data, n);
        s = span_from(s, n + 1);
    }
    p.has_authority = span_starts(s, SPAN("//"));
    if (p.has_authority) {
        s = span_from(s, 2);
        p.authority = until(&s, "/?");
    }
    p.path = until(&s, "?");
    p.has_query = s.len > 0;
    if (p.has_query)
        p.query = span_from(s, 1);
    return p;
}

/* Returns the part of a path before its last slash, which is empty if there is no slash. */
static struct span parent_of(struct span path)
{
    const uint8_t *slash = path.len ? memrchr(path.data, '/', path.len) : NULL;
    return span_of(path.data, slash ? (size_t)(slash - path.data) : 0);
}

/* Applies RFC 3986 5.2.4 to *prefix followed by path. The result is *prefix followed by out. The
 * prefix is shortened in place, so that a long base is not copied for a short result. */
static void remove_dots(struct span *prefix, struct span path, struct buf *out)
{
    while (path.len) {
        bool rooted = path.data[0] == '/';
        struct span rest = rooted ? span_from(path, 1) : path;
        struct span segment = until(&rest, "/");
        bool last = rest.len == 0;
        path = rest;
        if (span_is(segment, ".") || span_is(segment, "..")) {
            if (segment.len == 2 && out->len)
                out->len = parent_of(buf_all(out)).len;
            else if (segment.len == 2)
                *prefix = parent_of(*prefix);
            if (last)
                buf_u8(out, '/');
            continue;
        }
        if (rooted)
            buf_u8(out, '/');
        buf_span(out, segment);
    }
}

/* RFC 3986 5.2.3. The merged path is the returned prefix of the base, followed by out. */
static struct span merge_paths(const struct uri_parts *base, struct span path, struct buf *out)
{
    struct span prefix = parent_of(base->path);
    if (base->has_authority || prefix.len || span_starts(base->path, SPAN("/")))
        buf_u8(out, '/');
    buf_span(out, path);
    return prefix;
}

static void put_whole(const struct uri_parts *p, struct span prefix, struct span path,
                      struct buf *out)
{
    if (p->scheme.len) {
        buf_span(out, p->scheme);
        buf_u8(out, ':');
    }
    if (p->has_authority) {
        buf_text(out, "//");
        buf_span(out, p->authority);
    }
    buf_span(out, prefix);
    buf_span(out, path);
    if (p->has_query) {
        buf_u8(out, '?');
        buf_span(out, p->query);
    }
}

static struct span resolve(const struct uri_parts *base, struct span text, struct arena *arena)
{
    struct uri_parts r = uri_split(text);
    struct span prefix = SPAN_NONE;
    struct buf merged, path, out;
    if (!text.len)
        return base->whole;
    buf_open(&merged, arena->alloc);
    buf_open(&path, arena->alloc);
    buf_open(&out, arena->alloc);
    if (r.scheme.len || r.has_authority) {
        buf_span(&merged, r.path);
    } else {
        r.authority = base->authority;
        r.has_authority = base->has_authority;
        if (!r.path.len && !r.has_query) {
            r.query = base->query;
            r.has_query = base->has_query;
        }
        if (!r.path.len)
            buf_span(&merged, base->path);
        else if (r.path.data[0] == '/')
            buf_span(&merged, r.path);
        else
            prefix = merge_paths(base, r.path, &merged);
    }
    if (!r.scheme.len)
        r.scheme = base->scheme;
    if (r.has_authority || !r.scheme.len ||
        span_starts(prefix.len ? prefix : buf_all(&merged), SPAN("/")))
        remove_dots(&prefix, buf_all(&merged), &path);
    else
        buf_span(&path, buf_all(&merged)); /* urn: and the like have no segments */
    put_whole(&r, prefix, buf_all(&path), &out);
    struct span whole = arena_copy(arena, buf_all(&out));
    buf_close(&merged);
    buf_close(&path);
    buf_close(&out);
    return whole;
}

/* What is no escape stays as it is. */
static struct span decode(struct span s, struct arena *arena)
{
    uint8_t *out = arena_alloc(arena, s.len);
    return span_of(out, percent_decode(s, out));
}

struct uri uri_resolve(const struct uri_parts *base, struct span reference, struct arena *arena)
{
    const uint8_t *hash = reference.len ? memchr(reference.data, '#', reference.len) : NULL;
    size_t n = hash ? (size_t)(hash - reference.data) : reference.len;
    struct uri out = { .whole = resolve(base, span_of(reference.data, n), arena) };
    if (hash)
        out.fragment = decode(span_from(reference, n + 1), arena);
    return out;
}
