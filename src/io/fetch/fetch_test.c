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

TEST(fetch_policy_tells_temporary_failures_from_final_ones)
{
    static const struct {
        enum fetch_outcome outcome;
        int status;
        bool temporary, safe_to_post;
    } cases[] = {
        { FETCH_ANSWERED, 200, false, false }, { FETCH_ANSWERED, 301, false, false },
        { FETCH_ANSWERED, 403, false, false }, { FETCH_ANSWERED, 408, true, true },
        { FETCH_ANSWERED, 429, true, true },   { FETCH_ANSWERED, 503, true, true },
        { FETCH_ANSWERED, 500, true, false },  { FETCH_ANSWERED, 504, true, false },
        { FETCH_UNSENT, 0, true, true },       { FETCH_CUT, 200, true, false },
        { FETCH_FAILED, 503, false, false },
    };
    for (size_t i = 0; i < sizeof(cases) / sizeof(*cases); i++) {
        struct fetch f = { .outcome = cases[i].outcome, .status = cases[i].status };
        EXPECT(fetch_retry_policy(&f, 0).temporary == cases[i].temporary);
        EXPECT(fetch_retry_policy(&f, 0).safe == cases[i].temporary);
        f.form = "code=1";
        EXPECT(fetch_retry_policy(&f, 0).safe == cases[i].safe_to_post);
        f.idempotent = true;
        EXPECT(fetch_retry_policy(&f, 0).safe == cases[i].temporary);
    }
}

TEST(fetch_policy_repeats_a_mail_only_after_a_temporary_reply)
{
    struct fetch f = { .mail_from = "a@example.com", .bytes = SPAN("mail"), .status = 451 };
    EXPECT(fetch_retry_policy(&f, 0).safe);
    f.status = 503;
    EXPECT(!fetch_retry_policy(&f, 0).temporary);
    EXPECT(!fetch_allows("smtp://localhost") && !fetch_allows("smtps://localhost"));
}

TEST(fetch_policy_pauses_grow_and_honour_retry_after)
{
    struct fetch f = { .status = 503 };
    EXPECT(fetch_retry_policy(&f, 0).pause_ms < 250 && fetch_retry_policy(&f, 1).pause_ms >= 250);
    EXPECT(fetch_retry_policy(&f, 1000).pause_ms < 5000 && !fetch_retry_policy(&f, 0).asked_ms);
    f.status = 429;
    EXPECT(fetch_retry_policy(&f, 0).pause_ms == 1000);
    f.retry_after_s = 30;
    EXPECT(fetch_retry_policy(&f, 9).pause_ms == 30000);
    f.retry_after_s = INT64_MAX;
    EXPECT(fetch_retry_policy(&f, 0).pause_ms == 600000);
}
