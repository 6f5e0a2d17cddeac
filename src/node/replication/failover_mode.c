/* The setting that all regions share about a lost home region: whether a home that is cut off stops
 * writing, whether another region takes over by itself, and which regions are only shards.
 *
 * The setting is one key of the home region of confman/. Its value is "MODE SECONDS SHARD...". The
 * first region writes it when it gets its name. Regions that release 0.3 or an earlier one set up
 * have no mode, and are unfenced; the migration records that. */
#include "node/replication/task.h"
#include "base/number.h"
#include "base/text.h"
#include "core/keys/keys.h"
#include "core/txn/txn.h"

struct stored {
    enum region_failover_mode mode;
    int64_t seconds;
    struct span shards;
};

/* The mode is 0 if none is stored. */
static struct stored read_stored(const struct node *n)
{
    const struct kv_version *v = kv_get(n->machine.kv, keys_prefix(KEYS_REGION_FAILOVER), 0);
    struct stored s = { .shards = v ? kv_value(v) : SPAN_NONE };
    s.mode = region_failover_mode_of(span_cut(&s.shards, ' '));
    if (!number_read(span_cut(&s.shards, ' '), &s.seconds) || s.mode != REGION_FAILOVER_AUTOMATIC)
        s.seconds = 0;
    return s;
}

static struct stored read_setting(const struct node *n)
{
    struct stored s = read_stored(n);
    if (!s.mode)
        s.mode = machine_has_migrated(&n->machine, FEATURE_0_5) ? REGION_FAILOVER_MANUAL
                                                                : REGION_FAILOVER_UNFENCED;
    return s;
}

bool region_failover_was_chosen(const struct node *n)
{
    const struct kv_version *v = kv_get(n->machine.kv, keys_prefix(KEYS_REGION_FAILOVER), 0);
    return read_stored(n).mode && !span_is(kv_author(n->machine.kv, v), "migration");
}

struct region_failover region_get_failover(const struct node *n)
{
    const struct region_table *t = regions_current_table(n->machine.regions);
    struct stored s = read_setting(n);
    struct region_failover f = { .mode = s.mode, .seconds = s.seconds };
    f.voters = t ? (uint32_t)((UINT64_C(1) << t->n_regions) - 1) : 0;
    while (t && s.shards.len) {
        int at = region_find_index_by_name(t, span_cut(&s.shards, ' '));
        if (at >= 0)
            f.voters &= ~(UINT32_C(1) << at);
    }
    f.n_voters = (size_t)__builtin_popcount(f.voters);
    return f;
}

bool failover_is_voter(const struct replication *r, uint32_t voters, struct span name)
{
    int at = region_find_index_by_name(region_active_table(r), name);
    return at >= 0 && voters >> at & 1;
}

int64_t failover_own_delay_s(const struct replication *r)
{
    if (transfer_is_loading_snapshot(r->n) || !region_active_table(r))
        return r->n->params.region_failover_seconds;
    struct region_failover f = region_get_failover(r->n);
    if (!failover_is_voter(r, f.voters, region_own_name(r)))
        return 0;
    return f.seconds ? f.seconds : r->n->params.region_failover_seconds;
}

bool failover_is_by_option(const struct replication *r)
{
    const struct region_table *t = region_active_table(r);
    bool any = failover_own_delay_s(r) != 0;
    for (size_t i = 0; i < t->n_regions; i++) {
        const struct remote_region *x = remote_region_find(r, t->regions[i].name);
        any = any || (remote_region_is_alive(r, x) && x->takes_homes);
    }
    return any && !read_setting(r->n).seconds;
}

struct span failover_find_stopped_home(const struct replication *r)
{
    const struct region_table *t = region_active_table(r);
    for (size_t i = 0; t && i < t->n_rules; i++) {
        if (t->rules[i].kind != REGION_HOME ||
            !region_is_in_replication_group(t, region_own_name(r), t->rules[i].group))
            continue;
        struct span home = region_get_prefix_home(r, &t->rules[i]);
        const struct remote_region *x = remote_region_find(r, home);
        if (span_equal(home, region_own_name(r))
                ? r->state == REGION_REPORTED_DRAINED
                : remote_region_is_alive(r, x) &&
                      (x->fault == REGION_FAULT_FENCED || x->state == REGION_REPORTED_DRAINED))
            return home;
    }
    return SPAN_NONE;
}

/* ---- changing the setting ---- */

/* Returns the value that the setting has once `task` is done. */
static struct span wanted_value(struct node *n, const struct region_admin_task *task)
{
    struct stored s = read_setting(n);
    struct buf b;
    if (task->failover_mode) {
        s.mode = task->failover_mode;
        s.seconds = task->failover_s;
    }
    buf_open(&b, &n->alloc);
    buf_format(&b, "%s %lld", region_failover_mode_name(s.mode), (long long)s.seconds);
    bool adds = task->shard;
    while (s.shards.len) {
        struct span name = span_cut(&s.shards, ' ');
        bool named = span_equal(name, task->region);
        adds = adds && !named;
        if (!named || task->shard)
            buf_format(&b, " %.*s", SPAN_ARG(name));
    }
    if (adds)
        buf_format(&b, " %.*s", SPAN_ARG(task->region));
    return arena_take(&n->turn, &b);
}

bool failover_migrate(struct node *n, struct txn *t)
{
    struct span key = keys_prefix(KEYS_REGION_FAILOVER);
    if (!regions_current_table(n->machine.regions) || read_stored(n).mode)
        return false;
    txn_require_unchanged(t, n->machine.kv, key);
    struct span value = wanted_value(n, &(struct region_admin_task){ .shard = false });
    t->ops[t->n_ops++] = (struct kv_op){ .type = KV_OP_PUT, .put = { .key = key, .value = value } };
    return true;
}

/* Returns true if the store has the value. Otherwise proposes it, and *e receives the result. */
static bool store(struct replication *r, struct region_admin_task_run *t, struct span value,
                  enum err *e)
{
    struct span key = keys_prefix(KEYS_REGION_FAILOVER);
    const struct kv_version *now = kv_get(r->n->machine.kv, key, 0);
    struct txn txn = { .arena = &r->n->turn };
    if (now && span_equal(kv_value(now), value))
        return true;
    txn_require_unchanged(&txn, r->n->machine.kv, key);
    txn.ops[txn.n_ops++] =
        (struct kv_op){ .type = KV_OP_PUT, .put = { .key = key, .value = value } };
    *e = replica_propose_txn(r->n, &txn);
    if (*e == ERR_OK)
        replica_await_last_proposal(r->n, &t->proposer.waiter);
    return false;
}

void region_task_store_default_failover(struct replication *r, struct region_admin_task_run *t)
{
    const struct region_admin_task manual = { .failover_mode = REGION_FAILOVER_MANUAL };
    enum err e = ERR_OK;
    /* A region that has just got its name refuses writes for a moment, so errors are retried. */
    if (store(r, t, wanted_value(r->n, &manual), &e))
        region_task_schedule_next_step(r, t, region_task_await_all);
    else if (e != ERR_OK)
        EXPLAIN(
            t,
            "the region has its name, but its failover mode is not stored: %s. Run: confman region "
            "failover-mode manual",
            err_native_text(e));
}

/* Waits for the other regions, so that an outage right after the command finds the new setting. */
static void await_replication(struct replication *r, struct region_admin_task_run *t)
{
    struct region_failover f = region_get_failover(r->n);
    const struct remote_region *behind = NULL;
    for (size_t i = 0; i < r->remotes.n; i++)
        if (remote_region_drain_backlog(r, r->remotes.items[i]->name, t->drained_at))
            behind = r->remotes.items[i];
    if (behind && region_now_ms(r) - t->step_ms < ADOPTION_WAIT_MS)
        return;
    if (behind)
        EXPLAIN(t, "Stored, but %s keeps the old setting until it has caught up",
                behind->channel.name);
    else if (f.mode >= REGION_FAILOVER_MANUAL && f.n_voters < FENCED_REGIONS_MIN)
        EXPLAIN(t, "Stored. Fencing and automatic failover need three regions that are not shards");
    region_task_finish(t, ERR_OK);
}

void region_task_set_failover(struct replication *r, struct region_admin_task_run *t)
{
    const char *detail;
    enum err e = region_task_validate(r->n, &t->task, true, &r->n->turn, &detail);
    if (e != ERR_OK) {
        region_task_finish(t, e);
    } else if (region_home_lease_state(r->n) == REGION_LEASE_AWAITED) {
        EXPLAIN(t, "%s", err_native_text(ERR_REGION_FENCED));
    } else if (store(r, t, wanted_value(r->n, &t->task), &t->proposed)) {
        t->drained_at.origin = regions_local_writer_id(r->n->machine.regions);
        t->drained_at.number = region_last_applied(r, RESERVED_KEYS_GROUP, t->drained_at.origin);
        region_task_schedule_next_step(r, t, await_replication);
    }
}
