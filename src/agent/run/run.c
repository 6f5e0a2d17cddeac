/* `confman run`: a program with its configs, looked after. */
#include <signal.h>
#include <string.h>
#include <strings.h>
#include <unistd.h>
#include "agent/run/run.h"
#include "base/backoff.h"
#include "base/check.h"
#include "cli/client.h"
#include "cli/connection.h"
#include "cli/message.h"
#include "cli/options.h"
#include "cli/output.h"
#include "io/loop/loop.h"
#include "io/process/process.h"
#include "libconfman/confman.h"

enum {
    QUIET_MS = 500,  /* without a further change, before one is acted on */
    STOP_MS = 10000, /* that a program has to end when asked to */
    GAP_MS = 1000,
    GAP_MAX_MS = 60000,
    CALM_MS = 30000, /* between restarts: doubles, until calm */
};

enum action { ACTION_RESTART, ACTION_SIGNAL, ACTION_EXEC, ACTION_NONE };

struct running {
    const struct options *o;
    struct confman *client;
    struct confman_copy *copy;
    struct loop *loop;
    struct served *served; /* NULL: it is no service */
    struct loop_timer due, stop, drain;
    int drained; /* what it is sent when others know that it is not there any more; 0: nothing */
    enum action action;
    int signal; /* to tell of changes by */
    const char *command;
    int signals, child, status;
    int64_t changes, revision, started_ms, gap_ms; /* revision: of what was read last */
    bool starting; /* started again as a service, and not yet ready */
    bool stopping; /* asked to end so that it can be started again */
    bool ending;   /* asked to end for good */
    struct rendered now;
};

static int64_t drain_seconds(const struct options *o)
{
    return option_given(o, "drain") ? option_number(o, "drain") : 1;
}

/* ---- what it gets ---- */

static int render(struct running *r, struct rendered *out)
{
    struct confman_list *list = NULL;
    rendered_open(out);
    r->changes = confman_copy_changes(r->copy);
    r->revision = confman_copy_revision(r->copy);
    enum confman_code code = confman_copy_list(r->copy, NULL, &list);
    /* At the start without a server it is the last known good, which never has a secret. */
    bool known = !r->started_ms && confman_copy_state(r->copy) != CONFMAN_LIVE;
    int status = code == CONFMAN_OK
                     ? render_configs(r->o, known ? NULL : r->client, list, out)
                     : cli_complain(EXIT_UNREACHABLE, "run: %s", confman_code_name(code));
    confman_list_free(list);
    if (status == EXIT_DONE)
        status = render_secrets(r->o, r->client, out);
    return status == EXIT_DONE ? render_end(out) : status;
}

/* Who asks who runs what hears of it. */
static void tell(struct running *r, const char *problem)
{
    if (r->starting && !problem)
        return;
    enum confman_code code = confman_report(r->copy, r->revision, problem);
    CHECK(code == CONFMAN_OK || r->revision == 0);
}

/* A rollout restarts the next instances only when this one serves again. */
static void on_ready(void *context, bool well)
{
    struct running *r = context;
    r->starting = !well;
    tell(r, well ? NULL : "its check has not passed since its restart");
}

static int start(struct running *r)
{
    struct arena arena;
    int status = rendered_write(&r->now);
    if (status != EXIT_DONE)
        return status;
    arena_open(&arena, &cli_heap);
    enum err e = process_spawn(r->o->command, rendered_environment(&r->now, &arena), &r->child);
    arena_close(&arena);
    r->starting = r->served && r->started_ms;
    if (r->starting)
        served_when_ready(r->served, on_ready, r);
    r->started_ms = loop_clock_us() / 1000;
    if (e == ERR_OK)
        served_begin(r->served);
    tell(r, e == ERR_OK ? NULL : "no process can be started");
    return e == ERR_OK ? EXIT_DONE : cli_complain(EXIT_REFUSED, "run: no process can be started");
}

/* ---- changes ---- */

static void on_stop_late(void *context)
{
    struct running *r = context;
    cli_complain(EXIT_DONE, "run: the program did not exit in time and is killed");
    process_kill(r->child);
}

static void on_drained(void *context)
{
    struct running *r = context;
    int number = r->drained;
    r->drained = 0;
    process_send(r->child, number);
    if (r->stopping)
        loop_timer_set(r->loop, &r->stop, loop_clock_us() / 1000 + STOP_MS);
}

/* It is taken out of its service first; callers that have not heard of it yet are still served. A
 * second signal does not wait. */
static void stop_by(struct running *r, int number)
{
    bool waits = served_end(r->served) && drain_seconds(r->o) > 0;
    loop_timer_clear(r->loop, &r->drain);
    r->drained = number;
    if (waits)
        loop_timer_set(r->loop, &r->drain, loop_clock_us() / 1000 + drain_seconds(r->o) * 1000);
    else
        on_drained(r);
}

static void restart(struct running *r)
{
    int64_t now_ms = loop_clock_us() / 1000, calm = now_ms - r->started_ms;
    r->gap_ms = backoff_next_delay_ms(calm > CALM_MS ? 0 : r->gap_ms, GAP_MS, GAP_MAX_MS);
    r->stopping = true;
    stop_by(r, SIGTERM);
}

/* Its files, before it is told of them. */
static bool written(struct running *r)
{
    bool done = rendered_write(&r->now) == EXIT_DONE;
    tell(r, done ? NULL : "its files cannot be written: see standard error");
    return done;
}

static void act(struct running *r)
{
    char *words[] = { (char[]){ "sh" }, (char[]){ "-c" }, NULL, NULL };
    struct arena arena;
    int helper;
    switch (r->action) {
    case ACTION_RESTART:
        restart(r);
        return;
    case ACTION_SIGNAL:
        if (written(r))
            process_send(r->child, r->signal);
        return;
    case ACTION_EXEC:
        arena_open(&arena, &cli_heap);
        words[2] = arena_text(&arena, span_text(r->command));
        if (written(r) &&
            process_spawn(words, rendered_environment(&r->now, &arena), &helper) != ERR_OK)
            cli_complain(EXIT_REFUSED, "run: no process can be started");
        arena_close(&arena);
        return;
    case ACTION_NONE:
        return;
    }
}

/* What cannot be used is told, and the program goes on with what it has. */
static void on_due(void *context)
{
    struct running *r = context;
    struct rendered next;
    int64_t early = r->started_ms + r->gap_ms - loop_clock_us() / 1000;
    if (r->stopping || r->ending)
        return;
    if (r->action == ACTION_RESTART && early > 0) {
        loop_timer_set(r->loop, &r->due, loop_clock_us() / 1000 + early);
        return;
    }
    bool good = render(r, &next) == EXIT_DONE;
    if (good && !rendered_same(&next, &r->now)) {
        rendered_close(&r->now);
        r->now = next;
        act(r);
    } else {
        tell(r,
             good ? NULL : "the program's variables or files cannot be built: see standard error");
        rendered_close(&next);
    }
}

static void on_copy(void *context, int fd, int events)
{
    struct running *r = context;
    uint64_t times;
    ssize_t n = events ? read(fd, &times, sizeof(times)) : 0;
    (void)n; /* it only ends the readiness */
    if (confman_copy_changes(r->copy) != r->changes && r->action != ACTION_NONE)
        loop_timer_set(r->loop, &r->due, loop_clock_us() / 1000 + QUIET_MS);
}

/* ---- the program's end, and what it is told ---- */

static void ended(struct running *r, int status)
{
    loop_timer_clear(r->loop, &r->stop);
    loop_timer_clear(r->loop, &r->drain);
    r->drained = 0;
    if (r->stopping && !r->ending) {
        r->stopping = false;
        r->status = start(r);
        if (r->status == EXIT_DONE) {
            on_copy(r, 0, 0); /* what has changed while it stopped */
            return;
        }
    } else {
        char problem[64];
        snprintf(problem, sizeof(problem), "the program has ended with status %d", status);
        if (status && !r->ending)
            tell(r, problem);
        r->status = status;
    }
    r->child = 0;
    loop_stop(r->loop);
}

static void on_signal(void *context, int fd, int events)
{
    struct running *r = context;
    int number, id, status;
    bool typed, child;
    (void)events;
    while (process_signal_next(fd, &number, &typed, &child)) {
        if (child)
            continue;
        bool ends = number == SIGTERM || number == SIGINT || number == SIGQUIT;
        r->ending = r->ending || ends;
        if (ends && !typed)
            stop_by(r, number);
        else if (ends)
            (void)served_end(r->served); /* the program is ending already */
        else if (!typed)
            process_send(r->child, number);
    }
    while (process_reap(&id, &status))
        if (id == r->child)
            ended(r, status);
        else
            served_reaped(r->served, id, status);
}

/* ---- from beginning to end ---- */

static int take_action(struct running *r)
{
    const char *what = option_text_or(r->o, "on-change", "restart");
    if (strcmp(what, "restart") == 0) {
        r->action = ACTION_RESTART;
    } else if (strcmp(what, "none") == 0) {
        r->action = ACTION_NONE;
    } else if (strncmp(what, "exec:", 5) == 0 && what[5]) {
        r->action = ACTION_EXEC;
        r->command = what + 5;
    } else if (strncmp(what, "signal:", 7) == 0 && (r->signal = process_signal_of(what + 7)) != 0) {
        r->action = ACTION_SIGNAL;
    } else {
        return cli_complain(EXIT_USAGE,
                            "run: --on-change wants restart, signal:NAME (HUP, INT, "
                            "QUIT, TERM, USR1, USR2, or a number), exec:COMMAND or "
                            "none, not \"%s\"",
                            what);
    }
    for (int i = 0; i < option_list(r->o, "map")->n + option_list(r->o, "file")->n; i++) {
        const struct option_list *list =
            i < option_list(r->o, "map")->n ? option_list(r->o, "map") : option_list(r->o, "file");
        const char *one =
            list->items[i < option_list(r->o, "map")->n ? i : i - option_list(r->o, "map")->n];
        const char *equals = strchr(one, '=');
        if (!equals || equals == one || (list == option_list(r->o, "file") && !equals[1]))
            return cli_complain(EXIT_USAGE, "run: --%s wants %s, not \"%s\"",
                                list == option_list(r->o, "map") ? "map" : "file",
                                list == option_list(r->o, "map") ? "KEY=VARIABLE" : "KEY=PATH",
                                one);
    }
    return r->o->command
               ? EXIT_DONE
               : cli_complain(EXIT_USAGE, "run: wants a program after --; see confman run --help");
}

static int follow(struct running *r)
{
    struct confman_copy_options what = CONFMAN_COPY_OPTIONS;
    struct confman_error e;
    what.environment = option_text(r->o, "environment");
    what.prefix = option_text(r->o, "prefix");
    what.cache_file = option_text(r->o, "cache-file");
    what.resolve = 1;
    what.reports = 1;
    if (confman_copy_open(r->client, &what, &r->copy, &e) != CONFMAN_OK)
        return cli_complain(EXIT_USAGE, "run: %s", e.text);
    if (e.code == CONFMAN_FILE)
        cli_complain(EXIT_DONE, "run: the last known good is not used: %s", e.text);
    if (confman_copy_wait(r->copy, CONFMAN_LIVE, r->o->timeout * 1000, &e) == CONFMAN_OK)
        return EXIT_DONE;
    if (confman_copy_state(r->copy) == CONFMAN_EMPTY)
        return cli_complain(e.code == CONFMAN_UNAVAILABLE ? EXIT_UNREACHABLE : EXIT_REFUSED,
                            "run: %s", e.text);
    cli_complain(EXIT_DONE, "run: with the last known good, of revision %lld: %s",
                 (long long)confman_copy_revision(r->copy), e.text);
    if (e.code == CONFMAN_DENIED)
        cli_complain(EXIT_DONE, "run: subscribing to changes needs read on the whole environment "
                                "and its parents, because references can lead outside --prefix");
    return EXIT_DONE;
}

static bool no_more(void *context)
{
    (void)context;
    return false;
}

static int supervise(struct running *r)
{
    int status = render(r, &r->now);
    r->loop = loop_open(&cli_heap);
    r->served = served_open(r->o, r->client, r->loop);
    if (status == EXIT_DONE)
        status = start(r);
    if (status != EXIT_DONE) {
        served_close(r->served);
        loop_close(r->loop);
        return status;
    }
    r->due = (struct loop_timer){ .callback = on_due, .context = r };
    r->stop = (struct loop_timer){ .callback = on_stop_late, .context = r };
    r->drain = (struct loop_timer){ .callback = on_drained, .context = r };
    loop_watch(r->loop, r->signals, LOOP_READ, on_signal, r);
    loop_watch(r->loop, confman_copy_fd(r->copy), LOOP_READ, on_copy, r);
    on_copy(r, 0, 0); /* what has changed since it was read */
    loop_run(r->loop, no_more, NULL, 0);
    loop_unwatch(r->loop, r->signals);
    loop_unwatch(r->loop, confman_copy_fd(r->copy));
    loop_timer_clear(r->loop, &r->due);
    loop_timer_clear(r->loop, &r->stop);
    loop_timer_clear(r->loop, &r->drain);
    served_close(r->served);
    loop_close(r->loop);
    return r->status;
}

static const char *name_of(char *const *command)
{
    const char *slash = command ? strrchr(command[0], '/') : NULL;
    return slash ? slash + 1 : command ? command[0] : NULL;
}

/* Rollouts restart only some instances of a program at a time, and wait for no passive one. */
static const char *labels_of(const struct running *r, struct arena *arena)
{
    struct buf b;
    buf_open(&b, &cli_heap);
    for (int i = 0; i < option_list(r->o, "label")->n; i++)
        buf_format(&b, "%s,", option_list(r->o, "label")->items[i]);
    if (option_text(r->o, "zone") && !strpbrk(option_text(r->o, "zone"), ",\r\n"))
        buf_format(&b, "zone=%s,", option_text(r->o, "zone"));
    buf_text(&b, r->action == ACTION_RESTART ? "restarts=true"
                 : r->action == ACTION_NONE  ? "passive=true"
                                             : "");
    return arena_take_text(arena, &b);
}

int run_run(const struct options *o, struct arena *arena)
{
    struct running r = { .o = o };
    struct confman_options options = CONFMAN_OPTIONS;
    struct confman_error e;
    struct span user, password;
    struct buf kept;
    int status = take_action(&r);
    if (status == EXIT_DONE && o->consistency && strcasecmp(o->consistency, "session") != 0 &&
        strcasecmp(o->consistency, "serializable") != 0)
        return cli_complain(EXIT_USAGE, "run: --consistency must be session or serializable");
    if (status == EXIT_DONE)
        status = served_check(o);
    if (status == EXIT_DONE && !o->token)
        status = credentials_read(o, &user, &password);
    if (status != EXIT_DONE)
        return status;
    options.endpoints = o->endpoint;
    options.ca_file = o->cacert;
    options.cert_file = o->cert;
    options.key_file = o->key;
    options.insecure_skip_verify = o->insecure_skip_verify;
    options.client = option_text_or(o, "client", name_of(o->command));
    options.labels = labels_of(&r, arena);
    options.token = o->token;
    if (!o->token && user.len) {
        options.user = arena_text(arena, user);
        options.password = arena_text(arena, password);
    }
    buf_open(&kept, &cli_heap);
    if (!o->token && !user.len && login_find(o, o->endpoint, &kept))
        options.token = arena_text(arena, buf_all(&kept));
    buf_close(&kept);
    options.timeout_ms = o->timeout * 1000;
    r.signals = process_signals(); /* before there are threads */
    if (r.signals < 0 || confman_open(&options, &r.client, &e) != CONFMAN_OK)
        return cli_complain(EXIT_USAGE, "run: %s", r.signals < 0 ? "no descriptor" : e.text);
    rendered_open(&r.now);
    if (confman_session_set(r.client, region_session(o), &e) == CONFMAN_OK)
        status = follow(&r);
    else
        status = cli_complain(EXIT_USAGE, "run: %s: %s", o->session, e.text);
    if (status == EXIT_DONE)
        status = supervise(&r);
    rendered_close(&r.now);
    confman_copy_close(r.copy);
    confman_close(r.client);
    return status;
}
