/* Runs the node's health checks, as Consul's agent/checks does.
 *
 * After a restart, a check has its initial status until its first result; ttl.c has the exception.
 * A script that times out is killed with its process group. If it survives that, for example under
 * sudo, it keeps running. */
#include <stdio.h>
#include <unistd.h>
#include "agent/host/host_int.h"
#include "base/check.h"
#include "base/format.h"
#include "cli/options.h"
#include "io/process/process.h"

enum {
    CHECK_TIMEOUT_MS = 10000,
    SCRIPT_TIMEOUT_MS = 30000,
    /* Each check's first run is delayed by up to this time, so that checks do not all start at
     * once. */
    FIRST_RUN_MS = 1000,
    CERTIFICATE_REPEAT_MS = 60000,
};

struct check_run {
    struct checker_run run; /* must be first, because the callbacks cast it to the check_run */
    struct agent_registration *entry;
    struct agent_conn *link;
};

const char *agent_validate_health_check(const struct agent *a, const struct consul_definition *d,
                                        bool from_file)
{
    struct probe_target target;
    struct probe_options options = checker_options_of(&d->check);
    if (!d->check.target.len)
        return NULL;
    if (span_is(d->check.type, "script") && !from_file)
        return "Scripts are disabled on this agent from remote calls; define the check in a file "
               "of --config-dir";
    if (span_is(d->check.type, "script"))
        return option_flag(a->options, "enable-local-script-checks")
                   ? NULL
                   : "scripts are disabled; allow them with --enable-local-script-checks";
    struct arena arena;
    arena_open_small(&arena, &cli_heap);
    bool valid = checker_parse_target(&d->check, &arena, &target);
    arena_close(&arena);
    if (!valid)
        return span_is(d->check.type, "http")
                   ? "http must be a URL such as http://localhost:8080/health"
                   : "the target of a check must be HOST:PORT";
    return probe_validate_options(&options);
}

static bool is_same_ip(struct span text, const struct catalog_address *ip)
{
    struct catalog_address other;
    return catalog_parse_address(text, &other) && !memcmp(&other, ip, sizeof(other));
}

/* Host names are refused and redirects are not followed, because either could lead anywhere. */
const char *agent_confine_guest_check(const struct agent_client *c, struct consul_definition *d,
                                      struct arena *arena)
{
    char text[TCP_PEER_MAX];
    struct tcp_address peer;
    struct probe_target target;
    struct catalog_address ip;
    if (!d->check.target.len || span_is(d->check.type, "alias"))
        return NULL;
    tcp_peer(c->fd, text);
    if (tcp_parse(text, &peer, NULL) != ERR_OK)
        peer.host[0] = '\0';
    if (!checker_parse_target(&d->check, arena, &target) ||
        !catalog_parse_address(target.host, &ip) ||
        !(is_same_ip(span_text(peer.host), &ip) ||
          (is_same_ip(span_text(c->agent->address), &ip) && !catalog_is_special_purpose_ip(&ip))))
        return arena_format(arena,
                            "a check that is registered at --listen-https must connect to the "
                            "client's IP address, %s, or to the node's",
                            peer.host);
    if (span_is(d->check.type, "http"))
        consul_disable_check_redirects(d, arena);
    return NULL;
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

void agent_stop_health_check(struct agent_registration *e)
{
    struct check_run *r = e->run;
    loop_timer_clear(e->agent->loop, &e->timer);
    if (!r)
        return;
    checker_run_close(&r->run);
    mem_free(&cli_heap, r, sizeof(*r));
    e->run = NULL;
}

static void start_run(void *context);

/* Records the result of one run of a health check, and schedules the next run. */
static void finish(struct check_run *r, enum catalog_status status, struct span output)
{
    struct agent_registration *e = r->entry;
    int64_t ms = e->is.check.interval_ms;
    count_result(e, status, output);
    agent_stop_health_check(e);
    agent_set_timer(e->agent, &e->timer,
                    ms < CATALOG_PROBE_INTERVAL_MS_MIN ? CATALOG_PROBE_INTERVAL_MS_MIN : ms,
                    start_run, e);
}

static void fail(struct check_run *r, const char *why)
{
    finish(r, CATALOG_CRITICAL, span_text(why));
}

/* The server may lose a report without saying so, so it is repeated. */
static void note_certificate(struct agent_registration *e, struct span pem)
{
    if (!pem.len || (span_equal(pem, buf_all(&e->certificate)) &&
                     loop_now_ms(e->agent->loop) - e->sent_ms < CERTIFICATE_REPEAT_MS))
        return;
    buf_reset(&e->certificate);
    buf_span(&e->certificate, pem);
    e->status_unsent = true;
    agent_schedule_catalog_sync(e->agent);
}

static void on_result(struct checker_run *run, enum catalog_status status, bool silent,
                      struct span output)
{
    (void)silent;
    note_certificate(((struct check_run *)run)->entry, run->certificate);
    finish((struct check_run *)run, status,
           run->target.kind == PROBE_SCRIPT ? output : checker_label(run, NULL, output));
}

/* ---- scripts ---- */

/* Starts a script check through /bin/sh. If the check has an argument list, the shell only looks
 * the program up in PATH and does not interpret the arguments. Otherwise it runs the check's
 * command line. */
static void start_script(struct check_run *r)
{
    const struct consul_definition *d = &r->entry->is;
    const char **argv = ARENA_ARRAY(&r->run.arena, const char *, d->n_args + 5);
    char why[PROCESS_WHY_MAX];
    argv[0] = "/bin/sh";
    argv[1] = "-c";
    argv[2] = d->n_args ? "exec \"$@\"" : arena_text(&r->run.arena, d->check.target);
    argv[3] = "sh";
    for (size_t i = 0; i < d->n_args; i++)
        argv[4 + i] = arena_text(&r->run.arena, d->args[i]);
    r->run.target.kind = PROBE_SCRIPT;
    if (checker_start_script(&r->run, argv, environ, why) != ERR_OK)
        fail(r, why);
}

/* ---- network checks ---- */

static void connect_to_target(struct checker_run *run)
{
    struct check_run *r = (struct check_run *)run;
    struct span host = run->target.host.len ? run->target.host : SPAN("localhost");
    struct agent_conn_options o = { .tls_name = run->check->server_name,
                                    .datagram = run->target.kind == PROBE_UDP };
    char why[TLS_WHY_MAX] = "";
    snprintf(o.address.host, sizeof(o.address.host), "%.*s", SPAN_ARG(host));
    snprintf(o.address.port, sizeof(o.address.port), "%u", run->target.port);
    if (host.len >= sizeof(o.address.host))
        checker_interrupt(run, false, "the host name is too long");
    else if (run->target.tls && !(o.tls = checker_tls(run, why)))
        checker_interrupt(run, false, why);
    else
        r->link = agent_conn_open(r->entry->agent, &o, checker_on_event, run);
    if (o.tls && why[0])
        AGENT_LOG("checks keep their earlier CA certificates: %s", why);
}

static void send_bytes(struct checker_run *run, struct span bytes)
{
    agent_conn_send(((struct check_run *)run)->link, bytes);
}

static void disconnect(struct checker_run *run)
{
    struct check_run *r = (struct check_run *)run;
    if (r->link)
        agent_conn_close(r->link);
    r->link = NULL;
}

static void start_probe(struct check_run *r)
{
    if (!checker_parse_target(r->run.check, &r->run.arena, &r->run.target)) {
        fail(r, "the name of the port is no longer in /etc/services");
        return;
    }
    CHECK(r->run.target.kind < PROBE_SCRIPT);
    r->run.options = checker_options_of(r->run.check);
    connect_to_target(&r->run);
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
           arena_format_span(&r->run.arena, "Aliased service %.*s is %s", SPAN_ARG(service),
                             catalog_status_text(worst)));
}

static void on_timeout(void *context)
{
    struct check_run *r = ((struct agent_registration *)context)->run;
    struct span output = buf_all(&r->run.output);
    if (!r->run.process)
        checker_interrupt(&r->run, true, "no answer in time");
    else if (!output.len)
        fail(r, "Timed out running check");
    else
        finish(r, CATALOG_CRITICAL,
               ARENA_JOIN(&r->run.arena, SPAN("Timed out running check\n\n"), output));
}

static void start_run(void *context)
{
    static const struct checker_ops ops = {
        .follow = connect_to_target, .send = send_bytes, .disconnect = disconnect, .done = on_result
    };
    struct agent_registration *e = context;
    const struct catalog_check *c = &e->is.check;
    bool script = span_is(c->type, "script");
    struct check_run *r = mem_zero(&cli_heap, sizeof(*r));
    r->entry = e;
    checker_run_open(&r->run, &e->agent->checker, &ops);
    r->run.check = c;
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
    agent_save_ttl_check_statuses(e->agent);
}

void agent_expire_ttl_check_in(struct agent_registration *e, int64_t ms)
{
    e->expires_ms = loop_wall_ms(e->agent->loop) + ms;
    agent_set_timer(e->agent, &e->timer, ms, on_ttl_expired, e);
}

void agent_schedule_health_check(struct agent_registration *e)
{
    if (e->is.check.target.len)
        agent_set_timer(e->agent, &e->timer, (int64_t)(loop_random() % FIRST_RUN_MS), start_run, e);
    else
        agent_expire_ttl_check_in(e, e->is.check.ttl_ms);
}

void agent_set_status_of_ttl_check(struct agent_registration *e, enum catalog_status status,
                                   struct span output)
{
    set_status(e, status, output);
    agent_schedule_health_check(e);
    agent_save_ttl_check_statuses(e->agent);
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
