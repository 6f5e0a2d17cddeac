/* Picks service instances and records the outcome of calls. This code runs on the application's
 * threads and never blocks.
 *
 * The background thread may replace the load-balancing table at any time, and must know when it can
 * free the old one. Each reading thread therefore increments the `inside` counter of its stripe
 * (one of several counter sets) before it loads the table, and decrements it when done.
 *
 * Once the background thread has seen each counter at zero, all remaining readers must have the new
 * table, and the old one is freed. This argument needs sequentially consistent atomics.
 *
 * A thread that is suspended during a pick keeps old tables alive, and once eight are waiting,
 * further changes wait for it. Hazard pointers would have to detect when a thread exits, which a
 * library cannot do without global state. */
#include <stdatomic.h>
#include "libconfman/service_int.h"

enum {
    /* A thread's local count of calls is added to the shared total when it reaches this size. */
    STRIPE_FLUSH_AT = 4,
    /* The low bits of the pointer confman_target.inside store how many attempts the application's
     * call has made. This mask selects those bits. */
    TRIES_MASK = 15,
};

static struct stripe *stripe_of(struct confman_service *s)
{
    return &s->stripes[monitor_thread_place() % STRIPES];
}

/* A xorshift generator. Two threads that share its state may get the same number, which is
 * harmless. */
static uint64_t next_random(struct stripe *me)
{
    uint64_t x = atomic_load_explicit(&me->random, memory_order_relaxed);
    x ^= x << 13;
    x ^= x >> 7;
    x ^= x << 17;
    atomic_store_explicit(&me->random, x, memory_order_relaxed);
    return x * UINT64_C(0x2545f4914f6cdd1d);
}

/* ---- counting calls in flight ---- */

/* Adjusts the number of calls in flight. Small changes stay in the thread's own counter (its
 * stripe), so that threads do not contend for the shared one. */
static void add_in_flight(struct confman_service *s, struct stripe *me, int32_t by)
{
    int32_t now = atomic_fetch_add_explicit(&me->calls, by, memory_order_relaxed) + by;
    if (now < STRIPE_FLUSH_AT && now > -STRIPE_FLUSH_AT)
        return;
    atomic_fetch_add_explicit(&s->calls, now, memory_order_relaxed);
    atomic_fetch_sub_explicit(&me->calls, now, memory_order_relaxed);
}

static int32_t sum_in_flight(struct confman_service *s, int32_t *again)
{
    int32_t calls = atomic_load_explicit(&s->calls, memory_order_relaxed);
    *again = 0;
    for (int i = 0; i < STRIPES; i++) {
        calls += atomic_load_explicit(&s->stripes[i].calls, memory_order_relaxed);
        *again += atomic_load_explicit(&s->stripes[i].again, memory_order_relaxed);
    }
    return calls;
}

static bool is_full(struct confman_service *s, int32_t about)
{
    int32_t again;
    return about >= s->calls_max - STRIPES * STRIPE_FLUSH_AT &&
           sum_in_flight(s, &again) >= s->calls_max;
}

/* ---- picking ---- */

static enum confman_code pick(struct confman_service *s, struct stripe *me,
                              struct balance_pick_args *draw, uintptr_t mark,
                              struct confman_target *out)
{
    struct target *t = NULL;
    draw->calls = atomic_load_explicit(&s->calls, memory_order_relaxed);
    if (is_full(s, draw->calls))
        return CONFMAN_BUSY;
    draw->random = next_random(me);
    if (s->way == BALANCE_ROUND)
        draw->turn = atomic_fetch_add_explicit(&me->turn, 1, memory_order_relaxed);
    atomic_fetch_add(&me->inside, 1);
    const struct balance_table *table = atomic_load(&s->table);
    if (table)
        t = (struct target *)balance_pick_target(table, draw);
    if (t)
        atomic_fetch_add_explicit(&t->load.calls, 1, memory_order_relaxed);
    atomic_fetch_sub(&me->inside, 1);
    if (!t)
        return table ? CONFMAN_NOT_FOUND : CONFMAN_UNAVAILABLE;
    add_in_flight(s, me, 1);
    out->address = t->address;
    out->port = t->port;
    out->identity = t->identity;
    out->inside = (void *)((uintptr_t)t | mark);
    return CONFMAN_OK;
}

enum confman_code confman_pick(struct confman_service *s, uint64_t hash, struct confman_target *out)
{
    struct balance_pick_args draw = { .hash = hash };
    if (!s || !out)
        return CONFMAN_MISUSE;
    *out = (struct confman_target){ .address = NULL };
    return pick(s, stripe_of(s), &draw, 0, out);
}

/* ---- reporting ---- */

static void record_failure(struct confman_service *s, struct target *t)
{
    uint32_t failures = atomic_fetch_add_explicit(&t->load.failures, 1, memory_order_relaxed) + 1;
    if (failures >= s->eject_failures && !atomic_exchange(&s->alarm, true))
        loop_wake(s->client->loop);
}

static void record_success(const struct confman_service *s, struct target *t)
{
    uint32_t failures = atomic_load_explicit(&t->load.failures, memory_order_relaxed);
    /* A success resets the failure count, unless the count has reached the threshold and the
     * instance is about to be ejected. */
    if (failures && failures < s->eject_failures)
        atomic_store_explicit(&t->load.failures, 0, memory_order_relaxed);
}

/* Records the outcome of a call. The target may be freed as soon as its call count has been
 * decremented, so the decrement comes last. */
void confman_done(struct confman_service *s, const struct confman_target *t,
                  enum confman_outcome outcome, int64_t us)
{
    if (!s || !t || !t->inside)
        return;
    uintptr_t inside = (uintptr_t)t->inside;
    struct target *target = (struct target *)(inside & ~(uintptr_t)TRIES_MASK);
    struct stripe *me = stripe_of(s);
    if (outcome == CONFMAN_FAILED)
        record_failure(s, target);
    else if (outcome == CONFMAN_WELL)
        record_success(s, target);
    if (s->way == BALANCE_FASTEST && outcome != CONFMAN_QUIT && us >= 0)
        balance_record_latency(&target->load, us, monitor_clock_ms(), outcome == CONFMAN_FAILED);
    if (inside & TRIES_MASK)
        atomic_fetch_sub_explicit(&me->again, 1, memory_order_relaxed);
    add_in_flight(s, me, -1);
    atomic_fetch_sub_explicit(&target->load.calls, 1, memory_order_release);
}

enum confman_code confman_pick_again(struct confman_service *s, struct confman_target *t)
{
    struct balance_pick_args draw = { .avoid = NULL };
    int32_t again = 0;
    if (!s || !t || !t->inside)
        return CONFMAN_MISUSE;
    struct stripe *me = stripe_of(s);
    uintptr_t tries = (uintptr_t)t->inside & TRIES_MASK;
    /* Avoid the target that just failed. It may be freed before the next pick, which is safe
     * because this pointer is only compared, never dereferenced. */
    draw.avoid = (struct balance_target *)((uintptr_t)t->inside & ~(uintptr_t)TRIES_MASK);
    draw.hash = next_random(me);
    confman_done(s, t, CONFMAN_FAILED, -1);
    *t = (struct confman_target){ .address = NULL };
    int32_t most = sum_in_flight(s, &again) * s->again_percent / 100;
    if (tries >= s->tries_max || again >= (most > BALANCE_RETRIES_MIN ? most : BALANCE_RETRIES_MIN))
        return CONFMAN_BUSY;
    atomic_fetch_add_explicit(&me->again, 1, memory_order_relaxed);
    enum confman_code code = pick(s, me, &draw, tries + (tries < TRIES_MASK), t);
    if (code != CONFMAN_OK)
        atomic_fetch_sub_explicit(&me->again, 1, memory_order_relaxed);
    return code;
}
