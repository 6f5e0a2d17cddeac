/* Tracks the cluster membership, proposes changes to it, dispatches frames from peers, and
 * transfers leadership. */
#include "node/replica/cluster.h"
#include <stdio.h>
#include "base/check.h"
#include "base/crc.h"
#include "core/keys/keys.h"
#include "io/tcp/tcp.h"
#include "node/replica/replica_int.h"
#include "node/replica/peer/peers.h"
#include "node/replica/reconfigure.h"
#include "node/replica/cluster_events.h"
#include "node/replica/transfer.h"

/* ---- the current membership ---- */

const struct member *cluster_find_member(const struct node *n, uint64_t id)
{
    for (size_t i = 0; i < n->state.replica->cluster.n; i++)
        if (n->state.replica->cluster.members[i].id == id)
            return &n->state.replica->cluster.members[i];
    return NULL;
}

bool cluster_is_learner(const struct node *n)
{
    const struct member *self = cluster_find_member(n, n->header.member_id);
    return self && self->votes == 0;
}

uint64_t cluster_max_follower_lag(const struct node *n)
{
    uint64_t last = raft_last_index(n->state.replica->raft), most = 0;
    struct raft_progress p;
    for (size_t i = 0; i < n->state.replica->cluster.n; i++)
        if (raft_progress(n->state.replica->raft, n->state.replica->cluster.members[i].id, &p) &&
            last - p.match > most)
            most = last - p.match;
    return most;
}

/* Passes the members of the newest and of the applied membership to the peer layer. A removed
 * member is told of its removal, and stops, only once the removal is applied, because until then
 * the entry may be truncated. A later entry that has not arrived yet may also cancel the removal,
 * so no member is dropped until we have caught up with the leader. */
static void update_peer_list(struct node *n, const struct raft_member *m, size_t count)
{
    struct raft_member applied[RAFT_MEMBERS_MAX], all[2 * RAFT_MEMBERS_MAX];
    struct span bytes = machine_members_now(&n->machine);
    size_t n_applied = 0, n_all = count;
    if (bytes.len && raft_members_decode(bytes, applied, &n_applied) != ERR_OK)
        n_applied = 0;
    if (count)
        memcpy(all, m, count * sizeof(*m));
    for (size_t i = 0; i < n_applied; i++)
        if (!cluster_find_member(n, applied[i].id))
            all[n_all++] = applied[i];
    n->state.replica->cluster.removals_wait = !raft_is_level(n->state.replica->raft);
    peers_set_members(n, all, n_all, !n->state.replica->cluster.removals_wait);
}

static void refresh_members(struct node *n)
{
    size_t count;
    struct cluster *c = &n->state.replica->cluster;
    const struct raft_member *m = raft_members(n->state.replica->raft, &count);
    c->n = count;
    c->foreign = false;
    c->alone = count == 1 && m[0].id == n->header.member_id && (m[0].votes & RAFT_VOTER);
    for (size_t i = 0; i < count; i++) {
        struct member *x = &c->members[i];
        *x = (struct member){ .id = m[i].id, .votes = m[i].votes };
        if (!m[i].info.len || peer_info_decode(m[i].info, &x->info) == ERR_OK)
            continue;
        x->info = (struct peer_info){ .incarnation = 0 };
        c->foreign = true;
        slog(SLOG_WARN, "a member's description cannot be read; a newer build wrote it",
             "member=%llx", (unsigned long long)m[i].id);
    }
    update_peer_list(n, m, count);
    subsystems_on_members_changed(n);
}

void cluster_on_members_applied(struct node *n)
{
    refresh_members(n);
}

static void send_messages(struct node *n, const struct raft_update *u)
{
    for (size_t i = 0; i < u->n_messages; i++) {
        struct peer_frame f = { .type = PEER_RAFT };
        f.raft.message = u->messages[i];
        bool sent = peers_send(n, u->messages[i].to, &f);
        n->metrics.heartbeats_dropped += !sent && u->role == RAFT_LEADER;
    }
}

void cluster_on_raft_update(struct node *n, const struct raft_update *u)
{
    struct cluster *c = &n->state.replica->cluster;
    if (u->members_changed)
        refresh_members(n);
    send_messages(n, u);
    for (size_t i = 0; i < u->n_snapshots; i++)
        transfer_start_sending_snapshot(n, u->snapshots[i]);
    if (u->lost.peer)
        slog(SLOG_WARN,
             "a member has lost log entries that it had acknowledged, and gets them again; its "
             "disk lost synced writes, or its data directory was reverted to an older copy",
             "member=%llx acknowledged_index=%llu", (unsigned long long)u->lost.peer,
             (unsigned long long)u->lost.acknowledged);
    if (u->leader != c->leader) {
        c->leader = u->leader;
        c->news = c->tell = true;
    }
    if (u->leader)
        c->leaderless_ms = 0;
    else if (!c->leaderless_ms)
        c->leaderless_ms = loop_now_ms(n->loop);
}

/* ---- members that missed their removal ----
 *
 * The peer layer forgets removals at a restart, and then accepts a removed member as one that it
 * has yet to learn of. A pre-vote request distinguishes the two: its sender is a member according
 * to its own log. If what we have applied is at least as up to date as that log (Raft 5.4.1), our
 * membership is the newer one. A former leader's log can be longer, but ends in an older term. */

static void refuse_sender_if_removed(struct node *n, const struct raft_message *m)
{
    bool behind = m->index_term == n->machine.applied_term
                      ? m->index <= n->machine.applied_index
                      : m->index_term < n->machine.applied_term;
    if (m->type == RAFT_PREVOTE && behind && replica_leader_id(n) &&
        raft_is_level(n->state.replica->raft))
        peers_remove_guest(n, m->from);
}

/* A learner holds no elections, so it sends pre-vote requests only to find out whether it was
 * removed. They name no new term, and Raft ignores their votes. */
static void ask_whether_learner_was_removed(struct node *n)
{
    const struct replica *r = n->state.replica;
    if (!cluster_is_learner(n) || !cluster_is_leaderless(n))
        return;
    uint64_t last = raft_last_index(r->raft);
    struct peer_frame f = { .type = PEER_RAFT };
    f.raft.message = (struct raft_message){ .type = RAFT_PREVOTE,
                                            .from = n->header.member_id,
                                            .term = r->update.term,
                                            .index = last,
                                            .index_term = raft_term_at(r->raft, last) };
    for (size_t i = 0; i < r->cluster.n; i++) {
        f.raft.message.to = r->cluster.members[i].id;
        if (r->cluster.members[i].votes)
            (void)peers_send(n, f.raft.message.to, &f);
    }
}

/* ---- membership changes ---- */

enum err cluster_propose_members(struct node *n, uint64_t base, const struct raft_member *members,
                                 size_t count, struct proposal p)
{
    if (n->state.replica->update.role != RAFT_LEADER)
        return ERR_NO_LEADER;
    if (raft_members_digest(n->state.replica->raft) != base)
        return ERR_CHANGE_PENDING;
    /* While an uncommitted membership change can be cancelled, Raft accepts only its cancellation,
     * so the quorum check is skipped. */
    size_t had;
    enum err e = raft_members_before(n->state.replica->raft, &had)
                     ? ERR_OK
                     : reconfigure_check_quorum(n, members, count);
    if (e != ERR_OK)
        return e;
    struct raft_update u;
    struct raft_event event = { .type = RAFT_CHANGE, .change = { members, count } };
    e = proposer_step_raft(n, &event, &u);
    if (e == ERR_OK && p.peer)
        forward_send_proposal_result(n, &p, ERR_OK, u.entries[0].index, u.term);
    else if (e == ERR_OK)
        proposal_queue_add(&n->state.replica->awaited, &n->alloc,
                           (struct awaited){ u.entries[0].index, u.term, p });
    proposer_handle_update(n, &u);
    return e;
}

/* ---- details that members report about themselves ---- */

static struct told *report_of(struct node *n, uint64_t id)
{
    struct cluster *c = &n->state.replica->cluster;
    struct told *free = NULL;
    for (size_t i = 0; i < RAFT_MEMBERS_MAX; i++) {
        if (c->told[i].id == id)
            return &c->told[i];
        if (!c->told[i].id || !cluster_find_member(n, c->told[i].id))
            free = &c->told[i];
    }
    CHECK(free); /* there is a slot for every member */
    *free = (struct told){ .id = id };
    return free;
}

/* Returns the first address in --advertise-peer, or else --listen-peers if that names one host and
 * port. The result is empty if there is no valid address. */
static struct span own_address(const struct node *n)
{
    struct tcp_address a;
    char text[PEER_URL_MAX + 1];
    const char *url = n->state.replica->peer_url;
    struct span first = span_of(url, strcspn(url, ","));
    snprintf(text, sizeof(text), "%.*s", SPAN_ARG(first));
    if (tcp_parse(text, &a, NULL) != ERR_OK)
        return SPAN_NONE;
    bool specific = !url[first.len] && strcmp(a.port, "0") != 0 && a.host[0] &&
                    strcmp(a.host, "0.0.0.0") != 0 && strcmp(a.host, "::") != 0;
    return n->params.advertise_peer[0] || specific ? first : SPAN_NONE;
}

/* Updates m with the details that the member has reported. Returns true if anything changed. */
static bool merge_report(struct node *n, struct member *m)
{
    const struct told *t = report_of(n, m->id);
    bool news = false;
    if (!m->info.incarnation && t->incarnation) {
        m->info.incarnation = t->incarnation;
        news = true;
    }
    /* A sole member has no address if it was restored or first started without one. */
    if (n->state.replica->cluster.alone && !m->info.peer_url.len && own_address(n).len) {
        m->info.peer_url = own_address(n);
        news = true;
    }
    /* A member's incarnation (the random id of its data directory) is recorded only once. A peer
     * with another incarnation is refused when it connects. */
    if (!t->about || t->incarnation != m->info.incarnation)
        return news;
    news = news || !span_is(m->info.name, t->name) || !span_is(m->info.client_url, t->client_url);
    m->info.name = span_text(t->name);
    m->info.client_url = span_text(t->client_url);
    return news;
}

static void record_report(struct node *n, uint64_t id, const struct peer_about *a)
{
    if (!cluster_find_member(n, id))
        return;
    struct told *t = report_of(n, id);
    if (!t->incarnation)
        t->incarnation = a->incarnation;
    if (t->incarnation != a->incarnation)
        return;
    t->about = true;
    snprintf(t->name, sizeof(t->name), "%.*s", SPAN_ARG(a->name));
    snprintf(t->client_url, sizeof(t->client_url), "%.*s", SPAN_ARG(a->client_url));
    n->state.replica->cluster.news = true;
}

static void report_self(struct node *n)
{
    const struct member *m = cluster_find_member(n, n->header.member_id);
    struct peer_frame f = { .type = PEER_ABOUT };
    f.about.incarnation = n->state.replica->incarnation;
    f.about.name = span_text(n->params.name);
    f.about.client_url = span_text(n->state.replica->client_url);
    if (!m || (m->info.incarnation == n->state.replica->incarnation &&
               span_equal(m->info.name, f.about.name) &&
               span_equal(m->info.client_url, f.about.client_url)))
        return;
    if (n->state.replica->update.role == RAFT_LEADER)
        record_report(n, n->header.member_id, &f.about);
    else if (n->state.replica->update.leader)
        peers_send(n, n->state.replica->update.leader, &f);
}

/* Records the names, URLs and data directory ids (incarnations) that members have newly reported,
 * in one membership change. This is done at first contact, because a disk that is replaced before
 * its id is recorded could be mistaken for the disk that voted and acknowledged entries. */
void cluster_propose_member_details(struct node *n)
{
    struct cluster *c = &n->state.replica->cluster;
    bool news = false;
    if (c->tell && n->state.replica->update.leader)
        report_self(n);
    c->tell = c->tell && !n->state.replica->update.leader;
    if (!c->news || c->foreign || n->state.replica->update.role != RAFT_LEADER ||
        raft_members_index(n->state.replica->raft) > n->state.replica->update.commit_index)
        return;
    struct membership_builder w = { .n = 0 };
    buf_open(&w.infos, &n->alloc);
    for (size_t i = 0; i < c->n; i++) {
        struct member m = c->members[i];
        news = merge_report(n, &m) || news;
        membership_builder_add(&w, m.id, m.votes, &m.info);
    }
    membership_builder_attach_info(&w);
    enum err e = ERR_OK;
    if (news)
        e = cluster_propose_members(n, raft_members_digest(n->state.replica->raft), w.members, w.n,
                                    (struct proposal){ .waiter = NULL });
    /* The proposal fails until the leader has begun its term; it is retried in a later loop
     * iteration. */
    c->news = e != ERR_OK;
    buf_close(&w.infos);
}

/* ---- peers ---- */

void peers_on_frame(struct node *n, uint64_t from, const struct peer_frame *f)
{
    if (f->type == PEER_RAFT) {
        struct raft_event event = { .type = RAFT_RECEIVE, .message = &f->raft.message };
        if (f->raft.message.from != from || transfer_is_installing_snapshot(n))
            return;
        enum err e = proposer_step_raft_and_update(n, &event);
        CHECK(e == ERR_OK);
        if (n->state.replica->update.role == RAFT_FOLLOWER)
            replica_recompute_staleness(n);
        refuse_sender_if_removed(n, &f->raft.message);
    } else if (f->type == PEER_DIGEST) {
        digest_on_leader_frame(n, from, &f->digest);
    } else if (f->type == PEER_ABOUT) {
        record_report(n, from, &f->about);
    } else if (f->type == PEER_VITALS_ASK || f->type == PEER_VITALS) {
        member_health_handle_peer_message(n, from, f);
    } else if (f->type == PEER_PRIORITY) {
        leader_priority_set_for_member(n, from, f->priority.value);
    } else if (f->type == PEER_OFFER || f->type == PEER_WANT || f->type == PEER_CHUNK ||
               f->type == PEER_INSTALLED) {
        transfer_on_frame(n, from, f);
    } else if (!subsystems_on_peer_frame(n, from, f)) {
        forward_on_frame(n, from, f);
    }
}

void peers_on_hello(struct node *n, uint64_t id, uint64_t incarnation)
{
    n->state.replica->level_news = true;
    if (!cluster_find_member(n, id))
        return;
    struct told *t = report_of(n, id);
    if (!t->incarnation)
        t->incarnation = incarnation;
    n->state.replica->cluster.news = true;
    report_self(n);
}

void peers_on_receiving(struct node *n, uint64_t from)
{
    struct raft_event event = { .type = RAFT_RECEIVING, .peer = { from, false } };
    if (transfer_is_installing_snapshot(n))
        return;
    enum err e = proposer_step_raft_and_update(n, &event);
    CHECK(e == ERR_OK);
}

void peers_on_connection_lost(struct node *n, uint64_t id, bool refused)
{
    struct raft_event event = { .type = RAFT_UNREACHABLE, .peer = { id, refused } };
    enum err e = proposer_step_raft_and_update(n, &event);
    CHECK(e == ERR_OK);
    forward_on_peer_lost(n, id);
    transfer_on_peer_lost(n, id);
}

bool cluster_member_is_alive(const struct node *n, uint64_t id)
{
    struct raft_progress p;
    if (id == n->header.member_id)
        return true;
    return peers_connected(n, id) &&
           (!raft_progress(n->state.replica->raft, id, &p) ||
            loop_lasting_ms() - p.heard_ms <= n->params.election_timeout_ms);
}

/* Returns the live voter with the longest matching log, or 0 if there is none. */
static uint64_t choose_successor(const struct node *n)
{
    struct raft_progress p, best = { .match = 0 };
    uint64_t to = 0;
    for (size_t i = 0; i < n->state.replica->cluster.n; i++) {
        uint64_t id = n->state.replica->cluster.members[i].id;
        if (id == n->header.member_id ||
            !(n->state.replica->cluster.members[i].votes & RAFT_VOTER) ||
            !cluster_member_is_alive(n, id) || !raft_progress(n->state.replica->raft, id, &p) ||
            p.match < best.match)
            continue;
        best = p;
        to = id;
    }
    return to;
}

bool cluster_transfer_leadership(struct node *n, uint64_t to)
{
    struct raft_event event = { .type = RAFT_TRANSFER, .transfer_to = to };
    return to && cluster_member_is_alive(n, to) &&
           proposer_step_raft_and_update(n, &event) == ERR_OK;
}

bool cluster_resign_leadership(struct node *n)
{
    struct cluster *c = &n->state.replica->cluster;
    if (n->state.replica->update.role != RAFT_LEADER || c->alone)
        return false;
    if (!c->handing_over)
        c->handing_over = cluster_transfer_leadership(n, choose_successor(n));
    return c->handing_over;
}

/* ---- periodic tick ---- */

bool cluster_is_leaderless(const struct node *n)
{
    int64_t since = n->state.replica->cluster.leaderless_ms;
    return since &&
           loop_now_ms(n->loop) - since >= LEADERLESS_ELECTIONS * n->params.election_timeout_ms;
}

void cluster_tick(struct node *n)
{
    if (n->state.replica->cluster.removals_wait)
        refresh_members(n);
    report_self(n);
    ask_whether_learner_was_removed(n);
    replica_check_for_stall(n);
    member_health_poll_peers_and_check_self(n);
    leader_priority_send_or_transfer(n);
    cluster_add_journal_event_if_restored(n);
}

bool cluster_lacks_required_auth(const struct node *n)
{
    return n->params.initial_root_password_file[0] && !auth_enabled(n->machine.auth);
}

/* The first record of a member's certificate is stored when the region has caught up, and some such
 * record exists from then on. */
bool cluster_awaits_region(const struct node *n)
{
    return n->params.await_region && !transfer_is_loading_snapshot(n) &&
           !kv_count(n->machine.kv, keys_prefix(KEYS_CLUSTER_MEMBER),
                     keys_prefix_end(KEYS_CLUSTER_MEMBER));
}

/* A member of a larger cluster does not wait for logins, which it may be unable to apply without a
 * quorum. They revoke nothing, and a call with such a token waits for it. */
bool cluster_auth_is_loaded(const struct node *n)
{
    const struct replica *r = n->state.replica;
    uint64_t applied = n->machine.applied_index;
    return !transfer_is_loading_snapshot(n) && !cluster_lacks_required_auth(n) &&
           (applied >= r->auth_index || (!r->cluster.alone && applied >= r->auth_change_index));
}

/* A member of a larger cluster that has applied nothing may have lost its disk and be about to be
 * refused by its peers. It must not answer reads from its empty state. While it replays its log,
 * its state is older than the one that it served before, and may include revoked keys. */
bool cluster_can_serve_reads(const struct node *n)
{
    const struct replica *r = n->state.replica;
    uint64_t applied = n->machine.applied_index;
    return machine_supports(&n->machine, FEATURE_FLOOR) && cluster_auth_is_loaded(n) &&
           !cluster_is_catching_up_after_join(n) &&
           (r->cluster.alone || (applied > 0 && applied >= r->stored_commit));
}

/* True if the applied state dates from before this member was added to the cluster. */
static bool state_predates_self(const struct node *n)
{
    struct raft_member applied[RAFT_MEMBERS_MAX];
    struct span bytes = machine_members_now(&n->machine);
    size_t count;
    if (!bytes.len || raft_members_decode(bytes, applied, &count) != ERR_OK)
        return false;
    for (size_t i = 0; i < count; i++)
        if (applied[i].id == n->header.member_id)
            return false;
    return true;
}

bool cluster_is_catching_up_after_join(const struct node *n)
{
    const struct replica *r = n->state.replica;
    if (r->age.reported.at_ms || replica_has_applied_known_commit(n))
        return false;
    return ((n->params.join[0] || n->params.auto_join) && r->ready_index == 0) ||
           state_predates_self(n);
}
