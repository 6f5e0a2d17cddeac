/* The Kubernetes auth method. The Kubernetes API server validates the client's service account
 * token (TokenReview), so the token of a deleted pod is rejected. The token with which confman
 * calls the API server is stored encrypted, like a transit key. */
#include <unistd.h>
#include "base/text.h"
#include "node/vault/jwt.h"
#include "node/vault/key.h"

#define OWN_ACCOUNT "/var/run/secrets/kubernetes.io/serviceaccount/"
#define ACCOUNT_PREFIX "system:serviceaccount:"

static bool load_reviewer(struct vault_work *w, struct vault_key *k)
{
    return vault_key_load(w, VAULT_TEXT(w, SECRET_TRANSIT "~%s/reviewer", w->mount.store), k);
}

/* True if `config` has a stored reviewer token for calling Kubernetes' TokenReview API.
 *
 * If the config says "no_reviewer", any stored token is ignored. Such a token can exist because the
 * token and the config are separate keys: after a conflict between regions, they can come from
 * different writes. The token then belongs to another config, possibly for a different API
 * server. */
static bool has_reviewer(json_t *config, const struct vault_key *reviewer)
{
    return reviewer->latest && !jsonr_get_bool(config, "no_reviewer");
}

static bool save_reviewer(struct vault_work *w, struct vault_key *k)
{
    const char *token = jsonr_get_string(w->in, "token_reviewer_jwt");
    struct vault_key_material m = { .key = span_of(token, strcspn(token, " \r\n")) };
    if (!m.key.len) {
        json_object_set_new(w->in, "no_reviewer", json_true());
        vault_txn_delete(w, k->at);
        return true;
    }
    k->versions = (struct secret_keys){ 0 };
    vault_set_string(k->settings, "type", "hmac");
    return vault_ensure_root_key(w) && vault_key_add_version(w, k, 1, vault_now_ms(w), &m) &&
           vault_key_save(w, k);
}

static const char *review_url(struct vault_work *w, json_t *config)
{
    const char *host = jsonr_get_string(config, "kubernetes_host");
    return VAULT_TEXT(w, "%s%s/apis/authentication.k8s.io/v1/tokenreviews",
                      strstr(host, "://") ? "" : "https://",
                      arena_text(w->arena, vault_strip_trailing_slash(host)));
}

bool vault_handle_kubernetes_config_request(struct vault_work *w)
{
    const char *key = vault_build_record_key(w, "config", "");
    json_t *stored = vault_read_record(w, key);
    struct vault_key reviewer;
    if (!load_reviewer(w, &reviewer) || (w->request.method == VAULT_GET && !stored))
        return vault_fail_not_found(w);
    if (w->request.method == VAULT_GET) {
        json_t *out = vault_copy_record_fields_with_defaults(
            VAULT_TEXT(w, "%s " VAULT_KUBERNETES_CONFIG_UNSET, w->route->fields), stored);
        json_object_del(out, "token_reviewer_jwt");
        json_object_set_new(out, "token_reviewer_jwt_set",
                            json_boolean(has_reviewer(stored, &reviewer)));
        return vault_respond_data(w, out);
    }
    if (vault_field_equals(w->in, "kubernetes_host", "") || !fetch_allows(review_url(w, w->in)))
        return VAULT_BAD(w, "kubernetes_host must be the https address of the API server");
    if (!vault_jwt_validate_pem_keys(w, json_object_get(w->in, "pem_keys")) ||
        !save_reviewer(w, &reviewer))
        return false;
    json_object_del(w->in, "token_reviewer_jwt");
    return vault_save_record(w, key, w->in);
}

bool vault_handle_kubernetes_role_request(struct vault_work *w)
{
    json_t *role = vault_handle_record_crud(
        w, VAULT_TEXT(w, "%s " VAULT_KUBERNETES_ROLE_UNSET, w->route->fields));
    if (!role)
        return false;
    if (!json_array_size(json_object_get(role, "bound_service_account_names")) ||
        !json_array_size(json_object_get(role, "bound_service_account_namespaces")))
        return VAULT_BAD(
            w, "bound_service_account_names and bound_service_account_namespaces can not be empty");
    return vault_validate_role_token_settings(w, role) && vault_save_record(w, w->key, role);
}

/* ---- login ---- */

struct review {
    struct vault_signature signature;
    struct vault_fetch fetch;
};

static bool reject_login(struct vault_work *w, const char *why)
{
    return VAULT_FAIL(w, 403, "%s", why);
}

/* Checks the token's unverified claims against the role. The TokenReview must still confirm
 * them. */
static bool check_account(struct vault_work *w, json_t *config, json_t *claims,
                          struct vault_login *l)
{
    struct span rest = span_text(jsonr_get_string(claims, "sub"));
    const char *issuer = jsonr_get_string(config, "issuer");
    if (!span_starts(rest, SPAN(ACCOUNT_PREFIX)) || rest.len > 400)
        return reject_login(w, "the token does not belong to a service account");
    rest = span_from(rest, strlen(ACCOUNT_PREFIX));
    const char *space = arena_text(w->arena, span_cut(&rest, ':')),
               *name = arena_text(w->arena, rest);
    if (!vault_any_glob_matches(w, json_object_get(l->role, "bound_service_account_namespaces"),
                                space))
        return reject_login(w, "namespace not authorized");
    if (!vault_any_glob_matches(w, json_object_get(l->role, "bound_service_account_names"), name))
        return reject_login(w, "service account name not authorized");
    if (json_object_get(config, "disable_iss_validation") == json_false() &&
        !vault_field_equals(claims, "iss", issuer[0] ? issuer : "kubernetes/serviceaccount"))
        return reject_login(w, "invalid issuer (iss) claim");
    if (!vault_field_equals(l->role, "audience", "") &&
        !vault_claim_matches(w, json_object_get(l->role, "audience"),
                             json_object_get(claims, "aud"), false))
        return reject_login(w, "invalid audience (aud) claim");
    vault_set_string(l->meta, "service_account_name", name);
    vault_set_string(l->meta, "service_account_namespace", space);
    vault_set_string(l->meta, "service_account_secret_name",
                     jsonr_get_string(claims, "kubernetes.io/serviceaccount/secret.name"));
    l->display = VAULT_TEXT(w, "%s-%s", space, name);
    l->alias = VAULT_TEXT(w, "%s/%s", space, name);
    return true;
}

/* Sends the TokenReview request to Kubernetes. To authenticate, it uses the first available of
 * these tokens: the configured reviewer token, this pod's service account token, and the JWT that
 * the caller is logging in with. */
static bool request_review(struct vault_work *w, json_t *config, json_t *role,
                           struct vault_fetch *f)
{
    const char *jwt = jsonr_get_string(w->in, "jwt"),
               *ca = jsonr_get_string(config, "kubernetes_ca_cert");
    json_t *spec = json_pack("{ss}", "token", jwt);
    json_t *body =
        vault_autorelease(w, json_pack("{ssssso}", "apiVersion", "authentication.k8s.io/v1", "kind",
                                       "TokenReview", "spec", spec));
    bool local = !jsonr_get_bool(config, "disable_local_ca_jwt");
    struct vault_key_material m = { .key = span_text(jwt) };
    struct vault_key reviewer;
    if (!load_reviewer(w, &reviewer) ||
        (has_reviewer(config, &reviewer) &&
         vault_key_decrypt_material(w, &reviewer, reviewer.latest, &m)))
        return false;
    if (!vault_field_equals(role, "audience", ""))
        json_object_set_new(spec, "audiences",
                            json_pack("[s]", jsonr_get_string(role, "audience")));
    f->request.json = (const char *)vault_encode_json(w, body).data;
    f->request.headers[f->request.n_headers++] =
        VAULT_TEXT(w, "Authorization: Bearer %s", arena_text(w->arena, m.key));
    if (local && !ca[0] && access(OWN_ACCOUNT "ca.crt", R_OK) == 0)
        f->request.ca_file = OWN_ACCOUNT "ca.crt";
    f->token_file = local && !has_reviewer(config, &reviewer) ? OWN_ACCOUNT "token" : NULL;
    return vault_start_http_fetch(w, f, review_url(w, config), ca);
}

static bool on_review_result(struct vault_work *w, const struct vault_fetch *f, json_t *claims,
                             struct vault_login *l)
{
    json_t *status = json_object_get(vault_parse_json(w, w->job_result), "status");
    json_t *user = json_object_get(status, "user");
    if (f->err != ERR_OK || f->request.status / 100 != 2) {
        vault_log_auth_provider_http_error(w, f);
        return f->err == ERR_OK && f->request.status / 100 == 4
                   ? reject_login(w, "permission denied")
                   : VAULT_FAIL(w, 503,
                                "the Kubernetes API server does not answer: see the server's log");
    }
    if (!jsonr_get_bool(status, "authenticated") ||
        !vault_field_equals(user, "username", jsonr_get_string(claims, "sub")))
        return reject_login(w, "permission denied");
    vault_set_string(l->meta, "service_account_uid", jsonr_get_string(user, "uid"));
    if (!vault_field_equals(l->role, "alias_name_source", "serviceaccount_name"))
        l->alias = jsonr_get_string(user, "uid");
    return vault_login(w, l);
}

bool vault_handle_kubernetes_login_request(struct vault_work *w)
{
    json_t *config = vault_jwt_read_login_config(w), *claims;
    struct review *r = w->state = w->state ? w->state : ARENA_NEW(w->arena, struct review);
    json_t *pems = json_object_get(config, "pem_keys");
    struct vault_login l;
    if (!config)
        return VAULT_BAD(w, "could not load backend configuration");
    if (!vault_jwt_find_login_role(w, jsonr_get_string(w->in, "role"), &l) ||
        !(claims = vault_jwt_parse_unverified(w, &r->signature.parts)) ||
        !check_account(w, config, claims, &l))
        return false;
    if (vault_jwt_is_revoked(w))
        return reject_login(w, "permission denied");
    if (r->fetch.request.url)
        return on_review_result(w, &r->fetch, claims, &l);
    if (json_array_size(pems) && !vault_jwt_verify_signature(w, &r->signature, pems, ""))
        return false;
    if (json_array_size(pems) && !r->signature.valid)
        return reject_login(w, "permission denied");
    return request_review(w, config, l.role, &r->fetch);
}
