/* The PostgreSQL connection, using libpq. */
#include <errno.h>
#include <poll.h>
#include <postgresql/libpq-fe.h>
#include "base/check.h"
#include "io/library/library.h"
#include "io/sink/sink.h"

/* clang-format off */
#define FUNCTIONS(X) \
    X(PQconninfoParse) X(PQconninfoFree) X(PQconnectdbParams) X(PQstatus) X(PQerrorMessage) \
    X(PQfinish) X(PQsendQuery) X(PQsendQueryParams) X(PQsetSingleRowMode) X(PQsocket) X(PQisBusy) \
    X(PQconsumeInput) X(PQgetResult) X(PQresultStatus) X(PQresultErrorField) X(PQntuples) \
    X(PQnfields) X(PQgetvalue) X(PQgetlength) X(PQgetisnull) X(PQclear) X(PQsetNoticeProcessor)
/* clang-format on */
static struct {
    FUNCTIONS(LIBRARY_POINTER)
} pq;

struct postgres {
    struct alloc *alloc;
    struct sink_error *error;
    PGconn *connection;
    int timeout_ms;
};

static void ignore_notice(void *context, const char *text)
{
    (void)context, (void)text;
}

/* Recognizes permanent errors by their text, because libpq gives no error code for a failed
 * connection. */
static bool is_permanent_error(const char *text)
{
    return strstr(text, "authentication failed") || strstr(text, "does not exist") ||
           strstr(text, "no password supplied") || strstr(text, "pg_hba.conf") ||
           strstr(text, "invalid ");
}

static PGconn *connect_to(const struct postgres_options *o)
{
    char seconds[24], ms[24];
    snprintf(seconds, sizeof(seconds), "%lld", (long long)o->timeout_s);
    snprintf(ms, sizeof(ms), "%lld", (long long)o->timeout_s * 1000);
    /* libpq expands the URL, which is passed as "dbname". The URL overrides the parameters before
     * it in this list, and those after it override the URL. */
    const char *const names[] = { "application_name", "connect_timeout",
                                  "tcp_user_timeout", "target_session_attrs",
                                  "dbname",           "client_encoding",
                                  "password",         NULL };
    const char *const values[] = {
        "confman", seconds, ms, o->writes ? "read-write" : "any", o->url, "UTF8", o->password, NULL
    };
    return pq.PQconnectdbParams(names, values, 1);
}

struct postgres *postgres_open(const struct postgres_options *o, struct alloc *alloc,
                               struct sink_error *error)
{
    static const char *const names[] = { FUNCTIONS(LIBRARY_NAME) NULL };
    const char *why = library_load("libpq.so.5", names, &pq);
    if (why) {
        sink_set_error(error, true, "PostgreSQL needs the package libpq5: %s", why);
        return NULL;
    }
    PQconninfoOption *parsed = pq.PQconninfoParse(o->url, NULL);
    if (!parsed) { /* Do not report libpq's error message, because it may quote the password. */
        sink_set_error(error, true,
                       "the URL is malformed, or has a parameter that libpq does not know");
        return NULL;
    }
    pq.PQconninfoFree(parsed);
    struct postgres *p = mem_alloc(alloc, sizeof(*p));
    *p = (struct postgres){ alloc, error, connect_to(o), (int)o->timeout_s * 1000 };
    if (pq.PQstatus(p->connection) == CONNECTION_OK) {
        pq.PQsetNoticeProcessor(p->connection, ignore_notice, NULL);
        return p;
    }
    why = pq.PQerrorMessage(p->connection);
    sink_set_error(error, is_permanent_error(why), "%s", why);
    postgres_close(p);
    return NULL;
}

void postgres_close(struct postgres *p)
{
    pq.PQfinish(p->connection);
    mem_free(p->alloc, p, sizeof(*p));
}

static bool broken(struct postgres *p)
{
    return sink_set_error(p->error, false, "%s", pq.PQerrorMessage(p->connection));
}

static bool wait_for_result(struct postgres *p)
{
    while (pq.PQisBusy(p->connection)) {
        struct pollfd fd = { pq.PQsocket(p->connection), POLLIN, 0 };
        if (poll(&fd, 1, p->timeout_ms) == 0)
            return sink_set_error(p->error, false, "PostgreSQL did not answer in time");
        if (!pq.PQconsumeInput(p->connection))
            return broken(p);
    }
    return true;
}

static bool handle_result(struct postgres *p, struct postgres_query *q, const PGresult *r)
{
    struct span columns[POSTGRES_COLUMNS_MAX];
    ExecStatusType status = pq.PQresultStatus(r);
    if (status != PGRES_COMMAND_OK && status != PGRES_TUPLES_OK && status != PGRES_SINGLE_TUPLE) {
        const char *state = pq.PQresultErrorField(r, PG_DIAG_SQLSTATE);
        if (!state)
            return broken(p);
        /* These SQLSTATE classes are permanent: data, constraint, schema, syntax and privilege
         * errors, unsupported features, and errors raised by triggers. */
        const char class[] = { state[0], state[1], 0 };
        return sink_set_error(p->error, strstr("22 23 3F 42 0A P0", class) != NULL, "%s",
                              pq.PQresultErrorField(r, PG_DIAG_MESSAGE_PRIMARY));
    }
    int n = pq.PQnfields(r) < POSTGRES_COLUMNS_MAX ? pq.PQnfields(r) : POSTGRES_COLUMNS_MAX;
    for (int row = 0; row < pq.PQntuples(r); row++, q->rows++) {
        for (int i = 0; i < n; i++)
            columns[i] = pq.PQgetisnull(r, row, i)
                             ? SPAN_NONE
                             : span_of(pq.PQgetvalue(r, row, i), (size_t)pq.PQgetlength(r, row, i));
        if (q->row)
            q->row(q->context, columns, (size_t)n);
    }
    return true;
}

bool postgres_run_query(struct postgres *p, struct postgres_query *q)
{
    const char *values[POSTGRES_COLUMNS_MAX];
    int lengths[POSTGRES_COLUMNS_MAX], formats[POSTGRES_COLUMNS_MAX];
    bool good = true;
    CHECK(q->n <= POSTGRES_COLUMNS_MAX);
    for (size_t i = 0; i < q->n; i++) {
        values[i] = q->parameters[i].len ? (const char *)q->parameters[i].data : "";
        lengths[i] = (int)q->parameters[i].len;
        formats[i] = 1;
    }
    if (!(q->n ? pq.PQsendQueryParams(p->connection, q->sql, (int)q->n, NULL, values, lengths,
                                      formats, 0)
               : pq.PQsendQuery(p->connection, q->sql)))
        return broken(p);
    pq.PQsetSingleRowMode(p->connection);
    while (wait_for_result(p)) {
        PGresult *r = pq.PQgetResult(p->connection);
        if (!r)
            return good;
        good = good && handle_result(p, q, r);
        pq.PQclear(r);
    }
    return false;
}
