/* The form of a public key, and the origins of the pages that may use it. */
#include "core/account/public.h"
#include "base/format.h"
#include "base/number.h"
#include "base/text.h"

bool public_token_split(struct span token, struct span *name, struct span *id)
{
    struct span secret;
    return account_token_split_after(SPAN(PUBLIC_TOKEN_PREFIX), token, name, id, &secret);
}

static bool is_made_of(struct span text, const char *others)
{
    for (const uint8_t *c = text.data; c < text.data + text.len; c++)
        if ((*c < 'a' || *c > 'z') && (*c < '0' || *c > '9') && (!*c || !strchr(others, *c)))
            return false;
    return text.len > 0;
}

/* Removes the port from "host:port" and returns it, or returns 0 if there is none. */
static int64_t cut_port(struct span *host)
{
    size_t at = host->len;
    int64_t port;
    while (at && host->data[at - 1] != ':')
        at--;
    if (!at || !number_read(span_from(*host, at), &port) || port < 1 || port > UINT16_MAX)
        return 0;
    host->len = at - 1;
    return port;
}

static bool is_host(struct span host)
{
    if (host.len > 2 && host.data[0] == '[' && host.data[host.len - 1] == ']')
        return is_made_of(span_of(host.data + 1, host.len - 2), ":");
    return is_made_of(span_starts(host, SPAN("*.")) ? span_from(host, 2) : host, ".-_");
}

bool public_origin_normalize(struct span *origin, struct arena *arena)
{
    if (span_is(*origin, "*"))
        return true;
    struct span host = ascii_lower_copy(*origin, arena), scheme = span_cut(&host, ':');
    if (origin->len > PUBLIC_ORIGIN_BYTES_MAX || !is_made_of(scheme, "+-.") ||
        !span_starts(host, SPAN("//")))
        return false;
    host = span_from(host, 2);
    host.len -= host.len && host.data[host.len - 1] == '/';
    int64_t port = cut_port(&host);
    if (!is_host(host))
        return false;
    *origin = ARENA_JOIN(arena, scheme, SPAN("://"), host);
    if (port && port != (span_is(scheme, "https") ? 443 : span_is(scheme, "http") ? 80 : 0))
        *origin = arena_format_span(arena, "%.*s:%d", SPAN_ARG(*origin), (int)port);
    return true;
}

static bool matches(struct span pattern, struct span origin)
{
    struct span end = pattern, start = span_cut(&end, '*');
    if (start.len == pattern.len)
        return span_equal(pattern, origin);
    return origin.len > start.len + end.len && span_starts(origin, start) &&
           span_equal(span_from(origin, origin.len - end.len), end);
}

bool public_origin_is_allowed(const struct account *a, struct span origin)
{
    for (size_t i = 0; i < a->origins.n; i++)
        if (matches(a->origins.items[i], origin))
            return true;
    return false;
}
