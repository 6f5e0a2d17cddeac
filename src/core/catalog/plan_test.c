#include "base/test.h"
#include "core/catalog/catalog.h"

/* Tests the planning functions by applying their transactions to a store. */
struct fixture {
    struct alloc heap;
    struct kv *kv;
    struct catalog *c;
    struct arena arena;
    struct catalog_write_context x;
    struct txn plan;
    enum err err; /* result of the last plan */
};

static void setup(struct fixture *w)
{
    alloc_heap(&w->heap);
    w->kv = kv_open(&w->heap);
    w->c = catalog_open(&w->heap);
    arena_open(&w->arena, &w->heap);
    w->x = (struct catalog_write_context){ .catalog = w->c,
                                           .kv = w->kv,
                                           .ns = SPAN("default"),
                                           .agent = SPAN("10.0.0.5"),
                                           .now_ms = 1000,
                                           .arena = &w->arena };
}

static int teardown(struct fixture *w)
{
    catalog_close(w->c);
    kv_close(w->kv);
    arena_close(&w->arena);
    return w->heap.used == 0;
}

/* Applies the planned transaction. Returns true if it had operations and succeeded. */
static bool commit(struct fixture *w, enum err e)
{
    const struct kv_change *changes;
    struct kv_txn_result result;
    size_t n;
    w->err = e;
    if (e != ERR_OK || !w->plan.n_ops)
        return false;
    struct kv_txn txn = { .compares = w->plan.compares,
                          .n_compares = w->plan.n_compares,
                          .success = w->plan.ops,
                          .n_success = w->plan.n_ops };
    w->err = kv_check_txn(&txn, &w->arena);
    kv_begin(w->kv, w->x.now_ms, SPAN_NONE);
    if (w->err == ERR_OK)
        w->err = kv_txn(w->kv, &txn, NULL, NULL, &w->arena, &result);
    kv_end(w->kv, &changes, &n);
    catalog_apply_kv_changes(w->c, w->kv, changes, n);
    return w->err == ERR_OK && result.succeeded;
}

static bool add(struct fixture *w, const char *name, const char *id, const char *check)
{
    struct catalog_check checks[] = { { .id = span_text(check),
                                        .type = SPAN("ttl"),
                                        .ttl_ms = 30000,
                                        .initial = CATALOG_CRITICAL } };
    struct catalog_record r = { .name = span_text(name),
                                .port = 80,
                                .passing = 1,
                                .warning = 1,
                                .checks = checks,
                                .n_checks = check[0] != 0 };
    return commit(
        w, catalog_build_register_txn(&w->x, span_text(id), &r, CATALOG_KEEP_CHECKS, &w->plan));
}

static bool update_check(struct fixture *w, const char *check, enum catalog_status status)
{
    return commit(w, catalog_build_update_check_txn(&w->x, span_text(check), status, SPAN("words"),
                                                    true, &w->plan));
}

static const struct catalog_instance *get(const struct fixture *w, const char *id)
{
    const struct catalog_agent *a = catalog_find_agent(w->c, SPAN("default"), w->x.agent);
    return !a ? NULL : *id ? catalog_find_instance(a, span_text(id)) : a->itself;
}

static struct catalog_check check_at(struct fixture *w, const char *id, size_t at)
{
    struct catalog_record r;
    catalog_read_instance_record(get(w, id), &w->arena, &r);
    return at < r.n_checks ? r.checks[at] : (struct catalog_check){ .ttl_ms = -1 };
}

TEST(catalog_registers_again_without_a_write)
{
    struct fixture w;
    setup(&w);
    EXPECT(add(&w, "Web", "web-1", "service:web-1"));
    EXPECT(!add(&w, "Web", "web-1", "service:web-1") && w.err == ERR_OK);
    EXPECT(update_check(&w, "service:web-1", CATALOG_PASSING));
    EXPECT(!update_check(&w, "service:web-1", CATALOG_PASSING) && w.err == ERR_OK);
    EXPECT(!add(&w, "Web", "web-1", "service:web-1") && w.err == ERR_OK);
    EXPECT(catalog_instance_status(get(&w, "web-1")) == CATALOG_PASSING);
    struct catalog_check c = check_at(&w, "web-1", 0);
    EXPECT(span_is(c.output, "words") && c.since_ms == 1000 && c.ttl_ms == 30000);
    /* A check that a new registration omits is kept, unless replace is set. */
    EXPECT(add(&w, "Web", "web-1", "more") && get(&w, "web-1")->n_checks == 2);
    struct catalog_record r = { .name = SPAN("Web"), .passing = 1, .warning = 1 };
    EXPECT(commit(
        &w, catalog_build_set_maintenance_txn(&w.x, SPAN("web-1"), true, SPAN("rack"), &w.plan)));
    EXPECT(catalog_instance_status(get(&w, "web-1")) == CATALOG_MAINTENANCE);
    EXPECT(commit(&w, catalog_build_register_txn(&w.x, SPAN("web-1"), &r,
                                                 CATALOG_REPLACE_CHECKS_AND_MAINTENANCE, &w.plan)));
    EXPECT(get(&w, "web-1")->n_checks == 0);
    EXPECT(catalog_instance_status(get(&w, "web-1")) == CATALOG_PASSING);
    EXPECT(teardown(&w));
}

TEST(catalog_moves_an_id_to_another_service)
{
    struct fixture w;
    setup(&w);
    EXPECT(add(&w, "web", "1", "") && add(&w, "shop", "1", ""));
    EXPECT(!catalog_find_service(w.c, SPAN("default"), SPAN("web")));
    EXPECT(span_is(get(&w, "1")->service->key, "shop"));
    /* If another instance registers the same check ID, the check moves there with its results. */
    EXPECT(add(&w, "web", "2", "disk") && update_check(&w, "disk", CATALOG_WARNING));
    EXPECT(add(&w, "web", "3", "disk") && get(&w, "2")->n_checks == 0);
    EXPECT(catalog_instance_status(get(&w, "3")) == CATALOG_WARNING);
    EXPECT(add(&w, "web", "3", "cpu"));
    struct catalog_check two[] = { { .id = SPAN("cpu") }, { .id = SPAN("disk") } };
    struct catalog_record r = { .name = SPAN("web"), .passing = 1, .warning = 1, .checks = two };
    r.n_checks = 2;
    EXPECT(
        commit(&w, catalog_build_register_txn(&w.x, SPAN("4"), &r, CATALOG_KEEP_CHECKS, &w.plan)));
    EXPECT(get(&w, "3")->n_checks == 0 && get(&w, "4")->n_checks == 2);
    EXPECT(teardown(&w));
}

TEST(catalog_deregisters)
{
    struct fixture w;
    setup(&w);
    EXPECT(!commit(&w, catalog_build_deregister_txn(&w.x, SPAN("1"), &w.plan)));
    EXPECT(w.err == ERR_INSTANCE_NOT_FOUND);
    EXPECT(add(&w, "web", "1", "a") && update_check(&w, "a", CATALOG_PASSING));
    /* A registration that is planned before the deregistration but applied after it must fail. */
    struct catalog_record r = { .name = SPAN("web"), .port = 81, .passing = 1, .warning = 1 };
    struct txn late;
    EXPECT(catalog_build_register_txn(&w.x, SPAN("1"), &r, CATALOG_KEEP_CHECKS, &late) == ERR_OK &&
           late.n_ops);
    EXPECT(commit(&w, catalog_build_deregister_txn(&w.x, SPAN("1"), &w.plan)) && !get(&w, "1"));
    w.plan = late;
    EXPECT(!commit(&w, ERR_OK) && !get(&w, "1"));
    EXPECT(kv_get(w.kv, SPAN("confman/service/default/web/10.0.0.5/1"), 0));
    EXPECT(!kv_get(w.kv, SPAN("confman/health/default/web/10.0.0.5/1"), 0));
    EXPECT(add(&w, "web", "1", "a") && catalog_instance_status(get(&w, "1")) == CATALOG_CRITICAL);
    EXPECT(teardown(&w));
}

TEST(catalog_maintenance_does_not_outlive_a_concurrent_deregistration)
{
    struct fixture w;
    struct txn late;
    setup(&w);
    EXPECT(add(&w, "web", "1", ""));
    EXPECT(catalog_build_deregister_txn(&w.x, SPAN("1"), &late) == ERR_OK);
    EXPECT(
        commit(&w, catalog_build_set_maintenance_txn(&w.x, SPAN("1"), true, SPAN_NONE, &w.plan)));
    w.plan = late;
    EXPECT(commit(&w, ERR_OK));
    EXPECT(add(&w, "web", "1", "") && catalog_instance_status(get(&w, "1")) == CATALOG_PASSING);
    EXPECT(teardown(&w));
}

TEST(catalog_maintenance_of_a_host_survives_the_removal_of_its_last_check)
{
    struct fixture w;
    struct txn late;
    struct catalog_check disk = { .id = SPAN("disk"), .ttl_ms = 1000, .initial = CATALOG_PASSING };
    setup(&w);
    EXPECT(add(&w, "web", "1", ""));
    EXPECT(commit(&w, catalog_build_add_check_txn(&w.x, SPAN_NONE, &disk, &w.plan)));
    EXPECT(catalog_build_remove_check_txn(&w.x, SPAN("disk"), &late) == ERR_OK);
    EXPECT(
        commit(&w, catalog_build_set_maintenance_txn(&w.x, SPAN_NONE, true, SPAN_NONE, &w.plan)));
    w.plan = late;
    EXPECT(!commit(&w, ERR_OK));
    EXPECT(commit(&w, catalog_build_remove_check_txn(&w.x, SPAN("disk"), &w.plan)));
    EXPECT(catalog_instance_status(get(&w, "1")) == CATALOG_MAINTENANCE);
    EXPECT(teardown(&w));
}

TEST(catalog_checks_of_an_agent_itself)
{
    struct fixture w;
    setup(&w);
    struct catalog_check disk = { .id = SPAN("disk"), .ttl_ms = 1000, .initial = CATALOG_PASSING };
    EXPECT(add(&w, "web", "1", ""));
    EXPECT(commit(&w, catalog_build_add_check_txn(&w.x, SPAN_NONE, &disk, &w.plan)));
    EXPECT(update_check(&w, "disk", CATALOG_CRITICAL) && get(&w, "")->ttls == 1);
    EXPECT(catalog_instance_status(get(&w, "1")) == CATALOG_CRITICAL);
    EXPECT(commit(&w, catalog_build_remove_check_txn(&w.x, SPAN("disk"), &w.plan)) && !get(&w, ""));
    EXPECT(!commit(&w, catalog_build_remove_check_txn(&w.x, SPAN("disk"), &w.plan)));
    EXPECT(w.err == ERR_CHECK_NOT_FOUND);
    EXPECT(
        commit(&w, catalog_build_set_maintenance_txn(&w.x, SPAN_NONE, true, SPAN_NONE, &w.plan)));
    EXPECT(catalog_instance_status(get(&w, "1")) == CATALOG_MAINTENANCE);
    EXPECT(
        commit(&w, catalog_build_set_maintenance_txn(&w.x, SPAN_NONE, false, SPAN_NONE, &w.plan)));
    EXPECT(!get(&w, "") && catalog_instance_status(get(&w, "1")) == CATALOG_PASSING);
    EXPECT(!commit(&w,
                   catalog_build_set_maintenance_txn(&w.x, SPAN_NONE, false, SPAN_NONE, &w.plan)) &&
           !w.err);
    EXPECT(teardown(&w));
}

TEST(catalog_hides_until_a_sign_of_life)
{
    struct fixture w;
    setup(&w);
    EXPECT(add(&w, "web", "1", "a"));
    EXPECT(commit(&w, catalog_build_hide_txn(&w.x, get(&w, "1"), &w.plan)));
    EXPECT(!catalog_find_service(w.c, SPAN("default"), SPAN("web")) && get(&w, "1"));
    EXPECT(update_check(&w, "a", CATALOG_CRITICAL) && !get(&w, "1")->hidden);
    EXPECT(commit(&w, catalog_build_hide_txn(&w.x, get(&w, "1"), &w.plan)));
    EXPECT(add(&w, "web", "1", "a") && !get(&w, "1")->hidden);
    EXPECT(teardown(&w));
}

TEST(catalog_hidden_instance_goes_when_its_address_has_a_new_owner)
{
    struct catalog_probe_result good = { .check = SPAN("a"), .status = CATALOG_PASSING };
    struct catalog_probe_result bad = { .check = SPAN("a"), .status = CATALOG_CRITICAL };
    for (int taken_over = 0; taken_over < 2; taken_over++) {
        struct fixture w;
        setup(&w);
        EXPECT(add(&w, "web", "1", "a") && add(&w, "same-process", "2", ""));
        EXPECT(commit(&w, catalog_build_probe_result_txn(&w.x, &good, &w.plan)));
        EXPECT(commit(&w, catalog_build_probe_result_txn(&w.x, &bad, &w.plan)));
        EXPECT(commit(&w, catalog_build_hide_txn(&w.x, get(&w, "1"), &w.plan)));
        EXPECT(!taken_over || add(&w, "shop", "3", ""));
        EXPECT(commit(&w, catalog_build_probe_result_txn(&w.x, &good, &w.plan)));
        EXPECT(taken_over ? !get(&w, "1") : !get(&w, "1")->hidden);
        EXPECT(teardown(&w));
    }
}

TEST(catalog_refuses_what_is_too_much)
{
    struct fixture w;
    setup(&w);
    static uint8_t many[CATALOG_RECORD_MAX];
    memset(many, 'a', sizeof(many));
    struct catalog_record r = { .name = SPAN("web"), .passing = 1, .warning = 1 };
    r.address = span_of(many, sizeof(many));
    EXPECT(catalog_build_register_txn(&w.x, SPAN("1"), &r, CATALOG_KEEP_CHECKS, &w.plan) ==
           ERR_BAD_REQUEST);
    r.address = SPAN("\xff");
    EXPECT(catalog_build_register_txn(&w.x, SPAN("1"), &r, CATALOG_KEEP_CHECKS, &w.plan) ==
           ERR_BAD_REQUEST);
    r.address = SPAN_NONE;
    EXPECT(!catalog_validate_record(&r, SPAN("1")));
    struct catalog_check checks[CATALOG_CHECKS_MAX + 1] = { { .ttl_ms = 1 } };
    char names[CATALOG_CHECKS_MAX + 1][3];
    for (size_t i = 0; i <= CATALOG_CHECKS_MAX; i++) {
        snprintf(names[i], sizeof(names[i]), "%02zu", i % 100);
        checks[i].id = span_text(names[i]);
    }
    r.checks = checks;
    r.n_checks = CATALOG_CHECKS_MAX + 1;
    EXPECT(catalog_validate_record(&r, SPAN("1")));
    r.n_checks--;
    EXPECT(!catalog_validate_record(&r, SPAN("1")));
    EXPECT(
        commit(&w, catalog_build_register_txn(&w.x, SPAN("1"), &r, CATALOG_KEEP_CHECKS, &w.plan)));
    EXPECT(catalog_build_add_check_txn(&w.x, SPAN("1"), &checks[CATALOG_CHECKS_MAX], &w.plan) ==
           ERR_BAD_REQUEST);
    checks[1].id = checks[0].id;
    EXPECT(catalog_validate_record(&r, SPAN("1")));
    r.n_checks = 0;
    EXPECT(catalog_validate_record(&r, span_of(many, CATALOG_ID_MAX + 1)));
    r.name = span_of(many, CATALOG_NAME_MAX + 1);
    EXPECT(catalog_validate_record(&r, SPAN("1")));
    r.name.len = CATALOG_NAME_MAX;
    EXPECT(!catalog_validate_record(&r, SPAN("1")));
    struct catalog_pair meta[] = { { SPAN("a b"), SPAN_NONE } };
    r.meta = meta;
    r.n_meta = 1;
    EXPECT(catalog_validate_record(&r, SPAN("1")));
    meta[0] = (struct catalog_pair){ span_of(many, CATALOG_META_NAME_MAX + 1), SPAN_NONE };
    EXPECT(catalog_validate_record(&r, SPAN("1")));
    meta[0] = (struct catalog_pair){ SPAN("a"), span_of(many, CATALOG_META_VALUE_MAX + 1) };
    EXPECT(catalog_validate_record(&r, SPAN("1")));
    /* Output is truncated at a character boundary. */
    memset(many, 0xc3, sizeof(many));
    for (size_t i = 2; i < sizeof(many); i += 2)
        many[i] = 0xa4;
    many[0] = 'a';
    EXPECT(commit(&w, catalog_build_update_check_txn(&w.x, SPAN("00"), CATALOG_WARNING,
                                                     span_of(many, 5001), true, &w.plan)));
    EXPECT(check_at(&w, "1", 0).output.len > CATALOG_OUTPUT_MAX - 2);
    EXPECT(teardown(&w));
}

/* Updates the service list hash as the leader does. Returns the new value, or an empty span if the
 * hash was up to date. */
static struct span update_list_hash(struct fixture *w)
{
    struct txn t = { .arena = &w->arena };
    catalog_add_list_hashes(w->c, &t);
    struct span value = t.n_ops ? t.ops[0].put.value : SPAN_NONE;
    w->plan = t;
    (void)commit(w, ERR_OK);
    return value;
}

TEST(catalog_hash_of_a_list)
{
    struct fixture w;
    struct span tags[] = { SPAN("a"), SPAN("b"), SPAN("b") };
    struct catalog_record r = { .name = SPAN("web"), .passing = 1, .warning = 1, .tags = tags };
    setup(&w);
    EXPECT(!update_list_hash(&w).len && add(&w, "web", "1", ""));
    struct span one = update_list_hash(&w);
    EXPECT(one.len && !update_list_hash(&w).len && add(&w, "web", "2", "c") &&
           !update_list_hash(&w).len);
    EXPECT(update_check(&w, "c", CATALOG_PASSING) && !update_list_hash(&w).len);
    r.n_tags = 2;
    EXPECT(
        commit(&w, catalog_build_register_txn(&w.x, SPAN("2"), &r, CATALOG_KEEP_CHECKS, &w.plan)));
    struct span two = update_list_hash(&w);
    EXPECT(two.len && !span_equal(one, two));
    r.n_tags = 3;
    EXPECT(
        commit(&w, catalog_build_register_txn(&w.x, SPAN("2"), &r, CATALOG_KEEP_CHECKS, &w.plan)) &&
        !update_list_hash(&w).len);
    r.tags = tags + 1;
    r.n_tags = 1;
    EXPECT(
        commit(&w, catalog_build_register_txn(&w.x, SPAN("2"), &r, CATALOG_KEEP_CHECKS, &w.plan)) &&
        update_list_hash(&w).len);
    EXPECT(commit(&w, catalog_build_deregister_txn(&w.x, SPAN("2"), &w.plan)));
    EXPECT(span_equal(update_list_hash(&w), one));
    catalog_begin_rebuild(w.c);
    while (catalog_rebuild_step(w.c, w.kv, 10))
        ;
    EXPECT(!update_list_hash(&w).len);
    EXPECT(commit(&w, catalog_build_deregister_txn(&w.x, SPAN("1"), &w.plan)) &&
           span_is(update_list_hash(&w), "0"));
    EXPECT(teardown(&w));
}

/* Adding an instance with the same tags as its neighbor in the service's list cannot change the
 * service list hash, so the service is not hashed again. */
TEST(catalog_hashes_a_service_only_if_its_tags_may_have_changed)
{
    struct fixture w;
    setup(&w);
    EXPECT(add(&w, "web", "1", "") && update_list_hash(&w).len);
    const struct catalog_service *web = catalog_find_service(w.c, SPAN("default"), SPAN("web"));
    EXPECT(add(&w, "web", "2", "c") && add(&w, "web", "0", "") && !web->stale);
    EXPECT(update_check(&w, "c", CATALOG_PASSING) && !web->stale);
    EXPECT(commit(&w, catalog_build_deregister_txn(&w.x, SPAN("1"), &w.plan)) && !web->stale);
    EXPECT(commit(&w, catalog_build_deregister_txn(&w.x, SPAN("2"), &w.plan)) && !web->stale);
    EXPECT(commit(&w, catalog_build_deregister_txn(&w.x, SPAN("0"), &w.plan)) &&
           span_is(update_list_hash(&w), "0"));
    EXPECT(teardown(&w));
}

TEST(catalog_keeps_a_critical_instance_of_unknown_age)
{
    struct fixture w;
    setup(&w);
    w.x.now_ms = 0;
    EXPECT(add(&w, "web", "1", "a"));
    w.x.now_ms = CATALOG_HIDE_MS + 1000;
    EXPECT(!commit(&w, catalog_build_expire_instance_txn(&w.x, get(&w, "1"), INT64_MAX, &w.plan)) &&
           !w.err && !w.plan.n_ops);
    EXPECT(!get(&w, "1")->hidden);
    EXPECT(teardown(&w));
}

TEST(catalog_retires)
{
    struct fixture w;
    setup(&w);
    EXPECT(add(&w, "web", "1", "a") && add(&w, "web", "2", "b") && add(&w, "web", "3", "c"));
    EXPECT(update_check(&w, "b", CATALOG_PASSING));
    w.x.now_ms = 1000 + CATALOG_HIDE_MS - 1;
    EXPECT(!commit(&w, catalog_build_expire_instance_txn(&w.x, get(&w, "1"), INT64_MAX, &w.plan)) &&
           !w.err);
    w.x.now_ms++;
    EXPECT(!commit(&w, catalog_build_expire_instance_txn(&w.x, get(&w, "2"), INT64_MAX, &w.plan)) &&
           !w.err);
    EXPECT(commit(&w, catalog_build_expire_instance_txn(&w.x, get(&w, "1"), INT64_MAX, &w.plan)) &&
           get(&w, "1")->hidden);
    EXPECT(!commit(&w, catalog_build_expire_instance_txn(&w.x, get(&w, "1"), INT64_MAX, &w.plan)) &&
           !w.err);
    w.x.now_ms += CATALOG_FORGET_MS;
    EXPECT(commit(&w, catalog_build_expire_instance_txn(&w.x, get(&w, "1"), INT64_MAX, &w.plan)) &&
           !get(&w, "1"));
    /* The newest tombstone of each existing service is kept, and so is the newest tombstone
     * overall. */
    EXPECT(commit(&w, catalog_build_deregister_txn(&w.x, SPAN("3"), &w.plan)));
    EXPECT(add(&w, "shop", "4", "") &&
           commit(&w, catalog_build_deregister_txn(&w.x, SPAN("4"), &w.plan)));
    int64_t revision = catalog_service_revision(w.c, SPAN("default"), SPAN("web"));
    w.x.now_ms += CATALOG_TOMBSTONE_MS - 1;
    catalog_build_txn_to_purge_tombstones(&w.x, &w.plan);
    EXPECT(!w.plan.n_ops);
    w.x.now_ms++;
    catalog_build_txn_to_purge_tombstones(&w.x, &w.plan);
    EXPECT(w.plan.n_ops == 1 && commit(&w, ERR_OK));
    EXPECT(!kv_get(w.kv, SPAN("confman/service/default/web/10.0.0.5/1"), 0));
    EXPECT(kv_get(w.kv, SPAN("confman/service/default/web/10.0.0.5/3"), 0));
    catalog_build_txn_to_purge_tombstones(&w.x, &w.plan);
    EXPECT(!w.plan.n_ops);
    EXPECT(catalog_service_revision(w.c, SPAN("default"), SPAN("web")) == revision);
    EXPECT(teardown(&w));
}

TEST(catalog_deregisters_an_instance_whose_check_asks_for_it)
{
    struct fixture w;
    struct txn late;
    struct catalog_check c = { .id = SPAN("a"),
                               .type = SPAN("ttl"),
                               .ttl_ms = 1000,
                               .hide_after_ms = 90000,
                               .initial = CATALOG_CRITICAL };
    struct catalog_record r = {
        .name = SPAN("web"), .passing = 1, .warning = 1, .checks = &c, .n_checks = 1
    };
    setup(&w);
    catalog_set_monotonic_clock(w.c, CATALOG_HIDE_MS_MIN);
    /* Registering again restarts the time until deregistration. */
    for (int again = 0; again < 2; again++) {
        EXPECT(commit(
            &w, catalog_build_register_txn(&w.x, SPAN("1"), &r, CATALOG_KEEP_CHECKS, &w.plan)));
        w.x.now_ms += 89999;
        EXPECT(catalog_build_expire_instance_txn(&w.x, get(&w, "1"), INT64_MAX, &late) == ERR_OK &&
               !late.n_ops);
    }
    w.x.now_ms++;
    EXPECT(catalog_build_expire_instance_txn(&w.x, get(&w, "1"), INT64_MAX, &late) == ERR_OK &&
           late.n_ops);
    EXPECT(update_check(&w, "a", CATALOG_PASSING));
    w.plan = late;
    EXPECT(!commit(&w, ERR_OK) && update_check(&w, "a", CATALOG_CRITICAL));
    w.x.now_ms += 90000;
    /* a new leader waits before it expires instances */
    catalog_set_default_last_heartbeat_time(w.c, 0);
    EXPECT(catalog_build_expire_instance_txn(&w.x, get(&w, "1"), INT64_MAX, &late) == ERR_OK &&
           !late.n_ops);
    catalog_set_monotonic_clock(w.c, INT64_C(2) * CATALOG_HIDE_MS_MIN);
    EXPECT(commit(&w, catalog_build_expire_instance_txn(&w.x, get(&w, "1"), INT64_MAX, &w.plan)) &&
           !get(&w, "1"));
    EXPECT(teardown(&w));
}

static bool expires(struct fixture *w, int64_t contact_ms)
{
    return catalog_build_expire_instance_txn(&w->x, get(w, "1"), contact_ms, &w->plan) == ERR_OK &&
           w->plan.n_ops;
}

TEST(catalog_postpones_deregistration_while_writes_may_be_missed)
{
    for (int k = 0; k < 4; k++) {
        bool hides = k & 1, probed = k & 2;
        struct fixture w;
        struct catalog_check c = { .id = SPAN("a"),
                                   .type = probed ? SPAN("tcp") : SPAN("ttl"),
                                   .target = probed ? SPAN("127.0.0.1:80") : SPAN_NONE,
                                   .interval_ms = probed ? 10000 : 0,
                                   .ttl_ms = probed ? 0 : 10000,
                                   .hide_after_ms = hides ? 0 : CATALOG_HIDE_MS,
                                   .initial = CATALOG_CRITICAL };
        struct catalog_record r = {
            .name = SPAN("web"), .passing = 1, .warning = 1, .checks = &c, .n_checks = 1
        };
        setup(&w);
        catalog_set_monotonic_clock(w.c, CATALOG_HIDE_MS_MIN);
        EXPECT(commit(
            &w, catalog_build_register_txn(&w.x, SPAN("1"), &r, CATALOG_KEEP_CHECKS, &w.plan)));
        w.x.now_ms += CATALOG_HIDE_MS;
        if (hides) {
            EXPECT(expires(&w, 0) && commit(&w, ERR_OK) && get(&w, "1")->hidden);
            w.x.now_ms += CATALOG_FORGET_MS;
        }
        EXPECT(!expires(&w, 0) && !expires(&w, 69999) && expires(&w, 70000));
        w.x.now_ms += CATALOG_POSTPONE_MS - 1;
        EXPECT(!expires(&w, 0));
        w.x.now_ms++;
        EXPECT(expires(&w, 0) && commit(&w, ERR_OK) && !get(&w, "1"));
        EXPECT(teardown(&w));
    }
}

static bool store_result(struct fixture *w, enum catalog_status status)
{
    struct catalog_probe_result r = { .check = SPAN("a"), .status = status, .damps = true };
    return commit(w, catalog_build_probe_result_txn(&w->x, &r, &w->plan));
}

TEST(catalog_never_expires_an_instance_for_an_external_check)
{
    enum { WITH_TIME = 1, UNMARKED = 2 };
    for (int how = 0; how < 4; how++) {
        struct fixture w;
        struct catalog_check c = { .id = SPAN("a"),
                                   .type = SPAN("tcp"),
                                   .target = SPAN("localhost:80"),
                                   .interval_ms = 1000,
                                   .hide_after_ms = how & WITH_TIME ? CATALOG_HIDE_MS_MIN : 0,
                                   .initial = CATALOG_CRITICAL,
                                   .status = CATALOG_CRITICAL };
        struct catalog_record r = {
            .name = SPAN("web"), .passing = 1, .warning = 1, .checks = &c, .n_checks = 1
        };
        setup(&w);
        catalog_set_monotonic_clock(w.c, CATALOG_HIDE_MS_MIN);
        if (how & UNMARKED) { /* as release 0.4 stored it */
            w.x.agent = SPAN("far");
            EXPECT(commit(
                &w, catalog_build_register_txn(&w.x, SPAN("1"), &r, CATALOG_KEEP_CHECKS, &w.plan)));
        } else {
            EXPECT(commit(
                &w, catalog_build_external_registration_txn(&w.x, SPAN("1"), &r, &c, 1, &w.plan)));
        }
        const struct catalog_instance *i =
            catalog_find_service(w.c, w.x.ns, SPAN("web"))->instances.items[0];
        w.x.now_ms += 2 * CATALOG_FORGET_MS;
        EXPECT(catalog_build_expire_instance_txn(&w.x, i, INT64_MAX, &w.plan) == ERR_OK &&
               !w.plan.n_ops);
        EXPECT(commit(&w, catalog_build_hide_txn(&w.x, i, &w.plan)) && i->hidden);
        w.x.now_ms += 2 * CATALOG_FORGET_MS;
        EXPECT(catalog_build_expire_instance_txn(&w.x, i, INT64_MAX, &w.plan) == ERR_OK &&
               !w.plan.n_ops);
        EXPECT(teardown(&w));
    }
}

TEST(catalog_keeps_a_passing_instance_whose_recovery_is_delayed)
{
    struct fixture w;
    struct catalog_check c = { .id = SPAN("a"),
                               .type = SPAN("tcp"),
                               .target = SPAN("localhost:80"),
                               .interval_ms = 1000,
                               .hide_after_ms = CATALOG_HIDE_MS_MIN,
                               .initial = CATALOG_CRITICAL };
    struct catalog_record r = {
        .name = SPAN("web"), .passing = 1, .warning = 1, .checks = &c, .n_checks = 1
    };
    setup(&w);
    catalog_set_monotonic_clock(w.c, CATALOG_HIDE_MS_MIN);
    EXPECT(
        commit(&w, catalog_build_register_txn(&w.x, SPAN("1"), &r, CATALOG_KEEP_CHECKS, &w.plan)));
    for (int falls = 0; falls < 3; falls++)
        EXPECT(store_result(&w, CATALOG_PASSING) && store_result(&w, CATALOG_CRITICAL));
    w.x.now_ms += CATALOG_HIDE_MS_MIN - 1;
    EXPECT(store_result(&w, CATALOG_PASSING) && get(&w, "1")->held == CATALOG_DAMPED);
    w.x.now_ms++;
    EXPECT(catalog_build_expire_instance_txn(&w.x, get(&w, "1"), INT64_MAX, &w.plan) == ERR_OK &&
           !w.plan.n_ops);
    EXPECT(store_result(&w, CATALOG_CRITICAL));
    EXPECT(commit(&w, catalog_build_expire_instance_txn(&w.x, get(&w, "1"), INT64_MAX, &w.plan)) &&
           !get(&w, "1"));
    EXPECT(teardown(&w));
}

TEST(catalog_limits_writes_of_output)
{
    struct fixture w;
    const struct span outputs[] = { SPAN("1"), SPAN("2"), SPAN("3"), SPAN("4") };
    setup(&w);
    EXPECT(add(&w, "web", "1", "a"));
    for (int i = 0; i < 3; i++) {
        EXPECT(catalog_should_store_check_output(w.c, get(&w, "1"), 0, outputs[i]));
        EXPECT(
            commit(&w, catalog_build_set_check_output_txn(&w.x, SPAN("a"), outputs[i], &w.plan)));
        EXPECT(!catalog_should_store_check_output(w.c, get(&w, "1"), 0, outputs[i]));
    }
    EXPECT(!catalog_should_store_check_output(w.c, get(&w, "1"), 0, outputs[3]));
    catalog_set_monotonic_clock(w.c, INT64_C(5) * 60 * 1000);
    EXPECT(catalog_should_store_check_output(w.c, get(&w, "1"), 0, outputs[3]));
    /* Invalid UTF-8 is replaced when the output is stored. Reporting the same bytes again must
     * still count as unchanged. */
    catalog_set_monotonic_clock(w.c, INT64_C(60) * 60 * 1000);
    EXPECT(
        commit(&w, catalog_build_set_check_output_txn(&w.x, SPAN("a"), SPAN("caf\xe9"), &w.plan)));
    EXPECT(!catalog_should_store_check_output(w.c, get(&w, "1"), 0, SPAN("caf\xe9")));
    EXPECT(catalog_should_store_check_output(w.c, get(&w, "1"), 0, SPAN("caf\xc3\xa9")));
    EXPECT(teardown(&w));
}

static void save_id_length(void *context, const struct catalog_key_parts *gone,
                           const struct kv_version *tombstone)
{
    (void)tombstone;
    struct span *last = context;
    last->len = gone->id.len; /* the newest ID's length: 2 for "w2" */
}

TEST(catalog_registers_anew)
{
    struct fixture w;
    setup(&w);
    struct catalog_pair more = { SPAN("hostName"), SPAN("h") };
    struct catalog_check c = { .id = SPAN("service:w2"),
                               .ttl_ms = 1000,
                               .initial = CATALOG_PASSING,
                               .status = CATALOG_WARNING,
                               .output = SPAN("said so") };
    struct catalog_record r = { .name = SPAN("web"), .passing = 1, .warning = 1, .checks = &c };
    r.n_checks = 1;
    r.more = &more;
    r.n_more = 1;
    EXPECT(add(&w, "web", "w2", "service:w2") && add(&w, "web", "w2", "other"));
    EXPECT(commit(
        &w, catalog_build_set_maintenance_txn(&w.x, SPAN("w2"), true, SPAN("rack"), &w.plan)));
    EXPECT(commit(&w, catalog_build_overwrite_instance_txn(&w.x, SPAN("w2"), &r, &w.plan)));
    struct catalog_check now = check_at(&w, "w2", 0);
    EXPECT(get(&w, "w2")->n_checks == 1 && now.status == CATALOG_WARNING);
    EXPECT(span_is(now.output, "said so") && now.since_ms == 1000);
    EXPECT(catalog_instance_status(get(&w, "w2")) == CATALOG_MAINTENANCE);
    struct catalog_record back;
    catalog_read_instance_record(get(&w, "w2"), &w.arena, &back);
    EXPECT(back.n_more == 1 && span_is(back.more[0].value, "h"));
    EXPECT(!commit(&w, catalog_build_overwrite_instance_txn(&w.x, SPAN("w2"), &r, &w.plan)) &&
           w.err == ERR_OK);
    /* Deregistrations can be listed by revision. */
    int64_t before = kv_revision(w.kv);
    struct span last = SPAN_NONE;
    EXPECT(commit(&w, catalog_build_deregister_txn(&w.x, SPAN("w2"), &w.plan)));
    catalog_visit_deregistered_since(w.c, SPAN("default"), before + 1, save_id_length, &last);
    EXPECT(last.len == 0);
    catalog_visit_deregistered_since(w.c, SPAN("default"), before, save_id_length, &last);
    EXPECT(last.len == 2);
    EXPECT(teardown(&w));
}

TEST(catalog_nodes_by_name)
{
    struct fixture w;
    struct catalog_address at;
    setup(&w);
    struct catalog_pair rack = { SPAN("rack"), SPAN("r1") };
    struct catalog_check up = { .id = SPAN("up"), .status = CATALOG_CRITICAL };
    struct catalog_record host = {
        .address = SPAN("10.7.0.1"), .passing = 1, .warning = 1, .meta = &rack, .n_meta = 1
    };
    struct catalog_record r = {
        .name = SPAN("web"), .address = SPAN("10.7.0.1"), .passing = 1, .warning = 1
    };
    EXPECT(catalog_parse_address(host.address, &at));
    EXPECT(span_is(catalog_node_name_to_key_segment(w.c, w.x.ns, SPAN("ip-10-0-0-5"), &w.arena),
                   "10.0.0.5"));
    EXPECT(span_is(catalog_node_name_to_key_segment(w.c, w.x.ns, SPAN("far"), &w.arena), "far"));
    w.x.agent = SPAN("far");
    EXPECT(catalog_build_external_registration_txn(&w.x, SPAN("w1"), NULL, &up, 1, &w.plan) ==
           ERR_INSTANCE_NOT_FOUND);
    EXPECT(commit(&w,
                  catalog_build_external_registration_txn(&w.x, SPAN("w1"), &r, NULL, 0, &w.plan)));
    EXPECT(commit(
        &w, catalog_build_external_registration_txn(&w.x, SPAN_NONE, &host, NULL, 0, &w.plan)));
    const struct catalog_agent *a = catalog_find_node(w.c, w.x.ns, SPAN("far"));
    EXPECT(a && a->named && memcmp(&a->address, &at, sizeof(at)) == 0);
    const struct catalog_instance *i = catalog_find_instance_by_address(w.c, w.x.ns, &at);
    EXPECT(i && i->service && catalog_instance_status(i) == CATALOG_PASSING);
    /* A host's check applies to all its instances, and survives a re-registration of the host. */
    EXPECT(commit(&w,
                  catalog_build_external_registration_txn(&w.x, SPAN_NONE, NULL, &up, 1, &w.plan)));
    EXPECT(catalog_instance_status(i) == CATALOG_CRITICAL);
    host.address = SPAN("far.example");
    EXPECT(commit(
        &w, catalog_build_external_registration_txn(&w.x, SPAN_NONE, &host, NULL, 0, &w.plan)));
    EXPECT(a->address.host == CATALOG_HOST_NAME && catalog_instance_status(i) == CATALOG_CRITICAL);
    EXPECT(!commit(&w, catalog_build_external_registration_txn(&w.x, SPAN_NONE, &host, &up, 1,
                                                               &w.plan)) &&
           w.err == ERR_OK);
    EXPECT(commit(&w, catalog_build_remove_check_txn(&w.x, SPAN("up"), &w.plan)));
    catalog_read_agent_record(a, &w.arena, &r);
    EXPECT(r.n_checks == 0 && r.n_meta == 1 && span_is(r.address, "far.example"));
    EXPECT(commit(&w, catalog_build_deregister_txn(&w.x, SPAN("w1"), &w.plan)));
    EXPECT(commit(&w, catalog_build_deregister_txn(&w.x, SPAN_NONE, &w.plan)));
    EXPECT(!catalog_find_node(w.c, w.x.ns, SPAN("far")) &&
           !catalog_find_instance_by_address(w.c, w.x.ns, &at));
    EXPECT(teardown(&w));
}

static bool reaps(struct fixture *w, const struct catalog_instance *i, int64_t watched_ms,
                  int64_t contact_ms)
{
    return catalog_build_reap_txn(&w->x, i, 5000, watched_ms, contact_ms, &w->plan) == ERR_OK &&
           w->plan.n_ops;
}

TEST(catalog_reaps_a_host_only_after_watching_it_stay_dead)
{
    struct fixture w;
    struct catalog_check heartbeat = { .id = SPAN(CATALOG_HOST_CHECK),
                                       .type = SPAN("ttl"),
                                       .ttl_ms = 1000 };
    setup(&w);
    EXPECT(add(&w, "web", "1", "") &&
           commit(&w, catalog_build_add_check_txn(&w.x, SPAN_NONE, &heartbeat, &w.plan)));
    const struct catalog_instance *web = get(&w, "1"), *host = web->agent->itself;
    w.x.now_ms += 100000;
    EXPECT(!reaps(&w, web, INT64_MAX, INT64_MAX));
    EXPECT(update_check(&w, CATALOG_HOST_CHECK, CATALOG_CRITICAL));
    w.x.now_ms += 4999;
    EXPECT(!reaps(&w, web, INT64_MAX, INT64_MAX));
    w.x.now_ms++;
    EXPECT(!reaps(&w, web, 5999, INT64_MAX));       /* the leader is new */
    EXPECT(!reaps(&w, web, INT64_MAX, 5999));       /* a member was unreachable */
    EXPECT(!reaps(&w, host, INT64_MAX, INT64_MAX)); /* its instances go first */
    EXPECT(reaps(&w, web, 6000, 6000));
    struct txn late = w.plan;
    EXPECT(update_check(&w, CATALOG_HOST_CHECK, CATALOG_PASSING));
    w.plan = late;
    EXPECT(!commit(&w, ERR_OK) && update_check(&w, CATALOG_HOST_CHECK, CATALOG_CRITICAL));
    w.x.now_ms += 5000;
    EXPECT(reaps(&w, web, 6000, 6000) && commit(&w, ERR_OK));
    EXPECT(reaps(&w, host, 6000, 6000) && commit(&w, ERR_OK));
    EXPECT(!catalog_find_agent(w.c, SPAN("default"), w.x.agent));
    EXPECT(teardown(&w));
}
