/* GrowthBook: what its SDKs take ({"features": {name: {defaultValue, rules}}}). A value is called
 * by its number; the first is the default. Comparisons and shares follow its JavaScript SDK 2.2
 * and its Python SDK 4.1. */
#include "cli/import/convert_int.h"
#include "cli/output.h"

struct values {
    json_t *variants;
    size_t n;
};

/* The name of the variant that is this value. */
static json_t *name_of(struct values *v, json_t *value)
{
    const char *name;
    json_t *one;
    char number[24];
    json_object_foreach(v->variants, name, one)
    {
        if (json_equal(one, value))
            return json_string(name);
    }
    snprintf(number, sizeof(number), "%zu", v->n++);
    json_object_set(v->variants, number, value);
    return json_string(number);
}

static const char *first_of(const json_t *rule, const char *a, const char *b, const char *c)
{
    const char *text = jsonr_get_string(rule, a);
    if (!*text && b)
        text = jsonr_get_string(rule, b);
    return *text ? text : c;
}

/* "father.age" is a path, as it is here. */
static json_t *value_of(struct convert *c, const char *attribute)
{
    convert_check_attribute(c, attribute);
    if (!*attribute || *attribute == '$')
        convert_refuse(c, "the operator \"%s\" is not supported", attribute);
    return strchr(attribute, '.') ? json_pack("{s:s}", "var", attribute)
                                  : convert_var(attribute, "id");
}

/* A split gives out GrowthBook's buckets whole, so that no sum is rounded. */
struct split {
    json_t *entries;
    int buckets, given;
};

static struct split begin_split(struct convert *c, const json_t *rule)
{
    json_int_t version = jsonr_get_integer(rule, "hashVersion");
    if (version < 0 || version > 2)
        convert_refuse(c, "a rule has an unsupported hashVersion");
    return (struct split){ json_array(), version == 2 ? 10000 : 1000, 0 };
}

/* Gives the remaining buckets below `end`, a share of one, to a variant or to null. Takes name. */
static void add_share(struct split *s, json_t *name, double end)
{
    int last = end >= 1 ? s->buckets : end > 0 ? (int)(end * s->buckets) : 0;
    while (last > 0 && (last - 1.0) / s->buckets >= end)
        last--;
    while (last < s->buckets && (double)last / s->buckets < end)
        last++;
    if (last > s->given)
        json_array_append_new(s->entries, json_pack("[O, i]", name, last - s->given));
    s->given = last > s->given ? last : s->given;
    json_decref(name);
}

/* GrowthBook hashes only a string or a number, and neither "" nor 0. Others skip the rule. */
static json_t *end_split(struct convert *c, struct split *s, const json_t *rule, const char *seed)
{
    const char *by = first_of(rule, "hashAttribute", NULL, "id");
    json_t *x = strcmp(by, "id") == 0 ? NULL : convert_var(by, "id");
    convert_check_attribute(c, by);
    for (const char *at = seed; *at; at++)
        if (*at & 0x80) /* GrowthBook hashes UTF-16 */
            convert_refuse(c, "the seed of a percentage is not ASCII");
    add_share(s, json_null(), 1);
    if (x)
        json_array_insert_new(s->entries, 0, x);
    json_t *split =
        convert_split(c, s->buckets == 1000 ? "growthbook1" : "growthbook2", seed, "", s->entries);
    return !x ? split
              : json_pack("{s:[{s:[O, {s:[{s:[O]}, [s, s]]}]}, o, n]}", "if", "and", x, "in",
                          "type", x, "string", "number", split);
}

static json_t *forced(struct convert *c, struct values *v, const json_t *rule)
{
    json_t *name = name_of(v, json_object_get(rule, "force"));
    if (!convert_has(rule, "coverage"))
        return name;
    struct split s = begin_split(c, rule);
    add_share(&s, name, json_number_value(json_object_get(rule, "coverage")));
    return end_split(c, &s, rule, first_of(rule, "seed", NULL, c->name));
}

/* As many as there are variations, and one in all; else they are not looked at. */
static bool good_weights(struct convert *c, const json_t *weights, size_t n)
{
    double sum = 0;
    for (size_t i = 0; i < json_array_size(weights); i++) {
        const json_t *weight = json_array_get(weights, i);
        if (!json_is_number(weight) || json_number_value(weight) < 0)
            convert_refuse(c, "a weight is negative or no number");
        sum += json_number_value(weight);
    }
    return json_array_size(weights) == n && sum >= 0.99 && sum <= 1.01;
}

/* The users of a "passthrough" variation, as holdouts have, go on to the next rule. */
static json_t *experiment(struct convert *c, struct values *v, const json_t *rule)
{
    json_t *value, *variations = json_object_get(rule, "variations");
    const json_t *weights = json_object_get(rule, "weights");
    size_t i, n = json_array_size(variations);
    double coverage =
        convert_has(rule, "coverage") ? json_number_value(json_object_get(rule, "coverage")) : 1;
    coverage = coverage < 0 ? 0 : coverage > 1 ? 1 : coverage;
    if (n < 2) /* there, it does not run */
        return json_null();
    struct split s = begin_split(c, rule);
    bool weighted = good_weights(c, weights, n);
    double start = 0;
    json_array_foreach(variations, i, value)
    {
        const json_t *meta = json_array_get(json_object_get(rule, "meta"), i);
        double weight = weighted ? json_number_value(json_array_get(weights, i)) : 1.0 / (double)n;
        double covered = coverage * weight; /* rounded by itself, as there */
        if (meta)
            convert_check_fields(c, meta, "a variation", "key name passthrough:boolean");
        add_share(&s, json_null(), start);
        add_share(&s, jsonr_get_bool(meta, "passthrough") ? json_null() : name_of(v, value),
                  start + covered);
        start += weight;
    }
    return end_split(c, &s, rule, first_of(rule, "seed", "key", c->name));
}

/* ---- conditions, as MongoDB's queries ---- */

static json_t *condition_of(struct convert *c, json_t *condition);
static json_t *value_is(struct convert *c, json_t *x, json_t *value);

/* Only two numbers or two strings have an order, so a missing attribute has none. Takes test. */
static json_t *if_ordered(struct convert *c, json_t *x, const json_t *value, json_t *test)
{
    if (!json_is_string(value) && !json_is_number(value))
        convert_refuse(c, "a condition orders by a value that is no number or string");
    convert_warn(c, "its comparisons by order match neither a missing attribute nor one of another "
                    "type; older SDKs of GrowthBook convert those");
    return json_pack("{s:[o, o]}", "and",
                     convert_has_type(x, json_is_string(value) ? "string" : "number"), test);
}

static json_t *operator_of(struct convert *c, const char *op, json_t *x, json_t *value)
{
    static const char *const opposites[][2] = { { "$ne", "$eq" },
                                                { "$nin", "$in" },
                                                { "$vne", "$veq" } };
    static const char *const orders[][2] = {
        { "$lt", "<" },  { "$lte", "<=" },  { "$gt", ">" },  { "$gte", ">=" },  { "$veq", "=" },
        { "$vlt", "<" }, { "$vlte", "<=" }, { "$vgt", ">" }, { "$vgte", ">=" },
    };
    for (size_t i = 0; i < sizeof(opposites) / sizeof(opposites[0]); i++)
        if (strcmp(opposites[i][0], op) == 0)
            return convert_not(operator_of(c, opposites[i][1], x, value));
    for (size_t i = 0; i < sizeof(orders) / sizeof(orders[0]); i++)
        if (strcmp(orders[i][0], op) == 0)
            return if_ordered(c, x, value,
                              op[1] == 'v' ? json_pack("{s:[s, O, s, O]}", "version", "growthbook",
                                                       x, orders[i][1], value)
                                           : json_pack("{s:[O, O]}", orders[i][1], x, value));
    if (strcmp(op, "$not") == 0)
        return convert_not(value_is(c, x, value));
    if (strcmp(op, "$eq") == 0 && !json_is_array(value) && !json_is_object(value))
        return json_pack("{s:[O, O]}", "===", x, value);
    if (strcmp(op, "$exists") == 0 && json_is_boolean(value))
        return json_pack("{s:[O, n]}", json_is_true(value) ? "!==" : "===", x);
    /* Of an attribute that is a list one item is enough. */
    if (strcmp(op, "$in") == 0 && json_is_array(value) && convert_are_scalars(value))
        return json_pack("{s:[{s:[O]}, {s:[{s:s}, O]}]}", "some", "merge", x, "in", "var", "",
                         value);
    return convert_refuse(c, "the operator \"%s\" is not supported, or not with this value", op);
}

static json_t *value_is(struct convert *c, json_t *x, json_t *value)
{
    const char *op;
    if (!json_is_object(value))
        return operator_of(c, "$eq", x, value);
    json_t *list = json_array(), *one;
    json_object_foreach(value, op, one)
    {
        json_array_append_new(list, operator_of(c, op, x, one));
    }
    return convert_all(list);
}

/* An empty list holds, also for "$or". */
static json_t *joined(struct convert *c, const char *operation, json_t *conditions)
{
    if (!json_is_array(conditions))
        return convert_refuse(c, "\"$and\", \"$or\" and \"$nor\" need a list of conditions");
    json_t *list = json_array(), *one;
    size_t i;
    json_array_foreach(conditions, i, one)
    {
        json_array_append_new(list, condition_of(c, one));
    }
    return json_array_size(list) ? convert_any(operation, list) : convert_all(list);
}

static json_t *condition_of(struct convert *c, json_t *condition)
{
    if (!json_is_object(condition))
        return convert_refuse(c, "a condition is not a JSON object");
    json_t *list = json_array(), *value;
    const char *name;
    json_object_foreach(condition, name, value)
    {
        json_t *one, *x = NULL;
        if (strcmp(name, "$or") == 0 || strcmp(name, "$and") == 0)
            one = joined(c, name + 1, value);
        else if (strcmp(name, "$nor") == 0)
            one = convert_not(joined(c, "or", value));
        else if (strcmp(name, "$not") == 0)
            one = convert_not(condition_of(c, value));
        else
            one = value_is(c, x = value_of(c, name), value);
        json_array_append_new(list, one);
        json_decref(x);
    }
    return convert_all(list);
}

/* ---- features ---- */

static void take_feature(struct convert *c, const char *name, const json_t *f)
{
    struct values v = { json_object(), 0 };
    json_t *chain = json_array(), *rule, *first = json_object_get(f, "defaultValue");
    size_t i;
    c->name = name;
    convert_check_fields(c, f, "it",
                         "defaultValue rules:list description project valueType id metadata");
    json_t *first_name = convert_has(f, "defaultValue") ? name_of(&v, first) : json_null();
    json_array_foreach(json_object_get(f, "rules"), i, rule)
    {
        json_t *gives = NULL;
        /* A rule with "tracks" is the result of a remote evaluation for one user. */
        convert_check_fields(
            c, rule, "a rule",
            "force variations:list weights:list coverage:number condition meta:list "
            "hashAttribute:string hashVersion:integer seed:string key:string "
            "parentConditions:empty filters:empty fallbackAttribute:empty "
            "minBucketVersion:empty tracks:empty id name phase description "
            "metadata disableStickyBucketing bucketVersion");
        if (json_object_get(rule, "force"))
            gives = forced(c, &v, rule);
        else if (convert_has(rule, "variations"))
            gives = experiment(c, &v, rule);
        else
            convert_refuse(c, "a rule neither forces a value nor is an experiment");
        if (convert_has(rule, "condition"))
            gives = json_pack("{s:[o, o?, n]}", "if",
                              condition_of(c, json_object_get(rule, "condition")), gives);
        json_array_append_new(chain, gives);
    }
    json_t *out = json_pack("{s:s, s:o, s:o}", "state", "ENABLED", "variants", v.variants,
                            "defaultVariant", first_name);
    if (json_array_size(chain)) /* the first that gives anything */
        json_object_set_new(out, "targeting", json_pack("{s:O}", "??", chain));
    json_decref(chain);
    convert_description(f, out);
    convert_done(c, out);
}

void convert_growthbook(struct convert *c)
{
    const char *name;
    json_t *one;
    json_object_foreach(json_object_get(c->file, "features"), name, one)
    {
        take_feature(c, name, one);
    }
}
