/* `confman run --certificate`: keeps a certificate fresh.
 *
 * Each certificate has a new key. It is renewed at 45 to 55% of its lifetime, and when the CA's CRL
 * lists it or the trust bundle has changed. One that an earlier run wrote for the same options is
 * kept. While the program runs, requests are made on a thread, so that they delay no signal. */
#include "agent/run/certificate.h"
#include <stdlib.h>
#include <unistd.h>
#include "base/backoff.h"
#include "base/format.h"
#include "base/text.h"
#include "base/time.h"
#include "cli/door.h"
#include "cli/message.h"
#include "cli/output.h"
#include "io/x509/ca.h"
#include "libconfman/confman.h"

enum { TICK_MS = 1000, BUSY_MS = 100, CHECK_MAX_MS = 30000, RETRY_MAX_MS = 300000 };

/* The requests of one turn. The thread reads the certificate's state, which stays as it is. */
struct visit {
    struct job job;
    struct certificate *c;
    struct alloc heap;
    struct arena arena;
    bool checks, renews, is_revoked, is_done;
    int64_t begun_ms;
    struct span sighting, key, issued;
    struct confman_error error, report_error;
};

int64_t certificate_check_gap_ms(const struct certificate *c)
{
    int64_t ms = (c->until_ms - c->issued_ms) / 20;
    return ms < TICK_MS ? TICK_MS : ms < CHECK_MAX_MS ? ms : CHECK_MAX_MS;
}

/* ---- requests ---- */

/* Returns the response, which is empty after an error. */
static struct span ask(struct visit *v, const char *method, const char *path, struct span body,
                       struct confman_error *e)
{
    const char *environment = option_text(v->c->r->o, "environment");
    struct confman_answer *answer;
    struct buf b;
    buf_open(&b, &v->heap);
    buf_text(&b, path);
    path_query(&b, "environment", body.len ? environment : NULL);
    e->code = confman_request(v->c->r->client, method, arena_take_text(&v->arena, &b),
                              (const char *)body.data, body.len, true, &answer, e);
    struct span text = answer ? span_of(answer->body, answer->body_size) : SPAN_NONE;
    text = arena_copy(&v->arena, text);
    confman_answer_free(answer);
    return text;
}

static bool is_outdated(struct visit *v)
{
    const struct certificate *c = v->c;
    struct confman_error e = { .http = 0 };
    struct buf b;
    buf_open(&b, &v->heap);
    path_add(&b, c->ca, "");
    const char *ca = arena_take_text(&v->arena, &b); /* Vault's mounts can have slashes. */
    struct span trust =
        ask(v, "GET", arena_format(&v->arena, "/v1/pki/%s/trust", ca), SPAN_NONE, &e);
    if (!trust.len)
        return e.code == CONFMAN_NOT_FOUND;
    struct span crls = ask(v, "GET", arena_format(&v->arena, "/v1/pki/%s/crl", ca), SPAN_NONE, &e);
    v->is_revoked = x509_crls_list(crls, span_text(c->serial), &v->arena);
    return v->is_revoked || !span_equal(trust, buf_all(&c->trust));
}

static void run_visit(struct job *job)
{
    struct visit *v = (struct visit *)job;
    struct span body;
    if (v->sighting.len)
        ask(v, "PUT", "/v1/certificates/served", v->sighting, &v->report_error);
    if (v->checks && is_outdated(v))
        v->renews = true;
    if (!v->renews)
        return;
    const char *why = certificate_order_write(&v->c->order, &v->arena, &v->key, &body);
    if (why)
        snprintf(v->error.text, sizeof(v->error.text), "%s", why);
    else
        v->issued = ask(v, "POST", "/v1/certificates", body, &v->error);
}

static void on_visit_done(struct job *job)
{
    struct visit *v = (struct visit *)job;
    v->is_done = true;
    certificate_wake(v->c);
}

static struct visit *open_visit(struct certificate *c)
{
    struct visit *v = c->visit = mem_zero(&cli_heap, sizeof(*v));
    int64_t now_ms = loop_wall_now_ms();
    *v = (struct visit){ .job = { .run = run_visit, .done = on_visit_done },
                         .c = c,
                         .begun_ms = now_ms,
                         .renews = now_ms >= c->renew_ms,
                         .checks = c->serial[0] && now_ms >= c->check_ms && !c->retry_gap_ms };
    alloc_heap(&v->heap);
    v->heap.wipes = true;
    arena_open(&v->arena, &v->heap);
    v->sighting = arena_copy(&v->arena, buf_all(&c->sighting));
    buf_reset(&c->sighting);
    if (now_ms >= c->check_ms)
        c->check_ms = now_ms + certificate_check_gap_ms(c);
    return v;
}

static void close_visit(struct certificate *c)
{
    arena_close(&c->visit->arena);
    mem_free(&cli_heap, c->visit, sizeof(*c->visit));
    c->visit = NULL;
}

/* ---- the files ---- */

static struct span read_file(const struct certificate *c, const char *name, struct arena *arena)
{
    struct buf b;
    buf_open(&b, arena->alloc);
    bool muted = cli_mute_errors(true);
    if (door_file(arena_format(arena, "%s/%s", c->dir.path, name), &b) != EXIT_DONE)
        buf_reset(&b);
    cli_mute_errors(muted);
    return arena_take(arena, &b);
}

/* After the clock was set back, the certificate's age is unknown, so it is renewed. */
static void follow_clock(struct certificate *c)
{
    int64_t now_ms = loop_wall_now_ms();
    if (now_ms >= c->issued_ms - certificate_check_gap_ms(c))
        return;
    c->until_ms -= c->issued_ms - now_ms;
    c->issued_ms = c->renew_ms = c->check_ms = now_ms;
}

/* Takes up the certificate in the files, if it is whole and was issued for these options. */
static void load(struct certificate *c, struct arena *arena)
{
    struct span note = read_file(c, ".current/order", arena);
    struct span issued = span_cut(&note, '\n'), signed_at = span_cut(&note, '\n');
    struct span ca = span_cut(&note, '\n');
    struct span chain = read_file(c, "cert.pem", arena), trust = read_file(c, "trust.pem", arena);
    struct x509_signer *pair = x509_signer_open(chain, read_file(c, "key.pem", arena));
    struct x509_facts facts;
    int64_t signed_ms;
    if (pair && span_is(note, c->asked) && x509_read_facts(chain, arena, &facts) &&
        rfc3339_parse(signed_at, &signed_ms) &&
        options_number(arena_text(arena, issued), &c->issued_ms) && c->issued_ms > 0) {
        snprintf(c->serial, sizeof(c->serial), "%.*s", SPAN_ARG(facts.serial));
        snprintf(c->ca, sizeof(c->ca), "%.*s", SPAN_ARG(ca));
        buf_reset(&c->trust);
        buf_span(&c->trust, trust);
        c->until_ms = c->issued_ms + facts.until_s * 1000 - signed_ms;
        /* The serial number is random, so each run finds the same time. */
        int64_t percent = 45 + (int64_t)(strtoull(c->serial + facts.serial.len / 2, NULL, 16) % 11);
        c->renew_ms = c->issued_ms + (c->until_ms - c->issued_ms) / 100 * percent;
        c->is_revoked = false;
        c->unrenewed[0] = 0;
        c->retry_gap_ms = 0;
    }
    x509_signer_close(pair);
}

/* Writes the certificate that the visit has brought, or plans the next attempt. */
static int take_renewal(struct certificate *c)
{
    struct visit *v = c->visit;
    int64_t now_ms = loop_wall_now_ms(), left_s = (c->until_ms - now_ms) / 1000;
    char why[JSONR_WHY_MAX];
    json_t *issued = NULL;
    int status = v->error.code == CONFMAN_UNAVAILABLE ? EXIT_UNREACHABLE : EXIT_REFUSED;
    c->is_revoked |= v->is_revoked;
    if (v->issued.len && jsonr_read(v->issued, &issued, why) == ERR_OK)
        status = certificate_dir_write(&c->dir, v->key, issued,
                                       arena_format(&v->arena, "%lld\n%s\n%s\n%s",
                                                    (long long)v->begun_ms,
                                                    jsonr_get_string(issued, "issued_at"),
                                                    jsonr_get_string(issued, "ca"), c->asked),
                                       &v->arena);
    /* A certificate that cannot be written counts against the project's limit, so go slowly. */
    int64_t most_ms = issued ? RETRY_MAX_MS : certificate_check_gap_ms(c);
    c->retry_gap_ms = backoff_next_delay_ms(c->retry_gap_ms, TICK_MS, most_ms);
    c->renew_ms = now_ms + c->retry_gap_ms - (int64_t)(loop_random() % TICK_MS) / 2;
    if (status == EXIT_DONE) {
        load(c, &v->arena);
        cli_error(EXIT_DONE, "run: certificate %s expires %s", c->serial,
                  jsonr_get_string(issued, "expires"));
    } else {
        const char *cause = issued ? "it cannot be written" : v->error.text;
        if (c->is_revoked || c->until_ms - now_ms <= (c->until_ms - c->issued_ms) / 3)
            snprintf(c->unrenewed, sizeof(c->unrenewed),
                     "its certificate %s, and a restart would not renew it: %.300s",
                     c->is_revoked           ? "is revoked"
                     : now_ms >= c->until_ms ? "has expired"
                                             : "expires soon",
                     cause);
        cli_error(status, "run: no new certificate%s: %s",
                  !c->serial[0]   ? ""
                  : c->is_revoked ? ", and the current one is revoked"
                  : left_s <= 0   ? ", and the current one has expired"
                                : arena_format(&v->arena, ", and the current one expires in %lld s",
                                               (long long)left_s),
                  cause);
    }
    json_decref(issued);
    return status;
}

static void finish_visit(struct certificate *c)
{
    const struct confman_error *e = &c->visit->report_error;
    bool was_unrenewed = c->unrenewed[0];
    if (e->code != CONFMAN_OK)
        c->report_ms = 0;
    if (e->code == CONFMAN_INVALID || e->code == CONFMAN_DENIED)
        cli_error(EXIT_DONE, "run: the served certificate is not reported: %s", e->text);
    if (c->visit->renews && take_renewal(c) == EXIT_DONE)
        certificate_on_written(c);
    if (was_unrenewed || c->unrenewed[0])
        running_report(c->r);
    close_visit(c);
}

static void on_tick(void *context)
{
    struct certificate *c = context;
    struct visit *v = c->visit;
    int64_t now_ms = loop_wall_now_ms();
    bool waits = v && v->is_done && v->issued.len && certificate_program_is_busy(c);
    loop_timer_set(c->r->loop, &c->tick, loop_clock_us() / 1000 + (waits ? BUSY_MS : TICK_MS));
    if (c->r->ending || (v && !v->is_done))
        return;
    if (waits && c->r->reload && c->r->overdue)
        running_defer_change(c->r);
    if (waits)
        return;
    if (v)
        finish_visit(c);
    certificate_remind_if_due(c);
    follow_clock(c);
    if (c->sighting.len || now_ms >= c->renew_ms || now_ms >= c->check_ms)
        thread_submit(c->worker, &open_visit(c)->job);
}

void certificate_wake(struct certificate *c)
{
    loop_timer_set(c->r->loop, &c->tick, loop_clock_us() / 1000);
}

/* ---- from beginning to end ---- */

void run_default_cache_file(struct options *o, struct arena *arena)
{
    const char *dir = option_text_or(o, "certificate-dir", "");
    if (dir[0] && !option_given(o, "cache-file"))
        option_set(o, "cache-file", arena_format(arena, "%s/.configs", dir));
}

int certificate_open(struct running *r, struct arena *arena)
{
    static const char *const variables[][2] = { { "CONFMAN_CERTIFICATE_FILE", "cert.pem" },
                                                { "CONFMAN_CERTIFICATE_KEY_FILE", "key.pem" },
                                                { "CONFMAN_CERTIFICATE_TRUST_FILE", "trust.pem" } };
    const struct options *o = r->o;
    struct span key, body;
    if (!option_given(o, "certificate"))
        return EXIT_DONE;
    struct certificate *c = ARENA_NEW(arena, struct certificate);
    *c = (struct certificate){
        .r = r,
        .order = { option_text(o, "certificate"), option_text(o, "certificate-ca"),
                   option_number_or(o, "certificate-ttl", -1) },
        .dir = { .path = option_text(o, "certificate-dir") },
        .port = option_number_or(o, "certificate-port", option_number(o, "port")),
    };
    c->asked =
        arena_format(arena, "%s %s %s %lld %s", o->project, option_text_or(o, "environment", ""),
                     c->order.ca ? c->order.ca : "", (long long)c->order.ttl_s, c->order.names);
    for (struct span rest = span_text(c->order.names); rest.len && !c->server_name;) {
        const char *name = arena_text(arena, span_cut(&rest, ','));
        if (certificate_name_type(name) == CERT_DNS)
            c->server_name = name[0] == '*' ? arena_format(arena, "confman%s", name + 1) : name;
    }
    const char *why = certificate_order_write(&c->order, arena, &key, &body);
    int status = why ? cli_error(EXIT_USAGE, "run: --certificate: %s", why)
                     : certificate_dir_open(&c->dir, arena);
    if (status != EXIT_DONE)
        return status;
    char *absolute = realpath(c->dir.path, NULL);
    for (size_t i = 0; i < sizeof(variables) / sizeof(*variables); i++)
        setenv(variables[i][0],
               arena_format(arena, "%s/%s", absolute ? absolute : c->dir.path, variables[i][1]), 1);
    free(absolute);
    r->certificate = c;
    return EXIT_DONE;
}

int certificate_prepare(struct certificate *c)
{
    if (!c)
        return EXIT_DONE;
    c->dir.files = c->r->files;
    buf_open(&c->trust, &cli_heap);
    buf_open(&c->sighting, &cli_heap);
    struct visit *v = open_visit(c);
    load(c, &v->arena);
    follow_clock(c);
    bool is_valid = loop_wall_now_ms() < c->until_ms;
    v->checks = is_valid && !c->r->offline;
    v->renews = !is_valid || (v->checks && loop_wall_now_ms() >= c->renew_ms);
    run_visit(&v->job);
    int status = v->renews ? take_renewal(c) : EXIT_DONE;
    /* With --once there is no later attempt, so a refusal must be noticed. */
    if (is_valid && !c->is_revoked && (status == EXIT_UNREACHABLE || !option_flag(c->r->o, "once")))
        status = EXIT_DONE;
    c->check_ms = loop_wall_now_ms() + certificate_check_gap_ms(c);
    close_visit(c);
    return status;
}

void certificate_start(struct certificate *c)
{
    if (!c)
        return;
    c->worker = thread_open(&cli_heap, c->r->loop, "certificate", THREAD_NORMAL);
    c->tick = (struct loop_timer){ .callback = on_tick, .context = c };
    certificate_proof_open(c);
    certificate_wake(c);
}

void certificate_stop(struct certificate *c)
{
    if (!c)
        return;
    thread_close(c->worker);
    if (c->visit)
        close_visit(c);
    if (c->is_reported && !c->r->served && confman_copy_state(c->r->copy) == CONFMAN_LIVE) {
        struct visit *v = open_visit(c);
        ask(v, "PUT", "/v1/certificates/served", SPAN("{\"certificate\":\"\"}"), &v->error);
        close_visit(c);
    }
    loop_timer_clear(c->r->loop, &c->tick);
    certificate_proof_close(c);
}

void certificate_close(struct certificate *c)
{
    if (c && c->dir.files) {
        buf_close(&c->trust);
        buf_close(&c->sighting);
    }
}
