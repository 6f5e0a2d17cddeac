/* Indexes drafts by the transactions that wrote their changes; see origin.h. */
#include "core/config/change/origin.h"
#include "base/check.h"
#include "base/number.h"
#include "core/config/restore/emergency.h"

enum { DRAFT_ID_DIGITS = 16 };

void origins_close(struct origins *o)
{
    map_close(&o->by_write);
    arena_close(&o->arena);
}

/* The revision alone is not enough, because a region that catches up stores unrelated writes in one
 * revision. They keep their own times. */
static uint64_t write_id(const struct kv_version *v)
{
    return ((uint64_t)kv_updated_ms(v) << 24) + (uint64_t)v->mod_revision;
}

struct origin *origins_find(const struct origins *o, const struct kv_version *v)
{
    return map_get(&o->by_write, write_id(v));
}

void origins_open_drafts(struct origins *o, const struct kv *kv, struct arena *scratch)
{
    struct kv_range all = { .key = keys_prefix(KEYS_DRAFT),
                            .range_end = keys_prefix_end(KEYS_DRAFT) };
    struct kv_range_result found;
    enum err e = kv_range(kv, &all, scratch, &found);
    CHECK(e == ERR_OK);
    arena_open(&o->arena, scratch->alloc);
    map_open(&o->by_write, scratch->alloc);
    for (size_t i = 0; i < found.n; i++) {
        struct span rest = span_from(kv_key(found.items[i]), all.key.len);
        int64_t id;
        if (rest.len <= DRAFT_ID_DIGITS || !span_is(span_from(rest, DRAFT_ID_DIGITS), "/state") ||
            !number_read(span_of(rest.data, DRAFT_ID_DIGITS), &id))
            continue;
        struct origin *origin = ARENA_NEW(&o->arena, struct origin);
        origin->draft = id;
        origin->at_ms = kv_updated_ms(found.items[i]);
        map_set(&o->by_write, write_id(found.items[i]), origin);
    }
}

static const struct kv_version *record_of(const struct origin *origin, const struct kv *kv,
                                          struct arena *arena)
{
    return origin ? kv_get(kv, draft_key(arena, origin->draft, ""), 0) : NULL;
}

struct span origin_author(const struct origin *origin, const struct kv *kv, struct arena *arena)
{
    const struct kv_version *record = record_of(origin, kv, arena);
    return record ? draft_author(kv, record) : SPAN_NONE;
}

void origin_write_json(struct jsonw *w, const struct origin *origin, const struct kv *kv,
                       struct arena *arena)
{
    struct draft d = { .record = record_of(origin, kv, arena) };
    if (!d.record)
        return;
    /* A record may hold thousands of changes, so it is parsed only if it has earlier authors. */
    d.id = origin->draft;
    if (kv_version(d.record) > 1 && !draft_find(kv, d.id, arena, &d))
        return;
    size_t n;
    const struct span *approvers = draft_list_approvers(kv, &d, origin->at_ms, arena, &n);
    jsonw_put_number(w, "draft", d.id);
    emergency_write_json(
        w, kv, emergency_project_of(kv_get(kv, draft_key(arena, d.id, "/state"), 0), arena), d.id,
        arena);
    jsonw_put_text(w, "author", draft_author(kv, d.record));
    jsonw_put_array(w, "approvers");
    for (size_t i = 0; i < n; i++)
        jsonw_text(w, approvers[i]);
    jsonw_array_end(w);
}
