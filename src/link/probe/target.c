/* Parses the target of a health check, as clients specify it, and the locations of redirects. */
#include "base/check.h"
#include "base/format.h"
#include "base/text.h"
#include "base/url.h"
#include "link/probe/probe_int.h"
#include "wire/http/http.h"

static const char *const kinds[PROBE_KINDS] = { "http",   "tcp",    "udp",  "grpc",
                                                "h2ping", "script", "alias" };

bool probe_parse_kind(struct span text, enum probe_kind *out)
{
    for (int k = 0; k < PROBE_KINDS; k++)
        if (span_is(text, kinds[k])) {
            *out = (enum probe_kind)k;
            return true;
        }
    return false;
}

/* Rejects spaces and control characters, which could break the request line or inject headers. */
static bool is_plain(struct span s)
{
    for (size_t i = 0; i < s.len; i++)
        if (s.data[i] <= ' ' || s.data[i] >= 127)
            return false;
    return true;
}

/* Returns the length of the text up to and including the last c, or 0 if it has none. */
static size_t length_through_last(struct span s, char c)
{
    while (s.len && s.data[s.len - 1] != (uint8_t)c)
        s.len--;
    return s.len;
}

/* Parses "host[:port]". The host may be left out if there is a port. */
static bool authority_read(struct span text, uint16_t default_port, struct probe_target *out)
{
    out->authority = text;
    if (!url_parse_host(text, &out->host, &out->port) || (!out->host.len && !out->port))
        return false;
    out->port = out->port ? out->port : default_port;
    return out->port && is_plain(text) && !length_through_last(text, '@') &&
           !length_through_last(text, '/');
}

/* True for a plain file name: it cannot leave the script directory or name a hidden file. */
static bool is_file(struct span name)
{
    return name.len > 0 && name.len < 256 && name.data[0] != '.' &&
           !memchr(name.data, '/', name.len);
}

static size_t length_until(struct span s, const char *any)
{
    size_t n = 0;
    while (n < s.len && !strchr(any, s.data[n]))
        n++;
    return n;
}

static bool url_read(struct span text, struct probe_target *out)
{
    struct url url;
    if (ascii_has_control_char(text) || !url_parse(span_cut(&text, '#'), &url))
        return false;
    out->tls = http_is_word(url.scheme, "https");
    out->user = url.login;
    out->path = url.target.len ? url.target : SPAN("/");
    return (out->tls || http_is_word(url.scheme, "http")) &&
           authority_read(url.hosts, out->tls ? 443 : 80, out);
}

bool probe_parse_target(enum probe_kind kind, struct span text, bool tls, struct probe_target *out)
{
    *out = (struct probe_target){ .kind = kind, .tls = tls, .path = text };
    if (!text.len || text.len > PROBE_TARGET_MAX)
        return false;
    if (kind == PROBE_ALIAS)
        return true;
    if (kind == PROBE_HTTP)
        return url_read(text, out);
    if (!is_plain(text))
        return false;
    if (kind == PROBE_SCRIPT)
        return is_file(text);
    size_t end = kind == PROBE_GRPC ? length_until(text, "/") : text.len;
    out->path = end < text.len ? span_from(text, end + 1) : SPAN_NONE;
    return authority_read(span_of(text.data, end), 0, out);
}

/* ---- redirects ---- */

/* Removes the segments "." and ".." from a path, and keeps its query (RFC 3986 5.2.4). */
static struct span remove_dot_segments(struct span path, struct arena *arena)
{
    uint8_t *out = arena_alloc(arena, path.len + 1);
    size_t end = length_until(path, "?"), len = 0;
    for (size_t at = 0; at < end;) {
        /* Each segment includes its leading slash. */
        struct span segment = span_of(path.data + at, 1);
        segment.len += length_until(span_from(path, at + 1), "/?");
        at += segment.len;
        bool up = span_is(segment, "/..");
        if (up && len)
            len = length_through_last(span_of(out, len), '/') - 1;
        if (up || span_is(segment, "/."))
            segment.len = at == end;
        memcpy(out + len, segment.data, segment.len);
        len += segment.len;
    }
    memcpy(out + len, path.data + end, path.len - end);
    return span_of(out, len + path.len - end);
}

/* Returns the path and query of a reference that has no host (RFC 3986 5.2.2). */
static struct span merge_paths(struct span base, struct span reference, struct arena *arena)
{
    reference.len = length_until(reference, "#");
    if (!reference.len)
        return base;
    base.len = reference.data[0] == '/' ? 0 : length_until(base, "?");
    if (reference.data[0] != '?')
        base.len = length_through_last(base, '/');
    return ARENA_JOIN(arena, base.len || reference.data[0] == '/' ? base : SPAN("/"), reference);
}

static void remove_header(struct probe_options *options, const char *name, struct arena *arena)
{
    struct span *kept = ARENA_ARRAY(arena, struct span, options->n_headers + 1);
    size_t n = 0;
    for (size_t i = 0; i < options->n_headers; i++)
        if (!probe_header_has_name(options->headers[i], name))
            kept[n++] = options->headers[i];
    options->headers = kept;
    options->n_headers = n;
}

bool probe_follow_redirect(const struct probe_redirect *r, struct arena *arena,
                           struct probe_target *target, struct probe_options *options)
{
    struct probe_target to = *target;
    struct span url = r->location;
    if (url.len > PROBE_TARGET_MAX || ascii_has_control_char(url))
        return false;
    if (span_starts(url, SPAN("//")))
        url = ARENA_JOIN(arena, target->tls ? SPAN("https:") : SPAN("http:"), url);
    if (length_until(url, ":") >= length_until(url, "/?#"))
        to.path = merge_paths(target->path, url, arena);
    else if (probe_parse_target(PROBE_HTTP, arena_copy(arena, url), false, &to))
        remove_header(options, "host", arena);
    else
        return false;
    to.path = remove_dot_segments(to.path, arena);
    if (!span_equal(to.host, target->host)) {
        remove_header(options, "authorization", arena);
        remove_header(options, "cookie", arena);
    }
    if (!r->keeps_method) {
        options->body = SPAN_NONE;
        if (!span_is(options->method, "HEAD"))
            options->method = SPAN_NONE;
    }
    *target = to;
    return true;
}
