/* Handles the requests of /v1/rollouts.
 *
 * Starting a rollout takes several asynchronous steps. The server validates the changes, counts the
 * clients, and determines the waves. It then counts the clients of each wave, tests the gates,
 * validates again, and writes the rollout. */
#include "node/rollout/rollout_int.h"
#include "api/rest/change/transaction.h"
#include "core/config/change/share.h"
#include "core/rollout/outcomes.h"
#include "node/call/pipeline.h"

struct request_state {
    struct call_request request;
    struct call *call;
    struct rollout_rest_request *req;
    struct client_census *census;
    bool after_rollback; /* the census lists who still runs the values */
    bool admitted;       /* the request is listed in rollouts.calls */
    /* The remaining fields are used only to start a rollout. */
    struct span requested_plan; /* the requested plan, encoded without key versions */
    /* The plan that will be stored: the requested one, with its waves resolved against the clients
     * that are connected now. */
    struct rollout_plan resolved_plan;
    struct rollout_gate_query gates[ROLLOUT_GATES_MAX];
    size_t gates_left;
    /* How often the plan has changed while clients were counted or gates were tested. */
    unsigned replans;
    int64_t first_replan_ms;
    bool gates_passed;
};

static void on_call_gone(struct call_request *request)
{
    struct request_state *a = request->context;
    struct rollouts *s = a->call->node->state.rollouts;
    for (size_t i = 0; i < s->n_calls; i++)
        if (s->calls[i] == request)
            s->calls[i] = s->calls[--s->n_calls];
    client_census_close(&a->census);
    for (size_t i = 0; i < ROLLOUT_GATES_MAX; i++)
        rollout_gate_cancel_query(&a->gates[i]);
}

/* Sends the response, and detaches this request from the call at once. An HTTP/2 call lives on
 * after its response. If the request stayed attached, a gate query that completes later would still
 * find it, although it is already answered. */
static void respond(struct request_state *a, const struct http_answer *out)
{
    call_detach_request_without_response(&a->request);
    call_answer_http(a->call, out);
}

static bool reject(struct request_state *a, enum err e, const char *detail)
{
    struct http_answer out;
    http_build_error(e, detail, &a->call->arena, &out);
    respond(a, &out);
    return false;
}

static void refused(struct call_request *request, enum err e)
{
    call_detach_request_without_response(request);
    call_refuse_http(request->call, e, NULL);
}

static void resume(void *context)
{
    call_resume(&((struct request_state *)context)->request);
}

/* Loads the requested rollout. Returns NULL after responding with an error. */
static const struct rollout *load(struct request_state *a)
{
    struct call *call = a->call;
    const struct rollout *r = rollout_find_active_by_id(
        rollout_get_active_rollouts(config_get_rollout_index(call->node)), a->req->id);
    if (!r)
        r = rollout_load(call->node->machine.kv, a->req->id, 0, &call->arena);
    if (!r)
        reject(a, ERR_ROLLOUT_NOT_FOUND, NULL);
    /* A direct write to one of the rollout's keys ends the rollout. Report such a rollout as ended
     * even before the leader has stored that. The stored state is returned instead in two cases:
     * - For an abort request, because that request writes the final state itself.
     * - Outside the home region, where a running repair can make a key look overwritten when it is
     *   not. */
    bool aborts = a->req->what == ROLLOUTS_COMMAND && a->req->verb == ROLLOUT_ABORT;
    if (aborts || !replica_is_in_config_home_region(call->node))
        return r;
    return rollout_get_with_effective_state(r, loop_wall_ms(call->node->loop), &call->arena);
}

static void respond_rollout(struct request_state *a, const struct rollout *r, int status)
{
    static const struct rollout_census empty_census;
    struct call *call = a->call;
    struct outcome_tally *outcomes =
        rollout_load_outcomes(call->node->machine.kv, r->id, &call->arena);
    struct rollout_live_status live = { .outcomes = outcomes, .status = status };
    struct http_answer out;
    if (a->census && a->after_rollback) {
        live.census = client_census_get_clients(a->census);
    } else if (a->census && r->state.phase < ROLLOUT_DONE) {
        live.census = client_census_get_clients(a->census);
        live.report = client_census_get_gate_status_json(a->census);
        live.n_regions =
            rollout_load_region_reports(call->node, r->id, &call->arena, &live.regions);
    }
    if (a->req->what == ROLLOUTS_CLIENTS)
        rest_respond_with_rollout_clients(call->rest, r, live.census ? live.census : &empty_census,
                                          &call->arena, &out);
    else
        rest_respond_with_rollout(call->rest, r, &live, call->node->machine.kv, &call->arena, &out);
    outcome_tally_close(outcomes);
    respond(a, &out);
}

/* ---- starting a rollout ---- */

/* Returns the key that a user must be allowed to read in order to use this Prometheus or webhook
 * gate. A permission is required because the gate is queried with the server's credentials. */
static struct span gate_permission_key(const struct rollout_gate *g, struct arena *arena)
{
    struct span root = keys_prefix(KEYS_OUTSIDE);
    return g->kind == ROLLOUT_QUERY ? ARENA_JOIN(arena, root, SPAN("gate/query"))
                                    : ARENA_JOIN(arena, root, SPAN("gate/hook/"), g->text);
}

static bool may_use_gate(const struct request_state *a, const struct rollout_gate *g)
{
    return !rollout_gate_is_remote(g->kind) ||
           call_may_access_list_item(
               &a->request,
               call_acl_resource_for_key(CALL_READ, gate_permission_key(g, &a->call->arena)));
}

/* Checks that the caller is allowed to use the gates that it has specified. A gate that is required
 * by a guard needs no permission. Returns false after responding with an error. */
static bool authorize_gates(struct request_state *a)
{
    const struct rollout_start *s = &a->req->start;
    struct arena *arena = &a->call->arena;
    for (size_t i = s->n_guard_gates; i < s->rollout.plan.n_gates; i++) {
        const struct rollout_gate *g = &s->rollout.plan.gates[i];
        if (may_use_gate(a, g))
            continue;
        struct span key = gate_permission_key(g, arena);
        return reject(
            a, ERR_PERMISSION_DENIED,
            arena_format(arena,
                         "a %s gate needs permission to read %.*s, unless a guard's plan sets it",
                         rollout_gate_name(g->kind), SPAN_ARG(key)));
    }
    return true;
}

/* Validates the start request. Returns false after responding with an error. */
static bool validate_start(struct request_state *a)
{
    struct call *call = a->call;
    struct rollout_start *s = &a->req->start;
    struct http_answer out;
    struct change_outcome o;
    s->set->world = call->rest->world;
    rollout_validate_start_request(s, call->node->machine.kv, &call->arena, &o);
    if (o.kind != OUTCOME_WRITES) {
        rest_respond_unwritten_change(call->rest, &o, call->node->machine.kv, &call->arena, &out);
        respond(a, &out);
        return false;
    }
    if (!authorize_gates(a))
        return false;
    if (s->rollout.plan.reporters && !a->request.user.len)
        return reject(a, ERR_ROLLOUT_INVALID,
                      "reporters are users, so they require authentication, which is off");
    return true;
}

/* Encodes a rollout plan without the versions and CRCs of its keys. The encoding shows whether a
 * plan has changed in any other way. If it has not, the waves that were computed for it and the
 * tests of its gates are still valid. */
static struct span encode_without_versions(const struct rollout_plan *p, struct arena *arena)
{
    struct rollout_plan copy = *p;
    copy.changes = ARENA_ARRAY(arena, struct rollout_change, p->n_changes);
    for (size_t i = 0; i < p->n_changes; i++) {
        copy.changes[i] = p->changes[i];
        copy.changes[i].version = copy.changes[i].crc = 0;
    }
    return rollout_plan_encode(&copy, arena);
}

static void fix_waves(void *context);

/* Starts counting the connected clients that the newly validated rollout plan would affect. */
static void count_clients(struct request_state *a)
{
    struct arena *arena = &a->call->arena;
    const struct rollout_plan *plan = &a->req->start.rollout.plan;
    struct span text = rollout_plan_encode(plan, arena);
    a->requested_plan = encode_without_versions(plan, arena);
    a->gates_passed = false;
    client_census_close(&a->census);
    if (!rollout_plan_decode(text, arena, &a->resolved_plan))
        reject(a, ERR_ROLLOUT_INVALID, "the plan has more than 64 KiB");
    else
        a->census = client_census_open(a->call->node, 0, text, fix_waves, a);
}

static void write_start(struct request_state *a)
{
    struct call *call = a->call;
    struct node *n = call->node;
    struct rollout *r = &a->req->start.rollout;
    struct request request = { .type = REQUEST_TXN, .author = a->request.user };
    if (!validate_start(a))
        return;
    if (!span_equal(a->requested_plan, encode_without_versions(&r->plan, &n->turn))) {
        /* The plan has changed since the clients were counted, because a guard or the set of
         * changed keys is different. Count the clients again. */
        if (call_may_retry(call, ++a->replans, &a->first_replan_ms))
            count_clients(a);
        else
            reject(a, ERR_TOO_MANY_REQUESTS, "the keys or their guards keep changing: try again");
        return;
    }
    a->resolved_plan.changes = r->plan.changes;
    r->plan = a->resolved_plan;
    r->author = a->request.user;
    r->started_ms = loop_wall_ms(n->loop);
    rollout_enter_phase(
        &r->state, ROLLOUT_WAITING,
        (struct rollout_event){ .at_ms = r->started_ms,
                                .by = a->request.user.len ? a->request.user : SPAN("anonymous"),
                                .what = SPAN("started") });
    const char *why =
        rollout_build_start_txn(&a->req->start, n->machine.kv, &call->arena, &request.txn);
    enum err e = why ? ERR_ROLLOUT_INVALID : request_check(&request, &n->turn);
    /* Charge the write to the per-prefix rate limits of the rollout's keys. The limit on the empty
     * prefix must be skipped, because this call has already been charged to it. To skip it, pass
     * `counted`, a dummy request with an empty key, as the request that was charged earlier. */
    const struct request counted = { .type = REQUEST_RANGE };
    if (e == ERR_OK)
        e = call_charge_write_to_rate_limits(&a->request, &counted, &request);
    request.auth_revision = REQUEST_BY_NODE;
    a->req->id = r->id;
    if (e != ERR_OK)
        reject(a, e, why);
    else if (call->rest->dry_run)
        respond_rollout(a, r, 200);
    else
        call_commit(&a->request, &request);
}

static void pass_gates(struct request_state *a)
{
    a->gates_passed = true;
    call_resume(&a->request);
}

/* Before a rollout starts, each of its gates is tried once. This function checks the result. A
 * webhook only has to send a well-formed response. A Prometheus query must also be within its
 * thresholds, unless it uses the host lists $in or $out, which are not known before the start. */
static void on_gate_trial(struct rollout_gate_query *g, struct rollout_gate_result result)
{
    struct request_state *a = g->context;
    const struct rollout_gate *gate = &a->resolved_plan.gates[g - a->gates];
    bool lenient =
        gate->kind == ROLLOUT_HOOK || rollout_promql_uses_host_list_variables(gate->text);
    if (result.understood && result.verdict == ROLLOUT_BREAKS && !may_use_gate(a, gate))
        result = (struct rollout_gate_result){ .verdict = ROLLOUT_BREAKS,
                                               .understood = true,
                                               .why = "a sample is out of bounds" };
    if (!result.understood || (!lenient && result.verdict != ROLLOUT_GOOD))
        reject(a, ERR_ROLLOUT_GATE,
               arena_format(&a->call->arena, "%s %.*s: %s", rollout_gate_name(gate->kind),
                            SPAN_ARG(gate->text), result.why));
    else if (--a->gates_left == 0)
        pass_gates(a);
}

static void try_gates(void *context)
{
    struct request_state *a = context;
    const struct rollout *r = &a->req->start.rollout;
    for (size_t i = 0; i < r->plan.n_gates; i++) {
        struct rollout_gate_query *g = &a->gates[i];
        if (!rollout_gate_is_remote(r->plan.gates[i].kind))
            continue;
        *g = (struct rollout_gate_query){ .on_result = on_gate_trial, .context = a };
        struct rollout_gate_result result =
            !rollout_plan_has_change_of_kind(&r->plan, false) &&
                    rollout_promql_uses_host_list_variables(r->plan.gates[i].text)
                ? rollout_make_gate_result(ROLLOUT_HOLDS,
                                           "flags roll out by user, so $in and $out have no hosts")
                : rollout_gate_start_query(a->call->node, g, r, i,
                                           client_census_get_clients(a->census), true);
        if (!g->job) {
            on_gate_trial(g, result);
            return;
        }
        a->gates_left++;
    }
    if (!a->gates_left)
        pass_gates(a);
}

static void fix_waves(void *context)
{
    struct request_state *a = context;
    struct call *call = a->call;
    const char *why;
    enum err e = rollout_plan_build_waves_from_request(
        &a->resolved_plan, client_census_get_clients(a->census),
        rollout_list_region_names(call->node, &call->arena), &call->arena, &why);
    if (e != ERR_OK) {
        reject(a, e, why);
        return;
    }
    if (a->req->start.needs_small_first_wave &&
        rollout_first_wave_exceeds_half(&a->resolved_plan, client_census_get_clients(a->census),
                                        &call->arena)) {
        reject(a, ERR_GUARD_ROLLOUT,
               "a guard requires a rollout in stages, but the first wave's count is over 50% of "
               "an application's hosts in this region: use a smaller count or a "
               "percentage");
        return;
    }
    client_census_close(&a->census);
    a->census = client_census_open(
        call->node, 0, rollout_plan_encode(&a->resolved_plan, &call->arena), try_gates, a);
}

static void start(struct request_state *a)
{
    /* Refresh the call's view of the state, which may have changed while the call waited. */
    call_prepare_rest(a->call);
    if (a->request.user.len > CONFIG_AUTHOR_MAX)
        reject(a, ERR_AUTHOR_LONG, NULL);
    else if (validate_start(a))
        count_clients(a);
}

/* ---- existing rollouts ---- */

/* Executes a user's command on an existing rollout. A command that approves or skips a wave applies
 * only to the wave that the caller saw, even if the write is retried. */
static void run_command(struct request_state *a)
{
    struct call *call = a->call;
    struct rollout_rest_request *req = a->req;
    const struct rollout *r = load(a);
    struct rollout_event event = { .at_ms = loop_wall_ms(call->node->loop),
                                   .by = a->request.user,
                                   .why = req->why };
    struct rollout_state next;
    struct request request;
    if (!r)
        return;
    const struct kv *kv = call->node->machine.kv;
    const char *denial;
    r = rollout_drop_unauthorized_approvals(
        r, config_make_validation_context_for_user(call->node, r->author, &call->arena), kv,
        &call->arena);
    enum err e =
        rollout_authorize_command(r, req->verb, call->rest->world, kv, &call->arena, &denial);
    const char *why = e == ERR_OK ? rollout_apply_command(r, req->verb, event, &next) : NULL;
    if (e == ERR_OK && !why && req->wave >= 0 && req->wave != (int64_t)r->state.n_waves)
        why = arena_format(&call->arena, "it is in wave %zu now", r->state.n_waves);
    if (req->verb == ROLLOUT_APPROVE || req->verb == ROLLOUT_NEXT)
        req->wave = (int64_t)r->state.n_waves;
    if (e == ERR_OK && !why)
        why = rollout_build_state_transition_request(call->node, r, &next, a->request.user,
                                                     &call->arena, &request);
    if (e != ERR_OK || why)
        reject(a, why ? ERR_ROLLOUT_STATE : e, why ? why : denial);
    else
        call_commit(&a->request, &request);
}

static void show_rollout(struct request_state *a)
{
    const struct rollout *r = load(a);
    if (!r)
        return;
    enum err e = rollout_check_read_permission(r, a->call->rest->world, &a->call->arena);
    /* After a direct write, the members know of the rollback only once it is stored. */
    bool undone = r->state.phase == ROLLOUT_UNDONE && !r->overtaken.len;
    if (e != ERR_OK) {
        reject(a, e, NULL);
    } else if (undone ? !a->after_rollback : !a->census && r->state.phase < ROLLOUT_DONE) {
        a->after_rollback = undone;
        client_census_close(&a->census);
        a->census = client_census_open(a->call->node, r->id, r->text, resume, a);
    } else {
        respond_rollout(a, r, 200);
    }
}

/* ---- dispatch ---- */

static void committed(struct call_request *request, const struct reply *reply)
{
    struct request_state *a = request->context;
    const struct rollout *r = load(a);
    (void)reply;
    if (r)
        respond_rollout(a, r, a->req->what == ROLLOUTS_START ? 201 : 200);
}

/* Counts the request against ROLLOUT_CALLS_MAX. Returns false if that limit, or the user's share of
 * it, is reached. Commands to a running rollout are not limited, so that it can always be
 * stopped. */
static bool admit(struct request_state *a)
{
    struct rollouts *s = a->call->node->state.rollouts;
    if (a->admitted || a->req->what == ROLLOUTS_COMMAND)
        return true;
    struct span user = user_name_for_fair_share_limit(a->call->rest->world);
    size_t own = 0;
    for (size_t i = 0; i < s->n_calls && user.len; i++)
        own += span_equal(s->calls[i]->user, user);
    if (user_has_reached_fair_share(own, s->n_calls, ROLLOUT_CALLS_MAX))
        return false;
    s->calls[s->n_calls++] = &a->request;
    a->admitted = true;
    return true;
}

static void run(struct call_request *request)
{
    struct request_state *a = request->context;
    struct call *call = a->call;
    struct http_answer out;
    if (!admit(a)) {
        reject(a, ERR_OVERLOADED, NULL);
    } else if (a->gates_passed) {
        write_start(a);
    } else if (a->req->what == ROLLOUTS_START) {
        start(a);
    } else if (a->req->what == ROLLOUTS_COMMAND) {
        run_command(a);
    } else if (a->req->what != ROLLOUTS_LIST) {
        show_rollout(a);
    } else {
        rest_respond_rollout_list(call->rest, call->node->machine.kv,
                                  replica_is_in_config_home_region(call->node), &call->arena, &out);
        respond(a, &out);
    }
}

static const struct call_ops ops = {
    .run = run, .committed = committed, .refused = refused, .gone = on_call_gone
};

/* True if the request needs a read index. A write always needs one. A read needs one only if it
 * names a rollout that this member does not know, so all other reads work without a quorum. */
static bool needs_leader(struct node *n, const struct rollout_rest_request *request)
{
    return request->what >= ROLLOUTS_START ||
           (request->id &&
            !kv_get(n->machine.kv, rollout_build_store_key(KEYS_ROLLOUT, request->id, "", &n->turn),
                    0));
}

/* Handles a request under /v1/rollouts. Permissions on the rollout's keys are checked later,
 * because the keys are known only once it has been loaded or planned. */
void rollout_handle_rest(struct call *call)
{
    static const struct call_resource any_user = { .verb = CALL_USER };
    struct node *n = call->node;
    struct rollout_rest_request *request = call->rest->rollout;
    struct request_state *a = ARENA_NEW(&call->arena, struct request_state);
    a->call = call;
    a->req = request;
    a->request =
        (struct call_request){ .ops = &ops,
                               .context = a,
                               .resources = &any_user,
                               .n_resources = 1,
                               .consistency = needs_leader(n, request) ? CALL_STRICT : CALL_LOCAL,
                               .writes = request->what >= ROLLOUTS_START && !call->rest->dry_run };
    call_submit(call, &a->request);
}
