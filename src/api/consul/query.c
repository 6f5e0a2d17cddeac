/* Parses and encodes the definitions of prepared queries. */
#include "api/consul/decode.h"
#include "base/format.h"
#include "core/prepared/prepared.h"
#include "wire/json/json.h"

struct given_query {
    struct prepared_query is;
    struct span type, session, token, regexp, near;
    struct texts tags, datacenters, ignored_checks;
};

#define AT(field) offsetof(struct given_query, field)
/* Defines a function that decodes the nested JSON object `name`. Its fields are stored in the same
 * struct as those of the enclosing object. */
#define NESTED(name)                                                                               \
    static bool read_##name##_object(struct consul_request_parser *r, const struct jdoc *v,        \
                                     void *into)                                                   \
    {                                                                                              \
        return consul_decode_object(r, v, #name, name##_members, into);                            \
    }

static bool read_node_meta(struct consul_request_parser *r, const struct jdoc *v, void *into)
{
    struct prepared_pairs *out = &((struct given_query *)into)->is.node_meta;
    return consul_decode_string_map(r, v, "NodeMeta", &out->items, &out->n);
}

static bool read_service_meta(struct consul_request_parser *r, const struct jdoc *v, void *into)
{
    struct prepared_pairs *out = &((struct given_query *)into)->is.service_meta;
    return consul_decode_string_map(r, v, "ServiceMeta", &out->items, &out->n);
}

static const struct member failover_members[] = {
    { "NearestN", SHAPE_INTEGER, AT(is.nearest), NULL },
    { "Datacenters", SHAPE_TEXTS, AT(datacenters), NULL },
    { "Targets", SHAPE_EMPTY, 0, NULL },
    { NULL, SHAPE_EMPTY, 0, NULL },
};
NESTED(failover)

static const struct member service_members[] = {
    { "Service", SHAPE_TEXT, AT(is.service), NULL },
    { "Failover", SHAPE_CUSTOM, 0, read_failover_object },
    { "OnlyPassing", SHAPE_BOOLEAN, AT(is.only_passing), NULL },
    { "Tags", SHAPE_TEXTS, AT(tags), NULL },
    { "NodeMeta", SHAPE_CUSTOM, 0, read_node_meta },
    { "ServiceMeta", SHAPE_CUSTOM, 0, read_service_meta },
    { "IgnoreCheckIDs", SHAPE_TEXTS, AT(ignored_checks), NULL },
    { "Near", SHAPE_TEXT, AT(near), NULL },
    { "Connect", SHAPE_EMPTY, 0, NULL },
    { "Namespace", SHAPE_EMPTY, 0, NULL },
    { "Partition", SHAPE_EMPTY, 0, NULL },
    { "Peer", SHAPE_EMPTY, 0, NULL },
    { "SamenessGroup", SHAPE_EMPTY, 0, NULL },
    { NULL, SHAPE_EMPTY, 0, NULL },
};
NESTED(service)

static const struct member template_members[] = {
    { "Type", SHAPE_TEXT, AT(type), NULL },
    { "Regexp", SHAPE_TEXT, AT(regexp), NULL },
    { "RemoveEmptyTags", SHAPE_BOOLEAN, AT(is.removes_empty_tags), NULL },
    { NULL, SHAPE_EMPTY, 0, NULL },
};
NESTED(template)

static const struct member dns_members[] = {
    { "TTL", SHAPE_TEXT, AT(is.ttl), NULL },
    { NULL, SHAPE_EMPTY, 0, NULL },
};
NESTED(dns)

static const struct member query_members[] = {
    { "ID", SHAPE_TEXT, AT(is.id), NULL },
    { "Name", SHAPE_TEXT, AT(is.name), NULL },
    { "Session", SHAPE_TEXT, AT(session), NULL },
    { "Token", SHAPE_TEXT, AT(token), NULL },
    { "Service", SHAPE_CUSTOM, 0, read_service_object },
    { "Template", SHAPE_CUSTOM, 0, read_template_object },
    { "DNS", SHAPE_CUSTOM, 0, read_dns_object },
    { "CreateIndex", SHAPE_IGNORED, 0, NULL },
    { "ModifyIndex", SHAPE_IGNORED, 0, NULL },
    { NULL, SHAPE_EMPTY, 0, NULL },
};

/* ---- encoding ---- */

/* Writes a list of strings. An empty list is written as null, as Consul's Go encoder does. */
static void write_texts(struct jsonw *w, const char *name, struct prepared_texts list)
{
    if (list.n)
        jsonw_put_texts(w, name, list.items, list.n);
    else
        jsonw_put_raw(w, name, SPAN("null"));
}

static void write_pairs(struct jsonw *w, const char *name, struct prepared_pairs list)
{
    if (!list.n) {
        jsonw_put_raw(w, name, SPAN("null"));
        return;
    }
    jsonw_put_object(w, name);
    for (size_t i = 0; i < list.n; i++) {
        jsonw_key(w, list.items[i].name);
        jsonw_text(w, list.items[i].value);
    }
    jsonw_object_end(w);
}

static void write_definition(struct jsonw *w, const struct prepared_query *q)
{
    jsonw_put_text(w, "Name", q->name);
    jsonw_put_string(w, "Session", "");
    jsonw_put_string(w, "Token", "");
    jsonw_put_object(w, "Template");
    jsonw_put_string(w, "Type", q->is_template ? PREPARED_TEMPLATE_TYPE : "");
    jsonw_put_string(w, "Regexp", "");
    jsonw_put_bool(w, "RemoveEmptyTags", q->removes_empty_tags);
    jsonw_object_end(w);
    jsonw_put_object(w, "Service");
    jsonw_put_text(w, "Service", q->service);
    jsonw_put_object(w, "Failover");
    jsonw_put_number(w, "NearestN", q->nearest);
    write_texts(w, "Datacenters", q->datacenters);
    jsonw_object_end(w);
    jsonw_put_bool(w, "OnlyPassing", q->only_passing);
    jsonw_put_raw(w, "IgnoreCheckIDs", SPAN("null"));
    jsonw_put_string(w, "Near", "");
    write_texts(w, "Tags", q->tags);
    write_pairs(w, "NodeMeta", q->node_meta);
    write_pairs(w, "ServiceMeta", q->service_meta);
    jsonw_put_bool(w, "Connect", false);
    jsonw_object_end(w);
    jsonw_put_object(w, "DNS");
    jsonw_put_text(w, "TTL", q->ttl);
    jsonw_object_end(w);
}

struct span consul_encode_prepared_query_record(struct span id, struct span definition,
                                                struct arena *arena)
{
    return ARENA_JOIN(arena, SPAN(PREPARED_VALUE_FRONT), id, SPAN("\","), span_from(definition, 1));
}

void consul_write_prepared_query_json(const struct prepared_query *q, struct buf *out)
{
    struct jsonw w;
    jsonw_open(&w, out);
    jsonw_object(&w);
    jsonw_put_text(&w, "ID", q->id);
    write_definition(&w, q);
    jsonw_put_number(&w, "CreateIndex", q->created);
    jsonw_put_number(&w, "ModifyIndex", q->modified);
    jsonw_object_end(&w);
}

/* ---- parsing ---- */

static const char *unsupported_field(const struct given_query *g)
{
    return g->session.len        ? "Session"
           : g->token.len        ? "Token"
           : g->regexp.len       ? "Regexp"
           : g->near.len         ? "Near"
           : g->ignored_checks.n ? "IgnoreCheckIDs"
                                 : NULL;
}

/* Returns why the query is not valid, or NULL. */
static const char *find_error(const struct given_query *g)
{
    const struct prepared_query *q = &g->is;
    int64_t ns = 0;
    if (q->is_template && !span_is(g->type, PREPARED_TEMPLATE_TYPE))
        return "Bad Template.Type: it must be " PREPARED_TEMPLATE_TYPE;
    if (!q->name.len && !q->is_template)
        return "Must provide a Name";
    if (q->name.len > PREPARED_NAME_MAX || prepared_query_text_is_uuid(q->name))
        return "Bad Name: it has at most 253 bytes, and is not a UUID";
    if (q->id.len && !prepared_query_text_is_uuid(q->id))
        return "Bad ID: it must be a UUID";
    if (!q->service.len)
        return "Must provide a Service name to query";
    if (q->nearest < 0)
        return "Bad NearestN, must be >= 0";
    if (q->ttl.len && (q->ttl.data[0] == '+' || !consul_parse_duration(q->ttl, &ns) || ns < 0))
        return "Bad DNS TTL, must be a duration >= 0";
    if (q->tags.n > PREPARED_ITEMS_MAX || q->datacenters.n > PREPARED_ITEMS_MAX ||
        q->node_meta.n > PREPARED_ITEMS_MAX || q->service_meta.n > PREPARED_ITEMS_MAX)
        return "Tags, Datacenters, NodeMeta and ServiceMeta have at most 32 items each";
    return NULL;
}

static bool read_definition(struct consul_request_parser *r)
{
    struct given_query g = { .type = SPAN_NONE };
    struct consul_call *c = r->call;
    const struct jdoc *doc = NULL;
    struct jsonw w;
    struct buf b;
    if (!consul_parse_json_body(r, &doc) ||
        !consul_decode_object(r, doc, "query", query_members, &g))
        return false;
    g.is.is_template = g.type.len > 0;
    g.is.tags = (struct prepared_texts){ g.tags.items, g.tags.n };
    g.is.datacenters = (struct prepared_texts){ g.datacenters.items, g.datacenters.n };
    if (unsupported_field(&g))
        return consul_reject_request(r, 400, "Invalid %s: it is not supported",
                                     unsupported_field(&g));
    if (find_error(&g))
        return consul_reject_request(r, 400, "Invalid prepared query: %s", find_error(&g));
    buf_open(&b, r->arena->alloc);
    jsonw_open(&w, &b);
    jsonw_object(&w);
    write_definition(&w, &g.is);
    jsonw_object_end(&w);
    c->definition = arena_take(r->arena, &b);
    c->query_name = g.is.name;
    c->id = catalog_escape_name(g.is.id, r->arena); /* escaping converts the ID to lower case */
    if (c->definition.len > PREPARED_BYTES_MAX)
        return consul_reject_request(r, 413, "Invalid prepared query: it has more than %d bytes",
                                     PREPARED_BYTES_MAX);
    return !g.is.is_template || prepared_query_has_only_known_variables(c->definition) ||
           consul_reject_request(
               r, 400,
               "Invalid prepared query: a template can use only ${name.full}, ${name.prefix} "
               "and ${name.suffix}");
}

bool consul_parse_query_definition(struct consul_request_parser *r)
{
    if (r->call->op == CONSUL_QUERY && !prepared_query_text_is_uuid(r->call->name))
        return consul_reject_request(r, 400, "Invalid prepared query ID: it must be a UUID");
    return !http_method_in_list("POST PUT", r->http->method) || read_definition(r);
}

bool consul_parse_query_execute(struct consul_request_parser *r)
{
    bool connect = false;
    if (r->connect.len && (!consul_parse_bool(r->connect, &connect) || connect))
        return consul_reject_request(r, 400,
                                     "Invalid query parameter: \"connect\" is not supported");
    return !r->limit.len || consul_parse_uint(r->limit, &r->call->limit) ||
           consul_reject_request(r, 400, "Bad limit: it must be a number");
}
