/* One rollout of a config: the past, then waves of one host, of half of them, and of all. */
#include "base/check.h"
#include "sim.h"

enum {
    HOSTS_MAX = 10,
    WAVES = 3,
    PER_LOOK = 100,
    PAST_LOOKS = 10,
    BAKE_LOOKS = 40,
    PATIENCE = 400
};

struct host {
    double level, drift;
    struct outcome_cell in_wave;
};

static void report(struct run *r, struct host *hosts, int wave)
{
    const struct situation *s = r->situation;
    int changed = wave < 2 ? wave : wave == 2 ? (s->hosts + 1) / 2 : s->hosts;
    for (int i = 0; i < s->hosts; i++) {
        struct outcome_host h = { (uint32_t)i * 2, 7, 7, i < changed };
        struct outcome_cell cell = { 0 };
        double level = hosts[i].level * hosts[i].drift *
                       (h.has_new && s->times > 0 ? s->times : 1) *
                       (s->rise_wave && wave >= s->rise_wave ? 3 : 1);
        h.bucket += s->pods && h.has_new;
        for (int k = 0; k < (s->quiet && !i ? PER_LOOK / 10 : PER_LOOK); k++)
            track(r, level, &cell);
        CHECK(!outcome_check_cell(r->metric.kind, cell));
        CHECK(outcome_add_host(r->tally, 0, (size_t)wave, h, cell));
        add_cell(&hosts[i].in_wave, cell);
    }
    struct outcome_cell others = { 0 };
    for (int i = 1; i < s->hosts; i++)
        add_cell(&others, hosts[i].in_wave);
    r->obvious_alarm |= wave == 1 && z_score(hosts[0].in_wave, others) > 3;
}

/* A wave passes once it has baked and the verdict is good. */
static enum outcome_verdict run_wave(struct run *r, struct host *hosts, int wave)
{
    enum outcome_verdict v = OUTCOME_PENDING;
    for (int i = 0; i < r->situation->hosts; i++) {
        hosts[i].drift = draw_factor(r, r->situation->drift);
        hosts[i].in_wave = (struct outcome_cell){ 0 };
    }
    for (int i = 1; i <= PATIENCE * (r->situation->quiet && wave == 1 ? 5 : 1); i++) {
        report(r, hosts, wave);
        v = look(r, wave ? OUTCOME_HOSTS : OUTCOME_PAST, (size_t)wave);
        if (v == OUTCOME_BREAKS || (v == OUTCOME_GOOD && i >= (wave ? BAKE_LOOKS : PAST_LOOKS)))
            break;
    }
    return v;
}

void run_hosts(struct run *r)
{
    struct host hosts[HOSTS_MAX];
    enum outcome_verdict v = OUTCOME_GOOD;
    for (int i = 0; i < HOSTS_MAX; i++)
        hosts[i].level = base_level(r->situation) * draw_factor(r, 0.5);
    for (int wave = 0; wave <= WAVES && v == OUTCOME_GOOD; wave++)
        v = run_wave(r, hosts, wave);
    r->ended[v == OUTCOME_BREAKS  ? ROLLED_BACK
             : v == OUTCOME_GOOD  ? PASSED
             : v == OUTCOME_HOLDS ? HELD
                                  : WAITING] = true;
}
