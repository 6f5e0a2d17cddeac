/* explain_int: declarations shared by the files of node/explain. */
#pragma once
#include "api/rest/access/can_i.h"
#include "base/check.h"
#include "base/format.h"
#include "node/call/pipeline.h"
#include "node/host/host.h"

enum { EXPLAIN_REQUESTS_MAX = 6 };

/* The action that can-i is asked about, expressed as the store requests that the user must be
 * authorized for. */
struct explain_action {
    struct request requests[EXPLAIN_REQUESTS_MAX];
    size_t n_requests;
    struct span key;       /* the store key of a config or flag */
    bool on_draft;         /* the verb acts on a draft that changes `key` */
    enum draft_verb draft; /* valid if on_draft is set */
    /* The environment or namespace in which the user needs a grant. For an inherited config, this
     * is the environment that defines the value. */
    struct span scope;
};

struct can_i_evaluation {
    struct node *node;
    struct arena *arena;
    const struct can_i_query *query;
    const struct config_callbacks *caller; /* checks the permissions of the caller */
    struct explain_action action;
    struct can_i_result result;
};

/* action.c: fills in evaluation->action. Fails with the error of the real request if a name is
 * invalid. */
enum err can_i_resolve_action_to_authorize(struct can_i_evaluation *evaluation,
                                           const char **detail) MUST_CHECK;
/* roles.c: sets evaluation->result from the user's roles. Authentication must be enabled. */
void can_i_evaluate_roles(struct can_i_evaluation *evaluation);
/* guards.c: call this for an action that the user's roles allow. It updates evaluation->result in
 * two cases: a guard refuses the action, or the action would override a guard. */
void can_i_evaluate_guards_for_action(struct can_i_evaluation *evaluation);
