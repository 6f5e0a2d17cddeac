#include "core/kv/kv_int.h"

struct kv *kv_open(struct alloc *alloc)
{
    struct kv *kv = mem_zero(alloc, sizeof(*kv));
    kv->alloc = alloc;
    kv->revision = 1;
    kv->compact = -1;
    kv_keys_open(&kv->keys, alloc);
    kv_index_open(&kv->index, alloc);
    kv_queue_open(&kv->history, alloc);
    kv_authors_open(&kv->authors, alloc);
    buf_open(&kv->keeping.at, alloc);
    buf_open(&kv->loading.name, alloc);
    map_open(&kv->keeping.births, alloc);
    return kv;
}

void kv_close(struct kv *kv)
{
    if (!kv)
        return;
    CHECK(kv->pins == kv->held); /* a long transaction may end with the store */
    struct kv_key *key;
    for (struct kv_walk w = kv_keys_from(&kv->keys, SPAN_NONE, false);
         (key = kv_walk_key(&w)) != NULL; kv_walk_next(&w))
        key_free(kv->alloc, key);
    if (kv->loading.key) /* a load that stopped half way */
        key_free(kv->alloc, kv->loading.key);
    kv_keys_close(&kv->keys);
    kv_index_close(&kv->index);
    kv_queue_close(&kv->history);
    kv_authors_close(&kv->authors);
    VEC_CLOSE(&kv->changes, kv->alloc);
    VEC_CLOSE(&kv->keeping.days, kv->alloc);
    buf_close(&kv->keeping.at);
    buf_close(&kv->loading.name);
    kv_free_creation_metadata_of_all_keys(kv);
    mem_free(kv->alloc, kv, sizeof(*kv));
}

int64_t kv_revision(const struct kv *kv)
{
    return kv->revision;
}

int64_t kv_compact_revision(const struct kv *kv)
{
    return kv->compact;
}

struct span kv_key(const struct kv_version *v)
{
    return key_span(key_of(v));
}

bool kv_same_key(const struct kv_version *a, const struct kv_version *b)
{
    return key_of(a) == key_of(b);
}

void kv_prefetch_key(const struct kv_version *v)
{
    __builtin_prefetch(key_of(v));
}

struct span kv_author(const struct kv *kv, const struct kv_version *v)
{
    return kv_authors_name(&kv->authors, version_author(v));
}

size_t kv_used_bytes(const struct kv *kv)
{
    return kv->alloc->used;
}

void kv_stats(const struct kv *kv, struct kv_stats *out)
{
    bool paused = kv->open && !kv->writing;
    size_t passed = kv_queue_find(&kv->history, kv->compact + 1, 0);
    *out = (struct kv_stats){
        .keys = (int64_t)kv_keys_live(&kv->keys),
        .versions = (int64_t)(paused ? kv->before.n_versions : kv->n_versions),
        .used_bytes = kv_used_bytes(kv),
        .live_bytes = paused ? kv->before.live_bytes : kv->live_bytes,
        .pending = (int64_t)(passed - kv->looked) + kv->keeping.walking,
        .pinned = kv->pins > 0,
    };
}

struct kv_version *kv_visible(const struct kv_key *key, int64_t revision)
{
    struct kv_version *v = key_last(key, revision);
    return v && !v->tombstone ? v : NULL;
}

void kv_observe(struct kv *kv, kv_observer *observer, void *context)
{
    kv->observer = observer;
    kv->observer_context = context;
}

void kv_note_read(const struct kv *kv, struct span key, struct span range_end)
{
    kv_note_read_at(kv, key, range_end, 0);
}

void kv_note_walk(const struct kv *kv, struct span first, const struct kv_key *last)
{
    if (!kv->observer)
        return;
    if (!last || span_compare(first, key_span(last)) < 0)
        kv_note_read(kv, first, last ? key_span(last) : SPAN("\0"));
    if (last)
        kv_note_read(kv, key_span(last), SPAN_NONE);
}

const struct kv_version *kv_get(const struct kv *kv, struct span key, int64_t revision)
{
    kv_note_read_at(kv, key, SPAN_NONE, revision);
    if (revision > 0 && revision < kv->compact)
        return NULL;
    const struct kv_key *found = kv_index_get(&kv->index, key);
    int64_t newest = kv_newest(kv); /* later there may be what a paused transaction wrote */
    return found ? kv_visible(found, revision > 0 && revision < newest ? revision : newest) : NULL;
}

void kv_forget(struct kv *kv, struct kv_version *v)
{
    CHECK(kv->n_versions > 0);
    kv->n_versions--;
    version_free(kv->alloc, v);
}

enum err kv_check_revision(const struct kv *kv, int64_t revision)
{
    if (revision > kv_newest(kv))
        return ERR_REVISION_FUTURE;
    return revision > 0 && revision < kv->compact ? ERR_COMPACTED : ERR_OK;
}
