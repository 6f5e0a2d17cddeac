/* The MCP endpoint for AI assistants. A tool call is translated into a REST request, whose response
 * becomes the tool's result. Every call is audited, including reads. */
#include "api/mcp/mcp.h"
#include "node/call/call_int.h"

void call_handle_mcp_request(struct call *call, const struct http_request *r)
{
    struct http_request rest;
    struct mcp_call *c = ARENA_NEW(&call->arena, struct mcp_call);
    struct http_answer a;
    call->node->metrics.assistant_calls++;
    if (mcp_parse_message(r, &call->arena, c, &rest, &a)) {
        call->protocol = c;
        call->api = CALL_API_MCP;
        call_accept_rest(call, &rest);
    } else {
        call_answer_http(call, &a);
    }
}

static enum err status_to_err(int status)
{
    return status < 300 ? ERR_OK : status == 403 ? ERR_PERMISSION_DENIED : ERR_BAD_REQUEST;
}

const struct http_answer *call_wrap_as_mcp_result(struct call *call,
                                                  const struct http_answer *response)
{
    static const char *const names[] = { "tool" };
    struct span tool = span_text(call_mcp(call)->tool);
    struct http_answer *out = ARENA_NEW(&call->arena, struct http_answer);
    audit_event(call, "tool", names, &tool, 1,
                response->problem != ERR_OK ? response->problem : status_to_err(response->status));
    mcp_encode_tool_result(call_mcp(call), response, &call->arena, out);
    call->api = CALL_API_OTHER;
    return out;
}
