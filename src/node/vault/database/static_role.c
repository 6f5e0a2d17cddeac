/* Static roles: rotations that publish their password at static-creds instead of in a secret. */
#include "node/vault/database/database.h"

struct progress {
    bool requested, undone;
    int64_t count; /* passwords that had been published before the request */
    const char *error;
    int64_t deadline_ms;
};

static struct progress *progress_of(struct vault_work *w)
{
    return w->state = w->state ? w->state : ARENA_NEW(w->arena, struct progress);
}

static bool load_role(struct vault_work *w, struct rotation *r)
{
    *r = (struct rotation){ .name = vault_database_name(w, w->mount.store, w->names.name) };
    return rotation_load(w->node, r->name, r);
}

static json_t *describe_schedule(struct vault_work *w, const struct rotation *r,
                                 struct span account)
{
    return json_pack("{sosIss}", "username", vault_json_string_from_span(account),
                     "rotation_period", (json_int_t)r->period_ms / 1000, "last_vault_rotation",
                     r->count ? vault_format_time(w, r->published_ms) : "0001-01-01T00:00:00Z");
}

static bool respond_role(struct vault_work *w, const struct rotation *r)
{
    json_t *statements = json_array();
    for (struct span rest = r->statements; rest.len;)
        json_array_append_new(statements, vault_json_string_from_span(span_cut(&rest, '\0')));
    vault_respond_data(w, describe_schedule(w, r, r->accounts[0]));
    json_object_set_new(w->out.data, "rotation_statements", statements);
    json_object_set_new(w->out.data, "skip_import_rotation", json_false());
    vault_set_string(w->out.data, "credential_type", "password");
    vault_set_string(w->out.data, "db_name", basename(arena_text(w->arena, r->database)));
    if (rotation_has_two_accounts(r))
        vault_set_string(w->out.data, "second_username", arena_text(w->arena, r->accounts[1]));
    return true;
}

static bool read_statements(struct vault_work *w, struct rotation *r)
{
    json_t *record = vault_copy_json(w, NULL);
    struct buf b;
    if (!vault_sql_read_statements(w, "rotation_statements", record))
        return false;
    json_t *list = json_object_get(record, "rotation_statements");
    buf_open(&b, w->arena->alloc);
    for (size_t i = 0; i < json_array_size(list); i++) {
        buf_text(&b, vault_get_string_from_array(list, i));
        buf_u8(&b, 0);
    }
    struct span joined = vault_move_buf_to_arena(w->arena, &b);
    r->statements = list ? joined : r->statements;
    return true;
}

static bool read_settings(struct vault_work *w, struct rotation *r)
{
    struct span first = jsonr_get_text(w->in, "username"),
                second = jsonr_get_text(w->in, "second_username");
    if (jsonr_get_text(w->in, "db_name").len)
        r->database = vault_database_name(w, w->mount.store, jsonr_get_string(w->in, "db_name"));
    if (!r->database.len)
        return VAULT_BAD(w, "database name is a required field");
    if (!r->accounts[0].len) {
        r->accounts[0] = first;
        r->accounts[1] = second.len ? second : first;
    }
    if (!r->accounts[0].len)
        return VAULT_BAD(w, "username is a required field to create a static account");
    if ((first.len && !span_equal(first, r->accounts[0])) ||
        (second.len && !span_equal(second, r->accounts[1])))
        return VAULT_BAD(w, "cannot update static account username");
    if (vault_has_field(w->in, "rotation_period"))
        r->period_ms = jsonr_get_integer(w->in, "rotation_period") * 1000;
    if (r->period_ms < ROTATION_PERIOD_MIN_MS)
        return VAULT_BAD(w, "rotation_period must be 5 seconds or more");
    /* Vault's clients acknowledge nothing, so only time protects the old password. */
    r->grace_ms = rotation_has_two_accounts(r) ? r->period_ms / 2 : 0;
    return read_statements(w, r);
}

/* Waits until the leader has published another password. */
static bool await_password(struct vault_work *w, struct progress *p, const struct rotation *r)
{
    if (r->count > p->count)
        return true;
    if (r->error.len)
        return VAULT_FAIL(w, 500, "error setting credentials: %.*s; the leader keeps trying",
                          SPAN_ARG(r->error));
    return vault_wait_has_timed_out(w, &p->deadline_ms) &&
           VAULT_FAIL(w, 503, "the leader is still changing the password");
}

/* As in Vault, a role whose first password cannot be set is not kept. */
static bool await_creation(struct vault_work *w, struct progress *p, const struct rotation *r)
{
    if (r->count || !r->error.len)
        return await_password(w, p, r);
    p->error = arena_text(w->arena, r->error);
    rotation_plan_delete(w->node, w->txn, r);
    return vault_write_and_rerun(w, &p->undone);
}

static bool write_role(struct vault_work *w, struct rotation *r, bool exists)
{
    struct progress *p = progress_of(w);
    struct database_record d;
    if (p->undone)
        return VAULT_FAIL(w, 500, VAULT_ONE_ERROR("error setting credentials: %s"), p->error);
    if (p->requested)
        return exists ? await_creation(w, p, r)
                      : VAULT_FAIL(w, 500, "the role was deleted during the request");
    const char *dynamic = vault_database_record_key(w, &w->mount, VAULT_DB_ROLE, w->names.name);
    if (vault_store_get(w, dynamic))
        return VAULT_BAD(w, "Role and Static Role names must be unique");
    if (!read_settings(w, r) || !vault_open_database(w, r->database, &d) ||
        !vault_check_role_is_allowed(w, &d, w->names.name) ||
        !vault_check_plan(w, rotation_plan_put(w->node, w->txn, r)))
        return false;
    return r->count || vault_write_and_rerun(w, &p->requested);
}

bool vault_handle_db_static_role_request(struct vault_work *w)
{
    struct rotation r;
    if (w->request.method == VAULT_LIST)
        return vault_handle_list_names_request(w);
    if (!vault_validate_name_syntax(w, w->names.name))
        return false;
    bool exists = load_role(w, &r);
    if (w->request.method == VAULT_POST)
        return write_role(w, &r, exists);
    if (w->request.method == VAULT_GET)
        return exists ? respond_role(w, &r) : vault_fail_not_found(w);
    if (exists)
        rotation_plan_delete(w->node, w->txn, &r);
    return true;
}

bool vault_handle_db_rotate_role_request(struct vault_work *w)
{
    struct progress *p = progress_of(w);
    struct database_record d;
    struct rotation r;
    if (!load_role(w, &r))
        return VAULT_BAD(w, "no static role found for role name");
    if (p->requested)
        return await_password(w, p, &r);
    p->count = r.count;
    r.confirmed = r.phase == ROTATION_WAITING; /* The request ends the grace period. */
    return vault_open_database(w, r.database, &d) &&
           vault_check_plan(w, rotation_plan_request(w->node, w->txn, &r)) &&
           vault_write_and_rerun(w, &p->requested);
}

bool vault_handle_db_static_creds_request(struct vault_work *w)
{
    struct database_record d;
    struct rotation r;
    struct span password;
    if (!load_role(w, &r) || !database_load(w->node, r.database, &d))
        return VAULT_BAD(w, "unknown role: %s", w->names.name);
    if (!vault_check_role_is_allowed(w, &d, w->names.name))
        return false;
    if (secrets_withholds_login(w->node, &r))
        return vault_check_err(w, ERR_ROTATION_PAUSED);
    /* The only account's password may have changed already, so wait for the next one. */
    if (r.phase == ROTATION_PREPARING && !r.error.len && !rotation_has_two_accounts(&r) &&
        !database_is_paused(w->node, &d) &&
        !vault_wait_has_timed_out(w, &progress_of(w)->deadline_ms))
        return false;
    if (!r.count)
        return VAULT_FAIL(w, 503, "the role's first password is not set yet");
    if (!vault_check_err(w, database_decrypt(w->node, d.name, r.passwords[r.active], &password)))
        return false;
    int64_t left_ms = r.published_ms + r.period_ms - vault_now_ms(w);
    vault_respond_data(w, describe_schedule(w, &r, r.accounts[r.active]));
    vault_set_number(w->out.data, "ttl", left_ms > 0 ? (left_ms + 500) / 1000 : 0);
    json_object_set_new(w->out.data, "password", vault_json_string_from_span(password));
    cipher_wipe((void *)(uintptr_t)password.data, password.len);
    vault_audit_credentials(w, r.accounts[r.active], ERR_OK);
    return true;
}
