/* mcp: the Model Context Protocol, through which AI assistants search, read, compare and propose
 * changes. This module does no I/O.
 *
 * There is one stateless endpoint, POST /mcp, which accepts one JSON-RPC message. Each tool maps to
 * a request of the native REST API (tool.def). The node runs that request with the usual
 * permissions and checks, and passes the response back to be wrapped as the tool's result.
 *
 * Two revisions of the specification (modelcontextprotocol.io/specification) are supported:
 * 2026-07-28, in which each request states its version, and 2025-11-25, in which the client starts
 * with `initialize`. Clients of 2025-06-18 and 2025-03-26 are served like those of 2025-11-25. Only
 * clients of 2025-03-26 may send batches. */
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
    const char *note; /* a hint that is appended to a successful result, or NULL */
    /* The error message to return if the result is an empty list, or NULL. */
    const char *error_if_empty;
    bool writes;
    bool modern;      /* the client uses the newest protocol revision */
    /* For a tool call in a JSON-RPC batch: the responses to the batch's other messages, as an
     * unfinished array such as "[RESPONSE,RESPONSE,". The tool's response is appended to it. */
    struct span batch;
};

bool mcp_handles_path(struct span path);

/* Encodes an error for a request that was rejected before it was parsed, as a JSON-RPC error with a
 * null ID. */
http_error_encoder mcp_build_error;

/* Parses a message. Returns true for a tool call, with the REST request to run in *rest_request,
 * allocated in the arena. Otherwise returns false, with the response in *out. */
bool mcp_parse_message(const struct http_request *http, struct arena *arena, struct mcp_call *call,
                       struct http_request *rest_request, struct http_answer *out);
/* Wraps the REST response to a tool's request as the tool's result. */
void mcp_encode_tool_result(const struct mcp_call *call, const struct http_answer *rest_response,
                            struct arena *arena, struct http_answer *out);
