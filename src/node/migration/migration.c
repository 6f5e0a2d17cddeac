/* Runs the subsystems' migrations on the leader of the home region. */
#include "node/migration/migration.h"
#include "core/keys/keys.h"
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

/* A new cluster has nothing to migrate, and needs the key only to tell other regions so. Without
 * regions it stays empty, as etcd's clients expect of a new cluster. */
static bool is_due(struct node *n)
{
    const struct machine *m = &n->machine;
    return machine_supports(m, FEATURE_0_5) && !kv_get(m->kv, keys_prefix(KEYS_MIGRATED), 0) &&
           (!machine_supports(m, FEATURE_MIGRATED) || regions_current_table(m->regions)) &&
           replica_is_caught_up_leader(n) && replica_is_home_region_leader(n);
}

/* Returns the name of a migration that has work left, or NULL. */
static const char *plan_next(struct node *n, struct txn *t, struct span *author)
{
    if (machine_supports(&n->machine, FEATURE_MIGRATED))
        return NULL;
    const struct subsystem *busy = subsystems_migrate(n, t);
    return busy                            ? busy->name
           : migrate_projects(n, t)        ? "projects"
           : migrate_batches(n, t, author) ? "batches"
                                           : NULL;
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
    const char *busy = plan_next(n, &t, &author);
    m->step = busy ? busy : "last";
    if (busy && !t.n_ops) {
        m->step = NULL; /* It waits for data, so the next tick asks again. */
        return false;
    }
    if (!busy) {
        struct buf version;
        buf_open(&version, &n->alloc);
        buf_format(&version, "%d", n->machine.level);
        txn_put(&t, keys_prefix(KEYS_MIGRATED), &version);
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
