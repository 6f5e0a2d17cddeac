/* Secondary indexes: checks by agent and check ID, and instances by address. The common cases need
 * no index entry. A check with the ID "service:ID" is found through the instance ID in it, and an
 * instance with its agent's address is found through that agent. */
#include "base/check.h"
#include "core/catalog/catalog_int.h"
#include "base/hash.h"

struct catalog_named {
    struct catalog_instance *instance;
    struct catalog_named *next, *previous; /* entries with the same hash */
    uint64_t hash;
};

static uint64_t hash_of(const struct catalog_agent *a, struct span id)
{
    return hash_bytes(id, hash_bytes(a->text, hash_bytes(a->ns->name, 0)));
}

/* Extracts the instance ID from "service:ID". Returns false if the check ID has another form. */
static bool parse_instance_id(struct span check, struct span *id)
{
    struct span front = SPAN("service:");
    *id = span_starts(check, front) ? span_from(check, front.len) : SPAN_NONE;
    return id->len > 0;
}

/* Extracts the instance ID from "service:ID:2", Consul's form for instances with several checks. */
static bool parse_numbered_id(struct span check, struct span *id)
{
    if (!parse_instance_id(check, id))
        return false;
    size_t n = id->len;
    while (n && id->data[n - 1] >= '0' && id->data[n - 1] <= '9')
        n--;
    bool has = n > 1 && n < id->len && id->data[n - 1] == ':';
    id->len = has ? n - 1 : 0;
    return has;
}

static bool needs_index_entry(const struct catalog_instance *i, struct span check)
{
    struct span id;
    return !(parse_instance_id(check, &id) && span_equal(id, catalog_instance_id(i))) &&
           !(parse_numbered_id(check, &id) && span_equal(id, catalog_instance_id(i)));
}

static struct catalog_named *index_add(struct catalog *c, uint64_t hash, struct catalog_instance *i)
{
    struct catalog_named *n = mem_alloc(c->alloc, sizeof(*n));
    *n = (struct catalog_named){ .instance = i, .next = map_get(&c->named, hash), .hash = hash };
    CHECK(!n->next || !n->next->previous);
    if (n->next)
        n->next->previous = n;
    map_set(&c->named, hash, n);
    return n;
}

void catalog_add_health_checks_to_index(struct catalog *c, struct catalog_instance *i,
                                        const struct catalog_record *r)
{
    struct span id;
    i->plain = r->n_checks == 1 && parse_instance_id(r->checks[0].id, &id) &&
               span_equal(id, catalog_instance_id(i));
    for (size_t k = 0; k < r->n_checks; k++) {
        if (needs_index_entry(i, r->checks[k].id))
            index_add(c, hash_of(i->agent, r->checks[k].id), i);
    }
}

static void remove_entry(struct catalog *c, struct catalog_named *n)
{
    if (!n)
        return;
    CHECK((n->previous ? n->previous->next : map_get(&c->named, n->hash)) == n);
    if (n->next)
        n->next->previous = n->previous;
    if (n->previous)
        n->previous->next = n->next;
    else if (n->next)
        map_set(&c->named, n->hash, n->next);
    else
        map_remove(&c->named, n->hash);
    mem_free(c->alloc, n, sizeof(*n));
}

static void index_remove(struct catalog *c, uint64_t hash, const struct catalog_instance *i)
{
    struct catalog_named *n = map_get(&c->named, hash);
    while (n && n->instance != i)
        n = n->next;
    remove_entry(c, n);
}

static bool same_address(const struct catalog_address *a, const struct catalog_address *b)
{
    return a->host == b->host && memcmp(a->bytes, b->bytes, sizeof(a->bytes)) == 0;
}

static uint64_t hash_of_address(struct span ns, const struct catalog_address *a)
{
    return hash_bytes(span_of(a->bytes, sizeof(a->bytes)), hash_bytes(ns, a->host));
}

static bool needs_address_entry(const struct catalog_instance *i)
{
    return i->address.host != CATALOG_HOST_NAME &&
           (i->agent->named || (i->service && !same_address(&i->address, &i->agent->address)));
}

void catalog_set_instance_address(struct catalog *c, struct catalog_instance *i,
                                  const struct catalog_address *address)
{
    /* Find the entry by the instance's pointer, not by searching its address's chain, because
     * thousands of instances may share an address. */
    remove_entry(c, map_remove(&c->addressed, (uintptr_t)i));
    i->address = *address;
    if (needs_address_entry(i))
        map_set(&c->addressed, (uintptr_t)i,
                index_add(c, hash_of_address(i->agent->ns->name, &i->address), i));
}

const struct catalog_instance *
catalog_find_instance_by_address(const struct catalog *c, struct span ns,
                                 const struct catalog_address *address)
{
    char text[CATALOG_ADDRESS_TEXT];
    if (address->host == CATALOG_HOST_NAME)
        return NULL;
    const struct catalog_agent *a =
        catalog_find_agent(c, ns, span_of(text, catalog_format_address(address, text)));
    for (uint32_t i = 0; a && i < a->instances.n; i++)
        if (same_address(&a->instances.items[i]->address, address))
            return a->instances.items[i];
    uint8_t key[CATALOG_NAME_MAX * 3];
    struct span name =
        span_of(key, ns.len > CATALOG_NAME_MAX ? 0 : catalog_escape_name_into(ns, key));
    const struct catalog_named *n = map_get(&c->named, hash_of_address(name, address));
    const struct catalog_instance *found = NULL;
    for (; n; n = n->next) {
        const struct catalog_instance *i = n->instance;
        if (!same_address(&i->address, address) || !span_equal(i->agent->ns->name, name))
            continue;
        if (i->service)
            return i;
        /* A host's own record is returned only if no service instance has the address. */
        found = i;
    }
    return found;
}

static bool is_successor(const struct catalog_instance *other, const struct catalog_instance *i,
                         int64_t revision)
{
    return other != i && other->agent->ns == i->agent->ns && other->port == i->port &&
           same_address(&other->address, &i->address) &&
           catalog_instance_get_create_revision(other) > revision;
}

bool catalog_address_is_reused(const struct catalog *c, const struct catalog_instance *i,
                               int64_t revision)
{
    char text[CATALOG_ADDRESS_TEXT];
    struct span ns = i->agent->ns->name;
    if (i->address.host == CATALOG_HOST_NAME || !i->port)
        return false;
    const struct catalog_agent *a = catalog_find_agent_in_escaped_ns(
        c, ns, span_of(text, catalog_format_address(&i->address, text)));
    for (uint32_t k = 0; a && k < a->instances.n; k++)
        if (is_successor(a->instances.items[k], i, revision))
            return true;
    const struct catalog_named *n = map_get(&c->named, hash_of_address(ns, &i->address));
    while (n && !is_successor(n->instance, i, revision))
        n = n->next;
    return n != NULL;
}

/* Removes the instance's checks from the secondary index. Their IDs are read from i->record, so
 * call this before that record is replaced. */
void catalog_unindex_checks(struct catalog *c, struct catalog_instance *i)
{
    struct catalog_record r;
    if (!i->n_checks || i->plain || !catalog_decode_record(kv_value(i->record), &c->spare, &r))
        return;
    for (size_t k = 0; k < r.n_checks; k++)
        if (needs_index_entry(i, r.checks[k].id))
            index_remove(c, hash_of(i->agent, r.checks[k].id), i);
}

void catalog_free_check_and_address_indexes(struct catalog *c)
{
    for (size_t i = 0; i < c->named.cap; i++)
        for (struct catalog_named *n = c->named.slots[i].value, *next; n; n = next) {
            next = n->next;
            mem_free(c->alloc, n, sizeof(*n));
        }
    map_close(&c->named);
    map_close(&c->addressed);
}

/* ---- queries ---- */

static bool has(const struct catalog_instance *i, struct span id, size_t *at, struct arena *arena)
{
    struct catalog_record r;
    if (!i || !i->n_checks)
        return false;
    catalog_read_instance_record(i, arena, &r);
    for (*at = 0; *at < r.n_checks; ++*at)
        if (span_equal(r.checks[*at].id, id))
            return true;
    return false;
}

const struct catalog_instance *
catalog_find_instance_by_check_id(const struct catalog *c, const struct catalog_agent *a,
                                  struct span id, size_t *check_index, struct arena *arena)
{
    struct span of;
    const struct catalog_instance *i =
        parse_instance_id(id, &of) ? catalog_find_instance(a, of) : NULL;
    *check_index = 0;
    if (i && i->plain)
        return i;
    if (has(i, id, check_index, arena))
        return i;
    i = parse_numbered_id(id, &of) ? catalog_find_instance(a, of) : NULL;
    if (has(i, id, check_index, arena))
        return i;
    const struct catalog_named *n = map_get(&c->named, hash_of(a, id));
    while (n && !(n->instance->agent == a && has(n->instance, id, check_index, arena)))
        n = n->next;
    return n ? n->instance : NULL;
}

size_t catalog_find_check_id_users(const struct catalog *c, const struct catalog_instance *i,
                                   struct span check, const struct catalog_instance **out,
                                   size_t max, struct arena *arena)
{
    struct span id;
    size_t found = 0, at;
    const struct catalog_instance *unindexed[2] = { NULL, NULL };
    if (parse_instance_id(check, &id))
        unindexed[0] = catalog_find_instance(i->agent, id);
    if (parse_numbered_id(check, &id))
        unindexed[1] = catalog_find_instance(i->agent, id);
    for (size_t k = 0; k < 2 && found < max; k++)
        if (unindexed[k] != i && has(unindexed[k], check, &at, arena))
            out[found++] = unindexed[k];
    const struct catalog_named *n = map_get(&c->named, hash_of(i->agent, check));
    for (; n && found < max; n = n->next)
        if (n->instance != i && n->instance->agent == i->agent &&
            has(n->instance, check, &at, arena))
            out[found++] = n->instance;
    return found;
}
