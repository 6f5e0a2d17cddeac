/* enroll: the parsed requests for the cluster CA and join tokens, which node/enroll handles. */
#pragma once
#include <stdint.h>
#include "base/span.h"

enum enroll_verb {
    ENROLL_GET_TRUST,
    ENROLL_GET_STATUS,
    ENROLL_CREATE_CA,
    ENROLL_ROTATE_CA,
    ENROLL_FINISH_ROTATION,
    ENROLL_LIST_TOKENS,
    ENROLL_CREATE_TOKEN,
    ENROLL_REVOKE_TOKEN,
    ENROLL_JOIN,
};

enum { ENROLL_TEXT_MAX = 16384 }; /* maximum length of any string in a request */

/* A parsed request for the cluster CA, a join token or a join. Omitted fields are empty or 0. */
struct enroll_request {
    enum enroll_verb verb;
    struct span certificate, key; /* a CA that the operator supplies */
    struct span token_id;
    int64_t uses, ttl_s;
    /* These fields are for a join token that adds a region. `region` is the new region's name, and
     * `this_region` is the existing cluster's region name. */
    struct span region, this_region;
    struct span token, csr, name, host, replace;
    int64_t peer_port;
    /* True if the joining machine has its own seal settings, so it is not sent the seal key. */
    bool own_seal;
};
