/* Converts between PEM, DER and OpenSSL's structures. */
#include "base/check.h"
#include "io/x509/x509_int.h"

/* Removes everything up to and including the mark from *rest. */
static bool cut_at(struct span *rest, const char *mark, struct span *before)
{
    const uint8_t *at = rest->len ? memmem(rest->data, rest->len, mark, strlen(mark)) : NULL;
    if (!at)
        return false;
    *before = span_of(rest->data, (size_t)(at - rest->data));
    *rest = span_from(*rest, before->len + strlen(mark));
    return true;
}

/* Unlike OpenSSL's reader, this accepts a block that was indented or joined into one line. */
bool x509_next_block(struct span *rest, struct arena *arena, struct span *label, struct span *der)
{
    struct span body;
    if (!cut_at(rest, "-----BEGIN ", &body) || !cut_at(rest, "-----", label) ||
        !cut_at(rest, "-----END ", &body))
        return false;
    uint8_t *digits = arena_alloc(arena, body.len + 1), *bytes = arena_alloc(arena, body.len + 1);
    int n = 0;
    for (size_t i = 0; i < body.len; i++)
        if (body.data[i] > ' ')
            digits[n++] = body.data[i];
    int len = EVP_DecodeBlock(bytes, digits, n);
    if (len > 0)
        len -= (digits[n - 1] == '=') + (digits[n - 2] == '=');
    *der = span_of(bytes, len > 0 ? (size_t)len : 0);
    return true;
}

struct span x509_pem_to_der(struct span pem, struct arena *arena)
{
    struct span label, der;
    return x509_next_block(&pem, arena, &label, &der) ? der : SPAN_NONE;
}

struct span x509_der_to_pem(const char *label, struct span der, struct arena *arena)
{
    BIO *out = BIO_new(BIO_s_mem());
    CHECK(out != NULL);
    return x509_take_output(
        out, der.len && PEM_write_bio(out, label, "", der.data, (long)der.len) > 0, arena);
}

struct cert_list x509_split_chain(struct span pem, struct arena *arena)
{
    struct span label, der;
    size_t n = 0;
    for (struct span rest = pem; cut_at(&rest, "-----END ", &der);)
        n++;
    struct span *all = ARENA_ARRAY(arena, struct span, n);
    for (n = 0; x509_next_block(&pem, arena, &label, &der);)
        if (span_is(label, PEM_STRING_X509))
            all[n++] = x509_der_to_pem(PEM_STRING_X509, der, arena);
    return (struct cert_list){ all, n };
}

struct span x509_encode(const void *value, const ASN1_ITEM *type, struct arena *arena)
{
    uint8_t *bytes = NULL;
    int len = value ? ASN1_item_i2d(value, &bytes, type) : 0;
    struct span der = arena_copy(arena, span_of(bytes, len > 0 ? (size_t)len : 0));
    OPENSSL_clear_free(bytes, der.len);
    return der;
}

void *x509_decode(struct span der, const ASN1_ITEM *type)
{
    const uint8_t *at = der.data;
    ASN1_VALUE *value = der.len ? ASN1_item_d2i(NULL, &at, (long)der.len, type) : NULL;
    if (!value || at == der.data + der.len)
        return value;
    ASN1_item_free(value, type);
    return NULL;
}
