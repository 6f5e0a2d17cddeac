/* Maintains the in-memory index of services, agents and instances as the store changes, and
 * rebuilds it from the store. */
#include "core/catalog/catalog_int.h"
#include "base/check.h"

/* ---- trees of namespaces, services, agents and tombstones ---- */

static int compare_ns(const void *key, const struct tree_node *node)
{
    return span_compare(*(const struct span *)key, ((const struct catalog_ns *)node)->name);
}
static int compare_service(const void *key, const struct tree_node *node)
{
    return span_compare(*(const struct span *)key, ((const struct catalog_service *)node)->key);
}
static int compare_ending(const void *key, const struct tree_node *node)
{
    struct span a = *(const struct span *)key, b = catalog_service_of_ending(node)->key;
    for (; a.len && b.len; a.len--, b.len--)
        if (a.data[a.len - 1] != b.data[b.len - 1])
            return a.data[a.len - 1] - b.data[b.len - 1];
    return (a.len > 0) - (b.len > 0);
}
static int compare_agent(const void *key, const struct tree_node *node)
{
    return span_compare(*(const struct span *)key, ((const struct catalog_agent *)node)->text);
}
static int compare_spelling(const void *key, const struct tree_node *node)
{
    struct span a = *(const struct span *)key, b = catalog_agent_of_spelling(node)->text;
    int order = catalog_compare_ignoring_case(a, b);
    return order ? order : span_compare(a, b);
}
static int compare_tombstone(const void *key, const struct tree_node *node)
{
    const struct kv_version *a = key, *b = ((const struct catalog_tombstone *)node)->record;
    if (a->mod_revision != b->mod_revision)
        return a->mod_revision < b->mod_revision ? -1 : 1;
    return (kv_sub_revision(a) > kv_sub_revision(b)) - (kv_sub_revision(a) < kv_sub_revision(b));
}
static const struct tree_type namespaces = { .compare = compare_ns };
static const struct tree_type services = { .compare = compare_service };
static const struct tree_type endings = { .compare = compare_ending };
static const struct tree_type agents = { .compare = compare_agent };
static const struct tree_type spellings = { .compare = compare_spelling };
static const struct tree_type tombstones = { .compare = compare_tombstone };

/* Allocates a zeroed struct of the given size, followed by a copy of name. */
static void *new_named(struct catalog *c, size_t size, struct span name, struct span *copy)
{
    uint8_t *p = mem_zero(c->alloc, size + name.len);
    if (name.len)
        memcpy(p + size, name.data, name.len);
    *copy = span_of(p + size, name.len);
    return p;
}

static struct catalog_ns *ns_find(const struct catalog *c, struct span name)
{
    return (struct catalog_ns *)tree_find(&c->namespaces, &name);
}

struct catalog_ns *catalog_find_or_add_namespace(struct catalog *c, struct span name)
{
    struct catalog_ns *ns = ns_find(c, name);
    struct span copy;
    if (ns)
        return ns;
    ns = new_named(c, sizeof(*ns), name, &copy);
    ns->name = copy;
    ns->services.type = &services;
    ns->dotted.type = &endings;
    ns->agents.type = &agents;
    ns->spellings.type = &spellings;
    ns->labels.type = &catalog_label_order;
    tree_insert(&c->namespaces, &name, &ns->node);
    return ns;
}

struct catalog_service *catalog_find_or_add_service(struct catalog *c, struct catalog_ns *ns,
                                                    struct span escaped_name)
{
    struct catalog_service *s = (struct catalog_service *)tree_find(&ns->services, &escaped_name);
    struct span copy;
    if (s)
        return s;
    s = new_named(c, sizeof(*s), escaped_name, &copy);
    s->key = copy;
    s->ns = ns;
    tree_insert(&ns->services, &escaped_name, &s->node);
    if (copy.len && memchr(copy.data, '.', copy.len))
        tree_insert(&ns->dotted, &escaped_name, &s->ending);
    return s;
}

void catalog_free_service_if_unused(struct catalog *c, struct catalog_service *s)
{
    if (s->instances.n || s->hidden.n || s->n_tombstones)
        return;
    catalog_remove_from_service_list_hash(c, s);
    tree_remove(&s->ns->services, &s->key);
    tree_remove(&s->ns->dotted, &s->key);
    mem_free(c->alloc, s, sizeof(*s) + s->key.len);
}

struct catalog_agent *catalog_find_or_add_agent(struct catalog *c, struct catalog_ns *ns,
                                                struct span address_or_name)
{
    struct catalog_agent *a = (struct catalog_agent *)tree_find(&ns->agents, &address_or_name);
    struct span copy;
    if (a)
        return a;
    a = new_named(c, sizeof(*a), address_or_name, &copy);
    a->text = copy;
    a->ns = ns;
    a->named = !catalog_parse_address(address_or_name, &a->address);
    tree_insert(&ns->agents, &address_or_name, &a->node);
    if (a->named)
        tree_insert(&ns->spellings, &address_or_name, &a->spelling);
    return a;
}

void catalog_free_agent_if_unused(struct catalog *c, struct catalog_agent *a)
{
    if (a->instances.n || a->itself || a->member)
        return;
    CHECK(!a->labels);
    tree_remove(&a->ns->agents, &a->text);
    if (a->named)
        tree_remove(&a->ns->spellings, &a->text);
    mem_free(c->alloc, a, sizeof(*a) + a->text.len);
}

/* ---- change notifications ---- */

static struct catalog_invalidated_query *touch(struct catalog *c, struct span ns,
                                               struct span service)
{
    struct catalog_invalidated_query t = { .ns = arena_copy(&c->touched_names, ns),
                                           .service = arena_copy(&c->touched_names, service) };
    VEC_PUSH(&c->touched, c->alloc, t);
    return &c->touched.items[c->touched.n - 1];
}

/* Returns the namespace's entry in the list of blocking queries to wake, adding it if needed. */
static struct catalog_invalidated_query *touch_ns(struct catalog *c, struct catalog_ns *ns)
{
    size_t i = ns->touched_at;
    if (i < c->touched.n && !c->touched.items[i].service.len &&
        span_equal(c->touched.items[i].ns, ns->name))
        return &c->touched.items[i];
    ns->touched_at = c->touched.n;
    return touch(c, ns->name, SPAN_NONE);
}

static void touch_service(struct catalog *c, struct catalog_service *s, int64_t revision)
{
    if (s->revision < revision)
        s->revision = revision;
    if (c->ready && s->touched != c->turn) {
        s->touched = c->turn;
        touch(c, s->ns->name, s->key);
    }
}

static void touch_nodes(struct catalog *c, struct catalog_ns *ns, int64_t revision)
{
    if (ns->newest < revision)
        ns->newest = revision;
    if (c->ready)
        touch_ns(c, ns)->nodes = true;
}

void catalog_wake_agent_queries(struct catalog *c, const struct catalog_agent *a)
{
    touch_nodes(c, a->ns, 0);
    for (size_t i = 0; i < a->instances.n; i++)
        touch_service(c, a->instances.items[i]->service, 0);
}

static void touch_missing(struct catalog *c, struct catalog_ns *ns, int64_t revision)
{
    if (ns->missing < revision)
        ns->missing = revision;
    if (c->ready)
        touch_ns(c, ns)->missing = true;
}

/* ---- one instance ---- */

struct instance_versions {
    const struct kv_version *record, *health, *maintenance;
    int64_t revision; /* the highest revision of the record, health and maintenance keys */
};

static struct catalog_instance *find_instance(const struct catalog_agent *a, struct span service,
                                              struct span id)
{
    if (!id.len)
        return a->itself;
    const struct catalog_instance *const *all;
    size_t n = catalog_find_instances_by_id(a, id, &all);
    for (size_t k = 0; k < n; k++)
        if (span_equal(all[k]->service->key, service))
            return (struct catalog_instance *)(uintptr_t)all[k];
    return NULL;
}

static void free_instance(struct catalog *c, struct catalog_instance *i)
{
    catalog_free_check_timers(c, i);
    catalog_tags_release(c, i->tags);
    c->n_instances -= i->record != NULL;
    mem_free(c->alloc, i, sizeof(*i) + i->id_len);
}

void catalog_instance_remove(struct catalog *c, struct catalog_instance *i)
{
    struct catalog_agent *a = i->agent;
    if (i->record)
        catalog_unindex_checks(c, i);
    catalog_remove_labels(c, i);
    /* Remove the instance from the index of IP addresses. Setting its address to a host name does
     * that, because host names are not indexed. */
    catalog_set_instance_address(c, i, &(struct catalog_address){ .host = CATALOG_HOST_NAME });
    if (i->service) {
        struct catalog_service *s = i->service;
        if (!i->hidden && !catalog_has_neighbors_tags(i))
            catalog_invalidate_service_list_hash(c, s);
        catalog_list_remove(&s->by_id, c->alloc, i, catalog_compare_by_id_and_agent);
        catalog_list_remove(i->hidden ? &s->hidden : &s->instances, c->alloc, i,
                            catalog_compare_by_agent);
        catalog_list_remove(&a->instances, c->alloc, i, catalog_compare_by_id);
        catalog_free_service_if_unused(c, s);
    } else {
        a->itself = NULL;
        catalog_agent_set_address(a, NULL);
    }
    catalog_free_agent_if_unused(c, a);
    free_instance(c, i);
}

/* True if the registration `r` uses only the name of the service `s`: its name and its Eureka VIP
 * addresses all equal the service's name, ignoring case.
 *
 * Returns false if the service's name contains a byte that needs escaping. Such a byte could be a
 * comma or a space, and a list of VIP addresses would then not be read as that one name. */
static bool has_only_service_name(const struct catalog_service *s, const struct catalog_record *r)
{
    if (catalog_compare_ignoring_case(r->name, s->key) != 0)
        return false;
    for (size_t k = 0; k < s->key.len; k++)
        if (!catalog_name_byte_needs_no_escaping(s->key.data[k]))
            return false;
    for (size_t k = 0; k < r->n_more; k++) {
        const struct catalog_pair *p = &r->more[k];
        if ((span_is(p->name, "vipAddress") || span_is(p->name, "secureVipAddress")) &&
            catalog_compare_ignoring_case(p->value, s->key) != 0)
            return false;
    }
    return true;
}

/* Updates the instance's cached fields, timers and indexes from its record `r`. Returns true if its
 * tags are unchanged. */
static bool index_record(struct catalog *c, struct catalog_instance *i,
                         const struct catalog_record *r, bool has_heartbeat)
{
    catalog_set_check_timers(c, i, r, has_heartbeat);
    const struct catalog_tags *before = i->tags;
    catalog_add_health_checks_to_index(c, i, r);
    i->tags = catalog_intern_tags(c, r->tags, r->n_tags);
    bool same_tags = i->tags == before;
    if (before)
        catalog_tags_release(c, before);
    i->port = r->port;
    i->passing = r->passing;
    i->warning = r->warning;
    struct catalog_address address = i->agent->address;
    if (r->address.len)
        (void)catalog_parse_address(r->address, &address);
    catalog_set_instance_address(c, i, &address);
    i->n_checks = (uint8_t)r->n_checks;
    i->own = CATALOG_PASSING;
    i->statuses = 0;
    i->ttls = i->open = 0;
    i->held = CATALOG_NOT_HELD;
    for (size_t k = 0; k < r->n_checks; k++) {
        i->statuses |= (uint64_t)r->checks[k].status << 2 * k;
        i->ttls |= (uint32_t)(r->checks[k].ttl_ms > 0) << k;
        i->open |= (uint32_t)catalog_must_store_next_probe_result(&r->checks[k]) << k;
        if (i->held < r->checks[k].held)
            i->held = (uint8_t)r->checks[k].held;
        if (i->own < r->checks[k].status)
            i->own = (uint8_t)r->checks[k].status;
    }
    if (i->maintenance && catalog_decode_maintenance(kv_value(i->maintenance), &c->spare, NULL))
        i->own = CATALOG_MAINTENANCE;
    i->earliest_expiry_ms = catalog_instance_earliest_expiry_ms(i, r);
    return same_tags;
}

static void place_instance(struct catalog *c, struct catalog_instance *i, struct catalog_service *s,
                           bool fresh, bool hidden)
{
    if (fresh) {
        catalog_list_add(&i->agent->instances, c->alloc, i, catalog_compare_by_id);
        catalog_list_add(&s->by_id, c->alloc, i, catalog_compare_by_id_and_agent);
    }
    if (!fresh && hidden == i->hidden)
        return;
    if (!fresh)
        catalog_list_remove(i->hidden ? &s->hidden : &s->instances, c->alloc, i,
                            catalog_compare_by_agent);
    i->hidden = hidden;
    catalog_list_add(hidden ? &s->hidden : &s->instances, c->alloc, i, catalog_compare_by_agent);
}

/* Raises the revision of the service `s` to at least that of `node`, the host of one of its
 * instances. Normally a change to a host raises the revisions of its services at once. But while
 * the index is rebuilt, a host can be loaded before its services. Those services miss that update,
 * and get it here. */
static void inherit_node_revisions(struct catalog *c, struct catalog_service *s,
                                   const struct catalog_instance *node)
{
    const struct kv_version *keys[] = { node->record, node->health, node->maintenance };
    for (size_t k = 0; k < CATALOG_KEY_KINDS; k++)
        if (keys[k] && !kv_version_is_standalone(keys[k]))
            touch_service(c, s, keys[k]->mod_revision);
}

/* Creates or updates the indexed instance from the current versions of its keys. */
static void set_instance(struct catalog *c, const struct catalog_key_parts *p,
                         const struct instance_versions *l, struct catalog_record *r)
{
    struct catalog_ns *ns = catalog_find_or_add_namespace(c, p->ns);
    struct catalog_agent *a = catalog_find_or_add_agent(c, ns, p->agent);
    struct catalog_service *s = p->id.len ? catalog_find_or_add_service(c, ns, p->service) : NULL;
    struct catalog_instance *i = find_instance(a, p->service, p->id);
    struct catalog_health h = { .hidden = false };
    bool fresh = !i;
    if (l->health)
        catalog_decode_health(kv_value(l->health), &c->spare, r, &h);
    if (fresh) {
        i = catalog_instance_new(c, a, s, p->id);
    } else {
        catalog_unindex_checks(c, i);
        catalog_remove_labels(c, i);
    }
    bool has_heartbeat = c->ready && !c->replays && i->record != l->record;
    bool had_record = i->record != NULL;
    c->n_instances += !had_record;
    i->record = l->record;
    i->health = l->health;
    i->maintenance = l->maintenance;
    bool same_tags = index_record(c, i, r, has_heartbeat);
    if (!s) {
        a->itself = i;
        catalog_agent_set_address(a, r);
        catalog_add_labels(c, i, r);
        return;
    }
    i->has_only_service_name = has_only_service_name(s, r);
    bool was_hidden = !fresh && i->hidden;
    place_instance(c, i, s, fresh, h.hidden);
    catalog_add_labels(c, i, r);
    /* Each service contributes a part to the service list hash. Recomputing a part is costly,
     * because it visits every instance. So invalidate this service's part only if its tags or its
     * visibility may have changed. */
    if (fresh ? h.hidden || !catalog_has_neighbors_tags(i)
              : !had_record || !same_tags || h.hidden != was_hidden)
        catalog_invalidate_service_list_hash(c, s);
    if (h.hidden || was_hidden)
        touch_missing(c, ns, h.hidden ? l->revision : 0);
    if (fresh && a->itself)
        inherit_node_revisions(c, s, a->itself);
    if (fresh)
        touch_service(c, s, catalog_host_deletion_revision(c, a));
}

/* ---- tombstones ---- */

static uint64_t id_hash(const struct catalog_key_parts *p)
{
    return catalog_stable_hash(
        p->id, catalog_stable_hash(p->agent, catalog_stable_hash(p->ns, p->ns.len)) + p->id.len);
}

static const struct kv_version *find_newest_tombstone(const struct catalog *c,
                                                      const struct catalog_key_parts *p)
{
    const struct catalog_tombstone *t = map_get(&c->last_tombstones, id_hash(p));
    struct catalog_key_parts at;
    bool same = t && catalog_parse_key(kv_key(t->record), CATALOG_SERVICES, &at) &&
                span_equal(at.ns, p->ns) && span_equal(at.agent, p->agent) &&
                span_equal(at.id, p->id);
    return same ? t->record : NULL;
}

struct span catalog_find_newest_tombstone_key(const struct catalog *c,
                                              const struct catalog_key_parts *p)
{
    const struct kv_version *record = find_newest_tombstone(c, p);
    return record ? kv_key(record) : SPAN_NONE;
}

int64_t catalog_host_deletion_revision(const struct catalog *c, const struct catalog_agent *a)
{
    struct catalog_key_parts host = { .ns = a->ns->name, .agent = a->text };
    const struct kv_version *record = find_newest_tombstone(c, &host);
    return record ? record->mod_revision : 0;
}

static void add_tombstone(struct catalog *c, const struct catalog_key_parts *p,
                          const struct kv_version *record)
{
    struct catalog_ns *ns = catalog_find_or_add_namespace(c, p->ns);
    if (tree_find(&c->tombstones, record))
        return;
    struct catalog_tombstone *t = mem_zero(c->alloc, sizeof(*t));
    t->record = record;
    t->ns = ns;
    t->service = p->id.len ? catalog_find_or_add_service(c, ns, p->service) : NULL;
    if (ns->buried < record->mod_revision)
        ns->buried = record->mod_revision;
    if (t->service) {
        t->service->n_tombstones++;
        if (t->service->buried < record->mod_revision)
            t->service->buried = record->mod_revision;
    }
    tree_insert(&c->tombstones, record, &t->node);
    t->id_hash = id_hash(p);
    const struct catalog_tombstone *last = map_get(&c->last_tombstones, t->id_hash);
    if (!last || last->record->mod_revision < record->mod_revision)
        map_set(&c->last_tombstones, t->id_hash, t);
    touch_missing(c, ns, record->mod_revision);
}

/* Removes the record's tombstone from the index. Returns false if the record is not a tombstone. */
static bool remove_tombstone(struct catalog *c, const struct kv_version *record)
{
    struct catalog_tombstone *t =
        (struct catalog_tombstone *)(record ? tree_remove(&c->tombstones, record) : NULL);
    if (!t)
        return false;
    if (map_get(&c->last_tombstones, t->id_hash) == t)
        map_remove(&c->last_tombstones, t->id_hash);
    if (t->service) {
        t->service->n_tombstones--;
        catalog_free_service_if_unused(c, t->service);
    }
    mem_free(c->alloc, t, sizeof(*t));
    return true;
}

/* ---- changes ---- */

static void touch_all(struct catalog *c, const struct catalog_key_parts *p, int64_t revision)
{
    struct catalog_ns *ns = catalog_find_or_add_namespace(c, p->ns);
    touch_nodes(c, ns, revision);
    if (p->id.len) {
        struct catalog_service *s = catalog_find_or_add_service(c, ns, p->service);
        touch_service(c, s, revision);
        catalog_free_service_if_unused(c, s);
        return;
    }
    struct catalog_agent *a = (struct catalog_agent *)tree_find(&ns->agents, &p->agent);
    for (uint32_t i = 0; a && i < a->instances.n; i++)
        touch_service(c, a->instances.items[i]->service, revision);
}

/* Returns the current version of one of an instance's keys, preferring an uncommitted value from
 * the overlay. Also updates *revision and the tombstone index, but only from committed values, so
 * that they are the same on every member. */
static const struct kv_version *read_version(struct catalog *c, const struct kv *kv,
                                             enum catalog_key_kind kind,
                                             const struct catalog_key_parts *p, int64_t *revision)
{
    struct span key = catalog_build_instance_store_key(catalog_prefixes[kind], p->ns, p->service,
                                                       p->agent, p->id, &c->spare);
    const struct kv_version *v = kv_get(kv, key, 0);
    if (v && v->mod_revision > *revision)
        *revision = v->mod_revision;
    if (v && kind == CATALOG_KEY_RECORD && catalog_is_tombstone(kv_value(v)))
        add_tombstone(c, p, v);
    return c->overlay.shadows.root ? catalog_get_key_from_overlay_or_store(c, kv, key) : v;
}

/* True if the service name in the record matches the one in its store key. A mismatch makes the
 * record invalid. Permissions are checked only on the key, so they would not cover the service that
 * the record names. */
static bool name_matches_key(struct catalog *c, const struct catalog_record *r,
                             const struct catalog_key_parts *p)
{
    return !r->name.len || !p->service.len ||
           span_equal(catalog_escape_name(r->name, &c->spare), p->service);
}

/* Reloads one instance into the index from its record, health and maintenance keys. If one of these
 * keys was just deleted, pass the deletion's revision as `revision`, because it cannot be read from
 * the keys that remain. */
static void refresh(struct catalog *c, const struct kv *kv, const struct catalog_key_parts *p,
                    int64_t revision)
{
    struct instance_versions l = { .revision = revision };
    struct catalog_record r;
    l.record = read_version(c, kv, CATALOG_KEY_RECORD, p, &l.revision);
    l.health = read_version(c, kv, CATALOG_KEY_HEALTH, p, &l.revision);
    l.maintenance = read_version(c, kv, CATALOG_KEY_MAINTENANCE, p, &l.revision);
    const struct catalog_ns *ns = ns_find(c, p->ns);
    struct catalog_agent *a = ns ? (struct catalog_agent *)tree_find(&ns->agents, &p->agent) : NULL;
    struct catalog_instance *i = a ? find_instance(a, p->service, p->id) : NULL;
    if (i && i->record == l.record && i->health == l.health && i->maintenance == l.maintenance)
        return;
    struct catalog_footprint before = catalog_footprint_of(c, p);
    if (l.record && catalog_decode_record(kv_value(l.record), &c->spare, &r) &&
        name_matches_key(c, &r, p)) {
        set_instance(c, p, &l, &r);
    } else if (i && i->record) {
        /* Read a->member before the removal, which may free `a`: an agent is freed with its last
         * instance unless it is a cluster member. */
        bool of_member = a->member != NULL;
        catalog_instance_remove(c, i);
        if (of_member)
            catalog_add_builtin_consul_service(c, a);
    }
    touch_all(c, p, l.revision);
    catalog_track_change(c, p, before, l.revision);
}

void catalog_reload_instance_from_store(struct catalog *c, const struct kv *kv,
                                        const struct catalog_key_parts *p)
{
    refresh(c, kv, p, 0);
    struct catalog_ns *ns = catalog_find_or_add_namespace(c, p->ns);
    touch_ns(c, ns)->lists = true;
    /* A provisional value may have hidden committed changes from catalog_track_change. */
    ns->untracked = ns->newest;
    arena_reset(&c->spare);
}

void catalog_clear_blocking_query_wake_list(struct catalog *c)
{
    c->touched.n = c->touched_hosts.n = 0;
    c->turn++;
    arena_reset(&c->touched_names);
}

static void list_changed(struct catalog *c, struct span name, const struct kv_version *now)
{
    struct span suffix = SPAN(CATALOG_FLOOR_SUFFIX);
    bool is_floor =
        name.len > suffix.len && span_equal(span_from(name, name.len - suffix.len), suffix);
    name.len -= is_floor ? suffix.len : 0;
    struct catalog_ns *ns = catalog_find_or_add_namespace(c, name);
    /* The namespace's "/floor" key is written only to set a minimum for the revisions that queries
     * report. It changes the content of no response, so do not wake any blocking query. */
    if (is_floor) {
        ns->floor = now->mod_revision;
        ns->newest = ns->floor > ns->newest ? ns->floor : ns->newest;
        return;
    }
    ns->list = now->mod_revision;
    ns->stored_hash = catalog_decode_service_list_hash(kv_value(now));
    if (c->ready)
        touch_ns(c, ns)->lists = true;
}

void catalog_apply_kv_changes(struct catalog *c, const struct kv *kv,
                              const struct kv_change *changes, size_t n)
{
    struct span lists = SPAN(CATALOG_LISTS);
    struct catalog_key_parts p;
    catalog_clear_blocking_query_wake_list(c);
    for (size_t i = 0; i < n; i++) {
        struct span key = kv_key(changes[i].now);
        if (span_starts(key, lists))
            list_changed(c, span_from(key, lists.len), changes[i].now);
        else if (span_is(key, CATALOG_PROBERS))
            catalog_reload_prober_list(c, kv);
        enum catalog_key_kind kind = catalog_classify_key(key, &p);
        if (kind == CATALOG_KEY_KINDS)
            continue;
        if (kind == CATALOG_KEY_RECORD && remove_tombstone(c, changes[i].replaced) &&
            changes[i].now->tombstone)
            continue; /* Purging a tombstone does not affect any query. */
        refresh(c, kv, &p, changes[i].now->mod_revision);
        arena_reset(&c->spare);
    }
}

size_t catalog_get_blocking_queries_to_wake(const struct catalog *c,
                                            const struct catalog_invalidated_query **out)
{
    *out = c->touched.items;
    return c->touched.n;
}

/* ---- open and close ---- */

struct catalog *catalog_open(struct alloc *alloc)
{
    struct catalog *c = mem_zero(alloc, sizeof(*c));
    c->alloc = alloc;
    c->namespaces.type = &namespaces;
    c->tombstones.type = &tombstones;
    map_open(&c->last_tombstones, alloc);
    catalog_overlay_open(c);
    map_open(&c->named, alloc);
    map_open(&c->addressed, alloc);
    arena_open(&c->touched_names, alloc);
    arena_open(&c->spare, alloc);
    buf_open(&c->at, alloc);
    c->ready = true;
    return c;
}

static void free_agent(struct tree_node *node, void *context)
{
    struct catalog_agent *a = (struct catalog_agent *)node;
    struct catalog *c = context;
    for (uint32_t i = 0; i < a->instances.n; i++)
        free_instance(c, a->instances.items[i]);
    if (a->itself)
        free_instance(c, a->itself);
    catalog_list_close(&a->instances, c->alloc);
    mem_free(c->alloc, a, sizeof(*a) + a->text.len);
}

static void free_service(struct tree_node *node, void *context)
{
    struct catalog_service *s = (struct catalog_service *)node;
    struct catalog *c = context;
    catalog_list_close(&s->instances, c->alloc);
    catalog_list_close(&s->hidden, c->alloc);
    catalog_list_close(&s->by_id, c->alloc);
    mem_free(c->alloc, s, sizeof(*s) + s->key.len);
}

static void free_tombstone(struct tree_node *node, void *context)
{
    struct catalog *c = context;
    mem_free(c->alloc, node, sizeof(struct catalog_tombstone));
}

static void free_ns(struct tree_node *node, void *context)
{
    struct catalog_ns *ns = (struct catalog_ns *)node;
    struct catalog *c = context;
    catalog_free_labels(c, ns);
    tree_walk(&ns->agents, free_agent, c);
    tree_walk(&ns->services, free_service, c);
    mem_free(c->alloc, ns, sizeof(*ns) + ns->name.len);
}

/* Empties the index. It must not dereference store versions, which may already be freed. */
static void clear(struct catalog *c)
{
    tree_walk(&c->tombstones, free_tombstone, c);
    tree_walk(&c->namespaces, free_ns, c);
    CHECK(c->n_instances == 0);
    c->tombstones.root = c->namespaces.root = NULL;
    map_close(&c->last_tombstones);
    map_open(&c->last_tombstones, c->alloc);
    catalog_tags_close(c);
    catalog_free_check_and_address_indexes(c);
    map_open(&c->named, c->alloc);
    map_open(&c->addressed, c->alloc);
    c->touched.n = c->touched_hosts.n = 0;
    c->stale.n = 0;
}

void catalog_close(struct catalog *c)
{
    clear(c);
    catalog_free_cluster_members(c);
    catalog_overlay_close(c);
    map_close(&c->last_tombstones);
    map_close(&c->named);
    map_close(&c->addressed);
    VEC_CLOSE(&c->touched, c->alloc);
    VEC_CLOSE(&c->touched_hosts, c->alloc);
    VEC_CLOSE(&c->dues[false].v, c->alloc);
    VEC_CLOSE(&c->dues[true].v, c->alloc);
    VEC_CLOSE(&c->stale, c->alloc);
    arena_close(&c->touched_names);
    arena_close(&c->spare);
    buf_close(&c->at);
    mem_free(c->alloc, c, sizeof(*c));
}

/* ---- rebuilding ---- */

void catalog_begin_rebuild(struct catalog *c)
{
    clear(c);
    c->ready = false;
    catalog_reindex_cluster_members(c);
    buf_reset(&c->at);
    buf_text(&c->at, CATALOG_SERVICES);
}

bool catalog_is_ready(const struct catalog *c)
{
    return c->ready;
}

/* Indexes the next `budget` keys of the store. One range scan covers both the instance records and
 * the stored hashes of the service lists, because their key prefixes are adjacent. */
bool catalog_rebuild_step(struct catalog *c, const struct kv *kv, size_t budget)
{
    struct span end = kv_prefix_end(SPAN(CATALOG_LISTS), &c->spare), lists = SPAN(CATALOG_LISTS);
    struct kv_page page;
    struct catalog_key_parts p;
    if (c->ready)
        return false;
    CHECK(kv_page(kv, buf_all(&c->at), end, kv_revision(kv), budget, &c->spare, &page) == ERR_OK);
    for (size_t i = 0; i < page.n; i++) {
        struct span key = kv_key(page.items[i]);
        if (catalog_parse_key(key, CATALOG_SERVICES, &p))
            refresh(c, kv, &p, 0);
        else if (span_starts(key, lists))
            list_changed(c, span_from(key, lists.len), page.items[i]);
    }
    buf_reset(&c->at);
    buf_span(&c->at, page.next);
    c->ready = page.over;
    if (c->ready)
        catalog_reload_prober_list(c, kv);
    arena_reset(&c->spare);
    return !c->ready;
}
