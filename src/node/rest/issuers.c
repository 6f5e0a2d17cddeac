/* Executes the REST calls about issuers. Every user may list them, because an owner needs their
 * names and audiences. An issuer is stored only after this member has got its keys. */
#include "api/rest/access/issuer.h"
#include "base/format.h"
#include "core/txn/txn.h"
#include "node/identity/issuer/issuer.h"
#include "node/rest/rest_int.h"

struct issuer_call {
    struct call_request request;
    struct call_resource resource;
    struct oidc *trial;
    bool creates;
    const char *detail; /* of a refusal */
};

static enum err fail(struct issuer_call *c, enum err e, const char *detail)
{
    c->detail = detail;
    return e;
}

static enum err list(struct call *call)
{
    struct kv_range_result records = issuer_list(call->node->machine.kv, &call->arena);
    struct issuer_status *all = ARENA_ARRAY(&call->arena, struct issuer_status, records.n + 1);
    struct http_answer a;
    size_t n = 0;
    for (size_t i = 0; i < records.n; i++) {
        if (!issuer_parse_record(records.items[i], &call->arena, &all[n].issuer))
            continue;
        all[n].error = issuer_last_error(call->node, all[n].issuer.name);
        n++;
    }
    issuer_answer_list(all, n, &call->arena, &a);
    call_answer_http(call, &a);
    return ERR_OK;
}

static enum err check_others(struct issuer_call *c, const struct issuer *wanted)
{
    struct node *n = c->request.call->node;
    struct kv_range_result all = issuer_list(n->machine.kv, &n->turn);
    struct issuer other;
    if (c->creates && all.n >= ISSUERS_MAX)
        return fail(c, ERR_ISSUER, "a cluster has at most 64 issuers; remove one first");
    for (size_t i = 0; i < all.n; i++)
        if (issuer_parse_record(all.items[i], &n->turn, &other) &&
            !span_equal(other.name, wanted->name) && span_equal(other.url, wanted->url) &&
            span_equal(other.audience, wanted->audience))
            return fail(c, ERR_ISSUER,
                        arena_format(&c->request.call->arena,
                                     "the issuer %.*s has the same URL and audience; give this one "
                                     "another audience",
                                     SPAN_ARG(other.name)));
    return ERR_OK;
}

static void on_tried(void *request)
{
    call_resume(request);
}

static enum err put(struct issuer_call *c, struct txn *t, struct span key)
{
    struct call *call = c->request.call;
    const struct issuer *wanted = call->rest->issuer;
    const char *why;
    struct buf value;
    enum err e = check_others(c, wanted);
    if (e != ERR_OK)
        return e;
    if (!c->trial && !(c->trial = issuer_trial_start(call->node, wanted, on_tried, &c->request)))
        return ERR_TOO_MANY_REQUESTS;
    if (!issuer_trial_is_over(c->trial, &why)) {
        call_suspend(&c->request, 0);
        return ERR_OK;
    }
    if (why)
        return fail(c, ERR_ISSUER,
                    arena_format(&call->arena, "cannot get the keys of the issuer %.*s: %s",
                                 SPAN_ARG(wanted->name), why));
    buf_open(&value, call->arena.alloc);
    issuer_write(wanted, &value);
    txn_require_no_put_in_prefix(t, call->node->machine.kv,
                                 issuer_store_key(SPAN(""), &call->arena));
    txn_put(t, key, &value);
    return ERR_OK;
}

static enum err change(struct issuer_call *c)
{
    struct call *call = c->request.call;
    struct span key = issuer_store_key(call->rest->issuer->name, &call->arena);
    struct txn t = { .arena = &call->arena };
    enum err e = ERR_OK;
    c->creates = !kv_get(call->node->machine.kv, key, 0);
    if (!call->rest->deletes)
        e = put(c, &t, key);
    else if (c->creates)
        e = fail(c, ERR_NOT_FOUND, "there is no such issuer; see confman issuer list");
    else
        txn_delete(&t, key, SPAN_NONE);
    struct request r = txn_to_request(&t, false);
    if (t.n_ops)
        call_commit(&c->request, &r);
    return e;
}

static void run(struct call_request *request)
{
    enum err e = request->writes ? change(request->context) : list(request->call);
    if (e != ERR_OK)
        call_refuse(request, e);
}

static void committed(struct call_request *request, const struct reply *reply)
{
    const struct issuer_call *c = request->context;
    struct http_answer a;
    (void)reply;
    issuer_answer_done(request->call->rest, c->creates, &request->call->arena, &a);
    call_answer_http(request->call, &a);
}

static void refused(struct call_request *request, enum err e)
{
    const struct issuer_call *c = request->context;
    call_refuse_http(request->call, e,
                     e == ERR_PERMISSION_DENIED && request->writes
                         ? "permission denied: only root can register or remove an issuer"
                         : c->detail);
}

static void gone(struct call_request *request)
{
    const struct issuer_call *c = request->context;
    if (c->trial)
        issuer_trial_end(c->trial);
}

void issuers_handle_rest(struct call *call)
{
    static const struct call_ops ops = {
        .run = run, .committed = committed, .refused = refused, .gone = gone
    };
    struct issuer_call *c = ARENA_NEW(&call->arena, struct issuer_call);
    bool writes = call->rest->route == ROUTE_ISSUER;
    bool strict = writes || call_consistency_needs_read_index(call);
    c->resource = call_acl_resource_for_key(writes ? CALL_ADMIN : CALL_USER,
                                            issuer_store_key(SPAN(""), &call->arena));
    c->request = (struct call_request){ .ops = &ops,
                                        .context = c,
                                        .resources = &c->resource,
                                        .n_resources = 1,
                                        .consistency = strict ? CALL_STRICT : CALL_AVAILABLE,
                                        .writes = writes };
    call_submit(call, &c->request);
}
