/* policy: Vault's ACL policies and password policies: reading them, and what they decide.
 *
 * Of all rules of a token's policies that match a path, the most specific pattern decides; rules
 * with that same pattern add up, and "deny" among them wins. A pattern may end with "*" and have
 * "+" for one segment. tests/server/vault_clients.py compares the verdicts with Vault's. Pure. */
#pragma once
#include "base/arena.h"
#include "wire/json/json.h"

enum { POLICY_BYTES_MAX = 256 << 10, POLICY_WHY_MAX = 300, POLICY_PASSWORD_MAX = 100 };
enum { POLICY_LIST_MAX = 1000 }; /* a longer list fails every constraint on its values */

/* Bit i is called policy_capabilities[i]. */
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
extern const char *const policy_capabilities[]; /* in alphabetical order, then NULL */
extern const char policy_default[]; /* the text of "default" until somebody writes another */

/* The rules of a policy in HCL or JSON, for json_decref; NULL: why has the reason. */
json_t *policy_read(struct span text, char *why);

/* Begins with the first four members set; policy_match adds one policy after the other. */
struct policy_match {
    struct arena *arena;
    struct span path;
    /* What {{name}} stands for in a pattern; NULL: nothing, and the rule does not apply. */
    const char *(*variable)(void *context, struct span name);
    void *context;

    struct span pattern; /* the most specific one so far */
    unsigned capabilities;
    struct policy_rule *rules; /* all with that pattern; NULL: nothing matches */
    bool below;                /* some rule grants something that begins with the path */
};
void policy_match(struct policy_match *m, json_t *policy);
bool policy_is_exact(const struct policy_match *m); /* the deciding pattern has no wildcard */
/* Whether the rules found allow these parameters, and this wrapping TTL (0: not wrapped). */
bool policy_allows_parameters(const struct policy_match *m, json_t *parameters);
bool policy_allows_wrapping(const struct policy_match *m, int64_t ttl_s);
bool policy_denies_parameters(const struct policy_match *m, json_t *parameters); /* that part */

/* "*" stands for any number of characters. */
bool policy_glob(const char *pattern, const char *text);
/* "90", "1h30m", "1.5h" or "7d" as seconds, rounded up; at most 100 years. */
bool policy_duration(struct span text, int64_t *seconds);

/* ---- passwords ---- */

/* As policy_read. */
json_t *policy_password_read(struct span text, char *why);
void policy_password(json_t *policy, const uint64_t random[2 * POLICY_PASSWORD_MAX],
                     struct buf *out);
