/* Reads and writes single fields of JSON objects. */
#include "wire/json/json.h"

struct span jsonr_string_to_span(const json_t *string)
{
    return span_of(json_string_value(string), json_string_length(string));
}

struct span jsonr_get_text(const json_t *object, const char *name)
{
    return jsonr_string_to_span(json_object_get(object, name));
}

const char *jsonr_get_string(const json_t *object, const char *name)
{
    const char *value = json_string_value(json_object_get(object, name));
    return value ? value : "";
}

long long jsonr_get_integer(const json_t *object, const char *name)
{
    return json_integer_value(json_object_get(object, name));
}

bool jsonr_get_bool(const json_t *object, const char *name)
{
    return json_object_get(object, name) == json_true();
}

void jsonw_put_text(struct jsonw *w, const char *name, struct span value)
{
    jsonw_name(w, name);
    jsonw_text(w, value);
}

void jsonw_put_string(struct jsonw *w, const char *name, const char *value)
{
    jsonw_name(w, name);
    jsonw_text(w, span_text(value));
}

void jsonw_put_number(struct jsonw *w, const char *name, int64_t value)
{
    jsonw_name(w, name);
    jsonw_number(w, value);
}

void jsonw_put_bool(struct jsonw *w, const char *name, bool value)
{
    jsonw_name(w, name);
    jsonw_bool(w, value);
}

void jsonw_put_time(struct jsonw *w, const char *name, int64_t ms)
{
    jsonw_name(w, name);
    jsonw_time(w, ms);
}

void jsonw_put_raw(struct jsonw *w, const char *name, struct span json)
{
    jsonw_name(w, name);
    jsonw_raw(w, json);
}

void jsonw_put_texts(struct jsonw *w, const char *name, const struct span *values, size_t n)
{
    jsonw_put_array(w, name);
    for (size_t i = 0; i < n; i++)
        jsonw_text(w, values[i]);
    jsonw_array_end(w);
}

void jsonw_put_object(struct jsonw *w, const char *name)
{
    jsonw_name(w, name);
    jsonw_object(w);
}

void jsonw_put_array(struct jsonw *w, const char *name)
{
    jsonw_name(w, name);
    jsonw_array(w);
}

void jsonw_put_bool_if_set(struct jsonw *w, const char *name, bool value)
{
    if (value)
        jsonw_put_bool(w, name, true);
}

void jsonw_put_texts_if_set(struct jsonw *w, const char *name, const struct span *values, size_t n)
{
    if (n)
        jsonw_put_texts(w, name, values, n);
}

void jsonw_put_text_if_set(struct jsonw *w, const char *name, struct span value)
{
    if (value.len)
        jsonw_put_text(w, name, value);
}

void jsonw_put_string_if_set(struct jsonw *w, const char *name, const char *value)
{
    if (value)
        jsonw_put_string(w, name, value);
}

void jsonw_put_number_if_set(struct jsonw *w, const char *name, int64_t value)
{
    if (value)
        jsonw_put_number(w, name, value);
}
