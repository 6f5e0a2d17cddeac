/* Computes a rollout's next state from its plan, its current state, the list of clients, the gate
 * results and the time.
 *
 * A wave starts and gives its clients the new values, gradually if they restart to apply them. Once
 * they have acknowledged, an observation period (the bake time) follows. The next wave starts when
 * all gates pass. If a gate fails at any point, the rollout is rolled back. */
#include "core/rollout/rollout_int.h"
#include "base/format.h"
#include "base/text.h"

/* One report learns of a new wave, the next brings its outcomes, and then they are stored. */
enum { FIRST_OUTCOMES_INTERVALS = 3 };

struct step_context {
    const struct rollout *r;
    struct rollout_leader_state *m;
    const struct rollout_inputs *f;
    struct arena *arena;
    struct rollout_state *s; /* the next state, being built */
    const struct rollout_counts *k;
    uint32_t unconfirmed; /* bit i: gate i shows harm, but the unchanged hosts may yet explain it */
};

static enum rollout_gate_kind kind_at(const struct rollout *r, size_t i)
{
    return i < ROLLOUT_BUILTIN_GATES ? (enum rollout_gate_kind)i
                                     : r->plan.gates[i - ROLLOUT_BUILTIN_GATES].kind;
}

/* True before the first wave, if a metric will compare the hosts with their own past. */
static bool measures_past(const struct rollout *r)
{
    return rollout_count_metrics(&r->plan) &&
           rollout_wave_comparison(&r->plan, r->state.n_waves).kind == OUTCOME_PAST;
}

/* Returns when the bake time (the observation period after a wave) ends, or INT64_MAX if it has not
 * started. Before the first wave, there is one only to measure the hosts' past. */
static int64_t bake_end_ms(const struct rollout *r, const struct rollout_leader_state *m)
{
    if (!m->baking_ms)
        return INT64_MAX;
    return m->baking_ms + (r->state.n_waves || measures_past(r) ? r->plan.bake_s * 1000 : 0);
}

/* ---- results of query and hook gates ---- */

/* Returns the cutoff time for the results of query and hook gates: results that were requested
 * earlier do not count. When a wave's observation period ends, the cutoff moves to the end of that
 * period. This forces one more poll of each gate before the next wave starts. */
static int64_t fresh_from_ms(const struct rollout *r, const struct rollout_leader_state *m,
                             int64_t now_ms)
{
    return now_ms >= bake_end_ms(r, m) ? bake_end_ms(r, m) : m->seen_ms;
}

bool rollout_gate_poll_is_due(const struct rollout *r, const struct rollout_leader_state *leader,
                              size_t gate, int64_t now_ms, int64_t interval_ms)
{
    return rollout_gate_is_remote(r->plan.gates[gate].kind) &&
           (leader->requested_ms[gate] < fresh_from_ms(r, leader, now_ms) ||
            now_ms - leader->requested_ms[gate] >= interval_ms);
}

void rollout_gate_record_result(const struct rollout *r, struct rollout_leader_state *leader,
                                size_t gate, int64_t queried_ms, struct rollout_gate_result answer)
{
    bool bad = answer.verdict == ROLLOUT_BREAKS;
    bool once = r->plan.gates[gate].kind == ROLLOUT_QUERY && !leader->outside[gate];
    struct rollout_gate_result *kept = &leader->gates[ROLLOUT_BUILTIN_GATES + gate];
    if (kept->verdict == ROLLOUT_BREAKS)
        return; /* never overwrite a gate's failure with a later result */
    if (bad && (once || !r->state.n_waves))
        answer.verdict = ROLLOUT_HOLDS;
    leader->outside[gate] = bad;
    leader->requested_ms[gate] = queried_ms;
    *kept = answer;
}

/* ---- steps ---- */

static bool enter_phase(struct step_context *x, enum rollout_phase phase, const char *what,
                        const char *why)
{
    CHECK(x->s->phase < ROLLOUT_DONE);
    struct rollout_event e = { x->f->wall_ms, 0, SPAN_NONE, span_text(what), span_text(why) };
    rollout_enter_phase(x->s, phase, e);
    return true;
}

static const char *gate_reason(const struct step_context *x, size_t i)
{
    enum rollout_gate_kind kind = kind_at(x->r, i);
    struct span name =
        kind == ROLLOUT_HOOK ? x->r->plan.gates[i - ROLLOUT_BUILTIN_GATES].text : SPAN_NONE;
    const char *why = x->m->gates[i].why;
    return arena_format(x->arena, "%s%s%.*s: %s", rollout_gate_name(kind), name.len ? " " : "",
                        SPAN_ARG(name), why[0] ? why : "no answer yet");
}

static const char *overtaken_reason(const struct rollout *r, struct arena *arena)
{
    struct span environment, name;
    rollout_parse_key_environment_and_name(r->overtaken, &environment, &name);
    return arena_format(arena, "%.*s was written for all clients", SPAN_ARG(name));
}

const struct rollout *rollout_get_with_effective_state(const struct rollout *r, int64_t wall_ms,
                                                       struct arena *arena)
{
    if (!r || !r->overtaken.len)
        return r;
    struct rollout *ended = ARENA_NEW(arena, struct rollout);
    struct rollout_event event = { .at_ms = wall_ms,
                                   .what = SPAN("undone"),
                                   .why = span_text(overtaken_reason(r, arena)) };
    *ended = *r;
    rollout_enter_phase(&ended->state, ROLLOUT_UNDONE, event);
    return ended;
}

/* Returns the reason why the rollout must be rolled back, or NULL. */
static const char *rollback_reason(const struct step_context *x, struct span *gate)
{
    if (x->r->overtaken.len)
        return overtaken_reason(x->r, x->arena);
    for (size_t i = 0; i < ROLLOUT_BUILTIN_GATES + x->r->plan.n_gates; i++)
        if (x->m->gates[i].verdict == ROLLOUT_BREAKS && !(x->unconfirmed >> i & 1)) {
            *gate = span_text(rollout_gate_name(kind_at(x->r, i)));
            return gate_reason(x, i);
        }
    if (rollout_stalled_ms(x->s, x->f->wall_ms) >= ROLLOUT_ABANDONED_MS)
        return arena_format(x->arena, "it was %s for a week", rollout_phase_name(x->s->phase));
    return NULL;
}

/* A metric has the whole bake time to collect its evidence, and at least the time that the first
 * outcomes need to arrive. A new leader bakes again, which does not end a hold. But a wave whose
 * clients have left must get new ones, or no more outcomes would come. */
static enum rollout_verdict verdict_of_undecided_metric(const struct step_context *x)
{
    if (rollout_is_held_by_metric(x->s) && !x->m->empty_ms)
        return ROLLOUT_HOLDS;
    if (x->f->now_ms < bake_end_ms(x->r, x->m))
        return ROLLOUT_GOOD;
    return x->f->now_ms - x->m->baking_ms < FIRST_OUTCOMES_INTERVALS * x->f->outcome_interval_ms
               ? ROLLOUT_PENDING
               : ROLLOUT_HOLDS;
}

/* Returns the effective verdict of gate i. An approval gate does not block before the wave's
 * observation period is over (`baked`), so until then it counts as passed. Any other gate counts as
 * passed if an operator has asked to skip to the next wave. */
static enum rollout_verdict verdict_at(const struct step_context *x, size_t i, bool baked)
{
    enum rollout_verdict v = x->m->gates[i].verdict;
    enum rollout_gate_kind kind = kind_at(x->r, i);
    if (x->unconfirmed >> i & 1)
        return ROLLOUT_PENDING;
    if (kind == ROLLOUT_PERSON ? !baked : x->s->skip)
        return ROLLOUT_GOOD;
    if (kind == ROLLOUT_METRIC && (v == ROLLOUT_PENDING || v == ROLLOUT_HOLDS))
        return verdict_of_undecided_metric(x);
    if (v != ROLLOUT_HOLDS && rollout_gate_is_remote(kind) &&
        x->m->requested_ms[i - ROLLOUT_BUILTIN_GATES] < fresh_from_ms(x->r, x->m, x->f->now_ms))
        return ROLLOUT_PENDING;
    return v;
}

/* A metric's figures change with every report. So they go only into the log entry, which has a
 * time, and the reason of the hold stays true without them. */
static bool hold_for_gate(struct step_context *x, size_t i)
{
    enum rollout_gate_kind kind = kind_at(x->r, i);
    struct span why = span_text(gate_reason(x, i)), lasting = why;
    if (kind == ROLLOUT_METRIC)
        lasting = arena_format_span(
            x->arena, "metric: %.*s %s", SPAN_ARG(x->r->plan.gates[i - ROLLOUT_BUILTIN_GATES].text),
            x->m->gates[i].verdict == ROLLOUT_HOLDS ? "has outcomes that cannot be compared"
                                                    : "needs more outcomes");
    if (!rollout_put_on_hold_for_gate(x->s, rollout_gate_name(kind), lasting, x->f->wall_ms))
        return false;
    x->s->log[x->s->n_log - 1].why = utf8_truncate(why, ROLLOUT_WHY_MAX);
    return true;
}

/* True if a gate blocks progress. Sets *writes if the rollout was put on hold, so that its state
 * must be written. */
static bool is_blocked(struct step_context *x, bool baked, bool *writes)
{
    size_t n = ROLLOUT_BUILTIN_GATES + x->r->plan.n_gates, holds = n, pending = n;
    for (size_t i = n; i-- > 0;) {
        enum rollout_verdict v = verdict_at(x, i, baked);
        holds = v == ROLLOUT_HOLDS ? i : holds;
        pending = v == ROLLOUT_PENDING ? i : pending;
    }
    if (pending == n || !x->m->pending_ms)
        x->m->pending_ms = pending == n ? 0 : x->f->now_ms;
    if (holds == n && x->f->now_ms - x->m->pending_ms >= ROLLOUT_PENDING_MAX_MS)
        holds = pending;
    *writes = holds < n && hold_for_gate(x, holds);
    return holds < n || pending < n;
}

static bool wait_for(struct step_context *x, const char *why)
{
    bool same = x->s->phase == ROLLOUT_WAITING && span_is(x->s->why, why);
    return !same && enter_phase(x, ROLLOUT_WAITING, "waiting", why);
}

static bool continue_rollout(struct step_context *x)
{
    return x->s->phase != ROLLOUT_GOING && enter_phase(x, ROLLOUT_GOING, "continued", "");
}

/* Gives the new values to more clients of the current wave, as far as the limit on concurrent
 * restarts allows. It does so by raising the wave's threshold: a client gets the new values once
 * the hash of its labels is below the threshold. */
static bool fill_wave(struct step_context *x)
{
    struct rollout_state *s = x->s;
    int64_t bound = rollout_cap_wave_restarts(&x->r->plan, s, x->f->census, x->arena);
    bool writes = bound > rollout_current_wave_bound(s) || s->skip;
    if (!writes)
        return continue_rollout(x);
    s->bounds[s->n_waves - 1] =
        bound > rollout_current_wave_bound(s) ? bound : rollout_current_wave_bound(s);
    rollout_start_tracking_processes(s, x->f, x->f->wall_ms, x->arena);
    struct rollout_counts k = rollout_count_client_groups_by_status(s, x->f->census);
    rollout_state_set_client_group_counts(s, &k);
    s->roster.populated = k.intact;
    s->skip = false;
    continue_rollout(x);
    return true;
}

static void set_goal(struct step_context *x, int64_t goal)
{
    int64_t stop = rollout_find_pause_bucket(&x->r->plan, x->s, x->f->census, x->arena);
    x->s->goal = stop < goal ? stop : goal;
    x->s->final_goal = stop < goal ? goal : 0;
}

/* Resumes a wave that was paused partway, and lets it grow to its full size.
 *
 * A wave pauses so that it does not skip an earlier wave's share in some environment. For example,
 * an environment had no clients during the 10% wave, but has some now. The 50% wave then pauses at
 * 10% of that environment's clients, so that they can be observed first. */
static bool continue_wave(struct step_context *x)
{
    set_goal(x, x->s->final_goal);
    fill_wave(x);
    return true;
}

/* Uses the clients that another region has chosen for the next wave, as given in its report.
 * Returns the hash threshold that covers them. Returns 0 if the report is outdated, or if the wave
 * matches no client in that region. */
static int64_t adopt_wave(struct step_context *x, const struct rollout_region_report *report)
{
    if (report->wave != (int64_t)x->s->n_waves || report->bound != rollout_current_wave_bound(x->s))
        return 0;
    if (report->goal && report->selection)
        x->s->selection = *report->selection;
    return report->goal;
}

/* Adds the other regions' canaries to the next wave. Each region's report can name one canary,
 * which is a client group that sends acknowledgements.
 *
 * `goal` is the threshold below which a client group's hash must be for the wave to include it.
 * Returns `goal`, raised if necessary so that the canaries are below it too. */
static int64_t pick_remote_canaries(struct step_context *x, int64_t goal)
{
    struct rollout_selection *all = &x->s->selection;
    size_t wave = x->s->n_waves;
    for (size_t i = 0; i < x->f->n_regions && all->limits[wave]; i++) {
        const struct rollout_region_report *report = &x->f->regions[i];
        if (report->wave != (int64_t)wave || !report->canary || all->n_picks == ROLLOUT_PICKS_MAX)
            continue;
        all->picks[all->n_picks++] =
            (struct rollout_pick){ (uint32_t)wave, (uint32_t)(report->canary - 1) };
        goal = report->canary > goal ? report->canary : goal;
    }
    return goal;
}

/* True if the wave names regions, and none of them takes part, because they are lost or removed. */
static bool is_for_absent_regions(const struct rollout_inputs *f, const struct rollout_wave *w)
{
    const struct jdoc *want = jdoc_get(w->where, "region");
    bool absent = want && f->region.len && !rollout_label_matches(want, f->region);
    for (size_t i = 0; absent && i < f->n_regions; i++)
        absent = !rollout_label_matches(want, f->regions[i].tally.name);
    return absent;
}

static bool open_wave(struct step_context *x)
{
    const struct rollout_plan *p = &x->r->plan;
    struct rollout_state *s = x->s;
    CHECK(s->n_waves < p->n_waves);
    const struct rollout_wave *w = &p->waves[s->n_waves];
    int64_t goal = rollout_select_next_wave_clients(p, s, x->f->census, x->arena);
    for (size_t i = 0; i < x->f->n_regions && !goal; i++)
        goal = adopt_wave(x, &x->f->regions[i]);
    /* The first wave is never passed over, because nobody has tried the values yet. */
    if (!goal && !s->skip && !(s->n_waves && is_for_absent_regions(x->f, w)))
        return rollout_put_on_hold_for_gate(
            s, "wave", SPAN("no connected client matches the next wave"), x->f->wall_ms);
    goal = pick_remote_canaries(x, goal);
    s->bounds[s->n_waves++] = 0;
    set_goal(x, goal ? goal
                     : ROLLOUT_BOUND_ALL * rollout_wave_target_fraction_of_users(w) /
                           ROLLOUT_SHARE_SCALE);
    s->n_approvals = 0;
    enter_phase(x, ROLLOUT_GOING, "wave", rollout_wave_name(w, x->arena));
    fill_wave(x);
    return true;
}

/* Selects the clients of the rollout's current wave again, as if the wave started now. Clients that
 * are already in the wave stay in it. Stores the resulting state in *grown. Returns false if no
 * client is added. */
static bool reselect_wave(const struct step_context *x, struct rollout_state *grown)
{
    int64_t bound = rollout_current_wave_bound(x->s);
    struct rollout_census intact = rollout_trial_intact_clients(x->s, x->f->census, x->arena);
    *grown = *x->s;
    grown->n_waves--;
    grown->goal = rollout_select_next_wave_clients(&x->r->plan, grown, &intact, x->arena);
    /* Always raise the wave's hash threshold (`bound`) by at least 1, even if it already covers the
     * added clients. Timers, guards and other regions watch the threshold to detect that the wave
     * has gained clients. */
    if (grown->goal <= bound)
        grown->goal = bound + 1;
    grown->bounds[grown->n_waves++] = grown->goal;
    return grown->goal <= ROLLOUT_BOUND_ALL &&
           rollout_count_client_groups_by_status(grown, x->f->census).in > x->k->in;
}

/* When the current wave's clients have left, other clients are added to replace them. This function
 * limits how many of these replacements restart at once. `grown` is the rollout's state with all
 * replacements added. Returns its client selection, minus the replacements that must wait.
 *
 * A wave normally paces restarts by raising its hash threshold slowly. That is not enough here,
 * because a replacement's hash may already be below the threshold. */
static struct rollout_selection limit_refill(const struct step_context *x,
                                             struct rollout_state grown)
{
    const struct rollout_selection *old = &x->s->selection;
    struct rollout_selection kept = grown.selection;
    size_t wave = grown.n_waves - 1;
    int64_t bound = x->s->bounds[wave];
    grown.bounds[wave] = 0;
    int64_t paced = rollout_cap_wave_restarts(&x->r->plan, &grown, x->f->census, x->arena);
    if (paced >= bound || !(old->limited >> wave & 1))
        return kept;
    if (kept.limits[wave] > paced)
        kept.limits[wave] = paced > old->limits[wave] ? paced : old->limits[wave];
    kept.n_picks = old->n_picks;
    for (size_t i = old->n_picks; i < grown.selection.n_picks; i++) {
        struct rollout_pick pick = grown.selection.picks[i];
        if (pick.bucket < paced || pick.bucket >= bound)
            kept.picks[kept.n_picks++] = pick;
    }
    return kept;
}

/* Handles a wave that has no intact client group left, and so cannot show that the new values work.
 * If its clients shut down cleanly, other clients are added. Otherwise the rollout is put on hold.
 * The gate for clients limits how often this happens (trial.c). */
static bool refill_wave(struct step_context *x)
{
    struct rollout_state *s = x->s;
    struct rollout_state grown;
    if (!s->roster.vacated || !reselect_wave(x, &grown)) {
        struct rollout_gate_result *clients = &x->m->gates[ROLLOUT_CLIENTS];
        *clients = rollout_make_gate_result(
            ROLLOUT_HOLDS, "no unit of this wave is %s%s%s", x->k->newest ? "intact" : "left",
            x->k->suspects ? ": " : "", x->k->suspects ? clients->why : "");
        return rollout_put_on_hold_for_gate(
            s, "wave", arena_copy(x->arena, span_text(clients->why)), x->f->wall_ms);
    }
    rollout_trial_note_refill(s, x->arena);
    s->selection = limit_refill(x, grown);
    set_goal(x, grown.goal);
    return fill_wave(x);
}

/* True if something other than missing client acknowledgements blocks the rollout: an unresponsive
 * member, another region's report, or a gate. It is called only for a wave whose clients send no
 * acknowledgements.
 *
 * Prometheus gates that use the host lists $in or $out are ignored until some host runs the new
 * values, because they cannot have a result earlier. */
static bool is_blocked_besides_silence(const struct step_context *x)
{
    if (x->f->census->silent.len ||
        rollout_evaluate_gates_across_regions(x->r, x->f, 0).verdict != ROLLOUT_GOOD)
        return true;
    for (size_t i = ROLLOUT_HEALTH; i < ROLLOUT_BUILTIN_GATES + x->r->plan.n_gates; i++) {
        enum rollout_verdict v = verdict_at(x, i, false);
        bool moot = kind_at(x->r, i) == ROLLOUT_QUERY && !x->k->running &&
                    rollout_promql_uses_host_list_variables(
                        x->r->plan.gates[i - ROLLOUT_BUILTIN_GATES].text);
        if (!moot && (v == ROLLOUT_HOLDS || v == ROLLOUT_PENDING))
            return true;
    }
    return false;
}

/* Keeps a wave from waiting for polling clients that have exited. Polling clients cannot announce
 * their shutdown, so they stay in the census after they exit.
 *
 * If the wave has only polling clients and none has read the new values, this function adds clients
 * that send acknowledgements. Returns true if it added any. */
static bool replace_departed_pollers(struct step_context *x)
{
    if (!x->k->wave_untried || is_blocked_besides_silence(x))
        return false;
    struct rollout_state grown;
    if (!reselect_wave(x, &grown) ||
        rollout_count_client_groups_by_status(&grown, x->f->census).wave_silent)
        return false;
    x->s->selection = grown.selection;
    set_goal(x, grown.goal);
    return true;
}

/* Starts the wave's observation period (bake time) over if:
 * - A client with the new values has restarted, in any region. It must show that it can run for a
 *   whole period.
 * - A region cannot send its report. The period must not end before that region has had a chance to
 *   report a failure.
 * - The wave is empty, or too many of its clients have ended. */
static void rebake_after_restarts(struct step_context *x)
{
    uint32_t rebakes = x->s->roster.rebakes;
    for (size_t i = 0; i < x->f->n_regions; i++) {
        rebakes += x->f->regions[i].roster.rebakes;
        if (x->f->regions[i].blocked)
            x->m->baking_ms = 0;
    }
    if (rebakes != x->m->rebakes || x->m->empty_ms || x->m->doubt_ms)
        x->m->baking_ms = 0;
    x->m->rebakes = rebakes;
}

/* Resets the timers when a wave starts or grows, because earlier observations say nothing about the
 * newly added clients. */
static void sync_with_wave(const struct rollout *r, struct rollout_leader_state *m, int64_t now_ms)
{
    if (m->seen_ms && m->n_waves == r->state.n_waves &&
        m->bound == rollout_current_wave_bound(&r->state))
        return;
    m->n_waves = r->state.n_waves;
    m->bound = rollout_current_wave_bound(&r->state);
    m->seen_ms = now_ms;
    m->baking_ms = m->pending_ms = 0;
    memset(m->requested_ms, 0, sizeof(m->requested_ms));
}

static void begin_baking(struct rollout_leader_state *m, int64_t now_ms)
{
    if (!m->baking_ms && !m->empty_ms && m->gates[ROLLOUT_CLIENTS].verdict == ROLLOUT_GOOD)
        m->baking_ms = now_ms;
}

/* Logs that an operator ends the wave before a metric has a verdict. */
static void log_missing_verdict(struct step_context *x)
{
    for (size_t i = 0; i < x->r->plan.n_gates; i++) {
        const struct rollout_gate *g = &x->r->plan.gates[i];
        enum rollout_verdict v = x->m->gates[ROLLOUT_BUILTIN_GATES + i].verdict;
        if (g->kind == ROLLOUT_METRIC && (v == ROLLOUT_PENDING || v == ROLLOUT_HOLDS)) {
            enter_phase(x, ROLLOUT_GOING, "unjudged",
                        arena_format(x->arena, "wave %zu ended without a verdict on %.*s",
                                     x->s->n_waves, SPAN_ARG(g->text)));
            return;
        }
    }
}

static bool advance_after_bake(struct step_context *x)
{
    const struct rollout_plan *p = &x->r->plan;
    const struct rollout_state *s = x->s;
    if (s->skip && s->n_waves && !s->final_goal)
        log_missing_verdict(x);
    if (s->n_waves == p->n_waves && !s->final_goal)
        return enter_phase(x, ROLLOUT_DONE, "done", "");
    if (!s->skip && !rollout_time_is_within_allowed_hours(p->hours, x->f->wall_ms))
        return wait_for(x, arena_format(x->arena, "for %.*s UTC", SPAN_ARG(p->hours)));
    return s->final_goal ? continue_wave(x) : open_wave(x);
}

static bool advance(struct step_context *x)
{
    struct rollout_state *s = x->s;
    bool full = !s->n_waves || rollout_current_wave_bound(s) >= s->goal, writes;
    if (x->f->ahead && !s->skip)
        return wait_for(x, arena_format(x->arena, "for rollout %lld", (long long)x->f->ahead));
    if (replace_departed_pollers(x))
        return fill_wave(x);
    if (full)
        begin_baking(x->m, x->f->now_ms);
    bool baked = full && (s->skip || x->f->now_ms >= bake_end_ms(x->r, x->m));
    if (is_blocked(x, baked && !s->final_goal, &writes))
        return writes;
    if (x->m->empty_ms && !s->skip)
        return refill_wave(x);
    if (!full)
        return fill_wave(x);
    if (!baked && measures_past(x->r))
        return wait_for(x, "for outcomes with the old values, to compare each host with its past");
    return baked ? advance_after_bake(x) : continue_rollout(x);
}

/* True while the first outcomes of unchanged hosts may still be on their way. Without them, a
 * general outage looks like harm. */
static bool awaits_unchanged_hosts(const struct step_context *x)
{
    bool exist = x->k->units > x->k->in;
    for (size_t i = 0; i < x->f->n_regions; i++)
        exist |= x->f->regions[i].tally.units > x->f->regions[i].tally.in;
    return exist &&
           x->f->now_ms - x->m->seen_ms < FIRST_OUTCOMES_INTERVALS * x->f->outcome_interval_ms;
}

static void judge_metrics(struct step_context *x)
{
    for (size_t i = 0; i < x->r->plan.n_gates; i++) {
        struct outcome_judgement j;
        if (x->r->plan.gates[i].kind != ROLLOUT_METRIC)
            continue;
        bool by_hosts = rollout_judge_metric(x->r, i, x->f->outcomes, &j).compares == OUTCOME_HOSTS;
        if (j.verdict == OUTCOME_BREAKS && by_hosts && !j.control.count &&
            awaits_unchanged_hosts(x))
            x->unconfirmed |= 1U << (ROLLOUT_BUILTIN_GATES + i);
        x->m->gates[ROLLOUT_BUILTIN_GATES + i] = rollout_metric_gate_result(&j);
    }
}

bool rollout_compute_next_state(const struct rollout *r, struct rollout_leader_state *leader,
                                const struct rollout_inputs *inputs, struct arena *arena,
                                struct rollout_state *next)
{
    CHECK(r->state.phase < ROLLOUT_DONE && inputs->now_ms > 0);
    *next = r->state;
    sync_with_wave(r, leader, inputs->now_ms);
    bool changed = rollout_update_tracked_processes(
        &r->plan, next, inputs, rollout_census_interval_ms(leader, inputs->now_ms), arena);
    struct rollout_counts k = rollout_count_client_groups_by_status(next, inputs->census);
    struct step_context x = { r, leader, inputs, arena, next, &k, 0 };
    if (rollout_wave_lacks_canary(&r->plan, next, inputs->census, arena))
        k.intact = 0; /* The units of one application do not vouch for another. */
    rollout_evaluate_local_gates(r, next, leader, inputs, &k);
    judge_metrics(&x);
    rebake_after_restarts(&x);
    struct span gate = SPAN_NONE;
    const char *why = rollback_reason(&x, &gate);
    if (!why)
        return (next->phase != ROLLOUT_PAUSED && advance(&x)) || changed;
    enter_phase(&x, ROLLOUT_UNDONE, "undone", why);
    next->gate = gate;
    return true;
}

struct span rollout_format_gate_status(const struct rollout *r,
                                       const struct rollout_leader_state *leader, int64_t now_ms,
                                       struct arena *arena)
{
    struct buf b;
    struct jsonw w = { .out = &b };
    buf_open(&b, arena->alloc);
    jsonw_object(&w);
    if (leader->baking_ms && leader->n_waves == r->state.n_waves &&
        (leader->n_waves || measures_past(r)))
        jsonw_put_number(&w, "bake_left_ms",
                         bake_end_ms(r, leader) > now_ms ? bake_end_ms(r, leader) - now_ms : 0);
    jsonw_put_array(&w, "gates");
    for (size_t i = 0; i < ROLLOUT_BUILTIN_GATES + r->plan.n_gates; i++) {
        jsonw_object(&w);
        jsonw_put_text_if_set(&w, "verdict",
                              span_text(rollout_verdict_name(leader->gates[i].verdict)));
        jsonw_put_text_if_set(&w, "why", span_text(leader->gates[i].why));
        jsonw_object_end(&w);
    }
    jsonw_array_end(&w);
    jsonw_object_end(&w);
    return arena_take(arena, &b);
}
