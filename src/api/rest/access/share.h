/* share: what a project shares with others, and gets from them, over REST. */
#pragma once
#include "api/rest/rest.h"
#include "core/config/sharing.h"

struct share_request {
    struct share share; /* A request for the list has only the owner. */
    bool forced;        /* A deletion may break the reader's references. */
};

void share_answer_list(const struct kv *kv, struct span project, struct arena *arena,
                       struct http_answer *out);
/* Answers a request that gives or ends a share. `warning` may be NULL. */
void share_answer_done(const struct rest_call *call, const struct kv *kv, const char *warning,
                       struct arena *arena, struct http_answer *out);
