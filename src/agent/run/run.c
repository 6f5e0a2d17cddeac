/* `confman run`: a program with its configs, looked after.
 *
 * A change that alters no variable or file is ignored. While secrets cannot be read, the program
 * keeps its values, and rollouts wait for it.
 *
 * A revision is acknowledged once the program has started, got its signal, or the exec: command has
 * succeeded, and with --service once the health check has passed too. Without --service, a program
 * that starts with a rollout's value is checked by running the exec: command until it succeeds.
 * Being stopped while the program is unhealthy, as by a liveness probe, counts as a failure. Any
 * other stop from outside, and an exit with status 0, is reported as an orderly shutdown.
 *
 * If the program never starts, the exit status is 1 for a refusal, 2 for a usage error, and 3 if
 * there is neither a server nor a usable cache file.
 *
 * All signals are forwarded. SIGINT, SIGQUIT and SIGTERM also reach the program's children in its
 * process group. The --session file is read, but never updated.
 * Without the permission to subscribe, configs are polled about every 2 s and secrets once a
 * minute. A polled secret, like a new value of ${vault:...}, is applied at a random time within
 * --spread. */
#include <signal.h>
#include <string.h>
#include <unistd.h>
#include "agent/run/running.h"
#include "base/backoff.h"
#include "base/check.h"
#include "base/format.h"
#include "base/hash.h"
#include "cli/client.h"
#include "cli/message.h"
#include "cli/options.h"
#include "cli/output.h"
#include "io/loop/loop.h"
#include "io/process/process.h"
#include "libconfman/confman.h"
#include "libconfman/run_labels.h"

enum {
    TOKEN_CHECK_MS = 1000,
    QUIET_MS = 500,   /* without a further change, before one is acted on */
    STOP_MS = 10000,  /* that a program has to end when asked to */
    KILL_MS = 100,    /* between attempts to kill what the program has left behind */
    RETRY_MS = 5000,  /* after a change failed for lack of a server or of a writable file */
    ACCESS_MS = 1000, /* between checks for a refusal, while changes are not being followed */
    SETTLE_MS = 5000, /* how long the program must run well before its values are cached */
    FIRST_SETTLE_MS = 1000,
    FIRST_RELOAD_GAP_MS = 1000, /* before each attempt of the reload command after a start */
    FIRST_RELOAD_MS = 30000,    /* how long after a start its failure is not reported */
    RELOAD_S = 60,              /* without --reload-timeout: how long newer values wait for it */
    SPREAD_S = 60,              /* the default of --spread */
    /* The time between restarts doubles until the program has run for CALM_MS, so that a flapping
     * value cannot keep it down. */
    GAP_MS = 1000,
    GAP_MAX_MS = 60000,
    CALM_MS = 30000,
};

static int64_t drain_seconds(const struct options *o)
{
    return option_given(o, "drain") ? option_number(o, "drain") : 1;
}

/* ---- what it gets ---- */

/* Notes the copy's revision, and takes its snapshot for the cache file. The configs that are read
 * next match them unless copy_has_moved. */
static void begin_reading(struct running *r, struct rendered_output *out)
{
    struct confman_error e;
    confman_answer_free(out->snapshot);
    out->snapshot = NULL;
    r->changes = confman_copy_changes(r->copy);
    out->revision = confman_copy_revision(r->copy);
    /* Values that came from the cache are not saved again, which could discard its secrets. */
    if (r->cache.path && !r->offline &&
        confman_copy_snapshot(r->copy, &out->snapshot, &e) != CONFMAN_OK)
        cli_error(EXIT_DONE, "run: the cache file is not updated: %s", e.text);
}

static bool copy_has_moved(const struct running *r)
{
    return r->changes != confman_copy_changes(r->copy);
}

/* Uses the instances that the program has, so that a change of them cannot make values fail. */
static int expand(struct running *r, struct rendered_output *values)
{
    return templates_expand(r->templates, buf_all(&values->inputs), instances_in_use(r->instances),
                            &values->expanded);
}

static int render(struct running *r, struct rendered_output *out)
{
    int status;
    rendered_open(out);
    do {
        begin_reading(r, out);
        status = renderer_follow(r->renderer, r->copy, &out->unavailable);
    } while (copy_has_moved(r));
    if (status == EXIT_DONE)
        status = renderer_finish(r->renderer, r->client, out);
    return status == EXIT_DONE ? expand(r, out) : status;
}

/* ---- the last known good ---- */

/* It includes the configs' revisions, so writing a refused value again makes another attempt. */
static uint64_t refusal_hash(const struct rendered_output *values)
{
    uint64_t hash = hash_bytes(buf_all(&values->variables), values->templates_hash);
    return hash_bytes(buf_all(&values->inputs), hash_bytes(buf_all(&values->files), hash)) | 1;
}

/* Replaces the refused values and their files with the last good ones, which the caller then gives
 * to the program. Returns false if there are none, or if they are what has failed. */
static bool fall_back(struct running *r, const char *why)
{
    if (r->refusal || r->offline ||
        (!r->good.revision && !last_good_cache_load(&r->cache, r->client, &r->good)) ||
        expand(r, &r->good) != EXIT_DONE || rendered_same(&r->good, &r->now) ||
        files_write(r->files, &r->good) != EXIT_DONE)
        return false;
    /* Otherwise only a secret differs, and the record could not tell when that is repaired. */
    if (r->now.configs_hash != r->good.configs_hash)
        last_good_cache_refuse(&r->cache, r->now.templates_hash);
    r->refusal = refusal_hash(&r->now);
    snprintf(r->refusal_why, sizeof(r->refusal_why), "%s", why);
    r->unusable = true;
    rendered_close(&r->now);
    r->now = r->good;
    rendered_open(&r->good);
    cli_error(
        EXIT_DONE,
        "run: back to the last known good, of revision %lld, until a config is written again: %s",
        (long long)r->now.revision, why);
    return true;
}

static void save_cache(struct running *r)
{
    last_good_cache_save(&r->cache, &r->now);
    if (!r->refusal && r->now.snapshot)
        last_good_cache_forget_refusal(&r->cache);
}

/* The values are cached if the program still runs well after a while. With an empty cache there are
 * no earlier values to protect, so the wait is shorter. */
static void cache_when_settled(struct running *r)
{
    if (r->settling || r->unproven || !r->cache.path)
        return;
    r->settling = true;
    loop_timer_set(r->loop, &r->settle,
                   loop_clock_us() / 1000 + (r->cached ? SETTLE_MS : FIRST_SETTLE_MS));
}

static void on_settled(void *context)
{
    struct running *r = context;
    r->settling = false;
    if (r->unproven || r->ending)
        return;
    if (service_registration_is_check_failing(r->served)) {
        cache_when_settled(r);
        return;
    }
    save_cache(r);
    r->cached = r->settled = true;
}

/* ---- reports ---- */

/* A reload cannot change the variables of a running process. Returns the names of those that are
 * out of date, or NULL. */
static const char *stale_variables(const struct running *r, struct arena *arena)
{
    struct buf names;
    if (!r->o->command || (r->change.action != ACTION_SIGNAL && r->change.action != ACTION_EXEC))
        return NULL;
    buf_open(&names, &cli_heap);
    list_stale_variables(r->o, files_count(r->files) > 0, buf_all(&r->started_variables),
                         buf_all(&r->now.variables), &names);
    const char *text = arena_take_text(arena, &names);
    return text[0] ? text : NULL;
}

/* Who asks who runs what hears of it. */
static void tell(struct running *r, const char *problem)
{
    struct arena arena;
    const char *unserved;
    bool is_settled = certificate_is_settled(r->certificate, &unserved);
    if (!problem && (r->unproven || r->unusable || !is_settled))
        return;
    arena_open(&arena, &cli_heap);
    const char *stale = problem ? NULL : unserved ? unserved : stale_variables(r, &arena);
    enum confman_code code = stale ? confman_report_restart(r->copy, r->revision, stale)
                                   : confman_report(r->copy, r->revision, problem);
    CHECK(code == CONFMAN_OK || r->revision == 0);
    arena_close(&arena);
}

void running_report(struct running *r)
{
    tell(r, NULL);
}

static void act(struct running *r);

/* The check or the reload command has refused the current values. The program is reloaded or
 * restarted with the good ones, because the failed attempt may have taken partial effect. */
static void refuse(struct running *r, const char *why)
{
    tell(r, why);
    if (fall_back(r, why))
        act(r);
}

/* Runs from a timer, because a restart must not cancel the check inside its own callback. */
static void on_unready(void *context)
{
    struct running *r = context;
    if (r->reload && r->refreshing)
        loop_timer_set(r->loop, &r->unready, loop_clock_us() / 1000 + QUIET_MS);
    else if (r->refreshing && r->change.action == ACTION_RESTART)
        cli_error(EXIT_DONE, "run: the check has not passed since the restart for %s",
                  r->renewing ? "a new certificate" : "other instances");
    else if (r->unproven && !r->ending && !r->reload)
        refuse(r, "its check has not passed since its restart or reload");
}

/* A rollout restarts the next instances only when this one serves again. */
static void on_ready(void *context, bool well)
{
    struct running *r = context;
    r->unproven = !well;
    if (!well) {
        loop_timer_set(r->loop, &r->unready, loop_clock_us() / 1000);
        return;
    }
    tell(r, NULL);
    cache_when_settled(r);
}

/* Acknowledges the current values: at once or, for a service, when its check next passes. */
static void acknowledge_when_ready(struct running *r)
{
    r->unproven = r->served != NULL;
    if (r->served)
        service_registration_set_ready_callback(r->served, on_ready, r);
    else
        tell(r, NULL);
    cache_when_settled(r);
}

static void schedule_first_reload(struct running *r)
{
    r->unproven = r->starting = true;
    loop_timer_set(r->loop, &r->first_reload, loop_clock_us() / 1000 + FIRST_RELOAD_GAP_MS);
}

static void forget_started_variables(struct running *r)
{
    if (r->started_variables.cap)
        cipher_wipe(r->started_variables.data, r->started_variables.cap);
    buf_reset(&r->started_variables);
}

/* The outcomes that the program tracks count for this client, which is the one that gets a
 * rollout's values. So the program's SDK must know its labels. */
static char **program_environment(struct running *r, struct arena *arena)
{
    static const char name[] = "CONFMAN_LABELS=";
    char **given = rendered_environment(&r->now, arena);
    size_t n = 0, k = 0;
    struct buf list;
    while (given[n])
        n++;
    char **out = ARENA_ARRAY(arena, char *, n + 2);
    buf_open(&list, &cli_heap);
    for (size_t i = 0; i < n; i++)
        if (strncmp(given[i], name, strlen(name)) == 0)
            buf_text(&list, given[i] + strlen(name));
        else
            out[k++] = given[i];
    labels_for_program(r->client, &list);
    out[k] = arena_text(arena, ARENA_JOIN(arena, span_text(name), arena_take(arena, &list)));
    return out;
}

static int start(struct running *r)
{
    struct arena arena;
    r->exited = r->signalled = r->killed = false;
    r->settled = r->told_gap = false;
    forget_started_variables(r);
    buf_span(&r->started_variables, buf_all(&r->now.variables));
    arena_open(&arena, &cli_heap);
    enum err e = r->o->command
                     ? process_spawn(r->o->command, program_environment(r, &arena), &r->child)
                     : ERR_OK;
    arena_close(&arena);
    r->started_ms = loop_clock_us() / 1000;
    if (e != ERR_OK) {
        tell(r, "no process can be started");
        return cli_error(EXIT_REFUSED, "run: no process can be started");
    }
    service_registration_start(r->served);
    certificate_on_start(r->certificate);
    /* Without a check, only the reload command can show that a rollout's values work. A
     * program that was started elsewhere has not read the files yet. */
    if (r->change.action == ACTION_EXEC && !r->served && (r->now.staged || !r->o->command))
        schedule_first_reload(r);
    else
        acknowledge_when_ready(r);
    return EXIT_DONE;
}

/* ---- changes ---- */

static void finish_if_all_exited(struct running *r);

static void on_stop_late(void *context)
{
    struct running *r = context;
    if (process_send_signal_to_group(&r->group, r->child, !r->exited, SIGKILL) && !r->killed)
        cli_error(EXIT_DONE, "run: the program did not exit in time and is killed");
    r->killed = true;
    loop_timer_set(r->loop, &r->stop, loop_clock_us() / 1000 + KILL_MS);
    finish_if_all_exited(r);
}

static void on_drained(void *context)
{
    struct running *r = context;
    int number = r->drained;
    r->drained = 0;
    r->signalled |= number == SIGTERM;
    (void)process_send_signal_to_group(&r->group, r->child, !r->exited, number);
    if (r->stopping)
        loop_timer_set(r->loop, &r->stop, loop_clock_us() / 1000 + STOP_MS);
}

/* It is taken out of its service first; callers that have not heard of it yet are still served. A
 * second signal does not wait. */
static void stop_by(struct running *r, int number)
{
    bool waits = service_deregister_instance(r->served) && drain_seconds(r->o) > 0;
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

/* One reload command runs at a time, and its files are not replaced meanwhile. Otherwise a slow
 * command could finish last and put older values into effect. */
void running_defer_change(struct running *r)
{
    CHECK(r->reload);
    r->deferred = true;
    if (r->overdue)
        process_send_signal_to_tree(r->reload, SIGKILL);
}

static void on_reload_timeout(void *context)
{
    struct running *r = context;
    const char *problem = "the --on-change command has not ended within --reload-timeout";
    r->overdue = true;
    r->starting = false;
    if (r->ending)
        return;
    bool limited = option_given(r->o, "reload-timeout");
    cli_error(EXIT_DONE, "run: %s; it is killed when newer values arrive",
              limited ? problem : "the --on-change command has run for a minute");
    if (limited && !r->refreshing)
        tell(r, problem);
    if (r->deferred)
        running_defer_change(r);
}

static void on_reload_ended(struct running *r, int status)
{
    char problem[64];
    bool killed = r->overdue && r->deferred;
    loop_timer_clear(r->loop, &r->reload_timeout);
    if (r->deferred)
        loop_timer_set(r->loop, &r->due, loop_clock_us() / 1000);
    r->reload = 0;
    r->overdue = r->deferred = false;
    r->interrupted = status && killed && !r->refreshing;
    if (r->refreshing && !r->ending) {
        refresh_on_reload_ended(r, status);
        return;
    }
    /* A command that we have stopped says nothing more about the values. */
    if (r->ending || (status && killed))
        return;
    if (!status) {
        acknowledge_when_ready(r);
        return;
    }
    /* The program may not be ready for a reload yet. */
    if (r->starting && loop_clock_us() / 1000 - r->started_ms < FIRST_RELOAD_MS) {
        schedule_first_reload(r);
        return;
    }
    snprintf(problem, sizeof(problem), "the --on-change command has ended with status %d", status);
    cli_error(EXIT_DONE, "run: %s", problem);
    r->reload_failed = true;
    refuse(r, problem);
}

static void run_reload_command(struct running *r)
{
    char *words[] = { (char[]){ "sh" }, (char[]){ "-c" }, NULL, NULL };
    struct arena arena;
    int64_t timeout_ms = option_number_or(r->o, "reload-timeout", RELOAD_S) * 1000;
    CHECK(!r->reload);
    arena_open(&arena, &cli_heap);
    words[2] = arena_text(&arena, span_text(r->change.command));
    if (process_spawn(words, rendered_environment(&r->now, &arena), &r->reload) != ERR_OK) {
        r->reload = 0;
        cli_error(EXIT_REFUSED, "run: no process can be started");
        if (r->refreshing)
            refresh_on_reload_ended(r, EXIT_REFUSED);
        else
            tell(r, "no process can be started for the --on-change command");
    } else {
        loop_timer_set(r->loop, &r->reload_timeout, loop_clock_us() / 1000 + timeout_ms);
    }
    arena_close(&arena);
}

static void on_first_reload_due(void *context)
{
    struct running *r = context;
    if (r->reload && r->refreshing) {
        schedule_first_reload(r);
    } else if (!r->ending && !r->reload) {
        r->refreshing = false;
        run_reload_command(r);
    }
}

static void warn_of_stale_variables(const struct running *r)
{
    struct arena arena;
    arena_open(&arena, &cli_heap);
    const char *stale = stale_variables(r, &arena);
    if (stale)
        cli_error(EXIT_DONE,
                  "run: a variable has changed, and a reload cannot deliver it; the program needs "
                  "a restart for %s. Use --file instead, or omit the config with --map KEY=",
                  stale);
    arena_close(&arena);
}

void running_notify(struct running *r)
{
    r->notified_ms = loop_clock_us() / 1000;
    if (r->change.action == ACTION_RESTART)
        restart(r);
    else if (r->change.action == ACTION_SIGNAL)
        process_send(r->child, r->change.signal);
    else if (r->change.action == ACTION_EXEC)
        run_reload_command(r);
}

static void act(struct running *r)
{
    r->changed = true;
    r->starting = r->settled = r->reload_failed = r->refreshing = r->interrupted = false;
    loop_timer_clear(r->loop, &r->unready);
    loop_timer_clear(r->loop, &r->first_reload);
    r->unproven = true;
    r->settling = false;
    loop_timer_clear(r->loop, &r->settle);
    if (r->served)
        service_registration_set_ready_callback(r->served, NULL, NULL);
    warn_of_stale_variables(r);
    running_notify(r);
    if (r->change.action == ACTION_SIGNAL || r->change.action == ACTION_WRITE)
        acknowledge_when_ready(r);
}

static void on_rotation_due(void *context)
{
    struct running *r = context;
    r->rotation = ROTATION_DUE;
    loop_timer_set(r->loop, &r->due, loop_clock_us() / 1000);
}

/* Postpones a change of secrets alone to this instance's time within --spread, so that a fleet does
 * not restart at once. Returns false if the change is to be applied now. */
static bool postpone_rotation(struct running *r, const struct rendered_output *next)
{
    if (next->configs_hash != r->now.configs_hash || r->rotation == ROTATION_DUE)
        return false;
    int64_t spread_s = option_number_or(r->o, "spread", SPREAD_S);
    if (r->rotation == ROTATION_NONE) /* the stagger is in thousandths */
        loop_timer_set(r->loop, &r->rotate,
                       loop_clock_us() / 1000 + spread_s * confman_copy_stagger(r->copy));
    r->rotation = ROTATION_WAITING;
    return true;
}

static void retry_later(struct running *r)
{
    loop_timer_set(r->loop, &r->due, loop_clock_us() / 1000 + RETRY_MS);
}

/* The program keeps its values, and the new ones are reported as failed. */
static void reject(struct running *r, struct rendered_output *next, const char *problem)
{
    r->revision = next->revision;
    r->unusable = true;
    rendered_close(next);
    tell(r, problem);
}

static void adopt(struct running *r, const struct rendered_output *next)
{
    rendered_close(&r->now);
    r->now = *next;
    r->revision = next->revision;
    r->unusable = r->deferred = false;
    r->refusal = 0;
    r->rotation = ROTATION_NONE;
    loop_timer_clear(r->loop, &r->rotate);
}

/* Keeps the current values to fall back on, if they have been proven. */
static void remember_good(struct running *r)
{
    if (r->unproven && !r->refusal)
        return;
    rendered_close(&r->good);
    r->good = r->now;
    rendered_open(&r->now);
}

/* With --on-change none, every change of a config waits for the next start. */
static void report_ignored_change(void *context)
{
    struct running *r = context;
    struct rendered_output next;
    struct confman_list *list = NULL;
    rendered_open(&next);
    /* Values from the encrypted cache have no hash to compare. */
    bool comparable = r->now.templates_hash || !r->now.has_secrets;
    enum confman_code code;
    do {
        confman_list_free(list);
        begin_reading(r, &next);
        code = confman_copy_list(r->copy, NULL, &list);
    } while (copy_has_moved(r));
    if (code == CONFMAN_OK && comparable) {
        rendered_hash_configs(list, &next);
        if (next.templates_hash != r->now.templates_hash) {
            (void)!confman_report_restart(r->copy, next.revision, "its configs (--on-change none)");
        } else if (next.values_hash == r->now.values_hash && !option_list(r->o, "secret")->n) {
            r->revision = next.revision;
            tell(r, NULL);
        }
    }
    confman_list_free(list);
    rendered_close(&next);
}

static void on_due(void *context)
{
    struct running *r = context;
    struct rendered_output next;
    int64_t early = r->started_ms + r->gap_ms - loop_clock_us() / 1000;
    if (r->stopping || r->ending)
        return;
    if (r->change.action == ACTION_RESTART && early > 0) {
        if (r->gap_ms > GAP_MS && !r->told_gap)
            cli_error(EXIT_DONE, "run: changes wait %lld s, because the program is restarted often",
                      (long long)(early + 999) / 1000);
        r->told_gap = true;
        loop_timer_set(r->loop, &r->due, loop_clock_us() / 1000 + early);
        return;
    }
    int status = render(r, &next);
    if (status == EXIT_UNREACHABLE || (status != EXIT_DONE && next.unavailable)) {
        /* This says nothing about the values, so it holds a rollout and does not roll it back. */
        rendered_close(&next);
        retry_later(r);
    } else if (status != EXIT_DONE) {
        /* An earlier turn does not carry over to the next version of a secret. */
        if (r->rotation == ROTATION_DUE)
            r->rotation = ROTATION_NONE;
        reject(r, &next, "the program's variables or files cannot be built: see standard error");
    } else if (r->refusal == refusal_hash(&next)) {
        reject(r, &next, r->refusal_why);
    } else if (rendered_same(&next, &r->now) && !(r->refusal && r->reload_failed)) {
        adopt(r, &next);
        tell(r, NULL);
        cache_when_settled(r);
    } else if (postpone_rotation(r, &next)) {
        rendered_close(&next);
    } else if (r->reload) {
        rendered_close(&next);
        running_defer_change(r);
    } else if (files_write(r->files, &next) != EXIT_DONE) {
        reject(r, &next, "its files cannot be written: see standard error");
        retry_later(r);
    } else {
        remember_good(r);
        adopt(r, &next);
        act(r);
    }
}

/* Reports once that the server refuses the login or the configs, and once that this has ended. The
 * copy signals changes of its state but not of its error, so the error is polled. */
static void report_access(void *context)
{
    struct running *r = context;
    struct confman_error e;
    enum confman_code code = confman_copy_wait(r->copy, CONFMAN_LIVE, 0, &e);
    if (code == CONFMAN_OK) {
        if (r->refused)
            cli_error(EXIT_DONE, "run: the server allows access again");
        r->refused = false;
    } else if (!r->refused && (code == CONFMAN_LOGIN || code == CONFMAN_DENIED ||
                               strcmp(e.reason, err_code(ERR_REGION_ABSENT)) == 0)) {
        cli_error(EXIT_DONE, "run: the server refuses access, so changes may not arrive: %s",
                  e.text);
        r->refused = true;
    } else if (!r->refused) {
        loop_timer_set(r->loop, &r->access, loop_clock_us() / 1000 + ACCESS_MS);
    }
}

/* libconfman follows a token file by itself, but runs no command. */
static void renew_token(void *context)
{
    struct running *r = context;
    struct confman_error e;
    if (!r->ending && confman_token(r->client, credentials_token(r->o), &e) != CONFMAN_OK)
        cli_error(EXIT_DONE, "run: the new token cannot be used: %s", e.text);
    loop_timer_set(r->loop, &r->token, loop_clock_us() / 1000 + TOKEN_CHECK_MS);
}

static void on_copy(void *context, int fd, int events)
{
    struct running *r = context;
    uint64_t times;
    ssize_t n = events ? read(fd, &times, sizeof(times)) : 0;
    (void)n; /* it only ends the readiness */
    loop_timer_set(r->loop, &r->access, loop_clock_us() / 1000 + ACCESS_MS);
    /* The cached secrets may be out of date although the configs are not. */
    bool reconnected = r->offline && confman_copy_state(r->copy) == CONFMAN_LIVE;
    r->offline = r->offline && !reconnected;
    if (reconnected)
        r->changes = -1;
    if (copy_has_moved(r) || r->rotation == ROTATION_DUE)
        loop_timer_set(r->loop, &r->due, loop_clock_us() / 1000 + QUIET_MS);
}

/* ---- the program's end, and what it is told ---- */

/* Reports that the program has failed. Returns true if it is to start again, with the last good
 * values. */
static bool on_program_failed(struct running *r)
{
    char why[64];
    snprintf(why, sizeof(why), "the program has ended with status %d", r->status);
    tell(r, why);
    if (r->settled || !r->cache.path || (r->refreshing && r->change.action == ACTION_RESTART))
        return false;
    /* The good values fail too, so the refused ones may not have been the cause. */
    if (r->refusal)
        last_good_cache_forget_refusal(&r->cache);
    /* After a change, the supervisor starts the program again. A program that may be a batch job
     * must not run a second time with other values. */
    bool is_daemon =
        r->change.action == ACTION_SIGNAL || r->change.action == ACTION_EXEC || r->served;
    if (!(r->changed || is_daemon) || !fall_back(r, why))
        return false;
    if (r->changed)
        cli_error(EXIT_DONE, "run: exiting with the program; start it again to use those values");
    return !r->changed && !r->ending;
}

static void finish(struct running *r)
{
    int status = r->status;
    bool fails = status && (r->aborted || (!r->stopping && !r->ending));
    loop_timer_clear(r->loop, &r->stop);
    loop_timer_clear(r->loop, &r->drain);
    r->drained = 0;
    if (fails ? on_program_failed(r) : r->stopping && !r->ending) {
        r->stopping = r->settling = false;
        loop_timer_clear(r->loop, &r->settle);
        loop_timer_clear(r->loop, &r->first_reload);
        (void)service_deregister_instance(r->served);
        (void)files_write(r->files,
                          &r->now); /* in case the program removed its files when it stopped */
        r->status = start(r);
        if (r->status == EXIT_DONE) {
            on_copy(r, 0, 0); /* what has changed while it stopped */
            return;
        }
    } else {
        r->done = !status && !r->ending;
        if (r->done && !r->unproven)
            save_cache(r);
    }
    r->child = 0;
    loop_stop(r->loop);
}

/* A program that was asked to stop has done so only when its whole process group is gone. */
static void finish_if_all_exited(struct running *r)
{
    bool waits = r->stopping || r->ending;
    if (r->child && r->exited &&
        !(waits && process_send_signal_to_group(&r->group, r->child, false, 0)))
        finish(r);
}

static void on_program_exited(struct running *r, int status)
{
    r->exited = true;
    r->status = status;
    if ((!r->stopping && !r->ending) || r->killed)
        return;
    /* A shell starts background processes with SIGINT and SIGQUIT ignored. */
    if (!r->signalled)
        (void)process_send_signal_to_group(&r->group, r->child, false, SIGTERM);
    if (!r->signalled || !r->stopping)
        loop_timer_set(r->loop, &r->stop, loop_clock_us() / 1000 + STOP_MS);
}

/* A status that no program chooses in answer to a request to stop. */
static bool is_crash(int status)
{
    int number = status - 128;
    return number == SIGSEGV || number == SIGBUS || number == SIGFPE || number == SIGILL ||
           number == SIGABRT || number == SIGKILL;
}

/* A supervisor also stops a program that fails its liveness probe. That is not an orderly shutdown,
 * so it is reported as an error. */
static void announce_shutdown(struct running *r, bool unhealthy)
{
    r->aborted = r->aborted || (r->exited && !r->killed && is_crash(r->status));
    if (r->aborted)
        return;
    r->leaving = !unhealthy;
    if (r->leaving)
        (void)!confman_goodbye(r->copy, 0);
    else
        tell(r, "it was stopped while its check was failing");
}

static void forward_signal(struct running *r, int number, bool typed, int sender)
{
    bool ends = number == SIGTERM || number == SIGINT || number == SIGQUIT;
    if (ends && !r->ending)
        r->aborted = r->o->command && sender == r->child && !r->stopping;
    r->ending = r->ending || ends;
    if (!r->o->command) {
        if (ends)
            loop_stop(r->loop);
    } else if (ends && !typed) {
        stop_by(r, number);
    } else if (ends) {
        (void)service_deregister_instance(r->served); /* the program is ending already */
    } else if (!typed && !r->exited) {
        process_send(r->child, number);
    }
}

static void on_signal(void *context, int fd, int events)
{
    struct running *r = context;
    int number, id, status, sender;
    bool typed, child, was_ending = r->ending;
    bool unhealthy = service_registration_is_check_failing(r->served);
    (void)events;
    while (process_signal_next_from(fd, &number, &typed, &child, &sender))
        if (!child)
            forward_signal(r, number, typed, sender);
    while (process_reap(&id, &status))
        if (id == r->child && !r->exited)
            on_program_exited(r, status);
        else if (id == r->reload)
            on_reload_ended(r, status);
        else
            service_registration_on_child_exit(r->served, id, status);
    if (r->child && !r->exited)
        process_follow_suspension(r->child);
    if (r->ending && !was_ending)
        announce_shutdown(r, unhealthy);
    finish_if_all_exited(r);
}

/* ---- from beginning to end ---- */

static bool no_more(void *context)
{
    (void)context;
    return false;
}

static int prepare_first_values(struct running *r)
{
    static const char why[] = "these values failed before the program's last start";
    bool cached = r->offline && last_good_cache_load_encrypted(&r->cache, &r->now);
    int status = cached ? expand(r, &r->now) : render(r, &r->now);
    r->revision = r->now.revision;
    if (status != EXIT_DONE)
        return status;
    if (!last_good_cache_is_refused(&r->cache, r->now.templates_hash) || !fall_back(r, why))
        return files_write(r->files, &r->now);
    tell(r, why);
    return EXIT_DONE;
}

int running_write_once(struct running *r)
{
    int status = prepare_first_values(r);
    r->done = status == EXIT_DONE;
    if (status == EXIT_DONE) {
        tell(r, NULL);
        save_cache(r);
    }
    return status;
}

int running_supervise(struct running *r)
{
    int status = prepare_first_values(r);
    client_close_idle();
    r->settle = (struct loop_timer){ .callback = on_settled, .context = r };
    r->rotate = (struct loop_timer){ .callback = on_rotation_due, .context = r };
    r->first_reload = (struct loop_timer){ .callback = on_first_reload_due, .context = r };
    r->reload_timeout = (struct loop_timer){ .callback = on_reload_timeout, .context = r };
    r->loop = loop_open(&cli_heap);
    r->served = service_registration_open(r->o, r->client, r->loop);
    certificate_start(r->certificate);
    if (status == EXIT_DONE)
        status = start(r);
    if (status != EXIT_DONE) {
        certificate_stop(r->certificate);
        service_registration_close(r->served);
        loop_close(r->loop);
        return status;
    }
    r->due = (struct loop_timer){
        .callback = r->change.action == ACTION_NONE ? report_ignored_change : on_due, .context = r
    };
    r->unready = (struct loop_timer){ .callback = on_unready, .context = r };
    r->stop = (struct loop_timer){ .callback = on_stop_late, .context = r };
    r->access = (struct loop_timer){ .callback = report_access, .context = r };
    r->drain = (struct loop_timer){ .callback = on_drained, .context = r };
    loop_watch(r->loop, r->signals, LOOP_READ, on_signal, r);
    loop_watch(r->loop, confman_copy_fd(r->copy), LOOP_READ, on_copy, r);
    on_copy(r, 0, 0); /* what has changed since it was read */
    r->token = (struct loop_timer){ .callback = renew_token, .context = r };
    if (credentials_token_is_renewed(r->o) && !credentials_token_file(r->o))
        renew_token(r);
    refresh_start(r);
    loop_run(r->loop, no_more, NULL, 0);
    refresh_stop(r);
    certificate_stop(r->certificate);
    loop_unwatch(r->loop, r->signals);
    loop_unwatch(r->loop, confman_copy_fd(r->copy));
    loop_timer_clear(r->loop, &r->due);
    loop_timer_clear(r->loop, &r->stop);
    loop_timer_clear(r->loop, &r->drain);
    loop_timer_clear(r->loop, &r->settle);
    loop_timer_clear(r->loop, &r->rotate);
    loop_timer_clear(r->loop, &r->first_reload);
    loop_timer_clear(r->loop, &r->reload_timeout);
    loop_timer_clear(r->loop, &r->access);
    loop_timer_clear(r->loop, &r->token);
    loop_timer_clear(r->loop, &r->unready);
    if (r->reload) /* it must not overlap with a command of the next confman run */
        process_send_signal_to_tree(r->reload, SIGTERM);
    service_registration_close(r->served);
    loop_close(r->loop);
    return r->status;
}
