/* Linked into the server of `make cover`. SIGKILL would lose the counts of a process, so the tests
 * send SIGPWR instead, which saves the counts and then kills the process without any clean-up. */
#include <signal.h>

/* libgcov's function, under a name that is not reserved. */
void save_counts(void) __asm__("__gcov_dump");

static void dump_and_die(int number)
{
    (void)number;
    /* It is not async-signal-safe. If it hangs, the test sends SIGKILL. */
    save_counts();
    (void)raise(SIGKILL);
}

__attribute__((constructor)) static void install(void)
{
    const struct sigaction action = { .sa_handler = dump_and_die };
    sigaction(SIGPWR, &action, NULL);
}
