/* rollout: the leader drives rollouts, every member counts its clients for them, and /v1/rollouts.
 *
 * What a client gets is not decided here, but by core/rollout from the replicated state. This room
 * only moves that state: one transaction a step, guarded by the revision of the state. So a step is
 * in the log or never was, and a deposed leader cannot take one. */
#pragma once

struct part;

extern const struct part rollouts_part;
