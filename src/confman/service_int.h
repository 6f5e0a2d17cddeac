/* service_int: the live copy of one service, from the server's messages to the load-balancing
 * table. */
#pragma once
#include "base/map.h"
#include "confman/confman_int.h"
#include "core/balance/balance.h"
#include "core/mesh/mesh.h"

enum {
    STRIPES = 64, /* threads are spread over these; each has a bit in struct retired */
    ADDRESS_BYTES = 60,
    INSTANCES_MAX = 1 << 17, /* per service */
    TARGET_GRACE_MS = 10,    /* interval between checks whether an old table can be freed */
};

/* The destination of calls. It lives as long as a table or an unfinished call refers to it. */
struct target {
    struct balance_target load; /* must be the first field: tables return pointers to it */
    const char *identity;       /* expected TLS identity; NULL for plaintext */
    int port;
    char address[ADDRESS_BYTES];
    struct target *next; /* link in the list of removed targets */
};
_Static_assert(offsetof(struct target, address) <= BALANCE_CACHE_LINE,
               "a pick reads one cache line");
_Static_assert(sizeof(struct target) % BALANCE_CACHE_LINE == 0, "as aligned_alloc demands");

/* An instance as reported by the server. Only the client thread uses it. */
struct seat {
    uint64_t key; /* hash of the ID */
    struct span id, host, json;
    int port;
    uint32_t weight;
    uint32_t subsets; /* bit mask of the policy's subsets that it belongs to */
    const char *identity;
    bool home, seen;
    struct target *target; /* NULL until the host name is resolved */
    int64_t resolve_ms;    /* when to resolve the host again; 0 if it is an IP address */
};

/* The state that threads write while they pick a target. Each stripe has its own cache line, and
 * each thread uses one stripe, usually alone. */
struct stripe {
    _Alignas(BALANCE_CACHE_LINE) _Atomic int32_t inside; /* threads that are reading a table now */
    _Atomic int32_t calls, again; /* this stripe's part of the calls and retries in flight */
    _Atomic uint32_t turn;
    _Atomic uint64_t random;
};

struct retired {
    struct retired *next;
    struct balance_table *table;
    uint64_t left; /* bit mask of stripes not seen empty since the table was replaced */
};

/* The service's mesh settings. They are replaced under the client's lock. */
struct policy {
    struct arena memory;
    struct span json, domain; /* json: the settings as received; empty if there are none */
    struct mesh_name name;
    struct mesh_traffic traffic;
    struct mesh_callers callers;
    bool has_traffic, has_callers;
};

struct confman_service {
    struct stripe stripes[STRIPES];
    struct balance_table *_Atomic table; /* NULL until the instances are known */
    _Atomic int32_t calls; /* calls in flight, excluding those counted in the stripes */
    _Atomic bool alarm;    /* a target has reached the failure threshold */
    struct confman *client;
    struct confman_service *next;
    _Atomic enum balance_policy way; /* these five combine the options and the policy */
    _Atomic int32_t calls_max, again_percent;
    _Atomic uint32_t eject_failures, tries_max;
    enum balance_policy own_way; /* as given in the options */
    int32_t own_calls_max;
    bool mesh;
    struct policy *policy;
    struct arena identities; /* holds the identity strings that targets point to */
    const char *identity;    /* expected TLS identity; NULL for plaintext */
    char *service, *ns, *tag, *zone, *cache_file;
    /* Protected by the client's lock: */
    bool closing, closed, live;
    struct confman_error error;
    /* Used only by the client thread: */
    struct alloc alloc;
    int64_t wait_ms; /* time until the service next needs work */
    /* look_ms is the time at which to re-evaluate ejections. */
    int64_t id, not_before_ms, look_ms, forget_ms, save_ms;
    int failures;
    /* changed: the table must be rebuilt; known: instances have been received. */
    bool watching, changed, known;
    size_t home_out; /* number of unavailable instances in the client's zone */
    struct map by_id;
    VEC(struct seat *) seats;
    struct retired *retired;
    struct target *gone;
};

/* Applies a server message to the instances. Returns false if the message is malformed. */
bool service_apply_message(struct confman_service *s, const struct jdoc *told, struct arena *arena);
void service_remove_instances(struct confman_service *s); /* removes all instances */
/* Resolves at most one host name per call. Returns ms, or less if another lookup is due sooner. */
int64_t service_resolve_hosts(struct confman_service *s, int64_t ms);

/* Replaces the policy. `told` is the "mesh" field of a full message, or NULL. */
void service_set_policy(struct confman_service *s, const struct jdoc *told);
void service_policy_close(struct policy *p);

/* Updates ejections, and rebuilds the load-balancing table if anything has changed. */
void service_update_table(struct confman_service *s);
/* Frees old tables and targets; true if tables remain. */
bool service_free_retired(struct confman_service *s);
void service_free_tables(
    struct confman_service *s); /* call only when no thread can pick any more */

/* Write and read the cache file (service_file.c). */
void service_save_cache(struct confman_service *s);
bool service_load_cache(struct confman_service *s, struct confman_error *error);
