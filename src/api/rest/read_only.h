/* read_only: lets a client send back the object that it has read. */
#pragma once
#include "api/rest/rest.h"

/* Removes from the body of a write the read-only fields that the route's GET returns. Every other
 * field stays, so the route still refuses the ones that it does not know. ERR_BAD_REQUEST. */
enum err rest_drop_read_only(struct http_request *http, const struct rest_call *call,
                             struct arena *arena, const char **detail) MUST_CHECK;
