/* ticket: the right to hear when flags change, in an address. A browser's EventSource sends no
 * header, so the answer with all flags names an address that carries its caller's right (OFREP
 * ADR-0008): "EXPIRES.USER.ORIGIN.MAC", for the events of one environment and nothing else. It
 * ends with ORIGIN, the credential of that caller, which is absent before cluster version 10.
 *
 * Any member can check it: the key is made of what the password of the user root is kept as. So a
 * new password ends all tickets, and while root has none there are none. What the user may read is
 * looked at as ever. */
#pragma once
#include <stdbool.h>
#include "base/span.h"

struct call;
struct http_request;

/* Whether the request brings one that is good; then call->caller.who is its user. */
bool ticket_prove(struct call *call, const struct http_request *head);
bool ticket_has_ended(struct call *call); /* the credential behind the ticket of an open stream */
