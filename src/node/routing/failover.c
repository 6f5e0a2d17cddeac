/* POST /v1/regions:failover: makes this region the home of every prefix of a lost region, or of a
 * reachable one in a planned move. It keeps no state: each run plans from the current homes, and
 * moves them one by one with /v1/regions:home. */
#include "base/format.h"
#include "core/config/config.h"
#include "core/keys/keys.h"
#include "core/rollout/rollout.h"
#include "node/routing/routing_int.h"

/* Within this time, a region either sends a heartbeat or is rated as down. */
enum { VERDICT_MS = 2 * REGION_AWAY_MS };

struct move {
    struct span prefix, from;
    bool forced;
};

struct failover {
    struct work work;
    int64_t begun_ms;
    struct move *moves;
    size_t n_moves, n_done;
    struct span report; /* describes the state before the first move */
};

static bool is_lost(const struct node *n, struct span name)
{
    return !span_equal(name, regions_local_name(n->machine.regions)) &&
           (region_find_index_by_name(regions_current_table(n->machine.regions), name) < 0 ||
            region_health_status(n, name).health == REGION_IS_DOWN);
}

/* Returns the region that has the prefix, or will have it once the current move has ended. */
static struct span holder_of(const struct node *n, const struct region_prefix_rule *rule)
{
    struct region_home_status home = regions_get_home_region_status(n->machine.regions, rule);
    bool arrives_here = span_equal(home.handed, regions_local_name(n->machine.regions));
    return home.handed.len && !arrives_here ? home.handed : home.region;
}

/* Returns the region whose prefixes move, or an empty span for all lost regions. */
static struct span source_of(const struct call *call)
{
    const struct node *n = call->node;
    const struct region_table *t = regions_current_table(n->machine.regions);
    if (call->rest->regions->from.len)
        return call->rest->regions->from;
    for (size_t i = 0; i < t->n_regions; i++)
        if (is_lost(n, t->regions[i].name))
            return SPAN_NONE;
    const struct region_prefix_rule *rule = region_get_prefix_rule(t, KEYS_RESERVED);
    return rule ? holder_of(n, rule) : SPAN_NONE;
}

/* A planned move is defined by the home of confman/. That prefix therefore moves last, so that a
 * repeated request still finds the others. After a loss it moves first, as the most urgent. */
static void plan(struct call *call, struct failover *f)
{
    const struct node *n = call->node;
    const struct region_table *t = regions_current_table(n->machine.regions);
    struct span self = regions_local_name(n->machine.regions), source = source_of(call);
    f->moves = ARENA_ARRAY(&call->arena, struct move, t->n_rules);
    for (const struct region_prefix_rule *rule = t->rules; rule < t->rules + t->n_rules; rule++) {
        struct span from = holder_of(n, rule);
        if (rule->kind == REGION_HOME && !span_equal(from, self) &&
            region_is_in_replication_group(t, self, rule->group) &&
            (source.len ? span_equal(from, source) : is_lost(n, from)))
            f->moves[f->n_moves++] =
                (struct move){ arena_copy(&call->arena, rule->prefix),
                               arena_copy(&call->arena, from),
                               call->rest->regions->force || is_lost(n, from) };
    }
    bool planned = source.len && !is_lost(n, source);
    for (struct move *m = f->moves; m < f->moves + f->n_moves; m++) {
        struct move *place = &f->moves[planned ? f->n_moves - 1 : 0], other = *place;
        if (span_equal(m->prefix, KEYS_RESERVED)) {
            *place = *m;
            *m = other;
        }
    }
}

/* ---- the report ---- */

static void write_risks(struct call *call, struct jsonw *w, const struct failover *f)
{
    struct region_status s;
    region_status(call->node, &call->arena, &s);
    jsonw_put_array(w, "down");
    for (const struct region_overview *r = s.regions; r < s.regions + s.n_regions; r++)
        if (is_lost(call->node, r->name))
            jsonw_text(w, r->name);
    jsonw_array_end(w);
    jsonw_put_array(w, "at_risk");
    for (const struct region_overview *r = s.regions; r < s.regions + s.n_regions; r++) {
        bool forced = false;
        for (size_t i = 0; i < f->n_moves; i++)
            forced |= f->moves[i].forced && span_equal(f->moves[i].from, r->name);
        if (!forced)
            continue;
        jsonw_object(w);
        jsonw_put_text(w, "region", r->name);
        jsonw_put_number(w, "behind", (int64_t)r->behind);
        if (r->heard)
            jsonw_put_number(w, "silent_ms", r->silent_ms);
        jsonw_object_end(w);
    }
    jsonw_array_end(w);
}

/* Lists the prefixes that a lost region shares and this one does not. This region can neither take
 * them nor know their home. */
static void write_unshared(const struct node *n, struct jsonw *w)
{
    const struct region_table *t = regions_current_table(n->machine.regions);
    jsonw_put_array(w, "not_shared");
    for (const struct region_prefix_rule *rule = t->rules; rule < t->rules + t->n_rules; rule++) {
        bool affected = false;
        for (const struct region_info *r = t->regions; r < t->regions + t->n_regions; r++)
            affected |=
                region_is_in_replication_group(t, r->name, rule->group) && is_lost(n, r->name);
        if (affected && rule->kind == REGION_HOME &&
            !region_is_in_replication_group(t, regions_local_name(n->machine.regions), rule->group))
            jsonw_text(w, rule->prefix);
    }
    jsonw_array_end(w);
}

static void write_rollouts(const struct kv *kv, struct jsonw *w, struct arena *arena)
{
    struct kv_range_result states = rollout_list_state_records(kv, 0, arena);
    for (size_t i = 0; i < states.n; i++) {
        const struct rollout *r =
            rollout_encoded_state_is_finished(kv_value(states.items[i]))
                ? NULL
                : rollout_load(kv, rollout_id_from_state_key(states.items[i]), 0, arena);
        if (!r)
            continue;
        jsonw_object(w);
        jsonw_put_number(w, "id", r->id);
        jsonw_put_string(w, "state", rollout_phase_name(r->state.phase));
        jsonw_put_text(w, "started_by", r->author);
        jsonw_put_text(w, "change_log", r->plan.change_log);
        jsonw_object_end(w);
    }
}

static void write_schedules(const struct kv *kv, struct jsonw *w, struct arena *arena)
{
    struct kv_page due;
    CHECK(kv_page(kv, keys_prefix(KEYS_DRAFT_DUE), keys_prefix_end(KEYS_DRAFT_DUE), kv_revision(kv),
                  DRAFT_KEYS_MAX, arena, &due) == ERR_OK);
    for (size_t i = 0; i < due.n; i++) {
        struct draft d;
        int64_t at_ms, id;
        if (!draft_parse_schedule_key(kv_key(due.items[i]), &at_ms, &id) ||
            !draft_find(kv, id, arena, &d) || d.state != DRAFT_SCHEDULED)
            continue;
        jsonw_object(w);
        jsonw_put_number(w, "id", id);
        jsonw_put_text(w, "title", d.title);
        jsonw_put_time(w, "publish_at", at_ms);
        jsonw_object_end(w);
    }
}

static struct span report(struct call *call, const struct failover *f)
{
    struct json_response a;
    struct jsonw *w = json_response_begin(call, &a);
    bool moves_configs = false;
    jsonw_put_text(w, "region", call->rest->regions->name);
    jsonw_put_bool(w, "dry_run", call->rest->regions->dry_run);
    jsonw_put_array(w, "moves");
    for (const struct move *m = f->moves; m < f->moves + f->n_moves; m++) {
        moves_configs |= span_equal(m->prefix, KEYS_RESERVED);
        jsonw_object(w);
        jsonw_put_text(w, "prefix", m->prefix);
        jsonw_put_text(w, "from", m->from);
        jsonw_put_bool(w, "forced", m->forced);
        jsonw_object_end(w);
    }
    jsonw_array_end(w);
    write_risks(call, w, f);
    write_unshared(call->node, w);
    jsonw_put_array(w, "rollouts");
    if (moves_configs)
        write_rollouts(call->node->machine.kv, w, &call->arena);
    jsonw_array_end(w);
    jsonw_put_array(w, "schedules");
    if (moves_configs)
        write_schedules(call->node->machine.kv, w, &call->arena);
    jsonw_array_end(w);
    jsonw_object_end(w);
    return arena_take(&call->arena, &a.body);
}

/* ---- moving ---- */

static void on_moved(struct routing_call_state *x);

static void move_next(struct call *call, const struct failover *f)
{
    struct json_response body;
    if (f->n_done == f->n_moves || call->rest->regions->dry_run) {
        struct http_answer a = { 0 };
        buf_open(&body.body, &call->node->alloc);
        buf_span(&body.body, f->report);
        http_answer_set_body(&a, 200, "application/json", &body.body, &call->arena);
        call_answer_http(call, &a);
        return;
    }
    struct jsonw *w = json_response_begin(call, &body);
    jsonw_put_text(w, "prefix", f->moves[f->n_done].prefix);
    jsonw_put_text(w, "region", call->rest->regions->name);
    jsonw_put_bool(w, "force", f->moves[f->n_done].forced);
    jsonw_object_end(w);
    forward_step(call, SPAN_NONE, "POST",
                 arena_format(&call->arena, "/v1/regions:home?wait_ms=%lld",
                              (long long)call->rest->regions->wait_ms),
                 arena_take(&call->arena, &body.body), on_moved);
}

static void on_moved(struct routing_call_state *x)
{
    struct failover *f = (struct failover *)x->call->work;
    if (!forward_step_succeeded(x) && !(x->answer && x->answer->problem == ERR_REGION_THERE)) {
        forward_send_response_to_client(x);
        return;
    }
    f->n_done++;
    move_next(x->call, f);
}

/* Refuses the call if fencing would stop this region's writes after the move. */
static bool reject_if_in_minority(struct call *call)
{
    struct region_status s;
    struct span commands = SPAN_NONE;
    region_status(call->node, &call->arena, &s);
    /* On standby, removing the other regions would split the federation. */
    if (!s.fencing || s.spare_regions >= 0 || region_is_on_standby(call->node))
        return false;
    for (const struct region_overview *r = s.regions; r < s.regions + s.n_regions; r++)
        if (region_ms_since_heartbeat(call->node, r->name) > REGION_AWAY_MS)
            commands = ARENA_JOIN(&call->arena, commands, commands.len ? SPAN("; ") : SPAN_NONE,
                                  SPAN("confman region remove "), r->name, SPAN(" --force"));
    call_refuse_http(call, ERR_REGION_FENCED,
                     arena_format(&call->arena,
                                  "%.*s cannot reach a majority of regions, so it could not write. "
                                  "If the others are lost, shut them down, and run there: %.*s",
                                  SPAN_ARG(call->rest->regions->name), SPAN_ARG(commands)));
    return true;
}

static void begin_moves(struct call *call)
{
    struct failover *f = (struct failover *)call->work;
    if (reject_if_in_minority(call))
        return;
    plan(call, f);
    f->report = report(call, f);
    move_next(call, f);
}

/* Waits until each region has either been heard since the request began, or is rated as down. A
 * region that failed a moment ago would otherwise pass for reachable. */
static void await_verdicts(struct routing_call_state *x)
{
    const struct node *n = x->call->node;
    const struct region_table *t = regions_current_table(n->machine.regions);
    struct failover *f = (struct failover *)x->call->work;
    int64_t waited_ms = loop_now_ms(n->loop) - f->begun_ms;
    for (size_t i = 0; t && i < t->n_regions && waited_ms < VERDICT_MS; i++)
        if (!is_lost(n, t->regions[i].name) &&
            region_ms_since_heartbeat(n, t->regions[i].name) > waited_ms / 2) {
            forward_pause(x, await_verdicts);
            return;
        }
    routing_require_upgraded_regions(x->call, begin_moves);
}

void region_failover_handle_rest(struct call *call)
{
    static const struct work_ops ops = { 0 };
    const struct regions *regions = call->node->machine.regions;
    struct span from = call->rest->regions->from;
    if (routing_reject_if_removed(call, ERR_REGION_UNKNOWN))
        return;
    if (from.len && region_find_index_by_name(regions_current_table(regions), from) < 0) {
        routing_reject_call(call, ERR_REGION_UNKNOWN, "region %.*s", TEXT(from));
        return;
    }
    /* A forced move would succeed, and leave no region that can write. */
    if (regions_local_region_is_drained(regions)) {
        call_refuse_http(call, ERR_PRECONDITION,
                         "the new home is drained. Choose another, or first run there: confman "
                         "region recover");
        return;
    }
    struct failover *f = ARENA_NEW(&call->arena, struct failover);
    f->begun_ms = loop_now_ms(call->node->loop);
    call_expect_wait(call);
    call_push_work_item(call, &f->work, &ops);
    await_verdicts(routing_get_call_state(call));
}
