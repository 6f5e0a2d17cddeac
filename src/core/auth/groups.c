/* Gives the members of a group the group's roles. */
#include "base/text.h"
#include "core/auth/auth_int.h"

bool auth_is_group(struct span name)
{
    return span_starts(name, SPAN(AUTH_GROUP_PREFIX "oidc"));
}

bool auth_is_sso_user(struct span name)
{
    struct span issuer = span_cut(&name, ':');
    return name.len && (span_is(issuer, "oidc") || span_starts(issuer, SPAN("oidc-")));
}

uint64_t auth_group_changes(const struct auth *a)
{
    return a->group_changes;
}

void auth_roles_changed(struct auth *a, struct user *u)
{
    a->group_changes += auth_is_group(u->name);
    u->ranges_revision = 0;
    u->joined_at = 0;
}

/* Merges the roles of `of` into u->joined. Both lists are sorted. */
static void add_roles(const struct auth *a, struct user *u, const struct user *of)
{
    size_t at = 0;
    for (size_t i = 0; i < of->roles.n; i++) {
        struct span role = of->roles.items[i];
        while (at < u->joined.n && span_compare(u->joined.items[at], role) < 0)
            at++;
        if (at < u->joined.n && span_equal(u->joined.items[at], role))
            continue;
        VEC_PUSH(&u->joined, a->alloc, role);
        memmove(u->joined.items + at + 1, u->joined.items + at,
                (u->joined.n - 1 - at) * sizeof(role));
        u->joined.items[at] = role;
    }
}

/* Leaves u->joined empty if the user is in no group. */
static void join_roles(const struct auth *a, struct user *u)
{
    bool was_member = u->joined.n > 0;
    u->joined.n = 0;
    for (size_t i = 0; i < u->roles.n && !auth_is_group(u->name); i++) {
        struct span role = u->roles.items[i];
        const struct user *group = auth_is_group(role) ? auth_find_user(a, role) : NULL;
        if (group)
            add_roles(a, u, group);
    }
    if (u->joined.n)
        add_roles(a, u, u);
    if (was_member || u->joined.n)
        u->ranges_revision = 0;
}

struct auth_names auth_all_roles(const struct auth *a, struct user *u)
{
    if (a->derive && a->group_changes && u->joined_at != a->group_changes) {
        join_roles(a, u);
        u->joined_at = a->group_changes;
    }
    return u->joined.n ? (struct auth_names){ u->joined.items, u->joined.n }
                       : (struct auth_names){ u->roles.items, u->roles.n };
}
