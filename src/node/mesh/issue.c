/* Issues certificates to services and validates them as credentials. Issuing writes to the log only
 * when it consumes a join token. */
#include "base/format.h"
#include "node/mesh/mesh_int.h"
#include "node/replication/replication.h"

bool mesh_serial_is_revoked(struct node *n, struct span serial)
{
    const struct mesh *m = n->state.mesh;
    return ca_is_serial_revoked_in_any_region(&m->authority, &m->regions, serial) ||
           mesh_denylist_has_cert(n, serial);
}

/* Returns NULL if the certificate is valid, or else the reason. */
static const char *validate_certificate(struct node *n, struct span chain, bool renewal,
                                        struct x509_cert_info *facts, struct mesh_name *name)
{
    const struct mesh *m = n->state.mesh;
    struct span domain;
    if (!m->has_authority ||
        !x509_parse_cert(chain, renewal ? m->trust.renewers : m->trust.issuers, &n->turn, facts) ||
        !mesh_parse_spiffe_id(facts->uri, &domain, name) ||
        !span_equal(domain, m->authority.domain))
        return "the old certificate is not from this mesh's authority: join again";
    if (mesh_serial_is_revoked(n, facts->serial))
        return "the old certificate was revoked: join again";
    if (mesh_now_s(n) >= facts->until_s + (renewal ? AUTHORITY_GRACE_S : 0))
        return "the old certificate expired more than 7 days ago: join again";
    return !renewal && mesh_now_s(n) < facts->from_s ? "the certificate is not valid yet" : NULL;
}

int64_t mesh_authenticate_certificate(struct node *n, struct span certificate, struct origin *peer)
{
    struct x509_cert_info facts;
    struct mesh_name name;
    if (validate_certificate(n, certificate, false, &facts, &name))
        return 0;
    if (peer) {
        buf_span(&peer->author, mesh_format_namespaced_service_name(MESH_USER, name, &n->turn));
        buf_span(&peer->mesh_serial, facts.serial);
    }
    return facts.until_s * 1000;
}

static const char *check_renewal(struct mesh_call *c)
{
    const struct mesh_rest_request *a = c->req;
    struct x509_cert_info facts;
    struct mesh_name name;
    const char *why = validate_certificate(c->node, a->chain, true, &facts, &name);
    if (!why && !mesh_name_equal(name, a->name))
        why = "the old certificate is for another service";
    if (!why && !x509_verify_signature(a->chain, a->csr, a->signature))
        why = "csr is not signed with the old certificate's key";
    return why;
}

static const char *check_permission(struct mesh_call *c)
{
    struct span key = mesh_format_namespaced_service_name(
        arena_text(&c->arena, keys_prefix(KEYS_IDENTITY)), c->req->name, &c->arena);
    if (mesh_may_write_store_key(&c->request, key))
        return NULL;
    return arena_format(&c->arena,
                        "this certificate needs a join token, or the right to write the key %s",
                        key.data);
}

static enum err authorize_issue(struct mesh_call *c, struct txn *t)
{
    const struct mesh_rest_request *a = c->req;
    enum err anonymous = c->request.credential_error;
    if (anonymous == ERR_OK)
        anonymous =
            call_authorize_list_item(&c->request, call_acl_resource_for_key(CALL_USER, SPAN_NONE));
    if (a->chain.len)
        c->detail = check_renewal(c);
    else if (a->token.len)
        c->detail = mesh_is_join_token(a->token) ? mesh_check_and_consume_join_token(c, t)
                                                 : mesh_check_kubernetes_token(c);
    else if (anonymous != ERR_OK)
        return http_refuse(
            &c->detail, anonymous,
            "a first certificate needs a join token from `confman mesh admit`, or a login");
    else
        c->detail = check_permission(c);
    if (!c->detail && !auth_who(c->node->machine.auth,
                                mesh_format_namespaced_service_name(MESH_USER, a->name, &c->arena)))
        c->detail = "the service is not admitted to the mesh: run `confman mesh admit`";
    return c->detail ? ERR_MESH_PROOF : ERR_OK;
}

enum err mesh_get_trust_bundle(struct mesh_call *c)
{
    const struct mesh *m = c->node->state.mesh;
    jsonw_put_text(&c->w, "domain", m->authority.domain);
    jsonw_put_number(&c->w, "version", m->trust.version);
    jsonw_put_number(&c->w, "epoch", m->authority.epoch);
    jsonw_put_number(&c->w, "now_s", mesh_now_s(c->node));
    if (m->trust.version > c->req->version) {
        jsonw_put_text(&c->w, "roots", m->trust.roots);
        jsonw_put_text(&c->w, "crl", mesh_get_current_crls(c->node, &c->arena));
    }
    return ERR_OK;
}

static struct ca_signer signer_now(const struct node *n)
{
    const struct mesh *m = n->state.mesh;
    const struct ca_regional_issuer *own =
        ca_active_regional_issuer(&m->authority, &m->regions, mesh_now_s(n));
    struct ca_signer s = *ca_active_signer(&m->authority);
    if (own) {
        s.issuer = own->certificate;
        s.issuer_key = own->key;
    }
    return s;
}

static enum err issue(struct mesh_call *c)
{
    const struct ca_state *a = &c->node->state.mesh->authority;
    struct ca_signer s = signer_now(c->node);
    struct mesh_name name = c->req->name;
    struct x509_cert_info facts;
    int64_t now_s = mesh_now_s(c->node), left_s = s.issuer_until_s - now_s;
    int64_t ttl_s = a->ttl_s < left_s ? a->ttl_s : left_s;
    struct x509_cert_spec order = {
        .kind = X509_KIND_SERVICE,
        .request = c->req->csr,
        .uri = (const char *)mesh_format_spiffe_id(a->domain, name, &c->arena).data,
        .signer = s.issuer,
        .from_s = now_s - AUTHORITY_SKEW_S,
        .until_s = now_s + ttl_s
    };
    if (ttl_s < AUTHORITY_TTL_MIN_S)
        return http_refuse(&c->detail, ERR_MESH_STATE,
                           "the issuing certificate has expired: run `confman mesh renew`");
    if (span_is(name.ns, "default") && mesh_is_host_name(name.service))
        order.dns = arena_format(&c->arena, "%.*s.svc", SPAN_ARG(name.service));
    enum err e =
        mesh_decrypt_private_key(c->node, s.issuer, s.issuer_key, &c->arena, &order.signer_key);
    if (e != ERR_OK)
        return e;
    struct span leaf = x509_issue_cert(&order, &c->arena);
    if (!x509_parse_cert(leaf, SPAN_NONE, &c->arena, &facts))
        return http_refuse(&c->detail, ERR_BAD_REQUEST,
                           "csr must be a signed certificate request in PEM, for a P-256 key");
    c->serial = facts.serial;
    jsonw_put_text(&c->w, "chain", ARENA_JOIN(&c->arena, leaf, s.issuer));
    jsonw_put_text(&c->w, "serial", facts.serial);
    jsonw_put_number(&c->w, "ttl_s", ttl_s);
    /* Renew at about half the lifetime, with jitter so that instances that started together drift
     * apart. */
    jsonw_put_number(&c->w, "renew_after_s", ttl_s * (450 + (int64_t)(loop_random() % 100)) / 1000);
    return mesh_get_trust_bundle(c);
}

enum err mesh_issue_certificate(struct mesh_call *c)
{
    struct txn t = { .arena = &c->node->turn };
    enum err e = authorize_issue(c, &t);
    /* A standby or removed cluster issues no certificates. The active regions may not trust its CA,
     * and its list of revocations is outdated. */
    const char *inactive = region_explain_unusable_keys(c->node);
    if (e == ERR_OK && inactive)
        e = http_refuse(&c->detail, ERR_REGION_JOINING,
                        arena_format(&c->arena,
                                     "%s, so no certificates are issued here: use another "
                                     "cluster, or see confman region status",
                                     inactive));
    if (e == ERR_OK)
        e = issue(c);
    if (e == ERR_OK && t.n_ops)
        mesh_commit_txn_and_respond(c, &t);
    return e;
}
