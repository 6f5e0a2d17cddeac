/* Orders, their certificates, and revocation (RFC 8555 7.4 to 7.6). */
#include "base/number.h"
#include "base/time.h"
#include "node/acme/acme_int.h"

static struct acme_record load_order(struct acme_call *c, struct span id)
{
    return acme_load(c, "order", ARENA_JOIN(&c->node->turn, c->key_name, SPAN("/"), id));
}

static enum err find_order(struct acme_call *c, struct span id, struct acme_record *out)
{
    *out = load_order(c, id);
    return span_equal(jdoc_get_text(out->fields, "account"), c->jwk.thumbprint) &&
                   jdoc_get_typed(out->fields, "identifiers", JDOC_ARRAY)
               ? ERR_OK
               : ACME_FAIL(c, ERR_NOT_FOUND, NULL,
                           "the account has no such order, or it has expired; make a new one");
}

static void put_identifier(struct jsonw *w, bool is_ip, struct span value)
{
    jsonw_put_string(w, "type", is_ip ? "ip" : "dns");
    jsonw_put_text(w, "value", value);
    jsonw_object_end(w);
}

static enum err send_order(struct acme_call *c, int status, struct span id,
                           const struct acme_record *order)
{
    const struct jdoc *identifiers = jdoc_get(order->fields, "identifiers");
    struct span serial = jdoc_get_text(order->fields, "serial");
    struct jsonw *w = acme_respond(c, status);
    jsonw_put_string(w, "status", serial.len ? "valid" : "ready");
    jsonw_put_time(w, "expires", order->until_ms);
    jsonw_put_raw(w, "identifiers", jdoc_serialize(identifiers, &c->node->turn));
    jsonw_put_text_if_set(w, "notAfter", jdoc_get_text(order->fields, "notAfter"));
    jsonw_put_array(w, "authorizations");
    for (unsigned i = 0; i < identifiers->n; i++)
        jsonw_text(w,
                   acme_url(c, "authz/", arena_format_span(c->arena, "%.*s/%u", SPAN_ARG(id), i)));
    jsonw_array_end(w);
    jsonw_put_text(w, "finalize", acme_url(c, "finalize/", id));
    if (serial.len)
        jsonw_put_text(w, "certificate", acme_url(c, "certificate/", serial));
    http_answer_add_header(&c->answer, "location", acme_url(c, "order/", id));
    return ERR_OK;
}

/* Reads the identifiers and the lifetime of a request or of a stored order. */
static enum err read_order(struct acme_call *c, const struct jdoc *fields, struct pki_order *out)
{
    const struct jdoc *list = jdoc_get_typed(fields, "identifiers", JDOC_ARRAY);
    struct span end = jdoc_get_text(fields, "notAfter"), *names[CERT_NAME_TYPES];
    struct cert_list *of = out->request.names.of;
    int64_t end_ms = 0;
    *out = (struct pki_order){ .role = c->grant };
    if (!list || !list->n || list->n > PKI_NAMES_MAX)
        return ACME_REFUSE(c, NULL, "an order has 1 to %d identifiers", PKI_NAMES_MAX);
    if (jdoc_get_text(fields, "notBefore").len || jdoc_get_text(fields, "profile").len)
        return ACME_REFUSE(c, NULL, "notBefore and profile are not supported; leave them out");
    if (end.len && (!rfc3339_parse(end, &end_ms) || end_ms <= acme_now_ms(c)))
        return ACME_REFUSE(c, NULL, "notAfter must be a future time as in RFC 3339");
    out->request.until_s = end_ms / 1000;
    for (size_t t = 0; t < CERT_NAME_TYPES; t++)
        of[t].items = names[t] = ARENA_ARRAY(&c->node->turn, struct span, list->n);
    for (size_t i = 0; i < list->n; i++) {
        struct span type = jdoc_get_text(&list->items[i], "type");
        enum cert_name_type t = span_is(type, "ip") ? CERT_IP : CERT_DNS;
        struct span name = names[t][of[t].n++] = jdoc_get_text(&list->items[i], "value");
        if (t == CERT_DNS && (!span_is(type, "dns") || span_contains(name, SPAN("@"))))
            return ACME_REFUSE(c, "unsupportedIdentifier", "an identifier is a dns name or an ip");
    }
    return ERR_OK;
}

enum err acme_new_order(struct acme_call *c)
{
    struct arena *turn = &c->node->turn;
    struct span id = acme_hash(c->jws.content, c->arena), all = load_order(c, SPAN_NONE).key;
    struct acme_record order;
    struct pki_order o;
    struct pki_role role;
    struct cert_profile p;
    if (find_order(c, id, &order) == ERR_OK)
        return send_order(c, 201, id, &order);
    c->work.detail = NULL;
    enum err e = read_order(c, c->jws.payload, &o);
    if (e != ERR_OK || (e = pki_check_order(&c->work, &o, NULL, &role, &p)))
        return e == ERR_CERTIFICATE_REFUSED ? (c->problem = "rejectedIdentifier", e) : e;
    if (kv_count(c->node->machine.kv, all, kv_prefix_end(all, turn)) >= ACME_ORDERS_MAX)
        return ACME_FAIL(c, ERR_RATE_LIMITED, NULL,
                         "the key %.*s has made %d orders in the last hour; try again later",
                         SPAN_ARG(c->key_name), ACME_ORDERS_MAX);
    struct jsonw *w = acme_begin_changes(c);
    jsonw_put_text(w, "account", c->jwk.thumbprint);
    jsonw_put_text_if_set(w, "notAfter", jdoc_get_text(c->jws.payload, "notAfter"));
    jsonw_put_array(w, "identifiers");
    for (size_t t = 0; t < CERT_NAME_TYPES; t++)
        for (size_t i = 0; i < p.names.of[t].n; i++) {
            jsonw_object(w);
            put_identifier(w, t == CERT_IP, p.names.of[t].items[i]);
        }
    jsonw_array_end(w);
    order = (struct acme_record){ order.key, NULL, acme_now_ms(c) + ACME_ORDER_MS };
    acme_save(c, &order, w);
    return send_order(c, 201, id, &order);
}

enum err acme_get_order(struct acme_call *c)
{
    struct acme_record order;
    enum err e = find_order(c, c->item, &order);
    return e != ERR_OK ? e : send_order(c, 200, c->item, &order);
}

enum err acme_get_authorization(struct acme_call *c)
{
    struct span rest = c->item;
    struct acme_record order;
    int64_t i;
    enum err e = find_order(c, span_cut(&rest, '/'), &order);
    const struct jdoc *list = jdoc_get(order.fields, "identifiers");
    if (e != ERR_OK || !number_read(rest, &i) || i < 0 || i >= list->n)
        return ERR_NOT_FOUND;
    struct span name = jdoc_get_text(&list->items[i], "value");
    bool is_wildcard = span_starts(name, SPAN("*."));
    struct jsonw *w = acme_respond(c, 200);
    jsonw_put_string(w, "status", "valid");
    jsonw_put_time(w, "expires", order.until_ms);
    jsonw_put_object(w, "identifier");
    put_identifier(w, span_is(jdoc_get_text(&list->items[i], "type"), "ip"),
                   span_from(name, is_wildcard ? 2 : 0));
    jsonw_put_raw(w, "challenges", SPAN("[]"));
    jsonw_put_bool_if_set(w, "wildcard", is_wildcard);
    return ERR_OK;
}

/* Returns a name of `a` that `b` lacks, or nothing. */
static struct span find_extra_name(const struct cert_names *a, const struct cert_names *b)
{
    for (size_t t = 0; t < CERT_NAME_TYPES; t++)
        for (size_t i = 0; i < a->of[t].n; i++)
            if (!span_list_contains(b->of[t].items, b->of[t].n, a->of[t].items[i]))
                return a->of[t].items[i];
    return SPAN_NONE;
}

static enum err issue(struct acme_call *c, const struct jdoc *order, struct span der,
                      struct pki_issued *out)
{
    struct pki_work *w = &c->work;
    const struct x509_csr *csr;
    struct pki_order o;
    struct pki_role role;
    struct cert_profile p;
    enum err e = read_order(c, order, &o);
    if (e != ERR_OK || (e = pki_read_csr(w, der, &csr)) || w->waits)
        return e;
    struct cert_names ordered = o.request.names;
    o.request.names = (struct cert_names){ .common_name = SPAN_NONE };
    if ((e = pki_check_order(w, &o, csr, &role, &p)))
        return e;
    struct span name = find_extra_name(&p.names, &ordered);
    if (name.len || (name = find_extra_name(&ordered, &p.names)).len)
        return ACME_REFUSE(c, "badCSR",
                           "the CSR must have the order's names, but only one has %.*s",
                           SPAN_ARG(name));
    struct span agent = SPAN_NONE;
    http_header_find(&c->call->http, "user-agent", &agent);
    agent = span_cut(&agent, ' ');
    o.client = utf8_truncate(span_cut(&agent, '/'), 64);
    /* The hosts that share a project's key and a name must not seem to renew each other's. */
    o.instance = ARENA_JOIN(c->arena, SPAN("account-"), utf8_truncate(c->jwk.thumbprint, 12));
    o.csr = der;
    return pki_issue(w, &o, out);
}

enum err acme_finalize(struct acme_call *c)
{
    struct arena *turn = &c->node->turn;
    struct span der = acme_decode(jdoc_get_text(c->jws.payload, "csr"), turn);
    struct span hash = acme_hash(der, turn);
    struct acme_record order;
    struct pki_issued issued;
    enum err e = find_order(c, c->item, &order);
    if (e != ERR_OK)
        return e;
    if (!der.len)
        return ACME_REFUSE(c, "badCSR", "csr must be a signing request in DER and base64url");
    /* A client that has missed the response gets it again. */
    if (jdoc_get(order.fields, "serial"))
        return span_equal(hash, jdoc_get_text(order.fields, "csr"))
                   ? send_order(c, 200, c->item, &order)
                   : ACME_FAIL(c, ERR_PERMISSION_DENIED, "orderNotReady",
                               "the order already has its certificate; make a new order");
    if ((e = issue(c, order.fields, der, &issued)) || c->work.waits)
        return e;
    struct jsonw *w = acme_begin_changes(c);
    jsonw_put_text(w, "serial", issued.record.serial);
    jsonw_put_text(w, "csr", hash);
    acme_save(c, &order, w);
    acme_keep_account(c, issued.record.until_s * 1000);
    return send_order(c, 200, c->item, &order);
}

enum err acme_get_certificate(struct acme_call *c)
{
    const struct pki_ca *ca = c->work.ca;
    struct pki_certificate r;
    if (!pki_find_certificate(c->node, ca, c->item, c->arena, &r) || !span_equal(r.role, c->grant))
        return ERR_CERTIFICATE_NOT_FOUND;
    /* The chain is that of the certificate's own issuer, even if that has been replaced since. */
    struct pki_ca then = *ca;
    while (then.n_issuers > 1 && !span_equal(then.issuers[0].id, r.issuer_id))
        memmove(then.issuers, then.issuers + 1, --then.n_issuers * sizeof(*then.issuers));
    struct span chain = pki_chain_to_send(&then, acme_now_ms(c) / 1000, c->arena);
    /* certbot refuses a certificate that comes alone, so a root sends itself. */
    c->answer.status = 200;
    c->answer.body =
        ARENA_JOIN(c->arena, r.certificate, chain.len ? chain : then.issuers[0].certificate);
    http_answer_add_header(&c->answer, "content-type", SPAN("application/pem-certificate-chain"));
    return ERR_OK;
}

enum err acme_revoke(struct acme_call *c)
{
    const struct jdoc *reason = jdoc_get(c->jws.payload, "reason");
    struct pki_certificate r;
    int64_t code;
    if (!c->check.serial[0])
        return ACME_REFUSE(c, NULL, "certificate must be a certificate in DER and base64url");
    /* These are the reasons that a subscriber can have (RFC 5280 5.3.1). CRLs give none. */
    if (reason && reason->type != JDOC_NULL &&
        (!jdoc_to_uint(reason, &code) || code > 5 || code == 2))
        return ACME_REFUSE(c, "badRevocationReason", "reason must be 0, 1, 3, 4 or 5");
    if (!pki_find_certificate(c->node, c->work.ca, span_text(c->check.serial), c->arena, &r) ||
        !span_equal(x509_pem_to_der(r.certificate, &c->node->turn), c->check.certificate))
        return ERR_CERTIFICATE_NOT_FOUND;
    if (c->key_name.len ? !span_equal(r.role, c->grant) : !c->check.is_by_certificate)
        return ACME_DENY(c, "to revoke a certificate, sign with its key, or with an account of its "
                            "project and environment");
    if (r.revoked_s)
        return ACME_REFUSE(c, "alreadyRevoked", "the certificate is already revoked");
    pki_revoke(&c->work, &r);
    c->answer.status = 200;
    return ERR_OK;
}
