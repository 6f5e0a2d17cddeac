/* Decides whether the new values end the programs that get them.
 *
 * An announced shutdown proves nothing, because shutdown hooks also run after a crash. So the
 * processes that a wave reaches are on trial: each that ends, and has no running successor, is
 * suspect. A deployment brings successors, and a scale-down also hits the units outside the wave.
 * A successor that ends again and again is in a crash loop, which roster.c detects.
 *
 * Each application is judged by itself, so that the others cannot hide its crashes, and all are
 * judged together. Exits that are normal for an application are not suspect (habit.c).
 *
 * One suspect is tolerated, plus errors_max. If it was the application's only unit in the wave,
 * another replaces it after ten seconds. With the default waves, a value that crashes the
 * application thus reaches at most two units. If the comparison with the other units leaves doubt,
 * the rollout is held until an operator advances or aborts it. */
#include "base/crc.h"
#include "core/rollout/rollout_int.h"

/* A wave with a majority of suspects passes if the other units end at least a third as often. */
enum { RATE_FACTOR = 3 };
/* Suspects that are less likely than this to be chance hold the rollout, or roll it back. */
static const double CHANCE_HOLDS = 0.01, CHANCE_BREAKS = 0.001;

/* A tracked process is named "CLIENT (HOST)", cut to a length that leaves this much of CLIENT. */
enum { ID_BYTES = 64 };

uint32_t rollout_application_id(struct span name)
{
    size_t len = 0;
    while (len < name.len && len < ID_BYTES && !span_starts(span_from(name, len), SPAN(" (")))
        len++;
    return crc32c(0, name.data, len);
}

static size_t place_of(const struct rollout_trial *t, uint32_t id)
{
    size_t low = 0;
    for (size_t high = t->n; low < high;) {
        size_t middle = (low + high) / 2;
        if (t->applications[middle].id < id)
            low = middle + 1;
        else
            high = middle;
    }
    return low;
}

struct rollout_application *rollout_find_application(const struct rollout_trial *t, uint32_t id)
{
    size_t at = place_of(t, id);
    return at < t->n && t->applications[at].id == id ? &t->applications[at] : NULL;
}

static struct rollout_application *application_of(const struct rollout_trial *t,
                                                  const struct rollout_process *p)
{
    return rollout_find_application(t, rollout_application_id(p->name));
}

/* ---- stored form: each application is an array of numbers ---- */

enum { NUMBERS = 7 };

static bool read_application(const struct jdoc *list, struct rollout_application *a)
{
    uint32_t v[NUMBERS];
    int64_t number;
    for (size_t i = 0; i < NUMBERS; i++) {
        if (list->type != JDOC_ARRAY || i >= list->n ||
            !rollout_parse_int_in_range(&list->items[i], 0, UINT32_MAX, &number))
            return false;
        v[i] = (uint32_t)number;
    }
    *a = (struct rollout_application){ v[0], v[1], v[2], v[3], v[4], { v[5], v[6] } };
    return true;
}

struct rollout_trial rollout_trial_read(const struct jdoc *roster, struct arena *arena)
{
    const struct jdoc *o = jdoc_get(roster, "trial"),
                      *list = rollout_get_json_list_field(o, "applications");
    struct rollout_trial t = { .began_ms = rollout_get_json_number_field(o, "began_ms"),
                               .wave = (uint32_t)rollout_get_json_number_field(o, "wave") };
    if (!list->n || list->n > ROLLOUT_ROSTER_MAX)
        return t;
    t.applications = ARENA_ARRAY(arena, struct rollout_application, list->n);
    for (uint32_t i = 0; i < list->n; i++)
        if (read_application(&list->items[i], &t.applications[t.n]) &&
            (!t.n || t.applications[t.n - 1].id < t.applications[t.n].id))
            t.n++;
    return t;
}

void rollout_trial_write(struct jsonw *w, const struct rollout_trial *t)
{
    if (!t->wave)
        return;
    jsonw_put_object(w, "trial");
    jsonw_put_number(w, "began_ms", t->began_ms);
    jsonw_put_number(w, "wave", t->wave);
    jsonw_put_array(w, "applications");
    for (size_t i = 0; i < t->n; i++) {
        const struct rollout_application *a = &t->applications[i];
        const uint32_t v[NUMBERS] = { a->id,           a->processes,   a->refills,    a->others,
                                      a->others_ended, a->habit_ms[0], a->habit_ms[1] };
        jsonw_array(w);
        for (size_t k = 0; k < NUMBERS; k++)
            jsonw_number(w, v[k]);
        jsonw_array_end(w);
    }
    jsonw_array_end(w);
    jsonw_object_end(w);
}

/* ---- counting ---- */

/* An application as the census shows it now. */
struct measure {
    uint32_t processes, others, others_ended;
    bool proven; /* one of its units has passed an earlier wave, and still runs the new values */
    int64_t last, last_ended; /* the bucket + 1 of the unit that was last counted */
};

static void count_once(uint32_t *count, int64_t *last, uint32_t bucket)
{
    *count += *last != (int64_t)bucket + 1;
    *last = (int64_t)bucket + 1;
}

static void measure(const struct rollout_state *s, const struct rollout_census *c, int64_t wall_ms,
                    struct measure out[ROLLOUT_ROSTER_MAX])
{
    const struct rollout_trial *t = &s->roster.trial;
    memset(out, 0, t->n * sizeof(*out));
    for (size_t i = 0; i < c->n; i++) {
        const struct rollout_client *x = &c->clients[i];
        const struct rollout_application *a = rollout_find_application(t, x->application);
        if (!a || !(x->flags & ROLLOUT_IS_UNIT) || x->flags & ROLLOUT_POLLS)
            continue;
        struct measure *m = &out[a - t->applications];
        bool connected = !(x->flags & ROLLOUT_IS_GONE);
        size_t wave = rollout_first_wave_for_client(s, x->place);
        if (wave == s->n_waves) {
            m->processes += connected;
        } else if (connected) {
            count_once(&m->others, &m->last, x->place.bucket);
            m->proven = m->proven || (wave && x->flags & ROLLOUT_ACKED);
        } else if ((x->flags & (ROLLOUT_LEFT | ROLLOUT_IS_SILENT)) == ROLLOUT_LEFT &&
                   x->gone_ms <= wall_ms - t->began_ms) {
            count_once(&m->others_ended, &m->last_ended, x->place.bucket);
        }
    }
}

void rollout_trial_begin(struct rollout_state *s, int64_t began_ms)
{
    struct rollout_trial *t = &s->roster.trial;
    t->began_ms = began_ms;
    t->wave = (uint32_t)s->n_waves;
    for (size_t i = 0; i < t->n; i++)
        t->applications[i].refills = t->applications[i].others_ended = 0;
}

/* Counts all applications, or only those that have no numbers yet. */
static void recount(struct rollout_state *s, const struct rollout_census *c, bool all)
{
    const struct rollout_tracked_processes *r = &s->roster;
    struct measure now[ROLLOUT_ROSTER_MAX];
    uint32_t left[ROLLOUT_ROSTER_MAX] = { 0 };
    measure(s, c, 0, now);
    for (size_t i = 0; i < r->n; i++) {
        const struct rollout_application *a = application_of(&r->trial, &r->items[i]);
        if (a && r->items[i].left_ms && r->items[i].flags & ROLLOUT_ON_TRIAL)
            left[a - r->trial.applications]++;
    }
    for (size_t i = 0; i < r->trial.n; i++) {
        struct rollout_application *a = &r->trial.applications[i];
        if (!all && (a->processes || a->others))
            continue;
        /* The units that have ended since the wave began still belong to the comparison. */
        bool shrunk = a->refills && a->others > now[i].others + now[i].processes;
        a->others = shrunk ? a->others - now[i].processes : now[i].others;
        a->processes = now[i].processes + left[i];
    }
}

void rollout_trial_recount(struct rollout_state *s, const struct rollout_census *c)
{
    recount(s, c, true);
}

bool rollout_trial_add_applications(struct rollout_state *s, const struct rollout_census *c)
{
    struct rollout_trial *t = &s->roster.trial;
    size_t before = t->n;
    for (size_t i = 0; i < s->roster.n && t->wave && t->n < ROLLOUT_ROSTER_MAX; i++) {
        uint32_t id = rollout_application_id(s->roster.items[i].name);
        if (rollout_find_application(t, id))
            continue;
        struct rollout_application *a = &t->applications[place_of(t, id)];
        memmove(a + 1, a, (size_t)(t->applications + t->n++ - a) * sizeof(*a));
        *a = (struct rollout_application){ .id = id };
    }
    if (t->n > before)
        recount(s, c, false);
    return t->n > before;
}

/* The count is stored because a member that restarts forgets the clients that have left. */
bool rollout_trial_count_others_ended(struct rollout_state *s, const struct rollout_census *c,
                                      int64_t wall_ms)
{
    struct rollout_trial *t = &s->roster.trial;
    struct measure now[ROLLOUT_ROSTER_MAX];
    bool changed = false;
    measure(s, c, wall_ms, now);
    for (size_t i = 0; i < t->n; i++)
        if (now[i].others_ended > t->applications[i].others_ended) {
            t->applications[i].others_ended = now[i].others_ended;
            changed = true;
        }
    return changed;
}

int64_t rollout_count_passed_units(const struct rollout_tracked_processes *r)
{
    uint32_t n = 0;
    int64_t last = 0;
    for (size_t i = 0; i < r->n; i++)
        if (r->items[i].left_ms && r->items[i].flags & ROLLOUT_PASSED)
            count_once(&n, &last, r->items[i].bucket);
    return n;
}

bool rollout_is_only_to_pass(const struct rollout_tracked_processes *r,
                             const struct rollout_process *p)
{
    uint32_t id = rollout_application_id(p->name);
    for (const struct rollout_process *x = r->items; x < r->items + r->n; x++)
        if (x != p && x->left_ms && x->flags & ROLLOUT_PASSED &&
            rollout_application_id(x->name) == id)
            return false;
    return p->flags & ROLLOUT_PASSED;
}

bool rollout_application_has_left(const struct rollout_tracked_processes *r, uint32_t id)
{
    bool left = false;
    for (size_t i = 0; i < r->n; i++) {
        const struct rollout_process *p = &r->items[i];
        if (!p->left_ms || rollout_application_id(p->name) != id)
            continue;
        if (p->flags & ROLLOUT_PASSED)
            return false;
        left = true;
    }
    return left;
}

void rollout_trial_note_refill(struct rollout_state *s, struct arena *arena)
{
    struct rollout_trial *t = &s->roster.trial;
    struct rollout_application *copy = ARENA_ARRAY(arena, struct rollout_application, t->n + 1);
    for (size_t i = 0; i < t->n; i++) {
        copy[i] = t->applications[i];
        copy[i].refills += rollout_application_has_left(&s->roster, copy[i].id);
    }
    t->applications = copy;
}

struct rollout_census rollout_trial_intact_clients(const struct rollout_state *s,
                                                   const struct rollout_census *c,
                                                   struct arena *arena)
{
    struct rollout_census rest = *c;
    rest.clients = ARENA_ARRAY(arena, struct rollout_client, c->n + 1);
    rest.cap = c->n + 1;
    rest.n = 0;
    for (size_t i = 0; i < c->n; i++)
        if (!rollout_group_has_early_exit(&s->roster, c->clients[i].place.bucket))
            rest.clients[rest.n++] = c->clients[i];
    return rest;
}

/* This is the tail of the binomial distribution. The terms are relative to that of `hits`, so that
 * none needs a power. */
double rollout_chance_of(int64_t hits, int64_t draws, double odds)
{
    double above = 1, below = 0, term = 1;
    if ((double)hits <= (double)(draws - hits) * odds)
        return 1;
    for (int64_t i = hits; i < draws && term > 1e-9; i++) {
        term *= (double)(draws - i) / (double)(i + 1) * odds;
        above += term;
    }
    term = 1;
    for (int64_t i = hits; i > 0 && below < 1e9; i--) {
        term *= (double)i / (double)(draws - i + 1) / odds;
        below += term;
    }
    return above / (above + below);
}

/* ---- judging ---- */

/* The evidence about one application, or about all. */
struct evidence {
    uint32_t tried, suspects; /* units on trial, and those that have ended without a successor */
    int64_t last_tried, last_suspect; /* see count_once */
    int64_t missing;                  /* processes */
    uint32_t refills, others, others_ended;
    bool proven;
    const struct rollout_process *a_suspect, *a_restarting;
};

static void count_process(const struct rollout_process *p, bool ended, struct evidence *e)
{
    /* A process that came later and has ended too cancels out a running one. Otherwise a supervisor
     * that starts each successor on another host would hide all crashes. */
    e->missing += ended && p->flags & ROLLOUT_JOINED_LATER;
    if (!(p->flags & ROLLOUT_ON_TRIAL))
        return;
    count_once(&e->tried, &e->last_tried, p->bucket);
    if (ended && p->flags & ROLLOUT_RESTART_ASKED) {
        e->a_restarting = p;
    } else if (ended) {
        count_once(&e->suspects, &e->last_suspect, p->bucket);
        e->a_suspect = p;
    }
}

/* Fills in `out` for each application of the trial, and returns the sum. */
static struct evidence gather(const struct rollout_state *s, const struct rollout_census *c,
                              struct evidence out[ROLLOUT_ROSTER_MAX])
{
    const struct rollout_trial *t = &s->roster.trial;
    struct evidence all = { .proven = true };
    struct measure now[ROLLOUT_ROSTER_MAX];
    bool any = false;
    memset(out, 0, t->n * sizeof(*out));
    for (size_t i = 0; i < s->roster.n; i++) {
        const struct rollout_process *p = &s->roster.items[i];
        const struct rollout_application *a = application_of(t, p);
        bool ended = !(p->flags & ROLLOUT_ENDED_NORMALLY) && rollout_process_has_ended(p, c);
        if (a)
            count_process(p, ended, &out[a - t->applications]);
        any = any || ended;
    }
    if (!any)
        return all;
    measure(s, c, 0, now);
    for (size_t i = 0; i < t->n; i++) {
        const struct rollout_application *a = &t->applications[i];
        struct evidence *e = &out[i];
        e->missing += (int64_t)a->processes - now[i].processes;
        if (e->missing < e->suspects)
            e->suspects = e->missing > 0 ? (uint32_t)e->missing : 0;
        e->proven = now[i].proven;
        all.tried += e->tried;
        all.suspects += e->suspects;
        all.others += e->others = a->others;
        all.others_ended += e->others_ended = a->others_ended;
        e->refills = a->refills;
        all.refills = a->refills > all.refills ? a->refills : all.refills;
        all.proven = all.proven && (e->proven || !e->suspects);
        all.a_suspect = e->suspects ? e->a_suspect : all.a_suspect;
        all.a_restarting = e->missing > 0 && e->a_restarting ? e->a_restarting : all.a_restarting;
    }
    return all;
}

void rollout_count_suspects(const struct rollout_state *s, const struct rollout_census *c,
                            struct rollout_counts *counts)
{
    struct evidence each[ROLLOUT_ROSTER_MAX], all = gather(s, c, each);
    counts->suspects = all.suspects;
    counts->a_restarting = all.a_restarting;
}

/* Once the values have proven themselves, a scale-down is the likelier cause. Only strong evidence
 * then rolls back, and a wave that selects by label gives none: its zone may have been drained. */
static bool is_sure(const struct rollout_wave *w, const struct evidence *e, int64_t ended,
                    double chance)
{
    if (e->proven)
        return chance < CHANCE_BREAKS && !w->where;
    return chance < CHANCE_BREAKS || (!ended && (e->others || e->suspects == e->tried));
}

static struct rollout_gate_result judge(const struct rollout_plan *p, const struct rollout_wave *w,
                                        const struct evidence *e, int64_t others_away)
{
    int64_t suspects = e->suspects, tried = e->tried, ended = e->others_ended + others_away;
    int64_t others = e->others > ended ? e->others : ended;
    /* Replacements came one after the other, so they did not make the wave larger. */
    double size = (double)tried / ((double)e->refills + 1);
    double chance =
        others ? rollout_chance_of(suspects, suspects + ended, size / (double)others) : 1;
    /* In a small fleet, even the loss of the whole wave could be chance. */
    bool most = 2 * suspects > tried && (!ended || suspects * others > RATE_FACTOR * ended * tried);
    bool doubt = suspects > 1 + p->errors_max && (most || chance < CHANCE_HOLDS);
    enum rollout_verdict verdict = is_sure(w, e, ended, chance) ? ROLLOUT_BREAKS : ROLLOUT_HOLDS;
    return rollout_make_gate_result(
        doubt ? verdict : ROLLOUT_GOOD,
        "%lld of %lld units ended soon after they got the new values, such as %.*s; %lld of %lld "
        "other units ended",
        (long long)suspects, (long long)tried, SPAN_ARG(e->a_suspect->name), (long long)ended,
        (long long)others);
}

struct rollout_gate_result rollout_trial_judge(const struct rollout_plan *p,
                                               const struct rollout_state *s,
                                               const struct rollout_census *c,
                                               const struct rollout_counts *k)
{
    struct evidence each[ROLLOUT_ROSTER_MAX];
    if (!k->suspects || !s->n_waves)
        return (struct rollout_gate_result){ .verdict = ROLLOUT_GOOD };
    const struct rollout_wave *w = &p->waves[s->n_waves - 1];
    struct evidence all = gather(s, c, each);
    struct rollout_gate_result worst = judge(p, w, &all, k->others_away);
    for (size_t i = 0; i < s->roster.trial.n; i++)
        if (each[i].suspects)
            rollout_update_worst_gate_result(&worst, judge(p, w, &each[i], k->others_away));
    return worst;
}
