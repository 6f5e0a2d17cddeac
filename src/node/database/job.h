/* job: runs SQL for the server, in child processes. io/sql/sql.h describes a job and its result. */
#pragma once
#include "io/sql/sql.h"
#include "node/host/host.h"

enum {
    /* Further jobs wait. Once DATABASE_JOBS_SHARED_MAX jobs run, only a database that has none gets
     * one. So databases that hang delay no other, unless there are about a hundred of them. */
    DATABASE_JOBS_RUNNING_MAX = 128,
    DATABASE_JOBS_SHARED_MAX = 24,
    DATABASE_JOBS_EACH_MAX = 6,
    DATABASE_JOB_TIMEOUT_MS = 15000, /* from database_job_start, including that wait */
    /* The database enforces the timeout too. So a job whose outcome is unknown, or whose server has
     * died, cannot take effect later than this after its start. */
    DATABASE_JOB_SETTLE_MS = 2 * DATABASE_JOB_TIMEOUT_MS
};

/* `result` is valid only during the call. */
typedef void database_job_done(struct node *n, void *context, const struct database_result *result);

/* Copies the job and starts it. `done` is called once, on the core thread, and never from within
 * this function. It is not called if the server shuts down first. */
void database_job_start(struct node *n, const struct database_job *job, database_job_done *done,
                        void *context);
/* Counts the waiting and running jobs for this URL that will call `done`. A caller limits its jobs
 * by this count, and never by a total, which one database could use up. */
size_t database_job_count(const struct node *n, struct span url, database_job_done *done);

extern const struct subsystem database_jobs_subsystem;
