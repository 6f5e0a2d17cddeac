/* checker: runs one health check, for the server, the agent and `confman run`. It drives the
 * exchange of link/probe, follows redirects, keeps the TLS contexts, and watches a script.
 *
 * The owner of a run decides which addresses and scripts are allowed, makes the connections, keeps
 * the timeout and records the result. */
#pragma once
#include "core/catalog/catalog.h"
#include "io/dial/dial.h"
#include "link/probe/probe.h"

/* What all runs of a process share. The owner sets the first three fields. */
struct checker {
    struct alloc *alloc;
    struct loop *loop;
    const char *ca_file;
    /* TLS client contexts, each created on first use. The first index is 1 if the check does not
     * request HTTP/2. The second is 1 if it skips certificate verification. */
    struct tls_context *tls[2][2];
};

void checker_close(struct checker *c);

struct checker_run;

struct checker_ops {
    /* Connects to run->target, to which a redirect has led. */
    void (*follow)(struct checker_run *run);
    void (*send)(struct checker_run *run, struct span bytes);
    void (*disconnect)(struct checker_run *run); /* also called without a connection */
    /* Receives the result, and must call checker_run_close. `silent` is true if the target did not
     * respond at all. `output` is the error, the response or the script's output. */
    void (*done)(struct checker_run *run, enum catalog_status status, bool silent,
                 struct span output);
};

struct checker_run {
    struct checker *checker;
    const struct checker_ops *ops;
    struct arena arena;
    const struct catalog_check *check;
    struct probe_target target;
    struct probe_options options;
    unsigned redirects;              /* the number followed so far */
    struct probe_exchange *exchange; /* NULL until the connection is open */
    /* The target's certificate in PEM, even if it has failed verification; empty if none was shown.
     * Those of redirects are left out. */
    struct span certificate;
    /* The ID of a running script, or 0. Only then are its output pipe and the descriptor that
     * signals its exit valid. */
    int process, output_fd, ended_fd;
    bool output_watched;
    struct buf output; /* what the script has printed */
};

struct probe_options checker_options_of(const struct catalog_check *check);
/* Returns false if the check's type or address is invalid. *target may point into `arena`. */
bool checker_parse_target(const struct catalog_check *check, struct arena *arena,
                          struct probe_target *target);

/* Prepares a run. The owner then sets `check`, `target` and `options`. */
void checker_run_open(struct checker_run *run, struct checker *c, const struct checker_ops *ops);
/* Closes the connection or kills the script, and frees the run's memory. */
void checker_run_close(struct checker_run *run);

/* Returns the TLS context for the run, or NULL. `why` receives the reason if the CA file cannot be
 * read, and is empty otherwise. A file that has become unusable leaves the earlier certificates in
 * force, so that it does not turn healthy instances critical. */
struct tls_context *checker_tls(struct checker_run *run, char why[TLS_WHY_MAX]);
/* The callback of the run's connection. Its context is the run. */
void checker_on_event(void *run, const struct dial_event *event);
/* Ends the run after a timeout or an error. It fails unless enough of a response has arrived. */
void checker_interrupt(struct checker_run *run, bool silent, const char *why);
/* Starts a script. As with Nagios plugins, exit status 0 is passing, 1 is a warning, and anything
 * else is critical. On failure, `why` receives the reason (PROCESS_WHY_MAX bytes). */
enum err checker_start_script(struct checker_run *run, const char *const argv[],
                              char *const environment[], char *why) MUST_CHECK;
/* Returns `output` with a prefix such as "HTTP GET URL: ", in the run's arena. If `subject` is not
 * NULL, it replaces the check's target. */
struct span checker_label(struct checker_run *run, const char *subject, struct span output);
