/* Tells whether two URLs name one database server. */
#include <strings.h>
#include "base/number.h"
#include "base/text.h"
#include "base/url.h"
#include "io/sql/sql_int.h"

enum { HOSTS_MAX = 16, POSTGRES_PORT = 5432 };

struct addresses {
    struct span hosts[HOSTS_MAX];
    uint16_t ports[HOSTS_MAX];
    size_t n;
};

/* Returns the last value of a libpq parameter in "a=1&b=2" or "a=1 b='2'", or else `otherwise`. */
static struct span find_parameter(struct span text, const char *name, struct span otherwise)
{
    struct span key = SPAN_NONE, word = SPAN_NONE;
    for (size_t at = 0, end = 0; at < text.len; at = ++end) {
        while (end < text.len && !strchr("&= '", text.data[end]))
            end++;
        word = end > at ? span_of(text.data + at, end - at) : word;
        if (end < text.len && text.data[end] == '=') {
            key = word;
        } else if (end > at) {
            otherwise = span_is(key, name) ? word : otherwise;
            key = SPAN_NONE;
        }
    }
    return otherwise;
}

static struct addresses read_postgres(struct span text)
{
    struct addresses a = { 0 };
    struct url url;
    if (!url_parse(text, &url))
        url = (struct url){ .query = text };
    struct span hosts = find_parameter(url.query, "host", url.hosts);
    struct span ports = find_parameter(url.query, "port", SPAN_NONE);
    int64_t port = POSTGRES_PORT;
    do {
        struct span host = span_cut(&hosts, ',');
        /* A single port applies to all hosts. */
        if (ports.len && !number_read(span_cut(&ports, ','), &port))
            port = POSTGRES_PORT;
        a.ports[a.n] = (uint16_t)port;
        if (!url_parse_host(host, &a.hosts[a.n], &a.ports[a.n]))
            a.hosts[a.n] = host;
    } while (++a.n < HOSTS_MAX && hosts.len);
    return a;
}

static struct addresses read_addresses(struct span driver, struct span text)
{
    struct mysql_url url;
    if (!span_is(driver, "mysql"))
        return read_postgres(text);
    bool good = !sql_parse_mysql_url(text, &url);
    return (struct addresses){ { url.socket.len ? url.socket : url.host }, { url.port }, good };
}

static bool is_loopback(struct span host)
{
    return span_is(host, "localhost") || span_is(host, "127.0.0.1") || span_is(host, "::1");
}

static bool is_same_host(struct span a, struct span b)
{
    return (is_loopback(a) && is_loopback(b)) ||
           (a.len == b.len &&
            (!a.len || strncasecmp((const char *)a.data, (const char *)b.data, a.len) == 0));
}

bool database_is_same_server(struct span driver, struct span url, struct span other_url)
{
    struct addresses a = read_addresses(driver, url), b = read_addresses(driver, other_url);
    for (size_t i = 0; i < a.n; i++)
        for (size_t k = 0; k < b.n; k++)
            if (a.ports[i] == b.ports[k] && is_same_host(a.hosts[i], b.hosts[k]))
                return true;
    return false;
}
