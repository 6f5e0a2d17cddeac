/* Caches the last valid credential of each connection, so that the next request with it costs one
 * comparison. */
#include "node/identity/login_int.h"

void login_clear_conn_cache(struct origin *from)
{
    struct proven *p = &from->proven;
    principal_unref(p->who);
    buf_close(&p->credential);
    *p = (struct proven){ .who = NULL };
}

void login_cache_credential_on_conn(struct call *call, struct span credential, int64_t until_ms)
{
    struct node *n = call->node;
    struct proven *p = &call->from->proven;
    /* A simple token's TTL is extended by a full lookup, but not by a hit in this cache. So cache
     * the credential for at most a quarter of the TTL, to make sure that a token in use gets
     * regular full lookups. */
    int64_t quarter = n->state.identity->logins.ttl_ms / 4;
    int64_t trust = loop_now_ms(n->loop) + (quarter < LOGIN_TRUST_MS ? quarter : LOGIN_TRUST_MS);
    login_clear_conn_cache(call->from);
    buf_open(&p->credential, &n->alloc);
    buf_span(&p->credential, credential);
    p->who = principal_ref(call->caller.who);
    p->basic = call->caller.basic;
    p->revision = call->caller.revision;
    p->signing_key = call->caller.signing_key;
    p->generation = n->state.identity->logins.generation;
    p->until_ms = until_ms < trust ? until_ms : trust;
}

bool login_authenticate_from_conn_cache(struct call *call, struct span credential)
{
    const struct proven *p = &call->from->proven;
    struct node *n = call->node;
    if (!p->who || p->basic != call->caller.basic ||
        p->generation != n->state.identity->logins.generation ||
        p->until_ms <= loop_now_ms(n->loop) || !span_equal(buf_all(&p->credential), credential))
        return false;
    call->caller.who = principal_ref(p->who);
    call->caller.revision = p->revision;
    call->caller.signing_key = p->signing_key;
    return true;
}

enum err login_reconnect_for_mesh_cert(struct call *call, const struct request *r)
{
    struct origin *from = call->from;
    if (!from->predates_mesh_ca || !from->tls || from->certificate.len ||
        !call->caller.certificate || r->type == REQUEST_AUTHENTICATE || r->type == REQUEST_HEALTH)
        return ERR_OK;
    from->must_reconnect = true;
    /* Refuse the request, so that the client reconnects and can present a mesh certificate. Two
     * kinds of request are let through:
     * - Vault requests, because their token is checked later.
     * - Requests of type REQUEST_AUTH_STATUS, because they need no login. These include unsealing
     *   and /v1/me. The web UI shows its sign-in dialog when /v1/me returns 401, so /v1/me must not
     *   get a different error here. */
    return call_vault(call) || r->type == REQUEST_AUTH_STATUS ? ERR_OK : ERR_UNHEALTHY;
}
