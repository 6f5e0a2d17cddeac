/* secrets: this node's seal, the REST API for secrets, and the Vault API (api/vault).
 *
 * The seal keys are read from files at startup and stay in dedicated memory pages. Every other key
 * is decrypted from the store for each request (about a microsecond each), held on the stack and
 * then wiped. A rotation therefore takes effect at once, and no cached key can leak. A request that
 * modifies a secret writes it on the condition that the record it read is unchanged, and retries
 * after a conflict.
 *
 * Vault clients read and write the same secrets. Their tokens and AppRoles are keys in the store
 * (core/bearer). The transit engine uses keys that are encrypted with a root key. */
#pragma once
#include <stdbool.h>
#include "base/buf.h"
#include "base/err.h"
#include "base/span.h"

struct call;
struct http_request;
struct node;
struct part;
struct secret_ask;
struct work_ops;

extern const struct part secrets_part;

/* Returns a value that proves to other regions that this region has the same seal key, without
 * revealing the key. Returns 0 if the node has no seal key. */
uint64_t secrets_compute_seal_proof(struct node *n, uint64_t federation);

/* Decrypts the newest version of a secret to resolve a reference in a config. Checks the caller's
 * read permission and writes an audit record. *data is in the per-iteration arena, and the caller
 * must wipe it. Fails with ERR_SECRET_NOT_FOUND, ERR_SEALED or an authorization error. */
enum err secrets_read_for_reference(struct call *call, const struct secret_ask *ask,
                                    struct span *data) MUST_CHECK;
extern const struct work_ops secrets_api_ops; /* handles calls that have call->rest->secret set */

/* ---- lockbox.c: encrypts the private keys of the mesh CA ---- */

/* Creates the key that encrypts the mesh CA's private keys, if it is missing. Returns true if it
 * has started a write for that; the caller must call again once the write is applied. Otherwise
 * sets *e to ERR_OK or ERR_SEALED. */
bool lockbox_ensure_key(struct call *call, enum err *e);
/* Both functions append their result to `out`. `aad` is the associated data, which must be
 * identical for encryption and decryption. They fail with ERR_SEALED or ERR_CORRUPT. */
enum err lockbox_encrypt(struct node *n, struct span aad, struct span plain,
                         struct buf *out) MUST_CHECK;
enum err lockbox_decrypt(struct node *n, struct span aad, struct span ciphertext,
                         struct buf *out) MUST_CHECK;

/* ---- the Vault API ---- */

/* Handles a complete request that arrived on a Vault listener. */
void vault_handle_request(struct call *call, const struct http_request *r);
/* Handles a Vault request on the native listener, where every route requires authentication. */
void vault_handle_native_request(struct call *call, const struct http_request *r);
