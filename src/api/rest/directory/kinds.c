/* The table of the object kinds that a directory can define. Each kind says how its values are
 * normalized for comparison, and which of its route's parsers checks them. */
#include "api/rest/directory/directory_int.h"
#include "core/config/guard/text.h"
#include "core/flagset/segment.h"
#include "core/policy/policy.h"
#include "core/schema/schema.h"

/* ---- requests ---- */

const char *directory_url_path(const struct object_kind *kind, struct span name,
                               struct arena *arena)
{
    struct buf b;
    buf_open(&b, arena->alloc);
    buf_text(&b, kind->path);
    percent_encode(name, "", &b);
    return arena_take_text(arena, &b);
}

const struct rest_call *directory_parse_put(const char *path, struct span body, struct arena *arena,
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

struct span directory_normalize_config(const struct jdoc *value, struct span type,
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

static struct span normalize_config(const struct jdoc *value, struct arena *arena,
                                    struct directory_error *defect)
{
    struct buf b;
    if (value->type != JDOC_OBJECT || value->n != 1 || !is_type_marker(value->items[0].name))
        return directory_normalize_config(value, SPAN_NONE, arena);
    value = &value->items[0];
    if (span_is(value->name, "$json"))
        return directory_normalize_config(value, SPAN("json"), arena);
    buf_open(&b, arena->alloc);
    if (value->type != JDOC_STRING || !base64_decode(value->text, false, &b))
        defect->message = "$bytes must be a string in base64";
    struct jdoc text = { .type = JDOC_STRING, .text = arena_take(arena, &b) };
    /* Treat valid UTF-8 as a string, because the server returns it as one. */
    if (utf8_valid(text.text))
        return directory_normalize_config(&text, SPAN_NONE, arena);
    buf_open(&b, arena->alloc);
    base64_encode(text.text, false, &b);
    text.text = arena_take(arena, &b);
    return directory_normalize_config(&text, SPAN("bytes"), arena);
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

struct span directory_encode_quota(const struct limit_rule *rule, bool with_zeros,
                                   struct arena *arena)
{
    static const char *const names[] = { "max_keys", "max_bytes", "rate", "burst" };
    const int64_t limits[] = { rule->keys_max, rule->bytes_max, rule->rate, rule->burst };
    struct buf b;
    struct jsonw w = { .out = &b };
    buf_open(&b, arena->alloc);
    jsonw_object(&w);
    for (size_t i = 0; i < sizeof(limits) / sizeof(*limits); i++)
        if (limits[i] || with_zeros)
            jsonw_put_number(&w, names[i], limits[i]);
    jsonw_object_end(&w);
    return arena_take(arena, &b);
}

static struct span normalize_quota(const struct jdoc *value, struct arena *arena,
                                   struct directory_error *defect)
{
    const struct rest_call *call =
        directory_parse_put("/v1/quotas/prefix/p", jdoc_serialize(value, arena), arena, defect);
    return call ? directory_encode_quota(&call->request.limit, false, arena) : SPAN_NONE;
}

struct span directory_encode_project(const struct project *p, struct arena *arena)
{
    struct buf b;
    struct jsonw w = { .out = &b };
    buf_open(&b, arena->alloc);
    jsonw_object(&w);
    project_write_fields(&w, p);
    jsonw_object_end(&w);
    return arena_take(arena, &b);
}

/* Fills in the defaults, so that a field that is removed from a file returns to its default. */
static struct span normalize_project(const struct jdoc *value, struct arena *arena,
                                     struct directory_error *defect)
{
    struct project p;
    /* The route accepts an owner, but does not return it. */
    if (jdoc_get(value, "owner"))
        defect->message = "/owner: list the owner under members, as in \"shop/ann: owner\"";
    else if (directory_parse_put(directory_url_path(KIND(PROJECT), value->name, arena),
                                 jdoc_serialize(value, arena), arena, defect) &&
             !(defect->message = project_parse_new(value->name, value, arena, &p)) &&
             !(defect->message = project_error(&p, arena)))
        return directory_encode_project(&p, arena);
    return SPAN_NONE;
}

static bool is_member_role(struct span word)
{
    for (int kind = PROJECT_VIEWER; kind <= PROJECT_OWNER; kind++)
        if (span_is(word, project_role_words[kind]))
            return true;
    return false;
}

static struct span normalize_member(const struct jdoc *value, struct arena *arena,
                                    struct directory_error *defect)
{
    struct span user = value->name, project = span_cut(&user, '/');
    if (!user.len || project_name_error(project))
        defect->message = "the name must be PROJECT/USER";
    else if (value->type != JDOC_STRING || !is_member_role(value->text))
        defect->message = "the role must be viewer, auditor, developer, approver or owner";
    return jdoc_serialize(value, arena);
}

static void check_put(const struct managed_object *x, struct arena *arena,
                      struct directory_error *defect)
{
    (void)directory_parse_put(directory_url_path(x->kind, x->name, arena), x->after, arena, defect);
}

static void check_rule_name(const struct managed_object *x, struct arena *arena,
                            struct directory_error *defect)
{
    defect->message = rule_name_error(x->name);
    if (!defect->message)
        check_put(x, arena, defect);
}

static void check_schema(const struct managed_object *x, struct arena *arena,
                         struct directory_error *defect)
{
    struct schema_report report = { .arena = arena };
    struct schema *compiled = NULL;
    enum err e = schema_compile(x->after, &schema_usual, arena->alloc, &compiled, &report);
    if (e == ERR_OK) {
        schema_free(compiled);
        check_rule_name(x, arena, defect);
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
    defect->message = guard_find_first_error_in_definition(x->after, arena, &defect->pointer);
    if (!defect->message)
        check_rule_name(x, arena, defect);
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
    const struct jdoc *text = x->node;
    char *why = arena_alloc(arena, POLICY_WHY_MAX);
    if (!is_policy_name(x->name)) {
        defect->message = "the name must have 1 to 128 bytes without capital letters, commas and "
                          "control characters, and must not be root";
    } else if (!jdoc_is(text, JDOC_STRING) || !text->text.len) {
        defect->message = "must be the text of the policy, in HCL or JSON";
    } else {
        json_t *parsed = policy_check_total_size_of_block_labels(text->text, why)
                             ? policy_parse_acl(text->text, why)
                             : NULL;
        defect->message = parsed ? NULL : why;
        json_decref(parsed);
    }
}

/* ---- the table of object kinds ---- */

/* clang-format off */
const struct object_kind directory_kinds[KIND_COUNT] = {
    [KIND_ENVIRONMENT] = { "environments", "environment", SCOPE_CLUSTER, "environment",
        .stored = "confman/env/", .has_settings = true, .normalize = normalize_environment },
    [KIND_CONFIG] = { "configs", "config", SCOPE_IN_ENVIRONMENT, "config",
        .stored = "confman/config/", .rolls_out = true, .normalize = normalize_config },
    [KIND_FLAG] = { "flags", "flag", SCOPE_IN_ENVIRONMENT, "flag",
        .stored = "confman/flag/", .rolls_out = true },
    [KIND_SEGMENT] = { "segments", "segment", SCOPE_IN_ENVIRONMENT, "segment",
        .stored = "confman/flag/", .suffix = SEGMENT_SUFFIX },
    [KIND_SHARED_RULES] = { "shared_rules", "shared rules", SCOPE_PER_ENVIRONMENT, "flagset",
        .stored = "confman/flagset/" },
    [KIND_SCHEMA] = { "schemas", "schema", SCOPE_CLUSTER, "schema", "/v1/schemas/",
        .stored = "confman/schema/", .check = check_schema },
    [KIND_GUARD] = { "guards", "guard", SCOPE_CLUSTER, NULL, "/v1/guards/",
        .stored = "confman/guard/", .has_settings = true, .normalize = normalize_guard,
        .check = check_guard },
    [KIND_ROLE] = { "roles", "role", SCOPE_CLUSTER, NULL, "/v1/roles/",
        .normalize = directory_normalize_role, .check = check_put },
    [KIND_POLICY] = { "policies", "policy", SCOPE_CLUSTER,
        .stored = "confman/policy/", .check = check_policy },
    [KIND_PREFIX_QUOTA] = { "prefix_quotas", "prefix quota", SCOPE_CLUSTER, NULL,
        "/v1/quotas/prefix/", .has_settings = true, .normalize = normalize_quota,
        .check = check_put },
    [KIND_USER_QUOTA] = { "user_quotas", "user quota", SCOPE_CLUSTER, NULL, "/v1/quotas/user/",
        .has_settings = true, .normalize = normalize_quota, .check = check_put },
    [KIND_PROJECT] = { "projects", "project", SCOPE_CLUSTER, NULL, "/v1/projects/",
        .stored = "confman/project/", .has_settings = true, .normalize = normalize_project },
    [KIND_MEMBER] = { "members", "member", SCOPE_CLUSTER, .normalize = normalize_member },
};
/* clang-format on */

const struct object_kind *directory_find_kind(struct span section)
{
    for (const struct object_kind *k = directory_kinds; k < directory_kinds + KIND_COUNT; k++)
        if (span_is(section, k->section))
            return k;
    return NULL;
}
