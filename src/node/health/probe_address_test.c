#include "base/test.h"
#include "node/health/probe_int.h"

/* Tests which address is probed for an instance that host 10.0.0.5 registered at 10.0.0.6. */
TEST(probe_asks_the_instance_alone)
{
    static const struct {
        const char *told, *host, *asked; /* asked is "" if the target is refused */
    } table[] = {
        { "10.0.0.6", "10.0.0.6", "10.0.0.6" },
        { "10.0.0.6", "localhost", "10.0.0.5" },
        { "10.0.0.6", "127.0.0.1", "10.0.0.5" },
        { "10.0.0.6", "10.0.0.5", "10.0.0.5" },
        { "10.0.0.6", "192.0.2.7", "" },
        { "10.0.0.6", "db.internal", "" },
        { "db.internal", "db.internal", "10.0.0.5" },
        { "127.0.0.1", "127.0.0.1", "10.0.0.5" },
        { "::1", "::1", "10.0.0.5" },
        { "::ffff:10.0.0.6", "10.0.0.6", "10.0.0.6" },
        { "224.0.0.1", "224.0.0.1", "10.0.0.5" },
    };
    for (size_t i = 0; i < sizeof(table) / sizeof(table[0]); i++) {
        struct catalog_address home, told = { .host = CATALOG_HOST_NAME }, out;
        char text[CATALOG_ADDRESS_TEXT];
        EXPECT(catalog_address_read(SPAN("10.0.0.5"), &home));
        (void)catalog_address_read(span_text(table[i].told), &told);
        bool own = probe_match_instance_address(&home, &told, span_text(table[i].told),
                                                span_text(table[i].host), &out);
        EXPECT(own == (table[i].asked[0] != 0));
        EXPECT(!own || span_is(span_of(text, catalog_address_text(&out, text)), table[i].asked));
    }
}
