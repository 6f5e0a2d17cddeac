/* Tests filter expressions, request parsing and durations against Consul's behavior. */
#include "api/consul/consul_int.h"
#include "base/test.h"

static struct alloc heap;
static struct arena arena;

static void setup(void)
{
    alloc_heap(&heap);
    arena_open(&arena, &heap);
}

static bool teardown(void)
{
    arena_close(&arena);
    return heap.used == 0;
}

/* ---- filters ---- */

static const char entry[] =
    "{\"Node\":{\"ID\":\"\",\"Node\":\"n1\",\"Meta\":{}},"
    "\"Service\":{\"ID\":\"web-1\",\"Service\":\"web\",\"Tags\":[\"v1\",\"a.b\"],\"Port\":80,"
    "\"Address\":\"10.0.0.5\",\"Meta\":{\"ver\":\"1\",\"x-y\":\"2\",\"u\":\"É\"},"
    "\"EnableTagOverride\":false,"
    "\"TaggedAddresses\":{\"wan\":{\"Address\":\"1.2.3.4\",\"Port\":81}},"
    "\"Weights\":{\"Passing\":1,\"Warning\":2}},"
    "\"Checks\":[{\"Status\":\"passing\",\"ServiceTags\":[]},"
    "{\"Status\":\"critical\",\"ServiceTags\":[\"t\"]}]}";

/* Returns 1 if the filter matches the sample entry and 0 if not. Returns -1 if it is rejected with
 * an error that starts with `refused`. */
static int fits(const char *text, const char *refused)
{
    const char *why;
    struct jdoc *doc;
    struct jdoc_fault fault;
    const struct filter *f =
        consul_filter_compile(span_text(text), consul_entry_fields, &arena, &why);
    if (!f && (!refused || strncmp(why, refused, strlen(refused)) != 0))
        printf("%s: %s\n", text, why);
    if (!f)
        return refused && strncmp(why, refused, strlen(refused)) == 0 ? -1 : -2;
    if (jdoc_read(span_text(entry), &arena, &doc, &fault) != ERR_OK)
        return -3;
    struct consul_filter_state run;
    consul_filter_state_init(&run, &heap);
    bool found = consul_filter_matches(f, doc, &run);
    consul_filter_state_free(&run);
    return run.exhausted ? -4 : found;
}

TEST(consul_filter_selects)
{
    static const struct {
        const char *text;
        int fits;
    } rows[] = {
        { "Service.Port == 80", 1 },
        { "Service.Port==\"80\"", 1 },
        { "Service.Port != 80", 0 },
        { "Service.Service==web", 1 },
        { "Service.Service==WEB", 0 },
        { "v1 in Service.Tags", 1 },
        { "\"a.b\" in Service.Tags", 1 },
        { "a.b in Service.Tags", 1 },
        { "`v2` not in Service.Tags", 1 },
        { "Service.Tags contains v1", 1 },
        { "Service.Tags not contains v1", 0 },
        { "Service.Tags is empty", 0 },
        { "Node.Meta is not empty", 0 },
        { "Node.Meta is empty and Service.Tags is not empty", 1 },
        { "Service.Meta.ver==1", 1 },
        { "Service.Meta[\"x-y\"]==2", 1 },
        { "Service.Meta.none == 1", 0 },
        { "Service.Meta.none != 1", 1 },
        { "ver in Service.Meta", 1 },
        { "none in Service.Meta", 0 },
        { "Checks.Status==critical", 1 },
        { "Checks.Status==warning", 0 },
        { "Checks.ServiceTags contains t", 1 },
        { "Service.Meta.u matches `^.$`", 1 },
        { "Service.Meta.u matches `(?i)é`", 1 },
        { "Service.Meta.u matches `\\x{c9}`", 1 },
        { "Service.Meta.u matches `[é]|\\w`", 0 },
        { "Service.Address matches `^10[.]`", 1 },
        { "Service.Address not matches \"^10[.]\"", 0 },
        { "Service.Address contains \"0.0\"", 1 },
        { "Service.TaggedAddresses.wan.Port == 81", 1 },
        { "Service.TaggedAddresses[\"lan\"].Address != \"\"", 1 },
        { "Service.Weights.Warning == 2", 1 },
        { "Service.EnableTagOverride == false", 1 },
        { "not Service.Port == 80", 0 },
        { "not not Service.Port == 80", 1 },
        { "Service.Port == 1 or Service.Port == 80 and Service.Service == web", 1 },
        { "( Service.Port == 1 or Service.Port == 80 ) and not (Service.Service == web)", 0 },
        { "  Service.Port == 80  ", 1 },
    };
    for (size_t i = 0; i < sizeof(rows) / sizeof(rows[0]); i++) {
        setup();
        int got = fits(rows[i].text, NULL);
        if (got != rows[i].fits)
            printf("%s: %d\n", rows[i].text, got);
        EXPECT(got == rows[i].fits);
        EXPECT(teardown());
    }
}

TEST(consul_filter_says_what_is_wrong)
{
    static const char *const rows[][2] = {
        { "Foo==1", "Selector \"Foo\" is not valid" },
        { "Service.Foo.Bar==1", "Selector \"Service.Foo\" is not valid" },
        { "Service.Port > 1", "1:14 (13): no match found, expected: \"!=\", \"==\"" },
        { "Service.Port ==", "1:16 (15): no match found, expected: " },
        { "", "1:1 (0): no match found, expected: " },
        { "(Service.Port == 1", "1:19 (18): no match found, expected: \")\"" },
        { "Service.Port == 1 x", "1:19 (18): no match found, expected: " },
        { "Service.Port == 1x", "1:18 (17): Invalid number literal" },
        { "Service.Service == \"x", "1:22 (21): Unterminated string literal" },
        { "Service.Meta[x] == 1", "1:14 (13): Invalid index" },
        { "Service.Meta[\"x\" == 1", "1:18 (17): Unclosed index expression" },
        { "\"x\" in 5", "1:8 (7): Invalid selector" },
        { "Service.Port == web",
          "Failed to coerce value \"web\" for selector \"Service.Port\": strconv.ParseInt: "
          "parsing \"web\": invalid syntax" },
        { "Service.EnableTagOverride == 3", "Failed to coerce value \"3\"" },
        { "Service.Port is empty",
          "Invalid match operator \"Is Empty\" for selector \"Service.Port\"" },
        { "Service == 1", "Invalid match operator \"Equal\" for selector \"Service\"" },
        { "Service.Tags != 1", "Invalid match operator \"Not Equal\" for selector" },
        { "Service.ID matches `(?i)[a-\\x{10ffff}a-\\x{10ffff}a-\\x{10ffff}]`",
          "the patterns of the filter have too many ranges" },
        { "Service.Service matches \"(\"", "Failed to compile regular expression \"(\": " },
        { "a.b.c.d.e.f.g.h.i == 1", "1:16 (15): the selector has too many parts" },
    };
    for (size_t i = 0; i < sizeof(rows) / sizeof(rows[0]); i++) {
        setup();
        EXPECT(fits(rows[i][0], rows[i][1]) == -1);
        EXPECT(teardown());
    }
}

/* Each limit is enforced, and ordinary filters stay within all of them. */
TEST(consul_filter_is_bounded)
{
    struct buf b;
    const char *why;
    setup();
    buf_open(&b, &heap);
    for (int i = 0; i <= FILTER_DEPTH_MAX; i++)
        buf_text(&b, "(");
    EXPECT(!consul_filter_compile(buf_all(&b), consul_entry_fields, &arena, &why));
    EXPECT(strstr(why, "too deep"));
    buf_reset(&b);
    for (int i = 0; i < FILTER_MATCHES_MAX; i++)
        buf_text(&b, "Service.Port == 1 or ");
    buf_text(&b, "Service.Port == 1");
    EXPECT(!consul_filter_compile(buf_all(&b), consul_entry_fields, &arena, &why));
    EXPECT(strstr(why, "too many conditions"));
    EXPECT(consul_filter_compile(span_from(buf_all(&b), 21), consul_entry_fields, &arena, &why));
    while (b.len <= FILTER_BYTES_MAX)
        buf_text(&b, "        ");
    EXPECT(!consul_filter_compile(buf_all(&b), consul_entry_fields, &arena, &why));
    EXPECT(strstr(why, "too long"));
    buf_reset(&b);
    buf_text(&b, "Service.Service matches `((abc){999}){999}`");
    EXPECT(!consul_filter_compile(buf_all(&b), consul_entry_fields, &arena, &why));
    EXPECT(strstr(why, "Failed to compile"));
    buf_close(&b);
    EXPECT(teardown());
}

/* True if matching a regex character class that repeats `member` 1,000 times against a name of
 * 100,000 bytes exhausts the filter's CPU budget. */
static bool class_exhausts_budget(const char *member)
{
    struct buf text, json;
    struct jdoc *doc;
    struct jdoc_fault fault;
    struct consul_filter_state run;
    const char *why;
    buf_open(&text, &heap);
    buf_open(&json, &heap);
    buf_text(&text, "Service.Service matches `^[");
    for (int i = 0; i < 1000; i++)
        buf_text(&text, member);
    buf_text(&text, "]+`");
    buf_format(&json, "{\"Service\":{\"Service\":\"%0100000d\"}}", 0);
    const struct filter *f =
        consul_filter_compile(buf_all(&text), consul_entry_fields, &arena, &why);
    consul_filter_state_init(&run, &heap);
    if (f && jdoc_read(buf_all(&json), &arena, &doc, &fault) == ERR_OK)
        (void)consul_filter_matches(f, doc, &run);
    consul_filter_state_free(&run);
    buf_close(&text);
    buf_close(&json);
    return run.exhausted;
}

TEST(consul_filter_counts_the_sets_in_a_class)
{
    setup();
    EXPECT(!class_exhausts_budget("0"));
    EXPECT(class_exhausts_budget("\\pL") && class_exhausts_budget("\\h"));
    EXPECT(teardown());
}

/* ---- requests ---- */

static struct consul_call call;
static struct http_answer refusal;

/* Parses a request given as "METHOD target" and a body. */
static bool parse_request(const char *line, const char *body)
{
    struct http_request r = { .body = span_text(body) };
    const char *space = strchr(line, ' ');
    r.method = span_of(line, (size_t)(space - line));
    http_target(span_text(space + 1), &r.path, &r.query);
    return consul_parse_request(&r, &arena, &call, &refusal);
}

TEST(consul_call_reads_a_registration)
{
    setup();
    EXPECT(parse_request(
        "PUT /v1/agent/service/register",
        "{\"Name\":\"Web\",\"ID\":\"web-1\",\"Port\":80,\"Address\":\"10.0.0.5\","
        "\"Tags\":[\"v1\",\"v2\"],\"Meta\":{\"k\":\"v\"},\"Connect\":null,\"Proxy\":{},"
        "\"Weights\":{\"Passing\":5,\"Warning\":2},\"Namespace\":\"\","
        "\"TaggedAddresses\":{\"wan\":{\"Address\":\"1.2.3.4\",\"Port\":81}},"
        "\"Check\":{\"TTL\":\"1m30s\",\"DeregisterCriticalServiceAfter\":\"90m\"},"
        "\"Checks\":[{\"ttl\":1500000,\"status\":\"passing\",\"check_id\":\"c\"}]}"));
    const struct catalog_record *s = &call.record;
    EXPECT(call.op == CONSUL_SERVICE_REGISTER && call.kind == CONSUL_WRITE);
    EXPECT(span_is(s->name, "Web") && span_is(call.id, "web-1") && s->port == 80);
    EXPECT(s->n_tags == 2 && span_is(s->tags[1], "v2") && span_is(s->meta[0].value, "v"));
    EXPECT(s->passing == 5 && s->warning == 2 && s->tagged[0].port == 81);
    EXPECT(s->n_checks == 2 && s->checks[1].ttl_ms == 2 && span_is(s->checks[1].id, "c"));
    EXPECT(s->checks[0].ttl_ms == 90000 && s->checks[0].hide_after_ms == 90 * 60000);
    EXPECT(span_is(s->checks[0].id, "service:web-1:1"));
    EXPECT(span_is(s->checks[0].name, "Service 'Web' check"));
    EXPECT(s->checks[1].initial == CATALOG_PASSING && s->checks[0].initial == CATALOG_CRITICAL);
    /* The body as python-consul writes it, preceded by a byte order mark as from Windows
     * editors. */
    EXPECT(parse_request("PUT /v1/agent/service/register",
                         "\xef\xbb\xbf{\"name\":\"web\",\"enable_tag_override\":true,\"tags\":null,"
                         "\"check\":{},\"tagged_addresses\":null}\r\n"));
    EXPECT(span_is(call.id, "web") && call.record.tag_override);
    EXPECT(call.record.n_checks == 0 && call.record.passing == 1);
    EXPECT(teardown());
}

static const struct {
    const char *line, *body;
    int status;
    const char *text;
} refusals[] = {
#define SERVICE "PUT /v1/agent/service/register"
    { SERVICE, "", 400, "Request decode failed: EOF" },
    { SERVICE, "{", 400, "Request decode failed: " },
    { SERVICE, "[]", 400, "Request decode failed: json: cannot unmarshal array into " },
    { SERVICE, "{\"Name\":\"x\",\"Zork\":1}", 400,
      "Request decode failed: json: unknown field \"Zork\"" },
    { SERVICE, "{\"Name\":\"x\",\"Port\":\"80\"}", 400, "Request decode failed: json: cannot" },
    { SERVICE, "{\"Name\":\"x\",\"Port\":8.5}", 400, "Request decode failed: json: cannot" },
    { SERVICE, "{\"ID\":\"x\"}", 400, "Missing service name" },
    { SERVICE, "{\"Name\":\"x\",\"Address\":\"::\"}", 400, "Invalid service address" },
    { SERVICE, "{\"Name\":\"x\",\"Port\":70000}", 400, "Invalid service port" },
    { SERVICE, "{\"Name\":\"x\",\"Connect\":{\"SidecarService\":{}}}", 400, "Invalid Connect" },
    { SERVICE, "{\"Name\":\"x\",\"Connect\":true}", 400, "Invalid Connect" },
    { SERVICE, "{\"Name\":\"x\",\"Weights\":{\"Passing\":0,\"Warning\":1}}", 400,
      "Invalid Weights: Passing must be greater than 0" },
    { SERVICE, "{\"Name\":\"x\",\"Weights\":{\"Passing\":65536}}", 400,
      "Invalid Weights: DNS Weight must be between 0 and 65535" },
    { SERVICE, "{\"Name\":\"x\",\"Meta\":{\"a b\":\"v\"}}", 400,
      "Invalid Service Meta: Couldn't load metadata pair ('a b', 'v'): Key contains invalid "
      "characters" },
    { SERVICE, "{\"Name\":\"x\",\"Checks\":[{}]}", 400,
      "Invalid check: TTL must be > 0 for TTL checks" },
    { SERVICE, "{\"Name\":\"x\",\"Check\":{\"HTTP\":\"http://h\"}}", 400,
      "Invalid check: Interval must be > 0 for Script, HTTP, or TCP checks" },
    { SERVICE, "{\"Name\":\"x\",\"Check\":{\"TTL\":\"1s\",\"Interval\":\"1s\"}}", 400,
      "Invalid check: Interval and TTL cannot both be specified" },
    { SERVICE, "{\"Name\":\"x\",\"Check\":{\"TTL\":\"soon\"}}", 400,
      "Request decode failed: time: invalid duration \"soon\"" },
    { SERVICE, "{\"Name\":\"x\",\"Check\":{\"TTL\":\"5s\",\"Status\":\"zork\"}}", 400,
      "Status for checks must 'passing', 'warning', 'critical'" },
    { "PUT /v1/agent/check/register", "{\"TTL\":\"5s\"}", 400, "Missing check name" },
    { "PUT /v1/agent/check/register", "{\"Name\":\"x\",\"TTL\":\"5s\",\"Status\":\"zork\"}", 400,
      "Bad check status" },
    { "PUT /v1/agent/check/update/x", "{\"Status\":\"zork\"}", 400,
      "Invalid check status: 'zork'" },
    { "PUT /v1/agent/service/maintenance/x", "", 400, "Missing value for enable" },
    { "PUT /v1/agent/service/maintenance/?enable=true", "", 400, "Missing service ID" },
    { "PUT /v1/agent/maintenance?enable=zork", "", 400, "Invalid value for enable: \"zork\"" },
    { "GET /v1/health/service/", "", 400, "Missing service name" },
    { "GET /v1/health/service/x?index=-1", "", 400, "Invalid index" },
    { "GET /v1/health/service/x?wait=10", "", 400, "Invalid wait time" },
    { "GET /v1/health/service/x?passing=zork", "", 400, "Invalid value for ?passing" },
    { "GET /v1/health/service/x?stale&consistent", "", 400,
      "Cannot specify ?stale with ?consistent, conflicting semantics." },
    { "GET /v1/health/service/x?filter=Foo==1", "", 500,
      "Failed to create boolean expression evaluator: Selector \"Foo\" is not valid" },
    { SERVICE "?x=%zz", "{}", 400, "a percent escape" },
    { "GET /v1/agent/service/register", "", 405, "method GET not allowed" },
    { "GET /v1/nope", "", 404, "Invalid URL path: not a recognized HTTP API endpoint" },
    { "GET /", "", 404, "Invalid URL path: not a recognized HTTP API endpoint" },
    { "GET /v1/connect/ca/roots", "", 501, "/v1/connect/ca/roots is not supported" },
    { "GET /v1//agent/self?a=b", "", 301, "Moved" },
};

TEST(consul_call_refuses_as_consul_does)
{
    for (size_t i = 0; i < sizeof(refusals) / sizeof(refusals[0]); i++) {
        setup();
        bool taken = parse_request(refusals[i].line, refusals[i].body);
        bool right = !taken && refusal.status == refusals[i].status &&
                     span_starts(refusal.body, span_text(refusals[i].text));
        if (!right)
            printf("%s %s: %d %.*s\n", refusals[i].line, refusals[i].body, refusal.status,
                   (int)refusal.body.len, (const char *)refusal.body.data);
        EXPECT(right);
        EXPECT(teardown());
    }
}

TEST(consul_call_reads_queries)
{
    setup();
    EXPECT(parse_request(
        "GET /v1/health/service/a%2Fb?index=7&wait=1m30s&stale&tag=A&tag=b&passing&x=y", ""));
    EXPECT(call.op == CONSUL_HEALTH_SERVICE && span_is(call.name, "a/b") && call.passing);
    EXPECT(call.blocks && call.index == 7 && call.wait_ms == 90000 && call.n_tags == 2);
    EXPECT(call.consistency == CONSUL_STALE && span_is(call.tags[1], "b"));
    EXPECT(parse_request("GET /v1/kv/a?index=1&index=2&wait=1s&wait=x&dc=a&dc=b", ""));
    EXPECT(call.index == 1 && call.wait_ms == 1000 && span_is(call.datacenter, "a"));
    EXPECT(!parse_request("GET /v1/catalog/services?max_stale=1", ""));
    EXPECT(parse_request("GET /v1/catalog/services?index=0&wait=1h", ""));
    EXPECT(!call.blocks && call.wait_ms == CONSUL_WAIT_MAX_MS);
    EXPECT(parse_request("GET /v1/agent/check/pass/service:web:1?note=fine", ""));
    EXPECT(span_is(call.name, "service:web:1") && span_is(call.status, "passing"));
    EXPECT(span_is(call.output, "fine"));
    EXPECT(parse_request("PUT /v1/agent/service/maintenance/a/b?enable=1&reason=disk%20full", ""));
    EXPECT(call.enable && span_is(call.name, "a/b") && span_is(call.reason, "disk full"));
    EXPECT(teardown());
}

TEST(consul_durations_are_gos)
{
    static const struct {
        const char *text;
        int64_t ns;
    } rows[] = {
        { "0", 0 },
        { "1s", 1000000000 },
        { "1h30m", 5400000000000 },
        { "1.5s", 1500000000 },
        { ".5ms", 500000 },
        { "-2us", -2000 },
        { "3\xc2\xb5s", 3000 },
        { "2562047h", 9223369200000000000 },
    };
    static const char *const bad[] = { "", "10", "s", "1x", "1s ", "1.s.", "3000000h", "-" };
    int64_t ns;
    for (size_t i = 0; i < sizeof(rows) / sizeof(rows[0]); i++)
        EXPECT(consul_parse_duration(span_text(rows[i].text), &ns) && ns == rows[i].ns);
    for (size_t i = 0; i < sizeof(bad) / sizeof(bad[0]); i++)
        EXPECT(!consul_parse_duration(span_text(bad[i]), &ns));
}
