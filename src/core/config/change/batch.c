/* Stores batches. A batch is an import, rollback or undo that is split into several transactions
 * (steps). It has one key for its metadata, and one for each pending or completed step.
 *
 * With regions, a batch that ran before the home region was set up cannot be undone. Its prefix can
 * be rolled back to a time instead. */
#include <stdio.h>
#include "base/check.h"
#include "base/number.h"
#include "core/config/change/batch.h"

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

/* Reads the format and the number of changes of a stored step, and advances data past them. */
static bool read_step_header(struct span *data, size_t *n)
{
    uint8_t format;
    uint64_t count;
    if (!span_u8(data, &format) || format != FORMAT || !span_varint(data, &count) || !count ||
        count > TXN_CHANGES_MAX)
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

size_t batch_read_step(const struct kv_version *step, struct change out[TXN_CHANGES_MAX])
{
    struct span data = kv_value(step);
    size_t n = 0;
    bool good = read_step_header(&data, &n);
    for (size_t i = 0; i < n && good; i++)
        good = read_change(&data, &out[i]);
    return good && !data.len ? n : 0;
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
