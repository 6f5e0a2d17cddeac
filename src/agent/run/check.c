/* The health probe of `confman run --service`: a TCP connection, an HTTP request or a command.
 *
 * A command is not one of the checker's scripts, because `confman run` reaps all of its children
 * itself. The command also shares its output and environment. */
#include <signal.h>
#include <stdio.h>
#include <string.h>
#include <unistd.h>
#include "agent/run/check.h"
#include "cli/message.h"
#include "io/process/process.h"

enum {
    PROBE_TIMEOUT_MS = 1500, /* timeout for connecting and getting a response */
    EXEC_TIMEOUT_MS = 10000, /* timeout for a command */
    /* Closing a socket with unread data resets the connection, which the program would log as an
     * error at every probe. So even a long page is read to its end. */
    ANSWER_BYTES = 1 << 20,
};

int health_check_parse_option(struct health_check *l, const char *text, int64_t port)
{
    const struct probe_target *t = &l->target;
    struct catalog_address ip;
    if (text && strncmp(text, "exec:", 5) == 0 && text[5]) {
        l->command = text + 5;
        return EXIT_DONE;
    }
    if (text && text[0] != '/')
        snprintf(l->url, sizeof(l->url), "%s", text);
    else
        snprintf(l->url, sizeof(l->url), "%s127.0.0.1:%lld%s", text ? "http://" : "",
                 (long long)port, text ? text : "");
    if (strlen(l->url) > PROBE_TARGET_MAX)
        return cli_error(EXIT_USAGE, "run: --check: this path is too long");
    if (!probe_parse_target(text ? PROBE_HTTP : PROBE_TCP, span_text(l->url), false, &l->target) ||
        t->tls || t->user.len || strchr(l->url, ' '))
        return cli_error(EXIT_USAGE,
                         "run: --check must be a path such as /health, a URL such as "
                         "http://127.0.0.1:8081/health, or exec:COMMAND, not \"%s\"",
                         text);
    struct span host = span_is(t->host, "localhost") ? SPAN("127.0.0.1") : t->host;
    if (!catalog_parse_address(host, &ip))
        return cli_error(EXIT_USAGE, "run: --check needs an IP address or localhost, not \"%.*s\"",
                         SPAN_ARG(host));
    snprintf(l->address.host, sizeof(l->address.host), "%.*s", SPAN_ARG(host));
    snprintf(l->address.port, sizeof(l->address.port), "%u", t->port);
    l->definition.target = SPAN(CATALOG_NO_REDIRECTS);
    l->user_agent = SPAN("User-Agent: confman");
    return EXIT_DONE;
}

void health_check_cancel(struct health_check *l)
{
    loop_timer_clear(l->checker.loop, &l->late);
    if (l->run.ops)
        checker_run_close(&l->run);
    l->run.ops = NULL;
    if (l->child)
        process_send_signal_to_tree(l->child, SIGKILL);
    l->child = 0;
}

static void finish_probe(struct health_check *l, enum confman_health health, const char *why)
{
    health_check_cancel(l);
    l->done(l->context, health, why);
}

/* ---- TCP and HTTP probes ---- */

static void send_bytes(struct checker_run *run, struct span bytes)
{
    dial_send(((struct health_check *)run)->dial, bytes);
}

static void disconnect(struct checker_run *run)
{
    struct health_check *l = (struct health_check *)run;
    if (l->dial)
        dial_close(l->dial);
    l->dial = NULL;
}

/* Reports the status without the body, which is not meant for all who may look up the service. */
static void on_result(struct checker_run *run, enum catalog_status status, bool silent,
                      struct span output)
{
    static const enum confman_health health[] = { [CATALOG_PASSING] = CONFMAN_PASSING,
                                                  [CATALOG_WARNING] = CONFMAN_WARNING,
                                                  [CATALOG_CRITICAL] = CONFMAN_CRITICAL };
    char why[100] = "";
    (void)silent;
    if (!run->exchange)
        snprintf(why, sizeof(why), "it accepts no connections on its port");
    else if (probe_exchange_http_status(run->exchange))
        snprintf(why, sizeof(why), "HTTP status %d", probe_exchange_http_status(run->exchange));
    else if (status != CATALOG_PASSING)
        snprintf(why, sizeof(why), "%.*s", SPAN_ARG(output));
    finish_probe((struct health_check *)run, health[status], why);
}

static void connect_to_target(struct health_check *l)
{
    static const struct checker_ops ops = { .send = send_bytes,
                                            .disconnect = disconnect,
                                            .done = on_result };
    char why[TCP_WHY_MAX];
    bool refused;
    checker_run_open(&l->run, &l->checker, &ops);
    l->run.check = &l->definition;
    l->run.target = l->target;
    l->run.options = (struct probe_options){ .headers = &l->user_agent,
                                             .n_headers = 1,
                                             .answer_max = ANSWER_BYTES };
    l->dial = dial_open(l->checker.alloc, l->checker.loop,
                        &(struct dial_options){ .address = &l->address }, checker_on_event, &l->run,
                        &refused, why);
    if (!l->dial)
        checker_interrupt(&l->run, false, why);
}

/* ---- command probes ---- */

static void spawn_command(struct health_check *l)
{
    char *words[] = { (char[]){ "sh" }, (char[]){ "-c" }, (char *)(uintptr_t)l->command, NULL };
    if (process_spawn(words, environ, &l->child) == ERR_OK)
        return;
    l->child = 0;
    finish_probe(l, CONFMAN_CRITICAL, "the check's command cannot be started");
}

void health_check_on_child_exit(struct health_check *l, int id, int status)
{
    char why[64];
    if (!l->child || id != l->child)
        return;
    l->child = 0;
    snprintf(why, sizeof(why), "the check's command ended with status %d", status);
    finish_probe(l, status ? CONFMAN_CRITICAL : CONFMAN_PASSING, status ? why : NULL);
}

static void on_timeout(void *context)
{
    struct health_check *l = context;
    if (l->command)
        finish_probe(l, CONFMAN_CRITICAL, "the check's command timed out");
    else
        checker_interrupt(&l->run, true, "the health check timed out");
}

void health_check_start(struct health_check *l)
{
    l->late = (struct loop_timer){ .callback = on_timeout, .context = l };
    loop_timer_set(l->checker.loop, &l->late,
                   loop_clock_us() / 1000 + (l->command ? EXEC_TIMEOUT_MS : PROBE_TIMEOUT_MS));
    if (l->command)
        spawn_command(l);
    else
        connect_to_target(l);
}
