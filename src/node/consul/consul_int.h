/* consul_int: declarations shared by the files of the Consul API. */
#pragma once
#include "api/consul/consul.h"
#include "base/map.h"
#include "base/vec.h"
#include "core/coordinate/coordinate.h"
#include "core/prepared/prepared.h"
#include "node/consul/consul.h"
#include "node/call/call.h"
#include "node/host/host.h"
#include "node/params/slog.h"
#include "node/registry/registry.h"
#include "node/replica/replica.h"
#include "node/call/pipeline.h"

enum {
    /* How long a blocking query waits if the client's index is ahead of this member's. */
    CONSUL_CATCH_UP_MS = 250,
    CONSUL_UNREADY_MS = 7000, /* how long a read waits for the catalog after a start */
    CONSUL_UNREADY_STEP_MS = 20,
    CONSUL_WAKE_US = 2000, /* time budget per loop iteration for waking queries */
};

/* Key prefix of user events. Keys continue with NAME/SLOT; consul_encode_event encodes the
 * values. */
#define CONSUL_EVENTS "confman/event/"

struct consul_topic;

/* The state of one Consul call. Allocated in the call's arena. */
struct consul_query {
    struct consul_call call;
    struct call *owner;
    /* The Consul node that the request acts on; by default, the caller's IP address. */
    struct span agent;
    /* The Consul node on whose behalf a `confman agent` is calling; empty for other callers. */
    struct span agent_node;
    /* True if `agent` may be wrong, because it was determined before the catalog was ready. */
    bool agent_is_tentative;
    struct call_request request;
    /* The resource to authorize, for requests that access only one. */
    struct call_resource resource;
    /* The group of blocked queries that this one waits in; NULL if it is not blocked. */
    struct consul_topic *topic;
    struct consul_query *next, *prev;
    /* For a blocking query on a key prefix: the revision of the change that woke the query, or 0 if
     * it is unknown. With it, the query need not scan the prefix for changes. */
    int64_t prefix_revision;
    int unready_ms;      /* time spent waiting for the catalog to be built */
    int64_t deadline_ms; /* when the blocking query times out; 0 before its first wait */
    /* This member's state was older than ?max_stale allows, so the read needs a read index. */
    bool too_stale;
    /* True while waiting for a read index, because this member's state is older than ?max_stale
     * allows. */
    bool confirming;
    bool reads_nodes; /* the caller of a blocking query may read every node */
    bool zips;        /* the client accepts gzip */
    /* Hashes of the caller's permissions (auth_permissions_stamp), taken when the query began to
     * wait and when it was last checked. They reveal a change of permissions. */
    uint64_t first_permissions, last_permissions;
    /* The catalog's X-Consul-Index at the time when this query became ready to respond. The query
     * may be answered with a cached large response only if that response has at least this
     * index. */
    uint64_t min_list_index;
    struct registry_writer writer;
    struct consul_registration *entering;
    /* The remaining fields are used by key, session and event requests. */
    /* Total size of the results from earlier attempts at this write. They stay in the call's arena,
     * so they still count against the memory budget for responses. */
    size_t earlier_bytes;
    void (*step)(struct consul_query *q,
                 const struct reply *reply); /* Called with the reply to the query's proposal. */
    struct consul_kv_plan plan;
    struct consul_session session;
    struct span event; /* the event being fired */
};

static inline struct consul_query *consul_of(const struct call *call)
{
    return call->protocol;
}

/* ---- wait.c ---- */

/* The kind of change that a blocking query waits for. CONSUL_OF_KEY waits on one store key, and
 * CONSUL_OF_TREE on a key prefix. */
enum consul_topic_kind {
    CONSUL_OF_SERVICE,
    CONSUL_OF_LIST,
    CONSUL_OF_NODES,
    CONSUL_OF_NODE,
    CONSUL_OF_KEY,
    CONSUL_OF_TREE,
};
enum {
    /* Prefixes are truncated to this many bytes when blocking queries are grouped by prefix. */
    CONSUL_TREE_MAX = 1024,
    CONSUL_GONE_MAX = 1024, /* number of recent deletions remembered */
};

/* A recently deleted key. A deleted key has no revision in the store, so blocking queries compare
 * the client's index with this record instead. */
struct consul_deletion {
    int64_t revision;
    struct span key;
};

struct consul_blocking_queries {
    /* The auth revision at which the permissions of all blocked queries were last checked. It is
     * reset to 0 to force another check. */
    uint64_t auth_revision;
    /* The revision at which the other regions' catalogs were loaded; used to detect a reload. */
    int64_t remote_loaded_revision;
    int64_t next_auth_check_ms;
    /* Groups of blocked queries (topics), keyed by a hash of what they wait for. */
    struct map topics;
    struct consul_topic *due, **due_end;
    /* trees[n] is the number of key prefixes of length n that blocking queries are waiting on. */
    uint32_t trees[CONSUL_TREE_MAX + 1];
    struct consul_deletion gone[CONSUL_GONE_MAX]; /* ring buffer */
    size_t gone_at;
    int64_t gone_since; /* The ring buffer `gone` holds every deletion after this revision. */
    int64_t newest_key; /* The revision of the last change of a Consul key. */
    /* The store's revision when a checkpoint was last loaded. Which keys changed before that
     * revision is not known. */
    int64_t loaded;
    int64_t installed_ms; /* when a checkpoint from the leader was last installed; 0 if never */
};

/* Suspends a blocking query. It runs again when its result may have changed, or after wait_ms. */
void consul_suspend_blocking_query(struct consul_query *q, enum consul_topic_kind kind,
                                   struct span ns, struct span name, int64_t wait_ms);
/* Suspends a blocking query until the part of the catalog that it reads may have changed. */
void consul_wait_for_catalog_change(struct consul_query *q, const struct catalog *c,
                                    int64_t wait_ms);
/* Returns how much of the client's ?wait time is left. A blocking query that wakes up and finds
 * nothing new waits again for this long. */
int64_t consul_remaining_blocking_wait_ms(struct consul_query *q);
/* Returns how much longer the query may wait for this member to catch up with the client's ?index.
 * Do not also call consul_remaining_blocking_wait_ms for the same query, because both use the same
 * deadline field. */
int64_t consul_remaining_catch_up_wait_ms(struct consul_query *q);
/* Forgets which keys have changed recently; call it after loading a checkpoint. Blocking queries
 * then assume that any key may have changed up to the checkpoint's revision. This is necessary
 * because a checkpoint does not show which keys were deleted, or which writes a restore has
 * undone. */
void consul_reset_key_change_tracking(struct node *n);
/* True if `key` was deleted after revision `since`. Unless `kind` is CONSUL_OF_KEY, `key` is a
 * prefix and any deletion under it counts. Also returns true if the record of recent deletions does
 * not reach back to `since`. */
bool consul_key_may_have_been_deleted_since(struct node *n, enum consul_topic_kind kind,
                                            struct span key, int64_t since);
/* Returns an upper bound on the revision of the last change to any Consul key. */
int64_t consul_last_kv_change_revision(struct node *n);
void consul_unregister_blocking_query(struct consul_query *q);
void consul_blocking_queries_open(struct node *n, struct consul_blocking_queries *queries);
void consul_blocking_queries_close(struct node *n, struct consul_blocking_queries *queries);
void consul_wake_queries_on_kv_changes(struct node *n, const struct machine_done *d);
/* Wakes the queries affected by the last change of `c`, which may be a copy of another region's
 * catalog. */
void consul_wake_affected_queries(struct node *n, const struct catalog *c);
/* Returns the X-Consul-Index for a read of catalog `c`. For the local catalog that is `index`. For
 * a copy of another region's catalog, `index` is clamped so that blocking queries miss no change:
 *
 * - It may not exceed the index of the store's current revision. The copy has its own revision,
 *   which rises with every loaded key and can run ahead of the store's. If we returned such a high
 *   index, another member could later return the same one for different data, and the client would
 *   not notice the change.
 * - For the list of services, it may not be below the index at which the copy was loaded. A service
 *   may have been deleted at any time before the load, and the copy has no record of when. */
uint64_t consul_clamp_remote_index(const struct consul_query *q, const struct catalog *c,
                                   uint64_t index);
/* Shortens the wait of a blocking query if this member has recently installed a checkpoint. Returns
 * `wait_ms`, capped at the time since the installation, but with a cap of at least 1 s. A client's
 * successive waits therefore roughly double in length.
 *
 * The cap is needed because a checkpoint can change a client's permissions. The query's result then
 * changes, but its X-Consul-Index does not. The installation ends all blocking queries, and each
 * client retries with the same index as before, so the retry blocks. Without the cap, the client
 * would get the new result only after its full wait time. */
int64_t consul_cap_wait_after_load(struct node *n, int64_t wait_ms);
/* Wakes the blocking queries of users whose permissions have changed. Results are filtered by
 * permission, so they may differ now even though the data has not changed. */
void consul_wake_queries_on_acl_change(struct node *n);
/* Rechecks all blocking queries after the other regions' catalogs were reloaded, for example
 * because a region was added. Changes made during a reload wake no queries. */
void consul_wake_on_remote_reload(struct node *n);
/* Makes all blocked queries respond, a few in each loop iteration. */
void consul_time_out_all_blocking_queries(struct node *n);
/* Makes the blocking queries on the catalog respond. Queries on keys and sessions keep waiting. */
void consul_time_out_catalog_queries(struct node *n);
/* Rechecks all blocking queries, and answers those whose X-Consul-Index has changed. */
void consul_recheck_all_queries(struct node *n);
bool consul_resume_blocking_queries_step(struct node *n);

/* ---- cache.c ---- */

/* Responds to a catalog query from the cache, or builds the response first. A large response is
 * encoded on a worker thread and sent later. */
void consul_respond_from_catalog(struct consul_query *q, const struct catalog *c);
void consul_cache_clear(struct node *n);
/* Clears the response cache. A response that the worker thread is still encoding will not be cached
 * either. */
void consul_cache_invalidate(struct node *n);

/* ---- consul.c ---- */

/* Tells `confman agent` which of its instances the caller may read. The agent lists the instances
 * in the request's CONSUL_READABLE_HEADER, and the same header in the response lists the readable
 * ones. */
void consul_tell_agent_readable(struct consul_query *q, struct http_answer *a);
/* Responds with an error and returns true if the request's region or this one has been removed. */
bool consul_refuse_if_datacenter_was_removed(struct consul_query *q) MUST_CHECK;
struct consul_sessions {
    VEC(struct span) released; /* keys whose lock or metadata the leader has yet to clean up */
    /* The Raft term in which the leader last scanned for Consul keys that need cleanup. Set it to 0
     * to request another scan. */
    uint64_t swept_term;
    /* The leader scans for Consul keys that need cleanup in steps. This is the key at which the
     * next step starts, or empty if no scan is running. The span owns its memory. */
    struct span sweep_from;
};

/* The index from a health check to the sessions that end when it fails. */
struct consul_session_checks {
    struct map checks;    /* struct session_check, by the hash of agent and check ID */
    VEC(uint64_t) due;    /* Checks to evaluate now. */
    VEC(uint64_t) failed; /* Failed health checks, to evaluate again in a second. */
    struct buf cursor;    /* The next session to index during a rebuild; empty afterwards. */
    struct arena scratch;
};

struct consul_api {
    /* Random numbers, for the jitter of blocking queries and for choosing the key that stores a new
     * user event. */
    struct prng prng;
    struct consul_blocking_queries waits;
    struct response_cache shares;
    /* Cache of the large catalog responses that a worker thread has encoded. An outdated response
     * stays until it is replaced, because it can still answer the queries that arrived before the
     * catalog changed. */
    struct response_cache large_lists;
    /* True while the worker thread encodes a large catalog response. Only one is encoded at a time,
     * to limit the memory used for copies of the catalog. */
    bool encoding;
    /* True if the response that the worker thread is encoding must not be cached. This is set when
     * the store is replaced, or when the catalog node of a cluster member changes. */
    bool encoding_is_outdated;
    /* The catalog's count of changes to the member list, as last seen. A different count means that
     * the catalog node of a cluster member has changed. */
    uint64_t member_changes;
    /* When the catalog node of a cluster member changes, some member raises X-Consul-Index, and the
     * blocking queries must then be woken. This is the store's revision at the last such change.
     * Once the index rises above it, the queries are woken and this field is reset to 0.
     *
     * This member's first catalog query also sets the field, because the member may have missed a
     * change just before it started. */
    int64_t member_change_revision;
    bool catalog_was_read; /* a client has sent this member a catalog or health query */
    /* True if this member must propose a write that raises X-Consul-Index, because the catalog node
     * of a cluster member has changed after clients read the catalog. */
    bool must_raise_index;
    struct consul_sessions sessions;
    struct consul_session_checks session_checks;
};

/* Enforces ?max_stale: if this member's state is older than that, the read needs a read index.
 * Returns false if the read now waits for the read index, or has been refused. */
bool consul_enforce_max_stale(struct consul_query *q, struct call_request *request) MUST_CHECK;
/* Returns a view of the catalog that is filtered by the caller's permissions. The view's list of
 * cluster members is left unset. */
struct consul_view consul_catalog_view_for_caller(struct consul_query *q, const struct catalog *c);
/* Encodes the part of the catalog that the caller may read. `body` must be open. */
void consul_encode_catalog_response(struct consul_query *q, const struct catalog *c,
                                    struct buf *body, struct http_answer *out);
/* Reserves memory for a response that has grown to `bytes`; see call_reserve_response_memory. */
enum err consul_reserve_response_memory(void *query, size_t bytes) MUST_CHECK;
void consul_respond(struct call *call, const struct http_answer *a);
/* Indents a JSON response for ?pretty and sends it. A large one is indented on a worker thread and
 * sent later. Only consul_respond calls this. */
void consul_respond_with_pretty_json(struct call *call, const struct http_answer *a);
/* True if the result differs from what the client already has. */
bool consul_query_result_has_changed(const struct consul_query *q, const struct catalog *c);

void consul_respond_error(struct call *call, enum err e);
/* Adds the X-Consul-Index, X-Consul-KnownLeader and related headers. */
void consul_add_meta_headers(struct consul_query *q, uint64_t index, struct http_answer *a);

/* ---- datacenter.c ---- */

struct span consul_get_query_datacenter(const struct consul_query *q);
bool consul_query_is_for_other_region(const struct consul_query *q);
bool consul_op_looks_up_one_service(enum consul_op op);
/* True if this member can answer for the request's datacenter. */
bool consul_datacenter_is_reachable(const struct consul_query *q);
/* True if the datacenter named in ?dc can no longer be queried, which can happen while the request
 * waits. Either that region was removed from the federation, or the local region was removed and so
 * has lost its copies of the other regions' catalogs. */
bool consul_datacenter_is_gone(const struct consul_query *q);
/* Returns the local copy of the catalog of the region that ?dc names, or NULL. */
const struct catalog_region *consul_find_remote_catalog(const struct consul_query *q);
/* Returns the catalog of the query's datacenter, or NULL if it is not ready. */
const struct catalog *consul_get_catalog_for_query(const struct consul_query *q);

/* ---- write.c, entry.c ---- */

void consul_handle_agent_write(struct call *call);
/* Responds with an error that registry_submit_catalog_write has reported. */
void consul_respond_write_error(struct call *call, enum err e);
void consul_handle_catalog_write(struct call *call); /* handles catalog/register and /deregister */

/* ---- keys and sessions ---- */

/* True if one of the request's operations can change a key. */
bool consul_kv_request_has_write(const struct consul_call *c);
/* Sets the resources and consistency in q->request. */
void consul_kv_set_resources_to_authorize(struct consul_query *q);
/* The `describe` callback of a request about one session. Such a request needs a permission either
 * on sessions in general, or on the sessions of that session's node. */
enum err consul_describe_session_request(struct call_request *request);
/* Handles a request for keys, sessions or events. */
void consul_handle_coordination(struct consul_query *q);
/* True if the caller has used up its fair share of the keys below `prefix`. At most `limit` such
 * keys may exist. The share is used up once the caller has at least as many keys as there are free
 * slots. With a limit of 100, for example, a sole user can write 50. */
bool consul_caller_reached_key_quota(const struct consul_query *q, struct span prefix,
                                     size_t limit);
bool consul_query_keys_may_have_changed(const struct consul_query *q);

/* Keeps the first `limit` keys that the caller may read. */
void consul_keep_only_readable_keys(struct consul_query *q, struct kv_range_result *found,
                                    size_t limit);
struct span
consul_generate_uuid(struct arena *arena); /* returns a random UUID (RFC 9562, version 4) */
/* Proposes the write `r`, and calls `step` if it succeeds. The write runs with the server's own
 * permissions, because it also changes internal keys. */
void consul_propose(struct consul_query *q, struct request *r,
                    void (*step)(struct consul_query *q, const struct reply *reply));

/* ---- configs.c: resolved configs below --consul-config-prefix ---- */

/* Validates --consul-config-prefix, and logs the reason if it is invalid. */
bool consul_validate_config_prefix_option(const struct node *n);
/* If the query reads keys under --consul-config-prefix, submits or answers it and returns true. */
bool consul_try_serve_kv_get_from_configs(struct consul_query *q);
/* True if the write or transaction has an operation on a key under --consul-config-prefix. */
bool consul_kv_write_touches_config_prefix(const struct consul_query *q);

/* ---- events.c ---- */

void consul_events_set_acl_resources(struct consul_query *q);
void consul_fire_event(struct consul_query *q);
void consul_list_events(struct consul_query *q);

/* ---- queries.c: prepared queries ---- */

void consul_query_set_resources(struct consul_query *q);
/* Handles every request on prepared queries except executing a query. */
void consul_handle_prepared_query_crud(struct consul_query *q);
void consul_execute_prepared_query(struct consul_query *q, const struct catalog *local);

/* ---- sessions.c: the leader's cleanup after a session ends ---- */

void consul_queue_cleanup_of_ended_sessions(struct node *n, const struct machine_done *d);
/* Starts a scan for ended sessions that were never cleaned up. A cleanup is missed if the leader
 * changed before it was done, or if it could not be proposed. */
void consul_sessions_tick(struct node *n);
/* Releases some of the locks of sessions that have ended. */
bool consul_release_locks_step(struct node *n);
void consul_sessions_close(struct node *n, struct consul_sessions *s);

/* ---- session_checks.c ---- */

void consul_session_checks_open(struct node *n, struct consul_session_checks *checks);
void consul_session_checks_close(struct node *n);
void consul_session_checks_rebuild_index(struct node *n);
void consul_update_session_checks(struct node *n, const struct machine_done *d);
bool consul_session_checks_step(struct node *n);
void consul_session_checks_tick(struct node *n);
/* Finds the instance on Consul node `a` that has the health check `check_id`, on which a session
 * depends. Returns NULL if there is none, or if `a` is NULL. */
const struct catalog_instance *consul_find_session_check(struct node *n,
                                                         const struct catalog_agent *a,
                                                         struct span check_id, size_t *check_index,
                                                         struct arena *arena);
/* Returns the lease of some session of the node, or 0 if it has none. */
int64_t consul_find_node_session_lease(struct node *n, struct span agent);
