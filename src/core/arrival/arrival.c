/* Records and looks up the arrival times of late writes; see arrival.h. */
#include "core/arrival/arrival.h"
#include "base/check.h"
#include "base/format.h"
#include "base/number.h"
#include "core/keys/keys.h"

/* KEYS_FAILOVER is never replicated. */
#define FIRST SPAN("confman/failover/late/")
#define END SPAN("confman/failover/late0")

enum { DIGITS = 19 };

struct arrival_key {
    uint8_t bytes[64];
};

static struct span key_of(int64_t revision, struct arrival_key *out)
{
    memcpy(out->bytes, FIRST.data, FIRST.len);
    for (size_t i = DIGITS; i-- > 0; revision /= 10)
        out->bytes[FIRST.len + i] = (uint8_t)('0' + revision % 10);
    return span_of(out->bytes, FIRST.len + DIGITS);
}

static int64_t time_of(const struct kv_version *record)
{
    int64_t at_ms;
    return record && number_read(kv_value(record), &at_ms) ? at_ms : 0;
}

static const struct kv_version *oldest_if_full(const struct kv *kv, struct arena *arena)
{
    struct kv_range first = { .key = FIRST, .range_end = END, .limit = 1 };
    struct kv_range_result found;
    return kv_count(kv, FIRST, END) >= ARRIVALS_MAX &&
                   kv_range(kv, &first, arena, &found) == ERR_OK && found.n
               ? found.items[0]
               : NULL;
}

static bool is_late(const struct kv_change *c, int64_t until_ms)
{
    struct span key = kv_key(c->now);
    return kv_updated_ms(c->now) <= until_ms && !(c->prev && kv_is_same_write(c->now, c->prev)) &&
           (keys_is_history_retained(key) || span_starts(key, keys_prefix(KEYS_SECRET)));
}

void arrival_record(struct kv *kv, int64_t now_ms, int64_t late_ms, struct arena *arena)
{
    size_t n, i = 0;
    const struct kv_change *changes = kv_pending_changes(kv, &n);
    while (i < n && !is_late(&changes[i], now_ms - late_ms))
        i++;
    if (i == n)
        return;
    struct arrival_key key;
    struct kv_put put = { .key = key_of(changes[i].now->mod_revision, &key),
                          .value = arena_format_span(arena, "%lld", (long long)now_ms) };
    struct kv_put_result result;
    struct kv_delete_result gone;
    const struct kv_version *oldest = oldest_if_full(kv, arena);
    enum err e = ERR_OK;
    if (oldest)
        e = kv_delete(kv, &(struct kv_delete){ .key = kv_key(oldest) }, arena, &gone);
    if (e == ERR_OK)
        e = kv_put(kv, &put, &result);
    CHECK(e == ERR_OK);
}

int64_t arrival_ms(const struct kv *kv, int64_t revision, int64_t written_ms)
{
    struct arrival_key key;
    int64_t at_ms = time_of(kv_get(kv, key_of(revision, &key), 0));
    return at_ms > written_ms ? at_ms : written_ms;
}

bool arrival_any_is_recorded(const struct kv *kv)
{
    return kv_has_keys(kv, FIRST, END);
}

int64_t arrival_known_since_ms(const struct kv *kv, struct arena *arena)
{
    return time_of(oldest_if_full(kv, arena));
}
