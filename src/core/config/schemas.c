/* An LRU cache of compiled schemas, keyed by name and revision. */
#include "base/check.h"
#include "core/config/config_int.h"

struct cache_entry {
    struct span key; /* the schema's key in the store */
    int64_t mod_revision;
    uint64_t last_used;    /* value of schemas.clock at the last use */
    struct schema *schema; /* NULL if the stored schema is invalid */
};

struct schemas {
    struct alloc *alloc;
    struct cache_entry items[SCHEMAS_MAX];
    size_t n, bytes;
    uint64_t clock, compiled, evicted;
};

/* "format" is enforced, not just an annotation: that is what authors of config schemas expect. */
static const struct schema_options options = { .draft = DRAFT_2020_12, .formats = true };

struct schemas *schema_cache_open(struct alloc *alloc)
{
    struct schemas *s = mem_zero(alloc, sizeof(*s));
    s->alloc = alloc;
    return s;
}

static size_t size_of(const struct cache_entry *k)
{
    return k->key.len + (k->schema ? schema_bytes(k->schema) : 0);
}

static void remove_entry(struct schemas *s, size_t i)
{
    struct cache_entry *k = &s->items[i];
    CHECK(i < s->n && s->bytes >= size_of(k));
    s->bytes -= size_of(k);
    schema_free(k->schema);
    mem_free(s->alloc, (void *)(uintptr_t)k->key.data, k->key.len);
    *k = s->items[--s->n];
}

void schema_cache_close(struct schemas *s)
{
    if (!s)
        return;
    while (s->n)
        remove_entry(s, s->n - 1);
    CHECK(s->bytes == 0);
    mem_free(s->alloc, s, sizeof(*s));
}

void schemas_stats(const struct schemas *s, struct schemas_stats *out)
{
    *out = (struct schemas_stats){ s->n, s->bytes, s->compiled, s->evicted };
}

static void evict_if_full(struct schemas *s)
{
    while (s->n == SCHEMAS_MAX || (s->n && s->bytes > SCHEMAS_BYTES_MAX)) {
        size_t oldest = 0;
        for (size_t i = 1; i < s->n; i++)
            if (s->items[i].last_used < s->items[oldest].last_used)
                oldest = i;
        remove_entry(s, oldest);
        s->evicted++;
    }
}

enum err schemas_validate_definition(struct schemas *s, struct span text,
                                     struct schema_report *report)
{
    struct schema *schema;
    enum err e = schema_compile(text, &options, s->alloc, &schema, report);
    schema_free(schema);
    s->compiled++;
    return e;
}

struct schema *schemas_compile_uncached(struct schemas *s, struct span text)
{
    struct arena arena;
    struct schema *schema;
    arena_open(&arena, s->alloc);
    struct schema_report *report = ARENA_NEW(&arena, struct schema_report);
    report->arena = &arena;
    enum err e = schema_compile(text, &options, s->alloc, &schema, report);
    CHECK((e == ERR_OK) == (schema != NULL));
    arena_close(&arena);
    s->compiled++;
    return schema;
}

const struct schema *schema_cache_get(struct schemas *s, const struct kv_version *v)
{
    struct span key = kv_key(v);
    size_t i = 0;
    while (i < s->n && !span_equal(s->items[i].key, key))
        i++;
    if (i < s->n && s->items[i].mod_revision != v->mod_revision) {
        remove_entry(s, i);
        i = s->n;
    }
    if (i == s->n) {
        evict_if_full(s);
        struct schema *schema = schemas_compile_uncached(s, kv_value(v));
        uint8_t *copy = mem_alloc(s->alloc, key.len);
        memcpy(copy, key.data, key.len);
        i = s->n++;
        s->items[i] = (struct cache_entry){ .key = span_of(copy, key.len),
                                            .mod_revision = v->mod_revision,
                                            .schema = schema };
        s->bytes += size_of(&s->items[i]);
    }
    s->items[i].last_used = ++s->clock;
    return s->items[i].schema;
}
