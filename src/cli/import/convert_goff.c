/* GO Feature Flag: {name: {variations, targeting, defaultRule...}}, as JSON. Shares go to
 * variations in falling order of their names (its getPercentageBuckets). Queries must be
 * JSONLogic. */
#include <stdlib.h>
#include "cli/import/convert_int.h"
#include "cli/output.h"
#include "core/flag/flag.h"

enum { SHARES = 1000 }; /* of a percent */

static int last_first(const void *a, const void *b)
{
    return strcmp(*(const char *const *)b, *(const char *const *)a);
}

enum { ORDERS_OF = 8 }; /* shares: more are added up in one order */

/* There, the sum is taken in a random order, and cut: if floating point makes 99,999 of 100,000 in
 * any of them, users change sides from answer to answer. left: bits of those still to add. */
static bool may_fall_short(const json_t *shares, const char *const *names, size_t n, unsigned left,
                           double sum)
{
    for (size_t i = 0; i < n; i++)
        if (left & 1U << i) {
            double more = sum + json_number_value(json_object_get(shares, names[i]));
            if (may_fall_short(shares, names, n, left & ~(1U << i), more))
                return true;
            if (n > ORDERS_OF)
                return false;
        }
    return !left && (json_int_t)(sum * SHARES) < 100 * (json_int_t)SHARES;
}

static json_t *split(struct convert *c, const json_t *flag, json_t *shares)
{
    json_t *entries = json_array(), *share;
    const char *by = jsonr_get_string(flag, "bucketingKey"), *name;
    size_t n = 0, count = json_object_size(shares);
    const char **names = mem_alloc(&cli_heap, (count + 1) * sizeof(*names));
    double sum = 0;
    bool in_range = true;
    if (strchr(by, '.'))
        convert_refuse(c, "only some versions of GO Feature Flag read its bucketingKey as a path");
    if (*by)
        json_array_append_new(entries, convert_var(by, "targetingKey"));
    json_object_foreach(shares, name, share)
    {
        names[n++] = name;
        double percent = json_number_value(share);
        in_range = in_range && percent >= 0 && percent <= 100.001;
        sum += percent;
    }
    qsort(names, n, sizeof(*names), last_first);
    double end = 0;
    for (size_t i = 0; i < n && in_range; i++) { /* there, each share ends at a whole number */
        json_int_t begin = (json_int_t)end;
        end += json_number_value(json_object_get(shares, names[i])) * SHARES;
        json_array_append_new(entries, json_pack("[s, I]", names[i], (json_int_t)end - begin));
    }
    if (!in_range || sum < 99.999 || sum > 100.001 || n > 31)
        convert_refuse(c, "its percentages do not add up to 100");
    else if (may_fall_short(shares, names, n, (1U << n) - 1, 0))
        convert_refuse(c, "its percentages are less than 100 in floating point, so that it gives "
                          "random answers there; round them");
    mem_free(&cli_heap, names, (count + 1) * sizeof(*names));
    return convert_split(c, "goff", c->name, "", entries);
}

static json_t *served(struct convert *c, const json_t *flag, const json_t *rule)
{
    convert_check_fields(c, rule, "a rule",
                         "name query variation:string percentage:object progressiveRollout "
                         "disable:boolean");
    if (convert_has(rule, "progressiveRollout"))
        return convert_refuse(c, "a rollout is under way");
    if (convert_has(rule, "percentage"))
        return split(c, flag, json_object_get(rule, "percentage"));
    if (!convert_has(rule, "variation"))
        return convert_refuse(c, "a rule gives no variation");
    return json_incref(json_object_get(rule, "variation"));
}

/* ---- queries ----
 * GO Feature Flag's library (diegoholiveira/jsonlogic) departs from JSONLogic in many places, so
 * only "and", "or", "!" and comparisons of attributes and constants are converted. */

/* Converts {"var": NAME}. `otherwise`, unless it is NULL, replaces a missing one, and is taken. */
static json_t *attribute_of(struct convert *c, const json_t *v, json_t *otherwise)
{
    const char *name = jsonr_get_string(v, "var");
    convert_check_attribute(c, strcmp(name, "targetingKey") == 0 ? "" : name);
    if (strcmp(name, "anonymous") == 0) {
        json_decref(otherwise);
        otherwise = json_false();
    }
    name = strcmp(name, "key") == 0 ? "targetingKey" : name;
    return otherwise ? json_pack("{s:[s, o]}", "var", name, otherwise)
                     : json_pack("{s:s}", "var", name);
}

/* Compares the attribute a with the constant b. A missing attribute equals only null, but counts
 * as 0 in "<" and ">". */
static json_t *compare(struct convert *c, const char *op, const json_t *a, json_t *b)
{
    if (op[0] == '!')
        return convert_not(compare(c, op[2] ? "===" : "==", a, b));
    if (op[0] != '=' && op[1])
        return json_pack("{s:[o, o]}", "or", compare(c, op[0] == '<' ? "<" : ">", a, b),
                         compare(c, "==", a, b));
    json_t *x = attribute_of(c, a, op[0] == '=' ? NULL : json_integer(0));
    if (strcmp(op, "==") != 0 || json_is_null(b))
        return json_pack("{s:[o, O]}", op[0] == '=' ? "===" : op, x, b);
    json_t *equal = json_pack("{s:[o, O]}", op, x, b);
    bool is_zero = json_is_false(b) || (json_is_number(b) && json_number_value(b) == 0);
    return is_zero ? convert_unless_null(json_incref(x), equal) : equal;
}

static bool is_attribute(const json_t *v)
{
    return json_object_size(v) == 1 && *jsonr_get_string(v, "var");
}

/* Returns NULL unless the operation compares an attribute with a constant. */
static json_t *comparison_of(struct convert *c, const char *op, json_t *a, json_t *b)
{
    static const char *const mirrored[][2] = {
        { "==", "==" }, { "!=", "!=" }, { "===", "===" }, { "!==", "!==" },
        { "<", ">" },   { ">", "<" },   { "<=", ">=" },   { ">=", "<=" },
    };
    bool left = is_attribute(a), in = strcmp(op, "in") == 0;
    json_t *attribute = left ? a : b, *constant = left ? b : a;
    if (!is_attribute(attribute) || json_is_object(constant))
        return NULL;
    if (in && left && json_is_array(b) && convert_are_scalars(b))
        return convert_is_in(attribute_of(c, a, NULL), b);
    if (in && !left && json_is_string(a))
        return json_pack("{s:[O, o]}", "in", a, attribute_of(c, b, NULL));
    for (size_t i = 0; i < sizeof(mirrored) / sizeof(mirrored[0]); i++)
        if (strcmp(mirrored[i][0], op) == 0 && !json_is_array(constant))
            return compare(c, mirrored[i][!left], attribute, constant);
    return NULL;
}

static json_t *condition_of(struct convert *c, json_t *v)
{
    void *member = json_object_size(v) == 1 ? json_object_iter(v) : NULL;
    const char *op = member ? json_object_iter_key(member) : "";
    json_t *args = json_object_iter_value(member), *out = NULL, *one;
    size_t i, n = json_array_size(args);
    if (strcmp(op, "!") == 0 || strcmp(op, "!!") == 0) {
        one = n == 1 ? json_array_get(args, 0) : args;
        out = json_pack("{s:[o?]}", op,
                        is_attribute(one) ? attribute_of(c, one, NULL) : condition_of(c, one));
    } else if (n && (strcmp(op, "and") == 0 || strcmp(op, "or") == 0)) {
        json_t *list = json_array();
        json_array_foreach(args, i, one)
        {
            json_array_append_new(list, condition_of(c, one));
        }
        out = convert_any(op, list);
    } else if (n == 2) {
        out = comparison_of(c, op, json_array_get(args, 0), json_array_get(args, 1));
    }
    return out ? out : convert_refuse(c, "a query uses \"%s\" in a way that is not supported", op);
}

/* The query is JSONLogic, as text or as it is. It holds only if it gives true. */
static json_t *query_of(struct convert *c, const json_t *rule)
{
    char why[JSONR_WHY_MAX];
    json_t *given = json_object_get(rule, "query"), *query = NULL;
    if (json_is_object(given))
        query = json_incref(given);
    else if (!*jsonr_get_string(rule, "query"))
        return convert_refuse(c, "a rule has no query");
    else if (jsonr_read(span_text(json_string_value(given)), &query, why) != ERR_OK)
        return convert_refuse(c, "the query of a rule is not JSONLogic");
    json_t *out =
        is_attribute(query) ? compare(c, "===", query, json_true()) : condition_of(c, query);
    json_decref(query);
    return out;
}

/* ---- flags ---- */

/* There, metadata has no effect. Here, some names would publish the flag or change its switch. */
static void copy_metadata(struct convert *c, const json_t *flag, json_t *out)
{
    static const char *const reserved[] = { "public", FLAG_OFF_VARIANT, FLAG_SAVED_DEFAULT };
    json_t *metadata = json_copy(json_object_get(flag, "metadata"));
    for (size_t i = 0; i < sizeof(reserved) / sizeof(reserved[0]); i++)
        if (json_object_del(metadata, reserved[i]) == 0)
            convert_warn(c, "its metadata \"%s\" has another meaning here, and is not copied",
                         reserved[i]);
    if (json_object_size(metadata))
        json_object_set(out, "metadata", metadata);
    json_decref(metadata);
}

static void take_flag(struct convert *c, const char *name, const json_t *flag)
{
    json_t *chain = json_array(), *rule, *out = json_object();
    size_t i;
    c->name = name;
    convert_check_fields(c, flag, "it",
                         "variations:object! defaultRule:object! targeting:list disable:boolean "
                         "bucketingKey:string metadata:object trackEvents version scheduledRollout "
                         "experimentation");
    if (convert_has(flag, "scheduledRollout") || convert_has(flag, "experimentation"))
        convert_refuse(c, "a schedule or experiment is under way");
    json_array_foreach(json_object_get(flag, "targeting"), i, rule)
    {
        if (jsonr_get_bool(rule, "disable"))
            continue;
        json_array_append_new(chain, query_of(c, rule));
        json_array_append_new(chain, served(c, flag, rule));
    }
    json_array_append_new(chain, served(c, flag, json_object_get(flag, "defaultRule")));
    convert_switch(out, NULL, !jsonr_get_bool(flag, "disable"));
    json_object_set(out, "variants", json_object_get(flag, "variations"));
    json_object_set_new(out, "targeting", json_pack("{s:o}", "if", chain));
    copy_metadata(c, flag, out);
    convert_done(c, out);
}

void convert_goff(struct convert *c)
{
    const char *name;
    json_t *flag;
    json_object_foreach((json_t *)(uintptr_t)c->file, name, flag)
    {
        take_flag(c, name, flag);
    }
}
