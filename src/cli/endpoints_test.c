/* Tests which addresses count as the same server, and which addresses may be sent stored
 * credentials. */
#include "cli/endpoints.h"
#include "base/test.h"
#include "cli/connection.h"

TEST(cli_endpoints_match_by_host_and_port)
{
    EXPECT(endpoint_list_contains("a:1,B:2;unix:/s", "http://b:2/", false));
    EXPECT(endpoint_list_contains("a:1,unix:/s", "unix:///s", false));
    EXPECT(endpoint_list_contains("127.0.0.1:1", ":1", false));
    EXPECT(!endpoint_list_contains("a:1,unix:/s", "unix:/S", false));
    EXPECT(!endpoint_list_contains("a:12", "a:1", false) &&
           !endpoint_list_contains("aa:1", "a:1", false));
    EXPECT(!endpoint_list_contains("a", "a", false));
    EXPECT(endpoints_include_all("a:1,b:1", "b:1,,a:1,", false));
    EXPECT(!endpoints_include_all("a:1,b:1", "a:1,c:1", false));
    EXPECT(!endpoints_include_all("a:1", ",", false));
}

TEST(cli_endpoints_with_tls_match_only_with_tls)
{
    EXPECT(!endpoint_list_contains("https://a:1", "a:1", false));
    EXPECT(endpoint_list_contains("https://a:1", "a:1", true));
    EXPECT(endpoint_list_contains("https://a:1", "https://a:1", false));
    EXPECT(endpoint_list_contains("a:1", "https://a:1", false));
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
