/* Writes to the registry: planned from this member's state, and proposed so that they fail when it
 * was not new enough. One that finds no quorum in time becomes provisional (partition.h). */
#include "node/discovery/partition.h"

enum { REGISTRY_TRIES_MAX = 5 };

/* On top of the door while the write is under way; in the call's arena. */
struct registry_work {
    struct work work;
    struct call *call;
    struct catalog_write ask;
    struct catalog_place place; /* of the last plan; not of heartbeats */
    discovery_done *done;
    struct loop_timer timer;
    struct journal_wait stored;
    int64_t accepted_ms, stamp;
    unsigned tries;
    bool fresh; /* the state is as new as the leader's was when it was asked */
    enum { WAITS_NOT, WAITS_FOR_INDEX, WAITS_FOR_LOG } waits;
};

static enum err plan(struct registry_work *w, struct txn *out)
{
    struct node *n = w->call->node;
    struct catalog_scope x = { .catalog = discovery_catalog(n),
                               .kv = n->machine.kv,
                               .ns = catalog_name_key(w->ask.ns, &w->call->arena),
                               .agent = w->ask.agent,
                               .now_ms = loop_wall_ms(n->loop),
                               .arena = &w->call->arena };
    if (!x.catalog)
        return ERR_UNHEALTHY;
    if (w->ask.op != CATALOG_FOUND)
        w->place = catalog_write_place(x.catalog, &w->ask, x.arena);
    return catalog_plan(&x, &w->ask, out);
}

static struct registry_work *work_of(struct call *call)
{
    return (struct registry_work *)call->work;
}

static enum err admit(struct call *call, const struct txn *t, struct request *r)
{
    *r = txn_request(t, false);
    enum err e = login_of(call, r);
    if (e == ERR_OK)
        e = request_check(r, &call->node->turn);
    if (e == ERR_OK)
        e = machine_permits(&call->node->machine, r);
    return e == ERR_OK ? admit_request(call, r) : e;
}

/* Who asks is also judged when there is nothing to write. */
static enum err permitted(struct registry_work *w, struct request *r)
{
    struct node *n = w->call->node;
    struct catalog_place p = catalog_write_place(discovery_catalog(n), &w->ask, &n->turn);
    *r = (struct request){ .type = REQUEST_PUT };
    r->put.key = catalog_key(CATALOG_SERVICES, p.ns, p.service, p.agent, p.id, &n->turn);
    enum err e = login_of(w->call, r);
    return e == ERR_OK ? machine_permits(&n->machine, r) : e;
}

/* The write itself, or an unchanged status, is a sign of life. */
static void hear(struct node *n, const struct catalog_write *a)
{
    size_t at = 0;
    const struct catalog *c = discovery_catalog(n);
    const struct catalog_instance *i = c ? catalog_target(c, a, &at, &n->turn) : NULL;
    if (!i || a->op == CATALOG_DEREGISTER || a->op == CATALOG_MAINTAIN)
        return;
    for (const struct catalog_ttl *t = i->ttl; t; t = t->next)
        if (a->op != CATALOG_FOUND || t->at == at)
            heartbeat_heard(n, i, t->at);
}

static void gone(struct call *call)
{
    loop_timer_clear(call->node->loop, &work_of(call)->timer);
    registry_journal_leave(&work_of(call)->stored);
}

static void finish(struct registry_work *w, enum err e)
{
    gone(w->call);
    work_end(w->call, &w->work);
    if (e == ERR_OK)
        hear(w->call->node, &w->ask);
    w->done(w->call, e);
}

/* ---- without a quorum ---- */

static void stored(struct journal_wait *wait, enum err e)
{
    struct registry_work *w =
        (struct registry_work *)((char *)wait - offsetof(struct registry_work, stored));
    struct metrics *m = &w->call->node->metrics;
    *(e == ERR_OK ? &m->provisional_writes : &m->provisional_refused) += 1;
    finish(w, e);
}

static void journal(struct registry_work *w, const struct request *r)
{
    static const char *const names[] = { "key" };
    struct node *n = w->call->node;
    struct provisional_origin origin = { r->author, w->accepted_ms, w->stamp };
    enum err e = provisional_add(partition_change(n), &w->ask, &origin);
    partition_publish(n);
    audit_read(w->call, "provisional", names, &r->put.key, 1, e);
    w->stored.stored = stored;
    if (e == ERR_OK)
        registry_journal_wait(n, &w->stored);
    else
        stored(&w->stored, e);
}

/* What changes nothing here is entered too: the other side may have changed the instance. */
static void accept_provisionally(void *context)
{
    struct registry_work *w = context;
    struct request r;
    struct txn t;
    loop_timer_clear(w->call->node->loop, &w->timer);
    w->waits = WAITS_NOT;
    w->call->provisional = true;
    enum err e = plan(w, &t);
    if (e == ERR_INSTANCE_NOT_FOUND && w->ask.op == CATALOG_DEREGISTER && w->ask.service.len)
        e = ERR_OK;
    if (e == ERR_OK && t.n_ops)
        e = admit(w->call, &t, &r);
    if (e == ERR_OK && t.n_ops)
        e = machine_would(&w->call->node->machine, &r, &w->call->node->turn);
    if (e == ERR_OK)
        e = permitted(w, &r);
    if (e == ERR_OK && (t.n_ops || w->ask.op != CATALOG_FOUND))
        journal(w, &r);
    else
        finish(w, e);
}

static bool may_be_provisional(const struct registry_work *w)
{
    return !w->ask.strict && partition_possible(w->call->node);
}

/* A write never overtakes the provisional ones of its instance. */
static bool must_be_provisional(const struct registry_work *w)
{
    struct node *n = w->call->node;
    return may_be_provisional(w) &&
           (w->call->provisional || partition_cut_off(n) ||
            (!partition_is_empty(n) && provisional_has(partition_entries(n), &w->ask)));
}

static void fail(struct registry_work *w, enum err e)
{
    if (may_be_provisional(w) && (e == ERR_NO_LEADER || e == ERR_TIMEOUT ||
                                  e == ERR_LEADER_FAILED || e == ERR_LEADER_CHANGED))
        accept_provisionally(w);
    else
        finish(w, e);
}

/* ---- with one ---- */

static void succeed(struct registry_work *w, bool repeat)
{
    struct node *n = w->call->node;
    if (w->ask.op != CATALOG_FOUND && partition_possible(n) && discovery_catalog(n))
        partition_confirm(n, w->ask.op, &w->place, w->accepted_ms, repeat);
    finish(w, ERR_OK);
}

static void propose(struct registry_work *w, const struct txn *t)
{
    struct node *n = w->call->node;
    struct request r;
    enum err e = admit(w->call, t, &r);
    if (e == ERR_OK)
        e = pump_propose(n, &r, &w->call->ticket, 0);
    w->tries++;
    w->waits = WAITS_FOR_LOG;
    w->stamp = loop_wall_ms(n->loop);
    if (e != ERR_OK)
        fail(w, e);
}

static void step(struct registry_work *w)
{
    struct node *n = w->call->node;
    struct request r;
    struct txn t;
    enum err e = plan(w, &t);
    bool writes = e == ERR_OK && t.n_ops;
    if (e == ERR_UNHEALTHY || (e == ERR_OK && !writes && w->ask.op == CATALOG_FOUND)) {
        finish(w, e == ERR_OK ? permitted(w, &r) : e);
        return;
    }
    if (!w->accepted_ms && partition_possible(n))
        w->accepted_ms = loop_lasting_ms();
    if (!w->timer.place && may_be_provisional(w))
        loop_timer_set(n->loop, &w->timer, loop_now_ms(n->loop) + PARTITION_WAIT_MS);
    if (must_be_provisional(w)) {
        accept_provisionally(w);
    } else if (writes) {
        propose(w, &t);
    } else if (!w->fresh && !pump_may_read(n)) {
        w->waits = WAITS_FOR_INDEX;
        forward_gather(n, &w->call->ticket, 0); /* another member may have been told otherwise */
    } else if (e == ERR_OK && (e = permitted(w, &r)) == ERR_OK) {
        succeed(w, true);
    } else {
        finish(w, e);
    }
}

/* Both may come after the call has stopped waiting for them. */
static void read(struct call *call, enum err e)
{
    struct registry_work *w = work_of(call);
    if (w->waits != WAITS_FOR_INDEX)
        return;
    w->fresh = true;
    if (e == ERR_OK)
        step(w);
    else
        fail(w, e);
}

/* What refused the write is applied here, so the next plan is of a newer state. */
static void replied(struct call *call, const struct reply *reply)
{
    struct registry_work *w = work_of(call);
    if (w->waits != WAITS_FOR_LOG)
        return;
    if (reply->err != ERR_OK)
        fail(w, reply->err);
    else if (reply->txn.succeeded)
        succeed(w, false);
    else if (w->tries < REGISTRY_TRIES_MAX)
        step(w);
    else
        finish(w, ERR_CONFLICT);
}

static const struct work_ops registry_work = { .read = read, .replied = replied, .gone = gone };

void discovery_write(struct call *call, const struct catalog_write *ask, discovery_done *done)
{
    struct registry_work *w = ARENA_NEW(&call->arena, struct registry_work);
    w->call = call;
    w->ask = *ask;
    w->done = done;
    w->timer = (struct loop_timer){ .callback = accept_provisionally, .context = w };
    work_begin(call, &w->work, &registry_work);
    step(w);
}
