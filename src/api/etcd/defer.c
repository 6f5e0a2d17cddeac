/* Deferred etcd responses, which a network thread encodes. The arrays of version pointers are
 * copied, but the versions themselves stay in the store. */
#include "api/etcd/etcd_int.h"

enum { FRAME_BYTES = 64 }; /* estimated size of a message without its key-value pairs */

static void *copy(struct arena *arena, const void *from, size_t n, size_t size)
{
    return n ? memcpy(arena_alloc(arena, n * size), from, n * size) : NULL;
}

/* ---- KV ---- */

struct deferred_reply {
    struct deferred deferred;
    const struct grpc_method *method;
    struct etcd_header header;
    struct kv_op_result result;
};

static struct kv_txn_result *copy_txn(const struct kv_txn_result *from, struct arena *arena);

/* Copies the result's arrays, so that it points only into the arena and the store. */
static void detach(struct kv_op_result *r, struct arena *arena)
{
    if (r->type == KV_OP_RANGE)
        r->range.items = copy(arena, r->range.items, r->range.n, sizeof(*r->range.items));
    else if (r->type == KV_OP_DELETE)
        r->del.prev = copy(arena, r->del.prev, r->del.n_prev, sizeof(*r->del.prev));
    else if (r->type == KV_OP_TXN)
        r->txn = copy_txn(r->txn, arena);
}

static struct kv_txn_result *copy_txn(const struct kv_txn_result *from, struct arena *arena)
{
    struct kv_txn_result *t = copy(arena, from, 1, sizeof(*t));
    t->ops = copy(arena, t->ops, t->n_ops, sizeof(*t->ops));
    for (size_t i = 0; i < t->n_ops; i++)
        detach(&t->ops[i], arena);
    return t;
}

static void write_reply(const struct deferred *d, struct arena *scratch, struct buf *out)
{
    const struct deferred_reply *x = (const struct deferred_reply *)d;
    struct reply reply = { .revision = x->result.revision };
    if (x->result.type == KV_OP_RANGE)
        reply.range = x->result.range;
    else if (x->result.type == KV_OP_PUT)
        reply.put = x->result.put;
    else if (x->result.type == KV_OP_DELETE)
        reply.del = x->result.del;
    else
        reply.txn = *x->result.txn;
    etcd_encode(x->method, &x->header, &reply, scratch, out);
}

const struct deferred *etcd_defer_reply_encoding(const struct grpc_method *method,
                                                 const struct etcd_header *header,
                                                 const struct reply *reply, size_t pairs_bytes,
                                                 struct arena *arena)
{
    enum request_type type = etcd_type(method);
    struct kv_op_result r = { .revision = reply->revision };
    if (type == REQUEST_RANGE) {
        r.type = KV_OP_RANGE;
        r.range = reply->range;
    } else if (type == REQUEST_PUT) {
        r.type = KV_OP_PUT;
        r.put = reply->put;
    } else if (type == REQUEST_DELETE) {
        r.type = KV_OP_DELETE;
        r.del = reply->del;
    } else if (type != REQUEST_TXN) {
        return NULL;
    }
    struct deferred_reply *x = arena_alloc(arena, sizeof(*x));
    *x = (struct deferred_reply){ { write_reply, FRAME_BYTES + pairs_bytes }, method, *header, r };
    detach(&x->result, arena);
    if (type == REQUEST_TXN) {
        x->result.type = KV_OP_TXN;
        x->result.txn = copy_txn(&reply->txn, arena);
    }
    return &x->deferred;
}

/* ---- large ranges ---- */

struct deferred_piece {
    struct deferred deferred;
    struct etcd_header header;
    struct etcd_range_piece piece;
};

static void write_piece(const struct deferred *d, struct arena *scratch, struct buf *out)
{
    const struct deferred_piece *x = (const struct deferred_piece *)d;
    etcd_range_piece(&x->header, &x->piece, scratch, out);
}

static void write_pairs(const struct deferred *d, struct arena *scratch, struct buf *out)
{
    const struct etcd_range_piece *p = &((const struct deferred_piece *)d)->piece;
    (void)scratch;
    etcd_encode_kvs(p->items, p->n, p->keys_only, out);
}

static struct deferred_piece *new_deferred_piece(const struct etcd_range_piece *piece,
                                                 size_t pairs_bytes, struct arena *arena)
{
    struct deferred_piece *x = arena_alloc(arena, sizeof(*x));
    *x = (struct deferred_piece){ .deferred = { write_pairs, pairs_bytes }, .piece = *piece };
    x->piece.items = copy(arena, piece->items, piece->n, sizeof(*piece->items));
    return x;
}

const struct deferred *etcd_defer_kvs_encoding(const struct etcd_range_piece *piece,
                                               size_t pairs_bytes, struct arena *arena)
{
    return &new_deferred_piece(piece, pairs_bytes, arena)->deferred;
}

const struct deferred *etcd_defer_range_chunk_encoding(const struct etcd_header *header,
                                                       const struct etcd_range_piece *piece,
                                                       size_t pairs_bytes, struct arena *arena)
{
    struct deferred_piece *x = new_deferred_piece(piece, FRAME_BYTES + pairs_bytes, arena);
    x->deferred.write = write_piece;
    x->header = *header;
    return &x->deferred;
}

/* ---- events ---- */

struct deferred_events {
    struct deferred deferred;
    struct etcd_header header;
    int64_t revision, id;
    bool prev_kv;
    size_t n;
    struct kv_change changes[];
};

static void write_events(const struct deferred *d, struct arena *scratch, struct buf *out)
{
    const struct deferred_events *x = (const struct deferred_events *)d;
    struct watcher watcher = { .id = x->id, .prev_kv = x->prev_kv };
    const struct kv_change **changes = arena_alloc(scratch, x->n * sizeof(*changes));
    size_t next = 0;
    for (size_t i = 0; i < x->n; i++)
        changes[i] = &x->changes[i];
    etcd_watch_events(&x->header, x->revision, &(struct watch_batch){ &watcher, changes, x->n },
                      &next, SIZE_MAX, NULL, out);
}

const struct deferred *etcd_defer_event_encoding(const struct etcd_header *header, int64_t revision,
                                                 const struct watch_batch *batch,
                                                 size_t pairs_bytes, struct arena *arena)
{
    struct deferred_events *x = arena_alloc(arena, sizeof(*x) + batch->n * sizeof(x->changes[0]));
    *x = (struct deferred_events){ .deferred = { write_events, FRAME_BYTES + pairs_bytes },
                                   .header = *header,
                                   .revision = revision,
                                   .id = batch->watcher->id,
                                   .prev_kv = batch->watcher->prev_kv,
                                   .n = batch->n };
    for (size_t i = 0; i < batch->n; i++)
        x->changes[i] = *batch->changes[i];
    return &x->deferred;
}
