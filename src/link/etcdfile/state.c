/* The bucket "x-confman", which keeps what etcd's own buckets cannot hold. etcd ignores it.
 *
 * Its keys count from 0, as big-endian u64. Item 0 has a format (u8), the cluster's ID and the
 * number of versions in the bucket "key" (u64 each). The other items are the pieces of a
 * checkpoint, without the values that the bucket "key" has. Each is a sized text, followed by any
 * number of: a version's revision and sub (varints), which stand for its value, and a sized
 * text. */
#include <stdlib.h>
#include "base/vec.h"
#include "link/etcdfile/etcdfile_int.h"
#include "wire/protobuf/etcd_pb.h"

#define BUCKET "x-confman" /* sorts after etcd's buckets, so it can be written last */

enum { FORMAT = 1, INLINE_BYTES_MAX = 8 /* a reference would be no shorter */ };

/* ---- writing ---- */

static void write_item(struct bbolt_writer *w, uint64_t number, struct buf *item)
{
    uint8_t key[8];
    etcdfile_put_number(key, number);
    bbolt_write(w, span_of(key, sizeof(key)), buf_all(item));
    buf_close(item);
}

void etcdfile_write_state_begin(struct bbolt_writer *w, uint64_t cluster, uint64_t versions)
{
    struct buf item;
    buf_open(&item, w->alloc);
    buf_u8(&item, FORMAT);
    buf_u64(&item, cluster);
    buf_u64(&item, versions);
    write_item(w, 0, &item);
}

enum err etcdfile_write_state_piece(struct bbolt_writer *w, uint64_t number, struct span piece,
                                    etcdfile_has_version *has, void *context)
{
    struct span records = SPAN_NONE;
    struct kv_record r;
    struct buf item;
    enum err e = ERR_OK;
    (void)machine_piece_store(piece, &records);
    buf_open(&item, w->alloc);
    while (records.len && (e = kv_record_read(&records, &r)) == ERR_OK) {
        if (r.letter != 'V' || r.bytes.len <= INLINE_BYTES_MAX ||
            !has(context, r.mod_revision, r.sub))
            continue;
        size_t before = (size_t)(r.bytes.data - piece.data);
        buf_sized(&item, span_of(piece.data, before));
        buf_varint(&item, (uint64_t)r.mod_revision);
        buf_varint(&item, r.sub);
        piece = span_from(piece, before + r.bytes.len);
    }
    buf_sized(&item, piece);
    write_item(w, number, &item);
    return e;
}

void etcdfile_write_state_end(struct bbolt_writer *w)
{
    bbolt_write_bucket(w, BUCKET);
}

/* ---- reading ---- */

struct version {
    int64_t revision, sub;
    struct span pair; /* the message mvccpb.KeyValue */
};

struct reader {
    struct etcdfile *f;
    VEC(struct version) versions; /* in order of revision */
    struct buf piece;
};

static int compare_versions(const void *a, const void *b)
{
    const struct version *x = a, *y = b;
    if (x->revision != y->revision)
        return x->revision < y->revision ? -1 : 1;
    return (x->sub > y->sub) - (x->sub < y->sub);
}

static bool decode(struct reader *r, const struct version *v, struct pb_key_value *out)
{
    arena_reset(&r->f->arena);
    return pb_key_value_decode(v->pair, &r->f->arena, out) == ERR_OK;
}

static enum err list_versions(struct reader *r)
{
    struct bbolt_cursor c = r->f->cursor;
    struct pb_key_value pair;
    struct version v;
    struct span key;
    bool tombstone;
    enum err e;
    while ((e = bbolt_next(&c, &key, &v.pair)) == ERR_OK) {
        if (!etcdfile_take_revision(key, &v.revision, &v.sub, &tombstone) || !decode(r, &v, &pair))
            return ERR_CORRUPT;
        if (pair.key.len)
            VEC_PUSH(&r->versions, r->piece.alloc, v);
        else
            r->f->info.bumped = true;
    }
    return e == ERR_END ? ERR_OK : e;
}

static enum err load_piece(struct reader *r, struct span item)
{
    struct span text;
    buf_reset(&r->piece);
    while (span_sized(&item, SIZE_MAX, &text)) {
        uint64_t revision, sub;
        struct pb_key_value pair;
        buf_span(&r->piece, text);
        if (!item.len)
            return machine_load(r->f->m, buf_all(&r->piece));
        if (!span_varint(&item, &revision) || !span_varint(&item, &sub) || !r->versions.n)
            break;
        const struct version *v =
            bsearch(&(struct version){ .revision = (int64_t)revision, .sub = (int64_t)sub },
                    r->versions.items, r->versions.n, sizeof(*v), compare_versions);
        if (!v || !decode(r, v, &pair) || r->piece.len + pair.value.len > r->f->db.file.len)
            break;
        buf_span(&r->piece, pair.value);
    }
    return ERR_CORRUPT;
}

/* False if etcd has written to the database since confman made it. A changed value is not found
 * here, but by the checkpoint's own checksum. */
static bool is_current(const struct reader *r)
{
    const struct machine *m = r->f->m;
    const struct etcdfile_info *info = &r->f->info;
    int64_t newest = r->versions.n ? r->versions.items[r->versions.n - 1].revision : 0;
    return newest <= kv_revision(m->kv) &&
           (info->bumped || info->compact_revision <= kv_revision(m->kv)) &&
           info->auth == auth_enabled(m->auth) && info->auth_revision == auth_revision(m->auth) &&
           info->leases == lease_count(m->lease);
}

static enum err load_pieces(struct reader *r, struct bbolt_cursor *c)
{
    struct machine *m = r->f->m;
    struct span key, item;
    enum err e = ERR_OK;
    machine_reset(m);
    while (e == ERR_OK && (e = bbolt_next(c, &key, &item)) == ERR_OK)
        e = load_piece(r, item);
    if (e == ERR_END)
        e = machine_load_end(m);
    return e == ERR_OK && (!m->applied_index || !is_current(r)) ? ERR_CORRUPT : e;
}

enum err etcdfile_load_state(struct etcdfile *f)
{
    struct reader r = { .f = f };
    struct bbolt_cursor c;
    struct span key, head;
    uint64_t cluster, versions;
    uint8_t format;
    enum err e = bbolt_bucket(&f->db, SPAN(BUCKET), &c);
    if (e != ERR_OK)
        return e;
    if (bbolt_next(&c, &key, &head) != ERR_OK || !span_u8(&head, &format))
        return ERR_CORRUPT;
    if (format != FORMAT)
        return ERR_FORMAT;
    if (!span_u64(&head, &cluster) || !span_u64(&head, &versions))
        return ERR_CORRUPT;
    buf_open(&r.piece, f->arena.alloc);
    e = list_versions(&r);
    if (e == ERR_OK)
        e = r.versions.n == versions ? load_pieces(&r, &c) : ERR_CORRUPT;
    VEC_CLOSE(&r.versions, r.piece.alloc);
    buf_close(&r.piece);
    if (e == ERR_OK)
        f->info.cluster = cluster;
    return e;
}
