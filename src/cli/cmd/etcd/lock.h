/* lock: what the files of `confman lock` and `confman elect` share. */
#pragma once
#include "base/buf.h"
#include "cli/options.h"

enum { TURN_TTL_S = 60 };

/* A place in the queue of a lock or an election. */
struct turn {
    const struct options *o;
    struct arena *arena;
    int64_t lease, ttl_s;
    int64_t asked_ms; /* when the lease was requested */
    const char *id;   /* in the queue of a project's lock, whose lease is the server's; else NULL */
    struct span key;  /* set once the turn has come; of a project's lock, the fence */
    int64_t token;    /* likewise */
    int keeper;       /* the process that renews the lease, or 0 */
};

/* ---- lock_hold.c ---- */

/* Starts the keeper, which exits when the lease is gone or about to expire. */
int turn_start_keeper(struct turn *t);
/* Makes a keeper exit in time for the command to be ended by expires_ms. */
void turn_end_before(const struct turn *t, int64_t expires_ms);
/* Runs the command, or waits for an interrupt if there is none. Returns the command's status, or
 * EXIT_REFUSED if the turn was lost. */
int turn_hold(struct turn *t);
/* Prints the error, forgets the lease, and returns EXIT_REFUSED. */
int turn_report_loss(struct turn *t);

/* ---- lock_period.c ---- */

/* Claims the current period of --once-per. *lease is the lease of the claim, or 0 if somebody else
 * has the period. Revoking the lease withdraws the claim. */
int lock_claim_period(const struct options *o, struct arena *arena, int64_t *lease);

/* ---- lock_project.c ---- */

/* Decides whether the command means a project's lock, or one on the plain keys NAME/. Unless it
 * names a project or an environment, a caller who may use those keys means them. */
int lock_is_of_project(const struct options *o, struct arena *arena, bool *out);
/* `value` is a candidate's, or NULL for `confman lock`. */
int project_lock_hold(const struct options *o, const char *value, struct arena *arena);
int project_lock_observe(const struct options *o);
int project_lock_list(const struct options *o);
int project_lock_force(const struct options *o); /* --release and --forget-run */

/* ---- lock.c ---- */

/* `value` may be NULL. */
void turn_print(const struct options *o, struct span key, const struct span *value);
int turn_report_timeout(const struct turn *t); /* returns EXIT_REFUSED */

struct client;
/* *ttl_s is the requested TTL, and becomes the granted one. */
int lock_grant_lease(struct client *c, int64_t *ttl_s, int64_t *lease, struct arena *arena);
int lock_revoke_lease(const struct options *o, int64_t lease, struct arena *arena);
struct pb_range_response;
/* Reads one key. The result is in the arena. */
int lock_read_key(struct client *c, struct span key, struct arena *arena,
                  struct pb_range_response *out);
