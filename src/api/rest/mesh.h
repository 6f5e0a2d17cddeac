/* mesh: the requests below /v1/mesh, which node/mesh answers. */
#pragma once
#include "core/auth/auth.h"
#include "core/mesh/mesh.h"

/* In the order of route.def. From MESH_INIT on they are an administrator's. */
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

enum { MESH_TEXT_MAX = 8192 }; /* bytes of any text in a request */

/* What was left out is empty or 0. */
struct mesh_ask {
    enum mesh_verb verb;
    struct mesh_name name, caller; /* of service and from */
    struct span ns, service, from, method, path, after;
    struct span csr, token, chain, signature; /* signature: decoded */
    struct span domain, root_key, serial;     /* serial: lower case, digits alone */
    struct span environment, configs, secrets;
    int64_t ttl_s, uses, version; /* version: of after */
    bool export_root, force;
    bool local;            /* REVOKE, RENEW: of this region's own issuer, without the home */
    struct auth_goal role; /* ADMIT: what the service may do */
};
