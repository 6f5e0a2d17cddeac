/* Finds the service registry record that belongs to a client. */
#include "base/hash.h"
#include "core/rollout/rollout_int.h"

static uint64_t hash_of(struct span client, struct span instance)
{
    return hash_bytes(instance, hash_bytes(client, 0));
}

/* Adds or removes a record in the index. Most records name no client and are skipped unparsed. */
static void index_record(struct rollout_registry *g, const struct kv_version *v, bool there)
{
    struct span mark = SPAN("\"client\"");
    struct arena scratch;
    if (!memmem(v->value, v->value_size, mark.data, mark.len))
        return;
    arena_open(&scratch, g->records.alloc);
    const struct jdoc *o = rollout_parse_object(kv_value(v), &scratch);
    uint64_t hash = hash_of(jdoc_get_text(o, "client"), jdoc_get_text(o, "instance"));
    if (there)
        map_set(&g->records, hash, (void *)(uintptr_t)v);
    else if (map_get(&g->records, hash) == v)
        map_remove(&g->records, hash);
    arena_close(&scratch);
}

void rollout_registry_apply_change(struct rollout_registry *g, const struct kv_change *c)
{
    if (!span_starts(kv_key(c->now), keys_prefix(KEYS_SERVICE)))
        return;
    if (c->replaced)
        index_record(g, c->replaced, false);
    if (!c->now->tombstone)
        index_record(g, c->now, true);
}

static void build_index(struct rollout_registry *g, const struct kv *kv)
{
    struct kv_range all = { .key = keys_prefix(KEYS_SERVICE),
                            .range_end = keys_prefix_end(KEYS_SERVICE) };
    struct kv_range_result found;
    struct arena scratch;
    arena_open(&scratch, g->records.alloc);
    g->built = kv_range(kv, &all, &scratch, &found) == ERR_OK;
    CHECK(g->built);
    for (size_t i = 0; i < found.n; i++)
        index_record(g, found.items[i], true);
    arena_close(&scratch);
}

const struct kv_version *rollout_find_registration(struct rollout_index *x, const struct kv *kv,
                                                   struct span client, struct span instance)
{
    struct rollout_registry *g = rollout_index_get_registry(x);
    if (!g->built)
        build_index(g, kv);
    return map_get(&g->records, hash_of(client, instance));
}

struct span rollout_labels_from_registry(struct rollout_index *x, const struct kv *kv,
                                         struct span labels, struct arena *arena)
{
    const struct kv_version *v =
        rollout_find_registration(x, kv, rollout_get_label(labels, SPAN("client")),
                                  rollout_get_label(labels, SPAN("instance")));
    const struct jdoc *record = v ? rollout_parse_object(kv_value(v), arena) : NULL;
    if (!record)
        return SPAN_NONE;
    const struct jdoc *meta = jdoc_member(record, SPAN("meta"));
    size_t count = rollout_labels_count(labels);
    struct buf b;
    buf_open(&b, arena->alloc);
    rollout_label_add_if_missing(labels, SPAN("zone"), jdoc_get_text(record, "zone"), &count, &b);
    for (uint32_t i = 0; jdoc_is(meta, JDOC_OBJECT) && i < meta->n; i++)
        if (meta->items[i].type == JDOC_STRING)
            rollout_label_add_if_missing(labels, meta->items[i].name, meta->items[i].text, &count,
                                         &b);
    return arena_take(arena, &b);
}
