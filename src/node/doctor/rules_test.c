/* Tests the rules: each starts from a healthy cluster of three, and breaks one thing. */
#include "node/doctor/rules.h"
#include <string.h>
#include "base/test.h"

enum { NOW_S = 1800000000, DAY_S = 86400 };

static struct doctor_cluster c;
static struct alarms alarms;
static struct doctor_member *const a = &c.members[0], *const b = &c.members[1],
                                   *const z = &c.members[2];
static char json[8192];

/* Sets up a healthy cluster with the members a, b and z. Member a serves the doctor request, and b
 * is the leader. */
static void reset(void)
{
    static const char *const names[] = { "a", "b", "z" };
    alarms = (struct alarms){ .n = 0 };
    c = (struct doctor_cluster){ .now_ms = NOW_S * INT64_C(1000),
                                 .n_members = 3,
                                 .self = a,
                                 .leader = 2,
                                 .quorum_confirmed = true,
                                 .version = 12,
                                 .auth_enabled = true,
                                 .alarms = &alarms };
    for (size_t i = 0; i < 3; i++) {
        c.members[i] = (struct doctor_member){ .id = i + 1,
                                               .name = names[i],
                                               .peer = "host:1",
                                               .client = "host:2",
                                               .voter = true,
                                               .version = 12,
                                               .backups_leave = true,
                                               .reported = true };
        c.members[i].facts = (struct peer_facts){ .wall_ms = c.now_ms,
                                                  .release = SPAN("1"),
                                                  .leader = 2,
                                                  .commit_index = 5000,
                                                  .applied_index = 5000,
                                                  .compacts = true,
                                                  .disk_free_bytes = UINT64_C(9) << 30,
                                                  .store_bytes_max = 100 << 20,
                                                  .backup_interval_s = 3600 };
    }
    b->facts.backup_newest_s = NOW_S - 3000;
}

static void silence(struct doctor_member *m, enum doctor_state state, unsigned version)
{
    m->reported = false;
    m->facts = (struct peer_facts){ .id = 0 };
    m->state = state;
    m->version = version;
}

/* Runs the doctor rules, and returns true if their output contains the text. */
static bool says(const char *text)
{
    struct alloc heap;
    struct arena arena;
    struct buf out;
    struct jsonw w;
    struct doctor_report report;
    alloc_heap(&heap);
    arena_open(&arena, &heap);
    buf_open(&out, &heap);
    jsonw_open(&w, &out);
    doctor_run_diagnostics(&c, &arena, &report);
    doctor_group_findings(&report);
    jsonw_object(&w);
    doctor_write_report_json(&report, &w);
    jsonw_object_end(&w);
    size_t len = out.len < sizeof(json) ? out.len : sizeof(json) - 1;
    memcpy(json, out.data, len);
    json[len] = 0;
    buf_close(&out);
    arena_close(&arena);
    return strstr(json, text) != NULL;
}

#define HEALTHY "\"status\":\"healthy\""
#define INCOMPLETE "\"status\":\"incomplete\""
#define PROBLEMS "\"status\":\"problems\""
#define WRITABLE "\"writable\":true"

TEST(doctor_advice_is_no_problem)
{
    reset();
    EXPECT(says(HEALTHY) && says(WRITABLE) && says("\"findings\":[],\"not_checked\":[]"));
    c.auth_enabled = a->facts.compacts = z->facts.compacts = false;
    a->facts.backup_interval_s = b->facts.backup_interval_s = z->facts.backup_interval_s = 0;
    c.version = 11;
    EXPECT(says(HEALTHY) && says("Authentication is off") && says("compaction is off on a, z"));
    EXPECT(says("backups are off on a, b, z") && says("cluster version is held at 11"));
}

TEST(doctor_advises_how_to_replace_a_lost_member)
{
    reset();
    silence(z, DOCTOR_DOWN, 0);
    EXPECT(says("gone for good: confman member remove z") && !says("--replace"));
    c.has_ca = true;
    EXPECT(says("confman join TOKEN --replace z") && !says("member remove"));
    silence(z, DOCTOR_UNSTARTED, 0);
    EXPECT(says("confman member remove z") && !says("--replace"));
}

TEST(doctor_quorum)
{
    reset();
    silence(z, DOCTOR_DOWN, 0);
    EXPECT(says(PROBLEMS) && says(WRITABLE) && says("z does not answer") && says("one more"));
    c.quorum_confirmed = false;
    EXPECT(says(WRITABLE)); /* a and b both report that b leads */
    silence(b, DOCTOR_DOWN, 0);
    EXPECT(!says(WRITABLE) && says("No quorum: a reaches 1 of 3"));
    /* Member a still considers itself the leader, although it has lost its quorum. */
    c.leader = a->facts.leader = 1;
    EXPECT(!says(WRITABLE));
    reset();
    c.leader = 0;
    EXPECT(!says(WRITABLE) && says("No working leader"));
    reset();
    z->facts.leader = 0;
    z->facts.applied_index = 3999;
    EXPECT(says("z has lost contact") && says("z is 1001 entries behind"));
}

TEST(doctor_has_no_lag_for_a_member_that_never_answered_the_leader)
{
    reset();
    silence(z, DOCTOR_DOWN, 0);
    z->tracked = true;
    z->match_index = 0;
    EXPECT(doctor_member_lag(&c, z) == -1);
    z->match_index = 4990;
    EXPECT(doctor_member_lag(&c, z) == 10);
}

TEST(doctor_passes_only_what_it_checked)
{
    reset();
    silence(z, DOCTOR_DOWN, 0);
    EXPECT(says("\"passed\":[\"quorum\",\"backups\","));
    reset();
    c.sinks_hidden = c.guards_hidden = true;
    EXPECT(says(INCOMPLETE) && says("\"authentication\",\"regions\",\"rotations\",\"flags\""));
    reset();
    z->facts.loading = true;
    EXPECT(says(INCOMPLETE));
}

TEST(doctor_space_and_alarms)
{
    reset();
    z->facts.store_bytes = 80 << 20;
    a->facts.disk_free_bytes = 1 << 30;
    EXPECT(says("store of z is 80% full") && says("disk of a has only 1.0 GiB") && says(WRITABLE));
    z->facts.nospace = true;
    EXPECT(says("z has no space") && says(WRITABLE));
    b->facts.nospace = true;
    EXPECT(!says(WRITABLE));
    for (enum alarm_type type = ALARM_NOSPACE; type < ALARM_TYPES; type++) {
        reset();
        EXPECT(alarm_raise(&alarms, (struct alarm){ 99, type }) == ERR_OK);
        EXPECT(!says(WRITABLE) && says(alarm_name(type)) && says("member 63"));
    }
}

TEST(doctor_certificates)
{
    reset();
    a->facts.certificate_end_s = NOW_S + 14 * DAY_S;
    EXPECT(says(HEALTHY));
    b->facts.peer_client_certificate_end_s = NOW_S + 3 * DAY_S;
    z->facts.peer_ca_end_s = NOW_S - 7200;
    EXPECT(says("peer client certificate of b expires in 3 days"));
    EXPECT(
        says("\"findings\":[{\"check\":\"certificates\",\"severity\":\"error\",\"member\":\"z\""));
    EXPECT(says("expired 2 hours ago") && says("--peer-trusted-ca-file"));
    c.has_ca = true;
    /* The cluster CA is still valid, so the expired CA of member z must be one that the operator
     * supplied. */
    c.ca_end_s = NOW_S + 100 * DAY_S;
    EXPECT(says("--peer-trusted-ca-file") && !says("ca rotate"));
    c.former_ca_end_s = z->facts.peer_ca_end_s;
    EXPECT(says("Finish the rotation") && !says("ca rotate"));
    c.ca_end_s = z->facts.peer_ca_end_s;
    EXPECT(says("ca rotate") && !says("--peer-trusted-ca-file"));
}

TEST(doctor_missing_cluster_ca)
{
    reset();
    c.needs_ca = c.has_ca = true;
    EXPECT(says(HEALTHY));
    c.has_ca = false;
    EXPECT(says("The cluster CA is missing") && !says(HEALTHY));
    /* Without a read index, a missing CA is not reported: a new member may not have received it
     * yet. */
    c.quorum_confirmed = false;
    EXPECT(!says("The cluster CA is missing"));
}

TEST(doctor_clocks)
{
    reset();
    z->clock_offset_ms = 1800;
    /* With such a large measurement error, the offset must not be reported. */
    z->clock_error_ms = 900;
    EXPECT(says(HEALTHY));
    z->clock_error_ms = 1;
    EXPECT(says("clock of z is 1.8 seconds ahead of"));
    b->clock_offset_ms = z->clock_offset_ms = 300000;
    EXPECT(says("clock of a is 5 minutes behind") && !says("clock of b") && !says("clock of z"));
}

TEST(doctor_backups)
{
    reset();
    b->facts.backup_newest_s = 0;
    EXPECT(says(INCOMPLETE) && says("first backup"));
    b->facts.backup_overdue = true;
    EXPECT(says(PROBLEMS) && says("backup is overdue"));
    reset();
    b->facts.backup_interval_s = 0;
    EXPECT(says(PROBLEMS) && says("the leader b has no backup directory"));
}

TEST(doctor_copies_off_the_members)
{
    reset();
    a->backups_leave = b->backups_leave = z->backups_leave = false;
    c.seal_key_lacks_copy = true;
    EXPECT(!says(PROBLEMS) && says("Backups exist only on") && says("seal confirm-copy"));
    a->backups_leave = true;
    EXPECT(says(PROBLEMS) && says("not sent off the machine by b, z"));
    b->backups_leave = z->backups_leave = true;
    c.seal_key_lacks_copy = false;
    EXPECT(!says(PROBLEMS) && !says("only on the members"));
    reset();
    a->backups_leave = false;
    c.n_members = c.leader = 1;
    c.seal_key_lacks_copy = true;
    EXPECT(!says("only on the members"));
    c.has_ca = true;
    EXPECT(says("Backups exist only on") && says("seal confirm-copy"));
}

TEST(doctor_load_and_seal)
{
    reset();
    z->facts.sync_ms = 300;
    z->facts.elections = 4;
    z->facts.overloaded = z->facts.audit_dropped = z->facts.sealed = 1;
    z->facts.files = 81;
    z->facts.files_max = 100;
    EXPECT(says("disk of z is slow") && says("4 leader changes") && says("z was overloaded"));
    EXPECT(says("audit log") && says("81 of its 100") && says("z is sealed"));
}

/* Counts the findings that are shown. */
static size_t count_findings(void)
{
    size_t n = 0;
    for (const char *at = json; (at = strstr(at, "\"severity\"")) != NULL; at++)
        n++;
    for (const char *at = json; (at = strstr(at, "\"repeats\"")) != NULL; at++)
        n--;
    return n;
}

TEST(doctor_reports_an_expiring_ca_once)
{
    reset();
    for (struct doctor_member *m = a; m <= z; m++)
        m->facts.certificate_end_s = m->facts.peer_certificate_end_s = m->facts.peer_ca_end_s =
            NOW_S + 5 * DAY_S;
    EXPECT(says("peer CA certificate of a expires in 5 days (also b, z)") && count_findings() == 1);
    EXPECT(says("--cert-file and --peer-cert-file and --peer-trusted-ca-file"));
    c.has_ca = true;
    c.ca_end_s = NOW_S + 5 * DAY_S;
    EXPECT(says("\"The cluster CA expires in 5 days\"") && count_findings() == 1);
    EXPECT(says("\"member\":\"a\",\"title\"") && says("\"member\":\"z\",\"repeats\":true"));
    c.now_ms += 8 * DAY_S * INT64_C(1000);
    b->tls_fault.renewal = true;
    EXPECT(says("The cluster CA expired 3 days ago") && count_findings() == 1);
}

TEST(doctor_groups_only_equal_findings)
{
    reset();
    a->facts.store_bytes = z->facts.store_bytes = 85 << 20;
    b->facts.store_bytes = 95 << 20;
    EXPECT(says("store of a is 85% full (also z)") && says("store of b is 95% full\""));
    reset();
    a->facts.sealed = b->facts.sealed = z->facts.sealed = a->tls_fault.renewal = true;
    EXPECT(says("a is sealed (also b, z)") && count_findings() == 1);
    z->bad_seal_file = true;
    EXPECT(says("a is sealed (also b)") && says("z is sealed, because") && count_findings() == 2);
}

TEST(doctor_fenced_home_is_not_writable)
{
    struct peer_region_alarm alarm = { .kind = SPAN("away"), .text = SPAN("No majority") };
    reset();
    c.region_alarms = &alarm;
    c.n_region_alarms = 1;
    EXPECT(says(WRITABLE));
    alarm.kind = SPAN("fenced");
    EXPECT(!says(WRITABLE) && says("\"unwritable_reason\":\"No majority\""));
    EXPECT(says("\"local_keys_writable\":true"));
}

TEST(doctor_sinks_and_regions)
{
    const struct doctor_sink sinks[] = {
        { .name = SPAN("fine"), .state = SPAN("running"), .lag_ms = 30000 },
        { .name = SPAN("slow"), .state = SPAN("running"), .lag_ms = 31000 },
        { .name = SPAN("bad"), .state = SPAN("failing") },
    };
    const struct doctor_region regions[] = {
        { .name = SPAN("eu"), .lag_ms = 11000, .overdue = 1 },
        { .name = SPAN("ap"), .lag_ms = 99000, .overdue = 1 }
    };
    const struct peer_region_alarm away = { .kind = SPAN("away"), .region = SPAN("ap") };
    reset();
    c.sinks = sinks;
    c.n_sinks = 3;
    c.regions = regions;
    c.n_regions = 2;
    c.region_alarms = &away;
    c.n_region_alarms = 1;
    EXPECT(!says("sink fine") && says("sink slow is 31.0 seconds") && says("sink bad is failing"));
    EXPECT(says("behind region eu") && says("Region ap needs attention") && !says("region ap"));
    EXPECT(says("Region eu is more than 10 seconds behind") && !says("Region ap is more"));
    c.region_removed = true;
    EXPECT(!says("behind region eu") && !says("Region eu is more"));
    silence(b, DOCTOR_DOWN, 0);
    EXPECT(says("only the leader knows all alarms"));

    struct peer_region_alarm health = { .kind = SPAN("health"),
                                        .region = SPAN("ap"),
                                        .text = SPAN("ap is down: it is silent") };
    reset();
    c.region_alarms = &health;
    c.n_region_alarms = 1;
    EXPECT(says("\"error\""));
    health.text = SPAN("ap is recovering: it is catching up");
    EXPECT(says("\"warning\"") && !says("\"error\""));
}

TEST(doctor_shows_trends_and_warns_of_a_store_that_fills)
{
    struct doctor_use store = { .kind = DOCTOR_USE_STORE,
                                .name = "store",
                                .member = b,
                                .bytes = true,
                                .used = 40 << 20,
                                .limit = 100 << 20 };
    reset();
    c.uses = &store;
    c.n_uses = 1;
    EXPECT(says("40.0 MiB of 100.0 MiB") && says("not known yet") && !says("\"change\""));
    store.trend = (struct trend_summary){ 15 << 20, 3 * DAY_S, false };
    EXPECT(says("15.0 MiB more in 3 days\"") && !says("full_in"));
    store.trend.steady = true;
    EXPECT(says("in 3 days; full in about 12 days") && says(HEALTHY));
    store.trend.change = 30 << 20;
    EXPECT(says("The store of b will be full in about 6 days") && says(PROBLEMS));
    silence(z, DOCTOR_DOWN, 0);
    EXPECT(says("\"limits\",\"settings\"],\"member\":\"z\""));
}
