/* sink: runs the sinks defined in the --sinks folder, and reports metrics for all sinks of the
 * cluster.
 *
 * Each sink is a child process, `confman sink run`, so client libraries never load into the server.
 * Every member that has a sink's file starts a process, and the one that gets the lease does the
 * work. */
#pragma once
#include "node/host/host.h"

extern const struct subsystem sinks_subsystem;
