/* contexts: the stored connection settings and login of each cluster, by name. */
#pragma once
#include "cli/user_file.h"
#include "wire/json/json.h"

/* A stored context: the named settings for connecting to one cluster. Fields that are not set are
 * NULL or 0. */
struct context {
    const char *name, *endpoint, *cacert, *cert, *key, *user, *password_file;
    const char *token;   /* the token from the last login */
    const char *members; /* the members' addresses, as listed at the last login */
    const char *cluster; /* the cluster's ID at the last login */
    const char *project;
    int64_t timeout_ms;
    bool insecure_skip_verify;
    /* True if the token belongs to `user` and password_file is set, so the login can be
     * repeated. */
    bool login_is_renewable;
};

/* The contexts file, which is JSON of the form {"current": NAME, "contexts": {NAME: {...}},
 * "renewable": {NAME: TOKEN}, "clusters": {NAME: ID}, "projects": {NAME: PROJECT}}.
 *
 * "renewable" marks a login that can be repeated with the stored password. The mark is a copy of
 * the login's token, so it has no effect on another login. */
struct contexts {
    struct user_file file;
    json_t *root, *all; /* the whole file, and its "contexts" field */
};

/* Reads the contexts file, and locks it if for_writing is set. Returns an exit status, after
 * printing any error. Call contexts_close even after a failure. */
int contexts_open(struct contexts *c, bool for_writing, struct arena *arena);
int contexts_save(const struct contexts *c, struct arena *arena);
void contexts_close(struct contexts *c);

/* Returns the name of the current context: the value of CONFMAN_CONTEXT, or else the choice of
 * `context use`, or NULL. */
const char *contexts_current_name(const struct contexts *c);
/* Returns a copy of the named context in the arena. Prints an error and returns NULL if it does not
 * exist. */
struct context *contexts_get(const struct contexts *c, const char *name, struct arena *arena);
void contexts_delete(struct contexts *c, const char *name);
/* Adds or replaces a context. Returns false if one of its strings is not valid UTF-8. */
bool contexts_put(struct contexts *c, const struct context *context);
