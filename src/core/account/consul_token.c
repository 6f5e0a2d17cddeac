/* Derives a service account's name and key from the secret of a Consul token. */
#include "core/account/consul_token.h"
#include "base/format.h"
#include "base/text.h"

enum { NAME_BYTES = 10 };

bool consul_token_derive_from_secret(struct span secret,
                                     void (*sha256)(struct span data, uint8_t *out),
                                     struct arena *arena, struct consul_token *out)
{
    uint8_t digest[ACCOUNT_HASH], name[2 * NAME_BYTES];
    struct buf b;
    /* Reject a secret that is too short, or that could be one of confman's own tokens. confman's
     * login tokens and Vault tokens contain a dot, and its API keys start with
     * ACCOUNT_TOKEN_PREFIX. */
    if (secret.len < CONSUL_TOKEN_SECRET_MIN || memchr(secret.data, '.', secret.len) ||
        span_starts(secret, SPAN(ACCOUNT_TOKEN_PREFIX)))
        return false;
    sha256(ARENA_JOIN(arena, SPAN("confman consul token:"), secret), digest);
    buf_open(&b, arena->alloc);
    base64_encode(span_of(digest, sizeof(digest)), true, &b);
    sha256(buf_all(&b), out->hash);
    hex_encode(span_of(out->hash, NAME_BYTES), name);
    out->account = ARENA_JOIN(arena, SPAN(CONSUL_TOKEN_ACCOUNTS), span_of(name, sizeof(name)));
    out->key = ARENA_JOIN(arena, SPAN(ACCOUNT_TOKEN_PREFIX), out->account,
                          SPAN("_" CONSUL_TOKEN_KEY_ID "_"), buf_all(&b));
    buf_close_wiped(&b);
    return true;
}
