/* target: the targets of notifications, over REST. */
#pragma once
#include "api/rest/rest.h"
#include "core/notify/notify.h"

enum target_verb { TARGET_LIST, TARGET_ADD, TARGET_REMOVE, TARGET_TEST };

struct target_request {
    enum target_verb verb;
    struct notify_target target; /* A new one may lack its name and kind. */
    struct span url;
    int64_t dropped; /* the events that waited for a removed target */
};

void target_answer_list(struct notify_statuses all, struct arena *arena, struct http_answer *out);
/* Answers any other request. `secret` is the signing key of a new webhook, or NULL. */
void target_answer_done(const struct target_request *r, const char *secret, struct arena *arena,
                        struct http_answer *out);
