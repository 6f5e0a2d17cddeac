/* Encodes values as the language-independent bytes that flagd hashes, from version 0.19 of its core
 * library on (see docs/architecture-decisions/fractional-non-string-rand-units.md in flagd). The
 * format is CBOR's core deterministic encoding (RFC 8949, 4.2.1): item heads and floats use their
 * shortest form, and map entries are sorted by their encoded keys. */
#include "core/flag/flag_int.h"

enum { MEMBERS_MAX = 256 }; /* fields per object; limited because they are insertion-sorted */
enum { UNSIGNED = 0x00, NEGATIVE = 0x20, TEXT = 0x60, LIST = 0x80, OBJECT = 0xa0 };
enum { FALSE = 0xf4, TRUE = 0xf5, NULL_VALUE = 0xf6, HALF = 0xf9, SINGLE = 0xfa, DOUBLE = 0xfb };

/* An output buffer that counts all bytes but stores only those that fit. */
struct sink {
    uint8_t *to;
    size_t n, capacity;
};

static void put(struct sink *s, const void *data, size_t n)
{
    if (n && s->n + n <= s->capacity)
        memcpy(s->to + s->n, data, n);
    s->n += n;
}

/* Writes the head byte and then the low `bytes` bytes of v, big-endian. */
static void put_number(struct sink *s, uint8_t head, uint64_t v, int bytes)
{
    uint8_t out[9] = { head };
    for (int i = bytes; i > 0; i--, v >>= 8)
        out[i] = (uint8_t)v;
    put(s, out, (size_t)bytes + 1);
}

static void put_head(struct sink *s, int major, uint64_t v)
{
    if (v < 24)
        put_number(s, (uint8_t)(major | (int)v), 0, 0);
    else if (v <= UINT8_MAX)
        put_number(s, (uint8_t)(major | 24), v, 1);
    else if (v <= UINT16_MAX)
        put_number(s, (uint8_t)(major | 25), v, 2);
    else if (v <= UINT32_MAX)
        put_number(s, (uint8_t)(major | 26), v, 4);
    else
        put_number(s, (uint8_t)(major | 27), v, 8);
}

/* Converts to IEEE 754 binary16. Returns false if that would lose precision. */
static bool as_half(uint32_t single, uint16_t *out)
{
    uint32_t sign = single >> 16 & 0x8000, mantissa = single & 0x7fffff;
    int exponent = (int)(single >> 23 & 0xff) - 127;
    if (exponent >= -14 && exponent <= 15 && !(mantissa & 0x1fff)) {
        *out = (uint16_t)(sign | (uint32_t)(exponent + 15) << 10 | mantissa >> 13);
        return true;
    }
    if (exponent < -24 || exponent > -15)
        return false;
    /* The result is a subnormal number. */
    uint32_t whole = mantissa | 0x800000, shift = (uint32_t)(-1 - exponent);
    *out = (uint16_t)(sign | whole >> shift);
    return !(whole & ((1u << shift) - 1));
}

static void put_fraction(struct sink *s, double v)
{
    float single = (float)v;
    uint64_t bits;
    uint32_t few;
    uint16_t half;
    memcpy(&bits, &v, sizeof(bits));
    memcpy(&few, &single, sizeof(few));
    if ((double)single < v || (double)single > v)
        put_number(s, DOUBLE, bits, 8);
    else if (as_half(few, &half))
        put_number(s, HALF, half, 2);
    else
        put_number(s, SINGLE, few, 4);
}

/* A number without a fractional part is encoded as an integer, regardless of its spelling. */
static void put_any_number(struct sink *s, double v)
{
    if (v >= 0 && v < 18446744073709551616.0 && v <= (double)(uint64_t)v)
        put_head(s, UNSIGNED, (uint64_t)v);
    else if (v < 0 && v >= -9223372036854775808.0 && v >= (double)(int64_t)v)
        put_head(s, NEGATIVE, (uint64_t)-v - 1);
    else
        put_fraction(s, v);
}

static void put_text(struct sink *s, struct span text)
{
    put_head(s, TEXT, text.len);
    put(s, text.data, text.len);
}

static int by_name(struct span a, struct span b)
{
    return a.len != b.len ? (a.len < b.len ? -1 : 1) : span_compare(a, b);
}

/* Fills order with the field indexes in key order and returns the count. The last duplicate
 * wins. */
static uint32_t sort_fields(const struct fval *object, uint32_t order[MEMBERS_MAX])
{
    uint32_t n = 0;
    for (uint32_t i = 0; i < object->n; i++) {
        struct span name = object->members[i].name;
        uint32_t at = n;
        while (at > 0 && by_name(name, object->members[order[at - 1]].name) < 0)
            at--;
        if (at > 0 && span_equal(name, object->members[order[at - 1]].name)) {
            order[at - 1] = i;
            continue;
        }
        memmove(&order[at + 1], &order[at], (n++ - at) * sizeof(*order));
        order[at] = i;
    }
    return n;
}

static bool put_value(struct sink *s, const struct fval *v)
{
    uint32_t order[MEMBERS_MAX];
    uint8_t byte = v->type == FVAL_TRUE ? TRUE : v->type == FVAL_FALSE ? FALSE : NULL_VALUE;
    if (v->type >= FVAL_LIST && s->n > FLAG_SCRATCH_BYTES)
        /* Stop descending once the output is too large for the scratch buffer. Computing the full
         * size could take exponential time. */
        return true;
    if (v->type == FVAL_NUMBER) {
        put_any_number(s, v->number);
    } else if (v->type == FVAL_TEXT) {
        put_text(s, fval_span(v));
    } else if (v->type == FVAL_LIST) {
        put_head(s, LIST, v->n);
        for (uint32_t i = 0; i < v->n; i++)
            if (!put_value(s, &v->items[i]))
                return false;
    } else if (v->type == FVAL_OBJECT) {
        if (v->n > MEMBERS_MAX)
            return false;
        uint32_t n = sort_fields(v, order);
        put_head(s, OBJECT, n);
        for (uint32_t i = 0; i < n; i++) {
            put_text(s, v->members[order[i]].name);
            if (!put_value(s, &v->members[order[i]].value))
                return false;
        }
    } else {
        put(s, &byte, 1);
    }
    return true;
}

struct span flag_encode_cbor(const struct fval *v, uint8_t *room, size_t size)
{
    struct sink s = { room, 0, size };
    return put_value(&s, v) ? span_of(room, s.n) : SPAN_NONE;
}
