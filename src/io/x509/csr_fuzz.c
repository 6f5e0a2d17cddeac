/* Any bytes, as a CSR, a certificate and a CA: a CSR that is accepted has a key that can be put
 * into a certificate unchanged, and nothing leaks. */
#include "base/check.h"
#include "io/x509/x509_int.h"

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size);

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
    struct alloc heap;
    struct arena arena;
    struct x509_csr csr;
    struct x509_facts facts;
    struct x509_ca ca;
    struct span in = span_of(data, size);
    alloc_heap(&heap);
    arena_open(&arena, &heap);
    if (!x509_read_csr(in, &arena, &csr)) {
        X509 *cert = X509_new();
        CHECK(csr.key.type != CERT_KEY_ANY && x509_set_public_key(cert, csr.public_key));
        CHECK(
            span_equal(x509_encode(X509_get_X509_PUBKEY(cert), ASN1_ITEM_rptr(X509_PUBKEY), &arena),
                       csr.public_key));
        X509_free(cert);
    }
    if (x509_read_facts(in, &arena, &facts) && !x509_import_ca(in, in, facts.from_s, &arena, &ca)) {
        struct x509_signer *signer = x509_signer_open(ca.chain, ca.private_key);
        CHECK(signer != NULL);
        x509_signer_close(signer);
    }
    arena_close(&arena);
    CHECK(heap.used == 0 && ERR_peek_error() == 0);
    return 0;
}
