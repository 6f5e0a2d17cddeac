#include "base/test.h"
#include "core/catalog/catalog_int.h"

/* Tests probe assignment, probe scheduling and the mass failure guard. Instances have an HTTP check
 * every 10 s, and three members probe. */
struct fixture {
    struct alloc heap;
    struct kv *kv;
    struct catalog *c;
    struct arena arena;
};

static void put(struct fixture *w, const char *key, const char *value)
{
    struct kv_put_result result;
    const struct kv_change *changes;
    size_t n;
    struct kv_put p = { .key = span_text(key), .value = span_text(value) };
    kv_begin(w->kv, 1, SPAN_NONE);
    enum err e = kv_put(w->kv, &p, &result);
    kv_end(w->kv, &changes, &n);
    if (e == ERR_OK)
        catalog_apply_kv_changes(w->c, w->kv, changes, n);
}

static void setup(struct fixture *w, int instances, const char *status)
{
    char key[100], value[200];
    alloc_heap(&w->heap);
    w->kv = kv_open(&w->heap);
    w->c = catalog_open(&w->heap);
    arena_open(&w->arena, &w->heap);
    catalog_set_monotonic_clock(w->c, 100000);
    catalog_set_wall_clock(w->c, 5000000);
    snprintf(
        value, sizeof(value),
        "{\"name\":\"web\",\"checks\":[{\"id\":\"a\",\"type\":\"http\",\"target\":\"http://a/\","
        "\"interval_ms\":10000,\"initial\":\"%s\"}]}",
        status);
    for (int i = 0; i < instances; i++) {
        snprintf(key, sizeof(key), "confman/service/default/web/10.0.%d.%d/web", i / 250, i % 250);
        put(w, key, value);
    }
}

static bool teardown(struct fixture *w)
{
    catalog_close(w->c);
    kv_close(w->kv);
    arena_close(&w->arena);
    return w->heap.used == 0;
}

static void assign(struct fixture *w, bool a, bool b, bool c)
{
    struct catalog_probers p = {
        .n = 3,
        .items = { { .id = 0xa1, .asks = a }, { .id = 2, .asks = b }, { .id = 3, .asks = c } }
    };
    struct buf value;
    buf_open(&value, &w->heap);
    catalog_encode_prober_list(&p, &value);
    buf_u8(&value, 0);
    put(w, CATALOG_PROBERS, (const char *)value.data);
    buf_close(&value);
}

/* Each of the three members probes about a third of the instances. When one member leaves, its
 * instances are split between the other two, and no other instance moves. */
TEST(catalog_probers_share)
{
    enum { N = 900 };
    struct fixture w;
    uint64_t before[N];
    size_t count[4] = { 0 }, moved = 0, more[4] = { 0 };
    setup(&w, N, "passing");
    const struct catalog_service *s = catalog_find_service(w.c, SPAN("default"), SPAN("web"));
    EXPECT(catalog_get_probing_member(w.c, s->instances.items[0]) == 0 &&
           !catalog_get_prober_list(w.c)->revision);
    catalog_set_local_member_id(w.c, 2);
    assign(&w, true, true, true);
    EXPECT(catalog_get_prober_list(w.c)->revision > 0 &&
           catalog_member_runs_health_probes(w.c, 0xa1) &&
           !catalog_member_runs_health_probes(w.c, 9));
    for (int i = 0; i < N; i++) {
        before[i] = catalog_get_probing_member(w.c, s->instances.items[i]);
        count[before[i] & 3]++;
        uint64_t second =
            catalog_pick_prober_to_confirm_timeout(w.c, s->instances.items[i], before[i]);
        EXPECT(second != before[i] && catalog_member_runs_health_probes(w.c, second));
    }
    for (int i = 1; i < 4; i++)
        EXPECT(count[i] > N / 4 && count[i] < N * 5 / 12);
    assign(&w, true, true, false);
    for (int i = 0; i < N; i++) {
        uint64_t now = catalog_get_probing_member(w.c, s->instances.items[i]);
        EXPECT(before[i] == 3 ? now != 3 : now == before[i]);
        EXPECT(catalog_probe_was_reassigned_to_self(w.c, s->instances.items[i]) ==
               (before[i] == 3 && now == 2));
        moved += before[i] == 3;
        more[now & 3] += before[i] == 3;
    }
    EXPECT(moved == count[3] && more[1] > moved / 3 && more[2] > moved / 3);
    assign(&w, false, true, false);
    EXPECT(catalog_pick_prober_to_confirm_timeout(w.c, s->instances.items[0], 2) ==
           2); /* No other member probes. */
    EXPECT(teardown(&w));
}

/* A passing check is probed at fixed times that do not depend on which member probes it. For any
 * other check, probing starts at once. */
TEST(catalog_asks_at_fixed_times)
{
    enum { N = 1000 };
    struct fixture w;
    int64_t now = 100000, first = 0;
    int in_second[10] = { 0 }, asked = 0;
    setup(&w, N, "passing");
    struct catalog_check_timer *one = NULL;
    for (; now < 110000; now += 10) {
        catalog_set_monotonic_clock(w.c, now);
        catalog_set_wall_clock(w.c, now + 4900000);
        for (struct catalog_check_timer *t; (t = catalog_next_due_probe(w.c)) != NULL; asked++) {
            in_second[(now - 100000) / 1000]++;
            catalog_schedule_probe(w.c, t);
            one = one ? one : t;
            first = one == t ? now : first;
            EXPECT(t->due_ms > now + 9000 && t->due_ms <= now + 10000);
        }
    }
    EXPECT(asked == N);
    for (int i = 0; i < 10; i++)
        EXPECT(in_second[i] > N / 20 && in_second[i] < N / 5);
    catalog_retry_probe(w.c, one);
    EXPECT(one->due_ms <= now + 2000);
    put(&w, "confman/health/default/web/10.0.0.1/web", "{}");
    EXPECT(teardown(&w));
    setup(&w, N, "critical");
    catalog_set_monotonic_clock(w.c, 102000);
    for (asked = 0; catalog_next_due_probe(w.c); asked++)
        catalog_schedule_probe(w.c, catalog_next_due_probe(w.c));
    EXPECT(asked == N);
    EXPECT(teardown(&w));
}

TEST(catalog_probes_no_faster_than_the_minimum_interval)
{
    struct fixture w;
    setup(&w, 0, "critical");
    put(&w, CATALOG_SERVICES "default/web/10.0.0.1/web",
        "{\"name\":\"web\",\"checks\":["
        "{\"id\":\"a\",\"type\":\"tcp\",\"target\":\"a:1\",\"interval_ms\":1}]}");
    const struct catalog_instance *i =
        catalog_find_service(w.c, SPAN("default"), SPAN("web"))->instances.items[0];
    EXPECT(catalog_find_check_timer(i, 0)->ttl_ms == CATALOG_PROBE_INTERVAL_MS_MIN);
    EXPECT(teardown(&w));
}

TEST(catalog_retry_survives_the_result_of_another_check)
{
    static const char record[] =
        "{\"name\":\"web\",\"checks\":["
        "{\"id\":\"a\",\"type\":\"tcp\",\"target\":\"a:1\",\"interval_ms\":3600000},"
        "{\"id\":\"b\",\"type\":\"tcp\",\"target\":\"a:2\",\"interval_ms\":3600000}]}";
    struct fixture w;
    struct txn txn;
    setup(&w, 0, "critical");
    put(&w, CATALOG_SERVICES "default/web/10.0.0.1/web", record);
    const struct catalog_instance *i =
        catalog_find_service(w.c, SPAN("default"), SPAN("web"))->instances.items[0];
    struct catalog_check_timer *a = catalog_find_check_timer(i, 0),
                               *b = catalog_find_check_timer(i, 1);
    catalog_retry_probe(w.c, a);
    catalog_retry_probe(w.c, b);
    int64_t retry_ms = b->due_ms;
    EXPECT(retry_ms <= 102000 && a->due_ms != retry_ms);

    struct catalog_write_context x = { .catalog = w.c,
                                       .kv = w.kv,
                                       .ns = SPAN("default"),
                                       .agent = SPAN("10.0.0.1"),
                                       .now_ms = 5000000,
                                       .arena = &w.arena };
    struct catalog_probe_result passing = { .check = SPAN("a"), .status = CATALOG_PASSING };
    EXPECT(catalog_build_probe_result_txn(&x, &passing, &txn) == ERR_OK && txn.n_ops == 1);
    put(&w, arena_text(&w.arena, txn.ops[0].put.key), arena_text(&w.arena, txn.ops[0].put.value));
    EXPECT(catalog_get_check_status(i, 0) == CATALOG_PASSING && !a->soon);
    EXPECT(b->soon && b->due_ms == retry_ms);
    EXPECT(teardown(&w));
}

TEST(catalog_guard_lets_a_fifth_go)
{
    struct fixture w;
    setup(&w, 20, "passing");
    const struct catalog_service *s = catalog_find_service(w.c, SPAN("default"), SPAN("web"));
    struct catalog_mass_failure_guard *g = catalog_mass_failure_guard_open(&w.heap);
    int out = 0;
    for (uint32_t i = 0; i < 20; i++)
        out += catalog_admit_probe_failure(g, s->instances.items[i], 1000, 9000000);
    EXPECT(out == 4);
    /* The limit is reached, but instance 0 is one of the four that the guard allowed to fail above.
     * It may therefore fail again. */
    EXPECT(catalog_admit_probe_failure(g, s->instances.items[0], 50000, 9000000));
    catalog_mass_failure_guard_tick(g, 110000);
    EXPECT(!catalog_admit_probe_failure(g, s->instances.items[10], 110000, 9000000));
    catalog_mass_failure_guard_tick(g, 170001); /* a minute without timeouts */
    EXPECT(catalog_admit_probe_failure(g, s->instances.items[10], 170001, 9000000));
    catalog_mass_failure_guard_close(g);
    EXPECT(teardown(&w));
    /* One instance may be marked as failed, unless it is the service's only instance. */
    for (int n = 1; n < 4; n++) {
        setup(&w, n, "passing");
        s = catalog_find_service(w.c, SPAN("default"), SPAN("web"));
        g = catalog_mass_failure_guard_open(&w.heap);
        out = 0;
        for (int i = 0; i < n; i++)
            out += catalog_admit_probe_failure(g, s->instances.items[i], 1000, 9000000);
        EXPECT(out == (n > 1));
        catalog_mass_failure_guard_close(g);
        EXPECT(teardown(&w));
    }
}

TEST(catalog_found_both_ways)
{
    struct alloc heap;
    struct buf b;
    struct catalog_probe_report f = { .key = SPAN("confman/service/default/web/10.0.0.1/a"),
                                      .at = 3,
                                      .revision = 1234567,
                                      .status = CATALOG_CRITICAL,
                                      .output = SPAN("refused"),
                                      .seen = 0xfffffff0,
                                      .silent = true },
                                back;
    alloc_heap(&heap);
    buf_open(&b, &heap);
    catalog_encode_probe_report(&f, &b);
    catalog_encode_probe_report(&f, &b);
    struct span in = buf_all(&b);
    for (int i = 0; i < 2; i++)
        EXPECT(catalog_decode_probe_report(&in, &back) && span_equal(back.key, f.key) &&
               back.at == 3 && back.revision == f.revision && back.status == f.status &&
               back.silent && back.seen == f.seen && span_is(back.output, "refused"));
    EXPECT(!in.len && !catalog_decode_probe_report(&in, &back));
    for (size_t len = 0; len < b.len / 2; len++) {
        in = span_of(b.data, len);
        EXPECT(!catalog_decode_probe_report(&in, &back));
    }
    buf_close(&b);
    EXPECT(heap.used == 0);
}
