/* dry_run: recognizes requests for a dry run, so that an API can honor or refuse them. */
#pragma once
#include "api/http/http.h"

/* This prefix on a REST path or gRPC method requests a dry run. It is part of the path so that a
 * server without dry runs cannot mistake the request for a real write. */
#define DRY_RUN_PREFIX "/dry-run"
/* Removes DRY_RUN_PREFIX from the path, and returns true if it was there. */
bool http_strip_dry_run_prefix(struct span *path);

/* True if the query or a header sets dry_run or dry-run to anything but false or 0. */
bool http_wants_dry_run(const struct http_request *http, struct arena *arena);
/* True if the body is a JSON object whose field dry_run is anything but false. */
bool http_body_wants_dry_run(struct span body, struct arena *arena);
