/* holders: who can act with a role without being listed as its user, for who-can. */
#pragma once
#include "base/arena.h"
#include "core/bearer/bearer.h"

struct node;

/* A rule that gives a role to those whose OIDC token has a claim. */
struct oidc_mapping {
    struct span issuer, condition, role; /* The condition is "claim=value". */
};
struct oidc_mappings {
    struct oidc_mapping *items;
    size_t n;
};
/* Lists the rules of all issuers that this member is configured with. */
struct oidc_mappings oidc_list_mappings(const struct node *n, struct arena *arena);

/* Reads the Vault token stored at `key`. True if it is valid, also outside Vault's API. */
bool client_token_works_outside_vault(struct node *n, struct span key, struct bearer_token *out);
