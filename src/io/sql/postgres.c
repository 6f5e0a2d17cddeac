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
    bool refused = strstr(why, " 28000: ") || strstr(why, " 3D000: ") || strstr(why, " 42501: ") ||
                   span_starts(span_text(why), SPAN("invalid "));
    /* PgBouncer reports a wrong password as a protocol violation, so the text counts too. */
    if (strstr(why, " 28P01: ") || (!refused && strstr(why, "authentication failed")) ||
        pq.PQconnectionNeedsPassword(s->connection))
        return sql_fail(s, DATABASE_LOGIN_REFUSED, "%s", why);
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
    const char *identifier, *literal, *verifier, *oid;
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

typedef bool sql_work(struct sql_session *s, const struct quoted *q);

/* Does the work in a transaction of its own. */
static bool transact(struct sql_session *s, const struct quoted *q, sql_work *work)
{
    for (int tries = 0; tries < TRIES_MAX; tries++) {
        if (begin(s) && work(s, q) && (s->job.action == DATABASE_LIST_ACCOUNTS || run(s, "COMMIT")))
            return true;
        /* Of two transactions that grant privileges on one table, PostgreSQL aborts the second. */
        bool conflict =
            strstr(s->result.why, "tuple concurrently") || strstr(s->result.why, "(SQLSTATE 40");
        if (pq.PQstatus(s->connection) != CONNECTION_OK || !run(s, "ROLLBACK") || !conflict)
            break;
    }
    return false;
}

static bool run_action(struct sql_session *s, const struct quoted *q)
{
    enum database_action action = s->job.action;
    const struct sql_rewrite rewrites[] = {
        { "(PASSWORD" SQL_SPACE "(E?'+|[$][$]))" SQL_PASSWORD, q->verifier }, { 0 }
    };
    if (action == DATABASE_LIST_ACCOUNTS)
        return RUN(
            s,
            "SELECT rolname FROM pg_roles WHERE rolname !~ '^pg_' AND strpos(rolname, %s) = 1 "
            "AND NOT rolsuper AND strpos(rolname, chr(10)) = 0 ORDER BY 1",
            q->literal);
    if (s->job.n_statements)
        return sql_run_templates(s, rewrites, run);
    if (action == DATABASE_SET_PASSWORD)
        return RUN(s, "ALTER ROLE %s PASSWORD '%s'", q->identifier, q->verifier);
    if (action == DATABASE_CREATE)
        return RUN(s, "CREATE ROLE %s LOGIN PASSWORD '%s' VALID UNTIL '%s'", q->identifier,
                   q->verifier, q->expiration);
    return RUN(s, "ALTER ROLE %s VALID UNTIL '%s'", q->identifier, q->expiration);
}

/* ---- ending an account ---- */

/* The account may have created functions, which must not take the place of the built-in ones. */
#define ONLY_BUILT_INS "SET LOCAL search_path = pg_catalog, pg_temp; "
#define SESSIONS "FROM pg_catalog.pg_stat_activity WHERE usesysid = '%s'"

static bool is_true(struct sql_session *s)
{
    return span_is(buf_all(&s->rows), "t\n");
}

/* Gives the manager the account's privileges. One that does not inherit must become the account. */
static bool act_as_account(struct sql_session *s, const struct quoted *q)
{
    const char *inherits = arena_format(&s->arena, "SELECT pg_has_role(%s, 'USAGE')", q->literal);
    if (!run(s, inherits) ||
        (!is_true(s) && !RUN(s, "GRANT %s TO CURRENT_USER; %s", q->identifier, inherits)))
        return false;
    return is_true(s) || RUN(s, "SET LOCAL ROLE %s", q->identifier);
}

/* An account may end its own sessions. The rollback undoes the membership, but not the signals. */
static bool signal_sessions(struct sql_session *s, const struct quoted *q)
{
    return run(s, ONLY_BUILT_INS "SELECT pg_has_role('pg_signal_backend', 'USAGE')") &&
           (is_true(s) || act_as_account(s, q)) &&
           RUN(s, "SELECT pg_terminate_backend(pid) " SESSIONS "; ROLLBACK; BEGIN", q->oid);
}

static bool end_sessions(struct sql_session *s, const struct quoted *q)
{
    for (int polls = 0; polls < SQL_POLLS_MAX; polls++) {
        if (!RUN(s, "SELECT pid " SESSIONS, q->oid))
            return false;
        if (!s->rows.len)
            return true;
        if (!transact(s, q, signal_sessions))
            return sql_was_refused(s) &&
                   sql_fail(s, DATABASE_REFUSED,
                            SQL_SESSIONS_REMAIN "need GRANT pg_signal_backend TO %s: %s",
                            q->identifier, sql_text(s->job.user), s->result.why);
        if (!run(s, "SELECT pg_catalog.pg_sleep('" SQL_POLL_SECONDS "')"))
            return false;
    }
    return sql_fail(s, DATABASE_UNREACHABLE, SQL_SESSIONS_REMAIN "have not ended yet",
                    q->identifier);
}

static bool forbid_logins(struct sql_session *s, const struct quoted *q)
{
    return RUN(s, "ALTER ROLE %s NOLOGIN", q->identifier);
}

/* Revokes the memberships and privileges that the manager may revoke. Unlike DROP OWNED, this keeps
 * the account's objects. */
static bool revoke_grants(struct sql_session *s, const struct quoted *q)
{
    return RUN(
        s,
        ONLY_BUILT_INS
        "DO $$DECLARE account regrole := %s::oid; what text; BEGIN FOR what IN "
        "SELECT roleid::regrole::text FROM pg_auth_members WHERE member = account UNION "
        "SELECT 'ALL ON ' || kind || ' ' || (pg_identify_object(classid, objid, 0)).identity "
        "FROM pg_shdepend JOIN (VALUES ('pg_class', 'TABLE'), ('pg_proc', 'ROUTINE'), "
        "('pg_namespace', 'SCHEMA'), ('pg_type', 'TYPE'), ('pg_database', 'DATABASE')) "
        "AS kinds (class, kind) ON classid = class::regclass "
        "WHERE refobjid = account AND deptype = 'a' AND dbid IN "
        "(0, (SELECT oid FROM pg_database WHERE datname = current_database())) "
        "LOOP BEGIN EXECUTE format('REVOKE %%s FROM %%s CASCADE', what, account); "
        "EXCEPTION WHEN insufficient_privilege THEN NULL; END; END LOOP; END$$",
        q->oid);
}

/* DROP OWNED removes the remaining references, and is skipped if it would delete objects. They are
 * not reassigned either, because the account's functions could then run as the manager. */
static bool drop_role(struct sql_session *s, const struct quoted *q)
{
    if (!RUN(s,
             ONLY_BUILT_INS "SELECT bool_and(deptype <> 'o' OR classid = "
                            "'pg_default_acl'::regclass) FROM pg_shdepend WHERE refobjid = %s",
             q->oid))
        return false;
    if (is_true(s) && !(act_as_account(s, q) &&
                        RUN(s, "DROP OWNED BY %s; SET LOCAL role TO DEFAULT", q->identifier)))
        return false;
    return RUN(s, "DROP ROLE %s", q->identifier);
}

/* The role goes last, because its sessions cannot be found without it. */
static bool drop(struct sql_session *s, const struct quoted *q)
{
    /* A session can lock its own role, and so hold up the next statement. */
    (void)end_sessions(s, q);
    /* Custom statements may call a function that can do more than the manager. */
    if (!transact(s, q, forbid_logins))
        return s->job.n_statements && sql_was_refused(s) && transact(s, q, run_action) &&
               RUN(s, "SELECT rolcanlogin FROM pg_catalog.pg_roles WHERE oid = %s", q->oid) &&
               (is_true(s) ? sql_fail(s, DATABASE_REFUSED,
                                      SQL_NOT_BLOCKED "the statements must drop it or set NOLOGIN")
                           : end_sessions(s, q));
    bool ended = end_sessions(s, q);
    struct database_result of_sessions = s->result;
    if (!ended || !s->job.n_statements)
        (void)transact(s, q, revoke_grants);
    s->result = of_sessions;
    return ended && (transact(s, q, s->job.n_statements ? run_action : drop_role) ||
                     sql_fail(s, s->result.outcome, SQL_ACCOUNT_REMAINS, s->result.why));
}

static bool act_postgres(struct sql_session *s)
{
    struct quoted q = { 0 };
    if (!quote(s, &q))
        return false;
    if (s->job.action != DATABASE_DROP && s->job.action != DATABASE_END_SESSIONS)
        return transact(s, &q, run_action);
    if (!RUN(s, "SELECT oid FROM pg_catalog.pg_roles WHERE rolname = %s", q.literal))
        return false;
    /* The sessions of a dropped role have no name. They may be another role's, so they stay. */
    if (!s->rows.len)
        return run(s, "SELECT pid FROM pg_catalog.pg_stat_activity "
                      "WHERE usesysid IS NOT NULL AND usename IS NULL") &&
               (!s->rows.len || sql_fail(s, DATABASE_REFUSED,
                                         "the account is gone, but these sessions of dropped roles "
                                         "may be its own; end them with pg_terminate_backend: %.*s",
                                         SPAN_ARG(buf_all(&s->rows))));
    q.oid = arena_text(&s->arena, span_of(s->rows.data, s->rows.len - 1));
    return s->job.action == DATABASE_DROP ? drop(s, &q) : end_sessions(s, &q);
}

const struct sql_driver sql_postgres = { connect_postgres, act_postgres, close_postgres };
