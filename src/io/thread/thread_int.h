/* thread_int: what workers and runners share. */
#pragma once
#include <pthread.h>

/* The new thread takes no signals: they are the main loop's business. */
void thread_start(pthread_t *out, const char *name, void *(*run)(void *context), void *context);
