/* Moves flags that were converted from another system into a project. */
#include "cli/import/convert_int.h"
#include "cli/import/import.h"
#include "cli/options.h"
#include "core/flagset/segment.h"
#include "core/project/project.h"

/* The server's limits for one flag. They also end an expansion that grows exponentially. */
enum { VALUES_MAX = 1 << 16, DEPTH_MAX = 128 };

struct expansion {
    const json_t *rules;
    long values_left;
    const char *project;
    json_t
        *segments; /* Gets the rules that become segments. NULL inside one, which can use none. */
};

static json_t *full_name(const char *project, const char *name)
{
    bool is_full = span_equal(project_name_of(span_text(name)), span_text(project));
    return is_full ? json_string(name) : json_sprintf("%s.%s", project, name);
}

static json_t *expand(struct expansion *x, json_t *v, int depth);

/* Returns a $ref to the project's segment for this rule, or NULL if it cannot be one. */
static json_t *refer_to_segment(struct expansion *x, const char *name, json_t *rule)
{
    struct expansion inner = { x->rules, VALUES_MAX, NULL, NULL };
    json_t *full = full_name(x->project, name), *condition = expand(&inner, rule, 0);
    const json_t *same = json_object_get(x->segments, json_string_value(full));
    struct buf text;
    struct arena arena;
    arena_open(&arena, &cli_heap);
    buf_open(&text, &cli_heap);
    buf_text(&text, "{\"condition\":");
    jsonr_write_lossless(condition, &text);
    buf_u8(&text, '}');
    bool fits = inner.values_left >= 0 && (!same || json_equal(same, condition)) &&
                segment_name_is_valid(span_text(json_string_value(full))) &&
                !segment_validate(buf_all(&text), &arena);
    if (fits)
        json_object_set(x->segments, json_string_value(full), condition);
    json_t *reference = fits ? json_pack("{s:O}", "$ref", full) : NULL;
    buf_close(&text);
    arena_close(&arena);
    json_decref(condition);
    json_decref(full);
    return reference;
}

/* Returns a copy of `v` in which each $ref names a segment of the project, or else is replaced by
 * its rule. The copy is incomplete if values_left has become negative. */
static json_t *expand(struct expansion *x, json_t *v, int depth)
{
    json_t *one = json_object_get(x->rules, jsonr_get_string(v, "$ref"));
    const char *name;
    size_t i;
    if (depth > DEPTH_MAX || --x->values_left < 0) {
        x->values_left = -1;
        return json_null();
    }
    if (one && json_object_size(v) == 1 && json_object_get(v, "$ref")) {
        json_t *reference =
            x->segments ? refer_to_segment(x, jsonr_get_string(v, "$ref"), one) : NULL;
        return reference ? reference : expand(x, one, depth + 1);
    }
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

static void move_flag(struct convert *c, const char *project, json_t *flag, json_t *segments)
{
    struct expansion x = { c->shared, VALUES_MAX, project, segments };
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

int flag_move_into_project(const char *project, json_t *flags, json_t **shared, json_t *gone)
{
    struct convert c = { .flags = flags,
                         .shared = json_object_get(*shared, "$evaluators"),
                         .gone = gone };
    json_t *original = json_deep_copy(flags), *segments = json_object(), *flag;
    const char *name;
    json_object_clear(flags);
    json_object_foreach(original, name, flag)
    {
        json_t *full = full_name(project, name);
        c.name = json_string_value(full);
        move_flag(&c, project, json_incref(flag), segments);
        json_decref(full);
    }
    json_decref(original);
    json_decref(*shared);
    *shared = json_object_size(segments) ? json_pack("{s:O}", "$evaluators", segments) : NULL;
    json_decref(segments);
    return c.left_out;
}
