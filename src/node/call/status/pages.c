/* The status pages: /metrics, /health/live, /health/ready, /health/leader and /version. */
#include "node/call/call_int.h"
#include "base/check.h"
#include "base/format.h"
#include "node/call/gzip.h"
#include "wire/json/json.h"

enum { READY_LAG_MAX = 20000 };         /* entries committed but not yet applied here */
enum { COMPRESS_BYTES_MIN = 16 << 10 }; /* only /metrics is larger */

/* True if this member was added but cannot vote yet. Stopping another member now could lose the
 * quorum. */
static bool awaits_vote(const struct node *n)
{
    const struct member *self = cluster_find_member(n, n->header.member_id);
    return self && (self->votes & RAFT_INVITED);
}

/* Returns why this member's state is too old to serve, or NULL. */
static const char *why_behind(const struct node *n)
{
    if (replica_is_stalled(n) && replica_is_leader(n))
        return "it cannot write its log, and has fallen behind its followers";
    if (replica_is_stalled(n))
        return replica_is_out_of_disk_or_memory(n)
                   ? "it has no space, and has stopped following the leader"
                   : "it has stopped following the leader";
    if (cluster_awaits_region(n))
        return "it has not been added as a region yet";
    if (!replica_has_caught_up_once(n))
        return "it has not caught up with the leader yet";
    return replica_count_unapplied_entries(n) > READY_LAG_MAX ? "too far behind the leader" : NULL;
}

/* Returns why this member is not ready, or "". The caller checks whether there is a leader. */
static const char *why_not_ready(const struct node *n)
{
    bool empty = !n->machine.applied_index || cluster_is_catching_up_after_join(n);
    return n->state.stopping                 ? "the server is stopping"
           : transfer_is_loading_snapshot(n) ? "a checkpoint is being loaded"
           : n->machine.applied_index < replica_last_index_at_startup(n)
               ? "the log is still being applied"
           : cluster_lacks_required_auth(n) && !empty ? "authentication is not enabled yet"
           : !machine_supports(&n->machine, FEATURE_FLOOR) && !empty
               ? "the cluster version is below 33; if it stays so, run confman cluster finalize "
                 "at a member of release 0.5"
           : !cluster_can_serve_reads(n)        ? "it has not received any data yet"
           : why_behind(n)                      ? why_behind(n)
           : n->state.catalog_awaits_members    ? "it is looking up the members' addresses"
           : n->state.serve->awaits_certificate ? "its certificate lacks its new address"
           : awaits_vote(n)                     ? "it was added and has no vote yet"
                                                : "";
}

/* A member that returns from a partition has a leader before it has the leader's data, and counts
 * as stalled only seconds later. It therefore stays unready until its state is as recent as that of
 * a member that recovers from a stall. */
void status_track_leader_loss(struct node *n)
{
    int64_t *lost_ms = &n->state.serve->lost_leader_ms;
    if (!replica_leader_id(n))
        *lost_ms = *lost_ms ? *lost_ms : loop_now_ms(n->loop);
    else if (*lost_ms &&
             (replica_is_leader(n) || replica_staleness_ms(n) < replica_lag_limit_ms(n)))
        *lost_ms = 0;
}

static bool is_ready_unless_rejoining(const struct node *n, const char **why)
{
    *why = replica_leader_id(n) || n->state.stopping ? why_not_ready(n) : "no leader";
    if (!**why && !replica_cluster_version_is_settled(n))
        *why = "the level is being raised";
    return !**why;
}

bool status_is_ready(const struct node *n, const char **why)
{
    if (is_ready_unless_rejoining(n, why) && n->state.serve->lost_leader_ms &&
        !replica_is_leader(n))
        *why = "it has not caught up with the leader yet";
    return !**why;
}

bool status_is_ready_or_electing(const struct node *n)
{
    const char *why;
    /* The time that is allowed for an election includes catching up with the new leader. */
    int64_t lost_ms = n->state.serve->lost_leader_ms;
    bool overdue = lost_ms && loop_now_ms(n->loop) - lost_ms >=
                                  LEADERLESS_ELECTIONS * n->params.election_timeout_ms;
    return replica_leader_id(n) ? !overdue && is_ready_unless_rejoining(n, &why)
                                : !cluster_is_leaderless(n) && !*why_not_ready(n);
}

static void set_response(struct http_answer *out, int status, const char *type, struct span body)
{
    *out = (struct http_answer){ .status = status, .body = body };
    out->headers[0] = (struct http_header){ SPAN("content-type"), span_text(type) };
    out->headers[1] = (struct http_header){ SPAN("cache-control"), SPAN("no-store") };
    out->header_count = 2;
}

static void metrics(struct node *n, struct arena *arena, struct http_answer *out)
{
    struct buf b;
    buf_open(&b, &n->alloc);
    struct gauges g = { 0 };
    subsystems_collect_gauges(n, &g);
    g.data_dir_copied = n->params.data_dir_is_copied;
    bool extensive = strcmp(n->params.metrics, "extensive") == 0;
    metric_write_prometheus_text(&n->metrics, &g, n->header.member_id, extensive, &b);
    subsystems_write_metric_series(n, &b);
    set_response(out, 200, "text/plain; version=0.0.4; charset=utf-8", arena_take(arena, &b));
}

static void live(struct node *n, struct arena *arena, struct http_answer *out)
{
    (void)n, (void)arena;
    set_response(out, 200, "text/plain; charset=utf-8", SPAN("ok\n"));
}

static void report_readiness(struct node *n, const char *why, struct arena *arena,
                             struct http_answer *out)
{
    bool ok = !why[0];
    struct buf b;
    buf_open(&b, &n->alloc);
    buf_format(&b, ok ? "ok\n" : "not ready: %s\n", why);
    buf_format(&b, "leader: %llx\nmember: %llx\nmembers: %zu, connected to %zu\nlag: %llu\n",
               (unsigned long long)replica_leader_id(n), (unsigned long long)n->header.member_id,
               replica_members(n)->n, peers_connected_count(n),
               (unsigned long long)replica_count_unapplied_entries(n));
    buf_format(&b, "cluster: %016llx\n", (unsigned long long)n->header.cluster_id);
    if (n->params.data_dir_is_copied)
        buf_text(&b, "directory: copied or moved\n");
    subsystems_write_readiness(n, &b);
    set_response(out, ok ? 200 : 503, "text/plain; charset=utf-8", arena_take(arena, &b));
}

static void ready(struct node *n, struct arena *arena, struct http_answer *out)
{
    const char *why;
    (void)status_is_ready(n, &why);
    report_readiness(n, why, arena, out);
}

/* For an orchestrator, whose one probe both admits traffic and paces a rolling restart. That stops
 * at a sealed member, so the others stay unsealed. If all are sealed, they pass, because somebody
 * must serve the configs. */
static void ready_if_unsealed(struct node *n, struct arena *arena, struct http_answer *out)
{
    const char *why;
    if (status_is_ready(n, &why) && n->state.defers_to_unsealed)
        why = "it is sealed, and another member is not";
    report_readiness(n, why, arena, out);
}

/* Lets a load balancer send writes straight to the leader. */
static void leader(struct node *n, struct arena *arena, struct http_answer *out)
{
    const struct member *m = cluster_find_member(n, replica_leader_id(n));
    struct buf b;
    const char *why;
    if (replica_is_leader(n) && !n->state.stopping) {
        bool ok = status_is_ready(n, &why);
        set_response(out, ok ? 200 : 503, "text/plain; charset=utf-8",
                     ok ? SPAN("ok\n") : arena_format_span(arena, "not ready: %s\n", why));
        return;
    }
    buf_open(&b, &n->alloc);
    buf_text(&b, "not the leader");
    if (m && !replica_is_leader(n)) {
        buf_format(&b, ": that is %llx", (unsigned long long)m->id);
        buf_text(&b, m->info.client_url.len ? " at " : "");
        buf_span(&b, m->info.client_url);
    }
    buf_text(&b, "\n");
    set_response(out, 503, "text/plain; charset=utf-8", arena_take(arena, &b));
}

static void version(struct node *n, struct arena *arena, struct http_answer *out)
{
    (void)n;
    set_response(out, 200, "application/json",
                 arena_format_span(arena,
                                   "{\"etcdserver\":\"" ETCD_VERSION
                                   "\",\"etcdcluster\":\"" ETCD_CLUSTER_VERSION ".0\","
                                   "\"storage\":\"" ETCD_STORAGE_VERSION
                                   "\",\"confman\":\"" CONFMAN_VERSION "\",\"level_max\":%d}",
                                   MACHINE_LEVEL));
}

static void compress_if_accepted(const struct http_request *r, struct arena *arena,
                                 struct http_answer *a)
{
    struct buf b;
    if (a->body.len < COMPRESS_BYTES_MIN)
        return;
    http_answer_add_header(a, "vary", SPAN("accept-encoding"));
    if (!http_header_lists(r, "accept-encoding", "gzip"))
        return;
    buf_open(&b, arena->alloc);
    gzip_compress(a->body, &b);
    a->body = arena_take(arena, &b);
    http_answer_add_header(a, "content-encoding", SPAN("gzip"));
}

static const struct {
    const char *path;
    void (*answer)(struct node *n, struct arena *arena, struct http_answer *out);
} table[] = {
    { "/metrics", metrics },      { "/health/live", live }, { "/health/ready", ready },
    { "/health/leader", leader }, { "/version", version },
};

bool status_page_respond(struct node *n, const struct http_request *r, struct arena *arena,
                         struct http_answer *out)
{
    for (size_t i = 0; i < sizeof(table) / sizeof(table[0]); i++) {
        if (!span_is(r->path, table[i].path))
            continue;
        if (!span_is(r->method, "GET") && !span_is(r->method, "HEAD"))
            http_build_error(ERR_METHOD_NOT_ALLOWED, "GET, HEAD", arena, out);
        else if (table[i].answer == ready && span_is(r->query, "prefer=unsealed"))
            ready_if_unsealed(n, arena, out);
        else
            table[i].answer(n, arena, out);
        compress_if_accepted(r, arena, out);
        return true;
    }
    return false;
}
