/* Signs requests with AWS Signature Version 4. libcurl can do that too, but its versions disagree
 * on how a query is encoded: 8.14 gets one with "%2B" wrong. */
#include <ctype.h>
#include <openssl/hmac.h>
#include <stdlib.h>
#include <time.h>
#include "base/check.h"
#include "base/url.h"
#include "io/cipher/cipher.h"
#include "io/kms/kms_int.h"

static const char *to_hex(struct kms_call *c, const uint8_t hash[CIPHER_HASH])
{
    char *text = arena_zero(&c->arena, 2 * CIPHER_HASH + 1);
    hex_encode(span_of(hash, CIPHER_HASH), text);
    return text;
}

static const char *hash_to_hex(struct kms_call *c, struct span bytes)
{
    uint8_t hash[CIPHER_HASH];
    cipher_hash(bytes, hash);
    return to_hex(c, hash);
}

static struct span hmac(struct kms_call *c, struct span key, struct span text)
{
    uint8_t *out = arena_alloc(&c->arena, CIPHER_HASH);
    CHECK(HMAC(EVP_sha256(), key.data, (int)key.len, text.data, text.len, out, NULL) != NULL);
    return span_of(out, CIPHER_HASH);
}

static void add_header(struct kms_call *c, struct fetch *f, const char *name, const char *value)
{
    CHECK(f->n_headers < FETCH_HEADERS_MAX);
    f->headers[f->n_headers++] = arena_format(&c->arena, "%s: %s", name, value);
}

static int compare_lines(const void *a, const void *b)
{
    return strcmp(*(char *const *)a, *(char *const *)b);
}

/* Returns the canonical form of all headers, and sets *names to the list of their names. */
static const char *canonical_headers(struct kms_call *c, const struct fetch *f, const char **names)
{
    char *lines[FETCH_HEADERS_MAX];
    const char *text = "";
    for (size_t i = 0; i < f->n_headers; i++) {
        int len = (int)strcspn(f->headers[i], ":");
        lines[i] = arena_text(&c->arena, arena_format_span(&c->arena, "%.*s:%s", len, f->headers[i],
                                                           f->headers[i] + len + 2));
        for (int k = 0; k < len; k++)
            lines[i][k] = (char)tolower((unsigned char)lines[i][k]);
    }
    qsort(lines, f->n_headers, sizeof(*lines), compare_lines);
    *names = "";
    for (size_t i = 0; i < f->n_headers; i++) {
        text = arena_format(&c->arena, "%s%s\n", text, lines[i]);
        *names = arena_format(&c->arena, "%s%s%.*s", *names, i ? ";" : "",
                              (int)strcspn(lines[i], ":"), lines[i]);
    }
    return text;
}

void kms_aws_sign(struct kms_call *c, const struct aws_credentials *who, const char *service,
                  struct fetch *f)
{
    struct arena *a = &c->arena;
    struct url u = { .has_login = false };
    struct tm now;
    char date[sizeof("20060102T150405Z")];
    const char *names, *body = hash_to_hex(c, f->form ? span_text(f->form) : f->bytes);
    (void)url_parse(span_text(f->url), &u); /* fetch_do refuses what is not a URL */
    strftime(date, sizeof(date), "%Y%m%dT%H%M%SZ", gmtime_r(&(time_t){ time(NULL) }, &now));
    add_header(c, f, "Host", arena_text(a, u.hosts));
    add_header(c, f, "X-Amz-Date", date);
    if (strcmp(service, "s3") == 0)
        add_header(c, f, "X-Amz-Content-Sha256", body);
    if (who->token[0])
        add_header(c, f, "X-Amz-Security-Token", who->token);
    const char *headers = canonical_headers(c, f, &names);
    const char *method = f->method ? f->method : f->form || f->bytes.data ? "POST" : "GET";
    struct span request =
        arena_format_span(a, "%s\n/%s\n%s\n%s\n%s\n%s", method, arena_text(a, u.path),
                          arena_text(a, u.query), headers, names, body);
    const char *scope =
        arena_format(a, "%.8s/%s/%s/aws4_request", date, kms_aws_region(c), service);
    struct span key = arena_format_span(a, "AWS4%s", who->secret);
    for (struct span rest = span_text(scope); rest.len;)
        key = hmac(c, key, span_cut(&rest, '/'));
    struct span text =
        arena_format_span(a, "AWS4-HMAC-SHA256\n%s\n%s\n%s", date, scope, hash_to_hex(c, request));
    add_header(c, f, "Authorization",
               arena_format(a, "AWS4-HMAC-SHA256 Credential=%s/%s, SignedHeaders=%s, Signature=%s",
                            who->id, scope, names, to_hex(c, hmac(c, key, text).data)));
}
