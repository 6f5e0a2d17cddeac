/* database: Vault's database secrets engine, on the records and the engine of node/database.
 *
 * A mount's connection NAME is the database "vault/STORE/NAME", and its static role NAME is the
 * rotation of that name. Only the roles of dynamic accounts and their leases are stored here. */
#pragma once
#include "node/database/database.h"
#include "node/database/job.h"
#include "node/vault/database/lease.h"

/* A request's job. It must live in the call's arena. */
struct vault_sql {
    struct vault_work *work;
    struct vault_sql *next;
    bool done;
    enum database_outcome outcome;
    const char *why;
    /* Optional. Is called when the job has failed, or when its request has ended meanwhile. */
    void (*abandon)(struct vault_sql *sql);
};

/* ---- sql.c ---- */

/* Starts the job with the database's administrative login. `statements` is a list or NULL. */
enum err vault_sql_start(struct node *n, const struct database_record *d, struct database_job job,
                         json_t *statements, database_job_done *done, void *context) MUST_CHECK;
/* Starts the job and ends the pass. The handler runs again with the result in `sql`. */
bool vault_sql_run(struct vault_work *w, struct vault_sql *sql, const struct database_record *d,
                   struct database_job job, json_t *statements);
/* Converts the field, if the request has it, to a list of SQL texts in `record`. */
bool vault_sql_read_statements(struct vault_work *w, const char *field, json_t *record);
/* Ends the pass, and runs the handler again shortly. *deadline_ms is set by the first call. Returns
 * true instead when the request has waited too long. */
bool vault_wait_has_timed_out(struct vault_work *w, int64_t *deadline_ms);

/* ---- connection.c ---- */

/* Returns the name of a connection or static role in core/database. */
struct span vault_database_name(struct vault_work *w, const char *store, const char *name);
/* Fails the request unless the database exists and this member may connect to it. */
bool vault_open_database(struct vault_work *w, struct span name, struct database_record *out);
bool vault_check_role_is_allowed(struct vault_work *w, const struct database_record *d,
                                 const char *role);
/* Fails the request with `why`, unless that is NULL. */
bool vault_check_plan(struct vault_work *w, const char *why);

/* ---- revoke.c ---- */

/* Returns a copy of the lease, or NULL if it is not confirmed yet or is over. */
json_t *vault_find_live_lease(struct vault_work *w, const char *id);
const char *vault_requested_lease_id(struct vault_work *w); /* NULL fails the request */
