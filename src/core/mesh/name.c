/* Parses and formats service names, SPIFFE IDs, path patterns and config keys. */
#include "base/buf.h"
#include "base/format.h"
#include "base/text.h"
#include "core/mesh/mesh_int.h"

struct span mesh_to_lower_case(struct span text, struct arena *arena)
{
    char *out = arena_text(arena, text);
    for (size_t i = 0; i < text.len; i++)
        if (out[i] >= 'A' && out[i] <= 'Z')
            out[i] |= 0x20;
    return span_of(out, text.len);
}

bool mesh_is_valid_name(struct span text)
{
    for (size_t i = 0; i < text.len; i++) {
        uint8_t c = text.data[i];
        if (!(c >= 'a' && c <= 'z') && !(c >= '0' && c <= '9') && c != '.' && c != '_' && c != '-')
            return false;
    }
    return text.len && text.len <= MESH_NAME_MAX && !span_is(text, ".") && !span_is(text, "..");
}

bool mesh_is_host_name(struct span text)
{
    return text.data[0] != '.' && text.data[text.len - 1] != '.' &&
           !memmem(text.data, text.len, "..", 2);
}

bool mesh_parse_service_name(struct span text, struct span ns, struct arena *arena,
                             struct mesh_name *out)
{
    out->service = mesh_to_lower_case(text, arena);
    out->ns = ns.len ? mesh_to_lower_case(ns, arena) : SPAN("default");
    if (memchr(out->service.data, '/', text.len))
        out->ns = span_cut(&out->service, '/');
    return mesh_is_valid_name(out->ns) && mesh_is_valid_name(out->service);
}

bool mesh_name_equal(struct mesh_name a, struct mesh_name b)
{
    return span_equal(a.ns, b.ns) && span_equal(a.service, b.service);
}

struct span mesh_format_namespaced_service_name(const char *prefix, struct mesh_name name,
                                                struct arena *arena)
{
    return arena_format_span(arena, "%s%.*s/%.*s", prefix, SPAN_ARG(name.ns),
                             SPAN_ARG(name.service));
}

struct span mesh_format_spiffe_id(struct span domain, struct mesh_name name, struct arena *arena)
{
    return arena_format_span(arena, "spiffe://%.*s/ns/%.*s/svc/%.*s", SPAN_ARG(domain),
                             SPAN_ARG(name.ns), SPAN_ARG(name.service));
}

bool mesh_parse_spiffe_id(struct span uri, struct span *domain, struct mesh_name *out)
{
    if (!span_starts(uri, SPAN("spiffe://")))
        return false;
    uri = span_from(uri, strlen("spiffe://"));
    *domain = span_cut(&uri, '/');
    bool good = span_is(span_cut(&uri, '/'), "ns");
    out->ns = span_cut(&uri, '/');
    good = span_is(span_cut(&uri, '/'), "svc") && good;
    out->service = uri;
    return good && mesh_is_valid_name(*domain) && mesh_is_valid_name(out->ns) &&
           mesh_is_valid_name(uri);
}

bool mesh_pattern_is_prefix(struct span pattern, struct span *without_star)
{
    bool prefix = pattern.len && pattern.data[pattern.len - 1] == '*';
    *without_star = span_of(pattern.data, pattern.len - prefix);
    return prefix;
}

bool mesh_pattern_matches(struct span pattern, struct span text)
{
    return mesh_pattern_is_prefix(pattern, &pattern) ? span_starts(text, pattern)
                                                     : span_equal(text, pattern);
}

bool mesh_path_is_normalized(struct span path)
{
    static const char *const tricks[] = { "//", "\\", "%2e", "%2E", "%2f", "%2F", "%5c", "%5C" };
    for (size_t i = 0; path.len && i < sizeof(tricks) / sizeof(*tricks); i++)
        if (memmem(path.data, path.len, tricks[i], strlen(tricks[i])))
            return false;
    while (path.len) {
        struct span segment = span_cut(&path, '/');
        segment = span_cut(&segment, ';'); /* servlet containers read "..;x" as ".." */
        if (span_is(segment, ".") || span_is(segment, ".."))
            return false;
    }
    return true;
}

enum mesh_kind mesh_parse_config_key(struct span key, struct mesh_name *out)
{
    bool traffic = span_starts(key, SPAN(MESH_TRAFFIC));
    if (!traffic && !span_starts(key, SPAN(MESH_CALLERS)))
        return MESH_IS_OTHER;
    out->ns = out->service = span_from(key, strlen(traffic ? MESH_TRAFFIC : MESH_CALLERS));
    if (!traffic && span_is(out->ns, "*"))
        return MESH_IS_CALLERS;
    out->ns = span_cut(&out->service, '/');
    if (!mesh_is_valid_name(out->ns) ||
        !(mesh_is_valid_name(out->service) || (!traffic && span_is(out->service, "*"))))
        return MESH_IS_MISNAMED;
    return traffic ? MESH_IS_TRAFFIC : MESH_IS_CALLERS;
}
