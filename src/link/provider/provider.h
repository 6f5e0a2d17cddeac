/* provider: validates the paths and parses the responses of an external Vault or OpenBao server,
 * from which secret references in configs are resolved. Does no I/O. */
#pragma once
#include "base/arena.h"
#include "base/buf.h"

enum {
    PROVIDER_ANSWER_MAX = 256 << 10,
    PROVIDER_LEASE_ID_MAX = 1024,
    PROVIDER_LEASE_MAX_S = 1 << 30,
};

/* Returns why the path must not be read, or NULL if it is allowed. */
const char *secret_provider_validate_path(struct span path);

struct provider_response {
    struct span data;     /* a JSON object (for KV version 2, without metadata), or empty */
    struct span lease_id; /* empty if there is no lease */
    int64_t lease_s;      /* lease duration of the secret or the renewed token */
    bool renewable;
};
/* Parses the response to a read or renewal. Returns false if it is malformed. The response holds
 * secrets, so pass an arena that wipes its memory. */
bool secret_provider_parse_response(struct span body, struct arena *arena,
                                    struct provider_response *out);
