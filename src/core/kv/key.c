/* A key and its versions in memory: see version.h. */
#include "core/kv/kv_int.h"

enum {
    OLDER_CAP_MIN = 2,
    EMBEDDED_KEY_MAX = 30 * 8,  /* what kv_version.embedded can reach */
    EMBEDDED_VALUE_MAX = 1024,  /* beside a larger value the 40 bytes do not count */
    EMBEDDED_AUTHORS = 1 << 12, /* what kv_version.writer has room for */
    WRITER_MASK = (1 << 20) - 1,
};

#define DATUM_MASK (((uint64_t)1 << KEY_DATUM_BITS) - 1)

_Static_assert(sizeof(struct kv_key) == 8 && sizeof(struct kv_version) == 16 &&
                   sizeof(struct kv_detail) == 40,
               "the bytes a key that docs/reference/performance.md tells");
_Static_assert(KV_TYPE_COUNT <= 8 && (int)AUTHORS_MAX <= WRITER_MASK, "the bits of kv_version");

/* ---- a version ---- */

/* From struct kv_version to the end of what stands behind the value. */
static size_t body_size(size_t value_size, bool leased, bool based, bool stamped)
{
    return sizeof(struct kv_version) + value_size + sizeof(int64_t) * (size_t)(leased + based) +
           (stamped ? sizeof(struct kv_stamp) : 0);
}

static size_t facts_size(const struct kv_facts *f)
{
    return body_size(f->value.len, f->lease != 0, f->base != 0, f->stamp != NULL);
}

static size_t version_size(const struct kv_version *v)
{
    return body_size(v->value_size, v->leased, v->based, v->stamped);
}

static inline void write_body(struct kv_version *v, const struct kv_facts *f, size_t embedded,
                              uint32_t writer)
{
    CHECK(f->value.len <= UINT32_MAX && f->base >= 0 && f->type < KV_TYPE_COUNT);
    *v = (struct kv_version){ .mod_revision = f->mod_revision,
                              .value_size = (uint32_t)f->value.len,
                              .type = f->type & 7u,
                              .tombstone = f->tombstone,
                              .leased = f->lease != 0,
                              .based = f->base != 0,
                              .stamped = f->stamp != NULL,
                              .embedded = embedded & 31,
                              .writer = writer & WRITER_MASK };
    uint8_t *at = v->value + f->value.len;
    if (f->lease) {
        memcpy(at, &f->lease, sizeof(f->lease));
        at += sizeof(f->lease);
    }
    if (f->base) {
        memcpy(at, &f->base, sizeof(f->base));
        at += sizeof(f->base);
    }
    if (f->stamp)
        memcpy(at, f->stamp, sizeof(*f->stamp));
    if (f->value.len)
        memcpy(v->value, f->value.data, f->value.len);
}

static struct kv_detail *detail_of(struct kv_version *v)
{
    return (struct kv_detail *)(void *)v - 1;
}

static uint16_t high_bits(const void *address)
{
    CHECK((uintptr_t)address >> 48 == 0);
    return (uint16_t)((uintptr_t)address >> 32);
}

static void set_key(struct kv_version *v, const struct kv_key *key)
{
    detail_of(v)->key_low = (uint32_t)(uintptr_t)key;
    detail_of(v)->key_high = high_bits(key);
}

static void set_older(struct kv_version *newest, const struct kv_older *older)
{
    detail_of(newest)->older_low = (uint32_t)(uintptr_t)older;
    detail_of(newest)->older_high = high_bits(older);
}

struct kv_version *version_new(struct alloc *alloc, const struct kv_key *key,
                               const struct kv_facts *f)
{
    struct kv_detail *d = mem_alloc(alloc, sizeof(*d) + facts_size(f));
    struct kv_version *v = (struct kv_version *)(void *)(d + 1);
    *d = (struct kv_detail){ .sub = f->sub,
                             .create_revision = f->create_revision,
                             .version = f->version,
                             .updated_at_ms = f->updated_at_ms };
    set_key(v, key);
    write_body(v, f, 0, f->author);
    return v;
}

const struct kv_version *kv_stand_in(const struct kv_version *v, int64_t revision,
                                     struct arena *arena)
{
    struct kv_detail *d = arena_alloc(arena, sizeof(*d) + sizeof(*v));
    struct kv_version *made = (struct kv_version *)(void *)(d + 1);
    *d = (struct kv_detail){ 0 };
    *made = (struct kv_version){ .mod_revision = revision };
    set_key(made, key_of(v));
    return made;
}

/* The memory of an embedded one goes with its key: key_free. */
void version_free(struct alloc *alloc, struct kv_version *v)
{
    if (!v->embedded)
        mem_free(alloc, detail_of(v), sizeof(struct kv_detail) + version_size(v));
}

static size_t base_offset(const struct kv_version *v)
{
    return v->value_size + (v->leased ? sizeof(int64_t) : 0);
}

int64_t version_base(const struct kv_version *v)
{
    int64_t base = 0;
    if (v->based)
        memcpy(&base, v->value + base_offset(v), sizeof(base));
    return base;
}

void version_clear_base(struct kv_version *v)
{
    if (v->based)
        memset(v->value + base_offset(v), 0, sizeof(int64_t));
}

bool kv_stamp_of(const struct kv_version *v, struct kv_stamp *out)
{
    if (v->stamped)
        memcpy(out, v->value + base_offset(v) + (v->based ? sizeof(int64_t) : 0), sizeof(*out));
    return v->stamped;
}

int64_t kv_updated_ms(const struct kv_version *v)
{
    if (!v->embedded)
        return kv_detail(v)->updated_at_ms;
    const struct kv_key *key = key_of(v);
    if (key->alone)
        return (int64_t)key->datum;
    const struct kv_older *o = key_older(key);
    CHECK(o);
    return o->embedded_ms;
}

/* ---- a key ---- */

struct kv_key *key_new(struct alloc *alloc, struct span bytes)
{
    CHECK(bytes.len > 0 && bytes.len <= UINT32_MAX);
    bool is_long = bytes.len >= KEY_LONG;
    struct kv_key *key = mem_alloc(alloc, 8 * (key_words(bytes.len) + is_long));
    if (is_long)
        memcpy(key++, &bytes.len, sizeof(bytes.len));
    *key = (struct kv_key){ .size = is_long ? KEY_LONG : (uint16_t)bytes.len };
    memcpy(key->bytes, bytes.data, bytes.len);
    return key;
}

/* Never one of our own keys: an embedding key moves, and other parts point to the bytes of ours. */
static bool may_embed(struct span key, const struct kv_facts *f)
{
    return f->version == 1 && f->create_revision == f->mod_revision &&
           key.len <= EMBEDDED_KEY_MAX && f->value.len <= EMBEDDED_VALUE_MAX &&
           f->sub >> KV_SUB_BITS == 0 && f->author < EMBEDDED_AUTHORS &&
           (uint64_t)f->updated_at_ms <= DATUM_MASK && !keys_is_reserved(key);
}

struct kv_key *key_new_with(struct alloc *alloc, struct span bytes, const struct kv_facts *first)
{
    struct kv_key *key;
    if (!may_embed(bytes, first)) {
        key = key_new(alloc, bytes);
        key_push(alloc, key, first);
        return key;
    }
    CHECK(bytes.len > 0 && !first->tombstone);
    size_t words = key_words(bytes.len);
    key = mem_alloc(alloc, 8 * words + facts_size(first));
    *key = (struct kv_key){ .size = (uint16_t)bytes.len,
                            .embeds = 1,
                            .alone = 1,
                            .datum = (uint64_t)first->updated_at_ms & DATUM_MASK };
    memcpy(key->bytes, bytes.data, bytes.len);
    write_body(key_embedded(key), first, words, first->author << KV_SUB_BITS | first->sub);
    return key;
}

void key_free(struct alloc *alloc, struct kv_key *key)
{
    struct kv_version *v;
    while ((v = key_take_oldest(alloc, key)) != NULL)
        version_free(alloc, v);
    bool is_long = key->size == KEY_LONG;
    size_t size = 8 * (key_words(key_span(key).len) + is_long);
    mem_free(alloc, key - is_long, size + (key->embeds ? version_size(key_embedded(key)) : 0));
}

bool key_has_slack(const struct kv_key *key)
{
    return key->embeds && !key_at(key, 0)->embedded;
}

struct kv_key *key_move(struct alloc *alloc, struct kv_key *key)
{
    CHECK(key_has_slack(key));
    struct kv_key *to = key_new(alloc, key_span(key));
    to->datum = key->datum;
    key->datum = 0;
    for (size_t i = key_count(to); i-- > 0;)
        set_key(key_at(to, i), to);
    return to;
}

/* ---- its versions ---- */

static size_t older_size(uint32_t cap)
{
    return sizeof(struct kv_older) + cap * sizeof(struct kv_version *);
}

static struct kv_older *older_new(struct alloc *alloc, const struct kv_key *key)
{
    struct kv_older *o = mem_alloc(alloc, older_size(OLDER_CAP_MIN));
    *o = (struct kv_older){ .cap = OLDER_CAP_MIN,
                            .embedded_ms = key->alone ? (int64_t)key->datum : 0 };
    return o;
}

static struct kv_older *older_resize(struct alloc *alloc, struct kv_older *o, uint32_t cap)
{
    CHECK(cap <= UINT32_MAX / 2);
    if (o->head) {
        memmove(o->items, o->items + o->head, o->n * sizeof(struct kv_version *));
        o->head = 0;
    }
    if (cap != o->cap)
        o = mem_resize(alloc, o, older_size(o->cap), older_size(cap));
    o->cap = cap;
    return o;
}

struct kv_version *key_push(struct alloc *alloc, struct kv_key *key, const struct kv_facts *f)
{
    struct kv_version *v = version_new(alloc, key, f), *before = key_newest(key);
    if (before) {
        struct kv_older *o = key_older(key);
        if (!o)
            o = older_new(alloc, key);
        else if (o->head + o->n == o->cap)
            o = older_resize(alloc, o, o->head > o->cap / 2 ? o->cap : o->cap * 2);
        o->items[o->head + o->n++] = before;
        set_older(v, o);
    }
    CHECK((uintptr_t)v / 8 <= DATUM_MASK);
    key->alone = 0;
    key->datum = (uintptr_t)v / 8 & DATUM_MASK;
    return v;
}

struct kv_version *key_take_oldest(struct alloc *alloc, struct kv_key *key)
{
    struct kv_older *o = key_older(key);
    struct kv_version *newest = key_newest(key);
    if (!o) {
        key->alone = 0;
        key->datum = 0;
        return newest;
    }
    struct kv_version *v = o->items[o->head++];
    if (--o->n == 0) {
        mem_free(alloc, o, older_size(o->cap));
        set_older(newest, NULL);
    } else if (o->n <= o->cap / 8) {
        set_older(newest, older_resize(alloc, o, o->cap / 4));
    }
    return v;
}

size_t key_before(const struct kv_key *key, int64_t revision, uint32_t sub)
{
    size_t low = 0, high = key_count(key);
    /* Most searches end at either end of the history, and each probe is likely a cache miss. */
    if (!high || key_newest(key)->mod_revision < revision)
        return high;
    if (key_at(key, 0)->mod_revision > revision)
        return 0;
    while (low < high) {
        size_t middle = low + (high - low) / 2;
        const struct kv_version *v = key_at(key, middle);
        if (v->mod_revision < revision || (v->mod_revision == revision && kv_sub_revision(v) < sub))
            low = middle + 1;
        else
            high = middle;
    }
    return low;
}

size_t key_kept(const struct kv_key *key, int64_t compact)
{
    size_t i = key_before(key, compact, 0);
    if (i == 0 || (i < key_count(key) && key_at(key, i)->mod_revision == compact))
        return i;
    return key_at(key, i - 1)->tombstone ? i : i - 1;
}

struct kv_version *key_last(const struct kv_key *key, int64_t revision)
{
    struct kv_version *newest = key_newest(key);
    if (newest && newest->mod_revision <= revision)
        return newest;
    size_t i = key_before(key, revision + 1, 0); /* revision < newest, so this does not overflow */
    return i ? key_at(key, i - 1) : NULL;
}
