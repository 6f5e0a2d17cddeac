/* auth_call: sends requests to etcd's Auth service, for `confman auth`, `user` and `role`. */
#pragma once
#include "base/buf.h"
#include "cli/options.h"

struct auth_call {
    const struct options *o;
    struct arena *arena;
    struct buf request;
    struct span answer;
    struct span name, second; /* the arguments after the verb */
};

struct auth_call *auth_call_new_from_cli_args(const struct options *o, struct arena *arena);
/* Sends c->request, wipes and closes it, and sets c->answer. Returns an exit status. */
int auth_call_send(struct auth_call *c, const char *path);
/* Like auth_call_send, and prints `text` on success. */
int auth_call_send_and_print(struct auth_call *c, const char *path, const char *text);
/* Prints a list of user or role names, as a table or as JSON. `title` is "users" or "roles". */
void auth_call_print_names(const struct auth_call *c, const char *title, const struct span *names,
                           size_t n);
