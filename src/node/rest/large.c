/* Imports, rollbacks and drafts of any size, as one request.
 *
 * A thread parses the file. The changes are then compared with the state and validated, a little in
 * each loop iteration. If they fit in one transaction, they are proposed as one. Otherwise they are
 * stored as a batch, which the leader applies (node/config/batches.c), and the response is sent
 * when it has finished. A client that does not want to wait polls the batch instead. A draft
 * arrives with its changes known. Its proposal is only validated here, and then runs again.
 *
 * The planned changes become outdated if another import or rollback writes the same keys first. A
 * request therefore waits for overlapping batches to finish, and plans again if another request has
 * written first. It checks this one last time just before it proposes its write. A competing write
 * after that is detected by a compare on the fence key (core/config/guard/write_order.c). */
#include <stddef.h>
#include <stdio.h>
#include "base/check.h"
#include "base/format.h"
#include "api/rest/change/transaction.h"
#include "core/config/change/share.h"
#include "core/project/project.h"
#include "io/charset/charset.h"
#include "node/rest/rest_int.h"
#include "wire/docfile/docfile.h"

enum {
    LARGE_MAX = 16, /* concurrent requests on one member */
    STEP_US = 300,  /* time budget per loop iteration for all requests */
    YIELD_US = 50,  /* the time budget while other clients are being served */
    PAUSE_MS = 1,   /* pause after each step if the member is busy with other clients */
    STEP_KEYS = 20, /* keys processed between two clock checks */
    STORES_MAX = 4, /* transactions in flight while storing a batch */
    MESSAGE_MAX = 600,
};

enum phase {
    PARSING,
    QUEUED,
    GATHERING,
    ARRANGING,
    VALIDATING,
    CHECKING_QUOTAS,
    STORING,
    DISCARDING,
    WAITING,
};

struct large {
    struct work work;
    struct job job;
    struct node *node;
    struct call *call;
    /* This request's allocator. The worker thread also uses it while `busy` is set. */
    struct alloc heap;
    struct arena arena;
    /* The user who sent the request; may be empty. Each user may use only a share of LARGE_MAX. */
    struct span user;
    struct buf file;
    struct large_plan *plan; /* in the call's arena */
    enum phase phase;
    bool busy, gone;
    struct batch_planner *gather;
    struct batch_quota_check quotas;
    struct config_errors errors;
    enum err err;
    const char *detail;
    int64_t awaited;     /* ID of the batch that a QUEUED request waits for */
    int64_t progress_ms; /* when a QUEUED request last saw a batch make progress */
    struct batch batch;
    int64_t revision;    /* Revision of the batch's header record; 0 until it is written. */
    int64_t steps;       /* batch steps stored or in flight */
    size_t at;           /* number of changes stored or in flight */
    int stores;          /* proposals in flight */
    uint8_t lost_starts; /* how often the write that starts the batch has failed its compares */
    int64_t first_lost_ms;
    bool start_proposed; /* True once the write that starts the batch has been proposed. */
};

struct larges {
    VEC(struct large *) items;
    struct worker *worker;
    size_t turn;
    bool changed; /* a batch may have finished */
    struct loop_timer rest;
};

static void close_large(struct large *x)
{
    struct node *n = x->node;
    struct larges *all = n->state.larges;
    for (size_t i = 0; i < all->items.n; i++)
        if (all->items.items[i] == x)
            all->items.items[i] = all->items.items[--all->items.n];
    if (x->gather)
        batch_planner_close(x->gather);
    batch_quota_check_close(&x->quotas);
    arena_close(&x->arena);
    buf_close(&x->file);
    CHECK(x->heap.used == 0);
    mem_free(&n->alloc, x, sizeof(*x));
}

/* ---- responses ---- */

static void answer(struct large *x, const struct http_answer *a)
{
    struct call *call = x->call;
    CHECK(!x->busy);
    call_pop_work_item(call, &x->work);
    call_answer_http(call, a);
    close_large(x);
}

static void refuse(struct large *x, enum err e, const char *detail)
{
    struct http_answer a;
    http_build_error(e, detail, &x->node->turn, &a);
    answer(x, &a);
}

static void respond_with_outcome(struct large *x, struct change_outcome *o)
{
    struct http_answer a;
    struct change_set *c = x->call->rest->change;
    const struct kv *kv = x->node->machine.kv;
    o->set = c;
    o->version = -1;
    for (size_t i = 0; i < c->n && i < LARGE_LISTED_MAX; i++)
        c->items[i].before = kv_get(kv, c->items[i].key, 0);
    rest_respond_unwritten_change(x->call->rest, o, kv, &x->call->arena, &a);
    answer(x, &a);
}

/* ---- parsing, on the worker thread ---- */

static void read_run(struct job *job)
{
    struct large *x = (struct large *)((char *)job - offsetof(struct large, job));
    const struct rest_call *rest = x->call->rest;
    struct span file = buf_all(&x->file);
    const char *code_page = docfile_code_page(file, (enum docfile_format)rest->format);
    x->detail = charset_decode(file, code_page, &x->arena, &file);
    x->err = x->detail ? ERR_BODY_NOT_JSON
                       : rest_parse_import_file(rest, file, code_page, &x->arena, &x->detail);
}

static void arrange_run(struct job *job)
{
    struct large *x = (struct large *)((char *)job - offsetof(struct large, job));
    batch_planner_sort_changes(x->gather);
}

static void submit(struct large *x, void (*run)(struct job *job), void (*done)(struct job *job))
{
    CHECK(!x->busy);
    x->busy = true;
    x->job = (struct job){ .run = run, .done = done };
    call_hold(x->call);
    thread_submit(x->node->state.larges->worker, &x->job);
}

/* Called when a job finishes. Returns false, and frees x, if the call has ended meanwhile. */
static bool finish_job(struct large *x)
{
    x->busy = false;
    node_schedule_immediate_loop_iteration(x->node);
    if (call_release_hold(x->call))
        return true;
    close_large(x);
    return false;
}

/* True if concurrent writes since plan->revision overlap the planned changes. If none do, advances
 * plan->revision, so that the next check reads less history. */
static bool is_outdated(struct call *call, struct large_plan *plan)
{
    struct node *n = call->node;
    const struct change_set *c = call->rest->change;
    if (batch_overlaps_concurrent_bulk_write(c, n->machine.kv, plan->revision, &n->turn) ||
        (c->draft && draft_plan_is_outdated(c, n->machine.kv, plan->revision))) {
        plan->outdated++;
        return true;
    }
    plan->revision = kv_revision(n->machine.kv);
    return false;
}

/* Frees `x`, the state of a large import or rollback, and returns the API request that started
 * it. */
static struct call_request *detach(struct large *x)
{
    struct call *call = x->call;
    call_pop_work_item(call, &x->work);
    close_large(x);
    return (struct call_request *)call->work;
}

/* Discards the outdated list of changes, and runs the import or rollback again from the original
 * request. For a small file, the new attempt first tries to compute all changes at once. */
static void replan(struct call_request *request)
{
    const struct large_plan *plan = transaction_large_plan(request);
    struct change_set *c = request->call->rest->change;
    *c = plan->set;
    if (c->import) {
        *c->import = plan->import;
        c->large = !plan->import.document;
    }
    /* The time limit of retries does not apply, because one attempt may wait for a whole batch. */
    if (plan->outdated < CALL_ATTEMPTS_MAX)
        call_resume(request);
    else
        call_refuse_http(request->call, ERR_TOO_MANY_REQUESTS,
                         "nothing was written, because other imports or rollbacks kept changing "
                         "the same prefix: try again later");
}

bool batch_replan_if_outdated(struct call_request *request)
{
    if (!is_outdated(request->call, transaction_large_plan(request)))
        return false;
    replan(request);
    return true;
}

/* Frees `x`, the state of a large import or rollback, and computes the request's changes again from
 * the start. */
static void start_over(struct large *x)
{
    replan(detach(x));
}

static bool is_proposal(const struct change_set *c)
{
    return c->draft && c->draft->verb != DRAFT_PUBLISH;
}

/* Returns true if the request must wait for a running batch. */
static bool queue_behind_batch(struct large *x)
{
    const struct kv *kv = x->node->machine.kv;
    x->plan->revision = kv_revision(kv);
    x->awaited = batch_find_overlapping(x->call->rest->change, kv, INT64_MAX, &x->node->turn);
    if (!x->awaited || is_proposal(x->call->rest->change))
        return false;
    x->phase = QUEUED;
    x->progress_ms = loop_now_ms(x->node->loop);
    return true;
}

static void begin_gather(struct large *x)
{
    if (queue_behind_batch(x))
        return;
    x->gather = batch_planner_open(x->call->rest->change, &x->arena);
    x->batch.validated_revision = x->plan->revision;
    x->phase = GATHERING;
    if (x->call->rest->change->draft) {
        batch_planner_sort_changes(x->gather);
        x->phase = VALIDATING;
    }
}

static void read_done(struct job *job)
{
    struct large *x = (struct large *)((char *)job - offsetof(struct large, job));
    if (!finish_job(x))
        return;
    buf_close(&x->file); /* no longer needed: the parsed data is in the arena */
    if (x->err == ERR_BODY_TOO_LARGE && !x->detail)
        refuse(x, x->err, "a file may have 64 MiB, 2,000,000 values and 500,000 names");
    else if (x->err != ERR_OK)
        refuse(x, x->err, x->detail);
    else if (x->call->rest->change->n_faults)
        respond_with_outcome(x, &(struct change_outcome){ .kind = OUTCOME_INVALID });
    else
        begin_gather(x);
}

/* ---- collecting and validating the changes of an import or rollback, in steps ---- */

/* The `plan` callback for an import or rollback that fits in one transaction. The changes were
 * already collected in `c->given`, so it only copies them. */
static enum err plan_from_gathered(struct change_set *c, const struct kv *kv, struct arena *arena)
{
    (void)kv;
    c->n = c->n_given;
    c->items = ARENA_ARRAY(arena, struct change, c->n + 1);
    memcpy(c->items, c->given, c->n * sizeof(*c->items));
    return ERR_OK;
}

static void write_as_one_txn(struct large *x)
{
    struct call *call = x->call;
    struct change_set *c = call->rest->change;
    struct arena *arena = &call->arena;
    c->so_before = c->unchanged;
    c->n_given = c->n;
    struct change *given = ARENA_ARRAY(arena, struct change, c->n + 1);
    for (size_t i = 0; i < c->n; i++) {
        given[i] = c->items[i];
        given[i].key = arena_copy(arena, c->items[i].key);
        given[i].value = arena_copy(arena, c->items[i].value);
        given[i].pointer = arena_copy(arena, c->items[i].pointer);
    }
    c->file_warnings = arena_copy(arena, c->file_warnings);
    c->given = c->items = given; /* A refusal reads the items, and x's arena is about to go. */
    c->plan = plan_from_gathered;
    c->gathers = c->large = false;
    call_resume(detach(x));
}

static void arrange_done(struct job *job)
{
    struct large *x = (struct large *)((char *)job - offsetof(struct large, job));
    if (!finish_job(x))
        return;
    const char *refusal =
        rest_check_planned_environments(x->call->rest, x->node->machine.kv, &x->node->turn);
    if (x->call->rest->change->only_lists)
        respond_with_outcome(x, &(struct change_outcome){ .kind = OUTCOME_PLANNED });
    else if (refusal)
        refuse(x, ERR_ENVIRONMENT_MISSING, refusal);
    else if (x->call->rest->change->as == CHANGE_AS_DRAFT &&
             x->call->rest->change->n > DRAFT_CHANGES_MAX)
        refuse(x, ERR_CHANGES, DRAFT_LIMIT_MESSAGE);
    else if (is_outdated(x->call, x->plan))
        start_over(x);
    else if (x->call->rest->change->as || !change_set_exceeds_one_txn(x->call->rest->change))
        write_as_one_txn(x);
    else
        x->phase = VALIDATING;
}

static void gather_some(struct large *x)
{
    const struct change_set *c = x->call->rest->change;
    bool more;
    enum err e = batch_planner_plan_next_keys(x->gather, x->node->machine.kv, STEP_KEYS, &more);
    if (e == ERR_CHANGES) {
        refuse(x, e, "one request can have at most 500,000 changes, of 256 MiB in total");
    } else if (e != ERR_OK) {
        refuse(x, e, NULL);
    } else if (!more && c->n_faults) {
        respond_with_outcome(x, &(struct change_outcome){ .kind = OUTCOME_INVALID });
    } else if (!more) {
        x->phase = ARRANGING;
        submit(x, arrange_run, arrange_done);
    }
}

static void describe_batch(struct large *x);
static void begin_store(struct large *x);

/* Returns true, and frees x, if the guard against mass deletion has refused the call. */
static bool deletes_too_much(struct large *x)
{
    const struct change_set *c = x->call->rest->change;
    size_t count = 0;
    for (size_t i = 0; x->node->machine.regions && i < c->n; i++)
        count += c->items[i].deletes;
    if (!count)
        return false;
    /* If the mass-deletion check refuses the call, the call ends. Some protocols then free the
     * call's work items at once, and others later. To avoid depending on that, detach `x` from the
     * call during the check, and free it here. */
    call_pop_work_item(x->call, &x->work);
    bool refused = x->node->subsystems.hooks->regions->deletes(x->call, count);
    if (refused)
        close_large(x);
    else
        call_push_work_item(x->call, &x->work, x->work.ops);
    return refused;
}

/* Returns true, and frees x, if a prefix's rate limit has refused the call. */
static bool exceeds_rate(struct large *x)
{
    struct call_request *request = (struct call_request *)x->work.below;
    enum err e = transaction_rate_limit_batch(request);
    if (e == ERR_OK)
        return false;
    call_pop_work_item(x->call, &x->work);
    call_refuse(request, e);
    close_large(x);
    return true;
}

static void validate_some(struct large *x)
{
    struct change_set *c = x->call->rest->change;
    bool more;
    enum err e = batch_planner_validate(x->gather, x->node->machine.kv, BATCH_VALIDATED_KEYS,
                                        &x->errors, &more);
    if (c->n_faults) {
        respond_with_outcome(x, &(struct change_outcome){ .kind = OUTCOME_INVALID });
    } else if (e != ERR_OK && x->errors.n) {
        respond_with_outcome(x, &(struct change_outcome){
                                    .kind = OUTCOME_RULE_VIOLATED, .err = e, .faults = x->errors });
    } else if (e != ERR_OK) {
        refuse(x, e, NULL);
    } else if (!more && is_proposal(c) && c->dry_run) {
        respond_with_outcome(x, &(struct change_outcome){ .kind = OUTCOME_PLANNED });
    } else if (!more && is_proposal(c)) {
        c->draft->validated = c->is_planned = true;
        call_resume(detach(x));
    } else if (!more) {
        describe_batch(x);
        batch_quota_check_open(&x->quotas, &x->batch, &x->node->machine, &x->arena);
        x->phase = CHECKING_QUOTAS;
    }
}

static void check_quotas_of_step(struct large *x)
{
    const struct change_set *c = x->call->rest->change;
    bool more;
    enum err e =
        batch_quota_check_next_txn(&x->quotas, c, x->node->machine.kv, &x->node->turn, &more);
    if (e == ERR_OK && more)
        return;
    if (is_outdated(x->call, x->plan)) {
        start_over(x);
    } else if (e != ERR_OK) {
        refuse(x, e,
               x->quotas.stored
                   ? "nothing was written, because a step of the batch would exceed the quota of "
                     "a prefix: delete keys below the prefix first, or raise the quota"
                   : "nothing was written, because the batch's records below confman/batch/ would "
                     "exceed a quota: send fewer changes at once, or raise the quota");
    } else if (c->dry_run) {
        respond_with_outcome(x, &(struct change_outcome){ .kind = OUTCOME_PLANNED });
    } else if (x->call->waiter.dry_run) {
        call_answer_dry_run(detach(x)->call, NULL, NULL);
    } else if (!exceeds_rate(x) && !deletes_too_much(x)) {
        begin_store(x);
    }
}

/* ---- storing ---- */

static bool propose(struct large *x, struct kv_txn *txn)
{
    struct call_request *request = (struct call_request *)x->work.below;
    enum err e =
        call_propose_txn_without_waiting(request, txn, x->start_proposed ? x->lost_starts : 0);
    if (e != ERR_OK) {
        refuse(x, e, NULL);
        return false;
    }
    x->stores++;
    return true;
}

static void describe_batch(struct large *x)
{
    struct node *n = x->node;
    const struct rest_call *rest = x->call->rest;
    const struct change_set *c = rest->change;
    struct span kind = c->draft       ? SPAN("draft")
                       : c->import    ? SPAN("import")
                       : c->undoes    ? SPAN("undo")
                       : c->promotion ? SPAN("promote")
                                      : SPAN("rollback");
    x->batch = (struct batch){ .id = batch_next_id(rest->world, n->machine.kv, &n->turn),
                               .state = BATCH_STORING,
                               .kind = kind,
                               .environment = c->undoes ? SPAN_NONE : c->environment,
                               .prefix = c->import ? c->import->prefix : SPAN_NONE,
                               .scope = batch_key_prefix(c, n->machine.kv, &x->arena),
                               .log = c->log,
                               .changes = (int64_t)c->n,
                               .unchanged = (int64_t)c->unchanged,
                               .validated_revision = x->batch.validated_revision,
                               .draft = c->draft ? c->draft->id : 0,
                               .undoes = c->undoes };
    for (size_t i = 0; i < c->n; i++)
        x->batch.removed += c->items[i].deletes;
    x->batch.without_now = n->machine.level >= MACHINE_LEVEL_GUARDS && !c->consent->now;
    x->batch.without_force = !c->consent->forced;
}

static void begin_store(struct large *x)
{
    struct kv_txn txn;
    describe_batch(x);
    x->phase = STORING;
    x->revision = 0;
    batch_build_txn_to_store_metadata(&x->batch, &x->node->turn, &txn);
    (void)propose(x, &txn);
}

/* Proposes the next chunk of the batch's changes. After the last chunk, proposes the header record
 * that starts the batch, or deletes the batch if its plan is outdated. */
static bool store(struct large *x)
{
    struct node *n = x->node;
    const struct change_set *c = x->call->rest->change;
    struct kv_txn txn;
    if (!x->revision || x->start_proposed || x->stores >= STORES_MAX)
        return false;
    if (x->at < c->n) {
        x->at += batch_build_txn_to_store_next_step(&x->batch, x->revision, x->steps++,
                                                    c->items + x->at, c->n - x->at, &n->turn, &txn);
        return propose(x, &txn);
    }
    struct batch now;
    if (x->stores)
        return false;
    if (!batch_load_metadata_by_id(n->machine.kv, x->batch.id, &n->turn, &now) ||
        now.head->mod_revision != x->revision) {
        refuse(x, ERR_CONFLICT, NULL);
        return false;
    }
    if (is_outdated(x->call, x->plan)) {
        x->phase = DISCARDING;
        batch_build_txn_to_delete_batch(&now, &n->turn, &txn);
        return propose(x, &txn);
    }
    x->start_proposed = true;
    x->batch.state = BATCH_RUNNING;
    x->batch.head = now.head;
    batch_build_txn_to_create_batch(&x->batch, n->machine.kv, &n->turn, &txn);
    (void)draft_follow_batch(&x->batch, c, n->machine.kv, &n->turn, &txn);
    if (n->machine.level >= MACHINE_LEVEL_GUARDS) {
        config_txn_require_fence_key_unchanged(n->machine.kv, &txn, &n->turn);
        config_txn_add_fence(&txn, &n->turn);
    }
    return propose(x, &txn);
}

static void respond_with_batch(struct large *x)
{
    struct node *n = x->node;
    struct http_answer a;
    struct batch b;
    if (!batch_load_metadata_by_id(n->machine.kv, x->batch.id, &n->turn, &b)) {
        refuse(x, ERR_BATCH_NOT_FOUND, NULL);
        return;
    }
    rest_respond_batch_started(&b, x->call->rest->change, n->machine.kv, &x->call->arena, &a);
    answer(x, &a);
}

static void on_replied(struct call *call, const struct reply *reply)
{
    struct large *x = (struct large *)call->work;
    x->stores--;
    node_schedule_immediate_loop_iteration(x->node);
    if (reply->err != ERR_OK) {
        refuse(x, reply->err, NULL);
    } else if (x->phase == DISCARDING) {
        /* Mark the request as a retry, so that rate limits do not count it again. */
        ((struct call_request *)x->work.below)->conflicts++;
        start_over(x);
    } else if (!reply->txn.succeeded && x->start_proposed) {
        /* The write that starts the batch failed, because another import or batch committed first.
         * Check the planned changes again, and retry at once. The leader may have given this member
         * a write turn for the retry, and a turn is short (node/replica/write_turn.h). */
        x->start_proposed = false;
        if (call_may_retry(call, ++x->lost_starts, &x->first_lost_ms))
            (void)store(x);
        else
            refuse(x, ERR_TOO_MANY_REQUESTS, NULL);
    } else if (!reply->txn.succeeded && !x->revision) {
        /* Another batch was created with the same ID, so start over with a new one. */
        begin_store(x);
    } else if (!reply->txn.succeeded) {
        refuse(x, ERR_CONFLICT, NULL);
    } else if (!x->revision) {
        x->revision = reply->revision;
    } else if (x->start_proposed) {
        x->phase = WAITING;
        x->node->state.larges->changed = true;
        if (call->rest->returns)
            respond_with_batch(x);
    }
}

static void gone(struct call *call)
{
    struct large *x = (struct large *)call->work;
    x->gone = true;
    if (!x->busy)
        close_large(x);
}

static const struct work_ops large_work = { .replied = on_replied, .gone = gone };

/* ---- waiting for the batch to finish ---- */

static void respond_batch_stopped(struct large *x, const struct batch *b)
{
    char text[MESSAGE_MAX];
    int64_t left = batch_changes_remaining(x->node->machine.kv, b->id, &x->node->turn);
    snprintf(text, sizeof(text),
             "%.*s. %lld of %lld changes are written; batch %lld can be resumed, or undone",
             (int)(b->why.len < MESSAGE_MAX / 2 ? b->why.len : MESSAGE_MAX / 2),
             (const char *)b->why.data, (long long)(b->changes - left), (long long)b->changes,
             (long long)b->id);
    refuse(x, ERR_BATCH_STOPPED, arena_text(&x->call->arena, span_text(text)));
}

static void check_batch_finished(struct large *x)
{
    struct node *n = x->node;
    struct batch b;
    if (!batch_load_metadata_by_id(n->machine.kv, x->batch.id, &n->turn, &b)) {
        refuse(x, ERR_BATCH_NOT_FOUND, NULL);
    } else if (b.state == BATCH_STOPPED) {
        respond_batch_stopped(x, &b);
    } else if (b.state == BATCH_DONE) {
        struct reply reply = { .type = REQUEST_TXN, .revision = b.head->mod_revision };
        struct http_answer a;
        x->call->rest->change->batch = b.id;
        rest_respond_change_applied(x->call->rest, n->machine.kv, &reply, &x->call->arena, &a);
        answer(x, &a);
    }
}

static void on_batches_changed(struct large *x)
{
    struct node *n = x->node;
    struct batch b;
    x->progress_ms = loop_now_ms(n->loop);
    if (x->phase == WAITING)
        check_batch_finished(x);
    else if (x->phase == QUEUED &&
             !(batch_load_metadata_by_id(n->machine.kv, x->awaited, &n->turn, &b) &&
               b.state == BATCH_RUNNING))
        start_over(x);
}

/* ---- the subsystem ---- */

static size_t count_of_user(const struct larges *all, struct span user)
{
    size_t own = 0;
    for (size_t i = 0; i < all->items.n && user.len; i++)
        own += span_equal(all->items.items[i]->user, user);
    return own;
}

static bool share_of_batches_is_used_up(struct node *n, struct span user)
{
    struct batch *all = ARENA_ARRAY(&n->turn, struct batch, 2 * BATCHES_KEPT);
    size_t count = batch_list(n->machine.kv, 0, 2 * BATCHES_KEPT, &n->turn, all);
    size_t own = 0, total = 0;
    for (size_t i = 0; i < count; i++) {
        bool unfinished = all[i].state < BATCH_DONE;
        total += unfinished;
        own += unfinished && span_equal(kv_author(n->machine.kv, all[i].head), user);
    }
    return user_has_reached_fair_share(own, total, BATCHES_RUNNING_MAX);
}

void batch_handle_oversized_rest_write(struct call *call)
{
    struct node *n = call->node;
    struct change_set *c = call->rest->change;
    throttle_exclude_request(n);
    if (!c->dry_run && n->machine.level < MACHINE_LEVEL_BATCHES) {
        call_refuse_http(call, ERR_LEVEL,
                         "these changes need more than one transaction; upgrade all members "
                         "first, or send fewer changes");
        return;
    }
    struct span user = user_name_for_fair_share_limit(call->rest->world);
    if (user_has_reached_fair_share(count_of_user(n->state.larges, user), n->state.larges->items.n,
                                    LARGE_MAX)) {
        call_refuse_http(call, ERR_TOO_MANY_REQUESTS,
                         "too many large imports and rollbacks are in progress on this member, or "
                         "the remaining slots are kept for other users: try again later");
        return;
    }
    if (user.len && !c->dry_run && !is_proposal(c) && share_of_batches_is_used_up(n, user)) {
        call_refuse_http(call, ERR_TOO_MANY_REQUESTS,
                         "you have too many unfinished batches, and the remaining slots are kept "
                         "for other users: see confman batch list, and try again later");
        return;
    }
    struct large *x = mem_zero(&n->alloc, sizeof(*x));
    x->node = n;
    x->call = call;
    alloc_heap(&x->heap);
    arena_open(&x->arena, &x->heap);
    x->user = arena_copy(&x->arena, user);
    if (c->draft)
        c->large = false; /* Every attempt starts from the stored or proposed draft. */
    else
        c->n = c->cap = c->n_faults = c->n_guards = 0;
    x->plan = transaction_large_plan((struct call_request *)call->work);
    x->plan->set = *c;
    if (c->import)
        x->plan->import = *c->import;
    buf_open(&x->file, &n->alloc);
    VEC_PUSH(&n->state.larges->items, &n->alloc, x);
    call_push_work_item(call, &x->work, &large_work);
    n->metrics.larges++;
    node_schedule_immediate_loop_iteration(n);
    if (queue_behind_batch(x))
        return;
    if (c->import) {
        buf_span(&x->file, call->http.body);
        submit(x, read_run, read_done);
    } else {
        begin_gather(x);
    }
}

static bool open(struct node *n)
{
    struct larges *all = n->state.larges = mem_zero(&n->alloc, sizeof(*all));
    all->worker = thread_pool_open(&n->alloc, n->loop, "import", THREAD_BACKGROUND, 1);
    return true;
}

/* At shutdown, answers waiting clients with 202 and the current progress. Their batches continue on
 * the other members. */
static void stop(struct node *n)
{
    struct larges *all = n->state.larges;
    for (size_t i = all->items.n; i-- > 0;)
        if (i < all->items.n && all->items.items[i]->phase == WAITING &&
            !all->items.items[i]->call->ended)
            respond_with_batch(all->items.items[i]);
}

/* At shutdown, waits for the worker thread to finish its jobs. Only calls that have such a job are
 * still open at this point. */
static void end(struct node *n)
{
    struct larges *all = n->state.larges;
    loop_timer_clear(n->loop, &all->rest);
    thread_drain(all->worker);
}

static void close(struct node *n)
{
    struct larges *all = n->state.larges;
    CHECK(!all->items.n);
    thread_close(all->worker);
    VEC_CLOSE(&all->items, &n->alloc);
    mem_free(&n->alloc, all, sizeof(*all));
}

static void changed(struct node *n, const struct machine_done *d)
{
    const struct span own = keys_prefix(KEYS_BATCH);
    struct larges *all = n->state.larges;
    for (size_t i = 0; i < d->n_own && all->items.n && !all->changed; i++)
        all->changed = span_starts(kv_key(d->own[i].now), own);
}

/* Runs one step. Returns false if the request is waiting for an event. */
static bool advance(struct large *x)
{
    switch (x->busy || x->call->ended ? ARRANGING : x->phase) {
    case GATHERING:
        gather_some(x);
        return true;
    case VALIDATING:
        validate_some(x);
        return true;
    case CHECKING_QUOTAS:
        check_quotas_of_step(x);
        return true;
    case STORING:
        return store(x);
    case PARSING:
    case QUEUED:
    case ARRANGING:
    case DISCARDING:
    case WAITING:
        break;
    }
    return false;
}

static bool step(struct node *n)
{
    struct larges *all = n->state.larges;
    size_t idle = 0;
    bool any = false;
    if (!all->items.n)
        return false;
    for (size_t i = all->items.n; all->changed && i-- > 0;)
        if (i < all->items.n && !all->items.items[i]->call->ended)
            on_batches_changed(all->items.items[i]);
    all->changed = false;
    if (all->rest.place)
        return false;
    loop_spend(n->loop, throttle_should_pause_bulk_write(n) ? YIELD_US : STEP_US);
    while (idle < all->items.n && (!any || loop_left(n->loop))) {
        bool goes_on = advance(all->items.items[all->turn++ % all->items.n]);
        any = any || goes_on;
        idle = goes_on ? 0 : idle + 1;
    }
    if (any)
        throttle_pause_bulk_write_if_busy(n, &all->rest, PAUSE_MS);
    return any;
}

/* Returns how long a queued request waits while the batch ahead of it makes no visible progress.
 * The timeout is much longer after the batch's last step, because the leader then verifies the
 * result, and other members cannot see how far that has got. */
static int64_t queue_timeout_ms(const struct large *x)
{
    enum { VERIFICATION_TIMEOUT_MS = 600000 };
    struct node *n = x->node;
    const struct kv_version *next;
    bool verifies =
        cluster_can_serve_reads(n) && !alarm_any(&n->machine.alarms, ALARM_NOSPACE) &&
        !batch_list_pending_steps(n->machine.kv, x->awaited, SPAN_NONE, 1, &n->turn, &next);
    return verifies ? VERIFICATION_TIMEOUT_MS : REQUEST_TIMEOUT_MS;
}

/* Refuses the requests that are queued behind a batch that makes no progress, for example because
 * the store is full. */
static void tick(struct node *n)
{
    struct larges *all = n->state.larges;
    for (size_t i = all->items.n; i-- > 0;) {
        struct large *x = i < all->items.n ? all->items.items[i] : NULL;
        if (x && x->phase == QUEUED && !x->call->ended &&
            loop_now_ms(n->loop) - x->progress_ms >= queue_timeout_ms(x))
            refuse(x, ERR_CONFLICT,
                   arena_format(&x->call->arena,
                                "nothing was written, because batch %lld changes the same prefix "
                                "and makes no progress; see confman status, and try again when "
                                "the batch has finished",
                                (long long)x->awaited));
    }
}

/* ---- GET /v1/batches ---- */

/* True if the batch changes only configs of one project, and the caller may read them. */
static bool is_of_own_project(const struct call_request *request, const struct batch *b)
{
    struct node *n = request->call->node;
    struct span environment, prefix;
    if (!span_starts(b->scope, keys_prefix(KEYS_CONFIG)))
        return false;
    config_split_key(b->scope, &environment, &prefix);
    return project_exists(n->machine.kv, project_name_of(prefix)) &&
           call_may_access_list_item(request,
                                     call_acl_resource_for_prefix(CALL_READ, b->scope, &n->turn));
}

/* True if the caller may access the batch. The batch's author always may, and its project's members
 * may read it. Other users need permission on the batch's header record: write permission to resume
 * the batch, and read permission for anything else. */
static bool may_see(const struct call_request *request, const struct batch *b)
{
    struct call *call = request->call;
    enum call_verb verb = call->rest->batch->verb == BATCHES_RESUME ? CALL_PUT : CALL_READ;
    return (request->user.len &&
            span_equal(request->user, kv_author(call->node->machine.kv, b->head))) ||
           call_may_access_list_item(request, call_acl_resource_for_key(verb, kv_key(b->head))) ||
           (verb == CALL_READ && is_of_own_project(request, b));
}

/* Returns the error for a missing or hidden batch. A caller who may not read batch keys gets a
 * permission error in both cases, and so cannot tell whether the batch exists. */
static enum err not_found_error(const struct call_request *request, int64_t id)
{
    struct kv_range range = batch_key_range(BATCH_HEAD, id, &request->call->arena);
    struct call_resource head = { CALL_READ, range.key, range.range_end };
    enum err e = call_authorize_list_item(request, head);
    return e == ERR_OK ? ERR_BATCH_NOT_FOUND : e;
}

/* Resumes a batch. It keeps its original author, whose permissions the leader checks for each
 * step. */
static void resume(struct call_request *request, const struct batch *b)
{
    struct call *call = request->call;
    struct batch next = *b;
    struct request r = { .type = REQUEST_TXN,
                         .author = kv_author(call->node->machine.kv, b->head),
                         .auth_revision = REQUEST_BY_NODE };
    if (b->state == BATCH_STORING || batch_was_undone(b, call->node->machine.kv, &call->arena)) {
        call_refuse_http(call, ERR_CONFLICT,
                         b->state == BATCH_STORING
                             ? "the batch is not completely stored, so it cannot be resumed: if "
                               "its request has failed, run the import or rollback again"
                             : "changes of this batch have been undone or overwritten, so it "
                               "cannot be resumed: run the import or rollback again");
        return;
    }
    next.state = BATCH_RUNNING;
    next.why = SPAN_NONE;
    batch_build_txn_to_store_metadata(&next, &call->arena, &r.txn);
    if (!draft_follow_batch(&next, NULL, call->node->machine.kv, &call->arena, &r.txn)) {
        call_refuse_http(call, ERR_CONFLICT,
                         "the batch's draft has changed since the batch stopped, so it cannot be "
                         "resumed: undo it, or publish the draft");
        return;
    }
    request->keeps_author = true;
    call_commit(request, &r);
}

static void on_resumed(struct call_request *request, const struct reply *reply)
{
    call_detach_request_without_response(request);
    call_answer(request->call, reply);
}

static void run_batches(struct call_request *request)
{
    struct call *call = request->call;
    struct node *n = call->node;
    const struct batch_request *a = call->rest->batch;
    struct batch *all = ARENA_ARRAY(&call->arena, struct batch, 2 * BATCHES_KEPT);
    struct http_answer answer;
    size_t found = 0, kept = 0;
    if (a->verb == BATCHES_LIST)
        found = batch_list(n->machine.kv, a->before, 2 * BATCHES_KEPT, &call->arena, all);
    else
        found = batch_load_metadata_by_id(n->machine.kv, a->id, &call->arena, all);
    size_t limit = a->verb == BATCHES_LIST ? (size_t)a->limit : 1;
    for (size_t i = 0; i < found && kept < limit; i++)
        if (may_see(request, &all[i]))
            all[kept++] = all[i];
    int64_t next_before = kept == limit ? all[kept - 1].id : 0;
    if (a->verb != BATCHES_LIST && !kept) {
        call_refuse(request, not_found_error(request, a->id));
    } else if (a->verb == BATCHES_RESUME &&
               (all[0].state == BATCH_STOPPED || all[0].state == BATCH_STORING)) {
        resume(request, &all[0]);
    } else {
        rest_respond_with_batch_or_batch_list(all, kept, a->verb == BATCHES_LIST, next_before,
                                              n->machine.kv, &call->arena, &answer);
        call_answer_http(call, &answer);
    }
}

void batches_handle_rest(struct call *call)
{
    static const struct call_ops ops = { .run = run_batches, .committed = on_resumed };
    static const struct call_resource any_user = { .verb = CALL_USER };
    bool resumes = call->rest->batch->verb == BATCHES_RESUME;
    struct call_request *request = ARENA_NEW(&call->arena, struct call_request);
    throttle_exclude_request(call->node);
    *request = (struct call_request){ .ops = &ops,
                                      .resources = &any_user,
                                      .n_resources = 1,
                                      .consistency = resumes ? CALL_STRICT : CALL_LOCAL,
                                      .writes = resumes };
    call_submit(call, request);
}

const struct subsystem large_subsystem = { .name = "large",
                                           .open = open,
                                           .end = end,
                                           .stop = stop,
                                           .close = close,
                                           .changed = changed,
                                           .step = step,
                                           .tick = tick };
