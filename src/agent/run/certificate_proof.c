/* Makes the program load a new certificate, and checks with a TLS handshake that it has.
 *
 * Until it has, the program is reported as needing a restart. That holds a rollout, but does not
 * roll it back, because the configs are not at fault. */
#include <time.h>
#include "agent/run/certificate.h"
#include "base/backoff.h"
#include "base/check.h"
#include "cli/message.h"
#include "cli/output.h"
#include "io/x509/ca.h"

enum {
    READING_MS = 1000, /* after a start or reload, in which the files are not replaced */
    PROBE_MS = 200,
    PROBE_TIMEOUT_MS = 5000,
    GRACE_MS = 5000,    /* in which the old certificate may still be served */
    SILENCE_MS = 30000, /* in which there may be no handshake at all */
    REMIND_MAX_MS = 300000,
    REPORT_CHECKS = 30, /* the lifetime of a report, in gaps between checks */
};

static int64_t now_ms(void)
{
    return loop_clock_us() / 1000;
}

/* Short-lived certificates have no time to lose. */
static int64_t grace_ms(const struct certificate *c)
{
    return 2 * certificate_check_gap_ms(c) < GRACE_MS ? 2 * certificate_check_gap_ms(c) : GRACE_MS;
}

/* ---- notifying ---- */

bool certificate_program_is_busy(const struct certificate *c)
{
    const struct running *r = c->r;
    return r->reload || r->stopping || now_ms() < r->notified_ms + READING_MS ||
           now_ms() < r->started_ms + READING_MS;
}

static void notify(struct certificate *c)
{
    c->remind_ms = 0;
    running_refresh(c->r, true);
}

/* A restart is not repeated: it cuts connections, and the program has read its files anew. */
static void remind_later(struct certificate *c)
{
    const struct running *r = c->r;
    if (c->remind_ms || (r->change.action != ACTION_SIGNAL && r->change.action != ACTION_EXEC))
        return;
    c->remind_gap_ms = backoff_next_delay_ms(c->remind_gap_ms, grace_ms(c), REMIND_MAX_MS);
    c->remind_ms = now_ms() + c->remind_gap_ms;
}

void certificate_remind_if_due(struct certificate *c)
{
    if (c->remind_ms && now_ms() >= c->remind_ms && !certificate_program_is_busy(c))
        notify(c);
}

void certificate_on_reload_ended(struct certificate *c, int status)
{
    if (status) {
        cli_error(EXIT_DONE,
                  "run: the --on-change command has ended with status %d for certificate %s; "
                  "retrying",
                  status, c->serial);
        remind_later(c);
    }
    if (!c->port) {
        c->proof = status ? PROOF_OVERDUE : PROOF_GIVEN;
        snprintf(c->problem, sizeof(c->problem),
                 "its reload for certificate %s has failed; repair the reload, or restart it",
                 c->serial);
        running_report(c->r);
    }
}

/* ---- judging ---- */

static void await(struct certificate *c, enum certificate_proof proof)
{
    c->proof = proof;
    c->awaited_ms = now_ms();
    snprintf(c->problem, sizeof(c->problem),
             "it does not serve certificate %s yet, and is awaiting a reload or restart",
             c->serial);
    if (!c->dial)
        loop_timer_set(c->r->loop, &c->probe, now_ms() + PROBE_MS / 4);
}

void certificate_on_written(struct certificate *c)
{
    c->remind_gap_ms = 0;
    c->awaited_ms = now_ms();
    if (c->port && c->proof != PROOF_OVERDUE) {
        await(c, PROOF_AWAITED);
        running_report(c->r);
    }
    notify(c);
}

void certificate_on_start(struct certificate *c)
{
    if (c && c->port) {
        c->is_reported = false;
        await(c, PROOF_STARTING);
    }
}

bool certificate_is_settled(const struct certificate *c, const char **problem)
{
    *problem = c && (c->proof == PROOF_AWAITED || c->proof == PROOF_OVERDUE) ? c->problem : NULL;
    if (c && c->unrenewed[0]) {
        *problem = c->unrenewed;
        return true;
    }
    /* A renewal that is on time must not put a rollout on hold, so it reports nothing meanwhile. */
    return !c || (c->proof != PROOF_STARTING && !(c->proof == PROOF_AWAITED && c->r->now.staged));
}

static void set_overdue(struct certificate *c, const char *problem)
{
    if (c->proof == PROOF_OVERDUE && strcmp(c->problem, problem) == 0)
        return;
    c->proof = PROOF_OVERDUE;
    snprintf(c->problem, sizeof(c->problem), "%s", problem);
    cli_error(EXIT_DONE, "run: %s", problem);
    running_report(c->r);
}

/* The report of a service's instance ends with it. Any other is repeated. */
static void report_sighting(struct certificate *c, struct span pem, struct arena *arena)
{
    const char *id = service_registration_id(c->r->served, arena);
    int64_t ttl_ms = REPORT_CHECKS * certificate_check_gap_ms(c);
    struct jsonw w;
    if (now_ms() < c->report_ms || (c->r->served && !id))
        return;
    c->report_ms = now_ms() + (id ? 0 : ttl_ms / 3);
    c->is_reported = true;
    buf_reset(&c->sighting);
    jsonw_open(&w, &c->sighting);
    jsonw_object(&w);
    jsonw_put_text(&w, "certificate", pem);
    if (id)
        jsonw_put_string(&w, "instance_id", id);
    else
        jsonw_put_number(&w, "ttl_s", ttl_ms / 1000);
    jsonw_object_end(&w);
    certificate_wake(c);
}

static void on_seen(struct certificate *c, const struct x509_facts *seen)
{
    char problem[PROBLEM_TEXT], date[32] = "";
    time_t until = (time_t)seen->until_s;
    struct tm parts;
    if (!span_is(seen->serial, c->seen))
        c->report_ms = 0;
    snprintf(c->seen, sizeof(c->seen), "%.*s", SPAN_ARG(seen->serial));
    if (span_is(seen->serial, c->serial) && c->proof != PROOF_GIVEN) {
        c->proof = PROOF_GIVEN;
        c->remind_ms = 0;
        cli_error(EXIT_DONE, "run: the program serves certificate %s", c->serial);
        running_report(c->r);
    } else if (span_is(seen->serial, c->serial)) {
        return;
    } else if (c->proof == PROOF_GIVEN) {
        await(c, PROOF_AWAITED);
        running_report(c->r);
    } else if (now_ms() - c->awaited_ms >= grace_ms(c)) {
        if (gmtime_r(&until, &parts))
            strftime(date, sizeof(date), "%FT%TZ", &parts);
        snprintf(problem, sizeof(problem),
                 "the program still serves certificate %s, which expires %s, instead of %s; repair "
                 "its reload, or restart it",
                 c->seen, date, c->serial);
        set_overdue(c, problem);
        remind_later(c);
    }
}

/* ---- the handshake ---- */

/* `why` is the reason if there was no handshake. That does not undo a proof: it is the health
 * check's concern. */
static void end_probe(struct certificate *c, const struct tls *tls, const char *why)
{
    char problem[PROBLEM_TEXT];
    struct arena arena;
    struct buf pem;
    struct x509_facts seen;
    arena_open(&arena, &cli_heap);
    buf_open(&pem, &cli_heap);
    if (tls && tls_ready(tls))
        tls_append_server_certificate(tls, &pem);
    if (c->dial)
        dial_close(c->dial);
    c->dial = NULL;
    if (pem.len && x509_read_facts(buf_all(&pem), &arena, &seen)) {
        on_seen(c, &seen);
        report_sighting(c, buf_all(&pem), &arena);
    } else if (c->proof < PROOF_OVERDUE && now_ms() - c->awaited_ms >= SILENCE_MS) {
        snprintf(problem, sizeof(problem),
                 "no TLS handshake on port %d shows certificate %s (%.150s); check "
                 "--certificate-port, or restart the program",
                 (int)c->port, c->serial, why ? why : "it has no certificate");
        set_overdue(c, problem);
    }
    buf_close(&pem);
    arena_close(&arena);
    bool is_watched = c->proof == PROOF_OVERDUE || !c->is_reported;
    int64_t gap_ms = is_watched ? grace_ms(c) / 2 : certificate_check_gap_ms(c);
    loop_timer_set(c->r->loop, &c->probe,
                   now_ms() + (c->proof < PROOF_OVERDUE ? PROBE_MS : gap_ms));
}

static void on_dial(void *context, const struct dial_event *event)
{
    struct certificate *c = context;
    c->is_ipv6 ^= event->state >= DIAL_REFUSED && !event->reached;
    end_probe(c, event->tls, event->why);
}

static void on_probe(void *context)
{
    struct certificate *c = context;
    struct tcp_address address;
    struct dial_options options = { .address = &address, .tls = c->tls, .name = c->server_name };
    char why[TCP_WHY_MAX] = "it does not answer";
    bool refused;
    snprintf(address.host, sizeof(address.host), "%s", c->is_ipv6 ? "::1" : "127.0.0.1");
    snprintf(address.port, sizeof(address.port), "%d", (int)c->port);
    if (c->dial) {
        end_probe(c, NULL, why);
    } else if ((c->dial = dial_open(&cli_heap, c->r->loop, &options, on_dial, c, &refused, why))) {
        loop_timer_set(c->r->loop, &c->probe, now_ms() + PROBE_TIMEOUT_MS);
    } else {
        c->is_ipv6 = !c->is_ipv6;
        end_probe(c, NULL, why);
    }
}

void certificate_proof_open(struct certificate *c)
{
    struct tls_options options = { .client = true, .skip_verify = true, .any_protocol = true };
    char why[TLS_WHY_MAX];
    c->probe = (struct loop_timer){ .callback = on_probe, .context = c };
    c->proof = PROOF_GIVEN;
    if (c->port)
        CHECK(tls_context_open(&options, &c->tls, why) == ERR_OK);
    else if (!option_given(c->r->o, "certificate-port"))
        cli_error(EXIT_DONE, "run: without --certificate-port, nothing checks that the program "
                             "loads a renewed certificate");
}

void certificate_proof_close(struct certificate *c)
{
    loop_timer_clear(c->r->loop, &c->probe);
    if (c->dial)
        dial_close(c->dial);
    if (c->tls)
        tls_context_close(c->tls);
}
