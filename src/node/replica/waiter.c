/* Delivers results to waiters and counts their outstanding requests. */
#include "node/replica/waiter.h"
#include "base/check.h"
#include "node/replica/replica_int.h"

static void count_response(struct waiter *t)
{
    CHECK(t->waiting > 0);
    t->waiting--;
}

bool waiter_must_fail_for_lack_of_leader(const struct node *n, const struct waiter *waiter)
{
    return waiter && waiter->needs_leader && cluster_is_leaderless(n);
}

void waiter_deliver_reply(struct waiter *waiter, const struct reply *reply)
{
    count_response(waiter);
    waiter->ops->replied(waiter, reply);
}

void waiter_deliver_error(struct node *n, struct waiter *waiter, enum err e)
{
    struct reply reply = { .err = e, .revision = kv_revision(n->machine.kv) };
    waiter_deliver_reply(waiter, &reply);
}

void waiter_notify_read_index_done(struct waiter *waiter, enum err e)
{
    count_response(waiter);
    waiter->ops->read(waiter, e);
}

void waiter_deliver_lease_renewal(struct waiter *waiter, int64_t lease, enum err e, int64_t ttl_s)
{
    count_response(waiter);
    waiter->ops->renewed(waiter, lease, e, ttl_s);
}

void waiter_deliver_lease_ttl(struct waiter *waiter, enum err e, int64_t ttl_ms)
{
    count_response(waiter);
    waiter->ops->looked(waiter, e, ttl_ms);
}
