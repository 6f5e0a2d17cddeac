/* Converts Unleash's constraints to rules. Source: its client specification, and its Node SDK. */
#include <math.h>
#include <stdlib.h>
#include "base/number.h"
#include "cli/import/convert_int.h"
#include "core/flag/flag.h"

json_t *unleash_attribute(struct convert *c, const char *name)
{
    convert_check_attribute(c, name);
    if (strcmp(name, "appName") == 0 || strcmp(name, "environment") == 0)
        convert_warn(c, "it uses %s, which Unleash's SDK supplied; add it to the context", name);
    return convert_var(name, "userId");
}

/* Some of Unleash's SDKs trim each value and drop the empty ones, and others do not. */
static void check_values(struct convert *c, const json_t *values)
{
    for (size_t i = 0; i < json_array_size(values); i++) {
        const char *text = json_string_value(json_array_get(values, i));
        if (!text)
            convert_refuse(c, "a list of values has one that is no string");
        else if (!*text || strchr(" \t\r\n", *text) || strchr(" \t\r\n", text[strlen(text) - 1]))
            convert_refuse(c, "Unleash's SDKs disagree on the value \"%s\"; trim or remove it",
                           text);
    }
}

json_t *unleash_is_in(struct convert *c, const char *attribute, json_t *values)
{
    check_values(c, values);
    return convert_is_in(unleash_attribute(c, attribute), values);
}

/* Returns whether x is in a range such as 10.0.0.0/8, or NULL if the text is none. */
static json_t *in_range(struct convert *c, json_t *x, const char *text)
{
    const char *slash = strchr(text, '/');
    if (strchr(text, ':') && slash)
        return convert_refuse(c, "the IPv6 range \"%s\" is not supported", text);
    if (strchr(text, ':')) {
        convert_warn(c, "the IPv6 address %s matches only if it is spelled so", text);
        return json_pack("{s:[O, s]}", "===", x, text);
    }
    int64_t address, bits = 32;
    if (!flag_rule_ipv4_read(span_of(text, strcspn(text, "/")), &address) ||
        (slash && (!number_read(span_text(slash + 1), &bits) || bits < 0 || bits > 32))) {
        convert_warn(c, "\"%s\" is not an IP address or range, and matches nothing", text);
        return NULL;
    }
    if (bits == 32)
        return json_pack("{s:[O, s%]}", "===", x, text, strcspn(text, "/"));
    json_int_t size = (json_int_t)1 << (32 - bits), first = address - address % size;
    json_t *number = json_pack("{s:[O]}", "ipv4", x);
    return convert_unless_null(number,
                               json_pack("{s:[I, O, I]}", "<=", first, number, first + size - 1));
}

json_t *unleash_in_ranges(struct convert *c, const char *attribute, const json_t *ranges)
{
    json_t *x = unleash_attribute(c, attribute), *list = json_array(), *one;
    size_t i;
    json_array_foreach(ranges, i, one)
    {
        json_array_append_new(list,
                              json_is_string(one) ? in_range(c, x, json_string_value(one)) : NULL);
    }
    json_decref(x);
    return convert_either(list);
}

/* One comparison of the attribute x with a value. `how` is the operator's third column. */
struct comparison {
    json_t *x;
    const char *how, *value;
    bool ignore_case;
};

static json_t *lower_case(struct convert *c, const char *value)
{
    size_t n = strlen(value);
    char *text = mem_alloc(&cli_heap, n + 1);
    bool ascii = true;
    for (size_t i = 0; i < n; i++) {
        ascii = ascii && !(value[i] & 0x80);
        text[i] = (char)(value[i] >= 'A' && value[i] <= 'Z' ? value[i] | 0x20 : value[i]);
    }
    if (!ascii)
        convert_warn(c, "in \"%s\", case is ignored only for the letters A to Z", value);
    json_t *out = json_stringn(text, n);
    mem_free(&cli_heap, text, n + 1);
    return out;
}

static json_t *compare_text(struct convert *c, const struct comparison *k)
{
    json_t *x = k->ignore_case ? json_pack("{s:[O]}", "lower", k->x) : json_incref(k->x);
    json_t *value = k->ignore_case ? lower_case(c, k->value) : json_string(k->value);
    bool contains = strcmp(k->how, "in") == 0;
    return json_pack("{s:[o, o]}", k->how, contains ? value : x, contains ? x : value);
}

static json_t *compare_number(struct convert *c, const struct comparison *k)
{
    char *end;
    double value = strtod(k->value, &end);
    if (end == k->value || end[strspn(end, " ")] || !isfinite(value))
        return convert_refuse(c, "a constraint compares with \"%s\", which is no number", k->value);
    return convert_unless_null(json_incref(k->x), json_pack("{s:[O, f]}", k->how, k->x, value));
}

static json_t *compare_version(struct convert *c, const struct comparison *k)
{
    (void)c;
    return json_pack("{s:[s, O, s, s]}", "version", "strict", k->x, k->how, k->value);
}

/* Unleash's SDK supplies currentTime unless the context has it. The clock of rules has whole
 * seconds, so "after" includes the second that begins at the limit. */
static json_t *compare_time(struct convert *c, const struct comparison *k)
{
    int64_t ms;
    if (!flag_rule_time_read(span_text(k->value), &ms))
        return convert_refuse(c, "the time \"%s\" is not written as in RFC 3339", k->value);
    json_t *given = convert_compare_time(k->x, k->how, json_integer(ms));
    if (strcmp(jsonr_get_string(k->x, "var"), "currentTime") != 0)
        return given;
    return json_pack("{s:[O, o, {s:[{s:s}, I]}]}", "if", k->x, given, *k->how == '>' ? ">=" : "<",
                     "var", "$flagd.timestamp", (json_int_t)((ms + 999) / 1000));
}

static json_t *compare_pattern(struct convert *c, const struct comparison *k)
{
    json_t *pattern = convert_pattern(c, k->value, k->ignore_case);
    if (pattern)
        return json_pack("{s:[O, o]}", "matches", k->x, pattern);
    convert_warn(c, "the pattern \"%s\" is invalid in Unleash, and matches nothing", k->value);
    return NULL;
}

static const struct {
    const char *name;
    json_t *(*compare)(struct convert *c, const struct comparison *k); /* NULL: it never holds */
    const char *how;
} operators[] = {
    { "STR_STARTS_WITH", compare_text, "starts_with" },
    { "STR_ENDS_WITH", compare_text, "ends_with" },
    { "STR_CONTAINS", compare_text, "in" },
    { "NUM_EQ", compare_number, "==" },
    { "NUM_GT", compare_number, ">" },
    { "NUM_GTE", compare_number, ">=" },
    { "NUM_LT", compare_number, "<" },
    { "NUM_LTE", compare_number, "<=" },
    { "SEMVER_EQ", compare_version, "=" },
    { "SEMVER_GT", compare_version, ">" },
    { "SEMVER_GTE", compare_version, ">=" },
    { "SEMVER_LT", compare_version, "<" },
    { "SEMVER_LTE", compare_version, "<=" },
    { "DATE_AFTER", compare_time, ">" },
    { "DATE_BEFORE", compare_time, "<" },
    { "REGEX", compare_pattern, NULL },
};

/* Operators on text have a list of values, and the others have one. A constraint may keep the
 * member that its former operator used. */
static json_t *operands_of(const json_t *constraint, bool several)
{
    json_t *values = json_object_get(constraint, "values");
    if (convert_has(constraint, "value") && !(several && json_array_size(values)))
        return json_pack("[O]", json_object_get(constraint, "value"));
    return json_incref(values);
}

static json_t *compare_all(struct convert *c, const json_t *constraint, const char *name)
{
    size_t op = 0, count = sizeof(operators) / sizeof(operators[0]), i;
    while (op < count && strcmp(operators[op].name, name) != 0)
        op++;
    if (op == count)
        return convert_refuse(c, "the operator \"%s\" is not supported", name);
    struct comparison k = { .x = unleash_attribute(c, jsonr_get_string(constraint, "contextName")),
                            .how = operators[op].how,
                            .ignore_case = jsonr_get_bool(constraint, "caseInsensitive") };
    json_t *values = operands_of(constraint, operators[op].compare == compare_text);
    json_t *list = json_array(), *value;
    if (operators[op].compare == compare_text)
        check_values(c, values);
    else if (json_array_size(values) != 1)
        convert_refuse(c, "a constraint with %s does not have one value", name);
    json_array_foreach(values, i, value)
    {
        char number[NUMBER_TEXT_MAX];
        number[number_text(json_number_value(value), number)] = 0;
        k.value = json_is_number(value) ? number : json_string_value(value);
        if (k.value)
            json_array_append_new(list, operators[op].compare(c, &k));
        else
            convert_refuse(c, "a constraint has a value that is no string");
    }
    json_decref(values);
    json_decref(k.x);
    return convert_either(list);
}

/* IN and NOT_IN disregard caseInsensitive in Unleash. */
json_t *unleash_constraint(struct convert *c, const json_t *k)
{
    const char *name = jsonr_get_string(k, "contextName"), *op = jsonr_get_string(k, "operator");
    bool invert = jsonr_get_bool(k, "inverted") != (strcmp(op, "NOT_IN") == 0);
    json_t *values = json_object_get(k, "values"), *out;
    convert_check_fields(c, k, "a constraint",
                         "contextName:string! operator:string! values:list value inverted:boolean "
                         "caseInsensitive:boolean");
    bool is_in = strcmp(op, "IN") == 0 || strcmp(op, "NOT_IN") == 0;
    bool needs_list = is_in || strcmp(op, "IN_CIDR") == 0;
    if (!*name || !(convert_has(k, "values") || (!needs_list && convert_has(k, "value"))))
        return convert_refuse(c, "a constraint has no field or no values in the file");
    if (is_in)
        out = unleash_is_in(c, name, values);
    else if (strcmp(op, "IN_CIDR") == 0)
        out = unleash_in_ranges(c, name, values);
    else
        out = compare_all(c, k, op);
    return invert ? convert_not(out) : out;
}
