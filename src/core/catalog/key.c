/* Builds and parses the catalog's keys and IP addresses. */
#include <arpa/inet.h>
#include <stdio.h>
#include "core/catalog/catalog_int.h"
#include "base/check.h"
#include "base/text.h"

bool catalog_name_byte_needs_no_escaping(uint8_t c)
{
    return (c >= 'a' && c <= 'z') || (c >= '0' && c <= '9') || c == '.' || c == '_' || c == '-';
}

size_t catalog_escape_name_into(struct span name, uint8_t *out)
{
    static const char hex[] = "0123456789ABCDEF";
    size_t n = 0;
    for (size_t i = 0; i < name.len; i++) {
        uint8_t c = ascii_lower(name.data[i]);
        if (catalog_name_byte_needs_no_escaping(c)) {
            out[n++] = c;
            continue;
        }
        out[n++] = '%';
        out[n++] = (uint8_t)hex[c >> 4];
        out[n++] = (uint8_t)hex[c & 15];
    }
    return n;
}

struct span catalog_escape_name(struct span name, struct arena *arena)
{
    uint8_t *out = arena_alloc(arena, name.len * 3 + 1);
    return span_of(out, catalog_escape_name_into(name, out));
}

struct span catalog_build_instance_store_key(const char *prefix, struct span ns,
                                             struct span service, struct span agent, struct span id,
                                             struct arena *arena)
{
    const struct span parts[] = { span_text(prefix), ns, service, agent, id };
    size_t len = 3;
    for (size_t i = 0; i < 5; i++)
        len += parts[i].len;
    uint8_t *out = arena_alloc(arena, len), *at = out;
    for (size_t i = 0; i < 5; i++) {
        if (parts[i].len)
            memcpy(at, parts[i].data, parts[i].len);
        at += parts[i].len;
        if (i > 0 && i < 4)
            *at++ = '/';
    }
    CHECK((size_t)(at - out) == len);
    return span_of(out, len);
}

static bool take_segment(struct span *rest, struct span *out)
{
    const uint8_t *slash = rest->len ? memchr(rest->data, '/', rest->len) : NULL;
    if (!slash)
        return false;
    *out = span_of(rest->data, (size_t)(slash - rest->data));
    *rest = span_from(*rest, out->len + 1);
    return true;
}

bool catalog_parse_key(struct span key, const char *prefix, struct catalog_key_parts *out)
{
    struct span front = span_text(prefix);
    if (!span_starts(key, front))
        return false;
    out->id = span_from(key, front.len);
    return take_segment(&out->id, &out->ns) && take_segment(&out->id, &out->service) &&
           take_segment(&out->id, &out->agent) && out->ns.len > 0 && out->agent.len > 0 &&
           !out->service.len == !out->id.len;
}

/* ---- addresses ---- */

bool catalog_parse_address(struct span text, struct catalog_address *out)
{
    static const uint8_t mapped[12] = { [10] = 0xff, [11] = 0xff };
    char copy[INET6_ADDRSTRLEN + 1];
    *out = (struct catalog_address){ .host = CATALOG_HOST_NAME };
    if (text.len == 0 || text.len >= sizeof(copy) || memchr(text.data, 0, text.len))
        return false;
    memcpy(copy, text.data, text.len);
    copy[text.len] = 0;
    if (inet_pton(AF_INET, copy, out->bytes) == 1) {
        out->host = CATALOG_IPV4;
        return true;
    }
    if (inet_pton(AF_INET6, copy, out->bytes) != 1)
        return false;
    out->host = CATALOG_IPV6;
    if (memcmp(out->bytes, mapped, sizeof(mapped)) == 0) {
        memmove(out->bytes, out->bytes + 12, 4);
        memset(out->bytes + 4, 0, 12);
        out->host = CATALOG_IPV4;
    }
    return true;
}

size_t catalog_format_address(const struct catalog_address *a, char out[CATALOG_ADDRESS_TEXT])
{
    char text[INET6_ADDRSTRLEN];
    int family = a->host == CATALOG_IPV4 ? AF_INET : AF_INET6;
    CHECK(a->host != CATALOG_HOST_NAME);
    CHECK(inet_ntop(family, a->bytes, text, sizeof(text)));
    int n = snprintf(out, CATALOG_ADDRESS_TEXT, "%s", text);
    CHECK(n > 0 && n < CATALOG_ADDRESS_TEXT);
    return (size_t)n;
}

bool catalog_is_special_purpose_ip(const struct catalog_address *a)
{
    const uint8_t *b = a->bytes;
    if (a->host == CATALOG_IPV4)
        return b[0] == 0 || b[0] == 127 || b[0] >= 224 || (b[0] == 169 && b[1] == 254);
    bool low = true;
    for (int i = 0; i < 12; i++)
        low = low && !b[i];
    static const uint8_t nat64[4] = { 0x00, 0x64, 0xff, 0x9b };
    return low || b[0] == 0xff || (b[0] == 0xfe && (b[1] & 0xc0) == 0x80) ||
           memcmp(b, nat64, sizeof(nat64)) == 0;
}

const char *const catalog_prefixes[CATALOG_KEY_KINDS] = { CATALOG_SERVICES, CATALOG_HEALTH,
                                                          CATALOG_MAINTENANCES };

enum catalog_key_kind catalog_classify_key(struct span key, struct catalog_key_parts *out)
{
    enum catalog_key_kind kind = CATALOG_KEY_RECORD;
    while (kind < CATALOG_KEY_KINDS && !catalog_parse_key(key, catalog_prefixes[kind], out))
        kind++;
    return kind;
}
