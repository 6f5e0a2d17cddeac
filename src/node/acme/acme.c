/* The routes of ACME, its error responses, and a request's way through the pipeline. */
#include "core/account/account.h"
#include "node/acme/acme_int.h"

#define PREFIX "/v1/pki/"

static enum err send_directory(struct acme_call *c)
{
    struct jsonw *w = acme_respond(c, 200);
    jsonw_put_text(w, "newNonce", acme_url(c, "new-nonce", SPAN_NONE));
    jsonw_put_text(w, "newAccount", acme_url(c, "new-account", SPAN_NONE));
    jsonw_put_text(w, "newOrder", acme_url(c, "new-order", SPAN_NONE));
    jsonw_put_text(w, "revokeCert", acme_url(c, "revoke-cert", SPAN_NONE));
    jsonw_put_raw(w, "meta", SPAN("{\"externalAccountRequired\":true}"));
    return ERR_OK;
}

static enum err send_nonce(struct acme_call *c)
{
    c->answer.status = c->call->head_only ? 200 : 204;
    return ERR_OK;
}

static const struct acme_route routes[] = {
    { "directory", send_directory, ACME_GET },
    { "new-nonce", send_nonce, ACME_GET },
    { "new-account", acme_new_account, ACME_POST },
    { "account/", acme_update_account, ACME_POST_EITHER },
    { "new-order", acme_new_order, ACME_POST },
    { "order/", acme_get_order, ACME_POST_AS_GET },
    { "authz/", acme_get_authorization, ACME_POST_AS_GET },
    { "finalize/", acme_finalize, ACME_POST },
    { "certificate/", acme_get_certificate, ACME_POST_AS_GET },
    { "revoke-cert", acme_revoke, ACME_POST },
};

/* ---- responses ---- */

static const char *default_problem(enum err e)
{
    int status = err_http(e);
    if (e == ERR_CSR_INVALID || e == ERR_CERTIFICATE_REFUSED)
        return "badCSR";
    if (status == 429 || e == ERR_CERTIFICATES_TOO_MANY)
        return "rateLimited";
    if (status == 401 || status == 403)
        return "unauthorized";
    return status >= 500 || status == 409 ? "serverInternal" : "malformed";
}

static void build_problem(enum err e, const char *type, const char *detail, struct arena *arena,
                          struct http_answer *out)
{
    int status = e == ERR_CERTIFICATES_TOO_MANY ? 429
                 : e == ERR_CERTIFICATE_REFUSED ? 400
                                                : err_http(e);
    struct jsonw w;
    struct buf b;
    buf_open(&b, arena->alloc);
    jsonw_open(&w, &b);
    jsonw_object(&w);
    jsonw_put_string(&w, "type", arena_format(arena, "urn:ietf:params:acme:error:%s", type));
    jsonw_put_string(&w, "detail", detail ? detail : err_native_text(e));
    jsonw_put_number(&w, "status", status);
    if (strcmp(type, "badSignatureAlgorithm") == 0)
        jsonw_put_raw(&w, "algorithms",
                      SPAN("[\"ES256\",\"ES384\",\"ES512\",\"EdDSA\",\"RS256\",\"RS384\",\"RS512\","
                           "\"PS256\",\"PS384\",\"PS512\"]"));
    jsonw_object_end(&w);
    http_answer_set_body(out, status, "application/problem+json", &b, arena);
    out->problem = e;
}

void acme_build_error(enum err e, const char *detail, struct arena *arena, struct http_answer *out)
{
    build_problem(e, default_problem(e), detail, arena, out);
}

static void answer(struct acme_call *c)
{
    const struct pki_ca *ca = pki_find_ca(c->node, c->ca_name);
    if (ca && ca->n_issuers) {
        http_answer_add_header(&c->answer, "replay-nonce", acme_make_nonce(c, ca));
        http_answer_add_header(
            &c->answer, "link",
            ARENA_JOIN(c->arena, SPAN("<"), c->base, SPAN("directory>;rel=\"index\"")));
    }
    http_answer_add_header(&c->answer, "cache-control", SPAN("no-store"));
    call_answer_http(c->call, &c->answer);
}

static const char *allowed_methods(const struct acme_call *c)
{
    return c->route->kind == ACME_GET ? "GET, HEAD" : "POST";
}

static void refused(struct call_request *request, enum err e)
{
    struct acme_call *c = request->context;
    c->node->metrics.acme_refused++;
    c->answer = (struct http_answer){ .status = 0 };
    build_problem(e, c->problem ? c->problem : default_problem(e), c->work.detail, c->arena,
                  &c->answer);
    if (e == ERR_METHOD_NOT_ALLOWED)
        http_answer_add_header(&c->answer, "allow", span_text(allowed_methods(c)));
    answer(c);
}

/* ---- the pipeline's callbacks ---- */

static enum err describe(struct call_request *request)
{
    struct acme_call *c = request->context;
    c->problem = c->work.detail = NULL;
    c->work.waits = c->work.commits = false;
    c->work.ca = pki_find_ca(c->node, c->ca_name);
    if (!c->work.ca || !c->work.ca->n_issuers)
        return c->work.ca ? ERR_CA_NOT_READY : ERR_CA_NOT_FOUND;
    if (!c->route)
        return ACME_FAIL(c, ERR_NOT_FOUND, NULL, "ACME's directory is %.*sdirectory",
                         SPAN_ARG(c->base));
    if (!http_method_in_list(allowed_methods(c), c->call->http.method))
        return ACME_FAIL(c, ERR_METHOD_NOT_ALLOWED, NULL, "use %s", allowed_methods(c));
    return request == &c->request && c->key_name.len ? acme_check_account(c) : ERR_OK;
}

static void run(struct call_request *request)
{
    struct acme_call *c = request->context;
    struct txn t = { .arena = &c->node->turn };
    c->work.txn = &t;
    c->json = NULL;
    c->answer = (struct http_answer){ .status = 0 };
    enum err e = c->route->run(c);
    struct http_answer own = c->answer;
    if (c->json) {
        http_finish_json_response(c->json, own.status, c->arena, &c->answer);
        if (own.header_count)
            http_answer_add_header(&c->answer, "location", own.headers[0].value);
    }
    struct request write = txn_to_request(&t, true);
    if (e != ERR_OK)
        call_refuse(request, e);
    else if (!c->work.waits && t.n_ops)
        call_commit(request, &write);
    else if (!c->work.waits)
        answer(c);
}

static void committed(struct call_request *request, const struct reply *reply)
{
    struct acme_call *c = request->context;
    (void)reply;
    if (c->work.commits)
        call_resume(request);
    else
        answer(c);
}

static void gone(struct call_request *request)
{
    pki_work_close(&((struct acme_call *)request->context)->work);
}

static void submit(struct acme_call *c)
{
    static const struct call_ops ops = {
        .describe = describe, .run = run, .committed = committed, .refused = refused, .gone = gone
    };
    bool is_signed = c->check.is_done;
    c->request = (struct call_request){ .ops = &ops,
                                        .context = c,
                                        .resources = &c->resource,
                                        .n_resources = 1,
                                        .consistency = is_signed ? CALL_STRICT : CALL_AVAILABLE,
                                        .writes = c->jws.payload != NULL,
                                        .credential_optional = !is_signed };
    c->work.request = &c->request;
    call_submit(c->call, &c->request);
}

/* A request that a certificate's own key has signed is logged under that certificate. */
static void authenticate(struct call_request *request)
{
    struct acme_call *c = request->context;
    enum err e = c->check.is_started ? ERR_OK : acme_read_request(c);
    if (e == ERR_OK && !c->check.is_started)
        e = acme_find_signer(c);
    if (e != ERR_OK || (e = acme_verify(c)))
        call_refuse(request, e);
    if (e != ERR_OK || c->work.waits)
        return;
    call_detach_request_without_response(request);
    if (c->key_name.len)
        login_set_identity(c->call, account_user(c->key_name, c->arena), false);
    else if (c->check.is_by_certificate)
        login_set_identity(c->call, arena_format_span(c->arena, "certificate:%s", c->check.serial),
                           false);
    submit(c);
}

bool acme_handles_path(struct span path)
{
    struct span rest =
        span_starts(path, SPAN(PREFIX)) ? span_from(path, SPAN(PREFIX).len) : SPAN_NONE;
    return span_cut(&rest, '/').len && span_starts(rest, SPAN("acme/"));
}

void acme_handle_request(struct call *call, const struct http_request *r)
{
    static const struct work_ops protocol = { "acme", .problem = acme_build_error };
    static const struct call_ops ops = { .describe = describe,
                                         .run = authenticate,
                                         .refused = refused };
    struct acme_call *c = ARENA_NEW(&call->arena, struct acme_call);
    struct span rest = span_from(r->path, SPAN(PREFIX).len);
    call->handler.ops = &protocol;
    call->http = *r;
    call->node->metrics.acme_requests++;
    *c = (struct acme_call){ .call = call, .node = call->node, .arena = &call->arena };
    c->ca_name = span_cut(&rest, '/');
    c->base = acme_base_url(call, c->ca_name);
    span_cut(&rest, '/');
    for (size_t i = 0; i < sizeof(routes) / sizeof(*routes); i++) {
        struct span path = span_text(routes[i].path);
        if (span_starts(rest, path) && (rest.len > path.len) == (path.data[path.len - 1] == '/')) {
            c->route = &routes[i];
            c->item = span_from(rest, path.len);
        }
    }
    /* Rate limits count the second request, whose user is known. */
    c->anonymous = (struct call_request){
        .ops = &ops, .context = c, .unmetered = true, .credential_optional = true
    };
    if (c->route && c->route->kind != ACME_GET)
        call_submit(call, &c->anonymous);
    else
        submit(c);
}
