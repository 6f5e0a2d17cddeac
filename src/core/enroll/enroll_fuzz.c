/* Fuzzes the decoders of join tokens and of the records below confman/cluster/. */
#include "base/check.h"
#include "base/format.h"
#include "core/enroll/enroll.h"

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size);

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
    struct span in = span_of(data, size);
    struct alloc heap;
    struct arena arena;
    struct enroll_token token;
    alloc_heap(&heap);
    arena_open(&arena, &heap);
    enroll_decode_ca(in, &(struct enroll_ca){ 0 });
    enroll_decode_stored_join_token(in, &(struct enroll_stored_token){ 0 });
    enroll_decode_pending_join(in, &(struct enroll_pending_join){ 0 });
    enroll_decode_certificate(in, &(struct enroll_certificate){ 0 });
    enroll_decode_region_cert_report(in, &(struct enroll_region_report){ 0 });
    if (enroll_parse_join_token(ARENA_JOIN(&arena, SPAN("cmjoin_"), in), &arena, &token))
        CHECK(token.secret.len == ENROLL_SECRET_BYTES && token.pin.len == ENROLL_PIN_BYTES);
    arena_close(&arena);
    return 0;
}
