/* Adds and removes the members of a project, and changes their roles. */
#include "base/format.h"
#include "node/identity/holders.h"
#include "node/rest/projects_int.h"

static enum err check_group(struct project_call *c, struct span group)
{
    struct auth_names users;
    struct project_role role;
    size_t others = 0;
    if (c->asked->verb == PROJECT_MEMBER_REMOVE)
        return ERR_OK;
    const char *why = oidc_group_error(c->request.call->node, group, c->arena);
    if (why)
        return project_call_fail(c, ERR_PROJECT_INVALID, why);
    auth_users(c->machine->auth, c->arena, &users);
    for (size_t i = 0; i < users.n; i++)
        others += auth_is_group(users.items[i]) && !span_equal(users.items[i], group) &&
                  project_role_of(c->machine->auth, users.items[i], c->asked->name, &role);
    return others < PROJECT_GROUPS_MAX
               ? ERR_OK
               : project_call_fail(c, ERR_PROJECT_CONFLICT,
                                   "a project has at most 100 groups; remove one first");
}

/* Another project's key cannot be added either. That would change what its application gets, and
 * give a role to whoever can rotate the key. It can be removed if root has given it a role. */
enum err project_check_member(struct project_call *c, struct span user)
{
    struct project_role role;
    if (auth_is_group(user))
        return check_group(c, user);
    if (!auth_who(c->machine->auth, user))
        return project_call_fail(
            c, ERR_USER_NOT_FOUND,
            arena_format(c->arena,
                         "there is no user %.*s; root adds one with confman user add, and "
                         "a user of single sign-on exists after the first login",
                         SPAN_ARG(user)));
    if (project_key_of(c->machine->auth, user, &role) &&
        (c->asked->verb != PROJECT_MEMBER_REMOVE || span_equal(role.project, c->asked->name)))
        return project_call_fail(
            c, ERR_PROJECT_CONFLICT,
            arena_format(c->arena,
                         "%.*s is a key of the project %.*s, not a member; only root can "
                         "change its roles, with confman user grant-role",
                         SPAN_ARG(user), SPAN_ARG(role.project)));
    return ERR_OK;
}

struct auth_goal *project_member_goal(struct project_call *c, const struct project_role *role)
{
    struct project_names all = project_roles(&c->change.project, c->arena);
    struct auth_goal *goal = ARENA_NEW(c->arena, struct auth_goal);
    struct span *names = ARENA_ARRAY(c->arena, struct span, all.n + 1);
    names[0] = role ? project_role_name(*role, c->arena) : SPAN_NONE;
    *goal = (struct auth_goal){ .user = c->asked->user,
                                .roles = names,
                                .n_roles = role != NULL,
                                .roles_taken = names + 1,
                                .user_must_exist = !auth_is_group(c->asked->user) };
    for (size_t i = 0; i < all.n; i++)
        if (!span_equal(all.items[i], names[0]))
            names[1 + goal->n_roles_taken++] = all.items[i];
    return goal;
}

void project_find_rules(struct project_call *c)
{
    struct oidc_mappings all = oidc_list_mappings(c->request.call->node, c->arena);
    struct project_change *change = &c->change;
    change->rules = ARENA_ARRAY(c->arena, struct project_rule, all.n + 1);
    change->n_rules = 0;
    for (size_t i = 0; i < all.n; i++) {
        struct project_rule *rule = &change->rules[change->n_rules];
        rule->condition = all.items[i].condition;
        change->n_rules += project_role_parse(all.items[i].role, &rule->role) &&
                           span_equal(rule->role.project, c->asked->name);
    }
}

/* Each login gives or takes the roles that a rule names, which would undo the change. */
static enum err check_not_mapped(struct project_call *c, const struct auth_goal *goal)
{
    if (!span_starts(goal->user, SPAN("oidc:")))
        return ERR_OK;
    project_find_rules(c);
    for (size_t i = 0; i < c->change.n_rules; i++) {
        struct span role = project_role_name(c->change.rules[i].role, c->arena);
        bool wanted = goal->n_roles && span_equal(goal->roles[0], role);
        if (wanted != auth_has_own_role(c->machine->auth, goal->user, role))
            return project_call_fail(
                c, ERR_PROJECT_CONFLICT,
                arena_format(c->arena,
                             "single sign-on gives the role %.*s to those with %.*s; change "
                             "that at the issuer",
                             SPAN_ARG(role), SPAN_ARG(c->change.rules[i].condition)));
    }
    return ERR_OK;
}

static enum err check_role_exists(struct project_call *c)
{
    const struct project_request *asked = c->asked;
    if (asked->role.kind != PROJECT_AUDITOR || c->change.project.has_auditor)
        return ERR_OK;
    struct span role = project_role_name(asked->role, c->arena);
    if (!machine_has_migrated(c->machine, FEATURE_0_5))
        return ERR_LEVEL;
    return project_call_fail(
        c, ERR_PROJECT_CONFLICT,
        arena_format(c->arena,
                     "the project has no auditors, because another role was named %.*s before the "
                     "upgrade; root can delete that role, and then run confman project set %.*s "
                     "--approvals %lld",
                     SPAN_ARG(role), SPAN_ARG(asked->name),
                     (long long)c->change.project.approvals));
}

/* Notes the roles that the change can take away. A group's members are unknown once it is gone. */
static void note_former_roles(struct project_call *c)
{
    const struct auth *auth = c->machine->auth;
    struct span user = c->asked->user;
    struct auth_names users = { &user, 1 };
    struct project_role role;
    if (auth_is_group(user))
        auth_users(auth, c->arena, &users);
    c->asked->former = ARENA_ARRAY(c->arena, struct project_member, users.n + 1);
    c->asked->n_former = 0;
    for (const struct span *u = users.items; u < users.items + users.n; u++)
        if ((span_equal(*u, user) || auth_has_own_role(auth, *u, user)) &&
            project_role_of(auth, *u, c->asked->name, &role))
            c->asked->former[c->asked->n_former++] =
                (struct project_member){ arena_copy(c->arena, *u), role.kind };
}

enum err project_change_member(struct project_call *c)
{
    const struct project_request *asked = c->asked;
    struct project_role held;
    bool removes = asked->verb == PROJECT_MEMBER_REMOVE;
    if (removes && !project_own_role_of(c->machine->auth, asked->user, asked->name, &held))
        return project_call_fail(
            c, ERR_NOT_FOUND,
            arena_format(c->arena,
                         project_role_of(c->machine->auth, asked->user, asked->name, &held)
                             ? "%.*s is a member only through a group; remove the group, "
                               "or remove the user from it at the issuer"
                             : "%.*s is not a member of the project",
                         SPAN_ARG(asked->user)));
    struct request r = { .type = REQUEST_AUTH_UPDATE,
                         .goal = project_member_goal(c, removes ? NULL : &asked->role) };
    enum err e = project_check_member(c, asked->user);
    if (e == ERR_OK && !removes)
        e = check_role_exists(c);
    if (e == ERR_OK)
        e = check_not_mapped(c, r.goal);
    note_former_roles(c);
    if (e == ERR_OK)
        call_commit(&c->request, &r);
    return e;
}
