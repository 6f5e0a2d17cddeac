#include "base/test.h"
#include "node/health/probe_int.h"

static struct catalog_address address(const char *text)
{
    struct catalog_address a = { .host = CATALOG_HOST_NAME };
    (void)catalog_parse_address(span_text(text), &a);
    return a;
}

/* Tests which address a health check may probe. The instance has registered either the address
 * 10.0.0.6 or the host name "db". */
TEST(probe_asks_the_instance_alone)
{
    static const struct {
        /* `home` is the host that registered the instance. `name` and `address` are the check's
         * target. `asked` is the address that must be probed, or "" if the target must be
         * refused. */
        const char *home, *name, *address, *asked;
    } table[] = {
        { "10.0.0.5", "", "10.0.0.6", "10.0.0.6" },
        { "10.0.0.5", "", "::ffff:10.0.0.6", "10.0.0.6" },
        { "10.0.0.5", "", "10.0.0.5", "10.0.0.5" },
        { "10.0.0.5", "", "127.0.0.1", "10.0.0.5" },
        { "10.0.0.5", "", "0.0.0.0", "10.0.0.5" },
        { "10.0.0.5", "", "::1", "10.0.0.5" },
        { "10.0.0.5", "", "192.0.2.7", "" },
        { "10.0.0.5", "", "224.0.0.1", "" },
        { "10.0.0.5", "db", "10.0.0.9", "10.0.0.9" },
        { "10.0.0.5", "db", "127.0.0.1", "" },
        { "10.0.0.5", "db", "169.254.0.1", "" },
        { "10.0.0.5", "other", "10.0.0.9", "" },
        { "10.0.0.5", "other", "10.0.0.5", "10.0.0.5" },
        { "127.0.0.1", "db", "127.0.1.1", "127.0.0.1" },
        { "127.0.0.1", "", "::1", "::1" },
        { "127.0.0.1", "", "::", "::1" },
        { "127.0.0.1", "", "127.0.0.7", "" },
        { "169.254.0.1", "", "169.254.0.1", "" },
        { "169.254.0.1", "", "127.0.0.1", "" },
    };
    for (size_t i = 0; i < sizeof(table) / sizeof(table[0]); i++) {
        bool local = strcmp(table[i].home, "127.0.0.1") == 0;
        struct probe_owner owner = { .home = address(table[i].home),
                                     .registered = address("10.0.0.6"),
                                     .name = SPAN("db"),
                                     .trusts_home = local,
                                     .is_local = local };
        struct catalog_address a = address(table[i].address);
        char text[CATALOG_ADDRESS_TEXT];
        bool own = probe_target_belongs_to_instance(&owner, span_text(table[i].name), &a);
        EXPECT(own == (table[i].asked[0] != 0));
        EXPECT(!own || span_is(span_of(text, catalog_format_address(&a, text)), table[i].asked));
    }
}
