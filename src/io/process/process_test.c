/* Tests that a signal is not lost if it arrives just before an exec or a wait. */
#include "io/process/process.h"
#include <pthread.h>
#include <signal.h>
#include <sys/wait.h>
#include <unistd.h>
#include "base/check.h"
#include "base/test.h"

static void send_sigterm_to_self(void)
{
    raise(SIGTERM);
}

/* Runs in its own process, because a fork handler cannot be removed. */
static int run_command_with_early_signal(void *context)
{
    char name[] = "true";
    int id, status;
    (void)context;
    process_catch_stop();
    CHECK(pthread_atfork(NULL, NULL, send_sigterm_to_self) == 0);
    CHECK(process_run((char *[]){ name, NULL }, &id) == ERR_OK);
    CHECK(process_wait(&status) == id);
    return status;
}

TEST(process_run_keeps_a_signal_that_arrives_before_exec)
{
    int id, how;
    CHECK(process_fork(run_command_with_early_signal, NULL, &id) == ERR_OK);
    CHECK(waitpid(id, &how, 0) == id);
    CHECK(WIFEXITED(how) && WEXITSTATUS(how) == 128 + SIGTERM);
}

static bool signal_before_waitpid;

/* Replaces the C library's function, so that a test can send a signal at the worst moment. */
pid_t waitpid(pid_t id, int *how, int options)
{
    if (signal_before_waitpid)
        raise(SIGTERM);
    return wait4(id, how, options, NULL);
}

static int sleep_until_stopped(void *context)
{
    (void)context;
    return (int)sleep(30); /* If the signal is lost, this timeout ends the test. */
}

static int wait_with_early_signal(void *context)
{
    int id, status;
    process_catch_stop();
    CHECK(process_fork(sleep_until_stopped, context, &id) == ERR_OK);
    signal_before_waitpid = true;
    CHECK(process_wait(&status) == 0);
    signal_before_waitpid = false;
    process_end(id);
    CHECK(process_wait(&status) == id && status == 128 + SIGTERM);
    CHECK(process_wait(&status) == -1);
    return 0;
}

TEST(process_wait_reports_a_signal_that_arrives_before_waitpid)
{
    int id, how;
    CHECK(process_fork(wait_with_early_signal, NULL, &id) == ERR_OK);
    CHECK(waitpid(id, &how, 0) == id && how == 0);
}
