/* Searches the audit log for /v1/audit. */
#include "node/audit/audit.h"
#include "api/rest/access/audit.h"
#include "core/project/project.h"
#include "core/region/table/table.h"
#include "node/rest/rest_int.h"

struct search {
    struct call *call;
    void (*then)(struct call *call, const struct audit_found *found);
};

static void on_search_done(void *context, const struct audit_found *found)
{
    const struct search s = *(struct search *)context;
    if (call_release_hold(s.call))
        s.then(s.call, found);
}

static bool audits_project(struct call *call)
{
    const struct machine *m = &call->node->machine;
    /* A caller from another region, like one with a certificate, is the connection's user. */
    struct span user =
        call->caller.who ? principal_name(call->caller.who) : login_connection_user(call);
    return user.len &&
           project_may_audit(m->kv, m->auth, user, call->rest->audit->project, &call->arena);
}

void audit_log_run_search(struct call *call, const struct reply *reply,
                          void (*then)(struct call *call, const struct audit_found *found))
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
    const struct regions *regions = call->node->machine.regions;
    if (q->region.len &&
        (!regions_current_table(regions) || !span_equal(q->region, regions_local_name(regions)))) {
        then(call, NULL);
        return;
    }
    struct search *s = ARENA_NEW(&call->arena, struct search);
    *s = (struct search){ call, then };
    enum err e = audit_start_search(call->node, q, on_search_done, s);
    if (e == ERR_OK)
        call_hold(call);
    else
        call_end(call, e);
}
