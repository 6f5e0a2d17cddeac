/* Searches the audit log for /v1/audit. */
#include <stdio.h>
#include "node/audit/audit.h"
#include "api/rest/access/audit.h"
#include "node/rest/rest_int.h"

static void on_search_done(void *context, const struct audit_found *f)
{
    struct call *call = context;
    struct node *n = call->node;
    struct http_answer a;
    char member[20];
    if (!call_release_hold(call))
        return;
    snprintf(member, sizeof(member), "%016llx", (unsigned long long)n->header.member_id);
    rest_respond_audit(call->rest->audit, f->lines, f->more, f->last, span_text(member), &n->turn,
                       &a);
    call_answer_http(call, &a);
}

void audit_log_run_search(struct call *call, const struct reply *reply)
{
    if (reply->err != ERR_OK) {
        call_answer_rest(call, reply);
        return;
    }
    enum err e = audit_start_search(call->node, call->rest->audit, on_search_done, call);
    if (e == ERR_OK)
        call_hold(call);
    else
        call_end(call, e);
}
