/* POST /v1/outcomes: finds the watches of the caller, checks its whole report against them, and
 * only then counts it.
 *
 * A watch is "ROLLOUT.WAVE.STATE". For hosts, STATE tells whether the caller had the new values.
 * It grants nothing: each report is checked against the watches that its sender would get now. */
#include "base/format.h"
#include "base/hash.h"
#include "base/number.h"
#include "base/text.h"
#include "core/flagrule/flagrule.h"
#include "core/project/metric.h"
#include "core/project/project.h"
#include "node/call/pipeline.h"
#include "node/call/rest/project_key.h"
#include "node/rollout/rollout_int.h"

struct watch {
    const struct rollout *rollout;
    const struct watched_rollout *shared;
    struct outcome_host hosts[ROLLOUT_REPORTER_HOSTS];
    size_t n_hosts; /* 0 if it compares users */
    int64_t state;
};

struct intake {
    struct call_request *request;
    struct node *node;
    struct arena *arena;
    const struct outcome_report *report;
    struct span project, levels[ENVIRONMENT_LEVELS_MAX];
    size_t n_levels, n_watches;
    struct project_metrics metrics;
    struct watch watches[ROLLOUTS_MAX];
    struct buf entries; /* what the report adds to the tallies */
    int64_t accepted;
    int64_t steps;      /* that are left for sorting events into groups */
    const char *detail; /* of a refusal */
};

#define REFUSE(x, e, ...) ((x)->detail = arena_format((x)->arena, __VA_ARGS__), (e))

/* ---- the caller's watches ---- */

static bool may_read(void *context, struct span key)
{
    struct intake *x = context;
    return call_may_access_list_item(x->request, call_acl_resource_for_key(CALL_READ, key));
}

static struct span name_of(const struct rollout_change *c)
{
    struct span environment, name;
    rollout_parse_key_environment_and_name(c->key, &environment, &name);
    return name;
}

/* True if the caller's environment gets this flag or config from the rollout. */
static bool receives(struct intake *x, const struct rollout *r, size_t change, bool flag)
{
    bool counted = !r->plan.n_environments;
    for (size_t i = 0; i < x->n_levels; i++)
        counted |= rollout_plan_has_environment(&r->plan, x->levels[i]);
    struct rollout_plan one = { .changes = &r->plan.changes[change], .n_changes = 1 };
    struct rollout_reader reader = { .levels = x->levels,
                                     .n_levels = x->n_levels,
                                     .text = name_of(one.changes),
                                     .exact = true,
                                     .flags = flag };
    return counted && rollout_affects_client(&one, &reader, x->node->machine.kv, x->arena);
}

static bool may_read_change(struct intake *x, const struct rollout_change *c)
{
    return may_read(x, ARENA_JOIN(x->arena, keys_prefix(c->flag ? KEYS_FLAG : KEYS_CONFIG),
                                  x->levels[0], SPAN("/"), name_of(c)));
}

static void write_metric(struct jsonw *w, const struct outcome_metric *m, bool with_limit)
{
    jsonw_object(w);
    jsonw_put_text(w, "name", m->name);
    jsonw_put_string(w, "kind", outcome_kind_name(m->kind));
    if (with_limit && m->kind == OUTCOME_SHARE)
        outcome_write_number(w, "limit", m->limit);
    jsonw_object_end(w);
}

/* Returns the definition of the flag that sorts the caller's users into groups, or an empty span.
 * It must cover all flags that the caller gets from the rollout, or their harm would be missed. */
static struct span define_groups(struct intake *x, const struct rollout_view *view,
                                 const struct rollout *r)
{
    struct rollout_flag_access access = { view->kv, NULL, may_read, x };
    struct span hash = SPAN_NONE;
    struct keys_buffer key;
    struct buf rules;
    bool complete = true;
    buf_open(&rules, &x->node->alloc);
    for (size_t i = 0; i < r->plan.n_changes && complete; i++) {
        const struct rollout_change *c = &r->plan.changes[i];
        /* Where a flag is switched off locally, both groups get the same value. */
        if (!receives(x, r, i, true) || rollout_find_local_flag_override(view, c->key))
            continue;
        const struct kv_version *mixed =
            kv_get(view->kv, rollout_build_staged_value_key(r->id, true, c->key, &key), 0);
        access.set = flagsets_get(config_get_flag_cache(x->node), view->kv, x->levels[0]);
        buf_text(&rules, rules.len ? "," : "");
        complete =
            mixed && may_read_change(x, c) && may_read(x, c->key) &&
            rollout_write_altered_rule(&access, name_of(c), kv_value(mixed), x->arena, &rules);
        if (complete && !hash.len) /* All flags of a watched rollout hash alike. */
            hash = rollout_flag_hash(c->key, kv_value(mixed), x->arena);
    }
    struct span altered = arena_take(x->arena, &rules);
    return complete && hash.len
               ? rollout_build_watch_flag(&r->plan, r->state.n_waves, hash, altered, x->arena)
               : SPAN_NONE;
}

static void compile_groups(struct node *n, struct span definition, struct watched_rollout *w)
{
    char why[FLAG_WHY_MAX];
    struct buf b;
    arena_reset(&w->arena);
    w->definition = arena_copy(&w->arena, definition);
    if (flag_compile(SPAN("group"), w->definition, NULL, &w->arena, &w->flag, why) != ERR_OK) {
        w->flag = NULL;
        return;
    }
    buf_open(&b, &n->alloc);
    flagrule_write_alone(SPAN("group"), w->flag, &n->turn, &b);
    w->compiled = arena_take(&w->arena, &b);
}

static bool open_watch(struct intake *x, const struct rollout_view *view, const struct rollout *r,
                       struct watch *out)
{
    enum outcome_comparison kind = rollout_wave_comparison(&r->plan, r->state.n_waves).kind;
    *out = (struct watch){ .rollout = r };
    if (kind == OUTCOME_USERS) {
        struct span definition = define_groups(x, view, r);
        if (!definition.len)
            return false;
        struct watched_rollout *w = outcomes_of_rollout(x->node, r->id);
        if (!span_equal(w->definition, definition))
            compile_groups(x->node, definition, w);
        out->shared = w;
        return w->flag != NULL;
    }
    bool reads = false;
    for (size_t i = 0; i < r->plan.n_changes && kind != OUTCOME_NOTHING && !reads; i++)
        reads = receives(x, r, i, false) && may_read_change(x, &r->plan.changes[i]);
    if (!reads)
        return false;
    out->n_hosts = rollout_reporter_hosts(r, x->request->call->rest->labels, view->set->region,
                                          x->arena, out->hosts);
    for (size_t i = 0; i < out->n_hosts; i++)
        out->state = 2 * out->state + out->hosts[i].has_new;
    return out->n_hosts > 0;
}

/* A caller who may not list the project's metrics learns only of those in its watches. */
static void find_metrics(struct intake *x)
{
    const struct machine *m = &x->node->machine;
    struct project_metrics listed = { NULL, 0 };
    struct project_role role;
    if (project_role_of(m->auth, x->request->user, x->project, &role) ||
        may_read(x, project_record_key(x->project, x->arena)))
        listed = project_list_metrics(m->kv, x->project, x->arena);
    x->metrics.items = ARENA_ARRAY(x->arena, struct outcome_metric,
                                   listed.n + x->n_watches * ROLLOUT_GATES_MAX + 1);
    /* A plan's copy comes first, because the project's may have been changed or removed since. */
    for (size_t i = 0; i < x->n_watches; i++) {
        const struct rollout_plan *p = &x->watches[i].rollout->plan;
        for (const struct rollout_gate *g = p->gates; g < p->gates + p->n_gates; g++)
            if (g->kind == ROLLOUT_METRIC && !project_find_metric(x->metrics, g->text))
                x->metrics.items[x->metrics.n++] = g->metric;
    }
    for (size_t i = 0; i < listed.n; i++)
        if (!project_find_metric(x->metrics, listed.items[i].name))
            x->metrics.items[x->metrics.n++] = listed.items[i];
}

static void find_watches(struct intake *x)
{
    struct node *n = x->node;
    const struct rollout_set *set =
        rollout_get_rollouts_still_in_effect(config_get_rollout_index(n));
    struct rollout_view view = { .set = set, .kv = n->machine.kv };
    if (set->n)
        x->n_levels =
            environment_load_current_ancestry(view.kv, x->report->environment, x->arena, x->levels);
    for (size_t i = 0; i < set->n; i++) {
        const struct rollout *r = set->items[i];
        if (span_equal(r->plan.project, x->project) && !r->stopped &&
            rollout_accepts_reports_from(&r->plan, x->request->user))
            x->n_watches += open_watch(x, &view, r, &x->watches[x->n_watches]);
    }
}

/* Returns the watch that still takes the counts that were made under `name`, or NULL. Those of an
 * earlier wave are good if no wave since has spoilt the groups, and the host has not switched. */
static const struct watch *find_watch(const struct intake *x, struct span name, size_t *wave)
{
    int64_t id, then, state;
    if (!number_read(span_cut(&name, '.'), &id) || !number_read(span_cut(&name, '.'), &then) ||
        !number_read(name, &state))
        return NULL;
    for (const struct watch *w = x->watches; w < x->watches + x->n_watches; w++) {
        const struct rollout *r = w->rollout;
        if (r->id != id || w->state != state || (uint64_t)then > r->state.n_waves)
            continue;
        *wave = (size_t)then;
        for (size_t i = *wave; i < r->state.n_waves && !w->n_hosts; i++)
            if (rollout_wave_comparison(&r->plan, i).kind != OUTCOME_USERS)
                return NULL;
        return w;
    }
    return NULL;
}

/* ---- the report ---- */

static const struct rollout_gate *find_gate(const struct watch *w, struct span metric)
{
    const struct rollout_plan *p = &w->rollout->plan;
    for (const struct rollout_gate *g = p->gates; g < p->gates + p->n_gates; g++)
        if (g->kind == ROLLOUT_METRIC && span_equal(g->text, metric))
            return g;
    return NULL;
}

static void add_cells(struct intake *x, const struct watch *w, const struct rollout_gate *g,
                      size_t wave, const struct report_count *c)
{
    struct outcome_entry e = { w->rollout->id, (size_t)(g - w->rollout->plan.gates), wave, c->group,
                               NULL };
    for (size_t i = 0; c->n_cells && i < (w->n_hosts ? w->n_hosts : 1); i++) {
        e.host = w->n_hosts ? &w->hosts[i] : NULL;
        outcomes_encode_entry(&e, c->cells, c->n_cells, &x->entries);
    }
    for (size_t i = 0; i < c->n_cells; i++)
        x->accepted += c->cells[i].cell.count;
}

static enum err take_count(struct intake *x, size_t place)
{
    const struct report_count *c = &x->report->counts[place];
    size_t wave;
    const struct watch *w = find_watch(x, c->watch, &wave);
    const struct rollout_gate *g = w ? find_gate(w, c->metric) : NULL;
    if (!w)
        return ERR_OK;
    if (!g)
        return REFUSE(x, ERR_METRIC_NOT_FOUND, "/counts/%zu: the watch has no metric \"%.*s\"",
                      place, SPAN_ARG(utf8_truncate(c->metric, OUTCOME_NAME_MAX)));
    if (c->has_group == (w->n_hosts > 0))
        return REFUSE(x, ERR_BAD_REQUEST, "/counts/%zu: %s", place,
                      c->has_group ? "a watch without a flag has no groups; leave out \"group\""
                                   : "a watch with a flag needs \"group\"");
    for (size_t i = 0; i < c->n_cells; i++) {
        const char *why = w->n_hosts && c->cells[i].bucket
                              ? "a watch without a flag has only the bucket 0"
                              : outcome_check_cell(g->metric.kind, c->cells[i].cell);
        if (why)
            return REFUSE(x, ERR_BAD_REQUEST, "/counts/%zu/cells/%zu: %s", place, i, why);
    }
    add_cells(x, w, g, wave, c);
    return ERR_OK;
}

/* Returns false if the user is in neither group. */
static bool find_group(struct intake *x, const struct watch *w, const struct report_event *event,
                       void *scratch, enum outcome_group *out)
{
    struct flag_context context = { .values = event->context,
                                    .now_ms = loop_wall_ms(x->node->loop),
                                    .scratch = scratch,
                                    .alloc = &x->node->alloc,
                                    .steps = &x->steps };
    struct flag_result result;
    flag_evaluate(w->shared->flag, &context, &result);
    *out = span_is(result.variant, "new") ? OUTCOME_NEW : OUTCOME_CONTROL;
    return *out == OUTCOME_NEW || span_is(result.variant, "control");
}

/* Returns what is wrong with the event, or NULL. */
static const char *add_event(struct intake *x, const struct watch *w,
                             const struct report_event *event, void *scratch)
{
    const struct rollout_gate *g = find_gate(w, event->metric);
    struct report_cell one = { .bucket = 0 };
    struct report_count c = { .cells = &one, .n_cells = 1 };
    const char *why = g ? outcome_cell_of_value(&g->metric, event->value, &one.cell) : NULL;
    if (!g || why || (!w->n_hosts && !event->targeting_key.len))
        return why;
    if (!w->n_hosts)
        one.bucket = flag_murmur3(event->targeting_key, 0) % OUTCOME_BUCKETS;
    if (w->n_hosts || find_group(x, w, event, scratch, &c.group))
        add_cells(x, w, g, w->rollout->state.n_waves, &c);
    return NULL;
}

/* True if only rollouts of flags watch the metric, so that an outcome needs a user. */
static bool needs_user(const struct intake *x, struct span metric)
{
    bool by_users = false, by_hosts = false;
    for (const struct watch *w = x->watches; w < x->watches + x->n_watches; w++)
        if (find_gate(w, metric))
            *(w->n_hosts ? &by_hosts : &by_users) = true;
    return by_users && !by_hosts;
}

static enum err take_event(struct intake *x, size_t place, void *scratch)
{
    const struct report_event *event = &x->report->events[place];
    const struct outcome_metric *m = project_find_metric(x->metrics, event->metric);
    struct outcome_cell unused;
    if (!m)
        return REFUSE(
            x, ERR_METRIC_NOT_FOUND,
            "/events/%zu: project %.*s has no metric \"%.*s\"; see confman project metric "
            "list",
            place, SPAN_ARG(x->project), SPAN_ARG(utf8_truncate(event->metric, OUTCOME_NAME_MAX)));
    const char *why = outcome_cell_of_value(m, event->value, &unused);
    if (!why && !event->targeting_key.len && needs_user(x, event->metric))
        why = "it needs a context with a targetingKey, because a rollout of a flag watches this "
              "metric";
    for (size_t i = 0; i < x->n_watches && !why; i++)
        why = add_event(x, &x->watches[i], event, scratch);
    return why ? REFUSE(x, ERR_BAD_REQUEST, "/events/%zu: %s", place, why) : ERR_OK;
}

static enum err take_report(struct intake *x)
{
    const struct outcome_report *report = x->report;
    struct node *n = x->node;
    void *scratch = report->n_events ? arena_alloc(x->arena, FLAG_SCRATCH_BYTES) : NULL;
    enum err e = ERR_OK;
    for (size_t i = 0; i < report->n_counts && e == ERR_OK; i++)
        e = take_count(x, i);
    for (size_t i = 0; i < report->n_events && e == ERR_OK; i++)
        e = take_event(x, i, scratch);
    if (e == ERR_OK && x->steps <= 0)
        return REFUSE(x, ERR_BODY_TOO_LARGE,
                      "the flags' rules take too long for so many events; send several reports");
    if (e != ERR_OK || !x->entries.len)
        return e;
    if (x->entries.len > PEER_ANSWER_MAX / 2)
        return REFUSE(x, ERR_BODY_TOO_LARGE, "the report is too large; send several reports");
    /* Outcomes that do not reach the leader would be lost, while the client can try elsewhere. */
    if (!replica_is_leader(n) &&
        !(replica_leader_id(n) && peers_connected(n, replica_leader_id(n))))
        return ERR_NO_LEADER;
    struct span sender = ARENA_JOIN(x->arena, x->request->user, span_of("", 1), report->process);
    uint64_t process = report->process.len ? hash_bytes_xxh3(sender, 0) | 1 : 0;
    if (!outcomes_add_report(n, process, (uint64_t)report->sequence, buf_all(&x->entries)))
        x->accepted = 0;
    return ERR_OK;
}

static void write_watch(struct intake *x, const struct watch *watch, struct jsonw *w)
{
    const struct rollout *r = watch->rollout;
    jsonw_object(w);
    jsonw_put_string(w, "watch",
                     arena_format(x->arena, "%lld.%zu.%lld", (long long)r->id, r->state.n_waves,
                                  (long long)watch->state));
    jsonw_put_array(w, "metrics");
    for (size_t i = 0; i < r->plan.n_gates; i++)
        if (r->plan.gates[i].kind == ROLLOUT_METRIC)
            write_metric(w, &r->plan.gates[i].metric, true);
    jsonw_array_end(w);
    if (watch->shared) {
        jsonw_put_raw(w, "flag", watch->shared->compiled);
        jsonw_put_raw(w, "definition", watch->shared->definition);
    }
    jsonw_object_end(w);
}

static void answer(struct intake *x)
{
    struct jsonw *w = http_begin_json_response(x->arena);
    struct http_answer a;
    jsonw_put_number(w, "interval_ms", x->node->params.outcome_interval_ms);
    jsonw_put_number(w, "accepted", x->accepted);
    jsonw_put_array(w, "metrics");
    for (size_t i = 0; i < x->metrics.n; i++)
        write_metric(w, &x->metrics.items[i], false);
    jsonw_array_end(w);
    jsonw_put_array(w, "watches");
    for (size_t i = 0; i < x->n_watches; i++)
        write_watch(x, &x->watches[i], w);
    jsonw_array_end(w);
    http_finish_json_response(w, 200, x->arena, &a);
    x->node->metrics.outcome_reports++;
    call_answer_http(x->request->call, &a);
}

static void run(struct call_request *request)
{
    struct call *call = request->call;
    struct intake x = { .request = request,
                        .node = call->node,
                        .arena = &call->arena,
                        .report = call->rest->outcomes,
                        .steps = FLAG_ALL_STEPS_MAX };
    struct project_role selected;
    if (!call_selected_project(call, &selected) && (x.report->n_counts || x.report->n_events)) {
        call_refuse_http(call, ERR_BAD_REQUEST,
                         "outcomes belong to a project; use one of its keys, or select it with "
                         "CONFMAN_PROJECT or the header X-Confman-Project");
        return;
    }
    x.project = selected.project;
    if (x.project.len) {
        find_watches(&x);
        find_metrics(&x);
    }
    buf_open(&x.entries, &call->node->alloc);
    enum err e = take_report(&x);
    buf_close(&x.entries);
    if (e == ERR_OK)
        answer(&x);
    else
        call_refuse_http(call, e, x.detail);
}

void outcomes_handle_report(struct call *call)
{
    static const struct call_ops ops = { .run = run };
    static const struct call_resource any_user = { .verb = CALL_USER };
    struct call_request *request = ARENA_NEW(&call->arena, struct call_request);
    *request = (struct call_request){
        .ops = &ops, .resources = &any_user, .n_resources = 1, .consistency = CALL_LOCAL
    };
    call_submit(call, request);
}
