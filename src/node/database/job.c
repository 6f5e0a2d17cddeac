/* Queues database jobs. For each, a worker thread starts a child process and waits for it. */
#include "node/database/job.h"
#include "base/hash.h"
#include "base/vec.h"
#include "io/thread/thread.h"

struct database_jobs {
    struct worker *worker;
    atomic_bool stop;
    VEC(struct queued_job *) waiting, running; /* the longest waiting is first */
};

struct queued_job {
    struct job job;
    struct node *node;
    struct alloc heap; /* its own, because the worker thread uses it */
    struct buf input, output;
    uint64_t database; /* the hash of the URL */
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

static void free_job(struct queued_job *q)
{
    buf_close(&q->input);
    buf_close(&q->output);
    mem_free(&q->node->alloc, q, sizeof(*q));
}

/* Returns false if the job must wait. */
static bool try_to_run(struct database_jobs *all, struct queued_job *q)
{
    size_t own = 0;
    for (size_t i = 0; i < all->running.n; i++)
        own += all->running.items[i]->database == q->database;
    if (own >= DATABASE_JOBS_EACH_MAX ||
        all->running.n >= (own ? DATABASE_JOBS_SHARED_MAX : DATABASE_JOBS_RUNNING_MAX))
        return false;
    VEC_PUSH(&all->running, &q->node->alloc, q);
    thread_submit(all->worker, &q->job);
    return true;
}

static void finish(struct job *job)
{
    struct queued_job *q = (struct queued_job *)job;
    struct node *n = q->node;
    struct database_jobs *all = n->state.database_jobs;
    size_t at = 0, kept = 0;
    while (all->running.items[at] != q)
        at++;
    all->running.items[at] = all->running.items[--all->running.n];
    for (size_t i = 0; i < all->waiting.n; i++)
        if (!try_to_run(all, all->waiting.items[i]))
            all->waiting.items[kept++] = all->waiting.items[i];
    all->waiting.n = kept;
    n->metrics.database_jobs++;
    n->metrics.database_job_failures += q->result.outcome != DATABASE_OK;
    if (!atomic_load(&all->stop))
        q->done(n, q->context, &q->result);
    free_job(q);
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
                              .database = hash_bytes(job->url, 0),
                              .deadline_ms = loop_lasting_ms() + DATABASE_JOB_TIMEOUT_MS,
                              .done = done,
                              .context = context };
    alloc_heap(&q->heap);
    q->heap.wipes = true;
    buf_open(&q->input, &q->heap);
    buf_open(&q->output, &q->heap);
    sql_encode_job(job, q->deadline_ms, &q->input);
    if (!try_to_run(all, q))
        VEC_PUSH(&all->waiting, &n->alloc, q);
}

size_t database_job_count(const struct node *n, struct span url, database_job_done *done)
{
    const struct database_jobs *all = n->state.database_jobs;
    uint64_t database = hash_bytes(url, 0);
    size_t count = 0;
    for (size_t i = 0; i < all->running.n + all->waiting.n; i++) {
        const struct queued_job *q =
            i < all->running.n ? all->running.items[i] : all->waiting.items[i - all->running.n];
        count += q->database == database && q->done == done;
    }
    return count;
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
    while (all->waiting.n)
        free_job(all->waiting.items[--all->waiting.n]);
    if (all->worker) {
        thread_drain(all->worker);
        thread_close(all->worker);
    }
    all->worker = NULL;
    VEC_CLOSE(&all->waiting, &n->alloc);
    VEC_CLOSE(&all->running, &n->alloc);
}

static void jobs_close(struct node *n)
{
    mem_free(&n->alloc, n->state.database_jobs, sizeof(struct database_jobs));
}

const struct subsystem database_jobs_subsystem = {
    .name = "database jobs", .open = jobs_open, .end = jobs_end, .close = jobs_close
};
