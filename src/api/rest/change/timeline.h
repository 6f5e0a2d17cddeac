/* timeline: the response of /v1/timeline. */
#pragma once
#include "api/rest/rest.h"
#include "core/timeline/timeline.h"

/* Responds to /v1/timeline with one page of events. Call after its last step. */
void rest_respond_timeline(const struct timeline_query *query, struct timeline *t,
                           const struct kv *kv, struct arena *arena, struct http_answer *out);
