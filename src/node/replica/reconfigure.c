/* Runs membership changes and leadership transfers, with retries, until they succeed, fail or time
 * out. */
#include "node/replica/reconfigure.h"
#include <stdio.h>
#include "base/check.h"
#include "base/format.h"
#include "io/tcp/tcp.h"
#include "node/replica/replica_int.h"
#include "node/replica/peer/peers.h"
#include "node/replica/cluster_events.h"

enum {
    RETRY_MS = 20, /* delay between attempts */
    /* Raft aborts a leadership transfer within this many election timeouts. */
    TRANSFER_ELECTIONS = 2,
    NAMED_MAX = 3, /* members listed in an error message */
};

struct reconfigure {
    struct waiter waiter; /* must be first, so that a cast recovers this struct */
    struct node *node;
    reconfigure_done *done; /* NULL if the caller has cancelled */
    void *context;
    struct arena arena;
    struct request request;
    uint64_t member;          /* id of the affected member */
    struct span name;         /* name of the affected member; empty if unknown */
    struct span required_key; /* see reconfigure_add_precondition; empty if there is none */
    int64_t required_revision;
    enum {
        STEP_WAITING,
        STEP_SENT,
        STEP_READ_INDEX,
        STEP_TRANSFERRING,
        STEP_DONE
    } step;    /* progress of the request */
    bool sent; /* an attempt was sent and may have taken effect */
    /* True after waiting for a read index. This member's copy of the membership is then current, so
     * an error that is based on it can be returned to the client. */
    bool looked;
    /* since_ms: when the request began. at_ms: time of the next attempt, or when the leadership
     * transfer began. */
    int64_t since_ms, at_ms;
    enum err why; /* the reason for waiting, or the final result */
};

/* ---- building the new membership ---- */

void membership_builder_add(struct membership_builder *builder, uint64_t id, unsigned votes,
                            const struct peer_info *info)
{
    CHECK(builder->n < RAFT_MEMBERS_MAX);
    votes &= RAFT_VOTER | RAFT_INVITED;
    builder->members[builder->n] = (struct raft_member){ .id = id, .votes = votes };
    peer_info_encode(info, &builder->infos);
    builder->ends[builder->n++] = builder->infos.len;
}

void membership_builder_attach_info(struct membership_builder *builder)
{
    for (size_t i = 0, start = 0; i < builder->n; start = builder->ends[i++])
        builder->members[i].info = span_of(builder->infos.data + start, builder->ends[i] - start);
}

static bool url_taken(const struct node *n, struct span url, uint64_t but)
{
    for (size_t i = 0; i < n->state.replica->cluster.n; i++)
        if (n->state.replica->cluster.members[i].id != but &&
            span_equal(n->state.replica->cluster.members[i].info.peer_url, url))
            return true;
    return false;
}

static bool url_is_valid(struct span url)
{
    char text[PEER_URL_MAX + 1];
    struct tcp_address a;
    if (url.len == 0 || url.len > PEER_URL_MAX || memchr(url.data, 0, url.len))
        return false;
    memcpy(text, url.data, url.len);
    text[url.len] = 0;
    return tcp_parse(text, &a, NULL) == ERR_OK;
}

static enum err build_with_added(struct node *n, struct reconfigure *x,
                                 struct membership_builder *w)
{
    const struct request *r = &x->request;
    size_t learners = 0;
    for (size_t i = 0; i < n->state.replica->cluster.n; i++)
        learners += n->state.replica->cluster.members[i].votes == 0;
    if (!url_is_valid(r->member.peer_url))
        return ERR_MEMBER_BAD_URLS;
    if (r->member.name.len > PEER_NAME_MAX)
        return ERR_BAD_REQUEST;
    if (!n->params.listen_peers[0])
        return ERR_MEMBER_NO_PEER_ADDRESS;
    if (x->member && cluster_find_member(n, x->member))
        return ERR_MEMBER_EXISTS; /* added by an earlier attempt */
    if (url_taken(n, r->member.peer_url, 0))
        return ERR_PEER_URL_EXISTS;
    if (r->member.learner && learners >= LEARNERS_MAX)
        return ERR_LEARNERS_TOO_MANY;
    if (w->n == RAFT_MEMBERS_MAX)
        return ERR_MEMBER_NOT_ENOUGH;
    struct peer_info info = { .peer_url = r->member.peer_url,
                              .name = r->member.name,
                              .incarnation = r->member.incarnation };
    x->name = r->member.name;
    if (!x->member)
        x->member = prng_next(&n->state.replica->prng) >> 1 | 1;
    /* Add a new voter as RAFT_INVITED, which does not vote yet (raft.h). Otherwise a member that is
     * added but never started could make the cluster lose its quorum. */
    membership_builder_add(w, x->member, r->member.learner ? 0 : RAFT_INVITED, &info);
    return ERR_OK;
}

static bool parse_url(struct span url, struct tcp_address *out)
{
    char text[PEER_URL_MAX + 1];
    snprintf(text, sizeof(text), "%.*s", SPAN_ARG(url));
    text[strcspn(text, ",")] = 0;
    return tcp_parse(text, out, NULL) == ERR_OK;
}

/* True if member `id` may change its peer URL to `url`. Wildcard addresses and the client addresses
 * of other members are refused, because the member would be unreachable there. */
static bool can_move_to(const struct node *n, uint64_t id, struct span url)
{
    const struct cluster *c = &n->state.replica->cluster;
    struct tcp_address a, client;
    if (!url_is_valid(url) || !parse_url(url, &a))
        return false;
    if (a.port[0] && (!a.host[strspn(a.host, "0.:")] || !a.port[strspn(a.port, "0")]))
        return false;
    for (const struct member *m = c->members; m < c->members + c->n; m++)
        if (m->id != id && m->info.client_url.len && parse_url(m->info.client_url, &client) &&
            strcmp(a.host, client.host) == 0 && strcmp(a.port, client.port) == 0)
            return false;
    return true;
}

static enum err build_with_changed(struct node *n, struct reconfigure *x,
                                   struct membership_builder *w)
{
    const struct request *r = &x->request;
    const struct member *old = cluster_find_member(n, r->member.id);
    if (r->type == REQUEST_MEMBER_UPDATE && !can_move_to(n, r->member.id, r->member.peer_url))
        return ERR_MEMBER_BAD_URLS;
    if (!old)
        return ERR_MEMBER_NOT_FOUND;
    if (r->type == REQUEST_MEMBER_PROMOTE && old->votes)
        return ERR_MEMBER_NOT_LEARNER;
    if (r->type == REQUEST_MEMBER_UPDATE && url_taken(n, r->member.peer_url, r->member.id))
        return ERR_PEER_URL_EXISTS;
    x->member = r->member.id;
    x->name = arena_copy(&x->arena, old->info.name);
    w->n = 0;
    buf_reset(&w->infos);
    for (size_t i = 0; i < n->state.replica->cluster.n; i++) {
        struct member m = n->state.replica->cluster.members[i];
        if (m.id == r->member.id && r->type == REQUEST_MEMBER_REMOVE)
            continue;
        if (m.id == r->member.id && r->type == REQUEST_MEMBER_PROMOTE)
            m.votes = RAFT_VOTER;
        if (m.id == r->member.id && r->type == REQUEST_MEMBER_UPDATE)
            m.info.peer_url = r->member.peer_url;
        membership_builder_add(w, m.id, m.votes, &m.info);
    }
    return ERR_OK;
}

/* ---- safety checks ---- */

static bool voters_change(const struct node *n, const struct raft_member *members, size_t count,
                          bool *adds)
{
    size_t voters = 0, had = 0;
    bool moved = false;
    for (size_t i = 0; i < count; i++) {
        const struct member *m = cluster_find_member(n, members[i].id);
        *adds = *adds || (!m && members[i].votes);
        moved = moved || (members[i].votes && (!m || !m->votes));
        voters += members[i].votes != 0;
    }
    for (size_t i = 0; i < n->state.replica->cluster.n; i++)
        had += n->state.replica->cluster.members[i].votes != 0;
    return moved || voters != had;
}

/* True if the member has started at least once, as shown by its recorded data directory ID or, as
 * in etcd, by its name. */
static bool is_started(const struct member *m)
{
    return m && (m->info.incarnation || m->info.name.len);
}

/* True if the member is alive and keeps up with the log. A stalled member answers heartbeats, but
 * does not help to commit entries. */
static bool is_replicating(const struct node *n, uint64_t id)
{
    return cluster_member_is_alive(n, id) && !replica_member_is_stalled(n, id);
}

/* Refuses a change of peer addresses that would lose the quorum, assuming that each member whose
 * address changes becomes unreachable. Clusters with one or two voters are exempt. They need every
 * voter for a quorum, so this check would refuse all their address changes. */
static enum err check_new_addresses(const struct node *n, const struct raft_member *members,
                                    size_t count)
{
    size_t voters = 0, up = 0;
    bool cuts_off = false;
    for (size_t i = 0; i < count; i++) {
        const struct member *m = cluster_find_member(n, members[i].id);
        struct peer_info info;
        if (!m || !(members[i].votes & RAFT_VOTER))
            continue;
        voters++;
        if (!is_replicating(n, m->id))
            continue;
        if (peer_info_decode(members[i].info, &info) == ERR_OK &&
            !span_equal(info.peer_url, m->info.peer_url))
            cuts_off = true;
        else
            up++;
    }
    return cuts_off && voters > 2 && up <= voters / 2 ? ERR_UNHEALTHY : ERR_OK;
}

enum err reconfigure_check_quorum(const struct node *n, const struct raft_member *members,
                                  size_t count)
{
    size_t voters = 0, up = 0, started = 0;
    bool adds = false;
    if (!voters_change(n, members, count, &adds))
        return check_new_addresses(n, members, count);
    /* Count the voters. When adding a member, also count RAFT_INVITED members, which will vote. */
    for (size_t i = 0; i < count; i++) {
        if (!(members[i].votes & (adds ? RAFT_VOTER | RAFT_INVITED : RAFT_VOTER)))
            continue;
        const struct member *m = cluster_find_member(n, members[i].id);
        bool alive = m && cluster_member_is_alive(n, m->id);
        if (m && !m->votes && !alive)
            return ERR_LEARNER_BEHIND;
        voters++;
        /* When adding a member, treat stalled members as up. Otherwise a replacement for a stalled
         * member could not be added. This is safe because the new member votes only after it has
         * caught up. */
        up += adds ? alive : is_replicating(n, members[i].id);
        started += alive || is_started(m);
    }
    if ((adds && voters == 2) || up > voters / 2)
        return ERR_OK;
    return started > voters / 2 ? ERR_UNHEALTHY : ERR_MEMBER_NOT_ENOUGH;
}

static const char *describe_absence(const struct node *n, const struct member *m)
{
    if (cluster_member_is_alive(n, m->id))
        return "is stalled (check its disk and network)";
    return m->info.incarnation ? "is away" : "has not been started";
}

const char *reconfigure_explain_refusal(const struct node *n, const struct request *r, enum err e,
                                        struct arena *arena)
{
    enum { TEXT_MAX = 800 };
    bool full = n->state.replica->cluster.n == RAFT_MEMBERS_MAX;
    if (e != ERR_UNHEALTHY && (e != ERR_MEMBER_NOT_ENOUGH || full))
        return NULL;
    const char *unfit = r->type == REQUEST_MOVE_LEADER
                            ? replica_explain_why_member_cannot_lead(n, r->member.id)
                            : NULL;
    if (unfit)
        return arena_format(
            arena, "%s: member %llx cannot lead, because %s; repair it or choose another member",
            err_text(e), (unsigned long long)r->member.id, unfit);
    char *text = ARENA_ARRAY(arena, char, TEXT_MAX);
    int named = 0, at = snprintf(text, TEXT_MAX, "%s: ", err_text(e));
    for (size_t i = 0; i < n->state.replica->cluster.n && named < NAMED_MAX; i++) {
        const struct member *m = &n->state.replica->cluster.members[i];
        if (!m->votes || is_replicating(n, m->id))
            continue;
        struct span name = m->info.name.len ? m->info.name : m->info.peer_url;
        at += snprintf(text + at, (size_t)(TEXT_MAX - at), "%smember %llx (%.*s) %s",
                       named++ ? ", " : "", (unsigned long long)m->id,
                       name.len < 100 ? (int)name.len : 100, (const char *)name.data,
                       describe_absence(n, m));
    }
    snprintf(text + at, (size_t)(TEXT_MAX - at), "%s",
             named ? "; start it, or remove it if it is gone for good, and then try again"
                   : "after this change, the voting members that are up would not be a majority");
    return text;
}

/* ---- one attempt ---- */

static enum err send_change(struct node *n, struct reconfigure *x, struct membership_builder *w)
{
    struct proposal p = { .waiter = &x->waiter, .since_ms = loop_now_ms(n->loop) };
    uint64_t base = raft_members_digest(n->state.replica->raft);
    enum err e = ERR_OK;
    if (n->state.replica->update.role == RAFT_LEADER) {
        e = cluster_propose_members(n, base, w->members, w->n, p);
    } else if (!forward_can_reach_leader(n)) {
        e = ERR_NO_LEADER;
    } else {
        struct buf b;
        buf_open(&b, &n->alloc);
        raft_members_encode(w->members, w->n, &b);
        forward_membership_change(n, base, buf_all(&b), p);
        buf_close(&b);
    }
    x->waiter.waiting += e == ERR_OK;
    return e;
}

/* Cancels the pending change. Only the leader can, because only it knows whether the change is
 * committed. */
static enum err cancel_change(struct node *n, struct reconfigure *x)
{
    size_t count;
    const struct raft_member *before = raft_members_before(n->state.replica->raft, &count);
    if (n->state.replica->update.role != RAFT_LEADER)
        return n->state.replica->update.leader ? ERR_NOT_LEADER : ERR_NO_LEADER;
    if (!before)
        return ERR_CHANGE_NONE;
    if (x->waiter.dry_run)
        return ERR_OK;
    enum err e = cluster_propose_members(
        n, raft_members_digest(n->state.replica->raft), before, count,
        (struct proposal){ .waiter = &x->waiter, .since_ms = loop_now_ms(n->loop) });
    x->waiter.waiting += e == ERR_OK;
    return e;
}

bool reconfigure_is_pending(const struct node *n)
{
    return raft_members_index(n->state.replica->raft) > n->state.replica->update.commit_index;
}

bool reconfigure_undoes_pending(const struct node *n, const struct request *r)
{
    size_t count;
    const struct raft_member *before = raft_members_before(n->state.replica->raft, &count);
    if (!before || r->type != REQUEST_MEMBER_REMOVE)
        return before && r->type == REQUEST_MEMBER_CANCEL;
    for (size_t i = 0; i < count; i++)
        if (before[i].id == r->member.id && (before[i].votes & RAFT_VOTER))
            return false;
    const struct member *m = cluster_find_member(n, r->member.id);
    return m && (m->votes & RAFT_VOTER);
}

static enum err try_change(struct node *n, struct reconfigure *x)
{
    enum request_type type = x->request.type;
    struct membership_builder w = { .n = 0 };
    if (type == REQUEST_MEMBER_CANCEL)
        return cancel_change(n, x);
    if (n->state.replica->cluster.foreign)
        return ERR_FORMAT;
    buf_open(&w.infos, &n->alloc);
    for (size_t i = 0; i < n->state.replica->cluster.n; i++)
        membership_builder_add(&w, n->state.replica->cluster.members[i].id,
                               n->state.replica->cluster.members[i].votes,
                               &n->state.replica->cluster.members[i].info);
    enum err e =
        type == REQUEST_MEMBER_ADD ? build_with_added(n, x, &w) : build_with_changed(n, x, &w);
    membership_builder_attach_info(&w);
    if (e == ERR_OK && x->waiter.dry_run)
        e = replica_is_leader(n) ? reconfigure_check_quorum(n, w.members, w.n) : ERR_OK;
    else if (e == ERR_OK)
        e = send_change(n, x, &w);
    buf_close(&w.infos);
    return e;
}

static enum err check_new_leader(const struct node *n, uint64_t to)
{
    const struct member *m = cluster_find_member(n, to);
    if (!n->state.replica->update.leader)
        return ERR_NO_LEADER;
    if (n->state.replica->update.role != RAFT_LEADER)
        return ERR_NOT_LEADER;
    if (!m || !(m->votes & RAFT_VOTER))
        return ERR_BAD_TRANSFEREE;
    return cluster_member_is_alive(n, to) && !replica_explain_why_member_cannot_lead(n, to)
               ? ERR_OK
               : ERR_UNHEALTHY;
}

static enum err move_leader(struct node *n, uint64_t to)
{
    struct raft_event event = { .type = RAFT_TRANSFER, .transfer_to = to };
    enum err e = check_new_leader(n, to);
    return e == ERR_OK ? proposer_step_raft_and_update(n, &event) : e;
}

enum err reconfigure_validate(struct node *n, const struct request *r)
{
    struct reconfigure x = { .waiter.dry_run = true, .node = n, .request = *r };
    if (r->type == REQUEST_MOVE_LEADER)
        return check_new_leader(n, r->member.id);
    arena_open(&x.arena, &n->alloc);
    enum err e = try_change(n, &x);
    arena_close(&x.arena);
    /* A real request would wait for a pending membership change instead of failing, so the dry run
     * treats ERR_CHANGE_PENDING as success. */
    return e == ERR_CHANGE_PENDING ? ERR_OK : e;
}

/* ---- request life cycle ---- */

/* Records the result of an attempt. Schedules a retry if the change was not accepted or its outcome
 * is unknown. */
static void record_result(struct node *n, struct reconfigure *x, enum err e)
{
    bool again = e == ERR_NO_LEADER || e == ERR_CHANGE_PENDING || e == ERR_LEADER_CHANGED ||
                 e == ERR_LEADER_FAILED || e == ERR_TIMEOUT;
    x->step = again ? STEP_WAITING : STEP_DONE;
    x->why = e;
    x->at_ms = loop_now_ms(n->loop) + RETRY_MS;
}

static void on_result(struct reconfigure *x, enum err e)
{
    CHECK(x->step == STEP_SENT || x->step == STEP_READ_INDEX);
    x->looked = x->step == STEP_READ_INDEX && e == ERR_OK;
    if (x->looked)
        x->step = STEP_WAITING;
    else
        record_result(x->node, x, e);
    node_schedule_immediate_loop_iteration(x->node);
}

/* True if the current membership shows that the change was cancelled. A committed change has not
 * necessarily succeeded: cancelling appends a second entry that undoes it, and both entries
 * commit. */
static bool was_cancelled(const struct reconfigure *x)
{
    const struct member *m = cluster_find_member(x->node, x->member);
    if (x->request.type == REQUEST_MEMBER_REMOVE)
        return m && (m->votes & RAFT_VOTER);
    return x->request.type == REQUEST_MEMBER_PROMOTE && m && !m->votes;
}

static void on_reply(struct waiter *t, const struct reply *reply)
{
    struct reconfigure *x = (struct reconfigure *)t;
    on_result(x, reply->err == ERR_OK && was_cancelled(x) ? ERR_UNHEALTHY : reply->err);
}

static void on_read_index(struct waiter *t, enum err e)
{
    on_result((struct reconfigure *)t, e);
}

static const struct waiter_ops waiter_ops = { .replied = on_reply, .read = on_read_index };

struct reconfigure *reconfigure_start_member_change(struct node *n, const struct request *r,
                                                    reconfigure_done *done, void *context)
{
    CHECK(done); /* Required, because a NULL callback marks a request as cancelled. */
    struct reconfigure *x = mem_zero(&n->alloc, sizeof(*x));
    *x = (struct reconfigure){ .waiter = { .ops = &waiter_ops },
                               .node = n,
                               .done = done,
                               .context = context,
                               .request = *r,
                               .since_ms = loop_now_ms(n->loop) };
    arena_open(&x->arena, &n->alloc);
    x->request.member.peer_url = arena_copy(&x->arena, r->member.peer_url);
    x->request.member.name = arena_copy(&x->arena, r->member.name);
    x->request.author = arena_copy(&x->arena, r->author);
    VEC_PUSH(&n->state.replica->reconfigures, &n->alloc, x);
    return x;
}

void reconfigure_add_precondition(struct reconfigure *change, const struct kv_version *v)
{
    CHECK(!change->sent);
    change->required_key = arena_copy(&change->arena, kv_key(v));
    change->required_revision = v->mod_revision;
}

void reconfigure_detach_done_callback(struct reconfigure *change)
{
    CHECK(change->done);
    change->done = NULL;
}

/* True if a retry failed only because an earlier attempt had already made the change, as with
 * ERR_MEMBER_EXISTS after adding a member. */
static bool succeeded_earlier(const struct reconfigure *x, enum err e)
{
    enum request_type type = x->request.type;
    return x->sent && ((type == REQUEST_MEMBER_ADD && e == ERR_MEMBER_EXISTS) ||
                       (type == REQUEST_MEMBER_REMOVE && e == ERR_MEMBER_NOT_FOUND) ||
                       (type == REQUEST_MEMBER_CANCEL && e == ERR_CHANGE_NONE) ||
                       (type == REQUEST_MEMBER_PROMOTE && e == ERR_MEMBER_NOT_LEARNER));
}

static bool depends_on_membership(enum err e)
{
    return e == ERR_MEMBER_EXISTS || e == ERR_MEMBER_NOT_FOUND || e == ERR_MEMBER_NOT_LEARNER ||
           e == ERR_PEER_URL_EXISTS || e == ERR_BAD_TRANSFEREE;
}

static void free_request(struct reconfigure *x)
{
    struct node *n = x->node;
    CHECK(x->waiter.waiting == 0);
    arena_close(&x->arena);
    mem_free(&n->alloc, x, sizeof(*x));
}

static void finish_request(struct reconfigure *x)
{
    struct reconfigured r = { .type = x->request.type, .err = x->why, .member = x->member };
    if (x->why == ERR_OK)
        cluster_record_member_change_event(x->node, &x->request, x->member, x->name);
    r.why = reconfigure_explain_refusal(x->node, &x->request, x->why, &x->arena);
    if (r.why)
        slog(SLOG_WARN, "refused a change of the membership", "error=%s", slog_quote(r.why));
    if (x->done)
        x->done(x->context, &r);
    free_request(x);
}

static void attempt(struct node *n, struct reconfigure *x)
{
    CHECK(x->waiter.waiting == 0);
    bool moves = x->request.type == REQUEST_MOVE_LEADER;
    enum err e = moves ? move_leader(n, x->request.member.id) : try_change(n, x);
    if (e == ERR_OK) {
        x->step = moves ? STEP_TRANSFERRING : STEP_SENT;
        x->sent = true;
        x->looked = false;
        x->at_ms = loop_now_ms(n->loop);
    } else if (depends_on_membership(e) && !x->looked && !replica_can_skip_read_index(n)) {
        x->step = STEP_READ_INDEX;
        forward_await_read_index(n, &x->waiter, 0);
    } else {
        record_result(n, x, succeeded_earlier(x, e) ? ERR_OK : e);
    }
}

static void attempt_if_unchanged(struct node *n, struct reconfigure *x)
{
    const struct kv_version *v = kv_get(n->machine.kv, x->required_key, 0);
    if (!v || v->mod_revision != x->required_revision) {
        record_result(n, x, ERR_PRECONDITION);
    } else if (x->looked || replica_can_skip_read_index(n)) {
        attempt(n, x);
        x->looked = false; /* Each attempt needs its own read index. */
    } else {
        x->step = STEP_READ_INDEX;
        forward_await_read_index(n, &x->waiter, 0);
    }
}

/* Waits for the new leader, as etcd's moveLeader does (server/etcdserver/server.go). */
static void check_transfer(struct node *n, struct reconfigure *x)
{
    uint64_t leader = n->state.replica->update.leader;
    bool over =
        loop_now_ms(n->loop) - x->at_ms >= TRANSFER_ELECTIONS * n->params.election_timeout_ms ||
        (leader && leader != n->header.member_id);
    if (leader == x->request.member.id)
        record_result(n, x, ERR_OK);
    else if (over)
        record_result(n, x, ERR_TRANSFER_TIMEOUT);
}

static bool advance_request(struct node *n, struct reconfigure *x)
{
    int64_t now = loop_now_ms(n->loop);
    if (x->step == STEP_TRANSFERRING)
        check_transfer(n, x);
    if (x->step != STEP_WAITING)
        return x->step == STEP_DONE;
    if (n->state.stopping) {
        x->why = ERR_STOPPED;
        return true;
    }
    if (now - x->since_ms >= REQUEST_TIMEOUT_MS) {
        x->why = x->sent ? ERR_TIMEOUT : x->why;
        return true;
    }
    if (now >= x->at_ms && x->required_key.len)
        attempt_if_unchanged(n, x);
    else if (now >= x->at_ms)
        attempt(n, x);
    return x->step == STEP_DONE;
}

void reconfigure_wake_event_loop(void *context)
{
    CHECK(context != NULL);
}

void reconfigure_advance_membership_changes(struct node *n)
{
    size_t kept = 0;
    for (size_t i = 0; i < n->state.replica->reconfigures.n; i++) {
        struct reconfigure *x = n->state.replica->reconfigures.items[i];
        if (x->done ? advance_request(n, x) : x->waiter.waiting == 0)
            finish_request(x);
        else
            n->state.replica->reconfigures.items[kept++] = x;
    }
    n->state.replica->reconfigures.n = kept;
    if (kept)
        loop_timer_set(n->loop, &n->state.replica->reconfigure_timer,
                       loop_now_ms(n->loop) + RETRY_MS);
}

void reconfigure_close(struct node *n)
{
    for (size_t i = 0; i < n->state.replica->reconfigures.n; i++)
        free_request(n->state.replica->reconfigures.items[i]);
    VEC_CLOSE(&n->state.replica->reconfigures, &n->alloc);
    loop_timer_clear(n->loop, &n->state.replica->reconfigure_timer);
}
