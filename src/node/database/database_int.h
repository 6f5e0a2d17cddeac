/* database_int: declarations shared by the files of the rotation engine. */
#pragma once
#include "base/check.h"
#include "base/format.h"
#include "io/cipher/cipher.h"
#include "node/database/database.h"
#include "node/host/host.h"
#include "node/replica/replica.h"
#include "node/secrets/secrets.h"

/* ---- plan.c ---- */

/* Both write the record on the condition that the stored one is unchanged. */
void database_txn_put(struct node *n, struct txn *t, const struct database_record *d);
void rotation_txn_put(struct node *n, struct txn *t, const struct rotation *r);
/* Makes a password, and returns it encrypted. */
enum err database_encrypt_new_password(struct node *n, struct span database,
                                       struct span *out) MUST_CHECK;
