/* What the client decodes: answers of any kind, and the last known good. */
#include "libconfman/confman_int.h"
#include "wire/protobuf/protobuf.h"

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size);

static void fuzz_cache(struct span text, struct arena *arena)
{
    struct cached one, two;
    char why[CONFMAN_TEXT_MAX];
    struct buf b;
    (void)cache_read(text, arena, &one, why);
    buf_open(&b, arena->alloc);
    /* With a true checksum, so that what is behind it is reached. */
    struct cached whole = { .environment = text, .prefix = text, .shared = text };
    struct known flag = { text, text };
    whole.flags = &flag;
    whole.n_flags = 1;
    if (utf8_valid(text)) {
        cache_write(&whole, &b);
        if (text.len < JDOC_BYTES_MAX / 16) {
            CHECK(cache_read(buf_all(&b), arena, &one, why));
            CHECK(span_equal(one.environment, text));
            buf_reset(&b);
            cache_write(&one, &b);
            CHECK(cache_read(buf_all(&b), arena, &two, why) && two.n_flags == one.n_flags);
        }
    }
    buf_close(&b);
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
    struct alloc heap;
    struct arena arena;
    struct item item;
    struct page page;
    struct flag_page flags;
    struct told_change change;
    struct span address;
    struct confman_error error;
    bool self;
    struct span text = span_of(data, size);
    alloc_heap(&heap);
    arena_open(&arena, &heap);
    (void)decode_one(text, &arena, &item);
    (void)decode_page(text, &arena, &page);
    (void)decode_flags(text, &arena, &flags);
    struct told told;
    if (decode_told(text, &arena, &told) && (told.kind == TOLD_CHANGES || told.kind == TOLD_VIEW))
        for (uint32_t i = 0; i < told.changes->n; i++)
            (void)decode_change(&told.changes->items[i], &arena, &change);
    struct told_instance instance;
    if (told.kind == TOLD_SERVICES && decode_instance(told.root, &arena, &instance))
        CHECK(instance.id.len && instance.port <= UINT16_MAX);
    (void)decode_leader(text, &arena, &address, &self);
    decode_problem(size ? data[0] * 4 : 0, text, &arena, &error);
    CHECK(memchr(error.text, 0, sizeof(error.text)));
    struct confman_value value;
    (void)decode_policy(text, SPAN("likes/a"), &arena, &address, &value.type);
    for (int i = 0; i < 2 * MERGING_TYPES; i++)
        if (decode_merged(text, i % 2, (enum confman_merging)(i / 2), &arena, &value))
            for (size_t k = 0; k < value.count; k++)
                CHECK(value.parts[k].text && value.parts[k].region && value.parts[k].id);
    fuzz_cache(text, &arena);
    arena_close(&arena);
    CHECK(heap.used == 0);
    return 0;
}
