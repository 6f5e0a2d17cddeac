/* Evaluates all flags of a large environment in steps, and shares the result among callers with the
 * same context. */
#include "node/call/flagd/evaluation.h"
#include "api/rest/flag/values.h"
#include "node/call/call_int.h"
#include "base/check.h"

/* Links one caller to an evaluation. Allocated in the call's arena. */
struct evaluation_waiter {
    struct work work;
    struct evaluation *by;
};

struct evaluation {
    struct node *node;
    bool flagd;         /* true for flagd's ResolveAll, false for OFREP */
    struct arena arena; /* holds the environment and the context */
    struct span environment, text;
    struct fval context; /* the flag evaluation context, parsed from the JSON in the field `text` */
    int64_t now_ms, began_ms, steps;
    /* The version of the flag set that is being evaluated, or 0 before the first step. */
    uint64_t generation;
    size_t at;
    unsigned tries;
    bool done, over; /* over: the result exceeds the size limit */
    struct buf body;
    VEC(struct call *) callers;
};

/* ---- matching callers to evaluations ---- */

static bool is_bulk_request(const struct call *call, struct span *environment,
                            const struct fval **context)
{
    if (!call_flagd(call))
        return call->rest && rest_is_bulk_flag_request(call->rest, environment, context);
    *environment = call_flagd(call)->environment;
    *context = &call_flagd(call)->context;
    return call_flagd(call)->ask == FLAGD_ALL && !call_flagd(call)->scope;
}

static struct flagset *flagset_of_environment(struct node *n, struct span environment)
{
    return flagsets_get(config_get_flag_cache(n), n->machine.kv, environment);
}

static void free_evaluation(struct evaluation *e)
{
    struct node *n = e->node;
    size_t i = 0;
    CHECK(!e->callers.n);
    while (i < n->state.serve->evaluations.n && n->state.serve->evaluations.items[i] != e)
        i++;
    CHECK(i < n->state.serve->evaluations.n);
    n->state.serve->evaluations.n--;
    for (; i < n->state.serve->evaluations.n; i++)
        n->state.serve->evaluations.items[i] = n->state.serve->evaluations.items[i + 1];
    VEC_CLOSE(&e->callers, &n->alloc);
    buf_close(&e->body);
    arena_close(&e->arena);
    mem_free(&n->alloc, e, sizeof(*e));
}

/* True if the caller can share the result of the flag evaluation `e` instead of starting its own. A
 * finished evaluation is shared only while its result is still current. */
static bool can_share(const struct evaluation *e, bool flagd, struct span environment,
                      struct span text, uint64_t generation)
{
    bool fresh = !e->done || (e->generation == generation &&
                              loop_now_ms(e->node->loop) - e->began_ms < EVALUATING_AGE_MS);
    return fresh && e->flagd == flagd && span_equal(e->environment, environment) &&
           span_equal(e->text, text);
}

/* Creates an evaluation of all flags. `text` is the client's evaluation context, re-encoded as JSON
 * by the server.
 *
 * Returns NULL if `text` exceeds the limits for a context. That can happen even though the request
 * was validated, because re-encoding can make the context larger. */
static struct evaluation *create_evaluation(struct node *n, bool flagd, struct span environment,
                                            struct span text)
{
    char why[FLAG_WHY_MAX];
    struct evaluation *e = mem_zero(&n->alloc, sizeof(*e));
    e->node = n;
    e->flagd = flagd;
    e->began_ms = loop_now_ms(n->loop);
    arena_open(&e->arena, &n->alloc);
    buf_open(&e->body, &n->alloc);
    e->environment = arena_copy(&e->arena, environment);
    e->text = arena_copy(&e->arena, text);
    VEC_PUSH(&n->state.serve->evaluations, &n->alloc, e);
    if (fval_read(e->text, &e->arena, &e->context, why) != ERR_OK) {
        free_evaluation(e);
        return NULL;
    }
    n->metrics.evaluations++;
    return e;
}

static void remove_caller(struct evaluation *e, struct call *call)
{
    size_t i = 0;
    call_pop_work_item(call, call->work);
    while (i < e->callers.n && e->callers.items[i] != call)
        i++;
    CHECK(i < e->callers.n);
    e->callers.n--;
    for (; i < e->callers.n; i++)
        e->callers.items[i] = e->callers.items[i + 1];
}

static void on_call_ended(struct call *call)
{
    struct evaluation *e = ((struct evaluation_waiter *)call->work)->by;
    remove_caller(e, call);
    if (!e->callers.n)
        free_evaluation(e);
}

static const struct work_ops evaluation_work = { .gone = on_call_ended };

/* Returns the index just past the last flag to evaluate in the step that starts at `from`. A step
 * has at most `max` flags, and fewer if large flags still have to be compiled. */
static size_t find_step_end(const struct flagset *set, size_t from, size_t max)
{
    enum { COMPILE_BYTES = 256 << 10 };
    size_t end = from, count = flagset_count(set);
    for (size_t bytes = 0; end < count && end - from < max && bytes < COMPILE_BYTES; end++)
        bytes += flagset_uncompiled_bytes(set, end);
    return end;
}

bool bulk_flag_eval_start_if_large_request(struct call *call)
{
    struct node *n = call->node;
    struct span environment;
    const struct fval *context;
    struct evaluation *e = NULL;
    struct buf text;
    if (!is_bulk_request(call, &environment, &context))
        return false;
    const struct flagset *set = flagset_of_environment(n, environment);
    uint64_t generation = flagset_generation(set);
    if (find_step_end(set, 0, EVALUATING_FLAGS) == flagset_count(set))
        return false;
    buf_open(&text, &n->alloc);
    fval_write(context, &text);
    for (size_t i = 0; i < n->state.serve->evaluations.n && !e; i++)
        if (can_share(n->state.serve->evaluations.items[i], call_flagd(call), environment,
                      buf_all(&text), generation))
            e = n->state.serve->evaluations.items[i];
    if (!e)
        e = create_evaluation(n, call_flagd(call), environment, buf_all(&text));
    buf_close(&text);
    if (!e)
        return false;
    VEC_PUSH(&e->callers, &n->alloc, call);
    struct evaluation_waiter *w = ARENA_NEW(&call->arena, struct evaluation_waiter);
    w->by = e;
    call_push_work_item(call, &w->work, &evaluation_work);
    n->metrics.evaluation_callers++;
    node_schedule_immediate_loop_iteration(n);
    return true;
}

/* ---- steps ---- */

static void restart_evaluation(struct evaluation *e, uint64_t generation)
{
    e->generation = generation;
    e->tries++;
    e->at = 0;
    e->steps = FLAG_ALL_STEPS_MAX;
    e->now_ms = loop_wall_ms(e->node->loop);
    buf_reset(&e->body);
    if (!e->flagd)
        rest_bulk_flags_begin(&e->body);
}

static void finish_evaluation(struct evaluation *e, const struct flagset *set)
{
    if (!e->flagd)
        rest_bulk_flags_end(e->environment, &e->body);
    size_t most = e->flagd ? (size_t)FLAGD_ANSWER_MAX : (size_t)REST_VALUES_MAX;
    e->over = flagset_over(set) || e->body.len > most;
    e->done = true;
}

static void work(struct evaluation *e)
{
    struct node *n = e->node;
    struct flagset *set = flagset_of_environment(n, e->environment);
    struct flag_context c = { .values = &e->context };
    if (e->generation != flagset_generation(set))
        restart_evaluation(e, flagset_generation(set));
    c.now_ms = e->now_ms;
    c.steps = &e->steps;
    size_t count = flagset_over(set) ? 0 : flagset_count(set);
    size_t end = find_step_end(set, e->at, EVALUATING_STEP);
    bool must_finish = e->tries > EVALUATING_TRIES;
    int64_t pause_below = must_finish ? INT64_MIN : e->steps - EVALUATING_RULE_STEPS;
    if (end > count || must_finish)
        end = count;
    for (; e->at < end && e->steps >= pause_below && e->body.len <= (size_t)REST_VALUES_MAX;
         e->at++) {
        if (e->flagd)
            flagd_value(set, e->at, &c, &n->apply, &e->body);
        else
            rest_bulk_flags_add_result(set, e->at, &c, &e->body);
    }
    if (e->at == count || e->body.len > (size_t)REST_VALUES_MAX)
        finish_evaluation(e, set);
}

static void answer_flagd(struct call *call, const struct evaluation *e)
{
    const char *text = "";
    if (e->over) {
        int code = flagd_too_much(&text);
        call_finish(call, code, text);
        return;
    }
    buf_span(call_message_begin(call), buf_all(&e->body));
    call_message_end(call);
    call_finish(call, 0, text);
}

/* Answers the first waiting caller. If no other caller is waiting, also frees the evaluation. */
static void answer_next(struct evaluation *e)
{
    CHECK(e->callers.n > 0);
    struct call *call = e->callers.items[0];
    struct http_answer a;
    remove_caller(e, call);
    enum err err = e->over || e->body.len <= ANSWER_SMALL_BYTES
                       ? ERR_OK
                       : admit_reserve_memory(call, e->body.len);
    if (err != ERR_OK) {
        call_end(call, err);
    } else if (e->flagd) {
        answer_flagd(call, e);
    } else {
        rest_respond_bulk_flags(call->rest, e->over ? SPAN_NONE : buf_all(&e->body), &call->arena,
                                &a);
        call_answer_http(call, &a);
    }
    if (!e->callers.n)
        free_evaluation(e);
}

bool bulk_flag_eval_step(struct node *n)
{
    if (!n->state.serve->evaluations.n ||
        transfer_is_loading_snapshot(n)) /* The store is empty while a checkpoint loads. */
        return false;
    loop_spend(n->loop, EVALUATING_US);
    do {
        struct evaluation *e = n->state.serve->evaluations.items[0];
        if (e->done)
            answer_next(e);
        else
            work(e);
        arena_reset(&n->apply);
    } while (n->state.serve->evaluations.n && loop_left(n->loop));
    return n->state.serve->evaluations.n > 0;
}
