/* The functions that handle each HTTP request on the client listeners. */
#include "node/acme/acme.h"
#include "node/server/server_int.h"
#include "api/eureka/eureka.h"
#include "api/mcp/mcp.h"
#include "api/rest/rest.h"
#include "api/vault/vault.h"
#include "node/doctor/doctor.h"
#include "node/enroll/enroll.h"
#include "node/eureka/eureka.h"
#include "node/explain/explain.h"
#include "node/mesh/mesh.h"
#include "node/notify/notify.h"
#include "node/pki/pki.h"
#include "node/registry/registry.h"
#include "node/registry/served.h"
#include "node/rest/rest.h"
#include "node/rollout/rollout.h"
#include "node/routing/routing.h"
#include "node/search/search.h"
#include "node/backup/backup.h"
#include "node/database/database.h"
#include "node/secrets/secrets.h"
#include "node/settings/settings.h"
#include "node/streams/streams.h"
#include "node/vault/vault.h"

const struct http_api server_http_apis[] = {
    /* Vault's mounts, policies and AppRoles */
    { vault_takes, vault_handle_native_request, { "vault", .problem = vault_problem } },
    { eureka_handles_path,
      eureka_handle_request,
      { "eureka", .problem = http_build_eureka_error } },
    { mcp_handles_path, call_handle_mcp_request, { "mcp", .problem = mcp_build_error } },
    { acme_handles_path, acme_handle_request, { "acme", .problem = acme_build_error } },
    { rest_handles_path, call_accept_rest, { "rest", .problem = http_build_error } },
    { NULL, NULL, { "rest", .problem = http_build_error } },
};

static void plan_change(struct call *call, const struct reply *reply)
{
    secrets_prepare_change(call, reply, transaction_on_rest_reply);
}

static void search_audit(struct call *call, const struct reply *reply)
{
    audit_log_run_search(call, reply, regions_extend_audit_search);
}

/* The handlers named in api/rest/route.def. call_send_rest_to_store authorizes and executes the
 * store request that the route's rest_parse_x_request function has built. */
/* clang-format off */
static const struct rest_handler
    on_store       = { .start = call_send_rest_to_store, .submits_writes = true,
                       .answering = polling_clients_record_config_read },
    on_transaction = { .start = call_send_rest_to_store, .replied = plan_change },
    on_secrets     = { .start = secrets_handle_rest, .replied = secrets_on_rest_reply },
    on_audit       = { .start = call_send_rest_to_store, .replied = search_audit },
    on_access      = { .start = access_handle_rest, .replied = access_on_rest_reply },
    on_own_environments = { .start = own_environments_handle_rest },
    on_issuers     = { .start = issuers_handle_rest },
    on_projects    = { .start = projects_handle_rest },
    on_project_metrics = { .start = project_metrics_handle_rest },
    on_shares      = { .start = shares_handle_rest },
    on_notify      = { .start = notify_handle_rest },
    on_locks       = { .start = project_locks_handle_rest },
    on_pki         = { .start = pki_handle_rest },
    on_served      = { .start = served_handle_rest },
    on_acme        = { .start = acme_handle_rest },
    on_backups     = { .start = backups_handle_rest },
    on_databases   = { .start = databases_handle_rest },
    on_apply       = { .start = apply_handle_rest },
    on_directories = { .start = directories_handle_rest },
    on_document    = { .start = document_handle_rest_download },
    on_finalize    = { .start = finalize_handle_rest },
    on_figures     = { .start = time_series_handle_rest },
    on_flags       = { .start = call_send_rest_to_store, .replied = flag_usage_on_list_reply,
                       .answering = polling_clients_record_config_read },
    on_flag_usage  = { .start = flag_usage_handle_report },
    on_openapi     = { .start = openapi_handle_rest },
    on_doctor      = { .start = doctor_handle_rest },
    on_settings    = { .start = settings_handle_rest },
    on_enroll      = { .start = enroll_handle_rest },
    on_explain     = { .start = explain_handle_rest },
    on_timeline    = { .start = timeline_handle_rest },
    on_search      = { .start = search_handle_rest },
    on_rollouts    = { .start = rollout_handle_rest },
    on_outcomes    = { .start = outcomes_handle_report },
    on_regions     = { .start = regions_handle_rest },
    on_services    = { .start = services_handle_rest },
    on_mesh        = { .start = mesh_handle_rest },
    on_snapshot    = { .start = snapshot_handle_rest },
    on_watch       = { .start = watch_handle_rest },
    on_subscribe   = { .start = subscription_handle_rest },
    on_say         = { .start = subscription_handle_sse_post },
    on_deliveries  = { .start = deliveries_handle_rest };
/* clang-format on */

const struct rest_handler *const server_rest_handlers[REST_ROUTES] = {
#define ROUTE(NAME, methods, path, options, handler, ...) &on_##handler,
#include "api/rest/route.def"
#undef ROUTE
};
