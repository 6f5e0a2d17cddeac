/* Parses the JSON bodies that register services and checks, and that update a check. */
#include "api/consul/check.h"
#include "base/format.h"

/* The given_* structs hold the fields of a request body as parsed. Their numbers have not been
 * range-checked yet. */

struct given_address {
    struct span address;
    int64_t port;
};

struct given_service {
    struct span name, id, address, kind;
    int64_t port, passing, warning;
    bool tag_override;
    struct texts tags;
    const struct catalog_pair *meta;
    const struct catalog_tagged *tagged;
    size_t n_meta, n_tagged;
    /* The checks in "Checks" are registered after the one in "Check", whatever the order of the
     * two fields in the body. */
    const struct jdoc *check, *checks;
};

/* ---- services ---- */

static bool read_meta(struct consul_request_parser *r, const struct jdoc *v, void *into)
{
    struct given_service *s = into;
    return consul_decode_string_map(r, v, "Meta", &s->meta, &s->n_meta);
}

static bool check_port(struct consul_request_parser *r, int64_t port)
{
    return (port >= 0 && port <= UINT16_MAX) ||
           consul_reject_request(r, 400, "Invalid service port: must be a number from 0 to 65535");
}

static const struct member address_members[] = {
    { "Address", SHAPE_TEXT, offsetof(struct given_address, address), NULL },
    { "Port", SHAPE_INTEGER, offsetof(struct given_address, port), NULL },
    { NULL, SHAPE_EMPTY, 0, NULL },
};

static bool read_tagged_addresses(struct consul_request_parser *r, const struct jdoc *v, void *into)
{
    struct given_service *s = into;
    struct catalog_tagged *list = NULL;
    if (v->type != JDOC_OBJECT)
        return consul_reject_wrong_json_type(r, v, "TaggedAddresses", "object");
    if (v->n)
        list = ARENA_ARRAY(r->arena, struct catalog_tagged, v->n);
    for (uint32_t i = 0; i < v->n; i++) {
        struct given_address a = { SPAN_NONE, 0 };
        if (!consul_decode_object(r, &v->items[i], "TaggedAddresses", address_members, &a) ||
            !check_port(r, a.port))
            return false;
        list[i] = (struct catalog_tagged){ v->items[i].name, a.address, (uint16_t)a.port };
    }
    s->tagged = list;
    s->n_tagged = v->n;
    return true;
}

static const struct member weight_members[] = {
    { "Passing", SHAPE_INTEGER, offsetof(struct given_service, passing), NULL },
    { "Warning", SHAPE_INTEGER, offsetof(struct given_service, warning), NULL },
    { NULL, SHAPE_EMPTY, 0, NULL },
};

static bool read_weights(struct consul_request_parser *r, const struct jdoc *v, void *into)
{
    struct given_service *s = into;
    s->passing = s->warning = 0;
    return consul_decode_object(r, v, "Weights", weight_members, into);
}

static bool save_check(struct consul_request_parser *r, const struct jdoc *v, void *into)
{
    (void)r;
    if (!consul_json_is_empty_or_default(v))
        ((struct given_service *)into)->check = v;
    return true;
}

#define SERVICE_AT(field) offsetof(struct given_service, field)

/* Rejects Connect settings. {"SidecarService": {}} is rejected too, because even the empty object
 * requests a sidecar. */
static bool reject_connect(struct consul_request_parser *r, const struct jdoc *v, void *into)
{
    bool sidecar = false;
    (void)into;
    for (uint32_t i = 0; i < v->n; i++)
        sidecar = sidecar || (consul_field_name_matches(v->items[i].name, "SidecarService") &&
                              v->items[i].type != JDOC_NULL);
    return (consul_json_is_empty_or_default(v) && !sidecar) ||
           consul_reject_request(
               r, 400,
               "Invalid Connect: Consul's mesh is not supported; remove the connect settings, "
               "and see confman mesh --help");
}

static const struct member service_members[] = {
    { "Name", SHAPE_TEXT, SERVICE_AT(name), NULL },
    /* Accept "Service" as an alias of "Name", because responses and the catalog API use it. */
    { "Service", SHAPE_TEXT, SERVICE_AT(name), NULL },
    { "ID", SHAPE_TEXT, SERVICE_AT(id), NULL },
    { "Tags", SHAPE_TEXTS, SERVICE_AT(tags), NULL },
    { "Address", SHAPE_TEXT, SERVICE_AT(address), NULL },
    { "Port", SHAPE_INTEGER, SERVICE_AT(port), NULL },
    { "Meta", SHAPE_CUSTOM, 0, read_meta },
    { "TaggedAddresses", SHAPE_CUSTOM, 0, read_tagged_addresses },
    { "Weights", SHAPE_CUSTOM, 0, read_weights },
    { "EnableTagOverride", SHAPE_BOOLEAN, SERVICE_AT(tag_override), NULL },
    { "Kind", SHAPE_TEXT, SERVICE_AT(kind), NULL },
    { "Check", SHAPE_CUSTOM, 0, save_check },
    { "Checks", SHAPE_ARRAY, SERVICE_AT(checks), NULL },
    { "Token", SHAPE_IGNORED, 0, NULL }, /* As in Consul, the request's token counts. */
    { "Connect", SHAPE_CUSTOM, 0, reject_connect },
    { "Proxy", SHAPE_EMPTY, 0, NULL },
    { "Namespace", SHAPE_EMPTY, 0, NULL },
    { "Partition", SHAPE_EMPTY, 0, NULL },
    { "Locality", SHAPE_EMPTY, 0, NULL },
    { "SocketPath", SHAPE_EMPTY, 0, NULL },
    { "Ports", SHAPE_EMPTY, 0, NULL },
    { "PeerName", SHAPE_EMPTY, 0, NULL },
    /* These appear only in responses. They are ignored, because clients send them back. */
    { "Datacenter", SHAPE_IGNORED, 0, NULL },
    { "ContentHash", SHAPE_IGNORED, 0, NULL },
    { "CreateIndex", SHAPE_IGNORED, 0, NULL },
    { "ModifyIndex", SHAPE_IGNORED, 0, NULL },
    { NULL, SHAPE_EMPTY, 0, NULL },
};

static bool is_valid_meta_key(struct span key)
{
    for (size_t i = 0; i < key.len; i++) {
        uint8_t c = http_lower(key.data[i]);
        if (!(c >= 'a' && c <= 'z') && !(c >= '0' && c <= '9') && c != '_' && c != '-')
            return false;
    }
    return true;
}

static const char *meta_error(struct span key, struct span value)
{
    if (!key.len)
        return "Key cannot be blank";
    if (!is_valid_meta_key(key))
        return "Key contains invalid characters";
    if (key.len > CATALOG_META_NAME_MAX)
        return "Key is too long (limit: 128 characters)";
    if (span_starts(key, SPAN("consul-")))
        return "Key prefix 'consul-' is reserved for internal use";
    return value.len > CATALOG_META_VALUE_MAX ? "Value is too long (limit: 512 characters)" : NULL;
}

static bool check_meta(struct consul_request_parser *r, const struct given_service *s)
{
    if (s->n_meta > CATALOG_META_MAX)
        return consul_reject_request(
            r, 400,
            "Invalid Service Meta: Node metadata cannot contain more than %d "
            "key/value pairs",
            CATALOG_META_MAX);
    for (size_t i = 0; i < s->n_meta; i++) {
        struct span key = s->meta[i].name, value = s->meta[i].value;
        const char *why = meta_error(key, value);
        if (why)
            return consul_reject_request(
                r, 400, "Invalid Service Meta: Couldn't load metadata pair ('%.*s', '%.*s'): %s",
                SPAN_ARG(key), SPAN_ARG(value), why);
    }
    return true;
}

static bool check_weights(struct consul_request_parser *r, const struct given_service *s)
{
    if (s->passing < 1)
        return consul_reject_request(r, 400, "Invalid Weights: Passing must be greater than 0");
    if (s->warning < 0)
        return consul_reject_request(r, 400,
                                     "Invalid Weights: Warning must be greater or equal than 0");
    return (s->passing <= 65535 && s->warning <= 65535) ||
           consul_reject_request(r, 400, "Invalid Weights: DNS Weight must be between 0 and 65535");
}

/* True if the address is the IPv4 or IPv6 wildcard address. */
static bool is_wildcard_address(struct span address)
{
    return span_is(address, "0.0.0.0") || span_is(address, "::") || span_is(address, "[::]");
}

static bool read_checks(struct consul_request_parser *r, const struct given_service *s, size_t n,
                        struct parsed_check *list)
{
    size_t single = s->check != NULL;
    for (size_t i = 0; i < n; i++)
        if (!consul_decode_check_fields(r, i < single ? s->check : &s->checks->items[i - single],
                                        &list[i]))
            return false;
    return true;
}

static bool check_checks(struct consul_request_parser *r, struct span service_id,
                         const struct parsed_check *list, size_t n)
{
    for (size_t i = 0; i < n; i++)
        if (!consul_validate_check(r, &list[i]) ||
            !consul_validate_check_id(r, list[i].id, service_id))
            return false;
    for (size_t i = 0; i < n; i++)
        if (!consul_is_valid_check_status(list[i].status))
            return consul_reject_request(r, 400,
                                         "Status for checks must 'passing', 'warning', 'critical'");
    return true;
}

/* Converts the checks and fills in default names and IDs: "service:ID", or "service:ID:1" and so on
 * if there are several. */
static void name_checks(struct consul_request_parser *r, const struct given_service *s,
                        const struct parsed_check *list, size_t n)
{
    struct catalog_record *record = &r->call->record;
    record->checks = n ? ARENA_ARRAY(r->arena, struct catalog_check, n) : NULL;
    record->n_checks = n;
    for (size_t i = 0; i < n; i++) {
        struct catalog_check *c = &record->checks[i];
        *c = consul_convert_to_catalog_check(&list[i]);
        if (!c->id.len)
            c->id = ARENA_JOIN(r->arena, SPAN("service:"), s->id,
                               n > 1 ? arena_format_span(r->arena, ":%zu", i + 1) : SPAN_NONE);
        if (!c->name.len)
            c->name = ARENA_JOIN(r->arena, SPAN("Service '"), s->name, SPAN("' check"));
    }
}

/* ---- bodies ---- */

static bool check_service(struct consul_request_parser *r, const struct given_service *s)
{
    if (!s->name.len)
        return consul_reject_request(r, 400, "Missing service name");
    if (s->name.len > CATALOG_NAME_MAX || s->id.len > CATALOG_ID_MAX)
        return consul_reject_request(r, 400,
                                     "Invalid service: a name has at most %d bytes, an ID %d",
                                     CATALOG_NAME_MAX, CATALOG_ID_MAX);
    if (is_wildcard_address(s->address))
        return consul_reject_request(r, 400, "Invalid service address");
    return check_port(r, s->port) && check_weights(r, s) && check_meta(r, s);
}

bool consul_decode_service_registration(struct consul_request_parser *r, const struct jdoc *doc)
{
    struct parsed_check *checks = NULL;
    struct given_service s = { .passing = 1, .warning = 1 };
    if (!consul_decode_object(r, doc, "service", service_members, &s))
        return false;
    if (r->call->op != CONSUL_SERVICE_REGISTER && !s.passing && !s.warning)
        s.passing = s.warning = 1; /* Go's client sends zeros when no weights were given. */
    size_t n = (s.checks ? s.checks->n : 0) + (s.check != NULL);
    if (n > CATALOG_CHECKS_MAX)
        return consul_reject_request(r, 400, "Invalid check: a service has at most %d checks",
                                     CATALOG_CHECKS_MAX);
    if (n)
        checks = ARENA_ARRAY(r->arena, struct parsed_check, n);
    if (!read_checks(r, &s, n, checks) || !check_service(r, &s))
        return false;
    if (!s.id.len)
        s.id = s.name;
    if (!check_checks(r, s.id, checks, n))
        return false;
    r->call->id = s.id;
    r->call->record = (struct catalog_record){ .name = s.name,
                                               .address = s.address,
                                               .kind = s.kind,
                                               .port = (uint16_t)s.port,
                                               .passing = (uint16_t)s.passing,
                                               .warning = (uint16_t)s.warning,
                                               .tag_override = s.tag_override,
                                               .tags = s.tags.items,
                                               .meta = s.meta,
                                               .tagged = s.tagged,
                                               .n_tags = s.tags.n,
                                               .n_meta = s.n_meta,
                                               .n_tagged = s.n_tagged };
    name_checks(r, &s, checks, n);
    return true;
}

bool consul_parse_service(struct consul_request_parser *r)
{
    const struct jdoc *doc = NULL;
    return consul_parse_json_body(r, &doc) && consul_decode_service_registration(r, doc);
}

bool consul_parse_check(struct consul_request_parser *r)
{
    const struct jdoc *doc = NULL;
    struct parsed_check c;
    if (!consul_parse_json_body(r, &doc) || !consul_decode_check_fields(r, doc, &c))
        return false;
    if (!c.name.len)
        return consul_reject_request(r, 400, "Missing check name");
    if (!consul_is_valid_check_status(c.status))
        return consul_reject_request(r, 400, "Bad check status");
    if (!c.id.len)
        c.id = c.name;
    if (c.id.len > CATALOG_ID_MAX)
        return consul_reject_request(r, 400, "Invalid check: an ID has at most %d bytes",
                                     CATALOG_ID_MAX);
    if (!consul_validate_check(r, &c) || !consul_validate_check_id(r, c.id, c.service_id))
        return false;
    r->call->check = consul_convert_to_catalog_check(&c);
    r->call->service_id = c.service_id;
    return true;
}

struct update {
    struct span status, output;
};

static const struct member update_members[] = {
    { "Status", SHAPE_TEXT, offsetof(struct update, status), NULL },
    { "Output", SHAPE_TEXT, offsetof(struct update, output), NULL },
    { NULL, SHAPE_EMPTY, 0, NULL },
};

bool consul_decode_check_update(struct consul_request_parser *r)
{
    const struct jdoc *doc = NULL;
    struct update u = { SPAN_NONE, SPAN_NONE };
    if (!consul_parse_json_body(r, &doc) ||
        !consul_decode_object(r, doc, "update", update_members, &u))
        return false;
    if (!u.status.len || !consul_is_valid_check_status(u.status))
        return consul_reject_request(r, 400, "Invalid check status: '%.*s'", SPAN_ARG(u.status));
    r->call->status = u.status;
    r->call->output = u.output;
    return true;
}
