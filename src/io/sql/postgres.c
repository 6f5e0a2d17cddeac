/* The PostgreSQL driver, using libpq. */
#include <postgresql/libpq-fe.h>
#include "io/library/library.h"
#include "io/sql/sql_int.h"

/* clang-format off */
#define FUNCTIONS(X) \
    X(PQconninfoParse) X(PQconninfoFree) X(PQconnectStartParams) X(PQreset) X(PQstatus) \
    X(PQsetErrorVerbosity) X(PQerrorMessage) X(PQconnectionNeedsPassword) X(PQfinish) X(PQexec) \
    X(PQresultStatus) X(PQresultErrorField) X(PQntuples) X(PQnfields) X(PQgetvalue) X(PQclear) \
    X(PQescapeLiteral) X(PQescapeIdentifier) X(PQencryptPasswordConn) X(PQfreemem) X(PQlibVersion)
/* clang-format on */
static struct {
    FUNCTIONS(LIBRARY_POINTER)
} pq;

/* PostgreSQL cuts a longer name without an error, which would select another account. */
enum { NAME_MAX_BYTES = 63, TRIES_MAX = 100 };

/* ---- connecting ---- */

static bool fail_to_connect(struct sql_session *s)
{
    char *why = arena_format(&s->arena, "%s", pq.PQerrorMessage(s->connection));
    /* A verbose message ends with a line that names PostgreSQL's source file. */
    for (char *at; (at = strstr(why, "\nLOCATION:"));)
        memset(at, ' ', 1 + strcspn(at + 1, "\n"));
    /* PgBouncer reports a wrong password as a protocol violation, so the text counts too. */
    if (strstr(why, " 28P01: ") || strstr(why, " 28000: ") ||
        strstr(why, "authentication failed") || pq.PQconnectionNeedsPassword(s->connection))
        return sql_fail(s, DATABASE_LOGIN_REFUSED, "%s", why);
    bool refused = strstr(why, " 3D000: ") || strstr(why, " 42501: ") ||
                   span_starts(span_text(why), SPAN("invalid "));
    return sql_fail(s, refused ? DATABASE_REFUSED : DATABASE_UNREACHABLE, "%s", why);
}

static bool connect_postgres(struct sql_session *s)
{
    static const char *const functions[] = { FUNCTIONS(LIBRARY_NAME) NULL };
    const struct database_job *j = &s->job;
    const char *why = library_load("libpq.so.5", functions, &pq);
    if (why)
        return sql_fail(s, DATABASE_REFUSED,
                        "PostgreSQL needs the package libpq5 on every member: %s", why);
    char *error = NULL;
    PQconninfoOption *parsed = pq.PQconninfoParse(sql_text(j->url), &error);
    if (!parsed) {
        sql_fail(s, DATABASE_REFUSED, "the URL is malformed: %s", error ? error : "");
        pq.PQfreemem(error);
        return false;
    }
    pq.PQconninfoFree(parsed);
    /* "read-write" would also reject an account whose transactions are read-only by default. */
    const char *primary = pq.PQlibVersion() >= 140000   ? "primary"
                          : j->action == DATABASE_LOGIN ? "any"
                                                        : "read-write";
    /* The URL, passed as "dbname", overrides the parameters before it, but not those after it. */
    /* clang-format off */
    const char *const names[] = { "application_name", "connect_timeout", "target_session_attrs",
        "dbname", "client_encoding", "passfile", "user", "password", NULL };
    const char *const values[] = { "confman", SQL_STEP_SECONDS, primary,
        sql_text(j->url), "UTF8", "/dev/null/none", sql_text(j->user), sql_text(j->user_password) };
    /* clang-format on */
    /* Messages are translated, so only the SQLSTATE tells why a login failed. libpq shows it only
     * in verbose mode, which can be set only on a connection that has been started. */
    s->connection = pq.PQconnectStartParams(names, values, 1);
    if (pq.PQstatus(s->connection) != CONNECTION_BAD) {
        pq.PQsetErrorVerbosity(s->connection, PQERRORS_VERBOSE);
        pq.PQreset(s->connection);
    }
    return pq.PQstatus(s->connection) == CONNECTION_OK || fail_to_connect(s);
}

static void close_postgres(struct sql_session *s)
{
    pq.PQfinish(s->connection);
}

/* ---- statements ---- */

static bool fail_statement(struct sql_session *s, const PGresult *r)
{
    const char *state = pq.PQresultErrorField(r, PG_DIAG_SQLSTATE);
    if (!state)
        return sql_fail(s, DATABASE_UNREACHABLE, "%s", pq.PQerrorMessage(s->connection));
    /* These classes are temporary: the connection, a read-only server, a conflict, resources,
     * locks, a timeout or shutdown, and system and internal errors. */
    const char class[] = { state[0], state[1], 0 };
    const char *detail = pq.PQresultErrorField(r, PG_DIAG_MESSAGE_DETAIL);
    return sql_fail(
        s, strstr("08 25 40 53 55 57 58 XX", class) ? DATABASE_UNREACHABLE : DATABASE_REFUSED,
        "%s%s%s (SQLSTATE %s)", pq.PQresultErrorField(r, PG_DIAG_MESSAGE_PRIMARY),
        detail ? ": " : "", detail ? detail : "", state);
}

static bool run(struct sql_session *s, const char *sql)
{
    PGresult *r = pq.PQexec(s->connection, sql);
    ExecStatusType status = pq.PQresultStatus(r);
    bool good = status == PGRES_COMMAND_OK || status == PGRES_TUPLES_OK ||
                status == PGRES_EMPTY_QUERY || fail_statement(s, r);
    buf_reset(&s->rows);
    for (int i = 0; good && pq.PQnfields(r) && i < pq.PQntuples(r); i++)
        buf_format(&s->rows, "%s\n", pq.PQgetvalue(r, i, 0));
    pq.PQclear(r);
    return good;
}
#define RUN(s, ...) run(s, arena_format(&(s)->arena, __VA_ARGS__))

/* The job's values as SQL. The verifier is a hash, which keeps the password out of the database's
 * log. */
struct quoted {
    const char *identifier, *literal, *verifier;
    char expiration[SQL_TIME_BYTES];
};

/* Moves a result of libpq into the arena. */
static bool keep(struct sql_session *s, char *made, const char **out)
{
    if (!made)
        return sql_fail(s,
                        pq.PQstatus(s->connection) == CONNECTION_OK ? DATABASE_REFUSED
                                                                    : DATABASE_UNREACHABLE,
                        "%s", pq.PQerrorMessage(s->connection));
    *out = arena_text(&s->arena, span_text(made));
    pq.PQfreemem(made);
    return true;
}

static bool quote(struct sql_session *s, struct quoted *q)
{
    const char *name = sql_text(s->job.account);
    size_t len = s->job.account.len;
    if (len > NAME_MAX_BYTES)
        return sql_fail(s, DATABASE_REFUSED, "the account's name is longer than 63 bytes");
    sql_format_expiration(s->job.expiration_ms, q->expiration);
    return keep(s, pq.PQescapeIdentifier(s->connection, name, len), &q->identifier) &&
           keep(s, pq.PQescapeLiteral(s->connection, name, len), &q->literal) &&
           (!s->job.password.len ||
            keep(s, pq.PQencryptPasswordConn(s->connection, sql_text(s->job.password), name, NULL),
                 &q->verifier));
}

/* A commit that is not yet on disk could be lost in a crash, after the password was published. */
static bool begin(struct sql_session *s)
{
    return run(s, "BEGIN; SET LOCAL statement_timeout = '" SQL_STEP_SECONDS "s'; "
                  "SET LOCAL lock_timeout = '5s'; "
                  "SET LOCAL idle_in_transaction_session_timeout = '" SQL_STEP_SECONDS "s'; "
                  "SELECT set_config('synchronous_commit', 'on', true) "
                  "WHERE current_setting('synchronous_commit') = 'off'");
}

/* Logins are forbidden first, since the rest fails if the account owns something. DROP OWNED then
 * only revokes privileges: it is skipped if it would delete objects. They are not reassigned
 * either, because the account's functions could then run as the administrator. */
static bool drop(struct sql_session *s, const struct quoted *q)
{
    if (!RUN(s, "ALTER ROLE %s NOLOGIN; COMMIT", q->identifier) || !begin(s) ||
        !RUN(s,
             "SELECT pg_has_role(r.oid, 'USAGE') FROM pg_roles r WHERE rolname = %s AND NOT EXISTS "
             "(SELECT FROM pg_shdepend WHERE refobjid = r.oid AND deptype = 'o' "
             "AND classid <> 'pg_default_acl'::regclass)",
             q->literal))
        return false;
    bool owns_nothing = s->rows.len > 0, is_outsider = span_is(buf_all(&s->rows), "f\n");
    return (!is_outsider || RUN(s, "GRANT %s TO CURRENT_USER", q->identifier)) &&
           (!owns_nothing || RUN(s, "DROP OWNED BY %s", q->identifier)) &&
           RUN(s, "DROP ROLE %s", q->identifier);
}

static bool run_action(struct sql_session *s, const struct quoted *q)
{
    enum database_action action = s->job.action;
    if (action == DATABASE_LIST_ACCOUNTS)
        return RUN(s,
                   "SELECT rolname FROM pg_roles WHERE rolcanlogin AND strpos(rolname, %s) = 1 "
                   "AND NOT rolsuper AND strpos(rolname, chr(10)) = 0 ORDER BY 1",
                   q->literal);
    if (action == DATABASE_DROP) {
        if (!RUN(s, "SELECT 1 FROM pg_roles WHERE rolname = %s", q->literal))
            return false;
        if (!s->rows.len)
            return true;
    }
    if (s->job.n_statements)
        return sql_run_templates(s, q->verifier, run);
    if (action == DATABASE_SET_PASSWORD)
        return RUN(s, "ALTER ROLE %s PASSWORD '%s'", q->identifier, q->verifier);
    if (action == DATABASE_CREATE)
        return RUN(s, "CREATE ROLE %s LOGIN PASSWORD '%s' VALID UNTIL '%s'", q->identifier,
                   q->verifier, q->expiration);
    if (action == DATABASE_RENEW)
        return RUN(s, "ALTER ROLE %s VALID UNTIL '%s'", q->identifier, q->expiration);
    return drop(s, q);
}

static bool act_postgres(struct sql_session *s)
{
    struct quoted q = { 0 };
    if (!quote(s, &q))
        return false;
    for (int tries = 0; tries < TRIES_MAX; tries++) {
        if (begin(s) && run_action(s, &q) &&
            (s->job.action == DATABASE_LIST_ACCOUNTS || run(s, "COMMIT")))
            return true;
        /* Of two transactions that grant privileges on one table, PostgreSQL aborts the second. */
        bool conflict =
            strstr(s->result.why, "tuple concurrently") || strstr(s->result.why, "(SQLSTATE 40");
        if (!conflict || !run(s, "ROLLBACK"))
            break;
    }
    return false;
}

const struct sql_driver sql_postgres = { connect_postgres, act_postgres, close_postgres };
