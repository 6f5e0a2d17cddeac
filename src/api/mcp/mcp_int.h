/* mcp_int: declarations shared by the files of api/mcp. */
#pragma once
#include "api/mcp/mcp.h"
#include "wire/jdoc/jdoc.h"

/* Writes the "tools" field of a tools/list result. */
void mcp_write_tool_list_json(struct buf *out);
/* Returns the error for an oversized result. It suggests only arguments that the tool has. */
const char *mcp_format_result_too_large_error(const char *tool, struct arena *arena);
/* Builds the REST request for a tool call; arguments may be NULL. On failure, sets *why.
 * call->tool is set if the tool exists. */
bool mcp_tool_call_to_rest(struct span name, const struct jdoc *arguments, struct arena *arena,
                           struct mcp_call *call, struct http_request *rest_request,
                           const char **why);
