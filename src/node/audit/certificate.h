/* certificate: what the audit log tells of a request for a certificate, or for its revocation. */
#pragma once
#include "base/cert.h"

struct call;

struct audit_certificate {
    bool revokes;
    struct span store, role, serial; /* each is empty while it is unknown */
    struct cert_list names;          /* may hold any bytes */
};
/* Saves a copy for the call's record, in place of an earlier one. */
void audit_save_certificate(struct call *call, const struct audit_certificate *c);
