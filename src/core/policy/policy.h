/* policy: parses and evaluates Vault's ACL policies and password policies.
 *
 * Among all rules of a token's policies that match a path, the most specific pattern decides. Rules
 * with that same pattern are combined, and a "deny" among them wins. A pattern may end with "*",
 * and "+" matches one path segment. tests/vault/vault_clients.py compares the decisions with
 * Vault's. This module does no I/O. */
#pragma once
#include "base/arena.h"
#include "wire/json/json.h"

enum { POLICY_BYTES_MAX = 256 << 10, POLICY_WHY_MAX = 300, POLICY_PASSWORD_MAX = 100 };
/* A list parameter with more items than this fails every constraint on its values. */
enum { POLICY_LIST_MAX = 1000 };
/* Limits the work of checking one request: the number of its parameters, multiplied by the number
 * of parameter constraints in the matching rules. */
enum { POLICY_COMPARISONS_MAX = 5000000 };

/* Capability bits. The name of bit i is policy_capabilities[i]. */
enum {
    POLICY_CREATE = 1,
    POLICY_DELETE = 2,
    POLICY_DENY = 4,
    POLICY_LIST = 8,
    POLICY_PATCH = 16,
    POLICY_READ = 32,
    POLICY_SUDO = 256,
    POLICY_UPDATE = 512,
};
extern const char *const policy_capabilities[]; /* in alphabetical order, NULL-terminated */
extern const char policy_default[];             /* the initial text of the policy "default" */

/* Parses a policy in HCL or JSON. The caller must json_decref the result. On error, returns NULL
 * and writes the reason to why. */
json_t *policy_parse_acl(struct span text, char *why);

/* The state of matching one path against a token's policies. Set arena, path, variable and context,
 * then call policy_find_matching_rules for each policy. */
struct policy_match {
    struct arena *arena;
    struct span path;
    /* Returns the value of the template variable {{name}}, or NULL if it has none. In a deny rule,
     * a variable without a value matches any text. Any other rule that uses such a variable is
     * skipped. */
    const char *(*variable)(void *context, struct span name);
    void *context;
    /* If set, slashes and wildcards in a template variable's value are substituted as plain text. A
     * match made in this mode may be used only to restrict access, never to grant it. */
    bool literal;
    /* Set if the path is case-insensitive. If `literal` is set too, patterns are converted to lower
     * case before they are matched. */
    bool ignores_case;

    /* Output: true if the policy has a rule that would match differently with `literal` set. */
    bool skipped;
    struct span pattern; /* the most specific matching pattern so far */
    unsigned capabilities;
    struct policy_rule *rules; /* all rules with that pattern; NULL if none matches */
    bool below;  /* true if some rule grants access to a path that starts with the requested path */
    bool denied; /* a deny rule applies, even if other patterns are more specific */
};
void policy_find_matching_rules(struct policy_match *m, json_t *policy);
bool policy_has_deny(json_t *policy); /* policy may be NULL */
/* Returns the path pattern of the policy's rule number `i` if that is a "deny", or else NULL. */
const char *policy_deny_pattern(json_t *policy, size_t i);
/* True if the most specific matching pattern, which decides access, has no wildcard. */
bool policy_best_match_has_no_wildcard(const struct policy_match *m);
/* True if the matched rules allow a request with these parameters. */
bool policy_allows_parameters(const struct policy_match *m, json_t *parameters);
/* True if the matched rules allow this response-wrapping TTL. ttl_s is 0 if the response is not
 * wrapped. */
bool policy_allows_response_wrapping_ttl(const struct policy_match *m, int64_t ttl_s);
/* True if a matched rule explicitly rejects the value of a parameter. Missing required parameters
 * and parameters that no rule names are not checked. */
bool policy_denies_parameter(const struct policy_match *m, json_t *parameters);

/* Matches text against a pattern in which "*" stands for any number of characters. */
bool policy_glob_matches(const char *pattern, const char *text);
/* Parses "90", "1h30m", "1.5h" or "7d" into seconds, rounded up. The limit is 100 years. */
bool policy_parse_duration(struct span text, int64_t *seconds);

/* ---- passwords ---- */

/* Parses a password policy. The caller must json_decref the result. On error, returns NULL and
 * writes the reason to why. */
json_t *policy_parse_password_policy(struct span text, char *why);
void policy_generate_password(json_t *policy, const uint64_t random[2 * POLICY_PASSWORD_MAX],
                              struct buf *out);

/* ---- limits on work ---- */

/* False if checking these parameters against the matching rules would exceed
 * POLICY_COMPARISONS_MAX. */
bool policy_parameter_cost_fits(const struct policy_match *m, json_t *parameters);
/* Checks that a policy that is about to be written does not grow too large when it is parsed. A
 * block's label is its name, such as "a/b" in `path "a/b" { ... }`. In JSON, many blocks can share
 * one label, but parsing gives each block its own copy. Returns false if these copies total more
 * than POLICY_BYTES_MAX bytes. */
bool policy_check_total_size_of_block_labels(struct span text, char *why);
