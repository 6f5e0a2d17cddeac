/* projects_int: declarations shared by the files that execute the REST calls about projects. */
#pragma once
#include "api/rest/access/project.h"
#include "node/rest/rest_int.h"

struct project_call {
    struct call_request request;
    struct call_resource resource;
    struct project_request *asked;
    const struct machine *machine;
    struct arena *arena; /* the call's */
    struct project_change change;
    const char *detail; /* of a refusal */
    bool makes_room; /* The pending write removes an expired key, and the call then runs again. */
};

static inline enum err project_call_fail(struct project_call *c, enum err e, const char *detail)
{
    c->detail = detail;
    return e;
}

/* ---- project_members.c ---- */

/* Checks that the user or group can be given a role of the project, or lose one. */
enum err project_check_member(struct project_call *c, struct span user) MUST_CHECK;
/* Returns the goal in which the user has no role of the project, except for `role` if given. */
struct auth_goal *project_member_goal(struct project_call *c, const struct project_role *role);
/* Sets c->change.rules. */
void project_find_rules(struct project_call *c);
enum err project_change_member(struct project_call *c) MUST_CHECK;

/* ---- project_bindings.c ---- */

/* Checks a change of the key with the account `a`, as far as it concerns a bound subject. */
enum err project_check_binding(struct project_call *c, const struct account *a) MUST_CHECK;
/* Binds the request's subject, if it has one, to the newest key of the account. */
void project_bind_new_key(struct project_call *c, struct account *a);

/* ---- project_keys.c ---- */

enum err project_change_key(struct project_call *c) MUST_CHECK;
/* True if the key is for a preview whose keys the caller may manage. It also gives a new key the
 * full name of its environment, and the default name that follows from it. */
bool project_key_is_of_preview(struct project_call *c);

/* ---- project_review.c ---- */

/* Refuses a change of the key for Git by anyone but root. The state machine checks that again. */
enum err project_check_git_key(struct project_call *c) MUST_CHECK;
