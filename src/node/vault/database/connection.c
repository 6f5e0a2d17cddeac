/* The connections of a database mount: config, reset and rotate-root, and the mount's removal.
 *
 * Each job opens its own connection, so there is no pool to configure. A change of the URL needs
 * the password again, so that the stored one never reaches another host. Either value of
 * password_authentication sends a hash, of the kind that PostgreSQL's password_encryption names. */
#include "node/vault/database/database.h"

#define SHOWN_FIELDS                                                                               \
    "plugin_name:s allowed_roles:l verify_connection:b=true plugin_version:s password_policy:s "   \
    "root_credentials_rotate_statements:l disable_automated_rotation:b rotation_period:d "         \
    "rotation_policy:s rotation_schedule:s rotation_window:d skip_static_role_import_rotation:b"

static const struct {
    const char *plugin, *driver;
} plugins[] = {
    { "postgresql-database-plugin", "postgres" },
    { "mysql-database-plugin", "mysql" },
    { "mysql-aurora-database-plugin", "mysql" },
    { "mysql-rds-database-plugin", "mysql" },
};

struct span vault_database_name(struct vault_work *w, const char *store, const char *name)
{
    return span_text(VAULT_TEXT(w, "vault/%s/%s", store, name));
}

const char *vault_database_record_key(struct vault_work *w, const struct vault_mount *m,
                                      enum vault_op op, const char *name)
{
    if (op == VAULT_DB_ROLE)
        return VAULT_TEXT(w, "%s%s", vault_mount_store_key_prefix(w, m), name);
    return VAULT_TEXT(w, "%s%.*s", op == VAULT_DB_CONFIG ? DATABASE_RECORDS : DATABASE_ROTATIONS,
                      SPAN_ARG(vault_database_name(w, m->store, name)));
}

bool vault_check_plan(struct vault_work *w, const char *why)
{
    return !why || VAULT_BAD(w, "%s", why);
}

static bool check_active(struct vault_work *w, const struct database_record *d)
{
    if (!seal_is_unsealed(w->node))
        return vault_check_err(w, ERR_SEALED);
    const char *why = database_why_inactive(w->node, d);
    return !why || VAULT_FAIL(w, 503, "%s", why);
}

bool vault_open_database(struct vault_work *w, struct span name, struct database_record *out)
{
    if (database_load(w->node, name, out))
        return check_active(w, out);
    return VAULT_FAIL(w, 500,
                      VAULT_ONE_ERROR("failed to find entry for connection with name: \"%s\""),
                      basename(arena_text(w->arena, name)));
}

bool vault_check_role_is_allowed(struct vault_work *w, const struct database_record *d,
                                 const char *role)
{
    json_t *allowed = json_object_get(vault_parse_json(w, d->extra), "allowed_roles");
    return vault_any_glob_matches(w, allowed, role) ||
           VAULT_FAIL(w, 500, VAULT_ONE_ERROR("\"%s\" is not an allowed role"), role);
}

/* ---- config ---- */

static bool respond_connection(struct vault_work *w, const struct database_record *d)
{
    json_t *settings = vault_parse_json(w, d->extra);
    json_t *details = json_pack("{soso}", "connection_url", vault_json_string_from_span(d->url),
                                "username", vault_json_string_from_span(d->user));
    json_object_set(details, "max_open_connections",
                    json_object_get(settings, "max_open_connections"));
    json_object_set(details, "password_authentication",
                    json_object_get(settings, "password_authentication"));
    vault_respond_data(w, vault_copy_record_fields_with_defaults(SHOWN_FIELDS, settings));
    json_object_set_new(w->out.data, "connection_details", details);
    return true;
}

/* The server connects to the URL and sends it the password. So no policy can allow a new URL, and
 * the stored password is never used with one. */
static bool set_address(struct vault_work *w, json_t *settings, struct database_record *d)
{
    const char *plugin = jsonr_get_string(settings, "plugin_name");
    struct span url = jsonr_get_text(w->in, "connection_url"), driver = SPAN_NONE;
    for (size_t i = 0; i < sizeof(plugins) / sizeof(*plugins); i++)
        if (strcmp(plugin, plugins[i].plugin) == 0)
            driver = span_text(plugins[i].driver);
    if (!plugin[0])
        return VAULT_BAD(w, "empty plugin name");
    if (!driver.len)
        return VAULT_BAD(w,
                         "plugin not found in the catalog: %.100s; use postgresql-database-plugin "
                         "or mysql-database-plugin",
                         plugin);
    url = vault_has_field(w->in, "connection_url") ? http_trim(url) : d->url;
    if (!url.len)
        return VAULT_BAD(w, "connection_url cannot be empty");
    if (span_equal(url, d->url) && span_equal(driver, d->driver))
        return true;
    if (!vault_token_has_root_access(w, &w->caller.token))
        return VAULT_FAIL(w, 403,
                          "permission denied: only a user with the role root may set "
                          "connection_url or plugin_name");
    if (d->url.len && !vault_has_field(w->in, "password"))
        return VAULT_BAD(w, "the stored password is not sent to another connection_url; send the "
                            "password too");
    d->url = url;
    d->driver = driver;
    return vault_check_plan(w, database_check_url(driver, url));
}

static bool set_login(struct vault_work *w, struct database_record *d)
{
    enum err e;
    if (vault_has_field(w->in, "username"))
        d->user = jsonr_get_text(w->in, "username");
    if (!d->user.len)
        return VAULT_BAD(w, "username cannot be empty");
    if (d->password.len && !vault_has_field(w->in, "password"))
        return true;
    if (database_ensure_key(w->call, &e)) {
        w->waits = true;
        return vault_write_and_rerun(w, NULL);
    }
    return vault_check_err(w, e) &&
           vault_check_err(w, database_encrypt(w->node, d->name, jsonr_get_text(w->in, "password"),
                                               &d->password));
}

static bool verify(struct vault_work *w, const struct database_record *d)
{
    struct vault_sql *sql = w->state = w->state ? w->state : ARENA_NEW(w->arena, struct vault_sql);
    if (!sql->done)
        return check_active(w, d) &&
               vault_sql_run(w, sql, d, (struct database_job){ .action = DATABASE_LOGIN }, NULL);
    return sql->outcome == DATABASE_OK ||
           VAULT_BAD(w, "error creating database object: error verifying connection: %s", sql->why);
}

static bool write_connection(struct vault_work *w, struct database_record *d)
{
    json_t *settings = vault_copy_json(w, vault_parse_json(w, d->extra));
    int64_t pool = jsonr_get_integer(w->in, "max_open_connections");
    json_object_update(settings, w->in);
    json_object_del(settings, "password");
    json_object_del(settings, "username");
    json_object_del(settings, "connection_url");
    /* These are the defaults of Terraform's provider and of Vault. */
    if (pool && pool != 2 && pool != 4)
        return VAULT_BAD(w,
                         "max_open_connections is not offered here: there is no connection pool");
    d->extra = vault_encode_json(w, settings);
    if (!set_address(w, settings, d) || !set_login(w, d) ||
        !vault_check_plan(w, database_plan_put(w->node, w->txn, d)))
        return false;
    vault_txn_require_mount_enabled(w, &w->mount);
    return json_object_get(settings, "verify_connection") == json_false() || verify(w, d);
}

bool vault_handle_db_config_request(struct vault_work *w)
{
    struct database_record d = { .name = vault_database_name(w, w->mount.store, w->names.name),
                                 .resumed_ms = vault_now_ms(w) };
    if (w->request.method == VAULT_LIST)
        return vault_handle_list_names_request(w);
    if (!vault_validate_name_syntax(w, w->names.name))
        return false;
    bool exists = database_load(w->node, d.name, &d);
    if (w->request.method == VAULT_GET)
        return exists ? respond_connection(w, &d) : vault_fail_not_found(w);
    if (w->request.method == VAULT_DEL)
        return !exists || vault_check_plan(w, database_plan_delete(w->node, w->txn, d.name));
    return write_connection(w, &d);
}

/* There is no connection pool to reset, so this only checks the login. */
bool vault_handle_db_reset_request(struct vault_work *w)
{
    struct database_record d;
    return vault_open_database(w, vault_database_name(w, w->mount.store, w->names.name), &d) &&
           verify(w, &d);
}

bool vault_handle_db_rotate_root_request(struct vault_work *w)
{
    struct progress {
        bool requested;
        int64_t deadline_ms;
    } *p = w->state = w->state ? w->state : ARENA_NEW(w->arena, struct progress);
    struct span name = vault_database_name(w, w->mount.store, w->names.name);
    struct database_record d;
    struct rotation r;
    if (!vault_open_database(w, name, &d))
        return false;
    if (!p->requested)
        return vault_check_plan(w, database_plan_admin_rotation(w->node, w->txn, name)) &&
               vault_write_and_rerun(w, &p->requested);
    if (!rotation_load(w->node, rotation_name_for_admin(name, w->arena), &r))
        return true;
    if (r.error.len)
        return VAULT_FAIL(w, 500, "failed to update the password: %.*s; the leader keeps trying",
                          SPAN_ARG(r.error));
    return vault_wait_has_timed_out(w, &p->deadline_ms) &&
           VAULT_FAIL(w, 503, "the leader is still changing the password");
}

/* ---- disabling a mount ---- */

/* Each record takes a write of its own, because a mount can have more than one write can hold. */
bool vault_remove_databases_of_mount(struct vault_work *w, const struct vault_mount *m)
{
    const char *roles = vault_database_record_key(w, m, VAULT_DB_STATIC_ROLE, "");
    const char *connections = vault_database_record_key(w, m, VAULT_DB_CONFIG, "");
    struct rotation r;
    if (!vault_revoke_leases_of_mount(w, m))
        return false;
    const char *name = vault_get_string_from_array(vault_list_key_names(w, roles, false), 0);
    if (name[0] && rotation_load(w->node, vault_database_name(w, m->store, name), &r)) {
        rotation_plan_delete(w->node, w->txn, &r);
        return vault_write_and_rerun(w, NULL);
    }
    name = vault_get_string_from_array(vault_list_key_names(w, connections, false), 0);
    if (name[0])
        return vault_check_plan(w, database_plan_delete(w->node, w->txn,
                                                        vault_database_name(w, m->store, name))) &&
               vault_write_and_rerun(w, NULL);
    txn_require_no_put_in_prefix(w->txn, w->node->machine.kv, span_text(connections));
    return true;
}
