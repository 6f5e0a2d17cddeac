/* The JWT auth method. Each mount trusts one issuer, configured by public keys, a JWKS URL or a
 * discovery document.
 *
 * Each member caches the key set. It refetches the set when it is an hour old or a signature fails
 * to verify, but at most once per REFETCH_MS. While the issuer is down, the cached keys stay
 * valid. */
#include "node/vault/jwt.h"
#include "base/number.h"
#include "base/text.h"
#include "io/key/key.h"
#include "wire/oidc/oidc.h"

enum {
    FETCH_MS = 5000,
    FETCH_BYTES_MAX = 256 << 10,
    REFETCH_MS = 1000,
    KEY_SET_MS = 3600 * 1000,
    KEY_SETS_MAX = 256,
    CLAIM_MAX = 512,
};

#define ALGORITHMS "RS256,RS384,RS512,PS256,PS384,PS512,ES256,ES384,ES512,EdDSA"

/* ---- on worker threads ---- */

static void run_fetch(void *arguments, struct buf *out)
{
    struct vault_fetch *f = arguments;
    struct fetch request = f->request;
    char header[JWT_BYTES_MAX] = "Authorization: Bearer ";
    FILE *file = f->token_file ? fopen(f->token_file, "re") : NULL;
    size_t len = strlen(header);
    if (file && fgets(header + len, (int)(sizeof(header) - len), file)) {
        header[strcspn(header, "\r\n")] = 0;
        request.headers[0] = header;
    }
    if (file)
        fclose(file);
    request.body = out;
    f->err = fetch_do(&request);
    f->request.status = request.status;
    memcpy(f->request.why, request.why, sizeof(request.why));
    cipher_wipe(header, sizeof(header));
}

bool vault_start_http_fetch(struct vault_work *w, struct vault_fetch *f, const char *url,
                            const char *ca_pem)
{
    f->request.url = VAULT_TEXT(w, "%s", url);
    f->request.ca_text = arena_copy(w->arena, span_text(ca_pem));
    f->request.timeout_ms = FETCH_MS;
    f->request.retry_ms = FETCH_BRIEF_RETRY_MS;
    f->request.idempotent = true; /* the only POST is a TokenReview */
    f->request.bytes_max = FETCH_BYTES_MAX;
    f->request.stop = &vault_state(w->node)->stop;
    return vault_run_on_worker(w, VAULT_LANE_NETWORK, run_fetch, f);
}

static enum err open_key(const struct vault_signature *s, size_t i, const char *alg,
                         struct key **out)
{
    if (i < s->n_pems)
        return key_open_pem(alg, s->pems[i], out);
    const struct oidc_key *k = &s->keys[i - s->n_pems];
    if ((s->parts.kid.len && !span_equal(k->id, s->parts.kid)) ||
        (k->alg.len && !span_is(k->alg, alg)))
        return ERR_NOT_FOUND;
    return key_open_numbers(alg, &(struct key_numbers){ k->type, k->curve, k->first, k->second },
                            out);
}

static void run_check(void *arguments, struct buf *out)
{
    struct vault_signature *s = arguments;
    struct key *key;
    buf_span(out, s->parts.alg);
    buf_u8(out, 0);
    for (size_t i = 0; i < s->n_pems + s->n_keys && !s->valid; i++) {
        if (open_key(s, i, (const char *)out->data, &key) != ERR_OK)
            continue;
        s->valid = key_verify(key, s->parts.content, s->parts.signature);
        key_close(key);
    }
    s->checked = true;
}

bool vault_jwt_verify_signature(struct vault_work *w, struct vault_signature *s, json_t *pems,
                                const char *key_set)
{
    if (s->checked)
        return true;
    s->n_pems = json_array_size(pems);
    s->pems = ARENA_ARRAY(w->arena, struct span, s->n_pems + 1);
    for (size_t i = 0; i < s->n_pems; i++)
        s->pems[i] = arena_copy(w->arena, span_text(vault_get_string_from_array(pems, i)));
    if (oidc_keys_read(span_text(key_set), w->arena, &s->keys, &s->n_keys) != ERR_OK)
        s->n_keys = 0;
    return vault_run_on_worker(w, VAULT_LANE_CRYPTO, run_check, s);
}

/* ---- the issuer's keys ---- */

struct jwt_progress {
    enum { IDLE, DISCOVERING, FETCHING, FETCHED } stage;
    struct vault_fetch fetch;
    struct vault_signature signature;
    const char *issuer, *problem;
};

/* Returns this member's cache entry for the issuer, with the fields "keys", "issuer", "fetched_ms"
 * and "tried_ms". */
static json_t *issuer_cache(struct vault_work *w, json_t *config)
{
    json_t *all = vault_state(w->node)->key_sets;
    const char *name = vault_sha256_hex(w, (const char *)vault_encode_json(w, config).data);
    if (!vault_has_field(all, name) && json_object_size(all) >= KEY_SETS_MAX)
        json_object_clear(all);
    if (!vault_has_field(all, name))
        json_object_set_new(all, name, json_object());
    return json_object_get(all, name);
}

struct span vault_strip_trailing_slash(const char *url)
{
    return span_of(url, strlen(url) - (url[0] && url[strlen(url) - 1] == '/'));
}

static const char *cache_key_set(struct vault_work *w, const struct jwt_progress *p, json_t *known)
{
    struct oidc_key *keys;
    size_t n;
    if (oidc_keys_read(w->job_result, w->arena, &keys, &n) != ERR_OK)
        return "the response is not a JSON Web Key Set";
    json_object_set_new(known, "keys", vault_json_string_from_span(w->job_result));
    vault_set_string(known, "issuer", p->issuer ? p->issuer : "");
    vault_set_number(known, "fetched_ms", loop_now_ms(w->node->loop));
    return NULL;
}

/* Advances the fetch of the key set. Returns true when it has finished; p->problem is set if it
 * failed. */
static bool fetch_keys(struct vault_work *w, struct jwt_progress *p, json_t *config)
{
    struct span base = vault_strip_trailing_slash(jsonr_get_string(config, "oidc_discovery_url"));
    const char *ca = jsonr_get_string(config, base.len ? "oidc_discovery_ca_pem" : "jwks_ca_pem");
    json_t *known = issuer_cache(w, config);
    struct oidc_discovery d;
    if (p->stage == FETCHED)
        return true;
    if (p->stage == IDLE) {
        p->stage = base.len ? DISCOVERING : FETCHING;
        return vault_start_http_fetch(
            w, &p->fetch,
            base.len
                ? VAULT_TEXT(w, "%s/.well-known/openid-configuration", arena_text(w->arena, base))
                : jsonr_get_string(config, "jwks_url"),
            ca);
    }
    if (p->fetch.err != ERR_OK || p->fetch.request.status != 200) {
        p->problem = vault_log_auth_provider_http_error(w, &p->fetch);
    } else if (p->stage == FETCHING) {
        p->problem = cache_key_set(w, p, known);
    } else if (oidc_discovery_read(w->job_result, w->arena, &d) != ERR_OK ||
               !span_equal(vault_strip_trailing_slash(p->issuer = arena_text(w->arena, d.issuer)),
                           base)) {
        p->problem = "the discovery document does not name this URL as its issuer";
    } else {
        p->stage = FETCHING;
        return vault_start_http_fetch(w, &p->fetch, arena_text(w->arena, d.keys_url), ca);
    }
    vault_set_number(known, "tried_ms", loop_now_ms(w->node->loop));
    p->stage = FETCHED;
    return true;
}

const char *vault_log_auth_provider_http_error(struct vault_work *w, const struct vault_fetch *f)
{
    const char *why = f->err == ERR_OK            ? VAULT_TEXT(w, "status %d", f->request.status)
                      : f->err == ERR_BAD_REQUEST ? "the URL must be https, or http to this machine"
                      : f->request.why[0]         ? f->request.why
                                                  : err_text(f->err);
    slog(SLOG_WARN, "the server of an auth method did not answer as expected", "url=%s error=%s",
         slog_quote(f->request.url), slog_quote(why));
    return why;
}

static bool check_signature(struct vault_work *w, struct jwt_progress *p, json_t *config)
{
    json_t *pems = json_object_get(config, "jwt_validation_pubkeys"),
           *known = issuer_cache(w, config);
    int64_t now_ms = loop_now_ms(w->node->loop);
    bool wanted = !vault_has_field(known, "keys") ||
                  now_ms - jsonr_get_integer(known, "fetched_ms") > KEY_SET_MS ||
                  (p->signature.checked && !p->signature.valid);
    bool may =
        !json_array_size(pems) && (!vault_has_field(known, "tried_ms") ||
                                   now_ms - jsonr_get_integer(known, "tried_ms") >= REFETCH_MS);
    if (p->stage == IDLE ? wanted && may : p->stage != FETCHED) {
        p->signature.checked = p->signature.valid = false;
        if (!fetch_keys(w, p, config))
            return false;
    }
    if (!json_array_size(pems) && !vault_has_field(known, "keys"))
        return VAULT_FAIL(w, 503, "the issuer's keys cannot be fetched: see the server's log");
    return vault_jwt_verify_signature(w, &p->signature, pems, jsonr_get_string(known, "keys"));
}

/* ---- configuration ---- */

bool vault_jwt_validate_pem_keys(struct vault_work *w, json_t *pems)
{
    static const char *const kinds[] = { "RS256", "ES256", "ES384", "ES512", "EdDSA", NULL };
    for (size_t i = 0; i < json_array_size(pems); i++) {
        const char *const *alg = kinds;
        struct key *key = NULL;
        if (i == OIDC_KEYS_MAX)
            return VAULT_BAD(w, "at most %d public keys are allowed", OIDC_KEYS_MAX);
        while (*alg &&
               key_open_pem(*alg, span_text(vault_get_string_from_array(pems, i)), &key) != ERR_OK)
            alg++;
        if (!*alg)
            return VAULT_BAD(w,
                             "error parsing public key %zu: expected RSA (2048 bits or more), "
                             "ECDSA or Ed25519, in PEM",
                             i + 1);
        key_close(key);
    }
    return true;
}

bool vault_handle_jwt_config_request(struct vault_work *w)
{
    struct jwt_progress *p = w->state =
        w->state ? w->state : ARENA_NEW(w->arena, struct jwt_progress);
    const char *key = vault_build_record_key(w, "config", "");
    const char *shown = VAULT_TEXT(w, "%s " VAULT_JWT_CONFIG_UNSET, w->route->fields);
    json_t *pems = json_object_get(w->in, "jwt_validation_pubkeys"),
           *stored = vault_read_record(w, key);
    json_t *algs = json_object_get(w->in, "jwt_supported_algs");
    int urls = !vault_field_equals(w->in, "jwks_url", "") +
               !vault_field_equals(w->in, "oidc_discovery_url", "");
    if (w->request.method == VAULT_GET)
        return stored ? vault_respond_data(w, vault_copy_record_fields_with_defaults(shown, stored))
                      : vault_fail_not_found(w);
    if (urls + (json_array_size(pems) > 0) != 1)
        return VAULT_BAD(w, "exactly one of 'jwt_validation_pubkeys', 'jwks_url' or "
                            "'oidc_discovery_url' must be set");
    for (size_t i = 0; i < json_array_size(algs); i++)
        if (!vault_list_contains(vault_split_commas(w, SPAN(ALGORITHMS)),
                                 vault_get_string_from_array(algs, i)))
            return VAULT_BAD(w, "jwt_supported_algs must be a subset of " ALGORITHMS);
    if (!vault_jwt_validate_pem_keys(w, pems) || (urls && !fetch_keys(w, p, w->in)))
        return false;
    return p->problem ? VAULT_BAD(w, "error fetching the issuer's keys: %s", p->problem)
                      : vault_save_record(w, key, w->in);
}

bool vault_handle_jwt_role_request(struct vault_work *w)
{
    json_t *role = vault_handle_record_crud(
               w, VAULT_TEXT(w, "%s " VAULT_JWT_ROLE_UNSET, w->route->fields)),
           *target;
    const char *claim;
    if (!role)
        return false;
    vault_set_string(role, "name", w->names.name);
    /* As in Vault, new bound_claims are glob patterns only if the same request sets
     * bound_claims_type. */
    if (vault_has_field(w->in, "bound_claims") && !vault_has_field(w->in, "bound_claims_type"))
        json_object_del(role, "bound_claims_type");
    if (vault_field_equals(role, "user_claim", ""))
        return VAULT_BAD(w, "a user claim must be defined on the role");
    if (vault_is_empty_value(vault_autorelease(
            w, vault_copy_record_fields_with_defaults(
                   "bound_audiences:l bound_subject:s bound_claims:o token_bound_cidrs:c", role))))
        return VAULT_BAD(w,
                         "must have at least one bound constraint when creating/updating a role");
    json_object_foreach(json_object_get(role, "claim_mappings"), claim, target)
    {
        if (strcmp(json_string_value(target), "role") == 0)
            return VAULT_BAD(
                w, "metadata key \"role\" is reserved and may not be a mapping destination");
    }
    return vault_validate_role_token_settings(w, role) && vault_save_record(w, w->key, role);
}

/* ---- claims: each check returns NULL, or the reason to reject the login ---- */

/* Looks up a claim by name. A name that begins with a slash is a JSON Pointer (RFC 6901) to a
 * nested claim. */
static json_t *claim_of(struct vault_work *w, json_t *claims, const char *name)
{
    if (name[0] != '/')
        return json_object_get(claims, name);
    for (struct span rest = span_text(name + 1); rest.len;) {
        char *part = arena_text(w->arena, span_cut(&rest, '/')), *to = part;
        int64_t index;
        for (const char *c = part; *c; c++)
            *to++ = *c == '~' && c[1] ? "~/"[*++c == '1'] : *c;
        *to = 0;
        claims = json_is_array(claims) && number_read(span_text(part), &index)
                     ? json_array_get(claims, (size_t)index)
                     : json_object_get(claims, part);
    }
    return claims;
}

/* Returns a string, number or boolean claim as text. Returns NULL for other types, and for a string
 * that is too long or contains a NUL. */
static const char *claim_text(struct vault_work *w, json_t *value)
{
    const char *text = json_string_value(value);
    if (json_is_number(value) || json_is_boolean(value))
        return (const char *)vault_encode_json(w, value).data;
    return text && strlen(text) == json_string_length(value) && strlen(text) <= CLAIM_MAX ? text
                                                                                          : NULL;
}

static json_t *as_list(struct vault_work *w, json_t *value)
{
    return json_is_array(value) ? value : vault_autorelease(w, json_pack("[O*]", value));
}

bool vault_claim_matches(struct vault_work *w, json_t *wanted, json_t *claim, bool globs)
{
    wanted = as_list(w, wanted);
    claim = as_list(w, claim);
    for (size_t i = 0; i < json_array_size(claim); i++) {
        json_t *one = json_array_get(claim, i);
        if (globs && json_is_string(one) && claim_text(w, one) &&
            vault_any_glob_matches(w, wanted, json_string_value(one)))
            return true;
        if (!vault_charge_role_comparisons(w, json_array_size(wanted)))
            return false;
        for (size_t k = 0; k < json_array_size(wanted); k++)
            if (json_equal(json_array_get(wanted, k), one))
                return true;
    }
    return false;
}

static double leeway(json_t *role, const char *name, double usual)
{
    int64_t set = jsonr_get_integer(role, name);
    return set < 0 ? 0 : set ? (double)set : usual;
}

/* Checks the time claims of a JWT. As in Vault, a missing "exp" or "nbf" is derived from the other
 * timestamps and the role's leeway. */
static const char *check_times(struct vault_work *w, json_t *role, json_t *claims)
{
    static const char *const names[] = { "iat", "nbf", "exp" };
    for (size_t i = 0; i < sizeof(names) / sizeof(names[0]); i++) {
        const json_t *value = json_object_get(claims, names[i]);
        if (value && !json_is_null(value) && !json_is_number(value))
            return "the claims iat, nbf and exp must be numbers";
    }
    double now = (double)vault_now_ms(w) / 1000,
           skew = leeway(role, "clock_skew_leeway", OIDC_SKEW_S);
    double issued = json_number_value(json_object_get(claims, "iat"));
    double begins = json_number_value(json_object_get(claims, "nbf"));
    double ends = json_number_value(json_object_get(claims, "exp"));
    if (ends == 0)
        ends = (issued > begins ? issued : begins) + leeway(role, "expiration_leeway", 150);
    if (begins == 0 && issued == 0)
        begins = ends - leeway(role, "not_before_leeway", 150);
    if (now - skew > ends)
        return "invalid expiration time (exp) claim: token is expired";
    return now + skew < begins || now + skew < issued
               ? "invalid not before (nbf) claim: token not yet valid"
               : NULL;
}

static const char *check_bound_claims(struct vault_work *w, json_t *config, json_t *role,
                                      json_t *claims)
{
    json_t *audiences = json_object_get(role, "bound_audiences"), *wanted;
    json_t *issuer = vault_field_equals(config, "bound_issuer", "")
                         ? json_object_get(issuer_cache(w, config), "issuer")
                         : json_object_get(config, "bound_issuer");
    json_t *subject = json_object_get(role, "bound_subject"),
           *audience = json_object_get(claims, "aud");
    const char *name;
    if (json_string_length(issuer) && !json_equal(issuer, json_object_get(claims, "iss")))
        return "invalid issuer (iss) claim";
    if (json_string_length(subject) && !json_equal(subject, json_object_get(claims, "sub")))
        return "invalid subject (sub) claim";
    if ((audience || json_array_size(audiences)) &&
        !vault_claim_matches(w, audiences, audience, false))
        return "invalid audience (aud) claim: audience claim does not match any expected audience";
    json_object_foreach(json_object_get(role, "bound_claims"), name, wanted)
    {
        if (!vault_claim_matches(w, wanted, claim_of(w, claims, name),
                                 vault_field_equals(role, "bound_claims_type", "glob")))
            return VAULT_TEXT(w, "claim \"%s\" does not match any associated bound claim values",
                              name);
    }
    return check_times(w, role, claims);
}

static const char *map_claims(struct vault_work *w, json_t *claims, struct vault_login *l)
{
    const char *claim = jsonr_get_string(l->role, "user_claim");
    json_t *target;
    l->alias = l->display = claim_text(w, jsonr_get_bool(l->role, "user_claim_json_pointer")
                                              ? claim_of(w, claims, claim)
                                              : json_object_get(claims, claim));
    if (!l->alias || !l->alias[0])
        return VAULT_TEXT(w, "claim \"%s\" not found in token", claim);
    json_object_foreach(json_object_get(l->role, "claim_mappings"), claim, target)
    {
        json_t *value = claim_of(w, claims, claim);
        if (value && !claim_text(w, value))
            return VAULT_TEXT(w, "error converting claim '%s' to string", claim);
        if (value)
            vault_set_string(l->meta, json_string_value(target), claim_text(w, value));
    }
    return NULL;
}

/* ---- login ---- */

json_t *vault_jwt_read_login_config(struct vault_work *w)
{
    json_t *config = vault_read_record(w, vault_build_record_key(w, "config", ""));
    struct span text = vault_encode_json(w, config);
    if (!span_equal(text, w->login_config))
        w->state = NULL;
    w->login_config = text;
    return config;
}

bool vault_jwt_find_login_role(struct vault_work *w, const char *name, struct vault_login *l)
{
    const char *folded = vault_lowercase(VAULT_TEXT(w, "%.200s", name));
    *l = (struct vault_login){ .role_key = vault_build_record_key(w, "role", folded),
                               .meta = vault_copy_json(w, NULL) };
    l->role = vault_read_record(w, l->role_key);
    vault_set_string(l->meta, "role", folded);
    if (!name[0])
        return VAULT_BAD(w, "missing role");
    return l->role || VAULT_BAD(w, "role \"%s\" could not be found", folded);
}

/* Parses the request's "jwt" field and returns its claims, without verifying them. A trailing line
 * break is stripped, because clients often read the JWT from a file. */
json_t *vault_jwt_parse_unverified(struct vault_work *w, struct jwt_parts *out)
{
    const char *given = jsonr_get_string(w->in, "jwt");
    struct span text = arena_copy(w->arena, span_of(given, strcspn(given, " \r\n")));
    json_t *claims =
        jwt_split(text, w->arena, out) == ERR_OK ? vault_parse_json(w, out->claims) : NULL;
    json_object_set_new(w->in, "jwt", vault_json_string_from_span(text));
    if (!json_is_object(claims))
        vault_fail(w, 400, text.len ? "error validating token: it is not a JWT" : "missing jwt");
    return json_is_object(claims) ? claims : NULL;
}

bool vault_jwt_is_revoked(struct vault_work *w)
{
    return token_is_revoked(w->node, span_text(jsonr_get_string(w->in, "jwt")));
}

bool vault_handle_jwt_login_request(struct vault_work *w)
{
    json_t *config = vault_jwt_read_login_config(w), *claims;
    struct jwt_progress *p = w->state =
        w->state ? w->state : ARENA_NEW(w->arena, struct jwt_progress);
    json_t *algs = json_object_get(config, "jwt_supported_algs");
    const char *role = jsonr_get_string(w->in, "role"), *why;
    const struct jwt_parts *parts = &p->signature.parts;
    struct vault_login l;
    if (!config)
        return VAULT_BAD(w, "could not load configuration");
    if (!vault_jwt_find_login_role(w, role[0] ? role : jsonr_get_string(config, "default_role"),
                                   &l) ||
        !(claims = vault_jwt_parse_unverified(w, &p->signature.parts)) ||
        !check_signature(w, p, config))
        return false;
    if (!p->signature.valid ||
        (json_array_size(algs) && !vault_list_contains(algs, arena_text(w->arena, parts->alg))))
        why = "error verifying token signature";
    else if (!oidc_is_login_token_type(parts->type) || vault_has_field(claims, "events"))
        why = "a token of this type proves nobody";
    else if (vault_jwt_is_revoked(w))
        why = "the token was revoked by a logout; get a new one from the issuer";
    else if (!(why = check_bound_claims(w, config, l.role, claims)))
        why = map_claims(w, claims, &l);
    return why ? VAULT_BAD(w, "error validating token: %s", why) : vault_login(w, &l);
}
