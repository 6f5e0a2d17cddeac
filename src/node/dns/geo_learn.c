/* Learns which region is nearest to a client network from the round-trip times of client
 * connections.
 *
 * Each member publishes its measurements in the key "confman/catalog/REGION/round-trips:MEMBER".
 * The value has one entry for each IPv4 /24 or IPv6 /48: the network as a 16-byte address, then the
 * round-trip time in ms as a varint. Every member ranks the regions for each network that at least
 * two regions have measured. */
#include <stdio.h>
#include <stdlib.h>
#include "base/check.h"
#include "base/hash.h"
#include "core/geo/geo.h"
#include "core/region/table/table.h"
#include "io/tcp/tcp.h"
#include "node/dns/geo_learn.h"

enum {
    SAMPLES_PER_SECOND = 256,    /* connections whose round-trip time is sampled, newest first */
    NETWORKS_LEARNED_MAX = 4096, /* most client networks that one member tracks */
    STEP_MS = 5,                 /* round-trip times are rounded down to a multiple of this */
    PUBLISH_MS = 10000,
    FORGET_MS = 24 * 3600 * 1000,
    REFRESH_MS = 3600 * 1000, /* how long a network's lowest round-trip time is kept */
};

struct measured {
    uint8_t network[16];
    int64_t ms, at_ms;
};

static struct span key_of(struct node *n, struct span region, uint64_t member)
{
    char text[160];
    int len = snprintf(text, sizeof(text), CATALOG_PIECES "%.*s/round-trips:%016llx",
                       SPAN_ARG(region), (unsigned long long)member);
    return arena_copy(&n->turn, span_of(text, (size_t)len - (member ? 0 : 16)));
}

static uint8_t bits_of(const uint8_t address[16])
{
    return geo_is_ipv4(address) ? GEO_IPV4_BITS + 24 : 48;
}

/* ---- measuring ---- */

static void sample(void *context, int fd)
{
    struct geo_client_rtts *l = context;
    char peer[TCP_ADDRESS_MAX];
    struct tcp_address a;
    int64_t us = tcp_round_trip_us(fd);
    struct measured now = { .ms = us / 1000 / STEP_MS * STEP_MS,
                            .at_ms = loop_now_ms(l->node->loop) };
    tcp_peer(fd, peer);
    if (us < 0 || tcp_parse(peer, &a, NULL) != ERR_OK ||
        !networks_parse_address(a.host, now.network))
        return;
    size_t bytes = bits_of(now.network) / 8u, at = 0;
    memset(now.network + bytes, 0, sizeof(now.network) - bytes);
    for (size_t end = l->measured.n; at < end;) {
        size_t middle = (at + end) / 2;
        if (memcmp(l->measured.items[middle].network, now.network, 16) < 0)
            at = middle + 1;
        else
            end = middle;
    }
    VEC_RESERVE(&l->measured, &l->node->alloc, l->measured.n + 1);
    struct measured *m = &l->measured.items[at];
    if (at < l->measured.n && memcmp(m->network, now.network, 16) == 0) {
        if (now.ms <= m->ms || now.at_ms - m->at_ms > REFRESH_MS)
            *m = now;
    } else if (l->measured.n < NETWORKS_LEARNED_MAX) {
        memmove(m + 1, m, (l->measured.n++ - at) * sizeof(*m));
        *m = now;
    }
}

static void publish(struct geo_client_rtts *l)
{
    struct node *n = l->node;
    struct span key = key_of(n, regions_local_name(n->machine.regions), n->header.member_id);
    const struct kv_version *old = kv_get(n->machine.kv, key, 0);
    struct txn t = { .arena = &n->turn };
    struct buf b;
    size_t kept = 0;
    buf_open(&b, &n->alloc);
    for (size_t i = 0; i < l->measured.n; i++) {
        const struct measured m = l->measured.items[i];
        if (loop_now_ms(n->loop) - m.at_ms > FORGET_MS)
            continue;
        l->measured.items[kept++] = m;
        buf_put(&b, m.network, sizeof(m.network));
        buf_whole(&b, m.ms);
    }
    l->measured.n = kept;
    bool same = old && span_equal(kv_value(old), buf_all(&b)) &&
                loop_wall_ms(n->loop) - kv_updated_ms(old) < REFRESH_MS;
    txn_put(&t, key, &b);
    if (kept && !same && replica_propose_txn(n, &t) != ERR_OK)
        l->publish_ms = 0;
}

/* ---- ranking ---- */

struct sighting {
    uint8_t network[16];
    int64_t ms;
    struct span region;
};

static int by_network_and_time(const void *left, const void *right)
{
    const struct sighting *a = left, *b = right;
    int order = memcmp(a->network, b->network, sizeof(a->network));
    order = order ? order : (a->ms > b->ms) - (a->ms < b->ms);
    return order ? order : span_compare(a->region, b->region);
}

/* Copies the round-trip measurements of all regions from the store to `out`, as pairs of region
 * name and stored value. The thread that loads the GeoDNS map reads this copy. */
static void gather(struct node *n, struct buf *out)
{
    const struct region_table *t = regions_current_table(n->machine.regions);
    buf_reset(out);
    for (size_t i = 0; i < t->n_regions; i++) {
        struct kv_range r = { .key = key_of(n, t->regions[i].name, 0) };
        struct kv_range_result found;
        r.range_end = kv_prefix_end(r.key, &n->turn);
        CHECK(kv_range(n->machine.kv, &r, &n->turn, &found) == ERR_OK);
        for (size_t k = 0; k < found.n; k++) {
            if (loop_wall_ms(n->loop) - kv_updated_ms(found.items[k]) > FORGET_MS)
                continue;
            buf_sized(out, t->regions[i].name);
            buf_sized(out, kv_value(found.items[k]));
        }
    }
}

bool geo_add_client_rtts_to_routing_map(const struct geo_client_rtts *rtts, struct geo *geo_map,
                                        struct alloc *alloc)
{
    VEC(struct sighting) all = { 0 };
    struct span in = buf_all(&rtts->published), value, network;
    struct sighting s;
    bool good = true;
    while (span_sized(&in, REGION_NAME_MAX, &s.region) && span_sized(&in, SIZE_MAX, &value))
        while (span_take(&value, sizeof(s.network), &network) && span_whole(&value, &s.ms)) {
            memcpy(s.network, network.data, network.len);
            VEC_PUSH(&all, alloc, s);
        }
    if (all.n)
        qsort(all.items, all.n, sizeof(s), by_network_and_time);
    struct span *names = mem_alloc(alloc, (all.n + 1) * sizeof(*names));
    for (size_t i = 0, count; i < all.n && good; i += count) {
        struct geo_network n = { .bits = bits_of(all.items[i].network) };
        memcpy(n.bytes, all.items[i].network, sizeof(n.bytes));
        for (count = 0; i + count < all.n && !memcmp(all.items[i + count].network, n.bytes, 16);
             count++)
            names[count] = all.items[i + count].region;
        good = geo_add_network_from_measured_rtts(geo_map, &n, names, count);
    }
    mem_free(alloc, names, (all.n + 1) * sizeof(*names));
    VEC_CLOSE(&all, alloc);
    return good;
}

/* ---- lifecycle ---- */

void geo_client_rtts_open(struct geo_client_rtts *rtts, struct node *n)
{
    *rtts = (struct geo_client_rtts){ .node = n };
    buf_open(&rtts->published, &n->alloc);
}

void geo_client_rtts_close(struct geo_client_rtts *rtts)
{
    VEC_CLOSE(&rtts->measured, &rtts->node->alloc);
    buf_close(&rtts->published);
}

bool geo_client_rtts_sample_and_publish(struct geo_client_rtts *rtts)
{
    struct node *n = rtts->node;
    conn_each_socket(n, SAMPLES_PER_SECOND, sample, rtts);
    if (!registry_remote_catalogs(n) || loop_now_ms(n->loop) < rtts->publish_ms)
        return false;
    uint64_t before = hash_bytes(buf_all(&rtts->published), 1);
    rtts->publish_ms = loop_now_ms(n->loop) + PUBLISH_MS;
    publish(rtts);
    gather(n, &rtts->published);
    return hash_bytes(buf_all(&rtts->published), 1) != before;
}
