/* Reads, checks and writes a role in Vault's JSON. */
#include <strings.h>
#include "base/format.h"
#include "base/number.h"
#include "core/bearer/bearer.h"
#include "core/pki/pki_int.h"
#include "core/policy/policy.h"

enum type { FLAG, SECONDS, NUMBER, LIST, TEXT };

/* The role as it is read. Its key can be judged only when both of these fields are known. */
struct draft {
    struct pki_role role;
    struct span key_type;
    int64_t key_bits;
};

#define AT(member) offsetof(struct draft, role.member)
#define FIELD(member, kind)                                                                        \
    {                                                                                              \
#member, AT(member), kind, false                                                           \
    }
static const struct field {
    const char *name;
    size_t offset;
    enum type type;
    bool is_ours; /* Vault does not have it */
} fields[] = {
    FIELD(allow_any_name, FLAG),
    FIELD(allow_bare_domains, FLAG),
    FIELD(allow_glob_domains, FLAG),
    FIELD(allow_ip_sans, FLAG),
    FIELD(allow_localhost, FLAG),
    FIELD(allow_subdomains, FLAG),
    FIELD(allow_wildcard_certificates, FLAG),
    FIELD(allowed_domains, LIST),
    FIELD(allowed_uri_sans, LIST),
    FIELD(basic_constraints_valid_for_non_ca, FLAG),
    FIELD(client_flag, FLAG),
    FIELD(code_signing_flag, FLAG),
    FIELD(email_protection_flag, FLAG),
    FIELD(enforce_hostnames, FLAG),
    FIELD(ext_key_usage, LIST),
    FIELD(key_usage, LIST),
    FIELD(require_cn, FLAG),
    FIELD(server_flag, FLAG),
    FIELD(signature_bits, NUMBER),
    FIELD(use_csr_common_name, FLAG),
    FIELD(use_csr_sans, FLAG),
    { "key_type", offsetof(struct draft, key_type), TEXT, false },
    { "key_bits", offsetof(struct draft, key_bits), NUMBER, false },
    { "ttl", AT(ttl_s), SECONDS, false },
    { "max_ttl", AT(max_ttl_s), SECONDS, false },
    { "not_before_duration", AT(not_before_s), SECONDS, false },
    { "country", AT(subject[CERT_COUNTRY]), LIST, false },
    { "province", AT(subject[CERT_PROVINCE]), LIST, false },
    { "locality", AT(subject[CERT_LOCALITY]), LIST, false },
    { "street_address", AT(subject[CERT_STREET_ADDRESS]), LIST, false },
    { "postal_code", AT(subject[CERT_POSTAL_CODE]), LIST, false },
    { "organization", AT(subject[CERT_ORGANIZATION]), LIST, false },
    { "ou", AT(subject[CERT_OU]), LIST, false },
    { "project", AT(project), TEXT, true },
    { "environment", AT(environment), TEXT, true },
    { "allowed_ip_ranges", AT(allowed_ip_ranges), LIST, true },
};

/* Vault's other fields, with the JSON that is returned. A write may leave them empty, or give one
 * of the values in `same`. */
static const struct fixed_field {
    const char *name, *json, *same;
} fixed_fields[] = {
    { "allow_token_displayname", "false", "" },
    { "allowed_domains_template", "false", "" },
    { "allowed_other_sans", "[]", "" },
    { "allowed_serial_numbers", "[]", "" },
    { "allowed_uri_sans_template", "false", "" },
    { "allowed_user_ids", "[]", "" },
    { "cn_validations", "[\"email\",\"hostname\"]", "email,hostname|hostname,email" },
    { "ext_key_usage_oids", "[]", "" },
    { "generate_lease", "false", "" },
    { "issuer_ref", "\"default\"", "default" },
    { "no_store", "false", "" },
    { "not_after", "\"\"", "" },
    { "policy_identifiers", "[]", "" },
    { "serial_number_source", "\"json-csr\"", "json-csr" },
    { "use_pss", "false", "" },
};
#define END(table) ((table) + sizeof(table) / sizeof(*(table)))

/* Returns the position of the word among choices that "|" separates, in any case, or -1. */
static int find_choice(const char *choices, struct span word)
{
    struct span rest = span_text(choices);
    for (int i = 0; rest.len && word.len; i++) {
        struct span one = span_cut(&rest, '|');
        if (one.len == word.len &&
            !strncasecmp((const char *)one.data, (const char *)word.data, one.len))
            return i;
    }
    return -1;
}

/* ---- keys and usages ---- */

const char *pki_key_type_name(enum cert_key_type type)
{
    static const char *const names[] = { "any", "ec", "rsa", "ed25519" };
    return names[type];
}

/* The other types may have a size too, because Terraform sends 2048 with them. */
const char *pki_key_read(struct span type, int64_t bits, struct arena *arena, struct cert_key *out)
{
    int found = find_choice("any|ec|rsa|ed25519", type);
    bool for_ec = bits == 256 || bits == 384 || bits == 521;
    bool for_rsa = bits == 2048 || bits == 3072 || bits == 4096;
    if (found < 0)
        return arena_format(arena, "key_type %s is unknown; use ec, rsa, ed25519 or any",
                            pki_quote(type, arena));
    if (bits && !(for_ec && found != CERT_KEY_RSA) && !(for_rsa && found != CERT_KEY_EC))
        return "key_bits must be 256, 384 or 521 for ec, and 2048, 3072 or 4096 for rsa";
    int usual = found == CERT_KEY_EC ? 256 : found == CERT_KEY_RSA ? 2048 : 0;
    *out = (struct cert_key){ (enum cert_key_type)found, bits ? (int)bits : usual };
    return NULL;
}

static const char *read_bits(const char *field, struct cert_list names, const char *choices,
                             struct arena *arena, uint32_t *out)
{
    for (size_t i = 0; i < names.n; i++) {
        int bit = find_choice(choices, names.items[i]);
        if (bit < 0)
            return arena_format(arena, "%s %s is not supported; remove it", field,
                                pki_quote(names.items[i], arena));
        *out |= 1u << bit;
    }
    return NULL;
}

/* The gaps are the usages of a CA, and "Any". */
const char *pki_read_usages(const struct pki_role *r, struct arena *arena, struct cert_profile *out)
{
    out->ext_key_usage = (uint32_t)(r->server_flag << 1 | r->client_flag << 2 |
                                    r->code_signing_flag << 3 | r->email_protection_flag << 4);
    const char *why = read_bits("key_usage", r->key_usage,
                                "DigitalSignature|ContentCommitment|KeyEncipherment|"
                                "DataEncipherment|KeyAgreement|||EncipherOnly|DecipherOnly",
                                arena, &out->key_usage);
    return why ? why
               : read_bits("ext_key_usage", r->ext_key_usage,
                           "|ServerAuth|ClientAuth|CodeSigning|EmailProtection|IPSECEndSystem|"
                           "IPSECTunnel|IPSECUser|TimeStamping|OCSPSigning",
                           arena, &out->ext_key_usage);
}

/* ---- reading ---- */

/* Clients send numbers, flags and lists as text too, so every value is first turned into text. */
static bool read_text(const json_t *value, struct arena *arena, struct span *out)
{
    *out = json_is_integer(value)   ? arena_format_span(arena, "%lld", json_integer_value(value))
           : json_is_boolean(value) ? span_text(json_is_true(value) ? "true" : "false")
                                    : arena_copy(arena, jsonr_string_to_span(value));
    return !json_is_object(value) && !json_is_array(value) && !json_is_real(value) &&
           !ascii_has_control_char(*out);
}

static struct span trim(struct span s)
{
    while (s.len && s.data[s.len - 1] == ' ')
        s.len--;
    while (s.len && s.data[0] == ' ')
        s = span_from(s, 1);
    return s;
}

static bool read_list(const json_t *value, struct arena *arena, struct cert_list *out)
{
    struct span rest = SPAN_NONE, item;
    if (!json_is_array(value) && !read_text(value, arena, &rest))
        return false;
    size_t n = 0, room = json_array_size(value) + rest.len;
    struct span *all =
        ARENA_ARRAY(arena, struct span, room < PKI_ROLE_LIST_MAX ? room : PKI_ROLE_LIST_MAX);
    for (size_t i = 0; rest.len || i < json_array_size(value); i++) {
        if (rest.len)
            item = span_cut(&rest, ',');
        else if (!read_text(json_array_get(value, i), arena, &item))
            return false;
        if (!trim(item).len)
            continue;
        if (n == PKI_ROLE_LIST_MAX || item.len > PKI_TEXT_BYTES_MAX)
            return false;
        all[n++] = trim(item);
    }
    *out = (struct cert_list){ all, n };
    return true;
}

/* Returns NULL, or what was expected. As in Vault, null and "" mean false, 0 or no items. */
static const char *read_value(enum type type, const json_t *value, struct arena *arena, void *out)
{
    struct span text;
    if (type == LIST)
        return read_list(value, arena, out)
                   ? NULL
                   : arena_format(arena, "a list of at most %d strings of at most %d bytes",
                                  PKI_ROLE_LIST_MAX, PKI_TEXT_BYTES_MAX);
    bool good = read_text(value, arena, &text);
    if (type == TEXT) {
        *(struct span *)out = text;
        return good ? NULL : "a string";
    }
    text = text.len ? text : SPAN("0");
    if (type == NUMBER)
        return good && number_read(text, out) ? NULL : "a whole number";
    if (type == SECONDS)
        return good && policy_parse_duration(text, out) ? NULL : "a duration such as 72h";
    int choice = find_choice("false|true|0|1|f|t", text);
    *(bool *)out = choice % 2 == 1;
    return good && choice >= 0 ? NULL : "true or false";
}

static bool has_no_effect(const char *name, const json_t *value, struct arena *arena)
{
    struct cert_list list;
    if (!read_list(value, arena, &list) || list.n > 2)
        return false;
    if (!list.n)
        return true;
    struct span text =
        list.n == 1 ? list.items[0] : ARENA_JOIN(arena, list.items[0], SPAN(","), list.items[1]);
    for (const struct fixed_field *f = fixed_fields; f < END(fixed_fields); f++)
        if (!strcmp(f->name, name) && strcmp(f->json, "false") != 0)
            return find_choice(f->same, text) >= 0;
    return find_choice("false|0", text) >= 0;
}

static const char *read_field(const char *name, const json_t *value, struct arena *arena,
                              struct draft *out)
{
    for (const struct field *f = fields; f < END(fields); f++)
        if (!strcmp(f->name, name)) {
            const char *expected = read_value(f->type, value, arena, (char *)out + f->offset);
            return expected ? arena_format(arena, "%s must be %s", name, expected) : NULL;
        }
    if (has_no_effect(name, value, arena))
        return NULL;
    return arena_format(arena, "the role's field %s is not supported with this value; remove it",
                        pki_quote(span_text(name), arena));
}

struct pki_role pki_default_role(void)
{
    static const struct span usages[] = {
        { (const uint8_t *)"DigitalSignature", 16 },
        { (const uint8_t *)"KeyAgreement", 12 },
        { (const uint8_t *)"KeyEncipherment", 15 },
    };
    return (struct pki_role){ .allow_wildcard_certificates = true,
                              .allow_localhost = true,
                              .enforce_hostnames = true,
                              .allow_ip_sans = true,
                              .require_cn = true,
                              .use_csr_common_name = true,
                              .use_csr_sans = true,
                              .server_flag = true,
                              .client_flag = true,
                              .key_usage = { usages, 3 },
                              .not_before_s = PKI_BACKDATE_S };
}

const char *pki_check_role(const struct pki_role *r, struct arena *arena)
{
    struct cert_list ranges = r->allowed_ip_ranges, countries = r->subject[CERT_COUNTRY];
    for (size_t i = 0; i < ranges.n; i++)
        if (!bearer_networks_have(ranges.items[i], ranges.items[i]) ||
            ascii_has_control_char(ranges.items[i]))
            return arena_format(arena, "%s is not an IP address or a range such as 10.0.0.0/8",
                                pki_quote(ranges.items[i], arena));
    for (size_t i = 0; i < countries.n; i++)
        if (countries.items[i].len != 2 || !pki_is_host(countries.items[i]))
            return "country must be a code of two letters, such as DE";
    if (r->max_ttl_s && r->ttl_s > r->max_ttl_s)
        return "the default lifetime (ttl) is longer than the maximum (max_ttl); change either";
    if (r->signature_bits && r->signature_bits != 256)
        return "signature_bits must be 0 or 256, because the CA's key decides the digest";
    const char *why = pki_read_usages(r, arena, &(struct cert_profile){ 0 });
    return !why && (r->project.len || r->environment.len) ? pki_check_grant(r, arena) : why;
}

const char *pki_role_read(const json_t *object, struct arena *arena, struct pki_role *out)
{
    struct draft d = { pki_default_role(), SPAN("rsa"), 0 };
    const char *name, *why = !object || json_is_object(object) ? NULL : "a role must be an object";
    json_t *value;
    /* jansson's iterator takes no constant object, although it changes nothing. */
    json_object_foreach((json_t *)(uintptr_t)object, name, value)
    {
        why = why ? why : read_field(name, value, arena, &d);
    }
    why = why ? why : pki_key_read(d.key_type, d.key_bits, arena, &d.role.key);
    *out = d.role;
    return why ? why : pki_check_role(out, arena);
}

/* ---- writing ---- */

void pki_role_write(const struct pki_role *role, struct jsonw *w)
{
    const struct draft d = { *role, span_text(pki_key_type_name(role->key.type)), role->key.bits };
    jsonw_object(w);
    for (const struct field *f = fields; f < END(fields); f++) {
        const void *at = (const char *)&d + f->offset;
        const struct cert_list *list = f->type == LIST ? at : NULL;
        if (f->type == FLAG)
            jsonw_put_bool(w, f->name, *(const bool *)at);
        else if (f->type == TEXT)
            jsonw_put_text_if_set(w, f->name, *(const struct span *)at);
        else if (!list)
            jsonw_put_number(w, f->name, *(const int64_t *)at);
        else if (list->n || !f->is_ours)
            jsonw_put_texts(w, f->name, list->items, list->n);
    }
    for (const struct fixed_field *f = fixed_fields; f < END(fixed_fields); f++)
        jsonw_put_raw(w, f->name, span_text(f->json));
    jsonw_object_end(w);
}
