/* Searches the audit log for /v1/audit. */
#include <stdio.h>
#include "node/audit/audit.h"
#include "api/rest/access/audit.h"
#include "core/project/project.h"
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
    rest_respond_audit(call->rest->audit, f, span_text(member), replica_members(n)->n, &n->turn,
                       &a);
    call_answer_http(call, &a);
}

static bool audits_project(struct call *call)
{
    const struct machine *m = &call->node->machine;
    return call->caller.who && project_may_audit(m->kv, m->auth, principal_name(call->caller.who),
                                                 call->rest->audit->project, &call->arena);
}

void audit_log_run_search(struct call *call, const struct reply *reply)
{
    struct audit_query *q = call->rest->audit;
    /* A member's search is authorized and rate-limited as a read of the project's record. */
    if (reply->err == ERR_PERMISSION_DENIED && !q->as_owner && audits_project(call)) {
        q->as_owner = true;
        call->rest->request.range =
            (struct kv_range){ .key = project_record_key(q->project, &call->arena) };
        call_send_rest_to_store(call);
        return;
    }
    if (reply->err != ERR_OK) {
        call_answer_rest(call, reply);
        return;
    }
    enum err e = audit_start_search(call->node, q, on_search_done, call);
    if (e == ERR_OK)
        call_hold(call);
    else
        call_end(call, e);
}
