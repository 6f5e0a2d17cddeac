/* provider_int: the cache of an external Vault's secrets, and the requests that fill it. */
#pragma once
#include "io/fetch/fetch.h"
#include "link/provider/provider.h"
#include "node/provider/provider.h"

enum {
    PROVIDER_PATHS_MAX = 1000,    /* paths cached per member */
    PROVIDER_WAITING_MAX = 10000, /* calls waiting for Vault */
    PROVIDER_WAIT_MS = 10000,     /* total wait of one call, for all its references */
    PROVIDER_REQUEST_MS = 3000,
};

/* A request that runs on the worker thread. It has its own memory, which is wiped when freed. */
struct vault_request {
    struct job job;
    const struct params *params;
    const atomic_bool *stop;
    void *owner;
    struct alloc heap;
    struct arena arena;
    const char *url, *body; /* body is NULL for a GET */
    int64_t requested_ms;
    int status;      /* HTTP status; 0 if there was no response */
    const char *why; /* error text; NULL on success */
    struct provider_response answer;
};
struct vault_request *vault_request_open(struct node *n, struct span path, struct span body);
void vault_request_close(struct node *n, struct vault_request *r);

struct vault_cache *vault_cache_open(struct node *n);
void vault_cache_close(struct vault_cache *cache);
void vault_cache_tick(struct vault_cache *cache);
size_t vault_cache_entry_count(const struct vault_cache *cache);
/* Gets the JSON of the Vault secret at s->path from the cache. On a miss it queries Vault, sets
 * s->pending and returns an error. */
enum err vault_cache_get_nonblocking(struct node *n, struct referenced_secret *s) MUST_CHECK;
/* Gets the JSON of the Vault secret at s->path from the cache. On a miss it queries Vault, sets
 * s->pending and suspends the call, which runs again later. */
enum err vault_cache_get(struct call *call, struct referenced_secret *s) MUST_CHECK;
