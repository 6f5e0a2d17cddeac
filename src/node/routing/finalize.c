/* POST /v1/cluster/finalize: ends an upgrade. It tells the leader to raise the cluster version, and
 * answers once that has happened.
 *
 * The home region goes last. Its new records reach all regions, and would end their way back. */
#include "base/format.h"
#include "base/version.h"
#include "node/routing/routing_int.h"
#include "wire/jdoc/jdoc.h"

enum { FINALIZE_POLL_MS = 50, FINALIZE_WAIT_MS = 20000 };

struct finalization {
    struct call_request request;
    size_t n_asked;    /* index in the region table */
    struct span asked; /* the region whose answer is awaited */
    int64_t until_ms;  /* the end of the wait; 0 until the leader has been told */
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
    if (replica_is_newest_version(n->machine.level))
        respond(request);
    else if (loop_now_ms(n->loop) < f->until_ms)
        call_suspend(request, FINALIZE_POLL_MS);
    else
        call_refuse_http(request->call, ERR_TIMEOUT,
                         "the cluster version has not risen yet, but will as soon as the leader "
                         "reaches all members; see confman status");
}

static void on_region_status(struct routing_call_state *x)
{
    struct call *call = x->call;
    struct call_request *request = call_get_running_request(call);
    const struct finalization *f = request->context;
    struct jdoc *status;
    struct jdoc_fault fault;
    bool answered = forward_step_succeeded(x) &&
                    jdoc_read_large(x->answer->body, &call->arena, &status, &fault) == ERR_OK;
    x->answerer = SPAN_NONE;
    x->session = (struct session_tokens){ 0 };
    if (answered && replica_is_newest_version((uint64_t)jdoc_get_uint(status, "level", 0)))
        call_resume(request);
    else
        call_refuse_http(call, ERR_UPGRADE_UNFINISHED,
                         arena_format(&call->arena,
                                      "the home region is finalized last, and region %.*s %s",
                                      SPAN_ARG(f->asked),
                                      answered ? "is not; run confman cluster finalize there"
                                               : "does not answer; start it, or remove it"));
}

/* In the home region, asks the next region for its version. Returns false if none is left. A test
 * copy reaches no region, and its records reach none either. */
static bool ask_next_region(struct call *call, struct finalization *f)
{
    const struct regions *regions = call->node->machine.regions;
    const struct region_table *t = regions_current_table(regions);
    if (!t || !replica_is_in_config_home_region(call->node) || node_is_copy(call->node))
        return false;
    while (f->n_asked < t->n_regions) {
        f->asked = arena_copy(&call->arena, t->regions[f->n_asked++].name);
        if (!span_equal(f->asked, regions_local_name(regions))) {
            forward_get(call, f->asked, "/v1/regions", on_region_status);
            return true;
        }
    }
    return false;
}

static void run(struct call_request *request)
{
    struct finalization *f = request->context;
    struct call *call = request->call;
    struct node *n = call->node;
    const char *obstacles = replica_name_version_obstacles(n, &call->arena);
    struct request r = { .type = REQUEST_PUT,
                         .auth_revision = REQUEST_BY_NODE,
                         .put.key = SPAN(UPGRADE_KEY) };
    if (f->until_ms) {
        await_raise(request);
    } else if (replica_is_newest_version(n->machine.level)) {
        remove_hold(request);
    } else if (*obstacles) {
        call_refuse_http(
            call, ERR_UPGRADE_UNFINISHED,
            arena_format(&call->arena,
                         "the cluster version stays %u, because %s; upgrade and start every "
                         "member, or remove it",
                         n->machine.level, obstacles));
    } else if (!ask_next_region(call, f)) {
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
