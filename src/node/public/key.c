/* Verifies public keys. Only accounts that exist are cached, so visitors cannot grow the cache. */
#include "base/format.h"
#include "base/hash.h"
#include "core/project/project.h"
#include "node/config/config.h"
#include "node/public/public_int.h"

void public_keys_forget(struct node *n)
{
    struct visitors *all = n->state.visitors;
    for (size_t i = 0; i < all->key_list.n; i++) {
        arena_close(&all->key_list.items[i]->arena);
        mem_free(&n->alloc, all->key_list.items[i], sizeof(struct public_key));
    }
    VEC_CLOSE(&all->key_list, &n->alloc);
    map_close(&all->keys);
    map_open(&all->keys, &n->alloc);
}

static struct public_key *cache_entry(struct node *n, struct span name)
{
    struct visitors *all = n->state.visitors;
    uint64_t id = hash_bytes(name, all->seed);
    struct public_key *k = map_get(&all->keys, id);
    if (k)
        return k;
    k = mem_zero(&n->alloc, sizeof(*k));
    arena_open(&k->arena, &n->alloc);
    map_set(&all->keys, id, k);
    VEC_PUSH(&all->key_list, &n->alloc, k);
    return k;
}

static void load(struct public_key *k, struct span name, const struct kv_version *record)
{
    arena_reset(&k->arena);
    k->name = arena_copy(&k->arena, name);
    k->prefix = ARENA_JOIN(&k->arena, project_of_key_account(name), SPAN("."));
    k->revision = record->mod_revision;
    k->generation = 0;
    k->flags = (struct flagset_public){ .n = 0 };
    if (account_read(kv_value(record), &k->arena, &k->account) != ERR_OK)
        k->account = (struct account){ .n = 0 };
}

const struct public_key *public_key_find(struct node *n, const struct public_token *token)
{
    const struct kv *kv = n->machine.kv;
    const struct kv_version *record = kv_get(kv, account_place(token->account, &n->turn), 0);
    if (!record || !project_exists(kv, project_of_key_account(token->account)))
        return NULL;
    struct public_key *k = cache_entry(n, token->account);
    if (k->revision != record->mod_revision || !span_equal(k->name, token->account))
        load(k, token->account, record);
    if (!account_is_public(&k->account) ||
        !account_find(&k->account, token->id, token->hash, loop_wall_ms(n->loop)))
        return NULL;
    struct flagsets *cache = config_get_flag_cache(n);
    k->set = flagsets_get(cache, kv, k->account.public_environment);
    if (!k->generation || (k->generation != flagset_generation(k->set) &&
                           flagset_public_may_be_outdated(&k->flags, k->prefix, cache, k->epoch))) {
        load(k, token->account, record); /* This frees the old list. */
        k->flags = flagset_list_public(k->set, k->prefix, &k->arena);
    }
    k->generation = flagset_generation(k->set);
    k->epoch = flagsets_epoch(cache);
    return k;
}
