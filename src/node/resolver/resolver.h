/* resolver: the host name cache for members, health checks and xDS endpoints.
 *
 * Callers never wait. A thread looks up one name at a time, new names first, and refreshes each
 * name for as long as it is in use. A failed refresh keeps the last address. */
#pragma once
#include "core/catalog/catalog.h"
#include "io/loop/loop.h"
#include "io/tcp/tcp.h"

enum {
    /* Maximum number of cached names per subsystem (enum resolver_user), so that one subsystem
     * cannot crowd out another. */
    RESOLVER_NAMES_MAX = 16384,
    RESOLVER_PENDING_MS = 2000, /* time after which a name's first lookup counts as slow */
    RESOLVER_REFRESH_MS = 30000,
    RESOLVER_RETRY_MS = 5000, /* delay before a failed lookup is retried */
    /* A name that is not used for a whole period of this length is dropped from the cache. */
    RESOLVER_PERIOD_MS = 60000,
};

enum resolver_user { RESOLVER_MEMBERS, RESOLVER_CHECKS, RESOLVER_XDS, RESOLVER_USERS };

enum resolver_status {
    RESOLVER_FOUND,
    RESOLVER_PENDING, /* the first lookup has not finished */
    RESOLVER_SLOW,    /* the first lookup has still not finished after RESOLVER_PENDING_MS */
    RESOLVER_FAILED,  /* the name is invalid, or every lookup has failed */
    RESOLVER_FULL,    /* the calling subsystem already has RESOLVER_NAMES_MAX other names */
};

struct node;
struct subsystem;
struct resolver;

/* Must come before the subsystems that use it, in the list of subsystems. */
extern const struct subsystem resolver_subsystem;
struct resolver *node_get_resolver(const struct node *n);

/* A blocking name lookup, normally tcp_resolve. It runs on the resolver's thread. */
typedef size_t resolver_lookup(const struct tcp_address *name, struct tcp_address *out, size_t max,
                               char *why);

struct resolver *resolver_open(struct alloc *alloc, struct loop *loop, resolver_lookup *lookup);
void resolver_close(struct resolver *r); /* waits for the running lookup */

/* Sets *out to the numerically lowest address of a host name, IPv4 before IPv6, so that all members
 * pick the same address. An IP address and "localhost" need no lookup. */
enum resolver_status resolver_find_address(struct resolver *r, enum resolver_user used_by,
                                           struct span host_name, struct catalog_address *out);
/* Sets a subsystem's callback; NULL removes it. It is called when a result has changed or a new
 * RESOLVER_PERIOD_MS period has begun. The subsystem should then call resolver_find_address for its
 * names again, but not from within the callback. */
void resolver_set_change_callback(struct resolver *r, enum resolver_user user,
                                  void (*callback)(void *context), void *context);
/* Starts the refreshes that are due and drops unused names. Call it every second. */
void resolver_tick(struct resolver *r, int64_t now_ms);
/* Counts the subsystem's host names whose status is RESOLVER_SLOW or RESOLVER_FAILED. */
size_t resolver_count_slow_or_failed_hostnames(const struct resolver *r, enum resolver_user user);
