/* An export writes a binary value as {"$bytes": STRING}. This file recognizes JSON configs of the
 * same shape, which an import would mistake for binary values. */
#include "core/config/file_value.h"

static const struct jdoc *only_field(const struct jdoc *v, struct span name)
{
    return v->type == JDOC_OBJECT && v->n == 1 ? jdoc_member(v, name) : NULL;
}

bool export_json_looks_binary(const struct jdoc *v)
{
    while (only_field(v, SPAN("$json")))
        v = &v->items[0];
    return jdoc_is(only_field(v, SPAN("$bytes")), JDOC_STRING);
}
