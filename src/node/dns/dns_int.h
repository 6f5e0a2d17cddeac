/* dns_int: declarations shared by the files of the DNS server. */
#pragma once
#include "api/dns/dns.h"
#include "io/udp/udp.h"
#include "node/call/call.h"
#include "node/host/host.h"
#include "node/params/slog.h"
#include "node/registry/registry.h"
#include "node/replica/replica.h"
#include "node/dns/dns.h"

enum {
    DNS_SOCKETS_MAX = 16, /* maximum addresses in --listen-dns */
    /* Maximum number of TCP connections. At the limit, a new connection evicts the one that has
     * been idle longest. */
    DNS_STREAMS_MAX = 1000,
    DNS_STREAM_IDLE_MS = 10000,
    DNS_STREAM_BYTES = 4096,     /* maximum size of a query over TCP */
    DNS_LOG_INTERVAL_MS = 60000, /* minimum time between log lines about refused clients */
    DNS_RECURSORS_MAX = 8,
    DNS_EXCHANGES_MAX = 256, /* distinct queries in flight to recursors; each has a socket */
    DNS_WAITERS_MAX = 2048,  /* maximum number of client queries that wait for recursors */
};

/* One TCP client (RFC 7766). Queries have a length prefix and are answered in order. */
struct dns_stream {
    struct dns_server *server;
    struct dns_stream *next, **place;
    int fd;
    uint8_t from[16];
    int64_t since_ms; /* time of the last successful read or write */
    bool over;        /* close once all output is sent */
    bool paused;      /* buffered queries wait for the next loop iteration */
    size_t came;
    uint8_t in[2 + DNS_STREAM_BYTES];
    struct buf out; /* output that the socket has not accepted yet */
    size_t sent;
    struct dns_waiter *waiter; /* the query that waits for a recursor; later ones wait behind it */
};

/* The queries that a UDP socket received last. */
struct dns_batch {
    struct udp_datagram *items;
    size_t n, answered;
};

/* The source of a query: either the TCP connection `stream`, or datagram number `index` of the last
 * batch that `udp` received. */
struct dns_client {
    const uint8_t *from; /* the IP address, in 16 bytes */
    struct dns_stream *stream;
    struct udp *udp;
    size_t index;
};

static inline struct dns_zone_settings dns_current_settings(const struct node *n)
{
    return (struct dns_zone_settings){ .answer_limit = (uint32_t)n->params.dns_answer_limit,
                                       .service_ttl_s = (uint32_t)n->params.dns_service_ttl,
                                       .node_ttl_s = (uint32_t)n->params.dns_node_ttl,
                                       .only_passing = n->params.dns_only_passing };
}

struct dns_server {
    struct node *node;
    struct dns_zone *zone;
    struct networks allowed, recursion_allowed;
    struct tcp_address recursors[DNS_RECURSORS_MAX];
    size_t n_recursors;
    struct dns_exchange *exchanges;
    size_t n_exchanges, n_waiters;
    struct arena arena; /* scratch memory for one response */
    struct udp *udp[DNS_SOCKETS_MAX];
    struct dns_batch batches[DNS_SOCKETS_MAX];
    int tcp[DNS_SOCKETS_MAX];
    size_t n;
    struct dns_stream *streams;
    size_t n_streams;
    bool full; /* out of descriptors; accepting resumes at the next tick */
    /* Number of queries dropped since the last log message, and the time of that message. */
    int64_t dropped, reported_ms;
    char dropped_from[TCP_ADDRESS_MAX];
    uint8_t buffer[2 + DNS_TCP_BYTES]; /* a TCP response with its length prefix */
};

/* Writes the response to `out` and returns its length, or 0 if there is none to send now. */
size_t dns_server_answer_query(struct dns_server *d, const struct dns_client *client,
                               struct span message, uint8_t *out, size_t out_size);
void dns_server_record_response_metrics(struct dns_server *d,
                                        const struct dns_zone_outcome *outcome);
/* True if the address may send queries. Counts the query as dropped otherwise. */
bool dns_server_is_client_allowed(struct dns_server *d, const uint8_t address[16]);

/* stream.c */
/* Accepts TCP connections on a listening socket. `context` is the struct dns_server. */
void dns_tcp_accept(void *context, int listener, int events);
void dns_tcp_tick(struct dns_server *d);
void dns_tcp_close_all(struct dns_server *d);
/* Sends the response to a forwarded query on TCP connection `s`, and then handles the connection's
 * next queries. The `len` bytes of the response must be at offset 2 of the server's `buffer`,
 * which leaves space for the length prefix. May close the connection. */
void dns_tcp_send_forwarded_response(struct dns_stream *s, size_t len);

/* forward.c */
/* Parses --dns-recursors. Returns false if it is invalid. */
bool dns_forward_parse_recursors(struct dns_server *d, const char *text);
/* Queries the recursors for the records that are missing from the response, and responds to the
 * client later. Returns false if a limit is reached or no recursor can be queried. */
bool dns_forward_to_recursors(struct dns_server *d, const struct dns_client *client,
                              struct span message, const uint8_t *response,
                              const struct dns_zone_forward *forward);
/* Call when the waiter's TCP connection has been closed. */
void dns_forward_on_tcp_client_closed(struct dns_waiter *w);
void dns_forward_cancel_all(struct dns_server *d); /* call after closing the streams */
