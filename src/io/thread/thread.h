/* thread: runs jobs on worker threads, and calls them back on the event loop.
 *
 * A worker is a queue of jobs with its own threads. Workers share nothing, so work that may block,
 * such as a request to another server, gets a worker of its own and delays no other work. All
 * functions must be called on the thread of the worker's event loop. */
#pragma once
#include <stddef.h>
#include <stdint.h>
#include "io/loop/loop.h"

struct worker;

/* run is called on a worker thread, then done on the loop's. The owner keeps the job until done. */
struct job {
    void (*run)(struct job *job);
    void (*done)(struct job *job);
    struct job *next;       /* the worker's while it has the job */
    uint64_t client, round; /* set by thread_submit_for_client */
};

/* THREAD_BACKGROUND: processor and disk go first to the others, here and in other processes; as far
 * as the system lets us say so (nice, and an I/O priority that mq-deadline and bfq look at).
 *
 * THREAD_URGENT: for short jobs that requests wait for. When the thread wakes, it need not wait for
 * the end of another thread's time slice. Its share of the processor stays the same. */
enum thread_kind { THREAD_NORMAL, THREAD_BACKGROUND, THREAD_URGENT };

/* Opens a worker with one thread, which starts at once and runs the jobs in order. */
struct worker *thread_open(struct alloc *alloc, struct loop *loop, const char *name,
                           enum thread_kind kind);
/* Opens a worker that has no thread yet, and starts one whenever a job finds all of them busy. Jobs
 * start in order, but finish in order only if threads_max is 1. name must outlive the worker. */
struct worker *thread_pool_open(struct alloc *alloc, struct loop *loop, const char *name,
                                enum thread_kind kind, size_t threads_max);
void thread_submit(struct worker *w, struct job *job);
/* Like thread_submit, but clients take turns, so that one client's backlog does not delay the
 * others. Do not use both functions on one worker. */
void thread_submit_for_client(struct worker *w, struct job *job, uint64_t client);
/* Counts the jobs of a client that have not started. */
size_t thread_count_waiting_jobs_of_client(struct worker *w, uint64_t client);
/* Removes a job that has not started, so that neither `run` nor `done` is called. Returns false if
 * it has started. */
bool thread_cancel(struct worker *w, struct job *job);
/* Counts the jobs that were submitted and whose done callback has not begun. */
size_t thread_count_jobs(const struct worker *w);
/* Runs what was submitted, then ends the threads. Jobs that are done are not called back any
 * more. */
void thread_close(struct worker *w);
/* Waits until the worker has nothing left to run and calls back what is done. */
void thread_drain(struct worker *w);
/* Like thread_drain, but gives up after `ms` milliseconds. */
void thread_drain_within(struct worker *w, int64_t ms);
