/* rest_int: declarations shared by the files of node/rest. */
#pragma once
#include "node/identity/identity.h"
#include "node/rest/rest.h"
#include "api/rest/rest.h"
#include "base/vec.h"
#include "node/config/config.h"
#include "node/host/host.h"
#include "node/params/slog.h"
#include "node/replica/replica.h"
#include "node/call/pipeline.h"

/* Handles the successful reply to one step of an account call. Returns true if the caller should
 * now respond from call->rest->access, and false if the call continues or has been refused. */
bool accounts_on_reply(struct call *call, const struct reply *reply);

/* Applies the per-prefix rate limits to the planned changes of a batch, as one request. */
enum err transaction_rate_limit_batch(struct call_request *request) MUST_CHECK;

enum { LARGE_LISTED_MAX = 1000 /* changes listed in one response */ };
/* Takes over a call whose changes may not fit in one transaction. */
void batch_handle_large_change_set(struct call *call);
