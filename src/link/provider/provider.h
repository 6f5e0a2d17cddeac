/* provider: the paths and answers of an outside Vault or OpenBao that references read. Pure. */
#pragma once
#include "base/arena.h"
#include "base/buf.h"

enum {
    PROVIDER_ANSWER_MAX = 256 << 10,
    PROVIDER_LEASE_ID_MAX = 1024,
    PROVIDER_LEASE_MAX_S = 1 << 30,
};

/* NULL, or why the path must not be read. */
const char *provider_path_fault(struct span path);

struct provider_answer {
    struct span data;     /* a JSON object; of KV version 2, without its metadata; or empty */
    struct span lease_id; /* empty: it has none */
    int64_t lease_s;      /* of the secret, or of a renewed token */
    bool renewable;
};
/* The body of a read or a renewal; false: it is none. The arena must wipe its memory. */
bool provider_read(struct span body, struct arena *arena, struct provider_answer *out);
