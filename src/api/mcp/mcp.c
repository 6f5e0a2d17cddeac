/* The JSON-RPC layer of the MCP endpoint: parses messages and encodes results and errors. */
#include "api/mcp/mcp.h"
#include <string.h>
#include "api/http/dry_run.h"
#include "api/mcp/mcp_int.h"
#include "base/format.h"
#include "base/version.h"

#define NEWEST "2026-07-28"
#define LEGACY "2025-11-25"
#define OLDEST "2025-03-26" /* the only MCP revision that has JSON-RPC batches */

/* JSON-RPC error codes; those from -32020 on are defined by MCP (basic/index, "Error Codes"). */
enum {
    PARSE_ERROR = -32700,
    INVALID_REQUEST = -32600,
    METHOD_NOT_FOUND = -32601,
    INVALID_PARAMS = -32602,
    INTERNAL_ERROR = -32603,
    HEADER_MISMATCH = -32020,
    UNSUPPORTED_VERSION = -32022,
};

static const char instructions[] =
    "confman keeps this team's configs, feature flags, secrets and services. Read with the tools "
    "that find, read, compare and explain. To change something, propose it: a person publishes it.";

/* A request being handled, and its response. */
struct message {
    const struct http_request *http;
    struct arena *arena;
    struct mcp_call *call;
    struct span method;
    const struct jdoc *params, *meta;
    struct http_answer *out;
    bool has_tool_call; /* an earlier message of the batch is a tool call */
};

bool mcp_handles_path(struct span path)
{
    return span_is(path, "/mcp");
}

/* ---- responses ---- */

static void response_open(const struct mcp_call *c, struct arena *arena, struct buf *b)
{
    buf_open(b, arena->alloc);
    buf_text(b, "{\"jsonrpc\":\"2.0\"");
    if (c->id.len) {
        buf_text(b, ",\"id\":");
        buf_span(b, c->id);
    }
}

static void respond_error(const struct message *m, int status, int code, const char *why,
                          const char *data)
{
    struct buf b;
    response_open(m->call, m->arena, &b);
    buf_format(&b, ",\"error\":{\"code\":%d,\"message\":", code);
    jdoc_write_text(span_text(why), &b);
    buf_format(&b, "%s%s}}", data ? ",\"data\":" : "", data ? data : "");
    http_answer_set_body(m->out, status, "application/json", &b, m->arena);
}

void mcp_build_error(enum err e, const char *detail, struct arena *arena, struct http_answer *out)
{
    /* The request was not parsed, so its ID is unknown. MCP's schema says to omit the ID in that
     * case, but the Python SDK discards an error without one. So send a null ID, as in section 5 of
     * JSON-RPC 2.0. */
    struct mcp_call call = { .id = SPAN("null") };
    const struct message m = { .arena = arena, .call = &call, .out = out };
    respond_error(&m, err_http(e), err_http(e) < 500 ? INVALID_REQUEST : INTERNAL_ERROR,
                  detail ? detail : err_native_text(e), NULL);
}

/* Writes a JSON-RPC success response. `result` is the JSON text of the result object, without its
 * braces. */
static void respond_result(const struct message *m, struct span result)
{
    struct buf b;
    response_open(m->call, m->arena, &b);
    buf_text(&b, ",\"result\":{");
    buf_text(&b, m->call->modern ? "\"resultType\":\"complete\"" : "");
    buf_text(&b, m->call->modern && result.len ? "," : "");
    buf_span(&b, result);
    buf_text(&b, "}}");
    http_answer_set_body(m->out, 200, "application/json", &b, m->arena);
}

#define SERVER_INFO "{\"name\":\"confman\",\"version\":\"" CONFMAN_VERSION "\"}"

static void write_instructions(struct buf *b)
{
    buf_text(b, ",\"instructions\":");
    jdoc_write_text(span_text(instructions), b);
}

/* Looks up `name` among the older MCP revisions, in which clients start with `initialize`. Returns
 * NULL if it is not one of them. */
static const char *find_legacy_version(struct span name)
{
    static const char *const known[] = { LEGACY, "2025-06-18", OLDEST };
    for (size_t i = 0; i < sizeof(known) / sizeof(*known); i++)
        if (span_is(name, known[i]))
            return known[i];
    return NULL;
}

static void initialize(const struct message *m)
{
    const char *version = find_legacy_version(jdoc_get_text(m->params, "protocolVersion"));
    struct buf b;
    buf_open(&b, m->arena->alloc);
    buf_format(&b, "\"protocolVersion\":\"%s\",\"capabilities\":{\"tools\":{}},\"serverInfo\":%s",
               version ? version : LEGACY, SERVER_INFO);
    write_instructions(&b);
    respond_result(m, buf_all(&b));
    buf_close(&b);
}

static void discover(const struct message *m)
{
    struct buf b;
    buf_open(&b, m->arena->alloc);
    buf_text(&b, "\"supportedVersions\":[\"" NEWEST "\"],\"capabilities\":{\"tools\":{}},"
                 "\"_meta\":{\"io.modelcontextprotocol/serverInfo\":" SERVER_INFO "},"
                 "\"ttlMs\":3600000,\"cacheScope\":\"public\"");
    write_instructions(&b);
    respond_result(m, buf_all(&b));
    buf_close(&b);
}

static void list_tools(const struct message *m)
{
    struct buf b;
    buf_open(&b, m->arena->alloc);
    mcp_write_tool_list_json(&b);
    buf_text(&b, m->call->modern ? ",\"ttlMs\":3600000,\"cacheScope\":\"public\"" : "");
    respond_result(m, buf_all(&b));
    buf_close(&b);
}

static void ping(const struct message *m)
{
    respond_result(m, SPAN_NONE);
}

/* ---- requests ---- */

/* Decodes a header value of the form "=?base64?...?=" (streamable-http, "Value Encoding"). Other
 * values are returned unchanged. */
static struct span decode_header(struct span value, struct arena *arena)
{
    struct span first = SPAN("=?base64?"), out = SPAN_NONE;
    struct buf b;
    if (!span_starts(value, first) || value.len < first.len + 2)
        return value;
    buf_open(&b, arena->alloc);
    if (base64_decode(span_of(value.data + first.len, value.len - first.len - 2), false, &b))
        out = arena_copy(arena, buf_all(&b));
    buf_close(&b);
    return out;
}

static bool header_is(const struct message *m, const char *name, struct span wanted)
{
    struct span value;
    return http_header_find(m->http, name, &value) &&
           span_equal(decode_header(value, m->arena), wanted);
}

static void refuse_version(const struct message *m, struct span version)
{
    struct buf b;
    buf_open(&b, m->arena->alloc);
    buf_text(&b, "{\"supported\":[\"" NEWEST "\"],\"requested\":");
    jdoc_write_text(utf8_valid(version) ? version : SPAN("?"), &b);
    buf_put(&b, "}", 2);
    respond_error(m, 400, UNSUPPORTED_VERSION, "Unsupported protocol version", (char *)b.data);
    buf_close(&b);
}

/* Rejects a request whose MCP-Protocol-Version header names an unknown version (MCP specification,
 * transports, "Protocol Version Header"). `initialize` is exempt, because it negotiates the
 * version. */
static bool check_version_header(const struct message *m)
{
    struct span version;
    if (span_is(m->method, "initialize") ||
        !http_header_find(m->http, "mcp-protocol-version", &version) || span_is(version, NEWEST) ||
        find_legacy_version(version))
        return true;
    refuse_version(m, version);
    return false;
}

/* Checks a request of the newest MCP revision. Such a request must state its version and
 * capabilities in the body, and its headers must match the body. */
static bool check_modern(const struct message *m, struct span version)
{
    if (!jdoc_get_typed(m->meta, "io.modelcontextprotocol/clientCapabilities", JDOC_OBJECT)) {
        respond_error(m, 400, INVALID_PARAMS,
                      "params._meta lacks io.modelcontextprotocol/clientCapabilities", NULL);
        return false;
    }
    bool calls = span_is(m->method, "tools/call");
    if (!header_is(m, "mcp-protocol-version", version) || !header_is(m, "mcp-method", m->method) ||
        (calls && !header_is(m, "mcp-name", jdoc_get_text(m->params, "name")))) {
        respond_error(m, 400, HEADER_MISMATCH,
                      "MCP-Protocol-Version, Mcp-Method and Mcp-Name must match the message", NULL);
        return false;
    }
    if (!span_is(version, NEWEST)) {
        refuse_version(m, version);
        return false;
    }
    return true;
}

/* Rejects REST query parameters, such as ?environment=, in the URL of an MCP request. They would
 * have no effect, because each tool builds its own REST query. */
static enum err refuse_rest_parameter(void *context, struct span name, struct span value)
{
    static const char *const names[] = { "environment", "namespace", "ns", "consistency",
                                         "max_staleness_ms" };
    (void)context, (void)value;
    for (size_t i = 0; i < sizeof(names) / sizeof(*names); i++)
        if (span_is(name, names[i]))
            return ERR_BAD_REQUEST;
    return ERR_OK;
}

static bool call_tool(struct message *m, struct http_request *rest_request)
{
    const char *why;
    const struct jdoc *arguments = jdoc_get(m->params, "arguments");
    if (arguments && arguments->type != JDOC_OBJECT) {
        respond_error(m, 200, INVALID_PARAMS, "arguments must be an object", NULL);
        return false;
    }
    const struct jdoc *dry_run = jdoc_get(m->params, "dry_run");
    if (dry_run || http_wants_dry_run(m->http, m->arena)) {
        respond_error(m, 200, INVALID_PARAMS,
                      "tools have no dry_run; propose_change only makes a draft", NULL);
        return false;
    }
    if (http_query_each(m->http->query, m->arena, refuse_rest_parameter, NULL) != ERR_OK) {
        respond_error(
            m, 200, INVALID_PARAMS,
            "the URL of /mcp cannot select an environment, a namespace or a consistency level",
            NULL);
        return false;
    }
    if (m->has_tool_call) {
        respond_error(m, 200, INVALID_REQUEST,
                      "a batch can have one tools/call; send this one separately", NULL);
        return false;
    }
    *rest_request = *m->http;
    if (mcp_tool_call_to_rest(jdoc_get_text(m->params, "name"), arguments, m->arena, m->call,
                              rest_request, &why))
        return true;
    /* Report invalid arguments as a failed tool result, not as a JSON-RPC error, so that the AI
     * model sees the message and can correct its call (server/tools, "Error Handling"). */
    if (m->call->tool)
        mcp_encode_tool_result(m->call,
                               &(struct http_answer){ .status = 400, .body = span_text(why) },
                               m->arena, m->out);
    else
        respond_error(m, 200, INVALID_PARAMS, why, NULL);
    return false;
}

static bool dispatch_request(struct message *m, struct http_request *rest_request)
{
    static const struct {
        const char *name;
        void (*answer)(const struct message *m);
        bool modern, legacy;
    } methods[] = { { "initialize", initialize, false, true },
                    { "server/discover", discover, true, false },
                    { "tools/list", list_tools, true, true },
                    { "ping", ping, false, true } };
    struct span version = jdoc_get_text(m->meta, "io.modelcontextprotocol/protocolVersion");
    m->call->modern = version.len > 0;
    if (m->call->modern ? !check_modern(m, version) : !check_version_header(m))
        return false;
    if (span_is(m->method, "tools/call"))
        return call_tool(m, rest_request);
    for (size_t i = 0; i < sizeof(methods) / sizeof(methods[0]); i++)
        if (span_is(m->method, methods[i].name) &&
            (m->call->modern ? methods[i].modern : methods[i].legacy)) {
            methods[i].answer(m);
            return false;
        }
    respond_error(m, m->call->modern ? 404 : 200, METHOD_NOT_FOUND, "Method not found", NULL);
    return false;
}

/* Reads the id, which must be a string or a number. A message without an id is a notification. */
static bool parse_id(const struct message *m, const struct jdoc *root, bool *notifies)
{
    const struct jdoc *id = jdoc_get(root, "id");
    *notifies = !id;
    if (!id)
        return true;
    if (id->type != JDOC_STRING && id->type != JDOC_NUMBER)
        return false;
    m->call->id = jdoc_serialize(id, m->arena);
    return true;
}

static bool handle_message(struct message *m, const struct jdoc *root,
                           struct http_request *rest_request)
{
    bool notifies = false;
    m->method = jdoc_get_text(root, "method");
    m->params = jdoc_get_typed(root, "params", JDOC_OBJECT);
    m->meta = jdoc_get_typed(m->params, "_meta", JDOC_OBJECT);
    if (!m->method.len || !span_is(jdoc_get_text(root, "jsonrpc"), "2.0") ||
        !parse_id(m, root, &notifies)) {
        respond_error(m, 400, INVALID_REQUEST, "a message has jsonrpc: \"2.0\", method, and an id",
                      NULL);
        return false;
    }
    if (!notifies)
        return dispatch_request(m, rest_request);
    if (span_is(m->method, "tools/call"))
        respond_error(m, 400, INVALID_REQUEST, "tools/call needs an id; the tool was not run",
                      NULL);
    else if (check_version_header(m))
        *m->out = (struct http_answer){ .status = 202 };
    return false;
}

/* Handles a JSON-RPC batch. Only its first tool call is run, because one HTTP request can run only
 * one REST request.
 *
 * Only the oldest MCP revision has batches. A request without the version header is assumed to use
 * that revision. */
static bool handle_batch(const struct message *m, const struct jdoc *root,
                         struct http_request *rest_request)
{
    struct span version;
    struct buf b;
    bool calls = false;
    if (root->n > MCP_BATCH_MAX || (http_header_find(m->http, "mcp-protocol-version", &version) &&
                                    !span_is(version, OLDEST))) {
        respond_error(m, 400, INVALID_REQUEST,
                      "only revision " OLDEST " has batches, of at most 64 messages", NULL);
        return false;
    }
    buf_open(&b, m->arena->alloc);
    buf_u8(&b, '[');
    for (uint32_t i = 0; i < root->n; i++) {
        struct mcp_call call = { .tool = NULL };
        struct http_answer answer = { 0 };
        struct message one = { .http = m->http,
                               .arena = m->arena,
                               .call = &call,
                               .out = &answer,
                               .has_tool_call = calls };
        if (handle_message(&one, &root->items[i], rest_request)) {
            calls = true;
            *m->call = call;
        }
        buf_span(&b, answer.body);
        buf_text(&b, answer.body.len ? "," : "");
    }
    if (calls) {
        m->call->batch = arena_take(m->arena, &b);
    } else if (b.len > 1) {
        b.data[b.len - 1] = ']';
        http_answer_set_body(m->out, 200, "application/json", &b, m->arena);
    } else {
        buf_close(&b);
        *m->out = (struct http_answer){ .status = 202 };
    }
    return calls;
}

bool mcp_parse_message(const struct http_request *http, struct arena *arena, struct mcp_call *call,
                       struct http_request *rest_request, struct http_answer *out)
{
    struct message m = { .http = http, .arena = arena, .call = call, .out = out };
    struct jdoc_fault error;
    struct jdoc *root;
    *call = (struct mcp_call){ .tool = NULL };
    if (!span_is(http->method, "POST")) { /* no SSE streams (GET) or sessions (DELETE) */
        http_build_error(ERR_METHOD_NOT_ALLOWED, "POST", arena, out);
        return false;
    }
    if (jdoc_read(http->body, arena, &root, &error) != ERR_OK) {
        respond_error(&m, 400, PARSE_ERROR, error.why ? error.why : "the message is too large",
                      NULL);
        return false;
    }
    return root->type == JDOC_ARRAY && root->n ? handle_batch(&m, root, rest_request)
                                               : handle_message(&m, root, rest_request);
}

/* ---- results ---- */

/* Shortens an oversized response to a write. Such a response cannot be replaced by an error,
 * because the client must learn the write's outcome. Keeps the leading scalar fields, such as a
 * draft's ID and state. The body is scanned instead of parsed, because it may be too large for the
 * parser. */
static struct span summarize(struct span body, struct arena *arena)
{
    size_t keep = 1;
    bool quoted = false;
    for (size_t i = 1; i < body.len && i < MCP_ANSWER_MAX / 2; i++) {
        uint8_t c = body.data[i];
        if (c == '"')
            quoted = !quoted;
        else if (quoted)
            i += c == '\\';
        else if (c == '[' || c == '{')
            break;
        else if (c == ',')
            keep = i + 1;
    }
    return ARENA_JOIN(arena, span_of(body.data, keep), SPAN("\"truncated\":true}"));
}

static void result_write(const struct mcp_call *call, const struct http_answer *response,
                         struct arena *arena, struct buf *b)
{
    struct jdoc_fault error;
    struct jdoc *tree;
    bool good = response->status < 300;
    struct span text = response->body;
    if (call->writes) {
        text = text.len > MCP_ANSWER_MAX ? summarize(text, arena) : text;
    } else if (text.len > MCP_ANSWER_MAX || response->problem == ERR_ANSWER_TOO_LARGE) {
        good = false;
        text = span_text(mcp_format_result_too_large_error(call->tool, arena));
    } else if (call->error_if_empty &&
               (span_starts(text, SPAN("[]")) || span_starts(text, SPAN("{\"items\":[]")))) {
        good = false;
        text = span_text(call->error_if_empty);
    }
    buf_text(b, "\"content\":[{\"type\":\"text\",\"text\":");
    jdoc_write_text(text.len ? text : SPAN("done"), b);
    if (good && call->note) {
        buf_text(b, "},{\"type\":\"text\",\"text\":");
        jdoc_write_text(span_text(call->note), b);
    }
    buf_format(b, "}],\"isError\":%s", good ? "false" : "true");
    if (good && text.len && jdoc_read(text, arena, &tree, &error) == ERR_OK &&
        tree->type == JDOC_OBJECT) {
        buf_text(b, ",\"structuredContent\":");
        jdoc_write(tree, b);
    }
}

void mcp_encode_tool_result(const struct mcp_call *call, const struct http_answer *response,
                            struct arena *arena, struct http_answer *out)
{
    struct message m = { .arena = arena, .call = (struct mcp_call *)(uintptr_t)call, .out = out };
    struct buf b;
    /* A 401 is passed through as an HTTP error, because the MCP client, not the AI model, must
     * authenticate. */
    if (response->status == 401) {
        *out = *response;
        return;
    }
    buf_open(&b, arena->alloc);
    result_write(call, response, arena, &b);
    respond_result(&m, buf_all(&b));
    buf_close(&b);
    if (call->batch.len)
        out->body = ARENA_JOIN(arena, call->batch, out->body, SPAN("]"));
}
