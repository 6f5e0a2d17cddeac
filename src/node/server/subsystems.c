/* The table of a node's subsystems, in call order. They shut down in reverse order.
 *
 * The replica comes first, so that an iteration's writes reach the log and the disk before any
 * other work. A change goes first to the subsystems that answer queries about the state (flags,
 * references, the catalog), then to those that authorize callers, and then to those that notify
 * clients. A client that was notified of a change therefore never reads an older state. Connections
 * come late, so that an iteration's output is sent in the same iteration. They shut down early, so
 * that no call remains that could need another subsystem. */
#include "node/server/server_int.h"
#include "base/check.h"
#include "io/process/process.h"
#include "node/acme/acme.h"
#include "node/audit/audit.h"
#include "node/backup/backup.h"
#include "node/consul/consul.h"
#include "node/registry/registry.h"
#include "node/registry/served.h"
#include "node/database/job.h"
#include "node/database/database.h"
#include "node/dns/dns.h"
#include "node/doctor/doctor.h"
#include "node/enroll/enroll.h"
#include "node/eureka/eureka.h"
#include "node/explain/explain.h"
#include "node/health/health.h"
#include "node/resolver/resolver.h"
#include "node/vault/vault.h"
#include "node/config/config.h"
#include "node/routing/routing.h"
#include "node/host/host.h"
#include "node/identity/identity.h"
#include "node/replication/replication.h"
#include "node/mesh/mesh.h"
#include "node/migration/migration.h"
#include "node/notify/notify.h"
#include "node/params/slog.h"
#include "node/pki/pki.h"
#include "node/provider/provider.h"
#include "node/public/public.h"
#include "node/replica/flush.h"
#include "node/replica/replica.h"
#include "node/rollout/rollout.h"
#include "node/schedule/schedule.h"
#include "node/secrets/secrets.h"
#include "node/call/call.h"
#include "node/settings/settings.h"
#include "node/sink/sink.h"
#include "node/streams/streams.h"
#include "node/rest/rest.h"

/* The server's work in each event loop iteration. Returns true, which requests another iteration,
 * if sending output has freed queue space that lagging watchers can use. */
static bool server_on_iteration(struct node *n)
{
    if (n->machine.applied_index >= replica_last_index_at_startup(n))
        slabs_stop_prefaulting(&n->state.server->slabs);
    ready_announce_once(n);
    replica_flush_peer_frames_and_wake_loop(n);
    return conn_any_bytes_sent_this_loop_iteration(n) && streams_have_lagging_watchers(n);
}

static void server_measure(struct node *n, struct gauges *g)
{
    struct process_usage usage;
    process_usage(&usage);
    g->start_time_seconds = (double)n->state.server->started_wall_ms / 1000;
    g->test_copy = node_is_copy(n);
    g->os_fd_used = (double)usage.descriptors;
    g->open_fds = (double)usage.descriptors;
    g->os_fd_limit = (double)usage.descriptors_max;
    g->max_fds = (double)usage.descriptors_max;
    g->resident_memory_bytes = (double)usage.resident_bytes;
    g->virtual_memory_bytes = (double)usage.virtual_bytes;
}

/* Returns freed pages to the system, a few at a time. */
static void release_memory(void *context)
{
    struct node *n = context;
    struct server *s = n->state.server;
    if (!slabs_release_free_pages(&s->slabs, RELEASE_SLABS))
        return;
    s->release_timer.callback = release_memory;
    s->release_timer.context = n;
    loop_timer_set(n->loop, &s->release_timer, loop_now_ms(n->loop) + RELEASE_MS);
}

static void server_tick(struct node *n)
{
    pool_trim(&n->mem.pool);
    release_memory(n);
    server_shutdown_tick(n);
}

bool server_check_log_level(struct node *n, const struct params *p, char *why)
{
    (void)n;
    return slog_parse_level(p->log_level) >= 0 ||
           param_reject(why, "log-level must be debug, info, warn or error");
}

static void follow_log_level(struct node *n, const struct params *before)
{
    if (strcmp(before->log_level, n->params.log_level) != 0)
        slog_set_level((enum slog_level)slog_parse_level(n->params.log_level));
}

static const struct subsystem server_subsystem = { .name = "server",
                                                   .check_settings = server_check_log_level,
                                                   .settings = follow_log_level,
                                                   .runs_while_loading = true,
                                                   .iteration = server_on_iteration,
                                                   .tick = server_tick,
                                                   .measure = server_measure };

/* ---- the table ---- */

/* clang-format off */
static const struct subsystem *const subsystems[] = {
    &replica_subsystem,
    &config_subsystem,
    &migration_subsystem,
    &schedule_subsystem,
    &audit_subsystem,
    &large_subsystem,
    &timeline_subsystem,
    &figures_subsystem,
    &own_environments_subsystem,
    &flag_usage_subsystem,
    &resolver_subsystem,
    &registry_subsystem,
    &partition_subsystem,
    &health_subsystem,
    &identity_subsystem,
    &secrets_subsystem,
    &pki_subsystem,
    &acme_subsystem,
    &vault_subsystem,
    &region_subsystem,
    &providers_subsystem,
    &sinks_subsystem,
    &notify_subsystem,
    &database_jobs_subsystem,
    &streams_subsystem,
    &rollouts_subsystem,
    &rotations_subsystem,
    &services_subsystem,
    &served_subsystem,
    &mesh_subsystem,
    &consul_subsystem,
    &remote_catalogs_subsystem,
    &eureka_subsystem,
    &public_subsystem,
    &enroll_subsystem,
    &doctor_subsystem,
    &calls_subsystem,
    &connections_subsystem,
    &backups_subsystem,
    &federation_subsystem,
    &merging_subsystem,
    &geo_subsystem,
    &dns_subsystem,
    &settings_subsystem, /* Its `begin` notifies the others, so they must have begun. */
    &server_subsystem,
};
/* clang-format on */

/* ---- hooks through which node/call calls the modules above it ---- */

static const struct hooks hooks = {
    .regions = &federation_hooks,
    .rest = server_rest_handlers,
    .apis = server_http_apis,
    .public_request = public_handle_request,
    .audit_write = audit_log_internal_write,
    .vault_denies = vault_denies_access,
    .vault_token_has_deny = vault_token_has_deny_rule,
    .vault_record_user_roles = vault_token_record_roles,
    .secret_lend = secrets_read_for_reference,
    .secret_peek = secrets_peek,
    .secret_for_stream = secrets_read_for_stream,
    .provided_for_stream = secret_provider_read_nonblocking,
    .provides = secret_provider_is_configured,
    .provided = secret_provider_resolve_reference,
    .watch_open = watch_stream_open,
    .watch_request = watch_stream_handle_request,
    .watch_asked = watch_stream_has_request,
    .watchers = streams_count_key_watchers,
    .lock = locks_handle_write_request,
    .lock_read = locks_handle_leader_query,
    .xds = mesh_handle_xds_request,
    .mesh_authenticate_certificate = mesh_authenticate_certificate,
    .mesh_serial_is_revoked = mesh_serial_is_revoked,
    .certificate_end_ms = conn_get_client_cert_expiry_ms,
    .mesh_append_service_settings = mesh_append_service_settings_json,
    .registered = mesh_is_service_registered,
    .plan_service_changes = services_add_to_change_set,
    .stream_admit = subscription_check_stream_rate,
    .explain_denial = explain_denial,
    .explain_rest_denial = explain_rest_denial,
    .explain_rest_help = explain_rest_help,
};

void server_register_subsystems(struct node *n)
{
    subsystems_register(n, subsystems, sizeof(subsystems) / sizeof(*subsystems), &hooks);
}
