/* Learns which exits are normal for an application.
 *
 * A recycled worker or a short job ends again and again, as a program in a crash loop does. The
 * difference is that it also did so with the old values. So the members report how long the
 * processes with the old values have lived. If the application has replaced its processes twice
 * over within an hour, the lower quartile of those lifetimes is its habit. An exit is then normal
 * unless it comes much earlier.
 *
 * A deployment or a scale-down makes no habit, because none of the processes that it ends has
 * replaced another. Announced exits and lost connections have separate habits, so recycling
 * does not excuse a segmentation fault. A habit is stored, since the last wave leaves no process
 * with the old values. */
#include "core/rollout/rollout_int.h"

enum { SAMPLES_MIN = 3, GENERATIONS_MIN = 2, OCTAVES = 22 };
_Static_assert(ROLLOUT_HABIT_MS < 1 << OCTAVES, "every lifetime has its octave");

struct lifetimes {
    uint32_t n, octaves[OCTAVES];        /* by the lifetime's highest bit */
    int64_t first_end_ms, last_start_ms; /* how long ago */
};

struct history {
    struct lifetimes ended[2]; /* by is_announced */
    uint32_t running;
};

static bool is_announced(const struct rollout_client *c)
{
    return c->flags & ROLLOUT_LEFT;
}

/* A process that has moved to another member leaves a record of its earlier connection. */
static bool is_last_record(const struct rollout_census *census, const struct rollout_client *c)
{
    return rollout_find_ended_process(census, c->place.bucket, c->process) == c;
}

static void count_lifetime(const struct rollout_client *c, struct lifetimes *l)
{
    int64_t start_ms = c->gone_ms + c->lifetime_ms;
    l->octaves[63 - __builtin_clzll((uint64_t)c->lifetime_ms | 1)]++;
    l->first_end_ms = c->gone_ms > l->first_end_ms ? c->gone_ms : l->first_end_ms;
    l->last_start_ms = !l->n++ || start_ms < l->last_start_ms ? start_ms : l->last_start_ms;
}

/* Returns the lower quartile, rounded down to a power of two, or 0 if there is no habit. */
static uint32_t usual_lifetime_ms(const struct lifetimes *l, uint32_t running)
{
    int octave = 0;
    if (l->n < SAMPLES_MIN || l->n < GENERATIONS_MIN * running ||
        l->last_start_ms > l->first_end_ms)
        return 0;
    for (uint32_t below = l->octaves[0]; below * 4 < l->n;)
        below += l->octaves[++octave];
    return UINT32_C(1) << octave;
}

bool rollout_learn_habits(struct rollout_trial *t, const struct rollout_census *census,
                          struct arena *arena)
{
    struct history *all = ARENA_ARRAY(arena, struct history, t->n + 1);
    bool learned = false;
    for (size_t i = 0; i < census->n && !census->silent.len; i++) {
        const struct rollout_client *c = &census->clients[i];
        const struct rollout_application *a = rollout_find_application(t, c->application);
        if (!a || c->flags & ROLLOUT_POLLS)
            continue;
        struct history *h = &all[a - t->applications];
        if (!(c->flags & ROLLOUT_IS_GONE))
            h->running++;
        else if ((c->flags & (ROLLOUT_HAS_LIFETIME | ROLLOUT_DELIVERED)) == ROLLOUT_HAS_LIFETIME &&
                 c->lifetime_ms < ROLLOUT_HABIT_MS && is_last_record(census, c))
            count_lifetime(c, &h->ended[is_announced(c)]);
    }
    for (size_t i = 0; i < t->n; i++)
        for (int announced = 0; announced < 2; announced++) {
            uint32_t *habit_ms = &t->applications[i].habit_ms[announced];
            if (!*habit_ms) {
                *habit_ms = usual_lifetime_ms(&all[i].ended[announced], all[i].running);
                learned = learned || *habit_ms;
            }
        }
    return learned;
}

bool rollout_exit_is_normal(const struct rollout_trial *t, const struct rollout_client *c)
{
    const struct rollout_application *a = rollout_find_application(t, c->application);
    uint32_t habit_ms = a ? a->habit_ms[is_announced(c)] : 0;
    if (c->flags & (ROLLOUT_FAILED | ROLLOUT_CRITICAL))
        return false;
    return c->flags & ROLLOUT_SUCCEEDED ||
           (habit_ms && c->flags & ROLLOUT_HAS_LIFETIME && c->lifetime_ms >= habit_ms / 2);
}
