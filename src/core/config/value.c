/* Converts config values between their JSON form in the API and their stored bytes and type. */
#include "base/check.h"
#include "base/format.h"
#include "core/config/config_int.h"
#include "wire/protobuf/protobuf.h"

const char *const config_type_names[KV_TYPE_COUNT] = { [KV_BYTES] = "bytes",
                                                       [KV_STRING] = "string",
                                                       [KV_NUMBER] = "number",
                                                       [KV_BOOLEAN] = "boolean",
                                                       [KV_JSON] = "json" };
static const uint8_t default_types[] = {
    [JDOC_NULL] = KV_JSON,     [JDOC_BOOL] = KV_BOOLEAN, [JDOC_NUMBER] = KV_NUMBER,
    [JDOC_STRING] = KV_STRING, [JDOC_ARRAY] = KV_JSON,   [JDOC_OBJECT] = KV_JSON
};

/* ---- reading ---- */

bool config_type_parse(const struct jdoc *name, uint8_t *kind)
{
    uint8_t t = 0;
    while (t < KV_TYPE_COUNT &&
           (name->type != JDOC_STRING || !span_is(name->text, config_type_names[t])))
        t++;
    *kind = t;
    return t < KV_TYPE_COUNT;
}

static bool read_type(const struct jdoc *value, const struct jdoc *type, uint8_t *out,
                      const char **member, const char **detail)
{
    *out = default_types[value->type];
    if (!type)
        return true;
    uint8_t given;
    *member = "type";
    *detail = CONFIG_TYPE_RULE;
    if (!config_type_parse(type, &given))
        return false;
    *member = "value";
    *detail = "does not match the declared type";
    bool fits = given == *out || given == KV_JSON || (given == KV_BYTES && *out == KV_STRING);
    *out = given;
    return fits;
}

bool config_value_from_json(const struct jdoc *value, const struct jdoc *type, struct arena *arena,
                            struct span *out, uint8_t *out_type, const char **error_field,
                            const char **detail)
{
    struct buf b;
    struct jsonw w;
    bool good = true;
    if (!read_type(value, type, out_type, error_field, detail))
        return false;
    buf_open(&b, arena->alloc);
    jsonw_open(&w, &b);
    *error_field = "value";
    *detail = "must be base64";
    if (*out_type == KV_STRING)
        buf_span(&b, value->text);
    else if (*out_type == KV_BYTES)
        good = base64_decode(value->text, false, &b);
    else
        config_write_jdoc_as_json(&w, value);
    *out = arena_take(arena, &b);
    return good;
}

enum err config_value_parse(struct span value, uint8_t type, struct arena *arena, struct jdoc **out,
                            struct jdoc_fault *error)
{
    if (type == KV_NUMBER || type == KV_BOOLEAN || type == KV_JSON)
        return jdoc_read(value, arena, out, error);
    struct jdoc *text = ARENA_NEW(arena, struct jdoc);
    text->type = JDOC_STRING;
    text->text = value;
    if (!utf8_valid(value)) { /* schemas see binary values in base64, as the API shows them */
        struct buf b;
        buf_open(&b, arena->alloc);
        base64_encode(value, false, &b);
        text->text = arena_take(arena, &b);
    }
    *out = text;
    return ERR_OK;
}

/* ---- writes that name no type ---- */

/* The API shows bytes that are text as a string. */
static uint8_t shown_type(struct span value, uint8_t type)
{
    return config_value_is_text(value, type) ? KV_STRING : type;
}

/* Returns the config that readers would get if `key` did not exist, or NULL. */
static const struct kv_version *inherited_config(const struct kv *kv, struct span key,
                                                 struct arena *arena)
{
    struct span chain[ENVIRONMENT_LEVELS_MAX], environment, name;
    const struct kv_version *v = NULL;
    config_split_key(key, &environment, &name);
    size_t levels = environment_load_current_ancestry(kv, environment, arena, chain);
    for (size_t i = 1; i < levels && !v; i++)
        v = kv_get(kv, config_build_store_key(arena, chain[i], name), 0);
    return v;
}

/* `word` consists of lowercase letters. */
static bool is_word(struct span text, const char *word)
{
    bool same = text.len == strlen(word);
    for (size_t i = 0; same && i < text.len; i++)
        same = (text.data[i] | 0x20) == word[i];
    return same;
}

static const char *config_label(struct span key, struct arena *arena)
{
    enum { SHOWN_MAX = 120 };
    struct span environment, name;
    config_split_key(key, &environment, &name);
    name = name.len > SHOWN_MAX ? SPAN("with a long name") : name;
    return arena_format(arena, "config %.*s in %.*s", SPAN_ARG(name), SPAN_ARG(environment));
}

static const char *type_error(struct span key, uint8_t before, uint8_t after, struct arena *arena)
{
    return arena_format(arena,
                        "%s has the type %s, which the new value does not fit; correct the value, "
                        "or change the type with --force or confman config set --type %s",
                        config_label(key, arena), config_type_names[before],
                        config_type_names[after]);
}

static const struct kv_version *effective_config(const struct kv *kv, struct span key,
                                                 struct arena *arena)
{
    const struct kv_version *own = kv_get(kv, key, 0);
    return own ? own : inherited_config(kv, key, arena);
}

/* Gives a string the type if it fits. Typed values are stored as compact JSON, because responses
 * and event streams include them as they are. */
static bool convert_text(struct change *x, uint8_t type, struct arena *arena)
{
    struct jdoc *v;
    struct jdoc_fault fault;
    const char *field, *why;
    struct span text = x->value;
    if (type == KV_BOOLEAN && (is_word(text, "true") || is_word(text, "false")))
        text = is_word(text, "true") ? SPAN("true") : SPAN("false");
    if (type == KV_BYTES || jdoc_read(text, arena, &v, &fault) != ERR_OK ||
        (type != KV_JSON && type != default_types[v->type]))
        return false;
    struct jdoc json = { .type = JDOC_STRING, .text = SPAN("json") };
    CHECK(config_value_from_json(v, &json, arena, &x->value, &x->type, &field, &why));
    x->type = type;
    return true;
}

const char *config_keep_type(const struct config_callbacks *world, const struct kv *kv,
                             struct change *x, struct arena *arena)
{
    const struct kv_version *now = effective_config(kv, x->key, arena);
    uint8_t type = shown_type(x->value, x->type);
    uint8_t before = now ? shown_type(kv_value(now), now->type) : type;
    if (type == before || !config_caller_may_read(world, kv_key(now)) ||
        (type == KV_STRING && convert_text(x, before, arena)))
        return NULL;
    if (before == KV_JSON && type != KV_STRING) { /* Numbers and booleans are JSON too. */
        x->type = KV_JSON;
        return NULL;
    }
    return type_error(x->key, before, type, arena);
}

const char *config_keep_type_of_raw_put(const struct config_callbacks *world, const struct kv *kv,
                                        struct kv_put *put, struct arena *arena)
{
    const struct kv_version *now = effective_config(kv, put->key, arena);
    if (!now || now->type == KV_BYTES || put->type != KV_BYTES)
        return NULL;
    struct change x = { .key = put->key, .value = put->value };
    x.type = shown_type(put->value, KV_BYTES);
    const char *refusal = config_keep_type(world, kv, &x, arena);
    put->value = x.value;
    put->type = x.type;
    return refusal;
}

/* ---- writing ---- */

void config_write_jdoc_as_json(struct jsonw *w, const struct jdoc *v)
{
    switch ((enum jdoc_type)v->type) {
    case JDOC_NULL:
        jsonw_raw(w, SPAN("null"));
        return;
    case JDOC_BOOL:
        jsonw_bool(w, v->truth);
        return;
    case JDOC_NUMBER:
        jsonw_raw(w, v->text);
        return;
    case JDOC_STRING:
        jsonw_text(w, v->text);
        return;
    case JDOC_ARRAY:
        jsonw_array(w);
        for (uint32_t i = 0; i < v->n; i++)
            config_write_jdoc_as_json(w, &v->items[i]);
        jsonw_array_end(w);
        return;
    case JDOC_OBJECT:
        jsonw_object(w);
        for (uint32_t i = 0; i < v->n; i++) {
            jsonw_key(w, v->items[i].name);
            config_write_jdoc_as_json(w, &v->items[i]);
        }
        jsonw_object_end(w);
        return;
    }
    UNREACHABLE("a type of JSON");
}

bool config_value_is_text(struct span value, uint8_t type)
{
    return type == KV_STRING || (type == KV_BYTES && utf8_valid(value));
}

void config_write_value_as_json(struct jsonw *w, struct span value, uint8_t type)
{
    if (config_value_is_text(value, type)) {
        jsonw_text(w, value);
    } else if (type == KV_BYTES) {
        struct buf b;
        buf_open(&b, w->out->alloc);
        base64_encode(value, false, &b);
        jsonw_text(w, buf_all(&b));
        buf_close(&b);
    } else {
        jsonw_raw(w, value);
    }
}

void config_write_value_and_type_json(struct jsonw *w, struct span value, uint8_t type)
{
    CHECK(type < KV_TYPE_COUNT);
    jsonw_name(w, "value");
    config_write_value_as_json(w, value, type);
    jsonw_put_text(w, "type",
                   config_value_is_text(value, type) ? SPAN("string")
                                                     : span_text(config_type_names[type]));
}
