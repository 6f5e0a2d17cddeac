/* rest: REST calls that take more than one step: users, roles, accounts and logins, atomic changes
 * of several keys, and audit log searches. api/rest parses the requests and encodes the
 * responses. */
#pragma once

struct call;
struct part;
struct work_ops;

extern const struct work_ops access_handler; /* handles REST calls for users, roles and logins */
/* Handles an access call that needs no authorization, that is, one whose request is
 * REQUEST_NONE. */
void access_handle_public(struct call *call);

/* Handles calls with call->rest->change. It reads the state, builds a transaction from it, and
 * commits it if nothing has changed meanwhile. Otherwise it retries a limited number of times. */
extern const struct work_ops transaction_handler;

/* Handles changes that need more than one transaction, and /v1/batches. */
extern const struct part large_part;

extern const struct part figures_part;  /* serves the web UI's time series at /v1/figures */
extern const struct part timeline_part; /* serves the history of changes at /v1/timeline */

extern const struct work_ops audit_handler; /* handles searches of the audit log */
