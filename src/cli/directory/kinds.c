/* The table of the object kinds that a directory can define. Each kind says how its values are
 * normalized for comparison and how they are validated. Validation uses the server's own
 * parsers. */
#include "api/rest/rest.h"
#include "base/text.h"
#include "cli/directory/directory_int.h"
#include "cli/dry_run.h"
#include "core/config/guard/text.h"
#include "core/flagset/segment.h"
#include "core/policy/policy.h"
#include "core/schema/schema.h"

/* ---- requests ---- */

static const char *implied_type(struct span json)
{
    uint8_t first = json.data[0];
    return first == '"'                   ? "string"
           : first == 't' || first == 'f' ? "boolean"
           : strchr("n[{", first)         ? "json"
                                          : "number";
}

void directory_write_txn_item_json(struct jsonw *w, const struct object_kind *kind,
                                   struct span name, struct span value, int64_t version,
                                   bool names_type)
{
    struct span environment, key = directory_split_env_and_name(kind, name, &environment);
    const char *type = NULL;
    jsonw_object(w);
    jsonw_put_string(w, "kind", kind->txn_kind ? kind->txn_kind : kind->noun);
    if (kind->scope != SCOPE_CLUSTER)
        jsonw_put_text(w, "environment", environment);
    if (kind->scope != SCOPE_PER_ENVIRONMENT)
        jsonw_put_text(w, "key", key);
    if (!value.len)
        jsonw_put_string(w, "op", "delete");
    else
        jsonw_put_raw(w, "value",
                      kind == KIND(CONFIG) ? directory_split_config_value_and_type(value, &type)
                                           : value);
    if (names_type && !type && value.len && kind == KIND(CONFIG))
        type = implied_type(value);
    jsonw_put_string_if_set(w, "type", type);
    if (version >= 0)
        jsonw_put_number(w, "if_version", version);
    jsonw_object_end(w);
}

const char *directory_object_url_path(const struct object_kind *kind, struct span name,
                                      struct arena *arena)
{
    struct buf b;
    buf_open(&b, &cli_heap);
    buf_text(&b, kind->path);
    percent_encode(name, "", &b);
    return arena_take_text(arena, &b);
}

/* Builds the body that writes one object. A Vault policy is always sent in base64, because Vault's
 * API decodes any text that happens to be valid base64. */
static struct span build_put_body(const struct object_kind *kind, struct span value,
                                  struct arena *arena)
{
    struct buf b;
    if (!kind->body_field || !value.len)
        return value;
    buf_open(&b, &cli_heap);
    buf_format(&b, "{\"%s\":\"", kind->body_field);
    base64_encode(directory_parse_json(value, arena)->text, false, &b);
    buf_text(&b, "\"}");
    return arena_take(arena, &b);
}

struct span directory_clear_fields(const struct object_kind *kind, struct span from, struct span to,
                                   struct arena *arena)
{
    const struct jdoc *old = kind->has_settings ? directory_parse_json(from, arena) : NULL;
    const struct jdoc *now = old ? directory_parse_json(to, arena) : NULL;
    struct buf b;
    if (!jdoc_is(old, JDOC_OBJECT) || !jdoc_is(now, JDOC_OBJECT))
        return to;
    buf_open(&b, &cli_heap);
    buf_span(&b, span_of(to.data, to.len - 1));
    for (const struct jdoc *field = old->items; field < old->items + old->n; field++) {
        if (jdoc_member(now, field->name))
            continue;
        buf_text(&b, b.len > 1 ? "," : "");
        jdoc_write_text(field->name, &b);
        buf_text(&b, ":null");
    }
    buf_u8(&b, '}');
    return arena_take(arena, &b);
}

struct write_request directory_write_request(const struct object_kind *kind, struct span name,
                                             struct span value, struct arena *arena)
{
    if (kind == KIND(MEMBER))
        return directory_member_request(name, value, arena);
    return (struct write_request){ value.len ? "PUT" : "DELETE",
                                   directory_object_url_path(kind, name, arena),
                                   build_put_body(kind, value, arena) };
}

const struct rest_call *directory_validate_put_request_locally(const char *path, struct span body,
                                                               struct arena *arena,
                                                               struct directory_error *error)
{
    struct http_request *http = ARENA_NEW(arena, struct http_request);
    struct rest_call *call = ARENA_NEW(arena, struct rest_call);
    const char *detail = NULL;
    *http = (struct http_request){ .method = SPAN("PUT"), .path = span_text(path), .body = body };
    enum err e = rest_parse_request(http, arena, call, &detail);
    if (e == ERR_OK)
        return call;
    error->message = detail ? detail : err_native_text(e);
    return NULL;
}

/* ---- configs; the wrappers {"$bytes": ...} and {"$json": ...} specify a value's type ---- */

static bool is_type_marker(struct span name)
{
    return span_is(name, "$bytes") || span_is(name, "$json");
}

struct span directory_comparable_json(const struct jdoc *value, struct span type,
                                      struct arena *arena)
{
    struct span text = jdoc_serialize(value, arena);
    bool ambiguous =
        value->type == JDOC_OBJECT
            ? value->n && is_type_marker(value->items[0].name)
            : span_is(type, "json") && value->type != JDOC_ARRAY && value->type != JDOC_NULL;
    if (span_is(type, "bytes"))
        return ARENA_JOIN(arena, SPAN("{\"$bytes\":"), text, SPAN("}"));
    return ambiguous ? ARENA_JOIN(arena, SPAN("{\"$json\":"), text, SPAN("}")) : text;
}

struct span directory_split_config_value_and_type(struct span normalized, const char **type)
{
    *type = span_starts(normalized, SPAN("{\"$bytes\":"))  ? "bytes"
            : span_starts(normalized, SPAN("{\"$json\":")) ? "json"
                                                           : NULL;
    normalized.len -= *type != NULL;
    return span_from(normalized, *type ? strlen("{\"$\":") + strlen(*type) : 0);
}

static struct span normalize_config(const struct jdoc *value, struct arena *arena,
                                    struct directory_error *defect)
{
    struct buf b;
    if (value->type != JDOC_OBJECT || value->n != 1 || !is_type_marker(value->items[0].name))
        return directory_comparable_json(value, SPAN_NONE, arena);
    value = &value->items[0];
    if (span_is(value->name, "$json"))
        return directory_comparable_json(value, SPAN("json"), arena);
    buf_open(&b, &cli_heap);
    if (value->type != JDOC_STRING || !base64_decode(value->text, false, &b))
        defect->message = "$bytes must be a string in base64";
    struct jdoc text = { .type = JDOC_STRING, .text = arena_take(arena, &b) };
    /* Treat valid UTF-8 as a string, because the server returns it as one. */
    if (utf8_valid(text.text))
        return directory_comparable_json(&text, SPAN_NONE, arena);
    buf_open(&b, &cli_heap);
    base64_encode(text.text, false, &b);
    text.text = arena_take(arena, &b);
    return directory_comparable_json(&text, SPAN("bytes"), arena);
}

/* ---- the other kinds ---- */

static struct span normalize_environment(const struct jdoc *value, struct arena *arena,
                                         struct directory_error *defect)
{
    struct environment_record record = { 0 };
    if (value->type != JDOC_NULL)
        defect->message = environment_update_record(value, &record);
    for (uint32_t i = 0; value->type == JDOC_OBJECT && !defect->pointer.len && i < value->n; i++)
        if (environment_update_field(&value->items[i], &record))
            defect->pointer = ARENA_JOIN(arena, SPAN("/"), value->items[i].name);
    return environment_encode_record(record, arena);
}

/* A field that is null is not stored. */
static struct span normalize_guard(const struct jdoc *value, struct arena *arena,
                                   struct directory_error *defect)
{
    struct jdoc rest = *value;
    (void)defect;
    if (value->type == JDOC_OBJECT) {
        rest = (struct jdoc){ .type = JDOC_OBJECT,
                              .items = ARENA_ARRAY(arena, struct jdoc, value->n + 1) };
        for (uint32_t i = 0; i < value->n; i++)
            if (value->items[i].type != JDOC_NULL)
                rest.items[rest.n++] = value->items[i];
    }
    return jdoc_serialize(&rest, arena);
}

struct span directory_encode_quota_limits(const struct jdoc *quota, struct arena *arena)
{
    static const char *const limits[] = { "max_keys", "max_bytes", "rate", "burst" };
    struct buf b;
    struct jsonw w = { .out = &b };
    buf_open(&b, &cli_heap);
    jsonw_object(&w);
    for (size_t i = 0; i < sizeof(limits) / sizeof(*limits); i++)
        jsonw_put_number_if_set(&w, limits[i], jdoc_get_uint(quota, limits[i], 0));
    jsonw_object_end(&w);
    return arena_take(arena, &b);
}

static struct span normalize_quota(const struct jdoc *value, struct arena *arena,
                                   struct directory_error *defect)
{
    (void)directory_validate_put_request_locally("/v1/quotas/prefix/p",
                                                 jdoc_serialize(value, arena), arena, defect);
    return directory_encode_quota_limits(value, arena);
}

static void check_txn_item(const struct managed_object *x, struct arena *arena,
                           struct directory_error *defect)
{
    struct change_set *set = ARENA_NEW(arena, struct change_set);
    struct buf b;
    struct jsonw w = { .out = &b };
    buf_open(&b, &cli_heap);
    jsonw_array(&w);
    directory_write_txn_item_json(&w, x->kind, x->name, x->value, -1, false);
    jsonw_array_end(&w);
    change_set_init(set, arena);
    set->environment = SPAN("default");
    set->list_at = "";
    set->list = directory_parse_json(arena_take(arena, &b), arena);
    if (set->list)
        change_set_parse_items(set, arena);
    defect->message = !set->list      ? "the value is nested too deeply"
                      : set->n_faults ? set->faults[0].detail
                                      : NULL;
}

static void check_put(const struct managed_object *x, struct arena *arena,
                      struct directory_error *defect)
{
    (void)directory_validate_put_request_locally(directory_object_url_path(x->kind, x->name, arena),
                                                 x->value, arena, defect);
}

static void check_schema(const struct managed_object *x, struct arena *arena,
                         struct directory_error *defect)
{
    struct schema_report report = { .arena = arena };
    struct schema *compiled = NULL;
    enum err e = schema_compile(x->value, &schema_usual, &cli_heap, &compiled, &report);
    if (e == ERR_OK) {
        schema_free(compiled);
        check_put(x, arena, defect);
    } else if (report.n) {
        *defect = (struct directory_error){ arena_text(arena, report.items[0].message),
                                            report.items[0].pointer };
    } else {
        defect->message = err_native_text(e);
    }
}

static void check_guard(const struct managed_object *x, struct arena *arena,
                        struct directory_error *defect)
{
    defect->message = guard_find_first_error_in_definition(x->value, arena, &defect->pointer);
    if (!defect->message)
        check_put(x, arena, defect);
}

static bool is_policy_name(struct span name)
{
    for (size_t i = 0; i < name.len; i++) {
        uint8_t c = name.data[i];
        if (c < 0x20 || c == 0x7f || c == ',' || (c >= 'A' && c <= 'Z'))
            return false;
    }
    return name.len && name.len <= 128 && !span_is(name, "root");
}

static void check_policy(const struct managed_object *x, struct arena *arena,
                         struct directory_error *defect)
{
    const struct jdoc *text = directory_parse_json(x->value, arena);
    char *why = arena_alloc(arena, POLICY_WHY_MAX);
    if (!is_policy_name(x->name)) {
        defect->message = "the name must have 1 to 128 bytes without capital letters, commas and "
                          "control characters, and must not be root";
    } else if (!jdoc_is(text, JDOC_STRING) || !text->text.len) {
        defect->message = "must be the text of the policy, in HCL or JSON";
    } else {
        json_t *parsed = policy_parse_acl(text->text, why);
        defect->message = parsed ? NULL : why;
        json_decref(parsed);
    }
}

/* ---- the table of object kinds ---- */

struct span directory_stored_key(const struct object_kind *kind, struct span name,
                                 struct arena *arena)
{
    return ARENA_JOIN(arena, span_text(kind->stored), name,
                      span_text(kind->suffix ? kind->suffix : ""));
}

/* Each kind of object has a phase, which orders the writes of `confman apply`. Schemas come first,
 * because the new values must satisfy the new schemas. Guards and quotas come after the values, so
 * that the writes are checked against the guards and quotas that were in force at the start. So do
 * projects, because they bring a guard and rules of their own. The kinds that /v1/txn supports have
 * adjacent phases, so that they can share a transaction. Among those kinds, order.c may depart from
 * the order of the phases. */

/* clang-format off */
const struct object_kind directory_kinds[KIND_COUNT] = {
    [KIND_ENVIRONMENT] = { "environments", "environment", SCOPE_CLUSTER, 1, 8,
        .txn_kind = "environment", .stored = "confman/env/", .versioned = true,
        .has_settings = true,
        .read = directory_fetch_objects_from_raw_keys, .normalize = normalize_environment,
        .check = check_txn_item },
    [KIND_CONFIG] = { "configs", "config", SCOPE_IN_ENVIRONMENT, 6, 7,
        .txn_kind = "config", .versioned = true, .rolls_out = true,
        .read = directory_fetch_configs, .normalize = normalize_config, .check = check_txn_item },
    [KIND_FLAG] = { "flags", "flag", SCOPE_IN_ENVIRONMENT, 3, 4,
        .txn_kind = "flag", .stored = "confman/flag/", .versioned = true, .rolls_out = true,
        .read = directory_fetch_objects_from_raw_keys, .check = check_txn_item },
    [KIND_SEGMENT] = { "segments", "segment", SCOPE_IN_ENVIRONMENT, 2, 5,
        .txn_kind = "segment", .stored = "confman/flag/", .suffix = SEGMENT_SUFFIX,
        .versioned = true, .read = directory_fetch_objects_from_raw_keys, .check = check_txn_item },
    [KIND_SHARED_RULES] = { "shared_rules", "shared rules", SCOPE_PER_ENVIRONMENT, 2, 5,
        .txn_kind = "flagset", .stored = "confman/flagset/", .versioned = true,
        .read = directory_fetch_objects_from_raw_keys, .check = check_txn_item },
    [KIND_SCHEMA] = { "schemas", "schema", SCOPE_CLUSTER, 0, 0,
        .path = "/v1/schemas/", .dry_run_prefix = "", .stored = "confman/schema/",
        .versioned = true, .read = directory_fetch_objects_from_raw_keys, .check = check_schema },
    [KIND_GUARD] = { "guards", "guard", SCOPE_CLUSTER, 9, 10,
        .path = "/v1/guards/", .dry_run_prefix = "", .stored = "confman/guard/",
        .versioned = true, .has_settings = true, .read = directory_fetch_objects_from_raw_keys,
        .normalize = normalize_guard, .check = check_guard },
    [KIND_ROLE] = { "roles", "role", SCOPE_CLUSTER, 11, 12,
        .path = "/v1/roles/", .dry_run_prefix = DRY_RUN_PATH_PREFIX,
        .read = directory_fetch_roles, .normalize = directory_parse_role_to_canonical_json,
        .check = check_put },
    [KIND_POLICY] = { "policies", "policy", SCOPE_CLUSTER, 11, 12,
        .path = "/v1/vault/sys/policies/acl/", .body_field = "policy",
        .stored = "confman/policy/", .permanent = "default",
        .read = directory_fetch_objects_from_raw_keys, .check = check_policy },
    [KIND_PREFIX_QUOTA] = { "prefix_quotas", "prefix quota", SCOPE_CLUSTER, 14, 13,
        .path = "/v1/quotas/prefix/", .dry_run_prefix = DRY_RUN_PATH_PREFIX, .has_settings = true,
        .read = directory_fetch_quotas, .normalize = normalize_quota, .check = check_put },
    [KIND_USER_QUOTA] = { "user_quotas", "user quota", SCOPE_CLUSTER, 14, 13,
        .path = "/v1/quotas/user/", .dry_run_prefix = DRY_RUN_PATH_PREFIX, .has_settings = true,
        .read = directory_fetch_quotas, .normalize = normalize_quota, .check = check_put },
    [KIND_PROJECT] = { "projects", "project", SCOPE_CLUSTER, 15, 19,
        .path = "/v1/projects/", .dry_run_prefix = DRY_RUN_PATH_PREFIX, .has_settings = true,
        .read = directory_fetch_projects, .normalize = directory_normalize_project,
        .check = check_put },
    /* directory_member_rank spreads the members over three phases. */
    [KIND_MEMBER] = { "members", "member", SCOPE_CLUSTER, 16, 16,
        .dry_run_prefix = DRY_RUN_PATH_PREFIX,
        .read = directory_fetch_members, .check = directory_check_member },
};
/* clang-format on */

const struct object_kind *directory_find_object_kind(struct span section)
{
    for (const struct object_kind *k = directory_kinds; k < directory_kinds + KIND_COUNT; k++)
        if (span_is(section, k->section))
            return k;
    return NULL;
}
