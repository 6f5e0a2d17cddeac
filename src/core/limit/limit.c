/* Limits of one kind stand in an array in order of their names. Of prefixes, those inside another
 * one follow it, and each knows its parent: the longest other prefix that it begins with. The last
 * name at or before a key, or one of its parents, is the longest prefix of that key: between a
 * prefix and a key that begins with it there is nothing that does not begin with it. */
#include "core/limit/limit.h"
#include "base/check.h"
#include "base/text.h"
#include "base/vec.h"
#include "core/keys/keys.h"

struct entry {
    struct limit public;
    struct entry *parent;
    unsigned depth;
    bool legacy;                   /* see limit_mark_legacy */
    int64_t plan_keys, plan_bytes; /* of the command at hand */
    bool planned;
    int64_t held_keys, held_bytes; /* of a command in steps */
    /* requests: thousandths of one that may go now; as of filled_ms */
    int64_t tokens, filled_ms;
    /* Whole tokens that only limit_take_or_reserve may use. They do not count towards the burst. */
    int64_t reserved;
    /* How many more tokens may be reserved. Each ordinary request that is admitted adds one, so
     * that a flood of reserving requests cannot starve the ordinary ones. */
    int64_t reservable;
    bool reservation_due; /* A refusal found `reservable` at 0, and gets the next one. */
    uint64_t stamp;       /* of the request that looked last */
    uint8_t name[];
};

struct entries {
    struct entry **items;
    size_t n, cap;
};

struct limit_table {
    struct alloc *alloc;
    struct entries of[LIMIT_USER + 1];
    VEC(struct entry *) planned;
    VEC(struct entry *) looked; /* by the request at hand */
    const struct limit *exceeded;
    size_t rates;
    uint64_t stamp;
    bool covers_names;
};

/* ---- life ---- */

struct limit_table *limit_open(struct alloc *alloc)
{
    struct limit_table *t = mem_zero(alloc, sizeof(*t));
    t->alloc = alloc;
    return t;
}

static void entry_free(struct limit_table *t, struct entry *e)
{
    mem_free(t->alloc, e, sizeof(*e) + e->public.rule.name.len);
}

void limit_close(struct limit_table *t)
{
    for (int kind = LIMIT_PREFIX; kind <= LIMIT_USER; kind++) {
        for (size_t i = 0; i < t->of[kind].n; i++)
            entry_free(t, t->of[kind].items[i]);
        VEC_CLOSE(&t->of[kind], t->alloc);
    }
    VEC_CLOSE(&t->planned, t->alloc);
    VEC_CLOSE(&t->looked, t->alloc);
    mem_free(t->alloc, t, sizeof(*t));
}

/* ---- finding ---- */

/* How many names stand at or before this one. */
static size_t upto(const struct entries *v, struct span name)
{
    size_t low = 0, high = v->n;
    while (low < high) {
        size_t middle = (low + high) / 2;
        if (span_compare(v->items[middle]->public.rule.name, name) <= 0)
            low = middle + 1;
        else
            high = middle;
    }
    return low;
}

static struct entry *find(const struct entries *v, struct span name)
{
    size_t i = upto(v, name);
    struct entry *e = i ? v->items[i - 1] : NULL;
    return e && span_equal(e->public.rule.name, name) ? e : NULL;
}

/* The longest prefix of the key that has a limit; the others are its parents. */
static struct entry *longest(const struct limit_table *t, struct span key)
{
    const struct entries *v = &t->of[LIMIT_PREFIX];
    size_t i = upto(v, key);
    struct entry *e = i ? v->items[i - 1] : NULL;
    while (e && !span_starts(key, e->public.rule.name))
        e = e->parent;
    return e;
}

/* Finds the name in a config's or flag's key, which follows its environment. */
static bool find_name(const struct limit_table *t, struct span key, struct span *name)
{
    struct span configs = keys_prefix(KEYS_CONFIG), flags = keys_prefix(KEYS_FLAG);
    if (!t->covers_names || !(span_starts(key, configs) || span_starts(key, flags)))
        return false;
    struct span rest = *name = span_from(key, span_starts(key, flags) ? flags.len : configs.len);
    return span_cut(name, '/').len < rest.len;
}

/* Iterates over the limits that cover a key: those of its prefixes, and then those that are
 * prefixes of its name alone. `e` is the previous one, or NULL. */
static struct entry *next_cover(const struct limit_table *t, struct span key, struct entry *e)
{
    struct span name;
    if (!e || span_starts(key, e->public.rule.name)) {
        e = e ? e->parent : longest(t, key);
        if (e || !find_name(t, key, &name))
            return e;
        e = longest(t, name);
    } else {
        e = e->parent;
    }
    return e && !span_starts(key, e->public.rule.name) ? e : NULL;
}

const struct limit *limit_find(const struct limit_table *t, uint8_t kind, struct span name)
{
    const struct entry *e = find(&t->of[kind], name);
    return e ? &e->public : NULL;
}

/* ---- changing ---- */

enum err limit_check(const struct limit_rule *r)
{
    bool user = r->kind == LIMIT_USER;
    if ((r->kind != LIMIT_PREFIX && !user) || r->name.len > LIMIT_NAME_MAX)
        return ERR_BAD_REQUEST;
    if (r->keys_max < 0 || r->keys_max > LIMIT_VALUE_MAX || r->bytes_max < 0 ||
        r->bytes_max > LIMIT_VALUE_MAX)
        return ERR_BAD_REQUEST;
    if (r->rate < 0 || r->rate > LIMIT_RATE_MAX || r->burst < 0 || r->burst > LIMIT_RATE_MAX)
        return ERR_BAD_REQUEST;
    if (user && (r->keys_max || r->bytes_max))
        return ERR_BAD_REQUEST;
    bool says = r->rate || ((r->keys_max || r->bytes_max) && !r->burst);
    return says ? ERR_OK : ERR_BAD_REQUEST;
}

/* Updates parents and depths after `prefix` was added or removed at index `at`. Only the entries
 * that begin with it are affected. Returns false if one of them is nested too deeply. */
static bool nest(struct entries *v, size_t at, struct span prefix)
{
    struct entry *before = at ? v->items[at - 1] : NULL;
    bool fits = true;
    for (size_t i = at; i < v->n && span_starts(v->items[i]->public.rule.name, prefix); i++) {
        struct entry *e = v->items[i];
        while (before && !span_starts(e->public.rule.name, before->public.rule.name))
            before = before->parent;
        e->parent = before;
        e->depth = before ? before->depth + 1 : 1;
        fits = fits && e->depth <= LIMIT_DEPTH_MAX;
        before = e;
    }
    return fits;
}

static void take_out(struct limit_table *t, struct entries *v, size_t i)
{
    struct entry *e = v->items[i];
    memmove(v->items + i, v->items + i + 1, (v->n - i - 1) * sizeof(e));
    v->n--;
    if (e->public.rule.kind == LIMIT_PREFIX)
        nest(v, i, e->public.rule.name);
    t->rates -= e->public.rule.rate > 0;
    entry_free(t, e);
}

static enum err add(struct limit_table *t, const struct limit_rule *r)
{
    struct entries *v = &t->of[r->kind];
    if (limit_count(t) >= LIMITS_MAX)
        return ERR_LIMITS_TOO_MANY;
    size_t at = upto(v, r->name);
    struct entry *e = mem_zero(t->alloc, sizeof(*e) + r->name.len);
    e->public.rule = *r;
    if (r->name.len)
        memcpy(e->name, r->name.data, r->name.len);
    e->public.rule.name = span_of(e->name, r->name.len);
    VEC_PUSH(v, t->alloc, e);
    memmove(v->items + at + 1, v->items + at, (v->n - 1 - at) * sizeof(e));
    v->items[at] = e;
    t->rates += r->rate > 0;
    if (r->kind == LIMIT_USER || nest(v, at, r->name))
        return ERR_OK;
    take_out(t, v, at);
    return ERR_LIMITS_TOO_MANY;
}

enum err limit_set(struct limit_table *t, const struct limit_rule *r, bool *fresh)
{
    CHECK(limit_check(r) == ERR_OK);
    struct entry *e = find(&t->of[r->kind], r->name);
    *fresh = !e;
    if (!e)
        return add(t, r);
    t->rates -= e->public.rule.rate > 0;
    t->rates += r->rate > 0;
    e->public.rule.keys_max = r->keys_max;
    e->public.rule.bytes_max = r->bytes_max;
    e->public.rule.rate = r->rate;
    e->public.rule.burst = r->burst;
    e->filled_ms = 0; /* a full bucket */
    e->reserved = e->reservable = 0;
    e->reservation_due = e->legacy = false;
    return ERR_OK;
}

void limit_mark_legacy(struct limit_table *t)
{
    for (int kind = LIMIT_PREFIX; kind <= LIMIT_USER; kind++)
        for (size_t i = 0; i < t->of[kind].n; i++)
            t->of[kind].items[i]->legacy = true;
}

enum err limit_delete(struct limit_table *t, uint8_t kind, struct span name)
{
    CHECK(kind == LIMIT_PREFIX || kind == LIMIT_USER);
    struct entries *v = &t->of[kind];
    if (!find(v, name))
        return ERR_LIMIT_NOT_FOUND;
    take_out(t, v, upto(v, name) - 1);
    return ERR_OK;
}

void limit_counted(struct limit_table *t, struct span prefix, int64_t keys, int64_t bytes)
{
    struct entry *e = find(&t->of[LIMIT_PREFIX], prefix);
    CHECK(e != NULL);
    e->public.keys += keys;
    e->public.bytes += bytes;
}

bool limit_cover_names(struct limit_table *t)
{
    bool is_new = !t->covers_names;
    t->covers_names = true;
    return is_new;
}

void limit_count_name(struct limit_table *t, const struct span *only, struct span key,
                      int64_t bytes)
{
    for (struct entry *e = NULL; (e = next_cover(t, key, e)) != NULL;) {
        struct span prefix = e->public.rule.name;
        if (!span_starts(key, prefix) && (!only || span_equal(*only, prefix))) {
            e->public.keys++;
            e->public.bytes += bytes;
        }
    }
}

size_t limit_count(const struct limit_table *t)
{
    return t->of[LIMIT_PREFIX].n + t->of[LIMIT_USER].n;
}

size_t limit_prefixes(const struct limit_table *t)
{
    return t->of[LIMIT_PREFIX].n;
}

bool limit_rates(const struct limit_table *t)
{
    return t->rates > 0;
}

const struct limit *limit_at(const struct limit_table *t, size_t i)
{
    CHECK(i < limit_count(t));
    size_t prefixes = t->of[LIMIT_PREFIX].n;
    return i < prefixes ? &t->of[LIMIT_PREFIX].items[i]->public
                        : &t->of[LIMIT_USER].items[i - prefixes]->public;
}

/* ---- keys and bytes ---- */

void limit_change(struct limit_table *t, struct span key, int64_t keys, int64_t bytes)
{
    for (struct entry *e = NULL; (e = next_cover(t, key, e)) != NULL;) {
        e->public.keys += keys;
        e->public.bytes += bytes;
        CHECK(e->public.keys >= 0 && e->public.bytes >= 0);
    }
}

void limit_plan(struct limit_table *t, struct span key, int64_t keys, int64_t bytes)
{
    for (struct entry *e = NULL; (e = next_cover(t, key, e)) != NULL;) {
        e->plan_keys += keys;
        e->plan_bytes += bytes;
        if (!e->planned)
            VEC_PUSH(&t->planned, t->alloc, e);
        e->planned = true;
    }
}

static bool exceeds(int64_t more, int64_t used, int64_t max)
{
    return max > 0 && more > 0 && used + more > max;
}

enum err limit_admit(struct limit_table *t)
{
    t->exceeded = NULL;
    for (size_t i = 0; i < t->planned.n; i++) {
        struct entry *e = t->planned.items[i];
        const struct limit *l = &e->public;
        if (exceeds(e->plan_keys, l->keys, l->rule.keys_max) ||
               exceeds(e->plan_bytes, l->bytes, l->rule.bytes_max))
            t->exceeded = l;
        e->plan_keys = e->plan_bytes = 0;
        e->planned = false;
    }
    t->planned.n = 0;
    return t->exceeded ? ERR_QUOTA_EXCEEDED : ERR_OK;
}

const struct limit *limit_exceeded(const struct limit_table *t)
{
    return t->exceeded;
}

enum err limit_admit_with_pending(struct limit_table *t, limit_pending *pending,
                                  const void *context)
{
    for (size_t i = 0; i < t->planned.n; i++) {
        struct entry *e = t->planned.items[i];
        struct limit_usage more = pending(context, e->public.rule.name);
        /* A plan that adds nothing is never refused. */
        e->plan_keys += e->plan_keys > 0 ? more.keys : 0;
        e->plan_bytes += e->plan_bytes > 0 ? more.bytes : 0;
    }
    return limit_admit(t);
}

void limit_hold(struct limit_table *t, struct span key, int64_t keys, int64_t bytes)
{
    for (struct entry *e = NULL; (e = next_cover(t, key, e)) != NULL;) {
        e->held_keys += keys;
        e->held_bytes += bytes;
    }
}

enum err limit_admit_held(struct limit_table *t)
{
    bool over = false;
    for (size_t i = 0; i < t->of[LIMIT_PREFIX].n; i++) {
        struct entry *e = t->of[LIMIT_PREFIX].items[i];
        const struct limit *l = &e->public;
        over = over || exceeds(e->held_keys, l->keys, l->rule.keys_max) ||
               exceeds(e->held_bytes, l->bytes, l->rule.bytes_max);
        e->held_keys = e->held_bytes = 0;
    }
    return over ? ERR_QUOTA_EXCEEDED : ERR_OK;
}

void limit_change_held(struct limit_table *t)
{
    for (size_t i = 0; i < t->of[LIMIT_PREFIX].n; i++) {
        struct entry *e = t->of[LIMIT_PREFIX].items[i];
        e->public.keys += e->held_keys;
        e->public.bytes += e->held_bytes;
        e->held_keys = e->held_bytes = 0;
        CHECK(e->public.keys >= 0 && e->public.bytes >= 0);
    }
}

/* ---- requests ---- */

enum { TOKEN = 1000 };

enum take_mode {
    TAKE_KEYS,
    TAKE_LOGIN,
    TAKE_TREES,      /* the keys are prefixes */
    TAKE_OR_RESERVE, /* may use reserved tokens */
};

static int64_t burst_of(const struct limit_rule *r)
{
    return r->burst ? r->burst : r->rate;
}

/* Bounds the reserved tokens, so that refilling them delays other requests by at most a second. */
static int64_t reserved_max(const struct limit_rule *r)
{
    return burst_of(r) < r->rate ? burst_of(r) : r->rate;
}

static void refill(struct entry *e, int64_t now_ms)
{
    const struct limit_rule *r = &e->public.rule;
    int64_t full = (burst_of(r) + e->reserved) * TOKEN, passed = now_ms - e->filled_ms;
    CHECK(passed >= 0 && r->rate > 0);
    if (!e->filled_ms || passed > full / r->rate)
        e->tokens = full;
    else
        e->tokens += passed * r->rate; /* a thousandth each ms for each request a second */
    if (e->tokens > full)
        e->tokens = full;
    e->filled_ms = now_ms;
}

/* Returns the milliseconds until the bucket has a token for this kind of request, or 0. */
static int64_t wait_of(const struct entry *e, enum take_mode mode)
{
    int64_t needed = (mode == TAKE_OR_RESERVE ? 1 : 1 + e->reserved) * TOKEN;
    int64_t rate = e->public.rule.rate;
    return e->tokens >= needed ? 0 : (needed - e->tokens + rate - 1) / rate;
}

static void reserve_token(struct entry *e)
{
    if (e->reserved == reserved_max(&e->public.rule))
        return;
    e->reservation_due = !e->reservable;
    if (e->reservable) {
        e->reservable--;
        e->reserved++;
    }
}

static void take_token(struct entry *e, enum take_mode mode)
{
    e->tokens -= TOKEN;
    if (mode == TAKE_OR_RESERVE) {
        e->reserved -= e->reserved > 0;
        return;
    }
    e->reservable += e->reservable < reserved_max(&e->public.rule);
    if (e->reservation_due)
        reserve_token(e);
}

/* Adds the limit to those of the current request, unless it has the current stamp. */
static void look(struct limit_table *t, struct entry *e)
{
    if (!e || e->stamp == t->stamp || !e->public.rule.rate)
        return;
    e->stamp = t->stamp;
    VEC_PUSH(&t->looked, t->alloc, e);
}

/* Adds the limits whose prefixes extend this one. */
static void look_below(struct limit_table *t, struct span prefix)
{
    const struct entries *v = &t->of[LIMIT_PREFIX];
    for (size_t i = upto(v, prefix); i < v->n && span_starts(v->items[i]->public.rule.name, prefix);
         i++)
        look(t, v->items[i]);
}

static int64_t take(struct limit_table *t, const struct span *users, size_t n_users,
                    const struct span *keys, size_t n, enum take_mode mode, int64_t now_ms)
{
    int64_t wait = 0;
    t->looked.n = 0;
    for (size_t i = 0; i < n_users; i++)
        look(t, find(&t->of[LIMIT_USER], users[i]));
    for (size_t i = 0; i < n; i++)
        for (struct entry *e = NULL; (e = next_cover(t, keys[i], e)) != NULL;)
            look(t, e);
    for (size_t i = 0; mode == TAKE_TREES && i < n; i++)
        look_below(t, keys[i]);
    for (size_t i = 0; i < t->looked.n; i++) {
        refill(t->looked.items[i], now_ms);
        int64_t this = wait_of(t->looked.items[i], mode);
        wait = this > wait ? this : wait;
    }
    for (size_t i = 0; i < t->looked.n; i++)
        if (!wait)
            take_token(t->looked.items[i], mode);
        else if (mode == TAKE_OR_RESERVE && t->looked.items[i]->tokens < TOKEN)
            reserve_token(t->looked.items[i]);
    return wait;
}

int64_t limit_take(struct limit_table *t, struct span user, const struct span *keys, size_t n,
                   int64_t now_ms)
{
    t->stamp++;
    return take(t, &user, 1, keys, n, TAKE_KEYS, now_ms);
}

int64_t limit_take_login(struct limit_table *t, struct span user, const struct span *keys, size_t n,
                         int64_t now_ms)
{
    t->stamp++;
    return take(t, &user, 1, keys, n, TAKE_LOGIN, now_ms);
}

int64_t limit_take_or_reserve(struct limit_table *t, struct span user, const struct span *keys,
                              size_t n, int64_t now_ms)
{
    t->stamp++;
    return take(t, &user, 1, keys, n, TAKE_OR_RESERVE, now_ms);
}

int64_t limit_take_with_owner(struct limit_table *t, struct span user, struct span owner,
                              const struct span *keys, size_t n, int64_t now_ms)
{
    t->stamp++;
    return take(t, (struct span[]){ user, owner }, 2, keys, n, TAKE_KEYS, now_ms);
}

int64_t limit_take_trees(struct limit_table *t, struct span user, const struct span *prefixes,
                         size_t n, int64_t now_ms)
{
    t->stamp++;
    return take(t, &user, 1, prefixes, n, TAKE_TREES, now_ms);
}

int64_t limit_take_more(struct limit_table *t, const struct span *counted, size_t n_counted,
                        const struct span *keys, size_t n, int64_t now_ms)
{
    t->stamp++;
    for (size_t i = 0; i < n_counted; i++)
        for (struct entry *e = longest(t, counted[i]); e; e = e->parent)
            e->stamp = t->stamp;
    return take(t, NULL, 0, keys, n, TAKE_KEYS, now_ms);
}

/* ---- checkpoint: varint count; then each: kind, name, keys, bytes, rate, burst ---- */

enum { SAVED_LEGACY = 0x80 }; /* added to the kind */

void limit_save(const struct limit_table *t, struct buf *out)
{
    buf_varint(out, limit_count(t));
    for (size_t i = 0; i < limit_count(t); i++) {
        const struct limit_rule *r = &limit_at(t, i)->rule;
        bool legacy = find(&t->of[r->kind], r->name)->legacy;
        buf_u8(out, r->kind | (legacy ? SAVED_LEGACY : 0));
        buf_varint(out, r->name.len);
        buf_span(out, r->name);
        buf_varint(out, (uint64_t)r->keys_max);
        buf_varint(out, (uint64_t)r->bytes_max);
        buf_varint(out, (uint64_t)r->rate);
        buf_varint(out, (uint64_t)r->burst);
    }
}

static bool load_rule(struct span *s, struct limit_rule *out, bool *legacy)
{
    int64_t *const numbers[] = { &out->keys_max, &out->bytes_max, &out->rate, &out->burst };
    uint64_t len, number;
    *out = (struct limit_rule){ 0 };
    if (!span_u8(s, &out->kind) || !span_varint(s, &len) || len > s->len ||
        !span_take(s, (size_t)len, &out->name))
        return false;
    for (size_t i = 0; i < sizeof(numbers) / sizeof(numbers[0]); i++) {
        if (!span_varint(s, &number) || number > INT64_MAX)
            return false;
        *numbers[i] = (int64_t)number;
    }
    *legacy = out->kind & SAVED_LEGACY;
    out->kind &= (uint8_t)~SAVED_LEGACY;
    return limit_check(out) == ERR_OK;
}

enum err limit_load(struct limit_table *t, struct span *s)
{
    uint64_t n;
    CHECK(limit_count(t) == 0);
    if (!span_varint(s, &n) || n > LIMITS_MAX)
        return ERR_CORRUPT;
    for (uint64_t i = 0; i < n; i++) {
        struct limit_rule r;
        bool fresh, legacy;
        if (!load_rule(s, &r, &legacy) || limit_set(t, &r, &fresh) != ERR_OK || !fresh)
            return ERR_CORRUPT;
        find(&t->of[r.kind], r.name)->legacy = legacy;
    }
    return s->len ? ERR_CORRUPT : ERR_OK;
}
