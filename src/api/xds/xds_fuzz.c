/* Fuzzes a stream's requests, interleaved with changes to a service's configs and instances. The
 * input is a mode byte followed by chunks, each a kind byte and length-prefixed data. */
#include "api/xds/xds.h"
#include "base/check.h"

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size);

static void send(void *context, struct span message)
{
    struct xds_response r;
    CHECK(xds_decode_response(message, context, &r) && r.nonce.len);
}

static bool is_allowed(void *context, struct mesh_name name, bool rules)
{
    (void)context, (void)rules;
    return name.service.data[0] != 'x';
}

static enum xds_host resolve(void *context, struct span name, struct catalog_address *out)
{
    (void)context;
    if (name.len % 3)
        return name.len % 3 == 1 ? XDS_HOST_PENDING : XDS_HOST_UNKNOWN;
    CHECK(catalog_parse_address(SPAN("10.0.0.9"), out));
    return XDS_HOST_FOUND;
}

static void visit(void *context, const struct xds_client *client, const struct xds_fact *fact)
{
    (void)context;
    CHECK(mesh_is_valid_name(client->name.service) && mesh_is_valid_name(fact->service.service));
}

static void store(struct kv *kv, struct catalog *catalog, unsigned kind, struct span value)
{
    static const char *const keys[] = { MESH_CONFIGS MESH_TRAFFIC "default/a",
                                        MESH_CONFIGS MESH_CALLERS "default/a",
                                        CATALOG_SERVICES "default/a/10.0.0.1/1",
                                        CATALOG_SERVICES "default/a/10.0.0.2/2" };
    const struct kv_change *changes;
    size_t n;
    kv_begin(kv, 1, SPAN_NONE);
    CHECK(kv_put(kv, &(struct kv_put){ .key = span_text(keys[kind % 4]), .value = value },
                 &(struct kv_put_result){ 0 }) == ERR_OK);
    kv_end(kv, &changes, &n);
    catalog_apply_kv_changes(catalog, kv, changes, n);
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
    static const struct xds_session_ops ops = { send, is_allowed };
    struct span in = span_of(data, size), piece;
    struct alloc heap;
    struct arena arena;
    enum xds_type rejected;
    uint8_t kind = 0;
    alloc_heap(&heap);
    arena_open(&arena, &heap);
    struct kv *kv = kv_open(&heap);
    struct catalog *catalog = catalog_open(&heap);
    struct xds *x = xds_open(&heap);
    bool delta = span_u8(&in, &kind) && (kind & 1);
    struct xds_session *s = xds_session_open(x, delta, 0, &ops, &arena);
    while (span_u8(&in, &kind) && span_sized(&in, size, &piece)) {
        xds_decode_response(piece, &arena, &(struct xds_response){ 0 });
        if (kind & 4) {
            store(kv, catalog, kind, piece);
            xds_invalidate_services_and_permissions(x);
        } else if (xds_session_on_request(s, piece, &rejected)) {
            break;
        }
        xds_session_visit_usage(s, visit, NULL);
        xds_session_send_updates(
            s, &(struct xds_view){
                   .kv = kv, .catalog = catalog, .domain = SPAN("test"), .resolve = resolve });
    }
    xds_session_close(s);
    xds_close(x);
    catalog_close(catalog);
    kv_close(kv);
    arena_close(&arena);
    CHECK(heap.used == 0);
    return 0;
}
