/* Suspends a call while a request is sent to the OIDC issuer. The request either exchanges an
 * authorization code or device code for tokens, or fetches claims that a bearer token lacks. */
#include "base/check.h"
#include "api/rest/access/access.h"
#include "base/format.h"
#include "node/identity/oidc_int.h"
#include "wire/json/json.h"

enum {
    /* Timeout of the userinfo request for a bearer token; short, because authentication can
     * continue without it. */
    INFO_MS = 2000,
    QUIET_MS = 60000, /* pause in userinfo requests after the endpoint failed to respond */
};

struct oidc_code {
    struct oidc_exchange x; /* must be first, because the exchange is cast to this struct */
    struct call *call;      /* NULL if the call has ended */
};

void oidc_abandon_code_exchange(struct oidc_code *c)
{
    c->call = NULL;
}

/* Starts a request to the issuer and suspends the call until it completes. Returns NULL if too many
 * are in progress. */
static struct oidc_code *begin_exchange(struct call *call, bool *grant_is_public,
                                        void (*done)(struct oidc_exchange *x))
{
    struct node *n = call->node;
    if (n->state.identity->oidc->n_codes >= OIDC_CODES_MAX) {
        n->metrics.oidc_codes_full++;
        return NULL;
    }
    struct oidc_code *c = mem_zero(&n->alloc, sizeof(*c));
    oidc_init_token_exchange(&c->x, n, grant_is_public, done);
    c->call = call;
    call->caller.code = c;
    call->caller.waits = true;
    n->state.identity->oidc->n_codes++;
    return c;
}

/* Detaches the exchange from its call and returns the call, or NULL if the call has ended. */
static struct call *detach_call(struct oidc_code *c)
{
    struct call *call = c->call;
    if (call)
        call->caller.code = NULL;
    return call;
}

static void code_free(struct oidc_code *c)
{
    struct node *n = c->x.node;
    CHECK(c->x.issuer->n_codes > 0);
    c->x.issuer->n_codes--;
    oidc_free_token_exchange(&c->x);
    mem_free(&n->alloc, c, sizeof(*c));
}

/* ---- logins ---- */

/* Authenticates the call with the token from the exchange, or fails the login if there is none. */
static void log_in(struct oidc_exchange *x)
{
    struct oidc_code *c = (struct oidc_code *)x;
    struct call *call = detach_call(c);
    struct span token = SPAN_NONE;
    if (call && c->x.fault != OIDC_FINE)
        oidc_refused(c->x.node, call, c->x.fault, c->x.why);
    if (call && c->x.fault == OIDC_FINE) {
        token = arena_copy(&call->arena, c->x.answer.token);
        call->caller.refresh = arena_copy(&call->arena, c->x.answer.refresh);
        call->caller.info = arena_copy(&call->arena, c->x.info);
        call->caller.public_grant = c->x.is_public;
        call->caller.client_epoch = c->x.client_epoch;
    }
    code_free(c);
    if (call)
        login_on_code_exchanged(call, token);
}

/* Marks the call as an OIDC login, and discards any identity that it had before. */
static void begin_login(struct call *call)
{
    struct caller *c = &call->caller;
    principal_unref(c->who);
    c->who = NULL;
    c->err = ERR_OK;
    c->by_login = true;
}

enum err oidc_start_code_exchange(struct call *call, const struct oidc_authorization *back)
{
    struct oidc *o = call->node->state.identity->oidc;
    struct oidc_code *c =
        begin_exchange(call, back->loopback ? &o->loopback_is_public : NULL, log_in);
    if (!c)
        return ERR_LOGINS_FULL;
    begin_login(call);
    call->caller.nonce = arena_copy(&call->arena, back->nonce);
    buf_text(&c->x.wanted, "grant_type=authorization_code");
    oidc_append_param(&c->x.wanted, "code", back->code);
    oidc_append_param(&c->x.wanted, "redirect_uri", back->url);
    oidc_append_param(&c->x.wanted, "code_verifier", back->verifier);
    oidc_send_token_request(&c->x);
    return ERR_OK;
}

bool oidc_await_discovery(struct call *call)
{
    call->caller.issuer = 0; /* The request may have carried a token of another issuer. */
    return oidc_wait_for_issuer_keys(call);
}

/* Makes the call wait for OIDC discovery. If `known` is set, the issuer endpoint that the call
 * needs is already discovered, and this returns false at once. Otherwise it suspends the call or
 * responds with an error, and returns true. */
static bool wait_for_discovery(struct call *call, bool known)
{
    const struct oidc *o = call->node->state.identity->oidc;
    if (known)
        return false;
    if (!o)
        oidc_send_login_error(call, ERR_NOT_FOUND, NULL);
    else if (!oidc_wait_for_issuer_keys(call))
        oidc_send_login_error(call, ERR_OIDC_AWAY, o->why);
    return true;
}

void oidc_handle_authorization_code_login(struct call *call)
{
    const struct oidc *o = call->node->state.identity->oidc;
    const struct access_request *a = call->rest->access;
    if (wait_for_discovery(call, o && o->discovery.token_url.len))
        return;
    struct oidc_authorization back = { a->code, a->verifier, a->nonce, a->back, true };
    enum err e = oidc_start_code_exchange(call, &back);
    if (e != ERR_OK)
        oidc_send_login_error(call, e, NULL);
}

/* ---- device flow (RFC 8628) ---- */

static void respond_json(struct call *call, int status, struct buf *b)
{
    struct http_answer a = { .status = status };
    http_answer_set_body(&a, status, "application/json", b, &call->arena);
    http_answer_add_header(&a, "cache-control", SPAN("no-store"));
    call->caller.waits = false;
    call->caller.ops->answer_http(call, &a);
}

static void on_device_code(struct oidc_exchange *x)
{
    struct oidc_code *c = (struct oidc_code *)x;
    struct call *call = detach_call(c);
    struct oidc_device d;
    struct buf b;
    struct jsonw w;
    if (call && x->fault == OIDC_FINE &&
        oidc_device_read(buf_all(&x->job.body), &call->arena, &d) != ERR_OK) {
        x->fault = OIDC_CODE;
        x->why = "the issuer's device authorization response is malformed";
    }
    if (call && x->fault != OIDC_FINE) {
        oidc_refused(x->node, call, x->fault, x->why);
        call->caller.waits = false;
        oidc_send_login_error(call, ERR_OIDC_LOGIN, call->caller.why);
    } else if (call) {
        buf_open(&b, call->arena.alloc);
        jsonw_open(&w, &b);
        jsonw_object(&w);
        jsonw_put_text(&w, "device_code", d.code);
        jsonw_put_text(&w, "user_code", d.user_code);
        jsonw_put_text(&w, "verification_uri", d.url);
        jsonw_put_text_if_set(&w, "verification_uri_complete", d.whole_url);
        jsonw_put_number(&w, "expires_in", d.expires_s);
        jsonw_put_number(&w, "interval", d.interval_s);
        jsonw_object_end(&w);
        respond_json(call, 200, &b);
    }
    code_free(c);
}

void oidc_start_device_login(struct call *call)
{
    struct oidc *o = call->node->state.identity->oidc;
    if (wait_for_discovery(call, o && o->discovery.issuer.len))
        return;
    if (!o->discovery.device_url.len) {
        oidc_send_login_error(call, ERR_NOT_FOUND,
                              "the issuer does not support device logins (RFC 8628)");
        return;
    }
    struct oidc_code *c = begin_exchange(call, &o->device_is_public, on_device_code);
    if (!c) {
        oidc_send_login_error(call, ERR_LOGINS_FULL, NULL);
        return;
    }
    begin_login(call);
    buf_text(&c->x.wanted, "scope=");
    percent_encode(o->scopes, "~", &c->x.wanted);
    oidc_send_device_code_request(&c->x);
}

static void on_poll_result(struct oidc_exchange *x)
{
    struct oidc_code *c = (struct oidc_code *)x;
    bool slower = span_is(x->code, "slow_down") || fetch_retry_policy(&x->job.fetch, 0).temporary;
    struct buf b;
    if (x->fault != OIDC_CODE || (!slower && !span_is(x->code, "authorization_pending"))) {
        log_in(x);
        return;
    }
    struct call *call = detach_call(c);
    if (call) {
        buf_open(&b, call->arena.alloc);
        buf_format(&b, "{\"pending\":true,\"slow_down\":%s}", slower ? "true" : "false");
        respond_json(call, 202, &b);
    }
    code_free(c);
}

void oidc_poll_device_login(struct call *call)
{
    struct oidc *o = call->node->state.identity->oidc;
    if (wait_for_discovery(call, o && o->discovery.token_url.len))
        return;
    struct oidc_code *c = begin_exchange(call, &o->device_is_public, on_poll_result);
    if (!c) {
        oidc_send_login_error(call, ERR_LOGINS_FULL, NULL);
        return;
    }
    begin_login(call);
    c->x.is_scheduled = true;
    buf_text(&c->x.wanted, "grant_type=urn%3Aietf%3Aparams%3Aoauth%3Agrant-type%3Adevice_code");
    oidc_append_param(&c->x.wanted, "device_code", call->rest->access->code);
    oidc_send_token_request(&c->x);
}

/* ---- bearer tokens that lack claims ---- */

/* Computes the cache key for remembering that the userinfo endpoint has rejected `token`, so that
 * it is not asked again. The key is the hash of "userinfo TOKEN" with one bit flipped.
 *
 * The same cache stores verified tokens under their hash. Without the flipped bit, a client could
 * send "userinfo TOKEN" as its token, and would find it cached as verified. */
static void no_userinfo_key(struct call *call, struct span token, uint8_t hash[TOKEN_HASH])
{
    login_hash_credential(call->node, ARENA_JOIN(&call->arena, SPAN("userinfo "), token), hash);
    hash[1] ^= 1;
}

static void on_userinfo(struct oidc_exchange *x)
{
    struct oidc_code *c = (struct oidc_code *)x;
    struct call *call = detach_call(c);
    struct node *n = x->node;
    uint8_t hash[TOKEN_HASH];
    int64_t now = loop_now_ms(n->loop);
    bool refused =
        x->job.fetch.status / 100 == 4 && !fetch_retry_policy(&x->job.fetch, 0).temporary;
    if (!x->info.len && !refused && x->client_epoch == x->issuer->client_epoch)
        x->issuer->quiet_ms = now + QUIET_MS;
    if (call && refused) {
        no_userinfo_key(call, call->caller.said, hash);
        int64_t left = login_token_expiry_ms(n, call->caller.said) - loop_wall_ms(n->loop);
        token_cache_add(&n->state.identity->logins.seen, hash, SPAN("-"), 0, now + left);
    }
    if (call)
        call->caller.info = arena_copy(&call->arena, x->info);
    code_free(c);
    if (call)
        login_retry_authentication(call);
}

bool oidc_request_userinfo(struct call *call, struct span token)
{
    struct node *n = call->node;
    struct oidc *o = n->state.identity->oidc;
    uint8_t hash[TOKEN_HASH];
    int64_t now = loop_now_ms(n->loop);
    if (call->caller.informed || call->caller.issuer || !o->discovery.info_url.len ||
        now < o->quiet_ms)
        return false;
    call->caller.informed = true;
    no_userinfo_key(call, token, hash);
    if (token_cache_find(&n->state.identity->logins.seen, hash, now))
        return false;
    struct oidc_code *c = begin_exchange(call, NULL, on_userinfo);
    if (!c)
        return false;
    if (!call->caller.said.len)
        call->caller.said = arena_copy(&call->arena, token);
    oidc_send_userinfo_request(&c->x, token, INFO_MS);
    return true;
}
