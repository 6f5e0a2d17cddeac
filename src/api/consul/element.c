/* Writes nodes, instances and checks as JSON. The fields follow Consul's Go api package, and lists
 * are never null. */
#include <openssl/evp.h>
#include <stdio.h>
#include "api/consul/element.h"
#include "api/consul/check.h"
#include "base/check.h"
#include "base/format.h"
#include "base/text.h"

enum { UUID_TEXT = 36 };

/* The CPU budget for ?filter= grows by these amounts for each element and each stored byte that is
 * read. An ordinary filter therefore works on a catalog of any size, and no filter costs more than
 * a small multiple of reading the data. */
enum { STEPS_PER_ELEMENT = 2048, STEPS_PER_STORED_BYTE = 4 };

static size_t stored_bytes(const struct catalog_instance *i)
{
    const struct kv_version *all[] = { i->record, i->health, i->maintenance };
    size_t bytes = 0;
    for (size_t k = 0; k < 3; k++)
        bytes += all[k] ? all[k]->value_size : 0;
    return bytes;
}

static void grant_steps(struct consul_response_writer *t, size_t stored)
{
    t->run.steps_left += (int64_t)(STEPS_PER_ELEMENT + STEPS_PER_STORED_BYTE * stored);
}

bool consul_response_is_within_limits(struct consul_response_writer *t)
{
    if (t->err == ERR_OK && t->view->charge)
        t->err = t->view->charge(t->view->context, t->w.out->len);
    return t->err == ERR_OK && !t->run.exhausted;
}

bool consul_may_read_service(const struct consul_response_writer *t, struct span service)
{
    const struct consul_view *v = t->view;
    return !v->may_read || v->may_read(v->context, t->call->name_space, service);
}

/* ---- nodes ---- */

static const struct catalog_record *node_record(struct consul_response_writer *t,
                                                const struct catalog_agent *a)
{
    if (t->node == a)
        return &t->node_record;
    size_t stored = a->itself ? stored_bytes(a->itself) : 0;
    /* The CPU budget for ?filter= normally grows with the size of each record that is read. Make an
     * exception for node records in /v1/catalog/services. That route reads a node's record again
     * for each of the node's services, so the budget would grow too much. */
    bool repeats = t->call->op == CONSUL_CATALOG_SERVICES;
    grant_steps(t, repeats ? 0 : stored);
    (void)consul_filter_consume_cpu_budget(&t->run, stored);
    arena_reset(&t->node_arena);
    catalog_read_agent_record(a, &t->node_arena, &t->node_record);
    t->node = a;
    return &t->node_record;
}

/* Writes a node's ID as the JSON field `field_name`. If the node was registered without an ID, a
 * UUID is derived from the first 16 bytes of the SHA-256 of `address`. */
void consul_write_node_id_json(struct consul_response_writer *t, const char *field_name,
                               const struct catalog_agent *a, struct span address)
{
    uint8_t hash[EVP_MAX_MD_SIZE];
    char id[UUID_TEXT];
    const struct catalog_record *r = a ? node_record(t, a) : NULL;
    for (size_t i = 0; r && i < r->n_more; i++) {
        if (span_is(r->more[i].name, CONSUL_NODE_ID) && r->more[i].value.len) {
            jsonw_put_text(&t->w, field_name, r->more[i].value);
            return;
        }
    }
    CHECK(EVP_Digest(address.data, address.len, hash, NULL, EVP_sha256(), NULL) == 1);
    hex_encode_uuid(hash, id);
    jsonw_put_text(&t->w, field_name, span_of(id, UUID_TEXT));
}

static void write_node_name(struct consul_response_writer *t, const struct catalog_agent *a)
{
    char name[CATALOG_NODE_NAME];
    /* The node may be a cluster member in another region. This region knows such a member's name
     * only from the node's stored record. */
    struct span member = a->itself && !a->named && !a->member ? node_record(t, a)->name : SPAN_NONE;
    jsonw_put_text(&t->w, "Node", member.len ? member : catalog_node_name(a, name));
}

static bool has_tagged(const struct catalog_record *r, const char *name)
{
    for (size_t i = 0; i < r->n_tagged; i++)
        if (span_is(r->tagged[i].name, name))
            return true;
    return false;
}

/* Writes a node's "TaggedAddresses". Missing "lan" and "wan" entries are filled in with the host's
 * address, as a Consul agent does. That is skipped for a node that a client registered by name,
 * through catalog/register. */
static void write_node_addresses(struct consul_response_writer *t, const struct catalog_agent *a,
                                 const struct catalog_record *r)
{
    static const char *const names[][4] = { { "lan", "lan_ipv4", "wan", "wan_ipv4" },
                                            { "lan", "lan_ipv6", "wan", "wan_ipv6" } };
    jsonw_put_object(&t->w, "TaggedAddresses");
    for (size_t i = 0; i < r->n_tagged; i++) {
        jsonw_key(&t->w, r->tagged[i].name);
        jsonw_text(&t->w, r->tagged[i].address);
    }
    for (int i = 0; !a->named && i < 4; i++) {
        const char *name = names[a->address.host == CATALOG_IPV6][i];
        if (!has_tagged(r, name))
            jsonw_put_text(&t->w, name, a->text);
    }
    jsonw_object_end(&t->w);
}

void consul_write_empty_json_object(struct consul_response_writer *t, const char *field_name)
{
    jsonw_put_object(&t->w, field_name);
    jsonw_object_end(&t->w);
}

void consul_write_raft_indexes_json(struct consul_response_writer *t, int64_t create,
                                    int64_t modify)
{
    jsonw_put_number(&t->w, "CreateIndex", create);
    jsonw_put_number(&t->w, "ModifyIndex", modify);
}

void consul_write_node_fields_json(struct consul_response_writer *t, const struct catalog_agent *a,
                                   const char *meta_field)
{
    struct catalog_record r = *node_record(t, a);
    consul_write_node_id_json(t, "ID", a, a->text);
    write_node_name(t, a);
    jsonw_put_text(&t->w, "Address", r.address);
    jsonw_put_text(&t->w, "Datacenter", t->view->datacenter);
    write_node_addresses(t, a, &r);
    consul_write_service_or_node_meta_json(t, meta_field, &r);
}

void consul_filter_charge_node(struct consul_response_writer *t, const struct catalog_agent *a)
{
    (void)node_record(t, a);
}

void consul_write_node_json(struct consul_response_writer *t, const struct catalog_agent *a)
{
    jsonw_object(&t->w);
    consul_write_node_fields_json(t, a, "Meta");
    if (a->itself)
        consul_write_raft_indexes_json(t, catalog_instance_get_create_revision(a->itself),
                                       catalog_instance_mod_revision(a->itself));
    else
        consul_write_raft_indexes_json(t, 1, 1);
    jsonw_object_end(&t->w);
}

/* ---- filtering elements ---- */

struct list_item_start consul_begin_list_item(const struct consul_response_writer *t)
{
    return (struct list_item_start){ t->w.out->len, t->w.comma };
}

static bool passes_filter(struct consul_response_writer *t, struct span element, bool named)
{
    struct jdoc_fault error;
    struct jdoc *doc;
    struct buf b;
    grant_steps(t, 0);
    if (!consul_filter_consume_cpu_budget(&t->run, element.len))
        return false;
    buf_open(&b, t->parse.alloc);
    buf_text(&b, named ? "{" : "");
    buf_span(&b, element);
    buf_text(&b, named ? "}" : "");
    arena_reset(&t->parse);
    enum err e = jdoc_read(buf_all(&b), &t->parse, &doc, &error);
    t->run.exhausted = e == ERR_BODY_TOO_LARGE;
    bool out = e == ERR_OK &&
               consul_filter_matches(t->call->filter, named ? &doc->items[0] : doc, &t->run);
    buf_close(&b);
    return out;
}

/* Applies the request's ?filter= to the JSON written since `start`. That JSON is one array element
 * or, if `is_object_field` is set, one object field. If it does not match, removes it from the
 * output and returns false. */
bool consul_apply_filter_to_last_json_item(struct consul_response_writer *t,
                                           struct list_item_start start, bool is_object_field)
{
    if (!t->call->filter ||
        passes_filter(t, span_from(buf_all(t->w.out), start.at + start.comma), is_object_field))
        return true;
    t->w.out->len = start.at;
    t->w.comma = start.comma;
    return false;
}

/* ---- instances ---- */

static void describe(const struct catalog_instance *i, struct consul_parsed_instance *out)
{
    *out = (struct consul_parsed_instance){ .instance = i,
                                            .id = catalog_instance_id(i),
                                            .agent = i->agent,
                                            .created = catalog_instance_get_create_revision(i),
                                            .modified = catalog_instance_mod_revision(i) };
}

void consul_parse_instance_record(struct consul_response_writer *t,
                                  const struct catalog_instance *i,
                                  struct consul_parsed_instance *out)
{
    grant_steps(t, stored_bytes(i));
    describe(i, out);
    arena_reset(&t->record);
    catalog_read_instance_record(i, &t->record, &out->record);
}

void consul_write_service_or_node_meta_json(struct consul_response_writer *t,
                                            const char *field_name, const struct catalog_record *r)
{
    jsonw_put_object(&t->w, field_name);
    for (size_t i = 0; i < r->n_meta; i++) {
        jsonw_key(&t->w, r->meta[i].name);
        jsonw_text(&t->w, r->meta[i].value);
    }
    jsonw_object_end(&t->w);
}

static void write_tagged_address(struct consul_response_writer *t, struct span name,
                                 struct span address, int64_t port)
{
    jsonw_key(&t->w, name);
    jsonw_object(&t->w);
    jsonw_put_text(&t->w, "Address", address);
    jsonw_put_number(&t->w, "Port", port);
    jsonw_object_end(&t->w);
}

/* Writes an instance's tagged addresses as Consul does. If the instance was registered with an IP
 * address, adds "lan_ipv4" and "wan_ipv4" (or their IPv6 forms). Writes no field if there are no
 * addresses. */
void consul_write_tagged_addresses_json(struct consul_response_writer *t, const char *field_name,
                                        const struct catalog_record *r)
{
    static const char *const added[][2] = { { "lan_ipv4", "wan_ipv4" },
                                            { "lan_ipv6", "wan_ipv6" } };
    struct catalog_address a;
    bool known = catalog_parse_address(r->address, &a);
    if (!known && !r->n_tagged)
        return;
    jsonw_put_object(&t->w, field_name);
    for (size_t i = 0; i < r->n_tagged; i++)
        write_tagged_address(t, r->tagged[i].name, r->tagged[i].address, r->tagged[i].port);
    for (int i = 0; known && i < 2; i++) {
        const char *missing = added[a.host == CATALOG_IPV6][i];
        if (!has_tagged(r, missing))
            write_tagged_address(t, span_text(missing), r->address, r->port);
    }
    jsonw_object_end(&t->w);
}

void consul_write_weights_json(struct consul_response_writer *t, const char *field_name,
                               const struct catalog_record *r)
{
    jsonw_put_object(&t->w, field_name);
    jsonw_put_number(&t->w, "Passing", r->passing);
    jsonw_put_number(&t->w, "Warning", r->warning);
    jsonw_object_end(&t->w);
}

/* Writes the empty Proxy and Connect fields that Consul returns for an instance outside its service
 * mesh. */
void consul_write_empty_proxy(struct consul_response_writer *t, const char *proxy_field,
                              const char *connect_field)
{
    jsonw_put_raw(&t->w, proxy_field, SPAN("{\"MeshGateway\":{},\"Expose\":{}}"));
    consul_write_empty_json_object(t, connect_field);
}

/* Writes the fields of AgentService in Consul's api package. */
void consul_write_instance_json_fields(struct consul_response_writer *t,
                                       const struct consul_parsed_instance *s, bool registered)
{
    const struct catalog_record *r = &s->record;
    jsonw_put_text_if_set(&t->w, "Kind", r->kind);
    jsonw_put_text(&t->w, "ID", s->id);
    jsonw_put_text(&t->w, "Service", r->name);
    jsonw_put_texts(&t->w, "Tags", r->tags, r->n_tags);
    consul_write_service_or_node_meta_json(t, "Meta", r);
    jsonw_put_number(&t->w, "Port", r->port);
    jsonw_put_text(&t->w, "Address", r->address.len || registered ? r->address : s->agent->text);
    consul_write_tagged_addresses_json(t, "TaggedAddresses", r);
    consul_write_weights_json(t, "Weights", r);
    jsonw_put_bool(&t->w, "EnableTagOverride", r->tag_override);
    if (registered) {
        jsonw_put_text(&t->w, "Datacenter", t->view->datacenter);
    } else {
        consul_write_empty_proxy(t, "Proxy", "Connect");
        consul_write_raft_indexes_json(t, s->created, s->modified);
    }
}

void consul_write_service_instance_json(struct consul_response_writer *t,
                                        const struct consul_parsed_instance *s, bool registered)
{
    jsonw_object(&t->w);
    consul_write_instance_json_fields(t, s, registered);
    jsonw_object_end(&t->w);
}

/* ---- checks ---- */

static struct span status_text(enum catalog_status s)
{
    return span_text(catalog_status_text(s == CATALOG_MAINTENANCE ? CATALOG_CRITICAL : s));
}

static void write_check_object(struct consul_response_writer *t,
                               const struct consul_parsed_instance *s, const struct check_fields *c)
{
    bool own = s->id.len > 0;
    jsonw_object(&t->w);
    write_node_name(t, s->agent);
    jsonw_put_text(&t->w, "CheckID", c->id);
    jsonw_put_text(&t->w, "Name", c->name);
    jsonw_put_text(&t->w, "Status", status_text(c->status));
    jsonw_put_text(&t->w, "Notes", c->notes);
    jsonw_put_text(&t->w, "Output", c->output);
    jsonw_put_text(&t->w, "ServiceID", own ? s->id : SPAN_NONE);
    jsonw_put_text(&t->w, "ServiceName", own ? s->record.name : SPAN_NONE);
    jsonw_put_texts(&t->w, "ServiceTags", s->record.tags, own ? s->record.n_tags : 0);
    jsonw_put_text(&t->w, "Type", t->untyped ? SPAN_NONE : c->type);
    /* As in Consul, the definition includes its headers, body and full URL only if the check was
     * registered through catalog/register, not by an agent. */
    consul_write_check_definition_json(&t->w, c->definition, s->agent->named, &t->own);
    consul_write_raft_indexes_json(t, s->created, c->modified);
    jsonw_object_end(&t->w);
}

void consul_write_check_json(struct consul_response_writer *t,
                             const struct consul_parsed_instance *s, const struct check_fields *c)
{
    if (t->state.len && !span_equal(t->state, status_text(c->status)))
        return;
    struct list_item_start mark = consul_begin_list_item(t);
    if (t->named)
        jsonw_key(&t->w, c->id);
    write_check_object(t, s, c);
    if (t->filters)
        (void)consul_apply_filter_to_last_json_item(t, mark, t->named);
}

void consul_write_maintenance_check_json(struct consul_response_writer *t,
                                         const struct consul_parsed_instance *s, struct span reason,
                                         int64_t modified)
{
    bool own = s->id.len > 0;
    struct check_fields c = { .id = SPAN("_node_maintenance"),
                              .name = SPAN("Node Maintenance Mode"),
                              .notes = reason,
                              .type = SPAN("maintenance"),
                              .status = CATALOG_MAINTENANCE,
                              .modified = modified };
    if (!reason.len)
        c.notes = own ? SPAN("Maintenance mode is enabled for this service, but no reason was "
                             "provided. This is a default message.")
                      : SPAN("Maintenance mode is enabled for this node, but no reason was "
                             "provided. This is a default message.");
    if (own) {
        c.id = ARENA_JOIN(&t->own, SPAN("_service_maintenance:"), s->id);
        c.name = SPAN("Service Maintenance Mode");
    }
    consul_write_check_json(t, s, &c);
}

static void write_checks(struct consul_response_writer *t, const struct consul_parsed_instance *s,
                         const struct catalog_check *except)
{
    const struct kv_version *health = s->instance->health;
    struct span reason;
    arena_reset(&t->own);
    if (catalog_instance_is_in_maintenance(s->instance, &t->own, &reason))
        consul_write_maintenance_check_json(t, s, reason, s->instance->maintenance->mod_revision);
    for (size_t i = 0; i < s->record.n_checks; i++) {
        const struct catalog_check *from = &s->record.checks[i];
        struct check_fields c = { .id = from->id,
                                  .name = from->name,
                                  .notes = from->notes,
                                  .output = from->output,
                                  .type = from->type,
                                  .status = from->status,
                                  .definition = from,
                                  .modified = health ? health->mod_revision : s->modified };
        /* An agent's heartbeat is stored as a TTL check, but Consul's "serfHealth" has no type. */
        if (!s->id.len && from->ttl_ms && span_is(from->id, CONSUL_HOST_CHECK))
            c.type = SPAN_NONE;
        if (from != except)
            consul_write_check_json(t, s, &c);
    }
}

void consul_write_instance_checks_json(struct consul_response_writer *t,
                                       const struct consul_parsed_instance *s)
{
    write_checks(t, s, NULL);
}

const struct catalog_check *consul_find_agent_liveness_check(const struct catalog_record *node)
{
    for (size_t i = 0; i < node->n_checks; i++)
        if (span_is(node->checks[i].id, CONSUL_HOST_CHECK))
            return &node->checks[i];
    return NULL;
}

void consul_write_node_checks_json(struct consul_response_writer *t, const struct catalog_agent *a,
                                   bool serf)
{
    struct consul_parsed_instance s = { .agent = a, .created = 1 };
    struct check_fields alive = { .id = SPAN(CONSUL_HOST_CHECK),
                                  .name = SPAN("Serf Health Status"),
                                  .output = SPAN("Agent alive and reachable"),
                                  .modified = 1 };
    if (serf && !a->named && !(a->itself && consul_find_agent_liveness_check(node_record(t, a))))
        consul_write_check_json(t, &s, &alive);
    if (!a->itself)
        return;
    describe(a->itself, &s);
    s.id = SPAN_NONE;
    s.record = *node_record(t, a);
    write_checks(t, &s, serf ? NULL : consul_find_agent_liveness_check(&s.record));
}

void consul_write_all_checks(struct consul_response_writer *t,
                             const struct consul_parsed_instance *s)
{
    jsonw_put_array(&t->w, "Checks");
    consul_write_node_checks_json(t, s->agent, true);
    consul_write_instance_checks_json(t, s);
    jsonw_array_end(&t->w);
}
