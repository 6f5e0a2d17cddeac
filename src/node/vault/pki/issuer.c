/* Vault's PKI routes for a mount's issuers and URLs. The first issuer is Vault's default, and the
 * only one that signs. An issuer and its key have the same ID. */
#include "node/vault/pki/glue.h"

/* Returns the issuer's position, or n_issuers. */
static size_t find_issuer(struct vault_work *w, const struct pki_ca *ca, const char *reference)
{
    size_t i = 0;
    while (i < ca->n_issuers && strcmp(reference, "default") != 0 &&
           !span_is(ca->issuers[i].name, reference) &&
           strcmp(vault_pki_issuer_id(w, ca->issuers[i].id), reference) != 0)
        i++;
    return i;
}

/* `at` is the position of the issuer that gets the name. */
static bool check_name(struct vault_work *w, const struct pki_ca *ca, size_t at)
{
    const char *name = jsonr_get_string(w->in, "issuer_name");
    size_t other = find_issuer(w, ca, name);
    return !name[0] ||
           (vault_validate_name_syntax(w, name) &&
            ((strcmp(name, "default") != 0 && (other == at || other == ca->n_issuers)) ||
             VAULT_BAD(w, "the issuer_name %s is reserved or in use; choose another", name)));
}

static void put_identity(struct vault_work *w, const struct pki_issuer *issuer)
{
    vault_pki_put(w, "issuer_id", json_string(vault_pki_issuer_id(w, issuer->id)));
    vault_pki_put(w, "issuer_name", vault_json_string_from_span(issuer->name));
    vault_pki_put(w, "key_id", json_string(vault_pki_issuer_id(w, issuer->id)));
}

/* ---- new issuers ---- */

bool vault_handle_pki_generate_request(struct vault_work *w)
{
    struct pki_work *p = vault_pki_begin(w);
    bool is_root = w->route->op == VAULT_PKI_ROOT || w->route->op == VAULT_PKI_ISSUER_ROOT;
    struct span key = SPAN_NONE;
    struct pki_setup s = { .source = is_root ? PKI_NEW_ROOT : PKI_NEW_CSR,
                           .name = jsonr_get_text(w->in, "issuer_name"),
                           .exported = strcmp(w->names.word, "exported") ? NULL : &key };
    struct pki_ca ca;
    if (!p || !vault_pki_get_key(w, SPAN("rsa"), &s.key) ||
        !vault_pki_get_ca_profile(w, &s.profile) || !check_name(w, p->ca, 0))
        return false;
    /* Vault would go on signing with the old root, so scripts repeat this request carelessly. */
    if (is_root && p->ca->n_issuers)
        return VAULT_BAD(w, "the mount has an issuer; use confman pki replace, or delete %s/root",
                         w->mount.path);
    if (!vault_pki_check(w, pki_set_up(p, &s, &ca)))
        return false;
    struct span made = is_root ? ca.issuers[0].certificate : ca.pending_csr;
    vault_pki_put_bundle(w, is_root ? "certificate" : "csr", made, SPAN_NONE, key, s.key.type);
    if (!is_root)
        return true;
    put_identity(w, ca.issuers);
    vault_pki_put(w, "key_name", json_string(""));
    vault_pki_put(w, "issuing_ca", vault_pki_encode(w, made));
    vault_pki_put(w, "serial_number", vault_pki_encode_serial(w, ca.issuers[0].serial));
    vault_pki_put(w, "expiration", json_integer(ca.issuers[0].until_s));
    return true;
}

bool vault_handle_pki_import_request(struct vault_work *w)
{
    struct pki_work *p = vault_pki_begin(w);
    bool has_key = w->route->op == VAULT_PKI_IMPORT;
    struct span pem = jsonr_get_text(w->in, has_key ? "pem_bundle" : "certificate");
    struct pki_setup s = { .source = has_key ? PKI_IMPORTED : PKI_SIGNED,
                           .certificates = pem,
                           .private_key = has_key ? pem : SPAN_NONE,
                           .is_delegated = true };
    struct pki_ca ca;
    if (!p || !vault_pki_check(w, pki_set_up(p, &s, &ca)))
        return false;
    const char *id = vault_pki_issuer_id(w, ca.issuers[0].id);
    bool is_new = find_issuer(w, p->ca, id) == p->ca->n_issuers;
    if (p->ca->n_issuers && !span_equal(ca.issuers[0].id, p->ca->issuers[0].id))
        vault_warn(w, "this issuer has replaced the mount's former one, and signs from now on");
    if (p->detail)
        vault_warn(w, p->detail);
    vault_respond_data(w, json_pack("{s{ss}snsnsnsn}", "mapping", id, id, "imported_issuers",
                                    "imported_keys", "existing_issuers", "existing_keys"));
    vault_pki_put(w, is_new ? "imported_issuers" : "existing_issuers", json_pack("[s]", id));
    if (has_key)
        vault_pki_put(w, is_new ? "imported_keys" : "existing_keys", json_pack("[s]", id));
    return true;
}

/* ---- existing issuers ---- */

bool vault_handle_pki_issuers_request(struct vault_work *w)
{
    struct pki_work *p = vault_pki_begin(w);
    json_t *ids = vault_autorelease(w, json_array()), *all = vault_autorelease(w, json_object());
    for (size_t i = 0; p && i < p->ca->n_issuers; i++) {
        const char *id = vault_pki_issuer_id(w, p->ca->issuers[i].id);
        json_array_append_new(ids, json_string(id));
        json_object_set_new(all, id,
                            json_pack("{sbsoss}", "is_default", i == 0, "issuer_name",
                                      vault_json_string_from_span(p->ca->issuers[i].name), "key_id",
                                      id));
    }
    if (vault_respond_keys(w, ids))
        vault_pki_put(w, "key_info", json_incref(all));
    return w->err == ERR_OK;
}

static bool delete_issuers(struct vault_work *w, struct pki_ca *ca, size_t at)
{
    if (w->route->op == VAULT_PKI_DELETE_ROOT) {
        ca->n_issuers = 0;
        ca->pending_csr = ca->pending_key = SPAN_NONE;
    } else if (at == ca->n_issuers) {
        return true;
    } else if (at == 0 && ca->n_issuers > 1) {
        return VAULT_BAD(w, "a former issuer would sign again; delete the former issuers first");
    } else {
        ca->n_issuers--;
        memmove(ca->issuers + at, ca->issuers + at + 1,
                (ca->n_issuers - at) * sizeof(*ca->issuers));
    }
    return vault_pki_check(w, pki_save_ca(w->pki, ca));
}

static bool respond_crl(struct vault_work *w, size_t at)
{
    struct span crl;
    if (!vault_pki_get_crl(w, at, &crl))
        return false;
    if (w->names.more[0])
        return vault_pki_respond_raw(w, crl, true, w->names.more);
    vault_pki_put(w, "crl", vault_json_string_from_span(crl));
    return true;
}

bool vault_handle_pki_issuer_request(struct vault_work *w)
{
    if (!vault_pki_begin(w))
        return false;
    struct pki_ca ca = *w->pki->ca;
    size_t at = find_issuer(w, &ca, w->names.name);
    if (w->request.method == VAULT_DEL)
        return delete_issuers(w, &ca, at);
    /* Clients recognize a deleted issuer by this status and text. */
    if (at == ca.n_issuers)
        return VAULT_FAIL(w, strcmp(w->names.name, "default") ? 500 : 400,
                          VAULT_ONE_ERROR("unable to find PKI issuer for reference: %s"),
                          w->names.name);
    struct pki_issuer *issuer = ca.issuers + at;
    if (w->route->op == VAULT_PKI_ISSUER_CRL)
        return respond_crl(w, at);
    if (w->names.word[0] && strcmp(w->names.word, "json") != 0)
        return vault_pki_respond_raw(w, issuer->certificate, false, w->names.word);
    if (w->request.method == VAULT_POST) {
        issuer->name = jsonr_get_text(w->in, "issuer_name");
        if (!check_name(w, w->pki->ca, at) || !vault_pki_check(w, pki_save_ca(w->pki, &ca)))
            return false;
    }
    if (w->route->op == VAULT_PKI_ISSUER)
        vault_respond_data(w, json_pack("{sssssbsn}", "leaf_not_after_behavior", "err", "usage",
                                        at ? "crl-signing,read-only"
                                           : "crl-signing,issuing-certificates,read-only",
                                        "revoked", false, "manual_chain"));
    put_identity(w, issuer);
    vault_pki_put(w, "certificate", vault_json_string_from_span(issuer->certificate));
    vault_pki_put(w, "ca_chain", vault_pki_encode_chain(w, issuer->chain));
    return true;
}

/* ---- URLs ---- */

static bool is_url(struct span url)
{
    for (size_t i = 0; i < url.len; i++)
        if (url.data[i] <= ' ' || url.data[i] > '~' || url.data[i] == '{')
            return false;
    return span_starts(url, SPAN("http://")) || span_starts(url, SPAN("https://")) ||
           span_starts(url, SPAN("ldap://"));
}

bool vault_handle_pki_urls_request(struct vault_work *w)
{
    static const char *const fields[CERT_URL_TYPES] = { "issuing_certificates",
                                                        "crl_distribution_points", "ocsp_servers" };
    if (!vault_pki_begin(w))
        return false;
    struct pki_ca ca = *w->pki->ca;
    bool writes = w->request.method == VAULT_POST;
    vault_respond_data(
        w, json_pack("{sbs[]}", "enable_templating", false, "delta_crl_distribution_points"));
    for (size_t type = 0; type < CERT_URL_TYPES; type++) {
        struct cert_list *urls = &ca.urls[type];
        json_t *list = json_array();
        vault_pki_put(w, fields[type], list);
        if (writes && vault_has_field(w->in, fields[type]))
            *urls = vault_pki_get_list(w, fields[type]);
        for (size_t i = 0; i < urls->n; i++) {
            if (!is_url(urls->items[i]))
                return VAULT_BAD(w,
                                 "%s takes http, https and ldap URLs in ASCII, without templates",
                                 fields[type]);
            json_array_append_new(list, vault_json_string_from_span(urls->items[i]));
        }
    }
    return !writes || vault_pki_check(w, pki_save_ca(w->pki, &ca));
}
