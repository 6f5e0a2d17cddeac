/* Runs one active health check: connects to an instance or runs a script, and reports the result.
 * probers.c decides which member runs which check, and records the results. */
#include "node/health/probe_int.h"
#include <stdio.h>
#include "base/check.h"
#include "base/format.h"
#include "base/hash.h"
#include "node/registry/served.h"

enum {
    PROBE_TIMEOUT_MS = 10000,
    PROBE_TIMEOUT_MS_MIN = 100,
    PROBE_PORT_TIMEOUT_MS = 1000, /* timeout of a port probe */
    PROBE_LOOKUP_POLL_MS = 50,
};

static void close_probe(struct probe *p)
{
    struct node *n = p->node;
    struct health_checks *d = n->state.health;
    CHECK(d->n_probes > 0 && (p->prev || d->probes == p));
    CHECK((!p->prev || p->prev->next == p) && (!p->next || p->next->prev == p));
    loop_timer_clear(n->loop, &p->timer);
    loop_timer_clear(n->loop, &p->lookup);
    if (p->prev)
        p->prev->next = p->next;
    else
        d->probes = p->next;
    if (p->next)
        p->next->prev = p->prev;
    d->n_probes--;
    if (map_get(&p->node->state.health->probes_by_check, p->check_hash) == p)
        map_remove(&p->node->state.health->probes_by_check, p->check_hash);
    checker_run_close(&p->run);
    mem_free(&n->alloc, p, sizeof(*p));
}

void probe_cancel_all(struct node *n)
{
    while (n->state.health->probes)
        close_probe(n->state.health->probes);
}

/* ---- results ---- */

/* Encodes what determines a probe's result: the instance's address and port, and the check's
 * definition. Comparing two encodings shows whether a new registration makes a running probe
 * outdated. */
static struct span encode_inputs(const struct catalog_record *r, struct catalog_check check,
                                 struct arena *arena)
{
    struct catalog_record inputs = {
        .address = r->address, .port = r->port, .checks = &check, .n_checks = 1
    };
    struct buf b;
    check.name = check.notes = SPAN_NONE;
    buf_open(&b, arena->alloc);
    catalog_encode_record(&inputs, &b);
    return arena_take(arena, &b);
}

/* If the instance was registered again during the probe, attaches the probe to the new
 * registration. Returns false if the probe is outdated because the check or the address has
 * changed. */
static bool follow_registration(struct probe *p)
{
    const struct catalog *c = registry_get_catalog_if_ready(p->node);
    struct arena *turn = &p->node->turn;
    struct catalog_key_parts place;
    struct catalog_record r;
    CHECK(catalog_parse_key(p->found.key, CATALOG_SERVICES, &place));
    const struct catalog_instance *i = c ? catalog_find_instance_by_key(c, &place) : NULL;
    if (!i || !i->record)
        return false;
    if (catalog_instance_mod_revision(i) == p->found.revision)
        return true;
    CHECK(catalog_decode_record(kv_value(i->record), turn, &r));
    struct span inputs = encode_inputs(&p->record, *p->run.check, turn);
    for (size_t k = 0; k < r.n_checks; k++) {
        if (span_equal(inputs, encode_inputs(&r, r.checks[k], turn))) {
            p->found.at = k;
            p->found.revision = catalog_instance_mod_revision(i);
            return true;
        }
    }
    return false;
}

/* Reports the result and frees the probe. */
static void finish(struct checker_run *run, enum catalog_status status, bool silent,
                   struct span output)
{
    struct probe *p = (struct probe *)run;
    struct node *n = p->node;
    while (run->target.kind == PROBE_SCRIPT && output.len && output.data[output.len - 1] == '\n')
        output.len--;
    n->metrics.probes_failed += status == CATALOG_CRITICAL;
    p->found.status = status;
    p->found.silent = silent && status == CATALOG_CRITICAL;
    p->found.output = checker_label(run, p->found.look ? p->address.host : NULL, output);
    struct catalog_key_parts place;
    if (follow_registration(p) && run->certificate.len && !p->hides_certificate &&
        catalog_parse_key(p->found.key, CATALOG_SERVICES, &place))
        served_note(n, catalog_find_instance_by_key(n->state.health->catalog, &place), p->found.at,
                    run->certificate);
    health_probe_report_result_if_needed(n, &p->found);
    close_probe(p);
}

static void fail(struct probe *p, bool silent, const char *why)
{
    finish(&p->run, CATALOG_CRITICAL, silent, span_text(why));
}

static void on_timeout(void *context)
{
    struct probe *p = context;
    if (p->resolving)
        fail(p, true, "cannot look up the host name of a redirect in time");
    else if (p->run.process)
        fail(p, false, "it ran for too long");
    else
        checker_interrupt(&p->run, true, "no answer in time");
}

/* ---- the connection ---- */

static void dial(struct probe *p)
{
    static char why[TCP_WHY_MAX], tls_why[TLS_WHY_MAX], name[TLS_NAME_MAX];
    struct span host =
        p->run.check->server_name.len ? p->run.check->server_name : p->run.target.host;
    struct dial_options o = { .address = &p->address, .datagram = p->run.target.kind == PROBE_UDP };
    bool refused = false;
    CHECK(!p->dial && !p->run.exchange);
    if (p->run.target.tls) {
        host = host.len ? host : SPAN("localhost");
        o.tls = checker_tls(&p->run, tls_why);
        if (tls_why[0])
            slog(SLOG_WARN,
                 o.tls ? "health checks keep their earlier CA certificates"
                       : "cannot run health checks over TLS",
                 "error=%s", slog_quote(tls_why));
        snprintf(name, sizeof(name), "%.*s", (int)host.len, (const char *)host.data);
        o.name = name;
        if (!o.tls) {
            fail(p, false, "this member cannot use TLS: see its log");
            return;
        }
    }
    p->dial =
        dial_open(&p->node->alloc, p->node->loop, &o, checker_on_event, &p->run, &refused, why);
    if (!p->dial)
        fail(p, !refused, why);
}

/* Connects to the destination of an HTTP redirect. Its address must pass the same restrictions as
 * the check's original target. */
static void dial_redirect(void *context)
{
    struct probe *p = context;
    const char *why = probe_resolve_target(p);
    /* `status_only` forbids quoting the target's responses in the check's output. A redirect's
     * destination comes from such a response, so it is hidden too.
     *
     * If probe_resolve_target succeeded, `status_only` now applies to the destination. If it
     * failed, `status_only` still applies to the host that sent the redirect. */
    struct span to = p->run.options.status_only ? SPAN("another address") : p->run.target.authority;
    if (p->resolving)
        loop_timer_set(p->node->loop, &p->lookup,
                       loop_now_ms(p->node->loop) + PROBE_LOOKUP_POLL_MS);
    else if (why)
        finish(&p->run, CATALOG_CRITICAL, false,
               ARENA_JOIN(&p->run.arena, SPAN("redirect to "), to, SPAN(": "), span_text(why)));
    else
        dial(p);
}

static void follow(struct checker_run *run)
{
    dial_redirect(run);
}

static void send_bytes(struct checker_run *run, struct span bytes)
{
    dial_send(((struct probe *)run)->dial, bytes);
}

static void disconnect(struct checker_run *run)
{
    struct probe *p = (struct probe *)run;
    if (p->dial)
        dial_close(p->dial);
    p->dial = NULL;
}

static const struct checker_ops ops = {
    .follow = follow, .send = send_bytes, .disconnect = disconnect, .done = finish
};

/* ---- starting a probe ---- */

/* An alias check mirrors the status of another instance on the same host. */
static void evaluate_alias(struct probe *p, const struct catalog_instance *i)
{
    const struct catalog_instance *other = catalog_find_instance(i->agent, p->run.target.path);
    if (!other)
        fail(p, false, "this host has registered no instance with this ID");
    else
        finish(&p->run, other->own < CATALOG_CRITICAL ? other->own : CATALOG_CRITICAL, false,
               span_text(catalog_status_text(other->own)));
}

/* Parses the probe's target from a copy of the instance's record, because the stored record may be
 * freed during the probe. */
static bool read_target(struct probe *p, const struct catalog_instance *i)
{
    CHECK(catalog_decode_record(arena_copy(&p->run.arena, kv_value(i->record)), &p->run.arena,
                                &p->record));
    p->run.check = &p->record.checks[p->found.at];
    probe_copy_instance_addresses(p, i);
    p->run.options = checker_options_of(p->run.check);
    if (p->found.look) {
        p->run.target = (struct probe_target){ .kind = PROBE_TCP, .port = i->port };
        return true;
    }
    return !probe_validate_options(&p->run.options) &&
           checker_parse_target(p->run.check, &p->run.arena, &p->run.target);
}

static bool start(struct probe *p, const struct catalog_instance *i)
{
    const char *why = NULL;
    if (!read_target(p, i))
        why = "the check's target is invalid";
    else if (p->run.target.kind == PROBE_SCRIPT)
        why = probe_start_health_check_script(p, i);
    else if (p->run.target.kind != PROBE_ALIAS)
        why = probe_resolve_target(p);
    if (p->resolving) {
        close_probe(p);
        return false;
    }
    p->hides_certificate = p->run.options.status_only;
    p->node->metrics.probes++;
    if (why)
        fail(p, false, why);
    else if (p->run.target.kind == PROBE_ALIAS)
        evaluate_alias(p, i);
    else if (p->run.target.kind != PROBE_SCRIPT)
        dial(p);
    return true;
}

bool probe_begin(struct node *n, const struct catalog_instance *i, size_t check_index, bool look)
{
    struct health_checks *d = n->state.health;
    CHECK(d->n_probes < PROBES_MAX);
    if (node_is_copy(n))
        return false;
    struct catalog_record r;
    catalog_read_instance_record(i, &n->turn, &r);
    CHECK(check_index < r.n_checks);
    uint64_t hash = hash_bytes(r.checks[check_index].id, hash_bytes(kv_key(i->record), 0));
    struct probe *running = look ? NULL : map_get(&d->probes_by_check, hash);
    if (running && follow_registration(running) && running->found.at == check_index)
        return true;
    struct probe *p = mem_zero(&n->alloc, sizeof(*p));
    checker_run_open(&p->run, &d->checker, &ops);
    p->node = n;
    p->found = (struct catalog_probe_report){ .key = arena_copy(&p->run.arena, kv_key(i->record)),
                                              .at = check_index,
                                              .look = look,
                                              .revision = catalog_instance_mod_revision(i) };
    p->next = d->probes;
    if (p->next)
        p->next->prev = p;
    d->probes = p;
    d->n_probes++;
    p->check_hash = hash;
    if (!look)
        map_set(&d->probes_by_check, hash, p);
    int64_t timeout = look                               ? PROBE_PORT_TIMEOUT_MS
                      : r.checks[check_index].timeout_ms ? r.checks[check_index].timeout_ms
                                                         : PROBE_TIMEOUT_MS;
    p->timer = (struct loop_timer){ .callback = on_timeout, .context = p };
    p->lookup = (struct loop_timer){ .callback = dial_redirect, .context = p };
    loop_timer_set(n->loop, &p->timer,
                   loop_now_ms(n->loop) +
                       (timeout < PROBE_TIMEOUT_MS_MIN ? PROBE_TIMEOUT_MS_MIN : timeout));
    return start(p, i);
}
