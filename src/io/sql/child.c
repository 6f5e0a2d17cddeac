/* Both ends of the pipes between the server and the child process that runs a job. The job goes to
 * the child's standard input, because other users can read its arguments. */
#include <stdio.h>
#include <stdlib.h>
#include <unistd.h>
#include "base/text.h"
#include "io/cipher/cipher.h"
#include "io/process/process.h"
#include "io/sql/sql_int.h"

enum { OUTPUT_MAX = 8 << 20, KILL_AFTER_MS = 1000, EXIT_AT_DEADLINE = 128 + 14 /* SIGALRM */ };

/* ---- in the server ---- */

void sql_encode_job(const struct database_job *job, int64_t deadline_ms, struct buf *out)
{
    const struct span texts[] = { job->driver,        job->url,     job->user,
                                  job->user_password, job->account, job->password };
    buf_whole(out, deadline_ms);
    buf_whole(out, job->expiration_ms);
    buf_u8(out, (uint8_t)job->action);
    for (size_t i = 0; i < sizeof(texts) / sizeof(*texts); i++)
        buf_sized(out, texts[i]);
    for (size_t i = 0; i < job->n_statements; i++)
        buf_sized(out, job->statements[i]);
}

/* The child gets only the variables that find libraries and trusted certificates, or configure
 * sanitizers. Others may hold secrets, or redirect the connection as PGHOST does. */
static const char *const inherited[] = { "LD_LIBRARY_PATH=", "SSL_CERT_FILE=", "SSL_CERT_DIR=",
                                         "OPENSSL_CONF=",    "ASAN_OPTIONS=",  "TSAN_OPTIONS=" };
enum { INHERITED = sizeof(inherited) / sizeof(*inherited) };

static void choose_environment(char *out[INHERITED + 1])
{
    size_t n = 0;
    for (char **entry = environ; *entry; entry++)
        for (size_t i = 0; i < INHERITED && n < INHERITED; i++)
            if (span_starts(span_text(*entry), span_text(inherited[i])))
                out[n++] = *entry;
    out[n] = NULL;
}

static void give_up(struct database_result *r, enum database_outcome outcome, const char *what,
                    const char *why)
{
    r->outcome = outcome;
    snprintf(r->why, sizeof(r->why), "%s%.300s", what, why);
}

void sql_run_in_child(struct span job, int64_t left_ms, const atomic_bool *stop, struct buf *output,
                      struct database_result *result)
{
    char *environment[INHERITED + 1];
    choose_environment(environment);
    struct process_filter f = { .path = PROCESS_SELF,
                                .argv = (const char *const[]){ "confman", "__sql", NULL },
                                .environment = environment,
                                .input = job,
                                .output = output,
                                .output_max = OUTPUT_MAX,
                                .timeout_ms = left_ms + KILL_AFTER_MS,
                                .stop = stop };
    *result = (struct database_result){ 0 };
    if (job.len > DATABASE_JOB_MAX) {
        give_up(result, DATABASE_REFUSED, "the statements are longer than 15 KiB", "");
    } else if (left_ms <= 0 || atomic_load(stop)) {
        give_up(result, DATABASE_UNREACHABLE, "too many jobs are waiting for databases", "");
    } else if (process_run_and_capture_output(&f) != ERR_OK || !output->len) {
        bool late = f.status == EXIT_AT_DEADLINE;
        give_up(result, DATABASE_UNREACHABLE,
                late ? "the database did not answer in time" : "the SQL process failed: ",
                late ? "" : f.why);
    } else {
        /* The output is the outcome's digit and the message in one line, and then the accounts. */
        result->accounts = span_from(buf_all(output), 1);
        struct span why = span_cut(&result->accounts, '\n');
        result->outcome = (enum database_outcome)(output->data[0] & 3);
        snprintf(result->why, sizeof(result->why), "%.*s", SPAN_ARG(why));
    }
}

/* ---- in the child ---- */

/* Returns how many bytes at the start of `text` repeat a part of the password. A database may
 * quote a statement only in part, so any 8 consecutive bytes count. */
static size_t password_part(const char *text, struct span password)
{
    size_t n = 0;
    while (text[n] && span_contains(password, span_of(text, n + 1)))
        n++;
    return n >= 8 || n == password.len ? n : 0;
}

bool sql_fail(struct sql_session *s, enum database_outcome outcome, const char *format, ...)
{
    struct buf line;
    va_list args;
    va_start(args, format);
    const char *at = sql_text(arena_vformat(&s->arena, format, args));
    va_end(args);
    buf_open(&line, s->arena.alloc);
    while (*at && line.len < DATABASE_WHY_MAX + UTF8_BYTES_MAX) {
        size_t new = password_part(at, s->job.password);
        size_t old = password_part(at, s->job.user_password), hidden = new > old ? new : old;
        if (hidden)
            buf_text(&line, "[password]");
        else if ((uint8_t)*at > ' ')
            buf_u8(&line, (uint8_t)*at);
        else if ((uint8_t)at[1] > ' ')
            buf_u8(&line, ' ');
        at += hidden ? hidden : 1;
    }
    /* Before the login, a database writes its messages in its own encoding. */
    bool is_utf8 = utf8_valid(utf8_truncate(buf_all(&line), DATABASE_WHY_MAX - 1));
    for (size_t i = 0; !is_utf8 && i < line.len; i++)
        line.data[i] = line.data[i] < 0x80 ? line.data[i] : '?';
    struct span why = utf8_truncate(buf_all(&line), DATABASE_WHY_MAX - 1);
    snprintf(s->result.why, sizeof(s->result.why), "%.*s", SPAN_ARG(why));
    s->result.outcome = outcome;
    buf_close(&line);
    return false;
}

static bool take_text(struct sql_session *s, struct span *in, struct span *out)
{
    if (!span_sized(in, DATABASE_JOB_MAX, out))
        return false;
    *out = span_of(arena_text(&s->arena, *out), out->len);
    return strlen(sql_text(*out)) == out->len;
}

static bool decode_job(struct sql_session *s, struct span in, int64_t *deadline_ms)
{
    struct database_job *j = &s->job;
    struct span *const texts[] = { &j->driver,        &j->url,     &j->user,
                                   &j->user_password, &j->account, &j->password };
    struct span *statements = ARENA_ARRAY(&s->arena, struct span, in.len + 1);
    uint8_t action = 0;
    bool good = span_whole(&in, deadline_ms) && *deadline_ms > 0 &&
                span_whole(&in, &j->expiration_ms) && span_u8(&in, &action) &&
                action <= DATABASE_END_SESSIONS;
    for (size_t i = 0; good && i < sizeof(texts) / sizeof(*texts); i++)
        good = take_text(s, &in, texts[i]);
    while (good && in.len) {
        struct span *next = &statements[j->n_statements];
        good = take_text(s, &in, next);
        j->n_statements += good && strspn(sql_text(*next), " \t\r\n;") < next->len;
    }
    j->action = (enum database_action)action;
    j->statements = statements;
    return good;
}

static const char *check_job(const struct database_job *j)
{
    bool sets_password = j->action == DATABASE_SET_PASSWORD || j->action == DATABASE_CREATE;
    bool reads = j->action == DATABASE_LOGIN || j->action == DATABASE_LIST_ACCOUNTS;
    /* For an empty user, the libraries would log in as the user of this process. */
    if (!j->user.len)
        return "the database's user is empty";
    if (!reads && !j->account.len)
        return "the account's name is empty";
    if (sets_password && !j->password.len)
        return "the new password is empty";
    return database_check_url(j->driver, j->url);
}

static void run_job(struct sql_session *s, struct span input)
{
    int64_t deadline_ms = 0;
    const char *wrong = decode_job(s, input, &deadline_ms)
                            ? check_job(&s->job)
                            : "a name, password or statement contains a NUL byte";
    if (wrong) {
        sql_fail(s, DATABASE_REFUSED, "%s", wrong);
        return;
    }
    process_end_at(deadline_ms);
    const struct sql_driver *d = span_is(s->job.driver, "mysql") ? &sql_mysql : &sql_postgres;
    if (d->connect(s) && (s->job.action == DATABASE_LOGIN || d->act(s)))
        s->result = (struct database_result){ .outcome = DATABASE_OK };
    if (s->connection)
        d->close(s);
}

int sql_child_main(void)
{
    struct sql_session s = { 0 };
    struct alloc heap;
    cipher_no_dump();
    process_end_with_reader();
    alloc_heap(&heap);
    arena_open(&s.arena, &heap);
    buf_open(&s.rows, &heap);
    uint8_t *input = arena_alloc(&s.arena, DATABASE_JOB_MAX);
    run_job(&s, span_of(input, fread(input, 1, DATABASE_JOB_MAX, stdin)));
    printf("%d%s\n", (int)s.result.outcome, s.result.why);
    if (s.result.outcome == DATABASE_OK && s.job.action == DATABASE_LIST_ACCOUNTS)
        printf("%.*s", SPAN_ARG(s.rows));
    buf_close(&s.rows);
    arena_close(&s.arena);
    return fflush(stdout) == 0 ? EXIT_SUCCESS : EXIT_FAILURE;
}
