#include "base/url.h"
#include "base/number.h"
#include "base/text.h"

/* Returns the length of the text up to and including the last c, or 0 if it has none. */
static size_t length_through_last(struct span s, uint8_t c)
{
    while (s.len && s.data[s.len - 1] != c)
        s.len--;
    return s.len;
}

bool url_parse(struct span text, struct url *out)
{
    *out = (struct url){ .scheme = span_cut(&text, ':') };
    if (!span_starts(text, SPAN("//")))
        return false;
    out->query = text = span_from(text, 2);
    out->path = span_cut(&out->query, '?');
    struct span authority = span_cut(&out->path, '/');
    size_t at = length_through_last(authority, '@');
    out->has_login = at > 0;
    out->login = span_of(authority.data, at ? at - 1 : 0);
    out->hosts = span_from(authority, at);
    out->target = span_from(text, authority.len);
    return true;
}

bool url_parse_host(struct span text, struct span *host, uint16_t *port)
{
    size_t colon = length_through_last(text, ':');
    int64_t number;
    if (colon < length_through_last(text, ']'))
        colon = 0;
    *host = colon ? span_of(text.data, colon - 1) : text;
    if (colon && colon < text.len) {
        if (!number_read(span_from(text, colon), &number) || number < 1 || number > UINT16_MAX)
            return false;
        *port = (uint16_t)number;
    }
    if (!span_starts(*host, SPAN("[")))
        return true;
    if (host->len < 3 || host->data[host->len - 1] != ']')
        return false;
    *host = span_of(host->data + 1, host->len - 2);
    return true;
}
