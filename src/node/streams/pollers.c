/* Records the clients that poll configs with the X-Confman-Client header, so that rollouts can also
 * count clients that never subscribe. Polling clients are kept in a separate table, because
 * /v1/deliveries lists only subscribers. */
#include "base/format.h"
#include "base/text.h"
#include "core/rollout/rollout.h"
#include "node/call/call.h"
#include "node/streams/subscription_int.h"

struct poll {
    struct node *node;
    struct delivery_poll read;
    bool resolves;
};

static void record(struct poll *p, enum delivery_kind kind, bool own, struct span environment,
                   struct span text, const struct span *levels, size_t n)
{
    struct delivery_table *t = subscription_get_poller_table(p->node);
    p->read.scope = delivery_scope(t, kind, own, environment, text);
    delivery_scope_levels(t, p->read.scope, levels, n);
    struct delivery_sub *sub = delivery_poll(t, &p->read, loop_wall_ms(p->node->loop));
    if (p->resolves)
        delivery_reads(t, sub, text);
    delivery_scope_drop(t, p->read.scope);
}

static bool split_range(const struct kv_op *op, struct span *environment, struct span *prefix)
{
    if (op->type != KV_OP_RANGE || !span_starts(op->range.key, keys_prefix(KEYS_CONFIG)))
        return false;
    rollout_parse_key_environment_and_name(op->range.key, environment, prefix);
    return true;
}

/* Records that a client has polled the configs below `prefix` in the `n` environments `levels`. The
 * poll is recorded under the names of all those environments, joined by commas, as in
 * "prod,default". */
static void record_prefix(struct poll *p, struct span prefix, const struct span *levels, size_t n,
                          struct arena *arena)
{
    struct span name = levels[0];
    for (size_t i = 1; i < n; i++)
        name = ARENA_JOIN(arena, name, SPAN(","), levels[i]);
    record(p, DELIVERY_PREFIX, true, name, prefix, levels, n);
}

/* Records which configs a Spring client has polled. `txn` has one range read for each combination
 * of application prefix and environment, in order of precedence. One recorded poll holds a prefix
 * and up to DELIVERY_LEVELS_MAX environments, so a prefix with more environments is recorded as
 * several polls. */
static void record_ranges(struct poll *p, const struct kv_txn *txn, struct arena *arena)
{
    struct span *done = ARENA_ARRAY(arena, struct span, txn->n_success + 1);
    struct span *levels = ARENA_ARRAY(arena, struct span, txn->n_success + 1);
    size_t n_done = 0;
    for (size_t i = 0; i < txn->n_success; i++) {
        struct span environment, prefix, other;
        size_t n = 0;
        if (!split_range(&txn->success[i], &environment, &prefix) ||
            span_list_contains(done, n_done, prefix))
            continue;
        done[n_done++] = prefix;
        for (size_t k = i; k < txn->n_success; k++)
            if (split_range(&txn->success[k], &environment, &other) && span_equal(other, prefix) &&
                !span_list_contains(levels, n, environment))
                levels[n++] = environment;
        for (size_t k = 0; k < n; k += DELIVERY_LEVELS_MAX)
            record_prefix(p, prefix, levels + k,
                          n - k < DELIVERY_LEVELS_MAX ? n - k : DELIVERY_LEVELS_MAX, arena);
    }
}

static void record_call(struct call *call, bool failed)
{
    struct node *n = call->node;
    const struct rest_call *rest = call->rest;
    struct span levels[DELIVERY_LEVELS_MAX] = { rest->environment };
    struct poll p = { .node = n,
                      .read = { .client = rollout_get_label(rest->labels, SPAN("client")),
                                .instance = rollout_get_label(rest->labels, SPAN("instance")),
                                .user = rest->request.author,
                                .waves = rest->labels,
                                .revision = call->read_point ? call->read_point->revision
                                                             : kv_revision(n->machine.kv),
                                .failed = failed },
                      .resolves = rest->resolve };
    if (!p.read.instance.len)
        p.read.instance = rollout_get_label(rest->labels, SPAN("host"));
    if (p.read.user.len > DELIVERY_USER_MAX ||
        delivery_is_connected(subscription_get_delivery_table(n), p.read.client, p.read.instance,
                              p.read.user))
        return;
    if (rest->route == ROUTE_SPRING && rest->request.type == REQUEST_TXN)
        record_ranges(&p, &rest->request.txn, &n->turn);
    if (rest->route != ROUTE_CONFIG && rest->route != ROUTE_CONFIG_LIST &&
        rest->route != ROUTE_DOCUMENT)
        return;
    size_t count = rest->own ? 1
                             : environment_load_ancestry(n->machine.kv, rest->environment, 0,
                                                         &n->turn, levels);
    bool one = rest->route == ROUTE_CONFIG;
    record(&p, one ? DELIVERY_KEY : DELIVERY_PREFIX, rest->own, rest->environment,
           one ? rest->key : rest->prefix, levels, count);
}

void polling_clients_record_config_read(struct call *call, const struct http_answer *answer)
{
    const struct rest_call *rest = call->rest;
    /* Record the poll unless it asked for a past revision or for the stable values. A "config not
     * found" response is not counted as a client failure, because a rollout may be deleting that
     * config. */
    if (rest->labels.len && !rest->revision && !rest->stable)
        record_call(call, answer->status >= 400 && answer->problem != ERR_CONFIG_NOT_FOUND);
}
