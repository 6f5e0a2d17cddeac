/* Tests the responses of Consul's read endpoints. */
#include "api/consul/consul_int.h"
#include "base/test.h"

/* The fixture has two hosts: a cluster member, and a host with its own check. Each runs an instance
 * of "Web". */
static struct {
    struct alloc heap;
    struct kv *kv;
    struct catalog *catalog;
    struct arena arena;
    struct buf body;
    struct consul_call call;
    struct http_answer answer;
    struct consul_view view;
    const char *hidden; /* a service that the caller cannot read */
} w;

static bool may_read(void *context, struct span ns, struct span service)
{
    (void)context;
    return span_is(ns, "default") && !span_is(service, w.hidden);
}

static void put(const char *key, const char *value)
{
    struct kv_put p = { .key = span_text(key), .value = span_text(value) };
    struct kv_put_result result;
    const struct kv_change *changes;
    size_t n;
    kv_begin(w.kv, 1, SPAN_NONE);
    if (kv_put(w.kv, &p, &result) != ERR_OK)
        return;
    kv_end(w.kv, &changes, &n);
    catalog_apply_kv_changes(w.catalog, w.kv, changes, n);
}

#define ROOT "confman/service/default/"
#define HEALTH "confman/health/default/"

static void setup(void)
{
    static const struct consul_member members[] = {
        { .place = { SPAN("n1"), SPAN("10.0.0.1"), 2380 }, .alive = true, .leads = true },
        { .place = { SPAN("n2"), SPAN("fd00::2"), 2380 } },
    };
    const struct catalog_member places[] = { members[0].place, members[1].place };
    alloc_heap(&w.heap);
    w.kv = kv_open(&w.heap);
    w.catalog = catalog_open(&w.heap);
    catalog_set_members(w.catalog, places, 2);
    arena_open(&w.arena, &w.heap);
    buf_open(&w.body, &w.heap);
    w.hidden = NULL;
    w.view = (struct consul_view){ .catalog = w.catalog,
                                   .agent = SPAN("10.0.0.1"),
                                   .datacenter = SPAN("dc1"),
                                   .members = members,
                                   .n_members = 2 };
    put(ROOT "web/10.0.0.1/web-1",
        "{\"name\":\"Web\",\"address\":\"10.1.1.1\",\"port\":80,\"tags\":[\"v1\",\"b\"],"
        "\"meta\":{\"k\":\"v\"},\"checks\":[{\"id\":\"service:web-1\",\"name\":\"c\",\"type\":"
        "\"ttl\",\"ttl_ms\":1000,\"initial\":\"passing\"}]}");
    put(ROOT "web/10.0.0.5/web-1", "{\"name\":\"Web\",\"port\":81,\"tags\":[\"v1\"]}");
    put(ROOT "db/10.0.0.5/db", "{\"name\":\"db\",\"tags\":[]}");
    put(ROOT "/10.0.0.5/", "{\"checks\":[{\"id\":\"disk\",\"initial\":\"warning\"}]}");
}

static bool teardown(void)
{
    buf_close(&w.body);
    catalog_close(w.catalog);
    kv_close(w.kv);
    arena_close(&w.arena);
    return w.heap.used == 0;
}

/* Sends a GET and returns the response body. The status is in w.answer. */
static struct span get(const char *target)
{
    struct http_request r = { .method = SPAN("GET") };
    http_target(span_text(target), &r.path, &r.query);
    buf_reset(&w.body);
    if (!consul_parse_request(&r, &w.arena, &w.call, &w.answer))
        return w.answer.body;
    consul_build_read_response(&w.call, &w.view, &w.body, &w.arena, &w.answer);
    return w.answer.body;
}

static bool body_is(const char *target, const char *want)
{
    struct span got = get(target);
    if (span_is(got, want))
        return true;
    printf("%s: %d %.*s\n", target, w.answer.status, (int)got.len, (const char *)got.data);
    return false;
}

static size_t count(struct span text, const char *part)
{
    size_t n = 0, len = strlen(part);
    for (size_t i = 0; i + len <= text.len; i++)
        n += memcmp(text.data + i, part, len) == 0;
    return n;
}

TEST(consul_answer_of_health)
{
    setup();
    EXPECT(body_is(
        "/v1/health/service/WEB?tag=B",
        "[{\"Node\":{\"ID\":\"f5047344-122f-0dee-9974-ba6761e61c6b\",\"Node\":\"n1\","
        "\"Address\":\"10.0.0.1\",\"Datacenter\":\"dc1\",\"TaggedAddresses\":{\"lan\":"
        "\"10.0.0.1\",\"lan_ipv4\":\"10.0.0.1\",\"wan\":\"10.0.0.1\",\"wan_ipv4\":"
        "\"10.0.0.1\"},\"Meta\":{},\"CreateIndex\":1,\"ModifyIndex\":1},"
        "\"Service\":{\"ID\":\"web-1\",\"Service\":\"Web\",\"Tags\":[\"v1\",\"b\"],"
        "\"Meta\":{\"k\":\"v\"},\"Port\":80,\"Address\":\"10.1.1.1\",\"TaggedAddresses\":"
        "{\"lan_ipv4\":{\"Address\":\"10.1.1.1\",\"Port\":80},\"wan_ipv4\":{\"Address\":"
        "\"10.1.1.1\",\"Port\":80}},\"Weights\":{\"Passing\":1,\"Warning\":1},"
        "\"EnableTagOverride\":false,\"Proxy\":{\"MeshGateway\":{},\"Expose\":{}},\"Connect\":{},"
        "\"CreateIndex\":2,\"ModifyIndex\":2},"
        "\"Checks\":[{\"Node\":\"n1\",\"CheckID\":\"serfHealth\",\"Name\":"
        "\"Serf Health Status\",\"Status\":\"passing\",\"Notes\":\"\",\"Output\":"
        "\"Agent alive and reachable\",\"ServiceID\":\"\",\"ServiceName\":\"\","
        "\"ServiceTags\":[],\"Type\":\"\",\"Definition\":{},"
        "\"CreateIndex\":1,\"ModifyIndex\":1},"
        "{\"Node\":\"n1\",\"CheckID\":\"service:web-1\",\"Name\":\"c\",\"Status\":"
        "\"passing\",\"Notes\":\"\",\"Output\":\"\",\"ServiceID\":\"web-1\",\"ServiceName\":"
        "\"Web\",\"ServiceTags\":[\"v1\",\"b\"],\"Type\":\"ttl\",\"Definition\":{},"
        "\"CreateIndex\":2,"
        "\"ModifyIndex\":2}]}]"));
    EXPECT(count(get("/v1/health/service/web"), "\"Node\":{") == 2);
    /* The other host's check is a warning, which does not count as passing. */
    EXPECT(count(get("/v1/health/service/web?passing"), "\"Node\":{") == 1);
    EXPECT(count(get("/v1/health/service/web"), "\"CheckID\":\"disk\"") == 1);
    EXPECT(count(get("/v1/health/service/web?filter=Service.Port==81"), "\"Node\":{") == 1);
    EXPECT(count(get("/v1/health/service/web?filter=Checks.Status==warning"), "ip-10-0-0-5") == 3);
    EXPECT(body_is("/v1/health/service/none", "[]") &&
           body_is("/v1/health/service/web?node-meta=a:b", "[]"));
    EXPECT(count(get("/v1/health/service/consul"), "\"Service\":{") == 2);
    EXPECT(count(get("/v1/health/state/any"), "\"CheckID\":") == 5);
    EXPECT(count(get("/v1/health/state/passing?filter=ServiceName==Web"), "\"CheckID\":") == 1);
    EXPECT(count(get("/v1/health/node/ip-10-0-0-5"), "\"CheckID\":") == 2);
    EXPECT(count(get("/v1/health/checks/web"), "\"CheckID\":") == 1);
    EXPECT(teardown());
}

TEST(consul_filter_takes_an_omitted_field_as_its_zero_value)
{
    static const struct {
        const char *filter;
        size_t found;
    } rows[] = {
        { "Service.Kind==``", 2 },
        { "Service.Kind!=``", 0 },
        { "Service.Kind%20matches%20`^$`", 2 },
        { "Service.Connect.Native==false", 2 },
        { "Service.Connect.Native!=false", 0 },
        { "Service.Proxy.DestinationServiceName==``", 2 },
        { "Service.Proxy.LocalServicePort==0", 2 },
        { "Service.Proxy.Upstreams%20is%20empty", 2 },
        { "Service.Proxy.Upstreams.DestinationName==``", 0 },
        { "Service.Meta.none==``", 0 },
        { "Service.TaggedAddresses.none.Port==0", 0 },
    };
    char target[200];
    setup();
    for (size_t i = 0; i < sizeof(rows) / sizeof(rows[0]); i++) {
        (void)snprintf(target, sizeof(target), "/v1/health/service/web?filter=%s", rows[i].filter);
        EXPECT(count(get(target), "\"Node\":{") == rows[i].found && w.answer.status == 200);
    }
    EXPECT(count(get("/v1/catalog/service/web?filter=ServiceConnect.Native==false"),
                 "\"ServiceID\"") == 2);
    EXPECT(teardown());
}

TEST(consul_filter_of_all_services_sees_each_field_that_it_names)
{
    static const char *const filters[] = {
        "ID!=``",
        "Node==n1",
        "Address==`10.0.0.1`",
        "Datacenter==dc1",
        "TaggedAddresses.lan==`10.0.0.1`",
        "NodeMeta.rack==r",
        "ServiceKind==k",
        "ServiceID==x",
        "ServiceName==rich",
        "t%20in%20ServiceTags",
        "ServiceAddress==`10.2.2.2`",
        "ServiceTaggedAddresses.lan_ipv4.Port==82",
        "ServiceWeights.Passing==7",
        "ServiceMeta.m==v",
        "ServicePort==82",
        "ServiceEnableTagOverride==true",
        "ServicePort==82%20and%20not%20ServiceID!=x",
        "ServicePort==1%20or%20ServiceMeta.m==v",
    };
    char target[200];
    setup();
    put(ROOT "/10.0.0.1/", "{\"meta\":{\"rack\":\"r\"}}");
    put(ROOT "rich/10.0.0.1/x",
        "{\"name\":\"rich\",\"kind\":\"k\",\"address\":\"10.2.2.2\",\"port\":82,\"tags\":[\"t\"],"
        "\"meta\":{\"m\":\"v\"},\"weights\":{\"passing\":7},\"tag_override\":true}");
    for (size_t i = 0; i < sizeof(filters) / sizeof(filters[0]); i++) {
        (void)snprintf(target, sizeof(target), "/v1/catalog/services?filter=%s", filters[i]);
        EXPECT(count(get(target), "\"rich\"") == 1);
        (void)snprintf(target, sizeof(target), "/v1/catalog/services?filter=not%%20(%s)",
                       filters[i]);
        EXPECT(count(get(target), "\"rich\"") == 0 && w.answer.status == 200);
    }
    EXPECT(teardown());
}

TEST(consul_filter_of_all_services_writes_no_field_that_it_does_not_name)
{
    enum { META_BYTES = 20000 };
    static char record[META_BYTES + 100];
    setup();
    (void)snprintf(record, sizeof(record), "{\"name\":\"big\",\"port\":9,\"meta\":{\"k\":\"%*s\"}}",
                   META_BYTES, "");
    put(ROOT "big/10.0.0.5/big", record);
    /* Filtering writes each instance into the body's buffer and then removes it. The buffer's
     * capacity therefore shows whether the large metadata was written. */
    EXPECT(body_is("/v1/catalog/services?filter=ServicePort==9", "{\"big\":[]}"));
    EXPECT(w.body.cap < META_BYTES);
    EXPECT(body_is("/v1/catalog/services?filter=ServiceMeta.k%20matches%20`^%20`", "{\"big\":[]}"));
    EXPECT(w.body.cap > META_BYTES);
    EXPECT(teardown());
}

TEST(consul_answer_of_the_catalog)
{
    setup();
    EXPECT(body_is("/v1/catalog/services", "{\"consul\":[],\"db\":[],\"Web\":[\"v1\",\"b\"]}"));
    EXPECT(body_is("/v1/catalog/services?filter=ServicePort==81", "{\"Web\":[\"v1\"]}"));
    EXPECT(count(get("/v1/catalog/service/web"), "\"ServiceAddress\":\"10.0.0.5\"") == 1);
    EXPECT(count(get("/v1/catalog/nodes"), "\"Address\":") == 3);
    EXPECT(count(get("/v1/catalog/nodes?filter=Node==n2"), "\"lan_ipv6\":\"fd00::2\"") == 1);
    EXPECT(count(get("/v1/catalog/node/n1"), "\"Service\":") == 2);
    EXPECT(count(get("/v1/catalog/node/ip-10-0-0-5?filter=Service==db"), "\"Service\":") == 1);
    EXPECT(body_is("/v1/catalog/node/none", "null"));
    EXPECT(body_is("/v1/catalog/node-services/none", "{\"Node\":null,\"Services\":null}"));
    EXPECT(body_is("/v1/catalog/datacenters", "[\"dc1\"]"));
    EXPECT(body_is("/v1/status/leader", "\"10.0.0.1:2380\""));
    EXPECT(body_is("/v1/status/peers", "[\"10.0.0.1:2380\",\"[fd00::2]:2380\"]"));
    w.hidden = "web";
    w.view.may_read = may_read;
    EXPECT(body_is("/v1/catalog/services", "{\"consul\":[],\"db\":[]}"));
    EXPECT(body_is("/v1/health/service/web", "[]") && body_is("/v1/agent/services", "{}"));
    get("/v1/agent/service/web-1");
    EXPECT(w.answer.status == 404);
    EXPECT(teardown());
}

static struct span header(const char *name)
{
    for (size_t i = 0; i < w.answer.header_count; i++)
        if (span_is(w.answer.headers[i].name, name))
            return w.answer.headers[i].value;
    return SPAN_NONE;
}

TEST(consul_answer_of_the_agent)
{
    setup();
    /* Instances are returned exactly as registered, so that Nomad does not register them again. */
    EXPECT(count(get("/v1/agent/services"), "\"web-1\":{\"ID\":\"web-1\"") == 1);
    EXPECT(count(get("/v1/agent/checks"), "\"service:web-1\":{") == 1);
    EXPECT(body_is("/v1/agent/checks?filter=Status==critical", "{}"));
    EXPECT(body_is("/v1/agent/services?filter=Port==81", "{}"));
    get("/v1/agent/service/web-1");
    EXPECT(header("x-consul-contenthash").len == 16);
    EXPECT(body_is("/v1/agent/service/db", "unknown service ID: db") && w.answer.status == 404);
    EXPECT(body_is("/v1/agent/health/service/id/web-1?format=text", "passing"));
    EXPECT(body_is("/v1/agent/health/service/id/db",
                   "{\"AggregatedStatus\":\"critical\",\"Service\":null,\"Checks\":null}"));
    EXPECT(w.answer.status == 404 && span_is(header("x-consul-reason"), "ServiceId db not found"));
    put(HEALTH "web/10.0.0.1/web-1",
        "{\"checks\":{\"service:web-1\":{\"status\":\"warning\",\"output\":\"slow\"}}}");
    EXPECT(count(get("/v1/agent/health/service/name/web"), "\"Output\":\"slow\"") == 1);
    EXPECT(w.answer.status == 429);
    put("confman/maintenance/default/web/10.0.0.1/web-1", "{\"on\":true}");
    EXPECT(body_is("/v1/agent/health/service/name/web?format=text", "maintenance"));
    EXPECT(w.answer.status == 503);
    struct span checks = get("/v1/health/checks/web");
    EXPECT(count(checks, "\"CheckID\":\"_service_maintenance:web-1\"") == 1);
    EXPECT(count(checks, "\"Name\":\"Service Maintenance Mode\",\"Status\":\"critical\"") == 1);
    EXPECT(body_is("/v1/agent/health/service/name/none", "[]") && w.answer.status == 404);
    w.view.agent = SPAN("10.0.0.9");
    EXPECT(body_is("/v1/agent/services", "{}") && body_is("/v1/agent/checks", "{}"));
    EXPECT(count(get("/v1/agent/self"), "\"NodeName\":\"ip-10-0-0-9\"") == 1);
    EXPECT(count(get("/v1/agent/members"), "\"Status\":4") == 1);
    EXPECT(teardown());
}

TEST(consul_indents_for_people)
{
    setup();
    consul_indent_json(SPAN("{\"a\":[],\"b\":[1,{\"c\":\"x\\\",{\"}],\"d\":{}}"), &w.body);
    EXPECT(span_is(buf_all(&w.body), "{\n    \"a\": [],\n    \"b\": [\n        1,\n        {\n"
                                     "            \"c\": \"x\\\",{\"\n        }\n    ],\n"
                                     "    \"d\": {}\n}\n"));
    EXPECT(teardown());
}

/* A change to one service raises only that service's index. */
TEST(consul_index_moves_with_its_answer)
{
    setup();
    get("/v1/health/service/db");
    struct consul_call db = w.call;
    uint64_t before = consul_compute_response_index(&db, w.catalog);
    get("/v1/health/service/web");
    uint64_t web = consul_compute_response_index(&w.call, w.catalog);
    put(HEALTH "web/10.0.0.1/web-1", "{\"checks\":{\"service:web-1\":{\"status\":\"critical\"}}}");
    EXPECT(consul_compute_response_index(&w.call, w.catalog) > web &&
           consul_compute_response_index(&db, w.catalog) == before);
    EXPECT((before & 255) == 0 && before > 0);
    EXPECT(teardown());
}
