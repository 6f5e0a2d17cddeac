/* source: finds the local IP address that this machine uses to reach a given remote address. */
#pragma once
#include "io/tcp/tcp.h"

/* Looks up the local IP address of the route to the IP address `to`. Sends nothing and does not
 * block. Returns false if there is no route. */
bool tcp_find_source_address(const char *to, char out[TCP_PEER_MAX]);
