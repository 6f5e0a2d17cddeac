/* Turns the desired state of a user or role into a list of changes, and applies such a list. */
#include "base/check.h"
#include "base/siphash.h"
#include "base/text.h"
#include "core/auth/auth_int.h"

struct plan {
    const struct auth *auth;
    const struct auth_goal *goal;
    struct arena *arena;
    struct auth_change *items;
    size_t n;
    size_t size_bytes; /* of all users and roles after the changes */
};

static const struct auth_permission *find(const struct auth_permission *items, size_t n,
                                          const struct auth_permission *p)
{
    for (size_t i = 0; i < n; i++)
        if (span_equal(items[i].key, p->key) && span_equal(items[i].range_end, p->range_end))
            return &items[i];
    return NULL;
}

/* True if the two permissions have read or write in common. */
static bool overlap(struct auth_permission a, struct auth_permission b)
{
    return a.right == b.right || a.right == AUTH_READ_WRITE || b.right == AUTH_READ_WRITE;
}

static void add_user_change(struct plan *p, enum auth_change_type type, struct span role)
{
    p->items[p->n++] = (struct auth_change){ .type = type, .user = p->goal->user, .role = role };
}

static void add_role_change(struct plan *p, enum auth_change_type type, struct auth_permission of)
{
    p->items[p->n++] =
        (struct auth_change){ .type = type, .role = p->goal->role, .permission = of };
}

/* ---- roles ---- */

uint64_t auth_role_fingerprint(const struct auth *a, struct span role)
{
    const struct role *r = auth_find_role(a, role);
    if (!r)
        return 0;
    uint64_t hash = 0;
    for (size_t i = 0; i < r->permissions.n; i++) {
        const struct auth_permission *p = &r->permissions.items[i];
        struct siphash_key seed = { hash, (uint64_t)p->key.len << 8 | (uint8_t)p->right };
        hash = siphash(seed, p->key, p->range_end);
    }
    return hash | 1;
}

static enum err check_role(const struct auth_goal *g, const struct role *r)
{
    if (!r && g->n_taken)
        return ERR_ROLE_NOT_FOUND;
    for (size_t i = 0; i < g->n_permissions; i++) {
        const struct auth_permission *p = &g->permissions[i];
        if (p->right < AUTH_READ || p->right > AUTH_READ_WRITE ||
            !auth_range_valid(p->key, p->range_end))
            return ERR_AUTH_MGMT;
        if (p->key.len > AUTH_KEY_MAX || p->range_end.len > AUTH_KEY_MAX)
            return ERR_AUTH_LIMIT;
    }
    return g->role.len > AUTH_NAME_MAX ? ERR_AUTH_LIMIT : ERR_OK;
}

/* Goes from the last permission to the first, so that applying the changes moves few entries. */
static void plan_role_revocations(struct plan *p, const struct role *r)
{
    const struct auth_goal *g = p->goal;
    for (size_t i = r->permissions.n; i-- > 0;) {
        struct auth_permission has = r->permissions.items[i];
        const struct auth_permission *listed = find(g->permissions, g->n_permissions, &has);
        bool revoked = find(g->taken, g->n_taken, &has) ? !listed || !overlap(*listed, has)
                                                        : g->exact && !listed;
        if (!revoked)
            continue;
        p->size_bytes -= AUTH_COST_BYTES + has.key.len + has.range_end.len;
        has.key = arena_copy(p->arena, has.key);
        has.range_end = arena_copy(p->arena, has.range_end);
        add_role_change(p, AUTH_CHANGE_ROLE_REVOKE, has);
    }
}

static enum err plan_role(struct plan *p, const struct role *r)
{
    const struct auth_goal *g = p->goal;
    enum err e = check_role(g, r);
    if (e != ERR_OK)
        return e;
    if (g->role_fingerprint && g->role_fingerprint != auth_role_fingerprint(p->auth, g->role))
        return ERR_PRECONDITION;
    if (r) {
        plan_role_revocations(p, r);
    } else {
        p->size_bytes += AUTH_COST_BYTES + g->role.len;
        add_role_change(p, AUTH_CHANGE_ROLE_ADD, (struct auth_permission){ 0 });
    }
    for (size_t i = 0; i < g->n_permissions; i++) {
        struct auth_permission wanted = g->permissions[i];
        const struct auth_permission *has =
            r ? find(r->permissions.items, r->permissions.n, &wanted) : NULL;
        bool narrows = find(g->taken, g->n_taken, &wanted) != NULL;
        if (narrows && (!has || has->right != AUTH_READ_WRITE))
            continue;
        if (has && !g->exact && !narrows && has->right != wanted.right)
            wanted.right = AUTH_READ_WRITE;
        if (!has)
            p->size_bytes += AUTH_COST_BYTES + wanted.key.len + wanted.range_end.len;
        if (!has || has->right != wanted.right)
            add_role_change(p, AUTH_CHANGE_ROLE_GRANT, wanted);
    }
    return ERR_OK;
}

/* ---- users ---- */

static enum err plan_user_revocations(struct plan *p, const struct user *u)
{
    const struct auth_goal *g = p->goal;
    for (size_t i = u->roles.n; i-- > 0;) {
        struct span role = u->roles.items[i];
        if (span_list_contains(g->roles, g->n_roles, role) ||
            (!g->exact && !span_list_contains(g->roles_taken, g->n_roles_taken, role)))
            continue;
        if (p->auth->enabled && span_equal(g->user, AUTH_ROOT) && span_equal(role, AUTH_ROOT))
            return ERR_AUTH_MGMT;
        p->size_bytes -= AUTH_COST_BYTES + role.len;
        add_user_change(p, AUTH_CHANGE_USER_REVOKE, arena_copy(p->arena, role));
    }
    return ERR_OK;
}

static enum err plan_user(struct plan *p, const struct user *u)
{
    const struct auth_goal *g = p->goal;
    if (g->user.len > AUTH_NAME_MAX)
        return ERR_AUTH_LIMIT;
    if (!u && g->user_must_exist)
        return ERR_USER_NOT_FOUND;
    enum err e = u ? plan_user_revocations(p, u) : ERR_OK;
    if (!u) {
        p->size_bytes += AUTH_COST_BYTES + g->user.len + AUTH_NO_PASSWORD.len;
        add_user_change(p, AUTH_CHANGE_USER_ADD, SPAN_NONE);
    }
    for (size_t i = 0; i < g->n_roles && e == ERR_OK; i++) {
        struct span role = g->roles[i];
        bool exists = span_equal(role, AUTH_ROOT) || auth_find_role(p->auth, role) ||
                      (role.len && span_equal(role, g->role));
        if (!exists)
            return ERR_ROLE_NOT_FOUND;
        if (span_list_contains(g->roles, i, role) || auth_has_own_role(p->auth, g->user, role))
            continue;
        p->size_bytes += AUTH_COST_BYTES + role.len;
        add_user_change(p, AUTH_CHANGE_USER_GRANT, role);
    }
    return e;
}

static enum err plan_user_deletion(struct plan *p, const struct user *u)
{
    if (p->auth->enabled && span_equal(p->goal->user, AUTH_ROOT))
        return ERR_AUTH_MGMT;
    if (u)
        add_user_change(p, AUTH_CHANGE_USER_DELETE, SPAN_NONE);
    return ERR_OK;
}

/* ---- both ---- */

enum err auth_goal_plan(const struct auth *a, const struct auth_goal *g, struct arena *arena,
                        struct auth_changes *out)
{
    const struct role *r = auth_find_role(a, g->role);
    const struct user *u = auth_find_user(a, g->user);
    size_t most =
        2 + g->n_permissions + g->n_roles + (r ? r->permissions.n : 0) + (u ? u->roles.n : 0);
    struct plan p = { a, g, arena, ARENA_ARRAY(arena, struct auth_change, most), 0, a->size_bytes };
    enum err e = g->user.len || g->role.len ? ERR_OK : ERR_USER_EMPTY;
    if (g->role.len)
        e = plan_role(&p, r);
    /* The role is changed first, so it must fit before the user's revocations free anything. */
    if (e == ERR_OK && g->user.len && p.size_bytes <= AUTH_BYTES_MAX)
        e = g->deletes_user ? plan_user_deletion(&p, u) : plan_user(&p, u);
    if (e == ERR_OK && p.size_bytes > AUTH_BYTES_MAX)
        e = ERR_AUTH_LIMIT;
    *out = (struct auth_changes){ p.items, e == ERR_OK ? p.n : 0 };
    return e;
}

static enum err apply_change(struct auth *a, const struct auth_change *c)
{
    switch (c->type) {
    case AUTH_CHANGE_USER_ADD:
        return auth_user_add(a, c->user, AUTH_NO_PASSWORD, false);
    case AUTH_CHANGE_USER_DELETE:
        return auth_user_delete(a, c->user);
    case AUTH_CHANGE_USER_GRANT:
        return auth_user_grant(a, c->user, c->role);
    case AUTH_CHANGE_USER_REVOKE:
        return auth_user_revoke(a, c->user, c->role);
    case AUTH_CHANGE_ROLE_ADD:
        return auth_role_add(a, c->role);
    case AUTH_CHANGE_ROLE_GRANT:
        return auth_role_grant(a, c->role, &c->permission);
    case AUTH_CHANGE_ROLE_REVOKE:
        return auth_role_revoke(a, c->role, c->permission.key, c->permission.range_end);
    }
    return ERR_INTERNAL;
}

void auth_apply_changes(struct auth *a, struct auth_changes changes)
{
    for (size_t i = 0; i < changes.n; i++) {
        enum err e = apply_change(a, &changes.items[i]);
        CHECK(e == ERR_OK);
    }
}
