#include "core/kv/kv_int.h"

/* Before v in its revision the reader sees what a read at the revision before gives; at the compact
 * revision and below that may be freed at any step, so it is never told. */
struct kv_change kv_change_of(const struct kv *kv, const struct kv_version *v)
{
    struct kv_change c = { v, NULL, NULL };
    if (v->mod_revision > kv->compact)
        c.prev = kv_visible(key_of(v), v->mod_revision - 1);
    return c;
}

static size_t finish(struct kv_cursor *cursor, const struct kv_version *last, size_t n)
{
    if (n)
        *cursor = (struct kv_cursor){ last->mod_revision, kv_sub_revision(last) + 1 };
    return n;
}

size_t kv_past(const struct kv *kv, struct kv_cursor *cursor, const struct kv_version **out,
               size_t max)
{
    CHECK(cursor->revision >= kv->compact && max > 0);
    size_t at = kv_queue_find(&kv->history, cursor->revision, cursor->sub), n = 0;
    for (; n < max && at < kv->history.n; n++, at++) {
        out[n] = kv_queue_at(&kv->history, at);
        if (out[n]->mod_revision > kv->revision) /* of the transaction at work */
            break;
    }
    return finish(cursor, n ? out[n - 1] : NULL, n);
}

size_t kv_history(const struct kv *kv, struct kv_cursor *cursor, struct kv_change *out, size_t max)
{
    CHECK(cursor->revision >= kv->compact && max > 0);
    size_t at = kv_queue_find(&kv->history, cursor->revision, cursor->sub), n = 0;
    for (; n < max && at < kv->history.n; n++, at++) {
        const struct kv_version *v = kv_queue_at(&kv->history, at);
        if (v->mod_revision > kv->revision) /* of the transaction at work */
            break;
        out[n] = kv_change_of(kv, v);
    }
    return finish(cursor, n ? out[n - 1].now : NULL, n);
}

size_t kv_history_key(const struct kv *kv, struct span key, struct kv_cursor *cursor,
                      struct kv_change *out, size_t max)
{
    CHECK(cursor->revision >= kv->compact && max > 0);
    const struct kv_key *found = kv_index_get(&kv->index, key);
    if (!found)
        return 0;
    size_t at = key_before(found, cursor->revision, cursor->sub), n = 0, all = key_count(found);
    for (; n < max && at < all && key_at(found, at)->mod_revision <= kv->revision; n++, at++)
        out[n] = kv_change_of(kv, key_at(found, at));
    return finish(cursor, n ? out[n - 1].now : NULL, n);
}

bool kv_is_same_write(const struct kv_version *v, const struct kv_version *older)
{
    return v->stamped && !v->tombstone && !older->tombstone &&
           kv_get_cumulative_version_number(v) == kv_get_cumulative_version_number(older) &&
           kv_updated_ms(v) == kv_updated_ms(older) && span_equal(kv_value(v), kv_value(older));
}

static size_t list_versions(const struct kv *kv, struct span key, int64_t revision, bool distinct,
                            const struct kv_version **out, size_t max)
{
    const struct kv_key *found = kv_index_get(&kv->index, key);
    kv_note_read_at(kv, key, SPAN_NONE, revision);
    if (!found)
        return 0;
    int64_t newest = revision > 0 && revision < kv->revision ? revision : kv->revision;
    size_t at = key_before(found, newest + 1, 0), n = 0;
    size_t kept = kv_first_retained_version_index(&kv->keeping.rules, found, kv->compact);
    while (n < max && at > kept) {
        const struct kv_version *v = key_at(found, --at);
        if (!distinct || at == kept || !kv_is_same_write(v, key_at(found, at - 1)))
            out[n++] = v;
    }
    return n;
}

size_t kv_versions(const struct kv *kv, struct span key, int64_t revision,
                   const struct kv_version **out, size_t max)
{
    return list_versions(kv, key, revision, false, out, max);
}

size_t kv_distinct_versions(const struct kv *kv, struct span key, int64_t revision,
                            const struct kv_version **out, size_t max)
{
    return list_versions(kv, key, revision, true, out, max);
}

static int64_t written_by(const struct kv *kv, const struct kv_key *key, int64_t at_ms)
{
    size_t first = kv_first_retained_version_index(&kv->keeping.rules, key, kv->compact);
    for (size_t i = key_before(key, kv->revision + 1, 0); i > first; i--)
        if (kv_updated_ms(key_at(key, i - 1)) <= at_ms)
            return key_at(key, i - 1)->mod_revision;
    return 0;
}

int64_t kv_revision_at(const struct kv *kv, struct span key, struct span range_end, int64_t at_ms)
{
    struct kv_bounds b = kv_bounds(key, range_end);
    const struct kv_key *at = b.single ? kv_index_get(&kv->index, key) : NULL;
    int64_t newest = 0;
    if (b.single)
        return at ? written_by(kv, at, at_ms) : 0;
    struct kv_walk w = kv_keys_from(&kv->keys, b.begin, false);
    for (; (at = kv_walk_key(&w)) != NULL && !kv_bounds_past(&b, at); kv_walk_next(&w)) {
        int64_t revision = written_by(kv, at, at_ms);
        newest = revision > newest ? revision : newest;
    }
    return newest;
}

int64_t kv_revision_of(const struct kv *kv, struct span name, int64_t number)
{
    const struct kv_key *key = kv_index_get(&kv->index, name);
    size_t first = key ? kv_first_retained_version_index(&kv->keeping.rules, key, kv->compact) : 0;
    for (size_t i = key ? key_before(key, kv->revision + 1, 0) : 0; i > first; i--) {
        const struct kv_version *v = key_at(key, i - 1);
        if (!v->tombstone && kv_get_cumulative_version_number(v) == number)
            return v->mod_revision;
    }
    return 0;
}

/* ---- what was written when ---- */

static size_t look(const struct kv *kv, const struct kv_key *key, int64_t since_ms,
                   int64_t until_ms, struct kv_write *out)
{
    size_t first = kv_first_retained_version_index(&kv->keeping.rules, key, kv->compact), n = 0;
    size_t end = key_before(key, kv->revision + 1, 0);
    for (size_t i = end; i > first; i--) {
        const struct kv_version *v = key_at(key, i - 1);
        if (kv_updated_ms(v) < since_ms || kv_updated_ms(v) >= until_ms)
            continue;
        if (out)
            out[n] = (struct kv_write){ v, i == end };
        n++;
    }
    return n;
}

void kv_written(const struct kv *kv, struct span key, struct span range_end, int64_t since_ms,
                int64_t until_ms, struct arena *arena, struct kv_written *out)
{
    struct kv_bounds b = kv_bounds(key, range_end);
    struct kv_walk w = kv_keys_from(&kv->keys, b.begin, false), first = w;
    const struct kv_key *at;
    size_t looked = 0, n = 0;
    *out = (struct kv_written){ .over = true };
    for (; (at = kv_walk_key(&w)) != NULL && !kv_bounds_past(&b, at); kv_walk_next(&w)) {
        if (looked >= KV_PAGE_LOOK_MAX) {
            out->over = false;
            out->next = arena_copy(arena, key_span(at));
            break;
        }
        looked += key_count(at);
        n += look(kv, at, since_ms, until_ms, NULL);
    }
    if (!n)
        return;
    out->items = ARENA_ARRAY(arena, struct kv_write, n);
    for (w = first; out->n < n; kv_walk_next(&w))
        out->n += look(kv, kv_walk_key(&w), since_ms, until_ms, out->items + out->n);
}
