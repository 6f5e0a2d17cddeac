/* sdk_logins: keeps the file logins.json, in which the SDKs find the logins of the command line.
 *
 * Each entry has a token together with the endpoints and TLS settings that it belongs to, and an
 * SDK takes all or none of them. It uses the first entry whose "context" is CONFMAN_CONTEXT, and
 * whose "addresses" include its endpoint. So the current context comes first, without its name, and
 * then the logins that have no context, newest first. */
#pragma once
#include "cli/contexts.h"
#include "cli/options.h"

/* These return an exit status, after printing any error. */
int sdk_logins_follow_contexts(const struct contexts *all, struct arena *arena);
/* Records a login without a context. A NULL token removes it. */
int sdk_logins_follow_session(const struct options *o, const char *token, const char *members,
                              struct arena *arena);

/* If this command uses a login in a project, sets the variables with which the SDK of a child
 * process selects the same login, project and environment. */
void sdk_logins_set_variables(const struct options *o, const char *environment);
