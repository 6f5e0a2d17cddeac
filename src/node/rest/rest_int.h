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
/* Returns the write that account_commit proposes. It is valid in this loop iteration. */
struct request account_plan_write(struct node *n, const struct access_request *write_request,
                                  const struct account *a, int64_t revision,
                                  const struct auth_goal *goal);

/* Returns false if the validated request neither disables nor enables a user. Otherwise it makes
 * the whole change, and answers the call. */
bool users_change_disabled(struct call *call);

/* large.c: runs the planner of a request's change set between other requests. */
struct large;
/* Starts to plan call->rest->change, and then resumes the request, or refuses it. *x is NULL, or is
 * from an earlier change set of the same request. */
void large_begin(struct large **x, struct call_request *request);
/* Returns true if the plan is up to date. Otherwise the work goes on as after large_begin. */
bool large_catch_up(struct large *x);
void large_close(struct large *x);
/* Returns the thread that parses large bodies, or NULL if the user has its share of the requests
 * that hold such a body. The address `user` identifies the request until it returns the thread. */
struct worker *large_borrow_worker(struct node *n, const struct span *user);
void large_return_worker(struct node *n, const struct span *user);

/* timeline.c keeps them, and lists of drafts use them too. */
struct draft_outlines *timeline_draft_outlines(const struct node *n);
