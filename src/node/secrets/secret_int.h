/* secret_int: internals of the secrets module: this node's seal, the keys in the store, and the
 * transactions that change them. */
#pragma once
#include <stdatomic.h>
#include "base/check.h"
#include "base/format.h"
#include "core/txn/txn.h"
#include "io/cipher/cipher.h"
#include "link/transit/transit.h"
#include "node/secrets/secrets.h"
#include "api/rest/rest.h"
#include "base/vec.h"
#include "node/audit/audit.h"
#include "node/host/host.h"
#include "node/params/slog.h"
#include "node/replica/replica.h"
#include "node/call/pipeline.h"

/* A node holds at most three seal keys: from the current key file, from the previous key file, and
 * from Shamir shares or an external server. */
enum { SEAL_KEYS = 3 };

/* This node's seal state. It lives in dedicated memory pages (cipher_pages). */
struct seal {
    size_t n_keys; /* 0 if the node is sealed */
    uint8_t keys[SEAL_KEYS][CIPHER_KEY], ids[SEAL_KEYS][CIPHER_ID];
    uint8_t shares[SECRET_SHARES_MAX][SECRET_SHARE_BYTES]; /* unseal shares received so far */
    size_t n_shares;
    uint8_t shares_seal_id[CIPHER_ID]; /* the seal for which those shares were entered */
    uint8_t lost_shares[SECRET_SHARES_MAX][SECRET_SHARE_BYTES]; /* of a seal that lost a conflict */
    size_t n_lost_shares;
    /* An operator has sealed this member. It stays so until root or a holder of the key unseals it.
     * `verifier` is the hash of the proof for the key that it had, whose ID is `sealed_id`. */
    bool by_hand;
    uint8_t verifier[CIPHER_HASH], sealed_id[CIPHER_ID];
    bool look;               /* the seal must be rechecked even though no write was applied */
    bool sealed;             /* secrets exist that this node cannot decrypt */
    int64_t looked, seen;    /* revisions of the store and of the seal at the last check */
    struct transit *transit; /* NULL if neither a transit server nor a KMS is configured */
};

/* Progress of the rewrap after a key rotation. It is meaningful only on the leader. */
struct rewrap {
    int64_t ring_revision; /* of the namespace's key ring when the current pass began */
    struct buf name, next; /* the namespace in progress, and the store key to resume at */
    size_t found;          /* secrets of that namespace that needed rewrapping in this pass */
    size_t waiting;        /* namespaces and transit keys still to be rewrapped */
};

struct secrets {
    struct seal *seal;
    struct rewrap rewrap;
    int64_t publish_ms;            /* when key_archive_replicate_new_keys next looks for keys */
    struct prng prng;              /* jitter for retries */
    struct worker *transit_worker; /* exists while the seal has a struct transit */
    /* When every other region will have sent its archived keys, or 0 while one cannot. */
    int64_t keys_complete_ms;
    int64_t next_key_warning_ms;
};

static inline struct seal *seal_of(const struct node *n)
{
    return n->state.secrets->seal;
}

/* ---- seal.c: encryption and the key hierarchy ---- */

/* Decrypts version *number of a ring's key. If *number is 0, uses the newest version and sets
 * *number. Fails with ERR_NOT_FOUND or an error of seal_get_root_key. */
enum err ring_get_key(struct node *n, const struct key_ring *r, int64_t *number,
                      uint8_t key[CIPHER_KEY]) MUST_CHECK;

/* Appends to out the plaintext of `box`, which version `number` of the ring's key has encrypted.
 * Also tries the kept keys of that number. Fails with ERR_SEALED, ERR_CORRUPT, or
 * ERR_REGION_JOINING if the key may still arrive from another region. */
enum err ring_decrypt(struct node *n, const struct key_ring *r, int64_t number, struct span aad,
                      struct span box, struct buf *out) MUST_CHECK;
/* Like ring_decrypt, for a box that holds a key. */
enum err ring_unwrap_key(struct node *n, const struct key_ring *r, int64_t number, struct span aad,
                         struct span box, uint8_t key[CIPHER_KEY]) MUST_CHECK;
bool key_has_id(const uint8_t key[CIPHER_KEY], const uint8_t *id);

int64_t seal_revision_of(const struct kv_version *v); /* v's mod_revision; 0 if v is NULL */

/* Commits a transaction on behalf of the call's current request. With by_node, the caller's
 * permissions are not checked. */
void seal_commit_txn(struct call *call, const struct txn *t, bool by_node);
/* Commits a change of the seal, once seal_authorize_change has allowed it. */
void seal_commit_change(struct call *call, const struct txn *t);
/* Adds to t a write of all root keys, encrypted with the seal key `by`. Creates the first root key
 * if there is none. */
enum err seal_put_root_keys(struct node *n, struct txn *t, const uint8_t by[CIPHER_KEY]) MUST_CHECK;
/* Adds a root key. The older root keys stay until nothing uses them (node/secrets/rewrap.c). */
enum err seal_rotate_root_key(struct call *call) MUST_CHECK;
/* Appends the encoded ring to out, with all its keys re-encrypted with the newest root key. */
enum err ring_rewrap(struct node *n, const struct key_ring *r, const struct secret_keys *before,
                     struct buf *out) MUST_CHECK;

/* ---- secret.c ---- */

enum err secrets_read_settings(struct node *n, struct span name_space,
                               struct secret_settings *out) MUST_CHECK;
/* False if the version is NULL, deleted or destroyed. */
bool secrets_is_readable(struct node *n, const struct secret_version *v);
/* Decrypts a version with its data key, into the per-iteration arena. */
enum err secrets_open_data(struct node *n, const struct secret_ask *a,
                           const struct secret_version *v, const uint8_t *key,
                           struct span *data) MUST_CHECK;
/* Returns the version that a write adds now, still without its boxes. */
struct secret_version secrets_next_version(struct node *n, const struct secret_ask *a,
                                           const struct secret *s,
                                           const struct secret_settings *all);

/* ---- rollback.c ---- */

/* Finds the version that the rollback of one secret asks for. *why may explain an error. */
enum err secrets_find_rollback_version(struct node *n, const struct secret_ask *a, struct secret *s,
                                       const struct secret_version **out,
                                       const char **why) MUST_CHECK;
/* Returns why no rollback may give the secret `s` the fields of `old`, or NULL. */
const char *secrets_why_not_restored(struct node *n, const struct secret_ask *a, struct secret *s,
                                     const struct secret_version *old);
struct secret_restore {
    const struct secret_ask *ask;
    struct secret *secret; /* as it is now */
    const struct secret_settings *settings;
    const struct secret_version *old;   /* secrets_why_not_restored must allow it */
    const struct secret_writes *backup; /* has the keys for a version that is not stored */
    struct span user;                   /* the caller, who may read and write the secret */
    /* The result: the old fields, or an empty span if the secret has them already. They are in the
     * per-iteration arena, and the caller must wipe them. */
    struct span data;
};
/* Reads the old version with the checks and the audit record of any read. */
enum err secrets_read_old_version(struct call *call, struct secret_restore *r) MUST_CHECK;

/* ---- rules.c ---- */

/* Returns why the call cannot create a secret at its path, or NULL. */
const char *secrets_folder_error(struct call *call);
/* Returns what is wrong with the name of a new secret or of its new namespace, or NULL. */
const char *secrets_name_error(struct node *n, struct span name_space, struct span path);
/* These return false if they have refused the call's write. */
bool secrets_check_namespace(struct call *call); /* for a rotation of the namespace's key */
/* Refuses a change of versions or settings that would not do what it says, or whose condition
 * fails. Takes from `a` the settings that only repeat what the client has read. */
bool secrets_check_effect(struct call *call, struct secret *s, const struct secret_settings *all,
                          struct secret_ask *a);
bool secrets_check_deletion(struct call *call);
bool secrets_check_fields(struct call *call, struct span data); /* for a new version */
/* Returns a warning if a draft's `data` lacks fields of the newest version, or NULL. */
const char *secrets_describe_drops(struct node *n, const struct secret_ask *a, struct span data);

/* ---- rotated.c ---- */

bool secrets_is_rotated(struct node *n, const struct secret_ask *a);
bool secrets_is_withheld(struct node *n, const struct secret_ask *a); /* secrets_withholds_login */
#define SECRET_IS_ROTATED                                                                          \
    "a rotation manages the username and password of this secret; change other fields with "       \
    "confman secret patch, or run confman rotation stop first"
/* False if the secret is rotated, and the new version `data` has another login. */
bool secrets_keeps_login(struct node *n, const struct secret_ask *a, struct span data);
/* Refuses the call and returns false if it would change or delete the login in a rotated secret.
 * `data` is the new version, or empty for a deletion. */
bool secrets_check_rotation(struct call *call, struct span data);
/* Adds the write of a new version to `t`. Defined in secret.c. */
enum err secrets_plan_version(struct node *n, struct txn *t, const struct secret_ask *a,
                              struct span data, int64_t *number) MUST_CHECK;

/* ---- keyring.c ---- */

bool secrets_cluster_is_federated(const struct node *n);
/* true if there are regions, and all are upgraded */
bool key_archive_is_enabled(const struct node *n);
/* Decrypts the kept root key with this id. Returns ERR_CORRUPT if there is none. */
enum err key_archive_find_root_key(struct node *n, const uint8_t *id,
                                   uint8_t root[CIPHER_KEY]) MUST_CHECK;
/* Adds to t a write of the seal key with this id, encrypted with its successor `by`. Kept root keys
 * need it, and so do those that another home may still deliver. */
void key_archive_add_old_seal_key(struct node *n, struct txn *t, const uint8_t *old_id,
                                  const uint8_t by[CIPHER_KEY]);
/* True if the current seal cannot decrypt a kept root key, because a seal that lost a conflict
 * encrypts it. With an id, the seal key with that id must also be such a one. */
bool key_archive_is_missing_seal_key(struct node *n, const uint8_t *id);
/* Proposes to keep the key of such a seal, encrypted with the current one. Returns ERR_NOT_FOUND if
 * the key is not needed. */
enum err key_archive_add_losing_seal(struct node *n, const uint8_t key[CIPHER_KEY]) MUST_CHECK;
int64_t key_archive_count_entries(struct node *n);
void key_archive_replicate_new_keys(struct node *n);

/* ---- seal_regions.c: one seal for all regions ---- */

/* Returns the stored configuration of the seal, or NULL for a key file or no seal. */
const struct kv_version *seal_find_config(struct node *n);
/* Adds to t a write of the configuration, for this cluster and for the other regions. */
void seal_put_config(struct node *n, struct txn *t, const struct secret_seal *config);
/* Adds only the write for the other regions. An empty configuration means a key file. */
void seal_add_replicated_config_to_txn(struct node *n, struct txn *t, const uint8_t *id,
                                       struct span config);
/* Shares the configuration of a seal that is older than the regions or their upgrade. */
void seal_replicate_existing_config(struct node *n);
/* Copies the current seal's configuration over an outdated local one. A region that is removed
 * drops the shared keys, and then has only the local configuration. */
void seal_copy_shared_seal_config_to_local(struct node *n);
/* True if the seal is a key file, and the root keys are still encrypted with the previous one. */
bool seal_has_new_key_file(struct node *n);
/* True if all regions have the earlier changes that this change of the seal relies on. */
bool seal_regions_are_ready(struct node *n, enum secret_verb verb);
/* Returns true if the regions allow the call's change of the seal now. Otherwise the call has been
 * refused, or waits and runs again. *polls counts those waits, and starts at 0. */
bool seal_check_regions(struct call *call, unsigned *polls);
enum err seal_import_settings(struct call *call, struct span text, const char **detail) MUST_CHECK;

/* ---- unseal.c: how this node obtains the seal key ---- */

void seal_wipe_keys(struct node *n);
void seal_by_hand(struct node *n);
/* Seals this node if a seal was imported whose key it does not have. */
void seal_forget_replaced_keys(struct node *n);
/* Reads the seal configuration from the store. Returns ERR_NOT_FOUND for a file seal or no seal. */
enum err seal_read_config(struct node *n, struct secret_seal *out) MUST_CHECK;
/* Returns what this node needs to open all secrets, or an empty span. Only with `errors` does the
 * text quote the errors of a key service. */
struct span seal_describe_wait(struct node *n, bool errors);
#define SEAL_KEY_ADVICE                                                                            \
    "create a key with (set -C; umask 077; head -c 32 /dev/urandom > seal.key), keep a copy of "   \
    "it, "                                                                                         \
    "and restart the server with --seal-key-file seal.key"
/* Processes an unseal request. Returns ERR_SHARE if the share is malformed or the shares combine to
 * a wrong key, ERR_SEAL_NONE if there is no seal yet, and ERR_PERMISSION_DENIED if an operator has
 * sealed the node, and the caller is neither root nor has the key. */
enum err seal_unseal(struct node *n, const struct secret_ask *a, bool by_root) MUST_CHECK;
/* Takes one share of a Shamir seal, and unseals the node at the threshold. Fails with ERR_SHARE. */
enum err seal_add_share(struct node *n, const struct secret_seal *config,
                        struct span text) MUST_CHECK;
/* Starts creating a Shamir seal. Returns ERR_SEAL_THERE if a seal exists and a->renew is not set.
 * The caller keeps new_key for seal_on_initialized. */
enum err seal_init(struct call *call, const struct secret_ask *a,
                   uint8_t new_key[CIPHER_KEY]) MUST_CHECK;
void seal_on_initialized(struct node *n, const struct secret_ask *a, uint8_t new_key[CIPHER_KEY],
                         struct secret_answer *out);
/* Installs `key` if it is the seal key that `config` describes. Returns false if it is not. */
bool seal_install_key_of(struct node *n, const struct secret_seal *config,
                         const uint8_t key[CIPHER_KEY]);
/* Returns this node's seal key with that ID, or NULL. */
const uint8_t *seal_find_key(const struct node *n, const uint8_t id[CIPHER_ID]);
/* Installs a seal key that an external server has decrypted. Returns ERR_SHARE if the key does not
 * match the seal. */
enum err seal_install_key(struct node *n, const uint8_t key[CIPHER_KEY]) MUST_CHECK;

/* Loads the key in seal-key-file and the previous key. Returns false if no file is configured or it
 * cannot be read. */
bool seal_load_key_file(struct node *n);
void secrets_refuse(struct call *call, enum err e, const char *detail); /* defined in secret.c */

/* ---- seal_transit.c: requests to an external transit server, on a worker thread ---- */

enum {
    SEAL_FETCH_MS = 5000,    /* timeout of one request */
    SEAL_ADDRESSES_MAX = 8,  /* addresses of the server, tried in order until one responds */
    SEAL_RETRY_MIN_MS = 500, /* delay after a failure; doubles with each further failure */
    SEAL_RETRY_MAX_MS = 30000,
    SEAL_TOKEN_MIN_MS = 1000, /* minimum interval between token checks */
    SEAL_TOKEN_MAX_MS = 3600 * 1000,
    SEAL_WHY_MAX = 700,
};

enum seal_task {
    SEAL_DECRYPT_KEY, /* decrypts job.sealed into job.key */
    SEAL_ENCRYPT_KEY, /* encrypts job.key into job.sealed and verifies the result */
    SEAL_TOKEN,       /* looks up and renews the token */
};

struct seal_job {
    struct job job;
    struct node *node;
    struct call *call; /* the waiting call; NULL for a background job or if the call ended */
    struct work work;  /* entry on the call's work stack */
    enum seal_task task;
    enum secret_seal_type type; /* transit server or KMS */
    bool busy;
    int64_t seen; /* revision of the seal when the job started */
    uint8_t key[CIPHER_KEY];
    char sealed[SECRET_SEALED_MAX + 1];
    enum err err;
    int status;       /* HTTP status; 0 if there was no response */
    int64_t asked_ms; /* the pause that the service has asked for, or 0 */
    char why[SEAL_WHY_MAX];
    int64_t ttl_s; /* SEAL_TOKEN only; 0 if the token never expires */
    bool renewable;
};

/* Auto-unseal state. Like struct seal, it lives in dedicated memory pages. */
struct transit {
    atomic_bool stop;
    char token[TRANSIT_TOKEN_MAX + 1]; /* from the environment; empty if a file is used */
    struct seal_job own, asked;        /* the background job, and the job for a client request */
    struct loop_timer timer;
    int64_t delay_ms, next_ms; /* current backoff, and earliest time of the next background job */
    int64_t token_ms;          /* time of the next token check; INT64_MAX for never */
    int64_t token_ends_ms;     /* token expiry; 0 if unknown or never */
    int64_t stamp;             /* change stamp of the credentials file when it was last used */
    int status;                /* last HTTP status; 0 if there was no response */
    char why[SEAL_WHY_MAX];    /* last error; empty after a success */
};

/* Returns false, and logs the reason, if the parameters are inconsistent. */
bool transit_open(struct node *n);
void transit_close(struct node *n);
void transit_tick(struct node *n);
/* Starts the next background job if one is due. */
void transit_start_due_job(struct node *n);
/* Has the key service decrypt the seal key on this thread, and returns the finished job. */
struct seal_job *transit_decrypt_and_wait(struct node *n, const struct secret_seal *config);
int seal_transit_status(const struct node *n);  /* last HTTP status; 0 if none */
int64_t seal_token_ttl_s(const struct node *n); /* seconds until the token expires; -1 if unknown */
/* Starts encrypting key on behalf of the call; seal_on_key_encrypted receives the result. Returns
 * ERR_TOO_MANY_REQUESTS if another call is already waiting. */
enum err transit_encrypt_seal_key(struct call *call, enum secret_seal_type type,
                                  const uint8_t key[CIPHER_KEY]) MUST_CHECK;

/* ---- seal_kms.c: KMS jobs, which also use struct transit ---- */
bool seal_type_is_configured(const struct params *p, enum secret_seal_type type);
#define KMS_SETTINGS "seal-aws-kms-key, seal-azure-key, seal-command or seal-pkcs11-module"
/* Returns an error message, or NULL if the settings are valid. */
const char *kms_validate_params(const struct params *p, struct arena *arena);
void kms_run_seal_job(struct job *job);
bool kms_pin_was_rejected(const struct seal_job *j);

/* ---- seal_change.c: migration between seal types ---- */

/* Checks the caller's permission to change the seal's configuration. */
enum err seal_authorize_change(struct call *call) MUST_CHECK;
/* Starts a seal migration. On failure, *detail may name the parameters to set. The caller keeps
 * new_key for seal_on_migrated. */
enum err seal_migrate(struct call *call, const struct secret_ask *a, uint8_t new_key[CIPHER_KEY],
                      const char **detail) MUST_CHECK;
void seal_on_migrated(struct node *n, const struct secret_ask *a, uint8_t new_key[CIPHER_KEY],
                      struct secret_answer *out);
/* Re-encrypts the seal key with the newest key of the transit server or KMS. */
/* Records that an operator has a copy of the seal key. */
enum err seal_confirm_copy(struct call *call, struct span key_id, const char **detail) MUST_CHECK;
enum err seal_rewrap(struct call *call, const char **detail) MUST_CHECK;
/* Continues the call when its transit or KMS job has finished. call is NULL if it has ended. */
void seal_on_key_encrypted(struct call *call, struct seal_job *j);
/* Proposes the cluster's first seal. This is best effort: a failure is only logged. */
void seal_create_first(struct node *n, const struct seal_job *j);

/* ---- rewrap.c: re-encryption after a key rotation ---- */

void rewrap_open(struct node *n);
void rewrap_close(struct node *n);
void rewrap_get_progress(struct node *n, struct secret_answer *out);
void rewrap_tick(struct node *n);
size_t rewrap_waiting(const struct node *n); /* namespaces and keys still to be rewrapped */
