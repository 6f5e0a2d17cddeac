/* Handles clients' writes to /v1/agent/. Each write is forwarded to a member with the client's ACL
 * token. The agent updates its own services and checks only if the member allows the write. */
#include "agent/host/host_int.h"
#include "base/check.h"
#include "base/format.h"
#include "base/hash.h"

struct client_write {
    struct agent *agent;
    struct client_write *next;
    struct agent_client *client; /* NULL if the client has disconnected */
    struct arena arena;
    struct span token;
    struct consul_call call;
    struct consul_definitions defined; /* the definitions in a registration's body */
    enum catalog_status status;        /* the status that a check update reports */
    bool retried;
};

static bool is_registration(enum consul_op op)
{
    return op == CONSUL_SERVICE_REGISTER || op == CONSUL_CHECK_REGISTER;
}

static bool is_update(enum consul_op op)
{
    return op == CONSUL_CHECK_PASS || op == CONSUL_CHECK_WARN || op == CONSUL_CHECK_FAIL ||
           op == CONSUL_CHECK_UPDATE;
}

static bool is_maintenance(enum consul_op op)
{
    return op == CONSUL_AGENT_MAINTENANCE || op == CONSUL_SERVICE_MAINTENANCE;
}

bool agent_is_service_or_check_write(const struct consul_call *call)
{
    return is_registration(call->op) || is_update(call->op) || is_maintenance(call->op) ||
           call->op == CONSUL_SERVICE_DEREGISTER || call->op == CONSUL_CHECK_DEREGISTER;
}

static void free_write(struct client_write *w)
{
    arena_close(&w->arena);
    mem_free(&cli_heap, w, sizeof(*w));
}

static void drop_first(struct agent *a)
{
    struct client_write *w = a->writes;
    a->writes = w->next;
    a->n_writes--;
    free_write(w);
    agent_schedule_catalog_sync(a);
}

void agent_free_queued_client_writes(struct agent *a)
{
    while (a->writes)
        drop_first(a);
}

/* Returns the entry that the path names, or NULL. */
static struct agent_registration *target_of(const struct client_write *w)
{
    enum consul_op op = w->call.op;
    bool service = op == CONSUL_SERVICE_DEREGISTER || op == CONSUL_SERVICE_MAINTENANCE;
    return agent_registration_get(w->agent, service ? CONSUL_IS_SERVICE : CONSUL_IS_CHECK,
                                  w->call.name);
}

/* Returns the output of a check update. The members do not know the check's OutputMaxSize. */
static struct span output_of(struct client_write *w)
{
    const struct catalog_check *c = &target_of(w)->is.check;
    return c->output_max ? catalog_truncate_check_output(c, w->call.output, &w->arena)
                         : w->call.output;
}

/* If the write deregisters a maintenance check, such as "_node_maintenance", returns the agent's
 * record of that maintenance mode. Otherwise returns NULL. */
static struct agent_registration *deregistered_mark(const struct client_write *w)
{
    if (w->call.op != CONSUL_CHECK_DEREGISTER)
        return NULL;
    return agent_registration_get(w->agent, CONSUL_IS_MAINTENANCE, w->call.name);
}

/* ---- changing the agent's services, checks and maintenance entries ---- */

/* Removes a service, check or maintenance entry from the agent. `sent` is true if a member has
 * already applied the removal, so that the agent need not send it. */
static void remove_entry(struct agent_registration *e, bool sent)
{
    if (!e)
        return;
    agent_registration_remove(e);
    if (sent)
        agent_registration_free(e);
}

static void apply_registration(struct client_write *w)
{
    struct agent *a = w->agent;
    const struct consul_definitions *all = &w->defined;
    size_t old = a->entries.n;
    bool replaces = w->call.op == CONSUL_SERVICE_REGISTER && w->call.replaces_checks;
    while (replaces && old-- > 0) {
        struct agent_registration *e = a->entries.items[old];
        bool stays = !agent_registration_belongs_to_service(e, all->items[0].id);
        for (size_t i = 1; i < all->n; i++)
            stays = stays || span_equal(all->items[i].id, e->is.id);
        if (!stays)
            agent_registration_free(e);
    }
    for (size_t i = 0; i < all->n; i++) {
        const struct consul_definition *d = &all->items[i];
        if (!d->service_id.len || agent_registration_get(a, CONSUL_IS_SERVICE, d->service_id))
            agent_registration_put(a, d, false)->unsent = false;
    }
}

static void apply_maintenance(struct client_write *w, bool provisional)
{
    struct consul_definition d;
    consul_build_maintenance_definition(w->call.name, w->call.reason, w->token, &w->arena, &d);
    /* Cached responses still show this service's old maintenance mode. After marks_version is
     * incremented, reads ignore the maintenance modes in those responses, and use the agent's own
     * registrations instead. They do so for all services, not just this one. The agent's data on
     * the other services may be stale, so sync with the cluster at once. */
    w->agent->sync.marks_version++;
    agent_schedule_anti_entropy(w->agent, 0);
    if (!w->call.enable && !provisional) {
        remove_entry(agent_registration_get_even_if_removed(w->agent, CONSUL_IS_MAINTENANCE, d.id),
                     true);
    } else if (w->call.enable && (!d.service_id.len || target_of(w))) {
        struct agent_registration *mark = agent_registration_put(w->agent, &d, false);
        mark->unsent = false;
        mark->is.provisional = provisional;
    }
}

static void apply_update(struct client_write *w, struct agent_registration *e, bool sent)
{
    if (!e || e->is.check.target.len)
        return; /* A reload has removed the check or changed its type in the meantime. */
    agent_set_status_of_ttl_check(e, w->status, output_of(w));
    if (!sent)
        return;
    e->status_unsent = false;
    e->sent_ms = loop_now_ms(w->agent->loop);
    e->complained = false;
    e->has_reporter = true;
    buf_reset(&e->reporter);
    buf_span(&e->reporter, w->token);
}

/* Applies a client's write to the agent's own copy of its services and checks. `r` is the response
 * of the member that accepted the write, or NULL if no member is reachable. */
static void apply(struct client_write *w, const struct http1_response *r)
{
    bool sent = r != NULL, provisional = agent_response_is_provisional(r);
    enum consul_op op = w->call.op;
    if (is_update(op))
        apply_update(w, target_of(w), sent);
    else if (is_registration(op))
        apply_registration(w);
    else if (is_maintenance(op))
        apply_maintenance(w, provisional);
    else if (deregistered_mark(w))
        remove_entry(deregistered_mark(w), sent);
    else
        remove_entry(target_of(w), sent);
    bool saved = is_update(op) || agent_save_registrations(w->agent);
    if (w->client && saved && provisional)
        agent_forward_response_to_client(w->client, r);
    else if (w->client)
        agent_respond_text(w->client, saved ? 200 : 500,
                           saved ? SPAN_NONE
                                 : SPAN("The change is made, but the agent cannot write it to its "
                                        "--data-dir, so a restart would undo it"));
}

/* True if the write updates or removes a service or check with a trusted ACL token. A token is
 * trusted if a member has accepted it for the same service or check before. */
static bool is_by_owner(const struct client_write *w)
{
    const struct agent_registration *e = target_of(w);
    if (!e || is_registration(w->call.op) || is_maintenance(w->call.op))
        return false;
    if (is_update(w->call.op) && e->complained && !e->transient)
        /* The cluster refused this check's previous update, and would also refuse this one. */
        return false;
    return agent_registration_has_token(e, w->token) ||
           (e->has_reporter && span_equal(w->token, buf_all(&e->reporter)));
}

static uint64_t hash_token(struct span token)
{
    return hash_bytes(token, 0) | 1;
}

static bool is_allowed_without_member(const struct client_write *w)
{
    return is_by_owner(w) && target_of(w)->refused_token != hash_token(w->token);
}

static void set_token_trust(struct agent_registration *e, struct span token, bool trusted)
{
    if (span_equal(token, agent_registration_effective_acl_token(e)))
        e->refused_token = trusted ? 0 : hash_token(token);
    if (!trusted && span_equal(token, buf_all(&e->reporter)))
        e->has_reporter = false;
}

void agent_deny_offline_writes_for_token(struct agent *a, struct span token)
{
    for (size_t i = 0; i < a->entries.n; i++)
        set_token_trust(a->entries.items[i], token, false);
}

static struct span service_id_of(const struct agent_registration *e)
{
    return e->is.kind == CONSUL_IS_SERVICE ? e->is.id : e->is.service_id;
}

/* Records whether a member accepted or refused this write's ACL token. A service and its checks all
 * need the same permission, so the result is recorded for all of them. */
static void record_permission(const struct client_write *w, bool allowed)
{
    const struct agent_registration *target = target_of(w);
    if (!target || (allowed && !target->refused_token))
        return;
    for (size_t i = 0; i < w->agent->entries.n; i++)
        if (span_equal(service_id_of(w->agent->entries.items[i]), service_id_of(target)))
            set_token_trust(w->agent->entries.items[i], w->token, allowed);
}

/* ---- forwarding writes to a member ---- */

bool agent_is_not_found_response(const struct http1_response *r)
{
    struct span text = SPAN("does not have associated TTL");
    return r->status == 404 || (r->status == 500 && r->body.len &&
                                memmem(r->body.data, r->body.len, text.data, text.len));
}

/* Stops trusting this write's ACL token. Called when a member has refused a check update with 403
 * or "unknown check", which suggests that the token has lost its permission.
 *
 * Each check can have one trusted token (`reporter`). The agent accepts updates with that token
 * without asking a member, and later sends them to the cluster with the check's own token. The
 * cluster thus does not see the trusted token, which could keep updating the check without
 * permission. */
static void forget_reporter(const struct client_write *w)
{
    struct agent_registration *e = target_of(w);
    if (e && span_equal(w->token, buf_all(&e->reporter)))
        e->has_reporter = false;
}

static void note_maintenance(struct client_write *w, const struct upstream_request *x,
                             const struct http1_response *r)
{
    const struct consul_call *c = &w->call;
    bool replaces = c->op == CONSUL_SERVICE_REGISTER && c->replaces_checks;
    struct consul_definition d;
    const struct agent_registration *mark = deregistered_mark(w);
    struct span id = mark ? mark->is.service_id : replaces ? w->defined.items[0].id : c->name;
    bool ends = mark || replaces || c->op == CONSUL_SERVICE_DEREGISTER ||
                (is_maintenance(c->op) && !c->enable);
    if (ends && agent_response_is_provisional(r))
        maintenance_mark_provisional_end(w->agent, id, w->token);
    if (!(replaces || is_maintenance(c->op)) || (r && r->status / 100 == 4))
        return;
    consul_build_maintenance_definition(id, c->reason, w->token, &w->arena, &d);
    maintenance_record_request_outcome(w->agent, &d, !replaces && c->enable, r && r->status == 200,
                                       x->abandoned);
}

/* True if a member has answered a deregistration with "unknown ID", but may have missed the
 * registration. A member that has no read index reports the revision 0. */
static bool absence_is_unconfirmed(const struct client_write *w, const struct http1_response *r)
{
    struct agent_history history = agent_parse_history_header(r);
    return r->status == 404 && history.cluster_id && !history.revision &&
           consul_call_deregisters(&w->call);
}

static void answer_failed_write(const struct client_write *w, const struct upstream_request *x,
                                const struct http1_response *r)
{
    if (!r)
        agent_respond_unreachable(w->client, x);
    else if (absence_is_unconfirmed(w, r))
        agent_respond_text(w->client, 500,
                           SPAN("No cluster leader: the member does not know the ID, but may have "
                                "missed its registration; try again later"));
    else
        agent_forward_response_to_client(w->client, r);
}

static void on_response(struct upstream_request *x, const struct http1_response *r)
{
    struct agent *a = x->context;
    struct client_write *w = a->writes;
    bool accepted = r && r->status == 200;
    agent_evict_cache_if_token_invalid(a, w->token, r);
    note_maintenance(w, x, r);
    /* After no response, a server error or a 404, schedule a comparison of the agent's services and
     * checks with the catalog. The cluster may have applied the write without responding, or may
     * have lost the service or check. */
    if (!r || r->status >= 500 || r->status == 404)
        agent_schedule_anti_entropy(a, AGENT_RETRY_MS);
    bool denied = r && (r->status == 403 || agent_is_not_found_response(r));
    if (denied)
        forget_reporter(w);
    /* "Unknown service" or "unknown check" has two possible causes: the cluster has lost the entry,
     * or the token has lost its permission. Register any lost entries again and retry once. If the
     * error remains, the permission is the cause. */
    if (r && agent_is_not_found_response(r) && is_by_owner(w) && !w->retried) {
        w->retried = true;
        agent_pause_writes_and_resync_catalog(a);
        return;
    }
    if (accepted || denied)
        record_permission(w, accepted);
    if (accepted || (!r && is_allowed_without_member(w)))
        apply(w, r);
    else if (w->client)
        answer_failed_write(w, x, r);
    drop_first(a);
}

static struct span registration_body(struct client_write *w)
{
    const struct consul_definitions *all = &w->defined;
    bool service = w->call.op == CONSUL_SERVICE_REGISTER;
    struct jsonw json;
    struct buf b;
    buf_open(&b, &cli_heap);
    jsonw_open(&json, &b);
    if (service) {
        jsonw_object(&json);
        consul_write_definition_fields(&json, &all->items[0], span_text(w->agent->address));
        jsonw_put_array(&json, "Checks");
    }
    for (size_t i = service; i < all->n; i++) {
        const struct agent_registration *old =
            agent_registration_get(w->agent, CONSUL_IS_CHECK, all->items[i].id);
        consul_write_check_registration_json(&json, &all->items[i],
                                             old ? old->status : all->items[i].check.initial);
    }
    if (service) {
        jsonw_array_end(&json);
        jsonw_object_end(&json);
    }
    return arena_take(&w->arena, &b);
}

static void send_write(struct client_write *w)
{
    struct agent *a = w->agent;
    const struct consul_call *c = &w->call;
    struct span path, body = is_registration(c->op) ? registration_body(w) : SPAN_NONE;
    if (c->op == CONSUL_SERVICE_REGISTER) {
        path = c->replaces_checks ? SPAN("agent/service/register?replace-existing-checks=true")
                                  : SPAN("agent/service/register");
    } else if (c->op == CONSUL_CHECK_REGISTER) {
        path = SPAN("agent/check/register");
    } else if (is_maintenance(c->op)) {
        path = agent_sync_build_maintenance_url_path(a, c->name, c->enable, c->reason);
    } else if (is_update(c->op)) {
        path = agent_sync_build_url_path(a, "agent/check/update/", c->name);
        body = agent_encode_health_check_status(a, w->status, output_of(w));
    } else {
        path = agent_sync_build_url_path(a,
                                         c->op == CONSUL_CHECK_DEREGISTER
                                             ? "agent/check/deregister/"
                                             : "agent/service/deregister/",
                                         c->name);
    }
    agent_sync_relay_write(a, path, w->token, body, on_response);
}

/* Checks for a write that a member would accept but the agent cannot carry out. For such a write,
 * returns an HTTP error status and sets *why. */
static int refusal_of(struct client_write *w, struct span *why)
{
    const struct agent_registration *e = target_of(w);
    struct span id = w->call.name, service = SPAN_NONE;
    if (w->call.op == CONSUL_CHECK_REGISTER)
        service = w->defined.items[0].service_id;
    else if (w->call.op == CONSUL_SERVICE_MAINTENANCE)
        service = id;
    if (service.len && !agent_registration_get(w->agent, CONSUL_IS_SERVICE, service)) {
        *why = arena_format_span(&w->arena, "Unknown service ID \"%.*s\"", SPAN_ARG(service));
        return 404;
    }
    if (is_update(w->call.op) && (!e || e->is.check.target.len)) {
        *why = arena_format_span(&w->arena, "CheckID \"%.*s\" does not have associated TTL",
                                 SPAN_ARG(id));
        return 500;
    }
    if (w->call.op == CONSUL_CHECK_DEREGISTER && span_is(id, CONSUL_HOST_CHECK)) {
        *why = SPAN("Unknown check ID \"" CONSUL_HOST_CHECK "\": it is the agent's heartbeat");
        return 404;
    }
    size_t n = w->agent->entries.n + w->defined.n;
    for (size_t i = 0; i < w->defined.n; i++)
        n -= agent_registration_get_even_if_removed(w->agent, w->defined.items[i].kind,
                                                    w->defined.items[i].id) != NULL;
    *why = SPAN("This host has too many services and checks");
    return (w->defined.n || w->call.enable) && n >= CONSUL_DEFINITIONS_MAX ? 400 : 0;
}

/* Handles a client that registers an ID while the deregistration of that ID is still queued. Sends
 * the deregistration first and returns true, so that the new registration does not inherit the old
 * checks and maintenance state. This is tried only once for each write. */
static bool send_removal_first(struct client_write *w)
{
    if (!is_registration(w->call.op) || w->retried || !w->agent->joined)
        return false;
    const struct consul_definition *d = &w->defined.items[0];
    struct agent_registration *e = agent_registration_get_even_if_removed(w->agent, d->kind, d->id);
    if (!e || !e->gone || e->foreign)
        return false;
    w->retried = true;
    agent_sync_send_registration(e);
    return true;
}

void agent_process_next_client_write(struct agent *a)
{
    struct client_write *w = a->writes;
    struct span why;
    int status = refusal_of(w, &why);
    if (!status && (a->reachable || !is_allowed_without_member(w))) {
        if (!send_removal_first(w))
            send_write(w);
        return;
    }
    if (!status)
        apply(w, NULL);
    else if (w->client)
        agent_respond_text(w->client, status, why);
    drop_first(a);
}

/* Returns the last queued update of the check `e` that has a trusted ACL token, or NULL. */
static const struct client_write *find_queued_update(const struct agent_registration *e)
{
    const struct client_write *last = NULL;
    for (const struct client_write *w = e->agent->writes; w; w = w->next)
        if (is_update(w->call.op) && span_equal(w->call.name, e->is.id) &&
            is_allowed_without_member(w))
            last = w;
    return last;
}

bool agent_has_queued_healthy_update(const struct agent_registration *e)
{
    const struct client_write *w = find_queued_update(e);
    return w && w->status != CATALOG_CRITICAL;
}

/* True if `w` is a check update that needs no member, and so need not wait behind other writes,
 * each of which tries every member. */
static bool skips_queue(struct client_write *w)
{
    struct span why;
    return !w->agent->reachable && is_update(w->call.op) && !refusal_of(w, &why) &&
           is_allowed_without_member(w) && !find_queued_update(target_of(w));
}

/* ---- requests ---- */

static bool read_registration(struct client_write *w, struct span body, struct http_answer *refusal)
{
    bool service = w->call.op == CONSUL_SERVICE_REGISTER;
    struct consul_definitions *all = &w->defined;
    if (!consul_parse_definitions(body, service ? CONSUL_SERVICE_BODY : CONSUL_CHECK_BODY, w->token,
                                  &w->arena, all)) {
        consul_build_text_response(400, all->why, refusal);
        return false;
    }
    for (size_t i = service; i < all->n; i++) {
        const char *why = agent_validate_health_check(w->agent, &all->items[i], false);
        if (!why && w->client->tls)
            why = agent_confine_guest_check(w->client, &all->items[i], &w->arena);
        if (why) {
            consul_build_formatted_text_response(&w->arena, 400, refusal, "Invalid check: %s", why);
            return false;
        }
    }
    return true;
}

static bool read_write(struct client_write *w, const struct http_request *http,
                       struct http_answer *refusal)
{
    if (!consul_parse_route_and_query(http, &w->arena, &w->call, refusal))
        return false;
    if (!span_is(w->call.name_space, CATALOG_NS)) {
        consul_build_text_response(
            400, SPAN("Invalid namespace: an agent registers only in \"default\""), refusal);
        return false;
    }
    if (is_registration(w->call.op))
        return read_registration(w, http->body, refusal);
    if (!consul_parse_request(http, &w->arena, &w->call, refusal))
        return false;
    CHECK(!is_update(w->call.op) || catalog_parse_status(w->call.status, &w->status));
    return true;
}

static void forget_client(void *pending)
{
    ((struct client_write *)pending)->client = NULL;
}

void agent_queue_client_write(struct agent_client *c, const struct http_request *http,
                              struct span token)
{
    struct agent *a = c->agent;
    struct client_write **end = &a->writes;
    struct http_answer refusal;
    size_t bytes = 0;
    if (a->n_writes >= AGENT_CLIENTS_MAX) {
        a->metrics.overloads++;
        agent_respond_text(c, 429, SPAN("Too many writes are waiting at the agent"));
        return;
    }
    struct client_write *w = mem_zero(&cli_heap, sizeof(*w));
    w->agent = a;
    w->client = c;
    arena_open_small(&w->arena, &cli_heap);
    w->token = arena_copy(&w->arena, token);
    struct http_request copy = http_request_copy(http, &w->arena, &bytes);
    if (!read_write(w, &copy, &refusal)) {
        agent_respond_text(c, refusal.status, refusal.body);
        free_write(w);
        return;
    }
    if (skips_queue(w)) {
        apply(w, NULL);
        free_write(w);
        return;
    }
    while (*end)
        end = &(*end)->next;
    *end = w;
    a->n_writes++;
    c->pending = w;
    c->cancel = forget_client;
    agent_schedule_catalog_sync(a);
}
