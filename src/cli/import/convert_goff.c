/* GO Feature Flag: {name: {variations, targeting, defaultRule...}}, as JSON. Shares go to
 * variations in falling order of their names (its getPercentageBuckets). Queries must be
 * JSONLogic. */
#include <stdlib.h>
#include "cli/import/convert_int.h"
#include "cli/output.h"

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
    convert_pin(c, "goff", c->name, "");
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
    return json_pack("{s:o}", "fractional", entries);
}

static json_t *served(struct convert *c, const json_t *flag, const json_t *rule)
{
    convert_only(c, rule, "a rule", "name query variation percentage progressiveRollout disable");
    if (convert_has(rule, "progressiveRollout"))
        return convert_refuse(c, "a rollout is under way");
    if (convert_has(rule, "percentage"))
        return split(c, flag, json_object_get(rule, "percentage"));
    if (!convert_has(rule, "variation"))
        return convert_refuse(c, "a rule gives no variation");
    return json_incref(json_object_get(rule, "variation"));
}

/* JSONLogic as text or as it is. */
static json_t *query_of(struct convert *c, const json_t *rule)
{
    char why[JSONR_WHY_MAX];
    json_t *query = json_object_get(rule, "query"), *read;
    if (!query || (json_is_string(query) && !json_string_length(query)))
        return json_true();
    if (json_is_object(query))
        return json_incref(query);
    if (json_is_string(query) &&
        jsonr_read(span_text(json_string_value(query)), &read, why) == ERR_OK)
        return read;
    return convert_refuse(c, "the query of a rule is not JSONLogic");
}

static void take_flag(struct convert *c, const char *name, const json_t *flag)
{
    json_t *chain = json_array(), *rule, *out = json_object();
    size_t i;
    c->name = name;
    convert_only(
        c, flag, "it",
        "variations targeting defaultRule disable bucketingKey metadata trackEvents version "
        "scheduledRollout experimentation");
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
    json_object_set_new(out, "state",
                        json_string(jsonr_get_bool(flag, "disable") ? "DISABLED" : "ENABLED"));
    json_object_set(out, "variants", json_object_get(flag, "variations"));
    json_object_set_new(out, "targeting", json_pack("{s:o}", "if", chain));
    if (json_is_object(json_object_get(flag, "metadata")))
        json_object_set(out, "metadata", json_object_get(flag, "metadata"));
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
