/* contexts: the stored connection settings and login of each cluster, by name. */
#pragma once
#include "cli/user_file.h"
#include "wire/json/json.h"

/* Fields that are not set are NULL or 0. */
struct context {
    const char *name, *endpoint, *cacert, *cert, *key, *user, *password_file;
    const char *token;   /* of the login */
    const char *members; /* the addresses that the cluster listed at that login */
    const char *cluster; /* the cluster's ID at that login */
    int64_t timeout_ms;
    bool insecure_skip_verify;
    bool login_is_renewable; /* the token is that of `user`, who has a password_file */
};

/* The file is {"current": NAME, "contexts": {NAME: {...}}, "renewable": {NAME: TOKEN}}. The last
 * is not a field of the context, because earlier releases refuse unknown fields there. It repeats
 * the token, so that it does not apply to a login that such a release makes later. For the same
 * reason, the cluster IDs are in "clusters": {NAME: ID}. */
struct contexts {
    struct user_file file;
    json_t *root, *all; /* `all` is the object "contexts" */
};

/* Reads the file, under its lock if it is to be changed. Prints an error and returns an exit
 * status. Call contexts_close in either case. */
int contexts_open(struct contexts *c, bool to_change, struct arena *arena);
int contexts_save(const struct contexts *c, struct arena *arena);
void contexts_close(struct contexts *c);

/* CONFMAN_CONTEXT, or else the one that `context use` chose, or NULL. */
const char *contexts_current(const struct contexts *c);
/* A copy in the arena. Prints an error and returns NULL if there is none of that name. */
struct context *contexts_get(const struct contexts *c, const char *name, struct arena *arena);
void contexts_delete(struct contexts *c, const char *name);
bool contexts_put(struct contexts *c, const struct context *one); /* false if a text is not UTF-8 */
