/* Takes any bytes as a flag's definition and, after a byte 30, as the shared rules. The message for
 * the SDKs must be JSON on one line, and all memory must come back. */
#include <stdlib.h>
#include "base/check.h"
#include "base/text.h"
#include "core/flagrule/flagrule.h"

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size);

static void put(struct kv *kv, struct span key, struct span value)
{
    const struct kv_change *changes;
    size_t n;
    struct kv_put_result result;
    kv_begin(kv, 1, SPAN("a"));
    CHECK(kv_put(kv, &(struct kv_put){ .key = key, .value = value }, &result) == ERR_OK);
    kv_end(kv, &changes, &n);
}

static bool may_miss(void *context, struct span name)
{
    (void)context;
    return name.len % 2;
}

static void compile(struct flagset *set, struct span name, struct arena *arena)
{
    struct flagrule_reader reader = {
        .set = set, .part = { .names = &name, .n = 1 }, .reads_shared = true, .may_miss = may_miss
    };
    struct flagrule_cursor cursor = { 0 };
    struct buf message;
    struct fval parsed;
    char why[FLAG_WHY_MAX];
    uint64_t compiled = 0;
    struct flagrule_bundle *bundle = flagrule_build(&reader, NULL, arena->alloc, &compiled);
    buf_open(&message, arena->alloc);
    buf_u8(&message, '{');
    CHECK(flagrule_encode(NULL, bundle, &cursor, &message));
    buf_u8(&message, '}');
    CHECK(!memchr(message.data, '\n', message.len) && !memchr(message.data, '\r', message.len));
    if (message.len < FLAG_VALUES_MAX) /* The parser refuses more values. */
        CHECK(fval_read(buf_all(&message), arena, &parsed, why) == ERR_OK);
    buf_close(&message);
    flagrule_release(bundle);
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
    struct span shared = span_of(data, size), definition = span_cut(&shared, 30);
    struct span environment = SPAN("default"), name = SPAN("f");
    struct alloc heap;
    struct arena arena;
    uint64_t count = 0;
    alloc_heap(&heap);
    arena_open(&arena, &heap);
    struct kv *kv = kv_open(&heap);
    put(kv, flagset_key(&arena, environment, name), definition);
    put(kv, flagset_shared_key(&arena, environment), shared);
    struct flagsets *sets =
        flagsets_open(&heap, SIZE_MAX, (struct flagset_counts){ &count, &count, &count }, NULL);
    compile(flagsets_get(sets, kv, environment), name, &arena);
    flagsets_close(sets);
    kv_close(kv);
    arena_close(&arena);
    if (heap.used)
        abort();
    return 0;
}
