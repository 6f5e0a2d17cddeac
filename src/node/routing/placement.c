/* Rejects requests that no single region can serve. A request is routed by just one of its keys,
 * and the chosen region runs the whole request against its own data. That region may be the wrong
 * one for the request's other keys.
 *
 * The checks use only the region table. They ignore which keys exist, because that differs between
 * regions. The receiving region repeats the checks, because the sender may run an older release or
 * have an older table.
 *
 * A transaction that is not forwarded may write local keys and compare this region's copy of a
 * shared key, which can be stale. */
#include "core/keys/keys.h"
#include "node/routing/routing_int.h"

/* Summarizes where the keys belong that a request reads, compares or writes. `homed`, `other` and
 * `local` each hold one example key, or are empty if the request has no such key. */
struct footprint {
    struct node *node;
    struct span homed, home; /* a key with the policy "home", and its home region */
    /* A key outside the home region `home`. This is either a key with a different home region, or a
     * written key that is shared but has no home region. */
    struct span other;
    struct span local;    /* a key that is not replicated between regions */
    bool local_in_range;  /* `local` came from a key range rather than from a single key */
    bool homed_elsewhere; /* some key's home is another region */
};

static void add_key(struct footprint *f, struct span key, bool writes)
{
    const struct regions *regions = f->node->machine.regions;
    struct region_key_placement place = region_get_key_placement(regions, key);
    if (place.kind == REGION_LOCAL && !f->local.len)
        f->local = key;
    else if (place.kind == REGION_REPLICATED && writes)
        f->other = key;
    if (!place.home.len)
        return;
    f->homed_elsewhere |= !span_equal(place.home, regions_local_name(regions));
    if (!f->homed.len) {
        f->homed = key;
        f->home = place.home;
    } else if (!span_equal(place.home, f->home)) {
        f->other = key;
    }
}

static bool is_inside(struct span position, struct span key, struct span end)
{
    return span_compare(key, position) < 0 &&
           (span_equal(end, SPAN("\0")) || span_compare(position, end) < 0);
}

/* Adds the start and the end of a prefix to `f`, if they lie in the key range. A key's placement
 * (where it is stored and written) can change only at such boundaries. */
static void add_boundaries(struct footprint *f, struct span prefix, struct span key,
                           struct span end, bool writes)
{
    if (is_inside(prefix, key, end))
        add_key(f, prefix, writes);
    else if (!span_starts(key, prefix))
        return;
    if (f->local.len && f->homed.len)
        return;
    struct span after = kv_prefix_end(prefix, &f->node->turn);
    if (is_inside(after, key, end))
        add_key(f, after, writes);
}

static void add_range(struct footprint *f, struct span key, struct span end, bool writes)
{
    const struct region_table *t = regions_current_table(f->node->machine.regions);
    if (!f->local.len)
        f->local_in_range = end.len > 0;
    add_key(f, key, writes);
    for (size_t i = 0; end.len && i < t->n_rules; i++)
        add_boundaries(f, t->rules[i].prefix, key, end, writes);
    for (size_t i = 0; end.len && keys_is_reserved(key) && i < KEYS_COUNT; i++)
        add_boundaries(f, keys_rows[i].prefix, key, end, writes);
}

static void add_txn(struct footprint *f, const struct kv_txn *t)
{
    for (size_t i = 0; i < t->n_success + t->n_failure; i++) {
        const struct kv_op *op = i < t->n_success ? &t->success[i] : &t->failure[i - t->n_success];
        if (op->type == KV_OP_RANGE)
            add_range(f, op->range.key, op->range.range_end, false);
        else if (op->type == KV_OP_PUT)
            add_range(f, op->put.key, SPAN_NONE, true);
        else if (op->type == KV_OP_DELETE)
            add_range(f, op->del.key, op->del.range_end, true);
        else if (op->type == KV_OP_TXN)
            add_txn(f, op->txn);
    }
    for (size_t i = 0; i < t->n_compares; i++)
        add_range(f, t->compares[i].key, t->compares[i].range_end, false);
}

static struct footprint footprint_of(struct node *n, const struct request *r)
{
    struct footprint f = { .node = n };
    if (r->type == REQUEST_RANGE)
        add_range(&f, r->range.key, r->range.range_end, false);
    else if (r->type == REQUEST_DELETE)
        add_range(&f, r->del.key, r->del.range_end, true);
    else if (r->type == REQUEST_TXN)
        add_txn(&f, &r->txn);
    return f;
}

void routing_reject_mixed_homes(struct call *call, struct span key, struct span other_key)
{
    static const char *const texts[] = { [REGION_LOCAL] = "is local",
                                         [REGION_HOME] = "has its home in ",
                                         [REGION_REPLICATED] = "is replicated" };
    const struct regions *regions = call->node->machine.regions;
    struct region_key_placement a = region_get_key_placement(regions, key);
    struct region_key_placement b = region_get_key_placement(regions, other_key);
    routing_reject_call(call, ERR_REGION_MIXED, "%.*s %s%.*s, %.*s %s%.*s", TEXT(key),
                        texts[a.kind], TEXT(a.home), TEXT(other_key), texts[b.kind], TEXT(b.home));
}

static void reject_local_keys(struct call *call, const struct footprint *f)
{
    if (f->local_in_range)
        routing_reject_call(call, ERR_REGION_MIXED,
                            "%.*s has its home in %.*s, and part of the range is local; use "
                            "separate requests for the shared prefix and for the local keys",
                            TEXT(f->homed), TEXT(f->home));
    else
        routing_reject_mixed_homes(call, f->homed, f->local);
}

bool routing_reject_mixed_regions(const struct routing_call_state *routing, const struct request *r)
{
    struct call *call = routing->call;
    bool wants_home = routing_requested_consistency_level(call) == CONSISTENCY_HOME;
    /* Only requests that may be forwarded need this check. A read without a routing key always runs
     * in this region, where session.c checks its consistency level. */
    if ((!wants_home && !routing->forwardable) || !routing->groups ||
        (routing->reads && !routing->key.len))
        return false;
    struct footprint f = footprint_of(call->node, r);
    bool received = call->from->relayed && !routing->from_here;
    bool needs_other_region =
        wants_home ? f.homed_elsewhere
                   : region_get_key_placement(call->node->machine.regions, routing->key).may ==
                         REGION_ELSEWHERE;
    if (!f.homed.len || !(received || needs_other_region))
        return false;
    if (f.local.len)
        reject_local_keys(call, &f);
    /* Refuse the request if some of its keys are not replicated to this region. Forwarding it would
     * bypass data residency. */
    else if (routing->absent)
        call_end(call, ERR_REGION_ABSENT);
    else if (wants_home && f.other.len)
        routing_reject_mixed_homes(call, f.homed, f.other);
    else
        return false;
    return true;
}

bool routing_reject_if_txn_writes_registry(struct call *call)
{
    if (!call->rest || !call->rest->change || !call->rest->change->services)
        return false;
    struct span home = region_get_key_placement(call->node->machine.regions, HOME_KEY).home;
    if (call_requires_global_quorum(call))
        call_end(call, ERR_QUORUM_KEYS);
    else
        routing_reject_call(call, ERR_REGION_MIXED,
                            "configs and flags have their home in %.*s, and the service registry "
                            "is local",
                            TEXT(home));
    return true;
}
