/* Compares and narrows ACL policies, pattern by pattern (edit.h). */
#include "core/policy/edit.h"

#define CAPABILITIES "capabilities"

static json_t *names_of(unsigned capabilities)
{
    json_t *names = json_array();
    for (unsigned bit = 0; policy_capabilities[bit]; bit++)
        if (capabilities >> bit & 1)
            json_array_append_new(names, json_string(policy_capabilities[bit]));
    return names;
}

static unsigned capabilities_of(json_t *rule)
{
    json_t *names = json_object_get(rule, CAPABILITIES);
    unsigned all = 0;
    for (size_t i = 0; i < json_array_size(names); i++) {
        const char *name = json_string_value(json_array_get(names, i));
        for (unsigned bit = 0; name && policy_capabilities[bit]; bit++)
            all |= strcmp(name, policy_capabilities[bit]) == 0 ? 1u << bit : 0;
    }
    return all;
}

/* Returns a new rule that has the constraints of `rule`, but the given capabilities. */
static json_t *with_capabilities(json_t *rule, unsigned capabilities)
{
    json_t *out = json_object(), *value;
    const char *name;
    json_object_foreach(rule, name, value)
    {
        if (strcmp(name, "comment") != 0 && strcmp(name, "policy") != 0 &&
            (!json_is_object(value) || json_object_size(value)))
            json_object_set(out, name, value);
    }
    json_object_set_new(out, CAPABILITIES, names_of(capabilities));
    return out;
}

json_t *policy_parse_to_canonical_json(struct span text)
{
    char why[POLICY_WHY_MAX];
    json_t *rules = policy_parse_acl(text, why);
    if (!rules)
        return NULL;
    json_t *paths = json_object();
    for (size_t i = 0; i < json_array_size(rules); i++) {
        json_t *rule = json_array_get(rules, i);
        const char *pattern = json_string_value(json_array_get(rule, 0));
        unsigned capabilities = (unsigned)json_integer_value(json_array_get(rule, 2));
        /* Strip a single leading slash, which matching ignores. */
        pattern += pattern[0] == '/' && pattern[1] != '/';
        if (!json_object_get(paths, pattern))
            json_object_set_new(paths, pattern, json_array());
        json_array_append_new(json_object_get(paths, pattern),
                              with_capabilities(json_array_get(rule, 1), capabilities));
    }
    json_decref(rules);
    return json_pack("{so}", "path", paths);
}

json_t *policy_diff(json_t *before, json_t *after)
{
    json_t *was = json_object_get(before, "path"), *is = json_object_get(after, "path");
    json_t *edit = json_object(), *rules;
    const char *pattern;
    json_object_foreach(was, pattern, rules)
    {
        if (!json_object_get(is, pattern))
            json_object_set_new(edit, pattern, json_null());
    }
    json_object_foreach(is, pattern, rules)
    {
        if (!json_equal(rules, json_object_get(was, pattern)))
            json_object_set(edit, pattern, rules);
    }
    return edit;
}

/* Intersects two rule lists. Returns a new list with one rule that allows only what both lists
 * allow. */
static json_t *intersect(json_t *these, json_t *those)
{
    json_t *a = json_array_get(these, 0), *b = json_array_get(those, 0);
    unsigned common = capabilities_of(a) & capabilities_of(b);
    json_t *rule = with_capabilities(a, common), *other = with_capabilities(b, common);
    if (json_array_size(these) != 1 || json_array_size(those) != 1 || !json_equal(rule, other) ||
        ((capabilities_of(a) | capabilities_of(b)) & POLICY_DENY)) {
        json_decref(rule);
        rule = with_capabilities(NULL, POLICY_DENY);
    }
    json_decref(other);
    return json_pack("[o]", rule);
}

json_t *policy_find_paths_restricted_by_edit(json_t *policy, json_t *edit)
{
    json_t *paths = json_object_get(policy, "path"), *narrowed = json_object(), *edited;
    const char *pattern;
    json_object_foreach(edit, pattern, edited)
    {
        json_t *current = json_object_get(paths, pattern);
        if (json_equal(current ? current : json_null(), edited))
            continue;
        json_t *next = intersect(current, edited);
        if (!json_equal(current, next))
            json_object_set(narrowed, pattern, next);
        json_decref(next);
    }
    return narrowed;
}

bool policy_remove_access_revoked_by_edit(json_t *policy, json_t *edit)
{
    json_t *narrowed = policy_find_paths_restricted_by_edit(policy, edit);
    bool changed = json_object_size(narrowed) > 0;
    json_object_update(json_object_get(policy, "path"), narrowed);
    json_decref(narrowed);
    return changed;
}
