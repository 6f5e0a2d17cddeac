/* metric: the route of a project's metrics. */
#pragma once
#include "api/rest/rest.h"
#include "core/project/metric.h"

struct metric_request {
    struct span project;
    struct outcome_metric metric; /* A request has only its name, and a list not even that. */
    const struct jdoc *fields;    /* The body, which may omit what is to stay as it is. */
};

/* Fills r->metric from r->fields and the metric's stored record, which is empty for a new one.
 * Returns what is wrong, or NULL. */
const char *metric_apply_fields(struct metric_request *r, struct span stored, struct arena *arena);
void metric_answer_list(struct project_metrics all, struct arena *arena, struct http_answer *out);
void metric_answer_done(const struct rest_call *call, struct arena *arena, struct http_answer *out);
