/* Writes through Consul's agent endpoints: registrations, heartbeats and maintenance mode. */
#include "base/check.h"
#include "base/text.h"
#include "node/consul/consul_int.h"
#include "node/registry/served.h"

static const struct {
    enum consul_op op;
    enum catalog_op catalog_op;
    int unknown;                 /* HTTP status if the instance or check does not exist */
    const char *before, *behind; /* error text before and after the ID */
} rows[] = {
#define UNKNOWN_SERVICE                                                                            \
    404, "Unknown service ID \"", "\". Ensure that the service ID is passed, not the service name."
#define UNKNOWN_CHECK                                                                              \
    404, "Unknown check ID \"", "\". Ensure that the check ID is passed, not the check name."
/* The response to a TTL update for an unknown check. Clients depend on its exact form: older Spring
 * clients re-register their service only on status 500, and other clients match the text. */
#define UNKNOWN_TTL 500, "CheckID \"", "\" does not have associated TTL"
    { CONSUL_SERVICE_REGISTER, CATALOG_REGISTER, UNKNOWN_SERVICE },
    { CONSUL_SERVICE_DEREGISTER, CATALOG_DEREGISTER, UNKNOWN_SERVICE },
    { CONSUL_SERVICE_MAINTENANCE, CATALOG_MAINTAIN, UNKNOWN_SERVICE },
    { CONSUL_AGENT_MAINTENANCE, CATALOG_MAINTAIN, UNKNOWN_SERVICE },
    { CONSUL_CHECK_REGISTER, CATALOG_CHECK_ADD, 404, "ServiceID \"", "\" does not exist" },
    { CONSUL_CHECK_DEREGISTER, CATALOG_CHECK_REMOVE, UNKNOWN_CHECK },
    { CONSUL_CHECK_PASS, CATALOG_CHECK_UPDATE, UNKNOWN_TTL },
    { CONSUL_CHECK_WARN, CATALOG_CHECK_UPDATE, UNKNOWN_TTL },
    { CONSUL_CHECK_FAIL, CATALOG_CHECK_UPDATE, UNKNOWN_TTL },
    { CONSUL_CHECK_UPDATE, CATALOG_CHECK_UPDATE, UNKNOWN_TTL },
};

static size_t row_of(enum consul_op op)
{
    size_t i = 0;
    while (rows[i].op != op) {
        i++;
        CHECK(i < sizeof(rows) / sizeof(rows[0]));
    }
    return i;
}

/* True if the instance or node that the write is for exists, and the caller may read it. */
static bool may_read_target(struct consul_query *q, struct span id)
{
    struct node *n = q->owner->node;
    const struct catalog *catalog = registry_get_catalog_if_ready(n);
    struct catalog_write request = { .op = rows[row_of(q->call.op)].catalog_op,
                                     .ns = q->call.name_space,
                                     .agent = q->agent,
                                     .id = id,
                                     .check_id = id,
                                     .check = &q->call.check };
    size_t at;
    const struct catalog_instance *i =
        catalog ? catalog_find_instance_targeted_by_write(catalog, &request, &at, &n->turn) : NULL;
    return i && i->record &&
           call_may_access_list_item(&q->request,
                                     call_acl_resource_for_key(CALL_READ, kv_key(i->record)));
}

void consul_respond_write_error(struct call *call, enum err e)
{
    const char *why = consul_of(call)->writer.why;
    struct http_answer a;
    if (!why) {
        consul_respond_error(call, e);
    } else if (e == ERR_NO_LEADER || e == ERR_TIMEOUT) {
        consul_build_formatted_text_response(&call->arena, 500, &a, "%s%s",
                                             e == ERR_NO_LEADER ? "No cluster leader: " : "", why);
        a.problem = e; /* for the audit log */
        consul_respond(call, &a);
    } else {
        call_refuse_http(call, e, why);
    }
}

/* True if a deregistration must not be answered with "unknown ID", which clients accept as success.
 * Without a read index, this member may have missed the registration. `confman agent` is exempt,
 * because it learns that from CONSUL_HISTORY_HEADER, and reports it to its own clients. */
static bool absence_is_unconfirmed(struct call *call)
{
    const struct consul_query *q = consul_of(call);
    return consul_call_deregisters(&q->call) && !call->current && !q->agent_node.len;
}

/* With a check's status, `confman agent` sends the certificate that the check has seen. */
static void note_certificate(struct call *call)
{
    const struct consul_query *q = consul_of(call);
    const struct catalog *c = registry_get_catalog_if_ready(call->node);
    struct span text;
    if (!c || q->call.op != CONSUL_CHECK_UPDATE ||
        !http_header_find(&call->http, "x-confman-certificate", &text) ||
        !span_is(span_cut(&text, '='), "pem"))
        return;
    const struct catalog_agent *a = catalog_find_agent(c, q->call.name_space, q->agent);
    uint8_t *pem = arena_alloc(&call->arena, text.len + 1);
    size_t at = 0;
    const struct catalog_instance *i =
        a ? catalog_find_instance_by_check_id(c, a, q->call.name, &at, &call->arena) : NULL;
    served_note(call->node, i, at, span_of(pem, percent_decode(text, pem)));
}

static void on_written(struct call *call, enum err e)
{
    const struct consul_call *c = &consul_of(call)->call;
    size_t row = row_of(c->op);
    struct span id = c->op == CONSUL_CHECK_REGISTER ? c->service_id : c->name;
    struct http_answer a;
    if (e == ERR_OK) {
        note_certificate(call);
        consul_build_empty_response(&a);
        registry_mark_provisional(&consul_of(call)->writer, &a);
    } else if (e == ERR_INSTANCE_NOT_FOUND || e == ERR_CHECK_NOT_FOUND ||
               (e == ERR_PERMISSION_DENIED && id.len && c->op != CONSUL_SERVICE_REGISTER &&
                !may_read_target(consul_of(call), id))) {
        /* Answer "unknown ID". A caller who may neither write nor read the instance gets the same
         * answer, so that it cannot tell whether the instance exists. */
        if (absence_is_unconfirmed(call)) {
            consul_build_formatted_text_response(
                &call->arena, 500, &a, "No cluster leader: " REGISTRY_ABSENCE_UNCONFIRMED);
            a.problem = ERR_NO_LEADER; /* for the audit log */
        } else {
            consul_build_formatted_text_response(&call->arena, rows[row].unknown, &a, "%s%.*s%s",
                                                 rows[row].before, (int)id.len,
                                                 (const char *)id.data, rows[row].behind);
        }
    } else {
        consul_respond_write_error(call, e);
        return;
    }
    consul_respond(call, &a);
}

/* Consul represents maintenance mode as a check with a special ID, so deregistering that ID
 * normally ends the maintenance. But an ordinary check may be stored under the same ID. In that
 * case, this changes the request to remove the stored check instead. */
static void prefer_stored_check(struct consul_query *q)
{
    struct node *n = q->owner->node;
    const struct catalog *catalog = registry_get_catalog_if_ready(n);
    struct consul_call *c = &q->call;
    size_t at;
    if (!c->maintenance_check.len || !catalog)
        return;
    const struct catalog_agent *a = catalog_find_agent(catalog, c->name_space, q->agent);
    if (a && catalog_find_instance_by_check_id(catalog, a, c->maintenance_check, &at, &n->turn)) {
        c->op = CONSUL_CHECK_DEREGISTER;
        c->name = c->maintenance_check;
    }
}

void consul_handle_agent_write(struct call *call)
{
    struct consul_query *q = consul_of(call);
    struct consul_call *c = &q->call;
    prefer_stored_check(q);
    struct catalog_write request = { .op = rows[row_of(c->op)].catalog_op,
                                     .ns = c->name_space,
                                     .agent = q->agent,
                                     .id = c->name,
                                     .check_id = c->name,
                                     .record = &c->record,
                                     .check = &c->check,
                                     .replace = c->replaces_checks,
                                     .on = c->enable,
                                     .text = c->op == CONSUL_AGENT_MAINTENANCE ||
                                                     c->op == CONSUL_SERVICE_MAINTENANCE
                                                 ? c->reason
                                                 : c->output };
    const char *error = NULL, *check = NULL;
    struct http_answer a;
    if (c->op == CONSUL_SERVICE_REGISTER) {
        request.id = c->id;
        /* A registration that replaces the existing checks also ends maintenance mode, because
         * Consul implements that mode as a check. */
        request.on = request.replace;
        error = catalog_validate_record(&c->record, c->id);
        check = registry_validate_health_checks(call->node, &c->record);
    }
    if (c->op == CONSUL_CHECK_REGISTER) {
        request.id = c->service_id;
        check = registry_validate_health_check(call->node, &c->check);
    }
    if (error || check) {
        consul_build_formatted_text_response(&call->arena, 400, &a, "Invalid %s: %s",
                                             error ? "service" : "check", error ? error : check);
        consul_respond(call, &a);
        return;
    }
    if (c->status.len)
        CHECK(catalog_parse_status(c->status, &request.status));
    registry_record_who_registered_checks(call, c->record.checks, c->record.n_checks);
    registry_record_who_registered_checks(call, &c->check, 1);
    registry_submit_catalog_write(&q->writer, &request, on_written);
}
