/* Says of each setting whether it belongs to one member or to all, and whether the cluster can
 * store it. `confman join`, `confman settings` and `confman doctor` all go by these lists. */
#include <string.h>
#include "node/params/param_int.h"

/* Every other setting is shared, so that a new parameter needs no entry here. */
static const char member_only[] =
    " config-file name data-dir listen listen-http listen-peers advertise-client advertise-peer "
    "join auto-join await-region initial-cluster initial-cluster-token initial-root-password-file "
    "force-new-cluster settings-for-copy leader-priority managed-tls-dir cert-file key-file "
    "auto-tls peer-cert-file peer-key-file peer-trusted-ca-file peer-client-cert-file "
    "peer-client-key-file peer-auto-tls seal-key-file seal-key-file-previous host-whitelist ";

/* A change of these applies without a restart, so a subsystem that keeps anything derived from one
 * needs the callbacks `check_settings` and `settings`. None may name a file or a program, or be
 * able to keep root from undoing it. */
static const char stored[] =
    " backup-url backup-interval-s backup-keep "
    "audit-required audit-log-bytes audit-log-files "
    "history-keep history-keep-days drafts-keep drafts-keep-days rollouts-keep "
    "auto-compaction-mode auto-compaction-retention sink-hold-revisions sink-hold-s "
    "rollout-metrics rollout-hooks rollout-metrics-insecure rollout-gate-interval-ms "
    "oidc-issuer oidc-client-id oidc-audience oidc-user-claim oidc-session-ttl oidc-map "
    "oidc-require oidc-groups-claim oidc-role-ttl oidc-tenants oidc-scopes oidc-redirect-url "
    "oidc-logout-url login-failures-max "
    "store-bytes-max quota-backend-bytes request-bytes-max lock-waiters-max range-streams-max "
    "subscribe-rate public-rate rate-limit-streams rate-limit-dns deliveries-max "
    "deliveries-keep-ms vault-leases-max dead-node-timeout-s slow-request-us "
    "notify-allow ui-url problem-delay certificates-max "
    "log-level probe-allow dns-answer-limit dns-service-ttl dns-node-ttl dns-only-passing "
    "region-log-bytes region-conflicts-max region-trust region-trust-strict ";

/* Clients would notice if members differed in these. */
static const char equal[] =
    " heartbeat-interval-ms election-timeout-ms leader-lease-ms datacenter backup-unencrypted "
    "reference-env reference-vault-address reference-vault-namespace client-cert-auth "
    "client-cert-user auth-token-ttl bcrypt-cost cors consul-config-prefix trusted-proxies "
    "region-log-hours region-tombstones-max region-expel-seconds region-repair-seconds "
    "region-failover-seconds region-never-shed region-hubs ";

/* The paths may differ, but a member without one does less than the others. */
static const char present[] =
    " audit-log backup-dir backup-command oidc-issuers-file oidc-client-secret-file "
    "rollout-metrics-headers-file check-scripts ";

/* These name one cluster, or a place that only one cluster may write to. */
static const char cluster_only[] =
    " backup-url backup-command sinks datacenter managed-tls-hosts "
    "oidc-redirect-url ui-url region-failover-seconds region-hubs region-never-shed ";

/* `confman join` has its own defaults for these, so the cluster's value is needed in any case. */
static const char always[] = " auto-compaction-retention backup-dir audit-log ";

static bool is_listed(const char *list, const char *name)
{
    size_t len = strlen(name);
    for (const char *at = list; (at = strstr(at, name)) != NULL; at++)
        if (at[-1] == ' ' && at[len] == ' ')
            return true;
    return false;
}

enum param_scope param_scope_of(const struct param *row)
{
    return is_listed(stored, row->name)        ? PARAM_STORED
           : is_listed(equal, row->name)       ? PARAM_EQUAL
           : is_listed(present, row->name)     ? PARAM_PRESENT
           : is_listed(member_only, row->name) ? PARAM_OF_MEMBER
                                               : PARAM_LOCAL;
}

void param_list_shared(const struct params *p, struct param_sharing with, param_visitor *visit,
                       void *context)
{
    char value[PARAM_TEXT_MAX];
    for (const struct param *row = param_table; row < param_table + PARAM_COUNT; row++) {
        if (param_scope_of(row) == PARAM_OF_MEMBER ||
            (with.other_region && is_listed(cluster_only, row->name)) ||
            (!with.seal && strncmp(row->name, "seal-", 5) == 0) ||
            (param_is_default(p, row) && !is_listed(always, row->name)))
            continue;
        param_format_value(p, row, value);
        visit(context, row->name, value);
    }
}
