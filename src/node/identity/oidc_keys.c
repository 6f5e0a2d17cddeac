/* Fetches an issuer's discovery document and keys, and verifies token signatures with them.
 *
 * Keys are fetched at startup and every hour, and after an unknown key or a wrong signature. Until
 * that fetch, such a bearer token is refused, whereas an interactive login waits. A fetch needs
 * HTTPS except on loopback, and honours HTTPS_PROXY. A failed fetch ends no stream, even after the
 * cached keys have stopped authenticating new requests. */
#include <stdio.h>
#include "base/check.h"
#include "base/format.h"
#include "node/identity/oidc_int.h"

enum { ERROR_LOG_INTERVAL_MS = 60000, WITHDRAWN_KEYS_MAX = 16384 };

void oidc_init_http_request(struct oidc_job *j, const char *ca_file)
{
    *j = (struct oidc_job){ .err = ERR_OK };
    alloc_heap(&j->alloc);
    buf_open(&j->body, &j->alloc);
    buf_open(&j->url, &j->alloc);
    buf_open(&j->form, &j->alloc);
    buf_open(&j->head, &j->alloc);
    j->fetch = (struct fetch){ .ca_file = ca_file,
                               .timeout_ms = OIDC_FETCH_MS,
                               .retry_ms = FETCH_BRIEF_RETRY_MS,
                               .bytes_max = OIDC_BYTES_MAX,
                               .body = &j->body };
}

void oidc_free_http_request(struct oidc_job *j)
{
    buf_close_wiped(&j->body);
    buf_close_wiped(&j->url);
    buf_close_wiped(&j->form); /* contains the client secret */
    buf_close_wiped(&j->head);
}

void oidc_run_http_request(struct job *job)
{
    struct oidc_job *j = (struct oidc_job *)job;
    j->err = fetch_do(&j->fetch);
    if (j->err == ERR_OK && j->fetch.status != 200) {
        snprintf(j->fetch.why, FETCH_WHY_MAX, "HTTP status %d", j->fetch.status);
        j->err = ERR_IO;
    }
}

static void start_fetch(struct oidc *o, enum oidc_stage stage, struct span url, const char *more);

/* Logs a failure to fetch the issuer's keys. Fetches are retried every few seconds, so only the
 * first failure and then one per minute are logged as warnings. */
static void log_fetch_error(struct oidc *o, const char *error)
{
    struct node *n = o->node;
    bool should_log = !o->fault_ms || o->tried_ms - o->fault_ms >= ERROR_LOG_INTERVAL_MS;
    n->metrics.oidc_fetch_errors++;
    slog(should_log ? SLOG_WARN : SLOG_DEBUG, "cannot fetch the issuer's keys",
         "issuer=%s error=%s", slog_quote(o->is.issuer), slog_quote(error));
    if (should_log)
        o->fault_ms = o->tried_ms;
    /* Save the error message, so that it can be shown to users who try to log in. */
    if (error != o->why)
        snprintf(o->why, sizeof(o->why), "%s", error);
}

/* Ends a fetch and resumes all waiting calls, whether or not there are new keys. */
static void finish_fetch(struct oidc *o, const char *error)
{
    struct node *n = o->node;
    CHECK(o->stage != OIDC_IDLE);
    o->stage = OIDC_IDLE;
    o->tried_ms = loop_now_ms(n->loop);
    if (error)
        log_fetch_error(o, error);
    else
        o->fault_ms = 0, o->why[0] = 0;
    if (o->on_tried)
        o->on_tried(o->context);
    if (login_resume_waiting_calls(n))
        node_schedule_immediate_loop_iteration(n);
}

/* Google refuses the scope offline_access, and takes a parameter instead. It then returns a refresh
 * token only if the user is asked for consent. */
void oidc_adapt_scopes(struct oidc *o)
{
    struct oidc_discovery *d = &o->discovery;
    struct span rest = span_text(o->node->params.oidc_scopes);
    d->login_url = o->plain_login_url;
    o->scopes = d->is_google ? SPAN("") : rest;
    while (d->is_google && rest.len) {
        struct span scope = span_cut(&rest, ' ');
        if (span_is(scope, "offline_access"))
            d->login_url = ARENA_JOIN(&o->found, d->login_url,
                                      span_text(span_contains(d->login_url, SPAN("?")) ? "&" : "?"),
                                      SPAN("access_type=offline&prompt=consent"));
        else
            o->scopes =
                ARENA_JOIN(&o->found, o->scopes, span_text(o->scopes.len ? " " : ""), scope);
    }
}

static const char *parse_discovery(struct oidc *o)
{
    struct oidc_discovery d;
    struct span issuer = span_text(o->is.issuer);
    if (oidc_discovery_read(buf_all(&o->job.body), &o->node->turn, &d) != ERR_OK)
        return "its discovery document is not valid for OpenID Connect";
    bool tenants = memmem(d.issuer.data, d.issuer.len, "{tenantid}", 10) != NULL;
    /* The document must name the configured issuer (OpenID Connect Discovery 4.3). */
    if (!tenants && !span_equal(d.issuer, issuer)) {
        snprintf(o->why, sizeof(o->why),
                 "it identifies itself as the issuer %.*s: set %s to that value",
                 (int)(d.issuer.len < 300 ? d.issuer.len : 300), (const char *)d.issuer.data,
                 o->record.url.len ? "the URL" : "oidc-issuer");
        return o->why;
    }
    if (tenants && !o->is.tenants[0])
        return "it serves several tenants: list the allowed ones in oidc-tenants";
    if (!o->discovery.issuer.len) {
        o->in_head = d.secret_in_head;
        o->loopback_is_public = o->device_is_public = d.is_entra;
    }
    arena_reset(&o->found);
    struct span *const texts[] = { &d.issuer,   &d.keys_url,   &d.login_url, &d.token_url,
                                   &d.info_url, &d.logout_url, &d.device_url };
    for (size_t i = 0; i < sizeof(texts) / sizeof(texts[0]); i++)
        *texts[i] = arena_copy(&o->found, *texts[i]);
    o->discovery = d;
    o->plain_login_url = d.login_url;
    oidc_adapt_scopes(o);
    return NULL;
}

/* Returns a fingerprint of a signing key. It includes the key material and not just the key's ID,
 * because an issuer may replace a key but keep its ID. */
static uint64_t key_fingerprint(const struct oidc *o, const struct oidc_key *k, const char *alg)
{
    const struct span parts[] = {
        span_text(o->is.issuer), span_text(alg), k->id, k->issuer, k->first, k->second
    };
    uint8_t hash[TOKEN_HASH];
    uint64_t fingerprint = 0;
    struct buf b;
    buf_open(&b, &o->node->alloc);
    for (size_t i = 0; i < sizeof(parts) / sizeof(*parts); i++)
        buf_sized(&b, parts[i]);
    /* The removal of a registered issuer must not affect another one with the same keys. */
    if (o->record.url.len) {
        buf_sized(&b, o->record.name);
        buf_sized(&b, o->record.audience);
    }
    token_hash(buf_all(&b), hash);
    buf_close(&b);
    for (size_t i = 0; i < sizeof(fingerprint); i++)
        fingerprint = fingerprint << 8 | hash[i];
    return fingerprint | 1;
}

/* A key without an "alg" may be used with every algorithm of its key type. */
static void add_key(struct oidc *o, const struct oidc_key *k)
{
    struct key_numbers numbers = { k->type, k->curve, k->first, k->second };
    size_t before = o->keys.n;
    for (const char *const *m = key_methods(&numbers); *m; m++) {
        struct oidc_checker c = { .id = arena_copy(&o->ids, k->id),
                                  .issuer = arena_copy(&o->ids, k->issuer),
                                  .fingerprint = key_fingerprint(o, k, *m) };
        if ((!k->alg.len || span_is(k->alg, *m)) &&
            key_open_numbers(*m, &numbers, &c.key) == ERR_OK)
            VEC_PUSH(&o->keys, &o->node->alloc, c);
    }
    o->n_ids += o->keys.n > before;
}

bool oidc_signing_key_was_removed_by_issuer(const struct node *n, uint64_t fingerprint)
{
    return fingerprint && map_get(&n->state.identity->withdrawn_keys, fingerprint);
}

/* Installs a new key set. Tokens that were signed with a key that is not in the new set become
 * invalid, even for streams that are already open. */
static void replace_keys(struct oidc *o, const struct oidc_key *keys, size_t n)
{
    struct logins *l = &o->node->state.identity->logins;
    struct map *withdrawn = &o->node->state.identity->withdrawn_keys;
    size_t n_old = o->keys.n;
    uint64_t *old = ARENA_ARRAY(&o->node->turn, uint64_t, n_old + 1);
    bool some_withdrawn = false;
    /* Clear the table of withdrawn signing keys if it is full. Do not clear it while a recheck of
     * open streams is pending (`look`). The recheck needs the table to end the streams whose tokens
     * were signed with those keys. */
    if (withdrawn->n >= WITHDRAWN_KEYS_MAX && !l->look) {
        map_close(withdrawn);
        map_open(withdrawn, &o->node->alloc);
    }
    for (size_t i = 0; i < n_old; i++) {
        old[i] = o->keys.items[i].fingerprint;
        map_set(withdrawn, old[i], o);
    }
    oidc_discard_keys(o);
    arena_reset(&o->ids);
    for (size_t i = 0; i < n; i++)
        add_key(o, &keys[i]);
    for (size_t i = 0; i < o->keys.n; i++)
        map_remove(withdrawn, o->keys.items[i].fingerprint);
    for (size_t i = 0; i < n_old; i++)
        some_withdrawn |= oidc_signing_key_was_removed_by_issuer(o->node, old[i]);
    if (!some_withdrawn)
        return;
    token_cache_clear(&l->seen);
    l->generation++;
    l->look = true;
}

void oidc_withdraw_keys(struct oidc *o)
{
    replace_keys(o, NULL, 0);
}

bool oidc_has_current_keys(const struct oidc *o)
{
    return o->keys.n &&
           (o->record.keys.len || loop_now_ms(o->node->loop) - o->keys_ms <= OIDC_KEYS_LAST_MS);
}

enum err oidc_explain_missing_keys(struct call *call)
{
    const struct oidc *o = oidc_get_caller_issuer(call);
    call->caller.why = arena_format(&call->arena, "cannot get the keys of the issuer %s: %s",
                                    o->is.issuer, o->why[0] ? o->why : "it has not responded yet");
    return ERR_OIDC_AWAY;
}

static const char *parse_keys(struct oidc *o, struct span text)
{
    struct oidc_key *keys;
    size_t n;
    if (oidc_keys_read(text, &o->node->turn, &keys, &n) != ERR_OK)
        return "its key set is malformed, or has more than 64 keys";
    replace_keys(o, keys, n);
    o->keys_ms = loop_now_ms(o->node->loop);
    o->node->metrics.oidc_fetches++;
    return o->keys.n ? NULL : "its key set has no usable key";
}

/* A default Kubernetes cluster shows its keys only to service accounts. */
static const char *explain_failure(struct oidc *o)
{
    const struct fetch *f = &o->job.fetch;
    if (f->outcome != FETCH_ANSWERED || (f->status != 401 && f->status != 403))
        return f->why;
    snprintf(o->why, sizeof(o->why),
             "it refuses %s for its keys (HTTP status %d); root can register it with confman "
             "issuer add, and give %s token with --keys-token-file, or the keys with --keys-file",
             o->record.token.len ? "the token that is sent" : "anonymous requests", f->status,
             o->record.token.len ? "another" : "a");
    return o->why;
}

static void on_fetched(struct job *job)
{
    struct oidc *o = (struct oidc *)((char *)job - offsetof(struct oidc, job));
    if (o->outdated) {
        o->stage = OIDC_IDLE;
        oidc_restart_fetching(o);
        return;
    }
    const char *error = o->job.err != ERR_OK ? explain_failure(o) : NULL;
    if (!error && o->stage == OIDC_DISCOVERY) {
        error = parse_discovery(o);
        if (!error) {
            start_fetch(o, OIDC_KEYS, o->discovery.keys_url, "");
            return;
        }
    } else if (!error) {
        error = parse_keys(o, buf_all(&o->job.body));
    }
    finish_fetch(o, error);
}

/* The job gets copies, because the record can change while the job runs. */
static void add_token_and_ca(struct oidc_job *j, const struct issuer *record)
{
    buf_reset(&j->head);
    buf_text(&j->head, "Authorization: Bearer ");
    buf_span(&j->head, record->token);
    buf_u8(&j->head, 0);
    j->fetch.headers[0] = (const char *)j->head.data;
    j->fetch.n_headers = record->token.len > 0;
    buf_reset(&j->form);
    buf_span(&j->form, record->ca);
    j->fetch.ca_text = buf_all(&j->form);
}

static void start_fetch(struct oidc *o, enum oidc_stage stage, struct span url, const char *more)
{
    /* Every fetch reuses o->job, so the previous fetch must have finished. */
    CHECK(thread_count_jobs(o->key_worker) == 0);
    o->stage = stage;
    buf_reset(&o->job.url);
    buf_span(&o->job.url, url);
    while (more[0] && o->job.url.len && o->job.url.data[o->job.url.len - 1] == '/')
        o->job.url.len--;
    buf_text(&o->job.url, more);
    buf_u8(&o->job.url, 0);
    o->job.fetch.url = (const char *)o->job.url.data;
    o->job.fetch.stop = &o->ending;
    add_token_and_ca(&o->job, &o->record);
    o->job.job = (struct job){ .run = oidc_run_http_request, .done = on_fetched };
    thread_submit(o->key_worker, &o->job.job);
}

/* Starts fetching the discovery document and keys, if the rate limit allows. */
static void refresh_keys(struct oidc *o)
{
    struct node *n = o->node;
    int64_t now = loop_now_ms(n->loop);
    o->due = o->due && !n->state.stopping;
    if (o->stage != OIDC_IDLE || n->state.stopping || !o->is.issuer[0] || o->record.keys.len ||
        (o->tried_ms && now - o->tried_ms < n->params.oidc_fetch_gap_ms))
        return;
    o->tried_ms = now;
    o->due = false;
    if (o->record.keys_url.len)
        start_fetch(o, OIDC_KEYS, o->record.keys_url, "");
    else
        start_fetch(o, OIDC_DISCOVERY, span_text(o->is.issuer),
                    "/.well-known/openid-configuration");
}

void oidc_restart_fetching(struct oidc *o)
{
    o->outdated = o->stage != OIDC_IDLE;
    o->tried_ms = 0;
    const char *error = o->record.keys.len ? parse_keys(o, o->record.keys) : NULL;
    if (error)
        oidc_withdraw_keys(o);
    snprintf(o->why, sizeof(o->why), "%s", error ? error : "");
    refresh_keys(o);
}

void oidc_refresh_keys_if_due(struct oidc *o)
{
    int64_t age = o->keys_ms ? loop_now_ms(o->node->loop) - o->keys_ms : INT64_MAX;
    if (age > OIDC_KEYS_AGE_MS || o->due || !o->keys.n)
        refresh_keys(o);
}

bool oidc_is_fetching_keys(const struct call *call)
{
    const struct oidc *o = oidc_get_caller_issuer(call);
    return o && (o->stage != OIDC_IDLE || o->due);
}

void oidc_discard_keys(struct oidc *o)
{
    for (size_t i = 0; i < o->keys.n; i++)
        key_close(o->keys.items[i].key);
    o->keys.n = 0;
    o->n_ids = 0;
}

/* Makes the call wait for keys. Returns false if too many calls are waiting. */
static bool wait_for_keys(struct call *call)
{
    struct node *n = call->node;
    struct caller *c = &call->caller;
    if (oidc_get_caller_issuer(call)->waiting >= OIDC_WAIT_MAX) {
        n->metrics.oidc_waits_full++;
        return false;
    }
    CHECK(!c->for_keys);
    oidc_get_caller_issuer(call)->waiting++;
    c->waits = c->for_keys = c->has_waited = true;
    /* Wait without a deadline, because the request to the issuer has its own timeout. */
    c->until_ms = INT64_MAX;
    VEC_PUSH(&n->state.identity->logins.waiting, &n->alloc, call);
    return true;
}

bool oidc_wait_for_issuer_keys(struct call *call)
{
    struct node *n = call->node;
    if (call->caller.has_waited)
        return false;
    refresh_keys(oidc_get_caller_issuer(call));
    /* Fetches of the issuer's keys are rate-limited. If none may start now, a login schedules one
     * and waits for it instead of failing. */
    if (!oidc_is_fetching_keys(call) && call->caller.by_login && !n->state.stopping)
        oidc_get_caller_issuer(call)->due = true;
    return oidc_is_fetching_keys(call) && wait_for_keys(call);
}

void oidc_stop_waiting_for_keys(struct call *call)
{
    struct caller *c = &call->caller;
    if (c->for_keys)
        oidc_get_caller_issuer(call)->waiting--;
    c->for_keys = false;
}

/* ---- signatures ---- */

enum { TRIES_MAX = 8 }; /* candidate keys tried for one token */

/* True if the key may have signed the token. If the token has a "kid", the key must have that ID.
 * Otherwise the key must have no ID, or be the issuer's only key (OpenID Connect Core 10.1). */
static bool is_candidate(const struct oidc *o, const struct oidc_checker *c,
                         const struct jwt_parts *t)
{
    return t->kid.len ? span_equal(c->id, t->kid) : !c->id.len || o->n_ids == 1;
}

static const struct oidc_checker *find_signer(const struct oidc *o, const struct jwt_parts *t,
                                              bool *tried)
{
    int tries = 0;
    for (size_t i = 0; i < o->keys.n && tries < TRIES_MAX; i++) {
        const struct oidc_checker *c = &o->keys.items[i];
        if (!is_candidate(o, c, t) || !span_is(t->alg, key_method(c->key)))
            continue;
        tries++;
        if (key_verify(c->key, t->content, t->signature))
            return c;
    }
    *tried = tries > 0;
    return NULL;
}

/* Verifies the token's signature. On failure, sets *again if fetching the issuer's keys again might
 * help. It might help even if the token's key ID is known and only the signature is wrong, because
 * an issuer may replace a key but keep its ID. */
static enum oidc_fault verify_signature(struct oidc *o, struct caller *caller, struct span token,
                                        struct jwt_parts *parts, struct span *signer, bool *again,
                                        const char **why)
{
    bool tried = false, usable = oidc_has_current_keys(o) || (caller && caller->was_authenticated);
    *again = false;
    *why = "it cannot be read, or is longer than 16384 bytes";
    if (jwt_split(token, &o->node->turn, parts) != ERR_OK)
        return OIDC_FORM;
    const struct oidc_checker *c = usable ? find_signer(o, parts, &tried) : NULL;
    *signer = c ? c->issuer : SPAN_NONE;
    if (c && caller)
        caller->signing_key = c->fingerprint;
    if (c)
        return OIDC_FINE;
    *again = !span_is(parts->alg, "none") && !span_starts(parts->alg, SPAN("HS"));
    *why = tried ? "its signature is wrong"
           : parts->kid.len
               ? "its key is not among the issuer's keys, or uses another algorithm"
               : "it has no key ID, and the issuer has several keys or uses another algorithm";
    return OIDC_SIGNATURE;
}

enum oidc_fault oidc_verify_signature(struct oidc *o, struct span token, struct jwt_parts *parts,
                                      struct span *signer, bool *again, const char **why)
{
    return verify_signature(o, NULL, token, parts, signer, again, why);
}

enum oidc_fault oidc_verify_caller_signature(struct call *call, struct span token,
                                             struct jwt_parts *parts, struct span *signer,
                                             bool *again, const char **why)
{
    return verify_signature(oidc_get_caller_issuer(call), &call->caller, token, parts, signer,
                            again, why);
}
