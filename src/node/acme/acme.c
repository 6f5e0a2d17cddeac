/* The entry points of ACME. */
#include "node/acme/acme.h"

bool acme_handles_path(struct span path)
{
    return span_starts(path, SPAN("/v1/pki/")) && span_contains(span_from(path, 8), SPAN("/acme/"));
}

void acme_handle_request(struct call *call, const struct http_request *r)
{
    call->http = *r;
    call_refuse_http(call, ERR_NOT_BUILT, NULL);
}

void acme_handle_rest(struct call *call)
{
    call_refuse_http(call, ERR_NOT_BUILT, NULL);
}
