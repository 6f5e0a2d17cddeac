/* auth_rpc: sends requests to etcd's Auth service, for `confman auth`, `user` and `role`. */
#pragma once
#include "base/buf.h"
#include "cli/options.h"

struct auth_rpc {
    const struct options *o;
    struct arena *arena;
    struct buf request;
    struct span answer;
    struct span name, second; /* the arguments after the verb */
};

struct auth_rpc *auth_rpc_new_from_cli_args(const struct options *o, struct arena *arena);
/* Sends c->request, wipes and closes it, and sets c->answer. Returns an exit status. */
int auth_rpc_send(struct auth_rpc *c, const char *grpc_method);
/* Like auth_rpc_send, and prints `success_message` on success. */
int auth_rpc_send_and_print(struct auth_rpc *c, const char *grpc_method,
                            const char *success_message);
/* Prints a list of user or role names, as a table or as JSON. `title` is "users" or "roles". */
void auth_rpc_print_user_or_role_names(const struct auth_rpc *c, const char *title,
                                       const struct span *names, size_t n);

extern const struct cli_option opt_group_issuer;
/* Returns the name of the user that stands for a group of the issuer that --issuer selects. */
const char *cli_group_name(const struct options *o, const char *group, struct arena *arena);
