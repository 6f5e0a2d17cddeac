/* config: what a node keeps beside the store to answer about configs and flags, drafts that are
 * due, and the audit log.
 *
 * Compiled flags, schemas and the index of references hear of every change before anybody else, so
 * that no answer is older than the state. Drafts are published by the leader, each as one
 * transaction that the one who scheduled it asks for. */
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
/* Lends what a request about configs is judged by; the rest of the world is the caller's. */
struct config_world;
void config_lend(const struct node *n, struct config_world *world);
/* The same with the rights that a user has now, for what the leader does in that name. */
const struct config_world *config_world_as(struct node *n, struct span user, struct arena *arena);

/* ---- the pace of imports and rollbacks ---- */

bool pace_yields(struct node *n);   /* other clients are being served, here or at other members */
void pace_own_call(struct node *n); /* the call at hand is about a large change: it is no other's */
/* After a step. If it yields, the timer is set, and the next step waits until it has fired. */
void pace_rest(struct node *n, struct loop_timer *rest, int64_t ms);

/* ---- the audit log ---- */

/* Who changed what, as lines of JSON in a file (audit-log): every write that came to this
 * node, when its outcome is known here: from where, by which door, by whom, what it asked, the
 * revision, the keys that it changed. Never a value, a password, a token.
 *
 * Lines are gathered by the loop's thread and written by one of their own; if it does not keep up,
 * or the disk does not take them, they are dropped, and counted. */

enum {
    AUDIT_WAITING_BYTES_MAX = 8 << 20, /* lines not yet written; more are dropped */
    AUDIT_KEYS_MAX = 100,              /* that one line names */
    AUDIT_KEY_BYTES_MAX = 1024,        /* of one of them; longer ones are cut */
    AUDIT_NOBODY_MAX = 100, /* refusals of whom nobody knows that are told of in a second */
};

/* Opens the file again, for log rotation. If that fails, the old file stays in use. */
void audit_reopen(struct node *n);
/* Of a write that is proposed now; NULL: nobody asked for an audit. */
struct note *audit_begin(struct call *call, const struct request *r);
/* Of what the node itself has just proposed (pump_propose), at nobody's request now. */
void audit_own(struct node *n, const struct request *r, const char *door);
/* The same, with count more members in its line. */
void audit_own_about(struct node *n, const struct request *r, const char *door,
                     const char *const *names, const struct span *values, size_t count);
/* A secret was read, or not (e). */
void audit_secret(struct call *call, const struct secret_ask *a, int64_t version, enum err e);
/* What leaves the store in bulk or in clear was asked for: a snapshot, an export, a decryption.
 * names and values: what it was of, n at most 4. */
void audit_read(struct call *call, const char *request, const char *const *names,
                const struct span *values, size_t n, enum err e);
void audit_export(struct call *call, enum err e); /* if the call was one */
/* A password of this user's was wrong. */
void audit_login(struct call *call, struct span user, enum err e);
/* The call is refused for e: a line if it was to read a secret and may not. */
void audit_denied(struct call *call, enum err e);

/* What a search has found; valid for the call of done. more: there are lines from before last. */
struct audit_found {
    struct span lines;
    bool more;
    struct span last;
};
typedef void audit_done(void *context, const struct audit_found *f);
/* Looks for what is asked, on the thread that writes the log; ask stays until done is called.
 * ERR_AUDIT_OFF, ERR_OVERLOADED. */
struct audit_ask;
enum err audit_search_begin(struct node *n, const struct audit_ask *ask, audit_done *done,
                            void *context) MUST_CHECK;
/* Both at once. */
void audit_refused(struct call *call, const struct request *r, enum err e);
/* A write was refused before it was proposed. Does nothing if call->audited is set. */
struct call_resource;
void audit_refused_write(struct call *call, const struct call_resource *resources, size_t count,
                         enum err e);
