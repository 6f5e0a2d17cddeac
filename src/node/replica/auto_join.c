/* Implements --auto-join. A member with an empty data directory cannot tell a first start from a
 * lost disk, so it asks all others in --initial-cluster whether the cluster exists.
 *
 * It uses its initial member id only if every other member replies that no election has begun. That
 * is safe even after a disk loss, because this id cannot have voted yet. A candidate stores its
 * term before it requests votes, so any member that had received a vote from this id would report
 * an election.
 *
 * In every other case it waits for the leader, which removes the old member and adds one with a new
 * id. A missing reply is never taken to mean "no election", so a partitioned member cannot create a
 * second cluster. */
#include <stdio.h>
#include "base/check.h"
#include "base/crc.h"
#include "node/replica/peer/peers_int.h"

enum { QUERY_INTERVAL_MS = 500 };

uint64_t auto_join_cluster_token_hash(const struct node *n)
{
    struct span token = span_text(n->params.initial_cluster_token);
    return crc32c(0, token.data, token.len);
}

/* ---- the member with an empty directory ---- */

enum err auto_join_start(struct node *n, const struct raft_member *members, size_t count,
                         uint64_t cluster, uint64_t self, char *why)
{
    static const struct peers_events events = { .joined = replica_on_joined };
    struct replica *r = n->state.replica;
    struct peers_options o = { .cluster = cluster,
                               .incarnation = r->incarnation,
                               .peer_url = r->peer_url,
                               .events = &events,
                               .again_max_ms = QUERY_INTERVAL_MS,
                               .auto_join = true,
                               .waits_for_name = r->listens_at_peer_url };
    CHECK(count > 1);
    enum err e = peers_open(n, &o, why);
    for (size_t i = 0; e == ERR_OK && i < count; i++) {
        struct peer_info info;
        if (members[i].id == self)
            continue;
        if (peer_info_decode(members[i].info, &info) != ERR_OK ||
            !peer_out_open(r->peers, 0, info.peer_url)) {
            snprintf(why, PEERS_WHY_MAX, "initial-cluster has an address that cannot be dialed");
            e = ERR_BAD_REQUEST;
        }
    }
    if (e == ERR_OK)
        slog(SLOG_INFO,
             "the data directory is empty; waiting until all other members are new too, or until "
             "their leader adds this one",
             "url=%s", slog_quote(r->peer_url));
    return e;
}

bool auto_join_no_peer_has_cluster(const struct node *n)
{
    const struct peers *p = n->state.replica->peers;
    if (!p->o.auto_join || n->header.member_id)
        return false;
    CHECK(p->outs.n > 0);
    for (size_t i = 0; i < p->outs.n; i++)
        if (p->outs.items[i]->refused != PEER_REFUSED_NEW)
            return false;
    return true;
}

/* ---- the members that the joining server asks ---- */

static bool is_address(struct span url, const char *text)
{
    struct tcp_address a;
    return tcp_parse(text, &a, NULL) == ERR_OK && peers_same_address(&a, url);
}

/* Finds the member that has the joining server's address. If there is none, finds the member that
 * has its name. The server either is that member or will replace it. */
static const struct member *find_caller(struct node *n, const struct peer_auto_join *j)
{
    const struct cluster *c = &n->state.replica->cluster;
    const char *url = arena_text(&n->state.replica->peers->arena, j->peer_url);
    const struct member *named = NULL;
    for (size_t i = 0; i < c->n; i++) {
        if (is_address(c->members[i].info.peer_url, url))
            return &c->members[i];
        if (j->name.len && span_equal(c->members[i].info.name, j->name))
            named = &c->members[i];
    }
    return named;
}

/* True if this member may tell `caller`, a server that starts with --auto-join, that the cluster
 * has never run. All of these must hold:
 * - Our log has only the initial membership (index 1, term 1).
 * - We have never seen `caller` with an earlier data directory.
 * - Our applied index is 0, which rules out a restore from backup. */
static bool is_new_to(struct node *n, const struct member *caller)
{
    const struct replica *r = n->state.replica;
    const struct peer_out *o = caller ? peer_out_find(r->peers, caller->id) : NULL;
    return o && !o->incarnation && r->update.term == 1 && raft_last_index(r->raft) == 1 &&
           n->machine.applied_index == 0;
}

static void on_changed(void *context, const struct reconfigured *r)
{
    (void)context;
    if (r->err != ERR_OK)
        slog(SLOG_WARN, "auto-join: the membership change failed and will be tried again",
             "error=%s", slog_quote(r->why ? r->why : err_text(r->err)));
    else if (r->type == REQUEST_MEMBER_REMOVE)
        slog(SLOG_WARN, "auto-join: removed a member that came back with an empty data directory",
             "member=%llx", (unsigned long long)r->member);
    else
        slog(SLOG_INFO, "auto-join: added a member", "member=%llx", (unsigned long long)r->member);
}

/* Starts the next membership change for a joining server, and returns a text that says what the
 * server must wait for. Joining can take several changes. The server drives them by repeating its
 * request, so if the leader changes, the new leader can continue. */
static const char *change_membership(struct node *n, const struct peer_auto_join *j,
                                     const struct member *old)
{
    struct request r = { .type = old ? REQUEST_MEMBER_REMOVE : REQUEST_MEMBER_ADD,
                         .author = SPAN("auto-join") };
    if (!n->params.auto_join)
        return "the leader runs without --auto-join; restart it with that flag";
    if (old && (old->id == n->header.member_id || peers_connected(n, old->id)))
        return "a member with this name or address is still running";
    if (old) {
        r.member.id = old->id;
    } else {
        r.member.name = j->name;
        r.member.peer_url = j->peer_url;
        r.member.incarnation = j->incarnation;
    }
    enum err e = reconfigure_validate(n, &r);
    if (e != ERR_OK)
        return err_text(e);
    if (!n->state.replica->reconfigures.n)
        reconfigure_start_member_change(n, &r, on_changed, NULL);
    return "the leader is changing the membership";
}

static struct peer_frame refusal(enum peer_refusal reason, const char *text)
{
    struct peer_frame f = { .type = PEER_REFUSE };
    struct span all = span_text(text ? text : peer_refusal_text(reason));
    f.refuse.reason = (uint8_t)reason;
    f.refuse.text = span_of(all.data, all.len < PEER_TEXT_MAX ? all.len : PEER_TEXT_MAX);
    return f;
}

struct peer_frame auto_join_handle_request(struct node *n, const struct peer_auto_join *j)
{
    const struct replica *r = n->state.replica;
    const struct peers *p = r->peers;
    /* Refuse a request that was meant for another address. A stale DNS record could make the caller
     * reach the same member twice, or reach itself. */
    if (!is_address(j->to, p->peer_url) || !j->incarnation)
        return refusal(PEER_REFUSED_MEMBER, NULL);
    /* Identify the cluster by its --initial-cluster-token, not by its id. The joining member
     * derives the cluster id from --initial-cluster, which may have changed since the cluster was
     * created. */
    if (j->token != auto_join_cluster_token_hash(n))
        return refusal(PEER_REFUSED_CLUSTER, "it has another --initial-cluster-token");
    const struct member *m = p->o.member ? find_caller(n, j) : NULL;
    if (!p->o.member || is_new_to(n, m))
        return j->cluster == p->o.cluster
                   ? refusal(PEER_REFUSED_NEW, NULL)
                   : refusal(PEER_REFUSED_CLUSTER, "it has another --initial-cluster");
    if (!replica_is_caught_up_leader(n) || n->state.stopping)
        return refusal(PEER_REFUSED_NOT_READY,
                       r->update.leader ? "the cluster exists, and its leader adds members"
                                        : "the cluster exists but has no leader; start a majority "
                                          "of its members, or restore it from a backup");
    if (!m || m->info.incarnation != j->incarnation)
        return refusal(PEER_REFUSED_NOT_READY, change_membership(n, j, m));
    if (raft_members_index(r->raft) > r->update.commit_index)
        return refusal(PEER_REFUSED_NOT_READY, "the leader is changing the membership");
    return (struct peer_frame){ .type = PEER_JOINED, .joined = { p->o.cluster, m->id } };
}
