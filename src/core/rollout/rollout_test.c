/* Tests the rollout engine: labels, waves, gates, time windows and mixed flag definitions. */
#include "base/format.h"
#include "base/test.h"
#include "core/flagset/flagset.h"
#include "core/rollout/rollout_int.h"

static struct alloc heap;
static struct arena arena;
static struct rollout r;
static struct rollout_leader_state memory;
static struct rollout_census census;
static struct rollout_inputs facts;

#define MONDAY_MS (INT64_C(4) * 24 * 3600 * 1000)
#define HOUR_MS INT64_C(3600000)

static struct span labels(const char *header)
{
    struct span out;
    return rollout_parse_labels_header(span_text(header), &arena, &out) ? SPAN_NONE : out;
}

/* Sets up a rollout with `units` client groups. `members` holds extra JSON fields for its plan. */
static void setup(const char *members, int units)
{
    struct buf b;
    if (arena.alloc)
        arena_close(&arena);
    alloc_heap(&heap);
    arena_open(&arena, &heap);
    r = (struct rollout){ .id = 1 };
    memory = (struct rollout_leader_state){ 0 };
    census = (struct rollout_census){ 0 };
    facts = (struct rollout_inputs){ .census = &census, .now_ms = 1, .wall_ms = MONDAY_MS };
    const char *text =
        arena_format(&arena, "{\"seed\":\"s\",\"changes\":[{\"key\":\"config/p/a\"}],%s}", members);
    CHECK(rollout_plan_decode(span_text(text), &arena, &r.plan));
    buf_open(&b, &heap);
    for (int i = 0; i < units; i++) {
        struct span who = labels(arena_format(&arena, "shop; host=h%d", i));
        struct rollout_client c = { .client = SPAN("shop"),
                                    .host = rollout_get_label(who, SPAN("host")),
                                    .place = rollout_compute_client_bucket(&r.plan, who, SPAN_NONE),
                                    .flags = ROLLOUT_IS_UNIT | ROLLOUT_HAS_BOOT_ID };
        rollout_encode_client_status(&c, &b);
    }
    CHECK(rollout_census_add_encoded_clients(&census, arena_take(&arena, &b), &arena));
    rollout_census_sort_and_dedup(&census, &arena);
}

/* Advances time, runs the engine, and makes every reached client acknowledge. */
static enum rollout_phase step(int64_t ms)
{
    struct rollout_state next;
    facts.now_ms += ms;
    facts.wall_ms += ms;
    if (rollout_compute_next_state(&r, &memory, &facts, &arena, &next))
        CHECK(rollout_state_decode(rollout_state_encode(&next, &arena), &arena, &r.state));
    for (size_t i = 0; i < census.n; i++)
        if (rollout_first_wave_for_client(&r.state, census.clients[i].place) &&
            census.clients[i].flags && !(census.clients[i].flags & ROLLOUT_NEEDS_RESTART))
            census.clients[i].flags |= ROLLOUT_DELIVERED | ROLLOUT_ACKED;
    return r.state.phase;
}

#define HALF "\"waves\":[{\"percent\":50},{}]"

TEST(rollout_labels_and_their_hash)
{
    setup(HALF, 0);
    struct span who = labels(" bill%20ing ;Zone = a;; restarts; host=n3; host=other;");
    EXPECT(span_is(rollout_get_label(who, SPAN("zone")), "a"));
    EXPECT(span_is(rollout_get_label(who, SPAN("restarts")), "true"));
    EXPECT(rollout_compute_client_bucket(&r.plan, who, SPAN_NONE).bucket ==
           flag_murmur3(SPAN("sbill ing/n3"), 0));
    EXPECT(!labels("").len && !labels("zone=a").len && !labels("a; b=%f").len);
    EXPECT(!labels("a; b=%ff").len && !labels(arena_format(&arena, "a; b=%0129d", 0)).len);
    EXPECT(!labels(arena_format(&arena, "a;%2048s", "")).len);
    const char *many = "a";
    for (int i = 1; i <= ROLLOUT_LABELS_MAX; i++) {
        EXPECT(labels(many).len);
        many = arena_format(&arena, "%s;l%d", many, i);
    }
    EXPECT(!labels(many).len);
}

TEST(rollout_next_outlasts_a_pause)
{
    const enum rollout_verb verbs[] = { ROLLOUT_NEXT, ROLLOUT_PAUSE, ROLLOUT_RESUME };
    setup("\"bake_s\":3600," HALF, 4);
    step(1);
    for (size_t i = 0; i < 3; i++) {
        struct rollout_state next;
        EXPECT(!rollout_apply_command(&r, verbs[i], (struct rollout_event){ .at_ms = 1 }, &next));
        r.state = next;
        if (verbs[i] != ROLLOUT_NEXT)
            step(1);
        EXPECT(r.state.n_waves == (verbs[i] == ROLLOUT_RESUME ? 2 : 1));
    }
}

TEST(rollout_percentages_are_counted)
{
    for (int units = 1; units < 60; units++) {
        setup("\"waves\":[{\"percent\":10},{}]", units);
        step(1);
        EXPECT(rollout_count_client_groups_by_status(&r.state, &census).in == (units + 9) / 10);
    }
}

TEST(rollout_a_wave_grows_until_somebody_acknowledges)
{
    setup("\"waves\":[{\"count\":1},{}]", 5);
    census.clients[0].flags |= ROLLOUT_IS_SILENT;
    step(1);
    EXPECT(r.state.units == 2);
}

/* Takes 1,000 clients that the rollout does not know about, with evenly spread hashes, and returns
 * how many of them get the new values. */
static int count_other_readers(void)
{
    int n = 0;
    for (uint32_t i = 1; i <= 1000; i++) {
        struct rollout_client_bucket place = { i * (UINT32_MAX / 1000), UINT64_MAX };
        n += rollout_first_wave_for_client(&r.state, place) > 0;
    }
    return n;
}

#define STAGES "\"waves\":[{\"count\":1},{\"percent\":10},{}],\"bake_s\":0"

TEST(rollout_a_single_counted_unit_does_not_size_the_wave_of_other_readers)
{
    for (uint32_t i = 0; i < 16; i++) {
        setup(STAGES, 1);
        census.clients[0].place.bucket = i << 28;
        step(1);
        EXPECT(r.state.units == 1 && count_other_readers() == 0);
        step(1);
        EXPECT(r.state.n_waves == 2 && count_other_readers() == 100);
    }
}

TEST(rollout_a_wave_skips_the_silent_units_before_its_subscriber)
{
    setup(STAGES, 100);
    for (size_t i = 0; i < 99; i++)
        census.clients[i].flags |= ROLLOUT_IS_SILENT;
    step(1);
    EXPECT(r.state.units == 2);
    step(1);
    EXPECT(r.state.units == 11 && count_other_readers() <= 100);
}

TEST(rollout_a_count_can_exceed_the_room_for_picks)
{
    setup("\"waves\":[{\"count\":300},{}]", 400);
    step(1);
    EXPECT(r.state.units == 300);
}

TEST(rollout_a_refill_finds_a_new_unit_below_the_bound)
{
    setup("\"waves\":[{\"count\":1},{}]", 2);
    census.clients[0].flags = 0;
    step(1);
    census.clients[0].flags = ROLLOUT_IS_UNIT;
    census.clients[1].flags = ROLLOUT_IS_UNIT | ROLLOUT_IS_GONE | ROLLOUT_LEFT;
    for (int i = 0; i < 3; i++)
        step(ROLLOUT_RECONNECT_MS);
    EXPECT(r.state.n_waves == 1 && census.clients[0].flags & ROLLOUT_DELIVERED);
    EXPECT(count_other_readers() == 0);
}

TEST(rollout_a_refill_obeys_the_limit_on_restarts)
{
    setup("\"waves\":[{\"count\":8},{}]", 9);
    for (size_t i = 0; i < 8; i++)
        census.clients[i].flags = 0;
    step(1);
    for (size_t i = 0; i < 8; i++)
        census.clients[i].flags = ROLLOUT_IS_UNIT | ROLLOUT_RESTARTS;
    census.clients[8].flags = ROLLOUT_IS_UNIT | ROLLOUT_IS_GONE | ROLLOUT_LEFT;
    for (int i = 0; i < 3 && !(census.clients[0].flags & ROLLOUT_DELIVERED); i++)
        step(ROLLOUT_RECONNECT_MS);
    EXPECT(r.state.n_waves == 1 &&
           rollout_count_client_groups_by_status(&r.state, &census).in == 2);
    for (int i = 0; i < 20 && r.state.phase != ROLLOUT_DONE; i++)
        step(r.plan.bake_s * 1000);
    EXPECT(r.state.phase == ROLLOUT_DONE);
}

TEST(rollout_hours)
{
    struct span night = SPAN("Sun,tue-wed 22:00-02:00");
    EXPECT(rollout_time_is_within_allowed_hours(night, MONDAY_MS + HOUR_MS));
    EXPECT(!rollout_time_is_within_allowed_hours(night, MONDAY_MS + 23 * HOUR_MS));
    EXPECT(rollout_time_is_within_allowed_hours(night, MONDAY_MS + 47 * HOUR_MS));
    EXPECT(!rollout_time_window_is_valid(SPAN("mon 8-9")) &&
           !rollout_time_window_is_valid(SPAN("08:00-25:00")));
    setup(HALF ",\"hours\":\"mon-fri 08:00-15:00\"", 2);
    EXPECT(step(HOUR_MS) == ROLLOUT_WAITING && step(7 * HOUR_MS) == ROLLOUT_GOING);
    step(1);
    EXPECT(step(7 * HOUR_MS) == ROLLOUT_WAITING && r.state.n_waves == 1);
    census.clients[0].flags |= ROLLOUT_FAILED;
    EXPECT(step(1) == ROLLOUT_UNDONE);
}

TEST(rollout_units_that_go_are_compared_with_the_others)
{
    for (int also_others = 0; also_others < 2; also_others++) {
        setup(HALF, 10);
        step(1);
        census.clients[0].flags |= ROLLOUT_IS_GONE;
        census.clients[9].flags |= also_others ? ROLLOUT_IS_GONE : 0;
        EXPECT(step(1) == ROLLOUT_GOING && step(59000) == ROLLOUT_HELD);
        EXPECT(step(1000) == (also_others ? ROLLOUT_GOING : ROLLOUT_UNDONE));
    }
}

TEST(rollout_some_errors_may_be_allowed)
{
    setup(HALF ",\"errors_max\":1", 10);
    step(1);
    census.clients[0].flags |= ROLLOUT_FAILED;
    EXPECT(step(1) == ROLLOUT_GOING && step(300000) == ROLLOUT_GOING && r.state.n_waves == 2);
    census.clients[9].flags |= ROLLOUT_FAILED;
    EXPECT(step(1) == ROLLOUT_UNDONE);
}

TEST(rollout_a_reporter_survives_the_census_whatever_its_error)
{
    static const size_t lengths[] = { 0, 1, ROLLOUT_LABEL_MAX, 512 };
    char text[512];
    memset(text, ':', sizeof(text));
    setup(HALF ",\"reporters\":[\"ann\",\"app-*\"]", 0);
    EXPECT(rollout_accepts_reports_from(&r.plan, SPAN("ann")) &&
           rollout_accepts_reports_from(&r.plan, SPAN("app-")));
    EXPECT(!rollout_accepts_reports_from(&r.plan, SPAN("anna")) &&
           !rollout_accepts_reports_from(&r.plan, SPAN("app")));
    EXPECT(!rollout_accepts_reports_from(&r.plan, SPAN_NONE));
    for (size_t i = 0; i < 3 * 3; i++) {
        struct rollout_client c = { .user = span_of(text, lengths[i / 3]),
                                    .error = span_of(text, lengths[1 + i % 3]),
                                    .flags = ROLLOUT_FAILED | ROLLOUT_HEALTH_UNKNOWN };
        struct buf b;
        buf_open(&b, &heap);
        rollout_encode_client_status(&c, &b);
        EXPECT(rollout_census_add_encoded_clients(&census, buf_all(&b), &arena));
        buf_close(&b);
        const struct rollout_client *got = &census.clients[census.n - 1];
        EXPECT(span_equal(got->user, c.user) && got->flags == c.flags);
        EXPECT(got->error.len == c.error.len || (c.error.len == 512 && got->error.len > 300));
    }
}

static enum rollout_phase report_gate_result(enum rollout_verdict verdict)
{
    rollout_gate_record_result(&r, &memory, 0, facts.now_ms,
                               rollout_make_gate_result(verdict, "so"));
    return step(1);
}

TEST(rollout_a_query_breaks_when_it_is_outside_twice_in_a_row)
{
    setup(HALF ",\"gates\":[{\"query\":\"q\",\"max\":1}]", 2);
    step(1);
    EXPECT(report_gate_result(ROLLOUT_GOOD) == ROLLOUT_GOING && step(1) == ROLLOUT_GOING);
    for (int i = 0; i < ROLLOUT_LOG_MAX; i++)
        EXPECT(report_gate_result(ROLLOUT_BREAKS) == ROLLOUT_HELD &&
               report_gate_result(ROLLOUT_GOOD) == ROLLOUT_GOING);
    EXPECT(r.state.n_log == ROLLOUT_LOG_MAX && span_is(r.state.log[0].what, "wave"));
    step(300000);
    EXPECT(r.state.n_waves == 1); /* no new wave: the gate must pass again after the bake time */
    EXPECT(report_gate_result(ROLLOUT_BREAKS) == ROLLOUT_HELD &&
           report_gate_result(ROLLOUT_BREAKS) == ROLLOUT_UNDONE);
}

TEST(rollout_is_undone_after_a_week_on_hold)
{
    setup(HALF ",\"gates\":[{\"person\":1}]", 2);
    EXPECT(step(1) == ROLLOUT_HELD && step(ROLLOUT_ABANDONED_MS - 1) == ROLLOUT_HELD);
    EXPECT(step(1) == ROLLOUT_UNDONE);
}

TEST(rollout_the_reason_of_a_hold_follows_its_gate)
{
    setup(HALF, 2);
    step(1);
    census.silent = SPAN("n0");
    EXPECT(step(1) == ROLLOUT_HELD);
    struct rollout_state first = r.state;
    census.silent = SPAN("n1");
    EXPECT(step(1) == ROLLOUT_HELD && r.state.n_log == first.n_log);
    step(ROLLOUT_REASON_INTERVAL_MS);
    EXPECT(span_is(r.state.why, "clients: member n1 does not report its clients"));
    step(ROLLOUT_REASON_INTERVAL_MS);
    EXPECT(r.state.n_log == first.n_log + 1 && r.state.since_ms == first.since_ms);
}

TEST(rollout_hosts_stay_inside_the_string_of_a_query)
{
    struct buf b;
    size_t bars = 0;
    setup(HALF, 300);
    census.clients[0].host = SPAN("a.b\"}\\|\xc3\xa4");
    census.clients[0].flags |= ROLLOUT_DELIVERED;
    buf_open(&b, &heap);
    bool filled = rollout_promql_expand_hosts(SPAN("$in $index $out"), &census, &b);
    struct span query = arena_take(&arena, &b);
    EXPECT(filled && span_starts(query, SPAN("(a[.]b.....) $index (h")));
    for (size_t i = 0; i < query.len; i++)
        bars += query.data[i] == '|';
    EXPECT(bars == ROLLOUT_HOSTS_MAX - 1);
}

static struct span variant_of(struct span definition, int user)
{
    static _Alignas(16) char scratch[FLAG_SCRATCH_BYTES];
    char why[FLAG_WHY_MAX];
    const struct flag *flag;
    struct fval values;
    struct flag_result result;
    const char *context = arena_format(&arena, "{\"targetingKey\":\"u%d\",\"n\":%d}", user, user);
    CHECK(flag_compile(SPAN("f"), definition, NULL, &arena, &flag, why) == ERR_OK);
    CHECK(fval_read(span_text(context), &arena, &values, why) == ERR_OK);
    flag_evaluate(flag, &(struct flag_context){ .values = &values, .scratch = scratch }, &result);
    return result.reason == FLAG_FAILED ? SPAN("failed") : result.variant;
}

/* A mixed flag combines an old and a new flag definition. This test builds one from each pair of
 * definitions. It must evaluate like the new definition for users in the rollout, and like the old
 * one for all others. */
TEST(rollout_a_mixed_flag_is_one_side_for_each_user)
{
#define ON_OFF "\"variants\":{\"on\":true,\"off\":false}"
    static const char *const flags[] = {
        "{\"enabled\":true}",
        "{\"enabled\":false}",
        "{\"variants\":{\"u1\":true,\"u2\":true,\"u3\":true},\"defaultVariant\":\"u1\"}",
        "{" ON_OFF ",\"defaultVariant\":\"on\",\"targeting\":{\"var\":\"targetingKey\"}}",
        "{" ON_OFF ",\"defaultVariant\":\"on\",\"targeting\":{\"var\":\"absent\"}}",
        "{\"percentage\":30,\"target_users\":[\"u3\"]}",
        "{\"percentage\":60,\"defaultVariant\":null}",
        "{\"percentage\":50,\"variants\":{\"on\":true}}",
        "{\"percentage\":90,\"schedule\":{\"from\":\"2030-01-31T12:00:00Z\"}}",
        "{" ON_OFF ",\"defaultVariant\":\"on\",\"state\":\"DISABLED\"}",
        "{" ON_OFF ",\"defaultVariant\":\"on\",\"targeting\":{\"if\":[{\"var\":\"n\"},\"off\"]}}",
        "{\"variants\":{\"true\":true,\"false\":false},\"defaultVariant\":\"true\","
        "\"targeting\":{\"<\":[{\"var\":\"n\"},5]}}",
    };
    enum { FLAGS = sizeof(flags) / sizeof(*flags) };
    for (int pair = 0; pair < FLAGS * FLAGS; pair++) {
        struct span sides[2] = { span_text(flags[pair / FLAGS]), span_text(flags[pair % FLAGS]) },
                    mix;
        setup("\"waves\":[{\"percent\":50,\"flags\":true},{\"flags\":true}]", 0);
        step(1);
        EXPECT(!rollout_build_percentage_split_flag(&r.plan, &r.state, sides[0], sides[1], &arena,
                                                    &mix));
        for (int user = 0; user < 16; user++) {
            bool in = flag_murmur3(arena_format_span(&arena, "su%d", user), 0) < 1U << 31;
            EXPECT(span_equal(variant_of(mix, user), variant_of(sides[in], user)));
        }
    }
}

static void setup_roster(const char *members, int units)
{
    setup(members, units);
    step(1);
}

static void replace_process(size_t i)
{
    census.clients[i].process++;
    step(1000);
}

TEST(rollout_restarts_far_apart_are_no_crash_loop)
{
    setup_roster(HALF ",\"bake_s\":86400", 2);
    for (int i = 0; i < 5; i++) {
        step(ROLLOUT_CRASH_LOOP_MS);
        replace_process(0);
    }
    EXPECT(r.state.phase == ROLLOUT_GOING && r.state.roster.restarts == 5);
    replace_process(0);
    replace_process(0);
    EXPECT(r.state.phase == ROLLOUT_UNDONE && r.state.roster.n == 1);
}

TEST(rollout_the_shutdown_of_a_critical_unit_is_a_loss)
{
    for (int critical = 0; critical < 2; critical++) {
        setup_roster(HALF, 4);
        census.clients[0].flags |= critical ? ROLLOUT_CRITICAL : 0;
        step(1);
        census.clients[0].flags = ROLLOUT_IS_UNIT | ROLLOUT_IS_GONE | ROLLOUT_LEFT;
        step(1);
        EXPECT(step(61000) == (critical ? ROLLOUT_UNDONE : ROLLOUT_GOING));
    }
}

TEST(rollout_a_disconnection_is_no_restart)
{
    for (uint32_t has_id = 0; has_id < 2; has_id++) {
        setup_roster(HALF, 2);
        census.clients[0].flags = ROLLOUT_IS_UNIT | ROLLOUT_IS_GONE | has_id * ROLLOUT_HAS_BOOT_ID;
        census.clients[0].gone_ms = 900;
        step(1000);
        step(1000);
        census.clients[0].flags &= ~(uint32_t)ROLLOUT_IS_GONE;
        step(1000);
        EXPECT(r.state.roster.disconnects == 1 && !r.state.roster.restarts);
    }
}

TEST(rollout_a_full_roster_prefers_the_newest_wave)
{
    setup_roster(HALF ",\"bake_s\":1", 2 * ROLLOUT_ROSTER_MAX);
    EXPECT(!r.state.roster.partial);
    step(1);
    step(1000);
    EXPECT(r.state.n_waves == 2 && r.state.roster.partial);
    EXPECT(rollout_find_tracked_process(&r.state.roster, &census.clients[census.n - 1]));
    for (size_t i = 0; i < 100; i++)
        census.clients[i].flags |= ROLLOUT_IS_GONE;
    step(1);
    EXPECT(step(60000) == ROLLOUT_UNDONE);
}

TEST(rollout_a_process_that_several_members_know_is_listed_once)
{
    static const uint32_t records[] = { ROLLOUT_POLLS | ROLLOUT_IS_SILENT, ROLLOUT_POLLS,
                                        ROLLOUT_POLLS | ROLLOUT_ACKED, ROLLOUT_IS_GONE, 0 };
    for (size_t a = 0; a < 5; a++)
        for (size_t b = 0; b < 5; b++) {
            setup(HALF, 2);
            census.clients[1] = census.clients[0];
            census.clients[0].flags = records[a] | ROLLOUT_HAS_PROCESS;
            census.clients[1].flags = records[b] | ROLLOUT_HAS_PROCESS;
            rollout_census_sort_and_dedup(&census, &arena);
            EXPECT(census.n == (a == b && a >= 3 ? 2U : 1U));
            EXPECT(census.clients[0].flags == (records[a > b ? a : b] | ROLLOUT_HAS_PROCESS));
        }
}

TEST(rollout_a_wave_of_departed_pollers_grows_unless_they_read_the_values)
{
    for (uint32_t read = 0; read < 2; read++) {
        setup_roster("\"waves\":[{\"count\":1},{}],\"bake_s\":600", 4);
        r.state.roster.n = 0;
        for (size_t i = 0; i < census.n; i++)
            census.clients[i].flags = ROLLOUT_IS_UNIT | ROLLOUT_POLLS;
        census.clients[0].flags |= ROLLOUT_IS_SILENT | read * ROLLOUT_HAS_READ;
        census.clients[1].flags |= ROLLOUT_IS_SILENT;
        census.silent = SPAN("n2");
        EXPECT(step(1) == ROLLOUT_HELD &&
               rollout_count_client_groups_by_status(&r.state, &census).in == 1);
        census.silent = SPAN_NONE;
        EXPECT(step(1) == (read ? ROLLOUT_HELD : ROLLOUT_GOING));
        EXPECT(r.state.n_waves == 1 &&
               rollout_count_client_groups_by_status(&r.state, &census).in == (read ? 1 : 2));
    }
}

TEST(rollout_an_empty_wave_without_bake_time_is_refilled_under_a_hook)
{
    setup("\"waves\":[{\"count\":1},{}],\"bake_s\":0,\"gates\":[{\"hook\":\"h\"}]", 3);
    for (int i = 0; i < 30 && !(census.clients[1].flags & ROLLOUT_DELIVERED); i++) {
        if (r.state.n_waves)
            census.clients[0].flags = ROLLOUT_IS_UNIT | ROLLOUT_IS_GONE | ROLLOUT_LEFT;
        step(1000);
        rollout_gate_record_result(&r, &memory, 0, facts.now_ms,
                                   (struct rollout_gate_result){ .verdict = ROLLOUT_GOOD });
    }
    EXPECT(r.state.n_waves == 1 &&
           rollout_first_wave_for_client(&r.state, census.clients[1].place));
}

/* Starts a rollout with a single wave, and connects its last client only after the wave has begun.
 * Returns that client. */
static struct rollout_client *join_later(uint32_t flags)
{
    setup("\"waves\":[{}],\"bake_s\":86400", 3);
    census.n--;
    step(1);
    census.clients[census.n++].flags |= flags;
    step(1);
    return &census.clients[census.n - 1];
}

TEST(rollout_a_later_process_is_missed_only_if_it_was_healthy)
{
    for (uint32_t healthy = 0; healthy < 2; healthy++) {
        join_later(healthy * ROLLOUT_HEALTHY)->flags |= ROLLOUT_IS_GONE;
        step(1);
        EXPECT(step(61000) == (healthy ? ROLLOUT_UNDONE : ROLLOUT_GOING));
    }
}

TEST(rollout_a_repeated_passive_job_is_no_crash_loop)
{
    for (uint32_t passive = 0; passive < 2; passive++) {
        join_later(passive * ROLLOUT_IS_SILENT);
        for (int i = 0; i < ROLLOUT_CRASH_LOOP_RESTARTS; i++)
            replace_process(census.n - 1);
        EXPECT(r.state.phase == (passive ? ROLLOUT_GOING : ROLLOUT_UNDONE));
    }
}

/* Rebuilds the report of a non-home region with empty leader state, as after a leader change in
 * that region. */
static void report_again(struct rollout_region_report *own)
{
    struct rollout_leader_state fresh = { 0 };
    struct span text = rollout_build_region_report(&r, own, &fresh, &facts, &arena);
    const struct jdoc *o = rollout_parse_json_object(text, &arena);
    *own = (struct rollout_region_report){
        .revision = 1,
        .wave = rollout_get_json_number_field(o, "wave"),
        .bound = rollout_get_json_number_field(o, "bound"),
        .verdict = jdoc_get_bool(o, "stop") ? ROLLOUT_BREAKS : ROLLOUT_GOOD,
        .why = jdoc_get_text(o, "why"),
        .roster = rollout_read_tracked_processes_json(o, &arena),
    };
    if (span_is(jdoc_get_text(o, "verdict"), "holds"))
        own->verdict = ROLLOUT_HOLDS;
}

TEST(rollout_restarts_in_another_region_bake_again_and_roll_back)
{
    struct rollout_region_report own = { 0 };
    setup_roster(HALF ",\"bake_s\":60", 2);
    report_again(&own);
    facts.regions = &own;
    facts.n_regions = 1;
    for (uint32_t restarts = 1; restarts <= ROLLOUT_CRASH_LOOP_RESTARTS; restarts++) {
        step(1);
        EXPECT(step(50000) == ROLLOUT_GOING && r.state.n_waves == 1);
        census.clients[0].process = restarts; /* only the other region sees this process */
        report_again(&own);
        census.clients[0].process = 0;
        EXPECT(own.roster.restarts == restarts && !r.state.roster.restarts);
    }
    EXPECT(own.verdict == ROLLOUT_BREAKS && step(1) == ROLLOUT_UNDONE);
}

/* ---- exits soon after the new values arrived ---- */

#define DEFAULT_WAVES "\"waves\":[{\"count\":1},{\"percent\":10},{\"percent\":50},{}],\"bake_s\":30"

static void shut_down(size_t from, size_t to)
{
    for (size_t i = from; i < to; i++)
        census.clients[i].flags |= ROLLOUT_IS_GONE | ROLLOUT_LEFT | ROLLOUT_LEFT_LATELY;
}

static void start_again(size_t i)
{
    census.clients[i].flags = ROLLOUT_IS_UNIT | ROLLOUT_HAS_BOOT_ID;
    census.clients[i].process++;
}

static enum rollout_phase run_for(int seconds)
{
    for (int i = 0; i < seconds && r.state.phase < ROLLOUT_DONE; i++)
        step(1000);
    return r.state.phase;
}

static void run_to_wave(size_t wave)
{
    while (r.state.n_waves < wave)
        CHECK(step(1000) == ROLLOUT_GOING);
}

static size_t count_reached(void)
{
    size_t n = 0;
    for (size_t i = 0; i < census.n; i++)
        n += rollout_first_wave_for_client(&r.state, census.clients[i].place) > 0;
    return n;
}

static bool says(struct span why, const char *part)
{
    return strstr(arena_text(&arena, why), part) != NULL;
}

/* Each process shuts down `life` seconds after it got the new values. It is started again after
 * `delay` seconds, which grow by `growth` each time, or never if `delay` is negative. */
static void run_crashing(int life, int delay, int growth)
{
    int age[20] = { 0 }, down[20] = { 0 }, crashes[20] = { 0 };
    for (int second = 0; second < 600 && r.state.phase < ROLLOUT_DONE; second++) {
        for (size_t i = 0; i < census.n; i++) {
            uint32_t flags = census.clients[i].flags;
            if (flags & ROLLOUT_IS_GONE && delay >= 0 && down[i]++ >= delay + growth * crashes[i]) {
                start_again(i);
                age[i] = down[i] = 0;
                crashes[i]++;
            } else if (flags & ROLLOUT_DELIVERED && age[i]++ >= life) {
                shut_down(i, i + 1);
            }
        }
        step(1000);
    }
}

TEST(rollout_a_value_that_ends_its_programs_reaches_two_units)
{
    static const int supervisors[][2] = { { -1, 0 }, { 0, 0 }, { 0, 10 }, { 12, 20 }, { 45, 45 } };
    for (int units = 2; units <= 20; units += 3)
        for (int life = 0; life <= 20; life += 10)
            for (size_t i = 0; i < sizeof(supervisors) / sizeof(*supervisors); i++) {
                setup_roster(DEFAULT_WAVES, units);
                run_crashing(life, supervisors[i][0], supervisors[i][1]);
                EXPECT(r.state.phase == ROLLOUT_UNDONE && r.state.n_waves == 1);
                EXPECT(count_reached() <= 2);
                EXPECT(says(r.state.why, "ended soon") || says(r.state.why, "crash loop"));
            }
}

TEST(rollout_a_crash_loop_between_censuses_is_counted)
{
    setup_roster(DEFAULT_WAVES, 6);
    step(1000);
    shut_down(0, 1);
    census.clients[0].gone_ms = 500;
    step(1000);
    EXPECT(r.state.roster.restarts == 0);
    census.clients[0].process++;
    step(1000);
    census.clients[0].gone_ms = 1500;
    step(1000);
    EXPECT(r.state.phase == ROLLOUT_GOING && r.state.roster.restarts == 1);
    for (int i = 0; i < 2; i++) {
        census.clients[0].gone_ms = 500;
        replace_process(0);
    }
    EXPECT(r.state.phase == ROLLOUT_UNDONE && says(r.state.why, "crash loop"));
}

/* Each host runs two programs, and the new values can end only the one with the even index. */
static void setup_pairs(int hosts)
{
    setup(DEFAULT_WAVES, 2 * hosts);
    for (size_t i = 1; i < census.n; i += 2) {
        census.clients[i].place = census.clients[i - 1].place;
        census.clients[i].process = 1000;
    }
    step(1);
}

TEST(rollout_a_program_that_survives_does_not_vouch_for_its_host)
{
    for (int hosts = 1; hosts <= 101; hosts += hosts < 5 ? 1 : 16) {
        setup_pairs(hosts);
        for (int second = 0; second < 300; second++) {
            for (size_t i = 0; i < census.n; i += 2)
                if (census.clients[i].flags & ROLLOUT_DELIVERED)
                    shut_down(i, i + 1);
            run_for(1);
        }
        EXPECT(r.state.phase == (hosts > 1 ? ROLLOUT_UNDONE : ROLLOUT_HELD));
        EXPECT(count_reached() <= 4 && says(r.state.why, "ended soon"));
    }
    setup_pairs(20);
    shut_down(0, 1);
    EXPECT(run_for(200) == ROLLOUT_DONE);
}

TEST(rollout_the_trial_begins_when_a_late_restart_applies_the_values)
{
    for (int crashes = 0; crashes < 2; crashes++) {
        setup_roster("\"waves\":[{}],\"bake_s\":30", 4);
        for (size_t i = 0; i < 4; i++)
            census.clients[i].flags = ROLLOUT_IS_UNIT | ROLLOUT_HAS_BOOT_ID | ROLLOUT_NEEDS_RESTART;
        step(1000);
        step(HOUR_MS);
        shut_down(0, 4);
        run_for(5);
        for (size_t i = 0; i < 4; i++)
            start_again(i);
        run_for(20);
        shut_down(0, crashes ? 3 : 0);
        EXPECT(run_for(100) == (crashes ? ROLLOUT_HELD : ROLLOUT_DONE));
    }
}

TEST(rollout_a_new_leader_knows_the_suspects)
{
    setup_roster(DEFAULT_WAVES, 20);
    shut_down(0, 1);
    run_for(15);
    census.clients[0].process++; /* Its member has restarted, and forgotten it. */
    memory = (struct rollout_leader_state){ 0 };
    shut_down(1, 2);
    EXPECT(run_for(1) == ROLLOUT_HELD && says(r.state.why, "2 of 2 units ended soon"));
    EXPECT(run_for(60) == ROLLOUT_UNDONE && count_reached() == 2);
}

TEST(rollout_the_status_of_a_lone_unit_says_that_it_ended)
{
    setup_roster(DEFAULT_WAVES, 1);
    shut_down(0, 1);
    EXPECT(run_for(100) == ROLLOUT_HELD && says(r.state.why, "1 of 1 units ended soon"));
    EXPECT(memory.gates[ROLLOUT_CLIENTS].verdict == ROLLOUT_HOLDS);
}

TEST(rollout_suspects_hold_until_the_others_end_as_often)
{
    setup_roster(DEFAULT_WAVES, 20);
    shut_down(0, 1);
    shut_down(18, 20);
    run_for(15);
    shut_down(1, 2);
    EXPECT(run_for(200) == ROLLOUT_HELD && count_reached() == 2);
    shut_down(10, 18);
    EXPECT(run_for(200) == ROLLOUT_DONE);
}

TEST(rollout_a_scale_down_does_not_excuse_every_crash)
{
    setup_roster(DEFAULT_WAVES, 20);
    shut_down(12, 20);
    run_crashing(0, -1, 0);
    EXPECT(r.state.phase != ROLLOUT_DONE && r.state.n_waves == 1 && count_reached() <= 4);
}

/* Of 20 units, wave 3 adds those from 2 to 9, and wave 4 the rest. Of 200, wave 3 adds 20 to 99. */
TEST(rollout_later_waves_tell_crashes_from_a_scale_down)
{
    static const struct {
        int units;
        size_t wave, from, to;
        enum rollout_phase outcome;
    } cases[] = {
        { 20, 3, 2, 10, ROLLOUT_UNDONE },   { 20, 4, 10, 20, ROLLOUT_UNDONE },
        { 20, 3, 2, 5, ROLLOUT_DONE },      { 20, 3, 5, 15, ROLLOUT_DONE },
        { 20, 4, 17, 20, ROLLOUT_DONE },    { 20, 4, 3, 18, ROLLOUT_DONE },
        { 200, 3, 20, 40, ROLLOUT_UNDONE }, { 200, 3, 80, 125, ROLLOUT_DONE },
    };
    for (size_t i = 0; i < sizeof(cases) / sizeof(*cases); i++) {
        setup_roster(DEFAULT_WAVES, cases[i].units);
        run_to_wave(cases[i].wave);
        shut_down(cases[i].from, cases[i].to);
        EXPECT(run_for(200) == cases[i].outcome);
    }
}

TEST(rollout_without_a_comparison_a_lost_majority_holds)
{
    static const enum rollout_phase outcomes[] = { ROLLOUT_DONE, ROLLOUT_HELD, ROLLOUT_UNDONE };
    for (size_t i = 0; i < 3; i++) {
        setup_roster("\"waves\":[{}],\"bake_s\":30", 12);
        shut_down(0, 6 + 3 * i);
        EXPECT(run_for(200) == outcomes[i]);
    }
}

/* The old units have the even indexes, and their successors on other hosts the odd ones. */
TEST(rollout_a_deployment_passes_in_every_wave)
{
    for (size_t wave = 1; wave <= 4; wave++)
        for (size_t moves = 0; moves < 2; moves++)
            for (size_t stride = 1; stride < 20; stride += 6) {
                setup(DEFAULT_WAVES, 40);
                for (size_t i = 1; i < 40; i += 2)
                    census.clients[i].flags = 0;
                run_to_wave(wave);
                for (size_t n = 0; n < 20; n++) {
                    size_t i = 2 * (n * stride % 20);
                    shut_down(i, i + 1);
                    run_for(3);
                    start_again(i + moves);
                    run_for(2);
                }
                EXPECT(run_for(300) == ROLLOUT_DONE);
            }
}

TEST(rollout_successors_that_end_too_excuse_nothing)
{
    setup("\"waves\":[{}],\"bake_s\":30", 12);
    for (size_t i = 4; i < 12; i++)
        census.clients[i].flags = 0;
    for (size_t first = 0; first < 8; first += 4) {
        run_for(20);
        shut_down(first, first + 4);
        for (size_t i = first + 4; i < first + 8; i++)
            start_again(i);
    }
    EXPECT(run_for(40) == ROLLOUT_HELD);
}

TEST(rollout_an_exit_long_after_the_change_is_not_suspect)
{
    setup_roster(HALF ",\"bake_s\":1,\"gates\":[{\"person\":1}]", 4);
    r.state.n_approvals = 1;
    step(1);
    step(ROLLOUT_CRASH_LOOP_MS + 1000);
    shut_down(0, 2);
    EXPECT(run_for(100) == ROLLOUT_HELD && r.state.n_waves == 1);
    EXPECT(!rollout_count_client_groups_by_status(&r.state, &census).suspects);
}

TEST(rollout_a_restart_that_was_asked_for_is_suspect_only_if_it_fails)
{
    for (int returns = 0; returns < 2; returns++) {
        setup_roster(HALF ",\"bake_s\":30", 4);
        census.clients[0].flags = ROLLOUT_IS_UNIT | ROLLOUT_HAS_BOOT_ID | ROLLOUT_NEEDS_RESTART;
        census.clients[1].flags = census.clients[0].flags;
        EXPECT(run_for(100) == ROLLOUT_HELD && says(r.state.why, "needs a restart"));
        shut_down(0, 2);
        EXPECT(run_for(50) == ROLLOUT_HELD && says(r.state.why, "to restart"));
        EXPECT(count_reached() == 2);
        for (size_t i = 0; i < 2 && returns; i++)
            start_again(i);
        EXPECT(run_for(100) == (returns ? ROLLOUT_DONE : ROLLOUT_UNDONE));
        EXPECT(!r.state.roster.restarts);
    }
}

TEST(rollout_clients_without_a_boot_id_may_disconnect_up_to_a_tenth)
{
    for (size_t gone = 1; gone <= 2; gone++) {
        setup_roster("\"waves\":[{}],\"bake_s\":30", 12);
        for (size_t i = 0; i < census.n; i++)
            census.clients[i].flags &= ~(uint32_t)ROLLOUT_HAS_BOOT_ID;
        step(1);
        for (size_t i = 0; i < gone; i++)
            census.clients[i].flags |= ROLLOUT_IS_GONE;
        EXPECT(run_for(100) == (gone == 1 ? ROLLOUT_DONE : ROLLOUT_UNDONE));
    }
}

TEST(rollout_a_repeated_job_without_a_boot_id_is_no_crash_loop)
{
    setup("\"waves\":[{}],\"bake_s\":30", 3);
    census.n--;
    step(1);
    census.clients[census.n++].flags = ROLLOUT_IS_UNIT;
    for (int i = 0; i < 2 * ROLLOUT_CRASH_LOOP_RESTARTS; i++)
        replace_process(2);
    EXPECT(run_for(30) == ROLLOUT_DONE);
}

/* The units end before their region's leader has seen the wave. */
TEST(rollout_suspects_in_another_region_hold)
{
    struct rollout_region_report own = { 0 };
    setup_roster(HALF, 4);
    facts.wall_ms += 1000;
    shut_down(0, 2);
    report_again(&own);
    EXPECT(own.verdict == ROLLOUT_HOLDS && says(own.why, "2 of 2 units ended soon"));
    r.plan.away_s = 0;
    report_again(&own);
    EXPECT(own.verdict == ROLLOUT_BREAKS);
}

TEST(rollout_a_lost_canary_of_another_region_holds_unless_the_home_has_one)
{
    for (int at_home = 0; at_home < 2; at_home++) {
        struct rollout_region_report own = { 0 };
        setup_roster(DEFAULT_WAVES, 4);
        r.state.roster.populated = at_home;
        report_again(&own);
        shut_down(0, 1);
        report_again(&own);
        EXPECT(own.verdict == (at_home ? ROLLOUT_GOOD : ROLLOUT_HOLDS));
        EXPECT(says(own.why, "1 of 1 units ended soon"));
    }
}
