/* Derives Vault's mount table from the stored keys. mount.h lists the table's invariants.
 *
 * If two home regions created overlapping mounts, the old home's is displaced. A built-in mount is
 * displaced whichever home wrote to it. If the paths were equal, the displaced mount has default
 * settings, and its own are in the conflict of confman/mount/PATH/. If one was below the other, it
 * keeps its settings, and returns when its path is free. */
#include "core/mount/mount.h"
#include <string.h>
#include "base/format.h"
#include "base/hash.h"
#include "base/text.h"
#include "core/bearer/bearer.h"
#include "core/secret/secret.h"
#include "wire/json/json.h"

bool mount_is_auth_path(const char *path)
{
    return strncmp(path, "auth/", 5) == 0;
}

const char *mount_name(const struct mount *m, struct arena *arena)
{
    if (m->state != MOUNT_DISPLACED)
        return m->path;
    return arena_format(arena, "%s" MOUNT_DISPLACED_PREFIX "%s:%s",
                        mount_is_auth_path(m->path) ? "auth/" : "", m->type, m->store);
}

bool mount_key_is_internal(struct span key)
{
    return span_is(key, MOUNT_TABLE_VERSION) || span_starts(key, SPAN(MOUNT_STORES));
}

bool mount_is_accessor_index_key(struct span key)
{
    return span_starts(key, SPAN(BEARER_MOUNTS));
}

struct span mount_build_accessor_index_key(const struct mount *m, struct arena *arena)
{
    return span_text(arena_format(arena, BEARER_MOUNTS "auth_%s_%.8s", m->type, m->uuid));
}

struct mount *mount_decode(struct span key, struct span value, struct arena *arena)
{
    struct span path = span_from(key, strlen(MOUNT_RECORDS));
    struct mount *m = ARENA_NEW(arena, struct mount);
    char why[JSONR_WHY_MAX];
    json_t *record;
    if (!value.len || jsonr_read(value, &record, why) != ERR_OK)
        record = NULL;
    path.len -= path.len && path.data[path.len - 1] == '/';
    m->path = arena_text(arena, path);
    m->type = arena_text(arena, jsonr_get_text(record, "type"));
    m->store = arena_text(arena, jsonr_get_text(record, "store"));
    m->uuid = arena_text(arena, jsonr_get_text(record, "uuid"));
    m->recorded = true;
    json_decref(record);
    return m;
}

/* ---- lookup ---- */

static size_t bucket_of(const struct mount_table *t, struct span name)
{
    return hash_bytes(name, 0) % t->n_buckets;
}

static struct mount *find_at(const struct mount_table *t, struct span path)
{
    struct mount *m = t->by_path[bucket_of(t, path)];
    while (m && !span_is(path, m->path))
        m = m->next_by_path;
    return m && m->state != MOUNT_DUPLICATE ? m : NULL;
}

const struct mount *mount_find_by_path(const struct mount_table *t, struct span path)
{
    return find_at(t, path);
}

const struct mount *mount_next_by_storage_name(const struct mount_table *t,
                                               const char *storage_name, const struct mount *after)
{
    const struct mount *m =
        after ? after->next_by_store : t->by_store[bucket_of(t, span_text(storage_name))];
    while (m && strcmp(m->store, storage_name) != 0)
        m = m->next_by_store;
    return storage_name[0] ? m : NULL;
}

const struct mount *mount_find_storage_conflict(const struct mount_table *t, const char *type,
                                                const char *storage_name)
{
    const struct mount *m = NULL;
    while ((m = mount_next_by_storage_name(t, storage_name, m)))
        if (m->state != MOUNT_DUPLICATE && strcmp(m->type, type) != 0)
            break;
    return m;
}

/* True if the auth method `m` and a method of a different type, `other_type`, would keep their
 * roles under the same store keys. That happens if both have the storage name `storage_name`. The
 * exception is the built-in AppRole mount, which has a key prefix of its own. */
bool mount_auth_storage_overlaps(const struct mount *m, const char *other_type,
                                 const char *storage_name)
{
    return m->state != MOUNT_DUPLICATE && mount_is_auth_path(m->path) &&
           !strcmp(m->store, storage_name) && strcmp(m->type, other_type) != 0 &&
           (strcmp(storage_name, "auth:approle") != 0 ||
            (strcmp(m->type, "approle") != 0 && strcmp(other_type, "approle") != 0));
}

static bool is_at_or_below(const char *path, const char *top)
{
    size_t len = strlen(top);
    return strncmp(path, top, len) == 0 && (!path[len] || path[len] == '/');
}

static bool overlaps(const char *a, const char *b)
{
    return is_at_or_below(a, b) || is_at_or_below(b, a);
}

const struct mount *mount_find_overlapping_path(const struct mount_table *t, const char *path)
{
    const struct mount *m = t->first;
    while (m && !(m->recorded && m->state != MOUNT_DUPLICATE && overlaps(m->path, path)))
        m = m->next;
    return m;
}

bool mount_table_overrides_built_in_mount(const struct mount_table *t, const struct kv *kv,
                                          const char *built_in_path, const char *storage_name,
                                          struct arena *arena)
{
    for (const struct mount *m = NULL; (m = mount_next_by_storage_name(t, storage_name, m));)
        if (m->recorded)
            return true;
    return mount_find_by_path(t, span_text(built_in_path)) ||
           kv_get(kv, ARENA_JOIN(arena, SPAN(MOUNT_STORES), span_text(storage_name)), 0);
}

static bool is_in_the_way(const struct mount *m, const struct mount *r)
{
    bool same_store = strcmp(m->store, r->store) == 0;
    bool has_path = m->recorded || m->state == MOUNT_LIVE;
    if (same_store && strcmp(m->type, r->type) == 0)
        return has_path && strcmp(m->path, r->path) != 0;
    if (has_path && overlaps(m->path, r->path))
        return true;
    /* `r` is the new mount, and `m` an existing one. If `m` is an active built-in mount, it has no
     * stored record. A record for `r` with the same storage name would hide `m`, so that is a
     * conflict. */
    return (same_store && has_path && !m->recorded) ||
           mount_auth_storage_overlaps(m, r->type, r->store);
}

const struct mount *mount_find_conflict_with_new_mount(const struct mount_table *t,
                                                       const struct mount *mount)
{
    const struct mount *m = t->first;
    while (m && (m->state == MOUNT_DUPLICATE || !is_in_the_way(m, mount)))
        m = m->next;
    return m;
}

/* ---- records ---- */

struct reader {
    struct mount_table table;
    const struct kv *kv;
    struct arena *arena;
    struct span prefix; /* prefix of the keys that are being scanned */
    struct span found;
};

static void add(struct mount_table *t, struct mount *m)
{
    struct mount **of_store = &t->by_store[bucket_of(t, span_text(m->store))];
    struct mount **of_path = &t->by_path[bucket_of(t, span_text(m->path))];
    m->next = t->first;
    m->next_by_store = *of_store;
    t->first = *of_store = m;
    if (m->recorded) {
        m->next_by_path = *of_path;
        *of_path = m;
    }
}

static bool add_record(void *context, struct span key, const struct kv_version *v)
{
    struct reader *r = context;
    if (!span_starts(key, SPAN(MOUNT_RECORDS)))
        return false;
    if (v && key.data[key.len - 1] == '/') {
        struct mount *m = mount_decode(key, kv_value(v), r->arena);
        m->era = kv_version(v) / KV_ERA_VERSIONS;
        add(&r->table, m);
    }
    return true;
}

/* True if the Vault mount record `a` wins a conflict with `b`. If two home regions wrote them, the
 * region that became the home later wins; its record has the higher `era`. On a tie the path that
 * sorts first wins, so "a" beats "a/b". */
static bool wins(const struct mount *a, const struct mount *b)
{
    return a->era != b->era ? a->era > b->era : strcmp(a->path, b->path) < 0;
}

static void mark_duplicate(const struct mount_table *t, struct mount *m)
{
    for (const struct mount *x = NULL; (x = mount_next_by_storage_name(t, m->store, x));)
        if (strcmp(x->type, m->type) == 0 && wins(x, m))
            m->state = MOUNT_DUPLICATE;
}

/* If m conflicts with another mount, marks the one that loses as displaced (inactive).
 *
 * Suppose that mount A displaces B, and C displaces A. B then stays displaced, although A is
 * inactive too. If B were allowed to become active, removing C would revive A, and A would then
 * displace B while it is in use. */
static void mark_displaced(const struct mount_table *t, struct mount *m)
{
    for (const char *slash = m->path; (slash = strchr(slash, '/')); slash++) {
        struct mount *above = find_at(t, span_of(m->path, (size_t)(slash - m->path)));
        if (above)
            (wins(above, m) ? m : above)->state = MOUNT_DISPLACED;
    }
    for (const struct mount *x = NULL; (x = mount_next_by_storage_name(t, m->store, x));)
        if (mount_auth_storage_overlaps(x, m->type, m->store) && wins(x, m))
            m->state = MOUNT_DISPLACED;
}

static size_t count_keys(const struct kv *kv, const char *prefix, struct arena *arena)
{
    return (size_t)kv_count(kv, span_text(prefix), kv_prefix_end(span_text(prefix), arena));
}

static struct mount_table read_records(const struct kv *kv, size_t others, struct arena *arena)
{
    size_t n = count_keys(kv, MOUNT_RECORDS, arena) + others + 1;
    struct reader r = { .table = { .by_path = ARENA_ARRAY(arena, struct mount *, n),
                                   .by_store = ARENA_ARRAY(arena, struct mount *, n),
                                   .n_buckets = n },
                        .arena = arena };
    kv_scan(kv, SPAN(MOUNT_RECORDS), 0, add_record, &r);
    for (struct mount *m = r.table.first; m; m = m->next)
        mark_duplicate(&r.table, m);
    for (struct mount *m = r.table.first; m; m = m->next)
        if (m->state != MOUNT_DUPLICATE)
            mark_displaced(&r.table, m);
    return r.table;
}

struct mount_table mount_table_read_stored_mounts(const struct kv *kv, struct arena *arena)
{
    return read_records(kv, 0, arena);
}

/* ---- mounts without a record ---- */

/* Adds a mount to the table that has data in the store but no mount record. Does nothing if the
 * table already has the mount.
 *
 * If the mount could be a built-in one, pass that one's default path as `path`. Otherwise pass
 * NULL, and the mount is listed as inactive. */
static void add_unrecorded(struct reader *r, const char *type, const char *store, const char *path,
                           const char *uuid)
{
    for (const struct mount *x = NULL; (x = mount_next_by_storage_name(&r->table, store, x));)
        if (strcmp(x->type, type) == 0)
            return;
    struct mount *m = ARENA_NEW(r->arena, struct mount);
    *m = (struct mount){ .path = path, .type = type, .store = store, .uuid = uuid };
    if (!path)
        m->path = uuid[0] ? "auth/" : "";
    if (!path || mount_table_overrides_built_in_mount(&r->table, r->kv, path, store, r->arena))
        m->state = MOUNT_DISPLACED;
    add(&r->table, m);
}

/* Adds the auth method that an accessor key identifies. The accessor has the form auth_TYPE_UUID,
 * and the key's value is the storage name. */
static bool add_accessor(void *context, struct span key, const struct kv_version *v)
{
    struct reader *r = context;
    if (!span_starts(key, SPAN(BEARER_MOUNTS "auth_")))
        return false;
    struct span uuid = span_from(key, strlen(BEARER_MOUNTS "auth_"));
    struct span type = span_cut(&uuid, '_');
    if (v && uuid.len && kv_value(v).len)
        add_unrecorded(r, arena_text(r->arena, type), arena_text(r->arena, kv_value(v)), NULL,
                       arena_text(r->arena, uuid));
    return true;
}

static bool find_first(void *context, struct span key, const struct kv_version *v)
{
    struct reader *r = context;
    if (v && span_starts(key, r->prefix))
        r->found = arena_copy(r->arena, key);
    return !v;
}

/* True if the storage name `store` belongs to a Vault auth method. An auth method stores its
 * credentials as transit keys, so its data could be mistaken for that of a transit engine.
 *
 * The storage name of an auth method normally starts with "auth:". It lacks that prefix if the
 * mount path is long, so the name is also looked up in the mount table. */
static bool is_auth_store(const struct mount_table *t, const char *store)
{
    const struct mount *m = mount_next_by_storage_name(t, store, NULL);
    return strncmp(store, "auth:", 5) == 0 || (m && mount_is_auth_path(m->path));
}

/* Adds a secrets engine for each storage name that has data under `prefix`. The data's keys have
 * the form PREFIX + NAME + "/...", so the storage names are found by scanning those keys. */
static void add_engines(struct reader *r, const char *type, const char *prefix)
{
    r->prefix = span_text(prefix);
    for (struct span from = r->prefix;;) {
        r->found = SPAN_NONE;
        kv_scan(r->kv, from, 0, find_first, r);
        if (!r->found.len)
            return;
        struct span rest = span_from(r->found, r->prefix.len), name = span_cut(&rest, '/');
        const char *store = arena_text(r->arena, name);
        if (name.len && !is_auth_store(&r->table, store))
            add_unrecorded(r, type, store, strcmp(type, "kv") ? NULL : store, "");
        from = r->found.len > r->prefix.len + name.len
                   /* '0' is the byte after '/' */
                   ? ARENA_JOIN(r->arena, r->prefix, name, SPAN("0"))
                   : ARENA_JOIN(r->arena, r->found, span_of("", 1));
    }
}

struct mount_table mount_table_read(const struct kv *kv, struct arena *arena)
{
    struct reader r = { .table = read_records(kv, count_keys(kv, SECRET_SEAL "/", arena), arena),
                        .kv = kv,
                        .arena = arena };
    if (count_keys(kv, BEARER_ROLES, arena))
        add_unrecorded(&r, "approle", "auth:approle", "auth/approle", "");
    if (count_keys(kv, "confman/vault/data/auth:userpass/role/", arena))
        add_unrecorded(&r, "userpass", "auth:userpass", "auth/userpass", "");
    kv_scan(kv, SPAN(BEARER_MOUNTS "auth_"), 0, add_accessor, &r);
    add_engines(&r, "kv", SECRET_SETTINGS);
    add_engines(&r, "kv", SECRET_SEAL "/");
    add_engines(&r, "kv", SECRET_ROOT);
    add_engines(&r, "transit", SECRET_TRANSIT "~");
    if (kv_count(kv, SPAN(SECRET_TRANSIT), SPAN(SECRET_TRANSIT "~")))
        add_unrecorded(&r, "transit", "transit", "transit", "");
    return r.table;
}

/* ---- projects ---- */

static bool is_kv_version_2(const struct kv *kv, const struct mount *m, struct arena *arena)
{
    const struct kv_version *v =
        kv_get(kv, arena_format_span(arena, MOUNT_RECORDS "%s/", m->path), 0);
    char why[JSONR_WHY_MAX];
    json_t *record;
    if (strcmp(m->type, "kv") != 0 || !v || jsonr_read(kv_value(v), &record, why) != ERR_OK)
        return false;
    bool found = span_is(jsonr_get_text(json_object_get(record, "options"), "version"), "2");
    json_decref(record);
    return found;
}

const char *mount_project_error(const struct kv *kv, struct span project, struct arena *arena)
{
    const char *name = arena_text(arena, project);
    struct mount_table table = mount_table_read_stored_mounts(kv, arena);
    for (const struct mount *m = table.first; m; m = m->next) {
        bool has_store = strcmp(m->store, name) == 0;
        if (m->state == MOUNT_DUPLICATE || (!has_store && !overlaps(m->path, name)))
            continue;
        if (has_store && strcmp(m->path, name) != 0)
            return arena_format(arena,
                                "Vault's mount %s/ stores its data under the name %s; move it to "
                                "%s/ or choose another name",
                                m->path, name, name);
        if (!has_store || !is_kv_version_2(kv, m, arena))
            return arena_format(arena,
                                "Vault's mount %s/ is in the way of the project's KV version 2 "
                                "mount of the namespace %s; choose another name",
                                m->path, name);
    }
    return NULL;
}
