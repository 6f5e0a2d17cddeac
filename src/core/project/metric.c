/* Reads the records of a project's metrics. */
#include "core/project/metric.h"
#include "base/check.h"
#include "base/format.h"
#include "core/keys/keys.h"

struct span project_metric_key(struct span project, struct span name, struct arena *arena)
{
    return ARENA_JOIN(arena, keys_prefix(KEYS_METRIC), project, SPAN("/"), name);
}

struct project_metrics project_list_metrics(const struct kv *kv, struct span project,
                                            struct arena *arena)
{
    struct span prefix = project_metric_key(project, SPAN_NONE, arena);
    struct kv_range range = { .key = prefix,
                              .range_end = kv_prefix_end(prefix, arena),
                              .limit = PROJECT_METRICS_MAX };
    struct kv_range_result found;
    CHECK(kv_range(kv, &range, arena, &found) == ERR_OK);
    struct project_metrics all = { ARENA_ARRAY(arena, struct outcome_metric, found.n + 1), 0 };
    for (size_t i = 0; i < found.n; i++) {
        struct jdoc *record;
        struct jdoc_fault fault;
        struct span text = arena_copy(arena, kv_value(found.items[i]));
        if (jdoc_read(text, arena, &record, &fault) == ERR_OK &&
            !outcome_metric_parse(record, arena, &all.items[all.n]))
            all.n +=
                span_equal(all.items[all.n].name, span_from(kv_key(found.items[i]), prefix.len));
    }
    return all;
}

const struct outcome_metric *project_find_metric(struct project_metrics all, struct span name)
{
    for (size_t i = 0; i < all.n; i++)
        if (span_equal(all.items[i].name, name))
            return &all.items[i];
    return NULL;
}
