/* host: `confman agent`, which stands in for a Consul client agent. See docs/services/agent.md.
 *
 * The agent owns its node's services and checks, runs the checks, and keeps the cluster's catalog
 * equal to them. To the members, each check is a TTL check; so is "serfHealth", the heartbeat on
 * which the node's services and sessions depend. All other requests are passed on.
 *
 * Everything runs on one event loop, except for host name lookups. No function that starts
 * something calls its callback before it returns. */
#pragma once
#include "cli/options.h"

int agent_run(const struct options *o, struct arena *arena);
