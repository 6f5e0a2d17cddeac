/* Fuzzes the target parser, and the response parser of each kind of check with input in two
 * pieces. */
#include "base/check.h"
#include "link/probe/probe.h"

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size);

static void run_check(struct alloc *heap, enum probe_kind kind, struct span in, size_t cut)
{
    const struct probe_target target = { .kind = kind, .authority = SPAN("a"), .path = SPAN("/") };
    const struct probe_options words = { .n_headers = 0 };
    struct span moved;
    struct buf out, says;
    buf_open(&out, heap);
    buf_open(&says, heap);
    struct probe_exchange *t = probe_exchange_open(heap, &target, &words, &out);
    if (probe_exchange_receive(t, span_of(in.data, cut), false, &out) ||
        probe_exchange_receive(t, span_from(in, cut), true, &out)) {
        (void)probe_exchange_get_result(t, &says, &moved);
        CHECK(says.len <= in.len + 5000);
    }
    probe_exchange_close(t);
    buf_close(&out);
    buf_close(&says);
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
    struct span in = span_of(data, size);
    struct probe_target t;
    struct alloc heap;
    alloc_heap(&heap);
    for (int kind = 0; kind < PROBE_KINDS; kind++) {
        if (probe_target_read((enum probe_kind)kind, in, false, &t) && kind < PROBE_SCRIPT)
            CHECK(t.port && t.host.len && t.host.len <= size);
        if (kind < PROBE_SCRIPT)
            run_check(&heap, (enum probe_kind)kind, in, size ? data[0] % size : 0);
    }
    CHECK(heap.used == 0);
    return 0;
}
