/* can_i: GET /v1/can-i, which tells whether a user is allowed to do something, and why. */
#pragma once
#include "api/rest/rest.h"

enum can_i_kind {
    CAN_I_CONFIG,
    CAN_I_FLAG,
    CAN_I_SECRET,
    CAN_I_SERVICE,
    CAN_I_CONSUL,
    CAN_I_KEY,
    CAN_I_VAULT,
    CAN_I_KINDS,
};

struct can_i_query {
    struct span user; /* empty for the caller */
    struct span verb; /* one of the kind's verbs */
    enum can_i_kind kind;
    struct span resource;
    struct span scope; /* the environment or namespace; empty if the kind has none */
};

struct can_i_result {
    bool allowed;
    /* What decides: "role", "policy", "guard", "account", "authentication" or "default". */
    const char *decided_by;
    const struct span *names; /* of the roles, policies or guards */
    size_t n_names;
    const char *reason;
    const char *remedy; /* NULL if allowed */
};

/* Parses the REST request that reads, puts or deletes a config or flag, or for "admin" sets its
 * schema. A put has a placeholder value. Returns the errors of rest_call. */
enum err can_i_parse_request(const struct can_i_query *q, const char *verb, struct arena *arena,
                             struct rest_call *out, const char **detail) MUST_CHECK;
/* Formats names as "a", "b". */
const char *can_i_quote_names(const struct span *names, size_t n, struct arena *arena);
void can_i_encode(const struct can_i_query *q, const struct can_i_result *r, struct arena *arena,
                  struct http_answer *out);
