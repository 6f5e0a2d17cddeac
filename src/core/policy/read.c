/* Parses ACL policies. The result is a list of rules, each [pattern, body, capabilities]. */
#include <stdio.h>
#include "base/number.h"
#include "base/text.h"
#include "base/time.h"
#include "core/bearer/bearer.h"
#include "core/policy/policy_int.h"
#include "wire/hcl/hcl.h"

const char *const policy_capabilities[] = { "create", "delete", "deny",    "list",
                                            "patch",  "read",   "recover", "subscribe",
                                            "sudo",   "update", NULL };

const char policy_default[] =
    "# What every token may do, unless it is created without the default policy.\n"
    "path \"auth/token/lookup-self\" { capabilities = [\"read\"] }\n"
    "path \"auth/token/renew-self\" { capabilities = [\"update\"] }\n"
    "path \"auth/token/revoke-self\" { capabilities = [\"update\"] }\n"
    "path \"cubbyhole/*\" { capabilities = [\"create\", \"read\", \"update\", \"delete\", "
    "\"list\"] }\n"
    "path \"sys/capabilities-self\" { capabilities = [\"update\"] }\n"
    "path \"sys/leases/lookup\" { capabilities = [\"update\"] }\n"
    "path \"sys/leases/renew\" { capabilities = [\"update\"] }\n"
    "path \"sys/renew\" { capabilities = [\"update\"] }\n"
    "path \"sys/tools/hash*\" { capabilities = [\"update\"] }\n"
    "path \"sys/wrapping/wrap\" { capabilities = [\"update\"] }\n";

bool policy_set_error(char *why, const char *format, ...)
{
    va_list args;
    va_start(args, format);
    vsnprintf(why, POLICY_WHY_MAX, format, args);
    va_end(args);
    return false;
}

bool policy_parse_duration(struct span text, int64_t *seconds)
{
    int64_t ms = 0;
    if (text.len &&
        !duration_parse_ms(text, DURATION_FRACTIONS | DURATION_DAYS | DURATION_SECONDS, &ms))
        return false;
    if (ms > 100LL * 365 * 86400000)
        return false;
    *seconds = (ms + 999) / 1000;
    return true;
}

bool policy_has_only_known_fields(json_t *object, const char *known_fields, char *why)
{
    const char *name;
    json_t *value;
    json_object_foreach(object, name, value)
    {
        bool known = false;
        for (struct span rest = span_text(known_fields); rest.len && !known;)
            known = span_is(span_cut(&rest, ' '), name);
        if (!known)
            return policy_set_error(why, "invalid key \"%.100s\"", name);
    }
    return true;
}

json_t *policy_parse_hcl_or_json(struct span text, const char *known_fields, char *why)
{
    if (text.len > POLICY_BYTES_MAX) {
        policy_set_error(why, "a policy has at most %d bytes", POLICY_BYTES_MAX);
        return NULL;
    }
    json_t *root = hcl_parse_to_json(text, why);
    if (root && policy_has_only_known_fields(root, known_fields, why))
        return root;
    json_decref(root);
    return NULL;
}

/* Returns item i of a list. A value that is not a list acts as a list of one item. */
static json_t *item(json_t *value, size_t i)
{
    return json_is_array(value) ? json_array_get(value, i) : i ? NULL : value;
}

bool policy_collect_hcl_blocks(json_t *blocks, json_t *out, char *why)
{
    const char *label;
    json_t *block, *bodies, *body;
    for (size_t i = 0; (block = item(blocks, i)); i++) {
        if (!json_is_object(block))
            return policy_set_error(why, "expected a block with a label");
        json_object_foreach(block, label, bodies)
        {
            for (size_t k = 0; (body = item(bodies, k)); k++) {
                if (!json_is_object(body))
                    return policy_set_error(why, "\"%.100s\" is not a block", label);
                json_array_append_new(out, json_pack("[sO]", label, body));
            }
        }
    }
    return true;
}

bool policy_check_total_size_of_block_labels(struct span text, char *why)
{
    json_t *root = text.len <= POLICY_BYTES_MAX ? hcl_parse_to_json(text, why) : NULL;
    json_t *blocks, *block, *bodies;
    const char *type, *label;
    size_t bytes = 0;
    json_object_foreach(root, type, blocks)
    {
        for (size_t i = 0; (block = item(blocks, i)); i++)
            json_object_foreach(block, label, bodies)
            {
                bytes += strlen(label) * json_array_size(bodies);
            }
    }
    json_decref(root);
    return bytes <= POLICY_BYTES_MAX ||
           policy_set_error(why,
                            "the labels take more than %d bytes when each block has its own; use "
                            "fewer blocks for one label",
                            POLICY_BYTES_MAX);
}

static bool read_capabilities(json_t *body, unsigned *out, char *why)
{
    enum { READS = POLICY_READ | POLICY_LIST };
    enum { WRITES = READS | POLICY_CREATE | POLICY_UPDATE | POLICY_DELETE };
    static const char *const levels[] = { "deny", "read", "write", "sudo" };
    static const unsigned granted[] = { POLICY_DENY, READS, WRITES, WRITES | POLICY_SUDO };
    json_t *level = json_object_get(body, "policy"), *one;
    for (size_t i = 0; i < 4 && json_is_string(level); i++)
        *out |= strcmp(json_string_value(level), levels[i]) == 0 ? granted[i] : 0;
    if (level && !*out)
        return policy_set_error(why, "policy must be deny, read, write or sudo");
    for (size_t i = 0; (one = item(json_object_get(body, "capabilities"), i)); i++) {
        const char *name = json_is_string(one) ? json_string_value(one) : "";
        unsigned bit = 0;
        while (policy_capabilities[bit] && strcmp(policy_capabilities[bit], name) != 0)
            bit++;
        if (!policy_capabilities[bit])
            return policy_set_error(why, "invalid capability \"%.100s\"", name);
        *out |= 1u << bit;
    }
    return true;
}

/* Normalizes the field to one object of lists, even if it was written as several blocks. */
static bool read_parameters(json_t *body, const char *key, char *why)
{
    json_t *all = json_object(), *one, *values;
    const char *name;
    bool good = true;
    for (size_t i = 0; (one = item(json_object_get(body, key), i)); i++)
        good = good && json_object_update(all, one) == 0;
    json_object_foreach(all, name, values)
    {
        good = good && json_is_array(values);
    }
    json_object_set_new(body, key, all);
    return good || policy_set_error(why, "%s must map names to lists of values", key);
}

static bool read_required(json_t *body, char *why)
{
    json_t *list = json_object_get(body, "required_parameters");
    bool good = !list || json_is_array(list);
    for (size_t i = 0; i < json_array_size(list); i++)
        good = good && json_is_string(json_array_get(list, i));
    return good || policy_set_error(why, "required_parameters must be a list of names");
}

static bool read_ttl(json_t *body, const char *key, char *why)
{
    json_t *value = json_object_get(body, key);
    int64_t seconds;
    if (!value || (json_is_integer(value) && json_integer_value(value) >= 0))
        return true;
    if (!json_is_string(value) ||
        !policy_parse_duration(span_text(json_string_value(value)), &seconds))
        return policy_set_error(why, "%s is not a duration", key);
    return json_object_set_new(body, key, json_integer(seconds)) == 0;
}

/* Validates a rule's path pattern. An unsupported template variable is rejected, because it would
 * silently disable its rule, even a "deny". */
static bool check_pattern(const char *pattern, char *why)
{
    char name[200];
    if (strstr(pattern, "+*"))
        return policy_set_error(why, "invalid use of wildcards ('+*' is forbidden)");
    for (const char *at = pattern; (at = strstr(at, "{{")); at += 2) {
        int end = 0;
        if (sscanf(at, "{{ %199[^{} ] }}%n", name, &end) != 1 || !end)
            return policy_set_error(why, "unbalanced templating characters");
        if (strcmp(name, "identity.entity.id") != 0 && strcmp(name, "identity.entity.name") != 0 &&
            !policy_glob_matches("identity.entity.aliases.*.name", name) &&
            !policy_glob_matches("identity.entity.aliases.*.metadata.*", name))
            return policy_set_error(why, "the template {{%s}} is not supported", name);
    }
    return true;
}

static bool read_rule(json_t *rule, char *why)
{
    static const char keys[] = "comment policy capabilities allowed_parameters denied_parameters "
                               "required_parameters min_wrapping_ttl max_wrapping_ttl "
                               "subscribe_event_types";
    const char *pattern = json_string_value(json_array_get(rule, 0));
    json_t *body = json_array_get(rule, 1);
    char inner[POLICY_WHY_MAX];
    unsigned capabilities = 0;
    if (check_pattern(pattern, inner) && policy_has_only_known_fields(body, keys, inner) &&
        read_capabilities(body, &capabilities, inner) && read_required(body, inner) &&
        read_parameters(body, "allowed_parameters", inner) &&
        read_parameters(body, "denied_parameters", inner) &&
        read_ttl(body, "min_wrapping_ttl", inner) && read_ttl(body, "max_wrapping_ttl", inner))
        return json_array_append_new(rule, json_integer(capabilities)) == 0;
    return policy_set_error(why, "path \"%.100s\": %s", pattern, inner);
}

json_t *policy_parse_acl(struct span text, char *why)
{
    json_t *root = policy_parse_hcl_or_json(text, "name path", why), *rules = json_array();
    bool good = root && policy_collect_hcl_blocks(json_object_get(root, "path"), rules, why);
    for (size_t i = 0; good && i < json_array_size(rules); i++)
        good = read_rule(json_array_get(rules, i), why);
    json_decref(root);
    if (!good)
        json_decref(rules);
    return good ? rules : NULL;
}
