/* explain_int: declarations shared by the files of node/explain. */
#pragma once
#include "api/rest/access/can_i.h"
#include "base/check.h"
#include "base/format.h"
#include "core/project/project.h"
#include "node/call/pipeline.h"
#include "node/host/host.h"

enum { EXPLAIN_REQUESTS_MAX = 6 };

/* The action that can-i is asked about, expressed as the store requests that the user must be
 * authorized for. */
struct explain_action {
    struct request requests[EXPLAIN_REQUESTS_MAX];
    size_t n_requests;
    struct span key;       /* the store key of a config, a flag or the shared flag rules */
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
    bool hides_roles; /* The caller must not learn of the user's unrelated roles. */
    bool only_yes;    /* If no role allows the action, the result needs no explanation. */
    /* The users and roles that decide: the node's, or those of explain_open_lone_role. */
    const struct machine *machine;
    /* If set, the question is about this Vault token and not about the user's own credentials. */
    const struct bearer_token *token;
    bool vault_only; /* The token works only at Vault's API. */
    struct explain_action action;
    struct can_i_result result;
};

/* decide.c: sets x->result to the answer that depends only on the user's roles, or on the token.
 * Fails if the question is invalid. */
enum err explain_decide(struct can_i_evaluation *x, const char **detail) MUST_CHECK;
/* Turns a "no" into a "yes" if the user's login at Vault's userpass method is allowed. */
void explain_try_userpass(struct can_i_evaluation *x);
/* explain.c: true if the caller is root, or is an auditor or has at least this role in a project
 * that owns the resource. */
bool explain_caller_may_ask(const struct call_request *request, enum project_role_kind least);
/* who_can.c */
extern const struct call_ops who_can_ops;
/* action.c: fills in evaluation->action. Fails with the error of the real request if a name is
 * invalid. */
enum err can_i_resolve_action_to_authorize(struct can_i_evaluation *evaluation,
                                           const char **detail) MUST_CHECK;
/* roles.c: sets evaluation->result from the user's roles. Authentication must be enabled. */
void can_i_evaluate_roles(struct can_i_evaluation *evaluation);
/* Returns a copy of `m` in which the only user besides root is `user`, who has only this role. The
 * caller must close its field `auth`. */
struct machine *explain_open_lone_role(const struct machine *m, struct span user, struct span role,
                                       struct arena *arena);
bool explain_permits(const struct machine *m, struct span user, struct request r);
/* Returns the callbacks with which drafts and guards check the permissions of a user. */
struct config_callbacks *explain_user_callbacks(struct node *n, const struct machine *m,
                                                struct span user, struct arena *arena);
/* guards.c: call this for an action that the user's roles allow. It updates evaluation->result in
 * two cases: a guard refuses the action, or the action would override a guard. */
void can_i_evaluate_guards_for_action(struct can_i_evaluation *evaluation);
