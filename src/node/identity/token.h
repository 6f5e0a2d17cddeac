/* token: a cache of verified credentials: the owners of simple tokens, and the signed tokens and
 * passwords that were recently found valid.
 *
 * The cache is a bounded LRU table in this node's memory. It stores the SHA-256 of each secret,
 * never the secret itself. A full table evicts from the user with the most entries, so that one
 * user cannot displace all others. Times are from loop_now_ms. */
#pragma once
#include <stdbool.h>
#include <stdint.h>
#include "base/alloc.h"
#include "base/map.h"
#include "base/span.h"
#include "base/tree.h"

enum {
    /* Number of random letters in an etcd simple token, which continues with "." and a log index
     * (etcd's simple_token.go). */
    TOKEN_LETTERS = 16,
    TOKEN_SIMPLE_MAX = TOKEN_LETTERS + 1 + 20,
    TOKEN_HASH = 32,
    TOKENS_MAX = 65536,
    PRINCIPAL_MAX = 1024, /* bytes in a caller's name */
};

/* A shared, reference-counted user name. */
struct principal {
    struct alloc *alloc;
    uint32_t holders;
    uint32_t len;
    uint8_t name[];
};

/* The reference count starts at 1. */
struct principal *principal_new(struct alloc *alloc, struct span name);
struct principal *principal_ref(struct principal *u); /* adds a reference; u may be NULL */
void principal_unref(struct principal *u);
struct span principal_name(const struct principal *u); /* returns an empty span if u is NULL */

/* Each entry is in two LRU lists: that of the table, and that of its user. */
enum lru_kind { LRU_TABLE, LRU_USER, LRU_KINDS };

struct proof_list {
    struct proof *oldest, *newest;
};

struct proof {
    struct proof *older[LRU_KINDS], *newer[LRU_KINDS];
    struct token_user *user;
    struct principal *who;
    uint64_t number;      /* a log index, an auth revision or a password ID; see struct logins */
    uint64_t signing_key; /* see struct caller */
    int64_t until_ms;
    int64_t shared_until_ms; /* when the other members expire this simple token */
    uint8_t hash[TOKEN_HASH];
};

struct tokens {
    struct alloc *alloc;
    struct map by_hash; /* keyed by the first 8 bytes of the hash */
    struct proof_list lru;
    struct tree users_by_name, users_by_count;
    uint64_t changes; /* how often an entry was added or removed */
    size_t n, max;
    uint64_t dropped; /* entries evicted because the table was full */
};

void token_cache_open(struct tokens *t, struct alloc *alloc, size_t max);
void token_cache_close(struct tokens *t);

/* Adds an entry and returns it, replacing any entry with the same hash. */
struct proof *token_cache_add(struct tokens *t, const uint8_t hash[TOKEN_HASH], struct span user,
                              uint64_t number, int64_t until_ms);
/* Returns the entry and marks it most recently used, or returns NULL if it is absent or expired.
 * The pointer is valid until the next operation on the table. */
struct proof *token_cache_find(struct tokens *t, const uint8_t hash[TOKEN_HASH], int64_t now_ms);
void token_cache_remove(struct tokens *t, struct proof *p);
void token_cache_remove_user(struct tokens *t, struct span user);
void token_cache_clear(struct tokens *t);
/* Drops expired entries from the least recently used end, up to the first one that expires
 * within horizon_ms. An entry that lives longer goes to the other end, so that it hides none. */
void token_cache_remove_expired(struct tokens *t, int64_t now_ms, int64_t horizon_ms);

/* ---- etcd's simple tokens: random letters, a dot and a log index ---- */

/* token_make_random_letters turns TOKEN_RANDOM random bytes into letters. It skips bytes of 208 and
 * above, which would bias the result, so it needs more bytes than letters. It returns false if too
 * many were skipped; retry with new bytes. */
enum { TOKEN_RANDOM = 40 };
bool token_make_random_letters(const uint8_t random[TOKEN_RANDOM], char out[TOKEN_LETTERS + 1]);
/* Splits a simple token into its letters and log index. Returns false if it is not a simple
 * token. */
bool token_parse_simple(struct span token, struct span *letters, uint64_t *index);
/* True if the token begins as a JWT does. A simple token's random letters can begin like that too,
 * but do not count. */
bool token_looks_like_jwt(struct span token);
void token_hash(struct span secret, uint8_t out[TOKEN_HASH]);
