/* Keeps one child process running for each sink file, and logs the children's output.
 *
 * Added, changed and removed files take effect within two seconds. The children need no login, and
 * compete with those of the other members for the sink's lease. */
#include <stdio.h>
#include "base/backoff.h"
#include "base/check.h"
#include "core/sink/sink.h"
#include "io/cipher/cipher.h"
#include "io/file/file.h"
#include "io/process/process.h"
#include "node/params/slog.h"
#include "node/call/call.h"
#include "node/sink/sink.h"

enum { LINE_BYTES = 1000, RESTART_MIN_MS = 1000, RESTART_MAX_MS = 30000, KILL_AFTER_TICKS = 10 };

struct child {
    struct node *node;
    char name[FEED_NAME_MAX + 1]; /* "" if the slot is free */
    char path[PARAM_TEXT_MAX + FEED_NAME_MAX + 8];
    bool listed; /* the file was present at the last scan */
    /* The file's cipher_file_stamp when the child started; a new value means that the file has
     * changed. */
    int64_t stamp;
    int id, output; /* id is the process id; 0 if not running */
    int ending;     /* ticks since the child was asked to stop */
    int64_t started_ms, delay_ms;
    char line[LINE_BYTES];
    size_t line_len;
};

struct sinks {
    struct child children[SINKS_MAX];
    /* Number of sink files that cannot be run, in this scan and in the previous one. */
    size_t ignored, ignored_before;
};

static void reap(struct child *c)
{
    struct node *n = c->node;
    CHECK(c->id > 0);
    int status = process_script_kill_and_wait(c->id);
    loop_unwatch(n->loop, c->output);
    tcp_close(c->output);
    c->id = 0;
    if (c->ending || n->state.stopping)
        return;
    n->metrics.sink_exits++;
    slog(SLOG_WARN, "a sink's process ended and will be restarted", "sink=%s status=%d", c->name,
         status);
    bool ran_long = loop_now_ms(n->loop) - c->started_ms > RESTART_MAX_MS;
    c->delay_ms = backoff_next_delay_ms(ran_long ? 0 : c->delay_ms, RESTART_MIN_MS, RESTART_MAX_MS);
}

/* Logs one line of the child's output. A line that starts with "confman: " is an error message, and
 * is logged as a warning. */
static void log_line(struct child *c)
{
    const struct span error = SPAN("confman: ");
    bool failed = span_starts(span_of(c->line, c->line_len), error);
    c->line[c->line_len] = 0;
    c->line_len = 0;
    slog(failed ? SLOG_WARN : SLOG_INFO, "sink", "sink=%s says=%s", c->name,
         slog_quote(c->line + (failed ? error.len : 0)));
}

static void on_output(void *context, int fd, int events)
{
    struct child *c = context;
    char bytes[LINE_BYTES];
    long got = process_script_read_output(fd, bytes, sizeof(bytes));
    (void)events;
    for (long i = 0; i < got; i++) {
        if (bytes[i] == '\n')
            log_line(c);
        else if (c->line_len + 1 < sizeof(c->line))
            c->line[c->line_len++] = bytes[i];
    }
    if (got == 0)
        reap(c);
}

static void start_child(struct child *c)
{
    struct node *n = c->node;
    const char *const argv[] = { "confman",  "sink",         "run",        c->name,
                                 "--file",   c->path,        "--endpoint", "parent:",
                                 "--runner", n->params.name, NULL };
    char why[PROCESS_WHY_MAX];
    int talk;
    CHECK(!c->id && c->listed);
    c->started_ms = loop_now_ms(n->loop);
    c->ending = 0;
    if (process_spawn_self(argv, &c->id, &talk, &c->output, why) != ERR_OK) {
        slog(SLOG_ERROR, "a sink cannot be started", "sink=%s error=%s", c->name, slog_quote(why));
        c->id = 0;
        c->delay_ms = RESTART_MAX_MS;
        return;
    }
    conn_adopt_child_socket(n, talk);
    loop_watch_patient(n->loop, c->output, LOOP_READ, on_output, c);
}

static void stop_child(struct child *c)
{
    CHECK(c->id > 0); /* a signal to process 0 would reach the server's whole process group */
    if (c->ending++ < KILL_AFTER_TICKS)
        process_end(c->id);
    else
        process_kill(c->id);
}

static void on_file(void *context, const char *file)
{
    struct node *n = context;
    struct sinks *s = n->state.sinks;
    struct child *c = NULL;
    const char *dot = strrchr(file, '.');
    if (file[0] == '.' || !dot || (strcasecmp(dot, ".yaml") != 0 && strcasecmp(dot, ".yml") != 0))
        return;
    struct span name = span_of(file, (size_t)(dot - file));
    for (size_t i = 0; i < SINKS_MAX; i++)
        if (span_is(name, s->children[i].name) || (!c && !s->children[i].name[0]))
            c = &s->children[i];
    if (!c || c->listed || !feed_sink_name_is_valid(name)) {
        s->ignored++;
        return;
    }
    c->node = n;
    c->listed = true;
    snprintf(c->name, sizeof(c->name), "%.*s", (int)name.len, file);
    snprintf(c->path, sizeof(c->path), "%s/%.70s", n->params.sinks, file);
}

static bool read_folder(struct node *n)
{
    struct sinks *s = n->state.sinks;
    s->ignored = 0;
    for (size_t i = 0; i < SINKS_MAX; i++)
        s->children[i].listed = false;
    if (file_list(n->params.sinks, on_file, n) != ERR_OK)
        return false;
    if (s->ignored > s->ignored_before)
        slog(SLOG_ERROR, "ignoring some sink files", "files=%zu error=%s", s->ignored,
             slog_quote(FEED_NAME_RULE "; at most 64 sinks run, and each has one file"));
    s->ignored_before = s->ignored;
    return true;
}

static void reconcile_child(struct child *c)
{
    int64_t stamp = c->listed ? cipher_file_stamp(c->path) : 0;
    bool changed = stamp != c->stamp;
    if (c->id) {
        if (changed || c->ending)
            stop_child(c);
    } else if (!c->listed) {
        *c = (struct child){ 0 };
    } else if (changed || loop_now_ms(c->node->loop) >= c->started_ms + c->delay_ms) {
        c->stamp = stamp;
        start_child(c);
    }
}

static void on_tick(struct node *n)
{
    struct sinks *s = n->state.sinks;
    if (!s || node_is_copy(n) || n->params.data_dir_is_copied || n->state.stopping ||
        !cluster_can_serve_reads(n) || !read_folder(n))
        return;
    for (size_t i = 0; i < SINKS_MAX; i++)
        if (s->children[i].name[0])
            reconcile_child(&s->children[i]);
}

static bool open_subsystem(struct node *n)
{
    if (!n->params.sinks[0])
        return true;
    n->state.sinks = mem_zero(&n->alloc, sizeof(*n->state.sinks));
    if (read_folder(n))
        return true;
    slog(SLOG_ERROR, "cannot read the sinks folder", "error=%s", slog_quote(file_why()));
    return false;
}

/* Kills the sink processes. That is safe at any moment, because a sink stores its feed position in
 * its target and resumes from there. */
static void shut_down(struct node *n)
{
    struct sinks *s = n->state.sinks;
    for (size_t i = 0; s && i < SINKS_MAX; i++)
        if (s->children[i].id)
            reap(&s->children[i]);
    if (s)
        mem_free(&n->alloc, s, sizeof(*s));
    n->state.sinks = NULL;
}

static void measure(struct node *n, struct gauges *g)
{
    struct sink_status all[SINKS_MAX];
    if (!cluster_can_serve_reads(n))
        return;
    for (size_t i = sink_list_statuses(n->machine.kv, loop_wall_ms(n->loop), &n->turn, all);
         i-- > 0;) {
        double revisions = (double)all[i].lag_revisions, seconds = (double)all[i].lag_ms / 1000;
        g->sinks++;
        g->sinks_down += span_is(all[i].state, "stopped") || span_is(all[i].state, "failing");
        g->sinks_unchecked += all[i].unchecked;
        g->sink_repaired += (double)all[i].repaired;
        g->sink_extra += (double)all[i].extra;
        if (revisions > g->sink_lag_revisions)
            g->sink_lag_revisions = revisions;
        if (seconds > g->sink_lag_seconds)
            g->sink_lag_seconds = seconds;
    }
}

const struct subsystem sinks_subsystem = {
    .name = "sinks", .open = open_subsystem, .end = shut_down, .tick = on_tick, .measure = measure
};
