/* project_key: who makes a call, for the defaults that depend on it. No function authorizes
 * anything; the pipeline checks the credential and its permissions afterwards. */
#pragma once
#include "api/rest/project_key.h"

struct call;

/* Returns the user that the call's credential names, or an empty span. */
struct span call_user_name(const struct call *call);
/* True if the caller is a project's application key. The spans of *out are valid until users or
 * roles change. */
bool call_application_key(const struct call *call, struct project_role *out);
/* Like call_application_key, but any other caller can select a project with headers. The
 * environment is then empty unless that is selected too. */
bool call_selected_project(const struct call *call, struct project_role *out);
/* Reads the headers that select a project, and completes the request for it. Returns false if the
 * request is unchanged. */
bool call_complete_request(struct call *call);
/* Returns the full name of an environment that the caller has named. */
struct span call_expand_environment(const struct call *call, struct span name, struct arena *arena);
