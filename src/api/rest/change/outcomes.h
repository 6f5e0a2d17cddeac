/* outcomes: the reports that applications send to POST /v1/outcomes. */
#pragma once
#include "api/rest/rest.h"
#include "core/flag/flag.h"
#include "core/outcome/outcome.h"

enum {
    REPORT_CELLS_MAX = 20000,
    REPORT_EVENTS_MAX = 1000,
    REPORT_PROCESS_MAX = 64, /* bytes */
};
#define REPORT_SEQUENCE_MAX ((INT64_C(1) << 47) - 1)

/* One element of "counts". */
struct report_count {
    struct span watch, metric;
    bool has_group;
    enum outcome_group group;
    struct report_cell {
        uint32_t bucket;
        struct outcome_cell cell;
    } * cells;
    size_t n_cells;
};

struct report_event {
    struct span metric;
    const struct fval *context; /* an object, or NULL */
    struct span targeting_key;  /* empty unless it is a string or a number */
    double value;
};

/* A report whose form is valid. Its metrics and watches have not been looked up. */
struct outcome_report {
    struct span environment;
    struct span process; /* If empty, the report cannot be told from its repeat. */
    int64_t sequence;
    struct report_count *counts;
    struct report_event *events;
    size_t n_counts, n_events, n_cells;
};
