/* The records of a checkpoint. A record is a letter, then its fields; numbers are varints (7 bits
 * a byte, low first, as in protobuf; negative ones as 64-bit two's complement), byte strings are
 * their length as a varint and the bytes. In this order:
 *
 *   B  format, revision, compact revision + 1, number of authors          once, first
 *      from format 2 on the rules for kept histories, as bytes: floor, highest number of what is
 *      gone, number of cuts, each: revision, versions; number of days, each: day since 1970, its
 *      first revision, highest number deleted on it (keep.c)
 *   A  name                             one for each author; they count from 1, and 0 is nobody
 *   K  key                              one for each key, in the order of their bytes
 *   N  number                           where it does not follow from the version before: what the
 *                                       number of the put behind it is above its version; of a
 *                                       deletion, the number of what it ended. From format 2 on
 *   C  created at in ms, author         before the first version of a key, when that is no first
 *                                       one of its life: who made that one, if it is known. From
 *                                       format 3 on
 *   V  mod revision, sub, mod - create revision, version, lease, updated at in ms, author, type,
 *      value                            a put of the key before; its versions stand oldest first
 *   S  as V, then u64 hlc and the dot   a put of a key that regions share
 *   T  mod revision, sub, updated at in ms, author                        a deletion of that key
 *   E  number of keys, number of versions                                 once, last
 *
 * Saved is what a finished compaction at that compact revision would have left, so the same state
 * gives the same bytes however far compaction has come. The history is not saved: it is all
 * versions from the compact revision on, in order of revision and sub. Behind the compact revision
 * it is without gaps; of that revision a store that was imported may have a part.
 *
 * Format 1 is written until keys keep their history (kv_enable_history_retention), format 2 until
 * it is kept when they came to be (kv_track_creation_info). */
#include "core/kv/kv_int.h"

struct kv_save {
    struct kv *kv;
    int64_t revision, compact;
    size_t n_authors, authors_done;
    struct kv_key *key; /* at work; NULL before the first. Keys stay: compaction waits */
    size_t first, at;   /* its first one here, and the next; up to revision none changes places */
    bool kept;          /* it keeps its history */
    bool births;
    struct kv_rules rules;
    struct buf head; /* the record B: as it was at the beginning */
    bool begun, ended;
    uint64_t n_keys, n_versions;
};

static void put_bytes(struct buf *out, struct span bytes)
{
    buf_varint(out, bytes.len);
    buf_span(out, bytes);
}

static void write_head(struct kv_save *s)
{
    struct buf rules;
    buf_open(&s->head, s->kv->alloc);
    buf_u8(&s->head, 'B');
    buf_varint(&s->head, s->births ? KV_FORMAT_BIRTHS : s->rules.on ? KV_FORMAT_KEEPS : KV_FORMAT);
    buf_varint(&s->head, (uint64_t)s->revision);
    buf_varint(&s->head, (uint64_t)(s->compact + 1));
    buf_varint(&s->head, s->n_authors);
    if (!s->rules.on)
        return;
    buf_open(&rules, s->kv->alloc);
    kv_save_retention_state(s->kv, &rules);
    put_bytes(&s->head, buf_all(&rules));
    buf_close(&rules);
}

struct kv_save *kv_save_open(struct kv *kv)
{
    CHECK(!kv->writing);
    struct kv_save *s = mem_zero(kv->alloc, sizeof(*s));
    s->kv = kv;
    s->revision = kv->revision;
    s->compact = kv->compact;
    s->n_authors = kv->open ? kv->before.n_authors : kv->authors.list.n;
    s->rules = kv->keeping.rules;
    s->births = kv->keeping.births_on;
    write_head(s);
    kv->pins++;
    return s;
}

void kv_save_close(struct kv_save *s)
{
    CHECK(s->kv->pins > 0);
    s->kv->pins--;
    buf_close(&s->head);
    mem_free(s->kv->alloc, s, sizeof(*s));
}

static void save_number(const struct kv_save *s, const struct kv_version *v, struct buf *out)
{
    const struct kv_version *prev = s->at > s->first ? key_at(s->key, s->at - 1) : NULL;
    int64_t number = version_base(v);
    if (number == kv_default_version_offset(s->kv, prev, true, v->tombstone))
        return;
    buf_u8(out, 'N');
    buf_varint(out, (uint64_t)number);
}

static void save_version(struct kv_save *s, const struct kv_version *v, struct buf *out)
{
    struct kv_stamp stamp;
    s->n_versions++;
    buf_u8(out, v->tombstone ? 'T' : v->stamped ? 'S' : 'V');
    buf_varint(out, (uint64_t)v->mod_revision);
    buf_varint(out, kv_sub_revision(v));
    if (!v->tombstone) {
        buf_varint(out, (uint64_t)(v->mod_revision - kv_create_revision(v)));
        buf_varint(out, (uint64_t)kv_version(v));
        buf_varint(out, (uint64_t)kv_lease(v));
    }
    buf_varint(out, (uint64_t)kv_updated_ms(v));
    buf_varint(out, version_author(v));
    if (!v->tombstone) {
        buf_u8(out, v->type);
        put_bytes(out, kv_value(v));
    }
    if (kv_stamp_of(v, &stamp)) {
        buf_u64(out, stamp.hlc);
        buf_varint(out, stamp.dot);
    }
}

/* Writes what is left of the key's versions, as far as the room goes; true when that is all. */
static bool save_key(struct kv_save *s, size_t end, struct buf *out)
{
    enum { VERSIONS_AHEAD = 4 };
    size_t n = key_count(s->key);
    for (; s->at < n; s->at++) {
        const struct kv_version *v = key_at(s->key, s->at);
        if (v->mod_revision > s->revision)
            break;
        if (out->len >= end)
            return false;
        if (s->at + VERSIONS_AHEAD < n) /* a key's versions are scattered in memory */
            prefetch_lines(kv_detail(key_at(s->key, s->at + VERSIONS_AHEAD)), 6);
        if (s->kept)
            save_number(s, v, out);
        if (s->kept && s->births && s->at == s->first && !v->tombstone)
            kv_save_creation_time_and_author(s->kv, v, out);
        save_version(s, v, out);
    }
    return true;
}

static bool save_keys(struct kv_save *s, size_t end, struct buf *out)
{
    if (s->key && !save_key(s, end, out))
        return false;
    struct kv_walk w = kv_keys_from(&s->kv->keys, s->key ? key_span(s->key) : SPAN_NONE, false);
    if (s->key)
        kv_walk_next(&w);
    for (; kv_walk_key(&w); kv_walk_next(&w)) {
        if (out->len >= end)
            return false;
        s->key = kv_walk_key(&w);
        s->first = s->at = kv_first_retained_version_index(&s->rules, s->key, s->compact);
        s->kept = s->rules.on && keys_is_history_retained(key_span(s->key));
        if (s->at == key_count(s->key) || key_at(s->key, s->at)->mod_revision > s->revision)
            continue;
        s->n_keys++;
        buf_u8(out, 'K');
        put_bytes(out, key_span(s->key));
        if (!save_key(s, end, out))
            return false;
    }
    return true;
}

bool kv_save_step(struct kv_save *s, size_t budget_bytes, struct buf *out)
{
    CHECK(!s->kv->writing && budget_bytes > 0);
    size_t end = out->len + budget_bytes;
    if (s->ended)
        return false;
    if (!s->begun) {
        s->begun = true;
        buf_span(out, buf_all(&s->head));
    }
    for (; s->authors_done < s->n_authors; s->authors_done++) {
        if (out->len >= end)
            return true;
        buf_u8(out, 'A');
        put_bytes(out, kv_authors_name(&s->kv->authors, (uint32_t)s->authors_done + 1));
    }
    if (!save_keys(s, end, out))
        return true;
    buf_u8(out, 'E');
    buf_varint(out, s->n_keys);
    buf_varint(out, s->n_versions);
    s->ended = true;
    return false;
}
