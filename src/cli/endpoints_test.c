/* Tests which addresses count as the same server, and which addresses may be sent stored
 * credentials. */
#include "cli/endpoints.h"
#include "base/test.h"
#include "cli/connection.h"

TEST(cli_endpoints_match_by_host_and_port)
{
    EXPECT(endpoints_include("a:1,B:2;unix:/s", "http://b:2/", false));
    EXPECT(endpoints_include("a:1,unix:/s", "unix:///s", false));
    EXPECT(endpoints_include("127.0.0.1:1", ":1", false));
    EXPECT(!endpoints_include("a:1,unix:/s", "unix:/S", false));
    EXPECT(!endpoints_include("a:12", "a:1", false) && !endpoints_include("aa:1", "a:1", false));
    EXPECT(!endpoints_include("a", "a", false));
    EXPECT(endpoints_include_all("a:1,b:1", "b:1,,a:1,", false));
    EXPECT(!endpoints_include_all("a:1,b:1", "a:1,c:1", false));
    EXPECT(!endpoints_include_all("a:1", ",", false));
}

TEST(cli_endpoints_with_tls_match_only_with_tls)
{
    EXPECT(!endpoints_include("https://a:1", "a:1", false));
    EXPECT(endpoints_include("https://a:1", "a:1", true));
    EXPECT(endpoints_include("https://a:1", "https://a:1", false));
    EXPECT(endpoints_include("a:1", "https://a:1", false));
}

TEST(cli_endpoints_of_members_are_trusted_unless_local_or_plain)
{
    static struct options o;
    o.named_endpoint = "https://a:1";
    EXPECT(connection_trusts_endpoint(&o, "https://b:1") &&
           !connection_trusts_endpoint(&o, "http://b:1"));
    EXPECT(!connection_trusts_endpoint(&o, "https://127.0.0.1:1") &&
           !connection_trusts_endpoint(&o, "unixs:/s"));
    o.named_endpoint = "a:1";
    EXPECT(connection_trusts_endpoint(&o, "http://b:1") &&
           !connection_trusts_endpoint(&o, "http://0.0.0.0:1"));
}
