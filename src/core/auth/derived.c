/* Keeps the permissions of derived roles, which are asked for on first use after each change. */
#include "core/auth/auth_int.h"

static void forget_ranges(struct tree_node *n, void *context)
{
    (void)context;
    ((struct user *)(void *)n)->ranges_revision = 0;
}

void auth_set_source(struct auth *a, auth_derive_fn *derive, const void *source)
{
    a->derive = derive;
    a->source = source;
    a->source_changes++;
    tree_walk(&a->users, forget_ranges, NULL);
}

void auth_narrow_schemas(struct auth *a)
{
    a->narrows_schemas = true;
    tree_walk(&a->users, forget_ranges, NULL);
}

void auth_source_changed(struct auth *a)
{
    a->source_changes++;
    a->revision++;
}

static bool is_unchanged(const struct role *r, struct auth_permissions now)
{
    bool same = r->n_derived == now.n;
    for (size_t i = 0; i < now.n && same; i++)
        same = r->derived[i].right == now.items[i].right &&
               span_equal(r->derived[i].key, now.items[i].key) &&
               span_equal(r->derived[i].range_end, now.items[i].range_end);
    return same;
}

static struct span append(uint8_t **at, struct span s)
{
    if (!s.len)
        return SPAN_NONE;
    memcpy(*at, s.data, s.len);
    *at += s.len;
    return span_of(*at - s.len, s.len);
}

/* Users' ranges point into the old permissions. The role's new revision makes them stale. */
static void replace(const struct auth *a, struct role *r, struct auth_permissions now)
{
    mem_free(a->alloc, r->derived, r->derived_bytes);
    r->revision = a->revision;
    r->n_derived = now.n;
    r->derived_bytes = now.n * sizeof(*now.items);
    for (size_t i = 0; i < now.n; i++)
        r->derived_bytes += now.items[i].key.len + now.items[i].range_end.len;
    r->derived = now.n ? mem_alloc(a->alloc, r->derived_bytes) : NULL;
    if (!r->derived)
        return;
    uint8_t *at = (uint8_t *)(r->derived + now.n);
    for (size_t i = 0; i < now.n; i++) {
        r->derived[i].right = now.items[i].right;
        r->derived[i].key = append(&at, now.items[i].key);
        r->derived[i].range_end = append(&at, now.items[i].range_end);
    }
}

struct role *auth_current_role(const struct auth *a, struct span name)
{
    struct role *r = auth_find_role(a, name);
    if (!r || !a->derive || r->derived_at == a->source_changes)
        return r;
    struct arena arena;
    arena_open(&arena, a->alloc);
    struct auth_permissions now = a->derive(a->source, name, &arena);
    if (!is_unchanged(r, now))
        replace(a, r, now);
    r->derived_at = a->source_changes;
    arena_close(&arena);
    return r;
}

struct auth_permissions auth_effective(const struct role *r)
{
    if (!r) /* The role root need not be stored. */
        return (struct auth_permissions){ NULL, 0 };
    return r->derived ? (struct auth_permissions){ r->derived, r->n_derived }
                      : (struct auth_permissions){ r->permissions.items, r->permissions.n };
}
