/* Caches the configuration that Envoy has acknowledged, so that Envoy can start while no member is
 * reachable. The file's checksum is seeded with the hash of the bootstrap, so a change of options
 * invalidates the cache. */
#include "agent/sidecar/sidecar.h"
#include "base/hash.h"
#include "base/map.h"
#include "cli/output.h"

#define CACHE_FILE "xds.cache"
enum { SAVE_MS = 1000 };

void xds_relay_load_cache(struct xds_relay *r)
{
    struct span file = sidecar_read_file(r->sidecar->renewer.dir, CACHE_FILE, &r->turn), one;
    uint64_t sum;
    r->current_s = loop_wall_now_ms() / 1000;
    bool good = span_u64(&file, &sum) && sum == hash_bytes(file, r->sidecar->bootstrap_hash) &&
                span_whole(&file, &r->current_s);
    for (int type = 0; type < XDS_SERVED; type++) {
        buf_open(&r->cache[type], &cli_heap);
        if (good && span_sized(&file, SIZE_MAX, &one))
            buf_span(&r->cache[type], one);
    }
}

void xds_relay_save_cache(struct xds_relay *r)
{
    struct buf body, file;
    r->save_ms = 0;
    if (!r->cache[XDS_LISTENER].len)
        return;
    buf_open(&body, &cli_heap);
    buf_open(&file, &cli_heap);
    buf_whole(&body, r->current_s);
    for (int type = 0; type < XDS_SERVED; type++)
        buf_sized(&body, buf_all(&r->cache[type]));
    buf_u64(&file, hash_bytes(buf_all(&body), r->sidecar->bootstrap_hash));
    buf_span(&file, buf_all(&body));
    sidecar_write_file(r->sidecar->renewer.dir, CACHE_FILE, buf_all(&file));
    buf_close(&body);
    buf_close(&file);
}

/* Builds an xDS response with the named resources. Each is taken from the new response `update`
 * if it is there, and otherwise from the cache. */
static struct span merge_with_cache(struct xds_relay *r, const struct xds_response *update,
                                    const struct xds_list *names)
{
    struct xds_response old,
        out = { .type = update->type, .version = SPAN("cached"), .nonce = SPAN("cached") };
    const struct xds_list *lists[] = { &old.resources, &update->resources };
    struct map by_name;
    xds_decode_response(buf_all(&r->cache[update->type]), &r->turn, &old);
    map_open(&by_name, &cli_heap);
    for (size_t k = 0; k < 2; k++)
        for (size_t i = 0; i < lists[k]->n; i++)
            map_set(&by_name, hash_bytes(xds_resource_name(lists[k]->items[i]), 0),
                    &lists[k]->items[i]);
    for (size_t i = 0; i < names->n; i++) {
        const struct span *found = map_get(&by_name, hash_bytes(names->items[i], 0));
        if (found)
            xds_list_append(&r->turn, &out.resources, *found);
    }
    map_close(&by_name);
    if (xds_type_requires_full_state(update->type))
        out.resources = update->resources;
    return xds_encode_response(&out, &r->turn);
}

void xds_relay_merge_into_cache(struct xds_relay *r, const struct xds_response *update,
                                const struct xds_list *subscribed_names)
{
    struct span all = merge_with_cache(r, update, subscribed_names);
    buf_reset(&r->cache[update->type]);
    buf_span(&r->cache[update->type], all);
    if (!r->save_ms)
        r->save_ms = loop_now_ms(r->loop) + SAVE_MS;
}

struct span xds_relay_get_cached_response(struct xds_relay *r, const struct xds_request *request)
{
    struct span all = buf_all(&r->cache[request->type]);
    if (!all.len || xds_type_requires_full_state(request->type))
        return all;
    return merge_with_cache(r, &(struct xds_response){ .type = request->type }, &request->names);
}
