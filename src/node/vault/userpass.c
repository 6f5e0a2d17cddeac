/* The userpass auth method. It serves the users of a userpass mount and, at auth/userpass/,
 * confman's own users too. */
#include "io/password/password.h"
#include "node/vault/vault_int.h"

struct hashing {
    struct span password, salt;
    int cost;
};

static void hash_password(void *arguments, struct buf *out)
{
    const struct hashing *h = arguments;
    char hash[PASSWORD_HASH_MAX];
    password_hash(h->password, h->cost, h->salt.data, hash);
    buf_text(out, hash);
}

static bool serves_confman_users(const struct vault_work *w)
{
    return strcmp(w->mount.store, "auth:userpass") == 0 ||
           strcmp(w->mount.path, "auth/userpass") == 0;
}

/* True if the path names a confman user. The comparison ignores case, because the name in the path
 * has been lowercased. */
static bool names_confman_user(struct vault_work *w)
{
    struct auth_names users;
    if (!serves_confman_users(w) || vault_store_get(w, w->key))
        return false;
    auth_users(w->node->machine.auth, w->arena, &users);
    for (size_t i = 0; i < users.n; i++)
        if (http_is_word(users.items[i], w->names.name))
            return true;
    return false;
}

bool vault_handle_userpass_user_request(struct vault_work *w)
{
    if (w->request.method == VAULT_DEL && names_confman_user(w))
        return VAULT_BAD(w, "this is a confman user, not a user of this auth method: delete it "
                            "with `confman user delete`");
    json_t *user = vault_handle_record_crud(w, VAULT_TOKEN_FIELDS);
    struct span password = span_text(jsonr_get_string(w->in, "password"));
    bool is_new = !vault_has_field(user, "hash");
    if (!user || !vault_validate_role_token_settings(w, user))
        return false;
    if (is_new && w->route->op != VAULT_USERPASS_USER)
        return VAULT_BAD(w, "username does not exist");
    if (!password.len && (is_new || w->route->op == VAULT_USERPASS_PASSWORD))
        return VAULT_BAD(w, "missing password");
    /* This mount also handles the logins of confman's own users. A userpass user with the same name
     * as a confman user would take over that user's logins. So only root may reuse a confman user's
     * name, and nobody may reuse "root". */
    if (is_new && names_confman_user(w) &&
        (!vault_token_has_root_access(w, &w->caller.token) || strcmp(w->names.name, "root") == 0))
        return VAULT_BAD(w, "confman has a user of this name");
    if (password.len && !w->job_result.data) {
        struct hashing *h = ARENA_NEW(w->arena, struct hashing);
        *h = (struct hashing){ arena_copy(w->arena, password), vault_random_bytes(w, PASSWORD_SALT),
                               (int)w->node->params.bcrypt_cost };
        return vault_check_err(w, password_fits(password)) &&
               vault_run_on_worker(w, VAULT_LANE_SLOW, hash_password, h);
    }
    if (password.len)
        json_object_set_new(user, "hash", vault_json_string_from_span(w->job_result));
    json_object_del(user, "password");
    return vault_save_record(w, w->key, user);
}

bool vault_handle_userpass_login_request(struct vault_work *w)
{
    const char *folded = vault_lowercase(VAULT_TEXT(w, "%s", w->names.name));
    struct vault_login l = { .role_key = vault_build_record_key(w, "role", folded),
                             .alias = folded };
    struct span password = span_text(jsonr_get_string(w->in, "password"));
    l.role = vault_read_record(w, l.role_key);
    l.user = !l.role && serves_confman_users(w) ? w->names.name : NULL;
    l.display = l.user ? l.user : folded;
    char *hash = VAULT_TEXT(w, "%s", jsonr_get_string(l.role, "hash"));
    if (!password.len)
        return VAULT_BAD(w, "invalid credentials");
    if (l.user && !auth_enabled(w->node->machine.auth))
        return vault_check_err(w, ERR_AUTH_NOT_ENABLED);
    /* On the first run, start the password check in node/identity, which throttles and logs it. The
     * handler runs again with the result. */
    if (!w->state) {
        const char *name = l.user ? l.user : VAULT_TEXT(w, "%s/%s", w->mount.path, folded);
        w->state = hash;
        w->waits = vault_check_err(
            w, login_check_password_hash(w->call, span_text(name), password, span_text(hash)));
        return false;
    }
    if (!vault_check_err(w, w->call->caller.err))
        return false;
    if (strcmp(w->state, hash) != 0 || (!l.user && !hash[0]))
        return vault_check_err(w, ERR_AUTH_FAILED);
    l.by_password = l.user != NULL;
    l.meta = vault_copy_json(w, NULL);
    vault_set_string(l.meta, "username", l.display);
    return vault_login(w, &l);
}
