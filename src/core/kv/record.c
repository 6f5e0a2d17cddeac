/* One record of a checkpoint, as save.c describes them. */
#include "core/kv/kv_int.h"

static bool take_u32(struct span *in, uint32_t *out)
{
    uint64_t v;
    bool ok = span_varint(in, &v);
    *out = ok ? (uint32_t)v : 0;
    return ok && v <= UINT32_MAX;
}

static bool take_signed(struct span *in, int64_t *out)
{
    uint64_t v;
    if (!span_varint(in, &v))
        return false;
    *out = (int64_t)v;
    return true;
}

static enum err read_begin(struct span *in, struct kv_record *out)
{
    uint64_t format;
    int64_t compact;
    if (!span_varint(in, &format))
        return ERR_CORRUPT;
    if (format < 1 || format > KV_FORMAT_BIRTHS)
        return ERR_FORMAT;
    bool ok =
        span_whole(in, &out->revision) && span_whole(in, &compact) &&
        span_varint(in, &out->n_authors) && out->revision >= 1 && out->revision <= KV_COUNT_MAX &&
        compact - 1 <= out->revision && out->n_authors <= AUTHORS_MAX &&
        (format < KV_FORMAT_KEEPS || (span_sized(in, SIZE_MAX, &out->bytes) && out->bytes.len));
    out->compact = ok ? compact - 1 : 0;
    out->births = format >= KV_FORMAT_BIRTHS;
    return ok ? ERR_OK : ERR_CORRUPT;
}

static bool read_put(struct span *in, struct kv_record *out)
{
    int64_t age;
    bool ok = span_whole(in, &out->mod_revision) && take_u32(in, &out->sub) &&
              span_whole(in, &age) && span_whole(in, &out->version) &&
              take_signed(in, &out->lease) && take_signed(in, &out->updated_at_ms) &&
              take_u32(in, &out->author) && span_u8(in, &out->type) &&
              span_sized(in, SIZE_MAX, &out->bytes);
    out->create_revision = ok ? out->mod_revision - age : 0;
    return ok && out->type < KV_TYPE_COUNT && out->bytes.len <= UINT32_MAX;
}

enum err kv_record_read(struct span *in, struct kv_record *out)
{
    bool ok = false;
    *out = (struct kv_record){ .type = KV_BYTES };
    if (!span_u8(in, &out->letter))
        return ERR_CORRUPT;
    switch (out->letter) {
    case 'B':
        return read_begin(in, out);
    case 'A':
        ok = span_sized(in, SIZE_MAX, &out->bytes);
        break;
    case 'K':
        ok = span_sized(in, SIZE_MAX, &out->bytes) && out->bytes.len > 0 &&
             out->bytes.len <= UINT32_MAX;
        break;
    case 'N':
        ok = span_whole(in, &out->version) && out->version <= KV_COUNT_MAX;
        break;
    case 'C':
        ok = take_signed(in, &out->updated_at_ms) && take_u32(in, &out->author);
        break;
    case 'V':
        ok = read_put(in, out);
        break;
    case 'S':
        out->letter = 'V';
        out->stamped = true;
        ok = read_put(in, out) && span_u64(in, &out->stamp.hlc) && span_varint(in, &out->stamp.dot);
        break;
    case 'T':
        ok = span_whole(in, &out->mod_revision) && take_u32(in, &out->sub) &&
             take_signed(in, &out->updated_at_ms) && take_u32(in, &out->author);
        break;
    case 'E':
        ok = span_varint(in, &out->n_keys) && span_varint(in, &out->n_versions);
        break;
    default:
        break;
    }
    return ok ? ERR_OK : ERR_CORRUPT;
}
