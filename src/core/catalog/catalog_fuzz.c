/* Fuzzes records, health records and keys. A parsed record must survive a round trip, and the index
 * must accept any stored value, both incrementally and when rebuilt. */
#include "base/check.h"
#include "core/catalog/catalog.h"

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size);

static void check_record(struct span value, struct arena *arena)
{
    struct catalog_record r;
    struct buf once, again;
    buf_open(&once, arena->alloc);
    buf_open(&again, arena->alloc);
    if (catalog_decode_record(value, arena, &r)) {
        catalog_encode_record(&r, &once);
        CHECK(catalog_decode_record(buf_all(&once), arena, &r));
        catalog_encode_record(&r, &again);
        CHECK(span_equal(buf_all(&once), buf_all(&again)));
    }
    buf_close(&once);
    buf_close(&again);
}

static void put(struct kv *kv, struct catalog *c, struct span key, struct span value)
{
    struct kv_put p = { .key = key, .value = value };
    struct kv_put_result result;
    const struct kv_change *changes;
    size_t n;
    kv_begin(kv, 1, SPAN_NONE);
    enum err e = kv_put(kv, &p, &result);
    CHECK(e == ERR_OK);
    kv_end(kv, &changes, &n);
    catalog_apply_kv_changes(c, kv, changes, n);
}

static size_t count(const struct catalog *c, struct arena *arena)
{
    struct catalog_iterator w;
    struct catalog_record r;
    size_t n = 0;
    catalog_iterate_services(c, SPAN("default"), &w);
    for (const struct catalog_service *s; (s = catalog_next_service(&w));)
        for (uint32_t i = 0; i < s->instances.n; i++, n++)
            catalog_read_instance_record(s->instances.items[i], arena, &r);
    return n;
}

/* The input has four fields separated by zero bytes: the record, the key suffix, the health value
 * and the maintenance value. */
int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
    static const char *const roots[] = { "confman/service/default/", "confman/health/default/",
                                         "confman/maintenance/default/" };
    struct span parts[4] = { SPAN_NONE }, rest = span_of(data, size);
    struct alloc heap;
    struct arena arena;
    alloc_heap(&heap);
    arena_open(&arena, &heap);
    for (int i = 0; i < 4 && rest.len; i++) {
        const uint8_t *zero = memchr(rest.data, 0, rest.len);
        parts[i] = span_of(rest.data, zero ? (size_t)(zero - rest.data) : rest.len);
        rest = span_from(rest, zero ? parts[i].len + 1 : rest.len);
    }
    check_record(parts[0], &arena);
    struct kv *kv = kv_open(&heap);
    struct catalog *c = catalog_open(&heap);
    struct span tail = parts[1].len ? parts[1] : SPAN("web/10.0.0.5/web-1");
    const struct span values[] = { parts[0], parts[2], parts[3] };
    for (int i = 0; i < 3; i++) {
        struct buf key;
        buf_open(&key, &heap);
        buf_text(&key, roots[i]);
        buf_span(&key, tail);
        put(kv, c, buf_all(&key), values[i]);
        buf_close(&key);
    }
    struct catalog_key_parts place;
    size_t n = count(c, &arena), at;
    int64_t ago;
    rest = span_of(data, size);
    while (catalog_decode_heartbeat(&rest, &place, &at, &ago))
        if (catalog_find_instance_by_key(c, &place))
            catalog_on_heartbeat(c, catalog_find_instance_by_key(c, &place), at, ago, 1);
    catalog_begin_rebuild(c);
    while (catalog_rebuild_step(c, kv, 10))
        ;
    CHECK(count(c, &arena) == n);
    catalog_close(c);
    kv_close(kv);
    arena_close(&arena);
    CHECK(heap.used == 0);
    return 0;
}
