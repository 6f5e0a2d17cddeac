/* Signs and verifies URL tickets for flag event streams; see ticket.h. */
#include "node/identity/ticket.h"
#include <openssl/crypto.h>
#include <openssl/evp.h>
#include <openssl/hmac.h>
#include "base/check.h"
#include "base/format.h"
#include "base/number.h"
#include "base/take.h"
#include "base/text.h"
#include "node/identity/login_int.h"

#define EVENTS_PATH "/ofrep/v1/events"
enum { DAY_S = 24 * 3600, MAC = 32 };

/* Computes a ticket's MAC. The signing key is the hash of root's password, so this returns false if
 * root has no password. */
static bool sign(struct node *n, struct span environment, struct span text, uint8_t mac[MAC])
{
    struct span hash;
    bool no_password;
    unsigned len = MAC;
    if (!auth_user_secret(n->machine.auth, AUTH_ROOT, &hash, &no_password) || no_password ||
        hash.len < 60 || hash.data[0] != '$') /* must be a bcrypt hash */
        return false;
    struct span s = ARENA_JOIN(&n->turn, SPAN(EVENTS_PATH " "), environment, SPAN(" "), text);
    CHECK(HMAC(EVP_sha256(), hash.data, (int)hash.len, s.data, s.len, mac, &len) && len == MAC);
    return true;
}

static void append_origin(struct call *call, struct buf *ticket)
{
    struct bearer_origin o = credential_describe_call(call, call->caller.said);
    struct buf bytes;
    /* Leave a login session's expiry out of the ticket; the session is looked up when the ticket is
     * used. The expiry keeps advancing, so it would keep changing the ticket and the ETag of the
     * response that carries it. */
    if (o.kind == BEARER_ORIGIN_SESSION)
        o.ends_ms = 0;
    buf_open(&bytes, call->arena.alloc);
    bearer_origin_write(&o, &bytes);
    /* Append the OIDC signing key's fingerprint. */
    if (call->caller.signing_key)
        buf_u64(&bytes, call->caller.signing_key);
    buf_u8(ticket, '.');
    base64_encode(buf_all(&bytes), true, ticket);
    buf_close(&bytes);
}

/* Creates the caller's ticket for a flag stream. Its expiry is rounded to whole days, so that a
 * caller gets the same ticket all day. This matters because the ticket is part of the bulk
 * evaluation response, so every new ticket changes that response's ETag. */
struct span url_ticket_create_for_flag_stream(struct call *call, struct span environment)
{
    struct node *n = call->node;
    struct request r = { .type = REQUEST_RANGE };
    uint8_t mac[MAC];
    struct buf b;
    struct span out = SPAN_NONE;
    if (!auth_enabled(n->machine.auth) || login_set_request_author(call, &r) != ERR_OK ||
        !r.author.len)
        return SPAN_NONE;
    buf_open(&b, call->arena.alloc);
    int64_t end_s = (loop_wall_ms(n->loop) / 1000 / DAY_S + 2) * DAY_S;
    buf_format(&b, "%lld.", (long long)end_s);
    base64_encode(r.author, true, &b);
    append_origin(call, &b);
    if (sign(n, environment, buf_all(&b), mac)) {
        buf_u8(&b, '.');
        base64_encode(span_of(mac, MAC), true, &b);
        out = arena_copy(&call->arena, buf_all(&b));
    }
    buf_close(&b);
    return out;
}

static bool decode(struct arena *arena, struct span text, struct span *out)
{
    struct buf b;
    buf_open(&b, arena->alloc);
    bool good = base64_decode(text, true, &b);
    *out = arena_take(arena, &b);
    return good;
}

/* Returns the expiry time of the credential recorded in the ticket, which may be in the past.
 * Returns 0 if the credential never expires, and BEARER_ENDED if it is invalid for a reason other
 * than expiry. A session's idle timeout is checked only when a stream is being opened, because a
 * session with an open stream is not idle. */
static int64_t origin_expiry_ms(struct call *call, struct span user, struct span text, bool opening)
{
    struct node *n = call->node;
    struct bearer_token t = { .user = user };
    struct span bytes;
    uint64_t signing_key;
    if (!decode(&n->turn, text, &bytes) || !bearer_origin_read(&bytes, &t.origin))
        return BEARER_ENDED;
    if (span_u64(&bytes, &signing_key) && oidc_signing_key_was_removed_by_issuer(n, signing_key))
        return BEARER_ENDED;
    struct span id = t.origin.id;
    bool is_vault_token = t.origin.kind == BEARER_ORIGIN_TOKEN;
    int64_t end_ms = is_vault_token ? client_token_expiry_ms(n, id) : credential_expiry_ms(n, &t);
    if (bearer_has_ended(end_ms, loop_wall_ms(n->loop)))
        return end_ms;
    if (is_vault_token)
        return client_token_works_outside_vault(n, id, &t) ? end_ms : BEARER_ENDED;
    if (!credential_client_cert_is_still_trusted(n, &t.origin))
        return BEARER_ENDED;
    /* Record the auth revision, so that this stream ends if authentication is disabled later.
     * Streams that are opened directly with a password or session token behave the same way. */
    if (opening &&
        (t.origin.kind == BEARER_ORIGIN_SESSION || t.origin.kind == BEARER_ORIGIN_PASSWORD))
        call->caller.revision = auth_revision(n->machine.auth);
    bool idle = opening && t.origin.kind == BEARER_ORIGIN_SESSION &&
                !token_cache_find(&n->state.identity->logins.simple, id.data, loop_now_ms(n->loop));
    return idle ? BEARER_ENDED : end_ms;
}

/* Verifies a ticket and sets *user. Returns the time at which the ticket's stream must end. That is
 * 0 if the stream has no time limit, and BEARER_ENDED if the ticket is invalid.
 *
 * A stream normally outlives its ticket, and lasts as long as the credential that obtained the
 * ticket. If the stream ended when the ticket expired, the client would reconnect with that ticket
 * and be refused. OpenFeature's web provider would then stay STALE and, if it has a polling
 * interval, never open another stream.
 *
 * Some tickets do not identify their credential. Their streams do end when the ticket expires, so
 * that they cannot outlive the credential indefinitely. */
static int64_t verify_ticket(struct call *call, struct span ticket, struct span environment,
                             bool opening, struct span *user)
{
    struct node *n = call->node;
    const uint8_t *last = ticket.len ? memrchr(ticket.data, '.', ticket.len) : NULL;
    struct span text = span_of(ticket.data, last ? (size_t)(last - ticket.data) : 0);
    struct span rest = text, shown;
    uint8_t mac[MAC];
    int64_t end_s;
    bool good =
        last && decode(&n->turn, span_from(ticket, text.len + 1), &shown) && shown.len == MAC &&
        sign(n, environment, text, mac) && CRYPTO_memcmp(mac, shown.data, MAC) == 0 &&
        number_read(span_cut(&rest, '.'), &end_s) && decode(&n->turn, span_cut(&rest, '.'), user) &&
        user->len && user->len <= PRINCIPAL_MAX &&
        ((!opening && rest.len) || end_s > loop_wall_ms(n->loop) / 1000);
    if (!good)
        return BEARER_ENDED;
    return rest.len ? origin_expiry_ms(call, *user, rest, opening) : end_s * 1000;
}

static bool find_ticket(struct node *n, struct span query, struct span *ticket,
                        struct span *environment)
{
    bool found = false;
    *ticket = *environment = SPAN_NONE;
    return http_query(query, "access", &n->turn, ticket, &found) == ERR_OK && found &&
           http_query(query, "environment", &n->turn, environment, &found) == ERR_OK;
}

int64_t url_ticket_expiry_ms(struct call *call)
{
    struct span ticket, environment, user;
    if (!find_ticket(call->node, call->http.query, &ticket, &environment))
        return BEARER_ENDED;
    return verify_ticket(call, ticket, environment, false, &user);
}

bool url_ticket_authenticate(struct call *call, const struct http_request *head)
{
    struct span ticket, environment, user = SPAN_NONE;
    if (call->method || !span_is(head->path, EVENTS_PATH) ||
        !find_ticket(call->node, head->query, &ticket, &environment))
        return false;
    int64_t expiry_ms = verify_ticket(call, ticket, environment, true, &user);
    call->caller.ticket = !bearer_has_ended(expiry_ms, loop_wall_ms(call->node->loop));
    if (call->caller.ticket)
        call->caller.who = principal_new(&call->node->alloc, user);
    else if (credential_expired_since_sync(call->node, expiry_ms))
        call->caller.err = ERR_UNHEALTHY;
    else
        call->caller.err = ERR_AUTH_TOKEN;
    return call->caller.ticket;
}
