/* schedule: the leader publishes each scheduled draft when it is due, on behalf of the user who
 * scheduled it, and removes old drafts. */
#pragma once

struct subsystem;

extern const struct subsystem schedule_subsystem;
