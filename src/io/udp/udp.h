/* udp: a UDP server socket. Datagrams are received in batches, and each response goes back to its
 * sender. Nothing blocks: a response that does not fit in the socket buffer is dropped, as the
 * network might drop it. */
#pragma once
#include <stddef.h>
#include <stdint.h>
#include "base/alloc.h"
#include "base/err.h"
#include "base/span.h"
#include "io/tcp/tcp.h"

enum {
    UDP_BATCH = 64,       /* datagrams received at once */
    UDP_IN_BYTES = 2048,  /* largest incoming datagram; longer ones are dropped */
    UDP_OUT_BYTES = 8192, /* largest response */
};

struct udp;

struct udp_datagram {
    struct span in;
    uint8_t from[16]; /* sender's address; IPv4 as ::ffff:a.b.c.d */
    uint8_t *out;     /* buffer for the response, UDP_OUT_BYTES long */
    size_t out_len;   /* 0 for no response */
};

/* Binds to the address that tcp_listen would use. On failure, returns ERR_IO and writes the reason
 * to why (TCP_WHY_MAX bytes). */
enum err udp_open(struct alloc *alloc, const struct tcp_address *a, struct udp **out,
                  char *why) MUST_CHECK;
void udp_close(struct udp *u);
int udp_fd(const struct udp *u); /* readable when a datagram has arrived */
uint16_t udp_port(const struct udp *u);

/* Receives up to UDP_BATCH datagrams, which are valid until the next call. */
size_t udp_receive(struct udp *u, struct udp_datagram **out);
/* Sends the responses for the last batch from udp_receive. Returns the number dropped. */
size_t udp_send_responses(struct udp *u);

/* The sender of a datagram and the address that it was sent to, for a later response. */
struct udp_sender {
    uint64_t address[16], control[8];
    size_t address_len, control_len;
};
/* Gets the sender of the datagram at index i of the last batch. */
void udp_get_sender(const struct udp *u, size_t i, struct udp_sender *out);
/* Returns false if the response is dropped. */
bool udp_send_to(struct udp *u, const struct udp_sender *to, struct span data);

/* Opens a non-blocking client socket at a random port that receives only from the numeric address
 * a. tcp_read, tcp_write and tcp_close work on it, one datagram at a time. Returns -1 on
 * failure. */
int udp_connect(const struct tcp_address *a);
