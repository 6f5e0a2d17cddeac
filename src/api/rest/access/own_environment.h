/* own_environment: the environments of a project over REST. */
#pragma once
#include "api/rest/rest.h"
#include "core/project/project.h"

struct own_environment_request {
    struct span project;
    struct span name, parent; /* as given; the name of a personal one may be empty */
    int64_t ttl_s;
    bool personal, forced;
};

void own_environment_answer_list(const struct kv *kv, const struct project *p, struct arena *arena,
                                 struct http_answer *out);
void own_environment_answer_added(const struct kv *kv, const struct project *p, struct span name,
                                  bool is_new, struct arena *arena, struct http_answer *out);
