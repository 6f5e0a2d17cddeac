/* sql_int: what the child process and its drivers share. */
#pragma once
#include "base/format.h"
#include "io/sql/sql.h"

/* The database gives up on a statement, a lock or a silent client after this time. It is less than
 * half of DATABASE_JOB_TIMEOUT_MS, on which DATABASE_JOB_SETTLE_MS relies. */
#define SQL_STEP_SECONDS "7"

struct sql_session {
    struct database_job job; /* each text is followed by a NUL */
    struct arena arena;
    struct buf rows; /* the first column of the last statement's rows, a line each */
    struct database_result result;
    void *connection;
};

/* A function that returns false has called sql_fail. */
struct sql_driver {
    bool (*connect)(struct sql_session *s);
    bool (*act)(struct sql_session *s); /* not called for DATABASE_LOGIN */
    void (*close)(struct sql_session *s);
};
extern const struct sql_driver sql_postgres, sql_mysql;

static inline const char *sql_text(struct span job_text)
{
    return (const char *)job_text.data;
}

/* Records the outcome, with the job's passwords removed from the message. Returns false. */
__attribute__((format(printf, 3, 4))) bool
sql_fail(struct sql_session *s, enum database_outcome outcome, const char *format, ...);

/* True if the last failure was a refusal, after which the connection still works. */
static inline bool sql_was_refused(const struct sql_session *s)
{
    return s->result.outcome == DATABASE_REFUSED;
}

/* A session that was told to end is awaited for this many polls. */
enum { SQL_POLLS_MAX = 100 };
#define SQL_POLL_SECONDS "0.05"
#define SQL_NOT_BLOCKED "the account may still log in: "
#define SQL_SESSIONS_REMAIN "%s is blocked, but its open sessions "
#define SQL_ACCOUNT_REMAINS "the account is blocked and has no sessions, but still exists: %s"

/* A clause of a template that would put the password into the database's logs. In a match of the
 * extended regular expression, `text` replaces what follows the first group, unless it is NULL. */
struct sql_rewrite {
    const char *pattern, *text;
};
#define SQL_PASSWORD "[{][{]password[}][}]"
#define SQL_SPACE "[[:space:]]*"

/* Fills in the job's templates, and passes each to `run`. A NULL pattern ends `rewrites`. */
bool sql_run_templates(struct sql_session *s, const struct sql_rewrite *rewrites,
                       bool (*run)(struct sql_session *s, const char *sql));
enum { SQL_TIME_BYTES = 32 };
void sql_format_expiration(int64_t ms, char out[SQL_TIME_BYTES]);

enum mysql_tls { TLS_PREFERRED, TLS_OFF, TLS_UNVERIFIED, TLS_VERIFIED };
struct mysql_url {
    struct span host, socket, database, ca_file;
    uint16_t port;
    enum mysql_tls tls;
};
/* Returns NULL, or what is wrong. */
const char *sql_parse_mysql_url(struct span url, struct mysql_url *out);

/* Returns what MariaDB's plugin stores for the job's password, or NULL if that is not known. */
const char *sql_hash_for_mariadb(struct sql_session *s, struct span plugin);
