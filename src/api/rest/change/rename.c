/* Parses POST /v1/rename. */
#include "api/rest/change/change.h"
#include "base/format.h"

static enum err read_name(const struct jdoc *body, const char *field, struct arena *arena,
                          struct span *out, const char **detail)
{
    enum err e = change_text(body, field, CONFIG_KEY_MAX, arena, out, detail);
    const char *why = e == ERR_OK ? config_key_validation_error(*out) : NULL;
    return why ? http_refuse(detail, ERR_BAD_REQUEST, arena_format(arena, "/%s: %s", field, why))
               : e;
}

enum err rest_parse_rename_request(const struct http_request *http, struct arena *arena,
                                   struct rest_call *call, const char **detail)
{
    static const char *const members[] = { "from", "to", "change_log", NULL };
    struct rename *names = ARENA_NEW(arena, struct rename);
    struct jdoc *body = NULL;
    enum err e = change_parse_query(http, arena, call, detail);
    struct change_set *c = call->change;
    if (e == ERR_OK && (call->names_environment || c->in_parts))
        return http_refuse(detail, ERR_BAD_REQUEST,
                           "a config is renamed in all environments at once, so omit environment "
                           "and parts");
    e = e == ERR_OK ? change_body(arena_copy(arena, http->body), arena, &body, detail) : e;
    e = e == ERR_OK ? change_members(body, members, arena, detail) : e;
    e = e == ERR_OK ? read_name(body, "from", arena, &names->from, detail) : e;
    e = e == ERR_OK ? read_name(body, "to", arena, &names->to, detail) : e;
    e = e == ERR_OK ? change_text(body, "change_log", CHANGE_LOG_MAX, arena, &c->log, detail) : e;
    if (e != ERR_OK)
        return e;
    if (span_equal(names->from, names->to))
        return http_refuse(detail, ERR_BAD_REQUEST, "from and to are the same name");
    c->rename = names;
    c->verb = "Rename";
    c->plan = change_set_plan_rename;
    /* Only a planner's basis notices a value that appears in another environment meanwhile. */
    c->gathers = c->large = call->names_environment = true;
    /* The first read routes the request to the home region. The plan authorizes the other keys. */
    struct kv_op *read = ARENA_NEW(arena, struct kv_op);
    read->type = KV_OP_RANGE;
    read->range.key = config_build_store_key(arena, c->environment, names->from);
    read->range.keys_only = true;
    call->request.type = REQUEST_TXN;
    call->request.txn = (struct kv_txn){ .success = read, .n_success = 1 };
    return ERR_OK;
}
