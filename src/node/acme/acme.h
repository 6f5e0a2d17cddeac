/* acme: the ACME protocol (RFC 8555) for the CAs of node/pki, below /v1/pki/NAME/acme/.
 *
 * An account is bound to a project's key, and acts as that key. The grant decides which names it
 * gets, so there are no challenges, and the server connects to nobody.
 *
 * A nonce is a time with a MAC, so every member can check it, and none records it. It can therefore
 * be used twice. In return, each write is safe to repeat: an account is named by its public key and
 * an order by its request, an order gets one certificate, and a change of an account needs a newer
 * nonce than the last one. */
#pragma once
#include "api/http/http.h"
#include "node/call/call.h"

enum {
    ACME_NONCE_MS = 10 * 60 * 1000,
    ACME_ORDER_MS = 60 * 60 * 1000, /* It must outlast the nonce of its request. */
    ACME_ACCOUNT_DAYS = 90,         /* after its creation, or its last certificate's expiry */
    ACME_ACCOUNTS_MAX = 10000,      /* of a project's key at one CA */
    ACME_ORDERS_MAX = 1000,         /* likewise */
    ACME_CONTACTS_MAX = 10,
    ACME_JOBS_MAX = 1000, /* requests that wait for the check of their signature */
};

extern const struct subsystem acme_subsystem;

bool acme_handles_path(struct span path);
void acme_handle_request(struct call *call, const struct http_request *r);
http_error_encoder acme_build_error;
/* Answers the REST route that gives a project's key its external account binding. */
void acme_handle_rest(struct call *call);
