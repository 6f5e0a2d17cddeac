/* consul_token: maps the secret of an imported Consul token to an API key of a service account.
 *
 * The account's name and the API key are derived from the secret by hashing. The server therefore
 * needs no index of Consul tokens, and stores only a hash, as for any other API key. The derivation
 * must never change, or imported tokens would stop working. This module does no I/O. */
#pragma once
#include "core/account/account.h"

/* The name prefix of the service accounts that represent imported Consul tokens. */
#define CONSUL_TOKEN_ACCOUNTS "consul-"
#define CONSUL_TOKEN_KEY_ID "00000000"

/* Minimum length of a token's secret. The account's name is a public hash of the secret, so a
 * shorter secret could be guessed offline. */
enum { CONSUL_TOKEN_SECRET_MIN = 22 };

struct consul_token {
    struct span account;
    struct span key;            /* the derived API key, "cmk_..." */
    uint8_t hash[ACCOUNT_HASH]; /* hash of the API key's secret, as the account stores it */
};

/* Returns false if the secret is too short, or has the form of one of confman's own tokens. */
bool consul_token_derive_from_secret(struct span secret,
                                     void (*sha256)(struct span data, uint8_t *out),
                                     struct arena *arena, struct consul_token *out) MUST_CHECK;
