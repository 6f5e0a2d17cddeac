/* The set-associative table of failed logins; see login_throttle.h. */
#include "node/identity/login_throttle.h"
#include <stddef.h>
#include "base/check.h"

static struct login_throttle_place *find(const struct login_throttle_place (*places)[THROTTLE_WAYS],
                                         uint64_t who)
{
    const struct login_throttle_place *set = places[who % THROTTLE_SETS];
    for (int i = 0; i < THROTTLE_WAYS; i++)
        if (set[i].since_ms && set[i].who == who)
            return (struct login_throttle_place *)(uintptr_t)&set[i];
    return NULL;
}

/* Creates an entry for the client whose hash is `who`. The table is set-associative, so this evicts
 * the oldest entry in the set that the hash selects. */
static struct login_throttle_place *
insert_entry(struct login_throttle_place (*places)[THROTTLE_WAYS], uint64_t who)
{
    struct login_throttle_place *set = places[who % THROTTLE_SETS], *p = &set[0];
    for (int i = 1; i < THROTTLE_WAYS; i++)
        if (set[i].since_ms < p->since_ms)
            p = &set[i];
    *p = (struct login_throttle_place){ .who = who };
    return p;
}

int64_t login_throttle_wait_ms(const struct login_throttle *t, uint64_t who, uint32_t max,
                               int64_t now_ms)
{
    const struct login_throttle_place *p = find(t->places, who);
    int64_t left = p ? p->since_ms + THROTTLE_WINDOW_MS - now_ms : 0;
    return p && p->wrong >= max && left > 0 ? left : 0;
}

static void increment(struct login_throttle_place (*places)[THROTTLE_WAYS], uint64_t who,
                      int64_t now_ms)
{
    struct login_throttle_place *p = find(places, who);
    CHECK(now_ms > 0);
    if (!p)
        p = insert_entry(places, who);
    if (!p->since_ms || now_ms - p->since_ms >= THROTTLE_WINDOW_MS)
        *p = (struct login_throttle_place){ .who = who, .since_ms = now_ms };
    p->wrong += p->wrong < UINT32_MAX;
}

void login_throttle_record_failure(struct login_throttle *t, uint64_t who, int64_t now_ms)
{
    increment(t->places, who, now_ms);
}

void login_throttle_record_success(struct login_throttle *t, uint64_t who, int64_t now_ms)
{
    struct login_throttle_place *p = find(t->places, who), *met = find(t->met, who);
    if (p)
        *p = (struct login_throttle_place){ .who = 0 };
    if (!met)
        met = insert_entry(t->met, who);
    met->since_ms = now_ms;
}

bool login_throttle_has_recent_success(const struct login_throttle *t, uint64_t who, int64_t now_ms)
{
    const struct login_throttle_place *p = find(t->met, who);
    return p && now_ms - p->since_ms < THROTTLE_SUCCESS_MS;
}

static uint32_t count_guesses(const struct login_throttle *t, uint64_t key, int64_t now_ms)
{
    const struct login_throttle_place *p = find(t->guesses, key);
    return p && now_ms - p->since_ms < THROTTLE_WINDOW_MS ? p->wrong : 0;
}

bool login_throttle_count_password_attempt(struct login_throttle *t, struct login_guess g,
                                           uint32_t max, int64_t now_ms)
{
    if (!max)
        return true;
    uint32_t of_user = count_guesses(t, g.who, now_ms);
    /* Repeating a password that was already tried does not count as a new attempt. But once the
     * user is over the limit, refuse repeats too.
     *
     * Otherwise an attacker could test any number of guesses while the real user logs in. Each
     * wrong guess would be throttled, but the correct one would get through as a repeat of the real
     * user's password. */
    if (count_guesses(t, g.what, now_ms))
        return of_user <= max;
    if (count_guesses(t, g.where, now_ms) >= max * THROTTLE_ADDRESS_FACTOR &&
        !login_throttle_has_recent_success(t, g.who, now_ms))
        return false;
    increment(t->guesses, g.who, now_ms);
    if (of_user >= max)
        return false;
    increment(t->guesses, g.where, now_ms);
    increment(t->guesses, g.what, now_ms);
    return true;
}

void login_throttle_refund_password_attempt(struct login_throttle *t, struct login_guess g,
                                            int64_t now_ms)
{
    const uint64_t keys[] = { g.what, g.who, g.where };
    if (!count_guesses(t, g.what, now_ms))
        return;
    for (size_t i = 0; i < sizeof(keys) / sizeof(keys[0]); i++) {
        struct login_throttle_place *p = find(t->guesses, keys[i]);
        if (p && --p->wrong == 0)
            p->since_ms = 0;
    }
}
