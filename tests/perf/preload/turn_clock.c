/* A library to preload into the server, for turns.py. It measures the CPU time that the core thread
 * uses between two calls of epoll_wait, and keeps the maximum, in nanoseconds, in the first 8 bytes
 * of the file that TURN_CLOCK names. */
#include <fcntl.h>
#include <stdint.h>
#include <stdlib.h>
#include <sys/epoll.h>
#include <sys/mman.h>
#include <time.h>
#include <unistd.h>

static _Thread_local volatile int64_t *longest_ns; /* NULL on the other threads */
static int64_t began_ns;

__attribute__((constructor)) static void map_file(void)
{
    const char *path = getenv("TURN_CLOCK");
    int fd = path ? open(path, O_RDWR) : -1;
    if (fd < 0)
        abort();
    longest_ns = mmap(NULL, sizeof(*longest_ns), PROT_READ | PROT_WRITE, MAP_SHARED, fd, 0);
    close(fd);
}

static int64_t cpu_ns(void)
{
    struct timespec t;
    clock_gettime(CLOCK_THREAD_CPUTIME_ID, &t);
    return (int64_t)t.tv_sec * 1000000000 + t.tv_nsec;
}

int epoll_wait(int epoll, struct epoll_event *events, int max, int timeout_ms)
{
    if (!longest_ns)
        return epoll_pwait(epoll, events, max, timeout_ms, NULL);
    int64_t used_ns = cpu_ns() - began_ns;
    if (used_ns > *longest_ns)
        *longest_ns = used_ns;
    began_ns += used_ns;
    return epoll_pwait(epoll, events, max, timeout_ms, NULL);
}
