/* Small tools for the texts and JSON objects of rollouts. */
#include <math.h>
#include <stdlib.h>
#include "core/rollout/rollout_int.h"

const char *rollout_format(struct arena *arena, const char *format, ...)
{
    struct buf b;
    va_list args;
    buf_open(&b, arena->alloc);
    va_start(args, format);
    buf_vformat(&b, format, args);
    va_end(args);
    buf_u8(&b, 0);
    return (const char *)rollout_keep(&b, arena).data;
}

struct span rollout_keep(struct buf *b, struct arena *arena)
{
    struct span out = arena_copy(arena, buf_all(b));
    buf_close(b);
    return out;
}

struct span rollout_cut(struct span *rest, uint8_t separator)
{
    const uint8_t *at = rest->len ? memchr(rest->data, separator, rest->len) : NULL;
    struct span out = span_of(rest->data, at ? (size_t)(at - rest->data) : rest->len);
    *rest = span_from(*rest, out.len + (at != NULL));
    return out;
}

double rollout_double(struct span number)
{
    char text[400], *end;
    if (!number.len || number.len >= sizeof(text))
        return NAN;
    memcpy(text, number.data, number.len);
    text[number.len] = 0;
    double out = strtod(text, &end);
    return end == text + number.len ? out : NAN;
}

const struct jdoc *rollout_object(struct span text, struct arena *arena)
{
    struct jdoc *o;
    struct jdoc_fault fault;
    return jdoc_read(text, arena, &o, &fault) == ERR_OK && o->type == JDOC_OBJECT ? o : NULL;
}

bool rollout_whole(const struct jdoc *v, int64_t min, int64_t max, int64_t *out)
{
    return jdoc_is(v, JDOC_NUMBER) && jdoc_decimal_count(jdoc_decimal(v->text), out) &&
           *out >= min && *out <= max;
}

static const struct jdoc *member(const struct jdoc *o, const char *name, enum jdoc_type type)
{
    const struct jdoc *v = jdoc_is(o, JDOC_OBJECT) ? jdoc_member(o, span_text(name)) : NULL;
    return jdoc_is(v, type) ? v : NULL;
}

struct span rollout_text_in(const struct jdoc *o, const char *name)
{
    const struct jdoc *v = member(o, name, JDOC_STRING);
    return v ? v->text : SPAN_NONE;
}

int64_t rollout_number_in(const struct jdoc *o, const char *name)
{
    int64_t out;
    return rollout_whole(member(o, name, JDOC_NUMBER), 0, INT64_MAX / 2, &out) ? out : 0;
}

bool rollout_true_in(const struct jdoc *o, const char *name)
{
    const struct jdoc *v = member(o, name, JDOC_BOOL);
    return v && v->truth;
}

const struct jdoc *rollout_list_in(const struct jdoc *o, const char *name)
{
    static const struct jdoc empty = { .type = JDOC_ARRAY };
    const struct jdoc *v = member(o, name, JDOC_ARRAY);
    return v ? v : &empty;
}

void rollout_text_put(struct jsonw *w, const char *name, struct span text)
{
    if (text.len) {
        jsonw_name(w, name);
        jsonw_text(w, text);
    }
}

void rollout_number_put(struct jsonw *w, const char *name, int64_t number)
{
    if (number) {
        jsonw_name(w, name);
        jsonw_number(w, number);
    }
}

void rollout_true_put(struct jsonw *w, const char *name, bool truth)
{
    if (truth) {
        jsonw_name(w, name);
        jsonw_bool(w, true);
    }
}
