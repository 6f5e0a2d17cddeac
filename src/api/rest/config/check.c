/* What is wrong with a write, as an answer; and judging it before it is proposed. */
#include "api/rest/change/change.h"
#include "api/rest/change/transaction.h"
#include "base/check.h"

enum err member_fault(struct config_errors *faults, const char *member, const char *why,
                      struct arena *arena, const char **detail)
{
    struct config_error fault = { .message = span_text(why) };
    struct buf b;
    buf_open(&b, arena->alloc);
    jdoc_pointer_token(span_text(member), &b);
    fault.pointer = arena_copy(arena, buf_all(&b));
    if (!faults->n) {
        buf_format(&b, ": %s", why);
        *detail = arena_text(arena, buf_all(&b));
    }
    buf_close(&b);
    config_error_add(faults, &fault, arena);
    return ERR_BAD_REQUEST;
}

static void fault_write(struct jsonw *w, const struct config_error *f)
{
    const struct {
        const char *name;
        struct span text;
        bool there;
    } members[] = { { "environment", f->environment, f->key.len > 0 },
                    { "key", f->key, f->key.len > 0 },
                    { "pointer", f->pointer, true },
                    { f->by, f->name, f->by != NULL },
                    { "schema_pointer", f->schema_pointer, f->by && f->schema_pointer.data },
                    { "detail", f->message, true } };
    jsonw_object(w);
    for (size_t i = 0; i < sizeof(members) / sizeof(members[0]); i++) {
        if (!members[i].there)
            continue;
        jsonw_put_text(w, members[i].name, members[i].text);
    }
    jsonw_object_end(w);
}

static void faults_write(struct jsonw *w, const struct config_errors *faults)
{
    jsonw_put_array(w, "errors");
    for (size_t i = 0; i < faults->n; i++)
        fault_write(w, &faults->items[i]);
    jsonw_array_end(w);
    jsonw_put_bool_if_set(w, "more", faults->more);
    if (faults->reaches.len)
        jsonw_put_raw(w, "reaches", faults->reaches);
}

void faults_answer(enum err e, const char *detail, const struct config_errors *faults,
                   struct arena *arena, struct http_answer *out)
{
    struct buf b;
    struct jsonw w;
    http_begin_error_response(&w, &b, e, detail, arena);
    faults_write(&w, faults);
    http_finish_error_response(&w, &b, e, detail, arena, out);
}

void rest_refusal(const struct rest_call *call, enum err e, const char *detail, struct arena *arena,
                  struct http_answer *out)
{
    if (call->faults.n)
        faults_answer(e, detail, &call->faults, arena, out);
    else if (!call->flag || !flag_refusal(call->flag, e, detail, arena, out))
        http_build_error(e, detail, arena, out);
}

void rest_respond_unwritten_change(const struct rest_call *call, const struct change_outcome *o,
                                   const struct kv *kv, struct arena *arena,
                                   struct http_answer *out)
{
    CHECK(o->kind != OUTCOME_WRITES);
    if (o->kind == OUTCOME_PLANNED)
        change_plan_answer(call, o->set, kv, arena, out);
    else if (o->kind == OUTCOME_INVALID)
        change_problem(o->set, arena, out);
    else if (o->kind == OUTCOME_RULE_VIOLATED)
        faults_answer(o->err, o->detail, &o->faults, arena, out);
    else if (o->version >= 0)
        http_build_error_with_resource_version(o->err, o->detail, o->version, arena, out);
    else
        http_build_error(o->err, o->detail, arena, out);
    out->rule_violated = o->kind == OUTCOME_RULE_VIOLATED;
}

/* Reports the reach too, for a client that will remove the cause with an earlier request. */
static void refuse_dry_run(const struct rest_call *call, const struct change_outcome *o,
                           const struct kv *kv, struct arena *arena, struct http_answer *out)
{
    struct buf b;
    struct jsonw w;
    http_begin_error_response(&w, &b, o->err, o->detail, arena);
    faults_write(&w, &o->faults);
    if (!o->faults.reaches.len)
        config_write_txn_impact_json(&w, call->world, kv, &call->request.txn, arena);
    http_finish_error_response(&w, &b, o->err, o->detail, arena, out);
}

bool rest_check(struct rest_call *call, const struct kv *kv, struct arena *arena,
                struct http_answer *refusal)
{
    struct request *r = &call->request;
    struct change_outcome o;
    CHECK(call->world);
    if (r->type != REQUEST_TXN && call->dry_run) {
        http_build_error(ERR_NOT_BUILT, "this has no dry run", arena, refusal);
        return false;
    }
    if (r->type != REQUEST_TXN)
        return true;
    call->asked = *r;
    bool dry = call->dry_run || (call->change && call->change->dry_run);
    config_validate_request(call->world, &call->consent, call->change, dry, kv, r, arena,
                            &call->guards, &o);
    if (o.kind == OUTCOME_PLANNED && !call->change)
        dry_answer(call, kv, arena, refusal);
    else if (o.kind == OUTCOME_RULE_VIOLATED && dry && call->change)
        refuse_dry_run(call, &o, kv, arena, refusal);
    else if (o.kind != OUTCOME_WRITES)
        rest_respond_unwritten_change(call, &o, kv, arena, refusal);
    return o.kind == OUTCOME_WRITES;
}

bool rest_again(struct rest_call *call, const struct kv *kv, const struct reply *reply)
{
    if (reply->err != ERR_OK || reply->type != REQUEST_TXN || reply->txn.succeeded)
        return false;
    /* The plan of an environment's or a guard's write has made its first compare. */
    struct kv_txn first = { .compares = call->asked.txn.compares, .n_compares = 1 };
    bool stale_plan =
        (call->route == ROUTE_ENVIRONMENT || call->fields) && !kv_compares_hold(kv, &first);
    if (!stale_plan && kv_compares_hold(kv, &call->guards))
        return false;
    call->request = call->asked;
    return true;
}

void schema_report_write(const struct rest_call *call, const struct kv *kv, struct span text,
                         struct arena *arena, struct jsonw *w)
{
    struct schema_validation_result s;
    schema_validate_existing_configs(call->world, kv, call->key, text, arena, &s);
    jsonw_put_object(w, "values");
    jsonw_put_number(w, "checked", (int64_t)s.looked);
    jsonw_put_number(w, "broken", (int64_t)s.broken);
    jsonw_put_bool(w, "complete", s.complete);
    faults_write(w, &s.faults);
    jsonw_object_end(w);
}
