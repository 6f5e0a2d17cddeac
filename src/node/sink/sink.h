/* sink: runs the sinks of the folder --sinks, and measures all sinks of the cluster.
 *
 * Each sink is a child process, `confman sink run`, so client libraries never load into the server.
 * Every member that has a sink's file starts one; the one that gets the lease works. */
#pragma once
#include "node/host/host.h"

extern const struct part sinks_part;
