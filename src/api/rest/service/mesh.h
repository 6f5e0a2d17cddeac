/* mesh: the parsed requests under /v1/mesh, which node/mesh handles. */
#pragma once
#include "core/auth/auth.h"
#include "core/mesh/mesh.h"

/* In the same order as in route.def. MESH_INIT and the verbs after it are for administrators. */
enum mesh_verb {
    MESH_OVERVIEW,
    MESH_EXPLAIN,
    MESH_TRUST,
    MESH_CERTIFICATE,
    MESH_INIT,
    MESH_ADMIT,
    MESH_REMOVE,
    MESH_REVOKE,
    MESH_ROTATE,
    MESH_RENEW
};

enum { MESH_TEXT_MAX = 8192 }; /* maximum length of any string in a request */

/* A parsed request. Omitted fields are empty or 0. */
struct mesh_rest_request {
    enum mesh_verb verb;
    struct mesh_name name, caller; /* the parsed forms of `service` and `from`, below */
    struct span ns, service, from, method, path, after;
    struct span csr, token, chain, signature; /* signature is already base64-decoded */
    struct span domain, root_key, serial;     /* serial is lower-case hex without colons */
    struct span environment, configs, secrets;
    /* `version` is the CA version that the client already has, from the parameter "after". */
    int64_t ttl_s, uses, version;
    bool export_root, force;
    /* For MESH_REVOKE and MESH_RENEW: act on this region's issuing CA without involving the home
     * region. */
    bool local;
    struct auth_goal role; /* for MESH_ADMIT: the permissions that the service gets */
};
