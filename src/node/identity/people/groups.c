/* Keeps a user's groups (core/auth) in step with the issuer's tokens. A user joins only the groups
 * that have a role, because a token can list hundreds. */
#include "base/format.h"
#include "base/text.h"
#include "node/identity/people/people.h"

static bool has_groups(const struct node *n)
{
    return auth_group_changes(n->machine.auth);
}

void oidc_read_groups(const struct oidc *o, struct span claims, struct span info,
                      struct arena *arena, struct oidc_claims *c)
{
    if (!has_groups(o->node))
        return;
    c->groups = oidc_parse_groups(claims, info, span_text(o->is.groups_claim), arena);
    c->lacks |= !c->groups.known;
    /* A group is named like a user, and so belongs to one issuer and one tenant. */
    struct oidc_claims named = *c;
    for (size_t i = 0; i < c->groups.n; i++) {
        named.user = c->groups.items[i];
        c->groups.items[i] =
            ARENA_JOIN(arena, SPAN(AUTH_GROUP_PREFIX), oidc_user_name(o, &named, &o->node->turn));
    }
}

static struct span *with_room(const struct span *names, size_t n, struct arena *arena)
{
    struct span *copy = ARENA_ARRAY(arena, struct span, AUTH_GOAL_ITEMS_MAX);
    for (size_t i = 0; i < n; i++)
        copy[i] = names[i];
    return copy;
}

/* Returns true if it has added a change. What does not fit is left to the next update. */
static bool add_changes(const struct auth *auth, const struct oidc_groups *groups,
                        struct auth_names held, struct arena *arena, struct auth_goal *goal)
{
    size_t before = goal->n_roles + goal->n_roles_taken;
    struct span *joins = with_room(goal->roles, goal->n_roles, arena);
    struct span *leaves = with_room(goal->roles_taken, goal->n_roles_taken, arena);
    goal->roles = joins;
    goal->roles_taken = leaves;
    for (size_t i = 0; i < held.n && goal->n_roles_taken < AUTH_GOAL_ITEMS_MAX; i++)
        if (!span_list_contains(groups->items, groups->n, held.items[i]))
            leaves[goal->n_roles_taken++] = arena_copy(arena, held.items[i]);
    for (size_t i = 0; i < groups->n && goal->n_roles < AUTH_GOAL_ITEMS_MAX; i++)
        if (auth_role_exists(auth, groups->items[i]) &&
            !auth_has_own_role(auth, goal->user, groups->items[i]))
            joins[goal->n_roles++] = groups->items[i];
    return goal->n_roles + goal->n_roles_taken > before;
}

/* Records a token that lists the groups. Tokens that expire close together cause one write. */
static void confirm_groups(struct node *n, struct confirmation last, const struct oidc_claims *c,
                           bool changes)
{
    bool outlives = c->expires_s > last.until_s;
    if (c->expires_s + OIDC_SKEW_S > last.until_s)
        last.until_s = c->expires_s + OIDC_SKEW_S;
    confirmation_renew(n, last, changes || outlives);
}

int64_t oidc_plan_groups(const struct call *call, const struct oidc_claims *c, bool records,
                         struct arena *arena, struct auth_goal *goal)
{
    struct node *n = call->node;
    const struct oidc *o = oidc_get_caller_issuer(call);
    bool login = call->caller.by_login;
    int64_t now_s = loop_wall_ms(n->loop) / 1000;
    if (records && (goal->n_roles || oidc_mapped_roles(o, FROM_MAP, goal->user, &n->turn).n))
        confirmation_renew(n, confirmation_load(n, FROM_MAP, goal->user), false);
    if (!has_groups(n))
        return 0;
    struct confirmation last = confirmation_load(n, FROM_GROUPS, goal->user);
    struct auth_names held = oidc_mapped_roles(o, FROM_GROUPS, goal->user, &n->turn);
    /* The rules are those of oidc_roles.c. Issuers omit the claim for some clients, but also for a
     * user in no group. So the groups stay only while a token that listed them is valid. */
    if (!c->groups.known && !login) {
        if (last.until_s >= now_s)
            return last.until_s * 1000;
        add_changes(n->machine.auth, &c->groups, held, arena, goal);
        return 0;
    }
    /* An older token of the primary issuer does not undo a newer one. */
    bool older = c->issued_s && c->issued_s < last.issued_s;
    if (older && !login && !c->groups.from_userinfo && !o->is.name[0])
        return 0;
    bool changes = add_changes(n->machine.auth, &c->groups, held, arena, goal);
    /* A token that was overruled must count as outdated when it is used again. */
    if (older)
        last.issued_s += changes && last.issued_s < now_s;
    else if (c->issued_s)
        last.issued_s = c->issued_s;
    if (records && (changes || held.n))
        confirm_groups(n, last, c, changes);
    return 0;
}

bool oidc_confirm_renewal(const struct oidc *o, const struct oidc_claims *c, struct span user)
{
    struct node *n = o->node;
    struct auth_names held = oidc_mapped_roles(o, FROM_GROUPS, user, &n->turn);
    for (size_t i = 0; i < held.n; i++)
        if (!span_list_contains(c->groups.items, c->groups.n, held.items[i]))
            return false;
    if (held.n)
        confirm_groups(n, confirmation_load(n, FROM_GROUPS, user), c, false);
    if (oidc_mapped_roles(o, FROM_MAP, user, &n->turn).n)
        confirmation_renew(n, confirmation_load(n, FROM_MAP, user), false);
    return true;
}

void oidc_follow_groups(struct node *n)
{
    struct identity *i = n->state.identity;
    if (i->group_changes != auth_group_changes(n->machine.auth))
        token_cache_clear(&i->logins.seen);
    i->group_changes = auth_group_changes(n->machine.auth);
}

bool oidc_is_user_name(const struct node *n, struct span name)
{
    struct span person = name;
    span_cut(&person, ':');
    return person.len && oidc_issuer_of_user(n, name);
}

const char *oidc_group_error(const struct node *n, struct span name, struct arena *arena)
{
    struct span user = span_from(name, sizeof(AUTH_GROUP_PREFIX) - 1), group = user;
    const struct oidc *o = oidc_issuer_of_user(n, user);
    span_cut(&group, ':');
    if (!o)
        return arena_format(arena,
                            "%.*s belongs to no issuer of this server; set --oidc-issuer, or name "
                            "an issuer of --oidc-issuers-file",
                            SPAN_ARG(name));
    if (!group.len)
        return "the name of the group is empty";
    return strchr(o->is.tenants, ',') && !span_contains(group, SPAN("@"))
               ? "the issuer has several tenants, so write the group as GROUP@TENANT"
               : NULL;
}
