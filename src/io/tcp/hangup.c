/* Detects a closed connection with Linux's POLLRDHUP. */
#include "io/tcp/hangup.h"
#include <poll.h>

bool tcp_peer_has_closed(int fd)
{
    struct pollfd p = { .fd = fd, .events = POLLRDHUP };
    return poll(&p, 1, 0) == 1 && (p.revents & POLLRDHUP);
}
