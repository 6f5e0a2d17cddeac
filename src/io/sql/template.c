/* Fills in Vault's statement templates. A template decides how a value is quoted, so only values
 * that need no escaping in any kind of quotes are accepted. */
#include <regex.h>
#include <stdio.h>
#include "base/check.h"
#include "base/time.h"
#include "io/sql/sql_int.h"

#define ALPHANUMERIC "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789"
#define NAME_SYMBOLS "-_.@"
#define PASSWORD_SYMBOLS NAME_SYMBOLS "!#&()*+,/:<=>?[]^|~"

void sql_format_expiration(int64_t ms, char out[SQL_TIME_BYTES])
{
    char t[RFC3339_BYTES];
    rfc3339_format(ms + 999, t); /* rounds up, so that an account does not end before its lease */
    if (ms)
        snprintf(out, SQL_TIME_BYTES, "%.10s %.8s+0000", t, t + 11);
    else
        snprintf(out, SQL_TIME_BYTES, "infinity");
}

static bool take(const char **at, const char *placeholder)
{
    bool found = strncmp(*at, placeholder, strlen(placeholder)) == 0;
    *at += found ? strlen(placeholder) : 0;
    return found;
}

static bool put(struct sql_session *s, struct buf *sql, const char *what, struct span value,
                const char *alphabet)
{
    if (!value.len)
        return sql_fail(s, DATABASE_REFUSED, "these statements cannot use {{%s}}", what);
    if (strspn(sql_text(value), alphabet) != value.len)
        return sql_fail(s, DATABASE_REFUSED,
                        "custom statements need a %s of only letters, digits and %s", what,
                        alphabet + strlen(ALPHANUMERIC));
    buf_span(sql, value);
    return true;
}

static const char *rewrite(struct sql_session *s, const char *at, const struct sql_rewrite *rule)
{
    const char *done = "";
    regex_t pattern;
    regmatch_t match[2];
    int error = regcomp(&pattern, rule->pattern, REG_EXTENDED | REG_ICASE);
    CHECK(!error);
    for (; regexec(&pattern, at, 2, match, 0) == 0; at += match[0].rm_eo)
        done = arena_format(&s->arena, "%s%.*s%s", done, (int)match[1].rm_eo, at, rule->text);
    regfree(&pattern);
    return arena_format(&s->arena, "%s%s", done, at);
}

static bool fill(struct sql_session *s, const char *at, const struct sql_rewrite *rewrites,
                 struct buf *sql)
{
    char expiration[SQL_TIME_BYTES];
    sql_format_expiration(s->job.expiration_ms, expiration);
    /* The password option of PostgreSQL's user mapping is the password itself. */
    for (; rewrites->pattern && !strcasestr(at, "USER MAPPING"); rewrites++)
        at = rewrites->text ? rewrite(s, at, rewrites) : at;
    for (bool good = true; good;) {
        if (!*at)
            return true;
        if (take(&at, "{{name}}") || take(&at, "{{username}}"))
            good = put(s, sql, "name", s->job.account, ALPHANUMERIC NAME_SYMBOLS);
        else if (take(&at, "{{expiration}}"))
            buf_text(sql, expiration);
        else if (!take(&at, "{{password}}"))
            buf_u8(sql, (uint8_t)*at++);
        else
            good = put(s, sql, "password", s->job.password, ALPHANUMERIC PASSWORD_SYMBOLS);
    }
    return false;
}

bool sql_run_templates(struct sql_session *s, const struct sql_rewrite *rewrites,
                       bool (*run)(struct sql_session *s, const char *sql))
{
    /* MySQL cannot roll these statements back, so all are filled in before the first runs. */
    const char **filled = ARENA_ARRAY(&s->arena, const char *, s->job.n_statements);
    bool good = true;
    for (size_t i = 0; good && i < s->job.n_statements; i++) {
        struct buf sql;
        buf_open(&sql, s->arena.alloc);
        good = fill(s, sql_text(s->job.statements[i]), rewrites, &sql);
        filled[i] = arena_take_text(&s->arena, &sql);
    }
    for (size_t i = 0; good && i < s->job.n_statements; i++)
        good = run(s, filled[i]);
    return good;
}
