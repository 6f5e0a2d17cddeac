/* metric: the route of a project's metrics. */
#pragma once
#include "api/rest/rest.h"
#include "core/project/metric.h"

struct metric_request {
    struct span project;
    struct outcome_metric metric; /* A list has no name, and a removal has only that. */
    bool keeps_always;            /* The body does not have the field `always`. */
};

void metric_answer_list(struct project_metrics all, struct arena *arena, struct http_answer *out);
void metric_answer_done(const struct rest_call *call, struct arena *arena, struct http_answer *out);
