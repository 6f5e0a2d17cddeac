/* Decides whether the new values end the programs that get them.
 *
 * An announced shutdown proves nothing, because shutdown hooks also run after a crash. So the
 * processes that a wave reaches are on trial: each that ends, and has no running successor, is
 * suspect. A deployment brings successors, and a scale-down also hits the units outside the wave.
 * A successor that ends again and again is in a crash loop, which roster.c detects.
 *
 * One suspect is tolerated, plus errors_max. If it was the wave's only unit, another replaces it
 * after ten seconds. With the default waves, a value that crashes the application thus reaches at
 * most two units. If the comparison with the other units leaves doubt, the rollout is held until an
 * operator advances or aborts it. */
#include "core/rollout/rollout_int.h"

/* A wave with a majority of suspects passes if the other units end at least a third as often. */
enum { RATE_FACTOR = 3 };
/* Suspects that are less likely than this to be chance hold the rollout, or roll it back. */
static const double CHANCE_HOLDS = 0.01, CHANCE_BREAKS = 0.001;

struct rollout_trial rollout_trial_read(const struct jdoc *roster)
{
    const struct jdoc *o = jdoc_get(roster, "trial");
    return (struct rollout_trial){
        .began_ms = rollout_get_json_number_field(o, "began_ms"),
        .wave = (uint32_t)rollout_get_json_number_field(o, "wave"),
        .processes = (uint32_t)rollout_get_json_number_field(o, "processes"),
        .refills = (uint32_t)rollout_get_json_number_field(o, "refills"),
        .others = (uint32_t)rollout_get_json_number_field(o, "others"),
        .others_ended = (uint32_t)rollout_get_json_number_field(o, "others_ended"),
    };
}

void rollout_trial_write(struct jsonw *w, const struct rollout_trial *t)
{
    if (!t->wave)
        return;
    jsonw_put_object(w, "trial");
    jsonw_put_number(w, "began_ms", t->began_ms);
    jsonw_put_number(w, "wave", t->wave);
    jsonw_put_number_if_set(w, "processes", t->processes);
    jsonw_put_number_if_set(w, "refills", t->refills);
    jsonw_put_number_if_set(w, "others", t->others);
    jsonw_put_number_if_set(w, "others_ended", t->others_ended);
    jsonw_object_end(w);
}

struct rollout_trial rollout_trial_measure(const struct rollout_state *s,
                                           const struct rollout_census *c, int64_t wall_ms)
{
    struct rollout_trial t = { 0 };
    int64_t last = -1, last_ended = -1;
    for (size_t i = 0; i < c->n; i++) {
        const struct rollout_client *x = &c->clients[i];
        if (!(x->flags & ROLLOUT_IS_UNIT) || x->flags & ROLLOUT_POLLS)
            continue;
        bool connected = !(x->flags & ROLLOUT_IS_GONE);
        if (rollout_first_wave_for_client(s, x->place) == s->n_waves) {
            t.processes += connected;
        } else if (connected) {
            t.others += last != x->place.bucket;
            last = x->place.bucket;
        } else if ((x->flags & (ROLLOUT_LEFT | ROLLOUT_IS_SILENT)) == ROLLOUT_LEFT &&
                   x->gone_ms <= wall_ms - s->roster.trial.began_ms) {
            t.others_ended += last_ended != x->place.bucket;
            last_ended = x->place.bucket;
        }
    }
    return t;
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

/* Returns the probability that at least `hits` of `draws` exits fall on the wave by chance, if each
 * does so with the odds `odds`. This is the tail of the binomial distribution. The terms are
 * relative to that of `hits`, so that none needs a power. */
static double chance_of(int64_t hits, int64_t draws, double odds)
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

struct rollout_gate_result rollout_trial_judge(const struct rollout_plan *p,
                                               const struct rollout_counts *k)
{
    const struct rollout_trial *t = &k->trial;
    if (!k->suspects)
        return (struct rollout_gate_result){ .verdict = ROLLOUT_GOOD };
    int64_t ended = t->others_ended + k->others_away;
    int64_t others = t->others > ended ? t->others : ended;
    /* Replacements came one after the other, so they did not make the wave larger. */
    double size = (double)k->tried / ((double)t->refills + 1);
    double chance = others ? chance_of(k->suspects, k->suspects + ended, size / (double)others) : 1;
    /* In a small fleet, even the loss of the whole wave could be chance. */
    bool most = 2 * k->suspects > k->tried &&
                (!ended || k->suspects * others > RATE_FACTOR * ended * k->tried);
    bool doubt = k->suspects > 1 + p->errors_max && (most || chance < CHANCE_HOLDS);
    bool sure = chance < CHANCE_BREAKS || (!ended && (others || k->suspects == k->tried));
    enum rollout_verdict verdict = sure ? ROLLOUT_BREAKS : ROLLOUT_HOLDS;
    return rollout_make_gate_result(
        doubt ? verdict : ROLLOUT_GOOD,
        "%lld of %lld units ended soon after they got the new values, such as %.*s; %lld of %lld "
        "other units ended",
        (long long)k->suspects, (long long)k->tried, SPAN_ARG(k->a_suspect->name), (long long)ended,
        (long long)others);
}
