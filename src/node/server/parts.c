/* All parts of a node, in the order in which they hear what happens; they end in the opposite one.
 *
 * The replica is first: what a turn brought in goes to the log and the disk before anything else is
 * done. Of a change hear first those who answer about the state (flags, references, the catalog),
 * then those who judge callers, then those who tell clients of it: so nobody who was told of a
 * change gets an answer from before it. Connections are late, so that what a turn has made is sent
 * in it, and end early, so that no call is left that could need another part. */
#include "node/server/server_int.h"
#include "base/check.h"
#include "io/process/process.h"
#include "node/discovery/consul.h"
#include "node/discovery/discovery.h"
#include "node/discovery/eureka.h"
#include "node/config/config.h"
#include "node/federation/federation.h"
#include "node/host/host.h"
#include "node/identity/identity.h"
#include "node/region/region.h"
#include "node/mesh/mesh.h"
#include "node/provider/provider.h"
#include "node/replica/replica.h"
#include "node/rollout/rollout.h"
#include "node/secrets/secrets.h"
#include "node/serve/serve.h"
#include "node/sink/sink.h"
#include "node/streams/streams.h"
#include "node/rest/rest.h"

/* What was sent makes room for watchers that are behind. */
static bool server_turn(struct node *n)
{
    if (n->machine.applied_index >= replica_ready_index(n))
        slabs_settle(&n->state.server->slabs);
    ready_turn(n);
    return conn_sent(n) && streams_wait_for_room(n);
}

static void server_measure(struct node *n, struct gauges *g)
{
    struct process_usage usage;
    process_usage(&usage);
    g->start_time_seconds = (double)n->state.server->started_wall_ms / 1000;
    g->os_fd_used = (double)usage.descriptors;
    g->open_fds = (double)usage.descriptors;
    g->os_fd_limit = (double)usage.descriptors_max;
    g->max_fds = (double)usage.descriptors_max;
    g->resident_memory_bytes = (double)usage.resident_bytes;
    g->virtual_memory_bytes = (double)usage.virtual_bytes;
}

/* Freed pages go back to the system, a few at a time. */
static void release_memory(void *context)
{
    struct node *n = context;
    struct server *s = n->state.server;
    if (!slabs_release(&s->slabs, RELEASE_SLABS))
        return;
    s->release_timer.callback = release_memory;
    s->release_timer.context = n;
    loop_timer_set(n->loop, &s->release_timer, loop_now_ms(n->loop) + RELEASE_MS);
}

static void server_sweep(struct node *n)
{
    pool_trim(&n->mem.pool);
    release_memory(n);
    server_stop_sweep(n);
}

static const struct part server_part = { .name = "server",
                                         .runs_while_loading = true,
                                         .turn = server_turn,
                                         .sweep = server_sweep,
                                         .measure = server_measure };

/* ---- the table ---- */

/* clang-format off */
static const struct part *const parts[] = {
    &replica_part,
    &config_part,
    &batches_part,
    &large_part,
    &timeline_part,
    &figures_part,
    &discovery_part,
    &partition_part,
    &identity_part,
    &secrets_part,
    &region_part,
    &providers_part,
    &sinks_part,
    &streams_part,
    &rollouts_part,
    &services_part,
    &mesh_part,
    &consul_part,
    &remote_catalogs_part,
    &eureka_part,
    &calls_part,
    &connections_part,
    &backups_part,
    &federation_part,
    &merging_part,
    &geo_part,
    &dns_part,
    &server_part,
};
/* clang-format on */

/* ---- what calls are answered by, above the room that has them ---- */

static const struct doors doors = {
    .regions = &federation_hooks,
    .access = &access_door,
    .transaction = &transaction_door,
    .audit = &audit_door,
    .secret = &secrets_door,
    .access_now = access_now,
    .vault = vault_open_native,
    .eureka = eureka_open,
    .secret_lend = secrets_lend,
    .provides = provider_exists,
    .provided = provider_lend,
    .watch_open = watch_stream_open,
    .watch_request = watch_stream_request,
    .watch_asked = watch_stream_asked,
    .watchers = streams_watchers,
    .lock = locks_begin,
    .lock_read = locks_read,
    .xds = mesh_xds_message,
    .mesh_login = mesh_login,
    .certificate_end_ms = listen_certificate_end_ms,
    .mesh_describe = mesh_describe,
    .registered = mesh_registered,
    .stream_admit = subscription_admit,
    .subscribe = subscription_begin,
    .subscribe_stands = subscription_stands,
    .subscribe_message = subscription_message,
    .subscribe_say = subscription_say,
    .deliveries = deliveries_begin,
};

void server_use_parts(struct node *n)
{
    parts_use(n, parts, sizeof(parts) / sizeof(*parts), &doors);
}
