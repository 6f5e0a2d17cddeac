/* `sim_rollout`: rollouts on three whole nodes in a false world, with twelve programs.
 *
 *     sim_rollout [--first N] [--seeds COUNT] [--trace]
 *
 * Each seed plays one story. After every step of the rollout its leader is killed, or cut off and
 * deposed. observer.c has what must hold meanwhile. */
#include <stdio.h>
#include <stdlib.h>
#include "io/fetch/fetch.h"
#include "node/host/host.h"
#include "node/replica/replica.h"
#include "rollout.h"

struct world_setup setup = { .checkpoint_bytes = 16 << 10,
                             .keep_bytes = 1 << 20,
                             .watch_queue_bytes = 1 << 20,
                             .segment_bytes = 1 << 20,
                             .long_keys = 5000,
                             .long_step = 500,
                             .gates = true };
struct host *outside;

static const char *query_answer, *hook_answer; /* once a wave has begun; NULL: no answer */
static bool faults, over;
static int steps_seen, leaders_lost;
static struct cable request, second;

/* ---- Prometheus and a hook ---- */

#define VECTOR(samples)                                                                            \
    "{\"status\":\"success\",\"data\":{\"resultType\":\"vector\",\"result\":[" samples "]}}"
#define SAMPLE(value) VECTOR("{\"value\":[1,\"" value "\"]}")
static const char good_query[] = SAMPLE("0"), good_hook[] = "{\"go\":true}";

enum err __wrap_fetch_do(struct fetch *f);
enum err __wrap_fetch_do(struct fetch *f)
{
    const char *text = f->form ? query_answer : hook_answer;
    if (!observed.wave)
        text = f->form ? good_query : good_hook;
    if (f->form)
        observe_gate(text == good_query);
    f->status = 200;
    buf_text(f->body, text ? text : "");
    return text ? ERR_OK : ERR_IO;
}

/* ---- faults ---- */

static struct host *leader(void)
{
    for (struct host *h = hosts; h < hosts + MEMBERS; h++)
        if (h->up && replica_is_caught_up_leader(h->node))
            return h;
    return NULL;
}

static void cut_off(void *context, uint64_t on)
{
    for (struct host *h = hosts; h < hosts + MEMBERS; h++)
        if (h != context) {
            net_block(h, context, on);
            net_block(context, h, on);
        }
}

static void revive(void *context, uint64_t unused)
{
    struct host *h = context;
    CHECK(!unused);
    if (!over && !host_start(h))
        violated("%s does not start: %s", h->name, h->why);
}

static void lose_leader(void *context, uint64_t unused)
{
    struct host *h = leader();
    CHECK(!context && !unused);
    if (!h || !faults)
        return;
    observe();
    leaders_lost++;
    trace("%s, the leader, is lost", h->name);
    if (world_chance(25)) {
        cut_off(h, true);
        world_call(world_us + world_between(2 * SECOND, 6 * SECOND), cut_off, h, false);
    } else {
        host_kill(h, false);
        world_call(world_us + world_between(100 * MS, 3 * SECOND), revive, h, 0);
    }
}

static void watch(void *context, uint64_t unused)
{
    if (over)
        return;
    observe();
    for (; steps_seen < observed.steps; steps_seen++)
        world_call(world_us + (world_chance(50) ? 0 : world_between(0, (BAKE_S + 1) * SECOND)),
                   lose_leader, NULL, 0);
    world_call(world_us + 5 * MS, watch, context, unused);
}

/* ---- the operator ---- */

#define UNTIL(condition)                                                                           \
    for (int64_t end = world_us + 600 * SECOND; !(condition); world_run(world_us + 20 * MS))       \
        if (world_us > end)                                                                        \
    violated("never: %s; it is %s %s", #condition, rollout_phase_name(observed.phase), observed.why)

/* At any member, until one has decided it. */
static void ask(const char *line, const char *who, const char *body)
{
    do {
        cable_open(&request, &hosts[world_below(MEMBERS)], line, who, body);
    } while (!cable_wait(&request) || request.status >= 500);
}

static const char *command(const char *verb)
{
    return arena_format(&memory, "POST /v1/rollouts/%lld:%s", (long long)observed.id, verb);
}

#define CHANGE(key, value) "{\"key\":\"" key "\",\"value\":\"" value "\"}"
#define CHANGES(v) "[" CHANGE("a", v) "," CHANGE("b", v) "," CHANGE("c", v) "]"

/* Twice at once: only one of them may start. */
static void start(const char *more_gates)
{
    static const char *const waves[] = {
        "", "\"waves\":[{\"count\":1},{\"percent\":10},{\"percent\":50}],",
        "\"waves\":[{\"percent\":10,\"where\":{\"zone\":\"a\"}},{\"where\":{\"zone\":\"b\"}}],"
    };
    const char *body =
        arena_format(&memory,
                     "{%s\"bake_s\":%d,\"away_s\":20,\"unhealthy_s\":2,\"changes\":%s,"
                     "\"gates\":[{\"query\":\"errors\",\"max\":1},{\"hook\":\"smoke\"}%s]}",
                     waves[world_below(3)], BAKE_S, CHANGES("new"), more_gates);
    cable_open(&second, &hosts[world_below(MEMBERS)], "POST /v1/rollouts", NULL, body);
    ask("POST /v1/rollouts", NULL, body);
    if (cable_wait(&second) == 201 && request.status == 201)
        violated("two rollouts of one key have started");
    UNTIL(observed.id);
}

static struct program *canary(void)
{
    UNTIL(observed.ever);
    return &programs[__builtin_ctz(observed.ever)];
}

/* ---- stories ---- */

static void nothing_else(void)
{
    start("");
}

static void bad_query(void)
{
    query_answer = SAMPLE("2");
    start("");
}

static void bad_hook(void)
{
    hook_answer = "{\"go\":false}";
    start("");
}

static void unknown_query(void)
{
    static const char partial[] = "{\"status\":\"success\",\"warnings\":[\"a store is away\"],"
                                  "\"data\":{\"resultType\":\"scalar\",\"result\":[1,\"0\"]}}";
    static const char *const answers[] = { VECTOR(""), partial, SAMPLE("NaN"),
                                           "{\"status\":\"error\"}", NULL };
    query_answer = answers[0];
    start("");
    for (size_t i = 0; i < sizeof(answers) / sizeof(*answers); i++) {
        query_answer = answers[i];
        world_run(world_us + (i ? 16 : 40) * SECOND);
    }
    UNTIL(observed.phase == ROLLOUT_HELD && observed.wave == 1);
    query_answer = good_query;
}

/* These stories keep the first wave from ending until their event has come, by a silent query. */
static struct program *held_canary(void)
{
    query_answer = NULL;
    start("");
    return canary();
}

static void bad_health(void)
{
    struct program *p = held_canary();
    ask("POST /v1/register", p->who, "{\"service\":\"shop\",\"port\":80,\"ttl_s\":1}");
}

static void written_past(void)
{
    held_canary();
    ask("PUT /v1/config/c?now=true", NULL, "{\"value\":\"\"}");
}

static void made_anew(void)
{
    held_canary();
    faults = false;
    cable_open(&second, &hosts[0], "DELETE /v1/config/c?now=true", NULL, "");
    world_run(world_us + 2 * MS);
    ask("PUT /v1/config/c?now=true", NULL, "{\"value\":\"old\"}");
    cable_wait(&second);
}

/* The canary is away when it is undone. A pause at the same moment must not bring it back. */
static void person_aborts(void)
{
    start(",{\"person\":1}");
    ask(command("approve"), NULL, "{\"wave\":0}");
    struct program *p = canary();
    world_run(world_us + 25 * SECOND);
    p->away_until_us = world_us + 5 * SECOND;
    cable_close(&p->line);
    cable_open(&second, &hosts[world_below(MEMBERS)], command("pause"), NULL, "{}");
    ask(command("abort"), NULL, "{}");
    cable_wait(&second);
}

static void late_error(void)
{
    start("");
    struct program *p = canary();
    UNTIL(observed.wave == 2);
    p->fails = true;
    program_acknowledge(p);
}

static void silent_member(void)
{
    faults = false;
    start("");
    struct program *p = canary();
    struct host *h = &hosts[world_below(MEMBERS)];
    host_kill(h, false);
    world_run(world_us + 30 * SECOND);
    UNTIL(observed.phase == ROLLOUT_HELD && observed.wave == 1);
    p->fails = true;
    program_acknowledge(p);
    UNTIL(observed.ended_us);
    revive(h, 0);
}

static struct program *running_canary(void)
{
    struct program *p = canary();
    UNTIL(p->ran);
    return p;
}

static void restart_while_baking(void)
{
    faults = false;
    start("");
    struct program *p = running_canary();
    world_run(world_us + BAKE_S * SECOND - 500 * MS);
    program_reboot(p);
    observed.earliest_us = world_us + BAKE_S * SECOND;
}

/* No leader sees more than one of the restarts. */
static void restart_under_each_leader(void)
{
    struct program *p = held_canary();
    for (int i = 1; i <= ROLLOUT_CRASH_LOOP_RESTARTS; i++) {
        program_reboot(p);
        UNTIL(observed.restarts == i && leader());
        lose_leader(NULL, 0);
    }
}

/* The canary is slow to reconnect each time, but nothing is wrong with it. */
static void members_restart(void)
{
    faults = false;
    struct program *p = held_canary();
    for (int i = 0; i < ROLLOUT_CRASH_LOOP_RESTARTS; i++) {
        world_run(world_us + 10 * SECOND);
        for (struct host *h = hosts; h < hosts + MEMBERS; h++)
            host_kill(h, false);
        p->away_until_us = world_us + 8 * SECOND;
        for (struct host *h = hosts; h < hosts + MEMBERS; h++)
            revive(h, 0);
    }
    query_answer = good_query;
}

/* Returns the canary at a moment when it is subscribed. */
static struct program *connected_canary(void)
{
    faults = false;
    struct program *p = held_canary();
    UNTIL(p->ran && p->line.open && p->line.upgraded && world_us - p->heard_us > 100 * MS);
    return p;
}

static void canary_leaves(void)
{
    program_leave(connected_canary());
    UNTIL(observed.vacated);
    faults = true;
    query_answer = good_query;
}

/* No leader sees both exits. */
static void crash_under_each_leader(void)
{
    faults = false;
    start("");
    UNTIL(observed.vacated && leader());
    faults = true;
    lose_leader(NULL, 0);
    faults = false;
}

static const char *register_canary(struct program *p)
{
    ask("POST /v1/register", p->who, "{\"service\":\"shop\",\"port\":80,\"ttl_s\":3600}");
    const char *id = arena_text(&memory, span_at(request.answer, "instance_id"));
    world_run(world_us + 3 * SECOND);
    return id;
}

static void canary_deregisters(void)
{
    const char *id = register_canary(connected_canary());
    ask("POST /v1/deregister", NULL, arena_format(&memory, "{\"instance_id\":\"%s\"}", id));
}

/* One program of twelve is too few for the rule that compares numbers. */
static void lost_in_last_wave(void)
{
    start("");
    struct program *p = canary();
    UNTIL(__builtin_popcount(observed.in) == PROGRAMS);
    p->dead = true;
    cable_close(&p->line);
}

static void only_pollers(void)
{
    faults = false;
    world_run(world_us + 3 * BAKE_S * SECOND);
    start("");
}

/* The query keeps the first wave open for several lifetimes. */
static void with_a_history(void)
{
    world_run(world_us + 30 * SECOND);
    held_canary();
    world_run(world_us + 30 * SECOND);
    query_answer = good_query;
}

static void without_a_history(void)
{
    faults = false;
    held_canary();
    world_run(world_us + 10 * SECOND);
    query_answer = good_query;
}

static struct story {
    const char *name;
    void (*play)(void);
    enum reaction reaction;
    const char *why; /* it is undone for this; NULL: it is done */
    size_t wave;     /* in which; 0: any */
    int64_t slowest_us;
} stories[] = {
    { "a good value", nothing_else, RUNS_IT, NULL, 0, 0 },
    { "programs restart", nothing_else, RESTARTS, NULL, 0, 0 },
    { "the query does not know", unknown_query, RUNS_IT, NULL, 0, 0 },
    { "a client reports an error", nothing_else, REPORTS_ERROR, "no good", 1, 0 },
    { "the canary crashes", nothing_else, CRASHES, "disconnected", 1, 0 },
    { "the canary turns critical", bad_health, RUNS_IT, "critical", 1, 0 },
    { "the query is out of bounds", bad_query, RUNS_IT, "2 is above 1", 1, 0 },
    { "the hook says no", bad_hook, RUNS_IT, "hook smoke", 1, 0 },
    { "a person aborts", person_aborts, RUNS_IT, "aborted", 1, 0 },
    { "an error as the next wave opens", late_error, RUNS_IT, "no good", 2, 0 },
    { "a member is silent", silent_member, RUNS_IT, "no good", 1, 0 },
    { "one key is written", written_past, RUNS_IT, "c was written", 1, 0 },
    { "a key is deleted and made anew", made_anew, RUNS_IT, "c was written", 1, 0 },
    { "the canary is in a crash loop", nothing_else, LOOPS, "crash loop", 1, 0 },
    { "a restart under each leader", restart_under_each_leader, RUNS_IT, "crash loop", 1, 0 },
    { "the canary restarts once", restart_while_baking, RUNS_IT, NULL, 0, 0 },
    { "all members restart", members_restart, RUNS_IT, NULL, 0, 0 },
    { "the canary shuts down", canary_leaves, RUNS_IT, NULL, 0, 0 },
    { "the canary stays deregistered", canary_deregisters, RUNS_IT, "not registered", 1, 0 },
    { "a program is lost at the end", lost_in_last_wave, RUNS_IT, "disconnected", 0, 0 },
    { "programs only poll", only_pollers, POLLS, NULL, 0, 0 },
    { "crashes run shutdown hooks", crash_under_each_leader, CRASHES_IN_ORDER, "ended soon", 1, 0 },
    { "workers are recycled", with_a_history, RECYCLES, NULL, 0, 0 },
    { "recycled workers crash", with_a_history, RECYCLES_AND_LOOPS, "crash loop", 1, 0 },
    { "jobs finish", without_a_history, FINISHES, NULL, 0, 0 },
};
enum { STORIES = sizeof(stories) / sizeof(*stories) };

/* ---- a run ---- */

static void begin(const struct story *s)
{
    static const char *const names[MEMBERS] = { "n1", "n2", "n3" };
    for (int i = 0; i < MEMBERS; i++)
        host_add(true, names[i]);
    outside = host_add(false, "programs");
    outside->up = true;
    for (int i = 0; i < n_hosts * n_hosts; i++)
        net_links[i / n_hosts][i % n_hosts] =
            (struct net_link){ world_between(100, 3 * MS), 500, 100 << 20, 0 };
    for (int i = 0; i < MEMBERS; i++)
        revive(&hosts[i], 0);
    observer_begin(0);
    UNTIL(leader() && machine_supports(&leader()->node->machine, FEATURE_NEWEST));
    ask("POST /v1/txn", NULL, CHANGES("old"));
    observer_begin(number_at(request.answer, "revision"));
    programs_begin(observed.revision, s->reaction);
    watch(NULL, 0);
    world_run(world_us + SECOND);
}

static void check_outcome(const struct story *s)
{
    bool done = observed.phase == ROLLOUT_DONE;
    if (done != !s->why || (s->why && !strstr(observed.why, s->why)) ||
        (s->wave && observed.wave != s->wave))
        violated("%s: it is %s in wave %zu: %s", s->name, rollout_phase_name(observed.phase),
                 observed.wave, observed.why);
    int replacements = s->reaction == CRASHES_IN_ORDER;
    if (s->wave == 1 && __builtin_popcount(observed.ever) > 1 + replacements)
        violated("%s: more than the canary had it: %03x", s->name, observed.ever);
    for (const struct program *p = programs; p < programs + PROGRAMS; p++) {
        UNTIL(p->dead || p->has[0] == done);
        ask("GET /v1/config/a?consistency=linearizable", p->who, "");
        if (span_is(span_at(request.answer, "value"), "new") != done)
            violated("g: %s reads another value than it was told", p->who);
    }
}

static void run(uint64_t seed, bool traces)
{
    struct story *s = &stories[(seed + STORIES - 1) % STORIES];
    over = false;
    faults = true;
    steps_seen = 0;
    query_answer = good_query;
    hook_answer = good_hook;
    world_open(seed, traces);
    check_open();
    arena_open(&memory, &world_heap);
    begin(s);
    s->play();
    UNTIL(observed.ended_us);
    check_outcome(s);
    if (observed.ended_us - observed.first_us > s->slowest_us)
        s->slowest_us = observed.ended_us - observed.first_us;
    over = true;
    faults = false;
    programs_end();
    for (struct host *h = hosts; h < hosts + MEMBERS; h++)
        if (h->up)
            host_stop(h);
    world_run(world_us + 30 * SECOND);
    outside->up = false;
    arena_close(&memory);
    check_close();
    world_close();
}

int main(int argc, char **argv)
{
    uint64_t first = 1, seeds = STORIES;
    bool traces = false;
    for (char **word = argv + 1; word < argv + argc; word++) {
        uint64_t *number = !strcmp(*word, "--first")   ? &first
                           : !strcmp(*word, "--seeds") ? &seeds
                                                       : NULL;
        if (number && word[1])
            *number = strtoull(*++word, NULL, 10);
        else if (!(traces = !strcmp(*word, "--trace")))
            return 2;
    }
    for (uint64_t seed = first; seed < first + seeds; seed++)
        run(seed, traces);
    for (const struct story *s = stories; s < stories + STORIES; s++)
        if (s->slowest_us)
            printf("%-32s %s at most %.1f s after the first wave\n", s->name,
                   s->why ? "undone" : "done", (double)s->slowest_us / SECOND);
    printf("%d leaders lost\n%llu passed, 0 failed\n", leaders_lost, (unsigned long long)seeds);
    return 0;
}
