/* Tests where a URL is split, and which ports and brackets are valid. */
#include "base/url.h"
#include "base/test.h"

TEST(url_has_parts)
{
    struct url u;
    EXPECT(url_parse(SPAN("redis+sentinel://u:p@#@a:1,b/m/0?x=/@"), &u) && u.has_login);
    EXPECT(span_is(u.scheme, "redis+sentinel") && span_is(u.login, "u:p@#"));
    EXPECT(span_is(u.hosts, "a:1,b") && span_is(u.path, "m/0") && span_is(u.query, "x=/@"));
    EXPECT(span_is(u.target, "/m/0?x=/@"));
    EXPECT(url_parse(SPAN("http://a?b/c"), &u) && span_is(u.hosts, "a") && !u.path.len);
    EXPECT(!u.has_login && span_is(u.target, "?b/c"));
    EXPECT(url_parse(SPAN("s3://@"), &u) && u.has_login && !u.login.len && !u.hosts.len);
    EXPECT(!url_parse(SPAN("a:80/?x=http://b"), &u) && !url_parse(SPAN_NONE, &u));
}

TEST(url_host_has_an_optional_port)
{
    static const char *const bad[] = {
        "a:0", "a:65536", "a:-1", "a:+1", "a:b", "[::1", "[]", "[a]b"
    };
    struct span host;
    uint16_t port = 80;
    EXPECT(url_parse_host(SPAN("[::1]"), &host, &port) && span_is(host, "::1") && port == 80);
    EXPECT(url_parse_host(SPAN("a:"), &host, &port) && span_is(host, "a") && port == 80);
    EXPECT(url_parse_host(SPAN(":65535"), &host, &port) && !host.len && port == 65535);
    EXPECT(url_parse_host(SPAN("[::1]:080"), &host, &port) && span_is(host, "::1") && port == 80);
    for (size_t i = 0; i < sizeof(bad) / sizeof(*bad); i++)
        EXPECT(!url_parse_host(span_text(bad[i]), &host, &port));
}
