#include "wire/json/json_int.h"
#include "base/check.h"
#include "base/time.h"

static struct alloc *memory;
static _Thread_local struct alloc *thread_memory;
const struct json_read_limits json_read_limits = { JSONR_BYTES_MAX, JSONR_VALUES_MAX, false };

struct alloc *json_allocator(void)
{
    CHECK(memory != NULL);
    return thread_memory ? thread_memory : memory;
}

static void *give(size_t size)
{
    return mem_sized_alloc(json_allocator(), size);
}

static void take_back(void *ptr)
{
    mem_sized_free(json_allocator(), ptr);
}

void jsonr_use(struct alloc *alloc)
{
    memory = alloc;
    json_set_alloc_funcs(give, take_back);
}

void jsonr_use_on_thread(struct alloc *alloc)
{
    thread_memory = alloc;
}

/* No text has more values than this: one, and one behind each of [ { , : outside of strings. */
static size_t values_at_most(struct span text)
{
    size_t n = 1;
    bool in_string = false;
    for (size_t i = 0; i < text.len; i++) {
        uint8_t c = text.data[i];
        if (c == '"')
            in_string = !in_string;
        else if (in_string)
            i += c == '\\';
        else
            n += c == '[' || c == '{' || c == ',' || c == ':';
    }
    return n;
}

static void tell(char *why, int line, int column, const char *text)
{
    struct buf b;
    buf_open(&b, json_allocator());
    buf_format(&b, "line %d, column %d: %.120s", line, column, text);
    size_t n = b.len < JSONR_WHY_MAX - 1 ? b.len : JSONR_WHY_MAX - 1;
    memcpy(why, b.data, n);
    why[n] = 0;
    buf_close(&b);
}

/* The bounds are kept by looking first: jansson does not survive every refusal of memory. It also
 * overlooks a NUL byte behind a number or a word (2.14), which has no place in JSON anywhere. */
enum err json_parse_with_limits(struct span text, const struct json_read_limits *room, json_t **out,
                                char *why)
{
    json_error_t error;
    CHECK(memory != NULL);
    if (text.len > room->bytes || values_at_most(text) > room->values)
        return ERR_BODY_TOO_LARGE;
    if (text.len && memchr(text.data, 0, text.len)) {
        tell(why, 1, 1, "there is a NUL byte in the text");
        return ERR_BODY_NOT_JSON;
    }
    if (!text.len) {
        tell(why, 1, 1, "there is no text");
        return ERR_BODY_NOT_JSON;
    }
    size_t strict = room->repeated_names ? 0 : JSON_REJECT_DUPLICATES;
    *out = json_loadb((const char *)text.data, text.len, strict | JSON_DECODE_ANY | JSON_ALLOW_NUL,
                      &error);
    if (*out)
        return ERR_OK;
    tell(why, error.line, error.column, error.text);
    return ERR_BODY_NOT_JSON;
}

enum err jsonr_read(struct span text, json_t **out, char *why)
{
    return json_parse_with_limits(text, &json_read_limits, out, why);
}

static bool is_blank(uint8_t c)
{
    return c == ' ' || c == '\t' || c == '\n' || c == '\r';
}

struct span jsonr_first(struct span *text)
{
    size_t depth = 0, n = 0;
    bool in_string = false, over = false;
    while (text->len && is_blank(text->data[0]))
        *text = span_from(*text, 1);
    if (text->len && text->data[0] != '{')
        n = text->len;
    for (; n < text->len && !over; n++) {
        uint8_t c = text->data[n];
        if (c == '"')
            in_string = !in_string;
        else if (in_string)
            n += c == '\\' && n + 1 < text->len;
        else if (c == '{')
            depth++;
        else if (c == '}')
            over = --depth == 0;
    }
    struct span first = span_of(text->data, n);
    *text = span_from(*text, n);
    return first;
}

/* ---- writing ---- */

void jsonw_open(struct jsonw *w, struct buf *out)
{
    *w = (struct jsonw){ .out = out };
}

void jsonw_open_record(struct jsonw *w, struct buf *out)
{
    *w = (struct jsonw){ .out = out, .long_escapes = true, .keeps_invalid_utf8 = true };
}

static void before(struct jsonw *w)
{
    if (w->comma)
        buf_u8(w->out, ',');
    w->comma = true;
}

static void opens(struct jsonw *w, uint8_t c)
{
    before(w);
    buf_u8(w->out, c);
    w->comma = false;
}

static void closes(struct jsonw *w, uint8_t c)
{
    buf_u8(w->out, c);
    w->comma = true;
}

void jsonw_object(struct jsonw *w)
{
    opens(w, '{');
}

void jsonw_object_end(struct jsonw *w)
{
    closes(w, '}');
}

void jsonw_array(struct jsonw *w)
{
    opens(w, '[');
}

void jsonw_array_end(struct jsonw *w)
{
    closes(w, ']');
}

/* One character that cannot be copied without a look; tells how many bytes it had. */
static size_t quote_one(struct jsonw *w, struct span s)
{
    static const char hex[] = "0123456789abcdef";
    static const char short_escapes[256] = { ['\b'] = 'b', ['\f'] = 'f', ['\n'] = 'n', ['\r'] = 'r',
                                             ['\t'] = 't', ['"'] = '"',  ['\\'] = '\\' };
    struct buf *out = w->out;
    uint8_t c = s.data[0];
    size_t n = c < 0x80 || w->keeps_invalid_utf8 ? 1 : utf8_decode(s, NULL);
    if (short_escapes[c] && !(c < 0x20 && w->long_escapes))
        buf_put(out, (char[]){ '\\', short_escapes[c] }, 2);
    else if (c < 0x20 || (c == 0x7f && !w->long_escapes))
        buf_put(out, (char[]){ '\\', 'u', '0', '0', hex[c >> 4], hex[c & 15] }, 6);
    else if (n)
        buf_put(out, s.data, n);
    else
        buf_text(out, "\xef\xbf\xbd");
    return n ? n : 1;
}

/* Copies bytes as long as they need no escape; tells how many. */
static inline size_t copy_plain(uint8_t *to, struct span s)
{
    const uint64_t ones = UINT64_MAX / 255;
    size_t n = 0;
    for (uint64_t v; s.len - n >= 8; n += 8) {
        memcpy(&v, s.data + n, 8);
        /* A top bit is set if a byte is above 0x7e, below 0x20, a quote or a backslash. */
        if ((v | (v + ones) | (v - ones * 0x20) | ((v ^ ones * '"') - ones) |
             ((v ^ ones * '\\') - ones)) &
            ones * 0x80)
            break;
        memcpy(to + n, &v, 8);
    }
    for (uint8_t c; n < s.len && (c = s.data[n]) >= 0x20 && c < 0x7f && c != '"' && c != '\\'; n++)
        to[n] = c;
    return n;
}

static void quoted(struct jsonw *w, struct span s)
{
    struct buf *out = w->out;
    uint8_t *to = buf_room(out, s.len + 2);
    size_t n = copy_plain(to + 1, s);
    to[0] = '"';
    if (n == s.len) {
        to[n + 1] = '"';
        out->len += n + 2;
        return;
    }
    out->len += n + 1;
    for (s = span_from(s, n); s.len; s = span_from(s, n)) {
        s = span_from(s, quote_one(w, s));
        n = copy_plain(buf_room(out, s.len), s);
        out->len += n;
    }
    buf_u8(out, '"');
}

void jsonw_key(struct jsonw *w, struct span name)
{
    before(w);
    quoted(w, name);
    buf_u8(w->out, ':');
    w->comma = false;
}

void jsonw_name(struct jsonw *w, const char *name)
{
    jsonw_key(w, span_text(name));
}

void jsonw_text(struct jsonw *w, struct span s)
{
    before(w);
    quoted(w, s);
}

void jsonw_number(struct jsonw *w, int64_t v)
{
    uint8_t text[20];
    size_t at = sizeof(text);
    uint64_t left = v < 0 ? 0 - (uint64_t)v : (uint64_t)v;
    before(w);
    do
        text[--at] = (uint8_t)('0' + left % 10);
    while ((left /= 10) > 0);
    if (v < 0)
        text[--at] = '-';
    buf_span(w->out, span_of(text + at, sizeof(text) - at));
}

void jsonw_bool(struct jsonw *w, bool v)
{
    before(w);
    buf_text(w->out, v ? "true" : "false");
}

void jsonw_raw(struct jsonw *w, struct span json)
{
    before(w);
    buf_span(w->out, json);
}

void jsonw_time(struct jsonw *w, int64_t ms)
{
    char text[RFC3339_BYTES + 2];
    text[0] = text[RFC3339_BYTES + 1] = '"';
    rfc3339_format(ms, text + 1);
    jsonw_raw(w, span_of(text, sizeof(text)));
}
