/* Lists the settings that a new member or region takes over from the member that admits it. */
#include <string.h>
#include "node/params/param_int.h"

/* Every other setting is shared, so that a new parameter needs no entry here. */
static const char member_only[] =
    " config-file name data-dir listen listen-http listen-peers advertise-client advertise-peer "
    "join auto-join await-region initial-cluster initial-cluster-token initial-root-password-file "
    "force-new-cluster settings-for-copy leader-priority managed-tls-dir cert-file key-file "
    "auto-tls peer-cert-file peer-key-file peer-trusted-ca-file peer-client-cert-file "
    "peer-client-key-file peer-auto-tls seal-key-file seal-key-file-previous host-whitelist ";

/* These name one cluster, or a place that only one cluster may write to. */
static const char cluster_only[] =
    " backup-url backup-command sinks datacenter managed-tls-hosts "
    "oidc-redirect-url region-failover-seconds region-hubs region-never-shed ";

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

void param_list_shared(const struct params *p, struct param_sharing with, param_visitor *visit,
                       void *context)
{
    char value[PARAM_TEXT_MAX];
    for (const struct param *row = param_table; row < param_table + PARAM_COUNT; row++) {
        if (is_listed(member_only, row->name) ||
            (with.other_region && is_listed(cluster_only, row->name)) ||
            (!with.seal && strncmp(row->name, "seal-", 5) == 0) ||
            (param_is_default(p, row) && !is_listed(always, row->name)))
            continue;
        param_format_value(p, row, value);
        visit(context, row->name, value);
    }
}
