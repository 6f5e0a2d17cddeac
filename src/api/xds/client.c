/* Parses config.core.v3.Node, with which a client describes itself in its first request.
 *
 * The settings identity, inbound, app and callers_log are reserved for confman's sidecar. */
#include "api/xds/xds_int.h"
#include "base/number.h"
#include "wire/protobuf/protobuf.h"

enum { VALUE_STRING = 3, VALUE_STRUCT = 5 }; /* field numbers of google.protobuf.Value */

struct span xds_encode_address(struct arena *a, struct span text)
{
    const uint8_t *colon = text.len ? memrchr(text.data, ':', text.len) : NULL;
    struct catalog_address ip;
    int64_t port;
    if (!colon)
        return SPAN_NONE;
    struct span host = span_of(text.data, (size_t)(colon - text.data));
    if (!number_read(span_from(text, host.len + 1), &port) || !port || port > UINT16_MAX)
        return SPAN_NONE;
    if (host.len > 2 && host.data[0] == '[' && colon[-1] == ']')
        host = span_of(host.data + 1, host.len - 2);
    return WHEN(catalog_parse_address(host, &ip), MSG(socket_address, 1, BYTES(address, 2, host),
                                                      INT(port_value, 3, (uint64_t)port)));
}

/* Reads the next field of a google.protobuf.Struct and advances *object. */
static bool next_field(struct span *object, struct span *name, struct span *value)
{
    struct pb_field f;
    if (!object->len || !pb_next(object, &f) || f.tag != (1 << 3 | PB_BYTES))
        return false;
    *name = xds_find_protobuf_bytes_field(f.bytes, 1);
    *value = xds_find_protobuf_bytes_field(f.bytes, 2);
    return true;
}

static const char *read_upstreams(struct span object, struct arena *arena, struct xds_client *c)
{
    size_t n = pb_count(object, 1 << 3 | PB_BYTES);
    if (n > XDS_UPSTREAMS_MAX || c->upstreams)
        return "node.metadata.confman.upstreams has more than 1024 services";
    c->upstreams = ARENA_ARRAY(arena, struct xds_upstream, n + 1);
    for (struct span name, value; next_field(&object, &name, &value);) {
        struct xds_upstream u = { .address = arena_copy(
                                      arena, xds_find_protobuf_bytes_field(value, VALUE_STRING)) };
        if (!mesh_parse_service_name(name, c->name.ns, arena, &u.name) ||
            !xds_encode_address(arena, u.address).len)
            return "node.metadata.confman.upstreams must map [NAMESPACE/]SERVICE to \"IP:PORT\"";
        for (size_t i = 0; i < c->n_upstreams; i++)
            if (mesh_name_equal(c->upstreams[i].name, u.name))
                return "node.metadata.confman.upstreams names a service twice";
        c->upstreams[c->n_upstreams++] = u;
    }
    return NULL;
}

static const char *read_setting(struct span name, struct span value, struct arena *arena,
                                struct xds_client *c)
{
    const struct {
        const char *name;
        struct span *text;
        bool address;
    } texts[] = { { "app", &c->app, true },
                  { "inbound", &c->inbound, true },
                  { "proxy", &c->proxy, true },
                  { "access_log", &c->access_log, false },
                  { "callers_log", &c->callers_log, false } };
    bool *flag = span_is(name, "identity")  ? &c->identity
                 : span_is(name, "tracing") ? &c->tracing
                                            : NULL;
    /* Compare the raw protobuf bytes: 0x20 is the tag of bool_value (field 4), and the next byte is
     * 0 or 1. */
    if (flag) {
        *flag = span_equal(value, SPAN("\x20\x01"));
        return *flag || span_equal(value, SPAN("\x20\x00"))
                   ? NULL
                   : "node.metadata.confman: identity and tracing are true or false";
    }
    if (span_is(name, "upstreams"))
        return read_upstreams(xds_find_protobuf_bytes_field(value, VALUE_STRUCT), arena, c);
    for (size_t i = 0; i < sizeof(texts) / sizeof(*texts); i++) {
        if (!span_is(name, texts[i].name))
            continue;
        struct span text = *texts[i].text =
            arena_copy(arena, xds_find_protobuf_bytes_field(value, VALUE_STRING));
        if (texts[i].address && !xds_encode_address(arena, text).len)
            return "node.metadata.confman: app, inbound and proxy must be \"IP:PORT\"";
        return text.len > XDS_NAME_MAX ? "node.metadata.confman: a path is over 512 bytes" : NULL;
    }
    return "node.metadata.confman has an unknown field: see docs/services/mesh.md";
}

static struct span copy_truncated(struct arena *arena, struct span text)
{
    return arena_copy(arena, span_of(text.data, text.len < XDS_NAME_MAX ? text.len : XDS_NAME_MAX));
}

const char *xds_parse_client_node(struct span node, struct arena *arena, struct xds_client *out)
{
    struct span metadata = xds_find_protobuf_bytes_field(node, 3), ours = SPAN_NONE, name, value;
    const char *why = NULL;
    out->id = copy_truncated(arena, xds_find_protobuf_bytes_field(node, 1));
    out->zone = copy_truncated(
        arena, xds_find_protobuf_bytes_field(xds_find_protobuf_bytes_field(node, 4), 2));
    out->agent = copy_truncated(arena, xds_find_protobuf_bytes_field(node, 6));
    out->grpc = span_starts(out->agent, SPAN("gRPC"));
    bool named =
        mesh_parse_service_name(copy_truncated(arena, xds_find_protobuf_bytes_field(node, 2)),
                                SPAN_NONE, arena, &out->name);
    if (!named)
        out->name = (struct mesh_name){ SPAN("default"), SPAN("unnamed") };
    while (next_field(&metadata, &name, &value))
        if (span_is(name, "confman"))
            ours = xds_find_protobuf_bytes_field(value, VALUE_STRUCT);
    while (!why && next_field(&ours, &name, &value))
        why = read_setting(name, value, arena, out);
    if (!why && out->identity && !named)
        why = "with an identity, node.cluster must be the client's own [NAMESPACE/]SERVICE";
    if (!why && out->inbound.len && !(out->identity && out->app.len))
        why = "node.metadata.confman.inbound needs app and identity";
    return why;
}
