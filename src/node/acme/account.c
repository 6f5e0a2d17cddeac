/* Stored records, and accounts (RFC 8555 7.3). */
#include "base/number.h"
#include "node/acme/acme_int.h"

enum { CONTACT_BYTES_MAX = 320, DAY_MS = 24 * 3600 * 1000 };

/* ---- records ---- */

struct acme_record acme_load(struct acme_call *c, const char *kind, struct span name)
{
    struct arena *turn = &c->node->turn;
    struct acme_record r = { .key = ARENA_JOIN(turn, keys_prefix(KEYS_PKI_ACME), c->work.ca->store,
                                               SPAN("/"), span_text(kind), SPAN("/"), name) };
    const struct kv_version *v = kv_get(c->node->machine.kv, r.key, 0);
    struct span value = v ? kv_value(v) : SPAN_NONE;
    if (number_read(span_cut(&value, ' '), &r.until_ms) && r.until_ms > acme_now_ms(c))
        r.fields = acme_parse(value, turn);
    return r;
}

struct jsonw *acme_begin_changes(struct acme_call *c)
{
    return http_begin_json_response(&c->node->turn);
}

void acme_save(struct acme_call *c, struct acme_record *r, struct jsonw *changes)
{
    struct arena *turn = &c->node->turn;
    const struct jdoc *changed =
        acme_parse(ARENA_JOIN(turn, buf_all(changes->out), SPAN("}")), turn);
    for (size_t i = 0; r->fields && i < r->fields->n; i++) {
        if (jdoc_member(changed, r->fields->items[i].name))
            continue;
        jsonw_key(changes, r->fields->items[i].name);
        jsonw_raw(changes, jdoc_serialize(&r->fields->items[i], turn));
    }
    struct http_answer json;
    struct buf value;
    http_finish_json_response(changes, 200, turn, &json);
    r->fields = acme_parse(json.body, turn);
    buf_open(&value, turn->alloc);
    buf_format(&value, "%lld ", (long long)r->until_ms);
    buf_span(&value, http_trim(json.body));
    txn_require_unchanged(c->work.txn, c->node->machine.kv, r->key);
    txn_put(c->work.txn, r->key, &value);
}

/* ---- who has signed ---- */

static struct acme_record load_account(struct acme_call *c)
{
    return acme_load(c, "account", c->jwk.thumbprint);
}

/* An account whose project's key has ended counts as missing, so that it can be bound again. */
static bool exists(struct acme_call *c, const struct jdoc *account)
{
    struct project_role role;
    return jdoc_get_bool(account, "deactivated") ||
           acme_find_key(c->node, jdoc_get_text(account, "key"), jdoc_get_text(account, "key_id"),
                         NULL, &role);
}

static enum err refuse_account(struct acme_call *c)
{
    return ACME_REFUSE(c, "accountDoesNotExist",
                       "the account does not exist or has expired; register with the key ID and "
                       "HMAC key from confman certificate acme");
}

static enum err take_signer(struct acme_call *c, const struct jdoc *account)
{
    c->key_name = arena_copy(c->arena, jdoc_get_text(account, "key"));
    c->key_id = arena_copy(c->arena, jdoc_get_text(account, "key_id"));
    return c->key_name.len && acme_read_jwk(jdoc_get(account, "jwk"), c->arena, &c->jwk)
               ? ERR_OK
               : refuse_account(c);
}

enum err acme_find_signer(struct acme_call *c)
{
    const struct jdoc *jwk = jdoc_get(c->jws.header, "jwk");
    struct span kid = jdoc_get_text(c->jws.header, "kid"), name = SPAN_NONE;
    bool is_new = c->route->run == acme_new_account;
    if (!jwk == !kid.len || (jwk ? !is_new && c->route->run != acme_revoke : is_new))
        return ACME_REFUSE(c, NULL,
                           "the JWS must have jwk for newAccount, jwk or kid for revokeCert, and "
                           "otherwise kid");
    if (!jwk) {
        /* The host may be that of another member. */
        http_find_text(kid, "/acme/account/", &name);
        return take_signer(c, acme_load(c, "account", name).fields);
    }
    if (!acme_read_jwk(jwk, c->arena, &c->jwk))
        return ACME_REFUSE(c, "badPublicKey",
                           "jwk must be an RSA, P-256, P-384, P-521 or Ed25519 key");
    if (!is_new)
        return ERR_OK;
    const struct jdoc *account = load_account(c).fields;
    if (exists(c, account))
        return take_signer(c, account);
    return jdoc_get_bool(c->jws.payload, "onlyReturnExisting") ? refuse_account(c)
                                                               : acme_check_binding(c);
}

enum err acme_check_account(struct acme_call *c)
{
    const struct kv *kv = c->node->machine.kv;
    const struct jdoc *account = load_account(c).fields;
    struct project_role role;
    if (jdoc_get_bool(account, "deactivated"))
        return ACME_FAIL(c, ERR_AUTH_TOKEN, NULL, "the account is deactivated; register a new one");
    if (!account && !c->has_binding)
        return refuse_account(c);
    /* Some clients register again by themselves if they are told that the account is gone. */
    if (!acme_find_key(c->node, c->key_name, c->key_id, NULL, &role))
        return ACME_FAIL(c, c->has_binding ? ERR_PERMISSION_DENIED : ERR_BAD_REQUEST,
                         c->has_binding ? NULL : "accountDoesNotExist",
                         "the key %.*s was rotated or removed, or has expired; run confman "
                         "certificate acme with the current key, and register again",
                         SPAN_ARG(c->key_name));
    c->grant = pki_grant_name(kv, role.project, role.environment, c->arena);
    c->resource = pki_permission(kv, role.project, role.environment, c->arena);
    return ERR_OK;
}

/* The extra day keeps the orders of one day from conflicting on their account. */
void acme_keep_account(struct acme_call *c, int64_t used_until_ms)
{
    struct acme_record account = load_account(c);
    int64_t until_ms = used_until_ms + (int64_t)ACME_ACCOUNT_DAYS * DAY_MS;
    if (account.until_ms >= until_ms)
        return;
    account.until_ms = until_ms + DAY_MS;
    acme_save(c, &account, acme_begin_changes(c));
}

/* ---- requests ---- */

static enum err check_contacts(struct acme_call *c, const struct jdoc **out)
{
    const struct jdoc *list = jdoc_get(c->jws.payload, "contact");
    if (!list || list->type == JDOC_NULL)
        return ERR_OK;
    if (list->type != JDOC_ARRAY || list->n > ACME_CONTACTS_MAX)
        return ACME_REFUSE(c, NULL, "contact must be a list of at most %d URLs", ACME_CONTACTS_MAX);
    for (size_t i = 0; i < list->n; i++) {
        struct span url = list->items[i].text;
        if (list->items[i].type != JDOC_STRING || !span_starts(url, SPAN("mailto:")))
            return ACME_REFUSE(c, "unsupportedContact", "a contact must be a mailto: URL");
        if (url.len > CONTACT_BYTES_MAX || !span_contains(url, SPAN("@")))
            return ACME_REFUSE(c, "invalidContact", "a contact must be one e-mail address");
    }
    *out = list;
    return ERR_OK;
}

static void put_json(struct acme_call *c, struct jsonw *w, const char *name, const struct jdoc *v)
{
    if (v)
        jsonw_put_raw(w, name, jdoc_serialize(v, &c->node->turn));
}

static enum err send_account(struct acme_call *c, int status, const struct jdoc *account)
{
    struct jsonw *w = acme_respond(c, status);
    jsonw_put_string(w, "status", jdoc_get_bool(account, "deactivated") ? "deactivated" : "valid");
    put_json(c, w, "contact", jdoc_get(account, "contact"));
    if (status == 201)
        put_json(c, w, "externalAccountBinding",
                 jdoc_get(c->jws.payload, "externalAccountBinding"));
    http_answer_add_header(&c->answer, "location", acme_url(c, "account/", c->jwk.thumbprint));
    return ERR_OK;
}

enum err acme_new_account(struct acme_call *c)
{
    const struct kv *kv = c->node->machine.kv;
    const struct jdoc *contacts = NULL;
    struct acme_record account = load_account(c);
    if (exists(c, account.fields))
        return send_account(c, 200, account.fields);
    if (!kv_get(kv, pki_role_key(c->work.ca->store, c->grant, &c->node->turn), 0))
        return ERR_NO_GRANT;
    if (kv_count_by_author(kv, acme_load(c, "account", SPAN_NONE).key, c->request.user,
                           ACME_ACCOUNTS_MAX) >= ACME_ACCOUNTS_MAX)
        return ACME_FAIL(c, ERR_RATE_LIMITED, NULL,
                         "the key %.*s has %d accounts; let clients keep theirs between starts",
                         SPAN_ARG(c->key_name), ACME_ACCOUNTS_MAX);
    enum err e = check_contacts(c, &contacts);
    if (e != ERR_OK)
        return e;
    struct jsonw *w = acme_begin_changes(c);
    jsonw_put_raw(w, "jwk", c->jwk.json);
    jsonw_put_text(w, "key", c->key_name);
    jsonw_put_text(w, "key_id", c->key_id);
    jsonw_put_number(w, "nonce_ms", c->nonce_ms - 1);
    put_json(c, w, "contact", contacts);
    account.fields = NULL;
    account.until_ms = acme_now_ms(c) + (int64_t)ACME_ACCOUNT_DAYS * DAY_MS;
    acme_save(c, &account, w);
    return send_account(c, 201, account.fields);
}

enum err acme_update_account(struct acme_call *c)
{
    const struct jdoc *contacts = NULL;
    struct acme_record account = load_account(c);
    bool deactivates = span_is(jdoc_get_text(c->jws.payload, "status"), "deactivated");
    enum err e = span_equal(c->item, c->jwk.thumbprint)
                     ? check_contacts(c, &contacts)
                     : ACME_DENY(c, "this is the URL of another account");
    if (e != ERR_OK || !(contacts || deactivates))
        return e != ERR_OK ? e : send_account(c, 200, account.fields);
    if (c->nonce_ms <= jdoc_get_uint(account.fields, "nonce_ms", 0))
        return ACME_REFUSE(c, "badNonce",
                           "the account has changed since; use this response's nonce");
    struct jsonw *w = acme_begin_changes(c);
    jsonw_put_number(w, "nonce_ms", c->nonce_ms);
    jsonw_put_bool_if_set(w, "deactivated", deactivates);
    put_json(c, w, "contact", contacts);
    /* The record must outlast the nonce with which the account was created. */
    if (account.until_ms < acme_now_ms(c) + ACME_ORDER_MS)
        account.until_ms += ACME_ORDER_MS;
    acme_save(c, &account, w);
    return send_account(c, 200, account.fields);
}
