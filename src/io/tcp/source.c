/* Asks the kernel for a route's source address by connecting a UDP socket. */
#include "io/tcp/source.h"
#include <netdb.h>
#include <sys/socket.h>
#include <unistd.h>

bool tcp_find_source_address(const char *to, char out[TCP_PEER_MAX])
{
    struct addrinfo hints = { .ai_socktype = SOCK_DGRAM, .ai_flags = AI_NUMERICHOST }, *list;
    struct sockaddr_storage storage;
    struct sockaddr *source = (struct sockaddr *)&storage;
    socklen_t len = sizeof(storage);
    if (getaddrinfo(to, "9", &hints, &list) != 0) /* The port does not matter. */
        return false;
    int fd = socket(list->ai_family, SOCK_DGRAM | SOCK_CLOEXEC, 0);
    bool found = fd >= 0 && connect(fd, list->ai_addr, list->ai_addrlen) == 0 &&
                 getsockname(fd, source, &len) == 0 &&
                 getnameinfo(source, len, out, TCP_PEER_MAX, NULL, 0, NI_NUMERICHOST) == 0;
    if (fd >= 0)
        close(fd);
    freeaddrinfo(list);
    return found;
}
