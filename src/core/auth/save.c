/* enabled (1 byte), revision varint, how many roles, each: name, how many permissions, each: right
 * (1 byte), key, range_end; how many users, each: name, hash, no_password (1 byte), how many roles,
 * their names. Counts are varints, bytes have their length before them. */
#include "base/check.h"
#include "core/auth/auth_int.h"

static void save_role(struct tree_node *n, void *context)
{
    const struct role *r = (const struct role *)(void *)n;
    struct buf *out = context;
    buf_sized(out, r->name);
    buf_varint(out, r->permissions.n);
    for (size_t i = 0; i < r->permissions.n; i++) {
        const struct auth_permission *p = &r->permissions.items[i];
        buf_u8(out, (uint8_t)p->right);
        buf_sized(out, p->key);
        buf_sized(out, p->range_end);
    }
}

static void save_user(struct tree_node *n, void *context)
{
    const struct user *u = (const struct user *)(void *)n;
    struct buf *out = context;
    buf_sized(out, u->name);
    buf_sized(out, u->hash);
    buf_u8(out, u->no_password);
    buf_varint(out, u->roles.n);
    for (size_t i = 0; i < u->roles.n; i++)
        buf_sized(out, u->roles.items[i]);
}

void auth_save(const struct auth *a, struct buf *out)
{
    buf_u8(out, a->enabled);
    buf_varint(out, a->revision);
    buf_varint(out, a->n_roles);
    tree_walk(&a->roles, save_role, out);
    buf_varint(out, a->n_users);
    tree_walk(&a->users, save_user, out);
}

/* ---- loading: by the same changes, so that all they check holds ---- */

static bool take_flag(struct span *s, bool *out)
{
    uint8_t v;
    if (!span_u8(s, &v) || v > 1)
        return false;
    *out = v == 1;
    return true;
}

static bool load_role(struct auth *a, struct span *s)
{
    struct span name;
    uint64_t n;
    if (!span_sized(s, SIZE_MAX, &name) || auth_role_add(a, name) != ERR_OK || !span_varint(s, &n))
        return false;
    for (uint64_t i = 0; i < n; i++) {
        struct auth_permission p = { 0 };
        uint8_t right;
        size_t size = a->size_bytes;
        if (!span_u8(s, &right) || !span_sized(s, SIZE_MAX, &p.key) ||
            !span_sized(s, SIZE_MAX, &p.range_end))
            return false;
        p.right = right;
        if (auth_role_grant(a, name, &p) != ERR_OK || a->size_bytes == size)
            return false; /* the same range twice adds nothing */
    }
    return true;
}

static bool load_user(struct auth *a, struct span *s)
{
    struct span name, hash, role;
    bool no_password;
    uint64_t n;
    if (!span_sized(s, SIZE_MAX, &name) || !span_sized(s, SIZE_MAX, &hash) ||
        !take_flag(s, &no_password) || (no_password && hash.len) ||
        auth_user_add(a, name, hash, no_password) != ERR_OK || !span_varint(s, &n))
        return false;
    for (uint64_t i = 0; i < n; i++) {
        size_t size = a->size_bytes;
        if (!span_sized(s, SIZE_MAX, &role) || auth_user_grant(a, name, role) != ERR_OK ||
            a->size_bytes == size)
            return false;
    }
    return true;
}

enum err auth_load(struct auth *a, struct span *records)
{
    bool enabled;
    uint64_t revision, n;
    CHECK(!a->n_users && !a->n_roles && !a->enabled);
    if (!take_flag(records, &enabled) || !span_varint(records, &revision) || revision == 0 ||
        !span_varint(records, &n))
        return ERR_CORRUPT;
    for (uint64_t i = 0; i < n; i++)
        if (!load_role(a, records))
            return ERR_CORRUPT;
    if (!span_varint(records, &n))
        return ERR_CORRUPT;
    for (uint64_t i = 0; i < n; i++)
        if (!load_user(a, records))
            return ERR_CORRUPT;
    a->revision = revision;
    return enabled && auth_enable(a) != ERR_OK ? ERR_CORRUPT : ERR_OK;
}

/* ---- copies between regions ---- */

void auth_user_export(const struct auth *a, struct span user, struct buf *out)
{
    struct user *u = auth_find_user(a, user);
    if (u)
        save_user(&u->node, out);
}

void auth_role_export(const struct auth *a, struct span role, struct buf *out)
{
    struct role *r = auth_find_role(a, role);
    if (r)
        save_role(&r->node, out);
}

bool auth_user_import(struct auth *a, struct span user, struct span all)
{
    struct span name, hash = SPAN_NONE, role;
    bool no_password = false, enabled = a->enabled, root = enabled && span_equal(user, AUTH_ROOT);
    uint64_t n;
    bool there = span_sized(&all, AUTH_NAME_MAX, &name) && span_sized(&all, AUTH_HASH_MAX, &hash) &&
                 take_flag(&all, &no_password) && span_varint(&all, &n);
    const struct user *was = auth_find_user(a, user);
    bool ends = was && (!there || !span_equal(was->hash, hash));
    if (root && (!there || a->size_bytes > AUTH_BYTES_MAX - AUTH_HASH_MAX))
        return false;
    a->enabled = false;
    (void)!auth_user_delete(a, user);
    a->enabled = enabled;
    if (!there || auth_user_add(a, user, hash, no_password) != ERR_OK)
        return ends;
    if (root)
        (void)!auth_user_grant(a, user, AUTH_ROOT);
    while (span_sized(&all, AUTH_NAME_MAX, &role))
        (void)!auth_user_grant(a, user, role);
    return ends;
}

bool auth_role_import(struct auth *a, struct span role, struct span all)
{
    struct auth_permission p;
    struct span name;
    uint64_t n;
    uint8_t right;
    if (!span_sized(&all, AUTH_NAME_MAX, &name) || !span_varint(&all, &n)) {
        (void)!auth_role_delete(a, role);
        return false;
    }
    bool fresh = auth_role_add(a, role) == ERR_OK;
    const struct role *r = auth_find_role(a, role);
    while (r && r->permissions.n) {
        p = r->permissions.items[r->permissions.n - 1];
        enum err err = auth_role_revoke(a, role, p.key, p.range_end);
        CHECK(err == ERR_OK);
    }
    while (span_u8(&all, &right) && span_sized(&all, AUTH_KEY_MAX, &p.key) &&
           span_sized(&all, AUTH_KEY_MAX, &p.range_end)) {
        p.right = right;
        (void)!auth_role_grant(a, role, &p);
    }
    return fresh;
}
