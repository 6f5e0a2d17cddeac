/* Executes the REST calls about databases and the rotations of secrets. */
#include "api/rest/secret/database.h"
#include "base/hash.h"
#include "base/map.h"
#include "base/text.h"
#include "node/call/pipeline.h"
#include "node/database/database_int.h"
#include "node/database/job.h"

enum {
    GRACE_DEFAULT_MS = 3600 * 1000,
    POLL_MS = 50,
    PUBLISH_WAIT_MS = DATABASE_JOB_TIMEOUT_MS + 5000 /* how long a request waits for the engine */
};

/* A job of a request. It can outlive the call. */
struct probe {
    struct database_call *call;
};

struct database_call {
    struct call_request request;
    struct call_resource resources[2];
    struct database_request *asked;
    struct node *node;
    struct arena *arena; /* the call's */
    const char *detail;  /* of a refusal */
    struct probe *probe;
    bool probed, login_refused;
    bool borrows; /* the login is that of another database of the server */
    const char *probe_error;
    struct span accounts;  /* that the probe has listed */
    bool writing, written; /* the requested change, as opposed to a missing key */
    int64_t awaited_count, deadline_ms;
    struct span retiring; /* the account that the confirmation ends */
};

#define FAIL(c, e, ...) ((c)->detail = arena_format((c)->arena, __VA_ARGS__), e)

static enum err commit(struct database_call *c, const struct txn *t, const char *refusal)
{
    struct request r = txn_to_request(t, true);
    if (refusal)
        return FAIL(c, ERR_DATABASE_CONFLICT, "%s", refusal);
    c->writing = true;
    call_commit(&c->request, &r);
    return ERR_OK;
}

static enum err finish(struct database_call *c, struct jsonw *w)
{
    struct http_answer a = { 0 };
    http_finish_json_response(w, 200, c->arena, &a);
    call_answer_http(c->request.call, &a);
    return ERR_OK;
}

static enum err answer_deleted(struct database_call *c)
{
    struct jsonw *w = http_begin_json_response(c->arena);
    jsonw_put_bool(w, "deleted", true);
    return finish(c, w);
}

/* Suspends the request for a moment. Returns false once it has waited long enough. */
static bool await_engine(struct database_call *c)
{
    if (loop_now_ms(c->node->loop) >= c->deadline_ms)
        return false;
    call_suspend(&c->request, POLL_MS);
    return true;
}

/* ---- databases ---- */

static void on_probed(struct node *n, void *context, const struct database_result *result)
{
    struct probe *p = context;
    struct database_call *c = p->call;
    mem_free(&n->alloc, p, sizeof(*p));
    if (!c)
        return;
    c->probe = NULL;
    c->probed = true;
    c->login_refused = result->outcome == DATABASE_LOGIN_REFUSED;
    c->accounts = arena_copy(c->arena, result->accounts);
    if (result->outcome != DATABASE_OK)
        c->probe_error = arena_text(c->arena, span_text(result->why));
    call_resume(&c->request);
}

/* Returns true once the administrative login has worked. Otherwise sets *e, or waits. */
static bool probe(struct database_call *c, const struct database_record *d,
                  enum database_action action, enum err *e)
{
    struct database_job job = {
        .driver = d->driver, .url = d->url, .user = d->user, .action = action
    };
    *e = ERR_OK;
    if (c->probe_error)
        *e = FAIL(c, ERR_DATABASE_FAILED, "cannot log in to database %.*s as %.*s: %s",
                  SPAN_ARG(d->name), SPAN_ARG(d->user), c->probe_error);
    if (c->probed)
        return !c->probe_error;
    if (node_is_copy(c->node) || c->node->params.data_dir_is_copied)
        *e = FAIL(c, ERR_DATABASE_CONFLICT, "%s", database_why_inactive(c->node, d));
    if (*e || (*e = database_decrypt(c->node, d->name, d->password, &job.user_password)))
        return false;
    if (!c->probe) {
        c->probe = mem_alloc(&c->node->alloc, sizeof(*c->probe));
        c->probe->call = c;
        database_job_start(c->node, &job, on_probed, c->probe);
    }
    cipher_wipe((void *)(uintptr_t)job.user_password.data, job.user_password.len);
    call_suspend(&c->request, 0);
    return false;
}

/* Perhaps only confman knows the password. So a database without one that works takes the login of
 * another database of its server. */
static enum err borrow_login(struct database_call *c, struct database_record *d)
{
    if (d->password.len && !c->login_refused && !c->borrows)
        return ERR_OK;
    enum err e = database_borrow_login(c->node, d);
    if (e == ERR_OK && !c->borrows) {
        c->borrows = true;
        c->probed = false;
        c->probe_error = NULL;
    }
    return e == ERR_NOT_FOUND ? ERR_OK : e;
}

static enum err put_database(struct database_call *c, struct database_record d)
{
    const struct database_record *given = &c->asked->database;
    struct txn t = { .arena = &c->node->turn };
    enum err e;
    d.name = given->name;
    if (given->url.len) {
        d.url = given->url;
        d.driver = span_starts(d.url, SPAN("mysql:")) || span_starts(d.url, SPAN("mariadb:"))
                       ? SPAN("mysql")
                       : SPAN("postgres");
    }
    d.user = given->user.len ? given->user : d.user;
    d.allowed = given->allowed.data ? given->allowed : d.allowed;
    if (d.url.len && !given->password.len && (e = borrow_login(c, &d)) != ERR_OK)
        return e;
    if (!d.url.len || !d.user.len || (!given->password.len && !d.password.len))
        return FAIL(c, ERR_BAD_REQUEST,
                    "a new database needs a URL, and the user and password of "
                    "an account that may change passwords");
    if ((c->detail = database_record_error(&d)) ||
        (c->detail = database_check_url(d.driver, d.url)))
        return ERR_BAD_REQUEST;
    if (database_ensure_key(c->request.call, &e) || e != ERR_OK ||
        (given->password.len &&
         (e = database_encrypt(c->node, d.name, given->password, &d.password))))
        return e;
    if (!probe(c, &d, DATABASE_LOGIN, &e))
        return e;
    return commit(c, &t, database_plan_put(c->node, &t, &d));
}

static enum err resume_database(struct database_call *c, struct database_record d)
{
    struct txn t = { .arena = &c->node->turn };
    enum err e;
    if (!probe(c, &d, DATABASE_LIST_ACCOUNTS, &e))
        return e;
    if (d.resumed_ms < c->node->machine.restored_ms)
        d.resumed_ms = c->node->machine.restored_ms;
    else if (database_is_paused(c->node, &d))
        return await_engine(c) ? ERR_OK
                               : FAIL(c, ERR_UNHEALTHY,
                                      "the cluster has not recorded its restore yet; try again");
    database_txn_put(c->node, &t, &d);
    return commit(c, &t, NULL);
}

/* True while the engine is still checking or replacing a restored password of the database. */
static bool is_resuming(struct node *n, const struct database_record *d)
{
    struct kv_range_result found = database_list_keys(n, SPAN(DATABASE_ROTATIONS));
    struct rotation r;
    for (size_t i = 0; i < found.n; i++)
        if (rotation_read(kv_value(found.items[i]), &r) && span_equal(r.database, d->name) &&
            secrets_withholds_login(n, &r))
            return true;
    return false;
}

/* Several databases may be on one server, so an account that any of them names is known. */
static void write_unknown_accounts(struct database_call *c, struct jsonw *w)
{
    struct kv_range_result managed = database_list_keys(c->node, SPAN(DATABASE_ACCOUNTS));
    struct kv_range_result databases = database_list_keys(c->node, SPAN(DATABASE_RECORDS));
    struct database_record d;
    struct map known;
    map_open(&known, &c->node->alloc);
    for (size_t i = 0; i < managed.n; i++) {
        struct span account = kv_key(managed.items[i]);
        span_cut(&account, ' ');
        map_set(&known, hash_bytes(account, 0), c);
    }
    for (size_t i = 0; i < databases.n; i++) {
        if (!database_record_read(kv_value(databases.items[i]), &d))
            continue;
        map_set(&known, hash_bytes(d.user, 0), c);
        while (d.allowed.len) {
            span_cut(&d.allowed, '=');
            map_set(&known, hash_bytes(span_cut(&d.allowed, '\n'), 0), c);
        }
    }
    jsonw_put_array(w, "unknown_accounts");
    for (struct span rest = c->accounts; rest.len;) {
        struct span account = span_cut(&rest, '\n');
        if (!map_get(&known, hash_bytes(account, 0)))
            jsonw_text(w, account);
    }
    jsonw_array_end(w);
    map_close(&known);
}

static int64_t version_of(struct node *n, struct span name)
{
    const struct kv_version *v = secrets_store_get(n, database_record_key(name, &n->turn));
    return v ? kv_version(v) : 0;
}

static enum err answer_database(struct database_call *c, const struct database_record *d)
{
    struct node *n = c->node;
    struct rotation r;
    if (c->asked->verb == DATABASE_ASK_ROTATE &&
        rotation_load(n, rotation_name_for_admin(d->name, &n->turn), &r)) {
        if (!r.error.len && await_engine(c))
            return ERR_OK;
        return FAIL(c, ERR_DATABASE_FAILED,
                    "the password of %.*s has not changed yet, and the server keeps trying%s%.*s",
                    SPAN_ARG(d->user), r.error.len ? ": " : "", SPAN_ARG(r.error));
    }
    if (c->asked->verb == DATABASE_ASK_RESUME && is_resuming(n, d))
        return await_engine(c) ? ERR_OK
                               : FAIL(c, ERR_DATABASE_FAILED,
                                      "a secret has no working password yet, and the server keeps "
                                      "trying; see confman rotation list");
    struct jsonw *w = http_begin_json_response(c->arena);
    rest_write_database(d, database_is_paused(n, d), w);
    jsonw_put_number(w, "version", version_of(n, d->name));
    if (c->asked->verb == DATABASE_ASK_RESUME)
        write_unknown_accounts(c, w);
    return finish(c, w);
}

static enum err list_databases(struct database_call *c)
{
    struct kv_range_result found = database_list_keys(c->node, SPAN(DATABASE_RECORDS));
    struct jsonw *w = http_begin_json_response(c->arena);
    struct database_record d;
    jsonw_put_array(w, "databases");
    for (size_t i = 0; i < found.n; i++)
        if (database_record_read(kv_value(found.items[i]), &d)) {
            jsonw_object(w);
            rest_write_database(&d, database_is_paused(c->node, &d), w);
            jsonw_put_number(w, "version", version_of(c->node, d.name));
            jsonw_object_end(w);
        }
    jsonw_array_end(w);
    return finish(c, w);
}

static enum err run_database(struct database_call *c)
{
    struct node *n = c->node;
    enum database_verb verb = c->asked->verb;
    struct span name = c->asked->database.name;
    struct txn t = { .arena = &n->turn };
    struct database_record d = { 0 };
    bool exists = database_load(n, name, &d);
    if (verb == DATABASE_ASK_PUT && !c->written)
        return put_database(c, d);
    if (!exists)
        return FAIL(c, ERR_NOT_FOUND, "there is no database %.*s; see confman database list",
                    SPAN_ARG(name));
    if (verb == DATABASE_ASK_GET || c->written)
        return answer_database(c, &d);
    if (verb == DATABASE_ASK_RESUME)
        return resume_database(c, d);
    return commit(c, &t,
                  verb == DATABASE_ASK_DELETE ? database_plan_delete(n, &t, name)
                                              : database_plan_admin_rotation(n, &t, name));
}

/* ---- rotations ---- */

static bool may(const struct database_call *c, struct call_resource resource)
{
    return call_may_access_list_item(&c->request, resource);
}

/* The caller must be able to write the whole folder that the administrator has named. Otherwise a
 * developer could publish the passwords of production in a secret for tests. */
static bool may_rotate(const struct database_call *c, const struct database_record *d,
                       struct span account)
{
    struct span key = c->resources[0].key, name = span_from(key, strlen(SECRET_ROOT));
    if (may(c, (struct call_resource){ .verb = CALL_ADMIN }) || database_allows(d, name, account))
        return true;
    for (size_t i = 0; i < name.len; i++)
        if (name.data[i] == '/' && database_allows(d, span_of(name.data, i), account) &&
            may(c, call_acl_resource_for_prefix(
                       CALL_DELETE, span_of(key.data, strlen(SECRET_ROOT) + i + 1), c->arena)))
            return true;
    return false;
}

/* The first password goes to accounts[0], so that must not be the account in use. */
static enum err check_first_use(struct database_call *c, struct rotation *r)
{
    const struct database_request *q = c->asked;
    struct span user, first = r->accounts[0];
    bool exists =
        kv_get(c->node->machine.kv, secret_store_key(q->name_space, q->path, c->arena), 0);
    if (!exists && (c->detail = secrets_path_error(c->node, q->name_space, q->path, c->arena)))
        return ERR_BAD_REQUEST;
    if (!secrets_peek_username(c->node, q->name_space, q->path, &user))
        return FAIL(c, ERR_DATABASE_CONFLICT,
                    "the secret has no field username, so it is not known which account is in use; "
                    "add it with confman secret patch");
    if (span_equal(user, first)) {
        r->accounts[0] = r->accounts[1];
        r->accounts[1] = first;
    }
    return ERR_OK;
}

static void fill_omitted_settings(struct rotation *r, const struct rotation *stored)
{
    if (r->period_ms < 0)
        r->period_ms = stored ? stored->period_ms : 0;
    if (r->grace_ms < 0)
        r->grace_ms = stored ? stored->grace_ms
                      : r->period_ms && r->period_ms / 2 < GRACE_DEFAULT_MS
                          ? r->period_ms / 2000 * 1000
                          : GRACE_DEFAULT_MS;
    if (stored && !r->database.len)
        r->database = stored->database;
    if (stored && !r->accounts[0].len)
        memcpy(r->accounts, stored->accounts, sizeof(r->accounts));
}

static enum err put_rotation(struct database_call *c, const struct rotation *stored)
{
    struct node *n = c->node;
    struct rotation r = c->asked->rotation;
    struct txn t = { .arena = &n->turn };
    struct key_ring ring = ring_of_namespace(n, c->asked->name_space);
    struct database_record d;
    enum err e;
    fill_omitted_settings(&r, stored);
    if (!r.database.len || !r.accounts[0].len)
        return FAIL(c, ERR_BAD_REQUEST, "a new rotation needs a database and its accounts");
    if ((c->detail = rotation_settings_error(&r)))
        return ERR_BAD_REQUEST;
    bool known = database_load(n, r.database, &d);
    for (int i = 0; known && i < 2; i++)
        if (!may_rotate(c, &d, r.accounts[i]))
            return FAIL(c, ERR_PERMISSION_DENIED,
                        "you may not rotate account %.*s into this secret; an administrator allows "
                        "it with confman database set %.*s --allow",
                        SPAN_ARG(r.accounts[i]), SPAN_ARG(d.name));
    if (!seal_is_unsealed(n))
        return ERR_SEALED;
    if (!stored && (e = check_first_use(c, &r)) != ERR_OK)
        return e;
    const char *refusal = rotation_plan_put(n, &t, &r);
    if (!refusal && !secrets_store_get(n, ring.at))
        return ring_add_key(c->request.call, &ring, true, SPAN_NONE);
    txn_require_unchanged(&t, n->machine.kv, c->resources[0].key);
    c->awaited_count = !stored;
    return commit(c, &t, refusal);
}

/* The database's own message may name its host, so mere readers of the secret do not get it. */
static void write_rotation(struct database_call *c, struct rotation r, struct span key,
                           struct jsonw *w)
{
    struct span error = r.error;
    if (key.len && !may(c, call_acl_resource_for_key(CALL_PUT, key)))
        r.error = span_cut(&error, ':');
    rotation_write_json(c->node, &r, w);
}

/* Only root sees the rotations without a secret, such as Vault's static roles. */
static enum err list_rotations(struct database_call *c)
{
    struct node *n = c->node;
    struct span only = c->asked->name_space;
    struct kv_range_result found = database_list_keys(n, SPAN(DATABASE_ROTATIONS));
    struct jsonw *w = http_begin_json_response(c->arena);
    struct rotation r;
    jsonw_put_array(w, "rotations");
    for (size_t i = 0; i < found.n; i++) {
        struct span name_space = SPAN_NONE, path, key = SPAN_NONE;
        if (!rotation_read(kv_value(found.items[i]), &r))
            continue;
        if (rotation_get_secret(&r, &name_space, &path))
            key = secret_store_key(name_space, path, &n->turn);
        if ((!only.len || span_equal(only, name_space)) &&
            may(c, call_acl_resource_for_key(key.len ? CALL_READ : CALL_ADMIN, key))) {
            jsonw_object(w);
            write_rotation(c, r, key, w);
            jsonw_object_end(w);
        }
    }
    jsonw_array_end(w);
    return finish(c, w);
}

static const char *why_not_stop(const struct database_call *c, const struct rotation *r)
{
    /* The next password of a single account may be set already, and only the record has it. */
    if (r->phase == ROTATION_PREPARING && !rotation_has_two_accounts(r) && !r->error.len &&
        !secrets_withholds_login(c->node, r))
        return "the password is being changed; try again";
    if (c->asked->force)
        return NULL;
    if (secrets_withholds_login(c->node, r))
        return "applications would get a password from the backup, which may no longer work; run "
               "confman database resume first, or use --force";
    if (r->phase == ROTATION_WAITING && !r->confirmed)
        return "instances may still use the old password, which would never be retired, and which "
               "a new rotation would replace at once; wait until confman rotation get shows idle, "
               "or use --force";
    return NULL;
}

/* After a scheduled retirement, the old account's sessions are still there to be ended. */
static enum err confirm(struct database_call *c, struct rotation r)
{
    struct txn t = { .arena = &c->node->turn };
    if (!rotation_has_two_accounts(&r) || r.phase == ROTATION_PREPARING)
        return commit(c, &t, "no old password waits to be retired");
    c->retiring = arena_copy(c->arena, r.accounts[!r.active]);
    if (c->asked->retiring.len && !span_equal(c->asked->retiring, c->retiring))
        return FAIL(c, ERR_DATABASE_CONFLICT,
                    "the old account is %.*s, not %.*s, so nothing has changed; %.*s is published",
                    SPAN_ARG(c->retiring), SPAN_ARG(c->asked->retiring),
                    SPAN_ARG(r.accounts[r.active]));
    /* A database with a password history would refuse the same password a second time. */
    enum err e = r.phase == ROTATION_IDLE
                     ? database_encrypt_new_password(c->node, r.database, &r.passwords[!r.active])
                     : ERR_OK;
    if (e != ERR_OK)
        return e;
    c->awaited_count = r.count;
    r.phase = r.phase == ROTATION_IDLE ? ROTATION_RETIRING : r.phase;
    r.confirmed = true;
    r.error = SPAN_NONE;
    rotation_txn_put(c->node, &t, &r);
    return commit(c, &t, NULL);
}

/* The repair of the active account publishes a password too, but leaves the confirmation open. */
static bool is_retired(const struct database_call *c, const struct rotation *r)
{
    return (r->count > c->awaited_count && !r->confirmed) || r->phase == ROTATION_IDLE ||
           r->phase == ROTATION_PREPARING;
}

static enum err await_retirement(struct database_call *c, const struct rotation *r)
{
    if (!r->error.len && await_engine(c))
        return ERR_OK;
    return FAIL(c, ERR_DATABASE_FAILED,
                "account %.*s may still be in use, and the server keeps trying, so name this "
                "account if you confirm again%s%.*s",
                SPAN_ARG(c->retiring), r->error.len ? ": " : "", SPAN_ARG(r->error));
}

static enum err run_rotation(struct database_call *c)
{
    struct node *n = c->node;
    enum database_verb verb = c->asked->verb;
    struct txn t = { .arena = &n->turn };
    struct rotation r;
    bool exists = rotation_load(n, c->asked->rotation.name, &r);
    if (verb == DATABASE_ASK_PUT && !c->written)
        return put_rotation(c, exists ? &r : NULL);
    if (!exists)
        return FAIL(c, ERR_NOT_FOUND, "this secret is not rotated");
    if (verb == DATABASE_ASK_CONFIRM && c->written && !is_retired(c, &r))
        return await_retirement(c, &r);
    if (verb == DATABASE_ASK_GET || c->written) {
        if (r.count < c->awaited_count && !r.error.len && r.phase != ROTATION_WAITING &&
            await_engine(c))
            return ERR_OK;
        struct jsonw *w = http_begin_json_response(c->arena);
        write_rotation(c, r, c->resources[0].key, w);
        jsonw_put_text_if_set(w, "retired", c->retiring);
        return finish(c, w);
    }
    if (verb == DATABASE_ASK_ROTATE) {
        c->awaited_count = r.count + 1;
        return commit(c, &t, rotation_plan_request(n, &t, &r));
    }
    if (verb == DATABASE_ASK_DELETE) {
        rotation_plan_delete(n, &t, &r);
        return commit(c, &t, why_not_stop(c, &r));
    }
    return confirm(c, r);
}

/* ---- the pipeline ---- */

static void run(struct call_request *request)
{
    struct database_call *c = request->context;
    const struct database_request *q = c->asked;
    enum err e;
    c->detail = NULL;
    c->writing = false;
    if (q->verb == DATABASE_ASK_LIST)
        e = q->of_rotation ? list_rotations(c) : list_databases(c);
    else if (q->verb == DATABASE_ASK_DELETE && c->written)
        e = answer_deleted(c);
    else if (q->has_version && !c->written && q->version != version_of(c->node, q->database.name))
        e = FAIL(
            c, ERR_PRECONDITION,
            "the database has changed since you read it; read it again, then repeat the write");
    else
        e = q->of_rotation ? run_rotation(c) : run_database(c);
    if (e != ERR_OK)
        call_refuse(request, e);
}

static void committed(struct call_request *request, const struct reply *reply)
{
    struct database_call *c = request->context;
    (void)reply;
    c->written = c->writing;
    c->deadline_ms = loop_now_ms(c->node->loop) + PUBLISH_WAIT_MS;
    if (c->written)
        run(request);
    else
        call_resume(request);
}

static void refused(struct call_request *request, enum err e)
{
    call_refuse_http(request->call, e, ((struct database_call *)request->context)->detail);
}

static void gone(struct call_request *request)
{
    struct database_call *c = request->context;
    struct span password = c->asked->database.password;
    cipher_wipe((void *)(uintptr_t)password.data, password.len);
    if (c->probe)
        c->probe->call = NULL;
    c->probe = NULL;
}

void databases_handle_rest(struct call *call)
{
    static const struct call_ops ops = {
        .run = run, .committed = committed, .refused = refused, .gone = gone
    };
    struct database_call *c = ARENA_NEW(&call->arena, struct database_call);
    struct database_request *q = c->asked = call->rest->database;
    bool writes = q->verb >= DATABASE_ASK_PUT;
    struct span key = q->of_rotation ? secret_store_key(q->name_space, q->path, &call->arena)
                                     : database_record_key(q->database.name, &call->arena);
    c->node = call->node;
    c->arena = &call->arena;
    c->deadline_ms = loop_now_ms(c->node->loop) + PUBLISH_WAIT_MS;
    c->resources[0] = call_acl_resource_for_key(!q->of_rotation                ? CALL_ADMIN
                                                : q->verb == DATABASE_ASK_LIST ? CALL_USER
                                                                               : CALL_READ,
                                                key);
    c->resources[1] = call_acl_resource_for_key(CALL_PUT, key);
    c->request = (struct call_request){ .ops = &ops,
                                        .context = c,
                                        .resources = c->resources,
                                        .n_resources = q->of_rotation && writes ? 2 : 1,
                                        .consistency = CALL_STRICT,
                                        .writes = writes };
    if (q->database.password.len)
        conn_mark_sensitive(call->conn);
    call_submit(call, &c->request);
}
