/* Tests rollouts over fleets of several applications, whose processes come and go. */
#include "base/format.h"
#include "base/prng.h"
#include "base/test.h"
#include "core/rollout/rollout_int.h"

#define WAVES "\"waves\":[{\"count\":1},{\"percent\":50},{}],\"bake_s\":60"

enum { PROCESSES_MAX = 20000, ANNOUNCED = ROLLOUT_LEFT, DONE = ROLLOUT_LEFT | ROLLOUT_SUCCEEDED };

/* A place on a host in which a supervisor runs one process after another. */
struct slot {
    const char *application;
    int host;
    int life_s, pause_s; /* how long a process runs, or 0 for ever; and the time to the next one */
    uint32_t exit;       /* the flags of its regular exit */
    int crash_s;         /* if not 0, it exits this long after it got the new values */
    uint32_t crash;      /* with these flags */
    int restart_s;       /* and is then restarted after this time; never if negative */
    struct process *process;  /* NULL between two */
    int64_t due_s, reached_s; /* of the next start or regular exit; when it got the new values */
};

struct process {
    struct rollout_client client;
    int64_t began_s, ended_s;
};

static struct alloc heap;
static struct arena arena, scratch;
static struct rollout r;
static struct rollout_leader_state memory;
static struct rollout_census census;
static struct slot slots[700];
static struct process processes[PROCESSES_MAX];
static size_t n_slots, n_processes;
static int64_t now_s;
static bool started;
static struct prng prng;

static void setup(const char *plan, uint64_t seed)
{
    if (arena.alloc) {
        arena_close(&arena);
        arena_close(&scratch);
    }
    alloc_heap(&heap);
    arena_open(&arena, &heap);
    arena_open(&scratch, &heap);
    r = (struct rollout){ .id = 1 };
    memory = (struct rollout_leader_state){ 0 };
    n_slots = n_processes = 0;
    now_s = 1;
    started = false;
    prng = (struct prng){ seed + 1 };
    CHECK(rollout_plan_decode(
        arena_format_span(&arena, "{\"seed\":\"%d\",\"changes\":[{\"key\":\"config/p/a\"}],%s}",
                          (int)seed, plan),
        &arena, &r.plan));
}

/* The first processes are of different ages. */
static void add(struct slot like, int hosts, int each)
{
    for (int i = 0; i < hosts * each; i++) {
        CHECK(n_slots < sizeof(slots) / sizeof(*slots));
        like.host = i / each;
        like.due_s = like.life_s ? now_s + (int64_t)prng_below(&prng, (uint64_t)like.life_s) : 0;
        slots[n_slots++] = like;
    }
}

static void start_process(struct slot *s)
{
    struct span labels;
    CHECK(n_processes < PROCESSES_MAX);
    CHECK(
        !rollout_parse_labels_header(arena_format_span(&arena, "%s; host=h%d; zone=%c",
                                                       s->application, s->host, "ab"[s->host % 2]),
                                     &arena, &labels));
    s->process = &processes[n_processes++];
    *s->process =
        (struct process){ { .client = span_text(s->application),
                            .host = rollout_get_label(labels, SPAN("host")),
                            .place = rollout_compute_client_bucket(&r.plan, labels, SPAN_NONE),
                            .flags = ROLLOUT_IS_UNIT | ROLLOUT_HAS_PROCESS | ROLLOUT_HAS_BOOT_ID,
                            .process = (uint32_t)n_processes },
                          now_s,
                          0 };
    s->reached_s = 0;
    s->due_s = s->life_s
                   ? now_s + s->life_s + (int64_t)prng_below(&prng, (uint64_t)s->life_s / 2 + 1)
                   : INT64_MAX;
}

static void end_process(struct slot *s, uint32_t flags, int pause_s)
{
    s->process->client.flags |= ROLLOUT_IS_GONE | ROLLOUT_HAS_LIFETIME | flags;
    s->process->ended_s = now_s;
    s->process = NULL;
    s->due_s = pause_s < 0 ? INT64_MAX : now_s + pause_s;
}

static void run_slot(struct slot *s)
{
    if (s->process && s->crash_s && s->reached_s && now_s >= s->reached_s + s->crash_s)
        end_process(s, s->crash, s->restart_s);
    if (s->process && now_s >= s->due_s)
        end_process(s, s->exit, s->pause_s);
    if (!s->process && now_s >= s->due_s)
        start_process(s);
    if (s->process && !s->reached_s &&
        rollout_first_wave_for_client(&r.state, s->process->client.place)) {
        s->process->client.flags |= ROLLOUT_DELIVERED | ROLLOUT_ACKED;
        s->reached_s = now_s;
    }
}

static void take_census(void)
{
    struct buf b;
    buf_open(&b, &heap);
    for (const struct process *p = processes; p < processes + n_processes; p++) {
        struct rollout_client c = p->client;
        c.gone_ms = p->ended_s ? (now_s - p->ended_s) * 1000 + 600 : 0;
        c.lifetime_ms = (p->ended_s - p->began_s) * 1000;
        if (c.flags & ROLLOUT_LEFT && p->ended_s * 1000 >= r.state.roster.grown_ms)
            c.flags |= ROLLOUT_LEFT_LATELY;
        rollout_encode_client_status(&c, &b);
    }
    census = (struct rollout_census){ 0 };
    CHECK(rollout_census_add_encoded_clients(&census, arena_take(&scratch, &b), &scratch));
    rollout_census_sort_and_dedup(&census, &scratch);
}

static enum rollout_phase run_for(int seconds)
{
    for (; seconds > 0 && r.state.phase < ROLLOUT_DONE; seconds--) {
        struct rollout_state next;
        now_s++;
        for (size_t i = 0; i < n_slots; i++)
            run_slot(&slots[i]);
        if (!started)
            continue;
        arena_reset(&scratch);
        take_census();
        struct rollout_inputs inputs = { .census = &census,
                                         .now_ms = now_s * 1000,
                                         .wall_ms = now_s * 1000 };
        if (rollout_compute_next_state(&r, &memory, &inputs, &scratch, &next))
            CHECK(rollout_state_decode(arena_copy(&arena, rollout_state_encode(&next, &scratch)),
                                       &arena, &r.state));
    }
    return r.state.phase;
}

static enum rollout_phase roll_out(int seconds)
{
    started = true;
    return run_for(seconds);
}

static int count_reached(const char *application)
{
    int n = 0;
    for (size_t i = 0; i < n_slots; i++)
        n += strcmp(slots[i].application, application) == 0 && slots[i].reached_s;
    return n;
}

static bool says(const char *part)
{
    return strstr(arena_text(&arena, r.state.why), part) != NULL;
}

/* ---- applications ---- */

TEST(rollout_a_wave_has_its_size_in_each_application)
{
    for (uint64_t seed = 1; seed <= 20; seed++) {
        setup(WAVES, seed);
        add((struct slot){ .application = "web" }, 10, 1);
        add((struct slot){ .application = "worker" }, 3, 1);
        add((struct slot){ .application = "cron" }, 1, 1);
        roll_out(10);
        EXPECT(count_reached("web") == 1 && count_reached("worker") == 1 &&
               count_reached("cron") == 1);
        EXPECT(run_for(60) == ROLLOUT_GOING && r.state.n_waves == 2);
        EXPECT(count_reached("web") == 5 && count_reached("worker") == 2);
    }
}

TEST(rollout_a_plan_by_host_counts_the_hosts_of_all_applications)
{
    setup(WAVES ",\"by\":[\"host\"]", 1);
    add((struct slot){ .application = "web" }, 10, 1);
    add((struct slot){ .application = "worker" }, 10, 1);
    roll_out(10);
    EXPECT(count_reached("web") == 1 && r.state.units == 1);
}

TEST(rollout_many_small_applications_do_not_shrink_a_percentage)
{
    setup("\"waves\":[{\"percent\":50},{}]", 1);
    add((struct slot){ .application = "large" }, 500, 1);
    for (int i = 0; i < 100; i++)
        add((struct slot){ .application = arena_format(&arena, "small%d", i) }, 2, 1);
    roll_out(3);
    EXPECT(count_reached("large") >= 240 && count_reached("large") <= 290);
    for (int i = 0; i < 100; i++)
        EXPECT(count_reached(arena_format(&arena, "small%d", i)) >= 1);
}

TEST(rollout_other_applications_do_not_hide_a_crash)
{
    for (uint64_t seed = 1; seed <= 10; seed++) {
        setup(WAVES, seed);
        add(
            (struct slot){
                .application = "fragile", .crash_s = 2, .crash = ANNOUNCED, .restart_s = -1 },
            4, 1);
        for (int i = 0; i < 8; i++)
            add((struct slot){ .application = arena_format(&arena, "other%d", i) }, 3, 1);
        add((struct slot){ .application = "job", .life_s = 4, .exit = DONE }, 5, 1);
        EXPECT(roll_out(300) == ROLLOUT_UNDONE && r.state.n_waves == 1 && says("fragile"));
        EXPECT(count_reached("fragile") == 2);
    }
}

TEST(rollout_applications_with_one_host_are_judged_together)
{
    setup(WAVES, 1);
    for (int i = 0; i < 4; i++)
        add((struct slot){ .application = arena_format(&arena, "a%d", i),
                           .crash_s = 2,
                           .crash = ANNOUNCED,
                           .restart_s = -1 },
            1, 1);
    EXPECT(roll_out(300) == ROLLOUT_UNDONE);
}

/* ---- habits ---- */

TEST(rollout_recycled_workers_pass)
{
    static const int lives_s[] = { 10, 45, 200 };
    for (uint64_t seed = 0; seed < 12; seed++) {
        int life_s = lives_s[seed % 3];
        setup(WAVES, seed);
        add((struct slot){ .application = "web",
                           .life_s = life_s,
                           .exit = seed % 2 ? ANNOUNCED : 0 },
            seed < 6 ? 1 : 4, 3);
        run_for(4 * life_s);
        EXPECT(roll_out(200) == ROLLOUT_DONE);
    }
}

TEST(rollout_a_crash_loop_among_recycled_workers_is_found)
{
    for (uint64_t seed = 0; seed < 8; seed++) {
        setup(WAVES, seed);
        add((struct slot){ .application = "web",
                           .life_s = 40,
                           .exit = ANNOUNCED,
                           .crash_s = 3,
                           .crash = seed % 2 ? ANNOUNCED : 0,
                           .restart_s = (int)seed },
            4, 2);
        run_for(200);
        EXPECT(roll_out(200) == ROLLOUT_UNDONE && r.state.n_waves == 1 && says("crash loop"));
    }
}

TEST(rollout_recycling_does_not_excuse_a_lost_connection)
{
    setup(WAVES, 1);
    add((struct slot){ .application = "web", .life_s = 20, .exit = ANNOUNCED, .crash_s = 18 }, 4,
        1);
    run_for(100);
    EXPECT(roll_out(200) == ROLLOUT_UNDONE && r.state.n_waves == 1);
}

TEST(rollout_short_jobs_pass)
{
    for (uint64_t seed = 0; seed < 16; seed++) {
        bool says_so = seed % 2;
        setup(WAVES, seed);
        add((struct slot){ .application = "job",
                           .life_s = 3,
                           .pause_s = seed % 4 < 2 ? 2 : 70,
                           .exit = says_so ? DONE : ANNOUNCED },
            3, 1);
        add((struct slot){ .application = "web" }, seed < 8 ? 0 : 3, 1);
        run_for(says_so ? 0 : 200);
        EXPECT(roll_out(700) == ROLLOUT_DONE);
    }
}

TEST(rollout_a_deployment_or_a_scale_down_makes_no_habit)
{
    for (int pause_s = -1; pause_s <= 0; pause_s++) {
        setup(WAVES, 1);
        add(
            (struct slot){
                .application = "web", .crash_s = 2, .crash = ANNOUNCED, .restart_s = -1 },
            12, 1);
        run_for(60);
        for (size_t i = 0; i < (pause_s ? 9 : 12); i++) {
            end_process(&slots[i], ANNOUNCED, pause_s);
            run_for(2);
        }
        run_for(60);
        EXPECT(roll_out(300) == ROLLOUT_UNDONE && count_reached("web") == 2);
    }
}

/* ---- scale-downs ---- */

/* Each pair of four hosts is removed at each stage of the rollout. */
TEST(rollout_halving_a_fleet_rolls_nothing_back)
{
    int done = 0, runs = 0;
    for (int after_s = 5; after_s < 180; after_s += 30)
        for (size_t a = 0; a < 4; a++)
            for (size_t b = 0; b < a; b++, runs++) {
                setup(WAVES, 1);
                add((struct slot){ .application = "web" }, 4, 1);
                roll_out(after_s);
                end_process(&slots[a], ANNOUNCED, -1);
                end_process(&slots[b], ANNOUNCED, -1);
                EXPECT(run_for(400) != ROLLOUT_UNDONE);
                done += r.state.phase == ROLLOUT_DONE;
            }
    EXPECT(done >= runs - 2);
}

TEST(rollout_a_drained_zone_holds)
{
    setup("\"waves\":[{\"where\":{\"zone\":\"a\"}},{\"where\":{\"zone\":\"b\"}},{}],\"bake_s\":60",
          1);
    add((struct slot){ .application = "web" }, 40, 1);
    roll_out(80);
    for (size_t i = 1; i < 40; i += 2)
        end_process(&slots[i], ANNOUNCED, -1);
    EXPECT(run_for(400) == ROLLOUT_HELD && says("20 of 20"));
}

TEST(rollout_a_scale_down_without_goodbyes_holds)
{
    for (size_t others = 0; others < 2; others++) {
        size_t canary = 0;
        setup(WAVES, 1);
        add((struct slot){ .application = "web" }, 4, 1);
        roll_out(10);
        while (!slots[canary].reached_s)
            canary++;
        for (size_t i = 0; i <= others; i++)
            end_process(&slots[(canary + i) % 4], 0, -1);
        EXPECT(run_for(400) == (others ? ROLLOUT_HELD : ROLLOUT_UNDONE));
    }
}
