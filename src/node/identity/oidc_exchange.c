/* Sends the requests to the OIDC issuer for one login. The first goes to the token endpoint, with
 * the client secret in the header or form (RFC 6749 2.3.1). If the token lacks claims, a second
 * goes to the userinfo endpoint (OpenID Connect Core 5.3, 5.4).
 *
 * Most issuers want the secret with every grant. Entra ID treats a command-line login and its
 * renewals as those of a public client, and refuses the secret there. */
#include "base/format.h"
#include "base/text.h"
#include "node/identity/oidc_int.h"
#include "node/identity/people/people.h"

void oidc_append_param(struct buf *out, const char *name, struct span value)
{
    buf_format(out, "&%s=", name);
    percent_encode(value, "~", out);
}

void oidc_init_token_exchange(struct oidc_exchange *x, struct node *n, bool *grant_is_public,
                              void (*done)(struct oidc_exchange *x))
{
    *x = (struct oidc_exchange){ .node = n, .done = done, .grant_is_public = grant_is_public };
    x->is_public = grant_is_public && *grant_is_public;
    x->issuer = n->state.identity->oidc;
    x->client_epoch = x->issuer->client_epoch;
    x->in_head = x->issuer->in_head;
    arena_open(&x->arena, &n->alloc);
    buf_open(&x->wanted, &n->alloc);
    oidc_init_http_request(&x->job, n->params.oidc_ca_file);
}

void oidc_free_token_exchange(struct oidc_exchange *x)
{
    oidc_free_http_request(&x->job);
    buf_close_wiped(&x->wanted);
    arena_close(&x->arena);
}

/* ---- sending requests ---- */

static void submit(struct oidc_exchange *x, struct span url, void (*done)(struct job *job))
{
    struct oidc *o = x->issuer;
    struct oidc_job *j = &x->job;
    buf_span(&j->url, url);
    buf_u8(&j->url, 0);
    buf_u8(&j->head, 0);
    j->fetch.url = (const char *)j->url.data;
    j->fetch.stop = &o->ending;
    if (j->head.len > 1)
        j->fetch.headers[j->fetch.n_headers++] = (const char *)j->head.data;
    j->job = (struct job){ .run = oidc_run_http_request, .done = done };
    thread_submit(o->token_workers, &j->job);
}

/* Writes an HTTP Basic header. The client ID and secret are URL-encoded first. */
static void write_basic_header(const struct oidc *o, struct span client, struct buf *out)
{
    struct buf plain;
    buf_open(&plain, &o->node->alloc);
    percent_encode(client, "~", &plain);
    buf_u8(&plain, ':');
    percent_encode(buf_all(&o->secret), "~", &plain);
    buf_text(out, "Authorization: Basic ");
    base64_encode(buf_all(&plain), false, out);
    buf_close_wiped(&plain);
}

static void post_as_client(struct oidc_exchange *x, struct span url, void (*done)(struct job *job))
{
    struct node *n = x->node;
    const struct oidc *o = x->issuer;
    struct span client = span_text(n->params.oidc_client_id);
    struct oidc_job *j = &x->job;
    oidc_free_http_request(j);
    oidc_init_http_request(j, n->params.oidc_ca_file);
    buf_span(&j->form, buf_all(&x->wanted));
    bool has_secret = o->secret.len && !x->is_public;
    if (has_secret && x->in_head) {
        write_basic_header(o, client, &j->head);
    } else {
        oidc_append_param(&j->form, "client_id", client);
        if (has_secret)
            oidc_append_param(&j->form, "client_secret", buf_all(&o->secret));
    }
    buf_u8(&j->form, 0);
    j->fetch.form = (const char *)j->form.data;
    if (x->is_scheduled)
        j->fetch.retry_ms = 0;
    submit(x, url, done);
}

/* ---- errors ---- */

static void fail(struct oidc_exchange *x, const char *what)
{
    const struct oidc_job *j = &x->job;
    struct span description = SPAN_NONE;
    bool answered = j->fetch.status >= 300;
    x->code = answered ? oidc_error_read(buf_all(&j->body), &x->arena, &description) : SPAN_NONE;
    bool client = span_is(x->code, "invalid_client") || span_is(x->code, "unauthorized_client");
    x->fault = client ? OIDC_CLIENT : OIDC_CODE;
    if (client)
        what = "the issuer rejected oidc-client-id or its secret";
    if (!description.len)
        description = span_text(j->fetch.why);
    x->why = arena_format(&x->arena, "%s: %.*s", what, SPAN_ARG(description));
}

/* Ends the exchange, and returns true, if its response is from an issuer or for a client that the
 * settings no longer name. */
static bool end_if_outdated(struct oidc_exchange *x)
{
    if (x->client_epoch == x->issuer->client_epoch)
        return false;
    x->fault = OIDC_CLIENT;
    x->why = "the settings of single sign-on have changed; log in again";
    x->done(x);
    return true;
}

/* Chooses another way to authenticate the client, after the issuer has refused one. Returns false
 * if none is left. The issuer expects the way that was registered for this client, which may differ
 * from what its discovery document advertises. */
static bool choose_other_method(struct oidc_exchange *x)
{
    /* This is Entra ID's error code for a public client that has sent a secret. */
    bool unwanted =
        x->grant_is_public && span_contains(buf_all(&x->job.body), SPAN("AADSTS700025"));
    if (x->is_public || unwanted) {
        if (x->switched_public)
            return false;
        x->is_public = !x->is_public;
        return x->switched_public = true;
    }
    if (x->switched_head)
        return false;
    x->in_head = !x->in_head;
    return x->switched_head = true;
}

/* If the issuer has refused the client, repeats the request in another way and returns true. A way
 * that the issuer accepts is used first from then on. That holds even if the issuer refuses the
 * grant, because the first attempt may have used up the code. */
static bool retry_other_method(struct oidc_exchange *x, struct span url,
                               void (*done)(struct job *job))
{
    struct oidc *o = x->issuer;
    bool failed = x->job.err != ERR_OK;
    if (failed && (x->job.fetch.status == 401 || span_is(x->code, "invalid_client"))) {
        if (!o->secret.len || o->ending || !choose_other_method(x))
            return false;
        post_as_client(x, url, done);
        return true;
    }
    if (!failed && x->switched_head)
        o->in_head = x->in_head;
    if (x->switched_public && (!failed || x->code.len))
        *x->grant_is_public = x->is_public;
    return false;
}

/* ---- userinfo ---- */

static void on_userinfo(struct job *job)
{
    struct oidc_exchange *x = (struct oidc_exchange *)job;
    if (end_if_outdated(x))
        return;
    if (x->job.err == ERR_OK)
        x->info = arena_copy(&x->arena, buf_all(&x->job.body));
    else
        slog(SLOG_DEBUG, "the issuer's userinfo request failed", "error=%s",
             slog_quote(x->job.fetch.why));
    x->done(x);
}

void oidc_send_userinfo_request(struct oidc_exchange *x, struct span access, int64_t timeout_ms)
{
    struct oidc_job *j = &x->job;
    oidc_free_http_request(j);
    oidc_init_http_request(j, x->node->params.oidc_ca_file);
    j->fetch.timeout_ms = timeout_ms;
    buf_text(&j->head, "Authorization: Bearer ");
    buf_span(&j->head, access);
    submit(x, x->issuer->discovery.info_url, on_userinfo);
}

/* True if the issuer's userinfo endpoint must be queried for claims that the token lacks. The token
 * has not been verified at this point. */
static bool lacks_claims(const struct oidc_exchange *x)
{
    struct node *n = x->node;
    const struct oidc *o = x->issuer;
    struct jwt_parts parts;
    struct oidc_claims c;
    if (jwt_split(x->answer.token, &n->turn, &parts) != ERR_OK ||
        oidc_parse_claims(parts.claims, SPAN_NONE, span_text(n->params.oidc_user_claim), o->rules,
                          o->n_rules, &n->turn, &c) != ERR_OK)
        return false;
    oidc_match_requirements(parts.claims, SPAN_NONE, span_text(o->is.require), &c);
    oidc_read_groups(o, parts.claims, SPAN_NONE, &n->turn, &c);
    return c.lacks;
}

/* ---- tokens ---- */

static void on_token_response(struct job *job)
{
    struct oidc_exchange *x = (struct oidc_exchange *)job;
    const struct oidc *o = x->issuer;
    const struct oidc_discovery *d = &o->discovery;
    if (end_if_outdated(x))
        return;
    if (x->job.err != ERR_OK)
        fail(x, "the issuer returned no token");
    if (retry_other_method(x, d->token_url, on_token_response))
        return;
    if (x->job.err == ERR_OK) {
        x->fault = OIDC_FINE;
        if (oidc_answer_read(buf_all(&x->job.body), &x->arena, &x->answer) != ERR_OK) {
            x->fault = OIDC_CODE;
            x->why = "the issuer returned no id_token: oidc-scopes must include openid";
        }
    }
    bool more = x->fault == OIDC_FINE && d->info_url.len && x->answer.access.len && !o->ending;
    if (more && lacks_claims(x))
        oidc_send_userinfo_request(x, x->answer.access, OIDC_FETCH_MS);
    else
        x->done(x);
}

void oidc_send_token_request(struct oidc_exchange *x)
{
    post_as_client(x, x->issuer->discovery.token_url, on_token_response);
}

static void on_device_response(struct job *job)
{
    struct oidc_exchange *x = (struct oidc_exchange *)job;
    if (end_if_outdated(x))
        return;
    if (x->job.err != ERR_OK)
        fail(x, "the issuer did not start a device login");
    if (retry_other_method(x, x->issuer->discovery.device_url, on_device_response))
        return;
    if (x->job.err == ERR_OK)
        x->fault = OIDC_FINE;
    x->done(x);
}

void oidc_send_device_code_request(struct oidc_exchange *x)
{
    post_as_client(x, x->issuer->discovery.device_url, on_device_response);
}
