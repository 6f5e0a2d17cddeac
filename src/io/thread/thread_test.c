#include "io/thread/thread.h"
#include <semaphore.h>
#include <stdatomic.h>
#include <string.h>
#include <sys/syscall.h>
#include <unistd.h>
#include "base/test.h"
#include "io/thread/thread_int.h"

enum { JOBS = 100 };

struct count {
    struct job job;
    int number, runs;
};

static struct alloc heap;
static struct loop *loop;
static struct worker *worker;
static struct count jobs[JOBS];
static int ran, done; /* ran: the worker's, until it is drained */
static bool in_order;

static void run_job(struct job *job)
{
    struct count *c = (struct count *)job;
    in_order = in_order && c->number == ran % JOBS;
    ran++;
    c->runs++;
}

static void job_done(struct job *job)
{
    struct count *c = (struct count *)job;
    done++;
    if (c->runs < 3)
        thread_submit(worker, job); /* it is ours again */
}

static void begin(void)
{
    alloc_heap(&heap);
    loop = loop_open(&heap);
    worker = thread_open(&heap, loop, "test", THREAD_NORMAL);
    ran = done = 0;
    in_order = true;
    for (int i = 0; i < JOBS; i++)
        jobs[i] = (struct count){ { .run = run_job, .done = job_done }, i, 0 };
}

static bool until_all_done(void *context)
{
    (void)context;
    if (done == 3 * JOBS)
        loop_stop(loop);
    return false;
}

TEST(thread_jobs_run_in_order_and_come_back_on_the_loop)
{
    begin();
    for (int i = 0; i < JOBS; i++)
        thread_submit(worker, &jobs[i].job);
    loop_run(loop, until_all_done, NULL, 0);
    thread_close(worker);
    EXPECT(ran == 3 * JOBS && done == 3 * JOBS && in_order);
    loop_close(loop);
    EXPECT(heap.used == 0);
}

TEST(thread_drain_waits_and_calls_back)
{
    begin();
    for (int i = 0; i < JOBS; i++) {
        jobs[i].runs = 2;
        thread_submit(worker, &jobs[i].job);
    }
    thread_drain(worker);
    EXPECT(ran == JOBS && done == JOBS);
    thread_drain(worker);
    thread_submit(worker, &jobs[0].job); /* runs, and is not called back */
    thread_close(worker);
    EXPECT(ran == JOBS + 1 && done == JOBS);
    loop_close(loop);
    EXPECT(heap.used == 0);
}

TEST(thread_two_workers_of_one_loop)
{
    begin();
    struct worker *second = thread_open(&heap, loop, "second", THREAD_BACKGROUND);
    for (int i = 0; i < JOBS; i++) {
        jobs[i].runs = 2;
        thread_submit(i % 2 ? worker : second, &jobs[i].job);
        thread_drain(i % 2 ? worker : second);
    }
    EXPECT(ran == JOBS && done == JOBS && in_order);
    thread_close(second);
    thread_close(worker);
    loop_close(loop);
}

static struct thread_schedule schedule_seen;

static void note_schedule(struct job *job)
{
    ((struct count *)job)->runs = 3;
    EXPECT(syscall(SYS_sched_getattr, 0, &schedule_seen, sizeof(schedule_seen), 0) == 0);
}

static struct thread_schedule schedule_of(struct worker *w)
{
    jobs[0].job.run = note_schedule;
    thread_submit(w, &jobs[0].job);
    thread_drain(w);
    thread_close(w);
    return schedule_seen;
}

TEST(thread_urgent_has_a_shorter_time_slice_and_the_same_priority)
{
    begin();
    struct thread_schedule normal = schedule_of(worker);
    struct thread_schedule urgent = schedule_of(thread_open(&heap, loop, "urgent", THREAD_URGENT));
    EXPECT(urgent.policy == normal.policy && urgent.nice == normal.nice);
    /* Before Linux 6.12, every thread reports a slice of 0. */
    if (normal.policy == SCHED_OTHER && normal.slice_ns)
        EXPECT(urgent.slice_ns < normal.slice_ns);
    loop_close(loop);
}

/* ---- pools ---- */

enum { POOL_THREADS = 3 };

static sem_t entered, may_leave;
static atomic_int threads_seen;

static void note_thread(struct job *job)
{
    static _Thread_local bool seen;
    threads_seen += !seen;
    seen = true;
    ((struct count *)job)->runs++;
}

static void block(struct job *job)
{
    note_thread(job);
    sem_post(&entered);
    sem_wait(&may_leave);
}

static void count_done(struct job *job)
{
    (void)job;
    done++;
}

static void open_pool(void)
{
    alloc_heap(&heap);
    loop = loop_open(&heap);
    worker = thread_pool_open(&heap, loop, "pool", THREAD_NORMAL, POOL_THREADS);
    sem_init(&entered, 0, 0);
    sem_init(&may_leave, 0, 0);
    threads_seen = done = 0;
}

static void close_pool(void)
{
    thread_close(worker);
    loop_close(loop);
    sem_destroy(&entered);
    sem_destroy(&may_leave);
}

static void submit(struct worker *w, int i, void (*run)(struct job *job))
{
    jobs[i] = (struct count){ .job = { .run = run, .done = count_done } };
    thread_submit(w, &jobs[i].job);
}

TEST(thread_pool_closes_without_ever_starting_a_thread)
{
    open_pool();
    thread_drain(worker);
    EXPECT(thread_count_jobs(worker) == 0);
    close_pool();
    EXPECT(heap.used == 0);
}

TEST(thread_pool_reuses_an_idle_thread)
{
    open_pool();
    for (int i = 0; i < JOBS; i++) {
        submit(worker, i, note_thread);
        thread_drain(worker);
    }
    EXPECT(threads_seen == 1 && done == JOBS);
    close_pool();
}

TEST(thread_pool_grows_to_its_limit_and_delays_no_other_pool)
{
    open_pool();
    for (int i = 1; i < JOBS; i++)
        submit(worker, i, block);
    for (int i = 0; i < POOL_THREADS; i++)
        sem_wait(&entered);
    struct worker *other = thread_pool_open(&heap, loop, "other", THREAD_NORMAL, 1);
    submit(other, 0, note_thread);
    thread_drain(other);
    thread_close(other);
    EXPECT(done == 1 && thread_count_jobs(worker) == JOBS - 1);
    for (int i = 1; i < JOBS; i++)
        sem_post(&may_leave);
    thread_drain(worker);
    EXPECT(done == JOBS && threads_seen == POOL_THREADS + 1 && thread_count_jobs(worker) == 0);
    close_pool();
}

static bool until_only_one_is_left(void *context)
{
    (void)context;
    if (thread_count_jobs(worker) == 1)
        loop_stop(loop);
    return false;
}

TEST(thread_pool_runs_jobs_past_a_blocked_one)
{
    open_pool();
    submit(worker, 0, block);
    for (int i = 1; i < JOBS; i++)
        submit(worker, i, note_thread);
    loop_run(loop, until_only_one_is_left, NULL, 0);
    EXPECT(done == JOBS - 1);
    sem_post(&may_leave);
    close_pool();
}

TEST(thread_pool_close_runs_the_remaining_jobs_without_calling_back)
{
    open_pool();
    for (int i = 0; i < JOBS; i++)
        submit(worker, i, note_thread);
    close_pool();
    for (int i = 0; i < JOBS; i++)
        EXPECT(jobs[i].runs == 1);
    EXPECT(done == 0 && heap.used == 0);
}

/* ---- turns ---- */

static char started[JOBS + 1]; /* the clients of the jobs that ran, in order */

static void note_client(struct job *job)
{
    started[ran++] = (char)job->client;
}

/* Opens a worker whose only thread is blocked, and queues one job for each letter in `clients`. */
static void queue_behind_blocked_job(const char *clients)
{
    open_pool();
    thread_close(worker);
    worker = thread_open(&heap, loop, "turns", THREAD_NORMAL);
    ran = 0;
    memset(started, 0, sizeof(started));
    jobs[0] = (struct count){ .job = { .run = block, .done = count_done } };
    thread_submit_for_client(worker, &jobs[0].job, 'a');
    sem_wait(&entered);
    for (size_t i = 0; clients[i]; i++) {
        jobs[i + 1] = (struct count){ .job = { .run = note_client, .done = count_done } };
        thread_submit_for_client(worker, &jobs[i + 1].job, (uint64_t)clients[i]);
    }
}

static void run_queued_jobs(void)
{
    sem_post(&may_leave);
    thread_drain(worker);
    EXPECT(thread_count_jobs(worker) == 0);
    close_pool();
}

TEST(thread_clients_take_turns)
{
    queue_behind_blocked_job("aaaabbc");
    EXPECT(thread_count_waiting_jobs_of_client(worker, 'a') == 4);
    EXPECT(thread_count_waiting_jobs_of_client(worker, 'd') == 0);
    run_queued_jobs();
    EXPECT(strcmp(started, "abcabaa") == 0);
}

TEST(thread_cancel_removes_only_jobs_that_have_not_started)
{
    queue_behind_blocked_job("abcd");
    EXPECT(!thread_cancel(worker, &jobs[0].job));
    EXPECT(thread_cancel(worker, &jobs[1].job) && thread_cancel(worker, &jobs[4].job));
    EXPECT(!thread_cancel(worker, &jobs[4].job));
    thread_submit_for_client(worker, &jobs[4].job, 'e');
    run_queued_jobs();
    EXPECT(strcmp(started, "bce") == 0 && done == 4);
}
