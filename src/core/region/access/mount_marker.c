/* A Vault mount's record is stored under the mount's path. Restrictions of the mount, such as a
 * lowered TTL, are also replicated under a key made from its UUID, so that they survive a remount
 * (mount_marker.h). This file maps between the two keys. */
#include "core/region/access/mount_marker.h"
#include "base/format.h"
#include "core/mount/mount.h"

/* The built-in auth methods, which must match node/vault/mount.c. Each UUID is the start of the
 * SHA-256 of "auth/TYPE".
 *
 * The table serves to enforce a lowered TTL of a mount. It omits the built-in secrets engines,
 * because they issue no leases, so their TTLs restrict nothing. */
static const struct {
    const char *type, *uuid, *description;
} built_in[] = {
    { "token", "bfb9a6b1-f034-58ad-0d10-0373f67bbd2d", "token based credentials" },
    { "approle", "d84f4aba-1be1-0e87-395b-6ad15e705250", "" },
    { "userpass", "54c6dedf-fe89-9cd8-e53b-99181ec418fc", "" },
};

struct span mount_build_acl_restriction_key(const struct region_state *s,
                                            const struct region_entry *e, struct arena *arena)
{
    if (!s->features.unique_key_versions || e->space != REGION_KEY ||
        !span_starts(e->key, SPAN(MOUNT_RECORDS)))
        return SPAN_NONE;
    struct span uuid = span_text(mount_decode(e->key, e->value, arena)->uuid);
    return uuid.len ? ARENA_JOIN(arena, SPAN(MOUNT_MARKERS), uuid) : SPAN_NONE;
}

bool mount_is_from_remount(const struct region_entry *before, const struct region_entry *after)
{
    return before->there != THERE_VALUE && span_contains(after->value, SPAN("\"moved_from\":"));
}

struct search {
    struct span uuid;
    struct arena *arena;
    struct revocation_children *found;
};

static bool visit_record(void *context, struct span key, const struct kv_version *v)
{
    struct search *x = context;
    if (!span_starts(key, SPAN(MOUNT_RECORDS)))
        return false;
    if (v && span_contains(kv_value(v), x->uuid))
        VEC_PUSH(&x->found->keys, x->arena->alloc, arena_copy(x->arena, key));
    return true;
}

void mount_find_marker_keys(const struct region_state *s, struct span marker_key,
                            struct arena *arena, struct revocation_children *out)
{
    struct search x = { span_from(marker_key, strlen(MOUNT_MARKERS)), arena, out };
    kv_scan(s->kv, SPAN(MOUNT_RECORDS), 0, visit_record, &x);
}

struct region_entry mount_build_builtin_record(const struct region_state *s, struct span marker_key,
                                               struct arena *arena)
{
    for (size_t i = 0; i < sizeof(built_in) / sizeof(*built_in); i++) {
        if (!span_is(span_from(marker_key, strlen(MOUNT_MARKERS)), built_in[i].uuid))
            continue;
        const char *path = arena_format(arena, "auth/%s", built_in[i].type);
        const char *store = arena_format(arena, "auth:%s", built_in[i].type);
        struct mount_table mounts = mount_table_read_stored_mounts(s->kv, arena);
        struct region_entry e = { .key = arena_format_span(arena, MOUNT_RECORDS "%s/", path),
                                  .there = THERE_VALUE };
        if (region_find_replicated_entry_by_key(s, REGION_KEY, e.key).there ||
            mount_find_overlapping_path(&mounts, path) ||
            mount_table_overrides_built_in_mount(&mounts, s->kv, path, store, arena))
            break;
        e.value = arena_format_span(
            arena, "{\"type\":\"%s\",\"store\":\"%s\",\"description\":\"%s\",\"uuid\":\"%s\"}",
            built_in[i].type, store, built_in[i].description, built_in[i].uuid);
        return e;
    }
    return (struct region_entry){ 0 };
}
