/* Hands the audit log's lines to a worker thread, which writes them to a file and rotates it, or
 * sends them to a pipe or to syslog. */
#include <stdio.h>
#include <unistd.h>
#include "io/file/file.h"
#include "node/audit/audit_int.h"

enum { PATH_BYTES = PARAM_TEXT_MAX + 16, RETRY_MS = 250 };

/* Opens the file at a->path. If that fails, the current file stays open. */
static enum err open_file(struct audit *a)
{
    struct file *fresh;
    if (a->file && file_is_at(a->file, a->path))
        return ERR_OK;
    enum err e = file_open(a->path, FILE_LOCK, &fresh);
    if (e != ERR_OK)
        return e;
    if (a->file)
        file_close(a->file);
    a->file = fresh;
    return file_size(a->file, &a->size);
}

/* Rotates the files; audit.log.1 is the newest of the older files. If there are more than
 * audit-log-files, they become one fewer each time. Only the oldest ones are ever deleted, because
 * a search could not notice that records are missing between two files. */
static enum err rotate(struct audit *a)
{
    char from[PATH_BYTES], to[PATH_BYTES];
    int last = a->files;
    file_close(a->file);
    a->file = NULL;
    do
        snprintf(to, sizeof(to), "%s.%d", a->path, ++last);
    while (access(to, F_OK) == 0);
    snprintf(to, sizeof(to), "%s.%d", a->path, --last);
    if (last > a->files && file_remove(to) == ERR_OK)
        last--;
    for (int i = last - 1; i >= 0; i--) {
        snprintf(to, sizeof(to), "%s.%d", a->path, i + 1);
        snprintf(from, sizeof(from), i ? "%s.%d" : "%s", a->path, i);
        enum err e = file_rename(from, to);
        if (e != ERR_OK && e != ERR_NOT_FOUND)
            return e;
    }
    return open_file(a);
}

static enum err write_lines(struct audit *a)
{
    /* The size is read each time, because logrotate's copytruncate empties the file. */
    enum err e = a->file ? file_size(a->file, &a->size) : open_file(a);
    /* A rotation would make a running search read a file twice, so it is put off for a while. */
    if (e == ERR_OK && a->size &&
        a->size + a->writing.len > a->bytes_max * (a->is_searched ? 2 : 1))
        e = rotate(a);
    if (e != ERR_OK)
        return e;
    e = file_write(a->file, a->size, buf_all(&a->writing));
    if (e == ERR_OK)
        a->size += a->sent = a->writing.len;
    else if (file_is_at(a->file, a->path)) /* a full disk may have accepted part of a line */
        (void)!truncate(a->path, (off_t)a->size);
    return e;
}

static void run_job(struct job *job)
{
    struct audit *a = (struct audit *)job;
    a->err = a->streams     ? outlet_write(&a->outlet, buf_all(&a->writing), &a->sent)
             : a->reopening ? open_file(a)
                            : write_lines(a);
    if (a->err != ERR_OK)
        snprintf(a->why, sizeof(a->why), "%s", a->streams ? a->outlet.why : file_why());
}

static size_t count_lines(struct span s)
{
    size_t n = 0;
    for (size_t i = 0; i < s.len; i++)
        n += s.data[i] == '\n';
    return n;
}

static void set_failed(struct audit *a, const char *why)
{
    if (why && !a->failed)
        slog(SLOG_ERROR, "the audit log cannot be written; lines may be lost until it can",
             "error=%s", slog_quote(why));
    else if (!why && a->failed)
        slog(SLOG_INFO, "the audit log can be written again", "file=%s", slog_quote(a->path));
    a->failed = why != NULL;
}

static void done(struct job *job)
{
    struct audit *a = (struct audit *)job;
    struct node *n = a->node;
    a->busy = false;
    if (a->err != ERR_OK || a->sent == a->writing.len)
        set_failed(a, a->err != ERR_OK ? a->why : NULL);
    a->retry_ms = a->err != ERR_OK ? loop_now_ms(n->loop) + RETRY_MS : 0;
    /* Lines that are kept are written again, which also shows when the log has recovered. */
    if (a->sent < a->writing.len && (a->streams || n->params.audit_required))
        return;
    n->metrics.audit_dropped += count_lines(span_from(buf_all(&a->writing), a->sent));
    a->sent = 0;
    buf_shrink(&a->writing, KEEP_BYTES);
}

static bool is_failing(const struct audit *a)
{
    return a && (a->failed || a->lines.len >= AUDIT_WAITING_BYTES_MAX);
}

enum err audit_permits_secrets(const struct node *n)
{
    return n->params.audit_required && is_failing(n->state.audit) ? ERR_AUDIT_FAILING : ERR_OK;
}

static void measure(struct node *n, struct gauges *g)
{
    g->audit_failing = is_failing(n->state.audit);
}

static void on_reopened(struct job *job)
{
    struct audit *a = (struct audit *)job;
    a->busy = a->reopening = false;
    if (a->err == ERR_OK)
        slog(SLOG_INFO, "reopened the audit log", "file=%s", slog_quote(a->path));
    else
        slog(SLOG_ERROR, "cannot reopen the audit log; still writing to the old file", "error=%s",
             slog_quote(a->why));
}

void audit_reopen_file(struct node *n)
{
    if (n->state.audit && !n->state.audit->streams)
        n->state.audit->reopen_wanted = true;
}

static void follow_settings(struct audit *a)
{
    const struct params *p = &a->node->params;
    a->bytes_max = (uint64_t)p->audit_log_bytes;
    a->files = (int)p->audit_log_files;
    a->searcher = p->audit_required ? a->search_pool : a->worker;
}

static void submit_lines(struct node *n)
{
    struct audit *a = n->state.audit;
    if (!a || a->busy)
        return;
    follow_settings(a);
    if (a->reopen_wanted) {
        a->reopen_wanted = false;
        a->busy = a->reopening = true;
        a->job = (struct job){ .run = run_job, .done = on_reopened };
        thread_submit(a->worker, &a->job);
        return;
    }
    if (a->lines.len && !a->writing.len) {
        struct buf empty = a->writing;
        a->writing = a->lines;
        a->lines = empty;
        a->retry_ms = 0;
    }
    if (a->writing.len && loop_now_ms(n->loop) >= a->retry_ms) {
        a->busy = true;
        a->is_searched =
            (a->searches && a->searcher != a->worker) || thread_count_jobs(a->search_pool);
        a->job = (struct job){ .run = run_job, .done = done };
        thread_submit(a->worker, &a->job);
    }
    audit_submit_searches(a);
}

enum err audit_flush(struct node *n)
{
    struct audit *a = n->state.audit;
    while (n->params.audit_required && a && !is_failing(a) && (a->lines.len || a->writing.len)) {
        int64_t start_us = loop_clock_us();
        submit_lines(n);
        thread_drain_within(a->worker, AUDIT_WAIT_MS - a->waited_ms);
        if (a->busy)
            set_failed(a, "a write takes too long");
        a->waited_ms += (loop_clock_us() - start_us) / 1000;
    }
    return audit_permits_secrets(n);
}

static bool on_iteration(struct node *n)
{
    if (n->state.audit)
        n->state.audit->waited_ms = 0;
    submit_lines(n);
    return false;
}

static bool check_settings(struct node *n, const struct params *p, char *why)
{
    (void)n;
    return !p->audit_required || p->audit_log[0] ||
           param_reject(why, "--audit-required needs --audit-log, and no audit log is set");
}

static bool audit_open(struct node *n)
{
    char why[PARAM_WHY_MAX];
    if (!check_settings(n, &n->params, why))
        return slog_failure("the audit log cannot be opened", why);
    if (!n->params.audit_log[0])
        return true;
    struct audit *a = mem_zero(&n->alloc, sizeof(*a));
    a->node = n;
    a->pending_end = &a->pending;
    a->slow_timer = (struct loop_timer){ .callback = audit_log_slow_writes, .context = a };
    snprintf(a->path, sizeof(a->path), "%s", n->params.audit_log);
    buf_open(&a->lines, &n->alloc);
    buf_open(&a->writing, &n->alloc);
    a->streams = outlet_init(&a->outlet, a->path);
    if ((a->streams ? outlet_open(&a->outlet) : open_file(a)) != ERR_OK) {
        slog_failure("the audit log cannot be opened", a->streams ? a->outlet.why : file_why());
        if (a->file)
            file_close(a->file);
        mem_free(&n->alloc, a, sizeof(*a));
        return false;
    }
    /* Not background priority: mq-deadline lets such I/O wait up to 10 s, which is too long for
     * audit lines. */
    a->worker = thread_open(&n->alloc, n->loop, "confman-audit", THREAD_NORMAL);
    a->search_pool = thread_pool_open(&n->alloc, n->loop, "confman-audit", THREAD_NORMAL, 1);
    follow_settings(a);
    n->state.audit = a;
    return true;
}

static void audit_close(struct node *n)
{
    struct audit *a = n->state.audit;
    audit_stop_waiting_for_members(n);
    if (!a)
        return;
    loop_timer_clear(n->loop, &a->slow_timer);
    a->closing = true;
    thread_drain(a->worker);
    a->reopen_wanted = false;
    a->retry_ms = 0;
    buf_span(&a->writing, buf_all(&a->lines));
    buf_reset(&a->lines);
    submit_lines(n);
    thread_drain(a->worker);
    thread_drain(a->search_pool);
    thread_close(a->search_pool);
    thread_close(a->worker);
    if (a->writing.len)
        slog(SLOG_ERROR, "stopping with unwritten audit records", "records=%zu",
             count_lines(span_from(buf_all(&a->writing), a->sent)));
    outlet_close(&a->outlet);
    if (a->file)
        file_close(a->file);
    buf_close(&a->lines);
    buf_close(&a->writing);
    n->state.audit = NULL;
    mem_free(&n->alloc, a, sizeof(*a));
}

const struct subsystem audit_subsystem = {
    .name = "audit",
    .begin = audit_open,
    .close = audit_close,
    .check_settings = check_settings,
    .runs_while_loading = true,
    .measure = measure,
    .iteration = on_iteration,
    .frame = audit_on_peer_frame,
};
