/* database: the databases whose passwords confman manages, and the rotation of those passwords.
 *
 * The leader of the home region takes the steps that core/database decides on. Requests only
 * change records: the plan functions add compares and writes to a transaction, which the caller
 * commits with the server's own permissions after it has authorized the request. */
#pragma once
#include "core/database/database.h"
#include "core/txn/txn.h"

struct call;
struct node;
struct secrets_verify_counts;
struct subsystem;

extern const struct subsystem rotations_subsystem;

void databases_handle_rest(struct call *call); /* /v1/databases and /v1/rotations */
/* Returns what an operator should know about the rotation, as the rest of a sentence, or NULL. */
const char *rotation_find_problem(struct node *n, const struct rotation *r, const char **action);

/* ---- store.c ---- */

/* Both return false if there is no such record. Spans are valid in this loop iteration. */
bool database_load(struct node *n, struct span name, struct database_record *out);
bool rotation_load(struct node *n, struct span name, struct rotation *out);
/* Lists the keys with this prefix, in the per-iteration arena. */
struct kv_range_result database_list_keys(struct node *n, struct span prefix);

/* Creates the key that encrypts passwords, if it is missing. Returns true if it has started a write
 * for that; the request must then run again. Otherwise sets *e to ERR_OK or ERR_SEALED. */
bool database_ensure_key(struct call *call, enum err *e);
/* A ciphertext is bound to the database's name. Results are in the per-iteration arena, and the
 * caller wipes a decrypted password. Both fail with ERR_SEALED or ERR_CORRUPT. */
enum err database_encrypt(struct node *n, struct span database, struct span password,
                          struct span *out) MUST_CHECK;
enum err database_decrypt(struct node *n, struct span database, struct span ciphertext,
                          struct span *out) MUST_CHECK;
/* Returns a random password in the per-iteration arena. */
struct span database_make_password(struct node *n);

/* Decrypts the passwords of all databases and rotations in a backup. */
void database_verify_passwords(struct node *n, struct secrets_verify_counts *counts);

/* True after a restore, until an administrator resumes the database. */
bool database_is_paused(const struct node *n, const struct database_record *d);
/* Returns why this member must not connect to the database, or NULL if it may. Background work must
 * also run on the leader only. */
const char *database_why_inactive(struct node *n, const struct database_record *d);

/* ---- plan.c: each returns why the request is refused, or NULL ---- */

/* Adds or replaces a database. d->password is encrypted; d->resumed_ms is ignored. */
const char *database_plan_put(struct node *n, struct txn *t, const struct database_record *d);
/* Is refused while the database has managed accounts. */
const char *database_plan_delete(struct node *n, struct txn *t, struct span name);
/* Starts the rotation that rotation_name_for_admin names. Its record is deleted when it is done. */
const char *database_plan_admin_rotation(struct node *n, struct txn *t, struct span name);

/* Adds a rotation, whose first password is set at once, or changes the settings of one. The state
 * in `settings` is ignored. The database and the accounts of a rotation cannot change. */
const char *rotation_plan_put(struct node *n, struct txn *t, const struct rotation *settings);
/* The accounts keep their passwords. */
void rotation_plan_delete(struct node *n, struct txn *t, const struct rotation *r);
/* Asks for the next password. It is published once `count` has grown; `error` reports a failure. */
const char *rotation_plan_request(struct node *n, struct txn *t, const struct rotation *r);
