/* Compares what the rules of a Vault policy mean in Vault and in confman. In doubt, every answer
 * here is the one that leaves a role behind. */
#include "base/text.h"
#include "cli/import/vault_int.h"
#include "cli/output.h"
#include "core/policy/policy.h"

enum { WRITES = POLICY_CREATE | POLICY_UPDATE | POLICY_PATCH | POLICY_DELETE };

static const char *pattern_of(json_t *rule)
{
    const char *pattern = json_string_value(json_array_get(rule, 0));
    return pattern + (pattern[0] == '/');
}

static unsigned capabilities_of(json_t *rule)
{
    unsigned all = (unsigned)json_integer_value(json_array_get(rule, 2));
    return all & POLICY_DENY ? 0 : all;
}

/* False only if no path matches both patterns. A template may stand for any text. */
static bool may_overlap(const char *a, const char *b)
{
    while (*a || *b) {
        if (*a == '*' || *a == '{' || *b == '*' || *b == '{')
            return true;
        if (*a == '+' || *b == '+') {
            a += strcspn(a, "/*{");
            b += strcspn(b, "/*{");
        } else if (*a != *b) {
            /* A rule for "a" also decides about listing the folder "a/". */
            const char *rest = !*a ? b : !*b ? a : "";
            return !strcmp(rest, "/") || !strcmp(rest, "/*") || !strcmp(rest, "/+");
        } else {
            a++;
            b++;
        }
    }
    return true;
}

static bool is_served(struct import *im, json_t *rule)
{
    const char *pattern = pattern_of(rule);
    for (const char *slash = pattern; (slash = strchr(slash, '/'));)
        if (json_object_getn(im->unserved, pattern, (size_t)(++slash - pattern)))
            return false;
    return true;
}

/* Vault compares an allowed value by its type too. confman compares the text. */
static bool matches_other_types(json_t *allowed)
{
    const char *text = json_string_value(allowed);
    if (!text)
        return !json_is_array(allowed) && !json_is_object(allowed);
    return (strpbrk(text, "0123456789") && !text[strspn(text, "0123456789-.*")]) ||
           (strcmp(text, "*") != 0 &&
            (policy_glob_matches(text, "true") || policy_glob_matches(text, "false")));
}

static const char *find_looser_parameter(json_t *body)
{
    json_t *required = json_object_get(body, "required_parameters"), *values;
    const char *name;
    for (size_t i = 0; (name = json_string_value(json_array_get(required, i))); i++)
        if (strpbrk(name, "ABCDEFGHIJKLMNOPQRSTUVWXYZ"))
            return name;
    json_object_foreach(json_object_get(body, "allowed_parameters"), name, values)
    {
        for (size_t i = 0; i < json_array_size(values); i++)
            if (matches_other_types(json_array_get(values, i)))
                return name;
    }
    return NULL;
}

/* An entity has another ID and name here, so such a rule moves to another path. */
static bool names_entity(json_t *rule)
{
    return strstr(pattern_of(rule), "identity.entity.id") ||
           strstr(pattern_of(rule), "identity.entity.name");
}

const char *import_rules_widen(struct import *im, json_t *rules)
{
    for (size_t i = 0; i < json_array_size(rules); i++) {
        json_t *rule = json_array_get(rules, i);
        const char *parameter = find_looser_parameter(json_array_get(rule, 1));
        if (!capabilities_of(rule) || !is_served(im, rule))
            continue;
        if (names_entity(rule))
            return TEXT(im, "grants %s, and entities have other IDs and names in confman",
                        pattern_of(rule));
        if (parameter)
            return TEXT(im, "limits the parameter %s of %s, which confman compares less strictly",
                        parameter, pattern_of(rule));
    }
    return NULL;
}

/* A mount has another accessor here, so a template for an alias has no value. A "deny" then covers
 * every value, which is safe. Any other rule is dropped. */
void import_rules_with_templates(struct import *im, json_t *rules, json_t *out)
{
    for (size_t i = 0; i < json_array_size(rules); i++) {
        json_t *rule = json_array_get(rules, i);
        bool denies = json_integer_value(json_array_get(rule, 2)) & POLICY_DENY;
        if (strstr(pattern_of(rule), "{{") && is_served(im, rule) &&
            (!denies || names_entity(rule)))
            json_array_append(out, rule);
    }
}

static bool has_constraints(json_t *body)
{
    return json_object_size(json_object_get(body, "allowed_parameters")) ||
           json_object_size(json_object_get(body, "denied_parameters")) ||
           json_array_size(json_object_get(body, "required_parameters")) ||
           jsonr_get_integer(body, "min_wrapping_ttl") ||
           jsonr_get_integer(body, "max_wrapping_ttl");
}

const char *import_rules_find_override(struct import *im, json_t *dropped, json_t *kept)
{
    for (size_t i = 0; i < json_array_size(dropped); i++) {
        json_t *rule = json_array_get(dropped, i);
        unsigned allows = has_constraints(json_array_get(rule, 1)) ? 0 : capabilities_of(rule);
        for (size_t k = 0; k < json_array_size(kept) && is_served(im, rule); k++) {
            json_t *other = json_array_get(kept, k);
            if (capabilities_of(other) & ~allows && !strstr(pattern_of(other), "{{") &&
                may_overlap(pattern_of(rule), pattern_of(other)))
                return pattern_of(rule);
        }
    }
    return NULL;
}

static const char *no_value(void *context, struct span name)
{
    (void)context;
    (void)name;
    return NULL;
}

/* A path that ends with a slash stands for everything below it. */
static unsigned match(json_t *rules, const char *path, bool ignores_case)
{
    struct arena arena;
    arena_open(&arena, &cli_heap);
    struct policy_match m = { &arena, span_text(path), no_value, .literal = ignores_case,
                              .ignores_case = ignores_case };
    if (ignores_case)
        m.path = ascii_lower_copy(m.path, &arena);
    policy_find_matching_rules(&m, rules);
    arena_close(&arena);
    return path[strlen(path) - 1] == '/' ? m.below : m.capabilities & ~(unsigned)POLICY_DENY;
}

unsigned import_rules_grant(json_t *rules, const char *path)
{
    return match(rules, path, false);
}

static unsigned reaches(json_t *rules, const char *path)
{
    return match(rules, path, false) | (strncmp(path, "auth/", 5) ? 0 : match(rules, path, true));
}

const char *import_rules_find_foreign(struct import *im, json_t *rules, json_t *before)
{
    const char *mount, *name;
    json_t *items, *paths;
    json_object_foreach(im->foreign, mount, items)
    {
        json_object_foreach(reaches(rules, mount) ? items : NULL, name, paths)
        {
            for (size_t i = 0; i < json_array_size(paths); i++) {
                const char *path = json_string_value(json_array_get(paths, i));
                if (reaches(rules, path) & ~reaches(before, path))
                    return name;
            }
        }
    }
    return NULL;
}

bool import_rules_administer(json_t *rules)
{
    static const struct {
        const char *pattern;
        unsigned needs;
    } ways[] = {
        { "sys/policy/+", WRITES },
        { "sys/policies/acl/+", WRITES },
        { "sys/mounts/*", WRITES },
        { "sys/auth/*", WRITES },
        { "sys/remount", WRITES },
        { "auth/+/role/+", WRITES },
        { "auth/+/role/+/policies", WRITES },
        { "auth/+/roles/+", WRITES },
        { "auth/+/users/+", WRITES },
        { "auth/+/users/+/policies", WRITES },
        { "auth/token/create", POLICY_SUDO },
        { "auth/token/create-orphan", POLICY_SUDO },
    };
    for (size_t i = 0; i < json_array_size(rules); i++)
        for (size_t k = 0; k < sizeof(ways) / sizeof(*ways); k++)
            if (capabilities_of(json_array_get(rules, i)) & ways[k].needs &&
                may_overlap(pattern_of(json_array_get(rules, i)), ways[k].pattern))
                return true;
    return false;
}
