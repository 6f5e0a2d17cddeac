/* Submits the requests for the cluster CA and join tokens, and encodes their responses. */
#include "node/call/conn/listen.h"
#include "node/enroll/enroll_int.h"

static const struct {
    enum err (*run)(struct enroll_call *c);
    enum call_verb needs;
    bool writes;
} verbs[] = {
    [ENROLL_GET_TRUST] = { enroll_write_trust_bundle_json, CALL_ANYONE, false },
    [ENROLL_GET_STATUS] = { enroll_write_cert_status_json, CALL_USER, false },
    [ENROLL_CREATE_CA] = { enroll_create_ca, CALL_ADMIN, true },
    [ENROLL_ROTATE_CA] = { enroll_rotate_ca, CALL_ADMIN, true },
    [ENROLL_FINISH_ROTATION] = { enroll_finish_ca_rotation, CALL_ADMIN, true },
    [ENROLL_LIST_TOKENS] = { enroll_list_join_tokens, CALL_ADMIN, false },
    [ENROLL_CREATE_TOKEN] = { enroll_create_join_token, CALL_ADMIN, true },
    [ENROLL_REVOKE_TOKEN] = { enroll_revoke_join_token, CALL_ADMIN, true },
    [ENROLL_JOIN] = { enroll_handle_join, CALL_ANYONE, true },
};

enum err enroll_refuse(struct enroll_call *c, enum err e, const char *format, ...)
{
    va_list args;
    va_start(args, format);
    c->detail = (const char *)arena_vformat(&c->request.call->arena, format, args).data;
    va_end(args);
    return e;
}

static void record_join(struct enroll_call *c, enum err e)
{
    static const char *const names[] = { "join_token", "name", "host" };
    const struct span values[] = { c->token_id, c->args->name, c->args->host };
    c->node->metrics.joins += e == ERR_OK;
    c->node->metrics.joins_refused += e != ERR_OK;
    audit_event(c->request.call, "join", names, values, 3, e);
}

static void respond(struct enroll_call *c, enum err e)
{
    struct http_answer a = { .status = 200 };
    if (c->args->verb == ENROLL_JOIN)
        record_join(c, e);
    if (e != ERR_OK) {
        call_refuse_http(c->request.call, e, c->detail);
        return;
    }
    jsonw_object_end(&c->w);
    a.body = buf_all(&c->answer);
    http_answer_add_header(&a, "content-type", SPAN("application/json"));
    http_answer_add_header(&a, "cache-control", SPAN("no-store"));
    call_answer_http(c->request.call, &a);
}

/* If the cluster CA has changed, renews and reloads this member's certificate now instead of at the
 * next tick. This is needed because `confman join` fetches the CAs, and then expects this member to
 * present a certificate from the newest one. */
static void adopt_new_ca(struct node *n)
{
    const struct kv_version *v = kv_get(n->machine.kv, keys_prefix(KEYS_CLUSTER_CA), 0);
    if (!v || v->mod_revision == n->state.enroll->ca_revision || !n->params.managed_tls_dir[0] ||
        n->state.stopping)
        return;
    enroll_renew_cert_if_due(n);
    listen_reload_certificates(n);
}

static void run(struct call_request *request)
{
    struct enroll_call *c = request->context;
    c->waits = c->final_write = false;
    c->detail = NULL;
    buf_reset(&c->answer);
    jsonw_open(&c->w, &c->answer);
    jsonw_object(&c->w);
    if (c->args->verb == ENROLL_GET_TRUST)
        adopt_new_ca(c->node);
    enum err e = verbs[c->args->verb].run(c);
    if (e == ERR_CLUSTER_CA_NONE && regions_local_region_removal_reason(c->node->machine.regions))
        c->detail = "this region was removed, so it no longer has the cluster CA; run the command "
                    "in another region, or confman region recover here";
    else if (e == ERR_CLUSTER_CA_NONE &&
             region_check_configs_complete(c->node->machine.region) != ERR_OK)
        c->detail = "this region is joining; if the others have a cluster CA, it has not arrived "
                    "yet, so try again";
    if (!c->waits && !request->call->ended)
        respond(c, e);
}

/* Commits `t` and then responds to the call. The write runs with the server's own permissions,
 * because a joining machine has none. The audit log still names the caller. */
enum err enroll_commit_and_respond(struct enroll_call *c, const struct txn *t)
{
    struct request r = txn_to_request(t, true);
    CHECK(!c->waits);
    c->waits = c->final_write = true;
    call_commit(&c->request, &r);
    return ERR_OK;
}

static void committed(struct call_request *request, const struct reply *reply)
{
    struct enroll_call *c = request->context;
    (void)reply;
    if (!c->final_write) {
        call_resume(request);
        return;
    }
    if (c->args->verb == ENROLL_CREATE_CA && c->node->params.managed_tls_dir[0])
        /* Write the certificate files now, because `confman init` is waiting for them. */
        enroll_renew_cert_if_due(c->node);
    respond(c, ERR_OK);
}

static void refused(struct call_request *request, enum err e)
{
    respond(request->context, e);
}

static void gone(struct call_request *request)
{
    struct enroll_call *c = request->context;
    buf_close(&c->answer);
    arena_close(&c->arena);
}

void enroll_handle_rest(struct call *call)
{
    static const struct call_ops ops = {
        .run = run, .committed = committed, .refused = refused, .gone = gone
    };
    struct enroll_call *c = ARENA_NEW(&call->arena, struct enroll_call);
    const struct enroll_request *args = call->rest->enroll;
    bool is_public = verbs[args->verb].needs == CALL_ANYONE, writes = verbs[args->verb].writes;
    *c = (struct enroll_call){ .node = call->node, .args = args };
    alloc_heap(&c->wiping);
    c->wiping.wipes = true;
    arena_open(&c->arena, &c->wiping);
    buf_open(&c->answer, &c->wiping);
    if (writes)
        conn_mark_sensitive(call->conn);
    c->resource.verb = verbs[args->verb].needs;
    c->request = (struct call_request){ .ops = &ops,
                                        .context = c,
                                        .resources = &c->resource,
                                        .n_resources = !is_public,
                                        .consistency = writes ? CALL_STRICT : CALL_AVAILABLE,
                                        .writes = writes,
                                        .runs_if_corrupt = true,
                                        .credential_optional = is_public };
    call_submit(call, &c->request);
}
