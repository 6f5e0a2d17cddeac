/* Adds outcomes to a tally, and keeps its table of hosts and its history within their bounds. */
#include "core/outcome/outcome_int.h"

enum {
    WRITE_GROWTH = 20, /* growth by a twentieth is written at once */
    WRITE_INTERVALS_MAX = 15,
};

struct outcome_tally *outcome_tally_open(struct alloc *alloc)
{
    struct outcome_tally *t = mem_zero(alloc, sizeof(*t));
    t->alloc = alloc;
    return t;
}

void outcome_tally_close(struct outcome_tally *t)
{
    if (!t)
        return;
    for (size_t i = 0; i < OUTCOME_METRICS_MAX; i++)
        if (t->series[i]) {
            VEC_CLOSE(&t->series[i]->rows, t->alloc);
            mem_free(t->alloc, t->series[i], sizeof(*t->series[i]));
        }
    mem_free(t->alloc, t, sizeof(*t));
}

struct outcome_series *outcome_open_series(struct outcome_tally *t, size_t metric)
{
    if (!t->series[metric])
        t->series[metric] = mem_zero(t->alloc, sizeof(*t->series[metric]));
    return t->series[metric];
}

const struct outcome_series *outcome_get_series(const struct outcome_tally *t, size_t metric)
{
    static const struct outcome_series empty;
    return t && metric < OUTCOME_METRICS_MAX && t->series[metric] ? t->series[metric] : &empty;
}

void outcome_cell_add(struct outcome_cell *to, struct outcome_cell cell)
{
    if (cell.count > OUTCOME_COUNT_MAX - to->count)
        return;
    to->count += cell.count;
    to->sum += cell.sum;
    to->squares += cell.squares;
}

static void advance(struct outcome_tally *t, int64_t by)
{
    t->progress = by > INT64_MAX - t->progress ? INT64_MAX : t->progress + by;
}

/* Returns whether `wave` is the latest. */
static bool enter_wave(struct outcome_users *u, size_t wave)
{
    if (wave > u->wave) {
        u->wave = wave;
        memset(u->latest, 0, sizeof(u->latest));
    }
    return wave == u->wave;
}

bool outcome_add_users(struct outcome_tally *t, size_t metric, size_t wave,
                       enum outcome_group group, size_t bucket, struct outcome_cell cell)
{
    if (metric >= OUTCOME_METRICS_MAX || wave > OUTCOME_WAVE_MAX || group > OUTCOME_CONTROL ||
        bucket >= OUTCOME_BUCKETS || outcome_check_cell(OUTCOME_MEAN, cell))
        return false;
    struct outcome_users *u = &outcome_open_series(t, metric)->users;
    outcome_cell_add(&u->cells[group][bucket], cell);
    if (enter_wave(u, wave))
        outcome_cell_add(&u->latest[group][bucket], (struct outcome_cell){ .count = cell.count });
    advance(t, cell.count);
    return true;
}

/* A stratum is the hosts of one application that match the same waves. */
static bool same_stratum(const struct outcome_host *a, const struct outcome_host *b)
{
    return a->application == b->application && a->waves == b->waves;
}

/* Returns the place of the first row that does not come before the host. */
static size_t find_row(const struct outcome_series *s, const struct outcome_host *h)
{
    size_t low = 0, high = s->rows.n;
    while (low < high) {
        size_t middle = (low + high) / 2;
        const struct outcome_host *m = &s->rows.items[middle].host;
        if (m->application != h->application ? m->application < h->application
            : m->waves != h->waves           ? m->waves < h->waves
                                             : m->bucket < h->bucket)
            low = middle + 1;
        else
            high = middle;
    }
    return low;
}

/* A wave starts with the lowest buckets of the strata that it matches, and the highest switch last.
 * So the largest stratum gives up a host between the two. Among equal strata the newcomer's loses,
 * or they would take places from each other for ever. */
static size_t choose_row_to_drop(const struct outcome_series *s, const struct outcome_host *added)
{
    const struct outcome_row *rows = s->rows.items;
    size_t chosen = 0, best = 0;
    for (size_t first = 0, end = 0; first < s->rows.n; first = end) {
        while (end < s->rows.n && same_stratum(&rows[first].host, &rows[end].host))
            end++;
        size_t size = end - first, i = first + (size == 1 ? 0 : (size - 1) * 3 / 4 + (size == 2));
        size_t score =
            4 * size + (rows[i].host.has_new ? 0u : 2u) + same_stratum(&rows[i].host, added);
        if (score > best) {
            best = score;
            chosen = i;
        }
    }
    return chosen;
}

void outcome_insert_row(struct outcome_tally *t, struct outcome_series *s, struct outcome_row row)
{
    size_t i = find_row(s, &row.host);
    VEC_RESERVE(&s->rows, t->alloc, s->rows.n + 1);
    struct outcome_row *rows = s->rows.items;
    memmove(rows + i + 1, rows + i, (s->rows.n++ - i) * sizeof(row));
    rows[i] = row;
    if (s->rows.n > OUTCOME_HOSTS_MAX) {
        i = choose_row_to_drop(s, &row.host);
        memmove(rows + i, rows + i + 1, (--s->rows.n - i) * sizeof(row));
    }
}

static void add_to_row(struct outcome_row *r, size_t wave, bool has_new, struct outcome_cell cell)
{
    if (!wave) {
        if (!has_new)
            outcome_cell_add(&r->past, cell);
        return;
    }
    if (wave > r->wave) {
        r->before = r->now;
        r->now = (struct outcome_cell){ 0 };
        r->had_new = r->host.has_new;
        r->wave = wave;
    }
    if (wave == r->wave && has_new && !r->host.has_new) {
        outcome_cell_add(&r->before, r->now);
        r->now = (struct outcome_cell){ 0 };
        r->host.has_new = true;
    }
    outcome_cell_add(wave == r->wave && has_new == r->host.has_new ? &r->now : &r->before, cell);
}

bool outcome_add_host(struct outcome_tally *t, size_t metric, size_t wave, struct outcome_host host,
                      struct outcome_cell cell)
{
    if (metric >= OUTCOME_METRICS_MAX || wave > OUTCOME_WAVE_MAX ||
        outcome_check_cell(OUTCOME_MEAN, cell))
        return false;
    struct outcome_series *s = outcome_open_series(t, metric);
    size_t i = find_row(s, &host);
    if (i < s->rows.n && same_stratum(&s->rows.items[i].host, &host) &&
        s->rows.items[i].host.bucket == host.bucket) {
        add_to_row(&s->rows.items[i], wave, host.has_new, cell);
    } else {
        struct outcome_row row = { .host = host };
        row.host.has_new = false;
        add_to_row(&row, wave, host.has_new, cell);
        outcome_insert_row(t, s, row);
    }
    advance(t, cell.count);
    return true;
}

void outcome_keep_hosts(struct outcome_tally *t,
                        bool (*takes_part)(void *context, uint32_t bucket, uint32_t application),
                        void *context)
{
    for (size_t m = 0; m < OUTCOME_METRICS_MAX; m++) {
        struct outcome_series *s = t->series[m];
        size_t kept = 0;
        for (size_t i = 0; s && i < s->rows.n;) {
            uint32_t application = s->rows.items[i].host.application;
            size_t start = kept;
            bool any = false;
            for (; i < s->rows.n && s->rows.items[i].host.application == application; i++) {
                struct outcome_row r = s->rows.items[i];
                bool stays = takes_part(context, r.host.bucket, application);
                any |= stays;
                if (!stays)
                    r.now = (struct outcome_cell){ 0 };
                if (stays || r.past.count || r.before.count)
                    s->rows.items[kept++] = r;
            }
            kept = any ? kept : start;
        }
        if (s)
            s->rows.n = kept;
    }
}

/* Drops the point that leaves the smallest gap, if possible not one at the edge of a wave. */
static void thin_history(struct outcome_series *s)
{
    struct outcome_point *p = s->points;
    size_t chosen = 1;
    double least = INFINITY;
    for (size_t i = 1; i + 1 < s->n_points; i++) {
        double gap = (double)p[i + 1].at_ms - (double)p[i - 1].at_ms;
        if (p[i - 1].wave != p[i + 1].wave)
            gap += 1e15;
        if (gap < least) {
            least = gap;
            chosen = i;
        }
    }
    memmove(p + chosen, p + chosen + 1, (--s->n_points - chosen) * sizeof(*p));
}

/* After a failover, the old home and the new one each have a part of the history. */
static void merge_history(struct outcome_series *s, const struct outcome_series *from)
{
    for (const struct outcome_point *p = from->points; p < from->points + from->n_points; p++) {
        size_t at = s->n_points++;
        for (; at && s->points[at - 1].at_ms > p->at_ms; at--)
            s->points[at] = s->points[at - 1];
        s->points[at] = *p;
        if (s->n_points > OUTCOME_POINTS_MAX)
            thin_history(s);
    }
}

void outcome_merge(struct outcome_tally *into, const struct outcome_tally *from)
{
    for (size_t m = 0; m < OUTCOME_METRICS_MAX; m++) {
        const struct outcome_series *f = from->series[m];
        if (!f)
            continue;
        struct outcome_series *s = outcome_open_series(into, m);
        bool latest = enter_wave(&s->users, f->users.wave);
        for (size_t g = 0; g < OUTCOME_GROUPS; g++)
            for (size_t b = 0; b < OUTCOME_BUCKETS; b++) {
                outcome_cell_add(&s->users.cells[g][b], f->users.cells[g][b]);
                if (latest)
                    outcome_cell_add(&s->users.latest[g][b], f->users.latest[g][b]);
            }
        /* Hosts of two regions stay apart, even if they have the same name. */
        for (size_t i = 0; i < f->rows.n; i++)
            outcome_insert_row(into, s, f->rows.items[i]);
        merge_history(s, f);
    }
    advance(into, from->progress);
}

int64_t outcome_progress(const struct outcome_tally *t)
{
    return t->progress;
}

bool outcome_is_worth_writing(const struct outcome_tally *t, int64_t stored, int64_t intervals)
{
    if (t->progress <= stored || intervals < 1)
        return false;
    return intervals >= WRITE_INTERVALS_MAX ||
           t->progress - stored >= stored / WRITE_GROWTH / intervals;
}

void outcome_add_point(struct outcome_tally *t, const struct outcome_question *q,
                       const struct outcome_judgement *j, int64_t at_ms)
{
    if (!j->has_difference || q->index >= OUTCOME_METRICS_MAX || q->wave > OUTCOME_WAVE_MAX)
        return;
    struct outcome_series *s = outcome_open_series(t, q->index);
    struct outcome_point last =
        s->n_points ? s->points[s->n_points - 1] : (struct outcome_point){ .wave = SIZE_MAX };
    if (last.wave == q->wave && last.difference == j->difference && last.low == j->low)
        return;
    /* A new leader's clock may be behind. */
    s->points[s->n_points++] = (struct outcome_point){ at_ms > last.at_ms ? at_ms : last.at_ms,
                                                       q->wave,
                                                       j->has_interval,
                                                       j->difference,
                                                       j->low,
                                                       j->high };
    if (s->n_points > OUTCOME_POINTS_MAX)
        thin_history(s);
    advance(t, 1);
}
