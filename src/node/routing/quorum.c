/* Implements consistency=GLOBAL_QUORUM, which holds back a response until a majority of regions has
 * confirmed it.
 *
 * To hold back a response, we must first capture it. The code that forwards requests between
 * regions can already capture the responses of every API. To reuse that code, this member forwards
 * the request to itself, as soon as node/replication allows the request to run.
 *
 * Some requests stay local at every level: Eureka's writes, etcd's lease, member and maintenance
 * calls, unlocking, and resigning from or observing an election. Without regions, the cluster's own
 * commit counts as the majority. */
#include "node/routing/routing_int.h"

struct quorum_call {
    struct work work;
    struct global_quorum_request *rounds;
    uint32_t group;
    /* The time of the last change to any prefix rule. It is copied from the region table at the
     * start of the vote, to detect a rule change during the vote. */
    uint64_t cut;
};

bool call_requires_global_quorum(const struct call *call)
{
    return (call->consistency == CONSISTENCY_GLOBAL ||
            (call->rest && call->rest->consistency == CONSISTENCY_GLOBAL)) &&
           !(call->regional && call->regional->from_here);
}

static bool concerns_users_or_roles(const struct request *r)
{
    return request_changes_users_or_roles(r->type) ||
           (r->type >= REQUEST_USER_GET && r->type <= REQUEST_ROLE_LIST);
}

bool global_quorum_supports_request_type(const struct request *r)
{
    return r->type == REQUEST_RANGE || r->type == REQUEST_PUT || r->type == REQUEST_DELETE ||
           r->type == REQUEST_TXN || concerns_users_or_roles(r);
}

/* Before this member runs the GLOBAL_QUORUM request `r`, it must apply certain writes of other
 * regions. Returns which ones. `r` is NULL for a request on confman's own data, such as configs and
 * flags. All such data has the same home region. */
static struct global_quorum_requirement need_of(const struct routing_call_state *x,
                                                const struct request *r)
{
    const struct machine *m = &x->call->node->machine;
    struct kv_op op = { .type = KV_OP_NONE };
    if (!r || concerns_users_or_roles(r)) {
        bool ours =
            !x->reads && region_get_key_placement(m->regions, HOME_KEY).may == REGION_WRITABLE;
        return (struct global_quorum_requirement){ .kind = ours ? REGION_NEEDS_HOME
                                                                : REGION_NEEDS_ALL };
    }
    if (r->type == REQUEST_RANGE)
        op = (struct kv_op){ .type = KV_OP_RANGE, .range = r->range };
    else if (r->type == REQUEST_PUT)
        op = (struct kv_op){ .type = KV_OP_PUT, .put = r->put };
    else if (r->type == REQUEST_DELETE)
        op = (struct kv_op){ .type = KV_OP_DELETE, .del = r->del };
    else if (r->type == REQUEST_TXN)
        op = (struct kv_op){ .type = KV_OP_TXN, .txn = &r->txn };
    struct global_quorum_requirement need = region_quorum_requirement_for_op(m->region, &op);
    need.key = arena_copy(&x->call->arena, need.key);
    return need;
}

void routing_set_global_quorum_requirement(struct routing_call_state *routing,
                                           const struct request *r)
{
    const struct rest_call *c = routing->call->rest;
    if (call_requires_global_quorum(routing->call) && routing->groups)
        routing->need = need_of(routing, r                                         ? r
                                         : rest_route_accesses_home_region_data(c) ? NULL
                                                                                   : &c->request);
}

static void release_quorum(struct call *call)
{
    struct quorum_call *q = call->regional->quorum;
    call->node->state.federation->n_forwarded--;
    global_quorum_request_close(call->node, q->rounds);
}

static void finish(struct routing_call_state *x)
{
    release_quorum(x->call);
    call_pop_work_item(x->call, &x->quorum->work);
}

/* True if a retried write got the answer "already done", although its first attempt may have lost a
 * conflict between regions. The client must not take that answer as success. Most regions may have
 * only recorded the write as a conflict, without applying it. */
static bool repeats_lost_write(const struct routing_call_state *x)
{
    struct call *call = x->call;
    int repeated =
        call->rest ? err_http(ERR_REGION_REPEATED) : RELAY_GRPC_OK + err_grpc(ERR_REGION_REPEATED);
    return x->has_id && x->answer->status == repeated &&
           region_write_may_have_been_discarded(call->node->machine.region, x->id,
                                                &call->node->turn);
}

/* GLOBAL_QUORUM votes are collected in one replication group, `group`. Returns true if the call's
 * key may have moved to another group, which makes those votes invalid. A pending change of the
 * key's prefix rule counts as such a move, because other regions may already have applied it. */
static bool prefix_left_group(const struct routing_call_state *x, uint32_t group)
{
    const struct regions *r = x->call->node->machine.regions;
    struct region_key_placement place = region_get_key_placement(r, x->key);
    return x->key.len && (place.group != group ||
                          (regions_proposed_table(r) &&
                           span_equal(regions_current_table(r)->target.prefix, place.rule)));
}

/* True if the votes for a GLOBAL_QUORUM request are invalid, because its keys may have moved to
 * another replication group. For a read that may span several prefixes, a change of any prefix rule
 * invalidates the votes. */
static bool votes_are_void(const struct routing_call_state *x)
{
    const struct region_table *t = regions_current_table(x->call->node->machine.regions);
    return !t || prefix_left_group(x, x->quorum->group) ||
           (x->reads && x->need.kind != REGION_NEEDS_KEY && t->cut != x->quorum->cut);
}

static void conclude(struct routing_call_state *x, enum global_quorum_step step)
{
    if (step == REGION_QUORUM_DONE && votes_are_void(x))
        step = REGION_QUORUM_UNKNOWN;
    finish(x);
    if (step == REGION_QUORUM_DONE && repeats_lost_write(x))
        routing_reject_with_text(x->call, ERR_QUORUM_UNKNOWN,
                                 "the write seems to have lost a conflict, and may have had no "
                                 "effect: see confman region conflicts, read the key, and write it "
                                 "again with a new idempotency key if needed");
    else if (step == REGION_QUORUM_DONE)
        forward_send_response_to_client(x);
    else if (x->reads || step == REGION_QUORUM_UNREACHABLE)
        call_end(x->call, ERR_QUORUM_UNREACHABLE);
    else
        routing_reject_call(x->call, ERR_QUORUM_UNKNOWN, "Idempotency-Key: %.*s", TEXT(x->id_key));
}

/* True if a write timed out, so that its proposal may still commit. */
static bool may_yet_be_written(const struct routing_call_state *x)
{
    if (x->reads)
        return false;
    if (x->call->rest)
        return x->answer->status == err_http(ERR_TIMEOUT);
    return x->answer->status != RELAY_GRPC_OK &&
           (span_is(x->answer->body, err_text(ERR_TIMEOUT)) ||
            span_is(x->answer->body, err_text(ERR_LEADER_FAILED)));
}

/* Called when the request has run in this region. Holds the response until a majority of regions
 * confirms it. Errors are held too, because an answer such as "not found" is also a claim about the
 * current state. */
static void on_local_result(struct routing_call_state *x)
{
    if (x->answer && !may_yet_be_written(x))
        global_quorum_mark_executed(x->call->node, x->quorum->rounds);
    else
        conclude(x, REGION_QUORUM_UNKNOWN);
}

static void on_quorum_step(void *context, enum global_quorum_step step)
{
    if (step == REGION_QUORUM_RUN)
        forward_call_to_region(context, SPAN_NONE, FORWARD_LONG_MS, on_local_result);
    else
        conclude(context, step);
}

void routing_begin_global_quorum_request(struct routing_call_state *routing)
{
    static const struct work_ops ops = { .gone = release_quorum };
    struct call *call = routing->call;
    struct node *n = call->node;
    const struct region_table *t = regions_current_table(n->machine.regions);
    if (!t || !routing->groups || routing->groups & (routing->groups - 1)) {
        call_end(call, ERR_QUORUM_KEYS);
        return;
    }
    /* Reject the request if this cluster is on standby, for example after a restore. We cannot rely
     * on the other regions' votes to reject it, because no other region votes if only this region
     * stores the keys. */
    if (routing_reject_call_if_on_standby(call, ERR_QUORUM_UNREACHABLE))
        return;
    if (n->state.federation->n_forwarded >= CALLS_MAX) {
        call_end(call, ERR_TOO_MANY_REQUESTS);
        return;
    }
    uint32_t group = t->groups[__builtin_ctz(routing->groups)].id;
    if (prefix_left_group(routing, group)) {
        routing_reject_call(call, ERR_QUORUM_UNREACHABLE, "the prefix's regions are changing");
        return;
    }
    n->state.federation->n_forwarded++;
    routing->quorum = ARENA_NEW(&call->arena, struct quorum_call);
    routing->quorum->group = group;
    routing->quorum->cut = t->cut;
    routing->quorum->rounds = global_quorum_request_open(
        n, group, routing->need, routing->has_id && !routing->reads ? routing->id : NULL,
        on_quorum_step, routing);
    call_push_work_item(call, &routing->quorum->work, &ops);
}
