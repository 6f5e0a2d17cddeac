/* The health subsystem: drives TTL expiry, active checks and the registry's housekeeping. */
#include "node/health/health_int.h"
#include "base/check.h"

struct catalog_write_context health_make_catalog_write_context(struct node *n,
                                                               const struct catalog_agent *a)
{
    return (struct catalog_write_context){ .catalog = n->state.health->catalog,
                                           .kv = n->machine.kv,
                                           .ns = catalog_agent_namespace(a),
                                           .agent = a->text,
                                           .now_ms = loop_wall_ms(n->loop),
                                           .arena = &n->turn };
}

void health_wake_event_loop(void *context)
{
    (void)context;
}

/* True if the registry's periodic cleanup may run. It removes critical instances, so it must wait
 * until the leader has collected the heartbeat times from the members. */
static bool may_keep_house(const struct node *n)
{
    return n->state.health->heartbeats.phase == HEARTBEAT_EXPIRING;
}

static void tick(struct node *n)
{
    heartbeat_request_ages(n);
    registry_sync_consul_indexes(n);
    if (may_keep_house(n))
        registry_purge_expired_instances_step(n);
}

static bool turn(struct node *n)
{
    if (!registry_get_catalog_if_ready(n))
        return false;
    bool more = heartbeat_expire_ttl_checks_step(n);
    more = probers_run_due_checks_step(n) || more;
    if (may_keep_house(n))
        registry_propose_list_hashes(n);
    return more;
}

static bool on_frame(struct node *n, uint64_t from, const struct peer_frame *f)
{
    return heartbeat_on_peer_frame(n, from, f) || probers_receive_results_from_peer(n, from, f);
}

static bool parse_probe_allow(const struct params *p, struct networks *out, char *why)
{
    char reason[NETWORKS_WHY_MAX];
    return networks_parse_cidr_list(p->probe_allow, out, reason) ||
           param_reject(why, "probe-allow: %s", reason);
}

static bool check_settings(struct node *n, const struct params *p, char *why)
{
    return parse_probe_allow(p, ARENA_NEW(&n->turn, struct networks), why);
}

static void on_settings_changed(struct node *n, const struct params *before)
{
    char why[PARAM_WHY_MAX];
    bool valid = parse_probe_allow(&n->params, &n->state.health->probed, why);
    (void)before;
    CHECK(valid);
}

static bool open(struct node *n)
{
    struct health_checks *d = n->state.health = mem_zero(&n->alloc, sizeof(*d));
    char why[PARAM_WHY_MAX];
    d->catalog = registry_mutable_catalog(n);
    heartbeat_init_ttl_tracking(n);
    probers_open(n);
    return parse_probe_allow(&n->params, &d->probed, why) ||
           slog_failure("health checks cannot be set up", why);
}

static bool begin(struct node *n)
{
    heartbeat_restart_ttl_tracking(n);
    return true;
}

static void close(struct node *n)
{
    struct health_checks *d = n->state.health;
    CHECK(!d->probes && !d->n_probes);
    heartbeat_free_ttl_tracking(n);
    probers_close(n);
    mem_free(&n->alloc, d, sizeof(*d));
}

const struct subsystem health_subsystem = { .name = "health",
                                            .open = open,
                                            .begin = begin,
                                            .end = probe_cancel_all,
                                            .close = close,
                                            .check_settings = check_settings,
                                            .settings = on_settings_changed,
                                            .installed = heartbeat_restart_ttl_tracking,
                                            .iteration = turn,
                                            .tick = tick,
                                            .frame = on_frame };
