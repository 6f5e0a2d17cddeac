/* Moves flags that were converted from another system into a project. */
#include "cli/import/convert_int.h"
#include "cli/import/import.h"
#include "core/project/project.h"

/* The server's limits for one flag. They also end an expansion that grows exponentially. */
enum { VALUES_MAX = 1 << 16, DEPTH_MAX = 128 };

struct expansion {
    const json_t *rules;
    long values_left;
};

/* Returns a copy of `v` in which each $ref is replaced by its rule. The copy is incomplete if
 * values_left has become negative. */
static json_t *expand(struct expansion *x, json_t *v, int depth)
{
    json_t *one = json_object_get(x->rules, jsonr_get_string(v, "$ref"));
    const char *name;
    size_t i;
    if (depth > DEPTH_MAX || --x->values_left < 0) {
        x->values_left = -1;
        return json_null();
    }
    if (one && json_object_size(v) == 1 && json_object_get(v, "$ref"))
        return expand(x, one, depth + 1);
    if (!json_is_array(v) && !json_is_object(v))
        return json_incref(v);
    json_t *out = json_is_array(v) ? json_array() : json_object();
    json_array_foreach(v, i, one)
    {
        json_array_append_new(out, expand(x, one, depth + 1));
    }
    json_object_foreach(v, name, one)
    {
        json_object_set_new(out, name, expand(x, one, depth + 1));
    }
    return out;
}

static json_t *full_name(const char *project, const char *name)
{
    bool is_full = span_equal(project_name_of(span_text(name)), span_text(project));
    return is_full ? json_string(name) : json_sprintf("%s.%s", project, name);
}

static void move_flag(struct convert *c, const char *project, json_t *flag)
{
    struct expansion x = { c->shared, VALUES_MAX };
    json_t *rule = json_object_get(flag, "targeting"), *need;
    size_t i;
    if (rule)
        json_object_set_new(flag, "targeting", expand(&x, rule, 0));
    if (x.values_left < 0)
        convert_refuse(c, "it is too large together with its segments");
    json_array_foreach(json_object_get(flag, "prerequisites"), i, need)
    {
        json_object_set_new(need, "flag", full_name(project, jsonr_get_string(need, "flag")));
    }
    convert_done(c, flag);
}

int flag_move_into_project(const char *project, json_t *flags, const json_t *shared, json_t *gone)
{
    struct convert c = { .flags = flags,
                         .shared = json_object_get(shared, "$evaluators"),
                         .gone = gone };
    json_t *original = json_deep_copy(flags), *flag;
    const char *name;
    json_object_clear(flags);
    json_object_foreach(original, name, flag)
    {
        json_t *full = full_name(project, name);
        c.name = json_string_value(full);
        move_flag(&c, project, json_incref(flag));
        json_decref(full);
    }
    json_decref(original);
    return c.left_out;
}
