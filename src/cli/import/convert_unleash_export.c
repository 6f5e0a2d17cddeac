/* Reads the export of Unleash's admin API (exportResultSchema). Unlike the client API, it keeps a
 * feature's state, strategies and dependencies in separate lists, does not sort the strategies, and
 * omits release plans and the constraints of segments. */
#include <stdlib.h>
#include "cli/import/convert_int.h"

static json_t *group_by(const json_t *list, const char *field)
{
    json_t *groups = json_object(), *one;
    size_t i;
    json_array_foreach(list, i, one)
    {
        const char *name = jsonr_get_string(one, field);
        if (!json_object_get(groups, name))
            json_object_set_new(groups, name, json_array());
        json_array_append(json_object_get(groups, name), one);
    }
    return groups;
}

json_t *unleash_export_parts(const json_t *file)
{
    return json_pack("{s:o, s:o, s:o}", "environments",
                     group_by(json_object_get(file, "featureEnvironments"), "featureName"),
                     "strategies",
                     group_by(json_object_get(file, "featureStrategies"), "featureName"),
                     "dependencies", group_by(json_object_get(file, "dependencies"), "feature"));
}

static json_t *parts_of(const json_t *parts, const char *kind, const json_t *feature)
{
    return json_object_get(json_object_get(parts, kind), jsonr_get_string(feature, "name"));
}

static double sort_order(const json_t *strategy)
{
    return json_number_value(json_object_get(strategy, "sortOrder"));
}

static int by_sort_order(const void *a, const void *b)
{
    double x = sort_order(*(json_t *const *)a), y = sort_order(*(json_t *const *)b);
    return (x > y) - (x < y);
}

static json_t *active_in_order(const json_t *strategies)
{
    size_t n = 0, size = (json_array_size(strategies) + 1) * sizeof(json_t *);
    json_t **active = mem_alloc(&cli_heap, size), *out = json_array();
    for (size_t i = 0; i < json_array_size(strategies); i++)
        if (!jsonr_get_bool(json_array_get(strategies, i), "disabled"))
            active[n++] = json_array_get(strategies, i);
    qsort(active, n, sizeof(json_t *), by_sort_order);
    for (size_t i = 0; i < n; i++)
        json_array_append(out, active[i]);
    mem_free(&cli_heap, active, size);
    return out;
}

json_t *unleash_export_join(const json_t *parts, const json_t *feature)
{
    json_t *out = json_copy((json_t *)(uintptr_t)feature), *dependencies = json_array(), *one;
    const json_t *state = json_array_get(parts_of(parts, "environments", feature), 0);
    size_t i;
    json_object_set(out, "enabled", json_object_get(state, "enabled"));
    if (convert_has(state, "variants"))
        json_object_set(out, "variants", json_object_get(state, "variants"));
    json_object_set_new(out, "strategies", active_in_order(parts_of(parts, "strategies", feature)));
    json_array_extend(dependencies, json_object_get(feature, "dependencies"));
    json_array_foreach(parts_of(parts, "dependencies", feature), i, one)
    {
        json_array_extend(dependencies, json_object_get(one, "dependencies"));
    }
    json_object_set_new(out, "dependencies", dependencies);
    return out;
}

/* The first strategy that matches gives the variant, so their order matters if these differ. */
static bool give_same_variants(const json_t *a, const json_t *b)
{
    const json_t *x = json_object_get(a, "variants"), *y = json_object_get(b, "variants");
    const json_t *p = json_object_get(a, "parameters"), *q = json_object_get(b, "parameters");
    return (!json_array_size(x) && !json_array_size(y)) ||
           (json_equal(x, y) &&
            strcmp(jsonr_get_string(p, "groupId"), jsonr_get_string(q, "groupId")) == 0 &&
            strcmp(jsonr_get_string(p, "stickiness"), jsonr_get_string(q, "stickiness")) == 0);
}

void unleash_export_check(struct convert *c, const json_t *parts, const json_t *feature)
{
    const json_t *states = parts_of(parts, "environments", feature);
    const json_t *strategies = json_object_get(feature, "strategies");
    json_t *one;
    size_t i;
    if (json_array_size(states) > 1)
        convert_refuse(c, "the file has several environments: export one");
    json_array_foreach(states, i, one)
    {
        convert_check_fields(c, one, "its environment",
                             "enabled:boolean! variants:list name featureName environment "
                             "lastSeenAt");
    }
    json_array_foreach(parts_of(parts, "dependencies", feature), i, one)
    {
        convert_check_fields(c, one, "a dependency", "feature dependencies:list!");
    }
    for (i = 1; i < json_array_size(strategies); i++) {
        const json_t *a = json_array_get(strategies, i - 1), *b = json_array_get(strategies, i);
        bool ordered = convert_has(a, "sortOrder") && convert_has(b, "sortOrder") &&
                       sort_order(a) < sort_order(b);
        if (!ordered && !give_same_variants(a, b))
            convert_refuse(c, "its strategies have different variants, and no order in the file; "
                              "download /api/client/features instead of an export");
    }
}
