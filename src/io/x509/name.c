/* Converts subjects and alternative names to and from OpenSSL's structures. */
#include <arpa/inet.h>
#include "base/check.h"
#include "base/text.h"
#include "io/x509/x509_int.h"

static const int part_nids[CERT_SUBJECT_PARTS] = {
    [CERT_COUNTRY] = NID_countryName,       [CERT_PROVINCE] = NID_stateOrProvinceName,
    [CERT_LOCALITY] = NID_localityName,     [CERT_STREET_ADDRESS] = NID_streetAddress,
    [CERT_POSTAL_CODE] = NID_postalCode,    [CERT_ORGANIZATION] = NID_organizationName,
    [CERT_OU] = NID_organizationalUnitName,
};
static const int name_tags[CERT_NAME_TYPES] = {
    [CERT_DNS] = GEN_DNS,
    [CERT_EMAIL] = GEN_EMAIL,
    [CERT_IP] = GEN_IPADD,
    [CERT_URI] = GEN_URI,
};

/* Naming the string's type lifts OpenSSL's limit of 64 characters, which host names can exceed. */
static bool add_part(X509_NAME *name, int nid, struct span text)
{
    int type = nid == NID_countryName ? MBSTRING_UTF8 : V_ASN1_UTF8STRING;
    return !text.len ||
           (utf8_valid(text) && !ascii_has_control_char(text) &&
            X509_NAME_add_entry_by_NID(name, nid, type, text.data, (int)text.len, -1, 0));
}

bool x509_write_subject(const struct cert_profile *profile, X509_NAME *out)
{
    for (int part = 0; part < CERT_SUBJECT_PARTS; part++)
        for (size_t i = 0; i < profile->subject[part].n; i++)
            if (!add_part(out, part_nids[part], profile->subject[part].items[i]))
                return false;
    return add_part(out, NID_commonName, profile->names.common_name);
}

GENERAL_NAME *x509_new_name(enum cert_name_type type, struct span text)
{
    char address[INET6_ADDRSTRLEN + 1];
    for (size_t i = 0; i < text.len; i++)
        if (text.data[i] <= ' ' || text.data[i] > '~')
            return NULL;
    snprintf(address, sizeof(address), "%.*s", SPAN_ARG(text));
    ASN1_STRING *value = type == CERT_IP ? a2i_IPADDRESS(address) : ASN1_IA5STRING_new();
    GENERAL_NAME *name = value && text.len ? GENERAL_NAME_new() : NULL;
    if (!name) {
        ASN1_STRING_free(value);
        return NULL;
    }
    CHECK(type == CERT_IP || ASN1_STRING_set(value, text.data, (int)text.len));
    GENERAL_NAME_set0_value(name, name_tags[type], value);
    return name;
}

bool x509_write_alt_names(const struct cert_names *names, GENERAL_NAMES *out)
{
    for (enum cert_name_type type = 0; type < CERT_NAME_TYPES; type++)
        for (size_t i = 0; i < names->of[type].n; i++) {
            GENERAL_NAME *name = x509_new_name(type, names->of[type].items[i]);
            if (!name)
                return false;
            CHECK(sk_GENERAL_NAME_push(out, name) > 0);
        }
    return true;
}

static struct cert_list read_part(const X509_NAME *subject, int nid, struct arena *arena)
{
    size_t n = 0;
    struct span *all = ARENA_ARRAY(arena, struct span, (size_t)X509_NAME_entry_count(subject));
    for (int at = -1; (at = X509_NAME_get_index_by_NID(subject, nid, at)) >= 0;) {
        uint8_t *text = NULL;
        int len =
            ASN1_STRING_to_UTF8(&text, X509_NAME_ENTRY_get_data(X509_NAME_get_entry(subject, at)));
        if (len > 0)
            all[n++] = arena_copy(arena, span_of(text, (size_t)len));
        OPENSSL_free(text);
    }
    return (struct cert_list){ all, n };
}

static struct cert_list read_alt_names(const GENERAL_NAMES *names, int tag, struct arena *arena)
{
    char address[INET6_ADDRSTRLEN];
    size_t n = 0;
    struct span *all = ARENA_ARRAY(arena, struct span, (size_t)sk_GENERAL_NAME_num(names));
    for (int i = 0; i < sk_GENERAL_NAME_num(names); i++) {
        const GENERAL_NAME *name = sk_GENERAL_NAME_value(names, i);
        if (name->type != tag)
            continue;
        struct span bytes = x509_bytes(GENERAL_NAME_get0_value(name, NULL));
        if (tag != GEN_IPADD)
            all[n++] = arena_copy(arena, bytes);
        else if ((bytes.len == 4 || bytes.len == 16) &&
                 inet_ntop(bytes.len == 4 ? AF_INET : AF_INET6, bytes.data, address,
                           sizeof(address)))
            all[n++] = arena_copy(arena, span_text(address));
    }
    return (struct cert_list){ all, n };
}

bool x509_read_names(const X509_NAME *subject, const GENERAL_NAMES *alt_names, struct arena *arena,
                     struct cert_names *out, struct cert_list *parts)
{
    struct cert_list common = read_part(subject, NID_commonName, arena);
    size_t n = 0;
    *out = (struct cert_names){ .common_name = common.n ? common.items[common.n - 1] : SPAN_NONE };
    for (int part = 0; parts && part < CERT_SUBJECT_PARTS; part++)
        parts[part] = read_part(subject, part_nids[part], arena);
    for (int type = 0; alt_names && type < CERT_NAME_TYPES; type++) {
        out->of[type] = read_alt_names(alt_names, name_tags[type], arena);
        n += out->of[type].n;
    }
    return common.n <= 1 && (!alt_names || n == (size_t)sk_GENERAL_NAME_num(alt_names));
}

struct span x509_name_text(const X509_NAME *name, struct arena *arena)
{
    BIO *out = BIO_new(BIO_s_mem());
    CHECK(out != NULL);
    unsigned long flags = XN_FLAG_RFC2253 & ~(unsigned long)ASN1_STRFLGS_ESC_MSB;
    return x509_take_output(out, X509_NAME_print_ex(out, name, 0, flags) > 0, arena);
}
