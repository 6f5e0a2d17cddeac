/* Plans Consul key-value transactions. Operations run in order on working copies of their keys. The
 * final changes become one transaction, guarded by compares on the original versions. */
#include "base/check.h"
#include "base/format.h"
#include "core/coordinate/coordinate_int.h"

/* If a locked key is deleted with its session (behavior "delete"), Consul's lock delay normally
 * still applies. A delay shorter than this is dropped with the key, because it would be over before
 * another client could lock the key anyway. */
enum { DELAY_MS_MIN = 100 };

enum {
    ENTRY_BYTES = 256, /* estimated bytes of JSON around the key and value of an entry */
    TREE_PAGE = 1000,  /* number of keys that get-tree fetches at a time */
    /* One operation may delete and put its key, write its metadata, delete the old lock key and put
     * the new one. */
    WRITES_PER_OP = 5,
    COMPARES_PER_OP = 4,
    NESTED_OPS_MAX = 32,
    /* These two limits keep a transaction's compares and nested operations within KV_OPS_MAX.
     *
     * A blind write sets a key without reading it, so it should succeed even if another client has
     * just changed the key's value. Allowing that takes three compares for the key. If the
     * transaction has more than BLIND_SLOTS_MAX keys, each key gets a single compare instead, which
     * fails on any change.
     *
     * SESSION_GUARDS_MAX is the maximum number of compares that check that a session still
     * exists. */
    BLIND_SLOTS_MAX = 8,
    SESSION_GUARDS_MAX = 16,
    /* A transaction can read keys again that one of its get-tree operations has already returned.
     * This limits the total bytes of such repeated results. Otherwise a small request could read
     * the same large tree 64 times and block the event loop. */
    REPEATED_BYTES_MAX = 64 << 20,
};

/* The working copy of a key, after the operations so far. */
struct slot {
    struct consul_kv_entry entry;
    struct consul_kv_meta about;
    const struct kv_version *was;
    struct span locked_by; /* the lock holder according to the store */
    int64_t lease;         /* the lease that the key is attached to */
    /* Whether the key exists (`there`), was changed by this transaction (`dirty`), and is covered
     * by one of its delete-tree operations (`swept`). */
    bool there, dirty, swept;
    bool removed; /* true if the key was deleted, so that a later write creates it anew */
    bool read;    /* true if an operation depends on the key's value or index */
    /* True if the key's metadata must not be attached to the key's lease. The metadata holds the
     * lock delay, which must still apply after the key has expired. */
    bool outlives;
    /* True if the key was deleted but has left metadata behind, such as flags or a lock, that must
     * be cleaned up. */
    bool orphaned;
};

struct plan {
    const struct kv *kv;
    int64_t now_ms;
    const struct consul_kv_result_limits *limits;
    struct arena *arena;
    struct consul_kv_plan *out;
    struct slot *slots[COORDINATE_OPS_MAX + 1];
    size_t n_slots, n_trees, n_session_guards;
    struct span trees[COORDINATE_OPS_MAX];
    struct span listed[COORDINATE_OPS_MAX]; /* prefixes of the finished get-tree operations */
    size_t n_listed, repeated_bytes;
    struct coordinate_error *errors;
    size_t ops_max;  /* capacity of the array out->ops */
    size_t capacity; /* capacity of the result array out->results */
    size_t op;       /* index of the current operation */
};

__attribute__((format(printf, 2, 3))) static bool fail(struct plan *p, const char *format, ...)
{
    va_list args;
    va_start(args, format);
    const char *what = (const char *)arena_vformat(p->arena, format, args).data;
    va_end(args);
    p->errors[p->out->n_errors++] = (struct coordinate_error){ .op = p->op, .what = what };
    return false;
}

size_t consul_kv_estimate_entry_bytes(struct span key, size_t value_bytes)
{
    /* The response encodes values in base64. */
    size_t bytes = ENTRY_BYTES + (value_bytes + 2) / 3 * 4;
    for (size_t i = 0; i < key.len; i++)
        bytes += key.data[i] < 0x80 && key.data[i] > '"' && key.data[i] != '\\' ? 1 : 6;
    return bytes;
}

static bool has_any_prefix(struct span key, const struct span *prefixes, size_t n)
{
    for (size_t i = 0; i < n; i++)
        if (span_starts(key, prefixes[i]))
            return true;
    return false;
}

static enum err charge(struct plan *p, struct span key, size_t bytes)
{
    if (has_any_prefix(key, p->listed, p->n_listed))
        p->repeated_bytes += bytes;
    if (p->repeated_bytes > REPEATED_BYTES_MAX)
        return ERR_ANSWER_TOO_LARGE;
    p->out->result_bytes += bytes;
    return p->limits ? p->limits->charge(p->limits->context, p->out->result_bytes) : ERR_OK;
}

static enum err add_result(struct plan *p, const struct coordinate_result *t)
{
    enum err e = charge(
        p, t->entry.key,
        consul_kv_estimate_entry_bytes(t->entry.key, t->with_value ? t->entry.value.len : 0));
    if (e != ERR_OK)
        return e;
    struct consul_kv_plan *out = p->out;
    if (out->n_results == p->capacity) {
        size_t capacity = p->capacity ? 2 * p->capacity : 8;
        struct coordinate_result *more = ARENA_ARRAY(p->arena, struct coordinate_result, capacity);
        if (out->n_results)
            memcpy(more, out->results, out->n_results * sizeof(*more));
        out->results = more;
        p->capacity = capacity;
    }
    out->results[out->n_results++] = *t;
    return ERR_OK;
}

/* ---- keys ---- */

static bool is_in_deleted_tree(const struct plan *p, struct span key)
{
    return has_any_prefix(key, p->trees, p->n_trees);
}

static void remove_slot(struct slot *s)
{
    s->dirty = s->dirty || s->there;
    s->removed = true;
    s->there = s->outlives = false;
    s->lease = 0;
    s->about = (struct consul_kv_meta){ .flags = 0 };
    s->entry = (struct consul_kv_entry){ .key = s->entry.key };
}

static struct slot *slot_of(struct plan *p, struct span key)
{
    for (size_t i = 0; i < p->n_slots; i++)
        if (span_equal(p->slots[i]->entry.key, key))
            return p->slots[i];
    struct slot *s = ARENA_NEW(p->arena, struct slot);
    CHECK(p->n_slots <= COORDINATE_OPS_MAX);
    p->slots[p->n_slots++] = s;
    s->was = kv_get(p->kv, consul_kv_build_store_key(key, p->arena), 0);
    s->swept = is_in_deleted_tree(p, key);
    s->there = s->was != NULL;
    if (s->there) {
        consul_kv_entry_from_kv_version(p->kv, s->was, p->arena, &s->entry);
        s->lease = kv_lease(s->was);
    }
    s->entry.key = key;
    consul_kv_meta_get(p->kv, key, p->arena, &s->about);
    s->locked_by = s->about.session;
    if (!s->there && consul_kv_key_has_orphaned_metadata(p->kv, key, p->arena)) {
        s->about = (struct consul_kv_meta){ .free_ms = s->about.free_ms };
        s->orphaned = true;
    }
    s->outlives = s->lease && s->about.delay_ms >= DELAY_MS_MIN;
    if (s->swept)
        remove_slot(s);
    return s;
}

static void write_slot(struct slot *s, const struct consul_kv_op *op)
{
    bool same = s->there && s->entry.flags == op->flags && span_equal(s->entry.value, op->value);
    s->entry.value = op->value;
    s->entry.flags = s->about.flags = op->flags;
    if (same)
        return;
    s->there = s->dirty = true;
    s->entry.modified = 0;
}

/* ---- locks ---- */

/* Releases the lock if its session is gone, and starts that session's lock delay. */
static void release_stale_lock(struct plan *p, struct slot *s)
{
    struct consul_kv_meta *a = &s->about;
    if (!a->session.len || s->entry.session.len)
        return;
    if (a->delay_ms > 0)
        a->free_ms = p->now_ms + a->delay_ms;
    /* The session that held the lock has ended. If the key was deleted with the session, clear the
     * key's flags and lock index. Only the lock delay remains in its metadata. */
    if (!s->there)
        a->flags = a->lock_index = 0;
    a->session = SPAN_NONE;
    a->delay_ms = 0;
    s->dirty = true;
    s->entry.modified = 0;
}

static bool find_session(struct plan *p, struct span id, struct consul_session *out)
{
    if (!id.len)
        return fail(p, "missing session");
    if (consul_session_get(p->kv, id, p->arena, out))
        return true;
    fail(p, "invalid session \"%.*s\"", SPAN_ARG(id));
    p->errors[p->out->n_errors - 1].unknown_session = true;
    return false;
}

static bool lock(struct plan *p, struct slot *s, const struct consul_kv_op *op)
{
    struct consul_session session;
    if (!find_session(p, op->session, &session))
        return false;
    bool ours = span_equal(s->entry.session, op->session);
    release_stale_lock(p, s);
    if (!ours && s->entry.session.len)
        return fail(p, "failed to lock key \"%.*s\", lock is already held", SPAN_ARG(op->key));
    if (!ours && s->about.free_ms > p->now_ms)
        return fail(p, "failed to lock key \"%.*s\" due to lock delay", SPAN_ARG(op->key));
    write_slot(s, op);
    if (ours)
        return true;
    s->dirty = true;
    s->entry.modified = 0;
    s->entry.session = s->about.session = session.id;
    s->entry.lock_index = ++s->about.lock_index;
    s->about.delay_ms = session.lock_delay_ms;
    s->about.free_ms = 0;
    s->lease = session.deletes ? session.lease : 0;
    s->outlives = session.deletes && session.lock_delay_ms >= DELAY_MS_MIN;
    return true;
}

static bool unlock(struct plan *p, struct slot *s, const struct consul_kv_op *op)
{
    if (!op->session.len)
        return fail(p, "missing session");
    /* As in Consul, an expired or destroyed session gets no error of its own here. It is treated
     * like any session that does not hold the lock. */
    if (!s->there || !span_equal(s->entry.session, op->session))
        return fail(p,
                    "failed to unlock key \"%.*s\", lock isn't held, or is held by another session",
                    SPAN_ARG(op->key));
    write_slot(s, op);
    s->dirty = true;
    s->entry.modified = 0;
    s->entry.session = s->about.session = SPAN_NONE;
    s->about.delay_ms = 0;
    s->lease = 0;
    return true;
}

/* ---- operations ---- */

static bool set(struct plan *p, struct slot *s, const struct consul_kv_op *op)
{
    (void)p;
    write_slot(s, op);
    /* Consul resets LockIndex on a plain set, even if the value stays the same. */
    if (s->entry.lock_index) {
        s->dirty = true;
        s->entry.modified = 0;
    }
    s->entry.lock_index = s->about.lock_index = 0;
    return true;
}

/* True if the key's modify index equals `index`. Always false for a key that this transaction has
 * written, because the key's new revision is not known yet. */
static bool has_index(const struct slot *s, uint64_t index)
{
    return s->entry.modified && (uint64_t)s->entry.modified == index;
}

static bool set_if(struct plan *p, struct slot *s, const struct consul_kv_op *op)
{
    bool fits = op->index ? has_index(s, op->index) : !s->there;
    if (!fits)
        return fail(p, "failed to set key \"%.*s\", index is stale", SPAN_ARG(op->key));
    return set(p, s, op);
}

static bool get(struct plan *p, struct slot *s, const struct consul_kv_op *op)
{
    return s->there || fail(p, "key \"%.*s\" doesn't exist", SPAN_ARG(op->key));
}

static bool get_any(struct plan *p, struct slot *s, const struct consul_kv_op *op)
{
    (void)p, (void)s, (void)op;
    return true;
}

static bool check_index(struct plan *p, struct slot *s, const struct consul_kv_op *op)
{
    if (!s->there)
        return fail(p, "failed to check index, key \"%.*s\" doesn't exist", SPAN_ARG(op->key));
    int64_t index = s->entry.modified ? s->entry.modified : kv_revision(p->kv) + 1;
    return has_index(s, op->index) ||
           fail(p, "failed index check for key \"%.*s\", current modify index %lld != %llu",
                SPAN_ARG(op->key), (long long)index, (unsigned long long)op->index);
}

static bool check_session(struct plan *p, struct slot *s, const struct consul_kv_op *op)
{
    if (!s->there)
        return fail(p, "failed to check session, key \"%.*s\" doesn't exist", SPAN_ARG(op->key));
    return span_equal(s->entry.session, op->session) ||
           fail(p, "failed session check for key \"%.*s\", current session \"%.*s\" != \"%.*s\"",
                SPAN_ARG(op->key), SPAN_ARG(s->entry.session), SPAN_ARG(op->session));
}

static bool check_none(struct plan *p, struct slot *s, const struct consul_kv_op *op)
{
    return !s->there || fail(p, "key \"%.*s\" exists", SPAN_ARG(op->key));
}

/* Deletes the key but keeps a running lock delay. Clients often delete a lock's key after losing
 * the lock, and that must not end the delay early. */
static bool remove_key(struct plan *p, struct slot *s, const struct consul_kv_op *op)
{
    (void)op;
    release_stale_lock(p, s);
    int64_t free_ms = s->about.free_ms;
    remove_slot(s);
    if (free_ms > p->now_ms)
        s->about.free_ms = free_ms;
    return true;
}

static bool remove_if(struct plan *p, struct slot *s, const struct consul_kv_op *op)
{
    if (s->there && !has_index(s, op->index))
        return fail(p, "failed to delete key \"%.*s\", index is stale", SPAN_ARG(op->key));
    return remove_key(p, s, op);
}

enum result_kind { RESULT_NONE, RESULT_ENTRY, RESULT_VALUE };

static const struct {
    const char *name;
    bool (*run)(struct plan *p, struct slot *s, const struct consul_kv_op *op);
    enum result_kind result;
} verbs[COORDINATE_VERBS] = {
    [COORDINATE_SET] = { "set", set, RESULT_ENTRY },
    [COORDINATE_CAS] = { "cas", set_if, RESULT_ENTRY },
    [COORDINATE_LOCK] = { "lock", lock, RESULT_ENTRY },
    [COORDINATE_UNLOCK] = { "unlock", unlock, RESULT_ENTRY },
    [COORDINATE_GET] = { "get", get, RESULT_VALUE },
    [COORDINATE_GET_OR_EMPTY] = { "get-or-empty", get_any, RESULT_VALUE },
    [COORDINATE_GET_TREE] = { "get-tree", NULL, RESULT_VALUE },
    [COORDINATE_CHECK_INDEX] = { "check-index", check_index, RESULT_ENTRY },
    [COORDINATE_CHECK_SESSION] = { "check-session", check_session, RESULT_ENTRY },
    [COORDINATE_CHECK_NOT_EXISTS] = { "check-not-exists", check_none, RESULT_NONE },
    [COORDINATE_DELETE] = { "delete", remove_key, RESULT_NONE },
    [COORDINATE_DELETE_CAS] = { "delete-cas", remove_if, RESULT_NONE },
    [COORDINATE_DELETE_TREE] = { "delete-tree", NULL, RESULT_NONE },
};

enum consul_kv_verb consul_kv_parse_txn_verb(struct span text)
{
    enum consul_kv_verb v = 0;
    while (v < COORDINATE_VERBS && !span_is(text, verbs[v].name))
        v++;
    return v;
}

/* ---- trees: all keys with a given prefix ---- */

/* The keys under a prefix that the Consul transaction has touched so far, in key order. A read of
 * the prefix merges them with the stored keys. */
struct overlay {
    struct slot *items[COORDINATE_OPS_MAX];
    size_t n, next;
};

static void overlay_open(const struct plan *p, struct span prefix, struct overlay *out)
{
    out->n = out->next = 0;
    for (size_t i = 0; i < p->n_slots; i++) {
        struct span key = p->slots[i]->entry.key;
        if (!span_starts(key, prefix))
            continue;
        size_t at = out->n++;
        for (; at > 0 && span_compare(out->items[at - 1]->entry.key, key) > 0; at--)
            out->items[at] = out->items[at - 1];
        out->items[at] = p->slots[i];
    }
}

static enum err add_next_slot(struct plan *p, struct overlay *o)
{
    struct slot *s = o->items[o->next++];
    s->read = true;
    struct coordinate_result t = { .entry = s->entry, .with_value = true };
    return s->there ? add_result(p, &t) : ERR_OK;
}

/* Adds the stored key `v` to the results of a get-tree. To keep the results sorted, it first adds
 * the preceding keys from `o`, the transaction's working copies. If `v` itself has a working copy,
 * that copy is used instead. Keys that the transaction has deleted are left out. */
static enum err add_stored(struct plan *p, struct overlay *o, const struct kv_version *v)
{
    struct span key = span_from(kv_key(v), sizeof(COORDINATE_KEYS) - 1);
    struct coordinate_result t = { .with_value = true };
    int order;
    while (o->next < o->n && (order = span_compare(o->items[o->next]->entry.key, key)) <= 0) {
        enum err e = add_next_slot(p, o);
        if (e != ERR_OK || order == 0)
            return e;
    }
    /* Skipped keys are charged to the budget too, because scanning them takes time. */
    if (is_in_deleted_tree(p, key))
        return charge(p, key, ENTRY_BYTES);
    consul_kv_entry_from_kv_version(p->kv, v, p->arena, &t.entry);
    t.unguarded = true;
    return add_result(p, &t);
}

/* Makes the transaction fail if a key with the prefix is written before the transaction is applied.
 * Otherwise get-tree followed by delete-tree could delete a key that it did not report. */
static void guard_tree(struct plan *p, struct span key, struct span end)
{
    p->out->compares[p->out->n_compares++] =
        (struct kv_compare){ .key = key,
                             .range_end = end,
                             .target = KV_IF_MOD,
                             .result = KV_IF_LESS,
                             .number = kv_revision(p->kv) + 1 };
}

static enum err add_stored_range(struct plan *p, struct overlay *o, struct span key,
                                 struct span end)
{
    struct kv_page page = { .next = key };
    enum err e = ERR_OK;
    while (e == ERR_OK && !page.over) {
        e = kv_page(p->kv, page.next, end, kv_revision(p->kv), TREE_PAGE, p->arena, &page);
        for (size_t i = 0; e == ERR_OK && i < page.n; i++)
            e = add_stored(p, o, page.items[i]);
    }
    return e;
}

/* Visits only the readable parts of the range, so hidden keys count against no limit. */
static enum err add_readable_parts(struct plan *p, struct overlay *o, struct span key,
                                   struct span end)
{
    const struct consul_kv_result_limits *limits = p->limits;
    if (!limits || !limits->narrow_to_readable)
        return add_stored_range(p, o, key, end);
    enum err e = ERR_OK;
    while (e == ERR_OK && !span_equal(key, end)) {
        struct span part_end = end;
        if (!limits->narrow_to_readable(limits->context, &key, &part_end))
            break;
        e = add_stored_range(p, o, key, part_end);
        /* A part takes time even if it is empty. */
        if (e == ERR_OK && !span_equal(part_end, end))
            e = charge(p, span_from(key, sizeof(COORDINATE_KEYS) - 1), ENTRY_BYTES);
        key = part_end;
    }
    return e;
}

static enum err get_tree(struct plan *p, struct span prefix)
{
    struct overlay o;
    enum err e = ERR_OK;
    overlay_open(p, prefix, &o);
    if (!is_in_deleted_tree(p, prefix)) {
        struct span key = consul_kv_build_store_key(prefix, p->arena);
        struct span end = kv_prefix_end(key, p->arena);
        guard_tree(p, key, end);
        e = add_readable_parts(p, &o, key, end);
    }
    while (e == ERR_OK && o.next < o.n)
        e = add_next_slot(p, &o);
    p->listed[p->n_listed++] = prefix;
    return e;
}

/* Adds a prefix to the list of prefixes that the transaction deletes. If one prefix contains
 * another, only the shorter is kept, so that quota and guard checks do not scan the same keys
 * twice. */
static void add_deleted_tree(struct plan *p, struct span prefix)
{
    size_t kept = 0;
    if (is_in_deleted_tree(p, prefix))
        return;
    for (size_t i = 0; i < p->n_trees; i++)
        if (!span_starts(p->trees[i], prefix))
            p->trees[kept++] = p->trees[i];
    p->trees[kept] = prefix;
    p->n_trees = kept + 1;
}

static void delete_tree(struct plan *p, struct span prefix)
{
    add_deleted_tree(p, prefix);
    for (size_t i = 0; i < p->n_slots; i++)
        if (span_starts(p->slots[i]->entry.key, prefix)) {
            remove_slot(p->slots[i]);
            p->slots[i]->swept = true;
        }
}

static enum err run(struct plan *p, const struct consul_kv_op *op)
{
    if (op->verb == COORDINATE_GET_TREE)
        return get_tree(p, op->key);
    if (op->verb == COORDINATE_DELETE_TREE) {
        delete_tree(p, op->key);
        return ERR_OK;
    }
    if (!op->key.len && op->verb <= COORDINATE_UNLOCK) {
        fail(p, "Must provide key");
        return ERR_OK;
    }
    struct slot *s = slot_of(p, op->key);
    s->read |= op->verb != COORDINATE_SET && op->verb != COORDINATE_DELETE;
    if (!verbs[op->verb].run(p, s, op) || verbs[op->verb].result == RESULT_NONE)
        return ERR_OK;
    return add_result(
        p, &(struct coordinate_result){ .entry = s->entry,
                                        .with_value = verbs[op->verb].result == RESULT_VALUE,
                                        .absent = !s->there });
}

/* ---- the transaction ---- */

static struct kv_op *add_op(struct plan *p)
{
    return p->out->n_ops < p->ops_max ? &p->out->ops[p->out->n_ops++] : NULL;
}

static bool put(struct plan *p, struct span key, struct span value, int64_t lease)
{
    struct kv_op *op = add_op(p);
    if (op)
        *op = (struct kv_op){ .type = KV_OP_PUT,
                              .put = { .key = key, .value = value, .lease = lease } };
    return op != NULL;
}

static bool add_delete(struct plan *p, struct span key, struct span end)
{
    struct kv_op *op = add_op(p);
    if (op)
        *op = (struct kv_op){ .type = KV_OP_DELETE, .del = { .key = key, .range_end = end } };
    return op != NULL;
}

static void guard_key(struct plan *p, struct span key, const struct kv_version *was)
{
    p->out->compares[p->out->n_compares++] =
        (struct kv_compare){ .key = key,
                             .target = KV_IF_MOD,
                             .result = KV_IF_EQUAL,
                             .number = was ? was->mod_revision : 0 };
}

/* Adds the compares that detect a concurrent change to one key. If the transaction only overwrites
 * or deletes the key without reading it, the value is not compared, so that concurrent plain writes
 * do not conflict. The key's create revision, lease, flags and lock are still compared. */
static void guard_slot(struct plan *p, const struct slot *s, struct span key)
{
    if (s->read || !s->dirty || p->n_slots > BLIND_SLOTS_MAX) {
        guard_key(p, key, s->was);
        return;
    }
    struct span place =
        consul_kv_build_prefixed_store_key(COORDINATE_ABOUT, s->entry.key, SPAN_NONE, p->arena);
    const struct kv_version *about = kv_get(p->kv, place, 0);
    struct kv_compare *c = p->out->compares + p->out->n_compares;
    p->out->n_compares += 3;
    c[0] = (struct kv_compare){ .key = key, .target = KV_IF_CREATE, .result = KV_IF_EQUAL };
    c[1] = (struct kv_compare){ .key = key, .target = KV_IF_LEASE, .result = KV_IF_EQUAL };
    c[2] = (struct kv_compare){ .key = place, .target = KV_IF_MOD, .result = KV_IF_EQUAL };
    if (s->was) {
        c[0].number = kv_create_revision(s->was);
        c[1].number = kv_lease(s->was);
    }
    if (about) {
        c[2].target = KV_IF_VALUE;
        c[2].value = kv_value(about);
    }
}

/* Adds a compare that makes the transaction fail if the session has ended. At most
 * SESSION_GUARDS_MAX such compares are added. Omitting the rest is safe: the transaction also uses
 * the session's lease, and fails if that lease is gone. */
static void guard_session(struct plan *p, struct span id)
{
    struct span place = consul_session_store_key(id, p->arena);
    if (p->n_session_guards++ < SESSION_GUARDS_MAX)
        guard_key(p, place, kv_get(p->kv, place, 0));
}

/* Updates the index of each session's locks (the keys under COORDINATE_LOCKS), which is used to
 * release a lock when its session ends. */
static bool write_lock(struct plan *p, const struct slot *s)
{
    struct consul_session session;
    struct span slash = SPAN("/"), key = s->entry.key;
    if (span_equal(s->locked_by, s->about.session))
        return true;
    if (s->locked_by.len) {
        struct span old =
            consul_kv_build_prefixed_store_key(COORDINATE_LOCKS, s->locked_by, slash, p->arena);
        old = consul_kv_build_prefixed_store_key("", old, key, p->arena);
        if (kv_get(p->kv, old, 0) && !add_delete(p, old, SPAN_NONE))
            return false;
    }
    if (!s->about.session.len || !consul_session_get(p->kv, s->about.session, p->arena, &session))
        return true;
    guard_session(p, session.id);
    struct span now =
        consul_kv_build_prefixed_store_key(COORDINATE_LOCKS, session.id, slash, p->arena);
    return put(p, consul_kv_build_prefixed_store_key("", now, key, p->arena), SPAN_NONE,
               session.lease);
}

static bool write_meta(struct plan *p, const struct slot *s)
{
    struct buf b;
    struct span place =
        consul_kv_build_prefixed_store_key(COORDINATE_ABOUT, s->entry.key, SPAN_NONE, p->arena);
    bool left = !s->swept && s->about.free_ms > p->now_ms;
    if ((!s->there && !left) || consul_kv_meta_is_empty(&s->about))
        return s->swept || !kv_get(p->kv, place, 0) || add_delete(p, place, SPAN_NONE);
    buf_open(&b, p->arena->alloc);
    consul_kv_meta_encode(&s->about, &b);
    struct span value = arena_take(p->arena, &b);
    return put(p, place, value, s->outlives ? 0 : s->lease);
}

/* Builds the store transaction's writes. If a key is both deleted and put, the deletion comes
 * first. That is also the order in which the client did it: we put a key only if it exists after
 * the client's last operation, so the client must have set it again after deleting it. */
static bool write_all(struct plan *p)
{
    for (size_t i = 0; i < p->n_trees; i++) {
        struct span keys = consul_kv_build_store_key(p->trees[i], p->arena);
        struct span about =
            consul_kv_build_prefixed_store_key(COORDINATE_ABOUT, p->trees[i], SPAN_NONE, p->arena);
        if (!add_delete(p, keys, kv_prefix_end(keys, p->arena)) ||
            !add_delete(p, about, kv_prefix_end(about, p->arena)))
            return false;
    }
    for (size_t i = 0; i < p->n_slots; i++) {
        struct slot *s = p->slots[i];
        struct span key = consul_kv_build_store_key(s->entry.key, p->arena);
        guard_slot(p, s, key);
        if (!s->dirty)
            continue;
        if (s->was && s->removed && !s->swept && !add_delete(p, key, SPAN_NONE))
            return false;
        if (s->there && !put(p, key, s->entry.value, s->lease))
            return false;
        if (!write_meta(p, s) || !write_lock(p, s))
            return false;
    }
    return true;
}

void consul_kv_copy_plan_results_to_arena(struct consul_kv_plan *plan, struct arena *arena)
{
    for (size_t i = 0; i < plan->n_results; i++) {
        struct coordinate_result *t = &plan->results[i];
        t->entry.key = arena_copy(arena, t->entry.key);
        t->entry.session = arena_copy(arena, t->entry.session);
        t->entry.value = t->with_value ? arena_copy(arena, t->entry.value) : SPAN_NONE;
    }
}

static void plan_open(struct plan *p, const struct kv *kv, int64_t now_ms, size_t n_ops,
                      struct arena *arena, struct consul_kv_plan *out)
{
    *p = (struct plan){ .kv = kv, .now_ms = now_ms, .arena = arena, .out = out };
    p->ops_max = WRITES_PER_OP * n_ops;
    *out = (struct consul_kv_plan){ .n_ops = 0 };
    out->compares = ARENA_ARRAY(arena, struct kv_compare, COMPARES_PER_OP * n_ops + 1);
    out->ops = ARENA_ARRAY(arena, struct kv_op, p->ops_max + 1);
    out->errors = p->errors = ARENA_ARRAY(arena, struct coordinate_error, COORDINATE_OPS_MAX);
}

/* Call after an operation of a Consul KV transaction has failed. Drops all planned writes, except
 * those that release a lock whose session has ended.
 *
 * Those releases must be stored despite the failure, because they start Consul's lock delay. The
 * delay has to run from the moment the server first notices that the session has ended, which is
 * now. */
static void keep_only_releases(struct plan *p)
{
    struct span keys[COORDINATE_OPS_MAX];
    size_t n = p->n_slots;
    for (size_t i = 0; i < n; i++)
        keys[i] = p->slots[i]->entry.key;
    p->n_slots = p->n_trees = p->out->n_compares = p->out->n_results = 0;
    for (size_t i = 0; i < n; i++) {
        struct slot *s = slot_of(p, keys[i]);
        s->read = true;
        release_stale_lock(p, s);
    }
}

enum err consul_kv_plan_txn(const struct kv *kv, int64_t now_ms, const struct consul_kv_op *ops,
                            size_t n, const struct consul_kv_result_limits *limits,
                            struct arena *arena, struct consul_kv_plan *out)
{
    struct plan p;
    CHECK(n <= COORDINATE_OPS_MAX);
    plan_open(&p, kv, now_ms, n, arena, out);
    p.limits = limits;
    for (p.op = 0; p.op < n; p.op++) {
        enum err e = run(&p, &ops[p.op]);
        if (e != ERR_OK)
            return e;
    }
    if (out->n_errors)
        keep_only_releases(&p);
    if (!write_all(&p))
        return ERR_TOO_MANY_OPS;
    if (out->n_ops)
        consul_kv_copy_plan_results_to_arena(out, arena);
    return ERR_OK;
}

struct kv_txn consul_kv_plan_to_txn(const struct consul_kv_plan *plan, struct arena *arena)
{
    struct kv_txn txn = { .compares = plan->compares,
                          .n_compares = plan->n_compares,
                          .success = plan->ops,
                          .n_success = plan->n_ops };
    if (plan->n_ops <= KV_OPS_MAX)
        return txn;
    CHECK(plan->n_compares + NESTED_OPS_MAX <= KV_OPS_MAX);
    size_t count = (plan->n_ops + NESTED_OPS_MAX - 1) / NESTED_OPS_MAX;
    struct kv_txn *inner = ARENA_ARRAY(arena, struct kv_txn, count);
    struct kv_op *ops = ARENA_ARRAY(arena, struct kv_op, count);
    for (size_t i = 0; i < count; i++) {
        size_t first = i * NESTED_OPS_MAX, left = plan->n_ops - first;
        inner[i] = (struct kv_txn){ .success = plan->ops + first,
                                    .n_success = left < NESTED_OPS_MAX ? left : NESTED_OPS_MAX };
        ops[i] = (struct kv_op){ .type = KV_OP_TXN, .txn = &inner[i] };
    }
    txn.success = ops;
    txn.n_success = count;
    return txn;
}

static bool changes_something(const struct kv_txn_result *result)
{
    for (size_t i = 0; i < result->n_ops; i++) {
        const struct kv_op_result *op = &result->ops[i];
        if (op->type == KV_OP_PUT || (op->type == KV_OP_DELETE && op->del.deleted) ||
            (op->type == KV_OP_TXN && changes_something(op->txn)))
            return true;
    }
    return false;
}

void consul_kv_drop_deleted_keys_from_result(struct consul_kv_plan *plan, const struct kv *kv,
                                             const struct kv_txn_result *result,
                                             struct arena *arena)
{
    int64_t before = kv_revision(kv) - changes_something(result);
    size_t kept = 0;
    for (size_t i = 0; i < plan->n_results; i++) {
        const struct coordinate_result *t = &plan->results[i];
        if (!t->unguarded || kv_get(kv, consul_kv_build_store_key(t->entry.key, arena), before))
            plan->results[kept++] = *t;
    }
    plan->n_results = kept;
}

enum err consul_kv_plan_lock_release(const struct kv *kv, int64_t now_ms, struct span key,
                                     int64_t lease, struct arena *arena, struct consul_kv_plan *out,
                                     int64_t *free_ms)
{
    struct plan p;
    plan_open(&p, kv, now_ms, 1, arena, out);
    struct slot *s = slot_of(&p, key);
    s->read = true;
    s->dirty = s->orphaned;
    release_stale_lock(&p, s);
    *free_ms = s->there ? 0 : s->about.free_ms;
    if (*free_ms > now_ms) {
        s->lease = lease;
        s->dirty = true;
    }
    return write_all(&p) ? ERR_OK : ERR_TOO_MANY_OPS;
}
