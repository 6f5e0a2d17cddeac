/* Fuzzes the target parser, and the response parser of each kind of check with input in two
 * pieces. */
#include "base/check.h"
#include "link/probe/probe.h"

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size);

static void run_check(struct alloc *heap, enum probe_kind kind, struct span in, size_t cut)
{
    const struct probe_target target = { .kind = kind, .authority = SPAN("a"), .path = SPAN("/") };
    const struct probe_options words = { .n_headers = 0 };
    struct probe_redirect moved;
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

/* Follows a redirect to `location` twice. The second redirect is resolved against the result of the
 * first, so the base URL is fuzzed too. */
static void follow(struct alloc *heap, struct span location)
{
    struct probe_target t;
    struct probe_options options = { .n_headers = 0 };
    struct arena arena;
    struct buf out;
    arena_open(&arena, heap);
    buf_open(&out, heap);
    CHECK(probe_parse_target(PROBE_HTTP, SPAN("http://a/b/c?d"), false, &t));
    for (int i = 0; i < 2; i++)
        if (probe_follow_redirect(&(struct probe_redirect){ location, false }, &arena, &t,
                                  &options))
            CHECK(t.path.len && (t.path.data[0] == '/' || t.path.data[0] == '?'));
    probe_exchange_close(probe_exchange_open(heap, &t, &options, &out));
    buf_close(&out);
    arena_close(&arena);
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
    struct span in = span_of(data, size);
    struct probe_target t;
    struct alloc heap;
    alloc_heap(&heap);
    for (int kind = 0; kind < PROBE_KINDS; kind++) {
        if (probe_parse_target((enum probe_kind)kind, in, false, &t) && kind < PROBE_SCRIPT)
            CHECK(t.port && t.host.len <= size);
        if (kind < PROBE_SCRIPT)
            run_check(&heap, (enum probe_kind)kind, in, size ? data[0] % size : 0);
    }
    if (size)
        follow(&heap, in);
    CHECK(heap.used == 0);
    return 0;
}
