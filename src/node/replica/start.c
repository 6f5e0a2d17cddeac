/* Starts the replica: determines this node's identity, creates or joins a cluster, and connects to
 * the other members. */
#include <stdio.h>
#include <string.h>
#include "io/file/file.h"
#include "node/host/new_cluster.h"
#include "node/replica/replica_int.h"

void replica_on_joined(struct node *n, uint64_t cluster, uint64_t member)
{
    n->header.cluster_id = cluster;
    n->header.member_id = member;
}

/* Called when peer `id` reports that this member was removed or replaced. Returns true if we must
 * believe the report and stop. The peer may be wrong: clusters that were restored from the same
 * backup have the same ids, so it may belong to another cluster.
 *
 * We believe the report in three cases:
 * - A majority of members makes the same report.
 * - The peer reports a removal, and the membership records the ID of the peer's data directory.
 * - The membership does not record the ID of our own data directory, for example because we started
 *   with an empty one. A member in that state must stop at the first report. Otherwise several such
 *   members could outvote the last member that still has the data. */
static bool must_yield(const struct node *n, uint64_t id, unsigned reason)
{
    const struct member *self = cluster_find_member(n, n->header.member_id);
    const struct member *other = cluster_find_member(n, id);
    if (!self || self->info.incarnation != n->state.replica->incarnation)
        return true;
    return (reason == PEER_REFUSED_REMOVED && other && other->info.incarnation) ||
           peers_refusing_count(n, reason) > n->state.replica->cluster.n / 2;
}

static void on_refused(struct node *n, uint64_t id, unsigned reason, struct span text)
{
    (void)text; /* the transport has already logged the text */
    if (!id || (reason != PEER_REFUSED_REMOVED && reason != PEER_REFUSED_WIPED) ||
        n->state.stopping || !must_yield(n, id, reason))
        return;
    slog(SLOG_ERROR,
         reason == PEER_REFUSED_REMOVED
             ? "this member was removed from the cluster and is stopping"
             : "this data directory is not the one that the member began with: remove the member "
               "and add it again (confman member remove, confman member add). If a backup was "
               "restored twice, stop the members of the earlier restore instead",
         "member=%llx refused_by=%llx", (unsigned long long)n->header.member_id,
         (unsigned long long)id);
    n->state.replica->on_removed(n);
}

void replica_set_join_admission_hook(struct node *n, member_admission *admission)
{
    n->state.replica->admission = admission;
}

static const char *admit(struct node *n, struct span peer_url)
{
    return n->state.replica->admission ? n->state.replica->admission(n, peer_url) : NULL;
}

static const struct peers_events peers_events = { .frame = peers_on_frame,
                                                  .lost = peers_on_connection_lost,
                                                  .refused = on_refused,
                                                  .hello = peers_on_hello,
                                                  .receiving = peers_on_receiving,
                                                  .joined = replica_on_joined,
                                                  .admit = admit,
                                                  .current = replica_has_applied_known_commit };

/* Starts asking the members in --join for this node's cluster id and member id. */
static bool start_join(struct node *n)
{
    char why[PEERS_WHY_MAX], list[PARAM_TEXT_MAX], *rest = list;
    struct peers_options o = { .incarnation = n->state.replica->incarnation,
                               .peer_url = n->state.replica->peer_url,
                               .events = &peers_events };
    if (peers_open(n, &o, why) != ERR_OK)
        return slog_failure("cannot listen for other members", why);
    snprintf(list, sizeof(list), "%s", n->params.join);
    for (char *one; (one = strsep(&rest, ",")) != NULL;)
        if (peers_request_join(n, one) != ERR_OK)
            return slog_failure("join: not host:port", one);
    slog(SLOG_INFO, "asking to join", "join=%s as=%s", slog_quote(n->params.join),
         n->state.replica->peer_url);
    return true;
}

static void find_peer_url(struct node *n, const struct raft_member *members, size_t count,
                          uint64_t self)
{
    struct peer_info info = { .name = SPAN_NONE };
    struct params *p = &n->params;
    struct replica *r = n->state.replica;
    for (size_t i = 0; i < count; i++)
        if (members[i].id == self && peer_info_decode(members[i].info, &info) != ERR_OK)
            info.peer_url = SPAN_NONE;
    if (p->advertise_peer[0])
        snprintf(r->peer_url, sizeof(r->peer_url), "%.*s", PEER_URL_MAX, p->advertise_peer);
    else if (info.peer_url.len)
        snprintf(r->peer_url, sizeof(r->peer_url), "%.*s", SPAN_ARG(info.peer_url));
    else
        snprintf(r->peer_url, sizeof(r->peer_url), "%.*s", PEER_URL_MAX, p->listen_peers);
    if (!p->listen_peers[0] || r->listens_at_peer_url) {
        snprintf(p->listen_peers, sizeof(p->listen_peers), "%s", r->peer_url);
        r->listens_at_peer_url = true;
    }
}

static bool open_storage(struct node *n, uint64_t cluster, uint64_t member)
{
    char why[STORAGE_WHY_MAX];
    struct replica *r = n->state.replica;
    /* A standalone server is often a short-lived one, so its log starts with small segments. */
    bool small = !n->params.join[0] && !n->params.initial_cluster[0];
    struct storage_options o = { .dir = n->params.data_dir,
                                 .cluster = cluster,
                                 .member = member,
                                 .salt = loop_random(),
                                 .incarnation = r->incarnation,
                                 .segment_bytes = r->segment_bytes,
                                 .starts_small = small };
    if (storage_open(&n->mem.storage, &o, &r->storage, why) != ERR_OK)
        return slog_failure("the data directory cannot be opened", why);
    n->header.cluster_id = storage_cluster_id(r->storage);
    n->header.member_id = storage_member_id(r->storage);
    r->incarnation = storage_data_dir_id(r->storage);
    return true;
}

static bool check_hold_level(const struct node *n)
{
    return !n->params.hold_level || replica_supports_version((uint64_t)n->params.hold_level) ||
           slog_failure("hold-level", "this release cannot hold a cluster version below 33: remove "
                                      "the option, or set it to 33");
}

/* Handles --auto-join: opens the data directory, or starts joining if this member has no ID yet. If
 * the cluster is new, this member gets the ID `self`. */
static bool auto_join(struct node *n, const struct raft_member *members, size_t *count,
                      uint64_t cluster, uint64_t self, bool exists)
{
    char why[PEERS_WHY_MAX];
    if (strlen(n->params.name) > PEER_NAME_MAX)
        return slog_failure("name: too long", n->params.name);
    find_peer_url(n, members, *count, self);
    if (!exists && *count > 1 && !n->header.member_id && !n->state.replica->all_are_new)
        return auto_join_start(n, members, *count, cluster, self, why) == ERR_OK ||
               slog_failure("auto-join", why);
    bool added = n->header.member_id != 0;
    if (!open_storage(n, added ? n->header.cluster_id : cluster,
                      added ? n->header.member_id : self))
        return false;
    /* A member that joined an existing cluster starts with an empty membership. The leader will
     * send the real one. */
    if (n->header.member_id != self)
        *count = 0;
    return true;
}

/* Opens the data directory, or starts joining. Fills members with the initial membership of a new
 * cluster; a joining node gets none. */
static bool establish_identity(struct node *n, struct raft_member *members, size_t *count,
                               struct buf *infos)
{
    char why[PARAM_WHY_MAX];
    uint64_t cluster = 0, self = 0;
    bool exists;
    *count = 0;
    if (!n->state.replica->incarnation)
        n->state.replica->incarnation = loop_random() | 1;
    if (n->params.join[0] && n->params.initial_cluster[0])
        return slog_failure("join and initial-cluster",
                            "a node either starts a cluster or joins one: set only one of them");
    if (n->params.auto_join && !n->params.initial_cluster[0])
        return slog_failure("auto-join", "it needs initial-cluster, the list of members to ask");
    if (storage_check_dir_initialized(n->params.data_dir, &exists) != ERR_OK)
        return slog_failure("the data directory cannot be opened", file_why());
    if (n->params.join[0]) {
        find_peer_url(n, NULL, 0, 0);
        if (!n->state.replica->peer_url[0])
            return slog_failure("join", "set listen-peers or advertise-peer to the address at "
                                        "which other members reach this one");
        if (!exists && !n->header.member_id)
            return start_join(n);
        return open_storage(n, n->header.cluster_id, n->header.member_id);
    }
    if (!exists && n->params.managed_tls_dir[0] && !n->params.initial_cluster[0])
        return slog_failure(
            "the data directory is empty, but this member belongs to a cluster; "
            "set it up again with confman join --replace, or restore a backup if no "
            "other member is left",
            n->params.data_dir);
    if (new_cluster_compute_members(&n->params, members, count, &cluster, &self, infos, why) !=
        ERR_OK)
        return slog_failure("a new cluster", why);
    if (n->params.auto_join)
        return auto_join(n, members, count, cluster, self, exists);
    if (!open_storage(n, cluster, self))
        return false;
    if (!n->params.initial_cluster[0])
        members[0].id = n->header.member_id;
    /* If this member joined an existing cluster, give it no initial membership. Otherwise it would
     * start a cluster of its own while its log is empty. We know that it joined if its stored
     * cluster id differs from the id that it would have generated by itself. */
    if (!n->params.initial_cluster[0] &&
        n->header.cluster_id != new_cluster_id_for_single_member(n->header.member_id))
        *count = 0;
    return true;
}

void replica_configure_segments(struct node *n, uint32_t log_segment_bytes,
                                void (*on_member_removed)(struct node *n))
{
    n->state.replica->segment_bytes = log_segment_bytes;
    n->state.replica->on_removed = on_member_removed;
}

enum replica_start_result replica_load_data_dir_or_require_join(struct node *n)
{
    struct replica *r = n->state.replica;
    struct raft_member members[RAFT_MEMBERS_MAX];
    struct buf infos;
    size_t count;
    buf_open(&infos, &n->alloc);
    bool good = check_hold_level(n) && establish_identity(n, members, &count, &infos);
    bool must_join = good && !r->storage;
    good = good && (must_join || recovery_load_data_dir(n, members, count));
    buf_close(&infos);
    if (!good || must_join)
        return good ? REPLICA_JOINING : REPLICA_REFUSED;
    if (r->cluster.alone && strchr(n->params.initial_cluster, ','))
        slog(SLOG_WARN,
             "--initial-cluster lists several members, but the data directory belongs to a cluster "
             "of one, and this member runs alone; remove the flag if that is intended",
             "data_dir=%s", slog_quote(n->params.data_dir));
    r->disk = thread_open(&n->alloc, n->loop, "confman-disk", THREAD_URGENT);
    r->writer = thread_open(&n->alloc, n->loop, "confman-writer", THREAD_BACKGROUND);
    upkeep_open(n);
    proposer_arm_raft_timer(n);
    return REPLICA_STARTED;
}

bool replica_poll_join_completion(struct node *n)
{
    peers_flush(n);
    n->state.replica->all_are_new = auto_join_no_peer_has_cluster(n);
    bool over = n->header.member_id || n->state.replica->all_are_new;
    if (over)
        peers_close(n);
    return over;
}

bool replica_connect_peers(struct node *n)
{
    char why[PEERS_WHY_MAX];
    size_t count;
    const struct raft_member *members = raft_members(n->state.replica->raft, &count);
    /* Take our peer URL from the membership. A member that was added by --auto-join may not be
     * listed there yet, and then keeps its URL from --initial-cluster. */
    if (!n->params.auto_join || cluster_find_member(n, n->header.member_id))
        find_peer_url(n, members, count, n->header.member_id);
    if (n->state.replica->cluster.alone && !n->params.listen_peers[0])
        return true;
    struct peers_options o = { .cluster = n->header.cluster_id,
                               .member = n->header.member_id,
                               .incarnation = n->state.replica->incarnation,
                               .peer_url = n->state.replica->peer_url,
                               .events = &peers_events,
                               .waits_for_name = n->state.replica->listens_at_peer_url };
    if (peers_open(n, &o, why) != ERR_OK)
        return slog_failure("cannot listen for other members", why);
    peers_set_members(n, members, count, true);
    cluster_version_refuse_older_peers(n);
    return true;
}
