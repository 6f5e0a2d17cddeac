/* Limits the values that puts with etcd's ignore_value copy. Such a put stores the key's value
 * again, so a request of a few bytes can make every member copy a megabyte. Neither the limit on a
 * request's size nor the speed of the network restrains that.
 *
 * The sizes come from the applied state, so a value that is still being written does not count. */
#include "base/check.h"
#include "node/call/call_int.h"

enum {
    COPIED_BYTES_MAX = 16 << 20,         /* by one transaction with several such puts */
    PENDING_COPIED_BYTES_MAX = 32 << 20, /* by all uncommitted writes of this member's clients */
    SMALL_COPY_BYTES = 16 << 10,         /* a write that copies less is not counted */
};

struct copies {
    const struct kv *kv;
    size_t puts, bytes;
};

static void count_put(struct copies *c, const struct kv_put *put)
{
    const struct kv_version *v = put->ignore_value ? kv_get(c->kv, put->key, 0) : NULL;
    if (!v)
        return;
    c->puts++;
    c->bytes += v->value_size;
}

/* Counts both branches, because the compares may give another result at the commit. */
static void count_txn(struct copies *c, const struct kv_txn *t)
{
    for (size_t i = 0; i < t->n_success + t->n_failure; i++) {
        const struct kv_op *op = i < t->n_success ? &t->success[i] : &t->failure[i - t->n_success];
        if (op->type == KV_OP_PUT)
            count_put(c, &op->put);
        else if (op->type == KV_OP_TXN)
            count_txn(c, op->txn);
    }
}

enum err value_copies_admit(struct call *call, const struct request *r)
{
    struct node *n = call->node;
    struct copies c = { .kv = n->machine.kv };
    if (r->type == REQUEST_PUT)
        count_put(&c, &r->put);
    else if (r->type == REQUEST_TXN)
        count_txn(&c, &r->txn);
    /* A refusal would reveal the size of the values, so it needs the caller's permission. */
    if (c.bytes < SMALL_COPY_BYTES || admit_will_be_denied(n, r))
        return ERR_OK;
    if (c.puts > 1 && c.bytes > COPIED_BYTES_MAX)
        return ERR_TXN_COPIES_TOO_MUCH;
    value_copies_release(call);
    size_t *pending = &n->state.serve->copied_bytes;
    /* This refusal does not count in requests_overloaded, which would rate the region degraded. */
    if (*pending && *pending + c.bytes > PENDING_COPIED_BYTES_MAX)
        return ERR_TOO_MANY_REQUESTS;
    *pending += c.bytes;
    call->copied_bytes = c.bytes;
    return ERR_OK;
}

void value_copies_release(struct call *call)
{
    if (!call->copied_bytes)
        return;
    size_t *pending = &call->node->state.serve->copied_bytes;
    CHECK(*pending >= call->copied_bytes);
    *pending -= call->copied_bytes;
    call->copied_bytes = 0;
}
