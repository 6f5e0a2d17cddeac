/* Applies changes of service instances to the files of templates.
 *
 * A refresh renders the values that the program already has with the latest instances. A change of
 * configs is rendered with the instances that the program already has. So neither kind of change
 * waits for the other to become usable, and neither is blamed for the other's failure.
 *
 * If the exec: command refuses the instances, the previous ones are put back and the change is
 * retried. No rollout fails. */
#include <unistd.h>
#include "agent/run/running.h"
#include "base/backoff.h"
#include "cli/message.h"
#include "cli/output.h"

enum {
    GATHER_MS = 500, /* counted from the first change, so that constant changes cannot delay it */
    RETRY_MS = 1000,
    RETRY_MAX_MS = 30000,
};

static void schedule(struct running *r, int64_t delay_ms)
{
    int64_t at_ms = loop_clock_us() / 1000 + delay_ms;
    if (!r->refresh.place || at_ms < r->refresh.at_ms)
        loop_timer_set(r->loop, &r->refresh, at_ms);
}

static void retry_later(struct running *r)
{
    r->refresh_gap_ms = backoff_next_delay_ms(r->refresh_gap_ms, RETRY_MS, RETRY_MAX_MS);
    schedule(r, r->refresh_gap_ms);
}

/* Writes the files with this output of the templates, which is swapped with the current one. */
static bool write_expanded(struct running *r, struct buf *expanded)
{
    struct buf old = r->now.expanded;
    r->now.expanded = *expanded;
    bool written = files_write(r->files, &r->now) == EXIT_DONE;
    if (written)
        *expanded = old;
    else
        r->now.expanded = old;
    return written;
}

static bool is_restart_too_early(const struct running *r)
{
    return r->change.action == ACTION_RESTART &&
           (r->stopping || r->started_ms + r->gap_ms > loop_clock_us() / 1000);
}

void running_refresh(struct running *r, bool renewing)
{
    /* This reload or restart also judges the values if no earlier one has done so. */
    r->refreshing =
        r->change.action == ACTION_RESTART ? r->refreshing || !r->unproven : !r->interrupted;
    r->renewing = renewing;
    running_notify(r);
}

static void on_refresh_due(void *context)
{
    struct running *r = context;
    struct buf next;
    if (r->ending)
        return;
    if ((r->reload && !r->overdue) || is_restart_too_early(r)) {
        schedule(r, GATHER_MS);
        return;
    }
    json_t *latest = instances_read_latest(r->instances);
    buf_open(&next, &cli_heap);
    bool usable =
        templates_expand(r->templates, buf_all(&r->now.inputs), latest, &next) == EXIT_DONE;
    bool same = usable && span_equal(buf_all(&next), buf_all(&r->now.expanded));
    if (r->reload) {
        if (usable && !same)
            running_defer_change(r);
        schedule(r, GATHER_MS);
    } else if (same) {
        instances_use(r->instances, json_incref(latest));
    } else if (usable && write_expanded(r, &next)) {
        instances_use(r->instances, json_incref(latest));
        running_refresh(r, false);
    } else {
        retry_later(r);
    }
    buf_close_wiped(&next);
    json_decref(latest);
}

void refresh_on_reload_ended(struct running *r, int status)
{
    struct buf previous;
    if (r->renewing) {
        certificate_on_reload_ended(r->certificate, status);
        return;
    }
    if (!status) {
        r->refresh_gap_ms = 0;
        return;
    }
    cli_error(EXIT_DONE,
              "run: the --on-change command has ended with status %d after a change of instances; "
              "the files get the previous instances until another attempt succeeds",
              status);
    instances_undo(r->instances);
    buf_open(&previous, &cli_heap);
    if (templates_expand(r->templates, buf_all(&r->now.inputs), instances_in_use(r->instances),
                         &previous) == EXIT_DONE)
        (void)write_expanded(r, &previous);
    buf_close_wiped(&previous);
    retry_later(r);
}

static void on_instances(void *context, int fd, int events)
{
    uint64_t times;
    (void)events;
    if (read(fd, &times, sizeof(times)) > 0)
        schedule(context, GATHER_MS);
}

static bool follows_instances(const struct running *r)
{
    return instances_fd(r->instances) >= 0 && r->change.action != ACTION_NONE;
}

void refresh_start(struct running *r)
{
    r->refresh = (struct loop_timer){ .callback = on_refresh_due, .context = r };
    if (follows_instances(r))
        loop_watch(r->loop, instances_fd(r->instances), LOOP_READ, on_instances, r);
}

void refresh_stop(struct running *r)
{
    loop_timer_clear(r->loop, &r->refresh);
    if (follows_instances(r))
        loop_unwatch(r->loop, instances_fd(r->instances));
}
