/* Tests the UDP server socket: source addresses of responses, batching, and bind errors. */
#include "io/udp/udp.h"
#include <arpa/inet.h>
#include <poll.h>
#include <stdio.h>
#include <string.h>
#include <sys/socket.h>
#include <unistd.h>
#include "base/test.h"

static struct alloc heap;

static struct udp *open_at(const char *host)
{
    struct tcp_address a = { .port = "0" };
    struct udp *u = NULL;
    char why[TCP_WHY_MAX];
    alloc_heap(&heap);
    snprintf(a.host, sizeof(a.host), "%s", host);
    return udp_open(&heap, &a, &u, why) == ERR_OK ? u : NULL;
}

/* Returns a connected socket, which accepts responses only from the address that it sends to. */
static int client(const struct udp *u, const char *address)
{
    struct sockaddr_in to = { .sin_family = AF_INET, .sin_port = htons(udp_port(u)) };
    int fd = socket(AF_INET, SOCK_DGRAM | SOCK_CLOEXEC, 0);
    inet_pton(AF_INET, address, &to.sin_addr);
    return connect(fd, (struct sockaddr *)&to, sizeof(to)) == 0 ? fd : -1;
}

static size_t wait_and_receive(struct udp *u, struct udp_datagram **d)
{
    struct pollfd p = { udp_fd(u), POLLIN, 0 };
    return poll(&p, 1, 2000) == 1 ? udp_receive(u, d) : 0;
}

static bool answers_from(struct udp *u, const char *address)
{
    struct udp_datagram *d;
    char back[16];
    int fd = client(u, address);
    if (fd < 0 || send(fd, "ask", 3, 0) != 3 || wait_and_receive(u, &d) != 1)
        return false;
    bool good = span_is(d[0].in, "ask") &&
                memcmp(d[0].from, "\0\0\0\0\0\0\0\0\0\0\xff\xff\x7f\0\0\1", 16) == 0;
    memcpy(d[0].out, "answer", 6);
    d[0].out_len = 6;
    struct pollfd p = { fd, POLLIN, 0 };
    good = good && udp_send_responses(u) == 0 && poll(&p, 1, 2000) == 1 &&
           recv(fd, back, sizeof(back), 0) == 6 && memcmp(back, "answer", 6) == 0;
    close(fd);
    return good;
}

TEST(udp_answers_from_where_it_was_asked)
{
    static const char *const hosts[] = { "127.0.0.1", "0.0.0.0", "" };
    for (size_t i = 0; i < sizeof(hosts) / sizeof(hosts[0]); i++) {
        struct udp *u = open_at(hosts[i]);
        EXPECT(u && answers_from(u, "127.0.0.1"));
        EXPECT(i == 0 || answers_from(u, "127.0.0.2"));
        udp_close(u);
        EXPECT(heap.used == 0);
    }
}

TEST(udp_takes_batches)
{
    static char large[UDP_IN_BYTES + 1];
    struct udp_datagram *d;
    struct udp *u = open_at("127.0.0.1");
    EXPECT(u && udp_receive(u, &d) == 0 && udp_send_responses(u) == 0);
    int fd = client(u, "127.0.0.1");
    EXPECT(send(fd, large, sizeof(large), 0) == sizeof(large));
    for (int i = 1; i < UDP_BATCH + 2; i++)
        EXPECT(send(fd, "x", 1, 0) == 1);
    EXPECT(wait_and_receive(u, &d) == UDP_BATCH && d[0].in.len == 0 && d[1].in.len == 1);
    for (int i = 0; i < UDP_BATCH; i += 2) { /* responds to every second datagram */
        d[i].out[0] = (uint8_t)i;
        d[i].out_len = 1;
    }
    EXPECT(udp_send_responses(u) == 0);
    for (int i = 0; i < UDP_BATCH; i += 2)
        EXPECT(recv(fd, large, sizeof(large), 0) == 1 && large[0] == i);
    EXPECT(udp_receive(u, &d) == 2 && udp_receive(u, &d) == 0);
    close(fd);
    udp_close(u);
}

TEST(udp_tells_why_it_cannot_listen)
{
    struct udp *u = open_at("127.0.0.1"), *second = NULL;
    struct tcp_address a = { .host = "127.0.0.1" }, local = { .host = "/tmp/x" };
    char why[TCP_WHY_MAX];
    EXPECT(u != NULL);
    snprintf(a.port, sizeof(a.port), "%u", udp_port(u));
    EXPECT(udp_open(&heap, &a, &second, why) == ERR_IO && strstr(why, "in use"));
    EXPECT(udp_open(&heap, &local, &second, why) == ERR_IO && strstr(why, "unix socket"));
    udp_close(u);
}
