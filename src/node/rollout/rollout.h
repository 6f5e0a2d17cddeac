/* rollout: the leader drives rollouts, every member counts its own clients of each rollout, and
 * operators control rollouts through /v1/rollouts.
 *
 * core/rollout decides from the replicated state which value a client gets. This module only
 * advances that state. Each step is one transaction that is conditional on the state's revision. A
 * step is therefore atomic, and a deposed leader cannot commit one. */
#pragma once

struct call;
struct subsystem;

extern const struct subsystem rollouts_subsystem;
void rollout_handle_rest(struct call *call); /* /v1/rollouts */
