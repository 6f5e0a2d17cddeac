#include "io/thread/thread.h"
#include <pthread.h>
#include <linux/ioprio.h>
#include <sched.h>
#include <signal.h>
#include <sys/resource.h>
#include <sys/syscall.h>
#include <unistd.h>
#include "base/check.h"
#include "io/thread/thread_int.h"

enum { BACKGROUND_NICE = 10, URGENT_SLICE_NS = 100000 };

struct worker {
    struct alloc *alloc;
    struct loop *loop;
    const char *name;
    enum thread_kind kind;
    struct worker *next; /* workers that have threads share their loop's wake-up */
    size_t n_jobs, n_threads, threads_max;

    pthread_mutex_t lock; /* guards the fields from here to `closing` */
    pthread_cond_t has_work, idle;
    struct job *waiting, **waiting_end;   /* to run */
    struct job *finished, **finished_end; /* to be called back */
    size_t n_unfinished;                  /* waiting or running */
    uint64_t round;                       /* of the job that started last */
    bool closing;

    pthread_t threads[];
};

static _Thread_local struct worker *workers; /* of this thread's loops */

static void push(struct job ***end, struct job *job)
{
    job->next = NULL;
    **end = job;
    *end = &job->next;
}

static struct job *pop(struct job **first, struct job ***end)
{
    struct job *job = *first;
    if (job) {
        *first = job->next;
        if (!*first)
            *end = first;
    }
    return job;
}

/* On Linux both are a thread's own (setpriority(2), ioprio_set(2)). A kernel that knows no I/O
 * priorities takes us as we are. */
static void step_back(void)
{
    (void)setpriority(PRIO_PROCESS, 0, BACKGROUND_NICE);
    (void)syscall(SYS_ioprio_set, IOPRIO_WHO_PROCESS, 0, IOPRIO_PRIO_VALUE(IOPRIO_CLASS_IDLE, 0));
}

/* Since Linux 6.12, a thread with a shorter time slice can preempt others when it wakes. This needs
 * no privilege, and earlier kernels ignore it. The inherited policy and priority stay. */
static void shorten_time_slice(void)
{
    struct thread_schedule s = { 0 };
    if (syscall(SYS_sched_getattr, 0, &s, sizeof(s), 0) != 0 || s.policy != SCHED_OTHER)
        return;
    s.slice_ns = URGENT_SLICE_NS;
    (void)syscall(SYS_sched_setattr, 0, &s, 0);
}

static void *work(void *context)
{
    struct worker *w = context;
    if (w->kind == THREAD_BACKGROUND)
        step_back();
    else if (w->kind == THREAD_URGENT)
        shorten_time_slice();
    pthread_mutex_lock(&w->lock);
    for (;;) {
        struct job *job = pop(&w->waiting, &w->waiting_end);
        if (!job && w->closing)
            break;
        if (!job) {
            pthread_cond_wait(&w->has_work, &w->lock);
            continue;
        }
        w->round = job->round;
        pthread_mutex_unlock(&w->lock);
        job->run(job);
        pthread_mutex_lock(&w->lock);
        push(&w->finished_end, job);
        if (--w->n_unfinished == 0)
            pthread_cond_signal(&w->idle);
        pthread_mutex_unlock(&w->lock); /* or the woken thread would block on the lock at once */
        loop_wake(w->loop);
        pthread_mutex_lock(&w->lock);
    }
    pthread_mutex_unlock(&w->lock);
    return NULL;
}

static void call_back_finished(struct worker *w)
{
    pthread_mutex_lock(&w->lock);
    struct job *job = w->finished;
    w->finished = NULL;
    w->finished_end = &w->finished;
    pthread_mutex_unlock(&w->lock);
    while (job) {
        struct job *next = job->next;
        CHECK(w->n_jobs > 0);
        w->n_jobs--;
        job->done(job);
        job = next;
    }
}

static void on_wake(void *context)
{
    struct loop *loop = context;
    for (struct worker *w = workers; w; w = w->next)
        if (w->loop == loop)
            call_back_finished(w);
}

void thread_start(pthread_t *out, const char *name, void *(*run)(void *), void *context)
{
    sigset_t all, old;
    sigfillset(&all);
    pthread_sigmask(SIG_SETMASK, &all, &old);
    CHECK(pthread_create(out, NULL, run, context) == 0);
    pthread_sigmask(SIG_SETMASK, &old, NULL);
    pthread_setname_np(*out, name);
}

static void add_thread(struct worker *w)
{
    CHECK(w->n_threads < w->threads_max);
    if (!w->n_threads) {
        w->next = workers;
        workers = w;
        loop_on_wake(w->loop, on_wake, w->loop);
    }
    thread_start(&w->threads[w->n_threads++], w->name, work, w);
}

struct worker *thread_pool_open(struct alloc *alloc, struct loop *loop, const char *name,
                                enum thread_kind kind, size_t threads_max)
{
    CHECK(loop && threads_max > 0);
    struct worker *w = mem_zero(alloc, sizeof(*w) + threads_max * sizeof(pthread_t));
    w->alloc = alloc;
    w->loop = loop;
    w->name = name;
    w->kind = kind;
    w->threads_max = threads_max;
    w->waiting_end = &w->waiting;
    w->finished_end = &w->finished;
    pthread_mutex_init(&w->lock, NULL);
    pthread_cond_init(&w->has_work, NULL);
    pthread_condattr_t monotonic;
    pthread_condattr_init(&monotonic);
    pthread_condattr_setclock(&monotonic, CLOCK_MONOTONIC);
    pthread_cond_init(&w->idle, &monotonic);
    pthread_condattr_destroy(&monotonic);
    return w;
}

struct worker *thread_open(struct alloc *alloc, struct loop *loop, const char *name,
                           enum thread_kind kind)
{
    struct worker *w = thread_pool_open(alloc, loop, name, kind, 1);
    add_thread(w);
    return w;
}

static void append(struct worker *w, struct job *job)
{
    push(&w->waiting_end, job);
}

/* Keeps the waiting jobs sorted by round. A client has at most one job in each round. */
static void insert_in_next_round(struct worker *w, struct job *job)
{
    struct job **link = &w->waiting;
    job->round = w->round + 1;
    for (; *link && (*link)->round <= job->round; link = &(*link)->next)
        if ((*link)->client == job->client)
            job->round = (*link)->round + 1;
    job->next = *link;
    *link = job;
    if (!job->next)
        w->waiting_end = &job->next;
}

static void submit(struct worker *w, struct job *job,
                   void (*enqueue)(struct worker *w, struct job *job))
{
    CHECK(job->run && job->done);
    w->n_jobs++;
    pthread_mutex_lock(&w->lock);
    CHECK(!w->closing);
    enqueue(w, job);
    bool all_busy = ++w->n_unfinished > w->n_threads;
    pthread_mutex_unlock(&w->lock);
    pthread_cond_signal(&w->has_work);
    if (all_busy && w->n_threads < w->threads_max)
        add_thread(w);
}

void thread_submit(struct worker *w, struct job *job)
{
    submit(w, job, append);
}

void thread_submit_for_client(struct worker *w, struct job *job, uint64_t client)
{
    job->client = client;
    submit(w, job, insert_in_next_round);
}

size_t thread_count_waiting_jobs_of_client(struct worker *w, uint64_t client)
{
    size_t n = 0;
    pthread_mutex_lock(&w->lock);
    for (const struct job *job = w->waiting; job; job = job->next)
        n += job->client == client;
    pthread_mutex_unlock(&w->lock);
    return n;
}

bool thread_cancel(struct worker *w, struct job *job)
{
    pthread_mutex_lock(&w->lock);
    struct job **link = &w->waiting;
    while (*link && *link != job)
        link = &(*link)->next;
    bool waiting = *link != NULL;
    if (waiting) {
        pop(link, &w->waiting_end);
        w->n_unfinished--;
        w->n_jobs--;
    }
    pthread_mutex_unlock(&w->lock);
    return waiting;
}

size_t thread_count_jobs(const struct worker *w)
{
    return w->n_jobs;
}

void thread_drain(struct worker *w)
{
    pthread_mutex_lock(&w->lock);
    while (w->n_unfinished)
        pthread_cond_wait(&w->idle, &w->lock);
    pthread_mutex_unlock(&w->lock);
    call_back_finished(w);
}

void thread_drain_within(struct worker *w, int64_t ms)
{
    int64_t end_us = loop_clock_us() + ms * 1000;
    struct timespec end = { .tv_sec = end_us / 1000000, .tv_nsec = end_us % 1000000 * 1000 };
    pthread_mutex_lock(&w->lock);
    while (w->n_unfinished && pthread_cond_timedwait(&w->idle, &w->lock, &end) == 0)
        continue;
    pthread_mutex_unlock(&w->lock);
    call_back_finished(w);
}

void thread_close(struct worker *w)
{
    pthread_mutex_lock(&w->lock);
    w->closing = true;
    pthread_cond_broadcast(&w->has_work);
    pthread_mutex_unlock(&w->lock);
    for (size_t i = 0; i < w->n_threads; i++)
        CHECK(pthread_join(w->threads[i], NULL) == 0);
    if (w->n_threads) {
        struct worker **link = &workers;
        while (*link != w)
            link = &(*link)->next;
        *link = w->next;
    }
    pthread_cond_destroy(&w->has_work);
    pthread_cond_destroy(&w->idle);
    pthread_mutex_destroy(&w->lock);
    mem_free(w->alloc, w, sizeof(*w) + w->threads_max * sizeof(pthread_t));
}
