/* run: `confman run`, which starts a program with its configs and supervises it. */
#pragma once
#include "base/buf.h"
#include "cli/options.h"

int run_run(const struct options *o, struct arena *arena);

struct confman_list;
struct confman;

/* What the command gets: made anew of all there is, and compared. */
struct rendered {
    struct buf variables; /* "NAME=value", each ended by NUL */
    struct buf files;     /* path, NUL, length (8 bytes), value */
    size_t n_variables;
};
void rendered_open(struct rendered *r);
void rendered_close(struct rendered *r); /* wiped */
bool rendered_same(const struct rendered *a, const struct rendered *b);
/* EXIT_USAGE: a value is none for a variable, or a secret in it would stay on a disk; told. c: to
 * ask whether there is a secret; NULL: it is known that there is none. */
int render_configs(const struct options *o, struct confman *c, const struct confman_list *list,
                   struct rendered *r);
int render_secrets(const struct options *o, struct confman *c, struct rendered *r);
/* The last of them. EXIT_USAGE: two would be one variable; told. */
int render_end(const struct rendered *r);
bool decides_code(const char *variable); /* unsafe_env.c: not to be set by who writes a config */
/* Ours and these; in the arena. */
char **rendered_environment(const struct rendered *r, struct arena *arena);
int rendered_write(const struct rendered *r); /* the files */

/* service.c: whether its options go together. EXIT_USAGE, told. */
int served_check(const struct options *o);
struct loop;
struct served;
/* NULL: no service is asked for; the others then do nothing. */
struct served *served_open(const struct options *o, struct confman *client, struct loop *loop);
void served_begin(struct served *s); /* the program has started */
/* Called when its check next passes, and once before that if it takes too long. */
typedef void served_ready(void *context, bool well);
void served_when_ready(struct served *s, served_ready *ready, void *context);
void served_reaped(struct served *s, int id, int status); /* some other process has ended */
/* Before it is stopped, or after its end: deregisters it. True: it was registered. */
bool served_end(struct served *s);
void served_close(struct served *s);
