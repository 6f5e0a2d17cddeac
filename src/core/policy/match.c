/* Finds the policy rules that apply to a path, and evaluates their constraints. */
#include <strings.h>
#include "base/text.h"
#include "core/bearer/bearer.h"
#include "core/policy/policy.h"

struct policy_rule {
    json_t *body;
    struct policy_rule *next;
};

bool policy_glob_matches(const char *pattern, const char *text)
{
    size_t n = strcspn(pattern, "*");
    struct span rest = span_text(text);
    if (!pattern[n] || !span_starts(rest, span_of(pattern, n)))
        return span_is(rest, pattern);
    /* Match each literal piece between two stars at its first occurrence. The piece after the last
     * star must match the end of the text. */
    for (;;) {
        rest = span_from(rest, n);
        pattern += n + 1;
        n = strcspn(pattern, "*");
        if (!pattern[n])
            return rest.len >= n && span_is(span_from(rest, rest.len - n), pattern);
        const uint8_t *found = memmem(rest.data, rest.len, pattern, n);
        if (!found)
            return false;
        rest = span_from(rest, (size_t)(found - rest.data));
    }
}

/* ---- patterns ---- */

static bool is_plus(struct span p, size_t i)
{
    return p.data[i] == '+' && (!i || p.data[i - 1] == '/') &&
           (i + 1 == p.len || p.data[i + 1] == '/');
}

static bool is_prefix(struct span p)
{
    return p.len && p.data[p.len - 1] == '*';
}

/* Escape bytes that stand for a literal "+" or "*" in a pattern. */
enum { LITERAL_PLUS = 1, LITERAL_STAR = 2 };

static uint8_t unescape(uint8_t c)
{
    return c == LITERAL_PLUS ? '+' : c == LITERAL_STAR ? '*' : c;
}

static void put_escaped(struct buf *b, struct span value)
{
    for (size_t i = 0; i < value.len - is_prefix(value); i++)
        buf_u8(b, is_plus(value, i) ? LITERAL_PLUS : value.data[i]);
    if (is_prefix(value))
        buf_u8(b, LITERAL_STAR);
}

enum path_match { MATCH_NONE, MATCH_BELOW, MATCH_FULL };

static enum path_match match_path(struct span pattern, struct span path)
{
    size_t at = 0;
    for (size_t i = 0; i < pattern.len - is_prefix(pattern); i++) {
        if (is_plus(pattern, i)) {
            while (at < path.len && path.data[at] != '/')
                at++;
        } else if (at == path.len) {
            return MATCH_BELOW;
        } else if (pattern.data[i] != path.data[at] && unescape(pattern.data[i]) != path.data[at]) {
            return MATCH_NONE;
        } else {
            at++;
        }
    }
    return is_prefix(pattern) || at == path.len ? MATCH_FULL : MATCH_NONE;
}

enum { RANKS = 4 };

/* Computes a pattern's specificity. A pattern is more specific if its first wildcard comes later.
 * Ties go to the pattern without a final "*", then to the one with fewer "+", and then to the
 * longer one. */
static void rank(struct span p, int64_t out[RANKS])
{
    out[0] = is_prefix(p) ? (int64_t)p.len - 1 : INT64_MAX;
    out[1] = !is_prefix(p);
    out[2] = 0;
    out[3] = (int64_t)p.len;
    for (size_t i = p.len; i-- > 0;)
        if (is_plus(p, i))
            out[0] = (int64_t)i, out[2]--;
}

static int compare(struct span a, struct span b)
{
    int64_t of_a[RANKS], of_b[RANKS];
    rank(a, of_a);
    rank(b, of_b);
    for (size_t i = 0; i < RANKS; i++)
        if (of_a[i] != of_b[i])
            return of_a[i] > of_b[i] ? 1 : -1;
    return span_compare(a, b);
}

enum expansion {
    EXPANSION_SKIPPED, /* the rule does not apply */
    EXPANSION_PLAIN,
    EXPANSION_WILDCARD, /* a template variable's value contains a wildcard */
    EXPANSION_UNKNOWN,  /* a variable has no value, and was replaced by "*" */
};

/* Substitutes the {{name}} variables in a pattern. A rule that grants access is skipped if a
 * variable has no value. It is also skipped if a value contains a wildcard or a slash, which would
 * extend the rule to other paths. A deny rule is never skipped. */
static enum expansion expand_template(struct policy_match *m, const char *text, bool denies,
                                      struct span *out)
{
    struct buf b;
    bool unknown = false, wildcard = false, slash = false;
    buf_open(&b, m->arena->alloc);
    for (const char *open; (open = strstr(text, "{{")); text = strstr(open, "}}") + 2) {
        const char *name = open + strspn(open, "{ ");
        const char *value = m->variable(m->context, span_of(name, strcspn(name, " }")));
        if (!value || !value[0]) {
            unknown = true;
            value = "*";
        }
        wildcard |= strpbrk(value, "*+") != NULL;
        slash |= strchr(value, '/') != NULL;
        buf_put(&b, text, (size_t)(open - text));
        if (m->literal && !denies)
            put_escaped(&b, span_text(value));
        else
            buf_text(&b, value);
    }
    buf_text(&b, text);
    *out = arena_take(m->arena, &b);
    if (!denies && (wildcard || slash)) {
        m->skipped |= !unknown;
        return m->literal && !unknown ? EXPANSION_PLAIN : EXPANSION_SKIPPED;
    }
    return unknown ? EXPANSION_UNKNOWN : wildcard ? EXPANSION_WILDCARD : EXPANSION_PLAIN;
}

/* Matches a pattern that had a template variable without a value. The missing value could be any
 * text, including slashes. So every wildcard matches any text here, even "+", which normally
 * matches one path segment. */
static enum path_match match_any_value(const struct policy_match *m, struct span pattern)
{
    char *glob = arena_text(m->arena, pattern);
    for (size_t i = 0; i < pattern.len; i++)
        if (is_plus(pattern, i))
            glob[i] = '*';
    return policy_glob_matches(glob, arena_text(m->arena, m->path)) ? MATCH_FULL : MATCH_NONE;
}

/* Records a rule that matches the path. If `merges` is set, the rule is combined with the rules
 * recorded so far, which have the same pattern. Otherwise it replaces them. */
static void add_rule(struct policy_match *m, json_t *body, struct span pattern,
                     unsigned capabilities, bool merges)
{
    struct policy_rule *found = ARENA_NEW(m->arena, struct policy_rule);
    *found = (struct policy_rule){ body, merges ? m->rules : NULL };
    capabilities |= merges ? m->capabilities : 0;
    m->capabilities = capabilities & POLICY_DENY ? POLICY_DENY : capabilities;
    m->pattern = pattern;
    m->rules = found;
}

static struct span fold_case(struct policy_match *m, struct span pattern)
{
    if (!m->ignores_case)
        return pattern;
    struct span lower = ascii_lower_copy(pattern, m->arena);
    m->skipped |= !span_equal(lower, pattern);
    return m->literal ? lower : pattern;
}

void policy_find_matching_rules(struct policy_match *m, json_t *policy)
{
    for (size_t i = 0; i < json_array_size(policy); i++) {
        json_t *rule = json_array_get(policy, i);
        const char *text = json_string_value(json_array_get(rule, 0));
        text += text[0] == '/';
        struct span pattern = span_text(text);
        unsigned capabilities = (unsigned)json_integer_value(json_array_get(rule, 2));
        enum expansion kind = strstr(text, "{{")
                                  ? expand_template(m, text, capabilities & POLICY_DENY, &pattern)
                                  : EXPANSION_PLAIN;
        if (kind == EXPANSION_SKIPPED)
            continue;
        pattern = fold_case(m, pattern);
        enum path_match how =
            kind == EXPANSION_UNKNOWN ? match_any_value(m, pattern) : match_path(pattern, m->path);
        if (how == MATCH_NONE)
            continue;
        m->below = m->below || (capabilities && !(capabilities & POLICY_DENY));
        if (how == MATCH_BELOW || m->denied)
            continue;
        /* A deny rule's path may have a template variable whose value is unknown or contains a
         * wildcard. If such a rule matches, deny access outright instead of letting the most
         * specific pattern win. The wildcard makes the deny rule's pattern less specific, so it
         * could lose to a rule that grants access. */
        m->denied = kind != EXPANSION_PLAIN;
        int order = m->denied || !m->rules ? 1 : compare(pattern, m->pattern);
        if (order >= 0)
            add_rule(m, json_array_get(rule, 1),
                     kind == EXPANSION_UNKNOWN ? span_text(text) : pattern, capabilities,
                     order == 0);
    }
}

const char *policy_deny_pattern(json_t *policy, size_t i)
{
    json_t *rule = json_array_get(policy, i);
    const char *pattern = json_string_value(json_array_get(rule, 0));
    bool denies = json_integer_value(json_array_get(rule, 2)) & POLICY_DENY;
    return denies ? pattern + (pattern[0] == '/') : NULL;
}

bool policy_has_deny(json_t *policy)
{
    for (size_t i = 0; i < json_array_size(policy); i++)
        if (policy_deny_pattern(policy, i))
            return true;
    return false;
}

bool policy_best_match_has_no_wildcard(const struct policy_match *m)
{
    return m->rules && span_equal(m->pattern, m->path) && !is_prefix(m->pattern);
}

/* ---- constraints ---- */

static const char *as_text(struct arena *arena, json_t *value)
{
    struct buf b;
    if (json_is_string(value))
        return json_string_value(value);
    buf_open(&b, arena->alloc);
    jsonr_write(value, &b);
    return arena_take_text(arena, &b);
}

/* True if `text` matches the pattern `part`, a parameter value from a policy. "*" is a wildcard
 * only at the start or end of the pattern, and not if it is the whole pattern. */
static bool value_matches(struct span part, struct span text)
{
    bool any_start = part.len > 1 && part.data[0] == '*', any_end = part.len > 1 && is_prefix(part);
    part = span_of(part.data + any_start, part.len - any_start - any_end);
    if (any_start && any_end)
        return memmem(text.data, text.len, part.data, part.len) != NULL;
    if (any_start && text.len > part.len)
        text = span_from(text, text.len - part.len);
    return any_end ? span_starts(text, part) : span_equal(text, part);
}

/* True if `value` matches one of `values`; an empty `values` matches anything. If `value` is a
 * list, one matching item is enough to deny it, but all items must match to allow it. */
static bool is_listed(struct arena *arena, json_t *values, json_t *value, bool denying)
{
    size_t listed = 0, n = json_array_size(value);
    bool scalar = !json_is_array(value) && !json_is_object(value);
    struct span text = scalar ? span_text(as_text(arena, value)) : SPAN_NONE;
    for (size_t i = 0; i < json_array_size(values); i++) {
        json_t *wanted = json_array_get(values, i);
        if (scalar ? value_matches(span_text(as_text(arena, wanted)), text)
                   : json_equal(wanted, value))
            return true;
    }
    if (n > POLICY_LIST_MAX && json_array_size(values))
        return denying;
    for (size_t i = 0; i < n; i++) {
        json_t *one = json_array_get(value, i);
        listed += !json_is_array(one) && is_listed(arena, values, one, denying);
    }
    return !json_array_size(values) || (listed && (denying || listed == n));
}

struct parameter_rules {
    bool any, star, named, listed;
};

static struct parameter_rules find_parameter(const struct policy_match *m, bool denying,
                                             const char *name, json_t *value)
{
    struct parameter_rules out = { 0 };
    const char *key;
    json_t *values;
    for (const struct policy_rule *r = m->rules; r; r = r->next) {
        json_t *all =
            json_object_get(r->body, denying ? "denied_parameters" : "allowed_parameters");
        json_object_foreach(all, key, values)
        {
            bool named = strcasecmp(key, name) == 0;
            out.any = true;
            out.star = out.star || strcmp(key, "*") == 0;
            out.named = out.named || named;
            out.listed = out.listed || (named && is_listed(m->arena, values, value, denying));
        }
    }
    return out;
}

static bool has_item(const char *items, const char *item)
{
    for (struct span rest = span_text(items); rest.len;)
        if (span_is(span_cut(&rest, ','), item))
            return true;
    return false;
}

/* True if one of the parameter's allowed values is a comma-separated list, such as "a,b", that
 * contains every item of `list`. */
static bool is_listed_as_one_value(const struct policy_match *m, const char *name, json_t *list)
{
    for (const struct policy_rule *r = m->rules; r; r = r->next) {
        json_t *values = json_object_get(json_object_get(r->body, "allowed_parameters"), name);
        for (size_t i = 0; i < json_array_size(values); i++) {
            size_t found = 0;
            for (size_t k = 0; k < json_array_size(list); k++)
                found += has_item(as_text(m->arena, json_array_get(values, i)),
                                  as_text(m->arena, json_array_get(list, k)));
            if (found == json_array_size(list))
                return true;
        }
    }
    return false;
}

/* Counts the names, values and list items of a set of parameters. Long strings count extra. */
static uint64_t parameters_weight(json_t *parameters)
{
    enum { UNIT_BYTES = 64 };
    const char *name;
    json_t *value;
    uint64_t weight = 0;
    json_object_foreach(parameters, name, value)
    {
        weight += 1 + (strlen(name) + json_string_length(value)) / UNIT_BYTES;
        for (size_t i = 0; i < json_array_size(value); i++)
            weight += 1 + json_string_length(json_array_get(value, i)) / UNIT_BYTES;
    }
    return weight;
}

bool policy_parameter_cost_fits(const struct policy_match *m, json_t *parameters)
{
    uint64_t weight = 0;
    for (const struct policy_rule *r = m->rules; r; r = r->next)
        weight += 1 + parameters_weight(json_object_get(r->body, "allowed_parameters")) +
                  parameters_weight(json_object_get(r->body, "denied_parameters"));
    return weight <= 1 || weight * parameters_weight(parameters) <= POLICY_COMPARISONS_MAX;
}

bool policy_denies_parameter(const struct policy_match *m, json_t *parameters)
{
    const char *name;
    json_t *value;
    json_object_foreach(parameters, name, value)
    {
        struct parameter_rules denied = find_parameter(m, true, name, value);
        struct parameter_rules allowed = find_parameter(m, false, name, value);
        /* Reject a value that is explicitly denied. Also reject a list with an item that is not
         * allowed: the pattern "app-*" must not admit "app-a,admin", which is two items. */
        if (denied.star || denied.listed ||
            (json_array_size(value) > 1 && allowed.named && !allowed.listed &&
             !is_listed_as_one_value(m, name, value)))
            return true;
    }
    return false;
}

bool policy_allows_parameters(const struct policy_match *m, json_t *parameters)
{
    const char *name;
    json_t *value;
    for (const struct policy_rule *r = m->rules; r; r = r->next) {
        json_t *required = json_object_get(r->body, "required_parameters");
        for (size_t i = 0; i < json_array_size(required); i++)
            if (!json_object_get(parameters, json_string_value(json_array_get(required, i))))
                return false;
    }
    json_object_foreach(parameters, name, value)
    {
        struct parameter_rules allowed = find_parameter(m, false, name, value);
        if (allowed.any && !(allowed.named ? allowed.listed : allowed.star))
            return false;
    }
    return !policy_denies_parameter(m, parameters);
}

static int64_t lowest(const struct policy_match *m, const char *key)
{
    int64_t low = 0;
    for (const struct policy_rule *r = m->rules; r; r = r->next) {
        int64_t one = jsonr_get_integer(r->body, key);
        low = one && (!low || one < low) ? one : low;
    }
    return low;
}

bool policy_allows_response_wrapping_ttl(const struct policy_match *m, int64_t ttl_s)
{
    int64_t max = lowest(m, "max_wrapping_ttl");
    return ttl_s >= lowest(m, "min_wrapping_ttl") && (!max || (ttl_s && ttl_s <= max));
}
