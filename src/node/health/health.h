/* health: decides the health of registered instances. It expires TTL checks whose heartbeats stop
 * (ttl.c), and runs active checks (probers.c, probe.c). Results are written to the registry. */
#pragma once

struct part;

extern const struct part health_part; /* must be listed after partition_part */
