/* Parses REST requests to the service registry into a struct service_request, which the node
 * executes. */
#include "api/rest/change/change.h"
#include "api/rest/service/service.h"
#include "api/rest/service/check.h"
#include <stdio.h>
#include "base/check.h"
#include "base/format.h"
#include "base/name.h"
#include "base/redact.h"

struct request_parser {
    struct arena *arena;
    struct rest_call *call;
    struct service_request *request;
    const char **detail;
    const char *why; /* an error message that replaces the field's generic one, or NULL */
    bool in_change;  /* parsing a change of a transaction, which has a "kind" field */
};

static struct service_request *new_request(struct request_parser *r, enum service_verb verb)
{
    struct service_request *a = ARENA_NEW(r->arena, struct service_request);
    *a = (struct service_request){ .verb = verb, .ns = SPAN(CATALOG_NS), .on = true };
    a->record = (struct catalog_record){ .passing = 1, .warning = 1 };
    a->check = (struct catalog_check){ .type = SPAN("ttl"), .ttl_ms = SERVICE_TTL_S * 1000 };
    r->call->service = a;
    r->request = a;
    return a;
}

/* ---- body fields ---- */

static bool parse_text(const struct jdoc *v, struct span *out)
{
    *out = v->type == JDOC_STRING ? v->text : SPAN_NONE;
    return v->type == JDOC_STRING;
}

static bool parse_number(const struct jdoc *v, int64_t max, int64_t *out)
{
    return jdoc_to_uint(v, out) && *out <= max;
}

static bool parse_service(struct request_parser *r, const struct jdoc *v)
{
    return parse_text(v, &r->request->record.name) && v->text.len > 0 &&
           v->text.len <= CATALOG_NAME_MAX;
}

/* Parses the instance's host. Rejects anything that is not a usable host name or IP address, such
 * as "http://10.0.0.5" or "10.0.0.5:80". */
static bool parse_host(struct request_parser *r, const struct jdoc *v)
{
    struct catalog_address a;
    if (!parse_text(v, &r->request->record.address) || v->text.len > SERVICE_HOST_MAX)
        return false;
    if (!v->text.len || catalog_parse_address(v->text, &a))
        return !span_is(v->text, "0.0.0.0") && !span_is(v->text, "::");
    for (size_t i = 0; i < v->text.len; i++) {
        uint8_t c = v->text.data[i];
        if (c <= ' ' || c == ':' || c == '/' || c == '@' || c == 0x7f)
            return false;
    }
    return true;
}

static bool parse_port(struct request_parser *r, const struct jdoc *v)
{
    int64_t port = 0;
    bool ok = parse_number(v, UINT16_MAX, &port);
    r->request->record.port = (uint16_t)port;
    return ok;
}

static bool parse_metadata(struct request_parser *r, const struct jdoc *v)
{
    struct catalog_pair *pairs = ARENA_ARRAY(r->arena, struct catalog_pair, v->n + 1);
    if (v->type != JDOC_OBJECT)
        return false;
    for (uint32_t i = 0; i < v->n; i++) {
        pairs[i].name = v->items[i].name;
        if (!parse_text(&v->items[i], &pairs[i].value))
            return false;
    }
    r->request->record.meta = pairs;
    r->request->record.n_meta = v->n;
    return true;
}

static bool parse_tags(struct request_parser *r, const struct jdoc *v)
{
    struct span *tags = ARENA_ARRAY(r->arena, struct span, v->n + 1);
    if (v->type != JDOC_ARRAY)
        return false;
    for (uint32_t i = 0; i < v->n; i++)
        if (!parse_text(&v->items[i], &tags[i]) || !tags[i].len)
            return false;
    r->request->record.tags = tags;
    r->request->record.n_tags = v->n;
    return true;
}

static bool parse_weights(struct request_parser *r, const struct jdoc *v)
{
    int64_t passing = 1, warning = 1;
    if (v->type != JDOC_OBJECT)
        return false;
    for (uint32_t i = 0; i < v->n; i++) {
        bool first = span_is(v->items[i].name, "passing");
        if (!first && !span_is(v->items[i].name, "warning"))
            return false;
        if (!parse_number(&v->items[i], UINT16_MAX, first ? &passing : &warning))
            return false;
    }
    r->request->record.passing = (uint16_t)passing;
    r->request->record.warning = (uint16_t)warning;
    return passing > 0;
}

static bool parse_zone(struct request_parser *r, const struct jdoc *v)
{
    return parse_text(v, &r->request->record.zone);
}

static bool parse_ns(struct request_parser *r, const struct jdoc *v)
{
    r->request->names_ns = true;
    return parse_text(v, &r->request->ns) && v->text.len > 0 && v->text.len <= CATALOG_NAME_MAX;
}

static bool parse_id(struct request_parser *r, const struct jdoc *v)
{
    return parse_text(v, &r->request->id) && v->text.len > 0 && v->text.len <= CATALOG_ID_MAX;
}

static bool parse_ttl(struct request_parser *r, const struct jdoc *v)
{
    int64_t ttl_s = 0;
    bool ok = parse_number(v, SERVICE_TTL_MAX_S, &ttl_s);
    r->request->check.ttl_ms = ok ? ttl_s * 1000 : 0;
    r->request->has_ttl = true;
    return ok;
}

static bool parse_checks(struct request_parser *r, const struct jdoc *v)
{
    struct service_request *a = r->request;
    if (v->type != JDOC_ARRAY || v->n >= CATALOG_CHECKS_MAX)
        return false;
    a->checks = ARENA_ARRAY(r->arena, struct catalog_check, v->n + 1);
    for (uint32_t i = 0; i < v->n && !r->why; i++)
        r->why = service_parse_health_check(&v->items[i], r->arena, &a->checks[i]);
    a->n_checks = v->n;
    return !r->why;
}

static bool parse_client(struct request_parser *r, const struct jdoc *v)
{
    return parse_text(v, &r->request->record.client);
}

static bool parse_instance(struct request_parser *r, const struct jdoc *v)
{
    return parse_text(v, &r->request->record.instance);
}

/* Parses an instance ID such as "default/web/10.0.0.5/web-1". It is the instance's store key
 * without the prefix CATALOG_SERVICES. */
static bool parse_instance_id(struct request_parser *r, const struct jdoc *v)
{
    struct catalog_key_parts p;
    if (v->type != JDOC_STRING)
        return false;
    struct span key = ARENA_JOIN(r->arena, span_text(CATALOG_SERVICES), v->text);
    if (!catalog_parse_key(key, CATALOG_SERVICES, &p) || !p.id.len)
        return false;
    r->request->names_ns = true;
    r->request->agent = p.agent;
    r->request->id = p.id;
    return http_decode(p.ns, false, r->arena, &r->request->ns) == ERR_OK &&
           http_decode(p.service, false, r->arena, &r->request->name) == ERR_OK;
}

static bool parse_status(struct request_parser *r, const struct jdoc *v)
{
    return v->type == JDOC_STRING && catalog_parse_status(v->text, &r->request->status);
}

static bool parse_message(struct request_parser *r, const struct jdoc *v)
{
    return parse_text(v, &r->request->text);
}

static bool parse_on(struct request_parser *r, const struct jdoc *v)
{
    r->request->on = v->truth;
    return v->type == JDOC_BOOL;
}

#define BIT(verb) (1U << SERVICE_##verb)
#define INSTANCE_VERBS (BIT(HEARTBEAT) | BIT(DEREGISTER) | BIT(MAINTAIN))

static const struct field {
    const char *name;
    unsigned allowed,
        required; /* bit masks of the verbs that allow the field and that require it */
    bool (*parse)(struct request_parser *r, const struct jdoc *v);
    const char *rule;
} members[] = {
    { "service", BIT(REGISTER), BIT(REGISTER), parse_service, "must be a name of 1 to 256 bytes" },
    { "host", BIT(REGISTER), 0, parse_host,
      "must be an IP address or a host name by which others reach it, without scheme and port" },
    { "port", BIT(REGISTER), BIT(REGISTER), parse_port, "must be a number from 0 to 65535" },
    { "metadata", BIT(REGISTER), 0, parse_metadata, "must be an object of strings" },
    { "tags", BIT(REGISTER), 0, parse_tags, "must be an array of strings" },
    { "zone", BIT(REGISTER), 0, parse_zone, "must be a string" },
    { "weights", BIT(REGISTER), 0, parse_weights,
      "must be {\"passing\": 1, \"warning\": 1}, numbers up to 65535; passing is at least 1" },
    { "ns", BIT(REGISTER), 0, parse_ns, "must be a name of 1 to 256 bytes" },
    { "id", BIT(REGISTER), 0, parse_id, "must be a string of 1 to 1024 bytes" },
    { "ttl_s", BIT(REGISTER), 0, parse_ttl,
      "must be a number from 1 to 86400, the seconds allowed between heartbeats, or 0 for no "
      "heartbeats" },
    { "checks", BIT(REGISTER), 0, parse_checks,
      "must be an array of up to 31 checks such as {\"http\": \"http://10.0.0.5:8080/health\"}" },
    { "client", BIT(REGISTER), 0, parse_client, "must be a string" },
    { "instance", BIT(REGISTER), 0, parse_instance, "must be a string" },
    { "instance_id", INSTANCE_VERBS, INSTANCE_VERBS, parse_instance_id,
      "must be the ID that the registration returned, such as default/web/10.0.0.5/web-1" },
    { "status", BIT(HEARTBEAT), 0, parse_status, "must be passing, warning or critical" },
    { "output", BIT(HEARTBEAT), 0, parse_message, "must be a string" },
    { "on", BIT(MAINTAIN), 0, parse_on, "must be true or false" },
    { "reason", BIT(MAINTAIN), 0, parse_message, "must be a string" },
};
enum { MEMBERS = sizeof(members) / sizeof(members[0]) };

static enum err field_error(struct request_parser *r, const char *name, const char *why)
{
    return member_fault(&r->call->faults, name, why, r->arena, r->detail);
}

static const char *unknown_field_message(struct request_parser *r)
{
    struct buf b;
    const char *before = "unknown field; the valid ones are ";
    buf_open(&b, r->arena->alloc);
    for (size_t i = 0; i < MEMBERS; i++)
        if (members[i].allowed >> r->request->verb & 1) {
            buf_format(&b, "%s%s", before, members[i].name);
            before = ", ";
        }
    return arena_take_text(r->arena, &b);
}

/* A null field counts as absent, since clients send null for unset values. */
static enum err read_field(struct request_parser *r, const struct jdoc *v, unsigned *seen)
{
    for (size_t i = 0; i < MEMBERS; i++) {
        const struct field *m = &members[i];
        if (!(m->allowed >> r->request->verb & 1) || !span_is(v->name, m->name))
            continue;
        if (v->type == JDOC_NULL)
            return ERR_OK;
        *seen |= 1U << i;
        return m->parse(r, v) ? ERR_OK : field_error(r, m->name, r->why ? r->why : m->rule);
    }
    return field_error(r, arena_text(r->arena, v->name), unknown_field_message(r));
}

static enum err read_fields(struct request_parser *r, const struct jdoc *object)
{
    unsigned seen = 0;
    enum err e = ERR_OK;
    for (uint32_t i = 0; i < object->n; i++) {
        if (r->in_change && span_is(object->items[i].name, "kind"))
            continue;
        enum err wrong = read_field(r, &object->items[i], &seen);
        e = e == ERR_OK ? wrong : e;
    }
    for (size_t i = 0; i < MEMBERS; i++)
        if (members[i].required >> r->request->verb & 1 && !(seen >> i & 1))
            e = field_error(r, members[i].name, "is missing");
    return e;
}

static enum err read_body(const struct http_request *http, struct arena *arena, struct rest_call *c,
                          enum service_verb verb, const char **detail)
{
    struct request_parser r = { .arena = arena, .call = c, .detail = detail };
    struct jdoc *body;
    new_request(&r, verb);
    *detail = "this route accepts no query parameters; send the fields in the body";
    if (http->query.len)
        return ERR_BAD_REQUEST;
    *detail = "the body must be JSON, with the header Content-Type: application/json";
    if (!http_body_is_json(http))
        return ERR_MEDIA_TYPE;
    enum err e = change_body(http->body, arena, &body, detail);
    if (e != ERR_OK)
        return e;
    *detail = "the body must be a JSON object";
    if (body->type != JDOC_OBJECT)
        return ERR_BAD_REQUEST;
    e = read_fields(&r, body);
    if (e == ERR_OK)
        *detail = NULL;
    return e;
}

struct service_request *service_parse_txn_item(const struct jdoc *item, enum service_verb verb,
                                               struct arena *arena, struct config_errors *faults)
{
    struct rest_call *call = ARENA_NEW(arena, struct rest_call);
    const char *detail;
    struct request_parser r = {
        .arena = arena, .call = call, .detail = &detail, .in_change = true
    };
    new_request(&r, verb);
    enum err e = read_fields(&r, item);
    CHECK(e == ERR_OK || call->faults.n);
    *faults = call->faults;
    return r.request;
}

enum err rest_parse_register_request(const struct http_request *http, struct arena *arena,
                                     struct rest_call *c, const char **detail)
{
    enum err e = read_body(http, arena, c, SERVICE_REGISTER, detail);
    if (e != ERR_OK || c->service->record.client.len || c->service->record.instance.len)
        return e;
    /* Copy the request's labels "client" and "instance" into the registration. A rollout uses them
     * to find the service instance of a client, and thus the client's health. */
    e = rest_parse_client_labels(http, arena, c, detail);
    c->service->record.client = rollout_get_label(c->labels, SPAN("client"));
    c->service->record.instance = rollout_get_label(c->labels, SPAN("instance"));
    return e;
}

enum err rest_parse_heartbeat_request(const struct http_request *http, struct arena *arena,
                                      struct rest_call *c, const char **detail)
{
    return read_body(http, arena, c, SERVICE_HEARTBEAT, detail);
}

enum err rest_parse_deregister_request(const struct http_request *http, struct arena *arena,
                                       struct rest_call *c, const char **detail)
{
    return read_body(http, arena, c, SERVICE_DEREGISTER, detail);
}

enum err rest_parse_maintenance_request(const struct http_request *http, struct arena *arena,
                                        struct rest_call *c, const char **detail)
{
    return read_body(http, arena, c, SERVICE_MAINTAIN, detail);
}

/* ---- queries ---- */

static struct span *string_param(struct service_request *a, struct span name)
{
    return span_is(name, "ns") ? &a->ns : span_is(name, "region") ? &a->region : NULL;
}

static enum err parse_query_param(void *context, struct span name, struct span value)
{
    struct request_parser *r = context;
    struct service_request *a = r->request;
    struct span *text = string_param(a, name);
    if (text && value.len) {
        *text = value;
        a->names_ns |= text == &a->ns;
    } else if (span_is(name, "tag")) {
        *r->detail = "a query names at most 16 tags";
        if (a->n_tags == SERVICE_TAGS_MAX)
            return ERR_BAD_REQUEST;
        a->tags[a->n_tags++] = value;
    } else if (span_is(name, "health") && a->verb == SERVICE_INSTANCES) {
        *r->detail = "health must be any, which includes unhealthy instances";
        a->any = span_is(value, "any");
        return a->any ? ERR_OK : ERR_BAD_REQUEST;
    } else if (span_is(name, "counts") && a->verb == SERVICE_NAMES) {
        *r->detail = "counts must be true or false";
        return query_parse_bool(value, &a->counts);
    } else if (span_is(name, "service") && a->verb == SERVICE_TARGETS) {
        a->name = value;
    } else {
        *r->detail =
            a->verb == SERVICE_INSTANCES
                ? "unknown query parameter; the valid ones are: ns tag health consistency region"
            : a->verb == SERVICE_NAMES
                ? "unknown query parameter; the valid ones are: ns tag counts consistency region"
            : a->verb == SERVICE_TARGETS
                ? "unknown query parameter; the valid ones are: ns tag service consistency region"
                : "unknown query parameter; the valid ones are: ns tag consistency region";
        return ERR_BAD_REQUEST;
    }
    return ERR_OK;
}

static enum err read_query(const struct http_request *http, struct arena *arena,
                           struct rest_call *c, enum service_verb verb, const char **detail)
{
    struct request_parser r = { .arena = arena, .call = c, .detail = detail };
    struct service_request *a = new_request(&r, verb);
    *detail = "a percent escape in the query is not valid";
    enum err e = http_query_each(http->query, arena, parse_query_param, &r);
    if (e == ERR_OK && verb != SERVICE_NAMES && verb != SERVICE_TARGETS) {
        e = rest_decode_path_param(c, arena, &a->name, detail);
        if (e == ERR_OK && !a->name.len) {
            *detail = "the service name is missing: /v1/services/NAME";
            e = ERR_BAD_REQUEST;
        }
    }
    if (e == ERR_OK)
        *detail = NULL;
    return e;
}

enum err rest_parse_services_request(const struct http_request *http, struct arena *arena,
                                     struct rest_call *c, const char **detail)
{
    return read_query(http, arena, c, SERVICE_NAMES, detail);
}

enum err rest_parse_service_request(const struct http_request *http, struct arena *arena,
                                    struct rest_call *c, const char **detail)
{
    return read_query(http, arena, c, SERVICE_INSTANCES, detail);
}

enum err rest_parse_service_explain_request(const struct http_request *http, struct arena *arena,
                                            struct rest_call *c, const char **detail)
{
    return read_query(http, arena, c, SERVICE_EXPLAIN, detail);
}

enum err rest_parse_sd_prometheus_request(const struct http_request *http, struct arena *arena,
                                          struct rest_call *c, const char **detail)
{
    return read_query(http, arena, c, SERVICE_TARGETS, detail);
}

/* ---- registrations ---- */

static struct span concat(struct arena *arena, const char *before, struct span text,
                          const char *behind)
{
    return ARENA_JOIN(arena, span_text(before), text, span_text(behind));
}

/* Returns the default instance ID, "NAME-HOST-PORT". It includes the host, because one caller can
 * register instances on many hosts. */
static struct span default_id(const struct service_request *a, struct arena *arena)
{
    struct span host = a->record.address.len ? a->record.address : a->agent;
    struct buf b;
    buf_open(&b, arena->alloc);
    buf_span(&b, a->record.name);
    buf_text(&b, "-");
    buf_span(&b, host);
    buf_format(&b, "-%u", a->record.port);
    return arena_take(arena, &b);
}

static void name_checks(struct service_request *a, struct arena *arena)
{
    char behind[24];
    size_t n = a->n_checks;
    if (!a->checks)
        a->checks = ARENA_NEW(arena, struct catalog_check);
    for (size_t i = 0; i < n; i++) {
        snprintf(behind, sizeof(behind), ":%zu", i + 1);
        a->checks[i].id = concat(arena, "service:", a->id, behind);
        a->checks[i].name = span_text(redact_url_if_sensitive(a->checks[i].target, arena));
    }
    if (a->check.ttl_ms)
        a->checks[n++] = a->check;
    a->record.checks = a->checks;
    a->record.n_checks = n;
}

const char *rest_fill_in_and_validate_registration(struct service_request *request,
                                                   struct span agent, struct arena *arena)
{
    CHECK(request->verb == SERVICE_REGISTER);
    request->agent = agent;
    request->name = request->record.name;
    if (!request->id.len)
        request->id = default_id(request, arena);
    request->check.id = concat(arena, "service:", request->id, "");
    request->check.name = concat(arena, "Service '", request->name, "' check");
    if (request->n_checks && !request->has_ttl)
        request->check.ttl_ms = 0; /* cluster members run the checks, so no heartbeat is needed */
    name_checks(request, arena);
    return catalog_validate_record(&request->record, request->id);
}

/* A host name has no empty label, and its last one is no number (RFC 1123 2.1). A single label can
 * be one, because containers are named after their hexadecimal IDs. */
static bool is_mistyped_host(struct span host)
{
    struct catalog_address a;
    if (!host.len || catalog_parse_address(host, &a))
        return false;
    size_t end = host.len - (host.data[host.len - 1] == '.'), at = end;
    while (at && host.data[at - 1] >= '0' && host.data[at - 1] <= '9')
        at--;
    return host.data[0] == '.' || span_contains(host, SPAN("..")) ||
           (at && host.data[at - 1] == '.');
}

const char *rest_new_instance_error(const struct service_request *request,
                                    const struct catalog *catalog)
{
    const char *why = is_mistyped_host(request->record.address)
                          ? "the host is neither an IP address nor a host name; correct it"
                      : name_error(request->name) ? name_error(request->name)
                                                  : name_error(request->ns);
    const struct catalog_agent *agent =
        why && catalog ? catalog_find_agent(catalog, request->ns, request->agent) : NULL;
    return agent && catalog_find_instance(agent, request->id) ? NULL : why;
}

struct span rest_format_instance_id(const struct service_request *request, struct arena *arena)
{
    return catalog_build_instance_store_key("", catalog_escape_name(request->ns, arena),
                                            catalog_escape_name(request->name, arena),
                                            request->agent, request->id, arena);
}
