/* issuer_int: what the rest of the identity module needs of registered issuers. */
#pragma once
#include "node/identity/issuer/issuer.h"
#include "node/identity/oidc_int.h"

/* ---- registered.c ---- */

void issuers_reload(struct node *n); /* Call it when the whole state has been replaced. */
void issuers_on_keys_changed(struct node *n, const struct kv_change *changes, size_t count);

/* ---- bound.c ---- */

/* Authenticates the call if its token was recently verified, and its key is unchanged. */
bool binding_accept_cached(struct call *call, struct span token);
/* True if the token is to be judged as a key, and not by the issuers of the server's parameters. */
bool binding_is_meant(struct node *n, struct span token);
/* Like oidc_authenticate. The reason of a refusal goes to caller.why. */
enum err binding_authenticate(struct call *call, struct span token, bool may_wait) MUST_CHECK;
/* True if a bound token has authenticated the call as `user`, which may be empty if it is the
 * call's current user. */
bool binding_is_used(const struct call *call, struct span user);
/* Returns when the key of such a call expires: 0 if never, BEARER_ENDED if it is gone. */
int64_t binding_expiry_ms(struct call *call, struct span user);
/* Returns the record of such a call's credential, which ends with the token and with the key. */
struct bearer_origin binding_describe(struct call *call, struct span token);
