/* Tests the parsing of Eureka's paths and registrations. */
#include "api/eureka/eureka.h"
#include "base/test.h"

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
