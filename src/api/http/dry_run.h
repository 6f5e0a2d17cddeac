/* dry_run: recognizes a request for a dry run, so that an API that has none can refuse it. */
#pragma once
#include "api/http/http.h"

/* True if the query or a header sets dry_run or dry-run to anything but false or 0. */
bool http_wants_dry_run(const struct http_request *http, struct arena *arena);
