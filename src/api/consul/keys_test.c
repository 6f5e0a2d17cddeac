/* Tests the requests and responses of Consul's kv, txn and session endpoints. */
#include "api/consul/consul_int.h"
#include "base/test.h"

static struct alloc heap;
static struct arena arena;
static struct consul_call call;
static struct http_answer answer;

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

static bool parse_request(const char *line, const char *body)
{
    struct http_request r = { .body = span_text(body) };
    const char *space = strchr(line, ' ');
    r.method = span_of(line, (size_t)(space - line));
    http_target(span_text(space + 1), &r.path, &r.query);
    return consul_parse_request(&r, &arena, &call, &answer);
}

#define UUID "aaaaaaaa-0000-0000-0000-000000000000"

TEST(consul_keys_become_operations)
{
    static const struct {
        const char *line, *body;
        enum consul_kv_verb verb;
        uint64_t index;
    } rows[] = {
        { "PUT /v1/kv/a/b?flags=42", "one", COORDINATE_SET, 0 },
        { "PUT /v1/kv/a/b?cas=7", "one", COORDINATE_CAS, 7 },
        { "PUT /v1/kv/a/b?acquire=" UUID, "me", COORDINATE_LOCK, 0 },
        { "PUT /v1/kv/a/b?release=" UUID, "", COORDINATE_UNLOCK, 0 },
        { "DELETE /v1/kv/a/b", "", COORDINATE_DELETE, 0 },
        { "DELETE /v1/kv/a/b?cas=7", "", COORDINATE_DELETE_CAS, 7 },
        { "DELETE /v1/kv/a/b?recurse", "", COORDINATE_DELETE_TREE, 0 },
    };
    setup();
    for (size_t i = 0; i < sizeof(rows) / sizeof(rows[0]); i++) {
        EXPECT(parse_request(rows[i].line, rows[i].body) && call.n_ops == 1);
        EXPECT(call.ops->verb == rows[i].verb && call.ops->index == rows[i].index);
        EXPECT(span_is(call.ops->key, "a/b") && span_is(call.ops->value, rows[i].body));
        EXPECT(call.ops->flags == (i ? 0 : 42));
    }
    EXPECT(parse_request(
        "PUT /v1/txn",
        "[{\"KV\":{\"Verb\":\"set\",\"Key\":\"k\",\"Value\":\"eA==\",\"Flags\":"
        "16210313421097356768}},{\"KV\":{\"Verb\":\"check-index\",\"Key\":\"k\",\"Index\":"
        "3}}]"));
    EXPECT(call.n_ops == 2 && span_is(call.ops[0].value, "x") && call.ops[1].index == 3);
    EXPECT(call.ops[0].flags == 0xe0f69a2baa414de0);
    EXPECT(parse_request("PUT /v1/txn", "[]") && call.n_ops == 0);
    EXPECT(teardown());
}

TEST(consul_keys_are_refused_as_there)
{
    static const struct {
        const char *line, *body;
        int status;
        const char *text;
    } rows[] = {
        { "PUT /v1/kv/", "x", 400, "Missing key name" },
        { "GET /v1/kv/", "", 400, "Missing key name" },
        { "PUT /v1/kv/a?cas=abc", "x", 500, "strconv.ParseUint: parsing \"abc\": invalid syntax" },
        { "PUT /v1/kv/a?acquire=x&cas=0", "x", 400, "Conflicting flags: acquire=x&cas=0" },
        { "PUT /v1/kv/a?cas=1&release=" UUID, "x", 400, "Conflicting flags: cas=1&release=" },
        { "PUT /v1/kv/a?cas=1&acquire=" UUID, "x", 400, "Conflicting flags: cas=1&acquire=" },
        { "PUT /v1/kv/a?acquire=x", "x", 500, "failed session lookup: index error: UUID must" },
        { "PUT /v1/txn", "{}", 400, "Request decode failed: json: cannot unmarshal object" },
        { "PUT /v1/txn", "[{\"KV\":{\"Verb\":\"set\",\"Zork\":1}}]", 400,
          "Request decode failed: json: unknown field \"Zork\"" },
        { "PUT /v1/txn", "[{\"KV\":{\"Verb\":\"x\"}}]", 409,
          "{\"Results\":null,\"Errors\":[{\"OpIndex\":0,\"What\":\"unknown KV verb\"}]}" },
        { "PUT /v1/txn", "[{\"Service\":{\"Verb\":\"set\"}}]", 400, "Invalid Service: " },
        { "PUT /v1/session/create", "{\"TTL\":\"5s\"}", 500,
          "Invalid Session TTL '5000000000', must be between [10s=24h0m0s]" },
        { "PUT /v1/session/create", "{\"TTL\":\"abc\"}", 500, "Session TTL 'abc' invalid: " },
        { "PUT /v1/session/create", "{\"Behavior\":\"zork\"}", 500,
          "Invalid Behavior setting 'zork'" },
        { "GET /v1/session/info/x", "", 500, "failed session lookup: " },
    };
    for (size_t i = 0; i < sizeof(rows) / sizeof(rows[0]); i++) {
        setup();
        bool right = !parse_request(rows[i].line, rows[i].body) &&
                     answer.status == rows[i].status &&
                     span_starts(answer.body, span_text(rows[i].text));
        if (!right)
            printf("%s: %d %.*s\n", rows[i].line, answer.status, (int)answer.body.len,
                   (const char *)answer.body.data);
        EXPECT(right);
        EXPECT(teardown());
    }
}

TEST(consul_sessions_are_read)
{
    const struct consul_session *s = &call.session;
    setup();
    EXPECT(parse_request("PUT /v1/session/create", "") && s->lock_delay_ms == 15000 && !s->deletes);
    EXPECT(s->n_node_checks == 1 && span_is(s->node_checks[0], "serfHealth") && !s->ttl.len);
    EXPECT(parse_request(
        "PUT /v1/session/create",
        "{\"Name\":\"n\",\"TTL\":\"10s\",\"LockDelay\":\"0.001s\",\"Behavior\":\"delete\","
        "\"Checks\":[],\"ServiceChecks\":[{\"ID\":\"web\"}]}"));
    EXPECT(s->lock_delay_ms == 1 && s->deletes && span_is(s->ttl, "10s") && !s->n_node_checks);
    EXPECT(s->n_service_checks == 1 && span_is(s->service_checks[0], "web"));
    EXPECT(parse_request("PUT /v1/session/create", "{\"Checks\":[\"job\"]}"));
    EXPECT(s->n_node_checks == 2 && span_is(s->node_checks[0], "serfHealth"));
    EXPECT(parse_request("PUT /v1/session/create", "{\"Checks\":[\"job\",\"serfHealth\"]}"));
    EXPECT(s->n_node_checks == 2 && span_is(s->node_checks[0], "job"));
    EXPECT(parse_request("PUT /v1/session/create", "{\"LockDelay\":15}") &&
           s->lock_delay_ms == 15000);
    EXPECT(parse_request("PUT /v1/session/create", "{\"LockDelay\":999}") &&
           s->lock_delay_ms == 999000);
    EXPECT(parse_request("PUT /v1/session/create", "{\"LockDelay\":1000}") &&
           s->lock_delay_ms == 1);
    EXPECT(parse_request("PUT /v1/session/create", "{\"TTL\":\"24h\"}") && span_is(s->ttl, "24h"));
    EXPECT(parse_request("PUT /v1/session/create", "{\"TTL\":\"10s\"}"));
    EXPECT(!parse_request("PUT /v1/session/create", "{\"TTL\":\"24h0m0.001s\"}"));
    EXPECT(!parse_request("PUT /v1/session/create", "{\"TTL\":\"9.999s\"}"));
    EXPECT(parse_request("PUT /v1/session/create", "{\"LockDelay\":15000000000}"));
    EXPECT(s->lock_delay_ms == 15000);
    EXPECT(teardown());
}

TEST(consul_entries_as_clients_want_them)
{
    const struct consul_kv_entry list[] = {
        { .key = SPAN("a/b"),
          .value = SPAN("one"),
          .flags = UINT64_MAX,
          .created = 3,
          .modified = 4 },
        { .key = SPAN("a/b/c"),
          .session = SPAN(UUID),
          .lock_index = 1,
          .created = 5,
          .modified = 5 },
        { .key = SPAN("a/b/d") },
        { .key = SPAN("a/e") },
    };
    setup();
    EXPECT(parse_request("GET /v1/kv/a?recurse", ""));
    consul_build_kv_response(&call, list, 2, &arena, &answer);
    EXPECT(span_is(answer.body,
                   "[{\"LockIndex\":0,\"Key\":\"a/b\",\"Flags\":18446744073709551615,"
                   "\"Value\":\"b25l\",\"CreateIndex\":3,\"ModifyIndex\":4},"
                   "{\"LockIndex\":1,\"Key\":\"a/b/c\",\"Flags\":0,\"Value\":null,\"Session\":"
                   "\"" UUID "\",\"CreateIndex\":5,\"ModifyIndex\":5}]"));
    EXPECT(parse_request("GET /v1/kv/a/?keys&separator=/", ""));
    consul_build_kv_response(&call, list, 4, &arena, &answer);
    EXPECT(span_is(answer.body, "[\"a/b\",\"a/b/\",\"a/e\"]"));
    EXPECT(parse_request("GET /v1/kv/a/b?raw", ""));
    consul_build_kv_response(&call, list, 1, &arena, &answer);
    EXPECT(span_is(answer.body, "one"));
    consul_build_kv_response(&call, list, 0, &arena, &answer);
    EXPECT(answer.status == 404 && !answer.body.len);
    EXPECT(teardown());
}
