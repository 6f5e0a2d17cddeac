/* Commits the registry writes that this member accepted without a quorum, once it has a leader
 * again. Each round obtains a read index, asks the other members for the ages of conflicting
 * writes, authorizes the writes again, and proposes one transaction for each instance. Writes that
 * fail are retried in the next round.
 *
 * A registration that renames an instance and replaces its checks also removes a check that was
 * registered again later without changes. The overriddenStatus of a Eureka registration can be
 * merged out of order with the other side's changes. An instance that died during the partition can
 * be listed as healthy for one more TTL. */
#include "base/check.h"
#include "base/format.h"
#include "core/reserve/reserve.h"
#include "node/identity/identity.h"
#include "node/registry/partition.h"

enum { MERGE_WAIT_MS = 3000 }; /* the longest wait for a member to reply or reconnect */

struct merge_proposal {
    struct waiter waiter;
    struct node *node;
    uint64_t newest;
    size_t losers, size;
    uint8_t group[];
};

static struct merging *merging_of(struct node *n)
{
    return &n->state.registry->partition->merging;
}

static void end_group(struct node *n, struct span group, uint64_t newest, size_t losers)
{
    n->metrics.provisional_dropped += losers;
    provisional_remove_committed(registry_get_mutable_provisional_writes(n), group, newest);
    registry_notify_provisional(n);
}

static void on_replied(struct waiter *t, const struct reply *reply)
{
    struct merge_proposal *p = (struct merge_proposal *)t;
    struct node *n = p->node;
    CHECK(merging_of(n)->proposals > 0);
    if (reply->err == ERR_OK && reply->txn.succeeded)
        end_group(n, span_of(p->group, p->size), p->newest, p->losers);
    mem_free(&n->alloc, p, sizeof(*p) + p->size);
    merging_of(n)->proposals--;
}

/* Lets a merge of provisional writes exceed quotas and use a full store's space reserve.
 *
 * A merge must not be refused, for two reasons. Its writes were already acknowledged to the
 * clients. And until an instance's writes are merged, the instance gets no health results, and
 * other members cannot deregister it.
 *
 * The reserve admits writes by priority. A merge whose writes would normally not be admitted gets
 * the lowest priority (RESERVE_LOGIN). That leaves space for health changes and emergency
 * writes. */
static struct request_reserve reserve_for_merge(struct node *n, const struct request *r)
{
    enum reserve_class class = space_reserve_compute_write_priority(&n->machine, r, &n->turn).class;
    return (struct request_reserve){ class ? class : RESERVE_LOGIN, true };
}

static void propose(struct node *n, const struct provisional_merge *m)
{
    static const struct waiter_ops ops = { .replied = on_replied };
    struct merge_proposal *p = mem_alloc(&n->alloc, sizeof(*p) + m->group.len);
    /* Propose with the server's own permissions, because the transaction can combine the writes of
     * several callers. Each of them has just been authorized. */
    struct request r = txn_to_request(&m->txn, true);
    *p = (struct merge_proposal){ { .ops = &ops }, n, m->newest, m->losers, m->group.len };
    memcpy(p->group, m->group.data, m->group.len);
    r.author = m->author.len ? m->author : r.author;
    /* Let the merge use the space reserve, but not while the cluster cannot commit. In that state,
     * retries of the merge would only use up log space. */
    if (request_cost(&r) && !replica_quorum_is_stalled(n))
        r.reserve = reserve_for_merge(n, &r);
    /* Do a dry run before proposing. A quota or an alarm refuses a merge only when the log entry is
     * applied, so each retry would add a useless entry to the log. */
    if (request_check(&r, &n->turn) == ERR_OK && replica_dry_run(n, &r) == ERR_OK &&
        replica_propose(n, &r, &p->waiter, 0) == ERR_OK)
        merging_of(n)->proposals++;
    else
        mem_free(&n->alloc, p, sizeof(*p) + p->size);
}

/* Authorizes a provisional write again before it is merged. The merge has waited for a read index,
 * so this check sees every revocation that was acknowledged before the write was accepted. */
static enum err authorize(void *context, const struct provisional_access *a)
{
    struct node *n = context;
    if (!auth_enabled(n->machine.auth))
        return ERR_OK;
    if (credential_id_is_revoked(n, a->author, a->credential, a->accepted_wall_ms))
        return ERR_AUTH_TOKEN;
    if (user_is_disabled(n, a->author))
        return ERR_PERMISSION_DENIED;
    return authorize_user_for_resource(n, a->author, call_acl_resource_for_key(CALL_PUT, a->key));
}

static void on_dropped(void *context, const struct provisional_access *a, enum err e)
{
    struct node *n = context;
    n->metrics.provisional_dropped++;
    audit_log_refused_merge(n, a->author, a->key, e);
    slog(SLOG_WARN,
         "dropped a provisional registry write, because its caller is no longer authorized",
         "user=%s key=%s error=%s", slog_quote(arena_format(&n->turn, "%.*s", SPAN_ARG(a->author))),
         slog_quote(arena_format(&n->turn, "%.*s", SPAN_ARG(a->key))), err_code(e));
}

static void propose_all(struct node *n)
{
    const struct provisional_authorizer authorizer = { n, authorize, on_dropped };
    struct provisional_merge m;
    merging_of(n)->phase = MERGE_IDLE;
    for (bool more = true; more;) {
        more = provisional_build_next_merge_txn(registry_get_mutable_provisional_writes(n),
                                                &authorizer, &n->turn, &m);
        registry_notify_provisional(n);
        if (more && m.txn.n_ops)
            propose(n, &m);
        else if (more)
            end_group(n, m.group, m.newest, m.losers);
    }
    node_schedule_immediate_loop_iteration(n);
}

static bool has_all_ages(struct node *n)
{
    int64_t now = loop_lasting_ms(), since = merging_of(n)->since_ms;
    bool healing = now - n->state.registry->partition->no_leader_ms < MERGE_WAIT_MS;
    for (size_t i = 0; i < replica_members(n)->n && now - since < MERGE_WAIT_MS; i++) {
        const struct partition_peer *p =
            registry_recovery_state(n, replica_members(n)->members[i].id);
        if (p && p->answered_ms < since && (healing || peers_connected(n, p->id)))
            return false;
    }
    return true;
}

static void request_ages(struct node *n)
{
    struct peer_frame f = { .type = PEER_ARRIVALS_ASK };
    f.arrivals_ask.asked_ms = (uint64_t)loop_lasting_ms();
    f.arrivals_ask.applied = merging_of(n)->applied;
    f.arrivals_ask.versions = buf_all(&merging_of(n)->question);
    registry_broadcast_to_peers(n, &f);
}

static void on_read_index(struct waiter *t, enum err e)
{
    struct merging *m = (struct merging *)t;
    CHECK(m->phase == MERGE_AWAITS_INDEX);
    m->phase = MERGE_IDLE;
    if (e != ERR_OK || !registry_get_catalog_if_ready(m->node))
        return;
    buf_reset(&m->question);
    provisional_begin_merge_batch(registry_get_provisional_writes(m->node), &m->question);
    m->since_ms = loop_lasting_ms();
    m->applied = m->node->machine.applied_index;
    if (!m->question.len)
        return;
    m->phase = MERGE_AWAITS_AGES;
    request_ages(m->node);
}

void registry_merge_step(struct node *n)
{
    static const struct waiter_ops ops = { .read = on_read_index };
    struct merging *m = merging_of(n);
    if (m->phase == MERGE_AWAITS_AGES && m->since_ms <= n->state.registry->partition->no_leader_ms)
        /* The leader was lost during this merge attempt, so start over with a new read index. */
        m->phase = MERGE_IDLE;
    if (m->phase == MERGE_AWAITS_AGES && has_all_ages(n)) {
        propose_all(n);
    } else if (m->phase == MERGE_AWAITS_AGES) {
        request_ages(n);
    } else if (m->phase == MERGE_IDLE && !m->proposals && !registry_has_no_provisional(n)) {
        m->phase = MERGE_AWAITS_INDEX;
        m->waiter.ops = &ops;
        provisional_select_all(registry_get_provisional_writes(n));
        forward_await_read_index(n, &m->waiter, 0);
    }
}

static void send_ages(struct node *n, uint64_t to, const struct peer_arrivals_ask *a)
{
    struct peer_frame f = { .type = PEER_ARRIVALS_DATED };
    struct buf ages;
    /* Tell the requesting member if we have not reached its applied index yet. Our reply may then
     * be incomplete, so it will repeat the request. */
    bool behind = n->machine.applied_index < a->applied;
    struct loop_clocks now = loop_read_clocks(n->loop);
    struct provisional *writes = registry_get_provisional_writes_at(n, now);
    buf_open(&ages, &n->alloc);
    provisional_encode_age_reply(writes, a->versions, &ages);
    f.arrivals_dated = (struct peer_arrivals_dated){
        .asked_ms = a->asked_ms, .wall_ms = now.system_ms, .behind = behind, .ages = buf_all(&ages)
    };
    registry_send_to_peer(n, to, &f);
    buf_close(&ages);
}

/* Returns how long a peer's reply was in transit. The reply reports the ages of committed writes,
 * that is, how long ago the peer accepted them. The transit time must be added to those ages.
 * Otherwise a committed write would seem more recent than it is, and could win against a
 * provisional write that really came later.
 *
 * The one-way time can only be measured by comparing the two wall clocks. The result is capped at
 * the round-trip time, which limits the error from a wrong clock. */
static int64_t transit_ms(const struct peer_arrivals_dated *reply, struct loop_clocks now)
{
    int64_t now_ms = now.system_ms;
    uint64_t round_trip_ms = (uint64_t)now.lasting_ms - reply->asked_ms;
    if (reply->wall_ms >= now_ms || round_trip_ms > MERGE_WAIT_MS)
        return 0;
    return reply->wall_ms > now_ms - (int64_t)round_trip_ms ? now_ms - reply->wall_ms
                                                            : (int64_t)round_trip_ms;
}

/* Processes a peer's reply about the writes that conflict with our provisional writes. The reply
 * says how long ago the peer accepted each of them. `since_ms` is the reply's transit time.
 *
 * The reply is ignored if the round trip took more than `limit_ms`. If the reply has no timestamp,
 * its transit time is unknown, and the caller passes a lower limit. */
static void receive_ages(struct node *n, uint64_t from, const struct peer_arrivals *a,
                         struct loop_clocks now, int64_t since_ms, uint64_t limit_ms)
{
    struct partition_peer *p = registry_recovery_state(n, from);
    if (!p || (a->asked_ms && (uint64_t)now.lasting_ms - a->asked_ms > limit_ms))
        return;
    provisional_record_peer_ages(registry_get_provisional_writes_at(n, now), a->ages, since_ms);
    if (a->asked_ms && !a->behind)
        p->answered_ms = (int64_t)a->asked_ms;
}

bool registry_handle_age_frame(struct node *n, uint64_t from, const struct peer_frame *f)
{
    if (f->type == PEER_ARRIVALS_ASK) {
        send_ages(n, from, &f->arrivals_ask);
    } else if (f->type == PEER_ARRIVALS) {
        receive_ages(n, from, &f->arrivals, loop_read_clocks(n->loop), 0, PARTITION_REPLY_MS);
    } else if (f->type == PEER_ARRIVALS_DATED) {
        const struct peer_arrivals_dated *d = &f->arrivals_dated;
        struct peer_arrivals a = { .asked_ms = d->asked_ms, .behind = d->behind, .ages = d->ages };
        struct loop_clocks now = loop_read_clocks(n->loop);
        receive_ages(n, from, &a, now, transit_ms(d, now), MERGE_WAIT_MS);
    } else {
        return false;
    }
    return true;
}
