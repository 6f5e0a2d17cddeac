/* A metric's definition, and the rules for its values. */
#include <stdlib.h>
#include "base/format.h"
#include "base/number.h"
#include "core/outcome/outcome_int.h"

#define MARGIN_MIN 1e-9

static const char *const kinds[] = { "rate", "mean", "share" };

const char *outcome_kind_name(enum outcome_kind kind)
{
    return kinds[kind];
}

const char *outcome_check_name(struct span name)
{
    bool valid = name.len && name.len <= OUTCOME_NAME_MAX;
    for (size_t i = 0; valid && i < name.len; i++) {
        uint8_t c = name.data[i], lower = c | 0x20;
        valid = (lower >= 'a' && lower <= 'z') || (c >= '0' && c <= '9') ||
                (i && c && strchr("-_.", c));
    }
    return valid ? NULL
                 : "a metric's name has 1 to 100 letters, digits, '-', '_' and '.', and starts "
                   "with a letter or digit";
}

bool outcome_read_number(const struct jdoc *v, double *out)
{
    char text[400]; /* any double fits, even without an exponent */
    if (!jdoc_is(v, JDOC_NUMBER) || v->text.len >= sizeof(text))
        return false;
    memcpy(text, v->text.data, v->text.len);
    text[v->text.len] = 0;
    *out = strtod(text, NULL);
    return isfinite(*out);
}

void outcome_write_number(struct jsonw *w, const char *name, double value)
{
    char text[NUMBER_TEXT_MAX];
    if (isfinite(value))
        jsonw_put_raw(w, name, span_of(text, number_text(value, text)));
}

static const char *parse_numbers(const struct jdoc *object, struct outcome_metric *m)
{
    const struct jdoc *limit = jdoc_get(object, "limit");
    if (m->kind != OUTCOME_SHARE && limit)
        return "only a metric of kind \"share\" has a limit";
    if (m->kind == OUTCOME_SHARE &&
        (!outcome_read_number(limit, &m->limit) || fabs(m->limit) > OUTCOME_VALUE_MAX))
        return "a share counts the values above a limit; give a number from -1e15 to 1e15";
    if (!outcome_read_number(jdoc_get(object, "margin"), &m->margin) || m->margin < MARGIN_MIN ||
        m->margin > OUTCOME_VALUE_MAX)
        return "the margin is the least harm that matters: a number from 1e-9 to 1e15 in the "
               "metric's unit";
    if (m->kind != OUTCOME_MEAN && m->margin >= 1)
        return "a rate's or share's margin must be below 1 (100%); 0.005 is half a percentage "
               "point";
    return NULL;
}

static const char *parse_always(const struct jdoc *always, struct outcome_metric *m)
{
    bool list = jdoc_is(always, JDOC_ARRAY), valid = list || !always || jdoc_is(always, JDOC_BOOL);
    for (size_t i = 0; list && i < always->n; i++)
        valid &= jdoc_is(&always->items[i], JDOC_STRING) && always->items[i].text.len;
    if (!valid)
        return "always must be true, false or a list of environments";
    m->always = list ? always->n > 0 : always && always->truth;
    m->environments = list && m->always ? always : NULL;
    return NULL;
}

const char *outcome_metric_parse(const struct jdoc *object, struct arena *arena,
                                 struct outcome_metric *out)
{
    static const char *const fields[] = { "name", "kind", "limit", "better", "margin", "always" };
    *out = (struct outcome_metric){ .name = jdoc_get_text(object, "name") };
    if (!jdoc_is(object, JDOC_OBJECT))
        return "a metric is an object with a name, a kind and a margin";
    for (size_t i = 0; i < object->n; i++) {
        struct span name = object->items[i].name;
        bool known = false;
        for (size_t k = 0; k < sizeof(fields) / sizeof(*fields); k++)
            known |= span_is(name, fields[k]);
        if (!known)
            return arena_format(arena,
                                "unknown field \"%.100s\"; a metric has name, kind, limit, better, "
                                "margin and always",
                                arena_text(arena, name));
    }
    const char *error = outcome_check_name(out->name);
    if (error)
        return error;
    while (!span_is(jdoc_get_text(object, "kind"), kinds[out->kind]))
        if (out->kind++ == OUTCOME_SHARE)
            return "the kind must be \"rate\", \"mean\" or \"share\"";
    struct span better = jdoc_get_text(object, "better");
    out->higher_is_better = span_is(better, "higher");
    if (jdoc_get(object, "better") && !out->higher_is_better && !span_is(better, "lower"))
        return "better must be \"lower\" or \"higher\"";
    error = parse_numbers(object, out);
    return error ? error : parse_always(jdoc_get(object, "always"), out);
}

void outcome_metric_write_json(struct jsonw *w, const struct outcome_metric *m)
{
    jsonw_put_text(w, "name", m->name);
    outcome_write_definition(w, m);
    if (!m->environments) {
        jsonw_put_bool(w, "always", m->always);
        return;
    }
    jsonw_put_array(w, "always");
    for (size_t i = 0; i < m->environments->n; i++)
        jsonw_text(w, m->environments->items[i].text);
    jsonw_array_end(w);
}

void outcome_write_definition(struct jsonw *w, const struct outcome_metric *m)
{
    jsonw_put_string(w, "kind", kinds[m->kind]);
    if (m->kind == OUTCOME_SHARE)
        outcome_write_number(w, "limit", m->limit);
    jsonw_put_string(w, "better", m->higher_is_better ? "higher" : "lower");
    outcome_write_number(w, "margin", m->margin);
}

const char *outcome_cell_of_value(const struct outcome_metric *m, double value,
                                  struct outcome_cell *out)
{
    if (!(fabs(value) <= OUTCOME_VALUE_MAX))
        return "a value must be a number from -1e15 to 1e15";
    if (m->kind == OUTCOME_RATE && value != 0 && value != 1)
        return "a rate's value must be 0 or 1";
    if (m->kind == OUTCOME_SHARE)
        value = value > m->limit;
    *out = (struct outcome_cell){ 1, value, value * value };
    return NULL;
}

const char *outcome_check_cell(enum outcome_kind kind, struct outcome_cell c)
{
    const double slack = 1 + 1e-6, tiny = 1e-300; /* for the client's rounding */
    if (c.count < 0 || c.count > OUTCOME_CELL_COUNT_MAX)
        return "the count must be from 0 to 1,000,000,000";
    if (!isfinite(c.sum) || !isfinite(c.squares))
        return "the sum and the sum of squares must be finite";
    double n = (double)c.count, most = n * OUTCOME_VALUE_MAX * slack;
    if (kind != OUTCOME_MEAN)
        return c.sum >= 0 && c.sum <= n && c.sum == floor(c.sum) && c.squares == c.sum
                   ? NULL
                   : "the values of a rate or share are 0 or 1, so the sum and the sum of squares "
                     "must be the same whole number, and at most the count";
    if (fabs(c.sum) > most || c.squares > most * OUTCOME_VALUE_MAX)
        return "the sums are too large: each value must be from -1e15 to 1e15";
    if (c.squares < 0 || c.sum * c.sum > n * c.squares * slack + tiny ||
        (c.count == 1 && c.squares > c.sum * c.sum * slack + tiny))
        return "no values have this count, sum and sum of squares";
    return NULL;
}
