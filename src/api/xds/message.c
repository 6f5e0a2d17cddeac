/* Encodes and decodes protobuf fields and xDS messages
 * (envoy/service/discovery/v3/discovery.proto). */
#include "api/xds/field.h"
#include "wire/protobuf/protobuf.h"

enum { HEAD_MAX = 16 }; /* space for a protobuf field's tag and one varint */

struct span xds_encode_nested_field(struct arena *a, uint32_t field_number,
                                    const struct span *parts, size_t n)
{
    size_t len = 0, count = 0;
    while (count < n && parts[count].len != SIZE_MAX)
        len += parts[count++].len;
    uint8_t *out = arena_alloc(a, HEAD_MAX + len), *p = out;
    if (field_number)
        p = pb_put_varint(pb_put_varint(p, field_number << 3 | PB_BYTES), len);
    for (size_t i = 0; i < count; i++)
        if (parts[i].len)
            p = mempcpy(p, parts[i].data, parts[i].len);
    return span_of(out, (size_t)(p - out));
}

struct span xds_encode_varint_field(struct arena *a, uint32_t field_number, uint64_t value)
{
    uint8_t *out = arena_alloc(a, HEAD_MAX);
    return span_of(out,
                   (size_t)(pb_put_varint(pb_put_varint(out, field_number << 3), value) - out));
}

struct span xds_encode_double(struct arena *a, uint32_t field_number, double value)
{
    uint8_t *out = arena_alloc(a, HEAD_MAX);
    return span_of(out, (size_t)(pb_put_double(out, field_number << 3 | PB_FIXED64, value) - out));
}

struct span xds_encode_duration(struct arena *a, uint32_t field_number, uint64_t ms)
{
    return MSG(, field_number, INT(seconds, 1, ms / 1000), INT(nanos, 2, ms % 1000 * 1000000));
}

void xds_list_append(struct arena *a, struct xds_list *list, struct span item)
{
    /* The list stores no capacity. Grow the array whenever its length is 0 or a power of two. */
    if (!(list->n & (list->n - 1))) {
        struct span *more = arena_alloc(a, (2 * list->n + 1) * sizeof(*more));
        if (list->n)
            memcpy(more, list->items, list->n * sizeof(*more));
        list->items = more;
    }
    list->items[list->n++] = item;
}

struct span xds_find_protobuf_bytes_field(struct span message, uint32_t field_number)
{
    struct span found = SPAN_NONE;
    for (struct pb_field f; message.len && pb_next(&message, &f);)
        if (f.tag == (field_number << 3 | PB_BYTES))
            found = f.bytes;
    return found;
}

const char *xds_type_url(enum xds_type type)
{
    static const char *const urls[XDS_TYPES] = {
        "type.googleapis.com/envoy.config.cluster.v3.Cluster",
        "type.googleapis.com/envoy.config.endpoint.v3.ClusterLoadAssignment",
        "type.googleapis.com/envoy.config.listener.v3.Listener",
        "type.googleapis.com/envoy.config.route.v3.RouteConfiguration",
        "type.googleapis.com/envoy.extensions.transport_sockets.tls.v3.Secret",
        "confman.mesh.Callers",
    };
    return urls[type];
}

static enum xds_type type_of(struct span url)
{
    enum xds_type type = 0;
    while (type < XDS_TYPES && !span_is(url, xds_type_url(type)))
        type++;
    return type;
}

bool xds_type_requires_full_state(enum xds_type type)
{
    return type == XDS_CLUSTER || type == XDS_LISTENER;
}

static bool read_list(struct span message, uint32_t number, size_t bytes_max, struct arena *arena,
                      struct xds_list *out)
{
    for (struct pb_field f; message.len;) {
        if (!pb_next(&message, &f))
            return false;
        if (f.tag != (number << 3 | PB_BYTES))
            continue;
        if (out->n == XDS_NAMES_MAX || f.bytes.len > bytes_max)
            return false;
        xds_list_append(arena, out, f.bytes);
    }
    return true;
}

bool xds_decode_request(struct span message, bool delta, struct arena *arena,
                        struct xds_request *out)
{
    struct span status = xds_find_protobuf_bytes_field(message, delta ? 7 : 6);
    *out = (struct xds_request){ .type =
                                     type_of(xds_find_protobuf_bytes_field(message, delta ? 2 : 4)),
                                 .node = xds_find_protobuf_bytes_field(message, delta ? 1 : 2),
                                 .nonce = xds_find_protobuf_bytes_field(message, delta ? 6 : 5),
                                 .rejects = status.data != NULL,
                                 .reason = xds_find_protobuf_bytes_field(status, 2) };
    return read_list(message, 3, XDS_NAME_MAX, arena, &out->names) &&
           (!delta || (read_list(message, 4, XDS_NAME_MAX, arena, &out->dropped) &&
                       read_list(message, 5, 2 * XDS_NAME_MAX, arena, &out->initial)));
}

static struct span repeated(struct arena *a, uint32_t number, const struct xds_list *list)
{
    struct xds_list fields = { 0 };
    for (size_t i = 0; i < list->n; i++)
        xds_list_append(a, &fields, BYTES(, number, list->items[i]));
    return LIST(fields);
}

struct span xds_encode_request(const struct xds_request *r, struct arena *a)
{
    return ALL(WHEN(r->node.len, BYTES(node, 2, r->node)), repeated(a, 3, &r->names),
               TEXT(type_url, 4, xds_type_url(r->type)), BYTES(response_nonce, 5, r->nonce),
               WHEN(r->rejects, MSG(error_detail, 6, BYTES(message, 2, r->reason))));
}

bool xds_decode_response(struct span message, struct arena *arena, struct xds_response *out)
{
    *out = (struct xds_response){ .type = type_of(xds_find_protobuf_bytes_field(message, 4)),
                                  .version = xds_find_protobuf_bytes_field(message, 1),
                                  .nonce = xds_find_protobuf_bytes_field(message, 5) };
    return read_list(message, 2, SIZE_MAX, arena, &out->resources) && out->type < XDS_TYPES;
}

struct span xds_encode_response(const struct xds_response *r, struct arena *a)
{
    return ALL(BYTES(version_info, 1, r->version), repeated(a, 2, &r->resources),
               TEXT(type_url, 4, xds_type_url(r->type)), BYTES(nonce, 5, r->nonce));
}

struct span xds_resource_name(struct span encoded_resource)
{
    return xds_find_protobuf_bytes_field(xds_find_protobuf_bytes_field(encoded_resource, 2), 1);
}

static struct span secret(struct arena *a, const char *name, struct span body)
{
    return ALL(TEXT(type_url, 1, xds_type_url(XDS_SECRET)),
               MSG(value, 2, TEXT(name, 1, name), body));
}

struct span xds_encode_sds_identity_cert(struct span cert_chain, struct span key, struct arena *a)
{
    return secret(a, "identity",
                  MSG(tls_certificate, 2,
                      MSG(certificate_chain, 1, BYTES(inline_bytes, 2, cert_chain)),
                      MSG(private_key, 2, BYTES(inline_bytes, 2, key))));
}

struct span xds_encode_sds_root_ca(struct span roots, struct span crl, struct arena *a)
{
    return secret(a, "roots",
                  MSG(validation_context, 4, MSG(trusted_ca, 1, BYTES(inline_bytes, 2, roots)),
                      MSG(crl, 7, BYTES(inline_bytes, 2, crl)),
                      INT(only_verify_leaf_cert_crl, 14, true)));
}
