/* rest_int: what the files of this room share. */
#pragma once
#include "node/identity/identity.h"
#include "node/rest/rest.h"
#include "api/rest/rest.h"
#include "base/vec.h"
#include "node/config/config.h"
#include "node/host/host.h"
#include "node/params/slog.h"
#include "node/replica/replica.h"
#include "node/serve/pipeline.h"

/* A step of a call about accounts has come, and went well. True: it is answered with what is in
 * call->rest->access; else it goes on, or is refused. */
bool accounts_replied(struct call *call, const struct reply *reply);

enum { LARGE_TOLD = 1000 /* changes of one answer */ };
/* The change of the call is more than one transaction takes, or may be. */
void large_begin(struct call *call);
