/* The overlay holds service registry values that were accepted without a quorum and are not
 * committed yet. The code calls them shadows, because they hide the stored values from the
 * catalog's index and its transaction builders.
 *
 * A transaction that was built from a shadow must never commit. It therefore gets a compare that
 * always fails, against a revision that no key can have. */
#include "base/check.h"
#include "base/format.h"
#include "core/catalog/catalog_int.h"

/* The blocking index of a service or namespace that has provisional writes. `shadows` is the number
 * of values that those writes have in the overlay. */
struct mark {
    size_t shadows;
    uint64_t index;   /* the blocking-query index when the uncommitted values last changed */
    int64_t revision; /* the namespace's newest revision at the last uncommitted write */
    /* Counts the provisional values removed since the last provisional write, up to REMOVALS_MAX.
     * The count is added to the blocking index, so that each removal raises the index. */
    uint8_t removals;
};

/* The lowest blocking index that a service or namespace may still report. A provisional write
 * raises the blocking index, and may later be dropped instead of committed. This floor then keeps
 * the index from decreasing. */
struct index_floor {
    uint64_t index;
    int64_t revision; /* The namespace's newest revision at the time when `index` was set. */
    size_t ns_len, service_len;
    uint8_t names[]; /* the escaped namespace, followed by the service */
};

struct history_entry {
    struct tree_node node;
    struct kv_version *version;
    unsigned age_periods;
};

enum { HISTORY_BYTES_MAX = 32 << 20 };
enum { INDEX_SHIFT = CATALOG_INDEX_SHIFT };
enum { REMOVALS_MAX = (1 << INDEX_SHIFT) - 2 };
enum { INDEXES_PER_MEMBER = 16 };

static int compare(const void *key, const struct tree_node *node)
{
    const struct catalog_overlay_entry *s = (const struct catalog_overlay_entry *)node;
    return span_compare(*(const struct span *)key, kv_key(s->version));
}

static struct limit_usage add_usage(struct limit_usage a, struct limit_usage b)
{
    return (struct limit_usage){ a.keys + b.keys, a.bytes + b.bytes };
}

static struct limit_usage subtree_growth(const struct tree_node *node)
{
    return node ? ((const struct catalog_overlay_entry *)node)->subtree_growth
                : (struct limit_usage){ 0 };
}

static void sum_growth(struct tree_node *node)
{
    struct catalog_overlay_entry *s = (struct catalog_overlay_entry *)node;
    s->subtree_growth = add_usage(
        s->growth, add_usage(subtree_growth(node->child[0]), subtree_growth(node->child[1])));
}

static const struct tree_type shadows = { .compare = compare, .update = sum_growth };

static int compare_history(const void *key, const struct tree_node *node)
{
    const struct history_entry *h = (const struct history_entry *)node;
    return span_compare(*(const struct span *)key, kv_key(h->version));
}

static const struct tree_type history = { .compare = compare_history };

void catalog_overlay_open(struct catalog *c)
{
    c->overlay.history.type = &history;
    c->overlay.shadows.type = &shadows;
    map_open(&c->overlay.marks, c->alloc);
    map_open(&c->overlay.floors, c->alloc);
}

static void close_floors(struct catalog *c)
{
    for (size_t i = 0; i < c->overlay.floors.cap; i++) {
        struct index_floor *f = c->overlay.floors.slots[i].value;
        if (f)
            mem_free(c->alloc, f, sizeof(*f) + f->ns_len + f->service_len);
    }
    map_close(&c->overlay.floors);
}

void catalog_overlay_close(struct catalog *c)
{
    CHECK(!c->overlay.shadows.root && !c->overlay.retired.n);
    CHECK(!c->overlay.marks.n);
    catalog_expire_history(c, 0);
    map_close(&c->overlay.marks);
    close_floors(c);
    VEC_CLOSE(&c->overlay.retired, c->alloc);
}

const struct kv_version *catalog_get_key_from_overlay_or_store(const struct catalog *c,
                                                               const struct kv *kv, struct span key)
{
    const struct catalog_overlay_entry *s =
        (struct catalog_overlay_entry *)tree_find(&c->overlay.shadows, &key);
    if (!s)
        return kv_get(kv, key, 0);
    return s->version->value_size ? s->version : NULL;
}

bool catalog_instance_has_uncommitted_writes(const struct catalog_instance *i)
{
    return kv_version_is_standalone(i->record) || kv_version_is_standalone(i->health) ||
           kv_version_is_standalone(i->maintenance);
}

/* ---- quotas ---- */

/* Returns how many keys and bytes the store gains if `value` replaces `old`. `old` is NULL for a
 * new key, and `value` is empty for a deletion. */
static struct limit_usage growth_of(struct span key, const struct kv_version *old,
                                    struct span value)
{
    int64_t keys = (value.len > 0) - (old != NULL);
    int64_t value_bytes = (int64_t)value.len - (old ? (int64_t)old->value_size : 0);
    return (struct limit_usage){ keys, keys * (int64_t)key.len + value_bytes };
}

/* Returns how many keys and bytes the store would gain from the uncommitted values whose keys sort
 * before `prefix`. If `inclusive` is set, keys that begin with `prefix` count too. */
static struct limit_usage growth_up_to(const struct catalog *c, struct span prefix, bool inclusive)
{
    struct limit_usage sum = { 0 };
    for (const struct tree_node *node = c->overlay.shadows.root; node;) {
        const struct catalog_overlay_entry *s = (const struct catalog_overlay_entry *)node;
        struct span key = kv_key(s->version);
        bool counts = span_starts(key, prefix) ? inclusive : span_compare(key, prefix) < 0;
        if (counts)
            sum = add_usage(sum, add_usage(s->growth, subtree_growth(node->child[0])));
        node = node->child[counts];
    }
    return sum;
}

static struct limit_usage growth_of_prefix(const void *catalog, struct span prefix)
{
    struct limit_usage before = growth_up_to(catalog, prefix, false);
    struct limit_usage through = growth_up_to(catalog, prefix, true);
    return (struct limit_usage){ through.keys - before.keys, through.bytes - before.bytes };
}

enum err catalog_check_quotas(const struct catalog *c, const struct kv *kv, const struct txn *t,
                              struct limit_table *limits)
{
    for (const struct kv_op *op = t->ops; op < t->ops + t->n_ops; op++) {
        bool puts = op->type == KV_OP_PUT;
        struct span key = puts ? op->put.key : op->del.key;
        struct limit_usage more = growth_of(key, catalog_get_key_from_overlay_or_store(c, kv, key),
                                            puts ? op->put.value : SPAN_NONE);
        limit_plan(limits, key, more.keys, more.bytes);
    }
    return limit_admit_with_pending(limits, growth_of_prefix, c);
}

/* ---- tracking which responses include uncommitted values ---- */

#define ALL_SERVICES SPAN("/") /* stands for the whole namespace; no service has this key */

static uint64_t mark_key(struct span ns, struct span service)
{
    return catalog_stable_hash(service, catalog_stable_hash(ns, ns.len));
}

/* Returns the X-Consul-Index of a response that combines committed data at `revision` with
 * provisional writes.
 *
 * Without provisional writes, revision R has index(R) = R << INDEX_SHIFT. If R was committed after
 * the last provisional write, the result lies between index(R-1) and index(R):
 * - It must be above index(R-1), because another member may already have given the client that
 *   index, together with older data.
 * - It must be below index(R), so that the index can rise to index(R) when the provisional writes
 *   are gone. */
static uint64_t mark_index(const struct mark *m, int64_t revision)
{
    if (revision <= m->revision)
        return m->index;
    uint64_t counted = m->index + (uint64_t)(revision - m->revision);
    uint64_t below = ((uint64_t)(revision - 1) << INDEX_SHIFT) + 1 + m->removals;
    return counted > below ? counted : below;
}

static void set_floor(struct catalog *c, struct span ns, struct span service, uint64_t index,
                      int64_t newest)
{
    uint64_t key = mark_key(ns, service);
    struct index_floor *f = map_get(&c->overlay.floors, key);
    if (!f) {
        f = mem_zero(c->alloc, sizeof(*f) + ns.len + service.len);
        f->ns_len = ns.len;
        f->service_len = service.len;
        memcpy(f->names, ns.data, ns.len);
        if (service.len)
            memcpy(f->names + ns.len, service.data, service.len);
        map_set(&c->overlay.floors, key, f);
    }
    f->index = index;
    f->revision = newest;
    if (c->overlay.index < index)
        c->overlay.index = index;
}

/* Raises the blocking indexes of the key's service and namespace after a provisional write is added
 * or removed. `more` is the change in the number of provisional values.
 *
 * A revision's blocking index is the revision shifted left by INDEX_SHIFT, which leaves unused
 * indexes between two revisions. A provisional write has no revision, so it takes one of the unused
 * indexes after the current revision. The next commit then has a higher index. Each member starts
 * at its own offset among the unused indexes, so that members with different provisional writes
 * report different indexes. */
static void mark(struct catalog *c, struct span key, int more)
{
    struct catalog_key_parts p;
    CHECK(catalog_classify_key(key, &p) != CATALOG_KEY_KINDS);
    const uint64_t keys[] = { mark_key(p.ns, ALL_SERVICES), mark_key(p.ns, p.service) };
    const struct catalog_ns *in = catalog_find_or_add_namespace(c, p.ns);
    int64_t newest = in->newest > in->list ? in->newest : in->list;
    newest = newest ? newest : 1;
    uint64_t lowest =
        ((uint64_t)newest << INDEX_SHIFT) + (uint64_t)c->overlay.place * INDEXES_PER_MEMBER;
    if (more >= 0 && c->overlay.index < lowest)
        c->overlay.index = lowest;
    c->overlay.index++;
    /* Update the blocking index of the namespace (i = 0), and then of the service (i = 1).
     *
     * While a host has provisional changes to its own checks or maintenance, queries on a service
     * report the namespace's index instead of the service's. When those changes are gone, the
     * queries report the service's index again, which could be lower. A reported index must not
     * drop, so the namespace's index is saved in `highest` and becomes the minimum for these
     * queries. */
    uint64_t highest = 0;
    for (int i = 0; i < 2; i++) {
        struct mark *m = map_get(&c->overlay.marks, keys[i]);
        if (!m)
            map_set(&c->overlay.marks, keys[i], m = mem_zero(c->alloc, sizeof(*m)));
        CHECK(more > 0 || m->shadows > 0);
        m->shadows += (size_t)more;
        m->index = more >= 0 ? c->overlay.index : m->index + 1;
        m->revision = more >= 0 ? newest : m->revision;
        m->removals = more >= 0 ? 0 : (uint8_t)(m->removals + (m->removals < REMOVALS_MAX));
        if (!i)
            highest = mark_index(m, in->newest);
        if (m->shadows)
            continue;
        set_floor(c, p.ns, i ? p.service : ALL_SERVICES, i && p.service.len ? m->index : highest,
                  newest);
        mem_free(c->alloc, map_remove(&c->overlay.marks, keys[i]), sizeof(*m));
    }
}

/* Returns a service's key in overlay.marks, the map of blocking indexes for provisional writes. An
 * empty `service` stands for the whole namespace. */
static uint64_t query_key(const struct catalog_ns *in, struct span service)
{
    uint8_t bytes[3 * CATALOG_NAME_MAX];
    CHECK(service.len <= CATALOG_NAME_MAX);
    return mark_key(in->name, service.len ? span_of(bytes, catalog_escape_name_into(service, bytes))
                                          : ALL_SERVICES);
}

/* Returns the blocking-query index of a service that is affected by uncommitted writes, or 0 if no
 * such write affects it. */
static uint64_t index_of_uncommitted_writes(const struct catalog *c, struct span ns,
                                            struct span service)
{
    const struct catalog_ns *in = c->overlay.marks.n ? catalog_find_namespace(c, ns) : NULL;
    if (!in || service.len > CATALOG_NAME_MAX)
        return 0;
    /* A host's own checks and maintenance mode can affect any service. So if one of them has an
     * uncommitted write, use the X-Consul-Index of the whole namespace instead of the service's. */
    bool whole = map_get(&c->overlay.marks, mark_key(in->name, SPAN_NONE));
    const struct mark *m = map_get(&c->overlay.marks, query_key(in, whole ? SPAN_NONE : service));
    if (!m)
        return 0;
    return mark_index(m, service.len ? catalog_service_revision(c, ns, service) : in->newest);
}

/* Returns the lowest blocking index that a response at `revision` may report. This is the saved
 * minimum, f->index, plus 1 for each revision since f->revision.
 *
 * The index is normally revision * 256. But more than 255 provisional writes can push f->index so
 * high that the normal index stays below it for the next few revisions. Reporting just f->index
 * would then hide those commits from blocking queries. Adding 1 per revision makes every commit
 * raise the index. */
static uint64_t floor_index(const struct index_floor *f, int64_t revision)
{
    return f->index + (uint64_t)(revision > f->revision ? revision - f->revision : 0);
}

uint64_t catalog_blocking_query_index(const struct catalog *c, struct span ns, struct span service,
                                      int64_t revision)
{
    uint64_t index = index_of_uncommitted_writes(c, ns, service);
    if (index)
        return index;
    index = (uint64_t)revision << INDEX_SHIFT;
    const struct catalog_ns *in = c->overlay.floors.n ? catalog_find_namespace(c, ns) : NULL;
    if (!in || service.len > CATALOG_NAME_MAX)
        return index;
    const uint64_t keys[] = { query_key(in, service), mark_key(in->name, SPAN_NONE) };
    for (int i = 0; i < 2; i++) {
        const struct index_floor *f = map_get(&c->overlay.floors, keys[i]);
        if (f && floor_index(f, revision) > index)
            index = floor_index(f, revision);
    }
    return index;
}

/* ---- raising other members' blocking-query indexes to catch up with this member's ---- */

static bool floor_is_ahead(const struct index_floor *f, int64_t revision)
{
    return floor_index(f, revision) > (uint64_t)revision << INDEX_SHIFT;
}

/* Returns the lowest revision that a group of blocking queries can report. The group depends on
 * `service`:
 * - a service name: the queries on that service;
 * - empty: all per-service queries;
 * - ALL_SERVICES: the namespace-wide queries, except for the list of services. */
static int64_t lowest_revision(const struct catalog_ns *in, struct span service)
{
    if (span_equal(service, ALL_SERVICES))
        return in->newest;
    return service.len ? catalog_escaped_service_revision(in, service) : in->floor;
}

void catalog_add_blocking_index_bump_to_txn(struct span ns, struct txn *out)
{
    struct buf empty;
    buf_open(&empty, out->arena->alloc);
    txn_put(out, ARENA_JOIN(out->arena, SPAN(CATALOG_LISTS), ns, SPAN(CATALOG_FLOOR_SUFFIX)),
            &empty);
}

int64_t catalog_min_blocking_query_revision(const struct catalog *c, struct span ns)
{
    const struct catalog_ns *in = catalog_find_namespace(c, ns);
    return in ? in->floor : 0;
}

void catalog_build_index_sync_txn(struct catalog *c, struct txn *out)
{
    const struct catalog_ns *lagging = NULL;
    if (!c->overlay.floors.n)
        return;
    for (size_t i = 0; i < c->overlay.floors.cap && out->n_ops < TXN_MAX - 1; i++) {
        const struct index_floor *f = c->overlay.floors.slots[i].value;
        if (!f)
            continue;
        struct span ns = span_of(f->names, f->ns_len);
        struct span service = span_of(f->names + f->ns_len, f->service_len);
        if (map_get(&c->overlay.marks, mark_key(ns, ALL_SERVICES)))
            continue;
        const struct catalog_ns *in = catalog_find_or_add_namespace(c, ns);
        /* Raise the X-Consul-Index of the list of services on all members. That index comes from
         * the revision of the key that stores the service list hash. So rewrite that key, with its
         * value unchanged. If the stored hash is outdated, the leader corrects it later. */
        if (span_equal(service, ALL_SERVICES) && floor_is_ahead(f, in->list))
            catalog_add_service_list_hash_to_txn(in, in->stored_hash, out);
        if (floor_is_ahead(f, lowest_revision(in, service)))
            lagging = in;
    }
    /* Raise the namespace's blocking indexes on all members by writing its "/floor" key. The key's
     * new revision becomes the minimum that queries report. Each call does this for at most one
     * namespace. */
    if (lagging)
        catalog_add_blocking_index_bump_to_txn(lagging->name, out);
    if (!out->n_ops && !c->overlay.marks.n) {
        close_floors(c);
        map_open(&c->overlay.floors, c->alloc);
    }
}

/* ---- recent uncommitted values, for Eureka's delta queries ---- */

static size_t history_size(const struct kv_version *v)
{
    return sizeof(struct history_entry) + sizeof(*v) + kv_key(v).len + v->value_size;
}

static void remove_from_history(struct catalog *c, struct history_entry *h)
{
    struct span key = kv_key(h->version);
    tree_remove(&c->overlay.history, &key);
    c->overlay.history_bytes -= history_size(h->version);
    kv_free_standalone_version(c->alloc, h->version);
    mem_free(c->alloc, h, sizeof(*h));
}

/* Saves `v` in the overlay's history as the most recent uncommitted value of its key, and takes
 * ownership of `v`. A tombstone does not replace a saved registration, because the registration is
 * needed to report which instance was removed. */
static void move_to_history(struct catalog *c, struct kv_version *v)
{
    struct span key = kv_key(v);
    struct history_entry *h = (struct history_entry *)tree_find(&c->overlay.history, &key);
    if (h)
        h->age_periods = 0;
    if ((h && catalog_is_tombstone(kv_value(v))) ||
        c->overlay.history_bytes + history_size(v) > HISTORY_BYTES_MAX) {
        kv_free_standalone_version(c->alloc, v);
        return;
    }
    if (h)
        remove_from_history(c, h);
    h = mem_zero(c->alloc, sizeof(*h));
    h->version = v;
    c->overlay.history_bytes += history_size(v);
    tree_insert(&c->overlay.history, &key, &h->node);
}

void catalog_expire_history(struct catalog *c, unsigned periods)
{
    VEC(struct history_entry *) expired = { 0 };
    struct tree_path path;
    tree_path_open(&c->overlay.history, &path);
    for (struct history_entry *h; (h = (struct history_entry *)tree_path_next(&path));)
        if (++h->age_periods >= periods)
            VEC_PUSH(&expired, c->alloc, h);
    for (size_t i = 0; i < expired.n; i++)
        remove_from_history(c, expired.items[i]);
    VEC_CLOSE(&expired, c->alloc);
}

size_t catalog_provisional_value_history_bytes(const struct catalog *c)
{
    return c->overlay.history_bytes;
}

static void visit_value(const struct kv_version *v, catalog_uncommitted_visit *visit, void *context)
{
    struct catalog_key_parts p;
    enum catalog_key_kind kind = catalog_classify_key(kv_key(v), &p);
    CHECK(kind != CATALOG_KEY_KINDS);
    visit(context, &p, kind == CATALOG_KEY_RECORD ? v : NULL);
}

void catalog_visit_provisional_value_history(const struct catalog *c,
                                             catalog_uncommitted_visit *visit, void *context)
{
    struct tree_path path;
    tree_path_open(&c->overlay.history, &path);
    for (const struct tree_node *node; (node = tree_path_next(&path));)
        visit_value(((const struct history_entry *)node)->version, visit, context);
    tree_path_open(&c->overlay.shadows, &path);
    for (const struct tree_node *node; (node = tree_path_next(&path));)
        visit_value(((const struct catalog_overlay_entry *)node)->version, visit, context);
}

/* ---- changing the overlay ---- */

struct catalog_overlay_entry *catalog_overlay_put_uncommitted_value(
    struct catalog *c, const struct catalog_write_context *context,
    struct catalog_overlay_entry **list, struct span key, struct span value)
{
    /* If the key already has an entry, take it out of the tree. Inserting it again at the end of
     * this function recomputes subtree_growth in its ancestors. */
    struct catalog_overlay_entry *s =
        (struct catalog_overlay_entry *)tree_remove(&c->overlay.shadows, &key);
    const struct kv_version *stored = kv_get(context->kv, key, 0);
    int64_t next = kv_revision(context->kv) + 1;
    struct kv_version *v = kv_alloc_standalone_version(
        c->alloc, key, value, next, stored ? kv_create_revision(stored) : next, context->now_ms);
    mark(c, key, !s);
    if (s) {
        VEC_PUSH(&c->overlay.retired, c->alloc, s->version);
    } else {
        s = mem_zero(c->alloc, sizeof(*s));
        s->next = *list;
        *list = s;
    }
    s->version = v;
    s->growth = growth_of(key, stored, value);
    tree_insert(&c->overlay.shadows, &key, &s->node);
    return s;
}

static void refresh(struct catalog *c, const struct kv *kv, const struct kv_version *v)
{
    struct catalog_key_parts p;
    CHECK(catalog_classify_key(kv_key(v), &p) != CATALOG_KEY_KINDS);
    if (kv)
        catalog_reload_instance_from_store(c, kv, &p);
}

void catalog_reindex_uncommitted_values(struct catalog *c, const struct kv *kv,
                                        const struct catalog_overlay_entry *list)
{
    for (; list; list = list->next)
        refresh(c, kv, list->version);
    for (size_t i = 0; i < c->overlay.retired.n; i++)
        refresh(c, kv, c->overlay.retired.items[i]);
    for (size_t i = 0; i < c->overlay.retired.n; i++)
        move_to_history(c, c->overlay.retired.items[i]);
    c->overlay.retired.n = 0;
}

void catalog_clear_overlay(struct catalog *c, const struct kv *kv,
                           struct catalog_overlay_entry **list)
{
    while (*list) {
        struct catalog_overlay_entry *s = *list;
        struct span key = kv_key(s->version);
        *list = s->next;
        const struct tree_node *removed = tree_remove(&c->overlay.shadows, &key);
        CHECK(removed == &s->node);
        mark(c, key, -1);
        VEC_PUSH(&c->overlay.retired, c->alloc, s->version);
        mem_free(c->alloc, s, sizeof(*s));
    }
    catalog_reindex_uncommitted_values(c, kv, NULL);
}
