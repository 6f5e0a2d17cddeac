/* The state of a rollout: its stored form, and the operator commands that change it. */
#include "base/text.h"
#include "core/rollout/rollout_int.h"

const char *rollout_phase_name(enum rollout_phase phase)
{
    static const char *const names[ROLLOUT_PHASES] = { "waiting", "going", "held",
                                                       "paused",  "done",  "undone" };
    return names[phase];
}

static bool read_lists(const struct jdoc *o, struct rollout_state *s)
{
    const struct jdoc *bounds = rollout_get_json_list_field(o, "bounds"),
                      *log = rollout_get_json_list_field(o, "log");
    const struct jdoc *approvals = rollout_get_json_list_field(o, "approvals");
    if (bounds->n > ROLLOUT_ALL_WAVES_MAX || log->n > ROLLOUT_LOG_MAX ||
        approvals->n > ROLLOUT_APPROVALS_MAX)
        return false;
    for (; s->n_waves < bounds->n; s->n_waves++)
        if (!rollout_parse_int_in_range(&bounds->items[s->n_waves], 0, ROLLOUT_BOUND_ALL,
                                        &s->bounds[s->n_waves]))
            return false;
    for (; s->n_approvals < approvals->n; s->n_approvals++) {
        if (approvals->items[s->n_approvals].type != JDOC_STRING)
            return false;
        s->approvals[s->n_approvals] = approvals->items[s->n_approvals].text;
    }
    for (; s->n_log < log->n; s->n_log++) {
        const struct jdoc *e = &log->items[s->n_log];
        s->log[s->n_log] =
            (struct rollout_event){ .at_ms = rollout_get_json_number_field(e, "at_ms"),
                                    .wave = rollout_get_json_number_field(e, "wave"),
                                    .by = jdoc_get_text(e, "by"),
                                    .what = jdoc_get_text(e, "what"),
                                    .why = jdoc_get_text(e, "why") };
    }
    return true;
}

bool rollout_state_decode(struct span text, struct arena *arena, struct rollout_state *out)
{
    const struct jdoc *o = rollout_parse_json_object(text, arena);
    *out = (struct rollout_state){ .goal = rollout_get_json_number_field(o, "goal"),
                                   .final_goal = rollout_get_json_number_field(o, "final_goal"),
                                   .units = rollout_get_json_number_field(o, "units"),
                                   .others = rollout_get_json_number_field(o, "others"),
                                   .roster = rollout_read_tracked_processes_json(o, arena),
                                   .since_ms = rollout_get_json_number_field(o, "since_ms"),
                                   .why = jdoc_get_text(o, "why"),
                                   .gate = jdoc_get_text(o, "gate"),
                                   .skip = jdoc_get_bool(o, "skip") };
    while (out->phase < ROLLOUT_PHASES &&
           !span_is(jdoc_get_text(o, "state"), rollout_phase_name(out->phase)))
        out->phase++;
    out->roster.populated = out->roster.populated && rollout_get_json_list_field(o, "bounds")->n;
    return out->phase < ROLLOUT_PHASES && out->goal <= ROLLOUT_BOUND_ALL &&
           out->final_goal <= ROLLOUT_BOUND_ALL &&
           (!out->final_goal || rollout_get_json_list_field(o, "bounds")->n) &&
           out->units <= INT32_MAX && out->others <= INT32_MAX && read_lists(o, out) &&
           rollout_decode_client_selection_json(o, &out->selection);
}

struct span rollout_state_encode(const struct rollout_state *s, struct arena *arena)
{
    struct buf b;
    struct jsonw w = { .out = &b };
    buf_open(&b, arena->alloc);
    jsonw_object(&w);
    /* The "state" field must come first, because rollout_encoded_state_is_finished checks only the
     * start of the text. */
    jsonw_put_text_if_set(&w, "state", span_text(rollout_phase_name(s->phase)));
    jsonw_put_array(&w, "bounds");
    for (size_t i = 0; i < s->n_waves; i++)
        jsonw_number(&w, s->bounds[i]);
    jsonw_array_end(&w);
    rollout_encode_client_selection_json(&w, &s->selection);
    jsonw_put_number_if_set(&w, "goal", s->goal);
    jsonw_put_number_if_set(&w, "final_goal", s->final_goal);
    jsonw_put_number_if_set(&w, "units", s->units);
    jsonw_put_number_if_set(&w, "others", s->others);
    jsonw_put_number_if_set(&w, "since_ms", s->since_ms);
    jsonw_put_text_if_set(&w, "why", s->why);
    jsonw_put_text_if_set(&w, "gate", s->gate);
    rollout_write_json_field_if_true(&w, "skip", s->skip);
    jsonw_put_array(&w, "approvals");
    for (size_t i = 0; i < s->n_approvals; i++)
        jsonw_text(&w, s->approvals[i]);
    jsonw_array_end(&w);
    jsonw_put_array(&w, "log");
    for (const struct rollout_event *e = s->log; e < s->log + s->n_log; e++) {
        jsonw_object(&w);
        jsonw_put_number_if_set(&w, "at_ms", e->at_ms);
        jsonw_put_number_if_set(&w, "wave", e->wave);
        jsonw_put_text_if_set(&w, "by", e->by);
        jsonw_put_text_if_set(&w, "what", e->what);
        jsonw_put_text_if_set(&w, "why", e->why);
        jsonw_object_end(&w);
    }
    jsonw_array_end(&w);
    rollout_write_tracked_processes_json(&w, &s->roster, s->phase >= ROLLOUT_DONE);
    jsonw_object_end(&w);
    return arena_take(arena, &b);
}

bool rollout_encoded_state_is_finished(struct span state)
{
    return span_starts(state, SPAN("{\"state\":\"done\"")) ||
           span_starts(state, SPAN("{\"state\":\"undone\""));
}

int64_t rollout_stalled_ms(const struct rollout_state *s, int64_t wall_ms)
{
    if (s->phase != ROLLOUT_HELD && s->phase != ROLLOUT_PAUSED)
        return -1;
    return wall_ms > s->since_ms ? wall_ms - s->since_ms : 0;
}

/* Appends an event to the rollout's log. A full log first drops its oldest "held" or "continued"
 * event, because a flapping gate produces many of those. If it has none, it drops its second event.
 * The first event is always kept. */
static void log_event(struct rollout_state *s, struct rollout_event event)
{
    if (s->n_log == ROLLOUT_LOG_MAX) {
        size_t at = 1;
        while (at < s->n_log && !span_is(s->log[at].what, "held") &&
               !span_is(s->log[at].what, "continued"))
            at++;
        at = at < s->n_log ? at : 1;
        memmove(s->log + at, s->log + at + 1, (--s->n_log - at) * sizeof(*s->log));
    }
    event.wave = (int64_t)s->n_waves;
    event.why = utf8_truncate(event.why, ROLLOUT_WHY_MAX);
    s->log[s->n_log++] = event;
}

void rollout_enter_phase(struct rollout_state *s, enum rollout_phase phase,
                         struct rollout_event event)
{
    if (phase != s->phase || !s->since_ms)
        s->since_ms = event.at_ms;
    s->phase = phase;
    s->why = phase == ROLLOUT_GOING ? SPAN_NONE : event.why;
    s->gate = SPAN_NONE;
    log_event(s, event);
}

/* True if `why` should replace the stored explanation of why the rollout is on hold. Updates are
 * rate-limited, because the text can contain a measurement that changes with every poll. */
static bool reason_needs_update(const struct rollout_state *s, struct span why, int64_t wall_ms)
{
    int64_t logged_ms = s->n_log ? s->log[s->n_log - 1].at_ms : 0;
    return !span_equal(s->why, why) &&
           (wall_ms < logged_ms || wall_ms - logged_ms >= ROLLOUT_REASON_INTERVAL_MS);
}

bool rollout_put_on_hold_for_gate(struct rollout_state *s, const char *gate, struct span why,
                                  int64_t wall_ms)
{
    if (s->phase == ROLLOUT_HELD && span_is(s->gate, gate) && !reason_needs_update(s, why, wall_ms))
        return false;
    rollout_enter_phase(
        s, ROLLOUT_HELD,
        (struct rollout_event){ .at_ms = wall_ms, .what = SPAN("held"), .why = why });
    s->gate = span_text(gate);
    return true;
}

/* ---- operator commands ---- */

static bool lacks_approval(const struct rollout *r)
{
    return r->state.n_waves < r->plan.n_waves &&
           (int64_t)r->state.n_approvals < rollout_approvals_needed(&r->plan);
}

/* Adds the approval of user `by` to the rollout's state. Returns why it is refused, or NULL.
 * Without authentication `by` is empty, so self-approvals and repeated approvals cannot be detected
 * and are accepted. */
static const char *approve(const struct rollout *r, struct span by, struct rollout_state *s)
{
    if (!lacks_approval(r))
        return "it needs no approval now";
    if (by.len && span_equal(by, r->author))
        return "the person who started a rollout cannot approve it";
    for (size_t i = 0; i < s->n_approvals && by.len; i++)
        if (span_equal(s->approvals[i], by))
            return "you have approved this wave already";
    s->approvals[s->n_approvals++] = by;
    return NULL;
}

const char *rollout_apply_command(const struct rollout *r, enum rollout_verb verb,
                                  struct rollout_event event, struct rollout_state *next)
{
    static const char *const words[] = { "paused", "resumed", "approved", "skipped", "undone" };
    struct span by = event.by;
    bool paused = r->state.phase == ROLLOUT_PAUSED;
    *next = r->state;
    event.what = span_text(words[verb]);
    event.by = by.len ? by : SPAN("anonymous");
    if (next->phase >= ROLLOUT_DONE)
        return next->phase == ROLLOUT_DONE ? "it is done: use confman rollback to go back"
                                           : "it is rolled back already";
    switch (verb) {
    case ROLLOUT_PAUSE:
        rollout_enter_phase(next, ROLLOUT_PAUSED, event);
        return paused ? "it is paused already" : NULL;
    case ROLLOUT_RESUME:
        rollout_enter_phase(next, ROLLOUT_GOING, event);
        return paused ? NULL : "it is not paused";
    case ROLLOUT_APPROVE:
        log_event(next, event);
        return approve(r, by, next);
    case ROLLOUT_NEXT:
        next->skip = true;
        log_event(next, event);
        if (paused)
            return "it is paused: resume it first";
        /* If the transaction for a rollout's next step is refused, the rollout is held at a gate
         * named "write". An operator cannot skip that gate. The first request to skip is still
         * accepted, because it makes the leader check the guards again, and they may pass now.
         * Further requests are refused. */
        if (r->state.skip && next->phase == ROLLOUT_HELD && span_is(next->gate, "write"))
            return "its next step is refused, and that cannot be skipped: confman rollout status "
                   "shows the reason";
        return lacks_approval(r) ? "the next wave needs an approval, which cannot be skipped"
                                 : NULL;
    case ROLLOUT_ABORT:
        event.why = event.why.len ? event.why : SPAN("aborted");
        rollout_enter_phase(next, ROLLOUT_UNDONE, event);
        return NULL;
    }
    UNREACHABLE("a verb");
}
