/* loop: one thread's event loop over epoll: sockets, timers, wake-ups, signals, and the end of a
 * turn.
 *
 * A turn: wait, call back whatever is ready, then call the turn's end once. Callbacks gather;
 * the turn's end acts. Callbacks may watch and unwatch anything, also themselves. Descriptors that
 * can wait do not make a turn long: see loop_watch_patient. */
#pragma once
#include <stdbool.h>
#include <stdint.h>
#include "base/alloc.h"

struct loop;

/* BROKEN comes unasked, with both others: the connection has ended in both directions, so what is
 * sent arrives nowhere. It comes again each turn (epoll(7), EPOLLHUP and EPOLLERR) until the
 * descriptor is unwatched: who does not read now has to drop it. */
enum { LOOP_READ = 1, LOOP_WRITE = 2, LOOP_BROKEN = 4 };
enum { LOOP_PATIENT_US = 2000 };

struct loop *loop_open(struct alloc *alloc);
void loop_close(struct loop *loop);

/* Runs until loop_stop. The turn's end answers how it goes on: true, there is more to do, so do not
 * wait. spin_us: look that long for something ready before sleeping. */
void loop_run(struct loop *loop, bool (*turn)(void *context), void *context, int64_t spin_us);
void loop_stop(struct loop *loop);

/* For whoever has a loop of his own: one turn, which waits for at most so long; a descriptor that
 * is readable when a turn would not wait; and how long it would wait for a timer (-1: none). */
void loop_turn(struct loop *loop, bool (*turn)(void *context), void *context, int64_t most_ms);
int loop_fd(const struct loop *loop);
int loop_wait_ms(const struct loop *loop);

/* events: LOOP_READ, LOOP_WRITE, both or 0; callback gets those that are ready. A closed fd must
 * have been unwatched before. */
void loop_watch(struct loop *loop, int fd, int events,
                void (*callback)(void *context, int fd, int events), void *context);
/* The same for what can wait: called back after all others, while the turn's share of time for them
 * (LOOP_PATIENT_US) lasts. Who had no turn is first in the next one. */
void loop_watch_patient(struct loop *loop, int fd, int events,
                        void (*callback)(void *context, int fd, int events), void *context);
void loop_change(struct loop *loop, int fd, int events);
void loop_unwatch(struct loop *loop, int fd);

/* Long work is done in steps: loop_spend begins its share of this turn, and between two steps
 * loop_left tells whether some of it is left. One step a turn is done in any case. */
void loop_spend(struct loop *loop, int64_t us);
bool loop_left(const struct loop *loop);

/* One-shot timers; the owner keeps the struct, zeroed at first, until it is cleared or has
 * fired. */
struct loop_timer {
    void (*callback)(void *context);
    void *context;
    int64_t at_ms; /* monotonic */
    size_t place;  /* in the heap, from 1; 0: not set */
};
void loop_timer_set(struct loop *loop, struct loop_timer *t,
                    int64_t at_ms); /* moves one that is set */
void loop_timer_clear(struct loop *loop, struct loop_timer *t);

/* SIGTERM and SIGINT come as this callback; SIGPIPE is ignored. */
void loop_on_signal(struct loop *loop, void (*callback)(void *context, int signal), void *context);

/* From any thread: callback runs on the loop's thread soon. For io/thread. */
void loop_wake(struct loop *loop);
void loop_on_wake(struct loop *loop, void (*callback)(void *context), void *context);

int64_t loop_now_ms(const struct loop *loop);  /* monotonic, as of this turn's begin */
int64_t loop_wall_ms(const struct loop *loop); /* since 1970, as of this turn's begin */
/* From now on, whenever the system's clock is more than tolerance_ms away from loop_lasting_ms() +
 * base_ms, loop_wall_ms returns the latter. A tolerance of 0 ends that. */
void loop_anchor_wall(struct loop *loop, int64_t base_ms, int64_t tolerance_ms);
int64_t loop_clock_us(void); /* monotonic, now: for measuring */
/* A monotonic clock that is cheaper to read, with a resolution of 1 to 10 ms. */
int64_t loop_coarse_clock_us(void);
/* Since the system started, now; time in suspend counts. Who promises others something until a time
 * asks this: a process that was stopped in a turn would go by when the turn began. */
int64_t loop_lasting_ms(void);
int64_t loop_wall_now_ms(void); /* the system's clock, now, on any thread */

/* The clocks at one instant. Use this to convert a time between them: two separate readings can be
 * far apart if the thread is preempted. */
struct loop_clocks {
    int64_t lasting_ms; /* as from loop_lasting_ms */
    /* As from loop_wall_now_ms, but rounded so that a converted time is never too early. */
    int64_t system_ms;
    int64_t wall_ms; /* system_ms, corrected as by loop_anchor_wall */
};
struct loop_clocks loop_read_clocks(const struct loop *loop);
uint64_t loop_random(void);     /* from the system, for seeds and ids */
/* Ends the process at once, with status 1. */
__attribute__((noreturn)) void loop_die(void);
