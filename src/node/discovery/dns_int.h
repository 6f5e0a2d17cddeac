/* dns_int: what the files of the DNS door share. */
#pragma once
#include "api/dns/dns.h"
#include "io/udp/udp.h"
#include "node/discovery/discovery_int.h"

enum {
    DNS_SOCKETS_MAX = 16,   /* addresses of listen-dns */
    DNS_STREAMS_MAX = 1000, /* connections over TCP; a further one ends the longest idle */
    DNS_STREAM_IDLE_MS = 10000,
    DNS_STREAM_BYTES = 4096, /* of a question over TCP */
    DNS_TOLD_MS = 60000,     /* between two lines about clients that are not allowed */
};

/* One client over TCP (RFC 7766): questions behind their length, answered in order. */
struct dns_stream {
    struct dns_door *door;
    struct dns_stream *next, **place;
    int fd;
    uint8_t from[16];
    int64_t since_ms; /* it was last heard, or took something */
    bool over;        /* ends when all is sent */
    size_t came;
    uint8_t in[2 + DNS_STREAM_BYTES];
    struct buf out; /* what the socket has not taken */
    size_t sent;
};

struct dns_door {
    struct node *node;
    struct zone *zone;
    struct networks allowed;
    struct arena arena; /* scratch of one answer */
    struct udp *udp[DNS_SOCKETS_MAX];
    int tcp[DNS_SOCKETS_MAX];
    size_t n;
    struct dns_stream *streams;
    size_t n_streams;
    bool full;                /* no descriptor is left: nobody is accepted until the next sweep */
    int64_t dropped, told_ms; /* since then so many were dropped */
    char dropped_from[TCP_ADDRESS_MAX];
    uint8_t room[2 + DNS_TCP_BYTES]; /* an answer over TCP, behind its length */
};

/* dns.c: the answer's length; 0: none. */
size_t dns_door_answer(struct dns_door *d, const uint8_t from[16], struct span message, bool udp,
                       uint8_t *room, size_t most);
/* Whether the client may ask; if not, it is counted. */
bool dns_door_allows(struct dns_door *d, const uint8_t address[16]);

/* dns_stream.c */
void dns_stream_accept(void *context, int listener, int events); /* context: the door */
void dns_stream_sweep(struct dns_door *d);
void dns_stream_close_all(struct dns_door *d);
