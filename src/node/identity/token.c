#include "node/identity/token.h"
#include <openssl/crypto.h>
#include <openssl/evp.h>
#include "base/check.h"
#include "base/number.h"

/* The cache of verified credentials, and the format of simple tokens; see token.h. */

struct principal *principal_new(struct alloc *alloc, struct span name)
{
    CHECK(name.len > 0 && name.len <= PRINCIPAL_MAX);
    struct principal *u = mem_alloc(alloc, sizeof(*u) + name.len);
    *u = (struct principal){ .alloc = alloc, .holders = 1, .len = (uint32_t)name.len };
    memcpy(u->name, name.data, name.len);
    return u;
}

struct principal *principal_ref(struct principal *u)
{
    if (u)
        u->holders++;
    return u;
}

void principal_unref(struct principal *u)
{
    if (!u)
        return;
    CHECK(u->holders > 0);
    if (--u->holders == 0)
        mem_free(u->alloc, u, sizeof(*u) + u->len);
}

struct span principal_name(const struct principal *u)
{
    return u ? span_of(u->name, u->len) : SPAN_NONE;
}

/* ---- the users that have entries ---- */

struct token_user {
    struct tree_node by_name; /* must be first, so that a cast recovers this struct */
    struct tree_node by_count;
    struct principal *who;
    struct proof_list lru;
    size_t count;
    uint64_t changed; /* the table's `changes` when count was set */
};

static struct token_user *user_of_count_node(const struct tree_node *node)
{
    return (struct token_user *)((uintptr_t)node - offsetof(struct token_user, by_count));
}

static int compare_names(const void *key, const struct tree_node *node)
{
    const struct token_user *u = (const struct token_user *)node;
    return span_compare(*(const struct span *)key, principal_name(u->who));
}

/* The highest count comes first, and among equal counts the one that was set first. */
static int compare_counts(const void *key, const struct tree_node *node)
{
    const struct token_user *a = key, *b = user_of_count_node(node);
    if (a->count != b->count)
        return a->count > b->count ? -1 : 1;
    return (a->changed > b->changed) - (a->changed < b->changed);
}

static struct token_user *find_user(const struct tokens *t, struct span name)
{
    return (struct token_user *)tree_find(&t->users_by_name, &name);
}

static struct token_user *find_or_add_user(struct tokens *t, struct span name)
{
    struct token_user *u = find_user(t, name);
    if (!u) {
        u = mem_zero(t->alloc, sizeof(*u));
        u->who = principal_new(t->alloc, name);
        tree_insert(&t->users_by_name, &name, &u->by_name);
    }
    return u;
}

/* Frees the user if count is 0. */
static void set_count(struct tokens *t, struct token_user *u, size_t count)
{
    if (u->count)
        tree_remove(&t->users_by_count, u);
    u->count = count;
    u->changed = ++t->changes;
    if (count) {
        tree_insert(&t->users_by_count, u, &u->by_count);
        return;
    }
    struct span name = principal_name(u->who);
    tree_remove(&t->users_by_name, &name);
    principal_unref(u->who);
    mem_free(t->alloc, u, sizeof(*u));
}

/* ---- the table ---- */

enum { SKIPS_MAX = 4096 }; /* long-lived entries that one search for expired ones passes */

static uint64_t slot_of(const uint8_t hash[TOKEN_HASH])
{
    uint64_t v;
    memcpy(&v, hash, sizeof(v));
    return v;
}

void token_cache_open(struct tokens *t, struct alloc *alloc, size_t max)
{
    static const struct tree_type names = { .compare = compare_names };
    static const struct tree_type counts = { .compare = compare_counts };
    *t = (struct tokens){
        .alloc = alloc, .max = max, .users_by_name.type = &names, .users_by_count.type = &counts
    };
    CHECK(max > 0);
    map_open(&t->by_hash, alloc);
}

void token_cache_close(struct tokens *t)
{
    token_cache_clear(t);
    map_close(&t->by_hash);
}

static void unlink_from(struct proof_list *list, struct proof *p, enum lru_kind k)
{
    if (p->older[k])
        p->older[k]->newer[k] = p->newer[k];
    else
        list->oldest = p->newer[k];
    if (p->newer[k])
        p->newer[k]->older[k] = p->older[k];
    else
        list->newest = p->older[k];
}

static void append_to(struct proof_list *list, struct proof *p, enum lru_kind k)
{
    p->older[k] = list->newest;
    p->newer[k] = NULL;
    if (list->newest)
        list->newest->newer[k] = p;
    else
        list->oldest = p;
    list->newest = p;
}

static void unlink_proof(struct tokens *t, struct proof *p)
{
    unlink_from(&t->lru, p, LRU_TABLE);
    unlink_from(&p->user->lru, p, LRU_USER);
}

static void link_newest(struct tokens *t, struct proof *p)
{
    append_to(&t->lru, p, LRU_TABLE);
    append_to(&p->user->lru, p, LRU_USER);
}

void token_cache_remove(struct tokens *t, struct proof *p)
{
    CHECK(map_remove(&t->by_hash, slot_of(p->hash)) == p);
    unlink_proof(t, p);
    set_count(t, p->user, p->user->count - 1);
    mem_free(t->alloc, p, sizeof(*p));
    t->n--;
}

struct proof *token_cache_add(struct tokens *t, const uint8_t hash[TOKEN_HASH], struct span user,
                              uint64_t number, int64_t until_ms)
{
    /* If two hashes share their first 8 bytes, the older entry is evicted. */
    struct proof *before = map_get(&t->by_hash, slot_of(hash));
    if (before)
        token_cache_remove(t, before);
    if (t->n == t->max) {
        struct token_user *own = find_user(t, user);
        struct token_user *largest = user_of_count_node(tree_first(&t->users_by_count));
        token_cache_remove(t, (own && own->count == largest->count ? own : largest)->lru.oldest);
        t->dropped++;
    }
    struct proof *p = mem_zero(t->alloc, sizeof(*p));
    p->user = find_or_add_user(t, user);
    set_count(t, p->user, p->user->count + 1);
    p->who = p->user->who;
    p->number = number;
    p->until_ms = p->shared_until_ms = until_ms;
    memcpy(p->hash, hash, TOKEN_HASH);
    map_set(&t->by_hash, slot_of(hash), p);
    link_newest(t, p);
    t->n++;
    return p;
}

struct proof *token_cache_find(struct tokens *t, const uint8_t hash[TOKEN_HASH], int64_t now_ms)
{
    struct proof *p = map_get(&t->by_hash, slot_of(hash));
    if (!p || CRYPTO_memcmp(p->hash, hash, TOKEN_HASH) != 0)
        return NULL;
    if (p->until_ms <= now_ms) {
        token_cache_remove(t, p);
        return NULL;
    }
    unlink_proof(t, p);
    link_newest(t, p);
    return p;
}

void token_cache_remove_user(struct tokens *t, struct span user)
{
    for (struct token_user *u; (u = find_user(t, user)) != NULL;)
        token_cache_remove(t, u->lru.oldest);
}

void token_cache_clear(struct tokens *t)
{
    while (t->lru.oldest)
        token_cache_remove(t, t->lru.oldest);
}

void token_cache_remove_expired(struct tokens *t, int64_t now_ms, int64_t horizon_ms)
{
    size_t skips = t->n < SKIPS_MAX ? t->n : SKIPS_MAX;
    for (struct proof *p; (p = t->lru.oldest) != NULL;) {
        if (p->until_ms <= now_ms) {
            token_cache_remove(t, p);
            continue;
        }
        if (p->until_ms <= now_ms + horizon_ms || !skips--)
            return;
        unlink_from(&t->lru, p, LRU_TABLE);
        append_to(&t->lru, p, LRU_TABLE);
    }
}

/* ---- simple tokens ---- */

static const char letters_of[] = "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ";
enum { LETTERS = sizeof(letters_of) - 1, FAIR = 256 / LETTERS * LETTERS };

bool token_make_random_letters(const uint8_t random[TOKEN_RANDOM], char out[TOKEN_LETTERS + 1])
{
    size_t n = 0;
    for (size_t i = 0; i < TOKEN_RANDOM && n < TOKEN_LETTERS; i++)
        if (random[i] < FAIR)
            out[n++] = letters_of[random[i] % LETTERS];
    out[n] = 0;
    return n == TOKEN_LETTERS;
}

bool token_parse_simple(struct span token, struct span *letters, uint64_t *index)
{
    if (token.len < TOKEN_LETTERS + 2 || token.len > TOKEN_SIMPLE_MAX ||
        token.data[TOKEN_LETTERS] != '.')
        return false;
    *letters = span_of(token.data, TOKEN_LETTERS);
    struct span digits = span_from(token, TOKEN_LETTERS + 1);
    return number_digits(digits, index) == digits.len;
}

bool token_looks_like_jwt(struct span token)
{
    struct span letters;
    uint64_t index;
    return token.len > 2 && span_starts(token, SPAN("ey")) &&
           !token_parse_simple(token, &letters, &index);
}

void token_hash(struct span secret, uint8_t out[TOKEN_HASH])
{
    CHECK(EVP_Digest(secret.data, secret.len, out, NULL, EVP_sha256(), NULL) == 1);
}
