/* What regions tell each other of the table, and what becomes of it here.
 *
 * Whoever has logged another one's proposal has confirmed it. So a word is all that a proposer
 * needs to hear, and all that tells others of a proposal that was taken back. */
#include "core/region/table_int.h"
#include "base/check.h"
#include "base/prng.h"

enum { WORD_FORMAT = 1, FORGOTTEN_VERSIONS = 1 << 20 };

struct word {
    uint64_t federation, origin, version;
    struct span from, to;
    struct region_table now, next;
    uint64_t proposer, serial;
    struct tail *lasts;
    uint64_t proof;
    uint8_t auth;
    uint64_t refused, refused_serial;
    enum err why;
};

/* ---- saying ---- */

static void write_table(struct buf *out, struct alloc *alloc, const struct region_table *t)
{
    struct buf bytes;
    buf_open(&bytes, alloc);
    if (t->epoch)
        region_table_encode(t, &bytes);
    buf_sized(out, buf_all(&bytes));
    buf_close(&bytes);
}

void regions_word(const struct regions *r, struct span to, struct buf *out)
{
    const struct region_table *any = r->now.table.epoch ? &r->now.table : &r->next.table;
    buf_u8(out, WORD_FORMAT);
    buf_u64(out, any->federation);
    buf_sized(out, name_of(r->self.len ? &r->self : &r->refused_as));
    buf_sized(out, to);
    buf_u64(out, r->origin);
    buf_varint(out, r->version);
    write_table(out, r->alloc, &r->now.table);
    write_table(out, r->alloc, &r->next.table);
    buf_u64(out, r->next.table.epoch ? r->proposer : 0);
    buf_varint(out, r->next.table.epoch ? r->serial : 0);
    for (size_t i = 0; i < r->next.table.n_ended; i++) {
        buf_varint(out, r->lasts.items[i].number);
        buf_u64(out, r->lasts.items[i].chain);
    }
    buf_u64(out, r->proof);
    buf_u8(out, r->auth);
    buf_u64(out, r->refused);
    buf_varint(out, r->refused_serial);
    buf_sized(out, span_text(r->refused ? err_code(r->refused_why) : ""));
}

/* ---- reading ---- */

static enum err read_table(struct span *s, struct arena *arena, struct region_table *out)
{
    struct span bytes;
    *out = (struct region_table){ 0 };
    if (!span_sized(s, REGION_WORD_MAX, &bytes))
        return ERR_CORRUPT;
    return bytes.len ? region_table_decode(bytes, arena, out) : ERR_OK;
}

enum err table_err(struct span code)
{
    for (int i = 0; code.len && i < ERR_COUNT; i++)
        if (span_is(code, err_code((enum err)i)))
            return (enum err)i;
    return ERR_INTERNAL;
}

static bool read_head(struct span *s, struct word *w)
{
    return span_u64(s, &w->federation) && span_sized(s, REGION_NAME_MAX, &w->from) &&
           span_sized(s, REGION_NAME_MAX, &w->to) && region_name_good(w->to) &&
           span_u64(s, &w->origin) && w->origin && span_varint(s, &w->version);
}

static bool read_tail(struct span *s, struct arena *arena, struct word *w)
{
    struct span why;
    bool good = span_u64(s, &w->proposer) && span_varint(s, &w->serial);
    w->lasts = ARENA_ARRAY(arena, struct tail, w->next.n_ended);
    for (size_t i = 0; i < w->next.n_ended && good; i++)
        good = span_varint(s, &w->lasts[i].number) && span_u64(s, &w->lasts[i].chain);
    good = good && span_u64(s, &w->proof) && span_u8(s, &w->auth) && span_u64(s, &w->refused) &&
           span_varint(s, &w->refused_serial) && span_sized(s, 64, &why);
    if (good)
        w->why = table_err(why);
    return good;
}

static enum err read_word(struct span s, struct arena *arena, struct word *w)
{
    uint8_t format;
    if (!span_u8(&s, &format) || !format)
        return ERR_CORRUPT;
    if (format > WORD_FORMAT)
        return ERR_FORMAT;
    if (!read_head(&s, w))
        return ERR_CORRUPT;
    enum err err = read_table(&s, arena, &w->now);
    if (err == ERR_OK)
        err = read_table(&s, arena, &w->next);
    if (err)
        return err;
    return read_tail(&s, arena, w) && !s.len ? ERR_OK : ERR_CORRUPT;
}

/* ---- what a word changes here ---- */

enum step {
    STEP_NOTHING,
    STEP_ADOPT,     /* a newer table is in force */
    STEP_COUNT,     /* another one has confirmed this region's proposal */
    STEP_REFUSED,   /* or cannot: it is taken back */
    STEP_CONFIRM,   /* another one's proposal; instead of what is held, if there is something */
    STEP_FORGOTTEN, /* it holds a proposal that this region made before its disk was set back */
    STEP_WITHDRAWN  /* what is held was taken back by its proposer */
};

static bool same_table(const struct region_table *a, const struct region_table *b,
                       struct alloc *alloc)
{
    struct buf x, y;
    buf_open(&x, alloc);
    buf_open(&y, alloc);
    region_table_encode(a, &x);
    region_table_encode(b, &y);
    bool same = span_equal(buf_all(&x), buf_all(&y));
    buf_close(&x);
    buf_close(&y);
    return same;
}

static bool put_out(const struct region_table *t, uint64_t origin)
{
    const struct region_ended *e = region_ended_find(t, 0, origin);
    return e && e->why <= REGION_END_EXPELLED;
}

/* Whether it is said to this region, and by one of its federation. */
static enum err check(const struct regions *r, const struct word *w)
{
    const struct region_table *any = regions_table(r) ? &r->now.table : regions_proposed(r);
    if (any && w->federation && w->federation != any->federation)
        return ERR_REGION_FOREIGN;
    if (r && r->self.len && !span_equal(name_of(&r->self), w->to))
        return ERR_REGION_FOREIGN;
    if (!regions_table(r))
        return ERR_OK;
    int at = region_find(&w->now, w->to);
    if (at >= 0 && w->now.epoch > r->now.table.epoch &&
        !table_same_lineage(w->now.regions[at].origin, r->origin))
        return ERR_REGION_FOREIGN; /* another cluster has this region's name by now */
    bool they = put_out(&r->now.table, w->origin), we = put_out(&w->now, r->origin);
    if (they || we)
        return they && we ? ERR_REGION_SPLIT : ERR_OK;
    return w->now.epoch == r->now.table.epoch && !same_table(&w->now, &r->now.table, r->alloc)
               ? ERR_REGION_SPLIT
               : ERR_OK;
}

/* A proposal of the one who says it, which this region can confirm. */
static bool proposes(const struct regions *r, const struct word *w)
{
    uint64_t epoch = r ? r->now.table.epoch : 0;
    return w->next.epoch && w->proposer == w->origin && region_find(&w->next, w->to) >= 0 &&
           (epoch ? w->next.epoch == epoch + 1 : true) &&
           !(r && r->refused == w->proposer && r->refused_serial == w->serial);
}

/* Whether the proposal that is logged here removes the sender against its will. */
static bool expels(const struct regions *r, const struct word *w)
{
    return w->origin != r->proposer && put_out(&r->next.table, w->origin);
}

/* This region asks to return, and the sender is busy with a proposal that goes first. */
static bool gives_way(const struct regions *r, const struct word *w)
{
    return regions_out(r) && w->next.epoch == r->next.table.epoch &&
           (w->next.n_regions < w->now.n_regions ||
            (region_find_origin(&w->now, w->proposer) < 0 && w->proposer < r->origin));
}

static bool goes_first(const struct regions *r, const struct word *w)
{
    /* A removal goes first, because other proposals may be waiting for the region that is gone. */
    size_t now = r->now.table.n_regions;
    size_t theirs = w->next.n_regions < now ? w->next.n_regions : now;
    size_t ours = r->next.table.n_regions < now ? r->next.table.n_regions : now;
    bool first = theirs != ours ? theirs < ours : w->origin < r->origin;
    /* A region that asks to return could not confirm a table without it, so it is never asked. */
    return first || (ours == now && region_find(&r->now.table, w->from) < 0 && !regions_out(r));
}

static enum step judge_own(const struct regions *r, const struct word *w)
{
    int at = region_find(&r->next.table, w->from);
    if (w->next.epoch && w->proposer == r->origin && w->serial == r->serial) {
        uint64_t origin = at >= 0 ? r->next.table.regions[at].origin : UINT64_MAX;
        return at >= 0 &&
                       (origin ? origin == w->origin
                               : region_find_origin(&r->next.table, w->origin) < 0) &&
                       !(r->confirmed >> at & 1)
                   ? STEP_COUNT
                   : STEP_NOTHING;
    }
    if (w->refused == r->origin && w->refused_serial == r->serial)
        return STEP_REFUSED;
    if (gives_way(r, w))
        return STEP_WITHDRAWN;
    return proposes(r, w) && goes_first(r, w) && !expels(r, w) ? STEP_CONFIRM : STEP_NOTHING;
}

/* This region has confirmed a proposal, and holds to it until its proposer tells otherwise, or is
 * expelled. */
static enum step judge_held(const struct regions *r, const struct word *w)
{
    bool stands = w->next.epoch && w->proposer == r->proposer && w->serial == r->serial;
    if (!r->now.table.epoch && w->now.epoch >= r->next.table.epoch)
        return STEP_WITHDRAWN; /* the others have gone on without this cluster */
    if (w->origin == r->proposer)
        return stands || w->version <= r->seen ? STEP_NOTHING
               : proposes(r, w)                ? STEP_CONFIRM
                                               : STEP_WITHDRAWN;
    return proposes(r, w) && !expels(r, w) && put_out(&w->next, r->proposer) ? STEP_CONFIRM
                                                                             : STEP_NOTHING;
}

static bool adopts(const struct regions *r, const struct word *w)
{
    /* A region without a table has confirmed the one that it comes to before that is in force. */
    if (!r->now.table.epoch)
        return r->next.table.epoch && w->now.epoch >= r->next.table.epoch &&
               region_find_origin(&w->now, r->origin) >= 0;
    if (put_out(&w->now, r->origin))
        return true;
    return w->now.epoch > r->now.table.epoch && !expels(r, w);
}

static enum step judge(const struct regions *r, const struct word *w)
{
    if (r && put_out(&r->now.table, w->origin))
        return STEP_NOTHING;
    if (r && adopts(r, w))
        return STEP_ADOPT;
    if (r && w->next.epoch && w->proposer == r->origin && w->serial >= r->version &&
        w->serial < INT64_MAX && !(r->next.table.epoch && r->serial == w->serial))
        return STEP_FORGOTTEN;
    if (!regions_proposed(r))
        return proposes(r, w) ? STEP_CONFIRM : STEP_NOTHING;
    return r->proposer == r->origin ? judge_own(r, w) : judge_held(r, w);
}

static enum err read_and_judge(const struct regions *r, struct span bytes, struct arena *arena,
                               struct word *w, enum step *step)
{
    enum err err = read_word(bytes, arena, w);
    if (err == ERR_OK)
        err = check(r, w);
    *step = err ? STEP_NOTHING : judge(r, w);
    return err;
}

enum err regions_word_news(const struct regions *r, struct span word, struct arena *arena,
                           bool *news)
{
    struct word w = { 0 };
    enum step step;
    enum err err = read_and_judge(r, word, arena, &w, &step);
    *news = step != STEP_NOTHING;
    return err;
}

/* ---- doing it ---- */

static void drop_next(struct regions *r)
{
    table_drop(&r->next);
    r->lasts.n = r->reports.n = 0;
    r->confirmed = 0;
    if (!r->now.table.epoch)
        r->self.len = 0;
}

/* The last records that are here of the origins that it ends. */
static void table_lasts(struct regions *r, const struct regions_around *around)
{
    r->lasts.n = r->reports.n = 0;
    for (size_t i = 0; i < r->next.table.n_ended; i++) {
        const struct region_ended *e = &r->next.table.ended[i];
        struct tail last = { e->last, e->chain };
        if (e->last == REGION_LAST_OPEN)
            last = (struct tail){ around->last(around->context, e->group, e->origin),
                                  around->chain(around->context, e->group, e->origin) };
        VEC_PUSH(&r->lasts, r->alloc, last);
    }
}

/* Why this region cannot take part in a table: a prefix that it would share has keys here, which
 * nobody has told the others of. */
static enum err why_not(const struct regions *r, const struct word *w,
                        const struct regions_around *around)
{
    for (size_t i = 0; i < w->next.n_rules; i++) {
        const struct region_rule *rule = &w->next.rules[i];
        const struct region_rule *had = table_rule(r, rule->prefix);
        if ((!had || !span_equal(had->prefix, rule->prefix)) && !span_equal(rule->founder, w->to) &&
            around->has_keys(around->context, rule->prefix))
            return ERR_REGION_KEYS;
    }
    if (!r->now.table.epoch && w->auth && !r->auth)
        return ERR_REGION_AUTH;
    if (!r->now.table.epoch && w->proof && r->proof && w->proof != r->proof)
        return ERR_REGION_SEAL;
    int named = region_find(&w->next, w->to);
    if (!r->now.table.epoch && w->next.regions[named].origin)
        return ERR_REGION_FOREIGN; /* an empty cluster at the address of a region */
    int at = region_find_origin(&w->next, r->origin);
    return at >= 0 && !span_equal(w->next.regions[at].name, w->to) ? ERR_REGION_COPY : ERR_OK;
}

static void confirm(struct regions *r, const struct word *w, const struct regions_around *around)
{
    drop_next(r);
    r->version++;
    if (!r->origin)
        r->origin = around->cluster_id;
    /* A cluster that is rebuilt from empty disks with the same flags has the same id again. */
    while (!r->now.table.epoch && region_ended_find(&w->next, 0, r->origin))
        r->origin = prng_next(&(struct prng){ r->origin });
    enum err why = why_not(r, w, around);
    if (why) {
        table_name(&r->refused_as, w->to);
        r->refused = w->proposer;
        r->refused_serial = w->serial;
        r->refused_why = why;
        return;
    }
    table_take(&r->next, r->alloc, &w->next);
    r->refused = 0;
    r->proposer = w->proposer;
    r->serial = w->serial;
    r->seen = w->version;
    table_name(&r->self, w->to);
    table_lasts(r, around);
}

static bool renews(const struct regions *r)
{
    return r->next.table.epoch && r->proposer == r->origin &&
           region_ended_find(&r->next.table, 0, r->origin) && !put_out(&r->next.table, r->origin);
}

bool table_renewal_confirmed(const struct regions *r)
{
    return renews(r) && !regions_awaited(r);
}

/* The proposal with what the confirmations have told: numbers, and the origin of a new region. */
static struct region_ended *filled_in(const struct regions *r, struct arena *arena,
                                      struct region_table *t)
{
    *t = r->next.table;
    struct region_info *regions = ARENA_ARRAY(arena, struct region_info, t->n_regions);
    struct region_ended *ended = ARENA_ARRAY(arena, struct region_ended, t->n_ended);
    for (size_t i = 0; i < t->n_regions; i++) {
        regions[i] = t->regions[i];
        if (!regions[i].origin)
            regions[i].origin = r->origins[i];
    }
    for (size_t i = 0; i < t->n_ended; i++) {
        ended[i] = t->ended[i];
        ended[i].last = r->lasts.items[i].number;
        ended[i].chain = r->lasts.items[i].chain;
    }
    t->regions = regions;
    t->ended = ended;
    return ended;
}

/* A new origin waits for table_renew: the leader has to find where the branches part. */
static void complete(struct regions *r, struct arena *arena, int64_t now_ms)
{
    struct region_table t;
    if (regions_awaited(r) || renews(r))
        return;
    filled_in(r, arena, &t);
    table_in_force(r, &t, now_ms);
}

void table_renew(struct regions *r, const struct ending *endings, struct arena *arena)
{
    struct region_table t;
    struct region_ended *ended = filled_in(r, arena, &t);
    for (struct region_ended *e = ended; e < ended + t.n_ended; e++) {
        const struct ending *end = &endings[e->group];
        if (e->origin != r->origin)
            continue;
        e->last = end->last.number;
        e->chain = end->last.chain;
        e->common = end->common.number;
        e->common_chain = end->common.chain;
        e->rewinds = end->rewinds;
    }
    r->origin = t.regions[region_find(&t, name_of(&r->self))].origin;
    r->reissuing = true;
    table_in_force(r, &t, 0);
}

static void count(struct regions *r, const struct word *w, struct arena *arena, int64_t now_ms)
{
    int at = region_find(&r->next.table, w->from);
    r->origins[at] = w->origin;
    for (size_t i = 0; i < r->lasts.n && i < w->next.n_ended; i++) {
        const struct region_ended *e = &r->next.table.ended[i];
        struct tail *last = &r->lasts.items[i];
        if (w->lasts[i].number > last->number)
            *last = w->lasts[i];
        if (e->origin == r->origin)
            VEC_PUSH(&r->reports, r->alloc,
                     ((struct report){ (uint32_t)at, e->group, w->lasts[i] }));
    }
    r->confirmed |= UINT32_C(1) << at;
    r->version++;
    complete(r, arena, now_ms);
}

static void refused(struct regions *r, const struct word *w)
{
    table_name(&r->refuser, w->from);
    r->refuser_why = w->why;
    drop_next(r);
    r->version++;
}

static void act(struct regions *r, const struct word *w, enum step step, struct arena *arena,
                const struct regions_around *around)
{
    switch (step) {
    case STEP_ADOPT:
        table_in_force(r, &w->now, around->now_ms);
        break;
    case STEP_FORGOTTEN:
        r->version = w->serial + FORGOTTEN_VERSIONS;
        break;
    case STEP_COUNT:
        count(r, w, arena, around->now_ms);
        break;
    case STEP_REFUSED:
        refused(r, w);
        break;
    case STEP_CONFIRM:
        confirm(r, w, around);
        break;
    case STEP_WITHDRAWN:
        drop_next(r);
        r->version++;
        break;
    case STEP_NOTHING:
    default:
        break;
    }
}

enum err regions_hear(struct regions *r, struct span word, struct arena *arena,
                      const struct regions_around *around)
{
    struct word w = { 0 };
    enum step step;
    enum err err = read_and_judge(r, word, arena, &w, &step);
    if (err == ERR_REGION_SPLIT && around->yields) {
        err = ERR_OK;
        step = STEP_ADOPT;
    }
    for (int i = 0; i < 3 && err == ERR_OK && step != STEP_NOTHING; i++) {
        act(r, &w, step, arena, around);
        step = judge(r, &w); /* a table that came into force may bring a proposal that fits it */
    }
    return err;
}

void table_propose(struct regions *r, const struct region_table *t, struct arena *arena,
                   const struct regions_around *around)
{
    table_take(&r->next, r->alloc, t);
    r->version++;
    r->proposer = r->origin;
    r->serial = r->version;
    r->confirmed = 0;
    r->refuser_why = ERR_OK;
    table_lasts(r, around);
    complete(r, arena, around->now_ms);
}

enum err table_withdraw(struct regions *r)
{
    if (!r->next.table.epoch)
        return ERR_REGION_NOTHING;
    if (r->proposer != r->origin)
        return ERR_REGION_PENDING;
    drop_next(r);
    r->version++;
    return ERR_OK;
}
