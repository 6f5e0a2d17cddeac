/* Would a value be taken by a schema? Both come with the request, neither is stored. */
#include "api/rest/change/change.h"
#include "api/rest/rest_int.h"
#include "base/check.h"

struct trial {
    struct span schema, value;
    uint8_t type; /* enum kv_type */
};

static enum err read_members(const struct jdoc *body, struct arena *arena, struct rest_call *call,
                             const char **detail)
{
    struct trial *t = call->trial;
    const char *member, *why;
    bool object = jdoc_is(body, JDOC_OBJECT);
    const struct jdoc *schema = object ? jdoc_get(body, "schema") : NULL;
    const struct jdoc *value = object ? jdoc_get(body, "value") : NULL;
    *detail = "the body is {\"schema\": ..., \"value\": ...}, with \"type\" or without";
    const struct jdoc *type = object ? jdoc_get(body, "type") : NULL;
    if (!schema || !value || body->n > (type ? 3 : 2))
        return ERR_BAD_REQUEST;
    t->schema = jdoc_serialize(schema, arena);
    if (config_value_from_json(value, type, arena, &t->value, &t->type, &member, &why))
        return ERR_OK;
    return member_fault(&call->faults, member, why, arena, detail);
}

enum err trial_read(struct span text, struct arena *arena, struct rest_call *call,
                    const char **detail)
{
    struct jdoc *body;
    struct jdoc_fault fault = { .why = "it is too large" };
    call->trial = ARENA_NEW(arena, struct trial);
    enum err e = jdoc_read(text, arena, &body, &fault);
    *detail = fault.why;
    return e == ERR_OK ? read_members(body, arena, call, detail) : e;
}

static void tell(enum err e, const struct schema_report *report, const char *detail,
                 struct span name, struct arena *arena, struct http_answer *out)
{
    struct config_errors faults = { .more = report->more };
    for (size_t i = 0; i < report->n; i++) {
        struct config_error f = { .by = e == ERR_SCHEMA_INVALID ? NULL : "schema",
                                  .name = name,
                                  .pointer = report->items[i].pointer,
                                  .schema_pointer = report->items[i].schema_pointer,
                                  .message = report->items[i].message };
        config_error_add(&faults, &f, arena);
    }
    faults_answer(e, detail, &faults, arena, out);
}

void trial_answer(const struct rest_call *call, struct arena *arena, struct http_answer *out)
{
    const struct trial *t = call->trial;
    struct schema_report *report = ARENA_NEW(arena, struct schema_report);
    struct jdoc *tree;
    struct jdoc_fault fault;
    report->arena = arena;
    enum err e = schemas_validate_definition(call->world->schemas, t->schema, report);
    if (e != ERR_OK) {
        tell(e, report, err_native_text(e), call->key, arena, out);
        return;
    }
    e = config_value_parse(t->value, t->type, arena, &tree, &fault);
    if (e != ERR_OK) { /* The stored form can be longer than the request's: it escapes DEL. */
        http_build_error(e, "/value: is larger than 8 MiB as it would be stored", arena, out);
        return;
    }
    *report = (struct schema_report){ .arena = arena };
    struct schema *schema = schemas_compile_uncached(call->world->schemas, t->schema);
    CHECK(schema);
    e = schema_validate(schema, tree, report);
    schema_free(schema);
    if (e != ERR_OK) {
        tell(e, report, err_native_text(e), call->key, arena, out);
        return;
    }
    struct jsonw *w = http_begin_json_response(arena);
    jsonw_put_bool(w, "valid", true);
    http_finish_json_response(w, 200, arena, out);
}
