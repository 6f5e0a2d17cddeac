/* `confman sync`: copies the instances of another system into the registry. */
#include "agent/sync/sync.h"
#include "cli/cmd/cmd.h"

static const struct cli_verb sync_verbs[] = {
    { "remove NAME", VERB_WRITES, sync_run_remove,
      .text = "remove the instances that the sync NAME has registered. Stop its process first",
      .options = { &opt_ns } },
    { 0 },
};

const struct cli_command sync_command = {
    .name = "sync",
    .group = GROUP_FEATURES,
    .summary = "copy another system's services into the registry",
    .text = "keep a copy of another system's service instances in the registry. Each sync has a "
            "NAME, and changes only the instances that were registered under that name",
    .example = "confman sync remove east",
    .verbs = sync_verbs,
};
