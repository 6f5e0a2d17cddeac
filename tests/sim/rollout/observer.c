/* What must hold at every revision:
 *
 *   a  equal revisions give a program equal values, at all members
 *   b  nobody loses the new values before the rollout is undone
 *   c  a program has all configs of the rollout or none
 *   d  the keys change only when it is done, and once
 *   e  a wave opens only when the one before is acknowledged, and one leader has seen it bake and
 *      has then had a good answer
 *   f  after it is undone, or a key was written past it, nobody gets the new values
 *   g  a program that resumes misses no step
 *   h  no more restarts are counted than programs have had, whatever happens to members and leaders
 *   i  a wave ends only with a live program in it, and bakes anew after a restart */
#include "node/config/config.h"
#include "node/host/host.h"
#include "node/replica/replica.h"
#include "rollout.h"

enum { REVISIONS_MAX = 2000, EVERYBODY = (1 << PROGRAMS) - 1 };

struct observed observed;
static unsigned truth[REVISIONS_MAX]; /* as observed.in, by revision */
static int64_t base;                  /* the revision that wrote the old values */
static struct {
    uint64_t term;
    int64_t first_us;
    bool earned;
} gate; /* since the last wave has opened */

void observer_begin(int64_t revision)
{
    observed = (struct observed){ .revision = base = revision, .why = "" };
    memset(truth, 0, sizeof(truth));
    memset(&gate, 0, sizeof(gate));
}

void observe_gate(bool good)
{
    if (gate.term != host_here->node->header.term) {
        gate.term = host_here->node->header.term;
        gate.first_us = world_us;
    }
    bool baked = !observed.wave || world_us - gate.first_us >= (BAKE_S - 1) * SECOND;
    gate.earned = gate.earned || (good && baked);
}

static struct span key_of(int k)
{
    return span_text(arena_format(&memory, "confman/config/default/%c", 'a' + k));
}

static bool is_new(const struct kv_version *v)
{
    return v && span_is(kv_value(v), "new");
}

static unsigned who_has(struct node *n, int64_t revision)
{
    const struct kv *kv = n->machine.kv;
    const struct rollout_set *set =
        rollouts_active_at_revision(config_get_rollout_index(n), kv, revision, &memory);
    struct span key = key_of(0), labels;
    unsigned in = 0;
    if (set->n > 1)
        violated("two rollouts change one key");
    for (int i = 0; i < PROGRAMS; i++) {
        CHECK(!rollout_parse_labels_header(span_text(programs[i].who), &memory, &labels));
        struct rollout_view view = rollout_make_client_view(set, kv, revision, labels);
        in |= (unsigned)is_new(
                  rollout_select_key_version_for_client(&view, key, kv_get(kv, key, revision)))
              << i;
    }
    return in;
}

/* True: one was written past the rollout. */
static bool check_keys(const struct kv *kv, int64_t revision, bool done)
{
    bool written = false;
    for (int k = 0; k < KEYS; k++) {
        const struct kv_version *v = kv_get(kv, key_of(k), revision);
        if (is_new(v) != done || (done && kv_version(v) != 2))
            violated("d: key %d is wrong at revision %lld", k, (long long)revision);
        written = written || (!done && (!v || v->mod_revision != base));
    }
    return written;
}

static void check_wave_ends(void)
{
    bool populated = !observed.wave;
    for (int i = 0; i < PROGRAMS; i++) {
        bool live = observed.in >> i & 1 && !programs[i].dead;
        if (live && !programs[i].ran)
            violated("e: wave %zu ends, and %s does not run it", observed.wave, programs[i].who);
        populated = populated || live;
    }
    if (!populated || world_us < observed.earliest_us)
        violated("i: wave %zu ends before a program has run it for the bake time", observed.wave);
    if (!gate.earned)
        violated("e: wave %zu ends without a good answer after its bake", observed.wave);
    memset(&gate, 0, sizeof(gate));
}

static void check_roster(const struct rollout_tracked_processes *roster)
{
    int64_t boots = 0;
    for (int i = 0; i < PROGRAMS; i++)
        boots += programs[i].boots;
    if (roster->restarts > boots || roster->restarts < observed.restarts)
        violated("h: %u restarts are counted, of %lld", roster->restarts, (long long)boots);
    observed.restarts = roster->restarts;
    observed.vacated = roster->vacated;
}

static void take_revision(struct node *n, int64_t revision)
{
    struct kv_range_result states = rollout_list_state_records(n->machine.kv, revision, &memory);
    if (!states.n)
        return;
    const struct rollout *r =
        rollout_load(n->machine.kv, rollout_id_from_state_key(states.items[0]), revision, &memory);
    const struct rollout_state *s = &r->state;
    unsigned in = truth[revision] = who_has(n, revision);
    bool done = s->phase == ROLLOUT_DONE, ends = s->phase >= ROLLOUT_DONE && !observed.ended_us;
    bool back = check_keys(n->machine.kv, revision, done) || s->phase == ROLLOUT_UNDONE;
    trace("revision %lld: %s, wave %zu, programs %03x %.*s", (long long)revision,
          rollout_phase_name(s->phase), s->n_waves, in, SPAN_ARG(s->why));
    if ((observed.ended_us && s->phase != observed.phase) || (back && in))
        violated("f: it goes on after its end, at revision %lld", (long long)revision);
    if ((!back && observed.in & ~in) || (done && observed.in != EVERYBODY))
        violated("b: programs %03x had it, and %03x have it", observed.in, in);
    check_roster(&s->roster);
    if (s->n_waves > observed.wave || (done && ends))
        check_wave_ends();
    observed.steps += !observed.id || in != observed.in || s->n_waves != observed.wave || ends;
    observed.first_us = observed.ever ? observed.first_us : world_us;
    observed.ended_us = ends ? world_us : observed.ended_us;
    observed.id = r->id;
    observed.phase = s->phase;
    observed.wave = s->n_waves;
    observed.why = arena_text(&memory, s->why);
    observed.ever |= observed.in = in;
}

void observe(void)
{
    for (struct host *h = hosts; h < hosts + MEMBERS; h++)
        while (h->up && !transfer_is_loading_snapshot(h->node) &&
               observed.revision < kv_revision(h->node->machine.kv)) {
            CHECK(++observed.revision < REVISIONS_MAX);
            take_revision(h->node, observed.revision);
        }
}

void observe_told(const struct program *p, int64_t revision)
{
    unsigned bit = 1U << (p - programs);
    observe();
    for (int k = 1; k < KEYS; k++)
        if (p->has[k] != p->has[0])
            violated("c: %s has some of the configs", p->who);
    if (revision < p->seen || p->has[0] != !!(truth[revision] & bit))
        violated("a: %s is told other values for revision %lld", p->who, (long long)revision);
    for (int64_t r = p->seen; r < revision; r++)
        if ((truth[r] ^ truth[p->seen]) & bit)
            violated("g: %s has missed revision %lld", p->who, (long long)r);
}
