#include "io/loop/loop.h"
#include <errno.h>
#include <poll.h>
#include <signal.h>
#include <string.h>
#include <sys/epoll.h>
#include <sys/eventfd.h>
#include <sys/random.h>
#include <sys/signalfd.h>
#include <time.h>
#include <unistd.h>
#include "base/check.h"
#include "base/vec.h"

enum { READY_MAX = 512, URGENT_MAX = 64, OUT_AGAIN_MS = 100 };

struct watch {
    void (*callback)(void *context, int fd, int events);
    void *context;
    uint32_t generation; /* so that a stale event of a closed fd is not given to its successor */
    bool patient;
    bool waits; /* an event of it is among the late ones */
    bool out;   /* the system has no room to watch it yet */
    int events; /* what it is watched for, or will be once it is no longer out */
};

struct loop {
    struct alloc *alloc;
    int epoll, wake, signals;
    VEC(struct watch) watches;       /* by fd */
    VEC(struct loop_timer *) timers; /* a binary heap, soonest first */
    VEC(struct epoll_event) late;    /* of patient descriptors that had no turn yet, in order */
    VEC(int) out; /* descriptors that the system had no room to watch (epoll_ctl(2), ENOSPC) */
    int64_t spend_until_us;
    int64_t now_ms, wall_ms;
    int64_t anchor_ms, tolerance_ms; /* see loop_anchor_wall */
    bool stopped;
    void (*on_signal)(void *, int);
    void *signal_context;
    void (*on_wake)(void *);
    void *wake_context;
};

int64_t loop_coarse_clock_us(void)
{
    struct timespec t;
    clock_gettime(CLOCK_MONOTONIC_COARSE, &t);
    return (int64_t)t.tv_sec * 1000000 + t.tv_nsec / 1000;
}

int64_t loop_clock_us(void)
{
    struct timespec t;
    clock_gettime(CLOCK_MONOTONIC, &t);
    return (int64_t)t.tv_sec * 1000000 + t.tv_nsec / 1000;
}

int64_t loop_lasting_ms(void)
{
    struct timespec t;
    clock_gettime(CLOCK_BOOTTIME, &t);
    return (int64_t)t.tv_sec * 1000 + t.tv_nsec / 1000000;
}

int64_t loop_wall_now_ms(void)
{
    struct timespec t;
    clock_gettime(CLOCK_REALTIME, &t);
    return (int64_t)t.tv_sec * 1000 + t.tv_nsec / 1000000;
}

static int64_t apply_anchor(const struct loop *loop, int64_t system_ms, int64_t lasting_ms)
{
    int64_t anchored_ms = lasting_ms + loop->anchor_ms;
    bool far = system_ms > anchored_ms + loop->tolerance_ms ||
               system_ms < anchored_ms - loop->tolerance_ms;
    return loop->tolerance_ms && far ? anchored_ms : system_ms;
}

static int64_t read_clock_us(clockid_t clock)
{
    struct timespec t;
    clock_gettime(clock, &t);
    return (int64_t)t.tv_sec * 1000000 + t.tv_nsec / 1000;
}

struct loop_clocks loop_read_clocks(const struct loop *loop)
{
    enum { ATTEMPTS = 4, GAP_MAX_US = 100 };
    int64_t lasting_us, system_us;
    int attempts = 0;
    do {
        lasting_us = read_clock_us(CLOCK_BOOTTIME);
        system_us = read_clock_us(CLOCK_REALTIME);
    } while (++attempts < ATTEMPTS && read_clock_us(CLOCK_BOOTTIME) - lasting_us > GAP_MAX_US);
    struct loop_clocks now = { .lasting_ms = lasting_us / 1000 };
    now.system_ms = now.lasting_ms + (system_us - lasting_us + 999) / 1000;
    now.wall_ms = apply_anchor(loop, now.system_ms, now.lasting_ms);
    return now;
}

static void look_at_clock(struct loop *loop)
{
    loop->now_ms = loop_clock_us() / 1000;
    loop->wall_ms = loop_wall_now_ms();
    if (loop->tolerance_ms)
        loop->wall_ms = apply_anchor(loop, loop->wall_ms, loop_lasting_ms());
}

void loop_anchor_wall(struct loop *loop, int64_t base_ms, int64_t tolerance_ms)
{
    loop->anchor_ms = base_ms;
    loop->tolerance_ms = tolerance_ms;
}

static void take_wake(void *context, int fd, int events)
{
    struct loop *loop = context;
    uint64_t count;
    CHECK(events != 0);
    if (read(fd, &count, sizeof(count)) == (ssize_t)sizeof(count) && loop->on_wake)
        loop->on_wake(loop->wake_context);
}

struct loop *loop_open(struct alloc *alloc)
{
    struct loop *loop = mem_zero(alloc, sizeof(*loop));
    loop->alloc = alloc;
    loop->signals = -1;
    loop->epoll = epoll_create1(EPOLL_CLOEXEC);
    loop->wake = eventfd(0, EFD_CLOEXEC | EFD_NONBLOCK);
    CHECK(loop->epoll >= 0 && loop->wake >= 0);
    loop_watch(loop, loop->wake, LOOP_READ, take_wake, loop);
    look_at_clock(loop);
    return loop;
}

void loop_close(struct loop *loop)
{
    close(loop->epoll);
    close(loop->wake);
    if (loop->signals >= 0)
        close(loop->signals);
    VEC_CLOSE(&loop->watches, loop->alloc);
    VEC_CLOSE(&loop->timers, loop->alloc);
    VEC_CLOSE(&loop->late, loop->alloc);
    VEC_CLOSE(&loop->out, loop->alloc);
    mem_free(loop->alloc, loop, sizeof(*loop));
}

/* ---- descriptors ---- */

static struct epoll_event wanted_event(const struct loop *loop, int fd, int events)
{
    struct epoll_event e = { 0 };
    e.events = (events & LOOP_READ ? (uint32_t)EPOLLIN : 0u) |
               (events & LOOP_WRITE ? (uint32_t)EPOLLOUT : 0u);
    e.data.u64 = (uint64_t)loop->watches.items[fd].generation << 32 | (uint32_t)fd;
    return e;
}

/* Returns false if the kernel lacks the resources for an EPOLL_CTL_ADD. */
static bool control(struct loop *loop, int operation, int fd, int events)
{
    struct epoll_event e = wanted_event(loop, fd, events);
    if (epoll_ctl(loop->epoll, operation, fd, &e) == 0)
        return true;
    CHECK(operation == EPOLL_CTL_ADD && (errno == ENOSPC || errno == ENOMEM));
    return false;
}

/* Whoever is out is tried again, until there is room (fs.epoll.max_user_watches is for all programs
 * of a user): so a connection waits, and the process lives. */
static void try_again(struct loop *loop)
{
    while (loop->out.n) {
        int fd = loop->out.items[loop->out.n - 1];
        struct watch *w = &loop->watches.items[fd];
        if (!control(loop, EPOLL_CTL_ADD, fd, w->events))
            return;
        w->out = false;
        loop->out.n--;
    }
}

void loop_watch(struct loop *loop, int fd, int events, void (*callback)(void *, int, int),
                void *context)
{
    CHECK(fd >= 0 && callback);
    while (loop->watches.n <= (size_t)fd) {
        struct watch none = { .callback = NULL };
        VEC_PUSH(&loop->watches, loop->alloc, none);
    }
    struct watch *w = &loop->watches.items[fd];
    CHECK(w->callback == NULL);
    w->callback = callback;
    w->context = context;
    w->generation++;
    w->patient = w->waits = false;
    w->events = events;
    w->out = !control(loop, EPOLL_CTL_ADD, fd, events);
    if (w->out)
        VEC_PUSH(&loop->out, loop->alloc, fd);
}

void loop_watch_patient(struct loop *loop, int fd, int events, void (*callback)(void *, int, int),
                        void *context)
{
    loop_watch(loop, fd, events, callback, context);
    loop->watches.items[fd].patient = true;
}

void loop_change(struct loop *loop, int fd, int events)
{
    struct watch *w = &loop->watches.items[fd];
    w->events = events;
    if (!w->out)
        control(loop, EPOLL_CTL_MOD, fd, events);
}

void loop_unwatch(struct loop *loop, int fd)
{
    struct watch *w = &loop->watches.items[fd];
    CHECK(w->callback != NULL);
    if (!w->out)
        control(loop, EPOLL_CTL_DEL, fd, 0);
    for (size_t i = 0; w->out && i < loop->out.n; i++)
        if (loop->out.items[i] == fd)
            loop->out.items[i--] = loop->out.items[--loop->out.n];
    w->callback = NULL;
    w->out = false;
    w->generation++;
}

/* ---- timers ---- */

static bool sooner(const struct loop *loop, size_t a, size_t b)
{
    return loop->timers.items[a - 1]->at_ms < loop->timers.items[b - 1]->at_ms;
}

static void swap(struct loop *loop, size_t a, size_t b)
{
    struct loop_timer *t = loop->timers.items[a - 1];
    loop->timers.items[a - 1] = loop->timers.items[b - 1];
    loop->timers.items[b - 1] = t;
    loop->timers.items[a - 1]->place = a;
    loop->timers.items[b - 1]->place = b;
}

static void settle(struct loop *loop, size_t i)
{
    for (; i > 1 && sooner(loop, i, i / 2); i /= 2)
        swap(loop, i, i / 2);
    for (size_t n = loop->timers.n;;) {
        size_t child = 2 * i;
        if (child < n && sooner(loop, child + 1, child))
            child++;
        if (child > n || !sooner(loop, child, i))
            return;
        swap(loop, i, child);
        i = child;
    }
}

void loop_timer_set(struct loop *loop, struct loop_timer *t, int64_t at_ms)
{
    CHECK(t->callback != NULL);
    t->at_ms = at_ms;
    if (!t->place) {
        VEC_PUSH(&loop->timers, loop->alloc, t);
        t->place = loop->timers.n;
    }
    settle(loop, t->place);
}

void loop_timer_clear(struct loop *loop, struct loop_timer *t)
{
    size_t i = t->place, last = loop->timers.n;
    if (!i)
        return;
    swap(loop, i, last);
    loop->timers.n--;
    t->place = 0;
    if (i < last)
        settle(loop, i);
}

static void fire_timers(struct loop *loop)
{
    /* What a callback sets for now waits for the next turn: nothing can starve the sockets. */
    size_t most = loop->timers.n;
    while (most-- > 0 && loop->timers.n && loop->timers.items[0]->at_ms <= loop->now_ms) {
        struct loop_timer *t = loop->timers.items[0];
        loop_timer_clear(loop, t);
        t->callback(t->context);
    }
}

/* ---- signals and wake-ups ---- */

static void take_signal(void *context, int fd, int events)
{
    struct loop *loop = context;
    struct signalfd_siginfo info;
    CHECK(events != 0);
    while (read(fd, &info, sizeof(info)) == (ssize_t)sizeof(info))
        loop->on_signal(loop->signal_context, (int)info.ssi_signo);
}

void loop_on_signal(struct loop *loop, void (*callback)(void *, int), void *context)
{
    sigset_t set;
    sigemptyset(&set);
    sigaddset(&set, SIGTERM);
    sigaddset(&set, SIGINT);
    CHECK(sigprocmask(SIG_BLOCK, &set, NULL) == 0);
    signal(SIGPIPE, SIG_IGN);
    loop->on_signal = callback;
    loop->signal_context = context;
    loop->signals = signalfd(-1, &set, SFD_CLOEXEC | SFD_NONBLOCK);
    CHECK(loop->signals >= 0);
    loop_watch(loop, loop->signals, LOOP_READ, take_signal, loop);
}

void loop_wake(struct loop *loop)
{
    uint64_t one = 1;
    ssize_t n = write(loop->wake, &one, sizeof(one));
    CHECK(n == (ssize_t)sizeof(one) || errno == EAGAIN); /* EAGAIN: it is awake already */
}

void loop_on_wake(struct loop *loop, void (*callback)(void *), void *context)
{
    loop->on_wake = callback;
    loop->wake_context = context;
}

/* ---- running ---- */

void loop_spend(struct loop *loop, int64_t us)
{
    loop->spend_until_us = loop_clock_us() + us;
}

bool loop_left(const struct loop *loop)
{
    return loop_clock_us() < loop->spend_until_us;
}

static int wait_ms(const struct loop *loop, bool more)
{
    if (more || loop->late.n)
        return 0;
    int64_t most = loop->out.n ? OUT_AGAIN_MS : 60000;
    if (!loop->timers.n)
        return loop->out.n ? OUT_AGAIN_MS : -1;
    int64_t left = loop->timers.items[0]->at_ms - loop_clock_us() / 1000;
    return left < 0 ? 0 : left > most ? (int)most : (int)left;
}

static int wait_ready(struct loop *loop, struct epoll_event *ready, int timeout_ms, int64_t spin_us)
{
    int n = 0;
    if (spin_us > 0 && timeout_ms != 0)
        for (int64_t until = loop_clock_us() + spin_us; n == 0 && loop_clock_us() < until;)
            n = epoll_wait(loop->epoll, ready, READY_MAX, 0);
    if (n == 0)
        n = epoll_wait(loop->epoll, ready, READY_MAX, timeout_ms);
    CHECK(n >= 0 || errno == EINTR);
    return n < 0 ? 0 : n;
}

/* NULL: it is not watched any more. */
static struct watch *watch_of(const struct loop *loop, const struct epoll_event *e)
{
    struct watch *w = &loop->watches.items[(uint32_t)e->data.u64];
    return w->callback && w->generation == (uint32_t)(e->data.u64 >> 32) ? w : NULL;
}

static bool is_listed(const struct epoll_event *ready, int n, const struct epoll_event *e)
{
    for (int i = 0; i < n; i++)
        if (ready[i].data.u64 == e->data.u64)
            return true;
    return false;
}

static int count_patient(const struct loop *loop, const struct epoll_event *ready, int n)
{
    int count = 0;
    for (int i = 0; i < n; i++) {
        const struct watch *w = watch_of(loop, &ready[i]);
        count += w && w->patient;
    }
    return count;
}

/* epoll returns ready descriptors round-robin, so thousands of clients would hide a Raft heartbeat
 * for many iterations. If patient descriptors have filled the list, this polls the others and adds
 * up to URGENT_MAX of them. Returns the new length. poll and epoll use the same event bits. */
static int add_urgent(const struct loop *loop, struct epoll_event *ready, int n)
{
    if (n < READY_MAX || count_patient(loop, ready, n) < n / 2)
        return n;
    for (int fd = 0; (size_t)fd < loop->watches.n && n < READY_MAX + URGENT_MAX; fd++) {
        const struct watch *w = &loop->watches.items[fd];
        if (!w->callback || w->patient)
            continue;
        struct epoll_event e = wanted_event(loop, fd, w->events);
        struct pollfd p = { .fd = fd, .events = (short)e.events };
        if (poll(&p, 1, 0) != 1 || is_listed(ready, n, &e))
            continue;
        e.events = (uint16_t)p.revents;
        ready[n++] = e;
    }
    return n;
}

static void call_ready(struct loop *loop, const struct epoll_event *e)
{
    const struct watch *w = watch_of(loop, e);
    if (!w)
        return;
    int events = (e->events & (EPOLLIN | EPOLLRDHUP) ? LOOP_READ : 0) |
                 (e->events & EPOLLOUT ? LOOP_WRITE : 0);
    if (e->events & (EPOLLERR | EPOLLHUP))
        events = LOOP_READ | LOOP_WRITE | LOOP_BROKEN;
    w->callback(w->context, (int)(uint32_t)e->data.u64, events);
}

/* Those that are late already come first; what has no turn now is late in the next one. An event
 * says what was so when it came: who is called back looks for itself. */
static void call_patient(struct loop *loop, const struct epoll_event *ready, int n)
{
    size_t done = 0;
    int i = 0;
    loop_spend(loop, LOOP_PATIENT_US);
    while (done < loop->late.n && (done == 0 || loop_left(loop))) {
        struct epoll_event e = loop->late.items[done++];
        struct watch *w = watch_of(loop, &e);
        if (w)
            w->waits = false;
        call_ready(loop, &e);
    }
    loop->late.n -= done;
    if (loop->late.n && done)
        memmove(loop->late.items, loop->late.items + done, loop->late.n * sizeof(*ready));
    while (i < n && !loop->late.n && ((i == 0 && done == 0) || loop_left(loop)))
        call_ready(loop, &ready[i++]);
    for (; i < n; i++) {
        struct watch *w = watch_of(loop, &ready[i]);
        if (!w || w->waits)
            continue;
        w->waits = true;
        VEC_PUSH(&loop->late, loop->alloc, ready[i]);
    }
}

static bool do_turn(struct loop *loop, bool (*turn)(void *), void *context, int timeout_ms,
                    int64_t spin_us)
{
    struct epoll_event ready[READY_MAX + URGENT_MAX];
    int n = wait_ready(loop, ready, timeout_ms, spin_us), patient = 0;
    n = add_urgent(loop, ready, n);
    look_at_clock(loop);
    try_again(loop);
    for (int i = 0; i < n; i++) {
        const struct watch *w = watch_of(loop, &ready[i]);
        if (w && w->patient)
            ready[patient++] = ready[i];
        else
            call_ready(loop, &ready[i]);
    }
    call_patient(loop, ready, patient);
    fire_timers(loop);
    return turn(context);
}

void loop_run(struct loop *loop, bool (*turn)(void *), void *context, int64_t spin_us)
{
    bool more = true; /* what was set up before the first turn wants its end, too */
    loop->stopped = false;
    while (!loop->stopped)
        more = do_turn(loop, turn, context, wait_ms(loop, more), spin_us);
}

void loop_turn(struct loop *loop, bool (*turn)(void *), void *context, int64_t most_ms)
{
    int ms = wait_ms(loop, false);
    (void)do_turn(loop, turn, context, ms < 0 || ms > most_ms ? (int)most_ms : ms, 0);
}

int loop_fd(const struct loop *loop)
{
    return loop->epoll;
}

int loop_wait_ms(const struct loop *loop)
{
    return wait_ms(loop, false);
}

void loop_stop(struct loop *loop)
{
    loop->stopped = true;
}

int64_t loop_now_ms(const struct loop *loop)
{
    return loop->now_ms;
}

int64_t loop_wall_ms(const struct loop *loop)
{
    return loop->wall_ms;
}

uint64_t loop_random(void)
{
    uint64_t out;
    CHECK(getrandom(&out, sizeof(out), 0) == (ssize_t)sizeof(out));
    return out;
}

void loop_die(void)
{
    _exit(1);
}
