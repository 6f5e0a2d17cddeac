/* The steps of a drill, which cuts this region off on purpose and reports the effects. */
#include "node/replication/task.h"

static uint64_t count_own_records(const struct replication *r)
{
    uint64_t count = 0;
    for (size_t i = 0; i < region_active_table(r)->n_groups; i++)
        count += region_last_applied(r, region_active_table(r)->groups[i].id,
                                     regions_local_writer_id(r->n->machine.regions));
    return count;
}

static void list_homes(const struct replication *r, const char *label, bool own, struct buf *out)
{
    enum { SHOWN = 3, PREFIX_SHOWN = 40 };
    const struct region_table *table = region_active_table(r);
    size_t count = 0;
    for (const struct region_prefix_rule *x = table->rules; x < table->rules + table->n_rules; x++)
        if (x->kind == REGION_HOME &&
            region_is_in_replication_group(table, region_own_name(r), x->group) &&
            span_equal(region_get_prefix_home(r, x), region_own_name(r)) == own && count++ < SHOWN)
            buf_format(out, "%s %.*s", count == 1 ? label : "",
                       x->prefix.len < PREFIX_SHOWN ? (int)x->prefix.len : PREFIX_SHOWN,
                       (const char *)x->prefix.data);
    if (count > SHOWN)
        buf_format(out, " and %zu more", count - SHOWN);
}

/* Returns the first region whose writes this member is more than `ms` behind on, or NULL. */
static const struct remote_region *find_stale_region(const struct replication *r, int64_t ms)
{
    for (size_t i = 0; i < r->remotes.n; i++) {
        const struct remote_region *x = r->remotes.items[i];
        for (size_t k = 0; k < region_active_table(r)->n_groups; k++) {
            uint32_t group = region_active_table(r)->groups[k].id;
            if (region_is_in_replication_group(region_active_table(r), x->name, group) &&
                region_is_in_replication_group(region_active_table(r), region_own_name(r), group) &&
                region_staleness_ms(r->n, x->name, group) > ms)
                return x;
        }
    }
    return NULL;
}

static void drill_report(struct replication *r, struct region_admin_task_run *t)
{
    const struct remote_region *x = find_stale_region(r, region_now_ms(r) - t->step_ms);
    if (x) {
        EXPLAIN(t, "the drill is over, but writes of %s are still missing", x->channel.name);
        return;
    }
    char outcome[64] = "was removed by the other regions meanwhile";
    if (!regions_local_region_removal_reason(r->n->machine.regions))
        snprintf(outcome, sizeof(outcome), "caught up in %.1f s",
                 (double)(region_now_ms(r) - t->step_ms) / 1000);
    EXPLAIN(t,
            "%.*s was cut off for %lld s and %s. Writes that only it had: %llu; "
            "requests that it refused: %llu; new conflicts: %llu%.*s",
            SPAN_ARG(region_own_name(r)), (long long)t->task.drill_ms / 1000, outcome,
            (unsigned long long)t->exposed,
            (unsigned long long)(region_count_partition_refusals(r) + r->refused_by_followers -
                                 t->refused),
            (unsigned long long)(region_get_stats(r->n->machine.region).conflicts - t->conflicts),
            SPAN_ARG(t->homes));
    slog(SLOG_INFO, "the drill is over", "report=%s", slog_quote(t->detail));
    region_task_finish(t, ERR_OK);
}

static void drill_wait(struct replication *r, struct region_admin_task_run *t)
{
    if (r->term && region_now_ms(r) < r->drill_until_ms)
        return;
    r->drill_until_ms = r->heartbeat_ms = 0;
    t->exposed = count_own_records(r) - t->exposed;
    if (r->term)
        region_task_schedule_next_step(r, t, drill_report);
    else
        region_task_finish(t, ERR_LEADER_CHANGED);
}

void region_admin_task_begin_partition_drill(struct replication *r, struct region_admin_task_run *t)
{
    if (region_now_ms(r) < r->drill_until_ms || find_stale_region(r, REGION_AWAY_MS)) {
        EXPLAIN(
            t,
            "a drill can start only while all regions are reachable and no other drill is running");
        region_task_finish(t, ERR_REGION_UNREACHABLE);
        return;
    }
    buf_reset(&r->scratch);
    list_homes(r, "; it could not write", false, &r->scratch);
    list_homes(r, "; the other regions could not write", true, &r->scratch);
    t->homes = arena_copy(&t->arena, buf_all(&r->scratch));
    t->exposed = count_own_records(r);
    t->refused = region_count_partition_refusals(r) + r->refused_by_followers;
    t->conflicts = region_get_stats(r->n->machine.region).conflicts;
    r->drill_until_ms = region_now_ms(r) + t->task.drill_ms;
    r->heartbeat_ms = 0;
    slog(SLOG_WARN, "a drill cuts this region off", "ms=%lld", (long long)t->task.drill_ms);
    region_task_schedule_next_step(r, t, drill_wait);
}
