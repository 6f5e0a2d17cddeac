/* rollout: what the files of `confman rollout` share. */
#pragma once
#include "cli/cli_int.h"

/* rollout_plan.c: the body of a start, from the options. EXIT_USAGE, told. */
int rollout_body(const struct options *o, struct arena *arena, struct buf *out);
