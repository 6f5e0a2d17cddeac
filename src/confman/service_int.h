/* service_int: a live copy of one service, from what servers tell to what calls are picked from. */
#pragma once
#include "base/map.h"
#include "confman/confman_int.h"
#include "core/balance/balance.h"
#include "core/mesh/mesh.h"

enum {
    STRIPES = 64, /* that threads spread over: a bit each in struct retired */
    ADDRESS_BYTES = 60,
    INSTANCES_MAX = 1 << 17, /* in one service */
    TARGET_GRACE_MS = 10,    /* until it is looked again whether an old table can go */
};

/* Where calls go. It lives as long as a table has it or a call hangs on it. */
struct target {
    struct balance_target load; /* first: what a table gives */
    const char *identity;       /* NULL: plain */
    int port;
    char address[ADDRESS_BYTES];
    struct target *next; /* of those that are gone */
};
_Static_assert(offsetof(struct target, address) <= BALANCE_LINE, "a pick reads one cache line");
_Static_assert(sizeof(struct target) % BALANCE_LINE == 0, "as aligned_alloc demands");

/* An instance as a server has told it; the client's thread's alone. */
struct seat {
    uint64_t key; /* of its ID */
    struct span id, host, json;
    int port;
    uint32_t weight;
    uint32_t subsets; /* of the policy that it belongs to: a bit each */
    const char *identity;
    bool home, seen;
    struct target *target; /* NULL: its name has no address yet */
    int64_t resolve_ms;    /* when its name is to be looked up again; 0: it is an address */
};

/* What threads write while they pick; each has one, more or less, in a cache line of its own. */
struct stripe {
    _Alignas(BALANCE_LINE) _Atomic int32_t inside; /* that look at a table just now */
    _Atomic int32_t calls, again;                  /* under way, a part of all: see count */
    _Atomic uint32_t turn;
    _Atomic uint64_t random;
};

struct retired {
    struct retired *next;
    struct balance_table *table;
    uint64_t left; /* stripes that were never seen empty since */
};

/* The service's settings in the mesh. Replaced under the lock. */
struct policy {
    struct arena memory;
    struct span json, domain; /* json: as it was told; empty: there are none */
    struct mesh_name name;
    struct mesh_traffic traffic;
    struct mesh_callers callers;
    bool has_traffic, has_callers;
};

struct confman_service {
    struct stripe stripes[STRIPES];
    struct balance_table *_Atomic table; /* NULL: nothing is known yet */
    _Atomic int32_t calls;               /* under way, without what the stripes have */
    _Atomic bool alarm;                  /* calls to a target fail */
    struct confman *client;
    struct confman_service *next;
    _Atomic enum balance_way way; /* these five: of the options and the policy */
    _Atomic int32_t calls_max, again_percent;
    _Atomic uint32_t eject_failures, tries_max;
    enum balance_way own_way; /* of the options */
    int32_t own_calls_max;
    bool mesh;
    struct policy *policy;
    struct arena identities; /* targets point into it */
    const char *identity;    /* NULL: calls are plain */
    char *service, *ns, *tag, *zone, *cache_file;
    /* under the lock: */
    bool closing, closed, live;
    struct confman_error error;
    /* the client's thread's: */
    struct alloc alloc;
    int64_t wait_ms;                                        /* until its next turn */
    int64_t id, not_before_ms, look_ms, forget_ms, save_ms; /* look: at who is ejected */
    int failures;
    bool watching, changed, known; /* changed: a new table is due; known: somebody has told */
    size_t home_out;               /* instances of our zone that cannot be called */
    struct map by_id;
    VEC(struct seat *) seats;
    struct retired *retired;
    struct target *gone;
};

/* service_news.c: what is told, into seats. False: it makes no sense. */
bool service_news(struct confman_service *s, const struct jdoc *told, struct arena *arena);
void service_forget(struct confman_service *s); /* all seats */
/* At most one name a turn. When there is more to do: ms, or less. */
int64_t service_resolve(struct confman_service *s, int64_t ms);

/* service_policy.c. told: the member "mesh" of a full message, or NULL. */
void service_policy(struct confman_service *s, const struct jdoc *told);
void service_policy_close(struct policy *p);

/* service_table.c: from seats to the table that calls see. */
void service_table(struct confman_service *s);
bool service_clear(struct confman_service *s);     /* old tables and targets; true: some are left */
void service_clear_all(struct confman_service *s); /* no thread picks any more */

/* service_file.c */
void service_save(struct confman_service *s);
bool service_restore(struct confman_service *s, struct confman_error *error);
