#include "core/kv/kv_int.h"

enum err kv_compact(struct kv *kv, int64_t revision)
{
    CHECK(!kv->writing);
    if (revision <= kv->compact)
        return ERR_COMPACTED;
    if (revision > kv->revision)
        return ERR_REVISION_FUTURE;
    kv->compact = revision;
    kv->looked = 0;
    kv->held_deletion_bytes = 0;
    return ERR_OK;
}

enum err kv_skip(struct kv *kv, int64_t revisions)
{
    CHECK(!kv->writing && revisions > 0);
    if (revisions > KV_COUNT_MAX - kv->revision)
        return ERR_REVISION_FUTURE;
    kv->revision += revisions;
    return kv_compact(kv, kv->revision);
}

/* The oldest entry is a deletion before the compact revision: it leaves the store, for a key
 * without versions reads as absent. A put stays until a later version is passed. True: the key is
 * gone too. */
static bool pass_tombstone(struct kv *kv, struct kv_key *key, struct kv_version *v)
{
    struct kv_version *taken = key_take_oldest(kv->alloc, key);
    CHECK(taken == v);
    kv_forget(kv, v);
    if (key_newest(key))
        return false;
    kv_keys_remove(&kv->keys, key);
    kv_index_remove(&kv->index, key);
    key_free(kv->alloc, key);
    return true;
}

/* The memory of an embedded version is freed by moving its key. That touches each version, so a key
 * with many waits until compactions have left it few. */
static void drop_slack(struct kv *kv, struct kv_key *key)
{
    enum { MOVE_VERSIONS_MAX = 32 };
    if (!key_has_slack(key) || key_count(key) > MOVE_VERSIONS_MAX)
        return;
    struct kv_key *moved = key_move(kv->alloc, key);
    kv_keys_replace(&kv->keys, key, moved);
    kv_index_replace(&kv->index, key, moved);
    key_free(kv->alloc, key);
}

void kv_skip_compacted_entry(struct kv *kv)
{
    /* The tombstone, its key, and their slots in the indexes and queues. */
    enum { DELETION_OVERHEAD_BYTES = 256 };
    struct kv_version *v = kv_queue_at(&kv->history, kv->looked++);
    if (v->tombstone && v->mod_revision == kv->compact)
        kv->held_deletion_bytes += DELETION_OVERHEAD_BYTES + key_span(key_of(v)).len;
}

size_t kv_held_deletion_bytes(const struct kv *kv)
{
    return kv->held_deletion_bytes;
}

bool kv_compact_due(const struct kv *kv)
{
    return !kv->pins && (kv->keeping.walking ||
                         (kv->looked < kv->history.n &&
                          kv_queue_at(&kv->history, kv->looked)->mod_revision <= kv->compact));
}

/* As etcd: of a key, what is before its newest version at or before the compact revision goes, and
 * a deletion before it too; all that was written at that revision itself stays, also deletions
 * (since etcd 3.5.16), for a watch may start there. Costs by entries passed: each frees its
 * predecessor. Keys that keep their history lose what keep.c says; that may be due without an entry
 * here, so a walk over all of them follows when it has to. */
bool kv_compact_step(struct kv *kv, size_t budget)
{
    CHECK(!kv->writing);
    if (kv->pins)
        return false;
    for (; kv->looked < kv->history.n; budget--) {
        struct kv_version *v = kv_queue_at(&kv->history, kv->looked), *oldest;
        if (v->mod_revision > kv->compact)
            break;
        if (budget == 0)
            return true;
        bool old = v->mod_revision < kv->compact;
        if (old)
            kv_queue_pop(&kv->history);
        else
            kv_skip_compacted_entry(kv);
        struct kv_key *key = key_of(v);
        if (kv->keeping.rules.on && keys_is_history_retained(key_span(key))) {
            kv_trim_old_versions(kv, key,
                                 key_before(key, v->mod_revision, kv_sub_revision(v) + old));
            continue;
        }
        while ((oldest = key_at(key, 0)) != v && oldest->mod_revision < kv->compact)
            kv_forget(kv, key_take_oldest(kv->alloc, key));
        if (!old || !v->tombstone || !pass_tombstone(kv, key, v))
            drop_slack(kv, key);
    }
    return kv_retention_scan_step(kv, &budget);
}
