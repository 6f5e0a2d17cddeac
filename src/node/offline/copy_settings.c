/* Keeps a test copy (`snapshot restore --copy`) from using the production cluster's files and
 * addresses. Two kinds of setting must be handled here: files that the server writes, and addresses
 * that it advertises. Subsystems that only act on external systems check node_is_copy instead. */
#include <stdio.h>
#include <string.h>
#include "node/disk/disk.h"
#include "node/host/new_cluster.h"
#include "node/offline/offline.h"

/* Overrides a setting and adds a warning, unless the setting is empty. */
static void replace(struct params *p, const char *name, char *setting, const char *value)
{
    if (!setting[0] || strcmp(setting, value) == 0)
        return;
    snprintf(setting, PARAM_TEXT_MAX, "%s", value);
    if (p->n_warnings < PARAM_WARNINGS_MAX)
        snprintf(p->warnings[p->n_warnings++], PARAM_WHY_MAX,
                 "this is a test copy, and %s may belong to production, so %s%.600s; if all "
                 "settings are the copy's own, add --settings-for-copy",
                 name, value[0] ? "it is replaced by " : "it is not used", value);
}

bool test_copy_on_join(struct params *p)
{
    char audit_log[PARAM_TEXT_MAX];
    if (p->settings_for_copy || !cluster_id_is_test_copy(storage_read_cluster_id(p->data_dir)))
        return false;
    snprintf(audit_log, sizeof(audit_log), "%.4000s/audit.log", p->data_dir);
    replace(p, "audit-log", p->audit_log, audit_log);
    if (strcmp(p->log_outputs, "stdout") != 0)
        replace(p, "log-outputs", p->log_outputs, "stderr");
    replace(p, "managed-tls-dir", p->managed_tls_dir, "");
    replace(p, "advertise-client", p->advertise_client, "");
    return true;
}

void test_copy_disable_production_settings(struct params *p)
{
    if (!test_copy_on_join(p))
        return;
    if (strcmp(p->advertise_peer, p->listen_peers) != 0)
        replace(p, "advertise-peer", p->advertise_peer, "");
    /* Ignore the settings for joining a cluster, because the data directory already holds the test
     * copy's membership. */
    p->join[0] = p->initial_cluster[0] = 0;
    p->auto_join = false;
}
