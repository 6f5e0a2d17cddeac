/* `confman run --service`: registers the child process as a service instance and reports its
 * health.
 *
 * --drain also delays restarts; a second signal skips it, and Ctrl-C reaches the program directly.
 * In a project, a start from the cache needs --ns, unless the credential is the project's key. */
#include <string.h>
#include "agent/run/check.h"
#include "agent/run/run.h"
#include "base/check.h"
#include "cli/message.h"
#include "cli/options.h"
#include "cli/output.h"
#include "libconfman/service_list.h"

enum {
    UNHEALTHY_INTERVAL_MS = 200, /* probe interval while the process is unhealthy */
    HEALTHY_INTERVAL_MS = 2000,  /* probe interval while the process is healthy */
    FAILURES_MAX = 3,            /* consecutive failed probes before the instance is critical */
    /* A restarted process has failed to start if it does not become healthy in time. It is allowed
     * twice its slowest startup time so far, plus START_TIMEOUT_MS. */
    START_TIMEOUT_MS = 30000,
    /* A process is expected to fail its probes while it starts. Its failures are therefore not
     * reported until it has run for twice its slowest startup time so far, plus this margin. */
    START_MARGIN_MS = 1000,
    UNREGISTERED_WARNING_MS = 15000,
};

struct service_registration {
    const struct options *o;
    struct confman *client;
    struct loop *loop;
    struct confman_instance *instance; /* NULL while not registered */
    struct health_check look;
    struct loop_timer timer;
    int failures;
    /* When registration began, or when the instance was last known to be registered. */
    int64_t registered_ms;
    bool warned; /* true once the warning that the instance is not registered has been printed */
    /* begun_ms is the time at which the process was started, or 0 once it is healthy or its startup
     * has timed out. slowest_ms is the duration of its slowest startup so far. */
    int64_t begun_ms, slowest_ms;
    bool passed;         /* the check has passed at least once */
    served_ready *ready; /* NULL if no caller is waiting for readiness */
    void *context;
};

int service_registration_validate_options(const struct options *o)
{
    struct health_check look = { .command = NULL };
    bool port = option_number(o, "port") > 0 && option_number(o, "port") <= 65535;
    static const char *const need_service[] = { "ns", "tags", "drain" };
    for (size_t i = 0; i < sizeof(need_service) / sizeof(need_service[0]); i++)
        if (!option_text(o, "service") && option_given(o, need_service[i]) &&
            (strcmp(need_service[i], "ns") != 0 || !option_list(o, "template")->n))
            return cli_error(EXIT_USAGE, "run: --%s has no effect without --service",
                             need_service[i]);
    if (!option_text(o, "service") && !option_number(o, "port") && !option_text(o, "host") &&
        !option_text(o, "check"))
        return EXIT_DONE;
    return option_text(o, "service") && option_text(o, "service")[0] && port
               ? health_check_parse_option(&look, option_text(o, "check"), option_number(o, "port"))
               : cli_error(EXIT_USAGE,
                           "run: give --service NAME together with --port N, from 1 to 65535");
}

/* ---- registering ---- */

static void register_instance(struct service_registration *s)
{
    struct confman_instance_options what = CONFMAN_INSTANCE_OPTIONS;
    struct confman_error e;
    what.service = option_text(s->o, "service");
    what.port = (int)option_number(s->o, "port");
    what.host = option_text(s->o, "host");
    what.ns = option_text(s->o, "ns");
    what.tags = option_text(s->o, "tags");
    what.zone = option_text(s->o, "zone");
    s->registered_ms = loop_clock_us() / 1000;
    s->warned = false;
    if (confman_instance_open(s->client, &what, &s->instance, &e) != CONFMAN_OK)
        cli_error(EXIT_REFUSED, "run: the instance is not registered: %s", e.text);
}

/* Warns once if the registration is refused or takes long. The library itself retries silently. */
static void warn_if_unregistered(struct service_registration *s)
{
    struct confman_error e;
    int64_t now_ms = loop_clock_us() / 1000;
    enum confman_code code = confman_instance_wait(s->instance, 0, &e);
    bool refused = code == CONFMAN_LOGIN || code == CONFMAN_DENIED || code == CONFMAN_INVALID;
    if (code == CONFMAN_OK) {
        s->registered_ms = now_ms;
        s->warned = false;
    } else if (!s->warned && (refused || now_ms - s->registered_ms > UNREGISTERED_WARNING_MS)) {
        cli_error(EXIT_DONE, "run: the instance is not registered; retrying: %s", e.text);
        s->warned = true;
    }
}

/* An instance is registered when its check first passes, so until then the server knows nothing. */
static void warn_if_check_never_passed(struct service_registration *s, const char *why)
{
    if (s->warned || loop_clock_us() / 1000 - s->begun_ms <= UNREGISTERED_WARNING_MS)
        return;
    cli_error(EXIT_DONE, "run: the instance is not registered until its check passes: %s", why);
    s->warned = true;
}

static void report_health(struct service_registration *s, enum confman_health health,
                          const char *why)
{
    if (confman_instance_health(s->instance, health, why) != CONFMAN_OK)
        cli_error(EXIT_REFUSED, "run: the instance's health cannot be reported to the server");
}

/* ---- health probes ---- */

static void look(void *context)
{
    health_check_start(&((struct service_registration *)context)->look);
}

static void evaluate_start(struct service_registration *s, bool well)
{
    int64_t took_ms = s->begun_ms ? loop_clock_us() / 1000 - s->begun_ms : 0;
    if (!well && (!s->ready || !s->passed || took_ms < START_TIMEOUT_MS + 2 * s->slowest_ms))
        return;
    if (s->ready)
        s->ready(s->context, well);
    s->begun_ms = 0;
    if (well) {
        s->ready = NULL;
        s->passed = true;
        s->slowest_ms = took_ms > s->slowest_ms ? took_ms : s->slowest_ms;
    }
}

static void on_probe_done(void *context, enum confman_health health, const char *why)
{
    struct service_registration *s = context;
    bool bad = health == CONFMAN_CRITICAL;
    s->failures = bad ? s->failures + 1 : 0;
    if (!bad && !s->instance)
        register_instance(s);
    if (s->instance && (!bad || s->failures >= FAILURES_MAX))
        report_health(s, health, why);
    if (s->instance)
        warn_if_unregistered(s);
    else if (!s->passed && bad)
        warn_if_check_never_passed(s, why);
    evaluate_start(s, !bad);
    loop_timer_set(s->loop, &s->timer,
                   loop_clock_us() / 1000 + (bad ? UNHEALTHY_INTERVAL_MS : HEALTHY_INTERVAL_MS));
}

/* ---- lifecycle ---- */

struct service_registration *service_registration_open(const struct options *o,
                                                       struct confman *client, struct loop *loop)
{
    if (!option_text(o, "service"))
        return NULL;
    struct service_registration *s = mem_zero(&cli_heap, sizeof(*s));
    *s = (struct service_registration){ .o = o, .client = client, .loop = loop };
    s->timer = (struct loop_timer){ .callback = look, .context = s };
    s->look = (struct health_check){ .checker = { .alloc = &cli_heap, .loop = loop },
                                     .done = on_probe_done,
                                     .context = s };
    int status =
        health_check_parse_option(&s->look, option_text(o, "check"), option_number(o, "port"));
    CHECK(status == EXIT_DONE); /* service_registration_validate_options has validated the option */
    return s;
}

void service_registration_start(struct service_registration *s)
{
    if (!s)
        return;
    s->begun_ms = loop_clock_us() / 1000;
    loop_timer_set(s->loop, &s->timer, s->begun_ms + UNHEALTHY_INTERVAL_MS / 4);
}

void service_registration_set_ready_callback(struct service_registration *s, served_ready *ready,
                                             void *context)
{
    s->ready = ready;
    s->context = context;
    if (ready)
        s->begun_ms = loop_clock_us() / 1000;
}

bool service_registration_is_check_failing(const struct service_registration *s)
{
    if (!s || !s->passed || !s->failures)
        return false;
    return !s->begun_ms ||
           loop_clock_us() / 1000 - s->begun_ms > START_MARGIN_MS + 2 * s->slowest_ms;
}

const char *service_registration_id(const struct service_registration *s, struct arena *arena)
{
    struct buf id;
    buf_open(&id, arena->alloc);
    if (s && s->instance)
        instance_append_id(s->instance, &id);
    const char *text = arena_take_text(arena, &id);
    return text[0] ? text : NULL;
}

void service_registration_on_child_exit(struct service_registration *s, int pid, int status)
{
    if (s)
        health_check_on_child_exit(&s->look, pid, status);
}

bool service_deregister_instance(struct service_registration *s)
{
    if (!s)
        return false;
    loop_timer_clear(s->loop, &s->timer);
    health_check_cancel(&s->look);
    bool was = s->instance != NULL;
    confman_instance_close(s->instance);
    s->instance = NULL;
    s->failures = 0;
    return was;
}

void service_registration_close(struct service_registration *s)
{
    (void)service_deregister_instance(s);
    if (s)
        mem_free(&cli_heap, s, sizeof(*s));
}
