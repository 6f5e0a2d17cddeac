/* consul: translates HashiCorp Consul's HTTP API, without I/O. A request becomes a struct
 * consul_call, and consul_build_read_response writes the response from the state. Errors use
 * Consul's status codes and texts, because clients compare them.
 *
 * The routes are listed in route.def. JSON field names are accepted in any case and with
 * underscores. Fields unknown to Consul are rejected, as Consul does. Sources: HashiCorp's API
 * documentation (developer.hashicorp.com/consul/api-docs) and Consul's agent/http_register.go. */
#pragma once
#include <stdbool.h>
#include <stdint.h>
#include "api/http/http.h"
#include "base/arena.h"
#include "base/err.h"
#include "base/span.h"
#include "core/catalog/regions.h"
#include "core/coordinate/coordinate.h"
#include "wire/http/http.h"

enum {
    /* Maximum number of "tag" parameters in a request, and of "node-meta" parameters. */
    CONSUL_TAGS_MAX = 32,
    CONSUL_WAIT_MS = 5 * 60 * 1000, /* default wait of a blocking query */
    CONSUL_WAIT_MAX_MS = 10 * 60 * 1000,
    CONSUL_VALUE_MAX = 512 << 10,
    CONSUL_TTL_MIN_MS = 10 * 1000, /* minimum session TTL */
    CONSUL_TTL_MAX_MS = 24 * 3600 * 1000,
    CONSUL_LOCK_DELAY_MS = 15 * 1000,
    CONSUL_EVENT_MAX = 64 << 10, /* bytes in an event's payload */
};

enum consul_op {
#define CONSUL(NAME, methods, path, kind, metering, read, answer) CONSUL_##NAME,
#include "api/consul/route.def"
#undef CONSUL
    CONSUL_OPS,
};

enum consul_kind {
    CONSUL_LOCAL, /* a read that is answered immediately, without X-Consul-Index or blocking */
    CONSUL_STATE, /* a catalog read; has an index and supports blocking queries */
    CONSUL_WRITE,
    CONSUL_KEYS,     /* keys and sessions (core/coordinate) */
    CONSUL_PREPARED, /* prepared queries (core/prepared) */
    CONSUL_ABSENT,
};

/* How rate limits apply to a route. */
enum consul_metering {
    CONSUL_METERED,
    CONSUL_UNMETERED,
    /* A request that only releases locks is exempt. Refusing it would block the other clients that
     * wait for those locks. */
    CONSUL_UNLOCKS,
    /* The registry write that the request starts is counted in its place. A catalog registration
     * of a service is counted in advance, because it writes the node first, and a refusal of the
     * service must not leave the node changed. */
    CONSUL_REGISTRY,
    /* Counted with the priority of a registry write. With these reads, an agent compares its
     * registrations with the catalog, and it sends no check results until that has succeeded. */
    CONSUL_SYNC,
};

enum consul_consistency { CONSUL_DEFAULT, CONSUL_STALE, CONSUL_CONSISTENT };

struct filter;
struct prepared_query;

/* A value of hide_after_ms that means "never": the instance stays listed however long its check is
 * critical. It is used for checks that are not probed, and whose status a client sets through
 * /v1/catalog/register. */
#define NEVER_HIDE_MS (INT64_C(100) * 365 * 24 * 3600 * 1000)

/* A check that a client registers on behalf of another host, through the catalog API. */
struct consul_external_check {
    struct catalog_check check;
    struct span service_id; /* empty for a node check */
};
struct consul_entry {
    struct span node;
    bool skips_node, has_service;
    bool only_if_dead; /* for agent/force-leave */
    /* The node's own record; its Consul node ID is stored in facts.more under CONSUL_NODE_ID. */
    struct catalog_record facts;
    struct consul_external_check *checks;
    size_t n_checks;
    /* The instance or check to deregister. If both are empty, the whole node is deregistered. */
    struct span service_id, check_id;
};
#define CONSUL_NODE_ID "node-id"

/* `confman agent` sends its node name in CONSUL_NODE_HEADER. A member that supports this header
 * responds with CONSUL_QUORUM_HEADER, which says whether the member has a quorum: "true" or
 * "false". */
#define CONSUL_NODE_HEADER "x-confman-node"
#define CONSUL_QUORUM_HEADER "x-confman-quorum"
/* With this header, `confman agent` marks a request of one of its clients. The connection's
 * certificate is the agent's, so a member does not accept it as that request's credential. */
#define CONSUL_RELAYED_HEADER "x-confman-relayed"
/* A response header for `confman agent`, which is present while authentication is off. */
#define CONSUL_OPEN_HEADER "x-confman-open"
/* A response header for `confman agent`, with the value "CLUSTER_ID/REVISION/APPLIED". APPLIED is
 * the member's revision. REVISION is the same, but 0 if the member's state may be stale. */
#define CONSUL_HISTORY_HEADER "x-confman-history"
/* The body of the 503 response that `confman agent` gets from a member without the whole state. */
#define CONSUL_LOADING_TEXT "the member has not loaded the cluster's state"
/* With this header, `confman agent` asks a member which instances a caller may read.
 * - The request lists percent-encoded SERVICE/ID pairs, such as "web/web-1,db/db-1,". The empty
 *   pair "/," stands for the agent's node.
 * - The response lists the pairs that the caller may read, registered or not, or "*" for all. */
#define CONSUL_READABLE_HEADER "x-confman-readable"
enum { CONSUL_READABLE_BYTES_MAX = 3000 };
/* The ID of the node check that shows whether `confman agent` is alive. The agent's heartbeats keep
 * its status at "passing". On a host without an agent, the check always passes. */
#define CONSUL_HOST_CHECK CATALOG_HOST_CHECK
/* True if the name is a valid node name, which can be part of a store key without escaping. */
bool consul_is_valid_node_name(struct span name);
/* True if `id` names the check that represents maintenance mode. Only then sets *service_id, which
 * is empty for the maintenance of a node. */
bool consul_parse_maintenance_check_id(struct span id, struct span *service_id);

struct consul_call;
/* True if the request deregisters a service or a check, even a maintenance check. */
bool consul_call_deregisters(const struct consul_call *call);
/* True if route.def exempts the parsed request from rate limits. */
bool consul_is_unmetered(const struct consul_call *c);

/* A parsed request. The spans point into the arena. */
struct consul_call {
    enum consul_op op;
    enum consul_kind kind;
    enum consul_metering metering;
    struct span name;       /* from the path: a service, a node, an ID or a status */
    struct span name_space; /* "default" unless ?ns is given */
    bool names_namespace;   /* If false, the node may choose another by the caller. */
    struct span datacenter; /* empty if not given */
    bool blocks;            /* true if a nonzero ?index was given */
    uint64_t index;
    int64_t wait_ms;
    enum consul_consistency consistency;
    /* True if the parameter ?leader, rather than ?consistent, made this read linearizable. */
    bool leader;
    int64_t max_stale_ms;    /* the maximum staleness of a stale read; 0 for no limit */
    const struct span *tags; /* instances must have all these tags, ignoring case */
    size_t n_tags;
    const struct catalog_pair *node_meta; /* nodes must have all these pairs */
    size_t n_node_meta;
    bool passing, pretty, text, cached;
    struct span hash;            /* for agent/service/:id, the client's last content hash */
    const struct filter *filter; /* NULL if there is no filter */
    struct span filter_text;
    /* Fields for writes. */
    bool enable;
    struct span reason;
    /* If the request deregisters a maintenance check such as "_node_maintenance", which turns
     * maintenance off, this is the check's ID. */
    struct span maintenance_check;
    struct span status, output;   /* the status and output that a TTL check's heartbeat reports */
    struct span id;               /* ID of the instance to register */
    struct catalog_record record; /* the registration; all its checks have IDs */
    bool replaces_checks;         /* remove existing checks that the record omits */
    struct catalog_check check;   /* a check that is registered on its own */
    /* ID of the instance that the separately registered check belongs to; empty for a node
     * check. */
    struct span service_id;
    struct consul_entry *entry; /* only for catalog/register and catalog/deregister */
    /* Fields for keys and sessions. */
    /* The KV operations; none for a GET, which reads the key or prefix given in the path. */
    const struct consul_kv_op *ops;
    size_t n_ops;
    bool recurse, keys, raw; /* the query flags ?recurse, ?keys and ?raw of GET /v1/kv */
    struct span separator;   /* listed keys are cut after this separator */
    struct consul_session session;
    struct span node; /* the session's node; empty for the caller's host */
    /* The query parameter ?name, which limits /v1/event/list to the user events with that name. */
    struct span event;
    /* Fields for prepared queries. `id` is the ID in the body, if it has one. */
    struct span query_name;
    /* The prepared query to store, as JSON without "ID". Empty unless the request creates or
     * updates a query. */
    struct span definition;
    uint64_t limit; /* the most instances to return; 0 for all */
    /* The server sets these fields before it encodes the result of a prepared query. */
    const struct prepared_query *query;
    unsigned failovers;
    uint64_t seed;
};

/* Parses a request. On error, returns false and sets *refusal to the response that Consul would
 * send. */
bool consul_parse_request(const struct http_request *http, struct arena *arena,
                          struct consul_call *out, struct http_answer *refusal) MUST_CHECK;

/* Like consul_parse_request, but parses only the method, the path and the common parameters. Even
 * on error, out->op is set if the path matches a route. */
bool consul_parse_route_and_query(const struct http_request *http, struct arena *arena,
                                  struct consul_call *out, struct http_answer *refusal) MUST_CHECK;

/* ---- responses ---- */

struct consul_member {
    struct catalog_member place;
    bool alive, leads;
};

/* The server state from which a response is built. */
struct consul_view {
    const struct catalog *catalog;
    struct span agent; /* the caller's IP address */
    struct span datacenter;
    const struct catalog_regions *regions; /* the other datacenters; may be NULL */
    const struct consul_member *members;
    size_t n_members, self;
    /* True while the response is built on the core thread, where ?filter= gets only a small CPU
     * budget. If the budget runs out, a worker thread makes a second attempt. */
    bool first_attempt;
    /* True if the caller is allowed to read the service. `service` is the escaped name that is used
     * in store keys; "" stands for node checks. If the callback is NULL, everything is allowed. */
    bool (*may_read)(void *context, struct span ns, struct span service);
    /* True if the caller is allowed to read this one record. May be NULL. */
    bool (*may_read_record)(void *context, struct span key);
    /* Called with the size of the response as it grows. An error aborts the response. If NULL,
     * there is no limit. */
    enum err (*charge)(void *context, size_t bytes);
    void *context;
};

/* Returns the X-Consul-Index of a response. It changes whenever the response may have changed. */
uint64_t consul_compute_response_index(const struct consul_call *c, const struct catalog *catalog);
/* Returns the X-Consul-Index to send, so that a client never sees the index go backward.
 * `client_index` is the request's ?index. If `member_index` is lower, it is raised in steps of
 * 10^12 until it is at least `client_index`. If the data has not changed since the client's last
 * response, the result therefore equals `client_index`. */
uint64_t consul_keep_index_monotonic(uint64_t member_index, uint64_t client_index);
/* True if the client has already seen newer data than this member has. `client_index` is the
 * request's ?index, and `response_index` must come from consul_keep_index_monotonic. */
bool consul_client_has_seen_newer_index(uint64_t response_index, uint64_t client_index);
/* True if the response is still the one that the client got with its ?index, so that a blocking
 * query must wait. `index` is the one that the response would have now. */
bool consul_client_is_up_to_date(const struct consul_call *c, const struct catalog *catalog,
                                 uint64_t index, bool reads_all_nodes);
/* True for the catalog and health reads whose path names a node. */
bool consul_op_reads_one_node(enum consul_op op);
/* Writes the response to a read into body. *out points into body. */
void consul_build_read_response(const struct consul_call *c, const struct consul_view *view,
                                struct buf *body, struct arena *arena, struct http_answer *out);
void consul_indent_json(struct span json, struct buf *out); /* indents JSON for ?pretty */
/* Appends a cache key. Requests with equal keys get the same response from the same state. */
void consul_append_cache_key(const struct consul_call *c, struct buf *out);

/* ---- keys and sessions ---- */

/* Builds the response to GET kv. */
void consul_build_kv_response(const struct consul_call *c, const struct consul_kv_entry *entries,
                              size_t n, struct arena *arena, struct http_answer *out);
/* Builds a transaction's response. revision is the index reported for the keys that it wrote. */
void consul_build_txn_response(const struct consul_kv_plan *plan, int64_t revision,
                               struct arena *arena, struct http_answer *out);
/* Builds a list of sessions. nodes[i] is the node name of sessions[i]. */
void consul_build_sessions_response(const struct consul_session *sessions, const struct span *nodes,
                                    size_t n, struct arena *arena, struct http_answer *out);
void consul_build_json_response(struct span body,
                                struct http_answer *out); /* a 200 response with a JSON body */
/* Encodes a user event. The same JSON is stored and returned to clients. */
void consul_encode_event(struct span id, struct span name, struct span payload, struct buf *out);
/* True if a stored value is a well-formed user event with this name. The value can be malformed if
 * a client wrote the key directly instead of calling /v1/event/fire. */
bool consul_is_valid_user_event_with_name(struct span event, struct span name, struct alloc *alloc);
/* Returns the X-Consul-Index of an event list whose newest event is the given event. */
uint64_t consul_blocking_index_for_event(struct span event);
/* Keeps the stored events that match. Returns false if the filter is too expensive. */
bool consul_filter_events(const struct filter *f, struct kv_range_result *events,
                          struct arena *arena) MUST_CHECK;

/* ---- prepared queries ---- */

struct span consul_encode_prepared_query_record(struct span id, struct span definition,
                                                struct arena *arena);
/* Appends a prepared query as JSON, with the create and modify indexes of its stored record. */
void consul_write_prepared_query_json(const struct prepared_query *q, struct buf *out);

/* Parses a Go duration, such as "1h30m", "1.5s" or "-2ms". Returns false if it is invalid. */
bool consul_parse_duration(struct span s, int64_t *ns) MUST_CHECK;

/* ---- responses that need no state ---- */

/* Builds a text/plain response. */
void consul_build_text_response(int status, struct span text, struct http_answer *out);
__attribute__((format(printf, 4, 5))) void
consul_build_formatted_text_response(struct arena *arena, int status, struct http_answer *out,
                                     const char *format, ...);
/* Builds the response for an internal error code, with Consul's text where Consul has an
 * equivalent. */
void consul_build_error_response(enum err e, const char *detail, struct arena *arena,
                                 struct http_answer *out);
/* Added to the error message of a write that fails with ERR_TIMEOUT or ERR_LEADER_FAILED. */
#define CONSUL_OUTCOME_UNKNOWN "the write may still have been applied"
void consul_build_empty_response(struct http_answer *out); /* an empty 200 response */

/* True for catalog/services without a filter. Its result changes only with the set of service names
 * and tags, whereas a filtered result can change with any instance or node. */
bool consul_is_unfiltered_service_list(const struct consul_call *c);
/* Returns the Consul node name of the host `agent`. If `c` is NULL or does not have that host, the
 * name is derived from `agent` itself. */
struct span consul_node_name(const struct catalog *c, struct span agent, struct arena *arena);
