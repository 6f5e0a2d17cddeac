/* LaunchDarkly: the form that its SDKs take ({"flags": {...}, "segments": {...}}): relay and CLI
 * exports. A variation is called by its number.
 *
 * Contexts have the shape that LaunchDarkly's OpenFeature providers take. The attribute "kind" is
 * "user" if it is absent. If it is "multi", each kind is an object with its own attributes. Where
 * LaunchDarkly's SDKs disagree, this follows go-server-sdk-evaluation. */
#include "cli/import/convert_int.h"
#include "cli/output.h"
#include "core/flag/flag.h"

enum { SHARES = 100000, SEGMENT_DEPTH_MAX = 32 };

static json_t *variant_of(struct convert *c, const json_t *number)
{
    if (!json_is_integer(number))
        return convert_refuse(c, "a rule has no variation");
    return json_sprintf("%lld", (long long)json_integer_value(number));
}

/* ---- contexts ---- */

static const char *kind_of(const json_t *part, const char *member)
{
    const char *kind = jsonr_get_string(part, member);
    return *kind ? kind : "user";
}

static json_t *is_multi(void)
{
    return json_pack("{s:[{s:s}, s]}", "===", "var", "kind", "multi");
}

static json_t *single_kind(void)
{
    return json_pack("{s:[{s:s}, s]}", "or", "var", "kind", "user");
}

/* Returns the value at a path of names, inside the object `kind` unless that is NULL. */
static json_t *lookup(const char *kind, const json_t *names)
{
    json_t *all = kind ? json_pack("[s]", kind) : json_array(), *name;
    bool plain = true;
    struct buf path;
    size_t i;
    json_array_extend(all, (json_t *)(uintptr_t)names);
    buf_open(&path, &cli_heap);
    json_array_foreach(all, i, name)
    {
        plain = plain && !strchr(json_string_value(name), '.');
        buf_format(&path, "%s%s", i ? "." : "", json_string_value(name));
    }
    json_t *out =
        plain ? json_pack("{s:s%}", "var", path.len ? (const char *)path.data : "", path.len)
              : json_pack("{s:O}", "val", all);
    buf_close(&path);
    json_decref(all);
    return out;
}

/* Chooses by the shape of the context, and gives null if it lacks the kind. Takes both rules. */
static json_t *by_shape(const char *kind, json_t *if_multi, json_t *if_single)
{
    return json_pack("{s:[o, o, {s:[o, s]}, o, n]}", "if", is_multi(), if_multi,
                     "===", single_kind(), kind, if_single);
}

static json_t *has_kind(const char *kind)
{
    if (!*kind || strcmp(kind, "kind") == 0)
        return json_false();
    return by_shape(kind, json_pack("{s:[o]}", "!!", lookup(kind, NULL)), json_true());
}

static json_t *key_inside(const char *kind)
{
    json_t *first = json_pack("[s]", "targetingKey"), *second = json_pack("[s]", "key");
    json_t *out = json_pack("{s:[o, o]}", "or", lookup(kind, first), lookup(kind, second));
    json_decref(first);
    json_decref(second);
    return out;
}

static json_t *key_of(const char *kind)
{
    return by_shape(kind, key_inside(kind), key_inside(NULL));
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
    return names;
}

/* An attribute is a reference only in data that names a kind, in the member `kind_member`. */
static json_t *names_of(struct convert *c, const json_t *part, const char *kind_member,
                        const char *attribute)
{
    if (!*attribute)
        convert_refuse(c, "a clause has no attribute");
    json_t *names = *jsonr_get_string(part, kind_member) && attribute[0] == '/'
                        ? path_of(c, attribute)
                        : json_pack("[s]", attribute);
    /* A wrong escape can leave a name that is not UTF-8, which the list lacks. */
    if (json_array_size(names))
        convert_check_attribute(c, json_string_value(json_array_get(names, 0)));
    return names;
}

static bool is_named(const json_t *names, const char *name)
{
    return json_array_size(names) == 1 &&
           strcmp(json_string_value(json_array_get(names, 0)), name) == 0;
}

/* Returns a rule for the attribute's value, which is null if the context lacks it. */
static json_t *attribute_of(const char *kind, const json_t *names)
{
    if (is_named(names, "key"))
        return key_of(kind);
    if (is_named(names, "kind"))
        return json_pack("{s:[o, s, n]}", "if", has_kind(kind), kind);
    json_t *value = by_shape(kind, lookup(kind, names), lookup(NULL, names));
    if (!is_named(names, "anonymous"))
        return value;
    return json_pack("{s:[o, {s:[o, b]}, n]}", "if", has_kind(kind), "===", value, 1);
}

/* ---- percentages ---- */

/* Returns the value that a rollout or a segment's rule hashes. *usable gets the test of whether it
 * can be hashed, which only a string or an integer can. Otherwise the bucket is 0. */
static json_t *bucket_value(struct convert *c, const json_t *part, const char *kind_member,
                            json_t **usable)
{
    const char *by = jsonr_get_string(part, "bucketBy");
    if (!*by || strcmp(jsonr_get_string(part, "kind"), "experiment") == 0)
        by = "key";
    json_t *names = names_of(c, part, kind_member, by);
    json_t *x = attribute_of(kind_of(part, kind_member), names);
    *usable = is_named(names, "key")
                  ? json_incref(x)
                  : json_pack("{s:[o, {s:[o, {s:[{s:[O, i]}, i]}]}]}", "or",
                              convert_has_type(x, "string"), "and", convert_has_type(x, "number"),
                              "===", "%", x, 1, 0);
    json_decref(names);
    return x;
}

/* The hash "launchdarkly" omits an empty salt with its dot, but only a seed does so there. */
static json_t *seed_of(struct convert *c, const json_t *owner)
{
    if (!*jsonr_get_string(owner, "key") || !convert_has(owner, "salt"))
        convert_refuse(c, "it has a percentage, but no \"key\" or \"salt\" in the file");
    return json_sprintf("%s%s", jsonr_get_string(owner, "key"),
                        *jsonr_get_string(owner, "salt") ? "" : ".");
}

static json_t *split(struct convert *c, const json_t *flag, const json_t *rollout)
{
    json_t *one, *usable, *shares = json_object_get(rollout, "variations");
    size_t i, n = json_array_size(shares), first = 0;
    json_int_t sum = 0;
    const char *kind = jsonr_get_string(rollout, "kind");
    convert_check_fields(c, rollout, "a rollout",
                         "variations:list! bucketBy:string seed:integer contextKind:string "
                         "kind:string");
    if (*kind && strcmp(kind, "rollout") != 0 && strcmp(kind, "experiment") != 0)
        return convert_refuse(c, "a rollout of the kind \"%s\" is not supported", kind);
    if (n == 0)
        return convert_refuse(c, "a rollout has no variations");
    json_t *entries = json_pack("[o]", bucket_value(c, rollout, "contextKind", &usable));
    json_array_foreach(shares, i, one)
    {
        json_int_t weight = jsonr_get_integer(one, "weight");
        convert_check_fields(c, one, "a share of a rollout",
                             "variation! weight:integer! untracked");
        if (weight < 0)
            convert_refuse(c, "a rollout has a negative weight");
        if (i + 1 == n || weight < 0 || weight > SHARES - sum)
            weight = SHARES - sum; /* the last one gets what is left */
        first = sum > 0 ? first : i;
        sum += weight;
        json_t *name = variant_of(c, json_object_get(one, "variation"));
        json_array_append_new(entries, json_pack("[o?, I]", name, weight));
    }
    bool seeded = json_is_integer(json_object_get(rollout, "seed"));
    json_t *seed =
        seeded ? json_sprintf("%lld", jsonr_get_integer(rollout, "seed")) : seed_of(c, flag);
    json_t *hashed = convert_split(c, "launchdarkly", json_string_value(seed),
                                   seeded ? "" : jsonr_get_string(flag, "salt"), entries);
    json_decref(seed);
    /* Bucket 0 is in the first share that is not empty. A context without any key is invalid, and
     * must not get that share. */
    return json_pack("{s:[o, o, {s:[o, o]}, o?, n]}", "if", usable, hashed, "or", is_multi(),
                     key_inside(NULL),
                     variant_of(c, json_object_get(json_array_get(shares, first), "variation")));
}

static json_t *served(struct convert *c, const json_t *flag, const json_t *v)
{
    if (convert_has(v, "rollout") && !convert_has(v, "variation"))
        return split(c, flag, json_object_get(v, "rollout"));
    return variant_of(c, json_object_get(v, "variation"));
}

/* A context that lacks the kind is not in the percentage of a segment's rule. */
static json_t *segment_share(struct convert *c, const json_t *segment, const json_t *rule)
{
    json_int_t weight = jsonr_get_integer(rule, "weight");
    if (weight <= 0)
        return json_false();
    weight = weight < SHARES ? weight : SHARES;
    json_t *usable, *x = bucket_value(c, rule, "rolloutContextKind", &usable);
    json_t *seed = seed_of(c, segment);
    json_t *hashed = convert_named_split(
        "launchdarkly", json_string_value(seed), jsonr_get_string(segment, "salt"),
        json_pack("[o, [b, I], [b, I]]", x, 1, weight, 0, SHARES - weight));
    json_decref(seed);
    return json_pack("{s:[o, o, {s:[o]}]}", "if", usable, hashed, "!!",
                     key_of(kind_of(rule, "rolloutContextKind")));
}

/* ---- clauses ---- */

/* Each of these compares x with one value of a clause. NULL means that it never matches. */
typedef json_t *comparison(struct convert *c, json_t *x, const char *how, json_t *value);

static json_t *compare_edge(struct convert *c, json_t *x, const char *how, json_t *value)
{
    (void)c;
    return json_is_string(value) ? json_pack("{s:[O, O]}", how, x, value) : NULL;
}

static json_t *compare_part(struct convert *c, json_t *x, const char *how, json_t *value)
{
    (void)c;
    /* Only a string equals its own text. flagd's in-process providers lack the operator "type". */
    return json_is_string(value) ? json_pack("{s:[{s:[{s:[O]}, O]}, {s:[O, O]}]}", "and",
                                             "===", "cat", x, x, how, value, x)
                                 : NULL;
}

static json_t *compare_number(struct convert *c, json_t *x, const char *how, json_t *value)
{
    (void)c;
    return json_is_number(value) ? json_pack("{s:[o, {s:[O, O]}]}", "and",
                                             convert_has_type(x, "number"), how, x, value)
                                 : NULL;
}

static json_t *compare_version(struct convert *c, json_t *x, const char *how, json_t *value)
{
    (void)c;
    return json_is_string(value)
               ? json_pack("{s:[s, O, s, O]}", "version", "launchdarkly", x, how, value)
               : NULL;
}

static json_t *compare_time(struct convert *c, json_t *x, const char *how, json_t *value)
{
    const char *text = json_string_value(value);
    int64_t ms;
    if (json_is_number(value))
        return convert_compare_time(x, how, json_incref(value));
    if (text && flag_rule_time_read(span_text(text), &ms))
        return convert_compare_time(x, how, json_integer(ms));
    if (text)
        convert_warn(c, "the time \"%s\" is not written as in RFC 3339, and matches nothing", text);
    return NULL;
}

/* Some of LaunchDarkly's SDKs accept more than RE2 does, so what it rejects is not converted. */
static json_t *compare_pattern(struct convert *c, json_t *x, const char *how, json_t *value)
{
    const char *text = json_string_value(value);
    json_t *pattern = text ? convert_pattern(c, text, false) : NULL;
    if (text && !pattern)
        convert_refuse(c, "the pattern \"%s\" is not valid in RE2's syntax", text);
    return pattern ? json_pack("{s:[O, o]}", how, x, pattern) : NULL;
}

static const struct {
    const char *name, *how;
    comparison *compare;
} operations[] = {
    { "startsWith", "starts_with", compare_edge },
    { "endsWith", "ends_with", compare_edge },
    { "contains", "in", compare_part },
    { "matches", "matches", compare_pattern },
    { "lessThan", "<", compare_number },
    { "lessThanOrEqual", "<=", compare_number },
    { "greaterThan", ">", compare_number },
    { "greaterThanOrEqual", ">=", compare_number },
    { "before", "<", compare_time },
    { "after", ">", compare_time },
    { "semVerEqual", "=", compare_version },
    { "semVerLessThan", "<", compare_version },
    { "semVerGreaterThan", ">", compare_version },
};

/* Returns the test of whether one item of an attribute matches a value of the clause. */
static json_t *item_test(struct convert *c, const json_t *clause)
{
    const char *name = jsonr_get_string(clause, "op");
    size_t op = 0, count = sizeof(operations) / sizeof(operations[0]), i;
    bool in = strcmp(name, "in") == 0;
    while (op < count && strcmp(operations[op].name, name) != 0)
        op++;
    if (op == count && !in)
        return convert_refuse(c, "the operation \"%s\" is not supported", name);
    json_t *x = json_pack("{s:s}", "var", ""), *list = json_array(), *value;
    json_array_foreach(json_object_get(clause, "values"), i, value)
    {
        if (!in)
            json_array_append_new(list, operations[op].compare(c, x, operations[op].how, value));
        else if (json_is_string(value) || json_is_number(value) || json_is_boolean(value))
            json_array_append(list, value);
    }
    if (in)
        return json_pack("{s:[o, o]}", "in", x, list);
    json_decref(x);
    return convert_either(list);
}

/* A multi-kind context matches if one of its kinds does. A rule cannot list them. */
static json_t *kind_test(struct convert *c, const json_t *clause)
{
    if (strcmp(jsonr_get_string(clause, "op"), "in") != 0) {
        convert_warn(c,
                     "in a context of several kinds, its clause on \"kind\" tests only \"user\"");
        return json_pack("{s:[{s:[o, {s:[o, [s], []]}, [o]]}, o?]}", "some", "if", is_multi(), "if",
                         has_kind("user"), "user", single_kind(), item_test(c, clause));
    }
    json_t *list = json_array(), *value;
    size_t i;
    json_array_foreach(json_object_get(clause, "values"), i, value)
    {
        if (json_is_string(value))
            json_array_append_new(list, has_kind(json_string_value(value)));
    }
    return convert_either(list);
}

static json_t *segments(struct convert *c, const json_t *clause)
{
    json_t *list = json_array(), *name;
    size_t i;
    json_array_foreach(json_object_get(clause, "values"), i, name)
    {
        const char *text = json_string_value(name);
        if (!text || !json_object_get(json_object_get(c->file, "segments"), text))
            convert_refuse(c, "the file does not define its segment %s", text ? text : "?");
        else if (!json_object_get(c->shared, text))
            convert_refuse(c, "the segment \"%s\" could not be converted", text);
        json_array_append_new(list, json_pack("{s:O}", "$ref", name));
    }
    return convert_either(list);
}

static json_t *negated_if(bool negate, json_t *test)
{
    return negate ? json_pack("{s:[o]}", "!", test) : test;
}

/* A list matches if one of its items does. A missing attribute never matches, negated or not, but
 * an empty list matches a negated clause (go-server-sdk-evaluation, evaluator_clause.go). */
static json_t *clause_of(struct convert *c, const json_t *clause)
{
    bool negate = jsonr_get_bool(clause, "negate");
    convert_check_fields(c, clause, "a clause",
                         "contextKind:string attribute:string op:string! values:list! "
                         "negate:boolean");
    if (strcmp(jsonr_get_string(clause, "op"), "segmentMatch") == 0)
        return negated_if(negate, segments(c, clause));
    json_t *names = names_of(c, clause, "contextKind", jsonr_get_string(clause, "attribute"));
    json_t *x =
        is_named(names, "kind") ? NULL : attribute_of(kind_of(clause, "contextKind"), names);
    json_decref(names);
    if (!x)
        return negated_if(negate, kind_test(c, clause));
    json_t *some = json_pack("{s:[{s:[o]}, o?]}", "some", "merge", x, item_test(c, clause));
    return negate ? convert_unless_null(json_incref(x), negated_if(true, some)) : some;
}

static json_t *clauses_of(struct convert *c, const json_t *rule)
{
    json_t *list = json_array(), *one;
    size_t i;
    json_array_foreach(json_object_get(rule, "clauses"), i, one)
    {
        json_array_append_new(list, clause_of(c, one));
    }
    return convert_all(list);
}

static json_t *is_one_of(const char *kind, json_t *keys)
{
    return json_array_size(keys) ? json_pack("{s:[o, O]}", "in", key_of(kind), keys) : NULL;
}

/* ---- segments ---- */

static json_t *is_listed(struct convert *c, const json_t *segment, const char *users,
                         const char *others)
{
    json_t *list = json_array(), *one;
    size_t i;
    json_array_append_new(list, is_one_of("user", json_object_get(segment, users)));
    json_array_foreach(json_object_get(segment, others), i, one)
    {
        convert_check_fields(c, one, "a list of contexts", "contextKind:string values:list!");
        json_array_append_new(
            list, is_one_of(kind_of(one, "contextKind"), json_object_get(one, "values")));
    }
    return convert_either(list);
}

static void convert_segment(struct convert *c, const char *name, const json_t *s)
{
    json_t *list = json_array(), *rule;
    size_t i;
    c->name = name;
    convert_check_fields(c, s, "it",
                         "key:string salt:string included:list excluded:list includedContexts:list "
                         "excludedContexts:list rules:list unbounded:boolean deleted:empty "
                         "unboundedContextKind version generation description");
    if (jsonr_get_bool(s, "unbounded"))
        convert_refuse(c, "it is a big segment, whose members are not in the file");
    if (!convert_has(s, "included") && !convert_has(s, "includedContexts") &&
        !convert_has(s, "rules"))
        convert_refuse(c, "the file has neither members nor rules for this segment");
    json_array_foreach(json_object_get(s, "rules"), i, rule)
    {
        convert_check_fields(c, rule, "a rule",
                             "clauses:list! weight:integer bucketBy:string "
                             "rolloutContextKind:string id description");
        json_t *test = clauses_of(c, rule);
        if (convert_has(rule, "weight"))
            test = json_pack("{s:[o, o]}", "and", test, segment_share(c, s, rule));
        json_array_append_new(list, test);
    }
    json_t *made = json_pack("{s:[o, {s:[{s:[o]}, o]}]}", "or",
                             is_listed(c, s, "included", "includedContexts"), "and", "!",
                             is_listed(c, s, "excluded", "excludedContexts"), convert_either(list));
    if (!c->refused)
        json_object_set(c->shared, name, made);
    json_decref(made);
    convert_print_warnings(c);
    c->left_out += c->refused;
    c->refused = false;
}

/* Converts a segment after those that it uses. In a cycle, one of them is found to be missing. */
static void take_segment(struct convert *c, const char *name, json_t *seen, int depth)
{
    const json_t *s = json_object_get(json_object_get(c->file, "segments"), name);
    json_t *rule, *clause, *other;
    size_t i, k, n;
    if (!s || json_object_get(seen, name) || depth > SEGMENT_DEPTH_MAX)
        return;
    json_object_set_new(seen, name, json_true());
    json_array_foreach(json_object_get(s, "rules"), i, rule)
    {
        json_array_foreach(json_object_get(rule, "clauses"), k, clause)
        {
            if (strcmp(jsonr_get_string(clause, "op"), "segmentMatch") == 0)
                json_array_foreach(json_object_get(clause, "values"), n, other)
                {
                    take_segment(c, json_string_value(other), seen, depth + 1);
                }
        }
    }
    convert_segment(c, name, s);
}

/* ---- flags ---- */

/* Returns the length of the longest chain of prerequisites, or more than FLAG_CHAIN_MAX if it is
 * too long or has a cycle. `lengths` remembers the results by name. */
static json_int_t chain_length(const json_t *flags, const char *name, json_t *lengths, int depth)
{
    enum { TOO_LONG = FLAG_CHAIN_MAX + 1, DEPTH_MAX = 1000 };
    json_t *known = json_object_get(lengths, name), *one;
    json_int_t longest = 0;
    size_t i;
    if (known || depth > DEPTH_MAX)
        return known ? json_integer_value(known) : TOO_LONG;
    json_object_set_new(lengths, name, json_integer(TOO_LONG));
    json_array_foreach(json_object_get(json_object_get(flags, name), "prerequisites"), i, one)
    {
        json_int_t n = 1 + chain_length(flags, jsonr_get_string(one, "key"), lengths, depth + 1);
        longest = n > longest ? n : longest;
    }
    json_object_set_new(lengths, name, json_integer(longest));
    return longest;
}

static void needs_of(struct convert *c, const json_t *flag, json_t *out)
{
    json_t *list = json_array(), *one;
    size_t i;
    json_array_foreach(json_object_get(flag, "prerequisites"), i, one)
    {
        const char *key = jsonr_get_string(one, "key");
        const json_t *other = json_object_get(json_object_get(c->file, "flags"), key);
        const json_t *wanted = json_object_get(one, "variation");
        convert_check_fields(c, one, "a prerequisite", "key:string! variation!");
        if (!other)
            convert_refuse(c, "it needs %s, which is not in the file", key);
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

static void add_target(struct convert *c, const json_t *target, json_t *chain)
{
    convert_check_fields(c, target, "a target", "contextKind:string values:list variation!");
    json_t *test = is_one_of(kind_of(target, "contextKind"), json_object_get(target, "values"));
    if (!test)
        return;
    json_array_append_new(chain, test);
    json_array_append_new(chain, variant_of(c, json_object_get(target, "variation")));
}

/* contextTargets gives the order, and an entry for users without values refers to "targets". */
static void add_targets(struct convert *c, const json_t *flag, json_t *chain)
{
    json_t *users = json_object_get(flag, "targets"), *one, *user;
    json_t *ordered = json_object_get(flag, "contextTargets");
    size_t i, k;
    json_array_foreach(json_array_size(ordered) ? ordered : users, i, one)
    {
        add_target(c, one, chain);
        if (!json_array_size(ordered) || json_array_size(json_object_get(one, "values")) ||
            strcmp(kind_of(one, "contextKind"), "user") != 0)
            continue;
        json_array_foreach(users, k, user)
        {
            if (json_equal(json_object_get(user, "variation"), json_object_get(one, "variation")))
                add_target(c, user, chain);
        }
    }
}

static json_t *targeting_of(struct convert *c, const json_t *flag)
{
    json_t *chain = json_array(), *one;
    size_t i;
    add_targets(c, flag, chain);
    json_array_foreach(json_object_get(flag, "rules"), i, one)
    {
        convert_check_fields(c, one, "a rule",
                             "clauses:list! variation rollout id trackEvents description");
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
    convert_check_fields(c, flag, "it",
                         "key:string salt:string on:boolean! variations:list! offVariation:integer "
                         "prerequisites:list targets:list contextTargets:list rules:list "
                         "fallthrough:object deleted:empty version sel clientSide "
                         "clientSideAvailability trackEvents trackEventsFallthrough "
                         "debugEventsUntilDate samplingRatio excludeFromSummaries migration "
                         "description");
    if (convert_has(flag, "migration")) /* The ratio affects only LaunchDarkly's metrics. */
        convert_check_fields(c, json_object_get(flag, "migration"), "its migration", "checkRatio");
    if (convert_has(flag, "fallthrough"))
        convert_check_fields(c, json_object_get(flag, "fallthrough"), "its fallthrough",
                             "variation rollout");
    json_array_foreach(json_object_get(flag, "variations"), i, value)
    {
        char number[24];
        snprintf(number, sizeof(number), "%zu", i);
        json_object_set(variants, number, value);
    }
    json_t *off = json_object_get(flag, "offVariation");
    off = json_is_integer(off) ? variant_of(c, off) : NULL;
    json_object_set_new(out, "variants", variants);
    json_object_set_new(out, "defaultVariant", json_null());
    convert_switch(out, off, jsonr_get_bool(flag, "on"));
    json_decref(off);
    needs_of(c, flag, out);
    json_object_set_new(out, "targeting", targeting_of(c, flag));
    convert_description(flag, out);
    convert_done(c, out);
}

void convert_launchdarkly(struct convert *c)
{
    const char *name;
    json_t *one, *seen = json_object();
    json_object_foreach(json_object_get(c->file, "segments"), name, one)
    {
        take_segment(c, name, seen, 0);
    }
    json_decref(seen);
    json_t *flags = json_object_get(c->file, "flags"), *lengths = json_object();
    json_object_foreach(flags, name, one)
    {
        c->name = name;
        if (chain_length(flags, name, lengths, 0) > FLAG_CHAIN_MAX)
            convert_refuse(c, "its prerequisites have a cycle, or more than %d levels",
                           FLAG_CHAIN_MAX);
        take_flag(c, name, one);
    }
    json_decref(lengths);
}
