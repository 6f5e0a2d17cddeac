/* The worker threads of the Vault API. */
#include "node/vault/vault_int.h"

struct vault_job {
    struct job job; /* must be first, because struct job is cast to this struct */
    struct vault_work *work;
    struct vault_state *state;
    void (*run)(void *arguments, struct buf *out);
    void *arguments;
    struct alloc alloc;
    struct buf out;
};

void vault_stop_jobs(struct vault_state *s)
{
    atomic_store(&s->stop, true);
    for (size_t lane = 0; lane < VAULT_LANES; lane++) {
        thread_drain(s->lanes[lane]);
        thread_close(s->lanes[lane]);
    }
}

static void run_job(struct job *job)
{
    struct vault_job *j = (struct vault_job *)job;
    if (!atomic_load(&j->state->stop))
        j->run(j->arguments, &j->out);
}

static void job_done(struct job *job)
{
    struct vault_job *j = (struct vault_job *)job;
    struct vault_work *w = j->work;
    bool stopped = atomic_load(&j->state->stop);
    w->job_result = vault_move_buf_to_arena(w->arena, &j->out);
    if (!call_release_hold(w->call))
        return;
    if (stopped)
        call_refuse(&w->pipeline, ERR_STOPPED);
    else
        call_resume(&w->pipeline);
}

static void do_nothing(void *arguments, struct buf *out)
{
    (void)arguments, (void)out;
}

bool vault_yield_to_event_loop(struct vault_work *w)
{
    return vault_run_on_worker(w, VAULT_LANE_CRYPTO, do_nothing, NULL);
}

/* A client may queue at most as many jobs as there is still space for, so it cannot fill the queue
 * for the others. */
static bool is_full_for_client(struct worker *pool, uint64_t client)
{
    size_t n = thread_count_jobs(pool);
    return 2 * n >= VAULT_JOBS_MAX &&
           n + thread_count_waiting_jobs_of_client(pool, client) >= VAULT_JOBS_MAX;
}

bool vault_run_on_worker(struct vault_work *w, enum vault_lane lane,
                         void (*run)(void *arguments, struct buf *out), void *arguments)
{
    struct node *n = w->node;
    struct vault_state *s = vault_state(n);
    uint64_t client = call_hash_user_or_host(w->call);
    if (is_full_for_client(s->lanes[lane], client)) {
        n->metrics.vault_jobs_full++;
        return vault_check_err(w, ERR_OVERLOADED);
    }
    struct vault_job *j = ARENA_NEW(w->arena, struct vault_job);
    *j = (struct vault_job){ .job = { .run = run_job, .done = job_done },
                             .work = w,
                             .state = s,
                             .run = run,
                             .arguments = arguments };
    alloc_heap(&j->alloc);
    j->alloc.wipes = true;
    buf_open(&j->out, &j->alloc);
    w->waits = true;
    call_hold(w->call);
    thread_submit_for_client(s->lanes[lane], &j->job, client);
    return false;
}
