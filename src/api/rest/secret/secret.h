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

/*
 * True if the latest version of the requested secret can be deleted. If configs still refer to the
 * secret, returns false and sets *out to an error response that lists them.
 */
bool rest_secret_can_be_deleted(const struct rest_call *call, const struct kv *kv,
                                struct arena *arena, struct http_answer *out);

/*
 * Builds the response to a successful secret operation. The temporary buffer is wiped, but the
 * response body may still hold plaintext.
 */
void rest_respond_secret(const struct secret_answer *a, struct arena *arena,
                         struct http_answer *out);
