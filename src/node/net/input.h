/* input: tells the request scheduler whether the core thread keeps up with its clients' input. */
#pragma once
#include <stdbool.h>

struct net;

/* True if the core thread has used up this loop iteration's time for input, so more may wait. */
bool net_has_unread_input(const struct net *net);
