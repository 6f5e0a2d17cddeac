/* String and JSON helpers for the stored records of rollouts. */
#include <math.h>
#include <stdlib.h>
#include "core/rollout/rollout_int.h"

double rollout_parse_double(struct span number)
{
    char text[400], *end;
    if (!number.len || number.len >= sizeof(text))
        return NAN;
    memcpy(text, number.data, number.len);
    text[number.len] = 0;
    double out = strtod(text, &end);
    return end == text + number.len ? out : NAN;
}

const struct jdoc *rollout_parse_json_object(struct span text, struct arena *arena)
{
    struct jdoc *o;
    struct jdoc_fault error;
    return jdoc_read(text, arena, &o, &error) == ERR_OK && o->type == JDOC_OBJECT ? o : NULL;
}

bool rollout_parse_int_in_range(const struct jdoc *v, int64_t min, int64_t max, int64_t *out)
{
    return jdoc_to_uint(v, out) && *out >= min && *out <= max;
}

int64_t rollout_get_json_number_field(const struct jdoc *o, const char *name)
{
    int64_t out;
    return rollout_parse_int_in_range(jdoc_get_typed(o, name, JDOC_NUMBER), 0, INT64_MAX / 2, &out)
               ? out
               : 0;
}

const struct jdoc *rollout_get_json_list_field(const struct jdoc *o, const char *name)
{
    static const struct jdoc empty = { .type = JDOC_ARRAY };
    const struct jdoc *v = jdoc_get_typed(o, name, JDOC_ARRAY);
    return v ? v : &empty;
}

void rollout_write_json_field_if_true(struct jsonw *w, const char *name, bool value)
{
    if (value)
        jsonw_put_bool(w, name, true);
}
