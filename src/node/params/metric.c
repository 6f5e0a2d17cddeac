/* Writes the metrics in Prometheus text format, and their reference page. */
#include "node/params/metric.h"
#include <stdio.h>
#include <string.h>
#include "base/check.h"
#include "base/version.h"
#include "io/process/process.h"

bool metric_is_valid_detail_level(const char *kind)
{
    return strcmp(kind, "basic") == 0 || strcmp(kind, "extensive") == 0;
}

void metric_open(struct metrics *m)
{
    *m = (struct metrics){ 0 };
#define COUNTER(field, name, text)
#define GAUGE(field, name, text)
#define HISTOGRAM(field, name, first, buckets, text)                                               \
    m->field.first_us = first;                                                                     \
    m->field.n = buckets;
#include "node/params/metric.def"
#undef COUNTER
#undef GAUGE
#undef HISTOGRAM
}

void histogram_add(struct histogram *h, int64_t us)
{
    CHECK(us >= 0 && h->n <= METRIC_BUCKETS);
    int i = 0;
    while (i < h->n && us > h->first_us << i)
        i++;
    h->buckets[i]++;
    h->count++;
    h->sum_seconds += (double)us / 1e6;
}

void metric_write_header(struct buf *out, const char *name, const char *text, const char *type)
{
    buf_format(out, "# HELP %s %s\n# TYPE %s %s\n", name, text, name, type);
}

static void write_counter(struct buf *out, const char *name, const char *text, uint64_t value)
{
    metric_write_header(out, name, text, "counter");
    buf_format(out, "%s %llu\n", name, (unsigned long long)value);
}

static void write_gauge(struct buf *out, const char *name, const char *text, double value)
{
    metric_write_header(out, name, text, "gauge");
    buf_format(out, "%s %.17g\n", name, value);
}

void metric_write_histogram(struct buf *out, const char *name, const char *labels,
                            const struct histogram *h)
{
    uint64_t sum = 0;
    int only = labels[0] ? (int)strlen(labels) - 1 : 0; /* length without the trailing comma */
    const char *open = only ? "{" : "", *close = only ? "}" : "";
    for (int i = 0; i < h->n; i++) {
        sum += h->buckets[i];
        buf_format(out, "%s_bucket{%sle=\"%g\"} %llu\n", name, labels,
                   (double)(h->first_us << i) / 1e6, (unsigned long long)sum);
    }
    buf_format(out, "%s_bucket{%sle=\"+Inf\"} %llu\n", name, labels, (unsigned long long)h->count);
    buf_format(out, "%s_sum%s%.*s%s %.9g\n%s_count%s%.*s%s %llu\n", name, open, only, labels, close,
               h->sum_seconds, name, open, only, labels, close, (unsigned long long)h->count);
}

static void write_histogram(struct buf *out, const char *name, const char *text,
                            const struct histogram *h)
{
    metric_write_header(out, name, text, "histogram");
    metric_write_histogram(out, name, "", h);
}

static void refused_text(const struct metrics *m, struct buf *out)
{
    metric_write_header(out, "confman_peer_refused_total", "peer connections refused, by reason",
                        "counter");
    for (unsigned i = 1; i < PEER_REFUSALS; i++)
        buf_format(out, "confman_peer_refused_total{reason=\"%s\"} %llu\n", peer_refusal_name(i),
                   (unsigned long long)m->peer_refused[i]);
}

static void oidc_errors_text(const struct metrics *m, struct buf *out)
{
    metric_write_header(out, "confman_oidc_faults_total",
                        "OIDC tokens and logins refused, by reason", "counter");
    for (unsigned i = 1; i < OIDC_FAULTS; i++)
        buf_format(out, "confman_oidc_faults_total{reason=\"%s\"} %llu\n",
                   oidc_validation_error_name(i), (unsigned long long)m->oidc_faults[i]);
}

/* Writes an info metric: its value is always 1, and the label carries the information. */
static void write_info(struct buf *out, const char *name, const char *text, const char *label,
                       const char *value)
{
    metric_write_header(out, name, text, "gauge");
    buf_format(out, "%s{%s=\"%s\"} 1\n", name, label, value);
}

static void identity_text(uint64_t member, struct buf *out)
{
    char id[20];
    snprintf(id, sizeof(id), "%llx", (unsigned long long)member);
    write_info(out, "etcd_server_id", "ID of this member", "server_id", id);
    write_info(out, "etcd_server_version", "version of the etcd API that this member serves",
               "server_version", ETCD_VERSION);
    write_info(out, "etcd_cluster_version", "version of the etcd API that all members serve",
               "cluster_version", ETCD_CLUSTER_VERSION);
    write_info(out, "confman_version", "version of confman", "version", CONFMAN_VERSION);
}

void metric_write_prometheus_text(const struct metrics *m, const struct gauges *g, uint64_t member,
                                  bool extensive, struct buf *out)
{
    struct process_usage usage;
    process_usage(&usage);
#define COUNTER(field, name, text) write_counter(out, name, text, m->field);
#define GAUGE(field, name, text) write_gauge(out, name, text, g->field);
#define HISTOGRAM(field, name, first_us, n, text) write_histogram(out, name, text, &m->field);
#include "node/params/metric.def"
#undef COUNTER
#undef GAUGE
#undef HISTOGRAM
    metric_write_header(out, "process_cpu_seconds_total", "user and system CPU time", "counter");
    buf_format(out, "process_cpu_seconds_total %.9g\n", usage.cpu_seconds);
    identity_text(member, out);
    refused_text(m, out);
    oidc_errors_text(m, out);
    metric_write_peer_series(m, out);
    metric_write_grpc_series(m, extensive, out);
}

void metric_print_markdown(void)
{
    printf("# Metrics\n\n"
           "Each member serves these Prometheus metrics at `/metrics`. Generated from "
           "`src/node/params/metric.def` by `make docs`.\n\n"
           "| name | type | meaning |\n"
           "|---|---|---|\n");
#define COUNTER(field, name, text) printf("| `%s` | counter | %s |\n", name, text);
#define GAUGE(field, name, text) printf("| `%s` | gauge | %s |\n", name, text);
#define HISTOGRAM(field, name, first_us, n, text)                                                  \
    printf("| `%s` | histogram, seconds | %s |\n", name, text);
#include "node/params/metric.def"
#undef COUNTER
#undef GAUGE
#undef HISTOGRAM
    printf(
        "| `etcd_server_id`, `etcd_server_version`, `etcd_cluster_version`, `confman_version` | "
        "gauge | always 1; the label has the ID or version |\n"
        "| `process_cpu_seconds_total` | counter | user and system CPU time |\n"
        "| `confman_peer_refused_total` | counter by reason | peer connections refused |\n"
        "| `confman_oidc_faults_total` | counter by reason | OIDC tokens and logins refused. For "
        "`clock` or `expired`, synchronize the clocks. For `issuer`, `audience`, `tenant` or "
        "`code`, check `--oidc-issuer`, `--oidc-audience`, `--oidc-tenants` or "
        "`--oidc-redirect-url`. `user` or `claim`: a claim is missing or has another value. "
        "`client`: the client's ID or secret is wrong. `signature`: none of the issuer's keys "
        "signed the token |\n"
        "| `confman_rotation_stalled` | gauge by rotation | 1 if the rotation is failing or "
        "paused; "
        "only on the home region's leader |\n"
        "| `confman_rotation_waiting` | gauge by rotation, client and reason | 1 for each client "
        "that `confman doctor` names because it keeps an old password valid; only on that leader "
        "|\n| `confman_served_certificate_problem` | gauge by served_by and state | 1 for an "
        "instance that serves an expiring, expired or revoked certificate; only on the leader, and "
        "for about 100 |\n");
    printf("| `confman_region_up`, `confman_region_lag_seconds`, `confman_region_behind_records`, "
           "`confman_region_unconfirmed_records`, `confman_region_round_trip_seconds`, "
           "`confman_region_clock_offset_seconds` | gauge by peer | replication status of each "
           "other region, as in `confman region status` |\n"
           "| `confman_region_alarm` | gauge by kind and peer | 1 for each active alarm in "
           "`confman region status` |\n");
    metric_print_peer_markdown();
    metric_print_grpc_markdown();
}
