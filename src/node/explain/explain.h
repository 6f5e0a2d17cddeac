/* explain: tells who is allowed to do something, and which role, policy or guard decides. It has no
 * rules of its own: it builds the request that a user would send, and passes it to the functions
 * that authorize real requests. */
#pragma once
#include "base/span.h"

struct call;
struct call_resource;
struct node;

void explain_handle_rest(struct call *call); /* GET /v1/can-i and /v1/who-can */

/* Returns a message that names the first of the permissions that the user lacks, or NULL. It is
 * valid for this event loop iteration. The user must already know the names in `needs`, and the
 * first entry must be in the environment that the user has asked about. */
const char *explain_denial(struct node *n, struct span user, const struct call_resource *needs,
                           size_t n_needs);
/* The same for a REST request that has been denied. */
const char *explain_rest_denial(struct call *call);
/* Tells a member or key of the request's project its role and who can help. Returns NULL for any
 * other caller. */
const char *explain_rest_help(struct call *call);
