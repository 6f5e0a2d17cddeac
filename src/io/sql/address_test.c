/* Checks which URLs count as one server. */
#include "base/test.h"
#include "io/sql/sql.h"

TEST(sql_urls_of_one_server_are_recognized)
{
    static const struct {
        const char *driver, *a, *b;
        bool same;
    } cases[] = {
        { "postgres", "postgres://db/shop", "postgresql://{{username}}:{{password}}@DB:5432/b", 1 },
        { "postgres", "postgres://db/shop", "postgres://db:5433/shop", 0 },
        { "postgres", "postgres://db/shop", "postgres://db2/shop", 0 },
        { "postgres", "postgres://a:1,b:2/x", "dbname=host host = 'c,b' port=2", 1 },
        { "postgres", "postgres://a:1,b:2/x", "host=a,b port=2,1", 0 },
        { "postgres", "postgres:///x?port=7&host=db", "postgres://db:7", 1 },
        { "postgres", "postgres://[::1]/x", "postgres://localhost/y?sslmode=disable", 1 },
        { "mysql", "mariadb://db/shop", "{{username}}:{{password}}@tcp(db:3306)/", 1 },
        { "mysql", "mysql://db/", "mysql://db:3307/", 0 },
        { "mysql", "unix(/run/a)/x", "unix(/run/b)/x", 0 },
    };
    for (size_t i = 0; i < sizeof(cases) / sizeof(*cases); i++)
        EXPECT(database_is_same_server(span_text(cases[i].driver), span_text(cases[i].a),
                                       span_text(cases[i].b)) == cases[i].same);
}
