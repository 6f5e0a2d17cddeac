/* public: keys that may be given to browsers and phones, "cmp_NAME_ID_SECRET".
 *
 * A public key belongs to an account that has no user. The account stores the hash of the whole
 * token, whereas authentication looks for the hash of the secret alone. So no spelling of a public
 * key ever authenticates a caller, in this release or an earlier one, and only node/public accepts
 * it. Pure. */
#pragma once
#include "core/account/account.h"

#define PUBLIC_TOKEN_PREFIX "cmp_"

enum { PUBLIC_ORIGINS_MAX = 50, PUBLIC_ORIGIN_BYTES_MAX = 300 };

/* Finds the account's name and the key's ID. Returns false if this is not a public key. */
bool public_token_split(struct span token, struct span *name, struct span *id);
/* Rewrites an origin as browsers send it (RFC 6454 6.2). Its host may begin with "*.", and "*"
 * stands for all origins. Returns false if it is not an origin. */
bool public_origin_normalize(struct span *origin, struct arena *arena);
bool public_origin_is_allowed(const struct account *a, struct span origin);
