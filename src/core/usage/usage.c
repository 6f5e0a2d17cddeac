#include "core/usage/usage.h"
#include "base/format.h"
#include "base/hash.h"
#include "base/map.h"
#include "base/text.h"
#include "core/env/env.h"
#include "core/keys/keys.h"

enum { HOUR_MS = 3600 * 1000 };
#define TIME_MAX_MS (INT64_MAX / 2) /* A decoded time leaves room to add a day. */

struct times {
    int64_t last_ms, uncounted_ms;
};

struct usage_record {
    struct usage_table *table;
    struct usage_tally tally; /* without unknown_until_ms */
    int64_t uncounted_ms;
    struct times saved; /* what the state machine had when usage_write_unsaved last looked */
    struct usage_record *next, *previous; /* in the order of creation, which checkpoints keep */
    struct usage_record *same_hash;
    struct span environment, name; /* stored behind the record */
};

struct usage_table {
    struct alloc *alloc;
    struct map by_name; /* by the hash of the name, so one chain has a flag's environments */
    struct usage_record *first, *last;
    size_t n;
    bool may_have_unsaved;
    struct arena scratch;
};

static int64_t later(int64_t a, int64_t b)
{
    return a > b ? a : b;
}

/* ---- tallies ---- */

uint32_t usage_tally_hour(const struct usage_tally *u, size_t i, int64_t now_ms)
{
    /* A clock that went back moves nothing. */
    int64_t at = (int64_t)i + later(0, now_ms / HOUR_MS - u->last_ms / HOUR_MS);
    return at < USAGE_HOURS ? u->hours[at] : 0;
}

static void advance(struct usage_tally *u, int64_t now_ms)
{
    for (size_t i = 0; now_ms / HOUR_MS > u->last_ms / HOUR_MS && i < USAGE_HOURS; i++)
        u->hours[i] = usage_tally_hour(u, i, now_ms);
    u->last_ms = later(u->last_ms, now_ms);
}

static void add_count(uint32_t *hour, int64_t count)
{
    *hour = count < UINT32_MAX - *hour ? *hour + (uint32_t)count : UINT32_MAX;
}

void usage_tally_add(struct usage_tally *sum, struct usage_tally more)
{
    advance(sum, more.last_ms);
    for (size_t i = 0; i < USAGE_HOURS; i++)
        add_count(&sum->hours[i], usage_tally_hour(&more, i, sum->last_ms));
    sum->unknown_until_ms = later(sum->unknown_until_ms, more.unknown_until_ms);
}

void usage_tally_encode(const struct usage_tally *u, struct buf *out)
{
    buf_whole(out, u->last_ms);
    buf_whole(out, u->unknown_until_ms);
    for (size_t i = 0; u->last_ms && i < USAGE_HOURS; i++)
        buf_varint(out, u->hours[i]);
}

static bool take_number(struct span *in, int64_t max, int64_t *out)
{
    uint64_t number = 0;
    bool ok = span_varint(in, &number) && number <= (uint64_t)max;
    *out = ok ? (int64_t)number : 0;
    return ok;
}

bool usage_tally_decode(struct span *in, struct usage_tally *out)
{
    *out = (struct usage_tally){ 0 };
    bool ok = take_number(in, TIME_MAX_MS, &out->last_ms) &&
              take_number(in, TIME_MAX_MS, &out->unknown_until_ms);
    for (size_t i = 0; ok && out->last_ms && i < USAGE_HOURS; i++) {
        int64_t count;
        ok = take_number(in, UINT32_MAX, &count);
        out->hours[i] = (uint32_t)count;
    }
    return ok;
}

/* ---- records ---- */

struct usage_table *usage_open(struct alloc *alloc)
{
    struct usage_table *t = mem_zero(alloc, sizeof(*t));
    t->alloc = alloc;
    map_open(&t->by_name, alloc);
    arena_open(&t->scratch, alloc);
    return t;
}

static struct usage_record *chain_of(const struct usage_table *t, struct span name)
{
    return map_get(&t->by_name, hash_bytes(name, 0));
}

static struct usage_record *find(const struct usage_table *t, struct span environment,
                                 struct span name)
{
    struct usage_record *r = chain_of(t, name);
    while (r && !(span_equal(r->environment, environment) && span_equal(r->name, name)))
        r = r->same_hash;
    return r;
}

static struct span copy_to(uint8_t *at, struct span s)
{
    if (s.len)
        memcpy(at, s.data, s.len);
    return span_of(at, s.len);
}

static struct usage_record *find_or_add(struct usage_table *t, struct span environment,
                                        struct span name)
{
    struct usage_record *r = find(t, environment, name);
    if (r)
        return r;
    r = mem_zero(t->alloc, sizeof(*r) + environment.len + name.len);
    r->table = t;
    r->environment = copy_to((uint8_t *)(r + 1), environment);
    r->name = copy_to((uint8_t *)(r + 1) + environment.len, name);
    r->same_hash = chain_of(t, name);
    map_set(&t->by_name, hash_bytes(name, 0), r);
    r->previous = t->last;
    *(t->last ? &t->last->next : &t->first) = r;
    t->last = r;
    t->n++;
    return r;
}

struct usage_record *usage_record_of(struct usage_table *t, struct span environment,
                                     struct span name)
{
    bool fits = t->n < USAGE_RECORDS_MAX || find(t, environment, name);
    return find_or_add(t, environment, fits ? name : SPAN(""));
}

static void delete_record(struct usage_table *t, struct usage_record *r)
{
    struct usage_record *chain = map_remove(&t->by_name, hash_bytes(r->name, 0)), **at = &chain;
    while (*at != r)
        at = &(*at)->same_hash;
    *at = r->same_hash;
    if (chain)
        map_set(&t->by_name, hash_bytes(r->name, 0), chain);
    *(r->previous ? &r->previous->next : &t->first) = r->next;
    *(r->next ? &r->next->previous : &t->last) = r->previous;
    t->n--;
    mem_free(t->alloc, r, sizeof(*r) + r->environment.len + r->name.len);
}

void usage_close(struct usage_table *t)
{
    for (struct usage_record *r = t->first, *next; r; r = next) {
        next = r->next;
        mem_free(t->alloc, r, sizeof(*r) + r->environment.len + r->name.len);
    }
    map_close(&t->by_name);
    arena_close(&t->scratch);
    mem_free(t->alloc, t, sizeof(*t));
}

size_t usage_record_count(const struct usage_table *t)
{
    return t->n;
}

static bool is_unsaved(const struct usage_record *r)
{
    return r->tally.last_ms - r->saved.last_ms >= USAGE_PRECISION_MS ||
           r->uncounted_ms - r->saved.uncounted_ms >= USAGE_PRECISION_MS;
}

void usage_count(struct usage_record *r, int64_t count, int64_t now_ms)
{
    if (!r->name.len) {
        usage_note_uncounted(r, now_ms);
        return;
    }
    if (now_ms != r->tally.last_ms) {
        advance(&r->tally, now_ms);
        r->table->may_have_unsaved |= is_unsaved(r);
    }
    add_count(&r->tally.hours[USAGE_HOURS - 1], count);
}

void usage_note_uncounted(struct usage_record *r, int64_t now_ms)
{
    r->uncounted_ms = later(r->uncounted_ms, now_ms);
    r->table->may_have_unsaved |= is_unsaved(r);
}

/* ---- which flags exist ---- */

static struct span flag_key(struct usage_table *t, struct span environment, struct span name)
{
    return ARENA_JOIN(&t->scratch, keys_prefix(KEYS_FLAG), environment, SPAN("/"), name);
}

static struct span parent_of(struct usage_table *t, const struct kv *kv, struct span environment)
{
    return environment_load_parent(kv, environment, &t->scratch);
}

/* Looks for the flag from `environment` upwards. Returns NULL also if the search does not pass
 * through `via`. */
static const struct kv_version *find_flag_via(struct usage_table *t, const struct kv *kv,
                                              struct span environment, struct span name,
                                              struct span via)
{
    bool passed = false;
    arena_reset(&t->scratch);
    for (size_t i = 0; i < ENVIRONMENT_LEVELS_MAX && (!i || environment.len); i++) {
        const struct kv_version *v = kv_get(kv, flag_key(t, environment, name), 0);
        passed |= span_equal(environment, via);
        if (v)
            return passed ? v : NULL;
        environment = parent_of(t, kv, environment);
    }
    return NULL;
}

const struct kv_version *usage_find_flag(struct usage_table *t, const struct kv *kv,
                                         struct span environment, struct span name)
{
    return find_flag_via(t, kv, environment, name, environment);
}

static bool exists(struct usage_table *t, const struct kv *kv, struct span environment,
                   struct span name)
{
    if (usage_find_flag(t, kv, environment, name))
        return true;
    struct span all = flag_key(t, environment, SPAN_NONE);
    return !name.len && (parent_of(t, kv, environment).len ||
                         kv_has_keys(kv, all, kv_prefix_end(all, &t->scratch)));
}

void usage_sweep(struct usage_table *t, const struct kv *kv)
{
    for (struct usage_record *r = t->first, *next; r; r = next) {
        next = r->next;
        if (!exists(t, kv, r->environment, r->name))
            delete_record(t, r);
    }
}

static void sweep_name(struct usage_table *t, const struct kv *kv, struct span name)
{
    for (struct usage_record *r = chain_of(t, name), *next; r; r = next) {
        next = r->same_hash;
        if (!exists(t, kv, r->environment, r->name))
            delete_record(t, r);
    }
}

void usage_follow(struct usage_table *t, const struct kv *kv, const struct kv_change *changes,
                  size_t n)
{
    bool deleted = false;
    for (size_t i = 0; t->n && i < n; i++) {
        struct span key = kv_key(changes[i].now), flags = keys_prefix(KEYS_FLAG);
        if (span_starts(key, keys_prefix(KEYS_ENV)) ||
            (changes[i].now->tombstone && span_starts(key, keys_prefix(KEYS_ENV_OWN)))) {
            usage_sweep(t, kv);
            return;
        }
        if (changes[i].now->tombstone && span_starts(key, flags)) {
            struct span name = span_from(key, flags.len);
            span_cut(&name, '/');
            sweep_name(t, kv, name);
            deleted = true;
        }
    }
    if (deleted)
        sweep_name(t, kv, SPAN(""));
}

/* ---- saving ---- */

static struct times saved_times(const struct usage_table *saved, const struct usage_record *own)
{
    const struct usage_record *r = find(saved, own->environment, own->name);
    if (r)
        return (struct times){ r->tally.last_ms, r->uncounted_ms };
    r = saved->n >= USAGE_RECORDS_MAX ? find(saved, own->environment, SPAN("")) : NULL;
    return r ? (struct times){ r->uncounted_ms, r->uncounted_ms } : (struct times){ 0 };
}

static void write_record(const struct usage_record *r, struct buf *out)
{
    buf_sized(out, r->environment);
    buf_sized(out, r->name);
    buf_whole(out, r->tally.last_ms);
    buf_whole(out, r->uncounted_ms);
}

static bool take_text(struct span *in, struct span *out)
{
    uint64_t len;
    return span_varint(in, &len) && span_take(in, len, out);
}

static bool take_record(struct span *in, struct span *environment, struct span *name,
                        struct times *times)
{
    return take_text(in, environment) && take_text(in, name) &&
           take_number(in, TIME_MAX_MS, &times->last_ms) &&
           take_number(in, TIME_MAX_MS, &times->uncounted_ms);
}

bool usage_may_have_unsaved(const struct usage_table *own)
{
    return own->may_have_unsaved;
}

void usage_write_unsaved(struct usage_table *own, const struct usage_table *saved, struct buf *out)
{
    size_t start = out->len;
    for (struct usage_record *r = own->first; r && out->len - start < USAGE_BATCH_BYTES;
         r = r->next) {
        if (is_unsaved(r))
            r->saved = saved_times(saved, r);
        if (is_unsaved(r))
            write_record(r, out);
    }
    own->may_have_unsaved = out->len > start;
}

void usage_write_all(const struct usage_table *t, struct buf *out)
{
    for (const struct usage_record *r = t->first; r; r = r->next)
        write_record(r, out);
}

bool usage_batch_is_valid(struct span batch)
{
    struct span environment, name;
    struct times times;
    while (batch.len)
        if (!take_record(&batch, &environment, &name, &times))
            return false;
    return true;
}

void usage_apply(struct usage_table *t, const struct kv *kv, struct span batch)
{
    struct span environment, name;
    struct times times;
    while (take_record(&batch, &environment, &name, &times)) {
        if (kv && !exists(t, kv, environment, name))
            continue;
        struct usage_record *r =
            kv ? usage_record_of(t, environment, name) : find_or_add(t, environment, name);
        int64_t *last_ms = r->name.len ? &r->tally.last_ms : &r->uncounted_ms;
        *last_ms = later(*last_ms, times.last_ms);
        r->uncounted_ms = later(r->uncounted_ms, times.uncounted_ms);
    }
}

/* ---- reading ---- */

/* Adds the records that are stored under `stored_name` and apply to the flag. Returns the latest of
 * their uncounted_ms. */
static int64_t add_records(struct usage_table *t, const struct kv *kv, struct span environment,
                           struct span name, struct span stored_name, struct usage_tally *sum)
{
    int64_t uncounted_ms = 0;
    for (const struct usage_record *r = chain_of(t, stored_name); r; r = r->same_hash) {
        if (!span_equal(r->name, stored_name) ||
            !find_flag_via(t, kv, r->environment, name, environment))
            continue;
        usage_tally_add(sum, r->tally);
        uncounted_ms = later(uncounted_ms, r->uncounted_ms);
    }
    return uncounted_ms;
}

static int64_t add_table(struct usage_table *t, const struct kv *kv, struct span environment,
                         struct span name, struct usage_tally *sum)
{
    int64_t of_all = add_records(t, kv, environment, name, SPAN(""), sum);
    return name.len ? later(of_all, add_records(t, kv, environment, name, name, sum)) : of_all;
}

/* Returns the latest time that a member can have forgotten in its restart. */
static int64_t latest_forgotten(int64_t saved_ms, int64_t started_ms)
{
    int64_t limit_ms = saved_ms + USAGE_PRECISION_MS;
    return saved_ms ? later(saved_ms, started_ms < limit_ms ? started_ms : limit_ms) : 0;
}

struct usage_tally usage_read(struct usage_table *own, struct usage_table *saved,
                              int64_t started_ms, const struct kv *kv, struct span environment,
                              struct span name)
{
    struct usage_tally sum = { 0 };
    int64_t uncounted_ms = add_table(saved, kv, environment, name, &sum);
    sum.unknown_until_ms = latest_forgotten(sum.last_ms, started_ms);
    uncounted_ms = later(latest_forgotten(uncounted_ms, started_ms),
                         add_table(own, kv, environment, name, &sum));
    if (uncounted_ms)
        sum.unknown_until_ms = later(sum.unknown_until_ms, uncounted_ms + USAGE_UNCOUNTED_MS);
    return sum;
}
