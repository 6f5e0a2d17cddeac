/* A resolver: asks one node after the other, by datagrams, for the SOA of "consul", whose serial is
 * the revision that the node has applied. An answer may be missing, never broken. */
#include <stdio.h>
#include "base/check.h"
#include "client.h"
#include "wire/dns/drive.h"

enum { DNS_PORT = 53, ASK_MIN_US = 5000, ASK_MAX_US = 200000 };

static struct {
    struct host *host;
    int fd;
    uint64_t life;
    int64_t serials[NODES_MAX]; /* newest told; of nodes by the last byte of their question's id */
    int next;
} r;

static struct dns_text text;

static void take(void *context)
{
    uint8_t message[DNS_UDP_BYTES];
    size_t n;
    CHECK(context == &r);
    while ((n = datagram_take(r.fd, message, sizeof(message))) > 0) {
        const char *shown = dns_format_response(&text, span_of(message, n));
        const char *soa = strstr(shown, "an consul SOA ns.consul hostmaster.consul ");
        long long serial;
        CHECK(message[1] < n_nodes);
        if (strncmp(shown, "2 q ", 4) == 0) /* it has no state yet */
            continue;
        if (!soa || sscanf(soa + 42, "%lld", &serial) != 1)
            violated("an answer without its SOA: %s", shown);
        counts[COUNT_RESOLVED]++;
        if (serial > r.serials[message[1]])
            r.serials[message[1]] = serial;
    }
}

static void ask(void *context, uint64_t life)
{
    uint8_t question[DNS_UDP_BYTES];
    CHECK(context == &r);
    if (life != r.life)
        return;
    struct span message = dns_build_query(question, "consul", DNS_SOA, SPAN_NONE);
    r.next = (r.next + 1) % n_nodes;
    question[0] = 0;
    question[1] = (uint8_t)r.next;
    datagram_send(r.fd, hosts[r.next].address, DNS_PORT, message);
    world_call(world_us + world_between(ASK_MIN_US, ASK_MAX_US), ask, &r, life);
}

void dns_client_open(void)
{
    r.host = host_add(false, "dns");
    r.fd = datagram_open(r.host, take, &r);
    memset(r.serials, 0, sizeof(r.serials));
    r.next = 0;
    ask(&r, ++r.life);
}

void dns_client_close(void)
{
    r.life++;
    datagram_close(r.fd);
}

bool dns_client_knows(int64_t revision)
{
    for (int i = 0; i < n_nodes; i++)
        if (r.serials[i] < revision)
            return false;
    return true;
}
