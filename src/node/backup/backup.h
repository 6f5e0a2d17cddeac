/* backup: scheduled backups into --backup-dir, which the leader writes. */
#pragma once

struct subsystem;

extern const struct subsystem backups_subsystem; /* must be listed after connections_subsystem */
