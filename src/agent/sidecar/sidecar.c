/* The supervisor process of `confman service sidecar`. It starts, restarts and stops Envoy, the
 * relay and the application in the right order.
 *
 * When the application ends, the sidecar shuts down as for SIGTERM, and exits with the
 * application's status. Envoy has two worker threads, unless ENVOY_CONCURRENCY is set. During a hot
 * restart, requests have 45 s to finish, but Envoy can close a CONNECT tunnel after 20 s. */
#include "agent/sidecar/sidecar.h"
#include <errno.h>
#include <fcntl.h>
#include <limits.h>
#include <poll.h>
#include <signal.h>
#include <stdlib.h>
#include <sys/mman.h>
#include <sys/stat.h>
#include <unistd.h>
#include "agent/run/run.h"
#include "base/backoff.h"
#include "base/format.h"
#include "cli/message.h"
#include "cli/options.h"
#include "cli/output.h"
#include "io/process/process.h"
#include "io/tcp/tcp.h"

enum {
    STEP_MS = 100,
    START_MS = 5000,
    RESTART_MIN_MS = 100,
    RESTART_MAX_MS = 10000,
    PROPAGATE_MS = 1000, /* time for the deregistration to reach callers */
    DRAIN_MS = 2000,     /* time for callers to close their connections */
    /* Extra wait at shutdown if an Envoy hot restart is in progress. The new Envoy imports the old
     * Envoy's statistics only once in this many milliseconds, so its count of active requests can
     * be that much out of date. */
    STATS_MS = 5000,
    /* At shutdown, how long to wait for requests in flight, and then for each process to exit. */
    STOP_MS = 30000,
    EXIT_NO_ENVOY = 127,
};

struct supervisor {
    struct sidecar sidecar;
    int signals;
    int relay, envoy, old_envoy, validator, program; /* process IDs; 0 if not running */
    /* verdict is the exit status of Envoy's config validation run; status is the supervisor's own
     * exit status. */
    int verdict, status;
    bool validating, serving, started, reload;
    int stops;                 /* number of stop requests received */
    unsigned base_id, restart; /* base ID and epoch for Envoy's hot restart */
    int64_t envoy_ms, delay_ms;
};

/* ---- processes ---- */

static int exec_envoy(void *context)
{
    struct supervisor *v = context;
    struct sidecar *s = &v->sidecar;
    const char *threads = getenv("ENVOY_CONCURRENCY"),
               *name = option_text_or(s->options, "envoy", "envoy");
    char path[PATH_MAX];
    sigset_t none;
    if (strchr(name, '/') && realpath(name, path))
        name = path;
    sigemptyset(&none);
    sigprocmask(SIG_SETMASK, &none, NULL);
    if (chdir(s->renewer.dir) != 0 || (v->validating && !freopen("/dev/null", "w", stdout)))
        return EXIT_REFUSED;
    execlp(name, name, "--config-path", "envoy.json", "--mode",
           v->validating ? "validate" : "serve", "--base-id",
           arena_format(s->arena, "%u", v->base_id), "--restart-epoch",
           arena_format(s->arena, "%u", v->restart), "--concurrency", threads ? threads : "2",
           "--log-level", "warning", "--component-log-level", "main:error", "--drain-time-s", "30",
           "--drain-strategy", "immediate", "--parent-shutdown-time-s", "45",
           "--file-flush-interval-msec", "500", (char *)NULL);
    return cli_error(EXIT_NO_ENVOY,
                     "cannot run %s: %s; get Envoy from https://www.envoyproxy.io, and put it "
                     "into PATH or name it with --envoy",
                     name, strerror(errno));
}

static int spawn(int (*run)(void *), void *context)
{
    int id;
    return process_fork(run, context, &id) == ERR_OK ? id : 0;
}

static void on_envoy_exit(struct supervisor *v, int status)
{
    v->envoy = 0;
    v->serving = false;
    if (v->stops)
        return;
    /* If the new Envoy of a hot restart has exited, the old one becomes current again. */
    v->envoy = v->old_envoy;
    v->old_envoy = 0;
    v->restart = v->envoy ? v->restart - 1 : 0;
    bool ran_long = loop_lasting_ms() - v->envoy_ms > RESTART_MAX_MS;
    v->delay_ms = backoff_next_delay_ms(ran_long ? 0 : v->delay_ms, RESTART_MIN_MS, RESTART_MAX_MS);
    v->envoy_ms = loop_lasting_ms() + v->delay_ms;
    v->sidecar.shared->restarts++;
    SIDECAR_LOG("Envoy ended with status %d; %s", status,
                v->envoy ? "the previous one keeps running" : "starting it again");
}

static void reap(struct supervisor *v)
{
    for (int id, status; process_reap(&id, &status);) {
        if (id == v->envoy) {
            on_envoy_exit(v, status);
        } else if (id == v->old_envoy) {
            v->old_envoy = 0;
        } else if (id == v->relay) {
            v->relay = 0;
        } else if (id == v->validator) {
            v->validator = 0;
            v->verdict = status;
        } else if (id == v->program) {
            v->program = 0;
            v->status = status;
            v->stops += !v->stops;
        }
    }
}

/* Waits up to STEP_MS, then handles pending signals and reaps child processes. */
static void poll_events(struct supervisor *v)
{
    struct pollfd p = { .fd = v->signals, .events = POLLIN };
    bool typed, ended;
    poll(&p, 1, STEP_MS);
    for (int number; process_signal_next(v->signals, &number, &typed, &ended);) {
        if (number == SIGHUP)
            v->reload = true;
        else if (number == SIGTERM || number == SIGINT || number == SIGQUIT)
            v->stops++;
        else if (v->program && ended)
            process_follow_suspension(v->program);
        else if (v->program && !typed)
            process_send(v->program, number);
    }
    reap(v);
}

/* Runs Envoy in validate mode to check that the installed version accepts the bootstrap file. */
static int validate(struct supervisor *v)
{
    v->verdict = EXIT_REFUSED;
    v->validating = true;
    v->validator = spawn(exec_envoy, v);
    v->validating = false;
    while (v->validator && !v->stops)
        poll_events(v);
    if (v->verdict && v->verdict != EXIT_NO_ENVOY && !v->stops)
        SIDECAR_LOG("this Envoy rejects %s/envoy.json", v->sidecar.renewer.dir);
    return v->verdict;
}

static void hot_restart(struct supervisor *v)
{
    v->reload = false;
    if (validate(v) != EXIT_DONE || !v->envoy || v->stops)
        return;
    SIDECAR_LOG("starting a new Envoy to take over");
    v->old_envoy = v->envoy;
    v->restart++;
    v->envoy = spawn(exec_envoy, v);
    if (!v->envoy)
        on_envoy_exit(v, EXIT_REFUSED);
}

/* ---- running ---- */

static void start_program(struct supervisor *v)
{
    struct sidecar *s = &v->sidecar;
    char **command = s->options->command;
    v->started = true;
    if (command && process_spawn(command, rendered_environment(&s->variables, s->arena),
                                 &v->program) != ERR_OK) {
        v->program = 0;
        v->status = cli_error(EXIT_REFUSED, "cannot start %s", command[0]);
        v->stops++;
    }
    process_notify("READY=1");
}

/* True if Envoy reports ready and accepts a connection. Both are checked, because Envoy reports
 * ready even if it has rejected its listeners. */
static bool envoy_listens(const struct sidecar *s)
{
    return sidecar_send_http(s->admin, "GET", "/ready", NULL) == 200 &&
           sidecar_send_http(s->inbound ? s->inbound : s->proxy, NULL, NULL, NULL);
}

static void step(struct supervisor *v)
{
    struct sidecar *s = &v->sidecar;
    xds_relay_ensure_running(s, &v->relay);
    if (!v->envoy && loop_lasting_ms() >= v->envoy_ms) {
        v->envoy = spawn(exec_envoy, v);
        v->envoy_ms = loop_lasting_ms();
    }
    if (v->envoy && !v->serving)
        v->serving = envoy_listens(s);
    if (v->serving && v->reload && !v->old_envoy)
        hot_restart(v);
    if (v->serving && !v->started)
        start_program(v);
    if (v->started)
        sidecar_heartbeat_if_due(s, v->serving);
}

static void supervise(struct supervisor *v)
{
    struct cert_renewer *k = &v->sidecar.renewer;
    for (; !v->stops; poll_events(v)) {
        /* Skip certificate renewal while Envoy is starting and the certificate is still valid, so
         * that slow cluster members cannot delay the start. */
        bool starting = !v->serving && loop_lasting_ms() - v->envoy_ms < START_MS;
        int status =
            starting && cert_renewer_has_valid_cert(k) ? EXIT_DONE : cert_renewer_refresh_if_due(k);
        if (cert_renewer_has_valid_cert(k) || v->started) {
            step(v);
        } else if (status != EXIT_DONE && status != EXIT_UNREACHABLE) {
            v->status = status;
            v->stops++;
        }
    }
}

/* ---- stopping; a second signal skips the waiting ---- */

static void wait_unless_forced(struct supervisor *v, int64_t ms)
{
    for (int64_t until = loop_lasting_ms() + ms; v->stops < 2 && loop_lasting_ms() < until;)
        poll_events(v);
}

static bool has_requests(const struct sidecar *s)
{
    struct buf line;
    buf_open(&line, &cli_heap);
    sidecar_send_http(s->admin, "GET", "/stats?filter=^http.in.downstream_rq_active$", &line);
    bool any = line.len && !memmem(line.data, line.len, ": 0", 3);
    buf_close(&line);
    return any;
}

static void end_process(struct supervisor *v, const int *id)
{
    if (*id)
        process_end(*id);
    for (int64_t until = loop_lasting_ms() + STOP_MS; *id; poll_events(v))
        if (loop_lasting_ms() > until || v->stops > 2)
            process_kill(*id);
}

/* Stops the application before Envoy, so that the application can call other services until it
 * exits. During a hot restart, the new Envoy is stopped before the old one, because it aborts if
 * the old one does not answer it. */
static void stop(struct supervisor *v)
{
    struct sidecar *s = &v->sidecar;
    if (sidecar_deregister(s)) {
        wait_unless_forced(v, PROPAGATE_MS);
        sidecar_send_http(s->admin, "POST", "/drain_listeners?inboundonly&graceful&skip_exit",
                          NULL);
        wait_unless_forced(v, DRAIN_MS + (v->old_envoy ? STATS_MS : 0));
        for (int64_t until = loop_lasting_ms() + STOP_MS;
             v->stops < 2 && loop_lasting_ms() < until && has_requests(s);)
            poll_events(v);
    }
    end_process(v, &v->program);
    end_process(v, &v->validator);
    end_process(v, &v->envoy);
    end_process(v, &v->old_envoy);
    end_process(v, &v->relay);
    shm_unlink(arena_format(s->arena, "/envoy_shared_memory_%u0", v->base_id));
}

/* ---- starting ---- */

static int check_options(const struct options *o)
{
    if (!option_number(o, "port") && !option_list(o, "upstream")->n)
        return cli_error(
            EXIT_USAGE,
            "a sidecar needs --port, where the program listens, or an --upstream that it calls");
    if (option_number(o, "port") > UINT16_MAX || option_number(o, "mesh-port") > UINT16_MAX ||
        (option_number(o, "port") && option_number(o, "port") == option_number(o, "mesh-port")))
        return cli_error(EXIT_USAGE, "--port and --mesh-port must be different ports up to 65535");
    if (!option_number(o, "port") &&
        (option_number(o, "mesh-port") || option_flag(o, "only-mesh") || option_text(o, "health") ||
         option_text(o, "tags") || option_list(o, "metadata")->n))
        return cli_error(EXIT_USAGE,
                         "--mesh-port, --only-mesh, --health, --tags and --metadata need --port");
    if (option_text(o, "health") &&
        (option_text(o, "health")[0] != '/' || strpbrk(option_text(o, "health"), " \t\r\n")))
        return cli_error(EXIT_USAGE, "--health must be a path such as /healthz");
    return EXIT_DONE;
}

/* Opens the access log pipe and the sockets in the sidecar's directory. A socket path is limited to
 * 107 bytes, and the directory's path may be too long for that. So we refer to the directory as
 * /proc/self/fd/N. */
static int open_channels(struct sidecar *s)
{
    int dir = open(s->renewer.dir, O_RDONLY | O_DIRECTORY | O_CLOEXEC);
    mkfifoat(dir, "callers.fifo", 0600);
    s->callers_fd = openat(dir, "callers.fifo", O_RDWR | O_NONBLOCK | O_CLOEXEC);
    if (s->callers_fd < 0)
        return cli_error(EXIT_USAGE, "--dir %s: %s", s->renewer.dir, strerror(errno));
    s->admin = arena_format(s->arena, "unix:/proc/self/fd/%d/admin.sock", dir);
    return xds_relay_open_listeners(s, arena_format(s->arena, "/proc/self/fd/%d", dir));
}

int run_sidecar(const struct options *o, struct arena *arena)
{
    struct supervisor v = { .sidecar = { .options = o, .arena = arena },
                            .base_id = (unsigned)(loop_random() % 100000000) + 1 };
    struct sidecar *s = &v.sidecar;
    int status = check_options(o);
    if (status != EXIT_DONE)
        return status;
    v.signals = process_signals(o->command != NULL);
    rendered_open(&s->variables);
    status = cert_renewer_open(&s->renewer, o, arena);
    if (status == EXIT_DONE)
        status = open_channels(s);
    if (status == EXIT_DONE)
        status = sidecar_write_bootstrap(s);
    /* Validates Envoy's bootstrap file before requesting a certificate, so that a failure does not
     * use up a join token. */
    if (status == EXIT_DONE)
        status = validate(&v);
    if (status == EXIT_DONE) {
        supervise(&v);
        stop(&v);
        status = v.status;
    }
    rendered_close(&s->variables);
    cert_renewer_close(&s->renewer);
    return status;
}
