/* Rechecks the credentials of open streams and waiting requests, so that they end when their
 * credential expires or is revoked. */
#include "node/identity/login_int.h"
#include "core/account/account.h"
#include "core/keys/keys.h"
#include "node/identity/ticket.h"

/* Rechecking the credentials of open streams may use at most 1/RECHECK_TIME_DIVISOR of the event
 * loop's time. */
enum { RECHECK_TIME_DIVISOR = 20 };

/* etcd's API is exempt: in etcd, watches and lock waits outlive their token, and its clients treat
 * a canceled watch as final. */
static bool signed_token_has_expired(struct call *call)
{
    if (call->method && call->method->api == GRPC_ETCD && call->asked)
        return false;
    /* The token is parsed only once, because every subscription of a stream is rechecked. This
     * caller has no service account key, so the field for a key's expiry is free. */
    int64_t *end_ms = &call->caller.verified.expires_ms;
    if (!*end_ms)
        *end_ms = login_token_expiry_ms(call->node, call->caller.said);
    return *end_ms && *end_ms <= loop_wall_ms(call->node->loop);
}

/* True if a stream's password or simple token is no longer valid. Disabling authentication revokes
 * both, because streams are not rechecked if a password changes while it is disabled. */
static bool password_login_is_revoked(const struct call *call, struct span user)
{
    const struct logins *l = &call->node->state.identity->logins;
    return (user.len && span_equal(l->changed, user)) ||
           (call->caller.revision && call->caller.revision < l->disabled_revision);
}

static bool mesh_cert_is_revoked(const struct call *call)
{
    return call->from && call->from->mesh_revoked;
}

bool login_credential_is_revoked(struct call *call, struct span user)
{
    struct node *n = call->node;
    struct caller *c = &call->caller;
    struct span part;
    uint64_t index;
    c->lost |= mesh_cert_is_revoked(call);
    if (c->lost || !(c->said.len || c->ticket) || !auth_enabled(n->machine.auth))
        return c->lost;
    if (c->ticket)
        c->lost = url_ticket_is_revoked(call) || password_login_is_revoked(call, SPAN_NONE);
    else if (oidc_key_is_withdrawn(n, c->signing_key) ||
             (!c->basic && token_is_revoked(n, c->said)))
        c->lost = true;
    else if (!c->basic && span_starts(c->said, SPAN(BEARER_PREFIX)))
        c->lost = client_token_authenticate(n, c->said, &part, &index) != ERR_OK;
    else if (!c->basic && account_token_has_key_prefix(c->said))
        c->lost = !account_key_is_still_valid(call);
    else if (c->basic || token_parse_simple(c->said, &part, &index))
        c->lost = password_login_is_revoked(call, user);
    else
        c->lost = user.len && (!login_user_is_unchanged(call, user) || signed_token_has_expired(call));
    return c->lost;
}

void login_recheck_before_first_message(struct call *call)
{
    struct caller *c = &call->caller;
    if (c->who && login_credential_is_revoked(call, principal_name(c->who)))
        c->err = ERR_AUTH_TOKEN;
}

/* True if this key-value change can invalidate a credential. Creating a key cannot, unless the key
 * records a logout or is a Vault policy: a token with a "deny" rule is valid only in Vault's
 * API. */
static bool may_revoke(const struct node *n, const struct kv_version *v)
{
    struct span key = kv_key(v);
    bool fresh = !v->tombstone && kv_is_creation(v);
    return (!fresh && span_starts(key, SPAN(ACCOUNT_ROOT))) ||
           span_starts(key, keys_prefix(KEYS_POLICY)) ||
           (v->tombstone && span_starts(key, SPAN(BEARER_TOKENS))) || revocation_is_in_effect(n, v);
}

/* Rechecks the credentials of all streams. The cost grows with the number of streams and any
 * logged-in user can trigger it, so it has a time budget: it runs at once if the budget allows, and
 * otherwise on a later tick. Until then, login_stream_must_pause withholds data from the streams
 * that it will end. */
static void recheck_streams(struct node *n)
{
    struct logins *l = &n->state.identity->logins;
    int64_t start_us = loop_clock_us();
    l->look = start_us < l->look_us;
    if (l->look)
        return;
    subsystems_recheck_permissions(n);
    l->looked_ms = loop_now_ms(n->loop);
    l->look_us = start_us + (loop_clock_us() - start_us) * RECHECK_TIME_DIVISOR;
}

inline bool login_stream_must_pause(struct call *call, struct span user)
{
    return (call->node->state.identity->logins.look || mesh_cert_is_revoked(call)) &&
           (login_credential_is_revoked(call, user) || login_user_is_blocked(call->node, user));
}

void login_on_keys_changed(struct node *n, const struct kv_change *changes, size_t count)
{
    bool look = false;
    for (size_t i = 0; i < count && !look; i++)
        look = may_revoke(n, changes[i].now);
    if (!look)
        return;
    n->state.identity->logins.generation++; /* invalidates the connections' cached credentials */
    recheck_streams(n);
}

void login_recheck_streams_if_due(struct node *n)
{
    const struct logins *l = &n->state.identity->logins;
    /* Keys and tokens expire without any write, so streams are also rechecked periodically. */
    if (l->look || loop_now_ms(n->loop) - l->looked_ms >= LOGIN_RECHECK_MS) {
        recheck_streams(n);
        arena_reset(&n->apply);
    }
}
