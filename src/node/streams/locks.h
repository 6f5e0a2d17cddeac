/* locking: Lock and Election: what etcd's client does with keys to take turns, done by the node
 * (etcd client/v3/concurrency, server/etcdserver/api/v3lock, v3election); both may be mixed.
 *
 * Whoever wants a name puts the key NAME/LEASE, and has the name while no key below NAME/ is older.
 * A node's own state tells, however far behind it is: once my key is there, none comes that is
 * older. Everybody watches for the end of the key just before, and of the own one: a lease that
 * ends takes its key along, and then the wait has failed.
 *
 * A caller that goes away, or whose time is up, leaves no key behind that this call has made. */
#pragma once
#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>
#include "core/kv/kv.h"
#include "core/machine/machine.h"
#include "core/watch/watch.h"

struct node;
struct call;
struct contender; /* one call that takes its turn, or observes who has it */

enum {
    LOCKS_TTL_S = 60
}; /* of a lease that the caller leaves to us (etcd concurrency.NewSession) */

struct locks {
    struct watch_hub *hub;
    struct contender *first;
    size_t n;
    struct contender *due, *due_last; /* in a row: something has happened, or they had no room */
};

void locks_open(struct node *n);
void locks_close(struct node *n);

void locks_begin(struct call *call, const struct request *r); /* LOCK to RESIGN */
/* LEADER and OBSERVE: the state is new enough to be read. */
void locks_read(struct call *call, const struct request *r);

void locks_changed(struct node *n, const struct machine_done *d);
/* Ends the waits of callers who have lost their credential or their permission. */
void locks_reauthorize(struct node *n);
void locks_installed(struct node *n); /* the state is another one: all look again */
/* Lets those go on that something has happened to. */
void locks_settle(struct node *n);
