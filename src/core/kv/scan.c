/* Scans the keys at a revision. Pinning keeps the revision readable if it is compacted
 * meanwhile. */
#include "core/kv/kv_int.h"

void kv_pin_revision(struct kv *kv)
{
    kv->pins++;
}

void kv_unpin_revision(struct kv *kv)
{
    CHECK(kv->pins > 0);
    kv->pins--;
}

void kv_scan(const struct kv *kv, struct span from, int64_t revision, kv_scan_visit *visit,
             void *context)
{
    const struct kv_key *key;
    for (struct kv_walk w = kv_keys_from(&kv->keys, from, !revision);
         (key = kv_walk_key(&w)) != NULL; kv_walk_next(&w))
        if (!visit(context, key_span(key), revision ? kv_visible(key, revision) : kv_now(kv, key)))
            break;
    if (!revision)
        kv_note_walk(kv, from, key);
}

size_t kv_count_by_author(const struct kv *kv, struct span prefix, struct span author, size_t max)
{
    const struct kv_key *key;
    size_t count = 0;
    for (struct kv_walk w = kv_keys_from(&kv->keys, prefix, true);
         count < max && (key = kv_walk_key(&w)) != NULL && span_starts(key_span(key), prefix);
         kv_walk_next(&w)) {
        const struct kv_version *v = kv_now(kv, key);
        count += v && span_equal(kv_author(kv, v), author);
    }
    return count;
}
