/* rest_int: declarations shared by the files of node/rest. */
#pragma once
#include "node/identity/identity.h"
#include "node/rest/rest.h"
#include "api/rest/rest.h"
#include "base/vec.h"
#include "node/audit/audit.h"
#include "node/config/config.h"
#include "node/host/host.h"
#include "node/params/slog.h"
#include "node/replica/replica.h"
#include "node/call/pipeline.h"

/* Handles the successful reply to one step of an account call. Returns true if the caller should
 * now respond from call->rest->access, and false if the call continues or has been refused. */
bool service_accounts_handle_step_reply(struct call *call, const struct reply *reply);

struct access_request;
struct account;
/* Like account_load, but with the holders of all keys. */
enum err account_load_for_change(struct node *n, struct span name, struct account *out,
                                 int64_t *revision) MUST_CHECK;
/* Appends a new key to the account, stores it in request->key, and removes the expired ones. */
enum err account_add_key(struct node *n, struct span caller, struct access_request *request,
                         struct account *a) MUST_CHECK;
/* Writes or deletes the account's record if it still has this revision, together with `goal`, which
 * may be NULL. */
void account_commit(struct call_request *request, const struct access_request *write_request,
                    const struct account *a, int64_t revision, const struct auth_goal *goal);

/* Returns false if the validated request neither disables nor enables a user. Otherwise it makes
 * the whole change, and answers the call. */
bool users_change_disabled(struct call *call);

/* Applies the per-prefix rate limits to the planned changes of a batch, as one request. */
enum err transaction_rate_limit_batch(struct call_request *request) MUST_CHECK;

/* The state of an import, rollback or undo that survives when the request has to compute its
 * changes again. */
struct large_plan {
    /* Copies of the request's original change set and import. Planning overwrites the originals, so
     * a retry restores them from here. */
    struct change_set set;
    struct import import;
    int64_t revision; /* The plan is known to be valid up to this revision. */
    /* How many times concurrent writes have invalidated this request's planned changes. */
    unsigned outdated;
};
/* Returns the request's struct large_plan, which is allocated on first use. */
struct large_plan *transaction_large_plan(struct call_request *request);
/* Returns true if concurrent writes have invalidated the computed changes of a large import,
 * rollback or undo. The request has then been restarted or refused. */
bool batch_replan_if_outdated(struct call_request *request);

enum { LARGE_LISTED_MAX = 1000 /* changes listed in one response */ };
/* Handles an import, rollback or undo whose changes may not fit in one transaction. */
void batch_handle_oversized_rest_write(struct call *call);
