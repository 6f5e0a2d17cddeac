/* rollout: declarations shared by the files of `confman rollout`. */
#pragma once
#include "cli/options.h"
#include "cli/output.h"

/* Builds the request body of `rollout start` from the options (rollout_plan.c). On invalid options,
 * prints an error and returns EXIT_USAGE. */
int rollout_build_start_request(const struct options *o, struct arena *arena, struct buf *out);
