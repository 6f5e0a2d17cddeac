/* Evaluates a rollout's gates. An unknown result neither passes nor fails a gate; it holds the
 * rollout.
 *
 * A query is skipped while its $in or $out matches no host, as $out does in the last wave. If the
 * first wave already has all hosts, a query with $out holds the rollout instead. Queries and hooks
 * are tried once before the start, when a hook gets "rollout": 0. Before the first wave there is
 * nothing to roll back, so "go": false only holds. */
#include <math.h>
#include <stdio.h>
#include "core/rollout/rollout_int.h"
#include "wire/text/text.h"

const char *rollout_verdict_name(enum rollout_verdict v)
{
    static const char *const names[] = { "pending", "good", "holds", "breaks", "unused" };
    return names[v];
}

/* Builds a gate's result, with a formatted reason. Control characters in the reason are replaced,
 * because it can quote untrusted text and is shown on terminals. */
struct rollout_gate_result rollout_make_gate_result(enum rollout_verdict verdict,
                                                    const char *format, ...)
{
    struct rollout_gate_result a = { .verdict = verdict };
    va_list args;
    va_start(args, format);
    vsnprintf(a.why, sizeof(a.why), format, args);
    va_end(args);
    for (char *c = a.why; *c; c++)
        if ((uint8_t)*c < ' ' || *c == 0x7f)
            *c = ' ';
    return a;
}

/* ---- client, health and approval gates ---- */

#define CLIENT_FORMAT "%.*s (%.*s)"
#define CLIENT_ARGS(c) SPAN_ARG((c)->client), SPAN_ARG((c)->instance)

/* Returns how long a condition has been continuously true, or -1 if it is false. */
static int64_t duration_true_ms(int64_t *since_ms, bool holds, int64_t now_ms)
{
    *since_ms = !holds ? 0 : *since_ms ? *since_ms : now_ms;
    return holds ? now_ms - *since_ms : -1;
}

/* True if client groups with the new values disconnect at a higher rate than those with the old
 * values.
 *
 * If all groups have the new values, there is no rate to compare with. The result is then true in
 * either of these cases:
 * - More than 10% of the groups have disconnected.
 * - A client process with a boot_id has vanished, and more than errors_max groups are disconnected,
 *   failing or in a crash loop. */
static bool has_excess_disconnects(const struct rollout *r, const struct rollout_counts *k)
{
    const struct rollout_state *s = &r->state;
    if (s->others)
        return k->away * s->others > k->others_away * s->units;
    return k->away * 10 > s->units ||
           (k->a_lost && k->away + k->failed + k->looping > r->plan.errors_max);
}

/* True if other units have vanished too, as in a scale-down, and the wave's share could be chance.
 * The rollout is then held, but not rolled back. */
static bool may_be_scale_down(const struct rollout_state *s, const struct rollout_counts *k)
{
    return k->others_away && s->units && s->others &&
           rollout_chance_of(k->away, k->away + k->others_away,
                             (double)s->units / (double)s->others) >= 0.01;
}

/* Describes a client's error. The user name comes first, because it is the only authenticated part
 * and long texts are truncated. */
static struct rollout_gate_result client_error_result(const struct rollout_client *c)
{
    return rollout_make_gate_result(ROLLOUT_BREAKS, "%s%.*s%s" CLIENT_FORMAT " reports: %.*s",
                                    c->user.len ? "user " : "", SPAN_ARG(c->user),
                                    c->user.len ? ", " : "", CLIENT_ARGS(c), SPAN_ARG(c->error));
}

static struct rollout_gate_result disconnected_result(bool overdue, const struct rollout_state *s,
                                                      const struct rollout_counts *k)
{
    enum rollout_verdict verdict =
        overdue && !may_be_scale_down(s, k) ? ROLLOUT_BREAKS : ROLLOUT_PENDING;
    return rollout_make_gate_result(
        verdict, "%lld of %lld units with the new values have disconnected%s%.*s",
        (long long)k->away, (long long)(s->units > k->away ? s->units : k->away),
        k->a_lost ? ", such as " : "", SPAN_ARG(k->a_lost ? k->a_lost->name : SPAN("")));
}

static struct rollout_gate_result with_note(struct rollout_gate_result a, const char *note)
{
    return *note ? rollout_make_gate_result(a.verdict, "%s; %s", a.why, note) : a;
}

/* Returns the gate result for the acknowledgements of the connected clients. */
static struct rollout_gate_result evaluate_acknowledgements(const struct rollout_counts *k,
                                                            const char *suspects)
{
    if (k->needs_restart)
        return rollout_make_gate_result(
            ROLLOUT_HOLDS,
            CLIENT_FORMAT " needs a restart to apply the new values (%lld of %lld units do)",
            CLIENT_ARGS(k->a_needs_restart), (long long)k->needs_restart,
            (long long)(k->in > k->needs_restart ? k->in : k->needs_restart));
    if (k->a_restarting)
        return rollout_make_gate_result(ROLLOUT_PENDING, "waiting for %.*s to restart",
                                        SPAN_ARG(k->a_restarting->name));
    if (k->pending)
        return rollout_make_gate_result(
            ROLLOUT_PENDING, "%lld of %lld have not acknowledged, such as " CLIENT_FORMAT,
            (long long)k->pending, (long long)k->in, CLIENT_ARGS(k->a_pending));
    if (k->wave_silent && k->polling)
        return rollout_make_gate_result(
            ROLLOUT_HOLDS, "no client of this wave sends acknowledgements; one that polls "
                           "must read the new values, and needs a health check, or a metric, "
                           "query or hook gate");
    if (k->wave_silent)
        return rollout_make_gate_result(ROLLOUT_HOLDS,
                                        "no client of this wave sends acknowledgements");
    if (!k->in)
        return rollout_make_gate_result(ROLLOUT_GOOD, "%s",
                                        *suspects ? suspects : "no errors are reported");
    return with_note(rollout_make_gate_result(ROLLOUT_GOOD, "%lld of %lld run it",
                                              (long long)k->running, (long long)k->in),
                     suspects);
}

/* Too many suspects hold the rollout at once, but roll it back only after away_s. In that time, a
 * deployment starts their successors, or reaches the units outside the wave. */
static struct rollout_gate_result evaluate_suspects(const struct rollout *r,
                                                    const struct rollout_state *counted,
                                                    struct rollout_leader_state *m,
                                                    const struct rollout_inputs *f,
                                                    const struct rollout_counts *k)
{
    struct rollout_gate_result a = rollout_trial_judge(&r->plan, counted, f->census, k);
    bool doubt = !f->census->silent.len && a.verdict != ROLLOUT_GOOD;
    if (duration_true_ms(&m->doubt_ms, doubt, f->now_ms) < r->plan.away_s * 1000)
        a.verdict = doubt ? ROLLOUT_HOLDS : ROLLOUT_GOOD;
    return a;
}

static struct rollout_gate_result evaluate_clients(const struct rollout *r,
                                                   struct rollout_leader_state *m,
                                                   const struct rollout_inputs *f,
                                                   const struct rollout_counts *k,
                                                   const char *suspects)
{
    struct span silent = f->census->silent;
    int64_t limit_ms = r->plan.away_s * 1000;
    int64_t away = duration_true_ms(&m->away_ms, !silent.len && k->away, f->now_ms);
    int64_t losing =
        duration_true_ms(&m->losing_ms, !silent.len && has_excess_disconnects(r, k), f->now_ms);
    int64_t empty = duration_true_ms(
        &m->empty_ms, !silent.len && r->state.roster.populated && !k->intact, f->now_ms);
    if (silent.len || !m->unsettled_ms)
        m->unsettled_ms = f->now_ms;
    if (k->failed > r->plan.errors_max)
        return client_error_result(k->a_failed);
    if (k->failed + k->looping > r->plan.errors_max)
        return rollout_make_gate_result(ROLLOUT_BREAKS,
                                        "%.*s is in a crash loop: it has restarted %u times",
                                        SPAN_ARG(k->a_looping->name), k->a_looping->streak);
    if (silent.len)
        return rollout_make_gate_result(ROLLOUT_HOLDS, "member %.*s does not report its clients",
                                        SPAN_ARG(silent));
    if (losing >= 0 || (away >= 0 && (away < limit_ms || !k->in)))
        return disconnected_result(losing >= limit_ms, &r->state, k);
    if (empty >= 0 && empty < limit_ms && empty < ROLLOUT_RECONNECT_MS)
        return with_note(rollout_make_gate_result(ROLLOUT_PENDING,
                                                  "waiting for a unit of this wave to come back"),
                         suspects);
    if (k->others_away && f->now_ms - m->unsettled_ms < ROLLOUT_RECONNECT_MS)
        return rollout_make_gate_result(ROLLOUT_PENDING, "waiting for %lld units to reconnect",
                                        (long long)k->others_away);
    return evaluate_acknowledgements(k, suspects);
}

static struct rollout_gate_result evaluate_health(const struct rollout *r,
                                                  struct rollout_leader_state *m, int64_t now_ms,
                                                  const struct rollout_counts *k)
{
    const struct rollout_client *worst = k->a_critical;
    int64_t unregistered =
        duration_true_ms(&m->unregistered_ms, k->unregistered > r->plan.errors_max, now_ms);
    if (worst)
        return rollout_make_gate_result(
            worst->critical_ms >= r->plan.unhealthy_s * 1000 ? ROLLOUT_BREAKS : ROLLOUT_PENDING,
            CLIENT_FORMAT " turned critical after its change", CLIENT_ARGS(worst));
    /* A process acknowledges the new values shortly before it registers its service. So a missing
     * registration fails the gate only after at least ROLLOUT_RECONNECT_MS. */
    if (unregistered >= 0)
        return rollout_make_gate_result(
            unregistered >= r->plan.away_s * 1000 && unregistered >= ROLLOUT_RECONNECT_MS
                ? ROLLOUT_BREAKS
                : ROLLOUT_PENDING,
            "%.*s was healthy and has not registered again", SPAN_ARG(k->a_unregistered->name));
    if (k->health_unknown)
        return rollout_make_gate_result(ROLLOUT_HOLDS, "the health of %lld instances is not known",
                                        (long long)k->health_unknown);
    if (!k->registered)
        return rollout_make_gate_result(ROLLOUT_UNUSED,
                                        "no client with the new values is registered");
    return rollout_make_gate_result(ROLLOUT_GOOD, "none of %lld instances has turned critical",
                                    (long long)k->registered);
}

static struct rollout_gate_result evaluate_approvals(const struct rollout *r, int64_t persons)
{
    const struct rollout_state *s = &r->state;
    if (s->n_waves == r->plan.n_waves)
        return rollout_make_gate_result(ROLLOUT_UNUSED, "no wave is left to approve");
    return rollout_make_gate_result(
        (int64_t)s->n_approvals < persons ? ROLLOUT_HOLDS : ROLLOUT_GOOD,
        "wave %zu has %zu of %lld approvals", s->n_waves + 1, s->n_approvals, (long long)persons);
}

void rollout_evaluate_local_gates(const struct rollout *r, const struct rollout_state *counted,
                                  struct rollout_leader_state *leader,
                                  const struct rollout_inputs *inputs,
                                  const struct rollout_counts *counts)
{
    struct rollout_gate_result *clients = &leader->gates[ROLLOUT_CLIENTS];
    struct rollout_gate_result exits = evaluate_suspects(r, counted, leader, inputs, counts);
    *clients = evaluate_clients(r, leader, inputs, counts, exits.why);
    rollout_update_worst_gate_result(clients, exits);
    rollout_update_worst_gate_result(
        clients, rollout_evaluate_gates_across_regions(r, inputs, counts->failed));
    leader->gates[ROLLOUT_HEALTH] = evaluate_health(r, leader, inputs->now_ms, counts);
    for (size_t i = 0; i < r->plan.n_gates; i++)
        if (r->plan.gates[i].kind == ROLLOUT_PERSON)
            leader->gates[ROLLOUT_BUILTIN_GATES + i] =
                evaluate_approvals(r, r->plan.gates[i].persons);
}

/* ---- query gates: https://prometheus.io/docs/prometheus/latest/querying/api/ ---- */

static bool is_identifier_char(uint8_t c)
{
    return c == '_' || (c >= '0' && c <= '9') || ((c | 32) >= 'a' && (c | 32) <= 'z');
}

/* Returns the length of the query variable $in or $out at the start of s, or 0 if there is
 * neither. */
static size_t variable_at(struct span s)
{
    size_t len = span_starts(s, SPAN("$in")) ? 3 : span_starts(s, SPAN("$out")) ? 4 : 0;
    return len < s.len && is_identifier_char(s.data[len]) ? 0 : len;
}

bool rollout_promql_uses_host_list_variables(struct span query)
{
    while (query.len && !variable_at(query))
        query = span_from(query, 1);
    return query.len > 0;
}

/* Appends a regex that matches the host name, for use inside a PromQL string. Host names come from
 * clients and are untrusted, so unusual characters become the wildcard ".". The regex then has no
 * quote or backslash, and cannot break out of any kind of PromQL string. */
static void host_pattern(struct span host, struct buf *out)
{
    for (size_t i = 0; i < host.len; i++) {
        uint8_t c = host.data[i];
        if (c == '.')
            buf_text(out, "[.]");
        else if ((c & 0xc0) != 0x80)
            buf_u8(out, is_identifier_char(c) || c == '-' || c == ':' ? c : '.');
    }
}

static bool hosts_pattern(const struct rollout_census *c, bool in, struct buf *out)
{
    struct span listed[ROLLOUT_HOSTS_MAX];
    size_t n = 0;
    buf_u8(out, '(');
    for (size_t i = 0; i < c->n && n < ROLLOUT_HOSTS_MAX; i++) {
        const struct rollout_client *x = &c->clients[i];
        bool skips = !rollout_client_takes_part_in_waves(x) || !x->host.len ||
                     in != !!(x->flags & ROLLOUT_DELIVERED);
        for (size_t k = 0; k < n && !skips; k++)
            skips = span_equal(listed[k], x->host);
        if (skips)
            continue;
        buf_text(out, n ? "|" : "");
        host_pattern(listed[n++] = x->host, out);
    }
    buf_text(out, n ? ")" : "no-host)");
    return n > 0;
}

bool rollout_promql_expand_hosts(struct span query, const struct rollout_census *c, struct buf *out)
{
    bool all = true;
    while (query.len) {
        size_t len = variable_at(query);
        if (len)
            all = hosts_pattern(c, query.data[1] == 'i', out) && all;
        else
            buf_u8(out, query.data[0]);
        query = span_from(query, len ? len : 1);
    }
    return all;
}

/* Returns the value of a Prometheus sample, which has the form [time, "value"]. */
static double sample_of(const struct jdoc *pair)
{
    bool good = pair->n == 2 && pair->items[1].type == JDOC_STRING;
    return good ? rollout_parse_double(pair->items[1].text) : NAN;
}

static struct rollout_gate_result evaluate_samples(const struct rollout_gate *g,
                                                   const struct jdoc *result, bool scalar)
{
    double min = rollout_parse_double(g->min), max = rollout_parse_double(g->max), nearest = NAN;
    bool unknown = false;
    for (uint32_t i = 0; i < (scalar ? 1 : result->n); i++) {
        double v =
            sample_of(scalar ? result : rollout_get_json_list_field(&result->items[i], "value"));
        if (v > max)
            return rollout_make_gate_result(ROLLOUT_BREAKS, "%g is above %g", v, max);
        if (v < min)
            return rollout_make_gate_result(ROLLOUT_BREAKS, "%g is below %g", v, min);
        unknown = unknown || isnan(v);
        if (!i || (g->max.len ? v > nearest : v < nearest))
            nearest = v;
    }
    if (!result->n)
        return rollout_make_gate_result(ROLLOUT_HOLDS, "the query has no samples");
    if (unknown)
        return rollout_make_gate_result(ROLLOUT_HOLDS, "a sample is not a number");
    return g->max.len ? rollout_make_gate_result(ROLLOUT_GOOD, "%g (max %g)", nearest, max)
                      : rollout_make_gate_result(ROLLOUT_GOOD, "%g (min %g)", nearest, min);
}

static struct rollout_gate_result read_query(const struct rollout_gate *g, int status,
                                             const struct jdoc *o)
{
    const struct jdoc *data = jdoc_get(o, "data");
    struct span type = jdoc_get_text(data, "resultType"), error = jdoc_get_text(o, "error");
    if (status != 200 || !span_is(jdoc_get_text(o, "status"), "success"))
        return rollout_make_gate_result(
            ROLLOUT_HOLDS, "the metrics server returned status %d: %.*s", status,
            SPAN_ARG(error.len ? error : SPAN("not the result of a query")));
    if (!span_is(type, "vector") && !span_is(type, "scalar"))
        return rollout_make_gate_result(
            ROLLOUT_HOLDS, "the query returns a %.*s, not a vector or a scalar", SPAN_ARG(type));
    /* Hold the rollout if the query result may be based on incomplete data. Prometheus reports that
     * with warnings, and VictoriaMetrics with isPartial. */
    const struct jdoc *warnings = rollout_get_json_list_field(o, "warnings");
    if (warnings->n || jdoc_get_bool(o, "isPartial")) {
        bool explained = warnings->n && warnings->items->type == JDOC_STRING;
        return rollout_make_gate_result(
            ROLLOUT_HOLDS, "the metrics server's response is partial%s%.*s", explained ? ": " : "",
            SPAN_ARG(explained ? warnings->items->text : SPAN("")));
    }
    struct rollout_gate_result a =
        evaluate_samples(g, rollout_get_json_list_field(data, "result"), span_is(type, "scalar"));
    a.understood = true;
    return a;
}

/* ---- hook gates ---- */

static struct rollout_gate_result read_hook(int status, const struct jdoc *o)
{
    const struct jdoc *go = jdoc_get(o, "go");
    struct span why = jdoc_get_text(o, "why");
    if (status / 100 != 2)
        return rollout_make_gate_result(ROLLOUT_HOLDS, "the hook returned status %d", status);
    struct rollout_gate_result a =
        !jdoc_is(go, JDOC_BOOL)
            ? rollout_make_gate_result(ROLLOUT_HOLDS, "the hook has not decided")
        : go->truth ? rollout_make_gate_result(ROLLOUT_GOOD, "the hook says go")
                    : rollout_make_gate_result(ROLLOUT_BREAKS, "the hook says no");
    if (why.len)
        a = rollout_make_gate_result(a.verdict, "%.*s", SPAN_ARG(why));
    a.understood = o != NULL;
    return a;
}

struct rollout_gate_result rollout_gate_parse_response(const struct rollout_gate *g, int status,
                                                       struct span body, struct arena *arena)
{
    const struct jdoc *o = rollout_parse_json_object(text_without_mark(body), arena);
    return g->kind == ROLLOUT_QUERY ? read_query(g, status, o) : read_hook(status, o);
}
