/* The functions with which `confman sink run` sleeps, or waits for a blocking operation on the
 * target. During a wait, the process must still renew its lease and react to signals. It can also
 * read the next page of changes. */
#include <unistd.h>
#include "agent/sink/runner.h"
#include "cli/client.h"
#include "cli/message.h"
#include "cli/options.h"
#include "cli/output.h"

enum {
    STOP_MS = 3000, /* time for requests to finish after a signal */
    LARGE_BATCH_PAGES = 8,
};

int runner_read_ahead(struct runner *r)
{
    struct feed_page *all = &r->ahead, page;
    struct arena *arena = &r->ahead_arena;
    arena_reset(arena);
    int status = sink_session_read_feed_page(&r->session, &r->cursor, NULL, arena, all);
    r->has_ahead = status == EXIT_DONE;
    if (!r->has_ahead || !all->more || !r->ops->large_batches)
        return status;
    size_t size = sizeof(*all->changes);
    all->changes = memcpy(arena_alloc(arena, size * LARGE_BATCH_PAGES * FEED_CHANGES_MAX),
                          all->changes, size * all->n);
    for (int i = 1; i < LARGE_BATCH_PAGES && all->more; i++) {
        if (sink_session_read_feed_page(&r->session, &all->cursor, NULL, arena, &page) != EXIT_DONE)
            break; /* keep the pages read so far; the next read will report the failure */
        memcpy(all->changes + all->n, page.changes, size * page.n);
        page.changes = all->changes;
        page.n += all->n;
        page.skipped += all->skipped;
        page.moved = page.moved || all->moved;
        *all = page;
    }
    return EXIT_DONE;
}

static bool no_iteration_work(void *context)
{
    (void)context;
    return false;
}

static void on_signal(void *context, int number)
{
    struct runner *r = context;
    (void)number;
    if (!r->stop_ms)
        r->stop_ms = loop_lasting_ms();
}

void runner_poll_events(struct runner *r, int64_t ms)
{
    loop_turn(r->loop, no_iteration_work, r, ms);
}

void runner_poll_and_renew_lease(struct runner *r, int64_t ms)
{
    runner_poll_events(r, ms < TICK_MS ? ms : TICK_MS);
    if (sink_session_renew_lease(&r->session) != EXIT_DONE)
        cli_mute_errors(true);
}

void runner_sleep(struct runner *r, int64_t ms)
{
    for (int64_t end = loop_lasting_ms() + ms; ms > 0 && !r->stop_ms; ms = end - loop_lasting_ms())
        runner_poll_and_renew_lease(r, ms);
}

static bool wait_for_rate_limit(void *context, int64_t ms)
{
    struct runner *r = context;
    runner_poll_and_renew_lease(r, ms);
    return !r->stop_ms || loop_lasting_ms() - r->stop_ms <= STOP_MS;
}

static void run_job(struct job *job)
{
    struct runner *r = (struct runner *)job;
    r->good = r->op(&r->target);
    arena_reset(&r->target.scratch);
}

static void job_done(struct job *job)
{
    ((struct runner *)job)->busy = false;
}

int runner_report_signal(const struct runner *r)
{
    if (!option_flag(&r->session.options, "until-caught-up"))
        return EXIT_DONE;
    cli_mute_errors(false);
    return cli_error(EXIT_UNREACHABLE, "sink %s: interrupted before it had caught up",
                     r->target.name);
}

int runner_run_on_worker(struct runner *r, target_op *op)
{
    if (!op)
        return EXIT_DONE;
    r->op = op;
    r->target.retry_after_ms = 0;
    r->target.shrunk = false;
    r->busy = true;
    thread_submit(r->worker, &r->job);
    if (r->reads_ahead)
        (void)runner_read_ahead(r);
    r->reads_ahead = false;
    while (r->busy) {
        runner_poll_and_renew_lease(r, TICK_MS);
        if (r->busy && r->stop_ms && loop_lasting_ms() - r->stop_ms > STOP_MS) {
            sink_session_release_lease(&r->session);
            _exit(runner_report_signal(r));
        }
    }
    return r->good ? EXIT_DONE : TARGET_FAILED;
}

void runner_open_loop_and_worker(struct runner *r)
{
    r->job = (struct job){ .run = run_job, .done = job_done };
    r->session.wait = wait_for_rate_limit;
    r->session.context = r;
    r->loop = loop_open(&cli_heap);
    loop_on_signal(r->loop, on_signal, r);
    bool beside_server = strcmp(r->session.endpoints, CLIENT_PARENT) == 0;
    r->worker = thread_open(&cli_heap, r->loop, "confman-sink",
                            beside_server ? THREAD_BACKGROUND : THREAD_NORMAL);
}
