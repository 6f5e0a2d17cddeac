/* What callers' threads do for each call. Nothing here waits.
 *
 * A table is read between two writes to the thread's stripe. Whoever has put another table in its
 * place frees the old one when it has seen each stripe empty since: who came in later has seen the
 * new one. All of it is sequentially consistent, for that is an argument about one order. */
#include <stdatomic.h>
#include "confman/service_int.h"

enum {
    STRIPE_MOST = 4, /* that one keeps to itself of a count */
    AGAIN = 15,      /* the lowest bits of confman_target.inside: tries before this one */
};

static struct stripe *stripe_of(struct confman_service *s)
{
    return &s->stripes[monitor_thread_place() % STRIPES];
}

/* Any numbers will do; two threads of one stripe may get the same. */
static uint64_t next_random(struct stripe *me)
{
    uint64_t x = atomic_load_explicit(&me->random, memory_order_relaxed);
    x ^= x << 13;
    x ^= x >> 7;
    x ^= x << 17;
    atomic_store_explicit(&me->random, x, memory_order_relaxed);
    return x * UINT64_C(0x2545f4914f6cdd1d);
}

/* ---- how many calls are under way ---- */

/* Most of it stays in the stripe, so that threads do not write to one place. */
static void count(struct confman_service *s, struct stripe *me, int32_t by)
{
    int32_t now = atomic_fetch_add_explicit(&me->calls, by, memory_order_relaxed) + by;
    if (now < STRIPE_MOST && now > -STRIPE_MOST)
        return;
    atomic_fetch_add_explicit(&s->calls, now, memory_order_relaxed);
    atomic_fetch_sub_explicit(&me->calls, now, memory_order_relaxed);
}

static int32_t count_all(struct confman_service *s, int32_t *again)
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
    return about >= s->calls_max - STRIPES * STRIPE_MOST && count_all(s, &again) >= s->calls_max;
}

/* ---- picking ---- */

static enum confman_code pick(struct confman_service *s, struct stripe *me,
                              struct balance_draw *draw, uintptr_t mark, struct confman_target *out)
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
        t = (struct target *)balance_pick(table, draw);
    if (t)
        atomic_fetch_add_explicit(&t->load.calls, 1, memory_order_relaxed);
    atomic_fetch_sub(&me->inside, 1);
    if (!t)
        return table ? CONFMAN_NOT_FOUND : CONFMAN_UNAVAILABLE;
    count(s, me, 1);
    out->address = t->address;
    out->port = t->port;
    out->identity = t->identity;
    out->inside = (void *)((uintptr_t)t | mark);
    return CONFMAN_OK;
}

enum confman_code confman_pick(struct confman_service *s, uint64_t hash, struct confman_target *out)
{
    struct balance_draw draw = { .hash = hash };
    if (!s || !out)
        return CONFMAN_MISUSE;
    *out = (struct confman_target){ .address = NULL };
    return pick(s, stripe_of(s), &draw, 0, out);
}

/* ---- reporting ---- */

static void failed(struct confman_service *s, struct target *t)
{
    uint32_t failures = atomic_fetch_add_explicit(&t->load.failures, 1, memory_order_relaxed) + 1;
    if (failures >= s->eject_failures && !atomic_exchange(&s->alarm, true))
        loop_wake(s->client->loop);
}

static void went_well(const struct confman_service *s, struct target *t)
{
    uint32_t failures = atomic_load_explicit(&t->load.failures, memory_order_relaxed);
    if (failures && failures < s->eject_failures) /* else it is being judged */
        atomic_store_explicit(&t->load.failures, 0, memory_order_relaxed);
}

/* The target may be gone when its calls have been counted down. */
void confman_done(struct confman_service *s, const struct confman_target *t,
                  enum confman_outcome outcome, int64_t us)
{
    if (!s || !t || !t->inside)
        return;
    uintptr_t inside = (uintptr_t)t->inside;
    struct target *target = (struct target *)(inside & ~(uintptr_t)AGAIN);
    struct stripe *me = stripe_of(s);
    if (outcome == CONFMAN_FAILED)
        failed(s, target);
    else if (outcome == CONFMAN_WELL)
        went_well(s, target);
    if (s->way == BALANCE_FASTEST && outcome != CONFMAN_QUIT && us >= 0)
        balance_heard(&target->load, us, monitor_clock_ms(), outcome == CONFMAN_FAILED);
    if (inside & AGAIN)
        atomic_fetch_sub_explicit(&me->again, 1, memory_order_relaxed);
    count(s, me, -1);
    atomic_fetch_sub_explicit(&target->load.calls, 1, memory_order_release);
}

enum confman_code confman_pick_again(struct confman_service *s, struct confman_target *t)
{
    struct balance_draw draw = { .avoid = NULL };
    int32_t again = 0;
    if (!s || !t || !t->inside)
        return CONFMAN_MISUSE;
    struct stripe *me = stripe_of(s);
    uintptr_t tries = (uintptr_t)t->inside & AGAIN;
    /* Only compared, so it may be gone already. */
    draw.avoid = (struct balance_target *)((uintptr_t)t->inside & ~(uintptr_t)AGAIN);
    draw.hash = next_random(me);
    confman_done(s, t, CONFMAN_FAILED, -1);
    *t = (struct confman_target){ .address = NULL };
    int32_t most = count_all(s, &again) * s->again_percent / 100;
    if (tries >= s->tries_max || again >= (most > BALANCE_AGAIN_MIN ? most : BALANCE_AGAIN_MIN))
        return CONFMAN_BUSY;
    atomic_fetch_add_explicit(&me->again, 1, memory_order_relaxed);
    enum confman_code code = pick(s, me, &draw, tries + (tries < AGAIN), t);
    if (code != CONFMAN_OK)
        atomic_fetch_sub_explicit(&me->again, 1, memory_order_relaxed);
    return code;
}
