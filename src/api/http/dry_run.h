/* dry_run: recognizes requests for a dry run, so that an API can honor or refuse them. */
#pragma once
#include "api/http/http.h"

/* Before the path of a REST request or gRPC method, this asks for a dry run. It is part of the path
 * so that a server which does not know it cannot take the request for a real write. */
#define DRY_RUN_PREFIX "/dry-run"
/* Removes that prefix, and returns true if the path had it. */
bool http_strip_dry_run_prefix(struct span *path);

/* True if the query or a header sets dry_run or dry-run to anything but false or 0. */
bool http_wants_dry_run(const struct http_request *http, struct arena *arena);
