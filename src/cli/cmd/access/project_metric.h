/* project_metric: the verbs of `confman project metric`. */
#pragma once
#include "cli/request.h"

extern const struct cli_option opt_metric_rate, opt_metric_mean, opt_metric_above,
    opt_metric_margin, opt_metric_higher, opt_metric_lower, opt_metric_always, opt_metric_always_in,
    opt_metric_no_always;

int cli_write_metric(const struct options *o, struct cli_request *r);
void cli_print_metric(const json_t *metric);
void cli_print_metrics(const json_t *answer);

/* clang-format off */
#define PROJECT_METRIC_VERBS                                                                       \
    { "metric set [PROJECT] NAME", VERB_WRITES, .method = "POST",                                  \
      .path = "/v1/projects/$2/metrics", .names = { NAMES_PROJECT, .arg = 2 },                     \
      .prepare = cli_write_metric, .print = cli_print_metric,                                      \
      .text = "define an outcome that rollouts can watch; omitted options keep their values",      \
      .options = { &opt_metric_rate, &opt_metric_mean, &opt_metric_above, &opt_metric_margin,      \
                   &opt_metric_higher, &opt_metric_lower, &opt_metric_always,                      \
                   &opt_metric_always_in, &opt_metric_no_always },                                 \
      .would = "set the metric $3 of project $2" },                                                \
    { "metric list [PROJECT]", VERB_READS, .method = "GET", .path = "/v1/projects/$2/metrics",     \
      .names = { NAMES_PROJECT, .arg = 2 }, .print = cli_print_metrics,                            \
      .text = "list the metrics" },                                                                \
    { "metric remove [PROJECT] NAME", VERB_WRITES, .method = "DELETE",                             \
      .path = "/v1/projects/$2/metrics?metric=$3", .names = { NAMES_PROJECT, .arg = 2 },           \
      .says = "OK", .text = "remove a metric that no rollout or guard watches",                    \
      .would = "remove the metric $3 of project $2" }
/* clang-format on */
