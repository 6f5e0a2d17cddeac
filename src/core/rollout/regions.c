/* Rollouts across regions. The leader of the home region drives the rollout. The leader of every
 * other region evaluates its own clients and writes a report. If a gate fails in a region, that
 * region reverts immediately, even if it cannot reach the home region.
 *
 * A wave's size is computed from the home region's clients, or from another region's if it matches
 * none there. Elsewhere a percentage selects clients by hash, so it reaches up to about that share.
 * A read with consistency=home counts as a client of the home region.
 *
 * After a forced move, both homes drive the rollout until they reconnect. The new home's state then
 * wins, unless either rolled it back, the old home finished it, or its draft was rejected, edited
 * or rolled out again in the other home.
 *
 * A region holds the rollout while it is out of space, has a wrong clock or a CORRUPT alarm, is
 * fenced, is catching up or is being removed. The bake time restarts afterwards. A drained region
 * still takes part. One that a failover has declared lost is left out until it is back. */
#include "core/rollout/rollout_int.h"
#include "base/format.h"

struct span rollout_region_report_key(struct span region, int64_t id, struct arena *arena)
{
    return arena_format_span(arena, "%.*s%.*s/%016lld", SPAN_ARG(keys_prefix(KEYS_ROLLOUT_SEEN)),
                             SPAN_ARG(region), (long long)id);
}

static int64_t count_in(const struct jdoc *o, const char *name)
{
    int64_t n = rollout_get_json_number_field(o, name);
    return n < INT32_MAX ? n : INT32_MAX;
}

struct rollout_region_report rollout_region_report_load(const struct kv *kv, struct span region,
                                                        int64_t id, int64_t revision,
                                                        struct arena *arena)
{
    const struct kv_version *v = kv_get(kv, rollout_region_report_key(region, id, arena), revision);
    const struct jdoc *o =
        v ? rollout_parse_json_object(arena_copy(arena, kv_value(v)), arena) : NULL;
    struct rollout_region_report s = {
        .tally = { region, count_in(o, "units"), count_in(o, "in"), count_in(o, "running"),
                   count_in(o, "failed") },
        .revision = v ? v->mod_revision : 0,
        .wave = count_in(o, "wave"),
        .bound = rollout_get_json_number_field(o, "bound"),
        .goal = rollout_get_json_number_field(o, "next_goal") % (ROLLOUT_BOUND_ALL + 1),
        .canary = rollout_get_json_number_field(o, "next_canary") % (ROLLOUT_BOUND_ALL + 1),
        .units = count_in(o, "units_then"),
        .others = count_in(o, "others_then"),
        .why = jdoc_get_text(o, "why"),
        .survives_drain = jdoc_get_bool(o, "survives_drain"),
        .roster = rollout_read_tracked_processes_json(o, arena),
    };
    struct rollout_selection *selection = ARENA_NEW(arena, struct rollout_selection);
    if (rollout_decode_client_selection_json(o, selection) && selection->limited)
        s.selection = selection;
    for (enum rollout_verdict i = 0; i < ROLLOUT_BREAKS; i++)
        if (span_is(jdoc_get_text(o, "verdict"), rollout_verdict_name(i)))
            s.verdict = i;
    if (jdoc_get_bool(o, "stop"))
        s.verdict = ROLLOUT_BREAKS;
    return s;
}

bool rollout_report_has_failed_gate(struct span text, struct arena *arena)
{
    return jdoc_get_bool(rollout_parse_json_object(arena_copy(arena, text), arena), "stop");
}

static bool is_current(const struct rollout_region_report *seen, const struct rollout_state *s)
{
    return seen->revision && seen->wave == (int64_t)s->n_waves &&
           seen->bound == rollout_current_wave_bound(s);
}

void rollout_apply_local_region_report(struct rollout *r, const struct rollout_region_report *own)
{
    r->stopped = own->verdict == ROLLOUT_BREAKS;
    if (is_current(own, &r->state)) {
        r->state.units = own->units;
        r->state.others = own->others;
    }
}

static int severity(enum rollout_verdict v)
{
    return v == ROLLOUT_BREAKS ? 3 : v == ROLLOUT_HOLDS ? 2 : v == ROLLOUT_PENDING;
}

void rollout_update_worst_gate_result(struct rollout_gate_result *worst,
                                      struct rollout_gate_result by)
{
    if (severity(by.verdict) > severity(worst->verdict))
        *worst = by;
}

/* Finds a canary for the next wave: a client group in this region that matches the wave and sends
 * acknowledgements. A wave without a canary would put the rollout on hold.
 *
 * Returns the canary's hash bucket plus 1. Returns 0 if no group needs to be added to the wave:
 * either there is no canary, or the canary is the first matching group, which the wave includes
 * anyway. */
static int64_t find_canary(const struct rollout_state *s, const struct rollout_census *c)
{
    struct rollout_client_group u;
    bool silent = false;
    for (size_t at = 0; rollout_next_client_group(s, c, &at, &u);) {
        if (!(u.place.waves >> s->n_waves & 1))
            continue;
        if (u.speaks)
            return silent ? (int64_t)u.place.bucket + 1 : 0;
        silent = true;
    }
    return 0;
}

/* Evaluates the gates for this region's clients, and returns the worst result. `alone` is true if
 * the current wave has no clients in the home region. */
static struct rollout_gate_result judge_region(const struct rollout *r,
                                               struct rollout_leader_state *leader,
                                               const struct rollout_inputs *inputs,
                                               const struct rollout_counts *k, bool alone)
{
    struct rollout_gate_result *clients = &leader->gates[ROLLOUT_CLIENTS];
    rollout_evaluate_local_gates(r, &r->state, leader, inputs, k);
    /* Only the home region can replace a canary, so nothing here would try the values again. */
    if (alone && k->suspects && !k->intact && clients->verdict == ROLLOUT_GOOD)
        clients->verdict = ROLLOUT_HOLDS;
    for (size_t i = 0; i < r->plan.n_gates; i++)
        if (r->plan.gates[i].kind != ROLLOUT_PERSON)
            leader->gates[ROLLOUT_BUILTIN_GATES + i] =
                rollout_make_gate_result(ROLLOUT_UNUSED, "the home region evaluates it");
    struct rollout_gate_result worst = *clients;
    rollout_update_worst_gate_result(&worst, leader->gates[ROLLOUT_HEALTH]);
    return worst;
}

struct span rollout_build_region_report(const struct rollout *shared,
                                        const struct rollout_region_report *own,
                                        struct rollout_leader_state *leader,
                                        const struct rollout_inputs *inputs, struct arena *arena)
{
    struct rollout *r = ARENA_NEW(arena, struct rollout);
    struct rollout_state *s = &r->state;
    *r = *shared;
    int64_t grown_ms = s->roster.grown_ms ? s->roster.grown_ms : inputs->wall_ms;
    s->roster = own->roster;
    rollout_update_tracked_processes(&r->plan, s, inputs,
                                     rollout_census_interval_ms(leader, inputs->now_ms), arena);
    struct rollout_counts k = rollout_count_client_groups_by_status(s, inputs->census);
    if (!is_current(own, s)) {
        if (inputs->census->silent.len && k.failed <= r->plan.errors_max)
            return SPAN_NONE;
        /* Some client groups may have vanished since our last report, perhaps because the new
         * values crashed them. Add them to s->units, the number of groups that should be connected,
         * so that the gates count them as disconnected. */
        int64_t fewer = own->tally.units > k.units ? own->tally.units - k.units : 0;
        rollout_state_set_client_group_counts(s, &k);
        s->units += fewer;
        rollout_start_tracking_processes(s, inputs, grown_ms, arena);
        /* If clients have vanished since our last report, mark the list of tracked processes as
         * incomplete. The list was just built from the connected clients, so it lacks the vanished
         * ones. */
        s->roster.partial = s->roster.partial || fewer;
        k = rollout_count_client_groups_by_status(s, inputs->census);
    }
    struct rollout_gate_result worst =
        judge_region(r, leader, inputs, &k, !shared->state.roster.populated);
    struct buf b;
    struct jsonw w = { .out = &b };
    buf_open(&b, arena->alloc);
    jsonw_object(&w);
    jsonw_put_number_if_set(&w, "wave", (int64_t)s->n_waves);
    jsonw_put_number_if_set(&w, "bound", rollout_current_wave_bound(s));
    jsonw_put_number_if_set(&w, "units", k.units);
    jsonw_put_number_if_set(&w, "in", k.in);
    jsonw_put_number_if_set(&w, "running", k.running);
    jsonw_put_number_if_set(&w, "failed", k.failed);
    jsonw_put_number_if_set(&w, "units_then", s->units);
    jsonw_put_number_if_set(&w, "others_then", s->others);
    if (s->n_waves < r->plan.n_waves)
        jsonw_put_number_if_set(
            &w, "next_goal", rollout_select_next_wave_clients(&r->plan, s, inputs->census, arena));
    if (s->selection.limited >> s->n_waves & 1) {
        rollout_encode_client_selection_json(&w, &s->selection);
        jsonw_put_number_if_set(&w, "next_canary", find_canary(s, inputs->census));
    }
    jsonw_put_text_if_set(&w, "verdict", span_text(rollout_verdict_name(worst.verdict)));
    jsonw_put_text_if_set(&w, "why", span_text(worst.why));
    rollout_write_json_field_if_true(&w, "stop", worst.verdict == ROLLOUT_BREAKS);
    rollout_write_json_field_if_true(&w, "survives_drain", true);
    rollout_write_tracked_processes_json(&w, &s->roster, false);
    jsonw_object_end(&w);
    return arena_take(arena, &b);
}

struct rollout_gate_result
rollout_evaluate_gates_across_regions(const struct rollout *r, const struct rollout_inputs *inputs,
                                      int64_t local_failures)
{
    struct rollout_gate_result all = { .verdict = ROLLOUT_GOOD };
    for (size_t i = 0; i < inputs->n_regions; i++) {
        const struct rollout_region_report *seen = &inputs->regions[i];
        struct span name = seen->tally.name;
        local_failures += seen->tally.failed;
        if (seen->silent)
            rollout_update_worst_gate_result(
                &all,
                rollout_make_gate_result(ROLLOUT_HOLDS, "region %.*s is silent", SPAN_ARG(name)));
        /* A region that is unable to update its report puts the rollout on hold. If the region has
         * never reported, the result is only "pending", because its first report may be about to
         * arrive. */
        if (seen->blocked)
            rollout_update_worst_gate_result(
                &all, rollout_make_gate_result(seen->revision ? ROLLOUT_HOLDS : ROLLOUT_PENDING,
                                               "region %.*s is not reporting: %s", SPAN_ARG(name),
                                               seen->blocked));
        if (!is_current(seen, &r->state))
            rollout_update_worst_gate_result(
                &all, rollout_make_gate_result(ROLLOUT_PENDING,
                                               "region %.*s has not reported on this wave",
                                               SPAN_ARG(name)));
        rollout_update_worst_gate_result(
            &all, rollout_make_gate_result(seen->verdict, "region %.*s: %.*s", SPAN_ARG(name),
                                           SPAN_ARG(seen->why)));
    }
    if (local_failures > r->plan.errors_max)
        rollout_update_worst_gate_result(
            &all,
            rollout_make_gate_result(ROLLOUT_BREAKS, "%lld units of all regions report errors",
                                     (long long)local_failures));
    /* While another region was the home, this region may have stopped the rollout because a gate
     * failed here. Now that this region is the home, that gate must still count as failed. */
    if (r->stopped)
        rollout_update_worst_gate_result(
            &all, rollout_make_gate_result(ROLLOUT_BREAKS, "this region has stopped it"));
    return all;
}
