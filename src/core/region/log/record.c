/* Encodes and decodes replication records, and computes chain hashes
 * (docs/internals/formats/region.md). */
#include "base/check.h"
#include "base/siphash.h"
#include "core/region/codec.h"

/* TYPES is the number of values in enum kv_type. NAME_MAX is the maximum length of a region's
 * name. */
enum { TYPES = 5, NAME_MAX = 63 };

enum { MARK_AHEAD = 1 };

/* ---- writing ---- */

static void write_origin(const struct region_op *op, struct buf *out)
{
    buf_sized(out, op->origin.region);
    buf_u64(out, op->origin.old);
    buf_varint(out, op->origin.common);
    buf_u64(out, op->origin.chain);
    buf_varint(out, op->origin.n_homes);
    for (size_t i = 0; i < op->origin.n_homes; i++) {
        buf_sized(out, op->origin.homes[i].prefix);
        buf_varint(out, op->origin.homes[i].turn);
    }
}

static void write_body(const struct region_op *op, struct buf *out)
{
    switch (op->kind) {
    case REGION_OP_PUT:
        buf_sized(out, op->put.key);
        buf_u8(out, op->put.type);
        buf_whole(out, op->put.number);
        buf_whole(out, op->put.version);
        buf_sized(out, op->put.value);
        break;
    case REGION_OP_DELETE:
        buf_sized(out, op->put.key);
        break;
    case REGION_OP_USER:
    case REGION_OP_ROLE:
    case REGION_OP_PART:
        buf_sized(out, op->auth.name);
        buf_sized(out, op->auth.all);
        break;
    case REGION_OP_ORIGIN:
        write_origin(op, out);
        break;
    default: /* changes of home region and unknown operations are already encoded */
        buf_span(out, op->body);
    }
}

/* Encodes one operation. Its length prefix is known only after the body has been written. */
static void write_op(const struct region_op *op, struct buf *out)
{
    uint8_t head[10];
    size_t n = 0;
    buf_u8(out, op->kind);
    size_t at = out->len + 1;
    buf_u8(out, 0);
    write_body(op, out);
    size_t len = out->len - at;
    for (uint64_t rest = len; rest || !n; rest >>= 7)
        head[n++] = (uint8_t)(rest > 0x7f ? rest | 0x80 : rest);
    if (n > 1) {
        buf_room(out, n - 1);
        memmove(out->data + at + n - 1, out->data + at, len);
        out->len += n - 1;
    }
    memcpy(out->data + at - 1, head, n);
}

void region_record_encode(const struct region_record *r, struct buf *out)
{
    CHECK(r->number > 0 && r->n_ops <= REGION_CHANGE_OPS_MAX);
    CHECK(!r->request.len || r->request.len == REGION_REQUEST_BYTES);
    buf_varint(out, r->number);
    buf_varint(out, r->epoch);
    buf_u64(out, r->hlc);
    version_vector_encode(&r->deps, out);
    buf_u64(out, (uint64_t)r->time_ms);
    buf_sized(out, r->author);
    buf_sized(out, r->request);
    buf_varint(out, r->n_ops);
    for (size_t i = 0; i < r->n_ops; i++)
        write_op(&r->ops[i], out);
    if (r->ahead) {
        buf_u8(out, MARK_AHEAD);
        version_vector_encode(&r->applied, out);
    }
}

uint64_t region_add_record_to_chain_hash(uint64_t previous_hash, struct span record)
{
    uint8_t bytes[8];
    for (size_t i = 0; i < sizeof(bytes); i++)
        bytes[i] = (uint8_t)(previous_hash >> (8 * i));
    return siphash((struct siphash_key){ 0, 0 }, span_of(bytes, sizeof(bytes)), record);
}

/* ---- reading ---- */

bool region_read_varint(struct span *in, uint64_t *out)
{
    const uint8_t *start = in->data;
    if (!span_varint(in, out))
        return false;
    return in->data - start == 1 || in->data[-1] != 0;
}

bool region_read_length_prefixed(struct span *in, struct span *out)
{
    uint64_t len;
    return region_read_varint(in, &len) && len <= in->len && span_take(in, (size_t)len, out);
}

/* Reads a key's version number. Huge values are rejected, so that later increments cannot
 * overflow. */
static bool read_version_count(struct span *in, int64_t *out)
{
    uint64_t v = 0;
    bool ok = region_read_varint(in, &v) && v > 0 && v <= INT64_MAX / 4;
    *out = (int64_t)v;
    return ok;
}

static bool read_region_name(struct span *in, struct span *out)
{
    return region_read_length_prefixed(in, out) && out->len > 0 && out->len <= NAME_MAX;
}

static bool read_put(struct span *in, struct region_op *op)
{
    return region_read_length_prefixed(in, &op->put.key) && op->put.key.len &&
           span_u8(in, &op->put.type) && op->put.type < TYPES &&
           read_version_count(in, &op->put.number) && read_version_count(in, &op->put.version) &&
           op->put.number >= op->put.version && region_read_length_prefixed(in, &op->put.value);
}

static bool read_origin(struct span *in, struct arena *arena, struct region_op *op)
{
    uint64_t n;
    if (!read_region_name(in, &op->origin.region) || !span_u64(in, &op->origin.old) ||
        !region_read_varint(in, &op->origin.common) || !span_u64(in, &op->origin.chain) ||
        !region_read_varint(in, &n) || n > in->len / 2)
        return false;
    struct region_held *homes = ARENA_ARRAY(arena, struct region_held, n);
    for (size_t i = 0; i < n; i++)
        if (!region_read_length_prefixed(in, &homes[i].prefix) ||
            !region_read_varint(in, &homes[i].turn))
            return false;
    op->origin.homes = homes;
    op->origin.n_homes = (size_t)n;
    return true;
}

/* A known op must consume its whole body; an unknown op is kept as bytes. */
static bool read_op(struct span *in, struct arena *arena, struct region_op *op)
{
    struct span body;
    bool ok = span_u8(in, &op->kind) && op->kind && region_read_length_prefixed(in, &body);
    if (!ok)
        return false;
    switch (op->kind) {
    case REGION_OP_PUT:
        ok = read_put(&body, op);
        break;
    case REGION_OP_DELETE:
        ok = region_read_length_prefixed(&body, &op->put.key) && op->put.key.len;
        break;
    case REGION_OP_USER:
    case REGION_OP_ROLE:
    case REGION_OP_PART:
        ok = region_read_length_prefixed(&body, &op->auth.name) && op->auth.name.len &&
             region_read_length_prefixed(&body, &op->auth.all);
        break;
    case REGION_OP_ORIGIN:
        ok = read_origin(&body, arena, op);
        break;
    default: /* changes of home region and unknown operations are kept undecoded */
        op->body = body;
        body.len = 0;
    }
    return ok && !body.len;
}

static bool read_ops(struct span *in, struct arena *arena, struct region_record *out)
{
    enum { OP_MIN = 2 };
    uint64_t n;
    if (!region_read_varint(in, &n) || n > REGION_CHANGE_OPS_MAX || n > in->len / OP_MIN)
        return false;
    struct region_op *ops = ARENA_ARRAY(arena, struct region_op, n);
    for (size_t i = 0; i < n; i++) {
        if (!read_op(in, arena, &ops[i]))
            return false;
        if (ops[i].kind >= REGION_OP_KINDS && ops[i].kind != REGION_OP_PART && !out->unknown)
            out->unknown = ops[i].kind;
    }
    out->ops = ops;
    out->n_ops = (size_t)n;
    return true;
}

enum err region_record_decode(struct span in, struct arena *arena, struct region_record *out)
{
    uint64_t time;
    *out = (struct region_record){ 0 };
    bool ok = region_read_varint(&in, &out->number) && out->number &&
              region_read_varint(&in, &out->epoch) && span_u64(&in, &out->hlc) &&
              version_vector_decode(&in, arena, &out->deps) && span_u64(&in, &time) &&
              region_read_length_prefixed(&in, &out->author) &&
              region_read_length_prefixed(&in, &out->request) &&
              (!out->request.len || out->request.len == REGION_REQUEST_BYTES) &&
              read_ops(&in, arena, out);
    out->ahead = ok && in.len && in.data[0] == MARK_AHEAD;
    if (out->ahead) {
        in = span_from(in, 1);
        ok = version_vector_decode(&in, arena, &out->applied);
    }
    out->time_ms = ok ? (int64_t)time : 0;
    return ok && !in.len ? ERR_OK : ERR_CORRUPT;
}
