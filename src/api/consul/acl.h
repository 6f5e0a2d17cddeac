/* acl: translates the rules of Consul's ACL policies into permissions on key ranges.
 *
 * In Consul, an exact rule beats every prefix rule, a longer prefix beats a shorter one, and among
 * equal rules deny beats write, list and read, in this order. A confman role cannot deny access.
 * All the rules of a token are therefore merged first, and the denied key ranges are left out of
 * the resulting permissions. A rule that cannot be expressed grants nothing, and is reported.
 * Source: Consul's documentation of ACL rules.
 *
 * Uses jansson. Everything is allocated in the arena. */
#pragma once
#include "base/arena.h"
#include "base/vec.h"
#include "core/auth/auth.h"

enum { ACL_RULES_MAX = 4096 }; /* maximum number of rules of one token */

enum acl_kind { ACL_KEY, ACL_SERVICE, ACL_NODE, ACL_SESSION, ACL_EVENT, ACL_QUERY, ACL_KINDS };
/* The access that a Consul ACL rule gives. If two rules have the same kind and name, the later
 * value in this list wins. */
enum acl_policy { ACL_READ, ACL_LIST, ACL_WRITE, ACL_DENY, ACL_POLICIES };

struct acl_rule {
    enum acl_kind kind;
    bool prefix;
    struct span name;
    enum acl_policy policy;
    const char *origin; /* where the rule is defined, such as "policy web"; used in reports */
};

struct acl_omission {
    const char *rule; /* the rule's text and where it comes from */
    const char *why;
};

/* The ACL rules of one token. The caller sets the input fields, which come first, and zeroes the
 * rest. */
struct consul_acl {
    struct arena *arena;
    bool allows_by_default; /* Consul's default_policy */
    bool key_list_policy;   /* Consul's enable_key_list_policy */
    /* The names of the existing services, in their original letter case. Consul's ACL rules are
     * case-sensitive, whereas confman's service names are not. */
    const struct span *services;
    size_t n_services;

    VEC(struct acl_rule) rules;
    VEC(struct acl_omission) omissions;
    VEC(struct auth_permission) permissions; /* disjoint, and sorted by key */
};

/* Adds the rules of an ACL policy, written in HCL or JSON. If `is_legacy_token` is set, every name
 * in the rules is a prefix, as in Consul's legacy tokens. Returns NULL, or a parse error. After an
 * error the caller must give the token no permissions at all, because the text may contain a deny
 * rule. */
const char *consul_acl_add_policy(struct consul_acl *a, struct span text, bool is_legacy_token,
                                  const char *source_label);
void consul_acl_add_service_identity(struct consul_acl *a, struct span service);
void consul_acl_add_node_identity(struct consul_acl *a, struct span node);
/* Translates the added rules into a->permissions. Rules that cannot be translated are added to
 * a->omissions. */
void consul_acl_translate_to_permissions(struct consul_acl *a);
void consul_acl_close(struct consul_acl *a);
