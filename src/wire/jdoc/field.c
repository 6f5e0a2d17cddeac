/* Reads single fields of JSON objects. */
#include "wire/jdoc/jdoc.h"

const struct jdoc *jdoc_get(const struct jdoc *object, const char *name)
{
    return jdoc_member(object, span_text(name));
}

const struct jdoc *jdoc_get_typed(const struct jdoc *object, const char *name, enum jdoc_type type)
{
    const struct jdoc *v = jdoc_get(object, name);
    return jdoc_is(v, type) ? v : NULL;
}

struct span jdoc_get_text(const struct jdoc *object, const char *name)
{
    const struct jdoc *v = jdoc_get_typed(object, name, JDOC_STRING);
    return v ? v->text : SPAN_NONE;
}

bool jdoc_get_bool(const struct jdoc *object, const char *name)
{
    const struct jdoc *v = jdoc_get_typed(object, name, JDOC_BOOL);
    return v && v->truth;
}

int64_t jdoc_get_uint(const struct jdoc *object, const char *name, int64_t otherwise)
{
    int64_t count;
    return jdoc_to_uint(jdoc_get(object, name), &count) ? count : otherwise;
}

bool jdoc_to_uint(const struct jdoc *v, int64_t *out)
{
    return jdoc_is(v, JDOC_NUMBER) && jdoc_decimal_count(jdoc_decimal(v->text), out);
}
