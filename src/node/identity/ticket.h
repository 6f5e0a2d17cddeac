/* ticket: a signed URL parameter that permits subscribing to flag changes. A browser's EventSource
 * cannot send headers, so the bulk evaluation response contains a URL that carries the caller's
 * identity (OFREP ADR-0008).
 *
 * A ticket has the form "EXPIRES.USER.ORIGIN.MAC", and is valid only for the events of one
 * environment. ORIGIN identifies the credential with which the ticket was obtained, so revoking
 * that credential revokes the ticket. ORIGIN is absent before cluster version 10.
 *
 * The signing key is root's password hash, so any member can verify a ticket. Changing that
 * password revokes all tickets, and no tickets are issued while root has no password. The user's
 * read permissions are checked as usual. */
#pragma once
#include <stdbool.h>
#include "base/span.h"

struct call;
struct http_request;

/* True if the request carries a valid ticket; call->caller.who is then the ticket's user. */
bool url_ticket_authenticate(struct call *call, const struct http_request *head);
/* Returns when the stream that a ticket opened must end, in Unix milliseconds: 0 if never,
 * and a time in the past if the ticket or its credential is no longer valid. */
int64_t url_ticket_expiry_ms(struct call *call);
