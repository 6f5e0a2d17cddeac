/* connection: decides which servers a command connects to, and which stored credentials it sends.
 *
 * Each setting comes from a command line option, or else from an environment variable, or else from
 * the context. Stored credentials are sent only to the addresses for which the user stored them,
 * and to the members that this cluster has listed. A server never gets a login token merely because
 * of what it claims about itself, such as its cluster ID. */
#pragma once
#include "base/buf.h"
#include "cli/options.h"

/* ---- connection.c ---- */

/* Fills in unset connection options from environment variables and the stored context. Returns an
 * exit status, after printing any error. The strings are in the arena. */
int connection_resolve_options(struct options *o, struct arena *arena);
/* Like connection_resolve_options, for a second cluster that a command reads from. o->endpoint is a
 * list of addresses or a context's name. Environment variables are ignored. */
int connection_resolve_source(struct options *o, struct arena *arena);
/* Changes a copy of the options so that it reaches the Consul API of the same cluster. That API has
 * no login, so the caller must set o->token. */
void connection_use_consul_api(struct options *o, const char *address);

/* Returns the addresses to try in turn: o->endpoint, then the other members stored in the context.
 * The other members are left out if the user or the command has chosen a specific server. */
const char *connection_endpoints(const struct options *o);
/* True if the command concerns the specific member that it connects to, and so must not fail
 * over. */
bool connection_is_pinned_to_member(const struct options *o);
/* True if the options turn on TLS even for an address without https://. */
bool connection_forces_tls(const struct options *o);
/* True if stored credentials may be sent to this endpoint, which may come from the cluster's member
 * list. They are withheld in two cases:
 * - The endpoint lacks TLS, although the user's own endpoint has it.
 * - It is a remote member's loopback address, which would reach an unrelated local server. */
bool connection_trusts_endpoint(const struct options *o, const char *endpoint);
/* After a connection has failed for the reason `error`, suggests the context's other members.
 * Returns false if it has printed nothing. */
bool connection_hint_other_members(const struct options *o, const char *error);
/* Call after a connection has failed for the reason `error`. Prints a hint on how to use the
 * current context's CA, and returns true, if both of these hold:
 * - `error` is a TLS error.
 * - The context does not list the endpoint, so the connection did not use the context's CA. */
bool connection_print_hint_to_use_context_ca(const struct options *o, const char *error);

struct member_list {
    const char *addresses, *cluster; /* `cluster` is the cluster's ID */
};
/* Requests the cluster's member list and ID. Both are empty strings if the cluster does not
 * answer. */
struct member_list connection_list_members(const struct options *o, struct arena *arena);

/* ---- logins.c ---- */

/* Appends the stored token that is valid for all of the endpoints. Returns false if there is
 * none. */
bool login_find_saved_token(const struct options *o, const char *endpoints, struct buf *out);
/* Store and remove a login token. Both functions return an exit status, after printing any error.
 * `user` is NULL for single sign-on. */
int login_save_token(const struct options *o, const char *user, const char *token,
                     struct member_list members, struct arena *arena);
int login_delete_saved_token(const struct options *o, struct arena *arena);
