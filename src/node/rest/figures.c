/* GET /v1/figures: a few time series over this member's last hour. They are sampled from startup,
 * so the web UI can show history as soon as it is opened. */
#include <math.h>
#include "base/check.h"
#include "api/rest/admin/figures.h"
#include "node/rest/rest_int.h"

enum { STEP_MS = 20000, SAMPLES_KEPT = 180 };

enum series { WRITES, READS, EVENTS, SYNC_P99, MEMORY, LAG, SERIES };
static const char *const names[SERIES] = {
    "writes", "reads", "events", "log_sync_p99_s", "memory_bytes", "lag_entries",
};

/* Counter values at the start of a sampling interval. */
struct counted {
    uint64_t counts[EVENTS + 1];
    struct histogram sync;
};

struct figures {
    struct counted before;
    int64_t next_ms;                     /* end of the current interval; 0 before the first */
    size_t n;                            /* number of completed intervals */
    double values[SAMPLES_KEPT][SERIES]; /* ring buffer; NAN means no data */
};

static struct counted read_counters(const struct node *n)
{
    const struct metrics *m = &n->metrics;
    /* A write is one revision, however many keys it changes. */
    return (struct counted){ .counts = { [WRITES] = (uint64_t)kv_revision(n->machine.kv),
                                         [READS] = m->ranges,
                                         [EVENTS] = m->watch_events },
                             .sync = m->fine_sync_seconds };
}

/* Returns the upper limit of the bucket that holds the 99th percentile of the samples added since
 * `was`. */
static double p99_seconds(const struct histogram *now, const struct histogram *was)
{
    uint64_t all = now->count - was->count, seen = 0;
    for (int i = 0; i <= now->n && all; i++) {
        seen += now->buckets[i] - was->buckets[i];
        if (seen * 100 >= all * 99)
            return (double)(now->first_us << (i < now->n ? i : now->n)) / 1e6;
    }
    return NAN;
}

static void record_sample(struct node *n, struct figures *f)
{
    struct counted now = read_counters(n);
    struct gauges gauges = { 0 };
    double *out = f->values[f->n++ % SAMPLES_KEPT];
    subsystems_collect_gauges(n, &gauges);
    for (int i = WRITES; i <= EVENTS; i++)
        out[i] = now.counts[i] < f->before.counts[i]
                     ? NAN
                     : (double)(now.counts[i] - f->before.counts[i]) * 1000 / STEP_MS;
    out[SYNC_P99] = p99_seconds(&now.sync, &f->before.sync);
    out[MEMORY] = gauges.resident_memory_bytes;
    out[LAG] = replica_is_leader(n) ? gauges.raft_lag_max : NAN;
    f->before = now;
}

static void tick(struct node *n)
{
    struct figures *f = n->state.figures;
    int64_t now = loop_now_ms(n->loop);
    if (f->next_ms && now < f->next_ms)
        return;
    if (f->next_ms)
        record_sample(n, f);
    else
        f->before = read_counters(n);
    f->next_ms = now + STEP_MS;
}

static void handle_request(struct call_request *request)
{
    struct call *call = request->call;
    struct node *n = call->node;
    const struct figures *f = n->state.figures;
    struct http_answer a;
    double values[SAMPLES_KEPT];
    struct rest_time_series *out = rest_time_series_begin(
        n->header.member_id, STEP_MS,
        loop_wall_ms(n->loop) - (loop_now_ms(n->loop) - (f->next_ms - STEP_MS)), &call->arena);
    size_t kept = f->n < SAMPLES_KEPT ? f->n : SAMPLES_KEPT;
    for (int i = 0; i < SERIES; i++) {
        for (size_t k = 0; k < kept; k++)
            values[k] = f->values[(f->n - kept + k) % SAMPLES_KEPT][i];
        rest_time_series_add(out, names[i], values, kept);
    }
    rest_time_series_finish_json_response(out, &a);
    call_answer_http(call, &a);
}

void time_series_handle_rest(struct call *call)
{
    static const struct call_ops ops = { .run = handle_request };
    static const struct call_resource any_user = { .verb = CALL_USER };
    struct call_request *request = ARENA_NEW(&call->arena, struct call_request);
    *request = (struct call_request){ .ops = &ops,
                                      .resources = &any_user,
                                      .n_resources = 1,
                                      .consistency = CALL_LOCAL,
                                      .runs_if_corrupt = true };
    call_submit(call, request);
}

static bool open(struct node *n)
{
    n->state.figures = mem_zero(&n->alloc, sizeof(*n->state.figures));
    return true;
}

static void close(struct node *n)
{
    mem_free(&n->alloc, n->state.figures, sizeof(*n->state.figures));
}

const struct subsystem figures_subsystem = {
    .name = "figures", .open = open, .close = close, .tick = tick
};
