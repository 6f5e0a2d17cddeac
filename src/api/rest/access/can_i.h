/* can_i: GET /v1/can-i and /v1/who-can, which tell who is allowed to do something, and why. */
#pragma once
#include "api/rest/rest.h"

enum can_i_kind {
    CAN_I_CONFIG,
    CAN_I_FLAG,
    CAN_I_SECRET,
    CAN_I_SERVICE,
    CAN_I_PROJECT,
    CAN_I_LOCK,
    CAN_I_CONSUL,
    CAN_I_KEY,
    CAN_I_VAULT,
    CAN_I_KINDS,
};

struct can_i_query {
    struct span user; /* the user whose permissions are checked; empty means the caller */
    struct span verb; /* the action to check; the valid verbs depend on `kind` */
    enum can_i_kind kind;
    struct span resource;
    struct span scope; /* the environment or namespace; empty if the kind has none */
};

struct can_i_result {
    bool allowed;
    /* What decided the result: "role", "policy", "guard", "account", "authentication" or
     * "default". */
    const char *decided_by;
    const struct span *names; /* the roles, policies or guards that decided */
    size_t n_names;
    const char *reason;
    const char *remedy; /* NULL if allowed */
    const char *api;    /* NULL unless the native API refuses the action and this one allows it */
};

static inline bool can_i_is_guarded(const struct can_i_result *r)
{
    return r->decided_by && strcmp(r->decided_by, "guard") == 0;
}

enum { WHO_CAN_SUBJECTS_MAX = 20000 };

enum who_can_type {
    WHO_CAN_USER,
    WHO_CAN_GROUP,
    WHO_CAN_ACCOUNT,
    WHO_CAN_KEY,
    WHO_CAN_LOGIN_ROLE,
    WHO_CAN_TOKEN,
    WHO_CAN_TYPES,
};

struct who_can_subject {
    struct span name, detail;
    const struct can_i_result *result;
    struct who_can_subject *next;
};

struct who_can_result {
    struct who_can_subject *first[WHO_CAN_TYPES]; /* a list for each type */
    bool everyone, truncated;
};

/* Builds and parses a sample REST request for `verb`, so that its permissions can be checked. The
 * request reads, puts or deletes a config or flag; for "admin" it changes a schema. A put gets a
 * placeholder value. Returns the errors of rest_parse_request. */
enum err can_i_build_sample_request(const struct can_i_query *q, const char *verb,
                                    struct arena *arena, struct rest_call *out,
                                    const char **detail) MUST_CHECK;
/* Returns the names in double quotes and separated by commas, for use in a message. */
const char *can_i_format_quoted_name_list(const struct span *names, size_t n, struct arena *arena);
void can_i_encode_response(const struct can_i_query *q, const struct can_i_result *r,
                           struct arena *arena, struct http_answer *out);
void who_can_encode_response(const struct can_i_query *q, const struct who_can_result *r,
                             struct arena *arena, struct http_answer *out);
