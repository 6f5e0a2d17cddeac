/* metric: the outcomes that a project's applications report, and that its rollouts can watch.
 *
 * A metric is the key "confman/metric/PROJECT/NAME", whose value is its JSON form. Pure. */
#pragma once
#include "core/kv/kv.h"
#include "core/outcome/outcome.h"

enum {
    PROJECT_METRICS_MAX = 50,
    PROJECT_ALWAYS_METRICS_MAX = 4, /* those that watch every rollout */
};

struct project_metrics {
    struct outcome_metric *items; /* ordered by name */
    size_t n;
};

/* With an empty name, this returns the prefix of the project's metrics. */
struct span project_metric_key(struct span project, struct span name, struct arena *arena);
/* Copies the project's metrics into the arena, except for those whose record is malformed. */
struct project_metrics project_list_metrics(const struct kv *kv, struct span project,
                                            struct arena *arena);
/* Returns NULL if there is none of this name. */
const struct outcome_metric *project_find_metric(struct project_metrics all, struct span name);
