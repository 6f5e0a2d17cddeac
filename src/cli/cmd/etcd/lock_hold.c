/* Holds a lock or a leadership, and ends the command when that is lost.
 *
 * Two child processes do the waiting: the keeper renews the lease, and the watcher waits for the
 * deletion of the key. The exit of either means that the turn is lost.
 *
 * If no server renews the lease, the keeper gives up early enough for the command to be killed
 * before the lease can expire. After a revocation or a deletion, the next holder starts at once, so
 * the two can overlap for the grace period. */
#include <signal.h>
#include <stdlib.h>
#include <unistd.h>
#include "base/format.h"
#include "cli/client.h"
#include "cli/cmd/etcd/lease_renewal.h"
#include "cli/cmd/etcd/lock.h"
#include "cli/message.h"
#include "cli/output.h"
#include "io/loop/loop.h"
#include "io/process/process.h"

enum {
    GRACE_MAX_MS = 5000, /* between SIGTERM and SIGKILL */
    POLL_MS = 20,        /* while processes end that are not our children */
    WATCH_RETRY_MS = 1000,
};

static int64_t grace_ms(const struct turn *t)
{
    int64_t fifth_ms = t->ttl_s * 1000 / 5;
    return fifth_ms < GRACE_MAX_MS ? fifth_ms : GRACE_MAX_MS;
}

int turn_report_loss(struct turn *t)
{
    t->lease = 0;
    if (t->id)
        return cli_error(EXIT_REFUSED,
                         "%s is lost: somebody has released it, or it could not be renewed in time",
                         t->o->args[0]);
    return cli_error(EXIT_REFUSED,
                     "%s is lost: its lease was revoked or could not be renewed, or its key was "
                     "deleted",
                     t->o->args[0]);
}

/* ---- the keeper ---- */

/* The timer ends the keeper even if it is blocked. A quarter of the grace is left for SIGKILL. */
void turn_end_before(const struct turn *t, int64_t expires_ms)
{
    process_end_at(expires_ms - (t->o->command ? grace_ms(t) * 5 / 4 : 0));
}

static bool exit_before_expiry(const struct lease_renewal *renewal, int64_t ttl_s)
{
    (void)ttl_s;
    turn_end_before(renewal->context, renewal->expires_ms);
    return true;
}

static int keep(void *context)
{
    const struct turn *t = context;
    struct lease_renewal renewal = { t->o, t->lease, t->asked_ms + t->ttl_s * 1000,
                                     exit_before_expiry, t };
    process_become_helper();
    exit_before_expiry(&renewal, t->ttl_s);
    return lease_renewal_run(&renewal);
}

int turn_start_keeper(struct turn *t)
{
    return process_fork(keep, t, &t->keeper) == ERR_OK
               ? EXIT_DONE
               : cli_error(EXIT_REFUSED, "no process can be started");
}

/* ---- the watcher ---- */

/* Returns false if the watch fails first. */
static bool await_deletion(struct client *c, struct span key, struct arena *arena)
{
    struct pb_range_response found;
    struct pb_watch_response r = { 0 };
    struct buf request;
    struct span message;
    if (lock_read_key(c, key, arena, &found) != EXIT_DONE)
        return false;
    if (!found.n_kvs)
        return true;
    struct pb_watch_create_request watch = { .key = key,
                                             .start_revision = found.header->revision + 1 };
    buf_open(&request, &cli_heap);
    pb_watch_request_encode(
        &(struct pb_watch_request){ .which_request_union = 1, .create_request = &watch }, &request);
    bool open = client_begin(c, "/etcdserverpb.Watch/Watch") == EXIT_DONE &&
                client_send(c, &request) == EXIT_DONE;
    buf_close(&request);
    while (open && !r.canceled && client_next(c, true, &message) == EXIT_DONE && message.data &&
           pb_watch_response_decode(message, arena, &r) == ERR_OK)
        for (size_t i = 0; i < r.n_events; i++)
            if (r.events[i].type == PB_EVENT_DELETE)
                return true;
    return false;
}

/* An outage is the keeper's to judge, so the watcher only tries again. */
static int watch(void *context)
{
    const struct turn *t = context;
    struct arena arena;
    process_become_helper();
    cli_mute_errors(true);
    arena_open(&arena, &cli_heap);
    for (;; usleep(WATCH_RETRY_MS * 1000)) {
        struct client *c = client_open(t->o);
        if (!c)
            continue;
        if (await_deletion(c, t->key, &arena))
            return EXIT_REFUSED;
        client_close(c);
        arena_reset(&arena);
    }
}

/* ---- the command ---- */

struct holding {
    struct turn *turn;
    struct process_group group;
    int watcher, command; /* process IDs, or 0 */
    int status;           /* of the command */
    bool lost, interrupted;
};

static void note_exit(struct holding *h, int id, int status)
{
    int *const watched[] = { &h->turn->keeper, &h->watcher };
    for (size_t i = 0; i < sizeof(watched) / sizeof(*watched); i++)
        if (id == *watched[i]) {
            *watched[i] = 0;
            h->lost = true;
        }
    if (id == h->command) {
        h->command = 0;
        h->status = status;
    }
}

static void reap(struct holding *h)
{
    for (int id, status; process_reap(&id, &status);)
        note_exit(h, id, status);
}

/* A shell does not pass a signal on, so its children would continue without the lock. */
static int signal_all(struct holding *h, int number)
{
    return process_send_signal_to_session(&h->group, h->command, number);
}

/* Ends the command, and what it has started. */
static void end_all(struct holding *h)
{
    int64_t kill_ms = loop_lasting_ms() + grace_ms(h->turn);
    bool killed = false;
    for (; signal_all(h, 0); reap(h)) {
        if (loop_lasting_ms() >= kill_ms && signal_all(h, SIGKILL) && !killed) {
            cli_error(EXIT_DONE, "the command did not exit in time and is killed");
            killed = true;
        }
        usleep(POLL_MS * 1000);
    }
}

/* An interrupted command keeps the lock while it cleans up, so that may take any time. */
static void supervise(struct holding *h)
{
    for (int id, status = 0; h->command && !h->lost && (id = process_wait(&status)) >= 0;) {
        if (id) {
            note_exit(h, id, status);
        } else {
            h->interrupted = true;
            signal_all(h, SIGTERM);
        }
    }
    if (h->lost) {
        turn_report_loss(h->turn);
        signal_all(h, SIGTERM);
    }
    if (h->lost || h->interrupted)
        end_all(h);
}

static void export_token(const struct turn *t)
{
    setenv("CONFMAN_LOCK_TOKEN", arena_format(t->arena, "%lld", (long long)t->token), 1);
    if (t->id)
        setenv("CONFMAN_LOCK_FENCE", arena_text(t->arena, t->key), 1);
    else
        unsetenv("CONFMAN_LOCK_FENCE");
}

static int run_command(struct holding *h)
{
    char **command = h->turn->o->command;
    export_token(h->turn);
    process_adopt_orphans();
    process_group_open(&h->group);
    bool started = process_run(command, &h->command) == ERR_OK;
    if (started)
        supervise(h);
    process_group_close(&h->group);
    if (!started)
        return cli_error(EXIT_REFUSED, "%s: no process can be started", command[0]);
    return h->lost ? EXIT_REFUSED : h->status;
}

static int await_interrupt(struct holding *h)
{
    for (int id, status; !h->lost && (id = process_wait(&status)) > 0;)
        note_exit(h, id, status);
    return h->lost ? turn_report_loss(h->turn) : EXIT_DONE;
}

int turn_hold(struct turn *t)
{
    struct holding h = { .turn = t };
    process_catch_stop();
    reap(&h); /* The keeper may have given up during the wait. */
    if (h.lost)
        return turn_report_loss(t);
    /* The keeper of a project's lock hears of a release by itself. */
    if (!t->id && process_fork(watch, t, &h.watcher) != ERR_OK)
        return cli_error(EXIT_REFUSED, "no process can be started");
    int status = t->o->command ? run_command(&h) : await_interrupt(&h);
    if (h.watcher)
        process_end_helper(h.watcher);
    return status;
}
