/* Parses the list of changes in a transaction request or a draft. */
#include "base/check.h"
#include "base/format.h"
#include "core/config/change/flag_write.h"
#include "core/config/config_int.h"
#include "core/config/project.h"
#include "core/config/restore/secret_draft.h"
#include "core/flag/flag.h"
#include "core/flagset/segment.h"
#include "core/secret/secret.h"

struct change_parser {
    struct change_set *c;
    const struct kv *kv; /* NULL unless the request is new */
    struct arena *arena;
    struct jdoc *item;
    size_t at; /* the index of the item */
    struct change *x;
    struct span environment, name;
    enum flag_origin origin;
};

static void add_field_error(struct change_parser *r, const char *member, const char *detail)
{
    change_set_add_error(r->c, ERR_BAD_REQUEST,
                         change_set_format_json_pointer_to_field(r->c, r->at, member, r->arena),
                         detail);
}

/* Returns a string field, or `otherwise` if the field is missing or is not a string. */
static struct span string_field(struct change_parser *r, const char *name, struct span otherwise)
{
    const struct jdoc *v = jdoc_get(r->item, name);
    if (v && v->type != JDOC_STRING)
        add_field_error(r, name, "must be a string");
    return v && v->type == JDOC_STRING ? v->text : otherwise;
}

/* Replaces the request's item by one with the change's value, because a draft stores it. The value
 * is the definition `flag`, or else a config's, with its type. */
static void replace_item(struct change_parser *r, const struct jdoc *flag)
{
    struct jdoc *item = r->item, *typed;
    struct jdoc_fault fault;
    struct jsonw w;
    struct buf b;
    buf_open(&b, r->arena->alloc);
    jsonw_open(&w, &b);
    jsonw_object(&w);
    for (const struct jdoc *field = item->items; field < item->items + item->n; field++)
        if (!span_is(field->name, "value")) {
            jsonw_key(&w, field->name);
            config_write_jdoc_as_json(&w, field);
        }
    if (flag) {
        jsonw_name(&w, "value");
        config_write_jdoc_as_json(&w, flag);
    } else {
        config_write_value_and_type_json(&w, r->x->value, r->x->type);
    }
    jsonw_object_end(&w);
    if (jdoc_read(arena_take(r->arena, &b), r->arena, &typed, &fault) != ERR_OK) {
        add_field_error(r, "value", "is too large or too deeply nested");
        return;
    }
    typed->parent = item->parent;
    typed->place = item->place;
    *item = *typed;
}

static void keep_type(struct change_parser *r)
{
    uint8_t given_type = r->x->type;
    const char *refusal = config_keep_type(r->c->world, r->kv, r->x, r->arena);
    if (refusal && !(r->c->consent && r->c->consent->forced))
        change_set_add_error(r->c, ERR_TYPE_CHANGE, SPAN_NONE, refusal);
    else if (refusal || r->x->type != given_type)
        replace_item(r, NULL);
}

static void read_config(struct change_parser *r)
{
    const struct jdoc *value = jdoc_get(r->item, "value");
    const char *at, *detail;
    if (!value)
        add_field_error(r, "value", "is missing");
    else if (!config_value_from_json(value, jdoc_get(r->item, "type"), r->arena, &r->x->value,
                                     &r->x->type, &at, &detail))
        add_field_error(r, at, detail);
    else if (r->kv && !r->c->n_faults && !jdoc_get(r->item, "type"))
        keep_type(r);
}

const char *change_parse_feature_flag_definition(struct span name, const struct jdoc *value,
                                                 struct arena *arena, struct change *change)
{
    const char *at, *detail = "is missing";
    if (!value ||
        !config_value_from_json(value, NULL, arena, &change->value, &change->type, &at, &detail))
        return detail;
    char *why = arena_alloc(arena, FLAG_WHY_MAX);
    change->type = KV_JSON;
    enum err e = flag_validate(name, change->value, arena, why);
    return e == ERR_OK ? NULL : e == ERR_BODY_TOO_LARGE ? err_native_text(e) : why;
}

const char *flagset_validate_shared_rules(struct span text, struct arena *arena)
{
    const struct rule *rule;
    struct fval all;
    char *why = arena_alloc(arena, FLAG_WHY_MAX);
    enum err e = fval_read(text, arena, &all, why);
    const struct fval *rules = e == ERR_OK ? fval_find(&all, SPAN("$evaluators")) : NULL;
    if (e != ERR_OK)
        return e == ERR_BODY_TOO_LARGE ? err_native_text(e) : why;
    if (!rules || rules->type != FVAL_OBJECT)
        return "must be {\"$evaluators\": {name: rule}}";
    struct shared_rules *shared = shared_rules_open(rules, arena);
    for (uint32_t i = 0; i < rules->n; i++) {
        const struct fval_member *m = &rules->members[i];
        if (rule_compile(&m->value, shared, arena, &rule, why) != ERR_OK)
            return why;
        /* Validate the rule with the default bucketing hash, because we do not know which flags
         * will use it. */
        if (rule_validate(&m->value, BUCKET_FLAGD2, arena, why) != ERR_OK)
            return arena_format(arena, "/$evaluators/%.*s%s", SPAN_ARG(m->name), why);
    }
    return NULL;
}

static const char *complete_flag(struct change_parser *r)
{
    struct jdoc *completed;
    struct jdoc_fault fault;
    const uint8_t *text = r->x->value.data;
    const char *why = flag_complete(r->c, r->kv, r->x, r->origin, r->arena);
    if (why || r->x->value.data == text)
        return why;
    if (jdoc_read(r->x->value, r->arena, &completed, &fault) != ERR_OK)
        return fault.why;
    replace_item(r, completed);
    return NULL;
}

static void read_flag(struct change_parser *r)
{
    const char *detail =
        change_parse_feature_flag_definition(r->name, jdoc_get(r->item, "value"), r->arena, r->x);
    if (!detail && r->kv && !r->c->n_faults)
        detail = complete_flag(r);
    if (detail)
        add_field_error(r, "value", detail);
}

static void read_segment(struct change_parser *r)
{
    const struct jdoc *value = jdoc_get(r->item, "value");
    r->x->value = value ? jdoc_serialize(value, r->arena) : SPAN_NONE;
    r->x->type = KV_JSON;
    const char *detail = value ? segment_validate(r->x->value, r->arena) : "is missing";
    if (!detail && r->kv && !r->c->n_faults)
        detail = flag_check_attributes(r->kv, r->x->key, r->x->value, r->arena);
    if (detail)
        add_field_error(r, "value", detail);
}

static void read_flagset(struct change_parser *r)
{
    const struct jdoc *value = jdoc_get(r->item, "value");
    const char *at, *detail = "is missing";
    if (value &&
        config_value_from_json(value, NULL, r->arena, &r->x->value, &r->x->type, &at, &detail))
        detail = flagset_validate_shared_rules(r->x->value, r->arena);
    if (!detail && r->kv && !r->c->n_faults)
        detail = flag_check_attributes(r->kv, r->x->key, r->x->value, r->arena);
    r->x->type = KV_JSON;
    if (detail)
        add_field_error(r, "value", detail);
}

/* Parses a change that sets an environment's parent. Its value is {"parent": NAME}, or {} for no
 * parent. */
static void read_environment(struct change_parser *r)
{
    struct environment_record record = { 0 };
    const char *why = environment_update_record(jdoc_get(r->item, "value"), &record);
    if (why)
        add_field_error(r, "value", why);
    r->x->value = environment_encode_record(record, r->arena);
    r->x->type = KV_JSON;
}

static void read_schema(struct change_parser *r)
{
    const struct jdoc *value = jdoc_get(r->item, "value");
    const char *at, *detail = "must be a JSON Schema";
    if ((!jdoc_is(value, JDOC_OBJECT) && !jdoc_is(value, JDOC_BOOL)) ||
        !config_value_from_json(value, NULL, r->arena, &r->x->value, &r->x->type, &at, &detail))
        add_field_error(r, "value", detail);
    r->x->type = KV_JSON;
}

/* Parses a change that sets a config to a reference to one field of a secret. */
static void read_reference(struct change_parser *r)
{
    struct span name_space = string_field(r, "namespace", SPAN("secret"));
    struct span path = string_field(r, "path", SPAN_NONE),
                field = string_field(r, "field", SPAN_NONE);
    struct buf b;
    if (!secret_namespace_good(name_space))
        add_field_error(r, "namespace", "is not the name of a namespace");
    if (!secret_path_good(path))
        add_field_error(r, "path", "is not the path of a secret");
    if (!field.len || memchr(field.data, '}', field.len))
        add_field_error(r, "field", "must name a field of the secret");
    buf_open(&b, r->arena->alloc);
    buf_text(&b, "${secret:");
    buf_span(&b, name_space);
    buf_u8(&b, '/');
    buf_span(&b, path);
    buf_u8(&b, '#');
    buf_span(&b, field);
    buf_u8(&b, '}');
    r->x->value = arena_copy(r->arena, buf_all(&b));
    r->x->type = KV_STRING;
    buf_close(&b);
}

enum { FLAG_NAME_MAX = 100 };

const char *flag_name_validation_error(struct span s)
{
    bool good = s.len > 0 && s.len <= FLAG_NAME_MAX;
    for (size_t i = 0; i < s.len; i++)
        good = good && s.data[i] > 0x20 && s.data[i] != 0x7f && s.data[i] != '/';
    return good ? NULL : "a flag's name must have 1 to 100 bytes, without spaces or slashes";
}

struct span flag_build_store_key(enum keys_prefix_id keys, struct span environment,
                                 struct span name, struct arena *arena)
{
    struct buf b;
    buf_open(&b, arena->alloc);
    buf_span(&b, keys_prefix(keys));
    buf_span(&b, environment);
    if (name.len) {
        buf_u8(&b, '/');
        buf_span(&b, name);
    }
    return arena_take(arena, &b);
}

static const char *const common_fields[] = { "op", "kind", "key", "environment", "if_version" };
static const struct kind {
    const char *name;
    void (*read)(struct change_parser *r);
    bool flag, flagset;
    const char *members[4];
} kinds[] = {
    { "config", read_config, false, false, { "value", "type" } },
    { "flag", read_flag, true, false, { "value" } },
    { "segment", read_segment, false, false, { "value" } },
    { "flagset", read_flagset, false, true, { "value" } },
    { "environment", read_environment, false, false, { "value" } },
    { "schema", read_schema, false, false, { "value" } },
    { "secret_reference", read_reference, false, false, { "namespace", "path", "field" } }
};

static bool is_known_field(const struct kind *k, struct span name, bool deletes)
{
    bool known = false;
    for (size_t i = 0; i < sizeof(common_fields) / sizeof(common_fields[0]); i++)
        known = known || span_is(name, common_fields[i]);
    for (size_t i = 0; i < sizeof(k->members) / sizeof(k->members[0]) && !deletes; i++)
        known = known || (k->members[i] && span_is(name, k->members[i]));
    return known;
}

static void read_version(struct change_parser *r)
{
    const struct jdoc *v = jdoc_get(r->item, "if_version");
    if (!v)
        return;
    r->x->has_version = true;
    if (v->type != JDOC_NUMBER || !jdoc_decimal_count(jdoc_decimal(v->text), &r->x->version))
        add_field_error(r, "if_version",
                        "must be a positive integer, or 0 if the item must not exist");
}

static const char *read_schema_key(struct change_parser *r)
{
    r->x->key = config_build_schema_or_guard_key(KEYS_SCHEMA, r->name, r->arena);
    if (jdoc_get(r->item, "environment"))
        add_field_error(r, "environment", "a schema applies in all environments; leave this out");
    if (!jdoc_get(r->item, "key"))
        return "is missing; the schema of all configs has the key \"\"";
    for (size_t i = 0; i < r->name.len; i++)
        if (r->name.data[i] < 0x20 || r->name.data[i] == 0x7f || i == CONFIG_KEY_MAX)
            return "is longer than 256 bytes, or has a control character";
    return NULL;
}

static void read_key(struct change_parser *r, const struct kind *k)
{
    const char *detail = NULL;
    if (k->read == read_environment) {
        detail = environment_name_is_valid(r->name) ? NULL : ENVIRONMENT_RULE;
        r->x->key = environment_record_key(r->arena, r->name);
    } else if (k->read == read_schema) {
        detail = read_schema_key(r);
    } else if (k->read == read_segment) {
        if (!segment_name_is_valid(r->name))
            detail = "a segment's name must have 1 to 100 bytes, without spaces or slashes";
        r->x->key = segment_key(r->arena, r->environment, r->name);
    } else if (k->flagset) {
        r->x->key = flag_build_store_key(KEYS_FLAGSET, r->environment, SPAN_NONE, r->arena);
    } else if (k->flag) {
        detail = flag_name_validation_error(r->name);
        r->x->key = flag_build_store_key(KEYS_FLAG, r->environment, r->name, r->arena);
    } else {
        detail = config_key_validation_error(r->name);
        r->x->key = config_build_store_key(r->arena, r->environment, r->name);
    }
    if (detail)
        add_field_error(r, "key", detail);
}

/* A draft stores its items, and release 0.4 could not read one that names a switch. */
static enum flag_origin origin_of(const struct change_parser *r, struct span op,
                                  const struct kind *k)
{
    if (!k || !k->flag || r->c->draft)
        return FLAG_WRITTEN;
    return span_is(op, "switch_on")    ? FLAG_SWITCHES_ON
           : span_is(op, "switch_off") ? FLAG_SWITCHES_OFF
                                       : FLAG_WRITTEN;
}

static void read_item(struct change_parser *r)
{
    struct span op = string_field(r, "op", SPAN("set")),
                kind = string_field(r, "kind", SPAN("config"));
    const struct kind *k = NULL;
    r->x->pointer = change_set_format_json_pointer_to_field(r->c, r->at, NULL, r->arena);
    r->x->deletes = span_is(op, "delete");
    r->x->must_exist = r->x->deletes;
    for (size_t i = 0; i < sizeof(kinds) / sizeof(kinds[0]); i++)
        if (span_is(kind, kinds[i].name))
            k = &kinds[i];
    r->origin = origin_of(r, op, k);
    if (!r->x->deletes && !span_is(op, "set") && r->origin == FLAG_WRITTEN)
        add_field_error(r, "op", "must be set or delete");
    if (!k) {
        add_field_error(
            r, "kind",
            "must be config, flag, segment, flagset, environment, schema, secret or "
            "secret_reference; in a transaction also register, deregister or maintenance");
        return;
    }
    for (uint32_t i = 0; i < r->item->n; i++)
        if (!is_known_field(k, r->item->items[i].name, r->x->deletes))
            add_field_error(r, arena_text(r->arena, r->item->items[i].name), "unknown field");
    r->environment = string_field(r, "environment", r->c->environment);
    r->name = string_field(r, "key", SPAN_NONE);
    if (!environment_name_is_valid(r->environment))
        add_field_error(r, "environment", ENVIRONMENT_RULE);
    read_key(r, k);
    read_version(r);
    if (!r->x->deletes)
        k->read(r);
}

bool change_item_is_service_registry_write(const struct jdoc *item)
{
    struct span kind = jdoc_get_text(item, "kind");
    return span_is(kind, CHANGE_REGISTER) || span_is(kind, CHANGE_DEREGISTER) ||
           span_is(kind, CHANGE_MAINTENANCE);
}

/* Parses `n` items, of which the first has the index `from` in c->list. */
static void parse_range(struct change_set *c, const struct kv *kv, struct jdoc *items, size_t from,
                        size_t n, struct arena *arena)
{
    c->n = 0;
    c->n_faults = 0;
    for (size_t i = 0; i < n; i++) {
        struct change_parser r = {
            .c = c, .kv = kv, .arena = arena, .item = &items[i], .at = from + i
        };
        if (c->services && change_item_is_service_registry_write(r.item))
            continue;
        if (r.item->type != JDOC_OBJECT) {
            add_field_error(&r, NULL, "must be an object");
            continue;
        }
        r.x = change_set_add_item(c, arena);
        if (!span_is(jdoc_get_text(r.item, "kind"), "secret"))
            read_item(&r);
        else if (c->draft || c->of_draft || c->as == CHANGE_AS_DRAFT)
            secret_draft_parse(c, r.at, r.x, arena);
        else
            secret_change_parse(c, r.at, kv != NULL, r.x, arena);
    }
}

/* A list in which parsing has replaced items, such as that of a flag which must stay off. */
struct edited_list {
    struct jdoc list; /* Must be first. Its mark is IS_EDITED. */
    const struct jdoc *given;
};
enum { IS_EDITED = 1 };

/* A retry starts from what the client sent, and not from what suited an earlier state. */
static const struct jdoc *given_list(const struct change_set *c)
{
    return c->list->mark == IS_EDITED ? ((const struct edited_list *)c->list)->given : c->list;
}

static void parse_items(struct change_set *c, const struct kv *kv, struct arena *arena)
{
    if (!kv || !c->list->n) {
        parse_range(c, kv, c->list->items, 0, c->list->n, arena);
        return;
    }
    c->list = given_list(c);
    size_t size_bytes = c->list->n * sizeof(*c->list->items);
    struct jdoc *items = memcpy(arena_alloc(arena, size_bytes), c->list->items, size_bytes);
    parse_range(c, kv, items, 0, c->list->n, arena);
    if (memcmp(items, c->list->items, size_bytes) == 0)
        return;
    struct edited_list *edited = ARENA_NEW(arena, struct edited_list);
    *edited = (struct edited_list){ *c->list, c->list };
    edited->list.mark = IS_EDITED;
    edited->list.items = items;
    c->list = &edited->list;
}

void change_set_parse_items(struct change_set *c, struct arena *arena)
{
    parse_items(c, NULL, arena);
}

void change_set_parse_new_items(struct change_set *c, const struct kv *kv, struct arena *arena)
{
    if (!c->is_planned)
        change_set_clear_warnings(c);
    /* The store may have changed while a large proposal was validated. Its warnings are kept. */
    if (c->is_planned && c->list->mark == IS_EDITED) {
        struct change_set again = *c;
        again.items = NULL;
        again.cap = 0;
        parse_items(&again, kv, arena);
        c->list = again.n_faults ? c->list : again.list;
    }
    parse_items(c, c->is_planned ? NULL : kv, arena);
}

enum err change_set_plan_from_request_items(struct change_set *c, const struct kv *kv,
                                            struct arena *arena)
{
    if (!c->planner) {
        parse_items(c, kv, arena);
        return ERR_OK;
    }
    /* Parsing edits the items, with memory that lasts only for this window. So it gets copies. */
    size_t from = c->window.section * CHANGE_WINDOW_KEYS;
    size_t n = c->list->n - from < CHANGE_WINDOW_KEYS ? c->list->n - from : CHANGE_WINDOW_KEYS;
    struct jdoc *items = ARENA_ARRAY(arena, struct jdoc, n);
    memcpy(items, given_list(c)->items + from, n * sizeof(*items));
    c->window.n_sections = (c->list->n + CHANGE_WINDOW_KEYS - 1) / CHANGE_WINDOW_KEYS;
    parse_range(c, kv, items, from, n, arena);
    return ERR_OK;
}
