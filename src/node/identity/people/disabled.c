/* Ends the credentials of disabled users. Each write of a user's record acts like a change of the
 * password, so no earlier session, token or stream works again when the user is enabled. */
#include "node/identity/account.h"
#include "node/identity/people/people.h"

void disabled_users_reload(struct node *n)
{
    n->state.identity->has_disabled_users =
        kv_has_keys(n->machine.kv, keys_prefix(KEYS_DISABLED), keys_prefix_end(KEYS_DISABLED));
}

void disabled_users_on_keys_changed(struct node *n, const struct kv_change *changes, size_t count)
{
    struct span prefix = keys_prefix(KEYS_DISABLED);
    for (size_t i = 0; i < count; i++) {
        struct span key = kv_key(changes[i].now);
        if (!span_starts(key, prefix))
            continue;
        struct reply reply = { .type = REQUEST_USER_PASSWORD,
                               .login.user = span_from(key, prefix.len) };
        disabled_users_reload(n);
        token_cache_remove_user(&n->state.identity->logins.seen, reply.login.user);
        login_on_auth_applied(n, &reply);
    }
}

struct disabled_user disabled_user_of(const struct node *n, struct span user)
{
    return n->state.identity->has_disabled_users ? disabled_user_load(n->machine.kv, user)
                                                 : (struct disabled_user){ 0 };
}

const char *disabled_user_refusal(const struct node *n, struct span user, int64_t issued_s)
{
    struct disabled_user d = disabled_user_of(n, user);
    if (d.disabled)
        return "the user is disabled; ask an administrator to run confman user enable";
    return issued_s && issued_s * 1000 < d.disabled_ms
               ? "it was issued before the user was last disabled; get a new token"
               : NULL;
}

bool user_is_disabled(struct node *n, struct span user)
{
    return account_user_is_disabled(n, user) ||
           (auth_enabled(n->machine.auth) && disabled_user_of(n, user).disabled);
}
