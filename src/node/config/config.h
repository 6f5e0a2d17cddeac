/* config: the caches and indexes that a node needs to serve configs and flags, scheduled drafts,
 * and the audit log.
 *
 * Compiled flags, schemas and the index of references are notified of each change before any other
 * subsystem, so that no response is older than the state. The leader publishes each scheduled draft
 * as one transaction, on behalf of the user who scheduled it. */
#pragma once
#include <stddef.h>
#include "base/err.h"
#include "core/machine/machine.h"
#include "core/secret/secret.h"

struct call;
struct loop_timer;
struct node;
struct note;
struct part;

extern const struct part config_part, batches_part;

struct flagsets *config_flags(const struct node *n);
struct rollout_index *config_rollouts(const struct node *n);
/* config_fill_context fills in the node's schemas, references and rollouts, against which config
 * requests are validated. The caller sets the other fields. */
struct config_callbacks;
void config_fill_context(const struct node *n, struct config_callbacks *world);
/* Like config_fill_context, with permission checks against the user's current permissions. It is
 * for work that the leader does on that user's behalf. */
const struct config_callbacks *config_context_for_user(struct node *n, struct span user,
                                                       struct arena *arena);

/* ---- throttling of imports and rollbacks ---- */

bool pace_should_yield(struct node *n); /* true if other clients may be active, on any member */
void pace_exclude_call(struct node *n); /* excludes the current call from other clients' load */
/* Call this after a step. If other clients are active, it sets the timer, and the next step must
 * wait until the timer fires. */
void pace_pause(struct node *n, struct loop_timer *rest, int64_t ms);

/* ---- the audit log ---- */

/* The audit log (audit-log) records who changed what, as lines of JSON. Each write that this node
 * received gets a line once its outcome is known here: the source address, API, user, request,
 * revision and changed keys. Values, passwords and tokens are never logged.
 *
 * The event loop collects the lines and a dedicated thread writes them. If the thread falls behind
 * or the disk fails, lines are dropped and counted. */

enum {
    AUDIT_WAITING_BYTES_MAX = 8 << 20, /* unwritten lines; any more are dropped */
    AUDIT_KEYS_MAX = 100,              /* keys listed in one line */
    AUDIT_KEY_BYTES_MAX = 1024,        /* longer keys are truncated */
    AUDIT_NOBODY_MAX = 100,            /* anonymous failures logged per second */
};

/* Reopens the file, for log rotation. If that fails, the old file stays in use. */
void audit_reopen(struct node *n);
/* Starts the record of a write that is about to be proposed. Returns NULL if the audit log is
 * off. */
struct note *audit_begin(struct call *call, const struct request *r);
/* Logs a write that the node itself has just proposed (replica_propose), outside of any call. */
void audit_node_write(struct node *n, const struct request *r, const char *door);
/* Like audit_node_write, with count additional fields in the line. */
void audit_node_write_fields(struct node *n, const struct request *r, const char *door,
                             const char *const *names, const struct span *values, size_t count);
/* Logs an attempt to read a secret, with the result e. */
void audit_secret(struct call *call, const struct secret_ask *a, int64_t version, enum err e);
/* Logs a request that reads data in bulk or in plaintext, such as a snapshot, an export or a
 * decryption. names and values are n additional fields, at most 4, that identify the data. */
void audit_read(struct call *call, const char *request, const char *const *names,
                const struct span *values, size_t n, enum err e);
void audit_export(struct call *call, enum err e); /* logs the call if it is an export */
/* Logs a wrong password for this user. */
void audit_login(struct call *call, struct span user, enum err e);
/* Logs a call that is rejected with e, if it is a secret read that lacks permission. */
void audit_denied(struct call *call, enum err e);

/* The result of a search, valid only during the done callback. If more is set, there are further
 * lines older than the timestamp in last. */
struct audit_found {
    struct span lines;
    bool more;
    struct span last;
};
typedef void audit_done(void *context, const struct audit_found *f);
/* audit_search_begin searches the log on the thread that writes it. ask must stay valid until done
 * is called. It fails with ERR_AUDIT_OFF or ERR_OVERLOADED. */
struct audit_ask;
enum err audit_search_begin(struct node *n, const struct audit_ask *ask, audit_done *done,
                            void *context) MUST_CHECK;
/* Logs a write that was rejected before it was proposed. */
void audit_refused(struct call *call, const struct request *r, enum err e);
/* A write was refused before it was proposed. Does nothing if call->audited is set. */
struct call_resource;
void audit_refused_write(struct call *call, const struct call_resource *resources, size_t count,
                         enum err e);
