/* Metrics of the traffic with each other member, under etcd's names. */
#include <stdio.h>
#include "base/check.h"
#include "node/params/metric.h"

enum { ROUND_TRIP_FIRST_US = 100, ROUND_TRIP_BUCKETS = 16 }; /* etcd's rafthttp/metrics.go */

struct metric_peer *metric_find_or_add_peer(struct metrics *m, uint64_t id)
{
    struct metric_peer *p = m->peers;
    CHECK(id != 0);
    for (size_t i = 0; i < METRIC_PEERS && p->id != id; i++)
        if (m->peers[i].id == id || m->peers[i].last_use < p->last_use)
            p = &m->peers[i];
    if (p->id != id)
        *p = (struct metric_peer){
            .id = id, .round_trip = { .first_us = ROUND_TRIP_FIRST_US, .n = ROUND_TRIP_BUCKETS }
        };
    p->last_use = ++m->peer_uses;
    return p;
}

void metric_write_peer_series(const struct metrics *m, struct buf *out)
{
    static const struct {
        const char *name, *label, *text;
        size_t offset;
    } counters[] = {
        { "etcd_network_peer_sent_bytes_total", "To", "bytes to a member",
          offsetof(struct metric_peer, sent_bytes) },
        { "etcd_network_peer_received_bytes_total", "From", "bytes from a member",
          offsetof(struct metric_peer, received_bytes) },
        { "etcd_network_peer_sent_failures_total", "To",
          "messages to a member that could not be sent",
          offsetof(struct metric_peer, sent_failures) },
    };
    for (size_t k = 0; k < sizeof(counters) / sizeof(counters[0]); k++) {
        metric_write_header(out, counters[k].name, counters[k].text, "counter");
        for (int i = 0; i < METRIC_PEERS && m->peers[i].id; i++) {
            const uint8_t *at = (const uint8_t *)&m->peers[i] + counters[k].offset;
            buf_format(out, "%s{%s=\"%llx\"} %llu\n", counters[k].name, counters[k].label,
                       (unsigned long long)m->peers[i].id,
                       (unsigned long long)*(const uint64_t *)(const void *)at);
        }
    }
    static const char name[] = "etcd_network_peer_round_trip_time_seconds";
    metric_write_header(out, name, "round-trip time to a member, as measured by TCP", "histogram");
    for (int i = 0; i < METRIC_PEERS && m->peers[i].id; i++) {
        char labels[40];
        snprintf(labels, sizeof(labels), "To=\"%llx\",", (unsigned long long)m->peers[i].id);
        metric_write_histogram(out, name, labels, &m->peers[i].round_trip);
    }
}

void metric_print_peer_markdown(void)
{
    printf("| `etcd_network_peer_sent_bytes_total`, `..._received_bytes_total`, "
           "`..._sent_failures_total` | counter by member | bytes sent to and received from each "
           "member, and failed sends |\n"
           "| `etcd_network_peer_round_trip_time_seconds` | histogram by member, seconds | "
           "round-trip time as measured by TCP, sampled once a second |\n");
}
