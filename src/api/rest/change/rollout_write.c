/* Encodes the responses of /v1/rollouts. */
#include "api/rest/change/change.h"
#include "api/rest/change/rollout.h"
#include "core/rollout/client_error.h"

enum { ZONES_LISTED_MAX = 64, CLIENTS_NAMED_MAX = 100 };

/* ---- one rollout ---- */

static bool may_read(const void *context, struct span key, struct span end)
{
    return config_authorize_read(context, key, end) == ERR_OK;
}

void rollout_write_redacted_reason(struct jsonw *w, const struct rest_call *call, const char *name,
                                   struct span text, struct arena *arena)
{
    jsonw_put_text_if_set(
        w, name, client_error_redact_unless_authorized(text, may_read, call->world, arena));
}

static void head_write(struct jsonw *w, const struct rest_call *call, const struct rollout *r,
                       struct arena *arena)
{
    const struct rollout_state *s = &r->state;
    jsonw_put_number(w, "id", r->id);
    jsonw_put_text_if_set(w, "state", span_text(rollout_phase_name(s->phase)));
    rollout_write_redacted_reason(w, call, "why", s->why, arena);
    jsonw_put_text_if_set(w, "gate", s->gate);
    jsonw_put_time(w, "since", s->since_ms);
    if (rollout_stalled_ms(s, call->now_ms) >= ROLLOUT_OVERDUE_MS)
        jsonw_put_bool(w, "overdue", true);
    jsonw_put_bool_if_set(w, "superseded", r->overtaken.len);
    jsonw_put_bool_if_set(w, "stopped_here", r->stopped);
    jsonw_put_number(w, "wave", (int64_t)s->n_waves);
    jsonw_put_number(w, "wave_count", (int64_t)r->plan.n_waves);
    jsonw_put_time(w, "started_at", r->started_ms);
    jsonw_put_text_if_set(w, "started_by", r->author.len ? r->author : SPAN("anonymous"));
    rollout_settings_write_json(w, &r->plan);
}

static void value_write(struct jsonw *w, const char *name, struct span value, uint8_t type)
{
    if (w->out->len + value.len <= CHANGE_ANSWER_BYTES_MAX) {
        jsonw_name(w, name);
        config_write_value_as_json(w, value, type);
    }
}

/* Writes the old and new value of one key in a rollout. The old value is omitted if the key's
 * history no longer has it. In a dry run the new value is not in the store, and is passed in
 * `unstored`. */
static void values_write(struct jsonw *w, const struct rollout *r, const struct rollout_change *c,
                         const struct change *unstored, const struct kv *kv)
{
    struct keys_buffer key_buffer;
    const struct kv_version *v = NULL;
    int64_t revision = c->version ? kv_revision_of(kv, c->key, c->version) : 0;
    if (revision && kv_versions(kv, c->key, revision, &v, 1) && rollout_value_checksum(v) == c->crc)
        value_write(w, "from", kv_value(v), v->type);
    v = kv_get(kv, rollout_build_staged_value_key(r->id, false, c->key, &key_buffer), 0);
    if (unstored && !c->deletes)
        value_write(w, "to", unstored->value, unstored->type);
    else if (v && !unstored)
        value_write(w, "to", kv_value(v), v->type);
}

/* Writes the field "inherited" for a config that the rollout creates. The field shows the parent
 * environment's value, which the new config overrides. If the rollout has ended, the value is read
 * as of the rollout's start. The field is omitted if the caller may not read the value. */
static void inherited_write(struct jsonw *w, const struct rest_call *call, const struct rollout *r,
                            const struct rollout_change *c, const struct kv *kv,
                            struct arena *arena)
{
    bool ended = r->state.phase == ROLLOUT_DONE || r->state.phase == ROLLOUT_UNDONE;
    int64_t revision = ended ? r->plan_revision : 0;
    if (ended && revision < kv_compact_revision(kv))
        return;
    struct span own, key, chain[ENVIRONMENT_LEVELS_MAX];
    config_split_key(c->key, &own, &key);
    size_t n = environment_load_ancestry(kv, own, revision, arena, chain);
    for (size_t i = 1; i < n; i++) {
        struct span inherited = config_build_store_key(arena, chain[i], key);
        const struct kv_version *v = kv_get(kv, inherited, revision);
        if (!v)
            continue;
        if (may_read(call->world, inherited, SPAN_NONE)) {
            jsonw_put_text(w, "inherited_from", chain[i]);
            value_write(w, "inherited", kv_value(v), v->type);
        }
        return;
    }
}

/* Writes the rollout's "changes" array. If `kv` is NULL, the old and new values are omitted. */
static void changes_write(struct jsonw *w, const struct rest_call *call, const struct rollout *r,
                          const struct kv *kv, struct arena *arena)
{
    const struct change *unstored = kv && call->dry_run ? call->rollout->start.set->items : NULL;
    jsonw_put_array(w, "changes");
    for (size_t i = 0; i < r->plan.n_changes; i++) {
        const struct rollout_change *c = &r->plan.changes[i];
        jsonw_object(w);
        change_encode_key_json_fields(w, c->key);
        jsonw_put_text_if_set(w, "op", c->deletes ? SPAN("delete") : SPAN("set"));
        jsonw_put_number(w, "version", c->version);
        if (kv)
            values_write(w, r, c, unstored ? &unstored[i] : NULL, kv);
        if (kv && !c->version && !c->flag)
            inherited_write(w, call, r, c, kv, arena);
        jsonw_object_end(w);
    }
    jsonw_array_end(w);
}

static void tally_write(struct jsonw *w, const struct rollout_client_group_counts *t)
{
    jsonw_put_number(w, "units", t->units);
    jsonw_put_number(w, "in", t->in);
    jsonw_put_number(w, "running", t->running);
    jsonw_put_number(w, "failed", t->failed);
}

static void waves_write(struct jsonw *w, const struct rollout *r, const struct rollout_census *c,
                        struct arena *arena)
{
    static const char *const compared[] = {
        [OUTCOME_NOTHING] = "nothing", [OUTCOME_USERS] = "users", [OUTCOME_HOSTS] = "hosts"
    };
    struct rollout_client_group_counts tallies[ROLLOUT_ALL_WAVES_MAX];
    if (c)
        rollout_count_client_groups_per_wave(&r->plan, &r->state, c, arena, tallies);
    jsonw_put_array(w, "waves");
    for (size_t i = 0; i < r->plan.n_waves; i++) {
        jsonw_object(w);
        jsonw_put_text_if_set(w, "name", span_text(rollout_wave_name(&r->plan.waves[i], arena)));
        rollout_wave_write_json(w, &r->plan.waves[i]);
        if (rollout_count_metrics(&r->plan))
            jsonw_put_string(w, "compares",
                             compared[rollout_wave_comparison(&r->plan, i + 1).kind]);
        if (c && !r->plan.waves[i].flags)
            tally_write(w, &tallies[i]);
        jsonw_object_end(w);
    }
    jsonw_array_end(w);
}

static void name_write(struct jsonw *w, const struct rollout_client *c)
{
    jsonw_put_text_if_set(w, "client", c->client);
    jsonw_put_text_if_set(w, "instance", c->instance);
    jsonw_put_text_if_set(w, "host", c->host);
    jsonw_put_text_if_set(w, "zone", c->zone);
}

static void canaries_write(struct jsonw *w, const struct rollout *r, const struct rollout_census *c,
                           struct arena *arena)
{
    const struct rollout_client *all[CLIENTS_NAMED_MAX];
    size_t n = rollout_list_canaries(&r->plan, &r->state, c, arena, all, CLIENTS_NAMED_MAX);
    jsonw_put_array(w, "canaries");
    for (size_t i = 0; i < n && i < CLIENTS_NAMED_MAX; i++) {
        jsonw_object(w);
        name_write(w, all[i]);
        jsonw_object_end(w);
    }
    jsonw_array_end(w);
}

static const char *client_state(uint32_t flags)
{
    if (flags & ROLLOUT_FAILED)
        return "failed";
    if (flags & ROLLOUT_CRITICAL)
        return "critical";
    if (flags & ROLLOUT_IS_GONE)
        return flags & ROLLOUT_LEFT ? "left" : "gone";
    if (!(flags & ROLLOUT_DELIVERED))
        return "waiting";
    if (flags & ROLLOUT_NEEDS_RESTART)
        return "needs_restart";
    if (flags & ROLLOUT_IS_SILENT)
        return "silent";
    return flags & ROLLOUT_ACKED ? "running" : "behind";
}

/* After a rollback, only the clients that still run the new values are listed. Otherwise, only the
 * processes that had ended before the start are left out. */
static bool is_listed(const struct rollout *r, const struct rollout_client *c, int64_t now_ms)
{
    return c->flags & ROLLOUT_DELIVERED ||
           (r->state.phase != ROLLOUT_UNDONE &&
            (!(c->flags & ROLLOUT_IS_GONE) || c->gone_ms < now_ms - r->started_ms));
}

static void client_write(struct jsonw *w, const struct rest_call *call, const struct rollout *r,
                         const struct rollout_client *c, struct arena *arena)
{
    jsonw_object(w);
    name_write(w, c);
    jsonw_put_string(w, "has", c->flags & ROLLOUT_DELIVERED ? "new" : "old");
    jsonw_put_string(w, "state", client_state(c->flags));
    rollout_write_redacted_reason(w, call, "error", c->error, arena);
    jsonw_put_text_if_set(w, "reporter", c->user);
    jsonw_put_number_if_set(w, "wave", (int64_t)rollout_first_wave_for_client(&r->state, c->place));
    jsonw_put_bool(w, "connected", !(c->flags & (ROLLOUT_IS_GONE | ROLLOUT_POLLS)));
    if (c->flags & ROLLOUT_POLLS)
        jsonw_put_bool(w, "polls", true);
    const struct rollout_process *p = rollout_find_tracked_process(&r->state.roster, c);
    jsonw_put_number_if_set(w, "restarts", p ? p->restarts : 0);
    jsonw_put_number_if_set(w, "disconnects", p ? p->disconnects : 0);
    jsonw_object_end(w);
}

/* Writes a page of the clients as fields of an open object. */
static void client_page_write(struct jsonw *w, const struct rest_call *call,
                              const struct rollout *r, const struct rollout_census *census,
                              int64_t offset, int64_t limit, struct arena *arena)
{
    int64_t total = 0;
    jsonw_put_array(w, "items");
    for (size_t i = 0; i < census->n; i++)
        if (is_listed(r, &census->clients[i], call->now_ms) && total++ >= offset &&
            total - offset <= limit)
            client_write(w, call, r, &census->clients[i], arena);
    jsonw_array_end(w);
    if (offset < total - limit)
        jsonw_put_number(w, "next_offset", offset + limit);
    jsonw_put_number(w, "total", total);
    jsonw_put_text_if_set(w, "silent_member", census->silent);
}

static void clients_write(struct jsonw *w, const struct rollout *r, const struct rollout_census *c)
{
    struct rollout_counts k = rollout_count_client_groups_by_status(&r->state, c);
    struct rollout_client_group_counts zones[ZONES_LISTED_MAX];
    size_t n = rollout_count_client_groups_per_zone(&r->state, c, zones, ZONES_LISTED_MAX);
    jsonw_put_object(w, "clients");
    tally_write(w, &(struct rollout_client_group_counts){ SPAN_NONE, k.units, k.in, k.running,
                                                          k.failed + k.looping });
    jsonw_put_number(w, "silent", k.silent);
    jsonw_put_number(w, "away", k.away);
    jsonw_put_number(w, "polling", k.polling + k.others_polling);
    jsonw_put_number(w, "others", k.unnamed);
    jsonw_put_text_if_set(w, "silent_member", c->silent);
    jsonw_object_end(w);
    jsonw_put_array(w, "zones");
    for (size_t i = 0; i < n && n <= ZONES_LISTED_MAX; i++) {
        jsonw_object(w);
        jsonw_put_text_if_set(w, "name", zones[i].name);
        tally_write(w, &zones[i]);
        jsonw_object_end(w);
    }
    jsonw_array_end(w);
}

/* Writes how often client processes restarted or disconnected during a rollout: the totals, and
 * each process that did. */
static void roster_write(struct jsonw *w, const struct rollout_tracked_processes *r)
{
    jsonw_put_number(w, "restarts", r->restarts);
    jsonw_put_number(w, "disconnects", r->disconnects);
    jsonw_put_array(w, "unstable");
    for (size_t i = 0; i < r->n; i++) {
        const struct rollout_process *p = &r->items[i];
        if (!p->restarts && !p->disconnects && !rollout_process_ended_early(p))
            continue;
        jsonw_object(w);
        jsonw_put_text_if_set(w, "name", p->name);
        jsonw_put_number(w, "restarts", p->restarts);
        jsonw_put_number(w, "disconnects", p->disconnects);
        jsonw_put_bool(w, "crash_loop", p->streak >= ROLLOUT_CRASH_LOOP_RESTARTS);
        if (rollout_process_ended_early(p))
            jsonw_put_bool(w, "ended", true);
        jsonw_object_end(w);
    }
    jsonw_array_end(w);
}

static void regions_write(struct jsonw *w, const struct rollout_live_status *live)
{
    jsonw_put_array(w, "regions");
    for (size_t i = 0; i < live->n_regions; i++) {
        if (!live->regions[i].revision)
            continue;
        jsonw_object(w);
        jsonw_put_text_if_set(w, "name", live->regions[i].tally.name);
        tally_write(w, &live->regions[i].tally);
        roster_write(w, &live->regions[i].roster);
        jsonw_object_end(w);
    }
    jsonw_array_end(w);
}

static void copy_member(struct jsonw *w, const struct jdoc *o, const char *name)
{
    const struct jdoc *v = jdoc_get(o, name);
    if (v) {
        jsonw_name(w, name);
        config_write_jdoc_as_json(w, v);
    }
}

static struct outcome_question judge(const struct rollout *r, size_t gate,
                                     const struct rollout_live_status *live,
                                     struct outcome_judgement *j)
{
    struct outcome_question q = rollout_judge_metric(r, gate, live->outcomes, j);
    if (j->verdict == OUTCOME_PENDING && rollout_is_held_by_metric(&r->state))
        j->verdict = OUTCOME_HOLDS;
    return q;
}

static void outcomes_write(struct jsonw *w, const struct rollout *r,
                           const struct rollout_live_status *live)
{
    jsonw_put_array(w, "outcomes");
    for (size_t i = 0; i < r->plan.n_gates; i++) {
        struct outcome_judgement j;
        if (r->plan.gates[i].kind != ROLLOUT_METRIC)
            continue;
        struct outcome_question q = judge(r, i, live, &j);
        outcome_write_json(w, live->outcomes, &q, &j);
    }
    jsonw_array_end(w);
}

static void gates_write(struct jsonw *w, const struct rest_call *call, const struct rollout *r,
                        const struct rollout_live_status *live, struct arena *arena)
{
    struct jdoc *doc;
    struct jdoc_fault error;
    const struct jdoc *answers = NULL;
    if (jdoc_read(live->report, arena, &doc, &error) == ERR_OK && doc->type == JDOC_OBJECT) {
        copy_member(w, doc, "bake_left_ms");
        answers = jdoc_get(doc, "gates");
    }
    jsonw_put_array(w, "gates");
    for (size_t i = 0; i < ROLLOUT_BUILTIN_GATES + r->plan.n_gates; i++) {
        struct rollout_gate g = { .kind = (enum rollout_gate_kind)i };
        if (i >= ROLLOUT_BUILTIN_GATES)
            g = r->plan.gates[i - ROLLOUT_BUILTIN_GATES];
        jsonw_object(w);
        jsonw_put_text_if_set(w, "gate", span_text(rollout_gate_name(g.kind)));
        rollout_gate_write_json(w, &g);
        jsonw_put_bool_if_set(w, "always", g.metric.always);
        if (g.kind == ROLLOUT_METRIC && !call->dry_run) {
            struct outcome_judgement j;
            judge(r, i - ROLLOUT_BUILTIN_GATES, live, &j);
            jsonw_put_string(w, "verdict",
                             rollout_verdict_name(rollout_metric_gate_result(&j).verdict));
            jsonw_put_string(w, "why", j.why);
        } else if (jdoc_is(answers, JDOC_ARRAY) && i < answers->n) {
            copy_member(w, &answers->items[i], "verdict");
            rollout_write_redacted_reason(w, call, "why", jdoc_get_text(&answers->items[i], "why"),
                                          arena);
        }
        jsonw_object_end(w);
    }
    jsonw_array_end(w);
}

static void log_write(struct jsonw *w, const struct rest_call *call, const struct rollout_state *s,
                      struct arena *arena)
{
    jsonw_put_array(w, "log");
    for (const struct rollout_event *e = s->log; e < s->log + s->n_log; e++) {
        jsonw_object(w);
        jsonw_put_time(w, "time", e->at_ms);
        jsonw_put_number(w, "wave", e->wave);
        jsonw_put_text_if_set(w, "what", e->what);
        jsonw_put_text_if_set(w, "by", e->by);
        rollout_write_redacted_reason(w, call, "why", e->why, arena);
        jsonw_object_end(w);
    }
    jsonw_array_end(w);
}

static void verbs_write(struct jsonw *w, const struct rest_call *call, const struct rollout *r,
                        const struct kv *kv, struct arena *arena)
{
    static const char *const names[] = { [ROLLOUT_PAUSE] = "pause",
                                         [ROLLOUT_RESUME] = "resume",
                                         [ROLLOUT_APPROVE] = "approve",
                                         [ROLLOUT_NEXT] = "next",
                                         [ROLLOUT_ABORT] = "abort" };
    const char *unused;
    jsonw_put_array(w, "may");
    for (enum rollout_verb verb = ROLLOUT_PAUSE; verb <= ROLLOUT_ABORT; verb++)
        if (rollout_authorize_command(r, verb, call->world, kv, arena, &unused) == ERR_OK)
            jsonw_text(w, span_text(names[verb]));
    jsonw_array_end(w);
}

/* Responds with a rollout's details. A caller who may stop the rollout but may not read all of its
 * keys gets only its id and state. */
void rest_respond_with_rollout(const struct rest_call *call, const struct rollout *r,
                               const struct rollout_live_status *live, const struct kv *kv,
                               struct arena *arena, struct http_answer *out)
{
    struct jsonw *w = http_begin_json_response(arena);
    if (rollout_check_read_permission(r, call->world, arena) != ERR_OK) {
        jsonw_put_number(w, "id", r->id);
        jsonw_put_text_if_set(w, "state", span_text(rollout_phase_name(r->state.phase)));
        http_finish_json_response(w, live->status, arena, out);
        return;
    }
    const struct change_set *set = call->rollout->start.set;
    head_write(w, call, r, arena);
    if (call->dry_run) {
        jsonw_put_bool(w, "dry_run", true);
        change_set_write_impact_json(w, set, kv, arena);
    }
    if (set)
        change_write_notes(w, set, change_set_warning(set, arena));
    if (call->rollout->what == ROLLOUTS_GET && r->state.phase < ROLLOUT_DONE)
        verbs_write(w, call, r, kv, arena);
    changes_write(w, call, r, kv, arena);
    bool undone = r->state.phase == ROLLOUT_UNDONE;
    waves_write(w, r, undone ? NULL : live->census, arena);
    if (live->census && undone) {
        jsonw_put_object(w, "still_running");
        client_page_write(w, call, r, live->census, 0, CLIENTS_NAMED_MAX, arena);
        jsonw_object_end(w);
    } else if (live->census) {
        clients_write(w, r, live->census);
        canaries_write(w, r, live->census, arena);
    }
    if (live->n_regions)
        regions_write(w, live);
    roster_write(w, &r->state.roster);
    gates_write(w, call, r, live, arena);
    if (rollout_count_metrics(&r->plan) && !call->dry_run)
        outcomes_write(w, r, live);
    log_write(w, call, &r->state, arena);
    http_finish_json_response(w, live->status, arena, out);
}

/* ---- lists ---- */

void rest_respond_rollout_list(const struct rest_call *call, const struct kv *kv,
                               bool in_home_region, struct arena *arena, struct http_answer *out)
{
    const struct rollout_rest_request *request = call->rollout;
    struct kv_range_result all = rollout_list_state_records(kv, 0, arena);
    struct arena scratch;
    int64_t n_listed = 0, id = 0;
    size_t bytes = 0;
    struct jsonw *w = http_begin_json_response(arena);
    arena_open(&scratch, arena->alloc);
    jsonw_put_array(w, "items");
    while (all.n && n_listed < request->limit && bytes < DRAFT_PAGE_BYTES) {
        const struct kv_version *state = all.items[--all.n];
        id = rollout_id_from_state_key(state);
        if (id >= request->before || (!(request->phases >> ROLLOUT_DONE) &&
                                      rollout_encoded_state_is_finished(kv_value(state))))
            continue;
        arena_reset(&scratch);
        const struct rollout *r = rollout_load(kv, id, 0, &scratch);
        if (in_home_region)
            r = rollout_get_with_effective_state(r, call->now_ms, &scratch);
        bytes += r ? r->text.len + state->value_size : 0;
        if (!r || !(request->phases >> r->state.phase & 1) ||
            rollout_check_read_permission(r, call->world, &scratch) != ERR_OK)
            continue;
        jsonw_object(w);
        head_write(w, call, r, arena);
        changes_write(w, call, r, NULL, arena);
        jsonw_object_end(w);
        n_listed++;
    }
    jsonw_array_end(w);
    if (all.n)
        jsonw_put_number(w, "next_before", id);
    arena_close(&scratch);
    http_finish_json_response(w, 200, arena, out);
}

void rest_respond_with_rollout_clients(const struct rest_call *call, const struct rollout *r,
                                       const struct rollout_census *census, struct arena *arena,
                                       struct http_answer *out)
{
    const struct rollout_rest_request *request = call->rollout;
    struct jsonw *w = http_begin_json_response(arena);
    client_page_write(w, call, r, census, request->offset, request->limit, arena);
    http_finish_json_response(w, 200, arena, out);
}
