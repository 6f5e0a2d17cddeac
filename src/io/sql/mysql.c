/* The driver for MariaDB and MySQL, using MariaDB Connector/C. */
#include <mariadb/errmsg.h>
#include <mariadb/mysql.h>
#include <mariadb/mysqld_error.h>
#include "base/text.h"
#include "io/cipher/cipher.h"
#include "io/library/library.h"
#include "io/sql/sql_int.h"

/* clang-format off */
#define FUNCTIONS(X) \
    X(mysql_init) X(mysql_options) X(mysql_real_connect) X(mysql_get_ssl_cipher) X(mysql_close) \
    X(mysql_errno) X(mysql_error) X(mysql_query) X(mysql_store_result) X(mysql_fetch_row) \
    X(mysql_free_result) X(mysql_next_result) X(mysql_real_escape_string) X(mysql_select_db) \
    X(mysql_get_server_info)
/* clang-format on */
static struct {
    FUNCTIONS(LIBRARY_POINTER)
} my;

static enum database_outcome outcome_of(unsigned error, bool is_login)
{
    static const unsigned temporary[] = { ER_CON_COUNT_ERROR,    ER_SERVER_SHUTDOWN,
                                          ER_LOCK_WAIT_TIMEOUT,  ER_LOCK_DEADLOCK,
                                          ER_QUERY_INTERRUPTED,  ER_STATEMENT_TIMEOUT,
                                          ER_CONNECTION_KILLED,  ER_OPTION_PREVENTS_STATEMENT,
                                          ER_USER_LIMIT_REACHED, ER_TOO_MANY_USER_CONNECTIONS };
    /* A GRANT that exceeds the user's own privileges has the code of a wrong password. */
    if (error == ER_ACCESS_DENIED_ERROR && is_login)
        return DATABASE_LOGIN_REFUSED;
    for (size_t i = 0; i < sizeof(temporary) / sizeof(*temporary); i++)
        if (error == temporary[i])
            return DATABASE_UNREACHABLE;
    return error >= CR_MIN_ERROR && error <= CR_MAX_ERROR ? DATABASE_UNREACHABLE : DATABASE_REFUSED;
}

static bool fail(struct sql_session *s, bool is_login)
{
    unsigned error = my.mysql_errno(s->connection);
    return sql_fail(s, outcome_of(error, is_login), "%s (error %u)", my.mysql_error(s->connection),
                    error);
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
                               sql_text(s->job.user_password), NULL, url.port,
                               text_or_null(s, url.socket), CLIENT_MULTI_STATEMENTS))
        return fail(s, true);
    /* Unless it verifies the certificate, the library falls back to plain text. */
    if (url.tls >= TLS_UNVERIFIED && !my.mysql_get_ssl_cipher(m))
        return sql_fail(s, DATABASE_UNREACHABLE, "the URL asks for TLS, but the database has none");
    /* Accounts belong to the server, so a manager needs no privilege in the database. */
    return !url.database.len || !my.mysql_select_db(m, text_or_null(s, url.database)) ||
           my.mysql_errno(m) == ER_DBACCESS_DENIED_ERROR || fail(s, true);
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

static bool is_mariadb(struct sql_session *s)
{
    return strstr(my.mysql_get_server_info(s->connection), "MariaDB");
}

/* ---- accounts ---- */

/* A name has one account for each host that it may log in from. */
struct accounts {
    const char *name; /* escaped */
    struct span rows; /* a line "PLUGIN HOST" for each */
    bool is_known;    /* otherwise the host is taken to be '%', as in Vault */
};
#define NEEDS_SELECT " needs GRANT SELECT ON mysql.user TO %s"

static bool find_accounts(struct sql_session *s, struct accounts *a)
{
    a->is_known =
        RUN(s, "SELECT CONCAT(plugin, ' ', Host) FROM mysql.user WHERE User = '%s'", a->name);
    a->rows = a->is_known ? arena_copy(&s->arena, buf_all(&s->rows)) : SPAN(" %");
    return a->is_known || sql_was_refused(s);
}

/* Removes the first account from `a`, and returns it as SQL. */
static const char *next_account(struct sql_session *s, struct accounts *a, struct span *plugin)
{
    struct span host = span_cut(&a->rows, '\n');
    *plugin = span_cut(&host, ' ');
    return arena_format(&s->arena, "'%s'@'%s'", a->name, escape(s, host));
}

/* Returns all the accounts, each followed by `suffix`. */
static const char *list_accounts(struct sql_session *s, struct accounts a, const char *suffix)
{
    const char *list = "";
    for (struct span plugin; a.rows.len;)
        list = arena_format(&s->arena, "%s%s%s%s", list, list[0] ? ", " : "",
                            next_account(s, &a, &plugin), suffix);
    return list;
}

static bool run_templates(struct sql_session *s, const struct sql_rewrite *rewrites)
{
    static const struct sql_rewrite none[] = { { 0 } };
    return run(s, "BEGIN") && sql_run_templates(s, rewrites ? rewrites : none, run) &&
           run(s, "COMMIT");
}

/* ---- passwords in MariaDB ---- */

/* MySQL removes passwords from the statements that it logs. MariaDB does not, so it gets hashes,
 * unless a plugin that validates passwords insists on seeing them. */
enum password_form {
    FORM_HASH,
    FORM_CLEAR,       /* the binary and general logs are off */
    FORM_SET_PASSWORD /* the only statement whose password is hashed for the binary log */
};

static bool choose_form(struct sql_session *s, enum password_form *form)
{
    if (!run(s, "SELECT IF(@@general_log, 'general', IF(@@log_bin, 'binary', 'none')) "
                "FROM information_schema.PLUGINS WHERE PLUGIN_TYPE = 'PASSWORD VALIDATION' "
                "AND PLUGIN_STATUS = 'ACTIVE' AND @@strict_password_validation LIMIT 1"))
        return false;
    struct span log = buf_all(&s->rows);
    *form = !log.len ? FORM_HASH : span_is(log, "none\n") ? FORM_CLEAR : FORM_SET_PASSWORD;
    return !span_is(log, "general\n") ||
           sql_fail(s, DATABASE_REFUSED,
                    "MariaDB accepts no hash, and its general log would record the password; "
                    "switch off strict_password_validation or general_log");
}

/* Returns the hash in quotes, or NULL. */
static const char *quote_hash(struct sql_session *s, struct span plugin)
{
    const char *hash = sql_hash_for_mariadb(s, plugin);
    return hash ? arena_format(&s->arena, " '%s'", hash) : NULL;
}

static bool check_plugins(struct sql_session *s, struct accounts a)
{
    for (struct span plugin; a.is_known && a.rows.len;) {
        const char *account = next_account(s, &a, &plugin);
        if (!quote_hash(s, plugin))
            return sql_fail(s, DATABASE_REFUSED,
                            "%s uses the plugin %.*s; use ed25519 or mysql_native_password",
                            account, SPAN_ARG(plugin));
    }
    return a.is_known || sql_fail(s, DATABASE_REFUSED, "keeping the account's plugin" NEEDS_SELECT,
                                  sql_text(s->job.user));
}

/* IDENTIFIED BY would switch the account to mysql_native_password, so the plugin is named. */
static bool set_in_mariadb(struct sql_session *s, struct accounts a, enum password_form form)
{
    const char *clear = arena_format(&s->arena, "PASSWORD('%s')", escape(s, s->job.password));
    for (struct span plugin; a.rows.len;) {
        const char *account = next_account(s, &a, &plugin);
        if (form != FORM_SET_PASSWORD) {
            if (!RUN(s, "ALTER USER %s IDENTIFIED VIA %.*s USING %s", account, SPAN_ARG(plugin),
                     form == FORM_HASH ? quote_hash(s, plugin) : clear))
                return false;
        } else if (!RUN(s, "SET PASSWORD FOR %s = %s", account, clear)) {
            return my.mysql_errno(s->connection) == ER_DBACCESS_DENIED_ERROR &&
                   sql_fail(s, DATABASE_REFUSED,
                            "MariaDB accepts no hash, so keeping the password out of the binary "
                            "log needs GRANT UPDATE ON mysql.* TO %s",
                            sql_text(s->job.user));
        }
    }
    return true;
}

#define QUOTED SQL_SPACE "['\"]" SQL_PASSWORD "['\"]"
#define CALL SQL_SPACE "PASSWORD" SQL_SPACE "[(]" QUOTED SQL_SPACE "[)]"
#define USING SQL_SPACE "(USING|AS)"

static bool run_templates_with_hashes(struct sql_session *s, struct accounts a)
{
    const char *native = quote_hash(s, SPAN("mysql_native_password"));
    const struct sql_rewrite rewrites[] = {
        { "(IDENTIFIED" SQL_SPACE "BY)" QUOTED,
          native ? arena_format(&s->arena, " PASSWORD%s", native) : NULL },
        { "(mysql_native_password" USING ")" CALL, native },
        { "(ed25519" USING ")" CALL, quote_hash(s, SPAN("ed25519")) },
        { "(SET" SQL_SPACE "PASSWORD[^=;]*=)" CALL, quote_hash(s, span_cut(&a.rows, ' ')) },
        { 0 }
    };
    return run_templates(s, rewrites);
}

/* The binary log gets a password that is replaced at once. */
static bool run_templates_with_decoy(struct sql_session *s, struct accounts a)
{
    unsigned long long random[2];
    cipher_random(random, sizeof(random));
    const char *decoy = arena_format(&s->arena, "Aa1-Bb2_%016llx%016llX", random[0], random[1]);
    const struct sql_rewrite rewrites[] = { { "((IDENTIFIED" SQL_SPACE "BY|(USING|AS)" SQL_SPACE
                                              "PASSWORD" SQL_SPACE "[(])" SQL_SPACE
                                              "['\"])" SQL_PASSWORD,
                                              decoy },
                                            { 0 } };
    return check_plugins(s, a) && run_templates(s, rewrites) && find_accounts(s, &a) &&
           check_plugins(s, a) && set_in_mariadb(s, a, FORM_SET_PASSWORD);
}

static bool write_password_in_mariadb(struct sql_session *s, struct accounts a)
{
    enum password_form form;
    if (!choose_form(s, &form))
        return false;
    if (s->job.n_statements)
        return form == FORM_HASH    ? run_templates_with_hashes(s, a)
               : form == FORM_CLEAR ? run_templates(s, NULL)
                                    : run_templates_with_decoy(s, a);
    if (s->job.action == DATABASE_CREATE)
        return RUN(s, "CREATE USER '%s'@'%%' IDENTIFIED BY PASSWORD '%s'", a.name,
                   sql_hash_for_mariadb(s, SPAN("mysql_native_password")));
    /* ALTER USER would remove the other methods, and SET PASSWORD may leave an old password. */
    if (RUN(s, "SELECT Priv FROM mysql.global_priv WHERE User = '%s'", a.name) &&
        span_contains(buf_all(&s->rows), SPAN("\"auth_or\"")))
        return sql_fail(s, DATABASE_REFUSED, "%s has several authentication methods; give it one",
                        sql_text(s->job.account));
    return check_plugins(s, a) && set_in_mariadb(s, a, form);
}

/* ---- ending an account ---- */

static bool lacks_grant(struct sql_session *s)
{
    return sql_was_refused(s) &&
           sql_fail(s, DATABASE_REFUSED,
                    SQL_SESSIONS_REMAIN "need GRANT PROCESS, CONNECTION%cADMIN ON *.* TO %s: %s",
                    sql_text(s->job.account), is_mariadb(s) ? ' ' : '_', sql_text(s->job.user),
                    s->result.why);
}

static bool end_sessions(struct sql_session *s, const char *name)
{
    /* Without PROCESS, the list of sessions omits those of others, whereas this table fails. */
    if (!run(s, "SELECT COUNT(*) FROM information_schema.INNODB_TRX"))
        return lacks_grant(s);
    for (int polls = 0; polls < SQL_POLLS_MAX; polls++) {
        if (!RUN(s, "SELECT ID FROM information_schema.PROCESSLIST WHERE USER = BINARY '%s'", name))
            return false;
        if (!s->rows.len)
            return true;
        for (struct span ids = arena_copy(&s->arena, buf_all(&s->rows)); ids.len;)
            if (!RUN(s, "KILL CONNECTION %s", arena_text(&s->arena, span_cut(&ids, '\n'))) &&
                my.mysql_errno(s->connection) != ER_NO_SUCH_THREAD)
                return lacks_grant(s);
        if (!run(s, "DO SLEEP(" SQL_POLL_SECONDS ")"))
            return false;
    }
    return sql_fail(s, DATABASE_UNREACHABLE, SQL_SESSIONS_REMAIN "have not ended yet",
                    sql_text(s->job.account));
}

/* The lock comes first, because the statements may fail: MySQL does not drop the definer of a view.
 * Sessions keep their user's name, so a later job still finds them. */
static bool drop(struct sql_session *s, struct accounts a)
{
    if (!a.rows.len)
        return end_sessions(s, a.name);
    const char *list = list_accounts(s, a, "");
    bool locked = RUN(s, "ALTER USER %s ACCOUNT LOCK", list);
    bool dropped =
        s->job.n_statements ? run_templates(s, NULL) : RUN(s, "DROP USER IF EXISTS %s", list);
    struct database_result failure = s->result;
    if (!dropped)
        (void)RUN(s, "REVOKE ALL PRIVILEGES, GRANT OPTION FROM %s", list);
    if (!find_accounts(s, &a))
        return false;
    bool ended = end_sessions(s, a.name);
    if (!a.is_known)
        return sql_fail(s, DATABASE_REFUSED, SQL_NOT_BLOCKED "finding its hosts" NEEDS_SELECT,
                        sql_text(s->job.user));
    if (!locked && a.rows.len)
        return sql_fail(s, failure.outcome, SQL_NOT_BLOCKED "%s", failure.why);
    return ended && (dropped || sql_fail(s, failure.outcome, SQL_ACCOUNT_REMAINS, failure.why));
}

static bool act_mysql(struct sql_session *s)
{
    enum database_action action = s->job.action;
    struct accounts a = { .name = escape(s, s->job.account) };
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
                   a.name);
    if (action == DATABASE_END_SESSIONS)
        return end_sessions(s, a.name);
    if (!find_accounts(s, &a))
        return false;
    if (action == DATABASE_DROP)
        return drop(s, a);
    if (!a.rows.len && action != DATABASE_CREATE && !s->job.n_statements)
        return sql_fail(s, DATABASE_REFUSED, "the account %s does not exist",
                        sql_text(s->job.account));
    if (action != DATABASE_RENEW && is_mariadb(s))
        return write_password_in_mariadb(s, a);
    if (s->job.n_statements)
        return run_templates(s, NULL);
    if (action == DATABASE_CREATE)
        return RUN(s, "CREATE USER '%s'@'%%'%s", a.name, identified);
    return action == DATABASE_RENEW || RUN(s, "ALTER USER %s", list_accounts(s, a, identified));
}

const struct sql_driver sql_mysql = { connect_mysql, act_mysql, close_mysql };
