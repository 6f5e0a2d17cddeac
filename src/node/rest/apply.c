/* Applies and exports a directory (api/rest/directory/directory.h).
 *
 * The stages of an apply are: compare, check the steps, make the change, take the steps, record.
 * The change is one change set with all keys. The steps, for roles, members and quotas, are
 * requests to their own routes. Nothing is written before everything has been validated, and
 * nothing is undone: repeating an apply finishes it. */
#include "api/rest/change/transaction.h"
#include "api/rest/directory/directory.h"
#include "base/check.h"
#include "base/format.h"
#include "base/text.h"
#include "core/config/change/share.h"
#include "node/rest/rest_int.h"

enum {
    STEP_US = 2000,          /* the time for comparing in one loop iteration */
    INLINE_BYTES = 64 << 10, /* A larger body is parsed on another thread. */
    RECORD_OPS_MAX = 3,      /* that go into the revision of the change */
};

/* The parts of a change that is split: its dry run as one draft, the write of what needs no review,
 * and the draft of the rest. A change that is not split has only the last. */
enum part { PART_UNKNOWN, PART_CHECKED, PART_DIRECT, PART_REST };

enum stage { PARSING, COMPARING, CHECKING, CHANGING, STEPPING, RECORDING, ANSWERING };

struct apply {
    struct call_nest nest; /* Must be first, because it is cast to this struct. */
    struct call_request request;
    struct call *call;
    struct rest_call *rest; /* These two are the call's own, which a step replaces. */
    struct http_request http;
    enum stage stage;
    bool has_returned; /* from a step, whose callers are still on the stack */

    struct job job;
    struct alloc heap; /* The thread uses it while is_parsing is set. */
    struct arena arena;
    struct span text, user;
    struct jdoc *body;
    struct jdoc_fault fault;
    enum err parsed;
    bool has_worker, is_parsing, is_gone;

    struct directory d;
    unsigned restarts;
    int64_t restarting_since_ms;
    struct change_set set;
    struct draft_request proposal;
    const char *draft_state;
    struct kv_txn record; /* empty until it is planned */
    size_t at;            /* the next step */
    bool has_written, is_wide;
    enum part part;
    struct directory_split split;
    int64_t emergency_draft;
    int64_t id, revision;       /* of the draft or rollout, and of the change */
    struct http_answer refusal; /* of the change or a step; its status is 0 if there is none */
};

#define APPLY_OF(pointer, field) ((struct apply *)((char *)(pointer)-offsetof(struct apply, field)))

static void submit(struct apply *x);

static void release(struct apply *x)
{
    if (x->d.arena.alloc)
        directory_close(&x->d);
    if (x->has_worker)
        large_return_worker(x->call->node, &x->user);
    arena_close(&x->arena);
    CHECK(x->heap.used == 0);
}

static void gone(struct call *call)
{
    struct apply *x = (struct apply *)call->nest;
    call->nest = NULL;
    x->is_gone = true;
    if (!x->is_parsing)
        release(x);
}

/* ---- the response ---- */

static bool is_dry_run(const struct apply *x)
{
    return x->rest->apply->change.dry_run;
}

static void write_outcome(struct jsonw *w, struct apply *x)
{
    struct directory *d = &x->d;
    if (!d->has_plan || d->err == ERR_BAD_REQUEST)
        return;
    jsonw_put_object(w, "plan");
    jsonw_put_string(
        w, "cluster_id",
        arena_format(&d->scratch, "%llx", (unsigned long long)x->call->node->header.cluster_id));
    jsonw_put_bool_if_set(w, "recorded", d->is_recorded);
    directory_write_plan(w, d);
    jsonw_object_end(w);
    jsonw_put_number_if_set(w, "emergency_draft", x->emergency_draft);
    if (x->part == PART_REST)
        jsonw_put_texts_if_set(w, "without_review", x->split.environments, x->split.n_environments);
    if (x->stage != STEPPING || !x->has_written)
        return;
    jsonw_put_array(w, "remaining");
    for (size_t i = x->at; i < d->steps.n; i++)
        directory_write_change(w, d->steps.items[i].object);
    jsonw_array_end(w);
}

static void refuse_directory(struct apply *x)
{
    const struct directory_fault *first = &x->d.faults[0];
    struct arena *arena = &x->call->arena;
    const char *detail = arena_format(
        arena, "%s%s%s", first->kind ? directory_label(first->kind, first->name, arena) : "",
        first->kind ? ": " : "", first->error.message);
    struct http_answer a;
    struct jsonw w;
    struct buf b;
    http_begin_error_response(&w, &b, x->d.err, detail, arena);
    directory_write_faults(&w, &x->d);
    write_outcome(&w, x);
    http_finish_error_response(&w, &b, x->d.err, detail, arena, &a);
    call_answer_http(x->call, &a);
}

/* Passes the refusal of the change or of a step on, with the plan in place of its own preview. */
static void relay_refusal(struct apply *x)
{
    struct arena *arena = &x->call->arena;
    const struct jdoc *problem = directory_parse_json(x->refusal.body, arena);
    const struct span preview[] = { SPAN("items"), SPAN("changed"), SPAN("truncated") };
    bool rolls = span_is(jdoc_get_text(problem, "works_as"), "rollout");
    struct jsonw *w = http_begin_json_response(arena);
    for (uint32_t i = 0; problem && i < problem->n; i++) {
        struct span name = problem->items[i].name;
        if (span_list_contains(preview, sizeof(preview) / sizeof(*preview), name) ||
            (span_is(name, "works_as") && directory_find_obstacle(&x->d, rolls)))
            continue;
        jsonw_key(w, name);
        jsonw_raw(w, jdoc_serialize(&problem->items[i], arena));
    }
    if (x->stage != CHANGING) {
        jsonw_name(w, "step");
        directory_write_change(w, x->d.steps.items[x->at].object);
    }
    write_outcome(w, x);
    jsonw_object_end(w);
    x->refusal.body = arena_take(arena, w->out);
    x->nest.relays = true;
    call_answer_http(x->call, &x->refusal);
}

static void answer(struct apply *x)
{
    const struct change_set *asked = &x->rest->apply->change;
    struct jsonw *w = http_begin_json_response(&x->call->arena);
    struct http_answer a;
    if (x->body) {
        jsonw_put_bool(w, "applied", !asked->dry_run && (!asked->as || (x->revision && !x->id)));
        jsonw_put_number_if_set(w, "revision", x->revision);
        jsonw_put_number_if_set(w, asked->as == CHANGE_AS_DRAFT ? "draft" : "rollout", x->id);
        jsonw_put_string_if_set(w, "draft_state", x->draft_state);
        write_outcome(w, x);
    } else {
        directory_write_export(w, &x->d);
    }
    if (x->request.writes && !x->has_written)
        call_audit_no_op_write(&x->request);
    http_finish_json_response(w, 200, &x->call->arena, &a);
    call_answer_http(x->call, &a);
}

/* ---- parsing ---- */

static void parse(struct job *job)
{
    struct apply *x = APPLY_OF(job, job);
    x->parsed = jdoc_read_large(x->text, &x->arena, &x->body, &x->fault);
}

static void on_parsed(struct job *job)
{
    struct apply *x = APPLY_OF(job, job);
    x->is_parsing = false;
    if (x->is_gone)
        release(x);
    if (call_release_hold(x->call))
        call_resume(&x->request);
}

/* Each of the stages returns true if the next one can follow at once. */
static bool begin(struct apply *x)
{
    x->stage = COMPARING;
    if (x->rest->apply->exports)
        return true;
    x->text = arena_copy(&x->arena, x->http.body);
    x->job = (struct job){ .run = parse, .done = on_parsed };
    if (x->text.len <= INLINE_BYTES) {
        parse(&x->job);
        return true;
    }
    x->user = arena_copy(&x->call->arena, user_name_for_fair_share_limit(x->rest->world));
    struct worker *worker = large_borrow_worker(x->call->node, &x->user);
    if (!worker) {
        call_refuse_http(x->call, ERR_TOO_MANY_REQUESTS,
                         "too many large directories are in progress on this member: try again "
                         "later");
        return false;
    }
    x->has_worker = x->is_parsing = true;
    call_hold(x->call);
    thread_submit(worker, &x->job);
    return false;
}

/* ---- comparing ---- */

static bool restart(struct apply *x)
{
    directory_close(&x->d);
    x->d = (struct directory){ 0 };
    x->record = (struct kv_txn){ 0 };
    x->refusal.status = 0;
    x->at = 0;
    x->part = PART_UNKNOWN;
    x->stage = COMPARING;
    if (call_may_retry(x->call, ++x->restarts, &x->restarting_since_ms))
        call_yield(&x->request);
    else
        call_refuse_http(x->call, ERR_PRECONDITION,
                         "somebody else keeps changing the directory's objects, so nothing was "
                         "changed; try again later");
    return false;
}

/* A forwarded request would set the home region's quotas in place of those of the caller's. */
static void check_region(struct apply *x)
{
    for (size_t i = 0; x->call->from->relayed && i < x->d.steps.n; i++)
        if (x->d.steps.items[i].object->kind->has_settings)
            directory_refuse(&x->d, ERR_CONFLICT, x->d.steps.items[i].object,
                             (struct directory_error){
                                 .message = "each region has its own quotas, and a directory sets "
                                            "those of the home region: apply it there, or use "
                                            "confman quota set" });
}

/* An export counts against the rate limits of the prefixes that it reads. */
static bool exceeds_rate(struct apply *x)
{
    const struct directory_objects *owned = &x->d.owned_prefixes;
    struct span *keys = ARENA_ARRAY(&x->call->arena, struct span, owned->n + 1);
    for (size_t i = 0; i < owned->n; i++)
        keys[i] = directory_key(owned->items[i].kind, owned->items[i].name, &x->call->arena);
    enum err e = call_rate_limit_keys(x->call, NULL, keys, owned->n);
    if (e != ERR_OK)
        call_refuse(&x->request, e);
    return e != ERR_OK;
}

static bool compare(struct apply *x)
{
    struct node *n = x->call->node;
    struct directory *d = &x->d;
    bool goes_on;
    if (x->parsed != ERR_OK) {
        call_refuse_http(
            x->call, x->parsed,
            x->parsed == ERR_BODY_TOO_LARGE
                ? "a directory can have 2,000,000 values; split it into several"
                : arena_format(&x->call->arena, "%s, at byte %zu", x->fault.why, x->fault.place));
        return false;
    }
    if (!d->arena.alloc) {
        d->options = x->rest->apply;
        d->world = x->rest->world;
        d->consent = x->rest->consent;
        d->body = x->body;
        d->user = arena_copy(&x->call->arena, x->request.user);
        d->now_ms = loop_wall_ms(n->loop);
        directory_open(d, &x->heap);
    }
    if (directory_is_outdated(d))
        return restart(x);
    loop_spend(n->loop, STEP_US);
    do
        goes_on = directory_advance(d);
    while (goes_on && loop_left(n->loop));
    if (goes_on) {
        call_yield(&x->request);
        return false;
    }
    if (directory_is_outdated(d))
        return restart(x);
    check_region(x);
    if (d->err != ERR_OK) {
        refuse_directory(x);
        return false;
    }
    x->stage = x->body ? CHECKING : ANSWERING;
    return x->body || !exceeds_rate(x);
}

/* ---- requests to other routes ---- */

/* Moves on to the next part of a split change. `revision` is that of a written part, or 0. */
static void end_part(struct apply *x, int64_t revision)
{
    if (x->part++ == PART_CHECKED) {
        x->d.writes = x->split.direct;
        return;
    }
    directory_keep_rest(&x->d, &x->split, revision);
    x->is_wide = false;
    x->has_written |= revision > 0;
    x->revision = revision;
}

static void note_change(struct apply *x, const struct jdoc *result)
{
    bool is_proposed = x->rest->apply->change.as != CHANGE_NOW;
    struct span warning = jdoc_get_text(result, "warning");
    if (warning.len && x->part != PART_CHECKED)
        directory_warn(&x->d, "%.*s", SPAN_ARG(warning));
    if (x->part != PART_REST) {
        end_part(x, x->set.dry_run ? 0 : jdoc_get_uint(result, "revision", 0));
        return;
    }
    x->emergency_draft = jdoc_get_uint(result, "emergency_draft", 0);
    x->stage = is_dry_run(x) ? ANSWERING : STEPPING;
    if (is_dry_run(x))
        return;
    x->has_written = true;
    *(is_proposed ? &x->id : &x->revision) =
        jdoc_get_uint(result, is_proposed ? "id" : "revision", 0);
    x->d.record.newest_revision = is_proposed ? INT64_MAX : x->revision;
}

static void on_answer(struct call *call, const struct http_answer *a)
{
    struct apply *x = (struct apply *)call->nest;
    const struct jdoc *result = directory_parse_json(a->body, &x->d.scratch);
    bool is_expected = x->stage == CHECKING && a->problem == ERR_LAST_OWNER &&
                       x->d.steps.items[x->at].follows_new_owner;
    x->nest.answered = NULL;
    call->rest = x->rest;
    call->http = x->http;
    call->waiter.dry_run = false;
    directory_add_reaches(&x->d, result, &x->d.reaches);
    if (a->status >= 400 && !is_expected) {
        x->refusal = *a;
    } else if (x->stage == CHANGING) {
        note_change(x, result);
    } else {
        x->has_written |= x->stage == STEPPING;
        x->at++;
    }
    x->has_returned = true;
    submit(x);
}

static void leave(struct apply *x)
{
    call_detach_request_without_response(&x->request);
    x->nest.answered = on_answer;
}

/* Takes the next step, or in the stage CHECKING makes its dry run. */
static bool step(struct apply *x)
{
    const struct directory *d = &x->d;
    bool checks = x->stage == CHECKING;
    while (checks && x->at < d->steps.n &&
           (!d->steps.items[x->at].is_checkable ||
            (d->options->is_local && x->call->node->machine.regions)))
        x->at++;
    if (x->at == d->steps.n) {
        x->at = 0;
        x->stage++;
        return true;
    }
    const struct directory_step *s = &d->steps.items[x->at];
    struct http_request http = x->http;
    http.method = span_text(s->method);
    http.path = arena_copy(&x->call->arena, span_text(s->path));
    http.query = arena_copy(&x->call->arena, s->query);
    http.body = arena_copy(&x->call->arena, s->body);
    leave(x);
    call_dispatch_nested_rest(x->call, &http, checks);
    return false;
}

/* ---- the change ---- */

static enum err plan(struct change_set *c, const struct kv *kv, struct arena *arena)
{
    struct apply *x = APPLY_OF(c, set);
    x->d.kv = kv;
    return directory_plan_window(&x->d, c, arena);
}

static enum err plan_record(struct apply *x, const char **detail)
{
    x->d.record.changes.now_ms = loop_wall_ms(x->call->node->loop);
    return directory_plan_record(&x->d.record, x->call->node->machine.kv, &x->call->arena,
                                 &x->record, detail);
}

/* Puts the record into the transaction, before its last operation, which is the put of the fence.
 * If that is not possible, the record is written afterwards. */
static void add_record(struct change_set *c, struct kv_txn *txn, struct arena *arena)
{
    struct apply *x = APPLY_OF(c, set);
    const struct kv_txn *r = &x->record;
    const char *unused;
    if (!kv_compares_hold(x->call->node->machine.kv, r) && plan_record(x, &unused) != ERR_OK)
        x->record.n_success = 0;
    if (!r->n_success || r->n_success > RECORD_OPS_MAX ||
        txn->n_compares + r->n_compares > KV_OPS_MAX ||
        (!c->basis && txn->n_success + r->n_success > KV_OPS_MAX))
        return;
    size_t last = txn->n_success - 1;
    struct kv_op *ops = arena_alloc(arena, (txn->n_success + r->n_success) * sizeof(*ops));
    struct kv_compare *compares =
        ARENA_ARRAY(arena, struct kv_compare, txn->n_compares + r->n_compares);
    memcpy(ops, txn->success, last * sizeof(*ops));
    memcpy(ops + last, r->success, r->n_success * sizeof(*ops));
    ops[last + r->n_success] = txn->success[last];
    memcpy(compares, txn->compares, txn->n_compares * sizeof(*compares));
    memcpy(compares + txn->n_compares, r->compares, r->n_compares * sizeof(*compares));
    txn->success = ops;
    txn->n_success += r->n_success;
    txn->compares = compares;
    txn->n_compares += r->n_compares;
}

/* Finds the draft to bring up to date. Returns false if it needs no write. */
static bool prepare_draft(struct apply *x)
{
    struct directory *d = &x->d;
    struct draft open;
    bool exists = directory_find_open_draft(&d->record, d->kv, d->user, &d->scratch, &open);
    bool is_current = exists && directory_draft_is_current(&d->record, d->kv, &open, &d->scratch);
    x->proposal =
        (struct draft_request){ .verb = exists ? DRAFT_EDIT : DRAFT_PROPOSE,
                                .id = exists ? open.id : 0,
                                .revision = exists ? open.record->mod_revision : 0,
                                .directory = arena_copy(&x->call->arena, d->record.name) };
    x->draft_state = !d->writes.n ? NULL : !exists ? "created" : is_current ? "kept" : "updated";
    if (exists && !d->writes.n)
        directory_warn(d,
                       "draft %lld of this directory is no longer needed; close it with confman "
                       "draft reject %lld",
                       (long long)open.id, (long long)open.id);
    x->id = is_current ? open.id : 0;
    return !is_current;
}

/* True if the record is yet to be planned, and can go into the revision of the change. */
static bool wants_record(const struct apply *x)
{
    const struct change_set *asked = &x->rest->apply->change;
    return !asked->as && !asked->dry_run && !asked->in_parts && !x->record.n_compares;
}

/* Returns the options of the part that is next. */
static struct change_set choose_part(struct apply *x)
{
    struct change_set c = x->rest->apply->change;
    if (x->part == PART_UNKNOWN)
        x->part = directory_split(&x->d, &x->split) ? PART_CHECKED : PART_REST;
    if (x->part == PART_CHECKED)
        c.dry_run = true;
    if (x->part == PART_DIRECT) {
        c.as = CHANGE_NOW;
        c.title = SPAN_NONE;
    }
    return c;
}

static bool change(struct apply *x)
{
    struct call *call = x->call;
    struct directory *d = &x->d;
    struct change_set *c = &x->set;
    const char *unused;
    *c = choose_part(x);
    bool is_checked = c->dry_run && x->part == PART_REST && x->split.n_environments;
    if ((c->as == CHANGE_AS_DRAFT && !c->dry_run && !prepare_draft(x)) || !d->writes.n ||
        is_checked) {
        x->stage = c->dry_run ? ANSWERING : STEPPING;
        return true;
    }
    if (wants_record(x)) {
        d->record.newest_revision = INT64_MAX;
        if (plan_record(x, &unused) != ERR_OK)
            x->record.n_success = 0;
        call_yield(&x->request);
        return false;
    }
    change_set_init(c, &call->arena);
    c->plan = plan;
    c->gathers = true;
    c->is_wide = x->is_wide;
    c->if_plan = SPAN_NONE; /* The comparison has checked it. */
    c->environment = SPAN("default");
    c->log = arena_copy(&call->arena, d->log);
    c->title = c->title.len || c->as != CHANGE_AS_DRAFT ? c->title
                                                        : utf8_truncate(c->log, DRAFT_TITLE_MAX);
    c->proposal = c->dry_run ? NULL : &x->proposal;
    c->extend = x->record.n_compares ? add_record : NULL;
    call->rest = memcpy(ARENA_NEW(&call->arena, struct rest_call), x->rest, sizeof(*x->rest));
    call->rest->change = c;
    call->rest->dry_run = false;
    call->rest->names_environment = true;
    call->rest->consent.forced |= d->needs_force; /* Only a forced apply can follow such a plan. */
    call->rest->request = (struct request){ .type = REQUEST_TXN };
    leave(x);
    transaction_on_rest_reply(call, &(struct reply){ .type = REQUEST_TXN });
    return false;
}

/* ---- the record ---- */

/* This writes nothing if the change has already had the final record. */
static bool record(struct apply *x)
{
    const char *detail;
    if (!x->rest->apply->change.as)
        x->d.record.changes.n = 0;
    enum err e = plan_record(x, &detail);
    if (e == ERR_OK && x->record.n_success) {
        audit_begin_attempt(x->call);
        call_commit(&x->request, &(struct request){ .type = REQUEST_TXN,
                                                    .auth_revision = REQUEST_BY_NODE,
                                                    .txn = x->record });
        return false;
    }
    if (e != ERR_OK && e != ERR_PERMISSION_DENIED)
        directory_warn(&x->d, "the server has not recorded what this directory manages: %s",
                       detail);
    x->stage = ANSWERING;
    return true;
}

/* ---- the pipeline's callbacks ---- */

/* True if the change was refused only because the keys that it reads are too many for an ordinary
 * transaction. A large change has no such limit. */
static bool needs_large_change(const struct apply *x)
{
    return x->stage == CHANGING && !x->is_wide && !x->set.as &&
           (x->refusal.problem == ERR_REFERENCE_LIMIT || x->refusal.problem == ERR_TOO_MANY_OPS);
}

/* Returns true if the stage is to be repeated at once. */
static bool handle_refusal(struct apply *x)
{
    bool is_conflict = x->stage == CHANGING && !x->set.earlier.changed &&
                       (x->refusal.status == 409 || x->refusal.status == 412);
    if (is_conflict && !x->has_written && directory_is_outdated(&x->d))
        return restart(x);
    if (needs_large_change(x)) {
        x->is_wide = true;
    } else if (x->stage == CHANGING && x->part == PART_DIRECT && x->refusal.status < 500 &&
               x->refusal.status != 429) {
        directory_join(&x->d, &x->split);
        x->part = PART_REST;
        x->is_wide = false;
    } else {
        relay_refusal(x);
        return false;
    }
    x->refusal.status = 0;
    return true;
}

static void run(struct call_request *request)
{
    static bool (*const stages[])(struct apply *) = {
        [PARSING] = begin,   [COMPARING] = compare, [CHECKING] = step,
        [CHANGING] = change, [STEPPING] = step,     [RECORDING] = record,
    };
    struct apply *x = request->context;
    x->d.kv = x->call->node->machine.kv;
    if (x->has_returned) {
        x->has_returned = false;
        call_yield(request);
        return;
    }
    bool goes_on = x->refusal.status ? handle_refusal(x) : !x->is_parsing;
    while (goes_on && x->stage != ANSWERING)
        goes_on = stages[x->stage](x);
    if (goes_on)
        answer(x);
}

static void recorded(struct call_request *request, const struct reply *reply)
{
    struct apply *x = request->context;
    (void)reply;
    x->has_written = true;
    answer(x);
}

/* Once something is written, the response must say so, even if the caller has just lost access. */
static void refused(struct call_request *request, enum err e)
{
    struct apply *x = request->context;
    if (x->has_written &&
        (x->stage == CHANGING || (x->stage == STEPPING && x->at < x->d.steps.n))) {
        if (!x->refusal.status)
            http_build_error(e, NULL, &x->call->arena, &x->refusal);
        relay_refusal(x);
    } else if (x->stage == RECORDING || (x->stage == STEPPING && x->has_written)) {
        directory_warn(&x->d, "the server may not have recorded what this directory manages: %s",
                       err_native_text(e));
        answer(x);
    } else {
        call_end(x->call, e);
    }
}

static void submit(struct apply *x)
{
    static const struct call_ops ops = { .run = run, .committed = recorded, .refused = refused };
    static const struct call_resource any_user = { .verb = CALL_USER };
    x->request = (struct call_request){ .ops = &ops,
                                        .context = x,
                                        .resources = &any_user,
                                        .n_resources = 1,
                                        .consistency = x->stage ? CALL_LOCAL : CALL_STRICT,
                                        .writes = !x->rest->apply->exports && !is_dry_run(x) };
    call_submit(x->call, &x->request);
}

/* Any user may make these calls, because each object's permissions decide. */
void apply_handle_rest(struct call *call)
{
    struct apply *x = ARENA_NEW(&call->arena, struct apply);
    x->nest.gone = gone;
    x->call = call;
    x->rest = call->rest;
    x->http = call->http;
    alloc_heap(&x->heap);
    arena_open(&x->arena, &x->heap);
    call->nest = &x->nest;
    submit(x);
}
