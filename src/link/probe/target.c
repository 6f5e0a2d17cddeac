/* Parses the target of a health check, as clients specify it. */
#include "base/check.h"
#include "link/probe/probe.h"

static const char *const kinds[PROBE_KINDS] = { "http",   "tcp",    "udp",  "grpc",
                                                "h2ping", "script", "alias" };

bool probe_kind_read(struct span text, enum probe_kind *out)
{
    for (int k = 0; k < PROBE_KINDS; k++)
        if (span_is(text, kinds[k])) {
            *out = (enum probe_kind)k;
            return true;
        }
    return false;
}

static bool port_read(struct span text, uint16_t *out)
{
    uint32_t port = 0;
    for (size_t i = 0; i < text.len; i++) {
        if (text.data[i] < '0' || text.data[i] > '9' || port > 6553)
            return false;
        port = port * 10 + (text.data[i] - '0');
    }
    *out = (uint16_t)port;
    return port > 0 && port <= UINT16_MAX;
}

/* Rejects spaces and control characters, which could break the request line or inject headers. */
static bool is_plain(struct span s)
{
    for (size_t i = 0; i < s.len; i++)
        if (s.data[i] <= ' ' || s.data[i] >= 127)
            return false;
    return true;
}

static bool authority_read(struct span text, bool port_needed, struct probe_target *out)
{
    size_t colon = text.len;
    while (colon && text.data[colon - 1] != ':' && text.data[colon - 1] != ']')
        colon--;
    bool has_port = colon && text.data[colon - 1] == ':';
    out->authority = text;
    out->host = has_port ? span_of(text.data, colon - 1) : text;
    if (has_port ? !port_read(span_from(text, colon), &out->port) : port_needed)
        return false;
    if (out->host.len > 2 && out->host.data[0] == '[')
        out->host = span_of(out->host.data + 1, out->host.len - 2);
    return out->host.len > 0 && !memchr(text.data, '@', text.len) &&
           !memchr(text.data, '/', text.len);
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

bool probe_target_read(enum probe_kind kind, struct span text, bool tls, struct probe_target *out)
{
    *out = (struct probe_target){ .kind = kind, .tls = tls, .path = text };
    if (kind == PROBE_ALIAS)
        return text.len > 0 && text.len <= PROBE_TARGET_MAX;
    if (text.len > PROBE_TARGET_MAX || !is_plain(text))
        return false;
    if (kind == PROBE_SCRIPT)
        return is_file(text);
    if (kind != PROBE_HTTP) {
        size_t end = kind == PROBE_GRPC ? length_until(text, "/") : text.len;
        out->path = end < text.len ? span_from(text, end + 1) : SPAN_NONE;
        return authority_read(span_of(text.data, end), true, out);
    }
    out->tls = span_starts(text, SPAN("https://"));
    if (!out->tls && !span_starts(text, SPAN("http://")))
        return false;
    struct span rest = span_from(text, out->tls ? 8 : 7);
    size_t end = length_until(rest, "/?#"), fragment = length_until(rest, "#");
    out->port = out->tls ? 443 : 80;
    out->path = end < fragment ? span_of(rest.data + end, fragment - end) : SPAN("/");
    return end > 0 && authority_read(span_of(rest.data, end), false, out);
}
