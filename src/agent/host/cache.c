/* Caches the last successful response to each lookup, to be served while no cluster member can be
 * reached. */
#include "agent/host/host_int.h"
#include "base/hash.h"

struct cached {
    struct cached *newer, *older;
    int64_t stored_ms;
    size_t key_len, value_len;
    uint8_t bytes[]; /* the key, and then the value */
};

static size_t size_of(const struct cached *i)
{
    return sizeof(*i) + i->key_len + i->value_len;
}

static void unlink_item(struct agent_cache *c, struct cached *i)
{
    *(i->newer ? &i->newer->older : &c->newest) = i->older;
    *(i->older ? &i->older->newer : &c->oldest) = i->newer;
}

static void make_newest(struct agent_cache *c, struct cached *i)
{
    i->newer = NULL;
    i->older = c->newest;
    *(c->newest ? &c->newest->newer : &c->oldest) = i;
    c->newest = i;
}

static void drop(struct agent_cache *c, struct cached *i)
{
    unlink_item(c, i);
    map_remove(&c->items, hash_bytes(span_of(i->bytes, i->key_len), 0));
    c->bytes -= size_of(i);
    mem_free(&cli_heap, i, size_of(i));
}

void agent_cache_put(struct agent *a, struct span key, struct span value)
{
    struct agent_cache *c = &a->cache;
    struct cached *i = map_get(&c->items, hash_bytes(key, 0));
    size_t size = sizeof(*i) + key.len + value.len;
    if (i)
        drop(c, i);
    if (!value.len || size > c->bytes_max)
        return;
    while (c->bytes + size > c->bytes_max)
        drop(c, c->oldest);
    i = mem_alloc(&cli_heap, size);
    i->stored_ms = loop_lasting_ms();
    i->key_len = key.len;
    i->value_len = value.len;
    memcpy(i->bytes, key.data, key.len);
    memcpy(i->bytes + key.len, value.data, value.len);
    map_set(&c->items, hash_bytes(key, 0), i);
    make_newest(c, i);
    c->bytes += size;
}

bool agent_cache_get(struct agent *a, struct span key, struct span *value, int64_t *age_ms)
{
    struct cached *i = map_get(&a->cache.items, hash_bytes(key, 0));
    if (!i || !span_equal(span_of(i->bytes, i->key_len), key))
        return false;
    unlink_item(&a->cache, i);
    make_newest(&a->cache, i);
    *value = span_of(i->bytes + i->key_len, i->value_len);
    *age_ms = loop_lasting_ms() - i->stored_ms;
    return true;
}

void agent_cache_drop_prefix(struct agent *a, struct span prefix)
{
    for (struct cached *i = a->cache.oldest, *next; i; i = next) {
        next = i->newer;
        if (span_starts(span_of(i->bytes, i->key_len), prefix))
            drop(&a->cache, i);
    }
}

void agent_cache_close(struct agent *a)
{
    while (a->cache.oldest)
        drop(&a->cache, a->cache.oldest);
    map_close(&a->cache.items);
}
