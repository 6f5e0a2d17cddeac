/* The driver for MariaDB and MySQL, using MariaDB Connector/C. */
#include <mariadb/errmsg.h>
#include <mariadb/mysql.h>
#include <mariadb/mysqld_error.h>
#include "base/text.h"
#include "io/library/library.h"
#include "io/sql/sql_int.h"

/* clang-format off */
#define FUNCTIONS(X) \
    X(mysql_init) X(mysql_options) X(mysql_real_connect) X(mysql_get_ssl_cipher) X(mysql_close) \
    X(mysql_errno) X(mysql_error) X(mysql_query) X(mysql_store_result) X(mysql_fetch_row) \
    X(mysql_free_result) X(mysql_next_result) X(mysql_real_escape_string)
/* clang-format on */
static struct {
    FUNCTIONS(LIBRARY_POINTER)
} my;

static enum database_outcome outcome_of(unsigned error)
{
    static const unsigned temporary[] = { ER_CON_COUNT_ERROR,    ER_SERVER_SHUTDOWN,
                                          ER_LOCK_WAIT_TIMEOUT,  ER_LOCK_DEADLOCK,
                                          ER_QUERY_INTERRUPTED,  ER_STATEMENT_TIMEOUT,
                                          ER_CONNECTION_KILLED,  ER_OPTION_PREVENTS_STATEMENT,
                                          ER_USER_LIMIT_REACHED, ER_TOO_MANY_USER_CONNECTIONS };
    if (error == ER_ACCESS_DENIED_ERROR || error == ER_ACCESS_DENIED_NO_PASSWORD_ERROR)
        return DATABASE_LOGIN_REFUSED;
    for (size_t i = 0; i < sizeof(temporary) / sizeof(*temporary); i++)
        if (error == temporary[i])
            return DATABASE_UNREACHABLE;
    return error >= CR_MIN_ERROR && error <= CR_MAX_ERROR ? DATABASE_UNREACHABLE : DATABASE_REFUSED;
}

static bool fail(struct sql_session *s, bool is_login)
{
    unsigned error = my.mysql_errno(s->connection);
    enum database_outcome outcome = outcome_of(error);
    /* A GRANT that exceeds the user's own privileges has the code of a refused login. */
    if (outcome == DATABASE_LOGIN_REFUSED && !is_login)
        outcome = DATABASE_REFUSED;
    return sql_fail(s, outcome, "%s (error %u)", my.mysql_error(s->connection), error);
}

static const char *text_or_null(struct sql_session *s, struct span text)
{
    return text.len ? arena_text(&s->arena, text) : NULL;
}

static bool connect_mysql(struct sql_session *s)
{
    static const char *const functions[] = { FUNCTIONS(LIBRARY_NAME) NULL };
    const char *why = library_load("libmariadb.so.3", functions, &my);
    if (why)
        return sql_fail(s, DATABASE_REFUSED,
                        "MariaDB and MySQL need the package libmariadb3 on every member: %s", why);
    struct mysql_url url;
    (void)sql_parse_mysql_url(s->job.url, &url); /* the child has checked it */
    const my_bool encrypts = url.tls != TLS_OFF, verifies = url.tls == TLS_VERIFIED;
    const unsigned off = 0, protocol = url.socket.len ? MYSQL_PROTOCOL_SOCKET : MYSQL_PROTOCOL_TCP;
    MYSQL *m = s->connection = my.mysql_init(NULL);
    my.mysql_options(m, MYSQL_OPT_PROTOCOL, &protocol);
    my.mysql_options(m, MYSQL_SET_CHARSET_NAME, "utf8mb4");
    my.mysql_options(m, MYSQL_OPT_LOCAL_INFILE, &off); /* the database may not read our files */
    my.mysql_options(m, MYSQL_OPT_SSL_ENFORCE, &encrypts);
    my.mysql_options(m, MYSQL_OPT_SSL_VERIFY_SERVER_CERT, &verifies);
    if (url.ca_file.len)
        my.mysql_options(m, MYSQL_OPT_SSL_CA, text_or_null(s, url.ca_file));
    if (!my.mysql_real_connect(m, text_or_null(s, url.host), sql_text(s->job.user),
                               sql_text(s->job.user_password), text_or_null(s, url.database),
                               url.port, text_or_null(s, url.socket), CLIENT_MULTI_STATEMENTS))
        return fail(s, true);
    /* Unless it verifies the certificate, the library falls back to plain text. */
    if (url.tls >= TLS_UNVERIFIED && !my.mysql_get_ssl_cipher(m))
        return sql_fail(s, DATABASE_UNREACHABLE, "the URL asks for TLS, but the database has none");
    return true;
}

static void close_mysql(struct sql_session *s)
{
    my.mysql_close(s->connection);
}

static bool run(struct sql_session *s, const char *sql)
{
    int status = my.mysql_query(s->connection, sql) ? 1 : 0;
    buf_reset(&s->rows);
    while (status == 0) {
        MYSQL_RES *r = my.mysql_store_result(s->connection);
        for (MYSQL_ROW row; r && (row = my.mysql_fetch_row(r));)
            buf_format(&s->rows, "%s\n", row[0] ? row[0] : "");
        my.mysql_free_result(r);
        status = my.mysql_errno(s->connection) ? 1 : my.mysql_next_result(s->connection);
    }
    return status < 0 || fail(s, false);
}
#define RUN(s, ...) run(s, arena_format(&(s)->arena, __VA_ARGS__))

static const char *escape(struct sql_session *s, struct span text)
{
    char *out = arena_zero(&s->arena, 2 * text.len + 1);
    my.mysql_real_escape_string(s->connection, out, arena_text(&s->arena, text), text.len);
    return out;
}

/* A name has one account for each host that it may log in from. Sets *list to all of them, each
 * followed by `suffix`, or to NULL if there are none. If the user may not read the table of
 * accounts, the host is taken to be '%', as in Vault. */
static bool find_accounts(struct sql_session *s, const char *name, const char *suffix,
                          const char **list)
{
    struct span hosts = SPAN("%");
    if (RUN(s, "SELECT Host FROM mysql.user WHERE User = '%s'", name))
        hosts = buf_all(&s->rows);
    else if (s->result.outcome != DATABASE_REFUSED)
        return false;
    for (*list = NULL; hosts.len;)
        *list = arena_format(&s->arena, "%s%s'%s'@'%s'%s", *list ? *list : "", *list ? ", " : "",
                             name, escape(s, span_cut(&hosts, '\n')), suffix);
    return true;
}

static bool act_mysql(struct sql_session *s)
{
    enum database_action action = s->job.action;
    const char *name = escape(s, s->job.account), *accounts = NULL;
    const char *identified =
        arena_format(&s->arena, " IDENTIFIED BY '%s'", escape(s, s->job.password));
    /* Only MariaDB reads the comment; MySQL has no time limit for these statements. */
    if (!run(s, "SET SESSION wait_timeout = " SQL_STEP_SECONDS ", lock_wait_timeout = 5, "
                "innodb_lock_wait_timeout = 5 /*M! , max_statement_time = " SQL_STEP_SECONDS " */"))
        return false;
    if (action == DATABASE_LIST_ACCOUNTS)
        return RUN(s,
                   "SELECT User FROM mysql.user WHERE LOCATE('%s', User) = 1 "
                   "AND User <> '' AND Host <> '' AND LOCATE(CHAR(10), User) = 0 "
                   "AND LOCATE('mysql.', User) <> 1 AND User <> 'mariadb.sys' "
                   "GROUP BY User HAVING SUM(Super_priv = 'Y') = 0 ORDER BY 1",
                   name);
    if (!find_accounts(s, name, action == DATABASE_DROP ? "" : identified, &accounts))
        return false;
    if (action == DATABASE_DROP && !accounts)
        return true;
    if (s->job.n_statements)
        return run(s, "BEGIN") && sql_run_templates(s, NULL, run) && run(s, "COMMIT");
    if (action == DATABASE_CREATE)
        return RUN(s, "CREATE USER '%s'@'%%'%s", name, identified);
    if (!accounts)
        return sql_fail(s, DATABASE_REFUSED, "the account %s does not exist",
                        sql_text(s->job.account));
    if (action == DATABASE_SET_PASSWORD)
        return RUN(s, "ALTER USER %s", accounts);
    return action == DATABASE_RENEW || RUN(s, "DROP USER IF EXISTS %s", accounts);
}

const struct sql_driver sql_mysql = { connect_mysql, act_mysql, close_mysql };
