/* Runs encoders on the core thread or on worker threads. */
#include "node/call/encode.h"
#include "api/mcp/mcp.h"
#include "base/check.h"
#include "node/call/call_int.h"

enum {
    ENCODE_THREADS = 2,
    INLINE_INPUT_BYTES = 256 << 10,
    INLINE_BUDGET_BYTES = 2 << 20,
};

struct encode_job {
    struct job job; /* must be first */
    struct work work;
    struct call *call;
    struct encoder *encoder;
    call_encoded_fn *done;
    call_store_encoded_fn *store; /* NULL unless the result is cached */
    void *context;
    /* True if the job keeps the call allocated, so that it can finish even if the client
     * disconnects. */
    bool holds_call;
    uint64_t owner; /* the hash of the call's user or host */
    uint64_t round; /* jobs start in the order of their rounds */
    struct alloc heap;
    struct arena arena;
    struct encoded result;
};

/* The encoding jobs that wait for a worker thread. They are kept here instead of in the worker's
 * own queue, so that a job can be dropped and freed as soon as its client gives up.
 *
 * Callers take turns: each has at most one waiting job in each round. */
struct encode_queue {
    struct worker *worker;
    VEC(struct encode_job *) waiting;
    uint64_t round; /* the round of the job that started last */
};

static void dequeue(struct encode_queue *q, const struct encode_job *j)
{
    size_t kept = 0;
    for (size_t i = 0; i < q->waiting.n; i++)
        if (q->waiting.items[i] != j)
            q->waiting.items[kept++] = q->waiting.items[i];
    q->waiting.n = kept;
}

static uint64_t next_round(const struct encode_queue *q, uint64_t owner)
{
    for (size_t i = q->waiting.n; i-- > 0;)
        if (q->waiting.items[i]->owner == owner)
            return q->waiting.items[i]->round + 1;
    return q->round + 1;
}

static void hold_call(struct encode_job *j)
{
    if (!j->holds_call)
        call_hold(j->call);
    j->holds_call = true;
}

static void start_next(struct encode_queue *q)
{
    if (!q->waiting.n || thread_count_jobs(q->worker) >= ENCODE_THREADS)
        return;
    struct encode_job *j = q->waiting.items[0];
    for (size_t i = 1; i < q->waiting.n; i++)
        if (q->waiting.items[i]->round < j->round)
            j = q->waiting.items[i];
    q->round = j->round;
    dequeue(q, j);
    hold_call(j);
    thread_submit(q->worker, &j->job);
}

static void run_job(struct job *job)
{
    struct encode_job *j = (struct encode_job *)job;
    jsonr_use_on_thread(&j->heap);
    j->result = j->encoder->encode(j->encoder, SIZE_MAX, &j->arena);
    jsonr_use_on_thread(NULL);
}

static void finish_job(struct job *job)
{
    struct encode_job *j = (struct encode_job *)job;
    struct node *n = j->call->node;
    if (j->store)
        j->store(n, j->context, &j->result);
    if (call_release_hold(j->call)) {
        call_pop_work_item(j->call, &j->work);
        j->done(j->call, j->context, &j->result);
    }
    encoder_close(j->encoder);
    arena_close(&j->arena);
    CHECK(j->heap.used == 0);
    start_next(n->state.serve->encode_queue);
    node_schedule_immediate_loop_iteration(n);
}

static void on_call_ended(struct call *call)
{
    struct encode_job *j =
        (struct encode_job *)((char *)call->work - offsetof(struct encode_job, work));
    if (j->holds_call)
        return;
    dequeue(call->node->state.serve->encode_queue, j);
    encoder_close(j->encoder);
}

static void enqueue(struct call *call, struct encoder *encoder, call_store_encoded_fn *store,
                    call_encoded_fn *done, void *context)
{
    static const struct work_ops ops = { .gone = on_call_ended };
    struct node *n = call->node;
    struct encode_queue *q = n->state.serve->encode_queue;
    if (!q) {
        q = n->state.serve->encode_queue = mem_zero(&n->alloc, sizeof(*q));
        q->worker = thread_pool_open(&n->alloc, n->loop, "confman-encode", THREAD_BACKGROUND,
                                     ENCODE_THREADS);
    }
    struct encode_job *j = ARENA_NEW(&call->arena, struct encode_job);
    *j = (struct encode_job){ .job = { .run = run_job, .done = finish_job },
                              .call = call,
                              .encoder = encoder,
                              .done = done,
                              .store = store,
                              .context = context,
                              .owner = admit_hash_user_or_host(call) };
    j->round = next_round(q, j->owner);
    alloc_heap(&j->heap);
    j->heap.wipes = n->alloc.wipes;
    arena_open(&j->arena, &j->heap);
    call_save_revision_and_consistency_headers(call);
    call_push_work_item(call, &j->work, &ops);
    if (store)
        hold_call(j);
    VEC_PUSH(&q->waiting, &n->alloc, j);
    start_next(q);
}

void call_run_response_encoder(struct call *call, struct encoder *encoder, call_encoded_fn *done,
                               void *context)
{
    struct arena scratch;
    struct encoded result = { .err = call_reserve_response_memory(call, encoder->input_bytes) };
    bool costly = result.err == ERR_OK;
    arena_open(&scratch, call->arena.alloc);
    if (result.err == ERR_OK && encoder->input_bytes <= INLINE_INPUT_BYTES) {
        result = encoder->encode(encoder, INLINE_BUDGET_BYTES, &scratch);
        costly = result.err == ERR_ANSWER_TOO_LARGE;
    }
    if (costly) {
        enqueue(call, encoder, NULL, done, context);
    } else {
        done(call, context, &result);
        encoder_close(encoder);
    }
    arena_close(&scratch);
}

void call_run_response_encoder_and_cache_result(struct call *call, struct encoder *encoder,
                                                call_store_encoded_fn *store, call_encoded_fn *done,
                                                void *context)
{
    CHECK(store);
    enqueue(call, encoder, store, done, context);
}

size_t call_response_bytes_max(const struct node *n)
{
    return n->state.serve->answer_bytes_max;
}

size_t call_rest_body_bytes_max(const struct call *call)
{
    size_t most = call->rest->answer_bytes_max;
    return call_mcp(call) && most > MCP_ANSWER_MAX ? MCP_ANSWER_MAX : most;
}

void call_stop_encoder_threads(struct node *n)
{
    struct encode_queue *q = n->state.serve->encode_queue;
    if (!q)
        return;
    while (thread_count_jobs(q->worker))
        thread_drain(q->worker);
    thread_close(q->worker);
    VEC_CLOSE(&q->waiting, &n->alloc);
    mem_free(&n->alloc, q, sizeof(*q));
    n->state.serve->encode_queue = NULL;
}
