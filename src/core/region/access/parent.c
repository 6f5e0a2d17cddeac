/* Maps between a Vault mount or AppRole and the keys that belong to it (parent.h). The key layout
 * must match node/vault/mount.c and node/vault/approle.c. */
#include "core/region/access/parent.h"
#include "base/format.h"
#include "core/mount/mount.h"
#include "core/region/access/grant.h"
#include "core/secret/secret.h"
#include "wire/json/json.h"

#define DATA "confman/vault/data/"
#define BUILT_IN_APPROLE "auth:approle"

/* Says how to find the Vault mount that a store key belongs to. The mount's storage name is in the
 * key, in the key's value or in the mount record, or it is a built-in constant. */
enum naming { IN_KEY, IN_VALUE, IN_RECORD, BUILT_IN };

/* For each key prefix, how to find the Vault mount that a key belongs to. The first matching row
 * applies. */
static const struct place {
    const char *prefix;
    enum naming naming;
    const char *store; /* the mount's storage name, if `naming` is BUILT_IN */
} places[] = {
    { MOUNT_STORES, IN_KEY, NULL },
    { MOUNT_RECORDS, IN_RECORD, NULL },
    { "confman/vault/accessor/", IN_VALUE, NULL },
    { DATA, IN_KEY, NULL },
    { "confman/pki/ca/", IN_KEY, NULL },
    { "confman/pki/role/", IN_KEY, NULL },
    { KEYS_SECRET_IDS, IN_KEY, NULL },
    { "confman/approle/", BUILT_IN, BUILT_IN_APPROLE },
    { SECRET_ROOT, IN_KEY, NULL },
    { SECRET_SETTINGS, IN_KEY, NULL },
    { SECRET_SEAL "/", IN_KEY, NULL },
    { SECRET_TRANSIT "~", IN_KEY, NULL },
    { SECRET_TRANSIT, BUILT_IN, "transit" },
};
enum { PLACES = sizeof(places) / sizeof(*places) };

/* Removes the first segment of a path, and returns it. */
static struct span take_segment(struct span *path)
{
    const uint8_t *slash = path->len ? memchr(path->data, '/', path->len) : NULL;
    struct span first = span_of(path->data, slash ? (size_t)(slash - path->data) : path->len);
    *path = span_from(*path, first.len + (slash != NULL));
    return first;
}

static struct span store_in_record(struct span value, struct arena *arena)
{
    char why[JSONR_WHY_MAX];
    json_t *record;
    if (!value.len || jsonr_read(value, &record, why) != ERR_OK)
        return SPAN_NONE;
    struct span store = arena_copy(arena, jsonr_get_text(record, "store"));
    json_decref(record);
    return store;
}

static const struct place *place_of(struct span key)
{
    for (const struct place *p = places; p < places + PLACES; p++)
        if (span_starts(key, span_text(p->prefix)))
            return p;
    return NULL;
}

/* Returns the storage name of the Vault mount that a key belongs to, or an empty span. */
static struct span store_of(struct span key, struct span value, struct arena *arena)
{
    const struct place *p = place_of(key);
    if (!p)
        return SPAN_NONE;
    struct span rest = span_from(key, strlen(p->prefix));
    return p->naming == IN_KEY      ? take_segment(&rest)
           : p->naming == IN_VALUE  ? value
           : p->naming == IN_RECORD ? store_in_record(value, arena)
                                    : span_text(p->store);
}

static struct revocation_parent mount_of(struct span store, struct arena *arena)
{
    return (struct revocation_parent){ ARENA_JOIN(arena, SPAN(MOUNT_STORES), store),
                                       GRANT_CONTENTS };
}

/* Returns the part of a role's key that precedes the role name, for the mount with this storage
 * name. */
static struct span roles_of(struct span store, struct arena *arena)
{
    return span_is(store, BUILT_IN_APPROLE) ? keys_prefix(KEYS_APPROLE)
                                            : ARENA_JOIN(arena, SPAN(DATA), store, SPAN("/role/"));
}

size_t revocation_find_owning_mount_or_approle(const struct region_entry *e, struct arena *arena,
                                               struct revocation_parent out[PARENTS_MAX])
{
    struct span store = e->space == REGION_KEY ? store_of(e->key, e->value, arena) : SPAN_NONE;
    if (!store.len)
        return 0;
    out[0] = mount_of(store, arena);
    if (!span_starts(e->key, SPAN(KEYS_SECRET_IDS)))
        return 1;
    struct span rest = span_from(e->key, strlen(KEYS_SECRET_IDS));
    take_segment(&rest);
    struct span role = ARENA_JOIN(arena, roles_of(store, arena), take_segment(&rest));
    out[1] = (struct revocation_parent){ role, GRANT_EXISTS };
    return 2;
}

struct search {
    const struct place *place;
    struct span prefix, store;
    struct arena *arena;
    struct revocation_children *found;
};

static bool visit_key(void *context, struct span key, const struct kv_version *v)
{
    struct search *x = context;
    if (!span_starts(key, x->prefix))
        return false;
    if (v && place_of(key) == x->place &&
        span_equal(store_of(key, kv_value(v), x->arena), x->store))
        VEC_PUSH(&x->found->keys, x->arena->alloc, arena_copy(x->arena, key));
    return true;
}

void revocation_find_child_keys(const struct region_state *s, struct revocation_parent p,
                                struct arena *arena, struct revocation_children *out)
{
    struct search x = { .store = store_of(p.key, SPAN_NONE, arena), .arena = arena, .found = out };
    if (!x.store.len)
        return;
    struct span roles = roles_of(x.store, arena);
    if (p.grant == GRANT_EXISTS && span_starts(p.key, roles)) {
        x.prefix = ARENA_JOIN(arena, SPAN(KEYS_SECRET_IDS), x.store, SPAN("/"),
                              span_from(p.key, roles.len), SPAN("/"));
        x.place = place_of(x.prefix);
        kv_scan(s->kv, x.prefix, 0, visit_key, &x);
    }
    for (x.place = places; p.grant == GRANT_CONTENTS && x.place < places + PLACES; x.place++) {
        x.prefix = span_text(x.place->prefix);
        if (x.place->naming == IN_KEY)
            x.prefix = ARENA_JOIN(arena, x.prefix, x.store);
        if (x.place->naming != BUILT_IN || span_is(x.store, x.place->store))
            kv_scan(s->kv, x.prefix, 0, visit_key, &x);
    }
}

/* True if the write `e` disabled a Vault mount. *out then identifies the mount.
 *
 * Disabling a mount writes the key KEYS_DISABLED_STORE. But a tool that copies or restores all keys
 * writes that key too, and mistaking its write for a disabling would delete the mount's keys. So
 * the result is true only if none of the mount's keys remain. */
bool revocation_find_disabled_mount(const struct region_state *s, const struct region_entry *e,
                                    struct arena *arena, struct revocation_parent *out)
{
    struct revocation_children left = { 0 };
    if (e->space != REGION_KEY || !span_is(e->key, KEYS_DISABLED_STORE) || !e->value.len ||
        memchr(e->value.data, '/', e->value.len))
        return false;
    *out = mount_of(e->value, arena);
    revocation_find_child_keys(s, *out, arena, &left);
    bool empty = !left.keys.n;
    VEC_CLOSE(&left.keys, arena->alloc);
    return empty;
}

bool store_key_reserves_vault_storage_name(struct span key)
{
    return span_starts(key, SPAN(MOUNT_STORES));
}
