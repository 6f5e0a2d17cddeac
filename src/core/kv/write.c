#include "core/kv/kv_int.h"

enum { CHANGES_KEEP = 4096 }; /* room that stays between transactions */

void kv_begin(struct kv *kv, int64_t now_ms, struct span author)
{
    CHECK(!kv->writing);
    CHECK(!kv->loading.begun || kv->loading.ended);
    if (kv->changes.cap > CHANGES_KEEP)
        VEC_CLOSE(&kv->changes, kv->alloc);
    kv->changes.n = 0;
    kv->writing = true;
    kv->now_ms = now_ms;
    kv->author = kv_authors_number(&kv->authors, author);
}

void kv_begin_long(struct kv *kv, int64_t now_ms, struct span author)
{
    CHECK(!kv->held);
    kv->before.n_authors = kv->authors.list.n;
    kv_begin(kv, now_ms, author);
    kv->open = kv->held = true;
    kv->pins++;
    kv->keys.side = 1;
    kv->before.n_versions = kv->n_versions;
    kv->before.live_bytes = kv->live_bytes;
}

void kv_pause(struct kv *kv)
{
    CHECK(kv->open && kv->writing);
    kv->writing = false;
    kv->keys.side = 0;
}

void kv_resume(struct kv *kv)
{
    CHECK(kv->open && !kv->writing);
    kv->writing = true;
    kv->keys.side = 1;
}

void kv_let_go(struct kv *kv)
{
    CHECK(kv->held && kv->pins > 0);
    kv->held = false;
    kv->pins--;
}

const struct kv_change *kv_pending_changes(const struct kv *kv, size_t *n)
{
    CHECK(kv->writing);
    *n = kv->changes.n;
    return kv->changes.items;
}

void kv_end(struct kv *kv, const struct kv_change **changes, size_t *n)
{
    CHECK(kv->writing);
    kv->revision = kv_newest(kv);
    kv->writing = false;
    if (kv->open)
        kv_keys_settle(&kv->keys);
    kv->open = false;
    kv->stamper = NULL;
    if (kv->changes.n)
        kv_retention_mark_day(kv);
    *changes = kv->changes.items;
    *n = kv->changes.n;
}

static const struct kv_version *live_or_null(const struct kv_version *v)
{
    return v && !v->tombstone ? v : NULL;
}

/* What a read before this transaction gives. */
static const struct kv_version *before_transaction(const struct kv *kv, const struct kv_key *key)
{
    if (!key_newest(key) || key_newest(key)->mod_revision <= kv->revision)
        return live_or_null(key_newest(key));
    return kv_visible(key, kv->revision);
}

static void stamp_facts(const struct kv *kv, struct kv_facts *f)
{
    CHECK(kv->writing);
    f->mod_revision = kv->revision + 1;
    f->sub = (uint32_t)kv->changes.n;
    f->updated_at_ms = kv->now_ms;
    f->author = kv->author;
}

/* A new version becomes the last of the history and of the transaction. */
static inline void note(struct kv *kv, size_t key_size, struct kv_version *v,
                        const struct kv_version *prev, const struct kv_version *replaced)
{
    if (replaced)
        kv->live_bytes -= key_size + replaced->value_size;
    if (!v->tombstone)
        kv->live_bytes += key_size + v->value_size;
    kv->n_versions++;
    kv_queue_push(&kv->history, v);
    VEC_PUSH(&kv->changes, kv->alloc, ((struct kv_change){ v, prev, replaced }));
}

/* The order is the caller's. True: the key was live. */
static bool add_version(struct kv *kv, struct kv_key *key, struct kv_facts *f)
{
    const struct kv_version *prev = before_transaction(kv, key);
    const struct kv_version *replaced = live_or_null(key_newest(key));
    stamp_facts(kv, f);
    note(kv, key_span(key).len, key_push(kv->alloc, key, f), prev, replaced);
    return replaced != NULL;
}

static inline void add_put(struct kv *kv, struct kv_key *key, struct span name, struct kv_facts *f)
{
    if (key) {
        if (!add_version(kv, key, f))
            kv_keys_set_live(&kv->keys, key, true);
        return;
    }
    stamp_facts(kv, f);
    key = key_new_with(kv->alloc, name, f);
    note(kv, name.len, key_newest(key), NULL, NULL);
    kv_index_add(&kv->index, key);
    kv_keys_add(&kv->keys, key, true);
}

void kv_stamp_with(struct kv *kv, kv_stamper *stamper, void *context)
{
    CHECK(kv->writing);
    kv->stamper = stamper;
    kv->stamper_context = context;
}

/* The first version of an era is left to creations, so that every region recognizes them. */
struct kv_counts kv_counts_next(struct kv_counts last, int64_t era)
{
    int64_t least = era * KV_ERA_VERSIONS + (last.version ? 2 : 1);
    return (struct kv_counts){ last.number < least ? least : last.number + 1,
                               last.version < least ? least : last.version + 1 };
}

bool kv_is_creation(const struct kv_version *v)
{
    return kv_version(v) == 1 ||
           (kv_version(v) % KV_ERA_VERSIONS == 1 && kv_create_revision(v) == v->mod_revision);
}

void kv_put_copy(struct kv *kv, const struct kv_put *put, int64_t number, int64_t version,
                 const struct kv_stamp *stamp)
{
    CHECK(version > 0 && number >= version && stamp);
    struct kv_key *key = kv_index_get(&kv->index, put->key);
    bool kept = kv->keeping.rules.on && keys_is_history_retained(put->key);
    bool live = key && key_live(key);
    struct kv_facts f = {
        .value = put->value,
        .create_revision = live ? kv_create_revision(key_newest(key)) : kv->revision + 1,
        .version = version,
        .base = kept ? number - version : 0,
        .stamp = stamp,
        .type = put->type,
    };
    add_put(kv, key, put->key, &f);
}

void kv_put_checked(struct kv *kv, const struct kv_put *put, struct kv_put_result *out)
{
    struct kv_key *key = kv_index_get(&kv->index, put->key);
    const struct kv_version *prev = key ? live_or_null(key_newest(key)) : NULL;
    struct span value = put->value;
    if (put->ignore_value)
        value = prev ? kv_value(prev) : SPAN_NONE;
    int64_t era = 0;
    const struct kv_stamp *stamp =
        kv->stamper ? kv->stamper(kv->stamper_context, put->key, &era) : NULL;
    struct kv_facts f = {
        .value = value,
        .create_revision = prev ? kv_create_revision(prev) : kv->revision + 1,
        .version = prev ? kv_version(prev) + 1 : 1,
        .lease = put->ignore_lease && prev ? kv_lease(prev) : put->lease,
        .base = kv_next_version_offset(kv, key, put->key),
        .stamp = stamp,
        .type = put->ignore_value && prev ? (uint8_t)prev->type : put->type,
    };
    if (era) {
        CHECK(stamp);
        struct kv_counts last = { f.base + f.version - 1, f.version - 1 };
        struct kv_counts next = kv_counts_next(last, era);
        f.version = next.version;
        f.base = next.number - next.version;
    }
    add_put(kv, key, put->key, &f);
    out->prev = put->prev_kv ? prev : NULL;
}

enum err kv_put(struct kv *kv, const struct kv_put *put, struct kv_put_result *out)
{
    CHECK(kv->writing);
    enum err e = kv_check_put(put);
    if (e)
        return e;
    if ((put->ignore_value || put->ignore_lease) && !kv_get(kv, put->key, 0))
        return ERR_KEY_NOT_FOUND;
    kv_put_checked(kv, put, out);
    return ERR_OK;
}

static void bury(struct kv *kv, struct kv_key *key)
{
    struct kv_facts f = { .base = kv_record_last_version_of_deleted_key(kv, key),
                          .tombstone = true };
    bool was_live = add_version(kv, key, &f);
    CHECK(was_live);
}

void kv_burial_begin(const struct kv *kv, const struct kv_delete *del, struct arena *arena,
                     struct kv_delete_result *out, struct kv_burial *burial)
{
    *burial = (struct kv_burial){ .bounds = kv_bounds(del->key, del->range_end), .out = out };
    const struct kv_bounds *b = &burial->bounds;
    size_t low = kv_keys_rank(&kv->keys, b->begin);
    size_t high = b->open ? kv_keys_live(&kv->keys) : kv_keys_rank(&kv->keys, b->end);
    burial->left = high > low ? high - low : 0;
    burial->walk = kv_keys_from(&kv->keys, b->begin, true);
    *out = (struct kv_delete_result){ 0 };
    if (del->prev_kv && burial->left)
        out->prev = arena_alloc(arena, burial->left * sizeof(*out->prev));
}

/* A deletion changes counts and no node's keys, so the walk may go on through it. */
bool kv_burial_step(struct kv *kv, struct kv_burial *b, size_t *budget)
{
    for (; b->left > 0; b->left--, --*budget) {
        if (*budget == 0)
            return true;
        struct kv_key *key = kv_walk_key(&b->walk);
        CHECK(key && !kv_bounds_past(&b->bounds, key));
        if (b->out->prev)
            b->out->prev[b->out->n_prev++] = key_newest(key);
        bury(kv, key);
        kv_walk_bury(&kv->keys, &b->walk);
        kv_walk_next(&b->walk);
        b->out->deleted++;
    }
    return false;
}

struct kv_trail {
    struct kv_walk walk; /* to the next live key */
};

struct kv_trail *kv_trail_open(struct arena *arena)
{
    return ARENA_NEW(arena, struct kv_trail);
}

void kv_trail_delete(struct kv *kv, struct kv_trail *t, struct span name)
{
    struct kv_key *key = t->walk.keys ? kv_walk_key(&t->walk) : NULL;
    if (!key || !span_equal(key_span(key), name)) {
        t->walk = kv_keys_from(&kv->keys, name, true);
        key = kv_walk_key(&t->walk);
    }
    CHECK(key && span_equal(key_span(key), name));
    bury(kv, key);
    kv_walk_bury(&kv->keys, &t->walk);
    kv_walk_next(&t->walk);
}

void kv_changes_yet(const struct kv *kv, const struct kv_change **changes, size_t *n)
{
    CHECK(kv->open);
    *changes = kv->changes.items;
    *n = kv->changes.n;
}

static void delete_range(struct kv *kv, const struct kv_delete *del, struct arena *arena,
                         struct kv_delete_result *out)
{
    struct kv_burial burial;
    size_t all = SIZE_MAX;
    kv_burial_begin(kv, del, arena, out, &burial);
    bool more = kv_burial_step(kv, &burial, &all);
    CHECK(!more);
}

enum err kv_delete(struct kv *kv, const struct kv_delete *del, struct arena *arena,
                   struct kv_delete_result *out)
{
    CHECK(kv->writing);
    enum err e = kv_check_delete(del);
    if (e)
        return e;
    *out = (struct kv_delete_result){ 0 };
    if (del->range_end.len) {
        delete_range(kv, del, arena, out);
        return ERR_OK;
    }
    struct kv_key *key = kv_index_get(&kv->index, del->key);
    if (!key || !key_live(key))
        return ERR_OK;
    if (del->prev_kv) {
        out->prev = ARENA_ARRAY(arena, const struct kv_version *, 1);
        out->prev[out->n_prev++] = key_newest(key);
    }
    bury(kv, key);
    kv_keys_set_live(&kv->keys, key, false);
    out->deleted = 1;
    return ERR_OK;
}
