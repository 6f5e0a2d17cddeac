/* acme_int: what the files of node/acme share. */
#pragma once
#include "base/format.h"
#include "base/text.h"
#include "core/keys/keys.h"
#include "core/project/project.h"
#include "io/key/key.h"
#include "io/thread/thread.h"
#include "node/acme/acme.h"
#include "node/pki/pki.h"
#include "wire/jdoc/jdoc.h"

struct jws {
    const struct jdoc *header;
    const struct jdoc *payload; /* NULL if it is empty, as for a POST-as-GET */
    struct span content, signature;
};

struct jwk {
    struct key_numbers numbers;
    struct span json, thumbprint; /* RFC 7638 */
};

/* The worker's part of a call. It reads only the call's arena. */
struct acme_check {
    struct job job; /* must be first */
    struct acme_call *owner;
    const char *algorithm;
    struct span certificate; /* in DER, if the request revokes it */
    bool is_started, is_done;
    bool key_fits, is_valid, is_by_certificate;
    char serial[65]; /* of `certificate` */
};

struct acme_call {
    /* The first request finds out who has signed, and the second runs as that user. */
    struct call_request anonymous, request;
    struct call_resource resource;
    struct call *call;
    struct node *node;
    struct arena *arena;
    const struct acme_route *route;
    struct span ca_name, item; /* from the path */
    struct span base;          /* the URL up to and including "/acme/" */

    struct jws jws;
    struct jwk jwk;
    int64_t nonce_ms;
    struct acme_check check;
    struct span key_name, key_id; /* the project's key; empty if a certificate's key has signed */
    bool has_binding;             /* The request itself has proved that key. */

    /* These are valid for one pass. */
    struct pki_work work;
    struct span grant;
    const char *problem; /* ACME's name for the error, if the default does not fit */
    struct jsonw *json;
    struct http_answer answer;
};

#define ACME_FAIL(c, e, type, ...)                                                                 \
    ((c)->problem = (type), (c)->work.detail = arena_format((c)->arena, __VA_ARGS__), (enum err)(e))
#define ACME_REFUSE(c, type, ...) ACME_FAIL(c, ERR_BAD_REQUEST, type, __VA_ARGS__)
#define ACME_DENY(c, ...) ACME_FAIL(c, ERR_PERMISSION_DENIED, NULL, __VA_ARGS__)

static inline int64_t acme_now_ms(const struct acme_call *c)
{
    return loop_wall_ms(c->node->loop);
}

/* ---- jws.c ---- */

struct span acme_encode(struct span bytes, struct arena *arena);
struct span acme_decode(struct span text, struct arena *arena); /* empty if it is malformed */
struct span acme_hash(struct span bytes, struct arena *arena);  /* SHA-256, encoded */
struct span acme_mac(struct span key, struct span data, struct arena *arena);
/* Returns NULL unless the text is a JSON object. The result points into the text. */
const struct jdoc *acme_parse(struct span text, struct arena *arena);
bool acme_read_jws(const struct jdoc *object, struct arena *arena, struct jws *out);
bool acme_read_jwk(const struct jdoc *object, struct arena *arena, struct jwk *out);
struct span acme_make_nonce(struct acme_call *c, const struct pki_ca *ca);
/* Reads the request's body into c->jws, and checks all of it but the key and the signature. */
enum err acme_read_request(struct acme_call *c) MUST_CHECK;
/* Verifies c->jws with c->jwk. If it sets c->work.waits, c->anonymous runs again by itself. */
enum err acme_verify(struct acme_call *c) MUST_CHECK;

/* ---- account.c ---- */

/* Accounts and orders are stored as "EXPIRY_MS JSON". The key and fields are valid for one pass. */
struct acme_record {
    struct span key;
    const struct jdoc *fields; /* NULL if it is missing or has expired */
    int64_t until_ms;
};
struct acme_record acme_load(struct acme_call *c, const char *kind, struct span name);
/* Saves the record, with the fields that were written to `changes` in place of its own. */
struct jsonw *acme_begin_changes(struct acme_call *c);
void acme_save(struct acme_call *c, struct acme_record *r, struct jsonw *changes);

/* Sets c->jwk, and the project's key for which the request claims to be signed. */
enum err acme_find_signer(struct acme_call *c) MUST_CHECK;
/* Checks that the account and its project's key still count, and sets c->grant and c->resource. */
enum err acme_check_account(struct acme_call *c) MUST_CHECK;
void acme_keep_account(struct acme_call *c, int64_t used_until_ms);
enum err acme_new_account(struct acme_call *c) MUST_CHECK;
enum err acme_update_account(struct acme_call *c) MUST_CHECK;

/* ---- binding.c ---- */

/* True if the key is an application's, and valid now. With a secret, that must be the key's. */
bool acme_find_key(struct node *n, struct span name, struct span id, const struct span *secret,
                   struct project_role *out);
/* Checks the external account binding of a newAccount request, and sets the project's key. */
enum err acme_check_binding(struct acme_call *c) MUST_CHECK;
struct span acme_base_url(struct call *call, struct span ca);

/* ---- order.c ---- */

enum err acme_new_order(struct acme_call *c) MUST_CHECK;
enum err acme_get_order(struct acme_call *c) MUST_CHECK;
enum err acme_get_authorization(struct acme_call *c) MUST_CHECK;
enum err acme_finalize(struct acme_call *c) MUST_CHECK;
enum err acme_get_certificate(struct acme_call *c) MUST_CHECK;
enum err acme_revoke(struct acme_call *c) MUST_CHECK;

/* ---- acme.c ---- */

struct acme_route {
    const char *path; /* A final slash is followed by an item. */
    enum err (*run)(struct acme_call *c);
    enum { ACME_GET, ACME_POST_AS_GET, ACME_POST, ACME_POST_EITHER } kind;
};

static inline struct span acme_url(struct acme_call *c, const char *path, struct span item)
{
    return ARENA_JOIN(c->arena, c->base, span_text(path), item);
}

static inline struct jsonw *acme_respond(struct acme_call *c, int status)
{
    c->answer.status = status;
    return c->json = http_begin_json_response(c->arena);
}
