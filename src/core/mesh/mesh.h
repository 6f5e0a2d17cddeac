/* mesh: the configs that steer a service mesh: traffic settings, and who may call whom.
 *
 * Both are JSON configs in the environment "mesh" (docs/mesh.md). The same readers judge a write,
 * feed the xDS server and run in libconfman, so all three agree on what a config means.
 *
 * Pure. Results live in the given arena and may point into the text that was read. */
#pragma once
#include <stdbool.h>
#include <stdint.h>
#include "base/arena.h"
#include "base/format.h"
#include "base/span.h"

#define MESH_ENVIRONMENT "mesh"
#define MESH_TRAFFIC "mesh/traffic/"
#define MESH_CALLERS "mesh/callers/"
#define MESH_CONFIGS "confman/config/" MESH_ENVIRONMENT "/" /* their prefix in the store */
#define MESH_USER "mesh:"            /* a certificate logs in as "mesh:NS/SERVICE" */
#define MESH_PORT_META "mesh_port"   /* instance metadata: the port that speaks mutual TLS */
#define MESH_TRUST_META "mesh_trust" /* instance metadata: the rotation that its sidecar knows */

enum {
    MESH_NAME_MAX = 128,        /* bytes of a namespace, service or subset */
    MESH_CONFIG_MAX = 64 << 10, /* bytes of one config */
    MESH_SUBSETS_MAX = 16,      /* also of the shares and headers of one route */
    MESH_ROUTES_MAX = 64,
    MESH_LIST_MAX = 256, /* rules of a config; callers, methods or paths of a rule */
};

/* Former names. */
#define MESH_ARG SPAN_ARG
#define mesh_format arena_format_span
/* Returns what precedes the first separator and leaves the rest; without one, takes all. */
struct span mesh_cut(struct span *text, char separator);

/* ---- names ---- */

struct mesh_name {
    struct span ns, service;
};

bool mesh_word(struct span text);    /* 1 to MESH_NAME_MAX of a-z 0-9 . _ - */
bool mesh_is_host(struct span word); /* it has no empty label between dots */
/* "SERVICE" or "NS/SERVICE" in any letter case. ns is the default; empty means "default". */
bool mesh_name_read(struct span text, struct span ns, struct arena *arena, struct mesh_name *out);
bool mesh_name_equal(struct mesh_name a, struct mesh_name b);
struct span mesh_name_text(const char *prefix, struct mesh_name name, struct arena *arena);
/* spiffe://DOMAIN/ns/NS/svc/SERVICE */
struct span mesh_uri(struct span domain, struct mesh_name name, struct arena *arena);
bool mesh_uri_read(struct span uri, struct span *domain, struct mesh_name *out);

/* ---- faults ---- */

struct mesh_reader {
    struct arena *arena;
    /* Optional: hears of every fault. nowhere: the config is valid, but a route has no target. */
    void (*fault)(void *context, struct span pointer, struct span message, bool nowhere);
    /* Optional: whether an instance is registered; with that tag, unless it is empty. */
    bool (*registered)(void *context, struct mesh_name name, struct span tag);
    void *context;
    bool before_9;     /* the cluster's level: some members would not obey tls and connection_ms */
    struct span first; /* the first fault with its place; empty: none */
};

/* ---- traffic ---- */

enum mesh_protocol { MESH_HTTP, MESH_HTTP2, MESH_GRPC, MESH_TCP };
enum mesh_zones { MESH_ZONES_PREFER, MESH_ZONES_ONLY, MESH_ZONES_IGNORE };
enum mesh_pick { MESH_PICK_LEAST, MESH_PICK_ROUND, MESH_PICK_HASH };
enum mesh_retry { MESH_ON_CONNECT, MESH_ON_REFUSED, MESH_ON_RESET, MESH_ON_5XX, MESH_RETRIES };

struct mesh_pair {
    struct span name, value;
};
struct mesh_share {
    struct mesh_name to;
    int subset; /* index into the subsets; -1: all instances */
    uint32_t percent;
};
struct mesh_route {
    struct span path; /* a pattern: see mesh_matches */
    struct mesh_pair *headers;
    struct mesh_share *shares, *mirrors;
    size_t n_headers, n_shares, n_mirrors;
    uint32_t timeout_ms; /* 0: none */
};
struct mesh_traffic {
    enum mesh_protocol protocol;
    enum mesh_zones zones;
    enum mesh_pick pick;
    bool tls_only;          /* callers use no plain port */
    uint32_t connection_ms; /* then its sidecar ends a caller's connection; 0: never */
    struct span hash_header;
    struct mesh_pair *subsets; /* name and tag */
    struct mesh_route *routes; /* the last one matches every request */
    size_t n_subsets, n_routes;
    uint32_t retry_on; /* a bit for each enum mesh_retry */
    uint32_t retries, budget_percent;
    uint32_t connections, requests, pending;
    uint32_t eject_failures, eject_ms, eject_percent;
};

/* "{}" gives the defaults. False: it has faults, and *out must not be used. */
bool mesh_traffic_read(struct mesh_reader *r, struct span text, struct mesh_name of,
                       struct mesh_traffic *out);
void mesh_traffic_default(struct mesh_name of, struct arena *arena, struct mesh_traffic *out);
int mesh_subset(const struct mesh_traffic *t, struct span name); /* -1: there is none */

/* ---- callers ---- */

struct mesh_rule {
    struct mesh_name *from; /* either part may be "*" */
    struct span *methods, *paths;
    size_t n_from, n_methods, n_paths; /* no methods, no paths: any */
};
struct mesh_rules {
    bool given; /* false: every caller passes */
    struct mesh_rule *items;
    size_t n;
};
enum mesh_list { MESH_ALLOW, MESH_TRY, MESH_LISTS };
struct mesh_callers {
    struct mesh_rules lists[MESH_LISTS];
};

/* ns: of the called service. tcp: methods and paths are faults. */
bool mesh_callers_read(struct mesh_reader *r, struct span text, struct span ns, bool tcp,
                       struct mesh_callers *out);
/* The configs that may hold the rules of a service, most exact first. */
enum { MESH_LEVELS = 3 };
struct span mesh_callers_key(struct mesh_name of, int level, struct arena *arena);
/* *rule: the index of the rule that lets it pass, or -1. A path that is not in normal form
 * ("/a/../b", "//", "%2f") matches no rule that names paths. */
bool mesh_may_call(const struct mesh_rules *rules, struct mesh_name from, struct span method,
                   struct span path, int *rule);
/* A pattern is a whole text, or a prefix with "*" behind it. True: a prefix; *text has no star. */
bool mesh_pattern(struct span pattern, struct span *text);
bool mesh_matches(struct span pattern, struct span text);

/* ---- a config by its key ---- */

enum mesh_kind { MESH_IS_OTHER, MESH_IS_TRAFFIC, MESH_IS_CALLERS, MESH_IS_MISNAMED };
enum mesh_kind mesh_key_read(struct span key, struct mesh_name *out);
/* Judges a config of the mesh's environment. False: it has faults. */
bool mesh_check(struct mesh_reader *r, struct span key, struct span text, bool tcp);
