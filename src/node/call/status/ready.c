/* Announces that the node is ready to serve, in the log and to systemd. */
#include "base/redact.h"
#include "io/process/process.h"
#include "node/call/call_int.h"

/* True if this member's name and client URL have been replicated to the cluster. */
static bool is_published(const struct node *n)
{
    const struct member *m = cluster_find_member(n, n->header.member_id);
    return replica_members(n)->foreign || /* a newer build's member data blocks publishing */
           (m && span_is(m->info.name, n->params.name) &&
            span_is(m->info.client_url, replica_client_url(n)));
}

/* Tools that start etcd wait for these lines (etcd's embed/serve.go, etcdserver/server.go). */
void ready_announce_once(struct node *n)
{
    const char *why;
    if (n->state.serve->told_ready || n->state.stopping || !status_is_ready(n, &why) ||
        !is_published(n))
        return;
    n->state.serve->told_ready = true;
    conn_resume_accepting(n);
    slog(SLOG_INFO, "published local member to cluster through raft",
         "local-member-id=%llx name=%s client-urls=%s cluster-id=%llx",
         (unsigned long long)n->header.member_id, slog_quote(n->params.name),
         slog_quote(redact_url_if_sensitive(span_text(replica_client_url(n)), &n->turn)),
         (unsigned long long)n->header.cluster_id);
    slog(SLOG_INFO, "enabled capabilities for version",
         "cluster-version=\"" ETCD_CLUSTER_VERSION "\"");
    slog(SLOG_INFO, "ready to serve client requests", "revision=%lld",
         (long long)kv_revision(n->machine.kv));
    process_notify("READY=1");
}
