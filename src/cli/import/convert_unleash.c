/* Unleash: what its client API and its export have ({"features": [...], "segments": [...]}). A
 * feature is on or off; those with variants of their own are left out, for they hash twice. */
#include <stdlib.h>
#include "cli/import/convert_int.h"
#include "cli/output.h"

static json_t *attribute_of(struct convert *c, const char *name)
{
    convert_check_attribute(c, name);
    return convert_var(name, "userId");
}

/* What a rollout sticks to. The default is the user, else the session. There, who has neither gets
 * a random answer each time; here, the default variant. */
static void add_sticky(struct convert *c, const char *name, json_t *entries)
{
    if (strcmp(name, "random") == 0)
        convert_refuse(c, "it gives random answers");
    else if (!*name || strcmp(name, "default") == 0)
        json_array_append_new(entries, json_pack("{s:[o, o]}", "or", attribute_of(c, "userId"),
                                                 attribute_of(c, "sessionId")));
    else if (strcmp(name, "userId") != 0)
        json_array_append_new(entries, attribute_of(c, name));
}

static double number_of(const json_t *object, const char *name)
{
    const json_t *v = json_object_get(object, name);
    return json_is_string(v) ? strtod(json_string_value(v), NULL) : json_number_value(v);
}

static json_t *rollout_of(struct convert *c, const json_t *p, const char *share, const char *sticky)
{
    const char *group = jsonr_get_string(p, "groupId");
    double given = number_of(p, share);
    int percent = given >= 100 ? 100 : 0; /* also for a negative number and for NaN */
    if (given > 0 && given < 100)
        percent = (int)given; /* users fall on whole ones */
    json_t *entries = json_array();
    bool anybody = !*sticky || strcmp(sticky, "default") == 0 || strcmp(sticky, "random") == 0;
    if (percent >= 100 && anybody)
        return json_decref(entries), json_true();
    convert_pin(c, "unleash", *group ? group : c->name, "");
    add_sticky(c, sticky, entries);
    json_array_append_new(entries, json_pack("[b, i]", 1, percent));
    json_array_append_new(entries, json_pack("[b, i]", 0, 100 - percent));
    return json_pack("{s:o}", "fractional", entries);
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

static json_t *strategy_itself(struct convert *c, const json_t *s)
{
    const char *name = jsonr_get_string(s, "name");
    const json_t *p = json_object_get(s, "parameters");
    if (strcmp(name, "default") == 0)
        return json_true();
    if (strcmp(name, "flexibleRollout") == 0)
        return rollout_of(c, p, "rollout", jsonr_get_string(p, "stickiness"));
    if (strcmp(name, "gradualRolloutUserId") == 0)
        return rollout_of(c, p, "percentage", "userId");
    if (strcmp(name, "gradualRolloutSessionId") == 0)
        return rollout_of(c, p, "percentage", "sessionId");
    if (strcmp(name, "userWithId") == 0)
        return json_pack("{s:[o, o]}", "in", attribute_of(c, "userId"),
                         words_of(jsonr_get_string(p, "userIds")));
    return convert_refuse(c, "the strategy \"%s\" is not supported", name);
}

/* ---- constraints ---- */

static json_t *one_value(struct convert *c, const char *op, json_t *left, json_t *value)
{
    static const struct {
        const char *theirs, *ours, *how;
    } ops[] = {
        { "STR_STARTS_WITH", "starts_with", NULL },
        { "STR_ENDS_WITH", "ends_with", NULL },
        { "NUM_EQ", "==", NULL },
        { "NUM_GT", ">", NULL },
        { "NUM_GTE", ">=", NULL },
        { "NUM_LT", "<", NULL },
        { "NUM_LTE", "<=", NULL },
        { "SEMVER_EQ", "sem_ver", "=" },
        { "SEMVER_GT", "sem_ver", ">" },
        { "SEMVER_LT", "sem_ver", "<" },
        { "SEMVER_GTE", "sem_ver", ">=" },
        { "SEMVER_LTE", "sem_ver", "<=" },
    };
    if (strcmp(op, "STR_CONTAINS") == 0)
        return json_pack("{s:[O, o]}", "in", value, left);
    for (size_t i = 0; i < sizeof(ops) / sizeof(ops[0]); i++) {
        if (strcmp(ops[i].theirs, op) != 0)
            continue;
        if (ops[i].how) /* there, "v1.0.0" is no version */
            return json_pack("{s:[{s:[{s:[O, s]}]}, {s:[o, s, O]}]}", "and", "!", "starts_with",
                             left, "v", ops[i].ours, left, ops[i].how, value);
        bool number = strncmp(op, "NUM_", 4) == 0;
        json_t *right = number && json_is_string(value)
                            ? json_real(strtod(json_string_value(value), NULL))
                            : json_incref(value);
        return json_pack("{s:[{s:[o, o]}, b]}", "try", ops[i].ours, left, right, 0);
    }
    json_decref(left);
    return convert_refuse(c, "the operator \"%s\" is not supported", op);
}

static json_t *constraint_of(struct convert *c, const json_t *k)
{
    const char *name = jsonr_get_string(k, "contextName"), *op = jsonr_get_string(k, "operator");
    bool invert = jsonr_get_bool(k, "inverted");
    json_t *values = json_object_get(k, "values"), *out, *value;
    size_t i;
    convert_only(c, k, "a constraint",
                 "contextName operator values value inverted caseInsensitive");
    if (jsonr_get_bool(k, "caseInsensitive"))
        convert_refuse(c, "a constraint is case-insensitive");
    if (strcmp(op, "IN") == 0 || strcmp(op, "NOT_IN") == 0) {
        out = json_pack("{s:[o, o]}", "in", attribute_of(c, name),
                        values ? json_incref(values) : json_array());
        invert = invert != (op[0] == 'N');
    } else {
        json_t *list = json_array();
        json_array_foreach(values, i, value)
        {
            json_array_append_new(list, one_value(c, op, attribute_of(c, name), value));
        }
        if (convert_has(k, "value") && json_array_size(list) == 0)
            json_array_append_new(
                list, one_value(c, op, attribute_of(c, name), json_object_get(k, "value")));
        json_t *any =
            json_array_size(list) ? convert_any("or", list) : (json_decref(list), json_false());
        /* Numbers and versions that are not there match nothing. */
        out = strncmp(op, "STR_", 4) == 0
                  ? any
                  : json_pack("{s:[{s:[o, n]}, o]}", "and", "!==", attribute_of(c, name), any);
    }
    return invert ? json_pack("{s:[o]}", "!", out) : out;
}

static void add_constraints(struct convert *c, const json_t *of, json_t *list)
{
    json_t *one;
    size_t i;
    json_array_foreach(json_object_get(of, "constraints"), i, one)
    {
        json_array_append_new(list, constraint_of(c, one));
    }
}

static const json_t *segment_of(const struct convert *c, const json_t *id)
{
    json_t *one;
    size_t i;
    json_array_foreach(json_object_get(c->file, "segments"), i, one)
    {
        if (json_equal(json_object_get(one, "id"), id))
            return one;
    }
    return NULL;
}

static json_t *strategy_of(struct convert *c, const json_t *s)
{
    json_t *list = json_array(), *id;
    size_t i;
    convert_only(
        c, s, "a strategy",
        "name title disabled featureName sortOrder segments constraints parameters variants "
        "id milestoneId projectId environment createdAt");
    convert_only(c, json_object_get(s, "parameters"), "a strategy",
                 "rollout stickiness groupId percentage userIds");
    add_constraints(c, s, list);
    json_array_foreach(json_object_get(s, "segments"), i, id)
    {
        const json_t *segment = segment_of(c, id);
        if (!segment)
            convert_refuse(c, "one of its segments is not in the file");
        add_constraints(c, segment, list);
    }
    json_array_append_new(list, strategy_itself(c, s));
    if (json_array_size(json_object_get(s, "variants")))
        convert_refuse(c, "it has variants");
    return convert_any("and", list);
}

/* Those of a list that are of this feature. */
static json_t *those_of(const json_t *list, const char *member, const char *feature)
{
    json_t *out = json_array(), *one;
    size_t i;
    json_array_foreach(list, i, one)
    {
        if (strcmp(jsonr_get_string(one, member), feature) == 0)
            json_array_append(out, one);
    }
    return out;
}

/* Exports have them beside the features: [{"feature": name, "dependencies": [...]}]. */
static json_t *dependencies_of(const struct convert *c, const json_t *f)
{
    json_t *own = json_object_get(f, "dependencies"), *one;
    json_t *beside =
        those_of(json_object_get(c->file, "dependencies"), "feature", jsonr_get_string(f, "name"));
    json_t *all = own ? json_copy(own) : json_array();
    size_t i;
    json_array_foreach(beside, i, one)
    {
        json_array_extend(all, json_object_get(one, "dependencies"));
    }
    json_decref(beside);
    return all;
}

/* Features that must be on, or off, for this one to be on. */
static json_t *needs_of(struct convert *c, const json_t *f)
{
    json_t *out = json_array(), *all = dependencies_of(c, f), *one, *other;
    size_t i, k;
    json_array_foreach(all, i, one)
    {
        const char *name = jsonr_get_string(one, "feature");
        bool off = json_is_false(json_object_get(one, "enabled")), known = false;
        json_array_foreach(json_object_get(c->file, "features"), k, other)
        {
            if (strcmp(jsonr_get_string(other, "name"), name) != 0)
                continue;
            known = true;
            json_t *its = dependencies_of(c, other);
            if (json_array_size(its))
                convert_refuse(c, "it depends on %s, which depends on others", name);
            json_decref(its);
        }
        if (!known)
            convert_refuse(c, "it depends on %s, which is not in the file", name);
        convert_only(c, one, "a dependency", "feature enabled");
        json_array_append_new(out,
                              json_pack("{s:s, s:s}", "flag", name, "variant", off ? "off" : "on"));
    }
    json_decref(all);
    return out;
}

static void take_feature(struct convert *c, const json_t *f)
{
    json_t *chain = json_array(), *one, *strategies = json_object_get(f, "strategies");
    size_t i;
    c->name = jsonr_get_string(f, "name");
    convert_only(c, f, "it",
                 "name type description project enabled stale strategies variants dependencies "
                 "impressionData createdAt createdBy lastSeenAt archivedAt environments favorite "
                 "tags children naming");
    if (!json_object_get(f, "enabled"))
        convert_refuse(c, "the file does not say whether it is enabled");
    if (json_array_size(json_object_get(f, "variants")))
        convert_refuse(c, "it has variants");
    json_t *needs = needs_of(c, f);
    json_array_foreach(strategies, i, one)
    {
        if (jsonr_get_bool(one, "disabled"))
            continue;
        json_array_append_new(chain, strategy_of(c, one));
        json_array_append_new(chain, json_string("on"));
    }
    json_array_append_new(chain, json_string(json_array_size(strategies) == 0 ? "on" : "off"));
    json_t *out = json_pack("{s:s, s:{s:b, s:b}, s:s, s:{s:o}}", "state", "ENABLED", "variants",
                            "on", 1, "off", 0, "defaultVariant", "off", "targeting", "if", chain);
    if (!jsonr_get_bool(f, "enabled"))
        json_object_set_new(out, "kill", json_true());
    if (json_array_size(needs))
        json_object_set(out, "prerequisites", needs);
    json_decref(needs);
    convert_done(c, out);
}

/* ---- exports ---- */

/* Newer exports have what belongs to a feature beside it, for the environment that was exported
 * (Unleash: exportResultSchema). */
static json_t *whole_feature(struct convert *c, const json_t *f)
{
    json_t *out = json_copy((json_t *)(uintptr_t)f);
    const char *name = jsonr_get_string(f, "name");
    json_t *where = those_of(json_object_get(c->file, "featureEnvironments"), "featureName", name);
    c->name = name;
    if (json_array_size(where) > 1)
        convert_refuse(c, "the file has several environments: export one");
    if (json_array_size(where)) {
        const json_t *e = json_array_get(where, 0);
        json_object_set(out, "enabled", json_object_get(e, "enabled"));
        if (json_array_size(json_object_get(e, "variants")))
            json_object_set(out, "variants", json_object_get(e, "variants"));
    }
    json_decref(where);
    json_object_set_new(
        out, "strategies",
        those_of(json_object_get(c->file, "featureStrategies"), "featureName", name));
    return out;
}

void convert_unleash(struct convert *c)
{
    json_t *one;
    size_t i;
    bool apart = json_object_get(c->file, "featureStrategies") != NULL;
    json_array_foreach(json_object_get(c->file, "features"), i, one)
    {
        json_t *feature = apart ? whole_feature(c, one) : json_incref(one);
        take_feature(c, feature);
        json_decref(feature);
    }
}
