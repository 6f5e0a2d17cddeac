/* Tests that a child does not lose a signal that arrives before it executes its command. */
#include "io/process/process.h"
#include <pthread.h>
#include <signal.h>
#include <sys/wait.h>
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
