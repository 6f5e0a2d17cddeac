/* secrets: this node's seal, secrets over REST, and the door for Vault's clients (api/vault).
 *
 * The seal's keys are read at the start from files and stay in pages of their own; all others are
 * opened anew for every request from the store's boxes (a microsecond each), on the stack, and
 * wiped: so what is rotated holds at once, and nothing else is kept to be lost. A call reads the
 * secret, and, if it writes, puts the changed record behind a compare of what it has read; when
 * that fails, another was quicker, and it tries again.
 *
 * Vault's clients read and write the same secrets. Their tokens and AppRoles are keys
 * (core/bearer); transit opens and seals with keys that a root key seals. */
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

/* Shows other regions that this one has the same seal key, without telling it; 0: there is none. */
uint64_t secrets_seal_proof(struct node *n, uint64_t federation);

/* The newest version for a reference in a config, in memory of the turn, which the caller wipes; as
 * the call may read it, and with a line in the audit log. ERR_SECRET_NOT_FOUND, ERR_SEALED, and
 * what the caller is refused with. */
enum err secrets_lend(struct call *call, const struct secret_ask *ask,
                      struct span *data) MUST_CHECK;
extern const struct work_ops secrets_door; /* of calls with call->rest->secret */

/* ---- lockbox.c: seals the private keys of the mesh's authority ---- */

/* Creates the sealing key if there is none. True: the call's running request has committed it, and
 * should call this again afterwards. Else *e: ERR_OK or ERR_SEALED. */
bool lockbox_prepare(struct call *call, enum err *e);
/* Both append to out. bound: what must be the same to open the box. ERR_SEALED, ERR_CORRUPT. */
enum err lockbox_seal(struct node *n, struct span bound, struct span plain,
                      struct buf *out) MUST_CHECK;
enum err lockbox_open(struct node *n, struct span bound, struct span box,
                      struct buf *out) MUST_CHECK;

/* ---- Vault's clients ---- */

/* A whole request that came in at such an address. */
void vault_open(struct call *call, const struct http_request *r);
/* The same at the native address, where every route needs a caller who is logged in. */
void vault_open_native(struct call *call, const struct http_request *r);
