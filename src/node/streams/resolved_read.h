/* resolved_read: one read of resolved configs, and what it depended on. */
#pragma once
#include "base/siphash.h"
#include "node/streams/subscription_view.h"

/* A secret or an external value that the read used, or failed to get. */
struct used_secret {
    struct referenced_secret secret;
    enum err err;
    /* The ID of the last outgoing message that used this secret, so that the secret is audited only
     * once per message. */
    uint64_t audited;
};

/* Figures of one config, or their sums for several, so that a change can update them. */
struct resolved_sum {
    uint64_t digest;   /* for clients: equal on all members, and includes the secrets' versions */
    uint64_t identity; /* hash of the digest, the config's hash and the keys that it looked up */
    uint32_t configs, bytes, work, secrets, unresolved;
};
void resolved_sum_add(struct resolved_sum *sum, const struct resolved_sum *part, int sign);

struct read_config {
    struct span name;
    struct span json, value; /* only one of the two is set, depending on wants_values */
    uint8_t type;
    uint64_t hash, template_hash;
    /* The index in resolved_view_reader.secrets just past this config's last secret. Its first
     * secret is at the previous config's `secrets_end`. */
    size_t secrets_end;
    size_t first_key,
        n_keys; /* its part of resolved_view_reader.keys, unless wants_values is set */
    struct resolved_sum sum;
};

struct resolved_view_reader {
    struct arena arena;
    enum err err;
    const char *detail;
    bool pending;           /* the read failed because an external provider has not answered yet */
    bool denied;            /* the user may not read some config that a reference leads to */
    enum err first_failure; /* the error of the first config that cannot be resolved */
    const char *first_failure_detail;
    VEC(struct read_config) configs; /* sorted by name */
    VEC(struct used_secret *) secrets;
    VEC(struct span) keys; /* the store keys that were read to resolve references */
    int64_t valid_ms; /* how long the result stays valid if nothing is written; 0 for no limit */
    VEC(struct span) permitted; /* the keys on which the user's read permission was needed */
    struct resolved_sum sum;
};

struct resolved_query {
    struct call *call; /* the call whose permissions apply */
    const struct delivery_scope *scope;
    const struct rollout_view *rollouts;
    bool is_partial; /* read only the configs with these sorted names */
    const struct span *names;
    size_t n_names;
    int64_t waited_ms;    /* how long the call has been waiting for external providers */
    bool wants_values;    /* return plain values instead of JSON list items */
    bool without_secrets; /* omit the configs that refer to a secret, and read no secrets */
    /* Optional filter. A config for which it returns false is left out of the result. With a
     * filter, the scan also skips the keys that `user` may not read, so those keys do not count
     * towards the read's limits. */
    bool (*is_listed)(void *context, struct span name);
    void *context;
    struct span user;
};

/* Secret parameters of the hash functions. Each process chooses them at random. */
struct resolved_hash_keys {
    uint64_t seed;               /* seed for config hashes and digests */
    struct siphash_key external; /* key for the fingerprints of external values */
};

void resolved_view_reader_open(struct resolved_view_reader *r, const struct resolved_query *query,
                               const struct resolved_hash_keys *keys);
void resolved_view_reader_close(struct resolved_view_reader *r);
/* True if the caller, who is another user, is sure to get the same result. */
bool resolved_view_reader_suits(const struct resolved_view_reader *r, struct call *call);
/* Writes an audit record for each secret that config `config_index` uses. A secret is recorded only
 * once per `message_id`. After an error, the config must not be sent. */
enum err resolved_view_audit_secrets_of_config(struct resolved_view_reader *r, size_t config_index,
                                               struct call *call, uint64_t message_id);
/* Audits all secrets of a read that is sent as one response. */
enum err resolved_view_audit_all_secrets(struct resolved_view_reader *r, struct call *call);
