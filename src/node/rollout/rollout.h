/* rollout: the leader drives rollouts, every member counts its clients for them, and /v1/rollouts
 * controls them.
 *
 * core/rollout decides from the replicated state which value a client gets. This module only
 * advances that state, with one transaction per step that is conditional on the state's revision. A
 * step is therefore atomic, and a deposed leader cannot make one. */
#pragma once

struct call;
struct subsystem;

extern const struct subsystem rollouts_subsystem;
void rollout_handle_rest(struct call *call); /* /v1/rollouts */
