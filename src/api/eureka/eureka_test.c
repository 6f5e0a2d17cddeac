/* Tests the parsing of Eureka's paths and registrations. */
#include "api/eureka/eureka.h"
#include "base/check.h"
#include "base/format.h"
#include "base/test.h"
#include "core/catalog/provisional.h"

struct fixture {
    struct alloc heap;
    struct arena arena;
    struct eureka_call call;
    const char *detail;
};

static void setup(struct fixture *w)
{
    alloc_heap(&w->heap);
    arena_open(&w->arena, &w->heap);
}

static bool teardown(struct fixture *w)
{
    arena_close(&w->arena);
    return w->heap.used == 0;
}

static enum err parse_request(struct fixture *w, const char *method, const char *target,
                              const char *body)
{
    struct http_header type = { SPAN("content-type"),
                                body[0] == '<' ? SPAN("text/xml") : SPAN("application/json") };
    struct http_request r = {
        .method = span_text(method), .headers = &type, .header_count = 1, .body = span_text(body)
    };
    http_target(span_text(target), &r.path, &r.query);
    return eureka_parse_request(&r, &w->arena, &w->call, &w->detail);
}

TEST(eureka_paths)
{
    struct fixture w;
    setup(&w);
    EXPECT(eureka_handles_path(SPAN("/eureka")) && eureka_handles_path(SPAN("/eureka/apps")));
    EXPECT(!eureka_handles_path(SPAN("/eurekas")) && !eureka_handles_path(SPAN("/v1/eureka")));
    EXPECT(parse_request(&w, "GET", "/eureka/apps/", "") == ERR_OK && w.call.op == EUREKA_APPS);
    EXPECT(parse_request(&w, "GET", "/eureka/v2//apps/delta", "") == ERR_OK &&
           w.call.op == EUREKA_DELTA);
    EXPECT(parse_request(&w, "GET", "/eureka/apps/A%2Fb", "") == ERR_OK && w.call.op == EUREKA_APP);
    EXPECT(span_is(w.call.app, "A/b") && !w.call.id.len && !w.call.json);
    EXPECT(parse_request(&w, "PUT", "/eureka/apps/A/h:1?lastDirtyTimestamp=17&status=UP", "") ==
           ERR_OK);
    EXPECT(w.call.op == EUREKA_RENEW && span_is(w.call.id, "h:1") && w.call.dirty_ms == 17);
    EXPECT(parse_request(&w, "GET", "/eureka/instances/h", "") == ERR_OK &&
           span_is(w.call.id, "h"));
    EXPECT(parse_request(&w, "PUT", "/eureka/apps/A/h/status?value=down", "") == ERR_OK);
    EXPECT(w.call.op == EUREKA_OVERRIDE && w.call.status == EUREKA_DOWN);
    EXPECT(parse_request(&w, "PUT", "/eureka/apps/A/h/metadata?a=1&b=", "") == ERR_OK &&
           w.call.n_pairs == 2);
    EXPECT(parse_request(&w, "PUT", "/eureka/apps/A/h/status", "") == ERR_BAD_REQUEST);
    EXPECT(parse_request(&w, "POST", "/eureka/apps", "") == ERR_METHOD_NOT_ALLOWED);
    EXPECT(!strcmp(w.detail, "GET, HEAD"));
    EXPECT(parse_request(&w, "GET", "/eureka/apps/a/b/c/d/e", "") == ERR_NOT_FOUND);
    EXPECT(parse_request(&w, "GET", "/eureka", "") == ERR_NOT_FOUND);
    EXPECT(teardown(&w));
}

#define CENTER "\"dataCenterInfo\":{\"name\":\"MyOwn\"}"

TEST(eureka_registrations)
{
    struct fixture w;
    struct catalog_record r;
    struct span id;
    setup(&w);
    EXPECT(parse_request(
               &w, "POST", "/eureka/apps/SHOP",
               "\xef\xbb\xbf{\"instance\":{\"app\":\"SHOP\",\"hostName\":\"h\",\"vipAddress\":"
               "\"shop\","
               "\"ipAddr\":\"10.0.0.5\",\"port\":{\"$\":\"80\",\"@enabled\":true},"
               "\"unknown\":[1]," CENTER "}}") == ERR_OK);
    EXPECT(!eureka_info_to_catalog_record(&w.call.info, &w.arena, &r, &id));
    /* The service name uses the letter case of the VIP address. The instance ID includes the
     * application's name, so that two applications on one host get different IDs. */
    EXPECT(span_is(r.name, "shop") && span_is(id, "shop:h") && r.port == 80);
    EXPECT(r.n_checks == 1 && r.checks[0].ttl_ms == 90000 &&
           span_is(r.checks[0].id, "service:shop:h"));
    EXPECT(parse_request(
               &w, "POST", "/eureka/apps/shop",
               "<instance><app>SHOP</app><hostName>h</hostName><instanceId>h:Shop:80</instanceId>"
               "<ipAddr>h.local</ipAddr><status>weird</status><port enabled=\"false\">80</port>"
               "<dataCenterInfo class=\"x\"><name>MyOwn</name></dataCenterInfo>"
               "<metadata class=\"java.util.Collections$EmptyMap\"/></instance>") == ERR_OK);
    EXPECT(!eureka_info_to_catalog_record(&w.call.info, &w.arena, &r, &id));
    EXPECT(span_is(id, "h:Shop:80") && r.port == 0 && r.n_meta == 0 && r.n_checks == 2);
    EXPECT(w.call.info.status == EUREKA_UNKNOWN);
    EXPECT(parse_request(&w, "POST", "/eureka/apps/a", "[]") == ERR_BAD_REQUEST);
    EXPECT(parse_request(&w, "POST", "/eureka/apps/a", "<a>") == ERR_BAD_REQUEST);
    EXPECT(!strcmp(w.detail, "line 1: no element found"));
    EXPECT(teardown(&w));
}

/* ---- large lists that are encoded in two steps (struct eureka_remainder) ---- */

static void commit(struct fixture *w, struct kv *kv, struct catalog *c, const struct txn *plan)
{
    struct kv_txn txn = { .success = plan->ops, .n_success = plan->n_ops };
    const struct kv_change *changes;
    struct kv_txn_result result;
    size_t n;
    kv_begin(kv, 1000 + kv_revision(kv), SPAN("ann"));
    CHECK(kv_txn(kv, &txn, NULL, NULL, &w->arena, &result) == ERR_OK);
    kv_end(kv, &changes, &n);
    catalog_apply_kv_changes(c, kv, changes, n);
}

/* Registers three applications. In each, the instances are up, starting, in maintenance, hidden and
 * deregistered. The VIP address "a0" belongs to the first application. */
static void fill_catalog(struct fixture *w, struct kv *kv, struct catalog *c)
{
    struct catalog_write_context x = { .catalog = c,
                                       .kv = kv,
                                       .ns = SPAN(CATALOG_NS),
                                       .agent = SPAN("10.0.0.5"),
                                       .now_ms = 1,
                                       .arena = &w->arena };
    for (int k = 0; k < 15; k++) {
        struct catalog_record r;
        struct txn plan;
        struct span id;
        const char *body = arena_format(
            &w->arena,
            "{\"instance\":{\"app\":\"A%d\",\"hostName\":\"h%d\",\"ipAddr\":\"10.0.0.5\","
            "\"vipAddress\":\"a0,v\",\"status\":\"%s\",\"metadata\":{\"k\":\"<>\"}," CENTER "}}",
            k / 5, k, k % 5 == 1 ? "STARTING" : "UP");
        CHECK(parse_request(w, "POST", arena_format(&w->arena, "/eureka/apps/A%d", k / 5), body) ==
              ERR_OK);
        CHECK(!eureka_info_to_catalog_record(&w->call.info, &w->arena, &r, &id));
        CHECK(catalog_build_overwrite_instance_txn(&x, id, &r, &plan) == ERR_OK);
        commit(w, kv, c, &plan);
        const struct catalog_instance *i =
            catalog_find_instance(catalog_find_agent(c, x.ns, x.agent), id);
        if (k % 5 == 2)
            CHECK(catalog_build_set_maintenance_txn(&x, id, true, SPAN("DOWN"), &plan) == ERR_OK);
        else if (k % 5 == 3)
            CHECK(catalog_build_hide_txn(&x, i, &plan) == ERR_OK);
        else if (k % 5 == 4)
            CHECK(catalog_build_deregister_txn(&x, id, &plan) == ERR_OK);
        else
            continue;
        commit(w, kv, c, &plan);
    }
}

static bool may_join_no_other(void *context, const struct catalog_instance *i, struct span service)
{
    (void)context;
    return span_equal(i->service->key, service);
}

/* Encodes the list in two steps. The first step stops after `after_bytes`, and copies the remaining
 * instances. The catalog is then freed, and the second step encodes the copies. Sets *written to
 * the number of bytes that the first step wrote. */
static struct span write_in_two_parts(struct fixture *w, const struct eureka_call *call,
                                      bool checks_vips, size_t after_bytes, size_t *written)
{
    struct eureka_remainder rest = { .after_bytes = after_bytes };
    struct kv *kv = kv_open(&w->heap);
    struct catalog *c = catalog_open(&w->heap);
    struct eureka_view view = { .catalog = c,
                                .kv = kv,
                                .may_join = checks_vips ? may_join_no_other : NULL,
                                .remainder = &rest };
    struct buf body;
    fill_catalog(w, kv, c);
    buf_open(&body, &w->heap);
    CHECK(eureka_build_read_response(call, &view, &w->arena, &body));
    catalog_close(c);
    kv_close(kv);
    *written = body.len;
    CHECK(!rest.first || eureka_finish_application_list(call, &rest, SIZE_MAX, &body));
    return arena_take(&w->arena, &body);
}

TEST(eureka_list_is_the_same_wherever_its_remainder_begins)
{
    static const enum eureka_op ops[] = { EUREKA_APPS, EUREKA_DELTA, EUREKA_VIP };
    for (unsigned k = 0; k < 3 * 8; k++) {
        struct eureka_call call = {
            .op = ops[k / 8], .id = SPAN("a0"), .json = k & 1, .compact = k & 2
        };
        struct fixture w;
        size_t written;
        setup(&w);
        struct span whole = write_in_two_parts(&w, &call, k & 4, SIZE_MAX, &written);
        EXPECT(written == whole.len && whole.len > 1000);
        for (size_t after = 0; after < whole.len; after += 300) {
            EXPECT(span_equal(write_in_two_parts(&w, &call, k & 4, after, &written), whole));
            EXPECT(after || written < whole.len / 2);
        }
        EXPECT(teardown(&w));
    }
}

TEST(eureka_remainder_has_no_foreign_vip_however_the_record_is_written)
{
#define RECORD(fields) "{\"name\":\"z\",\"more\":{\"hostName\":\"h\"," fields "}}"
    static const char *const records[] = {
        RECORD("\"vipAddress\":\"v,w\""),
        RECORD("\"vipAddress\":\"v, a0\""),
        RECORD("\"vipAddress\":\"v\",\"secureVipAddress\":\"A0\""),
        RECORD("\"vipAddress\" : \"a0\""),
        RECORD("\"vipAddress\":\"\\u00610\""),
        RECORD("\"vip\\u0041ddress\":\"a0\""),
        "{\"name\":\"a0\"}",
        "{\"port\":1,\"name\":\"a0\"}",
    };
    struct fixture w;
    struct span lists[2];
    setup(&w);
    struct kv *kv = kv_open(&w.heap);
    struct catalog *c = catalog_open(&w.heap);
    fill_catalog(&w, kv, c);
    for (size_t k = 0; k < sizeof(records) / sizeof(*records); k++) {
        struct kv_op op = { .type = KV_OP_PUT, .put.value = span_text(records[k]) };
        op.put.key = catalog_build_instance_store_key(
            CATALOG_SERVICES, SPAN(CATALOG_NS), SPAN("z"), SPAN("10.0.0.5"),
            arena_format_span(&w.arena, "z%zu", k), &w.arena);
        commit(&w, kv, c, &(struct txn){ .ops = { op }, .n_ops = 1 });
    }
    EXPECT(catalog_find_service(c, SPAN(CATALOG_NS), SPAN("z"))->instances.n >= 6);
    for (int k = 0; k < 2; k++) {
        struct eureka_call call = { .op = EUREKA_APPS };
        struct eureka_remainder rest = { .after_bytes = k ? 0 : SIZE_MAX };
        struct eureka_view view = {
            .catalog = c, .kv = kv, .may_join = may_join_no_other, .remainder = &rest
        };
        struct buf body;
        buf_open(&body, &w.heap);
        EXPECT(eureka_build_read_response(&call, &view, &w.arena, &body));
        EXPECT(!k || eureka_finish_application_list(&call, &rest, SIZE_MAX, &body));
        lists[k] = arena_take(&w.arena, &body);
    }
    EXPECT(span_equal(lists[0], lists[1]));
    catalog_close(c);
    kv_close(kv);
    EXPECT(teardown(&w));
}

static bool delta_contains(struct fixture *w, const struct eureka_view *view, const char *text)
{
    struct buf body;
    buf_open(&body, &w->heap);
    CHECK(eureka_build_read_response(&(struct eureka_call){ .op = EUREKA_DELTA }, view, &w->arena,
                                     &body));
    buf_u8(&body, 0);
    return strstr((const char *)arena_take(&w->arena, &body).data, text) != NULL;
}

TEST(eureka_delta_restores_an_old_instance_whose_deregistration_is_dropped)
{
    struct fixture w;
    setup(&w);
    struct kv *kv = kv_open(&w.heap);
    struct catalog *c = catalog_open(&w.heap);
    struct provisional *p = provisional_open(c, 1);
    fill_catalog(&w, kv, c);
    struct eureka_view view = { .catalog = c, .kv = kv, .since = kv_revision(kv) };
    const struct catalog_service *s = catalog_find_service(c, SPAN(CATALOG_NS), SPAN("a0"));
    struct span id = arena_copy(&w.arena, catalog_instance_id(s->instances.items[0]));
    struct catalog_write write = {
        .op = CATALOG_DEREGISTER, .ns = SPAN(CATALOG_NS), .agent = SPAN("10.0.0.5"), .id = id
    };
    provisional_set_store_and_clocks(p, (struct provisional_context){ kv, 10, 10, 10 });
    EXPECT(provisional_add_write(p, &write, &(struct provisional_origin){ 0 }) == ERR_OK);
    EXPECT(delta_contains(&w, &view, "DELETED"));
    provisional_remove_committed(
        p, catalog_build_instance_store_key("", write.ns, SPAN_NONE, write.agent, id, &w.arena), 1);
    catalog_expire_history(c, 2);
    EXPECT(delta_contains(&w, &view, "<instance>") && !delta_contains(&w, &view, "DELETED"));
    catalog_expire_history(c, 2);
    EXPECT(!delta_contains(&w, &view, "<instance>"));
    provisional_close(p);
    catalog_close(c);
    kv_close(kv);
    EXPECT(teardown(&w));
}

TEST(eureka_delta_reports_host_changes_and_hidden_services)
{
    struct fixture w;
    struct txn plan;
    setup(&w);
    struct kv *kv = kv_open(&w.heap);
    struct catalog *c = catalog_open(&w.heap);
    struct catalog_write_context x = { .catalog = c,
                                       .kv = kv,
                                       .ns = SPAN(CATALOG_NS),
                                       .agent = SPAN("10.0.0.5"),
                                       .now_ms = 1,
                                       .arena = &w.arena };
    struct eureka_view view = { .catalog = c, .kv = kv };
    struct catalog_record r = { .name = SPAN("web"), .passing = 1, .warning = 1 };
    EXPECT(catalog_build_overwrite_instance_txn(&x, SPAN("1"), &r, &plan) == ERR_OK);
    commit(&w, kv, c, &plan);
    for (int on = 1; on >= 0; on--) {
        view.since = kv_revision(kv);
        EXPECT(catalog_build_set_maintenance_txn(&x, SPAN(""), on, SPAN("x"), &plan) == ERR_OK);
        commit(&w, kv, c, &plan);
        EXPECT(delta_contains(&w, &view, on ? "<status>OUT_OF_SERVICE" : "<status>UP"));
    }
    const struct catalog_instance *i = catalog_find_service(c, x.ns, r.name)->instances.items[0];
    EXPECT(catalog_build_hide_txn(&x, i, &plan) == ERR_OK);
    commit(&w, kv, c, &plan);
    EXPECT(delta_contains(&w, &view, "DELETED"));
    catalog_close(c);
    kv_close(kv);
    EXPECT(teardown(&w));
}

TEST(eureka_search_for_many_vips_agrees_with_single_searches)
{
    struct fixture w;
    struct eureka_vip_set set = { .n = 0 };
    int64_t oldest[EUREKA_VIP_SET_MAX];
    setup(&w);
    struct kv *kv = kv_open(&w.heap);
    struct catalog *c = catalog_open(&w.heap);
    fill_catalog(&w, kv, c);
    const struct catalog_service *s = catalog_find_service(c, SPAN(CATALOG_NS), SPAN("a1"));
    const struct catalog_instance *first = s->instances.items[0];
    uint64_t expected = 0;
    for (int k = 0; k < EUREKA_VIP_SET_MAX; k++) {
        static const char *const names[] = { "absent", "A0", "h5", "v" };
        struct span vip = span_text(names[k % 4]);
        eureka_vip_set_add(&set, vip, &w.arena);
        expected |= (uint64_t)eureka_instance_has_vip(first, vip, &w.arena) << k;
        EXPECT(eureka_find_vips_of_service(s, &set, &w.heap, oldest) == expected);
        EXPECT(k % 2 == 0 || oldest[k] == first->record->mod_revision);
    }
    EXPECT(expected == UINT64_C(0xaaaaaaaaaaaaaaaa));
    catalog_close(c);
    kv_close(kv);
    EXPECT(teardown(&w));
}
