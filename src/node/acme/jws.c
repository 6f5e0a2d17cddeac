/* Signed requests (RFC 8555 6.2, RFC 7515), their nonces, and the threads that verify them. */
#include <stdio.h>
#include "io/cipher/cipher.h"
#include "io/crypto/crypto.h"
#include "node/acme/acme_int.h"

enum { THREADS = 2, TIME_DIGITS = 16, STAMP_DIGITS = 32, NONCE_DIGITS = 64 };

struct acme {
    struct worker *pool;
};

/* ---- encodings ---- */

struct span acme_encode(struct span bytes, struct arena *arena)
{
    struct buf b;
    buf_open(&b, arena->alloc);
    base64_encode(bytes, true, &b);
    return arena_take(arena, &b);
}

struct span acme_decode(struct span text, struct arena *arena)
{
    struct buf b;
    buf_open(&b, arena->alloc);
    if (!base64_decode(text, true, &b))
        buf_reset(&b);
    return arena_take(arena, &b);
}

struct span acme_hash(struct span bytes, struct arena *arena)
{
    uint8_t hash[CIPHER_HASH];
    cipher_hash(bytes, hash);
    return acme_encode(span_of(hash, sizeof(hash)), arena);
}

struct span acme_mac(struct span key, struct span data, struct arena *arena)
{
    struct buf b;
    buf_open(&b, arena->alloc);
    crypto_hmac("SHA256", key, data, &b);
    return arena_take(arena, &b);
}

const struct jdoc *acme_parse(struct span text, struct arena *arena)
{
    struct jdoc *doc;
    struct jdoc_fault fault;
    return jdoc_read(text, arena, &doc, &fault) == ERR_OK && doc->type == JDOC_OBJECT ? doc : NULL;
}

bool acme_read_jws(const struct jdoc *object, struct arena *arena, struct jws *out)
{
    struct span header = jdoc_get_text(object, "protected");
    struct span payload = jdoc_get_text(object, "payload");
    *out = (struct jws){ .header = acme_parse(acme_decode(header, arena), arena),
                         .payload = acme_parse(acme_decode(payload, arena), arena),
                         .content = ARENA_JOIN(arena, header, SPAN("."), payload),
                         .signature = acme_decode(jdoc_get_text(object, "signature"), arena) };
    return out->header && jdoc_get_typed(object, "payload", JDOC_STRING) &&
           (out->payload || !payload.len) && !jdoc_get(object, "header") &&
           !jdoc_get(object, "signatures") && !jdoc_get(out->header, "crit") &&
           !jdoc_get(out->header, "b64");
}

bool acme_read_jwk(const struct jdoc *object, struct arena *arena, struct jwk *out)
{
    struct span type = arena_copy(arena, jdoc_get_text(object, "kty"));
    struct span curve = arena_copy(arena, jdoc_get_text(object, "crv"));
    bool is_rsa = span_is(type, "RSA"), is_ec = span_is(type, "EC");
    struct span x = jdoc_get_text(object, is_rsa ? "n" : "x");
    struct span y = is_rsa || is_ec ? jdoc_get_text(object, is_rsa ? "e" : "y") : SPAN_NONE;
    out->numbers =
        (struct key_numbers){ type, curve, acme_decode(x, arena), acme_decode(y, arena) };
    if (is_rsa)
        out->json = arena_format_span(arena, "{\"e\":\"%.*s\",\"kty\":\"RSA\",\"n\":\"%.*s\"}",
                                      SPAN_ARG(y), SPAN_ARG(x));
    else
        out->json = arena_format_span(
            arena, "{\"crv\":\"%.*s\",\"kty\":\"%.*s\",\"x\":\"%.*s%s%.*s\"}", SPAN_ARG(curve),
            SPAN_ARG(type), SPAN_ARG(x), is_ec ? "\",\"y\":\"" : "", SPAN_ARG(y));
    out->thumbprint = acme_hash(out->json, arena);
    return *key_methods(&out->numbers) && out->numbers.first.len &&
           (out->numbers.second.len || !(is_rsa || is_ec));
}

/* ---- nonces ---- */

/* Every member has the CA's encrypted key, even while it is sealed, and no client can read it. The
 * cluster's ID keeps a request from being repeated in a region that has not yet heard of it. */
static struct span sign_stamp(struct acme_call *c, const struct pki_ca *ca, struct span stamp)
{
    struct span cluster = span_of(&c->node->header.cluster_id, sizeof(c->node->header.cluster_id));
    struct span key = ARENA_JOIN(c->arena, cluster, ca->issuers[0].sealed_key);
    struct span mac = acme_mac(key, stamp, c->arena);
    char digits[NONCE_DIGITS - STAMP_DIGITS];
    hex_encode(span_of(mac.data, sizeof(digits) / 2), digits);
    return ARENA_JOIN(c->arena, stamp, span_of(digits, sizeof(digits)));
}

struct span acme_make_nonce(struct acme_call *c, const struct pki_ca *ca)
{
    char stamp[STAMP_DIGITS];
    uint64_t random;
    cipher_random(&random, sizeof(random));
    hex_encode_u64((uint64_t)acme_now_ms(c), stamp);
    hex_encode_u64(random, stamp + TIME_DIGITS);
    return sign_stamp(c, ca, span_of(stamp, sizeof(stamp)));
}

static bool read_nonce(struct acme_call *c, struct span nonce)
{
    uint64_t ms;
    if (nonce.len != NONCE_DIGITS || !hex_parse_u64(span_of(nonce.data, TIME_DIGITS), &ms) ||
        !crypto_equal(nonce, sign_stamp(c, c->work.ca, span_of(nonce.data, STAMP_DIGITS))))
        return false;
    c->nonce_ms = (int64_t)ms;
    return c->nonce_ms > acme_now_ms(c) - ACME_NONCE_MS &&
           c->nonce_ms < acme_now_ms(c) + ACME_NONCE_MS;
}

enum err acme_read_request(struct acme_call *c)
{
    const struct http_request *r = &c->call->http;
    struct span type = SPAN_NONE, url = acme_url(c, c->route->path, c->item);
    http_header_find(r, "content-type", &type);
    if (!http_is_word(http_trim(span_cut(&type, ';')), "application/jose+json"))
        return ACME_FAIL(c, ERR_MEDIA_TYPE, NULL, "the body must be application/jose+json");
    if (r->body.len > LOGIN_UNPROVEN_BYTES_MAX)
        return ACME_FAIL(c, ERR_BODY_TOO_LARGE, NULL, "a request has at most %d bytes",
                         LOGIN_UNPROVEN_BYTES_MAX);
    if (!acme_read_jws(acme_parse(r->body, c->arena), c->arena, &c->jws))
        return ACME_REFUSE(c, NULL,
                           "the body must be a flattened JWS with only a protected header, and "
                           "with a JSON object or nothing as its payload");
    if (!span_equal(jdoc_get_text(c->jws.header, "url"), url))
        return ACME_DENY(c,
                         "the url in the JWS must be %.*s; a proxy must keep the Host header, and "
                         "set X-Forwarded-Proto",
                         SPAN_ARG(url));
    if (!read_nonce(c, jdoc_get_text(c->jws.header, "nonce")))
        return ACME_REFUSE(c, "badNonce", "the nonce is unknown or too old; use this response's");
    if (c->route->kind != ACME_POST_EITHER && !c->jws.payload != (c->route->kind != ACME_POST))
        return ACME_REFUSE(c, NULL, "the payload must be %s",
                           c->jws.payload ? "empty, because this cannot be changed" : "an object");
    return ERR_OK;
}

/* ---- signatures ---- */

static bool verify_and_close(struct key *k, const struct jws *jws)
{
    bool is_valid = key_verify(k, jws->content, jws->signature);
    key_close(k);
    return is_valid;
}

static void check_signature(struct job *job)
{
    struct acme_check *j = (struct acme_check *)job;
    const struct acme_call *c = j->owner;
    struct x509_facts facts;
    struct alloc heap;
    struct arena arena;
    struct key *k;
    j->key_fits = key_open_numbers(j->algorithm, &c->jwk.numbers, &k) == ERR_OK;
    j->is_valid = j->key_fits && verify_and_close(k, &c->jws);
    if (!j->is_valid || !j->certificate.len)
        return;
    alloc_heap(&heap);
    arena_open_small(&arena, &heap);
    if (x509_read_facts(j->certificate, &arena, &facts)) {
        struct span pem = x509_der_to_pem("PUBLIC KEY", facts.public_key, &arena);
        snprintf(j->serial, sizeof(j->serial), "%.*s", SPAN_ARG(facts.serial));
        j->is_by_certificate = !c->key_name.len && key_open_pem(j->algorithm, pem, &k) == ERR_OK &&
                               verify_and_close(k, &c->jws);
    }
    arena_close(&arena);
}

static void signature_checked(struct job *job)
{
    struct acme_call *c = ((struct acme_check *)job)->owner;
    c->check.is_done = true;
    if (!call_release_hold(c->call))
        return;
    if (c->node->state.acme->pool)
        call_resume(&c->anonymous);
    else
        call_refuse(&c->anonymous, ERR_STOPPED);
}

static enum err start_check(struct acme_call *c)
{
    struct worker *pool = c->node->state.acme->pool;
    uint64_t client = call_hash_user_or_host(c->call);
    const char *const *method = key_methods(&c->jwk.numbers);
    while (*method && !span_is(jdoc_get_text(c->jws.header, "alg"), *method))
        method++;
    if (!*method)
        return ACME_REFUSE(c, "badSignatureAlgorithm", "alg does not fit the key; use %s",
                           *key_methods(&c->jwk.numbers));
    /* A host's own jobs count twice, so it cannot fill the queue for the others. */
    if (!pool || thread_count_jobs(pool) + thread_count_waiting_jobs_of_client(pool, client) >=
                     ACME_JOBS_MAX)
        return ERR_OVERLOADED;
    c->check = (struct acme_check){ .job = { .run = check_signature, .done = signature_checked },
                                    .owner = c,
                                    .algorithm = *method,
                                    .is_started = true };
    if (c->route->run == acme_revoke)
        c->check.certificate = acme_decode(jdoc_get_text(c->jws.payload, "certificate"), c->arena);
    call_hold(c->call);
    thread_submit_for_client(pool, &c->check.job, client);
    return ERR_OK;
}

enum err acme_verify(struct acme_call *c)
{
    if ((c->work.waits = !c->check.is_done))
        return c->check.is_started ? ERR_OK : start_check(c);
    if (!c->check.key_fits)
        return ACME_REFUSE(c, "badPublicKey",
                           "the key is not on its curve, or is an RSA key "
                           "without 2048 to 8192 bits");
    return c->check.is_valid ? ERR_OK : ACME_REFUSE(c, NULL, "the signature of the JWS is wrong");
}

static bool open_state(struct node *n)
{
    n->state.acme = mem_zero(&n->alloc, sizeof(struct acme));
    n->state.acme->pool =
        thread_pool_open(&n->alloc, n->loop, "confman-acme", THREAD_NORMAL, THREADS);
    return true;
}

static void end(struct node *n)
{
    struct worker *pool = n->state.acme ? n->state.acme->pool : NULL;
    if (!pool)
        return;
    n->state.acme->pool = NULL;
    thread_drain(pool);
    thread_close(pool);
}

static void close_state(struct node *n)
{
    if (n->state.acme)
        mem_free(&n->alloc, n->state.acme, sizeof(struct acme));
    n->state.acme = NULL;
}

const struct subsystem acme_subsystem = {
    .name = "acme", .open = open_state, .end = end, .close = close_state
};
