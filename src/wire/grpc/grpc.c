#include "wire/grpc/grpc.h"
#include <zlib.h>
#include "base/check.h"
#include "base/number.h"
#include "base/text.h"

/* ---- heads ---- */

bool grpc_is(const struct http_request *head)
{
    struct span type, own = SPAN("application/grpc");
    if (!http_header_find(head, "content-type", &type) || !span_starts(type, own))
        return false;
    type = span_from(type, own.len);
    return type.len == 0 || type.data[0] == '+' || type.data[0] == ';';
}

/* "100m": at most 8 digits and a unit. */
static enum err read_timeout(struct span s, int64_t *us)
{
    static const struct {
        char unit;
        int64_t times, over;
    } units[] = { { 'H', 3600000000, 1 }, { 'M', 60000000, 1 }, { 'S', 1000000, 1 },
                  { 'm', 1000, 1 },       { 'u', 1, 1 },        { 'n', 1, 1000 } };
    int64_t n;
    if (s.len < 2 || s.len > 9 || !number_read(span_of(s.data, s.len - 1), &n))
        return ERR_MESSAGE_MALFORMED;
    for (size_t i = 0; i < sizeof(units) / sizeof(units[0]); i++)
        if (s.data[s.len - 1] == (uint8_t)units[i].unit) {
            *us = n * units[i].times / units[i].over;
            *us += *us == 0; /* a time-out of no time is still a time-out */
            return ERR_OK;
        }
    return ERR_MESSAGE_MALFORMED;
}

/* The first header of each name counts. */
enum err grpc_head(const struct http_request *head, struct grpc_head *out)
{
    const struct span *encoding = NULL, *leader = NULL, *staleness = NULL, *timeout = NULL;
    *out = (struct grpc_head){ 0 };
    if (!span_is(head->method, "POST"))
        return ERR_METHOD_NOT_ALLOWED;
    for (size_t i = head->header_count; i-- > 0;) {
        const struct http_header *h = &head->headers[i];
        if (span_is(h->name, "grpc-encoding"))
            encoding = &h->value;
        else if (span_is(h->name, "hasleader"))
            leader = &h->value;
        else if (span_is(h->name, "max_staleness_ms"))
            staleness = &h->value;
        else if (span_is(h->name, "grpc-timeout"))
            timeout = &h->value;
    }
    if (encoding && !span_is(*encoding, "identity") && !span_is(*encoding, "gzip"))
        return ERR_ENCODING_UNKNOWN;
    out->has_leader = leader && span_is(*leader, "true");
    out->bounded = staleness != NULL;
    if (staleness && !number_read(*staleness, &out->staleness_ms))
        return ERR_STALENESS_INVALID;
    return timeout ? read_timeout(*timeout, &out->timeout_us) : ERR_OK;
}

static const struct http_header head_status = { { (const uint8_t *)":status", 7 },
                                                { (const uint8_t *)"200", 3 } };
static const struct http_header head_type = { { (const uint8_t *)"content-type", 12 },
                                              { (const uint8_t *)"application/grpc", 16 } };
static const struct http_header head_accept = { { (const uint8_t *)"grpc-accept-encoding", 20 },
                                                { (const uint8_t *)"identity,gzip", 13 } };

void grpc_respond(struct h2_stream *s)
{
    static const struct http_header headers[] = {
        { SPAN(":status"), SPAN("200") }, { SPAN("content-type"), SPAN("application/grpc") }
    };
    static const struct h2_fixed head = { headers, 2 };
    h2_respond_fixed(s, &head);
}

/* The trailers of nearly all calls that end well; NULL: these are others. */
static const struct h2_fixed *usual_trailers(const struct http_header *more, size_t n_more)
{
    static const struct http_header well[] = { { SPAN("grpc-status"), SPAN("0") },
                                               { SPAN("x-confman-age-ms"), SPAN("0") } };
    static const struct h2_fixed plain = { well, 1 }, fresh = { well, 2 };
    if (!n_more)
        return &plain;
    return n_more == 1 && span_equal(more->name, well[1].name) && span_is(more->value, "0") ? &fresh
                                                                                            : NULL;
}

/* Everything but printable ASCII, and '%', goes as %XX. */
static struct span escape(const char *text, uint8_t *out)
{
    size_t n = 0;
    for (; *text && n + 3 < GRPC_STATUS_TEXT_MAX; text++) {
        uint8_t c = (uint8_t)*text;
        if (c >= 0x20 && c <= 0x7e && c != '%') {
            out[n++] = c;
            continue;
        }
        out[n++] = '%';
        out[n++] = (uint8_t) "0123456789ABCDEF"[c >> 4];
        out[n++] = (uint8_t) "0123456789ABCDEF"[c & 15];
    }
    return span_of(out, n);
}

/* Decimal, from the end of out on. */
static struct span digits_of(int64_t v, uint8_t out[20])
{
    size_t at = 20;
    do
        out[--at] = (uint8_t)('0' + v % 10);
    while ((v /= 10) > 0);
    return span_of(out + at, 20 - at);
}

void grpc_finish_later(struct h2_stream *s, bool begun, int code, const char *text,
                       int64_t retry_ms, const struct http_header *more, size_t n_more)
{
    CHECK(code >= 0 && code <= 16 && retry_ms >= 0 && n_more <= GRPC_METADATA_MAX);
    const struct h2_fixed *usual =
        begun && !code && !*text && !retry_ms ? usual_trailers(more, n_more) : NULL;
    if (usual) {
        h2_trailers_fixed(s, usual);
        return;
    }
    uint8_t digits[20], later[20], escaped[GRPC_STATUS_TEXT_MAX];
    struct http_header headers[6 + GRPC_METADATA_MAX] = { head_status, head_type, head_accept };
    size_t n = 3;
    headers[n++] = (struct http_header){ SPAN("grpc-status"), digits_of(code, digits) };
    if (*text)
        headers[n++] = (struct http_header){ SPAN("grpc-message"), escape(text, escaped) };
    if (retry_ms)
        headers[n++] =
            (struct http_header){ SPAN("grpc-retry-pushback-ms"), digits_of(retry_ms, later) };
    for (size_t i = 0; i < n_more; i++)
        headers[n++] = more[i];
    if (begun)
        h2_trailers(s, headers + 3, n - 3);
    else
        h2_respond(s, headers, n, true);
}

void grpc_finish(struct h2_stream *s, bool begun, int code, const char *text)
{
    grpc_finish_later(s, begun, code, text, 0, NULL, 0);
}

struct h2_stream *grpc_request(struct h2 *h, struct span authority, struct span path, bool secure,
                               struct span token)
{
    return grpc_request_with(h, authority, path, secure,
                             &(struct http_header){ SPAN("token"), token }, token.len > 0);
}

struct h2_stream *grpc_request_with(struct h2 *h, struct span authority, struct span path,
                                    bool secure, const struct http_header *more, size_t n_more)
{
    enum { FIXED = 7 };
    struct http_header headers[FIXED + GRPC_METADATA_MAX] = {
        { SPAN(":method"), SPAN("POST") },
        { SPAN(":scheme"), secure ? SPAN("https") : SPAN("http") },
        { SPAN(":path"), path },
        { SPAN(":authority"), authority },
        head_type,
        { SPAN("te"), SPAN("trailers") },
        { SPAN("user-agent"), SPAN("confman") },
    };
    CHECK(n_more <= GRPC_METADATA_MAX);
    memcpy(headers + FIXED, more, n_more * sizeof(*more));
    return h2_request(h, headers, FIXED + n_more, false);
}

static void unescape(struct span v, struct buf *out)
{
    size_t len = percent_decode(v, buf_room(out, v.len));
    out->len += len;
}

/* A header value must not begin or end with a space (RFC 9113 8.2.1), so all spaces are encoded. */
void grpc_encode_detail(struct span detail, struct buf *out)
{
    enum { BYTES_MAX = GRPC_STATUS_TEXT_MAX / 3 };
    percent_encode(span_of(detail.data, detail.len < BYTES_MAX ? detail.len : BYTES_MAX), ":;,()/",
                   out);
}

int grpc_status(const struct http_header *headers, size_t n, struct buf *text)
{
    int code = -1;
    for (size_t i = 0; i < n; i++) {
        struct span v = headers[i].value;
        bool message = span_is(headers[i].name, "grpc-message");
        if (message)
            buf_reset(text);
        if (message || span_is(headers[i].name, GRPC_DETAIL_HEADER))
            unescape(v, text);
        if (!span_is(headers[i].name, "grpc-status"))
            continue;
        code = 0;
        for (size_t k = 0; k < v.len && code >= 0 && code < 100; k++)
            code = v.data[k] >= '0' && v.data[k] <= '9' ? code * 10 + (v.data[k] - '0') : 2;
    }
    return code;
}

/* ---- messages ---- */

size_t grpc_message_begin(struct buf *out)
{
    static const uint8_t zeros[GRPC_PREFIX];
    buf_put(out, zeros, GRPC_PREFIX);
    return out->len;
}

void grpc_message_end(struct buf *out, size_t start)
{
    size_t size = out->len - start;
    CHECK(start >= GRPC_PREFIX && size <= UINT32_MAX);
    uint8_t *length = out->data + start - 4;
#pragma GCC unroll 4
    for (size_t i = 0; i < 4; i++)
        length[i] = (uint8_t)(size >> (24 - 8 * i));
}

void grpc_message_head(struct buf *out, size_t size)
{
    CHECK(size <= UINT32_MAX);
    buf_u8(out, 0);
    buf_u32(out, __builtin_bswap32((uint32_t)size));
}

void grpc_reader_open(struct grpc_reader *r, struct alloc *alloc)
{
    buf_open(&r->part, alloc);
    buf_open(&r->inflated, alloc);
    r->taken = r->keeps_gzip = r->gzip = false;
}

void grpc_reader_close(struct grpc_reader *r)
{
    buf_close(&r->part);
    buf_close(&r->inflated);
}

static void *z_give(void *alloc, unsigned n, unsigned size)
{
    return mem_sized_alloc(alloc, (size_t)n * size);
}

static void z_take_back(void *alloc, void *ptr)
{
    mem_sized_free(alloc, ptr);
}

enum err grpc_inflate(struct grpc_reader *r, size_t max, struct span *message)
{
    z_stream z = { 0 };
    z.zalloc = z_give;
    z.zfree = z_take_back;
    z.opaque = r->part.alloc;
    z.next_in = (uint8_t *)(uintptr_t)message->data;
    z.avail_in = (unsigned)message->len;
    CHECK(inflateInit2(&z, 15 + 16) == Z_OK); /* 16: gzip */
    struct buf *out = &r->inflated;
    int rv = Z_OK;
    buf_reset(out);
    while (rv == Z_OK && out->len <= max) {
        z.next_out = buf_room(out, 4096);
        z.avail_out = 4096;
        rv = inflate(&z, Z_NO_FLUSH);
        out->len += 4096 - z.avail_out;
    }
    inflateEnd(&z);
    if (out->len > max)
        return ERR_MESSAGE_TOO_LARGE;
    if (rv != Z_STREAM_END)
        return ERR_MESSAGE_MALFORMED;
    *message = buf_all(out);
    return ERR_OK;
}

static enum err give(struct grpc_reader *r, bool compressed, size_t max, struct span *message)
{
    r->gzip = compressed && r->keeps_gzip;
    return compressed && !r->keeps_gzip ? grpc_inflate(r, max, message) : ERR_OK;
}

static enum err check_prefix(const uint8_t *p, size_t max, size_t *size)
{
    *size = (size_t)p[1] << 24 | (size_t)p[2] << 16 | (size_t)p[3] << 8 | p[4];
    if (p[0] > 1)
        return ERR_MESSAGE_MALFORMED;
    return *size > max ? ERR_MESSAGE_TOO_LARGE : ERR_OK;
}

/* Moves up to want bytes in all into part; true when it has them. */
static bool gather(struct grpc_reader *r, struct span *in, size_t want)
{
    if (r->part.len < want) {
        size_t n = want - r->part.len < in->len ? want - r->part.len : in->len;
        buf_put(&r->part, in->data, n);
        *in = span_from(*in, n);
    }
    return r->part.len >= want;
}

enum err grpc_reader_next(struct grpc_reader *r, struct span *in, size_t max, struct span *message,
                          bool *got)
{
    size_t size;
    enum err e;
    *got = false;
    if (r->taken) {
        buf_close(&r->part);
        r->taken = false;
    }
    const uint8_t *prefix = in->data;
    if (r->part.len == 0 && in->len >= GRPC_PREFIX) {
        e = check_prefix(prefix, max, &size);
        if (e != ERR_OK)
            return e;
        if (in->len - GRPC_PREFIX >= size) { /* whole: no copy */
            *message = span_of(in->data + GRPC_PREFIX, size);
            *in = span_from(*in, GRPC_PREFIX + size);
            *got = true;
            return give(r, prefix[0], max, message);
        }
    }
    if (!in->len && !r->part.len)
        return ERR_OK;
    if (!gather(r, in, GRPC_PREFIX))
        return ERR_OK;
    e = check_prefix(r->part.data, max, &size);
    if (e != ERR_OK || !gather(r, in, GRPC_PREFIX + size))
        return e;
    *message = span_of(r->part.data + GRPC_PREFIX, size);
    *got = r->taken = true;
    return give(r, r->part.data[0], max, message);
}
