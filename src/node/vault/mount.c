/* The mount table of secrets engines and auth methods: path lookup, sys/mounts and sys/auth.
 *
 * A mount is stored as the record "confman/mount/PATH/". Some mounts need no record. transit/,
 * auth/approle/ and auth/userpass/ are built in. Any other first path segment, such as shop/, acts
 * as a KV version 2 mount for the namespace of that name.
 *
 * A mount's data is kept under a storage name ("store") that does not change with its path, so a
 * remount rewrites only one record. If a mount uses the storage name of a built-in mount, the
 * built-in one is hidden. core/mount decides which records are in effect, and
 * core/region/access/parent.c lists the keys that belong to a mount.
 *
 * The mount "team/a" gets the namespace "team:a". Enabling a built-in mount keeps its data. A
 * mount's first write of metadata or settings can race with disabling the mount, and then appears
 * in a new mount at that path. */
#include "base/version.h"
#include "base/text.h"
#include "core/keys/keys.h"
#include "core/project/project.h"
#include "node/pki/pki.h"
#include "node/vault/vault_int.h"

enum {
    MOUNT_PATH_MAX = 128,
    STORE_STEM_MAX = SECRET_NAMESPACE_MAX - 9,
    /* An auth method has extra accessors if several regions enabled it concurrently. At most this
     * many are deleted with it, so that the transaction has space for its other operations. */
    OTHER_ACCESSORS_MAX = TXN_MAX / 2,
    DUPLICATES_MAX = 4, /* Maximum number of duplicate mount records that one change removes. */
};

static const struct kind {
    const char *type;
    enum vault_engine engine;
    /* Path and description of this engine's built-in mount. If the description is not empty, the
     * mount always appears in the list of mounts. */
    const char *path, *description;
    bool fixed; /* cannot be enabled, moved or disabled */
} kinds[] = {
    { "kv", VAULT_ENGINE_KV2, SECRET_NAMESPACE, "key/value secret storage", false },
    { "system", VAULT_ENGINE_SYS, "sys", "control, policies and status", true },
    { "cubbyhole", VAULT_ENGINE_CUBBYHOLE, "cubbyhole", "per-token private secret storage", true },
    { "transit", VAULT_ENGINE_TRANSIT, "transit", "", false },
    { "database", VAULT_ENGINE_DATABASE, "", "", false },
    { "pki", VAULT_ENGINE_PKI, "", "", false },
    { "token", VAULT_ENGINE_TOKEN, "auth/token", "token based credentials", true },
    { "approle", VAULT_ENGINE_APPROLE, "auth/approle", "", false },
    { "userpass", VAULT_ENGINE_USERPASS, "auth/userpass", "", false },
    { "jwt", VAULT_ENGINE_JWT, "", "", false },
    { "oidc", VAULT_ENGINE_JWT, "", "", false },
    { "kubernetes", VAULT_ENGINE_KUBERNETES, "", "", false },
    { "", VAULT_ENGINE_NONE, "", "", false },
};

static const struct kind *kind_of(const char *type)
{
    const struct kind *k = kinds;
    while (k->engine && strcmp(k->type, type) != 0)
        k++;
    return k;
}

static bool is_kv(const struct vault_mount *m)
{
    return m->engine == VAULT_ENGINE_KV1 || m->engine == VAULT_ENGINE_KV2;
}

static const char *record_key(struct vault_work *w, const char *path)
{
    return VAULT_TEXT(w, MOUNT_RECORDS "%s/", path);
}

static const char *store_of(struct vault_work *w, const char *path)
{
    char *store = arena_text(w->arena, span_text(path));
    for (char *slash = store; (slash = strchr(slash, '/'));)
        *slash = ':';
    return store;
}

/* Every request needs these, so they are cached. */
const struct mount_table *vault_recorded_mounts(struct vault_work *w)
{
    struct vault_state *s = vault_state(w->node);
    if (!s->mounts_valid) {
        arena_reset(&s->mounts_arena);
        s->mounts = mount_table_read_stored_mounts(w->node->machine.kv, &s->mounts_arena);
        s->mounts_valid = true;
    }
    return &s->mounts;
}

static const struct mount_table *all_mounts(struct vault_work *w)
{
    if (!w->all_mounts.n_buckets)
        w->all_mounts = mount_table_read(w->node->machine.kv, w->arena);
    return &w->all_mounts;
}

static bool built_in_is_hidden(struct vault_work *w, const char *path, const char *store)
{
    return mount_table_overrides_built_in_mount(vault_recorded_mounts(w), w->node->machine.kv, path,
                                                store, w->arena);
}

static bool is_displaced_name(const char *path)
{
    return span_starts(span_text(path + (mount_is_auth_path(path) ? 5 : 0)),
                       SPAN(MOUNT_DISPLACED_PREFIX));
}

/* ---- lookup ---- */

static void from_record(struct vault_work *w, const char *path, json_t *record,
                        struct vault_mount *m)
{
    const struct kind *k = kind_of(jsonr_get_string(record, "type"));
    *m = (struct vault_mount){ k->engine, path,
                               arena_text(w->arena, span_text(jsonr_get_string(record, "store"))),
                               k->type, record };
    if (is_kv(m) && !vault_field_equals(json_object_get(record, "options"), "version", "2"))
        m->engine = VAULT_ENGINE_KV1;
}

static void find_built_in(struct vault_work *w, const char *path, struct vault_mount *m)
{
    size_t skip = mount_is_auth_path(path) ? 5 : 0;
    struct span first = span_of(path, skip + strcspn(path + skip, "/"));
    const struct kind *k = kinds;
    while (k->engine && !(first.len && span_is(first, k->path)))
        k++;
    if (!k->engine && secret_namespace_good(first) && !span_is(first, "auth") &&
        !span_is(first, "identity") && !span_starts(first, SPAN("auth:")) &&
        !is_displaced_name(path))
        k = kind_of("kv");
    bool signs_on = span_starts(span_text(path), SPAN(VAULT_OIDC_MOUNT "/oidc/"));
    if (signs_on)
        k = kind_of("oidc");
    *m = (struct vault_mount){ k->engine, arena_text(w->arena, first), .type = k->type };
    m->store = store_of(w, m->path);
    if (!k->fixed && !signs_on && built_in_is_hidden(w, m->path, m->store))
        m->engine = VAULT_ENGINE_NONE;
}

const char *vault_mount_find(struct vault_work *w, const char *path, struct vault_mount *out)
{
    json_t *record = NULL;
    size_t len = 0, end = strncmp(path, "sys/", 4) == 0 ? 0 : strlen(path);
    for (; !record && len <= end && len <= MOUNT_PATH_MAX; len++) {
        const struct mount *m =
            path[len] && path[len] != '/'
                ? NULL
                : mount_find_by_path(vault_recorded_mounts(w), span_of(path, len));
        if (m && m->state == MOUNT_LIVE)
            record = vault_read_record(w, record_key(w, m->path));
    }
    if (record)
        from_record(w, arena_text(w->arena, span_of(path, len - 1)), record, out);
    else
        find_built_in(w, path, out);
    path += strlen(out->path);
    return path + (path[0] == '/');
}

static bool find_exactly(struct vault_work *w, const char *path, struct vault_mount *out)
{
    return !vault_mount_find(w, path, out)[0] && out->engine;
}

const char *vault_mount_store_key_prefix(struct vault_work *w, const struct vault_mount *m)
{
    if (is_kv(m))
        return VAULT_TEXT(w, SECRET_ROOT "%s/", m->store);
    if (m->engine == VAULT_ENGINE_TRANSIT)
        return strcmp(m->store, "transit") ? VAULT_TEXT(w, SECRET_TRANSIT "~%s/", m->store)
                                           : SECRET_TRANSIT;
    if (m->engine == VAULT_ENGINE_PKI)
        return arena_text(w->arena, pki_role_key(span_text(m->store), SPAN_NONE, w->arena));
    if (m->engine == VAULT_ENGINE_APPROLE && strcmp(m->store, "auth:approle") == 0)
        return BEARER_ROLES;
    return VAULT_TEXT(w, VAULT_RECORDS "data/%s/role/", m->store);
}

static bool namespace_exists(struct vault_work *w, const char *name)
{
    return secrets_store_get(w->node, secret_seal_key(span_text(name), w->arena)) ||
           secrets_store_get(w->node, secret_settings_key(span_text(name), w->arena));
}

static bool has_data(struct vault_work *w, const struct vault_mount *m)
{
    return m->engine &&
           ((is_kv(m) && namespace_exists(w, m->store)) ||
            vault_count_store_keys_with_prefix(w, vault_mount_store_key_prefix(w, m)) > 0);
}

static const char *description_of(const struct vault_mount *m)
{
    const struct kind *k = kind_of(m->type);
    return m->record                       ? jsonr_get_string(m->record, "description")
           : strcmp(k->path, m->path) == 0 ? k->description
                                           : "";
}

bool vault_mount_exists(struct vault_work *w, const struct vault_mount *m)
{
    return m->engine && (m->record || description_of(m)[0] || has_data(w, m));
}

void vault_txn_require_mount_enabled(struct vault_work *w, const struct vault_mount *m)
{
    vault_txn_require_unchanged(w, record_key(w, m->path));
}

int64_t vault_mount_ttl_s(const struct vault_mount *m, bool max)
{
    int64_t own = jsonr_get_integer(m->record, max ? "max_lease_ttl" : "default_lease_ttl");
    return own ? own : BEARER_TTL_DEFAULT_S;
}

/* ---- descriptions ---- */

/* Returns a copy of the mount's record, or a synthesized record for a built-in mount. */
static json_t *record_of(struct vault_work *w, const struct vault_mount *m)
{
    json_t *record = vault_copy_json(w, m->record);
    if (m->record)
        return record;
    vault_set_string(record, "type", m->type);
    vault_set_string(record, "store", m->store);
    vault_set_string(record, "description", description_of(m));
    vault_set_string(record, "uuid", vault_make_uuid(w, vault_sha256_hex(w, m->path)));
    if (is_kv(m))
        json_object_set_new(record, "options", json_pack("{ss}", "version", "2"));
    return record;
}

/* Fills in `m` from `d`, a mount that is inactive because it lost a conflict between regions
 * (core/mount).
 *
 * If `d` has no stored record, this generates a default record with a new UUID. The mount's
 * accessor must not change, and it is derived from the start of the UUID. So the new UUID starts
 * with `d->uuid`. */
static void from_displaced(struct vault_work *w, const struct mount *d, struct vault_mount *m)
{
    const char *name = mount_name(d, w->arena);
    json_t *record = d->recorded ? vault_read_record(w, record_key(w, d->path)) : NULL;
    if (!record) {
        *m = (struct vault_mount){ kind_of(d->type)->engine, name, d->store, d->type, NULL };
        record = record_of(w, m);
        if (d->uuid[0])
            vault_set_string(
                record, "uuid",
                vault_make_uuid(w, VAULT_TEXT(w, "%s%s", d->uuid, vault_sha256_hex(w, name))));
    }
    from_record(w, name, record, m);
}

/* Like find_exactly, but also accepts the "displaced:" name of a mount that is inactive after a
 * conflict between regions. */
static bool find_listed(struct vault_work *w, const char *path, struct vault_mount *out)
{
    for (const struct mount *d = is_displaced_name(path) ? all_mounts(w)->first : NULL; d;
         d = d->next)
        if (d->state == MOUNT_DISPLACED && strcmp(mount_name(d, w->arena), path) == 0) {
            from_displaced(w, d, out);
            return out->engine;
        }
    return find_exactly(w, path, out);
}

const char *vault_mount_accessor(struct vault_work *w, const struct vault_mount *m)
{
    return VAULT_TEXT(w, "%s%s_%.8s", mount_is_auth_path(m->path) ? "auth_" : "", m->type,
                      m->record ? jsonr_get_string(m->record, "uuid")
                                : vault_sha256_hex(w, m->path));
}

static json_t *config_of(const struct vault_mount *m, bool effective)
{
    json_t *config = vault_copy_record_fields_with_defaults(
        "default_lease_ttl:d max_lease_ttl:d force_no_cache:b "
        "token_type:s=default-service",
        m->record);
    if (effective) {
        vault_set_number(config, "default_lease_ttl", vault_mount_ttl_s(m, false));
        vault_set_number(config, "max_lease_ttl", vault_mount_ttl_s(m, true));
    }
    if (!mount_is_auth_path(m->path))
        json_object_del(config, "token_type");
    json_object_set(config, "listing_visibility", json_object_get(m->record, "listing_visibility"));
    return config;
}

/* Adds the field "confman_lost_paths" to `out`. If two regions concurrently mount the same storage
 * at different paths, only one path stays active. The field lists the others. */
static void add_lost_paths(struct vault_work *w, const struct vault_mount *m, json_t *out)
{
    json_t *paths = vault_autorelease(w, json_array());
    for (const struct mount *x = NULL;
         (x = mount_next_by_storage_name(vault_recorded_mounts(w), m->store, x));)
        if (x->state != MOUNT_LIVE && strcmp(x->type, m->type) == 0)
            vault_list_insert_sorted(paths, span_text(VAULT_TEXT(w, "%s/", x->path)));
    if (json_array_size(paths))
        json_object_set(out, "confman_lost_paths", paths);
}

static json_t *describe(struct vault_work *w, const struct vault_mount *m, bool effective)
{
    json_t *out = vault_copy_record_fields_with_defaults(
        "type:s description:s uuid:s options:o seal_wrap:b "
        "external_entropy_access:b plugin_version:s running_sha256:s",
        record_of(w, m));
    vault_set_string(out, "accessor", vault_mount_accessor(w, m));
    vault_set_string(out, "running_plugin_version", "v" CONFMAN_VERSION "+builtin");
    json_object_set_new(out, "local", json_boolean(m->engine == VAULT_ENGINE_CUBBYHOLE));
    json_object_set_new(out, "config", config_of(m, effective));
    if (!kind_of(m->type)->fixed)
        vault_set_string(out, "deprecation_status", "supported");
    if (is_kv(m) && strcmp(m->store, m->path) != 0)
        vault_set_string(out, "confman_namespace", m->store);
    add_lost_paths(w, m, out);
    return out;
}

static void describe_displaced(struct vault_work *w, bool auth, json_t *out)
{
    for (const struct mount *d = all_mounts(w)->first; d; d = d->next) {
        struct vault_mount m;
        if (d->state != MOUNT_DISPLACED || mount_is_auth_path(d->path) != auth)
            continue;
        from_displaced(w, d, &m);
        json_t *one = describe(w, &m, false);
        vault_set_string(one, "description", "lost its path to another mount; move it to use it");
        json_object_set_new_nocheck(out, VAULT_TEXT(w, "%s/", m.path + (auth ? 5 : 0)), one);
    }
}

/* Describes all auth methods or all secrets engines. If visible is set, includes only the mounts
 * that the caller has some permission on. */
static json_t *describe_all(struct vault_work *w, bool auth, bool visible)
{
    json_t *paths = vault_list_key_names(w, MOUNT_RECORDS, true), *out = json_object();
    bool namespaces = !auth && w->unproven == ERR_OK;
    for (const struct mount *m = namespaces ? all_mounts(w)->first : NULL; m; m = m->next)
        if (!m->recorded && m->state == MOUNT_LIVE)
            json_array_append_new(paths, vault_json_string_from_span(span_text(m->path)));
    for (const struct kind *k = kinds; k->engine; k++)
        if (k->path[0])
            json_array_append_new(paths, json_string(k->path));
    if (visible && !vault_check_mount_listing_cpu_budget(w, json_array_size(paths)))
        return out;
    for (size_t i = 0; i < json_array_size(paths); i++) {
        struct vault_mount m;
        if (mount_is_auth_path(vault_get_string_from_array(paths, i)) != auth ||
            !find_exactly(w, vault_get_string_from_array(paths, i), &m) ||
            !vault_mount_exists(w, &m))
            continue;
        const char *name = VAULT_TEXT(w, "%s/", m.path + (auth ? 5 : 0));
        if (!visible || vault_mount_is_visible(w, &m))
            json_object_set_new_nocheck(out, name, describe(w, &m, visible));
        else if (vault_field_equals(m.record, "listing_visibility", "unauth"))
            json_object_set_new(
                out, name,
                vault_copy_record_fields_with_defaults("type:s description:s options:o", m.record));
    }
    if (!visible)
        describe_displaced(w, auth, out);
    return out;
}

bool vault_handle_mounts_request(struct vault_work *w)
{
    w->out.repeated = true;
    return vault_respond_data(w, describe_all(w, w->route->op == VAULT_AUTHS, false));
}

bool vault_handle_ui_mounts_request(struct vault_work *w)
{
    return vault_respond_data(w, json_pack("{soso}", "auth", describe_all(w, true, true), "secret",
                                           describe_all(w, false, true)));
}

/* Reports which mount a path belongs to. The `vault kv` CLI sends this request before each command.
 * A missing mount and missing permissions give the same 403, so that the response does not reveal
 * whether the mount exists. */
bool vault_handle_ui_mount_request(struct vault_work *w)
{
    struct vault_mount m;
    vault_mount_find(w, w->names.name, &m);
    if (!m.engine || !vault_mount_is_visible(w, &m))
        return VAULT_FAIL(w, 403,
                          "preflight capability check returned 403, please ensure client's "
                          "policies grant access to path \"%s/\"",
                          w->names.name);
    vault_respond_data(w, describe(w, &m, true));
    vault_set_string(w->out.data, "path",
                     VAULT_TEXT(w, "%s/", m.path + (mount_is_auth_path(m.path) ? 5 : 0)));
    return true;
}

bool vault_handle_plugins_request(struct vault_work *w)
{
    vault_respond_data(w, json_pack("{s[]s[]s[]s[]}", "auth", "secret", "database", "detailed"));
    for (const struct kind *k = kinds; k->engine; k++) {
        const char *sort = k->engine >= VAULT_ENGINE_TOKEN ? "auth" : "secret";
        if (k->fixed)
            continue;
        vault_list_insert_sorted(json_object_get(w->out.data, sort), span_text(k->type));
        json_array_append_new(json_object_get(w->out.data, "detailed"),
                              json_pack("{sssssssbss}", "name", k->type, "type", sort, "version",
                                        "v" CONFMAN_VERSION "+builtin", "builtin", 1,
                                        "deprecation_status", "supported"));
    }
    return true;
}

/* ---- modification ---- */

static void ensure_namespace(struct vault_work *w, const char *name)
{
    const char *key = VAULT_TEXT(w, SECRET_SETTINGS "%s", name);
    struct buf b;
    if (vault_store_get(w, key))
        return;
    buf_open(&b, w->arena->alloc);
    secret_settings_write(&(struct secret_settings){ 0 }, &b);
    vault_txn_put(w, key, vault_move_buf_to_arena(w->arena, &b));
}

/* Removes all records of a mount, except the record at the path `kept`. */
static void remove_records(struct vault_work *w, const struct vault_mount *m, const char *kept)
{
    size_t duplicates = 0;
    for (const struct mount *x = NULL;
         (x = mount_next_by_storage_name(vault_recorded_mounts(w), m->store, x));)
        if (strcmp(x->type, m->type) == 0 && strcmp(x->path, kept) != 0 &&
            (x->state != MOUNT_DUPLICATE || duplicates++ < DUPLICATES_MAX))
            vault_txn_delete(w, record_key(w, x->path));
}

static bool save_mount(struct vault_work *w, const char *path, json_t *record)
{
    struct vault_mount m;
    from_record(w, path, record, &m);
    if (is_kv(&m))
        ensure_namespace(w, m.store);
    if (mount_is_auth_path(path))
        vault_txn_put(w, VAULT_TEXT(w, BEARER_MOUNTS "%s", vault_mount_accessor(w, &m)),
                      span_text(m.store));
    remove_records(w, &m, path);
    vault_txn_put(w, VAULT_TEXT(w, MOUNT_STORES "%s", m.store), span_text(path));
    vault_txn_put(w, MOUNT_TABLE_VERSION, span_text(vault_make_uuid(w, NULL)));
    return vault_save_record(w, record_key(w, path), record);
}

static bool apply_tuning(struct vault_work *w, json_t *record, json_t *tuning)
{
    const char *why;
    json_t *before = json_object_get(record, "options");
    json_t *options = vault_autorelease(
        w, vault_validate_and_convert_param_types(
               vault_field_equals(record, "type", "kv") ? "version:s=1|2 type:s" : "",
               json_object_get(tuning, "options"), w->arena, &why));
    if (!options)
        return VAULT_BAD(w, "options: %s", why);
    if (vault_field_equals(before, "version", "2") && vault_field_equals(options, "version", "1"))
        return VAULT_BAD(w, "cannot downgrade mount from version 2");
    json_object_update_missing(options, before);
    /* Ignore force_no_cache=false, as Vault does. Vault's Go client sends it with every tune
     * request, so it must not reset the stored setting. */
    if (!jsonr_get_bool(tuning, "force_no_cache"))
        json_object_del(tuning, "force_no_cache");
    json_object_update(record, tuning);
    json_object_set(record, "options", options);
    if (vault_field_equals(record, "listing_visibility", ""))
        json_object_del(record, "listing_visibility");
    int64_t max = jsonr_get_integer(record, "max_lease_ttl");
    return !max || jsonr_get_integer(record, "default_lease_ttl") <= max ||
           VAULT_BAD(w, "the default lease TTL is greater than the max lease TTL");
}

/* Checks that a mount can be created at `path`. If a built-in mount of the same engine is at that
 * path, the new mount takes over its data. */
static bool path_is_free(struct vault_work *w, const char *path, enum vault_engine engine)
{
    struct vault_mount m;
    struct span rest = span_text(path), first = span_cut(&rest, '/');
    bool same = find_exactly(w, path, &m) && m.engine == engine;
    if (!secret_path_good(span_text(path)) || strlen(path) > MOUNT_PATH_MAX ||
        !vault_autorelease(w, json_string(path)))
        return VAULT_BAD(
            w, "the path of a mount is a string of 1 to %d bytes, including any auth/ prefix",
            MOUNT_PATH_MAX);
    if (kind_of(m.type)->fixed || span_is(first, "identity") || !strcmp(path, "auth") ||
        is_displaced_name(path) || (!strcmp(m.path, "auth/userpass") && !same))
        return VAULT_BAD(w, "cannot mount \"%s/\"", path);
    const struct mount *other = mount_find_overlapping_path(vault_recorded_mounts(w), path);
    if (other && other->state == MOUNT_DISPLACED && !m.record)
        return VAULT_BAD(w, "path is already in use at %s/; move or disable %s/ first", other->path,
                         mount_name(other, w->arena));
    if (other || (!same && has_data(w, &m)))
        return VAULT_BAD(w, "path is already in use at %s/",
                         m.path + (mount_is_auth_path(path) ? 5 : 0));
    return vault_count_store_keys_with_prefix(w, MOUNT_RECORDS) < SECRET_NAMESPACES_MAX ||
           VAULT_BAD(w, "there are at most %d mounts", SECRET_NAMESPACES_MAX);
}

/* True if a new mount at `path` cannot use the storage name `store`. That is so, for example, if
 * the name belongs to a mount that lost a conflict between regions. The name of an active built-in
 * mount does not count as taken: the new mount may use it, and takes over that mount's data. */
static bool store_is_taken(struct vault_work *w, const char *path, const char *store)
{
    bool displaced = false, live = false;
    for (const struct mount *x = NULL; (x = mount_next_by_storage_name(all_mounts(w), store, x));) {
        displaced = displaced || x->state == MOUNT_DISPLACED;
        live = live || x->state == MOUNT_LIVE;
    }
    return (displaced && !live) || built_in_is_hidden(w, path, store) ||
           pki_has_records(w->node->machine.kv, span_text(store), w->arena);
}

static const char *new_store(struct vault_work *w, const char *path, const char *uuid)
{
    const char *store = store_of(w, path);
    bool nested = strchr(path, '/');
    if (strlen(store) <= SECRET_NAMESPACE_MAX && !store_is_taken(w, path, store) &&
        !(nested && namespace_exists(w, store)) &&
        mount_is_auth_path(path) == !strncmp(store, "auth:", 5))
        return store;
    return VAULT_TEXT(w, "%s-%.8s", strlen(store) <= STORE_STEM_MAX ? store : "mount", uuid);
}

static void remove_credentials(struct vault_work *w, const char *store)
{
    vault_txn_delete_prefix(w, VAULT_TEXT(w, VAULT_RECORDS "data/%s/", store));
    vault_txn_delete_prefix(w, VAULT_TEXT(w, KEYS_SECRET_IDS "%s/", store));
    vault_txn_delete_prefix(w, VAULT_TEXT(w, SECRET_TRANSIT "~%s/", store));
}

static bool is_built_in_auth(const char *store)
{
    return !strcmp(store, "auth:approle") || !strcmp(store, "auth:userpass");
}

static bool enable(struct vault_work *w, const char *path)
{
    const char *type = jsonr_get_string(w->in, "type"), *uuid = vault_make_uuid(w, NULL), *why;
    bool names_version = !strcmp(type, "kv-v1") || !strcmp(type, "kv-v2");
    const struct kind *k = kind_of(names_version || !strcmp(type, "generic") ? "kv" : type);
    json_t *record = vault_copy_json(w, NULL);
    json_t *tuning = vault_autorelease(
        w, vault_validate_and_convert_param_types(
               VAULT_TUNE_FIELDS, json_object_get(w->in, "config"), w->arena, &why));
    struct vault_mount m;
    if (!type[0])
        return VAULT_BAD(w, "backend type must be specified as a string");
    if (!k->engine || k->fixed || (k->engine >= VAULT_ENGINE_TOKEN) != mount_is_auth_path(path))
        return VAULT_BAD(w, "plugin not found in the catalog: %.100s", type);
    if (!tuning)
        return VAULT_BAD(w, "config: %s", why);
    vault_set_string(record, "type", k->type);
    vault_set_string(record, "uuid", uuid);
    vault_set_string(record, "store", new_store(w, path, uuid));
    if (vault_field_equals(tuning, "description", ""))
        vault_set_string(tuning, "description", jsonr_get_string(w->in, "description"));
    json_object_set(tuning, "options", json_object_get(w->in, "options"));
    json_t *options = vault_copy_json(w, json_object_get(tuning, "options"));
    if (names_version) {
        /* Such a mount takes any option. As in Vault, it is stored and has no effect. */
        json_object_del(options, "version");
        json_object_set(record, "options", options);
        options = vault_copy_json(w, NULL);
        vault_set_string(options, "version", type + strlen("kv-v"));
    }
    json_object_set(tuning, "options", options);
    if (!apply_tuning(w, record, tuning))
        return false;
    from_record(w, path, record, &m);
    if (!w->by_policy && !is_kv(&m))
        return vault_check_err(w, ERR_PERMISSION_DENIED);
    /* Delete any credentials left under this storage name, so that the new auth method does not
     * accept them. Credentials can be left over if one region wrote them while another region
     * disabled the old auth method. Older releases do not clean them up. */
    if (mount_is_auth_path(path) && !is_built_in_auth(m.store) && w->node->machine.regions)
        remove_credentials(w, m.store);
    return path_is_free(w, path, m.engine) && save_mount(w, path, record);
}

/* Deletes the accessor keys of an auth method, which invalidates the tokens that it issued. There
 * are several if two regions enabled the method concurrently, because each generated its own
 * accessor. */
static void remove_accessors(struct vault_work *w, const struct vault_mount *m)
{
    const char *own = vault_mount_accessor(w, m);
    struct span of_type = span_text(VAULT_TEXT(w, "auth_%s_", m->type));
    json_t *all = vault_list_key_names(w, BEARER_MOUNTS, true);
    vault_txn_delete(w, VAULT_TEXT(w, BEARER_MOUNTS "%s", own));
    for (size_t i = 0, n = 0; i < json_array_size(all) && n < OTHER_ACCESSORS_MAX; i++) {
        const char *key = VAULT_TEXT(w, BEARER_MOUNTS "%s", vault_get_string_from_array(all, i));
        const struct kv_version *v = vault_store_get(w, key);
        if (!v || !span_is(kv_value(v), m->store) ||
            !strcmp(vault_get_string_from_array(all, i), own) ||
            !span_starts(span_text(vault_get_string_from_array(all, i)), of_type))
            continue;
        vault_txn_delete(w, key);
        n++;
    }
}

/* Returns another auth method that stores its roles or users under the same key prefix as `m`, or
 * NULL. Conflicting writes in two regions can cause such an overlap. If `placed` is set, an
 * inactive method is ignored unless it has a mount record. */
static const struct mount *sharing_roles(struct vault_work *w, const struct vault_mount *m,
                                         bool placed)
{
    const struct mount *x = NULL;
    while ((x = mount_next_by_storage_name(all_mounts(w), m->store, x)))
        if (mount_auth_storage_overlaps(x, m->type, m->store) &&
            (!placed || x->recorded || x->state == MOUNT_LIVE))
            break;
    return x;
}

/* Frees the mount's storage name (`m->store`) for reuse, and deletes the data that is stored under
 * that name whatever the mount's type. Data that is specific to one mount type is not deleted
 * here. */
static void remove_store(struct vault_work *w, const struct vault_mount *m)
{
    if (mount_is_auth_path(m->path))
        remove_credentials(w, m->store);
    else
        vault_txn_delete_prefix(w, VAULT_TEXT(w, VAULT_RECORDS "data/%s/", m->store));
    if (w->node->machine.regions)
        vault_txn_put(w, KEYS_DISABLED_STORE, span_text(m->store));
    vault_txn_delete(w, VAULT_TEXT(w, MOUNT_STORES "%s", m->store));
}

static bool check_no_project(struct vault_work *w, const struct vault_mount *m)
{
    return !is_kv(m) || strcmp(m->path, m->store) != 0 ||
           !project_exists(w->node->machine.kv, span_text(m->store)) ||
           VAULT_BAD(w,
                     "%s/ holds the secrets of project %s, and cannot be moved or disabled "
                     "while the project exists",
                     m->path, m->store);
}

static bool check_secrets_are_unused(struct vault_work *w, const char *prefix)
{
    const char *rotated = secrets_why_rotation_forbids(w->node, span_text(prefix));
    if (rotated)
        return VAULT_BAD(w, "%s", rotated);
    struct span key = secrets_find_referenced(w->node, span_text(prefix));
    return !key.len || VAULT_BAD(w,
                                 "a config refers to the secret %.*s of this mount: change the "
                                 "config first, or use `confman secret remove --force`",
                                 SPAN_ARG(span_from(key, strlen(prefix))));
}

static void revoke_tokens(struct vault_work *w, const struct vault_mount *m)
{
    vault_txn_put(w, VAULT_TEXT(w, BEARER_MOUNT_MARKERS "%s", m->store),
                  span_text(vault_make_uuid(w, NULL)));
}

/* Disables a Vault mount and deletes its data. The mount's store keys are derived from its storage
 * name, `m->store`. After a conflict between regions, two mounts of different types can have the
 * same storage name. The store keys that the two mounts share are then kept until both are
 * disabled. */
static bool disable(struct vault_work *w, const struct vault_mount *m)
{
    bool shared = mount_find_storage_conflict(all_mounts(w), m->type, m->store);
    const char *prefix = vault_mount_store_key_prefix(w, m),
               *ring = VAULT_TEXT(w, SECRET_SEAL "/%s", m->store);
    if (kind_of(m->type)->fixed)
        return VAULT_BAD(w, "cannot unmount \"%s/\"", m->path);
    if (!w->by_policy &&
        !(is_kv(m) && vault_token_roles_allow_access_to_key(w, &w->caller.token, prefix, true) &&
          vault_token_roles_allow_access_to_key(w, &w->caller.token, ring, true)))
        return vault_check_err(w, ERR_PERMISSION_DENIED);
    if (!mount_is_auth_path(m->path) && !seal_is_unsealed(w->node))
        return vault_check_err(w, ERR_SEALED);
    if (!check_secrets_are_unused(w, prefix))
        return false;
    vault_record_disabled_mount(w, m);
    vault_txn_require_unchanged(w, MOUNT_TABLE_VERSION);
    /* remove_store, called below, may delete a range that includes `prefix`. In that case do not
     * also delete `prefix` here, or its keys would count twice against the size limits of a
     * replicated write. */
    bool removed_with_store =
        !shared && span_starts(span_text(prefix), SPAN(VAULT_RECORDS "data/"));
    if (!removed_with_store && !sharing_roles(w, m, false))
        vault_txn_delete_prefix(w, prefix);
    if (m->engine == VAULT_ENGINE_TRANSIT)
        vault_destroy_archived_keys(w, prefix);
    if (is_kv(m)) {
        /* Archive the mount's encryption keys before deleting them. After a forced failover, a
         * second region may be acting as the home region, and secrets that it encrypted with these
         * keys may still arrive. */
        struct secret_keys keys;
        if (seal_read_ring(w->node, span_text(ring), &keys) == ERR_OK)
            key_archive_add_encryption_keys_to_txn(w->node, w->txn, span_text(ring), &keys);
        vault_txn_delete(w, ring);
        vault_txn_delete(w, VAULT_TEXT(w, SECRET_SETTINGS "%s", m->store));
    }
    if (mount_is_auth_path(m->path))
        remove_accessors(w, m);
    /* Deleting an auth method's mount accessors revokes the tokens that refer to them. But a token
     * of a built-in auth method does not always refer to an accessor, so write a marker key that
     * revokes those tokens too. */
    if (is_built_in_auth(m->store))
        revoke_tokens(w, m);
    if (!shared)
        remove_store(w, m);
    remove_records(w, m, "");
    return shared || !mount_is_auth_path(m->path) ||
           vault_delete_many_secret_ids(w, VAULT_TEXT(w, KEYS_SECRET_IDS "%s/", m->store));
}

static bool empty_mount(struct vault_work *w, const struct vault_mount *m)
{
    if (m->engine == VAULT_ENGINE_PKI) /* Its roles go as any mount's do. */
        txn_delete(w->txn, pki_ca_key(span_text(m->store), w->arena), SPAN_NONE);
    if (m->engine != VAULT_ENGINE_DATABASE)
        return true;
    if (!w->by_policy)
        return vault_check_err(w, ERR_PERMISSION_DENIED);
    return seal_is_unsealed(w->node) ? vault_remove_databases_of_mount(w, m)
                                     : vault_check_err(w, ERR_SEALED);
}

bool vault_handle_mount_request(struct vault_work *w)
{
    bool auth = w->route->op == VAULT_AUTH;
    const char *path = VAULT_TEXT(w, "%s%s", auth ? "auth/" : "", w->names.name);
    struct vault_mount m;
    bool found = find_listed(w, path, &m), there = found && vault_mount_exists(w, &m);
    if (w->request.method != VAULT_GET && auth != mount_is_auth_path(path))
        return VAULT_BAD(w, "auth methods are enabled and disabled at sys/auth");
    if (w->request.method == VAULT_POST)
        return enable(w, path);
    /* A built-in auth method without roles is reported as missing, but it may have issued tokens.
     * Disable it anyway, so that those tokens are revoked. */
    if (w->request.method == VAULT_DEL)
        return !(auth ? found : there) ||
               (check_no_project(w, &m) && empty_mount(w, &m) && disable(w, &m));
    w->out.repeated = true;
    return there ? vault_respond_data(w, describe(w, &m, false))
                 : VAULT_BAD(w, "No %s at %s/", auth ? "auth engine" : "secret engine mount",
                             w->names.name);
}

bool vault_handle_mount_tune_request(struct vault_work *w)
{
    const char *path =
        VAULT_TEXT(w, "%s%s", w->route->op == VAULT_AUTH_TUNE ? "auth/" : "", w->names.name);
    struct vault_mount m;
    if (!find_exactly(w, path, &m) || (is_kv(&m) && !vault_mount_exists(w, &m)))
        return VAULT_BAD(w, "cannot fetch sysview for path \"%s/\"", path);
    json_t *record = record_of(w, &m);
    if (w->request.method == VAULT_POST && m.engine <= VAULT_ENGINE_CUBBYHOLE)
        return VAULT_BAD(w, "cannot tune \"%s/\"", path);
    /* Tuning a built-in mount creates a record for it, which must not overlap the path of another
     * mount. */
    const struct mount *below =
        m.record ? NULL : mount_find_overlapping_path(vault_recorded_mounts(w), path);
    if (w->request.method == VAULT_POST && below)
        return VAULT_BAD(w, "cannot tune \"%s/\": move the mount %s/ first", path,
                         mount_name(below, w->arena));
    if (w->request.method == VAULT_POST)
        return apply_tuning(w, record, w->in) && save_mount(w, path, record);
    w->out.repeated = vault_respond_data(w, config_of(&m, true));
    vault_set_string(w->out.data, "description", description_of(&m));
    if (json_object_size(json_object_get(record, "options")))
        json_object_set(w->out.data, "options", json_object_get(record, "options"));
    return true;
}

static const char *without_slashes(struct vault_work *w, const char *path)
{
    struct span s = span_text(path + (path[0] == '/'));
    s.len -= s.len && s.data[s.len - 1] == '/';
    return arena_text(w->arena, s);
}

/* A record hides the built-in mount with its storage name, which two home regions can leave in use
 * beside a displaced mount of another type. */
static bool hides_no_built_in(struct vault_work *w, const struct vault_mount *m, const char *name)
{
    for (const struct mount *x = NULL;
         (x = mount_next_by_storage_name(all_mounts(w), m->store, x));)
        if (!x->recorded && x->state == MOUNT_LIVE && strcmp(x->type, m->type) != 0)
            return VAULT_BAD(w, "%s/ shares its storage with %s/; move that mount first", name,
                             x->path);
    return true;
}

/* Moves a mount to another path. Unlike in Vault, the move is complete when the response is sent.
 * The migration ID is stored in the mount's record, for clients that poll the status endpoint. */
bool vault_handle_remount_request(struct vault_work *w)
{
    const char *from = without_slashes(w, jsonr_get_string(w->in, "from"));
    const char *to = without_slashes(w, jsonr_get_string(w->in, "to")),
               *id = vault_make_uuid(w, NULL);
    struct vault_mount m;
    if (!find_listed(w, from, &m) || !vault_mount_exists(w, &m))
        return VAULT_BAD(w, "no matching mount at \"%.200s/\"", from);
    if (kind_of(m.type)->fixed || mount_is_auth_path(from) != mount_is_auth_path(to) ||
        !strcmp(from, to))
        return VAULT_BAD(w, "cannot remount \"%s/\" to \"%.200s/\"", from, to);
    const struct mount *other = is_displaced_name(from) ? sharing_roles(w, &m, true) : NULL;
    if (other)
        return VAULT_BAD(w, "%s/ shares its roles and users with %s/; disable one of them", from,
                         mount_name(other, w->arena));
    if (is_displaced_name(from) && !hides_no_built_in(w, &m, from))
        return false;
    /* A lease's ID contains the path, so the leases end, as in Vault. */
    if (m.engine == VAULT_ENGINE_DATABASE &&
        !(path_is_free(w, to, VAULT_ENGINE_NONE) && vault_revoke_leases_of_mount(w, &m)))
        return false;
    /* As in Vault, the tokens of an auth method end, and its accessor stays. */
    if (mount_is_auth_path(from))
        revoke_tokens(w, &m);
    json_t *record = record_of(w, &m);
    vault_set_string(record, "migration_id", id);
    vault_set_string(record, "moved_from", from);
    vault_txn_require_mount_enabled(w, &m);
    w->out.repeated = vault_respond_data(w, json_pack("{ss}", "migration_id", id));
    if (is_kv(&m))
        vault_warn(w, VAULT_TEXT(w,
                                 "Roles, references and confman's own API still know these "
                                 "secrets as the namespace \"%s\".",
                                 m.store));
    return check_no_project(w, &m) && path_is_free(w, to, VAULT_ENGINE_NONE) &&
           save_mount(w, to, record);
}

bool vault_handle_remount_status_request(struct vault_work *w)
{
    json_t *paths = vault_list_key_names(w, MOUNT_RECORDS, true);
    for (size_t i = 0; i < json_array_size(paths); i++) {
        json_t *record = vault_read_record(
            w, VAULT_TEXT(w, MOUNT_RECORDS "%s", vault_get_string_from_array(paths, i)));
        if (vault_field_equals(record, "migration_id", w->names.name))
            return vault_respond_data(
                w, json_pack("{sss{ss+ssss}}", "migration_id", w->names.name, "migration_info",
                             "source_mount", jsonr_get_string(record, "moved_from"), "/",
                             "target_mount", vault_get_string_from_array(paths, i), "status",
                             "success"));
    }
    return vault_fail_not_found(w);
}
