/* JSON values: reading into an arena, looking up, writing. */
#include "core/flag/flag_int.h"
#include "base/number.h"
#include "wire/jdoc/scan.h"
#include <stdlib.h>

struct reader {
    struct json_scan scan;
    size_t values;
    int depth;
};

static bool convert_number(struct json_scan *s, struct span number, double *out)
{
    char text[64];
    if (number.len >= sizeof(text))
        return json_scan_fail(s, "a number is too long");
    /* A double holds any integer of 15 digits exactly, so the much slower strtod is not needed. */
    uint64_t integer;
    if (number.len <= 15 && number_digits(number, &integer) == number.len) {
        *out = (double)integer;
        return true;
    }
    memcpy(text, number.data, number.len);
    text[number.len] = 0;
    *out = strtod(text, NULL);
    return *out - *out == 0 || json_scan_fail(s, "a number is too large");
}

static bool read_scalar(struct json_scan *s, struct fval *out)
{
    struct jdoc v = { 0 };
    if (!json_scan_scalar(s, &v))
        return false;
    switch (v.type) {
    case JDOC_STRING:
        *out = (struct fval){ .type = FVAL_TEXT, .n = (uint32_t)v.text.len, .text = v.text.data };
        return true;
    case JDOC_NUMBER:
        *out = (struct fval){ .type = FVAL_NUMBER };
        return convert_number(s, v.text, &out->number);
    case JDOC_BOOL:
        *out = (struct fval){ .type = v.truth ? FVAL_TRUE : FVAL_FALSE };
        return true;
    default:
        *out = (struct fval){ .type = FVAL_NULL };
        return true;
    }
}

static bool read_value(struct reader *r, struct fval *out);

/* Makes space for one more item in an array of n. Its capacity starts at 4 and doubles. */
static void *grow(struct arena *arena, void *items, size_t n, size_t size)
{
    if (!n)
        return arena_alloc(arena, 4 * size);
    bool is_full = n >= 4 && !(n & (n - 1));
    return is_full ? memcpy(arena_alloc(arena, 2 * n * size), items, n * size) : items;
}

static bool read_object(struct reader *r, struct fval *out)
{
    struct json_scan *s = &r->scan;
    struct fval_member *list = NULL;
    uint32_t n = 0;
    for (bool more = json_scan_first_child(s, '}'); more; more = json_scan_next_child(s, '}')) {
        list = grow(s->arena, list, n, sizeof(*list));
        struct fval_member *m = &list[n++];
        if (!json_scan_field_name(s, &m->name))
            return false;
        size_t start = s->at;
        if (!read_value(r, &m->value))
            return false;
        m->raw = span_of(s->text.data + start, s->at - start);
    }
    if (s->why)
        return false;
    *out = fval_make_object(list, n, s->arena);
    return true;
}

static bool read_list(struct reader *r, struct fval *out)
{
    struct json_scan *s = &r->scan;
    struct fval *list = NULL;
    uint32_t n = 0;
    for (bool more = json_scan_first_child(s, ']'); more; more = json_scan_next_child(s, ']')) {
        list = grow(s->arena, list, n, sizeof(*list));
        if (!read_value(r, &list[n++]))
            return false;
    }
    if (s->why)
        return false;
    *out = (struct fval){ .type = FVAL_LIST, .n = n, .items = list };
    return true;
}

static bool read_value(struct reader *r, struct fval *out)
{
    if (++r->values > FLAG_VALUES_MAX)
        return json_scan_fail(&r->scan, "too many values");
    if (r->depth == FLAG_DEPTH_MAX)
        return json_scan_fail(&r->scan, "nested too deep");
    int c = json_scan_peek(&r->scan);
    if (c != '{' && c != '[')
        return read_scalar(&r->scan, out);
    r->depth++;
    bool ok = c == '{' ? read_object(r, out) : read_list(r, out);
    r->depth--;
    return ok;
}

enum err fval_read(struct span text, struct arena *arena, struct fval *out, char *why)
{
    if (text.len > FLAG_BYTES_MAX)
        return ERR_BODY_TOO_LARGE;
    struct reader r = { .scan = { .text = text, .arena = arena, .any_exponent = true } };
    bool is_utf8 = json_scan_begin(&r.scan);
    if (is_utf8 && read_value(&r, out) && json_scan_expect_end_of_input(&r.scan))
        return ERR_OK;
    why_put(why, r.scan.why, is_utf8 ? (int64_t)r.scan.at : -1);
    return ERR_BODY_NOT_JSON;
}

bool fval_same(const struct fval *a, const struct fval *b)
{
    if (a->type != b->type || (a->type == FVAL_NUMBER ? a->number != b->number : a->n != b->n))
        return false;
    if (a->type == FVAL_TEXT)
        return span_equal(fval_span(a), fval_span(b));
    for (uint32_t i = 0; a->type == FVAL_LIST && i < a->n; i++)
        if (!fval_same(&a->items[i], &b->items[i]))
            return false;
    for (uint32_t i = 0; a->type == FVAL_OBJECT && i < a->n; i++) {
        const struct fval *other = fval_find(b, a->members[i].name);
        if (!other || !fval_same(&a->members[i].value, other))
            return false;
    }
    return true;
}

void fval_write(const struct fval *v, struct buf *out)
{
    static const char *const words[] = { "null", "false", "true" };
    char text[NUMBER_TEXT_MAX];
    if (v->type <= FVAL_TRUE) {
        buf_text(out, words[v->type]);
    } else if (v->type == FVAL_NUMBER) {
        buf_put(out, text, number_text(v->number, text));
    } else if (v->type == FVAL_TEXT) {
        jdoc_write_text(fval_span(v), out);
    } else {
        bool list = v->type == FVAL_LIST;
        buf_u8(out, list ? '[' : '{');
        for (uint32_t i = 0; i < v->n; i++) {
            if (i)
                buf_u8(out, ',');
            if (!list) {
                jdoc_write_text(v->members[i].name, out);
                buf_u8(out, ':');
            }
            fval_write(list ? &v->items[i] : &v->members[i].value, out);
        }
        buf_u8(out, list ? ']' : '}');
    }
}
