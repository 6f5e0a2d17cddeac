/* Read-only queries on the catalog index: lookups by name, iterators, and revisions. */
#include <stdio.h>
#include "base/text.h"
#include "core/catalog/catalog_int.h"
#include "core/catalog/browse.h"
#include "base/check.h"

/* ---- one instance ---- */

struct span catalog_instance_id(const struct catalog_instance *i)
{
    if (!i->record)
        return SPAN(CATALOG_MEMBERS);
    size_t front = sizeof(CATALOG_SERVICES) - 1 + i->agent->ns->name.len + 1 +
                   (i->service ? i->service->key.len : 0) + 1 + i->agent->text.len + 1;
    return span_from(kv_key(i->record), front);
}

int64_t catalog_instance_get_create_revision(const struct catalog_instance *i)
{
    return i->record ? kv_create_revision(i->record) : 1;
}

int64_t catalog_instance_mod_revision(const struct catalog_instance *i)
{
    return i->record ? i->record->mod_revision : 1;
}

enum catalog_status catalog_instance_status(const struct catalog_instance *i)
{
    const struct catalog_instance *itself = i->agent->itself;
    return itself && itself->own > i->own ? itself->own : i->own;
}

int catalog_compare_ignoring_case(struct span a, struct span b)
{
    for (size_t i = 0; i < a.len && i < b.len; i++)
        if (ascii_lower(a.data[i]) != ascii_lower(b.data[i]))
            return ascii_lower(a.data[i]) - ascii_lower(b.data[i]);
    return (a.len > b.len) - (a.len < b.len);
}

static bool equal_ignoring_case(struct span a, struct span b)
{
    return a.len == b.len && catalog_compare_ignoring_case(a, b) == 0;
}

bool catalog_instance_has_tag(const struct catalog_instance *i, struct span tag)
{
    bool has = false;
    for (uint32_t k = 0; !has && k < i->tags->n; k++)
        has = equal_ignoring_case(i->tags->items[k], tag);
    return has;
}

uint16_t catalog_instance_weight(const struct catalog_instance *i)
{
    return catalog_instance_status(i) == CATALOG_WARNING ? i->warning : i->passing;
}

void catalog_read_instance_record(const struct catalog_instance *i, struct arena *arena,
                                  struct catalog_record *out)
{
    struct catalog_health h;
    if (!i->record) {
        *out = (struct catalog_record){
            .name = SPAN(CATALOG_MEMBERS), .port = i->port, .passing = 1, .warning = 1
        };
        return;
    }
    CHECK(catalog_decode_record(kv_value(i->record), arena, out));
    if (i->health)
        catalog_decode_health(kv_value(i->health), arena, out, &h);
}

size_t catalog_get_status_history(const struct catalog_instance *i, struct arena *arena,
                                  const struct catalog_past_status **out)
{
    struct catalog_record r = { .n_checks = 0 };
    struct catalog_health h = { .n_changes = 0 };
    if (i->health)
        catalog_decode_health(kv_value(i->health), arena, &r, &h);
    *out = h.changes;
    return h.n_changes;
}

bool catalog_instance_is_in_maintenance(const struct catalog_instance *i, struct arena *arena,
                                        struct span *reason)
{
    *reason = SPAN_NONE;
    return i->maintenance && catalog_decode_maintenance(kv_value(i->maintenance), arena, reason);
}

/* ---- lookups by name ---- */

static const struct catalog_ns *ns_of(const struct catalog *c, struct span name)
{
    return (const struct catalog_ns *)tree_find(&c->namespaces, &name);
}

/* The maximum size of an escaped name. Lookups escape on the stack, so they need no arena. */
enum { KEY_BYTES = CATALOG_NAME_MAX * 3 };
static bool escape_name(struct span name, uint8_t out[KEY_BYTES], struct span *key)
{
    *key = span_of(out, name.len > CATALOG_NAME_MAX ? 0 : catalog_escape_name_into(name, out));
    return key->len > 0;
}

const struct catalog_ns *catalog_find_namespace(const struct catalog *c, struct span name)
{
    uint8_t bytes[KEY_BYTES];
    struct span key;
    return escape_name(name, bytes, &key) ? ns_of(c, key) : NULL;
}

const struct catalog_service *catalog_find_service(const struct catalog *c, struct span ns,
                                                   struct span name)
{
    uint8_t bytes[KEY_BYTES];
    struct span key;
    const struct catalog_ns *in = catalog_find_namespace(c, ns);
    if (!in || !escape_name(name, bytes, &key))
        return NULL;
    const struct catalog_service *s =
        (const struct catalog_service *)tree_find(&in->services, &key);
    return s && s->instances.n ? s : NULL;
}

struct ending_search {
    const struct tree *tree;
    struct span ending;
    bool (*accepts)(void *context, const struct catalog_service *s);
    void *context;
};

/* The names with one ending are adjacent in the tree, so only a match needs both subtrees. */
static bool has_ending(const struct ending_search *x, const struct tree_node *node)
{
    if (!node)
        return false;
    const struct catalog_service *s = catalog_service_of_ending(node);
    if (s->key.len < x->ending.len ||
        !span_equal(span_from(s->key, s->key.len - x->ending.len), x->ending))
        return has_ending(x, node->child[x->tree->type->compare(&x->ending, node) > 0]);
    return (s->instances.n && (!x->accepts || x->accepts(x->context, s))) ||
           has_ending(x, node->child[0]) || has_ending(x, node->child[1]);
}

bool catalog_has_service_with_ending(const struct catalog *c, struct span ns, struct span ending,
                                     bool (*accepts)(void *context,
                                                     const struct catalog_service *s),
                                     void *context)
{
    uint8_t bytes[KEY_BYTES];
    const struct catalog_ns *in = catalog_find_namespace(c, ns);
    struct ending_search x = { in ? &in->dotted : NULL, SPAN_NONE, accepts, context };
    return in && escape_name(ending, bytes, &x.ending) && has_ending(&x, in->dotted.root);
}

/* Returns the service's name from the first field of the record, where catalog_encode_record writes
 * it. Returns an empty span if the record has to be parsed instead. */
static struct span peek_service_name(const struct catalog_instance *i)
{
    struct span start = SPAN("{\"name\":\""), key = i->service->key, name;
    if (!i->record || !i->has_only_service_name || !span_starts(kv_value(i->record), start))
        return SPAN_NONE;
    struct span rest = span_from(kv_value(i->record), start.len);
    bool found = span_take(&rest, key.len, &name) && span_starts(rest, SPAN("\"")) &&
                 catalog_compare_ignoring_case(name, key) == 0;
    return found ? name : SPAN_NONE;
}

struct span catalog_service_name(const struct catalog_service *s, struct arena *arena)
{
    struct catalog_record r;
    CHECK(s->instances.n);
    struct span name = peek_service_name(s->instances.items[0]);
    if (name.len)
        return name;
    catalog_read_instance_record(s->instances.items[0], arena, &r);
    return r.name.len ? r.name : s->key;
}

const struct catalog_agent *catalog_find_agent_in_escaped_ns(const struct catalog *c,
                                                             struct span escaped_ns,
                                                             struct span address)
{
    const struct catalog_ns *in = ns_of(c, escaped_ns);
    return in ? (const struct catalog_agent *)tree_find(&in->agents, &address) : NULL;
}

struct span catalog_agent_namespace(const struct catalog_agent *a)
{
    return a->ns->name;
}

const struct catalog_agent *catalog_find_agent(const struct catalog *c, struct span ns,
                                               struct span address)
{
    const struct catalog_ns *in = catalog_find_namespace(c, ns);
    return in ? (const struct catalog_agent *)tree_find(&in->agents, &address) : NULL;
}

struct span catalog_node_name(const struct catalog_agent *a, char out[CATALOG_NODE_NAME])
{
    const uint8_t *b = a->address.bytes;
    int n;
    if (a->member && a->member->name.len)
        return a->member->name;
    if (a->named)
        return a->text;
    if (a->address.host == CATALOG_IPV4) {
        n = snprintf(out, CATALOG_NODE_NAME, "ip-%d-%d-%d-%d", b[0], b[1], b[2], b[3]);
    } else {
        n = snprintf(out, CATALOG_NODE_NAME, "ip");
        for (int i = 0; i < 16; i += 2)
            n += snprintf(out + n, (size_t)(CATALOG_NODE_NAME - n), "-%x", b[i] << 8 | b[i + 1]);
    }
    return span_of(out, (size_t)n);
}

/* Parses the address out of a generated node name, such as "ip-10-0-0-5". */
bool catalog_address_from_node_name(struct span name, struct catalog_address *out)
{
    char text[CATALOG_ADDRESS_TEXT];
    size_t dashes = 0;
    if (name.len < 4 || name.len >= 3 + sizeof(text) ||
        !equal_ignoring_case(span_of(name.data, 3), SPAN("ip-")))
        return false;
    for (size_t i = 3; i < name.len; i++)
        dashes += name.data[i] == '-';
    for (size_t i = 3; i < name.len; i++)
        text[i - 3] = name.data[i] != '-' ? (char)name.data[i] : dashes == 3 ? '.' : ':';
    return catalog_parse_address(span_of(text, name.len - 3), out);
}

const struct catalog_agent *catalog_find_node(const struct catalog *c, struct span ns,
                                              struct span name)
{
    char text[CATALOG_ADDRESS_TEXT];
    struct catalog_address address;
    for (size_t i = 0; i < c->n_members; i++)
        if (c->members[i].agent && equal_ignoring_case(c->members[i].member.name, name))
            return catalog_find_agent(c, ns, c->members[i].member.address);
    if (!catalog_address_from_node_name(name, &address)) {
        const struct catalog_agent *other = catalog_find_agent(c, ns, name);
        return other && other->named ? other : NULL;
    }
    const struct catalog_agent *a =
        catalog_find_agent(c, ns, span_of(text, catalog_format_address(&address, text)));
    return a && a->member && a->member->name.len ? NULL : a;
}

const struct catalog_agent *catalog_find_node_ignoring_case(const struct catalog *c, struct span ns,
                                                            struct span name)
{
    const struct catalog_ns *in = catalog_find_namespace(c, ns);
    const struct tree_node *node = in ? in->spellings.root : NULL;
    while (node) {
        struct span text = catalog_agent_of_spelling(node)->text;
        int order = catalog_compare_ignoring_case(name, text);
        name = order == 0 ? text : name;
        node = node->child[order >= 0];
    }
    return catalog_find_node(c, ns, name);
}

const struct catalog_instance *catalog_find_instance(const struct catalog_agent *a, struct span id)
{
    const struct catalog_instance *const *all, *found = NULL;
    size_t n = catalog_find_instances_by_id(a, id, &all);
    for (size_t i = 0; i < n; i++)
        if (!found || catalog_instance_mod_revision(found) < catalog_instance_mod_revision(all[i]))
            found = all[i];
    return found;
}

const struct catalog_instance *catalog_find_instance_by_key(const struct catalog *c,
                                                            const struct catalog_key_parts *p)
{
    const struct catalog_ns *ns = ns_of(c, p->ns);
    const struct catalog_agent *a =
        ns ? (const struct catalog_agent *)tree_find(&ns->agents, &p->agent) : NULL;
    if (!a || !p->id.len)
        return a ? a->itself : NULL;
    const struct catalog_instance *const *all;
    size_t n = catalog_find_instances_by_id(a, p->id, &all);
    for (size_t i = 0; i < n; i++)
        if (span_equal(all[i]->service->key, p->service))
            return all[i];
    return NULL;
}

/* ---- iterators ---- */

static void open_walk(const struct tree *t, struct catalog_iterator *out)
{
    static const struct tree_type none;
    static const struct tree empty = { .type = &none };
    tree_path_open(t ? t : &empty, &out->path);
}

void catalog_iterate_services(const struct catalog *c, struct span ns, struct catalog_iterator *out)
{
    const struct catalog_ns *in = catalog_find_namespace(c, ns);
    open_walk(in ? &in->services : NULL, out);
}

const struct catalog_service *
catalog_next_service_including_empty(struct catalog_iterator *iterator)
{
    return (const struct catalog_service *)tree_path_next(&iterator->path);
}

const struct catalog_service *catalog_next_service(struct catalog_iterator *iterator)
{
    const struct catalog_service *s;
    do
        s = catalog_next_service_including_empty(iterator);
    while (s && !s->instances.n);
    return s;
}

void catalog_iterate_agents(const struct catalog *c, struct span ns, struct catalog_iterator *out)
{
    const struct catalog_ns *in = catalog_find_namespace(c, ns);
    open_walk(in ? &in->agents : NULL, out);
}

const struct catalog_agent *catalog_next_agent(struct catalog_iterator *iterator)
{
    return (const struct catalog_agent *)tree_path_next(&iterator->path);
}

/* ---- revisions; an empty store is at revision 1 ---- */

static int64_t at_least_one(int64_t revision)
{
    return revision ? revision : 1;
}

static int64_t service_revision(const struct catalog_ns *ns, const struct catalog_service *s)
{
    int64_t revision = s && s->instances.n ? s->revision : ns->missing;
    return at_least_one(revision > ns->floor ? revision : ns->floor);
}

int64_t catalog_escaped_service_revision(const struct catalog_ns *ns, struct span escaped_name)
{
    return service_revision(
        ns, (const struct catalog_service *)tree_find(&ns->services, &escaped_name));
}

int64_t catalog_service_revision(const struct catalog *c, struct span ns, struct span service)
{
    const struct catalog_ns *in = catalog_find_namespace(c, ns);
    return in ? service_revision(in, catalog_find_service(c, ns, service)) : 1;
}

int64_t catalog_service_list_revision(const struct catalog *c, struct span ns)
{
    const struct catalog_ns *in = catalog_find_namespace(c, ns);
    return at_least_one(in ? in->list : 0);
}

int64_t catalog_node_list_revision(const struct catalog *c, struct span ns)
{
    const struct catalog_ns *in = catalog_find_namespace(c, ns);
    return at_least_one(in ? in->newest : 0);
}
