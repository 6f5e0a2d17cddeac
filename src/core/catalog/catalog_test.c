#include "base/format.h"
#include "base/prng.h"
#include "base/test.h"
#include "core/catalog/catalog_int.h"

/* Tests that the index follows the store. The fixture holds a store, its index, and the
 * notifications of the last change. */
struct fixture {
    struct alloc heap;
    struct kv *kv;
    struct catalog *c;
    struct arena arena;
    const struct catalog_invalidated_query *touched;
    size_t n_touched;
};

static void setup(struct fixture *w)
{
    alloc_heap(&w->heap);
    w->kv = kv_open(&w->heap);
    w->c = catalog_open(&w->heap);
    arena_open(&w->arena, &w->heap);
}

static int teardown(struct fixture *w)
{
    catalog_close(w->c);
    kv_close(w->kv);
    arena_close(&w->arena);
    return w->heap.used == 0;
}

static void apply_changes(struct fixture *w)
{
    const struct kv_change *changes;
    size_t n;
    kv_end(w->kv, &changes, &n);
    catalog_apply_kv_changes(w->c, w->kv, changes, n);
    w->n_touched = catalog_get_blocking_queries_to_wake(w->c, &w->touched);
}

static void put(struct fixture *w, const char *key, const char *value)
{
    struct kv_put p = { .key = span_text(key), .value = span_text(value) };
    struct kv_put_result result;
    kv_begin(w->kv, 1, SPAN_NONE);
    if (kv_put(w->kv, &p, &result) == ERR_OK)
        apply_changes(w);
}

static void delete_key(struct fixture *w, const char *key)
{
    struct kv_delete d = { .key = span_text(key) };
    struct kv_delete_result result;
    kv_begin(w->kv, 1, SPAN_NONE);
    if (kv_delete(w->kv, &d, &w->arena, &result) == ERR_OK)
        apply_changes(w);
}

static bool was_touched(const struct fixture *w, const char *service)
{
    bool did = false;
    for (size_t i = 0; i < w->n_touched; i++)
        did = did || span_is(w->touched[i].service, service);
    return did;
}

static const struct catalog_service *service(const struct fixture *w, const char *name)
{
    return catalog_find_service(w->c, SPAN("default"), span_text(name));
}

#define ROOT "confman/service/default/"
#define HEALTH "confman/health/default/"

TEST(catalog_finds_instances)
{
    struct fixture w;
    setup(&w);
    put(&w, ROOT "web/10.0.0.5/web-1",
        "{\"name\":\"Web\",\"port\":80,\"tags\":[\"v1\",\"Blue\"],\"meta\":{\"a\":\"b\"}}");
    put(&w, ROOT "web/10.0.0.5/a/b", "{\"name\":\"web\",\"address\":\"::ffff:1.2.3.4\"}");
    const struct catalog_service *s = service(&w, "WEB");
    EXPECT(s && s->instances.n == 2 && was_touched(&w, "web") && !was_touched(&w, "other"));
    const struct catalog_instance *i = s->instances.items[1];
    EXPECT(span_is(catalog_instance_id(i), "web-1") && i->port == 80 && i->passing == 1);
    EXPECT(i->address.host == CATALOG_IPV4 && i->address.bytes[0] == 10);
    EXPECT(catalog_instance_has_tag(i, SPAN("blue")) && !catalog_instance_has_tag(i, SPAN("v2")));
    EXPECT(s->instances.items[0]->address.bytes[3] == 4);
    struct catalog_address at;
    EXPECT(catalog_parse_address(SPAN("1.2.3.4"), &at));
    EXPECT(catalog_find_instance_by_address(w.c, SPAN("Default"), &at) == s->instances.items[0]);
    EXPECT(catalog_parse_address(SPAN("10.0.0.5"), &at));
    EXPECT(catalog_find_instance_by_address(w.c, SPAN("default"), &at) == i);
    EXPECT(catalog_parse_address(SPAN("10.0.0.6"), &at));
    EXPECT(!catalog_find_instance_by_address(w.c, SPAN("default"), &at));
    EXPECT(catalog_instance_status(i) == CATALOG_PASSING);
    struct catalog_record r;
    catalog_read_instance_record(i, &w.arena, &r);
    EXPECT(r.n_meta == 1 && span_is(r.meta[0].value, "b") && span_is(r.name, "Web"));
    const struct catalog_agent *a = catalog_find_agent(w.c, SPAN("default"), SPAN("10.0.0.5"));
    EXPECT(a && catalog_find_instance(a, SPAN("a/b")) == s->instances.items[0]);
    EXPECT(!catalog_find_instance(a, SPAN("none")));
    delete_key(&w, ROOT "web/10.0.0.5/a/b");
    delete_key(&w, ROOT "web/10.0.0.5/web-1");
    EXPECT(!service(&w, "web") && !catalog_find_agent(w.c, SPAN("default"), SPAN("10.0.0.5")));
    EXPECT(teardown(&w));
}

TEST(catalog_leaves_nonsense_out)
{
    struct fixture w;
    setup(&w);
    put(&w, ROOT "web/10.0.0.5/1", "{\"port\":\"80\"}");
    put(&w, ROOT "web/10.0.0.5/2", "no JSON");
    put(&w, ROOT "web/10.0.0.5/3", "{\"port\":65536}");
    put(&w, ROOT "web/10.0.0.5", "{}");
    put(&w, ROOT "web/10.0.0.5/", "{}");
    put(&w, ROOT "web/10.0.0.5/4", "{\"checks\":[{\"name\":\"without an ID\"}]}");
    EXPECT(!service(&w, "web"));
    put(&w, ROOT "web/10.0.0.5/2", "{}");
    EXPECT(service(&w, "web")->instances.n == 1);
    EXPECT(teardown(&w));
}

TEST(catalog_status_is_the_worst)
{
    struct fixture w;
    setup(&w);
    put(&w, ROOT "web/10.0.0.5/1", "{\"checks\":[{\"id\":\"a\"},{\"id\":\"b\"}]}");
    const struct catalog_instance *i = service(&w, "web")->instances.items[0];
    EXPECT(catalog_instance_status(i) == CATALOG_CRITICAL);
    put(&w, HEALTH "web/10.0.0.5/1",
        "{\"checks\":{\"a\":{\"status\":\"passing\"},\"b\":{\"status\":\"warning\"}}}");
    EXPECT(catalog_instance_status(i) == CATALOG_WARNING && i->statuses == 4 &&
           was_touched(&w, "web"));
    put(&w, ROOT "/10.0.0.5/", "{\"checks\":[{\"id\":\"disk\"}]}");
    EXPECT(catalog_instance_status(i) == CATALOG_CRITICAL && was_touched(&w, "web"));
    EXPECT(catalog_service_revision(w.c, SPAN("default"), SPAN("web")) == kv_revision(w.kv));
    put(&w, ROOT "web/10.0.0.5/1", "{\"weights\":{\"passing\":9,\"warning\":2}}");
    put(&w, HEALTH "/10.0.0.5/", "{\"checks\":{\"disk\":{\"status\":\"passing\"}}}");
    EXPECT(catalog_instance_weight(service(&w, "web")->instances.items[0]) == 9);
    put(&w, HEALTH "/10.0.0.5/", "{\"checks\":{\"disk\":{\"status\":\"warning\"}}}");
    i = service(&w, "web")->instances.items[0];
    EXPECT(catalog_instance_weight(i) == 2); /* The agent's status applies to all its instances. */
    put(&w, "confman/maintenance/default/web/10.0.0.5/1", "{\"on\":true,\"reason\":\"rack\"}");
    struct span reason;
    EXPECT(catalog_instance_status(i) == CATALOG_MAINTENANCE);
    EXPECT(catalog_instance_is_in_maintenance(i, &w.arena, &reason) && span_is(reason, "rack"));
    put(&w, HEALTH "web/10.0.0.5/1", "{\"hidden\":true}");
    EXPECT(!service(&w, "web"));
    EXPECT(catalog_service_revision(w.c, SPAN("default"), SPAN("web")) == kv_revision(w.kv));
    EXPECT(teardown(&w));
}

TEST(catalog_rebuilt_is_the_same)
{
    struct fixture w;
    setup(&w);
    char key[100];
    for (int i = 0; i < 500; i++) {
        snprintf(key, sizeof(key), ROOT "s%d/10.0.0.%d/%d", i % 7, i % 11, i);
        put(&w, key, i % 5 ? "{\"tags\":[\"a\"]}" : "{\"gone\":true}");
    }
    put(&w, "confman/services/default", "1");
    int64_t before[8];
    for (int i = 0; i < 7; i++) {
        snprintf(key, sizeof(key), "s%d", i);
        before[i] = catalog_service_revision(w.c, SPAN("default"), span_text(key));
    }
    before[7] = catalog_service_revision(w.c, SPAN("default"), SPAN("none"));
    EXPECT(before[7] == kv_revision(w.kv) - 5);
    catalog_begin_rebuild(w.c);
    int steps = 1;
    while (catalog_rebuild_step(w.c, w.kv, 10))
        steps++;
    EXPECT(steps > 50 && catalog_is_ready(w.c));
    for (int i = 0; i < 7; i++) {
        snprintf(key, sizeof(key), "s%d", i);
        EXPECT(before[i] == catalog_service_revision(w.c, SPAN("default"), span_text(key)));
    }
    EXPECT(before[7] == catalog_service_revision(w.c, SPAN("default"), SPAN("none")));
    EXPECT(catalog_service_list_revision(w.c, SPAN("default")) == kv_revision(w.kv));
    struct catalog_iterator walk;
    catalog_iterate_services(w.c, SPAN("default"), &walk);
    size_t n = 0, instances = 0;
    for (const struct catalog_service *s; (s = catalog_next_service(&walk)); n++)
        instances += s->instances.n;
    EXPECT(n == 7 && instances == 400);
    EXPECT(teardown(&w));
}

TEST(catalog_rebuild_keeps_the_revisions_of_a_node)
{
    struct fixture w;
    const char *keys[] = { HEALTH "/10.0.0.5/", "confman/maintenance/default//10.0.0.5/" };
    setup(&w);
    put(&w, ROOT "/10.0.0.5/", "{}");
    put(&w, ROOT "web/10.0.0.5/1", "{}");
    for (int i = 0; i < 2; i++) {
        put(&w, keys[i], "{}");
        catalog_begin_rebuild(w.c);
        EXPECT(!catalog_rebuild_step(w.c, w.kv, 10));
        EXPECT(catalog_service_revision(w.c, SPAN("default"), SPAN("web")) == kv_revision(w.kv));
    }
    EXPECT(teardown(&w));
}

TEST(catalog_rebuild_keeps_the_revision_at_which_a_node_was_removed)
{
    struct fixture w;
    struct txn purge;
    setup(&w);
    put(&w, ROOT "/10.0.0.5/", "{}");
    put(&w, ROOT "web/10.0.0.5/1", "{}");
    put(&w, ROOT "/10.0.0.5/", CATALOG_GONE);
    int64_t removed = kv_revision(w.kv);
    put(&w, ROOT "other/10.0.0.6/1", CATALOG_GONE);
    catalog_begin_rebuild(w.c);
    EXPECT(!catalog_rebuild_step(w.c, w.kv, 10));
    EXPECT(catalog_service_revision(w.c, SPAN("default"), SPAN("web")) == removed);
    struct catalog_write_context later = { .catalog = w.c, .now_ms = INT64_MAX, .arena = &w.arena };
    catalog_build_txn_to_purge_tombstones(&later, &purge);
    EXPECT(!purge.n_ops);
    put(&w, ROOT "web/10.0.0.5/1", "{}");
    catalog_build_txn_to_purge_tombstones(&later, &purge);
    EXPECT(purge.n_ops == 1);
    EXPECT(teardown(&w));
}

TEST(catalog_index_with_a_shadow_is_above_that_of_older_results)
{
    struct fixture w;
    struct catalog_overlay_entry *list = NULL;
    setup(&w);
    put(&w, ROOT "web/10.0.0.5/1", "{\"port\":1}");
    catalog_overlay_put_uncommitted_value(w.c, &(struct catalog_write_context){ .kv = w.kv }, &list,
                                          SPAN(ROOT "web/10.0.0.6/1"), SPAN("{}"));
    put(&w, ROOT "web/10.0.0.5/1", "{\"port\":2}");
    uint64_t older = (uint64_t)kv_revision(w.kv) << 8;
    put(&w, ROOT "web/10.0.0.5/1", "{\"port\":3}");
    EXPECT(catalog_blocking_query_index(w.c, SPAN("default"), SPAN("web"), kv_revision(w.kv)) >
           older);
    catalog_clear_overlay(w.c, w.kv, &list);
    EXPECT(teardown(&w));
}

TEST(catalog_members_are_nodes)
{
    struct fixture w;
    setup(&w);
    struct catalog_member members[] = { { SPAN("m1"), SPAN("10.0.0.1"), 2380 },
                                        { SPAN("m2"), SPAN("10.0.0.1"), 2381 },
                                        { SPAN("m3"), SPAN("fe80::1"), 2380 } };
    char out[CATALOG_NODE_NAME];
    struct span ns = SPAN("default");
    put(&w, ROOT "web/10.0.0.1/1", "{}");
    put(&w, ROOT "web/10.0.0.5/1", "{}");
    put(&w, ROOT "web/2001:db8::5/1", "{}");
    catalog_set_members(w.c, members, 3);
    EXPECT(service(&w, "consul")->instances.n == 2);
    const struct catalog_agent *a = catalog_find_node(w.c, ns, SPAN("M1"));
    EXPECT(a && a == catalog_find_agent(w.c, ns, SPAN("10.0.0.1")));
    EXPECT(span_is(catalog_node_name(a, out), "m1") && !catalog_find_node(w.c, ns, SPAN("m2")));
    EXPECT(catalog_find_instance(a, SPAN("consul"))->port == 2380);
    a = catalog_find_node(w.c, ns, SPAN("ip-10-0-0-5"));
    EXPECT(a && span_is(catalog_node_name(a, out), "ip-10-0-0-5"));
    a = catalog_find_node(w.c, ns, SPAN("ip-2001-db8-0-0-0-0-0-5"));
    EXPECT(a && span_is(catalog_node_name(a, out), "ip-2001-db8-0-0-0-0-0-5"));
    EXPECT(!catalog_find_node(w.c, ns, SPAN("ip-10-0-0-1")) &&
           !catalog_find_node(w.c, ns, SPAN("ip-")));
    catalog_begin_rebuild(w.c);
    while (catalog_rebuild_step(w.c, w.kv, 10))
        ;
    EXPECT(service(&w, "consul")->instances.n == 2);
    catalog_set_members(w.c, members, 1);
    EXPECT(service(&w, "consul")->instances.n == 1);
    EXPECT(!catalog_find_agent(w.c, ns, SPAN("fe80::1")));
    EXPECT(teardown(&w));
}

TEST(catalog_address_index_forgets_instances_of_named_nodes)
{
    struct fixture w;
    struct catalog_address at;
    setup(&w);
    put(&w, ROOT "/db/", "{\"address\":\"10.0.0.7\"}");
    put(&w, ROOT "pg/db/pg", "{\"name\":\"pg\"}");
    EXPECT(catalog_parse_address(SPAN("10.0.0.7"), &at));
    EXPECT(catalog_find_instance_by_address(w.c, SPAN("default"), &at));
    delete_key(&w, ROOT "pg/db/pg");
    const struct catalog_instance *node =
        catalog_find_instance_by_address(w.c, SPAN("default"), &at);
    EXPECT(node && !node->service);
    delete_key(&w, ROOT "/db/");
    EXPECT(!catalog_find_instance_by_address(w.c, SPAN("default"), &at));
    EXPECT(teardown(&w));
}

TEST(catalog_instances_that_share_an_address_leave_in_any_order)
{
    static const char *const keys[] = { ROOT "pg/10.0.0.1/a", ROOT "pg/10.0.0.1/b",
                                        ROOT "pg/10.0.0.1/c" };
    struct fixture w;
    struct catalog_address at;
    setup(&w);
    EXPECT(catalog_parse_address(SPAN("10.0.0.7"), &at));
    for (size_t first = 0; first < 3; first++) {
        for (size_t i = 0; i < 3; i++)
            put(&w, keys[i], "{\"name\":\"pg\",\"address\":\"10.0.0.7\"}");
        for (size_t i = 0; i < 3; i++) {
            EXPECT(catalog_find_instance_by_address(w.c, SPAN("default"), &at));
            delete_key(&w, keys[(first + i) % 3]);
        }
        EXPECT(!catalog_find_instance_by_address(w.c, SPAN("default"), &at));
    }
    EXPECT(teardown(&w));
}

TEST(catalog_finds_the_instances_of_a_service_by_id)
{
    struct fixture w;
    setup(&w);
    put(&w, ROOT "pg/10.0.0.2/a", "{\"name\":\"pg\"}");
    put(&w, ROOT "pg/10.0.0.1/b", "{\"name\":\"pg\"}");
    put(&w, ROOT "pg/10.0.0.1/a", "{\"name\":\"pg\"}");
    const struct catalog_service *pg = service(&w, "pg");
    EXPECT(catalog_service_instances_with_id(pg, SPAN("a"), SPAN_NONE).n == 2);
    struct catalog_list one = catalog_service_instances_with_id(pg, SPAN("a"), SPAN("10.0.0.2"));
    EXPECT(one.n == 1 && span_is(one.items[0]->agent->text, "10.0.0.2"));
    EXPECT(!catalog_service_instances_with_id(pg, SPAN("b"), SPAN("10.0.0.2")).n);
    delete_key(&w, ROOT "pg/10.0.0.1/a");
    EXPECT(catalog_service_instances_with_id(pg, SPAN("a"), SPAN_NONE).n == 1);
    EXPECT(!catalog_service_instances_with_id(pg, SPAN("c"), SPAN_NONE).n);
    EXPECT(teardown(&w));
}

TEST(catalog_keeps_instances_sorted_while_lists_grow_and_shrink)
{
    enum { N = 101 };
    /* Each round adds or removes all IDs, in ascending, descending or scattered order. */
    static const int strides[] = { 1, 1, N - 1, N - 1, 37, 59, 1, N - 1, N - 1, 1 };
    bool present[N] = { false };
    char text[200];
    struct fixture w;
    setup(&w);
    for (int step = 0; step < N * (int)(sizeof(strides) / sizeof(*strides)); step++) {
        int id = step * strides[step / N] % N;
        snprintf(text, sizeof(text), "%spg/10.0.0.1/%03d", ROOT, id);
        present[id] = !present[id];
        if (present[id])
            put(&w, text, "{\"name\":\"pg\"}");
        else
            delete_key(&w, text);
        const struct catalog_service *s = service(&w, "pg");
        uint32_t at = 0;
        for (id = 0; id < N; id++) {
            if (!present[id])
                continue;
            snprintf(text, sizeof(text), "%03d", id);
            EXPECT(s && at < s->instances.n);
            const struct catalog_instance *i = s->instances.items[at++];
            EXPECT(span_is(catalog_instance_id(i), text));
            EXPECT(catalog_find_instance(i->agent, span_text(text)) == i);
        }
        EXPECT(at == (s ? s->instances.n : 0));
    }
    EXPECT(teardown(&w));
}

TEST(catalog_registration_replaces_the_instance_of_a_member)
{
    struct fixture w;
    struct catalog_member m = { SPAN("n1"), SPAN("10.0.0.1"), 2380 };
    const char *key = ROOT "consul/10.0.0.1/consul";
    setup(&w);
    catalog_set_members(w.c, &m, 1);
    put(&w, key, "{\"name\":\"consul\",\"port\":1}");
    m.port++;
    catalog_set_members(w.c, &m, 1);
    const struct catalog_service *s = service(&w, "consul");
    EXPECT(s && s->instances.n == 1 && s->instances.items[0]->port == 1);
    delete_key(&w, key);
    put(&w, HEALTH "consul/10.0.0.1/consul", "{}");
    s = service(&w, "consul");
    EXPECT(s && s->instances.n == 1 && s->instances.items[0]->port == m.port);
    catalog_set_members(w.c, NULL, 0);
    EXPECT(!service(&w, "consul"));
    EXPECT(teardown(&w));
}

static bool record_lists(struct fixture *w, const struct catalog_instance *i,
                         enum catalog_status status)
{
    struct catalog_record r;
    struct span reason;
    if (!i || i->hidden)
        return false;
    catalog_read_instance_record(i, &w->arena, &r);
    for (size_t k = 0; k < r.n_checks; k++)
        if (r.checks[k].status == status)
            return true;
    return status == CATALOG_CRITICAL && catalog_instance_is_in_maintenance(i, &w->arena, &reason);
}

/* Like catalog_node_matches, from the records instead of the index. */
static bool records_match(struct fixture *w, const struct catalog_agent *a,
                          struct catalog_node_query q)
{
    struct catalog_record r;
    size_t found = 0;
    bool has = q.status == CATALOG_PASSING || record_lists(w, a->itself, q.status);
    for (uint32_t k = 0; k < a->instances.n; k++)
        has = has || record_lists(w, a->instances.items[k], q.status);
    catalog_read_agent_record(a, &w->arena, &r);
    for (size_t k = 0; k < q.n_meta; k++)
        for (size_t i = 0; i < r.n_meta; i++)
            found += span_equal(r.meta[i].name, q.meta[k].name) &&
                     span_equal(r.meta[i].value, q.meta[k].value);
    return has && found == q.n_meta;
}

static void change_at_random(struct fixture *w, struct prng *p)
{
    static const char *const ids[] = { "", "i1", "i2" };
    const char *id = ids[prng_below(p, 3)], *name = *id ? "web" : "", *value;
    const char *status = catalog_status_text((enum catalog_status)prng_below(p, 3));
    unsigned kind = (unsigned)prng_below(p, CATALOG_KEY_KINDS), x = (unsigned)prng_below(p, 4);
    const char *key = arena_format(&w->arena, "%sdefault/%s/10.0.0.%d/%s", catalog_prefixes[kind],
                                   name, (int)prng_below(p, 6), id);
    if (kind == CATALOG_KEY_RECORD)
        value = arena_format(&w->arena,
                             "{\"name\":\"%s\",\"meta\":{\"a\":\"%u\",\"b\":\"%u\"},\"checks\":["
                             "{\"id\":\"c\",\"type\":\"ttl\",\"initial\":\"passing\"},"
                             "{\"id\":\"d\",\"type\":\"ttl\",\"initial\":\"%s\"}]}",
                             name, x / 2, x % 2, status);
    else if (kind == CATALOG_KEY_HEALTH)
        value = arena_format(&w->arena, "{\"hidden\":%s,\"checks\":{\"c\":{\"status\":\"%s\"}}}",
                             x ? "false" : "true", status);
    else
        value = x ? CATALOG_NOT_MAINTAINED : "{\"on\":true}";
    if (prng_below(p, 4))
        put(w, key, value);
    else
        delete_key(w, key);
}

TEST(catalog_finds_the_nodes_that_their_records_describe)
{
    const struct catalog_pair meta[] = { { SPAN("a"), SPAN("1") }, { SPAN("b"), SPAN("0") } };
    struct fixture w;
    struct prng p = { 1 };
    size_t matches[9] = { 0 };
    setup(&w);
    for (int step = 1; step <= 3000; step++) {
        change_at_random(&w, &p);
        if (step % 500 == 0)
            catalog_begin_rebuild(w.c);
        while (catalog_rebuild_step(w.c, w.kv, 5))
            continue;
        for (size_t k = 0; k < 9; k++) {
            struct catalog_node_query q = { meta, k / 3, (enum catalog_status)(k % 3) };
            struct catalog_iterator all;
            struct catalog_node_iterator some;
            catalog_iterate_agents(w.c, SPAN("default"), &all);
            catalog_iterate_nodes(w.c, SPAN("default"), q, &some);
            for (const struct catalog_agent *a; (a = catalog_next_agent(&all)) != NULL;) {
                bool wanted = records_match(&w, a, q);
                EXPECT(catalog_node_matches(a, &q) == wanted);
                EXPECT(!wanted || catalog_next_node(&some) == a);
                matches[k] += wanted;
            }
            EXPECT(!catalog_next_node(&some));
        }
        arena_reset(&w.arena);
    }
    for (size_t k = 1; k < 9; k++)
        EXPECT(matches[k] > 0 && matches[k] < matches[0]);
    EXPECT(teardown(&w));
}
