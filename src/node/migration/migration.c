/* Runs the subsystems' migrations on the leader of the home region. */
#include "node/migration/migration.h"
#include "core/region/table/table.h"
#include "core/txn/txn.h"
#include "node/audit/audit.h"
#include "node/host/host.h"
#include "node/migration/migration_int.h"
#include "node/params/slog.h"
#include "node/replica/replica.h"

enum { RETRY_MS = 2000 }; /* after a proposal has failed, for example because the store is full */

struct migration {
    struct waiter waiter; /* Must be first, because it is cast to this struct. */
    struct node *node;
    const char *step; /* the subsystem whose writes were proposed last */
    int64_t retry_ms;
};

static void retry_later(struct migration *m, enum err e)
{
    m->retry_ms = loop_now_ms(m->node->loop) + RETRY_MS;
    slog(SLOG_WARN, "the migration after the upgrade is delayed", "step=%s error=%s", m->step,
         slog_quote(err_native_text(e)));
}

static void on_replied(struct waiter *waiter, const struct reply *reply)
{
    struct migration *m = (struct migration *)waiter;
    if (reply->err != ERR_OK)
        retry_later(m, reply->err);
    node_schedule_immediate_loop_iteration(m->node);
}

static bool lacks_marker(const struct machine *m, enum machine_feature release)
{
    return machine_supports(m, release) && !kv_get(m->kv, machine_marker(release), 0);
}

/* Returns the oldest release whose migrations can run and are not done, or FEATURE_COUNT. */
static enum machine_feature first_unfinished(const struct machine *m)
{
    for (enum machine_feature release = FEATURE_0_5; release < FEATURE_COUNT; release++)
        if (machine_supports(m, release) && !machine_has_migrated(m, release))
            return release;
    return FEATURE_COUNT;
}

/* A new cluster has nothing to migrate, and needs the markers only to tell other regions so.
 * Without regions it stays empty, as etcd's clients expect of a new cluster. */
bool migration_has_work(const struct machine *m)
{
    for (enum machine_feature release = FEATURE_0_5; release < FEATURE_COUNT; release++)
        if (lacks_marker(m, release) &&
            (!machine_has_migrated(m, release) || regions_current_table(m->regions)))
            return true;
    return false;
}

/* Returns the name of a migration of that release that has work left, or NULL. */
static const char *plan_writes(struct node *n, enum machine_feature release, struct txn *t,
                               struct span *author)
{
    const struct subsystem *busy = subsystems_migrate(n, release, t);
    return busy                            ? busy->name
           : release != FEATURE_0_5        ? NULL
           : migrate_projects(n, t)        ? "projects"
           : migrate_batches(n, t, author) ? "batches"
                                           : NULL;
}

const char *migration_plan(struct node *n, struct txn *t, struct span *author)
{
    const struct machine *m = &n->machine;
    enum machine_feature last = first_unfinished(m);
    const char *busy = last < FEATURE_COUNT ? plan_writes(n, last, t, author) : NULL;
    if (busy)
        return busy;
    /* A marker never exists without the earlier ones, which a cluster may not have needed yet. */
    for (enum machine_feature r = FEATURE_0_5; r < FEATURE_COUNT && r <= last; r++) {
        if (!lacks_marker(m, r))
            continue;
        struct buf version;
        buf_open(&version, t->arena->alloc);
        buf_format(&version, "%d", m->level);
        txn_put(t, machine_marker(r), &version);
    }
    return "marker";
}

static bool is_due(struct node *n)
{
    return migration_has_work(&n->machine) && replica_is_caught_up_leader(n) &&
           replica_is_home_region_leader(n);
}

static bool step(struct node *n)
{
    struct migration *m = n->state.migration;
    if (m->waiter.waiting || !m->step || loop_now_ms(n->loop) < m->retry_ms)
        return false;
    if (!is_due(n)) {
        m->step = NULL;
        return false;
    }
    struct txn t = { .arena = &n->turn };
    struct span author = SPAN("migration");
    m->step = migration_plan(n, &t, &author);
    if (!t.n_ops) {
        m->step = NULL; /* It waits for data, so the next tick asks again. */
        return false;
    }
    struct request r = txn_to_request(&t, true);
    r.author = author;
    enum err e = replica_propose(n, &r, NULL, 0);
    if (e != ERR_OK) {
        retry_later(m, e);
        return false;
    }
    replica_await_last_proposal(n, &m->waiter);
    audit_log_internal_write(n, &r, "migration");
    return true;
}

/* Looking for work once a second keeps it out of the loop's ordinary iterations. */
static void tick(struct node *n)
{
    if (!n->state.migration->step && is_due(n))
        n->state.migration->step = "first";
}

static bool open(struct node *n)
{
    static const struct waiter_ops ops = { .replied = on_replied };
    n->state.migration = mem_zero(&n->alloc, sizeof(struct migration));
    *n->state.migration = (struct migration){ .waiter.ops = &ops, .node = n };
    return true;
}

static void close(struct node *n)
{
    if (n->state.migration)
        mem_free(&n->alloc, n->state.migration, sizeof(struct migration));
}

const struct subsystem migration_subsystem = {
    .name = "migration", .open = open, .close = close, .step = step, .tick = tick
};
