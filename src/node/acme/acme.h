/* acme: the ACME protocol (RFC 8555) for the CAs of node/pki, below /v1/pki/NAME/acme/. */
#pragma once
#include "node/call/call.h"

bool acme_handles_path(struct span path);
void acme_handle_request(struct call *call, const struct http_request *r);
/* Answers the REST route that gives a project's key its external account binding. */
void acme_handle_rest(struct call *call);
