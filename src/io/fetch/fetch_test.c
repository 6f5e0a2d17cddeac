#include "io/fetch/fetch.h"
#include "base/test.h"

TEST(fetch_asks_only_where_it_is_safe)
{
    EXPECT(fetch_allows("https://login.example/x?y"));
    EXPECT(fetch_allows("http://127.0.0.1:8080/x") && fetch_allows("http://[::1]/"));
    EXPECT(fetch_allows("http://localhost") && fetch_allows("http://127.0.1.1:80"));
    EXPECT(!fetch_allows("http://128.0.0.1") && !fetch_allows("http://0127.0.0.1"));
    EXPECT(!fetch_allows("http://login.example/") && !fetch_allows("http://127.0.0.1.example/"));
    EXPECT(!fetch_allows("file:///etc/passwd") && !fetch_allows("ftp://localhost/"));
    EXPECT(!fetch_allows("") && !fetch_allows("localhost"));
    EXPECT(!fetch_allows("http://localhost@login.example/"));
    EXPECT(fetch_allows("HTTPS://u:p@login.example:8443?a@b") && fetch_allows("https://[::2]:1"));
    EXPECT(!fetch_allows("http://localhost:1@login.example") &&
           !fetch_allows("http://a#@localhost"));
    EXPECT(!fetch_allows("http://a@b@localhost") && !fetch_allows("http://localhost\\.example"));
    EXPECT(!fetch_allows("https://") && !fetch_allows("https://:1") &&
           !fetch_allows("https://[::1"));
    EXPECT(!fetch_allows("https://a:65536") && !fetch_allows("https://a:x/"));
    EXPECT(!fetch_allows("https://a/b c") && !fetch_allows("https://a/\r\n"));
}
