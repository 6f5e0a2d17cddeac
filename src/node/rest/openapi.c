/* Serves the OpenAPI document, which tools/openapi.py generates at build time. */
#include "node/rest/rest.h"
#include <stdio.h>
#include "api/http/http.h"
#include "node/call/pipeline.h"
#include "node/rest/openapi_text.h"

static void respond(struct call_request *request)
{
    struct http_answer a = { .status = 200,
                             .body = span_of(openapi_json, sizeof(openapi_json) - 1) };
    http_answer_add_header(&a, "content-type", SPAN("application/json"));
    call_answer_http(request->call, &a);
}

void openapi_handle_rest(struct call *call)
{
    static const struct call_ops ops = { .run = respond };
    struct call_request *request = ARENA_NEW(&call->arena, struct call_request);
    *request = (struct call_request){
        .ops = &ops, .consistency = CALL_LOCAL, .runs_if_corrupt = true, .credential_optional = true
    };
    call_submit(call, request);
}

void openapi_print_json(void)
{
    fputs(openapi_json, stdout);
}

void openapi_print_markdown(void)
{
    fputs(openapi_markdown, stdout);
}
