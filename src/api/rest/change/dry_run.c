/* What a write of one config, schema or guard would do: what differs, which environments inherit
 * it, who hears of it. Nothing is written. */
#include "api/rest/change/change.h"
#include "api/rest/rest_int.h"
#include "api/rest/config/item.h"
#include "base/check.h"

enum { DRY_OPS_MAX = 1000 /* told of a diff */ };

/* The first change of a config, schema or guard: such a request makes no other. */
static const struct kv_op *write_of(const struct request *r)
{
    CHECK(r->type == REQUEST_TXN && r->txn.n_success > 0);
    const struct kv_op *op = &r->txn.success[0];
    CHECK(op->type == KV_OP_PUT || op->type == KV_OP_DELETE);
    return op;
}

static void sides_write(struct jsonw *w, const struct rest_call *call, const struct kv *kv,
                        const struct kv_op *op, const struct kv_version *now, int64_t version,
                        struct arena *arena)
{
    struct change_side from = { .there = now != NULL }, to = { .there = op->type == KV_OP_PUT };
    struct diff_budget budget = { DRY_OPS_MAX, DIFF_RESPONSE_STEPS_MAX };
    if (now) {
        from = (struct change_side){ kv_value(now), now->type, true };
        jsonw_put_object(w, "from");
        config_write_value_and_type_json(w, from.value, from.type);
        jsonw_put_number(w, "version", version);
        jsonw_object_end(w);
    }
    if (to.there) {
        to = (struct change_side){ op->put.value, op->put.type, true };
        jsonw_put_object(w, "to");
        config_write_value_and_type_json(w, to.value, to.type);
        jsonw_object_end(w);
    }
    change_encode_diff_json(w, &from, &to, &budget, arena);
    struct span key = to.there ? op->put.key : op->del.key;
    struct effective sides[] = { { from, .key = key }, { to, .key = key } };
    change_write_effective(w, call->world, kv, sides, &budget, arena);
}

static void heirs_write(struct jsonw *w, const struct rest_call *call, const struct kv *kv,
                        struct arena *arena)
{
    struct environment_names r = environment_list_heirs(kv, call->key, arena);
    jsonw_put_array(w, "inherited_by");
    for (size_t i = 0; i < r.n; i++)
        if (environment_inherits_key(kv, r.items[i], call->environment, call->key, arena))
            jsonw_text(w, r.items[i]);
    jsonw_array_end(w);
}

static void write_config(struct jsonw *w, const struct rest_call *call, const struct kv *kv,
                         struct span key, struct arena *arena)
{
    jsonw_put_text(w, "environment", call->environment);
    jsonw_put_string_if_set(w, "warning", call->warning);
    heirs_write(w, call, kv, arena);
    jsonw_put_number(w, "watchers_here",
                     call->world->watchers ? call->world->watchers(call->world->context, key) : 0);
}

/* The error that the real request gets. */
static enum err not_found_error(const struct rest_call *call)
{
    switch (call->route) {
    case ROUTE_CONFIG:
        return ERR_CONFIG_NOT_FOUND;
    case ROUTE_FLAG:
        return ERR_FLAG_NOT_FOUND;
    case ROUTE_GUARD:
        return ERR_GUARD_NOT_FOUND;
    case ROUTE_SCHEMA:
        return ERR_SCHEMA_NOT_FOUND;
    default:
        return ERR_NOT_FOUND;
    }
}

void dry_answer(const struct rest_call *call, const struct kv *kv, struct arena *arena,
                struct http_answer *out)
{
    const struct kv_op *op = write_of(&call->request);
    bool puts = op->type == KV_OP_PUT;
    struct span key = puts ? op->put.key : op->del.key;
    const struct kv_version *now = kv_get(kv, key, 0);
    int64_t version = !now                       ? 0
                      : call->route == ROUTE_KEY ? rest_key_version(call, now)
                                                 : kv_get_cumulative_version_number(now);
    struct buf b;
    struct jsonw w;
    if (!kv_compares_hold(kv, &call->request.txn) || (!puts && !now)) {
        bool asked = call->has_version || call->must_exist || call->create_only;
        if (asked)
            http_build_error_with_resource_version(ERR_PRECONDITION, VERSION_NOW, version, arena,
                                                   out);
        else
            http_build_error(not_found_error(call), NULL, arena, out);
        return;
    }
    buf_open(&b, arena->alloc);
    jsonw_open(&w, &b);
    jsonw_object(&w);
    jsonw_put_bool(&w, "dry_run", true);
    jsonw_put_text(&w, "key", call->key);
    jsonw_put_text(&w, "change", !puts ? SPAN("removed") : now ? SPAN("changed") : SPAN("added"));
    sides_write(&w, call, kv, op, now, version, arena);
    if (call->route == ROUTE_CONFIG)
        write_config(&w, call, kv, key, arena);
    if (call->route == ROUTE_CONFIG || call->route == ROUTE_ENVIRONMENT)
        config_write_txn_impact_json(&w, call->world, kv, &call->request.txn, arena);
    if (call->route == ROUTE_SCHEMA && puts)
        schema_report_write(call, kv, op->put.value, arena, &w);
    jsonw_object_end(&w);
    http_answer_set_body(out, 200, "application/json", &b, arena);
}
