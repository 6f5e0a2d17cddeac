#include "core/pki/pki.h"
#include "base/check.h"
#include "base/format.h"
#include "base/test.h"

enum { NOW = 1800000000, HOUR = 3600, DAY = 24 * HOUR };

static struct alloc heap;
static struct arena arena;
static struct pki_role role;
static struct cert_profile profile;

#define CASE(name)                                                                                 \
    static void name##_body(void);                                                                 \
    TEST(name)                                                                                     \
    {                                                                                              \
        alloc_heap(&heap);                                                                         \
        jsonr_use(&heap);                                                                          \
        arena_open(&arena, &heap);                                                                 \
        name##_body();                                                                             \
        arena_close(&arena);                                                                       \
    }                                                                                              \
    static void name##_body(void)

static bool says(const char *why, const char *part)
{
    return why && strstr(why, part);
}

static struct cert_list split(const char *words)
{
    struct span *all = ARENA_ARRAY(&arena, struct span, strlen(words));
    size_t n = 0;
    for (struct span rest = span_text(words); rest.len;)
        all[n++] = span_cut(&rest, ' ');
    return (struct cert_list){ all, n };
}

/* The JSON has single quotes. */
static const char *read_role(const char *json)
{
    char unused[JSONR_WHY_MAX], *text = arena_text(&arena, span_text(json));
    json_t *fields;
    for (char *c = text; (c = strchr(c, '\''));)
        *c = '"';
    CHECK(jsonr_read(span_text(text), &fields, unused) == ERR_OK);
    const char *why = pki_role_read(fields, &arena, &role);
    json_decref(fields);
    return why;
}

static const char *written(void)
{
    struct buf out;
    struct jsonw w;
    buf_open(&out, &heap);
    jsonw_open(&w, &out);
    pki_role_write(&role, &w);
    return arena_take_text(&arena, &out);
}

static const char *grant(const char *names, const char *ips, bool wildcards)
{
    struct pki_grant g = { SPAN("shop"), SPAN("prod"), split(names), split(ips), wildcards, 0, 0 };
    return pki_role_from_grant(&g, &arena, &role);
}

static const char *decide(struct pki_request q)
{
    q.now_s = NOW;
    q.issuer_until_s = q.issuer_until_s ? q.issuer_until_s : NOW + 365 * DAY;
    return pki_decide(&role, &q, &arena, &profile);
}

static const char *ask(enum cert_name_type type, struct span name)
{
    struct cert_names csr = { 0 };
    csr.of[type] = (struct cert_list){ &name, 1 };
    return decide((struct pki_request){ .csr = &csr });
}

static bool each_says(enum cert_name_type type, const char *names, const char *part)
{
    struct cert_list all = split(names);
    for (size_t i = 0; i < all.n; i++) {
        const char *why = ask(type, all.items[i]);
        if (part ? !says(why, part) : why != NULL) {
            printf("%.*s: %s\n", SPAN_ARG(all.items[i]), why ? why : "allowed");
            return false;
        }
    }
    return true;
}

CASE(pki_role_is_read_as_clients_send_it)
{
    EXPECT(!read_role("{'allowed_domains': 'a.com, b.com,', 'allow_subdomains': 'true', "
                      "'ttl': '1h', 'max_ttl': 7200, 'key_type': 'ec', 'ou': ['a,b'], "
                      "'allowed_other_sans': [''], 'cn_validations': ['hostname', 'email'], "
                      "'no_store': false, 'issuer_ref': 'default', 'not_after': null}"));
    EXPECT(role.allowed_domains.n == 2 && span_is(role.allowed_domains.items[1], "b.com"));
    EXPECT(role.allow_subdomains && role.allow_localhost && role.subject[CERT_OU].n == 1);
    EXPECT(role.ttl_s == HOUR && role.max_ttl_s == 7200 && role.key.bits == 256);
    const char *first = written();
    EXPECT(!strstr(first, "project") && !read_role(first) && !strcmp(first, written()));
}

CASE(pki_role_refuses_what_it_cannot_enforce)
{
    static const char *const bad[][2] = {
        { "{'no_store': true}", "no_store" },
        { "{'allowed_domains_template': 'true'}", "allowed_domains_template" },
        { "{'cn_validations': ['disabled']}", "cn_validations" },
        { "{'allowed_serial_numbers': ['0']}", "allowed_serial_numbers" },
        { "{'policy_identifiers': [{'oid': '1.2'}]}", "policy_identifiers" },
        { "{'issuer_ref': 'other'}", "issuer_ref" },
        { "{'allow_subdomain': true}", "allow_subdomain" },
        { "{'allow_subdomains': 'yes'}", "true or false" },
        { "{'ttl': '-1h'}", "duration" },
        { "{'ttl': '2h', 'max_ttl': '1h'}", "longer than" },
        { "{'key_bits': 1024}", "key_bits" },
        { "{'key_type': 'dsa'}", "dsa" },
        { "{'key_usage': 'CertSign'}", "CertSign" },
        { "{'country': 'Germany'}", "two letters" },
        { "{'allowed_domains': ['a\\u0000b']}", "allowed_domains" },
        { "{'allowed_ip_ranges': '10.0.0.0/33'}", "10.0.0.0/33" },
        { "{'project': 'a', 'environment': 'b', 'allow_any_name': true}", "is a grant" },
    };
    for (size_t i = 0; i < sizeof(bad) / sizeof(*bad); i++)
        EXPECT(says(read_role(bad[i][0]), bad[i][1]));
    const char *many = "a";
    for (int i = 1; i < PKI_ROLE_LIST_MAX; i++)
        many = arena_format(&arena, "%s,a", many);
    EXPECT(!read_role(arena_format(&arena, "{'ou': '%s'}", many)));
    EXPECT(says(read_role(arena_format(&arena, "{'ou': '%s,a'}", many)), "at most 256"));
}

CASE(pki_grant_permits_exactly_its_names)
{
    EXPECT(!grant("Shop.example.com *.shop.svc spiffe://x/shop/*", "10.0.0.0/8", false));
    EXPECT(!read_role(written()) && pki_grant_from_role(&role, &arena).names.n == 3);
    EXPECT(each_says(CERT_DNS, "shop.example.com a.shop.svc a.b.shop.svc A.SHOP.svc", NULL));
    EXPECT(span_is(profile.names.of[CERT_DNS].items[0], "a.shop.svc"));
    EXPECT(profile.until_s == NOW + 7 * DAY && profile.ext_key_usage == 6);
    EXPECT(each_says(CERT_DNS, "localhost shop.svc ashop.svc a.shop.example.com a.shop.svc.org",
                     "not allowed for project shop in prod"));
    EXPECT(each_says(CERT_DNS, "*.shop.svc *.a.shop.svc", "--wildcards"));
    EXPECT(each_says(CERT_DNS,
                     "a.shop.svc. .shop.svc a..shop.svc a*.shop.svc a.*.shop.svc -a.shop.svc "
                     "a_b.shop.svc ü.shop.svc a@b.shop.svc *",
                     "malformed"));
    EXPECT(says(ask(CERT_DNS, SPAN("bank.com\0.shop.svc")), "\"bank.com\\x00.shop.svc\" is mal"));
    EXPECT(
        each_says(CERT_DNS, "xn--bcher-kva.shop.svc xn--ihqwcrb4cv8a8dqg056pqjye.shop.svc", NULL));
    EXPECT(each_says(CERT_DNS, "xn--bcher-kv.shop.svc xn--99999a.shop.svc", "malformed"));
    EXPECT(each_says(CERT_EMAIL, "a@shop.example.com a@b.shop.svc", "not allowed"));
    EXPECT(each_says(CERT_IP, "10.1.2.3 ::ffff:10.0.0.1", NULL));
    EXPECT(each_says(CERT_IP, "11.0.0.1 127.0.0.1 ::1", "not allowed"));
    EXPECT(each_says(CERT_IP, "10.0.0.0/8 010.0.0.1", "malformed"));
    EXPECT(each_says(CERT_URI, "spiffe://x/shop/a", NULL));
    EXPECT(each_says(CERT_URI, "spiffe://x/shopping spiffe://y/shop/a", "not allowed"));
    EXPECT(each_says(CERT_URI, "spiffe://x/shop/../a spiffe://x/shop/%2e%2e/a", "malformed"));
    EXPECT(!grant("a.com *.shop.svc jo@a.com", "", true));
    EXPECT(each_says(CERT_EMAIL, "jo@a.com", NULL) && each_says(CERT_EMAIL, "al@a.com", "allowed"));
    EXPECT(each_says(CERT_DNS, "*.shop.svc", NULL) && each_says(CERT_DNS, "*.a.com", "allowed"));
    EXPECT(each_says(CERT_IP, "10.0.0.1", "not allowed"));
    EXPECT(says(grant("*", "", false), "not a name") && says(grant("", "", false), "at least"));
    EXPECT(says(grant("10.0.0.1", "", false), "IP ranges"));
}

CASE(pki_common_name_is_checked_and_no_name_is_dropped)
{
    struct cert_names csr = { SPAN("bank.com"), { split("a.com") } };
    struct pki_request q = { .csr = &csr, .exclude_cn_from_sans = true };
    EXPECT(!grant("a.com b.com", "10.0.0.1", false) && says(decide(q), "bank.com"));
    csr.common_name = SPAN("b.com");
    EXPECT(!decide(q) && profile.names.of[CERT_DNS].n == 1);
    q.names.of[CERT_DNS] = split("A.com b.com");
    EXPECT(says(decide(q), "\"b.com\" is not in the CSR"));
    q.exclude_cn_from_sans = false;
    EXPECT(!decide(q) && profile.names.of[CERT_DNS].n == 2);
    csr.common_name = SPAN("10.0.0.1");
    EXPECT(!decide((struct pki_request){ .csr = &csr }) && profile.names.of[CERT_IP].n == 1);
    EXPECT(says(decide((struct pki_request){ 0 }), "no name"));
    struct span *many = ARENA_ARRAY(&arena, struct span, PKI_NAMES_MAX + 1);
    for (int i = 0; i <= PKI_NAMES_MAX; i++)
        many[i] = SPAN("a.com");
    csr.of[CERT_DNS] = (struct cert_list){ many, PKI_NAMES_MAX };
    EXPECT(!decide((struct pki_request){ .csr = &csr }) && profile.names.of[CERT_DNS].n == 1);
    csr.of[CERT_DNS].n++;
    EXPECT(says(decide((struct pki_request){ .csr = &csr }), "at most 100"));
}

CASE(pki_lifetime_and_key_are_never_adjusted)
{
    struct pki_request q = { .names.common_name = SPAN("localhost"), .ttl_s = 33 * DAY };
    EXPECT(!read_role("{'key_bits': 3072}"));
    EXPECT(says(decide(q), "the lifetime 33d is too long; ask for at most 32d"));
    q.mount_max_ttl_s = 40 * DAY;
    EXPECT(!decide(q) && profile.from_s == NOW - 30 && profile.until_s == NOW + 33 * DAY);
    q.issuer_until_s = NOW + 33 * DAY - 1;
    EXPECT(says(decide(q), "outlive"));
    q = (struct pki_request){ .names = q.names, .until_s = NOW + 33 * DAY };
    EXPECT(says(decide(q), "too long"));
    q = (struct pki_request){ .names = q.names, .mount_max_ttl_s = HOUR };
    EXPECT(!decide(q) && profile.until_s == NOW + HOUR);
    q.key = (struct cert_key){ CERT_KEY_RSA, 2048 };
    EXPECT(says(decide(q), "at least 3072 bits"));
    q.key = (struct cert_key){ CERT_KEY_EC, 256 };
    EXPECT(says(decide(q), "type rsa"));
    EXPECT(!read_role("{'key_type': 'any', 'key_bits': 2048}") && !decide(q));
}
