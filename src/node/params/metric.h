/* metric: the metrics of metric.def and their Prometheus text format. Not thread-safe. */
#pragma once
#include <stdbool.h>
#include <stdint.h>
#include "base/buf.h"
#include "link/peer/peer.h"
#include "wire/oidc/oidc.h"

enum {
    METRIC_BUCKETS = 20, /* maximum per histogram */
    METRIC_METHODS = 80,
    METRIC_CODES = 17,
    METRIC_PEERS = 64,   /* members with their own series; more than can be connected at once */
    METRIC_VERSIONS = 8, /* client API versions tracked; more count as "other" */
    METRIC_VERSION_MAX = 16,
    METRIC_HANDLING = 11,
};

/* Bucket i counts values up to first_us * 2^i. One extra bucket counts the larger values. */
struct histogram {
    int64_t first_us;
    int n; /* number of buckets with an upper limit */
    uint64_t buckets[METRIC_BUCKETS + 1];
    uint64_t count;
    double sum_seconds;
};

/* The metrics of one gRPC method. */
struct metric_method {
    uint64_t started, received, sent, handled[METRIC_CODES];
    struct histogram took[2]; /* etcd's request_duration: [0] failures, [1] successes */
    uint64_t handling[METRIC_HANDLING + 1];
    uint64_t handling_count;
    double handling_seconds;
};

struct metric_peer {
    uint64_t id;
    uint64_t last_use; /* the value of peer_uses when this entry was last looked up */
    uint64_t sent_bytes, received_bytes, sent_failures;
    struct histogram round_trip;
};

/* Calls by clients that send the same client-api-version. */
struct metric_client {
    char version[METRIC_VERSION_MAX];
    uint64_t unary, stream;
};

struct metrics {
#define COUNTER(field, name, text) uint64_t field;
#define GAUGE(field, name, text)
#define HISTOGRAM(field, name, first_us, n, text) struct histogram field;
#include "node/params/metric.def"
#undef COUNTER
#undef GAUGE
#undef HISTOGRAM
    uint64_t peer_refused[PEER_REFUSALS];
    uint64_t oidc_faults[OIDC_FAULTS];
    struct metric_method methods[METRIC_METHODS];
    struct metric_peer peers[METRIC_PEERS];
    uint64_t peer_uses;
    /* Slot 0 is for clients that send no version. */
    struct metric_client clients[METRIC_VERSIONS + 1];
};

/* The current values of the gauges. */
struct gauges {
#define COUNTER(field, name, text)
#define GAUGE(field, name, text) double field;
#define HISTOGRAM(field, name, first_us, n, text)
#include "node/params/metric.def"
#undef COUNTER
#undef GAUGE
#undef HISTOGRAM
};

bool metric_is_valid_detail_level(const char *kind); /* true for "basic" and "extensive" */
void metric_open(struct metrics *m);
void histogram_add(struct histogram *h, int64_t us);

/* ---- metric_grpc.c: gRPC calls, by method ---- */

struct grpc_method;
struct http_request;
/* Counts the start of a gRPC call. *client_version_slot caches, for the connection, which counter
 * the client's API version uses; it must be 0 at first. */
void metric_count_grpc_start(struct metrics *m, const struct grpc_method *method,
                             const struct http_request *head, uint8_t *client_version_slot);
void metric_count_grpc_finish(struct metrics *metrics, const struct grpc_method *method, int code,
                              int64_t ms);
void metric_write_grpc_series(const struct metrics *m, bool extensive, struct buf *out);
void metric_print_grpc_markdown(void);
const char *metric_grpc_code_name(int code); /* such as "DeadlineExceeded" */

/* ---- metric_peer.c: other members ---- */

/* If the table is full, a new member replaces the least recently used one, so do not keep the
 * result. */
struct metric_peer *metric_find_or_add_peer(struct metrics *m, uint64_t id);
void metric_write_peer_series(const struct metrics *m, struct buf *out);
void metric_print_peer_markdown(void);

/* ---- text output ---- */

/* Writes the "# HELP" and "# TYPE" lines. */
void metric_write_header(struct buf *out, const char *name, const char *text, const char *type);
/* Writes a histogram's series. labels is empty or like "a=\"b\",", with a comma after each
 * label. */
void metric_write_histogram(struct buf *out, const char *name, const char *labels,
                            const struct histogram *h);

/* Writes the body of /metrics. extensive adds latency histograms by method. */
void metric_write_prometheus_text(const struct metrics *m, const struct gauges *g, uint64_t member,
                                  bool extensive, struct buf *out);
void metric_print_markdown(void); /* prints docs/reference/metrics.md */
