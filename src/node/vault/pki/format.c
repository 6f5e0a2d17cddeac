/* Converts between the fields of Vault's PKI routes and the values of the engine. */
#include "base/time.h"
#include "node/vault/pki/glue.h"

enum { BACKDATE_S = 30, PATH_LENGTH_MAX = 100 };

struct pki_work *vault_pki_begin(struct vault_work *w)
{
    if (!w->pki)
        w->pki = ARENA_NEW(w->arena, struct pki_work);
    w->pki->request = &w->pipeline;
    w->pki->txn = w->txn;
    w->pki->waits = w->pki->commits = false;
    w->pki->ca = pki_find_ca(w->node, span_text(w->mount.path));
    return vault_check_err(w, w->pki->ca ? ERR_OK : ERR_CA_NOT_FOUND) ? w->pki : NULL;
}

/* Vault answers 400 to all that a CA refuses. */
bool vault_pki_check(struct vault_work *w, enum err e)
{
    const char *why = w->pki->detail;
    if (e != ERR_OK && (why || e == ERR_CA_NOT_READY) && err_http(e) < 500)
        return VAULT_BAD(w, "%s", why ? why : err_text(e));
    if (!vault_check_err(w, e))
        return false;
    w->waits = w->pki->waits;
    return w->pki->commits ? vault_write_and_rerun(w, NULL) : !w->waits;
}

/* ---- requests ---- */

struct cert_list vault_pki_get_list(struct vault_work *w, const char *field)
{
    json_t *list = json_object_get(w->in, field);
    size_t n = json_array_size(list);
    struct span *items = ARENA_ARRAY(&w->node->turn, struct span, n + 1);
    for (size_t i = 0; i < n; i++)
        items[i] = jsonr_string_to_span(json_array_get(list, i));
    return (struct cert_list){ items, n };
}

struct cert_names vault_pki_get_names(struct vault_work *w)
{
    return (struct cert_names){ jsonr_get_text(w->in, "common_name"),
                                { [CERT_DNS] = vault_pki_get_list(w, "alt_names"),
                                  [CERT_IP] = vault_pki_get_list(w, "ip_sans"),
                                  [CERT_URI] = vault_pki_get_list(w, "uri_sans") } };
}

bool vault_pki_get_not_after(struct vault_work *w, int64_t *until_s)
{
    struct span text = jsonr_get_text(w->in, "not_after");
    int64_t ms = 0;
    if (text.len && (!rfc3339_parse(text, &ms) || ms <= vault_now_ms(w)))
        return VAULT_BAD(w, "not_after must be a time in the future, such as 2099-12-31T23:59:59Z");
    *until_s = ms / 1000;
    return !ms || !jsonr_get_integer(w->in, "ttl") || VAULT_BAD(w, "give either ttl or not_after");
}

bool vault_pki_get_key(struct vault_work *w, struct span default_type, struct cert_key *out)
{
    struct span type = jsonr_get_text(w->in, "key_type");
    const char *why = pki_key_read(type.len ? type : default_type,
                                   jsonr_get_integer(w->in, "key_bits"), w->arena, out);
    if (!why && !out->type && out->bits)
        why = "key_bits needs a key_type";
    return !why || VAULT_BAD(w, "%s", why);
}

static bool get_ca_lifetime(struct vault_work *w, struct cert_profile *out)
{
    const struct pki_ca *ca = w->pki->ca;
    const int64_t usual_s = (int64_t)PKI_MOUNT_TTL_DAYS * 86400, now_s = vault_now_ms(w) / 1000;
    int64_t most_s = ca->max_ttl_s ? ca->max_ttl_s : usual_s;
    int64_t ttl_s = jsonr_get_integer(w->in, "ttl"), default_s = ca->ttl_s ? ca->ttl_s : usual_s;
    int64_t before_s = jsonr_get_integer(w->in, "not_before_duration");
    if (!vault_pki_get_not_after(w, &out->until_s))
        return false;
    out->from_s = now_s - (before_s ? before_s : BACKDATE_S);
    if (!out->until_s)
        out->until_s = now_s + (ttl_s ? ttl_s : default_s < most_s ? default_s : most_s);
    return out->until_s - now_s <= most_s ||
           VAULT_BAD(w,
                     "the lifetime is longer than the mount's maximum of %s; raise that with vault "
                     "secrets tune -max-lease-ttl",
                     vault_format_duration(most_s, true, w->arena));
}

bool vault_pki_get_ca_profile(struct vault_work *w, struct cert_profile *out)
{
    static const char *const parts[CERT_SUBJECT_PARTS] = {
        "country", "province", "locality", "street_address", "postal_code", "organization", "ou"
    };
    json_t *limit = json_object_get(w->in, "max_path_length");
    if (json_integer_value(limit) > PATH_LENGTH_MAX)
        return VAULT_BAD(w, "max_path_length must be from -1 to %d", PATH_LENGTH_MAX);
    *out = (struct cert_profile){ .names = vault_pki_get_names(w),
                                  .is_ca = true,
                                  .path_length = limit ? (int)json_integer_value(limit) : -1,
                                  .permitted_domains =
                                      vault_pki_get_list(w, "permitted_dns_domains") };
    const struct cert_list *of = out->names.of;
    size_t others = of[CERT_DNS].n + of[CERT_IP].n + of[CERT_URI].n;
    for (size_t i = 0; i < CERT_SUBJECT_PARTS; i++)
        others += (out->subject[i] = vault_pki_get_list(w, parts[i])).n;
    for (size_t i = 0; i < of[CERT_DNS].n; i++)
        if (span_contains(of[CERT_DNS].items[i], SPAN("@")))
            return VAULT_BAD(w, "the alt_names of a CA must be host names");
    /* Without a common name, the engine takes the whole subject from the CSR. */
    if (jsonr_get_bool(w->in, "use_csr_values"))
        out->names.common_name = SPAN_NONE;
    else if (!out->names.common_name.len && (others || w->route->op != VAULT_PKI_SIGN_CA))
        return VAULT_BAD(w, "the common_name field is required");
    return get_ca_lifetime(w, out);
}

/* ---- responses ---- */

void vault_pki_put(struct vault_work *w, const char *field, json_t *value)
{
    if (!w->out.data)
        vault_respond_data(w, json_object());
    json_object_set_new_nocheck(w->out.data, field, value);
}

json_t *vault_pki_encode(struct vault_work *w, struct span pem)
{
    if (vault_field_equals(w->in, "format", "der"))
        return json_string_nocheck(vault_encode_base64(w, x509_pem_to_der(pem, w->arena), false));
    return vault_json_string_from_span(span_of(pem.data, pem.len - (pem.len > 0)));
}

json_t *vault_pki_encode_chain(struct vault_work *w, struct span pem)
{
    const struct span end = SPAN("-----END CERTIFICATE-----");
    json_t *list = json_array();
    for (struct span rest = pem; rest.len;)
        if (span_equal(span_cut(&rest, '\n'), end)) {
            json_array_append_new(list, vault_pki_encode(w, span_of(pem.data, pem.len - rest.len)));
            pem = rest;
        }
    return list;
}

json_t *vault_pki_encode_serial(struct vault_work *w, struct span hex)
{
    uint8_t *text = arena_alloc(&w->node->turn, 2 * hex.len + 1);
    size_t len = 0;
    for (size_t i = 0; i < hex.len; i++) {
        if (i && i % 2 == 0)
            text[len++] = ':';
        text[len++] = hex.data[i];
    }
    return vault_json_string_from_span(span_of(text, len));
}

void vault_pki_put_bundle(struct vault_work *w, const char *field, struct span pem,
                          struct span more, struct span private_key, enum cert_key_type type)
{
    if (vault_field_equals(w->in, "format", "pem_bundle"))
        pem = ARENA_JOIN(w->arena, private_key, pem, more);
    vault_pki_put(w, field, vault_pki_encode(w, pem));
    if (!private_key.len)
        return;
    vault_pki_put(w, "private_key", vault_pki_encode(w, private_key));
    vault_pki_put(w, "private_key_type", json_string(pki_key_type_name(type ? type : CERT_KEY_EC)));
}

bool vault_pki_respond_raw(struct vault_work *w, struct span pem, bool is_crl, const char *form)
{
    bool is_pem = strcmp(form, "pem") == 0;
    if (!is_pem && form[0] && strcmp(form, "der") != 0)
        return VAULT_FAIL(w, 404, VAULT_ONE_ERROR("unsupported path"));
    w->out.data_text = is_pem ? pem : x509_pem_to_der(pem, w->arena);
    w->out.media_type = is_crl   ? is_pem ? "application/x-pem-file" : "application/pkix-crl"
                        : is_pem ? "application/pem-certificate-chain"
                                 : "application/pkix-cert";
    return true;
}

bool vault_pki_get_crl(struct vault_work *w, size_t at, struct span *out)
{
    struct cert_list crls;
    if (!vault_pki_check(w, pki_get_crls(w->pki, &crls)))
        return false;
    *out = crls.items[at];
    return vault_check_err(w, call_reserve_response_memory(w->call, out->len));
}

struct span vault_pki_chain(struct vault_work *w, const struct pki_ca *ca, bool with_root)
{
    int64_t now_s = vault_now_ms(w) / 1000;
    struct span sent = pki_chain_to_send(ca, now_s, &w->node->turn), last = SPAN_NONE;
    if (!with_root)
        return sent;
    /* cert-manager trusts the last certificate, so the chain must not end with a cross one. */
    for (size_t i = 0; i < ca->n_issuers; i++)
        if (ca->issuers[i].cross_until_s > now_s)
            last = ca->issuers[i].cross_anchor;
    return ARENA_JOIN(&w->node->turn, ca->issuers[0].chain,
                      span_from(sent, ca->issuers[0].intermediates.len),
                      span_contains(sent, last) ? SPAN_NONE : last);
}

const char *vault_pki_issuer_id(struct vault_work *w, struct span id)
{
    return id.len == 32 ? vault_make_uuid(w, arena_text(w->arena, id)) : "";
}
