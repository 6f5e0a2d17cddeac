/* The discovery subsystem: keeps the catalog in step with the store, and drives heartbeats, probes
 * and housekeeping. */
#include "node/registry/partition.h"
#include <stdio.h>
#include <stdlib.h>
#include "base/check.h"
#include "io/tcp/tcp.h"

static void dropped(struct node *n)
{
    n->state.discovery->state = false;
    catalog_begin_rebuild(n->state.discovery->catalog);
}

static void installed(struct node *n)
{
    catalog_begin_rebuild(n->state.discovery->catalog);
    heartbeat_reset_history(n);
    n->state.discovery->state = true;
}

const struct catalog *discovery_catalog(const struct node *n)
{
    const struct discovery *d = n->state.discovery;
    return d->state && catalog_is_ready(d->catalog) ? d->catalog : NULL;
}

struct resolver *discovery_resolver(const struct node *n)
{
    return n->state.discovery->resolver;
}

static void changed(struct node *n, const struct machine_done *d)
{
    heartbeat_update_clock(n);
    catalog_set_replaying(n->state.discovery->catalog,
                          n->machine.applied_index <= replica_last_index_at_startup(n));
    catalog_apply_kv_changes(n->state.discovery->catalog, n->machine.kv, d->own, d->n_own);
    housekeeping_on_catalog_changed(n);
}

/* ---- cluster members as catalog nodes ---- */

/* Extracts the IP address and port from a URL such as "http://10.0.0.1:2380". Returns false if the
 * address is unknown. */
static bool address_of(struct node *n, struct span url, struct arena *arena,
                       struct catalog_member *out)
{
    struct tcp_address a;
    struct catalog_address ip;
    char text[CATALOG_ADDRESS_TEXT];
    if (tcp_parse(arena_text(arena, url), &a, NULL) != ERR_OK)
        return false;
    if (!a.port[0] || resolver_find_address(discovery_resolver(n), RESOLVER_MEMBERS,
                                            span_text(a.host), &ip) != RESOLVER_FOUND)
        return false;
    out->address = arena_copy(arena, span_of(text, catalog_address_text(&ip, text)));
    out->port = (uint16_t)atoi(a.port);
    return true;
}

bool discovery_get_member_node(struct node *n, size_t i, struct arena *arena,
                               struct catalog_member *out)
{
    const struct peer_info *info = &replica_cluster(n)->members[i].info;
    struct span url = info->peer_url;
    if (replica_cluster(n)->n == 1)
        url = span_of(replica_client_url(n), strcspn(replica_client_url(n), ","));
    out->name = info->name;
    return address_of(n, url, arena, out);
}

static void update_member_nodes(struct node *n)
{
    struct catalog_member members[RAFT_MEMBERS_MAX];
    size_t count = 0;
    for (size_t i = 0; i < replica_cluster(n)->n; i++)
        count += discovery_get_member_node(n, i, &n->turn, &members[count]);
    catalog_set_members(n->state.discovery->catalog, members, count);
}

static void tick(struct node *n)
{
    resolver_tick(discovery_resolver(n), loop_now_ms(n->loop));
    if (n->state.discovery->state)
        update_member_nodes(n);
    heartbeat_poll_members(n);
    if (n->state.discovery->heartbeats.phase == HEARTBEAT_EXPIRING)
        housekeeping_tick(n);
}

static bool rebuild(struct node *n)
{
    struct discovery *d = n->state.discovery;
    loop_spend(n->loop, DISCOVERY_REBUILD_US);
    while (catalog_rebuild_step(d->catalog, n->machine.kv, DISCOVERY_STEP))
        if (!loop_left(n->loop))
            return true;
    update_member_nodes(n);
    provisional_update_catalog(partition_begin_change(n), replica_leader_id(n) != 0);
    partition_publish_changes(n);
    return false;
}

static bool turn(struct node *n)
{
    const struct discovery *d = n->state.discovery;
    if (!d->state)
        return false;
    if (!catalog_is_ready(d->catalog) && rebuild(n))
        return true;
    bool more = heartbeat_expire_overdue(n);
    more = probers_run_due_checks(n) || more;
    if (d->heartbeats.phase == HEARTBEAT_EXPIRING)
        housekeeping_write_list_hashes(n);
    return more;
}

/* ---- lifecycle ---- */

static bool open(struct node *n)
{
    struct discovery *d = mem_zero(&n->alloc, sizeof(*d));
    alloc_heap(&d->alloc);
    d->prng.state = loop_random();
    d->catalog = catalog_open(&d->alloc);
    n->state.discovery = d;
    d->resolver = resolver_open(&n->alloc, n->loop, tcp_resolve);
    heartbeat_open(n);
    probers_open(n);
    buf_open(&d->retired, &n->alloc);
    char why[NETWORKS_WHY_MAX];
    bool proxies = networks_parse_list(n->params.trusted_proxies, &d->proxies, why);
    if (proxies && networks_parse_list(n->params.probe_allow, &d->probed, why))
        return true;
    slog(SLOG_ERROR, proxies ? "probe-allow" : "trusted-proxies", "error=%s", slog_quote(why));
    return false;
}

static bool begin(struct node *n)
{
    installed(n);
    return true;
}

static void close(struct node *n)
{
    struct discovery *d = n->state.discovery;
    heartbeat_close(n);
    probers_close(n);
    resolver_close(d->resolver);
    buf_close(&d->retired);
    catalog_close(d->catalog);
    CHECK(d->alloc.used == 0);
    mem_free(&n->alloc, d, sizeof(*d));
}

static bool on_frame(struct node *n, uint64_t from, const struct peer_frame *f)
{
    return heartbeat_on_peer_frame(n, from, f) || probers_on_peer_frame(n, from, f);
}

const struct part discovery_part = { .name = "discovery",
                                     .open = open,
                                     .begin = begin,
                                     .end = probe_end_all,
                                     .close = close,
                                     .changed = changed,
                                     .ours_alone = true,
                                     .dropped = dropped,
                                     .installed = installed,
                                     .turn = turn,
                                     .sweep = tick,
                                     .frame = on_frame };
