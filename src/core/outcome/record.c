/* The stored form of a tally; see docs/internals/formats/rollouts.md. */
#include "base/take.h"
#include "core/outcome/outcome_int.h"

enum { FORMAT = 1, HAS_NEW = 1, HAD_NEW = 2 };

static void put_double(struct buf *out, double value)
{
    uint64_t bits;
    memcpy(&bits, &value, sizeof(bits));
    buf_u64(out, bits);
}

static double take_double(struct decoder *d, double most)
{
    uint64_t bits = decoder_read_u64(d);
    double value;
    memcpy(&value, &bits, sizeof(value));
    d->bad |= !(fabs(value) <= most);
    return d->bad ? 0 : value;
}

static uint64_t take_number(struct decoder *d, uint64_t most)
{
    uint64_t value = decoder_read_varint(d);
    d->bad |= value > most;
    return d->bad ? 0 : value;
}

/* The cell of a rate needs only two small integers. */
static void put_cell(struct buf *out, struct outcome_cell c)
{
    bool whole =
        c.sum == c.squares && c.sum >= 0 && c.sum <= (double)c.count && c.sum == floor(c.sum);
    buf_varint(out, (uint64_t)c.count << 1 | !whole);
    if (!whole) {
        put_double(out, c.sum);
        put_double(out, c.squares);
    } else if (c.count) {
        buf_varint(out, (uint64_t)c.sum);
    }
}

static struct outcome_cell take_cell(struct decoder *d)
{
    uint64_t head = take_number(d, 2 * OUTCOME_COUNT_MAX + 1);
    struct outcome_cell c = { .count = (int64_t)(head >> 1) };
    if (head & 1) {
        double most = 2 * (double)c.count * OUTCOME_VALUE_MAX;
        c.sum = take_double(d, most);
        c.squares = take_double(d, most * OUTCOME_VALUE_MAX);
        d->bad |= c.squares < 0;
    } else if (c.count) {
        c.sum = c.squares = (double)take_number(d, (uint64_t)c.count);
    }
    return c;
}

static void put_series(struct buf *out, const struct outcome_series *s)
{
    buf_varint(out, s->users.wave);
    for (size_t g = 0; g < OUTCOME_GROUPS; g++)
        for (size_t b = 0; b < OUTCOME_BUCKETS; b++) {
            put_cell(out, s->users.cells[g][b]);
            if (s->users.cells[g][b].count)
                buf_whole(out, s->users.latest[g][b].count);
        }
    buf_varint(out, s->rows.n);
    for (size_t i = 0; i < s->rows.n; i++) {
        const struct outcome_row *r = &s->rows.items[i];
        buf_varint(out, r->host.application);
        buf_varint(out, r->host.waves);
        buf_varint(out, r->host.bucket);
        buf_varint(out, r->wave);
        buf_varint(out, (r->host.has_new ? HAS_NEW : 0) | (r->had_new ? HAD_NEW : 0));
        put_cell(out, r->past);
        put_cell(out, r->before);
        put_cell(out, r->now);
    }
    buf_varint(out, s->n_points);
    for (const struct outcome_point *p = s->points; p < s->points + s->n_points; p++) {
        buf_whole(out, p->at_ms);
        buf_varint(out, p->wave << 1 | p->has_interval);
        put_double(out, p->difference);
        if (p->has_interval) {
            put_double(out, p->low);
            put_double(out, p->high);
        }
    }
}

static void take_series(struct decoder *d, struct outcome_tally *t, struct outcome_series *s)
{
    s->users.wave = take_number(d, OUTCOME_WAVE_MAX);
    for (size_t g = 0; g < OUTCOME_GROUPS; g++)
        for (size_t b = 0; b < OUTCOME_BUCKETS; b++) {
            s->users.cells[g][b] = take_cell(d);
            if (s->users.cells[g][b].count)
                s->users.latest[g][b].count = (int64_t)take_number(d, OUTCOME_COUNT_MAX);
        }
    for (size_t n = take_number(d, OUTCOME_HOSTS_MAX); n && !d->bad; n--) {
        struct outcome_row r = { .host.application = (uint32_t)take_number(d, UINT32_MAX) };
        r.host.waves = decoder_read_varint(d);
        r.host.bucket = (uint32_t)take_number(d, UINT32_MAX);
        r.wave = take_number(d, OUTCOME_WAVE_MAX);
        uint64_t flags = take_number(d, HAS_NEW | HAD_NEW);
        r.host.has_new = flags & HAS_NEW;
        r.had_new = flags & HAD_NEW;
        r.past = take_cell(d);
        r.before = take_cell(d);
        r.now = take_cell(d);
        outcome_insert_row(t, s, r);
    }
    s->n_points = take_number(d, OUTCOME_POINTS_MAX);
    for (struct outcome_point *p = s->points; p < s->points + s->n_points; p++) {
        p->at_ms = (int64_t)take_number(d, INT64_MAX);
        uint64_t head = take_number(d, 2 * OUTCOME_WAVE_MAX + 1);
        p->wave = head >> 1;
        p->has_interval = head & 1;
        p->difference = take_double(d, 1e300);
        p->low = p->has_interval ? take_double(d, 1e300) : 0;
        p->high = p->has_interval ? take_double(d, 1e300) : 0;
    }
}

void outcome_encode(const struct outcome_tally *t, struct buf *out)
{
    uint64_t used = 0;
    for (size_t m = 0; m < OUTCOME_METRICS_MAX; m++)
        used |= (uint64_t)(t->series[m] != NULL) << m;
    buf_varint(out, FORMAT);
    buf_whole(out, t->progress);
    buf_varint(out, used);
    for (size_t m = 0; m < OUTCOME_METRICS_MAX; m++)
        if (t->series[m])
            put_series(out, t->series[m]);
}

struct outcome_tally *outcome_decode(struct span record, struct alloc *alloc)
{
    struct decoder d = { .rest = record };
    if (decoder_read_varint(&d) != FORMAT)
        return NULL;
    struct outcome_tally *t = outcome_tally_open(alloc);
    t->progress = (int64_t)take_number(&d, INT64_MAX);
    uint64_t used = take_number(&d, (1u << OUTCOME_METRICS_MAX) - 1);
    for (size_t m = 0; m < OUTCOME_METRICS_MAX && !d.bad; m++)
        if (used >> m & 1)
            take_series(&d, t, outcome_open_series(t, m));
    if (decoder_consumed_all_input(&d))
        return t;
    outcome_tally_close(t);
    return NULL;
}
