/* database_int: declarations shared by the files of the rotation engine. */
#pragma once
#include "base/check.h"
#include "base/format.h"
#include "base/text.h"
#include "io/cipher/cipher.h"
#include "node/database/database.h"
#include "node/host/host.h"
#include "node/replica/replica.h"
#include "node/secrets/secrets.h"
#include "wire/json/json.h"

/* ---- plan.c ---- */

/* Both write the record on the condition that the stored one is unchanged. */
void database_txn_put(struct node *n, struct txn *t, const struct database_record *d);
void rotation_txn_put(struct node *n, struct txn *t, const struct rotation *r);
/* Makes a password, and returns it encrypted. */
enum err database_encrypt_new_password(struct node *n, struct span database,
                                       struct span *out) MUST_CHECK;

/* ---- neighbours.c: the other databases of a server, which has one set of accounts ---- */

/* One write gives a new administrative password to a database and to this many others. */
enum { DATABASE_SHARERS_MAX = 24 };

struct databases {
    struct database_record *items; /* in the per-iteration arena */
    size_t n;
};

struct databases database_list_neighbours(struct node *n, const struct database_record *d);
/* Lists the neighbours that have the same administrative user and password. */
struct databases database_list_sharers(struct node *n, const struct database_record *d);
/* Gives d the login of the neighbour that was written last, among those with d's user if it has
 * one. Fails with ERR_NOT_FOUND if there is none. */
enum err database_borrow_login(struct node *n, struct database_record *d) MUST_CHECK;
/* Writes an encrypted administrative password to d and to its sharers. */
enum err database_txn_put_login(struct node *n, struct txn *t, const struct database_record *d,
                                struct span password) MUST_CHECK;

/* ---- proof.c ---- */

struct proofs *proofs_open(struct node *n);
void proofs_close(struct node *n, struct proofs *p);
void proofs_tick(struct node *n, struct proofs *p);
bool proofs_handle_frame(struct node *n, struct proofs *p, uint64_t from,
                         const struct peer_frame *f);
/* Lists what keeps the old password of a waiting rotation valid, in the per-iteration arena. */
struct holders rotation_list_holders(struct node *n, const struct rotation *r);

/* ---- status.c ---- */

void rotation_write_json(struct node *n, const struct rotation *r, struct jsonw *w);
void rotations_write_series(struct node *n, struct buf *out);
