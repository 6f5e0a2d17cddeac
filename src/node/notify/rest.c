/* Executes the REST calls that add, list, test and remove targets. */
#include "api/rest/push/target.h"
#include "base/format.h"
#include "core/txn/txn.h"
#include "io/fetch/fetch.h"
#include "node/call/pipeline.h"
#include "node/notify/notify_int.h"
#include "node/secrets/secrets.h"

struct target_call {
    struct call_request request;
    struct call_resource resource;
    struct target_request *asked;
    struct node *node;
    struct arena *arena;
    const char *detail; /* of a refusal */
    const char *secret;
    bool awaits_key; /* The pending write only creates the key that encrypts URLs. */
    struct sending *test;
    struct send_result *tested;
    int64_t tested_created_ms; /* identifies the target, which may be replaced meanwhile */
};

#define FAIL(c, e, ...) ((c)->detail = arena_format((c)->arena, __VA_ARGS__), (e))

static enum err describe(struct call_request *request)
{
    struct target_call *c = request->context;
    struct span project = c->asked->target.project;
    struct project_role role;
    bool owns = project.len &&
                project_role_of(c->node->machine.auth, request->user, project, &role) &&
                role.kind == PROJECT_OWNER;
    c->resource.verb = project.len && !request->writes ? CALL_READ : owns ? CALL_USER : CALL_ADMIN;
    c->detail = NULL;
    return ERR_OK;
}

static struct notify_statuses list_targets(const struct target_call *c)
{
    struct span prefix = notify_target_key(c->asked->target.project, SPAN_NONE, c->arena);
    struct notify_statuses all = notify_list(c->node->machine.kv, prefix, c->arena);
    for (size_t i = 0; i < all.n && node_is_copy(c->node); i++) {
        all.items[i].progress.failing = true;
        memcpy(all.items[i].progress.error, NOTIFY_COPY_ERROR, sizeof(NOTIFY_COPY_ERROR));
    }
    return all;
}

static void answer(const struct target_call *c)
{
    struct http_answer a;
    if (c->asked->verb == TARGET_LIST)
        target_answer_list(list_targets(c), c->arena, &a);
    else
        target_answer_done(c->asked, c->secret, c->arena, &a);
    call_answer_http(c->request.call, &a);
}

/* An owner has no permission on the key, so the server writes it. */
static enum err commit(struct target_call *c, struct txn *t)
{
    if (c->asked->target.project.len)
        txn_require_unchanged(t, c->node->machine.kv, c->resource.key);
    struct request r = txn_to_request(t, true);
    call_commit(&c->request, &r);
    return ERR_OK;
}

/* ---- adding ---- */

static enum err resolve_environments(struct target_call *c, struct notify_target *t)
{
    const struct kv *kv = c->node->machine.kv;
    struct span *names = ARENA_ARRAY(c->arena, struct span, t->environments.n + 1);
    struct project_environment unused;
    struct project p;
    bool of_project = t->project.len && project_load(kv, t->project, c->arena, &p);
    for (size_t i = 0; i < t->environments.n; i++) {
        names[i] = t->environments.items[i];
        if (of_project)
            names[i] = own_environment_resolve(kv, t->project, c->request.user, names[i], c->arena);
        if (!environment_name_is_valid(names[i]))
            return FAIL(c, ERR_BAD_REQUEST, "item %zu of environments is no valid name", i + 1);
        if (of_project ? !project_find_environment(kv, &p, names[i], c->arena, &unused)
                       : !environment_exists(kv, names[i], c->arena))
            return FAIL(c, ERR_BAD_REQUEST, "the %s has no environment %.*s",
                        of_project ? "project" : "cluster", SPAN_ARG(names[i]));
    }
    t->environments.items = names;
    return ERR_OK;
}

static enum err check_address(struct target_call *c, struct notify_target *t,
                              struct notify_address *to)
{
    if ((c->detail = notify_parse_url(c->asked->url, t->kind, c->arena, to)))
        return ERR_BAD_REQUEST;
    if (!to->mail_from && !fetch_allows(to->url))
        return FAIL(c, ERR_BAD_REQUEST, "plain HTTP would expose the URL; use https://");
    if (t->project.len && (c->detail = notifier_check_host(c->node, to, c->arena)))
        return ERR_TARGET_HOST;
    t->kind = span_text(notify_kind_name(to->kind));
    t->host = span_text(to->shown);
    t->name = t->name.len ? t->name : t->kind;
    return ERR_OK;
}

static enum err add(struct target_call *c)
{
    struct node *n = c->node;
    const struct kv *kv = n->machine.kv;
    struct notify_target *t = &c->asked->target;
    struct txn txn = { .arena = c->arena };
    struct notify_address to;
    struct buf value;
    uint8_t random[NOTIFY_SECRET_BYTES];
    enum err e = check_address(c, t, &to);
    if (e != ERR_OK || (e = resolve_environments(c, t)) != ERR_OK)
        return e;
    struct span key = notify_target_key(t->project, t->name, c->arena);
    struct span prefix = notify_target_key(t->project, SPAN_NONE, c->arena);
    if (kv_get(kv, key, 0))
        return FAIL(c, ERR_TARGET_EXISTS,
                    "there is a target named %.*s already; remove it, or give this one a name",
                    SPAN_ARG(t->name));
    if (kv_count(kv, prefix, kv_prefix_end(prefix, c->arena)) >= NOTIFY_TARGETS_MAX)
        return ERR_TARGETS_TOO_MANY;
    c->awaits_key = secrets_ensure_ca_wrapping_key(c->request.call, &e);
    if (c->awaits_key || e != ERR_OK)
        return e;
    cipher_random(random, sizeof(random));
    c->secret = to.kind == NOTIFY_WEBHOOK ? notify_make_secret(random, c->arena) : NULL;
    t->created_by = arena_copy(c->arena, c->request.user);
    t->created_ms = loop_wall_ms(n->loop);
    e = notifier_seal_url(n, t, c->asked->url, span_text(c->secret ? c->secret : ""), c->arena);
    if (e != ERR_OK)
        return e;
    buf_open(&value, &n->alloc);
    notify_target_write(t, &value);
    txn_require_no_put_in_prefix(&txn, kv, prefix);
    txn_put(&txn, key, &value);
    return commit(c, &txn);
}

/* ---- testing and removing ---- */

static void on_tested(void *context, const struct send_result *result)
{
    struct target_call *c = context;
    c->test = NULL;
    c->tested = memcpy(ARENA_NEW(c->arena, struct send_result), result, sizeof(*result));
    call_resume(&c->request);
}

static enum err start_test(struct target_call *c, const struct kv_version *record)
{
    struct node *n = c->node;
    struct notify_target t;
    if (!notify_target_read(record, &n->turn, &t))
        return FAIL(c, ERR_TARGET_FAILED, "the target's record is malformed; remove the target");
    if (thread_count_jobs(n->state.notifier->pools[POOL_TESTS]) >= NOTIFY_TESTS_MAX)
        return FAIL(c, ERR_TOO_MANY_REQUESTS, "too many tests are under way; try again soon");
    struct event e = { .kind = EVENT_TEST,
                       .at_ms = loop_wall_ms(n->loop),
                       .project = t.project,
                       .object = t.name,
                       .actor = c->request.user };
    struct notify_item item = notifier_make_item(
        n, &e, arena_format_span(&n->turn, "test-%016llx", (unsigned long long)loop_random()));
    c->tested_created_ms = t.created_ms;
    c->test = sending_start(n, POOL_TESTS, &t, (struct notify_message){ .items = &item, .n = 1 },
                            on_tested, c);
    return ERR_OK;
}

/* Makes the write that stores the test's outcome as the target's state. Returns false if none is
 * needed. While events wait, their next attempt decides. */
static bool plan_new_state(struct target_call *c, const struct kv_version *record, struct txn *t,
                           struct request *out)
{
    const struct kv *kv = c->node->machine.kv;
    struct notify_status s;
    struct notify_progress *p = &s.progress;
    struct buf value;
    bool fails = !c->tested->accepted;
    if (!notify_status_read(kv, record, c->arena, &s) || p->waiting ||
        s.target.created_ms != c->tested_created_ms ||
        (p->failing == fails && (!fails || strcmp(p->error, c->tested->error) == 0)))
        return false;
    struct span key = notify_progress_key(&s.target, c->arena);
    p->failing = fails;
    if (fails) {
        p->failure_ms = loop_wall_ms(c->node->loop);
        memcpy(p->error, c->tested->error, sizeof(p->error));
    }
    buf_open(&value, &c->node->alloc);
    notify_progress_write(&s.target, p, &value);
    txn_require_unchanged(t, kv, key);
    txn_put(t, key, &value);
    *out = txn_to_request(t, true);
    out->reserve = (struct request_reserve){ RESERVE_LOGIN, true };
    return true;
}

static enum err finish_test(struct target_call *c, const struct kv_version *record)
{
    struct txn t = { .arena = c->arena };
    struct request r;
    bool changes = plan_new_state(c, record, &t, &r);
    if (!c->tested->accepted) {
        /* This write is not the call's, which the audit log must show as failed. */
        bool is_lost = changes && replica_propose(c->node, &r, NULL, 0) != ERR_OK;
        return FAIL(c, ERR_TARGET_FAILED, "the test has failed: %s%s", c->tested->error,
                    is_lost ? "; the target's state could not be stored" : "");
    }
    if (changes) {
        call_commit(&c->request, &r);
    } else {
        call_audit_no_op_write(&c->request);
        answer(c);
    }
    return ERR_OK;
}

static enum err test(struct target_call *c, const struct kv_version *record)
{
    enum err e = c->test || c->tested ? ERR_OK : start_test(c, record);
    if (c->test)
        call_suspend(&c->request, 0);
    else if (c->tested)
        e = finish_test(c, record);
    return e;
}

static enum err execute(struct target_call *c)
{
    const struct kv *kv = c->node->machine.kv;
    const struct notify_target *t = &c->asked->target;
    struct span key = notify_target_key(t->project, t->name, c->arena);
    struct txn txn = { .arena = c->arena };
    if (t->project.len && !project_exists(kv, t->project))
        return ERR_PROJECT_NOT_FOUND;
    if (c->asked->verb == TARGET_ADD)
        return add(c);
    if (c->asked->verb == TARGET_LIST) {
        answer(c);
        return ERR_OK;
    }
    if (!kv_get(kv, key, 0))
        return FAIL(c, ERR_NOT_FOUND, "the %s has no target named %.*s",
                    t->project.len ? "project" : "cluster", SPAN_ARG(t->name));
    if (c->asked->verb == TARGET_TEST)
        return test(c, kv_get(kv, key, 0));
    struct notify_status s;
    bool is_valid = notify_status_read(kv, kv_get(kv, key, 0), c->arena, &s);
    c->asked->dropped = is_valid ? s.progress.waiting : 0;
    txn_require_unchanged(&txn, kv, key);
    txn_delete(&txn, key, SPAN_NONE);
    return commit(c, &txn);
}

/* ---- the pipeline's callbacks ---- */

static void run(struct call_request *request)
{
    enum err e = execute(request->context);
    if (e != ERR_OK)
        call_refuse(request, e);
}

static void committed(struct call_request *request, const struct reply *reply)
{
    const struct target_call *c = request->context;
    (void)reply;
    if (c->awaits_key)
        call_resume(request);
    else
        answer(c);
}

static void refused(struct call_request *request, enum err e)
{
    struct target_call *c = request->context;
    struct span project = c->asked->target.project;
    if (e == ERR_PERMISSION_DENIED && !project.len)
        c->detail = "permission denied: only root manages the cluster's targets; name a project";
    else if (e == ERR_PERMISSION_DENIED)
        c->detail = arena_format(
            c->arena,
            request->writes
                ? "permission denied: only an owner of project %.*s manages its targets; ask one"
                : "permission denied: you are not a member of a project %.*s",
            SPAN_ARG(project));
    if (c->detail)
        call_refuse_http(request->call, e, c->detail);
    else
        call_end(request->call, e);
}

static void gone(struct call_request *request)
{
    struct target_call *c = request->context;
    sending_abandon(c->test);
}

void notify_handle_rest(struct call *call)
{
    static const struct call_ops ops = {
        .describe = describe, .run = run, .committed = committed, .refused = refused, .gone = gone
    };
    struct target_call *c = ARENA_NEW(&call->arena, struct target_call);
    c->asked = call->rest->target;
    c->node = call->node;
    c->arena = &call->arena;
    c->resource.key = c->asked->target.project.len
                          ? project_record_key(c->asked->target.project, c->arena)
                          : keys_prefix(KEYS_TARGET);
    bool writes = c->asked->verb != TARGET_LIST;
    bool strict = writes || call_consistency_needs_read_index(call);
    c->request = (struct call_request){ .ops = &ops,
                                        .context = c,
                                        .resources = &c->resource,
                                        .n_resources = 1,
                                        .consistency = strict ? CALL_STRICT : CALL_AVAILABLE,
                                        .writes = writes };
    call_submit(call, &c->request);
}
