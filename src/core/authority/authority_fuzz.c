/* Fuzzes the stored records of the certificate authority. If a record decodes, it must still decode
 * after the CA's rotation has advanced by one step. */
#include "base/check.h"
#include "core/authority/authority.h"

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size);

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
    struct alloc heap;
    struct arena arena;
    struct ca_state a;
    struct buf b;
    alloc_heap(&heap);
    arena_open(&arena, &heap);
    buf_open(&b, &heap);
    ca_decode_join_token(span_of(data, size), &(struct ca_join_token){ 0 });
    struct ca_region_record region = { 0 };
    if (ca_decode_region_record(span_of(data, size), &region)) {
        a = (struct ca_state){ .signers[0].issuer = SPAN("shared") };
        ca_prune_obsolete_issuers_and_serials(&a, &region);
        region.version %= INT32_MAX;
        ca_update_local_region_rotation_state(&a, &(struct ca_region_records){ &region, 1 }, 0);
        ca_encode_region_record(&region, &b);
        CHECK(ca_decode_region_record(buf_all(&b), &region));
        buf_reset(&b);
    }
    if (ca_decode_state(span_of(data, size), &arena, &a) && a.epoch < INT32_MAX) {
        ca_build_trust_bundle(&a, &arena, &(struct ca_trust_bundle){ 0 });
        bool revoked = ca_revoke_serial(&a, SPAN("01"), 0, true);
        if (a.step != AUTHORITY_STEADY)
            ca_advance_rotation(&a, 0, false);
        ca_encode_state(&a, &b);
        CHECK(ca_decode_state(buf_all(&b), &arena, &a) &&
              ca_is_serial_revoked(&a, SPAN("01")) == revoked);
    }
    buf_close(&b);
    arena_close(&arena);
    return 0;
}
