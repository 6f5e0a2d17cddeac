/* POST /v1/cluster/finalize: ends an upgrade. It tells the leader to raise the cluster version, and
 * answers once that has happened. */
#include "base/format.h"
#include "base/version.h"
#include "node/rest/rest_int.h"

enum { FINALIZE_POLL_MS = 50, FINALIZE_WAIT_MS = 20000 };

struct finalization {
    struct call_request request;
    int64_t until_ms; /* the end of the wait; 0 until the leader has been told */
};

static void respond(struct call_request *request)
{
    struct call *call = request->call;
    const struct finalization *f = request->context;
    struct http_answer a;
    struct jsonw *w = http_begin_json_response(&call->arena);
    jsonw_put_number(w, "level", call->node->machine.level);
    jsonw_put_bool(w, "raised", f->until_ms != 0);
    http_finish_json_response(w, 200, &call->arena, &a);
    call_answer_http(call, &a);
}

/* There is no higher version, but a restart that was interrupted may have left its hold. */
static void remove_hold(struct call_request *request)
{
    struct request r = { .type = REQUEST_DELETE,
                         .auth_revision = REQUEST_BY_NODE,
                         .del.key = SPAN(UPGRADE_KEY) };
    if (kv_get(request->call->node->machine.kv, r.del.key, 0)) {
        call_commit(request, &r);
        return;
    }
    call_audit_no_op_write(request);
    respond(request);
}

static void await_raise(struct call_request *request)
{
    const struct finalization *f = request->context;
    struct node *n = request->call->node;
    if (replica_has_newest_version(n))
        respond(request);
    else if (loop_now_ms(n->loop) < f->until_ms)
        call_suspend(request, FINALIZE_POLL_MS);
    else
        call_refuse_http(request->call, ERR_TIMEOUT,
                         "the cluster version has not risen yet, but will as soon as the leader "
                         "reaches all members; see confman status");
}

static void run(struct call_request *request)
{
    const struct finalization *f = request->context;
    struct call *call = request->call;
    struct node *n = call->node;
    const char *obstacles = replica_name_version_obstacles(n, &call->arena);
    struct request r = { .type = REQUEST_PUT,
                         .auth_revision = REQUEST_BY_NODE,
                         .put.key = SPAN(UPGRADE_KEY) };
    if (f->until_ms) {
        await_raise(request);
    } else if (replica_has_newest_version(n)) {
        remove_hold(request);
    } else if (*obstacles) {
        call_refuse_http(
            call, ERR_UPGRADE_UNFINISHED,
            arena_format(&call->arena,
                         "the cluster version stays %u, because %s; upgrade and start every "
                         "member, or remove it",
                         n->machine.level, obstacles));
    } else {
        r.put.value = span_text(arena_format(&call->arena, UPGRADE_RAISE, n->machine.level));
        call_commit(request, &r);
    }
}

static void committed(struct call_request *request, const struct reply *reply)
{
    struct finalization *f = request->context;
    if (reply->type == REQUEST_DELETE) {
        respond(request);
        return;
    }
    f->until_ms = loop_now_ms(request->call->node->loop) + FINALIZE_WAIT_MS;
    await_raise(request);
}

void finalize_handle_rest(struct call *call)
{
    static const struct call_ops ops = { .run = run, .committed = committed };
    static const struct call_resource root = { .verb = CALL_ADMIN };
    struct finalization *f = ARENA_NEW(&call->arena, struct finalization);
    f->request = (struct call_request){
        .ops = &ops, .context = f, .resources = &root, .n_resources = 1, .writes = true
    };
    call_submit(call, &f->request);
}
