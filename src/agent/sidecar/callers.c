/* Counts the application's callers from an access log that Envoy writes to a pipe. Each line has
 * the caller's SPIFFE URI, the result of the trial (shadow) RBAC rules, the method, the path and
 * Envoy's response details (api/xds/listener.c). */
#include <unistd.h>
#include "agent/sidecar/sidecar.h"
#include "base/format.h"
#include "base/text.h"
#include "cli/output.h"

enum { REPORT_NEW_MS = 1000, REPORT_COUNTS_MS = 10000, READ_BYTES = 65536 };

static const char allowed[] = "allowed", refused[] = "refused", would_refuse[] = "would_refuse";

/* Records one call. When the table is full, the least recently seen entry is evicted. */
static void count_call(struct xds_relay *r, const char *result, const char *what)
{
    struct caller_count *c = r->callers, *oldest = c, *end = c + r->n_callers;
    int64_t now = loop_now_ms(r->loop), due = now + REPORT_COUNTS_MS;
    for (; c < end && (c->result != result || strcmp(c->what, what) != 0); c++)
        oldest = c->seen_ms < oldest->seen_ms ? c : oldest;
    bool known = c < end;
    if (!known) {
        bool full = r->n_callers == XDS_CALLERS_MAX;
        c = full ? oldest : &r->callers[r->n_callers++];
        *c = (struct caller_count){ .result = result };
        memcpy(c->what, what, strlen(what) + 1);
        due = full ? due : now + REPORT_NEW_MS;
    }
    c->seen_ms = now;
    /* Count only the calls that the rules deny. Counts are written to the cluster when they change,
     * so counting allowed calls would cause constant writes under normal traffic. */
    c->count += result != allowed;
    if ((!known || result != allowed) && (!r->report_ms || due < r->report_ms))
        r->report_ms = due;
}

static void parse_log_line(struct xds_relay *r, struct span line)
{
    char what[sizeof(r->callers->what)];
    struct span uri = span_cut(&line, ' '), trial = span_cut(&line, ' ');
    struct span method = span_cut(&line, ' '), path = span_cut(&line, ' '), domain;
    struct mesh_name from;
    const char *result = span_is(trial, "denied") ? would_refuse : allowed;
    if (span_starts(line, SPAN("rbac_access_denied")))
        result = refused;
    else if (!span_is(method, "-") && !span_is(line, "via_upstream") && result == allowed)
        /* Skip an HTTP call that the application did not answer. It may have ended before Envoy
         * checked the rules, so it does not prove that the caller is allowed. */
        return;
    if (!mesh_parse_spiffe_id(uri, &domain, &from))
        return;
    if (result == allowed)
        method = path = SPAN_NONE;
    snprintf(what, sizeof(what), "%.*s/%.*s %.*s %.*s", SPAN_ARG(from.ns), SPAN_ARG(from.service),
             SPAN_ARG(method), SPAN_ARG(path));
    count_call(r, result, what);
}

void xds_relay_read_envoy_access_log(void *relay, int fd, int events)
{
    struct xds_relay *r = relay;
    ssize_t n = read(fd, buf_room(&r->log, READ_BYTES), READ_BYTES);
    (void)events;
    r->log.len += n > 0 ? (size_t)n : 0;
    struct span rest = buf_all(&r->log);
    while (memchr(rest.data, '\n', rest.len) || rest.len > READ_BYTES)
        parse_log_line(r, span_cut(&rest, '\n'));
    buf_consume(&r->log, r->log.len - rest.len);
}

struct span xds_relay_encode_inbound_request_counts(struct xds_relay *r)
{
    struct xds_request report = { .type = XDS_CALLERS };
    r->report_ms = 0;
    for (const struct caller_count *c = r->callers; c < r->callers + r->n_callers; c++)
        xds_list_append(
            &r->turn, &report.names,
            arena_format_span(&r->turn, "%s %lld %s", c->result, (long long)c->count, c->what));
    return xds_encode_request(&report, &r->turn);
}
