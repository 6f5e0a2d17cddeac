/* SipHash-2-4 over the concatenation of two spans. */
#include "base/siphash.h"

struct state {
    uint64_t v[4];
};

static uint64_t rotate_left(uint64_t x, int bits)
{
    return x << bits | x >> (64 - bits);
}

static void sip_round(struct state *s)
{
    uint64_t *v = s->v;
    v[0] += v[1];
    v[2] += v[3];
    v[1] = rotate_left(v[1], 13) ^ v[0];
    v[3] = rotate_left(v[3], 16) ^ v[2];
    v[0] = rotate_left(v[0], 32);
    v[2] += v[1];
    v[0] += v[3];
    v[1] = rotate_left(v[1], 17) ^ v[2];
    v[3] = rotate_left(v[3], 21) ^ v[0];
    v[2] = rotate_left(v[2], 32);
}

static void absorb_word(struct state *s, uint64_t word)
{
    s->v[3] ^= word;
    sip_round(s);
    sip_round(s);
    s->v[0] ^= word;
}

/* Feeds the bytes of `in` into the hash. *word holds the bytes that do not yet fill an 8-byte
 * block, and *n counts all bytes fed so far. */
static void absorb_span(struct state *s, struct span in, uint64_t *word, uint64_t *n)
{
    for (size_t i = 0; i < in.len;) {
        if (*n % 8 == 0 && in.len - i >= 8) {
            uint64_t whole;
            memcpy(&whole, in.data + i, sizeof(whole));
#if __BYTE_ORDER__ == __ORDER_BIG_ENDIAN__
            whole = __builtin_bswap64(whole);
#endif
            absorb_word(s, whole);
            *n += 8;
            i += 8;
            continue;
        }
        *word |= (uint64_t)in.data[i++] << (*n % 8 * 8);
        if (++*n % 8 == 0) {
            absorb_word(s, *word);
            *word = 0;
        }
    }
}

uint64_t siphash(struct siphash_key key, struct span first_part, struct span second_part)
{
    struct state s = { { key.low ^ 0x736f6d6570736575u, key.high ^ 0x646f72616e646f6du,
                         key.low ^ 0x6c7967656e657261u, key.high ^ 0x7465646279746573u } };
    uint64_t word = 0, n = 0;
    absorb_span(&s, first_part, &word, &n);
    absorb_span(&s, second_part, &word, &n);
    absorb_word(&s, word | n << 56);
    s.v[2] ^= 0xff;
    for (int i = 0; i < 4; i++)
        sip_round(&s);
    return s.v[0] ^ s.v[1] ^ s.v[2] ^ s.v[3];
}
