/* Validates the fields of a Vault request against those its route supports, and normalizes their
 * values.
 *
 * An unsupported field is accepted if it is empty or only repeats a name from the URL, because
 * clients such as Terraform send those. Unknown query parameters are ignored, as in Vault, unless
 * ignoring one would lose a condition or a version ("cas", "versions") or read other data (a
 * snapshot's ID). */
#include "api/vault/vault.h"
#include "base/number.h"
#include "base/text.h"
#include "core/bearer/bearer.h"
#include "core/policy/policy.h"
#include "wire/text/text.h"

enum { NAME_QUOTED_MAX = 200, MAP_MAX = 64, MAP_KEY_MAX = 128, MAP_VALUE_MAX = 512 };

struct field {
    struct span name, alias_of, values;
    uint8_t type;
};

struct field_parser {
    struct arena *arena;
    const char *why;
};

static struct field next_field(struct span *fields)
{
    struct field f = { .values = span_cut(fields, ' ') };
    f.alias_of = span_cut(&f.values, ':');
    f.name = span_cut(&f.alias_of, '>');
    f.type = f.values.len ? span_cut(&f.values, '=').data[0] : 0;
    return f;
}

static bool find_field(const char *fields, struct span name, struct field *out)
{
    for (struct span rest = span_text(fields); rest.len;) {
        *out = next_field(&rest);
        if (span_equal(out->name, name))
            return !out->alias_of.len || find_field(fields, out->alias_of, out);
    }
    return false;
}

bool vault_is_empty_value(json_t *value)
{
    const char *name, *text = json_string_value(value);
    json_t *inner;
    if (text)
        return !text[0] || !strcmp(text, "0") || !strcmp(text, "0s") || !strcmp(text, "false");
    json_object_foreach(value, name, inner)
    {
        if (!vault_is_empty_value(inner))
            return false;
    }
    /* A list of empty strings counts as empty, because Terraform sends [""] for an omitted list. */
    for (size_t i = 0; i < json_array_size(value); i++) {
        inner = json_array_get(value, i);
        if (!json_is_null(inner) && (!json_is_string(inner) || json_string_length(inner)))
            return false;
    }
    return !json_is_true(value) && json_number_value(value) == 0;
}

/* ---- values ---- */

static json_t *fail(struct field_parser *r, json_t *partial, const char *why)
{
    json_decref(partial);
    r->why = r->why ? r->why : why;
    return NULL;
}

/* Returns a string, number or boolean as text, or NULL for any other value. */
static const char *scalar_text(struct field_parser *r, json_t *value)
{
    const char *text = json_string_value(value);
    struct buf b;
    if (text)
        return strlen(text) == json_string_length(value) ? text : NULL;
    if (!json_is_number(value) && !json_is_boolean(value))
        return NULL;
    buf_open(&b, r->arena->alloc);
    jsonr_write(value, &b);
    return (const char *)vault_move_buf_to_arena(r->arena, &b).data;
}

static json_t *read_bool(struct field_parser *r, struct span s)
{
    if (http_is_word(s, "true") || http_is_word(s, "t") || span_is(s, "1"))
        return json_true();
    if (http_is_word(s, "false") || http_is_word(s, "f") || span_is(s, "0") || !s.len)
        return json_false();
    return fail(r, NULL, "expected true or false");
}

static json_t *read_duration(struct field_parser *r, const char *text, bool may_be_negative)
{
    bool negative = text[0] == '-';
    int64_t s = 0;
    if (strcmp(text, "system") != 0 && !policy_parse_duration(span_text(text + negative), &s))
        return fail(r, NULL, arena_format(r->arena, "time: invalid duration \"%.100s\"", text));
    if (negative && !may_be_negative)
        return fail(r, NULL,
                    arena_format(r->arena, "cannot provide negative value '-%lld'", (long long)s));
    return json_integer(negative ? -1 : s);
}

static json_t *read_scalar(struct field_parser *r, const struct field *f, const char *text)
{
    struct span s = span_text(text), choices = f->values;
    int64_t n = 0;
    if (f->type == 'b')
        return read_bool(r, s);
    if (f->type == 't' && !s.len)
        return json_null();
    if (strchr("dtw", f->type))
        return read_duration(r, text, f->type == 'w');
    if (f->type == 'i')
        return !s.len || number_read(s, &n) ? json_integer(n)
                                            : fail(r, NULL, "expected a non-negative integer");
    if (!choices.len)
        return vault_json_string_from_span(s);
    if (!s.len && choices.data[0] != '|')
        return json_null();
    while (choices.len)
        if (span_equal(span_cut(&choices, '|'), s))
            return vault_json_string_from_span(s);
    return fail(r, NULL,
                arena_format(r->arena, "only %s is supported",
                             arena_text(r->arena, span_from(f->values, f->values.data[0] == '|'))));
}

static void add_item(struct field_parser *r, uint8_t type, json_t *list, struct span item)
{
    item = http_trim(item);
    if (!item.len)
        return;
    if (json_array_size(list) == VAULT_BATCH_MAX)
        fail(r, NULL, "a list has at most 1000 items");
    else if (type == 'c' && !bearer_networks_have(item, item))
        fail(r, NULL, "expected IP addresses or CIDR blocks such as 10.0.0.0/8");
    else if (type == 'p' && (memchr(item.data, ',', item.len) || item.len > BEARER_NAME_MAX))
        fail(r, NULL, "a policy name has at most 128 bytes and no comma");
    else if (type == 'p')
        vault_list_insert_sorted(list, span_text(vault_lowercase(arena_text(r->arena, item))));
    else
        json_array_append_new(list, vault_json_string_from_span(item));
}

static json_t *read_list(struct field_parser *r, uint8_t type, json_t *value)
{
    json_t *list = json_array();
    const char *text = json_is_array(value) ? "" : scalar_text(r, value);
    for (struct span rest = span_text(text ? text : ""); rest.len && !r->why;)
        add_item(r, type, list, span_cut(&rest, ','));
    for (size_t i = 0; text && !r->why && i < json_array_size(value); i++)
        if ((text = scalar_text(r, json_array_get(value, i))))
            add_item(r, type, list, span_text(text));
    /* Reject an address list with only blank entries. It probably comes from an unset variable in a
     * script, and would allow all addresses. */
    if (text && type == 'c' && !json_array_size(list) &&
        (json_array_size(value) || json_string_length(value)))
        fail(r, NULL, "an address is blank; send an empty list to allow all addresses");
    return text && !r->why ? list : fail(r, list, "expected a list of strings");
}

static void add_pair(struct field_parser *r, json_t *map, const char *key, const char *text)
{
    if (!text || !key[0] || strlen(key) > MAP_KEY_MAX || strlen(text) > MAP_VALUE_MAX ||
        json_object_size(map) == MAP_MAX)
        fail(r, NULL,
             "expected at most 64 keys of 1 to 128 bytes, each with a string of at most "
             "512 bytes");
    else
        vault_set_string(map, key, text);
}

/* Accepts an object, a string that contains a JSON object, or key=value pairs. */
static json_t *read_map(struct field_parser *r, json_t *value)
{
    char unused[JSONR_WHY_MAX];
    const char *key, *text = json_string_value(value);
    json_t *map = json_object(), *from = NULL, *one;
    if (json_is_object(value))
        from = json_incref(value);
    else if (!text || text[0] != '{')
        from = read_list(r, 'l', value);
    else if (jsonr_read(span_text(text), &from, unused) != ERR_OK)
        return fail(r, map, "expected a JSON object");
    json_object_foreach(from, key, one)
    {
        add_pair(r, map, key, json_is_null(one) ? "" : scalar_text(r, one));
    }
    for (size_t i = 0; i < json_array_size(from); i++) {
        struct span pair = span_text(vault_get_string_from_array(from, i)),
                    name = span_cut(&pair, '=');
        add_pair(r, map, arena_text(r->arena, name), pair.len ? (const char *)pair.data : NULL);
    }
    json_decref(from);
    return r->why ? fail(r, map, NULL) : map;
}

static json_t *read_value(struct field_parser *r, const struct field *f, json_t *value)
{
    if (f->type == 'a' || json_is_null(value) || (f->type == 'o' && json_is_object(value)))
        return json_incref(value);
    if (f->type == 'o')
        return fail(r, NULL,
                    json_is_string(value) ? "'' expected a map, got 'string'"
                                          : "'' expected a map");
    if (f->type == 'm')
        return read_map(r, value);
    if (f->type == 'l' || f->type == 'p' || f->type == 'c')
        return read_list(r, f->type, value);
    const char *text = scalar_text(r, value);
    return text ? read_scalar(r, f, text) : fail(r, NULL, "expected a single value without NUL");
}

/* Stores a request parameter in `out` under the field's current name, even if `name` is a
 * deprecated alias. If the request uses both names, a non-empty value wins.
 *
 * A role's token_* fields are an exception, as in Vault: the current name wins even if its value is
 * empty. This lets a client read a role, clear token_policies and write the role back, although the
 * alias in its copy still holds the old value. */
static void set_field(json_t *out, const struct field *f, const char *name, json_t *value,
                      json_t *parameters)
{
    const char *key = (const char *)f->name.data;
    json_t *before = json_object_getn(out, key, f->name.len);
    json_t *current = json_object_getn(parameters, key, f->name.len);
    bool is_current = span_is(f->name, name);
    if (json_is_null(value))
        return;
    bool wins =
        !before || vault_is_empty_value(before) || (is_current && !vault_is_empty_value(value));
    if (current && !json_is_null(current) && span_starts(f->name, SPAN("token_")))
        wins = is_current;
    if (wins)
        json_object_setn_nocheck(out, key, f->name.len, value);
}

json_t *vault_validate_and_convert_param_types(const char *fields, json_t *parameters,
                                               struct arena *arena, const char **why)
{
    struct field_parser r = { arena, NULL };
    const char *name;
    json_t *given;
    if (fields[0] == '*')
        return json_incref(parameters);
    json_t *out = json_object();
    json_object_foreach(parameters, name, given)
    {
        struct field f;
        bool known = find_field(fields, span_text(name), &f);
        /* Ignore an unknown field if its value is empty.
         *
         * The exception is a value that contains "cas", as in "optoins": {"cas": 0}. That field is
         * a misspelled "options", and ignoring it would drop the write's condition. A top-level
         * "cas": 0 is still ignored, because Terraform sends it with every write. */
        if (!known && vault_is_empty_value(given) && !vault_has_field(given, "cas"))
            continue;
        json_t *value = known ? read_value(&r, &f, given) : NULL;
        if (!value) {
            *why = known ? arena_format(arena, "error converting input for field \"%s\": %s", name,
                                        r.why)
                   : strlen(name) > NAME_QUOTED_MAX
                       ? "the body has a member that is not offered here"
                       : arena_format(arena, "%s is not offered here", name);
            return fail(&r, out, NULL);
        }
        set_field(out, &f, name, value, parameters);
        json_decref(value);
    }
    return out;
}

static json_t *default_of(struct field f)
{
    if (span_is(f.values, "null") || f.type == 'o' || f.type == 'a')
        return json_null();
    return f.type == 's'            ? vault_json_string_from_span(span_cut(&f.values, '|'))
           : f.type == 'b'          ? json_boolean(f.values.len)
           : f.type == 'm'          ? json_object()
           : strchr("idtw", f.type) ? json_integer(0)
                                    : json_array();
}

static bool updates_settings(const struct vault_route *route)
{
    enum vault_op op = route->op;
    return route->access & VAULT_ROLE || op == VAULT_METADATA || op == VAULT_CONFIG ||
           op == VAULT_TRANSIT_CONFIG || op == VAULT_MOUNT_TUNE || op == VAULT_AUTH_TUNE;
}

static bool grants_access(struct span field)
{
    static const char *const names[] = { "token_policies",        "allowed_policies",
                                         "allowed_policies_glob", "orphan",
                                         "deletion_allowed",      "listing_visibility" };
    for (size_t i = 0; i < sizeof(names) / sizeof(*names); i++)
        if (span_is(field, names[i]))
            return true;
    return false;
}

void vault_apply_defaults_for_null_params(const struct vault_route *route, enum vault_method method,
                                          json_t *parameters, json_t *in)
{
    const char *name;
    json_t *given;
    if (!updates_settings(route))
        return;
    json_object_foreach(parameters, name, given)
    {
        struct field f;
        if (!find_field(route->fields, span_text(name), &f))
            continue;
        const char *key = (const char *)f.name.data;
        bool keeps = strchr("dtw", f.type) ||
                     (json_is_null(given) && method != VAULT_PATCH && !grants_access(f.name));
        if (!keeps && !json_object_getn(in, key, f.name.len))
            json_object_setn_new(in, key, f.name.len, default_of(f));
    }
}

#define OLD_NAMES "old_names"

void vault_note_deprecated_fields(const char *fields, json_t *parameters, json_t *record)
{
    json_t *names = json_copy(json_object_get(record, OLD_NAMES));
    names = names ? names : json_object();
    for (struct span rest = span_text(fields); rest.len;) {
        struct field f = next_field(&rest);
        const char *old = (const char *)f.name.data;
        if (!f.alias_of.len)
            continue;
        if (!vault_is_empty_value(json_object_getn(parameters, old, f.name.len)))
            json_object_setn_new(names, old, f.name.len, json_true());
        else if (json_object_getn(parameters, (const char *)f.alias_of.data, f.alias_of.len))
            json_object_deln(names, old, f.name.len);
    }
    json_object_del(record, OLD_NAMES);
    if (json_object_size(names))
        json_object_set(record, OLD_NAMES, names);
    json_decref(names);
}

json_t *vault_copy_record_fields_with_defaults(const char *fields, json_t *record)
{
    json_t *out = json_object();
    for (struct span rest = span_text(fields); rest.len;) {
        struct field f = next_field(&rest);
        const char *name = (const char *)f.name.data;
        struct span stored = f.type ? f.name : f.alias_of;
        json_t *value = json_object_getn(record, (const char *)stored.data, stored.len);
        if (f.type)
            json_object_setn_new(out, name, f.name.len, value ? json_incref(value) : default_of(f));
        else if (json_object_getn(json_object_get(record, OLD_NAMES), name, f.name.len) &&
                 !vault_is_empty_value(value))
            json_object_setn(out, name, f.name.len, value);
    }
    return out;
}

/* ---- parameters ---- */

struct query {
    const char *fields;
    json_t *out;
};

static enum err add_query_param(void *context, struct span name, struct span value)
{
    struct query *q = context;
    struct field f;
    if (find_field(q->fields, name, &f))
        json_object_setn_new(q->out, (const char *)name.data, name.len,
                             vault_json_string_from_span(value));
    return ERR_OK;
}

static bool is_unset(const json_t *value)
{
    return !value || json_is_null(value);
}

/* Moves ?cas= into the options of a write, unless they have their own. Vault ignores the parameter,
 * and so writes although the version differs. Returns false if the write has no such option. */
static bool adopt_cas(const struct http_request *http, bool has_options, json_t *body,
                      struct arena *arena)
{
    struct span cas;
    bool given;
    if (http_query(http->query, "cas", arena, &cas, &given) != ERR_OK || !given || !cas.len)
        return true;
    if (!has_options)
        return false;
    if (is_unset(json_object_get(body, "options")))
        json_object_set_new(body, "options", json_object());
    json_t *options = json_object_get(body, "options");
    if (json_is_object(options) && is_unset(json_object_get(options, "cas")))
        json_object_set_new(options, "cas", vault_json_string_from_span(cas));
    return true;
}

json_t *vault_parse_params(const struct http_request *http, enum vault_method method,
                           const struct vault_route *route, struct arena *arena, const char **why)
{
    /* The parser's error message is never shown, because it could quote a secret. */
    char unused[JSONR_WHY_MAX];
    struct span text = text_without_mark(http_trim(http->body));
    struct query q = { route->fields, NULL };
    bool exact = route->fields[0] == '*' || route->op == VAULT_DATA;
    enum err e = ERR_OK;
    if (method != VAULT_POST && method != VAULT_PATCH) {
        q.out = json_object();
        e = http_query_each(http->query, arena, add_query_param, &q);
    } else if (text.len) {
        e = (exact ? jsonr_read_lossless : jsonr_read)(text, &q.out, unused);
    }
    /* Treat the body `null`, which `vault write -f` sends, as an empty object. */
    if (e == ERR_OK && (!q.out || json_is_null(q.out)))
        q.out = json_object();
    bool has_options = route->op == VAULT_DATA && method != VAULT_DEL;
    bool parsed = e == ERR_OK && json_is_object(q.out);
    if (parsed && (method < VAULT_POST || adopt_cas(http, has_options, q.out, arena)))
        return q.out;
    json_decref(q.out);
    *why = parsed ? "cas applies only to a write of MOUNT/data/PATH in KV version 2"
           : e == ERR_BODY_TOO_LARGE
               ? "error parsing JSON: the body has too many bytes or values; send smaller requests"
               : "error parsing JSON: failed to parse JSON input: the body must be one JSON object";
    return NULL;
}

static bool repeats(const struct vault_route *route, json_t *given, const char *part)
{
    struct span value = jsonr_string_to_span(given);
    if (value.len && value.data[value.len - 1] == '/')
        value.len--;
    return value.len &&
           (route->access & VAULT_FOLDS ? http_is_word(value, part) : span_is(value, part));
}

void vault_drop_params_duplicated_in_url(json_t *parameters, const struct vault_route *route,
                                         const char *mount, const char *name)
{
    static const char *const members[] = { "mount_point", "name", "role_name",
                                           "username",    "path", "prefix" };
    if (route->fields[0] == '*')
        return;
    if (route->engine == VAULT_ENGINE_SYS)
        mount = name;
    else if (span_starts(span_text(mount), SPAN("auth/")))
        mount += strlen("auth/");
    for (size_t i = 0; i < sizeof(members) / sizeof(members[0]); i++) {
        struct field f;
        if (repeats(route, json_object_get(parameters, members[i]), i ? name : mount) &&
            !find_field(route->fields, span_text(members[i]), &f))
            json_object_del(parameters, members[i]);
    }
}
