/* mcp: the Model Context Protocol, through which AI assistants search, read, compare and propose
 * changes. Pure.
 *
 * There is one stateless endpoint, POST /mcp, which accepts one JSON-RPC message. Each tool maps to
 * a request of the native REST API (tool.def). The node runs that request with the usual
 * permissions and checks, and passes the response back to be wrapped. Two revisions of the
 * specification (modelcontextprotocol.io/specification) are supported: 2026-07-28, in which each
 * request states its version, and 2025-11-25, in which the client starts with `initialize`.
 * Clients of 2025-06-18 and 2025-03-26 are served likewise, and the latter may send batches. */
#pragma once
#include <stdbool.h>
#include "api/http/http.h"

enum {
    MCP_BATCH_MAX = 64,        /* messages per JSON-RPC batch */
    MCP_ANSWER_MAX = 256 << 10 /* bytes per tool result, so that it fits in a model's context */
};

struct mcp_call {
    struct span id;   /* the JSON-RPC id, as JSON text */
    const char *tool; /* name of the called tool, or NULL */
    const char *note; /* a second text for a successful result, or NULL */
    const char *error_if_empty; /* replaces an empty list, or NULL */
    bool writes;
    bool modern;      /* the client uses the newest protocol revision */
    /* For a tool call in a JSON-RPC batch, this is the text that precedes the call's own response:
     * "[" and the responses to the batch's other messages, each followed by a comma. */
    struct span batch;
};

bool mcp_handles_path(struct span path);

/* Encodes the refusal of a message that has not been parsed, as a JSON-RPC error with a null ID. */
http_error_encoder mcp_build_error;

/* Parses a message. Returns true for a tool call, with the REST request to run in *rest_request,
 * allocated in the arena. Otherwise returns false, with the response in *out. */
bool mcp_parse_message(const struct http_request *http, struct arena *arena, struct mcp_call *call,
                       struct http_request *rest_request, struct http_answer *out);
/* Wraps the REST response to a tool's request as the tool's result. */
void mcp_encode_tool_result(const struct mcp_call *call, const struct http_answer *rest_response,
                            struct arena *arena, struct http_answer *out);
