/* host: `confman agent`, which stands in for a Consul client agent. See docs/services/agent.md.
 *
 * The agent owns its node's services and checks, runs the checks, and syncs both to the cluster's
 * catalog. It registers each check in the cluster as a TTL check. Its own heartbeat is the TTL
 * check "serfHealth", on which the node's services and sessions depend. Client requests that the
 * agent does not handle itself are forwarded to a member.
 *
 * Everything runs on one event loop, except for host name lookups. A function that starts an
 * asynchronous operation always returns before its callback is called. */
#pragma once
#include "cli/options.h"

int agent_run(const struct options *o, struct arena *arena);
/* Checks the definitions in o->args and --config-dir, as the agent would at its start. */
int agent_validate(const struct options *o, struct arena *arena);
