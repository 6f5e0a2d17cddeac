/* Reads a list for a caller that may read only a part of its keys. Only the readable ranges are
 * visited, so neither the pages nor the time taken depend on the hidden keys. */
#include "node/call/filtered_list.h"
#include "base/check.h"
#include "node/call/call_int.h"

/* Reads the parts of a range that the user may read, up to the range's limit. Sets *permitted if
 * there is at least one such part. */
static enum err read_parts(const struct machine *m, struct span user, const struct kv_range *whole,
                           struct arena *arena, bool *permitted, struct kv_range_result *out)
{
    struct auth_permission part = { .range_end = whole->key };
    size_t limit = (size_t)whole->limit;
    CHECK(limit > 0 || whole->count_only);
    *out = (struct kv_range_result){ .keys_only = whole->keys_only };
    out->items = ARENA_ARRAY(arena, const struct kv_version *, limit + 1);
    while (!out->more &&
           auth_first_readable(m->auth, user, part.range_end, whole->range_end, arena, &part)) {
        struct kv_range range = *whole;
        struct kv_range_result found;
        *permitted = true;
        /* Stop without counting. A count-only request is used only to test whether the user may
         * read anything in the range, and *permitted now answers that. */
        if (whole->count_only)
            break;
        range.key = part.key;
        range.range_end = part.range_end;
        range.limit = (int64_t)(limit - out->n) + 1;
        enum err e = kv_range(m->kv, &range, arena, &found);
        if (e != ERR_OK)
            return e;
        out->more = out->n + found.n > limit;
        for (size_t i = 0; i < found.n && out->n < limit; i++)
            out->items[out->n++] = found.items[i];
        if (span_equal(part.range_end, whole->range_end))
            break;
    }
    return ERR_OK;
}

enum err call_read_permitted_keys(const struct machine *m, struct span user,
                                  const struct kv_range *range, struct arena *arena,
                                  struct kv_range_result *out)
{
    bool permitted;
    return read_parts(m, user, range, arena, &permitted, out);
}

void call_filter_list_by_permission(struct call *call, const struct request *r, struct arena *arena,
                                    struct reply *reply)
{
    const struct machine *m = &call->node->machine;
    struct reply filtered = { .type = r->type, .revision = kv_revision(m->kv) };
    bool permitted = false;
    if (call->rest)
        call->rest->filter = NULL;
    if (reply->err != ERR_PERMISSION_DENIED || !call->rest || !call->rest->filterable)
        return;
    if (r->type == REQUEST_RANGE) {
        filtered.err = read_parts(m, r->author, &r->range, arena, &permitted, &filtered.range);
    } else {
        size_t n = r->txn.n_success;
        struct kv_op_result *ops = ARENA_ARRAY(arena, struct kv_op_result, n + 1);
        CHECK(r->type == REQUEST_TXN && !r->txn.n_compares);
        for (size_t i = 0; i < n && filtered.err == ERR_OK; i++) {
            ops[i].type = KV_OP_RANGE;
            filtered.err = read_parts(m, r->author, &r->txn.success[i].range, arena, &permitted,
                                      &ops[i].range);
        }
        filtered.txn = (struct kv_txn_result){ .succeeded = true, .ops = ops, .n_ops = n };
    }
    if (!permitted)
        return;
    struct rest_filter *filter = ARENA_NEW(&call->arena, struct rest_filter);
    *filter = (struct rest_filter){ m->auth, arena_copy(&call->arena, r->author) };
    call->rest->filter = filter;
    *reply = filtered;
}
