/* Signs a webhook's request according to Standard Webhooks 1.0. */
#include <openssl/hmac.h>
#include <openssl/sha.h>
#include "base/check.h"
#include "base/format.h"
#include "base/text.h"
#include "link/notify/notify.h"

#define SECRET_PREFIX "whsec_"

enum { SECRET_MIN = 24, ID_BYTES = 18 };

const char *notify_make_secret(const uint8_t random[NOTIFY_SECRET_BYTES], struct arena *arena)
{
    struct buf text;
    buf_open(&text, arena->alloc);
    buf_text(&text, SECRET_PREFIX);
    base64_encode(span_of(random, NOTIFY_SECRET_BYTES), false, &text);
    const char *secret = arena_text(arena, buf_all(&text));
    buf_close_wiped(&text);
    return secret;
}

bool notify_sign(struct span secret, struct span body, int64_t now_ms, struct arena *arena,
                 const char *headers[NOTIFY_SIGNATURE_HEADERS])
{
    uint8_t digest[SHA256_DIGEST_LENGTH];
    long long now_s = now_ms / 1000;
    struct buf key, text;
    buf_open(&key, arena->alloc);
    buf_open(&text, arena->alloc);
    if (span_starts(secret, SPAN(SECRET_PREFIX)))
        secret = span_from(secret, strlen(SECRET_PREFIX));
    bool good = base64_decode_standard_or_url(secret, &key) && key.len >= SECRET_MIN;
    if (good) {
        CHECK(EVP_Digest(body.data, body.len, digest, NULL, EVP_sha256(), NULL));
        buf_text(&text, "msg_");
        base64_encode(span_of(digest, ID_BYTES), true, &text);
        headers[0] = arena_format(arena, "webhook-id: %.*s", SPAN_ARG(buf_all(&text)));
        headers[1] = arena_format(arena, "webhook-timestamp: %lld", now_s);
        buf_format(&text, ".%lld.", now_s);
        buf_span(&text, body);
        CHECK(HMAC(EVP_sha256(), key.data, (int)key.len, text.data, text.len, digest, NULL));
        buf_reset(&text);
        buf_text(&text, "webhook-signature: v1,");
        base64_encode(span_of(digest, sizeof(digest)), false, &text);
        headers[2] = arena_text(arena, buf_all(&text));
    }
    buf_close_wiped(&key);
    buf_close(&text);
    return good;
}
