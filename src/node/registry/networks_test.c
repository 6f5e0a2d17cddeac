/* Tests parsing and matching of network lists. */
#include "node/registry/networks.h"
#include "base/test.h"

static bool has(const struct networks *n, const char *address)
{
    uint8_t bytes[16];
    return networks_parse_address(address, bytes) && networks_contain(n, bytes);
}

TEST(networks_tell_who_is_in_one)
{
    struct networks n;
    char why[NETWORKS_WHY_MAX];
    EXPECT(networks_parse_cidr_list("127.0.0.0/8, 10.1.2.3,172.16.0.0/12,fc00::/7,::1", &n, why) &&
           n.n == 5);
    static const char *const in[] = { "127.0.0.1", "10.1.2.3", "172.16.0.0",     "172.31.255.255",
                                      "fd00::1",   "::1",      "::ffff:10.1.2.3" };
    static const char *const out[] = { "128.0.0.1", "10.1.2.4", "172.32.0.0", "fe80::1",
                                       "::2",       "0.0.0.1",  "localhost" };
    for (size_t i = 0; i < sizeof(in) / sizeof(in[0]); i++)
        EXPECT(has(&n, in[i]) && !has(&n, out[i]));
    EXPECT(networks_parse_cidr_list("0.0.0.0/0", &n, why) && has(&n, "8.8.8.8") &&
           !has(&n, "2001::1"));
    EXPECT(networks_parse_cidr_list("::/0", &n, why) && has(&n, "8.8.8.8") && has(&n, "2001::1"));
    EXPECT(networks_parse_cidr_list("", &n, why) && !has(&n, "127.0.0.1"));
}

TEST(networks_refuse_what_is_none)
{
    static const char *const bad[] = { "x",        "10.0.0.0/33", "10.0.0.0/", "10.0.0.0/8x",
                                       "10.0/8",   "::/129",      ",",         "10.0.0.1,,::1",
                                       "::1/9999", "10.0.0.0/-1" };
    struct networks n;
    char why[NETWORKS_WHY_MAX];
    for (size_t i = 0; i < sizeof(bad) / sizeof(bad[0]); i++)
        EXPECT(!networks_parse_cidr_list(bad[i], &n, why));
}
