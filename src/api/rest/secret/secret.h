/* secret: secrets and the seal over REST. */
#pragma once
#include "api/rest/rest.h"
#include "core/secret/secret.h"

/* What the core is asked for a secret_ask: whether it may be, and for what it rests on. */
void rest_secret_request(const struct secret_ask *a, struct arena *arena, struct request *out);

/* Whether the newest version of the secret that is asked for may go; false: others refer to it, and
 * they are the answer. */
bool rest_secret_free(const struct rest_call *call, struct arena *arena, struct http_answer *out);

/* The answer to one of secrets that went well. What it wrote the data to is wiped, but the body. */
void rest_secret(const struct secret_answer *a, struct arena *arena, struct http_answer *out);
