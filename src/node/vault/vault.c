/* Describes a Vault API request to the pipeline and runs its handler, again after each wait or
 * conflict. vault_int.h describes these repeated runs ("passes"). */
#include "node/vault/vault_int.h"
#include "base/redact.h"
#include "node/pki/pki.h"

static bool (*const handlers[VAULT_OPS])(struct vault_work *w) = {
#define VAULT(NAME, methods, engine, path, access, handler, fields)                                \
    vault_handle_##handler##_request,
#include "api/vault/path.def"
#undef VAULT
};

/* ---- helpers for handlers ---- */

void vault_fail(struct vault_work *w, int status, const char *text)
{
    if (w->err != ERR_OK || w->waits)
        return;
    w->err = status == 413 ? ERR_BODY_TOO_LARGE : ERR_BAD_REQUEST;
    w->err_status = status;
    w->detail = text ? redact_urls_into_arena(span_text(text), w->arena) : NULL;
}

bool vault_check_err(struct vault_work *w, enum err e)
{
    w->err = w->err == ERR_OK ? e : w->err;
    return e == ERR_OK;
}

bool vault_fail_not_found(struct vault_work *w)
{
    return vault_check_err(w, ERR_SECRET_NOT_FOUND);
}

json_t *vault_autorelease(struct vault_work *w, json_t *value)
{
    json_array_append_new(w->pool, value);
    return value;
}

void vault_warn(struct vault_work *w, const char *text)
{
    if (!w->out.warnings)
        w->out.warnings = vault_autorelease(w, json_array());
    json_array_append_new(w->out.warnings, json_string_nocheck(text));
}

bool vault_respond_data(struct vault_work *w, json_t *data)
{
    w->out.data = vault_autorelease(w, data);
    return data || VAULT_BAD(w, "a name in the request is not UTF-8");
}

bool vault_respond_keys(struct vault_work *w, json_t *names)
{
    return json_array_size(names) ? vault_respond_data(w, json_pack("{sO}", "keys", names))
                                  : vault_fail_not_found(w);
}

bool vault_write_and_rerun(struct vault_work *w, bool *done)
{
    w->stepped = done ? done : &w->step_done;
    return false;
}

bool vault_ensure_root_key(struct vault_work *w)
{
    enum err e;
    if (!seal_ensure_root_key(w->call, &e))
        return vault_check_err(w, e);
    w->waits = true;
    return vault_write_and_rerun(w, NULL);
}

/* ---- routing ---- */

static bool respond_help(struct vault_work *w)
{
    struct buf b;
    buf_open(&b, w->arena->alloc);
    buf_format(&b, "## DESCRIPTION\n\n%s/ is a mount of type %s.\n\n## PATHS\n", w->mount.path,
               w->mount.type);
    for (const struct vault_route *r = vault_routes; r < vault_routes + VAULT_OPS; r++) {
        json_t *fields =
                   vault_autorelease(w, vault_copy_record_fields_with_defaults(r->fields, NULL)),
               *value;
        const char *name;
        if (r->engine != w->mount.engine)
            continue;
        buf_format(&b, "\n    %s/%s (%s)\n", w->mount.path, r->path, r->methods);
        json_object_foreach(fields, name, value)
        {
            buf_format(&b, "        %s\n", name);
        }
    }
    w->out.bare = true;
    return vault_respond_data(
        w,
        json_pack("{sosn}", "help",
                  vault_json_string_from_span(vault_move_buf_to_arena(w->arena, &b)), "see_also"));
}

static bool respond_no_route(struct vault_work *w, enum err e)
{
    enum vault_method method = w->request.method;
    bool lists = method == VAULT_LIST, kv = w->mount.engine == VAULT_ENGINE_KV2;
    if (!w->mount.engine || (kv && !vault_mount_exists(w, &w->mount)))
        return VAULT_FAIL(w, 404, "no handler for route \"%s%s\". route entry not found.",
                          w->request.path, lists ? "/" : "");
    if (w->request.help)
        return respond_help(w);
    if (strcmp(w->request.path, "sys/health") == 0)
        w->detail = "";
    if (e == ERR_METHOD_NOT_ALLOWED && !(kv && lists))
        return vault_check_err(w, e);
    if (!kv)
        return VAULT_FAIL(w, 404, VAULT_ONE_ERROR("unsupported path"));
    /* Vault Agent's templates match on the beginning of this warning. */
    w->out.status = 404;
    vault_warn(
        w,
        VAULT_TEXT(
            w,
            "Invalid path for a versioned K/V secrets engine. See the API docs "
            "for the appropriate API endpoints to use. If using the Vault CLI, use 'vault kv %s' "
            "for this operation.",
            lists                 ? "list"
            : method == VAULT_GET ? "get"
            : method == VAULT_DEL ? "delete"
                                  : "put"));
    return true;
}

enum err vault_find_route(struct vault_work *w)
{
    const char *below = vault_mount_find(w, w->request.path, &w->mount);
    enum err e =
        vault_route_find(w->mount.engine, w->request.method, below, w->arena, &w->route, &w->names);
    if (e != ERR_OK)
        return e;
    if (w->route->access & VAULT_FOLDS)
        vault_lowercase(w->request.path + (below - w->request.path));
    if (w->mount.engine == VAULT_ENGINE_APPROLE)
        w->names.name = vault_approle_stored_name(w, &w->mount, w->names.name);
    w->key = vault_store_key_for_acl_check(w, &w->mount, w->route, w->names.name);
    return ERR_OK;
}

/* Refuses a request for the folder "a/" that would delete the secret "a". */
static bool check_final_slash(struct vault_work *w)
{
    enum vault_op op = w->route->op;
    bool removes = w->request.method == VAULT_DEL
                       ? op == VAULT_KV1 || op == VAULT_CUBBYHOLE || op == VAULT_DATA
                       : op == VAULT_DELETE || op == VAULT_DESTROY;
    return !w->request.folder || !removes || VAULT_BAD(w, "cannot delete a path ending in '/'");
}

/* Login and token creation are refused on the native listener. Otherwise a short-lived session
 * could obtain a long-lived token, even on a server without --vault-listen. */
static bool needs_vault_listener(const struct vault_work *w)
{
    bool is_about_lease =
        w->route->op >= VAULT_LEASE_ACCOUNTS && w->route->op <= VAULT_LEASE_REVOKE;
    return w->request.native && w->route->access & (VAULT_OPEN | VAULT_USER) && !is_about_lease;
}

/* True if the request is meant to change data of the home region. That excludes logins, the routes
 * that any user may call and the use of transit keys, which must work in a region that is cut off.
 * If one of them does write such data, the home region checks the transaction's compares. */
static bool changes_home_data(const struct vault_work *w)
{
    bool looks_up = w->mount.engine == VAULT_ENGINE_APPROLE && w->names.word &&
                    strcmp(w->names.word, "lookup") == 0;
    return w->request.method >= VAULT_POST && !looks_up &&
           !(w->route->access & (VAULT_OPEN | VAULT_USER | VAULT_KEY_USE | VAULT_REGIONAL));
}

/* The audit log names the key, or else the path. An unknown path might contain a token. */
static struct span audited_key(const struct vault_work *w)
{
    bool has_key = w->key && w->mount.engine != VAULT_ENGINE_PKI;
    return span_text(has_key ? w->key : w->route ? w->request.path : "");
}

static void on_caught_up(struct call *call)
{
    struct vault_work *w = call_vault(call);
    w->caught_up = true;
    call_resume(&w->pipeline);
}

/* A write is planned in the region that receives it, so that region first catches up with the home
 * region. Compares alone are not enough. A handler that finds nothing to delete in an outdated copy
 * would report success without sending any transaction, and it would miss a new setting such as
 * cas_required. */
bool vault_catch_up_with_home(struct vault_work *w)
{
    if (w->node->machine.regions && !w->caught_up && !w->begun) {
        audit_save_resource_keys(w->call,
                                 &(struct call_resource){ CALL_PUT, .key = audited_key(w) }, 1);
        w->waits = w->node->subsystems.hooks->regions->catch_up(w->call, on_caught_up);
    }
    return !w->waits;
}

bool vault_catch_up_for_login(struct vault_work *w)
{
    if (w->node->machine.regions && !w->caught_up && w->err == ERR_OK)
        w->waits = w->node->subsystems.hooks->regions->catch_up_for_login(w->call, on_caught_up);
    return !w->waits;
}

static bool respond_without_handler(struct vault_work *w)
{
    enum err e = w->route_err;
    /* A write without a route may be meant for a mount that the home region has just created. */
    bool may_exist = (e == ERR_NOT_FOUND || e == ERR_METHOD_NOT_ALLOWED) &&
                     w->request.method >= VAULT_POST &&
                     !span_starts(span_text(w->request.path), SPAN("sys/"));
    if ((may_exist && !vault_catch_up_with_home(w)) || !vault_consume_token_use(w))
        return false;
    if (e == ERR_OK && needs_vault_listener(w))
        return VAULT_FAIL(w, 404, "this route is served at the address of --vault-listen only");
    return respond_no_route(w, e);
}

static bool handles_secrets(const struct vault_route *r)
{
    return r->access & (VAULT_SECRET | VAULT_KEY | VAULT_KEY_USE) || r->op == VAULT_CUBBYHOLE ||
           (r->op >= VAULT_PKI_IMPORT && r->op <= VAULT_PKI_SIGN_CA) ||
           r->engine == VAULT_ENGINE_DATABASE || (r->op >= VAULT_WRAP && r->op <= VAULT_IMPORT);
}

static bool run_route(struct vault_work *w)
{
    if (!w->judged && handles_secrets(w->route) && audit_permits_secrets(w->node) != ERR_OK)
        return vault_deny(w, ERR_AUDIT_FAILING);
    /* Clients retry a rate-limited request, so the token's use is counted only here. The region
     * catches up before the fields are refused, because a new mount can change the route. */
    if (!vault_consume_token_use(w) || w->err != ERR_OK ||
        (changes_home_data(w) && !vault_catch_up_with_home(w)))
        return false;
    if (!w->in)
        return VAULT_BAD(w, "%s", w->bad_fields);
    vault_apply_defaults_for_null_params(w->route, w->request.method, w->given, w->in);
    w->judged = true;
    return check_final_slash(w) && handlers[w->route->op](w);
}

static void parse_fields(struct vault_work *w)
{
    const char **why = &w->bad_fields;
    w->given = vault_autorelease(
        w, vault_parse_params(&w->call->http, w->request.method, w->route, w->arena, why));
    vault_drop_params_duplicated_in_url(w->given, w->route, w->mount.path, w->names.name);
    if (w->given)
        w->in = vault_autorelease(
            w, vault_validate_and_convert_param_types(w->route->fields, w->given, w->arena, why));
    if (w->route->op == VAULT_PKI_REVOKE) /* Only its body says whose certificate it is about. */
        w->key = vault_store_key_for_acl_check(w, &w->mount, w->route, w->names.name);
}

/* Routes, authenticates and authorizes the request, and then sets w->action or fails. This is the
 * only way to a route's handler. */
static bool choose_action(struct vault_work *w)
{
    const struct vault_route *judged = w->route;
    const char *store = w->mount.store;
    w->route_err = vault_find_route(w);
    if (w->route && w->route->access & VAULT_LOGIN)
        audit_mark_vault_login(w->call);
    if (w->judged && (w->route != judged || strcmp(store, w->mount.store) != 0))
        return VAULT_FAIL(w, 503, "the mount was changed during the request");
    /* A route without authentication is authorized only once: the result cannot change, and a login
     * may have replaced the caller's identity. */
    bool authorizes = !w->judged || !(w->begun || w->route->access & VAULT_OPEN);
    if (authorizes && !vault_authenticate(w))
        return false;
    if (w->route_err != ERR_OK || w->request.help || needs_vault_listener(w)) {
        w->action = respond_without_handler;
        return true;
    }
    parse_fields(w);
    if (!authorizes || vault_authorize(w))
        w->action = run_route;
    else if (w->has_use_limit && !w->used) /* A denial costs a use too; the next pass reports it. */
        w->action = vault_consume_token_use;
    else
        return vault_deny(w, ERR_PERMISSION_DENIED);
    return true;
}

/* ---- passes ---- */

/* The status is 400 for every cause, because Vault's clients retry 412, 429 and most 5xx. */
static void encode_error_after_write(enum err e, const char *detail, struct arena *arena,
                                     struct http_answer *out)
{
    const char *text = arena_format(
        arena, "the write was applied, so do not retry it; wrapping its response failed: %s",
        detail ? detail : err_text(e));
    vault_error(400, text, arena, out);
}

static struct span reason_of(const struct call *call)
{
    return call_vault(call)->request.reason;
}

static const struct work_ops after_write_ops = { .protocol = "vault",
                                                 .reason = reason_of,
                                                 .problem = encode_error_after_write };

static void send_answer(struct vault_work *w)
{
    if (!w->request.wrap_ttl_s || w->answer.status != 200) {
        call_answer_http(w->call, &w->answer);
        return;
    }
    /* Replacing the call's error encoder also covers errors that bypass refused(), such as the
     * backend quota. */
    if (w->applied)
        w->call->handler.ops = &after_write_ops;
    vault_run_handler(w, vault_wrap_response);
}

static void end_pass(struct vault_work *w)
{
    if (w->pool)
        vault_free_autoreleased_json(w);
    w->pool = w->given = w->in = w->alias_meta = w->mount.record = NULL;
    w->txn = NULL;
}

/* Ends a pass that was only authorized. One whose action is running ends in finish_pass. */
static void abandon_pass(struct call_request *request)
{
    struct vault_work *w = request->context;
    if (!w->txn)
        end_pass(w);
}

static void refused(struct call_request *request, enum err e)
{
    struct vault_work *w = request->context;
    /* The parsed fields can be large and secret, and an HTTP/2 call lives until the client has read
     * its response. */
    abandon_pass(request);
    /* Once rest.secret is set, call_count_refusal counts the request. */
    w->node->metrics.secrets_refused +=
        !w->rest.secret && w->route && w->route->access & VAULT_SECRET;
    if (!w->err_status || w->call->handler.ops == &after_write_ops) {
        call_refuse_http(w->call, e, w->detail);
        return;
    }
    vault_error(w->err_status, w->detail, w->arena, &w->answer);
    call_answer_http(w->call, &w->answer);
}

/* Other requests that write nothing are not logged, because many reads use POST. */
static void audit_no_op_deletion(struct vault_work *w)
{
    if (!w->judged || w->begun || w->applied || w->answer.status != 204)
        return;
    enum vault_op op = w->route->op;
    if (w->request.method == VAULT_DEL || op == VAULT_DELETE || op == VAULT_DESTROY) {
        w->resource.key = audited_key(w);
        call_audit_no_op_write(&w->pipeline);
    }
}

/* Logins by password are counted in node/identity. */
static bool is_login_without_password(const struct vault_work *w)
{
    return w->route &&
           (w->route->op == VAULT_APPROLE_LOGIN || w->route->op == VAULT_JWT_LOGIN ||
            w->route->op == VAULT_KUBERNETES_LOGIN || w->route->op == VAULT_OIDC_CALLBACK);
}

/* Counts a failed pass, and returns the error for the pipeline to refuse the request with. */
static enum err note_failure(struct vault_work *w)
{
    bool invalid = w->err_status == 400 || w->err_status == 403 || w->err == ERR_USER_EMPTY;
    w->node->metrics.logins_failed += invalid && !w->applied && is_login_without_password(w);
    w->resource.key = audited_key(w);
    return w->err_status == 403 ? ERR_PERMISSION_DENIED : w->err;
}

static void send_error(struct vault_work *w)
{
    enum err e = note_failure(w);
    if (w->pipeline.call)
        call_refuse(&w->pipeline, e);
    else
        refused(&w->pipeline, e);
}

/* The request was authorized by Vault's rules, so the node writes in the caller's name. */
static void commit(struct vault_work *w, const struct txn *t)
{
    struct request r = txn_to_request(t, true);
    r.author = SPAN("vault");
    call_commit(&w->pipeline, &r);
}

static void write_answer(struct vault_work *w)
{
    struct prng *prng = &w->node->state.vault->prng;
    uint64_t id[2] = { prng_next(prng), prng_next(prng) };
    w->out.request_id =
        w->out.wrap_info ? "" : vault_make_uuid(w, vault_encode_hex(w, span_of(id, sizeof(id))));
    bool is_open = !w->route || w->route->access & VAULT_OPEN;
    bool is_login = is_open && w->out.auth.len;
    if (!w->out.mount_type)
        w->out.mount_type = w->out.wrap_info || is_login ? "" : w->mount.type;
    /* Unauthenticated callers must not be able to make the server store wrapping tokens. */
    if (is_open && !is_login)
        w->request.wrap_ttl_s = 0;
    vault_answer_write(&w->out, w->arena, &w->answer);
}

/* The previous pass is still open if the pipeline has only authorized it, as it does for a
 * suspended request. */
static void begin_pass(struct vault_work *w)
{
    end_pass(w);
    w->pool = json_array();
    w->action = NULL;
    w->out = (struct vault_answer){ 0 };
    w->all_mounts = (struct mount_table){ 0 };
    w->waits = false;
    w->delegated = NULL;
    w->match_steps = 0;
    w->stepped = NULL;
    w->new_token = NULL;
    w->on_token_stored = NULL;
    conn_mark_sensitive(w->call->conn);
}

/* Runs w->action, and responds or commits. */
static void finish_pass(struct vault_work *w)
{
    struct txn t;
    t.arena = &w->node->turn;
    t.n_compares = t.n_ops = 0;
    w->txn = &t;
    w->action(w);
    if (w->err == ERR_OK && w->judged && !w->waits && !w->delegated && handles_secrets(w->route) &&
        (t.n_ops ? audit_announce_write(w->call, audited_key(w)) : audit_flush(w->node)) != ERR_OK)
        vault_deny(w, ERR_AUDIT_FAILING);
    if (w->err == ERR_OK && !w->waits && !w->stepped && !w->delegated)
        write_answer(w);
    end_pass(w);
    if (w->waits)
        return;
    if (w->err != ERR_OK) {
        send_error(w);
    } else if (w->delegated) {
        secrets_execute_request(w->call, w->delegated, &w->secret);
    } else if (t.n_ops) {
        commit(w, &t);
    } else {
        audit_no_op_deletion(w);
        send_answer(w);
    }
}

void vault_run_handler(struct vault_work *w, bool (*handler)(struct vault_work *w))
{
    begin_pass(w);
    w->action = handler;
    finish_pass(w);
}

/* Replaces the placeholder at the end of a new token with the log index of its write, so that other
 * members know which index to wait for. */
static void complete_token(struct vault_work *w)
{
    const char *body = (const char *)w->answer.body.data, *at = strstr(body, w->new_token);
    CHECK(at != NULL);
    at += strlen(w->new_token);
    w->answer.body = span_text(VAULT_TEXT(w, "%.*s%llu%s", (int)(at - 1 - body), body,
                                          (unsigned long long)w->node->machine.applied_index, at));
    if (w->on_token_stored)
        w->on_token_stored(w);
    w->node->metrics.vault_tokens_given++;
    w->node->metrics.logins += is_login_without_password(w) && !w->out.wrap_info;
}

static void committed(struct call_request *request, const struct reply *reply)
{
    struct vault_work *w = request->context;
    (void)reply;
    w->applied = true;
    if (w->delegated) {
        secrets_on_committed(request, w->secret);
    } else if (w->stepped) {
        *w->stepped = true;
        w->begun = w->judged;
        call_resume(request);
    } else {
        if (w->new_token)
            complete_token(w);
        conn_mark_sensitive(w->call->conn);
        send_answer(w);
    }
}

/* A credential found to be revoked after the read index is treated as if it had been invalid from
 * the start. */
static void forget_lost_credential(struct vault_work *w)
{
    struct caller *c = &w->call->caller;
    if (!c->lost || w->judged)
        return;
    w->unproven = ERR_AUTH_TOKEN;
    principal_unref(c->who);
    *c = (struct caller){ .ops = c->ops, .owner = c->owner, .confirmed = true };
    call_set_request_user_from_login(&w->pipeline);
}

/* Only a request that reaches its route's handler counts against the rate limits. A LIST counts as
 * a request for the folder's key prefix, which ends with a slash. */
static void describe_limits(struct vault_work *w)
{
    unsigned access = w->action == run_route ? w->route->access : VAULT_UNMETERED;
    w->pipeline.unmetered = access & VAULT_UNMETERED;
    w->pipeline.is_login = access & VAULT_LOGIN;
    /* Most routes of sys/, tokens, cubbyholes and auth configurations have no key, and count only
     * against the limits of the user and of the empty prefix. */
    if (w->action != run_route || !w->key)
        return;
    bool lists = w->request.method == VAULT_LIST && w->names.name[0];
    w->rate_key = span_text(lists ? VAULT_TEXT(w, "%s/", w->key) : w->key);
}

static enum err describe(struct call_request *request)
{
    struct vault_work *w = request->context;
    /* Tokens and policies are in the store, so the alarm comes before any verdict on them. */
    enum err e = request->runs_if_corrupt ? ERR_OK : call_check_corrupt_alarm(w->call);
    if (e != ERR_OK)
        return e;
    w->applied = false; /* any earlier write was an intermediate one */
    forget_lost_credential(w);
    begin_pass(w);
    if (!choose_action(w))
        return note_failure(w);
    request->writes |= w->route && w->route->op == VAULT_OIDC_CALLBACK; /* although it is a GET */
    describe_limits(w);
    w->resource.key = audited_key(w);
    return ERR_OK;
}

static void run(struct call_request *request)
{
    struct vault_work *w = request->context;
    w->resource.key = w->rate_key; /* The record of a refused commit names store keys only. */
    finish_pass(w);
}

static void gone(struct call_request *request)
{
    struct vault_work *w = request->context;
    abandon_pass(request);
    if (w->pki)
        pki_work_close(w->pki);
}

static const struct call_ops vault_ops = { .describe = describe,
                                           .run = run,
                                           .committed = committed,
                                           .refused = refused,
                                           .gone = gone };

/* ---- calls ---- */

static bool is_local(struct vault_work *w)
{
    return !w->request.native && strncmp(w->request.path, "sys/", 4) == 0 &&
           vault_route_find(VAULT_ENGINE_SYS, w->request.method, w->request.path + 4, w->arena,
                            &w->route, &w->names) == ERR_OK &&
           w->route->access & VAULT_LOCAL;
}

static bool respond_status(struct vault_work *w)
{
    return choose_action(w) && w->action(w);
}

/* Answers a status request directly, because the pipeline refuses all requests on a member that is
 * not ready. The handler must therefore neither write nor wait. */
static void answer_status(struct vault_work *w)
{
    w->pipeline.context = w;
    vault_run_handler(w, respond_status);
}

/* The credential is optional, because only `describe` can tell who holds a Vault token. */
static void submit(struct vault_work *w, bool local)
{
    w->resource.verb = CALL_ANYONE;
    w->pipeline = (struct call_request){ .ops = &vault_ops,
                                         .context = w,
                                         .resources = &w->resource,
                                         .n_resources = 1,
                                         .consistency = local ? CALL_LOCAL : CALL_STRICT,
                                         .writes = w->request.method >= VAULT_POST,
                                         .rate_key = &w->rate_key,
                                         .runs_if_corrupt = local,
                                         .unseals = local && w->route->op == VAULT_UNSEAL,
                                         .credential_optional = true };
    call_submit(w->call, &w->pipeline);
}

static void submit_strict(struct call *call)
{
    submit(call_vault(call), false);
}

static void on_authenticated(struct call *call)
{
    struct vault_work *w = call_vault(call);
    struct caller *c = &call->caller;
    if (w->pipeline.call) { /* resumed after a password check */
        call_resume(&w->pipeline);
        return;
    }
    w->unproven = c->err;
    if (c->said.len && !c->basic)
        w->caller.text = c->said;
    /* The caller's credential is recorded now, because the password may change while the request
     * waits for its read index. */
    if (w->request.wrap_ttl_s || span_starts(span_text(w->request.path), SPAN(BEARER_MADE)) ||
        strstr(w->request.path, "/creds/"))
        w->origin = credential_describe_call(call, w->caller.text);
    c->err = ERR_OK; /* unauthenticated routes ignore a bad token */
    if (!c->who)
        c->said = SPAN_NONE;
    bool local = is_local(w);
    /* A member reports its status before it has applied anything, unless it is joining. */
    if (local && w->route->op != VAULT_UNSEAL && !cluster_is_catching_up_after_join(call->node))
        answer_status(w);
    else if (local || !call->node->subsystems.hooks->regions->local_read(call, submit_strict))
        submit(w, local);
}

static const struct work_ops vault_api_ops = {
    .protocol = "vault", .known = on_authenticated, .reason = reason_of, .problem = vault_problem
};

static void begin_request(struct call *call, const struct http_request *r, bool native)
{
    struct vault_work *w = call->protocol = ARENA_NEW(&call->arena, struct vault_work);
    call->api = CALL_API_VAULT;
    const char *detail = NULL;
    w->call = call;
    w->node = call->node;
    w->arena = &call->arena;
    w->rest.route = -1;
    call->rest = &w->rest;
    call->handler.ops = &vault_api_ops;
    call->http = *r; /* the spans in r live as long as the call */
    conn_mark_sensitive(call->conn);
    enum err e = r->body.len > (size_t)call->node->params.request_bytes_max + SLACK_BYTES
                     ? ERR_BODY_TOO_LARGE
                     : vault_request_read(r, native, w->arena, &w->request, &detail);
    if (e != ERR_OK) {
        w->request.reason = SPAN_NONE; /* It may not have been cut to its limit yet. */
        call_refuse_http(call, e, detail);
        return;
    }
    w->rest.confirm_deletions = w->request.confirm_deletions;
    if (!http_header_find(r, "x-vault-token", &w->caller.text) ||
        !span_starts(w->caller.text, SPAN(BEARER_PREFIX)))
        login_authenticate_from_headers(call, r);
    if (!login_is_pending(call))
        on_authenticated(call);
}

void vault_handle_request(struct call *call, const struct http_request *r)
{
    begin_request(call, r, false);
}

void vault_handle_native_request(struct call *call, const struct http_request *r)
{
    begin_request(call, r, true);
}
