/* Shares service catalogs between regions. Publishes each local service in keys called pieces,
 * which hold about 64 instances each. Also keeps local copies of the other regions' catalogs, and
 * chooses a region for failover. */
#include "core/catalog/regions.h"
#include "base/check.h"
#include "base/crc.h"
#include "base/format.h"
#include "base/number.h"
#include "base/take.h"
#include "core/catalog/catalog_int.h"

enum { PIECE_VERSION = 1 };

/* ---- keys ---- */

static bool take_segment(struct span *key, struct span *out)
{
    const uint8_t *slash = key->len ? memchr(key->data, '/', key->len) : NULL;
    if (!slash)
        return false;
    *out = span_of(key->data, (size_t)(slash - key->data));
    *key = span_from(*key, out->len + 1);
    return out->len > 0 && out->len <= 3 * CATALOG_NAME_MAX;
}

bool catalog_parse_exported_service_key(struct span key, struct catalog_chunk_id *out)
{
    int64_t number;
    if (!span_starts(key, SPAN(CATALOG_PIECES)))
        return false;
    key = span_from(key, sizeof(CATALOG_PIECES) - 1);
    if (!take_segment(&key, &out->region) || !take_segment(&key, &out->ns) ||
        !take_segment(&key, &out->service) || !number_read(key, &number))
        return false;
    out->number = (uint32_t)number;
    return number < CATALOG_PIECES_MAX;
}

static struct span piece_key(const struct catalog_chunk_id *p, uint32_t number, struct arena *arena)
{
    char text[NUMBER_TEXT_MAX];
    struct span digits = span_of(text, number_text(number, text));
    return catalog_build_instance_store_key(CATALOG_PIECES, p->region, p->ns, p->service, digits,
                                            arena);
}

/* ---- publishing ---- */

static void write_entry(struct span agent, struct span id, enum catalog_status status,
                        struct catalog_record *r, struct buf *out)
{
    struct buf record;
    r->n_checks = 0;
    buf_open(&record, out->alloc);
    catalog_encode_record(r, &record);
    buf_sized(out, agent);
    buf_sized(out, id);
    buf_u8(out, (uint8_t)status);
    buf_sized(out, buf_all(&record));
    buf_close(&record);
}

static void write_instance(const struct catalog_instance *i, struct arena *scratch, struct buf *out)
{
    struct catalog_record r, host;
    catalog_read_instance_record(i, scratch, &r);
    /* Fill in a missing instance address from the node. Regions on older releases cannot do that
     * themselves, because they ignore the node records that we publish. */
    if (!r.address.len && i->agent->named) {
        catalog_read_agent_record(i->agent, scratch, &host);
        r.address = host.address;
    }
    write_entry(i->agent->text, catalog_instance_id(i), catalog_instance_status(i), &r, out);
}

/* Encodes a node for other regions. The node's health is left out, because the published status of
 * each of its instances already reflects it. */
static void write_node(const struct catalog_agent *a, struct arena *scratch, struct buf *out)
{
    struct catalog_record r;
    catalog_read_agent_record(a, scratch, &r);
    r.name = a->member ? a->member->name : SPAN_NONE;
    write_entry(a->text, SPAN_NONE, CATALOG_PASSING, &r, out);
}

/* Returns how many store keys (pieces) are needed to publish the service to other regions, or 0 if
 * it has no instance.
 *
 * The number is a power of two and never shrinks while the service exists. So when it grows, an
 * instance either stays in its piece or moves to a higher-numbered one. The higher pieces are
 * written first, so a moving instance appears in its new piece before it leaves the old one. Other
 * regions therefore never miss it. */
static uint32_t count_pieces(const struct catalog_service *s, const struct kv *kv,
                             const struct catalog_chunk_id *of, struct arena *arena)
{
    size_t instances = 0, bytes = 0;
    uint32_t n = CATALOG_PIECES_MAX;
    for (uint32_t i = 0; s && i < s->instances.n; i++) {
        const struct kv_version *record = s->instances.items[i]->record;
        const struct catalog_instance *node = s->instances.items[i]->agent->itself;
        instances += record != NULL;
        bytes += record ? record->value_size + (node ? node->record->value_size : 0) : 0;
    }
    while (n > 1 && instances <= (size_t)n / 2 * CATALOG_PIECE_INSTANCES &&
           bytes <= (size_t)n / 2 * CATALOG_PIECE_BYTES &&
           !kv_get(kv, piece_key(of, n - 1, arena), 0))
        n /= 2;
    return instances ? n : 0;
}

static void fill_pieces(const struct catalog_service *s, struct buf *pieces, uint32_t n,
                        struct arena *arena)
{
    const struct catalog_agent **last = ARENA_ARRAY(arena, const struct catalog_agent *, n);
    struct arena scratch;
    arena_open(&scratch, arena->alloc);
    for (uint32_t k = 0; k < n; k++) {
        buf_open(&pieces[k], arena->alloc);
        buf_u8(&pieces[k], PIECE_VERSION);
    }
    for (int nodes = 0; nodes < 2; nodes++)
        for (uint32_t k = 0; k < s->instances.n; k++) {
            const struct catalog_instance *i = s->instances.items[k];
            struct span id = catalog_instance_id(i), agent = i->agent->text;
            uint32_t at = crc32c(crc32c(0, agent.data, agent.len), id.data, id.len) & (n - 1);
            if (i->record && !nodes) {
                write_instance(i, &scratch, &pieces[at]);
            } else if (i->record && last[at] != i->agent) {
                /* Each piece (one published store key) also lists the nodes of its instances,
                 * without duplicates. Instances are sorted by node, so a duplicate could only be
                 * the node that was last written to this piece. */
                write_node(i->agent, &scratch, &pieces[at]);
                last[at] = i->agent;
            }
            arena_reset(&scratch);
        }
    arena_close(&scratch);
}

size_t catalog_build_publish_ops(const struct catalog *c, const struct kv *kv,
                                 const struct catalog_chunk_id *service, struct arena *arena,
                                 struct kv_op **out)
{
    const struct catalog_ns *ns =
        (const struct catalog_ns *)tree_find(&c->namespaces, &service->ns);
    const struct catalog_service *s =
        ns ? (const struct catalog_service *)tree_find(&ns->services, &service->service) : NULL;
    uint32_t n = count_pieces(s, kv, service, arena);
    struct kv_op *ops = *out = ARENA_ARRAY(arena, struct kv_op, n + 1);
    size_t count = 0;
    if (!n) {
        ops->type = KV_OP_DELETE;
        ops->del.key = catalog_build_instance_store_key(
            CATALOG_PIECES, service->region, service->ns, service->service, SPAN(""), arena);
        ops->del.range_end = kv_prefix_end(ops->del.key, arena);
        return kv_count(kv, ops->del.key, ops->del.range_end) > 0;
    }
    struct buf *pieces = ARENA_ARRAY(arena, struct buf, n);
    fill_pieces(s, pieces, n, arena);
    while (n-- > 0) {
        struct span key = piece_key(service, n, arena), value = buf_all(&pieces[n]);
        const struct kv_version *old = kv_get(kv, key, 0);
        if (!old || !span_equal(kv_value(old), value))
            ops[count++] =
                (struct kv_op){ .type = KV_OP_PUT,
                                .put = { .key = key, .value = arena_copy(arena, value) } };
        buf_close(&pieces[n]);
    }
    return count;
}

/* ---- mirrors ---- */

void catalog_remote_region_mirror_open(struct catalog_mirror *m, struct alloc *alloc)
{
    *m = (struct catalog_mirror){ kv_open(alloc), catalog_open(alloc) };
}

void catalog_remote_region_mirror_close(struct catalog_mirror *m)
{
    catalog_close(m->catalog);
    kv_close(m->kv);
}

struct entry {
    /* key is the record's key in the local copy of the remote region's catalog. */
    struct span key, record, agent;
    uint8_t status;
    bool is_node;
};

static struct decoder entries_of(struct span piece, struct arena *arena)
{
    bool known = piece.len && piece.data[0] == PIECE_VERSION;
    return (struct decoder){ .rest = known ? span_from(piece, 1) : SPAN_NONE, .arena = arena };
}

static bool next_entry(struct decoder *f, const struct catalog_chunk_id *p, struct entry *out)
{
    struct span agent = decoder_read_length_prefixed(f, CATALOG_ID_MAX),
                id = decoder_read_length_prefixed(f, CATALOG_ID_MAX);
    out->status = decoder_read_bounded_u8(f, CATALOG_STATUSES - 1);
    out->record = decoder_read_length_prefixed(f, 2 * CATALOG_RECORD_MAX);
    out->agent = agent;
    out->is_node = !id.len;
    out->key = catalog_build_instance_store_key(
        CATALOG_SERVICES, p->ns, id.len ? p->service : SPAN(""), agent, id, f->arena);
    return !f->bad;
}

static void set_maintenance(struct kv *kv, const struct entry *e, bool on, struct arena *arena)
{
    struct span key = ARENA_JOIN(arena, SPAN(CATALOG_MAINTENANCES),
                                 span_from(e->key, sizeof(CATALOG_SERVICES) - 1));
    struct kv_delete_result deleted;
    struct kv_put_result result;
    struct buf value;
    if (!on) {
        CHECK(kv_delete(kv, &(struct kv_delete){ .key = key }, arena, &deleted) == ERR_OK);
        return;
    }
    buf_open(&value, arena->alloc);
    catalog_encode_maintenance_mode_json(SPAN_NONE, &value);
    CHECK(kv_put(kv, &(struct kv_put){ .key = key, .value = buf_all(&value) }, &result) == ERR_OK);
    buf_close(&value);
}

/* Stores an instance in our copy of another region's catalog. The instance gets a single health
 * check, with the status that its region reported.
 *
 * A region publishes each service in several numbered keys, and `piece` is the number of the key
 * that held this instance. We store that number in place of a lease ID. */
static void put_entry(struct kv *kv, const struct entry *e, int64_t piece, struct arena *arena)
{
    struct catalog_check check = { .id = SPAN("region"), .name = SPAN("Health in its region") };
    struct catalog_record r;
    struct kv_put_result result;
    struct buf value;
    if (!catalog_decode_record(e->record, arena, &r))
        return;
    check.initial = e->status < CATALOG_CRITICAL ? e->status : CATALOG_CRITICAL;
    r.checks = &check;
    r.n_checks = 1;
    buf_open(&value, arena->alloc);
    catalog_encode_record(&r, &value);
    struct kv_put put = { .key = e->key, .value = buf_all(&value), .lease = piece };
    CHECK(kv_put(kv, &put, &result) == ERR_OK);
    buf_close(&value);
    set_maintenance(kv, e, e->status == CATALOG_MAINTENANCE, arena);
}

/* Stores a remote region's catalog node if it is new or has changed. An unchanged node is not
 * written, because a write raises the blocking index of all services on that node. */
static void put_node(struct kv *kv, const struct entry *e, int64_t revision, struct arena *arena)
{
    const struct kv_version *old = kv_get(kv, e->key, revision);
    struct catalog_record r;
    struct kv_put_result result;
    if ((!old || !span_equal(kv_value(old), e->record)) &&
        catalog_decode_record(e->record, arena, &r) && !r.n_checks)
        CHECK(kv_put(kv, &(struct kv_put){ .key = e->key, .value = e->record }, &result) == ERR_OK);
}

/* True if the node still has an instance at this revision. The catalog's index may be out of date,
 * so each instance that it lists for the node is looked up in the store. */
static bool node_is_used(const struct catalog_mirror *m, struct span ns, struct span agent,
                         int64_t revision)
{
    const struct catalog_agent *a = catalog_find_agent_in_escaped_ns(m->catalog, ns, agent);
    for (uint32_t i = 0; a && i < a->instances.n; i++)
        if (kv_get(m->kv, kv_key(a->instances.items[i]->record), revision))
            return true;
    return false;
}

/* Updates the nodes in our copy of another region's catalog, and deletes those without instances.
 * `before` and `now` are the old and new value of one key that the region publishes. The caller
 * must first update the instances, in the same transaction. */
static void update_nodes(struct catalog_mirror *m, const struct catalog_chunk_id *p,
                         struct span before, struct span now, int64_t revision, struct arena *arena)
{
    struct kv_delete_result deleted;
    struct entry e;
    for (struct decoder f = entries_of(before, arena); next_entry(&f, p, &e);) {
        struct kv_delete node = { .key = catalog_build_instance_store_key(CATALOG_SERVICES, p->ns,
                                                                          SPAN(""), e.agent,
                                                                          SPAN(""), arena) };
        if (!node_is_used(m, p->ns, e.agent, revision))
            CHECK(kv_delete(m->kv, &node, arena, &deleted) == ERR_OK);
    }
    for (struct decoder f = entries_of(now, arena); next_entry(&f, p, &e);)
        if (e.is_node)
            put_node(m->kv, &e, revision, arena);
}

void catalog_mirror_apply_change(struct catalog_mirror *m, const struct catalog_chunk_id *chunk_id,
                                 struct span old_value, struct span new_value, int64_t revision,
                                 struct arena *arena)
{
    struct kv_put list = { .key = catalog_build_instance_store_key(
                               CATALOG_LISTS, chunk_id->ns, SPAN(""), SPAN(""), SPAN(""), arena) };
    int64_t piece = (int64_t)chunk_id->number + 1, behind = revision - 1 - kv_revision(m->kv);
    struct kv_delete_result deleted;
    struct kv_put_result listed;
    const struct kv_change *changes;
    struct entry e;
    size_t n;
    /* Our copy of the remote catalog is a separate store, with its own revision counter. Queries on
     * the copy get their X-Consul-Index from that counter. The index must be at least `revision`,
     * at which the main store received this change. So advance the counter if it is behind. */
    CHECK(behind <= 0 || kv_skip(m->kv, behind) == ERR_OK);
    int64_t old = kv_revision(m->kv);
    kv_begin(m->kv, 0, SPAN(""));
    for (struct decoder f = entries_of(new_value, arena);
         next_entry(&f, chunk_id, &e) && !e.is_node;)
        put_entry(m->kv, &e, piece, arena);
    for (struct decoder f = entries_of(old_value, arena);
         next_entry(&f, chunk_id, &e) && !e.is_node;) {
        const struct kv_version *v = kv_get(m->kv, e.key, old + 1);
        if (v && v->mod_revision <= old && kv_lease(v) == piece) {
            CHECK(kv_delete(m->kv, &(struct kv_delete){ .key = e.key }, arena, &deleted) == ERR_OK);
            set_maintenance(m->kv, &e, false, arena);
        }
    }
    update_nodes(m, chunk_id, old_value, new_value, old + 1, arena);
    list.key.len = sizeof(CATALOG_LISTS) - 1 + chunk_id->ns.len;
    CHECK(kv_put(m->kv, &list, &listed) == ERR_OK);
    kv_end(m->kv, &changes, &n);
    catalog_apply_kv_changes(m->catalog, m->kv, changes, n);
    CHECK(kv_compact(m->kv, old + 1) == ERR_OK);
    while (kv_compact_step(m->kv, KV_PAGE_LOOK_MAX))
        continue;
}

/* ---- choosing a region ---- */

const struct catalog_region *catalog_find_region(const struct catalog_regions *r, struct span name)
{
    for (size_t i = 0; r && i < r->n; i++)
        if (span_equal(r->items[i].name, name))
            return &r->items[i];
    return NULL;
}

bool catalog_has_healthy_instance(const struct catalog_service *s, const struct span *tags,
                                  size_t n_tags)
{
    for (uint32_t i = 0; s && i < s->instances.n; i++) {
        bool fits = catalog_instance_status(s->instances.items[i]) <= CATALOG_WARNING;
        for (size_t k = 0; fits && k < n_tags; k++)
            fits = catalog_instance_has_tag(s->instances.items[i], tags[k]);
        if (fits)
            return true;
    }
    return false;
}

bool catalog_has_active_instance(const struct catalog_service *s)
{
    for (uint32_t i = 0; s && i < s->instances.n; i++)
        if (catalog_instance_status(s->instances.items[i]) != CATALOG_MAINTENANCE)
            return true;
    return false;
}

const struct catalog_region *catalog_find_failover_region(const struct catalog *local,
                                                          const struct catalog_regions *r,
                                                          struct span ns, struct span name,
                                                          const struct span *tags, size_t n_tags)
{
    if (!r || catalog_has_healthy_instance(catalog_find_service(local, ns, name), tags, n_tags))
        return NULL;
    for (size_t i = 0; i < r->n; i++)
        if (catalog_has_healthy_instance(catalog_find_service(r->items[i].catalog, ns, name), tags,
                                         n_tags))
            return &r->items[i];
    return NULL;
}

static struct catalog_region_choice fit_of(const struct catalog_region_query *w, struct span name)
{
    const struct catalog_region *other = catalog_find_region(w->regions, name);
    struct catalog_region_choice c = { CATALOG_FIT_UNKNOWN, name, NULL };
    if (!other && !span_equal(name, w->regions->self))
        return c;
    c.service =
        catalog_find_service(other ? other->catalog : w->here, SPAN(CATALOG_NS), w->service);
    if (!w->service.len || catalog_has_healthy_instance(c.service, &w->tag, w->tag.len > 0))
        c.fit = (other ? other->avoided : w->regions->avoided) ? CATALOG_FIT_AVOIDED : CATALOG_FIT;
    else if (catalog_has_active_instance(c.service))
        c.fit = CATALOG_FIT_FAILING;
    else
        c.fit = c.service ? CATALOG_FIT_MAINTENANCE : CATALOG_FIT_EMPTY;
    if (c.fit == CATALOG_FIT && (other ? other->degraded : w->regions->degraded))
        c.fit = CATALOG_FIT_DEGRADED;
    return c;
}

struct catalog_region_choice catalog_choose_region(const struct catalog_region_query *query,
                                                   const struct span *names, size_t n)
{
    struct catalog_region_choice best = { .fit = CATALOG_FIT_UNKNOWN };
    for (size_t i = 0; i < n && best.fit != CATALOG_FIT; i++) {
        struct catalog_region_choice c = fit_of(query, names[i]);
        best = c.fit < best.fit ? c : best;
    }
    return best;
}
