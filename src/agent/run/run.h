/* run: `confman run`, which starts a program with its configs and supervises it. */
#pragma once
#include "base/buf.h"
#include "cli/options.h"

int run_run(const struct options *o, struct arena *arena);

struct confman_list;
struct confman;

/* The variables and files that the program gets. They are rebuilt from all configs and secrets, and
 * compared with the previous ones to detect a change. */
struct rendered {
    struct buf variables; /* "NAME=value", each ended by NUL */
    struct buf files;     /* path, NUL, length (8 bytes), value */
    size_t n_variables;
};
void rendered_open(struct rendered *r);
void rendered_close(struct rendered *r); /* wipes the buffers, which may hold secrets */
bool rendered_same(const struct rendered *a, const struct rendered *b);
/* Prints an error and returns EXIT_USAGE if a value is invalid for a variable, or if a secret in it
 * would be stored on a disk. c is used to find out whether a value contains a secret; it is NULL if
 * the caller knows that none does. */
int render_configs(const struct options *o, struct confman *c, const struct confman_list *list,
                   struct rendered *r);
int render_secrets(const struct options *o, struct confman *c, struct rendered *r);
/* Call this after the other render functions. Prints an error and returns EXIT_USAGE if two
 * variables have the same name. */
int render_end(const struct rendered *r);
/* True if the variable can decide which code a program runs, so that the author of a config must
 * not be able to set it (unsafe_env.c). */
bool decides_code(const char *variable);
/* Returns this process's environment with r's variables added or replaced. The array is in the
 * arena, and points into r. */
char **rendered_environment(const struct rendered *r, struct arena *arena);
int rendered_write(const struct rendered *r); /* writes the files and removes obsolete ones */

/* Validates the options for registering the program as a service (service.c). Prints an error and
 * returns EXIT_USAGE if they are invalid. */
int served_check(const struct options *o);
struct loop;
struct served;
/* Returns NULL without --service. served_begin, served_reaped, served_end and served_close then do
 * nothing. */
struct served *served_open(const struct options *o, struct confman *client, struct loop *loop);
void served_begin(struct served *s); /* the program has started */
/* Called when the health check next passes. If that takes too long, it is first called once with
 * well = false. */
typedef void served_ready(void *context, bool well);
void served_when_ready(struct served *s, served_ready *ready, void *context);
/* Reports the exit of a child other than the program, which may be a health check. */
void served_reaped(struct served *s, int id, int status);
/* Deregisters the instance, before the program is stopped or after it has exited. Returns true if
 * it was registered. */
bool served_end(struct served *s);
void served_close(struct served *s);
