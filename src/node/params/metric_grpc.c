/* Metrics of gRPC calls by method. They use the names of go-grpc-prometheus and etcd, which etcd's
 * dashboards read. */
#include <stdio.h>
#include "api/etcd/etcd.h"
#include "base/check.h"
#include "node/params/metric.h"
#include "wire/http/http.h"

enum { DURATION_FIRST_US = 1000, DURATION_BUCKETS = 14 }; /* etcd's server/etcdserver/metrics.go */

static const char *const codes[METRIC_CODES] = {
    "OK",       "Canceled",        "Unknown",          "InvalidArgument",   "DeadlineExceeded",
    "NotFound", "AlreadyExists",   "PermissionDenied", "ResourceExhausted", "FailedPrecondition",
    "Aborted",  "OutOfRange",      "Unimplemented",    "Internal",          "Unavailable",
    "DataLoss", "Unauthenticated",
};

/* Prometheus' default buckets in milliseconds, as grpc_server_handling_seconds uses them. */
static const int64_t handling_ms[METRIC_HANDLING] = { 5,   10,   25,   50,   100,  250,
                                                      500, 1000, 2500, 5000, 10000 };

const char *metric_grpc_code_name(int code)
{
    CHECK(code >= 0 && code < METRIC_CODES);
    return codes[code];
}

static const char *type_of(const struct grpc_method *m)
{
    bool both = m->kind == GRPC_WATCH || m->kind == GRPC_KEEP_ALIVE || m->kind == GRPC_REFLECTION ||
                m->kind == GRPC_DISCOVERY;
    return both ? "bidi_stream" : grpc_method_is_unary(m) ? "unary" : "server_stream";
}

/* ---- counting ---- */

/* Returns the counters for the client's API version, and caches the slot in *client. */
static struct metric_client *client_of(struct metrics *m, const struct http_request *head,
                                       uint8_t *client)
{
    struct span version;
    if (*client)
        return &m->clients[*client - 1];
    uint8_t i = 0;
    if (http_header_find(head, "client-api-version", &version) && version.len)
        for (i = 1; i < METRIC_VERSIONS; i++)
            if (!m->clients[i].version[0] || span_is(version, m->clients[i].version))
                break;
    bool plain = i && i < METRIC_VERSIONS && version.len < METRIC_VERSION_MAX;
    for (size_t k = 0; plain && k < version.len; k++)
        plain = (version.data[k] >= '0' && version.data[k] <= '9') || version.data[k] == '.';
    if (plain && !m->clients[i].version[0])
        memcpy(m->clients[i].version, version.data, version.len);
    i = !i ? 0 : plain ? i : METRIC_VERSIONS;
    *client = (uint8_t)(i + 1);
    return &m->clients[i];
}

void metric_count_grpc_start(struct metrics *m, const struct grpc_method *method,
                             const struct http_request *head, uint8_t *client)
{
    struct metric_client *c = client_of(m, head, client);
    m->methods[method->number].started++;
    c->unary += grpc_method_is_unary(method);
    c->stream += !grpc_method_is_unary(method);
}

void metric_count_grpc_finish(struct metrics *metrics, const struct grpc_method *method, int code,
                              int64_t ms)
{
    struct metric_method *m = &metrics->methods[method->number];
    struct histogram *durations = &m->took[code == 0];
    int i = 0;
    CHECK(code >= 0 && code < METRIC_CODES && ms >= 0);
    while (i < METRIC_HANDLING && ms > handling_ms[i])
        i++;
    m->handled[code]++;
    m->handling[i]++;
    m->handling_count++;
    m->handling_seconds += (double)ms / 1000;
    durations->first_us = DURATION_FIRST_US;
    durations->n = DURATION_BUCKETS;
    histogram_add(durations, ms * 1000);
}

/* ---- output ---- */

static void labels_of(const struct grpc_method *e, char *out, size_t size)
{
    snprintf(out, size, "grpc_type=\"%s\",grpc_service=\"%s\",grpc_method=\"%s\"", type_of(e),
             e->service, e->name);
}

static void counter_by_method(const struct metrics *m, const char *name, const char *text,
                              size_t offset, struct buf *out)
{
    char labels[200];
    metric_write_header(out, name, text, "counter");
    for (int i = 0; i < grpc_method_count(); i++) {
        const uint8_t *at = (const uint8_t *)&m->methods[i] + offset;
        labels_of(grpc_method_by_index(i), labels, sizeof(labels));
        buf_format(out, "%s{%s} %llu\n", name, labels,
                   (unsigned long long)*(const uint64_t *)(const void *)at);
    }
}

/* Writes every status code from the start, so that rate() sees the first failure. */
static void write_handled(const struct metrics *m, struct buf *out)
{
    char labels[200];
    metric_write_header(out, "grpc_server_handled_total", "gRPC calls completed, by status",
                        "counter");
    for (int i = 0; i < grpc_method_count(); i++) {
        labels_of(grpc_method_by_index(i), labels, sizeof(labels));
        for (int c = 0; c < METRIC_CODES; c++)
            buf_format(out, "grpc_server_handled_total{%s,grpc_code=\"%s\"} %llu\n", labels,
                       codes[c], (unsigned long long)m->methods[i].handled[c]);
    }
}

static void write_handling_seconds(const struct metrics *m, struct buf *out)
{
    static const char name[] = "grpc_server_handling_seconds";
    char labels[200];
    metric_write_header(out, name, "duration of gRPC calls", "histogram");
    for (int i = 0; i < grpc_method_count(); i++) {
        const struct metric_method *x = &m->methods[i];
        uint64_t sum = 0;
        labels_of(grpc_method_by_index(i), labels, sizeof(labels));
        for (int k = 0; k < METRIC_HANDLING; k++) {
            sum += x->handling[k];
            buf_format(out, "%s_bucket{%s,le=\"%g\"} %llu\n", name, labels,
                       (double)handling_ms[k] / 1000, (unsigned long long)sum);
        }
        buf_format(out, "%s_bucket{%s,le=\"+Inf\"} %llu\n%s_sum{%s} %.9g\n%s_count{%s} %llu\n",
                   name, labels, (unsigned long long)x->handling_count, name, labels,
                   x->handling_seconds, name, labels, (unsigned long long)x->handling_count);
    }
}

static void write_client_requests(const struct metrics *m, struct buf *out)
{
    static const char name[] = "etcd_server_client_requests_total";
    metric_write_header(out, name, "gRPC calls started, by the API version that the client reports",
                        "counter");
    for (int i = 0; i <= METRIC_VERSIONS; i++) {
        const struct metric_client *c = &m->clients[i];
        const char *version = i == 0 ? "unknown" : i == METRIC_VERSIONS ? "other" : c->version;
        if (!c->unary && !c->stream)
            continue;
        buf_format(out, "%s{type=\"unary\",client_api_version=\"%s\"} %llu\n", name, version,
                   (unsigned long long)c->unary);
        buf_format(out, "%s{type=\"stream\",client_api_version=\"%s\"} %llu\n", name, version,
                   (unsigned long long)c->stream);
    }
}

/* Writes only the methods that were called. etcd also creates each series on first use. */
static void write_request_durations(const struct metrics *m, struct buf *out)
{
    static const char name[] = "etcd_server_request_duration_seconds";
    char labels[100];
    metric_write_header(out, name, "time from the start of a request to its response", "histogram");
    for (int i = 0; i < grpc_method_count(); i++)
        for (int good = 0; good < 2; good++) {
            const struct histogram *h = &m->methods[i].took[good];
            const struct grpc_method *e = grpc_method_by_index(i);
            if (!h->count || e->kind != GRPC_UNARY)
                continue;
            snprintf(labels, sizeof(labels), "type=\"%s\",success=\"%s\",",
                     strcmp(e->name, "Compact") == 0 ? "Compaction" : e->name,
                     good ? "true" : "false");
            metric_write_histogram(out, name, labels, h);
        }
}

void metric_write_grpc_series(const struct metrics *m, bool extensive, struct buf *out)
{
    CHECK(grpc_method_count() <= METRIC_METHODS);
    counter_by_method(m, "grpc_server_started_total", "gRPC calls started",
                      offsetof(struct metric_method, started), out);
    counter_by_method(m, "grpc_server_msg_received_total", "messages from clients",
                      offsetof(struct metric_method, received), out);
    counter_by_method(m, "grpc_server_msg_sent_total", "messages to clients",
                      offsetof(struct metric_method, sent), out);
    write_handled(m, out);
    if (extensive)
        write_handling_seconds(m, out);
    write_request_durations(m, out);
    write_client_requests(m, out);
}

void metric_print_grpc_markdown(void)
{
    printf("| `grpc_server_started_total` | counter by method | gRPC calls started |\n"
           "| `grpc_server_handled_total` | counter by method and code | gRPC calls completed |\n"
           "| `grpc_server_msg_received_total` | counter by method | messages from clients |\n"
           "| `grpc_server_msg_sent_total` | counter by method | messages to clients |\n"
           "| `grpc_server_handling_seconds` | histogram by method, seconds | duration of gRPC "
           "calls; only with `metrics: extensive` |\n"
           "| `etcd_server_request_duration_seconds` | histogram by type and success, seconds | "
           "time from the start of a request to its response; the resolution is one event loop "
           "iteration |\n"
           "| `etcd_server_client_requests_total` | counter by type and API version | gRPC calls "
           "started, by the API version that the client reports |\n");
}
