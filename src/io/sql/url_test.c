/* Tests the addresses in the URL of a MySQL database. */
#include "base/test.h"
#include "io/sql/sql_int.h"

static bool names(const char *url, const char *host, uint16_t port)
{
    struct mysql_url u;
    return !sql_parse_mysql_url(span_text(url), &u) && span_is(u.host, host) && u.port == port &&
           span_is(u.database, "shop");
}

TEST(sql_url_names_host_and_port)
{
    struct mysql_url u;
    EXPECT(names("mysql://db/shop", "db", 3306) && names("mariadb://[::1]:1/shop", "::1", 1));
    EXPECT(names("{{username}}:{{password}}@tcp(db:3307)/shop?tls=true", "db", 3307));
    EXPECT(sql_parse_mysql_url(SPAN("tcp(db:x)/"), &u) != NULL);
    EXPECT(sql_parse_mysql_url(SPAN("mysql://:1/"), &u) != NULL);
}
