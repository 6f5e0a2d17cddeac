/* thread_int: code shared by worker threads (thread.c) and threads with their own event loop
 * (runner.c). */
#pragma once
#include <pthread.h>

/* Starts a thread with all signals blocked; the main loop handles signals. */
void thread_start(pthread_t *out, const char *name, void *(*run)(void *context), void *context);
