/* project_key: who makes a call, for the defaults that depend on it. Neither function authorizes
 * anything; the pipeline checks the credential and its permissions afterwards. */
#pragma once
#include "api/rest/project_key.h"

struct call;

/* Returns the user that the call's credential names, or an empty span. */
struct span call_user_name(const struct call *call);
/* True if the caller is a project's application key. The spans of *out are valid until users or
 * roles change. */
bool call_application_key(const struct call *call, struct project_role *out);
