/* catalog: the service registry, with the address and health of every instance.
 *
 * Each instance has up to three keys (see core/keys). "confman/service/NS/SERVICE/AGENT/ID" holds
 * the client's registration, "confman/health/..." the check results, and "confman/maintenance/..."
 * the manual maintenance flag. NS and SERVICE are lower case, with bytes outside a-z0-9._- escaped
 * as %XX. AGENT is the IP address of the host that registered, and ID is the rest of the key. An
 * empty SERVICE and ID denote the agent itself: the checks and maintenance of a whole host.
 *
 * The index is updated before any other subsystem learns of a change. It does not copy records but
 * points at the store's newest versions. Frequently used fields (address, port, status, tags) are
 * cached in struct catalog_instance; catalog_read_instance_record parses the rest on demand.
 * Malformed records are ignored, and hidden instances are left out of service lookups.
 *
 * Cluster members appear as agents in the namespace "default", each with an instance of the service
 * "consul", because Consul clients wait for that service. These instances have no keys.
 *
 * Returned pointers are valid until the next catalog_apply_kv_changes or catalog_begin_rebuild.
 *
 * This module does no I/O and is not thread-safe. */
#pragma once
#include <stdbool.h>
#include <stdint.h>
#include "base/alloc.h"
#include "base/arena.h"
#include "base/buf.h"
#include "base/err.h"
#include "base/span.h"
#include "base/tree.h"
#include "core/kv/kv.h"
#include "core/limit/limit.h"
#include "core/txn/txn.h"

/* The value that replaces a deregistered instance's record. */
#define CATALOG_GONE "{\"gone\":true}"

#define CATALOG_SERVICES "confman/service/"
#define CATALOG_HEALTH "confman/health/"
#define CATALOG_MAINTENANCES "confman/maintenance/"
#define CATALOG_LISTS "confman/services/"
/* Each `confman sync` has an instance of this service, which passes while its copy is current. */
#define CATALOG_SYNC_SERVICE "confman-sync"
#define CATALOG_NS "default"     /* used when a client names no namespace */
#define CATALOG_MEMBERS "consul" /* the service name and instance ID of cluster members */

enum {
    CATALOG_NAME_MAX = 256,      /* bytes in a service or namespace name */
    CATALOG_ID_MAX = 1024,       /* bytes in an instance or check ID */
    CATALOG_RECORD_MAX = 65536,  /* bytes in an encoded record */
    CATALOG_CHECKS_MAX = 32,     /* checks per instance or agent */
    CATALOG_META_MAX = 64,       /* metadata pairs per record */
    CATALOG_META_NAME_MAX = 128, /* bytes */
    CATALOG_META_VALUE_MAX = 512,
    CATALOG_OUTPUT_MAX = 4096,
    CATALOG_CHANGES_MAX = 20,        /* past statuses kept in a health record */
    CATALOG_CHANGE_OUTPUT_MAX = 200, /* bytes of output kept per past status */
};

/* Health statuses, ordered from best to worst. An instance has the status of its worst check. */
enum catalog_status {
    CATALOG_PASSING,
    CATALOG_WARNING,
    CATALOG_CRITICAL,
    CATALOG_MAINTENANCE,
    CATALOG_STATUSES
};
const char *catalog_status_text(enum catalog_status s); /* for example "passing" */
/* Parses "passing", "warning" or "critical". Returns false for any other text. */
bool catalog_parse_status(struct span text, enum catalog_status *out);

/* The components of an instance's keys, in their stored (escaped) form. */
struct catalog_key_parts {
    struct span ns, service, agent, id;
};

/* ---- registrations and check results ---- */

struct catalog_pair {
    struct span name, value;
};
struct catalog_tagged { /* an additional address with a name, like Consul's tagged addresses */
    struct span name, address;
    uint16_t port;
};
/* Why a check's status has not changed yet, although its latest result differs. */
enum catalog_status_delay_reason {
    CATALOG_NOT_HELD,
    /* Many instances timed out at once, so a second member must confirm this failure. */
    CATALOG_UNCONFIRMED,
    /* The check is flapping, so it must pass for a while before it counts as recovered. */
    CATALOG_DAMPED,
    CATALOG_HELDS
};
const char *catalog_status_delay_reason_name(
    enum catalog_status_delay_reason reason); /* for example "unconfirmed" */

struct catalog_check {
    struct span id, name, notes, type; /* type is "ttl" or a probe kind, such as "http" */
    /* What to probe, such as a URL or "host:port"; empty if members do not probe the check. */
    struct span target;
    /* server_name is the TLS name to verify; if empty, the target's host is used. */
    struct span method, body, server_name;
    /* The IP address of the client that defined the check, or CATALOG_SOURCE_ROOT if that client
     * had admin permission. Empty if members do not probe the check, or if a release before cluster
     * version 16 stored it. */
    struct span source;
    const struct span *headers; /* "Name: value" */
    size_t n_headers;
    /* tls turns on TLS for probe kinds whose target has no URL scheme, such as "tcp". */
    bool tls, skip_verify;
    /* How many consecutive probe results it takes to change the check's status:
     * - `failures` to become critical; 0 means that the first failure is enough.
     * - `warnings` to become warning; 0 means never.
     * - `successes` to become passing; 0 means that the first success is enough. */
    uint16_t failures, warnings, successes;
    /* Consul's OutputMaxSize: how many bytes are kept of a TTL check's note, an HTTP response's
     * body or a script's output. If it is 0, only CATALOG_OUTPUT_MAX applies. */
    uint16_t output_max;
    /* True if the check came through Consul's catalog/register. Nothing would register its instance
     * again, so it never hides or deregisters that. */
    bool external;
    int64_t interval_ms, timeout_ms; /* for checks that members probe */
    /* ttl_ms is the check's TTL, or 0 if it has none. hide_after_ms is Consul's
     * DeregisterCriticalServiceAfter: how long the check may be critical before the instance is
     * deregistered. If it is 0, the instance is hidden from lookups after CATALOG_HIDE_MS
     * instead. */
    int64_t ttl_ms, hide_after_ms;
    enum catalog_status initial;
    /* catalog_read_instance_record fills in the remaining fields from the health record. */
    enum catalog_status status;
    struct span output;
    int64_t since_ms; /* Unix time of the last status change; 0 if unchanged since registration */
    /* Consecutive failures and successes that are still too few to change the status. */
    uint16_t failed, passed;
    enum catalog_status_delay_reason held;
    int64_t held_ms; /* Unix time since which a change of status has been held back */
    /* If held is CATALOG_UNCONFIRMED, the ID of the member that must confirm the failure. */
    uint64_t second;
};
#define CATALOG_SOURCE_ROOT "root"
/* An HTTP check whose URL ends in this fragment follows no redirects. */
#define CATALOG_NO_REDIRECTS "#no-redirects"
bool catalog_http_check_follows_redirects(const struct catalog_check *c);
/* Returns the check's target without the fragment CATALOG_NO_REDIRECTS. */
struct span catalog_get_health_check_url(const struct catalog_check *c);

/* Truncates a check's output as Consul does: at a character boundary, with a note that says so. */
struct span catalog_truncate_check_output(const struct catalog_check *c, struct span output,
                                          struct arena *arena);

struct catalog_past_status { /* a past status of a check */
    struct span check, output;
    enum catalog_status status;
    int64_t since_ms; /* when that status began; 0 means at registration */
};
struct catalog_record {
    struct span name;    /* the service name as the client spelled it, such as "Web" */
    struct span address; /* if empty, the registering host's address is used */
    struct span kind, zone;
    /* The registering client's identity, from its X-Confman-Client header. */
    struct span client, instance;
    uint16_t port; /* 0 if the instance has no port */
    /* load-balancing weights while the instance is passing or warning; 1 by default. */
    uint16_t passing, warning;
    bool tag_override;
    const struct span *tags;
    const struct catalog_pair *meta;
    const struct catalog_tagged *tagged;
    struct catalog_check *checks;
    /* Extra fields that the catalog stores for one API, such as Eureka's, without interpreting
     * them. */
    const struct catalog_pair *more;
    size_t n_tags, n_meta, n_tagged, n_checks, n_more;
};

/* ---- the index ---- */

struct catalog;

struct catalog_tags { /* shared by all instances with the same tags */
    uint32_t refs, n;
    uint64_t hash, seen;
    struct catalog_tags *next;
    struct span items[];
};

enum catalog_host { CATALOG_HOST_NAME, CATALOG_IPV4, CATALOG_IPV6 };
struct catalog_address {
    uint8_t bytes[16]; /* IPv4 uses the first 4 bytes */
    /* The kind of address (enum catalog_host). A host name is not stored in this struct, and must
     * be read from the instance's record. */
    uint8_t host;
};

struct catalog_instance {
    /* The store's version of the registration key, which the store owns. NULL for a cluster
     * member's built-in "consul" instance. */
    const struct kv_version *record;
    const struct kv_version *health, *maintenance; /* NULL if the key is absent */
    struct catalog_tags *tags;
    uint64_t statuses; /* the status of each check, in two bits each, starting at the lowest bits */
    uint32_t ttls;     /* bitmap of the checks that have a TTL */
    /* Bitmap of the checks whose next probe result must be stored even if it equals the check's
     * current status, for example because it resets a failure counter. */
    uint32_t open;
    struct catalog_address address; /* the agent's address if none was registered */
    /* The worst status of the instance's own checks, ignoring the checks of its host. */
    uint8_t own;
    uint8_t n_checks;
    bool hidden;
    /* Why a check's status change is being delayed (enum catalog_status_delay_reason). If the
     * checks have different reasons, this is the one with the highest value. */
    uint8_t held;
    /* True if the instance has exactly one check, with the ID "service:<instance ID>". */
    bool plain;
    /* True if the name that the instance registered and its Eureka VIP addresses (alternative
     * lookup names) are all known to equal its service's name. Eureka lookups can then match the
     * instance without parsing its registration. */
    bool has_only_service_name;
    struct catalog_check_timer *ttl; /* linked list of the timers of its checks */
    /* `passing` and `warning` are the instance's load-balancing weights while its health status is
     * "passing" or "warning". */
    uint16_t port, passing, warning;
    /* The earliest Unix time at which a critical check can cause the instance to be hidden or
     * deregistered. */
    int64_t earliest_expiry_ms;
    /* The instance's service. NULL if this struct is the record of the host (agent) itself, and not
     * a service instance. */
    struct catalog_service *service;
    struct catalog_agent *agent;
    /* A copy of the instance's ID, next to the other sort keys. Reading the ID from `record` would
     * add two cache misses to each step of a binary search. */
    uint32_t id_len;
    uint8_t id[];
};

/* A sorted array of instances: by agent and ID in a service's list, and by ID in an agent's
 * list. */
struct catalog_list {
    struct catalog_instance **items;
    uint32_t n, cap;
    uint32_t front; /* how many of the `cap` allocated slots precede items[0] */
};

struct catalog_service {
    struct tree_node node;
    struct tree_node ending; /* in ns->dotted, if the name has a dot */
    struct catalog_ns *ns;
    struct span key;               /* the service's name, in lower case and percent-encoded */
    struct catalog_list instances; /* visible instances; may be empty */
    struct catalog_list hidden;
    struct catalog_list by_id; /* visible and hidden instances, by ID and agent */
    int64_t revision;
    /* The sequence number (catalog.turn) of the last batch of store changes that affected this
     * service. It keeps one batch from waking the service's blocking queries twice. */
    uint64_t touched;
    uint32_t n_tombstones; /* number of recently deregistered instances */
    /* Each namespace stores a hash of its list of services, and a change of that hash wakes
     * blocking queries. `listed` is this service's contribution to the hash. `stale` is true if
     * `listed` must be computed again. */
    bool stale;
    uint64_t listed;
    int64_t buried; /* revision of the service's newest tombstone (deregistration) */
};

struct catalog_agent {
    struct tree_node node;
    /* Links the agent into the namespace's case-insensitive index of Consul node names. Used only
     * if `named` is set. */
    struct tree_node spelling;
    struct catalog_ns *ns;
    struct span text; /* the IP address or, if `named` is set, the node name that a client chose */
    bool named;
    struct catalog_address address;
    /* Includes hidden instances, but not the record of the host itself. */
    struct catalog_list instances;
    /* The record that holds the host's own checks and maintenance mode, or NULL. */
    struct catalog_instance *itself;
    const struct catalog_member *member; /* the cluster member on this host, or NULL */
    struct catalog_label_use *labels;    /* what catalog_node_matches reads; NULL in a copy */
    int64_t changed; /* the revision of the last change to the host or one of its instances */
};

/* Returns l->items[k], for a loop that reads the records of all instances in order. Such a loop
 * mostly waits for memory, so this also starts to load the instances that come next. */
static inline const struct catalog_instance *catalog_list_read_ahead(const struct catalog_list *l,
                                                                     uint32_t k)
{
    enum { LINE = 64 };
    if (k + 8 < l->n) {
        __builtin_prefetch(l->items[k + 8]);
        __builtin_prefetch(&l->items[k + 8]->service);
        __builtin_prefetch(l->items[k + 8]->id);
    }
    if (k + 4 < l->n) {
        const struct catalog_instance *i = l->items[k + 4];
        for (uintptr_t at = 0; at < 4 * LINE; at += LINE)
            __builtin_prefetch((const void *)((uintptr_t)i->record + at));
        __builtin_prefetch(&i->agent->text);
        __builtin_prefetch(&i->agent->itself);
        __builtin_prefetch(i->agent + 1);
    }
    if (k + 2 < l->n)
        __builtin_prefetch(l->items[k + 2]->agent->itself);
    return l->items[k];
}

struct catalog_member {
    struct span name, address; /* address is an IP address in canonical form */
    uint16_t port;             /* the peer port */
};

struct catalog *catalog_open(struct alloc *alloc);
void catalog_close(struct catalog *c);

/* Updates the index. Call it right after the changes are applied, before kv changes again. */
void catalog_apply_kv_changes(struct catalog *c, const struct kv *kv,
                              const struct kv_change *changes, size_t n);
/* Empties the index after the store was replaced. Each catalog_rebuild_step then scans about
 * `budget` records and returns true while more remain. */
void catalog_begin_rebuild(struct catalog *c);
bool catalog_rebuild_step(struct catalog *c, const struct kv *kv, size_t budget);
bool catalog_is_ready(const struct catalog *c);
/* Returns the revision at which the host's own record was removed, or 0. That record is removed
 * when the host's maintenance ends or its last check is removed. Either event can change the status
 * of the host's instances. */
int64_t catalog_host_deletion_revision(const struct catalog *c, const struct catalog_agent *a);

/* Sets the list of cluster members, in any order. If several share an address, the first is used.
 * Returns true if the members have changed. In that case, catalog_get_blocking_queries_to_wake then
 * returns the queries that this change affects, in place of its earlier list. */
bool catalog_set_members(struct catalog *c, const struct catalog_member *members, size_t n);
/* Returns how often the list of cluster members has changed. Members appear as catalog nodes, but
 * changing them raises no revision. A cache must therefore check this count as well as
 * revisions. */
uint64_t catalog_count_member_changes(const struct catalog *c);

/* Identifies query responses that the last catalog_apply_kv_changes may have changed, so that
 * blocking queries on them can be woken. */
struct catalog_invalidated_query {
    /* The names are escaped, as in the catalog's store keys. If `service` is empty, the entry is
     * for the whole namespace, and the booleans below say which of its queries are affected. */
    struct span ns, service;
    bool lists;   /* true if the namespace's list of services may have changed */
    bool nodes;   /* true if the namespace's nodes or lists of checks may have changed */
    bool missing; /* true if the response to a query for an unknown service may have changed */
};
size_t catalog_get_blocking_queries_to_wake(const struct catalog *c,
                                            const struct catalog_invalidated_query **out);
/* Like catalog_get_blocking_queries_to_wake, for the queries about one host. Only `ns` and `agent`
 * are set, and a host may be listed more than once. */
size_t catalog_get_changed_hosts(const struct catalog *c, const struct catalog_key_parts **out);
/* Clears the list of blocking queries to wake. Call it before applying provisional writes. */
void catalog_clear_blocking_query_wake_list(struct catalog *c);

/* ---- queries; service and namespace names are unescaped and case-insensitive ---- */

int catalog_compare_ignoring_case(struct span a, struct span b);
/* Returns NULL if the service has no visible instance. */
const struct catalog_service *catalog_find_service(const struct catalog *c, struct span ns,
                                                   struct span name);
/* Returns the name in the client's spelling, such as "Web". */
struct span catalog_service_name(const struct catalog_service *s, struct arena *arena);
struct span catalog_instance_id(const struct catalog_instance *i);
int64_t catalog_instance_get_create_revision(const struct catalog_instance *i);
int64_t catalog_instance_mod_revision(const struct catalog_instance *i);
/* Returns the worse of the instance's own status and its agent's status. */
enum catalog_status catalog_instance_status(const struct catalog_instance *i);
/* True if any key of the instance has an uncommitted value. */
bool catalog_instance_has_uncommitted_writes(const struct catalog_instance *i);
/* Returns ERR_QUOTA_EXCEEDED if the transaction `t` would exceed a quota. Both stored and
 * uncommitted values count as current usage. */
enum err catalog_check_quotas(const struct catalog *c, const struct kv *kv, const struct txn *t,
                              struct limit_table *limits) MUST_CHECK;
bool catalog_instance_has_tag(const struct catalog_instance *i, struct span tag);
uint16_t
catalog_instance_weight(const struct catalog_instance *i); /* the weight for its current status */
/* Parses the instance's record and check results. The spans point into the store or the arena. */
void catalog_read_instance_record(const struct catalog_instance *i, struct arena *arena,
                                  struct catalog_record *out);
/* Sets *out to the past statuses of the instance's checks, oldest first, and returns their
 * count. */
size_t catalog_get_status_history(const struct catalog_instance *i, struct arena *arena,
                                  const struct catalog_past_status **out);
/* True if the instance itself, rather than its agent, is in maintenance. Sets *reason. */
bool catalog_instance_is_in_maintenance(const struct catalog_instance *i, struct arena *arena,
                                        struct span *reason);

struct catalog_iterator {
    struct tree_path path;
};
/* Iterates in key order over the services with a visible instance. catalog_next_service returns
 * NULL at the end. */
void catalog_iterate_services(const struct catalog *c, struct span ns,
                              struct catalog_iterator *out);
const struct catalog_service *catalog_next_service(struct catalog_iterator *iterator);
/* Like catalog_next_service, but also returns services that have no visible instance. */
const struct catalog_service *
catalog_next_service_including_empty(struct catalog_iterator *iterator);
/* Iterates over the agents that have an instance, or checks or maintenance of their own. */
void catalog_iterate_agents(const struct catalog *c, struct span ns, struct catalog_iterator *out);
const struct catalog_agent *catalog_next_agent(struct catalog_iterator *iterator);

/* True if the instance is visible and has a check with this status. Its maintenance counts as a
 * critical check. */
bool catalog_instance_lists_status(const struct catalog_instance *i, enum catalog_status status);
struct catalog_node_query {
    const struct catalog_pair *meta; /* The host's own record must have all these pairs. */
    size_t n_meta;
    /* The host or one of its instances must list this status. CATALOG_PASSING demands nothing. */
    enum catalog_status status;
};
bool catalog_node_matches(const struct catalog_agent *a, const struct catalog_node_query *q);
struct catalog_node_iterator {
    struct catalog_iterator walk;
    struct catalog_node_query query;
    bool by_label;
};
/* Like catalog_iterate_agents, for the agents that match. It visits only those that meet the
 * query's rarest condition. */
void catalog_iterate_nodes(const struct catalog *c, struct span ns, struct catalog_node_query q,
                           struct catalog_node_iterator *out);
const struct catalog_agent *catalog_next_node(struct catalog_node_iterator *iterator);

const struct catalog_agent *catalog_find_agent(const struct catalog *c, struct span ns,
                                               struct span address);
struct span
catalog_agent_namespace(const struct catalog_agent *a); /* returns the lower-case, escaped form */
/* Buffer size for a node's name. A node is named after the cluster member on that host, or else
 * after its address, as in "ip-10-0-0-5". */
enum { CATALOG_NODE_NAME = 256 };
struct span catalog_node_name(const struct catalog_agent *a, char out[CATALOG_NODE_NAME]);
const struct catalog_agent *catalog_find_node(const struct catalog *c, struct span ns,
                                              struct span name);
/* Like catalog_find_node, but ignores letter case, as DNS does. If several nodes match, returns the
 * last in byte order, so an all-lower-case name wins. */
const struct catalog_agent *catalog_find_node_ignoring_case(const struct catalog *c, struct span ns,
                                                            struct span name);
/* Returns the part of a store key that identifies the agent with this node name, whether or not the
 * node exists. The name must not contain a slash. */
struct span catalog_node_name_to_key_segment(const struct catalog *c, struct span ns,
                                             struct span name, struct arena *arena);
/* Reads the host's own record: address, metadata, tagged addresses and checks. */
void catalog_read_agent_record(const struct catalog_agent *a, struct arena *arena,
                               struct catalog_record *out);
/* Returns the service's instances with this ID, including hidden ones. The list is valid until the
 * catalog changes. If `agent` is not empty, only the instance on that host is returned. */
struct catalog_list catalog_service_instances_with_id(const struct catalog_service *s,
                                                      struct span id, struct span agent);
/* Returns the agent's newest instance with this ID, even if it is hidden, or NULL. */
const struct catalog_instance *catalog_find_instance(const struct catalog_agent *a, struct span id);

/* Returns any instance with this address, whichever agent registered it, or NULL. */
const struct catalog_instance *
catalog_find_instance_by_address(const struct catalog *c, struct span ns,
                                 const struct catalog_address *address);
/* Returns the instance with these key components, or NULL. */
const struct catalog_instance *catalog_find_instance_by_key(const struct catalog *c,
                                                            const struct catalog_key_parts *p);
/* Finds a check by ID among the agent's own checks and those of its instances. Returns the check's
 * owner and sets *check_index to the check's index, or returns NULL. */
const struct catalog_instance *
catalog_find_instance_by_check_id(const struct catalog *c, const struct catalog_agent *a,
                                  struct span id, size_t *check_index, struct arena *arena);
static inline enum catalog_status catalog_get_check_status(const struct catalog_instance *i,
                                                           size_t at)
{
    return (enum catalog_status)(i->statuses >> 2 * at & 3);
}

/* ---- heartbeats: tracked locally by each member, not replicated ---- */

/* The timer of one health check. Times are milliseconds on the caller's monotonic clock.
 *
 * `via` says how the last heartbeat arrived, as a value that the caller defines; 0 means none yet.
 * Writing an instance's record restarts the TTLs of all its checks, but does not set `via`. */

struct catalog_check_timer {
    struct catalog_check_timer *next;
    struct catalog_instance *instance;
    int64_t last_seen_ms, due_ms;
    uint32_t ttl_ms;
    uint32_t place; /* 1-based position in the timer heap; 0 if not scheduled */
    uint32_t hash;  /* hash of the check's ID */
    uint32_t state; /* digest of the check's stored result */
    /* `output` is a hash of the check's stored output. `since` is the time of the check's last
     * status change, truncated to 32 bits. */
    uint32_t output, since;
    /* A rate limit on the writes that change only this check's output. It is a token bucket, stored
     * as the time at which the bucket will be full again. */
    int64_t output_ms;
    uint8_t at; /* index of the check in its instance */
    uint8_t via;
    bool active; /* true if members probe the check, false if the check waits for heartbeats */
    /* True if the probe is scheduled to be repeated early, because its last result has not been
     * stored yet. */
    bool soon;
    bool busy; /* set by the caller while a probe is in flight */
};

void catalog_set_monotonic_clock(struct catalog *c, int64_t now_ms);
/* Sets the current Unix time. The catalog keeps it as an offset from the monotonic time that was
 * last passed to catalog_set_monotonic_clock. */
void catalog_set_wall_clock(struct catalog *c, int64_t wall_ms);
/* Sets whether changes come from replaying the log. A replayed registration does not count as a
 * heartbeat. */
void catalog_set_log_replay_mode(struct catalog *c, bool is_replaying);
/* Records a heartbeat, received `ms_ago`, for the instance's check at index `check_index`. Does
 * nothing if a newer heartbeat is known or the check has no TTL. */
void catalog_on_heartbeat(struct catalog *c, const struct catalog_instance *i, size_t check_index,
                          int64_t ms_ago, uint8_t via);
/* Sets the time that is assumed as the last heartbeat of a check that has never received one. A new
 * leader calls this when it begins to expire checks. */
void catalog_set_default_last_heartbeat_time(struct catalog *c, int64_t at_ms);
/* Returns the earliest time at which a TTL may expire, or INT64_MAX if no TTL is scheduled. */
int64_t catalog_next_ttl_expiry(const struct catalog *c);
/* Returns the timer of a check whose TTL has expired, or NULL. Pass a returned timer to
 * catalog_timer_postpone or catalog_timer_cancel. A canceled timer restarts at the next heartbeat.
 *
 * One call examines a limited number of timers, so it can return NULL although a TTL has expired.
 * Call again at the time that catalog_next_ttl_expiry returns, which may be now. */
struct catalog_check_timer *catalog_find_expired_ttl_timer(struct catalog *c);
void catalog_timer_postpone(struct catalog *c, struct catalog_check_timer *t, int64_t until_ms);
void catalog_timer_cancel(struct catalog *c, struct catalog_check_timer *t);

/* ---- assignment of probes to members ----
 *
 * Members share the work of active checks. The leader writes a key that lists the probing members.
 * Rendezvous hashing assigns each instance to one of them, so when a member leaves, only its
 * instances move. The key's revision identifies the assignment: a result that was obtained under an
 * older assignment fails to commit. */

#define CATALOG_PROBERS "confman/probes"
enum {
    CATALOG_PROBERS_MAX = 32,
    /* How long a check may go unprobed while another member takes over probing it. */
    CATALOG_HANDOVER_MS = 5000,
    CATALOG_MEMBER_TEXT = 17,
};

struct catalog_prober {
    uint64_t id;
    bool asks;
    /* The IP address under which the services on this prober's own host are registered. If the
     * address is unknown, address.host is CATALOG_HOST_NAME. */
    struct catalog_address address;
};
struct catalog_probers {
    /* revision of the CATALOG_PROBERS key; 0 if it is absent, and then only the leader probes. */
    int64_t revision;
    size_t n;
    struct catalog_prober items[CATALOG_PROBERS_MAX];
};

const struct catalog_probers *catalog_get_prober_list(const struct catalog *c);
void catalog_encode_prober_list(const struct catalog_probers *p, struct buf *out);
void catalog_set_local_member_id(struct catalog *c, uint64_t member);
/* Returns the ID of the member that probes the instance; 0 means the leader. */
uint64_t catalog_get_probing_member(const struct catalog *c, const struct catalog_instance *i);
/* True if the latest assignment of probes moved the instance from another member to this member. */
bool catalog_probe_was_reassigned_to_self(const struct catalog *c,
                                          const struct catalog_instance *i);
/* Call this when an instance's probes have been reassigned to this member. It schedules an early
 * probe for each check that is failing, or whose last probe may have been missed. */
void catalog_reschedule_probes(struct catalog *c, const struct catalog_instance *i);
/* True if any instance has been registered, so that there is probing work to assign. */
bool catalog_has_registrations(const struct catalog *c);

/* Returns the time of the next probe, or INT64_MAX if none is scheduled. */
int64_t catalog_next_probe_ms(const struct catalog *c);
/* Returns a check that is due for a probe, or NULL. The caller must reschedule the check with
 * catalog_schedule_probe or catalog_retry_probe. */
struct catalog_check_timer *catalog_next_due_probe(struct catalog *c);
/* Returns the timer of the check at index `check_index`, or NULL if it has none or i is NULL. */
struct catalog_check_timer *catalog_find_check_timer(const struct catalog_instance *i,
                                                     size_t check_index);
/* Schedules the check's next regular probe. */
void catalog_schedule_probe(struct catalog *c, struct catalog_check_timer *t);
/* Schedules another probe within 2 seconds. If the check's stored result changes before then, the
 * check returns to its regular schedule instead. */
void catalog_retry_probe(struct catalog *c, struct catalog_check_timer *t);
/* True if a probe result must be stored, because it changes the check's status or counters. */
bool catalog_probe_changes_state(const struct catalog_instance *i, size_t check_index,
                                 enum catalog_status status);

/* True if a check result should be stored only to update the check's output, although its status is
 * unchanged. The output must differ from the stored one, and the rate limits of the check and the
 * cluster must allow the write. */
bool catalog_should_store_check_output(const struct catalog *c, const struct catalog_instance *i,
                                       size_t check_index, struct span output);

/* Returns the member that must confirm a probe timeout reported by the member with ID
 * `first_prober`. Returns `first_prober` itself only if no other member runs probes. */
uint64_t catalog_pick_prober_to_confirm_timeout(const struct catalog *c,
                                                const struct catalog_instance *i,
                                                uint64_t first_prober);
bool catalog_member_runs_health_probes(const struct catalog *c, uint64_t member);

/* A member's probe result for one check. When decoded, the spans point into the input. */
struct catalog_probe_report {
    struct span key;  /* key of the instance's record */
    size_t at;        /* index of the check */
    int64_t revision; /* revision of the instance's registration */
    enum catalog_status status;
    struct span output;
    /* The check's state (from catalog_pack_check_status_and_counters) at the time of the probe. It
     * is used to detect a result that is sent twice, so that the result counts only once. */
    uint32_t seen;
    bool silent; /* the probe failed without any response */
    /* True if this probe only tested the port of an instance whose heartbeat is overdue. */
    bool look;
};
/* Packs the check's status, its enum catalog_status_delay_reason and its result counters into one
 * number, so that two states can be compared. */
uint32_t catalog_pack_check_status_and_counters(const struct catalog_check *c);
void catalog_encode_probe_report(const struct catalog_probe_report *report, struct buf *out);
/* Decodes one result and advances *in. Returns false if the input is empty or malformed. */
bool catalog_decode_probe_report(struct span *in, struct catalog_probe_report *report);

/* ---- protection against mass failure; see guard.c ---- */

struct catalog_mass_failure_guard;
struct catalog_mass_failure_guard *catalog_mass_failure_guard_open(struct alloc *alloc);
void catalog_mass_failure_guard_close(struct catalog_mass_failure_guard *g);
/* call periodically */
void catalog_mass_failure_guard_tick(struct catalog_mass_failure_guard *g, int64_t now_ms);
/* True if the instance is allowed to become critical after one member's probe timed out, without
 * confirmation by a second member. Only a limited number of a service's instances are allowed to
 * fail that way (guard.c). If the result is true, this instance counts against that limit. */
bool catalog_admit_probe_failure(struct catalog_mass_failure_guard *g,
                                 const struct catalog_instance *i, int64_t now_ms, int64_t wall_ms);
/* True if the recovery of this flapping instance may be delayed. At most half of a service's
 * instances are delayed at a time. */
bool catalog_may_delay_recovery(const struct catalog_instance *i);

struct span catalog_format_member_id(uint64_t id,
                                     char out[CATALOG_MEMBER_TEXT]); /* in hexadecimal */
uint64_t catalog_parse_member_id(struct span text); /* returns 0 if the text is invalid */

/* Encodes, for other members, the age of the last heartbeat of the check at index `check_index`. */
void catalog_encode_heartbeat(const struct catalog_instance *i, size_t check_index, int64_t ms_ago,
                              struct buf *out);
/* Decodes one heartbeat and advances *in. Returns false if the input is empty or malformed. */
bool catalog_decode_heartbeat(struct span *in, struct catalog_key_parts *key_parts,
                              size_t *check_index, int64_t *ms_ago);

/* catalog_visit_instances visits up to budget instances per call, including hidden ones and agents'
 * own records, and returns true while more remain. Start with an empty cursor. Instances that are
 * added or removed between calls may be skipped. */
typedef void catalog_visit(void *context, const struct catalog_instance *i);
bool catalog_visit_instances(const struct catalog *c, struct buf *cursor, size_t budget,
                             catalog_visit *visit, void *context);

/* catalog_visit_deregistered_since visits the instances deregistered after the revision, oldest
 * first, as long as their tombstones are kept (CATALOG_TOMBSTONE_MS). ns is case-insensitive. */
typedef void catalog_tombstone_visit(void *context, const struct catalog_key_parts *gone,
                                     const struct kv_version *tombstone);
void catalog_visit_deregistered_since(const struct catalog *c, struct span ns, int64_t revision,
                                      catalog_tombstone_visit *visit, void *context);

/* catalog_visit_provisional_value_history calls `visit` for each provisional value in any
 * namespace. Such values have no revision, so the store's history does not show them.
 *
 * Values that were recently replaced, merged or dropped are visited too, so an instance can appear
 * several times. `record` is NULL for the value of a health or maintenance key. */
typedef void catalog_uncommitted_visit(void *context, const struct catalog_key_parts *instance,
                                       const struct kv_version *record);
void catalog_visit_provisional_value_history(const struct catalog *c,
                                             catalog_uncommitted_visit *visit, void *context);
/* Call this periodically to discard old values of provisional writes. When such a write is
 * replaced, merged or dropped, its value stays in a history
 * (catalog_visit_provisional_value_history). The value is discarded once this function has been
 * called `periods` more times. */
void catalog_expire_history(struct catalog *c, unsigned periods);
size_t catalog_provisional_value_history_bytes(const struct catalog *c);

/* ---- revisions of responses; they depend only on the replicated state ---- */

int64_t catalog_service_revision(const struct catalog *c, struct span ns, struct span service);
int64_t catalog_service_list_revision(const struct catalog *c, struct span ns);
/* Returns the revision of the namespace's list of nodes. Its lists of checks use the same
 * revision. */
int64_t catalog_node_list_revision(const struct catalog *c, struct span ns);
/* Returns the blocking-query index (X-Consul-Index) of a response with this revision. The index
 * rises whenever the response changes, even if the cause is a dropped provisional write. An empty
 * `service` means the whole namespace.
 *
 * A committed revision R has the index R << 8. Provisional writes use the numbers between the
 * indexes of two revisions. */
uint64_t catalog_blocking_query_index(const struct catalog *c, struct span ns, struct span service,
                                      int64_t revision);

/* ---- the last change of a part of a namespace; see changed.c ----
 *
 * These revisions are upper bounds that differ between members, so they must not be reported. */

/* The bits below CATALOG_MAINTENANCE stand for the checks that have that status. */
enum catalog_part {
    CATALOG_PART_NODES = CATALOG_MAINTENANCE, /* which nodes exist, and their own records */
    CATALOG_PART_PLACEMENT,                   /* which instances are on which node */
    CATALOG_PARTS
};
/* `parts` is a set of bits, numbered by enum catalog_part. */
int64_t catalog_parts_changed_at(const struct catalog *c, struct span ns, unsigned parts);
int64_t catalog_node_changed_at(const struct catalog *c, struct span ns, struct span name);
/* True if a response whose data last changed at `changed` was the same at the blocking-query index
 * `seen` as at `current`. Always false if either index includes a provisional write. */
bool catalog_is_unchanged_since(int64_t changed, uint64_t seen, uint64_t current);
/* True if the host has a record of its own, or an instance that is not hidden. */
bool catalog_node_is_listed(const struct catalog_agent *a);

/* ---- keys ---- */

/* Converts a name to lower case and percent-encodes it, for use in a store key. */
struct span catalog_escape_name(struct span name, struct arena *arena);
/* Builds a key. prefix is CATALOG_SERVICES, CATALOG_HEALTH or CATALOG_MAINTENANCES. */
struct span catalog_build_instance_store_key(const char *prefix, struct span ns,
                                             struct span service, struct span agent, struct span id,
                                             struct arena *arena);
bool catalog_parse_key(struct span key, const char *prefix, struct catalog_key_parts *out);
/* Parses an IP address; an IPv4-mapped IPv6 address becomes IPv4. Returns false for a host name or
 * empty text. */
bool catalog_parse_address(struct span text, struct catalog_address *out);
enum { CATALOG_ADDRESS_TEXT = 40 };
size_t catalog_format_address(const struct catalog_address *a, char out[CATALOG_ADDRESS_TEXT]);
/* True for loopback, link-local, multicast and unspecified addresses, and for IPv6 addresses that
 * embed an IPv4 address. */
bool catalog_is_special_purpose_ip(const struct catalog_address *a);

/* ---- records ---- */

/* Parses a stored record. Returns false if it is malformed or a tombstone. */
bool catalog_decode_record(struct span value, struct arena *arena, struct catalog_record *out);
void catalog_encode_record(const struct catalog_record *r, struct buf *out);
/* Validates a registration. Returns an error message, or NULL if it is valid. The ID is empty for
 * an agent's own record. */
const char *catalog_validate_record(const struct catalog_record *r, struct span id);

/* ---- building the transactions for writes ----
 *
 * Each function reads the current state and builds (plans) a transaction that fails if that state
 * has changed by the time it commits; the caller must then build it again. A transaction without
 * operations means that nothing needs to change. */

struct catalog_write_context {
    const struct catalog *catalog;
    const struct kv *kv;
    struct span ns;      /* the namespace, in lower case and percent-encoded */
    struct span agent;   /* the registering host's IP address, in canonical form */
    int64_t now_ms;      /* wall clock */
    struct arena *arena; /* holds the transaction that is built */
};

/* What a registration removes from an existing instance. */
enum catalog_replacement {
    CATALOG_KEEP_CHECKS,
    CATALOG_REPLACE_CHECKS, /* removes the checks that the new record omits */
    CATALOG_REPLACE_CHECKS_AND_MAINTENANCE,
};
/* Builds the transaction that registers or re-registers an instance. Checks keep their status and
 * output, matched by ID.
 *
 * IDs are unique on a host. An instance of another service with the same ID is deregistered, and a
 * check with the same ID is removed from any other instance.
 *
 * Like all planning functions, returns ERR_BAD_REQUEST if the record exceeds CATALOG_RECORD_MAX or
 * CATALOG_CHECKS_MAX or is not valid UTF-8, and ERR_CHANGES if the transaction would be too
 * large. */
enum err catalog_build_register_txn(const struct catalog_write_context *context, struct span id,
                                    const struct catalog_record *r,
                                    enum catalog_replacement replace, struct txn *out) MUST_CHECK;
/* Builds the transaction that registers an instance and replaces its whole record with `r`. Each
 * check gets the status given in `r`. If its old status differs, the change is added to the status
 * history. Maintenance mode is kept. */
enum err catalog_build_overwrite_instance_txn(const struct catalog_write_context *context,
                                              struct span id, const struct catalog_record *r,
                                              struct txn *out) MUST_CHECK;
/* Builds the transaction that registers an instance on behalf of another host, as Consul's catalog
 * API does. It stores the record `r`, or keeps the current record if `r` is NULL. Existing checks
 * stay; the given checks are added or replaced, with their given status. An empty id means the
 * host's own record. */
enum err catalog_build_external_registration_txn(const struct catalog_write_context *context,
                                                 struct span id, const struct catalog_record *r,
                                                 const struct catalog_check *checks, size_t n,
                                                 struct txn *out) MUST_CHECK;
/* Builds a transaction that makes an instance's ID and check IDs unique on its host, by removing
 * duplicates from the host's other instances. Returns false if no duplicate can be removed now. One
 * transaction may not remove them all, so call this again after the commit.
 *
 * `service` is the escaped service name. The transaction's first compare requires the instance's
 * own stored record to be unchanged. */
bool catalog_build_dedup_txn(const struct catalog_write_context *context, struct span service,
                             struct span id, struct txn *out);
/* Builds the transaction that reverts the write of `keys` at `revision`. Returns false if one of
 * them has changed since, or if their previous values have been compacted. */
bool catalog_build_revert_txn(const struct catalog_write_context *context, const struct span *keys,
                              size_t n_keys, int64_t revision, struct txn *out);
/* Builds the transaction that deregisters an instance, or the host's own record if id is empty.
 * Returns ERR_INSTANCE_NOT_FOUND for an unknown id. */
enum err catalog_build_deregister_txn(const struct catalog_write_context *context, struct span id,
                                      struct txn *out) MUST_CHECK;
/* Builds the transaction that turns maintenance on or off for an instance, or for the whole host if
 * id is empty. Returns ERR_INSTANCE_NOT_FOUND for an unknown id. */
enum err catalog_build_set_maintenance_txn(const struct catalog_write_context *context,
                                           struct span id, bool on, struct span reason,
                                           struct txn *out) MUST_CHECK;
/* Adds a check to an instance, or to the host if id is empty. Replaces the definition of a check
 * with the same ID. Returns ERR_INSTANCE_NOT_FOUND for an unknown id. */
enum err catalog_build_add_check_txn(const struct catalog_write_context *context, struct span id,
                                     const struct catalog_check *check, struct txn *out) MUST_CHECK;
/* Builds the transaction that removes a check. Returns ERR_CHECK_NOT_FOUND for an unknown check. */
enum err catalog_build_remove_check_txn(const struct catalog_write_context *context,
                                        struct span check, struct txn *out) MUST_CHECK;
/* Sets a check's status. The output is stored only if the status changes. If alive is set, the
 * update counts as a heartbeat and makes a hidden instance visible again. Returns
 * ERR_CHECK_NOT_FOUND for an unknown check. */
enum err catalog_build_update_check_txn(const struct catalog_write_context *context,
                                        struct span check, enum catalog_status status,
                                        struct span output, bool alive, struct txn *out) MUST_CHECK;
/* Replaces a check's output and keeps its status. */
enum err catalog_build_set_check_output_txn(const struct catalog_write_context *context,
                                            struct span check, struct span output,
                                            struct txn *out) MUST_CHECK;
/* The result of a member's probe. */
struct catalog_probe_result {
    struct span check;
    enum catalog_status status;
    struct span output;
    /* The ID of another member that must confirm this failed probe, or 0 if no confirmation is
     * needed. It is needed when too many instances are unresponsive at once. */
    uint64_t second;
    bool damps; /* true if the recovery of a flapping check may be delayed */
    /* If not empty, this is the store key that assigns probes to members. The transaction commits
     * only if that key still has the revision `assigned`. */
    struct span assignment;
    int64_t assigned; /* the revision that the key `assignment` must still have */
};
/* Builds the transaction that stores a probe result. The check's status changes only once enough
 * consecutive results agree (see `failures`, `warnings` and `successes` in struct
 * catalog_check). */
enum err catalog_build_probe_result_txn(const struct catalog_write_context *context,
                                        const struct catalog_probe_result *r,
                                        struct txn *out) MUST_CHECK;
/* Moves an instance's keys to another IP address (`agent`) of the same host. If the instance is
 * already registered there, only deletes the old keys. */
enum err catalog_build_move_instance_txn(const struct catalog_write_context *context,
                                         const struct catalog_instance *i, struct span agent,
                                         struct txn *out) MUST_CHECK;
/* Builds the transaction that hides an instance from service lookups, because it has been critical
 * for too long. */
enum err catalog_build_hide_txn(const struct catalog_write_context *context,
                                const struct catalog_instance *i, struct txn *out) MUST_CHECK;

/* ---- a client's write, independent of the API ---- */

/* These values are stored in the journal of writes that were accepted without a quorum, so add new
 * values only at the end. */
enum catalog_op {
    CATALOG_REGISTER,
    /* Registers on behalf of another host; see catalog_build_external_registration_txn. */
    CATALOG_PUT,
    CATALOG_DEREGISTER,
    CATALOG_MAINTAIN,
    CATALOG_CHECK_ADD,
    CATALOG_CHECK_REMOVE,
    /* A client reports its check's status. If the status is unchanged, this counts only as a
     * heartbeat. */
    CATALOG_CHECK_UPDATE,
};

struct catalog_write {
    enum catalog_op op;
    struct span ns, agent; /* ns is in the client's spelling, not escaped */
    /* For registering, deregistering, maintenance and adding a check: the instance ID, or empty for
     * the host itself. */
    struct span id;
    /* The check that CATALOG_CHECK_REMOVE or CATALOG_CHECK_UPDATE applies to. */
    struct span check_id;
    /* The record to store, for CATALOG_PUT and CATALOG_REGISTER. For CATALOG_REGISTER it must
     * already have been validated with catalog_validate_record. */
    const struct catalog_record *record;
    /* One check for CATALOG_CHECK_ADD, or an array of n_checks for CATALOG_PUT. */
    const struct catalog_check *check;
    size_t n_checks;
    /* The instance's service name, if the client gave one. If it is set, a registration cannot
     * replace another service's instance that has the same ID. */
    struct span service;
    /* For CATALOG_DEREGISTER: the host to which the instance has moved, or empty. If it is set, the
     * instance must still be registered on that new host, or the write fails with
     * ERR_INSTANCE_NOT_FOUND. The transaction also fails if the record on the new host changes
     * before the commit. */
    struct span moved_to;
    /* For CATALOG_REGISTER with `anew`: the host that the instance is moving from, or empty. The
     * new registration is based on the instance's state on the old host. The transaction therefore
     * fails if the record or the maintenance mode on the old host has changed. */
    struct span moved_from;
    /* True if the write must fail without a quorum instead of being accepted provisionally. */
    bool strict;
    /* For CATALOG_REGISTER: remove the existing checks that the record omits. If `on` is set too,
     * the registration also ends the instance's maintenance mode. */
    bool replace;
    /* For CATALOG_REGISTER: overwrite the old record completely, including the statuses of its
     * checks. */
    bool anew;
    bool on; /* for CATALOG_MAINTAIN: true turns maintenance on, false turns it off */
    enum catalog_status status; /* for CATALOG_CHECK_UPDATE: the check's new status */
    /* For CATALOG_MAINTAIN, the reason. For CATALOG_CHECK_UPDATE, the check's output. For
     * CATALOG_REGISTER with `anew`, a non-empty text puts the instance in maintenance with that
     * reason. */
    struct span text;
};

/* True if the write names a service, but its instance ID now belongs to a different service on that
 * host. The instance that the client means no longer exists then. */
bool catalog_instance_id_is_taken(const struct catalog *c, const struct catalog_write *w,
                                  struct arena *arena);
/* Returns the instance that the write refers to, or NULL. For CATALOG_CHECK_REMOVE and
 * CATALOG_CHECK_UPDATE, sets *check_index to the check's index. */
const struct catalog_instance *
catalog_find_instance_targeted_by_write(const struct catalog *c, const struct catalog_write *w,
                                        size_t *check_index, struct arena *arena);
struct catalog_key_parts catalog_get_store_key_parts_for_write(const struct catalog *c,
                                                               const struct catalog_write *w,
                                                               struct arena *arena);
enum err catalog_build_write_txn(const struct catalog_write_context *context,
                                 const struct catalog_write *w, struct txn *out) MUST_CHECK;

/* ---- periodic cleanup on the leader ---- */

enum {
    /* Default time for which an instance may be critical before it is hidden from lookups. */
    CATALOG_HIDE_MS = 24 * 3600 * 1000,
    CATALOG_HIDE_MS_MIN = 60 * 1000,
    /* The longest time by which the leader postpones an automatic deregistration while a member is
     * unreachable. */
    CATALOG_POSTPONE_MS = 24 * 3600 * 1000,
    CATALOG_PROBE_INTERVAL_MS_MIN = 100, /* shorter check intervals are raised to this */
};
/* Time after which an instance that was hidden for failing its health checks is deregistered. */
#define CATALOG_FORGET_MS (INT64_C(7) * 24 * 3600 * 1000)
#define CATALOG_TOMBSTONE_MS (INT64_C(3600) * 1000) /* minimum lifetime of a tombstone */

/* Builds the transaction that hides or deregisters a failed instance. It is empty if neither is
 * due.
 * - The instance is hidden from lookups once it has been critical for too long.
 * - It is deregistered once it has been hidden for too long, or once a check has been critical for
 *   that check's hide_after_ms.
 * - External checks do neither.
 *
 * `contact_ms` is how long the leader has been in contact with all members. If that time is short,
 * the leader may have missed writes or heartbeats, so a deregistration is postponed. */
enum err catalog_build_expire_instance_txn(const struct catalog_write_context *context,
                                           const struct catalog_instance *i, int64_t contact_ms,
                                           struct txn *out) MUST_CHECK;
/* The ID of the node check that the heartbeats of `confman agent` keep passing. */
#define CATALOG_HOST_CHECK "serfHealth"
/* True if the host's CATALOG_HOST_CHECK is critical, unless the host is a cluster member. */
bool catalog_host_is_dead(const struct catalog_agent *a, struct arena *arena);
/* Builds the transaction that deregisters `i` if its host has been dead for `after_ms`, and else an
 * empty one. The host's own record goes last. `watched_ms` is how long this leader has been able to
 * receive heartbeats; a host's time as dead counts only within it. */
enum err catalog_build_reap_txn(const struct catalog_write_context *context,
                                const struct catalog_instance *i, int64_t after_ms,
                                int64_t watched_ms, int64_t contact_ms, struct txn *out) MUST_CHECK;
/* Builds a transaction that deletes a batch of old tombstones. It skips a tombstone whose revision
 * is still the blocking index of some query. Deleting that tombstone would lower the index, which
 * must never decrease. */
void catalog_build_txn_to_purge_tombstones(const struct catalog_write_context *context,
                                           struct txn *out);
/* Each namespace stores a hash of its list of services. Adds a write to the transaction for each
 * stored hash that is outdated. */
void catalog_add_list_hashes(struct catalog *c, struct txn *out);
/* Adds writes to the empty transaction `out` so that all members report the same X-Consul-Index
 * again. This member's index can be higher than the others' after it has accepted registry writes
 * without a quorum. Call this periodically. */
void catalog_build_index_sync_txn(struct catalog *c, struct txn *out);
/* Adds a write that raises the X-Consul-Index of all queries on the namespace, except the list of
 * services. `ns` is escaped. The write wakes no blocking query. */
void catalog_add_blocking_index_bump_to_txn(struct span ns, struct txn *out);
/* Queries on a namespace's services and nodes never report a revision below that of the namespace's
 * "/floor" key, except for the list of services. Returns that key's revision, or 0 if the key does
 * not exist. */
int64_t catalog_min_blocking_query_revision(const struct catalog *c, struct span ns);
