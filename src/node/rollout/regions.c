/* Rollouts across regions: reads the other regions' reports and writes this region's own. */
#include "core/txn/txn.h"
#include "node/replication/replication.h"
#include "node/rollout/rollout_int.h"

/* A region whose replicated writes lag by this much counts as not responding. */
enum { REPORTS_STALE_MS = 10000 };

size_t rollout_load_region_reports(struct node *n, int64_t id, struct arena *arena,
                                   const struct rollout_region_report **out)
{
    const struct region_table *t = regions_current_table(n->machine.regions);
    uint32_t group = region_get_key_placement(n->machine.regions, keys_prefix(KEYS_ROLLOUT)).group;
    struct rollout_region_report *all =
        t ? ARENA_ARRAY(arena, struct rollout_region_report, t->n_regions) : NULL;
    size_t count = 0;
    for (size_t i = 0; t && i < t->n_regions; i++) {
        struct span name = t->regions[i].name;
        if (span_equal(name, regions_local_name(n->machine.regions)))
            continue;
        all[count] = rollout_region_report_load(n->machine.kv, name, id, 0, arena);
        /* A gate that has failed there still counts. */
        if (all[count].verdict != ROLLOUT_BREAKS && region_is_declared_lost(n, &t->regions[i]))
            continue;
        all[count].blocked = region_explain_blocked_reports(n, name, all[count].survives_drain);
        all[count++].silent = region_ms_since_heartbeat(n, name) > REGION_AWAY_MS ||
                              region_staleness_ms(n, name, group) > REPORTS_STALE_MS;
    }
    *out = all;
    return count;
}

struct rollout_regions rollout_list_region_names(struct node *n, struct arena *arena)
{
    const struct rollout_region_report *others;
    size_t count = rollout_load_region_reports(n, 0, arena, &others);
    struct span *names = ARENA_ARRAY(arena, struct span, count + 1);
    names[0] = regions_local_name(n->machine.regions);
    for (size_t i = 0; i < count; i++)
        names[i + 1] = others[i].tally.name;
    return (struct rollout_regions){ names, names[0].len ? count + 1 : 0 };
}

/* Proposes `t`, which updates the rollout status reports that this region sends to the home region.
 * A failed write is retried in the next step. If the report stops a rollout, `stops` is that
 * rollout, and the write is audited. */
static void write_own(struct node *n, const struct txn *t, const struct rollout *stops,
                      const struct rollout_census *census)
{
    struct request r = txn_to_request(t, true);
    r.author = SPAN("rollout");
    enum err e = replica_dry_run(n, &r);
    if (e == ERR_OK)
        e = replica_propose(n, &r, NULL, 0);
    if (e != ERR_OK)
        slog(SLOG_DEBUG, "cannot store this region's rollout report", "error=%s", err_code(e));
    else if (stops)
        rollout_audit_state_transition(n, &r, stops, census);
}

void rollout_propose_report_for_local_region(struct node *n, const struct rollout *r,
                                             struct rollout_leader_state *leader,
                                             const struct rollout_inputs *inputs)
{
    struct span self = regions_local_name(n->machine.regions),
                key = rollout_region_report_key(self, r->id, &n->turn);
    struct rollout_region_report own =
        rollout_region_report_load(n->machine.kv, self, r->id, 0, &n->turn);
    struct span text =
        r->stopped ? SPAN_NONE : rollout_build_region_report(r, &own, leader, inputs, &n->turn);
    const struct kv_version *stored = kv_get(n->machine.kv, key, 0);
    struct txn t = { .arena = &n->turn };
    struct buf value;
    if (!text.len || (stored && span_equal(kv_value(stored), text)))
        return;
    buf_open(&value, &n->alloc);
    buf_span(&value, text);
    txn_require_mod_revision(&t, key, own.revision);
    txn_put(&t, key, &value);
    write_own(n, &t, leader->gates[ROLLOUT_CLIENTS].verdict == ROLLOUT_BREAKS ? r : NULL,
              inputs->census);
}

/* Removes the reports of rollouts older than the oldest running one. */
void rollout_delete_old_region_reports(struct node *n)
{
    const struct rollout_set *set = rollout_get_active_rollouts(config_get_rollout_index(n));
    struct span self = regions_local_name(n->machine.regions),
                from = rollout_region_report_key(self, 0, &n->turn);
    struct span end =
        rollout_region_report_key(self, set->n ? set->items[0]->id : INT64_MAX, &n->turn);
    struct txn t = { .arena = &n->turn };
    if (!self.len || !kv_count(n->machine.kv, from, end))
        return;
    txn_delete(&t, from, end);
    write_own(n, &t, NULL, NULL);
}
