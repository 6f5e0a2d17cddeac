/* Rechecks the credentials of open streams and waiting requests, so that they end when their
 * credential expires or is revoked. */
#include "node/identity/login_int.h"
#include "core/account/account.h"
#include "core/keys/keys.h"
#include "node/identity/issuer/issuer_int.h"
#include "node/identity/oidc.h"
#include "node/identity/ticket.h"

/* Rechecking the credentials of open streams may use at most 1/RECHECK_TIME_DIVISOR of the event
 * loop's time. */
enum { RECHECK_TIME_DIVISOR = 20 };
/* If this member's state is at least this stale, a token that looks expired here may in fact have
 * been renewed. */
enum { HEALTHY_STALENESS_MS = 500 };

/* Returns when a stream must end because its signed token expires. Returns 0 (never) for etcd's
 * API. In etcd, watches and lock waits outlive their token, and clients treat a canceled watch as
 * final. */
static int64_t signed_token_expiry_ms(struct call *call)
{
    if (call->method && call->method->api == GRPC_ETCD && call->asked)
        return 0;
    /* Cache the token's expiry, to avoid parsing the token for each subscription of the stream. The
     * cache borrows `verified.expires_ms`, which otherwise only service account keys use. */
    int64_t *end_ms = &call->caller.verified.expires_ms;
    if (!*end_ms)
        *end_ms = credential_verified_token_expiry_ms(call, call->caller.said);
    return *end_ms;
}

/* True if the password or simple token with which a stream logged in is no longer valid. Also true
 * if authentication has been disabled at any time since the login, because the stream would not
 * have noticed a password change made while it was disabled. */
static bool password_login_is_revoked(const struct call *call, struct span user)
{
    const struct logins *l = &call->node->state.identity->logins;
    return (user.len && span_equal(l->changed, user)) ||
           (call->caller.revision && call->caller.revision < l->disabled_revision);
}

bool login_mesh_cert_is_expired_or_revoked(const struct call *call)
{
    return call->from && call->from->mesh &&
           call->from->mesh_expiry_ms <= loop_wall_ms(call->node->loop);
}

static int64_t token_expiry_ms(struct call *call, struct span user)
{
    struct node *n = call->node;
    struct span token = call->caller.said, unused;
    uint64_t index;
    if (span_starts(token, SPAN(BEARER_PREFIX)))
        return client_token_authenticate(n, token, &unused, &index) == ERR_OK
                   ? client_token_expiry_ms(n, client_token_to_store_key(n, token, &index))
                   : BEARER_ENDED;
    if (account_token_has_key_prefix(token))
        return account_key_expiry_ms(call);
    if (token_parse_simple(token, &unused, &index))
        return password_login_is_revoked(call, user) ? BEARER_ENDED : 0;
    if (binding_is_used(call, user))
        return bearer_sooner(binding_expiry_ms(call, user),
                             user.len ? signed_token_expiry_ms(call) : 0);
    if (!user.len)
        return 0;
    return login_user_is_unchanged(call, user) ? signed_token_expiry_ms(call) : BEARER_ENDED;
}

/* Returns the time at which the call's credential stops being valid for an open stream, in Unix
 * milliseconds. Returns BEARER_ENDED if it was revoked, and 0 if it never expires. */
static int64_t stream_credential_expiry_ms(struct call *call, struct span user)
{
    struct node *n = call->node;
    const struct caller *c = &call->caller;
    if (c->ticket)
        return password_login_is_revoked(call, SPAN_NONE) ? BEARER_ENDED
                                                          : url_ticket_expiry_ms(call);
    if (oidc_signing_key_was_removed_by_issuer(n, c->signing_key))
        return BEARER_ENDED;
    if (c->basic)
        return password_login_is_revoked(call, user) ? BEARER_ENDED : 0;
    return bearer_sooner(token_revoked_from_ms(n, c->said), token_expiry_ms(call, user));
}

bool login_credential_is_revoked(struct call *call, struct span user)
{
    struct node *n = call->node;
    struct caller *c = &call->caller;
    c->lost |= login_mesh_cert_is_expired_or_revoked(call);
    if (c->lost || !(c->said.len || c->ticket) || !auth_enabled(n->machine.auth))
        return c->lost;
    int64_t expiry_ms = stream_credential_expiry_ms(call, user);
    c->lost = bearer_has_ended(expiry_ms, loop_wall_ms(n->loop));
    c->maybe_renewed = c->lost && !c->basic && !c->ticket &&
                       replica_staleness_ms(n) >= HEALTHY_STALENESS_MS &&
                       credential_may_have_been_renewed(n, c->said);
    /* Schedule the next recheck for when the credential expires. But if `user` is empty, expiry_ms
     * ignores the expiry of a signed token, and so may be too late. In that case, leave the
     * schedule unchanged, unless the credential is already invalid. */
    if (user.len || c->lost)
        c->recheck_at_ms = expiry_ms ? expiry_ms : INT64_MAX;
    if (c->lost && c->long_lived)
        n->state.identity->logins.streams_to_end = true;
    return c->lost;
}

enum err login_get_error_for_invalid_credential(const struct call *call)
{
    return call->caller.maybe_renewed ? ERR_UNHEALTHY : ERR_AUTH_TOKEN;
}

void login_recheck_first_message(struct call *call)
{
    struct caller *c = &call->caller;
    if (c->who && login_credential_is_revoked(call, principal_name(c->who)))
        c->err = login_get_error_for_invalid_credential(call);
}

/* True if this change makes a Vault token expire sooner, as a renewal with a short TTL can. Tokens
 * with a use count are ignored, because they can neither open streams nor have children. */
static bool shortens_vault_token(const struct kv_change *change)
{
    struct bearer_token before, after;
    return change->prev && bearer_token_read(kv_value(change->prev), &before) == ERR_OK &&
           !before.uses && bearer_token_read(kv_value(change->now), &after) == ERR_OK &&
           bearer_sooner(before.expires_ms, after.expires_ms) != before.expires_ms;
}

/* True if this change to a store key can invalidate a credential, or make it expire sooner. That
 * includes changes to Vault policies: if a token's policy gains a "deny" rule, the token is no
 * longer accepted outside Vault's API. */
static bool may_revoke(const struct node *n, const struct kv_change *change)
{
    const struct kv_version *v = change->now;
    struct span key = kv_key(v);
    if (!span_starts(key, KEYS_RESERVED))
        return false;
    if (span_starts(key, SPAN(ACCOUNT_ROOT)) || span_starts(key, keys_prefix(KEYS_ISSUER)))
        return v->tombstone || !kv_is_creation(v);
    if (span_starts(key, SPAN(BEARER_TOKENS)))
        return v->tombstone || shortens_vault_token(change);
    if (span_starts(key, SPAN(BEARER_MOUNTS)))
        return v->tombstone;
    return span_starts(key, SPAN(BEARER_MOUNT_MARKERS)) ||
           span_starts(key, SPAN(BEARER_ACCOUNT_MARKERS)) ||
           span_starts(key, keys_prefix(KEYS_POLICY)) || revocation_is_in_effect(n, v);
}

/* Rechecks the credentials of all streams, or postpones that to a later tick if the time budget is
 * used up. There is a budget because the cost grows with the number of streams, and any logged-in
 * user can trigger a recheck. While a recheck is postponed, streams with invalid credentials get no
 * data (login_stream_credential_ended). */
static void recheck_streams(struct node *n)
{
    struct logins *l = &n->state.identity->logins;
    int64_t start_us = loop_clock_us();
    l->look = start_us < l->look_us;
    if (l->look)
        return;
    subsystems_recheck_permissions(n);
    l->streams_to_end = false;
    l->looked_ms = loop_now_ms(n->loop);
    l->look_us = start_us + (loop_clock_us() - start_us) * RECHECK_TIME_DIVISOR;
}

static bool may_have_expired(const struct call *call)
{
    const struct caller *c = &call->caller;
    return (c->said.len || c->ticket) && c->recheck_at_ms <= loop_wall_ms(call->node->loop);
}

inline bool login_stream_credential_ended(struct call *call, struct span user)
{
    const struct node *n = call->node;
    return (n->state.identity->logins.look || login_mesh_cert_is_expired_or_revoked(call) ||
            (auth_enabled(n->machine.auth) && may_have_expired(call))) &&
           (login_credential_is_revoked(call, user) || login_user_is_blocked(call->node, user));
}

void login_on_keys_changed(struct node *n, const struct kv_change *changes, size_t count)
{
    bool look = false;
    for (size_t i = 0; i < count && !look; i++)
        look = may_revoke(n, &changes[i]);
    if (!look)
        return;
    n->state.identity->logins.generation++; /* invalidates the connections' cached credentials */
    recheck_streams(n);
}

void login_end_streams_of_old_issuer(struct node *n, const struct params *before,
                                     struct call *const *calls, size_t count)
{
    if (!oidc_token_settings_differ(before, &n->params))
        return;
    for (size_t i = 0; i < count; i++) {
        struct caller *c = &calls[i]->caller;
        if (c->long_lived && oidc_key_is_primary_or_withdrawn(n, c->signing_key))
            c->lost = c->maybe_renewed = true;
    }
    recheck_streams(n);
}

void login_recheck_streams_if_due(struct node *n, struct call *const *calls, size_t count)
{
    const struct logins *l = &n->state.identity->logins;
    bool due =
        l->look || l->streams_to_end || loop_now_ms(n->loop) - l->looked_ms >= LOGIN_RECHECK_MS;
    for (size_t i = 0; !due && auth_enabled(n->machine.auth) && i < count; i++) {
        const struct caller *c = &calls[i]->caller;
        due = c->long_lived && (c->who || c->was_authenticated) && !c->lost &&
              may_have_expired(calls[i]) &&
              login_credential_is_revoked(calls[i], principal_name(c->who));
    }
    if (due) {
        recheck_streams(n);
        arena_reset(&n->apply);
    }
}
