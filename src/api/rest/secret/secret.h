/* secret: secrets and the seal over REST. */
#pragma once
#include "api/rest/rest.h"
#include "core/secret/secret.h"

/*
 * Builds the initial store request for a secret operation. That request checks the caller's
 * permission and reads the keys that the operation depends on.
 */
void rest_build_secret_request(const struct secret_ask *a, struct arena *arena,
                               struct request *out);

/* Returns what the call's secret operation does, for the "deny" rules of Vault's policies. */
struct secret_access rest_secret_access(const struct rest_call *call, struct arena *arena);

struct secret_loss;
/* Looks for configs that a write of a secret would break, unless the write is forced. If there are
 * any, returns false with an error response in *out. */
bool rest_check_secret_loss(const struct rest_call *call, const struct kv *kv,
                            const struct secret_loss *loss, struct arena *arena,
                            struct http_answer *out);

/* These write the fields of a secret in a list of changes, and the field "secrets_left". */
void rest_write_secret_change(struct jsonw *w, const struct change *x);
void rest_write_secrets_left(struct jsonw *w, const struct change_set *c);

/*
 * Builds the response to a successful secret operation. The temporary buffer is wiped, but the
 * response body may still hold plaintext.
 */
void rest_respond_secret(const struct secret_answer *a, const char *warning, struct arena *arena,
                         struct http_answer *out);
