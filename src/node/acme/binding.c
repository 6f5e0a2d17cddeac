/* External account bindings (RFC 8555 7.3.4). None is stored: the key ID is "NAME_ID_BOX", which
 * names a project's key, and holds the HMAC key in encrypted form. */
#include "api/rest/secret/pki.h"
#include "core/account/account.h"
#include "io/crypto/crypto.h"
#include "node/acme/acme_int.h"
#include "node/secrets/secrets.h"

bool acme_find_key(struct node *n, struct span name, struct span id, const struct span *secret,
                   struct project_role *out)
{
    struct account a;
    int64_t revision;
    uint8_t hash[ACCOUNT_HASH];
    if (account_load(n, name, &a, &revision) != ERR_OK ||
        !project_key_of(n->machine.auth, account_user(name, &n->turn), out) ||
        out->kind != PROJECT_APP)
        return false;
    if (secret)
        login_hash_secret(*secret, hash);
    for (size_t i = 0; i < a.n; i++)
        if (account_find(&a, id, secret ? hash : a.keys[i].hash, loop_wall_ms(n->loop)))
            return true;
    return false;
}

/* A caller that lies about its proxy only gets wrong URLs for itself. */
struct span acme_base_url(struct call *call, struct span ca)
{
    bool is_tls = call->from->tls || http_header_lists(&call->http, "x-forwarded-proto", "https");
    return ARENA_JOIN(&call->arena, span_text(is_tls ? "https://" : "http://"),
                      call->http.authority, SPAN("/v1/pki/"), ca, SPAN("/acme/"));
}

static struct span associated_data(struct span name, struct span id, struct arena *arena)
{
    return ARENA_JOIN(arena, SPAN("acme binding "), name, SPAN("_"), id);
}

enum err acme_check_binding(struct acme_call *c)
{
    const struct jdoc *binding = jdoc_get(c->jws.payload, "externalAccountBinding");
    struct jws jws;
    struct jwk jwk;
    struct buf key;
    if (!binding || binding->type == JDOC_NULL)
        return ACME_REFUSE(c, "externalAccountRequired",
                           "give the client the key ID and HMAC key from confman certificate acme");
    if (!acme_read_jws(binding, c->arena, &jws) || jdoc_get(jws.header, "nonce") ||
        !span_is(jdoc_get_text(jws.header, "alg"), "HS256") ||
        !span_equal(jdoc_get_text(jws.header, "url"), jdoc_get_text(c->jws.header, "url")) ||
        !acme_read_jwk(jws.payload, c->arena, &jwk) || !span_equal(jwk.json, c->jwk.json))
        return ACME_REFUSE(c, NULL,
                           "externalAccountBinding must be a JWS of the account's key, with alg "
                           "HS256, the request's url, and no nonce");
    if (!seal_is_unsealed(c->node))
        return ERR_SEALED;
    struct span box = jdoc_get_text(jws.header, "kid");
    c->key_name = span_cut(&box, '_');
    c->key_id = span_cut(&box, '_');
    buf_open(&key, &c->node->alloc);
    c->has_binding =
        secrets_decrypt_ca_key(c->node, associated_data(c->key_name, c->key_id, c->arena),
                               acme_decode(box, c->arena), &key) == ERR_OK &&
        crypto_equal(jws.signature, acme_mac(buf_all(&key), jws.content, c->arena));
    cipher_wipe(key.data, key.len);
    buf_close(&key);
    return c->has_binding ? ERR_OK
                          : ACME_DENY(c, "the key ID or the HMAC key is wrong; use a pair from one "
                                         "run of confman certificate acme");
}

/* ---- POST /v1/certificates/acme ---- */

struct binding_call {
    struct call_request request;
    struct call_resource resource;
    struct span name, id;
    struct project_role role;
    bool is_key;
    const char *detail;
};

#define FAIL(b, e, ...)                                                                            \
    ((b)->detail = arena_format(&(b)->request.call->arena, __VA_ARGS__), (enum err)(e))

/* A token that only acts as a key gets no binding, because that would outlast the token. */
static enum err describe(struct call_request *request)
{
    struct binding_call *b = request->context;
    struct call *call = request->call;
    struct span secret;
    b->is_key = account_token_split(call->caller.said, &b->name, &b->id, &secret) &&
                acme_find_key(call->node, b->name, b->id, &secret, &b->role);
    b->resource = b->is_key ? pki_permission(call->node->machine.kv, b->role.project,
                                             b->role.environment, &call->arena)
                            : (struct call_resource){ .verb = CALL_USER };
    return ERR_OK;
}

static enum err choose_ca(struct binding_call *b, const struct pki_ca **out)
{
    struct node *n = b->request.call->node;
    const struct pki_rest_request *asked = b->request.call->rest->pki;
    const struct kv *kv = n->machine.kv;
    struct span named = jdoc_get_text(asked->body, "ca");
    struct span grant = pki_grant_name(kv, b->role.project, b->role.environment, &n->turn);
    struct span project = asked->project.len ? asked->project : b->role.project;
    if (!span_equal(grant, pki_grant_name(kv, project, asked->environment, &n->turn)))
        return FAIL(b, ERR_BAD_REQUEST, "the key is of another project or environment");
    for (const struct pki_ca *ca = NULL; (ca = pki_next_ca(n, ca));) {
        if ((named.len && !span_equal(named, ca->name)) ||
            !kv_get(kv, pki_role_key(ca->store, grant, &n->turn), 0))
            continue;
        if (*out)
            return FAIL(b, ERR_BAD_REQUEST,
                        "the CAs %.*s and %.*s both have a grant; choose one with ca or --ca",
                        SPAN_ARG((*out)->name), SPAN_ARG(ca->name));
        *out = ca;
    }
    if (*out && span_contains((*out)->name, SPAN("/")))
        return FAIL(b, ERR_BAD_REQUEST,
                    "ACME needs a CA without a slash in its name; ask root to move %.*s",
                    SPAN_ARG((*out)->name));
    return !*out ? ERR_NO_GRANT : (*out)->n_issuers ? ERR_OK : ERR_CA_NOT_READY;
}

static enum err send_binding(struct binding_call *b, const struct pki_ca *ca)
{
    struct call *call = b->request.call;
    struct arena *arena = &call->arena;
    struct http_answer answer;
    uint8_t bytes[CIPHER_KEY] = { 0 };
    struct span key = span_of(bytes, sizeof(bytes));
    struct buf box;
    cipher_random(bytes, sizeof(bytes));
    bytes[0] &= 0x7f; /* A command line would take a first "-" for an option. */
    buf_open(&box, arena->alloc);
    enum err e =
        secrets_encrypt_ca_key(call->node, associated_data(b->name, b->id, arena), key, &box);
    struct span text = acme_encode(arena_take(arena, &box), arena);
    if (e != ERR_OK)
        return e;
    conn_mark_sensitive(call->conn);
    struct jsonw *w = http_begin_json_response(arena);
    jsonw_put_text(w, "directory",
                   ARENA_JOIN(arena, acme_base_url(call, ca->name), SPAN("directory")));
    jsonw_put_text(w, "key_id", ARENA_JOIN(arena, b->name, SPAN("_"), b->id, SPAN("_"), text));
    jsonw_put_text(w, "hmac_key", acme_encode(key, arena));
    cipher_wipe(bytes, sizeof(bytes));
    http_finish_json_response(w, 200, arena, &answer);
    http_answer_add_header(&answer, "cache-control", SPAN("no-store"));
    call_audit_no_op_write(&b->request);
    call_answer_http(call, &answer);
    return ERR_OK;
}

static void run(struct call_request *request)
{
    struct binding_call *b = request->context;
    const struct pki_ca *ca = NULL;
    enum err e = b->is_key ? choose_ca(b, &ca)
                           : FAIL(b, ERR_BAD_REQUEST,
                                  "an ACME client acts as an application's key, so call this with "
                                  "that key itself; see confman project key add");
    if (e != ERR_OK || (e = send_binding(b, ca)))
        call_refuse(request, e);
}

static void refused(struct call_request *request, enum err e)
{
    call_refuse_http(request->call, e, ((struct binding_call *)request->context)->detail);
}

void acme_handle_rest(struct call *call)
{
    static const struct call_ops ops = { .describe = describe, .run = run, .refused = refused };
    struct binding_call *b = ARENA_NEW(&call->arena, struct binding_call);
    b->request = (struct call_request){
        .ops = &ops, .context = b, .resources = &b->resource, .n_resources = 1, .writes = true
    };
    call_submit(call, &b->request);
}
