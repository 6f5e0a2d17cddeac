/* Stores batches. A batch is an import, rollback or undo that is split into several transactions
 * (steps). It has one key for its metadata, and one for each pending or completed step.
 *
 * With regions, a batch that ran before the home region was set up cannot be undone. Its prefix can
 * be rolled back to a time instead. */
#include <stdio.h>
#include "base/check.h"
#include "core/config/change/promote.h"
#include "core/config/guard/impact.h"
#include "wire/protobuf/protobuf.h"

/* Maximum changes in one transaction (step) of a large import or rollback. A transaction could hold
 * more, but would delay other requests for longer. */
enum { STEP_CHANGES = 40 };
enum { FORMAT = 1, DELETES = 0xff, ID_DIGITS = 10, STEP_DIGITS = 6, IDS_PER_ERA = 10000 };
/* After a forced failover, the new home region numbers its batches from a new base ID. The base is
 * taken modulo this number, so that every batch ID fits in ID_DIGITS digits. */
#define ID_BASE_END INT64_C(9000000000)

/* ---- keys ---- */

static const char *const places[] = {
    [BATCH_HEAD] = "head/", [BATCH_OPEN] = "open/", [BATCH_DONE_KEYS] = "done/"
};

/* Builds a store key for batch `id`: "head/ID" for its metadata, "open/ID/STEP" for a pending step,
 * or "done/ID/STEP" for a completed step. To build a key prefix instead, pass a negative `step`,
 * which omits STEP. An `id` of 0 omits ID as well. */
static struct span key_of(enum batch_key_kind place, int64_t id, int64_t step, struct arena *arena)
{
    struct buf b;
    buf_open(&b, arena->alloc);
    buf_span(&b, keys_prefix(KEYS_BATCH));
    buf_text(&b, places[place]);
    if (id)
        buf_format(&b, "%0*lld%s", ID_DIGITS, (long long)id, place == BATCH_HEAD ? "" : "/");
    if (step >= 0)
        buf_format(&b, "%0*lld", STEP_DIGITS, (long long)step);
    return arena_take(arena, &b);
}

struct kv_range batch_key_range(enum batch_key_kind kind, int64_t id, struct arena *arena)
{
    struct kv_range r = { .key = key_of(kind, id, -1, arena) };
    if (kind != BATCH_HEAD || !id)
        r.range_end = kv_prefix_end(r.key, arena);
    return r;
}

static bool id_of(struct span key, int64_t *id)
{
    struct span root = keys_prefix(KEYS_BATCH);
    return key.len > root.len + 5 && number_read(span_from(key, root.len + 5), id) && *id > 0;
}

/* ---- heads ---- */

struct span batch_state_name(enum batch_state state)
{
    static const char *const names[BATCH_STATES] = { [BATCH_STORING] = "storing",
                                                     [BATCH_RUNNING] = "running",
                                                     [BATCH_DONE] = "done",
                                                     [BATCH_STOPPED] = "stopped" };
    return span_text(names[state]);
}

/* Parses a batch's metadata (its head). Returns false if it is invalid. */
static bool read_head(const struct kv_version *v, struct arena *arena, struct batch *out)
{
    struct jdoc *head;
    struct jdoc_fault error;
    int64_t id;
    if (!id_of(kv_key(v), &id) || jdoc_read(kv_value(v), arena, &head, &error) != ERR_OK ||
        head->type != JDOC_OBJECT)
        return false;
    *out = (struct batch){ .id = id,
                           .state = BATCH_STATES,
                           .kind = jdoc_get_text(head, "kind"),
                           .environment = jdoc_get_text(head, "environment"),
                           .prefix = jdoc_get_text(head, "prefix"),
                           .scope = jdoc_get_text(head, "scope"),
                           .log = jdoc_get_text(head, "change_log"),
                           .why = jdoc_get_text(head, "why"),
                           .changes = jdoc_get_uint(head, "changes", 0),
                           .unchanged = jdoc_get_uint(head, "unchanged", 0),
                           .removed = jdoc_get_uint(head, "removed", 0),
                           .undoes = jdoc_get_uint(head, "undoes", 0),
                           .draft = jdoc_get_uint(head, "draft", 0),
                           .validated_revision = jdoc_get_uint(head, "validated_revision", 0),
                           .head = v };
    const struct jdoc *now = jdoc_get(head, "now");
    out->without_now = jdoc_is(now, JDOC_BOOL) && !now->truth;
    const struct jdoc *force = jdoc_get(head, "force");
    out->without_force = jdoc_is(force, JDOC_BOOL) && !force->truth;
    for (enum batch_state s = BATCH_STORING; s < BATCH_STATES; s++)
        if (span_equal(jdoc_get_text(head, "state"), batch_state_name(s)))
            out->state = s;
    return out->state != BATCH_STATES;
}

bool batch_load_metadata_by_id(const struct kv *kv, int64_t id, struct arena *arena,
                               struct batch *out)
{
    const struct kv_version *v = kv_get(kv, key_of(BATCH_HEAD, id, -1, arena), 0);
    return v && read_head(v, arena, out);
}

size_t batch_list(const struct kv *kv, int64_t before, size_t limit, struct arena *arena,
                  struct batch *out)
{
    struct kv_range all = batch_key_range(BATCH_HEAD, 0, arena);
    struct kv_range_result r;
    size_t n = 0;
    if (before > 0)
        all.range_end = key_of(BATCH_HEAD, before, -1, arena);
    all.order = KV_ORDER_DESCEND;
    enum err e = kv_range(kv, &all, arena, &r);
    CHECK(e == ERR_OK);
    for (size_t i = 0; i < r.n && n < limit; i++)
        n += read_head(r.items[i], arena, &out[n]);
    return n;
}

int64_t batch_next_id(const struct config_callbacks *callbacks, const struct kv *kv,
                      struct arena *arena)
{
    struct batch newest;
    int64_t base = config_id_base(callbacks, IDS_PER_ERA) % ID_BASE_END;
    int64_t id = (batch_list(kv, 0, 1, arena, &newest) && newest.id > base ? newest.id : base) + 1;
    /* Skip an ID whose batch record exists but cannot be parsed. */
    while (kv_get(kv, key_of(BATCH_HEAD, id, -1, arena), 0))
        id++;
    return id;
}

struct span batch_key_prefix(const struct change_set *c, const struct kv *kv, struct arena *arena)
{
    struct batch undone;
    if (c->draft && c->n) { /* the common prefix of its keys, which are sorted */
        struct span prefix = c->items[0].key;
        while (!span_starts(c->items[c->n - 1].key, prefix))
            prefix.len--;
        return prefix;
    }
    if (c->import)
        return import_get_target_key_prefix(c, arena);
    if (c->promotion)
        return c->promotion->scope;
    if (c->undoes && batch_load_metadata_by_id(kv, c->undoes, arena, &undone))
        return arena_copy(arena, undone.scope);
    return c->n_scopes == 1 ? c->scopes[0] : SPAN_NONE;
}

int64_t batch_find_overlapping(const struct change_set *c, const struct kv *kv,
                               int64_t since_revision, struct arena *arena)
{
    struct span scope = batch_key_prefix(c, kv, arena);
    struct batch *all = ARENA_ARRAY(arena, struct batch, 2 * BATCHES_KEPT);
    size_t n = c->dry_run ? 0 : batch_list(kv, 0, 2 * BATCHES_KEPT, arena, all);
    for (const struct batch *b = all; b < all + n; b++) {
        /* If `c` undoes `b`, do not wait for `b` to finish. Undoing a running batch is refused
         * anyway. */
        bool runs = b->state == BATCH_RUNNING && b->id != c->undoes;
        bool ended = b->state >= BATCH_DONE && b->head->mod_revision > since_revision;
        if ((runs || ended) && (span_starts(scope, b->scope) || span_starts(b->scope, scope)))
            return b->id;
    }
    return 0;
}

/* True if the transaction at `revision` changed a key below one of the prefixes. Only the first
 * KV_OPS_MAX changes of that revision are examined. That is enough for the transactions of imports
 * and rollbacks, which cannot have more. */
static bool revision_changes_prefixes(const struct kv *kv, int64_t revision,
                                      const struct span *prefixes, size_t n_prefixes)
{
    const struct kv_version *changes[KV_OPS_MAX];
    size_t n = kv_past(kv, &(struct kv_cursor){ .revision = revision }, changes, KV_OPS_MAX);
    for (size_t i = 0; i < n && changes[i]->mod_revision == revision; i++)
        for (size_t k = 0; k < n_prefixes; k++)
            if (span_starts(kv_key(changes[i]), prefixes[k]))
                return true;
    return false;
}

/* True if another import or rollback may have written the same keys as `c` after `since_revision`.
 * Large ones are found among the stored batches. Those that took a single transaction are found in
 * the history of the fence key, which they write too.
 *
 * Ordinary writes are ignored, because a client that writes steadily would keep a large import from
 * ever finishing. */
bool batch_overlaps_concurrent_bulk_write(const struct change_set *c, const struct kv *kv,
                                          int64_t since_revision, struct arena *arena)
{
    const struct kv_version *fence = kv_get(kv, keys_prefix(KEYS_FENCE), 0);
    struct kv_cursor cursor = { .revision = since_revision + 1 };
    struct span scope = batch_key_prefix(c, kv, arena);
    struct kv_change put;
    if (batch_find_overlapping(c, kv, since_revision, arena))
        return true;
    if (c->dry_run || !fence || fence->mod_revision <= since_revision)
        return false;
    if (cursor.revision <= kv_compact_revision(kv))
        return true;
    while (kv_history_key(kv, keys_prefix(KEYS_FENCE), &cursor, &put, 1))
        if (put.now->type == FENCE_IMPORT_TYPE &&
            revision_changes_prefixes(kv, put.now->mod_revision, c->n_scopes ? c->scopes : &scope,
                                      c->n_scopes ? c->n_scopes : 1))
            return true;
    return false;
}

static struct span head_text(const struct batch *b, struct arena *arena)
{
    struct buf text;
    struct jsonw w;
    buf_open(&text, arena->alloc);
    jsonw_open(&w, &text);
    jsonw_object(&w);
    jsonw_put_text_if_set(&w, "state", batch_state_name(b->state));
    jsonw_put_text_if_set(&w, "kind", b->kind);
    jsonw_put_text_if_set(&w, "environment", b->environment);
    jsonw_put_text_if_set(&w, "prefix", b->prefix);
    jsonw_put_text_if_set(&w, "scope", b->scope);
    jsonw_put_text_if_set(&w, "change_log", b->log);
    jsonw_put_text_if_set(&w, "why", b->why);
    jsonw_put_number(&w, "changes", b->changes);
    jsonw_put_number(&w, "unchanged", b->unchanged);
    jsonw_put_number_if_set(&w, "removed", b->removed);
    jsonw_put_number_if_set(&w, "undoes", b->undoes);
    jsonw_put_number_if_set(&w, "draft", b->draft);
    jsonw_put_number_if_set(&w, "validated_revision", b->validated_revision);
    if (b->without_now)
        jsonw_put_bool(&w, "now", false);
    if (b->without_force)
        jsonw_put_bool(&w, "force", false);
    jsonw_object_end(&w);
    return arena_take(arena, &text);
}

struct kv_compare mod_revision_equals(struct span key, int64_t revision)
{
    return (struct kv_compare){
        .key = key, .target = KV_IF_MOD, .result = KV_IF_EQUAL, .number = revision
    };
}

static void build_txn(struct arena *arena, struct kv_compare compare, const struct kv_op *ops,
                      size_t n, struct kv_txn *out)
{
    struct kv_compare *one = ARENA_NEW(arena, struct kv_compare);
    *one = compare;
    *out = (struct kv_txn){ .compares = one, .n_compares = 1, .success = ops, .n_success = n };
}

void batch_build_txn_to_store_metadata(const struct batch *b, struct arena *arena,
                                       struct kv_txn *out)
{
    struct kv_op *op = ARENA_NEW(arena, struct kv_op);
    struct span key = key_of(BATCH_HEAD, b->id, -1, arena);
    *op = (struct kv_op){ .type = KV_OP_PUT,
                          .put = { .key = key, .value = head_text(b, arena), .type = KV_JSON } };
    build_txn(arena, mod_revision_equals(key, b->head ? b->head->mod_revision : 0), op, 1, out);
}

void batch_build_txn_to_create_batch(const struct batch *b, const struct kv *kv,
                                     struct arena *arena, struct kv_txn *out)
{
    struct kv_range heads = batch_key_range(BATCH_HEAD, 0, arena);
    struct kv_compare *compares = ARENA_ARRAY(arena, struct kv_compare, 2);
    batch_build_txn_to_store_metadata(b, arena, out);
    compares[0] = out->compares[0];
    compares[1] = config_compare_no_puts(kv, heads.key, heads.range_end);
    out->compares = compares;
    out->n_compares = 2;
}

void batch_build_txn_to_delete_batch(const struct batch *b, struct arena *arena, struct kv_txn *out)
{
    struct kv_op *ops = ARENA_ARRAY(arena, struct kv_op, 3);
    for (enum batch_key_kind p = BATCH_HEAD; p <= BATCH_DONE_KEYS; p++) {
        struct kv_range r = batch_key_range(p, b->id, arena);
        ops[p] = (struct kv_op){ .type = KV_OP_DELETE,
                                 .del = { .key = r.key, .range_end = r.range_end } };
    }
    build_txn(arena, mod_revision_equals(ops[0].del.key, b->head->mod_revision), ops, 3, out);
}

/* ---- steps ---- */

/* Returns how many of the n changes fit in the next step. */
static size_t step_size(const struct change *items, size_t n)
{
    size_t bytes = 0, i = 0;
    for (; i < n && i < STEP_CHANGES; i++) {
        bytes += items[i].key.len + items[i].value.len;
        if (i && bytes > BATCH_STEP_BYTES)
            break;
    }
    return i;
}

size_t batch_build_txn_to_store_next_step(const struct batch *b, int64_t revision, int64_t step,
                                          const struct change *items, size_t n, struct arena *arena,
                                          struct kv_txn *out)
{
    struct kv_op *op = ARENA_NEW(arena, struct kv_op);
    struct buf data;
    n = step_size(items, n);
    buf_open(&data, arena->alloc);
    buf_u8(&data, FORMAT);
    buf_varint(&data, n);
    for (size_t i = 0; i < n; i++) {
        buf_u8(&data, items[i].deletes ? DELETES : items[i].type);
        buf_sized(&data, items[i].key);
        if (!items[i].deletes)
            buf_sized(&data, items[i].value);
    }
    *op = (struct kv_op){ .type = KV_OP_PUT,
                          .put = { .key = key_of(BATCH_OPEN, b->id, step, arena),
                                   .value = arena_take(arena, &data) } };
    build_txn(arena, mod_revision_equals(key_of(BATCH_HEAD, b->id, -1, arena), revision), op, 1,
              out);
    return n;
}

/* Reads the format and the number of changes of a stored step, and advances data past them. */
static bool read_step_header(struct span *data, size_t *n)
{
    uint8_t format;
    uint64_t count;
    if (!span_u8(data, &format) || format != FORMAT || !span_varint(data, &count) || !count ||
        count > CHANGES_MAX)
        return false;
    *n = (size_t)count;
    return true;
}

size_t batch_list_pending_steps(const struct kv *kv, int64_t id, struct span from, size_t max,
                                struct arena *arena, const struct kv_version **out)
{
    struct kv_range all = batch_key_range(BATCH_OPEN, id, arena);
    struct kv_range_result r;
    all.key = from.len ? from : all.key;
    all.limit = (int64_t)max;
    enum err e = kv_range(kv, &all, arena, &r);
    CHECK(e == ERR_OK);
    for (size_t i = 0; i < r.n; i++)
        out[i] = r.items[i];
    return r.n;
}

int64_t batch_changes_remaining(const struct kv *kv, int64_t id, struct arena *arena)
{
    struct kv_range all = batch_key_range(BATCH_OPEN, id, arena);
    struct kv_range_result r;
    int64_t left = 0;
    enum err e = kv_range(kv, &all, arena, &r);
    CHECK(e == ERR_OK);
    for (size_t i = 0; i < r.n; i++) {
        struct span data = kv_value(r.items[i]);
        size_t n = 0;
        if (read_step_header(&data, &n))
            left += (int64_t)n;
    }
    return left;
}

/* True if a batch (a large import or rollback) may write this key. A batch may write only configs,
 * flags, shared flag rules and environment records, no matter which user created it. */
static bool is_batch_writable(struct span key)
{
    return span_starts(key, keys_prefix(KEYS_CONFIG)) || span_starts(key, keys_prefix(KEYS_FLAG)) ||
           span_starts(key, keys_prefix(KEYS_FLAGSET)) || span_starts(key, keys_prefix(KEYS_ENV));
}

static bool read_change(struct span *data, struct change *x)
{
    *x = (struct change){ .deletes = false };
    if (!span_u8(data, &x->type) || !span_sized(data, data->len, &x->key) ||
        !is_batch_writable(x->key))
        return false;
    x->deletes = x->type == DELETES;
    return x->deletes || (x->type < KV_TYPE_COUNT && span_sized(data, data->len, &x->value));
}

size_t batch_read_step(const struct kv_version *step, struct change out[CHANGES_MAX])
{
    struct span data = kv_value(step);
    size_t n = 0;
    bool good = read_step_header(&data, &n);
    for (size_t i = 0; i < n && good; i++)
        good = read_change(&data, &out[i]);
    return good && !data.len ? n : 0;
}

bool batch_build_txn_to_apply_step(const struct batch *b, const struct kv_version *next,
                                   const struct kv *kv, struct arena *arena, struct kv_txn *out)
{
    struct change items[CHANGES_MAX];
    struct span key = kv_key(next), all = keys_prefix(KEYS_BATCH);
    struct kv_op *ops = ARENA_ARRAY(arena, struct kv_op, KV_OPS_MAX);
    struct change_set c = { .log = b->log };
    size_t n = batch_read_step(next, items), n_ops = 0;
    struct buf done;
    if (!span_equal(kv_author(kv, next), kv_author(kv, b->head)) || !n ||
        n * (b->log.len ? 2 : 1) + 3 > KV_OPS_MAX)
        return false;
    buf_open(&done, arena->alloc);
    buf_u8(&done, FORMAT);
    buf_varint(&done, n);
    for (size_t i = 0; i < n; i++) {
        n_ops += change_append_kv_ops(&c, &items[i], arena, ops + n_ops);
        buf_u8(&done, items[i].deletes);
        buf_sized(&done, items[i].key);
    }
    uint8_t *other = arena_alloc(arena, key.len); /* the key that records this step as done */
    memcpy(other, key.data, key.len);
    memcpy(other + all.len, places[BATCH_DONE_KEYS], strlen(places[BATCH_DONE_KEYS]));
    ops[n_ops++] = (struct kv_op){ .type = KV_OP_DELETE, .del = { .key = key } };
    ops[n_ops++] = (struct kv_op){ .type = KV_OP_PUT,
                                   .put = { .key = span_of(other, key.len),
                                            .value = arena_take(arena, &done) } };
    build_txn(arena, mod_revision_equals(key, next->mod_revision), ops, n_ops, out);
    return true;
}

/* Reads one entry of a completed step. An entry has the key and says whether it was deleted, but
 * has no value. */
static bool read_written_key(struct span *data, struct change *x)
{
    uint8_t deleted = 0;
    bool good = span_u8(data, &deleted) && span_sized(data, data->len, &x->key);
    x->deletes = deleted;
    return good && is_batch_writable(x->key);
}

bool batch_for_each_key_written_by_step(const struct kv_version *completed_step,
                                        void (*visit)(void *context, struct span key, bool deleted),
                                        void *context)
{
    struct span data = kv_value(completed_step);
    struct change x;
    size_t n;
    bool good = read_step_header(&data, &n);
    for (size_t i = 0; good && i < n; i++) {
        good = read_written_key(&data, &x);
        if (good)
            visit(context, x.key, x.deletes);
    }
    return good;
}

/* ---- finding the step that writes a key ---- */

/* A node of a binary search tree that finds the batch step which writes a given key. Each node
 * caches one step. The search works because a batch's changes are sorted by key across all steps.
 * Nodes are loaded on first use, so a lookup reads only a few steps. If a node's step is not in the
 * store, the node holds the next step that is. */
struct step_node {
    struct span changes;   /* the step's encoded changes */
    struct span first_key; /* the first key in `changes`; empty if there is no such step */
    int64_t revision;      /* the revision of the step's record */
    struct step_node *lower, *higher;
};

struct step_tree {
    enum batch_key_kind kind;
    bool (*read)(struct span *data, struct change *x);
    struct step_node *root;
};

struct pending_writes {
    const struct batch *batch;
    const struct kv *kv;
    struct arena *arena;
    struct step_tree pending, completed;
};

struct pending_writes *batch_build_index_of_pending_writes(const struct batch *b,
                                                           const struct kv *kv, struct arena *arena)
{
    struct pending_writes *index = ARENA_NEW(arena, struct pending_writes);
    *index = (struct pending_writes){ .batch = b,
                                      .kv = kv,
                                      .arena = arena,
                                      .pending = { BATCH_OPEN, read_change, NULL },
                                      .completed = { BATCH_DONE_KEYS, read_written_key, NULL } };
    return index;
}

static struct step_node *load_step_node(const struct pending_writes *index,
                                        const struct step_tree *tree, int64_t step)
{
    struct step_node *node = ARENA_NEW(index->arena, struct step_node);
    struct kv_range range = batch_key_range(tree->kind, index->batch->id, index->arena);
    struct kv_range_result found;
    struct change first;
    size_t n;
    range.key = key_of(tree->kind, index->batch->id, step, index->arena);
    range.limit = 1;
    if (kv_range(index->kv, &range, index->arena, &found) != ERR_OK || !found.n)
        return node;
    struct span data = kv_value(found.items[0]);
    if (!read_step_header(&data, &n))
        return node;
    node->changes = data;
    node->revision = found.items[0]->mod_revision;
    if (tree->read(&data, &first))
        node->first_key = first.key;
    return node;
}

/* Returns the batch step that changes `key`, and sets *x to the change. Returns NULL if no step in
 * `tree` changes the key. */
static const struct step_node *find_step(const struct pending_writes *index, struct step_tree *tree,
                                         struct span key, struct change *x)
{
    struct step_node **link = &tree->root, *step = NULL;
    /* Binary search over the batch's step numbers. Every step has at least one change, so the
     * number of changes is an upper bound. */
    for (int64_t low = 0, high = index->batch->changes; low < high;) {
        int64_t middle = low + (high - low) / 2;
        struct step_node *node = *link = *link ? *link : load_step_node(index, tree, middle);
        if (node->first_key.len && span_compare(node->first_key, key) <= 0) {
            step = node;
            low = middle + 1;
            link = &node->higher;
        } else {
            high = middle;
            link = &node->lower;
        }
    }
    struct span changes = step ? step->changes : SPAN_NONE;
    for (size_t i = 0; i < CHANGES_MAX && tree->read(&changes, x); i++)
        if (span_equal(x->key, key))
            return step;
    return NULL;
}

bool batch_find_pending_write(struct pending_writes *index, struct span key, bool *puts,
                              struct typed_value *out)
{
    struct change x;
    if (!find_step(index, &index->pending, key, &x))
        return false;
    *puts = !x.deletes;
    if (*puts)
        *out = (struct typed_value){ x.value, x.type };
    return true;
}

bool batch_is_last_writer_of_key(struct pending_writes *index, struct span key)
{
    const struct kv_version *now = kv_get(index->kv, key, 0);
    struct change x;
    const struct step_node *step = find_step(index, &index->completed, key, &x);
    return step && (now ? now->mod_revision == step->revision : x.deletes);
}

bool batch_key_value_is_same_as_at_revision(const struct kv *kv, struct span key, int64_t revision)
{
    const struct kv_version *then, *now = kv_get(kv, key, 0);
    if (now && now->mod_revision <= revision)
        return true;
    return kv_get_from_retained_history(kv, key, revision, &then) == ERR_OK &&
           config_versions_have_same_value(then, now);
}

int64_t batch_base_revision(const struct batch *b)
{
    int64_t created = kv_create_revision(b->head);
    /* Use the batch's creation revision if validated_revision is unset or exceeds it. After the
     * home region has moved, validated_revision can be too high, because it refers to the old home
     * region's store. */
    return !b->validated_revision || b->validated_revision > created ? created
                                                                     : b->validated_revision;
}

int64_t batch_get_revision_that_wrote_key(struct pending_writes *index, struct span key)
{
    struct change x;
    const struct step_node *step = find_step(index, &index->completed, key, &x);
    return step ? step->revision : 0;
}

bool batch_key_changed_since_plan(struct pending_writes *index, struct span key)
{
    struct change x;
    if (find_step(index, &index->pending, key, &x))
        return false;
    int64_t written = batch_get_revision_that_wrote_key(index, key);
    return !batch_key_value_is_same_as_at_revision(
        index->kv, key, written ? written : batch_base_revision(index->batch));
}

/* ---- quotas ---- */

/* Adds the effect of one put or delete to the predicted quota usage. The key's old size is read at
 * q->revision, when the usage counters were copied. If that revision has been compacted, the
 * current size is used. */
static void plan_op(struct batch_quota_check *q, const struct kv *kv, const struct kv_op *op)
{
    struct span key = op->type == KV_OP_PUT ? op->put.key : op->del.key;
    const struct kv_version *old =
        kv_get(kv, key, q->revision < kv_compact_revision(kv) ? 0 : q->revision);
    if (old)
        limit_plan(q->limits, key, -1, -(int64_t)(key.len + old->value_size));
    if (op->type == KV_OP_PUT)
        limit_plan(q->limits, key, 1, (int64_t)(key.len + op->put.value.len));
}

/* Each step of a batch has a bookkeeping key, which marks it as pending or completed. Adds the
 * creation (`sign` is 1) or deletion (`sign` is -1) of that key to the predicted quota usage. */
static void plan_record(struct batch_quota_check *q, enum batch_key_kind kind, int sign,
                        const struct change *items, size_t n, struct arena *arena)
{
    struct span key = key_of(kind, q->id, q->step, arena);
    size_t bytes = key.len + 1 + pb_varint_size(n);
    for (const struct change *x = items; x < items + n; x++) {
        bytes += 1 + pb_varint_size(x->key.len) + x->key.len;
        if (kind == BATCH_OPEN && !x->deletes)
            bytes += pb_varint_size(x->value.len) + x->value.len;
    }
    limit_plan(q->limits, key, sign, sign * (int64_t)bytes);
}

void batch_quota_check_open(struct batch_quota_check *q, const struct batch *b,
                            const struct machine *m, struct arena *arena)
{
    struct kv_txn txn;
    *q = (struct batch_quota_check){ .limits = limit_copy_prefixes(m->limit, arena->alloc),
                                     .revision = kv_revision(m->kv),
                                     .id = b->id };
    /* Add the batch's metadata key and the fence key to the predicted usage. The quotas need no
     * check yet. They are checked next for the transaction that stores the batch's first step. That
     * transaction only adds to the usage, so the check also fails if these two keys exceed a
     * quota. */
    batch_build_txn_to_store_metadata(b, arena, &txn);
    config_txn_add_fence(&txn, arena);
    for (size_t i = 0; i < txn.n_success; i++)
        plan_op(q, m->kv, &txn.success[i]);
}

enum err batch_quota_check_next_txn(struct batch_quota_check *q, const struct change_set *c,
                                    const struct kv *kv, struct arena *scratch, bool *more)
{
    if (q->at == c->n) {
        q->stored = true;
        q->at = 0;
        q->step = 0;
    }
    const struct change *items = c->items + q->at;
    size_t n = step_size(items, c->n - q->at);
    plan_record(q, BATCH_OPEN, q->stored ? -1 : 1, items, n, scratch);
    if (q->stored)
        plan_record(q, BATCH_DONE_KEYS, 1, items, n, scratch);
    for (size_t i = 0; q->stored && i < n; i++) {
        struct kv_op ops[2];
        size_t n_ops = change_append_kv_ops(c, &items[i], scratch, ops);
        for (size_t k = 0; k < n_ops; k++)
            plan_op(q, kv, &ops[k]);
    }
    q->at += n;
    q->step++;
    *more = (q->at < c->n || !q->stored) && limit_prefixes(q->limits) > 0;
    return limit_admit_and_count(q->limits);
}

void batch_quota_check_close(struct batch_quota_check *q)
{
    if (q->limits)
        limit_close(q->limits);
}
