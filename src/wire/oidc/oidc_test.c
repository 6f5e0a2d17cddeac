#include "wire/oidc/oidc.h"
#include "base/test.h"
#include "wire/json/json.h"

struct bench {
    struct alloc heap;
    struct arena arena;
    struct oidc_rule rules[OIDC_RULES_MAX];
    size_t n_rules;
};

static void bench_open(struct bench *b)
{
    *b = (struct bench){ .n_rules = 0 };
    alloc_heap(&b->heap);
    jsonr_use(&b->heap);
    arena_open(&b->arena, &b->heap);
}

static bool bench_close(struct bench *b)
{
    arena_close(&b->arena);
    return b->heap.used == 0;
}

static enum oidc_fault check(struct bench *b, const char *claims, const char *issuer,
                             const char *user_claim, const char *nonce)
{
    struct oidc_claims c;
    struct oidc_expected_claims w = { .issuer = span_text(issuer),
                                      .tenants = strstr(issuer, "{") ? SPAN("t1,t2") : SPAN_NONE,
                                      .audiences = SPAN("us,them"),
                                      .nonce = span_text(nonce),
                                      .now_s = 1000 };
    enum err e = oidc_parse_claims(span_text(claims), SPAN_NONE, span_text(user_claim), b->rules,
                                   b->n_rules, &b->arena, &c);
    return e == ERR_OK ? oidc_validate_claims(&c, &w) : OIDC_USER;
}

TEST(oidc_claims_that_are_believed)
{
    struct bench b;
    bench_open(&b);
    static const struct {
        enum oidc_fault fault;
        const char *claims;
    } cases[] = {
        { OIDC_FINE, "{\"iss\":\"i\",\"aud\":\"us\",\"exp\":1001,\"sub\":\"ann\"}" },
        { OIDC_FINE, "{\"iss\":\"i\",\"aud\":[\"x\",\"them\"],\"exp\":1001.5,\"sub\":\"ann\"}" },
        { OIDC_FINE, "{\"iss\":\"i\",\"aud\":\"us\",\"exp\":941,\"nbf\":1060,\"sub\":\"ann\"}" },
        { OIDC_EXPIRED, "{\"iss\":\"i\",\"aud\":\"us\",\"exp\":940,\"sub\":\"ann\"}" },
        { OIDC_EXPIRED, "{\"iss\":\"i\",\"aud\":\"us\",\"sub\":\"ann\"}" },
        { OIDC_EARLY, "{\"iss\":\"i\",\"aud\":\"us\",\"exp\":2000,\"nbf\":1061,\"sub\":\"ann\"}" },
        { OIDC_EARLY, "{\"iss\":\"i\",\"aud\":\"us\",\"exp\":2000,\"iat\":1061,\"sub\":\"ann\"}" },
        { OIDC_ISSUER, "{\"iss\":\"j\",\"aud\":\"us\",\"exp\":2000,\"sub\":\"ann\"}" },
        { OIDC_ISSUER, "{\"aud\":\"us\",\"exp\":2000,\"sub\":\"ann\"}" },
        { OIDC_AUDIENCE, "{\"iss\":\"i\",\"aud\":\"usx\",\"exp\":2000,\"sub\":\"ann\"}" },
        { OIDC_AUDIENCE, "{\"iss\":\"i\",\"aud\":[\"\"],\"exp\":2000,\"sub\":\"ann\"}" },
        { OIDC_AUDIENCE, "{\"iss\":\"i\",\"exp\":2000,\"sub\":\"ann\"}" },
        { OIDC_USER, "{\"iss\":\"i\",\"aud\":\"us\",\"exp\":2000}" },
        { OIDC_USER, "{\"iss\":\"i\",\"aud\":\"us\",\"exp\":2000,\"sub\":\"a\\nb\"}" },
        { OIDC_USER, "{\"iss\":\"i\",\"aud\":\"us\",\"exp\":\"2000\",\"sub\":\"ann\"}" },
        { OIDC_KIND, "{\"iss\":\"i\",\"aud\":\"us\",\"exp\":2000,\"sub\":\"ann\",\"events\":{}}" },
        { OIDC_USER, "[]" },
    };
    for (size_t i = 0; i < sizeof(cases) / sizeof(cases[0]); i++)
        EXPECT(check(&b, cases[i].claims, "i", "sub", "") == cases[i].fault);
    EXPECT(bench_close(&b));
}

TEST(oidc_tenants_nonces_and_addresses)
{
    struct bench b;
    bench_open(&b);
    const char *of_t2 = "{\"iss\":\"https://l/t2/v2\",\"tid\":\"t2\",\"aud\":\"us\",\"exp\":2000,"
                        "\"oid\":\"7\",\"nonce\":\"n\",\"email\":\"a@b\",\"azp\":\"us\"}";
    const char *template = "https://l/{tenantid}/v2";
    EXPECT(check(&b, of_t2, template, "oid", "") == OIDC_FINE);
    EXPECT(check(&b, of_t2, template, "oid", "n") == OIDC_FINE);
    EXPECT(check(&b, of_t2, template, "oid", "m") == OIDC_NONCE);
    EXPECT(check(&b, of_t2, template, "email", "") == OIDC_USER);
    EXPECT(check(&b,
                 "{\"iss\":\"https://l/t3/v2\",\"tid\":\"t3\",\"aud\":\"us\",\"exp\":2000,"
                 "\"oid\":\"7\"}",
                 template, "oid", "") == OIDC_TENANT);
    EXPECT(check(&b,
                 "{\"iss\":\"https://l/t3/v2\",\"tid\":\"t2\",\"aud\":\"us\",\"exp\":2000,"
                 "\"oid\":\"7\"}",
                 template, "oid", "") == OIDC_ISSUER);
    EXPECT(check(&b,
                 "{\"iss\":\"i\",\"aud\":\"us\",\"exp\":2000,\"email\":\"a@b\","
                 "\"email_verified\":true,\"nonce\":\"n\",\"azp\":\"other\"}",
                 "i", "email", "n") == OIDC_NONCE);
    EXPECT(bench_close(&b));
}

TEST(oidc_rules_and_what_they_match)
{
    struct bench b;
    struct oidc_claims c;
    size_t n;
    bench_open(&b);
    EXPECT(oidc_parse_role_mappings(SPAN("groups=g:1:dev,roles=Admin:root,sub=*:all"), b.rules,
                                    &b.n_rules));
    EXPECT(b.n_rules == 3 && span_is(b.rules[0].value, "g:1") && span_is(b.rules[0].role, "dev"));
    EXPECT(oidc_parse_claims(SPAN("{\"groups\":[\"x\",\"g:1\",3],\"roles\":\"Adm\",\"sub\":\"a\"}"),
                             SPAN_NONE, SPAN("sub"), b.rules, 3, &b.arena, &c) == ERR_OK);
    EXPECT(c.matched[0] && !c.matched[1] && c.matched[2]);
    EXPECT(oidc_parse_claims(SPAN("{\"groups\":{\"g:1\":1},\"sub\":5}"), SPAN_NONE, SPAN("sub"),
                             b.rules, 3, &b.arena, &c) == ERR_OK);
    EXPECT(!c.matched[0] && !c.matched[1] && !c.matched[2]);
    static const char *const bad[] = { "x", "a=b", "=b:c", "a=:c", "a=b:", "a=b:c,,", "a:b=c" };
    for (size_t i = 0; i < sizeof(bad) / sizeof(bad[0]); i++)
        EXPECT(!oidc_parse_role_mappings(span_text(bad[i]), b.rules, &n));
    EXPECT(oidc_parse_role_mappings(SPAN_NONE, b.rules, &n) && n == 0);
    struct buf many;
    buf_open(&many, &b.heap);
    for (int i = 0; i <= OIDC_RULES_MAX; i++)
        buf_text(&many, "a=b:c,");
    EXPECT(!oidc_parse_role_mappings(buf_all(&many), b.rules, &n));
    buf_close(&many);
    EXPECT(bench_close(&b));
}

TEST(oidc_rules_with_several_claims)
{
    static const struct {
        const char *claims;
        bool matched, there;
    } cases[] = {
        { "{\"sub\":\"r:x\",\"id\":7,\"g\":[\"a,b\"]}", true, true },
        { "{\"sub\":\"r:x\",\"id\":8,\"g\":[\"a,b\"]}", false, true },
        { "{\"sub\":\"r:y\",\"id\":7,\"g\":[\"a,b\"]}", false, true },
        { "{\"sub\":\"r:x\",\"id\":7,\"g\":[\"a\"]}", false, true },
        { "{\"sub\":\"r:x\",\"id\":7}", false, false },
        { "{\"id\":8}", false, true },
    };
    static const char *const bad[] = { "a=b,and",     "a=b,and,",    "and,a=b:c",
                                       "a=b,and,c=d", "a,and,c=d:r", "a=b,and,c:r",
                                       "a=b,c=d:r",   "a=b:r,and",   "a=b,and,and,c=d:r" };
    struct bench b;
    struct oidc_claims c;
    bench_open(&b);
    EXPECT(oidc_parse_role_mappings(SPAN("sub=r:x,and,id=7,and,g=a\\,b:all,id=7:one,"
                                         "and=a&b\\,and\\,c=d:old"),
                                    b.rules, &b.n_rules));
    EXPECT(b.n_rules == 3 && span_is(b.rules[0].role, "all") && !b.rules[2].also.len);
    for (size_t i = 0; i < sizeof(cases) / sizeof(cases[0]); i++) {
        EXPECT(oidc_parse_claims(span_text(cases[i].claims), SPAN_NONE, SPAN("sub"), b.rules, 3,
                                 &b.arena, &c) == ERR_OK);
        EXPECT(c.matched[0] == cases[i].matched && c.there[0] == cases[i].there && !c.matched[1]);
    }
    for (size_t i = 0; i < sizeof(bad) / sizeof(bad[0]); i++)
        EXPECT(!oidc_parse_role_mappings(span_text(bad[i]), b.rules, &b.n_rules));
    EXPECT(bench_close(&b));
}

TEST(oidc_required_claims)
{
    static const struct {
        const char *token, *info, *unmet;
    } cases[] = {
        { "{\"org\":\"a\",\"ok\":true}", "", "" },
        { "{\"org\":[\"x\",\"b\"],\"ok\":\"true\"}", "", "" },
        { "{\"org\":\"c\",\"ok\":true}", "", "org" },
        { "{\"org\":\"a\",\"ok\":false}", "", "ok" },
        { "{\"sub\":\"s\",\"org\":\"a\"}", "{\"sub\":\"s\",\"ok\":true}", "" },
        { "{\"sub\":\"s\",\"org\":\"a\"}", "{\"sub\":\"t\",\"ok\":true}", "ok" },
    };
    struct span required = SPAN("org=a,ok=true,org=b");
    struct bench b;
    struct oidc_claims c;
    bench_open(&b);
    for (size_t i = 0; i < sizeof(cases) / sizeof(cases[0]); i++) {
        struct span token = span_text(cases[i].token), info = span_text(cases[i].info);
        EXPECT(oidc_parse_claims(token, info, SPAN("sub"), NULL, 0, &b.arena, &c) == ERR_OK);
        oidc_match_requirements(token, info, required, &c);
        EXPECT(span_is(c.unmet, cases[i].unmet));
    }
    EXPECT(oidc_requirements_are_valid(required) && oidc_requirements_are_valid(SPAN_NONE));
    EXPECT(!oidc_requirements_are_valid(SPAN("a")) && !oidc_requirements_are_valid(SPAN("a=")) &&
           !oidc_requirements_are_valid(SPAN("a=b,,c=d")));
    EXPECT(bench_close(&b));
}

TEST(oidc_claims_within_claims_and_commas)
{
    struct bench b;
    struct oidc_claims c;
    bench_open(&b);
    EXPECT(oidc_parse_role_mappings(SPAN("realm_access.roles=a:r1,https://x.y/g=a:r2,"
                                         "groups=cn=dev\\,ou=x:r3,a.b.c=*:r4"),
                                    b.rules, &b.n_rules) &&
           b.n_rules == 4);
    EXPECT(oidc_parse_claims(SPAN("{\"realm_access\":{\"roles\":[\"a\"]},\"https://x.y/g\":\"a\","
                                  "\"groups\":[\"cn=dev,ou=x\"],\"a\":{\"b\":5}}"),
                             SPAN_NONE, SPAN("sub"), b.rules, 4, &b.arena, &c) == ERR_OK);
    EXPECT(c.matched[0] && c.matched[1] && c.matched[2] && !c.matched[3]);
    EXPECT(c.there[0] && c.there[1] && c.there[2] && !c.there[3]);
    EXPECT(oidc_is_login_token_type(SPAN_NONE) && oidc_is_login_token_type(SPAN("JWT")) &&
           oidc_is_login_token_type(SPAN("at+jwt")));
    EXPECT(!oidc_is_login_token_type(SPAN("logout+jwt")) &&
           !oidc_is_login_token_type(SPAN("application/Logout+JWT")));
    EXPECT(bench_close(&b));
}

TEST(oidc_documents)
{
    struct bench b;
    struct oidc_discovery d;
    struct oidc_key *keys;
    size_t n;
    bench_open(&b);
    EXPECT(oidc_discovery_read(SPAN("{\"issuer\":\"i\",\"jwks_uri\":\"k\"}"), &b.arena, &d) ==
               ERR_OK &&
           span_is(d.keys_url, "k") && !d.token_url.len);
    EXPECT(oidc_discovery_read(SPAN("{\"issuer\":\"i\"}"), &b.arena, &d) == ERR_BAD_REQUEST);
    EXPECT(oidc_keys_read(SPAN("{\"keys\":[{\"kty\":\"RSA\",\"kid\":\"1\",\"n\":\"AQAB\",\"e\":"
                               "\"AQAB\"},{\"kty\":\"RSA\",\"use\":\"enc\",\"n\":\"AQAB\",\"e\":"
                               "\"AQAB\"},{\"kty\":\"oct\",\"k\":\"AQAB\"},{\"kty\":\"EC\",\"x\":"
                               "\"AQAB\"},7,{\"kty\":\"OKP\",\"crv\":\"Ed25519\","
                               "\"x\":\"AQAB\"}]}"),
                          &b.arena, &keys, &n) == ERR_OK);
    EXPECT(n == 2 && keys[0].first.len == 3 && span_is(keys[1].curve, "Ed25519"));
    EXPECT(oidc_keys_read(SPAN("{\"keys\":7}"), &b.arena, &keys, &n) == ERR_BAD_REQUEST);
    struct buf many;
    buf_open(&many, &b.heap);
    buf_text(&many, "{\"keys\":[1");
    for (int i = 0; i < OIDC_KEYS_MAX; i++)
        buf_text(&many, ",1");
    buf_text(&many, "]}");
    EXPECT(oidc_keys_read(buf_all(&many), &b.arena, &keys, &n) == ERR_BAD_REQUEST);
    buf_close(&many);
    struct oidc_answer answer;
    EXPECT(oidc_answer_read(SPAN("{\"id_token\":\"a.b.c\",\"refresh_token\":\"r\"}"), &b.arena,
                            &answer) == ERR_OK &&
           span_is(answer.token, "a.b.c") && span_is(answer.refresh, "r") && !answer.access.len);
    EXPECT(oidc_answer_read(SPAN("{\"error\":\"x\"}"), &b.arena, &answer) == ERR_BAD_REQUEST);
    struct span told;
    EXPECT(span_is(oidc_error_read(SPAN("{\"error\":\"x\",\"error_description\":\"why\"}"),
                                   &b.arena, &told),
                   "x") &&
           span_is(told, "x: why"));
    EXPECT(!oidc_error_read(SPAN("<html>"), &b.arena, &told).len && !told.len);
    struct oidc_device device;
    EXPECT(oidc_device_read(SPAN("{\"device_code\":\"d\",\"user_code\":\"U\","
                                 "\"verification_uri\":\"https://i\",\"expires_in\":60}"),
                            &b.arena, &device) == ERR_OK &&
           device.interval_s == 5 && device.expires_s == 60);
    EXPECT(oidc_device_read(SPAN("{\"device_code\":\"d\"}"), &b.arena, &device) == ERR_BAD_REQUEST);
    EXPECT(bench_close(&b));
}

TEST(oidc_userinfo_adds_what_the_token_lacks)
{
    struct bench b;
    struct oidc_claims c;
    bench_open(&b);
    static const char token[] = "{\"sub\":\"a\",\"groups\":[\"x\"]}";
    static const struct {
        const char *info;
        bool of_token, of_info, lacks;
    } cases[] = {
        { "", true, false, true },
        { "{\"sub\":\"a\",\"name\":\"ann\",\"roles\":[\"r\"],\"groups\":[]}", true, true, false },
        { "{\"sub\":\"b\",\"name\":\"bob\",\"roles\":[\"r\"]}", true, false, true },
        { "{\"name\":\"bob\",\"roles\":[\"r\"]}", true, false, true },
        { "eyJ.a.b", true, false, true },
    };
    EXPECT(oidc_parse_role_mappings(SPAN("groups=x:r1,roles=r:r2"), b.rules, &b.n_rules));
    for (size_t i = 0; i < sizeof(cases) / sizeof(cases[0]); i++) {
        EXPECT(oidc_parse_claims(SPAN(token), span_text(cases[i].info), SPAN("name"), b.rules, 2,
                                 &b.arena, &c) == ERR_OK);
        EXPECT(c.matched[0] == cases[i].of_token && c.matched[1] == cases[i].of_info);
        EXPECT(c.lacks == cases[i].lacks && (c.user.len > 0) == cases[i].of_info);
    }
    EXPECT(bench_close(&b));
}

#define EVENT "\"events\":{\"http://schemas.openid.net/event/backchannel-logout\":{}}"

TEST(oidc_logout_tokens_and_signers)
{
    struct bench b;
    struct oidc_claims c;
    struct oidc_expected_claims w = { .issuer = SPAN("i"), .audiences = SPAN("us"), .now_s = 1000 };
    bench_open(&b);
    static const struct {
        enum oidc_fault fault;
        const char *more;
    } cases[] = {
        { OIDC_FINE, "\"exp\":1100,\"sub\":\"a\"," EVENT },
        { OIDC_FINE, "\"iat\":990,\"sid\":\"s\"," EVENT },
        { OIDC_EXPIRED, "\"iat\":100,\"sub\":\"a\"," EVENT },
        { OIDC_EXPIRED, "\"sub\":\"a\"," EVENT },
        { OIDC_KIND, "\"exp\":1100," EVENT },
        { OIDC_KIND, "\"exp\":1100,\"sub\":\"a\",\"events\":{\"x\":{}}" },
        { OIDC_KIND, "\"exp\":1100,\"sub\":\"a\",\"nonce\":\"n\"," EVENT },
    };
    for (size_t i = 0; i < sizeof(cases) / sizeof(cases[0]); i++) {
        char text[300];
        snprintf(text, sizeof(text), "{\"iss\":\"i\",\"aud\":\"us\",%s}", cases[i].more);
        EXPECT(oidc_parse_claims(span_text(text), SPAN_NONE, SPAN("sub"), NULL, 0, &b.arena, &c) ==
               ERR_OK);
        EXPECT(oidc_validate_logout_claims(&c, &w) == cases[i].fault);
    }
    /* A tenant's key signs for it alone. */
    w.issuer = SPAN("https://l/{tenantid}/v2");
    w.tenants = SPAN("t1,t2");
    EXPECT(oidc_parse_claims(SPAN("{\"iss\":\"https://l/t2/v2\",\"tid\":\"t2\",\"aud\":\"us\","
                                  "\"exp\":1100,\"sub\":\"a\"}"),
                             SPAN_NONE, SPAN("sub"), NULL, 0, &b.arena, &c) == ERR_OK);
    w.signer = SPAN("https://l/{tenantid}/v2");
    EXPECT(oidc_validate_claims(&c, &w) == OIDC_FINE);
    w.signer = SPAN("https://l/t1/v2");
    EXPECT(oidc_validate_claims(&c, &w) == OIDC_ISSUER);
    EXPECT(strstr(oidc_validation_error_text(OIDC_ISSUER, &c, &w, &b.arena), "another tenant"));
    EXPECT(bench_close(&b));
}

TEST(oidc_faults_say_what_was_found)
{
    struct bench b;
    struct oidc_claims c;
    struct oidc_expected_claims w = { .issuer = SPAN("i"),
                                      .audiences = SPAN(",us"),
                                      .now_s = 1000 };
    bench_open(&b);
    static const struct {
        enum oidc_fault fault;
        const char *claims, *says;
    } cases[] = {
        { OIDC_ISSUER, "{\"iss\":\"i/\"}", "\"i/\", not from i" },
        { OIDC_AUDIENCE, "{\"iss\":\"i\",\"aud\":\"account\"}", "\"account\", not for us" },
        { OIDC_EXPIRED, "{\"iss\":\"i\",\"aud\":\"us\",\"exp\":700}", "300 s ago" },
        { OIDC_EARLY, "{\"iss\":\"i\",\"aud\":\"us\",\"exp\":2000,\"iat\":1300}", "another 300 s" },
        { OIDC_USER, "{\"iss\":\"i\",\"aud\":\"us\",\"exp\":2000}", "no claim name" },
    };
    for (size_t i = 0; i < sizeof(cases) / sizeof(cases[0]); i++) {
        EXPECT(oidc_parse_claims(span_text(cases[i].claims), SPAN_NONE, SPAN("name"), NULL, 0,
                                 &b.arena, &c) == ERR_OK);
        EXPECT(oidc_validate_claims(&c, &w) == cases[i].fault);
        EXPECT(strstr(oidc_validation_error_text(cases[i].fault, &c, &w, &b.arena), cases[i].says));
    }
    EXPECT(bench_close(&b));
}
