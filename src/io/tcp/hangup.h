/* hangup: detects that the peer has closed a connection, without reading from it. */
#pragma once
#include <stdbool.h>

/* True after a close, half-close or reset by the peer, even if some input is still unread. */
bool tcp_peer_has_closed(int fd);
