/* Unleash: what its client API and its export have ({"features": [...], "segments": [...]}). Each
 * feature becomes a boolean flag, which answers isEnabled. One with variants also gets the flag
 * NAME.variant, which answers getVariant, and has the first as its prerequisite. */
#include <math.h>
#include <stdlib.h>
#include "cli/import/convert_int.h"
#include "cli/output.h"

static bool is_default(const char *stickiness)
{
    return !*stickiness || strcmp(stickiness, "default") == 0;
}

static bool is_random(const char *stickiness)
{
    return strcmp(stickiness, "random") == 0;
}

/* Returns the attributes by which a caller keeps their result, in order of preference. */
static json_t *identifiers_of(struct convert *c, const char *stickiness)
{
    if (is_default(stickiness))
        return json_pack("[o, o]", unleash_attribute(c, "userId"),
                         unleash_attribute(c, "sessionId"));
    return is_random(stickiness) ? json_array()
                                 : json_pack("[o]", unleash_attribute(c, stickiness));
}

/* The result is always a string, so that SDKs can hash it without testing its type first. */
static json_t *or_random(json_t *identifiers)
{
    json_array_append_new(identifiers, json_pack("{s:[]}", "random"));
    return json_pack("{s:[o]}", "cat", convert_any("or", identifiers));
}

/* Returns NaN unless the field is a number, or a string with a decimal one. */
static double number_of(const json_t *object, const char *name)
{
    const json_t *v = json_object_get(object, name);
    const char *text = jsonr_get_string(object, name);
    char *end;
    double number = strtod(text, &end);
    if (json_is_number(v))
        return json_number_value(v);
    return end > text && !*end && !text[strspn(text, "-.0123456789")] ? number : (double)NAN;
}

static const char *group_of(const json_t *feature, const json_t *strategy)
{
    const char *group = jsonr_get_string(json_object_get(strategy, "parameters"), "groupId");
    return *group ? group : jsonr_get_string(feature, "name");
}

/* Returns false if the strategy is no percentage rollout. *percent is -1 if it has none. */
static bool read_rollout(const json_t *strategy, int *percent, const char **stickiness)
{
    static const char *const older[][2] = { { "gradualRolloutUserId", "userId" },
                                            { "gradualRolloutSessionId", "sessionId" },
                                            { "gradualRolloutRandom", "random" } };
    const char *name = jsonr_get_string(strategy, "name");
    const json_t *p = json_object_get(strategy, "parameters");
    bool flexible = strcmp(name, "flexibleRollout") == 0;
    double given = number_of(p, flexible ? "rollout" : "percentage");
    *percent = isnan(given) ? -1 : given >= 100 ? 100 : 0;
    if (given > 0 && given < 100)
        *percent = (int)given; /* users fall on whole ones */
    *stickiness = flexible ? jsonr_get_string(p, "stickiness") : NULL;
    for (size_t i = 0; i < sizeof(older) / sizeof(older[0]); i++)
        if (strcmp(name, older[i][0]) == 0)
            *stickiness = older[i][1];
    return *stickiness != NULL;
}

/* A rollout with default stickiness is random for a caller without a user or session. */
static bool may_be_random(const json_t *strategy)
{
    const char *stickiness;
    int percent;
    return read_rollout(strategy, &percent, &stickiness) && percent % 100 != 0 &&
           (is_default(stickiness) || is_random(stickiness));
}

static json_t *rollout_of(struct convert *c, const char *group, int percent, const char *stickiness)
{
    bool anybody = is_default(stickiness) || is_random(stickiness);
    if (percent < 0)
        return convert_refuse(c, "a rollout has no percentage in the file");
    if (percent % 100 == 0 && anybody)
        return json_boolean(percent);
    json_t *entries = json_array();
    if (anybody)
        json_array_append_new(entries, or_random(identifiers_of(c, stickiness)));
    else if (strcmp(stickiness, "userId") != 0)
        json_array_append_new(entries, unleash_attribute(c, stickiness));
    json_array_append_new(entries, json_pack("[b, i]", 1, percent));
    json_array_append_new(entries, json_pack("[b, i]", 0, 100 - percent));
    return convert_split(c, "unleash", group, "", entries);
}

/* "a, b ,c" */
static json_t *words_of(const char *text)
{
    json_t *list = json_array();
    while (*text) {
        size_t n = strcspn(text, ","), skip = strspn(text, " "), len;
        for (len = n; len > skip && text[len - 1] == ' ';)
            len--;
        if (len > skip)
            json_array_append_new(list, json_stringn(text + skip, len - skip));
        text += n + (text[n] == ',');
    }
    return list;
}

static json_t *strategy_itself(struct convert *c, const json_t *f, const json_t *s)
{
    const char *name = jsonr_get_string(s, "name"), *stickiness;
    const json_t *p = json_object_get(s, "parameters");
    int percent;
    if (strcmp(name, "default") == 0)
        return json_true();
    if (read_rollout(s, &percent, &stickiness))
        return rollout_of(c, group_of(f, s), percent, stickiness);
    bool by_user = strcmp(name, "userWithId") == 0;
    if (!by_user && strcmp(name, "remoteAddress") != 0)
        return convert_refuse(c, "the strategy \"%s\" is not supported", name);
    json_t *words = words_of(jsonr_get_string(p, by_user ? "userIds" : "IPs"));
    json_t *out =
        by_user ? unleash_is_in(c, "userId", words) : unleash_in_ranges(c, "remoteAddress", words);
    json_decref(words);
    return out;
}

static bool is_export(const struct convert *c)
{
    return json_object_get(c->file, "featureStrategies") != NULL;
}

static void add_constraints(struct convert *c, const json_t *of, json_t *list)
{
    json_t *one;
    size_t i;
    json_array_foreach(json_object_get(of, "constraints"), i, one)
    {
        json_array_append_new(list, unleash_constraint(c, one));
    }
}

static json_t *segment_key(const json_t *id)
{
    return json_is_integer(id) ? json_sprintf("%lld", (long long)json_integer_value(id))
                               : json_string(json_is_string(id) ? json_string_value(id) : "");
}

static void add_segment(struct convert *c, const json_t *id, json_t *list)
{
    json_t *key = segment_key(id);
    const json_t *segment = json_object_get(c->segments, json_string_value(key));
    const char *name = jsonr_get_string(segment, "name");
    if (!convert_has(segment, "constraints"))
        convert_refuse(c, "the file does not define its segment %s%s",
                       *name ? name : json_string_value(key),
                       is_export(c) ? "; download /api/client/features instead of an export" : "");
    convert_check_fields(c, segment, "a segment",
                         "id name description project createdAt createdBy constraints:list");
    add_constraints(c, segment, list);
    json_decref(key);
}

/* Returns the strategy's constraints and segments, joined with `test`, which it takes. */
static json_t *constrained(struct convert *c, const json_t *s, json_t *test)
{
    json_t *list = json_array(), *id;
    size_t i;
    convert_check_fields(c, s, "a strategy",
                         "name:string! disabled:boolean segments:list constraints:list "
                         "parameters:object variants:list sortOrder:number title featureName id "
                         "milestoneId projectId environment createdAt");
    if (convert_has(s, "parameters"))
        convert_check_fields(c, json_object_get(s, "parameters"), "a strategy",
                             "rollout percentage stickiness:string groupId:string userIds:string "
                             "IPs:string hostNames:empty");
    add_constraints(c, s, list);
    json_array_foreach(json_object_get(s, "segments"), i, id)
    {
        add_segment(c, id, list);
    }
    json_array_append_new(list, test);
    return convert_all(list);
}

/* ---- variants ---- */

/* Adds what getVariant returns to the flag's variants, unless it is there, and returns its name.
 * Strategies may give different payloads to one name, which then gets a number. Takes value. */
static json_t *add_variant(json_t *variants, const char *wanted, json_t *value)
{
    json_t *name = json_string(wanted), *taken;
    for (int n = 2; (taken = json_object_get(variants, json_string_value(name))) != NULL &&
                    !json_equal(taken, value);
         n++) {
        json_decref(name);
        name = json_sprintf("%s-%d", wanted, n);
    }
    json_object_set_new(variants, json_string_value(name), value);
    return name;
}

static json_t *no_variant(bool feature_enabled)
{
    return json_pack("{s:s, s:b, s:b}", "name", "disabled", "enabled", 0, "feature_enabled",
                     feature_enabled);
}

static json_t *variant_of(struct convert *c, const json_t *v, json_t *variants)
{
    const char *name = jsonr_get_string(v, "name");
    json_t *value = json_pack("{s:s, s:b, s:b}", "name", name, "enabled", 1, "feature_enabled", 1);
    convert_check_fields(
        c, v, "a variant",
        "name:string! weight! weightType stickiness:string payload overrides:list");
    if (convert_has(v, "payload"))
        json_object_set(value, "payload", json_object_get(v, "payload"));
    return add_variant(variants, name, value);
}

static bool has_variants(const json_t *owner)
{
    json_t *one;
    size_t i;
    json_array_foreach(json_object_get(owner, "variants"), i, one)
    {
        if (number_of(one, "weight") != 0) /* choice_of refuses an invalid weight */
            return true;
    }
    return false;
}

static void add_overrides(struct convert *c, const json_t *v, json_t *name, json_t *chain)
{
    json_t *one;
    size_t i;
    json_array_foreach(json_object_get(v, "overrides"), i, one)
    {
        convert_check_fields(c, one, "an override", "contextName:string! values:list!");
        json_array_append_new(chain, unleash_is_in(c, jsonr_get_string(one, "contextName"),
                                                   json_object_get(one, "values")));
        json_array_append(chain, name);
    }
}

/* Returns the rule that chooses among the variants of the strategy s, or else those of the feature.
 * Whoever lacks the attribute that they stick to gets a random one. */
static json_t *choice_of(struct convert *c, const json_t *f, const json_t *s, json_t *variants)
{
    s = has_variants(s) ? s : NULL;
    if (!s && !has_variants(f))
        return add_variant(variants, "disabled", no_variant(true));
    json_t *all = json_object_get(s ? s : f, "variants"), *chain = json_array(), *one;
    const char *stickiness = jsonr_get_string(json_array_get(all, 0), "stickiness");
    if (!*stickiness)
        stickiness = jsonr_get_string(json_object_get(s, "parameters"), "stickiness");
    json_t *identifiers = identifiers_of(c, stickiness);
    if (is_default(stickiness))
        json_array_append_new(identifiers, unleash_attribute(c, "remoteAddress"));
    json_t *entries = json_pack("[o]", or_random(identifiers));
    size_t i;
    json_array_foreach(all, i, one)
    {
        json_t *name = variant_of(c, one, variants);
        double weight = number_of(one, "weight");
        bool whole = weight >= 0 && weight <= INT32_MAX && weight == (int)weight;
        if (!whole)
            convert_refuse(c, "the weight of a variant is not a whole number");
        add_overrides(c, one, name, chain);
        json_array_append_new(entries, json_pack("[o, i]", name, whole ? (int)weight : 0));
    }
    json_array_append_new(chain, convert_split(c, "unleash-variant", group_of(f, s), "", entries));
    return convert_any("if", chain);
}

/* Returns the rule for the variant of a feature that is known to be on. The first strategy that
 * matches decides. The prerequisite may have passed by a chance that does not come up again, so a
 * second round takes each random strategy as won. */
static json_t *variant_rule_of(struct convert *c, const json_t *f, json_t *variants)
{
    json_t *chain = json_array(), *second = json_array(), *last = NULL, *s;
    bool differ = false;
    size_t i;
    json_array_foreach(json_object_get(f, "strategies"), i, s)
    {
        if (jsonr_get_bool(s, "disabled"))
            continue;
        json_t *choice = choice_of(c, f, s, variants);
        differ = differ || (last && !json_equal(last, choice));
        json_array_append_new(chain, constrained(c, s, strategy_itself(c, f, s)));
        json_array_append_new(chain, last = choice);
        if (!may_be_random(s))
            continue;
        const char *stickiness;
        int percent;
        (void)read_rollout(s, &percent, &stickiness);
        json_t *anonymous =
            json_pack("{s:[o]}", "!", convert_either(identifiers_of(c, stickiness)));
        json_array_append_new(second, constrained(c, s, anonymous));
        json_array_append(second, choice);
    }
    if (differ && json_array_size(second) > 2)
        convert_warn(c, "a caller for whom several strategies are random gets the variants of the "
                        "first more often than in Unleash");
    last = last ? json_incref(last) : choice_of(c, f, NULL, variants);
    json_array_extend(chain, second);
    json_decref(second);
    if (!differ)
        json_array_clear(chain);
    json_array_append_new(chain, last);
    return convert_any("if", chain);
}

static bool needs_variant_flag(const json_t *f)
{
    json_t *s;
    size_t i;
    json_array_foreach(json_object_get(f, "strategies"), i, s)
    {
        if (!jsonr_get_bool(s, "disabled") && has_variants(s))
            return true;
    }
    return has_variants(f);
}

static json_t *initial_variants(void)
{
    return json_pack("{s:o}", "off", no_variant(false));
}

static json_t *variant_flag_name(const json_t *f)
{
    return json_sprintf("%s.variant", jsonr_get_string(f, "name"));
}

static bool variant_flag_name_is_taken(const json_t *features, const json_t *f)
{
    json_t *name = variant_flag_name(f);
    bool taken = needs_variant_flag(f) && json_object_get(features, json_string_value(name));
    json_decref(name);
    return taken;
}

static void take_variants(struct convert *c, const json_t *f)
{
    const char *feature = jsonr_get_string(f, "name");
    json_t *name = variant_flag_name(f), *variants = initial_variants();
    c->name = json_string_value(name);
    json_t *rule = variant_rule_of(c, f, variants);
    json_t *out = json_pack("{s:o, s:[{s:s, s:s}], s:o?}", "variants", variants, "prerequisites",
                            "flag", feature, "variant", "on", "targeting", rule);
    json_t *off = json_string("off");
    convert_switch(out, off, true);
    convert_done(c, out);
    json_decref(off);
    json_decref(name);
}

/* ---- dependencies ---- */

/* Returns the names in `variants` of those that the dependency accepts. */
static json_t *accepted_variants(const json_t *dependency, json_t *variants)
{
    json_t *out = json_array(), *value, *wanted;
    const char *name;
    size_t i;
    json_object_foreach(variants, name, value)
    {
        bool accepted = false;
        json_array_foreach(json_object_get(dependency, "variants"), i, wanted)
        {
            accepted = accepted || json_equal(wanted, json_object_get(value, "name"));
        }
        if (accepted && jsonr_get_bool(value, "feature_enabled"))
            json_array_append_new(out, json_string(name));
    }
    return out;
}

static bool array_has(const json_t *list, const char *text)
{
    for (size_t i = 0; i < json_array_size(list); i++)
        if (strcmp(json_string_value(json_array_get(list, i)), text) == 0)
            return true;
    return false;
}

/* A prerequisite names one variant. If several are accepted, the parent's rule is copied. */
static void depend_on_variants(struct convert *c, const json_t *dependency, const json_t *parent,
                               json_t *needs, json_t *tests)
{
    const char *name = jsonr_get_string(parent, "name");
    /* The parent's flag reports its own problems, and its splits must not pin this flag's hash. */
    struct convert quiet = {
        .file = c->file, .segments = c->segments, .refused = true, .bucketing = json_null()
    };
    json_t *variants = initial_variants(), *rule = variant_rule_of(&quiet, parent, variants);
    json_t *accepted = accepted_variants(dependency, variants);
    size_t n = json_array_size(accepted);
    if (n == 1 && needs_variant_flag(parent))
        json_array_append_new(needs, json_pack("{s:o, s:O}", "flag", variant_flag_name(parent),
                                               "variant", json_array_get(accepted, 0)));
    else
        json_array_append_new(needs, json_pack("{s:s, s:s}", "flag", name, "variant", "on"));
    if (json_object_get(variants, "disabled") && !array_has(accepted, "disabled"))
        convert_warn(c, "it is off where %s is on without a variant; Unleash's SDKs disagree there",
                     name);
    if (n == 0) {
        convert_warn(c, "it needs a variant that %s does not have, so it is always off", name);
        json_array_append_new(tests, json_false());
    } else if (n > 1) {
        convert_warn(c, "it has a copy of the rule of %s.variant; change both together", name);
        json_array_append_new(tests, json_pack("{s:[O?, O]}", "in", rule, accepted));
    }
    json_decref(quiet.warnings);
    json_decref(accepted);
    json_decref(rule);
    json_decref(variants);
}

/* Adds a dependency to the flag's prerequisites, or to the tests that its rule begins with. */
static void add_dependency(struct convert *c, const json_t *features, const json_t *dependency,
                           json_t *needs, json_t *tests)
{
    const char *name = jsonr_get_string(dependency, "feature");
    const json_t *parent = json_object_get(features, name);
    bool off = json_is_false(json_object_get(dependency, "enabled"));
    convert_check_fields(c, dependency, "a dependency",
                         "feature:string! enabled:boolean variants:list");
    if (!parent)
        convert_refuse(c, "it needs %s, which is not in the file", name);
    else if (variant_flag_name_is_taken(features, parent))
        convert_refuse(c, "it needs %s, which is left out", name);
    if (json_array_size(json_object_get(parent, "dependencies"))) {
        convert_warn(c, "it depends on %s, which depends on others, so it is always off", name);
        json_array_append_new(tests, json_false());
    } else if (!off && json_array_size(json_object_get(dependency, "variants")))
        depend_on_variants(c, dependency, parent, needs, tests);
    else
        json_array_append_new(needs,
                              json_pack("{s:s, s:s}", "flag", name, "variant", off ? "off" : "on"));
}

/* ---- features ---- */

/* Returns the feature's prerequisites. What they cannot say begins the arguments of its "if". */
static json_t *needs_of(struct convert *c, const json_t *features, const json_t *f, json_t *chain)
{
    json_t *needs = json_array(), *tests = json_array(), *one;
    size_t i;
    json_array_foreach(json_object_get(f, "dependencies"), i, one)
    {
        add_dependency(c, features, one, needs, tests);
    }
    json_array_foreach(tests, i, one)
    {
        json_array_append_new(chain, json_pack("{s:[O]}", "!", one));
        json_array_append_new(chain, json_string("off"));
    }
    json_decref(tests);
    return needs;
}

/* Ends the arguments of the feature's "if". An SDK takes a feature without strategies as on for
 * everybody, but an export also has none if they belong to a release plan. */
static void add_strategies(struct convert *c, const json_t *f, json_t *chain)
{
    json_t *one, *strategies = json_object_get(f, "strategies");
    bool everybody = !json_array_size(strategies) && !is_export(c), any = everybody;
    size_t i;
    json_array_foreach(strategies, i, one)
    {
        if (jsonr_get_bool(one, "disabled"))
            continue;
        any = true;
        json_array_append_new(chain, constrained(c, one, strategy_itself(c, f, one)));
        json_array_append_new(chain, json_string("on"));
    }
    json_array_append_new(chain, json_string(everybody ? "on" : "off"));
    if (!any && jsonr_get_bool(f, "enabled"))
        convert_refuse(c, "it is enabled, but the file has no active strategy for it; download "
                          "/api/client/features instead of an export");
    else if (!any)
        convert_warn(c, "the file has no active strategy for it, so enabling it reaches nobody");
}

static void take_feature(struct convert *c, const json_t *features, const json_t *f)
{
    json_t *chain = json_array(), *off = json_string("off");
    convert_check_fields(c, f, "it",
                         "name:string! enabled:boolean! strategies:list! variants:list "
                         "dependencies:list archived:empty archivedAt:empty type description "
                         "project stale impressionData createdAt createdBy lastSeenAt environments "
                         "favorite tags children naming");
    json_t *needs = needs_of(c, features, f, chain);
    add_strategies(c, f, chain);
    json_t *out = json_pack("{s:{s:b, s:b}, s:{s:o}}", "variants", "on", 1, "off", 0, "targeting",
                            "if", chain);
    convert_switch(out, off, jsonr_get_bool(f, "enabled"));
    json_decref(off);
    if (json_array_size(needs))
        json_object_set(out, "prerequisites", needs);
    json_decref(needs);
    convert_description(f, out);
    json_t *second = needs_variant_flag(f) ? variant_flag_name(f) : NULL;
    if (variant_flag_name_is_taken(features, f))
        convert_refuse(c, "its variants need the name %s, which another feature has",
                       json_string_value(second));
    bool refused = c->refused;
    convert_done(c, out);
    if (second && !refused)
        take_variants(c, f);
    else if (second && !variant_flag_name_is_taken(features, f))
        json_object_set_new(c->gone, json_string_value(second), json_null()); /* for its heirs */
    json_decref(second);
}

void convert_unleash(struct convert *c)
{
    json_t *all = json_array(), *by_name = json_object(), *one;
    json_t *parts = is_export(c) ? unleash_export_parts(c->file) : NULL;
    size_t i;
    c->segments = json_object();
    json_array_foreach(json_object_get(c->file, "segments"), i, one)
    {
        json_t *key = segment_key(json_object_get(one, "id"));
        if (json_string_length(key))
            json_object_set(c->segments, json_string_value(key), one);
        json_decref(key);
    }
    json_array_foreach(json_object_get(c->file, "features"), i, one)
    {
        json_t *feature = parts ? unleash_export_join(parts, one) : json_incref(one);
        json_object_set(by_name, jsonr_get_string(feature, "name"), feature);
        json_array_append_new(all, feature);
    }
    json_array_foreach(all, i, one)
    {
        c->name = jsonr_get_string(one, "name");
        if (parts)
            unleash_export_check(c, parts, one);
        take_feature(c, by_name, one);
    }
    if (parts) {
        c->name = "the file";
        convert_warn(c, "an export has no release plans, so a flag with one may lack strategies; "
                        "/api/client/features is complete");
        convert_print_warnings(c);
    }
    json_decref(c->segments);
    json_decref(parts);
    json_decref(by_name);
    json_decref(all);
}
