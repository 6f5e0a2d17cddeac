/* Runs one active health check: connects to an instance or runs a script, and reports the result.
 * probers.c decides which member runs which check, and records the results. */
#include "node/health/probe_int.h"
#include <stdio.h>
#include "base/check.h"
#include "base/format.h"
#include "base/hash.h"
#include "base/redact.h"

enum {
    PROBE_TIMEOUT_MS = 10000,
    PROBE_TIMEOUT_MS_MIN = 100,
    PROBE_PORT_TIMEOUT_MS = 1000, /* timeout of a port probe */
    PROBE_REDIRECTS_MAX = 9,      /* the same limit as in Go's HTTP client */
    PROBE_LOOKUP_POLL_MS = 50,
};

static void disconnect(struct probe *p)
{
    if (p->talk)
        probe_exchange_close(p->talk);
    if (p->dial)
        dial_close(p->dial);
    p->talk = NULL;
    p->dial = NULL;
}

static void close_probe(struct probe *p)
{
    struct node *n = p->node;
    struct health_checks *d = n->state.health;
    CHECK(d->n_probes > 0 && (p->prev || d->probes == p));
    CHECK((!p->prev || p->prev->next == p) && (!p->next || p->next->prev == p));
    disconnect(p);
    if (p->script)
        probe_kill_script(p);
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
    arena_close(&p->arena);
    mem_free(&n->alloc, p, sizeof(*p));
}

void probe_cancel_all(struct node *n)
{
    while (n->state.health->probes)
        close_probe(n->state.health->probes);
}

/* ---- certificates ---- */

static struct tls_context *tls_of(struct probe *p)
{
    struct node *n = p->node;
    bool any = p->target.kind == PROBE_HTTP || p->target.kind == PROBE_TCP;
    struct tls_context **c = &n->state.health->probe_tls[any][p->check->skip_verify];
    struct tls_options o = { .client = true,
                             .ca_file = n->params.probe_ca_file,
                             .any_protocol = any,
                             .skip_verify = p->check->skip_verify };
    char why[TLS_WHY_MAX];
    bool again;
    if (*c && tls_context_refresh(*c, &again, why) == ERR_OK)
        return *c;
    if (!*c && tls_context_open(&o, c, why) != ERR_OK) {
        slog(SLOG_WARN, "cannot run health checks over TLS", "error=%s", slog_quote(why));
        *c = NULL;
    }
    return *c;
}

void probe_free_tls_contexts(struct node *n)
{
    for (int i = 0; i < 4; i++)
        if (n->state.health->probe_tls[i / 2][i % 2])
            tls_context_close(n->state.health->probe_tls[i / 2][i % 2]);
}

/* ---- results ---- */

static void write_output_prefix(struct probe *p, struct buf *out)
{
    static const char *const fronts[PROBE_KINDS] = { "HTTP ", "TCP connect ", "UDP ",
                                                     "gRPC ", "HTTP/2 ping ", "script ",
                                                     "alias " };
    buf_text(out, fronts[p->target.kind]);
    if (p->target.kind == PROBE_HTTP) {
        buf_span(out, p->check->method.len ? p->check->method : SPAN("GET"));
        buf_text(out, " ");
    }
    buf_text(out, p->found.look
                      ? p->address.host
                      : redact_url_if_sensitive(catalog_get_health_check_url(p->check), &p->arena));
    buf_text(out, ": ");
}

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
    struct span inputs = encode_inputs(&p->record, *p->check, turn);
    for (size_t k = 0; k < r.n_checks; k++) {
        if (span_equal(inputs, encode_inputs(&r, r.checks[k], turn))) {
            p->found.at = k;
            p->found.revision = catalog_instance_mod_revision(i);
            return true;
        }
    }
    return false;
}

void probe_finish(struct probe *p, enum catalog_status status, bool silent, struct span output)
{
    struct node *n = p->node;
    struct buf b;
    buf_open(&b, &n->alloc);
    write_output_prefix(p, &b);
    buf_span(&b, output);
    n->metrics.probes_failed += status == CATALOG_CRITICAL;
    p->found.status = status;
    p->found.silent = silent && status == CATALOG_CRITICAL;
    p->found.output = buf_all(&b);
    (void)follow_registration(p);
    health_probe_report_result_if_needed(n, &p->found);
    buf_close(&b);
    close_probe(p);
}

static void fail(struct probe *p, bool silent, const char *why)
{
    probe_finish(p, CATALOG_CRITICAL, silent, span_text(why));
}

static void evaluate_response(struct probe *p);

static void interrupt(struct probe *p, bool silent, const char *why)
{
    if (p->talk && probe_exchange_accept_partial_response(p->talk))
        evaluate_response(p);
    else
        fail(p, silent, why);
}

static void on_timeout(void *context)
{
    struct probe *p = context;
    if (p->resolving)
        fail(p, true, "cannot look up the host name of a redirect in time");
    else
        interrupt(p, !p->script, p->script ? "it ran for too long" : "no answer in time");
}

/* ---- the network exchange ---- */

static void on_dial_event(void *context, const struct dial_event *event);

static void dial(struct probe *p)
{
    static char why[TCP_WHY_MAX], name[TLS_NAME_MAX];
    struct span host = p->check->server_name.len ? p->check->server_name : p->target.host;
    struct dial_options o = { .address = &p->address, .datagram = p->target.kind == PROBE_UDP };
    bool refused = false;
    CHECK(!p->dial && !p->talk);
    if (p->target.tls) {
        host = host.len ? host : SPAN("localhost");
        o.tls = tls_of(p);
        snprintf(name, sizeof(name), "%.*s", (int)host.len, (const char *)host.data);
        o.name = name;
        if (!o.tls) {
            fail(p, false, "this member cannot use TLS: see its log");
            return;
        }
    }
    p->dial = dial_open(&p->node->alloc, p->node->loop, &o, on_dial_event, p, &refused, why);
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
    struct span to = p->words.status_only ? SPAN("another address") : p->target.authority;
    if (p->resolving)
        loop_timer_set(p->node->loop, &p->lookup,
                       loop_now_ms(p->node->loop) + PROBE_LOOKUP_POLL_MS);
    else if (why)
        probe_finish(p, CATALOG_CRITICAL, false,
                     ARENA_JOIN(&p->arena, SPAN("redirect to "), to, SPAN(": "), span_text(why)));
    else
        dial(p);
}

static void evaluate_response(struct probe *p)
{
    static const enum catalog_status statuses[] = { CATALOG_PASSING, CATALOG_WARNING,
                                                    CATALOG_CRITICAL };
    struct probe_redirect redirect;
    struct buf output;
    buf_open(&output, &p->node->alloc);
    enum probe_verdict v = probe_exchange_get_result(p->talk, &output, &redirect);
    struct span text = arena_take(&p->arena, &output);
    if (!redirect.location.len || !catalog_http_check_follows_redirects(p->check)) {
        probe_finish(p, statuses[v], false, text);
    } else if (p->moves++ == PROBE_REDIRECTS_MAX) {
        fail(p, false, "stopped after 10 redirects");
    } else if (!probe_follow_redirect(&redirect, &p->arena, &p->target, &p->words)) {
        fail(p, false, "the location of the redirect is not an HTTP URL");
    } else {
        disconnect(p);
        dial_redirect(p);
    }
}

static void on_dial_event(void *context, const struct dial_event *event)
{
    struct probe *p = context;
    struct buf out;
    if (event->state == DIAL_REFUSED || event->state == DIAL_FAILED) {
        interrupt(p, event->state == DIAL_FAILED && !event->reached, event->why);
        return;
    }
    buf_open(&out, &p->node->alloc);
    if (event->state == DIAL_OPEN) {
        p->talk = probe_exchange_open(&p->node->alloc, &p->target, &p->words, &out);
        dial_send(p->dial, buf_all(&out));
        buf_reset(&out);
    }
    bool has_response = event->in.len || event->state != DIAL_OPEN || p->target.kind == PROBE_TCP;
    bool decided = has_response && p->talk &&
                   probe_exchange_receive(p->talk, event->in, event->state == DIAL_ENDED, &out);
    if (out.len && event->state != DIAL_ENDED)
        dial_send(p->dial, buf_all(&out));
    buf_close(&out);
    if (decided)
        evaluate_response(p);
}

/* ---- starting a probe ---- */

/* An alias check mirrors the status of another instance on the same host. */
static void evaluate_alias(struct probe *p, const struct catalog_instance *i)
{
    const struct catalog_instance *other = catalog_find_instance(i->agent, p->target.path);
    if (!other)
        fail(p, false, "this host has registered no instance with this ID");
    else
        probe_finish(p, other->own < CATALOG_CRITICAL ? other->own : CATALOG_CRITICAL, false,
                     span_text(catalog_status_text(other->own)));
}

/* Parses the probe's target from a copy of the instance's record, because the stored record may be
 * freed during the probe. */
static bool read_target(struct probe *p, const struct catalog_instance *i)
{
    enum probe_kind kind = PROBE_TCP;
    CHECK(catalog_decode_record(arena_copy(&p->arena, kv_value(i->record)), &p->arena, &p->record));
    p->check = &p->record.checks[p->found.at];
    probe_copy_instance_addresses(p, i);
    p->words = (struct probe_options){ .method = p->check->method,
                                       .body = p->check->body,
                                       .headers = p->check->headers,
                                       .n_headers = p->check->n_headers };
    if (p->found.look) {
        p->target = (struct probe_target){ .kind = PROBE_TCP, .port = i->port };
        return true;
    }
    struct span target = tcp_resolve_port(p->check->target, p->check->type, &p->arena);
    return !probe_validate_options(&p->words) && probe_parse_kind(p->check->type, &kind) &&
           probe_parse_target(kind, target, p->check->tls, &p->target);
}

static bool start(struct probe *p, const struct catalog_instance *i)
{
    const char *why = NULL;
    if (!read_target(p, i))
        why = "the check's target is invalid";
    else if (p->target.kind == PROBE_SCRIPT)
        why = probe_start_health_check_script(p, i);
    else if (p->target.kind != PROBE_ALIAS)
        why = probe_resolve_target(p);
    if (p->resolving) {
        close_probe(p);
        return false;
    }
    p->node->metrics.probes++;
    if (why)
        fail(p, false, why);
    else if (p->target.kind == PROBE_ALIAS)
        evaluate_alias(p, i);
    else if (p->target.kind != PROBE_SCRIPT)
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
    arena_open_small(&p->arena, &n->alloc);
    p->node = n;
    p->found = (struct catalog_probe_report){ .key = arena_copy(&p->arena, kv_key(i->record)),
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
