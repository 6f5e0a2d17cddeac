/* A small LRU cache of encoded and compressed discovery responses. */
#include "node/registry/response_cache.h"
#include "base/check.h"
#include "node/call/gzip.h"

static size_t size_of(const struct response_cache_entry *s)
{
    return s->question.cap + s->body.cap + s->zipped.cap;
}

static void clear_entry(struct response_cache *all, struct response_cache_entry *s)
{
    all->bytes -= size_of(s);
    if (s->question.alloc) {
        buf_close(&s->question);
        buf_close(&s->body);
        buf_close(&s->zipped);
    }
    *s = (struct response_cache_entry){ .used = 0 };
}

void response_cache_clear(struct response_cache *cache)
{
    for (size_t i = 0; i < CACHED_RESPONSES_MAX; i++)
        clear_entry(cache, &cache->items[i]);
    CHECK(cache->bytes == 0);
}

/* Enforces RESPONSE_CACHE_BYTES. The largest response is exempt, because it is the most costly to
 * build again, and may exceed the limit by itself. */
static void trim(struct response_cache *all)
{
    const struct response_cache_entry *largest = &all->items[0];
    for (size_t i = 1; i < CACHED_RESPONSES_MAX; i++)
        if (size_of(&all->items[i]) > size_of(largest))
            largest = &all->items[i];
    if (all->bytes - size_of(largest) <= RESPONSE_CACHE_BYTES)
        return;
    for (size_t i = 0; i < CACHED_RESPONSES_MAX; i++)
        if (&all->items[i] != largest)
            clear_entry(all, &all->items[i]);
}

/* Returns the entry for a key, evicting the least recently used entry if the key is not cached. */
static struct response_cache_entry *find_or_evict(struct response_cache *all, struct alloc *alloc,
                                                  struct span question)
{
    struct response_cache_entry *oldest = &all->items[0];
    for (size_t i = 0; i < CACHED_RESPONSES_MAX; i++) {
        struct response_cache_entry *s = &all->items[i];
        if (s->used && span_equal(buf_all(&s->question), question))
            return s;
        if (s->used < oldest->used)
            oldest = s;
    }
    clear_entry(all, oldest);
    buf_open(&oldest->question, alloc);
    buf_open(&oldest->body, alloc);
    buf_open(&oldest->zipped, alloc);
    buf_span(&oldest->question, question);
    all->bytes += size_of(oldest);
    return oldest;
}

struct response_cache_entry *
response_cache_find_or_create_entry(struct response_cache *cache, struct alloc *alloc,
                                    struct span key, const uint64_t data_version[2], bool *old)
{
    if (cache->bytes > RESPONSE_CACHE_BYTES)
        trim(cache);
    struct response_cache_entry *s = find_or_evict(cache, alloc, key);
    cache->bytes -= size_of(s);
    *old = !s->used || s->state[0] != data_version[0] || s->state[1] != data_version[1];
    if (*old) {
        buf_reset(&s->body);
        buf_reset(&s->zipped);
    }
    s->state[0] = data_version[0];
    s->state[1] = data_version[1];
    s->used = ++cache->used;
    return s;
}

void response_cache_abandon_entry(struct response_cache *cache, struct response_cache_entry *entry)
{
    cache->bytes += size_of(entry);
    clear_entry(cache, entry);
}

bool response_cache_finish_entry(struct response_cache *cache, struct response_cache_entry *entry,
                                 bool zips)
{
    if (zips && !entry->zipped.len && entry->body.len >= GZIP_BYTES_MIN &&
        entry->body.len <= GZIP_BYTES_MAX)
        gzip_compress(buf_all(&entry->body), &entry->zipped);
    cache->bytes += size_of(entry);
    return zips && entry->zipped.len;
}

const struct response_cache_entry *response_cache_find_entry(const struct response_cache *cache,
                                                             struct span key)
{
    for (size_t i = 0; i < CACHED_RESPONSES_MAX; i++)
        if (cache->items[i].used && span_equal(buf_all(&cache->items[i].question), key))
            return &cache->items[i];
    return NULL;
}

/* ---- responses from worker threads ---- */

void worker_response_gzip(struct worker_response *r)
{
    struct buf all;
    buf_open(&r->zipped, r->body.alloc);
    if (r->body.len < GZIP_BYTES_MIN)
        return;
    /* Compress into a temporary buffer and copy the result. gzip_compress allocates for the worst
     * case, which would waste memory in the cache. */
    buf_open(&all, r->body.alloc);
    gzip_compress(buf_all(&r->body), &all);
    buf_span(&r->zipped, buf_all(&all));
    buf_close(&all);
}

void response_cache_free_worker_response(struct worker_response *r)
{
    if (r->body.alloc)
        buf_close(&r->body);
    if (r->zipped.alloc)
        buf_close(&r->zipped);
}

/* Replaces the memory of `to` with that of `from`, without copying it. Both allocators must come
 * from alloc_heap, and no other thread may be using them. */
static void move_buffer(struct buf *from, struct buf *to)
{
    struct alloc *alloc = to->alloc;
    CHECK(from->alloc->resize == alloc->resize && from->alloc->used >= from->cap);
    buf_close(to);
    *to = *from;
    to->alloc = alloc;
    alloc->used += from->cap;
    from->alloc->used -= from->cap;
    buf_open(from, from->alloc);
}

void response_cache_store_encoded(struct response_cache *cache, struct alloc *alloc,
                                  struct span key, const uint64_t data_version[2],
                                  struct worker_response *r)
{
    bool miss;
    struct response_cache_entry *s =
        response_cache_find_or_create_entry(cache, alloc, key, data_version, &miss);
    move_buffer(&r->body, &s->body);
    move_buffer(&r->zipped, &s->zipped);
    cache->bytes += size_of(s);
}
