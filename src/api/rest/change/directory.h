/* directory: the REST requests about the directories that manage objects. */
#pragma once
#include "api/rest/rest.h"

/* Either answers in *out, or sets call->request to a write and *out to the response that is due
 * once it is committed. Returns an error if the request is refused. */
enum err rest_run_directory_request(struct rest_call *call, const struct kv *kv, struct span user,
                                    struct arena *arena, struct http_answer *out,
                                    const char **detail) MUST_CHECK;
