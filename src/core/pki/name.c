/* The syntax of the names in a certificate. It is narrower than the standards, so that all clients
 * read a name in the way that it was checked. */
#include <arpa/inet.h>
#include <strings.h>
#include "base/text.h"
#include "base/url.h"
#include "core/pki/pki_int.h"
#include "wire/text/text.h"

enum { LABEL_BYTES_MAX = 63, WIDE_LABEL_BYTES_MAX = 40 };
enum { MAILBOX_BYTES_MAX = 64, QUOTED_BYTES_MAX = 260 };

static bool is_alphanumeric_or(uint8_t c, const char *others)
{
    return (ascii_lower(c) >= 'a' && ascii_lower(c) <= 'z') || (c >= '0' && c <= '9') ||
           (c && strchr(others, c));
}

/* True if the text has 1 to `max` bytes, each a letter, a digit or one of `others`. */
static bool is_word(struct span text, size_t max, const char *others)
{
    for (size_t i = 0; i < text.len; i++)
        if (!is_alphanumeric_or(text.data[i], others))
            return false;
    return text.len && text.len <= max;
}

/* True unless the label starts with "xn--" and the rest is not Punycode (RFC 3492 6.1 and 6.2).
 * Only the code points are computed, because their order cannot be wrong. */
static bool is_decodable(struct span label)
{
    if (label.len < 4 || strncasecmp((const char *)label.data, "xn--", 4) != 0)
        return true;
    const uint8_t *at = label.data + 4, *end = label.data + label.len;
    const uint8_t *hyphen = memrchr(at, '-', label.len - 4);
    int64_t count = hyphen ? hyphen - at : 0, code = 0x80, i = 0, bias = 72, damp = 700;
    for (at += count ? count + 1 : 0; at < end; i++, damp = 2) {
        int64_t delta = 0, k = 36;
        for (int64_t weight = 1, digit = 0, t = 0; digit >= t; weight *= 36 - t, k += 36) {
            if (at == end || !is_alphanumeric_or(*at, "") || weight > INT32_MAX)
                return false;
            digit = *at <= '9' ? *at - '0' + 26 : ascii_lower(*at) - 'a';
            at++;
            delta += digit * weight;
            t = k <= bias ? 1 : k >= bias + 26 ? 26 : k - bias;
        }
        code += (i + delta) / ++count;
        i = (i + delta) % count;
        delta = delta / damp + delta / damp / count;
        for (k = 0; delta > 455; k += 36)
            delta /= 35;
        bias = k + 36 * delta / (delta + 38);
    }
    return code <= 0x10ffff && (code < 0xd800 || code > 0xdfff);
}

static bool is_plain_host(struct span name)
{
    if (!name.len || name.data[name.len - 1] == '.')
        return false;
    while (name.len) {
        struct span label = span_cut(&name, '.');
        if (!is_word(label, LABEL_BYTES_MAX, "-") || label.data[0] == '-' ||
            label.data[label.len - 1] == '-' || !is_decodable(label))
            return false;
    }
    return true;
}

bool pki_is_host(struct span name)
{
    return name.len <= PKI_HOST_BYTES_MAX &&
           is_plain_host(span_from(name, span_starts(name, SPAN("*.")) ? 2 : 0));
}

bool pki_is_email(struct span name)
{
    struct span domain = name, mailbox = span_cut(&domain, '@');
    return name.len <= PKI_HOST_BYTES_MAX && is_word(mailbox, MAILBOX_BYTES_MAX, "._+-'") &&
           is_plain_host(domain);
}

/* A login, an escape or a dot segment could make a URI match a pattern and yet mean another. */
bool pki_is_uri(struct span name)
{
    struct span rest = name, scheme = span_cut(&rest, ':'), host;
    struct url url;
    uint16_t port;
    if (!is_word(name, PKI_TEXT_BYTES_MAX, "-._~:/?=&+,;@") || !rest.len || !scheme.len ||
        scheme.data[0] < 'a')
        return false;
    for (size_t i = 0; i < scheme.len; i++)
        if (scheme.data[i] != ascii_lower(scheme.data[i]) ||
            !is_alphanumeric_or(scheme.data[i], "+-."))
            return false;
    if (span_starts(rest, SPAN("//")) &&
        (!url_parse(name, &url) || url.has_login || !url_parse_host(url.hosts, &host, &port) ||
         !is_plain_host(host)))
        return false;
    while (rest.len)
        if (span_is(span_cut(&rest, '/'), ".."))
            return false;
    return true;
}

struct span pki_canonical_ip(struct span text, struct arena *arena)
{
    char out[INET6_ADDRSTRLEN];
    uint8_t bytes[16];
    int family = span_contains(text, SPAN(":")) ? AF_INET6 : AF_INET;
    if (!is_word(text, sizeof(out), ".:") || inet_pton(family, arena_text(arena, text), bytes) != 1)
        return SPAN_NONE;
    /* An IPv4 address inside an IPv6 one has to obey the IPv4 ranges. */
    bool mapped = family == AF_INET6 && !memcmp(bytes, "\0\0\0\0\0\0\0\0\0\0\xff\xff", 12);
    inet_ntop(mapped ? AF_INET : family, mapped ? bytes + 12 : bytes, out, sizeof(out));
    return arena_copy(arena, span_text(out));
}

bool pki_is_free_text(struct span name)
{
    for (size_t i = 0; i < name.len; i++)
        if (name.data[i] < 0x80 && !is_alphanumeric_or(name.data[i], "-.*"))
            return true;
    return false;
}

/* Vault encodes each part between dots as a label, which lengthens one that is not ASCII. */
bool pki_is_common_name(struct span name)
{
    bool good = name.len <= PKI_HOST_BYTES_MAX && utf8_valid(name) &&
                !ascii_has_control_char(name) && !span_contains(name, SPAN("*")) &&
                !span_contains(name, SPAN("xn--"));
    while (good && name.len) {
        struct span part = span_cut(&name, '.');
        good = part.len &&
               part.len <= (text_has_multibyte_utf8(part) ? WIDE_LABEL_BYTES_MAX : LABEL_BYTES_MAX);
    }
    return good;
}

const char *pki_quote(struct span text, struct arena *arena)
{
    struct buf out;
    bool is_utf8 = utf8_valid(text);
    struct span start = utf8_truncate(text, QUOTED_BYTES_MAX);
    buf_open(&out, arena->alloc);
    buf_u8(&out, '"');
    for (size_t i = 0; i < start.len; i++) {
        uint8_t c = start.data[i];
        buf_format(&out, c < ' ' || c == 0x7f || (c > 0x7f && !is_utf8) ? "\\x%02x" : "%c", c);
    }
    buf_text(&out, start.len < text.len ? "...\"" : "\"");
    return arena_take_text(arena, &out);
}
