/* Which targets are out because calls to them failed, and how fast they answer. */
#include <stdatomic.h>
#include "base/check.h"
#include "core/balance/balance.h"

static int64_t min64(int64_t a, int64_t b)
{
    return a < b ? a : b;
}

static void leave(struct balance_target *t, int64_t ms, int64_t now_ms)
{
    int64_t forgotten = (now_ms - t->turn_ms) / BALANCE_FORGET_MS;
    t->ejections = (uint32_t)(t->ejections - min64(forgotten, t->ejections) + 1);
    t->out = true;
    int64_t longest = ms > BALANCE_EJECT_MAX_MS ? ms : BALANCE_EJECT_MAX_MS;
    t->turn_ms = now_ms + min64(ms * t->ejections, longest);
}

static void come_back(struct balance_target *t, int64_t now_ms)
{
    t->out = false;
    t->turn_ms = now_ms;
    t->failures = 0;
}

bool balance_eject(struct balance_target *const *targets, size_t n,
                   const struct balance_ejection *rules, int64_t now_ms, int64_t *next_ms)
{
    size_t out = 0, most = n * rules->percent / 100;
    bool changed = false;
    *next_ms = INT64_MAX;
    for (size_t i = 0; i < n; i++) {
        if (targets[i]->out && targets[i]->turn_ms <= now_ms) {
            come_back(targets[i], now_ms);
            changed = true;
        }
        out += targets[i]->out;
    }
    for (; out > most; changed = true) { /* others have left the service */
        struct balance_target *first = NULL;
        for (size_t i = 0; i < n; i++)
            if (targets[i]->out && (!first || targets[i]->turn_ms < first->turn_ms))
                first = targets[i];
        CHECK(first != NULL);
        come_back(first, now_ms);
        out--;
    }
    for (size_t i = 0; i < n; i++) {
        struct balance_target *t = targets[i];
        if (!t->out && t->failures >= rules->failures) {
            bool may = out + 1 <= most;
            t->failures = 0; /* counted anew, whether it goes or not */
            if (may)
                leave(t, rules->ms, now_ms);
            out += may;
            changed = changed || may;
        }
        if (t->out)
            *next_ms = min64(*next_ms, t->turn_ms);
    }
    return changed;
}

/* ---- mean times: two threads at once lose one answer, no more ---- */

static uint32_t mean_of(const struct balance_target *t)
{
    return atomic_load_explicit(&t->mean_us, memory_order_relaxed);
}

static uint32_t heard_of(const struct balance_target *t)
{
    return atomic_load_explicit(&t->heard_ms, memory_order_relaxed);
}

static void keep(struct balance_target *t, uint32_t mean_us, uint32_t now_ms)
{
    atomic_store_explicit(&t->mean_us, mean_us, memory_order_relaxed);
    atomic_store_explicit(&t->heard_ms, now_ms, memory_order_relaxed);
}

void balance_heard(struct balance_target *t, int64_t us, uint32_t now_ms, bool slow)
{
    uint32_t mean = mean_of(t), since = now_ms - heard_of(t);
    uint32_t took = us < 1 ? 1 : us > INT32_MAX ? INT32_MAX : (uint32_t)us;
    if (slow && took <= mean)
        return;
    if (took >= mean || since >= BALANCE_DECAY_MS)
        mean = took;
    else
        mean -= (uint32_t)((uint64_t)(mean - took) * since / BALANCE_DECAY_MS);
    keep(t, mean, now_ms);
}

void balance_forget(struct balance_target *const *targets, size_t n, int64_t now_ms)
{
    for (size_t i = 0; i < n; i++) {
        uint32_t mean = mean_of(targets[i]), since = (uint32_t)now_ms - heard_of(targets[i]);
        if (!mean || since < BALANCE_DECAY_MS / 10)
            continue;
        mean = since < BALANCE_DECAY_MS
                   ? mean - (uint32_t)((uint64_t)mean * since / BALANCE_DECAY_MS)
                   : 1;
        keep(targets[i], mean ? mean : 1, (uint32_t)now_ms);
    }
}
