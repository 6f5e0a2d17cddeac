/* /v1/regions: authorizes the caller, forwards the request to the leader of the region that must
 * act on it, and runs it there. */
#include "io/tcp/tcp.h"
#include "node/audit/audit.h"
#include "node/routing/routing_int.h"
#include "base/format.h"
#include "base/redact.h"
#include "wire/jdoc/jdoc.h"

/* Timeout for a request that is forwarded to another region. A read that times out is answered from
 * this member's own state. A write gets this timeout plus the wait time that the request
 * specifies. */
enum { FORWARD_TIMEOUT_MS = 2000 };

struct task {
    struct work work;
    struct call *call;
    struct region_admin_task_run *running;
};

/* Writes the request to the audit log. The body is omitted if it has a webhook URL, which may
 * contain credentials. */
static void audit(struct call *call, enum err e)
{
    const struct region_rest_request *a = call->rest->regions;
    const struct http_request *r = &call->http;
    struct span body = span_text(redact_urls_into_arena(r->body, &call->arena));
    const char *const names[] = { "method", "path", "query", a->webhook.len ? "prefix" : "body" };
    const struct span values[] = { r->method, r->path, r->query,
                                   a->webhook.len ? a->prefix : body };
    audit_event(call, "region", names, values, sizeof(names) / sizeof(*names), e);
}

bool routing_reject_if_removed(struct call *call, enum err e)
{
    const struct regions *regions = call->node->machine.regions;
    if (e != ERR_REGION_UNKNOWN || !regions_local_region_removal_reason(regions) ||
        !span_equal(call->rest->regions->name, regions_local_name(regions)))
        return false;
    call_refuse_http(
        call, e,
        "this region was removed from the federation. To bring it back with the writes that the "
        "others lack, run here: confman region recover");
    return true;
}

static void reject_outdated(struct call *call, struct span region)
{
    enum region_verb verb = call->rest->regions->verb;
    const char *instead = verb == REGIONS_FAILOVER ? "confman region home PREFIX REGION --force"
                          : verb == REGIONS_RECOVER
                              ? "confman region rejoin, and confman region conflicts"
                              : "the server's option --region-failover-seconds";
    call_refuse_http(call, ERR_PRECONDITION,
                     arena_format(&call->arena,
                                  "%.*s is below cluster version 33. Until it is upgraded, use: %s",
                                  SPAN_ARG(region), instead));
}

bool routing_reject_if_outdated(struct routing_call_state *x, struct span region)
{
    struct jdoc *status;
    struct jdoc_fault fault;
    if (!forward_step_succeeded(x) ||
        jdoc_read_large(x->answer->body, &x->call->arena, &status, &fault) != ERR_OK ||
        replica_supports_version((uint64_t)jdoc_get_uint(status, "level", 0)))
        return false;
    reject_outdated(x->call, region);
    return true;
}

struct version_check {
    struct work work;
    size_t next;       /* index in the region table */
    struct span asked; /* the region that the last step went to */
    void (*then)(struct call *call);
};

static void check_next_version(struct routing_call_state *x)
{
    const struct node *n = x->call->node;
    const struct region_table *t = regions_current_table(n->machine.regions);
    struct version_check *c = (struct version_check *)x->call->work;
    if (c->asked.len && routing_reject_if_outdated(x, c->asked))
        return;
    if (!t) {
        call_end(x->call, ERR_REGION_NONE);
        return;
    }
    while (c->next < t->n_regions) {
        c->asked = arena_copy(&x->call->arena, t->regions[c->next++].name);
        if (!span_equal(c->asked, regions_local_name(n->machine.regions)) &&
            region_health_status(n, c->asked).health != REGION_IS_DOWN &&
            region_ms_since_heartbeat(n, c->asked) < REGION_AWAY_MS) {
            forward_step(x->call, c->asked, "GET", "/v1/regions", SPAN_NONE, check_next_version);
            return;
        }
    }
    call_pop_work_item(x->call, &c->work);
    c->then(x->call);
}

void routing_require_upgraded_regions(struct call *call, void (*then)(struct call *call))
{
    static const struct work_ops ops = { 0 };
    struct version_check *c = ARENA_NEW(&call->arena, struct version_check);
    c->then = then;
    call_expect_wait(call);
    call_push_work_item(call, &c->work, &ops);
    check_next_version(routing_get_call_state(call));
}

static void on_task_done(void *context, const struct region_result *result)
{
    struct task *t = context;
    struct call *call = t->call;
    struct json_response a;
    call_pop_work_item(call, &t->work);
    audit(call, result->err);
    if (!result->detail[0] && routing_reject_if_removed(call, result->err))
        return;
    if (result->err != ERR_OK) {
        call_refuse_http(call, result->err, result->detail[0] ? result->detail : NULL);
        return;
    }
    struct jsonw *w = json_response_begin(call, &a);
    jsonw_put_number(w, "epoch", (int64_t)result->epoch);
    jsonw_put_text(w, "detail", span_text(result->detail));
    if (result->notice.len)
        jsonw_put_text(w, "notice", result->notice);
    if (call->rest->regions->verb == REGIONS_REPAIR) {
        jsonw_put_number(w, "compared", (int64_t)result->compared);
        jsonw_put_number(w, "mended", (int64_t)result->mended);
    }
    json_response_send(call, &a);
}

static void on_call_gone(struct call *call)
{
    audit(call, ERR_REGION_WAITING);
    region_task_detach_done_callback(call->node, ((struct task *)call->work)->running);
}

static const struct work_ops running = { .gone = on_call_gone };

static struct region_change change_of(const struct region_rest_request *a,
                                      const struct region_table *t)
{
    struct region_change c = { .name = a->name, .force = a->force };
    if (a->verb == REGIONS_ADD) {
        c.kind = !t                                                        ? REGION_CHANGE_FOUND
                 : region_find_index_by_name(t, a->name) < 0 || !a->n_list ? REGION_CHANGE_ADD
                                                                           : REGION_CHANGE_URLS;
        c.urls = a->list;
        c.n_urls = a->n_list;
    } else if (a->verb == REGIONS_SHARE) {
        c.kind = REGION_CHANGE_RULE;
        c.prefix = a->prefix;
        c.rule_kind = a->kind;
        c.rule_type = a->type;
        c.webhook = a->webhook;
        c.names = a->list;
        c.n_names = a->n_list;
    } else if (a->verb == REGIONS_UNSHARE) {
        c.kind = REGION_CHANGE_UNSHARE;
        c.prefix = a->prefix;
    } else {
        c.kind = a->verb == REGIONS_REMOVE ? REGION_CHANGE_REMOVE : REGION_CHANGE_WITHDRAW;
    }
    return c;
}

static struct region_admin_task task_of(const struct call *call)
{
    static const enum region_task_kind kinds[] = {
        [REGIONS_ADD] = REGION_TASK_CHANGE,
        [REGIONS_REMOVE] = REGION_TASK_CHANGE,
        [REGIONS_SHARE] = REGION_TASK_CHANGE,
        [REGIONS_WITHDRAW] = REGION_TASK_CHANGE,
        [REGIONS_DRAIN] = REGION_TASK_DRAIN,
        [REGIONS_HOME] = REGION_TASK_HOME,
        [REGIONS_REPAIR] = REGION_TASK_REPAIR,
        [REGIONS_REJOIN] = REGION_TASK_REJOIN,
        [REGIONS_RESTAMP] = REGION_TASK_RESTAMP,
        [REGIONS_ACCEPT_CLOCK] = REGION_TASK_ACCEPT_CLOCK,
        [REGIONS_DRILL] = REGION_TASK_DRILL,
        [REGIONS_UNSHARE] = REGION_TASK_CHANGE,
        [REGIONS_FAILOVER_MODE] = REGION_TASK_FAILOVER_MODE,
        [REGIONS_MARK] = REGION_TASK_FAILOVER_MODE,
    };
    const struct region_rest_request *a = call->rest->regions;
    return (struct region_admin_task){ .kind = kinds[a->verb],
                                       .change = change_of(
                                           a, regions_current_table(call->node->machine.regions)),
                                       .prefix = a->prefix,
                                       .region = a->name,
                                       .force = a->force,
                                       .dry_run = a->dry_run,
                                       .shard = a->shard,
                                       .failover_mode = a->failover_mode,
                                       .failover_s = a->failover_s,
                                       .drill_ms = a->drill_s * 1000,
                                       .timeout_ms = a->wait_ms };
}

static void run_task(struct call *call)
{
    struct region_admin_task task = task_of(call);
    struct task *t = ARENA_NEW(&call->arena, struct task);
    struct request who = { .type = REQUEST_TXN };
    const struct regions *regions = call->node->machine.regions;
    task.actor = login_set_request_author(call, &who) == ERR_OK ? who.author : SPAN_NONE;
    if (task.kind == REGION_TASK_HOME) /* The audit record is written after the move. */
        call->rest->regions->from =
            arena_copy(&call->arena, region_get_key_placement(regions, task.prefix).home);
    t->call = call;
    t->running = region_task_start(call->node, &task, on_task_done, t);
    call_expect_wait(call);
    call_push_work_item(call, &t->work, &running);
}

static void run_here(struct call *call)
{
    enum region_verb verb = call->rest->regions->verb;
    if (verb == REGIONS_STATUS)
        regions_respond_with_status_json(call);
    else if (verb == REGIONS_WHAT_IF_LOST)
        regions_handle_loss_preview(call);
    else if (verb == REGIONS_FAILOVER)
        region_failover_handle_rest(call);
    /* An earlier release ignores the setting, and would write beside a new home. */
    else if (call->rest->regions->shard ||
             call->rest->regions->failover_mode >= REGION_FAILOVER_MANUAL)
        routing_require_upgraded_regions(call, run_task);
    else
        run_task(call);
}

static void on_forward_response(struct routing_call_state *x)
{
    bool known_here = x->call->rest->regions->verb == REGIONS_WHAT_IF_LOST ||
                      span_equal(x->target, regions_local_name(x->call->node->machine.regions));
    if (x->reads && known_here && (!x->answer || x->answer->status >= 500)) {
        x->answerer = SPAN_NONE;
        run_here(x->call);
    } else {
        forward_send_response_to_client(x);
    }
}

static bool is_listed(const struct region_rest_request *a, struct span name)
{
    for (size_t i = 0; i < a->n_list; i++)
        if (span_equal(a->list[i], name))
            return true;
    return !a->n_list;
}

/* Returns the region that must execute a change to a prefix rule. If possible, that is a region
 * that stores the prefix both before and after the change. Among those, the prefix's home region is
 * preferred, and then this region. */
static struct span changer_of(const struct regions *regions, const struct region_prefix_rule *rule,
                              const struct region_rest_request *a)
{
    const struct region_table *t = regions_current_table(regions);
    struct span self = regions_local_name(regions),
                home = regions_get_home_region_status(regions, rule).region;
    bool holds = region_is_in_replication_group(t, self, rule->group);
    if (holds && rule->kind == REGION_HOME && region_find_index_by_name(t, home) >= 0 &&
        is_listed(a, home))
        return home;
    for (size_t i = 0; i < t->n_regions && !(holds && is_listed(a, self)); i++)
        if (region_is_in_replication_group(t, t->regions[i].name, rule->group) &&
            is_listed(a, t->regions[i].name))
            return t->regions[i].name;
    return self;
}

/* Returns the home region of a prefix, or this region if the prefix has none. */
static struct span home_of(const struct regions *regions, struct span prefix)
{
    const struct region_prefix_rule *rule =
        region_get_prefix_rule(regions_current_table(regions), prefix);
    return rule && rule->kind == REGION_HOME ? regions_get_home_region_status(regions, rule).region
                                             : regions_local_name(regions);
}

/* Returns the region that must execute the request. */
static struct span actor_of(const struct regions *regions, const struct region_rest_request *a)
{
    const struct region_table *t = regions_current_table(regions);
    if (a->verb == REGIONS_DRAIN || a->verb == REGIONS_DRILL || a->verb == REGIONS_WHAT_IF_LOST ||
        (a->verb == REGIONS_STATUS && a->name.len) || (a->verb == REGIONS_REMOVE && !a->force) ||
        (a->verb == REGIONS_HOME && a->force))
        return a->name;
    const struct region_prefix_rule *rule =
        t->upgraded ? region_get_prefix_rule(t, a->prefix) : NULL;
    if (rule &&
        (a->verb == REGIONS_UNSHARE || (a->verb == REGIONS_SHARE && (a->n_list || a->force))))
        return changer_of(regions, rule, a);
    if (a->verb == REGIONS_FAILOVER_MODE || a->verb == REGIONS_MARK)
        return home_of(regions, SPAN("confman/"));
    return a->verb == REGIONS_HOME ? home_of(regions, a->prefix) : regions_local_name(regions);
}

static void answer_dry_run(struct call *call, bool here)
{
    const struct region_rest_request *a = call->rest->regions;
    const struct region_table *t = regions_current_table(call->node->machine.regions);
    struct region_admin_task task = task_of(call);
    const char *detail;
    if (t && a->name.len && a->verb != REGIONS_ADD && region_find_index_by_name(t, a->name) < 0) {
        /* A rejoin request may name a region that is not in our region table. After a split brain,
         * the table no longer lists the regions on the other side. */
        if (a->verb == REGIONS_REJOIN)
            call_answer_dry_run(call, "whether that region exists; this one does not list it",
                                NULL);
        else if (!routing_reject_if_removed(call, ERR_REGION_UNKNOWN))
            routing_reject_call(call, ERR_REGION_UNKNOWN, "region %.*s", TEXT(a->name));
        return;
    }
    enum err e = region_task_validate(call->node, &task, here, &call->arena, &detail);
    if (e != ERR_OK)
        call_refuse_http(call, e, detail);
    else if (a->verb == REGIONS_ACCEPT_CLOCK || a->verb == REGIONS_RESTAMP)
        call_answer_dry_run(call, "the clocks, and the writes that are held back", NULL);
    else
        call_answer_dry_run(call, "whether the other regions are ready and agree", NULL);
}

/* Completes a request to share a prefix with what the prefix has now, so that the request changes
 * only what it names. In the table, an empty list means all regions, including later ones, which a
 * request asks for with "*". Returns true if it has filled in a list of regions. */
static bool complete_sharing(struct call *call)
{
    struct region_rest_request *a = call->rest->regions;
    const struct region_table *t = regions_current_table(call->node->machine.regions);
    const struct region_prefix_rule *rule = region_get_prefix_rule(t, a->prefix);
    if (rule && !a->has_policy) {
        a->kind = rule->kind;
        a->type = rule->type;
    }
    if (a->n_list == 1 && span_is(a->list[0], "*")) {
        a->n_list = 0;
        return false;
    }
    /* Without `force` and a list, the table's rule keeps its regions anyway. */
    if (!rule || a->n_list || !a->force || rule->group == 1)
        return false;
    a->list = ARENA_ARRAY(&call->arena, struct span, t->n_regions);
    for (size_t i = 0; i < t->n_regions; i++)
        if (region_is_in_replication_group(t, t->regions[i].name, rule->group))
            a->list[a->n_list++] = arena_copy(&call->arena, t->regions[i].name);
    if (!a->n_list) /* all its regions were removed, so there is nobody to keep */
        a->list[a->n_list++] =
            arena_copy(&call->arena, regions_local_name(call->node->machine.regions));
    return true;
}

static void dispatch(struct call *call)
{
    const struct region_rest_request *a = call->rest->regions;
    struct node *n = call->node;
    struct routing_call_state *x = routing_get_call_state(call);
    bool keeps_list = a->verb == REGIONS_SHARE && complete_sharing(call);
    struct span actor = a->verb == REGIONS_FAILOVER ? a->name : actor_of(n->machine.regions, a);
    bool here = span_equal(actor, regions_local_name(n->machine.regions));
    if (!here && region_find_index_by_name(regions_current_table(n->machine.regions), actor) < 0)
        routing_reject_call(call, ERR_REGION_UNKNOWN, "region %.*s", TEXT(actor));
    else if (call->waiter.dry_run && a->verb >= REGIONS_FAILOVER)
        call_answer_dry_run(call, "the plan, which ?dry_run=true returns", NULL);
    else if (call->waiter.dry_run)
        answer_dry_run(call, here);
    else if (a->verb == REGIONS_RECOVER)
        region_recover_handle_rest(call);
    else if (here && (replica_is_leader(n) || !replica_leader_id(n)))
        run_here(call);
    /* The request is forwarded as it came, and release 0.4 would share with all regions. */
    else if (keeps_list && !kv_get(n->machine.kv, machine_marker(FEATURE_0_5), 0))
        call_refuse_http(call, ERR_LEVEL,
                         "until all regions are upgraded, name the prefix's regions");
    else
        forward_call_to_region(x, actor,
                               x->reads ? FORWARD_TIMEOUT_MS : a->wait_ms + FORWARD_TIMEOUT_MS,
                               on_forward_response);
}

static bool has_valid_peers(struct call *call)
{
    const struct region_rest_request *a = call->rest->regions;
    struct tcp_address address;
    for (size_t i = 0; a->verb == REGIONS_ADD && i < a->n_list; i++)
        if (tcp_parse(arena_text(&call->arena, a->list[i]), &address, NULL) != ERR_OK ||
            !address.host[0] || !address.port[0])
            return false;
    return true;
}

static void run(struct call_request *request)
{
    struct call *call = request->call;
    enum region_verb verb = call->rest->regions->verb;
    /* The what-if-lost report must cover all of this region's acknowledged writes. Only a read
     * index proves that this member has them. */
    if (verb == REGIONS_WHAT_IF_LOST && !call_pass_or_await_read_barrier(request, CALL_AVAILABLE))
        return;
    /* Leave the pipeline, because forwarding and operator tasks manage their own waits. */
    call_detach_request_without_response(request);
    if (!has_valid_peers(call))
        call_end(call, ERR_REGION_URLS);
    else if (!conflict_webhook_url_is_allowed(call->rest->regions->webhook, &call->arena))
        call_refuse_http(call, ERR_BAD_REQUEST, "/webhook: must be https, or http to this machine");
    else if (verb == REGIONS_EXPLAIN && call->node->machine.regions)
        routing_handle_geodns_explain_request(call);
    else if (verb >= REGIONS_CONFLICTS && verb <= REGIONS_DISCARD)
        region_conflicts_handle_rest(call);
    else if (regions_current_table(call->node->machine.regions))
        dispatch(call);
    else if (verb == REGIONS_ADD && call->waiter.dry_run)
        answer_dry_run(call, true);
    else if (verb == REGIONS_STATUS || verb == REGIONS_ADD)
        run_here(call);
    else
        call_end(call, ERR_REGION_NONE);
}

/* Handles the routes below /v1/regions and /v1/conflicts. Operators need these routes most when a
 * region is in trouble. So the routes work without a quorum, and only the conflict and explain
 * routes count against rate limits. */
void regions_handle_rest(struct call *call)
{
    static const struct call_ops ops = { .run = run };
    static const struct call_resource user = { .verb = CALL_USER }, admin = { .verb = CALL_ADMIN };
    enum region_verb verb = call->rest->regions->verb;
    if (verb == REGIONS_HEALTH) {
        routing_handle_balancer_check(call);
        return;
    }
    struct call_request *request = ARENA_NEW(&call->arena, struct call_request);
    request->ops = &ops;
    request->resources = verb >= REGIONS_WHAT_IF_LOST ? &admin : &user;
    request->n_resources = 1;
    /* Requests other than reports wait for a read index, so that a follower first applies the
     * caller's earlier changes to the region table. The table must be current, because it
     * determines what the requested change does and which region runs it. */
    bool is_report =
        verb == REGIONS_STATUS || verb == REGIONS_EXPLAIN || verb == REGIONS_WHAT_IF_LOST;
    request->consistency = is_report ? CALL_LOCAL : CALL_AVAILABLE;
    request->runs_if_corrupt = verb < REGIONS_CONFLICTS || verb > REGIONS_DISCARD;
    call_submit(call, request);
}
