/* Executes the REST calls about a project's locks (core/lock).
 *
 * The client names its place in the queue, so it can repeat any call, at any member. Unlike with
 * etcd's Lock service, a call that ends gives nothing up: its client may already have been told by
 * another member that it holds the lock.
 *
 * The server makes each write with its own permissions. A client never learns of the lease, and
 * cannot write the keys in any other way. */
#include "api/rest/service/lock.h"
#include "base/format.h"
#include "core/project/plan.h"
#include "node/call/rest/project_key.h"
#include "node/streams/streams_int.h"

/* A holder renews once for each wait. Short waits leave it the time to find another member. */
enum { WAITS_PER_TTL = 5 };

struct lock_call {
    struct call_request request;
    struct call_resource resource;
    const struct lock_request *asked;
    struct node *node;
    struct arena *arena;   /* the call's */
    struct lock_name lock; /* with the project and the environment filled in */
    struct span queue, key, run_key;
    int64_t lease, run_lease; /* granted for `key` and `run_key` */
    int64_t *granting;        /* which of the two is being granted */
    int64_t began_ms;
    bool is_alive; /* This call has created or renewed the lease of `key`. */
    struct watcher *watcher;
    struct loop_timer wakeup;
    const char *detail; /* of a refusal */
};

static enum err fail(struct lock_call *c, enum err e, const char *detail)
{
    c->detail = detail;
    return e;
}

static const struct kv_version *get(const struct lock_call *c, struct span key)
{
    return kv_get(c->node->machine.kv, key, 0);
}

static const struct kv_version *find_key(const struct lock_call *c, int64_t before)
{
    return lock_find_key(c->node->machine.kv, c->queue, before, &c->node->turn);
}

static enum err answer(struct lock_call *c, struct lock_outcome outcome)
{
    struct http_answer a;
    outcome.fence.lock = c->lock;
    lock_answer_outcome(c->node->machine.kv, &outcome, c->arena, &a);
    call_answer_http(c->request.call, &a);
    return ERR_OK;
}

static enum err commit(struct lock_call *c, struct request r)
{
    r.auth_revision = REQUEST_BY_NODE;
    call_commit(&c->request, &r);
    return ERR_OK;
}

static enum err revoke_lease_of(struct lock_call *c, const struct kv_version *v)
{
    return commit(c, (struct request){ .type = REQUEST_LEASE_REVOKE, .lease.id = kv_lease(v) });
}

/* ---- waiting ---- */

static void stop_watching(struct call_request *request)
{
    struct lock_call *c = request->context;
    if (c->watcher)
        watch_remove(c->node->state.streams->project_locks, c->watcher);
    c->watcher = NULL;
    loop_timer_clear(c->node->loop, &c->wakeup);
}

/* Suspends the call until the key is deleted or, if it is NULL, until the queue changes. Returns
 * false if the call's time is up. */
static bool await_change(struct lock_call *c, const struct kv_version *key, int64_t wait_ms)
{
    struct node *n = c->node;
    int64_t left_ms = c->began_ms + wait_ms - loop_now_ms(n->loop);
    struct kv_range range = { .key = key ? kv_key(key) : SPAN_NONE };
    if (left_ms <= 0)
        return false;
    if (!key)
        lock_queue_range(c->queue, &n->turn, &range);
    struct watch_spec spec = { .key = range.key, .range_end = range.range_end, .owner = c };
    c->watcher = watch_add(n->state.streams->project_locks, &spec, kv_revision(n->machine.kv));
    call_mark_long_lived(c->request.call);
    call_suspend(&c->request, left_ms);
    return true;
}

static void on_wakeup(void *context)
{
    call_resume(&((struct lock_call *)context)->request);
}

/* The calls resume from a timer, because they must not propose while a command is applied. */
void project_locks_on_keys_changed(struct node *n, const struct machine_done *d)
{
    struct watch_batch *batches;
    struct watch_stats stats;
    size_t n_batches;
    watch_stats(n->state.streams->project_locks, &stats);
    if (!stats.watchers)
        return;
    watch_match_sorted_changes(n->state.streams->project_locks, d->changes, d->n_changes, d->runs,
                               d->n_runs, &n->apply, &batches, &n_batches);
    for (size_t i = 0; i < n_batches; i++) {
        struct lock_call *c = batches[i].watcher->owner;
        loop_timer_set(n->loop, &c->wakeup, loop_now_ms(n->loop));
    }
}

/* ---- reading ---- */

static enum err list_locks(struct lock_call *c)
{
    struct arena *turn = &c->node->turn;
    struct kv_range range = { .key = lock_folder(c->lock, turn) };
    struct kv_range_result keys;
    struct http_answer a;
    struct span id, previous = SPAN_NONE;
    size_t n = 0;
    range.range_end = kv_prefix_end(range.key, turn);
    enum err e = kv_range(c->node->machine.kv, &range, turn, &keys);
    if (e != ERR_OK)
        return e;
    struct lock_name *locks = ARENA_ARRAY(turn, struct lock_name, keys.n + 1);
    for (size_t i = 0; i < keys.n; i++) {
        struct span key = kv_key(keys.items[i]);
        if (!lock_split_key(key, &locks[n], &id) ||
            span_equal(previous, span_of(key.data, key.len - id.len)))
            continue;
        previous = span_of(key.data, key.len - id.len);
        n += (!c->lock.environment.len || span_equal(locks[n].environment, c->lock.environment)) &&
             call_may_access_list_item(&c->request, call_acl_resource_for_key(CALL_READ, key));
    }
    lock_answer_list(c->node->machine.kv, locks, n, c->arena, &a);
    call_answer_http(c->request.call, &a);
    return ERR_OK;
}

static enum err get_lock(struct lock_call *c)
{
    const struct kv_version *holder = find_key(c, 0);
    struct http_answer a;
    if (c->asked->token == (holder ? kv_create_revision(holder) : 0) &&
        await_change(c, holder, c->asked->wait_ms))
        return ERR_OK;
    lock_answer_one(c->node->machine.kv, c->lock, c->arena, &a);
    call_answer_http(c->request.call, &a);
    return ERR_OK;
}

/* ---- contending ---- */

static enum err grant(struct lock_call *c, int64_t *lease, int64_t ttl_s)
{
    c->granting = lease;
    return commit(
        c, (struct request){ .type = REQUEST_LEASE_GRANT, .prepares = true, .lease.ttl_s = ttl_s });
}

static struct kv_compare unchanged(struct span key, const struct kv_version *v)
{
    return (struct kv_compare){
        .key = key, .target = KV_IF_MOD, .result = KV_IF_EQUAL, .number = v ? v->mod_revision : 0
    };
}

static struct kv_op put(struct span key, struct span value, int64_t lease)
{
    return (struct kv_op){ .type = KV_OP_PUT,
                           .put = { .key = key, .value = value, .lease = lease } };
}

static enum err check_room(struct lock_call *c)
{
    struct span folder = lock_folder(c->lock, &c->node->turn);
    if (kv_count(c->node->machine.kv, folder, kv_prefix_end(folder, &c->node->turn)) <
        LOCK_KEYS_MAX)
        return ERR_OK;
    c->node->metrics.locks_refused++;
    return ERR_LOCKS_TOO_MANY;
}

/* Takes the last place in the queue. The period is claimed by the same write. */
static enum err join_queue(struct lock_call *c)
{
    const struct lock_request *asked = c->asked;
    const struct kv_version *record = get(c, c->run_key);
    struct lock_run last = lock_run_decode(record), run = { .id = asked->id };
    bool claims = asked->period_ms && !span_equal(last.id, asked->id);
    run.due_ms = lock_period_due_ms(last.due_ms, asked->period_ms, loop_wall_ms(c->node->loop));
    if (claims && !run.due_ms) {
        call_audit_no_op_write(&c->request);
        return answer(c, (struct lock_outcome){ .skipped = true });
    }
    enum err e = check_room(c);
    if (e != ERR_OK)
        return e;
    if (!c->lease)
        return grant(c, &c->lease, asked->ttl_ms / 1000);
    if (claims && !c->run_lease)
        return grant(c, &c->run_lease, lock_period_ttl_s(asked->period_ms));
    struct kv_compare compares[] = { unchanged(c->key, NULL), unchanged(c->run_key, record) };
    struct kv_op ops[] = { put(c->key, asked->value, c->lease),
                           put(c->run_key, lock_run_encode(run, &c->node->turn), c->run_lease) };
    size_t n = claims ? 2 : 1;
    struct kv_txn txn = { .compares = compares, .n_compares = n, .success = ops, .n_success = n };
    return commit(c, (struct request){ .type = REQUEST_TXN, .txn = txn });
}

/* Serves LOCK_ACQUIRE, which waits for the lock, and LOCK_RENEW, which waits for its loss. */
static enum err contend(struct lock_call *c)
{
    bool acquires = c->asked->verb == LOCK_ACQUIRE;
    const struct kv_version *own = get(c, c->key);
    struct lease_info lease;
    if (!own)
        return acquires && !c->is_alive ? join_queue(c) : answer(c, (struct lock_outcome){ 0 });
    enum err e = lease_look(c->node->machine.lease, kv_lease(own), 0, false, c->arena, &lease);
    if (e != ERR_OK)
        return e;
    if (acquires && lease.ttl_s * 1000 != c->asked->ttl_ms)
        return fail(c, ERR_BAD_REQUEST, "this id is in the queue with another ttl_ms");
    if (!c->is_alive)
        return commit(c, (struct request){ .type = REQUEST_LEASE_RENEW, .lease.id = lease.id });
    const struct kv_version *preceding = find_key(c, kv_create_revision(own));
    int64_t longest_ms = lease.ttl_s * 1000 / WAITS_PER_TTL;
    if (acquires == (preceding != NULL) &&
        await_change(c, acquires ? preceding : own,
                     c->asked->wait_ms < longest_ms ? c->asked->wait_ms : longest_ms))
        return ERR_OK;
    return answer(c, (struct lock_outcome){ .fence.token = preceding ? 0 : kv_create_revision(own),
                                            .ttl_ms = lease.ttl_s * 1000,
                                            .holder = preceding ? find_key(c, 0) : NULL });
}

/* A contender that leaves before its turn has not run its job, so it gives the period back. */
static enum err release(struct lock_call *c)
{
    const struct kv_version *own = get(c, c->key), *record = get(c, c->run_key);
    if (!own) {
        call_audit_no_op_write(&c->request);
        return answer(c, (struct lock_outcome){ 0 });
    }
    bool withdraws = span_equal(lock_run_decode(record).id, c->asked->id) && find_key(c, 0) != own;
    return revoke_lease_of(c, withdraws ? record : own);
}

static enum err delete_by_force(struct lock_call *c)
{
    const struct kv_version *v = c->asked->of_last_run ? get(c, c->run_key) : find_key(c, 0);
    if (!v)
        return fail(c, ERR_NOT_FOUND,
                    arena_format(c->arena,
                                 c->asked->of_last_run ? "the lock %.*s has no run on record"
                                                       : "nobody holds the lock %.*s",
                                 SPAN_ARG(c->lock.name)));
    if (c->asked->token >= 0 && c->asked->token != kv_create_revision(v))
        return fail(c, ERR_PRECONDITION, "the lock has another holder by now; look at it again");
    return revoke_lease_of(c, v);
}

/* ---- whose lock it is ---- */

/* Returns the project of the caller's key, or the only one in which the caller has a role. */
static struct span find_own_project(const struct lock_call *c)
{
    const struct machine *m = &c->node->machine;
    struct project_role role;
    struct span found = SPAN_NONE;
    if (project_key_of(m->auth, c->request.user, &role))
        return role.project;
    struct kv_range_result all = project_list(m->kv, &c->node->turn);
    for (size_t i = 0; i < all.n; i++) {
        struct span name = span_from(kv_key(all.items[i]), keys_prefix(KEYS_PROJECT).len);
        if (!project_role_of(m->auth, c->request.user, name, &role))
            continue;
        if (found.len)
            return SPAN_NONE;
        found = name;
    }
    return found;
}

static void complete_name(struct lock_call *c)
{
    struct lock_name *lock = &c->lock;
    struct project_role key;
    *lock = c->asked->lock;
    if (call_selected_project(c->request.call, &key) &&
        (!lock->project.len || span_equal(lock->project, key.project))) {
        lock->project = arena_copy(c->arena, key.project);
        if (!lock->environment.len)
            lock->environment = arena_copy(c->arena, key.environment);
    }
    if (!lock->project.len && (c->asked->verb != LOCK_LIST || lock->environment.len))
        lock->project = arena_copy(c->arena, find_own_project(c));
    if (lock->project.len && lock->environment.len)
        lock->environment = arena_copy(
            c->arena, own_environment_resolve(c->node->machine.kv, lock->project, c->request.user,
                                              lock->environment, c->arena));
}

static enum err describe(struct call_request *request)
{
    struct lock_call *c = request->context;
    if (c->queue.len)
        return ERR_OK;
    complete_name(c);
    c->resource = (struct call_resource){ .verb = CALL_USER };
    if (c->asked->verb == LOCK_LIST || !c->lock.project.len || !c->lock.environment.len)
        return ERR_OK;
    c->queue = lock_queue(c->lock, c->arena);
    c->run_key = ARENA_JOIN(c->arena, c->queue, SPAN("/"));
    c->key = ARENA_JOIN(c->arena, c->run_key, c->asked->id);
    c->resource = call_acl_resource_for_key(request->writes ? CALL_PUT : CALL_READ, c->queue);
    return ERR_OK;
}

static enum err check_name(struct lock_call *c)
{
    const struct kv *kv = c->node->machine.kv;
    struct arena *turn = &c->node->turn;
    struct project p;
    struct project_environment unused;
    if (!c->queue.len)
        return fail(c, ERR_BAD_REQUEST,
                    c->lock.project.len
                        ? "a lock belongs to an environment; name it with -e or ?environment="
                        : "a lock belongs to a project; name it with --project or ?project=, or "
                          "use an application's key");
    if (!project_load(kv, c->lock.project, turn, &p))
        return ERR_PROJECT_NOT_FOUND;
    if (!project_find_environment(kv, &p, c->lock.environment, turn, &unused))
        return fail(c, ERR_UNKNOWN_ENVIRONMENT,
                    arena_format(c->arena, "the project %.*s has no environment %.*s",
                                 SPAN_ARG(p.name), SPAN_ARG(c->lock.environment)));
    return ERR_OK;
}

/* ---- the pipeline's callbacks ---- */

static void run(struct call_request *request)
{
    static enum err (*const verbs[])(struct lock_call *) = {
        [LOCK_LIST] = list_locks, [LOCK_GET] = get_lock,    [LOCK_ACQUIRE] = contend,
        [LOCK_RENEW] = contend,   [LOCK_RELEASE] = release, [LOCK_DELETE] = delete_by_force,
    };
    struct lock_call *c = request->context;
    stop_watching(request);
    enum err e = c->asked->verb == LOCK_LIST ? ERR_OK : check_name(c);
    if (e == ERR_OK)
        e = verbs[c->asked->verb](c);
    if (e != ERR_OK)
        call_refuse(request, e);
}

/* Runs the call again after its lease has ended under it. This member may not have applied that
 * yet, so it waits for a new read index. */
static void start_over(struct lock_call *c)
{
    c->lease = c->run_lease = 0;
    c->request.call->current = false;
    call_resume(&c->request);
}

static void committed(struct call_request *request, const struct reply *reply)
{
    struct lock_call *c = request->context;
    struct http_answer a;
    if (c->asked->verb == LOCK_DELETE) {
        c->node->metrics.locks_forced += !c->asked->of_last_run;
        lock_answer_one(c->node->machine.kv, c->lock, c->arena, &a);
        call_answer_http(request->call, &a);
    } else if (reply->type == REQUEST_LEASE_RENEW && reply->lease.ttl_s <= 0) {
        start_over(c);
    } else if (reply->type == REQUEST_LEASE_REVOKE && !get(c, c->key)) {
        (void)answer(c, (struct lock_outcome){ 0 });
    } else {
        if (reply->type == REQUEST_LEASE_GRANT)
            *c->granting = reply->lease.id;
        c->is_alive = reply->type == REQUEST_TXN || reply->type == REQUEST_LEASE_RENEW;
        call_resume(request);
    }
}

static const char *explain_denial(const struct lock_call *c)
{
    struct project_role role;
    bool is_member =
        project_role_of(c->node->machine.auth, c->request.user, c->lock.project, &role);
    struct span environment =
        own_environment_shorten(c->node->machine.kv, c->lock.project, c->lock.environment);
    const char *why = !is_member ? "you have no role in the project; one of its owners can add you"
                      : role.kind == PROJECT_APP ? "this key is for another environment"
                      : c->request.writes
                          ? "that needs the environment's application key, or a role that may "
                            "write there without a review; an owner of the project can help"
                          : "your role does not reach that environment";
    return arena_format(c->arena, "permission denied: you cannot %s the locks of %.*s in %.*s: %s",
                        c->request.writes ? "use" : "see", SPAN_ARG(c->lock.project),
                        SPAN_ARG(environment), why);
}

static void refused(struct call_request *request, enum err e)
{
    struct lock_call *c = request->context;
    /* A forced release must not go on to the next holder. */
    if (e == ERR_LEASE_NOT_FOUND && c->asked->verb == LOCK_DELETE)
        e = fail(c, ERR_PRECONDITION, "it has just ended by itself; look at the lock again");
    else if (e == ERR_LEASE_NOT_FOUND)
        e = fail(c, ERR_TIMEOUT, "the place in the queue expired meanwhile; repeat the request");
    else if (e == ERR_PERMISSION_DENIED && c->queue.len)
        c->detail = explain_denial(c);
    if (c->detail)
        call_refuse_http(request->call, e, c->detail);
    else
        call_end(request->call, e);
}

void project_locks_handle_rest(struct call *call)
{
    static const struct call_ops ops = { .describe = describe,
                                         .run = run,
                                         .committed = committed,
                                         .refused = refused,
                                         .gone = stop_watching };
    struct lock_call *c = ARENA_NEW(&call->arena, struct lock_call);
    c->asked = call->rest->lock;
    c->node = call->node;
    c->arena = &call->arena;
    c->began_ms = loop_now_ms(call->node->loop);
    c->wakeup = (struct loop_timer){ .callback = on_wakeup, .context = c };
    c->request = (struct call_request){ .ops = &ops,
                                        .context = c,
                                        .resources = &c->resource,
                                        .n_resources = 1,
                                        .consistency = CALL_STRICT,
                                        .writes = c->asked->verb >= LOCK_ACQUIRE };
    call_submit(call, &c->request);
}
