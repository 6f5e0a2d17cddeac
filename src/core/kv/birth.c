/* When a key came to be, and who wrote it then, where its first version is gone with its history.
 *
 * As long as a life's first version is kept, that tells it. When it goes and later ones stay, a
 * note beside the key does. There is one at most: versions go from the oldest on, so of all lives
 * but one either everything is there from the start, or nothing.
 *
 * Nodes free at their own pace, so what was lost before notes are kept counts as unknown on all of
 * them, also where it still is in memory: a note says so. */
#include "core/kv/kv_int.h"

struct birth {
    int64_t create_revision; /* of the life that it is about */
    int64_t at_ms;
    uint32_t author;
    bool known;
};

static uint64_t place(const struct kv_key *key)
{
    return (uint64_t)(uintptr_t)key;
}

static struct birth *find(const struct kv *kv, const struct kv_key *key)
{
    return map_get(&kv->keeping.births, place(key));
}

static void put(struct kv *kv, const struct kv_key *key, struct birth b)
{
    struct birth *note = find(kv, key);
    if (!note) {
        note = mem_alloc(kv->alloc, sizeof(*note));
        map_set(&kv->keeping.births, place(key), note);
    }
    *note = b;
}

static void drop(struct kv *kv, const struct kv_key *key)
{
    struct birth *note = map_remove(&kv->keeping.births, place(key));
    if (note)
        mem_free(kv->alloc, note, sizeof(*note));
}

void kv_births_close(struct kv *kv)
{
    struct map *m = &kv->keeping.births;
    for (size_t i = 0; i < m->cap; i++)
        if (m->slots[i].value)
            mem_free(kv->alloc, m->slots[i].value, sizeof(struct birth));
    map_close(m);
}

/* The first version of the life that v belongs to; NULL: it is gone. */
static const struct kv_version *first_of(const struct kv_key *key, const struct kv_version *v)
{
    const struct kv_version *first = key_at(key, 0); /* most keys have one life: no search */
    if (first->tombstone || first->mod_revision != kv_create_revision(v) || !version_begins(first))
        first = key_last(key, kv_create_revision(v));
    return first && !first->tombstone && first->mod_revision == kv_create_revision(v) ? first
                                                                                      : NULL;
}

static struct birth birth_of(const struct kv *kv, const struct kv_version *v)
{
    const struct birth *note = version_begins(v) ? NULL : find(kv, key_of(v));
    if (note && note->create_revision == kv_create_revision(v))
        return *note;
    const struct kv_version *first = first_of(key_of(v), v);
    return first ? (struct birth){ kv_create_revision(v), kv_updated_ms(first),
                                   version_author(first), true }
                 : (struct birth){ .create_revision = kv_create_revision(v) };
}

bool kv_born(const struct kv *kv, const struct kv_version *v, int64_t *at_ms, struct span *author)
{
    CHECK(!v->tombstone);
    struct birth b = birth_of(kv, v);
    *at_ms = b.at_ms;
    *author = kv_authors_name(&kv->authors, b.author);
    return b.known;
}

/* ---- what goes ---- */

void kv_birth_goes(struct kv *kv, const struct kv_key *key, const struct kv_version *gone)
{
    const struct kv_version *next = key_newest(key) ? key_at(key, 0) : NULL;
    const struct birth *note = find(kv, key);
    if (!next || !kv->keeping.births_on) {
        drop(kv, key);
        return;
    }
    int64_t life = next->tombstone ? next->mod_revision : kv_create_revision(next);
    if (note && note->create_revision < life)
        drop(kv, key);
    else if (!note && !gone->tombstone && version_begins(gone) && kv_create_revision(gone) == life)
        put(kv, key,
            (struct birth){ kv_create_revision(gone), kv_updated_ms(gone), version_author(gone),
                            true });
}

void kv_births_begin(struct kv *kv)
{
    struct kv_keeping *k = &kv->keeping;
    struct kv_key *key;
    struct buf at;
    CHECK(!kv->writing && k->rules.on && !k->births_on);
    k->births_on = true;
    buf_open(&at, kv->alloc);
    while ((key = kv_keep_next(kv, &at)) != NULL) {
        buf_u8(&at, 0);
        size_t first = kv_first_kept(&k->rules, key, kv->compact);
        const struct kv_version *v = first < key_count(key) ? key_at(key, first) : NULL;
        if (v && !v->tombstone && kv_version(v) > 1 && first_of(key, v))
            put(kv, key, (struct birth){ .create_revision = kv_create_revision(v) });
    }
    buf_close(&at);
}

bool kv_has_births(const struct kv *kv)
{
    return kv->keeping.births_on;
}

/* ---- checkpoint ---- */

void kv_birth_save(const struct kv *kv, const struct kv_version *v, struct buf *out)
{
    struct birth b = birth_of(kv, v);
    if (version_begins(v) || !b.known)
        return;
    buf_u8(out, 'C');
    buf_varint(out, (uint64_t)b.at_ms);
    buf_varint(out, b.author);
}

void kv_birth_load(struct kv *kv, const struct kv_version *v)
{
    const struct kv_loading *l = &kv->loading;
    put(kv, key_of(v), (struct birth){ kv_create_revision(v), l->born_ms, l->born_by, true });
}
