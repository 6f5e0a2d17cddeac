/* Remembers when and by whom a key was created, even after compaction has dropped its first
 * version.
 *
 * Normally the version that created the key has this information. If that version is dropped while
 * later ones remain, the time and author are copied to a separate note. One note per key is enough
 * even if the key was deleted and recreated, because versions are dropped oldest first.
 *
 * A key's first version may have been compacted before creation times began to be recorded. Members
 * free compacted versions at different times, so some may still have that version in memory and
 * others not. To give the same answers, all members store a note saying "unknown" for such a
 * key. */
#include "core/kv/kv_int.h"

struct birth {
    /* The revision that created the key. It tells the creations apart if the key was deleted and
     * created again. */
    int64_t create_revision;
    int64_t at_ms;
    uint32_t author;
    bool known;
};

static uint64_t map_key(const struct kv_key *key)
{
    return (uint64_t)(uintptr_t)key;
}

static struct birth *find_note(const struct kv *kv, const struct kv_key *key)
{
    return map_get(&kv->keeping.births, map_key(key));
}

static void set_note(struct kv *kv, const struct kv_key *key, struct birth b)
{
    struct birth *note = find_note(kv, key);
    if (!note) {
        note = mem_alloc(kv->alloc, sizeof(*note));
        map_set(&kv->keeping.births, map_key(key), note);
    }
    *note = b;
}

static void drop_note(struct kv *kv, const struct kv_key *key)
{
    struct birth *note = map_remove(&kv->keeping.births, map_key(key));
    if (note)
        mem_free(kv->alloc, note, sizeof(*note));
}

void kv_free_creation_metadata_of_all_keys(struct kv *kv)
{
    struct map *m = &kv->keeping.births;
    for (size_t i = 0; i < m->cap; i++)
        if (m->slots[i].value)
            mem_free(kv->alloc, m->slots[i].value, sizeof(struct birth));
    map_close(m);
}

/* Returns the version that created the key, or NULL if that version was dropped. If the key was
 * deleted and created several times, this is the creation at v's create revision. */
static const struct kv_version *first_of(const struct kv_key *key, const struct kv_version *v)
{
    /* Most keys were created only once, so try the oldest version before searching. */
    const struct kv_version *first = key_at(key, 0);
    if (first->tombstone || first->mod_revision != kv_create_revision(v) || !version_begins(first))
        first = key_last(key, kv_create_revision(v));
    return first && !first->tombstone && first->mod_revision == kv_create_revision(v) ? first
                                                                                      : NULL;
}

static struct birth birth_of(const struct kv *kv, const struct kv_version *v)
{
    const struct birth *note = version_begins(v) ? NULL : find_note(kv, key_of(v));
    if (note && note->create_revision == kv_create_revision(v))
        return *note;
    const struct kv_version *first = first_of(key_of(v), v);
    return first ? (struct birth){ kv_create_revision(v), kv_updated_ms(first),
                                   version_author(first), true }
                 : (struct birth){ .create_revision = kv_create_revision(v) };
}

bool kv_get_creation_time_and_author(const struct kv *kv, const struct kv_version *v,
                                     int64_t *at_ms, struct span *author)
{
    CHECK(!v->tombstone);
    struct birth b = birth_of(kv, v);
    *at_ms = b.at_ms;
    *author = kv_authors_name(&kv->authors, b.author);
    return b.known;
}

/* ---- dropping versions ---- */

void kv_save_creation_info(struct kv *kv, const struct kv_key *key, const struct kv_version *gone)
{
    const struct kv_version *next = key_newest(key) ? key_at(key, 0) : NULL;
    const struct birth *note = find_note(kv, key);
    if (!next || !kv->keeping.births_on) {
        drop_note(kv, key);
        return;
    }
    int64_t life = next->tombstone ? next->mod_revision : kv_create_revision(next);
    if (note && note->create_revision < life)
        drop_note(kv, key);
    else if (!note && !gone->tombstone && version_begins(gone) && kv_create_revision(gone) == life)
        set_note(kv, key,
                 (struct birth){ kv_create_revision(gone), kv_updated_ms(gone),
                                 version_author(gone), true });
}

void kv_track_creation_info(struct kv *kv)
{
    struct kv_keeping *k = &kv->keeping;
    struct kv_key *key;
    struct buf at;
    CHECK(!kv->writing && k->rules.on && !k->births_on);
    k->births_on = true;
    buf_open(&at, kv->alloc);
    while ((key = kv_next_key_with_retained_history(kv, &at)) != NULL) {
        buf_u8(&at, 0);
        size_t first = kv_first_retained_version_index(&k->rules, key, kv->compact);
        const struct kv_version *v = first < key_count(key) ? key_at(key, first) : NULL;
        if (v && !v->tombstone && kv_version(v) > 1 && first_of(key, v))
            set_note(kv, key, (struct birth){ .create_revision = kv_create_revision(v) });
    }
    buf_close(&at);
}

bool kv_is_tracking_creation_time_and_author(const struct kv *kv)
{
    return kv->keeping.births_on;
}

/* ---- checkpoint ---- */

void kv_save_creation_time_and_author(const struct kv *kv, const struct kv_version *v,
                                      struct buf *out)
{
    struct birth b = birth_of(kv, v);
    if (version_begins(v) || !b.known)
        return;
    buf_u8(out, 'C');
    buf_varint(out, (uint64_t)b.at_ms);
    buf_varint(out, b.author);
}

void kv_load_creation_time_and_author(struct kv *kv, const struct kv_version *v)
{
    const struct kv_loading *l = &kv->loading;
    set_note(kv, key_of(v), (struct birth){ kv_create_revision(v), l->born_ms, l->born_by, true });
}
