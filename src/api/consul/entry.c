/* Parses catalog/register and catalog/deregister, with which a client registers other hosts. */
#include "api/consul/check.h"
#include "base/check.h"

struct given_entry {
    struct span id, node, address, service_id, check_id;
    const struct jdoc *service, *check, *checks;
    struct catalog_record facts;
    bool skips_node;
};

struct external_check {
    struct parsed_check is;
    struct span node, output;
    const struct jdoc *definition;
};

/* ---- the node ---- */

static bool read_node_meta(struct consul_request_parser *r, const struct jdoc *v, void *into)
{
    struct catalog_record *facts = &((struct given_entry *)into)->facts;
    return consul_decode_string_map(r, v, "NodeMeta", &facts->meta, &facts->n_meta);
}

static bool read_tagged_addresses(struct consul_request_parser *r, const struct jdoc *v, void *into)
{
    struct catalog_record *facts = &((struct given_entry *)into)->facts;
    const struct catalog_pair *pairs = NULL;
    if (!consul_decode_string_map(r, v, "TaggedAddresses", &pairs, &facts->n_tagged))
        return false;
    struct catalog_tagged *tagged =
        ARENA_ARRAY(r->arena, struct catalog_tagged, facts->n_tagged + 1);
    for (size_t i = 0; i < facts->n_tagged; i++)
        tagged[i] = (struct catalog_tagged){ .name = pairs[i].name, .address = pairs[i].value };
    facts->tagged = tagged;
    return true;
}

/* ---- checks ---- */

#define CHECK_AT(field) offsetof(struct external_check, field)

static const struct member check_members[] = {
    { "Node", SHAPE_TEXT, CHECK_AT(node), NULL },
    { "CheckID", SHAPE_TEXT, CHECK_AT(is.id), NULL },
    { "Name", SHAPE_TEXT, CHECK_AT(is.name), NULL },
    { "Status", SHAPE_TEXT, CHECK_AT(is.status), NULL },
    { "Notes", SHAPE_TEXT, CHECK_AT(is.notes), NULL },
    { "Output", SHAPE_TEXT, CHECK_AT(output), NULL },
    { "ServiceID", SHAPE_TEXT, CHECK_AT(is.service_id), NULL },
    { "Definition", SHAPE_JSON, CHECK_AT(definition), NULL },
    { "Namespace", SHAPE_EMPTY, 0, NULL },
    { "Partition", SHAPE_EMPTY, 0, NULL },
    { "PeerName", SHAPE_EMPTY, 0, NULL },
    { "ServiceName", SHAPE_IGNORED, 0, NULL },
    { "ServiceTags", SHAPE_IGNORED, 0, NULL },
    { "Type", SHAPE_IGNORED, 0, NULL },
    { "Interval", SHAPE_IGNORED, 0, NULL },
    { "Timeout", SHAPE_IGNORED, 0, NULL },
    { "ExposedPort", SHAPE_IGNORED, 0, NULL },
    { "CreateIndex", SHAPE_IGNORED, 0, NULL },
    { "ModifyIndex", SHAPE_IGNORED, 0, NULL },
    { NULL, SHAPE_EMPTY, 0, NULL },
};

/* Verifies that the node named in a check is the node being registered, ignoring case. */
static bool check_same_node(struct consul_request_parser *r, struct span given)
{
    struct span node = r->call->entry->node;
    bool same = given.len == node.len;
    for (size_t i = 0; same && i < node.len; i++)
        same = http_lower(given.data[i]) == http_lower(node.data[i]);
    return same || !given.len ||
           consul_reject_request(r, 500, "check node \"%.*s\" does not match node \"%.*s\"",
                                 SPAN_ARG(given), SPAN_ARG(node));
}

/* Parses one check of a catalog/register body. If its Definition has an address or URL to probe,
 * the cluster's members run the check. */
static bool read_external_check(struct consul_request_parser *r, const struct jdoc *v,
                                struct consul_external_check *out)
{
    struct external_check c = { .definition = NULL };
    struct parsed_check how;
    if (!consul_decode_object(r, v, "Check", check_members, &c) || !check_same_node(r, c.node))
        return false;
    c.is.id = c.is.id.len ? c.is.id : c.is.name;
    if (!c.is.id.len)
        return consul_reject_request(r, 400, "Missing check name");
    if (!consul_is_valid_check_status(c.is.status))
        return consul_reject_request(r, 400, "Bad check status");
    if (!consul_validate_check_id(r, c.is.id, c.is.service_id))
        return false;
    out->check = consul_convert_to_catalog_check(&c.is);
    out->check.type = SPAN_NONE;
    out->check.hide_after_ms = NEVER_HIDE_MS;
    if (c.definition && !consul_json_is_empty_or_default(c.definition)) {
        if (!consul_decode_check_fields(r, c.definition, &how))
            return false;
        how.id = c.is.id;
        how.name = c.is.name;
        how.notes = c.is.notes;
        how.status = c.is.status;
        out->check = consul_convert_to_catalog_check(&how);
        /* If the check has no address or URL to probe, clear its type so that it is stored but
         * never run, as in Consul. */
        if (!out->check.target.len) {
            out->check.type = SPAN_NONE;
            out->check.ttl_ms = 0;
            out->check.hide_after_ms = how.hide_after_ms > 0 ? how.hide_after_ms : NEVER_HIDE_MS;
        }
        if ((out->check.target.len || how.foreign || how.args.n) && !consul_validate_check(r, &how))
            return false;
        if (how.interval_ms < 0 || how.timeout_ms < 0 || how.hide_after_ms < 0)
            return consul_reject_request(r, 400, "Invalid check: a time of a check is negative");
    }
    out->check.output = c.output;
    out->service_id = c.is.service_id;
    return true;
}

static bool read_checks(struct consul_request_parser *r, const struct given_entry *g,
                        struct consul_entry *out)
{
    size_t many = g->checks ? g->checks->n : 0, n = many + (g->check != NULL);
    if (n > CATALOG_CHECKS_MAX)
        return consul_reject_request(r, 400, "Invalid check: at most %d checks at once",
                                     CATALOG_CHECKS_MAX);
    out->checks = ARENA_ARRAY(r->arena, struct consul_external_check, n + 1);
    out->n_checks = n;
    for (size_t i = 0; i < n; i++)
        if (!read_external_check(r, i < many ? &g->checks->items[i] : g->check, &out->checks[i]))
            return false;
    size_t of_service = out->has_service ? r->call->record.n_checks : 0;
    for (size_t i = 0; i < n; i++)
        of_service += span_equal(out->checks[i].service_id, r->call->id);
    return of_service <= CATALOG_CHECKS_MAX ||
           consul_reject_request(r, 400, "Invalid check: a service has at most %d checks",
                                 CATALOG_CHECKS_MAX);
}

/* ---- bodies ---- */

static bool read_datacenter(struct consul_request_parser *r, const struct jdoc *v, void *into)
{
    (void)into;
    if (v->type != JDOC_STRING)
        return consul_reject_wrong_json_type(r, v, "Datacenter", "string");
    /* An empty "Datacenter" must not override ?dc=, because Go's client sends the field even if it
     * is not set. */
    if (v->text.len)
        r->call->datacenter = v->text;
    return true;
}

#define ENTRY_AT(field) offsetof(struct given_entry, field)

static const struct member entry_members[] = {
    { "ID", SHAPE_TEXT, ENTRY_AT(id), NULL },
    { "Node", SHAPE_TEXT, ENTRY_AT(node), NULL },
    { "Address", SHAPE_TEXT, ENTRY_AT(address), NULL },
    { "Datacenter", SHAPE_CUSTOM, 0, read_datacenter },
    { "TaggedAddresses", SHAPE_CUSTOM, 0, read_tagged_addresses },
    { "NodeMeta", SHAPE_CUSTOM, 0, read_node_meta },
    { "Service", SHAPE_JSON, ENTRY_AT(service), NULL },
    { "Check", SHAPE_JSON, ENTRY_AT(check), NULL },
    { "Checks", SHAPE_ARRAY, ENTRY_AT(checks), NULL },
    { "SkipNodeUpdate", SHAPE_BOOLEAN, ENTRY_AT(skips_node), NULL },
    { "ServiceID", SHAPE_TEXT, ENTRY_AT(service_id), NULL }, /* for deregister */
    { "CheckID", SHAPE_TEXT, ENTRY_AT(check_id), NULL },     /* for deregister */
    { "Namespace", SHAPE_EMPTY, 0, NULL },
    { "Partition", SHAPE_EMPTY, 0, NULL },
    { "PeerName", SHAPE_EMPTY, 0, NULL },
    { "Locality", SHAPE_EMPTY, 0, NULL },
    { NULL, SHAPE_EMPTY, 0, NULL },
};

bool consul_is_valid_node_name(struct span name)
{
    for (size_t i = 0; i < name.len; i++)
        if (name.data[i] <= ' ' || name.data[i] == '/')
            return false;
    return name.len > 0 && name.len <= CATALOG_NAME_MAX;
}

static bool check_node_name(struct consul_request_parser *r, struct span node)
{
    if (!node.len)
        return consul_reject_request(r, 500, "Must provide node");
    return consul_is_valid_node_name(node) ||
           consul_reject_request(
               r, 400, "Invalid node name: must have 1 to %d bytes, without spaces or slashes",
               CATALOG_NAME_MAX);
}

static bool read_entry(struct consul_request_parser *r, struct given_entry *g,
                       struct consul_entry **out)
{
    const struct jdoc *doc = NULL;
    if (!consul_parse_json_body(r, &doc) ||
        !consul_decode_object(r, doc, "registration", entry_members, g) ||
        !check_node_name(r, g->node))
        return false;
    *out = ARENA_NEW(r->arena, struct consul_entry);
    r->call->entry = *out;
    (*out)->node = g->node;
    return true;
}

static bool read_registration(struct consul_request_parser *r, struct given_entry *g,
                              struct consul_entry *out)
{
    if (!g->address.len && !g->skips_node)
        return consul_reject_request(r, 500, "Must provide address if SkipNodeUpdate is not set");
    out->skips_node = g->skips_node;
    out->facts = g->facts;
    out->facts.address = g->address;
    out->facts.passing = out->facts.warning = 1;
    if (g->id.len) {
        struct catalog_pair *id = ARENA_NEW(r->arena, struct catalog_pair);
        *id = (struct catalog_pair){ SPAN(CONSUL_NODE_ID), g->id };
        out->facts.more = id;
        out->facts.n_more = 1;
    }
    const char *error = catalog_validate_record(&out->facts, SPAN_NONE);
    if (error)
        return consul_reject_request(r, 400, "Invalid node: %s", error);
    out->has_service = g->service && g->service->type != JDOC_NULL;
    return (!out->has_service || consul_decode_service_registration(r, g->service)) &&
           read_checks(r, g, out);
}

bool consul_parse_catalog_register(struct consul_request_parser *r)
{
    struct given_entry g = { .skips_node = false };
    struct consul_entry *out;
    return read_entry(r, &g, &out) && read_registration(r, &g, out);
}

/* True if a catalog/deregister body has a field that is meant for catalog/register, such as Service
 * or Check. The client then probably wants to remove one service or check, not the whole node.
 * NodeMeta and TaggedAddresses count as such fields too, except when the body also has an
 * Address. */
static bool describes_part(const struct given_entry *g)
{
    return g->id.len || (!g->address.len && (g->facts.n_meta || g->facts.n_tagged)) ||
           (g->service && !consul_json_is_empty_or_default(g->service)) ||
           (g->check && !consul_json_is_empty_or_default(g->check)) || (g->checks && g->checks->n);
}

bool consul_parse_catalog_deregister(struct consul_request_parser *r)
{
    struct given_entry g = { .skips_node = false };
    struct consul_entry *out;
    if (!read_entry(r, &g, &out))
        return false;
    if (!g.service_id.len && !g.check_id.len && describes_part(&g))
        return consul_reject_request(
            r, 400,
            "Request decode failed: the body has fields of a registration; give "
            "ServiceID or CheckID, or only Node to deregister the whole node");
    out->service_id = g.service_id;
    /* As in Consul, CheckID is ignored if ServiceID is set. */
    out->check_id = g.service_id.len ? SPAN_NONE : g.check_id;
    return true;
}

/* A node that has left is not listed anywhere, so Consul's ?prune makes no difference. */
bool consul_parse_force_leave(struct consul_request_parser *r)
{
    struct consul_call *c = r->call;
    c->op = CONSUL_CATALOG_DEREGISTER;
    c->entry = ARENA_NEW(r->arena, struct consul_entry);
    *c->entry = (struct consul_entry){ .node = c->name, .only_if_dead = true };
    return check_node_name(r, c->name);
}
