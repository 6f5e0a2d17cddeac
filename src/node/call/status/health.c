/* etcd's health endpoints (etcdhttp/health.go): /health, and /livez and /readyz with a subpath for
 * each check. The linearizable_read check waits for a read index like any other read. */
#include "base/check.h"
#include "node/call/call_int.h"
#include "wire/json/json.h"

enum { DATA_CORRUPTION, SERIALIZABLE_READ, LINEARIZABLE_READ, NON_LEARNER, CHECKS };

static const char *const names[CHECKS] = { "data_corruption", "serializable_read",
                                           "linearizable_read", "non_learner" };

static const struct page {
    const char *path;
    unsigned checks; /* one bit per check */
} pages[] = {
    { "/livez", 1 << SERIALIZABLE_READ },
    { "/readyz", (1 << CHECKS) - 1 },
    { "/health", 1 << LINEARIZABLE_READ }, /* has its own checks and response format */
};
enum { LIVEZ, READYZ, HEALTH };

struct probe {
    struct work work;
    const struct page *page;
    unsigned checks;
    bool verbose, no_nospace, no_corrupt;
};

/* ---- parsing the request ---- */

static enum err parse_query_param(void *context, struct span name, struct span value)
{
    struct probe *p = context;
    if (span_is(name, "verbose"))
        p->verbose = true;
    if (span_is(name, "serializable") && span_is(value, "true") && p->page == &pages[HEALTH])
        p->checks = 0;
    if (!span_is(name, "exclude"))
        return ERR_OK;
    p->no_nospace = p->no_nospace || span_is(value, "NOSPACE");
    p->no_corrupt = p->no_corrupt || span_is(value, "CORRUPT");
    for (int i = 0; i < CHECKS && p->page != &pages[HEALTH]; i++)
        if (span_is(value, names[i]))
            p->checks &= ~(1u << i);
    return ERR_OK;
}

/* Matches the path of an endpoint, or of a single check below it. */
static bool match_path(struct span path, struct probe *out)
{
    for (size_t i = 0; i < sizeof(pages) / sizeof(pages[0]); i++) {
        struct span own = span_text(pages[i].path);
        *out = (struct probe){ .page = &pages[i], .checks = pages[i].checks };
        if (span_equal(path, own))
            return true;
        if (i == HEALTH || !span_starts(path, own) || path.data[own.len] != '/')
            continue;
        for (int k = 0; k < CHECKS; k++)
            if (pages[i].checks & 1u << k && span_is(span_from(path, own.len + 1), names[k])) {
                out->checks = 1u << k;
                return true;
            }
    }
    return false;
}

/* ---- running the checks ---- */

/* Returns the result of one check. `read` is the outcome of the linearizable read. */
static enum err run_check(const struct node *n, const struct probe *p, int which, enum err read)
{
    const struct member *self = cluster_find_member(n, n->header.member_id);
    struct request range = { .type = REQUEST_RANGE };
    switch (which) {
    case DATA_CORRUPTION:
        return alarm_any(&n->machine.alarms, ALARM_CORRUPT) ? ERR_CORRUPT_CLUSTER : ERR_OK;
    case SERIALIZABLE_READ:
        /* A member that is loading a checkpoint cannot serve reads, but must not be restarted for
         * that. */
        if (p->page != &pages[LIVEZ] && transfer_is_loading_snapshot(n))
            return ERR_UNHEALTHY;
        return request_barred(&n->machine.alarms, &range);
    case LINEARIZABLE_READ:
        return read != ERR_OK ? read : request_barred(&n->machine.alarms, &range);
    case NON_LEARNER:
        return self && self->votes == 0 ? ERR_LEARNER_UNSUPPORTED : ERR_OK;
    default:
        UNREACHABLE("a check");
    }
}

static void send_response(struct call *call, bool well, const char *type, struct buf *b)
{
    struct http_answer a = { .status = well ? 200 : 503,
                             .body = arena_copy(&call->arena, buf_all(b)) };
    a.headers[0] = (struct http_header){ SPAN("content-type"), span_text(type) };
    a.headers[1] = (struct http_header){ SPAN("cache-control"), SPAN("no-store") };
    a.header_count = 2;
    buf_close(b);
    call->refusal_counted = true;
    call_answer_http(call, &a);
}

static void respond_with_checks(struct call *call, const struct probe *p, enum err read)
{
    bool well = true;
    struct buf b;
    buf_open(&b, &call->node->alloc);
    for (int i = 0; i < CHECKS; i++) {
        if (!(p->checks & 1u << i))
            continue;
        enum err e = run_check(call->node, p, i, read);
        well = well && e == ERR_OK;
        if (e == ERR_OK)
            buf_format(&b, "[+]%s ok\n", names[i]);
        else
            buf_format(&b, "[-]%s failed: %s\n", names[i], err_text(e));
    }
    if (well && !p->verbose)
        buf_reset(&b);
    if (well)
        buf_text(&b, "ok\n");
    send_response(call, well, "text/plain; charset=utf-8", &b);
}

/* Returns the reason for being unhealthy, in etcd's wording where it exists, or "". A full disk or
 * store counts as the NOSPACE alarm. */
static const char *unhealthy_reason(const struct node *n, const struct probe *p, enum err read)
{
    const struct alarms *alarms = &n->machine.alarms;
    const char *why;
    bool serializable = !p->checks;
    if (alarm_any(alarms, ALARM_CORRUPT) && !p->no_corrupt)
        return "ALARM CORRUPT";
    bool full = replica_is_out_of_disk_or_memory(n) || replica_peer_disks_are_full(n);
    if ((full || alarm_any(alarms, ALARM_NOSPACE)) && !p->no_nospace)
        return "ALARM NOSPACE";
    if (!replica_leader_id(n) && !serializable)
        return "RAFT NO LEADER";
    if (!status_is_ready(n, &why) && (!serializable || transfer_is_loading_snapshot(n)))
        return why;
    return read == ERR_OK ? "" : err_text(read);
}

static void respond_with_health(struct call *call, const struct probe *p, enum err read)
{
    const char *why = unhealthy_reason(call->node, p, read);
    call->node->metrics.health_good += !*why;
    call->node->metrics.health_bad += *why != 0;
    struct buf b;
    struct jsonw w;
    buf_open(&b, &call->node->alloc);
    jsonw_open(&w, &b);
    jsonw_object(&w);
    jsonw_put_text(&w, "health", *why ? SPAN("false") : SPAN("true"));
    jsonw_put_string(&w, "reason", why);
    jsonw_object_end(&w);
    send_response(call, !*why, "application/json", &b);
}

static void read(struct call *call, enum err e)
{
    const struct probe *p = (const struct probe *)call->work;
    if (p->page == &pages[HEALTH])
        respond_with_health(call, p, e);
    else
        respond_with_checks(call, p, e);
}

static const struct work_ops probe_work = { .read = read };

bool health_page_respond(struct call *call, const struct http_request *r)
{
    struct node *n = call->node;
    struct probe probe, *p;
    const char *why;
    if (!match_path(r->path, &probe))
        return false;
    if (!span_is(r->method, "GET") && !span_is(r->method, "HEAD")) {
        call_refuse_http(call, ERR_METHOD_NOT_ALLOWED, "GET, HEAD");
        return true;
    }
    if (http_query_each(r->query, &call->arena, parse_query_param, &probe) != ERR_OK) {
        call_refuse_http(call, ERR_BAD_REQUEST, "a percent escape in the query is not valid");
        return true;
    }
    p = ARENA_NEW(&call->arena, struct probe);
    *p = probe;
    call_push_work_item(call, &p->work, &probe_work);
    bool reads = p->checks & 1 << LINEARIZABLE_READ;
    if (reads && n->state.stopping)
        read(call, ERR_STOPPED);
    else if (reads && !status_is_ready(n, &why))
        read(call, replica_leader_id(n) ? ERR_UNHEALTHY : ERR_NO_LEADER);
    else if (reads && !replica_can_skip_read_index(n))
        forward_await_read_index(n, &call->waiter, 0);
    else
        read(call, ERR_OK);
    return true;
}
