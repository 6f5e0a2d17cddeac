/* Reads the batches of release 0.4; see batch.h. */
#include "core/config/change/batch.h"
#include "base/check.h"
#include "base/format.h"
#include "base/number.h"
#include "core/config/config_int.h"

enum { FORMAT = 1, DELETES = 0xff };
#define ID_MAX INT64_C(9999999999) /* A key has ten digits for it. */

static bool is_batch_writable(struct span key)
{
    return span_starts(key, keys_prefix(KEYS_CONFIG)) || span_starts(key, keys_prefix(KEYS_FLAG)) ||
           span_starts(key, keys_prefix(KEYS_FLAGSET)) || span_starts(key, keys_prefix(KEYS_ENV));
}

/* ---- stored batches ---- */

struct kv_range batch_key_range(enum batch_key_kind kind, int64_t id, struct arena *arena)
{
    static const char *const folders[] = { "head", "open", "done" };
    struct kv_range r = { .key = arena_format_span(arena, "%.*s%s/%010lld%s",
                                                   SPAN_ARG(keys_prefix(KEYS_BATCH)), folders[kind],
                                                   (long long)id, kind == BATCH_HEAD ? "" : "/") };
    if (kind != BATCH_HEAD)
        r.range_end = kv_prefix_end(r.key, arena);
    return r;
}

static struct kv_range_result list_keys(const struct kv *kv, struct kv_range r, struct arena *arena)
{
    struct kv_range_result found;
    enum err e = kv_range(kv, &r, arena, &found);
    CHECK(e == ERR_OK);
    return found;
}

struct span batch_state_name(enum batch_state state)
{
    static const char *const names[BATCH_STATES] = { "storing", "running", "done", "stopped" };
    return span_text(names[state]);
}

static bool read_head(const struct kv_version *v, struct arena *arena, struct batch *out)
{
    struct span digits = span_from(kv_key(v), keys_prefix(KEYS_BATCH).len + strlen("head/"));
    struct jdoc *head;
    struct jdoc_fault error;
    int64_t id;
    if (!number_read(digits, &id) ||
        !span_equal(kv_key(v), batch_key_range(BATCH_HEAD, id, arena).key) ||
        jdoc_read(kv_value(v), arena, &head, &error) != ERR_OK || head->type != JDOC_OBJECT)
        return false;
    *out = (struct batch){ .id = id,
                           .environment = jdoc_get_text(head, "environment"),
                           .log = jdoc_get_text(head, "change_log"),
                           .why = jdoc_get_text(head, "why"),
                           .rest = jdoc_get_text(head, "rest"),
                           .left = jdoc_get_uint(head, "left", 0),
                           .draft = jdoc_get_uint(head, "draft", 0),
                           .head = v };
    while (out->state < BATCH_STATES &&
           !span_equal(jdoc_get_text(head, "state"), batch_state_name(out->state)))
        out->state++;
    return out->state < BATCH_STATES;
}

size_t batch_list(const struct kv *kv, struct arena *arena, struct batch out[BATCHES_STORED_MAX])
{
    struct kv_range all = { .key = batch_key_range(BATCH_HEAD, 1, arena).key,
                            .range_end = batch_key_range(BATCH_HEAD, ID_MAX, arena).key,
                            .order = KV_ORDER_DESCEND };
    struct kv_range_result r = list_keys(kv, all, arena);
    size_t n = 0;
    for (size_t i = 0; i < r.n && n < BATCHES_STORED_MAX; i++)
        n += read_head(r.items[i], arena, &out[n]);
    return n;
}

struct span batch_explain(const struct batch *b, struct arena *arena)
{
    if (!b->rest.len)
        return b->why;
    return arena_format_span(arena, "%.*s%sits remaining changes are in draft%s %.*s",
                             SPAN_ARG(b->why), b->why.len ? "; " : "",
                             span_contains(b->rest, SPAN(",")) ? "s" : "", SPAN_ARG(b->rest));
}

/* ---- steps ---- */

struct kv_range_result batch_pending_steps(const struct kv *kv, int64_t id, struct arena *arena)
{
    return list_keys(kv, batch_key_range(BATCH_OPEN, id, arena), arena);
}

/* Returns the number of a step's changes, or 0 if it is malformed, and advances data to them. */
static size_t read_step_header(struct span *data)
{
    uint8_t format;
    uint64_t count;
    bool good = span_u8(data, &format) && format == FORMAT && span_varint(data, &count);
    return good && count <= TXN_CHANGES_MAX ? (size_t)count : 0;
}

int64_t batch_changes_remaining(const struct kv *kv, const struct batch *b, struct arena *arena)
{
    struct kv_range_result steps = batch_pending_steps(kv, b->id, arena);
    int64_t left = b->left;
    for (size_t i = 0; i < steps.n; i++) {
        struct span data = kv_value(steps.items[i]);
        left += (int64_t)read_step_header(&data);
    }
    return left;
}

static bool read_change(struct span *data, struct change *x)
{
    if (!span_u8(data, &x->type) || !span_sized(data, data->len, &x->key) ||
        !is_batch_writable(x->key))
        return false;
    x->deletes = x->type == DELETES;
    return x->deletes || (x->type < KV_TYPE_COUNT && span_sized(data, data->len, &x->value));
}

void batch_read_step(const struct kv_version *step, struct change_set *c, struct arena *arena)
{
    struct span data = kv_value(step);
    size_t start = c->n;
    bool good = true;
    for (size_t n = read_step_header(&data); n && good; n--)
        good = read_change(&data, change_set_add_item(c, arena));
    c->n = good && !data.len ? c->n : start;
}
