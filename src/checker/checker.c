/* Runs one health check over the network or as a script. */
#include "checker/checker.h"
#include "base/check.h"
#include "base/format.h"
#include "base/redact.h"
#include "io/process/process.h"

enum {
    REDIRECTS_MAX = 9, /* the same limit as in Go's HTTP client */
    /* Maximum consecutive reads of a script's output, so that a script that prints without end
     * cannot block the event loop. */
    SCRIPT_READS_MAX = 32,
};

struct probe_options checker_options_of(const struct catalog_check *c)
{
    return (struct probe_options){ .method = c->method,
                                   .body = c->body,
                                   .headers = c->headers,
                                   .n_headers = c->n_headers,
                                   .output_max = c->output_max };
}

bool checker_parse_target(const struct catalog_check *c, struct arena *arena,
                          struct probe_target *target)
{
    enum probe_kind kind;
    return probe_parse_kind(c->type, &kind) &&
           probe_parse_target(kind, tcp_resolve_port(c->target, c->type, arena), c->tls, target);
}

struct span checker_label(struct checker_run *r, const char *subject, struct span output)
{
    static const char *const names[PROBE_KINDS] = { "HTTP ", "TCP connect ", "UDP ",
                                                    "gRPC ", "HTTP/2 ping ", "script ",
                                                    "alias " };
    struct buf b;
    buf_open(&b, r->checker->alloc);
    buf_text(&b, names[r->target.kind]);
    if (r->target.kind == PROBE_HTTP) {
        buf_span(&b, r->check->method.len ? r->check->method : SPAN("GET"));
        buf_text(&b, " ");
    }
    buf_text(&b, subject
                     ? subject
                     : redact_url_if_sensitive(catalog_get_health_check_url(r->check), &r->arena));
    buf_text(&b, ": ");
    buf_span(&b, output);
    return arena_take(&r->arena, &b);
}

/* ---- certificates ---- */

struct tls_context *checker_tls(struct checker_run *r, char why[TLS_WHY_MAX])
{
    struct tls_options o = { .client = true,
                             .ca_file = r->checker->ca_file,
                             .any_protocol =
                                 r->target.kind == PROBE_HTTP || r->target.kind == PROBE_TCP,
                             .skip_verify = r->check->skip_verify };
    struct tls_context **c = &r->checker->tls[o.any_protocol][o.skip_verify];
    struct tls_context *fresh;
    bool again;
    enum err e = *c ? tls_context_refresh(*c, &again, why) : tls_context_open(&o, &fresh, why);
    if (e != ERR_OK)
        return *c;
    why[0] = 0;
    if (!*c)
        *c = fresh;
    return *c;
}

void checker_close(struct checker *c)
{
    for (int i = 0; i < 4; i++)
        if (c->tls[i / 2][i % 2])
            tls_context_close(c->tls[i / 2][i % 2]);
}

/* ---- the network exchange ---- */

static void disconnect(struct checker_run *r)
{
    if (r->exchange)
        probe_exchange_close(r->exchange);
    r->exchange = NULL;
    r->ops->disconnect(r);
}

static void fail(struct checker_run *r, bool silent, const char *why)
{
    r->ops->done(r, CATALOG_CRITICAL, silent, span_text(why));
}

static void evaluate(struct checker_run *r)
{
    static const enum catalog_status statuses[] = { CATALOG_PASSING, CATALOG_WARNING,
                                                    CATALOG_CRITICAL };
    struct probe_redirect redirect;
    struct buf output;
    buf_open(&output, r->checker->alloc);
    enum probe_verdict verdict = probe_exchange_get_result(r->exchange, &output, &redirect);
    struct span text = arena_take(&r->arena, &output);
    if (!redirect.location.len || !catalog_http_check_follows_redirects(r->check)) {
        r->ops->done(r, statuses[verdict], false, text);
    } else if (r->redirects++ == REDIRECTS_MAX) {
        fail(r, false, "stopped after 10 redirects");
    } else if (!probe_follow_redirect(&redirect, &r->arena, &r->target, &r->options)) {
        fail(r, false, "the location of the redirect is not an HTTP URL");
    } else {
        disconnect(r);
        r->ops->follow(r);
    }
}

void checker_interrupt(struct checker_run *r, bool silent, const char *why)
{
    if (r->exchange && probe_exchange_accept_partial_response(r->exchange))
        evaluate(r);
    else
        fail(r, silent, why);
}

static void note_certificate(struct checker_run *r, const struct tls *tls)
{
    struct buf pem;
    if (!tls || r->redirects || r->certificate.len)
        return;
    buf_open(&pem, r->checker->alloc);
    tls_append_server_certificate(tls, &pem);
    r->certificate = arena_take(&r->arena, &pem);
}

void checker_on_event(void *run, const struct dial_event *event)
{
    struct checker_run *r = run;
    bool ended = event->state == DIAL_ENDED;
    struct buf out;
    note_certificate(r, event->tls);
    if (event->state == DIAL_REFUSED || event->state == DIAL_FAILED) {
        checker_interrupt(r, event->state == DIAL_FAILED && !event->reached, event->why);
        return;
    }
    if (ended && !r->exchange) { /* TLS can end together with its handshake. */
        fail(r, true, "the target closed the connection");
        return;
    }
    buf_open(&out, r->checker->alloc);
    if (event->state == DIAL_OPEN) {
        r->exchange = probe_exchange_open(r->checker->alloc, &r->target, &r->options, &out);
        r->ops->send(r, buf_all(&out));
        buf_reset(&out);
    }
    bool has_response = event->in.len || event->state != DIAL_OPEN || r->target.kind == PROBE_TCP;
    bool decided =
        has_response && r->exchange && probe_exchange_receive(r->exchange, event->in, ended, &out);
    if (out.len && !ended)
        r->ops->send(r, buf_all(&out));
    buf_close(&out);
    if (decided)
        evaluate(r);
}

/* ---- scripts ---- */

static void unwatch_output(struct checker_run *r)
{
    if (r->output_watched)
        loop_unwatch(r->checker->loop, r->output_fd);
    r->output_watched = false;
}

static void close_script(struct checker_run *r)
{
    unwatch_output(r);
    loop_unwatch(r->checker->loop, r->ended_fd);
    tcp_close(r->output_fd);
    tcp_close(r->ended_fd);
}

static void read_output(struct checker_run *r)
{
    uint8_t bytes[4096];
    long got = 1;
    for (int i = 0; i < SCRIPT_READS_MAX && got > 0; i++) {
        got = process_script_read_output(r->output_fd, bytes, sizeof(bytes));
        if (got > 0)
            probe_append_script_output(&r->output, span_of(bytes, (size_t)got),
                                       r->check->output_max);
    }
    /* A pipe without writers would always be readable. */
    if (got == 0)
        unwatch_output(r);
}

static void on_output(void *context, int fd, int events)
{
    (void)fd, (void)events;
    read_output(context);
}

static void on_ended(void *context, int fd, int events)
{
    struct checker_run *r = context;
    (void)fd, (void)events;
    read_output(r);
    close_script(r);
    int status = process_script_kill_and_wait(r->process); /* also kills the script's children */
    r->process = 0;
    r->ops->done(r,
                 status == 0   ? CATALOG_PASSING
                 : status == 1 ? CATALOG_WARNING
                               : CATALOG_CRITICAL,
                 false, buf_all(&r->output));
}

enum err checker_start_script(struct checker_run *r, const char *const argv[],
                              char *const environment[], char *why)
{
    int process;
    CHECK(!r->process);
    enum err e =
        process_script_start(argv, environment, &process, &r->output_fd, &r->ended_fd, why);
    if (e != ERR_OK)
        return e;
    r->process = process;
    r->output_watched = true;
    loop_watch_patient(r->checker->loop, r->output_fd, LOOP_READ, on_output, r);
    loop_watch_patient(r->checker->loop, r->ended_fd, LOOP_READ, on_ended, r);
    return ERR_OK;
}

/* ---- a run ---- */

void checker_run_open(struct checker_run *r, struct checker *c, const struct checker_ops *ops)
{
    *r = (struct checker_run){ .checker = c, .ops = ops };
    arena_open_small(&r->arena, c->alloc);
    buf_open(&r->output, c->alloc);
}

void checker_run_close(struct checker_run *r)
{
    disconnect(r);
    if (r->process) {
        close_script(r);
        process_script_kill_nowait(r->process);
    }
    buf_close(&r->output);
    arena_close(&r->arena);
}
