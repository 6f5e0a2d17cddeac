#include "wire/json/json_int.h"
#include "base/check.h"

static struct alloc *memory;
const struct json_room json_room = { JSONR_BYTES_MAX, JSONR_VALUES_MAX };

struct alloc *json_memory(void)
{
    CHECK(memory != NULL);
    return memory;
}

static void *give(size_t size)
{
    return mem_sized_alloc(memory, size);
}

static void take_back(void *ptr)
{
    mem_sized_free(memory, ptr);
}

void jsonr_use(struct alloc *alloc)
{
    memory = alloc;
    json_set_alloc_funcs(give, take_back);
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
    buf_open(&b, memory);
    buf_format(&b, "line %d, column %d: %.120s", line, column, text);
    size_t n = b.len < JSONR_WHY_MAX - 1 ? b.len : JSONR_WHY_MAX - 1;
    memcpy(why, b.data, n);
    why[n] = 0;
    buf_close(&b);
}

/* The bounds are kept by looking first: jansson does not survive every refusal of memory. It also
 * overlooks a NUL byte behind a number or a word (2.14), which has no place in JSON anywhere. */
enum err json_read_within(struct span text, const struct json_room *room, json_t **out, char *why)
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
    *out = json_loadb((const char *)text.data, text.len,
                      JSON_REJECT_DUPLICATES | JSON_DECODE_ANY | JSON_ALLOW_NUL, &error);
    if (*out)
        return ERR_OK;
    tell(why, error.line, error.column, error.text);
    return ERR_BODY_NOT_JSON;
}

enum err jsonr_read(struct span text, json_t **out, char *why)
{
    return json_read_within(text, &json_room, out, why);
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
    *w = (struct jsonw){ out, false };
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

/* Length of the well-formed UTF-8 sequence at s, 0 for none (Unicode 15, table 3-7). */
static size_t sequence(struct span s)
{
    uint8_t c = s.data[0], low = 0x80, high = 0xbf;
    size_t n = c < 0x80 ? 1 : c < 0xc2 ? 0 : c < 0xe0 ? 2 : c < 0xf0 ? 3 : c < 0xf5 ? 4 : 0;
    if (n == 0 || s.len < n)
        return 0;
    low = c == 0xe0 ? 0xa0 : c == 0xf0 ? 0x90 : low;
    high = c == 0xed ? 0x9f : c == 0xf4 ? 0x8f : high;
    for (size_t i = 1; i < n; i++, low = 0x80, high = 0xbf)
        if (s.data[i] < low || s.data[i] > high)
            return 0;
    return n;
}

/* One character that cannot be copied without a look; tells how many bytes it had. */
static size_t quote_one(struct buf *out, struct span s)
{
    static const char short_escapes[] = "\bb\ff\nn\rr\tt\"\"\\\\";
    uint8_t c = s.data[0];
    size_t n = sequence(s);
    for (size_t i = 0; i + 1 < sizeof(short_escapes); i += 2)
        if ((uint8_t)short_escapes[i] == c) {
            buf_u8(out, '\\');
            buf_u8(out, (uint8_t)short_escapes[i + 1]);
            return 1;
        }
    if (c < 0x20 || c == 0x7f)
        buf_format(out, "\\u%04x", c);
    else if (n)
        buf_put(out, s.data, n);
    else
        buf_text(out, "\xef\xbf\xbd");
    return n ? n : 1;
}

/* Copies bytes as long as they need no escape; tells how many. */
static size_t copy_plain(uint8_t *to, struct span s)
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

static void quoted(struct buf *out, struct span s)
{
    buf_u8(out, '"');
    while (s.len) {
        size_t n = copy_plain(buf_room(out, s.len), s);
        out->len += n;
        s = span_from(s, n);
        if (s.len)
            s = span_from(s, quote_one(out, s));
    }
    buf_u8(out, '"');
}

void jsonw_key(struct jsonw *w, struct span name)
{
    before(w);
    quoted(w->out, name);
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
    quoted(w->out, s);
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

/* A day since 1970 as a date of the Gregorian calendar, without a loop: years are counted from
 * March, so that a leap day ends one, and in spans of 400 years, which are all as long. */
static void date_of(int64_t days, int *year, int *month, int *day)
{
    enum { SPAN_DAYS = 146097, FIRST = 719468 /* from 1 March of the year 0 to 1970 */ };
    int64_t spans = (days + FIRST) / SPAN_DAYS;
    int left = (int)((days + FIRST) % SPAN_DAYS);
    int of = (left - left / 1460 + left / 36524 - left / (SPAN_DAYS - 1)) / 365;
    left -= 365 * of + of / 4 - of / 100;
    int since_march = (5 * left + 2) / 153;
    *day = left - (153 * since_march + 2) / 5 + 1;
    *month = since_march < 10 ? since_march + 3 : since_march - 9;
    *year = (int)(spans * 400) + of + (*month <= 2);
}

static uint8_t *put_digits(uint8_t *to, int count, int value, char behind)
{
    for (int i = count; i-- > 0; value /= 10)
        to[i] = (uint8_t)('0' + value % 10);
    to[count] = (uint8_t)behind;
    return to + count + 1;
}

/* Not by buf_format: every config has several. */
void jsonw_time(struct jsonw *w, int64_t ms)
{
    enum { DAY = 86400000 };
    static const int64_t last = 253402300799999; /* of the year 9999 */
    uint8_t text[27], *to = text;
    int year, month, day;
    ms = ms < 0 ? 0 : ms > last ? last : ms;
    date_of(ms / DAY, &year, &month, &day);
    int rest = (int)(ms % DAY);
    *to++ = '"';
    to = put_digits(to, 4, year, '-');
    to = put_digits(to, 2, month, '-');
    to = put_digits(to, 2, day, 'T');
    to = put_digits(to, 2, rest / 3600000, ':');
    to = put_digits(to, 2, rest / 60000 % 60, ':');
    to = put_digits(to, 2, rest / 1000 % 60, '.');
    to = put_digits(to, 3, rest % 1000, 'Z');
    *to++ = '"';
    jsonw_raw(w, span_of(text, (size_t)(to - text)));
}

/* ---- base64 ---- */

static const char alphabets[2][65] = {
    "ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789+/",
    "ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789-_",
};

/* The last quantum of 3 bytes may be short; then it is padded, but not in the URL's alphabet. */
void jsonw_base64(struct span s, bool url, struct buf *out)
{
    const char *alphabet = alphabets[url];
    uint8_t *p = buf_room(out, (s.len + 2) / 3 * 4), *start = p;
    for (size_t i = 0; i < s.len; i += 3) {
        size_t left = s.len - i;
        uint32_t v = (uint32_t)s.data[i] << 16 | (left > 1 ? (uint32_t)s.data[i + 1] << 8 : 0) |
                     (left > 2 ? s.data[i + 2] : 0);
        size_t n = left > 2 ? 4 : left + 1;
        for (size_t k = 0; k < 4; k++)
            if (k < n)
                *p++ = (uint8_t)alphabet[v >> (18 - 6 * k) & 63];
            else if (!url)
                *p++ = '=';
    }
    out->len += (size_t)(p - start);
}

static int sextet(uint8_t c, bool url)
{
    if (c >= 'A' && c <= 'Z')
        return c - 'A';
    if (c >= 'a' && c <= 'z')
        return c - 'a' + 26;
    if (c >= '0' && c <= '9')
        return c - '0' + 52;
    return c == (url ? '-' : '+') ? 62 : c == (url ? '_' : '/') ? 63 : -1;
}

/* Without padding. Bits that are left over must be zero: one way to say it. */
static bool unpadded(struct span s, bool url, struct buf *out)
{
    uint32_t bits = 0;
    unsigned have = 0;
    if (s.len % 4 == 1)
        return false;
    uint8_t *p = buf_room(out, s.len / 4 * 3 + 3), *start = p;
    for (size_t i = 0; i < s.len; i++) {
        int value = sextet(s.data[i], url);
        if (value < 0)
            return false;
        bits = bits << 6 | (uint32_t)value;
        have += 6;
        if (have >= 8) {
            have -= 8;
            *p++ = (uint8_t)(bits >> have);
        }
    }
    out->len += (size_t)(p - start);
    return (bits & ((1u << have) - 1)) == 0;
}

static struct span without_padding(struct span s)
{
    for (int i = 0; i < 2 && s.len && s.data[s.len - 1] == '='; i++)
        s.len--;
    return s;
}

bool jsonr_base64(struct span s, bool url, struct buf *out)
{
    if (!url && s.len % 4)
        return false;
    return unpadded(url ? s : without_padding(s), url, out);
}

bool jsonr_base64_any(struct span s, struct buf *out)
{
    bool url = s.len && (memchr(s.data, '-', s.len) || memchr(s.data, '_', s.len));
    return unpadded(s.len % 4 ? s : without_padding(s), url, out);
}
