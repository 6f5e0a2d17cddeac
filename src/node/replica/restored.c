/* At the first start after a restore, checks that the command-line options match the membership in
 * the data directory. The stored membership takes precedence. Without this check, three members
 * that were each restored as a cluster of one would start as three healthy clusters and accept
 * different writes. */
#include <stdio.h>
#include "base/check.h"
#include "io/tcp/tcp.h"
#include "node/host/new_cluster.h"
#include "node/replica/replica_int.h"

struct membership {
    struct peer_info infos[RAFT_MEMBERS_MAX];
    size_t n;
};

static bool decode(const struct raft_member *members, size_t count, struct membership *out)
{
    out->n = count;
    for (size_t i = 0; i < count; i++)
        if (peer_info_decode(members[i].info, &out->infos[i]) != ERR_OK)
            return false;
    return true;
}

/* Returns this member's entry in the stored membership if the cluster was restored from a backup
 * and has not run since, and NULL otherwise.
 *
 * Such a cluster is recognized by its membership, in which no member has a data directory ID
 * (incarnation) yet. Those IDs are recorded only once the cluster has had a leader. */
static const struct peer_info *fresh_self(const struct raft_start *start, uint64_t self,
                                          struct membership *stored)
{
    const struct peer_info *found = NULL;
    if (!start->snapshot_index || start->n_entries ||
        !decode(start->members, start->n_members, stored))
        return NULL;
    for (size_t i = 0; i < stored->n; i++) {
        if (stored->infos[i].incarnation)
            return NULL;
        if (start->members[i].id == self)
            found = &stored->infos[i];
    }
    return found;
}

static bool parse_address(struct span url, struct tcp_address *out)
{
    char text[PEER_URL_MAX + 1];
    snprintf(text, sizeof(text), "%.*s", SPAN_ARG(url));
    return tcp_parse(text, out, NULL) == ERR_OK;
}

/* True if both URLs have the same host and port. The scheme is ignored, because etcd's flags
 * include one and confman's may omit it. */
static bool same_address(struct span a, struct span b)
{
    struct tcp_address x, y;
    return parse_address(a, &x) && parse_address(b, &y) && strcmp(x.host, y.host) == 0 &&
           strcmp(x.port, y.port) == 0;
}

static bool has_name(const struct membership *m, struct span name)
{
    for (size_t i = 0; i < m->n; i++)
        if (span_equal(m->infos[i].name, name))
            return true;
    return false;
}

static bool has_address(const struct membership *m, struct span url)
{
    for (size_t i = 0; i < m->n; i++)
        if (same_address(m->infos[i].peer_url, url))
            return true;
    return false;
}

static const char *quote(struct node *n, struct span text)
{
    return slog_quote(arena_text(&n->turn, text));
}

/* Checks that every member in --initial-cluster is in the restored membership. A list with only one
 * entry is not checked. It names no member besides this one, and it may not come from the operator:
 * `confman etcd` generates such a list when the flag is missing. */
static bool has_all_listed(struct node *n, const struct membership *stored,
                           const struct membership *listed)
{
    for (size_t i = 0; listed->n > 1 && i < listed->n; i++) {
        const struct peer_info *m = &listed->infos[i];
        if (has_address(stored, m->peer_url))
            continue;
        if (stored->n > 1 && has_name(stored, m->name)) {
            slog(SLOG_WARN,
                 "the data directory was restored with another address for a member than "
                 "--initial-cluster has, and the restored one is used; restore again to change it",
                 "name=%s ignored=%s", quote(n, m->name), quote(n, m->peer_url));
        } else if (!has_name(stored, m->name)) {
            slog(SLOG_ERROR,
                 "--initial-cluster lists a member that the restored data directory does not "
                 "have; restore again with this --name and --initial-cluster, or start without "
                 "--initial-cluster to run the cluster as it was restored",
                 "data_dir=%s restored_members=%zu missing=%s", slog_quote(n->params.data_dir),
                 stored->n, quote(n, m->name));
            return false;
        }
    }
    return true;
}

static bool fits_initial_cluster(struct node *n, const struct membership *stored)
{
    struct raft_member members[RAFT_MEMBERS_MAX];
    struct membership listed;
    struct buf infos;
    char why[PARAM_WHY_MAX];
    uint64_t cluster, self;
    size_t count;
    buf_open(&infos, &n->alloc);
    enum err e =
        new_cluster_compute_members(&n->params, members, &count, &cluster, &self, &infos, why);
    bool fits = e == ERR_OK && decode(members, count, &listed);
    CHECK(fits); /* startup has already parsed the same flag */
    fits = has_all_listed(n, stored, &listed);
    buf_close(&infos);
    return fits;
}

bool replica_is_first_start_after_restore(const struct node *n, uint64_t backup_cluster_id)
{
    const struct replica *r = n->state.replica;
    bool unknown = r->backup_cluster == UINT64_MAX;
    return r->backup_cluster && (unknown || r->backup_cluster == backup_cluster_id);
}

bool restored_data_dir_matches_command_line(struct node *n, const struct raft_start *start)
{
    struct membership stored;
    const struct params *p = &n->params;
    const struct peer_info *self = fresh_self(start, n->header.member_id, &stored);
    if (!self)
        return true;
    /* Recover the id of the cluster that the backup was taken from. snapshot_restore has stored it
     * in the journal, XORed with the new cluster id. */
    n->state.replica->backup_cluster =
        journal_get_cluster_id(n->machine.journal) ^ n->header.cluster_id;
    if (!span_is(self->name, p->name) && has_name(&stored, span_text(p->name))) {
        slog(SLOG_ERROR,
             "the data directory was restored for another member; restore again with this "
             "member's --name and the same --initial-cluster",
             "data_dir=%s restored_for=%s name=%s", slog_quote(p->data_dir), quote(n, self->name),
             slog_quote(p->name));
        return false;
    }
    if (p->join[0] && stored.n == 1) {
        slog(SLOG_ERROR,
             "the data directory was restored as a cluster of one and cannot join another; restore "
             "again with --name and --initial-cluster, join with an empty directory, or start "
             "without --join (--initial-cluster-state existing)",
             "data_dir=%s join=%s", slog_quote(p->data_dir), slog_quote(p->join));
        return false;
    }
    return !p->initial_cluster[0] || fits_initial_cluster(n, &stored);
}
