/* Delivers results to waiters and counts their outstanding requests. */
#include "node/replica/waiter.h"
#include "base/check.h"
#include "node/replica/replica_int.h"

static void count_response(struct waiter *t)
{
    CHECK(t->waiting > 0);
    t->waiting--;
}

bool waiter_required_leader_is_missing(const struct node *n, const struct waiter *t)
{
    return t && t->needs_leader && cluster_is_leaderless(n);
}

void waiter_deliver_reply(struct waiter *t, const struct reply *reply)
{
    count_response(t);
    t->ops->replied(t, reply);
}

void waiter_deliver_error(struct node *n, struct waiter *t, enum err e)
{
    struct reply reply = { .err = e, .revision = kv_revision(n->machine.kv) };
    waiter_deliver_reply(t, &reply);
}

void waiter_deliver_read_index(struct waiter *t, enum err e)
{
    count_response(t);
    t->ops->read(t, e);
}

void waiter_deliver_lease_renewal(struct waiter *t, int64_t lease, enum err e, int64_t ttl_s)
{
    count_response(t);
    t->ops->renewed(t, lease, e, ttl_s);
}

void waiter_deliver_lease_ttl(struct waiter *t, enum err e, int64_t ttl_ms)
{
    count_response(t);
    t->ops->looked(t, e, ttl_ms);
}
