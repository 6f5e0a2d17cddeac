/* Tests DNS responses. */
#include <stdlib.h>
#include "api/dns/dns.h"
#include "base/test.h"
#include "wire/dns/drive.h"

enum { PARTS_MAX = 5000 };

/* The fixture holds a store with a few services, and a zone that serves them. */
struct fixture {
    struct alloc heap;
    struct kv *kv;
    struct catalog *c;
    struct arena arena;
    struct dns_zone *zone;
    struct dns_zone_view view;
    struct dns_zone_outcome asked;
    size_t most; /* maximum response size; a value below DNS_TCP_BYTES selects UDP */
};

static struct dns_text text;
static uint8_t room[DNS_TCP_BYTES];

static void put(struct fixture *w, const char *key, const char *value)
{
    char whole[400];
    const struct kv_change *changes;
    size_t n;
    struct kv_put_result result;
    snprintf(whole, sizeof(whole), "confman/%s", key);
    struct kv_put p = { .key = span_text(whole), .value = span_text(value) };
    kv_begin(w->kv, 1, SPAN_NONE);
    CHECK(kv_put(w->kv, &p, &result) == ERR_OK);
    kv_end(w->kv, &changes, &n);
    catalog_apply_kv_changes(w->c, w->kv, changes, n);
}

#define S "service/default/"
#define CHECKED(status)                                                                            \
    "\"checks\":[{\"id\":\"c\",\"type\":\"ttl\",\"ttl_ms\":1000,\"initial\":\"" status "\"}]"

#define TAGGED(name, address) "\"tagged_addresses\":{\"" name "\":{\"address\":\"" address "\"}}"

static const char *const records[][2] = {
    { S "web/10.0.0.5/a", "{\"name\":\"Web\",\"port\":80,\"tags\":[\"V1.2\",\"b\"],"
                          "\"meta\":{\"k\":\"v\"}," CHECKED("passing") "}" },
    { S "web/10.0.0.5/b", "{\"name\":\"Web\",\"port\":81,\"meta\":{\"k\":\"v\"}}" },
    { S "web/10.0.0.6/a",
      "{\"name\":\"Web\",\"port\":82,\"weights\":{\"passing\":5,\"warning\":2}," CHECKED(
          "warning") "}" },
    { S "web/10.0.0.7/a",
      "{\"name\":\"Web\",\"port\":83,\"tags\":[\"ill\"]," CHECKED("critical") "}" },
    { S "six/10.0.0.5/six", "{\"name\":\"six\",\"port\":6,\"address\":\"fd00::1\"}" },
    { S "named/10.0.0.5/n", "{\"name\":\"named\",\"port\":7,\"address\":\"host.example.org\"}" },
    { S "inner/10.0.0.5/i", "{\"name\":\"inner\",\"port\":7,\"address\":\"six.service.consul.\"}" },
    { S "loop/10.0.0.5/l", "{\"name\":\"loop\",\"port\":7,\"address\":\"loop.service.consul\"}" },
    { S "odd/10.0.0.5/o", "{\"name\":\"odd\",\"port\":7,\"address\":\"a..b\"}" },
    { S "short/10.0.0.5/s", "{\"name\":\"short\"," CHECKED("critical") "}" },
};

static void setup(struct fixture *w)
{
    static const struct catalog_member members[] = { { SPAN("one"), SPAN("10.0.0.1"), 2380 },
                                                     { SPAN("two.far"), SPAN("fd00::2"), 2380 } };
    const char *why;
    *w = (struct fixture){ .most = DNS_UDP_BYTES };
    alloc_heap(&w->heap);
    w->kv = kv_open(&w->heap);
    w->c = catalog_open(&w->heap);
    arena_open(&w->arena, &w->heap);
    w->zone = dns_zone_open(&w->heap, "consul,SVC,a.svc", "DC1", 1, &why);
    w->view = (struct dns_zone_view){ .catalog = w->c, .revision = 57, .arena = &w->arena };
    for (size_t i = 0; i < sizeof(records) / sizeof(records[0]); i++)
        put(w, records[i][0], records[i][1]);
    catalog_set_members(w->c, members, 2);
}

static bool teardown(struct fixture *w)
{
    dns_zone_close(w->zone);
    catalog_close(w->c);
    kv_close(w->kv);
    arena_close(&w->arena);
    return w->heap.used == 0;
}

static int by_text(const void *a, const void *b)
{
    return strcmp(*(char *const *)a, *(char *const *)b);
}

/* Sends a query. Returns the response in drive.h's text form, without the question and with the
 * records sorted. */
static const char *query(struct fixture *w, unsigned type, const char *name, struct span opt)
{
    static char sorted[sizeof(text.text)];
    static char *parts[PARTS_MAX];
    uint8_t question[DNS_UDP_BYTES];
    size_t n = 0, at = 0;
    struct span message = dns_build_query(question, name, type, opt);
    size_t len = dns_zone_answer_query(w->zone, &w->view, message, w->most < DNS_TCP_BYTES, room,
                                       w->most, &w->asked);
    dns_format_response(&text, span_of(room, len));
    char *rest = strstr(text.text, "; ");
    for (char *next; rest && n < PARTS_MAX; rest = next) {
        rest += 2;
        next = strstr(rest, "; ");
        if (next)
            *next = 0;
        parts[n++] = rest;
    }
    qsort(parts, n, sizeof(parts[0]), by_text);
    *strstr(text.text, " q ") = 0;
    at = (size_t)snprintf(sorted, sizeof(sorted), "%s", text.text);
    for (size_t i = 0; i < n; i++)
        at += (size_t)snprintf(sorted + at, sizeof(sorted) - at, "; %s", parts[i]);
    return sorted;
}

struct row {
    unsigned type;
    const char *name, *want;
};

static bool check_rows(struct fixture *w, const struct row *rows, size_t n)
{
    for (size_t i = 0; i < n; i++) {
        const char *got = query(w, rows[i].type, rows[i].name, SPAN_NONE);
        if (strcmp(got, rows[i].want) != 0) {
            printf("%s %s: [%s], not [%s]\n", dns_type_name(rows[i].type), rows[i].name, got,
                   rows[i].want);
            return false;
        }
    }
    return true;
}
#define EXPECT_ROWS(w, rows) EXPECT(check_rows(w, rows, sizeof(rows) / sizeof((rows)[0])))

#define SOA(domain) "; ns " domain " SOA ns." domain " hostmaster." domain " 57 3600 600 86400 0"
#define NONE "0 aa" SOA("consul")
#define UNKNOWN "3 aa" SOA("consul")

TEST(zone_answers_for_services)
{
    static const struct row rows[] = {
        { DNS_A, "web.service.consul",
          "0 aa; an web.service.consul A 10.0.0.5; an web.service.consul A 10.0.0.6" },
        { DNS_A, "WEB.Service.dc1.Consul",
          "0 aa; an WEB.Service.dc1.Consul A 10.0.0.5; an WEB.Service.dc1.Consul A 10.0.0.6" },
        { DNS_AAAA, "web.service.consul", NONE },
        { 15, "web.service.consul", NONE }, /* MX */
        { DNS_SRV, "web.service.consul",
          "0 aa; ad 0a000005.addr.dc1.consul A 10.0.0.5; ad 0a000006.addr.dc1.consul A 10.0.0.6; "
          "an web.service.consul SRV 1 1 80 0a000005.addr.dc1.consul; "
          "an web.service.consul SRV 1 1 81 0a000005.addr.dc1.consul; "
          "an web.service.consul SRV 1 2 82 0a000006.addr.dc1.consul" },
        { DNS_SRV, "_web._v1.2.service.consul", UNKNOWN },
        { DNS_SRV, "_web._b.service.consul",
          "0 aa; ad 0a000005.addr.dc1.consul A 10.0.0.5; "
          "an _web._b.service.consul SRV 1 1 80 0a000005.addr.dc1.consul" },
        { DNS_A, "_web._tcp.consul",
          "0 aa; an _web._tcp.consul A 10.0.0.5; an _web._tcp.consul A 10.0.0.6" },
        { DNS_A, "v1.2.web.service.consul", "0 aa; an v1.2.web.service.consul A 10.0.0.5" },
        { DNS_A, "2.web.service.consul", NONE },
        { DNS_A, "1.2.web.service.consul", UNKNOWN },
        { DNS_A, "ill.web.service.consul", NONE },
        { DNS_A, "nope.web.service.consul", UNKNOWN },
        { DNS_A, "nope.service.consul", UNKNOWN },
        { DNS_A, "short.service.consul", NONE },
        { DNS_A, "web.service.dc9.consul", UNKNOWN },
        { DNS_A, "web.consul", UNKNOWN },
        { DNS_TXT, "web.service.consul", "0 aa; an web.service.consul TXT \"k=v\"" },
        { DNS_ANY, "six.service.consul", "0 aa; an six.service.consul AAAA fd00::1" },
        { DNS_SRV, "six.service.consul",
          "0 aa; ad fd000000000000000000000000000001.addr.dc1.consul AAAA fd00::1; "
          "an six.service.consul SRV 1 1 6 fd000000000000000000000000000001.addr.dc1.consul" },
    };
    struct fixture w;
    setup(&w);
    EXPECT_ROWS(&w, rows);
    EXPECT(teardown(&w));
}

TEST(zone_finds_names_with_dots)
{
    static const struct row rows[] = {
        { DNS_A, "api.shop.eu.service.consul", "0 aa; an api.shop.eu.service.consul A 10.1.0.1" },
        { DNS_A, "api.shop.eu.svc", "0 aa; an api.shop.eu.svc A 10.1.0.1" },
        { DNS_A, "v1.2.api.shop.eu.svc", "0 aa; an v1.2.api.shop.eu.svc A 10.1.0.1" },
        { DNS_A, "_api.shop.eu._tcp.consul", "0 aa; an _api.shop.eu._tcp.consul A 10.1.0.1" },
        { DNS_A, "v3.api.shop.eu.service.consul", UNKNOWN },
        /* Resolvers ask for these on their way to the names above. */
        { DNS_A, "eu.service.consul", NONE },
        { DNS_A, "shop.eu.service.consul", NONE },
        { DNS_A, "2.api.shop.eu.service.consul", NONE },
        { DNS_A, "shop.eu._tcp.consul", NONE },
        { DNS_A, "hop.eu.service.consul", UNKNOWN },
        { DNS_A, "eu.query.consul", UNKNOWN },
        /* A tag of "web" comes first. */
        { DNS_A, "b.web.svc", "0 aa; an b.web.svc A 10.0.0.5" },
        { DNS_A, "_b.web._tcp.svc", "0 aa; an _b.web._tcp.svc A 10.1.0.2" },
        { DNS_A, "c.d.web.svc", "0 aa; an c.d.web.svc A 10.1.0.3" },
        { DNS_A, "d.web.service.consul", NONE },
    };
    struct fixture w;
    setup(&w);
    put(&w, S "api.shop.eu/10.1.0.1/x", "{\"name\":\"API.shop.eu\",\"tags\":[\"v1.2\"]}");
    put(&w, S "b.web/10.1.0.2/x", "{\"name\":\"b.web\"}");
    put(&w, S "c.d.web/10.1.0.3/x", "{\"name\":\"c.d.web\"}");
    EXPECT_ROWS(&w, rows);
    EXPECT(teardown(&w));
}

TEST(zone_answers_for_host_names)
{
    static const struct row rows[] = {
        { DNS_A, "named.service.consul", "0 aa; an named.service.consul CNAME host.example.org" },
        { DNS_CNAME, "named.service.consul",
          "0 aa; an named.service.consul CNAME host.example.org" },
        { DNS_SRV, "named.service.consul",
          "0 aa; an named.service.consul SRV 1 1 7 host.example.org" },
        { DNS_AAAA, "inner.service.consul",
          "0 aa; an inner.service.consul CNAME six.service.consul; "
          "an six.service.consul AAAA fd00::1" },
        { DNS_A, "odd.service.consul", NONE },
        { DNS_SRV, "odd.service.consul", NONE },
    };
    struct fixture w;
    setup(&w);
    EXPECT_ROWS(&w, rows);
    EXPECT(teardown(&w));
}

TEST(zone_uses_the_node_for_an_address_that_is_the_queried_name)
{
    static const struct row rows[] = {
        { DNS_A, "loop.service.consul", "0 aa; an loop.service.consul A 10.0.0.5" },
        { DNS_AAAA, "loop.service.consul", NONE },
        { DNS_SRV, "loop.service.consul",
          "0 aa; ad 0a000005.addr.dc1.consul A 10.0.0.5; "
          "an loop.service.consul SRV 1 1 7 0a000005.addr.dc1.consul" },
        { DNS_A, "on.v.svc", "0 aa; an on.v.svc A 10.0.0.5; an on.v.svc A 10.7.0.1" },
        { DNS_AAAA, "on.v.svc", "0 aa; an on.v.svc AAAA fd00::7" },
        { DNS_AAAA, "v.svc", "0 aa; an on.v.svc AAAA fd00::7; an v.svc CNAME on.v.svc" },
        { DNS_A, "far.svc", "0 aa; an far.svc CNAME host.example.org" },
        { DNS_A, "long.svc", "0 aa; an long.svc CNAME long.svc.example.org" },
        /* An instance whose address is the queried name would cause a CNAME loop, so its node's
         * address is used instead. Here the node's address is the queried name too, so the loop
         * remains. The lookup stops after following ZONE_CNAMES_MAX CNAMEs. */
        { DNS_A, "o.svc",
          "0 aa; an o.svc CNAME o.svc; an o.svc CNAME o.svc; "
          "an o.svc CNAME o.svc; an o.svc CNAME o.svc" },
    };
    struct fixture w;
    setup(&w);
    put(&w, S "/db/", "{\"address\":\"10.7.0.1\"," TAGGED("lan_ipv6", "fd00::7") "}");
    put(&w, S "v/db/v", "{\"name\":\"v\",\"tags\":[\"on\"],\"address\":\"On.V.svc.\"}");
    put(&w, S "v/10.0.0.5/v", "{\"name\":\"v\",\"tags\":[\"on\"],\"address\":\"on.v.svc\"}");
    put(&w, S "/ext/", "{\"address\":\"host.example.org\"}");
    put(&w, S "far/ext/f", "{\"name\":\"far\",\"address\":\"far.svc\"}");
    put(&w, S "long/db/l", "{\"name\":\"long\",\"address\":\"long.svc.example.org\"}");
    put(&w, S "/ring/", "{\"address\":\"o.svc\"}");
    put(&w, S "o/ring/o", "{\"name\":\"o\",\"address\":\"o.svc\"}");
    EXPECT_ROWS(&w, rows);
    EXPECT(teardown(&w));
}

#define SERVERS(domain)                                                                            \
    "; ad fd000000000000000000000000000002.addr.dc1." domain " AAAA fd00::2; "                     \
    "ad one.node.dc1." domain " A 10.0.0.1"

TEST(zone_answers_for_nodes_and_itself)
{
    static const struct row rows[] = {
        { DNS_A, "ip-10-0-0-5.node.consul", "0 aa; an ip-10-0-0-5.node.consul A 10.0.0.5" },
        { DNS_A, "one.node.dc1.consul", "0 aa; an one.node.dc1.consul A 10.0.0.1" },
        { DNS_AAAA, "two.far.node.consul", "0 aa; an two.far.node.consul AAAA fd00::2" },
        { DNS_AAAA, "one.node.consul", NONE },
        { DNS_A, "nope.node.consul", UNKNOWN },
        { DNS_A, "0a010101.addr.dc1.consul", "0 aa; an 0a010101.addr.dc1.consul A 10.1.1.1" },
        { DNS_A, "0a01010g.addr.consul", UNKNOWN },
        { DNS_A, "0a0101.addr.consul", UNKNOWN },
        { DNS_NS, "consul",
          "0 aa" SERVERS("consul") "; an consul NS "
                                   "fd000000000000000000000000000002.addr.dc1.consul; an consul NS "
                                   "one.node.dc1.consul" },
        { DNS_SOA, "a.svc",
          "0 aa" SERVERS("a.svc") "; "
                                  "an a.svc SOA ns.a.svc hostmaster.a.svc 57 3600 600 86400 0; "
                                  "ns a.svc NS fd000000000000000000000000000002.addr.dc1.a.svc; "
                                  "ns a.svc NS one.node.dc1.a.svc" },
        { DNS_A, "consul", NONE },
        { DNS_A, "service.consul", NONE },
        { DNS_A, "dc1.consul", NONE },
        { DNS_A, "service.dc1.consul", NONE },
        { DNS_A, "_tcp.service.consul", NONE },
        { DNS_A, "_tcp.consul", NONE },
        { DNS_PTR, "5.0.0.10.in-addr.arpa",
          "0 aa; an 5.0.0.10.in-addr.arpa PTR ip-10-0-0-5.node.dc1.consul" },
        { DNS_PTR, "2.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.d.f.ip6.arpa",
          "0 aa; an 2.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.d.f.ip6.arpa "
          "PTR two.far.node.dc1.consul" },
        { DNS_PTR, "1.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.d.f.ip6.arpa",
          "0 aa; an 1.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.d.f.ip6.arpa "
          "PTR six.service.dc1.consul" },
        { DNS_PTR, "9.9.0.10.in-addr.arpa", "5" },
        { DNS_PTR, "256.0.0.10.in-addr.arpa", "5" },
        { DNS_A, "example.org", "5" },
        { DNS_A, "", "5" },
        { DNS_AXFR, "consul", "4" },
    };
    struct fixture w;
    setup(&w);
    EXPECT_ROWS(&w, rows);
    EXPECT(teardown(&w));
}

/* In a PTR query, a label that is a letter or a number above 255 is refused. It must not be read as
 * 0, which would match the registered address 10.0.0.0. */
TEST(zone_reads_octets)
{
    struct fixture w;
    char name[40];
    setup(&w);
    put(&w, S "zero/10.0.0.0/z", "{\"name\":\"zero\",\"port\":1}");
    for (int i = 0; i < 1000; i++) {
        bool there = i < 2 || (i >= 5 && i <= 7);
        (void)snprintf(name, sizeof(name), "%d.0.0.10.in-addr.arpa", i);
        EXPECT((strcmp(query(&w, DNS_PTR, name, SPAN_NONE), "5") != 0) == there);
    }
    EXPECT(strcmp(query(&w, DNS_PTR, "x.0.0.10.in-addr.arpa", SPAN_NONE), "5") == 0);
    EXPECT(teardown(&w));
}

TEST(zone_finds_a_named_node_by_its_address)
{
    static const struct row rows[] = {
        { DNS_PTR, "1.0.7.10.in-addr.arpa",
          "0 aa; an 1.0.7.10.in-addr.arpa PTR db.node.dc1.consul" },
        { DNS_PTR, "2.0.7.10.in-addr.arpa",
          "0 aa; an 2.0.7.10.in-addr.arpa PTR pg.service.dc1.consul" },
        { DNS_PTR, "3.0.7.10.in-addr.arpa", "5" },
        { DNS_PTR, "4.0.7.10.in-addr.arpa",
          "0 aa; an 4.0.7.10.in-addr.arpa PTR bare.node.dc1.consul" },
    };
    struct fixture w;
    setup(&w);
    put(&w, S "/db/", "{\"address\":\"10.7.0.1\"}");
    put(&w, S "pg/db/pg", "{\"name\":\"pg\",\"address\":\"10.7.0.2\"}");
    put(&w, S "/bare/", "{\"address\":\"10.7.0.3\"}");
    put(&w, S "/bare/", "{\"address\":\"10.7.0.4\"}");
    EXPECT_ROWS(&w, rows);
    EXPECT(teardown(&w));
}

TEST(zone_answers_with_what_nodes_have_registered)
{
    static const struct row rows[] = {
        { DNS_TXT, "db.node.consul",
          "0 aa; an db.node.consul TXT \"k=a``b\"; an db.node.consul TXT \"raw\"" },
        { DNS_A, "db.node.consul", "0 aa; an db.node.consul A 10.7.0.1" },
        { DNS_AAAA, "db.node.consul", "0 aa; an db.node.consul AAAA fd00::7" },
        { DNS_AAAA, "pg.service.consul", "0 aa; an pg.service.consul AAAA fd00::7" },
        { DNS_AAAA, "own.service.consul", NONE },
        { DNS_A, "_u.service.consul", "0 aa; an _u.service.consul A 10.7.0.9" },
        { DNS_PTR, "1.0.7.10.in-addr.arpa",
          "0 aa; an 1.0.7.10.in-addr.arpa PTR db.node.dc1.consul" },
        { DNS_A, "alias.node.consul",
          "0 aa; an alias.node.consul CNAME db.node.consul; an db.node.consul A 10.7.0.1" },
        { DNS_SRV, "in.service.consul",
          "0 aa; ad db.node.consul A 10.7.0.1; ad db.node.consul AAAA fd00::7; "
          "an in.service.consul SRV 1 1 1 db.node.consul; an in.service.consul SRV 1 1 2 "
          "db.node.consul" },
        { DNS_SRV, "inner.service.consul",
          "0 aa; ad six.service.consul AAAA fd00::1; "
          "an inner.service.consul SRV 1 1 7 six.service.consul" },
    };
    struct fixture w;
    setup(&w);
    put(&w, S "/db/",
        "{\"address\":\"10.7.0.1\",\"meta\":{\"k\":\"a`b\",\"rfc1035-x\":\"raw\"}," TAGGED(
            "lan_ipv6", "fd00::7") "}");
    put(&w, S "pg/db/pg", "{\"name\":\"pg\",\"address\":\"10.7.0.1\"}");
    put(&w, S "own/db/own", "{\"name\":\"own\",\"address\":\"10.7.0.2\"}");
    put(&w, S "_u/db/u",
        "{\"name\":\"_u\",\"address\":\"fd00::9\"," TAGGED("lan_ipv4", "10.7.0.9") "}");
    put(&w, S "/alias/", "{\"address\":\"db.node.consul\"}");
    put(&w, S "in/db/1", "{\"name\":\"in\",\"port\":1,\"address\":\"db.node.consul\"}");
    put(&w, S "in/db/2", "{\"name\":\"in\",\"port\":2,\"address\":\"db.node.consul\"}");
    EXPECT_ROWS(&w, rows);
    EXPECT(teardown(&w));
}

TEST(zone_leaves_out_service_in_other_domains)
{
    static const struct row rows[] = {
        { DNS_A, "six.svc", "0 aa" SOA("svc") },
        { DNS_AAAA, "six.svc", "0 aa; an six.svc AAAA fd00::1" },
        { DNS_AAAA, "six.dc1.svc", "0 aa; an six.dc1.svc AAAA fd00::1" },
        { DNS_AAAA, "six.service.a.svc", "0 aa; an six.service.a.svc AAAA fd00::1" },
        { DNS_A, "b.web.svc", "0 aa; an b.web.svc A 10.0.0.5" },
        { DNS_A, "service.svc", "0 aa" SOA("svc") },
        { DNS_A, "nope.a.svc", "3 aa" SOA("a.svc") },
    };
    struct fixture w;
    setup(&w);
    EXPECT_ROWS(&w, rows);
    EXPECT(teardown(&w));
}

static bool is_visible(void *context, const struct catalog_service *s)
{
    return s && span_is(s->key, context);
}

TEST(zone_shows_what_may_be_shown)
{
    struct fixture w;
    char six[] = "six";
    setup(&w);
    w.view.may = is_visible;
    w.view.context = six;
    EXPECT(strcmp(query(&w, DNS_A, "web.service.consul", SPAN_NONE), UNKNOWN) == 0);
    EXPECT(strncmp(query(&w, DNS_AAAA, "six.service.consul", SPAN_NONE), "0 aa; an", 8) == 0);
    EXPECT(strncmp(query(&w, DNS_A, "ip-10-0-0-5.node.consul", SPAN_NONE), "0 aa; an", 8) == 0);
    EXPECT(strcmp(query(&w, DNS_A, "ip-10-0-0-6.node.consul", SPAN_NONE), UNKNOWN) == 0);
    /* A member's address is public, but its host's metadata is not. */
    put(&w, S "/10.0.0.1/", "{\"meta\":{\"k\":\"v\"}}");
    EXPECT(strcmp(query(&w, DNS_TXT, "one.node.consul", SPAN_NONE), NONE) == 0);
    EXPECT(strcmp(query(&w, DNS_ANY, "one.node.consul", SPAN_NONE),
                  "0 aa; an one.node.consul A 10.0.0.1") == 0);
    put(&w, S "six/10.0.0.1/six", "{\"name\":\"six\"}");
    EXPECT(strcmp(query(&w, DNS_TXT, "one.node.consul", SPAN_NONE),
                  "0 aa; an one.node.consul TXT \"k=v\"") == 0);
    w.view.closed = true;
    EXPECT(strcmp(query(&w, DNS_AAAA, "six.service.consul", SPAN_NONE), "5") == 0);
    w.view.closed = false;
    w.view.catalog = NULL;
    EXPECT(strcmp(query(&w, DNS_A, "web.service.consul", SPAN_NONE), "2") == 0);
    EXPECT(teardown(&w));
}

static int records_of(const char *shown, const char *section)
{
    int n = 0;
    for (; (shown = strstr(shown, section)) != NULL; shown++)
        n++;
    return n;
}

TEST(zone_cuts_large_services)
{
    struct fixture w;
    char key[100], value[100];
    setup(&w);
    for (int i = 0; i < 300; i++) {
        snprintf(key, sizeof(key), S "big/10.0.%d.%d/x", i / 200, i % 200);
        snprintf(value, sizeof(value), "{\"name\":\"big\",\"port\":%d}", i + 1);
        put(&w, key, value);
    }
    const char *got = query(&w, DNS_A, "big.service.consul", SPAN_NONE);
    EXPECT(strncmp(got, "0 aa;", 5) == 0 && records_of(got, "; an") == (512 - 12 - 24 - 11) / 16);
    got = query(&w, DNS_SRV, "big.service.consul", SPAN_NONE);
    EXPECT(w.asked.cut && records_of(got, "; an") == records_of(got, "; ad") &&
           records_of(got, "; an") == (512 - 12 - 24) / (45 + 16));
    w.most = 8192;
    got = query(&w, DNS_SRV, "big.service.consul", DNS_EDNS("\x20", "\0"));
    EXPECT(w.asked.cut && records_of(got, "; an") > 120);
    w.most = DNS_TCP_BYTES;
    got = query(&w, DNS_A, "big.service.consul", SPAN_NONE);
    EXPECT(!w.asked.cut && records_of(got, "; an") == 300);
    for (int i = 0; i < ZONE_HOSTS_MAX + 9; i++) {
        snprintf(key, sizeof(key), S "hosts/10.0.%d.%d/x", i / 200, i % 200);
        put(&w, key, "{\"name\":\"hosts\",\"address\":\"a.b\"}");
    }
    got = query(&w, DNS_SRV, "hosts.service.consul", SPAN_NONE);
    EXPECT(!w.asked.cut && records_of(got, "; an") == ZONE_HOSTS_MAX);
    int first[2] = { 0 };
    for (int i = 0; i < 1000; i++) { /* count how often each of the two addresses is listed first */
        query(&w, DNS_A, "web.service.consul", SPAN_NONE);
        first[room[12 + 24 + 15] == 5]++;
    }
    EXPECT(first[0] > 250 && first[1] > 400); /* 10.0.0.5 has two of the three instances */
    EXPECT(teardown(&w));
}

TEST(zone_limits_answers)
{
    struct fixture w;
    char key[100], value[200];
    setup(&w);
    for (int i = 0; i < 1200; i++) {
        snprintf(key, sizeof(key), S "big/10.0.%d.%d/x", i / 200, i % 200);
        snprintf(value, sizeof(value), "{\"name\":\"big\"," TAGGED("lan_ipv6", "fd00::%x") "}", i);
        put(&w, key, value);
    }
    uint8_t question[DNS_UDP_BYTES];
    struct span m = dns_build_query(question, "big.svc", DNS_SRV, SPAN_NONE);
    m = span_of(room,
                dns_zone_answer_query(w.zone, &w.view, m, false, room, sizeof(room), &w.asked));
    /* Over TCP the response is cut off at the size limit, but its TC (truncated) flag is not
     * set. */
    EXPECT(w.asked.cut && !(dns_read_u16_at(m, 2) & 0x200) && dns_read_u16_at(m, 6) > 1000);
    m = dns_build_query(question, "big.svc", DNS_AAAA, SPAN_NONE);
    m = span_of(room,
                dns_zone_answer_query(w.zone, &w.view, m, false, room, sizeof(room), &w.asked));
    EXPECT(dns_read_u16_at(m, 6) == ZONE_TAGGED_MAX);
    w.view.settings.answer_limit = 7;
    static const unsigned types[] = { DNS_A, DNS_AAAA, DNS_ANY };
    for (size_t i = 0; i < 3; i++)
        EXPECT(records_of(query(&w, types[i], "big.svc", SPAN_NONE), "; an") == 7 && !w.asked.cut);
    EXPECT(teardown(&w));
}

TEST(zone_fails_over_from_warnings_if_only_passing)
{
    struct fixture w, far;
    setup(&w);
    setup(&far);
    struct catalog_region region = { .name = SPAN("far"), .catalog = far.c };
    struct catalog_regions regions = { .self = SPAN("near"), .items = &region, .n = 1 };
    put(&w, S "x/10.1.0.1/x", "{\"name\":\"x\"," CHECKED("warning") "}");
    put(&far, S "x/10.2.0.1/x", "{\"name\":\"x\"}");
    w.view.regions = &regions;
    w.view.datacenter = regions.self;
    EXPECT(strcmp(query(&w, DNS_A, "x.svc", SPAN_NONE), "0 aa; an x.svc A 10.1.0.1") == 0);
    w.view.settings.only_passing = true;
    EXPECT(strcmp(query(&w, DNS_A, "x.svc", SPAN_NONE), "0 aa; an x.svc A 10.2.0.1") == 0);
    EXPECT(strcmp(query(&w, DNS_A, "x.near.svc", SPAN_NONE), "0 aa" SOA("svc")) == 0);
    EXPECT(teardown(&w) && teardown(&far));
}

static bool is_dc1(void *context, struct span name)
{
    return context && span_is(name, "dc1");
}

TEST(zone_names_local_nodes_with_the_region)
{
    struct fixture w;
    setup(&w);
    w.view.datacenter = SPAN("eu");
    w.view.is_other_region = is_dc1;
    EXPECT(strstr(query(&w, DNS_PTR, "1.0.0.10.in-addr.arpa", SPAN_NONE), "one.node.eu.consul"));
    EXPECT(strstr(query(&w, DNS_NS, "svc", SPAN_NONE), "one.node.eu.svc"));
    EXPECT(strstr(query(&w, DNS_SRV, "web.service.consul", SPAN_NONE), ".addr.eu.consul"));
    EXPECT(strstr(query(&w, DNS_A, "one.node.eu.consul", SPAN_NONE), "10.0.0.1"));
    EXPECT(strstr(query(&w, DNS_A, "one.node.dc1.consul", SPAN_NONE), "10.0.0.1"));
    w.view.context = &w; /* Now dc1 is another region, whose catalog is not loaded. */
    query(&w, DNS_A, "one.node.dc1.consul", SPAN_NONE);
    EXPECT(w.asked.code == DNS_SERVFAIL);
    EXPECT(teardown(&w));
}

TEST(zone_opens_with_sound_domains)
{
    static const char *const bad[] = { "", "consul,", "a..b", "a,a,a,a,a,a,a,a,a,a,a,a,a,a,a,a,a" };
    struct alloc heap;
    const char *why = NULL;
    alloc_heap(&heap);
    for (size_t i = 0; i < sizeof(bad) / sizeof(bad[0]); i++)
        EXPECT(!dns_zone_open(&heap, bad[i], "dc1", 1, &why) && why);
    EXPECT(!dns_zone_open(&heap, "consul", "", 1, &why) &&
           !dns_zone_open(&heap, "consul", "a.b", 1, &why));
    EXPECT(heap.used == 0);
}
