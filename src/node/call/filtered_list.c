/* Reads a list for a caller that may read only a part of its keys. Only the readable ranges are
 * visited, so neither the pages nor the time taken depend on the hidden keys. */
#include "node/call/filtered_list.h"
#include "api/rest/filter.h"
#include "base/check.h"
#include "base/format.h"
#include "node/call/call_int.h"

enum err call_read_permitted_keys(const struct machine *m, struct span user,
                                  const struct kv_range *range, struct arena *arena,
                                  struct kv_range_result *out)
{
    bool permitted;
    return rest_read_permitted_keys_in_range(&(struct rest_filter){ m->auth, user }, m->kv, range,
                                             arena, &permitted, out);
}

/* Like rest_read_permitted_keys_in_range, but also skips the secrets that a Vault policy hides. */
static enum err read_visible_keys(const struct node *n, const struct rest_filter *caller,
                                  const struct kv_range *whole, struct arena *arena,
                                  bool *permitted, struct kv_range_result *out)
{
    struct kv_range rest = *whole;
    struct kv_range_result page = { .more = true };
    size_t limit = (size_t)whole->limit;
    *out = (struct kv_range_result){ .keys_only = whole->keys_only };
    out->items = ARENA_ARRAY(arena, const struct kv_version *, limit + 1);
    while (page.more && !out->more) {
        enum err e = rest_read_permitted_keys_in_range(caller, n->machine.kv, &rest, arena,
                                                       permitted, &page);
        if (e != ERR_OK)
            return e;
        for (size_t i = 0; i < page.n && !out->more; i++) {
            if (call_policy_hides(n, caller->user, kv_key(page.items[i])))
                continue;
            out->more = out->n == limit;
            if (!out->more)
                out->items[out->n++] = page.items[i];
        }
        if (page.more) {
            rest.key = ARENA_JOIN(arena, kv_key(page.items[page.n - 1]), SPAN("\0"));
            out->more |= out->n == limit && !span_starts(rest.key, keys_prefix(KEYS_SECRET));
        }
    }
    return ERR_OK;
}

void call_filter_list_by_permission(struct call *call, const struct request *r, struct arena *arena,
                                    struct reply *reply)
{
    const struct machine *m = &call->node->machine;
    struct reply filtered = { .type = r->type, .revision = kv_revision(m->kv) };
    bool permitted = false;
    if (call->rest)
        call->rest->filter = NULL;
    if (reply->err == ERR_OK && call_policy_denies_request(call->node, r))
        *reply = (struct reply){ .type = r->type, .err = ERR_PERMISSION_DENIED };
    if (reply->err != ERR_PERMISSION_DENIED || !call->rest || !call->rest->filterable)
        return;
    const struct rest_filter caller = { m->auth, r->author };
    if (r->type == REQUEST_RANGE) {
        filtered.err =
            read_visible_keys(call->node, &caller, &r->range, arena, &permitted, &filtered.range);
    } else {
        size_t n = r->txn.n_success;
        struct kv_op_result *ops = ARENA_ARRAY(arena, struct kv_op_result, n + 1);
        CHECK(r->type == REQUEST_TXN && !r->txn.n_compares);
        for (size_t i = 0; i < n && filtered.err == ERR_OK; i++) {
            ops[i].type = KV_OP_RANGE;
            filtered.err = read_visible_keys(call->node, &caller, &r->txn.success[i].range, arena,
                                             &permitted, &ops[i].range);
        }
        filtered.txn = (struct kv_txn_result){ .succeeded = true, .ops = ops, .n_ops = n };
    }
    if (!permitted)
        return;
    /* The state machine denied the read for lack of permission, and so never checked whether an
     * alarm or a region rule forbids it. Check that now. */
    reply->err = machine_check_read_is_available(m, r);
    if (reply->err != ERR_OK)
        return;
    struct rest_filter *filter = ARENA_NEW(&call->arena, struct rest_filter);
    *filter = (struct rest_filter){ m->auth, arena_copy(&call->arena, r->author) };
    call->rest->filter = filter;
    *reply = filtered;
}
