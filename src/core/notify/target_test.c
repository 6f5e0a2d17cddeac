/* Tests the list of permitted hosts. */
#include "base/test.h"
#include "core/notify/notify.h"

static bool allows(const char *list, const char *name, uint16_t port)
{
    const struct notify_host host = { span_text(name), port, false };
    return notify_host_is_allowed(span_text(list), &host);
}

TEST(notify_permits_exact_hosts_and_ports)
{
    EXPECT(allows("a.test, Hooks.Example", "hooks.example", 443));
    EXPECT(allows("hooks.example:8443", "hooks.example", 8443));
    EXPECT(allows("[::1]:8443", "::1", 8443));
    EXPECT(!allows("hooks.example", "hooks.example", 8443));
    EXPECT(!allows("hooks.example:8443", "hooks.example", 443));
    EXPECT(!allows("hooks.example", "hooks.example.", 443));
    EXPECT(!allows("hooks.example", "myhooks.example", 443));
    EXPECT(!allows("hooks.example", "a.hooks.example", 443));
    EXPECT(!allows("hooks.example", "hooks.example.test", 443));
    EXPECT(!allows("", "hooks.example", 443) && !allows(",", "hooks.example", 443));
}

TEST(notify_permits_whole_labels_below_a_domain)
{
    EXPECT(allows("*.example", "a.example", 443) && allows("*.example", "a.b.example", 443));
    EXPECT(!allows("*.example", "example", 443) && !allows("*.example", ".example", 443));
    EXPECT(!allows("*.example", "anexample", 443) && !allows("*.example", "a.example", 80));
    EXPECT(!allows("*", "a.example", 443) && !allows("*.", "a.example.", 443));
}

TEST(notify_permits_vendors_only_by_their_word)
{
    const struct notify_host vendor = { SPAN("chat.example"), 443, true };
    EXPECT(notify_host_is_allowed(SPAN("a.test,vendors"), &vendor));
    EXPECT(!notify_host_is_allowed(SPAN("a.test"), &vendor));
    EXPECT(!allows("vendors", "vendors", 443));
}

TEST(notify_finds_malformed_hosts)
{
    static const char *const bad[] = { "*", "*.", "https://a.test", "a.test/b", "a.test:0", "a b" };
    EXPECT(!notify_find_bad_host(SPAN("vendors, *.a.test:25,[::1]:80,")).len);
    for (size_t i = 0; i < sizeof(bad) / sizeof(*bad); i++)
        EXPECT(span_is(notify_find_bad_host(span_text(bad[i])), bad[i]));
}
