/* LaunchDarkly: the form that its SDKs take ({"flags": {...}, "segments": {...}}): relay and CLI
 * exports. Contexts of kind user alone. A variation is called by its number. */
#include "cli/import/convert_int.h"
#include "cli/output.h"

enum { SHARES = 100000 };

static json_t *variant_of(struct convert *c, const json_t *number)
{
    if (!json_is_integer(number))
        return convert_refuse(c, "a rule has no variation");
    return json_sprintf("%lld", (long long)json_integer_value(number));
}

static bool of_users(const json_t *v, const char *member)
{
    const char *kind = jsonr_get_string(v, member);
    return !*kind || strcmp(kind, "user") == 0;
}

static json_t *attribute_of(struct convert *c, const json_t *part, const char *name);

/* JSONLogic has no type tests, but only a value of the target type survives a conversion. These
 * functions take the reference to v. The test for a number throws for some other types. */
static json_t *is_string(json_t *v)
{
    return json_pack("{s:[{s:[O]}, o]}", "===", "cat", v, v);
}

static json_t *is_integer(json_t *v)
{
    return json_pack("{s:[{s:[{s:[O]}, O]}, {s:[{s:[o, i]}, i]}]}", "and", "===", "+", v, v,
                     "===", "%", v, 1, 0);
}

static json_t *split(struct convert *c, const json_t *flag, const json_t *rollout)
{
    json_t *entries = json_array(), *one, *shares = json_object_get(rollout, "variations");
    const char *by = jsonr_get_string(rollout, "bucketBy");
    const json_t *seed = json_object_get(rollout, "seed");
    size_t i, n = json_array_size(shares), first = 0;
    json_int_t sum = 0;
    char digits[32];
    snprintf(digits, sizeof(digits), "%lld", (long long)json_integer_value(seed));
    if (!of_users(rollout, "contextKind"))
        convert_refuse(c, "it splits contexts that are not users");
    if (json_is_integer(seed))
        convert_pin(c, "launchdarkly", digits, "");
    else
        convert_pin(c, "launchdarkly", jsonr_get_string(flag, "key"),
                    jsonr_get_string(flag, "salt"));
    convert_only(c, rollout, "a rollout", "variations bucketBy seed contextKind kind");
    /* There, experiments do not look at bucketBy. */
    bool by_key = !*by || strcmp(by, "key") == 0 ||
                  strcmp(jsonr_get_string(rollout, "kind"), "experiment") == 0;
    if (!by_key)
        json_array_append_new(entries, attribute_of(c, rollout, by));
    json_array_foreach(shares, i, one)
    {
        json_int_t weight = jsonr_get_integer(one, "weight");
        first = sum > 0 ? first : i;
        sum += weight;
        if (i + 1 == n && sum < SHARES)
            weight += SHARES - sum; /* the last one gets what is left */
        json_t *name = variant_of(c, json_object_get(one, "variation"));
        json_array_append_new(entries, json_pack("[o?, I]", name, weight));
    }
    if (n == 0)
        convert_refuse(c, "a rollout has no variations");
    json_t *fractional = json_pack("{s:o}", "fractional", entries);
    if (by_key || n == 0)
        return fractional;
    /* Without a string or an integer, the bucket is 0: the first share that is not empty. */
    json_t *fallback = variant_of(c, json_object_get(json_array_get(shares, first), "variation"));
    return json_pack("{s:[{s:[{s:[o, o]}, b]}, o, o?]}", "if", "try", "or",
                     is_string(attribute_of(c, rollout, by)),
                     is_integer(attribute_of(c, rollout, by)), 0, fractional, fallback);
}

static json_t *served(struct convert *c, const json_t *flag, const json_t *v)
{
    if (convert_has(v, "rollout"))
        return split(c, flag, json_object_get(v, "rollout"));
    return variant_of(c, json_object_get(v, "variation"));
}

/* ---- clauses ---- */

static json_t *compare(struct convert *c, const char *op, const json_t *value)
{
    static const struct {
        const char *theirs, *ours, *how; /* how: of versions */
    } ops[] = {
        { "in", "===", NULL },
        { "startsWith", "starts_with", NULL },
        { "endsWith", "ends_with", NULL },
        { "lessThan", "<", NULL },
        { "lessThanOrEqual", "<=", NULL },
        { "greaterThan", ">", NULL },
        { "greaterThanOrEqual", ">=", NULL },
        { "semVerEqual", NULL, "=" },
        { "semVerLessThan", NULL, "<" },
        { "semVerGreaterThan", NULL, ">" },
    };
    json_t *one = (json_t *)(uintptr_t)value;
    if (strcmp(op, "contains") == 0) /* "in" would also search lists, and convert numbers. */
        return json_is_string(one)
                   ? json_pack("{s:[o, {s:[O, {s:s}]}]}", "and",
                               is_string(json_pack("{s:s}", "var", "")), "in", one, "var", "")
                   : json_false();
    for (size_t i = 0; i < sizeof(ops) / sizeof(ops[0]); i++) {
        if (strcmp(ops[i].theirs, op) != 0)
            continue;
        if (ops[i].how)
            return json_pack("{s:[s, {s:s}, s, O]}", "version", "launchdarkly", "var", "",
                             ops[i].how, one);
        bool number = ops[i].ours[0] == '<' || ops[i].ours[0] == '>';
        if (number && !json_is_number(one))
            return json_false();
        json_t *is = json_pack("{s:[{s:s}, O]}", ops[i].ours, "var", "", one);
        if (number) /* a text with digits is none */
            is = json_pack("{s:[{s:[{s:[{s:s}]}, {s:s}]}, o]}", "and", "===", "+", "var", "", "var",
                           "", is);
        /* What cannot be compared does not match. */
        return json_pack("{s:[o, b]}", "try", is, 0);
    }
    return convert_refuse(c, "the operation \"%s\" is not supported", op);
}

static json_t *segments(struct convert *c, const json_t *clause)
{
    json_t *list = json_array(), *name;
    size_t i;
    json_array_foreach(json_object_get(clause, "values"), i, name)
    {
        const char *text = json_string_value(name);
        if (text && !json_object_get(json_object_get(c->file, "segments"), text)) {
            json_array_append_new(list, json_false());
            continue;
        }
        if (!text || !json_object_get(c->shared, text))
            convert_refuse(c, "the segment \"%s\" could not be converted", text ? text : "?");
        json_array_append_new(list, json_pack("{s:O}", "$ref", name));
    }
    return convert_any("or", list);
}

/* "/address/city", with ~1 for a slash and ~0 for a tilde. */
static json_t *path_of(struct convert *c, const char *reference)
{
    json_t *names = json_array();
    char *name = mem_alloc(&cli_heap, strlen(reference) + 1);
    for (const char *at = reference; *at == '/';) {
        size_t n = 0;
        bool digits = true, wrong = false;
        for (at++; *at && *at != '/'; at++) {
            char letter = *at;
            if (letter == '~') {
                at++;
                wrong = wrong || (*at != '0' && *at != '1');
                letter = *at == '1' ? '/' : '~';
                at -= !*at;
            }
            digits = digits && letter >= '0' && letter <= '9';
            name[n++] = letter;
        }
        if (!n || wrong)
            convert_refuse(c, "it uses \"%s\", which is not a valid attribute reference",
                           reference);
        else if (digits && json_array_size(names))
            convert_refuse(c, "it uses \"%s\", whose numeric part would be read as a list index",
                           reference);
        json_array_append_new(names, json_stringn(name, n));
    }
    mem_free(&cli_heap, name, strlen(reference) + 1);
    /* A wrong escape can leave a name that is not UTF-8, which the list lacks. */
    const char *first = json_array_size(names) ? json_string_value(json_array_get(names, 0)) : "";
    convert_check_attribute(c, first);
    if (json_array_size(names) != 1 || strcmp(first, "key") != 0)
        return json_pack("{s:o}", "val", names);
    json_decref(names);
    return convert_var("key", "key");
}

/* Returns a rule for the attribute's value, which is null if the context lacks it. */
static json_t *attribute_of(struct convert *c, const json_t *part, const char *name)
{
    if (!*name)
        convert_refuse(c, "a clause has no attribute");
    convert_check_attribute(c, name);
    if (strcmp(name, "kind") == 0) /* of the context: all are users here */
        return json_string("user");
    json_t *value = convert_has(part, "contextKind") && name[0] == '/' ? path_of(c, name)
                                                                       : convert_var(name, "key");
    return strcmp(name, "anonymous") == 0 ? json_pack("{s:[o, b]}", "??", value, 0) : value;
}

/* A list matches if one of its items does. A missing attribute never matches, negated or not, but
 * an empty list matches a negated clause (go-server-sdk-evaluation, evaluator_clause.go). */
static json_t *clause_of(struct convert *c, const json_t *clause)
{
    const char *attribute = jsonr_get_string(clause, "attribute"),
               *op = jsonr_get_string(clause, "op");
    bool negate = jsonr_get_bool(clause, "negate");
    json_t *list = json_array(), *value;
    size_t i;
    convert_only(c, clause, "a clause", "contextKind attribute op values negate");
    if (!of_users(clause, "contextKind") && strcmp(attribute, "kind") != 0)
        convert_refuse(c, "a clause targets contexts that are not users");
    if (strcmp(op, "segmentMatch") == 0) {
        json_decref(list);
        json_t *any = segments(c, clause);
        return negate ? json_pack("{s:[o]}", "!", any) : any;
    }
    json_array_foreach(json_object_get(clause, "values"), i, value)
    {
        json_array_append_new(list, compare(c, op, value));
    }
    json_t *items = json_pack("{s:[{s:[o]}, {s:[{s:s}, n]}]}", "filter", "merge",
                              attribute_of(c, clause, attribute), "!==", "var", "");
    json_t *some = json_pack("{s:[o, o]}", "some", items, convert_any("or", list));
    if (!negate)
        return some;
    return json_pack("{s:[{s:[o, n]}, {s:[o]}]}", "and", "!==", attribute_of(c, clause, attribute),
                     "!", some);
}

static json_t *clauses_of(struct convert *c, const json_t *rule)
{
    json_t *list = json_array(), *one;
    size_t i;
    json_array_foreach(json_object_get(rule, "clauses"), i, one)
    {
        json_array_append_new(list, clause_of(c, one));
    }
    return json_array_size(list) ? convert_any("and", list) : (json_decref(list), json_true());
}

static json_t *is_one_of(json_t *list)
{
    json_t *own = list ? json_incref(list) : json_array();
    return json_pack("{s:[{s:s}, o]}", "in", "var", "targetingKey", own);
}

static void take_segment(struct convert *c, const char *name, const json_t *s)
{
    json_t *list = json_array(), *rule;
    size_t i;
    c->name = name;
    convert_only(c, s, "it",
                 "key version salt included excluded includedContexts excludedContexts rules "
                 "unbounded generation");
    if (jsonr_get_bool(s, "unbounded") || json_array_size(json_object_get(s, "includedContexts")) ||
        json_array_size(json_object_get(s, "excludedContexts")))
        convert_refuse(c, "it is stored externally, or targets contexts that are not users");
    json_array_foreach(json_object_get(s, "rules"), i, rule)
    {
        if (convert_has(rule, "weight"))
            convert_refuse(c, "a segment's rule has a percentage");
        json_array_append_new(list, clauses_of(c, rule));
    }
    json_t *rules = json_array_size(list) ? convert_any("or", list) : (json_decref(list), NULL);
    json_t *made = json_pack(
        "{s:[o, {s:[{s:[o]}, o]}]}", "or", is_one_of(json_object_get(s, "included")), "and", "!",
        is_one_of(json_object_get(s, "excluded")), rules ? rules : json_false());
    if (!c->refused)
        json_object_set(c->shared, name, made);
    json_decref(made);
    c->left_out += c->refused;
    c->refused = false;
}

/* ---- flags ---- */

static void needs_of(struct convert *c, const json_t *flag, json_t *out)
{
    json_t *list = json_array(), *one;
    size_t i;
    json_array_foreach(json_object_get(flag, "prerequisites"), i, one)
    {
        const char *key = jsonr_get_string(one, "key");
        const json_t *other = json_object_get(json_object_get(c->file, "flags"), key);
        const json_t *wanted = json_object_get(one, "variation");
        if (!jsonr_get_bool(other, "on") &&
            json_equal(json_object_get(other, "offVariation"), wanted))
            convert_refuse(
                c, "its prerequisite %s is off, but its off variation is the required one", key);
        json_array_append_new(
            list, json_pack("{s:s, s:o?}", "flag", key, "variant", variant_of(c, wanted)));
    }
    if (json_array_size(list))
        json_object_set(out, "prerequisites", list);
    json_decref(list);
}

static json_t *targeting_of(struct convert *c, const json_t *flag)
{
    static const char *const lists[] = { "targets", "contextTargets" };
    json_t *chain = json_array(), *one;
    size_t i;
    for (int k = 0; k < 2; k++)
        json_array_foreach(json_object_get(flag, lists[k]), i, one)
        {
            json_t *values = json_object_get(one, "values");
            if (!json_array_size(values))
                continue; /* the same stands in targets */
            if (!of_users(one, "contextKind"))
                convert_refuse(c, "it targets contexts that are not users");
            json_array_append_new(chain, is_one_of(values));
            json_array_append_new(chain, variant_of(c, json_object_get(one, "variation")));
        }
    json_array_foreach(json_object_get(flag, "rules"), i, one)
    {
        convert_only(c, one, "a rule", "id clauses variation rollout trackEvents");
        json_array_append_new(chain, clauses_of(c, one));
        json_array_append_new(chain, served(c, flag, one));
    }
    /* One that is off may say nothing of who would get what. */
    if (convert_has(flag, "fallthrough") || jsonr_get_bool(flag, "on"))
        json_array_append_new(chain, served(c, flag, json_object_get(flag, "fallthrough")));
    else
        json_array_append_new(chain, json_null());
    return json_pack("{s:o}", "if", chain);
}

static void take_flag(struct convert *c, const char *name, const json_t *flag)
{
    json_t *out = json_object(), *variants = json_object(), *value;
    size_t i;
    c->name = name;
    convert_only(c, flag, "it",
                 "key version salt sel on prerequisites targets contextTargets rules fallthrough "
                 "offVariation variations clientSide clientSideAvailability trackEvents "
                 "trackEventsFallthrough debugEventsUntilDate samplingRatio excludeFromSummaries");
    json_array_foreach(json_object_get(flag, "variations"), i, value)
    {
        char number[24];
        snprintf(number, sizeof(number), "%zu", i);
        json_object_set(variants, number, value);
    }
    json_object_set_new(out, "state", json_string("ENABLED"));
    json_object_set_new(out, "variants", variants);
    json_object_set_new(out, "defaultVariant",
                        convert_has(flag, "offVariation")
                            ? variant_of(c, json_object_get(flag, "offVariation"))
                            : json_null());
    needs_of(c, flag, out);
    json_object_set_new(out, "targeting", targeting_of(c, flag));
    if (!jsonr_get_bool(flag, "on"))
        json_object_set_new(out, "kill", json_true());
    convert_done(c, out);
}

void convert_launchdarkly(struct convert *c)
{
    const char *name;
    json_t *one;
    json_object_foreach(json_object_get(c->file, "segments"), name, one)
    {
        take_segment(c, name, one);
    }
    json_object_foreach(json_object_get(c->file, "flags"), name, one)
    {
        take_flag(c, name, one);
    }
}
