/* Checks and parses the URL of a database. The server uses this too, so it needs no library. */
#include "base/text.h"
#include "base/url.h"
#include "io/sql/sql_int.h"

#define HAS_LOGIN "the URL contains a user or a password; give them separately"

enum { URL_MAX = 2048 };

static bool skip(struct span *text, const char *prefix)
{
    bool found = span_starts(*text, span_text(prefix));
    *text = span_from(*text, found ? strlen(prefix) : 0);
    return found;
}

static bool skip_login(struct span *text)
{
    return skip(text, "{{username}}:{{password}}@") || skip(text, "{{username}}@");
}

/* True if the URL gives the parameter a value other than the placeholder. */
static bool sets(struct span url, const char *name, const char *placeholder)
{
    for (size_t i = 0; i < url.len; i++) {
        struct span rest = span_from(url, i);
        if ((i && !strchr("?& '", url.data[i - 1])) || !skip(&rest, name))
            continue;
        while (skip(&rest, " "))
            ;
        if (!skip(&rest, "="))
            continue;
        while (skip(&rest, " ") || skip(&rest, "'"))
            ;
        if (!skip(&rest, placeholder))
            return true;
    }
    return false;
}

/* libpq parses the URL in the child. It also takes "host=... port=...", as Vault does. */
static const char *check_postgres(struct span url)
{
    struct span rest = url;
    if (skip(&rest, "postgres://") || skip(&rest, "postgresql://"))
        skip_login(&rest);
    else if (!span_contains(url, SPAN("host=")) || span_contains(url, SPAN("://")))
        return "the URL must look like postgres://HOST:PORT/DATABASE";
    if (span_contains(rest, SPAN("@")) || sets(rest, "user", "{{username}}") ||
        sets(rest, "password", "{{password}}") || sets(rest, "sslpassword", "{{password}}"))
        return HAS_LOGIN;
    return NULL;
}

static bool parse_address(struct span address, struct mysql_url *out)
{
    out->port = 3306;
    return url_parse_host(address, &out->host, &out->port) && out->host.len;
}

static const char *parse_mysql_query(struct span query, struct mysql_url *out)
{
    /* These are the words of Go's driver, in the order of enum mysql_tls. */
    static const char *const modes[] = { "preferred", "false", "skip-verify", "true" };
    while (query.len) {
        struct span value = span_cut(&query, '&'), name = span_cut(&value, '=');
        if (span_is(name, "ssl-ca")) {
            out->ca_file = value;
            continue;
        }
        if (!span_is(name, "tls"))
            return "the URL has an unknown parameter; MySQL takes tls and ssl-ca";
        for (out->tls = TLS_PREFERRED; !span_is(value, modes[out->tls]); out->tls++)
            if (out->tls == TLS_VERIFIED)
                return "the URL's tls must be true, skip-verify, preferred or false";
    }
    return out->ca_file.len && out->tls != TLS_VERIFIED ? "the URL's ssl-ca needs tls=true" : NULL;
}

const char *sql_parse_mysql_url(struct span url, struct mysql_url *out)
{
    *out = (struct mysql_url){ 0 };
    bool has_scheme = skip(&url, "mysql://") || skip(&url, "mariadb://"), good = false;
    skip_login(&url);
    if (span_contains(url, SPAN("@")))
        return HAS_LOGIN;
    struct span rest = span_cut(&url, '?');
    if (has_scheme) {
        good = parse_address(span_cut(&rest, '/'), out);
    } else if (skip(&rest, "tcp(")) {
        good = parse_address(span_cut(&rest, ')'), out) && skip(&rest, "/");
    } else if (skip(&rest, "unix(")) {
        out->socket = span_cut(&rest, ')');
        good = out->socket.len && skip(&rest, "/");
    }
    out->database = rest;
    return good ? parse_mysql_query(url, out)
                : "the URL must look like mysql://HOST:PORT/DATABASE or tcp(HOST:PORT)/DATABASE";
}

const char *database_check_url(struct span driver, struct span url)
{
    struct mysql_url parsed;
    if (url.len > URL_MAX || ascii_has_control_char(url))
        return "the URL must be one line of at most 2,048 bytes";
    if (span_is(driver, "postgres"))
        return check_postgres(url);
    return span_is(driver, "mysql") ? sql_parse_mysql_url(url, &parsed)
                                    : "the driver must be postgres or mysql";
}
