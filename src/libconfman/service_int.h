/* service_int: the data structures of the client's live copy of one service. Messages from the
 * server update the copy, and the load-balancing table is built from it. */
#pragma once
#include "base/map.h"
#include "libconfman/confman_int.h"
#include "core/balance/balance.h"
#include "core/mesh/mesh.h"

enum {
    /* The number of stripes. A stripe is a set of counters, and threads are spread over the stripes
     * to reduce contention. At most 64, because a 64-bit mask has one bit for each. */
    STRIPES = 64,
    ADDRESS_BYTES = 60,
    INSTANCES_MAX = 1 << 17, /* maximum instances per service */
    /* Interval between checks of whether a replaced load-balancing table can be freed. */
    TARGET_GRACE_MS = 10,
    SERVICE_LOOKUPS_MAX = 4, /* host names of one service that are resolved at the same time */
};

/* An instance's address, which is what the load balancer picks. It is kept until neither a
 * load-balancing table nor an unfinished call refers to it. */
struct target {
    /* Must be the first field, because the load balancer returns pointers to it. */
    struct balance_target load;
    const char *identity; /* expected TLS identity; NULL for plaintext */
    int port;
    char address[ADDRESS_BYTES];
    struct target *next; /* link in the list of removed targets */
};
_Static_assert(offsetof(struct target, address) <= BALANCE_CACHE_LINE,
               "a pick reads one cache line");
_Static_assert(sizeof(struct target) % BALANCE_CACHE_LINE == 0, "as aligned_alloc demands");

/* A service instance as reported by the server. Only the library's background thread uses it. */
struct seat {
    uint64_t key; /* hash of the ID */
    struct span id, host, json;
    int port;
    uint32_t weight;
    uint32_t subsets; /* Bit mask of the traffic policy's subsets that this instance belongs to. */
    const char *identity;
    bool home, seen;
    struct target *target; /* NULL until the host name is resolved */
    int64_t resolve_ms;    /* when to resolve the host again; 0 if it is an IP address */
    bool unresolvable;     /* the last lookup has failed */
};

/* Counters that application threads update while they pick an instance. To avoid contention, each
 * set (stripe) has its own cache line and is usually used by one thread. */
struct stripe {
    /* Number of threads that use this counter set and are reading a load-balancing table now. */
    _Alignas(BALANCE_CACHE_LINE) _Atomic int32_t inside;
    /* Numbers of calls (`calls`) and retries (`again`) in flight. Each struct stripe holds only a
     * part of the service's totals. */
    _Atomic int32_t calls, again;
    _Atomic uint32_t turn;
    _Atomic uint64_t random;
};

struct retired {
    struct retired *next;
    struct balance_table *table;
    /* Application threads are divided into groups (struct stripe). Bit i is set while a thread of
     * group i may still be reading this replaced load-balancing table. The table can be freed once
     * all bits are clear. */
    uint64_t left;
};

/* The service's mesh settings. They are replaced under the client's lock. */
struct service_mesh_policy {
    struct arena memory;
    struct span json, domain; /* json: the settings as received; empty if there are none */
    struct mesh_name name;
    struct mesh_traffic traffic;
    struct mesh_caller_rules callers;
    bool has_traffic, has_callers;
};

struct confman_service {
    struct stripe stripes[STRIPES];
    struct balance_table *_Atomic table; /* NULL until the instances are known */
    /* Approximate number of calls in flight. Threads count calls in `stripes` first, and add them
     * to this total a few at a time. */
    _Atomic int32_t calls;
    /* Set by an application thread when an instance has reached the failure threshold. It tells the
     * background thread to review which instances are ejected from load balancing. */
    _Atomic bool alarm;
    struct confman *client;
    struct confman_service *next;
    /* The next five fields hold the settings in effect, which combine the application's options
     * with the mesh policy. */
    _Atomic enum balance_policy way;
    _Atomic int32_t calls_max, again_percent;
    _Atomic uint32_t eject_failures, tries_max;
    /* The balancing policy that the application gave in its options. */
    enum balance_policy own_way;
    int32_t own_calls_max;
    bool mesh;
    struct service_mesh_policy *policy;
    struct arena identities; /* holds the identity strings that targets point to */
    const char *identity;    /* expected TLS identity; NULL for plaintext */
    char *service, *ns, *tag, *zone, *cache_file;
    bool names_ns; /* If false, the server chooses the namespace. */
    int event;     /* of service_list_open; otherwise -1 */
    /* The following fields are protected by the client's lock. */
    bool closing, closed, live;
    bool resolving; /* no instance has an address yet, but a pending DNS lookup may give one */
    struct confman_error error;
    struct buf listed; /* what service_list_read returns */
    /* The following fields are used only by the library's background thread. */
    struct alloc alloc;
    int64_t wait_ms; /* Time until the background thread must next work on this service. */
    /* `id` is the ID of the subscription. The other fields say when the background thread next
     * subscribes again (not_before_ms), reviews the ejected instances (look_ms), decays the
     * measured latencies (forget_ms) and writes the cache file (save_ms). */
    int64_t id, not_before_ms, look_ms, forget_ms, save_ms;
    int failures;
    /* `changed` is true if the load-balancing table must be rebuilt. `known` is true once the list
     * of instances has been received. */
    bool watching, changed, known;
    size_t home_out; /* number of unavailable instances in the client's zone */
    struct map by_id;
    VEC(struct seat *) seats;
    struct {
        struct lookup *lookup; /* NULL if the slot is free */
        /* Identifies the instance by its key in `by_id`. While the lookup runs, the instance may be
         * removed or get another host name, so a pointer would not be safe. */
        uint64_t seat;
    } lookups[SERVICE_LOOKUPS_MAX];
    struct retired *retired;
    struct target *gone;
};

/* Applies a server message to the instances. Returns false if the message is malformed. */
bool service_apply_instance_list_update(struct confman_service *s, const struct jdoc *message,
                                        struct arena *arena);
void service_remove_all_instances(struct confman_service *s); /* removes all instances */
/* Applies the finished lookups of host names, and starts those that are due. Returns max_wait_ms,
 * or the time until the next lookup if that is shorter. */
int64_t service_resolve_hosts(struct confman_service *s, int64_t max_wait_ms);
/* True if no instance has an address yet, but a pending lookup may give one. */
bool service_is_waiting_for_dns(const struct confman_service *s);

/* Replaces the service's mesh policy. `message` is the "mesh" field of a server update that lists
 * all instances, or NULL. */
void service_set_mesh_policy(struct confman_service *s, const struct jdoc *message);
void service_mesh_policy_free(struct service_mesh_policy *p);

/* Ejects failing instances or readmits them, and rebuilds the load-balancing table if anything has
 * changed. */
void service_update_balancer(struct confman_service *s);
/* Frees the replaced load-balancing tables and removed targets that no thread uses any more.
 * Returns true if some tables must still wait. */
bool service_free_old_balancer_tables(struct confman_service *s);
void service_free_balancer(
    struct confman_service *s); /* Call this only when no thread can pick an instance any more. */

/* These functions write and read the file that caches the service's instances (service_file.c). */
void service_save_cache(struct confman_service *s);
bool service_load_cache(struct confman_service *s, struct confman_error *error);
