/* timeout: changes the timeout of a socket from tcp_connect. */
#pragma once
#include <stdint.h>

/* The timeout applies to each read and write; 0 means none. */
void tcp_set_timeout(int fd, int64_t timeout_ms);
