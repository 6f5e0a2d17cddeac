/* Reads the records that save.c describes. The file around them has checksums of its own; what
 * passes those and still breaks a rule of the store is refused here, so that no later step meets
 * it. */
#include "core/kv/kv_int.h"

static enum err load_begin(struct kv *kv, const struct kv_record *r)
{
    struct kv_loading *l = &kv->loading;
    CHECK(kv->keys.n == 0 && kv->revision == 1 && !kv->writing);
    kv->compact = r->compact;
    l->revision = r->revision;
    l->n_authors = r->n_authors;
    l->begun = true;
    kv->keeping.births_on = r->births;
    return r->bytes.len ? kv_load_retention_state(kv, r->bytes) : ERR_OK;
}

static enum err load_author(struct kv *kv, const struct kv_record *r)
{
    size_t n = kv->authors.list.n;
    if (kv->loading.name.len || n >= kv->loading.n_authors)
        return ERR_CORRUPT;
    return kv_authors_number(&kv->authors, r->bytes) == n + 1 ? ERR_OK : ERR_CORRUPT;
}

/* The key at hand has all its versions. */
static enum err finish_key(struct kv *kv)
{
    struct kv_key *key = kv->loading.key;
    if (!kv->loading.name.len)
        return ERR_OK;
    if (!key || kv->loading.has_number || kv->loading.has_birth ||
        (kv->loading.kept &&
         kv_first_retained_version_index(&kv->keeping.rules, key, kv->compact) > 0))
        return ERR_CORRUPT;
    if (key_live(key)) {
        kv->live_bytes += key_span(key).len + key_newest(key)->value_size;
        kv->loading.leased = kv->loading.leased || key_newest(key)->leased;
    }
    kv_keys_append(&kv->keys, key, key_live(key));
    kv->loading.key = NULL;
    return ERR_OK;
}

static enum err load_key(struct kv *kv, const struct kv_record *r)
{
    struct kv_loading *l = &kv->loading;
    if (kv->authors.list.n != l->n_authors)
        return ERR_CORRUPT;
    if (span_compare(buf_all(&l->name), r->bytes) >= 0)
        return ERR_CORRUPT;
    enum err e = finish_key(kv);
    if (e)
        return e;
    buf_reset(&l->name);
    buf_span(&l->name, r->bytes);
    l->kept = kv->keeping.rules.on && keys_is_history_retained(r->bytes);
    return ERR_OK;
}

/* Later than the one before it. And where that is older than the compact revision, reads there must
 * still need it. */
static bool in_order(const struct kv *kv, const struct kv_version *prev, const struct kv_record *v,
                     bool kept)
{
    if (!kept && prev->mod_revision < kv->compact && v->mod_revision <= kv->compact)
        return false;
    return prev->mod_revision < v->mod_revision ||
           (prev->mod_revision == v->mod_revision && kv_sub_revision(prev) < v->sub);
}

/* A copy from another region has its writer's version, whatever came before it here. */
static bool continues(const struct kv_version *prev, const struct kv_record *v)
{
    return v->create_revision == kv_create_revision(prev) &&
           (v->stamped || v->version == kv_version(prev) + 1);
}

static bool begins(const struct kv_record *v)
{
    return v->stamped ? v->create_revision == v->mod_revision : v->version == 1;
}

bool kv_record_follows(const struct kv *kv, const struct kv_version *prev,
                       const struct kv_record *v, bool kept)
{
    bool tombstone = v->letter == 'T';
    if (v->mod_revision < 2 || v->mod_revision > kv->loading.revision)
        return false;
    if (!tombstone && (v->version < 1 || v->version > KV_COUNT_MAX || v->create_revision < 2 ||
                       v->create_revision > v->mod_revision))
        return false;
    if (prev && !in_order(kv, prev, v, kept))
        return false;
    if (prev && !prev->tombstone)
        return tombstone || continues(prev, v);
    /* Begins a life; or stands first, and what came before is compacted away. */
    bool before_gone = !prev && v->mod_revision <= kv->compact;
    if (tombstone)
        return before_gone && (kept || v->mod_revision == kv->compact);
    if (begins(v))
        return v->create_revision == v->mod_revision;
    return before_gone;
}

struct kv_facts kv_record_facts(const struct kv_record *r, int64_t number)
{
    bool tombstone = r->letter == 'T';
    return (struct kv_facts){ .value = r->bytes,
                              .mod_revision = r->mod_revision,
                              .create_revision = r->create_revision,
                              .version = r->version,
                              .lease = tombstone ? 0 : r->lease,
                              .updated_at_ms = r->updated_at_ms,
                              .base = number,
                              .stamp = r->stamped ? &r->stamp : NULL,
                              .sub = r->sub,
                              .author = r->author,
                              .type = r->type,
                              .tombstone = tombstone };
}

static enum err load_version(struct kv *kv, const struct kv_record *r)
{
    struct kv_loading *l = &kv->loading;
    struct span name = buf_all(&l->name);
    const struct kv_version *prev = l->key ? key_newest(l->key) : NULL;
    if (!name.len || r->author > l->n_authors || !kv_record_follows(kv, prev, r, l->kept))
        return ERR_CORRUPT;
    bool history = l->kept || (r->letter == 'T' && keys_is_history_retained(name));
    int64_t number = kv_default_version_offset(kv, prev, history, r->letter == 'T');
    if (l->has_number)
        number = l->number;
    l->has_number = false;
    if (r->version + number > KV_COUNT_MAX)
        return ERR_CORRUPT;
    if (l->has_birth && (r->letter == 'T' || begins(r)))
        return ERR_CORRUPT;
    struct kv_facts f = kv_record_facts(r, number);
    if (l->key)
        key_push(kv->alloc, l->key, &f);
    else
        l->key = key_new_with(kv->alloc, name, &f);
    kv->n_versions++;
    if (l->has_birth)
        kv_load_creation_time_and_author(kv, key_newest(l->key));
    l->has_birth = false;
    return ERR_OK;
}

static enum err load_birth(struct kv *kv, const struct kv_record *r)
{
    struct kv_loading *l = &kv->loading;
    if (l->key || !l->kept || !kv->keeping.births_on || l->has_birth || r->author > l->n_authors)
        return ERR_CORRUPT;
    l->born_ms = r->updated_at_ms;
    l->born_by = r->author;
    l->has_birth = true;
    return ERR_OK;
}

static enum err load_number(struct kv *kv, const struct kv_record *r)
{
    struct kv_loading *l = &kv->loading;
    if (!l->kept || l->has_number)
        return ERR_CORRUPT;
    l->number = r->version;
    l->has_number = true;
    return ERR_OK;
}

static enum err load_end(struct kv *kv, const struct kv_record *r)
{
    if (finish_key(kv) != ERR_OK)
        return ERR_CORRUPT;
    if (kv->authors.list.n != kv->loading.n_authors || r->n_keys != kv->keys.n ||
        r->n_versions != kv->n_versions)
        return ERR_CORRUPT;
    kv_index_fill(&kv->index, &kv->keys);
    buf_shrink(&kv->loading.name, 0);
    kv->loading.ended = true;
    return ERR_OK;
}

static enum err load_record(struct kv *kv, struct span *in)
{
    struct kv_record r;
    enum err e = kv_record_read(in, &r);
    if (e)
        return e;
    if (kv->loading.ended || (r.letter == 'B') == kv->loading.begun)
        return ERR_CORRUPT;
    switch (r.letter) {
    case 'B':
        return load_begin(kv, &r);
    case 'A':
        return load_author(kv, &r);
    case 'K':
        return load_key(kv, &r);
    case 'N':
        return load_number(kv, &r);
    case 'C':
        return load_birth(kv, &r);
    case 'V':
    case 'T':
        return load_version(kv, &r);
    default:
        return load_end(kv, &r);
    }
}

enum err kv_load(struct kv *kv, struct span records)
{
    enum err e = ERR_OK;
    while (!e && records.len)
        e = load_record(kv, &records);
    return e;
}

/* ---- the history ---- Behind the compact revision every version is kept, so their places are
 * known beforehand: first come those of the first revision, by sub from 0, then those of the next.
 * Each must be taken once. Of the compact revision itself there may be a part, or nothing. */

struct sorting {
    int64_t first;    /* revision */
    size_t revisions; /* from there on */
    size_t *starts;   /* where each begins in order; one more at the end */
    struct kv_version **order;
    size_t partial; /* versions of the compact revision in order so far */
};

static bool count(const struct kv *kv, struct sorting *s, struct kv_version *v)
{
    (void)kv;
    s->starts[v->mod_revision - s->first + 1]++;
    return true;
}

static bool place(const struct kv *kv, struct sorting *s, struct kv_version *v)
{
    const size_t *start = &s->starts[v->mod_revision - s->first];
    size_t at = start[0] + (v->mod_revision == kv->compact ? s->partial++ : kv_sub_revision(v));
    if (at >= start[1] || s->order[at])
        return false;
    s->order[at] = v;
    return true;
}

/* Visits the versions from the compact revision on, until visit answers false. */
static inline bool each(const struct kv *kv, struct sorting *s,
                        bool (*visit)(const struct kv *, struct sorting *, struct kv_version *))
{
    const struct kv_key *key;
    for (struct kv_walk w = kv_keys_from(&kv->keys, SPAN_NONE, false);
         (key = kv_walk_key(&w)) != NULL; kv_walk_next(&w)) {
        kv_walk_prefetch(&w);
        for (size_t i = key_count(key); i > 0 && key_at(key, i - 1)->mod_revision >= kv->compact;)
            if (!visit(kv, s, key_at(key, --i)))
                return false;
    }
    return true;
}

/* Versions of one revision, by sub: a heap, largest on top. */
static void sink(struct kv_version **heap, size_t at, size_t n)
{
    for (size_t child; (child = 2 * at + 1) < n; at = child) {
        if (child + 1 < n && kv_sub_revision(heap[child + 1]) > kv_sub_revision(heap[child]))
            child++;
        if (kv_sub_revision(heap[at]) >= kv_sub_revision(heap[child]))
            return;
        struct kv_version *v = heap[at];
        heap[at] = heap[child];
        heap[child] = v;
    }
}

static enum err sort_by_sub(struct kv_version **items, size_t n)
{
    for (size_t i = n / 2; i-- > 0;)
        sink(items, i, n);
    for (size_t end = n; end-- > 1;) {
        struct kv_version *v = items[0];
        items[0] = items[end];
        items[end] = v;
        sink(items, 0, end);
    }
    for (size_t i = 1; i < n; i++)
        if (kv_sub_revision(items[i - 1]) == kv_sub_revision(items[i]))
            return ERR_CORRUPT;
    return ERR_OK;
}

static enum err fill_history(struct kv *kv, struct sorting *s)
{
    each(kv, s, count);
    for (size_t i = 0; i < s->revisions; i++) {
        if (s->starts[i + 1] == 0 && s->first + (int64_t)i != kv->compact)
            return ERR_CORRUPT; /* a revision that changed nothing */
        s->starts[i + 1] += s->starts[i];
    }
    size_t n = s->starts[s->revisions];
    s->order = mem_zero(kv->alloc, (n + 1) * sizeof(*s->order));
    enum err e = each(kv, s, place) ? sort_by_sub(s->order, s->partial) : ERR_CORRUPT;
    for (size_t i = 0; !e && i < n; i++)
        kv_queue_push(&kv->history, s->order[i]);
    mem_free(kv->alloc, s->order, (n + 1) * sizeof(*s->order));
    return e;
}

bool kv_loaded_leases(const struct kv *kv)
{
    return kv->loading.leased;
}

enum err kv_load_end(struct kv *kv)
{
    if (!kv->loading.ended)
        return ERR_CORRUPT;
    kv->revision = kv->loading.revision;
    struct sorting s = { .first = kv->compact > 2 ? kv->compact : 2 };
    /* As many as there are revisions; each but the compacted one must have a version. */
    s.revisions = kv->revision < s.first ? 0 : (size_t)(kv->revision - s.first) + 1;
    if (s.revisions > kv->n_versions + (kv->compact == s.first))
        return ERR_CORRUPT;
    s.starts = mem_zero(kv->alloc, (s.revisions + 1) * sizeof(*s.starts));
    enum err e = fill_history(kv, &s);
    mem_free(kv->alloc, s.starts, (s.revisions + 1) * sizeof(*s.starts));
    if (!e)
        for (size_t end = kv_queue_find(&kv->history, kv->compact + 1, 0); kv->looked < end;)
            kv_skip_compacted_entry(kv);
    return e;
}
