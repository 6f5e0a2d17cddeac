/* timeline: the response of /v1/timeline. */
#pragma once
#include "api/rest/rest.h"
#include "core/timeline/timeline.h"

/* What was found for /v1/timeline, once all was looked at. */
void rest_timeline(const struct timeline_query *ask, struct timeline *t, struct arena *arena,
                   struct http_answer *out);
