/* The worker threads of the Vault API. */
#include "node/vault/vault_int.h"

struct vault_job {
    struct job job; /* must be first, because struct job is cast to this struct */
    struct vault_work *work;
    struct vault_state *state;
    struct vault_thread *thread;
    void (*run)(void *arguments, struct buf *out);
    void *arguments;
    struct alloc alloc;
    struct buf out;
};

void vault_stop_jobs(struct vault_state *s)
{
    atomic_store(&s->stop, true);
    for (size_t lane = 0; lane < VAULT_LANES; lane++)
        for (size_t i = 0; i < VAULT_LANE_THREADS && s->threads[lane][i].worker; i++) {
            thread_drain(s->threads[lane][i].worker);
            thread_close(s->threads[lane][i].worker);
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
    j->thread->jobs--;
    w->job_result = vault_keep(w->arena, &j->out);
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

bool vault_yield(struct vault_work *w)
{
    return vault_job(w, VAULT_LANE_CRYPTO, do_nothing, NULL);
}

bool vault_job(struct vault_work *w, enum vault_lane lane,
               void (*run)(void *arguments, struct buf *out), void *arguments)
{
    struct node *n = w->node;
    struct vault_state *s = vault_state(n);
    struct vault_thread *t = s->threads[lane];
    for (size_t i = 1; i < VAULT_LANE_THREADS; i++)
        t = s->threads[lane][i].jobs < t->jobs ? &s->threads[lane][i] : t;
    if (t->jobs >= VAULT_JOBS_MAX / VAULT_LANE_THREADS) {
        n->metrics.vault_jobs_full++;
        return vault_check_err(w, ERR_OVERLOADED);
    }
    if (!t->worker)
        t->worker = thread_open(&n->alloc, n->loop, "confman-vault", THREAD_NORMAL);
    struct vault_job *j = ARENA_NEW(w->arena, struct vault_job);
    *j = (struct vault_job){ .job = { .run = run_job, .done = job_done },
                             .work = w,
                             .state = s,
                             .thread = t,
                             .run = run,
                             .arguments = arguments };
    alloc_heap(&j->alloc);
    j->alloc.wipes = true;
    buf_open(&j->out, &j->alloc);
    t->jobs++;
    w->waits = true;
    call_hold(w->call);
    thread_submit(t->worker, &j->job);
    return false;
}
