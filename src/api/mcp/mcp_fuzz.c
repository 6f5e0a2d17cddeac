/* Fuzzes MCP messages and the REST responses to them. The input's first line is skipped and the
 * rest is the body. A generated request must have a /v1/ path, and every response must be valid
 * JSON. */
#include "api/mcp/mcp.h"
#include "base/check.h"
#include "wire/jdoc/jdoc.h"

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size);

static void check_json(const struct http_answer *a, struct arena *arena)
{
    struct jdoc_fault fault;
    struct jdoc *tree;
    if (a->body.len)
        CHECK(jdoc_read(a->body, arena, &tree, &fault) == ERR_OK);
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
    static const struct http_header headers[] = { { SPAN("mcp-protocol-version"),
                                                    SPAN("2026-07-28") },
                                                  { SPAN("mcp-method"), SPAN("tools/call") },
                                                  { SPAN("mcp-name"), SPAN("read_config") } };
    const uint8_t *line = size ? memchr(data, '\n', size) : NULL;
    struct http_request r = { .method = SPAN("POST"),
                              .path = SPAN("/mcp"),
                              .headers = headers,
                              .header_count = size % 4 },
                        ask;
    struct http_answer out;
    struct mcp_call call;
    struct alloc heap;
    struct arena arena;
    if (r.header_count > 3)
        r.header_count = 3;
    r.body = line ? span_from(span_of(data, size), (size_t)(line - data) + 1) : span_of(data, size);
    alloc_heap(&heap);
    arena_open(&arena, &heap);
    if (mcp_parse_message(&r, &arena, &call, &ask, &out)) {
        CHECK(span_starts(ask.path, SPAN("/v1/")));
        struct http_answer said = { .status = size % 2 ? 200 : 409, .body = r.body };
        mcp_encode_tool_result(&call, &said, &arena, &out);
    }
    check_json(&out, &arena);
    arena_close(&arena);
    return 0;
}
