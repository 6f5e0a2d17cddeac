/* lock: what the files of `confman lock` and `confman elect` share. */
#pragma once
#include "base/buf.h"
#include "cli/options.h"

/* A place in the queue of a lock or an election. */
struct turn {
    const struct options *o;
    struct arena *arena;
    int64_t lease, ttl_s;
    int64_t asked_ms; /* when the lease was requested */
    struct span key;  /* set once the turn has come */
    int keeper;       /* the process that renews the lease, or 0 */
};

/* ---- lock_hold.c ---- */

/* Starts the keeper, which exits when the lease is gone or about to expire. */
int turn_start_keeper(struct turn *t);
/* Runs the command, or waits for an interrupt if there is none. Returns the command's status, or
 * EXIT_REFUSED if the turn was lost. */
int turn_hold(struct turn *t);
/* Prints the error, forgets the lease, and returns EXIT_REFUSED. */
int turn_report_loss(struct turn *t);

/* ---- lock_period.c ---- */

/* Claims the current period of --once-per. *lease is the lease of the claim, or 0 if somebody else
 * has the period. Revoking the lease withdraws the claim. */
int lock_claim_period(const struct options *o, struct arena *arena, int64_t *lease);

/* ---- lock.c ---- */

struct client;
/* *ttl_s is the requested TTL, and becomes the granted one. */
int lock_grant_lease(struct client *c, int64_t *ttl_s, int64_t *lease, struct arena *arena);
int lock_revoke_lease(const struct options *o, int64_t lease, struct arena *arena);
struct pb_range_response;
/* Reads one key. The result is in the arena. */
int lock_read_key(struct client *c, struct span key, struct arena *arena,
                  struct pb_range_response *out);
