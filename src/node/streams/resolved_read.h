/* resolved_read: one read of a subscription's resolved configs, and what it depended on. */
#pragma once
#include "node/streams/subscription_view.h"

/* A secret or an external value that the read used, or failed to get. */
struct used_secret {
    struct referenced_secret secret;
    enum err err;
    uint64_t audited; /* the number of the last message for which it was audited */
};

struct read_config {
    struct span name, json;
    uint64_t hash;
    size_t secrets_end; /* its entries of resolved_read.secrets end before this index */
};

struct resolved_read {
    struct arena arena;
    enum err err;
    const char *detail;
    bool pending;    /* it failed because an external provider has not answered yet */
    bool unresolved; /* some config has a reference that cannot be resolved */
    VEC(struct read_config) configs; /* sorted by name */
    VEC(struct used_secret *) secrets;
    VEC(struct span) keys; /* the store keys that references were looked up under */
    int64_t valid_ms;      /* how long the result holds without a write; 0 for ever */
    uint64_t digest;       /* of the configs and the keys */
};

/* Reads with the permissions of the subscription's caller. `waited_ms` is how long it has been
 * waiting for external providers. */
void resolved_read_open(struct resolved_read *r, const struct subscription *u,
                        const struct rollout_view *rollouts, uint64_t seed, int64_t waited_ms);
void resolved_read_close(struct resolved_read *r);
/* Audits the secrets of config i that were not audited for this message yet. */
void resolved_read_audit(struct resolved_read *r, size_t i, struct call *call, uint64_t message);
