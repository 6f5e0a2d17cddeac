/* Vault's PKI routes for roles and the certificates that are issued under them. */
#include "core/project/ca_grant.h"
#include "node/vault/pki/glue.h"

/* ---- permissions ---- */

/* Finds the certificate that a request to revoke names by its serial number or gives whole. */
static bool find_to_revoke(struct vault_work *w, const struct pki_ca *ca,
                           struct pki_certificate *out)
{
    struct span given = jsonr_get_text(w->in, "certificate");
    struct x509_facts facts = { .serial = jsonr_get_text(w->in, "serial_number") };
    struct arena *turn = &w->node->turn;
    return (!given.len || (given.len <= PKI_RECORD_MAX && x509_read_facts(given, turn, &facts))) &&
           facts.serial.len && pki_find_certificate(w->node, ca, facts.serial, turn, out) &&
           (!given.len ||
            span_equal(x509_pem_to_der(given, turn), x509_pem_to_der(out->certificate, turn)));
}

const char *vault_pki_key_for_acl_check(struct vault_work *w, const struct vault_mount *m,
                                        enum vault_op op, const char *name)
{
    struct pki_certificate c = { .role = span_text(name) };
    const struct pki_ca *ca = pki_find_ca(w->node, span_text(m->path));
    if (op == VAULT_PKI_REVOKE && (!ca || !find_to_revoke(w, ca, &c)))
        return NULL;
    struct span folder, project = project_split_grant_name(c.role, &folder);
    if (!project.len || !folder.len)
        return NULL;
    return arena_text(w->arena, pki_permission(w->node->machine.kv, project, folder, w->arena).key);
}

/* ---- roles ---- */

static bool read_role(struct vault_work *w, const char *key, struct pki_role *out)
{
    /* The parameters were read losslessly, and pki_role_read takes plain numbers. */
    struct buf b;
    buf_open(&b, w->arena->alloc);
    jsonr_write_lossless(w->in, &b);
    json_t *given = vault_parse_json(w, vault_move_buf_to_arena(w->arena, &b));
    bool patches = w->request.method == VAULT_PATCH;
    json_t *all = vault_copy_json(w, patches ? vault_read_record(w, key) : NULL);
    if (!given || json_object_update(all, given) != 0)
        return VAULT_BAD(w, "a number in the role is too large");
    /* Clients repeat the parts of the path in the body. */
    if (vault_field_equals(all, "name", w->names.name))
        json_object_del(all, "name");
    if (vault_field_equals(all, "backend", w->mount.path))
        json_object_del(all, "backend");
    const char *why = pki_role_read(all, w->arena, out);
    if (patches)
        vault_txn_require_unchanged(w, key);
    return !why || VAULT_BAD(w, "%s", why);
}

bool vault_handle_pki_role_request(struct vault_work *w)
{
    struct pki_work *p = vault_pki_begin(w);
    struct span name = span_text(w->names.name), folder;
    enum vault_method method = w->request.method;
    struct pki_role role;
    if (!p)
        return false;
    const char *key = arena_text(w->arena, pki_role_key(p->ca->store, name, w->arena));
    if (method == VAULT_LIST)
        return name.len ? vault_check_err(w, ERR_METHOD_NOT_ALLOWED)
                        : vault_respond_keys(w, vault_list_key_names(w, key, false));
    if ((method == VAULT_GET || method == VAULT_PATCH) && !vault_read_record(w, key))
        return vault_fail_not_found(w);
    if (method == VAULT_GET)
        return vault_respond_data(w, json_incref(vault_read_record(w, key)));
    if (project_split_grant_name(name, &folder).len || vault_has_field(w->in, "project"))
        return VAULT_BAD(w, "a role with a project, or with \"--\" in its name, is a project's "
                            "grant; change it with confman pki allow or disallow");
    if (method == VAULT_DEL) {
        if (vault_store_get(w, key))
            vault_txn_delete(w, key);
        return true;
    }
    if (!read_role(w, key, &role) || !vault_pki_check(w, pki_save_role(p, name, &role)))
        return false;
    w->out.data_text = w->txn->ops[w->txn->n_ops - 1].put.value;
    return true;
}

/* ---- issuing and revoking ---- */

static bool read_order(struct vault_work *w, struct pki_order *o, struct cert_profile *ca)
{
    *o = (struct pki_order){
        .role = span_text(w->names.name),
        .csr = jsonr_get_text(w->in, "csr"),
        .traditional_key = !vault_field_equals(w->in, "private_key_format", "pkcs8"),
        .request = { .names = vault_pki_get_names(w),
                     .exclude_cn_from_sans = jsonr_get_bool(w->in, "exclude_cn_from_sans"),
                     .ttl_s = jsonr_get_integer(w->in, "ttl") },
    };
    if (w->route->op != VAULT_PKI_ISSUE && !o->csr.len)
        return VAULT_BAD(w, "\"csr\" is empty");
    if (w->route->op != VAULT_PKI_SIGN_CA)
        return vault_pki_get_not_after(w, &o->request.until_s) &&
               vault_pki_get_key(w, SPAN("any"), &o->request.key);
    if (!vault_pki_get_ca_profile(w, ca))
        return false;
    if (ca->until_s > w->pki->ca->issuers[0].until_s) {
        ca->until_s = w->pki->ca->issuers[0].until_s;
        vault_warn(w, "the certificate ends sooner than requested, together with its issuer");
    }
    o->intermediate = ca;
    return true;
}

bool vault_handle_pki_issue_request(struct vault_work *w)
{
    struct pki_work *p = vault_pki_begin(w);
    struct cert_profile intermediate;
    struct pki_order order;
    struct pki_issued made;
    if (!p || !read_order(w, &order, &intermediate))
        return false;
    enum err e = pki_issue(p, &order, &made);
    if (e == ERR_NO_GRANT)
        return VAULT_BAD(w, "unknown role: %s", w->names.name);
    if (!vault_pki_check(w, e))
        return false;
    struct span chain =
        vault_pki_chain(w, p->ca, !jsonr_get_bool(w->in, "remove_roots_from_chain"));
    if (order.intermediate)
        chain = ARENA_JOIN(w->arena, made.record.certificate, chain);
    vault_pki_put_bundle(w, "certificate", made.record.certificate,
                         vault_pki_chain(w, p->ca, false), made.private_key, made.key.type);
    vault_pki_put(w, "issuing_ca", vault_pki_encode(w, p->ca->issuers[0].certificate));
    if (chain.len)
        vault_pki_put(w, "ca_chain", vault_pki_encode_chain(w, chain));
    vault_pki_put(w, "serial_number", vault_pki_encode_serial(w, made.record.serial));
    vault_pki_put(w, "expiration", json_integer(made.record.until_s));
    return true;
}

static void put_revocation(struct vault_work *w, int64_t at_s)
{
    vault_pki_put(w, "revocation_time", json_integer(at_s));
    vault_pki_put(w, "revocation_time_rfc3339",
                  json_string(at_s ? vault_format_time(w, at_s * 1000) : ""));
}

bool vault_handle_pki_revoke_request(struct vault_work *w)
{
    struct pki_work *p = vault_pki_begin(w);
    struct pki_certificate c;
    if (!p)
        return false;
    if (!jsonr_get_text(w->in, "serial_number").len == !jsonr_get_text(w->in, "certificate").len)
        return VAULT_BAD(w, "give either serial_number or certificate");
    if (!find_to_revoke(w, p->ca, &c))
        return VAULT_BAD(w, "certificate not found: this CA has not issued it, or it has expired");
    pki_revoke(p, &c);
    put_revocation(w, c.revoked_s);
    vault_pki_put(w, "state", json_string("revoked"));
    return true;
}

/* ---- reading ---- */

static json_t *serial_of(struct vault_work *w, const struct pki_issuer *issuer)
{
    return vault_autorelease(w, vault_pki_encode_serial(w, issuer->serial));
}

static bool list_serial(void *context, const struct pki_certificate *c)
{
    struct vault_work *w = context;
    if (c->revoked_s || w->route->op == VAULT_PKI_CERTS)
        json_array_append_new(w->state, vault_pki_encode_serial(w, c->serial));
    return json_array_size(w->state) <= VAULT_LIST_MAX ||
           VAULT_BAD(w, "there are more than %d certificates; use confman certificate list",
                     VAULT_LIST_MAX);
}

/* As in Vault, a root counts among its own certificates. */
bool vault_handle_pki_certs_request(struct vault_work *w)
{
    struct pki_work *p = vault_pki_begin(w);
    if (!p)
        return false;
    w->state = vault_autorelease(w, json_array());
    for (size_t i = 0; w->route->op == VAULT_PKI_CERTS && i < p->ca->n_issuers; i++)
        if (!p->ca->issuers[i].intermediates.len)
            json_array_append(w->state, serial_of(w, &p->ca->issuers[i]));
    pki_each_certificate(w->node, p->ca, SPAN_NONE, list_serial, w);
    return w->err == ERR_OK && vault_respond_keys(w, w->state);
}

static bool find_to_read(struct vault_work *w, const char *name, struct pki_certificate *out)
{
    const struct pki_ca *ca = w->pki->ca;
    if (!strcmp(name, "crl") && ca->n_issuers)
        return vault_pki_get_crl(w, 0, &out->certificate);
    if (!strcmp(name, "ca") || !strcmp(name, "crl")) {
        out->certificate = ca->issuers[0].certificate;
    } else if (!strcmp(name, "ca_chain")) {
        out->certificate = vault_pki_chain(w, ca, true);
    } else if (!pki_find_certificate(w->node, ca, span_text(name), w->arena, out)) {
        char *serial = vault_lowercase(VAULT_TEXT(w, "%s", name));
        for (char *c = serial; (c = strchr(c, '-'));)
            *c = ':';
        *out = (struct pki_certificate){ .revoked_s = 0 };
        for (size_t i = 0; i < ca->n_issuers; i++)
            if (!strcmp(json_string_value(serial_of(w, &ca->issuers[i])), serial))
                out->certificate = ca->issuers[i].certificate;
        return out->certificate.len || vault_fail_not_found(w);
    }
    return true;
}

bool vault_handle_pki_cert_request(struct vault_work *w)
{
    bool is_ca = w->route->op == VAULT_PKI_CA;
    const char *name = is_ca ? w->names.word : w->names.name;
    const char *form = is_ca ? w->names.name : w->names.more;
    struct pki_certificate c = { .revoked_s = 0 };
    if (!vault_pki_begin(w) || !find_to_read(w, name, &c))
        return false;
    if (w->route->op != VAULT_PKI_CERT)
        return vault_pki_respond_raw(w, c.certificate, !strcmp(name, "crl"),
                                     !form[0] && !strcmp(name, "ca_chain") ? "pem" : form);
    if (!c.certificate.len)
        return vault_pki_check(w, ERR_CA_NOT_READY);
    vault_pki_put(w, "certificate", vault_pki_encode(w, c.certificate));
    if (!strcmp(name, "ca_chain"))
        vault_pki_put(w, name, vault_pki_encode(w, c.certificate));
    if (c.revoked_s)
        vault_pki_put(w, "issuer_id", json_string(vault_pki_issuer_id(w, c.issuer_id)));
    put_revocation(w, c.revoked_s);
    return true;
}

/* These routes have nothing to do: records expire by themselves, and a CRL is always current. */
bool vault_handle_pki_upkeep_request(struct vault_work *w)
{
    if (w->route->op == VAULT_PKI_CRL_CONFIG)
        return vault_respond_data(w, json_pack("{sssbsbsbsb}", "expiry", "72h", "disable", false,
                                               "auto_rebuild", true, "enable_delta", false,
                                               "ocsp_disable", true));
    if (w->route->op == VAULT_PKI_CRL_ROTATE)
        return vault_respond_data(w, json_pack("{sb}", "success", true));
    w->out.status = 202;
    vault_warn(w, "there is nothing to tidy: expired certificates are removed automatically");
    return true;
}
