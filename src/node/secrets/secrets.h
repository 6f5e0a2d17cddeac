/* secrets: this node's seal, the storage of secrets, and their REST API.
 *
 * The seal keys are read from files at startup and stay in dedicated memory pages. Every other key
 * is decrypted from the store for each request (about a microsecond each), held on the stack and
 * then wiped. A rotation therefore takes effect at once, and no cached key can leak. A request that
 * modifies a secret writes it on the condition that the record it read is unchanged, and retries
 * after a conflict. */
#pragma once
#include <stdbool.h>
#include "base/buf.h"
#include "base/err.h"
#include "base/span.h"
#include "core/secret/keyring.h"
#include "io/cipher/cipher.h"

struct call;
struct call_request;
struct kv_version;
struct node;
struct subsystem;
struct reply;
struct rotation;
struct secret_answer;
struct secret_ask;
struct secret_work;
struct txn;

extern const struct subsystem secrets_subsystem;

/* Returns a value that proves to other regions that this region has the same seal key, without
 * revealing the key. Returns 0 if the node has no seal key. */
uint64_t secrets_seal_key_fingerprint(struct node *n, uint64_t federation_id);

/* Decrypts the newest version of a secret to resolve a reference in a config. Checks the caller's
 * read permission and writes an audit record. *data is in the per-iteration arena, and the caller
 * must wipe it. Fails with ERR_SECRET_NOT_FOUND, ERR_SEALED or an authorization error. */
enum err secrets_read_for_reference(struct call *call, const struct secret_ask *ask,
                                    struct span *data) MUST_CHECK;
/* The same without a caller and an audit record, for checks whose data never leaves the server. */
enum err secrets_peek(struct node *n, struct span name_space, struct span path,
                      struct span *data) MUST_CHECK;
struct referenced_secret;
/* Like secrets_read_for_reference, but writes no audit record, because a stream audits the secrets
 * when it sends them. `s` holds both the arguments and the results. */
enum err secrets_read_for_stream(struct call *call, struct referenced_secret *s) MUST_CHECK;
void secrets_handle_rest(struct call *call); /* starts a request of /v1/secrets or /v1/seal */
/* Receives the store's reply to a list, a status request or an unseal request. */
void secrets_on_rest_reply(struct call *call, const struct reply *reply);

/* Takes the reply to the initial read of a change, and passes it on to `resume`. If the change has
 * secrets, it first creates missing encryption keys, and lets the planner seal. */
void secrets_prepare_change(struct call *call, const struct reply *reply,
                            void (*resume)(struct call *call, const struct reply *reply));

/* Returns why no secret can be created at this path, or NULL. */
const char *secrets_path_error(struct node *n, struct span name_space, struct span path,
                               struct arena *arena);

/* True if a config would lose its secret or field if `data` became the secret's newest version.
 * Empty data stands for a deletion. */
bool secrets_data_breaks_reference(struct node *n, struct span name_space, struct span path,
                                   struct span data);
/* The same for a whole record under the store key of a secret. False if it cannot be decrypted. */
bool secrets_record_breaks_reference(struct node *n, struct span key, struct span record);
/* Returns the store key of a secret below the prefix that a config refers to, or an empty span. */
struct span secrets_find_referenced(struct node *n, struct span prefix);

/* ---- rotated.c: secrets that hold the login of a database ---- */

/* True if the rotation's password comes from a backup and is not checked yet. Clients may have
 * a later one that works, so they get ERR_ROTATION_PAUSED and keep it. */
bool secrets_withholds_login(const struct node *n, const struct rotation *r);
/* True if there are databases, and none of them or their rotations waits for a resume. */
bool secrets_has_live_passwords(struct node *n);
/* Gets the field "username". Returns false if the secret exists but has no such field. */
bool secrets_peek_username(struct node *n, struct span name_space, struct span path,
                           struct span *out);
bool secrets_has_login(struct node *n, struct span name_space, struct span path, struct span user,
                       struct span password);
/* Returns why the record with this store key must not be replaced or deleted as a whole, or NULL.
 * `key` may also be the prefix of a namespace's secrets. */
const char *secrets_why_rotation_forbids(struct node *n, struct span key);
/* Adds to `t` a new version with this login and the other fields of the newest version. */
enum err secrets_plan_login(struct node *n, struct txn *t, struct span name_space, struct span path,
                            struct span user, struct span password, int64_t *version) MUST_CHECK;

/* ---- lockbox.c: encrypts the private keys of the mesh CA and the cluster CA ---- */

enum seal_source {
    SEAL_SOURCE_FILE,
    SEAL_SOURCE_SHARES,
    SEAL_SOURCE_EXTERNAL, /* a transit server or a KMS */
    /* The seal key comes from --seal-key-file, but the root keys are not yet encrypted with the key
     * that this file now holds. */
    SEAL_SOURCE_REPLACED_FILE,
};
/* Returns the source of the seal key. If that is SEAL_SOURCE_FILE, also copies the seal key to
 * `key`, so that it can be sent to a joining member. This member must be unsealed. */
enum seal_source seal_export_key_for_join(struct node *n, uint8_t key[CIPHER_KEY]);
/* Returns the seal's settings for a new region, or ERR_SEAL_KIND if the seal is a key file. */
enum err seal_export_settings(struct node *n, struct span *out, const char **detail) MUST_CHECK;

/* Creates the key that encrypts the mesh CA's private keys, if it is missing. Returns true if it
 * has started a write for that; the caller must call again once the write is applied. Otherwise
 * sets *e to ERR_OK or ERR_SEALED. */
bool secrets_ensure_ca_wrapping_key(struct call *call, enum err *e);
/* Both functions append their result to `out`. `aad` is the associated data, which must be
 * identical for encryption and decryption. They fail with ERR_SEALED, ERR_CORRUPT or
 * ERR_REGION_JOINING. */
enum err secrets_encrypt_ca_key(struct node *n, struct span aad, struct span plain,
                                struct buf *out) MUST_CHECK;
enum err secrets_decrypt_ca_key(struct node *n, struct span aad, struct span ciphertext,
                                struct buf *out) MUST_CHECK;

/* ---- keys and encryption, also for the engines of node/vault ---- */

/* A key ring, which holds all versions of one encryption key. Each version is encrypted with a root
 * key. `at` is the ring's location in the store. */
struct key_ring {
    struct span at;
    enum secret_purpose purpose;
    struct span name;
};
struct key_ring ring_of_namespace(struct node *n, struct span name);
/* Starts a write that adds a key to the ring. With by_node, the write does not need the caller's
 * permissions.
 *
 * For a write through a Vault mount, pass the store key of the mount's record as `mount_key`. The
 * write then fails if that record changes. Without this check, the write could create a ring for a
 * mount that is being disabled, and so bring the mount back. */
enum err ring_add_key(struct call *call, const struct key_ring *r, bool by_node,
                      struct span mount_key) MUST_CHECK;
/* Reads the key ring stored under `at`; out->n is 0 if there is none yet. Fails with ERR_CORRUPT or
 * ERR_FORMAT. */
enum err seal_read_ring(struct node *n, struct span at, struct secret_keys *out) MUST_CHECK;
/* Returns the associated data (AAD) that binds a ciphertext to its purpose and location, in the
 * per-iteration arena. */
struct span seal_build_aad(struct node *n, enum secret_purpose purpose, struct span name_space,
                           struct span path, int64_t number);
/* Encrypts `plain`, with `aad` as associated data. The result is in the per-iteration arena. */
struct span seal_encrypt(struct node *n, const uint8_t *key, struct span aad, struct span plain);
/* Decrypts a wrapped key, given as `ciphertext`, with the key `by`. Returns ERR_CORRUPT on
 * failure. */
enum err seal_unwrap_key(struct node *n, const uint8_t *by, struct span aad, struct span ciphertext,
                         uint8_t key[CIPHER_KEY]) MUST_CHECK;
/* True if this node has the seal key that decrypts the root keys. Before root keys exist, having
 * any seal key is enough. */
bool seal_is_unsealed(struct node *n);
/* True if the store has no seal, and the node has no key or KMS with which to make one. */
bool seal_is_unconfigured(struct node *n);
/* Gets the ID of the seal key that opens the store's secrets. Returns false while sealed. */
bool seal_get_key_id(struct node *n, uint8_t id[CIPHER_ID]);
/* True if a seal key file is unreadable, or the files lack the key that opens the seal. The member
 * is then sealed, or would be after its next start, or would not start. */
bool seal_has_bad_key_file(struct node *n);
/* Decrypts the root key whose id is `by`, or the newest if `by` is NULL. Errors:
 * - ERR_SEALED.
 * - ERR_NOT_FOUND: no root key exists yet.
 * - ERR_REGION_JOINING: no root key has that id, but it may still arrive from another region.
 * - ERR_CORRUPT: no root key has that id, and none is expected to arrive. */
enum err seal_get_root_key(struct node *n, const uint8_t *by, uint8_t root[CIPHER_KEY]) MUST_CHECK;
/* Reports whether the regions are in sync, meaning that all can write and this member receives
 * their writes. Call it on each tick. Once `in_sync` has been true for a while, a missing
 * encryption key is reported as corruption instead of as a key that may still arrive. */
void secrets_note_regions_in_sync(struct node *n, bool in_sync);
bool secrets_regions_are_in_sync(const struct node *n); /* as last reported */
/* Ensures that a root key exists and is encrypted with the current seal key. Returns true if it
 * started a write for that; otherwise *e holds the result. */
bool seal_ensure_root_key(struct call *call, enum err *e);
void seal_get_status(struct node *n, struct secret_answer *out); /* the response to SECRET_STATUS */
const struct kv_version *secrets_store_get(struct node *n, struct span key);
/* secrets_decrypt_version decrypts version `v` of the secret named in the request `a`, into the
 * per-iteration arena. secrets_encrypt_version encrypts `data` into `v`. */
enum err secrets_decrypt_version(struct node *n, const struct secret_ask *a,
                                 const struct secret_version *v, struct span *data) MUST_CHECK;
enum err secrets_encrypt_version(struct node *n, const struct secret_ask *a, struct span data,
                                 struct secret_version *v) MUST_CHECK;

/* ---- keyring.c: the key archive, which keeps keys that are no longer in their key ring ---- */

struct archived_keyrings {
    struct secret_keys *items; /* in the per-iteration arena */
    size_t n;
};
struct archived_keyrings key_archive_read_keyrings(struct node *n, struct span ring_key);
/* Adds to `t` a write that copies `keys` to the key archive (core/secret/keyring.h). They are
 * encryption keys from the key ring stored at `ring_key`. In the archive, another region's write
 * cannot overwrite them. Does nothing if the cluster is not a region. */
void key_archive_add_encryption_keys_to_txn(struct node *n, struct txn *t, struct span ring_key,
                                            const struct secret_keys *keys);
/* Adds to t a deletion marker for the versions of this transit key, so that saved copies which
 * arrive later from another region are ignored. */
void key_archive_add_deletion_marker(struct node *n, struct txn *t, struct span ring_key);
/* Adds operations to `t` that remove a restored transit key's deletion markers, so that its
 * archived versions become usable again. `restored` is the key's encoded key ring. Other deleted
 * transit keys with the same name keep their markers. */
void key_archive_remove_deletion_markers(struct node *n, struct txn *t, struct span ring_key,
                                         struct span restored);
/* Returns the ID by which deletion markers identify a transit key. `key` must have at least one
 * version.
 *
 * The ID is the fingerprint of the key's first version. Code that removes that version must
 * therefore save the ID, in hex, in the key's setting KEY_ARCHIVE_ID_SETTING. This function then
 * reads it from there. */
uint64_t key_archive_compute_transit_key_id(const struct secret_keys *key);
#define KEY_ARCHIVE_ID_SETTING "first_fingerprint"
/* Adds to `t` the deletion of the key archive's entries in [from, end), if there are any. */
void key_archive_delete_range_in_txn(struct node *n, struct txn *t, struct span from,
                                     struct span end);

/* ---- verify.c: checking a backup, on a node that is not running ---- */

enum { SECRETS_WHY_MAX = 800 };

/* Obtains the seal key from the node's parameters or from `shares`, one on each line. Returns
 * ERR_SEALED if it is not available, ERR_SHARE if it is wrong, or ERR_CORRUPT; `why`
 * (SECRETS_WHY_MAX bytes) then has a message. */
enum err secrets_unseal_backup(struct node *n, struct span shares, char *why) MUST_CHECK;

/* Encrypts the key of a backup file with the seal key. The result, in the per-iteration arena, also
 * has the seal's settings, so that it can be opened without the store. It is empty if the node is
 * sealed. */
struct span secrets_wrap_backup_key(struct node *n, const uint8_t key[CIPHER_KEY]);
/* The reverse. It obtains the seal key, and fails, as secrets_unseal_backup does. */
enum err secrets_unwrap_backup_key(struct node *n, struct span wrapped, struct span shares,
                                   uint8_t key[CIPHER_KEY], char *why) MUST_CHECK;

struct secrets_verify_counts {
    size_t opened, failed;
    void (*on_failure)(struct secrets_verify_counts *tally, struct span store_key);
};
/* Decrypts every ciphertext in one record, and adds their number to *opened. `name` is the record's
 * store key without the prefix. */
typedef bool secrets_verifier(struct node *n, struct span name, struct span value, size_t *opened);
void secrets_verify_records_under_prefix(struct node *n, struct span prefix,
                                         secrets_verifier *verify,
                                         struct secrets_verify_counts *counts);
void secrets_verify_key_rings(struct node *n, struct secrets_verify_counts *counts);
void secrets_verify_secret_versions(struct node *n, struct secrets_verify_counts *counts);
void secrets_verify_transit_keys(struct node *n, struct secrets_verify_counts *counts);

/* ---- secret requests from APIs other than REST ---- */

/* Callbacks for the API-specific parts of a secrets request. */
struct secrets_responder {
    void (*result)(struct call *call, struct secret_answer *a);
    void (*error)(struct call *call, enum err e);
    /* Returns the store key of the request's mount record. */
    struct span (*mount_key)(struct call *call);
};

/* Executes the secret operation in call->rest->secret: responds from the current state, or commits
 * a write. `responder` is NULL for REST. *state starts as NULL, and the caller keeps it between the
 * runs of one request. */
void secrets_execute_request(struct call *call, const struct secrets_responder *responder,
                             struct secret_work **state);
/* Called when a write by secrets_execute_request has been applied. Responds, or runs the request
 * again if the write only created a missing encryption key. */
void secrets_on_committed(struct call_request *request, struct secret_work *state);
