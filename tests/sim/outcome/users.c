/* One rollout of a flag: 100 looks at 40,000 outcomes. */
#include "base/check.h"
#include "sim.h"

enum { LOOKS = 100, PER_LOOK = 400, USERS_MAX = 5000 };
/* A fixed threshold, at the true rate plus the margin, waits for so many outcomes. */
static const int64_t threshold_waits[THRESHOLDS] = { 200, 2000 };

struct user {
    double upto, level; /* `upto` is the activity of this user and all before */
    size_t group, bucket;
    bool seen;
};
struct crowd {
    struct user users[USERS_MAX], passing;
    struct outcome_cell all[2], everybody_else;
    int64_t exposed;
};

static struct user draw_user(struct run *r)
{
    struct user u = { .level = base_level(r->situation), .group = prng_below(&r->random, 2) };
    u.bucket = prng_below(&r->random, OUTCOME_BUCKETS);
    return u;
}

static struct user *next_user(struct run *r, struct crowd *c)
{
    int low = 0, high = r->situation->users - 1;
    if (high < 0) {
        c->passing = draw_user(r);
        return &c->passing;
    }
    double at = draw_uniform(r) * c->users[high].upto;
    while (low < high) {
        int middle = (low + high) / 2;
        if (c->users[middle].upto < at)
            low = middle + 1;
        else
            high = middle;
    }
    return &c->users[low];
}

static void report(struct run *r, struct crowd *c, size_t wave, int outcomes, double general)
{
    const struct situation *s = r->situation;
    struct outcome_cell cells[2][OUTCOME_BUCKETS] = { 0 };
    for (int i = 0; i < outcomes; i++) {
        struct user *u = next_user(r, c);
        bool has_new = u->group == OUTCOME_NEW;
        c->exposed += has_new && !u->seen;
        u->seen = true;
        if (!has_new || s->silent == 0 || draw_uniform(r) >= s->silent)
            track(r, u->level * general * (has_new && s->times > 0 ? s->times : 1),
                  &cells[u->group][u->bucket]);
    }
    for (size_t g = 0; g < 2; g++)
        for (size_t b = 0; b < OUTCOME_BUCKETS; b++) {
            if (!cells[g][b].count)
                continue;
            CHECK(!outcome_check_cell(r->metric.kind, cells[g][b]));
            CHECK(outcome_add_users(r->tally, 0, wave, (enum outcome_group)g, b, cells[g][b]));
            add_cell(&c->all[g], cells[g][b]);
        }
}

static void judge_simply(struct run *r, const struct crowd *c)
{
    const struct outcome_cell *with_new = &c->all[OUTCOME_NEW], *control = &c->all[OUTCOME_CONTROL];
    struct outcome_cell others = *control;
    enum obvious o = r->situation->obvious;
    add_cell(&others, c->everybody_else);
    if (o == EVENT_COUNTS)
        r->obvious_alarm |= fabs((double)(with_new->count - control->count)) >
                            3.29 * sqrt((double)(with_new->count + control->count));
    else
        r->obvious_alarm |= z_score(*with_new, others) > (o == Z_TEST ? 1.96 : 3);
    for (size_t i = 0; i < THRESHOLDS; i++)
        if (!r->threshold_exposed[i] && with_new->count >= threshold_waits[i] &&
            with_new->sum / (double)with_new->count > base_level(r->situation) + r->metric.margin)
            r->threshold_exposed[i] = c->exposed;
}

void run_users(struct run *r)
{
    static const double shares[] = { 0.01, 0.1, 0.5 };
    const struct situation *s = r->situation;
    struct crowd *c = mem_zero(r->alloc, sizeof(*c));
    for (int i = 0; i < s->users; i++) {
        c->users[i] = draw_user(r);
        c->users[i].level *= draw_factor(r, 1.5);
        c->users[i].upto = (i ? c->users[i - 1].upto : 0) + draw_factor(r, 1.5);
    }
    for (int i = 0; i < LOOKS; i++) {
        size_t wave = s->waves ? (size_t)(i * 3 / LOOKS) : 0;
        double general = s->waves ? 1 + (double)wave / 2 : 1;
        /* The waves share the outcomes by their size. */
        int everybody = 1000, outcomes = s->waves ? (int)(everybody * 2 * shares[wave]) : PER_LOOK;
        report(r, c, wave + 1, outcomes, general);
        for (int k = outcomes; s->waves && k < everybody; k++)
            track(r, base_level(s) * general, &c->everybody_else);
        judge_simply(r, c);
        if (r->ended[ROLLED_BACK])
            continue;
        enum outcome_verdict v = look(r, OUTCOME_USERS, wave + 1);
        r->ended[PASSED] |= v == OUTCOME_GOOD;
        r->ended[HELD] |= v == OUTCOME_HOLDS;
        r->ended[ROLLED_BACK] = v == OUTCOME_BREAKS;
        r->exposed = c->exposed;
    }
    r->ended[WAITING] = !r->ended[PASSED] && !r->ended[HELD] && !r->ended[ROLLED_BACK];
    mem_free(r->alloc, c, sizeof(*c));
}
