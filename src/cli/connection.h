/* connection: which servers a command talks to, and with which stored credentials.
 *
 * A setting comes from an option, or else a variable, or else the context. Stored credentials go
 * only to addresses that the user gave with them, or that the cluster listed as its members. A
 * token is never sent because of what a server claims about itself, such as its cluster ID. */
#pragma once
#include "base/buf.h"
#include "cli/options.h"

/* ---- connection.c ---- */

/* Completes the options from variables and the context. Prints an error and returns an exit
 * status. The strings are in the arena. */
int connection_resolve(struct options *o, struct arena *arena);
/* The same for a second cluster, whose o->endpoint is a list of addresses or a context's name.
 * Variables do not apply. */
int connection_resolve_source(struct options *o, struct arena *arena);

/* The addresses to try in turn: o->endpoint, and then the other members of the context, unless the
 * user or the command has chosen a server. */
const char *connection_endpoints(const struct options *o);
/* True if the command is about the member that answers; see cli_verb.per_member. */
bool connection_is_per_member(const struct options *o);
bool connection_forces_tls(const struct options *o); /* also for an address without https:// */
/* False if the cluster has referred the command to an address that must not get stored
 * credentials: one without TLS, or a local one that a remote member advertises. */
bool connection_trusts(const struct options *o, const char *endpoint);
/* After a connection has failed for the reason `why`, suggests the context's other members.
 * Returns false if it has printed nothing. */
bool connection_print_other_members(const struct options *o, const char *why);

struct member_list {
    const char *addresses, *cluster; /* the second is the cluster's ID */
};
/* Asks the cluster for its members. The texts are empty if it does not answer. */
struct member_list connection_list_members(const struct options *o, struct arena *arena);

/* ---- logins.c ---- */

/* Appends the stored token that is valid for all of the endpoints. Returns false if there is
 * none. */
bool login_find(const struct options *o, const char *endpoints, struct buf *out);
/* These print an error and return an exit status. `user` is NULL for single sign-on. */
int login_store(const struct options *o, const char *user, const char *token,
                struct member_list members, struct arena *arena);
int login_forget(const struct options *o, struct arena *arena);
