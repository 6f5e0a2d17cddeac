/* Writes the responses of Consul's agent, catalog, health and status read endpoints.
 *
 * Some fields differ from Consul's. An instance that returns while its tombstone exists keeps its
 * CreateIndex. Checks are listed in the order of their registration, with the service's current
 * tags. Empty lists are never null, and ContentHash is not Consul's hash. The bodies of prepared
 * queries and read-only transactions lack Index, LastContact, KnownLeader and ConsistencyLevel. */
#include <stdio.h>
#include "api/consul/select.h"
#include "base/check.h"
#include "base/format.h"
#include "base/hash.h"
#include "base/prng.h"
#include "core/prepared/prepared.h"

/* The Consul version reported to clients; Nomad requires at least 1.8. */
#define CONSUL_VERSION "1.20.0"

/* ---- agent endpoints: the instances that the caller's host registered ---- */

static bool may_read_record(const struct consul_response_writer *t,
                            const struct catalog_instance *i)
{
    const struct consul_view *v = t->view;
    return i && i->record && v->may_read_record &&
           v->may_read_record(v->context, kv_key(i->record));
}

/* True if the caller may read this node, through a permission on all nodes or on just this one.
 * Agent tokens that were imported from Consul have the second kind. */
bool consul_may_read_node_record(const struct consul_response_writer *t,
                                 const struct catalog_agent *a)
{
    return consul_may_read_service(t, SPAN_NONE) || may_read_record(t, a->itself);
}

/* True if the caller may read the instance through the endpoints below agent/. These endpoints
 * accept a permission on just that instance, whereas a service lookup needs one on the whole
 * service. */
static bool may_read_instance(const struct consul_response_writer *t,
                              const struct catalog_instance *i)
{
    return !i->hidden && (consul_may_read_service(t, i->service->key) || may_read_record(t, i));
}

static bool may_read_any_instance(const struct consul_response_writer *t,
                                  const struct catalog_agent *a)
{
    for (uint32_t i = 0; i < a->instances.n; i++)
        if (may_read_instance(t, a->instances.items[i]))
            return true;
    return false;
}

/* True if the caller may read the instance. Always false for the built-in instance that represents
 * a cluster member, which has no stored registration. */
static bool is_visible(const struct consul_response_writer *t, const struct catalog_instance *i)
{
    return i->record && may_read_instance(t, i);
}

static void answer_agent_services(struct consul_response_writer *t)
{
    struct consul_parsed_instance s;
    const struct catalog_agent *a = consul_find_requested_node(t);
    jsonw_object(&t->w);
    for (uint32_t i = 0; a && i < a->instances.n && consul_response_is_within_limits(t); i++) {
        if (!is_visible(t, a->instances.items[i]))
            continue;
        consul_parse_instance_record(t, a->instances.items[i], &s);
        struct list_item_start mark = consul_begin_list_item(t);
        jsonw_key(&t->w, s.id);
        consul_write_service_instance_json(t, &s, true);
        (void)consul_apply_filter_to_last_json_item(t, mark, true);
    }
    jsonw_object_end(&t->w);
}

static void answer_agent_checks(struct consul_response_writer *t)
{
    struct consul_parsed_instance s;
    const struct catalog_agent *a = consul_find_requested_node(t);
    t->named = t->filters = true;
    jsonw_object(&t->w);
    if (a && consul_may_read_node_record(t, a))
        consul_write_node_checks_json(t, a, false);
    for (uint32_t i = 0; a && i < a->instances.n && consul_response_is_within_limits(t); i++) {
        if (!is_visible(t, a->instances.items[i]))
            continue;
        consul_parse_instance_record(t, a->instances.items[i], &s);
        consul_write_instance_checks_json(t, &s);
    }
    jsonw_object_end(&t->w);
}

/* Returns the caller's instance with the requested ID. An instance that is not visible to the
 * caller counts as absent. */
static const struct catalog_instance *find_caller_instance(const struct consul_response_writer *t)
{
    const struct catalog_agent *a = consul_find_requested_node(t);
    const struct catalog_instance *i = a ? catalog_find_instance(a, t->call->name) : NULL;
    return i && is_visible(t, i) ? i : NULL;
}

void consul_write_agent_lookup(struct consul_response_writer *t,
                               const struct consul_parsed_instance *s)
{
    if (!s) {
        consul_build_formatted_text_response(t->arena, 404, t->out, "unknown service ID: %.*s",
                                             SPAN_ARG(t->call->name));
        return;
    }
    size_t from = t->w.out->len;
    jsonw_object(&t->w);
    consul_write_instance_json_fields(t, s, true);
    unsigned long long sum = hash_bytes(span_from(buf_all(t->w.out), from), 0);
    struct span hash = arena_format_span(t->arena, "%016llx", sum);
    jsonw_put_text(&t->w, "ContentHash", hash);
    jsonw_object_end(&t->w);
    http_answer_add_header(t->out, "x-consul-contenthash", hash);
}

static void answer_agent_service(struct consul_response_writer *t)
{
    struct consul_parsed_instance s;
    const struct catalog_instance *i = find_caller_instance(t);
    if (i)
        consul_parse_instance_record(t, i, &s);
    consul_write_agent_lookup(t, i ? &s : NULL);
}

static void write_instance_health(struct consul_response_writer *t,
                                  const struct catalog_instance *i)
{
    struct consul_parsed_instance s;
    consul_parse_instance_record(t, i, &s);
    jsonw_object(&t->w);
    jsonw_put_text(&t->w, "AggregatedStatus",
                   span_text(catalog_status_text(catalog_instance_status(i))));
    jsonw_name(&t->w, "Service");
    consul_write_service_instance_json(t, &s, true);
    jsonw_put_array(&t->w, "Checks");
    if (consul_may_read_service(t, i->service->key) || consul_may_read_node_record(t, s.agent))
        consul_write_node_checks_json(t, s.agent, false);
    consul_write_instance_checks_json(t, &s);
    jsonw_array_end(&t->w);
    jsonw_object_end(&t->w);
}

void consul_set_http_status_from_health(struct consul_response_writer *t,
                                        enum catalog_status status)
{
    static const int codes[CATALOG_STATUSES] = { 200, 429, 503, 503 };
    struct span reason = span_text(catalog_status_text(status));
    t->out->status = codes[status];
    http_answer_add_header(t->out, "x-consul-reason", reason);
    if (!t->call->text)
        return;
    t->out->headers[0].value = SPAN("text/plain");
    t->w.out->len = 0;
    buf_span(t->w.out, reason);
}

void consul_respond_health_service_not_found(struct consul_response_writer *t)
{
    bool by_id = t->call->op == CONSUL_AGENT_HEALTH_ID;
    struct buf b;
    buf_open(&b, t->arena->alloc);
    buf_text(&b, by_id ? "ServiceId " : "ServiceName ");
    for (size_t i = 0; i < t->call->name.len; i++) /* headers must not contain control characters */
        buf_u8(&b, t->call->name.data[i] < ' ' || t->call->name.data[i] > '~'
                       ? '?'
                       : t->call->name.data[i]);
    buf_text(&b, by_id ? " not found" : " Not Found");
    struct span reason = arena_take(t->arena, &b);
    t->out->status = 404;
    http_answer_add_header(t->out, "x-consul-reason", reason);
    t->w.out->len = 0;
    if (t->call->text) {
        t->out->headers[0].value = SPAN("text/plain");
        buf_span(t->w.out, reason);
    } else {
        buf_text(t->w.out, by_id ? "{\"AggregatedStatus\":\"critical\",\"Service\":null,"
                                   "\"Checks\":null}"
                                 : "[]");
    }
}

static void answer_health_id(struct consul_response_writer *t)
{
    const struct catalog_instance *i = find_caller_instance(t);
    t->untyped = true;
    if (!i) {
        consul_respond_health_service_not_found(t);
        return;
    }
    write_instance_health(t, i);
    consul_set_http_status_from_health(t, catalog_instance_status(i));
}

static void answer_health_name(struct consul_response_writer *t)
{
    const struct catalog_agent *a = consul_find_requested_node(t);
    const struct catalog_service *s =
        catalog_find_service(t->view->catalog, t->call->name_space, t->call->name);
    enum catalog_status worst = CATALOG_PASSING;
    size_t n = 0;
    t->untyped = true;
    jsonw_array(&t->w);
    for (uint32_t i = 0; a && s && i < a->instances.n && consul_response_is_within_limits(t); i++) {
        const struct catalog_instance *one = a->instances.items[i];
        if (one->service != s || !may_read_instance(t, one))
            continue;
        write_instance_health(t, one);
        worst = catalog_instance_status(one) > worst ? catalog_instance_status(one) : worst;
        n++;
    }
    jsonw_array_end(&t->w);
    if (n)
        consul_set_http_status_from_health(t, worst);
    else
        consul_respond_health_service_not_found(t);
}

/* ---- services ---- */

/* An iterator over the instances of the requested service. */
struct instance_iterator {
    /* NULL if the service is unknown or the caller cannot read it. */
    const struct catalog_service *service;
    size_t next;
};

static struct instance_iterator each_instance(const struct consul_response_writer *t)
{
    const struct consul_call *c = t->call;
    if (t->service)
        return (struct instance_iterator){ .service = t->service };
    struct instance_iterator e = { .service = catalog_find_service(t->view->catalog, c->name_space,
                                                                   c->name) };
    if (e.service && !consul_may_read_service(t, e.service->key))
        e.service = NULL;
    return e;
}

static bool next_instance(struct consul_response_writer *t, struct instance_iterator *e,
                          struct consul_parsed_instance *out)
{
    while (e->service && e->next < e->service->instances.n && consul_response_is_within_limits(t)) {
        const struct catalog_instance *i = e->service->instances.items[e->next++];
        if (!consul_instance_matches(t->call, i))
            continue;
        consul_parse_instance_record(t, i, out);
        return true;
    }
    return false;
}

static void write_health_entry(struct consul_response_writer *t,
                               const struct consul_parsed_instance *s)
{
    jsonw_object(&t->w);
    jsonw_name(&t->w, "Node");
    consul_write_node_json(t, s->agent);
    jsonw_name(&t->w, "Service");
    consul_write_service_instance_json(t, s, false);
    consul_write_all_checks(t, s);
    jsonw_object_end(&t->w);
}

static void answer_health_service(struct consul_response_writer *t)
{
    struct consul_parsed_instance s;
    struct instance_iterator e = each_instance(t);
    jsonw_array(&t->w);
    while (next_instance(t, &e, &s)) {
        struct list_item_start mark = consul_begin_list_item(t);
        write_health_entry(t, &s);
        (void)consul_apply_filter_to_last_json_item(t, mark, false);
    }
    jsonw_array_end(&t->w);
}

/* Writes the instances that the query selects, in random order. */
static void write_query_instances(struct consul_response_writer *t,
                                  const struct catalog_service *service)
{
    struct prng prng = { t->call->seed };
    uint32_t left = service->instances.n, *order = ARENA_ARRAY(t->arena, uint32_t, left + 1);
    uint64_t wanted = t->call->limit ? t->call->limit : UINT64_MAX;
    struct consul_parsed_instance s;
    for (uint32_t i = 0; i < left; i++)
        order[i] = i;
    struct map nodes;
    map_open(&nodes, t->arena->alloc);
    while (left && wanted && consul_response_is_within_limits(t)) {
        uint32_t *pick = &order[prng_below(&prng, left)];
        const struct catalog_instance *i = service->instances.items[*pick];
        *pick = order[--left];
        if (!prepared_query_matches_instance(t->call->query, i, &nodes, &t->parse))
            continue;
        consul_parse_instance_record(t, i, &s);
        write_health_entry(t, &s);
        wanted--;
    }
    map_close(&nodes);
}

static void answer_query_execute(struct consul_response_writer *t)
{
    const struct prepared_query *q = t->call->query;
    const struct catalog_service *s =
        catalog_find_service(t->view->catalog, SPAN(CATALOG_NS), q->service);
    jsonw_object(&t->w);
    jsonw_put_text(&t->w, "Service", q->service);
    jsonw_put_array(&t->w, "Nodes");
    if (s && consul_may_read_service(t, s->key))
        write_query_instances(t, s);
    jsonw_array_end(&t->w);
    jsonw_put_object(&t->w, "DNS");
    jsonw_put_text(&t->w, "TTL", q->ttl);
    jsonw_object_end(&t->w);
    jsonw_put_text(&t->w, "Datacenter", t->view->datacenter);
    jsonw_put_number(&t->w, "Failovers", t->call->failovers);
    jsonw_object_end(&t->w);
}

/* The groups of fields that write_catalog_service can write. */
enum {
    FIELDS_NODE = 1,
    FIELDS_IDENTITY = 2,
    FIELDS_TAGS = 4,
    FIELDS_ADDRESSES = 8,
    FIELDS_META = 16,
    FIELDS_PORT = 32,
    FIELDS_OTHER = 64,
    FIELDS_ALL = 127,
};

/* Returns the groups of fields that the ?filter= expression reads. */
static unsigned fields_used_by_filter(const struct filter *filter)
{
    static const struct {
        const char *name;
        unsigned group;
    } groups[] = {
        { "ID", FIELDS_NODE },
        { "Node", FIELDS_NODE },
        { "Address", FIELDS_NODE },
        { "Datacenter", FIELDS_NODE },
        { "TaggedAddresses", FIELDS_NODE },
        { "NodeMeta", FIELDS_NODE },
        { "ServiceKind", FIELDS_IDENTITY },
        { "ServiceID", FIELDS_IDENTITY },
        { "ServiceName", FIELDS_IDENTITY },
        { "ServiceTags", FIELDS_TAGS },
        { "ServiceAddress", FIELDS_ADDRESSES },
        { "ServiceTaggedAddresses", FIELDS_ADDRESSES },
        { "ServiceMeta", FIELDS_META },
        { "ServicePort", FIELDS_PORT },
    };
    unsigned fields = 0;
    for (const struct filter_field *f = consul_flat_fields; filter && f->name; f++) {
        unsigned group = FIELDS_ALL; /* a field that is not in `groups` needs all field groups */
        for (size_t i = 0; i < sizeof(groups) / sizeof(groups[0]); i++)
            group = strcmp(groups[i].name, f->name) == 0 ? groups[i].group : group;
        fields |= consul_filter_uses_field(filter, f->name) ? group : 0;
    }
    return fields;
}

static void write_catalog_service(struct consul_response_writer *t,
                                  const struct consul_parsed_instance *s, unsigned fields)
{
    const struct catalog_record *r = &s->record;
    jsonw_object(&t->w);
    if (fields & FIELDS_NODE)
        consul_write_node_fields_json(t, s->agent, "NodeMeta");
    else
        consul_filter_charge_node(t, s->agent);
    if (fields & FIELDS_IDENTITY) {
        jsonw_put_text(&t->w, "ServiceKind", r->kind);
        jsonw_put_text(&t->w, "ServiceID", s->id);
        jsonw_put_text(&t->w, "ServiceName", r->name);
    }
    if (fields & FIELDS_TAGS)
        jsonw_put_texts(&t->w, "ServiceTags", r->tags, r->n_tags);
    if (fields & FIELDS_ADDRESSES) {
        jsonw_put_text(&t->w, "ServiceAddress", r->address.len ? r->address : s->agent->text);
        consul_write_tagged_addresses_json(t, "ServiceTaggedAddresses", r);
    }
    if (fields & FIELDS_OTHER)
        consul_write_weights_json(t, "ServiceWeights", r);
    if (fields & FIELDS_META)
        consul_write_service_or_node_meta_json(t, "ServiceMeta", r);
    if (fields & FIELDS_PORT)
        jsonw_put_number(&t->w, "ServicePort", r->port);
    if (fields & FIELDS_OTHER) {
        jsonw_put_bool(&t->w, "ServiceEnableTagOverride", r->tag_override);
        consul_write_empty_proxy(t, "ServiceProxy", "ServiceConnect");
        consul_write_raft_indexes_json(t, s->created, s->modified);
    }
    jsonw_object_end(&t->w);
}

static void answer_catalog_service(struct consul_response_writer *t)
{
    struct consul_parsed_instance s;
    struct instance_iterator e = each_instance(t);
    jsonw_array(&t->w);
    while (next_instance(t, &e, &s)) {
        struct list_item_start mark = consul_begin_list_item(t);
        write_catalog_service(t, &s, FIELDS_ALL);
        (void)consul_apply_filter_to_last_json_item(t, mark, false);
    }
    jsonw_array_end(&t->w);
}

static void answer_health_checks(struct consul_response_writer *t)
{
    struct consul_parsed_instance s;
    struct instance_iterator e = each_instance(t);
    t->filters = true;
    jsonw_array(&t->w);
    while (next_instance(t, &e, &s))
        consul_write_instance_checks_json(t, &s);
    jsonw_array_end(&t->w);
}

/* ---- the list of services ---- */

/* A hash set of the tags already written, so that each tag appears once. */
struct tag_set {
    struct span *slots;
    size_t size; /* a power of two */
};

static bool first_seen(struct tag_set *s, struct span tag)
{
    size_t at = hash_bytes(tag, 0) & (s->size - 1);
    while (s->slots[at].data) {
        if (span_equal(s->slots[at], tag))
            return false;
        at = (at + 1) & (s->size - 1);
    }
    s->slots[at] = tag.len ? tag : SPAN("");
    return true;
}

/* True if the instance matches the request's ?filter. The filter works on JSON, so
 * the instance is encoded temporarily. Only `fields`, the fields that the filter reads, are
 * encoded. */
static bool is_selected(struct consul_response_writer *t, const struct catalog_instance *i,
                        unsigned fields)
{
    struct consul_parsed_instance one;
    if (!t->call->filter)
        return true;
    consul_parse_instance_record(t, i, &one);
    struct list_item_start mark = consul_begin_list_item(t);
    write_catalog_service(t, &one, fields);
    bool fit = consul_apply_filter_to_last_json_item(t, mark, false);
    t->w.out->len = mark.at;
    t->w.comma = mark.comma;
    return fit;
}

static void tag_set_open(struct consul_response_writer *t, const struct catalog_list *instances,
                         struct tag_set *out)
{
    const struct catalog_tags *last = NULL;
    size_t n = 0;
    for (uint32_t i = 0; i < instances->n; i++) {
        const struct catalog_tags *tags = instances->items[i]->tags;
        n += tags == last ? 0 : tags->n;
        last = tags;
    }
    out->size = 8;
    while (out->size < 2 * n)
        out->size *= 2;
    arena_reset(&t->own);
    out->slots = ARENA_ARRAY(&t->own, struct span, out->size);
}

/* Writes the service's name and the distinct tags of its instances that match the request.
 * Consecutive instances usually point to the same tag set, which is then scanned only once. */
static void write_name_and_tags(struct consul_response_writer *t,
                                const struct consul_listed_service *s, unsigned fields)
{
    struct tag_set seen = { .size = 0 };
    const struct catalog_tags *last = NULL;
    for (uint32_t i = 0; i < s->instances.n && !t->run.exhausted; i++) {
        const struct catalog_instance *one = s->instances.items[i];
        if ((seen.size && one->tags == last) || !is_selected(t, one, fields))
            continue;
        if (!seen.size) {
            tag_set_open(t, &s->instances, &seen);
            arena_reset(&t->record);
            jsonw_key(&t->w, catalog_service_name(s->service, &t->record));
            jsonw_array(&t->w);
        }
        last = one->tags;
        for (uint32_t k = 0; k < last->n; k++)
            if (first_seen(&seen, last->items[k]))
                jsonw_text(&t->w, last->items[k]);
    }
    if (seen.size)
        jsonw_array_end(&t->w);
}

void consul_write_service_list(struct consul_response_writer *t,
                               const struct consul_listed_service *services, size_t n)
{
    unsigned fields = fields_used_by_filter(t->call->filter);
    jsonw_object(&t->w);
    for (size_t k = 0; consul_response_is_within_limits(t) && k < n; k++)
        write_name_and_tags(t, &services[k], fields);
    jsonw_object_end(&t->w);
}

static void answer_services(struct consul_response_writer *t)
{
    struct consul_listed_service *services;
    struct arena arena;
    arena_open(&arena, t->arena->alloc);
    size_t n = consul_select_services(t, &arena, &services);
    consul_write_service_list(t, services, n);
    arena_close(&arena);
}

/* ---- nodes ---- */

static bool can_read_node(const struct consul_response_writer *t, const struct catalog_agent *a)
{
    const struct catalog_service *last = NULL;
    if (consul_may_read_node_record(t, a))
        return true;
    for (uint32_t i = 0; i < a->instances.n; i++) {
        const struct catalog_service *s = a->instances.items[i]->service;
        if (s != last && consul_may_read_service(t, s->key))
            return true;
        last = s;
    }
    return false;
}

bool consul_node_is_visible_to_caller(const struct consul_response_writer *t,
                                      const struct catalog_agent *a)
{
    return catalog_node_is_listed(a) && can_read_node(t, a);
}

static const struct catalog_agent *next_node(struct consul_response_writer *t,
                                             struct catalog_node_iterator *walk)
{
    const struct catalog_agent *a;
    do
        a = consul_response_is_within_limits(t) ? catalog_next_node(walk) : NULL;
    while (a && !consul_node_is_visible_to_caller(t, a));
    return a;
}

static void answer_nodes(struct consul_response_writer *t)
{
    struct catalog_node_iterator walk;
    const struct catalog_agent *a;
    jsonw_array(&t->w);
    consul_iterate_nodes(t->call, t->view->catalog, &walk);
    while ((a = next_node(t, &walk)) != NULL) {
        struct list_item_start mark = consul_begin_list_item(t);
        consul_write_node_json(t, a);
        (void)consul_apply_filter_to_last_json_item(t, mark, false);
    }
    jsonw_array_end(&t->w);
}

bool consul_node_response_includes_instance(const struct consul_response_writer *t,
                                            const struct catalog_instance *i)
{
    if (t->call->kind == CONSUL_LOCAL)
        return is_visible(t, i);
    return !i->hidden && consul_may_read_service(t, i->service->key);
}

const struct catalog_agent *consul_find_requested_node(const struct consul_response_writer *t)
{
    if (!t->view->catalog)
        return t->requested_node;
    if (t->call->kind == CONSUL_LOCAL)
        return catalog_find_agent(t->view->catalog, t->call->name_space, t->view->agent);
    const struct catalog_agent *a =
        catalog_find_node(t->view->catalog, t->call->name_space, t->call->name);
    return a && consul_node_is_visible_to_caller(t, a) ? a : NULL;
}

static void answer_catalog_node(struct consul_response_writer *t)
{
    struct consul_parsed_instance s;
    const struct catalog_agent *a = consul_find_requested_node(t);
    bool named = t->call->op == CONSUL_CATALOG_NODE;
    if (!a) {
        jsonw_raw(&t->w, named ? SPAN("null") : SPAN("{\"Node\":null,\"Services\":null}"));
        return;
    }
    jsonw_object(&t->w);
    jsonw_name(&t->w, "Node");
    consul_write_node_json(t, a);
    jsonw_name(&t->w, "Services");
    (named ? jsonw_object : jsonw_array)(&t->w);
    for (uint32_t i = 0; i < a->instances.n && consul_response_is_within_limits(t); i++) {
        if (!consul_node_response_includes_instance(t, a->instances.items[i]))
            continue;
        consul_parse_instance_record(t, a->instances.items[i], &s);
        struct list_item_start mark = consul_begin_list_item(t);
        if (named)
            jsonw_key(&t->w, s.id);
        consul_write_service_instance_json(t, &s, false);
        (void)consul_apply_filter_to_last_json_item(t, mark, named);
    }
    (named ? jsonw_object_end : jsonw_array_end)(&t->w);
    jsonw_object_end(&t->w);
}

void consul_write_all_checks_on_node_json(struct consul_response_writer *t,
                                          const struct catalog_agent *a)
{
    struct consul_parsed_instance s;
    consul_write_node_checks_json(t, a, true);
    for (uint32_t i = 0; i < a->instances.n; i++) {
        if (!consul_instance_has_state(t->call, a->instances.items[i]) ||
            !consul_node_response_includes_instance(t, a->instances.items[i]))
            continue;
        if (!consul_response_is_within_limits(t))
            return;
        consul_parse_instance_record(t, a->instances.items[i], &s);
        consul_write_instance_checks_json(t, &s);
    }
}

static void answer_health_node(struct consul_response_writer *t)
{
    const struct catalog_agent *a = consul_find_requested_node(t);
    t->filters = true;
    jsonw_array(&t->w);
    if (a)
        consul_write_all_checks_on_node_json(t, a);
    jsonw_array_end(&t->w);
}

static void answer_health_state(struct consul_response_writer *t)
{
    struct catalog_node_iterator walk;
    const struct catalog_agent *a;
    t->filters = true;
    t->state = span_is(t->call->name, "any") ? SPAN_NONE : t->call->name;
    jsonw_array(&t->w);
    consul_iterate_nodes(t->call, t->view->catalog, &walk);
    while ((a = next_node(t, &walk)) != NULL)
        consul_write_all_checks_on_node_json(t, a);
    jsonw_array_end(&t->w);
}

/* ---- cluster members ---- */

static struct span member_address(struct consul_response_writer *t, const struct consul_member *m)
{
    /* The address is empty for an agent whose node is not registered yet. */
    struct span host = m->place.address;
    bool v6 = host.len && memchr(host.data, ':', host.len);
    return arena_format_span(t->arena, v6 ? "[%.*s]:%u" : "%.*s:%u", SPAN_ARG(host), m->place.port);
}

static void answer_leader(struct consul_response_writer *t)
{
    struct span leader = SPAN_NONE;
    for (size_t i = 0; i < t->view->n_members; i++)
        if (t->view->members[i].leads)
            leader = member_address(t, &t->view->members[i]);
    jsonw_text(&t->w, leader);
}

static void answer_peers(struct consul_response_writer *t)
{
    jsonw_array(&t->w);
    for (size_t i = 0; i < t->view->n_members; i++)
        jsonw_text(&t->w, member_address(t, &t->view->members[i]));
    jsonw_array_end(&t->w);
}

static void answer_datacenters(struct consul_response_writer *t)
{
    jsonw_array(&t->w);
    jsonw_text(&t->w, t->view->datacenter);
    for (size_t i = 0; t->view->regions && i < t->view->regions->n; i++)
        jsonw_text(&t->w, t->view->regions->items[i].name);
    jsonw_array_end(&t->w);
}

/* Writes one member in the format of /v1/agent/members. `agent` is its node's key in the
 * catalog. */
static void write_member(struct consul_response_writer *t, const struct consul_member *m,
                         struct span agent, bool server)
{
    jsonw_object(&t->w);
    jsonw_put_text(&t->w, "Name", m->place.name);
    jsonw_put_text(&t->w, "Addr", m->place.address);
    jsonw_put_number(&t->w, "Port", m->place.port);
    jsonw_put_object(&t->w, "Tags");
    jsonw_put_text(&t->w, "role", server ? SPAN("consul") : SPAN("node"));
    jsonw_put_text(&t->w, "dc", t->view->datacenter);
    jsonw_put_text(&t->w, "build", SPAN(CONSUL_VERSION ":"));
    consul_write_node_id_json(t, "id",
                              catalog_find_agent(t->view->catalog, SPAN(CATALOG_NS), agent), agent);
    jsonw_object_end(&t->w);
    jsonw_put_number(&t->w, "Status", m->alive ? 1 : 4); /* Serf status: alive or failed */
    for (int i = 0; i < 6; i++) {
        static const char *const versions[] = { "ProtocolMin", "ProtocolMax", "ProtocolCur",
                                                "DelegateMin", "DelegateMax", "DelegateCur" };
        static const int values[] = { 1, 5, 2, 2, 5, 4 };
        jsonw_put_number(&t->w, versions[i], values[i]);
    }
    jsonw_object_end(&t->w);
}

static void answer_members(struct consul_response_writer *t)
{
    jsonw_array(&t->w);
    for (size_t i = 0; i < t->view->n_members; i++) {
        struct list_item_start mark = consul_begin_list_item(t);
        write_member(t, &t->view->members[i], t->view->members[i].place.address, true);
        (void)consul_apply_filter_to_last_json_item(t, mark, false);
    }
    jsonw_array_end(&t->w);
}

struct span consul_node_name(const struct catalog *c, struct span agent, struct arena *arena)
{
    char name[CATALOG_NODE_NAME];
    struct catalog_agent unknown = { .text = agent };
    const struct catalog_agent *a = c ? catalog_find_agent(c, SPAN(CATALOG_NS), agent) : NULL;
    unknown.named = !catalog_parse_address(agent, &unknown.address);
    return arena_copy(arena, catalog_node_name(a ? a : &unknown, name));
}

/* Answers agent/self with a description of the caller's host, not of this member. */
static void answer_self(struct consul_response_writer *t)
{
    const struct consul_view *v = t->view;
    struct consul_member host = v->members[v->self];
    const struct consul_member *m = &host;
    bool server = !v->agent.len || span_equal(host.place.address, v->agent);
    for (size_t i = 0; !server && i < v->n_members; i++) {
        server = span_equal(v->members[i].place.address, v->agent);
        host.place = server ? v->members[i].place : host.place;
    }
    struct span agent = server ? host.place.address : v->agent;
    const struct catalog_agent *a = catalog_find_agent(v->catalog, SPAN(CATALOG_NS), agent);
    struct catalog_record node = { .address = agent };
    /* If the caller may read one of the host's instances but not the host's node, the response has
     * the host's address and state, but omits the node's metadata (Meta). */
    bool readable = a && can_read_node(t, a);
    if (readable || (a && may_read_any_instance(t, a)))
        catalog_read_agent_record(a, t->arena, &node);
    if (!server) {
        const struct catalog_check *heartbeat = consul_find_agent_liveness_check(&node);
        struct catalog_address ip;
        host.place.name = consul_node_name(v->catalog, agent, t->arena);
        host.place.address = node.address;
        host.alive =
            heartbeat ? heartbeat->status != CATALOG_CRITICAL : catalog_parse_address(agent, &ip);
    }
    jsonw_object(&t->w);
    jsonw_put_object(&t->w, "Config");
    jsonw_put_text(&t->w, "Datacenter", t->view->datacenter);
    jsonw_put_text(&t->w, "PrimaryDatacenter", t->view->datacenter);
    jsonw_put_text(&t->w, "NodeName", m->place.name);
    consul_write_node_id_json(t, "NodeID", a, agent);
    jsonw_put_text(&t->w, "Revision", SPAN("confman"));
    jsonw_put_bool(&t->w, "Server", server);
    jsonw_put_text(&t->w, "Version", SPAN(CONSUL_VERSION));
    jsonw_object_end(&t->w);
    jsonw_put_object(&t->w, "DebugConfig");
    jsonw_put_text(&t->w, "SessionTTLMin", SPAN("0s"));
    jsonw_put_text(&t->w, "SerfAdvertiseAddrLAN", member_address(t, m));
    jsonw_object_end(&t->w);
    jsonw_name(&t->w, "Member");
    write_member(t, m, agent, server);
    consul_write_empty_json_object(t, "Stats");
    consul_write_service_or_node_meta_json(t, "Meta",
                                           readable ? &node : &(struct catalog_record){ 0 });
    jsonw_object_end(&t->w);
}

static void answer_version(struct consul_response_writer *t)
{
    jsonw_object(&t->w);
    jsonw_put_text(&t->w, "SHA", SPAN_NONE);
    jsonw_put_text(&t->w, "BuildDate", SPAN_NONE);
    jsonw_put_text(&t->w, "HumanVersion", SPAN(CONSUL_VERSION));
    jsonw_put_text(&t->w, "FIPS", SPAN_NONE);
    jsonw_object_end(&t->w);
}

/* ---- dispatch ---- */

static void answer_nothing(struct consul_response_writer *t)
{
    (void)t;
    CHECK(false); /* Writes and unsupported routes never get here. */
}

static void (*const answers[])(struct consul_response_writer *t) = {
#define CONSUL(NAME, methods, path, kind, metering, read, answer) answer_##answer,
#include "api/consul/route.def"
#undef CONSUL
};

void consul_indent_json(struct span json, struct buf *out)
{
    jsonw_indent(json, 4, out);
}

bool consul_is_unfiltered_service_list(const struct consul_call *c)
{
    return c->op == CONSUL_CATALOG_SERVICES && !c->filter && !c->n_node_meta;
}

uint64_t consul_compute_response_index(const struct consul_call *c, const struct catalog *catalog)
{
    bool service = c->op == CONSUL_HEALTH_SERVICE || c->op == CONSUL_HEALTH_CHECKS ||
                   c->op == CONSUL_CATALOG_SERVICE;
    int64_t r;
    if (service)
        r = catalog_service_revision(catalog, c->name_space, c->name);
    else if (consul_is_unfiltered_service_list(c))
        r = catalog_service_list_revision(catalog, c->name_space);
    else
        r = catalog_node_list_revision(catalog, c->name_space);
    return catalog_blocking_query_index(catalog, c->name_space, service ? c->name : SPAN_NONE, r);
}

/* A client's ?index can be ahead of this member's index, after a restore or if the client's
 * previous member had newer or provisional writes. Some clients ignore a response whose
 * X-Consul-Index has not risen.
 *
 * To keep the index from going backward, the member then adds a multiple of INDEX_STEP to the index
 * that it reports. It needs no state per client, because the real index is the reported one modulo
 * INDEX_STEP. */
#define INDEX_STEP UINT64_C(1000000000000)

uint64_t consul_keep_index_monotonic(uint64_t member_index, uint64_t client_index)
{
    if (client_index <= member_index || client_index > INT64_MAX - INDEX_STEP)
        return member_index;
    return member_index + (client_index - member_index + INDEX_STEP - 1) / INDEX_STEP * INDEX_STEP;
}

bool consul_client_has_seen_newer_index(uint64_t response_index, uint64_t client_index)
{
    return response_index < client_index || response_index % INDEX_STEP < client_index % INDEX_STEP;
}

bool consul_op_reads_one_node(enum consul_op op)
{
    return op == CONSUL_CATALOG_NODE || op == CONSUL_CATALOG_NODE_SERVICES ||
           op == CONSUL_HEALTH_NODE;
}

/* Returns the parts of the catalog that a response to catalog/nodes or health/state depends on. */
static unsigned parts_of_list(const struct consul_call *c, bool reads_all_nodes)
{
    const unsigned any = 1u << CATALOG_PASSING | 1u << CATALOG_WARNING | 1u << CATALOG_CRITICAL;
    enum catalog_status status;
    /* Without a permission on all nodes, the caller sees the nodes of the services it may read. */
    unsigned parts = reads_all_nodes ? 0 : 1u << CATALOG_PART_PLACEMENT;
    if (c->op == CONSUL_CATALOG_NODES || c->n_node_meta)
        parts |= 1u << CATALOG_PART_NODES;
    if (c->op == CONSUL_HEALTH_STATE)
        parts |= catalog_parse_status(c->name, &status) ? 1u << status : any;
    return parts;
}

bool consul_client_is_up_to_date(const struct consul_call *c, const struct catalog *catalog,
                                 uint64_t index, bool reads_all_nodes)
{
    int64_t changed;
    if (index == c->index)
        return true;
    if (consul_op_reads_one_node(c->op))
        changed = catalog_node_changed_at(catalog, c->name_space, c->name);
    else if (c->op == CONSUL_CATALOG_NODES || c->op == CONSUL_HEALTH_STATE)
        changed =
            catalog_parts_changed_at(catalog, c->name_space, parts_of_list(c, reads_all_nodes));
    else
        return false;
    return catalog_is_unchanged_since(changed, c->index % INDEX_STEP, index % INDEX_STEP);
}

void consul_run_response_writer(struct consul_response_writer *t,
                                void (*write)(struct consul_response_writer *t), struct buf *body)
{
    struct arena *arena = t->arena;
    struct http_answer *out = t->out;
    arena_open(&t->record, arena->alloc);
    arena_open(&t->own, arena->alloc);
    arena_open(&t->parse, arena->alloc);
    arena_open(&t->node_arena, arena->alloc);
    consul_filter_state_init(&t->run, arena->alloc);
    if (t->view->first_attempt)
        t->run.steps_left = FILTER_FIRST_ATTEMPT_STEPS;
    jsonw_open(&t->w, body);
    *out = (struct http_answer){ .status = 200 };
    http_answer_add_header(t->out, "content-type", SPAN("application/json"));
    write(t);
    if (t->err != ERR_OK)
        consul_build_error_response(t->err, NULL, arena, out);
    else if (t->run.exhausted)
        consul_build_text_response(
            400,
            SPAN("the filter is too expensive for this query: use fewer conditions "
                 "or simpler patterns, or narrow the query with ?tag="),
            out);
    else if (!out->body.len)
        out->body = buf_all(body);
    consul_filter_state_free(&t->run);
    arena_close(&t->node_arena);
    arena_close(&t->record);
    arena_close(&t->own);
    arena_close(&t->parse);
}

void consul_write_service_or_node(struct consul_response_writer *t)
{
    answers[t->call->op](t);
}

void consul_build_read_response(const struct consul_call *c, const struct consul_view *view,
                                struct buf *body, struct arena *arena, struct http_answer *out)
{
    struct consul_response_writer t = { .call = c, .view = view, .arena = arena, .out = out };
    CHECK(c->kind == CONSUL_LOCAL || c->kind == CONSUL_STATE || c->query);
    consul_run_response_writer(&t, answers[c->op], body);
}
