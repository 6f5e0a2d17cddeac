/* mesh: the configs of the service mesh, which hold traffic settings and caller authorization
 * rules.
 *
 * Both are JSON configs in the environment "mesh" (docs/services/mesh.md). The same parsers
 * validate writes, feed the xDS server and run in libconfman, so all three agree on what a config
 * means.
 *
 * This module does no I/O. Results live in the given arena and may point into the parsed text. */
#pragma once
#include <stdbool.h>
#include <stdint.h>
#include "base/arena.h"
#include "base/format.h"
#include "base/span.h"

#define MESH_ENVIRONMENT "mesh"
#define MESH_TRAFFIC "mesh/traffic/"
#define MESH_CALLERS "mesh/callers/"
#define MESH_CONFIGS "confman/config/" MESH_ENVIRONMENT "/" /* key prefix in the store */
#define MESH_USER "mesh:" /* a mesh certificate authenticates as the user "mesh:NS/SERVICE" */
#define MESH_PORT_META "mesh_port" /* instance metadata: the mutual TLS port */
/* The instance metadata key in which a sidecar reports the latest step of a CA rotation that it has
 * received. */
#define MESH_TRUST_META "mesh_trust"

enum {
    MESH_NAME_MAX = 128,        /* bytes in a namespace, service or subset name */
    MESH_CONFIG_MAX = 64 << 10, /* bytes in one config */
    /* Subsets per service; also the limit on a route's destinations and header matches. */
    MESH_SUBSETS_MAX = 16,
    MESH_ROUTES_MAX = 64,
    MESH_LIST_MAX = 256, /* rules per config; callers, methods or paths per rule */
};

/* ---- names ---- */

struct mesh_name {
    struct span ns, service;
};

/* True if text has 1 to MESH_NAME_MAX of the characters a-z 0-9 . _ -. */
bool mesh_is_valid_name(struct span text);
bool mesh_is_host_name(struct span text); /* True if the name has no empty label between dots. */
/* Parses "SERVICE" or "NS/SERVICE", ignoring case. ns is the namespace to assume; empty means
 * "default". */
bool mesh_parse_service_name(struct span text, struct span ns, struct arena *arena,
                             struct mesh_name *out);
bool mesh_name_equal(struct mesh_name a, struct mesh_name b);
struct span mesh_format_namespaced_service_name(const char *prefix, struct mesh_name name,
                                                struct arena *arena);
/* Returns "spiffe://DOMAIN/ns/NS/svc/SERVICE". */
struct span mesh_format_spiffe_id(struct span domain, struct mesh_name name, struct arena *arena);
bool mesh_parse_spiffe_id(struct span uri, struct span *domain, struct mesh_name *out);

/* ---- validation errors ---- */

struct mesh_config_parser {
    struct arena *arena;
    /* Optional; called for every validation error. `nowhere` is true if the only problem is that a
     * route points to a service or subset without registered instances. */
    void (*on_error)(void *context, struct span pointer, struct span message, bool nowhere);
    /* Optional; returns true if the service has a registered instance, with the tag if one is
     * given. */
    bool (*registered)(void *context, struct mesh_name name, struct span tag);
    void *context;
    struct {
        bool checked, registered;
    } subsets[MESH_SUBSETS_MAX]; /* caches the `registered` callback's result for each subset */
    struct span first;           /* the first error with its JSON Pointer; empty if there is none */
};

/* ---- traffic ---- */

enum mesh_protocol { MESH_HTTP, MESH_HTTP2, MESH_GRPC, MESH_TCP };
enum mesh_zones { MESH_ZONES_PREFER, MESH_ZONES_ONLY, MESH_ZONES_IGNORE };
enum mesh_pick { MESH_PICK_LEAST, MESH_PICK_ROUND, MESH_PICK_HASH };
enum mesh_retry { MESH_ON_CONNECT, MESH_ON_REFUSED, MESH_ON_RESET, MESH_ON_5XX, MESH_RETRIES };

struct mesh_pair {
    struct span name, value;
};
struct mesh_weighted_target {
    struct mesh_name to;
    int subset; /* index into subsets; -1 for all instances */
    uint32_t percent;
};
struct mesh_route {
    struct span path; /* an exact path, or a prefix followed by "*" */
    struct mesh_pair *headers;
    struct mesh_weighted_target *shares, *mirrors;
    size_t n_headers, n_shares, n_mirrors;
    uint32_t timeout_ms; /* 0 for no timeout */
};
struct mesh_traffic {
    enum mesh_protocol protocol;
    enum mesh_zones zones;
    enum mesh_pick pick;
    bool tls_only;          /* callers must not use the plaintext port */
    uint32_t connection_ms; /* age at which the sidecar closes a caller's connection; 0 for never */
    struct span hash_header;
    struct mesh_pair *subsets; /* pairs of subset name and tag */
    struct mesh_route *routes; /* the last route matches every request */
    size_t n_subsets, n_routes;
    uint32_t retry_on; /* one bit per enum mesh_retry */
    uint32_t retries, budget_percent;
    uint32_t connections, requests, pending;
    uint32_t eject_failures, eject_ms, eject_percent;
};

/* Parses a traffic config; "{}" gives the defaults. Returns false on a validation error, and then
 * *out must not be used. */
bool mesh_parse_traffic_config(struct mesh_config_parser *r, struct span text,
                               struct mesh_name service, struct mesh_traffic *out);
void mesh_build_default_traffic_config(struct mesh_name service, struct arena *arena,
                                       struct mesh_traffic *out);
/* Returns the subset's index, or -1. */
int mesh_subset_index(const struct mesh_traffic *t, struct span name);

/* ---- callers ---- */

struct mesh_rule {
    struct mesh_name *from; /* namespace and service may each be "*" */
    struct span *methods, *paths;
    size_t n_from, n_methods, n_paths; /* an empty list of methods or paths matches all */
};
struct mesh_rules {
    bool given; /* false if there is no such list, which does not restrict any caller */
    struct mesh_rule *items;
    size_t n;
};
enum mesh_list { MESH_ALLOW, MESH_TRY, MESH_LISTS };
struct mesh_caller_rules {
    struct mesh_rules lists[MESH_LISTS];
};

/* Parses the config that lists a service's allowed callers. ns is the namespace of the called
 * service. If is_tcp is set, rules with methods or paths are errors. */
bool mesh_parse_allowed_callers(struct mesh_config_parser *r, struct span text, struct span ns,
                                bool is_tcp, struct mesh_caller_rules *out);
/* A service's caller rules can come from three configs: level 0 is for NS/SERVICE itself, level 1
 * for any service in NS, and level 2 for any service at all. */
enum { MESH_LEVELS = 3 };
struct span mesh_build_allowed_callers_key(struct mesh_name service, int wildcard_level,
                                           struct arena *arena);
/* True if the rules allow the call. Sets *rule to the index of the matching rule, or -1. A path
 * that is not normalized ("/a/../b", "//", "%2f") matches no rule that lists paths. */
bool mesh_rules_allow_request(const struct mesh_rules *rules, struct mesh_name from,
                              struct span method, struct span path, int *rule);
/* True if one rule allows every call. */
bool mesh_rules_allow_all(const struct mesh_rules *rules);
/* A pattern is an exact text, or a prefix followed by "*". Returns true for a prefix, and sets
 * *without_star to the pattern without the star. */
bool mesh_pattern_is_prefix(struct span pattern, struct span *without_star);
bool mesh_pattern_matches(struct span pattern, struct span text);

/* ---- identifying a config by its key ---- */

enum mesh_kind { MESH_IS_OTHER, MESH_IS_TRAFFIC, MESH_IS_CALLERS, MESH_IS_MISNAMED };
enum mesh_kind mesh_parse_config_key(struct span key, struct mesh_name *out);
/* Validates a config in the mesh environment. Returns false if it has errors. */
bool mesh_validate_config(struct mesh_config_parser *r, struct span key, struct span text,
                          bool is_tcp);
