/* audit: the audit log (--audit-log), which records who changed what, as lines of JSON.
 *
 * Each write that this node received gets a line once its outcome is known here: the source
 * address, API, user, request, revision and changed keys. Values, passwords and tokens are never
 * logged.
 *
 * The event loop collects the lines and a dedicated thread writes them. If the thread falls behind
 * or the disk fails, lines are dropped and counted. With --audit-required, the event loop waits for
 * that thread before it reveals or writes a secret. */
#pragma once
#include <stddef.h>
#include "base/err.h"
#include "core/machine/machine.h"
#include "core/secret/secret.h"

struct call;
struct node;
struct proposal_observer;
struct referenced_secret;
struct subsystem;

extern const struct subsystem audit_subsystem;

enum {
    /* Limit for log lines that wait to be written; further lines are dropped. */
    AUDIT_WAITING_BYTES_MAX = 8 << 20,
    AUDIT_KEYS_MAX = 100,       /* keys listed in one line */
    AUDIT_KEY_BYTES_MAX = 1024, /* longer keys are truncated */
    /* Most failed requests of unauthenticated callers that are logged per second. */
    AUDIT_NOBODY_MAX = 100,
};

/* ---- one record for each attempt ----
 *
 * An attempt of a write gets one record, from whichever function learns its outcome first. An
 * attempt that loses a conflict gets none, because its retry or its refusal is logged instead. */

/* The pipeline calls this when a request runs again or goes on to another write. */
void audit_begin_attempt(struct call *call);
/* The attempt needs no further record, even if the call is refused or canceled later. */
void audit_end_attempt(struct call *call);
/* True if the audit log is on and the call's current attempt has no record yet. */
bool audit_awaits_outcome(const struct call *call);
struct call_request;
/* These log a call that is answered with the error e, or that loses its connection before it is
 * answered, if it is a write. `running` is the call's running request, or NULL. */
void audit_refusal(struct call *call, const struct call_request *running, enum err e);
void audit_cancellation(struct call *call, const struct call_request *running);

/* ---- --audit-required: without it, these do nothing and return ERR_OK ---- */

/* Returns ERR_AUDIT_FAILING if it is already known that records cannot be written. */
enum err audit_permits_secrets(const struct node *n) MUST_CHECK;
/* Blocks until all records have been written, or returns ERR_AUDIT_FAILING. Whatever reveals a
 * secret must log the read and then call this. */
enum err audit_flush(struct node *n) MUST_CHECK;
/* Logs the call's write as "asked" and flushes. Call it before a secret's write is proposed. */
enum err audit_announce_write(struct call *call, struct span key) MUST_CHECK;

/* ---- records ---- */

/* Notes that the call is a login through Vault's API, which its keys do not show. */
void audit_mark_vault_login(struct call *call);
/* Reopens the file, for log rotation. If that fails, the old file stays in use. */
void audit_reopen_file(struct node *n);
/* Starts the record of a write that is about to be proposed. Returns NULL if the audit log is
 * off. */
struct proposal_observer *audit_begin_write_record(struct call *call, const struct request *r,
                                                   bool overrides_guard);
/* Logs that the merge has refused a provisional write of `user` to `key`, for the reason e. */
void audit_log_refused_merge(struct node *n, struct span user, struct span key, enum err e);
/* Logs a write that the node itself has just proposed, without a client request. api_name is logged
 * as the API that the write came from. */
void audit_log_internal_write(struct node *n, const struct request *r, const char *api_name);
/* Logs a write that the node itself has just proposed, and adds count fields, given by names and
 * values, to the log line. */
void audit_log_internal_write_with_fields(struct node *n, const struct request *r,
                                          const char *api_name, const char *const *names,
                                          const struct span *values, size_t count);
/* Logs an attempt to read a secret, with the result e. */
void audit_log_secret_read(struct call *call, const struct secret_ask *a, int64_t version,
                           enum err e);
/* Logs an event that is not a proposed write, such as a snapshot, a decryption or a join. names and
 * values are n additional fields, at most 4, that identify its subject. */
void audit_event(struct call *call, const char *request, const char *const *names,
                 const struct span *values, size_t n, enum err e);
/* Logs a request to seal or unseal this member, with the result e. */
void audit_log_seal_action(struct call *call, bool unseals, enum err e);
/* Logs the read for a reference, whose result is e, and flushes. Returns e or the flush's error. */
enum err audit_log_reference(struct call *call, const struct referenced_secret *s,
                             enum err e) MUST_CHECK;
void audit_log_if_export(struct call *call, enum err e); /* logs the call if it is an export */
/* Logs a wrong password for this user. */
void audit_log_failed_login(struct call *call, struct span user, enum err e);
/* Logs a call that is rejected with the error e, but only if it tried to read a secret without
 * permission or while the log fails. */
void audit_log_if_secret_denied(struct call *call, enum err e);

struct audit_found;
typedef void audit_done(void *context, const struct audit_found *f);
struct audit_query;
/* audit_start_search searches the audit logs of all members, each on a worker thread. The query
 * must stay valid until the done callback is called. Fails with ERR_OVERLOADED. */
enum err audit_start_search(struct node *n, const struct audit_query *query, audit_done *done,
                            void *context) MUST_CHECK;
/* Merges results by time, into one page. It consumes their lines, and refers to their other texts.
 * If none of them has searched a log, the result has the refusal of the first. */
struct audit_found audit_merge(struct audit_found *results, size_t n, int64_t limit,
                               struct arena *arena);
/* Logs a write that has not been proposed: as rejected with e, or as "asked" if e is ERR_OK. */
void audit_log_request_outcome(struct call *call, const struct request *r, enum err e);
struct call_resource;
/* These save the keys of a write, in case it is refused when its request is no longer at hand. */
void audit_save_request_keys(struct call *call, const struct request *r);
void audit_save_resource_keys(struct call *call, const struct call_resource *resources,
                              size_t count);
/* audit_log_rejected_write logs a write to these resources that was refused before it was proposed.
 * It does nothing if the call has a record of its current attempt. */
void audit_log_rejected_write(struct call *call, const struct call_resource *resources,
                              size_t count, enum err e);
/* Logs a write that succeeded without a proposal, because it had nothing to change. */
void audit_log_write_without_change(struct call *call, const struct call_resource *resources,
                                    size_t count);
/* Logs a request that is refused for its size. It may be a write that was never decoded. */
void audit_log_oversized(struct call *call, enum err e);
