/* Saves and loads the replication state in a checkpoint (docs/internals/formats/disk.md). */
#include "core/region/state_int.h"

/* Saves the chain hashes for a consecutive range of this region's replication records. Writes
 * nothing if the range is empty, as it always is below cluster version 17. */
static void save_hash_run(size_t row, const struct hash_run *run, struct buf *out)
{
    if (!run->hashes.n)
        return;
    buf_varint(out, row);
    buf_varint(out, run->first);
    buf_varint(out, run->hashes.n);
    for (size_t i = 0; i < run->hashes.n; i++)
        buf_u64(out, run->hashes.items[i]);
}

struct region_snapshot *region_state_begin_checkpoint_save(struct region_state *s, struct buf *out)
{
    regions_save(s->table, out);
    buf_u64(out, s->last_hlc);
    buf_u64(out, s->cluster);
    buf_u64(out, (uint64_t)s->clock_ms);
    buf_varint(out, s->jumps);
    buf_varint(out, s->rows.n);
    for (size_t i = 0; i < s->rows.n; i++) {
        const struct writer_state *row = &s->rows.items[i];
        buf_u8(out, (uint8_t)row->group);
        buf_u8(out, row->fate);
        buf_u64(out, row->origin);
        buf_u64(out, row->chain);
        buf_varint(out, row->fate ? row->cut : row->forgotten);
        buf_varint(out, row->ahead.number);
        buf_u64(out, row->ahead.chain);
        version_vector_encode(&row->seen, out);
    }
    for (const struct group *g = s->groups + 1; g <= s->groups + REGION_GROUPS_MAX; g++) {
        version_vector_encode(&g->applied, out);
        version_vector_encode(&g->stable, out);
        version_vector_encode(&g->theirs, out);
        buf_u8(out, g->unswept);
        buf_u8(out, g->voids);
        buf_varint(out, g->comparison);
        buf_varint(out, g->entries);
        buf_sized(out, buf_all(&g->heads));
    }
    receipts_save(&s->receipts, out);
    for (size_t i = 0; i < s->rows.n; i++) {
        save_hash_run(i, &s->rows.items[i].oldest, out);
        save_hash_run(i, &s->rows.items[i].newest, out);
    }
    return region_snapshot_open(s, 0);
}

bool region_snapshot_save_non_kv_items_step(struct region_snapshot *snapshot, size_t budget_bytes,
                                            struct buf *out)
{
    for (size_t start = out->len; out->len - start < budget_bytes;) {
        const struct non_kv_item *x = region_snapshot_next_non_kv_item(snapshot);
        if (!x)
            return false;
        struct region_entry e = region_entry_from_non_kv_item(snapshot->state, x);
        e.past = x->space & SPACE_HIDDEN;
        e.space &= (uint8_t)~SPACE_HIDDEN;
        buf_varint(out, x->stamp.dot % ROWS_MAX);
        region_entry_encode(&e, out);
    }
    return true;
}

/* ---- loading ---- */

static void load_vector(struct region_state *s, struct decoder *in, struct version_vector *out)
{
    struct version_vector v;
    version_vector_read_from_decoder(in, &v);
    version_vector_copy(out, s->alloc, &v);
}

static void load_row(struct region_state *s, struct decoder *in)
{
    struct writer_state row = { .group = decoder_read_bounded_u8(in, REGION_GROUPS_MAX) };
    row.fate = decoder_read_bounded_u8(in, FATE_REISSUE);
    row.origin = decoder_read_u64(in);
    row.chain = decoder_read_u64(in);
    *(row.fate ? &row.cut : &row.forgotten) = decoder_read_varint(in);
    row.ahead.number = decoder_read_varint(in);
    row.ahead.chain = decoder_read_u64(in);
    load_vector(s, in, &row.seen);
    in->bad =
        in->bad || !row.group || region_find_writer_replication_state(s, row.group, row.origin);
    if (!row.fate)
        VEC_PUSH(&s->groups[row.group].rows, s->alloc, (uint32_t)s->rows.n);
    VEC_PUSH(&s->rows, s->alloc, row);
}

static void load_hash_run(struct region_state *s, struct decoder *in)
{
    uint64_t index = decoder_read_varint(in);
    in->bad = in->bad || index >= s->rows.n || s->rows.items[index].newest.hashes.n;
    if (in->bad)
        return;
    struct writer_state *row = &s->rows.items[index];
    struct hash_run *run = row->oldest.hashes.n ? &row->newest : &row->oldest;
    run->first = decoder_read_varint(in);
    for (size_t n = decoder_read_item_count(in, HASH_RUN_MAX, sizeof(uint64_t)); n > 0; n--)
        VEC_PUSH(&run->hashes, s->alloc, decoder_read_u64(in));
}

enum err region_state_load(struct region_state *s, struct span *bytes)
{
    enum err err = regions_load_from_checkpoint(s->table, bytes);
    if (err)
        return err;
    struct decoder in = { *bytes, &s->out, false };
    s->last_hlc = decoder_read_u64(&in);
    s->cluster = decoder_read_u64(&in);
    s->clock_ms = (int64_t)decoder_read_u64(&in);
    s->jumps = decoder_read_varint(&in);
    for (size_t n = decoder_read_item_count(&in, ROWS_MAX, 1); n > 0 && !in.bad; n--)
        load_row(s, &in);
    for (struct group *g = s->groups + 1; g <= s->groups + REGION_GROUPS_MAX; g++) {
        load_vector(s, &in, &g->applied);
        load_vector(s, &in, &g->stable);
        load_vector(s, &in, &g->theirs);
        g->unswept = decoder_read_bounded_u8(&in, 1);
        g->voids = decoder_read_bounded_u8(&in, 1);
        g->comparison = decoder_read_varint(&in);
        g->entries = decoder_read_varint(&in);
        buf_span(&g->heads, decoder_read_length_prefixed(&in, INT32_MAX));
    }
    in.bad = in.bad || receipts_load(&s->receipts, &in.rest) != ERR_OK;
    while (in.rest.len && !in.bad)
        load_hash_run(s, &in);
    arena_reset(&s->out);
    *bytes = in.rest;
    return in.bad ? ERR_CORRUPT : ERR_OK;
}

enum err region_load_non_kv_items(struct region_state *s, struct span *bytes)
{
    struct decoder in = { .rest = *bytes };
    while (in.rest.len) {
        struct region_entry e;
        uint64_t row = decoder_read_varint(&in);
        region_entry_decode(&in, &e);
        if (e.past && e.value.len)
            e.space |= SPACE_HIDDEN;
        if (in.bad || row >= s->rows.n || s->rows.items[row].origin != e.origin ||
            (e.space == REGION_KEY && e.there != THERE_DELETED) ||
            non_kv_item_find(s, e.space, e.key))
            return ERR_CORRUPT;
        const struct region_prefix_rule *rule = region_entry_find_prefix_rule(s, &e);
        non_kv_item_add(s, rule && rule->since ? rule->group : s->rows.items[row].group, &e,
                        (struct kv_stamp){ e.hlc, e.number << ROW_BITS | row });
        region_count_kept_tombstone(s, non_kv_item_find(s, e.space, e.key));
    }
    *bytes = in.rest;
    return ERR_OK;
}
