/* Several keys that change as one: /v1/txn, rollback, import and drafts. */
#include "base/check.h"
#include "node/rest/rest_int.h"

enum { TRIES_MAX = 5 };

/* Who asks is looked at anew: rights may have been taken since. */
static enum err permitted(struct call *call, struct request *r)
{
    struct node *n = call->node;
    enum err e = login_of(call, r);
    if (e == ERR_OK)
        e = rest_author(call->rest, r->author);
    if (e == ERR_OK)
        e = request_check(r, &n->turn);
    if (e == ERR_OK)
        e = machine_permits(&n->machine, r);
    return e == ERR_OK ? admit_request(call, r) : e;
}

void transaction_plan(struct call *call)
{
    struct node *n = call->node;
    struct rest_call *rest = call->rest;
    struct http_answer a;
    bool writes;
    if (rest->change->services)
        parts_of_rest(n, REST_SERVICES)->plans(call);
    rest_change(rest, n->machine.kv, &call->arena, &a, &writes);
    if (rest->change->large) {
        large_begin(call);
        return;
    }
    if (!writes) {
        n->metrics.requests_refused += a.status >= 400;
        call_answer_http(call, &a);
        return;
    }
    call->changing++;
    struct request r = rest->request;
    enum err e = permitted(call, &r);
    if (e == ERR_OK) {
        rest->request = r;
        if (call_check(call))
            call_propose(call, &rest->request);
        return;
    }
    /* For a dry run as a draft, the check asks for the right to propose instead. */
    if (e == ERR_PERMISSION_DENIED && rest->consent.as_draft && !call_check(call))
        return;
    audit_refused(call, &r, e);
    call_end(call, e);
}

static void replied(struct call *call, const struct reply *reply)
{
    struct node *n = call->node;
    struct http_answer a;
    CHECK(call->rest->change);
    if (reply->err != ERR_OK) {
        call_answer_rest(call, reply);
    } else if (!call->changing) {
        transaction_plan(call);
    } else if (reply->txn.succeeded) {
        n->metrics.changes_written++;
        rest_changed(call->rest, n->machine.kv, reply, &call->arena, &a);
        call_answer_http(call, &a);
    } else if (call->changing < TRIES_MAX) {
        n->metrics.changes_repeated++;
        transaction_plan(call);
    } else {
        call_end(call, ERR_CONFLICT);
    }
}

const struct work_ops transaction_door = { .read = call_read, .replied = replied };
