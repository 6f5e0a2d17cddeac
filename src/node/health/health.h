/* health: decides the health of registered instances. It expires TTL checks whose heartbeats stop
 * (ttl.c), and runs active checks (probers.c, probe.c). Results are written to the registry. */
#pragma once

struct subsystem;

extern const struct subsystem health_subsystem; /* must be listed after partition_subsystem */
