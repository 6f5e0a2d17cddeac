/* Implements --initial-root-password-file, which creates the user root and enables authentication
 * at the first start. Until then the member serves no client (cluster_lacks_required_auth).
 *
 * Every member with the flag proposes the next missing step as an anonymous caller. Members may
 * race safely: a second USER_ADD fails, and so does any step applied after AUTH_ENABLE. An existing
 * password is therefore never replaced. */
#include <stdio.h>
#include "base/check.h"
#include "base/text.h"
#include "io/cipher/cipher.h"
#include "node/identity/login_int.h"

static void on_reply(struct waiter *t, const struct reply *reply)
{
    struct initial_root *root = (struct initial_root *)t;
    if (reply->err == ERR_OK && reply->type == REQUEST_USER_ADD)
        slog(SLOG_INFO, "created the user root", "password_file=%s",
             slog_quote(root->node->params.initial_root_password_file));
    /* After an error the next tick tries again. */
    root->paused = reply->err != ERR_OK;
    node_schedule_immediate_loop_iteration(root->node);
}

bool initial_root_load_password_file(struct node *n)
{
    static const struct waiter_ops ops = { .replied = on_reply };
    struct initial_root *root = &n->state.identity->initial_root;
    const char *path = n->params.initial_root_password_file;
    char password[PASSWORD_BYTES_MAX + 1], why[CIPHER_WHY_MAX];
    uint8_t salt[PASSWORD_SALT];
    if (!path[0] || replica_auth_was_enabled_at_startup(n))
        return true;
    bool good = cipher_text_file(path, password, sizeof(password), why) == ERR_OK;
    /* Refuse a password that is not UTF-8, because clients could not send it in gRPC or JSON. */
    if (good && !utf8_valid(span_text(password))) {
        snprintf(why, sizeof(why), "its first line is not UTF-8 text: %.200s", path);
        good = false;
    }
    if (good) {
        *root = (struct initial_root){ .waiter.ops = &ops, .node = n };
        login_fill_random(salt, sizeof(salt));
        /* Hashing blocks this thread, which is harmless because no client is being served yet. */
        password_hash(span_text(password), (int)n->params.bcrypt_cost, salt, root->hash);
    } else {
        slog(SLOG_ERROR, "cannot use initial-root-password-file", "error=%s password_bytes_max=%d",
             slog_quote(why), PASSWORD_BYTES_MAX);
    }
    password_wipe(password, sizeof(password));
    return good;
}

void initial_root_user_setup_step(struct node *n)
{
    struct initial_root *root = &n->state.identity->initial_root;
    const struct auth *auth = n->machine.auth;
    if (!root->hash[0] || root->waiter.waiting || root->paused || transfer_is_loading_snapshot(n))
        return;
    if (auth_enabled(auth)) {
        root->hash[0] = 0;
        return;
    }
    if (!replica_is_caught_up_leader(n) && !replica_is_caught_up(n))
        return;
    struct request r = { .type = REQUEST_AUTH_ENABLE };
    if (!auth_who(auth, AUTH_ROOT))
        r = (struct request){ .type = REQUEST_USER_ADD,
                              .auth = { .user = AUTH_ROOT, .hash = span_text(root->hash) } };
    else if (!auth_has_role(auth, AUTH_ROOT, AUTH_ROOT))
        r = (struct request){ .type = REQUEST_USER_GRANT,
                              .auth = { .user = AUTH_ROOT, .role = AUTH_ROOT } };
    root->paused = replica_propose(n, &r, &root->waiter, 0) != ERR_OK;
    node_schedule_immediate_loop_iteration(n);
}
