/* Executes the REST calls about directories. Any user may make them, because each object's
 * permissions decide what the caller sees and records. */
#include "api/rest/change/directory.h"
#include "node/rest/rest_int.h"

static void committed(struct call_request *request, const struct reply *reply)
{
    (void)reply;
    call_answer_http(request->call, request->context);
}

static void run(struct call_request *request)
{
    struct call *call = request->call;
    struct request *r = &call->rest->request;
    const char *detail = NULL;
    *r = (struct request){ .type = REQUEST_TXN, .auth_revision = REQUEST_BY_NODE };
    enum err e = rest_run_directory_request(call->rest, call->node->machine.kv, request->user,
                                            &call->arena, request->context, &detail);
    call->rest->warning = e == ERR_OK ? NULL : detail;
    if (e != ERR_OK) {
        call_refuse(request, e);
    } else if (r->txn.n_success) {
        call_commit(request, r);
    } else {
        if (request->writes)
            call_audit_no_op_write(request);
        committed(request, NULL);
    }
}

static void refused(struct call_request *request, enum err e)
{
    call_refuse_http(request->call, e, request->call->rest->warning);
}

void directories_handle_rest(struct call *call)
{
    static const struct call_ops ops = { .run = run, .committed = committed, .refused = refused };
    struct call_resource *any_user = ARENA_NEW(&call->arena, struct call_resource);
    struct call_request *request = ARENA_NEW(&call->arena, struct call_request);
    *any_user = call_acl_resource_for_key(CALL_USER, keys_prefix(KEYS_DIRECTORY));
    *request = (struct call_request){ .ops = &ops,
                                      .context = ARENA_NEW(&call->arena, struct http_answer),
                                      .resources = any_user,
                                      .n_resources = 1,
                                      .consistency = CALL_STRICT,
                                      .writes = call->rest->writes };
    call_submit(call, request);
}
