/* Queues database jobs. For each, a worker thread starts a child process and waits for it. */
#include "node/database/job.h"
#include "base/hash.h"
#include "io/thread/thread.h"

struct database_jobs {
    struct worker *worker;
    atomic_bool stop;
};

struct queued_job {
    struct job job;
    struct node *node;
    struct alloc heap; /* its own, because the worker thread uses it */
    struct buf input, output;
    int64_t deadline_ms;
    struct database_result result;
    database_job_done *done;
    void *context;
};

static void run(struct job *job)
{
    struct queued_job *q = (struct queued_job *)job;
    sql_run_in_child(buf_all(&q->input), q->deadline_ms - loop_lasting_ms(),
                     &q->node->state.database_jobs->stop, &q->output, &q->result);
}

static void finish(struct job *job)
{
    struct queued_job *q = (struct queued_job *)job;
    struct node *n = q->node;
    n->metrics.database_jobs++;
    n->metrics.database_job_failures += q->result.outcome != DATABASE_OK;
    if (!atomic_load(&n->state.database_jobs->stop))
        q->done(n, q->context, &q->result);
    buf_close(&q->input);
    buf_close(&q->output);
    mem_free(&n->alloc, q, sizeof(*q));
}

void database_job_start(struct node *n, const struct database_job *job, database_job_done *done,
                        void *context)
{
    struct database_jobs *all = n->state.database_jobs;
    if (atomic_load(&all->stop))
        return;
    if (!all->worker)
        all->worker = thread_pool_open(&n->alloc, n->loop, "confman-sql", THREAD_NORMAL,
                                       DATABASE_JOBS_RUNNING_MAX);
    struct queued_job *q = mem_alloc(&n->alloc, sizeof(*q));
    *q = (struct queued_job){ .job = { .run = run, .done = finish },
                              .node = n,
                              .deadline_ms = loop_lasting_ms() + DATABASE_JOB_TIMEOUT_MS,
                              .done = done,
                              .context = context };
    alloc_heap(&q->heap);
    q->heap.wipes = true;
    buf_open(&q->input, &q->heap);
    buf_open(&q->output, &q->heap);
    sql_encode_job(job, q->deadline_ms, &q->input);
    /* Databases take turns, so the backlog of one that hangs does not go before the others. */
    thread_submit_for_client(all->worker, &q->job, hash_bytes(job->url, 0));
}

size_t database_job_count(const struct node *n)
{
    struct worker *w = n->state.database_jobs->worker;
    return w ? thread_count_jobs(w) : 0;
}

static bool jobs_open(struct node *n)
{
    n->state.database_jobs = mem_zero(&n->alloc, sizeof(struct database_jobs));
    return true;
}

static void jobs_end(struct node *n)
{
    struct database_jobs *all = n->state.database_jobs;
    if (!all)
        return;
    atomic_store(&all->stop, true);
    if (all->worker) {
        thread_drain(all->worker);
        thread_close(all->worker);
    }
    all->worker = NULL;
}

static void jobs_close(struct node *n)
{
    mem_free(&n->alloc, n->state.database_jobs, sizeof(struct database_jobs));
}

const struct subsystem database_jobs_subsystem = {
    .name = "database jobs", .open = jobs_open, .end = jobs_end, .close = jobs_close
};
