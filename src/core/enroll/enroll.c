/* Encodes and decodes join tokens and the records below confman/cluster/. */
#include "core/enroll/enroll.h"
#include "base/check.h"
#include "base/crc.h"
#include "base/text.h"

#define TOKEN_PREFIX SPAN("cmjoin_")
#define ALPHANUMERIC "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789"
#define TIME_MAX_S INT64_C(253402300799) /* the end of the year 9999 */

enum { FORMAT = 1, FIELD_MAX = 1 << 20, TOKEN_TEXT_MAX = 4096 };

static bool consists_of(struct span text, const char *allowed, size_t max)
{
    for (size_t i = 0; i < text.len; i++)
        if (!memchr(allowed, text.data[i], strlen(allowed)))
            return false;
    return text.len && text.len <= max && text.data[0] != '-' && text.data[0] != '.';
}

bool enroll_is_valid_member_name(struct span text)
{
    return consists_of(text, ALPHANUMERIC "._-", ENROLL_NAME_MAX);
}

bool enroll_is_valid_host(struct span text)
{
    size_t colons = 0;
    for (size_t i = 0; i < text.len; i++)
        colons += text.data[i] == ':';
    if (colons)
        return colons > 1 && consists_of(text, "0123456789abcdefABCDEF:.", ENROLL_HOST_MAX);
    return consists_of(text, ALPHANUMERIC "._-", ENROLL_HOST_MAX);
}

/* Reads and checks the format number with which every token and record starts. */
static bool read_format(struct span *in)
{
    uint8_t format;
    return span_u8(in, &format) && format == FORMAT;
}

static bool read_time(struct span *in, int64_t *out)
{
    return span_whole(in, out) && *out <= TIME_MAX_S;
}

/* ---- the token ---- */

struct span enroll_format_join_token(const struct enroll_token *t, struct arena *arena)
{
    struct buf bytes, text;
    CHECK(t->secret.len == ENROLL_SECRET_BYTES && t->pin.len == ENROLL_PIN_BYTES);
    buf_open(&bytes, arena->alloc);
    buf_u8(&bytes, FORMAT);
    buf_u8(&bytes, t->kind);
    buf_span(&bytes, t->secret);
    buf_span(&bytes, t->pin);
    buf_sized(&bytes, t->endpoints);
    buf_u32(&bytes, crc32c(0, bytes.data, bytes.len));
    buf_open(&text, arena->alloc);
    buf_span(&text, TOKEN_PREFIX);
    base64_encode(buf_all(&bytes), true, &text);
    buf_close_wiped(&bytes);
    return arena_take(arena, &text);
}

bool enroll_parse_join_token(struct span text, struct arena *arena, struct enroll_token *out)
{
    struct buf b;
    if (!span_starts(text, TOKEN_PREFIX) || text.len > TOKEN_TEXT_MAX)
        return false;
    buf_open(&b, arena->alloc);
    bool good = base64_decode(span_from(text, TOKEN_PREFIX.len), true, &b);
    struct span in = arena_take(arena, &b);
    /* Decode the fields, encode them again, and compare the result with the input. This verifies
     * the checksum and rejects trailing bytes. */
    return good && read_format(&in) && span_u8(&in, &out->kind) &&
           span_take(&in, ENROLL_SECRET_BYTES, &out->secret) &&
           span_take(&in, ENROLL_PIN_BYTES, &out->pin) &&
           span_sized(&in, TOKEN_TEXT_MAX, &out->endpoints) &&
           span_equal(enroll_format_join_token(out, arena), text);
}

/* ---- records: a decoder ignores fields that a later release appends ---- */

static void write_regions(struct buf *out, struct span region, struct span founder)
{
    buf_sized(out, region);
    buf_sized(out, founder);
}

static bool read_regions(struct span *in, struct span *region, struct span *founder)
{
    return span_sized(in, ENROLL_NAME_MAX, region) && span_sized(in, ENROLL_NAME_MAX, founder);
}

void enroll_encode_ca(const struct enroll_ca *ca, struct buf *out)
{
    buf_u8(out, FORMAT);
    buf_sized(out, ca->certificate);
    buf_sized(out, ca->sealed_key);
    buf_sized(out, ca->previous);
    buf_sized(out, ca->cross_certificate);
}

bool enroll_decode_ca(struct span in, struct enroll_ca *out)
{
    return read_format(&in) && span_sized(&in, FIELD_MAX, &out->certificate) &&
           span_sized(&in, FIELD_MAX, &out->sealed_key) &&
           span_sized(&in, FIELD_MAX, &out->previous) &&
           span_sized(&in, FIELD_MAX, &out->cross_certificate);
}

void enroll_encode_stored_join_token(const struct enroll_stored_token *t, struct buf *out)
{
    buf_u8(out, FORMAT);
    buf_u8(out, t->kind);
    buf_sized(out, t->hash);
    buf_sized(out, t->creator);
    buf_whole(out, t->uses);
    buf_whole(out, t->used);
    buf_whole(out, t->until_s);
    buf_u64(out, t->cluster);
    write_regions(out, t->region, t->founder);
    buf_sized(out, t->ca_fingerprint);
}

bool enroll_decode_stored_join_token(struct span in, struct enroll_stored_token *out)
{
    out->ca_fingerprint = SPAN_NONE;
    return read_format(&in) && span_u8(&in, &out->kind) && span_sized(&in, FIELD_MAX, &out->hash) &&
           span_sized(&in, FIELD_MAX, &out->creator) && span_whole(&in, &out->uses) &&
           span_whole(&in, &out->used) && read_time(&in, &out->until_s) &&
           span_u64(&in, &out->cluster) && read_regions(&in, &out->region, &out->founder) &&
           (!in.len || span_sized(&in, FIELD_MAX, &out->ca_fingerprint));
}

void enroll_encode_pending_join(const struct enroll_pending_join *a, struct buf *out)
{
    buf_u8(out, FORMAT);
    buf_sized(out, a->name);
    buf_sized(out, a->token_id);
    buf_sized(out, a->request_hash);
    buf_u64(out, a->replaces);
    buf_whole(out, a->until_s);
    buf_u64(out, a->cluster);
    write_regions(out, a->region, a->founder);
}

bool enroll_decode_pending_join(struct span in, struct enroll_pending_join *out)
{
    return read_format(&in) && span_sized(&in, ENROLL_NAME_MAX, &out->name) &&
           span_sized(&in, ENROLL_ID_DIGITS, &out->token_id) &&
           span_sized(&in, FIELD_MAX, &out->request_hash) && span_u64(&in, &out->replaces) &&
           read_time(&in, &out->until_s) && span_u64(&in, &out->cluster) &&
           read_regions(&in, &out->region, &out->founder);
}

void enroll_encode_certificate(const struct enroll_certificate *c, struct buf *out)
{
    buf_u8(out, FORMAT);
    buf_sized(out, c->ca_fingerprint);
    buf_whole(out, c->until_s);
}

bool enroll_decode_certificate(struct span in, struct enroll_certificate *out)
{
    return read_format(&in) && span_sized(&in, FIELD_MAX, &out->ca_fingerprint) &&
           read_time(&in, &out->until_s);
}

void enroll_encode_region_cert_report(const struct enroll_region_report *r, struct buf *out)
{
    buf_u8(out, FORMAT);
    buf_u64(out, r->origin);
    buf_sized(out, r->ca_fingerprint);
}

bool enroll_decode_region_cert_report(struct span in, struct enroll_region_report *out)
{
    return read_format(&in) && span_u64(&in, &out->origin) &&
           span_sized(&in, FIELD_MAX, &out->ca_fingerprint);
}
