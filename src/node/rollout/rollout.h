/* rollout: the leader drives rollouts, every member counts its own clients of each rollout, and
 * operators control rollouts through /v1/rollouts.
 *
 * core/rollout decides from the replicated state which value a client gets. This module only
 * advances that state. Each step is one transaction that is conditional on the state's revision. A
 * step is therefore atomic, and a deposed leader cannot commit one. */
#pragma once
#include "core/config/config.h"

struct call;
struct node;
struct scheduled_rollout;
struct subsystem;

extern const struct subsystem rollouts_subsystem;
void rollout_handle_rest(struct call *call);    /* /v1/rollouts */
void outcomes_handle_report(struct call *call); /* /v1/outcomes */

/* Prepares the rollout of the due draft c->draft, whose author is in request->author. The first
 * call sets *s, in the arena, and starts to count the clients. Call it again once they are counted;
 * it then fills in the request. Any outcome other than OUTCOME_WRITES is a refusal. */
void rollout_scheduled_prepare(struct node *n, struct scheduled_rollout **s, struct change_set *c,
                               struct arena *arena, struct request *request,
                               struct change_outcome *out);
/* Both accept NULL. */
bool rollout_scheduled_is_counting(const struct scheduled_rollout *s);
void rollout_scheduled_close(struct scheduled_rollout *s);
