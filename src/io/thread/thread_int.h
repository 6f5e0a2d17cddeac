/* thread_int: code shared by worker threads (thread.c) and threads with their own event loop
 * (runner.c). */
#pragma once
#include <pthread.h>
#include <stdint.h>

/* The kernel's struct sched_attr, which glibc declares only since 2.41 (sched_setattr(2)). */
struct thread_schedule {
    uint32_t size, policy;
    uint64_t flags;
    int32_t nice;
    uint32_t priority;
    uint64_t slice_ns, deadline_ns, period_ns;
};

/* Starts a thread with all signals blocked; the main loop handles signals. */
void thread_start(pthread_t *out, const char *name, void *(*run)(void *context), void *context);
