/* The registry subsystem: keeps the catalog in step with the store and the cluster's members. */
#include "node/registry/partition.h"
#include <stdio.h>
#include <stdlib.h>
#include "base/check.h"
#include "base/format.h"
#include "io/tcp/source.h"
#include "node/resolver/resolver.h"

static void dropped(struct node *n)
{
    n->state.registry->state = false;
    catalog_begin_rebuild(n->state.registry->catalog);
}

static void installed(struct node *n)
{
    catalog_begin_rebuild(n->state.registry->catalog);
    registry_advance_clock_excluding_stalls(n);
    n->state.registry->state = true;
}

void registry_forget_old_provisional_values(struct node *n, unsigned periods)
{
    catalog_expire_history(n->state.registry->catalog, periods);
}

const struct catalog *registry_get_catalog_if_ready(const struct node *n)
{
    const struct registry *d = n->state.registry;
    return d->state && catalog_is_ready(d->catalog) ? d->catalog : NULL;
}

struct catalog *registry_mutable_catalog(struct node *n)
{
    return n->state.registry->catalog;
}

static void changed(struct node *n, const struct machine_done *d)
{
    registry_advance_clock_excluding_stalls(n);
    catalog_set_log_replay_mode(n->state.registry->catalog,
                                n->machine.applied_index <= replica_last_index_at_startup(n));
    catalog_apply_kv_changes(n->state.registry->catalog, n->machine.kv, d->own, d->n_own);
    registry_mark_service_list_hashes_stale(n);
}

/* ---- cluster members as catalog nodes ---- */

static enum resolver_status resolve_url(struct node *n, struct span url, struct tcp_address *a,
                                        struct catalog_address *ip)
{
    if (tcp_parse(arena_text(&n->turn, url), a, NULL) != ERR_OK || !a->port[0])
        return RESOLVER_FAILED;
    return resolver_find_address(node_get_resolver(n), RESOLVER_MEMBERS, span_text(a->host), ip);
}

/* Finds and stores the local IP address from which this machine reaches the other members. If there
 * is no route to any of them, keeps the previous address and returns false. */
static bool update_source_address(struct node *n)
{
    for (size_t i = 0; i < replica_members(n)->n; i++) {
        struct tcp_address a;
        struct catalog_address ip;
        char to[CATALOG_ADDRESS_TEXT + 1], source[TCP_PEER_MAX];
        if (replica_members(n)->members[i].id == n->header.member_id ||
            resolve_url(n, replica_members(n)->members[i].info.peer_url, &a, &ip) !=
                RESOLVER_FOUND ||
            registry_address_is_loopback(&ip))
            continue;
        to[catalog_format_address(&ip, to)] = 0;
        if (tcp_find_source_address(to, source) && catalog_parse_address(span_text(source), &ip)) {
            n->state.registry->source = ip;
            n->state.registry->has_source = true;
            return true;
        }
    }
    return false;
}

/* Extracts the IP address and port from a URL such as "http://10.0.0.1:2380". Returns false if the
 * address is unknown. */
static bool address_of(struct node *n, struct span url, struct arena *arena,
                       struct catalog_member *out)
{
    struct tcp_address a;
    struct catalog_address ip, literal;
    char text[CATALOG_ADDRESS_TEXT];
    if (resolve_url(n, url, &a, &ip) != RESOLVER_FOUND)
        return false;
    /* If a host name resolves to a loopback address, use the address from which we reach the other
     * members instead. Debian resolves a machine's own name to 127.0.1.1, which other machines
     * cannot use. */
    if (registry_address_is_loopback(&ip) && !catalog_parse_address(span_text(a.host), &literal) &&
        (n->state.registry->has_source || update_source_address(n)))
        ip = n->state.registry->source;
    out->address = arena_copy(arena, span_of(text, catalog_format_address(&ip, text)));
    out->port = (uint16_t)atoi(a.port);
    return true;
}

static struct span url_of_member(struct node *n, size_t member_index)
{
    if (replica_members(n)->n == 1)
        return span_of(replica_client_url(n), strcspn(replica_client_url(n), ","));
    return replica_members(n)->members[member_index].info.peer_url;
}

bool registry_member_to_catalog_node(struct node *n, size_t member_index, struct arena *arena,
                                     struct catalog_member *out)
{
    out->name = replica_members(n)->members[member_index].info.name;
    return address_of(n, url_of_member(n, member_index), arena, out);
}

/* Starts DNS lookups of the members' host names. Returns true while a name is being resolved for
 * the first time, unless that lookup has already taken too long. */
static bool awaits_lookup(struct node *n)
{
    struct tcp_address a;
    struct catalog_address ip;
    bool pending = false;
    for (size_t i = 0; i < replica_members(n)->n; i++)
        pending |= resolve_url(n, url_of_member(n, i), &a, &ip) == RESOLVER_PENDING;
    return pending;
}

/* Updates the catalog nodes that represent the cluster's members. Does nothing while any member's
 * host name is being resolved. Otherwise a member whose URL has just changed would drop out of the
 * catalog, because its new address is not known yet. */
static void update_member_nodes(struct node *n)
{
    struct registry *d = n->state.registry;
    struct catalog_member members[RAFT_MEMBERS_MAX];
    size_t count = 0;
    if (!d || !d->state)
        return;
    d->addresses_changed = false;
    if (awaits_lookup(n))
        return;
    if (d->has_source)
        update_source_address(n);
    d->own_address[0] = 0;
    for (size_t i = 0; i < replica_members(n)->n; i++) {
        if (!registry_member_to_catalog_node(n, i, &n->turn, &members[count]))
            continue;
        if (replica_members(n)->members[i].id == n->header.member_id)
            snprintf(d->own_address, sizeof(d->own_address), "%.*s",
                     SPAN_ARG(members[count].address));
        count++;
    }
    if (catalog_set_members(d->catalog, members, count)) {
        subsystems_on_catalog_changed(n, d->catalog);
        node_schedule_immediate_loop_iteration(n);
    }
}

static void on_addresses_changed(void *context)
{
    struct node *n = context;
    n->state.registry->addresses_changed = true;
    node_schedule_immediate_loop_iteration(n);
}

static bool rebuild(struct node *n)
{
    struct registry *d = n->state.registry;
    /* Do not build the catalog until the members' addresses are known. The catalog would otherwise
     * give the members' hosts wrong node names. */
    if (awaits_lookup(n) || cluster_is_catching_up_after_join(n)) {
        n->state.catalog_awaits_members = true;
        return false;
    }
    update_member_nodes(n);
    loop_spend(n->loop, REGISTRY_REBUILD_US);
    while (catalog_rebuild_step(d->catalog, n->machine.kv, REGISTRY_STEP))
        if (!loop_left(n->loop))
            return true;
    n->state.catalog_awaits_members = false;
    provisional_show_in_catalog(registry_get_mutable_provisional_writes(n),
                                replica_leader_id(n) != 0);
    registry_notify_provisional(n);
    return false;
}

static bool turn(struct node *n)
{
    const struct registry *d = n->state.registry;
    if (!d->state)
        return false;
    if (d->addresses_changed)
        update_member_nodes(n);
    if (!catalog_is_ready(d->catalog) && rebuild(n))
        return true;
    /* If frames were queued, return true to run another loop iteration, which sends them. */
    return heartbeat_broadcast_queued_heartbeats(n);
}

/* ---- lifecycle ---- */

static bool open(struct node *n)
{
    struct registry *d = mem_zero(&n->alloc, sizeof(*d));
    alloc_heap(&d->alloc);
    d->catalog = catalog_open(&d->alloc);
    n->state.registry = d;
    d->clock_read_ms = loop_now_ms(n->loop);
    d->clock_ms = 1; /* Start at 1, because the time 0 means that no heartbeat was ever received. */
    buf_open(&d->heartbeats, &n->alloc);
    buf_open(&d->retired, &n->alloc);
    char why[NETWORKS_WHY_MAX];
    if (networks_parse_cidr_list(n->params.trusted_proxies, &d->proxies, why))
        return true;
    slog(SLOG_ERROR, "trusted-proxies", "error=%s", slog_quote(why));
    return false;
}

static bool begin(struct node *n)
{
    resolver_set_change_callback(node_get_resolver(n), RESOLVER_MEMBERS, on_addresses_changed, n);
    installed(n);
    return true;
}

static void close(struct node *n)
{
    struct registry *d = n->state.registry;
    resolver_set_change_callback(node_get_resolver(n), RESOLVER_MEMBERS, NULL, NULL);
    buf_close(&d->heartbeats);
    buf_close(&d->retired);
    catalog_close(d->catalog);
    CHECK(d->alloc.used == 0);
    mem_free(&n->alloc, d, sizeof(*d));
}

const struct subsystem registry_subsystem = { .name = "registry",
                                              .open = open,
                                              .begin = begin,

                                              .close = close,
                                              .changed = changed,
                                              .ours_alone = true,
                                              .members = update_member_nodes,
                                              .dropped = dropped,
                                              .installed = installed,
                                              .iteration = turn,
                                              .tick = update_member_nodes };
