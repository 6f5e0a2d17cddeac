/* Ejects targets whose calls fail, and tracks each target's mean latency. */
#include <stdatomic.h>
#include "base/check.h"
#include "core/balance/balance.h"

static int64_t min64(int64_t a, int64_t b)
{
    return a < b ? a : b;
}

static void eject_target(struct balance_target *t, int64_t ms, int64_t now_ms)
{
    int64_t forgotten = (now_ms - t->turn_ms) / BALANCE_FORGET_MS;
    t->ejections = (uint32_t)(t->ejections - min64(forgotten, t->ejections) + 1);
    t->out = true;
    int64_t longest = ms > BALANCE_EJECT_MAX_MS ? ms : BALANCE_EJECT_MAX_MS;
    t->turn_ms = now_ms + min64(ms * t->ejections, longest);
}

static void restore_target(struct balance_target *t, int64_t now_ms)
{
    t->out = false;
    t->turn_ms = now_ms;
    t->failures = 0;
}

bool balance_eject_and_restore_targets(struct balance_target *const *targets, size_t n,
                                       const struct balance_ejection *rules, int64_t now_ms,
                                       int64_t *next_call_ms)
{
    size_t out = 0, most = n * rules->percent / 100;
    bool changed = false;
    *next_call_ms = INT64_MAX;
    for (size_t i = 0; i < n; i++) {
        if (targets[i]->out && targets[i]->turn_ms <= now_ms) {
            restore_target(targets[i], now_ms);
            changed = true;
        }
        out += targets[i]->out;
    }
    /* Restore targets early if too many are ejected. That can happen when other targets are
     * removed. */
    for (; out > most; changed = true) {
        struct balance_target *first = NULL;
        for (size_t i = 0; i < n; i++)
            if (targets[i]->out && (!first || targets[i]->turn_ms < first->turn_ms))
                first = targets[i];
        CHECK(first != NULL);
        restore_target(first, now_ms);
        out--;
    }
    for (size_t i = 0; i < n; i++) {
        struct balance_target *t = targets[i];
        if (!t->out && t->failures >= rules->failures) {
            bool may = out + 1 <= most;
            t->failures = 0; /* Reset the failure count even if the target cannot be ejected. */
            if (may)
                eject_target(t, rules->ms, now_ms);
            out += may;
            changed = changed || may;
        }
        if (t->out)
            *next_call_ms = min64(*next_call_ms, t->turn_ms);
    }
    return changed;
}

/* ---- mean latency; a race between two threads loses at most one sample ---- */

static uint32_t mean_of(const struct balance_target *t)
{
    return atomic_load_explicit(&t->mean_us, memory_order_relaxed);
}

static uint32_t last_response_ms(const struct balance_target *t)
{
    return atomic_load_explicit(&t->last_response_ms, memory_order_relaxed);
}

static void store_mean(struct balance_target *t, uint32_t mean_us, uint32_t now_ms)
{
    atomic_store_explicit(&t->mean_us, mean_us, memory_order_relaxed);
    atomic_store_explicit(&t->last_response_ms, now_ms, memory_order_relaxed);
}

void balance_record_latency(struct balance_target *t, int64_t latency_us, uint32_t now_ms,
                            bool slow)
{
    uint32_t mean = mean_of(t), since = now_ms - last_response_ms(t);
    uint32_t took = latency_us < 1 ? 1 : latency_us > INT32_MAX ? INT32_MAX : (uint32_t)latency_us;
    if (slow && took <= mean)
        return;
    if (took >= mean || since >= BALANCE_DECAY_MS)
        mean = took;
    else
        mean -= (uint32_t)((uint64_t)(mean - took) * since / BALANCE_DECAY_MS);
    store_mean(t, mean, now_ms);
}

void balance_decay_latencies(struct balance_target *const *targets, size_t n, int64_t now_ms)
{
    for (size_t i = 0; i < n; i++) {
        uint32_t mean = mean_of(targets[i]),
                 since = (uint32_t)now_ms - last_response_ms(targets[i]);
        if (!mean || since < BALANCE_DECAY_MS / 10)
            continue;
        mean = since < BALANCE_DECAY_MS
                   ? mean - (uint32_t)((uint64_t)mean * since / BALANCE_DECAY_MS)
                   : 1;
        store_mean(targets[i], mean ? mean : 1, (uint32_t)now_ms);
    }
}
