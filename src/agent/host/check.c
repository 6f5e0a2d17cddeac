/* Runs the node's health checks, as Consul's agent/checks does. */
#include <stdio.h>
#include <unistd.h>
#include "agent/host/host_int.h"
#include "base/check.h"
#include "base/format.h"
#include "base/redact.h"
#include "cli/options.h"
#include "io/process/process.h"
#include "link/probe/probe.h"

enum {
    CHECK_TIMEOUT_MS = 10000,
    SCRIPT_TIMEOUT_MS = 30000,
    /* Each check's first run is delayed by up to this time, so that checks do not all start at
     * once. */
    FIRST_RUN_MS = 1000,
    REDIRECTS_MAX = 9,
    /* Maximum number of reads that drain a check script's output pipe after the script has
     * exited. */
    SCRIPT_READS_MAX = 32,
};

struct check_run {
    struct agent_registration *entry;
    struct arena arena;
    struct probe_target target;
    struct probe_options options;
    int redirects;
    struct agent_conn *link;
    struct probe_exchange *exchange;
    /* For a script check: its process ID, its output pipe, and a descriptor that signals its exit.
     * The descriptors are valid only if `process` is not 0. */
    int process, output_fd, ended_fd;
    bool output_watched;
    struct buf output;
};

/* Fills in what to probe and how, from a check's definition. Returns false if the check's type or
 * address is invalid. *target may point into `arena`. */
static bool read_target(const struct catalog_check *c, struct arena *arena,
                        struct probe_target *target, struct probe_options *options)
{
    enum probe_kind kind;
    *options = (struct probe_options){
        .method = c->method, .body = c->body, .headers = c->headers, .n_headers = c->n_headers
    };
    return probe_parse_kind(c->type, &kind) &&
           probe_parse_target(kind, tcp_resolve_port(c->target, c->type, arena), c->tls, target);
}

const char *agent_validate_health_check(const struct agent *a, const struct consul_definition *d,
                                        bool from_file)
{
    struct probe_target target;
    struct probe_options options;
    if (!d->check.target.len)
        return NULL;
    if (span_is(d->check.type, "script") && !from_file)
        return "Scripts are disabled on this agent from remote calls; define the check in a file "
               "of --config-dir";
    if (span_is(d->check.type, "script"))
        return option_flag(a->options, "enable-local-script-checks")
                   ? NULL
                   : "scripts are disabled; start the agent with --enable-local-script-checks";
    struct arena arena;
    arena_open_small(&arena, &cli_heap);
    bool valid = read_target(&d->check, &arena, &target, &options);
    arena_close(&arena);
    if (!valid)
        return span_is(d->check.type, "http")
                   ? "http must be a URL such as http://localhost:8080/health"
                   : "the target of a check must be HOST:PORT";
    return probe_validate_options(&options);
}

/* ---- results ---- */

static void set_status(struct agent_registration *e, enum catalog_status status, struct span output)
{
    output = utf8_truncate(output, CATALOG_OUTPUT_MAX);
    if (status == e->status && span_equal(output, buf_all(&e->output)))
        return;
    if (status != e->status) {
        AGENT_LOG("check \"%.*s\" is %s", SPAN_ARG(e->is.id), catalog_status_text(status));
        e->critical_ms = loop_now_ms(e->agent->loop);
        e->status = status;
        if (!e->is.check.target.len)
            agent_save_ttl_check_statuses(e->agent);
    }
    e->status_unsent = true;
    buf_reset(&e->output);
    buf_span(&e->output, output);
    agent_schedule_catalog_sync(e->agent);
}

/* Counts consecutive successes and failures of a check. The check's status changes only once the
 * count reaches its threshold: success_before_passing, failures_before_warning or
 * failures_before_critical. */
static void count_result(struct agent_registration *e, enum catalog_status status,
                         struct span output)
{
    const struct catalog_check *c = &e->is.check;
    bool fails = status == CATALOG_CRITICAL;
    e->successes = fails ? 0 : e->successes + (e->successes < UINT16_MAX);
    e->failures = fails ? e->failures + (e->failures < UINT16_MAX) : 0;
    if (fails ? e->failures >= c->failures : e->successes >= c->successes)
        set_status(e, status, output);
    else if (fails && c->warnings && e->failures >= c->warnings && e->status != CATALOG_CRITICAL)
        set_status(e, CATALOG_WARNING, output);
}

static void disconnect(struct check_run *r)
{
    if (r->exchange)
        probe_exchange_close(r->exchange);
    if (r->link)
        agent_conn_close(r->link);
    r->exchange = NULL;
    r->link = NULL;
}

static void close_script(struct check_run *r)
{
    if (r->output_watched)
        loop_unwatch(r->entry->agent->loop, r->output_fd);
    loop_unwatch(r->entry->agent->loop, r->ended_fd);
    tcp_close(r->output_fd);
    tcp_close(r->ended_fd);
}

void agent_stop_health_check(struct agent_registration *e)
{
    struct check_run *r = e->run;
    loop_timer_clear(e->agent->loop, &e->timer);
    if (!r)
        return;
    disconnect(r);
    if (r->process) {
        close_script(r);
        process_script_kill_nowait(r->process);
    }
    buf_close(&r->output);
    arena_close(&r->arena);
    mem_free(&cli_heap, r, sizeof(*r));
    e->run = NULL;
}

static void run(void *context);

/* Records the result of one run of a health check, and schedules the next run. `text` is appended
 * to the output that the run has collected. */
static void finish(struct check_run *r, enum catalog_status status, struct span text)
{
    struct agent_registration *e = r->entry;
    int64_t ms = e->is.check.interval_ms;
    buf_span(&r->output, text);
    count_result(e, status, buf_all(&r->output));
    agent_stop_health_check(e);
    agent_set_timer(e->agent, &e->timer,
                    ms < CATALOG_PROBE_INTERVAL_MS_MIN ? CATALOG_PROBE_INTERVAL_MS_MIN : ms, run,
                    e);
}

static void fail(struct check_run *r, const char *why)
{
    finish(r, CATALOG_CRITICAL, span_text(why));
}

/* ---- scripts ---- */

static bool read_output(struct check_run *r)
{
    uint8_t bytes[4096];
    long got = process_script_read_output(r->output_fd, bytes, sizeof(bytes));
    if (got > 0)
        probe_append_script_output(&r->output, span_of(bytes, (size_t)got));
    return got != 0;
}

static void on_output(void *context, int fd, int events)
{
    struct check_run *r = context;
    (void)events;
    if (read_output(r))
        return;
    /* Stop watching the pipe, because without writers it would always be readable. */
    loop_unwatch(r->entry->agent->loop, fd);
    r->output_watched = false;
}

static void on_ended(void *context, int fd, int events)
{
    struct check_run *r = context;
    (void)fd, (void)events;
    for (int i = 0; i < SCRIPT_READS_MAX && read_output(r); i++)
        continue;
    close_script(r);
    int status = process_script_kill_and_wait(r->process); /* also kills the script's children */
    r->process = 0;
    finish(r,
           status == 0   ? CATALOG_PASSING
           : status == 1 ? CATALOG_WARNING
                         : CATALOG_CRITICAL,
           SPAN_NONE);
}

/* Starts a script check through /bin/sh. If the check has an argument list, the shell only looks
 * the program up in PATH and does not interpret the arguments. Otherwise it runs the check's
 * command line. */
static void start_script(struct check_run *r)
{
    const struct consul_definition *d = &r->entry->is;
    const char **argv = ARENA_ARRAY(&r->arena, const char *, d->n_args + 5);
    char why[PROCESS_WHY_MAX];
    argv[0] = "/bin/sh";
    argv[1] = "-c";
    argv[2] = d->n_args ? "exec \"$@\"" : arena_text(&r->arena, d->check.target);
    argv[3] = "sh";
    for (size_t i = 0; i < d->n_args; i++)
        argv[4 + i] = arena_text(&r->arena, d->args[i]);
    if (process_script_start_with_args(argv, environ, &r->process, &r->output_fd, &r->ended_fd,
                                       why) != ERR_OK) {
        r->process = 0;
        fail(r, why);
        return;
    }
    r->output_watched = true;
    loop_watch(r->entry->agent->loop, r->output_fd, LOOP_READ, on_output, r);
    loop_watch(r->entry->agent->loop, r->ended_fd, LOOP_READ, on_ended, r);
}

/* ---- network checks ---- */

static void connect_to_target(struct check_run *r);

static void evaluate(struct check_run *r)
{
    static const enum catalog_status statuses[] = { CATALOG_PASSING, CATALOG_WARNING,
                                                    CATALOG_CRITICAL };
    struct probe_redirect redirect;
    struct buf b;
    buf_open(&b, &cli_heap);
    enum probe_verdict verdict = probe_exchange_get_result(r->exchange, &b, &redirect);
    struct span text = arena_take(&r->arena, &b);
    if (!redirect.location.len || !catalog_http_check_follows_redirects(&r->entry->is.check)) {
        finish(r, statuses[verdict], text);
    } else if (r->redirects++ == REDIRECTS_MAX) {
        fail(r, "stopped after 10 redirects");
    } else if (!probe_follow_redirect(&redirect, &r->arena, &r->target, &r->options)) {
        fail(r, "the location of the redirect is not an HTTP URL");
    } else {
        disconnect(r);
        connect_to_target(r);
    }
}

static void interrupt(struct check_run *r, const char *why)
{
    if (r->exchange && probe_exchange_accept_partial_response(r->exchange))
        evaluate(r);
    else
        fail(r, why);
}

static void on_event(void *context, const struct dial_event *event)
{
    struct check_run *r = context;
    bool ended = event->state == DIAL_ENDED;
    struct buf out;
    if (event->state > DIAL_ENDED || (ended && !r->exchange)) {
        interrupt(r, event->why ? event->why : "the target closed the connection");
        return;
    }
    buf_open(&out, &cli_heap);
    if (event->state == DIAL_OPEN) {
        r->exchange = probe_exchange_open(&cli_heap, &r->target, &r->options, &out);
        agent_conn_send(r->link, buf_all(&out));
        buf_reset(&out);
    }
    bool has_response = event->in.len || event->state != DIAL_OPEN || r->target.kind == PROBE_TCP;
    bool known =
        has_response && r->exchange && probe_exchange_receive(r->exchange, event->in, ended, &out);
    if (out.len && !ended)
        agent_conn_send(r->link, buf_all(&out));
    buf_close(&out);
    if (known)
        evaluate(r);
}

static struct tls_context *tls_of(struct check_run *r, char why[TLS_WHY_MAX])
{
    struct agent *a = r->entry->agent;
    struct tls_options o = { .client = true,
                             .ca_file = option_text(a->options, "check-cacert"),
                             .any_protocol =
                                 r->target.kind == PROBE_HTTP || r->target.kind == PROBE_TCP,
                             .skip_verify = r->entry->is.check.skip_verify };
    struct tls_context **c = &a->check_tls[o.any_protocol][o.skip_verify];
    bool again;
    if (*c)
        return tls_context_refresh(*c, &again, why) == ERR_OK ? *c : NULL;
    if (tls_context_open(&o, c, why) != ERR_OK)
        *c = NULL;
    return *c;
}

static void connect_to_target(struct check_run *r)
{
    struct span host = r->target.host.len ? r->target.host : SPAN("localhost");
    struct agent_conn_options o = { .tls_name = r->entry->is.check.server_name,
                                    .datagram = r->target.kind == PROBE_UDP };
    char why[TLS_WHY_MAX];
    snprintf(o.address.host, sizeof(o.address.host), "%.*s", SPAN_ARG(host));
    snprintf(o.address.port, sizeof(o.address.port), "%u", r->target.port);
    if (host.len >= sizeof(o.address.host))
        fail(r, "the host name is too long");
    else if (r->target.tls && !(o.tls = tls_of(r, why)))
        fail(r, why);
    else
        r->link = agent_conn_open(r->entry->agent, &o, on_event, r);
}

static void start_probe(struct check_run *r)
{
    static const char *const names[PROBE_KINDS] = { "HTTP", "TCP connect", "UDP", "gRPC",
                                                    "HTTP/2 ping" };
    const struct catalog_check *c = &r->entry->is.check;
    if (!read_target(c, &r->arena, &r->target, &r->options)) {
        fail(r, "the name of the port is no longer in /etc/services");
        return;
    }
    CHECK(r->target.kind < PROBE_SCRIPT);
    buf_text(&r->output, names[r->target.kind]);
    if (r->target.kind == PROBE_HTTP)
        buf_format(&r->output, " %s", c->method.len ? arena_text(&r->arena, c->method) : "GET");
    buf_format(&r->output,
               " %s: ", redact_url_if_sensitive(catalog_get_health_check_url(c), &r->arena));
    connect_to_target(r);
}

/* ---- starting a run ---- */

static void evaluate_alias(struct check_run *r)
{
    const struct agent *a = r->entry->agent;
    struct span service = r->entry->is.check.target;
    enum catalog_status worst = CATALOG_PASSING;
    if (!agent_registration_get(a, CONSUL_IS_SERVICE, service)) {
        fail(r, "this host has registered no service with the aliased ID");
        return;
    }
    for (size_t i = 0; i < a->entries.n; i++) {
        const struct agent_registration *e = a->entries.items[i];
        enum catalog_status status = e->is.kind == CONSUL_IS_CHECK ? e->status : CATALOG_CRITICAL;
        if (e != r->entry && agent_registration_belongs_to_service(e, service) && status > worst)
            worst = status;
    }
    finish(r, worst,
           arena_format_span(&r->arena, "Aliased service %.*s is %s", SPAN_ARG(service),
                             catalog_status_text(worst)));
}

static void on_timeout(void *context)
{
    struct check_run *r = ((struct agent_registration *)context)->run;
    if (r->process) {
        struct span output = arena_copy(&r->arena, buf_all(&r->output));
        buf_reset(&r->output);
        buf_text(&r->output,
                 output.len ? "Timed out running check\n\n" : "Timed out running check");
        finish(r, CATALOG_CRITICAL, output);
    } else {
        interrupt(r, "no answer in time");
    }
}

static void run(void *context)
{
    struct agent_registration *e = context;
    const struct catalog_check *c = &e->is.check;
    bool script = span_is(c->type, "script");
    struct check_run *r = mem_zero(&cli_heap, sizeof(*r));
    r->entry = e;
    arena_open_small(&r->arena, &cli_heap);
    buf_open(&r->output, &cli_heap);
    e->run = r;
    e->agent->metrics.check_runs++;
    int64_t default_ms = script ? SCRIPT_TIMEOUT_MS : CHECK_TIMEOUT_MS;
    agent_set_timer(e->agent, &e->timer, c->timeout_ms ? c->timeout_ms : default_ms, on_timeout, e);
    if (script)
        start_script(r);
    else if (span_is(c->type, "alias"))
        evaluate_alias(r);
    else
        start_probe(r);
}

static void on_ttl_expired(void *context)
{
    struct agent_registration *e = context;
    struct buf b;
    /* The update arrived in time, and is only waiting for a member or behind other writes. */
    if (agent_has_queued_healthy_update(e)) {
        agent_set_timer(e->agent, &e->timer, AGENT_RETRY_MS, on_ttl_expired, e);
        return;
    }
    buf_open(&b, &cli_heap);
    buf_text(&b, "TTL expired");
    if (e->output.len && !span_starts(buf_all(&e->output), SPAN("TTL expired"))) {
        buf_text(&b, " (last output before timeout follows): ");
        buf_span(&b, buf_all(&e->output));
    }
    set_status(e, CATALOG_CRITICAL, buf_all(&b));
    buf_close(&b);
}

void agent_schedule_health_check(struct agent_registration *e)
{
    if (e->is.check.target.len)
        agent_set_timer(e->agent, &e->timer, (int64_t)(loop_random() % FIRST_RUN_MS), run, e);
    else
        agent_set_timer(e->agent, &e->timer, e->is.check.ttl_ms, on_ttl_expired, e);
}

void agent_set_status_of_ttl_check(struct agent_registration *e, enum catalog_status status,
                                   struct span output)
{
    set_status(e, status, output);
    agent_schedule_health_check(e);
}

void agent_reap_critical_services(struct agent *a)
{
    for (size_t i = 0; i < a->entries.n; i++) {
        const struct agent_registration *e = a->entries.items[i];
        int64_t ms = e->is.check.hide_after_ms;
        if (e->gone || !ms || e->status != CATALOG_CRITICAL ||
            loop_now_ms(a->loop) - e->critical_ms <
                (ms < CATALOG_HIDE_MS_MIN ? CATALOG_HIDE_MS_MIN : ms))
            continue;
        struct agent_registration *service =
            agent_registration_get(a, CONSUL_IS_SERVICE, e->is.service_id);
        if (!service)
            continue;
        AGENT_LOG("service \"%.*s\" is deregistered: check \"%.*s\" was critical for too long",
                  SPAN_ARG(service->is.id), SPAN_ARG(e->is.id));
        agent_registration_remove(service);
        (void)agent_save_registrations(a);
        i = SIZE_MAX; /* The list has changed, so start over. */
    }
}
