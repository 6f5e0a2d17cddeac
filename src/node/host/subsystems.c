/* Dispatches each event to the subsystems that have a callback for it, in table order. */
#include "node/host/host.h"
#include "base/check.h"

static bool may_run(const struct node *n, const struct subsystem *subsystem)
{
    return !n->subsystems.loading || subsystem->runs_while_loading;
}

void subsystems_register(struct node *n, const struct subsystem *const *table, size_t count,
                         const struct hooks *hooks)
{
    struct subsystems *p = &n->subsystems;
    size_t changed = 0, foreign = 0, steps = 0, iterations = 0;
    CHECK(count <= SUBSYSTEMS_MAX);
    *p = (struct subsystems){ .table = table, .n = count, .hooks = hooks };
    for (size_t i = 0; i < count; i++) {
        if (table[i]->changed)
            p->changed[changed++] = table[i]->changed;
        if (table[i]->changed && !table[i]->ours_alone)
            p->foreign[foreign++] = table[i]->changed;
        if (table[i]->step)
            p->step[steps++] = table[i]->step;
        if (table[i]->iteration)
            p->iteration[iterations++] = table[i]->iteration;
        if (table[i]->readers)
            p->readers = table[i]->readers;
    }
    CHECK(p->readers);
}

bool subsystems_open(struct node *n)
{
    for (size_t i = 0; i < n->subsystems.n; i++)
        if (n->subsystems.table[i]->open && !n->subsystems.table[i]->open(n))
            return false;
    return true;
}

bool subsystems_start(struct node *n)
{
    for (size_t i = 0; i < n->subsystems.n; i++)
        if (n->subsystems.table[i]->begin && !n->subsystems.table[i]->begin(n))
            return false;
    return true;
}

void subsystems_shut_down(struct node *n)
{
    n->subsystems.ended = true;
    for (size_t i = n->subsystems.n; i-- > 0;)
        if (n->subsystems.table[i]->end)
            n->subsystems.table[i]->end(n);
}

void subsystems_close(struct node *n)
{
    for (size_t i = n->subsystems.n; i-- > 0;)
        if (n->subsystems.table[i]->close)
            n->subsystems.table[i]->close(n);
}

void subsystems_on_keys_changed(struct node *n, const struct machine_done *d)
{
    void (*const *callback)(struct node *, const struct machine_done *) =
        d->n_own ? n->subsystems.changed : n->subsystems.foreign;
    for (; *callback; callback++)
        (*callback)(n, d);
}

void subsystems_on_auth_command_applied(struct node *n, const struct reply *reply)
{
    for (size_t i = 0; i < n->subsystems.n; i++)
        if (n->subsystems.table[i]->authorized)
            n->subsystems.table[i]->authorized(n, reply);
}

void subsystems_recheck_permissions(struct node *n)
{
    for (size_t i = 0; i < n->subsystems.n; i++)
        if (n->subsystems.table[i]->reauthorize)
            n->subsystems.table[i]->reauthorize(n);
}

bool subsystems_try_release_versions(struct node *n)
{
    bool all = true;
    for (size_t i = 0; i < n->subsystems.n; i++)
        if (n->subsystems.table[i]->recall)
            all = n->subsystems.table[i]->recall(n) && all;
    return all;
}

void subsystems_cache_gauges(struct node *n)
{
    n->subsystems.before_load = (struct gauges){ 0 };
    subsystems_collect_gauges(n, &n->subsystems.before_load);
}

void subsystems_on_state_machine_unloaded(struct node *n)
{
    CHECK(!n->subsystems.ended);
    n->subsystems.loading = true;
    for (size_t i = 0; i < n->subsystems.n; i++)
        if (n->subsystems.table[i]->dropped)
            n->subsystems.table[i]->dropped(n);
}

void subsystems_on_state_machine_installed(struct node *n)
{
    CHECK(!n->subsystems.ended);
    n->subsystems.loading = false;
    for (size_t i = 0; i < n->subsystems.n; i++)
        if (n->subsystems.table[i]->installed)
            n->subsystems.table[i]->installed(n);
}

bool subsystems_check_settings(struct node *n, const struct params *p, char *why)
{
    for (size_t i = 0; i < n->subsystems.n; i++)
        if (n->subsystems.table[i]->check_settings &&
            !n->subsystems.table[i]->check_settings(n, p, why))
            return false;
    return true;
}

void subsystems_on_settings_changed(struct node *n, const struct params *before)
{
    for (size_t i = 0; i < n->subsystems.n && !n->subsystems.ended; i++)
        if (n->subsystems.table[i]->settings)
            n->subsystems.table[i]->settings(n, before);
}

bool subsystems_run_background_step(struct node *n)
{
    bool more = false;
    for (bool (*const *step)(struct node *) = n->subsystems.step; *step; step++)
        more = (*step)(n) || more;
    return more;
}

static bool iterate_while_loading(struct node *n)
{
    bool more = false;
    for (size_t i = 0; i < n->subsystems.n; i++)
        if (n->subsystems.table[i]->iteration && may_run(n, n->subsystems.table[i]))
            more = n->subsystems.table[i]->iteration(n) || more;
    return more;
}

bool subsystems_on_loop_iteration_end(struct node *n)
{
    bool more = false;
    if (n->subsystems.loading)
        return iterate_while_loading(n);
    for (bool (*const *iteration)(struct node *) = n->subsystems.iteration; *iteration; iteration++)
        more = (*iteration)(n) || more;
    return more;
}

void subsystems_tick(struct node *n)
{
    for (size_t i = 0; i < n->subsystems.n; i++)
        if (n->subsystems.table[i]->tick && may_run(n, n->subsystems.table[i]))
            n->subsystems.table[i]->tick(n);
}

const struct subsystem *subsystems_migrate(struct node *n, enum machine_feature release,
                                           struct txn *t)
{
    for (size_t i = 0; i < n->subsystems.n; i++) {
        const struct subsystem *s = n->subsystems.table[i];
        if (s->migrate[release] && s->migrate[release](n, t))
            return s;
    }
    return NULL;
}

void subsystems_tick_during_shutdown(struct node *n)
{
    for (size_t i = 0; i < n->subsystems.n; i++)
        if (n->subsystems.table[i]->stop)
            n->subsystems.table[i]->stop(n);
}

bool subsystems_on_peer_frame(struct node *n, uint64_t from, const struct peer_frame *f)
{
    for (size_t i = 0; i < n->subsystems.n; i++)
        if (n->subsystems.table[i]->frame && n->subsystems.table[i]->frame(n, from, f))
            return true;
    return false;
}

void subsystems_collect_gauges(struct node *n, struct gauges *g)
{
    if (n->subsystems.loading)
        *g = n->subsystems.before_load;
    for (size_t i = 0; i < n->subsystems.n; i++)
        if (n->subsystems.table[i]->measure && may_run(n, n->subsystems.table[i]))
            n->subsystems.table[i]->measure(n, g);
}

void subsystems_write_metric_series(struct node *n, struct buf *out)
{
    for (size_t i = 0; i < n->subsystems.n; i++)
        if (n->subsystems.table[i]->series && may_run(n, n->subsystems.table[i]))
            n->subsystems.table[i]->series(n, out);
}

void subsystems_on_catalog_changed(struct node *n, const struct catalog *c)
{
    for (size_t i = 0; i < n->subsystems.n; i++)
        if (n->subsystems.table[i]->catalog)
            n->subsystems.table[i]->catalog(n, c);
}

void subsystems_on_members_changed(struct node *n)
{
    for (size_t i = 0; i < n->subsystems.n && !n->subsystems.ended; i++)
        if (n->subsystems.table[i]->members)
            n->subsystems.table[i]->members(n);
}

void subsystems_write_readiness(struct node *n, struct buf *out)
{
    for (size_t i = 0; i < n->subsystems.n; i++)
        if (n->subsystems.table[i]->health && may_run(n, n->subsystems.table[i]))
            n->subsystems.table[i]->health(n, out);
}

void node_schedule_immediate_loop_iteration(struct node *n)
{
    n->state.again = true;
}
