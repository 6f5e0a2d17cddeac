/* Submits the requests below /v1/mesh for authorization, dispatches them to their handlers, and
 * encodes the responses. */
#include "api/rest/admin/region.h"
#include "base/check.h"
#include "node/mesh/mesh_int.h"

static void finish(struct mesh_call *c, enum err e)
{
    struct call *call = c->call;
    struct http_answer a = { 0 };
    if (c->req->verb == MESH_CERTIFICATE) {
        static const char *const names[] = { "service", "serial" };
        struct span values[] = { mesh_format_namespaced_service_name("", c->req->name, &c->arena),
                                 c->serial };
        c->node->metrics.mesh_issued += e == ERR_OK;
        c->node->metrics.mesh_refused += e != ERR_OK;
        audit_event(call, "certificate", names, values, e == ERR_OK ? 2 : 1, e);
    }
    if (e == ERR_SEALED)
        c->detail = "the CA's keys require this member to be unsealed: see `confman seal status`";
    if (e != ERR_OK) {
        call_refuse_http(call, e, c->detail);
        return;
    }
    jsonw_object_end(&c->w);
    a.status = 200;
    a.body = buf_all(&c->answer);
    http_answer_add_header(&a, "content-type", SPAN("application/json"));
    http_answer_add_header(&a, "cache-control", SPAN("no-store"));
    call_answer_http(call, &a);
}

/* True if the request creates or retires CA certificates, and therefore needs a correct clock. */
static bool dates_the_ca(enum mesh_verb verb)
{
    return verb == MESH_INIT || verb == MESH_ROTATE || verb == MESH_RENEW;
}

/* True if this cluster is joining a federation and has not received the shared data yet. That data
 * may include a mesh CA. */
static bool awaits_first_copy(const struct node *n)
{
    if (!regions_current_table(n->machine.regions))
        return cluster_awaits_region(n);
    return region_check_configs_complete(n->machine.region) == ERR_REGION_JOINING;
}

static void run(struct call_request *request)
{
    static enum err (*const verbs[])(struct mesh_call *) = {
        [MESH_OVERVIEW] = mesh_write_overview_json,
        [MESH_EXPLAIN] = mesh_explain_service_to_service_access,
        [MESH_TRUST] = mesh_get_trust_bundle,
        [MESH_CERTIFICATE] = mesh_issue_certificate,
        [MESH_INIT] = mesh_create_ca,
        [MESH_ADMIT] = mesh_create_service_join_token,
        [MESH_REMOVE] = mesh_delete_service_user,
        [MESH_REVOKE] = mesh_revoke_certificate,
        [MESH_ROTATE] = mesh_rotate_ca,
        [MESH_RENEW] = mesh_rotate_ca,
    };
    struct mesh_call *c = request->context;
    enum mesh_verb verb = c->req->verb;
    c->waits = c->committing = false;
    buf_reset(&c->answer);
    jsonw_open(&c->w, &c->answer);
    jsonw_object(&c->w);
    enum err e = ERR_MESH_NONE;
    if (dates_the_ca(verb) && !replica_clock_is_trusted(c->node))
        e = ERR_CLOCK_UNTRUSTED;
    else if (verb < MESH_TRUST || verb == MESH_INIT || c->node->state.mesh->has_authority)
        e = c->req->local ? mesh_handle_regional_ca_revoke_or_renew(c) : verbs[verb](c);
    else if (awaits_first_copy(c->node))
        e = ERR_REGION_JOINING;
    if (!c->waits && !c->call->ended)
        finish(c, e);
}

void mesh_resume_request_or_refuse_on_error(struct call *call, enum err e)
{
    struct call_request *request = (struct call_request *)call->work;
    if (e == ERR_OK)
        call_resume(request);
    else
        call_refuse(request, e);
}

/* The write runs with the server's own permissions, because a joining service has none yet. The
 * audit log still names the caller. */
void mesh_commit_txn_and_respond(struct mesh_call *c, const struct txn *t)
{
    struct request r = txn_to_request(t, true);
    CHECK(!c->committing);
    c->waits = c->committing = true;
    call_commit(&c->request, &r);
}

static void committed(struct call_request *request, const struct reply *reply)
{
    struct mesh_call *c = request->context;
    (void)reply;
    if (c->committing)
        finish(c, ERR_OK);
    else
        call_resume(request);
}

static void refused(struct call_request *request, enum err e)
{
    finish(request->context, e);
}

static void on_call_gone(struct call_request *request)
{
    struct mesh_call *c = request->context;
    buf_close(&c->answer);
    arena_close(&c->arena);
}

static const struct call_ops ops = {
    .run = run, .committed = committed, .refused = refused, .gone = on_call_gone
};

/* Handles a request below /v1/mesh.
 *
 * Two requests need no login and are not rate limited, because sidecars need them to stay in the
 * mesh:
 * - Fetching the root certificates.
 * - Requesting a certificate. A join token, a Kubernetes token or the old certificate authorizes
 *   this.
 *
 * A renewal waits for a read index, so that a lagging member does not renew a revoked certificate.
 * Without a quorum, it proceeds anyway. */
void mesh_handle_rest(struct call *call)
{
    struct mesh_call *c = ARENA_NEW(&call->arena, struct mesh_call);
    const struct mesh_rest_request *request = call->rest->mesh;
    bool is_public = request->verb == MESH_TRUST || request->verb == MESH_CERTIFICATE;
    bool administers = request->verb >= MESH_INIT;
    bool commits = administers || mesh_is_join_token(request->token);
    bool strict = commits || call->rest->consistency == CONSISTENCY_HOME;
    enum call_consistency otherwise =
        request->verb == MESH_CERTIFICATE ? CALL_AVAILABLE : CALL_LOCAL;
    *c = (struct mesh_call){ .call = call, .node = call->node, .req = request };
    alloc_heap(&c->wiping);
    c->wiping.wipes = true;
    arena_open(&c->arena, &c->wiping);
    buf_open(&c->answer, &c->wiping);
    if (commits)
        conn_mark_sensitive(call->conn);
    c->resource.verb = administers ? CALL_ADMIN : CALL_USER;
    c->request = (struct call_request){ .ops = &ops,
                                        .context = c,
                                        .resources = &c->resource,
                                        .n_resources = !is_public,
                                        .consistency = strict ? CALL_STRICT : otherwise,
                                        .writes = administers,
                                        .runs_if_corrupt = true,
                                        .credential_optional = is_public };
    call_submit(call, &c->request);
}
