/* ticket: a signed URL parameter that permits subscribing to flag changes. A browser's EventSource
 * cannot send headers, so the bulk evaluation response names a URL that carries the caller's
 * identity (OFREP ADR-0008). The ticket is "EXPIRES.USER.ORIGIN.MAC" and is valid only for the
 * events of one environment. ORIGIN, which is absent before cluster version 10, is the caller's
 * credential; revoking the credential revokes the ticket.
 *
 * Any member can verify a ticket, because the signing key is root's password hash. Changing that
 * password therefore revokes all tickets, and there are no tickets while root has no password. The
 * user's read permissions are checked as usual. */
#pragma once
#include <stdbool.h>
#include "base/span.h"

struct call;
struct http_request;

/* True if the request carries a valid ticket; call->caller.who is then the ticket's user. */
bool url_ticket_authenticate(struct call *call, const struct http_request *head);
/* True if the credential behind the URL ticket that opened this stream has been revoked. */
bool url_ticket_is_revoked(struct call *call);
