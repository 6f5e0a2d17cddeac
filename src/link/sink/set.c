/* A hash set of configs and flags, keyed by environment and name. It tracks the contents of a
 * sink's target, or the changes in a batch. */
#include "base/hash.h"
#include "link/sink/sink.h"

void sink_entries_open(struct sink_entries *s, struct alloc *alloc)
{
    s->first = NULL;
    arena_open(&s->arena, alloc);
    map_open(&s->by_hash, alloc);
}

void sink_entries_close(struct sink_entries *s)
{
    arena_close(&s->arena);
    map_close(&s->by_hash);
}

static uint64_t hash_of(const struct feed_change *c)
{
    return hash_bytes(c->key, hash_bytes(c->environment, c->flag));
}

struct sink_entry *sink_entries_find(const struct sink_entries *s, const struct feed_change *c)
{
    struct sink_entry *e = map_get(&s->by_hash, hash_of(c));
    while (e && !(e->flag == c->flag && span_equal(e->key, c->key) &&
                  span_equal(e->environment, c->environment)))
        e = e->same_hash;
    return e;
}

struct sink_entry *sink_entries_upsert_from_change(struct sink_entries *s,
                                                   const struct feed_change *c)
{
    struct sink_entry *e = sink_entries_find(s, c);
    if (!e) {
        uint64_t hash = hash_of(c);
        e = ARENA_NEW(&s->arena, struct sink_entry);
        *e = (struct sink_entry){ .next = s->first,
                                  .same_hash = map_get(&s->by_hash, hash),
                                  .environment = arena_copy(&s->arena, c->environment),
                                  .key = arena_copy(&s->arena, c->key),
                                  .flag = c->flag };
        s->first = e;
        map_set(&s->by_hash, hash, e);
    }
    e->present = !c->deleted;
    e->version = c->version;
    e->updated_ms = c->updated_ms;
    return e;
}
