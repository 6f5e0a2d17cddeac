#include "base/redact.h"
#include <stdio.h>
#include <string.h>
#include "base/test.h"

TEST(redact_urls_hides_credentials)
{
    static const char *const cases[][2] = {
        { "", "" },
        { "://", "://" },
        { "http://@h?", "http://@h?" },
        { "ann@example.org at https://h:1/a#b", "ann@example.org at https://h:1/a#b" },
        { "https://[::1]:8200/a@b", "https://[::1]:8200/a@b" },
        { "postgres://USER@HOST/DATABASE", "postgres://USER@HOST/DATABASE" },
        { "kafka://one:9092,a-long-name-of-a-host:9092/t",
          "kafka://one:9092,a-long-name-of-a-host:9092/t" },
        { "https://u:pw@h/x?k=pw: refused", "https://*@h/x?*: refused" },
        { "http://u:a b c@h:1 is down", "http://*@h:1 is down" },
        { "http://h:1 refused a@b", "http://h:1 refused a@b" },
        { "http://h:port or http://u:pw@h", "http://h:port or http://*@h" },
        { "HTTPS://pw@h", "HTTPS://*@h" },
        { "redis://:pw@h:1/0", "redis://*@h:1/0" },
        { "https://u:p@w/p,w@h/x", "https://*@h/x" },
        { "https://u:p?w@h/x", "https://*" },
        { "https://h:1/x?to=a@b&k=pw", "https://*" },
        { "https://h/x?to=https://a&k=pw", "https://h/x?*" },
        { "https://u:a-long-password-that-was-cut", "https://*" },
        { "a=http://u:pw@h?k=pw,b=http://u:pw@i", "a=http://*@h?*,b=http://*@i" },
        { "url=\"http://u:p\\\"w@h\" n=1", "url=\"http://*@h\" n=1" },
        { "{\"a\":\"http:\\/\\/u:pw@h\"}", "{\"a\":\"http:\\/\\/*@h\"}" },
    };
    for (size_t i = 0; i < sizeof(cases) / sizeof(*cases); i++) {
        char text[100];
        snprintf(text, sizeof(text), "%s", cases[i][0]);
        redact_urls(text);
        EXPECT(strcmp(text, cases[i][1]) == 0);
    }
}
