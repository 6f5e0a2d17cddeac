/* Encodes the region table's state for checkpoints (docs/internals/formats/disk.md), and the
 * prefixes' home regions for anti-entropy. */
#include "core/region/table/table_int.h"
#include "base/check.h"

/* Versions of the checkpoint encoding. Format 2 adds the field auth_groups, which stays 0 until all
 * regions are upgraded. Format 3 adds the progress of correcting timestamps from a wrong clock
 * (restamp.c). */
enum { SAVE_FORMAT_FIRST = 1, SAVE_FORMAT_AUTH = 2, SAVE_FORMAT = 3 };

static void save_table(struct buf *out, const struct region_owned_table *c)
{
    struct buf bytes;
    buf_open(&bytes, out->alloc);
    if (c->table.epoch)
        region_table_encode(&c->table, &bytes);
    buf_sized(out, buf_all(&bytes));
    buf_close(&bytes);
}

/* Encodes two lists:
 * - The current and superseded moves of each prefix's home region. Older releases ignore the
 *   superseded ones.
 * - The history of each prefix's homes. An item names the writer that became the home, and the
 *   record in which it did so.
 *
 * The byte 1 precedes each item, and the byte 0 ends each list. */
void region_encode_home_region_assignments(const struct regions *r, uint32_t group, struct buf *out)
{
    for (size_t i = 0; i < r->homes.n + r->superseded.n; i++) {
        const struct prefix_home *h =
            i < r->homes.n ? &r->homes.items[i] : &r->superseded.items[i - r->homes.n];
        if (!region_prefix_is_in_replication_group(r, h, group))
            continue;
        buf_u8(out, 1);
        buf_sized(out, home_prefix(h));
        buf_varint(out, h->turn);
        buf_u64(out, h->mark.hlc);
        buf_u64(out, h->mark.origin);
        buf_varint(out, h->mark.number);
        buf_sized(out, name_of(&h->region));
        buf_u8(out, h->handed);
        buf_sized(out, name_of(&h->from));
    }
    buf_u8(out, 0);
    for (size_t i = 0; i < r->turns.n; i++) {
        const struct home_generation *t = &r->turns.items[i];
        if (!region_prefix_is_in_replication_group(r, &r->homes.items[t->home], group))
            continue;
        buf_u8(out, 1);
        buf_sized(out, home_prefix(&r->homes.items[t->home]));
        buf_varint(out, t->turn);
        buf_u64(out, t->origin);
        buf_varint(out, t->number);
    }
    buf_u8(out, 0);
}

static void save_status(const struct regions *r, struct buf *out)
{
    buf_u8(out, r->renewing);
    buf_u8(out, r->reissuing);
    buf_u8(out, r->drained);
    buf_u8(out, r->auth);
    buf_u64(out, r->proof);
    buf_varint(out, r->reports.n);
    for (size_t i = 0; i < r->reports.n; i++) {
        buf_u8(out, (uint8_t)r->reports.items[i].place);
        buf_u8(out, (uint8_t)r->reports.items[i].group);
        buf_varint(out, r->reports.items[i].tail.number);
        buf_u64(out, r->reports.items[i].tail.chain);
    }
    region_encode_home_region_assignments(r, 0, out);
}

void regions_save(const struct regions *r, struct buf *out)
{
    uint8_t format = r->restamp_hlc   ? SAVE_FORMAT
                     : r->auth_groups ? SAVE_FORMAT_AUTH
                                      : SAVE_FORMAT_FIRST;
    buf_u8(out, format);
    if (format > SAVE_FORMAT_FIRST)
        buf_u32(out, r->auth_groups);
    if (format > SAVE_FORMAT_AUTH) {
        buf_u64(out, r->restamp_hlc);
        buf_u64(out, r->restamp_replaced_hlc);
    }
    buf_varint(out, r->version);
    buf_u64(out, r->origin);
    buf_sized(out, name_of(&r->self));
    save_table(out, &r->now);
    save_table(out, &r->next);
    save_table(out, &r->former);
    buf_u64(out, r->proposer);
    buf_varint(out, r->serial);
    buf_varint(out, r->seen);
    buf_u32(out, r->confirmed);
    for (size_t i = 0; i < r->next.table.n_regions; i++)
        buf_u64(out, r->confirmed >> i & 1 ? r->origins[i] : 0);
    buf_varint(out, r->lasts.n);
    for (size_t i = 0; i < r->lasts.n; i++) {
        buf_varint(out, r->lasts.items[i].number);
        buf_u64(out, r->lasts.items[i].chain);
    }
    buf_u64(out, r->refused);
    buf_varint(out, r->refused_serial);
    buf_sized(out, span_text(err_code(r->refused_why)));
    buf_sized(out, name_of(&r->refused_as));
    buf_sized(out, name_of(&r->refuser));
    buf_sized(out, span_text(err_code(r->refuser_why)));
    buf_varint(out, r->joining.n);
    for (size_t i = 0; i < r->joining.n; i++)
        buf_varint(out, r->joining.items[i]);
    save_status(r, out);
}

/* ---- loading ---- */

static bool load_name(struct span *s, struct region_name *out)
{
    struct span name;
    bool good = span_sized(s, REGION_NAME_MAX, &name) && (!name.len || region_name_is_valid(name));
    if (good)
        region_name_copy_from_span(out, name);
    return good;
}

static bool load_err(struct span *s, enum err *out)
{
    struct span code;
    if (!span_sized(s, 64, &code))
        return false;
    *out = region_table_parse_error_code(code);
    return true;
}

static enum err load_table(struct regions *r, struct span *s, struct region_owned_table *out)
{
    struct span bytes;
    struct region_table t;
    struct arena arena;
    if (!span_sized(s, REGION_GOSSIP_MAX, &bytes))
        return ERR_CORRUPT;
    if (!bytes.len)
        return ERR_OK;
    arena_open(&arena, r->alloc);
    enum err err = region_table_decode(bytes, &arena, &t);
    if (err == ERR_OK)
        region_table_replace_with_deep_copy(out, r->alloc, &t);
    arena_close(&arena);
    return err;
}

static bool load_numbers(struct regions *r, struct span *s)
{
    size_t n;
    struct history_position v;
    for (size_t i = 0; i < r->next.table.n_regions; i++)
        if (!span_u64(s, &r->origins[i]))
            return false;
    if (!region_decode_item_count(s, REGION_ENDED_MAX, &n) || n != r->next.table.n_ended)
        return false;
    for (size_t i = 0; i < n; i++) {
        if (!span_varint(s, &v.number) || !span_u64(s, &v.chain))
            return false;
        VEC_PUSH(&r->lasts, r->alloc, v);
    }
    return span_u64(s, &r->refused) && span_varint(s, &r->refused_serial) &&
           load_err(s, &r->refused_why) && load_name(s, &r->refused_as) &&
           load_name(s, &r->refuser) && load_err(s, &r->refuser_why);
}

static bool load_joining(struct regions *r, struct span *s)
{
    size_t n;
    uint64_t id;
    if (!region_decode_item_count(s, REGION_GROUPS_MAX, &n))
        return false;
    for (size_t i = 0; i < n; i++) {
        if (!span_varint(s, &id) || !id || id > REGION_GROUPS_MAX)
            return false;
        VEC_PUSH(&r->joining, r->alloc, (uint32_t)id);
    }
    return true;
}

void region_merge_encoded_homes(struct regions *r, struct decoder *in)
{
    while (decoder_read_bounded_u8(in, 1)) {
        struct span prefix = decoder_read_length_prefixed(in, REGION_PREFIX_MAX);
        struct prefix_home h = { .turn = decoder_read_varint(in) };
        h.mark.hlc = decoder_read_u64(in);
        h.mark.origin = decoder_read_u64(in);
        h.mark.number = decoder_read_varint(in);
        region_name_copy_from_span(&h.region, decoder_read_length_prefixed(in, REGION_NAME_MAX));
        h.handed = decoder_read_bounded_u8(in, 1);
        region_name_copy_from_span(&h.from, decoder_read_length_prefixed(in, REGION_NAME_MAX));
        in->bad = in->bad || !prefix.len;
        if (r && !in->bad)
            region_update_prefix_home_if_newer(r, prefix, &h);
    }
    while (decoder_read_bounded_u8(in, 1)) {
        struct span prefix = decoder_read_length_prefixed(in, REGION_PREFIX_MAX);
        struct home_generation t = { .turn = decoder_read_varint(in) };
        t.origin = decoder_read_u64(in);
        t.number = decoder_read_varint(in);
        in->bad = in->bad || !prefix.len;
        if (r && !in->bad)
            region_add_home_move_to_history(r, prefix, t);
    }
}

static bool load_status(struct regions *r, struct span *s)
{
    struct decoder in = { .rest = *s };
    uint64_t version = r->version;
    r->renewing = decoder_read_bounded_u8(&in, REGION_ENDS - 1);
    r->reissuing = decoder_read_bounded_u8(&in, 1);
    r->drained = decoder_read_bounded_u8(&in, REGION_DRAIN_EXCEPT_STATUS);
    r->auth = decoder_read_bounded_u8(&in, 1);
    r->proof = decoder_read_u64(&in);
    for (size_t n = decoder_read_item_count(&in, (size_t)REGIONS_MAX * REGION_GROUPS_MAX, 11);
         n > 0; n--) {
        struct report report = { .place = decoder_read_bounded_u8(&in, REGIONS_MAX - 1) };
        report.group = decoder_read_bounded_u8(&in, REGION_GROUPS_MAX);
        report.tail.number = decoder_read_varint(&in);
        report.tail.chain = decoder_read_u64(&in);
        in.bad = in.bad || report.place >= r->next.table.n_regions;
        VEC_PUSH(&r->reports, r->alloc, report);
    }
    /* The checkpoint may list earlier home regions of a prefix, and the decoder drops those unless
     * keeps_superseded is set. So set that flag while decoding. Its real value depends on the
     * cluster version, and is set after the checkpoint has loaded. */
    r->keeps_superseded = true;
    region_merge_encoded_homes(r, &in);
    r->keeps_superseded = false;
    r->version = version;
    *s = in.rest;
    return !in.bad;
}

static bool load_optional_fields(struct regions *r, uint8_t format, struct span *s)
{
    return (format <= SAVE_FORMAT_FIRST || span_u32(s, &r->auth_groups)) &&
           (format <= SAVE_FORMAT_AUTH ||
            (span_u64(s, &r->restamp_hlc) && span_u64(s, &r->restamp_replaced_hlc)));
}

enum err regions_load_from_checkpoint(struct regions *r, struct span *s)
{
    uint8_t format;
    if (!span_u8(s, &format) || !format)
        return ERR_CORRUPT;
    if (format > SAVE_FORMAT)
        return ERR_FORMAT;
    if (!load_optional_fields(r, format, s))
        return ERR_CORRUPT;
    if (!span_varint(s, &r->version) || !span_u64(s, &r->origin) || !load_name(s, &r->self))
        return ERR_CORRUPT;
    enum err err = load_table(r, s, &r->now);
    if (err == ERR_OK)
        err = load_table(r, s, &r->next);
    if (err == ERR_OK)
        err = load_table(r, s, &r->former);
    if (err)
        return err;
    return span_u64(s, &r->proposer) && span_varint(s, &r->serial) && span_varint(s, &r->seen) &&
                   span_u32(s, &r->confirmed) && load_numbers(r, s) && load_joining(r, s) &&
                   load_status(r, s)
               ? ERR_OK
               : ERR_CORRUPT;
}
