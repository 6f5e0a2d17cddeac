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
    struct alloc heap;
    struct arena arena;
    struct encoded result;
};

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
    node_schedule_immediate_loop_iteration(n);
}

/* Drops a job that has not started, unless other calls wait for its cached result. */
static void on_call_ended(struct call *call)
{
    struct encode_job *j =
        (struct encode_job *)((char *)call->work - offsetof(struct encode_job, work));
    if (j->store || !thread_cancel(call->node->state.serve->encode_worker, &j->job))
        return;
    encoder_close(j->encoder);
    call_release_hold(call);
}

static void enqueue(struct call *call, struct encoder *encoder, call_store_encoded_fn *store,
                    call_encoded_fn *done, void *context)
{
    static const struct work_ops ops = { .gone = on_call_ended };
    struct node *n = call->node;
    struct serve *s = n->state.serve;
    /* A client waits for each job. At a low priority, it would wait for seconds on a busy host. */
    if (!s->encode_worker)
        s->encode_worker =
            thread_pool_open(&n->alloc, n->loop, "confman-encode", THREAD_NORMAL, ENCODE_THREADS);
    struct encode_job *j = ARENA_NEW(&call->arena, struct encode_job);
    *j = (struct encode_job){ .job = { .run = run_job, .done = finish_job },
                              .call = call,
                              .encoder = encoder,
                              .done = done,
                              .store = store,
                              .context = context };
    alloc_heap(&j->heap);
    j->heap.wipes = n->alloc.wipes;
    arena_open(&j->arena, &j->heap);
    call_save_read_point(call);
    call_push_work_item(call, &j->work, &ops);
    call_hold(call);
    thread_submit_for_client(s->encode_worker, &j->job, call_hash_user_or_host(call));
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

void call_encode_and_cache(struct call *call, struct encoder *encoder, call_store_encoded_fn *store,
                           call_encoded_fn *done, void *context)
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
    struct serve *s = n->state.serve;
    if (!s->encode_worker)
        return;
    while (thread_count_jobs(s->encode_worker))
        thread_drain(s->encode_worker);
    thread_close(s->encode_worker);
    s->encode_worker = NULL;
}
