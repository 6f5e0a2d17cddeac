/* Finds the service registry record that belongs to a client. */
#include "base/hash.h"
#include "core/rollout/rollout_int.h"

static uint64_t hash_of(struct span client, struct span instance)
{
    return hash_bytes(instance, hash_bytes(client, 0));
}

struct registration {
    struct registration *next;
    const struct kv_version *record; /* the current version in the store */
};

void rollout_service_index_clear(struct rollout_service_index *index)
{
    struct alloc *alloc = index->records.alloc;
    for (size_t i = 0; i < index->records.cap; i++)
        for (struct registration *r = index->records.slots[i].value, *next; r; r = next) {
            next = r->next;
            mem_free(alloc, r, sizeof(*r));
        }
    map_close(&index->records);
    map_open(&index->records, alloc);
    index->built = false;
}

/* Adds the service registration `v` to the index. `hash` is the hash of the registration's "client"
 * and "instance" fields. If the same user already has a registration under that hash, `v` replaces
 * it. Registrations by other users stay in the index. */
static void add(struct rollout_service_index *g, const struct kv *kv, uint64_t hash,
                const struct kv_version *v)
{
    struct registration *first = map_get(&g->records, hash), *r = first;
    while (r && !span_equal(kv_author(kv, r->record), kv_author(kv, v)))
        r = r->next;
    if (!r) {
        r = mem_alloc(g->records.alloc, sizeof(*r));
        r->next = first;
        map_set(&g->records, hash, r);
    }
    r->record = v;
}

static void drop(struct rollout_service_index *g, uint64_t hash, const struct kv_version *v)
{
    struct registration *first = map_get(&g->records, hash), **at = &first;
    while (*at && (*at)->record != v)
        at = &(*at)->next;
    struct registration *r = *at;
    if (!r)
        return;
    *at = r->next;
    mem_free(g->records.alloc, r, sizeof(*r));
    if (first)
        map_set(&g->records, hash, first);
    else
        map_remove(&g->records, hash);
}

/* Adds the service registration `v` to the index by rollout client, or removes it if `there` is
 * false. Most registrations have no "client" field, and are skipped without being parsed. */
static void index_record(struct rollout_service_index *g, const struct kv *kv,
                         const struct kv_version *v, bool there)
{
    struct span mark = SPAN("\"client\"");
    struct arena scratch;
    if (!memmem(v->value, v->value_size, mark.data, mark.len))
        return;
    arena_open(&scratch, g->records.alloc);
    const struct jdoc *o = rollout_parse_json_object(kv_value(v), &scratch);
    uint64_t hash = hash_of(jdoc_get_text(o, "client"), jdoc_get_text(o, "instance"));
    if (there)
        add(g, kv, hash, v);
    else
        drop(g, hash, v);
    arena_close(&scratch);
}

void rollout_service_index_apply_kv_change(struct rollout_service_index *index, const struct kv *kv,
                                           const struct kv_change *c)
{
    if (!span_starts(kv_key(c->now), keys_prefix(KEYS_SERVICE)))
        return;
    if (c->replaced)
        index_record(index, kv, c->replaced, false);
    if (!c->now->tombstone)
        index_record(index, kv, c->now, true);
}

static void build_index(struct rollout_service_index *g, const struct kv *kv)
{
    struct kv_range all = { .key = keys_prefix(KEYS_SERVICE),
                            .range_end = keys_prefix_end(KEYS_SERVICE) };
    struct kv_range_result found;
    struct arena scratch;
    arena_open(&scratch, g->records.alloc);
    g->built = kv_range(kv, &all, &scratch, &found) == ERR_OK;
    CHECK(g->built);
    for (size_t i = 0; i < found.n; i++)
        index_record(g, kv, found.items[i], true);
    arena_close(&scratch);
}

const struct kv_version *rollout_find_client_in_registry(struct rollout_index *index,
                                                         const struct kv *kv, struct span client,
                                                         struct span instance,
                                                         const struct rollout_registrants *trusted)
{
    struct rollout_service_index *g = rollout_get_service_index(index);
    if (!g->built)
        build_index(g, kv);
    const struct registration *r = map_get(&g->records, hash_of(client, instance));
    const struct kv_version *other = NULL;
    for (; r; r = r->next) {
        struct span author = kv_author(kv, r->record);
        if (span_equal(author, trusted->own))
            return r->record;
        if (!other && (!author.len || trusted->accepts(trusted->context, author)))
            other = r->record;
    }
    return other;
}

struct span rollout_registry_labels(struct rollout_index *index, const struct kv *kv,
                                    struct span existing_labels,
                                    const struct rollout_registrants *trusted, struct arena *arena)
{
    const struct kv_version *v = rollout_find_client_in_registry(
        index, kv, rollout_get_label(existing_labels, SPAN("client")),
        rollout_get_label(existing_labels, SPAN("instance")), trusted);
    const struct jdoc *record = v ? rollout_parse_json_object(kv_value(v), arena) : NULL;
    if (!record)
        return SPAN_NONE;
    const struct jdoc *meta = jdoc_member(record, SPAN("meta"));
    size_t count = rollout_labels_count(existing_labels);
    struct buf b;
    buf_open(&b, arena->alloc);
    rollout_append_client_label_if_missing(existing_labels, SPAN("zone"),
                                           jdoc_get_text(record, "zone"), &count, &b);
    for (uint32_t i = 0; jdoc_is(meta, JDOC_OBJECT) && i < meta->n; i++)
        if (meta->items[i].type == JDOC_STRING)
            rollout_append_client_label_if_missing(existing_labels, meta->items[i].name,
                                                   meta->items[i].text, &count, &b);
    return arena_take(arena, &b);
}
