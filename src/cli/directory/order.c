/* Divides the changes of `confman apply` into steps, so that every config and flag stays valid
 * after each step. No fixed order can guarantee that, so the order is found by simulation.
 *
 * A change is scheduled next if it causes no new validation error. Otherwise it is postponed. When
 * only postponed changes remain, we take one and add the changes that fix its errors. Those changes
 * then share one transaction.
 *
 * Errors in a value's final state are ignored here, because no order can fix them. They are
 * reported when the directory is validated. */
#include <stdlib.h>
#include "cli/directory/state.h"
#include "core/config/config.h"

enum {
    STEP_BYTES_MAX = 1400 << 10, /* leaves a margin below the default of --request-bytes-max */
    ITEM_BYTES = 128,            /* size of one change in a request, excluding its name and value */
};

/* ---- the size of a transaction ---- */

struct load {
    size_t changes, bytes, lookups;
};

static void add_load(const struct directory_command *r, struct load *l,
                     const struct planned_change *c)
{
    size_t before = c->before ? c->before->value.len : 0,
           after = c->after ? c->after->value.len : 0;
    l->changes++;
    l->lookups += c->lookups;
    /* Count the larger of the old and the new value. Undoing this step writes the old values back,
     * and that must fit into one request too. */
    l->bytes +=
        ITEM_BYTES + 2 * c->name.len + r->change_log.len + (before > after ? before : after);
}

static bool fits(const struct directory_command *r, struct load l)
{
    return l.changes <= (r->change_log.len ? TXN_CHANGES_MAX / 2 : TXN_CHANGES_MAX) &&
           l.bytes <= STEP_BYTES_MAX;
}

/* ---- values and the changes that they depend on ---- */

struct tracked {
    const struct simulated_value *value;
    /* The value's validation errors (VIOLATION_ bits) once the changes scheduled so far are
     * applied. */
    uint64_t violations;
    struct watch *watches;
};

struct watch {
    struct tracked *tracked;
    struct planned_change *change;
    struct watch *next_of_change, *next_of_value;
};

/* The validation errors that a value is allowed to have between two steps of an apply, from strict
 * to lax. The changes are first ordered with TOLERATE_NOTHING. If none of the remaining changes can
 * be scheduled, the next level is tried. */
enum tolerance { TOLERATE_NOTHING, TOLERATE_VARIANTS, TOLERATE_ABSENCE, TOLERATE_ALL };

struct orderer {
    struct directory_command *run;
    struct plan_simulation state;
    VEC(struct planned_change *) waiting;
    struct planned_change **taken; /* the next slot to fill in run->changes, in execution order */
    struct planned_change *group[TXN_CHANGES_MAX + 1];
    size_t n_group, pass;
    enum tolerance tolerance, reported;
    /* A config or flag that will be invalid between two steps of the apply, shown to the user as an
     * example. If there are several, this is one with the most serious errors (see enum
     * tolerance). */
    const struct simulated_value *broken;
    bool changes_schemas;
};

static void watch(struct orderer *o, struct tracked *t, struct planned_change *c)
{
    for (const struct watch *w = t->watches; w; w = w->next_of_value)
        if (w->change == c)
            return;
    struct watch *w = ARENA_NEW(&o->state.arena, struct watch);
    *w = (struct watch){ t, c, c->watches, t->watches };
    c->entangled |= t->watches || o->changes_schemas;
    if (t->watches)
        t->watches->change->entangled = true;
    c->watches = t->watches = w;
}

/* Validates the config or flag `t` as if the changes ordered so far had been applied. Sets *next to
 * the first remaining change that could alter the result, or to NULL. */
static struct simulation_result evaluate(struct orderer *o, struct tracked *t,
                                         struct planned_change **next)
{
    struct simulation_result e = plan_simulation_validate_config_or_flag(&o->state, t->value);
    *next = NULL;
    for (size_t i = o->state.consulted.n; i-- > 0;) {
        struct planned_change *c = o->state.consulted.items[i];
        watch(o, t, c);
        *next = c->simulated ? *next : c;
    }
    return e;
}

/* Returns the lowest tolerance level at which the validation errors `e` of the config or flag `t`
 * are acceptable. If the current transaction writes `t`, all of its errors are considered.
 * Otherwise only the errors that this transaction introduces are considered. */
static enum tolerance tolerance_for(const struct tracked *t, struct simulation_result e)
{
    bool written = e.source && e.source->after && e.source->simulated && !e.source->ordered;
    uint64_t violations = written ? e.violations : e.violations & ~t->violations;
    if (!(violations & ~(uint64_t)VIOLATION_VARIANT))
        return violations ? TOLERATE_VARIANTS : TOLERATE_NOTHING;
    return violations == VIOLATION_ABSENT || e.uncertain ? TOLERATE_ABSENCE : TOLERATE_ALL;
}

/* ---- groups ---- */

/* Checks whether the config or flag `t` has worse validation errors than o->tolerance allows. If
 * so, returns a planned change that may fix them, which the caller should add to the current
 * transaction. Otherwise returns NULL. */
static struct planned_change *find_needed(struct orderer *o, struct tracked *t)
{
    struct planned_change *next;
    struct simulation_result e = evaluate(o, t, &next);
    return tolerance_for(t, e) > o->tolerance ? next : NULL;
}

static void join_group(struct orderer *o, struct planned_change *c, struct load *load)
{
    o->group[o->n_group++] = c;
    add_load(o->run, load, c);
    plan_simulation_apply_or_revert_change(&o->state, c, true);
}

/* Tries to make the config or flag `t` valid by adding planned changes to the current transaction
 * (o->group). Returns false if:
 * - `t` needs another change, but `may_grow` is false;
 * - `t` needs a change that this pass has already failed to schedule; or
 * - the transaction becomes too large. */
static bool repair_value(struct orderer *o, struct tracked *t, bool may_grow, struct load *load)
{
    for (struct planned_change *c; (c = find_needed(o, t)) != NULL;) {
        if (!may_grow || c->failed_in_pass == o->pass)
            return false;
        join_group(o, c, load);
        if (!fits(o->run, *load))
            return false;
    }
    return true;
}

/* True if the change `c` leaves all affected configs and flags (c->watches) valid. If `may_grow` is
 * set, first tries to fix invalid values by adding other planned changes to the transaction.
 *
 * Moves invalid values to the front of c->watches, so that a later attempt checks them first. */
static bool repair_values(struct orderer *o, struct planned_change *c, bool may_grow,
                          struct load *load)
{
    bool valid = true;
    for (struct watch *w = c->watches, *previous = NULL; valid && w; w = previous->next_of_change) {
        size_t n = o->n_group;
        valid = repair_value(o, w->tracked, may_grow, load);
        if (previous && (!valid || o->n_group > n)) {
            previous->next_of_change = w->next_of_change;
            w->next_of_change = c->watches;
            c->watches = w;
        } else {
            previous = w;
        }
    }
    return valid;
}

/* Starts a group of changes that will share one transaction, beginning with the change `first`, and
 * simulates the group. If `may_grow` is set and the change makes values invalid, adds further
 * changes that make them valid again. Returns false if a value stays invalid. */
static bool form_group(struct orderer *o, struct planned_change *first, bool may_grow)
{
    struct load load = { 0 };
    o->n_group = 0;
    join_group(o, first, &load);
    for (size_t i = 0; i < o->n_group; i++)
        if (!repair_values(o, o->group[i], may_grow, &load))
            return false;
    return true;
}

static void take_group(struct orderer *o)
{
    for (size_t i = 0; i < o->n_group; i++)
        for (const struct watch *w = o->group[i]->watches; w; w = w->next_of_change) {
            struct planned_change *next;
            struct simulation_result e = evaluate(o, w->tracked, &next);
            if (next && tolerance_for(w->tracked, e) > o->reported) {
                o->reported = tolerance_for(w->tracked, e);
                o->broken = w->tracked->value;
            }
            w->tracked->violations = e.violations;
        }
    for (size_t i = 0; i < o->n_group; i++) {
        o->group[i]->ordered = true;
        o->group[i]->joins_previous = i > 0;
        *o->taken++ = o->group[i];
    }
}

/* ---- the order ---- */

enum pass { PASS_WRITES, PASS_DELETIONS, PASS_GROUPS };

/* Makes one pass over the pending changes. Returns true if it scheduled any. */
static bool run_pass(struct orderer *o, enum pass pass)
{
    size_t n = o->waiting.n;
    o->pass++;
    for (size_t i = 0; i < n; i++) {
        struct planned_change *c = o->waiting.items[i];
        if (c->ordered || (pass != PASS_GROUPS && !c->after != (pass == PASS_DELETIONS)))
            continue;
        const struct planned_change *creation = directory_environment_creation(o->run, c);
        if (creation && !creation->ordered)
            continue;
        if (form_group(o, c, pass == PASS_GROUPS)) {
            take_group(o);
            continue;
        }
        c->failed_in_pass = o->pass;
        while (o->n_group)
            plan_simulation_apply_or_revert_change(&o->state, o->group[--o->n_group], false);
    }
    o->waiting.n = 0;
    for (size_t i = 0; i < n; i++)
        if (!o->waiting.items[i]->ordered)
            o->waiting.items[o->waiting.n++] = o->waiting.items[i];
    return o->waiting.n < n;
}

static void report_broken(const struct orderer *o)
{
    struct directory_command *r = o->run;
    const struct simulated_value *v = o->broken;
    const char *label = directory_object_label(v->kind, v->key, r->arena);
    const char *text = arena_format(
        r->arena,
        "no order of steps was found that keeps %s in environment %.*s valid, and the changes that "
        "depend on one another do not fit into one transaction",
        v->key.len ? label : "the ancestry", SPAN_ARG(v->environment->name));
    if (o->reported == TOLERATE_ALL && !option_flag(&r->options, "force"))
        r->disorder = text;
    else
        directory_warn(r, text);
}

static void find_order(struct directory_command *r, struct plan_step all, bool changes_schemas)
{
    struct orderer o = { .run = r, .taken = all.changes, .changes_schemas = changes_schemas };
    struct planned_change *next;
    plan_simulation_open(&o.state, r);
    for (size_t i = 0; i < all.n; i++)
        VEC_PUSH(&o.waiting, &cli_heap, all.changes[i]);
    for (size_t i = 0; i < o.state.values.n; i++) {
        struct tracked *t = ARENA_NEW(&o.state.arena, struct tracked);
        *t = (struct tracked){ .value = &o.state.values.items[i] };
        t->violations = evaluate(&o, t, &next).violations;
    }
    while (o.waiting.n)
        if (!run_pass(&o, PASS_WRITES) && !run_pass(&o, PASS_DELETIONS) &&
            !run_pass(&o, PASS_GROUPS))
            o.tolerance++;
    if (o.broken)
        report_broken(&o);
    VEC_CLOSE(&o.waiting, &cli_heap);
    plan_simulation_close(&o.state);
}

/* ---- steps ---- */

static int compare_phases(const void *left, const void *right)
{
    const struct planned_change *a = *(struct planned_change *const *)left,
                                *b = *(struct planned_change *const *)right;
    if (a->phase != b->phase)
        return a->phase - b->phase;
    return a->kind != b->kind ? (int)(a->kind - b->kind) : span_compare(a->name, b->name);
}

/* Returns how many changes from the start of `rest` fit into one transaction. Keys that the server
 * reads to resolve references count toward the limit. A group of changes that must be applied
 * together is never split. The first group is always included, even if it is too large. */
static size_t count_fitting(const struct directory_command *r, struct plan_step rest)
{
    struct load load = { 0 };
    size_t n = 0;
    for (size_t i = 0; i < rest.n; i++) {
        add_load(r, &load, rest.changes[i]);
        if (n && (!fits(r, load) || load.changes + load.lookups > TXN_CHANGES_MAX))
            break;
        if (i + 1 == rest.n || !rest.changes[i + 1]->joins_previous)
            n = i + 1;
    }
    return n;
}

void directory_split_plan_into_steps(struct directory_command *r)
{
    struct planned_change **changes = r->changes.items;
    struct load load = { 0 };
    /* Find the index of the first change that uses /v1/txn. After sorting, those changes are
     * adjacent and directly follow the schema changes. */
    size_t first = 0;
    if (!r->changes.n)
        return;
    qsort(changes, r->changes.n, sizeof(struct planned_change *), compare_phases);
    for (size_t i = 0; i < r->changes.n; i++) {
        first += changes[i]->kind == KIND(SCHEMA);
        if (changes[i]->kind->txn_kind)
            add_load(r, &load, changes[i]);
    }
    bool is_one = load.changes <= 1 || fits(r, load);
    if (load.changes && (!is_one || r->changes.n > load.changes))
        directory_fetch_schemas(r);
    if (load.changes && (!is_one || first))
        find_order(r, (struct plan_step){ changes + first, load.changes }, first > 0);
    for (size_t i = 0, n; i < r->changes.n; i += n) {
        n = !changes[i]->kind->txn_kind ? 1
            : is_one
                ? load.changes
                : count_fitting(r, (struct plan_step){ changes + i, first + load.changes - i });
        VEC_PUSH(&r->steps, &cli_heap, ((struct plan_step){ changes + i, n }));
    }
}

/* ---- steps that are too large for the server ---- */

size_t directory_find_where_to_split_large_txn(struct plan_step step)
{
    size_t cut = 0;
    for (size_t i = 1; i < step.n && (!cut || i <= step.n / 2); i++)
        cut = step.changes[i]->joins_previous ? cut : i;
    return cut;
}

/* True if the server may have refused the step as too large, and the step can be split. Our own
 * size estimate can be too low, because the server's limits depend on its settings and on
 * environments and configs outside the directory. */
bool directory_should_retry_as_smaller_txns(const struct directory_command *r,
                                            struct plan_step step)
{
    bool too_large = r->http_status == 413 ? !span_is(r->error_code, "guard_size")
                                           : span_is(r->error_code, "reference_limit") ||
                                                 span_is(r->error_code, "schema_steps");
    return too_large && !r->keeps_steps && directory_find_where_to_split_large_txn(step);
}

void directory_split_large_txn_in_two(struct directory_command *r, size_t step_index)
{
    struct plan_step step = r->steps.items[step_index];
    if (r->steps.n == 1 && !step.changes[0]->ordered) {
        directory_fetch_schemas(r);
        directory_warn_if_undo_violates_schema(r);
    }
    /* Put the changes in dependency order before splitting them. Their order did not matter as long
     * as they fitted into one transaction. */
    if (!step.changes[0]->ordered)
        find_order(r, step, false);
    size_t cut = directory_find_where_to_split_large_txn(step);
    if (!cut)
        return;
    VEC_PUSH(&r->steps, &cli_heap, step);
    memmove(r->steps.items + step_index + 1, r->steps.items + step_index,
            (r->steps.n - 1 - step_index) * sizeof(step));
    r->steps.items[step_index].n = cut;
    r->steps.items[step_index + 1] = (struct plan_step){ step.changes + cut, step.n - cut };
}
