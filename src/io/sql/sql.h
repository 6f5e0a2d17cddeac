/* sql: jobs that manage the accounts of a PostgreSQL or MySQL database. A job runs in a child
 * process, so the server never loads a client library. node/database/job.h starts jobs.
 *
 * Names and passwords never become SQL. The built-in statements quote them through the client
 * library, and a template accepts only values of a safe alphabet. */
#pragma once
#include <stdatomic.h>
#include "base/buf.h"

enum database_action {
    DATABASE_LOGIN,        /* only connects */
    DATABASE_SET_PASSWORD, /* of `account` */
    DATABASE_CREATE,       /* by default, an account without privileges */
    DATABASE_RENEW,        /* by default, sets the expiration in PostgreSQL and nothing in MySQL */
    /* Blocks the account, ends its sessions and drops it. A part that is refused does not keep the
     * account usable, but fails the job. Runs no statements if the account does not exist. */
    DATABASE_DROP,
    DATABASE_LIST_ACCOUNTS, /* logins whose names start with `account`, except superusers */
    DATABASE_END_SESSIONS   /* succeeds once `account` has none */
};

enum {
    DATABASE_JOB_MAX = 15 << 10, /* bytes of all the texts of a job */
    DATABASE_WHY_MAX = 400
};

struct database_job {
    struct span driver; /* "postgres" or "mysql" */
    /* See database_check_url. It may have Vault's "{{username}}:{{password}}@". */
    struct span url;
    struct span user, user_password; /* the login */
    enum database_action action;
    struct span account, password;
    int64_t expiration_ms; /* Unix time; 0 for never */
    /* Optional templates that replace the action's built-in statements, and run in one transaction.
     * They may contain {{name}}, {{username}}, {{password}} and {{expiration}}. */
    const struct span *statements;
    size_t n_statements;
};

enum database_outcome {
    DATABASE_OK,
    /* The job or a statement was refused, and a retry is unlikely to help. In MySQL, the statements
     * before it have taken effect. */
    DATABASE_REFUSED,
    DATABASE_LOGIN_REFUSED, /* the user or password is wrong; nothing was run */
    DATABASE_UNREACHABLE    /* or timed out; the statements may have taken effect */
};

struct database_result {
    enum database_outcome outcome;
    char why[DATABASE_WHY_MAX]; /* one line without passwords; empty for DATABASE_OK */
    struct span accounts;       /* for DATABASE_LIST_ACCOUNTS: each name is followed by '\n' */
};

/* Checks a driver's name and a URL without connecting. Returns NULL, or a sentence that says what
 * is wrong. A URL with a user or password is refused. */
const char *database_check_url(struct span driver, struct span url);
/* True if two checked URLs have a host and port in common. Host names are not resolved. */
bool database_is_same_server(struct span driver, struct span url, struct span other_url);

/* Serializes a job for sql_run_in_child. The deadline is a time of loop_lasting_ms. */
void sql_encode_job(const struct database_job *job, int64_t deadline_ms, struct buf *out);
/* Runs a serialized job in a child process, and waits for it. `result` points into `output`. */
void sql_run_in_child(struct span job, int64_t left_ms, const atomic_bool *stop, struct buf *output,
                      struct database_result *result);
/* `confman __sql`: the child. It reads a job from standard input, and prints the result. */
int sql_child_main(void);
